//! Session, eviction and ban timers, which only the quorum leader runs.
//!
//! Deadlines are not replicated. A new quorum leader restarts every session timer with its full
//! TTL, counted from the last moment at which a previous leader could have acknowledged a renewal
//! ([`crate::leader_contact`]). Each session still gets at least half its TTL after the election,
//! because after an outage all sessions renew at once. No timer fires until this node has applied
//! an entry of its own term: before that, an unapplied entry may have extended a lease, and its
//! holder may already know.
//!
//! **Invariant:** an expired timer only *proposes* a command; the log decides.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, SessionId, Token, WallTime,
    ledger::{Ban, Command, Event, EventKind, Ledger, SessionEnd},
    timing::{Drift, Ttl, grantor_deadline},
};

/// What a deadline is for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Session(SessionId),
    Eviction(ElectionName, Token),
    Ban(ElectionName, CandidateId),
}

#[derive(Debug, Clone)]
struct SessionTimer {
    ttl: Ttl,
    deadline: Moment,
    last_renewed_at: Moment,
    /// `CloseSession` was proposed in this term, or is about to be. Renewals are refused.
    is_closing: bool,
    /// The session is a lease without a process (an etcd lease), and was evicted as a leader. Its
    /// holder only sees renewal responses, so renewals are refused.
    is_evicted: bool,
}

/// Deadlines of sessions, evictions and bans.
#[derive(Debug, Clone)]
pub struct LeaseTimers {
    drift: Drift,
    sessions: BTreeMap<SessionId, SessionTimer>,
    /// When to check each timer next. A renewal does not touch the queue: the entry is rescheduled
    /// when it comes due, so a renewal costs one write.
    queue: BTreeSet<(Moment, Timer)>,
    /// When each ban ends. A ban that is lifted early leaves a stale timer, which must not end the
    /// next ban.
    bans: BTreeMap<(ElectionName, CandidateId), Moment>,
}

impl LeaseTimers {
    /// Starts all timers for the ledger. `last_leader_contact` is the last contact with a previous
    /// quorum leader. Evictions count from now, because the log does not record when the holder was
    /// notified.
    pub fn start(drift: Drift, ledger: &Ledger, last_leader_contact: Moment, now: Moment) -> Self {
        let sessions = BTreeMap::new();
        let queue = BTreeSet::new();
        let bans = BTreeMap::new();
        let mut timers = Self { drift, sessions, queue, bans };
        for (id, session) in ledger.sessions() {
            let ttl = session.ttl();
            let deadline =
                grantor_deadline(last_leader_contact, ttl, drift).max(now + ttl.get() / 2);
            timers.insert_session(id, ttl, deadline, last_leader_contact);
        }
        for (name, election) in ledger.all_elections().iter() {
            if let Some(tenure) = election.tenure().filter(|tenure| tenure.revoked.is_some()) {
                timers.start_eviction_timer(ledger, name, tenure.session, tenure.token, now);
            }
            for ban in election.bans() {
                timers.start_ban_timer(name, ban, now);
            }
        }
        timers
    }

    fn start_session_timer(&mut self, id: SessionId, ttl: Ttl, now: Moment) {
        self.insert_session(id, ttl, grantor_deadline(now, ttl, self.drift), now);
    }

    fn insert_session(
        &mut self,
        id: SessionId,
        ttl: Ttl,
        deadline: Moment,
        last_renewed_at: Moment,
    ) {
        let timer =
            SessionTimer { ttl, deadline, last_renewed_at, is_closing: false, is_evicted: false };
        let previous = self.sessions.insert(id, timer);
        debug_assert!(previous.is_none(), "the ledger does not open a session that is open");
        self.queue.insert((deadline, Timer::Session(id)));
    }

    /// A longer TTL restarts the timer in full, because the holder may rely on it as soon as it is
    /// notified. A shorter TTL never moves the deadline earlier.
    fn on_ttl_changed(&mut self, id: SessionId, ttl: Ttl, now: Moment) {
        debug_assert!(self.sessions.contains_key(&id), "every open session has a timer");
        let drift = self.drift;
        if let Some(timer) = self.sessions.get_mut(&id) {
            timer.ttl = ttl;
            timer.deadline = timer.deadline.max(grantor_deadline(now, ttl, drift));
        }
    }

    /// Starts the timer that finishes an eviction. The evicted leader's lease stays valid locally
    /// until renewals sent before the eviction expire.
    fn start_eviction_timer(
        &mut self,
        ledger: &Ledger,
        name: &ElectionName,
        session: SessionId,
        token: Token,
        now: Moment,
    ) {
        let Some(ttl) = ledger.session(session).map(|session| session.ttl()) else { return };
        if let Some(timer) = self.sessions.get_mut(&session).filter(|_| session.is_lease()) {
            // The holder of an etcd lease only sees renewal responses. So refuse its renewals, and let the
            // lease's expiry end the tenure. If the lease outlived the tenure, a new quorum leader would
            // renew it, and its holder would go on acting.
            timer.is_evicted = true;
            return;
        }
        let deadline = grantor_deadline(now, ttl, self.drift);
        self.queue.insert((deadline, Timer::Eviction(name.clone(), token)));
    }

    fn start_ban_timer(&mut self, election: &ElectionName, ban: &Ban, now: Moment) {
        let name = election.clone();
        let candidate = ban.candidate.clone();
        let expires_at = now + ban.length;
        self.queue.insert((expires_at, Timer::Ban(name.clone(), candidate.clone())));
        self.bans.insert((name, candidate), expires_at);
    }

    /// Updates the timers for an applied ledger event.
    pub fn on_event(&mut self, ledger: &Ledger, event: &Event, now: Moment) {
        match &event.kind {
            EventKind::SessionOpened { session, ttl } => {
                self.start_session_timer(*session, *ttl, now);
            }
            EventKind::SessionRetimed { session, ttl } => self.on_ttl_changed(*session, *ttl, now),
            EventKind::SessionClosed { session, .. } => {
                let timer = self.sessions.remove(session);
                debug_assert!(timer.is_some(), "every open session has a timer");
            }
            EventKind::Revoked { election, token, .. } => {
                let tenure = ledger.election(election).and_then(|election| election.tenure());
                if let Some(tenure) = tenure.filter(|tenure| tenure.token == *token) {
                    self.start_eviction_timer(ledger, election, tenure.session, *token, now);
                }
            }
            EventKind::Ended { election, candidate, .. } => {
                let bans = ledger.election(election).map(|election| election.bans());
                if let Some(ban) =
                    bans.unwrap_or_default().iter().find(|ban| ban.candidate == *candidate)
                {
                    self.start_ban_timer(election, ban, now);
                }
            }
            EventKind::BanLifted { election, candidate } => {
                self.bans.remove(&(election.clone(), candidate.clone()));
            }
            _ => {}
        }
    }

    /// Renews a session. Returns `false` if it is not open or is being closed; the renewal must
    /// then not be confirmed.
    pub fn renew(&mut self, id: SessionId, now: Moment) -> bool {
        let drift = self.drift;
        match self.sessions.get_mut(&id).filter(|timer| !timer.is_closing && !timer.is_evicted) {
            Some(timer) => {
                timer.deadline = timer.deadline.max(grantor_deadline(now, timer.ttl, drift));
                timer.last_renewed_at = now;
                debug_assert!(
                    timer.deadline >= now + timer.ttl.get(),
                    "a lease counts from receipt"
                );
                true
            }
            None => false,
        }
    }

    /// Whether a session is open and not being closed.
    pub(crate) fn is_open(&self, id: SessionId) -> bool {
        self.sessions.get(&id).is_some_and(|timer| !timer.is_closing && !timer.is_evicted)
    }

    /// Time until the session expires unless it is renewed.
    pub(crate) fn remaining(&self, id: SessionId, now: Moment) -> Option<core::time::Duration> {
        self.sessions.get(&id).map(|timer| timer.deadline.since(now))
    }

    /// Returns the commands that close the sessions of a dead process.
    pub fn on_process_died(&mut self, process: Incarnation, observed: WallTime) -> Vec<Command> {
        // Number 0 is a lease without a process, which is unrelated to this process.
        let first = SessionId { process, number: 1 };
        let last = SessionId { process, number: u32::MAX };
        let mut commands = Vec::new();
        for (&session, timer) in self.sessions.range_mut(first..=last) {
            if !timer.is_closing {
                timer.is_closing = true;
                let reason = SessionEnd::Died { observed };
                commands.push(Command::CloseSession { session, reason });
            }
        }
        commands
    }

    /// Returns the commands of all expired timers.
    pub fn poll_expired(&mut self, now: Moment) -> Vec<Command> {
        let mut commands = Vec::new();
        while let Some((at, _)) = self.queue.first() {
            if *at > now {
                break;
            }
            let Some((_, timer)) = self.queue.pop_first() else { break };
            commands.extend(self.fire(timer, now));
        }
        commands
    }

    /// Schedules a retry at `at` for a command that could not be proposed.
    pub(crate) fn retry_at(&mut self, command: Command, at: Moment) {
        match command {
            Command::CloseSession { session, reason } => {
                debug_assert!(
                    self.sessions.get(&session).is_some_and(|timer| timer.is_closing),
                    "the timer has just fired, and no entry was applied since"
                );
                let Some(timer) = self.sessions.get_mut(&session) else { return };
                // Nothing was proposed, so the session may be renewed until the retry. A death is
                // reported again by the node that holds the proof.
                timer.is_closing = false;
                if matches!(reason, SessionEnd::Expired { .. }) {
                    self.queue.insert((at, Timer::Session(session)));
                }
            }
            Command::FinishEviction { election, token } => {
                self.queue.insert((at, Timer::Eviction(election, token)));
            }
            Command::LiftBan { election, candidate } => {
                self.queue.insert((at, Timer::Ban(election, candidate)));
            }
            _ => debug_assert!(false, "no timer proposes {command:?}"),
        }
    }

    fn fire(&mut self, timer: Timer, now: Moment) -> Option<Command> {
        match timer {
            Timer::Session(session) => {
                let session_timer = self
                    .sessions
                    .get_mut(&session)
                    .filter(|session_timer| !session_timer.is_closing)?;
                if session_timer.deadline > now {
                    let deadline = session_timer.deadline;
                    self.queue.insert((deadline, Timer::Session(session)));
                    return None;
                }
                session_timer.is_closing = true;
                let reason =
                    SessionEnd::Expired { silent: now.since(session_timer.last_renewed_at) };
                Some(Command::CloseSession { session, reason })
            }
            Timer::Eviction(election, token) => Some(Command::FinishEviction { election, token }),
            Timer::Ban(election, candidate) => {
                let ban = (election, candidate);
                self.bans.get(&ban).filter(|end| **end <= now)?;
                let (election, candidate) = ban;
                Some(Command::LiftBan { election, candidate })
            }
        }
    }

    /// When to call [`Self::poll_expired`] next.
    pub fn next_deadline(&self) -> Option<Moment> {
        self.queue.first().map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests;
