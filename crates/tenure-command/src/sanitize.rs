//! Sanitizes values from the command line and the environment. They may have Windows line endings
//! or leftover quotes, or be blank because a variable was unset. If two hosts interpreted the same
//! line differently, each would elect its own leader.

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

use crate::{
    args::trimmed,
    global::{GlobalArgs, LOCAL_URL},
};

/// Variables that determine where an election is held.
const TARGET_VARS: [&str; 5] =
    ["TENURE_URL", "TENURE_PEERS", "TENURE_DIR", "TENURE_CERTS", "TENURE_ELECTIONS"];
/// Variables that name a local directory of elections.
pub(crate) const DIR_VARS: [&str; 2] = ["TENURE_DIR", "TENURE_ELECTIONS"];
/// For these commands `TENURE_URL` overrides even an explicit `--dir`, as in 0.1.0. `doctor` only
/// inspects stores. The other commands campaign, or follow the leader for a resource: if an upgrade
/// changed the target of only some instances, there would be two leaders.
const URL_FIRST_COMMANDS: [&str; 6] = ["run", "lock", "address", "campaign", "fence", "doctor"];
/// Explains why shell syntax in a value is rejected.
const SHELL_SYNTAX_HINT: &str = "a shell interprets that, but systemd, Docker and cron take \
    the value literally, so the same line would name two locations. Write the location in full, \
    and put comments on their own lines. In a URL, a # $ or ; that belongs to a name is %23, %24 \
    or %3B";
/// Commands that do not look up an election.
pub const COMMANDS_WITHOUT_TARGET: [&str; 9] =
    ["dev", "node", "certs", "completions", "man", "version", "fence", "explain", "lab"];

/// Trims a value and rejects control characters inside it. The error omits the value, which may
/// contain a password.
fn clean_value<'a>(option: &str, text: &'a str) -> Result<&'a str, clap::Error> {
    let text = trimmed(text);
    let Some((position, control_char)) = text.chars().enumerate().find(|(_, c)| c.is_control())
    else {
        return Ok(text);
    };
    let name = match control_char {
        '\r' => "a carriage return",
        '\n' => "a line feed",
        '\t' => "a tab",
        _ => "a control character",
    };
    let reason = "that character is invisible, and would select a different store than the same line without it";
    let text = format!(
        "{option} contains {name} (U+{:04X}) after {position} characters\n{reason}",
        u32::from(control_char)
    );
    Err(clap::Error::raw(ErrorKind::InvalidValue, text))
}

/// Non-UTF-8 paths are taken literally, and so is shell syntax in a path that exists.
fn clean_path(option: &str, path: &Path) -> Result<PathBuf, clap::Error> {
    let Some(text) = path.to_str() else { return Ok(path.to_owned()) };
    match find_shell_syntax(text).filter(|_| !path.exists()) {
        Some(syntax) => Err(shell_syntax_error(option, syntax)),
        None => clean_value(option, text).map(PathBuf::from),
    }
}

/// Describes the first piece of syntax that a shell would expand or strip.
pub(crate) fn find_shell_syntax(text: &str) -> Option<&'static str> {
    let mut previous = ' ';
    if text.chars().any(|c| std::mem::replace(&mut previous, c).is_whitespace() && c == '#') {
        return Some("a comment");
    }
    // Skip passwords, which may contain any character.
    let target = trimmed(text).rsplit('@').next().unwrap_or_default();
    let target = target.split('?').next().filter(|_| target.contains("password")).unwrap_or(target);
    let starts_expansion = |c: char| c.is_ascii_alphabetic() || "_{(".contains(c);
    if target.split('$').skip(1).any(|rest| rest.starts_with(starts_expansion)) {
        return Some("a variable that no shell has expanded");
    }
    if target.ends_with(';') {
        return Some("a ; at its end");
    }
    target.starts_with("~/").then_some("an unexpanded ~")
}

fn shell_syntax_error(option: &str, syntax: &str) -> clap::Error {
    clap::Error::raw(
        ErrorKind::InvalidValue,
        format!("{option} contains {syntax}\n{SHELL_SYNTAX_HINT}"),
    )
}

/// Parses a node's data directory. If a line ending or comment from an environment file became part
/// of its name, the node would lose its state once that file is rewritten or parsed differently. An
/// existing directory with such a name is accepted.
pub fn data_dir() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| {
        let Some(text) = path.to_str().filter(|_| !path.exists()) else { return Ok(path) };
        match trimmed(text) {
            _ if find_shell_syntax(text).is_some() => Err(SHELL_SYNTAX_HINT),
            "" => Ok(path),
            clean => Ok(clean.into()),
        }
    })
}

fn is_blank(variable: &str) -> bool {
    std::env::var(variable).is_ok_and(|value| trimmed(&value).is_empty())
}

fn blank_variable_error(variable: &str) -> clap::Error {
    let text = format!(
        "{variable} is blank\nthis variable selects the store; without it each host would elect \
         its own leader. Perhaps a variable inside it is not set: give it a value, or unset it"
    );
    clap::Error::raw(ErrorKind::InvalidValue, text)
}

/// Replaces a parse error with a clearer one if a blank variable caused it.
pub fn explain_blank_variable(error: clap::Error) -> clap::Error {
    let message = error.to_string();
    let flags = [("TENURE_PEERS", "--peers"), ("TENURE_CERTS", "--certs")];
    match flags.iter().find(|(variable, flag)| is_blank(variable) && message.contains(flag)) {
        Some((variable, _)) => blank_variable_error(variable),
        None => error,
    }
}

/// Returns the part of a value that may contain a password, and its redacted replacement. Such a
/// URL can turn up anywhere, for example in `--listen` or as a stray argument.
fn find_secret(value: &str) -> Option<(&str, String)> {
    let value = trimmed(value);
    let scheme_end = value.find("://").filter(|end| !value[..*end].contains('@'));
    // As in a connection string, JSON, or a URL whose :// is mistyped.
    let head = value[..scheme_end.unwrap_or(value.len())].to_ascii_lowercase();
    let keys = ["password=", "password\"", "pwd="];
    if let Some(start) = keys.iter().filter_map(|key| head.find(key)).min()
        && !value[..start].contains('@')
    {
        return Some((&value[start..], String::from("...")));
    }
    let Some(scheme_end) = scheme_end else {
        // As in user:password@host:port.
        let colon = value.find(':')?;
        let at_sign = value.rfind('@')?;
        return (colon < at_sign).then(|| (&value[colon..=at_sign], String::from(":...@")));
    };
    // In a node list, the URL follows `NAME=`.
    let is_delimiter = |c: char| !c.is_ascii_alphanumeric() && !"+-.".contains(c);
    let scheme = value[..scheme_end].rsplit(is_delimiter).next().unwrap_or_default();
    let url = &value[scheme_end - scheme.len()..];
    let redacted = StoreUrl::from(url).to_string();
    (redacted != url).then_some((url, redacted))
}

/// Redacts passwords in a value, for use in messages.
pub fn redact(value: &str) -> String {
    find_secret(value).map_or_else(
        || value.to_owned(),
        |(secret, replacement)| value.replace(secret, &replacement),
    )
}

/// Renders a parse error, redacting passwords in both plain and quoted values.
pub fn redact_error(error: &clap::Error) -> String {
    let mut text = error.render().to_string();
    for (_, value) in error.context() {
        if let ContextValue::String(value) = value
            && let Some((secret, replacement)) = find_secret(value)
        {
            let quoted = format!("{secret:?}");
            text =
                text.replace(secret, &replacement).replace(quoted.trim_matches('"'), &replacement);
        }
    }
    text
}

/// Detects libpq-style connection strings, such as `host=... password=...`.
pub(crate) fn is_connection_string(text: &str) -> bool {
    // If one of these keys precedes `://`, that is part of a password, not a scheme.
    let prefix = text.split("://").next().unwrap_or_default().to_ascii_lowercase();
    let keys = ["host=", "dbname=", "password=", "pwd="];
    keys.iter().any(|key| prefix.contains(key))
}

fn reject_connection_string(text: &str) -> Result<(), clap::Error> {
    if !is_connection_string(text) {
        return Ok(());
    }
    let text = "--url (or TENURE_URL) is a connection string, not a URL\n\
                write it as postgres://USER:PASSWORD@HOST:PORT/DATABASE or \
                redis://:PASSWORD@HOST:PORT";
    Err(clap::Error::raw(ErrorKind::InvalidValue, text))
}

/// Sanitizes the options that select the target:
/// 1. Trims `--url`, `--dir` and `--certs`.
/// 2. Decides between `--dir` and `TENURE_URL`: see `URL_FIRST_COMMANDS`.
/// 3. Rejects a connection string or shell syntax in a value that the command will use.
/// 4. Rejects a blank variable, unless another target is given or the command needs none.
pub fn sanitize_target(
    global: &mut GlobalArgs,
    matches: &ArgMatches,
    needs_target: bool,
) -> Result<(), clap::Error> {
    let subcommand = matches.subcommand().map_or(matches, |(_, subcommand)| subcommand);
    let source =
        |name: &str| subcommand.try_get_raw(name).ok().and_then(|_| subcommand.value_source(name));
    if let Some(url) = &global.url {
        let text = clean_value("--url (or TENURE_URL)", url.expose())?;
        // Check now: the URL is rebuilt from its text below, which would hide the error.
        if url.scheme() == "file" && text != LOCAL_URL {
            url.check().map_err(|error| clap::Error::raw(ErrorKind::InvalidValue, error))?;
        }
        global.url = Some(StoreUrl::from(text));
        global.take_local_url();
    }
    if let Some(dir) = &global.dir {
        global.dir = Some(clean_path("--dir", dir)?);
    }
    if let Some(certs) = &global.certs {
        global.certs = Some(clean_path("--certs (or TENURE_CERTS)", certs)?);
    }
    let is_on_command_line = |name: &str| source(name) == Some(ValueSource::CommandLine);
    let overrides_dir =
        global.url.as_ref().is_some_and(|url| !url.is_empty()) || source("peers").is_some();
    let is_target_given =
        ["url", "dir", "peers"].iter().any(|name| is_on_command_line(name)) || overrides_dir;
    let is_one_of =
        |names: &[&str]| matches.subcommand_name().is_some_and(|name| names.contains(&name));
    if is_one_of(&URL_FIRST_COMMANDS) {
        global.idle_dir = is_on_command_line("dir") && overrides_dir;
    } else if is_on_command_line("dir") && source("url") == Some(ValueSource::EnvVariable) {
        // The command line overrides the environment.
        global.url = None;
    }
    let needs_target = needs_target && !is_one_of(&COMMANDS_WITHOUT_TARGET);
    if let Some(url) =
        global.url.as_ref().filter(|_| needs_target || is_one_of(&URL_FIRST_COMMANDS))
    {
        reject_connection_string(url.expose())?;
        // Check the raw value: literal characters are percent-encoded there.
        let raw_values = subcommand.try_get_raw("url").ok().flatten().into_iter().flatten();
        if let Some(syntax) = raw_values.filter_map(OsStr::to_str).find_map(find_shell_syntax) {
            return Err(shell_syntax_error("--url (or TENURE_URL)", syntax));
        }
    }
    let shell_syntax_in = |variable: &str| find_shell_syntax(&std::env::var(variable).ok()?);
    // These directories are created on demand, so an existing one may be a mistake.
    if let Some((variable, syntax)) =
        DIR_VARS.iter().find_map(|name| Some((name, shell_syntax_in(name)?)))
        && !is_target_given
        && (needs_target || is_one_of(&["dev"]))
    {
        return Err(shell_syntax_error(variable, syntax));
    }
    match TARGET_VARS.iter().find(|variable| is_blank(variable)) {
        Some(variable) if needs_target && !is_target_given => Err(blank_variable_error(variable)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_dir_is_trimmed_unless_it_exists() {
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

    /// Regression: systemd and a shell read the same line as different targets, giving two leaders.
    #[test]
    fn shell_syntax_is_rejected_unless_path_exists() {
        for (text, syntax) in [
            ("/srv/jobs   # shared", "comment"),
            ("# none", "comment"),
            ("tenure://h:1\t#x", "comment"),
            ("\"/srv/jobs\" # shared", "comment"),
            ("file:///srv/$USER/jobs", "variable"),
            ("etcd://me:pa$word@h?prefix=${STAGE}/", "variable"),
            ("file:///srv/jobs; ", "; at"),
            ("~/node", "~"),
        ] {
            assert!(
                find_shell_syntax(text).is_some_and(|actual| actual.contains(syntax)),
                "{text}"
            );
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
            assert_eq!(find_shell_syntax(text), None, "{text}");
        }
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("certs # old");
        let error = clean_path("--certs", &path).unwrap_err().to_string();
        assert!(
            error.contains("--certs contains a comment") && error.contains("systemd"),
            "{error}"
        );
        std::fs::create_dir(&path).unwrap();
        assert_eq!(clean_path("--certs", &path).unwrap(), path);
    }

    #[test]
    fn misplaced_password_is_redacted() {
        for (value, expected) in [
            ("http://joe:W7/zk@h:1", "http://h:1"),
            ("n1=http://joe:W7zk@h:1", "n1=http://h:1"),
            ("http://h:1/?token=W7zk", "http://h:1"),
            ("redis://:W7zk", "redis://..."),
            ("n1=joe:W7@zk@h:1", "n1=joe:...@h:1"),
            ("joe:W7zk@redis://h", "joe:...@redis://h"),
            ("postgres://h/app&password=W7zk", "postgres://h/app&..."),
            ("postgres:/h/app?password=W7@zk", "postgres:/h/app?..."),
            ("host=h password=W7zk", "host=h ..."),
            (r#"{"password":"W7zk","url":"redis://h"}"#, r#"{"..."#),
            ("--password-file", "--password-file"),
            ("http://h:1/a", "http://h:1/a"),
            ("10.0.0.5/24@eth0", "10.0.0.5/24@eth0"),
            ("1d@Mars/Base", "1d@Mars/Base"),
        ] {
            assert_eq!(redact(value), expected);
        }
    }

    #[test]
    fn connection_string_is_rejected_without_echoing_it() {
        for text in [
            "host=h user=u password=W7zk",
            "h:6379,password=W7zk",
            "Host=h;Pwd=W7zk",
            "host=h password=W7zk://x",
        ] {
            let error = reject_connection_string(text).unwrap_err().to_string();
            assert!(error.contains("not a URL") && !error.contains("W7zk"), "{error}");
        }
        for text in ["h:1,h:2", "h:1?cluster=a", "postgres:///app?host=h&password=p", "file:///a"] {
            assert!(reject_connection_string(text).is_ok(), "{text}");
        }
    }

    #[test]
    fn control_character_is_reported_without_echoing_value() {
        let error = clean_value("--url", "redis://:secret@h\r:1").unwrap_err().to_string();
        assert!(error.contains("a carriage return (U+000D) after 17"), "{error}");
        assert!(!error.contains("secret"), "{error}");
    }
}
