//! An answer that is one JSON object a line, for as long as its connection lives.

use hyper::{Response, body::Bytes};
use serde_json::Value;
use tokio::sync::mpsc;

use super::body::{Body, streamed};

/// The content type of such an answer.
const LINES: &str = "application/x-ndjson";
/// Lines that wait for a reader who does not read; with more it counts as gone.
const UNREAD: usize = 64;

/// Lines to a reader who may be slow, or gone.
pub(super) struct Lines {
    sender: mpsc::Sender<Bytes>,
    waiting: Vec<u8>,
    overrun: bool,
}

impl Lines {
    /// The lines, and the answer that carries them.
    pub(super) fn begin() -> (Self, Response<Body>) {
        let (sender, response) = streamed(LINES);
        (Self { sender, waiting: Vec::new(), overrun: false }, response)
    }

    pub(super) fn say(&mut self, line: &Value) {
        self.waiting.extend_from_slice(format!("{line}\n").as_bytes());
        self.overrun |= self.waiting.len() > UNREAD * 256;
        self.flush();
    }

    fn flush(&mut self) {
        if let Ok(place) = self.sender.try_reserve() {
            place.send(std::mem::take(&mut self.waiting).into());
        }
    }

    /// Sends what waits. Ends when nobody reads any more. Cancel safe.
    pub(super) async fn gone(&mut self) {
        while !self.overrun {
            if self.waiting.is_empty() {
                return self.sender.closed().await;
            }
            match self.sender.reserve().await {
                Ok(place) => place.send(std::mem::take(&mut self.waiting).into()),
                Err(_) => return,
            }
        }
    }

    /// Sends what waits to a reader who is there.
    pub(super) async fn finish(mut self) {
        if !self.waiting.is_empty() {
            let _ = self.sender.send(std::mem::take(&mut self.waiting).into()).await;
        }
    }
}
