//! The command line: one table of flags, nothing else.

use std::ffi::OsString;

use clap::{CommandFactory, FromArgMatches, Parser, error::ErrorKind, parser::ValueSource};
use tenure_command::{
    given,
    global::Global,
    help::{ALL_EXITS, epilogue},
};

use tenure_core::backend::StoreUrl;

use crate::command::Command;

/// Leader election for services, jobs and programs
///
/// Tenure elects one leader per election and replaces it when it dies. Start with `tenure dev`,
/// which runs a cluster on this machine. `tenure explain WORD` explains any word that you meet.
///
/// --url or --dir says where the elections are. Without them, `tenure run` and `tenure lock` elect
/// among your processes on this machine, using files. Other commands look there first, then in a
/// running `tenure dev`, and print where they looked.
#[derive(Debug, Parser)]
#[command(
    name = "tenure",
    version,
    propagate_version = true,
    disable_help_subcommand = true,
    max_term_width = 100,
    after_help = epilogue(
        &[
            ("tenure dev", "a cluster on this machine, with a live view"),
            ("tenure leader demo", "who leads"),
            ("tenure run web --forever -- ./serve", "a service that runs in one place at a time"),
            ("tenure run nightly --once-per 1d -- ./job", "a job that runs once a day"),
            ("tenure leader demo --all", "what every node believes"),
            ("tenure campaign demo", "contend, and hold leadership until ctrl-C"),
        ],
        &ALL_EXITS,
    )
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    /// Reads the command line and the environment.
    pub(crate) fn read() -> Result<Self, clap::Error> {
        let words = words(std::env::args_os());
        let read = |known: clap::Command| {
            let known = if tenure_run::is_inside() { nameless(known) } else { known };
            known.try_get_matches_from(&words)
        };
        let matches = read(tree()).map_err(|error| match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
                let mut own = words.iter().take_while(|word| *word != "--");
                let is_brief = !own.any(|word| word == "--help");
                read(brief::for_help(tree(), is_brief)).err().unwrap_or(error)
            }
            _ => given::explained(error),
        })?;
        let mut cli =
            Self::from_arg_matches(&matches).map_err(|error| error.format(&mut tree()))?;
        let idle_flags: &[(&str, &str)] = match &cli.command {
            Command::Cluster(args) => args.idle_flags(),
            _ => &[],
        };
        given::settle(&mut cli.global, &matches, idle_flags.is_empty())?;
        // A --url that was typed must name a place.
        cli.global.lacks_url = matches.value_source("url") == Some(ValueSource::CommandLine)
            && cli.global.url.as_ref().is_some_and(StoreUrl::is_empty);
        // What the environment holds is for other commands.
        let typed =
            |flag: &&(&str, _)| matches.value_source(flag.0) == Some(ValueSource::CommandLine);
        if let Some((_, flag)) = idle_flags.iter().find(typed) {
            return Err(idle(flag));
        }
        if let (Command::Node(args), Some((_, own))) = (&mut cli.command, matches.subcommand()) {
            args.settle(own)?;
        }
        if let (Command::Job(job), Some((_, own))) = (&mut cli.command, matches.subcommand()) {
            job.settle(&mut cli.global, own)?;
        }
        Ok(cli)
    }
}

/// The command line without `TENURE_ID` and `TENURE_VALUE`. Inside of a `tenure run` they name that
/// process, and two of one name are in each other's way.
fn nameless(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|argument| {
        let variable = argument.get_env();
        match variable.is_some_and(|name| name == "TENURE_ID" || name == "TENURE_VALUE") {
            true => argument.env(None::<&str>),
            false => argument,
        }
    });
    command.mut_subcommands(nameless)
}

/// What was typed; `tenure help run` is `tenure run --help`. As a command of its own it would
/// double the completions, and be in the manual of every command that has others.
fn words(typed: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut words: Vec<_> = typed.collect();
    if words.get(1).is_some_and(|word| word == "help") {
        words.remove(1);
        words.push(OsString::from("--help"));
    }
    words
}

fn idle(flag: &str) -> clap::Error {
    let text = format!(
        "{flag} does nothing here\nthis command works on one local node's data (--data-dir), and \
         finds everything else there"
    );
    clap::Error::raw(ErrorKind::ArgumentConflict, text)
}

/// The whole command line, for completions and manual pages.
pub(crate) fn tree() -> clap::Command {
    Cli::command()
}

mod brief;
#[cfg(test)]
mod documented;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_table_of_flags_is_sound() {
        tree().debug_assert();
    }

    /// Scripts call these; a line that was released stays for good. With a release, what this test
    /// prints (`--nocapture`) is added.
    const RELEASED: &str = include_str!("cli/released.txt");

    #[test]
    fn no_command_and_no_flag_that_was_released_is_gone() {
        fn look(command: &clap::Command, path: &str, found: &mut BTreeSet<String>) {
            found.insert(path.to_owned());
            // Flags of every command are listed once.
            let own = |argument: &&clap::Arg| path == "tenure" || !argument.is_global_set();
            for argument in command.get_arguments().filter(own) {
                let long = argument.get_long_and_visible_aliases().unwrap_or_default();
                found.extend(long.iter().map(|name| format!("{path} --{name}")));
                found.extend(argument.get_short().map(|name| format!("{path} -{name}")));
                if let Some(place) = argument.get_index() {
                    found.insert(format!("{path} [{place}]"));
                }
            }
            for child in command.get_subcommands() {
                look(child, &format!("{path} {}", child.get_name()), found);
            }
        }
        let (mut tree, mut found) = (tree(), BTreeSet::new());
        tree.build();
        look(&tree, "tenure", &mut found);
        let released: BTreeSet<_> = RELEASED.lines().map(str::to_owned).collect();
        let gone: Vec<_> = released.difference(&found).collect();
        assert!(gone.is_empty(), "somebody's script breaks without {gone:#?}");
        let new: Vec<_> = found.difference(&released).map(String::as_str).collect();
        println!("{}", new.join("\n"));
    }

    #[test]
    fn every_command_shows_an_example_and_its_exit_codes() {
        fn look(command: &clap::Command, path: &str) {
            for child in command.get_subcommands() {
                let path = format!("{path} {}", child.get_name());
                let help = child.get_after_help().map(ToString::to_string).unwrap_or_default();
                assert!(help.contains("Examples:"), "{path}");
                assert!(help.contains("Exit codes:"), "{path}");
                assert!(help.contains(path.as_str()), "{path} is not in its own examples");
                look(child, &path);
            }
        }
        look(&tree(), "tenure");
    }
}
