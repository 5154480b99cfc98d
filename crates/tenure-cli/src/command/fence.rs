//! `tenure fence`: guards that make a resource reject requests with a stale token.

mod proxy;

use std::{
    ffi::OsString, os::unix::process::CommandExt, path::PathBuf, process::Command, time::Duration,
};

use clap::{Args, Subcommand};
use serde_json::json;
use tenure::{
    Token,
    fence::{self, FileGate, NotAdmitted},
};
use tenure_command::{
    args,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::epilogue,
    login,
    output::{Output, json},
};

/// Reject writes from a former leader
///
/// A leader can stall for any time between its last check and its write. Only the resource can
/// catch such a write: it stores the highest token that it has seen and rejects lower ones. These
/// commands guard files, PostgreSQL, Redis and any HTTP server in that way.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure fence verify /srv/data.fence -- ./publish", "inside `tenure run`, which sets the token"),
        ("tenure fence sql | psql app", "install the guard of a database"),
        ("tenure fence redis > fence.lua", "the script that runs a command if its token is current"),
        ("tenure fence proxy --upstream http://127.0.0.1:9000", "refuse requests without a current token"),
    ],
    &[(Exit::Success, "admitted, or printed"), (Exit::Conflict, "the token is stale")],
))]
pub(crate) struct FenceArgs {
    #[command(subcommand)]
    command: FenceCommand,
}

#[derive(Debug, Subcommand)]
enum FenceCommand {
    Verify(VerifyArgs),
    Sql(SqlArgs),
    Redis(RedisArgs),
    Proxy(Box<proxy::ProxyArgs>),
}

/// Check a token against the highest one stored in a file
///
/// The file keeps the highest token across crashes; this command creates it if needed. While
/// COMMAND or any of its children runs, the fence admits no newer token, so no successor overtakes
/// its write. Keep the file where COMMAND cannot delete or replace it.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure fence verify /srv/data.fence --token 42", "check the token and record it"),
        ("tenure fence verify /srv/data.fence -- cp new /srv/data/", "run only if it is admitted"),
    ],
    &[
        (Exit::Success, "admitted; with a command: its own exit code"),
        (Exit::Usage, "invalid command line"),
        (Exit::Conflict, "the token is stale: there is a newer leader"),
        (Exit::Unavailable, "a write with an older token is still in progress: try again"),
        (Exit::Internal, "tenure cannot use the file, or cannot start the command"),
    ],
))]
struct VerifyArgs {
    /// File that stores the highest token: one per resource, on a local file system
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The acting leader's token
    #[arg(long, env = "TENURE_TOKEN", value_name = "N")]
    token: u64,
    /// How long to wait for writes under an older token
    #[arg(long, value_name = "DUR", value_parser = args::positive_duration, default_value = "5s")]
    wait: Duration,
    /// Run this if the fence admits the token
    #[arg(last = true, value_name = "CMD")]
    command: Vec<OsString>,
}

/// Print the guard for PostgreSQL
///
/// Install the SQL with any tool and call it from any language. See its comments for usage.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[("tenure fence sql | psql app", "install it; existing marks are kept")],
    &[(Exit::Success, "printed")],
))]
struct SqlArgs {}

/// Print the guard for Redis
///
/// A Lua script for EVAL that runs a command only if its token is current. See its comments for
/// usage.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[(
        "redis-cli -e EVAL \"$(tenure fence redis)\" 2 fence key 42 SET key value",
        "",
    )],
    &[(Exit::Success, "printed")],
))]
struct RedisArgs {}

pub(crate) fn run(args: FenceArgs, global: &GlobalArgs, output: Output) -> CliResult {
    match args.command {
        FenceCommand::Verify(args) => verify(&args, output),
        FenceCommand::Sql(SqlArgs {}) => print(fence::POSTGRES, output),
        FenceCommand::Redis(RedisArgs {}) => print(fence::REDIS, output),
        FenceCommand::Proxy(args) => proxy::run(*args, global, output),
    }
}

fn print(text: &str, output: Output) -> CliResult {
    if output.json {
        output.data(&json::text(&json!({ "script": text })))?;
    } else {
        output.data(text.trim_end())?;
    }
    Ok(Exit::Success)
}

fn verify(args: &VerifyArgs, output: Output) -> CliResult {
    let io_failure = |error: std::io::Error| {
        let advice = "name a file on a local file system that this user may write to";
        Failure::new(Exit::Internal, "cannot check the token", error, advice)
    };
    let gate = FileGate::open(&args.file).map_err(io_failure)?.lock_timeout(args.wait);
    if gate.newest().is_ok_and(|newest| newest == Token::default()) {
        output.info(&format!(
            "warning: {} has no token yet, so it admits any. If it had one, something deleted it",
            args.file.display()
        ));
    }
    let permit = gate.enter(Token::new(args.token)).map_err(|error| match error {
        NotAdmitted::Fenced(fenced) => {
            let advice = "stop: you lost leadership. Contend again and use the new token";
            Failure::new(Exit::Conflict, "refused", fenced, advice)
        }
        NotAdmitted::Mark(error) if error.kind() == std::io::ErrorKind::TimedOut => {
            let advice = "try again; if its process is paused, resume or kill it";
            Failure::new(Exit::Unavailable, "token not admitted yet", error, advice)
        }
        NotAdmitted::Mark(error) => io_failure(error),
    })?;
    let Some((program, arguments)) = args.command.split_first() else {
        if output.json {
            output.data(&json::text(&json!({ "admitted": true, "token": args.token })))?;
        } else {
            output.info(&format!("token {} accepted", args.token));
        }
        return Ok(Exit::Success);
    };
    let mut command = Command::new(program);
    // This comes first, or its helper process would inherit the permit.
    login::prepare_exec(command.args(arguments));
    permit.bequeath().map_err(io_failure)?;
    let error = command.exec();
    let message = format!("cannot run {}", program.display());
    Err(Failure::new(
        Exit::Internal,
        message,
        error,
        "check the command; the fence admitted the token",
    ))
}
