//! The candidates' simulated applications, and the resource that they write to.

use tenure_core::{
    ElectionName, Token, Value,
    backend::Queueing,
    candidate::{Loss, Notice},
    ledger::Precedence,
};

use super::{
    Store, StoreMutant,
    world::{AppAction, Event, MS, ProcessInput, World},
};
use crate::{event::Write, faults::Kind};

impl World {
    pub(super) fn start_application(&mut self, index: usize) {
        if self.jobs.is_some() {
            return;
        }
        for election in self.elections.clone() {
            let delay = self.rng.below(100 * MS);
            self.schedule_action(index, delay, AppAction::Campaign(election));
        }
    }

    fn schedule_action(&mut self, index: usize, delay: u64, action: AppAction) {
        let generation = self.processes[index].generation;
        self.schedule(
            delay,
            Event::Deliver { to: index, generation, input: ProcessInput::AppAction(action) },
        );
    }

    pub(super) fn act(&mut self, index: usize, act: AppAction) {
        let now = self.moment(index);
        match act {
            AppAction::Campaign(election) => {
                let process = &mut self.processes[index];
                process.adapter.follow(&election, now);
                if self.store == Store::Locks {
                    process.adapter.set_notified(self.is_notified);
                    process.adapter.set_queueing(&election, Queueing::Join, now);
                }
                // A freeze can still end the session, and with it the place, until a lease after the thaw.
                let lease = u64::try_from(self.ttl.get().as_nanos()).unwrap_or(u64::MAX);
                if self.max_lock_hold.is_some() && process.paused_until + lease <= self.now {
                    self.invariants.lock_queue.on_wait_started(index, &election);
                }
                let id = process.candidate.clone();
                let value = Value::default();
                process.contender.campaign(election, id, value, Precedence::default(), now);
            }
            AppAction::Finish(election, token) => self.finish_work(index, &election, token),
            AppAction::Write(election, token) => self.write(index, election, token),
        }
    }

    /// The work of a tenure has stopped.
    fn finish_work(&mut self, index: usize, election: &ElectionName, token: Token) {
        let now = self.moment(index);
        let process = &mut self.processes[index];
        if process.held_tenures.get(election).is_none_or(|(held_token, _)| *held_token != token) {
            return;
        }
        let Some((_, is_leading)) = process.held_tenures.remove(election) else { return };
        process.running_work.remove(election);
        if is_leading {
            self.fault_counts.add(Kind::ResignedToStore);
            process.contender.resign(election, None);
        } else {
            process.contender.on_work_stopped(election, now);
        }
    }

    pub(super) fn on_notice(&mut self, index: usize, notice: Notice) {
        self.trace.line(self.now, || format!("p{index}: {notice:?}"));
        if self.jobs.is_some() {
            return self.on_job_notice(index, notice);
        }
        if let Notice::HandoverAsked { token, .. }
        | Notice::Lost { token, loss: Loss::Evicted, .. } = notice
        {
            self.invariants.named_tenure.on_stop_requested(self.now, index, token);
        }
        match notice {
            Notice::Elected { election, token } => self.on_elected(index, election, token),
            Notice::Waiting { .. } => {}
            Notice::HandoverAsked { election, token } | Notice::Lost { election, token, .. } => {
                if let Some((_, is_leading)) = self.processes[index].held_tenures.get_mut(&election)
                {
                    *is_leading = false;
                }
                let delay = self.rng.below(self.faults.max_stop_delay);
                self.schedule_action(index, delay, AppAction::Finish(election, token));
            }
            Notice::Left { election } | Notice::Refused { election, .. } => {
                // Some processes quit this election but stay in the other, under the same session.
                // The first process never quits, so a candidate always remains.
                let quits = index > 0 && self.elections.len() > 1 && !self.faults_stopped;
                if quits && self.rng.percent(15) {
                    return self.fault_counts.add(Kind::QuitStore);
                }
                let delay = self.rng.below(self.max_lock_hold.map_or(self.ttl_ns(), |_| 10 * MS));
                self.schedule_action(index, delay, AppAction::Campaign(election));
            }
        }
    }

    pub(super) fn on_elected(&mut self, index: usize, election: ElectionName, token: Token) {
        let process = &mut self.processes[index];
        process.held_tenures.insert(election.clone(), (token, true));
        process.running_work.insert(election.clone(), token);
        let incarnation = process.incarnation;
        if let Some(vacated_at) = self.vacated_at.remove(&election) {
            self.longest_failover = self.longest_failover.max(self.now - vacated_at);
        }
        // A grant that the store rolled back may be delivered after the one that replaced it.
        if !self.in_rollback_grace() && !self.is_restored {
            self.invariants.tokens.on_elected(self.now, &election, token, incarnation);
        }
        self.schedule_action(index, MS, AppAction::Write(election.clone(), token));
        if let Some(max_hold) = self.max_lock_hold {
            self.schedule_finish(index, max_hold, election, token);
        } else if !self.faults_stopped && self.rng.permille(self.faults.resign_rate) {
            self.schedule_finish(index, 3 * self.ttl_ns(), election, token);
        }
    }

    pub(super) fn schedule_finish(
        &mut self,
        index: usize,
        max_delay: u64,
        election: ElectionName,
        token: Token,
    ) {
        let delay = self.rng.below(max_delay);
        self.schedule_action(index, delay, AppAction::Finish(election, token));
    }

    /// The application checks its leadership, then writes. Any delay is possible in between.
    fn write(&mut self, index: usize, election: ElectionName, token: Token) {
        if self.processes[index].running_work.get(&election) != Some(&token) {
            return;
        }
        let next_write_delay = self.ttl_ns() / 4 + self.rng.below(self.ttl_ns() / 4);
        self.schedule_action(index, next_write_delay, AppAction::Write(election.clone(), token));
        if self.acts_as_leader(index, &election) {
            let write_delay = MS + self.rng.below(self.faults.max_write_delay);
            let process = self.processes[index].incarnation;
            self.schedule(write_delay, Event::Write(Write { election, token, process }));
        }
    }

    pub(super) fn on_resource_write(&mut self, write: &Write) {
        if self.is_restored {
            return;
        }
        let highest = self.resources.entry(write.election.clone()).or_default();
        let accepted = write.token >= *highest || self.mutant == Some(StoreMutant::FenceDisabled);
        *highest = (*highest).max(write.token);
        self.trace.mix(&[3, self.now, write.token.get(), u64::from(accepted)]);
        if accepted {
            self.invariants.fence.on_accepted(self.now, write);
        } else {
            self.invariants.fence.rejected_writes += 1;
        }
    }
}
