//! One operation of the port, as reads and conditional writes.

use super::{
    super::{Bid, Hold, Holding, Slot, StoreError},
    Edit, Estate, Judge, Lease,
};
use crate::{CandidateId, Moment, SessionId, Token};

/// Requests of one errand. Each lost race takes two; after these the registrar asks again.
const MOST_REQUESTS: u32 = 12;

/// What a process wants of one lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wish {
    /// To know how it stands.
    Look,
    /// To hold it.
    Acquire(Bid),
    /// To hold it for a ttl from this moment, at which the contender has asked.
    Renew(Hold, Moment),
    /// To end what this session holds: the tenure of this token, or any; perhaps in favour of a candidate.
    Release(SessionId, Option<Token>, Option<CandidateId>),
    /// To record a slot.
    Take(Slot),
}

/// A wish on its way.
#[derive(Debug, Clone)]
pub struct Errand {
    wish: Wish,
    progress: Progress,
    requests: u32,
    /// When its latest request left, and the version on which that rests.
    sent: (Moment, Option<u64>),
    /// The latest write repairs the lease; the errand's own write is still to come.
    is_repairing: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// What the judge remembers will do for a write, which checks itself, but not for an answer.
    Begun,
    /// The lease is not the version that the latest write rested on.
    Refuted,
    /// What the judge knows is no older than this errand.
    Informed,
    Written,
}

/// What the shell does next for an errand.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Move<T> {
    /// Reads the lease, from no cache.
    Read,
    /// Makes the lease, unless it is there.
    Create(Estate),
    /// Writes this document back with a change, unless the lease has changed since.
    Write(T, Edit),
    /// Nothing: the errand is over.
    End(Result<Verdict, StoreError>),
}

/// What the store answers to a [`Move`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply<T> {
    /// The lease as it is, if there is one.
    Read(Option<Lease<T>>),
    /// The lease as it was made or written.
    Written(Lease<T>),
    /// Another write came first; nothing was changed.
    Conflict,
}

/// What came of an errand.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// Whether the errand has changed the lease as was wished.
    pub written: bool,
    /// How the election stands.
    pub holding: Holding,
    /// The slot that is recorded.
    pub slot: Option<Slot>,
}

impl From<Wish> for Errand {
    fn from(wish: Wish) -> Self {
        let sent = (Moment::default(), None);
        Self { wish, progress: Progress::Begun, requests: 0, sent, is_repairing: false }
    }
}

impl Errand {
    /// What to do now. Unless it is the end, the store's answer goes to [`Errand::heard`]; without
    /// an answer the errand is dropped, and its outcome unknown.
    pub fn next<T: Clone>(&mut self, judge: &Judge<T>, now: Moment) -> Move<T> {
        // One write serves all renewals that were asked for before it left, so a store that is
        // slow gets fewer of them and not more.
        if let (Wish::Renew(hold, asked), Some((token, sent))) = (&self.wish, judge.renewed)
            && token == hold.token
            && *asked < sent
        {
            self.progress = Progress::Written;
        }
        let version = judge.lease().map(|lease| lease.version);
        let may_write = match self.progress {
            Progress::Begun => judge.is_recent(now),
            Progress::Refuted => judge.is_recent(now) && version > self.sent.1,
            Progress::Informed => true,
            Progress::Written => return Move::End(Ok(judge.verdict(true, now))),
        };
        if self.requests >= MOST_REQUESTS {
            let why = "others change the lease all the time".into();
            return Move::End(Err(StoreError::Unavailable { why }));
        }
        self.requests += 1;
        self.sent = (now, version);
        // Observers never write, and a renewal must not wait for another write.
        let repair =
            judge.repair(now).filter(|_| !matches!(self.wish, Wish::Look | Wish::Renew(..)));
        self.is_repairing = repair.is_some();
        let write = match judge.lease().zip(repair) {
            Some((lease, edit)) => Ok(Some(Move::Write(lease.document.clone(), edit))),
            None => self.write(judge, now),
        };
        match write {
            Ok(Some(write)) if may_write => write,
            _ if self.progress != Progress::Informed => Move::Read,
            Err(refusal) => Move::End(Err(refusal)),
            Ok(_) => Move::End(Ok(judge.verdict(false, now))),
        }
    }

    /// The answer to its latest move.
    pub fn heard<T>(&mut self, judge: &mut Judge<T>, reply: Reply<T>, now: Moment) {
        let (sent, base) = self.sent;
        self.progress = match reply {
            Reply::Read(lease) => match judge.answered(lease, sent, now) {
                true => Progress::Informed,
                false => Progress::Refuted,
            },
            Reply::Written(lease) => {
                if let Wish::Renew(hold, _) = &self.wish {
                    judge.renewed = judge.renewed.max(Some((hold.token, sent)));
                }
                judge.answered(Some(lease), sent, now);
                // Creating or repairing the lease only prepares the requested write.
                if base.is_some() && !self.is_repairing {
                    Progress::Written
                } else {
                    Progress::Informed
                }
            }
            Reply::Conflict => Progress::Refuted,
        };
    }

    /// The write that fulfils the wish, if one does.
    fn write<T: Clone>(
        &self,
        judge: &Judge<T>,
        now: Moment,
    ) -> Result<Option<Move<T>>, StoreError> {
        let Some(lease) = judge.lease() else {
            let needs_one = matches!(self.wish, Wish::Acquire(_) | Wish::Take(_));
            return Ok(needs_one.then(|| Move::Create(judge.estate(now))));
        };
        let valid = |session| lease.holder.token_of(session).filter(|_| now < judge.held_until);
        let edit = match &self.wish {
            Wish::Look => None,
            // The write also makes void a release of an earlier candidacy that is still on its way.
            Wish::Acquire(bid) if valid(bid.session).is_some() => Some(Edit::Renew),
            Wish::Acquire(bid) => judge.grant(bid, now)?.map(|it| Edit::Grant(bid.clone(), it)),
            Wish::Renew(hold, _) => {
                (valid(hold.session) == Some(hold.token)).then_some(Edit::Renew)
            }
            Wish::Release(session, token, successor) => {
                let held = lease.holder.token_of(*session);
                let is_meant = held.is_some() && (token.is_none() || *token == held);
                is_meant.then(|| Edit::Release(successor.clone()))
            }
            Wish::Take(slot) => {
                let is_later = lease.slot.as_ref().is_none_or(|before| before.name < slot.name);
                is_later.then(|| Edit::Slot(slot.clone()))
            }
        };
        Ok(edit.map(|edit| Move::Write(lease.document.clone(), edit)))
    }
}
