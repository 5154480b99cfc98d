//! Records a job whose command cannot be executed as a failed run. Its slot stays free.

use std::time::Duration;

use nix::sys::signal::{SigSet, Signal};
use tenure::job::driver::JobDriver;
use tenure_command::{args, error::CliResult, log::NOTICE_TARGET, runtime, store};
use tenure_core::{
    job::{Decision, JobMachine, JobSpec, Mode, RunEnd, StartError, scheduler::Progress},
    work::ExitStatus,
};
use tenure_quorum::clock;
use tokio::time::{sleep, timeout};

use crate::{
    connection,
    environment::candidate_id,
    settings::{Settings, WorkKind},
    slots::OncePer,
};

/// Hosts that can run the job go first: with `--no-wait`, they would give up while this one leads.
const START_DELAY: Duration = Duration::from_secs(2);

/// Waits for the lease for at most one ttl, and says so if a due run could not be recorded.
pub(crate) fn record(settings: &Settings, code: u8) {
    let options = &settings.options;
    let has_command = !options.command.is_empty() || options.child.shell.is_some();
    // A typo in a rerun says nothing about the job, and its author sees the error.
    let is_scheduled =
        settings.work_kind() == WorkKind::Job && settings.job.mode == Mode::Scheduled;
    if !is_scheduled || options.dry_run || !has_command {
        return;
    }
    let result = runtime::block_on(contend_and_record(settings, code));
    if let Some(reason) =
        result.unwrap_or_else(|failure| Some(format!("{}: {}", failure.message, failure.reason)))
    {
        tracing::warn!(target: NOTICE_TARGET, reason, "could not record the failed start");
    }
}

/// The failure must be recorded before its tick expires.
fn start_delay(settings: &Settings) -> Duration {
    let Some(OncePer::Schedule(schedule)) = &settings.options.candidate.once_per else {
        return START_DELAY;
    };
    let now = clock::wall_time();
    let wait = settings.options.timing.wait.unwrap_or(Duration::MAX);
    START_DELAY.min(schedule.next(now).since(now).min(wait) / 3)
}

/// Returns the reason if nothing was recorded, unless the slot is not due.
async fn contend_and_record(settings: &Settings, code: u8) -> CliResult<Option<String>> {
    let tick = settings.options.tick.as_ref();
    tick.inspect(|tick| tick.report(std::io::stdin(), Progress::Waiting));
    sleep(start_delay(settings)).await;
    // The scheduler's cancellation must not end this process while it holds the lease.
    let _ = tick.map(|_| SigSet::from(Signal::SIGUSR2).thread_block());
    let limit = settings.options.timing.wait.unwrap_or(Duration::MAX);
    let limit = limit.min(settings.budget.ttl.get().max(settings.request_timeout));
    let builder = store::candidate_builder().adaptive_ttl(args::ttl_bounds(settings.ttl_range));
    let builder = builder.drift(settings.budget.drift).timeout(settings.request_timeout);
    let Ok(connected) = timeout(limit, connection::open(settings, &builder, drop)).await else {
        return Ok(Some("the store did not respond".into()));
    };
    let (elector, _node) = connected?;
    let to_failure = |error| settings.store.to_failure(&error);
    // The scheduler tries again if the leader leaves the tick undone.
    let election = elector.election(settings.election.as_str());
    if tick.is_some()
        && let Ok(Ok(sighting)) = timeout(limit, election.leader()).await
        && sighting.view.leader().is_some()
    {
        return Ok(None);
    }
    let id = candidate_id(settings, std::process::id())?;
    let candidate = elector.candidate(settings.election.as_str(), id.as_str());
    let mut campaign = candidate.start().map_err(to_failure)?;
    let spec = JobSpec { start_failure: Some(ExitStatus::Code(code)), ..settings.job.clone() };
    let mut driver =
        JobDriver::new(elector, settings.election.clone(), JobMachine::new(spec, None));
    let reason = match timeout(limit, campaign.elected()).await {
        Err(_) => Some("another instance leads, or the store did not respond".into()),
        Ok(elected) => {
            let leadership = elected.map_err(to_failure)?;
            match driver.begin(&leadership).await {
                Decision::Wait(_) => Some("the lease was lost".into()),
                Decision::Failed(StartError::Read(error)) => Some(error.to_string()),
                _ => {
                    let recorded = driver.finish(&leadership, RunEnd::NOT_STARTED).await;
                    recorded.run.and_then(Result::err).map(|error| error.to_string())
                }
            }
        }
    };
    campaign.withdraw(settings.request_timeout).await;
    Ok(reason)
}
