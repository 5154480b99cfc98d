//! A streaming response with one JSON object per line.

// On the node's machine, a client can compare the events' `until_uptime` with `/proc/uptime`
// instead of asking for `valid_ms`, unless its container has its own uptime.

use hyper::{Response, body::Bytes};
use serde_json::Value;
use tokio::sync::mpsc;

use crate::http::wire::body::{Body, streaming_response};

const CONTENT_TYPE: &str = "application/x-ndjson";
/// A client with more than about this many unread lines counts as disconnected.
const MAX_UNREAD_LINES: usize = 64;

/// Buffers lines for a client that may be slow or disconnected.
pub(crate) struct JsonLinesWriter {
    sender: mpsc::Sender<Bytes>,
    buffer: Vec<u8>,
    has_overflowed: bool,
}

impl JsonLinesWriter {
    /// Returns the writer and the response that it feeds.
    pub(crate) fn new() -> (Self, Response<Body>) {
        let (sender, response) = streaming_response(CONTENT_TYPE);
        (Self { sender, buffer: Vec::new(), has_overflowed: false }, response)
    }

    pub(crate) fn send(&mut self, line: &Value) {
        self.buffer.extend_from_slice(format!("{line}\n").as_bytes());
        self.has_overflowed |= self.buffer.len() > MAX_UNREAD_LINES * 256;
        self.flush();
    }

    fn flush(&mut self) {
        if let Ok(permit) = self.sender.try_reserve() {
            permit.send(std::mem::take(&mut self.buffer).into());
        }
    }

    /// Flushes the buffer, and returns when the client has disconnected. Cancel safe.
    pub(crate) async fn wait_for_disconnect(&mut self) {
        while !self.has_overflowed {
            if self.buffer.is_empty() {
                return self.sender.closed().await;
            }
            match self.sender.reserve().await {
                Ok(permit) => permit.send(std::mem::take(&mut self.buffer).into()),
                Err(_) => return,
            }
        }
    }

    /// Flushes the buffer, if the client is still connected.
    pub(crate) async fn finish(mut self) {
        if !self.buffer.is_empty() {
            let _ = self.sender.send(std::mem::take(&mut self.buffer).into()).await;
        }
    }
}
