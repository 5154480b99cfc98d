//! Fault injection: periodically picks a fault kind and applies it.

use super::{MS, World, net::CloseMode};
use crate::{
    event::{Actor, ActorInput, AppAction, Event},
    faults::Kind,
};

impl World {
    pub(crate) fn inject_fault(&mut self) {
        if self.faults_stopped {
            return;
        }
        let interval = self.faults.fault_interval_ms * MS;
        let delay = interval / 4 + self.rng.below(interval * 3 / 2);
        self.schedule(delay, Event::InjectFault);
        let faults = self.faults.clone();
        if let Some(kind) = faults.pick(&mut self.rng) {
            self.apply_fault(kind);
        }
    }

    fn apply_fault(&mut self, kind: Kind) {
        match kind {
            Kind::HalfOpen | Kind::Reset => self.break_connection(kind),
            Kind::NodeKilled | Kind::DiskError | Kind::DiskFull => self.kill_node(kind),
            Kind::PowerLost => self.lose_power(),
            Kind::SlowDisk => self.slow_disk(),
            Kind::DiskLost => {
                let index = self.rng.index(self.nodes.len());
                self.lose_disk(index);
            }
            Kind::NodePaused => self.pause_node(),
            Kind::Suspended => self.suspend(),
            Kind::ClockRateChanged | Kind::ClockRateOutOfBounds => self.change_rate(kind),
            Kind::WallJump => {
                self.fault_counts.add(kind);
                let host = self.rng.index(self.net.hosts.len());
                let seconds = self.rng.pick(&[-3600, -5, 1, 5, 3600]);
                self.net.hosts[host].clock.jump_wall(seconds * 1_000_000);
            }
            Kind::ProcessKilled | Kind::ProcessPaused | Kind::ProcessClosed => {
                self.inject_candidate_fault(kind);
            }
            Kind::RelayKilled | Kind::RelayPaused => self.inject_relay_fault(kind),
            Kind::MemberAdded => self.add_member(),
            Kind::MemberRemoved => self.remove_member(),
            Kind::HandoverRequested
            | Kind::HandoverCancelled
            | Kind::Evicted
            | Kind::Banned
            | Kind::EvictedWhileNodeCutOff
            | Kind::ElectionPaused
            | Kind::ElectionResumed
            | Kind::QuorumMoved => self.run_operator_action(kind),
            _ => self.partition(kind),
        }
    }

    fn break_connection(&mut self, kind: Kind) {
        let conns: Vec<u64> = self.net.conns.keys().copied().collect();
        if conns.is_empty() {
            return;
        }
        let conn = conns[self.rng.index(conns.len())];
        let side = self.rng.index(2);
        let Some(end) = self.net.conns.get(&conn).map(|conn| &conn.ends[side]) else { return };
        if !end.is_open {
            return;
        }
        let actor = end.actor;
        let generation = end.generation;
        self.fault_counts.add(kind);
        let mode = match kind {
            Kind::HalfOpen => CloseMode::Silent,
            _ if self.rng.percent(50) => CloseMode::Reset,
            _ => CloseMode::Graceful,
        };
        self.trace.line(self.now, || format!("{actor:?} closes a connection ({mode:?})"));
        self.close(actor, conn, mode);
        self.deliver(actor, generation, ActorInput::Disconnected { conn });
    }

    /// Picks a random node, biased towards the quorum leader.
    fn pick_node(&mut self) -> usize {
        match self.leading_node() {
            Some(leader) if self.rng.percent(40) => leader,
            _ => self.rng.index(self.nodes.len()),
        }
    }

    fn schedule_restart(&mut self, actor: Actor) {
        let max = self.rng.pick(&[20, 500, 5000]) * MS;
        let delay = 5 * MS + self.rng.below(max);
        self.schedule(delay, Event::Start(actor));
    }

    fn kill_node(&mut self, kind: Kind) {
        let index = self.pick_node();
        if self.nodes[index].replica.is_none() {
            return;
        }
        self.fault_counts.add(kind);
        if kind == Kind::NodeKilled && self.rng.percent(25) {
            self.trace.line(self.now, || format!("n{} is asked to shut down", index + 1));
            let generation = self.nodes[index].generation;
            return self.deliver(
                Actor::Node(index),
                generation,
                ActorInput::AppAction(AppAction::Close),
            );
        }
        self.crash_node(index, false);
        if kind == Kind::DiskFull {
            // An operator has to free disk space first.
            let delay = 1000 * MS + self.rng.below(5000 * MS);
            return self.schedule(delay, Event::Start(Actor::Node(index)));
        }
        self.schedule_restart(Actor::Node(index));
    }

    /// Stops a node that has completed its handover during a graceful shutdown.
    pub(crate) fn finish_node_shutdown(&mut self, index: usize) {
        self.crash_node(index, false);
        self.schedule_restart(Actor::Node(index));
    }

    fn lose_power(&mut self) {
        let index = self.pick_node();
        let host = self.nodes[index].host;
        if self.net.hosts[host].is_down {
            return;
        }
        self.fault_counts.add(Kind::PowerLost);
        for actor in self.actors_on(host) {
            match actor {
                Actor::Node(index) => self.crash_node(index, true),
                Actor::Process(index) => self.crash_process(index, true),
            }
            self.schedule_restart(actor);
        }
        self.net.hosts[host].is_down = true;
    }

    pub(crate) fn actors_on(&self, host: usize) -> Vec<Actor> {
        let all = self.actors().into_iter();
        all.filter(|actor| self.host(*actor) == host && self.is_up(*actor)).collect()
    }

    fn slow_disk(&mut self) {
        let index = self.pick_node();
        self.fault_counts.add(Kind::SlowDisk);
        self.nodes[index].disk.is_slow = true;
        let delay = self.rng.below(5000 * MS);
        self.schedule(delay, Event::EndSlowDisk(index));
    }

    /// A random duration, often longer than any lease.
    fn pause_duration(&mut self) -> u64 {
        let max = self.rng.pick(&[100 * MS, self.setup.ttl_ns(), 3 * self.setup.ttl_ns()]);
        MS + self.rng.below(max)
    }

    fn pause_node(&mut self) {
        let index = self.pick_node();
        if self.nodes[index].replica.is_none() {
            return;
        }
        self.fault_counts.add(Kind::NodePaused);
        let duration = self.pause_duration();
        self.nodes[index].paused_until = self.now + duration;
        self.trace.line(self.now, || format!("n{} is paused for {} ms", index + 1, duration / MS));
        let generation = self.nodes[index].generation;
        self.schedule(duration, Event::Resume { actor: Actor::Node(index), generation });
    }

    fn suspend(&mut self) {
        let host = self.rng.index(self.net.hosts.len());
        if self.net.hosts[host].suspended_until > self.now {
            return;
        }
        self.fault_counts.add(Kind::Suspended);
        let duration = self.pause_duration();
        self.net.hosts[host].suspended_until = self.now + duration;
        self.net.hosts[host].total_suspended += duration;
        self.trace.line(self.now, || format!("host {host} is suspended for {} ms", duration / MS));
        for actor in self.actors_on(host) {
            let generation = self.generation(actor);
            self.schedule(duration, Event::Resume { actor, generation });
        }
    }

    fn change_rate(&mut self, kind: Kind) {
        let host = self.rng.index(self.net.hosts.len());
        self.fault_counts.add(kind);
        let ppm = match kind {
            Kind::ClockRateOutOfBounds => self.rng.pick(&[-500_000, 400_000, 2_000_000]),
            _ => self.random_rate(),
        };
        self.set_rate(host, ppm);
    }

    /// Changes a host's clock rate and resets the timers of its actors.
    pub(crate) fn set_rate(&mut self, host: usize, ppm: i64) {
        let now = self.now;
        self.net.hosts[host].clock.set_rate(now, ppm);
        self.trace.line(now, || format!("the clock of host {host} runs at {ppm} ppm"));
        for actor in self.actors_on(host) {
            match actor {
                Actor::Node(index) => self.nodes[index].wakes_at = u64::MAX,
                Actor::Process(index) => self.processes[index].wakes_at = u64::MAX,
            }
            self.set_timer(actor, now + 1);
        }
    }

    fn inject_candidate_fault(&mut self, kind: Kind) {
        let candidates: Vec<usize> =
            self.candidates().filter(|index| self.processes[*index].is_up).collect();
        if candidates.is_empty() {
            return;
        }
        let leaders: Vec<usize> = candidates
            .iter()
            .copied()
            .filter(|index| !self.processes[*index].held_tenures.is_empty())
            .collect();
        let pool = if !leaders.is_empty() && self.rng.percent(50) { leaders } else { candidates };
        let index = pool[self.rng.index(pool.len())];
        self.inject_process_fault(index, kind);
    }

    fn inject_relay_fault(&mut self, kind: Kind) {
        let relays: Vec<usize> =
            self.relays().filter(|index| self.processes[*index].is_up).collect();
        if !relays.is_empty() {
            let index = self.rng.pick(&relays);
            self.inject_process_fault(index, kind);
        }
    }

    fn inject_process_fault(&mut self, index: usize, kind: Kind) {
        self.fault_counts.add(kind);
        match kind {
            Kind::ProcessKilled | Kind::RelayKilled => {
                self.crash_process(index, false);
                self.schedule_restart(Actor::Process(index));
            }
            Kind::ProcessPaused | Kind::RelayPaused => {
                let duration = self.pause_duration();
                self.processes[index].paused_until = self.now + duration;
                self.trace
                    .line(self.now, || format!("p{index} is paused for {} ms", duration / MS));
                let generation = self.processes[index].generation;
                self.schedule(duration, Event::Resume { actor: Actor::Process(index), generation });
            }
            _ => self.schedule_action(index, 1, AppAction::Close),
        }
    }
}
