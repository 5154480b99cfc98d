//! Turns text that was written for a terminal into Markdown.

use std::sync::LazyLock;

use clap::Command;

static TREE: LazyLock<Command> = LazyLock::new(crate::cli::tree);

/// A table of two columns, or nothing if it has no rows.
pub(super) fn table(header: [&str; 2], rows: impl IntoIterator<Item = [String; 2]>) -> String {
    let line = |row: [String; 2]| {
        let [left, right] = row.map(|cell| cell.replace('|', "\\|"));
        format!("| {left} | {right} |\n")
    };
    let rows: String = rows.into_iter().map(line).collect();
    if rows.is_empty() { rows } else { format!("| {} |\n|---|---|\n{rows}\n", header.join(" | ")) }
}

pub(super) fn code_list(words: &[String]) -> String {
    Vec::from_iter(words.iter().map(|word| format!("`{word}`"))).join(", ")
}

/// One paragraph, with commands, flags and paths as code, and the manual's pages as links.
pub(super) fn prose(text: &str) -> String {
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    let convert = |(index, part)| if index % 2 == 0 { mark_up(part) } else { format!("`{part}`") };
    text.split('`').enumerate().map(convert).collect()
}

fn mark_up(text: &str) -> String {
    let words: Vec<_> = text.split(' ').collect();
    let mut rest = &words[..];
    let mut marked = Vec::new();
    while !rest.is_empty() {
        let (phrase, tail) = rest.split_at(phrase_len(rest));
        rest = tail;
        let phrase = phrase.join(" ");
        let core = without_punctuation(&phrase);
        let is_code = core.starts_with('-')
            || core.contains([' ', '_', '/', '$', '=', '<', '*', '~', '@', '\\']);
        marked.push(match core.strip_prefix("docs/") {
            Some(page) => phrase.replacen(core, &format!("[{page}](../{page})"), 1),
            None if is_code => phrase.replacen(core, &format!("`{core}`"), 1),
            None => phrase,
        });
    }
    marked.join(" ").replace("&&` `", "&& ")
}

fn without_punctuation(word: &str) -> &str {
    let word = word.trim_start_matches(['(', '"']);
    if word.ends_with("...") {
        return word;
    }
    let word = if word.contains('[') { word } else { word.trim_end_matches([']', '.']) };
    word.trim_end_matches(['.', ',', ';', ':', ')', '"'])
}

/// How many of the first words belong together: a command line, a flag with its value, a
/// quotation, or one word.
fn phrase_len(words: &[&str]) -> usize {
    let first = without_punctuation(words[0]);
    if first.starts_with('\'') {
        return 1 + words
            .iter()
            .position(|word| without_punctuation(word).ends_with('\''))
            .unwrap_or(0);
    }
    let mut command = (first == "tenure").then_some(&*TREE);
    let mut takes_arguments = first.starts_with('-');
    let continues = |pair: &&[&str]| {
        let (previous, word) = (pair[0], without_punctuation(pair[1]));
        let is_topic = previous == "explain";
        command = command.and_then(|command| command.find_subcommand(word));
        takes_arguments |= command.is_some();
        let is_argument = !word.is_empty() && !word.contains(char::is_lowercase)
            || word.contains('/')
            || word.starts_with(|c: char| c == '-' || c.is_ascii_digit())
            || previous == "--" && word == "true";
        let is_adjacent =
            previous.ends_with(without_punctuation(previous)) && pair[1].starts_with(word);
        is_adjacent && takes_arguments && (command.is_some() || is_argument || is_topic)
    };
    1 + words.windows(2).take_while(continues).count()
}

#[test]
fn commands_flags_and_pages_are_marked_up() {
    for expected in [
        "`tenure cluster status` shows it (`--ttl 5s`), and tenure exits.",
        "Run `tenure run NAME -- COMMAND`. A shell expands `$HOME`, but not `'0 * *'`.",
    ] {
        assert_eq!(prose(&expected.replace('`', "")), expected);
        assert_eq!(prose(expected), expected);
    }
    assert_eq!(prose("See\ndocs/fencing.md."), "See [fencing.md](../fencing.md).");
}
