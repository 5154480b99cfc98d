//! Jobs: work that runs once for each name or period, on one of the hosts that start it.
//!
//! They share the records of `tenure cron`, so `tenure jobs` and the alerts cover them.
//!
//! # On a schedule
//! Every instance calls [`JobBuilder::spawn`], and one of them runs each tick. With the feature
//! `cron`, `once_per_tick("0 3 * * *")` takes the place of the period.
//!
//! ```
//! use std::time::Duration;
//! use tenure::{Elector, Error};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Error> {
//! let elector = Elector::builder().connect_in_background("mem://ticks").await?;
//! let job = elector.candidate("cleanup", "host-a").job().once_per(Duration::from_secs(3600));
//! let cleanup = job.attempts(3).spawn(|run| async move {
//!     println!("cleanup for {} under token {}", run.slot, run.lead.check()?);
//!     Ok::<_, Error>(())
//! })?;
//! // Serve requests until shutdown.
//! cleanup.stop().await; // lets a run finish
//! # Ok(())
//! # }
//! ```
//!
//! # When something else starts it
//! [`JobBuilder::run`] follows the rules of `tenure run --once-per`: it runs the job now, if it is
//! due.
//!
//! ```
//! use std::time::Duration;
//! use tenure::{Elector, Error, job::JobOutcome};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Error> {
//! const HOUR: Duration = Duration::from_secs(3600);
//! let elector = Elector::connect("mem://jobs").await?;
//! let job = elector.candidate("report", "host-a").job().once_per(24 * HOUR);
//! let job = job.attempts(3).time_limit(2 * HOUR).expect_every(26 * HOUR);
//! let outcome = job.run(|run| async move {
//!     println!("report for {} under token {}", run.slot, run.lead.check()?);
//!     Ok::<_, Error>(())
//! });
//! assert!(matches!(outcome.await?, JobOutcome::Succeeded(())));
//! # Ok(())
//! # }
//! ```

pub(crate) mod driver;
mod run;
mod scheduled;
mod scheduler;
mod spawn;

use core::{ops::RangeInclusive, time::Duration};
use jiff::tz::TimeZone;
use tenure_core::{
    job::{Calendar, JobSpec, Mode, Schedule, SlotRequest},
    work::Deadline,
};

use crate::{Candidate, Elector, Lead, system};

/// A job that has not started yet. Without a name or period, every call runs it.
#[derive(Debug, Clone)]
#[must_use = "call `spawn` or `run` to start the job"]
pub struct JobBuilder<C = Elector> {
    candidate: Candidate<C>,
    cadence: Option<Cadence>,
    time_zone: Option<String>,
    rerun_slot: Option<String>,
    time_limit: Option<Duration>,
    drain_timeout: Option<Duration>,
    /// The work's future only waits for a thread.
    is_blocking: bool,
    spec: JobSpec,
}

#[derive(Debug, Clone)]
enum Cadence {
    Name(String),
    Period(Duration),
    MinInterval(Duration),
    #[cfg(has = "cron")]
    Schedule(String),
}

/// What the work is told about its run.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct JobRun {
    /// The tenure, with the fencing token.
    pub lead: Lead,
    /// The name, or the start of the period in RFC 3339. Empty for a job without slots.
    pub slot: String,
    /// The attempt at this slot, from 1.
    pub attempt: u16,
}

/// What became of a job. If no attempt succeeded, it describes this caller's last one.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "the job may have failed"]
pub enum JobOutcome<T, E> {
    /// The work ran here, and returned this value.
    Succeeded(T),
    /// Another run has done the work.
    AlreadyDone,
    /// The work returned this error.
    Failed(E),
    /// The work was stopped at its time limit.
    TimedOut,
    /// The work was stopped for a handover or a shutdown.
    Interrupted,
    /// The lease was lost while the work ran.
    Lost,
    /// Nothing ran here: the slot has failed elsewhere, and no attempt is left.
    AlreadyFailed,
    /// Nothing ran here: a later slot, or one of another kind, is recorded, or the next tick has come.
    Superseded,
}

impl<C> Candidate<C> {
    /// Configures a [job](crate::job) under this election. The candidate's id is the host in its
    /// run records.
    pub fn job(self) -> JobBuilder<C> {
        let spec = JobSpec { owner: self.id.clone(), host: self.id.clone(), ..JobSpec::default() };
        JobBuilder {
            candidate: self,
            cadence: None,
            time_zone: None,
            rerun_slot: None,
            time_limit: None,
            drain_timeout: None,
            is_blocking: false,
            spec,
        }
    }
}

impl<C> JobBuilder<C> {
    /// Runs once for this name. Names must increase, as `v1.9` and `v1.10` do.
    pub fn once_for(self, name: impl Into<String>) -> Self {
        Self { cadence: Some(Cadence::Name(name.into())), ..self }
    }

    /// Runs once in each period, of at least a second. The time of the call to
    /// [`run`](JobBuilder::run) selects the period.
    pub fn once_per(self, period: Duration) -> Self {
        Self { cadence: Some(Cadence::Period(period)), ..self }
    }

    /// Runs once for each tick of a cron expression, such as `0 3 * * mon-fri`. Ticks without a
    /// run are recorded as missed, and the deadline follows the schedule. Needs the feature `cron`.
    ///
    /// [`spawn`](Self::spawn) waits for each tick, and also takes seven fields: a second, those
    /// five, and a year. A call to [`run`](JobBuilder::run) is for the latest tick.
    #[cfg(has = "cron")]
    pub fn once_per_tick(self, expression: impl Into<String>) -> Self {
        Self { cadence: Some(Cadence::Schedule(expression.into())), ..self }
    }

    /// Sets the zone of periods and schedules, such as `Europe/Berlin`. The default is UTC; other
    /// zones need the system's tzdata.
    pub fn time_zone(self, name: impl Into<String>) -> Self {
        Self { time_zone: Some(name.into()), ..self }
    }

    /// Runs only if no host has started the job within this time.
    pub fn at_most_every(self, interval: Duration) -> Self {
        Self { cadence: Some(Cadence::MinInterval(interval)), ..self }
    }

    /// Runs a slot up to this many times on all hosts together, until it succeeds. The default is
    /// one. A lost run may have done its work, so retry only work that is idempotent.
    pub fn attempts(mut self, max_attempts: u16) -> Self {
        self.spec.max_attempts = max_attempts;
        self
    }

    /// Sets the delay after a failed attempt, which doubles within these bounds: 1 to 30 s by default.
    pub fn backoff(mut self, bounds: RangeInclusive<Duration>) -> Self {
        self.spec.backoff = bounds.into_inner();
        self
    }

    /// Asks work that runs for longer to stop, and drops it after [`Candidate::grace`].
    pub fn time_limit(self, limit: Duration) -> Self {
        Self { time_limit: Some(limit), ..self }
    }

    /// Limits how long [`Task::stop`](crate::Task::stop) lets a run go on. By default there is no limit.
    ///
    /// The work is then [asked to stop](Lead::stop_asked), and has [`Candidate::grace`] for that. If it sees
    /// the request or outlasts the grace period, its run is recorded as interrupted, and another instance
    /// repeats it if [`attempts`](Self::attempts) allows. Asynchronous work has no grace period by
    /// default, and is dropped at once.
    ///
    /// The process should end before it is killed, which Docker does after 10 s. For blocking work, allow
    /// for this timeout, 5 s of grace and its longest step.
    pub fn drain_timeout(self, timeout: Duration) -> Self {
        Self { drain_timeout: Some(timeout), ..self }
    }

    /// Reports the job as overdue after this long without a success. `None` removes the deadline;
    /// without this call, it stays as it is.
    pub fn expect_every(mut self, interval: impl Into<Option<Duration>>) -> Self {
        self.spec.deadline = interval.into().map_or(Deadline::Never, Deadline::Every);
        self
    }

    /// Runs this slot once, whatever its result was: a name, or a date or time in the job's zone.
    /// `None` repeats the newest slot, which must have failed.
    pub fn rerun(mut self, slot: Option<&str>) -> Self {
        self.spec.mode = if slot.is_some() { Mode::Rerun } else { Mode::RerunFailed };
        Self { rerun_slot: slot.map(str::to_owned), ..self }
    }

    fn with_elector(self, elector: Elector) -> JobBuilder {
        JobBuilder {
            candidate: self.candidate.with_elector(elector),
            cadence: self.cadence,
            time_zone: self.time_zone,
            rerun_slot: self.rerun_slot,
            time_limit: self.time_limit,
            drain_timeout: self.drain_timeout,
            is_blocking: self.is_blocking,
            spec: self.spec,
        }
    }

    fn calendar(&self) -> Result<Calendar, String> {
        let zone = self.time_zone.as_deref().map(TimeZone::get).transpose();
        Ok(zone.map_err(|error| error.to_string())?.map_or(Calendar::UTC, Calendar::from))
    }

    /// The ticks of a job that is spawned.
    fn schedule(&self) -> Result<Schedule, String> {
        self.check_attempts()?;
        match (self.spec.mode, &self.cadence) {
            (Mode::Scheduled, Some(Cadence::Period(length))) => {
                Schedule::every(*length, self.calendar()?)
            }
            #[cfg(has = "cron")]
            (Mode::Scheduled, Some(Cadence::Schedule(text))) => {
                Schedule::crontab(text, self.calendar()?)?.ok_or(format!("{text:?} never fires"))
            }
            _ => Err("spawn needs once_per or once_per_tick, and no rerun".into()),
        }
    }

    fn check_attempts(&self) -> Result<(), String> {
        let JobSpec { max_attempts, backoff: (min, max), .. } = self.spec;
        if max_attempts == 0 || min > max {
            return Err(
                "it needs at least one attempt, and a backoff whose minimum comes first".into()
            );
        }
        Ok(())
    }

    fn to_spec(&self) -> Result<JobSpec, String> {
        self.check_attempts()?;
        let JobSpec { mode, max_attempts, .. } = self.spec;
        let now = system::wall_time();
        let mut request = match &self.cadence {
            None if mode == Mode::Scheduled && max_attempts == 1 => return Ok(self.spec.clone()),
            None => return Err("attempts and reruns need a name or a period".into()),
            Some(Cadence::Name(name)) => SlotRequest::named(name)?,
            Some(Cadence::Period(length)) if length.as_secs() == 0 => {
                return Err("a period lasts at least a second".into());
            }
            Some(Cadence::Period(length)) => SlotRequest::period(*length, self.calendar()?, now),
            #[cfg(has = "cron")]
            Some(Cadence::Schedule(text)) => {
                SlotRequest::tick(Schedule::cron(text, self.calendar()?)?, now)
            }
            Some(Cadence::MinInterval(length)) => SlotRequest::min_interval(*length, now),
        };
        if let Some(slot) = &self.rerun_slot {
            request = request.select(slot)?;
        }
        Ok(JobSpec { slot: Some(request), ..self.spec.clone() })
    }
}
