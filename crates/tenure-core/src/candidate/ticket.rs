//! A tenure that goes on in another contender.
//!
//! A port that holds a lease for a program in another process may end while that program works.
//! The program takes a [`Ticket`] to another port, whose contender renews the same session. For a
//! while both may do so, and neither knows what the other has promised.
//!
//! **Invariant:** once a ticket is out, a contender hears that the work has stopped only when the
//! program says so or is dead. In every other case its shell drops it without a word.

use core::{fmt, str::FromStr};

use super::{Contender, contest::Contest};
use crate::{
    CandidateId, ElectionName, Incarnation, Moment, SessionId, Token, Value, ledger::Standing,
    timing::Ttl,
};

/// What another contender needs to go on with a tenure. Its session must carry nothing else, and
/// have a lease of a fixed length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ticket {
    /// The session that carries the tenure.
    pub session: SessionId,
    /// The tenure.
    pub token: Token,
    /// Length of the session's lease.
    pub ttl: Ttl,
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { session: SessionId { process, number }, token, ttl } = self;
        let (process, token, ttl) = (process.get(), token.get(), ttl.get().as_millis());
        write!(f, "{process:x}-{number:x}-{token:x}-{ttl:x}")
    }
}

impl FromStr for Ticket {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = text.split('-').map(|part| u64::from_str_radix(part, 16).ok());
        let mut read = || {
            let (process, number) = (parts.next()??, u32::try_from(parts.next()??).ok()?);
            let session = SessionId { process: Incarnation::from_random(process), number };
            let (token, ttl) = (Token::new(parts.next()??), Ttl::try_from(parts.next()??).ok()?);
            (parts.next().is_none() && !session.is_lease()).then_some(Self { session, token, ttl })
        };
        read().ok_or("no check has given this key")
    }
}

impl Contender {
    /// Goes on with the tenure of a ticket, in a contender that is new and was made with the
    /// ticket's process and lease. It leads when a renewal is acknowledged and the store has named
    /// that tenure; otherwise it is told [`super::Notice::Lost`]. The shell follows the election
    /// before it sends the first renewal.
    ///
    /// `random` keeps its requests apart from those of other contenders with the same session: the
    /// store answers a number that it knows as it did before.
    pub fn resume(
        &mut self,
        ticket: Ticket,
        (election, candidate): (ElectionName, CandidateId),
        (value, standing): (Value, Standing),
        random: u64,
        now: Moment,
    ) {
        // Numbers from 2^63 on belong to the client below the contender.
        self.next_request = (random >> 2) | (1 << 32);
        self.lifeline.resume(ticket.session, now);
        let contest = Contest::new(election.clone(), candidate, value, standing, ticket.token);
        self.contests.insert(election, contest.resuming());
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn a_ticket_is_read_as_it_was_written_and_nothing_else_is_one() {
        let session = SessionId { process: Incarnation::from_random(u64::MAX), number: 3 };
        let ttl = Ttl::try_from(4800).unwrap();
        let ticket = Ticket { session, token: Token::new(1 << 40), ttl };
        assert_eq!(ticket.to_string().parse(), Ok(ticket));
        for text in ["", "1-1-1", "1-1-1-12c0-1", "1-0-1-12c0", "1-1-1-0", "1-1-x-12c0"] {
            assert!(text.parse::<Ticket>().is_err(), "{text}");
        }
    }
}
