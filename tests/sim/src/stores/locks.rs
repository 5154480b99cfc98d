//! A drill of the queue for locks. The store is healthy, and its processes take locks in a loop. They
//! give up, freeze and die while they wait.

use tenure_core::{
    ElectionName,
    backend::{StoreError, StoreOperation, StoreResponse},
    candidate::Phase,
};

use super::world::{Event, MS, World};
use crate::{faults::Kind, invariants::Violation};

const DURATION: u64 = 30_000 * MS;
/// How often the drill looks whether a lock is free.
const CHECK_INTERVAL: u64 = 20 * MS;

impl World {
    pub(super) fn drill_locks(&mut self) -> Result<(), Violation> {
        let is_notified = self.rng.percent(50);
        self.hints_lost_until = if is_notified { 0 } else { u64::MAX };
        self.is_notified = is_notified;
        // Above a second, places are due faster than they can be written.
        self.announcement_delay = self.rng.pick(&[0, 0, 400, 1500]) * MS;
        self.invariants.lock_queue.announcement_delay = self.announcement_delay;
        let max_hold = self.rng.pick(&[50, 400, 6000]) * MS;
        self.max_lock_hold = Some(max_hold);
        self.trace.line(self.now, || format!("the drill of locks begins, notified: {is_notified}"));
        // The faults may have left entries of candidates that no longer wait. Such a place counts once more after
        // the store's clock was set back, and an entry whose withdrawal was lost lends its age to its owner's next
        // place. The drill checks neither, so it starts without entries. Live waiters take new places within a second.
        for election in &self.elections {
            self.model.marks_mut(election).remove_standbys();
        }
        for (election, (leader, token)) in self.leaders() {
            self.schedule_finish(leader, max_hold, election, token);
        }
        // Faults every few seconds would excuse every stall.
        let fault_interval = self.rng.pick(&[1000, 10_000]) * MS;
        let (end, mut next_fault_at) = (self.now + DURATION, self.now);
        while self.now < end {
            if self.now >= next_fault_at {
                next_fault_at = self.now + self.rng.below(2 * fault_interval);
                self.disturb_waiters();
            }
            self.run_until(self.now + CHECK_INTERVAL)?;
            for election in &self.elections {
                if self.held_token(election).is_none() {
                    self.invariants.lock_queue.on_free(self.now, election, is_notified);
                }
            }
        }
        (self.max_lock_hold, self.announcement_delay) = (None, 0);
        self.invariants.lock_queue.reset();
        self.stop_faults();
        self.run_until(self.now + max_hold)
    }

    /// Applies one kind of fault to some of the waiters at once.
    fn disturb_waiters(&mut self) {
        let election = self.elections[self.rng.index(self.elections.len())].clone();
        let (fault, share) = (self.rng.below(4), self.rng.pick(&[30, 70]));
        for index in 0..self.processes.len() {
            let process = &self.processes[index];
            let is_running = process.is_up && process.paused_until <= self.now;
            if is_running
                && process.contender.phase(&election) == Phase::Waiting
                && self.rng.percent(share)
            {
                match fault {
                    0 => self.kill_waiter(index),
                    1 => self.freeze_waiter(index),
                    _ => self.give_up(index, &election),
                }
            }
        }
    }

    fn kill_waiter(&mut self, index: usize) {
        self.fault_counts.add(Kind::StoreUserKilled);
        self.invariants.lock_queue.on_frozen_or_killed(self.now, index);
        self.kill(index);
        let delay = self.rng.below(6000 * MS);
        self.schedule(delay, Event::Start(index));
    }

    fn freeze_waiter(&mut self, index: usize) {
        self.invariants.lock_queue.on_frozen_or_killed(self.now, index);
        let duration = self.rng.below(6000 * MS);
        self.pause(index, duration);
    }

    fn give_up(&mut self, index: usize, election: &ElectionName) {
        self.fault_counts.add(Kind::WaiterGaveUp);
        self.trace.line(self.now, || format!("p{index} gives up waiting for {election}"));
        self.invariants.lock_queue.on_gave_up(self.now, index, election);
        self.processes[index].contender.resign(election, None);
        self.drive(index);
    }

    /// Reports the store's response to an acquisition to the invariant.
    pub(super) fn check_lock_order(
        &mut self,
        index: usize,
        operation: &StoreOperation,
        response: &Result<StoreResponse, StoreError>,
    ) {
        let state = response.as_ref().ok().and_then(StoreResponse::state);
        let (StoreOperation::Acquire(request), Some(state)) = (operation, state) else {
            return;
        };
        let queue = &mut self.invariants.lock_queue;
        match state.token_of(request.session) {
            Some(_) => queue.on_granted(self.now, index, &request.election),
            None => queue.on_reached_store(self.now, index, &request.election),
        }
    }
}
