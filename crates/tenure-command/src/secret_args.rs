//! Takes passwords off this process's command line, which every local user can read.
//!
//! Safe code cannot overwrite its arguments, so the process executes itself again with redacted ones,
//! and carries the originals in its environment. The helpers that repeat the command line inherit both.

use std::{ffi::OsString, os::unix::process::CommandExt, process::Command};

use crate::sanitize;

/// Holds the position, the redacted text and the original of each hidden argument.
pub(crate) const ARGS_VAR: &str = "TENURE_RUN_ARGS";
/// Its value is `NAME:PASSWORD`.
const LOGIN_FLAG: &str = "--etcd-user";

type HiddenArg = (usize, String, String);

/// Executes this program again if its own arguments have a password. Call it before anything has an
/// effect. Without `/proc` that fails, and the process goes on: then there is no process list either.
pub fn hide() {
    let mut args: Vec<OsString> = std::env::args_os().collect();
    let hidden = find(&args);
    if hidden.is_empty() || original() != args {
        return;
    }
    for (index, redacted, _) in &hidden {
        args[*index] = redacted.into();
    }
    let mut command = Command::new("/proc/self/exe");
    command.arg0(&args[0]).args(&args[1..]).env(ARGS_VAR, serde_json::json!(hidden).to_string());
    let _ = command.exec();
}

/// The command line as the user gave it. Parse it, but never pass it to a process.
pub fn original() -> Vec<OsString> {
    let mut args: Vec<OsString> = std::env::args_os().collect();
    let text = std::env::var(ARGS_VAR).unwrap_or_default();
    for (index, redacted, original) in
        serde_json::from_str::<Vec<HiddenArg>>(&text).unwrap_or_default()
    {
        if let Some(arg) = args.get_mut(index).filter(|arg| **arg == *redacted) {
            *arg = original.into();
        }
    }
    args
}

/// The words after `--` are the command's, and show in its own process anyway.
fn find(args: &[OsString]) -> Vec<HiddenArg> {
    let own_args = args.iter().enumerate().skip(1).take_while(|(_, arg)| *arg != "--");
    let hide = |(index, arg): (usize, &OsString)| {
        let arg = arg.to_str()?;
        let redacted = redact(arg, args[index - 1] == LOGIN_FLAG)?;
        (redacted != arg).then(|| (index, redacted, arg.to_owned()))
    };
    own_args.filter_map(hide).collect()
}

fn redact(arg: &str, is_login: bool) -> Option<String> {
    if is_login || arg.strip_prefix(LOGIN_FLAG).is_some_and(|rest| rest.starts_with('=')) {
        return Some(format!("{}:...", arg.split_once(':')?.0));
    }
    // A script that mentions a URL is left alone, and so is a URL that has only harmless settings.
    let is_url = !arg.trim_start().split_once("://")?.0.contains(char::is_whitespace);
    let lowercase = arg.to_ascii_lowercase();
    let has_secret = ["@", "password", "pwd"].iter().any(|sign| lowercase.contains(sign));
    (is_url && has_secret).then(|| sanitize::redact(arg))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_arguments_with_a_password_are_hidden() {
        for (line, expected) in [
            ("--url|postgres://app:W7zk@h/db", Some("postgres://h/db")),
            ("--url=redis://:W7zk@h", Some("--url=redis://h")),
            ("--url| postgres://h/db?password=W7zk", Some(" postgres://h/db")),
            ("--url|redis+sentinel://h/m?sentinel_password=W7zk", Some("redis+sentinel://h/m")),
            ("--env|DB=mysql://app:W7zk@h", Some("DB=mysql://h")),
            ("--etcd-user|root:W7zk", Some("root:...")),
            ("--etcd-user=root:W7zk", Some("--etcd-user=root:...")),
            ("--url|postgres://h/db?schema=tenure", None),
            ("-c|curl https://app:W7zk@h", None),
            ("--|psql|postgres://app:W7zk@h", None),
        ] {
            let args =
                Vec::from_iter(["tenure"].into_iter().chain(line.split('|')).map(OsString::from));
            let redacted = find(&args).pop().map(|(_, redacted, _)| redacted);
            assert_eq!(redacted.as_deref(), expected, "{line}");
        }
    }
}
