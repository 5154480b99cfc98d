//! Tells the store which jobs the crontab has, so that a deploy or a pause raises no alarm.
//! [`JobView::reconcile`] and [`JobView::reconcile_missing`] decide what to write.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tenure::Error;
use tenure_command::{log::outage, output::Output};
use tenure_core::{
    ElectionName,
    backend::StoreError,
    job::scheduler::{CronJob, JobView},
    work::Deadline,
};
use tenure_quorum::clock;
use tokio::time::sleep;

use super::{reader::Reader, tick_log::notice};

/// How often the store is read between ticks. That also finds an outage, and keeps a proxy from
/// silently dropping an idle connection, which would delay the next tick.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The limits of [`Reconciler::check_all`]. On Kubernetes, no job ever comes into force.
const MAX_CHECKS: u32 = 3;
const RECHECK_DELAY: Duration = Duration::from_millis(1500);

#[derive(Clone)]
pub(super) struct Reconciler {
    pub(super) reader: Reader,
    /// The `--name`.
    pub(super) crontab: Option<ElectionName>,
    /// This version is in force. Otherwise, a record for a new unnamed entry would let that run.
    pub(super) may_declare: Arc<AtomicBool>,
    pub(super) output: Output,
}

impl Reconciler {
    /// Checks the file's jobs in turn. Never returns, unless there are none.
    pub(super) async fn poll(self, entries: Vec<(CronJob, Deadline)>) {
        let count = AtomicUsize::new(0);
        let check = || async {
            let (entry, deadline) = &entries[count.fetch_add(1, Ordering::Relaxed) % entries.len()];
            match self.check(entry, *deadline).await {
                Err(StoreError::Unavailable { why }) if !self.output.json => Err(Some(why)),
                _ => Ok(()),
            }
        };
        if !entries.is_empty() {
            outage::poll(POLL_INTERVAL, check).await;
        }
    }

    /// Checks each job now, because [`Self::poll`] would need minutes for a long file. A job that runs cannot be
    /// declared, so those that were not in force are checked again.
    pub(super) async fn check_all(self, mut entries: Vec<(CronJob, Deadline)>) {
        for _ in 0..MAX_CHECKS {
            for (entry, deadline) in std::mem::take(&mut entries) {
                if !matches!(self.check(&entry, deadline).await, Ok(true)) {
                    entries.push((entry, deadline));
                }
            }
            sleep(RECHECK_DELAY).await;
        }
    }

    /// Reads one job's record, creates it if it is missing, and otherwise updates it. Returns whether it was in
    /// force already.
    pub(super) async fn check(
        &self,
        entry: &CronJob,
        deadline: Deadline,
    ) -> Result<bool, StoreError> {
        let view = self.reader.clone().read(entry.name.clone()).await?;
        let record = view.job.as_ref().zip(self.crontab.as_ref());
        let is_in_force = record.is_some_and(|(job, app)| job.is_in_force(app));
        if entry.is_unnamed && !is_in_force && !self.may_declare.load(Ordering::Relaxed) {
            return Ok(false);
        }
        // A reset of the store has removed the record. Without one, no alarm would notice a missing run.
        if view.job.is_none()
            && let Some(update) =
                entry.declaration(self.crontab.as_ref(), deadline, clock::wall_time())
        {
            let _ = self.reader.update(&entry.name, update).await;
        }
        self.declare(entry, &view, false).await;
        Ok(is_in_force)
    }

    /// Declares the jobs of a file that was just loaded, one at a time, so that ticks are not delayed.
    pub(super) async fn declare_all(self, entries: Vec<(CronJob, JobView)>) {
        for (entry, view) in entries {
            self.declare(&entry, &view, true).await;
        }
    }

    /// Creates the records of jobs that have never run. Kubernetes and older nodes refuse that.
    pub(super) async fn create_all(self, entries: Vec<(CronJob, Deadline)>) {
        for (entry, deadline) in entries {
            while let Some(update) =
                entry.declaration(self.crontab.as_ref(), deadline, clock::wall_time())
            {
                match self.reader.update(&entry.name, update).await {
                    Ok(()) => break,
                    Err(error) if error.is_retryable() => sleep(POLL_INTERVAL).await,
                    Err(error) => return tracing::debug!(%error, "new jobs were not recorded"),
                }
            }
        }
    }

    /// Updates an existing record to say that this crontab has the job. `is_loading` means that the file was
    /// just read. After a failed write, [`Self::poll`] tries again.
    async fn declare(&self, entry: &CronJob, view: &JobView, is_loading: bool) {
        let update = view.reconcile(entry, self.crontab.as_ref(), is_loading, clock::wall_time());
        if let Some(update) = update
            && self.reader.update(&entry.name, update).await.is_ok()
            && view.job.as_ref().is_some_and(|job| job.removed_at().is_some())
        {
            notice(self.output, Ok(format!("restored job {}, which had been removed", entry.name)));
        }
    }

    /// Removes a job that is not in the file, and does so again if a replica of another version runs it.
    pub(super) async fn retire(self, name: ElectionName, mut view: JobView) {
        let mut is_loading = true;
        while let Some(job) = &view.job
            && let Some((update, mut delay)) =
                view.reconcile_missing(is_loading, clock::wall_time())
        {
            if !self.crontab.as_ref().is_some_and(|app| job.belongs_to(app)) {
                return;
            }
            if let Some(update) = update {
                match self.reader.update(&name, update).await {
                    Ok(()) => log_removal(&name, self.output),
                    Err(Error::Work(StoreError::Refused { why })) => {
                        return self.advise_forget(&name, &why);
                    }
                    Err(_) => delay = POLL_INTERVAL,
                }
            }
            is_loading = false;
            sleep(delay).await;
            view = loop {
                match self.reader.clone().read(name.clone()).await {
                    Ok(view) => break view,
                    Err(_) => sleep(POLL_INTERVAL).await,
                }
            };
        }
    }

    pub(super) fn advise_forget(&self, name: &ElectionName, reason: &str) {
        let advice = format!(
            "{name} is no longer in the file, but {reason}; once no replica runs it, retire it with: tenure forget {name}"
        );
        notice(self.output, Err(advice));
    }
}

pub(super) fn log_removal(name: &ElectionName, output: Output) {
    let text = format!(
        "removed job {name}: it is no longer in the file, and raises no alarm unless it runs again; to drop its history: tenure forget {name}"
    );
    notice(output, Err(text));
}
