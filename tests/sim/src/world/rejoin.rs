//! Nodes that lose their disks and restart with their peer list. The shipped decision runs on the
//! state of the peers that they can reach, and the operator's connection carries the request to join.

use tenure_core::{
    ClusterId, NodeName,
    ledger::{Role as Vote, Versions},
};
use tenure_protocol::{
    rejoin::{Decision, EmptyNode, PeerReport},
    wire::MemberView,
};
use tenure_replica::{MemberRequest, WriteRequest};

use super::{MS, Scenario, World, disk::Disk, heal::RecoveryStats};
use crate::{
    event::{Actor, Event},
    faults::Kind,
    invariants::Violation,
    mutant::Mutant,
};

/// All simulated clusters are founded with the same peers.
const CLUSTER: ClusterId = ClusterId::new(1);
const SURVEY_INTERVAL: u64 = 500 * MS;
/// `RestartSec=` of the packaged unit.
const RESTART_DELAY: u64 = 1000 * MS;
/// Without other faults, a wiped node votes again within this time.
const REJOIN_BOUND: u64 = 10_000 * MS;

impl World {
    fn founding_id(&self) -> Option<ClusterId> {
        Some(self.newest_ledger()?.lineage()?.founding)
    }

    /// Wipes a node and starts it again. Its peer list names the current members.
    pub(super) fn wipe_and_restart(&mut self, index: usize) {
        self.crash_node(index, false);
        self.nodes[index].disk = Disk::default();
        self.nodes[index].is_retired = true;
        let name = self.nodes[index].name.clone();
        let Some(members) = self.newest_ledger().map(|ledger| ledger.members()) else { return };
        let Some(member) = members.get(self.nodes[index].id) else { return };
        let address = member.address.clone();
        let peers = members.iter().map(|(_, member)| member.name.clone());
        let peers = peers.filter(|peer| *peer != name).collect();
        let node = EmptyNode { name, address, peers, cluster: CLUSTER, has_cluster_name: false };
        let delay = self.rng.below(SURVEY_INTERVAL);
        self.schedule(delay, Event::Survey { host: self.nodes[index].host, node: node.into() });
    }

    /// What the node with this name reports to `host`, if it responds.
    fn report_to(&self, host: usize, name: &NodeName) -> Option<PeerReport> {
        if let Some(twin) = self.twin_report.as_ref().filter(|twin| twin.node == *name) {
            return Some(twin.clone());
        }
        let index = self.nodes.iter().rposition(|node| node.name == *name)?;
        let node = &self.nodes[index];
        let is_cut_off =
            self.net.is_blocked(host, node.host) || self.net.is_blocked(node.host, host);
        let replica =
            node.replica.as_ref().filter(|_| !is_cut_off && !self.is_paused(Actor::Node(index)))?;
        Some(PeerReport {
            node: name.clone(),
            cluster: CLUSTER,
            replaces: Vec::new(),
            founding: replica.ledger().lineage().map(|lineage| lineage.founding),
            members: MemberView::all(replica.ledger().members()),
            status: replica.status(self.node_moment(index)),
        })
    }

    pub(super) fn survey(&mut self, host: usize, node: Box<EmptyNode>) {
        // From here on, the operator removes members without a disk.
        if self.faults_stopped {
            return;
        }
        let reports: Vec<_> =
            node.peers.iter().filter_map(|peer| self.report_to(host, peer)).collect();
        let decision = match reports.first().and_then(|report| report.founding) {
            Some(founding) if self.has_mutant(Mutant::JoinsFirstPeer) => Decision::Join(founding),
            _ => node.decide(&reports),
        };
        self.trace.line(self.now, || format!("the empty node {}: {decision:?}", node.name));
        let Decision::Join(founding) = decision else {
            return self.schedule(SURVEY_INTERVAL, Event::Survey { host, node });
        };
        let (name, address) = (node.name.clone(), node.address.clone());
        self.joining_node = Some((host, node));
        if Some(founding) != self.founding_id() {
            self.invariants.machine_runs.record(self.now, format!("{name} joins another cluster"));
        }
        self.fault_counts.add(Kind::WipedRejoined);
        let directory = self.rng.draw();
        let versions = Versions::SUPPORTED;
        let request = MemberRequest::Add { name, address, directory, zone: None, versions };
        self.submit_as_operator(WriteRequest::Member(request));
    }

    /// A node whose request to join is refused exits, and its service manager starts it again.
    pub(super) fn on_join_refused(&mut self, name: &NodeName) {
        if let Some((host, node)) = self.joining_node.take_if(|(_, node)| node.name == *name) {
            self.schedule(RESTART_DELAY, Event::Survey { host, node });
        }
    }

    pub(super) fn wipe_disks(&mut self) -> Result<RecoveryStats, Violation> {
        match self.rng.below(3) {
            0 => self.wipe_each_node()?,
            1 => self.wipe_beside_twin()?,
            _ => return self.wipe_majority(),
        }
        let stats = self.recover()?;
        self.invariants.first_violation().map_or(Ok(stats), Err)
    }

    /// Waits until every running node knows that the wiped node votes under a new id.
    fn wait_for_vote(&mut self, wiped: usize) -> Result<RecoveryStats, Violation> {
        self.wait_for(REJOIN_BOUND, |world| {
            let old = &world.nodes[wiped];
            let mut replicas = world.nodes.iter().filter_map(|node| node.replica.as_ref());
            let votes = replicas.all(|replica| {
                let member = replica.ledger().members().find(&old.name);
                member.is_some_and(|(id, member)| id != old.id && member.role == Vote::Voter)
            });
            (!votes).then(|| format!("{} does not vote again", old.name))
        })
    }

    fn wipe_each_node(&mut self) -> Result<(), Violation> {
        for index in 0..self.setup.voters {
            self.wipe_and_restart(index);
            self.wait_for_vote(index)?;
        }
        Ok(())
    }

    /// One address leads to a cluster with the same peers, whose node of the same name is down too.
    fn wipe_beside_twin(&mut self) -> Result<(), Violation> {
        let wiped = self.rng.index(3);
        let misdirected = &self.nodes[(wiped + 1 + self.rng.index(2)) % 3].name;
        let mut twin = Scenario::WipedDisks.world(self.rng.draw(), None, false);
        twin.wait_for_founding_id()?;
        twin.crash_node(wiped, false);
        twin.run_for(2000 * MS)?;
        self.twin_report = twin.report_to(0, misdirected);
        self.wipe_and_restart(wiped);
        // Of five peers, three still agree.
        if self.setup.voters == 3 {
            self.expect_no_join()?;
            self.twin_report = None;
        }
        self.wait_for_vote(wiped).map(drop)
    }

    /// The wiped nodes wait, and the operator recovers the cluster from a survivor.
    fn wipe_majority(&mut self) -> Result<RecoveryStats, Violation> {
        let voters = self.setup.voters;
        let first = self.rng.index(voters);
        (0..=voters / 2).for_each(|offset| self.wipe_and_restart((first + offset) % voters));
        self.expect_no_join()?;
        self.run_survivor()
    }

    fn expect_no_join(&mut self) -> Result<(), Violation> {
        self.run_for(REJOIN_BOUND / 2)?;
        if self.fault_counts.get(Kind::WipedRejoined) > 0 {
            let message = String::from("a node joins on the word of a minority");
            self.invariants.machine_runs.record(self.now, message);
        }
        self.invariants.first_violation().map_or(Ok(()), Err)
    }
}
