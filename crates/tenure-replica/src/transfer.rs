//! Chunked snapshot transfer to followers, with acknowledgements.
//!
//! A large state in one frame would block all other traffic between two nodes, and a disconnect
//! would lose all of it. Only a few chunks are in flight at a time, and after a disconnect the
//! sender resumes after the last acknowledged one. A follower that has all chunks decodes the state
//! in the background, and only then passes the whole message to the Raft library.

use std::collections::BTreeMap;

use bytes::Bytes;
use core::time::Duration;
use serde::{Deserialize, Serialize};
use tenure_core::{Moment, NodeId, ledger::Ledger};

use crate::{
    codec::{self, DecodeError},
    raft::RaftMessage,
    status::SnapshotProgress,
};

const MAX_CHUNKS_IN_FLIGHT: usize = 8;
/// A chunk that declares a larger total size is corrupt, and is dropped.
const MAX_SNAPSHOT_BYTES: u64 = 64 << 30;

/// Index and term of a snapshot.
type SnapshotId = (u64, u64);

/// A chunk of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotChunk {
    /// The Raft message that the chunk belongs to, without the snapshot data.
    message: Box<RaftMessage>,
    /// The total size of the snapshot data.
    total: u64,
    /// The offset of this chunk.
    at: u64,
    bytes: Bytes,
}

/// Acknowledges the bytes of a snapshot that were received so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotAck {
    index: u64,
    term: u64,
    bytes: u64,
}

/// A fully received snapshot that has not been decoded yet.
#[derive(Debug, Clone, PartialEq)]
pub struct SnapshotTransfer {
    message: RaftMessage,
    data: Bytes,
}

impl SnapshotTransfer {
    /// Decodes the state. This can be slow, and is meant to run in the background.
    #[must_use]
    pub fn open(self) -> DecodedSnapshot {
        let ledger = codec::decode(&self.data);
        let mut message = self.message;
        message.set_snapshot_data(self.data);
        DecodedSnapshot { message, ledger }
    }
}

/// The result of decoding a [`SnapshotTransfer`].
#[derive(Debug, Clone, PartialEq)]
pub struct DecodedSnapshot {
    pub(crate) message: RaftMessage,
    pub(crate) ledger: Result<Ledger, DecodeError>,
}

#[derive(Debug)]
struct OutgoingTransfer {
    message: RaftMessage,
    id: SnapshotId,
    data: Bytes,
    /// Bytes that the follower has acknowledged.
    acked_bytes: usize,
    sent_bytes: usize,
    /// When the follower last acknowledged new bytes.
    last_progress_at: Moment,
    /// When to resend unacknowledged chunks.
    retry_at: Moment,
}

#[derive(Debug)]
struct IncomingTransfer {
    from: NodeId,
    id: SnapshotId,
    data: Vec<u8>,
    /// The snapshot's length in bytes, once it is complete and being decoded.
    completed_len: Option<u64>,
}

/// All of one node's outgoing and incoming snapshot transfers.
#[derive(Debug)]
pub(crate) struct Transfers {
    chunk_size: usize,
    outgoing: BTreeMap<NodeId, OutgoingTransfer>,
    incoming: Option<IncomingTransfer>,
}

impl Transfers {
    pub(crate) fn new(chunk_size: usize) -> Self {
        Self { chunk_size: chunk_size.max(1), outgoing: BTreeMap::new(), incoming: None }
    }

    // The sender

    /// Starts a transfer for the library's snapshot message, and returns the index of the snapshot
    /// being sent. A transfer in progress to this follower continues even if this snapshot is
    /// newer: with a large, frequently changing state, none would ever complete otherwise.
    pub(crate) fn begin(&mut self, mut message: RaftMessage, now: Moment) -> Option<u64> {
        let to = message.to();
        let id = message.snapshot_id()?;
        if let Some(existing) = self.outgoing.get_mut(&to)
            && (existing.id == id || existing.acked_bytes > 0)
        {
            existing.message.update_term_from(&message);
            // Chunks in flight may have been lost.
            (existing.sent_bytes, existing.retry_at) = (existing.acked_bytes, now);
            return Some(existing.id.0);
        }
        let data = message.take_snapshot_data()?;
        let acked_bytes = 0;
        let sent_bytes = 0;
        let outgoing = OutgoingTransfer {
            message,
            id,
            data,
            acked_bytes,
            sent_bytes,
            last_progress_at: now,
            retry_at: now,
        };
        self.outgoing.insert(to, outgoing);
        Some(id.0)
    }

    /// Returns the chunks to send now. Resends chunks that are unacknowledged after `timeout`.
    pub(crate) fn poll_chunks(
        &mut self,
        now: Moment,
        timeout: Duration,
    ) -> Vec<(NodeId, SnapshotChunk)> {
        let size = self.chunk_size;
        let mut due = Vec::new();
        for (to, transfer) in &mut self.outgoing {
            let is_retry = transfer.retry_at <= now;
            if is_retry {
                (transfer.sent_bytes, transfer.retry_at) = (transfer.acked_bytes, now + timeout);
            }
            debug_assert!(
                transfer.acked_bytes <= transfer.sent_bytes
                    && transfer.sent_bytes <= transfer.data.len(),
                "`on_ack` keeps both offsets within the snapshot"
            );
            let end = (transfer.acked_bytes + MAX_CHUNKS_IN_FLIGHT * size).min(transfer.data.len());
            // Fill the window. A retry always sends at least one chunk, which is empty if the follower has
            // acknowledged everything: its response shows whether it has lost the data.
            while transfer.sent_bytes < end
                || (is_retry && due.last().is_none_or(|(last, _)| last != to))
            {
                let chunk_end = (transfer.sent_bytes + size).min(transfer.data.len());
                let chunk = SnapshotChunk {
                    message: Box::new(transfer.message.clone()),
                    total: transfer.data.len() as u64,
                    at: transfer.sent_bytes as u64,
                    bytes: transfer.data.slice(transfer.sent_bytes..chunk_end),
                };
                due.push((*to, chunk));
                transfer.sent_bytes = chunk_end;
            }
        }
        due
    }

    /// Records an acknowledgement. Returns whether it covers new bytes.
    pub(crate) fn on_ack(&mut self, from: NodeId, ack: SnapshotAck, now: Moment) -> bool {
        let Some(transfer) = self.outgoing.get_mut(&from) else { return false };
        let bytes = usize::try_from(ack.bytes).unwrap_or(usize::MAX);
        if (ack.index, ack.term) != transfer.id || bytes > transfer.data.len() {
            return false;
        }
        let made_progress = bytes > transfer.acked_bytes;
        if made_progress {
            transfer.last_progress_at = now;
        }
        // Fewer bytes than before means that the follower started over.
        transfer.sent_bytes =
            if bytes < transfer.acked_bytes { bytes } else { transfer.sent_bytes.max(bytes) };
        transfer.acked_bytes = bytes;
        made_progress
    }

    /// Drops transfers that are complete or whose follower is no longer a member.
    pub(crate) fn remove_finished(&mut self, is_done: impl Fn(NodeId, u64) -> bool) {
        self.outgoing.retain(|to, transfer| !is_done(*to, transfer.id.0));
    }

    pub(crate) fn stop_sending(&mut self) {
        self.outgoing.clear();
    }

    /// Returns the index of the oldest snapshot whose transfer is making progress. The log after it
    /// must be kept, or the follower could not catch up.
    pub(crate) fn needs_log_after(&self, now: Moment, timeout: Duration) -> Option<u64> {
        let active = self
            .outgoing
            .values()
            .filter(|transfer| now.since(transfer.last_progress_at) < timeout);
        active.map(|transfer| transfer.id.0).min()
    }

    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.outgoing.values().map(|transfer| transfer.retry_at).min()
    }

    pub(crate) fn progress(&self, to: NodeId) -> Option<SnapshotProgress> {
        let transfer = self.outgoing.get(&to)?;
        Some(SnapshotProgress {
            received: transfer.acked_bytes as u64,
            total: transfer.data.len() as u64,
        })
    }

    // The receiver

    /// Stores a chunk. Returns the acknowledgement, and the snapshot once it is complete.
    pub(crate) fn on_chunk(
        &mut self,
        from: NodeId,
        chunk: SnapshotChunk,
    ) -> Option<(SnapshotAck, Option<SnapshotTransfer>)> {
        let SnapshotChunk { message, total, at, bytes } = chunk;
        let id @ (index, term) = message.snapshot_id().filter(|_| total <= MAX_SNAPSHOT_BYTES)?;
        let is_known =
            |transfer: &&mut IncomingTransfer| (transfer.from, transfer.id) == (from, id);
        if self.incoming.as_mut().as_ref().is_none_or(|transfer| !is_known(transfer)) {
            self.incoming =
                Some(IncomingTransfer { from, id, data: Vec::new(), completed_len: None });
        }
        let transfer = self.incoming.as_mut()?;
        let ack_for = |bytes: u64| SnapshotAck { index, term, bytes };
        if let Some(total) = transfer.completed_len {
            return Some((ack_for(total), None));
        }
        // Accept only the next chunk in order. The sender resends the others.
        if at == transfer.data.len() as u64 && at + bytes.len() as u64 <= total {
            transfer.data.extend_from_slice(&bytes);
        }
        let received_bytes = transfer.data.len() as u64;
        let complete = (received_bytes == total).then(|| {
            transfer.completed_len = Some(total);
            SnapshotTransfer { message: *message, data: std::mem::take(&mut transfer.data).into() }
        });
        Some((ack_for(received_bytes), complete))
    }

    /// Drops the completed transfer after it was decoded.
    pub(crate) fn on_decoded(&mut self) {
        self.incoming.take_if(|transfer| transfer.completed_len.is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Membership, Snapshot};

    const TIMEOUT: Duration = Duration::from_millis(100);

    fn id(number: u64) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    fn message(index: u64, bytes: &[u8]) -> RaftMessage {
        let membership = Membership { voters: vec![id(1), id(2)], learners: Vec::new() };
        let data = Bytes::copy_from_slice(bytes);
        RaftMessage::with_snapshot(id(1), id(2), 3, Snapshot { index, term: 2, membership, data })
    }

    /// Delivers chunks until none is due, dropping those whose sequence number is in `lost`.
    fn deliver(
        sender: &mut Transfers,
        receiver: &mut Transfers,
        now: Moment,
        lost: &[usize],
    ) -> (usize, Option<SnapshotTransfer>) {
        let mut delivered = 0;
        let mut complete = None;
        loop {
            let due = sender.poll_chunks(now, TIMEOUT);
            if due.is_empty() {
                return (delivered, complete);
            }
            for (to, chunk) in due {
                delivered += 1;
                if !lost.contains(&delivered) {
                    let (ack, assembled) = receiver.on_chunk(id(1), chunk).expect("a snapshot");
                    sender.on_ack(to, ack, now);
                    complete = complete.or(assembled);
                }
            }
        }
    }

    #[test]
    fn transfer_resumes_after_the_last_acknowledged_chunk() {
        let state: Vec<u8> = (0..=255).collect();
        let mut sender = Transfers::new(10);
        let mut receiver = Transfers::new(10);
        let mut now = Moment::from_nanos(1);
        assert_eq!(sender.begin(message(7, &state), now), Some(7));
        let (delivered, complete) = deliver(&mut sender, &mut receiver, now, &[13]);
        assert!(complete.is_none() && delivered < 26, "{delivered}");
        let progress = SnapshotProgress { received: 120, total: 256 };
        assert_eq!(sender.progress(id(2)), Some(progress));
        assert_eq!(sender.needs_log_after(now, TIMEOUT), Some(7));

        // After a disconnect the transfer resumes, even though there is a newer snapshot.
        now = now + TIMEOUT / 2;
        assert_eq!(sender.begin(message(9, &[1; 300]), now), Some(7));
        let (delivered, complete) = deliver(&mut sender, &mut receiver, now, &[]);
        let assembled = complete.expect("the transfer is complete");
        assert_eq!((delivered, &assembled.data[..]), (14, &state[..]));
        assert_eq!(assembled.message.snapshot_id(), Some((7, 2)));

        // While the follower decodes it, only a probe is sent.
        now = now + TIMEOUT;
        assert_eq!(deliver(&mut sender, &mut receiver, now, &[]).0, 1);
        // A follower that lost the data gets it from the start.
        now = now + TIMEOUT;
        let (delivered, complete) = deliver(&mut sender, &mut Transfers::new(10), now, &[]);
        assert!(
            delivered >= 26 && complete.is_some_and(|transfer| transfer.data == assembled.data),
            "{delivered}"
        );
        sender.remove_finished(|to, index| (to, index) == (id(2), 7));
        assert_eq!(sender.next_deadline(), None);
    }
}
