//! Runs `--ready-check` for `--partitions`: an instance that is not ready takes no partitions.

use rustix::process::Signal;
use tenure_command::error::CliResult;
use tenure_core::CandidateId;
use tokio::{
    process::Command,
    time::{Instant, sleep_until, timeout_at},
};

use crate::{
    children,
    environment::HookContext,
    health::NOT_READY,
    hooks::Hook,
    report::{Event, EventLog},
    settings::Settings,
    signals,
};

/// Waits until `--ready-check` succeeds. Each partition's process runs the check too, but that is
/// too late: once this instance has joined the group, other instances hand over partitions that
/// would then have no leader.
///
/// Cancel safety: a running check is killed.
pub(super) async fn wait(
    settings: &Settings,
    id: &CandidateId,
    event_log: &mut EventLog,
) -> CliResult<()> {
    // The check may expect `$TENURE_PARTITION` to be set.
    let settings = settings.clone().for_partition(0)?;
    let Some(check) = &settings.hooks.ready_check else { return Ok(()) };
    let mut reported = false;
    loop {
        let next_check_at = Instant::now() + settings.options.health.check_interval;
        if run_check(&settings, id, check, next_check_at, event_log.prints_text && !reported).await
        {
            return Ok(());
        }
        if !std::mem::replace(&mut reported, true) {
            event_log.emit(&Event::Refused { reason: String::from(NOT_READY) });
        }
        sleep_until(next_check_at).await;
    }
}

async fn run_check(
    settings: &Settings,
    id: &CandidateId,
    check: &Hook,
    deadline: Instant,
    explains_failure: bool,
) -> bool {
    let context = HookContext {
        event: "check",
        is_leader: false,
        election: settings.election.clone(),
        token: None,
        leader: None,
        previous_leader: None,
        reason: None,
        attempt: None,
        exit_code: None,
        explains_failure,
    };
    let setup = (None, signals::current_mask());
    let command = children::hook_command(settings, id, check, &context, setup);
    let child = command.and_then(|command| Command::from(command).kill_on_drop(true).spawn());
    // A check that cannot start has failed.
    let Ok(mut child) = child else { return false };
    let result = timeout_at(deadline, child.wait()).await;
    if let (Err(_), Some(pid)) = (&result, child.id()) {
        children::signal_group(pid, Signal::KILL);
    }
    matches!(result, Ok(Ok(status)) if status.success())
}
