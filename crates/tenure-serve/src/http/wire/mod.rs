//! The formats on the wire: URLs, bodies, JSON and error responses.

mod body;
mod error_code;
mod json_lines;
mod problem;
pub(super) mod render;
mod request_body;
mod target;

pub(super) use body::{Body, full_response, json_response, streaming_response};
pub(super) use error_code::ErrorCode;
pub(super) use json_lines::{JsonLinesWriter, KEEPALIVE_INTERVAL};
pub(super) use problem::{DUPLICATE_ADVICE, Problem};
pub(super) use request_body::{READ_TIMEOUT, parse_body, read_body};
pub(super) use target::{RequestTarget, parse};
