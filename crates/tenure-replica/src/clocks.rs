//! The clocks that only the quorum leader keeps.
//!
//! Deadlines are not replicated. A new quorum leader starts every clock afresh, in full, from the
//! moment since when no earlier one can have acknowledged a renewal ([`crate::silence`]). Each
//! session has half of its lease from the takeover to renew all the same: where a quorum was away, all
//! of them come at once. No clock rings before this node has applied an entry of its own term: until
//! then a lease may have been lengthened, and its holder told so, by an entry that it has not applied.
//! **Invariant:** a clock that runs out only *proposes*; the log decides.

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

#[derive(Debug)]
struct SessionClock {
    ttl: Ttl,
    deadline: Moment,
    last_heard: Moment,
    /// The session's end was proposed in this term, or is about to be: it is no longer renewed.
    ending: bool,
    /// The session is a lease without a process, and was evicted as a leader. Its holder hears of
    /// nothing but renewals, so it gets no more of them.
    evicted: bool,
}

/// Deadlines of sessions, evictions and bans.
#[derive(Debug)]
pub(crate) struct Clocks {
    drift: Drift,
    sessions: BTreeMap<SessionId, SessionClock>,
    /// When to look at a timer again. Renewing a session leaves its entry where it is: it is
    /// moved when it comes up, so a renewal costs one write.
    queue: BTreeSet<(Moment, Timer)>,
    /// When each ban ends. A ban that was lifted early leaves its timer behind, which must not end
    /// the next ban.
    bans: BTreeMap<(ElectionName, CandidateId), Moment>,
}

impl Clocks {
    /// Starts every clock of the ledger. `silent` is since when no quorum leader was heard. What was
    /// revoked counts from now: nobody has written down when the news of it had reached the holder.
    pub(crate) fn start(drift: Drift, ledger: &Ledger, silent: Moment, now: Moment) -> Self {
        let (sessions, queue, bans) = (BTreeMap::new(), BTreeSet::new(), BTreeMap::new());
        let mut clocks = Self { drift, sessions, queue, bans };
        for (id, session) in ledger.sessions() {
            let ttl = session.ttl();
            let deadline = grantor_deadline(silent, ttl, drift).max(now + ttl.get() / 2);
            clocks.begin(id, ttl, deadline, silent);
        }
        for (name, election) in ledger.all_elections().iter() {
            if let Some(tenure) = election.tenure().filter(|tenure| tenure.revoked.is_some()) {
                clocks.revoke(ledger, name, tenure.session, tenure.token, now);
            }
            for ban in election.bans() {
                clocks.ban(name, ban, now);
            }
        }
        clocks
    }

    fn open(&mut self, id: SessionId, ttl: Ttl, now: Moment) {
        self.begin(id, ttl, grantor_deadline(now, ttl, self.drift), now);
    }

    fn begin(&mut self, id: SessionId, ttl: Ttl, deadline: Moment, last_heard: Moment) {
        let clock = SessionClock { ttl, deadline, last_heard, ending: false, evicted: false };
        self.sessions.insert(id, clock);
        self.queue.insert((deadline, Timer::Session(id)));
    }

    /// A longer lease starts in full: its holder may count with it as soon as it hears of it. A
    /// shorter one ends no sooner than what was granted before.
    fn retimed(&mut self, id: SessionId, ttl: Ttl, now: Moment) {
        let drift = self.drift;
        if let Some(clock) = self.sessions.get_mut(&id) {
            clock.ttl = ttl;
            clock.deadline = clock.deadline.max(grantor_deadline(now, ttl, drift));
        }
    }

    /// The evicted leader may believe until renewals that were sent before the eviction have
    /// run out.
    fn revoke(
        &mut self,
        ledger: &Ledger,
        name: &ElectionName,
        session: SessionId,
        token: Token,
        now: Moment,
    ) {
        let Some(ttl) = ledger.session(session).map(|session| session.ttl()) else { return };
        if let Some(clock) = self.sessions.get_mut(&session).filter(|_| session.is_lease()) {
            clock.evicted = true;
        }
        let deadline = grantor_deadline(now, ttl, self.drift);
        self.queue.insert((deadline, Timer::Eviction(name.clone(), token)));
    }

    fn ban(&mut self, election: &ElectionName, ban: &Ban, now: Moment) {
        let (name, candidate, end) = (election.clone(), ban.candidate.clone(), now + ban.length);
        self.queue.insert((end, Timer::Ban(name.clone(), candidate.clone())));
        self.bans.insert((name, candidate), end);
    }

    /// The ledger has changed.
    pub(crate) fn applied(&mut self, ledger: &Ledger, event: &Event, now: Moment) {
        match &event.kind {
            EventKind::SessionOpened { session, ttl } => self.open(*session, *ttl, now),
            EventKind::SessionRetimed { session, ttl } => self.retimed(*session, *ttl, now),
            EventKind::SessionClosed { session, .. } => {
                self.sessions.remove(session);
            }
            EventKind::Revoked { election, token, .. } => {
                let tenure = ledger.election(election).and_then(|election| election.tenure());
                if let Some(tenure) = tenure.filter(|tenure| tenure.token == *token) {
                    self.revoke(ledger, election, tenure.session, *token, now);
                }
            }
            EventKind::Ended { election, candidate, .. } => {
                let bans = ledger.election(election).map(|election| election.bans());
                if let Some(ban) =
                    bans.unwrap_or_default().iter().find(|ban| ban.candidate == *candidate)
                {
                    self.ban(election, ban, now);
                }
            }
            EventKind::BanLifted { election, candidate } => {
                self.bans.remove(&(election.clone(), candidate.clone()));
            }
            _ => {}
        }
    }

    /// A renewal was received. False when the session is not open, or is being ended, so that
    /// nothing may be confirmed about it.
    pub(crate) fn renew(&mut self, id: SessionId, now: Moment) -> bool {
        let drift = self.drift;
        match self.sessions.get_mut(&id).filter(|clock| !clock.ending && !clock.evicted) {
            Some(clock) => {
                clock.deadline = clock.deadline.max(grantor_deadline(now, clock.ttl, drift));
                clock.last_heard = now;
                true
            }
            None => false,
        }
    }

    /// Whether a session is open and not being ended.
    pub(crate) fn is_open(&self, id: SessionId) -> bool {
        self.sessions.get(&id).is_some_and(|clock| !clock.ending && !clock.evicted)
    }

    /// How long a session lasts if nobody renews it.
    pub(crate) fn left(&self, id: SessionId, now: Moment) -> Option<core::time::Duration> {
        self.sessions.get(&id).map(|clock| clock.deadline.since(now))
    }

    /// Commands that end the sessions of a process that was seen dead.
    pub(crate) fn died(&mut self, process: Incarnation, observed: WallTime) -> Vec<Command> {
        // The lease under that number has nothing to do with the process.
        let first = SessionId { process, number: 1 };
        let last = SessionId { process, number: u32::MAX };
        let mut commands = Vec::new();
        for (&session, clock) in self.sessions.range_mut(first..=last) {
            if !clock.ending {
                clock.ending = true;
                let reason = SessionEnd::Died { observed };
                commands.push(Command::CloseSession { session, reason });
            }
        }
        commands
    }

    /// Commands that are due.
    pub(crate) fn due(&mut self, now: Moment) -> Vec<Command> {
        let mut commands = Vec::new();
        while let Some((at, _)) = self.queue.first() {
            if *at > now {
                break;
            }
            let Some((_, timer)) = self.queue.pop_first() else { break };
            commands.extend(self.ring(timer, now));
        }
        commands
    }

    /// A command was not taken by the log: it comes again at `at`.
    pub(crate) fn again(&mut self, command: Command, at: Moment) {
        match command {
            Command::CloseSession { session, reason } => {
                let Some(clock) = self.sessions.get_mut(&session) else { return };
                // Nothing was proposed, so it may be renewed until then. The node that holds the
                // proof reports a death again.
                clock.ending = false;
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
            _ => {}
        }
    }

    fn ring(&mut self, timer: Timer, now: Moment) -> Option<Command> {
        match timer {
            Timer::Session(session) => {
                let clock = self.sessions.get_mut(&session).filter(|clock| !clock.ending)?;
                if clock.deadline > now {
                    let deadline = clock.deadline;
                    self.queue.insert((deadline, Timer::Session(session)));
                    return None;
                }
                clock.ending = true;
                let reason = SessionEnd::Expired { silent: now.since(clock.last_heard) };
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

    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.queue.first().map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::time::Duration;
    use tenure_core::{Value, ledger::Standing};

    #[test]
    fn a_ban_that_was_lifted_does_not_shorten_the_next() {
        let start = Moment::from_nanos(1_000_000_000);
        let mut ledger = Ledger::default();
        let mut clocks = Clocks::start(Drift::default(), &ledger, start, start);
        let election = ElectionName::new("e").unwrap();
        let candidate = CandidateId::new("c").unwrap();
        let session = SessionId { process: Incarnation::from_random(1), number: 1 };
        let mut apply = |clocks: &mut Clocks, command| {
            for event in ledger.apply(None, WallTime::default(), command).events {
                clocks.applied(&ledger, &event, start);
            }
            ledger.election(&election).and_then(|it| it.tenure()).map(|tenure| tenure.token)
        };
        let ttl = Ttl::try_from(60_000).unwrap();
        apply(&mut clocks, Command::OpenSession { session, ttl, supersedes: None });
        for seconds in [10, 20] {
            let (name, id) = (election.clone(), candidate.clone());
            apply(&mut clocks, Command::LiftBan { election: name.clone(), candidate: id.clone() });
            let (value, standing) = (Value::default(), Standing::default());
            let campaign =
                Command::Campaign { session, election: name, candidate: id, value, standing };
            let token = apply(&mut clocks, campaign).expect("it leads");
            let (election, if_token) = (election.clone(), Some(token));
            let ban = Some(Duration::from_secs(seconds));
            apply(&mut clocks, Command::Evict { election: election.clone(), if_token, ban });
            apply(&mut clocks, Command::FinishEviction { election, token });
        }
        let mut lifted = |seconds| {
            let due = clocks.due(start + Duration::from_secs(seconds));
            due.iter().any(|command| matches!(command, Command::LiftBan { .. }))
        };
        assert_eq!([10, 19, 20].map(&mut lifted), [false, false, true]);
    }
}
