//! The two directions of a call over HTTP: the request as it is read, and the answer as it is sent.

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
    call::{Call, Responses},
    json,
    speech::{Message, Speech, framed, to_json, trailers},
    status::{Code, Status},
};

/// Longest message that is read, in bytes: etcd's own limit is a little less.
const LONGEST: usize = 2 << 20;
/// A request with one message is here as a whole by then: half of one must not stay for ever.
const WHOLE: Duration = Duration::from_secs(10);
/// What is refused is heard out for so long.
const HEARD_OUT: Duration = Duration::from_secs(1);

/// What a client says in one call.
pub(super) struct Requests {
    pub(super) speech: Speech,
    /// When the client gives up: what it would have waited for is then done for nobody.
    deadline: Option<Instant>,
    body: Incoming,
    /// What was received and not read.
    rest: Vec<u8>,
    ended: bool,
}

impl Requests {
    pub(super) fn new(speech: Speech, headers: &HeaderMap, body: Incoming) -> Self {
        let timeout = headers.get("grpc-timeout").and_then(|text| time_of(text.to_str().ok()?));
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        Self { speech, deadline, body, rest: Vec::new(), ended: false }
    }

    /// The only message of a call.
    pub(super) async fn only<T: Message>(&mut self) -> Result<T, Status> {
        timeout(WHOLE, self.whole()).await.unwrap_or_else(|_| {
            let message = format!("tenure: the request was not complete within {WHOLE:?}");
            Err(Status::new(Code::Unavailable, message))
        })
    }

    async fn whole<T: Message>(&mut self) -> Result<T, Status> {
        if self.speech == Speech::Grpc {
            return self.next().await.map(Option::unwrap_or_default);
        }
        while self.receive().await? {}
        json::read(&self.rest).map_err(|error| bad_json(&error))
    }

    /// The next message; none when there will be no other. Cancel safe.
    pub(super) async fn next<T: Message>(&mut self) -> Result<Option<T>, Status> {
        loop {
            let message = match self.speech {
                Speech::Grpc => self.take_framed()?,
                Speech::Json => self.take_json()?,
            };
            if message.is_some() {
                return Ok(message);
            }
            if !self.receive().await? {
                return Ok(None);
            }
        }
    }

    /// Refuses the call.
    pub(super) async fn refuse(mut self, status: &Status) -> Response<Answer> {
        self.hear_out().await;
        failure(self.speech, status)
    }

    /// Receives the rest of a request in JSON, and keeps nothing of it: over HTTP/2, curl loses an
    /// answer that comes while it still writes. Clients of gRPC do not, and may never end.
    pub(super) async fn hear_out(&mut self) {
        if self.speech == Speech::Grpc || self.ended {
            return;
        }
        let rest = async {
            let mut length = 0;
            while length <= LONGEST
                && let Some(Ok(frame)) = self.body.frame().await
            {
                length += frame.data_ref().map_or(0, Bytes::len);
            }
        };
        // A request that goes on for ever is cut.
        let _ = timeout(HEARD_OUT, rest).await;
    }

    async fn receive(&mut self) -> Result<bool, Status> {
        if self.ended {
            return Ok(false);
        }
        match self.body.frame().await {
            None => self.ended = true,
            Some(Err(error)) => {
                return Err(Status::new(
                    Code::Unavailable,
                    format!("the request broke off: {error}"),
                ));
            }
            Some(Ok(frame)) => {
                if let Ok(data) = frame.into_data() {
                    self.rest.extend_from_slice(&data);
                }
            }
        }
        if self.rest.len() > LONGEST {
            return Err(Status::too_large());
        }
        Ok(!self.ended)
    }

    fn take_framed<T: Message>(&mut self) -> Result<Option<T>, Status> {
        let Some((head, body)) = self.rest.split_first_chunk::<5>() else { return Ok(None) };
        let [compressed, length @ ..] = *head;
        if compressed != 0 {
            let message = "tenure: compressed messages are not read: switch compression off";
            return Err(Status::new(Code::Unimplemented, message));
        }
        let length = u32::from_be_bytes(length) as usize;
        if length > LONGEST {
            return Err(Status::too_large());
        }
        let Some(body) = body.get(..length) else { return Ok(None) };
        let message = T::decode(body).map_err(|error| Status::invalid(error.to_string()))?;
        self.rest.drain(..5 + length);
        Ok(Some(message))
    }

    fn take_json<T: Message>(&mut self) -> Result<Option<T>, Status> {
        let mut values = serde_json::Deserializer::from_slice(&self.rest).into_iter();
        let value = match values.next() {
            None => return Ok(None),
            Some(Err(error)) if error.is_eof() && !self.ended => return Ok(None),
            Some(Err(error)) => return Err(bad_json(&error)),
            Some(Ok(value)) => value,
        };
        let read = values.byte_offset();
        self.rest.drain(..read);
        json::understand(value).map(Some).map_err(|error| bad_json(&error))
    }
}

/// A length of time as gRPC writes it: up to eight digits and a unit.
fn time_of(text: &str) -> Option<Duration> {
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

/// Carries a call out until its client gives up.
async fn in_time<T>(
    deadline: Option<Instant>,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match deadline {
        Some(deadline) => timeout_at(deadline, call).await.unwrap_or(Err(Status::too_late())),
        None => call.await,
    }
}

fn bad_json(error: &serde_json::Error) -> Status {
    Status::invalid(error.to_string())
}

/// The body of an answer.
#[derive(Default)]
pub(super) struct Answer {
    ready: VecDeque<Frame<Bytes>>,
    /// What comes after that.
    call: Option<Call>,
}

impl Answer {
    pub(super) fn text(text: impl Into<Bytes>) -> Self {
        Self { ready: VecDeque::from([Frame::data(text.into())]), ..Self::default() }
    }
}

impl Body for Answer {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Self { ready, call } = &mut *self;
        let next = match (ready.pop_front(), call) {
            (None, Some(call)) => call.poll_next(cx),
            (next, _) => Poll::Ready(next),
        };
        next.map(|frame| frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.ready.is_empty() && self.call.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        if self.call.is_some() {
            return SizeHint::default();
        }
        let length = |frame: &Frame<Bytes>| frame.data_ref().map_or(0, Bytes::len) as u64;
        SizeHint::with_exact(self.ready.iter().map(length).sum())
    }
}

/// A call with one message each way.
pub(super) async fn once<Q: Message, A: Message, F: Future<Output = Result<A, Status>>>(
    mut said: Requests,
    call: impl FnOnce(Q) -> F,
) -> Response<Answer> {
    let request = match said.only().await {
        Ok(request) => request,
        Err(status) => return said.refuse(&status).await,
    };
    match (said.speech, in_time(said.deadline, call(request)).await) {
        (Speech::Grpc, Ok(message)) => {
            let end = Frame::trailers(trailers(None));
            let ready = VecDeque::from([Frame::data(framed(&message)), end]);
            respond(StatusCode::OK, GRPC, Answer { ready, ..Answer::default() })
        }
        (Speech::Json, Ok(message)) => {
            respond(StatusCode::OK, JSON, Answer::text(to_json(&message)))
        }
        (speech, Err(status)) => failure(speech, &status),
    }
}

/// The answer to a call that failed before it said anything.
fn failure(speech: Speech, status: &Status) -> Response<Answer> {
    if speech == Speech::Grpc {
        let mut response = respond(StatusCode::OK, GRPC, Answer::default());
        response.headers_mut().extend(trailers(Some(status)));
        return response;
    }
    let Status { code, message } = status;
    let error = serde_json::json!({ "error": message, "message": message, "code": *code as i32 });
    respond(code.as_http(), JSON, Answer::text(to_json(&error)))
}

/// The answer to a call that says as much as it has to say.
pub(super) fn streamed<F: Future<Output = Result<(), Status>> + Send + 'static>(
    said: Requests,
    call: impl FnOnce(Requests, Responses) -> F,
) -> Response<Answer> {
    let Requests { speech, deadline, .. } = said;
    let kind = if speech == Speech::Grpc { GRPC } else { JSON };
    let call = Some(Call::new(speech, |told| in_time(deadline, call(said, told))));
    respond(StatusCode::OK, kind, Answer { call, ..Answer::default() })
}

pub(super) const GRPC: &str = "application/grpc";
pub(super) const JSON: &str = "application/json";

pub(super) fn respond(status: StatusCode, kind: &'static str, body: Answer) -> Response<Answer> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_call_is_read_in_each_unit_and_nonsense_is_none() {
        let times = ["2H", "3M", "4S", "5m", "600u", "99999999n"];
        let read = times.map(|text| time_of(text).unwrap().as_nanos());
        let second = 1_000_000_000;
        assert_eq!(read, [7200 * second, 180 * second, 4 * second, 5_000_000, 600_000, 99_999_999]);
        for nonsense in ["", "S", "5", "5s", "-5S", "5 S", "5\u{b5}", "9999999999999S"] {
            assert_eq!(time_of(nonsense), None, "{nonsense:?}");
        }
    }
}
