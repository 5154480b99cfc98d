//! One backend operation, executed as reads and conditional writes.

use super::{
    super::{AcquireRequest, ElectionState, HeldLease, Slot, StoreError},
    CarriedOver, ExpiryTracker, Lease, LeaseEdit,
};
use crate::{CandidateId, Moment, SessionId, Token};

/// Maximum requests per operation. Each lost race takes two. After that the store adapter retries.
const MAX_REQUESTS: u32 = 12;

/// What a process wants to do with one lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseRequest {
    /// Read the lease's state.
    Look,
    /// Acquire the lease.
    Acquire(AcquireRequest),
    /// Extend the held tenure's lease to one ttl from this moment, when the contender requested the
    /// renewal.
    Renew(HeldLease, Moment),
    /// Release this session's tenure with this token (or any token), optionally to a successor.
    Release(SessionId, Option<Token>, Option<CandidateId>),
    /// Claim a slot.
    Take(Slot),
}

/// A lease request in progress, executed with compare-and-swap.
///
/// If the tracker's cached version is recent, the operation writes without reading first. If that write
/// conflicts, or there seems to be nothing to write, it reads the lease and decides again.
#[derive(Debug, Clone)]
pub struct CasOperation {
    request: LeaseRequest,
    progress: Progress,
    request_count: u32,
    /// When the latest request was sent, and the version it is based on.
    last_request: (Moment, Option<u64>),
    /// The latest write repairs the lease; the requested write is still to come.
    is_repairing: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The cached version may be used for a conditional write, but not as a result.
    Started,
    /// The lease is no longer at the version that the latest write was based on.
    Stale,
    /// The cached version is no older than this operation.
    Fresh,
    Written,
}

/// The next action that the caller performs for an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CasAction<T> {
    /// Read the lease, bypassing caches.
    Read,
    /// Create the lease, unless it exists.
    Create(CarriedOver),
    /// Write this document back with an edit, unless the lease has changed since.
    Write(T, LeaseEdit),
    /// The operation is finished.
    End(Result<CasOutcome, StoreError>),
}

/// The store's response to a [`CasAction`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CasResponse<T> {
    /// The current lease, if it exists.
    Read(Option<Lease<T>>),
    /// The lease as created or written.
    Written(Lease<T>),
    /// Another write came first; nothing was changed.
    Conflict,
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CasOutcome {
    /// Whether the requested write was made.
    pub written: bool,
    /// The election's state.
    pub state: ElectionState,
    /// The recorded slot.
    pub slot: Option<Slot>,
}

impl From<LeaseRequest> for CasOperation {
    fn from(request: LeaseRequest) -> Self {
        let last_request = (Moment::default(), None);
        Self {
            request,
            progress: Progress::Started,
            request_count: 0,
            last_request,
            is_repairing: false,
        }
    }
}

impl CasOperation {
    /// Returns the next action. Unless it is the end, pass the store's response to
    /// [`CasOperation::on_response`]. If there is no response, drop the operation; its outcome is
    /// then unknown.
    pub fn next<T: Clone>(&mut self, tracker: &ExpiryTracker<T>, now: Moment) -> CasAction<T> {
        // One write satisfies all renewals requested before it was sent, so a slow store gets fewer
        // writes instead of more.
        if let (LeaseRequest::Renew(held, requested_at), Some((token, sent_at))) =
            (&self.request, tracker.last_renewal)
            && token == held.token
            && *requested_at < sent_at
        {
            self.progress = Progress::Written;
        }
        let version = tracker.lease().map(|lease| lease.version);
        let may_write = match self.progress {
            Progress::Started => tracker.is_recent(now),
            Progress::Stale => tracker.is_recent(now) && version > self.last_request.1,
            Progress::Fresh => true,
            Progress::Written => return CasAction::End(Ok(tracker.outcome(true, now))),
        };
        if self.request_count >= MAX_REQUESTS {
            let reason = "too many conflicting writes to the lease".into();
            return CasAction::End(Err(StoreError::Unavailable { why: reason }));
        }
        self.request_count += 1;
        self.last_request = (now, version);
        // Observers never write, and a renewal must not wait for another write.
        let repair = tracker
            .repair_edit(now)
            .filter(|_| !matches!(self.request, LeaseRequest::Look | LeaseRequest::Renew(..)));
        self.is_repairing = repair.is_some();
        let write = match tracker.lease().zip(repair) {
            Some((lease, edit)) => Ok(Some(CasAction::Write(lease.document.clone(), edit))),
            None => self.next_write(tracker, now),
        };
        match write {
            // The cache may be out of date, so only a fresh version can end the operation without a write.
            Ok(Some(write)) if may_write => write,
            _ if self.progress != Progress::Fresh => CasAction::Read,
            Err(refusal) => CasAction::End(Err(refusal)),
            Ok(_) => CasAction::End(Ok(tracker.outcome(false, now))),
        }
    }

    /// Handles the response to the latest action.
    pub fn on_response<T>(
        &mut self,
        tracker: &mut ExpiryTracker<T>,
        response: CasResponse<T>,
        now: Moment,
    ) {
        let (sent_at, base_version) = self.last_request;
        self.progress = match response {
            CasResponse::Read(lease) => {
                if tracker.on_response(lease, sent_at, now) {
                    Progress::Fresh
                } else {
                    Progress::Stale
                }
            }
            CasResponse::Written(lease) => {
                if let LeaseRequest::Renew(held, _) = &self.request {
                    tracker.last_renewal = tracker.last_renewal.max(Some((held.token, sent_at)));
                }
                tracker.on_response(Some(lease), sent_at, now);
                // Creating or repairing the lease only prepares the requested write.
                if base_version.is_some() && !self.is_repairing {
                    Progress::Written
                } else {
                    Progress::Fresh
                }
            }
            CasResponse::Conflict => Progress::Stale,
        };
    }

    /// The write that fulfils the request, if there is one.
    fn next_write<T: Clone>(
        &self,
        tracker: &ExpiryTracker<T>,
        now: Moment,
    ) -> Result<Option<CasAction<T>>, StoreError> {
        let Some(lease) = tracker.lease() else {
            let needs_lease =
                matches!(self.request, LeaseRequest::Acquire(_) | LeaseRequest::Take(_));
            return Ok(needs_lease.then(|| CasAction::Create(tracker.carried_over(now))));
        };
        let valid_token =
            |session| lease.holder.token_of(session).filter(|_| now < tracker.held_until);
        let edit = match &self.request {
            LeaseRequest::Look => None,
            // The write also invalidates an in-flight release from an earlier candidacy.
            LeaseRequest::Acquire(acquire) if valid_token(acquire.session).is_some() => {
                Some(LeaseEdit::Renew)
            }
            LeaseRequest::Acquire(acquire) => tracker
                .acquirable_token(acquire, now)?
                .map(|token| LeaseEdit::Grant(acquire.clone(), token)),
            LeaseRequest::Renew(held, _) => {
                (valid_token(held.session) == Some(held.token)).then_some(LeaseEdit::Renew)
            }
            LeaseRequest::Release(session, token, successor) => {
                let held_token = lease.holder.token_of(*session);
                let is_match = held_token.is_some() && (token.is_none() || *token == held_token);
                is_match.then(|| LeaseEdit::Release(successor.clone()))
            }
            LeaseRequest::Take(slot) => {
                let is_later = lease.slot.as_ref().is_none_or(|recorded| recorded.name < slot.name);
                is_later.then(|| LeaseEdit::Slot(slot.clone()))
            }
        };
        Ok(edit.map(|edit| CasAction::Write(lease.document.clone(), edit)))
    }
}
