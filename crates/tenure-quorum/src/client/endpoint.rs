//! Quorum endpoints and URLs.

use std::{fmt, net::IpAddr, path::PathBuf};

use percent_encoding::percent_decode_str;
use tenure_core::{
    ClusterId,
    backend::{ConnectError, StoreUrl},
};

use super::ClientError;
use crate::tls::Files;

/// The address of one node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Endpoint {
    /// `host:port`.
    Tcp(String),
    /// A socket file of a node on this machine.
    Unix(PathBuf),
}

impl Endpoint {
    /// Whether the endpoint can only be on this machine.
    pub(super) fn is_on_this_host(&self) -> bool {
        match self {
            Self::Tcp(address) => is_loopback(address),
            Self::Unix(_) => true,
        }
    }
}

/// Whether `host:port` can only be reached on this machine.
#[must_use]
pub fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => f.write_str(address),
            Self::Unix(path) => write!(f, "{}", path.display()),
        }
    }
}

const TCP_SCHEME: &str = "tenure://";
const UNIX_SCHEME: &str = "tenure+unix://";

/// A parsed quorum URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumUrl {
    /// The nodes' endpoints.
    pub endpoints: Vec<Endpoint>,
    /// The client's certificates. Without them, connections are not encrypted.
    pub certificates: Option<Files>,
    /// The required cluster id.
    pub cluster: Option<ClusterId>,
}

impl QuorumUrl {
    /// Parses `tenure://host:port,host:port` or `tenure+unix:///path/to/node.sock`. The query may
    /// have `certs=DIR`, a directory with `ca.crt`, `tls.crt` and `tls.key`, or
    /// `ca=FILE&cert=FILE&key=FILE`. With a unix socket, these are used to fail over to other
    /// nodes. `cluster=ID`, as shown by `tenure cluster status`, rejects the nodes of any other
    /// cluster.
    ///
    /// # Errors
    /// [`ClientError::Url`] with what is wrong and an example.
    pub fn parse(url: &str) -> Result<Self, ClientError> {
        let parsed = Self::parse_parts(url)?;
        // Later errors would quote these paths, with any password that a typo has appended.
        let sockets = parsed.endpoints.iter().filter_map(|endpoint| match endpoint {
            Endpoint::Unix(path) => Some(path),
            Endpoint::Tcp(_) => None,
        });
        let files = parsed.certificates.iter().flat_map(|it| [&it.ca, &it.cert, &it.key]);
        for path in sockets.chain(files) {
            let text = path.to_string_lossy();
            if StoreUrl::from(url).redact(&text) != text && !path.exists() {
                return Err(url_error(url, format!("{text} does not exist")));
            }
        }
        Ok(parsed)
    }

    fn parse_parts(url: &str) -> Result<Self, ClientError> {
        match url.split_once('?') {
            Some((base_url, query))
                if base_url.starts_with(TCP_SCHEME) || base_url.starts_with(UNIX_SCHEME) =>
            {
                let (certificates, cluster) =
                    parse_query(query).map_err(|reason| url_error(url, reason))?;
                Ok(Self { endpoints: parse_url(base_url)?, certificates, cluster })
            }
            _ => Ok(Self { endpoints: parse_url(url)?, certificates: None, cluster: None }),
        }
    }
}

fn parse_query(query: &str) -> Result<(Option<Files>, Option<ClusterId>), String> {
    let mut cluster = None;
    let mut dir = None;
    let mut ca = None;
    let mut cert = None;
    let mut key = None;
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let value = percent_decode_str(value).decode_utf8();
        let value = value.map_err(|_| String::from("a %XX in it is not UTF-8"))?;
        let target_path = match name {
            "certs" => &mut dir,
            "ca" => &mut ca,
            "cert" => &mut cert,
            "key" => &mut key,
            "cluster" => {
                cluster = Some(parse_cluster_id(&value)?);
                continue;
            }
            _ => {
                return Err(format!(
                    "there is no setting {name:?}; the settings are cluster, and certs (a \
                     directory), or ca, cert and key (files)"
                ));
            }
        };
        *target_path = Some(PathBuf::from(value.into_owned()));
    }
    let files = match (dir, ca, cert, key) {
        (None, None, None, None) => None,
        (Some(dir), None, None, None) => Some(Files::within(&dir)),
        (None, Some(ca), Some(cert), Some(key)) => Some(Files { ca, cert, key }),
        _ => return Err(String::from("it needs certs= alone, or all of ca=, cert= and key=")),
    };
    Ok((files, cluster))
}

fn parse_cluster_id(text: &str) -> Result<ClusterId, String> {
    let is_hex = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let number = u64::from_str_radix(text, 16).ok().filter(|_| is_hex);
    number.map(ClusterId::new).ok_or_else(|| {
        format!(
            "cluster={text} is not a cluster id: expected the 16 digits that tenure cluster status shows"
        )
    })
}

/// Builds a URL error with any password redacted.
fn url_error(url: &str, reason: String) -> ClientError {
    let (ConnectError::Url { what: url, why }
    | ConnectError::Unavailable { store: url, why }
    | ConnectError::Unusable { store: url, why }) = StoreUrl::from(url).refused(reason);
    ClientError::Url { url, why }
}

/// Parses the endpoints of a URL without a query; see [`QuorumUrl::parse`].
///
/// # Errors
/// [`ClientError::Url`] with what is wrong and an example.
pub fn parse_url(url: &str) -> Result<Vec<Endpoint>, ClientError> {
    let invalid = |reason: String| url_error(url, reason);
    if let Some(path) = url.strip_prefix(UNIX_SCHEME) {
        if cfg!(portable) {
            return Err(invalid(format!("a socket file needs Linux; use {TCP_SCHEME}host:port")));
        }
        if !path.starts_with('/') || path.ends_with('/') {
            return Err(invalid(format!(
                "a socket file needs its full path, for example {UNIX_SCHEME}/run/tenure/node.sock"
            )));
        }
        return Ok(vec![Endpoint::Unix(PathBuf::from(path))]);
    }
    let Some(list) = url.strip_prefix(TCP_SCHEME) else {
        return Err(invalid(format!("it must begin with {TCP_SCHEME} or {UNIX_SCHEME}")));
    };
    if list.contains('@') {
        return Err(invalid(String::from(
            "it contains an @, but a quorum has no users or passwords",
        )));
    }
    let list = list.strip_suffix('/').unwrap_or(list);
    list.split(',').map(|address| parse_endpoint(address).map_err(invalid)).collect()
}

fn parse_endpoint(address: &str) -> Result<Endpoint, String> {
    let example = "for example tenure://127.0.0.1:7001,127.0.0.1:7002";
    if address.is_empty() {
        return Err(format!("an address is empty, {example}"));
    }
    if let Some(invalid_char) = address.chars().find(|c| c.is_whitespace() || "/?#".contains(*c)) {
        return Err(format!("the address {address:?} contains {invalid_char:?}, {example}"));
    }
    let Some((host, port)) = address.rsplit_once(':') else {
        return Err(format!("the address {address:?} has no port, {example}"));
    };
    let bracketed = host.starts_with('[') && host.ends_with(']');
    if host.is_empty() || (host.contains(':') && !bracketed) {
        let hint = "an IPv6 address needs brackets: [::1]:7001";
        return Err(format!("the address {address:?} has no valid host ({hint})"));
    }
    match port.parse::<u16>() {
        Ok(port) if port > 0 => Ok(Endpoint::Tcp(address.to_owned())),
        _ => Err(format!("the port in {address:?} is not a number from 1 to 65535")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_tcp_and_unix_urls() {
        let tcp = |address: &str| Endpoint::Tcp(address.to_owned());
        assert_eq!(
            parse_url("tenure://127.0.0.1:7001,n2.example:7002").unwrap(),
            [tcp("127.0.0.1:7001"), tcp("n2.example:7002")]
        );
        assert_eq!(parse_url("tenure://[::1]:7001/").unwrap(), [tcp("[::1]:7001")]);
        assert_eq!(
            parse_url("tenure+unix:///run/node.sock").unwrap(),
            [Endpoint::Unix("/run/node.sock".into())]
        );
    }

    #[test]
    fn bad_urls_are_refused_with_the_reason() {
        for (url, reason) in [
            ("http://127.0.0.1:7001", "must begin with"),
            ("127.0.0.1:7001", "must begin with"),
            ("tenure://", "empty"),
            ("tenure://a:1,,b:2", "empty"),
            ("tenure://a", "no port"),
            ("tenure://a:0", "not a number from 1"),
            ("tenure://a:70000", "not a number from 1"),
            ("tenure://:7001", "no valid host"),
            ("tenure://::1:7001", "brackets"),
            ("tenure://a:1 ,b:2", "contains ' '"),
            ("tenure+unix://node.sock", "full path"),
        ] {
            let error = parse_url(url).unwrap_err().to_string();
            assert!(error.contains(reason), "{url}: {error}");
            assert!(error.contains(url), "{url}: {error}");
        }
        for url in ["tenure://joe:W7zk@a:1", "tenure://joe:W7/zk@a:1", "redis://:W7zk@a:1"] {
            let error = parse_url(url).unwrap_err().to_string();
            assert!(!error.contains("W7") && !error.contains("zk"), "{error}");
        }
    }

    #[test]
    fn certificates_are_a_directory_or_three_files() {
        let files = |query: &str| QuorumUrl::parse(&format!("tenure://a:1,b:2{query}"));
        assert_eq!(files("").unwrap().certificates, None);
        assert_eq!(
            files("?certs=/a%20b").unwrap().certificates,
            Some(Files::within("/a b".as_ref()))
        );
        let three_files = Files { ca: "/c".into(), cert: "/d".into(), key: "/e".into() };
        let parsed = files("?ca=/c&cert=/d&key=/e").unwrap();
        assert_eq!((parsed.certificates, parsed.endpoints.len()), (Some(three_files), 2));
        let local = QuorumUrl::parse("tenure+unix:///run/node.sock?certs=/d").unwrap();
        assert_eq!(local.endpoints, [Endpoint::Unix("/run/node.sock".into())]);
        assert!(local.certificates.is_some());
        for invalid in ["?ca=/c", "?certs=/d&key=/e", "?ttl=5"] {
            assert!(matches!(files(invalid), Err(ClientError::Url { .. })), "{invalid}");
        }
    }

    #[test]
    fn a_url_may_name_its_cluster() {
        let cluster = |query: &str| QuorumUrl::parse(&format!("tenure://a:1?{query}"));
        let cluster_id = ClusterId::new(0x0123_4567_89ab_cdef);
        assert_eq!(cluster("cluster=0123456789abcdef").unwrap().cluster, Some(cluster_id));
        let both = cluster("certs=/d&cluster=0123456789abcdef").unwrap();
        assert!(both.cluster == Some(cluster_id) && both.certificates.is_some());
        for invalid in ["cluster=", "cluster=prod", "cluster=+123456789abcdef"] {
            let error = cluster(invalid).unwrap_err().to_string();
            assert!(error.contains("cluster status"), "{error}");
        }
    }

    #[test]
    fn detects_loopback_addresses() {
        for yes in ["127.0.0.1:1", "127.9.9.9:1", "[::1]:1", "localhost:1"] {
            assert!(is_loopback(yes), "{yes}");
        }
        for no in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "example.org:1"] {
            assert!(!is_loopback(no), "{no}");
        }
    }
}
