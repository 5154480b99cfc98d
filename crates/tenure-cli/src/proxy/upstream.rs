//! Where the resource is, and a connection to it.

use std::{fmt, io, path::PathBuf, pin::Pin, time::Duration};

use tenure_command::output::time::span;
use tenure_core::backend::StoreUrl;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, UnixStream},
};

/// Longest time for a connection to be made.
const PATIENCE: Duration = Duration::from_secs(5);

/// Where the resource listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Upstream {
    /// A host with a port.
    Tcp(String),
    Unix(PathBuf),
}

/// Both directions.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send {}

impl<T: AsyncRead + AsyncWrite + Send> Stream for T {}

impl Upstream {
    /// `http://HOST[:PORT]` or `unix:PATH`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if let Some(path) = text.strip_prefix("unix:") {
            return match path.is_empty() {
                true => Err(String::from("unix: needs the path of a socket")),
                false => Ok(Self::Unix(PathBuf::from(path))),
            };
        }
        // A `StoreUrl` shows no password that may stand in the text.
        let url = StoreUrl::from(text);
        let wrong = || format!("{url:?} is not http://HOST:PORT or unix:PATH");
        let parts = url.parts().map_err(|_| wrong())?;
        match parts.scheme.as_str() {
            "http" => {}
            "https" => {
                return Err(format!(
                    "{url:?} is encrypted: run the fence beside the resource, behind whatever \
                     terminates TLS"
                ));
            }
            _ => return Err(wrong()),
        }
        if parts.login.is_some() {
            return Err(format!("leave the login out of {url:?}: clients send their own"));
        }
        match &parts.hosts[..] {
            [host] if parts.path.is_empty() && parts.settings.is_empty() => {
                Ok(Self::Tcp(host.at(80)))
            }
            _ => Err(format!("{url:?} has more than a host and a port: paths stay as they are")),
        }
    }

    /// For requests that name no host.
    pub(crate) fn host(&self) -> &str {
        match self {
            Self::Tcp(address) => address,
            Self::Unix(_) => "localhost",
        }
    }

    /// A new connection. One for each request: so that cutting it cuts that request and no
    /// other, and none is sent on a connection that the upstream is just giving up.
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
        match tokio::time::timeout(PATIENCE, connect).await {
            Ok(connected) => connected,
            Err(_) => {
                let why = format!("no connection within {}", span(PATIENCE));
                Err(io::Error::new(io::ErrorKind::TimedOut, why))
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
    fn an_upstream_is_a_host_or_a_socket() {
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
        // Port 80 and a host called joe are not what was meant.
        for bad in ["http://h:99999", "http://joe:W7zk"] {
            assert!(Upstream::parse(bad).is_err(), "{bad}");
        }
        for secret in ["http://joe:W7zk@h", "http://joe:W7/zk@h", "https://joe:W7zk@h"] {
            let why = Upstream::parse(secret).unwrap_err();
            assert!(!why.contains("W7") && !why.contains("zk"), "{why}");
        }
    }
}
