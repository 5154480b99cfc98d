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

use crate::http::wire::body::{Body, full_response};

/// The content type of an error response.
const PROBLEM_JSON: &str = "application/problem+json";

/// The hint for a duplicate id. The most common duplicate is the candidate's own registration from
/// before a crash of its port.
pub(crate) const DUPLICATE_ADVICE: &str = "if this candidate lost its connection or its port \
    restarted, retry: the id is free again within one lease. Otherwise two candidates share the id";

/// An error response: what happened, why, and what to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) status: StatusCode,
    /// A stable, machine-readable error code.
    pub(crate) code: &'static str,
    pub(crate) title: String,
    pub(crate) detail: String,
    pub(crate) hint: String,
    /// Whether the same request may succeed later.
    pub(crate) retryable: bool,
    /// With `slot_taken`: the slot that is recorded.
    pub(crate) slot: Option<Box<str>>,
}

impl Problem {
    pub(crate) fn new(
        status: StatusCode,
        code: &'static str,
        title: impl Display,
        detail: impl Display,
        hint: impl Display,
    ) -> Self {
        let title = title.to_string();
        let detail = detail.to_string();
        let hint = hint.to_string();
        let retryable = status == StatusCode::SERVICE_UNAVAILABLE;
        Self { status, code, title, detail, hint, retryable, slot: None }
    }

    pub(crate) fn bad_request(
        title: impl Display,
        detail: impl Display,
        hint: impl Display,
    ) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad_request", title, detail, hint)
    }

    pub(crate) fn not_found() -> Self {
        Self::new(
            StatusCode::NOT_FOUND,
            "no_page",
            "page not found",
            "this port has no such path, or not for that method",
            "GET /openapi.json lists all; a name with a slash is written with %2F",
        )
    }

    /// The election does not exist.
    pub(crate) fn no_election(election: &impl Display) -> Self {
        Self::new(
            StatusCode::NOT_FOUND,
            "no_election",
            format!("election {election} not found"),
            "it never had a candidate, or was removed",
            "GET /v1/elections lists all elections",
        )
    }

    pub(crate) fn no_quorum(detail: impl Display) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "no_quorum",
            "the quorum or store is unavailable",
            detail,
            "start the database or the missing nodes; tenure doctor --url URL names the cause",
        )
    }

    /// This server has no room for more clients of this kind.
    pub(crate) fn full(kind: &str, detail: impl Display) -> Self {
        let title = format!("too many {kind} are connected");
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "full", title, detail, "try another node")
    }

    /// The operation needs a Tenure quorum, and the store is an external one.
    pub(crate) fn unsupported_by_store(detail: impl Display) -> Self {
        Self::new(
            StatusCode::NOT_IMPLEMENTED,
            "only_leases",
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
                StatusCode::BAD_GATEWAY,
                "unexpected",
                "the node sent an unexpected response",
                format!("{other:?}"),
                "use the same version of tenure everywhere: tenure version",
            ),
        }
    }

    fn denied(detail: impl Display) -> Self {
        let title = "the node refused the request";
        Self::new(StatusCode::FORBIDDEN, "denied", title, detail, "change the request")
    }

    pub(crate) fn refused(refusal: &Refusal) -> Self {
        let (status, code, hint) = match refusal {
            Refusal::NoElection { election } => return Self::no_election(election),
            Refusal::NoSuchCandidate { .. } => (
                StatusCode::NOT_FOUND,
                "no_candidate",
                "GET the election: it lists the waiting candidates",
            ),
            Refusal::Vacant { .. } => (
                StatusCode::CONFLICT,
                "vacant",
                "GET the election: it lists the waiting candidates",
            ),
            Refusal::NoSuccessor { .. } | Refusal::NothingReserved { .. } => {
                (StatusCode::CONFLICT, "no_successor", "start another candidate first")
            }
            Refusal::TokenChanged { .. } | Refusal::NotLeader { .. } | Refusal::Leads { .. } => {
                (StatusCode::CONFLICT, "token_changed", "check who leads now before you retry")
            }
            Refusal::DuplicateCandidate { .. } => {
                (StatusCode::CONFLICT, "duplicate", "give every candidate a unique id")
            }
            Refusal::InUse { .. } => {
                (StatusCode::CONFLICT, "in_use", "GET the election: it shows what blocks it")
            }
            Refusal::Banned { .. } => {
                (StatusCode::FORBIDDEN, "banned", "wait for the ban to end, or lift it: POST unban")
            }
            Refusal::Limit { .. } => {
                (StatusCode::INSUFFICIENT_STORAGE, "limit", "close what you no longer need")
            }
            Refusal::Later { .. } => {
                (StatusCode::SERVICE_UNAVAILABLE, "later", "try again in a moment")
            }
            _ => (StatusCode::CONFLICT, "refused", "check the election before you retry"),
        };
        Self::new(status, code, "request refused", refusal, hint)
    }

    pub(crate) fn response(&self) -> Response<Body> {
        let mut text = json!({
            "type": "about:blank",
            "title": self.title,
            "status": self.status.as_u16(),
            "detail": self.detail,
            "code": self.code,
            "next": self.hint,
            "retryable": self.retryable,
        });
        if let Some(slot) = &self.slot {
            text["slot"] = json!(slot);
        }
        let mut response = full_response(self.status, PROBLEM_JSON, format!("{text}\n"));
        let headers = response.headers_mut();
        if self.retryable {
            headers.insert("retry-after", HeaderValue::from_static("1"));
        }
        if self.status == StatusCode::UNAUTHORIZED {
            // Makes a browser prompt for a user name and password.
            let challenge =
                HeaderValue::from_static("Basic realm=\"tenure\", Bearer realm=\"tenure\"");
            headers.insert("www-authenticate", challenge);
        }
        response
    }
}

/// Converts an error of a campaign.
pub(crate) fn to_problem(error: &Error) -> Problem {
    match error {
        Error::Refused(refusal @ Refusal::DuplicateCandidate { .. }) => {
            Problem { hint: DUPLICATE_ADVICE.to_owned(), ..Problem::refused(refusal) }
        }
        Error::Refused(refusal) => Problem::refused(refusal),
        Error::Client(error) => error.clone().into(),
        // No renewal was acknowledged, but the tenure may still exist.
        Error::Lost(Lost { loss: Loss::Expired, .. }) => {
            Problem::no_quorum("no renewal of the lease was acknowledged in time")
        }
        Error::Lost(lost) => {
            let hint = "stop its work, then contend without resume";
            Problem::new(StatusCode::CONFLICT, "tenure_over", "the tenure has ended", lost, hint)
        }
        // This server lacks descriptors or threads, which is no fault of the request.
        Error::Thread(_) => Problem::full("candidates", error),
        _ if error.is_retryable() => Problem::no_quorum(error),
        _ => Problem::bad_request("cannot campaign", error, "check the request parameters"),
    }
}

impl From<ClientError> for Problem {
    fn from(error: ClientError) -> Self {
        match (&error, error.delivery_status()) {
            (ClientError::Unavailable { why: detail }, _) => Self::no_quorum(detail),
            (ClientError::Refused { why: detail }, _) => Self::denied(detail),
            (_, DeliveryStatus::Unknown) => Self::new(
                StatusCode::GATEWAY_TIMEOUT,
                "unknown_outcome",
                "the cluster did not respond in time",
                error,
                "your change may have happened: check, then try again",
            ),
            _ => Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "unreachable",
                "cannot connect to the cluster",
                error,
                "check that its nodes are running",
            ),
        }
    }
}
