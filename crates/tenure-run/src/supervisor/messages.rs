//! The supervisor's messages for work that did not run or finish.

use tenure_command::{
    error::{Exit, Failure},
    output::Output,
};
use tenure_core::job::{Mode, Skip, SkipReason, Start, StartError, Warning};
use tenure_quorum::clock;

use super::{candidacy::Candidacy, tenure::TenureState};
use crate::{
    machine::{ALARM, End, FAILED, Input, LEADER_UNKNOWN, StopCause},
    report::Event,
    settings::{
        Settings,
        options::RestartArgs,
        slots::{
            self, OncePer,
            advice::{replica_advice, rerun_flag},
        },
    },
};

/// Prints the final messages. `failure` is the error that prevented a start.
pub(super) fn print_exit_messages(
    code: u8,
    cause: Option<StopCause>,
    failure: Option<&Failure>,
    candidacy: &Candidacy,
    output: Output,
) {
    match (code, cause, candidacy.failure.as_ref().or(failure)) {
        (FAILED, _, Some(failure))
        | (LEADER_UNKNOWN, Some(StopCause::LeaderUnknown), Some(failure)) => {
            output.failure(failure);
        }
        (LEADER_UNKNOWN, Some(StopCause::LeaderUnknown), None) => {
            output.failure(&candidacy.not_elected_failure());
        }
        // Not an error: another instance is doing the work.
        (_, Some(StopCause::TimedOut), _) => tracing::info!("{}", candidacy.other_leader_message()),
        _ => {}
    }
    if let Some(text) = candidacy.vote_loss_message().filter(|_| !output.json) {
        tracing::warn!("{text}");
    }
}

/// Explains an exit with unfinished work, and what to do about it. Below, an advice of `""` means none.
/// `is_retry_cancelled` means that `tenure cron` cancelled this process while it waited for an attempt, which may
/// also be its first.
pub(super) fn early_exit_message(
    settings: &Settings,
    tenure: &TenureState,
    cause: StopCause,
    code: u8,
    is_retry_cancelled: bool,
) -> Option<(String, Option<String>)> {
    let run = tenure.run.as_ref().filter(|run| !run.slot.is_empty());
    let has_failed = run.is_some() && tenure.has_started && code != 0;
    let summary = match cause {
        StopCause::Exited if has_failed => "job failed",
        StopCause::Signal(_) if has_failed && is_retry_cancelled => "job failed",
        StopCause::Exited if settings.options.restart.restarts() => {
            return Some(("exiting: command reached --max-restarts".into(), None));
        }
        StopCause::Signal(_) if has_failed && tenure.result.is_some() => {
            "stopped by a signal after the job had finished"
        }
        StopCause::Signal(_) if has_failed => "job was interrupted",
        // Only the process of this tick exits.
        _ if settings.options.tick.is_some() => {
            &format!("job failed: {}", cause.early_exit_message()?)
        }
        _ => &format!("exiting: {}", cause.early_exit_message()?),
    };
    let RestartArgs { on_lost, lost_code, .. } = settings.options.restart;
    let is_overtaken =
        settings.options.tick.as_ref().is_some_and(|tick| clock::wall_time() >= tick.next);
    let advice = match run {
        // The alarm has its own message.
        _ if code == ALARM => return None,
        // The failure was logged with its own code, and any replica can make the retry.
        Some(_)
            if is_retry_cancelled
                && tenure.retry_at.is_some()
                && matches!(cause, StopCause::Signal(_))
                && !is_overtaken =>
        {
            return None;
        }
        // The command had ended by itself, and this instance only held the lease.
        Some(_) if tenure.result.is_some() && cause != StopCause::Exited && !is_retry_cancelled => {
            ""
        }
        // The rollback of the slot has its own message.
        Some(_) if !tenure.has_started => "start it again",
        Some(_) if tenure.retry_at.is_some() && !is_overtaken => "the next instance will retry it",
        Some(run) => {
            let advice = format!("to repeat it, add {}", rerun_flag(settings, &run.slot));
            let on_replicas = replica_advice(settings, run.attempt).filter(|_| !run.is_backfill);
            &on_replicas
                .map(|first| format!("{first}; by hand on one host, {advice}"))
                .unwrap_or(advice)
        }
        // The user configured this behaviour.
        None if tenure.run.is_some() || on_lost.is_some() || lost_code.is_some() => "",
        // The parent process starts another holder.
        None if settings.partition.is_some() => "",
        None => "use --forever to rejoin the election",
    };
    Some((summary.to_owned(), (!advice.is_empty()).then(|| advice.to_owned())))
}

/// The event and the state machine input for a slot that is not due.
pub(super) fn slot_outcome(
    settings: &Settings,
    Skip { reason, holder }: &Skip,
    taken_by_self: bool,
) -> Option<(Event, Input)> {
    let request = settings.job.slot.as_ref()?;
    let description = request.describe(holder);
    let slot = holder.slot.clone();
    let slot_token = holder.token;
    let rerun = rerun_flag(settings, if slot.is_empty() { request.name() } else { &slot });
    let once_per = &settings.options.candidate.once_per;
    let is_constant =
        matches!(once_per, Some(OncePer::Name(name)) if slots::is_constant(name.as_str()));
    let is_outdated = matches!(once_per, Some(OncePer::Name(_))) && request.precedes(&slot);
    let own_slot = is_outdated.then(|| request.name().to_owned());
    Some(match reason {
        _ if taken_by_self || *reason == SkipReason::Done => (
            Event::SlotTaken {
                slot,
                slot_token,
                taken_by_self,
                is_constant,
                own_slot,
                description,
                rerun,
            },
            if taken_by_self { Input::SlotLost } else { Input::SlotDone },
        ),
        SkipReason::Unfinished => {
            let next = replica_advice(settings, settings.job.max_attempts);
            (
                Event::SlotUndone { slot, slot_token, description, next, rerun },
                Input::SlotSuperseded,
            )
        }
        _ => {
            let later = slot;
            let slot = request.name().to_owned();
            let rerun = rerun_flag(settings, &slot);
            let unblock = slots::advice::unblock_advice(settings);
            (
                Event::SlotPassed { slot, later, slot_token, reason: *reason, rerun, unblock },
                Input::SlotSuperseded,
            )
        }
    })
}

/// The event for a run that is not the usual one.
pub(super) fn start_event(settings: &Settings, run: &Start) -> Option<Event> {
    let slot = run.slot.clone();
    Some(match run.warning.clone() {
        Some(Warning::OtherCalendar(previous)) => Event::SlotMismatch { slot, previous },
        warning if matches!(settings.job.mode, Mode::Rerun | Mode::RerunFailed) => {
            let warning = warning.filter(|_| !run.is_backfill).map(|warning| match warning {
                Warning::UnknownJob => "this store has no such job: check the name and the URL",
                _ => "it has already succeeded",
            });
            Event::Rerun { slot, backfill: run.is_backfill, warning }
        }
        Some(Warning::Repeats(holder)) => {
            Event::SlotAgain { slot: holder.slot, slot_token: holder.token, requested_slot: slot }
        }
        Some(Warning::SkipsFailedSlot(failed)) => {
            Event::SlotAdvanced { slot, rerun: rerun_flag(settings, &failed), failed }
        }
        Some(Warning::UnknownJob) | None => return None,
    })
}

/// The error for a run that must not start.
pub(super) fn start_failure(settings: &Settings, error: StartError) -> Failure {
    const NOT_TAKEN: &str = "cannot claim the slot of --once-per";
    let unavailable = |summary: &str, error, advice: &str| {
        Failure::new(Exit::Unavailable, summary, error, advice)
    };
    let nothing_to_rerun = |reason: &str, advice: &str| {
        let run_now = settings.options.run_now.as_ref();
        let advice = run_now.map_or(advice.into(), |line| format!("to run it now: {line}"));
        Failure::new(Exit::Internal, "there is no failed slot to rerun", reason, advice)
    };
    match error {
        StartError::Read(error) => unavailable(
            NOT_TAKEN,
            error,
            "nothing was recorded: once that is fixed, start it again",
        ),
        StartError::Take(error) => unavailable(
            NOT_TAKEN,
            error,
            "the slot may have been recorded anyway: once that is fixed, start it again to find out",
        ),
        StartError::Attempt(attempt, error) => unavailable(
            &format!("cannot record attempt {attempt}, so it was not started"),
            error,
            "start it again when that is fixed",
        ),
        StartError::NothingFailed(Some(slot)) => nothing_to_rerun(
            &format!("the newest slot, {slot}, is done"),
            "to backfill a missed slot, give --rerun its name, date or time",
        ),
        StartError::ForeignSlot(slot) => Failure::new(
            Exit::Internal,
            "this command line does not match the job's newest slot",
            format!("{slot} is later than its own, or has another period or time zone"),
            "use the job's own --once-per and time zone, as in 1d@Europe/Berlin; cron's TZ may differ from yours",
        ),
        StartError::OtherZone(slot) => Failure::new(
            Exit::Internal,
            "this machine's time zone differs from that of the job's earlier runs",
            format!("the last run was for {slot}, so the job would run at other times here"),
            if settings.options.is_cron {
                "name the zone in the crontab, as in CRON_TZ=Europe/Berlin; or give all machines the same TZ"
            } else {
                "name the zone on all machines, as in --once-per 1d@Europe/Berlin"
            },
        ),
        StartError::ConstantName(name) => Failure::new(
            Exit::Internal,
            format!("--once-per {name} is no period, schedule or version"),
            "as a name it would run once, and every later start would be skipped",
            "give a period such as 2w, or a schedule such as '0 3 * * mon-fri'; to run only once, give a version such as v1",
        ),
        StartError::NothingFailed(None) | StartError::CannotStart => nothing_to_rerun(
            "this store has no slot of this job",
            "check the job's name, and --url or TENURE_URL",
        ),
    }
}

/// The error for a failed promote hook.
pub(super) fn hook_failed(settings: &Settings, status: End) -> Failure {
    let hook = settings.hooks.promote.as_ref().map(|hook| hook.file.display().to_string());

    Failure::new(
        Exit::Internal,
        format!("the hook {} failed", hook.unwrap_or_default()),
        format!("it exited with {status}; the command was not started"),
        "fix the hook, or omit --on-promote",
    )
}
