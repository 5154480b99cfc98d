//! A call that is answered bit by bit.
//!
//! The connection drives it: the call has no task of its own, says nothing that nobody reads, and
//! ends with its client. A thousand of them may hear of one change. So a call is asked only when
//! something has happened to it, and what it says lies ready when the connection looks.

use std::{
    collections::VecDeque,
    future::poll_fn,
    mem,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Wake, Waker},
};

use hyper::body::{Bytes, Frame};

use super::{
    speech::{Message, Speech, to_json, trailers},
    status::Status,
};

/// While so many bytes wait for a slow reader, the call says no more.
const ENOUGH: usize = 64 << 10;

/// What a call and its connection share.
#[derive(Debug, Default)]
struct Channel(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// What was said and is not sent yet.
    said: VecDeque<Frame<Bytes>>,
    /// Bytes in it.
    bytes: usize,
    /// The call has more to say.
    is_full: bool,
    /// Something has happened to the call since it was asked last.
    is_woken: bool,
    /// The connection, when it waits for the call.
    waits: Option<Waker>,
}

impl State {
    fn say(&mut self, frame: Frame<Bytes>) {
        self.bytes += frame.data_ref().map_or(0, Bytes::len);
        self.said.push_back(frame);
    }
}

impl Channel {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes this in as soon as there is room.
    fn poll_say(&self, frame: &mut Option<Frame<Bytes>>) -> Poll<()> {
        let mut state = self.state();
        if state.bytes >= ENOUGH {
            state.is_full = true;
            return Poll::Pending;
        }
        if let Some(frame) = frame.take() {
            state.say(frame);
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
        let waits = state.waits.take();
        drop(state);
        if let Some(connection) = waits {
            connection.wake();
        }
    }
}

/// What a client is told in one call. Only the call itself may tell and wait, none of the tasks that
/// it begins: these would not be woken when there is room again.
#[derive(Debug, Clone)]
pub(super) struct Responses {
    speech: Speech,
    between: Arc<Channel>,
}

impl Responses {
    /// Tells one message, and waits for a slow reader. Cancel safe: it is told as a whole or not at
    /// all.
    pub(super) async fn tell<T: Message>(&self, message: &T) {
        self.pass_on(self.speech.write(message)).await;
    }

    /// Tells what is written already.
    pub(super) async fn pass_on(&self, written: Bytes) {
        self.say(Frame::data(written)).await;
    }

    /// Tells what is written already while the call rests, unless its reader is slow.
    pub(super) fn post(&self, written: Bytes) -> bool {
        let mut state = self.between.state();
        if state.bytes >= ENOUGH {
            return false;
        }
        state.say(Frame::data(written));
        let waits = state.waits.take();
        drop(state);
        if let Some(connection) = waits {
            connection.wake();
        }
        true
    }

    async fn say(&self, frame: Frame<Bytes>) {
        let mut frame = Some(frame);
        poll_fn(|_| self.between.poll_say(&mut frame)).await;
    }

    /// Waits for a slow reader.
    pub(super) async fn has_room(&self) {
        poll_fn(|_| self.between.poll_say(&mut None)).await;
    }

    pub(super) fn speech(&self) -> Speech {
        self.speech
    }

    async fn end(self, result: Result<(), Status>) {
        let last = match (self.speech, result) {
            (Speech::Grpc, result) => Frame::trailers(trailers(result.err().as_ref())),
            (Speech::Json, Ok(())) => return,
            (Speech::Json, Err(status)) => {
                let Status { code, message } = status;
                let http = code.as_http();
                // Some clients join all four to a text.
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
        self.say(last).await;
    }
}

/// A call, as its connection sees it.
pub(super) struct Call {
    /// None once it has ended.
    says: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    between: Arc<Channel>,
    /// Wakes the call, and so the connection.
    waker: Waker,
}

impl Call {
    pub(super) fn new<F: Future<Output = Result<(), Status>> + Send + 'static>(
        speech: Speech,
        call: impl FnOnce(Responses) -> F,
    ) -> Self {
        let between = Arc::new(Channel::default());
        // A new call was never polled, so it counts as woken.
        between.state().is_woken = true;
        let told = Responses { speech, between: between.clone() };
        let call = call(told.clone());
        Self {
            says: Some(Box::pin(async move { told.end(call.await).await })),
            waker: Waker::from(between.clone()),
            between,
        }
    }

    /// What the call says next; none when it has said everything.
    pub(super) fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Option<Frame<Bytes>>> {
        let mut state = self.between.state();
        if let Some(frame) = state.said.pop_front() {
            return Poll::Ready(Some(frame));
        }
        let Some(says) = &mut self.says else { return Poll::Ready(None) };
        if !state.waits.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            state.waits = Some(cx.waker().clone());
        }
        state.bytes = 0;
        let (is_full, is_woken) = (mem::take(&mut state.is_full), mem::take(&mut state.is_woken));
        drop(state);
        if !is_full && !is_woken {
            return Poll::Pending;
        }
        if says.as_mut().poll(&mut Context::from_waker(&self.waker)).is_ready() {
            self.says = None;
        }
        match self.between.state().said.pop_front() {
            None if self.says.is_some() => Poll::Pending,
            next => Poll::Ready(next),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::Notify;

    use super::*;

    fn next(call: &mut Call) -> Poll<Option<Frame<Bytes>>> {
        call.poll_next(&Context::from_waker(Waker::noop()))
    }

    #[test]
    fn a_call_is_asked_only_when_something_has_happened_to_it() {
        let shared = Arc::new((AtomicUsize::new(0), Notify::new()));
        let inner = shared.clone();
        let mut call = Call::new(Speech::Json, |told| async move {
            let (asked, happened) = &*inner;
            let mut says = Box::pin(async {
                for _ in 0..2 {
                    happened.notified().await;
                    told.pass_on(Bytes::from_static(b"news")).await;
                }
                Ok(())
            });
            poll_fn(|cx| {
                asked.fetch_add(1, Ordering::SeqCst);
                says.as_mut().poll(cx)
            })
            .await
        });
        let (asked, happened) = &*shared;
        for times in 1..=2 {
            assert!(next(&mut call).is_pending() && next(&mut call).is_pending());
            assert_eq!(asked.load(Ordering::SeqCst), times);
            happened.notify_one();
            assert!(matches!(next(&mut call), Poll::Ready(Some(_))));
        }
        assert!(matches!(next(&mut call), Poll::Ready(None)));
        assert_eq!(asked.load(Ordering::SeqCst), 3);
    }

    #[test]
    fn a_call_is_never_far_ahead_of_its_reader() {
        const LENGTH: usize = 1 << 10;
        let said = Arc::new(AtomicUsize::new(0));
        let inner = said.clone();
        let mut call = Call::new(Speech::Json, |told| async move {
            while inner.fetch_add(1, Ordering::SeqCst) < 1000 {
                told.pass_on(Bytes::from_static(&[0; LENGTH])).await;
            }
            Ok(())
        });
        let mut read = 0;
        while let Poll::Ready(Some(_)) = next(&mut call) {
            read += 1;
            assert!(said.load(Ordering::SeqCst) <= read + ENOUGH / LENGTH + 1);
        }
        assert_eq!(read, 1000);
    }
}
