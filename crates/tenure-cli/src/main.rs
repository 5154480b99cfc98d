//! The `tenure` binary: its commands, the terminal UIs, the lab's page and the fencing proxy. The
//! election logic is in the libraries.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod cli;
mod command;
mod dev;
mod events;
mod explain;
mod lab;
mod limits;
mod proxy;
mod reader;
mod serve;
mod theme;
mod top;
mod work;

use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use tenure_command::{
    error::{Exit, Failure},
    log, login,
    output::{Color, Output, queue},
    sanitize, secret_args,
};

use crate::cli::Cli;

fn main() -> ExitCode {
    abort_on_panic();
    set_process_name();
    if let Some(code) = tenure_run::dispatch_helper() {
        return code;
    }
    secret_args::hide();
    tenure_command::pins::inherit();
    let cli = match Cli::parse_args() {
        Ok(cli) => cli,
        Err(error) => return handle_clap_error(&error).into(),
    };
    let mut global = cli.global.with_env_defaults();
    let output = global.output();
    cli.command.init_log(&global);
    login::inherit(&mut global);
    if global.lacks_url {
        output.failure(&Failure::new(
            usage_exit(),
            "--url is empty",
            "--url says where the election is; without it each host would elect its own leader. \
             Perhaps a variable in the command line is not set",
            "give a URL; file:// elects among your processes on this machine",
        ));
        return match cli.command {
            command::Command::Check(_) => {
                command::check::report_usage_error("--url is empty").into()
            }
            _ => usage_exit().into(),
        };
    }
    let code = match command::run(cli.command, &global, cli::tree) {
        Ok(code) => code.into(),
        Err(failure) => {
            output.failure(&failure);
            failure.exit.into()
        }
    };
    queue::flush();
    code
}

/// Child processes such as nodes are started through /proc/self/exe, so `ps` would show them as
/// `exe`.
fn set_process_name() {
    const COMM_PATH: &str = "/proc/self/comm";
    if std::fs::read_to_string(COMM_PATH).is_ok_and(|name| name.trim_end() == "exe") {
        // The name is cosmetic, so ignore errors.
        let _ = std::fs::write(COMM_PATH, "tenure");
    }
}

/// Aborts the process when any thread panics, so that a half-dead node cannot keep renewing leases.
/// The exit gives the other nodes immediate proof of death.
fn abort_on_panic() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        // Printing the panic blocks while standard error is full, so also abort from a timer.
        let _ = std::thread::Builder::new().spawn(|| {
            std::thread::sleep(queue::FLUSH_TIMEOUT);
            std::process::abort();
        });
        if log::takes_all_output() && std::env::var_os("RUST_BACKTRACE").is_none() {
            tracing::error!("{info}");
        } else {
            default_hook(info);
        }
        queue::flush();
        std::process::abort();
    }));
}

/// Subcommands that run a command and exit with its exit code.
const WRAPPER_COMMANDS: [&str; 3] = ["tenure run", "tenure lock", "tenure address"];
/// The subcommands in `WRAPPER_COMMANDS` that take the command to run as an argument.
const JOB_COMMANDS: [&str; 2] = ["tenure run", "tenure lock"];

/// The exit code for a usage error. Wrapper commands use a high code, because a low one would be
/// mistaken for the exit code of the wrapped command.
fn usage_exit() -> Exit {
    let is_wrapper = WRAPPER_COMMANDS.contains(&subcommand_path().as_str());
    if is_wrapper { Exit::Internal } else { Exit::Usage }
}

/// Handles `--help`, `--version` and usage errors, and returns the exit code.
fn handle_clap_error(error: &clap::Error) -> u8 {
    let exit = print_clap_error(error);
    if exit == Exit::Usage && subcommand_path() == "tenure check" {
        // `tenure check` is a monitoring plugin: it has its own exit codes and reports on stdout.
        return command::check::report_usage_error("invalid command line; see tenure check --help");
    }
    exit.code()
}

/// Prints help as clap formats it. An error is printed in Tenure's own format: as a hint if it is a known
/// mistake, or else as clap's text, split into a summary and details.
fn print_clap_error(error: &clap::Error) -> Exit {
    let wants_json = std::env::args_os().any(|argument| argument == "--json");
    if !error.use_stderr() {
        // Ignore a closed stdout.
        let _ = error.print();
        return Exit::Success;
    }
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand && !wants_json {
        let _ = error.print();
        return usage_exit();
    }
    let own_args: Vec<_> = std::env::args_os().take_while(|arg| arg != "--").collect();
    if own_args.join("=".as_ref()).to_string_lossy().to_lowercase().contains("--log-format=json")
        || std::env::var("TENURE_LOG_FORMAT")
            .is_ok_and(|format| format.eq_ignore_ascii_case("json"))
    {
        log::init_json();
    }
    let output = Output { json: wants_json, quiet: false, color: Color::Auto };
    let hint = unquoted_script_hint(error)
        .or_else(|| holder_count_hint(error))
        .or_else(|| retries_hint(error))
        .or_else(|| dashboard_hint(error))
        .or_else(|| missing_dashes_hint(error))
        .or_else(|| missing_name_hint(error));
    if let Some(failure) = hint {
        output.failure(&failure);
        return usage_exit();
    }
    let text = sanitize::redact_error(error);
    let lines = text.lines().map(|line| line.trim().trim_start_matches("tip: "));
    let is_relevant = |line: &&str| !line.is_empty() && !line.starts_with("For more information");
    let mut lines = lines.filter(is_relevant).filter(|line| !line.starts_with("Usage: "));
    let first_line =
        lines.next().unwrap_or_default().trim_start_matches("error: ").trim_end_matches(':');
    let (summary, reason) = match error.kind() {
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => ("a command is missing", ""),
        ErrorKind::ValueValidation => first_line.split_once("': ").unwrap_or((first_line, "")),
        _ => (first_line, ""),
    };
    // Put back the closing quote that the split removed.
    let summary = if reason.is_empty() { summary.to_owned() } else { format!("{summary}'") };
    let mut details: Vec<_> =
        [reason].into_iter().filter(|details| !details.is_empty()).chain(lines).collect();
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        details = vec!["a subcommand is required"];
    } else if details.is_empty() && error.kind() == ErrorKind::InvalidSubcommand {
        details.push(if first_line.contains("'log") {
            "Tenure stores no logs; try history, jobs or watch"
        } else {
            "there is no such command"
        });
    } else if details.is_empty() {
        details.push("this command has no such argument");
    }
    let failure = Failure::new(
        usage_exit(),
        summary,
        details.join("\n"),
        format!("{} --help", subcommand_path()),
    );
    output.failure(&failure);
    usage_exit()
}

/// Detects `tenure run nightly -c echo hi`, where the shell would receive only `echo`.
fn unquoted_script_hint(error: &clap::Error) -> Option<Failure> {
    let Some(ContextValue::String(invalid_arg)) = error.get(ContextKind::InvalidArg) else {
        return None;
    };
    let command = subcommand_path();
    if error.kind() != ErrorKind::UnknownArgument || !WRAPPER_COMMANDS.contains(&command.as_str()) {
        return None;
    }
    let args = std::env::args_os().skip(1).take_while(|arg| arg != "--");
    let mut args = args.map(|arg| arg.to_string_lossy().into_owned());
    // Also match combined flags such as -nc.
    args.find(|arg| {
        let flags = arg.strip_prefix('-').unwrap_or_default();
        flags.ends_with('c') && flags.chars().all(|flag| flag.is_ascii_alphabetic())
    })?;
    let script = args.next()?;
    let rest = args.collect::<Vec<_>>();
    let next_arg = rest.first()?;
    let is_script_flag = next_arg.starts_with(invalid_arg.as_str()) && !next_arg.starts_with("--");
    let is_script_arg = !invalid_arg.starts_with('-') && rest.contains(invalid_arg);
    (is_script_flag || is_script_arg).then(|| {
        let script = sanitize::redact(&format!("{script} {next_arg}"));
        Failure::new(
            usage_exit(),
            "the argument of -c is not quoted",
            "-c takes one argument: the whole shell command",
            format!("{command} ... -c '{script} ...'"),
        )
    })
}

/// Detects `-n 3`, as in `consul lock -n 3`. Otherwise the number would be taken for the command.
fn holder_count_hint(error: &clap::Error) -> Option<Failure> {
    let Some(ContextValue::String(invalid_arg)) = error.get(ContextKind::InvalidArg) else {
        return None;
    };
    let command = subcommand_path();
    let is_positional = error.kind() == ErrorKind::UnknownArgument && !invalid_arg.starts_with('-');
    if !is_positional || !JOB_COMMANDS.contains(&command.as_str()) {
        return None;
    }
    let mut args = std::env::args_os().take_while(|arg| arg != "--").skip_while(|arg| arg != "-n");
    let holders: u16 = args.nth(1)?.to_str()?.parse().ok()?;
    Some(Failure::new(
        usage_exit(),
        "-n takes no number",
        "-n means not to wait; --slots sets how many may lead at once",
        format!("{command} NAME --slots {holders} -- COMMAND"),
    ))
}

/// Detects `--retries` and its variants, which are too unlike `--attempts` for clap to suggest it.
fn retries_hint(error: &clap::Error) -> Option<Failure> {
    let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg) else { return None };
    let command = subcommand_path();
    let is_retries = ["--retries", "--retry", "--max-retries", "--tries"].contains(&flag.as_str());
    (is_retries && JOB_COMMANDS.contains(&command.as_str())).then(|| {
        Failure::new(
            usage_exit(),
            format!("unexpected argument '{flag}' found"),
            "--attempts sets how often a job is tried, including its first run",
            format!("{command} NAME --once-per 1d --attempts 3 -- COMMAND"),
        )
    })
}

/// Detects `tenure dashboard`: the dashboard is a page of other commands.
fn dashboard_hint(error: &clap::Error) -> Option<Failure> {
    let Some(ContextValue::String(name)) = error.get(ContextKind::InvalidSubcommand) else {
        return None;
    };
    ["dashboard", "ui", "gui", "web"].contains(&name.as_str()).then(|| {
        Failure::usage(
            format!("unrecognized subcommand '{name}'"),
            "the dashboard is a web page of tenure agent, tenure dev and tenure node --http",
            "run tenure agent --url URL, and open the address that it prints; in a terminal, use tenure top",
        )
    })
}

/// Detects the common mistake `tenure run nightly ./job`.
fn missing_dashes_hint(error: &clap::Error) -> Option<Failure> {
    let Some(ContextValue::String(invalid_arg)) = error.get(ContextKind::InvalidArg) else {
        return None;
    };
    let command = subcommand_path();
    let is_wrapper = WRAPPER_COMMANDS.contains(&command.as_str());
    let is_command = error.kind() == ErrorKind::UnknownArgument && !invalid_arg.starts_with('-');
    let invalid_arg = sanitize::redact(invalid_arg);
    (is_wrapper && is_command).then(|| {
        Failure::new(
            usage_exit(),
            format!("-- is missing before {invalid_arg}"),
            "-- ends tenure's options, and your command follows it",
            format!("{command} ... -- {invalid_arg} ..."),
        )
    })
}

/// Detects `tenure run -- ./job`, written in the style of `nohup ./job`.
fn missing_name_hint(error: &clap::Error) -> Option<Failure> {
    let Some(ContextValue::Strings(missing)) = error.get(ContextKind::InvalidArg) else {
        return None;
    };
    let is_name = |name: &String| ["<ELECTION>", "<NAME>"].contains(&name.as_str());
    let is_missing =
        error.kind() == ErrorKind::MissingRequiredArgument && missing.iter().any(is_name);
    let command = subcommand_path();
    (is_missing && JOB_COMMANDS.contains(&command.as_str())).then(|| {
        let job = std::env::args_os().skip_while(|arg| arg != "--").nth(1);
        let job =
            job.map_or_else(|| String::from("./job"), |arg| arg.to_string_lossy().into_owned());
        Failure::new(
            usage_exit(),
            "the name is missing",
            "processes with the same name run their command one at a time",
            format!("{command} NAME -- {} ...", sanitize::redact(&job)),
        )
    })
}

/// Returns the subcommand named on the command line, such as `tenure cluster remove`.
fn subcommand_path() -> String {
    let tree = cli::tree();
    let mut command = &tree;
    let mut path = String::from("tenure");
    // Arguments after -- belong to the wrapped command.
    for argument in std::env::args_os().skip(1).take_while(|arg| arg != "--") {
        let Some(argument) = argument.to_str() else { continue };
        if let Some(child) = command.find_subcommand(argument) {
            command = child;
            path = format!("{path} {argument}");
        }
    }
    path
}
