//! Which options a help text shows. `-h` has at most ten; `--help` has all of the command's own,
//! except for `lock`. Only `tenure --help` and the manual pages list every global option.

use std::fmt::Write;

use clap::{Arg, Command};

/// Options that `-h` shows for commands with many, in addition to positional arguments and
/// `--help`.
const BRIEF_OPTIONS: [(&str, &str); 9] = [
    ("tenure", "url dir certs timeout json quiet verbose version"),
    ("tenure run", "url certs forever once-per time-limit expect-every rerun ttl no-wait"),
    ("tenure cron", "url certs name watch wait-children dry-run rerun http"),
    ("tenure lock", "url certs wait no-wait conflict-exit-code slots shell ttl"),
    ("tenure address", "url certs id priority preempt check ttl dry-run"),
    ("tenure campaign", "url certs json id value priority ttl on-lost"),
    ("tenure node", "id peers join listen advertise data-dir certs http zone"),
    ("tenure dev", "nodes voters zones ttl election http etcd dir json"),
    ("tenure fence proxy", "upstream listen election token-header open follow url state"),
];

/// What `tenure lock --help` shows. Its other options are for services and jobs, and `run` has them too.
const LOCK_OPTIONS: &str = "url dir certs timeout json quiet id slots wait no-wait conflict-exit-code ttl \
                            time-limit wait-children stop-children stop-signal stop-timeout shell cwd env dry-run";

/// The commands, grouped by task.
pub(super) const GROUPS: [(&str, &str); 6] = [
    ("Run work in one place", "run cron lock address campaign agent fence"),
    ("See what happens", "ls status jobs leader history watch top check"),
    ("Operate elections", "resign transfer evict unban pause resume forget config"),
    ("Run a cluster", "dev node cluster certs doctor"),
    ("Learn", "explain lab"),
    ("Other", "install completions man version"),
];

/// The global options shown in the help of a command and its subcommands.
fn global_options(path: &str) -> &'static str {
    let words: Vec<_> = path.split(' ').skip(1).collect();
    match words[..] {
        ["completions" | "install" | "man"] | ["fence"] | ["fence", "verify" | "sql" | "redis"] => {
            ""
        }
        ["certs" | "explain" | "lab" | "version", ..] => "json",
        ["dev", ..] => "dir json",
        ["node"] | ["cluster", "backup" | "inspect" | "recover" | "restore"] => "certs json",
        _ => "url certs timeout json",
    }
}

/// Maximum number of examples in `-h`.
const MAX_BRIEF_EXAMPLES: usize = 4;
/// Sorts global options after a command's own and before `--help`, which clap puts at 999.
const GLOBAL_DISPLAY_ORDER: usize = 900;

/// Prepares the command tree for `-h` (if `is_brief`) or `--help`.
pub(super) fn for_help(mut tree: Command, is_brief: bool) -> Command {
    // `build` propagates the global options to the subcommands.
    tree.build();
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{}{{all-args}}{{after-help}}",
        grouped_commands(&tree)
    );
    // Clap has no headings for commands, so the template lists them instead.
    let tree = tree.help_template(template).override_usage("tenure [OPTIONS] <COMMAND>");
    filter_options(tree.mut_subcommands(|command| command.hide(true)), "tenure", is_brief)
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

fn filter_options(command: Command, path: &str, is_brief: bool) -> Command {
    let is_root = path == "tenure";
    let brief_options = BRIEF_OPTIONS
        .iter()
        .find(|(command_path, _)| is_brief && *command_path == path)
        .map(|(_, brief_options)| *brief_options);
    let footer = help_footer(&command, path, is_brief);
    let command = command.after_help(footer).mut_args(|option| {
        if option.is_positional() {
            return option.help_heading(None::<&str>);
        }
        let name = name_of(&option);
        let is_listed = |names: &str| names.split(' ').any(|listed| listed == name);
        let is_shown = match brief_options {
            _ if name == "help" => true,
            Some(brief_options) => is_listed(brief_options),
            None if is_root => true,
            None if path == "tenure lock" => is_listed(LOCK_OPTIONS),
            None if option.is_global_set() => is_listed(global_options(path)),
            None => name != "version",
        };
        let option = if is_shown { option } else { option.hide(true) };
        // `-h` shows so few options that it needs no headings. It lists the global ones last.
        match is_brief {
            true if option.is_global_set() => {
                let order = GLOBAL_DISPLAY_ORDER + option.get_display_order();
                option.help_heading(None::<&str>).display_order(order)
            }
            true => option.help_heading(None::<&str>),
            false => option,
        }
    });
    command.mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        filter_options(subcommand, &path, is_brief)
    })
}

fn name_of(option: &Arg) -> &str {
    option.get_long().unwrap_or(option.get_id().as_str())
}

/// The footer: examples, exit codes and a pointer to more help.
fn help_footer(command: &Command, path: &str, is_brief: bool) -> String {
    let full_text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    if is_brief {
        let examples =
            full_text.lines().take_while(|line| !line.is_empty()).take(1 + MAX_BRIEF_EXAMPLES);
        let examples = examples.collect::<Vec<_>>().join("\n");
        let extent = if path == "tenure lock" { "More" } else { "All" };
        return format!(
            "{examples}\n\n{extent} options, more examples and exit codes: {path} --help"
        );
    }
    match path {
        "tenure" => full_text,
        "tenure lock" => {
            format!("{full_text}\nA lock also takes every option in: tenure run --help")
        }
        _ => format!("{full_text}\nOptions that every command takes: tenure --help"),
    }
}

#[cfg(test)]
mod tests {
    use super::{super::tree, *};

    /// Collects each command with the options that its help shows.
    fn collect_visible_options(
        command: &Command,
        path: &str,
        commands: &mut Vec<(String, Vec<String>)>,
    ) {
        let visible = command.get_arguments().filter(|option| !option.is_hide_set());
        let names = visible
            .filter(|option| !option.is_positional())
            .map(|option| name_of(option).to_owned());
        commands.push((path.to_owned(), names.collect()));
        for subcommand in command.get_subcommands() {
            collect_visible_options(
                subcommand,
                &format!("{path} {}", subcommand.get_name()),
                commands,
            );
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
        let mut commands = Vec::new();
        collect_visible_options(&for_help(tree(), true), "tenure", &mut commands);
        for (path, options) in &commands {
            assert!(options.len() <= 10, "choose some in BRIEF_OPTIONS for {path}: {options:?}");
        }
        for (path, brief_options) in BRIEF_OPTIONS {
            let (_, options) =
                commands.iter().find(|(command_path, _)| command_path == path).expect(path);
            assert_eq!(options.len(), brief_options.split(' ').count() + 1, "{path}: {options:?}");
        }
    }

    #[test]
    fn full_help_shows_all_options_of_each_command() {
        let mut plain = Vec::new();
        let mut full = Vec::new();
        // Until the tree is built, only the root command has the global options.
        collect_visible_options(&tree(), "tenure", &mut plain);
        collect_visible_options(&for_help(tree(), false), "tenure", &mut full);
        let shown = |path: &str| &full.iter().find(|(it, _)| it == path).expect(path).1;
        assert_eq!(shown("tenure lock").len(), LOCK_OPTIONS.split(' ').count() + 1);
        for (path, own_options) in &plain {
            let options = shown(if path == "tenure lock" { "tenure run" } else { path });
            assert!(own_options.iter().all(|name| options.contains(name)), "{path}: {options:?}");
        }
    }
}
