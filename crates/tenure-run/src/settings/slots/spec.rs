//! Turns the flags of a job into the configuration of the [job machine](tenure_core::job).

use std::time::Duration;

use tenure_command::{
    args,
    error::{CliResult, Failure},
    name::host_name,
};
use tenure_core::{
    WallTime,
    job::{JobSpec, Mode, SlotRequest},
};

use super::{OncePer, name};
use crate::settings::options::Options;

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
        (Some(OncePer::Name(name)), _) => {
            let request = SlotRequest::named(name.as_str()).map_err(invalid)?;
            Some(request.only_if_known(name::is_constant(name.as_str())))
        }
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
