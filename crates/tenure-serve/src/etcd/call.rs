//! A server-streaming call.
//!
//! The connection polls the call directly. The call has no task of its own, is subject to
//! backpressure, and is dropped when its client disconnects. One change may fan out to a thousand
//! calls, so a call's future is polled only after it was woken, and its frames are queued ready for
//! the connection.

use std::{
    collections::VecDeque,
    future::poll_fn,
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
};

use hyper::body::{Bytes, Frame};
use parking_lot::{Mutex, MutexGuard};

use super::{
    encoding::{Encoding, Message, grpc_trailers, to_json},
    status::Status,
};

/// The call is suspended while this many bytes are queued for a slow reader.
const MAX_BUFFERED_BYTES: usize = 64 << 10;

/// State shared by a call and its connection.
#[derive(Debug, Default)]
struct Channel(Mutex<ChannelState>);

#[derive(Debug, Default)]
struct ChannelState {
    frames: VecDeque<Frame<Bytes>>,
    /// Bytes queued since the connection last found the queue empty. Taking a frame does not lower it, so a
    /// blocked call resumes only when the whole queue has been sent.
    queued_bytes: usize,
    /// The call is blocked on a full queue.
    is_full: bool,
    /// The call was woken since it was last polled.
    is_woken: bool,
    /// Set while the connection waits for the call.
    connection_waker: Option<Waker>,
}

impl ChannelState {
    fn push(&mut self, frame: Frame<Bytes>) {
        self.queued_bytes += frame.data_ref().map_or(0, Bytes::len);
        self.frames.push_back(frame);
    }
}

impl Channel {
    fn state(&self) -> MutexGuard<'_, ChannelState> {
        self.0.lock()
    }

    /// Queues the frame if there is capacity.
    fn poll_send(&self, frame: &mut Option<Frame<Bytes>>) -> Poll<()> {
        let mut state = self.state();
        if state.queued_bytes >= MAX_BUFFERED_BYTES {
            state.is_full = true;
            return Poll::Pending;
        }
        if let Some(frame) = frame.take() {
            state.push(frame);
        }
        Poll::Ready(())
    }
}

impl Wake for Channel {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut state = self.state();
        state.is_woken = true;
        let connection_waker = state.connection_waker.take();
        drop(state);
        if let Some(connection) = connection_waker {
            connection.wake();
        }
    }
}

/// The sending half of a streaming call. Only the call's own future may await these methods: a task
/// that it spawns would not be woken when capacity frees up.
#[derive(Debug, Clone)]
pub(super) struct ResponseStream {
    encoding: Encoding,
    channel: Arc<Channel>,
}

impl ResponseStream {
    /// Sends one message, waiting for capacity. Cancel safe: the message is queued completely or
    /// not at all.
    pub(super) async fn send<T: Message>(&self, message: &T) {
        self.send_encoded(self.encoding.encode(message)).await;
    }

    pub(super) async fn send_encoded(&self, encoded: Bytes) {
        self.send_frame(Frame::data(encoded)).await;
    }

    /// Queues an encoded message without waking the call. Returns false if the queue is full.
    pub(super) fn try_send(&self, encoded: Bytes) -> bool {
        let mut state = self.channel.state();
        if state.queued_bytes >= MAX_BUFFERED_BYTES {
            return false;
        }
        state.push(Frame::data(encoded));
        let connection_waker = state.connection_waker.take();
        drop(state);
        if let Some(connection) = connection_waker {
            connection.wake();
        }
        true
    }

    async fn send_frame(&self, frame: Frame<Bytes>) {
        let mut frame = Some(frame);
        poll_fn(|_| self.channel.poll_send(&mut frame)).await;
    }

    pub(super) async fn wait_for_capacity(&self) {
        poll_fn(|_| self.channel.poll_send(&mut None)).await;
    }

    pub(super) fn encoding(&self) -> Encoding {
        self.encoding
    }

    async fn finish(self, result: Result<(), Status>) {
        let final_frame = match (self.encoding, result) {
            (Encoding::Grpc, result) => Frame::trailers(grpc_trailers(result.err().as_ref())),
            (Encoding::Json, Ok(())) => return,
            (Encoding::Json, Err(status)) => {
                let Status { code, message } = status;
                let http = code.as_http();
                // Some clients concatenate all four fields into one string.
                let error = serde_json::json!({
                    "error": {
                        "grpc_code": code as i32,
                        "http_code": http.as_u16(),
                        "http_status": http.canonical_reason(),
                        "message": message,
                    }
                });
                Frame::data(to_json(&error).into())
            }
        };
        self.send_frame(final_frame).await;
    }
}

/// The connection's handle to a streaming call.
pub(super) struct StreamingCall {
    /// `None` once the call has finished.
    future: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    channel: Arc<Channel>,
    /// Wakes the call, and through it the connection.
    waker: Waker,
}

impl StreamingCall {
    pub(super) fn new<F: Future<Output = Result<(), Status>> + Send + 'static>(
        encoding: Encoding,
        call: impl FnOnce(ResponseStream) -> F,
    ) -> Self {
        let channel = Arc::new(Channel::default());
        // A new call was never polled, so it counts as woken.
        channel.state().is_woken = true;
        let responses = ResponseStream { encoding, channel: channel.clone() };
        let call = call(responses.clone());
        Self {
            future: Some(Box::pin(async move { responses.finish(call.await).await })),
            waker: Waker::from(channel.clone()),
            channel,
        }
    }

    /// The next frame, or `None` when the call has finished.
    pub(super) fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Option<Frame<Bytes>>> {
        let mut state = self.channel.state();
        if let Some(frame) = state.frames.pop_front() {
            return Poll::Ready(Some(frame));
        }
        let Some(future) = &mut self.future else { return Poll::Ready(None) };
        if !state.connection_waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            state.connection_waker = Some(cx.waker().clone());
        }
        // The queue is empty. Poll the call only if it was waiting for room, or has been woken.
        state.queued_bytes = 0;
        let is_full = mem::take(&mut state.is_full);
        let is_woken = mem::take(&mut state.is_woken);
        drop(state);
        if !is_full && !is_woken {
            return Poll::Pending;
        }
        if future.as_mut().poll(&mut Context::from_waker(&self.waker)).is_ready() {
            self.future = None;
        }
        match self.channel.state().frames.pop_front() {
            None if self.future.is_some() => Poll::Pending,
            next => Poll::Ready(next),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::Notify;

    use super::*;

    fn next(call: &mut StreamingCall) -> Poll<Option<Frame<Bytes>>> {
        call.poll_next(&Context::from_waker(Waker::noop()))
    }

    #[test]
    fn call_is_polled_only_after_a_wakeup() {
        let shared = Arc::new((AtomicUsize::new(0), Notify::new()));
        let inner = shared.clone();
        let mut call = StreamingCall::new(Encoding::Json, |responses| async move {
            let (polls, notify) = &*inner;
            let mut future = Box::pin(async {
                for _ in 0..2 {
                    notify.notified().await;
                    responses.send_encoded(Bytes::from_static(b"news")).await;
                }
                Ok(())
            });
            poll_fn(|cx| {
                polls.fetch_add(1, Ordering::SeqCst);
                future.as_mut().poll(cx)
            })
            .await
        });
        let (polls, notify) = &*shared;
        for expected in 1..=2 {
            assert!(next(&mut call).is_pending() && next(&mut call).is_pending());
            assert_eq!(polls.load(Ordering::SeqCst), expected);
            notify.notify_one();
            assert!(matches!(next(&mut call), Poll::Ready(Some(_))));
        }
        assert!(matches!(next(&mut call), Poll::Ready(None)));
        assert_eq!(polls.load(Ordering::SeqCst), 3);
    }

    #[test]
    fn slow_reader_applies_backpressure() {
        const LENGTH: usize = 1 << 10;
        let sent = Arc::new(AtomicUsize::new(0));
        let inner = sent.clone();
        let mut call = StreamingCall::new(Encoding::Json, |responses| async move {
            while inner.fetch_add(1, Ordering::SeqCst) < 1000 {
                responses.send_encoded(Bytes::from_static(&[0; LENGTH])).await;
            }
            Ok(())
        });
        let mut frames_read = 0;
        while let Poll::Ready(Some(_)) = next(&mut call) {
            frames_read += 1;
            assert!(sent.load(Ordering::SeqCst) <= frames_read + MAX_BUFFERED_BYTES / LENGTH + 1);
        }
        assert_eq!(frames_read, 1000);
    }
}
