//! The settings of a run, and its faults.

use tenure_core::{CandidateId, Moment, partitions::Capacity};
use tenure_world::Rng;

use super::{Event, LEASE, MILLISECOND, SECOND, World, instance::Host};
use crate::Kind;

pub(super) const MAX_COUNT: u32 = 12;
const COUNTS: [u32; 7] = [1, 2, 2, 3, 4, 6, MAX_COUNT];
const MAX_INSTANCES: usize = 7;
const ALL: u32 = (1 << MAX_COUNT) - 1;

/// What all instances have in common. Times are upper limits in nanoseconds.
#[derive(Debug)]
pub(super) struct Config {
    /// The count with which instances start from now on.
    pub(super) count: u32,
    pub(super) settle: u64,
    pub(super) latency: u64,
    /// How long failing work keeps its partition. With `--forever`, that includes its restarts.
    pub(super) time_to_fail: u64,
    pub(super) time_to_stop: u64,
    pub(super) is_forever: bool,
    pub(super) has_checks: bool,
    /// The store grants in the order of arrival.
    pub(super) is_fifo: bool,
    /// One bit for each partition whose work fails on every instance.
    pub(super) failing_everywhere: u32,
    weights: &'static [u16],
    maxima: &'static [Option<u32>],
    kinds: Vec<Kind>,
}

impl Config {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let kinds = Kind::ALL.iter().copied().filter(|kind| kind.is_of_partitions());
        Self {
            count: rng.pick(&COUNTS),
            settle: rng.pick(&[0, SECOND, SECOND, 45 * SECOND]),
            latency: rng.pick(&[5, 50, 200]) * MILLISECOND,
            time_to_fail: rng.pick(&[SECOND / 2, 4 * SECOND, 4 * SECOND, 60 * SECOND]),
            time_to_stop: rng.pick(&[50 * MILLISECOND, 4 * SECOND]),
            is_forever: rng.percent(70),
            has_checks: rng.percent(35),
            is_fifo: rng.percent(50),
            failing_everywhere: 0,
            weights: rng.pick(&[&[1][..], &[1], &[0, 1], &[0, 1, 2, 5]]),
            maxima: rng.pick(&[&[None][..], &[None], &[Some(1)], &[None, Some(1), Some(3)]]),
            kinds: kinds.filter(|kind| *kind == Kind::InstanceJoined || rng.percent(40)).collect(),
        }
    }
}

impl World {
    pub(super) fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.instances.len()).filter(|index| self.instances[*index].is_running())
    }

    fn new_id(&mut self) -> CandidateId {
        let letter = self.rng.pick(&['a', 'k', 'x']);
        CandidateId::new(format!("{letter}{}", self.instances.len())).expect("a valid name")
    }

    pub(super) fn join(&mut self) {
        let capacity = Capacity {
            weight: self.rng.pick(self.config.weights),
            max: self.rng.pick(self.config.maxima),
        };
        let copies = (0..MAX_COUNT).filter(|_| !self.config.has_checks || self.rng.percent(60));
        let eligible = copies.fold(0, |mask, number| mask | 1 << number);
        let id = self.new_id();
        self.start(id, Host { capacity, unready: 0, eligible, failing: 0, banned: 0 });
    }

    fn stop(&mut self, index: usize) {
        self.instances[index].is_leaving = true;
        if let Some(membership) = &mut self.instances[index].membership {
            membership.leave(Moment::from_nanos(self.now));
        }
    }

    /// Replaces an instance: it is stopped, or killed and started again under its id.
    pub(super) fn restart(&mut self, index: usize) {
        if !self.instances[index].is_running() {
            return;
        }
        let id = if self.rng.percent(70) {
            self.stop(index);
            self.new_id()
        } else {
            self.exit(index);
            self.instances[index].id.clone()
        };
        self.start(id, self.instances[index].host);
    }

    fn deploy(&mut self, instances: &[usize]) {
        let mut delay = 0;
        for index in instances {
            delay += self.rng.below(8 * SECOND);
            self.after(delay, *index, Event::Restart);
        }
        self.disturb(delay);
    }

    fn cut_off(&mut self, instances: &[usize]) {
        let shortest = self.rng.below(4 * LEASE);
        for &index in instances {
            if !std::mem::replace(&mut self.instances[index].is_cut_off, true) {
                let duration = shortest + self.rng.below(SECOND);
                if duration > LEASE {
                    self.after(LEASE, index, Event::LeaseExpired);
                }
                self.after(duration, index, Event::Reconnect);
                self.disturb(duration);
            }
        }
    }

    pub(super) fn inject(&mut self) {
        let running: Vec<_> = self.running().collect();
        let (kind, index) = (self.rng.pick(&self.config.kinds), self.rng.pick(&running));
        let bit = 1 << self.rng.below(self.config.count.into());
        let host = &mut self.instances[index].host;
        let toggle_all = |mask: &mut u32| *mask = if *mask == 0 { ALL } else { 0 };
        match kind {
            Kind::InstanceJoined if running.len() < MAX_INSTANCES => self.join(),
            Kind::InstanceStopped if running.len() > 1 => self.stop(index),
            Kind::InstanceKilled if running.len() > 1 => self.exit(index),
            Kind::InstanceHostLost if running.len() > 1 => {
                self.cut_off(&[index]);
                self.exit(index);
            }
            Kind::InstanceCutOff => self.cut_off(&[index]),
            Kind::AllInstancesCutOff => self.cut_off(&running),
            Kind::Deployed => self.deploy(&running),
            Kind::CountChanged => {
                self.config.count = self.rng.pick(&COUNTS);
                self.deploy(&running);
            }
            Kind::ReadinessChanged if host.unready != 0 => host.unready = 0,
            // Every other time, the check fails for the whole instance.
            Kind::ReadinessChanged => {
                host.unready = if bit & 0x5555_5555 == 0 { bit } else { u32::MAX }
            }
            Kind::EligibilityChanged if self.config.has_checks => host.eligible ^= bit,
            Kind::InstanceBanned => {
                host.banned ^= bit;
                self.rules.has_failed = true;
            }
            Kind::OneFailsOnInstance => host.failing ^= bit,
            Kind::AllFailOnInstance => toggle_all(&mut host.failing),
            Kind::OneFailsEverywhere => self.config.failing_everywhere ^= bit,
            Kind::AllFailEverywhere => toggle_all(&mut self.config.failing_everywhere),
            _ => return,
        }
        self.faults.add(kind);
        let (host, everywhere) = (self.instances[index].host, self.config.failing_everywhere);
        self.log(index, || format!("FAULT {kind:?}: {host:x?}, failing everywhere {everywhere:x}"));
        self.disturb(0);
        self.resume_checks(index);
        self.decide(index);
        for index in running {
            (0..MAX_COUNT).for_each(|number| self.schedule_failure(index, number));
        }
    }

    /// Ends the faults. Some instances and partitions stay broken for good.
    pub(super) fn heal(&mut self) {
        if self.config.failing_everywhere.count_ones() > 2 || self.rng.percent(70) {
            self.config.failing_everywhere = 0;
        }
        for index in self.running().collect::<Vec<_>>() {
            let host = &mut self.instances[index].host;
            host.banned = 0;
            if self.rng.percent(50) {
                (host.failing, host.unready) = (0, 0);
            }
            let failing = self.failing(index);
            self.log(index, || format!("FAULTS END: failing {failing:x}"));
            self.resume_checks(index);
        }
        self.disturb(0);
    }
}
