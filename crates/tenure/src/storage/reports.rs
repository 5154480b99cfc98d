//! Sends a leader's reports on its work to either kind of store.

use std::sync::Arc;

#[cfg(has = "client")]
use tenure_core::ledger::{Outcome, Refusal};
use tenure_core::{
    backend::StoreError,
    work::{Work, WorkReport},
};
#[cfg(has = "client")]
use tenure_quorum::client::ClientError;

use super::{StoreHandle, runs, services};
use crate::{system, tenure::Tenure};

/// Sends a report to the store. Runs on the lease worker's runtime.
pub(crate) async fn send_report(
    store: StoreHandle,
    tenure: Arc<Tenure>,
    report: WorkReport,
) -> Result<(), StoreError> {
    let (election, token) = (tenure.election.clone(), tenure.token);
    if !report.is_valid_for(token) {
        let reason =
            format!("the report does not belong to token {token}, or its text fields are too long");
        return Err(StoreError::Refused { why: reason });
    }
    match store {
        #[cfg(has = "client")]
        StoreHandle::Quorum(client) => to_result(client.report(election, token, report).await),
        StoreHandle::Store(backend, ..) => match report {
            WorkReport::Service(_) | WorkReport::ServiceFailure(_) => {
                let keeps_history = backend.controls().is_some();
                tenure.set_has_history(keeps_history);
                let update = |work: &mut Work| {
                    if let Some(&token) = tenure.predecessor.get() {
                        work.record_takeover(token, system::wall_time());
                    }
                    work.apply_from(report.clone(), tenure.joined_at);
                    if keeps_history {
                        work.record_tenure(&tenure.candidate, &report);
                        work.record_joined(token, tenure.joined_at);
                    }
                };
                runs::with_timeout(services::write(&*backend, election, update)).await
            }
            _ => runs::write(&*backend, election, report).await,
        },
    }
}

#[cfg(has = "client")]
pub(crate) fn to_result(response: Result<Outcome, ClientError>) -> Result<(), StoreError> {
    match response {
        Ok(Outcome::Refused(Refusal::Later { why })) => Err(StoreError::Unavailable { why }),
        Ok(Outcome::Refused(refusal)) => Err(StoreError::Refused { why: refusal.to_string() }),
        Ok(_) => Ok(()),
        Err(ClientError::Refused { why: reason }) => Err(StoreError::Refused { why: reason }),
        Err(error) => Err(StoreError::Unavailable { why: error.to_string() }),
    }
}
