//! The upstream's address, and connections to it.

use std::{fmt, io, path::PathBuf, pin::Pin, time::Duration};

use tenure_command::output::time::span;
use tenure_core::backend::StoreUrl;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, UnixStream},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The address of the upstream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Upstream {
    /// A host with a port.
    Tcp(String),
    Unix(PathBuf),
}

/// A bidirectional byte stream.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send {}

impl<T: AsyncRead + AsyncWrite + Send> Stream for T {}

impl Upstream {
    /// Parses `http://HOST[:PORT]` or `unix:PATH`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if let Some(path) = text.strip_prefix("unix:") {
            return if path.is_empty() {
                Err(String::from("unix: needs the path of a socket"))
            } else {
                Ok(Self::Unix(PathBuf::from(path)))
            };
        }
        // `StoreUrl` redacts any password when it is printed.
        let url = StoreUrl::from(text);
        let invalid = || format!("{url:?} is not http://HOST:PORT or unix:PATH");
        let parts = url.parts().map_err(|_| invalid())?;
        match parts.scheme.as_str() {
            "http" => {}
            "https" => {
                return Err(format!(
                    "{url:?} is encrypted: run the fence beside the resource, behind whatever \
                     terminates TLS"
                ));
            }
            _ => return Err(invalid()),
        }
        if parts.login.is_some() {
            return Err(format!("remove the credentials from {url:?}: clients send their own"));
        }
        match &parts.hosts[..] {
            [host] if parts.path.is_empty() && parts.settings.is_empty() => {
                Ok(Self::Tcp(host.at(80)))
            }
            _ => Err(format!("{url:?} has more than a host and a port: paths stay as they are")),
        }
    }

    /// Other spellings of this address that are known without DNS.
    pub(crate) fn aliases(&self) -> Vec<Self> {
        let Some((host, port)) = self.host().rsplit_once(':') else { return Vec::new() };
        let hosts: &[&str] = match host {
            "localhost" => &["127.0.0.1", "[::1]"],
            "127.0.0.1" | "[::1]" => &["localhost"],
            _ => &[],
        };
        hosts.iter().map(|host| Self::Tcp(format!("{host}:{port}"))).collect()
    }

    /// The `Host` header for requests that have none.
    pub(crate) fn host(&self) -> &str {
        match self {
            Self::Tcp(address) => address,
            Self::Unix(_) => "localhost",
        }
    }

    /// Opens a connection. Each request gets its own, so that closing it aborts only that request,
    /// and so that no request is sent on a connection that the upstream is about to close.
    pub(crate) async fn connect(&self) -> io::Result<Pin<Box<dyn Stream>>> {
        let connect = async {
            let stream: Pin<Box<dyn Stream>> = match self {
                Self::Tcp(address) => {
                    let stream = TcpStream::connect(address).await?;
                    stream.set_nodelay(true)?;
                    Box::pin(stream)
                }
                Self::Unix(path) => Box::pin(UnixStream::connect(path).await?),
            };
            Ok(stream)
        };
        match tokio::time::timeout(CONNECT_TIMEOUT, connect).await {
            Ok(connected) => connected,
            Err(_) => {
                let reason = format!("no connection within {}", span(CONNECT_TIMEOUT));
                Err(io::Error::new(io::ErrorKind::TimedOut, reason))
            }
        }
    }
}

impl fmt::Display for Upstream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => write!(f, "http://{address}"),
            Self::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upstream_parses_host_or_socket_and_hides_passwords() {
        for (text, expected) in [
            ("http://127.0.0.1:9000", "http://127.0.0.1:9000"),
            ("http://host/", "http://host:80"),
            ("http://[::1]:9000", "http://[::1]:9000"),
            ("unix:/run/x", "unix:/run/x"),
        ] {
            assert_eq!(Upstream::parse(text).unwrap().to_string(), expected);
        }
        for bad in
            ["", "h:1", "https://h", "ftp://h", "http://h/a", "http://u@h", "http://h/?a", "unix:"]
        {
            assert!(Upstream::parse(bad).is_err(), "{bad}");
        }
        // An invalid port must not fall back to port 80.
        for bad in ["http://h:99999", "http://joe:W7zk"] {
            assert!(Upstream::parse(bad).is_err(), "{bad}");
        }
        for secret in ["http://joe:W7zk@h", "http://joe:W7/zk@h", "https://joe:W7zk@h"] {
            let reason = Upstream::parse(secret).unwrap_err();
            assert!(!reason.contains("W7") && !reason.contains("zk"), "{reason}");
        }
    }
}
