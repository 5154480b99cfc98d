//! Store URLs: tolerant parsing, and a type that never prints the password.
//!
//! Generated passwords contain `/ + = # ? @`, and users rarely percent-encode them. A URL is
//! therefore accepted if it has exactly one interpretation, and rejected if it is ambiguous: a
//! wrong guess would resolve part of the password as a host name.

use alloc::{borrow::ToOwned, format, string::String, vec::Vec};
use core::fmt;

use super::ConnectError;

mod redact;

/// The query parameters of all stores, sorted. After a question mark these are settings; anything
/// else may be part of a password.
const SETTINGS: [&str; 42] = [
    "application_name",
    "ca",
    "cert",
    "certs",
    "cluster",
    "connect_timeout",
    "context",
    "db",
    "dbname",
    "gssencmode",
    "host",
    "hostaddr",
    "key",
    "kubeconfig",
    "listen",
    "longest",
    "migrate",
    "options",
    "passfile",
    "password",
    "pgbouncer",
    "port",
    "prefix",
    "require",
    "schema",
    "sentinel_password",
    "sentinel_user",
    "sentinel_username",
    "service",
    "ssl_ca_certs",
    "ssl_cert_reqs",
    "ssl_certfile",
    "ssl_keyfile",
    "sslcert",
    "sslkey",
    "sslmode",
    "sslrootcert",
    "table",
    "target_session_attrs",
    "tick",
    "user",
    "username",
];

/// The settings that locate the elections within a store, and are not secret.
const LOCATION_SETTINGS: [&str; 12] = [
    "cluster",
    "context",
    "db",
    "dbname",
    "host",
    "hostaddr",
    "kubeconfig",
    "longest",
    "port",
    "prefix",
    "schema",
    "table",
];

/// The hint for a URL that cannot be parsed.
const ENCODING_HINT: &str = "in user, password and settings write / as %2F, ? as %3F, # as %23, @ as %40, \
                      : as %3A and % as %25";

/// A password that is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// The plain password, for authentication.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// A store URL, without the whitespace and quotes that copying may have added around it.
///
/// `Display` and `Debug` show the scheme, hosts and path, as far as a typo cannot have put a password
/// there. They never show the user, password or settings.
#[derive(Clone, PartialEq, Eq)]
pub struct StoreUrl(String);

/// A host in a URL. An IPv6 address is stored without brackets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// Name or address.
    pub name: String,
    /// `None` for the default port.
    pub port: Option<u16>,
}

impl Host {
    /// `HOST:PORT`, an IPv6 address in brackets.
    #[must_use]
    pub fn at(&self, default_port: u16) -> String {
        let port = self.port.unwrap_or(default_port);
        if self.name.contains(':') {
            format!("[{}]:{port}", self.name)
        } else {
            format!("{}:{port}", self.name)
        }
    }
}

/// The credentials in a URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// May be empty.
    pub user: String,
    /// `None` if there is no colon.
    pub password: Option<Secret>,
}

/// The decoded components of a URL.
#[derive(Clone, PartialEq, Eq)]
pub struct UrlParts {
    /// In lower case.
    pub scheme: String,
    /// The credentials before the `@`.
    pub login: Option<Login>,
    /// Empty for a socket file, or to use the store's default location.
    pub hosts: Vec<Host>,
    /// Without the leading slash.
    pub path: String,
    /// The text after `#`, for schemes that use it (`redis...://`).
    pub fragment: String,
    /// The query parameters, which may contain secrets.
    pub settings: Vec<(String, String)>,
}

impl fmt::Debug for UrlParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { scheme, hosts, path, .. } = self;
        write!(f, "Parts({scheme}, {hosts:?}, {path:?})")
    }
}

/// The components of a URL, not yet decoded.
struct RawParts<'a> {
    scheme: &'a str,
    login: Option<&'a str>,
    hosts: &'a str,
    path: &'a str,
    query: &'a str,
    fragment: &'a str,
}

impl From<&str> for StoreUrl {
    fn from(text: &str) -> Self {
        let is_padding = |c: char| {
            c.is_whitespace()
                || c.is_control()
                || "\"'`<>\u{feff}\u{200b}\u{201c}\u{201d}".contains(c)
        };
        let text = text.trim_matches(is_padding);
        let Some((scheme, rest)) = text.split_once("://") else { return Self(text.to_owned()) };
        let is_jdbc = scheme.to_ascii_lowercase().starts_with("jdbc:");
        let scheme = without_driver(scheme.to_ascii_lowercase());
        // Accept etcdctl's endpoint syntax: http://a:2379,http://b:2379. After a path, the repeated
        // scheme is part of that path.
        let repeated_scheme = format!(",{scheme}://");
        let first_endpoint = rest.split(&repeated_scheme).next().unwrap_or_default();
        let server = first_endpoint.rsplit('@').next().unwrap_or_default().trim_end_matches('/');
        let rest = if server.contains('/') {
            rest.to_owned()
        } else {
            rest.replace(&repeated_scheme, ",")
        };
        let rest = if is_local(&scheme) { normalize_path(&rest) } else { rest };
        let url = Self(format!("{scheme}://{rest}"));
        if is_jdbc { url.with_jdbc_ssl() } else { url }
    }
}

impl From<String> for StoreUrl {
    fn from(text: String) -> Self {
        Self::from(text.as_str())
    }
}

impl fmt::Debug for StoreUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{self}\"")
    }
}

impl StoreUrl {
    /// The full URL including secrets. Use it to connect, never for display.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Whether the URL is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The text before `://`, or an empty string.
    #[must_use]
    pub fn scheme(&self) -> &str {
        self.0.split_once("://").map_or("", |(scheme, _)| scheme)
    }

    /// The location of the elections, for other programs: the URL without credentials and unrelated
    /// settings. Never use it in a message: it keeps a password that a typo has put into the path.
    #[must_use]
    pub fn without_secrets(&self) -> String {
        let query = self.query_start().map_or("", |index| &self.0[index + 1..]);
        let is_location =
            |pair: &&str| LOCATION_SETTINGS.contains(&pair.split('=').next().unwrap_or_default());
        let settings: Vec<_> = match self.split() {
            Some(_) => query.split(['&', '#']).filter(is_location).collect(),
            None => Vec::new(),
        };
        if settings.is_empty() {
            self.location()
        } else {
            format!("{}?{}", self.location(), settings.join("&"))
        }
    }

    /// Rejects control characters, credentials in a quorum URL, and an ambiguous directory.
    ///
    /// # Errors
    /// [`ConnectError::Url`] with the reason. It contains no secrets.
    pub fn check(&self) -> Result<(), ConnectError> {
        if let Some(invalid) = self.invalid_char() {
            let name = match invalid {
                '\r' => "a carriage return (\\r, from Windows line endings)",
                '\n' => "a newline (\\n)",
                '\t' => "a tab",
                '\0' => "a NUL byte",
                _ => "a control character",
            };
            let code = u32::from(invalid);
            return Err(self.invalid(format!("it contains {name}, U+{code:04X}; remove it")));
        }
        if matches!(self.scheme(), "" | "tenure") && self.0.contains('@') {
            let reason = "there is an @ in it: a quorum of Tenure nodes (tenure://HOST:PORT) has no \
                       users and passwords, and other stores need their scheme, as in \
                       redis://user:password@host";
            return Err(self.invalid(reason.to_owned()));
        }
        if self.scheme() == "file" && Self::from(self.expose()) != *self {
            let reason = "it ends in an encoded space or quote, or is encoded twice, so programs \
                          would disagree about the directory; choose another name";
            return Err(self.invalid(reason.to_owned()));
        }
        Ok(())
    }

    /// Parses the URL into its components.
    ///
    /// # Errors
    /// As [`StoreUrl::check`], and if the URL is malformed or ambiguous.
    pub fn parts(&self) -> Result<UrlParts, ConnectError> {
        self.check()?;
        let Some(raw) = self.split() else {
            return Err(self.invalid(if self.has_malformed_host_list() {
                String::from("its list of hosts has a space or an extra comma: write HOST,HOST")
            } else if self.0.contains('@') {
                format!("it is unclear where its password ends: {ENCODING_HINT}")
            } else {
                format!(
                    "expected HOST or HOST:PORT after :// (IPv6 as [::1]:PORT), separated by \
                     commas; if there is a password, {ENCODING_HINT}, and @HOST follows it"
                )
            }));
        };
        if raw.login.is_some_and(is_repeated_login) {
            return Err(self.invalid(format!(
                "several hosts have a login: write it once, as in USER:PASSWORD@HOST,HOST; \
                 {ENCODING_HINT}"
            )));
        }
        let decode = |decode: &str| {
            decode_utf8(decode)
                .ok_or_else(|| self.invalid(String::from("a %XX in it is not UTF-8")))
        };
        // An encoded space is intentional; an encoded line break never is.
        let decode_printable = |part: &str| {
            let part = decode(part)?;
            match part.chars().find(|c| c.is_control()) {
                None => Ok(part),
                Some(invalid) => {
                    let code = u32::from(invalid);
                    Err(self
                        .invalid(format!("it contains an encoded control character, U+{code:04X}")))
                }
            }
        };
        let login = raw.login.map(|login| -> Result<Login, ConnectError> {
            let (user, password) = match login.split_once(':') {
                Some((user, password)) => (user, Some(Secret(decode(password)?))),
                None => (login, None),
            };
            Ok(Login { user: decode(user)?, password })
        });
        let pairs = raw.query.split('&').filter(|pair| !pair.is_empty());
        let settings = pairs.map(|pair| -> Result<(String, String), ConnectError> {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Ok((name.to_owned(), decode_printable(value.trim())?))
        });
        let hosts = raw.hosts.split(',').filter(|host| !host.is_empty());
        Ok(UrlParts {
            scheme: raw.scheme.to_owned(),
            login: login.transpose()?,
            hosts: hosts.filter_map(|text| parse_host(raw.scheme, text)).collect(),
            path: decode_printable(raw.path)?,
            fragment: decode_printable(raw.fragment)?,
            settings: settings.collect::<Result<_, _>>()?,
        })
    }

    /// Removes a setting. Returns the remaining URL and the setting's values.
    #[must_use]
    pub fn without(&self, name: &str) -> (Self, Vec<String>) {
        let Some(index) = self.query_start() else { return (self.clone(), Vec::new()) };
        let pairs = self.0[index + 1..].split('&').filter(|pair| !pair.is_empty());
        let has_name = |pair: &&str| pair.split_once('=').is_some_and(|(key, _)| key == name);
        let (matching, rest): (Vec<_>, Vec<_>) = pairs.partition(has_name);
        let values = matching.iter().filter_map(|pair| decode_utf8(pair.split_once('=')?.1));
        let base = &self.0[..index];
        let url =
            if rest.is_empty() { base.to_owned() } else { format!("{base}?{}", rest.join("&")) };
        (Self(url), values.collect())
    }

    /// Creates an error whose reason quotes nothing of this URL.
    fn invalid(&self, reason: String) -> ConnectError {
        ConnectError::Url { what: format!("{self}"), why: reason }
    }

    /// The scheme, hosts and path, or less if the URL is ambiguous.
    fn location(&self) -> String {
        let without_query = self.0.split('?').next().unwrap_or_default();
        let scheme = self.scheme();
        let is_printable = self.invalid_char().is_none();
        match self.split().filter(|_| is_printable) {
            _ if is_printable && is_local(scheme) => without_query.to_owned(),
            Some(RawParts { hosts, path: "", .. }) => format!("{scheme}://{hosts}"),
            Some(RawParts { hosts, path, .. }) => format!("{scheme}://{hosts}/{path}"),
            // A quorum URL has no password, so it is hidden only if it seems to contain one.
            None if is_printable && matches!(scheme, "" | "tenure") && !self.0.contains('@') => {
                without_query.to_owned()
            }
            None if scheme.is_empty() => String::from("this URL"),
            None => format!("{scheme}://..."),
        }
    }

    /// The first control or zero-width character.
    fn invalid_char(&self) -> Option<char> {
        self.0.chars().find(|c| c.is_control() || "\u{feff}\u{200b}".contains(*c))
    }

    /// Whether the hosts are a list with whitespace or an empty entry.
    fn has_malformed_host_list(&self) -> bool {
        let head = &self.0[..self.query_start().unwrap_or(self.0.len())];
        let location = head.rsplit_once('@').or_else(|| head.split_once("://")).unwrap_or_default();
        let hosts = location.1.split('/').next().unwrap_or_default();
        hosts.contains(char::is_whitespace)
            || (hosts.contains(',') && hosts.split(',').any(str::is_empty))
    }

    /// Spells out JDBC's `ssl=`, whose meaning differs from that of other clients: `true` verifies the
    /// certificate, and `false` still prefers TLS.
    fn with_jdbc_ssl(self) -> Self {
        let Some(index) = self.query_start() else { return self };
        let (head, query) = self.0.split_at(index + 1);
        let settings = query.split('&').map(|setting| match &*setting.to_ascii_lowercase() {
            "ssl" | "ssl=" | "ssl=true" => "ssl=verify-full",
            "ssl=false" => "ssl=jdbc-default",
            _ => setting,
        });
        Self(format!("{head}{}", Vec::from_iter(settings).join("&")))
    }

    /// The index of the `?` that starts the settings. A `?` before the last `@` may be part of a password, so
    /// it counts only if nothing but known settings follows it.
    fn query_start(&self) -> Option<usize> {
        let mut question_marks = self.0.match_indices('?').map(|(index, _)| index);
        let at_sign = self.0.rfind('@').filter(|_| !is_local(self.scheme()));
        question_marks.find(|query_index| {
            at_sign.is_none_or(|at_sign| *query_index > at_sign)
                || are_settings(&self.0[query_index + 1..])
        })
    }

    /// Returns `None` if the URL is malformed or ambiguous.
    fn split(&self) -> Option<RawParts<'_>> {
        let (scheme, rest) = self.0.split_once("://")?;
        let start = scheme.len() + 3;
        let query_index = self.query_start();
        let (head, query) = match query_index {
            // The `://` is part of a setting, so there is no scheme.
            Some(query_index) if query_index < start => return None,
            Some(query_index) => (&self.0[start..query_index], &self.0[query_index + 1..]),
            None => (rest, ""),
        };
        let (login, location) = match head.rsplit_once('@') {
            Some((login, location)) => (Some(login), location),
            None => (None, head),
        };
        let mut location = location;
        let mut query = query;
        let mut fragment = "";
        if scheme.contains("redis") || scheme.starts_with("valkey+") {
            if let Some((before, after)) = location.split_once('#') {
                (location, fragment) = (before, after);
            } else if let Some((before, after)) = query.split_once('#') {
                (query, fragment) = (before, after);
            }
        }
        let (hosts, path) = location.split_once('/').unwrap_or((location, ""));
        let is_unambiguous = login.is_none_or(|login| !is_ambiguous_login(scheme, login, head));
        (is_unambiguous && are_hosts(scheme, hosts)).then_some(RawParts {
            scheme,
            login,
            hosts,
            path,
            query,
            fragment,
        })
    }
}

/// Removes the client library from a PostgreSQL scheme, as in `jdbc:postgresql` or `postgresql+psycopg`.
fn without_driver(scheme: String) -> String {
    match scheme.trim_start_matches("jdbc:").split('+').next() {
        Some(plain @ ("postgres" | "postgresql")) => plain.to_owned(),
        Some("postgis") => String::from("postgres"),
        _ => scheme,
    }
}

/// Whether the apparent login could also be a host and a path that contains an `@`.
fn is_ambiguous_login(scheme: &str, login: &str, head: &str) -> bool {
    let Some(end) = login.find(['/', '?', '#']) else { return false };
    let hosts = login[..end].rsplit_once('@').map_or(&login[..end], |(_, hosts)| hosts);
    let mut rest = head[end..].chars();
    let is_valid_suffix = match rest.next() {
        Some('/') => match scheme {
            // A database number.
            "redis" | "rediss" | "valkey" | "valkeys" => {
                rest.take_while(|c| *c != '?').all(|c| c.is_ascii_digit())
            }
            "etcd" | "etcds" | "http" | "https" => rest.next().is_none_or(|c| c == '?'),
            _ => true,
        },
        Some('?') => rest.find(|c| !c.is_alphanumeric() && *c != '_') == Some('='),
        _ => false,
    };
    is_valid_suffix && are_hosts(scheme, hosts)
}

/// Whether the apparent login is a list of URLs that repeat it, as in `:pw@a,:pw`.
fn is_repeated_login(login: &str) -> bool {
    let Some((first_login, rest)) = login.split_once('@') else { return false };
    let user = first_login.split(':').next();
    let mut entries = rest.split(',').skip(1).map(str::trim).filter(|entry| !entry.is_empty());
    entries.any(|entry| entry.contains("://") || entry.split(':').next() == user)
}

/// Whether the query consists only of known settings.
fn are_settings(query: &str) -> bool {
    query.split('&').all(|pair| {
        pair.split_once('=').is_some_and(|(name, _)| SETTINGS.binary_search(&name).is_ok())
    })
}

/// Whether URLs of this scheme are only a path or a name, without servers and logins.
fn is_local(scheme: &str) -> bool {
    matches!(scheme, "file" | "mem" | "tenure+unix")
}

/// The hosts may be absent if the URL names a socket, or if the store's client has a default.
fn are_hosts(scheme: &str, hosts: &str) -> bool {
    if hosts.is_empty() {
        ["postgres", "unix", "socket", "k8s", "kubernetes"].iter().any(|kind| scheme.contains(kind))
    } else {
        hosts.split(',').all(|text| parse_host(scheme, text).is_some())
    }
}

fn parse_host(scheme: &str, text: &str) -> Option<Host> {
    let (name, port) = match text.strip_prefix('[') {
        Some(rest) => {
            let (name, port) = rest.split_once(']')?;
            let is_address_char = |c: char| c.is_ascii_alphanumeric() || ":.%".contains(c);
            let port = if port.is_empty() { None } else { Some(port.strip_prefix(':')?) };
            (Some(name).filter(|name| name.chars().all(is_address_char))?, port)
        }
        None => match text.split_once(':') {
            Some((name, port)) => (name, Some(port)),
            None => (text, None),
        },
    };
    let port = match port {
        None => None,
        Some(port) => Some(port.parse::<u16>().ok().filter(|port| *port > 0)?),
    };
    let name = decode_utf8(name)?;
    // PostgreSQL's syntax for a socket directory: %2Frun%2Fpostgresql.
    let is_socket = scheme.starts_with("postgres") && name.starts_with('/');
    let is_host_char = |c: char| c.is_alphanumeric() || "._-".contains(c);
    let is_valid = is_socket || text.starts_with('[') || name.chars().all(is_host_char);
    // libpq takes a port without a host for the local socket: postgres://:5433/app.
    let is_local_port = scheme.starts_with("postgres") && port.is_some();
    (is_valid && (is_local_port || !name.is_empty())).then_some(Host { name, port })
}

/// Decodes %XX escapes, except for bytes in `keep`. A % without two hex digits is left as is.
fn percent_decode(text: &str, keep: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let [first, tail @ ..] = rest {
        let digits = tail.get(..2).filter(|_| *first == b'%');
        let digits = digits.filter(|digits| digits.iter().all(u8::is_ascii_hexdigit));
        let digits = digits.and_then(|digits| core::str::from_utf8(digits).ok());
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        match byte.filter(|byte| !keep.contains(byte)) {
            Some(byte) => {
                bytes.push(byte);
                rest = &tail[2..];
            }
            None => {
                bytes.push(*first);
                rest = tail;
            }
        }
    }
    bytes
}

fn decode_utf8(text: &str) -> Option<String> {
    String::from_utf8(percent_decode(text, &[])).ok()
}

/// Decodes a path, so that `a%20b` equals `a b`. Characters that would change its meaning stay
/// encoded.
///
/// Parsing the result again changes it if it ends in padding (`a%20`) or has a new escape
/// (`%%34%31`). Fixing that would move elections, so [`StoreUrl::check`] rejects such a directory.
fn normalize_path(rest: &str) -> String {
    let decode = |text: &str, reserved: &[u8]| {
        // Some of these are special to a shell.
        let keep_encoded: Vec<u8> =
            (0..b' ').chain(*b"%?#$;\x7f").chain(reserved.iter().copied()).collect();
        String::from_utf8(percent_decode(text, &keep_encoded)).unwrap_or_else(|_| text.to_owned())
    };
    match rest.split_once('?') {
        Some((path, settings)) => format!("{}?{}", decode(path, b""), decode(settings, b"&=")),
        None => decode(rest, b""),
    }
}

#[cfg(test)]
mod tests;
