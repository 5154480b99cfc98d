//! The bodies of responses: complete or streamed.

use std::{
    any::Any,
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll, ready},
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
pub(crate) struct Body {
    content: Content,
    _guard: Option<Box<dyn Any + Send>>,
}

#[derive(Debug)]
enum Content {
    /// `None` once it has been sent.
    Full(Option<Bytes>),
    /// Buffers at most one chunk, so that a slow client slows down the sender.
    Stream(mpsc::Receiver<Bytes>),
}

impl Body {
    /// Keeps `guard` until the response has ended, which for a stream may take days.
    pub(crate) fn holding(self, guard: impl Any + Send) -> Self {
        Self { _guard: Some(Box::new(guard)), ..self }
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let chunk = match &mut self.get_mut().content {
            Content::Full(text) => text.take(),
            Content::Stream(chunks) => ready!(chunks.poll_recv(context)),
        };
        Poll::Ready(chunk.map(|chunk| Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.content, Content::Full(None))
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Full(text) => {
                SizeHint::with_exact(text.as_ref().map_or(0, |text| text.len() as u64))
            }
            Content::Stream(_) => SizeHint::default(),
        }
    }
}

pub(crate) fn full_response(
    status: StatusCode,
    content_type: &'static str,
    text: impl Into<Bytes>,
) -> Response<Body> {
    response(status, content_type, Content::Full(Some(text.into())))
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
    let mut response = response(StatusCode::OK, content_type, Content::Stream(chunks));
    // Disable nginx's response buffering.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    (sender, response)
}

fn response(status: StatusCode, content_type: &'static str, content: Content) -> Response<Body> {
    let mut response = Response::new(Body { content, _guard: None });
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // Responses contain arbitrary client-chosen names, so browsers must not sniff the content type.
    headers.insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    response
}
