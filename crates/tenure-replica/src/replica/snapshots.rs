//! Snapshots of the ledger for log compaction: when to take them, and how they are sent.
//!
//! Encoding a hundred thousand elections takes longer than a heartbeat interval. The replica
//! therefore hands a copy of the ledger to the shell, continues, and receives the encoded snapshot
//! later.

use core::time::Duration;
use tenure_core::{Moment, NodeId, ledger::Ledger};

use super::{Now, Output, Replica};
use crate::{
    PeerBody, Snapshot, codec,
    raft::RaftMessage,
    transfer::{DecodedSnapshot, SnapshotChunk},
};

/// The first cluster version in which every node supports chunked snapshots.
pub(super) const CHUNKED_SNAPSHOT_VERSION: u16 = 2;

/// Log size that triggers a snapshot even if few entries were applied.
const SNAPSHOT_LOG_BYTES: usize = 8 << 20;
/// A state of this size is only snapshotted once the log has grown to `LOG_TO_STATE_RATIO` times
/// its size, so that snapshots cost little relative to the log.
const LARGE_STATE_BYTES: usize = 256 << 10;
const LOG_TO_STATE_RATIO: usize = 4;
/// Limit on the log that is kept in memory and replayed at startup, unless the state is even
/// larger.
const MAX_LOG_BYTES: usize = 32 << 20;

/// A snapshot that has not been encoded yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingSnapshot {
    /// The snapshot without its data.
    metadata: Snapshot,
    ledger: Ledger,
}

impl PendingSnapshot {
    /// Encodes the state. This can be slow, and is meant to run in the background.
    #[must_use]
    pub fn encode(self) -> Snapshot {
        let data = codec::encode_for(self.ledger.version(), &self.ledger).into();
        Snapshot { data, ..self.metadata }
    }
}

/// Decides when to take the next snapshot.
#[derive(Debug, Default)]
pub(super) struct SnapshotPolicy {
    /// Entries applied since the last snapshot was started.
    entries_since_snapshot: u64,
    /// Size of the last snapshot.
    bytes: usize,
    is_encoding: bool,
}

impl SnapshotPolicy {
    /// Called after loading a snapshot of this size.
    pub(super) fn reset(&mut self, bytes: usize) {
        (self.entries_since_snapshot, self.bytes) = (0, bytes);
    }

    pub(super) fn on_entry_applied(&mut self) {
        self.entries_since_snapshot += 1;
    }

    fn is_due(&self, log_bytes: usize, entry_threshold: u64, me: NodeId) -> bool {
        let is_log_large_enough =
            self.bytes < LARGE_STATE_BYTES || log_bytes >= self.log_size_threshold(me);
        is_log_large_enough
            && (log_bytes >= SNAPSHOT_LOG_BYTES || self.entries_since_snapshot >= entry_threshold)
    }

    /// The log size from which a large state is snapshotted. All nodes apply the same entries, so each adds
    /// between zero and four eighths, depending on its ID. Otherwise all voters would write a large snapshot
    /// at once, and commits would stall.
    fn log_size_threshold(&self, me: NodeId) -> usize {
        let base_threshold = (self.bytes * LOG_TO_STATE_RATIO).min(MAX_LOG_BYTES).max(self.bytes);
        base_threshold + base_threshold / 8 * usize::try_from(me.get() % 5).unwrap_or(0)
    }
}

impl Replica {
    /// Starts a snapshot if the log has grown enough or a follower needs one.
    pub(super) fn snapshot_if_due(&mut self) {
        let log_bytes = self.consensus.bytes_since_snapshot();
        let due = self.snapshots.is_due(log_bytes, self.config.snapshot_every, self.config.id);
        if self.snapshots.is_encoding || !(due || self.consensus.wants_snapshot()) {
            return;
        }
        let Some(metadata) = self.consensus.snapshot_metadata() else { return };
        self.snapshots.is_encoding = true;
        self.snapshots.entries_since_snapshot = 0;
        self.outputs.push_back(Output::Encode(Box::new(PendingSnapshot {
            metadata,
            ledger: self.ledger.clone(),
        })));
    }

    pub(super) fn on_encoded(&mut self, snapshot: Snapshot, now: Moment) {
        self.snapshots.is_encoding = false;
        // Keep the log for a follower that is still receiving an older snapshot.
        let timeout = 2 * self.chunk_timeout();
        let keep_after = self.transfers.needs_log_after(now, timeout);
        let bytes = snapshot.data.len();
        // At ten thousand entries per second, a slightly lagging follower catches up faster from
        // the log than from a large snapshot.
        let tail_bytes = if bytes < LARGE_STATE_BYTES { 0 } else { bytes / 4 };
        if self.consensus.offer_snapshot(snapshot, tail_bytes, keep_after) {
            self.snapshots.bytes = bytes;
        }
    }

    // Sending snapshots to followers

    /// Unacknowledged chunks are resent after this long.
    fn chunk_timeout(&self) -> Duration {
        self.config.election_timeout
    }

    pub(super) fn begin_transfer(&mut self, message: RaftMessage, now: Moment) {
        debug_assert!(message.snapshot_id().is_some(), "only a snapshot is sent in chunks");
        let to = message.to();
        if let Some(index) = self.transfers.begin(message, now) {
            self.consensus.on_snapshot_started(to, index);
        }
    }

    pub(super) fn send_chunks(&mut self, now: Now) {
        if self.transfers.next_deadline().is_none() {
            return;
        }
        let matched = |to, index| self.consensus.matched(to).is_none_or(|matched| matched >= index);
        self.transfers.remove_finished(matched);
        for (to, chunk) in self.transfers.poll_chunks(now.moment, self.chunk_timeout()) {
            self.send(to, PeerBody::Piece(chunk), now);
        }
    }

    pub(super) fn on_chunk(&mut self, from: NodeId, chunk: SnapshotChunk, now: Now) {
        let Some((ack, completed_transfer)) = self.transfers.on_chunk(from, chunk) else { return };
        self.send(from, PeerBody::Received(ack), now);
        if let Some(transfer) = completed_transfer {
            self.outputs.push_back(Output::Open(Box::new(transfer)));
        }
    }

    pub(super) fn on_decoded(&mut self, decoded: DecodedSnapshot, now: Now) {
        self.transfers.on_decoded();
        let DecodedSnapshot { message, ledger } = decoded;
        debug_assert!(message.snapshot_id().is_some(), "`on_chunk` accepts only snapshots");
        let Some(id) = message.snapshot_id() else { return };
        match ledger {
            Ok(ledger) => {
                self.decoded_snapshot = Some((id, ledger));
                self.on_message(message.from(), PeerBody::Raft(Box::new(message)), now);
            }
            Err(error) => self.stop_unreadable("snapshot", id.0, &error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates campaigns: 350-byte entries that each add 300 bytes of state. Returns the entry
    /// counts at which snapshots were taken.
    fn snapshots_of(me: u64, entries: usize) -> Vec<usize> {
        let me = NodeId::new(me).expect("not zero");
        let mut snapshots = SnapshotPolicy::default();
        let mut log = 0;
        let mut snapshot_points = Vec::new();
        for entry in 1..=entries {
            snapshots.on_entry_applied();
            log += 350;
            if snapshots.is_due(log, 4096, me) {
                snapshots.reset(entry * 300);
                snapshot_points.push(entry);
                log = 0;
            }
        }
        snapshot_points
    }

    #[test]
    fn large_snapshots_are_rare_and_staggered_across_voters() {
        let voters: Vec<_> = (1..=5).map(|me| snapshots_of(me, 500_000)).collect();
        assert!(voters.iter().all(|taken_at| taken_at.len() <= 5), "{voters:?}");
        // Skip the first snapshot, which is small.
        let mut taken_at: Vec<usize> =
            voters.iter().flat_map(|taken_at| &taken_at[1..]).copied().collect();
        taken_at.sort_unstable();
        let overlapping = taken_at.windows(3).filter(|three| three[2] - three[0] < 500).count();
        assert_eq!(overlapping, 0, "a majority at once: {taken_at:?}");
    }
}
