//! Operator actions: handovers, evictions, pauses and membership changes.

use core::time::Duration;
use tenure_core::{
    ElectionName, RequestId, Revision, SessionId,
    ledger::{Command, Ledger, Outcome, Role as Vote, Versions},
};
use tenure_protocol::wire::ClientRequest;
use tenure_replica::{MemberRequest, WriteRequest};

use super::{
    MS, World,
    net::CloseMode,
    process::{Role, candidate},
    setup::node_name,
};
use crate::{
    event::{Actor, ActorInput, Event},
    faults::Kind,
};

impl World {
    pub(super) fn operator(&self) -> Option<usize> {
        (0..self.processes.len()).find(|index| self.processes[*index].role == Role::Operator)
    }

    pub(crate) fn operator_is_idle(&self) -> bool {
        let operator = self.operator().map(|index| &self.processes[index]);
        operator.is_some_and(|operator| operator.is_up && operator.client.open_requests() == 0)
    }

    /// The ledger of the node that has applied the most.
    pub(crate) fn newest_ledger(&self) -> Option<&Ledger> {
        let ledgers = self.nodes.iter().filter_map(|node| node.replica.as_ref());
        ledgers.map(tenure_replica::Replica::ledger).max_by_key(|ledger| ledger.revision())
    }

    pub(crate) fn submit_as_operator(&mut self, write: WriteRequest) {
        let Some(index) = self.operator() else { return };
        let process = &mut self.processes[index];
        if !process.is_up {
            return;
        }
        process.requests += 1;
        let request = RequestId { process: process.incarnation, number: process.requests };
        self.trace.line(self.now, || format!("the operator submits {write:?}"));
        self.submit_write(index, request, write, Duration::ZERO);
        self.drive_process(index);
    }

    pub(crate) fn run_operator_action(&mut self, kind: Kind) {
        let election = self.setup.elections[self.rng.index(self.setup.elections.len())].clone();
        let if_token = None;
        let command = match kind {
            Kind::HandoverRequested => {
                let successor = self.rng.percent(50);
                let successor = successor.then(|| candidate(self.rng.index(self.setup.candidates)));
                Command::Reserve { election, to: successor, if_token }
            }
            Kind::HandoverCancelled => Command::CancelReserve { election },
            Kind::Evicted => Command::Evict { election, if_token, ban: None },
            Kind::EvictedWhileNodeCutOff => {
                if !self.cut_off_holders_node(&election) {
                    return;
                }
                Command::Evict { election, if_token, ban: None }
            }
            Kind::Banned => {
                Command::Evict { election, if_token, ban: Some(self.setup.ttl.get() * 2) }
            }
            Kind::ElectionPaused => Command::Pause { election },
            Kind::ElectionResumed => Command::Resume { election },
            Kind::QuorumMoved => {
                let Some(index) = self.operator() else { return };
                if self.processes[index].link.conn.is_some()
                    && !self.is_paused(Actor::Process(index))
                {
                    self.fault_counts.add(kind);
                    self.send_once(index, ClientRequest::TransferQuorum { to: None });
                }
                return;
            }
            _ => return,
        };
        self.fault_counts.add(kind);
        self.submit_as_operator(WriteRequest::Command(command));
    }

    /// A node that considers itself the quorum leader.
    pub(super) fn leading_node(&self) -> Option<usize> {
        self.nodes.iter().position(|node| node.replica.is_some() && node.is_leader)
    }

    /// The node that serves an election's leader.
    pub(super) fn node_of_holder(&self, election: &ElectionName) -> Option<usize> {
        let mut client = self.candidates().find(|index| self.acts_as_leader(*index, election))?;
        loop {
            match self
                .net
                .remote_end(self.processes[client].link.conn?, Actor::Process(client))?
                .actor
            {
                Actor::Node(node) => return Some(node),
                Actor::Process(relay) => client = relay,
            }
        }
    }

    /// Called when a node has just applied a grant. Occasionally disconnects the candidate before
    /// it receives the grant, and evicts the candidate before it reconnects. The new connection has
    /// no buffer space for subscriptions.
    pub(crate) fn maybe_evict_before_grant(
        &mut self,
        node: usize,
        election: &ElectionName,
        session: SessionId,
    ) {
        let index =
            self.candidates().find(|index| self.processes[*index].incarnation == session.process);
        let is_running =
            |index: &usize| self.processes[*index].is_up && !self.is_paused(Actor::Process(*index));
        let Some(index) = index.filter(is_running) else { return };
        if self.rng.permille(self.faults.early_eviction_rate) {
            self.fault_counts.add(Kind::EvictedBeforeGrant);
            self.processes[index].link.full_until = self.now + 3 * self.setup.ttl_ns();
            self.link_down(index, CloseMode::Reset, self.setup.ttl_ns() / 10);
            let election = election.clone();
            self.propose_on_node(node, Command::Evict { election, if_token: None, ban: None });
        }
    }

    /// Makes the node that serves an election's leader miss the quorum's next changes, by cutting
    /// that node off from the quorum leader too briefly to be detected.
    fn cut_off_holders_node(&mut self, election: &ElectionName) -> bool {
        let nodes = self.node_of_holder(election).zip(self.leading_node());
        let Some((node, leader)) = nodes else { return false };
        let node_host = self.nodes[node].host;
        let leader_host = self.nodes[leader].host;
        if node_host == leader_host {
            return false;
        }
        let cut = self.cut(vec![(node_host, leader_host), (leader_host, node_host)]);
        let duration = MS + self.rng.below(2 * self.setup.heartbeat_ns());
        self.schedule(duration, Event::HealAndReset { cut, nodes: (leader, node) });
        true
    }

    /// Ends a cut and resets the connections between two nodes.
    pub(crate) fn heal_and_reset(&mut self, cut: u64, (one, other): (usize, usize)) {
        let one = Actor::Node(one);
        let other = Actor::Node(other);
        let faults_stopped = self.faults_stopped;
        let connects_both = |conn: &&super::net::Conn| {
            conn.ends.iter().all(|end| end.is_open && (end.actor == one || end.actor == other))
        };
        let all = self.net.conns.iter().filter(|(_, conn)| connects_both(conn));
        let conns: Vec<u64> = all.map(|(id, _)| *id).filter(|_| !faults_stopped).collect();
        for conn in conns {
            self.close(one, conn, CloseMode::Reset);
            self.deliver(one, self.generation(one), ActorInput::Disconnected { conn });
        }
        self.heal_cut(cut);
    }

    /// Whether it is safe to lose one more member: every member has its disk, and no membership
    /// change is in progress.
    pub(crate) fn can_lose_member(&self) -> bool {
        let Some(ledger) = self.newest_ledger() else { return false };
        let has_disk = |id| self.node_with(id).is_some_and(|index| !self.nodes[index].is_retired);
        let all_present = ledger.members().iter().all(|(id, _)| has_disk(id));
        // A majority must have the last change, or the lost node could be the only one that has it.
        let replicas = self.nodes.iter().filter_map(|node| Some((node.id, node.replica.as_ref()?)));
        let up_to_date = replicas.filter(|(_, r)| r.ledger().members() == ledger.members());
        let up_to_date: Vec<_> = up_to_date.map(|(id, _)| id).collect();
        let is_voter =
            |id| ledger.members().get(id).is_some_and(|member| member.role == Vote::Voter);
        let voters = ledger.members().voters();
        let up_to_date_voters = up_to_date.iter().filter(|id| is_voter(**id)).count();
        let is_replicated = up_to_date.len() > voters / 2 + 1 && up_to_date_voters > voters / 2;
        // A cluster that is being founded waits for all founders.
        let is_founded = ledger.revision() > Revision::default();
        all_present && is_founded && is_replicated && self.operator_is_idle() && voters >= 3
    }

    pub(crate) fn add_member(&mut self) {
        let has_room =
            self.nodes.len() < 9 && self.nodes.iter().filter(|node| !node.is_retired).count() < 7;
        if !has_room || !self.operator_is_idle() {
            return;
        }
        let name = node_name(self.nodes.len() + 1);
        let directory = self.rng.draw();
        self.fault_counts.add(Kind::MemberAdded);
        self.submit_as_operator(WriteRequest::Member(MemberRequest::Add {
            name,
            address: String::from("a:1"),
            directory,
            zone: None,
            versions: Versions::SUPPORTED,
        }));
    }

    pub(crate) fn remove_member(&mut self) {
        if !self.can_lose_member() {
            return;
        }
        let Some(ledger) = self.newest_ledger() else { return };
        let voters = ledger.members().iter().filter(|(_, member)| member.role == Vote::Voter);
        let names: Vec<_> = voters.map(|(_, member)| member.name.clone()).collect();
        let name = names[self.rng.index(names.len())].clone();
        self.fault_counts.add(Kind::MemberRemoved);
        self.submit_as_operator(WriteRequest::Member(MemberRequest::Remove { name }));
    }

    /// Wipes a node's disk and replaces the node with a new member.
    pub(crate) fn lose_disk(&mut self, index: usize) {
        if !self.can_lose_member() || self.nodes[index].is_retired {
            return;
        }
        self.fault_counts.add(Kind::DiskLost);
        if self.rejoins {
            return self.wipe_and_restart(index);
        }
        self.crash_node(index, false);
        let node = &mut self.nodes[index];
        node.disk = super::disk::Disk::default();
        if self.mutant == Some(crate::mutant::Mutant::LostDiskOldId) {
            let delay = self.rng.below(1000 * MS);
            self.schedule(delay, Event::Start(Actor::Node(index)));
            return;
        }
        node.is_retired = true;
        let name = node.name.clone();
        self.submit_as_operator(WriteRequest::Member(MemberRequest::Remove { name }));
        self.add_replacement();
    }

    fn add_replacement(&mut self) {
        if self.nodes.len() < 9 {
            let name = node_name(self.nodes.len() + 1);
            let directory = self.rng.draw();
            let address = String::from("a:1");
            let zone = None;
            let versions = Versions::SUPPORTED;
            self.submit_as_operator(WriteRequest::Member(MemberRequest::Add {
                name,
                address,
                directory,
                zone,
                versions,
            }));
        }
    }

    pub(crate) fn on_operator_outcome(
        &mut self,
        _index: usize,
        write: &WriteRequest,
        outcome: &Outcome,
    ) {
        let WriteRequest::Member(MemberRequest::Add { name, directory, .. }) = write else {
            return;
        };
        let Outcome::Member { id } = outcome else { return self.on_join_refused(name) };
        if self.node_with(*id).is_none() {
            let host = self.add_host();
            self.add_node_on_host(*id, name.clone(), None, host, *directory);
        }
    }
}
