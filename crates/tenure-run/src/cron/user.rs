//! The user column of a system crontab.
//!
//! **Invariant:** Tenure changes no user, so an entry that names another one does not run.

use std::{ffi::OsStr, path::Path};

use nix::unistd::{Uid, User};

use super::{
    columns::split_word,
    command::{ends_in_background, is_interpreter},
};
use crate::settings::program::find_program;

/// The builtins and keywords of sh and bash that can begin a command.
const BUILTINS: &str = ". : alias builtin case cd command declare echo eval exec exit export false for \
    function hash if kill let printf pushd pwd read readonly set shopt source test time trap true type \
    ulimit umask unset until wait while";

fn uid_of(name: &str) -> Option<Uid> {
    let root = (name == "root").then_some(Uid::from_raw(0));
    root.or_else(|| Some(User::from_name(name).ok()??.uid))
}

pub(super) fn is_command(word: &str, path: Option<&OsStr>) -> bool {
    BUILTINS.split(' ').any(|builtin| builtin == word)
        || find_program(Path::new(word), path).is_ok()
}

fn may_be_user(word: &str) -> bool {
    word.chars().all(|c| c.is_alphanumeric() || r"._-@:\".contains(c)) && !word.starts_with('\\')
}

/// Whether the text after a schedule certainly begins with a user.
pub(super) fn has_column(text: &str, path: Option<&OsStr>) -> bool {
    let (word, rest) = split_word(text);
    let is_account = || may_be_user(word) && !is_command(word, path) && uid_of(word).is_some();
    !rest.is_empty() && (word == "root" || is_account())
}

/// Checks the text after a schedule in a system crontab.
pub(super) fn check_column(
    schedule: &str,
    text: &str,
    shell: &str,
    path: Option<&OsStr>,
) -> Result<(), String> {
    let (user, command) = split_word(text);
    match uid_of(user) {
        Some(uid) if uid == Uid::effective() => Ok(()),
        None if !may_be_user(user) || is_command(user, path) => Err(format!(
            "other entries have a user column, so this one needs it too; write: {schedule} USER {text}"
        )),
        _ if user == "root" => Err(String::from(
            "the entry is for root, and Tenure changes no user: start tenure cron as root, or put its user into that column",
        )),
        _ => Err(format!(
            "the entry is for {user}, and Tenure changes no user: start tenure cron as {user}, or as root with: \
             {schedule} root /sbin/runuser -u {user} -- {shell} -c '{}'{}",
            command.replace('\'', r"'\''"),
            // Within the quotes, an `&` would no longer make the job wait for its processes.
            if ends_in_background(command, shell) { " &" } else { "" }
        )),
    }
}

/// Checks that a command in any other crontab does not begin with a user after all.
/// An unknown command fails this check too, because it could be a user.
pub(super) fn check_command(command: &str, path: Option<&OsStr>) -> Result<(), String> {
    let (word, rest) = split_word(command);
    let may_be_command =
        |next: &str| is_command(next, path) || (next.starts_with('/') && !is_interpreter(word));
    let doubt = match split_word(rest).0 {
        _ if !may_be_user(word) => return Ok(()),
        _ if !is_command(word, path) => "is neither a command nor a user on this host",
        next if may_be_command(next) && uid_of(word).is_some() => "is both a command and a user",
        _ => return Ok(()),
    };
    Err(format!(
        "{word} {doubt}. If it is a user column, remove it; if it is the command, give its full path"
    ))
}
