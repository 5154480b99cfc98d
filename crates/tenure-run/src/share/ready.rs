//! An instance that is not ready takes no share.

use rustix::process::Signal;
use tenure_command::error::Outcome;
use tenure_core::CandidateId;
use tokio::{
    process::Command,
    time::{Instant, sleep_until, timeout_at},
};

use crate::{
    children,
    environment::Occasion,
    health::NOT_READY,
    hooks::Hook,
    report::{Event, Report},
    settings::Settings,
    signals,
};

/// Waits until `--ready-check` succeeds. Each partition is held by a process that asks it, too, but
/// with a seat others would have handed them over by then, and nobody would lead them.
///
/// Cancel safety: a check that runs is killed.
pub(super) async fn wait(
    settings: &Settings,
    id: &CandidateId,
    report: &mut Report,
) -> Outcome<()> {
    // A check that looks for `$TENURE_PARTITION` finds one.
    let settings = settings.clone().of_partition(0)?;
    let Some(check) = &settings.hooks.ready_check else { return Ok(()) };
    let mut told = false;
    loop {
        let next = Instant::now() + settings.options.health.check_interval;
        if succeeds(&settings, id, check, next).await {
            return Ok(());
        }
        if !std::mem::replace(&mut told, true) {
            report.tell(&Event::Refused { reason: String::from(NOT_READY) });
        }
        sleep_until(next).await;
    }
}

async fn succeeds(settings: &Settings, id: &CandidateId, check: &Hook, until: Instant) -> bool {
    let occasion = Occasion {
        event: "check",
        leads: false,
        election: settings.election.clone(),
        token: None,
        leader: None,
        previous: None,
        reason: None,
        attempt: None,
        exit_code: None,
    };
    let ground = (None, signals::blocked_now());
    let command = children::hook_command(settings, id, check, &occasion, ground);
    let child = command.and_then(|command| Command::from(command).kill_on_drop(true).spawn());
    // What cannot be checked is not well.
    let Ok(mut child) = child else { return false };
    let ended = timeout_at(until, child.wait()).await;
    if let (Err(_), Some(process)) = (&ended, child.id()) {
        children::signal_group(process, Signal::KILL);
    }
    matches!(ended, Ok(Ok(status)) if status.success())
}
