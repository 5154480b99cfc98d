//! Connects to the API server, directly or through a proxy.

use std::{io, net::IpAddr, sync::Arc};

use http_body_util::Full;
use hyper::{
    Uri,
    body::Bytes,
    client::conn::http1::{self, SendRequest},
};
use hyper_util::{
    client::proxy::matcher::{Intercept, Matcher},
    rt::TokioIo,
};
use rustls::{ClientConfig, pki_types::ServerName};
use tenure_core::backend::StoreError;
use tenure_tls::{connect_tcp, dns};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;

use crate::config::ClusterConfig;

/// Maximum size of a proxy's response headers, in bytes.
const MAX_HEADER_BYTES: usize = 16 << 10;

pub(crate) type Connection = SendRequest<Full<Bytes>>;

/// Opens connections to one API server.
#[derive(Debug)]
pub(crate) struct Dialer {
    server: Uri,
    /// The TLS server name; none for plain HTTP.
    tls_server_name: Option<ServerName<'static>>,
    proxy: Option<Intercept>,
}

impl Dialer {
    pub(crate) fn new(cluster: &ClusterConfig) -> Result<Self, String> {
        let server = cluster.server.clone();
        let host = host_and_port(&cluster.server).0;
        let name = cluster.server_name.as_deref().unwrap_or(host);
        let name = ServerName::try_from(name.to_owned())
            .map_err(|_| format!("{name:?} is not a valid host name"))?;
        let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let proxy = match &cluster.proxy {
            Some(url) => {
                let proxy = Matcher::builder()
                    .all(url.expose().to_owned())
                    .build_lossy()
                    .intercept(&server);
                Some(proxy.ok_or("proxy-url is not http://HOST:PORT")?)
            }
            None if is_local => None,
            None => {
                // Like kubectl, ignore ALL_PROXY.
                let variable = |name: &str| {
                    let read =
                        |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
                    read(name).or_else(|| read(&name.to_lowercase())).unwrap_or_default()
                };
                proxy_for(&server, &variable("HTTPS_PROXY"), &variable("NO_PROXY"))
            }
        };
        if let Some(scheme) = proxy
            .as_ref()
            .and_then(|proxy| proxy.uri().scheme_str())
            .filter(|scheme| *scheme != "http")
        {
            return Err(format!(
                "the proxy uses {scheme}://, but only http:// proxies are supported: use one, or \
                 add {host} to NO_PROXY"
            ));
        }
        let name = (server.scheme_str() == Some("https")).then_some(name);
        Ok(Self { server, tls_server_name: name, proxy })
    }

    /// The `HOST:PORT` of the proxy, or else of the server.
    pub(crate) fn first_hop(&self) -> String {
        let (host, port) = host_and_port(self.proxy.as_ref().map_or(&self.server, Intercept::uri));
        dns::join_host_port(host, port)
    }

    pub(crate) async fn dial(&self, tls: Arc<ClientConfig>) -> Result<Connection, StoreError> {
        let stream = match &self.proxy {
            None => connect_tcp(host_and_port(&self.server))
                .await
                .map_err(|error| unavailable(&error))?,
            Some(proxy) => self.tunnel(proxy).await.map_err(|error| {
                let (host, port) = host_and_port(proxy.uri());
                unavailable(&format!("the proxy {host}:{port} (proxy-url or HTTPS_PROXY): {error}"))
            })?,
        };
        let Some(name) = self.tls_server_name.clone() else { return handshake(stream).await };
        match TlsConnector::from(tls).connect(name, stream).await {
            Ok(stream) => handshake(stream).await,
            Err(error) if error.to_string().contains("invalid peer certificate") => {
                let hint = "fix certificate-authority or tls-server-name in the kubeconfig";
                Err(StoreError::Refused { why: format!("{error}; {hint}") })
            }
            Err(error) => Err(unavailable(&error)),
        }
    }

    async fn tunnel(&self, proxy: &Intercept) -> io::Result<TcpStream> {
        let mut stream = connect_tcp(host_and_port(proxy.uri())).await?;
        let authority =
            format!("{}:{}", self.server.host().unwrap_or_default(), host_and_port(&self.server).1);
        let proxy_auth = proxy.basic_auth().and_then(|proxy_auth| proxy_auth.to_str().ok());
        let proxy_auth =
            proxy_auth.map(|value| format!("Proxy-Authorization: {value}\r\n")).unwrap_or_default();
        stream
            .write_all(
                format!("CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n{proxy_auth}\r\n")
                    .as_bytes(),
            )
            .await?;
        // Read byte by byte: what follows the headers comes from the API server.
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") && head.len() < MAX_HEADER_BYTES {
            head.push(stream.read_u8().await?);
        }
        let head = String::from_utf8_lossy(&head);
        let status = head.lines().next().unwrap_or_default();
        match status.split(' ').nth(1) {
            Some("200") => Ok(stream),
            _ => Err(io::Error::other(format!("it responded with {status:.80?}"))),
        }
    }
}

/// Applies `NO_PROXY` as Go does. hyper knows no ports and no `*.domain`, and applies `*` only to names.
fn proxy_for(server: &Uri, https_proxy: &str, no_proxy: &str) -> Option<Intercept> {
    let port_suffix = format!(":{}", host_and_port(server).1);
    let mut hosts = Vec::new();
    for entry in no_proxy.split(',').map(str::trim) {
        if entry == "*" {
            return None;
        }
        let host = entry.strip_suffix(&port_suffix).filter(|_| entry.parse::<IpAddr>().is_err());
        hosts.push(host.unwrap_or(entry).trim_matches(['[', ']']).trim_start_matches("*."));
    }
    Matcher::builder().https(https_proxy).no(hosts.join(",")).build_lossy().intercept(server)
}

/// Host and port; an IPv6 address without its brackets.
fn host_and_port(uri: &Uri) -> (&str, u16) {
    let default = if uri.scheme_str() == Some("https") { 443 } else { 80 };
    (uri.host().unwrap_or_default().trim_matches(['[', ']']), uri.port_u16().unwrap_or(default))
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<Connection, StoreError> {
    let (connection, driver) =
        http1::handshake(TokioIo::new(stream)).await.map_err(|error| unavailable(&error))?;
    // The task ends when the connection, or the response being read, is dropped.
    tokio::spawn(driver);
    Ok(connection)
}

pub(crate) fn unavailable(reason: &dyn core::fmt::Display) -> StoreError {
    StoreError::Unavailable { why: reason.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_accepts_wildcards_and_ports() {
        for (host, no_proxy, is_direct) in [
            ("10.96.0.1", "", false),
            ("10.96.0.1", "a, *", true),
            ("10.96.0.1", "10.96.0.0/12", true),
            ("10.96.0.1", "10.96.0.1:443", true),
            ("10.96.0.1:6443", "10.96.0.1:443", false),
            ("[fd00::1]", "[fd00::1]:443", true),
            ("[fd00::1]", "fd00::1:443", false),
            ("api.example", "*.example:443", true),
        ] {
            let server = format!("https://{host}").parse().unwrap();
            let proxy = proxy_for(&server, "http://proxy:3128", no_proxy);
            assert_eq!(proxy.is_none(), is_direct, "{host} with {no_proxy}");
        }
    }
}
