//! The bodies of responses: complete or streamed.

use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
};

use hyper::{
    Response, StatusCode,
    body::{Body as HttpBody, Bytes, Frame, SizeHint},
    header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue},
};
use serde_json::Value;
use tokio::sync::mpsc;

/// The body of every response.
#[derive(Debug)]
pub(crate) enum Body {
    /// A complete body.
    Full(Option<Bytes>),
    /// A stream that buffers at most one chunk, so the reader applies backpressure.
    Stream(mpsc::Receiver<Bytes>),
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match self.get_mut() {
            Self::Full(text) => Poll::Ready(text.take().map(|text| Ok(Frame::data(text)))),
            Self::Stream(chunks) => {
                chunks.poll_recv(context).map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Full(None))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Full(text) => {
                SizeHint::with_exact(text.as_ref().map_or(0, |text| text.len() as u64))
            }
            Self::Stream(_) => SizeHint::default(),
        }
    }
}

/// A complete response.
pub(crate) fn full_response(
    status: StatusCode,
    content_type: &'static str,
    text: impl Into<Bytes>,
) -> Response<Body> {
    response(status, content_type, Body::Full(Some(text.into())))
}

pub(crate) fn json_response(status: StatusCode, value: &Value) -> Response<Body> {
    full_response(status, "application/json", format!("{value}\n"))
}

/// A streaming response and the sender of its chunks. The channel closes when the client
/// disconnects.
pub(crate) fn streaming_response(
    content_type: &'static str,
) -> (mpsc::Sender<Bytes>, Response<Body>) {
    let (sender, chunks) = mpsc::channel(1);
    let mut response = response(StatusCode::OK, content_type, Body::Stream(chunks));
    // Disable nginx's response buffering.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    (sender, response)
}

fn response(status: StatusCode, content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // Responses contain arbitrary client-chosen names, so browsers must not sniff the content type.
    headers.insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    response
}
