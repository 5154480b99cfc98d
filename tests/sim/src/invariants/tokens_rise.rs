//! Tokens strictly increase across all grants of a store, each has one owner, and processes receive
//! them in that order. Source: internals/safety.md; M. Burrows, "The Chubby lock service", OSDI 2006
//! (sequencers).

use std::collections::BTreeMap;

use tenure_core::{ElectionName, Incarnation, SessionId, Token};

use super::FirstViolation;

const NAME: &str = "tokens_rise";

#[derive(Debug)]
pub(crate) struct MonotonicTokens {
    pub(super) violation: FirstViolation,
    bad_clocks: bool,
    /// One entry for all elections, unless the store numbers each election separately.
    highest_tokens: BTreeMap<Option<ElectionName>, Token>,
    pub(crate) is_per_election: bool,
    grants: u64,
    owners: BTreeMap<Token, (ElectionName, SessionId)>,
    last_elected: BTreeMap<ElectionName, Token>,
    recipients: BTreeMap<(ElectionName, Token), Incarnation>,
    /// For a mutant: the tokens seen by each generation of each process.
    seen_tokens: BTreeMap<(usize, u32), Vec<Token>>,
}

impl MonotonicTokens {
    pub(super) fn new(bad_clocks: bool) -> Self {
        Self {
            violation: FirstViolation::default(),
            bad_clocks,
            highest_tokens: BTreeMap::new(),
            is_per_election: false,
            grants: 0,
            owners: BTreeMap::new(),
            last_elected: BTreeMap::new(),
            recipients: BTreeMap::new(),
            seen_tokens: BTreeMap::new(),
        }
    }

    pub(crate) fn grants(&self) -> u64 {
        self.grants
    }

    pub(crate) fn on_grant(
        &mut self,
        now: u64,
        election: &ElectionName,
        token: Token,
        session: SessionId,
    ) {
        self.grants += 1;
        let highest =
            self.highest_tokens.entry(self.is_per_election.then(|| election.clone())).or_default();
        if token <= *highest {
            let message = format!("token {token} of {election} was granted after {highest}");
            self.violation.record(NAME, now, message);
        }
        *highest = token.max(*highest);
        self.owners.insert(token, (election.clone(), session));
    }

    /// Records that a process was notified that it leads.
    pub(crate) fn on_elected(
        &mut self,
        now: u64,
        election: &ElectionName,
        token: Token,
        process: Incarnation,
    ) {
        let previous = self.last_elected.insert(election.clone(), token).unwrap_or_default();
        if previous >= token && !self.bad_clocks {
            let message =
                format!("{process} received token {token} of {election} after {previous}");
            self.violation.record(NAME, now, message);
        }
        let recipient = *self.recipients.entry((election.clone(), token)).or_insert(process);
        if recipient != process {
            let message =
                format!("token {token} of {election} was given to {recipient} and to {process}");
            self.violation.record(NAME, now, message);
        }
        match self.owners.get(&token) {
            Some((granted_election, session))
                if granted_election == election && session.process == process => {}
            owner => {
                let message = format!(
                    "{process} leads {election} with token {token}, which the ledger gave to {owner:?}"
                );
                self.violation.record(NAME, now, message);
            }
        }
    }

    /// For a mutant: numbers grants from 1 within one generation of one process.
    pub(crate) fn renumber(
        &mut self,
        process_index: usize,
        generation: u32,
        token: Token,
    ) -> Token {
        let seen = self.seen_tokens.entry((process_index, generation)).or_default();
        let position = seen.iter().position(|known| *known == token).unwrap_or_else(|| {
            seen.push(token);
            seen.len() - 1
        });
        Token::new(position as u64 + 1)
    }
}
