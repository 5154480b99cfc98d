//! Reports to the store on a service or a lock. A report that fails never stops the work.

use std::{
    sync::{
        Arc, Once,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use tenure::{
    Elector, Error, Lead,
    internal::ElectorExt,
    work::{FailureHistory, ServiceFailure, ServiceState, ServiceStatus, WorkReport},
};
use tenure_core::{Backoff, backend::StoreError};
use tenure_quorum::clock;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    settings::WorkKind,
    store::{job::READ_TIMEOUT, preempt::AbortOnDrop},
};

/// How long the end of a tenure waits for its last reports.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// The latest state of the service, as the supervisor publishes it.
#[derive(Clone)]
pub(crate) struct ServiceUpdates {
    pub(crate) status: watch::Receiver<Option<ServiceStatus>>,
    pub(crate) failures: watch::Receiver<FailureHistory>,
}

impl ServiceUpdates {
    /// Whether the service has worked elsewhere since it failed here. Call it before the tenure's first
    /// report. Only an instance that has failed reads the store.
    pub(super) async fn has_recovered(&self, elector: &Elector, lead: &Lead) -> bool {
        let Some(own) = self.status.borrow().clone().filter(|status| status.failures > 0) else {
            return false;
        };
        let latest = timeout(READ_TIMEOUT, elector.service_status(lead.election().clone())).await;
        matches!(latest, Ok(Some(status)) if status.has_recovered_from(&own, clock::wall_time()))
    }
}

/// The reports of one tenure.
pub(super) struct Reporter {
    leadership: Lead,
    kind: WorkKind,
    updates: ServiceUpdates,
    background_task: Option<AbortOnDrop>,
    _failure_task: AbortOnDrop,
    /// The sequence number of the last failure that got a response.
    last_failure: Arc<AtomicU32>,
}

impl Reporter {
    pub(super) fn start(leadership: Lead, kind: WorkKind, updates: ServiceUpdates) -> Self {
        let task = match kind {
            WorkKind::Service => {
                Some(tokio::spawn(report_service_states(leadership.clone(), updates.clone())))
            }
            WorkKind::Lock => Some(tokio::spawn(mark_as_lock(leadership.clone()))),
            WorkKind::Job => None,
        };
        let last_failure = Arc::default();
        let failure_task = report_failures(
            leadership.clone(),
            updates.failures.clone(),
            Arc::clone(&last_failure),
        );
        Self {
            leadership,
            kind,
            updates,
            background_task: task.map(AbortOnDrop),
            _failure_task: AbortOnDrop(tokio::spawn(failure_task)),
            last_failure,
        }
    }

    /// Waits briefly for the reports that matter after the release; a handover has none. The first
    /// poll sends them, so the release need not wait.
    pub(super) async fn flush(self) {
        if self.leadership.check().is_err() {
            return;
        }
        let failure = self.updates.failures.borrow().as_slice().last().cloned();
        let send_failure = async {
            if let Some(failure) = failure {
                report_failure(&self.leadership, failure, &self.last_failure).await;
            }
        };
        let status = self.updates.status.borrow().clone();
        let final_status = status.filter(|status| {
            matches!(status.state, ServiceState::Restarting | ServiceState::Exited)
        });
        let send_state = async {
            match (self.kind, self.background_task, final_status) {
                (WorkKind::Lock, Some(mut task), _) => _ = (&mut task.0).await,
                (WorkKind::Service, _, Some(status)) => {
                    _ = self.leadership.report(WorkReport::Service(status)).await;
                }
                _ => {}
            }
        };
        let _ = timeout(RELEASE_TIMEOUT, async { tokio::join!(send_failure, send_state) }).await;
    }
}

async fn mark_as_lock(leadership: Lead) {
    if let Err(error) = leadership.report(WorkReport::Lock).await {
        tracing::debug!(%error, "the election was not marked as a lock");
    }
}

/// Reports each failure of this tenure.
async fn report_failures(
    leadership: Lead,
    mut failures: watch::Receiver<FailureHistory>,
    last_sent: Arc<AtomicU32>,
) {
    loop {
        let history = failures.borrow_and_update().as_slice().to_vec();
        for failure in history {
            report_failure(&leadership, failure, &last_sent).await;
        }
        if failures.changed().await.is_err() {
            return;
        }
    }
}

async fn report_failure(leadership: &Lead, failure: ServiceFailure, last_sent: &AtomicU32) {
    let sequence = failure.sequence;
    if failure.token == leadership.token() && sequence > last_sent.load(Ordering::Relaxed) {
        if let Err(error) = leadership.report(WorkReport::ServiceFailure(failure)).await {
            tracing::debug!(%error, "the failure of the service was not recorded");
        }
        last_sent.fetch_max(sequence, Ordering::Relaxed);
    }
}

/// Reports each new state of this tenure. A newer state replaces one that is not recorded yet.
async fn report_service_states(leadership: Lead, mut updates: ServiceUpdates) {
    loop {
        let status = updates.status.borrow_and_update().clone();
        let send = async {
            if let Some(status) = status.filter(|status| status.token == leadership.token()) {
                send_with_retries(&leadership, WorkReport::Service(status)).await;
            }
            std::future::pending().await
        };
        let changed = tokio::select! {
            changed = updates.status.changed() => changed,
            never = send => never,
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Sends a report until it is accepted. A refusal is retried too, because nodes accept reports once
/// they are all upgraded.
async fn send_with_retries(leadership: &Lead, report: WorkReport) {
    let mut backoff = RETRY_BACKOFF;
    while let Err(Error::Work(error)) = leadership.report(report.clone()).await {
        tracing::debug!(%error, "the state of the service was not recorded");
        if matches!(error, StoreError::Refused { .. }) {
            static WARNED: Once = Once::new();
            WARNED.call_once(|| tracing::warn!(%error, "cannot record the service's state, so checks and alerts will miss its failures"));
        }
        sleep(backoff.next_delay()).await;
    }
}
