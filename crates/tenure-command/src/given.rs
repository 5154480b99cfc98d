//! Values as people give them, on the command line or in the environment: from files with Windows
//! line ends, with quotes that a tool has kept, or blank, because a variable was not set. Where two
//! hosts read the same line differently, each would elect its own leader.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
};

use clap::{
    ArgMatches,
    builder::{PathBufValueParser, TypedValueParser},
    error::{ContextValue, ErrorKind},
    parser::ValueSource,
};

use tenure_core::backend::StoreUrl;

use crate::{args::trimmed, global::Global};

/// What is said here decides where an election is held.
const PLACES: [&str; 5] =
    ["TENURE_URL", "TENURE_PEERS", "TENURE_DIR", "TENURE_CERTS", "TENURE_ELECTIONS"];
/// For these TENURE_URL outweighs a directory also when that was typed, as in 0.1.0. The doctor looks at
/// stores only; the others contend, or follow who leads for a resource: if an upgrade moved some of them,
/// two would lead.
const BY_URL: [&str; 6] = ["run", "lock", "address", "campaign", "fence", "doctor"];
/// Why a value is refused that a shell would read otherwise.
const SHELL: &str = "a shell reads that, but systemd, Docker and cron take the value literally, so the same line would name two places. Write the place in full, and put comments on their own lines. In \
                     a URL, a # $ or ; that belongs to a name is %23, %24 or %3B";
/// Commands that look for no election.
const ELSEWHERE: [&str; 9] =
    ["dev", "node", "certs", "completions", "man", "version", "fence", "explain", "lab"];

/// The trimmed value, if nothing invisible is left inside. The value is not repeated: it may hold a
/// password.
fn cleaned<'a>(what: &str, text: &'a str) -> Result<&'a str, clap::Error> {
    let text = trimmed(text);
    let Some((at, hidden)) = text.chars().enumerate().find(|(_, it)| it.is_control()) else {
        return Ok(text);
    };
    let name = match hidden {
        '\r' => "a carriage return",
        '\n' => "a line feed",
        '\t' => "a tabulator",
        _ => "a control character",
    };
    let why = "that character is invisible, and would make this another place than the same line without it";
    let text =
        format!("{what} holds {name} (U+{:04X}) behind {at} characters\n{why}", u32::from(hidden));
    Err(clap::Error::raw(ErrorKind::InvalidValue, text))
}

/// A path that is no text is meant as it is, and so is a shell's syntax in a path that exists.
fn clean_path(what: &str, path: &Path) -> Result<PathBuf, clap::Error> {
    let Some(text) = path.to_str() else { return Ok(path.to_owned()) };
    match of_a_shell(text).filter(|_| !path.exists()) {
        Some(found) => Err(refused(what, found)),
        None => cleaned(what, text).map(PathBuf::from),
    }
}

/// What a shell would not leave in a value as it stands.
fn of_a_shell(text: &str) -> Option<&'static str> {
    let mut before = ' ';
    if text.chars().any(|it| std::mem::replace(&mut before, it).is_whitespace() && it == '#') {
        return Some("a comment");
    }
    // Passwords hold everything.
    let place = trimmed(text).rsplit('@').next().unwrap_or_default();
    let place = place.split('?').next().filter(|_| place.contains("password")).unwrap_or(place);
    let begins = |it: char| it.is_ascii_alphabetic() || "_{(".contains(it);
    if place.split('$').skip(1).any(|behind| behind.starts_with(begins)) {
        return Some("a variable that no shell has expanded");
    }
    if place.ends_with(';') {
        return Some("a ; at its end");
    }
    place.starts_with("~/").then_some("a ~ for a home")
}

fn refused(what: &str, found: &str) -> clap::Error {
    clap::Error::raw(ErrorKind::InvalidValue, format!("{what} holds {found}\n{SHELL}"))
}

/// Where a node keeps its log. With the line end or the comment of a file of variables in its name, the
/// node would forget everything on the day that the file is written anew, or read by something else. A
/// directory that has such a name already is kept.
pub fn data_dir() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| {
        let Some(text) = path.to_str().filter(|_| !path.exists()) else { return Ok(path) };
        match trimmed(text) {
            _ if of_a_shell(text).is_some() => Err(SHELL),
            "" => Ok(path),
            clean => Ok(clean.into()),
        }
    })
}

fn is_blank(variable: &str) -> bool {
    std::env::var(variable).is_ok_and(|value| trimmed(&value).is_empty())
}

fn blank(variable: &str) -> clap::Error {
    let text = format!(
        "{variable} is blank\nthis variable says where the election is; without it each host \
         would elect its own leader. Perhaps a variable inside it is not set: give it a value, or \
         unset it"
    );
    clap::Error::raw(ErrorKind::InvalidValue, text)
}

/// A better word for what is wrong with a command line, when a blank variable is.
pub fn explained(error: clap::Error) -> clap::Error {
    let said = error.to_string();
    let flags = [("TENURE_PEERS", "--peers"), ("TENURE_CERTS", "--certs")];
    match flags.iter().find(|(variable, flag)| is_blank(variable) && said.contains(flag)) {
        Some((variable, _)) => blank(variable),
        None => error,
    }
}

/// What of a value may be a password, and what is said instead. A URL with one may stand in any
/// place, as `--listen` or as a word too many.
fn secret(value: &str) -> Option<(&str, String)> {
    let value = trimmed(value);
    let Some(end) = value.find("://") else {
        // As in user:password@host:port.
        let (begins, ends) = (value.find(':')?, value.rfind('@')?);
        return (begins < ends).then(|| (&value[begins..=ends], String::from(":...@")));
    };
    // In a list of nodes, NAME= stands before it.
    let no_scheme = |it: char| !it.is_ascii_alphanumeric() && !"+-.".contains(it);
    let scheme = value[..end].rsplit(no_scheme).next().unwrap_or_default();
    let url = &value[end - scheme.len()..];
    let shown = StoreUrl::from(url).to_string();
    (shown != url).then_some((url, shown))
}

/// A value as a message may repeat it.
pub fn shown(value: &str) -> String {
    secret(value)
        .map_or_else(|| value.to_owned(), |(secret, instead)| value.replace(secret, &instead))
}

/// What is wrong with a command line. The message repeats values, plain or quoted, but no password.
pub fn told(error: &clap::Error) -> String {
    let mut text = error.render().to_string();
    for (_, value) in error.context() {
        if let ContextValue::String(value) = value
            && let Some((secret, instead)) = secret(value)
        {
            let quoted = format!("{secret:?}");
            text = text.replace(secret, &instead).replace(quoted.trim_matches('"'), &instead);
        }
    }
    text
}

/// Refuses what libpq and others take in the place of a URL: `host=... password=...` would be
/// repeated as it is wherever a store is named.
fn no_connection_string(text: &str) -> Result<(), clap::Error> {
    // What has these before :// has no scheme, but a password with :// in it.
    let begins = text.split("://").next().unwrap_or_default().to_ascii_lowercase();
    let words = ["host=", "dbname=", "password=", "pwd="];
    if !words.iter().any(|word| begins.contains(word)) {
        return Ok(());
    }
    let text = "--url (or TENURE_URL) holds a connection string, and no URL\n\
                write it as postgres://USER:PASSWORD@HOST:PORT/DATABASE or \
                redis://:PASSWORD@HOST:PORT";
    Err(clap::Error::raw(ErrorKind::InvalidValue, text))
}

/// Cleans what says where elections are, and refuses a place that is blank unless another one is
/// given, or nothing is looked for there.
pub fn settle(global: &mut Global, matches: &ArgMatches, looks: bool) -> Result<(), clap::Error> {
    let own = matches.subcommand().map_or(matches, |(_, own)| own);
    let source = |name: &str| own.try_get_raw(name).ok().and_then(|_| own.value_source(name));
    if let Some(url) = &global.url {
        global.url = Some(StoreUrl::from(cleaned("--url (or TENURE_URL)", url.expose())?));
    }
    if let Some(dir) = &global.dir {
        global.dir = Some(clean_path("--dir", dir)?);
    }
    if let Some(certs) = &global.certs {
        global.certs = Some(clean_path("--certs (or TENURE_CERTS)", certs)?);
    }
    let typed = |name: &str| source(name) == Some(ValueSource::CommandLine);
    let outweighs_dir =
        global.url.as_ref().is_some_and(|url| !url.is_empty()) || source("peers").is_some();
    let is_given = ["url", "dir", "peers"].iter().any(|name| typed(name)) || outweighs_dir;
    let is_one_of =
        |names: &[&str]| matches.subcommand_name().is_some_and(|it| names.contains(&it));
    if is_one_of(&BY_URL) {
        global.idle_dir = typed("dir") && outweighs_dir;
    } else if typed("dir") && source("url") == Some(ValueSource::EnvVariable) {
        // What is typed outweighs what the environment happens to hold.
        global.url = None;
    }
    let looks = looks && !is_one_of(&ELSEWHERE);
    if let Some(url) = global.url.as_ref().filter(|_| looks || is_one_of(&BY_URL)) {
        no_connection_string(url.expose())?;
        // As it was written: one that is meant is encoded there.
        let written = own.try_get_raw("url").ok().flatten().into_iter().flatten();
        if let Some(found) = written.filter_map(OsStr::to_str).find_map(of_a_shell) {
            return Err(refused("--url (or TENURE_URL)", found));
        }
    }
    let of_a_shell = |variable: &str| of_a_shell(&std::env::var(variable).ok()?);
    // These are made when they are not there, so they may be there by mistake.
    let made = ["TENURE_DIR", "TENURE_ELECTIONS"];
    if let Some((variable, found)) = made.iter().find_map(|it| Some((it, of_a_shell(it)?)))
        && !is_given
        && (looks || is_one_of(&["dev"]))
    {
        return Err(refused(variable, found));
    }
    match PLACES.iter().find(|variable| is_blank(variable)) {
        Some(variable) if looks && !is_given => Err(blank(variable)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_data_directory_has_no_line_end_in_its_name_unless_it_had_one_before() {
        let home = tempfile::tempdir().unwrap();
        let parsed = || {
            let command = clap::Command::new("t").arg(clap::Arg::new("d").value_parser(data_dir()));
            let given = home.path().join("node\r").into_os_string();
            let matches = command.try_get_matches_from(["t".into(), given]).unwrap();
            matches.get_one::<PathBuf>("d").unwrap().clone()
        };
        assert_eq!(parsed(), home.path().join("node"));
        std::fs::create_dir(home.path().join("node\r")).unwrap();
        assert_eq!(parsed(), home.path().join("node\r"));
    }

    /// Read by systemd and by a shell, the same line named two places, and two led.
    #[test]
    fn what_a_shell_reads_otherwise_is_refused_unless_the_place_is_called_so() {
        for (text, found) in [
            ("/srv/jobs   # shared", "comment"),
            ("# none", "comment"),
            ("tenure://h:1\t#x", "comment"),
            ("\"/srv/jobs\" # shared", "comment"),
            ("file:///srv/$USER/jobs", "variable"),
            ("etcd://me:pa$word@h?prefix=${STAGE}/", "variable"),
            ("file:///srv/jobs; ", "; at"),
            ("~/node", "~"),
        ] {
            assert!(of_a_shell(text).is_some_and(|it| it.contains(found)), "{text}");
        }
        for text in [
            "/srv/#jobs",
            "/srv/jobs#1",
            "redis://:a#b$c;@h",
            "postgres://h/app?user=u&password=pa$word;",
            "/srv/jobs%20%231",
            "/srv/5$",
            "/srv/a~/b",
            "",
        ] {
            assert_eq!(of_a_shell(text), None, "{text}");
        }
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("certs # old");
        let error = clean_path("--certs", &path).unwrap_err().to_string();
        assert!(error.contains("--certs holds a comment") && error.contains("systemd"), "{error}");
        std::fs::create_dir(&path).unwrap();
        assert_eq!(clean_path("--certs", &path).unwrap(), path);
    }

    #[test]
    fn a_password_in_a_wrong_place_is_not_repeated() {
        for (value, expected) in [
            ("http://joe:W7/zk@h:1", "http://h:1"),
            ("n1=http://joe:W7zk@h:1", "n1=http://h:1"),
            ("http://h:1/?token=W7zk", "http://h:1"),
            ("redis://:W7zk", "redis://..."),
            ("n1=joe:W7@zk@h:1", "n1=joe:...@h:1"),
            ("http://h:1/a", "http://h:1/a"),
            ("10.0.0.5/24@eth0", "10.0.0.5/24@eth0"),
            ("1d@Mars/Base", "1d@Mars/Base"),
        ] {
            assert_eq!(shown(value), expected);
        }
    }

    #[test]
    fn a_connection_string_is_refused_and_not_repeated() {
        for text in [
            "host=h user=u password=W7zk",
            "h:6379,password=W7zk",
            "Host=h;Pwd=W7zk",
            "host=h password=W7zk://x",
        ] {
            let error = no_connection_string(text).unwrap_err().to_string();
            assert!(error.contains("no URL") && !error.contains("W7zk"), "{error}");
        }
        for text in ["h:1,h:2", "h:1?cluster=a", "postgres:///app?host=h&password=p", "file:///a"] {
            assert!(no_connection_string(text).is_ok(), "{text}");
        }
    }

    #[test]
    fn what_nobody_sees_inside_is_named_and_the_value_is_not() {
        let error = cleaned("--url", "redis://:secret@h\r:1").unwrap_err().to_string();
        assert!(error.contains("a carriage return (U+000D) behind 17"), "{error}");
        assert!(!error.contains("secret"), "{error}");
    }
}
