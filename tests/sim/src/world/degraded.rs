//! Checks progress without healing. Only the *core* is healed: a majority of the voters, one
//! candidate and the operator. Everything else stays broken, and the work must still run.
//! Source: TigerBeetle's liveness mode.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{ElectionName, Token, ledger::Role as Vote};

use super::{MS, World, process::TenureState, shape};
use crate::{
    event::{Actor, AppAction},
    faults::Kind,
    invariants::Violation,
};

/// How often the leaders resign, so that the elections also reach candidates outside the core.
const RESIGNATIONS: usize = 2;
/// How often progress is checked.
const STEP: u64 = 20 * MS;

/// The part of the world that is healthy.
struct Core {
    nodes: Vec<usize>,
    actors: BTreeSet<Actor>,
    hosts: BTreeSet<usize>,
}

impl World {
    /// Ends the random faults, and makes those outside a random core permanent.
    pub(super) fn run_degraded(&mut self) -> Result<(), Violation> {
        // A majority can be chosen only while the nodes agree on the voters.
        let changes = [Kind::MemberAdded, Kind::MemberRemoved, Kind::DiskLost];
        let has_changed = changes.iter().any(|kind| self.fault_counts.get(*kind) > 0);
        let is_founded = self.invariants.tokens.grants() > 0
            && self.nodes.iter().all(|node| !self.founder_check || node.founders.is_some());
        if has_changed || !is_founded || self.rng.percent(20) {
            self.stop_faults();
            self.recover()?;
            self.check_stability()?;
        }
        let Some(core) = self.choose_core() else { return Ok(()) };
        self.heal_only(&core);
        self.embed_candidates(&core.actors);
        for index in (0..self.nodes.len()).filter(|index| !core.nodes.contains(index)) {
            self.break_node(index, &core);
        }
        // The share of steps that append to the log. A slow node catches up while the log is idle.
        let write_percent = self.rng.pick(&[0, 1, 10]);
        self.wait_for_steady_work(&core, write_percent)?;
        for _ in 0..RESIGNATIONS {
            for (election, (index, token)) in self.workers() {
                self.schedule_action(index, 1, AppAction::Finish(election, token, None));
            }
            self.wait_for_steady_work(&core, write_percent)?;
        }
        Ok(())
    }

    /// `None` if the quorum cannot spare a voter.
    fn choose_core(&mut self) -> Option<Core> {
        let members = self.newest_ledger()?.members();
        let voters = members.iter().filter(|(_, member)| member.role == Vote::Voter);
        let mut nodes: Vec<usize> = voters.filter_map(|(id, _)| self.node_with(id)).collect();
        let majority = members.voters() / 2 + 1;
        if nodes.len() <= majority {
            return None;
        }
        let leader = self.leading_node().filter(|_| self.rng.percent(50));
        nodes.retain(|index| Some(*index) != leader);
        while nodes.len() > majority {
            nodes.remove(self.rng.index(nodes.len()));
        }
        // Every candidate contends in every election.
        let processes = [self.rng.index(self.setup.candidates), self.operator()?];
        let actors = nodes.iter().copied().map(Actor::Node).chain(processes.map(Actor::Process));
        let actors: BTreeSet<Actor> = actors.collect();
        let hosts = actors.iter().map(|actor| self.host(*actor)).collect();
        self.trace.line(self.now, || format!("the core is {actors:?}"));
        Some(Core { nodes, actors, hosts })
    }

    /// Outside the core, whatever is cut off, paused or down stays so.
    fn heal_only(&mut self, core: &Core) {
        let mut cuts: Vec<_> = self.net.cuts.values().flatten().copied().collect();
        cuts.retain(|(from, to)| !core.hosts.contains(from) || !core.hosts.contains(to));
        let mut others = self.actors();
        others.retain(|actor| !core.actors.contains(actor));
        let paused: Vec<_> = others.iter().copied().filter(|it| self.is_paused(*it)).collect();
        self.stop_faults();
        self.cut(cuts);
        self.kept_down = others.into_iter().filter(|actor| !self.is_up(*actor)).collect();
        for actor in paused {
            match actor {
                Actor::Node(index) => self.nodes[index].paused_until = u64::MAX,
                Actor::Process(index) => self.processes[index].paused_until = u64::MAX,
            }
        }
    }

    /// Gives a node outside the core one more permanent fault.
    fn break_node(&mut self, index: usize, core: &Core) {
        let host = self.nodes[index].host;
        let mut hosts = vec![host];
        hosts.extend(core.nodes.iter().map(|node| self.nodes[*node].host));
        match self.rng.below(if core.hosts.contains(&host) { 4 } else { 7 }) {
            0 | 1 => {
                self.fault_counts.add(Kind::DiskStaysHung);
                self.nodes[index].disk.is_hung = true;
                self.trace.line(self.now, || format!("the disk of n{} hangs", index + 1));
            }
            2 | 3 => {
                self.fault_counts.add(Kind::DiskStaysSlow);
                let millis = self.rng.pick(&[700, 1500, 2500, 6000]);
                self.nodes[index].disk.min_latency = millis * MS;
                self.trace.line(self.now, || format!("n{} syncs in {millis} ms", index + 1));
            }
            4 => _ = self.cut(shape::isolated(&hosts)),
            5 => _ = self.cut(shape::inbound_blocked(&hosts)),
            _ => _ = self.cut(shape::isolated(&hosts[..2])),
        }
    }

    /// For each election, the process that does its work under a valid lease, and its token.
    pub(super) fn workers(&self) -> BTreeMap<ElectionName, (usize, Token)> {
        let working = self.leaders().into_iter().filter(|(election, index, token)| {
            self.processes[*index].held_tenures[*election] == (*token, TenureState::Leading)
                && !self.is_paused(Actor::Process(*index))
        });
        working.map(|(election, index, token)| (election.clone(), (index, token))).collect()
    }

    /// Within the recovery bound, every election must have a working leader that then stays, under
    /// one quorum leader.
    fn wait_for_steady_work(&mut self, core: &Core, write_percent: u32) -> Result<(), Violation> {
        // A shorter lease does not outlast a change of node or quorum leader (docs/timing.md).
        let must_settle = self.setup.ttl_ns() >= 3 * self.setup.election_timeout_ns();
        let steady_time = if must_settle { 2 * self.setup.ttl_ns() } else { 0 };
        let deadline = self.now + self.recovery_bound();
        let mut previous = None;
        let mut steady_since = self.now;
        loop {
            if self.rng.percent(write_percent) {
                self.append_noop();
            }
            self.run_operator_cleanup();
            self.wake_embedded_candidates();
            self.run_for(STEP)?;
            let workers = self.workers();
            let replicas = core.nodes.iter().filter_map(|node| self.nodes[*node].replica.as_ref());
            let state = (workers.clone(), replicas.map(|replica| replica.position().term).max());
            let is_working = workers.len() == self.setup.elections.len();
            if previous.replace(state.clone()) != Some(state) || !is_working {
                steady_since = self.now;
            }
            if is_working && self.now >= steady_since + steady_time {
                return Ok(());
            }
            if steady_since > deadline {
                let bound = self.recovery_bound() / MS;
                let message = format!("no steady work within {bound} ms; working: {workers:?}");
                self.invariants.liveness.record_degraded(self.now, message);
            }
        }
    }
}
