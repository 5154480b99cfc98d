//! The human-readable message of each event.

use std::time::Duration;

use tenure_command::{output::time, store};
use tenure_core::job::SkipReason;

use super::Event;

impl Event {
    /// Whether the message is printed even with `--quiet`.
    pub(super) fn is_error(&self) -> bool {
        matches!(self, Self::Refused { .. } | Self::SafetyAlarm { .. } | Self::SlotPassed { .. })
            || matches!(self, Self::Lost { .. } | Self::AtRisk { .. } | Self::Exiting { .. })
            || matches!(self, Self::KillRefused { .. } | Self::SteppingAside { .. })
            || matches!(self, Self::SlotTaken { is_constant: true, .. })
            || matches!(self, Self::SlotGivenBack { reason: Some(_), .. })
            || matches!(self, Self::SlotTaken { taken_by_self: true, .. } | Self::SlotUndone { .. })
            || matches!(self, Self::SlotAdvanced { .. } | Self::SlotMismatch { .. })
            || matches!(self, Self::RunNotRecorded { .. } | Self::LeftBehind { is_job: true, .. })
            || matches!(self, Self::Rerun { warning: Some(_), .. } | Self::TickSkipped { .. })
            || matches!(self, Self::AttemptDelayed { will_wait: false, .. })
    }

    /// The message under `tenure cron`, where most starts find that another replica runs the tick.
    pub(super) fn cron_message(&self) -> Option<String> {
        match self {
            Self::ChildStarted { token, .. } => Some(format!("starts with token {token}")),
            Self::ChildExited { code: Some(0), .. } => {
                Some(String::from("the command exited with 0"))
            }
            Self::SlotMismatch { previous, .. } => Some(format!(
                "the previous run, for {previous}, had another schedule. Unless you have just edited it, \
                 give all replicas the same file and CRON_TZ"
            )),
            Self::SlotTaken { slot, rerun, .. } if slot.is_empty() => Some(format!(
                "skipped, because the schedule is new; if it was due and has not run, add {rerun}"
            )),
            Self::SlotUndone { slot_token, rerun, .. } => Some(format!(
                "the run with token {slot_token} did not succeed; to repeat it, add {rerun}"
            )),
            Self::TickSkipped { description, .. } => {
                Some(format!("skipped on this replica: {description}"))
            }
            Self::Unanswered { .. } => self.message(),
            _ => self.message().filter(|_| self.is_error()),
        }
    }

    pub(super) fn message(&self) -> Option<String> {
        Some(match self {
            Self::Unanswered { store, reason: None } => {
                format!("waits for a response from {store}")
            }
            Self::Unanswered { store, reason: Some(reason) } => {
                format!("waits for a response from {store}: {reason}")
            }
            Self::Standby { will_wait: false, .. } => return None,
            Self::Standby { has_queue: false, saw_other_leader: true, .. } => {
                String::from("waits, somebody else leads")
            }
            Self::Standby { has_queue: false, idle_reason, .. } => {
                store::waiting_message(*idle_reason)
            }
            Self::Standby { position, .. } => format!("waits, number {position} in the queue"),
            // Name the leader: two teams may have chosen the same election name.
            Self::Changed { leader: Some(leader), is_awaited: true, .. } => {
                format!("the leader is {leader}")
            }
            Self::Refused { reason } => format!("refused for now: {reason}"),
            Self::Ineligible { partitions } if partitions.is_empty() => {
                String::from("--eligible-check passes for every partition")
            }
            Self::Ineligible { partitions } => {
                format!("--eligible-check fails for partitions {}", format_ranges(partitions))
            }
            Self::VoteMissing { reason } => {
                format!("lost its vote, and is retrying: {reason}")
            }
            Self::VoteBack => String::from("has its vote again"),
            Self::Elected { token } => format!("leads with token {token}"),
            Self::AddressTaken { addresses, .. } => {
                format!("this host has {} now", addresses.join(", "))
            }
            Self::RenewFailed { remaining_ms, .. } => {
                format!("a renewal is overdue, the lease expires in {}", format_ms(*remaining_ms))
            }
            Self::ClockJump { suspended_ms, wall_ms } => format!(
                "the machine was suspended for {}, and the wall clock changed by {}{}",
                format_ms(*suspended_ms),
                if *wall_ms < 0 { "-" } else { "" },
                format_ms(wall_ms.unsigned_abs())
            ),
            Self::AtRisk { remaining_ms, .. } => format!(
                "no renewal was acknowledged, the lease expires in {}: stops the command",
                format_ms(*remaining_ms)
            ),
            Self::Retrying { attempt, max_attempts } => {
                format!("the last run did not succeed: starts attempt {attempt} of {max_attempts}")
            }
            Self::RunNotRecorded { reason } => format!("could not record this run: {reason}"),
            Self::SafetyAlarm { .. } => String::from(
                "SAFETY ALARM: the lease is over, and something that was started may still run",
            ),
            Self::HandoverAsked { .. } => String::from("is asked to hand over: stops the command"),
            Self::Handover { token } => format!("hands over (token {token})"),
            Self::Resigned { token } => format!("resigns (token {token})"),
            Self::Lost { token, reason } => format!("lost leadership (token {token}, {reason})"),
            Self::Exiting { code, exit_message: Some(explanation), .. } => {
                format!("ends with code {code}: {explanation}")
            }
            _ => return self.slot_message().or_else(|| self.process_message()),
        })
    }

    /// The message for an event of a job's slot.
    fn slot_message(&self) -> Option<String> {
        Some(match self {
            Self::SlotTaken { slot, slot_token, rerun, taken_by_self: true, .. } => format!(
                "slot {slot} was taken by this same instance (token {slot_token}), which lost \
                 leadership before its command had ended: nothing runs, here or elsewhere; \
                 {rerun} runs it"
            ),
            Self::SlotTaken { description, is_constant: true, .. } => format!(
                "{description}: nothing to do. This name never changes, so the job will not run again; \
                 to repeat it, give --once-per a duration such as 1d, or a name that increases"
            ),
            Self::SlotTaken { description, .. } => {
                format!("{description}: nothing to do")
            }
            Self::SlotUndone { description, rerun, .. } => {
                format!(
                    "{description}, and did not succeed: nothing runs now; `tenure jobs` has the result, and {rerun} repeats it"
                )
            }
            Self::SlotAgain { slot, slot_token, requested_slot } => format!(
                "runs slot {requested_slot} anyway (--again): {slot} was taken before (token {slot_token})"
            ),
            Self::SlotAdvanced { slot, failed, rerun } => format!(
                "--again takes the new slot {slot}, so its scheduled run will not run. Slot {failed} \
                 stays failed; {rerun} repeats that"
            ),
            Self::SlotMismatch { slot, previous } => format!(
                "runs slot {slot}, but the previous run was for {previous}, in another period or time \
                 zone. If the hosts differ, the job can run twice: give all of them one zone, as in 1d@UTC"
            ),
            Self::Rerun { slot, warning: Some(warning), .. } => {
                format!("runs slot {slot}, although {warning}")
            }
            Self::Rerun { slot, backfill: false, .. } => format!("reruns slot {slot}"),
            Self::Rerun { slot, .. } => {
                format!("runs the past slot {slot}; the newest slot stays as it is")
            }
            Self::AttemptDelayed { pause_ms, will_wait } => format!(
                "the last attempt failed, and the next is due in {}{}",
                format_ms(*pause_ms),
                if *will_wait { "" } else { ": does not wait that long" }
            ),
            Self::SlotPassed { later, rerun, .. } if later.is_empty() => {
                format!("it is too late to start this tick; {rerun} runs it")
            }
            Self::SlotPassed {
                slot, later, rerun, unblock, reason: SkipReason::OtherKind, ..
            } => format!(
                "slot {slot} is blocked: {later} is another kind of slot, and has succeeded. Nothing ran. \
                 To make up for a past slot, add {rerun} to the job's own line. To change the kind for \
                 good, run tenure forget, and then {unblock}"
            ),
            Self::SlotPassed {
                slot,
                later: later_slot,
                slot_token,
                unblock,
                reason: SkipReason::Blocked,
                ..
            } => format!(
                "slot {slot} is blocked: {later_slot} was taken last (token {slot_token}), by a clock \
                 that was wrong, or for another kind of slot. Nothing ran. When all clocks are right, \
                 {unblock}"
            ),
            Self::SlotPassed { slot, later: later_slot, slot_token, rerun, .. } => format!(
                "slot {slot} comes before {later_slot}, which was taken before (token {slot_token}): \
                 nothing ran, and perhaps no host ever ran it. If `tenure jobs` shows no success, {rerun} runs it"
            ),
            Self::SlotGivenBack { slot, reason: None, .. } => {
                format!("slot {slot} is free again: its command was not started")
            }
            Self::SlotGivenBack { slot, reason: Some(reason), rerun } => format!(
                "slot {slot} stays taken although its command was not started ({reason}); {} runs it",
                rerun.as_deref().unwrap_or("the next attempt")
            ),
            _ => return None,
        })
    }

    /// The message for an event of the command, a hook or a check.
    fn process_message(&self) -> Option<String> {
        Some(match self {
            Self::LeftBehind { processes, is_job, .. } => format!(
                "the command has ended and left behind {}: stopping them before releasing leadership{}",
                processes.join(", "),
                if *is_job { ". To let them finish, add --wait-children" } else { "" }
            ),
            // Report restarts at exponentially growing intervals.
            Self::Restarts { restarts, pause_ms: 0, code, .. } => format!(
                "the command ended with code {code}: starts it again (restart {restarts}), and goes on leading"
            ),
            Self::Restarts { restarts, pause_ms, code, .. }
                if restarts.is_power_of_two() || *pause_ms >= 10_000 =>
            {
                format!(
                    "the command ended with code {code}: starts it again in {} (restart {restarts}), and \
                     goes on leading",
                    format_ms(*pause_ms)
                )
            }
            Self::ChildKilled { is_drain: false, .. } => {
                String::from("killed the processes that did not stop in time")
            }
            Self::ChildKilled { is_drain: true, .. } => String::from(
                "killed the processes that did not stop in time; raise --drain-timeout to \
                     allow more time",
            ),
            Self::KillRefused { processes, .. } => format!(
                "not permitted to signal {}, which runs as another user; keeps the lease until \
                 it exits. Put sudo before tenure run, not after it",
                processes.join(", ")
            ),
            Self::SteppingAside { reason, code, pause_ms, .. } => {
                let cause = match (*reason, code) {
                    ("crash_loop", Some(code)) => {
                        format!("the command keeps exiting (code {code})")
                    }
                    ("exited", Some(code)) => format!("the run failed with code {code}"),
                    ("check_failed", _) => String::from("--check failed"),
                    ("promote_failed", _) => String::from("--on-promote failed"),
                    ("time_limit", _) => String::from("the run exceeded --time-limit"),
                    _ => String::from("the run was lost"),
                };
                let pause = format_ms(*pause_ms);
                format!("{cause}: lets another instance try, and contends again in {pause}")
            }
            Self::HookSkipped { hook, reason } => format!("did not run hook {hook}: {reason}"),
            Self::HookEnded { hook, code, signal } if *code != Some(0) => match (code, signal) {
                (Some(code), _) => format!("hook {hook} ended with code {code}"),
                (None, signal) => {
                    format!("hook {hook} was killed by signal {}", signal.unwrap_or(0))
                }
            },
            Self::CheckFailed { failures: 1 } => String::from("the health check failed once"),
            Self::CheckFailed { failures } => format!("the health check failed {failures} times"),
            _ => return None,
        })
    }
}

fn format_ms(millis: u64) -> String {
    time::span(Duration::from_millis(millis))
}

/// Formats ascending numbers as `0-3, 7`.
fn format_ranges(numbers: &[u32]) -> String {
    let ranges = numbers.chunk_by(|number, next| number + 1 == *next).map(|range| match range {
        [first, .., last] => format!("{first}-{last}"),
        _ => range[0].to_string(),
    });
    Vec::from_iter(ranges).join(", ")
}
