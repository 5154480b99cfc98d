//! Records a job that cannot start as a failed run. Its slot stays free.
//!
//! Only a leader may write the record. So this process lets the other hosts go first, contends,
//! records the failure and withdraws. Then it calls `--on-failure`, once for each slot.

use std::{io, time::Duration};

use nix::sys::signal::{SigSet, Signal};
use tenure::{Leadership, internal::JobDriver};
use tenure_command::{args, error::CliResult, log::NOTICE_TARGET, runtime, store};
use tenure_core::{
    job::{Decision, JobMachine, JobSpec, Mode, RunEnd, StartError, scheduler::Progress},
    work::{ExitStatus, Job, Run, RunReason, RunResult},
};
use tenure_quorum::clock;
use tokio::time::{sleep, timeout};

use crate::{
    children::{
        self,
        environment::{FAILURE_EVENT, HookContext, candidate_id},
        output_labels,
    },
    machine::StopCause,
    process::signals,
    settings::{Settings, WorkKind, slots::OncePer},
    store::connection,
};

/// How long to wait before contending, so that a host that can run the job wins. With `--no-wait`, that host
/// would give up if it found this one leading.
const START_DELAY: Duration = Duration::from_secs(2);
const HOOK_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What became of a failed start.
enum Outcome {
    /// It is this host's first failed start for the slot.
    Recorded,
    /// The slot is not due, another instance has it, or the failure was known.
    NothingNew,
    /// For example, the store has refused a changed password. `--on-failure` is called anyway.
    NotRecorded(String),
}

/// Records the failure, waiting for the lease for at most one ttl, and calls `--on-failure`.
/// `is_repeat` means that an earlier start has reported it.
pub(crate) fn report(settings: &Settings, code: u8, is_repeat: bool) {
    let options = &settings.options;
    let has_command = !options.command.is_empty() || options.child.shell.is_some();
    // A typo in a rerun says nothing about the job, and its author sees the error.
    let is_scheduled =
        settings.work_kind() == WorkKind::Job && settings.job.mode == Mode::Scheduled;
    if !is_scheduled || options.dry_run || !has_command {
        return;
    }
    let signal_mask = signals::current_mask();
    let outcome = runtime::block_on(contend_and_record(settings, code)).unwrap_or_else(|failure| {
        Outcome::NotRecorded(format!("{}: {}", failure.message, failure.reason))
    });
    if is_repeat {
        return;
    }
    match outcome {
        Outcome::NothingNew => return,
        Outcome::Recorded => {}
        Outcome::NotRecorded(reason) => {
            tracing::warn!(target: NOTICE_TARGET, reason, "could not record the failed start");
        }
    }
    if let Err(error) = run_hook(settings, code, signal_mask) {
        tracing::warn!(hook = FAILURE_EVENT, %error, "hook failed");
    }
}

/// Runs `--on-failure` directly, because a start that fails has no supervisor.
fn run_hook(settings: &Settings, code: u8, signal_mask: u64) -> io::Result<()> {
    let Some(hook) = &settings.hooks.failure else { return Ok(()) };
    let id =
        candidate_id(settings, std::process::id()).map_err(|it| io::Error::other(it.reason))?;
    let context = HookContext::new(FAILURE_EVENT, settings.election.clone());
    let context = HookContext { reason: Some(StopCause::StartFailed(code).as_str()), ..context };
    let context = context.into_failure(RunResult::Failed(Some(ExitStatus::Code(code))));
    let mut command = children::hook_command(settings, &id, hook, &context, (None, signal_mask))?;
    let mut child = if settings.options.child.label_output {
        output_labels::spawn(&mut command, Some(FAILURE_EVENT), false)?
    } else {
        command.spawn()?
    };
    let deadline = clock::moment() + settings.options.hooks.hook_timeout;
    while child.try_wait()?.is_none() {
        if clock::moment() >= deadline {
            children::signal_group(child.id(), rustix::process::Signal::KILL);
            return Err(io::ErrorKind::TimedOut.into());
        }
        std::thread::sleep(HOOK_POLL_INTERVAL);
    }
    output_labels::flush();
    let status = child.wait()?;
    if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
}

/// [`START_DELAY`], or less for a frequent job, whose failure must be recorded before its tick expires.
fn start_delay(settings: &Settings) -> Duration {
    let Some(OncePer::Schedule(schedule)) = &settings.options.candidate.once_per else {
        return START_DELAY;
    };
    let now = clock::wall_time();
    let wait = settings.options.timing.wait.unwrap_or(Duration::MAX);
    START_DELAY.min(schedule.next(now).since(now).min(wait) / 3)
}

/// Until this returns, `tenure cron` can cancel the start.
async fn wait_for_other_hosts(settings: &Settings) {
    let delay = sleep(start_delay(settings));
    let Some(tick) = &settings.options.tick else { return delay.await };
    tick.report(io::stdin(), Progress::Waiting);
    delay.await;
    // The scheduler's cancellation must not end this process while it holds the lease.
    let _ = SigSet::from(Signal::SIGUSR2).thread_block();
}

async fn contend_and_record(settings: &Settings, code: u8) -> CliResult<Outcome> {
    wait_for_other_hosts(settings).await;
    let limit = settings.options.timing.wait.unwrap_or(Duration::MAX);
    let limit = limit.min(settings.ttl_range.min_ttl().get().max(settings.request_timeout));
    let builder = store::candidate_builder().adaptive_ttl(args::ttl_bounds(settings.ttl_range));
    let builder = builder.drift(settings.budget.drift).timeout(settings.request_timeout);
    let Ok(connected) = timeout(limit, connection::open(settings, &builder, drop)).await else {
        return Ok(Outcome::NotRecorded("the store did not respond".into()));
    };
    let (elector, _node) = connected?;
    let to_failure = |error| settings.store.to_failure(&error);
    // The scheduler tries again if the leader leaves the tick undone.
    let election = elector.election(settings.election.as_str());
    if settings.options.tick.is_some()
        && let Ok(Ok(observation)) = timeout(limit, election.leader()).await
        && observation.view.leader().is_some()
    {
        return Ok(Outcome::NothingNew);
    }
    let job = timeout(limit, elector.job(settings.election.as_str())).await;
    let is_known = matches!(job, Ok(Ok(Some(job))) if has_failed_start(&job, &settings.job));
    let id = candidate_id(settings, std::process::id())?;
    let candidate = elector.candidate(settings.election.as_str(), id.as_str());
    let mut campaign = candidate.start().map_err(to_failure)?;
    let spec = JobSpec { start_failure: Some(ExitStatus::Code(code)), ..settings.job.clone() };
    let mut driver =
        JobDriver::new(elector, settings.election.clone(), JobMachine::new(spec, None));
    let outcome = match timeout(limit, campaign.elected()).await {
        Err(_) => {
            Outcome::NotRecorded("another instance leads, or the store did not respond".into())
        }
        Ok(elected) => record(&mut driver, &elected.map_err(to_failure)?, is_known).await,
    };
    campaign.withdraw(settings.request_timeout).await;
    Ok(outcome)
}

/// Records a run that ends without having started. `is_known` means that this host has already recorded a
/// failed start for the slot.
async fn record(driver: &mut JobDriver, leadership: &Leadership, is_known: bool) -> Outcome {
    match driver.begin(leadership).await {
        Decision::Wait(_) => Outcome::NotRecorded("the lease was lost".into()),
        Decision::Failed(StartError::Read(error)) => Outcome::NotRecorded(error.to_string()),
        _ => match driver.finish(leadership, RunEnd::NOT_STARTED).await.run {
            Some(Err(error)) => Outcome::NotRecorded(error.to_string()),
            Some(Ok(())) if !is_known => Outcome::Recorded,
            _ => Outcome::NothingNew,
        },
    }
}

/// Whether this host has recorded a failed start for the same slot.
fn has_failed_start(job: &Job, spec: &JobSpec) -> bool {
    let is_same_slot =
        |run: &Run| spec.slot.as_ref().is_some_and(|it| it.name() == run.slot.as_str());
    job.runs().iter().any(|run| {
        run.reason == Some(RunReason::StartFailed)
            && run.host.as_str() == spec.host
            && is_same_slot(run)
    })
}
