//! The deterministic state machine that defines the semantics of elections.
//!
//! Replicated with Raft, it is the embedded quorum; the test kit also uses it as the oracle for
//! other stores. [`Ledger::apply`] takes a command and its proposer's timestamp, and returns the
//! outcome and the events. Two ledgers that apply the same commands in the same order are
//! byte-identical.
//!
//! Rules that the rest of Tenure relies on:
//!
//! - Every change has its own [`Revision`], and a tenure's token is the revision of its grant.
//!   So tokens strictly increase over *all* grants, even if one command makes many.
//! - A tenure ends at its holder's request (resign, transfer, yield, close), by proof of its
//!   death, or by lease expiry. An eviction only *revokes*: the successor is elected once the
//!   holder confirms, or the lease can no longer be valid for the holder.
//! - One command both ends a tenure and grants the next.
//!
//! **Invariant:** the ledger holds no deadlines. The node that proposes an expiry runs the timer.

mod apply;
mod command;
mod copy_on_write;
mod election;
mod event;
mod history;
mod lineage;
mod member;
mod outcome;
mod outcome_cache;
pub mod records;
mod recovery;
mod run_index;
mod session;
mod version;

use alloc::{collections::BTreeMap, collections::BTreeSet, vec::Vec};
use serde::{Deserialize, Serialize};

pub use crate::history::{EndReason, HISTORY_LENGTH, PastTenure};
pub use command::{Command, Precedence, SessionEnd};
pub use election::{Ban, Candidate, Election, Handover, Revocation, Tenure};
pub use event::{Event, EventKind};
pub use history::Outage;
pub use lineage::Lineage;
pub use member::{Location, Member, MemberChange, Members, Role};
pub use outcome::{Outcome, Refusal};
pub use session::Session;
pub use version::Versions;

use crate::{ByName, ElectionName, Incarnation, RequestId, Revision, SessionId, View, WallTime};
use copy_on_write::CopyOnWrite;
use outcome_cache::OutcomeCache;
use records::Records;
use run_index::RunIndex;
use session::ClosedSessions;

/// Maximum number of open sessions.
pub const MAX_SESSIONS: usize = 100_000;
/// Maximum number of candidates per election.
pub const MAX_CANDIDATES: usize = 10_000;
/// Maximum number of elections. At the limit, the election that has been idle longest is dropped to
/// make room for a new one.
pub const MAX_ELECTIONS: usize = 200_000;
/// Maximum number of run records of all jobs together. Beyond it, the oldest are dropped.
pub const MAX_RUNS: usize = 500_000;

/// The result of applying a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApplyResult {
    /// The response to the command.
    pub outcome: Outcome,
    /// The changes, with consecutive revisions.
    pub events: Vec<Event>,
}

/// Sessions, elections, candidates in order, holders, tokens and history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    #[serde(deserialize_with = "crate::number::bounded_revision")]
    revision: Revision,
    /// The latest timestamp of any command, so that history never runs backwards.
    now: WallTime,
    #[serde(with = "session::as_list")]
    sessions: BTreeMap<SessionId, CopyOnWrite<Session>>,
    /// Recently closed sessions.
    retired: ClosedSessions,
    elections: ByName<Election>,
    /// Elections without candidates, by the revision at which they became idle.
    idle: BTreeSet<(Revision, ElectionName)>,
    /// Idle elections with a slot, runs or a stopped service, which are dropped last. They move here from `idle` when
    /// room is needed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    kept: BTreeSet<(Revision, ElectionName)>,
    /// The highest revision of any dropped election, so that no view's revision decreases.
    forgotten: Revision,
    members: Members,
    /// The cached outcomes of requests without a session.
    answered: OutcomeCache,
    /// Omitted from snapshots until first used, because older nodes do not support records.
    #[serde(default, skip_serializing_if = "Records::is_unused")]
    records: Records,
    #[serde(default, skip_serializing_if = "RunIndex::is_empty")]
    runs: RunIndex,
    /// The latest outages, oldest first. For display only.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    outages: Vec<Outage>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lineage: Option<Lineage>,
}

impl Ledger {
    /// An empty ledger whose first nodes are `members`.
    #[must_use]
    pub fn new(members: Members) -> Self {
        Self { members, ..Self::default() }
    }

    /// Applies one command.
    ///
    /// `timestamp` is the proposer's wall clock, used only for history. With a `request` id, a duplicate
    /// is not applied again: it returns the original outcome and no events.
    pub fn apply(
        &mut self,
        request: Option<RequestId>,
        timestamp: WallTime,
        command: Command,
    ) -> ApplyResult {
        self.now = self.now.max(timestamp);
        let session = command.session();
        let writes_records = matches!(command, Command::Transact(_));
        // Reports are idempotent. Caching their outcomes would only displace others.
        let request = request.filter(|_| !matches!(command, Command::Report { .. }));
        let cached = request.and_then(|id| {
            if writes_records {
                self.records.cached_outcome(id)
            } else {
                self.cached_outcome(session, id)
            }
        });
        if let Some(outcome) = cached {
            return ApplyResult { outcome, events: Vec::new() };
        }
        let raises_version = matches!(command, Command::Member(MemberChange::Raise { .. }));
        let revision_before = self.revision;
        let mut applier = apply::Applier::new(self);
        // Keys that become candidates through a version upgrade count as new, whatever their age.
        let new_after = (!raises_version).then_some(applier.revision());
        let outcome = applier.run(command);
        let mut events = applier.into_events();
        self.records.apply_events(&events);
        // etcd clients campaign by writing keys, so changed records can change elections, and those can
        // change records again. Repeat until both agree.
        while let Some((election, sessions)) = self.records.pop_dirty_election() {
            let mut applier = apply::Applier::new(self);
            applier.reconcile_campaign_keys(&election, sessions, new_after);
            let key_events = applier.into_events();
            self.records.apply_events(&key_events);
            events.extend(key_events);
        }
        debug_assert!(
            self.revision.get() - revision_before.get() == events.len() as u64,
            "every event has a revision of its own, and every revision has an event"
        );
        match request {
            Some(id) if writes_records => self.records.cache_outcome(id, &outcome, self.revision),
            Some(id) => self.cache_outcome(session, id, outcome.clone()),
            None => {}
        }
        ApplyResult { outcome, events }
    }

    /// The latest wall time in any command.
    #[must_use]
    pub fn last_timestamp(&self) -> WallTime {
        self.now
    }

    /// The latest outages, oldest first.
    #[must_use]
    pub fn outages(&self) -> &[Outage] {
        &self.outages
    }

    /// The cached outcome of a recent request without a session.
    #[must_use]
    pub fn sessionless_outcome(&self, request: RequestId) -> Option<Outcome> {
        self.answered.get(request)
    }

    fn cached_outcome(&self, session: Option<SessionId>, id: RequestId) -> Option<Outcome> {
        // If the session was not open at the time, the outcome is in the shared cache.
        let session = session.and_then(|session| self.sessions.get(&session));
        session.and_then(|session| session.answered.get(id)).or_else(|| self.answered.get(id))
    }

    fn cache_outcome(&mut self, session: Option<SessionId>, id: RequestId, outcome: Outcome) {
        match session.and_then(|session| self.sessions.get_mut(&session)) {
            Some(session) => session.answered.push(id, outcome, OutcomeCache::PER_SESSION),
            None => self.answered.push(id, outcome, OutcomeCache::WITHOUT_SESSION),
        }
    }

    /// The revision of the last applied change.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The election with this name, if it exists.
    #[must_use]
    pub fn election(&self, name: &ElectionName) -> Option<&Election> {
        self.elections.get(name)
    }

    /// All elections whose name begins with `prefix`, in the order of their names.
    pub fn elections<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a ElectionName, &'a Election)> {
        self.elections.sorted(prefix).into_iter()
    }

    /// All elections, in arbitrary order. There may be very many.
    #[must_use]
    pub fn all_elections(&self) -> &ByName<Election> {
        &self.elections
    }

    /// The session with this id, if it is open.
    #[must_use]
    pub fn session(&self, id: SessionId) -> Option<&Session> {
        self.sessions.get(&id).map(|session| &**session)
    }

    /// All open sessions.
    pub fn sessions(&self) -> impl Iterator<Item = (SessionId, &Session)> {
        self.sessions.iter().map(|(&id, session)| (id, &**session))
    }

    /// The open sessions of one process.
    pub fn sessions_of(&self, process: Incarnation) -> impl Iterator<Item = SessionId> {
        let first = SessionId { process, number: 1 };
        let last = SessionId { process, number: u32::MAX };
        self.sessions.range(first..=last).map(|(&id, _)| id)
    }

    /// The key-value records.
    #[must_use]
    pub fn records(&self) -> &Records {
        &self.records
    }

    /// The nodes of the cluster.
    #[must_use]
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// The cluster version, which determines the commands that the log may contain.
    #[must_use]
    pub fn version(&self) -> u16 {
        self.members.version()
    }

    /// The election's leader according to this ledger. An unknown election is vacant.
    #[must_use]
    pub fn view(&self, name: &ElectionName) -> (View, Revision) {
        match self.elections.get(name) {
            Some(election) => {
                let leader = election
                    .leader(|session| self.sessions.get(&session).map(|session| session.ttl()));
                (leader.map_or(View::Vacant, View::Led), election.revision())
            }
            None => (View::Vacant, self.forgotten),
        }
    }
}
