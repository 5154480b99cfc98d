//! Parses Redis URLs.

use std::{fmt, path::PathBuf};

use core::time::Duration;
use tenure_core::backend::{ConnectError, Host, Secret, StoreProfile, StoreUrl, UrlParts};
use tenure_tls::{TlsFiles, Verification};

const DEFAULT_PREFIX: &str = "tenure";
const REDIS_PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26379;
const DEFAULT_MAX_TTL: Duration = StoreProfile::REDIS.max_ttl.expect("Redis has a maximum ttl");

/// One server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address {
    /// A name or an address, or the full path of a socket.
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl Address {
    pub(crate) fn is_socket(&self) -> bool {
        self.host.starts_with('/')
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            _ if self.is_socket() => f.write_str(&self.host),
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// A user and a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Login {
    pub(crate) user: Option<String>,
    pub(crate) password: Secret,
    /// The login was written without a colon, so the password may have been meant as a user.
    pub(crate) may_be_username: bool,
}

impl Login {
    /// The logins to try, in order. In `redis://WORD@host`, redis-cli treats the word as a
    /// password, and other clients as a user name without a password.
    pub(crate) fn attempts(login: Option<&Self>) -> Vec<Option<&Self>> {
        match login {
            Some(login) if login.may_be_username => vec![Some(login), None],
            login => vec![login],
        }
    }
}

/// One server, several nodes of a Redis Cluster, or a primary that is discovered through sentinels.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Deployment {
    Server(Address),
    Cluster(Vec<Address>),
    Sentinels { addresses: Vec<Address>, name: String },
}

impl fmt::Display for Deployment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(address) => write!(f, "Redis at {address}"),
            Self::Cluster(nodes) => {
                let nodes: Vec<_> = nodes.iter().map(Address::to_string).collect();
                write!(f, "the Redis Cluster at {}", nodes.join(","))
            }
            Self::Sentinels { addresses, name } => {
                let addresses: Vec<_> = addresses.iter().map(Address::to_string).collect();
                write!(f, "Redis {name:?} of the sentinels at {}", addresses.join(","))
            }
        }
    }
}

/// A parsed Redis URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RedisConfig {
    pub(crate) deployment: Deployment,
    pub(crate) tls: Option<TlsFiles>,
    pub(crate) verification: Verification,
    pub(crate) login: Option<Login>,
    /// Separate credentials for the sentinels, if they need any.
    pub(crate) sentinel_login: Option<Login>,
    pub(crate) database: i64,
    pub(crate) prefix: String,
    /// The maximum TTL of any candidate.
    pub(crate) max_ttl: Duration,
}

impl RedisConfig {
    pub(crate) fn parse(url: &StoreUrl) -> Result<Self, ConnectError> {
        parse(url.parts()?).map_err(|reason| url.refused(reason))
    }
}

fn parse(parts: UrlParts) -> Result<RedisConfig, String> {
    let UrlParts { scheme, login, hosts, path, fragment, settings } = parts;
    let scheme = scheme.replacen("valkey", "redis", 1);
    let is_encrypted = scheme.starts_with("rediss");
    let (deployment, database) = match scheme.as_str() {
        "redis" | "rediss" => (deployment_from_hosts(&hosts), path),
        "unix" | "redis+unix" | "redis+socket" | "redis-socket" => {
            if cfg!(windows) {
                return Err(String::from(
                    "socket files do not work on Windows: use redis://host:port",
                ));
            }
            let host = format!("/{path}");
            if path.is_empty() || !hosts.is_empty() {
                return Err(String::from(
                    "a socket needs its full path, for example redis+unix:///run/redis/redis.sock",
                ));
            }
            (Deployment::Server(Address { host, port: 0 }), String::new())
        }
        "redis+sentinel" | "redis-sentinel" | "rediss+sentinel" | "rediss-sentinel" => {
            let (name, database) = match path.split_once('/') {
                // `redis-sentinel://host/0#name`, as other clients write it.
                _ if !fragment.is_empty() => (fragment, path),
                Some((name, database)) => (name.to_owned(), database.to_owned()),
                None => (path, String::new()),
            };
            if name.is_empty() {
                return Err(String::from(
                    "the name of the primary that the sentinels monitor is missing, for example \
                     redis+sentinel://10.0.0.1:26379,10.0.0.2:26379/mymaster",
                ));
            }
            let addresses = hosts.iter().map(|host| address(host, SENTINEL_PORT)).collect();
            (Deployment::Sentinels { addresses, name }, database)
        }
        _ => {
            return Err(format!(
                "{scheme:?} is not redis, rediss, redis+unix, redis+sentinel or rediss+sentinel"
            ));
        }
    };
    let login = login.map(|login| match login.password {
        Some(password) => {
            let user = Some(login.user).filter(|user| !user.is_empty());
            Login { user, password, may_be_username: false }
        }
        None => Login { user: None, password: Secret::from(login.user), may_be_username: true },
    });
    let mut config = RedisConfig {
        deployment,
        tls: is_encrypted.then(TlsFiles::default),
        verification: Verification::Host,
        login,
        sentinel_login: None,
        database: parse_database(&database)?,
        prefix: String::from(DEFAULT_PREFIX),
        max_ttl: DEFAULT_MAX_TTL,
    };
    config.apply_settings(settings)?;
    Ok(config)
}

impl RedisConfig {
    /// Also accepts the parameter names that clients in other languages use.
    fn apply_settings(&mut self, settings: Vec<(String, String)>) -> Result<(), String> {
        let mut cert = None;
        let mut key = None;
        let mut sentinel_user = None;
        let mut sentinel_password = None;
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        for (name, value) in settings {
            match (name.as_str(), &mut self.tls) {
                ("prefix", _) if !value.is_empty() && value.chars().all(is_allowed) => {
                    self.prefix = value;
                }
                ("prefix", _) => {
                    return Err(String::from(
                        "a prefix may contain only letters, digits and . _ -, for example prefix=billing",
                    ));
                }
                ("longest", _) => {
                    self.max_ttl = StoreProfile::parse_max_ttl(&value).ok_or_else(|| {
                        String::from(
                            "longest= is the longest lease of any candidate, as 30s or 500ms",
                        )
                    })?;
                }
                ("db", _) => self.database = parse_database(&value)?,
                ("ca" | "ssl_ca_certs", Some(tls)) => tls.ca = Some(PathBuf::from(value)),
                ("cert" | "ssl_certfile", Some(_)) => cert = Some(PathBuf::from(value)),
                ("key" | "ssl_keyfile", Some(_)) => key = Some(PathBuf::from(value)),
                ("ssl_cert_reqs", Some(_)) => {
                    self.verification = match value.to_lowercase().as_str() {
                        "none" | "cert_none" => Verification::Disabled,
                        text if text.ends_with("required") => Verification::Host,
                        _ => return Err(String::from("ssl_cert_reqs= is either required or none")),
                    };
                }
                (
                    "ca" | "cert" | "key" | "ssl_ca_certs" | "ssl_certfile" | "ssl_keyfile"
                    | "ssl_cert_reqs",
                    None,
                ) => return Err(format!("{name}= is for rediss:// and rediss+sentinel:// only")),
                ("sentinel_user" | "sentinel_username", _) => sentinel_user = Some(value),
                ("sentinel_password", _) => sentinel_password = Some(Secret::from(value)),
                ("user" | "username" | "password", _) => {
                    return Err(String::from(
                        "user and password go before the host: redis://user:password@host",
                    ));
                }
                // Do not echo the value: it may be a misplaced secret.
                _ => {
                    return Err(format!(
                        "there is no setting {name:?}; the settings are prefix, longest, db, ca, \
                         cert, key, sentinel_user, sentinel_password, require"
                    ));
                }
            }
        }
        match (cert, key, &mut self.tls) {
            (Some(cert), Some(key), Some(tls)) => tls.identity = Some((cert, key)),
            (None, None, _) => {}
            _ => return Err(String::from("cert= and key= must be given together")),
        }
        self.sentinel_login = match (sentinel_user, sentinel_password) {
            (user, Some(password)) => Some(Login { user, password, may_be_username: false }),
            (None, None) => None,
            (Some(_), None) => {
                return Err(String::from("sentinel_user= requires sentinel_password="));
            }
        };
        Ok(())
    }
}

fn deployment_from_hosts(hosts: &[Host]) -> Deployment {
    match hosts {
        [host] => Deployment::Server(address(host, REDIS_PORT)),
        _ => Deployment::Cluster(hosts.iter().map(|host| address(host, REDIS_PORT)).collect()),
    }
}

fn address(host: &Host, default_port: u16) -> Address {
    Address { host: host.name.clone(), port: host.port.unwrap_or(default_port) }
}

fn parse_database(text: &str) -> Result<i64, String> {
    match text.trim_end_matches('/') {
        "" => Ok(0),
        text => text.parse::<u32>().map(i64::from).map_err(|_| {
            String::from("expected a database number after the host: redis://host:6379/0")
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server_address(host: &str, port: u16) -> Address {
        Address { host: host.to_owned(), port }
    }

    fn parse_valid(url: &str) -> RedisConfig {
        RedisConfig::parse(&StoreUrl::from(url)).unwrap_or_else(|error| panic!("{url}: {error}"))
    }

    fn login(url: &str) -> (Option<String>, String) {
        let login = parse_valid(url).login.unwrap();
        (login.user, login.password.expose().to_owned())
    }

    #[test]
    fn parses_server_urls() {
        let plain = parse_valid("redis://h");
        assert_eq!(plain.deployment, Deployment::Server(server_address("h", 6379)));
        assert_eq!((plain.tls, plain.database, plain.prefix.as_str()), (None, 0, "tenure"));
        assert_eq!(plain.max_ttl, DEFAULT_MAX_TTL);
        let url = "rediss://bob:p%40ss:1@[::1]:7/3?prefix=x&ca=/c.pem&longest=1m";
        let full = parse_valid(url);
        assert_eq!(full.deployment, Deployment::Server(server_address("::1", 7)));
        assert_eq!(login(url), (Some(String::from("bob")), String::from("p@ss:1")));
        assert_eq!((full.database, full.prefix.as_str()), (3, "x"));
        assert_eq!(full.tls.unwrap().ca, Some(PathBuf::from("/c.pem")));
        assert_eq!(full.max_ttl, Duration::from_secs(60));
        let valkey = ["valkey://h:7/3", "valkeys://h:7/3"].map(parse_valid);
        assert_eq!(valkey.each_ref().map(|config| config.tls.is_some()), [false, true]);
        let server = Deployment::Server(server_address("h", 7));
        assert!(valkey.iter().all(|config| config.database == 3 && config.deployment == server));
        for password_only in ["redis://:secret@h:1", "redis://secret@h:1"] {
            assert_eq!(login(password_only), (None, String::from("secret")), "{password_only}");
        }
        for socket in ["unix:///run/r.sock?db=2", "redis+unix:///run/r.sock?db=2"] {
            let socket = parse_valid(socket);
            let server = Deployment::Server(server_address("/run/r.sock", 0));
            assert_eq!((socket.deployment, socket.database), (server, 2));
        }
    }

    #[test]
    fn parses_all_sentinel_url_forms() {
        let name = || String::from("mymaster");
        let expected = Deployment::Sentinels {
            addresses: vec![server_address("a", 1), server_address("b", 26379)],
            name: name(),
        };
        for (url, encrypted) in [
            ("redis+sentinel://a:1,b/mymaster/2", false),
            ("redis-sentinel://a:1,b/2#mymaster", false),
            ("rediss+sentinel://a:1,b/mymaster?db=2", true),
            ("valkey+sentinel://a:1,b/mymaster/2", false),
            ("valkeys+sentinel://a:1,b/mymaster/2", true),
        ] {
            let sentinels = parse_valid(url);
            assert_eq!((sentinels.deployment, sentinels.database), (expected.clone(), 2), "{url}");
            assert_eq!(sentinels.tls.is_some(), encrypted, "{url}");
        }
        let sentinel_login =
            parse_valid("redis+sentinel://:a@h/m?sentinel_password=b").sentinel_login.unwrap();
        assert_eq!(sentinel_login.password.expose(), "b");
    }

    #[test]
    fn url_errors_omit_secrets() {
        for url in [
            "redis://u:hunter2@h:x",
            "redis://u:hunter2@h/abc",
            "redis://u:hunter2@h?prefix={}",
            "redis://u:hunter2@h?password=hunter2",
            "redis://u:hunter2@h?ca=hunter2",
            "rediss://u:hunter2@h?cert=/c",
            "rediss://u:hunter2@h?ssl_cert_reqs=hunter2",
            "redis://u:hunter2@h?longest=forever",
            "redis://h/0?colour=hunter2",
            "redis+unix://u:hunter2@h",
            "redis+sentinel://u:hunter2@h:1",
            "redis+sentinel://u:hunter2@h:1,/name",
            "redis+sentinel://u:hunter2@h/m?sentinel_user=hunter2",
            "redis://",
        ] {
            let error = RedisConfig::parse(&StoreUrl::from(url)).unwrap_err().to_string();
            assert!(!error.contains("hunter2"), "{url}: {error}");
        }
        let config = parse_valid("redis://u:hunter2@h");
        assert!(!format!("{config:?}").contains("hunter2"));
    }

    #[test]
    fn fuzz_redis_url() {
        let corpus = [
            "rediss://me:hunter2@[::1]:7/3?prefix=app&ca=/ca&longest=1m",
            "redis+sentinel://:hunter2@a:1,b/main?sentinel_password=b&db=2",
            "redis://a?longest=600ms",
        ];
        tenure_fuzz::fuzz_store_urls(&corpus, RedisConfig::parse);
    }
}
