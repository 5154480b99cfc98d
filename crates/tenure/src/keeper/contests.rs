//! The application's side of each contest.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use core::time::Duration;
use tenure_core::{
    CandidateId, ElectionName, Moment, SessionId, Token,
    candidate::{Loss, Notice},
};
use tokio::sync::mpsc::UnboundedSender;

use super::{CampaignNews, Entrant};
use crate::{
    Event, EventKind, Lead, Leadership,
    shared::ElectorState,
    tenure::{Hold, State, Tenure},
};

#[derive(Debug)]
struct Contest {
    number: u64,
    candidate: CandidateId,
    stall_after: Option<Duration>,
    tell: UnboundedSender<Box<CampaignNews>>,
    tenure: Option<Arc<Tenure>>,
    /// The contest's place in [`Contests::stalls`].
    looked_at: Option<Moment>,
    /// The campaign is over for the application, and not yet for the store.
    is_given_up: bool,
}

impl Contest {
    /// Whether this was news about the tenure that it has.
    fn set(&self, token: Token, hold: Hold) -> bool {
        self.tenure.as_ref().is_some_and(|tenure| tenure.token == token && tenure.set(hold))
    }

    fn event(&self, election: &ElectionName, kind: EventKind) -> Event {
        let token = self.tenure.as_ref().map(|tenure| tenure.token);
        Event { kind, election: election.clone(), candidate: self.candidate.clone(), token }
    }
}

/// Who is told what.
#[derive(Debug)]
pub(super) struct Contests {
    of: BTreeMap<ElectionName, Contest>,
    shared: Arc<ElectorState>,
    /// When to look whether the work of a tenure has stalled, or whether a stalled one may end.
    stalls: BTreeSet<(Moment, ElectionName)>,
    /// Whether the next leader waits for the work of one whose tenure the store has ended.
    pub(super) ended_may_stop: bool,
}

impl Contests {
    pub(super) fn new(shared: Arc<ElectorState>) -> Self {
        Self { of: BTreeMap::new(), shared, stalls: BTreeSet::new(), ended_may_stop: false }
    }

    pub(super) fn add(&mut self, entrant: Entrant) {
        let Entrant { number, election, candidate, stall_after, tell, .. } = entrant;
        let (tenure, looked_at, is_given_up) = (None, None, false);
        let contest =
            Contest { number, candidate, stall_after, tell, tenure, looked_at, is_given_up };
        self.of.insert(election, contest);
    }

    /// Whether the campaign with this number is the one that contends for the election.
    pub(super) fn is(&self, election: &ElectionName, number: u64) -> bool {
        self.of.get(election).is_some_and(|contest| contest.number == number)
    }

    pub(super) fn has(&self, election: &ElectionName) -> bool {
        self.of.contains_key(election)
    }

    /// Whether this process leads anything.
    pub(super) fn lead(&self) -> bool {
        self.of.values().any(|contest| contest.tenure.is_some())
    }

    /// Nobody waits for it any more.
    pub(super) fn give_up(&mut self, election: &ElectionName) {
        if let Some(contest) = self.of.get_mut(election) {
            contest.is_given_up = true;
        }
    }

    pub(super) fn is_given_up(&self, election: &ElectionName) -> bool {
        self.of.get(election).is_some_and(|contest| contest.is_given_up)
    }

    /// A later campaign takes the place of the present one, which the application may still want.
    pub(super) fn replace(&self, election: &ElectionName, by: CandidateId) {
        if let Some(contest) = self.of.get(election).filter(|contest| !contest.is_given_up) {
            self.shared.journal.tell(contest.event(election, EventKind::Replaced { by }));
        }
    }

    /// Tells what concerns all campaigns, with one line in the log. False when there is none.
    pub(super) fn tell_all(&self, kind: &EventKind) -> bool {
        let mut events = self.of.iter().map(|(name, contest)| contest.event(name, kind.clone()));
        let Some(first) = events.next() else { return false };
        self.shared.journal.tell(first);
        events.for_each(|event| self.shared.journal.tell_readers(&event));
        true
    }

    /// The work of this tenure has stopped: how it stood with it.
    pub(super) fn stopped(
        &mut self,
        election: &ElectionName,
        token: Token,
        to: Option<&CandidateId>,
    ) -> Option<State> {
        let contest = self.of.get_mut(election)?;
        let state = contest.tenure.as_ref().filter(|tenure| tenure.token == token)?.state();
        let kind = match (state.hold, to) {
            (Hold::Leading, None) => Some(EventKind::Resigned),
            (Hold::Leading, to) => Some(EventKind::HandedOver { to: to.cloned() }),
            (Hold::Asked, _) => Some(EventKind::HandedOver { to: None }),
            (Hold::Lost(..), _) => None,
        };
        if let Some(kind) = kind {
            self.shared.journal.tell(contest.event(election, kind));
        }
        contest.tenure = None;
        self.look_at(election, None);
        Some(state)
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.stalls.first().map(|(at, _)| *at)
    }

    /// A stalled tenure that may be given up although its work has not stopped. Its handles say no
    /// since it stalled, and the time that they had promised until then is over.
    pub(super) fn next_stalled(&mut self, now: Moment) -> Option<(ElectionName, Token)> {
        while self.next_deadline()? <= now {
            let (_, election) = self.stalls.pop_first()?;
            let Some(contest) = self.of.get(&election) else { continue };
            let Some(tenure) = &contest.tenure else { continue };
            if tenure.state().is_stalled {
                return Some((election, tenure.token));
            }
            let until = self.shared.validity.get();
            let next = match tenure.stalls_at() {
                Some(at) if at > now => Some(at),
                _ if tenure.stall(until) => {
                    self.shared.journal.tell(contest.event(&election, EventKind::Stalled));
                    Some(until)
                }
                _ => None,
            };
            self.look_at(&election, next);
        }
        None
    }

    fn look_at(&mut self, election: &ElectionName, at: Option<Moment>) {
        let Some(contest) = self.of.get_mut(election) else { return };
        if let Some(before) = core::mem::replace(&mut contest.looked_at, at) {
            self.stalls.remove(&(before, election.clone()));
        }
        self.stalls.extend(at.map(|at| (at, election.clone())));
    }

    /// The elector is closed: whatever it still holds ends with its session.
    pub(super) fn close(&self) {
        for (election, contest) in &self.of {
            let over = Hold::Lost(Loss::Expired, Moment::default());
            let has_ended = contest.tenure.as_ref().is_some_and(|tenure| tenure.set(over));
            if has_ended && !self.shared.has_ticket_out() {
                self.shared.journal.tell(contest.event(election, EventKind::Resigned));
            }
        }
    }

    /// Passes a notice on that is no grant.
    pub(super) fn tell(&mut self, notice: Notice) {
        let election = match &notice {
            Notice::Elected { election, .. }
            | Notice::Waiting { election, .. }
            | Notice::HandoverAsked { election, .. }
            | Notice::Lost { election, .. }
            | Notice::Left { election }
            | Notice::Refused { election, .. } => election.clone(),
        };
        let Some(contest) = self.of.get(&election) else { return };
        let kind = match &notice {
            Notice::HandoverAsked { token, .. } => {
                contest.set(*token, Hold::Asked).then_some(EventKind::HandoverAsked)
            }
            Notice::Lost { token, loss, .. } => {
                let until = match loss {
                    // An eviction waits for the renewals from before it: those that were published.
                    Loss::Evicted => self.shared.validity.get(),
                    Loss::Ended if self.ended_may_stop => self.shared.validity.get(),
                    _ => Moment::default(),
                };
                contest.set(*token, Hold::Lost(*loss, until)).then_some(EventKind::Lost(*loss))
            }
            Notice::Waiting { .. } => (!contest.is_given_up).then_some(EventKind::Waiting),
            Notice::Left { .. } => Some(EventKind::Left),
            Notice::Refused { refusal, .. } => Some(EventKind::Refused(refusal.clone())),
            Notice::Elected { .. } => None,
        };
        if let Some(kind) = kind {
            self.shared.journal.tell(contest.event(&election, kind));
        }
        let over = matches!(notice, Notice::Left { .. } | Notice::Refused { .. });
        // A campaign that was dropped needs no word.
        let _ = contest.tell.send(CampaignNews::Notice(notice).into());
        if over {
            self.of.remove(&election);
        }
    }

    /// A grant travels as the `Leadership` itself. One that nobody takes, because the campaign
    /// was dropped, withdrawn or replaced, resigns like any other that is dropped.
    pub(super) fn grant(&mut self, election: &ElectionName, held: (SessionId, Token)) {
        let Some(contest) = self.of.get_mut(election) else { return };
        let Some(orders) = self.shared.sender() else { return };
        let candidate = contest.candidate.clone();
        let tenure = Arc::new(Tenure::new(election.clone(), candidate, held, contest.stall_after));
        let stalls_at = tenure.stalls_at();
        contest.tenure = Some(Arc::clone(&tenure));
        let event = contest.event(election, EventKind::Elected);
        self.shared.journal.tell_readers(&event);
        let leadership = Leadership::new(Lead { tenure, shared: Arc::clone(&self.shared) }, orders);
        if !contest.is_given_up {
            let _ = contest.tell.send(CampaignNews::Elected(leadership).into());
        }
        // Last, since it may start a thread: a failover does not wait for that.
        self.shared.journal.tell_log(event);
        self.look_at(election, stalls_at);
    }
}

impl Drop for Contests {
    fn drop(&mut self) {
        self.shared.journal.close();
    }
}
