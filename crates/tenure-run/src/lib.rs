//! `tenure run`: a command that runs only while this instance leads.
//!
//! This crate is a part of the program `tenure`, and promises nobody else a stable interface.
//!
//! Four processes: the `front` that the user started, the `supervisor` that holds the lease,
//! its child the command, and the `backstop`, which acts when the others are gone. `front` says
//! why there are several of ours. `machine` decides, and is pure; the rest is the shell around
//! it.
//!
//! | this happens | and then |
//! |---|---|
//! | the front is killed | the supervisor kills everything at once, sees it dead, resigns |
//! | the front is stopped | nothing: the supervisor holds on, renews and supervises |
//! | the supervisor is killed | the command dies with it, the front kills the rest |
//! | the supervisor is stopped or stuck | deadman thread, then the front, kill before the deadline |
//! | both are killed at once | the command dies by the kernel's hand, its process group by the backstop's; a descendant that left the group lives on, unless a service manager, a container or `systemd-run --scope` ends it |
//!
//! What does not hold: a process that was made by another daemon on the command's behalf
//! (`at`, `systemd-run`, a container engine) is no descendant and is not stopped; one that runs
//! as another user cannot be killed without the right to; one in an uninterruptible sleep dies
//! when the kernel lets it, and until then leadership is kept, or the alarm is raised.
//!
//! A front that is to stand by starts the next supervisor itself when one was killed.

mod address;
mod backstop;
mod budget;
mod cgroup;
mod children;
mod claim;
mod commands;
mod connection;
mod contest;
mod deadman;
mod dry_run;
mod ear;
mod environment;
mod front;
mod health;
mod hooks;
mod http;
mod launch;
mod lease_watch;
mod link;
mod machine;
mod member;
mod notify;
mod options;
mod own_node;
mod parse;
mod predecessor;
mod preempt;
mod probe;
mod program;
mod report;
mod rivals;
mod settings;
mod share;
mod signals;
mod slate;
mod slots;
mod store;
mod supervisor;
mod systemd;
mod tree;

use std::{os::unix::process::CommandExt, process::ExitCode};

use tenure_command::{
    error::{Exit, Failure, Outcome},
    global::Global,
    log, place,
};

use crate::{machine::FAILED, settings::Settings};

pub use commands::{EXITS, Job};
pub use environment::is_inside;
pub use notify::{Manager, Notify};

/// The first thing in `main`: a job starts the program again for each of its helpers. Gives the exit
/// code when this process was one of them.
pub fn enter() -> Option<ExitCode> {
    let mut words = std::env::args_os().skip(1);
    match words.next() {
        Some(word) if word == launch::WORD => Some(launch::main(words)),
        Some(word) if word == backstop::WORD => Some(backstop::main()),
        Some(word) if word == address::WORD => Some(address::main()),
        Some(word) if word == probe::SUBCOMMAND => Some(probe::main(words)),
        Some(word) if word == ear::WORD => Some(ear::main(words)),
        _ => {
            signals::hear_of_children();
            None
        }
    }
}

/// Runs the job; gives the exit code of its command, or one of ours.
pub fn run(job: Job, global: &Global) -> Outcome<u8> {
    let ((election, options), output) = (job.into_parts(), global.output());
    // What the store refuses the supervisor tells itself.
    let is_supervisor = std::env::var_os(front::SUPERVISOR).is_some();
    log::start(global, if is_supervisor { log::WITHOUT_REFUSALS } else { "warn" });
    let told = |(code, failure): (u8, Failure)| {
        // A low number would be the command's own.
        let exit = if failure.exit == Exit::Usage { Exit::Tool } else { failure.exit };
        output.failure(&Failure { exit, ..failure });
        Ok(code)
    };
    if !tree::is_own() {
        return told((FAILED, foreign_processes()));
    }
    let held = match share::held() {
        Ok(held) => held.filter(|_| options.who.partitions.is_some()),
        Err(failure) => return told((FAILED, failure)),
    };
    if options.if_configured
        && !is_supervisor
        && options.member.peers.is_empty()
        && !place::is_named(global)
    {
        return match Settings::new(election, options, global) {
            Ok(settings) => told(become_command(settings)),
            Err(refused) => told(refused),
        };
    }
    let settings = match Settings::new(election, options, global) {
        Ok(settings) => settings,
        Err(refused) => return told(refused),
    };
    let settings = match held {
        Some(partition) => match settings.of_partition(partition) {
            Ok(settings) => settings,
            Err(failure) => return told((FAILED, failure)),
        },
        None => settings,
    };
    if !is_supervisor && held.is_none() {
        global.warn_of_idle_dir();
        settings.warn_of_unknown_zone();
        for notice in &settings.notices {
            output.talk(&format!("tenure: {}: {notice}", settings.election));
        }
    }
    if settings.options.dry_run {
        output.data(&dry_run::of(&settings, output.json))?;
        return Ok(Exit::Yes.code());
    }
    if !is_supervisor
        && held.is_none()
        && settings.store.among().is_some()
        && let Some(also) = place::also_elsewhere(&settings.election, global)
    {
        output.talk(&format!("tenure: {}: {also}", settings.election));
    }
    let shared = settings.options.who.partitions.filter(|_| held.is_none());
    let ended = if let Some(partitions) = shared {
        share::run(settings, partitions, output)
    } else if is_supervisor {
        supervisor::run(settings, output)
    } else {
        let manager = Manager::find(settings.options.outside.notify);
        let ended = manager.and_then(|manager| front::run(manager, &settings, output));
        ended.inspect(|code| systemd::exit_by_signal(*code))
    };
    match ended {
        Ok(code) => Ok(code),
        Err(failure) => told((FAILED, failure)),
    }
}

/// What the command has started could neither be found nor seen to be dead.
fn foreign_processes() -> Failure {
    Failure::new(
        Exit::Tool,
        "/proc does not show the processes of this one's namespace",
        "tenure could not find the command's children there, and would never see them end",
        "mount it anew: unshare --mount-proc, or mount -t proc proc /proc in the container",
    )
}

/// Becomes the command, so that one image serves with and without an election.
fn become_command(settings: Settings) -> (u8, Failure) {
    let Some(program) = settings.program else {
        return (FAILED, Failure::usage("there is no command to run", "", "give one after --"));
    };
    let mut command = std::process::Command::new(&program.file);
    command.arg0(&program.name).args(&program.arguments);
    let child = &settings.options.child;
    if child.clear_env {
        command.env_clear();
    }
    command.envs(child.env.iter().map(|(name, value)| (name, value)));
    if let Some(dir) = &child.cwd {
        command.current_dir(dir);
    }
    let error = command.exec();
    (launch::code_of(&error), launch::not_started(&program.file, &error))
}
