//! Turns events from the store's thread into inputs of the machine, and into messages.

use tenure_command::error::Exit;
use tenure_core::{Sighting, View};

use super::{Supervisor, messages};
use crate::{
    ipc::Message,
    machine::{Input, Phase},
    report::Event,
    store_thread::{StoreCommand, StoreEvent},
};

impl Supervisor {
    pub(super) fn on_store_event(&mut self, event: StoreEvent) {
        let token = self.tenure.token;
        let phase = self.machine.phase();
        let is_campaigning = phase == Phase::Campaigning;
        let waits = !self.settings.options.time.no_wait;
        let Self { candidacy, report, settings, .. } = self;
        match event {
            StoreEvent::Unreachable(failure) => report.emit_all(candidacy.on_unreachable(failure)),
            StoreEvent::Connected => {
                if candidacy.on_connected() && is_campaigning {
                    self.send_command(StoreCommand::Campaign);
                }
            }
            // A slow release has its own event.
            StoreEvent::Unresponsive { is_campaigning }
                if token.is_none() && phase != Phase::Releasing =>
            {
                report.emit_all(candidacy.on_unresponsive());
                // By now this process would know of its own grant, so a leader with its id is a
                // duplicate.
                if is_campaigning {
                    candidacy.rivals.on_grant_overdue();
                    self.update_rival();
                }
            }
            // Explain why the exit is slow.
            StoreEvent::ReleaseUnacknowledged if phase == Phase::Releasing => {
                report.emit(&candidacy.outage_event());
            }
            // A `--no-wait` instance reports the reason at exit instead.
            StoreEvent::Paused if is_campaigning && waits => {
                let election = &settings.election;
                let reason = format!("the election is paused; run tenure resume {election}");
                report.emit(&Event::Refused { reason });
            }
            StoreEvent::Unresponsive { .. }
            | StoreEvent::ReleaseUnacknowledged
            | StoreEvent::Paused => {}
            StoreEvent::Waiting(position, queue) => {
                report.emit(&candidacy.queue(position, queue, waits));
                self.workload.front.send(&Message::Standby);
                self.workload.children.queue_hook(self.hook_context("standby", false));
                self.update_rival();
            }
            StoreEvent::Elected(election, token, lock) => {
                candidacy.rivals.on_elected(token);
                self.workload.children.lock = lock;
                report.election = election.clone();
                self.tenure.begin(election, token, settings.work.is_some());
                report.emit(&Event::Elected { token });
                // Without a deadline the lease has already expired, and a loss event follows.
                self.handle(Input::Elected(self.workload.lease.deadline().unwrap_or_default()));
            }
            StoreEvent::Attempt(attempt) => {
                self.tenure.attempt = Some(attempt);
                let max = settings.options.job.attempts;
                if attempt > 1 {
                    report.emit(&Event::Retrying { attempt, max_attempts: max });
                }
                self.handle(Input::AttemptsLeft(attempt < max));
            }
            StoreEvent::NotRecorded(reason) => report.emit(&Event::RunNotRecorded { reason }),
            StoreEvent::Slot(state, is_own) => {
                if let Some((event, input)) = messages::slot_outcome(settings, &state, is_own) {
                    report.emit(&event);
                    self.handle(input);
                }
            }
            StoreEvent::GivenBack(outcome) => {
                let slot = messages::own_slot(settings);
                let reason = outcome.err();
                report.emit(&Event::SlotGivenBack { slot, reason });
            }
            StoreEvent::TakenBefore(holder) => {
                let slot = holder.slot.name.to_string();
                let slot_token = holder.slot.token;
                report.emit(&Event::SlotAgain {
                    slot,
                    slot_token,
                    asked: messages::own_slot(settings),
                });
            }
            StoreEvent::Vote(vote) => {
                report.emit(&candidacy.vote(vote));
                self.publish();
            }
            StoreEvent::Lost(reason) => {
                self.tenure.loss = Some(reason);
                report.emit_all(token.map(|token| Event::Lost { token, reason }));
                self.handle(Input::Lost(self.workload.lease.deadline()));
            }
            StoreEvent::HandoverRequested => {
                report.emit_all(token.map(|token| Event::HandoverAsked { token }));
                self.handle(Input::HandoverRequested);
            }
            StoreEvent::Refused(reason, is_duplicate_id) => {
                report.emit(&candidacy.on_refused(reason, is_duplicate_id));
                self.update_rival();
            }
            StoreEvent::Denied(reason) => {
                if is_campaigning {
                    candidacy.rivals.on_denied(&reason);
                    if !waits && candidacy.fail_if_denied() {
                        return self.handle(Input::Failed);
                    }
                }
                report.emit(&Event::Refused { reason });
            }
            StoreEvent::Failed(failure) => {
                let is_unavailable = failure.exit == Exit::Unavailable;
                candidacy.failure = Some(failure);
                self.handle(if is_unavailable { Input::StoreUnavailable } else { Input::Failed });
            }
            StoreEvent::Released => self.handle(Input::Released),
            StoreEvent::Seen(sighting) => self.on_sighting(&sighting),
        }
    }

    fn on_sighting(&mut self, sighting: &Sighting) {
        self.report.emit_all(self.candidacy.on_sighting(sighting));
        self.health.is_vacant = sighting.view == View::Vacant;
        self.update_rival();
        let seen = sighting.view.leader().map(|leader| (leader.id.clone(), leader.token));
        let before = std::mem::replace(&mut self.status.lock().leader, seen.clone());
        let ((leader, leader_token), (_, before)) = (seen.unzip(), before.unzip());
        if sighting.view != View::Unknown && before != leader_token {
            let is_awaited = before.is_none() && self.candidacy.awaits_rival(&self.settings);
            self.report.emit(&Event::Changed { leader: leader.clone(), leader_token, is_awaited });
            self.tenure.observe_leader(leader);
            self.workload
                .children
                .queue_hook(self.hook_context("change", self.tenure.token.is_some()));
        }
    }

    /// With `--no-wait`, gives up as soon as another candidate is known to lead.
    fn update_rival(&mut self) {
        self.handle(Input::Rival(self.candidacy.rivals.has_rival()));
        if self.settings.options.time.no_wait && self.candidacy.rivals.is_settled() {
            self.handle(Input::GiveUp);
        }
    }
}
