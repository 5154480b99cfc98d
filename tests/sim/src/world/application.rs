//! The candidates' simulated applications, including their delays.

use tenure_core::{
    ElectionName, Token, Value,
    candidate::{Notice, Phase},
    ledger::{EndReason, Precedence},
};
use tenure_protocol::wire::{ClientRequest, Interest};

use super::{
    MS, World,
    process::{Role, TenureState, candidate},
};
use crate::{event::AppAction, faults::Kind, mutant::Mutant};

impl World {
    pub(crate) fn start_application(&mut self, index: usize) {
        match self.processes[index].role {
            Role::Candidate if self.jobs.is_some() => {}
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
            AppAction::Campaign(election) if !self.processes[index].is_closing => {
                let process = &mut self.processes[index];
                // A program may also observe an election that it contends for.
                let observes = self.rng.percent(20);
                process.client.follow(
                    &election,
                    if observes { Interest::Observes } else { Interest::Contends },
                );
                let id = process.candidate.clone();
                let value = Value::default();
                process.contender.campaign(election, id, value, Precedence::default(), now);
            }
            AppAction::Campaign(_) => {}
            AppAction::Finish(election, token, successor) => {
                self.finish_work(index, &election, token, successor);
            }
            AppAction::Withdraw(election) => {
                if self.processes[index].contender.phase(&election) == Phase::Waiting {
                    self.fault_counts.add(Kind::Withdrew);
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
        successor: Option<tenure_core::CandidateId>,
    ) {
        let now = self.moment(index);
        let resigns_early = self.has_mutant(Mutant::ResignsWhileWorking);
        let process = &mut self.processes[index];
        if process.held_tenures.get(election).is_none_or(|(held_token, _)| *held_token != token) {
            return;
        }
        let Some((_, state)) = process.held_tenures.remove(election) else { return };
        if !resigns_early {
            process.running_work.remove(election);
        }
        match state {
            TenureState::Leading => {
                self.fault_counts.add(if successor.is_some() {
                    Kind::Transferred
                } else {
                    Kind::Resigned
                });
                process.contender.resign(election, successor);
            }
            TenureState::Stopping => process.contender.on_work_stopped(election, now),
        }
        if resigns_early {
            self.schedule_action(index, 100 * MS, AppAction::Write(election.clone(), token));
        }
    }

    fn close_application(&mut self, index: usize) {
        let process = &mut self.processes[index];
        if process.is_closing {
            return;
        }
        // Stop all work before closing the session.
        process.held_tenures.clear();
        process.running_work.clear();
        process.is_closing = true;
        process.contender.close();
        self.trace.line(self.now, || format!("p{index} shuts down"));
    }

    pub(crate) fn on_notice(&mut self, index: usize, notice: Notice) {
        self.trace.line(self.now, || format!("p{index}: {notice:?}"));
        if self.jobs.is_some() {
            return self.on_job_notice(index, notice);
        }
        match notice {
            Notice::Elected { election, token } => self.on_elected(index, election, token),
            Notice::Waiting { election, .. } => {
                if self.rng.permille(self.faults.withdraw_rate) {
                    let delay = self.rng.below(2 * self.setup.ttl_ns());
                    self.schedule_action(index, delay, AppAction::Withdraw(election));
                }
            }
            Notice::HandoverAsked { election, token } | Notice::Lost { election, token, .. } => {
                if let Some((_, state)) = self.processes[index].held_tenures.get_mut(&election) {
                    *state = TenureState::Stopping;
                }
                let delay = self.rng.below(self.faults.late_stop_ms * MS);
                if delay > 100 * MS {
                    self.fault_counts.add(Kind::LateStop);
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

    pub(super) fn on_elected(&mut self, index: usize, election: ElectionName, token: Token) {
        self.invariants.lease_respected.on_accepted(self.now, index, token);
        let process = &mut self.processes[index];
        if process.moved_tenure.is_some_and(|(moved, _)| moved == token)
            && !process.held_tenures.is_empty()
        {
            return;
        }
        process.held_tenures.insert(election.clone(), (token, TenureState::Leading));
        process.running_work.insert(election.clone(), token);
        let incarnation = process.incarnation;
        if let Some(vacated_at) = self.vacated_at.remove(&election) {
            self.longest_failover = self.longest_failover.max(self.now - vacated_at);
        }
        self.invariants.tokens.on_elected(self.now, &election, token, incarnation);
        self.schedule_action(
            index,
            self.rng.clone().below(50 * MS),
            AppAction::Write(election.clone(), token),
        );
        if !self.faults_stopped && self.rng.permille(self.faults.resign_rate) {
            let successor = self.rng.percent(50);
            let successor = successor.then(|| candidate(self.rng.index(self.setup.candidates)));
            let delay = self.rng.below(3 * self.setup.ttl_ns());
            self.schedule_action(index, delay, AppAction::Finish(election, token, successor));
        }
    }

    /// Checks a tenure that ended in the ledger: its lease must not be valid locally anywhere, and
    /// if it ended voluntarily, its work must have stopped.
    pub(crate) fn check_ended(&mut self, election: &ElectionName, token: Token, reason: EndReason) {
        self.invariants.lease_respected.on_ended(token);
        for index in 0..self.processes.len() {
            let process = &self.processes[index];
            if process
                .held_tenures
                .get(election)
                .is_some_and(|(held_token, _)| *held_token == token)
                && self.acts_as_leader(index, election)
            {
                self.invariants.lease_respected.record(self.now, index, election, token, reason);
            }
            let voluntary =
                matches!(reason, EndReason::Resigned | EndReason::Transferred | EndReason::Closed);
            if voluntary && process.is_up && process.running_work.get(election) == Some(&token) {
                self.invariants.work_stopped.record(self.now, index, election, token, reason);
            }
        }
    }
}
