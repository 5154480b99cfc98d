//! Who ends a lease where the store does not: Kubernetes keeps an object and swaps it on
//! condition, and has no clock for it.
//!
//! Each process has a [`Judge`] for each election. It is shown every version of the lease that
//! comes by, and counts the holder's ttl from when it *received* the latest renewal. The holder
//! counts from when it sent that, so the judge is never early; and if the judge has missed a
//! renewal, its write rests on an old version and fails. An [`Errand`] turns one operation of the
//! port into reads and such writes.
//!
//! **Invariant:** no wall clock decides who may lead. A newcomer waits a whole ttl, however old
//! the lease looks.

mod errand;
mod lease;
#[cfg(test)]
mod tests;

use alloc::format;
use core::time::Duration;

pub use errand::{Errand, Move, Reply, Verdict, Wish};
pub use lease::{Edit, Estate, Holder, Lease};

use super::{Bid, Holding, Slot, StoreError};
use crate::{CandidateId, Moment, Revision, Span, Token, timing::Ttl};

/// By how much a lease states more than its holder believes in. client-go compares renewals by
/// whole seconds, so it may count from one that is up to a second older than the last.
pub const SLACK: Duration = Duration::from_secs(1);

/// What one process knows of one lease, and since when.
#[derive(Debug, Clone)]
pub struct Judge<T> {
    /// The lease of this process.
    ttl: Ttl,
    /// The latest version that was seen, also when it is deleted.
    latest: Option<Lease<T>>,
    is_deleted: bool,
    /// When the latest version became known.
    learnt: Moment,
    /// When the lease's stamp was first seen.
    stamped: Moment,
    /// From when on the lease's holder does not believe in it.
    held_until: Moment,
    /// From when on the holder of a deleted or overwritten lease does not believe in it.
    barred_until: Moment,
    /// The slot of a deleted or overwritten lease, until the store has it or a later one again.
    erased_slot: Option<Slot>,
    /// The lease looked abandoned at first sight, and has not changed since.
    is_abandoned: bool,
    /// The latest holder of another elector, the length that it stated, and until when its like
    /// may be waiting.
    stranger: Option<(CandidateId, Duration, Moment)>,
    /// The tenure of this process that was renewed last, and when that write left.
    renewed: Option<(Token, Moment)>,
    token: Token,
    revision: u64,
}

impl<T> Judge<T> {
    /// Knows nothing yet. `ttl` is the lease of this process.
    #[must_use]
    pub fn new(ttl: Ttl) -> Self {
        Self {
            ttl,
            latest: None,
            is_deleted: false,
            learnt: Moment::default(),
            stamped: Moment::default(),
            held_until: Moment::default(),
            barred_until: Moment::default(),
            erased_slot: None,
            is_abandoned: false,
            stranger: None,
            renewed: None,
            token: Token::default(),
            revision: 0,
        }
    }

    /// The lease, as far as is known.
    #[must_use]
    pub fn lease(&self) -> Option<&Lease<T>> {
        self.latest.as_ref().filter(|_| !self.is_deleted)
    }

    /// A version that came unasked, from a watch: it may be of any age. True when the election
    /// stands otherwise now, which it does not after a renewal.
    pub fn told(&mut self, lease: Lease<T>, now: Moment) -> bool {
        let before = self.holding(now);
        if self.latest.as_ref().is_none_or(|latest| latest.version < lease.version) {
            self.accept(lease, now);
        }
        before != Holding { again: before.again, ..self.holding(now) }
    }

    /// The answer to a request that left at `sent`. False when it leaves open what is true.
    fn answered(&mut self, lease: Option<Lease<T>>, sent: Moment, now: Moment) -> bool {
        // Only such an answer can show that versions went back, as after a restore.
        let is_newest = self.latest.is_none() || self.learnt < sent;
        match lease {
            Some(lease) if is_newest => self.accept(lease, now),
            Some(lease) => _ = self.told(lease, now),
            None if self.lease().is_none() => {}
            None if is_newest => {
                self.on_erased(now);
                (self.is_deleted, self.learnt) = (true, now);
            }
            None => return false,
        }
        true
    }

    fn accept(&mut self, lease: Lease<T>, now: Moment) {
        if self.lease().is_some_and(|known| lease.erases(known)) {
            self.on_erased(now);
        }
        self.erased_slot
            .take_if(|erased| lease.slot.as_ref().is_some_and(|stored| stored.name >= erased.name));
        let known = self.lease();
        let is_news = known.is_none_or(|known| known.version != lease.version);
        let is_same = known.is_some_and(|known| {
            (&known.object, &known.stamp, &known.holder)
                == (&lease.object, &lease.stamp, &lease.holder)
        });
        // Renewals are no news to observers.
        if known.is_none_or(|known| known.holder != lease.holder) {
            self.revision = self.revision.max(lease.version);
        }
        if !is_same {
            self.is_abandoned = self.latest.is_none() && lease.looks_abandoned;
            (self.stamped, self.held_until) = (now, now + lease.holder.lasts());
            if let Holder::Stranger(_, leader) = &lease.holder {
                // The stranger's lease runs out, and then another candidate of its elector has as
                // long again to take it.
                let stated = leader.ttl.get();
                self.stranger = Some((leader.id.clone(), stated, now + stated * 2));
            }
        }
        if is_news {
            self.learnt = now;
        }
        self.token = self.token.max(lease.token);
        self.revision = self.revision.max(self.token.get());
        (self.latest, self.is_deleted) = (Some(lease), false);
    }

    /// The lease was deleted or overwritten. It may have been renewed or taken after it was last
    /// seen, so the wait starts now.
    fn on_erased(&mut self, now: Moment) {
        self.erased_slot = self.slot();
        let stated = self.latest.as_ref().map(|lease| lease.holder.lasts()).unwrap_or_default();
        self.barred_until = self.barred_until.max(now + stated.max(self.ttl.get()));
    }

    /// Whether a write may rest on what is known. After a restore the store uses its numbers
    /// again, so an old version could match another holder's.
    fn is_recent(&self, now: Moment) -> bool {
        self.lease().is_some() && now < self.learnt + self.ttl.get()
    }

    /// The token with which this bid may take the lease now.
    fn grant(&self, bid: &Bid, now: Moment) -> Result<Option<Token>, StoreError> {
        let Some(lease) = self.lease() else { return Ok(None) };
        if let Some((id, stated, until)) = &self.stranger
            && now < *until
            && *stated < bid.ttl.get() + SLACK
        {
            let (fits, stated, own) = (Span(stated.saturating_sub(SLACK)), Span(*stated), bid.ttl);
            let why = format!(
                "{id} of another elector holds {} for {stated} at a time. client-go before 1.27 \
                 takes a Lease after its own time, whatever the Lease states, and would lead beside \
                 a holder with a ttl of {own}. Give a ttl of at most {fits}; until then this \
                 process contends only when such candidates have gone",
                bid.election
            );
            return Err(StoreError::Refused { why });
        }
        let is_heir = lease.holder == Holder::Nobody(Some(bid.candidate.clone()));
        let from = if is_heir { self.barred_until } else { self.free_from() };
        // No higher than the version that the write gets, so the next token is higher even if all
        // that is written down gets lost.
        let token = Token::new(lease.version.max(self.revision).saturating_add(1));
        Ok((from <= now).then_some(token))
    }

    /// From when on anybody may take the lease.
    fn free_from(&self) -> Moment {
        let kept = match self.lease().map(|lease| &lease.holder) {
            Some(Holder::Nobody(Some(_))) => self.stamped + self.ttl.get() / 4,
            Some(_) => self.held_until,
            None => Moment::default(),
        };
        kept.max(self.barred_until)
    }

    fn estate(&self, now: Moment) -> Estate {
        let held_for = (now < self.barred_until).then(|| self.barred_until.since(now));
        Estate { held_for, token: self.token, slot: self.slot() }
    }

    fn slot(&self) -> Option<Slot> {
        self.erased_slot.clone().or_else(|| self.latest.as_ref()?.slot.clone())
    }

    /// The write that puts back what was erased, if one is needed.
    fn repair(&self, now: Moment) -> Option<Edit> {
        if self.lease()?.holder == Holder::Blank && now < self.barred_until {
            return Some(Edit::Restore(self.estate(now)));
        }
        self.erased_slot.clone().map(Edit::Slot)
    }

    /// How the election stands, as far as is known.
    #[must_use]
    pub fn holding(&self, now: Moment) -> Holding {
        let lease = self.lease().filter(|_| now < self.held_until && !self.is_abandoned);
        let tenure = lease.and_then(|lease| lease.holder.tenure());
        let free_from = self.free_from();
        Holding {
            holder: tenure.map(|(session, leader)| (session, leader.clone())),
            revision: Revision::new(self.revision),
            position: 1,
            again: (now < free_from).then(|| free_from.since(now)),
        }
    }

    fn verdict(&self, written: bool, now: Moment) -> Verdict {
        Verdict { written, holding: self.holding(now), slot: self.slot() }
    }
}
