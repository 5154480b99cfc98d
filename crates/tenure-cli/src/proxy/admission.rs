//! The admission logic of the fencing proxy. Pure: no clock and no I/O.

use std::collections::BTreeMap;

use tenure_core::Token;

/// The progress of an admitted request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The request is incomplete. Aborting it leaves no effect.
    Sending,
    /// The upstream has the complete request and has not responded. It can no longer be aborted.
    Sent,
    /// The upstream has responded, and the response is being delivered.
    Responded,
}

/// An admitted request.
#[derive(Debug, Clone, Copy)]
struct InFlightRequest {
    token: Token,
    /// The upstream has the complete request.
    is_sent: bool,
    has_response: bool,
}

impl InFlightRequest {
    /// An upstream may respond before it has the whole request, and still execute the rest.
    fn stage(self) -> Stage {
        match (self.is_sent, self.has_response) {
            (false, _) => Stage::Sending,
            (true, false) => Stage::Sent,
            (true, true) => Stage::Responded,
        }
    }
}

/// The admission decision for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decision {
    /// The request is admitted, with this id.
    Admit(u64),
    /// A newer token was presented before.
    Stale(Token),
    /// The token is new, so the high-water mark (the highest token seen, stored on disk) must be
    /// raised first.
    RaiseMark,
    /// Requests with an older token are in flight. Retry when one has finished.
    Wait,
}

/// The newest token and the in-flight requests of one resource.
#[derive(Debug)]
pub(crate) struct Admission {
    newest_token: Token,
    next_id: u64,
    in_flight: BTreeMap<u64, InFlightRequest>,
}

impl Admission {
    pub(crate) fn new(newest_token: Token) -> Self {
        Self { newest_token, next_id: 0, in_flight: BTreeMap::new() }
    }

    pub(crate) fn newest_token(&self) -> Token {
        self.newest_token
    }

    /// Records that the high-water mark is on disk.
    pub(crate) fn on_mark_raised(&mut self, newest_token: Token) {
        self.newest_token = self.newest_token.max(newest_token);
    }

    /// Decides whether to admit a request. A request waits for those with an older token. `is_draining` is
    /// true until its drain timeout expires; after that, it no longer waits for responses that are only
    /// being delivered.
    pub(crate) fn admit(&mut self, token: Token, is_draining: bool) -> Decision {
        if token < self.newest_token {
            return Decision::Stale(self.newest_token);
        }
        if token > self.newest_token {
            return Decision::RaiseMark;
        }
        let blocks = |request: &InFlightRequest| {
            request.token < token && (is_draining || request.stage() != Stage::Responded)
        };
        if self.in_flight.values().any(blocks) {
            return Decision::Wait;
        }
        let id = self.next_id;
        self.next_id += 1;
        let is_sent = false;
        let has_response = false;
        self.in_flight.insert(id, InFlightRequest { token, is_sent, has_response });
        Decision::Admit(id)
    }

    /// Records that the request was fully sent, or that the upstream responded. The two events can
    /// come in either order, and are permanent.
    pub(crate) fn advance(&mut self, id: u64, stage: Stage) {
        if let Some(request) = self.in_flight.get_mut(&id) {
            request.is_sent |= stage == Stage::Sent;
            request.has_response |= stage == Stage::Responded;
        }
    }

    /// Whether a newer token has arrived while the request can still be aborted without effect.
    pub(crate) fn should_abort(&self, id: u64) -> bool {
        let in_flight = self.in_flight.get(&id);
        in_flight.is_some_and(|request| {
            request.token < self.newest_token && request.stage() == Stage::Sending
        })
    }

    pub(crate) fn has_response(&self, id: u64) -> bool {
        self.in_flight.get(&id).is_none_or(|request| request.stage() == Stage::Responded)
    }

    pub(crate) fn finish(&mut self, id: u64) {
        self.in_flight.remove(&id);
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(value: u64) -> Token {
        Token::new(value)
    }

    fn must_admit(admission: &mut Admission, value: u64) -> u64 {
        match admission.admit(token(value), true) {
            Decision::Admit(id) => id,
            other => panic!("token {value} was not admitted: {other:?}"),
        }
    }

    #[test]
    fn newest_token_is_admitted_only_after_its_mark_is_stored() {
        let mut admission = Admission::new(token(5));
        assert_eq!(admission.admit(token(4), true), Decision::Stale(token(5)));
        must_admit(&mut admission, 5);
        assert_eq!(admission.admit(token(6), true), Decision::RaiseMark);
        // The old token is still admitted until the new mark is on disk.
        must_admit(&mut admission, 5);
        admission.on_mark_raised(token(6));
        assert_eq!(admission.admit(token(5), true), Decision::Stale(token(6)));
        // A late write completion does not lower the mark.
        admission.on_mark_raised(token(5));
        assert_eq!(admission.newest_token(), token(6));
    }

    #[test]
    fn newer_token_waits_for_fully_sent_requests() {
        let mut admission = Admission::new(token(1));
        let sent = must_admit(&mut admission, 1);
        let answered = must_admit(&mut admission, 1);
        admission.advance(sent, Stage::Sent);
        admission.advance(answered, Stage::Sent);
        admission.advance(answered, Stage::Responded);
        admission.on_mark_raised(token(2));
        assert_eq!(admission.admit(token(2), true), Decision::Wait);
        assert_eq!(admission.admit(token(2), false), Decision::Wait);
        admission.finish(sent);
        assert_eq!(admission.admit(token(2), true), Decision::Wait);
        assert!(matches!(admission.admit(token(2), false), Decision::Admit(_)));
    }

    #[test]
    fn only_incomplete_requests_are_aborted() {
        let mut admission = Admission::new(token(1));
        let sending = must_admit(&mut admission, 1);
        let sent = must_admit(&mut admission, 1);
        admission.advance(sent, Stage::Sent);
        assert!(!admission.should_abort(sending));
        admission.on_mark_raised(token(2));
        assert!(admission.should_abort(sending) && !admission.should_abort(sent));
        // The aborted request must finish before a newer one is admitted, even after the drain
        // timeout.
        admission.finish(sent);
        assert_eq!(admission.admit(token(2), false), Decision::Wait);
        admission.finish(sending);
        must_admit(&mut admission, 2);
        assert_eq!(admission.in_flight(), 1);
    }

    /// Regression: the rest of such a request was executed concurrently with the new leader's
    /// requests.
    #[test]
    fn early_response_does_not_complete_a_request() {
        let mut admission = Admission::new(token(1));
        let early = must_admit(&mut admission, 1);
        admission.advance(early, Stage::Responded);
        admission.on_mark_raised(token(2));
        assert!(admission.should_abort(early) && !admission.has_response(early));
        assert_eq!(admission.admit(token(2), false), Decision::Wait);
        admission.finish(early);
        must_admit(&mut admission, 2);
    }

    #[test]
    fn stages_never_regress() {
        let mut admission = Admission::new(token(1));
        let id = must_admit(&mut admission, 1);
        admission.advance(id, Stage::Responded);
        admission.advance(id, Stage::Sent);
        admission.on_mark_raised(token(2));
        assert!(matches!(admission.admit(token(2), false), Decision::Admit(_)));
        admission.advance(99, Stage::Sent);
        admission.finish(99);
    }

    /// Random walk: all unanswered requests have the same token, and no token below the mark is
    /// admitted.
    #[test]
    fn two_tokens_are_never_active_at_once() {
        let mut seed = 7_u64;
        let mut random = |bound: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888);
            (seed >> 33) % bound
        };
        let mut admission = Admission::new(token(1));
        let mut admitted = 0;
        for _ in 0..20_000 {
            let newest_token = admission.newest_token().get();
            match random(4) {
                0 | 1 => {
                    let presented =
                        token(newest_token + random(3) - random(2).min(newest_token - 1));
                    match admission.admit(presented, random(2) == 0) {
                        Decision::RaiseMark => admission.on_mark_raised(presented),
                        Decision::Admit(_) => {
                            assert_eq!(presented, admission.newest_token());
                            admitted += 1;
                        }
                        Decision::Stale(mark) => assert!(presented < mark),
                        Decision::Wait => {}
                    }
                }
                2 => {
                    let stage = [Stage::Sent, Stage::Responded][usize::from(random(2) == 0)];
                    admission.advance(admission.next_id.saturating_sub(random(6)), stage);
                }
                _ => admission.finish(admission.next_id.saturating_sub(random(6))),
            }
            // Once a newer token is admitted, all older requests must have been answered.
            let active_tokens: Vec<_> = admission
                .in_flight
                .values()
                .filter(|request| request.stage() != Stage::Responded)
                .map(|request| request.token)
                .collect();
            assert!(active_tokens.windows(2).all(|pair| pair[0] == pair[1]), "{active_tokens:?}");
        }
        assert!(admitted > 500, "{admitted}");
    }
}
