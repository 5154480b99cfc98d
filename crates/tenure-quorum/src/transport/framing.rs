//! Length-prefixed messages over any byte stream.
//!
//! A message is a big-endian `u32` length and that many bytes of [`tenure_replica::encode`].
//! The length is checked against the limit before anything is allocated, and the buffer grows only
//! as bytes arrive, so a bogus length prefix costs no memory.

use std::{io, sync::Arc, time::Duration};

use serde::{Serialize, de::DeserializeOwned};
use tenure_replica::{DEFAULT_BUFFER_CAPACITY, DecodeError, decode, encode_into};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::{Instant, timeout_at},
};

use crate::wire::MAGIC;

/// Size of the length prefix.
const PREFIX_LEN: usize = 4;
/// The minimum read size, and the buffer that an idle connection keeps.
const MIN_READ_SIZE: usize = 4 << 10;
/// The maximum that the buffer is grown by for one read.
const MAX_READ_SIZE: usize = 64 << 10;

/// Why a message could not be read. The connection is unusable afterwards.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The connection broke.
    #[error("connection error: {0}")]
    Io(#[from] io::Error),
    /// The connection ended in the middle of a message.
    #[error("the connection ended in the middle of a message")]
    Truncated,
    /// The first bytes are not those of this protocol.
    #[error("this is not the tenure protocol (the first bytes are {0:02x?})")]
    Foreign([u8; 4]),
    /// The length prefix exceeds the limit.
    #[error("a message of {length} bytes was announced, at most {max} are allowed{}", http_hint(*.length))]
    Oversized {
        /// Bytes announced.
        length: u32,
        /// Bytes allowed.
        max: u32,
    },
    /// The message cannot be decoded as the expected type.
    #[error(transparent)]
    Undecodable(#[from] DecodeError),
    /// The read timed out.
    #[error("read timed out after {0:?}")]
    Slow(Duration),
}

/// An HTTP response starts with "HTTP", which is read as a frame length.
fn http_hint(length: u32) -> &'static str {
    if length.to_be_bytes().ends_with(b"HTTP") {
        "; this is an HTTP port: give the node's cluster port, which is 7400 by default"
    } else {
        ""
    }
}

/// How long to wait for a message.
#[derive(Debug, Clone, Copy)]
pub enum ReadTimeout {
    /// No limit for the first byte, then this limit for the whole message. Protects against peers
    /// that trickle bytes.
    Whole(Duration),
    /// An idle timeout for each read, including the first. For peers that send regularly and may
    /// send large messages.
    Piece(Duration),
}

/// An encoded message with its length prefix. Cheap to clone, so it is encoded once for many
/// receivers.
#[derive(Debug, Clone)]
pub struct Packet {
    bytes: Arc<Vec<u8>>,
}

impl Packet {
    /// Encodes a message.
    ///
    /// # Errors
    /// [`FrameError::Oversized`] when it is longer than `max` bytes; nothing was sent.
    pub fn new<T: Serialize>(message: &T, max: u32) -> Result<Self, FrameError> {
        let mut bytes = Vec::with_capacity(DEFAULT_BUFFER_CAPACITY);
        bytes.extend([0; PREFIX_LEN]);
        encode_into(message, &mut bytes);
        let length = u32::try_from(bytes.len() - PREFIX_LEN).unwrap_or(u32::MAX);
        if length > max {
            return Err(FrameError::Oversized { length, max });
        }
        bytes[..PREFIX_LEN].copy_from_slice(&length.to_be_bytes());
        Ok(Self { bytes: Arc::new(bytes) })
    }

    /// Bytes on the wire, length included.
    #[must_use]
    pub fn wire_len(&self) -> usize {
        self.bytes.len()
    }

    /// What is left to write after `written` bytes.
    pub(crate) fn remaining(&self, written: usize) -> &[u8] {
        &self.bytes[written..]
    }
}

/// Writes one message. Not cancel safe: dropping the future may leave a partial message, which
/// makes the connection unusable.
///
/// # Errors
/// Whatever the stream reports.
pub async fn write_packet<W: AsyncWrite + Unpin>(
    writer: &mut W,
    packet: &Packet,
) -> io::Result<()> {
    writer.write_all(&packet.bytes).await?;
    writer.flush().await
}

/// Reads messages from a byte stream.
#[derive(Debug)]
pub struct FrameReader<R> {
    source: R,
    buffer: Vec<u8>,
    /// Bytes of `buffer` that were consumed.
    consumed: usize,
    max_len: u32,
    timeout: ReadTimeout,
    /// The deadline for completing the current message.
    deadline: Option<Instant>,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Reads messages of at most `max` bytes.
    pub fn new(source: R, max: u32, timeout: ReadTimeout) -> Self {
        Self { source, buffer: Vec::new(), consumed: 0, max_len: max, timeout, deadline: None }
    }

    /// Changes the size limit and the timeout.
    pub fn set_limits(&mut self, max: u32, timeout: ReadTimeout) {
        (self.max_len, self.timeout) = (max, timeout);
    }

    /// Reads the protocol's magic bytes. Returns false on EOF before the first byte. Cancel safe.
    ///
    /// # Errors
    /// [`FrameError::Foreign`] as soon as a byte differs, and what the stream reports.
    pub async fn magic(&mut self) -> Result<bool, FrameError> {
        loop {
            let received = &self.buffer[self.consumed..];
            let compared_len = received.len().min(MAGIC.len());
            if received[..compared_len] != MAGIC[..compared_len] {
                let mut first_bytes = [0; 4];
                first_bytes[..compared_len].copy_from_slice(&received[..compared_len]);
                return Err(FrameError::Foreign(first_bytes));
            }
            if compared_len == MAGIC.len() {
                self.consume(MAGIC.len());
                return Ok(true);
            }
            if self.fill(MAGIC.len()).await? == 0 {
                return if compared_len == 0 { Ok(false) } else { Err(FrameError::Truncated) };
            }
        }
    }

    /// Returns the next message and its length, or `None` on EOF between messages. Cancel safe:
    /// partial data stays buffered.
    ///
    /// # Errors
    /// [`FrameError`]; the connection must be closed then.
    pub async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<(T, usize)>, FrameError> {
        loop {
            let missing_bytes = match self.message_len()? {
                Some(length) if self.available() >= PREFIX_LEN + length => {
                    let body_start = self.consumed + PREFIX_LEN;
                    let message = decode(&self.buffer[body_start..body_start + length])?;
                    self.consume(PREFIX_LEN + length);
                    return Ok(Some((message, length)));
                }
                Some(length) => PREFIX_LEN + length - self.available(),
                None => PREFIX_LEN - self.available(),
            };
            if self.fill(missing_bytes).await? == 0 {
                return if self.is_at_boundary() { Ok(None) } else { Err(FrameError::Truncated) };
            }
        }
    }

    /// Whether no partial message is buffered. If so, reading may continue after
    /// [`FrameError::Slow`].
    pub(crate) fn is_at_boundary(&self) -> bool {
        self.available() == 0
    }

    #[cfg(test)]
    pub(crate) fn capacity(&self) -> usize {
        self.buffer.capacity()
    }

    /// Number of buffered bytes that have not been consumed.
    pub(crate) fn available(&self) -> usize {
        self.buffer.len() - self.consumed
    }

    /// Length of the current message, once its prefix has arrived.
    fn message_len(&self) -> Result<Option<usize>, FrameError> {
        let Some(prefix) = self.buffer[self.consumed..].first_chunk::<PREFIX_LEN>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*prefix);
        if length > self.max_len {
            return Err(FrameError::Oversized { length, max: self.max_len });
        }
        Ok(Some(length as usize))
    }

    async fn fill(&mut self, missing_bytes: usize) -> Result<usize, FrameError> {
        if self.consumed > 0 {
            self.buffer.drain(..self.consumed);
            self.consumed = 0;
        }
        self.buffer.reserve(missing_bytes.clamp(MIN_READ_SIZE, MAX_READ_SIZE));
        let (deadline, timeout) = match self.timeout {
            ReadTimeout::Whole(_) if self.buffer.is_empty() => {
                return Ok(self.source.read_buf(&mut self.buffer).await?);
            }
            ReadTimeout::Whole(total) => {
                (*self.deadline.get_or_insert_with(|| Instant::now() + total), total)
            }
            ReadTimeout::Piece(idle) => (Instant::now() + idle, idle),
        };
        match timeout_at(deadline, self.source.read_buf(&mut self.buffer)).await {
            Ok(read) => Ok(read?),
            Err(_) => Err(FrameError::Slow(timeout)),
        }
    }

    fn consume(&mut self, bytes: usize) {
        self.consumed += bytes;
        self.deadline = None;
        if self.consumed == self.buffer.len() {
            self.buffer.clear();
            self.consumed = 0;
            self.buffer.shrink_to(MAX_READ_SIZE);
        }
    }
}
