//! What a message may quote of a URL.
//!
//! A typo can move a password into any part of a URL: in `postgres://db/app&password=x` it is part
//! of the database's name. Such a name may also be intended, so the URL stays valid. But each part is
//! harmless only up to the first character that is unusual in it, and the rest is never shown.

use alloc::{borrow::ToOwned, format, string::String, vec::Vec};
use core::{fmt, net::IpAddr};

use super::{ConnectError, SETTINGS, StoreUrl, decode_utf8, is_local, parse_host};

/// The punctuation that is usual in a path or a value, besides that of a name.
const VALUE_PUNCTUATION: &str = " /\\:,()[]";

/// Replaces a reason that cannot be redacted.
const HIDDEN_REASON: &str = "the reason is hidden, because it quotes a part of the URL that may be a \
    password, such as an unknown setting after password=. Write settings as ?NAME=VALUE&NAME=VALUE \
    with any password last, and percent-encode / ? # @ & in a password";

/// A URL, divided by what may be quoted.
#[derive(Default)]
struct Redaction {
    /// The harmless start of the URL, without its login.
    shown: String,
    /// The end of each part that has an unusual character, from that character on.
    hidden: Vec<String>,
    /// Unknown settings whose names may be pieces of a password. Only a parser quotes them.
    hidden_names: Vec<String>,
}

impl fmt::Display for StoreUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Redaction::of(self).shown)
    }
}

impl StoreUrl {
    /// Creates an error for this URL. The reason is redacted, so it may quote the URL.
    #[must_use]
    pub fn refused(&self, reason: String) -> ConnectError {
        self.redact_error(self.invalid(reason))
    }

    /// Redacts an error in which a parser, a server or a library may have quoted this URL.
    #[doc(hidden)]
    #[must_use]
    pub fn redact_error(&self, mut error: ConnectError) -> ConnectError {
        let mut redaction = Redaction::of(self);
        if !matches!(error, ConnectError::Url { .. }) {
            redaction.hidden_names.clear();
        }
        let (ConnectError::Url { what: store, why }
        | ConnectError::Unavailable { store, why }
        | ConnectError::Unusable { store, why }) = &mut error;
        *why = redaction.apply(why).unwrap_or_else(|| HIDDEN_REASON.to_owned());
        *store = redaction.apply(store).unwrap_or(redaction.shown);
        error
    }

    /// Redacts a name or a path that was taken from this URL.
    #[doc(hidden)]
    #[must_use]
    pub fn redact(&self, text: &str) -> String {
        let redaction = Redaction { hidden_names: Vec::new(), ..Redaction::of(self) };
        redaction.apply(text).unwrap_or_else(|| String::from("..."))
    }
}

impl Redaction {
    fn of(url: &StoreUrl) -> Self {
        let mut redaction = Self::default();
        let raw = url.split().filter(|_| !is_local(url.scheme()));
        let login = raw.as_ref().and_then(|raw| raw.login).unwrap_or_default();
        let location = url.location();
        redaction.shown = match location.split_once("://") {
            None if location.split(',').all(is_address) => location.clone(),
            // With an @ in a misplaced password, the apparent host is the rest of that password.
            Some((scheme, rest)) if is_scheme(scheme) && has_password_setting(login) => {
                redaction.hidden.push(format!("@{rest}"));
                format!("{scheme}://...")
            }
            Some((scheme, rest)) if is_scheme(scheme) => {
                format!("{scheme}://{}", redaction.cut_location(scheme, rest))
            }
            _ => String::from("<hidden: it may contain a password>"),
        };
        // The user name, the settings and the fragment are never shown. They are cut only to collect their
        // suspicious parts, which `apply` removes from messages that quote them.
        redaction.cut(login.split(':').next().unwrap_or_default(), |_| false);
        let query = url.query_start().map_or("", |index| &url.0[index + 1..]);
        let (query, fragment) = raw.map_or((query, ""), |raw| (raw.query, raw.fragment));
        redaction.cut_settings(query);
        // A # in a misplaced password starts the fragment.
        if !redaction.hidden.is_empty() || !fragment.chars().all(is_name_char) {
            redaction.hidden.extend((!fragment.is_empty()).then(|| format!("#{fragment}")));
        }
        redaction
    }

    /// Returns the harmless start of what follows `://`.
    fn cut_location(&mut self, scheme: &str, rest: &str) -> String {
        if is_local(scheme) {
            // A file may have any name, so only a login or an appended setting is unusual.
            let has_login = !rest.starts_with('/') && rest.contains('@');
            let has_separator = rest.contains(['&', ';', ',', '#', ' ']);
            return self.cut(rest, |c| !(has_login || c == '=' && has_separator));
        }
        if scheme == "tenure" {
            return self.cut(rest, |c| ",[]".contains(c));
        }
        let (hosts, path) = rest.split_once('/').unwrap_or((rest, ""));
        let shown_hosts = self.cut(hosts, |c| ":,[]".contains(c));
        let punctuation = if scheme.starts_with("postgres") { "" } else { "/,[]" };
        let shown_path = self.cut(path, |c| punctuation.contains(c));
        let is_expected = match scheme {
            "redis" | "rediss" | "valkey" | "valkeys" => {
                path.trim_end_matches('/').bytes().all(|byte| byte.is_ascii_digit())
            }
            "etcd" | "etcds" => path.starts_with(','),
            _ => true,
        };
        match path {
            _ if path.is_empty() || shown_hosts != hosts => shown_hosts,
            _ if is_expected => format!("{hosts}/{shown_path}"),
            _ => format!("{hosts}/..."),
        }
    }

    /// Hides the suspicious ends of the settings' values, and the names that may be part of a password.
    fn cut_settings(&mut self, query: &str) {
        let mut follows_password = false;
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let is_known = SETTINGS.contains(&name) || name.starts_with("ssl");
            // Base64 ends in = or ==.
            let has_value = !value.trim_start_matches('=').is_empty();
            let may_continue_password = follows_password || !self.hidden.is_empty();
            if !name.chars().all(is_name_char) || !is_known && (may_continue_password || !has_value)
            {
                self.hidden_names.extend((!name.is_empty()).then(|| name.to_owned()));
            }
            follows_password |= has_password_setting(pair);
            match name {
                _ if name.ends_with("password") => String::new(),
                "user" | "dbname" | "schema" | "table" | "cluster" => self.cut(value, |_| false),
                "options" | "label" | "service" => {
                    self.cut(value, |c| c == '=' || VALUE_PUNCTUATION.contains(c))
                }
                _ => self.cut(value, |c| VALUE_PUNCTUATION.contains(c)),
            };
        }
    }

    /// Hides what follows the first unusual character of a part, and returns what may be shown.
    /// Where commas are usual, so are ports and a space beside a comma.
    fn cut(&mut self, part: &str, is_usual: impl Fn(char) -> bool) -> String {
        let is_harmless = |index: usize, c: char| {
            let (before, after) = (&part[..index], &part[index + c.len_utf8()..]);
            // An encoded character is intentional, unless a whole login or setting was encoded.
            let c = match (c, after.get(..2)) {
                ('%', Some("3A" | "3a")) => ':',
                ('%', Some("3D" | "3d")) => '=',
                _ => c,
            };
            match c {
                '=' if is_password_name(before) => false,
                _ if is_name_char(c) || is_usual(c) => true,
                ':' => is_usual(',') && starts_with_port(after),
                ' ' => is_usual(',') && (before.ends_with(',') || after.starts_with(',')),
                _ => false,
            }
        };
        match part.char_indices().find(|(index, c)| !is_harmless(*index, *c)) {
            Some((index, c)) if index + c.len_utf8() < part.len() => {
                self.hidden.push(part[index..].to_owned());
                self.hidden.extend(decode_utf8(&part[index..]));
                format!("{}{c}...", &part[..index])
            }
            _ => part.to_owned(),
        }
    }

    /// Replaces the hidden parts in a text. Returns `None` if a piece of one remains, because whoever
    /// quoted it has split, escaped or truncated it.
    fn apply(&self, text: &str) -> Option<String> {
        let text = self.hidden.iter().fold(text.to_owned(), |text, part| {
            text.replace(part, &format!("{}...", part.chars().next().unwrap_or_default()))
        });
        let is_hidden = |word: &str| {
            let mut hidden_words = self.hidden.iter().flat_map(|part| words(part));
            hidden_words.any(|hidden| hidden == word || word.len() > 3 && hidden.starts_with(word))
                && words(&self.shown).all(|shown| shown != word)
        };
        let has_name = self.hidden_names.iter().any(|name| text.contains(name))
            || self.hidden_names.iter().any(|name| text.contains(&format!("{name:?}")));
        (!has_name && !words(&text).any(is_hidden)).then_some(text)
    }
}

/// The words that are long enough to be recognised in another text.
fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric()).filter(|word| word.len() > 2)
}

fn is_name_char(c: char) -> bool {
    c.is_alphanumeric() || "._-+~$@%".contains(c)
}

fn is_scheme(text: &str) -> bool {
    text.trim_start_matches("jdbc:").chars().all(|c| c.is_ascii_alphanumeric() || "+-".contains(c))
}

/// Whether text without a scheme is `HOST:PORT`, an IP address or `localhost`. Any other word may be a password.
fn is_address(text: &str) -> bool {
    text == "localhost"
        || text.parse::<IpAddr>().is_ok()
        || parse_host("", text).is_some_and(|host| host.port.is_some())
}

/// Whether the text after a colon starts with a port, or with a group of an IPv6 address.
fn starts_with_port(text: &str) -> bool {
    let word = text.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
    word.len() <= 5 && word.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn has_password_setting(text: &str) -> bool {
    text.match_indices('=').any(|(index, _)| is_password_name(&text[..index]))
}

/// Whether the text ends in a name that clients use for a password.
fn is_password_name(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    ["password", "passwd", "pass", "pwd"].iter().any(|name| text.ends_with(name))
}
