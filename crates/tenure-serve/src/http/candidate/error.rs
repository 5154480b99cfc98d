//! Why a candidate's request fails, and how each failure is shown to the client.

use tenure_core::{
    Token, Value,
    backend::{Obstacle, Slot},
};

use super::request::{CandidateKey, CandidateRequest};
use crate::http::wire::{DUPLICATE_ADVICE, ErrorCode, Problem};

#[derive(Debug)]
pub(crate) enum CandidateError {
    /// The port has its maximum number of candidates.
    Full,
    OutOfDescriptors,
    /// No start permit became free in time.
    Overloaded,
    ShuttingDown,
    /// Another connection to this port has that id. A lock or job also learns what keeps that one waiting.
    IdInUse(CandidateKey, Option<Obstacle>),
    StoreTimedOut,
    /// The store does not respond, or refuses to write.
    Unavailable(Obstacle),
    /// The store responds, and the election is not free.
    NotElected(CandidateKey, Obstacle),
    /// The slot, or a later one, is taken already.
    SlotTaken(Value, Box<Slot>),
    /// The slot is later than the one that is taken, but sorts before it, as `v10` does before `v9`.
    SlotOutOfOrder(Value, Box<Slot>),
    /// The store may have recorded the slot, but has not confirmed it, for this reason.
    SlotInDoubt(Value, String),
    /// A check or a release names a candidate that is not at this port.
    NotFound(CandidateKey),
    /// A release names another tenure than the one with this token, which the candidate holds.
    TokenChanged(CandidateKey, Option<Token>),
    /// The store has refused the campaign, or the campaign has ended.
    Campaign(Box<tenure::Error>),
    /// An invalid parameter or a failed read, which is passed on as it is.
    Other(Problem),
}

impl CandidateError {
    /// This timeout, unless the obstacle names its cause.
    pub(super) fn or_obstacle(self, obstacle: Obstacle) -> Self {
        match obstacle {
            Obstacle::Refused(_) | Obstacle::Outage(_) => Self::Unavailable(obstacle),
            _ => self,
        }
    }

    /// The error for a lock or job whose id another connection to this port has.
    pub(super) fn id_in_use(request: &CandidateRequest, obstacle: Obstacle) -> Self {
        if request.skips_if_id_is_in_use() {
            Self::NotElected(request.key.clone(), obstacle)
        } else {
            Self::IdInUse(request.key.clone(), Some(obstacle))
        }
    }
}

impl From<tenure::Error> for CandidateError {
    fn from(error: tenure::Error) -> Self {
        Self::Campaign(error.into())
    }
}

impl From<Problem> for CandidateError {
    fn from(problem: Problem) -> Self {
        Self::Other(problem)
    }
}

/// The client libraries take `no_quorum` as a promise that no slot was taken, and retry. So overload
/// and shutdown have that code too, although the store is up.
impl From<CandidateError> for Problem {
    fn from(error: CandidateError) -> Self {
        match error {
            CandidateError::Full => Self::out_of_connections("candidates"),
            CandidateError::OutOfDescriptors => {
                Self::full("candidates", "the server is short of file descriptors")
            }
            CandidateError::Overloaded => Problem::new(
                ErrorCode::NoQuorum,
                "this port is overloaded, or its store is slow or down",
                "its leaders and earlier requests come first",
                "retry in a moment; if it lasts, run tenure doctor, or spread the candidates over more ports",
            ),
            CandidateError::ShuttingDown => Problem::new(
                ErrorCode::NoQuorum,
                "the agent or node is shutting down",
                "this port is stopping",
                "retry when it has restarted, or at another port",
            ),
            CandidateError::IdInUse(CandidateKey { election, id }, obstacle) => Problem::new(
                ErrorCode::Duplicate,
                format!("{id} is already a candidate of {election}"),
                match obstacle {
                    Some(obstacle) => format!("another connection to this port has that id, and {obstacle}"),
                    None => "another connection to this port has that id, or had it and its lease has not expired".into(),
                },
                DUPLICATE_ADVICE,
            ),
            CandidateError::StoreTimedOut => {
                Self::no_quorum("the store did not respond to this port in time")
            }
            CandidateError::Unavailable(obstacle) => unavailable(&obstacle),
            CandidateError::NotElected(CandidateKey { election, id }, obstacle) => Problem::new(
                ErrorCode::NotElected,
                format!("{id} is not the leader of {election}"),
                obstacle,
                "skip the work, or try again later",
            ),
            CandidateError::SlotTaken(slot, taken) => Self {
                slot: Some(taken.name.as_str().into()),
                ..Problem::new(
                    ErrorCode::SlotTaken,
                    format!("slot {slot} of {} is already claimed", taken.election),
                    format!(
                        "token {} has taken {}, which is the same or later",
                        taken.token, taken.name
                    ),
                    "skip this work; slots are compared byte by byte",
                )
            },
            CandidateError::SlotOutOfOrder(slot, taken) => Problem::new(
                ErrorCode::SlotOrder,
                format!("slot {slot} of {} cannot run", taken.election),
                format!(
                    "slots are compared byte by byte, so it sorts before {}, which is taken",
                    taken.name
                ),
                "put the version into the election's name, or use a new election with slots of fixed \
                 width; tenure run --once-per orders versions by their numbers",
            ),
            CandidateError::SlotInDoubt(slot, reason) => Problem::new(
                ErrorCode::UnknownOutcome,
                format!("slot {slot} may be taken now, with its work not done"),
                reason,
                "retry: if the response is slot_taken, check whether the work was done",
            ),
            CandidateError::NotFound(CandidateKey { election, id }) => Problem::new(
                ErrorCode::NoCandidate,
                format!("{id} is not a candidate of {election} on this port"),
                "its connection is gone, or a load balancer sent this request to another port",
                "contend: PUT this path, and keep the connection open",
            ),
            CandidateError::TokenChanged(CandidateKey { id, .. }, held) => {
                let held = held.map_or_else(|| String::from("none"), |token| token.to_string());
                Problem::new(
                    ErrorCode::TokenChanged,
                    "request refused",
                    format!("the tenure of {id} has another token: {held}"),
                    "stop the work of that tenure, then confirm with its token: ?token=N",
                )
            }
            CandidateError::Campaign(error) => Self::from(*error),
            CandidateError::Other(problem) => problem,
        }
    }
}

fn unavailable(obstacle: &Obstacle) -> Problem {
    let hint = match obstacle {
        Obstacle::NoResponse => "allow a longer wait; if that does not help, run tenure doctor",
        Obstacle::Refused(_) => "fix that in the store, and try again",
        _ => {
            return Problem::no_quorum(format!(
                "the store did not respond to this port in time: {obstacle}"
            ));
        }
    };
    Problem::new(ErrorCode::NoQuorum, "not elected in time", obstacle, hint)
}
