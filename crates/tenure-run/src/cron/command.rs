//! What a shell command plainly shows, without parsing the shell's language.

use std::path::PathBuf;

const INTERPRETERS: [&str; 8] = ["sh", "bash", "php", "python", "node", "ruby", "perl", "Rscript"];

/// Whether the shell takes this word literally.
pub(super) fn is_plain(word: &str) -> bool {
    !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "/._-+@".contains(c))
}

pub(super) fn base_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// The path with which a command starts, unless the command has other work or a fallback.
pub(super) fn leading_path(command: &str) -> Option<PathBuf> {
    let word = command.split_whitespace().next()?;
    let has_more = [";", "||", " & "].iter().any(|operator| command.contains(operator));
    (word.contains('/') && is_plain(word) && !has_more).then(|| word.into())
}

/// The script or program, behind any `cd` and assignments. It is never another argument.
///
/// Derived names contain it, so its results must never change.
pub(super) fn program(command: &str) -> Option<&str> {
    let words: Vec<_> = command.split_whitespace().collect();
    // After any of these characters, the next word may be part of a value.
    let is_whole = |word: &str| !word.contains(['"', '\'', '`', '\\', '(', '{']);
    let is_interpreter = |word| {
        INTERPRETERS
            .contains(&base_name(word).trim_end_matches(|c: char| c.is_ascii_digit() || c == '.'))
    };
    let mut rest = &words[..];
    loop {
        rest = match rest {
            ["cd", dir, "&&" | ";", rest @ ..] if is_whole(dir) => rest,
            ["cd", dir, rest @ ..] if is_whole(dir) && dir.ends_with(';') => rest,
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

pub(super) fn ends_in_background(command: &str) -> bool {
    let is_background = |text: &str| {
        text.trim_end().strip_suffix('&').is_some_and(|rest| !rest.ends_with(['&', '\\']))
    };
    is_background(command) || command.split_once(" #").is_some_and(|(text, _)| is_background(text))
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
