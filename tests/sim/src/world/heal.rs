//! The liveness phase of a run: faults stop, and all clients must be served within a bound.
//! "Served" means that every election has a leader, which every node and observer reports.

use std::collections::BTreeMap;

use tenure_core::{
    ElectionName, NodeName, Token,
    ledger::{Command, Ledger, Role as Vote},
};
use tenure_replica::{MemberRequest, WriteRequest};

use super::{MS, World, node::MAX_SNAPSHOT_LATENCY, process::Role};
use crate::{
    event::{Actor, Event},
    faults::{FaultConfig, Kind},
    invariants::Violation,
};

/// Recovery time of a successful run, and its bound.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RecoveryStats {
    /// Time from the end of the faults until all clients were served, in nanoseconds.
    pub(crate) recovery_ns: u64,
    pub(crate) bound: u64,
}

impl World {
    /// Injects faults for a while, heals a majority, and then the rest. All clients must then be
    /// served, and stay served.
    pub(crate) fn run(&mut self) -> Result<RecoveryStats, Violation> {
        let end = self.now + self.setup.fault_duration;
        self.run_until(end)?;
        if self.mutant.is_none_or(|mutant| mutant.caught_by().contains(&"progress")) {
            self.run_degraded()?;
        }
        self.stop_faults();
        let stats = self.recover()?;
        self.check_stability()?;
        self.check_nondisruptive_rejoin()?;
        self.check_final_state();
        match self.invariants.first_violation() {
            Some(violation) => Err(violation),
            None => Ok(stats),
        }
    }

    /// Deadline for all clients to be served once faults stop. It allows ten election timeouts to
    /// elect a quorum leader; time for connections to time out and reconnect; a full lease under
    /// the new leader, an eviction and a ban of two leases; and one retry of any lost request.
    pub(crate) fn recovery_bound(&self) -> u64 {
        let setup = &self.setup;
        let request_timeout = u64::try_from(setup.request_timeout.as_nanos()).unwrap_or(u64::MAX);
        10 * setup.election_timeout_ns()
            + 6 * setup.idle_timeout_ns()
            + 6 * setup.ttl_ns()
            + request_timeout
            + 4000 * MS
    }

    pub(crate) fn stop_faults(&mut self) {
        self.faults_stopped = true;
        self.faults = FaultConfig::none();
        self.trace.line(self.now, || String::from("the faults stop"));
        for cut in self.net.cuts.keys().copied().collect::<Vec<_>>() {
            self.net.remove_cut(cut);
        }
        for host in 0..self.net.hosts.len() {
            let remaining_suspend = self.net.hosts[host].suspended_until.saturating_sub(self.now);
            self.net.hosts[host].total_suspended -= remaining_suspend;
            self.net.hosts[host].suspended_until = 0;
            let ppm = self.random_rate();
            self.set_rate(host, ppm);
        }
        self.kept_down.clear();
        for actor in self.actors() {
            match actor {
                Actor::Node(index) => {
                    self.nodes[index].paused_until = 0;
                    self.nodes[index].disk.is_slow = false;
                    self.nodes[index].disk.is_hung = false;
                    self.nodes[index].disk.min_latency = 0;
                }
                Actor::Process(index) => self.processes[index].paused_until = 0,
            }
            let generation = self.generation(actor);
            self.schedule(MS, Event::Resume { actor, generation });
            let delay = self.rng.below(50 * MS);
            self.schedule(delay, Event::Start(actor));
        }
        self.stop_ttl_changes();
        self.resume_delivery();
    }

    /// Does what an operator would do after the faults: resumes elections, removes members that
    /// lost their disks, and stops nodes that never learned of their removal.
    pub(super) fn run_operator_cleanup(&mut self) {
        let Some(ledger) = self.newest_ledger() else { return };
        let mut writes = Vec::new();
        for (election, state) in ledger.elections("") {
            if state.is_paused() {
                writes.push(WriteRequest::Command(Command::Resume { election: election.clone() }));
            }
        }
        for name in self.lost_members() {
            writes.push(WriteRequest::Member(MemberRequest::Remove { name }));
        }
        for index in 0..self.nodes.len() {
            let node = &self.nodes[index];
            if node.replica.is_some() && self.invariants.was_removed(node.id) {
                self.nodes[index].is_retired = true;
                self.crash_node(index, false);
            }
        }
        if self.operator_is_idle() {
            for write in writes {
                self.submit_as_operator(write);
            }
        }
    }

    fn cleanup_step(&mut self) -> Result<(), Violation> {
        self.run_operator_cleanup();
        self.run_until(self.now + 20 * MS)
    }

    /// Members that lost their disks. They count towards the quorum until they are removed.
    fn lost_members(&self) -> Vec<NodeName> {
        let Some(ledger) = self.newest_ledger() else { return Vec::new() };
        let is_lost = |id| self.node_with(id).is_some_and(|index| self.nodes[index].is_retired);
        let members = ledger.members().iter().filter(|(id, _)| is_lost(*id));
        members.map(|(_, member)| member.name.clone()).collect()
    }

    pub(crate) fn recover(&mut self) -> Result<RecoveryStats, Violation> {
        let start = self.now;
        let bound = self.recovery_bound();
        loop {
            self.cleanup_step()?;
            match self.unserved_reason() {
                None => break,
                Some(message) if self.now > start + bound => {
                    let message = format!("not served within {} ms: {message}", bound / MS);
                    self.invariants.liveness.record(self.now, message);
                }
                Some(_) => {}
            }
        }
        let recovery_ns = self.now - start;
        self.trace.line(self.now, || format!("served after {} ms", recovery_ns / MS));
        Ok(RecoveryStats { recovery_ns, bound })
    }

    /// Live members of the quorum.
    pub(crate) fn live_members(&self) -> Vec<usize> {
        let Some(ledger) = self.newest_ledger() else { return Vec::new() };
        let members = ledger.members();
        let nodes = 0..self.nodes.len();
        nodes
            .filter(|index| {
                self.nodes[*index].replica.is_some() && members.get(self.nodes[*index].id).is_some()
            })
            .collect()
    }

    fn leader_tokens(&self) -> BTreeMap<ElectionName, Token> {
        let active = self.leaders().into_iter();
        active.map(|(election, _, token)| (election.clone(), token)).collect()
    }

    /// Returns why some client is not served yet, or `None` if all are.
    pub(crate) fn unserved_reason(&self) -> Option<String> {
        let is_down = |node: &super::Node| node.replica.is_none() && !node.is_retired;
        if let Some(index) = self.nodes.iter().position(is_down) {
            return Some(format!("n{} is down", index + 1));
        }
        if !self.operator_is_idle() {
            return Some(String::from("an operator is waiting for a response"));
        }
        let paused = |ledger: &Ledger| ledger.elections("").any(|(_, state)| state.is_paused());
        if self.newest_ledger().is_some_and(paused) {
            return Some(String::from("an election is paused"));
        }
        if let Some(name) = self.lost_members().first() {
            return Some(format!("{name} is a member without a disk"));
        }
        let leaders = self.leader_tokens();
        for election in &self.setup.elections {
            let Some(token) = leaders.get(election) else {
                let phases: Vec<_> = self
                    .candidates()
                    .map(|index| self.processes[index].contender.phase(election))
                    .collect();
                return Some(format!("nobody leads {election}: {phases:?}"));
            };
            for index in self.live_members() {
                let node_token = self.token_reported_by(index, election);
                if node_token != Some(*token) {
                    return Some(format!(
                        "n{} shows {node_token:?} for {election}, not {token}",
                        index + 1
                    ));
                }
            }
            for (index, process) in self.processes.iter().enumerate() {
                let view = process.views.get(election);
                let view = view.filter(|(_, _, known)| *known).and_then(|(_, token, _)| *token);
                if process.role == Role::Observer && view != Some(*token) {
                    return Some(format!("p{index} sees {view:?} for {election}, not {token}"));
                }
            }
        }
        None
    }

    /// Appends the state of every actor to the trace of a failed run.
    pub(crate) fn trace_final_state(&mut self) {
        for index in 0..self.nodes.len() {
            let node = &self.nodes[index];
            let moment = self.node_moment(index);
            let links: Vec<_> = node.peers.iter().map(|(id, peer)| peer.describe(*id)).collect();
            let status = node.replica.as_ref().map(|replica| replica.status(moment));
            self.trace.line(self.now, || {
                format!("at the end: n{} to {} is {status:?}", index + 1, links.join(" "))
            });
        }
        for (index, process) in self.processes.iter().enumerate() {
            let up = process.is_up;
            let conn = process.link.conn;
            let node = conn.and_then(|conn| self.net.remote_end(conn, Actor::Process(index)));
            let node = node.map(|end| end.actor);
            let open_requests = process.client.open_requests();
            self.trace.line(self.now, || {
                format!("at the end: p{index} up: {up}, on {node:?}, {open_requests} open requests")
            });
        }
    }

    fn terms(&self) -> Vec<u64> {
        let members = self.live_members().into_iter();
        let replicas = members.filter_map(|index| self.nodes[index].replica.as_ref());
        replicas.map(|replica| replica.position().term).collect()
    }

    /// Checks that no leader or term changes in the absence of faults.
    pub(crate) fn check_stability(&mut self) -> Result<(), Violation> {
        // Earlier operator commands and slow stops may still take effect: a node keeps retrying a
        // request even after the operator has died. A slow fsync may also outlast the faults.
        let quiet_at = self.nodes.iter().map(|node| node.disk.busy_until).fold(self.now, u64::max);
        let settled_at = quiet_at + 4000 * MS + 3 * self.setup.ttl_ns();
        while self.now < settled_at {
            self.cleanup_step()?;
        }
        let leaders_before = self.leader_tokens();
        let terms = self.terms();
        if let Some(message) = self.unserved_reason() {
            self.invariants
                .liveness
                .record_unstable(self.now, format!("no longer served: {message}"));
        }
        let observation_time = 2 * self.setup.ttl_ns() + 4 * self.setup.election_timeout_ns();
        self.run_until(self.now + observation_time)?;
        let leaders_after = self.leader_tokens();
        let terms_after = self.terms();
        if leaders_before != leaders_after {
            let message = format!(
                "leaders changed without a fault: {leaders_before:?}, then {leaders_after:?}"
            );
            self.invariants.liveness.record_unstable(self.now, message);
        }
        if terms != terms_after {
            let message = format!("terms changed without a fault: {terms:?}, then {terms_after:?}");
            self.invariants.liveness.record_unstable(self.now, message);
        }
        Ok(())
    }

    /// Checks that a follower that was isolated for a while rejoins without deposing the leader,
    /// which pre-vote ensures.
    fn check_nondisruptive_rejoin(&mut self) -> Result<(), Violation> {
        let Some((leader, follower)) = self.spare_follower() else { return Ok(()) };
        let host = self.nodes[follower].host;
        let terms_before = self.terms();
        let member_hosts = self.live_members().into_iter().map(|index| self.nodes[index].host);
        let mut hosts: Vec<usize> = member_hosts.filter(|other| *other != host).collect();
        hosts.sort_unstable();
        hosts.dedup();
        hosts.insert(0, host);
        self.fault_counts.add(Kind::Rejoined);
        let cut = self.cut(super::shape::isolated(&hosts));
        self.run_until(
            self.now + 2 * self.setup.idle_timeout_ns() + 4 * self.setup.election_timeout_ns(),
        )?;
        self.heal_cut(cut);
        self.run_until(
            self.now + 2 * self.setup.idle_timeout_ns() + 4 * self.setup.election_timeout_ns(),
        )?;
        // The follower may need a snapshot, which is encoded and then decoded.
        let revision = |index: usize| Some(self.nodes[index].replica.as_ref()?.ledger().revision());
        if revision(follower) < revision(leader) {
            self.run_until(self.now + 2 * MAX_SNAPSHOT_LATENCY)?;
        }
        let terms_after = self.terms();
        if terms_before != terms_after || !self.nodes[leader].is_leader {
            let message = format!(
                "n{} came back from a cut and deposed n{}: terms {terms_before:?}, then {terms_after:?}",
                follower + 1,
                leader + 1
            );
            self.invariants.liveness.record_unstable(self.now, message);
        }
        self.invariants.first_violation().map_or(Ok(()), Err)
    }

    /// Returns the quorum leader and a voter on another host that the quorum does not need.
    fn spare_follower(&self) -> Option<(usize, usize)> {
        let members = self.live_members();
        let is_voter = |index: &usize| {
            let replica = self.nodes[*index].replica.as_ref()?;
            replica
                .ledger()
                .members()
                .get(self.nodes[*index].id)
                .map(|member| member.role == Vote::Voter)
        };
        let voters: Vec<usize> =
            members.into_iter().filter(|index| is_voter(index) == Some(true)).collect();
        let leader = voters.iter().copied().find(|index| self.nodes[*index].is_leader)?;
        let host = self.nodes[leader].host;
        let voters_on =
            |host| voters.iter().filter(|index| self.nodes[**index].host == host).count();
        let is_alone_on_host = |index: &usize| {
            let own_host = self.nodes[*index].host;
            *index != leader && own_host != host && voters_on(own_host) == 1
        };
        let follower = voters.iter().copied().find(is_alone_on_host)?;
        // Voters that are down count, too.
        let voter_count = self.newest_ledger()?.members().voters();
        (voters.len() - 1 > voter_count / 2).then_some((leader, follower))
    }

    /// Checks that all members have the same state, including everything that was acknowledged.
    pub(crate) fn check_final_state(&mut self) {
        for index in self.live_members() {
            self.invariants.check_node_state(self.now, &self.nodes[index]);
            let Some(replica) = &self.nodes[index].replica else { continue };
            let revision = replica.ledger().revision();
            self.invariants.acknowledged.check_durable(self.now, index, revision);
            if let Some(replica) = &self.nodes[index].replica {
                self.invariants.records.check_durable(self.now, index, replica.ledger());
            }
            self.trace.mix(&[6, index as u64, revision.get()]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        event::{ActorInput, AppAction},
        world::Setup,
    };
    use tenure_world::Rng;

    /// Regression: an observer handled an older "unknown" view after a newer view with a leader.
    #[test]
    fn inputs_queued_during_pause_are_handled_before_later_inputs() {
        let rng = Rng::new(1);
        let setup = Setup::basic(3, 3);
        let mut world = World::build(rng, setup, FaultConfig::none(), None, false);
        world.recover().expect("all clients are served");
        let actor = Actor::Process(0);
        let generation = world.generation(actor);
        world.processes[0].paused_until = u64::MAX;
        world.deliver(actor, generation, ActorInput::AppAction(AppAction::Confirm));
        world.stop_faults();
        world.deliver(actor, generation, ActorInput::AppAction(AppAction::Confirm));
        assert_eq!(world.processes[0].inbox.len(), 2);
        world.run_until(world.now + 2 * MS).expect("all invariants hold");
        assert!(world.processes[0].inbox.is_empty());
    }

    /// Regression: a node had the command pending, and there was no quorum until all clients were
    /// served.
    #[test]
    fn late_command_from_dead_operator_is_cleaned_up() {
        let rng = Rng::new(1);
        let setup = Setup::basic(3, 3);
        let mut world = World::build(rng, setup, FaultConfig::none(), None, false);
        world.recover().expect("all clients are served");
        let election = world.setup.elections[0].clone();
        world.propose_on_node(0, Command::Pause { election });
        world.drive_node(0);
        world.check_stability().expect("the election is resumed");
    }

    /// With one of four voters lost, the quorum needs all three others. Isolating one ends the
    /// leader's term, however it behaves on rejoining.
    #[test]
    fn no_voter_is_isolated_until_diskless_voters_are_removed() {
        let rng = Rng::new(1);
        let setup = Setup::basic(4, 3);
        let mut world = World::build(rng, setup, FaultConfig::none(), None, false);
        world.recover().expect("all clients are served");
        let (_, lost) = world.spare_follower().expect("three others are a quorum");
        world.crash_node(lost, false);
        world.nodes[lost].is_retired = true;
        assert_eq!(world.spare_follower(), None);
        // Keep the operator busy at the moment when cleanup is due.
        world.submit_as_operator(WriteRequest::Command(Command::Resume {
            election: world.setup.elections[0].clone(),
        }));
        world.recover().expect("all clients are served");
        assert!(world.spare_follower().is_some());
        world
            .check_nondisruptive_rejoin()
            .expect("the rejoining follower does not depose the leader");
    }
}
