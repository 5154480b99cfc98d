//! Error responses in the format of RFC 9457.

use std::fmt::Display;

use hyper::{Response, StatusCode, header::HeaderValue};
use serde_json::json;
use tenure::{Error, Loss, Lost};
use tenure_core::ledger::Refusal;
use tenure_quorum::{
    client::{ClientError, DeliveryStatus},
    wire::Reply,
};

use super::{
    body::{Body, full_response},
    error_code::ErrorCode,
};

const PROBLEM_JSON: &str = "application/problem+json";

/// The hint for a duplicate id. The most common duplicate is the candidate's own registration from
/// before a crash of its port.
pub(crate) const DUPLICATE_ADVICE: &str = "if this candidate lost its connection or its port \
    restarted, retry: the id is free again within one lease. Otherwise two candidates share the id";

/// An error response: what happened, why, and what to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) code: ErrorCode,
    pub(crate) title: String,
    pub(crate) detail: String,
    pub(crate) hint: String,
    /// With `slot_taken`: the slot that is recorded.
    pub(crate) slot: Option<Box<str>>,
}

impl Problem {
    pub(crate) fn new(
        code: ErrorCode,
        title: impl Display,
        detail: impl Display,
        hint: impl Display,
    ) -> Self {
        let (title, detail, hint) = (title.to_string(), detail.to_string(), hint.to_string());
        Self { code, title, detail, hint, slot: None }
    }

    pub(crate) fn bad_request(
        title: impl Display,
        detail: impl Display,
        hint: impl Display,
    ) -> Self {
        Self::new(ErrorCode::BadRequest, title, detail, hint)
    }

    pub(crate) fn not_found() -> Self {
        Self::new(
            ErrorCode::NoPage,
            "page not found",
            "this port has no such path, or not for that method",
            "GET /openapi.json lists all; a name with a slash is written with %2F",
        )
    }

    pub(crate) fn no_election(election: &impl Display) -> Self {
        Self::new(
            ErrorCode::NoElection,
            format!("election {election} not found"),
            "it never had a candidate, or was removed",
            "GET /v1/elections lists all elections",
        )
    }

    /// The quorum or store is unavailable. The code is `no_quorum` on every store.
    pub(crate) fn no_quorum(detail: impl Display) -> Self {
        Self::new(
            ErrorCode::NoQuorum,
            "the quorum or store is unavailable",
            detail,
            "start the database or the missing nodes; tenure doctor --url URL names the cause",
        )
    }

    /// This server has no room for more clients of this kind.
    pub(crate) fn full(kind: &str, detail: impl Display) -> Self {
        let title = format!("too many {kind} are connected");
        Self::new(ErrorCode::Full, title, detail, "try another node")
    }

    /// All the connections that this kind of client may keep open are in use.
    pub(crate) fn out_of_connections(kind: &str) -> Self {
        let detail =
            "each of them keeps a connection open, and the server reserves some for other requests";
        Self::full(kind, detail)
    }

    /// The operation needs a Tenure quorum, and the store is an external one.
    pub(crate) fn unsupported_by_store(detail: impl Display) -> Self {
        Self::new(
            ErrorCode::OnlyLeases,
            "this server's store does not support that",
            detail,
            "hold elections on a quorum of Tenure nodes: tenure://HOST:PORT,...",
        )
    }

    /// The node's reply does not match the request.
    pub(crate) fn unexpected(reply: &Reply) -> Self {
        match reply {
            Reply::Unavailable { why: detail } => Self::no_quorum(detail),
            Reply::Denied { why: detail } => Self::denied(detail),
            other => Self::new(
                ErrorCode::Unexpected,
                "the node sent an unexpected response",
                format!("{other:?}"),
                "use the same version of tenure everywhere: tenure version",
            ),
        }
    }

    fn denied(detail: impl Display) -> Self {
        let title = "the node refused the request";
        Self::new(ErrorCode::Denied, title, detail, "change the request")
    }

    /// The ledger has refused a command.
    pub(crate) fn refused(refusal: &Refusal) -> Self {
        let (code, hint) = match refusal {
            Refusal::NoElection { election } => return Self::no_election(election),
            Refusal::Denied { why } => return Self::denied(why),
            Refusal::NoSuchCandidate { .. } => {
                (ErrorCode::NoCandidate, "GET the election: it lists the waiting candidates")
            }
            Refusal::Vacant { .. } => {
                (ErrorCode::Vacant, "GET the election: it lists the waiting candidates")
            }
            Refusal::NoSuccessor { .. } | Refusal::NothingReserved { .. } => {
                (ErrorCode::NoSuccessor, "start another candidate first")
            }
            Refusal::TokenChanged { .. } | Refusal::NotLeader { .. } | Refusal::Leads { .. } => {
                (ErrorCode::TokenChanged, "check who leads now before you retry")
            }
            Refusal::DuplicateCandidate { .. } => {
                (ErrorCode::Duplicate, "give every candidate a unique id")
            }
            Refusal::InUse { .. } => {
                (ErrorCode::InUse, "GET the election: it shows what blocks it")
            }
            Refusal::Banned { .. } => {
                (ErrorCode::Banned, "wait for the ban to end, or lift it: POST unban")
            }
            Refusal::Limit { .. } => (ErrorCode::Limit, "close what you no longer need"),
            Refusal::Later { .. } => (ErrorCode::Later, "try again in a moment"),
            _ => (ErrorCode::Refused, "check the election before you retry"),
        };
        Self::new(code, "request refused", refusal, hint)
    }

    pub(crate) fn response(&self) -> Response<Body> {
        let (status, code) = self.code.status_and_name();
        let is_retryable =
            status == StatusCode::SERVICE_UNAVAILABLE || self.code == ErrorCode::WrongPort;
        let mut text = json!({
            "type": "about:blank",
            "title": self.title,
            "status": status.as_u16(),
            "detail": self.detail,
            "code": code,
            "next": self.hint,
            "retryable": is_retryable,
        });
        if let Some(slot) = &self.slot {
            text["slot"] = json!(slot);
        }
        let mut response = full_response(status, PROBLEM_JSON, format!("{text}\n"));
        let headers = response.headers_mut();
        if is_retryable {
            headers.insert("retry-after", HeaderValue::from_static("1"));
        }
        if self.code == ErrorCode::WrongPort {
            // Makes a load balancer that routes by connection choose again when the client retries.
            headers.insert("connection", HeaderValue::from_static("close"));
        }
        if status == StatusCode::UNAUTHORIZED {
            // Makes a browser prompt for a user name and password.
            let challenge =
                HeaderValue::from_static("Basic realm=\"tenure\", Bearer realm=\"tenure\"");
            headers.insert("www-authenticate", challenge);
        }
        response
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(refusal @ Refusal::DuplicateCandidate { .. }) => {
                Self { hint: DUPLICATE_ADVICE.to_owned(), ..Self::refused(&refusal) }
            }
            Error::Refused(refusal) => Self::refused(&refusal),
            Error::Client(error) => error.into(),
            // No renewal was acknowledged, but the tenure may still exist.
            Error::Lost(Lost { loss: Loss::Expired, .. }) => {
                Self::no_quorum("no renewal of the lease was acknowledged in time")
            }
            Error::Lost(lost) => {
                let hint = "stop its work, then contend without resume";
                Self::new(ErrorCode::TenureOver, "the tenure has ended", lost, hint)
            }
            // This server lacks descriptors or threads, which is no fault of the request.
            Error::Thread(_) => Self::full("candidates", error),
            _ if error.is_retryable() => Self::no_quorum(error),
            _ => Self::bad_request("cannot campaign", error, "check the request parameters"),
        }
    }
}

impl From<ClientError> for Problem {
    fn from(error: ClientError) -> Self {
        match (&error, error.delivery_status()) {
            (ClientError::Unavailable { why: detail }, _) => Self::no_quorum(detail),
            (ClientError::Refused { why: detail }, _) => Self::denied(detail),
            (_, DeliveryStatus::Unknown) => Self::new(
                ErrorCode::UnknownOutcome,
                "the cluster did not respond in time",
                error,
                "your change may have happened: check, then try again",
            ),
            _ => Self::new(
                ErrorCode::Unreachable,
                "cannot connect to the cluster",
                error,
                "check that its nodes are running",
            ),
        }
    }
}
