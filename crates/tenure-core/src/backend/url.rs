//! Where a store is, as people write it; and the one type for it, which cannot print a password.
//!
//! Generated passwords hold `/ + = # ? @`, and nobody encodes them before the first error. So a
//! URL is read as it was meant wherever there is one way to read it, and refused where there are
//! two: after a wrong guess a part of the password would be looked up as a host.

use alloc::{borrow::ToOwned, format, string::String, vec::Vec};
use core::fmt;

use super::ConnectError;

/// Names of settings that any store knows. Behind a question mark they are settings; anything else
/// there may belong to a password.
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

/// The settings that say where in a store elections are kept, and are no secret.
const PLACES: [&str; 8] =
    ["cluster", "context", "db", "kubeconfig", "longest", "prefix", "schema", "table"];

/// What to do when a URL cannot be read.
const ENCODE: &str = "in user, password and settings write / as %2F, ? as %3F, # as %23, @ as %40, \
                      : as %3A and % as %25";

/// A password; never shown.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// The password itself, to log in with.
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

/// The URL of a store, without what came along when it was copied: blanks, line ends and quotes
/// around it.
///
/// `Display` and `Debug` show scheme, hosts and path, and less where it is not certain what is
/// which: user, password and settings are never among that.
#[derive(Clone, PartialEq, Eq)]
pub struct StoreUrl(String);

/// A host as a URL names it. An IPv6 address has no brackets here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// Name or address.
    pub name: String,
    /// None when it is the usual one.
    pub port: Option<u16>,
}

impl Host {
    /// `HOST:PORT`, an IPv6 address in brackets.
    #[must_use]
    pub fn at(&self, usual: u16) -> String {
        let port = self.port.unwrap_or(usual);
        match self.name.contains(':') {
            true => format!("[{}]:{port}", self.name),
            false => format!("{}:{port}", self.name),
        }
    }
}

/// A user, and the password behind a colon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// May be empty.
    pub user: String,
    /// None without a colon.
    pub password: Option<Secret>,
}

/// Everything that a URL says, decoded.
#[derive(Clone, PartialEq, Eq)]
pub struct Parts {
    /// In small letters.
    pub scheme: String,
    /// Before the @.
    pub login: Option<Login>,
    /// One or more; none for a socket file, and where the store has a usual place.
    pub hosts: Vec<Host>,
    /// Without its first slash.
    pub path: String,
    /// What follows a #, where that means something (`redis...://`).
    pub fragment: String,
    /// Names and values. They may be secrets, too.
    pub settings: Vec<(String, String)>,
}

impl fmt::Debug for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { scheme, hosts, path, .. } = self;
        write!(f, "Parts({scheme}, {hosts:?}, {path:?})")
    }
}

/// A URL in pieces, nothing decoded.
struct Split<'a> {
    scheme: &'a str,
    login: Option<&'a str>,
    hosts: &'a str,
    path: &'a str,
    query: &'a str,
    fragment: &'a str,
}

impl From<&str> for StoreUrl {
    fn from(text: &str) -> Self {
        let around = |c: char| {
            c.is_whitespace()
                || c.is_control()
                || "\"'`<>\u{feff}\u{200b}\u{201c}\u{201d}".contains(c)
        };
        let text = text.trim_matches(around);
        let Some((scheme, rest)) = text.split_once("://") else { return Self(text.to_owned()) };
        let scheme = scheme.to_ascii_lowercase();
        // As etcdctl wants its endpoints: http://a:2379,http://b:2379. Behind a path it would be a part of that.
        let again = format!(",{scheme}://");
        let first = rest.split(&again).next().unwrap_or_default();
        let server = first.rsplit('@').next().unwrap_or_default().trim_end_matches('/');
        let rest = if server.contains('/') { rest.to_owned() } else { rest.replace(&again, ",") };
        let rest = if is_local(&scheme) { readable(&rest) } else { rest };
        Self(format!("{scheme}://{rest}"))
    }
}

impl From<String> for StoreUrl {
    fn from(text: String) -> Self {
        Self::from(text.as_str())
    }
}

impl fmt::Display for StoreUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plain = self.0.split('?').next().unwrap_or_default();
        let scheme = self.scheme();
        match self.split() {
            _ if self.strange().is_some() => match scheme {
                "" => f.write_str("this URL"),
                _ => write!(f, "{scheme}://..."),
            },
            _ if is_local(scheme) => f.write_str(plain),
            Some(Split { scheme, hosts, path: "", .. }) => {
                write!(f, "{scheme}://{hosts}")
            }
            Some(Split { scheme, hosts, path, .. }) => write!(f, "{scheme}://{hosts}/{path}"),
            // A quorum has no passwords, so nothing is hidden but what looks like one.
            None if matches!(scheme, "" | "tenure") && !self.0.contains('@') => f.write_str(plain),
            None if scheme.is_empty() => f.write_str("this URL"),
            None => write!(f, "{scheme}://..."),
        }
    }
}

impl fmt::Debug for StoreUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{self}\"")
    }
}

impl StoreUrl {
    /// The whole URL with its secrets: to connect with, never to show to people.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Nothing was written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Before `://`; empty when there is none.
    #[must_use]
    pub fn scheme(&self) -> &str {
        self.0.split_once("://").map_or("", |(scheme, _)| scheme)
    }

    /// Where the elections are, for other programs: without user, password, and whatever else does
    /// not say that.
    #[must_use]
    pub fn without_secrets(&self) -> String {
        let query = self.question_mark().map_or("", |at| &self.0[at + 1..]);
        let named = |pair: &&str| PLACES.contains(&pair.split('=').next().unwrap_or_default());
        let places: Vec<_> = match self.split() {
            Some(_) => query.split(['&', '#']).filter(named).collect(),
            None => Vec::new(),
        };
        match places.is_empty() {
            true => format!("{self}"),
            false => format!("{self}?{}", places.join("&")),
        }
    }

    /// Checks that the text can be a URL at all.
    ///
    /// # Errors
    /// [`ConnectError::Url`] with what is wrong, without its secrets.
    pub fn check(&self) -> Result<(), ConnectError> {
        if let Some(strange) = self.strange() {
            let name = match strange {
                '\r' => "a carriage return (\\r, as files with Windows line ends have it)",
                '\n' => "a line end (\\n)",
                '\t' => "a tab",
                '\0' => "a zero byte",
                _ => "a control character",
            };
            let code = u32::from(strange);
            return Err(self.refused(format!("it holds {name}, U+{code:04X}; take it out")));
        }
        if matches!(self.scheme(), "" | "tenure") && self.0.contains('@') {
            let why = "there is an @ in it: a quorum of Tenure nodes (tenure://HOST:PORT) has no \
                       users and passwords, and other stores need their scheme, as in \
                       redis://user:password@host";
            return Err(self.refused(why.to_owned()));
        }
        Ok(())
    }

    /// Takes it apart.
    ///
    /// # Errors
    /// As [`StoreUrl::check`], and when it is not certain what is which.
    pub fn parts(&self) -> Result<Parts, ConnectError> {
        self.check()?;
        let Some(split) = self.split() else {
            return Err(self.refused(match self.0.contains('@') {
                true => format!("it is not certain where its password ends: {ENCODE}"),
                false => format!(
                    "behind :// it needs HOST or HOST:PORT (IPv6 as [::1]:PORT), several with \
                     commas; and if a password is there, {ENCODE}, and @HOST follows it"
                ),
            }));
        };
        let text = |text: &str| {
            decoded(text).ok_or_else(|| self.refused(String::from("a %XX in it is not UTF-8")))
        };
        // A blank that was encoded is meant, a line end never is.
        let visible = |part: &str| {
            let part = text(part)?;
            match part.chars().find(|c| c.is_control()) {
                None => Ok(part),
                Some(strange) => {
                    let code = u32::from(strange);
                    Err(self
                        .refused(format!("it holds an encoded control character, U+{code:04X}")))
                }
            }
        };
        let login = split.login.map(|login| -> Result<Login, ConnectError> {
            let (user, password) = match login.split_once(':') {
                Some((user, password)) => (user, Some(Secret(text(password)?))),
                None => (login, None),
            };
            Ok(Login { user: text(user)?, password })
        });
        let pairs = split.query.split('&').filter(|pair| !pair.is_empty());
        let settings = pairs.map(|pair| -> Result<(String, String), ConnectError> {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Ok((name.to_owned(), visible(value.trim())?))
        });
        let hosts = split.hosts.split(',').filter(|host| !host.is_empty());
        Ok(Parts {
            scheme: split.scheme.to_owned(),
            login: login.transpose()?,
            hosts: hosts.filter_map(|text| host(split.scheme, text)).collect(),
            path: visible(split.path)?,
            fragment: visible(split.fragment)?,
            settings: settings.collect::<Result<_, _>>()?,
        })
    }

    /// Takes a setting out: the URL without it, and its values.
    #[must_use]
    pub fn without(&self, name: &str) -> (Self, Vec<String>) {
        let Some(at) = self.question_mark() else { return (self.clone(), Vec::new()) };
        let pairs = self.0[at + 1..].split('&').filter(|pair| !pair.is_empty());
        let is_it = |pair: &&str| pair.split_once('=').is_some_and(|(given, _)| given == name);
        let (found, rest): (Vec<_>, Vec<_>) = pairs.partition(is_it);
        let values = found.iter().filter_map(|pair| decoded(pair.split_once('=')?.1));
        let base = &self.0[..at];
        let url = match rest.is_empty() {
            true => base.to_owned(),
            false => format!("{base}?{}", rest.join("&")),
        };
        (Self(url), values.collect())
    }

    /// An error about this URL.
    #[must_use]
    pub fn refused(&self, why: String) -> ConnectError {
        ConnectError::Url { what: format!("{self}"), why }
    }

    /// A character that nobody means.
    fn strange(&self) -> Option<char> {
        self.0.chars().find(|c| c.is_control() || "\u{feff}\u{200b}".contains(*c))
    }

    /// Where the settings begin.
    fn question_mark(&self) -> Option<usize> {
        let mut marks = self.0.match_indices('?').map(|(at, _)| at);
        let at = self.0.rfind('@').filter(|_| !is_local(self.scheme()));
        marks.find(|mark| at.is_none_or(|at| *mark > at) || are_settings(&self.0[mark + 1..]))
    }

    /// None when there is no way to read it, or more than one.
    fn split(&self) -> Option<Split<'_>> {
        let (scheme, rest) = self.0.split_once("://")?;
        let begins = scheme.len() + 3;
        let mark = self.question_mark();
        let (head, query) = match mark {
            Some(mark) => (&self.0[begins..mark], &self.0[mark + 1..]),
            None => (rest, ""),
        };
        let (login, place) = match head.rsplit_once('@') {
            Some((login, place)) => (Some(login), place),
            None => (None, head),
        };
        let (mut place, mut query, mut fragment) = (place, query, "");
        if scheme.contains("redis") || scheme.starts_with("valkey+") {
            if let Some((before, behind)) = place.split_once('#') {
                (place, fragment) = (before, behind);
            } else if let Some((before, behind)) = query.split_once('#') {
                (query, fragment) = (before, behind);
            }
        }
        let (hosts, path) = place.split_once('/').unwrap_or((place, ""));
        let certain = login.is_none_or(|login| !has_other_meaning(scheme, login, head));
        (certain && are_hosts(scheme, hosts)).then_some(Split {
            scheme,
            login,
            hosts,
            path,
            query,
            fragment,
        })
    }
}

/// Whether what seems to be a login is a host and a path, with an @ further on.
fn has_other_meaning(scheme: &str, login: &str, head: &str) -> bool {
    let Some(end) = login.find(['/', '?', '#']) else { return false };
    let hosts = login[..end].rsplit_once('@').map_or(&login[..end], |(_, hosts)| hosts);
    let mut rest = head[end..].chars();
    let follows = match rest.next() {
        Some('/') => match scheme {
            // The number of a database.
            "redis" | "rediss" | "valkey" | "valkeys" => {
                rest.take_while(|c| *c != '?').all(|c| c.is_ascii_digit())
            }
            "etcd" | "etcds" | "http" | "https" => rest.next().is_none_or(|c| c == '?'),
            _ => true,
        },
        Some('?') => rest.find(|c| !c.is_alphanumeric() && *c != '_') == Some('='),
        _ => false,
    };
    follows && are_hosts(scheme, hosts)
}

/// Whether all of it is settings that some store knows.
fn are_settings(query: &str) -> bool {
    query.split('&').all(|pair| {
        pair.split_once('=').is_some_and(|(name, _)| SETTINGS.binary_search(&name).is_ok())
    })
}

/// Whether URLs of this scheme are only a path or a name, without servers and logins.
fn is_local(scheme: &str) -> bool {
    matches!(scheme, "file" | "mem" | "tenure+unix")
}

fn are_hosts(scheme: &str, hosts: &str) -> bool {
    match hosts.is_empty() {
        true => ["postgres", "unix", "socket", "k8s", "kubernetes"]
            .iter()
            .any(|kind| scheme.contains(kind)),
        false => hosts.split(',').all(|text| host(scheme, text).is_some()),
    }
}

fn host(scheme: &str, text: &str) -> Option<Host> {
    let (name, port) = match text.strip_prefix('[') {
        Some(rest) => {
            let (name, port) = rest.split_once(']')?;
            let address = |c: char| c.is_ascii_alphanumeric() || ":.%".contains(c);
            let port = if port.is_empty() { None } else { Some(port.strip_prefix(':')?) };
            (Some(name).filter(|name| name.chars().all(address))?, port)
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
    let name = decoded(name)?;
    // PostgreSQL's way to name the directory of a socket: %2Frun%2Fpostgresql.
    let is_socket = scheme.starts_with("postgres") && name.starts_with('/');
    let fine = |c: char| c.is_alphanumeric() || "._-".contains(c);
    let fits = is_socket || text.starts_with('[') || name.chars().all(fine);
    // libpq takes a port without a host for the local socket: postgres://:5433/app.
    let is_local_port = scheme.starts_with("postgres") && port.is_some();
    (fits && (is_local_port || !name.is_empty())).then_some(Host { name, port })
}

/// Bytes written as %XX become what they mean. A % without two digits behind it stays.
fn unescaped(text: &str, keep: &[u8]) -> Vec<u8> {
    let (mut bytes, mut rest) = (Vec::new(), text.as_bytes());
    while let [first, more @ ..] = rest {
        let digits = more.get(..2).filter(|_| *first == b'%');
        let digits = digits.filter(|digits| digits.iter().all(u8::is_ascii_hexdigit));
        let digits = digits.and_then(|digits| core::str::from_utf8(digits).ok());
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        match byte.filter(|byte| !keep.contains(byte)) {
            Some(byte) => {
                bytes.push(byte);
                rest = &more[2..];
            }
            None => {
                bytes.push(*first);
                rest = more;
            }
        }
    }
    bytes
}

fn decoded(text: &str) -> Option<String> {
    String::from_utf8(unescaped(text, &[])).ok()
}

/// Decodes a path, so that `a%20b` and `a b` are one. What would change its meaning stays encoded,
/// so decoding it again changes nothing.
fn readable(rest: &str) -> String {
    let read = |text: &str, more: &[u8]| {
        // Some mean something else to a shell.
        let kept: Vec<u8> = (0..b' ').chain(*b"%?#$;\x7f").chain(more.iter().copied()).collect();
        String::from_utf8(unescaped(text, &kept)).unwrap_or_else(|_| text.to_owned())
    };
    match rest.split_once('?') {
        Some((path, settings)) => format!("{}?{}", read(path, b""), read(settings, b"&=")),
        None => read(rest, b""),
    }
}

#[cfg(test)]
mod tests;
