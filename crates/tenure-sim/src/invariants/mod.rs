//! What must hold, one file each; all of it by true time, which only the simulator knows.

mod acknowledged;
mod current_answers;
mod election_safety;
mod fence;
mod leader_completeness;
mod lease_respected;
mod liveness;
mod log_matching;
mod machine_runs;
mod one_holder;
mod records;
mod state_machine;
mod tokens_rise;
mod views_forward;
mod work_stopped;

use std::fmt;

use tenure_core::{
    ElectionName, NodeId, Revision, SessionId, Token,
    ledger::{Event, Role},
};
use tenure_replica::{Persist, Restored};

use crate::world::Node;
use acknowledged::Promises;
use current_answers::CurrentAnswers;
use election_safety::ElectionSafety;
use fence::Fence;
use lease_respected::LeaseRespected;
use liveness::Liveness;
use log_matching::LogMatching;
use machine_runs::MachineRuns;
use one_holder::OneHolder;
use records::RecordsKept;
use state_machine::StateMachine;
use tokens_rise::TokensRise;
use views_forward::ViewsForward;
use work_stopped::WorkStopped;

/// A promise was broken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Which invariant says so.
    pub invariant: &'static str,
    /// True time in nanoseconds.
    pub at: u64,
    /// What was seen.
    pub why: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {} ms: {}", self.invariant, self.at / 1_000_000, self.why)
    }
}

/// The first time that one invariant did not hold.
#[derive(Debug, Default)]
struct Verdict(Option<Violation>);

impl Verdict {
    fn broken(&mut self, invariant: &'static str, at: u64, why: String) {
        self.0.get_or_insert(Violation { invariant, at, why });
    }
}

/// All invariants.
pub(crate) struct Law {
    pub(crate) holder: OneHolder,
    pub(crate) respected: LeaseRespected,
    pub(crate) stopped: WorkStopped,
    pub(crate) tokens: TokensRise,
    pub(crate) fence: Fence,
    election: ElectionSafety,
    logs: LogMatching,
    state: StateMachine,
    pub(crate) acknowledged: Promises,
    pub(crate) current: CurrentAnswers,
    pub(crate) renewed: CurrentAnswers,
    pub(crate) views: ViewsForward,
    pub(crate) records: RecordsKept,
    pub(crate) stops: MachineRuns,
    pub(crate) liveness: Liveness,
    /// Set once a disk was reverted. Most invariants no longer hold then.
    fork: Option<Verdict>,
}

impl Law {
    /// `lying` clocks run outside of the bound: what rests on clocks is not promised then.
    pub(crate) fn new(lying: bool) -> Self {
        Self {
            holder: OneHolder::new(lying),
            respected: LeaseRespected::new(lying),
            stopped: WorkStopped::default(),
            tokens: TokensRise::new(lying),
            fence: Fence::default(),
            election: ElectionSafety::default(),
            logs: LogMatching::default(),
            state: StateMachine::default(),
            acknowledged: Promises::default(),
            current: CurrentAnswers::of_views(),
            renewed: CurrentAnswers::of_renewals(),
            views: ViewsForward::default(),
            records: RecordsKept::new(lying),
            stops: MachineRuns::default(),
            liveness: Liveness::default(),
            fork: None,
        }
    }

    /// What was broken first, if anything.
    pub(crate) fn broken(&self) -> Option<Violation> {
        if let Some(fork) = &self.fork {
            let verdicts = [fork, &self.stops.verdict, &self.liveness.verdict];
            return verdicts.into_iter().find_map(|verdict| verdict.0.clone());
        }
        let verdicts = [
            &self.holder.verdict,
            &self.respected.verdict,
            &self.stopped.verdict,
            &self.tokens.verdict,
            &self.fence.verdict,
            &self.election.verdict,
            &self.logs.verdict,
            &self.state.verdict,
            &self.acknowledged.verdict,
            &self.current.verdict,
            &self.renewed.verdict,
            &self.views.verdict,
            &self.records.verdict,
            &self.stops.verdict,
            &self.liveness.verdict,
        ];
        verdicts.into_iter().find_map(|verdict| verdict.0.clone())
    }

    /// A new cluster began with what one node had of the last one. Nothing that the others knew is
    /// promised any more, but there is still one leader at a time, and tokens still rise.
    pub(crate) fn begin_anew(&mut self, above: Revision) {
        self.election = ElectionSafety::default();
        self.logs = LogMatching::default();
        self.state = StateMachine::after(above);
        self.acknowledged.begin_anew(above);
        self.current = CurrentAnswers::of_views();
        self.renewed = CurrentAnswers::of_renewals();
    }

    /// A disk has forgotten what it confirmed, so the log may fork and nodes may stop.
    pub(crate) fn expect_fork(&mut self) {
        self.fork = Some(Verdict::default());
    }

    pub(crate) fn expects_fork(&self) -> bool {
        self.fork.is_some()
    }

    /// The nodes have not dealt with a fork as they must.
    pub(crate) fn forked(&mut self, now: u64, why: String) {
        self.fork.get_or_insert_default().broken(state_machine::NAME, now, why);
    }

    /// All clients were restarted for an unrelated cluster, whose tokens start over.
    pub(crate) fn forget_tokens(&mut self) {
        self.tokens = TokensRise::new(false);
        self.fence = Fence::default();
        self.views = ViewsForward::default();
    }

    pub(crate) fn node_restored(&mut self, id: NodeId, disk: &Restored) {
        self.logs.restored(id, disk);
    }

    pub(crate) fn node_started(&mut self, now: u64, node: &Node) {
        self.state.look(now, node);
    }

    pub(crate) fn node_installed(&mut self, now: u64, node: &Node) {
        self.state.look(now, node);
    }

    pub(crate) fn node_gone(&mut self, node: &Node) {
        self.logs.gone(node.id);
        let durable = node.disk.durable.hard_state.term;
        let unknown = self.election.died(node.id, node.life, durable);
        if !unknown.is_empty() {
            self.logs.forget_terms(&unknown);
        }
    }

    pub(crate) fn node_appends(&mut self, now: u64, node: &Node, unit: &Persist) {
        self.logs.appends(now, node.id, unit);
    }

    pub(crate) fn node_leads(&mut self, now: u64, node: &Node, term: u64) {
        self.election.leads(now, node.id, node.life, term);
        let missing = leader_completeness::missing(&self.logs, node.id, term);
        if let Some(why) = missing {
            self.logs.verdict.broken(leader_completeness::NAME, now, why);
        }
    }

    /// A node that has just been elected. A lone voter leads before anything is written.
    pub(crate) fn node_won(&mut self, now: u64, node: &Node, term: u64) {
        let Some(replica) = &node.replica else { return };
        let members = replica.ledger().members().iter();
        if members.filter(|(_, member)| member.role == Role::Voter).count() > 1 {
            self.election.won(now, node.id, term, node.disk.durable.hard_state);
        }
    }

    pub(crate) fn node_stands(&mut self, now: u64, node: &Node) {
        let Some(replica) = &node.replica else { return };
        let position = replica.position();
        self.logs.committed(now, node.id, position.committed, position.term);
        self.state.applied(now, node, position.applied);
    }

    /// A node applied a change. True when it is the first to do so.
    pub(crate) fn node_applies(&mut self, now: u64, id: NodeId, change: &Event) -> bool {
        let first = self.state.change(now, id, change);
        if first {
            self.acknowledged.happened(now, change);
        }
        first
    }

    pub(crate) fn was_removed(&self, id: NodeId) -> bool {
        self.state.was_removed(id)
    }

    /// Number of the latest change that any node has applied.
    pub(crate) fn latest(&self) -> u64 {
        self.state.latest()
    }

    /// Index of the last entry that is known to be committed.
    pub(crate) fn committed(&self) -> u64 {
        self.logs.committed.last_key_value().map_or(0, |(index, _)| *index)
    }

    pub(crate) fn granted(
        &mut self,
        now: u64,
        election: &ElectionName,
        token: Token,
        session: SessionId,
    ) {
        self.tokens.granted(now, election, token, session);
    }
}
