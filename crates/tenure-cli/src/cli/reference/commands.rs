//! The page that lists every command and option.

use clap::{Arg, Command};

use super::markdown::{code_list, prose, table};
use crate::cli::{help_layout::GROUPS, tree};

/// Fewer shared options than this are easier to read again than to look up.
const MIN_SHARED_OPTIONS: usize = 3;
const OPTION_HEADER: [&str; 2] = ["Option", "Meaning"];

#[derive(Default)]
struct Page {
    text: String,
    /// Each command so far, with the rows of its tables.
    listed: Vec<(String, Vec<[String; 2]>)>,
}

pub(super) fn page() -> String {
    let mut tree = tree();
    tree.build();
    let mut index = String::new();
    let mut page = Page::default();
    for (title, names) in GROUPS {
        let mut rows = Vec::new();
        for name in names.split(' ') {
            let command = tree.find_subcommand(name).unwrap();
            let path = format!("tenure {name}");
            rows.push(summary(command, &path));
            page.add_command(command, &path);
        }
        index += &format!("**{title}**\n\n{}", table(["Command", "Purpose"], rows));
    }
    format!(
        "# Commands\n\n`tenure COMMAND --help` shows the same text in a terminal. All commands \
         share the [global options](#global-options).\n\n{index}## Global options\n\n{}{}",
        table(OPTION_HEADER, tree.get_arguments().filter(|arg| !arg.is_hide_set()).map(row)),
        page.text
    )
}

impl Page {
    fn add_command(&mut self, command: &Command, path: &str) {
        self.text += &format!("{} {path}\n\n", "#".repeat(path.split(' ').count()));
        let about = command.get_long_about().or(command.get_about()).unwrap().to_string();
        self.text.extend(about.split("\n\n").map(|paragraph| sentence(paragraph) + "\n\n"));
        let footer = command.get_after_help().unwrap().to_string();
        let (examples, exits) = footer.split_once("\nExit codes:\n").unwrap();
        self.text += &format!("```text\n{}\n\n{examples}```\n\n", command.clone().render_usage());
        let children = command.get_subcommands().filter(|child| !child.is_hide_set());
        let children: Vec<_> = children.map(|child| (child, format!("{path} {child}"))).collect();
        let summaries = children.iter().map(|(child, path)| summary(child, path));
        self.text += &table(["Command", "Purpose"], summaries);
        self.add_options(command, path);
        let exits = exits.lines().map(|line| line.trim().split_once("  ").unwrap_or(("", line)));
        let exits = exits.map(|(code, meaning)| [code.to_owned(), prose(meaning)]);
        self.text += &table(["Exit code", "Meaning"], exits);
        for (child, path) in children {
            self.add_command(child, &path);
        }
    }

    /// Lists the command's own options, and links to those that an earlier command has listed.
    fn add_options(&mut self, command: &Command, path: &str) {
        let mut own: Vec<_> = command.get_arguments().filter(|arg| is_own(arg)).collect();
        let mut links = String::new();
        for (other, rows) in &self.listed {
            let (shared, rest): (Vec<&Arg>, Vec<&Arg>) =
                own.iter().partition(|arg| !arg.is_positional() && rows.contains(&row(arg)));
            if shared.len() >= MIN_SHARED_OPTIONS {
                let names = Vec::from_iter(shared.into_iter().map(flag));
                links +=
                    &format!("Options shared with {}: {}.\n\n", link(other), code_list(&names));
                own = rest;
            }
        }
        let headings: Vec<_> = own.iter().map(|arg| heading(arg)).collect();
        own.sort_by_key(|arg| heading(arg).map(|it| headings.iter().position(|h| *h == Some(it))));
        for group in own.chunk_by(|a, b| heading(a) == heading(b)) {
            self.text.extend(heading(group[0]).map(|title| format!("**{title}**\n\n")));
            self.text += &table(OPTION_HEADER, group.iter().copied().map(row));
        }
        self.text += &links;
        self.listed.push((path.to_owned(), own.into_iter().map(row).collect()));
    }
}

fn is_own(arg: &Arg) -> bool {
    !arg.is_hide_set()
        && !arg.is_global_set()
        && !matches!(arg.get_long(), Some("help" | "version"))
}

fn flag(arg: &Arg) -> String {
    arg.get_long().map_or_else(|| arg.to_string(), |name| format!("--{name}"))
}

fn heading(arg: &Arg) -> Option<&str> {
    arg.get_help_heading().filter(|_| !arg.is_positional())
}

fn link(path: &str) -> String {
    format!("[`{path}`](#{})", path.replace(' ', "-"))
}

fn summary(command: &Command, path: &str) -> [String; 2] {
    [link(path), prose(&command.get_about().unwrap().to_string())]
}

/// Clap drops the final full stop of a doc comment.
fn sentence(text: &str) -> String {
    format!("{}.", prose(text).trim_end_matches('.'))
}

fn row(arg: &Arg) -> [String; 2] {
    let short = arg.get_long().and(arg.get_short()).map(|short| format!("-{short}"));
    let aliases = arg.get_visible_aliases().into_iter().flatten().map(|name| format!("--{name}"));
    let names: Vec<_> = short.into_iter().chain([arg.to_string()]).chain(aliases).collect();
    let help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    // Some texts imitate clap's notes, for a default or variable that clap does not know.
    let (help, variable) = take_note(&help, " [env: ");
    let (help, default) = take_note(&help, " [default: ");
    let mut parts = vec![sentence(&help)];
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        for value in values.iter().filter(|value| !value.is_hide_set()) {
            let help = value.get_help().map(|help| format!(": {}", sentence(&help.to_string())));
            parts.push(format!("<br>`{}`{}", value.get_name(), help.unwrap_or_default()));
        }
        let defaults = arg.get_default_values().iter().map(|value| value.display().to_string());
        let defaults: Vec<_> = defaults.filter(|value| !value.is_empty()).collect();
        if !defaults.is_empty() && !arg.is_hide_default_value_set() {
            parts.push(format!("<br>Default: {}.", code_list(&defaults)));
        }
    }
    parts.extend(default.map(|text| format!("<br>Default: {}", sentence(&text))));
    let variable = arg.get_env().map(|name| name.display().to_string()).or(variable);
    parts.extend(variable.map(|name| format!("<br>Variable: `{}`.", name.trim_end_matches('='))));
    [code_list(&names), parts.concat()]
}

/// Separates a note in brackets from the rest of a help text.
fn take_note(help: &str, opening: &str) -> (String, Option<String>) {
    let Some((before, rest)) = help.split_once(opening) else { return (help.to_owned(), None) };
    let (note, after) = rest.split_once(']').unwrap();
    (format!("{before}{after}"), Some(note.to_owned()))
}
