//! Client-side lease expiry for stores without it: Kubernetes offers compare-and-swap on an object,
//! but never expires it.
//!
//! Each process has one [`ExpiryTracker`] per election. It receives every observed version of the
//! lease, and counts the holder's ttl from when it *received* the latest renewal. The holder counts
//! from when it sent that renewal, so the tracker never expires a lease early. If the tracker
//! missed a renewal, its write is based on an old version and fails. A [`CasOperation`] turns one
//! backend operation into reads and such conditional writes.
//!
//! **Invariant:** wall clocks never decide who may lead. A new process waits a full ttl, however
//! old the lease looks.

mod lease;
mod operation;
#[cfg(test)]
mod tests;

use alloc::format;
use core::time::Duration;

pub use lease::{CarriedOver, Holder, Lease, LeaseEdit};
pub use operation::{CasAction, CasOperation, CasOutcome, CasResponse, LeaseRequest};

use super::{AcquireRequest, ElectionState, Slot, StoreError};
use crate::{CandidateId, Moment, Revision, Span, Token, timing::Ttl};

/// Added to the holder's ttl in the duration written to the lease. client-go compares renewal times
/// in whole seconds, so it may count from a renewal up to a second older than the latest.
pub const LEASE_PADDING: Duration = Duration::from_secs(1);

/// Tracks the observed versions of one lease and decides when it has expired.
///
/// A grant waits for two times. `held_until` protects the current holder: it restarts with each observed
/// renewal, and a release ends it. `blocked_until` protects the holder of a lease that was deleted or
/// overwritten, which may still be working. Nothing shortens it.
#[derive(Debug, Clone)]
pub struct ExpiryTracker<T> {
    /// This process's ttl.
    ttl: Ttl,
    /// The latest observed version. Kept after a deletion.
    latest: Option<Lease<T>>,
    is_deleted: bool,
    /// When the latest version was observed.
    observed_at: Moment,
    /// When the lease's stamp was first seen.
    stamp_seen_at: Moment,
    /// When the lease stops being valid for its holder.
    held_until: Moment,
    /// When a deleted or overwritten lease stops being valid for its holder.
    blocked_until: Moment,
    /// The slot of a deleted or overwritten lease, until the store has it or a later one again.
    erased_slot: Option<Slot>,
    /// The lease looked abandoned when first observed, and has not changed since.
    is_abandoned: bool,
    /// The latest holder from another election library, its lease duration, and until when other
    /// candidates of that library may be waiting.
    foreign_holder: Option<(CandidateId, Duration, Moment)>,
    /// The token that this process renewed last, and when that renewal was sent.
    last_renewal: Option<(Token, Moment)>,
    /// The highest token that was observed, even in a lease that is gone.
    max_token: Token,
    /// The revision that observers see. It never decreases, and is never below `max_token`.
    revision: u64,
}

impl<T> ExpiryTracker<T> {
    /// Creates a tracker that has observed nothing. `ttl` is this process's ttl.
    #[must_use]
    pub fn new(ttl: Ttl) -> Self {
        Self {
            ttl,
            latest: None,
            is_deleted: false,
            observed_at: Moment::default(),
            stamp_seen_at: Moment::default(),
            held_until: Moment::default(),
            blocked_until: Moment::default(),
            erased_slot: None,
            is_abandoned: false,
            foreign_holder: None,
            last_renewal: None,
            max_token: Token::default(),
            revision: 0,
        }
    }

    /// The latest observed lease, unless it was deleted.
    #[must_use]
    pub fn lease(&self) -> Option<&Lease<T>> {
        self.latest.as_ref().filter(|_| !self.is_deleted)
    }

    /// Handles a version from a watch, which may be arbitrarily stale. Returns whether the
    /// election's state changed. A renewal does not change it.
    pub fn on_watch_event(&mut self, lease: Lease<T>, now: Moment) -> bool {
        let previous_state = self.election_state(now);
        if self.latest.as_ref().is_none_or(|latest| latest.version < lease.version) {
            self.accept(lease, now);
        }
        // `again` is the remaining wait, which changes with time, so leave it out of the
        // comparison.
        previous_state != ElectionState { again: previous_state.again, ..self.election_state(now) }
    }

    /// Handles the response to a request sent at `sent_at`. Returns false if the response is too
    /// old to prove that the lease was deleted.
    fn on_response(&mut self, lease: Option<Lease<T>>, sent_at: Moment, now: Moment) -> bool {
        // Only a request sent after the last observation can prove that versions went back, as
        // after a restore.
        let is_newest = self.latest.is_none() || self.observed_at < sent_at;
        match lease {
            Some(lease) if is_newest => self.accept(lease, now),
            Some(lease) => _ = self.on_watch_event(lease, now),
            None if self.lease().is_none() => {}
            None if is_newest => {
                self.on_erased(now);
                (self.is_deleted, self.observed_at) = (true, now);
            }
            None => return false,
        }
        true
    }

    /// Caches this version. The wait for expiry restarts only if its object, stamp or holder is new.
    fn accept(&mut self, lease: Lease<T>, now: Moment) {
        if self.lease().is_some_and(|cached| lease.erases(cached)) {
            self.on_erased(now);
        }
        self.erased_slot
            .take_if(|erased| lease.slot.as_ref().is_some_and(|stored| stored.name >= erased.name));
        let cached = self.lease();
        let is_new_version = cached.is_none_or(|cached| cached.version != lease.version);
        let is_same_renewal = cached.is_some_and(|cached| {
            (&cached.object, &cached.stamp, &cached.holder)
                == (&lease.object, &lease.stamp, &lease.holder)
        });
        // Renewals do not change the revision that observers see.
        if cached.is_none_or(|cached| cached.holder != lease.holder) {
            self.revision = self.revision.max(lease.version);
        }
        if !is_same_renewal {
            self.is_abandoned = self.latest.is_none() && lease.looks_abandoned;
            (self.stamp_seen_at, self.held_until) = (now, now + lease.holder.max_validity());
            if let Holder::Stranger(_, leader) = &lease.holder {
                // Allow one duration for the foreign lease to expire, and one more for another
                // candidate of that library to take it.
                let lease_duration = leader.ttl.get();
                self.foreign_holder =
                    Some((leader.id.clone(), lease_duration, now + lease_duration * 2));
            }
        }
        if is_new_version {
            self.observed_at = now;
        }
        self.max_token = self.max_token.max(lease.token);
        self.revision = self.revision.max(self.max_token.get());
        (self.latest, self.is_deleted) = (Some(lease), false);
    }

    /// The lease was deleted or overwritten. It may have been renewed or taken after it was last
    /// seen, so the wait starts now.
    fn on_erased(&mut self, now: Moment) {
        debug_assert!(self.lease().is_some(), "only a lease that was observed can be erased");
        self.erased_slot = self.slot();
        let lease_duration =
            self.latest.as_ref().map(|lease| lease.holder.max_validity()).unwrap_or_default();
        self.blocked_until = self.blocked_until.max(now + lease_duration.max(self.ttl.get()));
    }

    /// Whether the cached version is recent enough to base a write on. After a restore the store
    /// reuses version numbers, so an old version could match another holder's.
    fn is_recent(&self, now: Moment) -> bool {
        self.lease().is_some() && now < self.observed_at + self.ttl.get()
    }

    /// The token with which this request may acquire the lease now, or `None` if it must wait.
    fn acquirable_token(
        &self,
        request: &AcquireRequest,
        now: Moment,
    ) -> Result<Option<Token>, StoreError> {
        debug_assert!(
            self.lease().is_some(),
            "the operation creates the lease before it acquires it"
        );
        debug_assert!(
            self.revision >= self.max_token.get(),
            "the next token is above all observed"
        );
        let Some(lease) = self.lease() else { return Ok(None) };
        if let Some((id, lease_duration, waiting_until)) = &self.foreign_holder
            && now < *waiting_until
            && *lease_duration < request.ttl.get() + LEASE_PADDING
        {
            let max_ttl = Span(lease_duration.saturating_sub(LEASE_PADDING));
            let lease_duration = Span(*lease_duration);
            let own_ttl = request.ttl;
            let reason = format!(
                "{id} of another elector holds {} for {lease_duration} at a time. client-go \
                 before 1.27 takes over a Lease after its own lease duration, ignoring the one in \
                 the Lease, and would lead at the same time as a holder with a ttl of {own_ttl}. \
                 Use a ttl of at most {max_ttl}; until then this process contends only when such \
                 candidates have gone",
                request.election
            );
            return Err(StoreError::Refused { why: reason });
        }
        let is_successor = lease.holder == Holder::Nobody(Some(request.candidate.clone()));
        let earliest_grant_at = if is_successor { self.blocked_until } else { self.available_at() };
        debug_assert!(
            earliest_grant_at >= self.blocked_until
                && (matches!(lease.holder, Holder::Nobody(_))
                    || earliest_grant_at >= self.held_until),
            "a grant waits for every lease that was not released"
        );
        // The token is at most the version that this write will get. Versions keep rising across a deletion,
        // so the next token is higher even if the lease's content is lost.
        let token = Token::new(lease.version.max(self.revision).saturating_add(1));
        Ok((earliest_grant_at <= now).then_some(token))
    }

    /// When any candidate may acquire the lease. A release that names a successor reserves the lease for that
    /// candidate for a quarter of a ttl.
    fn available_at(&self) -> Moment {
        let reserved_until = match self.lease().map(|lease| &lease.holder) {
            Some(Holder::Nobody(Some(_))) => self.stamp_seen_at + self.ttl.get() / 4,
            Some(_) => self.held_until,
            None => Moment::default(),
        };
        reserved_until.max(self.blocked_until)
    }

    fn carried_over(&self, now: Moment) -> CarriedOver {
        let held_for = (now < self.blocked_until).then(|| self.blocked_until.since(now));
        CarriedOver { held_for, token: self.max_token, slot: self.slot() }
    }

    fn slot(&self) -> Option<Slot> {
        self.erased_slot.clone().or_else(|| self.latest.as_ref()?.slot.clone())
    }

    /// The write that restores erased state, if one is needed.
    fn repair_edit(&self, now: Moment) -> Option<LeaseEdit> {
        if self.lease()?.holder == Holder::Blank && now < self.blocked_until {
            return Some(LeaseEdit::Restore(self.carried_over(now)));
        }
        self.erased_slot.clone().map(LeaseEdit::Slot)
    }

    /// The election's state, as last observed.
    #[must_use]
    pub fn election_state(&self, now: Moment) -> ElectionState {
        let lease = self.lease().filter(|_| now < self.held_until && !self.is_abandoned);
        let tenure = lease.and_then(|lease| lease.holder.tenure());
        let available_at = self.available_at();
        ElectionState {
            holder: tenure.map(|(session, leader)| (session, leader.clone())),
            revision: Revision::new(self.revision),
            position: 1,
            again: (now < available_at).then(|| available_at.since(now)),
        }
    }

    fn outcome(&self, written: bool, now: Moment) -> CasOutcome {
        CasOutcome { written, state: self.election_state(now), slot: self.slot() }
    }
}
