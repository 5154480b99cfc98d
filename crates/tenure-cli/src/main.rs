//! `tenure`: the command line of a leader-election system. Everything here is glue; what
//! leadership means lives in the libraries.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod cli;
mod command;
mod dev;
mod events;
mod explain;
mod lab;
mod limits;
mod look;
mod proxy;
mod serve;
mod top;
mod work;

use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use tenure_command::{
    error::{Exit, Failure},
    given,
    output::{Color, Output},
};

use crate::cli::Cli;

fn main() -> ExitCode {
    die_of_panics();
    say_the_name();
    if let Some(code) = tenure_run::enter() {
        return code;
    }
    let cli = match Cli::read() {
        Ok(cli) => cli,
        Err(error) => return misuse(&error).into(),
    };
    let global = cli.global.settled();
    let output = global.output();
    if global.lacks_url {
        output.failure(&Failure::new(
            misused(),
            "--url is empty",
            "--url says where the election is; without it each host would elect its own leader. \
             Perhaps a variable in the command line is not set",
            "give a URL, or leave --url out to elect among the processes of this machine",
        ));
        return match cli.command {
            command::Command::Check(_) => command::check::misused("--url is empty").into(),
            _ => misused().into(),
        };
    }
    match command::run(cli.command, &global, cli::tree) {
        Ok(code) => code.into(),
        Err(failure) => {
            output.failure(&failure);
            failure.exit.into()
        }
    }
}

/// Nodes and others of ours are started as /proc/self/exe, and would be called `exe` in `ps`.
fn say_the_name() {
    const NAME: &str = "/proc/self/comm";
    if std::fs::read_to_string(NAME).is_ok_and(|name| name.trim_end() == "exe") {
        // The name is for people only, so a failure does not matter.
        let _ = std::fs::write(NAME, "tenure");
    }
}

/// A panic in any thread ends the process: half a node must not go on renewing leases. Its
/// death is proved to the others at once.
fn die_of_panics() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        report(info);
        std::process::abort();
    }));
}

/// What runs a command, and ends with its exit code.
const RUNS: [&str; 3] = ["tenure run", "tenure lock", "tenure address"];
/// The commands among `RUNS` that are given a command to run.
const RUNS_JOBS: [&str; 2] = ["tenure run", "tenure lock"];

/// How a mistake in the command line ends. Where the exit code is that of a command which runs, a
/// low number would be taken for its own.
fn misused() -> Exit {
    let runs = RUNS.contains(&meant().as_str());
    if runs { Exit::Tool } else { Exit::Usage }
}

/// Help, the version, or a command line that makes no sense.
fn misuse(error: &clap::Error) -> u8 {
    let exit = explain_misuse(error);
    if exit == Exit::Usage && meant() == "tenure check" {
        // What monitoring calls has codes of its own, and is read from standard output.
        return command::check::misused("the command line makes no sense; see tenure check --help");
    }
    exit.code()
}

fn explain_misuse(error: &clap::Error) -> Exit {
    let wants_json = std::env::args_os().any(|argument| argument == "--json");
    if !error.use_stderr() {
        // Nobody can be told that the place to print help is gone.
        let _ = error.print();
        return Exit::Yes;
    }
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand && !wants_json {
        let _ = error.print();
        return misused();
    }
    let output = Output { json: wants_json, quiet: false, color: Color::Auto };
    let known = lacks_quotes(error)
        .or_else(|| counts_holders(error))
        .or_else(|| lacks_dashes(error))
        .or_else(|| lacks_name(error));
    if let Some(failure) = known {
        output.failure(&failure);
        return misused();
    }
    let text = given::told(error);
    let lines = text.lines().map(|line| line.trim().trim_start_matches("tip: "));
    let told = |line: &&str| !line.is_empty() && !line.starts_with("For more information");
    let mut lines = lines.filter(told).filter(|line| !line.starts_with("Usage: "));
    let first =
        lines.next().unwrap_or_default().trim_start_matches("error: ").trim_end_matches(':');
    let (what, reason) = match error.kind() {
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => ("a command is missing", ""),
        ErrorKind::ValueValidation => first.split_once("': ").unwrap_or((first, "")),
        _ => (first, ""),
    };
    let what = if reason.is_empty() { what.to_owned() } else { format!("{what}'") };
    let mut why: Vec<_> = [reason].into_iter().filter(|why| !why.is_empty()).chain(lines).collect();
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        why = vec!["there is nothing to do without a command"];
    } else if why.is_empty() && error.kind() == ErrorKind::InvalidSubcommand {
        why.push(if first.contains("'log") {
            "Tenure stores no logs; try history, jobs or watch"
        } else {
            "there is no such command"
        });
    } else if why.is_empty() {
        why.push("this command does not take that");
    }
    let failure = Failure::new(misused(), what, why.join("\n"), format!("{} --help", meant()));
    output.failure(&failure);
    misused()
}

/// Of `tenure run nightly -c echo hi`, the shell would be given `echo` alone.
fn lacks_quotes(error: &clap::Error) -> Option<Failure> {
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidArg) else { return None };
    let command = meant();
    if error.kind() != ErrorKind::UnknownArgument || !RUNS.contains(&command.as_str()) {
        return None;
    }
    let words = std::env::args_os().skip(1).take_while(|it| it != "--");
    let mut words = words.map(|it| it.to_string_lossy().into_owned());
    // Also behind others, as in -nc.
    words.find(|it| {
        let flags = it.strip_prefix('-').unwrap_or_default();
        flags.ends_with('c') && flags.chars().all(|flag| flag.is_ascii_alphabetic())
    })?;
    let (script, behind) = (words.next()?, words.collect::<Vec<_>>());
    let next = behind.first()?;
    let is_flag_of_script = next.starts_with(word.as_str()) && !next.starts_with("--");
    let is_word_of_script = !word.starts_with('-') && behind.contains(word);
    (is_flag_of_script || is_word_of_script).then(|| {
        let script = given::shown(&format!("{script} {next}"));
        Failure::new(
            misused(),
            "what follows -c is not quoted",
            "-c takes one argument: the whole line that a shell is to run",
            format!("{command} ... -c '{script} ...'"),
        )
    })
}

/// As `consul lock -n 3` has it. Taken for the command, the number would be run.
fn counts_holders(error: &clap::Error) -> Option<Failure> {
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidArg) else { return None };
    let command = meant();
    let is_word = error.kind() == ErrorKind::UnknownArgument && !word.starts_with('-');
    if !is_word || !RUNS_JOBS.contains(&command.as_str()) {
        return None;
    }
    let mut words = std::env::args_os().take_while(|it| it != "--").skip_while(|it| it != "-n");
    let holders: u16 = words.nth(1)?.to_str()?.parse().ok()?;
    Some(Failure::new(
        misused(),
        "no number follows -n",
        "-n means not to wait; --slots sets how many may lead at once",
        format!("{command} NAME --slots {holders} -- COMMAND"),
    ))
}

/// What everybody tries first: `tenure run nightly ./job`.
fn lacks_dashes(error: &clap::Error) -> Option<Failure> {
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidArg) else { return None };
    let command = meant();
    let runs = RUNS.contains(&command.as_str());
    let is_command = error.kind() == ErrorKind::UnknownArgument && !word.starts_with('-');
    let word = given::shown(word);
    (runs && is_command).then(|| {
        Failure::new(
            misused(),
            format!("-- is missing before {word}"),
            "-- ends tenure's options, and your command follows it",
            format!("{command} ... -- {word} ..."),
        )
    })
}

/// Written like `nohup ./job`: `tenure run -- ./job`.
fn lacks_name(error: &clap::Error) -> Option<Failure> {
    let Some(ContextValue::Strings(missing)) = error.get(ContextKind::InvalidArg) else {
        return None;
    };
    let is_name = |word: &String| ["<ELECTION>", "<NAME>"].contains(&word.as_str());
    let lacks = error.kind() == ErrorKind::MissingRequiredArgument && missing.iter().any(is_name);
    let command = meant();
    (lacks && RUNS_JOBS.contains(&command.as_str())).then(|| {
        let job = std::env::args_os().skip_while(|it| it != "--").nth(1);
        let job = job.map_or_else(|| String::from("./job"), |it| it.to_string_lossy().into_owned());
        Failure::new(
            misused(),
            "the name is missing",
            "processes with the same name run their command one at a time",
            format!("{command} NAME -- {} ...", given::shown(&job)),
        )
    })
}

/// The command that was meant.
fn meant() -> String {
    let tree = cli::tree();
    let (mut command, mut path) = (&tree, String::from("tenure"));
    // What follows -- is a command of somebody else's.
    for argument in std::env::args_os().skip(1).take_while(|it| it != "--") {
        let Some(argument) = argument.to_str() else { continue };
        if let Some(child) = command.find_subcommand(argument) {
            command = child;
            path = format!("{path} {argument}");
        }
    }
    path
}
