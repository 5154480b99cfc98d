//! Command-line definition and parsing.

use std::ffi::OsString;

use clap::{Args, CommandFactory, FromArgMatches, Parser, error::ErrorKind, parser::ValueSource};
use tenure_command::{
    client_env,
    global::GlobalArgs,
    help::{ALL_EXITS, epilogue},
    sanitize,
};

use tenure_core::backend::StoreUrl;

use crate::command::Command;

/// Leader election for services, jobs and programs
///
/// Tenure elects one leader per election and replaces it when it dies. Start with `tenure dev`,
/// which runs a cluster on this machine. `tenure explain WORD` explains any term in its output.
///
/// --url, --dir or /etc/tenure/client.env says where the elections are. `tenure run`, `lock` and
/// `cron` need one of them; the URL file:// elects among your processes on this machine. Other
/// commands look there first, then in a running `tenure dev`, and print where they looked.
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
            ("tenure leader demo", "show the leader"),
            ("tenure run web --forever -- ./serve", "a service that runs in one place at a time"),
            ("tenure run nightly --once-per 1d -- ./job", "a job that runs once a day"),
            ("tenure leader demo --all", "the view of every node"),
            ("tenure campaign demo", "contend, and hold leadership until Ctrl-C"),
        ],
        &ALL_EXITS,
    )
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: GlobalArgs,
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    /// Parses the command line and the environment, and applies the rules between flags that clap cannot
    /// express. A command that uses a store then also reads `client.env`.
    pub(crate) fn parse_args() -> Result<Self, clap::Error> {
        let argv = rewrite_help_command(tenure_command::secret_args::original().into_iter());
        let try_parse = |command: clap::Command| {
            let command =
                if tenure_run::is_nested() { without_identity_env(command) } else { command };
            command.try_get_matches_from(&argv)
        };
        // A job tries its own small tree first, which is faster to build. Help and errors always come from the
        // full tree.
        let job_matches = job_tree(&argv).and_then(|tree| try_parse(tree).ok());
        let matches = job_matches.map_or_else(|| try_parse(tree()), Ok);
        // Laying out the help is only needed to show it, so parse again with that layout on demand.
        let matches = matches.map_err(|error| match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
                let mut own_args = argv.iter().take_while(|arg| *arg != "--");
                let is_brief = !own_args.any(|arg| arg == "--help");
                try_parse(help_layout::for_help(tree(), is_brief)).err().unwrap_or(error)
            }
            _ => sanitize::explain_blank_variable(error),
        })?;
        let mut cli =
            Self::from_arg_matches(&matches).map_err(|error| error.format(&mut tree()))?;
        let unused_flags: &[(&str, &str)] = match &cli.command {
            Command::Cluster(args) => args.unused_flags(),
            _ => &[],
        };
        sanitize::sanitize_target(&mut cli.global, &matches, unused_flags.is_empty())?;
        // An empty --url on the command line is probably an unset shell variable. `main` rejects it.
        cli.global.lacks_url = matches.value_source("url") == Some(ValueSource::CommandLine)
            && cli.global.url.as_ref().is_some_and(StoreUrl::is_empty);
        // Reject only explicit flags: environment variables may be set for other commands.
        let is_explicit =
            |flag: &&(&str, _)| matches.value_source(flag.0) == Some(ValueSource::CommandLine);
        if let Some((_, flag)) = unused_flags.iter().find(is_explicit) {
            return Err(unused_flag_error(flag));
        }
        if let (Command::Node(args), Some((_, sub_matches))) =
            (&mut cli.command, matches.subcommand())
        {
            args.resolve_join_conflict(sub_matches)?;
        }
        if let (Command::Job(job), Some((_, sub_matches))) =
            (&mut cli.command, matches.subcommand())
        {
            job.resolve_store_flags(&mut cli.global, sub_matches)?;
        }
        let uses_store = matches.subcommand().is_some_and(|(name, arguments)| match &cli.command {
            Command::Job(_) => !arguments.try_contains_id("peers").unwrap_or(false),
            Command::Fence(_) => {
                arguments.subcommand_matches("proxy").is_some_and(|proxy| proxy.get_flag("follow"))
            }
            Command::Cron(_) => !arguments.get_flag("dry_run"),
            Command::Install(_) => false,
            _ => unused_flags.is_empty() && !sanitize::COMMANDS_WITHOUT_TARGET.contains(&name),
        });
        if uses_store {
            client_env::apply(&mut cli.global)?;
        }
        Ok(cli)
    }
}

/// Makes the parser ignore `TENURE_ID` and `TENURE_VALUE`. Inside `tenure run` they identify that
/// process, and two candidates with the same id would conflict.
fn without_identity_env(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|argument| {
        let variable = argument.get_env();
        if variable.is_some_and(|name| name == "TENURE_ID" || name == "TENURE_VALUE") {
            argument.env(None::<&str>)
        } else {
            argument
        }
    });
    command.mut_subcommands(without_identity_env)
}

/// Rewrites `tenure help run` to `tenure run --help`. A real `help` subcommand would double the
/// completions and appear in the man page of every command that has subcommands.
fn rewrite_help_command(raw_args: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut argv: Vec<_> = raw_args.collect();
    if argv.get(1).is_some_and(|arg| arg == "help") {
        argv.remove(1);
        argv.push(OsString::from("--help"));
    }
    argv
}

fn unused_flag_error(flag: &str) -> clap::Error {
    let text = format!(
        "{flag} has no effect here\nthis command works on one local node's data (--data-dir), and finds \
         everything else there"
    );
    clap::Error::raw(ErrorKind::ArgumentConflict, text)
}

/// The part of the tree that `tenure run`, `lock` or `cron` needs. Both processes of a job parse the
/// command line, and building the full tree would take most of their startup time.
fn job_tree(argv: &[OsString]) -> Option<clap::Command> {
    let job = match argv.get(1)?.to_str()? {
        "cron" => tenure_run::CronArgs::augment_args(clap::Command::new("cron")),
        name => tenure_run::Job::definition(name)?,
    };
    Some(GlobalArgs::augment_args(clap::Command::new("tenure")).subcommand(job))
}

/// The full command tree, for completions and man pages.
pub(crate) fn tree() -> clap::Command {
    Cli::command()
}

#[cfg(test)]
mod doc_examples;
mod help_layout;
#[cfg(test)]
mod reference;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_definition_is_valid() {
        tree().debug_assert();
    }

    #[test]
    fn job_tree_parses_like_the_full_tree() {
        for line in [
            "tenure lock a -w 10 -q -- b -V",
            "tenure run a --json --forever -u mem:// -c b",
            "tenure cron a -q --rerun b c",
        ] {
            let argv: Vec<_> = line.split(' ').map(OsString::from).collect();
            let parse = |tree: clap::Command| {
                let matches = tree.try_get_matches_from(&argv).unwrap();
                format!("{:?}", Cli::from_arg_matches(&matches).unwrap())
            };
            assert_eq!(parse(job_tree(&argv).unwrap()), parse(tree()));
        }
    }

    #[test]
    fn every_command_shows_an_example_and_its_exit_codes() {
        fn visit(command: &clap::Command, path: &str) {
            for child in command.get_subcommands() {
                let path = format!("{path} {}", child.get_name());
                let help = child.get_after_help().map(ToString::to_string).unwrap_or_default();
                assert!(help.contains("Examples:"), "{path}");
                assert!(help.contains("Exit codes:"), "{path}");
                assert!(help.contains(path.as_str()), "{path} is not in its own examples");
                visit(child, &path);
            }
        }
        visit(&tree(), "tenure");
    }
}
