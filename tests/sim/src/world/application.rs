//! The candidates' simulated applications, including their delays.

use tenure_core::{
    ElectionName, Token, Value,
    candidate::{Notice, Phase},
    ledger::{EndReason, Standing},
};
use tenure_protocol::wire::{ClientRequest, Interest};

use super::{
    MS, World,
    process::{HoldState, Role, candidate},
};
use crate::{event::AppAction, faults::Kind, mutant::Mutant};

impl World {
    pub(crate) fn start_application(&mut self, index: usize) {
        match self.processes[index].role {
            Role::Candidate => {
                for election in self.setup.elections.clone() {
                    let delay = self.rng.below(200 * MS);
                    self.schedule_action(index, delay, AppAction::Campaign(election));
                }
            }
            Role::Observer => {
                for election in self.setup.elections.clone() {
                    let interest = self.rng.pick(&[Interest::Observes, Interest::Records]);
                    self.processes[index].client.follow(&election, interest);
                }
                self.schedule_action(index, 300 * MS, AppAction::Confirm);
            }
            Role::Operator | Role::Relay => {}
        }
    }

    pub(crate) fn act(&mut self, index: usize, act: AppAction) {
        let now = self.moment(index);
        match act {
            AppAction::Campaign(election) if !self.processes[index].closing => {
                let process = &mut self.processes[index];
                // A program may observe what it contends for.
                let observes = self.rng.percent(20);
                process.client.follow(
                    &election,
                    if observes { Interest::Observes } else { Interest::Contends },
                );
                let id = process.candidate.clone();
                let value = Value::default();
                process.contender.campaign(election, id, value, Standing::default(), now);
            }
            AppAction::Campaign(_) => {}
            AppAction::Finish(election, token, to) => self.finish_work(index, &election, token, to),
            AppAction::Withdraw(election) => {
                if self.processes[index].contender.phase(&election) == Phase::Waiting {
                    self.counts.add(Kind::Withdrew);
                    self.processes[index].contender.resign(&election, None);
                }
            }
            AppAction::Write(election, token) => self.write(index, election, token),
            AppAction::Close => self.close_application(index),
            AppAction::SetTtl(range) => self.set_ttl(index, range),
            AppAction::Confirm => {
                self.send_once(index, ClientRequest::Confirm);
                let delay = 100 * MS + self.rng.below(500 * MS);
                self.schedule_action(index, delay, AppAction::Confirm);
            }
        }
    }

    /// The work of a tenure has stopped.
    fn finish_work(
        &mut self,
        index: usize,
        election: &ElectionName,
        token: Token,
        to: Option<tenure_core::CandidateId>,
    ) {
        let now = self.moment(index);
        let early = self.has_mutant(Mutant::ResignsWhileWorking);
        let process = &mut self.processes[index];
        if process.holds.get(election).is_none_or(|(held, _)| *held != token) {
            return;
        }
        let Some((_, hold)) = process.holds.remove(election) else { return };
        if !early {
            process.working.remove(election);
        }
        match hold {
            HoldState::Leading => {
                self.counts.add(if to.is_some() { Kind::Transferred } else { Kind::Resigned });
                process.contender.resign(election, to);
            }
            HoldState::Stopping => process.contender.stopped(election, now),
        }
        if early {
            self.schedule_action(index, 100 * MS, AppAction::Write(election.clone(), token));
        }
    }

    fn close_application(&mut self, index: usize) {
        let process = &mut self.processes[index];
        if process.closing {
            return;
        }
        // Stop all work before closing the session.
        process.holds.clear();
        process.working.clear();
        process.closing = true;
        process.contender.close();
        self.trace.line(self.now, || format!("p{index} shuts down"));
    }

    pub(crate) fn on_notice(&mut self, index: usize, notice: Notice) {
        self.trace.line(self.now, || format!("p{index}: {notice:?}"));
        match notice {
            Notice::Elected { election, token } => self.on_elected(index, election, token),
            Notice::Waiting { election, .. } => {
                if self.rng.permille(self.faults.withdraws) {
                    let delay = self.rng.below(2 * self.setup.ttl_ns());
                    self.schedule_action(index, delay, AppAction::Withdraw(election));
                }
            }
            Notice::HandoverAsked { election, token } | Notice::Lost { election, token, .. } => {
                if let Some((_, hold)) = self.processes[index].holds.get_mut(&election) {
                    *hold = HoldState::Stopping;
                }
                let delay = self.rng.below(self.faults.late_stop_ms * MS);
                if delay > 100 * MS {
                    self.counts.add(Kind::LateStop);
                }
                self.schedule_action(index, delay, AppAction::Finish(election, token, None));
            }
            Notice::Left { election } | Notice::Refused { election, .. } => {
                self.processes[index].client.unfollow(&election);
                let delay = self.rng.below(self.setup.ttl_ns());
                self.schedule_action(index, delay, AppAction::Campaign(election));
            }
        }
    }

    fn on_elected(&mut self, index: usize, election: ElectionName, token: Token) {
        let process = &mut self.processes[index];
        if process.moved.is_some_and(|(moved, _)| moved == token) && !process.holds.is_empty() {
            return;
        }
        process.holds.insert(election.clone(), (token, HoldState::Leading));
        process.working.insert(election.clone(), token);
        let incarnation = process.incarnation;
        if let Some(since) = self.vacated.remove(&election) {
            self.longest_failover = self.longest_failover.max(self.now - since);
        }
        self.invariants.tokens.on_elected(self.now, &election, token, incarnation);
        self.schedule_action(
            index,
            self.rng.clone().below(50 * MS),
            AppAction::Write(election.clone(), token),
        );
        if !self.faults_stopped && self.rng.permille(self.faults.resigns) {
            let to = self.rng.percent(50);
            let to = to.then(|| candidate(self.rng.index(self.setup.candidates)));
            let delay = self.rng.below(3 * self.setup.ttl_ns());
            self.schedule_action(index, delay, AppAction::Finish(election, token, to));
        }
    }

    /// Checks a tenure that ended in the ledger: its lease must not be valid locally anywhere, and
    /// if it ended voluntarily, its work must have stopped.
    pub(crate) fn check_ended(&mut self, election: &ElectionName, token: Token, reason: EndReason) {
        for index in 0..self.processes.len() {
            let process = &self.processes[index];
            if process.holds.get(election).is_some_and(|(held, _)| *held == token)
                && self.acts_as_leader(index, election)
            {
                self.invariants.lease_respected.record(self.now, index, election, token, reason);
            }
            let voluntary =
                matches!(reason, EndReason::Resigned | EndReason::Transferred | EndReason::Closed);
            if voluntary && process.up && process.working.get(election) == Some(&token) {
                self.invariants.work_stopped.record(self.now, index, election, token, reason);
            }
        }
    }
}
