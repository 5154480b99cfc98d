//! The present tenure of this instance, or its last one, and who else has led.

use tenure_command::output::time;
use tenure_core::{CandidateId, ElectionName, Token};

use crate::{
    environment::Occasion,
    machine::{Cause, End, Machine},
    report::Event,
};

/// What hooks, the command and people are told of the tenure.
pub(super) struct Tenure {
    id: CandidateId,
    /// With `--slots`, the one that was won.
    pub(super) election: ElectionName,
    /// From the grant until the release.
    pub(super) token: Option<Token>,
    /// Why the tenure was lost.
    pub(super) loss: Option<&'static str>,
    /// The tenure has taken a slot, and not begun with its work.
    pub(super) is_idle: bool,
    /// The attempt at the slot.
    pub(super) attempt: Option<u16>,
    /// The result of the command has been passed on.
    pub(super) is_finished: bool,
    /// A refused signal has been reported.
    pub(super) is_refusal_reported: bool,
    /// How often the command was started again, as far as people know.
    restarts: u32,
    /// Who was seen to lead last, and who before.
    leader: Option<CandidateId>,
    previous: Option<CandidateId>,
}

impl Tenure {
    /// Before the first one.
    pub(super) fn none(id: CandidateId, election: ElectionName) -> Self {
        let (token, loss, leader, previous) = (None, None, None, None);
        Self {
            id,
            election,
            token,
            loss,
            is_idle: false,
            attempt: None,
            is_finished: false,
            is_refusal_reported: false,
            restarts: 0,
            leader,
            previous,
        }
    }

    pub(super) fn begin(&mut self, election: ElectionName, token: Token, has_slot: bool) {
        (self.election, self.token, self.loss) = (election, Some(token), None);
        self.is_idle = has_slot;
        self.is_finished = false;
        self.is_refusal_reported = false;
    }

    /// Ends the tenure; says whether nothing was started in it. An instance that gives up waiting
    /// may have been elected just now, and not know it yet.
    pub(super) fn end(&mut self) -> bool {
        let was_held = self.token.take().is_some();
        std::mem::take(&mut self.is_idle) || !was_held
    }

    /// Notes who leads now, if anybody does.
    pub(super) fn see(&mut self, leader: Option<CandidateId>) {
        if leader != self.leader {
            self.previous = self.leader.take().or(self.previous.take());
            self.leader = leader;
        }
    }

    /// The event for a restart that was not reported yet.
    pub(super) fn restart(&mut self, machine: &Machine) -> Option<Event> {
        let (restarts, pause) = machine.rests();
        let is_news = std::mem::replace(&mut self.restarts, restarts) != restarts && restarts > 0;
        let (pause_ms, code) = (time::millis(pause), machine.end().map_or(0, End::code));
        is_news.then_some(Event::Restarts { token: self.token, restarts, pause_ms, code })
    }

    /// What something is told that is started now.
    pub(super) fn occasion(
        &self,
        event: &'static str,
        leads: bool,
        why: Option<Cause>,
    ) -> Occasion {
        let last = self.leader.as_ref().filter(|id| leads && **id != self.id);
        Occasion {
            event,
            leads,
            election: self.election.clone(),
            token: self.token,
            leader: self.leader.clone(),
            previous: last.or(self.previous.as_ref()).cloned(),
            reason: self.loss.or(why.map(Cause::as_str)),
            attempt: self.attempt,
            exit_code: None,
        }
    }
}
