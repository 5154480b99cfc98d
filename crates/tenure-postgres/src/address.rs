//! The connection settings: libpq's parameters and Tenure's, from a URL and the environment.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::{Path, PathBuf},
    str::FromStr,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tenure_core::backend::{ConnectError, Host, StoreUrl, UrlParts};
use tokio_postgres::{
    Config,
    config::{LoadBalanceHosts, SslMode, SslNegotiation},
};

use crate::{
    environment::{Environment, Parameter},
    passfile,
    ssl_settings::{SslParameters, SslSettings, unsupported_error},
};

/// Maximum length of a schema or table name. The channel name combines both and is limited to 63
/// bytes.
const MAX_IDENTIFIER_LEN: usize = 30;
const EXAMPLE: &str = "for example postgres://user@db1,db2/app?sslmode=verify-full&schema=tenure";
const DEFAULT_PORT: u16 = 5432;
/// The default socket directories of Debian and of upstream PostgreSQL.
const SOCKET_DIRS: [&str; 2] = ["/var/run/postgresql", "/tmp"];

/// Parameters that tune other clients' pools, timeouts and statement caches. None of them selects a
/// server or secures a connection, so an application's URL may keep them.
const OTHER_CLIENTS: [&str; 7] = [
    // Prisma
    "connection_limit pool_timeout socket_timeout statement_cache_size max_connection_lifetime \
     max_idle_connection_lifetime",
    // pgx and lib/pq
    "pool_max_conns pool_min_conns pool_min_idle_conns pool_max_conn_lifetime \
     pool_max_conn_lifetime_jitter pool_max_conn_idle_time pool_health_check_period \
     default_query_exec_mode statement_cache_capacity description_cache_capacity binary_parameters",
    // Rails
    "pool max_connections checkout_timeout idle_timeout reaping_frequency prepared_statements \
     advisory_locks encoding reconnect timeout",
    // JDBC
    "ApplicationName connectTimeout loginTimeout socketTimeout tcpKeepAlive prepareThreshold \
     preparedStatementCacheQueries reWriteBatchedInserts stringtype",
    // sqlx, SQLAlchemy, Django and Ecto
    "statement-cache-capacity prepared_statement_cache_size conn_max_age pool_size",
    // Doctrine
    "serverVersion charset",
    // Supabase on Vercel
    "supa workaround",
];

/// One server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    /// The server's name, or the directory of its socket.
    pub(crate) host: Option<String>,
    /// The server's IP address, which bypasses name resolution.
    pub(crate) address: Option<IpAddr>,
    pub(crate) port: u16,
}

impl Endpoint {
    pub(crate) fn is_socket(&self) -> bool {
        self.host.as_deref().is_some_and(|host| host.starts_with('/'))
    }
}

#[derive(Default)]
struct PasswordCache(Mutex<BTreeMap<String, Vec<u8>>>);

impl core::fmt::Debug for PasswordCache {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("***")
    }
}

/// A parsed URL.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionSettings {
    /// All settings except the host and port.
    pub(crate) config: Config,
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) ssl: SslSettings,
    passfile: Option<PathBuf>,
    /// The last password found for each server, for while the file is being rewritten.
    last_passwords: Arc<PasswordCache>,
    /// The user that logs in if `config` names none.
    default_user: String,
    /// The parameters that came from the environment, and their variables.
    variables: BTreeMap<String, &'static str>,
    pub(crate) schema: String,
    pub(crate) table: String,
    /// The URL sets a `search_path`, but no `schema`, so its author may expect the tables there.
    pub(crate) ignores_search_path: bool,
    /// The URL has no `schema`.
    pub(crate) has_default_schema: bool,
    /// Create missing tables.
    pub(crate) migrate: bool,
    /// Use `LISTEN` to be notified of handovers.
    pub(crate) listen: bool,
}

/// The parameters, sorted by what they configure.
#[derive(Default)]
struct RawParameters {
    hosts: Vec<String>,
    addresses: Vec<IpAddr>,
    ports: Vec<u16>,
    ssl: SslParameters,
    passfile: Option<PathBuf>,
    schema: Option<String>,
    table: Option<String>,
    migrate: Option<bool>,
    listen: Option<bool>,
    has_search_path: bool,
    application_name: Option<String>,
    tcp_user_timeout: Option<Duration>,
    /// The parameters left to tokio-postgres, as `name='value'`.
    passthrough: String,
}

impl RawParameters {
    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match (name, value) {
            ("schema", _) => self.schema = Some(identifier(name, value)?),
            ("table", _) => self.table = Some(identifier(name, value)?),
            ("migrate", _) => self.migrate = Some(parse_yes_no(name, value)?),
            ("listen", _) => self.listen = Some(parse_yes_no(name, value)?),
            // As in libpq, an empty value selects the default.
            (_, "") => {}
            // Prisma's flag for connecting through a pooler.
            ("pgbouncer", _) => self.listen = Some(value != "true"),
            _ if OTHER_CLIENTS.iter().any(|names| names.split(' ').any(|known| known == name)) => {}
            // The spellings of pgx, JDBC and Rails.
            ("search_path" | "currentSchema" | "schema_search_path", _) => {
                self.has_search_path = true;
            }
            ("passfile", _) => self.passfile = Some(PathBuf::from(value)),
            ("host", _) => self.hosts = value.split(',').map(str::to_owned).collect(),
            ("hostaddr", _) => self.addresses = parse_list(name, value)?,
            ("port", _) => self.ports = parse_list(name, value)?,
            ("fallback_application_name", _) => self.application_name = Some(value.to_owned()),
            // tokio-postgres would take libpq's milliseconds for seconds.
            ("tcp_user_timeout", _) => {
                let millis = parse_list(name, value)?.pop().filter(|millis| *millis > 0);
                self.tcp_user_timeout = millis.map(Duration::from_millis);
            }
            // All of these values accept a primary, and Tenure always connects to a primary.
            ("target_session_attrs", "any" | "read-write" | "primary" | "prefer-standby") => {}
            ("target_session_attrs", _) => {
                return Err(String::from(
                    "only a primary can grant leases: use target_session_attrs=primary",
                ));
            }
            // These need no action: Tenure uses protocol 3.0 in UTF-8, and never GSSAPI.
            ("client_encoding" | "max_protocol_version", _)
            | ("min_protocol_version", "3.0")
            | ("replication", "0" | "false" | "no" | "off")
            | ("gssencmode", "disable" | "prefer")
            | ("krbsrvname" | "gsslib" | "gssdelegation", _) => {}
            (
                "gssencmode"
                | "min_protocol_version"
                | "replication"
                | "require_auth"
                | "requirepeer"
                | "service",
                _,
            ) => return Err(unsupported_error(name)),
            _ if name.starts_with("ssl") && name != "sslnegotiation" => {
                self.ssl.set(name, value)?;
            }
            _ => {
                let pair = format!("{name}={} ", quoted(value));
                parse_config(&pair)
                    .map_err(|error| format!("correct or remove a parameter: {error}"))?;
                self.passthrough.push_str(&pair);
            }
        }
        Ok(())
    }
}

fn variable_note(name: &str, variable: Option<&str>) -> String {
    let Some(variable) = variable else { return String::new() };
    format!(". The variable {variable} sets {name}=; an empty {name}= in the URL overrides that")
}

fn parse_config(parameters: &str) -> Result<Config, String> {
    Config::from_str(parameters)
        .map_err(|error| format!("{}; {EXAMPLE}", crate::error::format_with_causes(&error)))
}

impl ConnectionSettings {
    /// Parses a URL. No error contains a secret.
    pub(crate) fn parse(url: &StoreUrl, environment: &Environment) -> Result<Self, ConnectError> {
        let mut settings =
            Self::from_parts(url.parts()?, environment).map_err(|reason| url.refused(reason))?;
        for endpoint in &mut settings.endpoints {
            let is_unnamed = endpoint.host.is_none() && endpoint.address.is_none();
            if cfg!(windows) && (is_unnamed || endpoint.is_socket()) {
                let reason = format!("socket files do not work on Windows: name a host, {EXAMPLE}");
                return Err(url.refused(reason));
            }
            if is_unnamed {
                endpoint.host = Some(local_socket(url, endpoint.port, environment)?);
            }
        }
        Ok(settings)
    }

    fn from_parts(parts: UrlParts, environment: &Environment) -> Result<Self, String> {
        let (user, password) = parts.login.map(|login| (login.user, login.password)).unzip();
        let password = password.flatten();
        let url_parameters = [
            ("user", user.as_deref().unwrap_or_default()),
            ("password", password.as_ref().map_or("", |password| password.expose())),
            ("dbname", &parts.path),
        ];
        let url_parameters = url_parameters.into_iter().filter(|(_, value)| !value.is_empty());
        let mut query: Vec<_> =
            parts.settings.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        // The last value counts, and `sslmode` overrides its aliases, such as `ssl`.
        query.sort_by_key(|(name, _)| *name == "sslmode");
        let mut parameters: Vec<_> =
            url_parameters.chain(query).map(|(name, value)| Parameter::new(name, value)).collect();
        environment.fill_in(&mut parameters);
        let mut raw_parameters = RawParameters::default();
        let mut variables = BTreeMap::new();
        for Parameter { name, value, variable } in parameters {
            raw_parameters
                .set(&name, &value)
                .map_err(|reason| reason + &variable_note(&name, variable))?;
            variables.extend(variable.map(|variable| (name, variable)));
        }
        // In the URL, a missing file is more likely a typo.
        if variables.contains_key("sslcert") {
            raw_parameters.ssl.ignore_missing_cert();
        }

        let mut config = parse_config(&raw_parameters.passthrough)?;
        if config.get_dbname().is_none() {
            let database = config.get_user().unwrap_or(&environment.user);
            environment.check_default("PGDATABASE", "database", database)?;
            if config.get_user().is_none() {
                environment.check_default("PGUSER", "database", database)?;
            }
        }
        if let (None, Some(user)) = (config.get_user(), environment.get("PGUSER")) {
            config.user(user);
        }
        if config.get_application_name().is_none() {
            config.application_name(raw_parameters.application_name.as_deref().unwrap_or("tenure"));
        }
        if let Some(timeout) = raw_parameters.tcp_user_timeout {
            config.tcp_user_timeout(timeout);
        }
        let endpoints = endpoints(parts.hosts, &raw_parameters, environment)?;
        let ssl = raw_parameters.ssl.resolve(environment)?;
        if config.get_ssl_negotiation() == SslNegotiation::Direct && ssl.modes != [SslMode::Require]
        {
            return Err(String::from(
                "sslnegotiation=direct (or PGSSLNEGOTIATION) needs sslmode=require or stricter",
            ));
        }
        let has_search_path = raw_parameters.has_search_path
            || config
                .get_options()
                .is_some_and(|it| it.to_lowercase().replace('-', "_").contains("search_path"));
        Ok(Self {
            has_default_schema: raw_parameters.schema.is_none(),
            ignores_search_path: has_search_path && raw_parameters.schema.is_none(),
            config,
            endpoints,
            ssl,
            passfile: raw_parameters.passfile.or_else(|| environment.default_passfile()),
            last_passwords: Arc::default(),
            default_user: environment.user.clone(),
            variables,
            schema: raw_parameters.schema.unwrap_or_else(|| String::from("public")),
            table: raw_parameters.table.unwrap_or_else(|| String::from("tenure_lease")),
            migrate: raw_parameters.migrate.unwrap_or(true),
            listen: raw_parameters.listen.unwrap_or(true),
        })
    }

    pub(crate) fn user(&self) -> &str {
        self.config.get_user().unwrap_or(&self.default_user)
    }

    /// Sentences to append to an error, for those of these parameters that a variable has set. The
    /// variable may be meant for another program.
    pub(crate) fn variable_notes(&self, names: &[&str]) -> String {
        names.iter().map(|name| variable_note(name, self.variables.get(*name).copied())).collect()
    }

    /// Whether a connection may be encrypted.
    pub(crate) fn may_encrypt(&self) -> bool {
        self.ssl.modes != [SslMode::Disable]
    }

    /// The configurations to try for one server, in order.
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
            && let Ok(password) = self.stored_password(endpoint)
        {
            config.password(password);
        }
        // libpq does not encrypt on a Unix socket either.
        let modes = if endpoint.is_socket() { &[SslMode::Disable] } else { self.ssl.modes };
        modes.iter().map(|mode| config.clone().ssl_mode(*mode).clone()).collect()
    }

    /// Looks up the password in the password file. The error explains why there is none.
    pub(crate) fn stored_password(&self, endpoint: &Endpoint) -> Result<Vec<u8>, String> {
        let path = self.passfile.as_ref().ok_or("this user has no home directory")?;
        let user = self.user();
        let database = self.config.get_dbname().unwrap_or(user);
        let address = endpoint.address.map(|address| address.to_string());
        let host = endpoint.host.clone().or(address).unwrap_or_default();
        let key = format!("{host}:{}:{database}:{user}", endpoint.port);
        let found = passfile::read(path)
            .map_err(|reason| format!("{} {reason}", path.display()))
            .and_then(|file| {
                let find = |host: &str| file.password(host, endpoint.port, database, user);
                let for_localhost = endpoint.is_socket().then(|| find("localhost")).flatten();
                for_localhost
                    .or_else(|| find(&host))
                    .ok_or_else(|| format!("{} has no line for {key}", path.display()))
            });
        let mut last_passwords = self.last_passwords.0.lock();
        let password = found.or_else(|reason| last_passwords.get(&key).cloned().ok_or(reason))?;
        last_passwords.insert(key, password.clone());
        Ok(password)
    }

    /// Names the servers and the database in messages.
    pub(crate) fn label(&self) -> String {
        let endpoint = |endpoint: &Endpoint| {
            let address = endpoint.address.map(|address| address.to_string());
            let host = endpoint.host.clone().or(address).unwrap_or_default();
            match endpoint.port {
                DEFAULT_PORT => host,
                port => format!("{host}:{port}"),
            }
        };
        let endpoints: Vec<_> = self.endpoints.iter().map(endpoint).collect();
        let database = self.config.get_dbname().unwrap_or_default();
        format!("postgres://{}/{database}", endpoints.join(","))
    }
}

/// All servers, from the URL's hosts and from `host=`, `hostaddr=` and `port=`. An endpoint with
/// neither host nor address stands for the local socket.
fn endpoints(
    mut hosts: Vec<Host>,
    parameters: &RawParameters,
    environment: &Environment,
) -> Result<Vec<Endpoint>, String> {
    let port = |index: usize| {
        parameters.ports.get(if parameters.ports.len() == 1 { 0 } else { index }).copied()
    };
    // libpq prefers `host=` and `port=`, whereas earlier releases of Tenure preferred the URL's
    // `host:port`. So a conflict between them is an error.
    let names: Vec<_> = hosts.iter().map(|host| host.name.clone()).collect();
    if !parameters.hosts.is_empty() && names != parameters.hosts {
        if names.iter().any(|name| !name.is_empty()) {
            return Err(String::from("host= and the host before the path differ: remove one"));
        }
        let port = hosts.first().and_then(|host| host.port);
        hosts = parameters.hosts.iter().map(|name| Host { name: name.clone(), port }).collect();
    }
    if !hosts.is_empty()
        && !parameters.addresses.is_empty()
        && hosts.len() != parameters.addresses.len()
    {
        return Err(String::from("host and hostaddr name different numbers of servers"));
    }
    if parameters.addresses.is_empty() {
        environment.check_default("PGHOSTADDR", "hostaddr", names.join(",").as_str())?;
    }
    if parameters.ports.is_empty() && hosts.iter().all(|host| host.port.is_none()) {
        environment.check_default("PGPORT", "port", &DEFAULT_PORT.to_string())?;
    }
    let endpoint = |index: usize| {
        let host_port = hosts.get(index).and_then(|host| host.port);
        if host_port
            .zip(port(index))
            .is_some_and(|(url_port, parameter_port)| url_port != parameter_port)
        {
            return Err(String::from("port= and the port after the host differ: remove one"));
        }
        Ok(Endpoint {
            host: hosts.get(index).map(|host| host.name.clone()).filter(|name| !name.is_empty()),
            address: parameters.addresses.get(index).copied(),
            port: host_port.or(port(index)).unwrap_or(DEFAULT_PORT),
        })
    };
    (0..hosts.len().max(parameters.addresses.len()).max(1)).map(endpoint).collect()
}

/// Finds the directory that contains the local server's socket.
fn local_socket(
    url: &StoreUrl,
    port: u16,
    environment: &Environment,
) -> Result<String, ConnectError> {
    let has_socket = |dir: &&str| Path::new(dir).join(format!(".s.PGSQL.{port}")).exists();
    let socket_dir = SOCKET_DIRS.into_iter().find(has_socket);
    // While the server is down there is no socket, but PGHOST may still name its default directory.
    let expected_dir =
        socket_dir.or(environment.get("PGHOST").filter(|host| SOCKET_DIRS.contains(host)));
    let checked = environment.check_default("PGHOST", "host", expected_dir.unwrap_or_default());
    checked.map_err(|reason| url.refused(reason))?;
    // A server removes its socket while it restarts.
    socket_dir.map(str::to_owned).ok_or_else(|| ConnectError::Unavailable {
        store: url.to_string(),
        why: format!(
            "the URL names no host, and no local server has a socket for port {port} in \
             {}; {EXAMPLE}",
            SOCKET_DIRS.join(" or ")
        ),
    })
}

/// Whether `load_balance_hosts=random` is set.
pub(crate) fn is_balanced(config: &Config) -> bool {
    config.get_load_balance_hosts() == LoadBalanceHosts::Random
}

fn parse_list<T: FromStr>(name: &str, value: &str) -> Result<Vec<T>, String> {
    let values: Result<Vec<T>, _> = value.split(',').map(|text| text.trim().parse()).collect();
    values.map_err(|_| format!("{name}= cannot be used; {EXAMPLE}"))
}

/// Quotes a value for libpq's keyword/value format: `name='value'`.
fn quoted(value: &str) -> String {
    format!("'{}'", value.replace('\\', "\\\\").replace('\'', "\\'"))
}

fn parse_yes_no(key: &str, value: &str) -> Result<bool, String> {
    match value {
        "yes" => Ok(true),
        "no" => Ok(false),
        _ => Err(format!("{key}= must be yes or no")),
    }
}

/// Validates an SQL identifier that is safe to use unquoted.
fn identifier(key: &str, value: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    let valid_start = value.bytes().next().is_some_and(|byte| !byte.is_ascii_digit());
    if valid_start && value.len() <= MAX_IDENTIFIER_LEN && value.bytes().all(is_allowed) {
        return Ok(value.to_owned());
    }
    Err(format!(
        "{key}={value} is invalid: use 1 to {MAX_IDENTIFIER_LEN} lowercase letters, digits and _, \
         and do not start with a digit"
    ))
}

#[cfg(test)]
mod tests;
