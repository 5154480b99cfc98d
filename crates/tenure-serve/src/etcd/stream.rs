//! The request and response bodies of a call.

use std::{
    collections::VecDeque,
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use http_body_util::BodyExt;
use hyper::{
    HeaderMap, Response, StatusCode,
    body::{Body, Bytes, Frame, Incoming, SizeHint},
    header::{CONTENT_TYPE, HeaderValue},
};
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    call::{ResponseStream, StreamingCall},
    encoding::{Encoding, Message, encode_grpc_frame, grpc_trailers, to_json},
    json,
    status::{Code, Status},
};

/// Maximum size of a request message, in bytes. etcd's own limit is slightly lower.
const MAX_MESSAGE_SIZE: usize = 2 << 20;
/// Time limit for receiving a unary request, so that a partial one is not held forever.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for draining the body of a refused request.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The request messages of one call.
pub(super) struct RequestStream {
    pub(super) encoding: Encoding,
    /// The client's deadline, after which the call is abandoned.
    deadline: Option<Instant>,
    body: Incoming,
    /// Bytes received and not yet decoded.
    buffer: Vec<u8>,
    has_ended: bool,
}

impl RequestStream {
    pub(super) fn new(encoding: Encoding, headers: &HeaderMap, body: Incoming) -> Self {
        let timeout =
            headers.get("grpc-timeout").and_then(|text| parse_grpc_timeout(text.to_str().ok()?));
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        Self { encoding, deadline, body, buffer: Vec::new(), has_ended: false }
    }

    /// Reads the single message of a unary request.
    pub(super) async fn read_single<T: Message>(&mut self) -> Result<T, Status> {
        timeout(READ_TIMEOUT, self.read_complete()).await.unwrap_or_else(|_| {
            let message = format!("tenure: the request was not complete within {READ_TIMEOUT:?}");
            Err(Status::new(Code::Unavailable, message))
        })
    }

    async fn read_complete<T: Message>(&mut self) -> Result<T, Status> {
        if self.encoding == Encoding::Grpc {
            return self.next().await.map(Option::unwrap_or_default);
        }
        while self.receive().await? {}
        json::read(&self.buffer).map_err(|error| bad_json(&error))
    }

    /// The next message, or `None` at the end of the stream. Cancel safe.
    pub(super) async fn next<T: Message>(&mut self) -> Result<Option<T>, Status> {
        loop {
            let message = match self.encoding {
                Encoding::Grpc => self.take_framed()?,
                Encoding::Json => self.take_json()?,
            };
            if message.is_some() {
                return Ok(message);
            }
            if !self.receive().await? {
                return Ok(None);
            }
        }
    }

    pub(super) async fn refuse(mut self, status: &Status) -> Response<ResponseBody> {
        self.drain().await;
        error_response(self.encoding, status)
    }

    /// Reads and discards the rest of a JSON request: over HTTP/2, curl loses a response that
    /// arrives while it is still sending. gRPC clients do not, and their streams may never end.
    pub(super) async fn drain(&mut self) {
        if self.encoding == Encoding::Grpc || self.has_ended {
            return;
        }
        let discard = async {
            let mut length = 0;
            while length <= MAX_MESSAGE_SIZE
                && let Some(Ok(frame)) = self.body.frame().await
            {
                length += frame.data_ref().map_or(0, Bytes::len);
            }
        };
        // Give up on a request that never ends.
        let _ = timeout(DRAIN_TIMEOUT, discard).await;
    }

    /// Appends the body's next frame to the buffer. Returns false at the end of the body.
    async fn receive(&mut self) -> Result<bool, Status> {
        if self.has_ended {
            return Ok(false);
        }
        match self.body.frame().await {
            None => self.has_ended = true,
            Some(Err(error)) => {
                return Err(Status::new(
                    Code::Unavailable,
                    format!("the request was interrupted: {error}"),
                ));
            }
            Some(Ok(frame)) => {
                if let Ok(data) = frame.into_data() {
                    self.buffer.extend_from_slice(&data);
                }
            }
        }
        if self.buffer.len() > MAX_MESSAGE_SIZE {
            return Err(Status::too_large());
        }
        Ok(!self.has_ended)
    }

    /// Decodes a gRPC message if the buffer has all of it. Its 5-byte prefix is a compression flag and a
    /// length.
    fn take_framed<T: Message>(&mut self) -> Result<Option<T>, Status> {
        let Some((head, body)) = self.buffer.split_first_chunk::<5>() else { return Ok(None) };
        let [compressed, length @ ..] = *head;
        if compressed != 0 {
            let message = "tenure: compressed messages are not supported: turn compression off";
            return Err(Status::new(Code::Unimplemented, message));
        }
        let length = u32::from_be_bytes(length) as usize;
        if length > MAX_MESSAGE_SIZE {
            return Err(Status::too_large());
        }
        let Some(body) = body.get(..length) else { return Ok(None) };
        let message = T::decode(body).map_err(|error| Status::invalid(error.to_string()))?;
        self.buffer.drain(..5 + length);
        Ok(Some(message))
    }

    fn take_json<T: Message>(&mut self) -> Result<Option<T>, Status> {
        let mut values = serde_json::Deserializer::from_slice(&self.buffer).into_iter();
        let value = match values.next() {
            None => return Ok(None),
            Some(Err(error)) if error.is_eof() && !self.has_ended => return Ok(None),
            Some(Err(error)) => return Err(bad_json(&error)),
            Some(Ok(value)) => value,
        };
        let consumed = values.byte_offset();
        self.buffer.drain(..consumed);
        json::from_value(value).map(Some).map_err(|error| bad_json(&error))
    }
}

/// Parses `grpc-timeout`: up to eight digits and a unit.
fn parse_grpc_timeout(text: &str) -> Option<Duration> {
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count: u32 = count.parse().ok()?;
    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(count)
}

/// Runs a call until the client's deadline.
async fn with_deadline<T>(
    deadline: Option<Instant>,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match deadline {
        Some(deadline) => {
            timeout_at(deadline, call).await.unwrap_or(Err(Status::deadline_exceeded()))
        }
        None => call.await,
    }
}

fn bad_json(error: &serde_json::Error) -> Status {
    Status::invalid(error.to_string())
}

#[derive(Default)]
pub(super) struct ResponseBody {
    ready_frames: VecDeque<Frame<Bytes>>,
    /// Produces further frames after `ready_frames`.
    call: Option<StreamingCall>,
}

impl ResponseBody {
    pub(super) fn text(text: impl Into<Bytes>) -> Self {
        Self { ready_frames: VecDeque::from([Frame::data(text.into())]), ..Self::default() }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Self { ready_frames, call } = &mut *self;
        let next = match (ready_frames.pop_front(), call) {
            (None, Some(call)) => call.poll_next(cx),
            (next, _) => Poll::Ready(next),
        };
        next.map(|frame| frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.ready_frames.is_empty() && self.call.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        if self.call.is_some() {
            return SizeHint::default();
        }
        let length = |frame: &Frame<Bytes>| frame.data_ref().map_or(0, Bytes::len) as u64;
        SizeHint::with_exact(self.ready_frames.iter().map(length).sum())
    }
}

pub(super) async fn serve_unary<Q: Message, A: Message, F: Future<Output = Result<A, Status>>>(
    mut requests: RequestStream,
    call: impl FnOnce(Q) -> F,
) -> Response<ResponseBody> {
    let request = match requests.read_single().await {
        Ok(request) => request,
        Err(status) => return requests.refuse(&status).await,
    };
    match (requests.encoding, with_deadline(requests.deadline, call(request)).await) {
        (Encoding::Grpc, Ok(message)) => {
            let end = Frame::trailers(grpc_trailers(None));
            let ready_frames = VecDeque::from([Frame::data(encode_grpc_frame(&message)), end]);
            respond(StatusCode::OK, GRPC, ResponseBody { ready_frames, ..ResponseBody::default() })
        }
        (Encoding::Json, Ok(message)) => {
            respond(StatusCode::OK, JSON, ResponseBody::text(to_json(&message)))
        }
        (encoding, Err(status)) => error_response(encoding, &status),
    }
}

/// The response to a call that failed before sending any message.
fn error_response(encoding: Encoding, status: &Status) -> Response<ResponseBody> {
    if encoding == Encoding::Grpc {
        let mut response = respond(StatusCode::OK, GRPC, ResponseBody::default());
        response.headers_mut().extend(grpc_trailers(Some(status)));
        return response;
    }
    let Status { code, message } = status;
    let error = serde_json::json!({ "error": message, "message": message, "code": *code as i32 });
    respond(code.as_http(), JSON, ResponseBody::text(to_json(&error)))
}

pub(super) fn serve_streaming<F: Future<Output = Result<(), Status>> + Send + 'static>(
    requests: RequestStream,
    call: impl FnOnce(RequestStream, ResponseStream) -> F,
) -> Response<ResponseBody> {
    let RequestStream { encoding, deadline, .. } = requests;
    let content_type = if encoding == Encoding::Grpc { GRPC } else { JSON };
    let call = Some(StreamingCall::new(encoding, |responses| {
        with_deadline(deadline, call(requests, responses))
    }));
    respond(StatusCode::OK, content_type, ResponseBody { call, ..ResponseBody::default() })
}

pub(super) const GRPC: &str = "application/grpc";
pub(super) const JSON: &str = "application/json";

pub(super) fn respond(
    status: StatusCode,
    content_type: &'static str,
    body: ResponseBody,
) -> Response<ResponseBody> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_timeout_parses_all_units_and_rejects_invalid_input() {
        let times = ["2H", "3M", "4S", "5m", "600u", "99999999n"];
        let read = times.map(|text| parse_grpc_timeout(text).unwrap().as_nanos());
        let second = 1_000_000_000;
        assert_eq!(read, [7200 * second, 180 * second, 4 * second, 5_000_000, 600_000, 99_999_999]);
        for invalid in ["", "S", "5", "5s", "-5S", "5 S", "5\u{b5}", "9999999999999S"] {
            assert_eq!(parse_grpc_timeout(invalid), None, "{invalid:?}");
        }
    }
}
