//! Reports to the store on a service or a lock. A report that fails never stops the work.

use std::time::Duration;

use tenure::{
    Error, Lead,
    work::{FailureHistory, ServiceState, ServiceStatus, WorkReport},
};
use tenure_core::Backoff;
use tokio::{
    sync::{oneshot, watch},
    time::{sleep, timeout},
};

use crate::{preempt::AbortOnDrop, settings::WorkKind};

/// How long a release waits for a report.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// The latest state of the service, as the supervisor publishes it.
#[derive(Clone)]
pub(crate) struct ServiceUpdates {
    pub(crate) status: watch::Receiver<Option<ServiceStatus>>,
    pub(crate) failures: watch::Receiver<FailureHistory>,
}

/// The reports of one tenure.
pub(super) struct Reporter {
    leadership: Lead,
    kind: WorkKind,
    updates: ServiceUpdates,
    background_task: Option<AbortOnDrop>,
    failure_task: AbortOnDrop,
    /// Dropping this lets the failure task finish.
    close_tx: oneshot::Sender<()>,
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
        let (close_tx, close_rx) = oneshot::channel();
        let failure_task = report_failures(leadership.clone(), updates.failures.clone(), close_rx);
        let failure_task = AbortOnDrop(tokio::spawn(failure_task));
        Self {
            leadership,
            kind,
            updates,
            failure_task,
            close_tx,
            background_task: task.map(AbortOnDrop),
        }
    }

    /// Waits briefly for the reports that matter after the release. A handover does not wait.
    pub(super) async fn flush(mut self) {
        drop(self.close_tx);
        if self.leadership.check().is_ok() {
            let _ = timeout(RELEASE_TIMEOUT, &mut self.failure_task.0).await;
        }
        let status = self.updates.status.borrow().clone();
        let final_status = status.filter(|status| {
            matches!(status.state, ServiceState::Restarting | ServiceState::Exited)
        });
        match (self.kind, self.background_task, final_status) {
            _ if self.leadership.check().is_err() => {}
            (WorkKind::Lock, Some(mut task), _) => _ = timeout(RELEASE_TIMEOUT, &mut task.0).await,
            (WorkKind::Service, _, Some(status)) => {
                let _ =
                    timeout(RELEASE_TIMEOUT, self.leadership.report(WorkReport::Service(status)))
                        .await;
            }
            _ => {}
        }
    }
}

async fn mark_as_lock(leadership: Lead) {
    if let Err(error) = leadership.report(WorkReport::Lock).await {
        tracing::debug!(%error, "the election was not marked as a lock");
    }
}

/// Reports each failure of this tenure once.
async fn report_failures(
    leadership: Lead,
    mut failures: watch::Receiver<FailureHistory>,
    mut closed: oneshot::Receiver<()>,
) {
    let mut last_sent = 0;
    loop {
        let history = failures.borrow_and_update().as_slice().to_vec();
        for failure in history {
            if failure.token == leadership.token() && failure.sequence > last_sent {
                last_sent = failure.sequence;
                if let Err(error) = leadership.report(WorkReport::ServiceFailure(failure)).await {
                    tracing::debug!(%error, "the failure of the service was not recorded");
                }
            }
        }
        tokio::select! {
            biased;
            Ok(()) = failures.changed() => {}
            _ = &mut closed => return,
        }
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
        sleep(backoff.next_delay()).await;
    }
}
