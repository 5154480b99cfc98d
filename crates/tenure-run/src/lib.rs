//! `tenure run`: a command that runs only while this instance leads.
//!
//! This crate is part of the `tenure` binary and has no stable interface.
//!
//! There are four processes: the `front` process that the user started, the `supervisor` that holds
//! the lease, its child the command, and the `backstop`, which kills the command's process group if
//! the others die. See `front` for why they are separate.
//!
//! Each module imports only those above it in this table:
//!
//! | module | subject |
//! |---|---|
//! | `budget` | how the lease is divided into the times to stop and to kill |
//! | `machine` | the pure state machine, which decides when to start, stop and release |
//! | `process` | starting processes, signals, the terminal, cgroups and systemd |
//! | `ipc` | messages and shared memory between the front and the supervisor |
//! | `address` | the IP addresses of `--address` |
//! | `settings` | flags, and their validation |
//! | `report` | events and log lines |
//! | `store` | connecting, campaigning and recording runs |
//! | `watchdog` | killing the command when the supervisor cannot |
//! | `children` | the supervisor's command, hooks and checks, with their environment and output |
//! | `checks` | when health checks run, and what their failures mean |
//! | `http` | the endpoints of `--listen` |
//! | `front` | the front process |
//! | `partitions` | the parent process of `--partitions` |
//! | `supervisor` | the supervisor's main loop, which does the I/O for `machine` |
//! | `startup` | which of these roles a new process takes |
//! | `cron` | `tenure cron`, which starts one `tenure run` for each tick |
//! | `commands` | the command lines |
//!
//! When one of the processes fails:
//!
//! | failure | result |
//! |---|---|
//! | the front process is killed | the supervisor kills everything at once, confirms it is dead, and resigns |
//! | the front process is stopped | nothing: the supervisor keeps renewing and supervising |
//! | the supervisor is killed | the command dies with it, and the front process kills the rest |
//! | the supervisor is stopped or stuck | its deadman thread, then the front process, kills the command before the deadline |
//! | both are stopped | a kernel timer kills the supervisor before the deadline, and the command dies with it |
//! | both are killed at once | the kernel kills the command, and the backstop its process group; a descendant that left the group survives, unless a service manager, a container or `systemd-run --scope` kills it |
//!
//! Limits: a process that another daemon starts for the command (`at`, `systemd-run`, a container
//! engine) is not a descendant and is not stopped. Killing another user's process needs permission.
//! A process in uninterruptible sleep dies only when the kernel lets it; until then leadership is
//! kept, or the alarm is raised.
//!
//! In standby mode, the front process restarts a supervisor that was killed.

mod address;
mod budget;
mod checks;
mod children;
mod commands;
mod cron;
mod front;
mod http;
mod ipc;
mod machine;
mod partitions;
mod process;
mod report;
mod settings;
mod startup;
mod store;
mod supervisor;
mod watchdog;

use std::process::ExitCode;

use tenure_command::{error::CliResult, global::GlobalArgs, log, login};

use crate::{
    front::sigint,
    process::{launch, probe, signals},
    watchdog::backstop,
};

pub use children::environment::is_nested;
pub use commands::{EXITS, Job};
pub use cron::{CronArgs, cron};
pub use process::notify::{Notify, ServiceManager};

/// Call this first in `main`: a job re-executes the binary for each of its helper processes.
/// Returns the exit code if this process was a helper.
pub fn dispatch_helper() -> Option<ExitCode> {
    let mut args = std::env::args_os().skip(1);
    match args.next() {
        Some(arg) if arg == launch::SUBCOMMAND => Some(launch::main(args)),
        Some(arg) if arg == backstop::SUBCOMMAND => Some(backstop::main()),
        Some(arg) if arg == address::SUBCOMMAND => Some(address::main()),
        Some(arg) if arg == probe::SUBCOMMAND => Some(probe::main(args)),
        Some(arg) if arg == login::SUBCOMMAND => Some(login::main(args)),
        Some(arg) if arg == sigint::SUBCOMMAND => Some(sigint::main(args)),
        _ => {
            signals::unignore_sigchld();
            None
        }
    }
}

/// Runs the job. Returns the command's exit code, or one of [`EXITS`].
pub fn run(job: Job, global: &GlobalArgs) -> CliResult<u8> {
    let (election, options) = job.into_parts();
    startup::run_with_options(election, options, global)
}

/// Sets up the log for a [`Job`], or for [`cron()`].
pub fn init_log(global: &GlobalArgs, is_cron: bool) {
    let text = "warn,tenure_run=info,tenure::notice=info,tenure_quorum::node::health_log=info";
    let is_set = |variable| std::env::var_os(variable).is_some();
    // The supervisor and the scheduler report the store's refusals themselves.
    let reports_refusals = is_cron || is_set(ipc::SUPERVISOR_VAR);
    let duplicates = if reports_refusals { log::WITHOUT_REFUSALS } else { log::WITHOUT_ELECTIONS };
    let is_child = [ipc::SUPERVISOR_VAR, cron::START_VAR, partitions::PARTITION_VAR].map(is_set);
    log::init(
        global,
        if global.json { "warn" } else { text },
        duplicates,
        is_child.contains(&true),
    );
}
