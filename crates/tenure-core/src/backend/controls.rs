//! An operator's commands on a store that only provides leases.
//!
//! The store keeps [`Marks`] beside each lease, and returns them. [`Marks::plan`] decides what a
//! command writes, and the [`StoreAdapter`](super::StoreAdapter) what a leader does about it.
//!
//! **Invariant:** safety never depends on a mark. A mark can make a leader stop sooner, or keep a
//! candidate from starting. It never shortens a lease.

use alloc::{string::String, vec::Vec};
use core::{fmt, time::Duration};

use super::{AcquireRequest, ElectionState, HeldLease, Obstacle, StoreFuture};
use crate::{
    CandidateId, ElectionName, Incarnation, SessionId, Token, Value,
    ledger::{Command, Refusal},
};

/// Maximum number of standbys that a store lists for one election. Further ones write nothing.
/// When a listed one leaves, another takes its place within half a minute.
pub const MAX_STANDBYS: usize = 16;
/// Maximum number of places in the queue for one lock. A *place* is the short-lived announcement by which a
/// waiter keeps its turn. Every poll counts the places, so their number must be limited too.
pub const MAX_QUEUE_LEN: usize = 64;

/// How a candidate treats the queue of waiters for a lock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Queueing {
    /// It takes a free election whoever waits. For a job or service, it does not matter which instance wins.
    #[default]
    Ignore,
    /// It lets all waiters go first, and takes no place, because it will not wait.
    Yield,
    /// It takes a place, and waits for its turn.
    Join,
}

/// The operations of a store that keeps marks. Such a store has no sessions: each lease counts from
/// its own grant or renewal.
pub trait Controls: Send + Sync {
    /// Like [`Backend::acquire`](super::Backend::acquire), for a waiter for a lock. It refuses a free lock
    /// while another process has an older place than this one, unless a handover names this candidate. A
    /// process without a place is last.
    fn acquire_in_turn(&self, request: AcquireRequest) -> StoreFuture<'_, Attempt>;

    /// Like [`Backend::look`](super::Backend::look), with this process's position among the places of each
    /// election.
    fn look_in_turn(
        &self,
        process: Incarnation,
        elections: Vec<ElectionName>,
    ) -> StoreFuture<'_, Vec<ElectionState>>;

    /// Like [`Backend::renew`](super::Backend::renew). For each hold, returns the request for its
    /// leader, or `None` if the session does not hold it.
    fn renew_and_read(
        &self,
        session: SessionId,
        leases: Vec<HeldLease>,
    ) -> StoreFuture<'_, Vec<Option<LeaderRequest>>>;

    /// Reads the marks of these elections, in the same order.
    fn marks(&self, elections: Vec<ElectionName>) -> StoreFuture<'_, Vec<Marks>>;

    /// While an election is paused, the store grants no new tenure. The mark does not expire.
    fn set_paused(&self, election: ElectionName, is_paused: bool) -> StoreFuture<'_, ()>;

    /// Replaces the request for the tenure with this token, unless it is evicted. Returns false if
    /// that tenure has ended.
    fn set_request(
        &self,
        election: ElectionName,
        token: Token,
        request: LeaderRequest,
    ) -> StoreFuture<'_, bool>;

    /// Lists a standby, if it is listed already or the list has room.
    fn announce(&self, announcement: Announcement) -> StoreFuture<'_, ()>;
}

/// The result of [`Controls::acquire_in_turn`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt {
    /// The election afterwards, with the waiter's position.
    pub state: ElectionState,
    /// The pause or grace period that would keep the waiter out even if it were first. It then has no place.
    pub blocked_by: Option<Obstacle>,
}

/// What an operator wants of one tenure.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeaderRequest {
    /// Nothing.
    Keep,
    /// Stop the work, and let this candidate or any other lead.
    Handover(Option<CandidateId>),
    /// Stop at once, and do not renew again.
    Evict,
}

impl LeaderRequest {
    /// Parses the stored form. A request of a later version is ignored.
    #[must_use]
    pub fn from_text(text: &str) -> Self {
        match text.split_once(' ').unwrap_or((text, "")) {
            ("handover", to) => Self::Handover(CandidateId::new(to).ok()),
            ("evict", _) => Self::Evict,
            _ => Self::Keep,
        }
    }
}

/// The stored form.
impl fmt::Display for LeaderRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Keep => Ok(()),
            Self::Handover(None) => f.write_str("handover"),
            Self::Handover(Some(to)) => write!(f, "handover {to}"),
            Self::Evict => f.write_str("evict"),
        }
    }
}

impl HeldLease {
    /// The elections that a response of [`Controls::renew_and_read`] reports as not held.
    #[doc(hidden)]
    #[must_use]
    pub fn lapsed(leases: &[Self], requests: &[Option<LeaderRequest>]) -> Vec<ElectionName> {
        let is_lapsed = |(index, _): &(usize, _)| requests.get(*index).is_none_or(Option::is_none);
        leases
            .iter()
            .enumerate()
            .filter(is_lapsed)
            .map(|(_, lease)| lease.election.clone())
            .collect()
    }
}

/// A candidate's entry in the list of standbys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Announcement {
    /// The candidate.
    pub request: AcquireRequest,
    /// What becomes of its entry.
    pub kind: AnnouncementKind,
}

/// The kinds of [`Announcement`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnnouncementKind {
    /// Lists a standby for this long, which must exceed [`Announcement::PLACE_LIFETIME`].
    Standby(Duration),
    /// Takes or renews a place in the queue for a lock.
    Place,
    /// Removes the entry.
    Withdrawal,
}

impl Announcement {
    /// The lifetime of a standby's entry, to which the adapter adds two poll intervals. A standby repeats its
    /// announcement about every 25 s, so the entry survives one lost announcement.
    pub const USUAL_LIFETIME: Duration = Duration::from_secs(55);
    /// The lifetime of a place in the queue for a lock. A dead waiter holds up the others for this
    /// long. The stores recognise a place by it, so it cannot change.
    pub const PLACE_LIFETIME: Duration = Duration::from_secs(3);

    /// How long the entry lasts. This is also the stored form of its kind.
    #[must_use]
    pub fn lifetime(&self) -> Duration {
        match self.kind {
            AnnouncementKind::Standby(lifetime) => lifetime,
            AnnouncementKind::Place => Self::PLACE_LIFETIME,
            AnnouncementKind::Withdrawal => Duration::ZERO,
        }
    }

    /// A new entry is listed only if the list has fewer than this many.
    #[must_use]
    pub fn max_listed(&self) -> usize {
        if self.kind == AnnouncementKind::Place { MAX_QUEUE_LEN } else { MAX_STANDBYS }
    }
}

/// What a store keeps beside one election's lease.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Marks {
    /// Whether the election has ever had a leader.
    pub exists: bool,
    /// Whether it is paused.
    pub is_paused: bool,
    /// The current tenure.
    pub holder: Option<(SessionId, Token)>,
    /// The request for that tenure.
    pub request: Option<LeaderRequest>,
    /// The announcements that have not expired.
    pub announced: Vec<(SessionId, CandidateId, Value)>,
}

/// What an operator's command writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MarkWrite {
    /// [`Controls::set_paused`].
    Paused(bool),
    /// [`Controls::set_request`].
    Request(Token, LeaderRequest),
    /// The marks already say so.
    Nothing,
}

impl Marks {
    /// The waiting candidates. This leaves out the leader, whose entry stays listed for a moment after its
    /// grant.
    pub fn standbys(&self) -> impl Iterator<Item = (&CandidateId, &Value)> {
        let holder = self.holder.map(|(session, _)| session.process);
        let others = self.announced.iter().filter(move |(it, ..)| Some(it.process) != holder);
        others.map(|(_, id, value)| (id, value))
    }

    /// Whether more candidates may wait than are listed.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.announced.len() >= MAX_STANDBYS
    }

    /// The election of a command that [`Marks::plan`] supports.
    #[must_use]
    pub fn election_of(command: &Command) -> Option<&ElectionName> {
        match command {
            Command::Pause { election }
            | Command::Resume { election }
            | Command::Reserve { election, .. }
            | Command::CancelReserve { election }
            | Command::Evict { election, ban: None, .. } => Some(election),
            _ => None,
        }
    }

    /// Decides what a command writes.
    ///
    /// # Errors
    /// The refusal that a quorum would give.
    pub fn plan(&self, command: &Command) -> Result<MarkWrite, Refusal> {
        let Some(election) = Self::election_of(command).cloned() else {
            return Err(Refusal::Unsupported { what: String::from("this command") });
        };
        if !self.exists {
            return Err(Refusal::NoElection { election });
        }
        let current = self.holder.map(|(_, token)| token);
        let tenure = |if_token: Option<Token>| match if_token {
            Some(expected) if if_token != current => {
                Err(Refusal::TokenChanged { expected, current })
            }
            _ => current.ok_or_else(|| Refusal::Vacant { election: election.clone() }),
        };
        Ok(match command {
            Command::Pause { .. } => MarkWrite::Paused(true),
            Command::Resume { .. } => MarkWrite::Paused(false),
            Command::Evict { if_token, .. } => {
                MarkWrite::Request(tenure(*if_token)?, LeaderRequest::Evict)
            }
            Command::Reserve { to, if_token, .. } => {
                let token = tenure(*if_token)?;
                self.check_handover(election, to.as_ref())?;
                MarkWrite::Request(token, LeaderRequest::Handover(to.clone()))
            }
            // `CancelReserve` is the only command left. It clears a handover request, but not an eviction.
            _ => match (current, &self.request) {
                (Some(token), Some(LeaderRequest::Handover(_))) => {
                    MarkWrite::Request(token, LeaderRequest::Keep)
                }
                _ => MarkWrite::Nothing,
            },
        })
    }

    fn check_handover(
        &self,
        election: ElectionName,
        to: Option<&CandidateId>,
    ) -> Result<(), Refusal> {
        let is_waiting = self.standbys().any(|(id, _)| to.is_none_or(|to| id == to));
        match to {
            _ if is_waiting || self.is_full() => Ok(()),
            Some(to) => Err(Refusal::NoSuchCandidate { election, candidate: to.clone() }),
            None => Err(Refusal::NoSuccessor { election }),
        }
    }
}
