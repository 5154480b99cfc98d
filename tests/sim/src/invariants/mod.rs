//! The invariants, one per file. All are checked against true time, which only the simulator knows.

mod acknowledged;
mod current_answers;
mod election_safety;
mod fence;
mod jobs;
mod leader_completeness;
mod lease_respected;
mod liveness;
mod lock_queue;
mod log_matching;
mod machine_runs;
mod named_tenure;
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
use acknowledged::AcknowledgedOutcomes;
use current_answers::CurrentResponses;
use election_safety::ElectionSafety;
use fence::Fence;
pub(crate) use jobs::JobRules;
use lease_respected::LeaseRespected;
use liveness::Liveness;
use lock_queue::LockQueue;
use log_matching::LogMatching;
use machine_runs::MachineRuns;
use named_tenure::NamedTenure;
use one_holder::OneHolder;
use records::RecordDurability;
use state_machine::StateMachine;
use tokens_rise::MonotonicTokens;
use views_forward::MonotonicViews;
use work_stopped::WorkStopped;

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Name of the invariant.
    pub invariant: &'static str,
    /// True time in nanoseconds.
    pub at_ns: u64,
    /// Description of the violation.
    pub message: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {} ms: {}", self.invariant, self.at_ns / 1_000_000, self.message)
    }
}

/// The first violation of one invariant, if any.
#[derive(Debug, Default)]
struct FirstViolation(Option<Violation>);

impl FirstViolation {
    fn record(&mut self, invariant: &'static str, at_ns: u64, message: String) {
        self.0.get_or_insert(Violation { invariant, at_ns, message });
    }
}

/// All invariants.
pub(crate) struct Invariants {
    pub(crate) one_holder: OneHolder,
    pub(crate) lease_respected: LeaseRespected,
    pub(crate) work_stopped: WorkStopped,
    pub(crate) named_tenure: NamedTenure,
    pub(crate) tokens: MonotonicTokens,
    pub(crate) fence: Fence,
    election_safety: ElectionSafety,
    logs: LogMatching,
    state_machine: StateMachine,
    pub(crate) acknowledged: AcknowledgedOutcomes,
    pub(crate) linearizable_reads: CurrentResponses,
    pub(crate) confirmed_renewals: CurrentResponses,
    pub(crate) views: MonotonicViews,
    pub(crate) records: RecordDurability,
    pub(crate) machine_runs: MachineRuns,
    pub(crate) liveness: Liveness,
    pub(crate) lock_queue: LockQueue,
    /// Set once a disk was reverted. Most invariants no longer hold then.
    fork_violation: Option<FirstViolation>,
}

impl Invariants {
    /// With `bad_clocks`, clocks exceed the drift bound, so invariants that depend on clocks are
    /// disabled.
    pub(crate) fn new(bad_clocks: bool) -> Self {
        Self {
            one_holder: OneHolder::new(bad_clocks),
            lease_respected: LeaseRespected::new(bad_clocks),
            work_stopped: WorkStopped::default(),
            named_tenure: NamedTenure::default(),
            tokens: MonotonicTokens::new(bad_clocks),
            fence: Fence::default(),
            election_safety: ElectionSafety::default(),
            logs: LogMatching::default(),
            state_machine: StateMachine::default(),
            acknowledged: AcknowledgedOutcomes::default(),
            linearizable_reads: CurrentResponses::for_views(),
            confirmed_renewals: CurrentResponses::for_renewals(),
            views: MonotonicViews::default(),
            records: RecordDurability::new(bad_clocks),
            machine_runs: MachineRuns::default(),
            liveness: Liveness::default(),
            lock_queue: LockQueue::default(),
            fork_violation: None,
        }
    }

    /// Returns a recorded violation, if any.
    pub(crate) fn first_violation(&self) -> Option<Violation> {
        if let Some(fork_violation) = &self.fork_violation {
            let violations =
                [fork_violation, &self.machine_runs.violation, &self.liveness.violation];
            return violations.into_iter().find_map(|violation| violation.0.clone());
        }
        let violations = [
            &self.one_holder.violation,
            &self.lease_respected.violation,
            &self.work_stopped.violation,
            &self.named_tenure.violation,
            &self.tokens.violation,
            &self.fence.violation,
            &self.election_safety.violation,
            &self.logs.violation,
            &self.state_machine.violation,
            &self.acknowledged.violation,
            &self.linearizable_reads.violation,
            &self.confirmed_renewals.violation,
            &self.views.violation,
            &self.records.violation,
            &self.machine_runs.violation,
            &self.liveness.violation,
            &self.lock_queue.violation,
        ];
        violations.into_iter().find_map(|violation| violation.0.clone())
    }

    /// A new cluster was started from one surviving node. Guarantees about state that only the
    /// other nodes had no longer apply, but there must still be one leader at a time and tokens
    /// must still increase.
    pub(crate) fn reset_for_new_cluster(&mut self, base_revision: Revision) {
        self.election_safety = ElectionSafety::default();
        self.logs = LogMatching::default();
        self.state_machine = StateMachine::starting_at(base_revision);
        self.acknowledged.reset_for_new_cluster(base_revision);
        self.linearizable_reads = CurrentResponses::for_views();
        self.confirmed_renewals = CurrentResponses::for_renewals();
    }

    /// A disk has lost acknowledged writes, so the log may fork and nodes may stop.
    pub(crate) fn expect_fork(&mut self) {
        self.fork_violation = Some(FirstViolation::default());
    }

    pub(crate) fn expects_fork(&self) -> bool {
        self.fork_violation.is_some()
    }

    /// Records that the nodes mishandled a fork.
    pub(crate) fn record_fork_violation(&mut self, now: u64, message: String) {
        self.fork_violation.get_or_insert_default().record(state_machine::NAME, now, message);
    }

    /// All clients were restarted for an unrelated cluster, whose tokens start over.
    pub(crate) fn reset_tokens(&mut self) {
        self.tokens = MonotonicTokens::new(false);
        self.lease_respected.ended_tokens.clear();
        self.fence = Fence::default();
        self.views = MonotonicViews::default();
    }

    pub(crate) fn on_node_restored(&mut self, id: NodeId, disk: &Restored) {
        self.logs.on_restore(id, disk);
    }

    pub(crate) fn on_node_started(&mut self, now: u64, node: &Node) {
        self.state_machine.check_state(now, node);
    }

    pub(crate) fn check_node_state(&mut self, now: u64, node: &Node) {
        self.state_machine.check_state(now, node);
    }

    pub(crate) fn on_node_stopped(&mut self, node: &Node) {
        self.logs.on_stop(node.id);
        let durable_term = node.disk.durable.hard_state.term;
        let unpersisted_terms =
            self.election_safety.on_crash(node.id, node.generation, durable_term);
        if !unpersisted_terms.is_empty() {
            self.logs.forget_terms(&unpersisted_terms);
        }
    }

    pub(crate) fn on_append(&mut self, now: u64, node: &Node, batch: &Persist) {
        self.logs.on_append(now, node.id, batch);
    }

    pub(crate) fn on_leader_elected(&mut self, now: u64, node: &Node, term: u64) {
        self.election_safety.check_leader(now, node.id, node.generation, term);
        let missing = leader_completeness::find_missing_entry(&self.logs, node.id, term);
        if let Some(message) = missing {
            self.logs.violation.record(leader_completeness::NAME, now, message);
        }
    }

    /// Checks that a newly elected node has persisted its vote. A single voter is exempt: it leads
    /// before anything is written.
    pub(crate) fn check_leader_vote(&mut self, now: u64, node: &Node, term: u64) {
        let Some(replica) = &node.replica else { return };
        let members = replica.ledger().members().iter();
        if members.filter(|(_, member)| member.role == Role::Voter).count() > 1 {
            self.election_safety.check_vote_persisted(
                now,
                node.id,
                term,
                node.disk.durable.hard_state,
            );
        }
    }

    pub(crate) fn check_node_position(&mut self, now: u64, node: &Node) {
        let Some(replica) = &node.replica else { return };
        let position = replica.position();
        self.logs.on_commit(now, node.id, position.committed, position.term);
        self.state_machine.on_applied(now, node, position.applied);
    }

    /// Records that a node applied a change. Returns true if it is the first to do so.
    pub(crate) fn on_apply(&mut self, now: u64, id: NodeId, change: &Event) -> bool {
        let is_first = self.state_machine.change(now, id, change);
        if is_first {
            self.acknowledged.on_applied(now, change);
        }
        is_first
    }

    pub(crate) fn was_removed(&self, id: NodeId) -> bool {
        self.state_machine.was_removed(id)
    }

    /// Revision of the latest change that any node has applied.
    pub(crate) fn latest_revision(&self) -> u64 {
        self.state_machine.latest_revision()
    }

    /// Index of the last entry that is known to be committed.
    pub(crate) fn commit_index(&self) -> u64 {
        self.logs.committed.last_key_value().map_or(0, |(index, _)| *index)
    }

    pub(crate) fn on_grant(
        &mut self,
        now: u64,
        election: &ElectionName,
        token: Token,
        session: SessionId,
    ) {
        self.tokens.on_grant(now, election, token, session);
    }
}
