//! The kinds of error response, each with its HTTP status.

use hyper::StatusCode;

/// The field `code` of an error response. Clients branch on it, so a released code keeps its name
/// and its status. A new one needs an entry in `tenure explain`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorCode {
    /// A parameter or the body is invalid.
    BadRequest,
    /// The caller needs an access token or a certificate.
    Unauthorized,
    /// An operator has banned this candidate.
    Banned,
    /// The node does not allow this port the request.
    Denied,
    /// A write from a page of another site.
    OtherOrigin,
    /// Another local user, who may not do this without the access token.
    OtherUser,
    /// This port, or the store, does not have that candidate.
    NoCandidate,
    /// The store does not have that election.
    NoElection,
    /// No run was recorded under that name.
    NoJob,
    /// There is no such path.
    NoPage,
    /// The path does not allow this method.
    Method,
    /// Another candidate has this id.
    Duplicate,
    /// An election cannot be forgotten, because it is still in use.
    InUse,
    /// A handover has nobody to hand over to.
    NoSuccessor,
    /// The election is busy, so a single attempt should skip its work.
    NotElected,
    /// A transfer would leave a paused election without a leader.
    Paused,
    /// The ledger has refused a command for a reason without a code of its own.
    Refused,
    /// The slot is later than the recorded one, but sorts before it.
    SlotOrder,
    /// The slot, or a later one, has been taken.
    SlotTaken,
    /// The tenure that a client wants to resume has ended.
    TenureOver,
    /// The request names another tenure than the current one.
    TokenChanged,
    /// The command needs a leader, and there is none.
    Vacant,
    /// A `POST` without the content type of JSON.
    NotJson,
    /// The `Host` header is a name that a web site could have pointed here.
    OtherHost,
    /// The request is for another port behind the same address.
    WrongPort,
    /// This external store does not support the request.
    OnlyLeases,
    /// The node's reply does not match the request.
    Unexpected,
    /// This port has no room for more connections, streams or candidates.
    Full,
    /// The ledger cannot apply the command yet.
    Later,
    /// The store is unavailable, or this port cannot use it now. No slot was taken.
    NoQuorum,
    /// The store is up, but too slow to list its elections. Clients see it as `no_quorum`.
    SlowList,
    /// This port cannot connect to any node.
    Unreachable,
    /// A change may or may not have happened.
    UnknownOutcome,
    /// The cluster has its maximum of elections, sessions or candidates.
    Limit,
}

impl ErrorCode {
    pub(crate) fn status_and_name(self) -> (StatusCode, &'static str) {
        match self {
            Self::BadRequest => (StatusCode::BAD_REQUEST, "bad_request"),
            Self::Unauthorized => (StatusCode::UNAUTHORIZED, "unauthorized"),
            Self::Banned => (StatusCode::FORBIDDEN, "banned"),
            Self::Denied => (StatusCode::FORBIDDEN, "denied"),
            Self::OtherOrigin => (StatusCode::FORBIDDEN, "other_origin"),
            Self::OtherUser => (StatusCode::FORBIDDEN, "other_user"),
            Self::NoCandidate => (StatusCode::NOT_FOUND, "no_candidate"),
            Self::NoElection => (StatusCode::NOT_FOUND, "no_election"),
            Self::NoJob => (StatusCode::NOT_FOUND, "no_job"),
            Self::NoPage => (StatusCode::NOT_FOUND, "no_page"),
            Self::Method => (StatusCode::METHOD_NOT_ALLOWED, "method"),
            Self::Duplicate => (StatusCode::CONFLICT, "duplicate"),
            Self::InUse => (StatusCode::CONFLICT, "in_use"),
            Self::NoSuccessor => (StatusCode::CONFLICT, "no_successor"),
            Self::NotElected => (StatusCode::CONFLICT, "not_elected"),
            Self::Paused => (StatusCode::CONFLICT, "paused"),
            Self::Refused => (StatusCode::CONFLICT, "refused"),
            Self::SlotOrder => (StatusCode::CONFLICT, "slot_order"),
            Self::SlotTaken => (StatusCode::CONFLICT, "slot_taken"),
            Self::TenureOver => (StatusCode::CONFLICT, "tenure_over"),
            Self::TokenChanged => (StatusCode::CONFLICT, "token_changed"),
            Self::Vacant => (StatusCode::CONFLICT, "vacant"),
            Self::NotJson => (StatusCode::UNSUPPORTED_MEDIA_TYPE, "not_json"),
            Self::OtherHost => (StatusCode::MISDIRECTED_REQUEST, "other_host"),
            Self::WrongPort => (StatusCode::MISDIRECTED_REQUEST, "wrong_port"),
            Self::OnlyLeases => (StatusCode::NOT_IMPLEMENTED, "only_leases"),
            Self::Unexpected => (StatusCode::BAD_GATEWAY, "unexpected"),
            Self::Full => (StatusCode::SERVICE_UNAVAILABLE, "full"),
            Self::Later => (StatusCode::SERVICE_UNAVAILABLE, "later"),
            Self::NoQuorum | Self::SlowList => (StatusCode::SERVICE_UNAVAILABLE, "no_quorum"),
            Self::Unreachable => (StatusCode::SERVICE_UNAVAILABLE, "unreachable"),
            Self::UnknownOutcome => (StatusCode::GATEWAY_TIMEOUT, "unknown_outcome"),
            Self::Limit => (StatusCode::INSUFFICIENT_STORAGE, "limit"),
        }
    }
}
