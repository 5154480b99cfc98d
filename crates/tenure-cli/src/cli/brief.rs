//! Which options a help text shows. `-h` has at most ten; `--help` has all of the command's own. Only
//! `tenure --help` and the manual pages list every global option.

use std::fmt::Write;

use clap::{Arg, Command};

/// What `-h` shows of a command with many options, besides its arguments and `--help`.
const FIRST: [(&str, &str); 8] = [
    ("tenure", "url dir certs timeout json quiet verbose version"),
    ("tenure run", "url certs forever once-per id ttl wait no-wait dry-run"),
    ("tenure lock", "url certs wait no-wait conflict-exit-code slots shell ttl"),
    ("tenure address", "url certs id priority preempt check ttl dry-run"),
    ("tenure campaign", "url certs json id value priority ttl on-lost"),
    ("tenure node", "id peers join listen advertise data-dir certs http zone"),
    ("tenure dev", "nodes voters zones ttl election http etcd dir json"),
    ("tenure fence proxy", "upstream listen election token-header open follow url state"),
];

/// The commands, grouped by task.
const GROUPS: [(&str, &str); 6] = [
    ("Run work in one place", "run lock address campaign agent fence"),
    ("See what happens", "ls status jobs leader history watch top check"),
    ("Operate elections", "resign transfer evict unban pause resume forget config"),
    ("Run a cluster", "dev node cluster certs doctor"),
    ("Learn", "explain lab"),
    ("Other", "install completions man version"),
];

/// The global options that belong into the help of a command, and of the commands below it.
fn global_options(path: &str) -> &'static str {
    let words: Vec<_> = path.split(' ').skip(1).collect();
    match words[..] {
        ["completions" | "install" | "man"] | ["fence"] | ["fence", "verify" | "sql" | "redis"] => "",
        ["certs" | "explain" | "lab" | "version", ..] => "json",
        ["dev", ..] => "dir json",
        ["node"] | ["cluster", "backup" | "inspect" | "recover" | "restore"] => "certs json",
        _ => "url certs timeout json",
    }
}

/// Examples that `-h` shows.
const EXAMPLES: usize = 4;
/// Behind every option of a command's own, and before `--help`, which clap puts at 999.
const LAST: usize = 900;

/// The command line as `-h` describes it, or as `--help` does.
pub(super) fn for_help(mut tree: Command, is_brief: bool) -> Command {
    // Only now does each command have the global options.
    tree.build();
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{}{{all-args}}{{after-help}}",
        grouped_commands(&tree)
    );
    // Clap has no headings for commands, so the template lists them instead.
    let tree = tree.help_template(template).override_usage("tenure [OPTIONS] <COMMAND>");
    trimmed(tree.mut_subcommands(|command| command.hide(true)), "tenure", is_brief)
}

fn grouped_commands(tree: &Command) -> String {
    let header = tree.get_styles().get_header();
    let literal = tree.get_styles().get_literal();
    let mut text = String::new();
    for (title, names) in GROUPS {
        let _ = writeln!(text, "{header}{title}:{header:#}");
        for command in names.split(' ').filter_map(|name| tree.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(text, "  {literal}{:<11}{literal:#}  {about}", command.get_name());
        }
        text.push('\n');
    }
    text
}

fn trimmed(command: Command, path: &str, is_brief: bool) -> Command {
    let is_root = path == "tenure";
    let first = FIRST.iter().find(|(of, _)| is_brief && *of == path).map(|(_, first)| *first);
    let end = end_of(&command, path, is_brief);
    let command = command.after_help(end).mut_args(|option| {
        if option.is_positional() {
            return option.help_heading(None::<&str>);
        }
        let name = name_of(&option);
        let is_in = |names: &str| names.split(' ').any(|it| it == name);
        let is_shown = match first {
            _ if name == "help" => true,
            Some(first) => is_in(first),
            None if is_root => true,
            None if option.is_global_set() => is_in(global_options(path)),
            None => name != "version",
        };
        let option = if is_shown { option } else { option.hide(true) };
        // A few options need no headings; the command's own come first.
        match is_brief {
            true if option.is_global_set() => {
                let last = LAST + option.get_display_order();
                option.help_heading(None::<&str>).display_order(last)
            }
            true => option.help_heading(None::<&str>),
            false => option,
        }
    });
    command.mut_subcommands(|below| {
        let path = format!("{path} {}", below.get_name());
        trimmed(below, &path, is_brief)
    })
}

fn name_of(option: &Arg) -> &str {
    option.get_long().unwrap_or(option.get_id().as_str())
}

/// Examples and exit codes, and where the rest is.
fn end_of(command: &Command, path: &str, is_brief: bool) -> String {
    let whole = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    if is_brief {
        let examples = whole.lines().take_while(|line| !line.is_empty()).take(1 + EXAMPLES);
        let examples = examples.collect::<Vec<_>>().join("\n");
        return format!("{examples}\n\nAll options, more examples and exit codes: {path} --help");
    }
    match path {
        "tenure" => whole,
        _ => format!("{whole}\nOptions that every command takes: tenure --help"),
    }
}

#[cfg(test)]
mod tests {
    use super::{super::tree, *};

    /// Each command with the names of the options that its help shows.
    fn shown(command: &Command, path: &str, found: &mut Vec<(String, Vec<String>)>) {
        let visible = command.get_arguments().filter(|option| !option.is_hide_set());
        let names = visible.filter(|it| !it.is_positional()).map(|it| name_of(it).to_owned());
        found.push((path.to_owned(), names.collect()));
        for below in command.get_subcommands() {
            shown(below, &format!("{path} {}", below.get_name()), found);
        }
    }

    #[test]
    fn every_command_is_in_one_group() {
        let tree = tree();
        let visible = tree.get_subcommands().filter(|command| !command.is_hide_set());
        let mut commands: Vec<_> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.split(' ')).collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands);
    }

    #[test]
    fn the_brief_help_has_at_most_ten_options() {
        let mut found = Vec::new();
        shown(&for_help(tree(), true), "tenure", &mut found);
        for (path, options) in &found {
            assert!(options.len() <= 10, "choose some in FIRST for {path}: {options:?}");
        }
        for (path, first) in FIRST {
            let (_, options) = found.iter().find(|(of, _)| of == path).expect(path);
            assert_eq!(options.len(), first.split(' ').count() + 1, "{path}: {options:?}");
        }
    }

    #[test]
    fn the_full_help_has_every_option_of_its_own() {
        let (mut plain, mut full) = (Vec::new(), Vec::new());
        // Before it is built, only the root has the global options.
        shown(&tree(), "tenure", &mut plain);
        shown(&for_help(tree(), false), "tenure", &mut full);
        for ((path, own), (_, options)) in plain.iter().zip(&full) {
            assert!(own.iter().all(|name| options.contains(name)), "{path}: {options:?}");
        }
    }
}
