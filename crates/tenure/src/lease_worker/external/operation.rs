//! Runs one operation of the store adapter on a [`Backend`].

use core::time::Duration;
use tenure_core::{
    ElectionName, Incarnation, Span,
    backend::{Backend, HeldLease, LeaderRequest, StoreError, StoreOperation, StoreResponse},
};

/// An operation that has ended.
#[derive(Debug)]
pub(super) struct Completion {
    pub(super) number: u64,
    pub(super) kind: OperationKind,
    pub(super) result: Result<StoreResponse, StoreError>,
    pub(super) requests: Vec<(HeldLease, LeaderRequest)>,
    pub(super) round_trip: Duration,
}

/// The kind of an operation, used to track refusals and to select the timeout.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OperationKind {
    Acquire(ElectionName),
    Read,
    Other,
}

impl OperationKind {
    pub(super) fn of(operation: &StoreOperation) -> Self {
        match operation {
            StoreOperation::Acquire(request) => Self::Acquire(request.election.clone()),
            StoreOperation::Look(_) => Self::Read,
            _ => Self::Other,
        }
    }
}

/// Runs one operation, in turn if it is that of a `waiter` for a lock. A renewal adds the requests
/// for its tenures to `requests`.
pub(super) async fn execute(
    backend: &dyn Backend,
    operation: StoreOperation,
    waiter: Option<Incarnation>,
    requests: &mut Vec<(HeldLease, LeaderRequest)>,
) -> Result<StoreResponse, StoreError> {
    let queue = backend.controls().zip(waiter);
    Ok(match operation {
        StoreOperation::Open { session, ttl } => {
            backend.open(session, ttl).await.map(|()| StoreResponse::Done)?
        }
        StoreOperation::Close { session } => {
            backend.close(session).await.map(|()| StoreResponse::Done)?
        }
        StoreOperation::Acquire(request) => match queue {
            Some((controls, _)) => controls.acquire_in_turn(request).await?.into(),
            None => StoreResponse::States(vec![backend.acquire(request).await?]),
        },
        StoreOperation::Withdraw { session, election } => {
            backend.withdraw(session, election).await.map(|()| StoreResponse::Done)?
        }
        StoreOperation::Renew { session, leases } => {
            let Some(controls) = backend.controls() else {
                return backend.renew(session, leases).await.map(StoreResponse::Lapsed);
            };
            let read = controls.renew_and_read(session, leases.clone()).await?;
            let lapsed = HeldLease::lapsed(&leases, &read);
            requests
                .extend(leases.into_iter().zip(read).filter_map(|(lease, it)| Some((lease, it?))));
            StoreResponse::Lapsed(lapsed)
        }
        StoreOperation::Release { lease, successor } => {
            StoreResponse::Released(backend.release(lease, successor).await?)
        }
        StoreOperation::Look(elections) => StoreResponse::States(match queue {
            Some((controls, process)) => controls.look_in_turn(process, elections).await?,
            None => backend.look(elections).await?,
        }),
    })
}

pub(super) fn timeout_error(timeout: Duration) -> StoreError {
    StoreError::Unavailable { why: format!("no response within {}", Span(timeout)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a third of a TTL was printed with nanosecond precision.
    #[test]
    fn timeout_error_rounds_the_duration() {
        let error = timeout_error(Duration::from_secs(5) / 3);
        assert_eq!(error.to_string(), "the store is unavailable: no response within 1.6 s");
    }
}
