//! Records a program's work as a service, for [`Candidate::run`](crate::Candidate::run) and for the clients
//! of the HTTP port. A report that fails never affects the tenure.
//!
//! A failure ends the tenure, and often the process. So each tenure continues the counts of restarts and
//! failures in the stored record: otherwise a crash loop would look healthy after every start.

use core::time::Duration;
use std::sync::{Arc, Once};

use tenure_core::{
    Backoff,
    backend::StoreError,
    work::{
        ExitStatus, FailureReason, ServiceFailure, ServiceState, ServiceStatus, Work, WorkReport,
    },
};
use tokio::{sync::oneshot, task::JoinHandle, time::timeout};

use crate::{
    Elector, Lead,
    storage::{StoreHandle, reports},
    system,
};

/// How long a release waits for the reports of its tenure.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// A tenure reports its status at most twice, at its start and at its end. The higher number wins.
const START_SEQUENCE: u32 = 1;
const END_SEQUENCE: u32 = 2;

/// How the work of a tenure ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceEnd {
    /// It was told to stop. Unless another instance leads, the service is stopped.
    Stopped,
    /// It is done, so the election may stay vacant.
    Finished,
    /// It returned an error, panicked or stalled.
    Failed,
}

/// Records the service of one tenure, in a task of the lease worker.
#[derive(Debug)]
pub struct ServiceRecorder {
    lead: Lead,
    /// `None` if nothing is recorded, or once `finish` has been called.
    task: Option<(oneshot::Sender<ServiceEnd>, JoinHandle<()>)>,
}

impl ServiceRecorder {
    /// Records in the background that the work runs, if it is a service.
    #[must_use]
    pub fn start(elector: &Elector, lead: Lead, is_service: bool) -> Self {
        // Monitoring such as `tenure check` runs in other processes, which cannot read a `mem://` store.
        let task = (is_service && elector.shared().mem_store.get().is_none()).then(|| {
            let (end_tx, end_rx) = oneshot::channel();
            (end_tx, elector.spawn_on_worker(record(elector.store().clone(), lead.clone(), end_rx)))
        });
        Self { lead, task }
    }

    /// Records the end of the work. Call it before the release, so that the successor sees it.
    pub async fn finish(&mut self, end: ServiceEnd) {
        if let Some((end_tx, task)) = self.task.take() {
            let _ = end_tx.send(end);
            system::real(self.lead.shared.timers.timeout(FLUSH_TIMEOUT, task)).await;
        }
    }
}

impl Drop for ServiceRecorder {
    fn drop(&mut self) {
        // This blocks, because the process may exit as soon as the panic has unwound.
        if std::thread::panicking() {
            system::wait(self.finish(ServiceEnd::Failed));
        }
    }
}

/// Reports that the work runs, and retries until that succeeds or the work ends. Then reports the end.
async fn record(store: StoreHandle, lead: Lead, mut end_rx: oneshot::Receiver<ServiceEnd>) {
    let (election, token) = (lead.election(), lead.token());
    let send = async |report| {
        let sent = reports::send_report(store.clone(), Arc::clone(&lead.tenure), report).await;
        sent.inspect_err(
            |error| tracing::debug!(%error, "the state of the service was not recorded"),
        )
    };
    let running = running_status(&lead, &store.read_work(election).await.unwrap_or_default());
    let mut backoff = RETRY_BACKOFF;
    let end = loop {
        let Err(error) = send(WorkReport::Service(running.clone())).await else {
            break end_rx.await;
        };
        if matches!(error, StoreError::Refused { .. }) {
            static WARNED: Once = Once::new();
            WARNED.call_once(|| tracing::warn!(%error, "cannot record the service's state, so checks and alerts will miss its failures"));
        }
        if let Ok(end) = timeout(backoff.next_delay(), &mut end_rx).await {
            break end;
        }
    };
    let now = system::wall_time();
    let mut status = ServiceStatus { sequence: END_SEQUENCE, since: now, ..running };
    match end {
        // Nothing to report: readers ignore a `Running` status once its tenure has been released.
        Ok(ServiceEnd::Stopped) | Err(_) => return,
        // On an external store, the record of finished work would stay in lists forever. Remove it,
        // and keep the lease worker from recording the end of the tenure in its history.
        Ok(ServiceEnd::Finished) if store.remove_service(election, token).await => {
            return lead.tenure.set_has_history(false);
        }
        Ok(ServiceEnd::Finished) => {
            (status.state, status.last_exit) = (ServiceState::Exited, Some(ExitStatus::Code(0)));
        }
        Ok(ServiceEnd::Failed) => {
            status.state = ServiceState::Restarting;
            // Count on from the earlier failures, unless the work has run stably since.
            status.failures = if running.is_restarting(now) { running.failures } else { 0 };
            status.failures = status.failures.saturating_add(1);
            let id = lead.candidate().as_str();
            let is_stalled = lead.tenure.state().is_stalled();
            let reason =
                if is_stalled { FailureReason::CheckFailed } else { FailureReason::Crashed };
            let failure = ServiceFailure::new(token, 1, id, now, reason);
            if send(WorkReport::ServiceFailure(failure)).await.is_ok() && is_stalled {
                lead.tenure.mark_stall_recorded();
            }
        }
    }
    let _ = send(WorkReport::Service(status)).await;
}

/// The status at the start of a tenure.
fn running_status(lead: &Lead, work: &Work) -> ServiceStatus {
    let (token, since) = (lead.token(), system::wall_time());
    // The tenure may have moved here from another port.
    if let Some(status) = work.current_service(Some(token), since) {
        return status.clone();
    }
    // Without a token, this only finds an earlier tenure that has failed recently. Continue its counts.
    let recent_failure = work.current_service(None, since);
    let (restarts, failures) = recent_failure
        .map_or((0, 0), |status| (status.restarts.saturating_add(1), status.failures));
    let state = ServiceState::Running;
    ServiceStatus {
        token,
        sequence: START_SEQUENCE,
        state,
        since,
        restarts,
        failures,
        last_exit: None,
    }
}
