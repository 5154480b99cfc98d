//! The machine's default URL and certificates, from `/etc/tenure/client.env`.
//!
//! **Invariant:** only a file that is known to be absent means "no defaults". Otherwise one host
//! would elect in local files, beside the cluster's leader.

use std::{
    fs,
    io::{self, Read},
    path::{Path, PathBuf},
    sync::OnceLock,
};

use clap::error::ErrorKind;
use tenure_core::backend::{StoreUrl, decode_text};
use tenure_tls::pins;

use crate::{args, global::GlobalArgs, sanitize};

const DEFAULT_PATH: &str = "/etc/tenure/client.env";
/// Names another file, or none with `/dev/null`.
const PATH_VAR: &str = "TENURE_CLIENT_ENV";
/// The file's text is pinned under this key; empty if there was no file.
const PIN_KEY: &str = "client.env";
const MAX_SIZE: u64 = 32 << 10;

static APPLIED: OnceLock<ClientEnv> = OnceLock::new();

/// A file whose defaults are in effect.
#[derive(Debug)]
pub struct ClientEnv {
    /// Where it is.
    pub path: PathBuf,
    /// Its `TENURE_CERTS`.
    pub certs: Option<PathBuf>,
}

/// The file that gave this process its URL, if any.
pub fn applied() -> Option<&'static ClientEnv> {
    APPLIED.get()
}

/// The flag or variable that names a local directory, and so turns the file off.
pub fn directory_source(global: &GlobalArgs) -> Option<&'static str> {
    let variable = sanitize::DIR_VARS.into_iter().find(|name| args::dir_from_env(name).is_some());
    variable.or(global.dir.as_ref().map(|_| "--dir"))
}

/// Fills in the file's defaults, unless a flag or variable names a URL or a directory.
pub fn apply(global: &mut GlobalArgs) -> Result<(), clap::Error> {
    if global.url.is_some() || global.has_local_url || directory_source(global).is_some() {
        return Ok(());
    }
    let path = args::dir_from_env(PATH_VAR).unwrap_or_else(|| DEFAULT_PATH.into());
    let to_error = |reason: String| {
        let text = format!(
            "cannot use {}\n{reason}\nthis file names the machine's store: correct it or its permissions, or give --url",
            path.display()
        );
        clap::Error::raw(ErrorKind::InvalidValue, text)
    };
    let text = match pins::get(PIN_KEY) {
        Some(text) => Some(text).filter(|text| !text.is_empty()),
        None => read(&path).map_err(|error| to_error(error.to_string()))?,
    };
    pins::pin(PIN_KEY, text.as_deref().unwrap_or_default());
    let Some(text) = text else { return Ok(()) };
    let (url, certs) = parse(&text).map_err(to_error)?;
    global.url = Some(url);
    global.take_local_url();
    global.certs = global.certs.take().or_else(|| certs.clone());
    APPLIED.get_or_init(|| ClientEnv { path, certs });
    Ok(())
}

fn read(path: &Path) -> io::Result<Option<String>> {
    // A dangling symbolic link is not absent.
    let is_absent = fs::symlink_metadata(path).is_err_and(|error| {
        matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
    });
    if path == Path::new("/dev/null") || (is_absent && path == Path::new(DEFAULT_PATH)) {
        return Ok(None);
    }
    let mut bytes = Vec::new();
    if fs::File::open(path)?.take(MAX_SIZE + 1).read_to_end(&mut bytes)? as u64 > MAX_SIZE {
        return Err(io::Error::other(format!("it is larger than {} KiB", MAX_SIZE >> 10)));
    }
    let text = decode_text(&bytes).filter(|text| !text.contains('\0'));
    text.map(Some).ok_or_else(|| io::Error::other("its encoding is unknown: save it as UTF-8"))
}

/// Returns the URL and the certificates. An error never quotes the text, which may be a password.
fn parse(text: &str) -> Result<(StoreUrl, Option<PathBuf>), String> {
    let text = text.replace("\r\n", "\n");
    let mut url = None;
    let mut certs = None;
    for (number, line) in (1..).zip(text.split(['\n', '\r'])) {
        let line = line.trim_start_matches('\u{feff}').trim();
        let exported = line.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t']));
        let mut rest = exported.unwrap_or(line).trim_start();
        while !rest.is_empty() && !rest.starts_with('#') && !line.starts_with(';') {
            let assignment = rest.split_once('=').map(|(key, value)| (key.trim_end(), value));
            let (variable, value) = match assignment {
                Some(("TENURE_URL", value)) => (&mut url, value),
                Some(("TENURE_CERTS", value)) => (&mut certs, value),
                _ => {
                    return Err(format!(
                        "line {number} contains something other than TENURE_URL=VALUE and \
                         TENURE_CERTS=VALUE; a value with spaces needs quotes"
                    ));
                }
            };
            let (value, remainder) = split_value(value.trim_start())
                .map_err(|problem| format!("line {number} contains {problem}"))?;
            *variable = Some(value).filter(|value| !value.is_empty());
            rest = remainder.trim_start();
        }
    }
    let url = url.ok_or("it sets no TENURE_URL")?;
    if sanitize::is_connection_string(url) {
        return Err("TENURE_URL is a connection string, not a URL".into());
    }
    if certs.is_some_and(|certs| Path::new(certs).is_relative()) {
        return Err("TENURE_CERTS is not an absolute path".into());
    }
    Ok((StoreUrl::from(url), certs.map(PathBuf::from)))
}

/// Splits off a quoted value, or one that ends at white space.
fn split_value(text: &str) -> Result<(&str, &str), &'static str> {
    let (value, rest) = match text.chars().next() {
        Some(quote @ ('"' | '\'')) => text[1..].split_once(quote).ok_or("an unclosed quote")?,
        Some('#') => ("", text),
        _ => text.split_once(char::is_whitespace).unwrap_or((text, "")),
    };
    if value.contains(|c: char| c.is_control() || "\\\"“”‘’\u{fffd}".contains(c)) {
        return Err("a backslash, a stray quote or an invalid character in its value");
    }
    sanitize::find_shell_syntax(value).map_or(Ok((value.trim(), rest)), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_spellings_give_the_same_result() {
        for text in [
            "TENURE_URL=redis://:a#b@h?x=1&y=2\nTENURE_CERTS=/c\n",
            "# A\r\n; B\r\n\r\n export\tTENURE_URL=\"redis://:a#b@h?x=1&y=2\" # C\r\nTENURE_CERTS = /c # D",
            "export TENURE_URL='redis://:a#b@h?x=1&y=2' TENURE_CERTS=/c",
            "TENURE_URL=file:///old\rTENURE_CERTS=/c\rTENURE_URL=redis://:a#b@h?x=1&y=2",
        ] {
            let (url, certs) = parse(text).unwrap();
            assert_eq!((url.expose(), certs), ("redis://:a#b@h?x=1&y=2", Some("/c".into())));
        }
    }

    #[test]
    fn errors_name_the_cause_but_no_secret() {
        for (text, cause) in [
            ("", "no TENURE_URL"),
            ("TENURE_URL= # secret", "no TENURE_URL"),
            ("\r\nredis://:secret@h?a=b", "line 2"),
            ("TENURE_URL=tenure://a:1, b:2", "needs quotes"),
            ("TENURE_URL=tenure://a:1\nTENURE_CERT=/c", "line 2"),
            ("TENURE_URL='redis://:secret@h", "unclosed quote"),
            ("TENURE_URL=file:///a\"", "stray quote"),
            ("TENURE_URL=file://$HOME/a", "variable"),
            ("TENURE_URL='host=h password=secret'", "connection string"),
            ("TENURE_URL=tenure://a:1 TENURE_CERTS=certs", "absolute"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(cause) && !error.contains("secret"), "{text}: {error}");
        }
    }
}
