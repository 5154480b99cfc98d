//! Resuming a tenure in another contender.
//!
//! A node or agent that holds a lease for an HTTP client may exit while that client is working. The
//! client presents a [`Ticket`] to another server, whose contender renews the same session. For a
//! while both servers may renew the session, and neither knows which deadline the other has
//! promised.
//!
//! **Invariant:** once a ticket is issued, a contender is notified that the work has stopped only
//! after the client has confirmed it or has died. Otherwise the contender is silently dropped.

use core::{fmt, str::FromStr};

use super::{Contender, contest::Contest};
use crate::{
    CandidateId, ElectionName, Incarnation, Moment, SessionId, Token, Value, ledger::Precedence,
    timing::Ttl,
};

/// What another contender needs to resume a tenure. The session must hold no other tenure, and have
/// a fixed ttl.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ticket {
    /// The session that holds the tenure.
    pub session: SessionId,
    /// The tenure's token.
    pub token: Token,
    /// The session's ttl.
    pub ttl: Ttl,
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { session: SessionId { process, number }, token, ttl } = self;
        let process = process.get();
        let token = token.get();
        let ttl = ttl.get().as_millis();
        write!(f, "{process:x}-{number:x}-{token:x}-{ttl:x}")
    }
}

impl FromStr for Ticket {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = text.split('-').map(|part| u64::from_str_radix(part, 16).ok());
        let mut parse = || {
            let process = parts.next()??;
            // The contender counts on from this number, which must not overflow.
            let number = u32::try_from(parts.next()??).ok().filter(|n| *n <= u32::MAX / 2)?;
            let session = SessionId { process: Incarnation::from_random(process), number };
            let token = Token::new(parts.next()??);
            let ttl = Ttl::try_from(parts.next()??).ok()?;
            (parts.next().is_none() && !session.is_lease()).then_some(Self { session, token, ttl })
        };
        parse().ok_or("this key was not issued by a check")
    }
}

impl Contender {
    /// Resumes a ticket's tenure. The contender must be new, and created with the ticket's process
    /// id and ttl. It leads once a renewal is acknowledged and the store has confirmed the tenure;
    /// otherwise it emits [`super::Notice::Lost`]. The caller must follow the election before
    /// sending the first renewal.
    ///
    /// `precedence` is the candidate's eligibility, priority and rank. `random` separates this
    /// contender's request numbers from those of other contenders with the same session, because
    /// the store answers a known number with the cached outcome.
    pub fn resume(
        &mut self,
        ticket: Ticket,
        (election, candidate): (ElectionName, CandidateId),
        (value, precedence): (Value, Precedence),
        random: u64,
        now: Moment,
    ) {
        // Numbers from 2^63 up are reserved for the underlying client.
        self.next_request = (random >> 2) | (1 << 32);
        self.session_state.resume(ticket.session, now);
        let contest = Contest::new(election.clone(), candidate, value, precedence, ticket.token);
        self.contests.insert(election, contest.resuming());
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn ticket_round_trips_and_malformed_text_is_rejected() {
        let session = SessionId { process: Incarnation::from_random(u64::MAX), number: 3 };
        let ttl = Ttl::try_from(4800).unwrap();
        let ticket = Ticket { session, token: Token::new(1 << 40), ttl };
        assert_eq!(ticket.to_string().parse(), Ok(ticket));
        for text in ["", "1-1-1", "1-1-1-12c0-1", "1-0-1-12c0", "1-1-1-0", "1-1-x-12c0"] {
            assert!(text.parse::<Ticket>().is_err(), "{text}");
        }
        // Regression: the number of the next session overflowed.
        assert!("1-ffffffff-1-12c0".parse::<Ticket>().is_err());
    }
}
