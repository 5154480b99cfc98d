//! The kinds of error response, each with its HTTP status.

use hyper::StatusCode;

/// The field `code` of an error response. Clients branch on it, so a released code keeps its name
/// and its status. `tenure explain CODE` says what each means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorCode {
    BadRequest,
    Unauthorized,
    Banned,
    Denied,
    OtherOrigin,
    OtherUser,
    NoCandidate,
    NoElection,
    NoJob,
    NoPage,
    Method,
    Duplicate,
    InUse,
    NoSuccessor,
    NotElected,
    Paused,
    Refused,
    SlotOrder,
    SlotTaken,
    TenureOver,
    TokenChanged,
    Vacant,
    NotJson,
    OtherHost,
    WrongPort,
    OnlyLeases,
    Unexpected,
    Full,
    Later,
    NoQuorum,
    /// The store is up, but too slow to list its elections. Clients see it as `no_quorum`.
    SlowList,
    Unreachable,
    UnknownOutcome,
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
