//! The log line of each event.

use std::time::Duration;

use tenure_command::log::{NOTICE_TARGET as NOTICE, outage};
use tenure_core::{Token, backend::StoreError, job::SkipReason};
use tracing::{debug, error, info, warn};

use super::{Event, EventLog};
use crate::machine::{End, StopCause};

const LEFT_BEHIND: &str =
    "command exited, stopping its leftover processes; --wait-children lets them finish";

impl Event {
    /// Logs the event. A tick of `tenure cron` logs only its job and its problems, and not the
    /// election, which most replicas lose.
    // One match, so that the compiler finds a forgotten event.
    #[allow(clippy::too_many_lines, clippy::match_same_arms, clippy::enum_glob_use)]
    pub(super) fn log(&self, log: &EventLog) {
        if matches!(self, Self::Elected { .. }) {
            outage::end();
        }
        let EventLog { election, tick, entry, attempt, id, scope, .. } = log;
        let _span = tracing::error_span!("event", %election, tick, entry, attempt).entered();
        let is_tick = tick.is_some();
        match self {
            // The store and the election.
            Self::Unanswered { store, reason } if outage::record(reason.is_some()) => {
                let prefix = StoreError::Unavailable { why: String::new() }.to_string();
                let reason = reason.as_ref().map(|text| text.replace(&prefix, ""));
                warn!(store, reason, "store is unavailable, retrying");
            }
            Self::Refused { reason } => {
                warn!(target: NOTICE, reason, "cannot join the election yet");
            }
            Self::Standby { will_wait, position, has_queue, saw_other_leader, idle_reason }
                if *will_wait && !is_tick =>
            {
                let note = idle_reason.filter(|_| !has_queue && !saw_other_leader);
                let position = has_queue.then_some(position);
                info!(%id, position, scope, note, "waiting for leadership");
            }
            // Name the leader: two teams may have chosen the same election name.
            Self::Changed { leader: Some(leader), leader_token, is_awaited: true } if !is_tick => {
                info!(%leader, token = leader_token.map(Token::get), "new leader observed");
            }
            Self::Ineligible { partitions } if partitions.is_empty() => {
                info!("--eligible-check passed for all partitions");
            }
            Self::Ineligible { partitions } => {
                warn!(partitions = format_ranges(partitions), "--eligible-check failed");
            }
            Self::VoteMissing { .. }
            | Self::VoteBack
            | Self::Elected { .. }
            | Self::ClockJump { .. }
            | Self::HandoverAsked { .. }
            | Self::Handover { .. }
            | Self::Resigned { .. }
            | Self::Demoting { .. }
            | Self::Retrying { .. }
            | Self::SlotAgain { .. }
                if is_tick => {}
            Self::VoteMissing { reason } => warn!(reason, "embedded node stopped voting, retrying"),
            Self::VoteBack => info!("embedded node is voting again"),
            Self::Elected { token } => {
                info!(%id, token = token.get(), scope, "acquired leadership");
            }
            Self::AddressTaken { addresses, .. } => {
                info!(addresses = addresses.join(","), "added addresses to this host");
            }
            Self::ClockJump { suspended_ms, wall_ms } => {
                warn!(suspended_ms, wall_ms, "host was suspended, or its clock was stepped");
            }
            Self::RenewFailed { remaining_ms, .. } => {
                warn!(expires_in = ?Duration::from_millis(*remaining_ms), "lease renewal is overdue");
            }
            Self::AtRisk { remaining_ms, .. } => {
                let hint = "a longer --ttl tolerates a longer outage of the store";
                let hint = log.ttl_advice.as_deref().unwrap_or(hint);
                error!(expires_in = ?Duration::from_millis(*remaining_ms), hint, "failed to renew the lease, stopping command");
            }
            Self::Lost { token, reason } => error!(token = token.get(), reason, "lost leadership"),
            Self::SafetyAlarm { .. } => {
                error!("SAFETY ALARM: the lease expired, and the command may still be running");
            }
            Self::HandoverAsked { .. } => info!("handover requested, stopping command"),
            Self::Handover { token } => info!(token = token.get(), "handing over leadership"),
            Self::Resigned { token, cause, exit } => {
                let has_exited = matches!(cause, Some(StopCause::Exited | StopCause::CrashLoop));
                let exit_code = exit.filter(|_| has_exited).map(End::code);
                let reason = cause.map(StopCause::as_str);
                info!(token = token.get(), reason, exit_code, "releasing leadership");
            }
            Self::SteppingAside { reason, code, pause_ms, .. } => {
                use StopCause::*;
                let (message, code) = match reason {
                    CrashLoop => ("command is in a crash loop, stepping down", *code),
                    CheckFailed => ("health check failed, stepping down", None),
                    PromoteFailed => ("--on-promote failed, stepping down", None),
                    Exited => ("job failed, will retry", *code),
                    TimeLimit => ("job exceeded --time-limit, will retry", None),
                    Lost | AtRisk | StartFailed(_) | Signal(_) | FrontGone | Handover
                    | AddressLost | Ineligible | Failed | TimedOut | LeaderUnknown | SlotDone
                    | SlotLost | SlotSuperseded => ("job lost its lease, will retry", None),
                };
                error!(code, backoff = ?Duration::from_millis(*pause_ms), "{message}");
            }

            // The command and its hooks.
            Self::ChildStarted { token, .. } if is_tick => {
                info!(token = token.get(), "job started");
            }
            Self::ChildStarted { child, .. } => debug!(pid = child, "command started"),
            Self::ChildExited { code, signal, was_stopped: true, .. } if is_tick => {
                warn!(code, signal, "job was stopped");
            }
            Self::ChildExited { code: Some(0), .. } if is_tick => info!(code = 0, "job finished"),
            Self::Demoting { reason, .. } => debug!(reason = reason.as_str(), "stopping command"),
            Self::LeftBehind { processes, is_job: true, .. } => {
                warn!(target: NOTICE, processes = processes.join(", "), "{LEFT_BEHIND}");
            }
            Self::LeftBehind { processes, .. } => {
                warn!(processes = processes.join(", "), "{LEFT_BEHIND}");
            }
            // With a delay under 10 s, log only restarts 1, 2, 4, 8 and so on. Always log an immediate one.
            Self::Restarts { restarts, pause_ms, code, needs_check, .. }
                if restarts.is_power_of_two() || !(1..10_000).contains(pause_ms) =>
            {
                let delay = Duration::from_millis(*pause_ms);
                let condition = if *needs_check { " if --eligible-check passes" } else { "" };
                warn!(code, ?delay, restarts, "command exited, restarting{condition}");
            }
            Self::ChildKilled { cause, .. } => {
                let reason = match cause {
                    Some(StopCause::FrontGone) => "the main tenure process died",
                    Some(StopCause::Lost) => "leadership was lost",
                    Some(cause) if cause.is_orderly() => {
                        "it did not stop in time; see --drain-timeout"
                    }
                    Some(_) | None => "it did not stop in time",
                };
                warn!("killed the command: {reason}");
            }
            Self::KillRefused { processes, .. } => error!(
                processes = processes.join(", "),
                "not permitted to signal another user's process, keeping the lease until it exits; put sudo before tenure run"
            ),
            Self::HookSkipped { hook, reason } => warn!(hook, reason, "skipped hook"),
            Self::HookEnded { hook, code, signal } if *code != Some(0) => {
                warn!(hook, code, signal, "hook failed");
            }
            Self::CheckFailed { failures, error } => warn!(failures, "health check {error}"),
            Self::Exiting { code, exit_message: Some((summary, next)), .. } => {
                error!(code, next, "{summary}");
            }
            Self::Exiting { code: code @ 1.., reason: StopCause::Exited, .. } if !is_tick => {
                warn!(code, "command failed");
            }

            // A job's slot.
            Self::SlotTaken { slot, rerun, .. } if is_tick && slot.is_empty() => {
                info!(rerun, "skipping catch-up run: the job is new");
            }
            Self::SlotTaken { slot, rerun, taken_by_self: true, .. } => {
                error!(
                    slot,
                    rerun, "job is incomplete: this instance lost leadership while it ran"
                );
            }
            Self::SlotTaken { slot: latest, own_slot: Some(slot), .. } => {
                warn!(target: NOTICE, slot, latest, "skipping run: this slot has succeeded, but a later one was already claimed");
            }
            Self::SlotTaken { description, is_constant: true, .. } => {
                warn!(target: NOTICE, "skipping run: {description}; this name never changes, so give --once-per a duration such as 1d, or a name that increases");
            }
            Self::SlotTaken { description, .. } if !is_tick => info!("skipping run: {description}"),
            Self::SlotUndone { description, next, rerun, .. } => {
                warn!(target: NOTICE, next, rerun, detail = description, "skipping run: an earlier run did not succeed");
            }
            Self::SlotAgain { slot, requested_slot, .. } => {
                info!(slot = requested_slot, latest = slot, "running slot again (--again)");
            }
            Self::SlotAdvanced { slot, failed, rerun } => {
                warn!(target: NOTICE, slot, failed, rerun, "--again claimed a new slot, so its scheduled run will be skipped; the failed slot stays failed");
            }
            Self::SlotMismatch { previous, .. } if is_tick => {
                warn!(target: NOTICE, previous, "schedule differs from the previous run; unless you edited it, give all replicas the same file and tzdata, and reload them");
            }
            Self::SlotMismatch { slot, previous } => {
                warn!(target: NOTICE, slot, previous, "previous run had another period or time zone; unless you changed it, give all hosts the same --once-per and tzdata");
            }
            Self::SlotOvertaken { slot, leader: None, rerun } => {
                error!(slot, rerun, "skipping run: the job is paused, and a later slot has begun");
            }
            Self::SlotOvertaken { slot, leader: Some(leader), rerun } => {
                error!(slot, %leader, rerun, "skipping run: an earlier run has not ended, and a later slot has begun");
            }
            Self::SlotPassed { slot, later, rerun, unblock, reason, .. } => {
                let (reason, next) = match reason {
                    _ if later.is_empty() => ("it is too late to start this tick", None),
                    SkipReason::OtherKind => (
                        "blocked by another kind of slot",
                        Some(format!("to change the kind, run tenure forget, and then {unblock}")),
                    ),
                    SkipReason::Blocked => (
                        "blocked by a slot in the future, or of another kind",
                        Some(format!("when all clocks are right, {unblock}")),
                    ),
                    SkipReason::Done | SkipReason::Unfinished | SkipReason::Superseded => {
                        ("a later slot was already claimed", None)
                    }
                };
                let latest = Some(later).filter(|slot| !slot.is_empty());
                error!(slot, latest, rerun, next, "skipping run: {reason}");
            }
            Self::SlotGivenBack { slot, reason: Some(reason), rerun } => {
                error!(
                    slot,
                    reason, rerun, "could not release a slot whose command was not started"
                );
            }
            Self::SlotGivenBack { slot, .. } if !is_tick => {
                info!(slot, "released slot: the command was not started");
            }
            Self::Rerun { slot, warning: Some(warning), .. } => {
                warn!(target: NOTICE, slot, "running slot although {warning}");
            }
            Self::Rerun { slot, backfill, .. } if !is_tick => {
                info!(slot, backfill, "rerunning slot");
            }
            Self::Retrying { max_attempts, .. } => info!(max_attempts, "retrying failed job"),
            Self::AttemptDelayed { pause_ms, will_wait: false } => {
                warn!(target: NOTICE, due_in = ?Duration::from_millis(*pause_ms), "skipping run: the next attempt is not due yet");
            }
            Self::AttemptDelayed { pause_ms, .. } if !is_tick => {
                info!(delay = ?Duration::from_millis(*pause_ms), "last attempt failed, waiting to retry");
            }
            Self::TickSkipped { description, .. } => {
                warn!(target: NOTICE, reason = description, "skipping tick on this replica");
            }
            Self::RunNotRecorded { reason } => error!(reason, "could not record this run"),

            // These have a line only in the cases above, if at all.
            Self::Campaigning
            | Self::Renewed { .. }
            | Self::Promoted { .. }
            | Self::Demoted { .. } => {}
            Self::Unanswered { .. } | Self::Standby { .. } | Self::Changed { .. } => {}
            Self::ChildExited { .. } | Self::Restarts { .. } | Self::HookEnded { .. } => {}
            Self::Exiting { .. } | Self::SlotTaken { .. } | Self::SlotGivenBack { .. } => {}
            Self::Rerun { .. } | Self::AttemptDelayed { .. } | Self::Notice { .. } => {}
        }
    }
}

/// Formats ascending numbers as `0-3,7`.
fn format_ranges(numbers: &[u32]) -> String {
    let ranges = numbers.chunk_by(|number, next| number + 1 == *next).map(|range| match range {
        [first, .., last] => format!("{first}-{last}"),
        _ => range[0].to_string(),
    });
    Vec::from_iter(ranges).join(",")
}
