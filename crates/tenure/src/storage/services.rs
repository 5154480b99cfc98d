//! Service records in an external store: one JSON document for each service, with its latest state
//! and failures, updated by compare-and-swap.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tenure_core::{
    ElectionName, Observation, Token, WallTime,
    backend::{Backend, RecordKind, StoreError},
    ledger::{EndReason, PastTenure},
    work::Work,
};
use tokio::task::JoinSet;

use super::{
    StoreHandle,
    runs::{self, document::restore_unknown, keep_refusal},
    views::read_views,
};
use crate::system;

const FORMAT_VERSION: u64 = 1;

#[derive(Serialize, Deserialize)]
struct Document<W> {
    format: u64,
    work: W,
}

/// `None` if there is no record that this user may read, or if the name was last used for a job.
pub(crate) async fn read(
    backend: Arc<dyn Backend>,
    election: ElectionName,
) -> Result<Option<Work>, StoreError> {
    let stored = backend.read_record(RecordKind::Service, election.clone()).await;
    let Ok(Some(stored)) = keep_refusal(stored)? else { return Ok(None) };
    let work = decode(&stored).with_vanished_leaders(system::wall_time());
    Ok((!has_later_run(&*backend, &election, &work).await?).then_some(work))
}

/// The service's tenures before the current one.
pub(crate) async fn history(
    backend: Arc<dyn Backend>,
    election: ElectionName,
) -> Result<Vec<PastTenure>, StoreError> {
    runs::with_timeout(async {
        // The leader is read last: otherwise a new one's entry would count as a tenure that has ended.
        let mut work = read(Arc::clone(&backend), election.clone()).await?.unwrap_or_default();
        let holder = backend.look(vec![election]).await?.pop().and_then(|state| state.holder);
        Ok(work.take_history(holder.as_ref().map(|(_, leader)| leader)).0)
    })
    .await
}

impl StoreHandle {
    /// The record with an election's service, if it has one and the store responds.
    pub(crate) async fn read_work(&self, election: &ElectionName) -> Option<Work> {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(client) => Some(*client.brief(election).await.ok()??.line.work?),
            Self::Store(backend, ..) => {
                let read = backend.read_record(RecordKind::Service, election.clone());
                Some(decode(&runs::with_timeout(read).await.ok()??))
            }
        }
    }

    /// Removes the record of this tenure from an external store, where it would keep the name in
    /// lists and metrics forever. Returns whether it did.
    #[cfg_attr(not(has = "client"), allow(irrefutable_let_patterns))]
    pub(crate) async fn remove_service(&self, election: &ElectionName, token: Token) -> bool {
        let Self::Store(backend, ..) = self else { return false };
        let removed = runs::with_timeout(async {
            let stored = backend.read_record(RecordKind::Service, election.clone()).await?;
            let status = stored.as_deref().and_then(|stored| decode(stored).service);
            Ok(status.is_some_and(|status| status.token == token)
                && backend.swap_record(RecordKind::Service, election.clone(), stored, None).await?)
        });
        removed.await == Ok(true)
    }
}

/// Like [`read`], for all services with this prefix, and with their leaders.
pub(crate) async fn list(
    backend: Arc<dyn Backend>,
    prefix: String,
) -> Result<BTreeMap<ElectionName, (Observation, Work)>, StoreError> {
    let mut records = BTreeMap::new();
    for (name, record) in backend.list_records(RecordKind::Service, prefix).await? {
        records.extend(
            keep_refusal(record)?
                .map(|stored| (name, decode(&stored).with_vanished_leaders(system::wall_time()))),
        );
    }
    let views =
        runs::with_timeout(read_views(&*backend, records.keys().cloned().collect())).await?;
    // Leave out names that a job has used since. That takes a read for each name, unless the record is from the
    // current leader.
    let mut candidates = views.into_iter().zip(records.into_values());
    let mut services = BTreeMap::new();
    while candidates.len() > 0 {
        let batch = candidates.by_ref().take(runs::CONCURRENT_READS);
        let reads = batch.map(|((name, observation), work)| {
            let backend = Arc::clone(&backend);
            runs::with_timeout(async move {
                let tenures = observation.view.leader().zip(work.service.as_ref());
                let is_service = tenures
                    .is_some_and(|(leader, status)| leader.token == status.token)
                    || !has_later_run(&*backend, &name, &work).await?;
                Ok(is_service.then_some((name, (observation, work))))
            })
        });
        for service in reads.collect::<JoinSet<_>>().join_all().await {
            services.extend(service?);
        }
    }
    Ok(services)
}

/// Whether a job has run under this name since the service did. The latest use decides what a name is.
async fn has_later_run(
    backend: &dyn Backend,
    election: &ElectionName,
    service: &Work,
) -> Result<bool, StoreError> {
    let stored =
        keep_refusal(backend.read_record(RecordKind::Runs, election.clone()).await)?.ok().flatten();
    let mut work = service.clone();
    work.job = stored.and_then(|stored| runs::decode(election, &stored).ok());
    Ok(work.is_intermittent())
}

/// Enters the end of a tenure, if the service's history has its start.
pub(crate) async fn record_end(
    backend: &dyn Backend,
    election: ElectionName,
    token: Token,
    reason: EndReason,
    at: Option<WallTime>,
) {
    let write = write(backend, election, |work| work.record_end(token, reason, at));
    if runs::with_timeout(write).await.is_err() {
        tracing::debug!(%token, "the end of the tenure was not recorded");
    }
}

/// Updates the record. Writes nothing if that does not change it.
pub(super) async fn write(
    backend: &dyn Backend,
    election: ElectionName,
    update: impl Fn(&mut Work),
) -> Result<(), StoreError> {
    for _ in 0..runs::MAX_ATTEMPTS {
        let stored = backend.read_record(RecordKind::Service, election.clone()).await?;
        let record = merge(stored.as_deref().unwrap_or_default(), &update)?;
        if record.is_none()
            || backend.swap_record(RecordKind::Service, election.clone(), stored, record).await?
        {
            return Ok(());
        }
    }
    Err(runs::conflict_error(&election))
}

/// An unreadable record still marks a service, whose state is then unknown.
fn decode(stored: &[u8]) -> Work {
    match serde_json::from_slice(stored) {
        Ok(Document { format: FORMAT_VERSION, work }) => work,
        _ => Work::default(),
    }
}

/// Replaces a damaged record, but keeps unknown fields, and refuses a newer format.
fn merge(stored: &[u8], update: impl Fn(&mut Work)) -> Result<Option<String>, StoreError> {
    let original: Json = serde_json::from_slice(stored).unwrap_or_default();
    if original["format"].as_u64() > Some(FORMAT_VERSION) {
        let reason = String::from("the service record is from a newer version of Tenure");
        return Err(StoreError::Refused { why: reason });
    }
    let mut work = decode(stored);
    let is_readable = work != Work::default();
    let encode = |work: &Work| json!(Document { format: FORMAT_VERSION, work });
    let known = encode(&work);
    update(&mut work);
    let mut updated = encode(&work);
    if updated == known {
        return Ok(None);
    }
    if is_readable {
        restore_unknown(&original, &known, &mut updated);
    }
    Ok(Some(updated.to_string()))
}

#[cfg(test)]
mod tests {
    use tenure_core::work::{FailureReason, ServiceFailure, WorkReport};

    use super::*;

    fn add_failure(stored: &str, sequence: u32) -> Result<Option<String>, StoreError> {
        let at = WallTime::from_micros(sequence.into());
        let failure = ServiceFailure::new(Token::new(7), sequence, "a", at, FailureReason::Crashed);
        merge(stored.as_bytes(), |work| work.apply(WorkReport::ServiceFailure(failure.clone()), 0))
    }

    #[test]
    fn damaged_record_is_replaced_and_a_newer_one_is_not() {
        let fresh = add_failure("", 1).unwrap().unwrap();
        for damaged in ["{", "[]", r#"{"format":1,"work":{"service":5}}"#] {
            assert_eq!(add_failure(damaged, 1).unwrap().unwrap(), fresh);
        }
        assert!(add_failure(r#"{"format":2}"#, 1).is_err());
    }

    #[test]
    fn record_changes_only_by_the_report() {
        let mut stored = add_failure("", 1).unwrap().unwrap().replacen('{', r#"{"later":1,"#, 1);
        assert_eq!(add_failure(&stored, 1), Ok(None));
        for sequence in 2..=4 {
            stored = add_failure(&stored, sequence).unwrap().unwrap();
        }
        let failures = decode(stored.as_bytes()).failures;
        assert!(failures.as_slice().iter().map(|failure| failure.sequence).eq(2..=4));
        assert!(stored.contains(r#""later":1"#), "{stored}");
    }
}
