//! The reference meaning of leadership: a pure, deterministic state machine.
//!
//! Replicated by Raft it is the embedded quorum; the test kit uses it as the oracle for other
//! stores. [`Ledger::apply`] takes a command and the wall time that its proposer stamped into
//! it, and gives back the outcome and the events. Two ledgers that apply the same commands in
//! the same order are equal to the byte.
//!
//! Rules that the rest of Tenure relies on:
//!
//! - Every change has its own [`Revision`]; the token of a tenure is the revision of its grant.
//!   So tokens strictly increase over *all* grants, also when one command makes many.
//! - A tenure ends by its holder's own word (resign, transfer, yield, close), by proof of its
//!   death, or by a lease that ran out. An eviction only *revokes*: the successor is granted
//!   when the holder confirms or when its lease can no longer be believed in.
//! - The end of one tenure and the grant of the next are one command.
//!
//! **Invariant:** no deadline lives here. The node that proposes an expiry keeps the clock for it.

mod answered;
mod apply;
mod command;
mod election;
mod event;
mod history;
mod lineage;
mod member;
mod outcome;
pub mod records;
mod recovery;
mod run_index;
mod session;
mod shared;
mod version;

use alloc::{collections::BTreeMap, collections::BTreeSet, vec::Vec};
use serde::{Deserialize, Serialize};

pub use command::{Command, SessionEnd, Standing};
pub use election::{Ban, Candidate, Election, Handover, Revocation, Tenure};
pub use event::{Event, EventKind};
pub use history::{EndReason, Outage, PastTenure};
pub use lineage::Lineage;
pub use member::{Location, Member, MemberChange, Members, Role};
pub use outcome::{Outcome, Refusal};
pub use session::Session;
pub use version::Versions;

use crate::{ByName, ElectionName, Incarnation, RequestId, Revision, SessionId, View, WallTime};
use answered::RecentAnswers;
use records::Records;
use run_index::RunIndex;
use session::ClosedSessions;
use shared::CopyOnWrite;

/// Most sessions that may be open at once.
pub const MAX_SESSIONS: usize = 100_000;
/// Most candidates of one election.
pub const MAX_CANDIDATES: usize = 10_000;
/// Most elections that are remembered. Beyond it, the election that has been without any
/// candidate for longest is forgotten to make room for a new one.
pub const MAX_ELECTIONS: usize = 200_000;
/// Past tenures that each election remembers.
pub const HISTORY_LENGTH: usize = 32;
/// Maximum number of run records of all jobs together. Beyond it, the oldest are dropped.
pub const MAX_RUNS: usize = 500_000;

/// What a command did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The answer to the command.
    pub outcome: Outcome,
    /// What changed, in order; each event has the next revision.
    pub events: Vec<Event>,
}

/// Sessions, elections, candidates in order, holders, tokens and history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    revision: Revision,
    /// The latest wall time stamped into any command; history never runs backwards.
    now: WallTime,
    #[serde(with = "session::as_list")]
    sessions: BTreeMap<SessionId, CopyOnWrite<Session>>,
    /// Sessions that were closed lately.
    retired: ClosedSessions,
    elections: ByName<Election>,
    /// Elections without a candidate, by the revision since which they have none.
    idle: BTreeSet<(Revision, ElectionName)>,
    /// Idle elections that are forgotten only after all others, because a slot of their work was
    /// taken. They move here from `idle` when room is needed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    kept: BTreeSet<(Revision, ElectionName)>,
    /// Highest revision of any election that was forgotten, so that no view goes back.
    forgotten: Revision,
    members: Members,
    answered: RecentAnswers,
    /// Not in a snapshot before there was one: older nodes know nothing of them.
    #[serde(default, skip_serializing_if = "Records::is_unused")]
    records: Records,
    #[serde(default, skip_serializing_if = "RunIndex::is_empty")]
    runs: RunIndex,
    /// The latest outages, oldest first. Only views read them.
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
    /// `at` is the proposer's wall clock and is used for history only. With a `request`, a
    /// command that was applied before is not applied again: the first answer is given again,
    /// without events.
    pub fn apply(&mut self, request: Option<RequestId>, at: WallTime, command: Command) -> Applied {
        self.now = self.now.max(at);
        let session = command.session();
        let writes_records = matches!(command, Command::Transact(_));
        // Reports are idempotent. Remembering their outcomes would only displace those of others.
        let request = request.filter(|_| !matches!(command, Command::Report { .. }));
        let answered = request.and_then(|id| match writes_records {
            true => self.records.answer(id),
            false => self.answer_to(session, id),
        });
        if let Some(outcome) = answered {
            return Applied { outcome, events: Vec::new() };
        }
        let raises = matches!(command, Command::Member(MemberChange::Raise { .. }));
        let mut step = apply::Step::new(self);
        // Keys that contend because the version was raised are new, however old they are.
        let before = Some(step.revision()).filter(|_| !raises);
        let outcome = step.run(command);
        let mut events = step.into_events();
        self.records.follow(&events);
        while let Some((election, sessions)) = self.records.next_contested() {
            let mut step = apply::Step::new(self);
            step.contest_by_keys(&election, sessions, before);
            let more = step.into_events();
            self.records.follow(&more);
            events.extend(more);
        }
        match request {
            Some(id) if writes_records => self.records.remember(id, &outcome, self.revision),
            Some(id) => self.remember(session, id, outcome.clone()),
            None => {}
        }
        Applied { outcome, events }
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

    /// The answer to a request that belongs to no session, if it was carried out lately.
    #[must_use]
    pub fn answered(&self, request: RequestId) -> Option<Outcome> {
        self.answered.get(request)
    }

    fn answer_to(&self, session: Option<SessionId>, id: RequestId) -> Option<Outcome> {
        // An answer that was given while the session was not open lies with the common ones.
        let session = session.and_then(|session| self.sessions.get(&session));
        session.and_then(|session| session.answered.get(id)).or_else(|| self.answered.get(id))
    }

    fn remember(&mut self, session: Option<SessionId>, id: RequestId, outcome: Outcome) {
        match session.and_then(|session| self.sessions.get_mut(&session)) {
            Some(session) => session.answered.push(id, outcome, RecentAnswers::PER_SESSION),
            None => self.answered.push(id, outcome, RecentAnswers::WITHOUT_SESSION),
        }
    }

    /// Number of the last applied change.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// One election, when it is known.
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

    /// All elections, in no order that means anything; there may be very many.
    #[must_use]
    pub fn all_elections(&self) -> &ByName<Election> {
        &self.elections
    }

    /// One session, when it is open.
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

    /// Settings and notes beside the elections.
    #[must_use]
    pub fn records(&self) -> &Records {
        &self.records
    }

    /// The nodes of the cluster.
    #[must_use]
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// The version of the cluster: what its log may hold.
    #[must_use]
    pub fn version(&self) -> u16 {
        self.members.version()
    }

    /// Who leads an election, as far as this ledger goes; an election that was never heard of
    /// is vacant.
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
