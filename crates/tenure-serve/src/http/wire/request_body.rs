//! Reads and parses the body of a request.

use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::body::{Bytes, Incoming};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::problem::Problem;

/// Time limit for the TLS handshake, for the first request, and for a request body. Each takes a few
/// round trips, so a client that needs this long only occupies a connection.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a request body, in bytes. The largest valid one has only a few names and numbers.
const MAX_BODY_SIZE: usize = 16 << 10;
const BODY_HINT: &str = "send one JSON object, even if it is only {}";

/// Reads a request's body. Every request needs this, because an unread body closes the connection.
pub(crate) async fn read_body(body: Incoming) -> Result<Bytes, Problem> {
    match timeout(READ_TIMEOUT, Limited::new(body, MAX_BODY_SIZE).collect()).await {
        Ok(Ok(collected)) => Ok(collected.to_bytes()),
        Ok(Err(error)) => Err(Problem::bad_request("cannot read the request", error, BODY_HINT)),
        Err(_) => Err(Problem::bad_request("incomplete request", "it took too long", BODY_HINT)),
    }
}

/// Parses a request's body as a JSON object. An empty body counts as `{}`.
pub(crate) fn parse_body<T: Default + DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    let invalid = |reason| Problem::bad_request("cannot parse the request", reason, BODY_HINT);
    match bytes.trim_ascii() {
        [] => Ok(T::default()),
        [b'{', ..] => serde_json::from_slice(bytes).map_err(|error| invalid(error.to_string())),
        // serde would also accept an array with the fields in order.
        _ => Err(invalid(String::from("it is not a JSON object"))),
    }
}
