//! Turns events from the store thread into state machine inputs and messages for the user.

use std::{os::fd::OwnedFd, time::Duration};

use tenure_command::{
    error::{Exit, Failure},
    log::outage,
    output::time,
};
use tenure_core::{
    CandidateId, ElectionName, Observation, Token, View,
    backend::Obstacle,
    job::{Mode, RetryPolicy, Start, scheduler::Progress},
};
use tenure_quorum::clock;

use super::{Supervisor, messages, tick::Claim};
use crate::{
    children::environment::{CHANGE_EVENT, HookContext, STANDBY_EVENT},
    ipc::Message,
    machine::{Input, Phase, StopCause},
    report::Event,
    settings::slots::advice::rerun_flag,
    store::StoreEvent,
};

impl Supervisor {
    pub(super) fn on_store_event(&mut self, event: StoreEvent) {
        let had_tried_store = self.candidacy.has_tried_store();
        self.dispatch_store_event(event);
        if !had_tried_store {
            self.notify_waiting();
        }
    }

    fn dispatch_store_event(&mut self, event: StoreEvent) {
        let token = self.tenure.token;
        let phase = self.machine.phase();
        let is_campaigning = phase == Phase::Campaigning;
        let will_wait = !self.settings.options.timing.no_wait;
        let Self { candidacy, event_log, settings, .. } = self;
        match event {
            StoreEvent::Unreachable(failure) => {
                event_log.emit_all(candidacy.on_unreachable(failure));
            }
            StoreEvent::Connected => {
                if candidacy.on_connected() && is_campaigning {
                    self.send_campaign();
                }
            }
            // A slow release has its own event.
            StoreEvent::Unresponsive if token.is_none() && phase != Phase::Releasing => {
                event_log.emit_all(candidacy.on_unresponsive());
            }
            StoreEvent::GrantOverdue(observed_token) => {
                candidacy.leader_tracker.on_grant_overdue(observed_token);
                if is_campaigning {
                    self.update_other_leader();
                }
            }
            // Explain why the exit is slow.
            StoreEvent::ReleaseUnacknowledged if phase == Phase::Releasing => {
                event_log.emit(&candidacy.outage_event());
            }
            StoreEvent::Overtaken(leader) => self.on_overtaken(leader),
            StoreEvent::Paused if is_campaigning => self.on_paused(will_wait),
            StoreEvent::Paused => candidacy.leader_tracker.on_obstacle(Obstacle::Paused),
            // Once the wait is over, its reason stands.
            StoreEvent::Obstructed(obstacle) => {
                if is_campaigning {
                    candidacy.leader_tracker.on_obstacle(obstacle);
                    self.update_other_leader();
                }
            }
            StoreEvent::Unresponsive | StoreEvent::ReleaseUnacknowledged => {}
            StoreEvent::Waiting(position, has_queue) => {
                event_log.emit(&candidacy.queue(position, has_queue, will_wait));
                self.workload.front.send(&Message::Standby);
                self.workload.children.queue_hook(self.hook_context(STANDBY_EVENT, false));
                self.update_other_leader();
            }
            StoreEvent::Granted(token, accept_tx) => {
                candidacy.leader_tracker.on_elected(token);
                self.eligibility.accept_tx = is_campaigning.then_some(accept_tx);
                // After a long pause, the grant first waits for a new result of `--ready-check`.
                if !self.health.repeat_if_outdated(clock::moment()) {
                    self.handle(Input::Granted);
                }
            }
            // The release is under way, and this instance must not keep the tenure's lock.
            StoreEvent::Elected(..) if self.machine.cause() == Some(StopCause::Ineligible) => {}
            StoreEvent::Elected(election, token, lock) => self.on_elected(election, token, lock),
            StoreEvent::RunStarting(run, policy) => self.on_run_starting(run, policy),
            StoreEvent::RunAbandoned(run) => self.tenure.abandoned_run = Some(run),
            StoreEvent::RunLost(run) => self.on_run_lost(run),
            StoreEvent::LostRunChecked(token, is_lost) => self.on_lost_run_checked(token, is_lost),
            StoreEvent::Recovered => self.machine.on_recovered_elsewhere(),
            StoreEvent::Claiming(is_claiming) => {
                self.tick.claim = if is_claiming { Claim::InProgress } else { Claim::Ended }
            }
            StoreEvent::RunRefused(error) => {
                let failure = messages::start_failure(settings, error);
                self.on_store_event(StoreEvent::Failed(failure));
            }
            StoreEvent::AttemptDelayed(delay) => self.on_attempt_delayed(delay),
            StoreEvent::ReleaseDelayed(is_delayed) => self.tenure.is_release_delayed = is_delayed,
            StoreEvent::ResultDelayed(result) => self.tenure.delayed_result = result,
            StoreEvent::RunNotRecorded(reason) => event_log.emit(&Event::RunNotRecorded { reason }),
            StoreEvent::SlotUnavailable(state, is_own) => {
                if let Some((event, input)) = messages::slot_outcome(settings, &state, is_own) {
                    event_log.emit(&event);
                    self.handle(input);
                }
            }
            StoreEvent::SlotRolledBack(outcome) => self.on_slot_rolled_back(outcome),
            StoreEvent::VotingChanged(vote) => {
                event_log.emit(&candidacy.vote(vote));
                self.publish_status();
            }
            StoreEvent::Lost(reason) => {
                self.tenure.loss_reason = Some(reason);
                event_log.emit_all(token.map(|token| Event::Lost { token, reason }));
                self.handle(Input::Lost(self.workload.lease.deadline()));
            }
            StoreEvent::HandoverRequested => {
                candidacy.is_handing_over = true;
                event_log.emit_all(token.map(|token| Event::HandoverAsked { token }));
                self.handle(Input::HandoverRequested);
            }
            StoreEvent::Refused(reason, is_duplicate_id) => {
                event_log.emit(&candidacy.on_refused(reason, is_duplicate_id));
                self.update_other_leader();
            }
            StoreEvent::Denied(reason) => {
                if is_campaigning {
                    candidacy.leader_tracker.on_denied(&reason);
                    if !will_wait && candidacy.fail_if_denied() {
                        return self.handle(Input::Failed);
                    }
                }
                event_log.emit(&Event::Refused { reason });
                self.handle(Input::StoreAnswered);
            }
            StoreEvent::Failed(failure) => {
                let is_unavailable = failure.exit == Exit::Unavailable;
                candidacy.failure = Some(failure);
                self.handle(if is_unavailable { Input::StoreUnavailable } else { Input::Failed });
            }
            StoreEvent::SlotLeader(slot, leader) => {
                candidacy.leader_tracker.on_slot_leader(slot, leader);
                self.update_other_leader();
            }
            StoreEvent::Released => {
                self.is_still_leaving = false;
                self.handle(Input::Released);
            }
            StoreEvent::Observed(observation) => self.on_observation(&observation),
        }
    }

    fn on_elected(&mut self, election: ElectionName, token: Token, lock: Option<OwnedFd>) {
        self.candidacy.leader_tracker.on_elected(token);
        self.candidacy.is_handing_over = false;
        self.workload.children.lock = lock;
        self.event_log.election = election.clone();
        self.tick.claim = Claim::Ended;
        self.tenure.begin(election, token);
        self.event_log.emit(&Event::Elected { token });
        self.update_older_hook();
        // Without a deadline the lease has already expired, and a loss event follows.
        self.handle(Input::Elected(self.workload.lease.deadline().unwrap_or_default()));
    }

    fn on_run_starting(&mut self, run: Start, retry_policy: RetryPolicy) {
        self.tenure.retry_policy = retry_policy;
        let max_attempts = self.settings.job.max_attempts;
        self.event_log.attempt = (max_attempts > 1).then_some(run.attempt);
        if run.attempt > 1 && self.settings.job.mode == Mode::Scheduled {
            self.event_log.emit(&Event::Retrying { attempt: run.attempt, max_attempts });
        }
        self.event_log.emit_all(messages::start_event(&self.settings, &run));
        let reason = run.record_error.as_ref().map(ToString::to_string);
        self.event_log.emit_all(reason.map(|reason| Event::RunNotRecorded { reason }));
        let has_attempts_left = self.tenure.run.insert(run).has_attempts_left;
        self.handle(Input::AttemptsLeft(has_attempts_left));
    }

    fn on_attempt_delayed(&mut self, delay: Duration) {
        self.report_progress(Progress::Waiting);
        let will_wait = self.machine.next_deadline().is_none_or(|at| at > clock::moment() + delay);
        self.event_log.emit(&Event::AttemptDelayed { pause_ms: time::millis(delay), will_wait });
        if !will_wait {
            self.handle(Input::SlotSuperseded);
        }
    }

    fn on_slot_rolled_back(&mut self, outcome: Result<(), String>) {
        let requested = self.settings.job.slot.as_ref().map_or("", |slot| slot.name());
        let slot = self.tenure.run.as_ref().map_or(requested, |run| &run.slot).to_owned();
        let has_attempts_left = self.tenure.run.as_ref().is_some_and(|run| run.has_attempts_left);
        let rerun = (!has_attempts_left).then(|| rerun_flag(&self.settings, &slot));
        self.event_log.emit(&Event::SlotGivenBack { slot, reason: outcome.err(), rerun });
    }

    fn on_overtaken(&mut self, leader: Option<CandidateId>) {
        if let Some(slot) = &self.settings.job.slot
            && matches!(self.machine.phase(), Phase::Campaigning | Phase::Ineligible)
            && self.tick.claim != Claim::InProgress
        {
            let (slot, rerun) = (slot.name().to_owned(), rerun_flag(&self.settings, slot.name()));
            self.event_log.emit(&Event::SlotOvertaken { slot, leader, rerun });
            self.handle(Input::SlotSuperseded);
        }
    }

    fn on_paused(&mut self, will_wait: bool) {
        let election = &self.settings.election;
        if will_wait {
            self.candidacy.leader_tracker.on_obstacle(Obstacle::Paused);
            let reason = format!("the election is paused; run tenure resume {election}");
            self.event_log.emit(&Event::Refused { reason });
        // With `--slots`, do not give up: each slot is a separate election, which may not be paused.
        } else if !self.candidacy.leader_tracker.has_slots {
            let failure = Failure::new(
                Exit::Unavailable,
                "not elected: nothing ran",
                format!("{election} is paused"),
                format!("tenure resume {election}"),
            );
            self.on_store_event(StoreEvent::Failed(failure));
        }
    }

    /// Ends a logged outage if the store knows the leader again, and lets `--no-wait` give up. If the tenure
    /// differs from the previous observation's, also reports the change and queues `--on-change`.
    fn on_observation(&mut self, observation: &Observation) {
        let knew_leader = self.candidacy.knows_leader;
        self.event_log.emit_all(self.candidacy.on_observation(observation));
        let token = observation.view.leader().map(|leader| leader.token);
        self.candidacy.warn_if_nested(&self.settings, token);
        if (self.candidacy.knows_leader && !knew_leader) || token > self.candidacy.last_leader {
            outage::end();
        }
        self.update_other_leader();
        let observed_leader =
            observation.view.leader().map(|leader| (leader.id.clone(), leader.token));
        let previous_leader =
            std::mem::replace(&mut self.status.lock().leader, observed_leader.clone());
        let ((leader, leader_token), (_, previous_token)) =
            (observed_leader.unzip(), previous_leader.unzip());
        if observation.view != View::Unknown && previous_token != leader_token {
            // After an outage, the old leader is no news.
            let is_awaited = leader_token != self.candidacy.last_leader
                && self.candidacy.is_waiting_for_other_leader(&self.settings);
            self.candidacy.last_leader = leader_token.or(self.candidacy.last_leader);
            self.event_log.emit(&Event::Changed {
                leader: leader.clone(),
                leader_token,
                is_awaited,
            });
            self.tenure.observe_leader(leader.clone());
            let context = self.hook_context(CHANGE_EVENT, self.tenure.token.is_some());
            self.workload.children.queue_hook(HookContext {
                leader,
                token: leader_token,
                ..context
            });
        }
    }

    /// With `--no-wait`, gives up as soon as another candidate is known to lead.
    fn update_other_leader(&mut self) {
        self.health.set_blocked(self.candidacy.leader_tracker.is_blocked(), clock::moment());
        self.handle(Input::OtherLeaderKnown(self.candidacy.leader_tracker.has_other_leader()));
        if self.settings.options.timing.no_wait && self.candidacy.leader_tracker.can_give_up() {
            self.handle(Input::GiveUp);
        }
        if self.candidacy.leader_tracker.has_answer() {
            self.handle(Input::StoreAnswered);
        }
    }
}
