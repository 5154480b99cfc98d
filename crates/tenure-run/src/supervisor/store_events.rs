//! Turns events from the store's thread into inputs of the machine, and into messages.

use tenure_command::error::Exit;
use tenure_core::{Sighting, View};

use super::{Supervisor, words};
use crate::{
    contest::{News, Order},
    link::Message,
    machine::{Input, Phase},
    report::Event,
};

impl Supervisor {
    pub(super) fn on_news(&mut self, news: News) {
        let (token, phase) = (self.tenure.token, self.machine.phase());
        let (contends, waits) = (phase == Phase::Contending, !self.settings.options.time.no_wait);
        let Self { candidacy, report, settings, .. } = self;
        match news {
            News::Unreached(failure) => report.tell_each(candidacy.miss(failure)),
            News::Connected => {
                if candidacy.connect() && contends {
                    self.order(Order::Contend);
                }
            }
            // An instance that is to end is told apart.
            News::Late { contends } if token.is_none() && phase != Phase::Releasing => {
                report.tell_each(candidacy.be_late());
                // A leader of its name is not this process, which would know by now.
                if contends {
                    candidacy.rivals.wait_long();
                    self.look_for_rival();
                }
            }
            // Whoever has asked for the end wonders why it does not come.
            News::Unheard if phase == Phase::Releasing => report.tell(&candidacy.silence()),
            // An instance that does not wait says at its end why it was not elected.
            News::Paused if contends && waits => {
                let election = &settings.election;
                let reason = format!("the election is paused; tenure resume {election} ends that");
                report.tell(&Event::Refused { reason });
            }
            News::Late { .. } | News::Unheard | News::Paused => {}
            News::Waiting(position, queue) => {
                report.tell(&candidacy.queue(position, queue, waits));
                self.workplace.front.say(&Message::Standby);
                self.workplace.children.queue_hook(self.occasion("standby", false));
                self.look_for_rival();
            }
            News::Elected(election, token, lock) => {
                candidacy.rivals.lead(token);
                self.workplace.children.lock = lock;
                report.election = election.clone();
                self.tenure.begin(election, token, settings.work.is_some());
                report.tell(&Event::Elected { token });
                // Nothing left of the lease means that it is over already, and said so next.
                self.input(Input::Elected(self.workplace.lease.deadline().unwrap_or_default()));
            }
            News::Attempt(attempt) => {
                self.tenure.attempt = Some(attempt);
                let max = settings.options.job.attempts;
                if attempt > 1 {
                    report.tell(&Event::Retrying { attempt, max_attempts: max });
                }
                self.input(Input::AttemptsLeft(attempt < max));
            }
            News::NotRecorded(reason) => report.tell(&Event::RunNotRecorded { reason }),
            News::Slot(found, own) => {
                if let Some((event, input)) = words::of_slot(settings, &found, own) {
                    report.tell(&event);
                    self.input(input);
                }
            }
            News::GivenBack(outcome) => {
                let (slot, reason) = (words::own_slot(settings), outcome.err());
                report.tell(&Event::SlotGivenBack { slot, reason });
            }
            News::TakenBefore(known) => {
                let (slot, slot_token) = (known.slot.name.to_string(), known.slot.token);
                report.tell(&Event::SlotAgain {
                    slot,
                    slot_token,
                    asked: words::own_slot(settings),
                });
            }
            News::Vote(vote) => {
                report.tell(&candidacy.vote(vote));
                self.publish();
            }
            News::Lost(reason) => {
                self.tenure.loss = Some(reason);
                report.tell_each(token.map(|token| Event::Lost { token, reason }));
                self.input(Input::Lost(self.workplace.lease.deadline()));
            }
            News::HandoverAsked => {
                report.tell_each(token.map(|token| Event::HandoverAsked { token }));
                self.input(Input::HandoverAsked);
            }
            News::Refused(reason, has_twin) => {
                report.tell(&candidacy.refuse(reason, has_twin));
                self.look_for_rival();
            }
            News::ShutOut(reason) => {
                if contends {
                    candidacy.rivals.shut_out(&reason);
                    if !waits && candidacy.fails_if_shut_out() {
                        return self.input(Input::Failed);
                    }
                }
                report.tell(&Event::Refused { reason });
            }
            News::Failed(failure) => {
                let silent = failure.exit == Exit::Unavailable;
                candidacy.failure = Some(failure);
                self.input(if silent { Input::NoAnswer } else { Input::Failed });
            }
            News::Released => self.input(Input::Released),
            News::Seen(sighting) => self.on_sighting(&sighting),
        }
    }

    fn on_sighting(&mut self, sighting: &Sighting) {
        self.report.tell_each(self.candidacy.see(sighting));
        self.health.is_vacant = sighting.view == View::Vacant;
        self.look_for_rival();
        let seen = sighting.view.leader().map(|leader| (leader.id.clone(), leader.token));
        let before = std::mem::replace(&mut self.status.lock().leader, seen.clone());
        let ((leader, leader_token), (_, before)) = (seen.unzip(), before.unzip());
        if sighting.view != View::Unknown && before != leader_token {
            let is_awaited = before.is_none() && self.candidacy.awaits_rival(&self.settings);
            self.report.tell(&Event::Changed { leader: leader.clone(), leader_token, is_awaited });
            self.tenure.see(leader);
            self.workplace
                .children
                .queue_hook(self.occasion("change", self.tenure.token.is_some()));
        }
    }

    /// An instance that does not want to wait gives up as soon as somebody else is known to lead.
    fn look_for_rival(&mut self) {
        self.input(Input::Rival(self.candidacy.rivals.has_rival()));
        if self.settings.options.time.no_wait && self.candidacy.rivals.is_settled() {
            self.input(Input::GiveUp);
        }
    }
}
