//! Finds the program and common mistakes in a shell command, without parsing the shell's language.

use std::path::{Path, PathBuf};

const INTERPRETERS: [&str; 8] = ["sh", "bash", "php", "python", "node", "ruby", "perl", "Rscript"];
/// Commands that often come before the one that does the work.
const PREPARATIONS: [&str; 8] = ["cd", "sleep", "test", "[", ".", "source", "export", "umask"];

/// Whether the shell takes this word literally.
pub(super) fn is_plain(word: &str) -> bool {
    !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "/._-+@".contains(c))
}

pub(super) fn base_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

pub(super) fn is_interpreter(word: &str) -> bool {
    INTERPRETERS
        .contains(&base_name(word).trim_end_matches(|c: char| c.is_ascii_digit() || c == '.'))
}

/// The path with which a command starts, unless the command has other work or a fallback.
///
/// If that file is missing, the start fails and leaves the slot free. For any other command a shell
/// does start, so a missing script uses up an attempt.
pub(super) fn leading_path(command: &str) -> Option<PathBuf> {
    let word = command.split_whitespace().next()?;
    let has_more = [";", "||", " & "].iter().any(|operator| command.contains(operator));
    (word.contains('/') && is_plain(word) && !has_more).then(|| word.into())
}

/// The script or program, behind any preparations and assignments. It is never another argument.
///
/// The name of an unnamed job contains the result, so a change here would rename existing jobs.
pub(super) fn program(command: &str) -> Option<&str> {
    let words: Vec<_> = command.trim_start_matches('(').split_whitespace().collect();
    // After any of these characters, the next word may be part of a value.
    let is_whole = |word: &str| !word.contains(['"', '\'', '`', '\\', '(', '{']);
    let mut rest = &words[..];
    loop {
        rest = match rest {
            [word, ..] if PREPARATIONS.contains(word) => {
                let mut whole = rest.iter().take_while(|word| is_whole(word));
                let end =
                    whole.position(|word| ["&&", "||"].contains(word) || word.ends_with(';'))?;
                &rest[end + 1..]
            }
            ["(" | "{" | "exec" | "nohup", rest @ ..] => rest,
            [word, rest @ ..] if is_whole(word) && word.contains('=') => rest,
            [word, script, ..]
                if is_whole(word) && is_interpreter(word) && !script.starts_with('-') =>
            {
                return Some(if is_whole(script) { script } else { word }.trim_end_matches(';'));
            }
            [word, ..] if is_whole(word) => return Some(word.trim_end_matches(';')),
            _ => return None,
        };
    }
}

/// A program or script that the shell would not find. Relative paths are not checked.
pub(super) fn missing_program(command: &str, is_command: impl Fn(&str) -> bool) -> Option<&str> {
    let after_cd = command.strip_prefix("cd ").and_then(|rest| rest.split_once("&& "));
    // The shell does not split at other whitespace, such as a no-break space.
    let word = after_cd.map_or(command, |(_, rest)| rest).split([' ', '\t', ';']).next()?;
    let is_checked = word
        .split(char::is_whitespace)
        .next()
        .is_some_and(|start| is_plain(start) && (start.starts_with('/') || !start.contains('/')));
    let script = program(command).filter(|path| path.starts_with('/') && is_plain(path));
    let script = script.filter(|path| !Path::new(path).exists());
    (is_checked && !is_command(word)).then_some(word).or(script)
}

/// Whether the last thing that a command does is to start a background process. A POSIX shell also
/// reads bash's `&>file` that way.
pub(super) fn ends_in_background(command: &str, shell: &str) -> bool {
    command.match_indices('&').any(|(index, _)| {
        let (before, after) = (&command[..index], &command[index + 1..]);
        // Skip a closing parenthesis, and the descriptor number in `& 2>file`.
        let rest = after.trim_start_matches(|c: char| c.is_whitespace() || ")12".contains(c));
        let is_redirection = after.starts_with('>') && ["bash", "zsh"].contains(&base_name(shell));
        !before.ends_with(['&', '\\', '>', '<'])
            && !is_redirection
            && (rest.is_empty() || rest.starts_with(['>', '#']))
    })
}

/// Warnings about a command that may not do what it did under cron. They are guesses, so only
/// `--dry-run` shows them.
pub(super) fn pitfalls(command: &str, flags: &str, shell: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(path) = relative_path(command).filter(|_| !flags.contains("--cwd")) {
        warnings.push(format!(
            "{path} is relative to the directory of tenure cron, and not to the home directory"
        ));
    }
    if command.contains("&>") && base_name(shell) == "sh" {
        warnings
            .push("sh may read &> as & and >, which hides the exit code: write >FILE 2>&1".into());
    }
    if command.contains("schedule:run") {
        warnings.push("runs never overlap, so a long task would hold up the others: run schedule:work under tenure run --forever".into());
    }
    warnings
}

/// A script, directory or output file whose meaning depends on the working directory.
pub(super) fn relative_path(command: &str) -> Option<&str> {
    let is_relative = |word: &&str| is_plain(word) && !word.starts_with(['/', '-']);
    let mut words = command.split_whitespace().map(|word| word.trim_matches(['(', ';', '"', '\'']));
    if words.clone().any(|word| word == "cd") {
        return words.skip_while(|word| *word != "cd").nth(1).filter(is_relative);
    }
    let script = program(command)
        .filter(|word| word.contains('/') || !command.starts_with(word) && word.contains('.'));
    let outputs = command.split('>').skip(1).filter_map(|text| text.split_whitespace().next());
    words
        .find(|word| word.starts_with("./"))
        .into_iter()
        .chain(script)
        .chain(outputs)
        .find(is_relative)
}
