//! The start of each process of `tenure run`: checks the options, and selects the process's role.

mod dry_run;
mod failed_start;

use std::os::unix::process::CommandExt;

use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    log, targets,
};
use tenure_core::ElectionName;

use crate::{
    front, ipc,
    machine::FAILED,
    partitions,
    process::{
        launch,
        notify::{Notify, ServiceManager},
        systemd, tree,
    },
    settings::{Settings, WorkKind, options::Options},
    supervisor,
};

/// The user starts the front process, which starts the supervisor. With `--partitions`, the user starts a
/// coordinator instead, which starts a front process for each partition.
///
/// All of them have the same command line and get here. Environment variables tell them apart (`is_supervisor`,
/// `own_partition`), so that only the first of them prints the warnings.
pub(crate) fn run_with_options(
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
    if !tree::proc_matches_namespace() {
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
    let missing_store =
        targets::require_named_store(global).err().filter(|_| options.member.peers.is_empty());
    // Mistakes in the flags are reported first.
    let settings = match Settings::new(election, options, global) {
        Ok(settings) => settings,
        Err(error) => return fail(error),
    };
    match missing_store {
        Some(failure) if settings.options.dry_run => {
            tracing::warn!("would be refused here: {}; set TENURE_URL", failure.message);
        }
        Some(failure) => return fail((FAILED, failure)),
        None => {}
    }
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
            Ok(settings) => Settings { predecessor: partitions::predecessor(), ..settings },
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
        partitions::connections::check_for_dry_run(&settings);
        output.data(&dry_run::render(&settings, output.json))?;
        return Ok(Exit::Success.code());
    }
    if !is_supervisor && own_partition.is_none() && settings.store.local_scope().is_some() {
        match targets::ambiguity_note(&settings.election, global) {
            Some(warning) => tracing::warn!("{warning}"),
            // The scheduler gives the hint once, for all its ticks.
            None if settings.options.is_cron => {}
            None => targets::log_local_cluster_hint(global),
        }
    }
    let partition_count = settings.options.candidate.partitions.filter(|_| own_partition.is_none());
    let result = if let Some(partitions) = partition_count {
        partitions::run(settings, partitions, output)
    } else if is_supervisor {
        supervisor::run(settings, output)
    } else {
        let manager = ServiceManager::from_env(notify_mode(&settings));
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

/// Whether to notify systemd. If a unit's main process is another program, a lock or job that it runs is only
/// one of its steps, and must not report the unit as ready. A service does report that, because the main
/// process is then taken for its wrapper script.
fn notify_mode(settings: &Settings) -> Notify {
    let is_step = settings.work_kind() != WorkKind::Service
        && systemd::has_other_main_process(std::process::id());
    match settings.options.monitoring.notify {
        Notify::Auto if is_step => Notify::Off,
        mode => mode,
    }
}

/// With another PID namespace's `/proc`, descendants can be neither found nor confirmed dead.
pub(crate) fn foreign_proc_error() -> Failure {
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
