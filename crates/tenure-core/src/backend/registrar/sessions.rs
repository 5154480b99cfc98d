//! The session that everything rides on.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use super::{
    super::{Bid, Hold, News, StoreError},
    Registrar, Report, Step,
    entry::{Ending, Entry},
    renewals::Renewals,
    steps::PendingStep,
};
use crate::{
    ElectionName, Moment, RequestId, SessionId,
    ledger::{Outcome, Refusal},
    timing::Ttl,
};

/// What must end, and is asked for again: a session, or a tenure of one.
#[derive(Debug)]
pub(super) struct Closing {
    pub(super) request: Option<RequestId>,
    step: Step,
    /// By then the session or tenure has run out by itself.
    until: Moment,
    pub(super) next: Moment,
}

impl Registrar {
    pub(super) fn ttl_of(&mut self, request: RequestId, session: SessionId) -> Option<Ttl> {
        let ttl = self.session.filter(|(current, _)| *current == session).map(|(_, ttl)| ttl);
        if ttl.is_none() {
            self.refuse(request, Refusal::NoSession { session });
        }
        ttl
    }

    pub(super) fn open(
        &mut self,
        request: RequestId,
        session: SessionId,
        ttl: Ttl,
        supersedes: Option<SessionId>,
        now: Moment,
    ) {
        let until = now + self.patience;
        if let Some((old, _)) = self.session.take() {
            if supersedes != Some(old) {
                // Work still runs under it. What was being given up must end all the same.
                let releases: Vec<_> = self.entries.values().filter_map(Entry::release).collect();
                releases.into_iter().for_each(|release| self.ask_to_end(None, release, until));
            }
            self.forsake(old, now);
        }
        if let Some((old, _)) = self.opening.take() {
            // Too late: the contender has given that session up.
            self.refuse(old, Refusal::NoSession { session });
        }
        if let Some(session) = supersedes {
            self.ask_to_end(None, Step::Close { session }, until);
        }
        self.session = Some((session, ttl));
        self.renewals = Renewals::default();
        self.opening = Some((request, Some(now)));
        self.tick(now);
    }

    pub(super) fn opened(
        &mut self,
        request: RequestId,
        session: SessionId,
        result: &Result<Report, StoreError>,
        now: Moment,
    ) {
        if self.opening.is_none_or(|(open, _)| open != request) {
            return;
        }
        if self.session.is_none_or(|(current, _)| current != session) {
            return;
        }
        match result {
            Ok(_) => {
                self.opening = None;
                self.say(News::Outcome(request, Outcome::Done));
            }
            Err(_) => self.opening = Some((request, Some(now + self.retry))),
        }
    }

    pub(super) fn close(&mut self, request: RequestId, session: SessionId, now: Moment) {
        if self.session.is_some_and(|(current, _)| current == session) {
            self.session = None;
            self.opening = None;
            self.forsake(session, now);
        }
        self.ask_to_end(Some(request), Step::Close { session }, now + self.patience);
    }

    fn ask_to_end(&mut self, request: Option<RequestId>, step: Step, until: Moment) {
        self.run(step.clone(), PendingStep::End { request, step, until });
    }

    /// A session that is over has got an election after all. Nothing ran under that. Most stores
    /// let it run out; one that does not would keep it for as long as this process lives.
    pub(super) fn give_back(
        &mut self,
        bid: &Bid,
        result: &Result<Report, StoreError>,
        now: Moment,
    ) {
        let Ok(Report::Stood(holdings)) = result else { return };
        let token = holdings.first().and_then(|holding| holding.token_of(bid.session));
        // The present session may contend for it again already.
        let is_over = self.session.is_none_or(|(current, _)| current != bid.session);
        if let Some(token) = token.filter(|_| is_over) {
            let (session, election, ttl) = (bid.session, bid.election.clone(), bid.ttl);
            let hold = Hold { session, election, token, ttl };
            let step = Step::Release { hold, successor: None };
            self.ask_to_end(None, step, now + self.patience);
        }
    }

    /// Asks again while the store gives no answer: a session that stays open holds up everybody
    /// until it runs out. After that there is nothing to end any more.
    pub(super) fn closed(
        &mut self,
        request: Option<RequestId>,
        step: Step,
        until: Moment,
        result: &Result<Report, StoreError>,
        now: Moment,
    ) {
        let next = now + self.retry;
        if matches!(result, Err(StoreError::Unavailable { .. })) && next < until {
            self.closing.push(Closing { request, step, until, next });
        } else if let Some(request) = request {
            self.say(News::Outcome(request, Outcome::Done));
        }
    }

    pub(super) fn repeat_closes(&mut self, now: Moment) {
        for closing in core::mem::take(&mut self.closing) {
            match closing.next <= now {
                true => self.ask_to_end(closing.request, closing.step, closing.until),
                false => self.closing.push(closing),
            }
        }
    }

    pub(super) fn gone(&mut self, session: SessionId, now: Moment) {
        if self.session.is_some_and(|(current, _)| current == session) {
            self.session = None;
            self.opening = None;
            self.forsake(session, now);
            self.say(News::Gone(session));
        }
    }

    /// Forgets everything that rode on this session.
    pub(super) fn forsake(&mut self, session: SessionId, now: Moment) {
        let mut unanswered = Vec::new();
        for (election, entry) in &mut self.entries {
            self.timers.set(election, Some(now));
            unanswered.extend(entry.campaign);
            match entry.ending {
                Some(Ending::Withdraw { request } | Ending::Release { request, .. }) => {
                    unanswered.push(request);
                }
                None => {}
            }
            entry.forsake();
        }
        for request in unanswered {
            self.refuse(request, Refusal::NoSession { session });
        }
    }

    pub(super) fn extended(
        &mut self,
        number: u64,
        session: SessionId,
        holds: &[Hold],
        lapsed: &[ElectionName],
        now: Moment,
    ) {
        if self.session.is_none_or(|(current, _)| current != session) {
            return;
        }
        let holds: BTreeMap<_, _> = holds.iter().map(|hold| (&hold.election, hold.token)).collect();
        // All at once, where a store has lost everything.
        let lapsed: BTreeSet<_> = lapsed.iter().collect();
        // The session itself is confirmed by this very step.
        let mut covered = number;
        let mut words = Vec::new();
        for (election, entry) in &mut self.entries {
            let Some((token, confirmed)) = entry.held else { continue };
            // What is being given back is not believed in any more.
            if entry.ending.is_some() {
                continue;
            }
            let named = holds.get(election) == Some(&token);
            if named && lapsed.contains(election) && confirmed < number {
                words.push(entry.lapse(election, token, now));
            } else if named {
                entry.renewed(number, now);
            } else {
                covered = covered.min(confirmed);
            }
        }
        for word in words {
            self.timers.set(&word.election, Some(now));
            self.say(News::Seen(word.into()));
        }
        if let Some(renewal) = self.renewals.confirmed(covered) {
            self.say(News::Renewed(session, renewal));
        }
        self.tick(now);
    }
}
