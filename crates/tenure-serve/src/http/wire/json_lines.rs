//! A streaming response with one JSON object per line.

use std::time::Duration;

use hyper::{Response, body::Bytes};
use serde_json::Value;
use tokio::sync::mpsc;

use super::body::{Body, streaming_response};

const CONTENT_TYPE: &str = "application/x-ndjson";
/// Maximum time between two writes to a stream. Clients and proxies close idle connections, commonly
/// after 30 or 60 seconds.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// A client that stops reading must not make the buffer grow without end. With this many unread
/// bytes, which is over 60 lines, it counts as disconnected.
const MAX_UNREAD_BYTES: usize = 16 << 10;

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

    /// Never waits: the line stays in the buffer if the client has not read the previous one.
    pub(crate) fn send(&mut self, line: &Value) {
        self.buffer.extend_from_slice(format!("{line}\n").as_bytes());
        self.has_overflowed |= self.buffer.len() > MAX_UNREAD_BYTES;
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
