//! Fault injection for the modelled stores.

use super::{
    Store,
    world::{Event, MS, World},
};
use crate::faults::Kind;

impl World {
    pub(super) fn inject_fault(&mut self) {
        if self.faults_stopped {
            return;
        }
        let interval = self.faults.fault_interval;
        let delay = interval / 4 + self.rng.below(interval * 3 / 2);
        self.schedule(delay, Event::InjectFault);
        let index = self.rng.index(self.processes.len());
        match self.rng.below(10) {
            0 | 1 if self.store == Store::CompareAndSwap => self.tamper_with_lease(),
            0 | 1 => self.schedule(0, Event::Failover),
            2 | 3 if self.processes[index].is_up => {
                self.fault_counts.add(Kind::StoreUserKilled);
                self.kill(index);
                let delay = 5 * MS + self.rng.below(2000 * MS);
                self.schedule(delay, Event::Start(index));
            }
            4..=6 if self.processes[index].is_up => {
                let duration = self.fault_duration();
                self.pause(index, duration);
            }
            7 => {
                self.fault_counts.add(Kind::StoreCutOff);
                let duration = self.fault_duration();
                self.processes[index].cut_until = self.now + duration;
            }
            8 => {
                self.fault_counts.add(Kind::StoreClockChanged);
                self.set_store_rate();
                let clock = self.random_clock();
                let local_time = self.moment(index);
                self.processes[index].clock = clock.with_reading(self.now, local_time);
                self.rearm_timer(index);
            }
            _ if self.store.has_weakness(Store::WatchGaps) => {
                let duration = self.fault_duration() + self.ttl_ns();
                self.hints_lost_until = self.now + duration;
            }
            _ => {}
        }
    }

    pub(super) fn pause(&mut self, index: usize, duration: u64) {
        self.fault_counts.add(Kind::StoreUserPaused);
        self.processes[index].paused_until = self.now + duration;
        self.trace.line(self.now, || format!("p{index} is paused for {} ms", duration / MS));
        let generation = self.processes[index].generation;
        self.schedule(duration, Event::Resume { process: index, generation });
    }

    /// A random duration, often longer than any lease.
    fn fault_duration(&mut self) -> u64 {
        let max = self.rng.pick(&[100 * MS, self.ttl_ns(), 3 * self.ttl_ns()]);
        MS + self.rng.below(max)
    }

    pub(super) fn stop_faults(&mut self) {
        self.faults_stopped = true;
        self.store_up = true;
        self.resume_elections();
        self.faults.max_stop_delay = 5 * MS;
        self.faults.max_write_delay = 2 * MS;
        self.trace.line(self.now, || String::from("the faults stop"));
        // On stores with watch gaps, change notifications never resume: polling alone must be
        // enough.
        if self.store.has_weakness(Store::WatchGaps) {
            self.hints_lost_until = u64::MAX;
        }
        for index in 0..self.processes.len() {
            self.processes[index].cut_until = 0;
            self.processes[index].paused_until = 0;
            let generation = self.processes[index].generation;
            self.schedule(MS, Event::Resume { process: index, generation });
            self.schedule(MS, Event::Start(index));
        }
    }
}
