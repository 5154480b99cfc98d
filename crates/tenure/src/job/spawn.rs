//! Starts a job that runs on a schedule in the background.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex},
};

use core::fmt::Display;
use tenure_core::job::scheduler::{CronJob, Scheduler};

use super::{
    JobBuilder, JobRun,
    scheduled::{ScheduledJob, Work},
    scheduler::SchedulerDriver,
};
use crate::{
    BackgroundElector, Error, Task,
    system::{self, wall_time},
    task::work::{run_async, run_blocking},
};

impl<C: Clone + Send + Into<BackgroundElector> + 'static> JobBuilder<C> {
    /// Runs the job in a Tokio task at each tick of its schedule, on one of the instances, until
    /// [`Task::stop`], which [lets a run finish](Self::drain_timeout). An error or a panic is logged, and
    /// fails that run. The [module](crate::job) has an example.
    ///
    /// The rules are those of `tenure cron`. A new job waits for its first tick. A tick that found
    /// every instance down, or the previous run still going, starts up to an hour late, unless the
    /// next one comes first. A run is dropped when the [lease](crate::ElectorBuilder::ttl) is lost:
    /// to outlast a failover of the store, give the job an elector with a longer one. Without a
    /// [`time_limit`](Self::time_limit), a run that hangs blocks all later ticks.
    ///
    /// If the work blocks, use [`spawn_blocking`](Self::spawn_blocking). After you remove a job from your
    /// program, run `tenure forget NAME`, or it becomes overdue.
    ///
    /// # Errors
    /// [`Error::Job`] for invalid settings, or without a schedule from `once_per_tick` or
    /// [`once_per`](Self::once_per). [`Error::Name`] for an invalid name or id.
    ///
    /// # Panics
    /// Outside of a Tokio runtime with timers.
    pub fn spawn<E, F, W>(self, mut work: F) -> Result<Task, Error>
    where
        F: FnMut(JobRun) -> W + Send + 'static,
        W: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + 'static,
    {
        self.spawn_job(Box::new(move |run| {
            Box::pin(run_async(run.lead.clone(), catch_unwind(AssertUnwindSafe(|| work(run)))))
        }))
    }

    /// Like [`spawn`](Self::spawn), for work that blocks. It runs on a thread, and is told to stop as in
    /// [`Candidate::spawn_blocking`](crate::Candidate::spawn_blocking).
    ///
    /// ```
    /// use std::time::Duration;
    /// use tenure::{Elector, Error, job::JobRun};
    ///
    /// fn export(run: JobRun) -> Result<(), Error> {
    ///     for page in 0..1000 {
    ///         if run.lead.is_stop_asked() {
    ///             break; // recorded as interrupted, despite the `Ok`
    ///         }
    ///         println!("exporting page {page} under token {}", run.lead.check()?);
    ///     }
    ///     Ok(())
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Error> {
    /// # let elector = Elector::builder().connect_in_background("mem://export").await?;
    /// let job = elector.candidate("export", "host-a").job().once_per(Duration::from_secs(3600));
    /// let task = job.attempts(3).drain_timeout(Duration::from_secs(3)).spawn_blocking(export)?;
    /// // Serve requests until shutdown.
    /// task.stop().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A thread that hangs keeps the lease beyond its [`time_limit`](Self::time_limit), although the run is
    /// recorded as timed out. With [`stall_after`](crate::Candidate::stall_after), other instances run the later ticks.
    ///
    /// # Errors
    /// As [`spawn`](Self::spawn).
    ///
    /// # Panics
    /// Outside of a Tokio runtime with timers.
    pub fn spawn_blocking<E, F>(mut self, work: F) -> Result<Task, Error>
    where
        F: FnMut(JobRun) -> Result<(), E> + Send + 'static,
        E: Display + 'static,
    {
        self.candidate.set_blocking_defaults();
        self.is_blocking = true;
        let work = Arc::new(Mutex::new(work));
        self.spawn_job(Box::new(move |run| {
            Box::pin(run_blocking(run.lead.clone(), Arc::clone(&work), run))
        }))
    }

    fn spawn_job(self, work: Work) -> Result<Task, Error> {
        let entry = CronJob {
            name: self.candidate.parse_names()?.0,
            schedule: self.schedule().map_err(Error::Job)?,
            max_delay: CronJob::DEFAULT_MAX_DELAY,
            max_attempts: self.spec.max_attempts,
            backoff: self.spec.backoff,
            needs_candidate: false,
            is_unnamed: false,
        };
        let seed = system::random_incarnation().map_err(Error::Thread)?.get();
        let mut scheduler = Scheduler::new(seed);
        // Insert the job now, before the elector has connected. A tick that comes meanwhile then runs late,
        // instead of being skipped as older than the job.
        scheduler.insert(entry.clone(), wall_time());
        Ok(Task::spawn(self.candidate.elector.clone().into(), move |elector, stop| {
            let job = ScheduledJob::new(self.with_elector(elector), entry, work);
            SchedulerDriver::new(job, scheduler).run(stop)
        }))
    }
}
