//! One contending process: its contender, its I/O layer, and its application.

use std::collections::BTreeMap;

use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, RequestId, SessionId, Token, Value,
    candidate::{Contender, HolderStatus, Phase},
    ledger::{Command, Outcome, Standing},
    timing::{Drift, Ttl, holder_deadline},
};
use tenure_world::Clock;

use super::Bug;

/// A message from the store to a process.
#[derive(Debug, Clone)]
pub(crate) enum StoreMessage {
    Response(RequestId, Outcome),
    Update(ElectionName, HolderStatus),
    Renewed { session: SessionId, renewal: u64, updates: Vec<(ElectionName, HolderStatus)> },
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
    pub(crate) running_work: BTreeMap<ElectionName, Token>,
    pub(crate) wakes_at: u64,
    /// The deadline of a buggy I/O layer that counts its lease from the acknowledgement.
    buggy_deadline: Moment,
    timing: (Ttl, Drift),
    last_session: Option<SessionId>,
    /// Extra commands that an injected bug sends.
    pub(crate) injected_requests: Vec<(RequestId, Command)>,
    last_ttl_change: u32,
    injected_ttl_changes: u32,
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
            running_work: BTreeMap::new(),
            wakes_at: u64::MAX,
            buggy_deadline: Moment::default(),
            timing,
            last_session: None,
            injected_requests: Vec::new(),
            last_ttl_change: 0,
            injected_ttl_changes: 0,
            bug,
        }
    }

    /// Whether the process may act as the leader, as far as it knows.
    pub(crate) fn is_valid_leader(&self, election: &ElectionName, now: u64) -> bool {
        let deadline =
            self.contender.validity().map_or(Moment::default(), |(_, deadline)| deadline);
        let deadline = deadline.max(self.buggy_deadline);
        self.contender.phase(election) == Phase::Leading && self.clock.at(now) < deadline
    }

    pub(crate) fn tick(&mut self, now: u64) {
        let moment = self.clock.at(now);
        let expired = self.contender.validity().is_some_and(|(_, deadline)| deadline <= moment);
        if !expired || moment >= self.buggy_deadline {
            self.contender.tick(moment);
        }
    }

    /// When the process wants to tick next, in true time.
    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        let next = self.contender.next_deadline()?;
        let expires = self.contender.validity().is_some_and(|(_, deadline)| deadline <= next);
        Some(self.clock.true_time_of(if expires { next.max(self.buggy_deadline) } else { next }))
    }

    pub(crate) fn receive(&mut self, message: StoreMessage, now: u64) {
        let moment = self.clock.at(now);
        match message {
            StoreMessage::Response(request, outcome) => {
                self.pending.remove(&request.number);
                self.contender.on_response(request, &outcome, moment);
            }
            StoreMessage::Update(election, update) => {
                self.contender.on_update(&election, &update, moment);
            }
            StoreMessage::Renewed { session, renewal, updates } => {
                for (election, update) in updates {
                    self.contender.on_update(&election, &update, moment);
                }
                self.contender.on_renewed(session, renewal, moment);
                if self.bug == Some(Bug::CountsFromAcknowledgement) {
                    self.buggy_deadline = holder_deadline(moment, self.timing.0, self.timing.1);
                }
            }
            StoreMessage::Gone(session) => self.contender.on_session_gone(session, moment),
        }
    }

    pub(crate) fn apply_action(&mut self, action: AppAction, now: u64) {
        let moment = self.clock.at(now);
        match action {
            AppAction::Campaign(election) => {
                let candidate = self.candidate.clone();
                let value = Value::default();
                let standing = Standing::default();
                self.contender.campaign(election, candidate, value, standing, moment);
            }
            AppAction::Stopped(election) => {
                self.running_work.remove(&election);
                self.contender.on_work_stopped(&election, moment);
            }
            AppAction::Resign(election, to) => {
                self.running_work.remove(&election);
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
            self.injected_ttl_changes += 1;
            let number = (1 << 32) + u64::from(self.injected_ttl_changes);
            let request = RequestId { process: session.process, number };
            let command = Command::Retime {
                session,
                ttl,
                number: self.last_ttl_change + self.injected_ttl_changes,
            };
            self.injected_requests.push((request, command));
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
        let is_longer = match command {
            Command::Retime { ttl, .. } => *ttl > self.contender.ttl(),
            _ => false,
        };
        let is_assumed = is_longer && self.bug == Some(Bug::LengthenedAtTheHolderFirst);
        if is_assumed {
            self.contender.on_response(request, &Outcome::Done, self.clock.at(now));
        }
        is_assumed
    }

    /// Rewrites an outgoing command according to the injected bug.
    pub(crate) fn rewrite_outgoing(&mut self, command: Command) -> Command {
        if let Command::Retime { session, ttl, number } = command {
            self.last_ttl_change = number;
            return Command::Retime { session, ttl, number: number + self.injected_ttl_changes };
        }
        let Command::OpenSession { session, ttl, supersedes } = command else { return command };
        (self.last_ttl_change, self.injected_ttl_changes) = (0, 0);
        let previous_session = self.last_session.replace(session);
        let is_buggy = self.bug == Some(Bug::SupersedesThoughNotStopped);
        let supersedes = if is_buggy { previous_session } else { supersedes };
        Command::OpenSession { session, ttl, supersedes }
    }
}

pub(crate) fn candidate(index: u64) -> CandidateId {
    CandidateId::new(format!("p{index}")).expect("a name")
}
