//! What a URL says: libpq's own parameters, and ours.

use std::{env, net::IpAddr, path::Path, path::PathBuf, str::FromStr};

use tenure_core::backend::{ConnectError, StoreUrl};
use tokio_postgres::{
    Config,
    config::{LoadBalanceHosts, SslMode},
};

use crate::passfile;

/// Longest name of a schema or a table: both together name a channel, whose name may have 63
/// bytes.
const LONGEST_NAME: usize = 30;
const EXAMPLE: &str = "for example postgres://user@db1,db2/app?sslmode=verify-full&table=jobs";
const PORT: u16 = 5432;
/// Where a server of this machine has its socket, as Debian and as PostgreSQL itself have it.
const SOCKETS: [&str; 2] = ["/var/run/postgresql", "/tmp"];

/// How the server's certificate is judged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trust {
    /// Not at all: `prefer` and `require`, as libpq has them.
    Anything,
    /// By its issuer.
    Issuer,
    /// By its issuer and its host.
    Host,
}

/// Where the certificates of issuers are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Roots {
    System,
    File(PathBuf),
}

/// One server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    /// The server's name, or the directory of its socket.
    pub(crate) host: Option<String>,
    /// The server's address, when the name is not to be looked up.
    pub(crate) address: Option<IpAddr>,
    pub(crate) port: u16,
}

impl Endpoint {
    fn is_socket(&self) -> bool {
        self.host.as_deref().is_some_and(|host| host.starts_with('/'))
    }
}

/// A URL that was understood.
#[derive(Debug, Clone)]
pub(crate) struct Address {
    /// Everything but the server.
    pub(crate) config: Config,
    pub(crate) endpoints: Vec<Endpoint>,
    /// Encrypted or not, in the order in which it is tried.
    ways: &'static [SslMode],
    pub(crate) trust: Trust,
    pub(crate) roots: Roots,
    /// The own certificate and its key.
    pub(crate) identity: Option<(PathBuf, PathBuf)>,
    passfile: Option<PathBuf>,
    pub(crate) schema: String,
    pub(crate) table: String,
    /// Missing tables are made.
    pub(crate) migrate: bool,
    /// Hand-overs are listened for.
    pub(crate) listen: bool,
}

/// Parameters that take several values with commas, one for each server.
#[derive(Default)]
struct Lists {
    hosts: Vec<String>,
    addresses: Vec<IpAddr>,
    ports: Vec<u16>,
}

/// A file with certificates or a key. The URL of a pool of sqlx has `file: ` before its path, or the
/// contents in its place.
fn file(name: &str, value: &str) -> Result<PathBuf, UrlFault> {
    if value.contains("-----BEGIN") {
        return Err(UrlFault::Words(format!("{name}= takes the path of a file, not its contents")));
    }
    let path = value.strip_prefix("file:").and_then(|path| path.strip_prefix([' ', '+']));
    Ok(PathBuf::from(path.unwrap_or(value)))
}

impl Address {
    /// Understands a URL. Its secrets are in no error.
    pub(crate) fn parse(url: &StoreUrl) -> Result<Self, ConnectError> {
        Self::understood(url).map_err(|why| match why {
            UrlFault::Url(error) => error,
            UrlFault::Words(why) => url.refused(why),
        })
    }

    fn understood(url: &StoreUrl) -> Result<Self, UrlFault> {
        let parts = url.parts()?;
        let mut address = Self {
            config: Config::new(),
            endpoints: Vec::new(),
            ways: &[],
            trust: Trust::Anything,
            roots: Roots::System,
            identity: None,
            passfile: None,
            schema: String::from("public"),
            table: String::from("tenure_lease"),
            migrate: true,
            listen: true,
        };
        let (mut rest, mut ssl, mut has_roots) = (String::new(), None, false);
        let (mut cert, mut key, mut lists) = (None, None, Lists::default());
        for (name, value) in parts.settings {
            match name.as_str() {
                "schema" => address.schema = identifier(&name, &value)?,
                "table" => address.table = identifier(&name, &value)?,
                "migrate" => address.migrate = yes_or_no(&name, &value)?,
                "listen" => address.listen = yes_or_no(&name, &value)?,
                // As Prisma says that a pooler is in between; what it says of its own pool is
                // nobody else's business.
                "pgbouncer" => address.listen = value != "true",
                "connection_limit" | "pool_timeout" | "statement-cache-capacity" => {}
                "sslmode" => ssl = Some(value),
                "sslrootcert" => {
                    has_roots = true;
                    address.roots = match value.as_str() {
                        "system" => Roots::System,
                        _ => Roots::File(file(&name, &value)?),
                    };
                }
                "sslcert" => cert = Some(file(&name, &value)?),
                "sslkey" => key = Some(file(&name, &value)?),
                "passfile" => address.passfile = Some(PathBuf::from(value)),
                "host" => lists.hosts = value.split(',').map(str::to_owned).collect(),
                "hostaddr" => lists.addresses = numbers(&name, &value)?,
                "port" => lists.ports = numbers(&name, &value)?,
                // Whichever servers are named, the one that takes writes is found.
                "target_session_attrs"
                    if ["any", "read-write", "primary"].contains(&value.as_str()) => {}
                "target_session_attrs" => {
                    return Err(UrlFault::Words(String::from(
                        "only a primary can grant: leave target_session_attrs out, or say primary",
                    )));
                }
                "gssencmode" if value != "require" => {}
                "gssencmode" => {
                    return Err(UrlFault::Words(String::from(
                        "there is no encryption by GSSAPI here: sslmode=verify-full encrypts by TLS",
                    )));
                }
                _ => rest.push_str(&format!("{name}={} ", quoted(&value))),
            }
        }
        address.config = Config::from_str(&rest).map_err(|error| {
            UrlFault::Words(format!("{}; {EXAMPLE}", crate::trouble::chain(&error)))
        })?;
        if let Some(login) = parts.login {
            if !login.user.is_empty() && address.config.get_user().is_none() {
                address.config.user(login.user);
            }
            if let Some(password) = login.password
                && address.config.get_password().is_none()
            {
                address.config.password(password.expose());
            }
        }
        if !parts.path.is_empty() && address.config.get_dbname().is_none() {
            address.config.dbname(parts.path);
        }
        address.identity = match (cert, key) {
            (Some(cert), Some(key)) => Some((cert, key)),
            (None, None) => None,
            _ => {
                let why = "sslcert= and sslkey= are given together or not at all";
                return Err(UrlFault::Words(String::from(why)));
            }
        };
        let named = parts.hosts.into_iter().map(|host| (host.name, host.port)).collect();
        address.endpoints = endpoints(named, lists)?;
        address.secure(ssl.as_deref(), has_roots)?;
        if address.config.get_application_name().is_none() {
            address.config.application_name("tenure");
        }
        Ok(address)
    }

    fn secure(&mut self, mode: Option<&str>, has_roots: bool) -> Result<(), UrlFault> {
        use SslMode::{Disable, Prefer, Require};
        let (ways, trust): (&'static [SslMode], _) = match mode {
            Some("disable") => (&[Disable], Trust::Anything),
            Some("allow") => (&[Disable, Require], Trust::Anything),
            None | Some("prefer") => (&[Prefer, Disable], Trust::Anything),
            // With certificates of issuers at hand libpq checks them here too.
            Some("require") if has_roots => (&[Require], Trust::Issuer),
            Some("require") => (&[Require], Trust::Anything),
            Some("verify-ca") => (&[Require], Trust::Issuer),
            Some("verify-full") => (&[Require], Trust::Host),
            Some(_) => {
                return Err(UrlFault::Words(String::from(
                    "there is no such sslmode: disable, allow, prefer, require, verify-ca and \
                     verify-full can be asked for",
                )));
            }
        };
        (self.ways, self.trust) = (ways, trust);
        Ok(())
    }

    /// Whether a connection may be encrypted.
    pub(crate) fn may_encrypt(&self) -> bool {
        self.ways != [SslMode::Disable]
    }

    /// How one server is connected to: each way in its turn, until one leads in.
    pub(crate) fn configs(&self, endpoint: &Endpoint) -> Vec<Config> {
        let mut config = self.config.clone();
        config.port(endpoint.port);
        if let Some(host) = &endpoint.host {
            config.host(host);
        }
        if let Some(address) = endpoint.address {
            config.hostaddr(address);
        }
        if config.get_password().is_none()
            && let Some(password) = self.password(endpoint)
        {
            config.password(password);
        }
        // A socket is on this machine: libpq does not encrypt there either.
        let ways = if endpoint.is_socket() { &[SslMode::Disable] } else { self.ways };
        let way = |mode: &SslMode| config.clone().ssl_mode(*mode).clone();
        ways.iter().map(way).collect()
    }

    /// A password that is not in the URL: from `PGPASSWORD`, or from the password file.
    fn password(&self, endpoint: &Endpoint) -> Option<String> {
        if let Ok(password) = env::var("PGPASSWORD") {
            return Some(password);
        }
        let file = self.passfile.clone().or_else(|| env::var_os("PGPASSFILE").map(PathBuf::from));
        let file = file.or_else(|| Some(Path::new(&env::var_os("HOME")?).join(".pgpass")))?;
        let login = env::var("USER").unwrap_or_default();
        let user = self.config.get_user().unwrap_or(&login);
        let database = self.config.get_dbname().unwrap_or(user);
        let host = if endpoint.is_socket() { "localhost" } else { endpoint.host.as_deref()? };
        passfile::read(&file)?.password(host, endpoint.port, database, user)
    }

    /// For people: which server and which table.
    pub(crate) fn label(&self) -> String {
        let endpoint = |endpoint: &Endpoint| {
            let address = endpoint.address.map(|address| address.to_string());
            let host = endpoint.host.clone().or(address).unwrap_or_default();
            match endpoint.port {
                PORT => host,
                port => format!("{host}:{port}"),
            }
        };
        let endpoints: Vec<_> = self.endpoints.iter().map(endpoint).collect();
        let database = self.config.get_dbname().unwrap_or_default();
        format!("postgres://{}/{database}", endpoints.join(","))
    }
}

/// What is wrong with a URL.
enum UrlFault {
    Url(ConnectError),
    Words(String),
}

impl From<ConnectError> for UrlFault {
    fn from(error: ConnectError) -> Self {
        Self::Url(error)
    }
}

/// All servers, from the URL's hosts and from the parameters that say the same.
fn endpoints(
    mut named: Vec<(String, Option<u16>)>,
    lists: Lists,
) -> Result<Vec<Endpoint>, UrlFault> {
    named.extend(lists.hosts.into_iter().map(|host| (host, None)));
    let port = |at: usize| match lists.ports.len() {
        1 => lists.ports.first().copied(),
        _ => lists.ports.get(at).copied(),
    };
    let addresses = lists.addresses;
    if named.is_empty() && addresses.is_empty() {
        let port = port(0).unwrap_or(PORT);
        let socket = |dir: &&str| Path::new(dir).join(format!(".s.PGSQL.{port}")).exists();
        let host = SOCKETS.into_iter().find(socket).ok_or_else(|| {
            let places = SOCKETS.join(" or ");
            let why = format!(
                "it names no host, and no server of this machine has a socket for port {port} in \
                 {places}; {EXAMPLE}"
            );
            UrlFault::Words(why)
        })?;
        return Ok(vec![Endpoint { host: Some(host.to_owned()), address: None, port }]);
    }
    if !named.is_empty() && !addresses.is_empty() && named.len() != addresses.len() {
        let why = "host and hostaddr name different numbers of servers";
        return Err(UrlFault::Words(String::from(why)));
    }
    let count = named.len().max(addresses.len());
    let endpoint = |at: usize| {
        let (host, own) = named.get(at).cloned().unzip();
        let port = own.flatten().or_else(|| port(at)).unwrap_or(PORT);
        Endpoint { host, address: addresses.get(at).copied(), port }
    };
    Ok((0..count).map(endpoint).collect())
}

/// Whether the servers are to be tried in no particular order.
pub(crate) fn is_balanced(config: &Config) -> bool {
    config.get_load_balance_hosts() == LoadBalanceHosts::Random
}

fn numbers<T: FromStr>(name: &str, value: &str) -> Result<Vec<T>, UrlFault> {
    let all: Result<Vec<T>, _> = value.split(',').map(|text| text.trim().parse()).collect();
    all.map_err(|_| UrlFault::Words(format!("{name}= cannot be used; {EXAMPLE}")))
}

/// As libpq's other form has a value: `name='value'`.
fn quoted(value: &str) -> String {
    format!("'{}'", value.replace('\\', "\\\\").replace('\'', "\\'"))
}

fn yes_or_no(key: &str, value: &str) -> Result<bool, UrlFault> {
    match value {
        "yes" => Ok(true),
        "no" => Ok(false),
        _ => Err(UrlFault::Words(format!("{key}= is neither {key}=yes nor {key}=no"))),
    }
}

/// A name that needs no quotes.
fn identifier(key: &str, value: &str) -> Result<String, UrlFault> {
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    let starts = value.bytes().next().is_some_and(|byte| !byte.is_ascii_digit());
    if starts && value.len() <= LONGEST_NAME && value.bytes().all(plain) {
        return Ok(value.to_owned());
    }
    Err(UrlFault::Words(format!(
        "{key}={value} is no name: it takes 1 to {LONGEST_NAME} small letters, digits and _, \
         and does not begin with a digit"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(url: &str) -> Address {
        Address::parse(&StoreUrl::from(url)).unwrap_or_else(|error| panic!("{url}: {error}"))
    }

    fn why(url: &str) -> String {
        let refused = Address::parse(&StoreUrl::from(url)).err();
        refused.map(|error| error.to_string()).unwrap_or_default()
    }

    fn at(host: &str, port: u16) -> Endpoint {
        Endpoint { host: Some(host.to_owned()), address: None, port }
    }

    #[test]
    fn libpq_parameters_and_ours_live_side_by_side() {
        let address =
            parsed("postgresql://u:p@db:5433/app?table=jobs&connect_timeout=3&migrate=no");
        assert_eq!((address.schema.as_str(), address.table.as_str()), ("public", "jobs"));
        assert!(!address.migrate && address.listen);
        assert_eq!(address.config.get_connect_timeout().map(|wait| wait.as_secs()), Some(3));
        assert_eq!(address.label(), "postgres://db:5433/app");
        assert_eq!(address.config.get_dbname(), Some("app"));
        assert!(!parsed("postgres://u@h/d?pgbouncer=true").listen);
        let options = parsed("postgres://u@h/d?options=-c%20geqo%3Doff").config;
        assert_eq!(options.get_options(), Some("-c geqo=off"));
    }

    #[test]
    fn servers_are_named_in_every_way_of_libpq() {
        for (url, endpoints) in [
            ("postgres://u@a,b:1/app", vec![at("a", 5432), at("b", 1)]),
            ("postgres:///app?host=a,b&port=1,2", vec![at("a", 1), at("b", 2)]),
            ("postgres:///app?host=/run/pg&port=7", vec![at("/run/pg", 7)]),
            ("postgres://%2Frun%2Fpg/app", vec![at("/run/pg", 5432)]),
            ("postgres://[::1]:3/app?target_session_attrs=primary", vec![at("::1", 3)]),
        ] {
            assert_eq!(parsed(url).endpoints, endpoints, "{url}");
        }
        let address = parsed("postgres://name/app?hostaddr=10.0.0.1").endpoints.remove(0);
        assert_eq!(address.address, "10.0.0.1".parse().ok());
        assert!(why("postgres://a/d?target_session_attrs=standby").contains("only a primary"));
        assert!(why("postgres://a,b/d?hostaddr=10.0.0.1").contains("different numbers"));
    }

    #[test]
    fn how_a_certificate_is_judged_is_what_libpq_says() {
        let address = |query: &str| parsed(&format!("postgres://u@h/d{query}"));
        let ways = |query: &str| {
            let address = address(query);
            let configs = address.configs(&address.endpoints[0]);
            configs.iter().map(Config::get_ssl_mode).collect::<Vec<_>>()
        };
        assert_eq!(address("").trust, Trust::Anything);
        assert_eq!(address("?sslmode=require").trust, Trust::Anything);
        assert_eq!(address("?sslmode=require&sslrootcert=/ca.pem").trust, Trust::Issuer);
        assert_eq!(address("?sslmode=verify-full").trust, Trust::Host);
        assert_eq!(ways(""), [SslMode::Prefer, SslMode::Disable]);
        assert_eq!(ways("?sslmode=allow"), [SslMode::Disable, SslMode::Require]);
        assert_eq!(ways("?sslmode=require"), [SslMode::Require]);
        let roots = address("?sslmode=verify-ca&sslrootcert=/a%20b.pem").roots;
        assert_eq!(roots, Roots::File(PathBuf::from("/a b.pem")));
        assert!(why("postgres://u@h/d?sslcert=/c").contains("given together"));
    }

    #[test]
    fn the_url_of_a_pool_of_sqlx_is_understood() {
        let pool = "postgres://u:p%2F@db:5432/app?sslmode=verify-ca";
        let address =
            parsed(&format!("{pool}&sslrootcert=file%3A+%2Fca.crt&statement-cache-capacity=100"));
        assert_eq!(address.roots, Roots::File(PathBuf::from("/ca.crt")));
        assert_eq!(address.config.get_password(), Some(&b"p/"[..]));
        let why = why(&format!("{pool}&sslcert=c&sslkey=-----BEGIN+PRIVATE+KEY-----secret"));
        assert!(why.contains("path of a file") && !why.contains("secret"), "{why}");
    }

    #[test]
    fn names_that_need_quotes_are_refused() {
        for table in ["", "1a", "Jobs", "a-b", "a\"b", "a;drop", &"x".repeat(31)] {
            let why = why(&format!("postgres://u@h/d?table={table}"));
            assert!(why.contains("is no name"), "{table}: {why}");
        }
    }

    #[test]
    fn a_refused_url_keeps_its_secrets() {
        for url in [
            "postgres://u:secret@h/d?sslmode=sometimes",
            "postgres://u:secret@h/d?wrong=1",
            "postgres://u:secret@h:port/d",
            "postgres://u:secret@h/d?password=secret&listen=maybe",
        ] {
            let why = why(url);
            assert!(!why.is_empty() && !why.contains("secret"), "{why}");
        }
    }
}
