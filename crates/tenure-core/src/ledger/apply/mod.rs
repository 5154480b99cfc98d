//! Applies one command to the ledger.

mod candidates;
mod keys;
mod leader;
mod operator;
mod sessions;
mod succession;
mod work;

use alloc::{string::String, vec::Vec};

use super::{
    Command, Event, EventKind, Ledger, Outcome, Refusal, Tenure,
    election::Election,
    records::{LedgerContext, Transaction, TransactionResponse},
};
use crate::{CandidateId, ElectionName, SessionId, Token};

type CommandResult = Result<Outcome, Refusal>;

/// One command being applied: the ledger and the events so far.
pub(super) struct Applier<'a> {
    ledger: &'a mut Ledger,
    events: Vec<Event>,
}

impl<'a> Applier<'a> {
    pub(super) fn new(ledger: &'a mut Ledger) -> Self {
        Self { ledger, events: Vec::new() }
    }

    pub(super) fn into_events(self) -> Vec<Event> {
        self.events
    }

    pub(super) fn run(&mut self, command: Command) -> Outcome {
        let result = match command {
            Command::OpenSession { session, ttl, supersedes } => {
                self.open_session(session, ttl, supersedes)
            }
            Command::Retime { session, ttl, number } => self.change_ttl(session, ttl, number),
            Command::CloseSession { session, reason } => {
                self.close_session(session, reason);
                Ok(Outcome::Done)
            }
            Command::Campaign { session, election, candidate, value, precedence } => {
                self.campaign(session, election, candidate, value, precedence)
            }
            Command::Withdraw { session, election } => self.withdraw(session, &election),
            Command::Stand { session, election, precedence } => {
                self.update_precedence(session, &election, precedence)
            }
            Command::Resign { session, election, token } => self.resign(session, &election, token),
            Command::Transfer { session, election, token, to } => {
                self.transfer(session, &election, token, &to)
            }
            Command::Reserve { election, to, if_token } => {
                self.request_handover(&election, to, if_token)
            }
            Command::Preempt { election, candidate } => self.preempt(&election, &candidate),
            Command::CancelReserve { election } => self.cancel_handover(&election),
            Command::Yield { session, election, token } => {
                self.yield_tenure(session, &election, token)
            }
            Command::Evict { election, if_token, ban } => self.evict(&election, if_token, ban),
            Command::FinishEviction { election, token } => {
                self.finish_eviction(&election, token);
                Ok(Outcome::Done)
            }
            Command::LiftBan { election, candidate } => {
                self.lift_ban(&election, &candidate);
                Ok(Outcome::Done)
            }
            Command::Pause { election } => self.pause(&election),
            Command::Resume { election } => self.resume(&election),
            Command::Forget { election } => self.forget(&election),
            Command::Proclaim { session, election, token, value } => {
                self.proclaim(session, &election, token, value)
            }
            Command::Take { election, token, slot } => self.claim_slot(&election, token, slot),
            Command::Report { election, token, report } => self.report(&election, token, report),
            Command::RecordOutage(outage) => {
                if self.ledger.outages.len() >= super::HISTORY_LENGTH {
                    self.ledger.outages.remove(0);
                }
                self.ledger.outages.push(outage);
                Ok(Outcome::Done)
            }
            Command::Member(change) => {
                let (outcome, event) = self.ledger.members.apply(change);
                if let Some(kind) = event {
                    self.emit(kind);
                }
                Ok(outcome)
            }
            Command::Transact(transaction) => self.transact(transaction),
            Command::LimitRecords(limits) => match limits.check() {
                Ok(()) => {
                    self.ledger.records.set_limits(limits);
                    Ok(Outcome::Done)
                }
                Err(refusal) => Ok(Outcome::NotTransacted(refusal)),
            },
        };
        result.unwrap_or_else(Outcome::Refused)
    }

    fn transact(&mut self, transaction: Transaction) -> CommandResult {
        // The same transaction may read whether the election already has a leader.
        let campaigned_elections = transaction.campaigned_elections(&self.ledger.records);
        campaigned_elections.iter().for_each(|election| self.publish_leader(election));
        let Ledger { records, sessions, elections, revision, .. } = &mut *self.ledger;
        let context = LedgerContext { sessions, elections };
        let result = records.transact(transaction, revision.next(), &context);
        let (txn_result, changes) = match result {
            Ok(txn_result) => txn_result,
            Err(refusal) => return Ok(Outcome::NotTransacted(refusal)),
        };
        if changes > 0 {
            self.emit(EventKind::Recorded { changes });
        }
        Ok(TransactionResponse::outcome(self.ledger.revision, txn_result))
    }

    /// Increments the revision and records an event.
    fn emit(&mut self, kind: EventKind) {
        self.ledger.revision = self.ledger.revision.next();
        let revision = self.ledger.revision;
        if let Some(election) = kind.election().and_then(|name| self.ledger.elections.get_mut(name))
        {
            election.revision = revision;
        }
        self.events.push(Event { revision, at: self.ledger.now, kind });
    }

    // Preconditions

    fn election(&mut self, name: &ElectionName) -> Result<&mut Election, Refusal> {
        let missing = || Refusal::NoElection { election: name.clone() };
        self.ledger.elections.get_mut(name).ok_or_else(missing)
    }

    fn require_session(&self, session: SessionId) -> Result<(), Refusal> {
        if self.ledger.sessions.contains_key(&session) {
            Ok(())
        } else {
            Err(Refusal::NoSession { session })
        }
    }

    fn require_leader(
        &self,
        session: SessionId,
        name: &ElectionName,
        token: Token,
    ) -> Result<(), Refusal> {
        if self.tenure_of(session, name).is_some_and(|tenure| tenure.token == token) {
            return Ok(());
        }
        let current_token = self.ledger.elections.get(name).and_then(Election::token);
        Err(Refusal::NotLeader { election: name.clone(), given: token, current: current_token })
    }

    fn require_tenure(
        &mut self,
        name: &ElectionName,
        if_token: Option<Token>,
    ) -> Result<(SessionId, Token), Refusal> {
        let election = self.election(name)?;
        let current_token = election.token();
        if let Some(expected) = if_token.filter(|&expected| Some(expected) != current_token) {
            return Err(Refusal::TokenChanged { expected, current: current_token });
        }
        let tenure = election.tenure.as_ref();
        let tenure = tenure.ok_or_else(|| Refusal::Vacant { election: name.clone() })?;
        Ok((tenure.session, tenure.token))
    }

    fn require_successor(
        &self,
        leader: SessionId,
        name: &ElectionName,
        to: Option<&CandidateId>,
    ) -> Result<(), Refusal> {
        let mut other_candidates =
            self.ledger.elections.get(name).into_iter().flat_map(|election| {
                election.candidates.iter().filter(|c| c.session != leader && c.precedence.eligible)
            });
        match to {
            Some(to) if !other_candidates.any(|candidate| candidate.id == *to) => {
                Err(Refusal::NoSuchCandidate { election: name.clone(), candidate: to.clone() })
            }
            None if other_candidates.next().is_none() => {
                Err(Refusal::NoSuccessor { election: name.clone() })
            }
            _ => Ok(()),
        }
    }

    fn tenure_of(&self, session: SessionId, name: &ElectionName) -> Option<&Tenure> {
        let tenure = self.ledger.elections.get(name)?.tenure.as_ref()?;
        (tenure.session == session).then_some(tenure)
    }
}

fn limit_refusal(resource: &str, max: usize) -> Refusal {
    Refusal::Limit { what: String::from(resource), max: u32::try_from(max).unwrap_or(u32::MAX) }
}
