//! `tenure run`: a command that runs only while this instance leads.
//!
//! This crate is part of the `tenure` binary and has no stable interface.
//!
//! There are four processes: the `front` process that the user started, the `supervisor` that holds
//! the lease, its child the command, and the `backstop`, which kills the command's process group if
//! the others die. See `front` for why they are separate. `machine` is the pure state machine; the
//! other modules do its I/O.
//!
//! | failure | result |
//! |---|---|
//! | the front process is killed | the supervisor kills everything at once, confirms it is dead, and resigns |
//! | the front process is stopped | nothing: the supervisor keeps renewing and supervising |
//! | the supervisor is killed | the command dies with it, and the front process kills the rest |
//! | the supervisor is stopped or stuck | its deadman (watchdog) thread, then the front process, kills the command before the deadline |
//! | both are killed at once | the kernel kills the command, and the backstop its process group; a descendant that left the group survives, unless a service manager, a container or `systemd-run --scope` kills it |
//!
//! Limits: a process that another daemon starts for the command (`at`, `systemd-run`, a container
//! engine) is not a descendant and is not stopped. Killing another user's process needs permission.
//! A process in uninterruptible sleep dies only when the kernel lets it; until then leadership is
//! kept, or the alarm is raised.
//!
//! In standby mode, the front process restarts a supervisor that was killed.

mod address;
mod backstop;
mod budget;
mod cgroup;
mod children;
mod claim;
mod commands;
mod connection;
mod cpu_quota;
mod cron;
mod deadman;
mod dry_run;
mod embedded_node;
mod environment;
mod failed_start;
mod front;
mod health;
mod hooks;
mod http;
mod ipc;
mod launch;
mod leader_tracker;
mod lease_watch;
mod machine;
mod member;
mod notify;
mod options;
mod output_labels;
mod parse;
mod partitions;
mod predecessor;
mod preempt;
mod probe;
mod process_tree;
mod program;
mod recipients;
mod report;
mod settings;
mod shared_deadline;
mod sigint;
mod signals;
mod slots;
mod store;
mod store_thread;
mod supervisor;
mod supervisor_loss;
mod systemd;
mod terminal;
mod unused_flags;

use std::{os::unix::process::CommandExt, process::ExitCode};

use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    log, targets,
};
use tenure_core::ElectionName;

use crate::{machine::FAILED, options::Options, settings::Settings};

pub use commands::{EXITS, Job};
pub use cron::{CronArgs, cron};
pub use environment::is_nested;
pub use notify::{Notify, ServiceManager};

/// Call this first in `main`: a job re-executes the binary for each of its helper processes.
/// Returns the exit code if this process was a helper.
pub fn dispatch_helper() -> Option<ExitCode> {
    let mut args = std::env::args_os().skip(1);
    match args.next() {
        Some(arg) if arg == launch::SUBCOMMAND => Some(launch::main(args)),
        Some(arg) if arg == backstop::SUBCOMMAND => Some(backstop::main()),
        Some(arg) if arg == address::SUBCOMMAND => Some(address::main()),
        Some(arg) if arg == probe::SUBCOMMAND => Some(probe::main(args)),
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
    run_with_options(election, options, global)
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

fn run_with_options(
    election: ElectionName,
    options: Options,
    global: &GlobalArgs,
) -> CliResult<u8> {
    let output = global.output();
    let is_supervisor = std::env::var_os(ipc::SUPERVISOR_VAR).is_some();

    let fail = |(code, failure): (u8, Failure)| {
        // Low exit codes are reserved for the command.
        let exit = if failure.exit == Exit::Usage { Exit::Internal } else { failure.exit };
        output.failure(&Failure { exit, ..failure });
        Ok(code)
    };
    if !process_tree::proc_matches_namespace() {
        return fail((FAILED, foreign_proc_error()));
    }
    let own_partition = match partitions::own_partition() {
        Ok(own_partition) => own_partition.filter(|_| options.candidate.partitions.is_some()),
        Err(failure) => return fail((FAILED, failure)),
    };
    if options.if_configured
        && !is_supervisor
        && options.member.peers.is_empty()
        && !targets::is_explicit(global)
    {
        return match Settings::new(election, options, global) {
            Ok(settings) => fail(exec_command(settings)),
            Err(error) => fail(error),
        };
    }
    let settings = match Settings::new(election, options, global) {
        Ok(settings) => settings,
        Err(error) => return fail(error),
    };
    let suffix = own_partition.map(|partition| format!("/{partition}")).unwrap_or_default();
    log::set_context(&[("election", &format!("{}{suffix}", settings.election))]);
    if let Some((code, failure)) = settings.start_error.clone() {
        // The scheduler keeps trying a tick, because the script may appear.
        let is_repeat = settings.options.tick.as_ref().is_some_and(|tick| tick.has_failed_to_start);
        let exit = if is_repeat { Ok(code) } else { fail((code, failure)) };
        if !is_supervisor {
            failed_start::report(&settings, code, is_repeat);
        }
        return exit;
    }
    let settings = match own_partition {
        Some(partition) => match settings.for_partition(partition) {
            Ok(settings) => settings,
            Err(failure) => return fail((FAILED, failure)),
        },
        None => settings,
    };
    if !is_supervisor && own_partition.is_none() {
        global.warn_if_dir_ignored();
        settings.warn_if_unknown_zone();
        // The scheduler reports the quota once, for all its ticks.
        let quota_notice = settings.quota_notice.as_ref().filter(|_| !settings.options.is_cron);
        settings.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        match quota_notice {
            Some(Ok(notice)) => tracing::info!("{notice}"),
            Some(Err(warning)) => tracing::warn!("{warning}"),
            None => {}
        }
    }
    if settings.options.dry_run {
        output.data(&dry_run::render(&settings, output.json))?;
        return Ok(Exit::Success.code());
    }
    if !is_supervisor
        && own_partition.is_none()
        && settings.store.local_scope().is_some()
        && let Some(warning) = targets::ambiguity_note(&settings.election, global)
    {
        tracing::warn!("{warning}");
    }
    let partition_count = settings.options.candidate.partitions.filter(|_| own_partition.is_none());
    let result = if let Some(partitions) = partition_count {
        partitions::run(settings, partitions, output)
    } else if is_supervisor {
        supervisor::run(settings, output)
    } else {
        let manager = ServiceManager::from_env(settings.options.monitoring.notify);
        let result = manager.and_then(|manager| front::run(manager, &settings, output));
        if own_partition.is_some() && partitions::own_partition().is_err() {
            tracing::warn!("stopped the partition: the main tenure process died");
        }
        result.inspect(|code| systemd::exit_by_signal(*code))
    };
    match result {
        Ok(code) => Ok(code),
        Err(failure) => fail((FAILED, failure)),
    }
}

/// With another PID namespace's `/proc`, descendants can be neither found nor confirmed dead.
fn foreign_proc_error() -> Failure {
    Failure::new(
        Exit::Internal,
        "/proc does not show the processes of this PID namespace",
        "tenure could not find the command's children there, and would never see them exit",
        "remount it: unshare --mount-proc, or mount -t proc proc /proc in the container",
    )
}

/// Execs the command, so that one image works with and without an election.
fn exec_command(settings: Settings) -> (u8, Failure) {
    if let Some(error) = settings.start_error {
        return error;
    }
    let Some(program) = settings.program else {
        return (FAILED, Failure::usage("missing command", "", "give one after --"));
    };
    let mut command = std::process::Command::new(&program.file);
    command.arg0(&program.name).args(&program.arguments);
    let child_args = &settings.options.child;
    if child_args.clear_env {
        command.env_clear();
    }
    command.envs(child_args.env.iter().map(|(name, value)| (name, value)));
    if let Some(dir) = &child_args.cwd {
        command.current_dir(dir);
    }
    let error = command.exec();
    (launch::exit_code_for(&error), launch::start_failure(&program.file, &error))
}
