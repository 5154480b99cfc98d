//! The proxy's own error responses, as RFC 9457 problem details.

use std::time::Duration;

use http_body_util::Full;
use hyper::{
    HeaderMap, Response, StatusCode,
    body::Bytes,
    header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER},
};
use serde_json::json;
use tenure_command::output::time::span;
use tenure_core::{ElectionName, Token};

/// Optional request header with the token's election. It must match the election that guards the
/// path.
pub(crate) const ELECTION_HEADER: &str = "tenure-election";
/// Response header with the problem code. It distinguishes the proxy's own responses from the
/// upstream's.
pub(crate) const FENCE_HEADER: HeaderName = HeaderName::from_static("tenure-fence");

/// Why a request was not executed, or why its outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// A newer token was presented before.
    Stale {
        presented_token: Token,
        newest_token: Token,
    },
    /// The request was aborted, because a newer token arrived before it was complete.
    Superseded {
        presented_token: Token,
        newest_token: Token,
    },
    MissingToken {
        header: HeaderName,
    },
    MalformedHeader {
        header: String,
    },
    OtherElection {
        presented_election: String,
        expected: ElectionName,
    },
    Unguarded,
    AmbiguousPath,
    /// The request also writes to a path of another election.
    OtherPath {
        election: ElectionName,
    },
    UnsupportedMethod,
    /// Requests with an older token are still in flight.
    Busy {
        presented_token: Token,
    },
    BodyTooLarge {
        limit: u64,
    },
    /// The request stalled or was truncated.
    Incomplete {
        reason: String,
    },
    /// The high-water mark could not be stored.
    MarkStorage {
        reason: String,
    },
    Unreachable {
        upstream: String,
        reason: String,
    },
    /// The upstream disconnected before it responded.
    BadUpstream {
        upstream: String,
        reason: String,
    },
    UpstreamTimeout {
        upstream: String,
        timeout: Duration,
    },
}

impl Rejection {
    /// The machine-readable error code. These are stable.
    pub(crate) fn code(&self) -> &'static str {
        match self {
            Self::Stale { .. } => "stale",
            Self::Superseded { .. } => "overtaken",
            Self::MissingToken { .. } => "missing",
            Self::MalformedHeader { .. } => "malformed",
            Self::OtherElection { .. } => "other_election",
            Self::Unguarded => "unguarded",
            Self::AmbiguousPath => "ambiguous_path",
            Self::OtherPath { .. } => "other_path",
            Self::UnsupportedMethod => "not_forwarded",
            Self::Busy { .. } => "busy",
            Self::BodyTooLarge { .. } => "too_long",
            Self::Incomplete { .. } => "broken",
            Self::MarkStorage { .. } => "mark",
            Self::Unreachable { .. } => "unreachable",
            Self::BadUpstream { .. } => "bad_upstream",
            Self::UpstreamTimeout { .. } => "silent",
        }
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::Stale { .. } | Self::Superseded { .. } => StatusCode::PRECONDITION_FAILED,
            Self::MissingToken { .. } => StatusCode::PRECONDITION_REQUIRED,
            Self::MalformedHeader { .. } | Self::AmbiguousPath | Self::Incomplete { .. } => {
                StatusCode::BAD_REQUEST
            }
            Self::OtherElection { .. } | Self::OtherPath { .. } => StatusCode::CONFLICT,
            Self::Unguarded => StatusCode::NOT_FOUND,
            Self::UnsupportedMethod => StatusCode::NOT_IMPLEMENTED,
            Self::Busy { .. } => StatusCode::SERVICE_UNAVAILABLE,
            Self::BodyTooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            Self::MarkStorage { .. } => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Unreachable { .. } | Self::BadUpstream { .. } => StatusCode::BAD_GATEWAY,
            Self::UpstreamTimeout { .. } => StatusCode::GATEWAY_TIMEOUT,
        }
    }

    /// Whether the request certainly had no effect on the upstream.
    fn is_without_effect(&self) -> bool {
        !matches!(self, Self::BadUpstream { .. } | Self::UpstreamTimeout { .. })
    }

    pub(crate) fn detail(&self) -> String {
        match self {
            Self::Stale { presented_token, newest_token } => format!(
                "token {presented_token} is stale: a newer leader has presented {newest_token}"
            ),
            Self::Superseded { presented_token, newest_token } => format!(
                "token {newest_token} was presented before this request under token {presented_token} had \
                 arrived in full, so it was aborted"
            ),
            Self::MissingToken { header } => {
                format!("a request needs the leader's token in the header {header}")
            }
            Self::MalformedHeader { header } => {
                format!("the header {header} must appear exactly once, with a token like 42")
            }
            Self::OtherElection { presented_election, expected } => {
                format!(
                    "{ELECTION_HEADER} is {presented_election}, but this path belongs to {expected}"
                )
            }
            Self::Unguarded => String::from(
                "no election guards this path, so the proxy rejects every request for it",
            ),
            Self::AmbiguousPath => String::from(
                "the path can be read in more than one way, and so could belong to another \
                 election: send it without dots, doubled slashes, `;`, control characters and needless \
                 escapes, as it is written in --election",
            ),
            Self::OtherPath { election } => format!(
                "Destination names a path that {election} guards: a token is valid for only one \
                 election"
            ),
            Self::UnsupportedMethod => String::from("the proxy does not forward this method"),
            Self::Busy { presented_token } => format!(
                "a request with a token older than {presented_token} is still in progress at the \
                 upstream; the proxy admits no further ones, so try again"
            ),
            Self::BodyTooLarge { limit } => format!("the body is longer than {limit} bytes"),
            Self::Incomplete { reason } => format!("incomplete request: {reason}"),
            Self::MarkStorage { reason } => {
                format!("the fence cannot tell whether the token is the newest: {reason}")
            }
            Self::Unreachable { upstream, reason } => {
                format!("{upstream} cannot be reached: {reason}")
            }
            Self::BadUpstream { upstream, reason } => format!(
                "{upstream} disconnected before responding: {reason}. The outcome is unknown"
            ),
            Self::UpstreamTimeout { upstream, timeout } => format!(
                "{upstream} did not respond within {}. The outcome is unknown, and the request may still \
                 be running",
                span(*timeout)
            ),
        }
    }

    fn advice(&self) -> &'static str {
        match self {
            Self::Stale { .. } | Self::Superseded { .. } => {
                "stop: you lost leadership; contend again and use the new token"
            }
            Self::Busy { .. } | Self::Unreachable { .. } => "try again",
            Self::BadUpstream { .. } | Self::UpstreamTimeout { .. } => {
                "check whether the request took effect, or retry if it is idempotent"
            }
            Self::MissingToken { .. } => {
                "send $TENURE_TOKEN there; --open GET,HEAD allows reads without a token"
            }
            Self::MarkStorage { .. } => "read the proxy's log, then restart the proxy",
            _ => "fix the request",
        }
    }

    /// Builds the HTTP response.
    pub(crate) fn to_response(&self, election: Option<&ElectionName>) -> Response<Full<Bytes>> {
        let (presented_token, newest_token) = match self {
            Self::Stale { presented_token, newest_token }
            | Self::Superseded { presented_token, newest_token } => {
                (Some(presented_token), Some(newest_token))
            }
            Self::Busy { presented_token } => (Some(presented_token), None),
            _ => (None, None),
        };
        let retryable = matches!(self, Self::Busy { .. } | Self::Unreachable { .. });
        let problem = json!({
            "type": format!("urn:tenure:fence:{}", self.code()),
            "title": "the fence rejected the request",
            "status": self.status().as_u16(),
            "code": self.code(),
            "detail": self.detail(),
            "next": self.advice(),
            "retryable": retryable,
            "without_effect": self.is_without_effect(),
            "election": election,
            "presented": presented_token,
            "newest": newest_token,
        });
        let body = Full::new(Bytes::from(format!("{problem}\n")));
        let mut response = Response::new(body);
        *response.status_mut() = self.status();
        let headers = response.headers_mut();
        let content_type = HeaderValue::from_static("application/problem+json");
        headers.insert(CONTENT_TYPE, content_type);
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        headers.insert(FENCE_HEADER, HeaderValue::from_static(self.code()));
        if retryable {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}

/// Removes hop-by-hop headers (RFC 9110, 7.6.1).
pub(crate) fn strip_hop_by_hop_headers(headers: &mut HeaderMap) {
    let listed: Vec<HeaderName> = headers
        .get_all(hyper::header::CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    for name in listed {
        headers.remove(name);
    }
    for name in [
        "connection",
        "keep-alive",
        "proxy-authenticate",
        "proxy-authorization",
        "proxy-connection",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
    ] {
        headers.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hop_by_hop_headers_are_stripped() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("connection", "close, X-Mine"),
            ("x-mine", "1"),
            ("upgrade", "websocket"),
            ("te", "trailers"),
            ("x-other", "2"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        strip_hop_by_hop_headers(&mut headers);
        assert_eq!(headers.keys().collect::<Vec<_>>(), ["x-other"]);
    }

    #[test]
    fn rejection_reports_presented_and_newest_token() {
        let rejection =
            Rejection::Stale { presented_token: Token::new(41), newest_token: Token::new(42) };
        let response = rejection.to_response(Some(&ElectionName::new("billing").unwrap()));
        assert_eq!(response.status(), 412);
        assert_eq!(response.headers()[FENCE_HEADER], "stale");
        assert!(
            rejection.detail().contains("41 is stale: a newer leader has presented 42"),
            "{}",
            rejection.detail()
        );
        assert!(!response.headers().contains_key(RETRY_AFTER));
        // Reads also need a token, unless `--open` exempts them.
        let missing = Rejection::MissingToken { header: FENCE_HEADER };
        assert!(missing.advice().contains("--open GET"), "{}", missing.advice());
        let busy = Rejection::Busy { presented_token: Token::new(42) }.to_response(None);
        assert_eq!(
            (busy.status().as_u16(), &busy.headers()[RETRY_AFTER]),
            (503, &"1".parse().unwrap())
        );
    }
}
