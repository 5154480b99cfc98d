//! Turns the flags of a job into the configuration of the [job machine](tenure_core::job).

mod name;
mod parse;
#[cfg(test)]
mod tests;
mod zone;

use std::{ffi::OsStr, time::Duration};

use nix::unistd::{Uid, User};
use tenure_command::{
    args,
    error::{CliResult, Failure},
    name::host_name,
};
use tenure_core::{
    CandidateId, WallTime,
    job::{JobSpec, Mode, SlotRequest},
    work::Deadline,
};

pub(crate) use name::is_constant;
pub(crate) use parse::{OncePer, once_per};
pub(crate) use zone::Zone;

use crate::{options::Options, settings::Settings};

/// The job of these flags, without its owner. The start time selects the slot, not the time of the
/// election.
pub(crate) fn job_spec(options: &Options, started_at: WallTime) -> CliResult<JobSpec> {
    let Options { candidate, job, restart, timing, .. } = options;
    let invalid = |reason| {
        Failure::usage(
            "cannot run that slot",
            reason,
            "list the recent slots with: tenure jobs NAME",
        )
    };
    let mut slot = match (&candidate.once_per, candidate.at_most_every) {
        (Some(OncePer::Name(name)), _) => Some(SlotRequest::named(name.as_str()).map_err(invalid)?),
        (Some(OncePer::Period(length, zone)), _) => {
            let max_wait =
                if timing.no_wait { Duration::ZERO } else { timing.wait.unwrap_or(Duration::MAX) };
            Some(SlotRequest::period(*length, zone.calendar(), started_at).with_max_wait(max_wait))
        }
        (Some(OncePer::Schedule(schedule)), _) => {
            let scheduled = options.tick.as_ref().map(|tick| tick.request.clone());
            scheduled.or_else(|| Some(SlotRequest::tick(schedule.clone(), started_at)))
        }
        (None, interval) => interval.map(|length| SlotRequest::min_interval(length, started_at)),
    };
    let (mode, flag) = match &job.rerun {
        Some(Some(_)) => (Mode::Rerun, Some("--rerun")),
        Some(None) => (Mode::RerunFailed, Some("--rerun")),
        None if candidate.again => (Mode::Again, Some("--again")),
        None => (Mode::Scheduled, None),
    };
    if let (None, Some(flag)) = (&slot, flag) {
        return Err(Failure::usage(
            format!("{flag} needs --once-per or --at-most-every"),
            "without them the command runs each time, and has no slot to repeat",
            "add it to the job's own command line",
        ));
    }
    if let (Some(slot), Some(Some(text))) = (&mut slot, &job.rerun) {
        let text = args::trimmed(text);
        name::check(text, |_| false).map_err(invalid)?;
        *slot = slot.select(text).map_err(invalid)?;
    }
    Ok(JobSpec {
        slot,
        mode,
        max_attempts: job.attempts,
        backoff: restart.backoff,
        deadline: job.expect_every.unwrap_or_default(),
        host: host_name(),
        ..JobSpec::default()
    })
}

/// Parses the value of `--expect-every`.
pub(crate) fn deadline(text: &str) -> Result<Deadline, String> {
    if args::trimmed(text).eq_ignore_ascii_case("never") {
        return Ok(Deadline::Never);
    }
    args::positive_duration(text).map(Deadline::Every)
}

/// Describes who takes a slot: the candidate, its user and the program.
pub(crate) fn owner_label(candidate: &CandidateId, program: Option<&OsStr>) -> String {
    let user = User::from_uid(Uid::effective()).ok().flatten();
    let user = user.map_or_else(|| Uid::effective().to_string(), |user| user.name);
    let program = program.map(OsStr::to_string_lossy).unwrap_or_default();
    format!("{candidate}, user {user}, {program}")
}

/// How to replace a slot that blocks the job. `tenure cron` has no `--again`, so an empty run moves
/// the slot to the present, whatever the schedule. Forgetting the job then removes that run, and the
/// ticks that a wrong clock reported as missed.
pub(crate) fn unblock_advice(Settings { options, election, .. }: &Settings) -> String {
    if !options.is_cron {
        return String::from("run this line once with --again");
    }
    format!(
        "run this on the same store: \
         tenure run {election} --once-per 1s --again -- true && tenure forget {election} --yes"
    )
}

/// The flag that reruns this slot, quoted for a shell.
pub(crate) fn rerun_flag(settings: &Settings, slot: &str) -> String {
    let Settings { job, options, election, .. } = settings;
    let name =
        job.slot.as_ref().map_or_else(|| slot.to_owned(), |request| request.short_name(slot));
    if options.is_cron {
        return format!("--rerun {election} {name}");
    }
    let is_plain = |character: char| character.is_alphanumeric() || "._-+:/@,=".contains(character);
    if name.chars().all(is_plain) && !name.starts_with('-') {
        return format!("--rerun {name}");
    }
    format!("--rerun='{}'", name.replace('\'', r"'\''"))
}
