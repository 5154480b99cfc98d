//! Identifies a state of the machine regardless of the absolute time, which makes the number of
//! states finite. A new field or phase does not compile until it is listed here.

use std::{mem::discriminant, time::Duration};

use tenure_core::Moment;
use tenure_explore::fingerprint_hash;

use super::model::TICK;
use crate::machine::{
    End, OnExit, Phase, StateMachine, StopCause, TenureRun, restart::Failures, stop::Stop,
};

/// Larger numbers of consecutive failures are merged. Must not be below `CRASH_LOOP_THRESHOLD`.
const MAX_CONSECUTIVE_FAILURES: u32 = 3;

/// Times become distances from `now`. Distances and counters are capped at the largest value that
/// the machine compares them with.
pub(super) fn fingerprint(machine: &StateMachine, now: Moment) -> u64 {
    let StateMachine {
        config,
        phase,
        wait_started_at,
        deadline,
        has_processes,
        stop: Stop { workers_at, last_kill_at, kill_count },
        was_killed,
        alarm_raised,
        has_other_leader,
        has_store_answered,
        has_older_hook,
        awaits_check,
        exit_request,
        first_signal_at,
        stays_queued,
        tenure:
            TenureRun {
                cause,
                work_started,
                started_at,
                exit_status,
                ran_stably,
                restarts,
                has_finished,
            },
        // The ignored fields are only displayed.
        failures:
            Failures {
                recent,
                has_stepped_aside,
                skips_backoff,
                delay,
                consecutive: _,
                last: _,
                restarts: _,
                last_exit: _,
            },
        work,
        failed_attempt_code,
        effects,
    } = machine;
    assert!(effects.is_empty(), "effects are executed before the next step");
    let remaining = |at: Moment| at.as_nanos().saturating_sub(now.as_nanos());
    let age = |at: Moment, cap: Duration| now.since(at).min(cap).as_secs();
    let phase_timer = match *phase {
        Phase::Promoting { until }
        | Phase::Delaying { until }
        | Phase::RestartPending { until }
        | Phase::Stopping { until }
        | Phase::Demoting { until }
        | Phase::BackingOff { until } => remaining(until),
        Phase::Running => {
            let cap = config.recovered_after.max(config.backoff.1 + TICK);
            // Every start sets `started_at`, and no other phase reads it.
            age(*started_at, cap.max(config.time_limit.unwrap_or_default()))
        }
        Phase::Preparing
        | Phase::Ineligible
        | Phase::Campaigning
        | Phase::Elected
        | Phase::Holding
        | Phase::Releasing
        | Phase::Done => 0,
    };
    let (max_restarts, max_consecutive) = match config.on_exit {
        OnExit::Restart { max_restarts: Some(max_restarts) } => (max_restarts, 0),
        OnExit::Restart { max_restarts: None } => (0, MAX_CONSECUTIVE_FAILURES),
        OnExit::Resign | OnExit::Hold => (0, 0),
    };
    let times = (
        phase_timer,
        deadline.map(remaining),
        workers_at.filter(|_| machine.is_stopping_softly()).map(remaining),
        age(*wait_started_at, config.wait_timeout.unwrap_or_default() + config.answer_margin),
        // The interval between kills and the signal debounce are shorter than a tick.
        last_kill_at.map(|at| age(at, TICK)),
        first_signal_at.map(|at| age(at, TICK)),
        delay.as_secs(),
    );
    let counters = [
        (*kill_count).min(1),
        (*restarts).min(max_restarts),
        (*recent).min(max_consecutive.max(u32::from(config.is_forever || config.has_checks))),
    ];
    // Only the restart after this stop reads it.
    let skips_backoff = *skips_backoff
        && config.first_restart_delay.is_some()
        && *cause == Some(StopCause::Exited)
        && matches!(phase, Phase::Stopping { .. });
    let flags = [
        has_stepped_aside,
        &skips_backoff,
        has_processes,
        was_killed,
        alarm_raised,
        has_other_leader,
        has_store_answered,
        has_older_hook,
        awaits_check,
        work_started,
        stays_queued,
        ran_stably,
        has_finished,
    ];
    let outcome = (cause, exit_request, exit_status.map(End::code), failed_attempt_code);
    fingerprint_hash(&(discriminant(phase), work, times, counters, flags, outcome))
}
