//! One contending process: its contender, its shell, and its application.

use std::collections::BTreeMap;

use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, RequestId, SessionId, Token, Value,
    candidate::{Contender, Phase, Seen},
    ledger::{Command, Outcome, Standing},
    timing::{Drift, Ttl, holder_deadline},
};
use tenure_world::Clock;

use super::Bug;

/// A message from the store to a process.
#[derive(Debug, Clone)]
pub(crate) enum StoreMessage {
    Response(RequestId, Outcome),
    Seen(ElectionName, Seen),
    Renewed { session: SessionId, renewal: u64, updates: Vec<(ElectionName, Seen)> },
    Gone(SessionId),
}

/// What the application does.
#[derive(Debug, Clone)]
pub(crate) enum AppAction {
    Campaign(ElectionName),
    Stopped(ElectionName),
    Resign(ElectionName, Option<CandidateId>),
    SetTtl(Ttl),
}

pub(crate) struct Process {
    pub(crate) contender: Contender,
    pub(crate) clock: Clock,
    pub(crate) candidate: CandidateId,
    /// Incremented on each restart. Events for an earlier generation are dropped.
    pub(crate) generation: u64,
    pub(crate) paused_until: u64,
    pub(crate) pending: BTreeMap<u64, (RequestId, Command)>,
    /// Elections whose work is running, with the token it runs under.
    pub(crate) working: BTreeMap<ElectionName, Token>,
    pub(crate) wakes_at: u64,
    /// The deadline of a buggy shell that counts its lease from the acknowledgement.
    buggy_deadline: Moment,
    timing: (Ttl, Drift),
    last_session: Option<SessionId>,
    /// Commands that a shell with a bug adds.
    pub(crate) unsent: Vec<(RequestId, Command)>,
    retimed: u32,
    early: u32,
    bug: Option<Bug>,
}

impl Process {
    pub(crate) fn start(
        index: u64,
        generation: u64,
        clock: Clock,
        timing: (Ttl, Drift),
        keeps_session: bool,
        bug: Option<Bug>,
    ) -> Self {
        let incarnation = Incarnation::from_random((index + 10) << 32 | generation);
        let contender = Contender::new(incarnation, timing.0, timing.1);
        Self {
            contender: if keeps_session {
                contender.keep_session_while_waiting()
            } else {
                contender
            },
            clock,
            candidate: candidate(index),
            generation,
            paused_until: 0,
            pending: BTreeMap::new(),
            working: BTreeMap::new(),
            wakes_at: u64::MAX,
            buggy_deadline: Moment::default(),
            timing,
            last_session: None,
            unsent: Vec::new(),
            retimed: 0,
            early: 0,
            bug,
        }
    }

    /// Whether the process may act as the leader, as far as it knows.
    pub(crate) fn is_valid_leader(&self, election: &ElectionName, now: u64) -> bool {
        let until = self.contender.validity().map_or(Moment::default(), |(_, until)| until);
        let until = until.max(self.buggy_deadline);
        self.contender.phase(election) == Phase::Leading && self.clock.at(now) < until
    }

    pub(crate) fn tick(&mut self, now: u64) {
        let moment = self.clock.at(now);
        let expired = self.contender.validity().is_some_and(|(_, until)| until <= moment);
        if !expired || moment >= self.buggy_deadline {
            self.contender.tick(moment);
        }
    }

    /// When the process wants to tick next, in true time.
    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        let next = self.contender.next_deadline()?;
        let expires = self.contender.validity().is_some_and(|(_, until)| until <= next);
        Some(self.clock.when(if expires { next.max(self.buggy_deadline) } else { next }))
    }

    pub(crate) fn receive(&mut self, message: StoreMessage, now: u64) {
        let moment = self.clock.at(now);
        match message {
            StoreMessage::Response(request, outcome) => {
                self.pending.remove(&request.number);
                self.contender.answered(request, &outcome, moment);
            }
            StoreMessage::Seen(election, seen) => self.contender.seen(&election, &seen, moment),
            StoreMessage::Renewed { session, renewal, updates } => {
                for (election, seen) in updates {
                    self.contender.seen(&election, &seen, moment);
                }
                self.contender.renewed(session, renewal, moment);
                if self.bug == Some(Bug::CountsFromAcknowledgement) {
                    self.buggy_deadline = holder_deadline(moment, self.timing.0, self.timing.1);
                }
            }
            StoreMessage::Gone(session) => self.contender.session_gone(session, moment),
        }
    }

    pub(crate) fn act(&mut self, act: AppAction, now: u64) {
        let moment = self.clock.at(now);
        match act {
            AppAction::Campaign(election) => {
                let candidate = self.candidate.clone();
                let value = Value::default();
                let standing = Standing::default();
                self.contender.campaign(election, candidate, value, standing, moment);
            }
            AppAction::Stopped(election) => {
                self.working.remove(&election);
                self.contender.stopped(&election, moment);
            }
            AppAction::Resign(election, to) => {
                self.working.remove(&election);
                self.contender.resign(&election, to);
            }
            AppAction::SetTtl(ttl) => {
                self.contender.set_ttl(ttl);
                self.shorten_early(ttl);
                self.contender.tick(moment);
            }
        }
    }

    /// Injected bug: the store shortens the lease immediately.
    fn shorten_early(&mut self, ttl: Ttl) {
        let Some((session, _)) = self.contender.validity() else { return };
        if self.bug == Some(Bug::ShortenedAtTheStoreFirst) && ttl < self.contender.ttl() {
            self.early += 1;
            let number = (1 << 32) + u64::from(self.early);
            let request = RequestId { process: session.process, number };
            let command = Command::Retime { session, ttl, number: self.retimed + self.early };
            self.unsent.push((request, command));
        }
    }

    /// Injected bug: the holder relies on a longer lease as soon as it requests it, without waiting
    /// for the response or retrying.
    pub(crate) fn assumes_early_grant(
        &mut self,
        request: RequestId,
        command: &Command,
        now: u64,
    ) -> bool {
        let longer = match command {
            Command::Retime { ttl, .. } => *ttl > self.contender.ttl(),
            _ => false,
        };
        let early = longer && self.bug == Some(Bug::LengthenedAtTheHolderFirst);
        if early {
            self.contender.answered(request, &Outcome::Done, self.clock.at(now));
        }
        early
    }

    /// Rewrites an outgoing command according to the injected bug.
    pub(crate) fn outgoing(&mut self, command: Command) -> Command {
        if let Command::Retime { session, ttl, number } = command {
            self.retimed = number;
            return Command::Retime { session, ttl, number: number + self.early };
        }
        let Command::OpenSession { session, ttl, supersedes } = command else { return command };
        (self.retimed, self.early) = (0, 0);
        let old = self.last_session.replace(session);
        let is_buggy = self.bug == Some(Bug::SupersedesThoughNotStopped);
        let supersedes = if is_buggy { old } else { supersedes };
        Command::OpenSession { session, ttl, supersedes }
    }
}

pub(crate) fn candidate(index: u64) -> CandidateId {
    CandidateId::new(format!("p{index}")).expect("a name")
}
