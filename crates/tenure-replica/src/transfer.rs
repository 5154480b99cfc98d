//! Snapshots on their way to a follower: in pieces, each confirmed.
//!
//! A large state in one frame would hold up everything else that two nodes say to each other, and a
//! break would cost all of it. Few pieces are on their way at a time, and after a break the sender
//! goes on behind the last one that came. A follower that has them all decodes the state beside its
//! other work and only then shows the whole message to the Raft library.

use std::collections::BTreeMap;

use bytes::Bytes;
use core::time::Duration;
use serde::{Deserialize, Serialize};
use tenure_core::{Moment, NodeId, ledger::Ledger};

use crate::{
    codec::{self, DecodeError},
    raft::RaftMessage,
    status::Progress,
};

/// Pieces on their way at once.
const WINDOW: usize = 8;
/// No state is larger; what a damaged frame announces beyond it is dropped.
const LARGEST: u64 = 64 << 30;

/// Index and term of a snapshot.
type SnapshotId = (u64, u64);

/// A piece of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// The message that it belongs to, without the state.
    message: Box<RaftMessage>,
    /// Bytes of the whole state.
    total: u64,
    /// Where this piece begins.
    at: u64,
    bytes: Bytes,
}

/// How much of a snapshot has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Received {
    index: u64,
    term: u64,
    bytes: u64,
}

/// A whole snapshot that came in pieces, to be decoded.
#[derive(Debug, Clone, PartialEq)]
pub struct Parcel {
    message: RaftMessage,
    data: Bytes,
}

impl Parcel {
    /// Decodes the state, which may take long; nothing waits for it.
    #[must_use]
    pub fn open(self) -> Opened {
        let ledger = codec::decode(&self.data);
        let mut message = self.message;
        message.put_state(self.data);
        Opened { message, ledger }
    }
}

/// What was in a [`Parcel`].
#[derive(Debug, Clone, PartialEq)]
pub struct Opened {
    pub(crate) message: RaftMessage,
    pub(crate) ledger: Result<Ledger, DecodeError>,
}

#[derive(Debug)]
struct Outgoing {
    message: RaftMessage,
    id: SnapshotId,
    data: Bytes,
    /// The follower has said that it has so much.
    received: usize,
    sent: usize,
    /// When the follower last had more.
    moved: Moment,
    /// When what was not confirmed is sent again.
    again: Moment,
}

#[derive(Debug)]
struct Incoming {
    from: NodeId,
    id: SnapshotId,
    data: Vec<u8>,
    /// The snapshot's length in bytes, once it is complete and being decoded.
    complete: Option<u64>,
}

/// All snapshots on their way from and to one node.
#[derive(Debug)]
pub(crate) struct Transfers {
    piece: usize,
    outgoing: BTreeMap<NodeId, Outgoing>,
    incoming: Option<Incoming>,
}

impl Transfers {
    /// Pieces have so many bytes.
    pub(crate) fn new(piece: usize) -> Self {
        Self { piece: piece.max(1), outgoing: BTreeMap::new(), incoming: None }
    }

    // The sender

    /// Takes the library's message with a snapshot in. A snapshot that is under way to this
    /// follower already goes on, also when this one is newer: where the state is large and changes
    /// often, none would arrive otherwise. Gives the index of the one that is sent.
    pub(crate) fn begin(&mut self, mut message: RaftMessage, now: Moment) -> Option<u64> {
        let to = message.to();
        let id = message.snapshot_id()?;
        if let Some(known) = self.outgoing.get_mut(&to)
            && (known.id == id || known.received > 0)
        {
            known.message.follow_term_of(&message);
            // What was under way may be lost.
            (known.sent, known.again) = (known.received, now);
            return Some(known.id.0);
        }
        let data = message.take_state()?;
        let (received, sent) = (0, 0);
        let outgoing = Outgoing { message, id, data, received, sent, moved: now, again: now };
        self.outgoing.insert(to, outgoing);
        Some(id.0)
    }

    /// What is to be sent now. What was not confirmed for `patience` is sent again.
    pub(crate) fn due(&mut self, now: Moment, patience: Duration) -> Vec<(NodeId, Piece)> {
        let (size, mut due) = (self.piece, Vec::new());
        for (to, it) in &mut self.outgoing {
            let repeats = it.again <= now;
            if repeats {
                (it.sent, it.again) = (it.received, now + patience);
            }
            let end = (it.received + WINDOW * size).min(it.data.len());
            // A follower that has everything is asked now and then whether it still does.
            while it.sent < end || (repeats && due.last().is_none_or(|(last, _)| last != to)) {
                let next = (it.sent + size).min(it.data.len());
                let piece = Piece {
                    message: Box::new(it.message.clone()),
                    total: it.data.len() as u64,
                    at: it.sent as u64,
                    bytes: it.data.slice(it.sent..next),
                };
                due.push((*to, piece));
                it.sent = next;
            }
        }
        due
    }

    /// A follower has so much. Gives whether that is more than before.
    pub(crate) fn received(&mut self, from: NodeId, what: Received, now: Moment) -> bool {
        let Some(it) = self.outgoing.get_mut(&from) else { return false };
        let bytes = usize::try_from(what.bytes).unwrap_or(usize::MAX);
        if (what.index, what.term) != it.id || bytes > it.data.len() {
            return false;
        }
        let more = bytes > it.received;
        if more {
            it.moved = now;
        }
        // Less than before: it has begun anew.
        it.sent = if bytes < it.received { bytes } else { it.sent.max(bytes) };
        it.received = bytes;
        more
    }

    /// Forgets what has arrived, and followers that are no members any more.
    pub(crate) fn forget(&mut self, is_done: impl Fn(NodeId, u64) -> bool) {
        self.outgoing.retain(|to, it| !is_done(*to, it.id.0));
    }

    /// This node sends nothing any more.
    pub(crate) fn stop_sending(&mut self) {
        self.outgoing.clear();
    }

    /// The log behind the oldest snapshot that gets on must stay, or it would arrive in vain.
    pub(crate) fn needs_log_after(&self, now: Moment, patience: Duration) -> Option<u64> {
        let moving = self.outgoing.values().filter(|it| now.since(it.moved) < patience);
        moving.map(|it| it.id.0).min()
    }

    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.outgoing.values().map(|it| it.again).min()
    }

    pub(crate) fn progress(&self, to: NodeId) -> Option<Progress> {
        let it = self.outgoing.get(&to)?;
        Some(Progress { received: it.received as u64, total: it.data.len() as u64 })
    }

    // The receiver

    /// Takes a piece in; gives what to answer, and the whole once it is complete.
    pub(crate) fn take(
        &mut self,
        from: NodeId,
        piece: Piece,
    ) -> Option<(Received, Option<Parcel>)> {
        let Piece { message, total, at, bytes } = piece;
        let id @ (index, term) = message.snapshot_id().filter(|_| total <= LARGEST)?;
        let is_known = |it: &&mut Incoming| (it.from, it.id) == (from, id);
        if self.incoming.as_mut().as_ref().is_none_or(|it| !is_known(it)) {
            self.incoming = Some(Incoming { from, id, data: Vec::new(), complete: None });
        }
        let it = self.incoming.as_mut()?;
        let received = |bytes: u64| Received { index, term, bytes };
        if let Some(total) = it.complete {
            return Some((received(total), None));
        }
        // Only what follows: the rest is sent again.
        if at == it.data.len() as u64 && at + bytes.len() as u64 <= total {
            it.data.extend_from_slice(&bytes);
        }
        let has = it.data.len() as u64;
        let whole = (has == total).then(|| {
            it.complete = Some(total);
            Parcel { message: *message, data: std::mem::take(&mut it.data).into() }
        });
        Some((received(has), whole))
    }

    /// What was complete has been looked at.
    pub(crate) fn opened(&mut self) {
        self.incoming.take_if(|it| it.complete.is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Membership, Snapshot};

    const PATIENCE: Duration = Duration::from_millis(100);

    fn id(number: u64) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    fn message(index: u64, bytes: &[u8]) -> RaftMessage {
        let membership = Membership { voters: vec![id(1), id(2)], learners: Vec::new() };
        let data = Bytes::copy_from_slice(bytes);
        RaftMessage::of_snapshot(id(1), id(2), 3, Snapshot { index, term: 2, membership, data })
    }

    /// Carries pieces over until nothing is due, without those that `lost` names by their number.
    fn carry(
        sender: &mut Transfers,
        receiver: &mut Transfers,
        now: Moment,
        lost: &[usize],
    ) -> (usize, Option<Parcel>) {
        let (mut carried, mut whole) = (0, None);
        loop {
            let due = sender.due(now, PATIENCE);
            if due.is_empty() {
                return (carried, whole);
            }
            for (to, piece) in due {
                carried += 1;
                if !lost.contains(&carried) {
                    let (received, parcel) = receiver.take(id(1), piece).expect("a snapshot");
                    sender.received(to, received, now);
                    whole = whole.or(parcel);
                }
            }
        }
    }

    #[test]
    fn a_snapshot_goes_on_behind_what_has_arrived() {
        let state: Vec<u8> = (0..=255).collect();
        let (mut sender, mut receiver) = (Transfers::new(10), Transfers::new(10));
        let mut now = Moment::from_nanos(1);
        assert_eq!(sender.begin(message(7, &state), now), Some(7));
        let (carried, whole) = carry(&mut sender, &mut receiver, now, &[13]);
        assert!(whole.is_none() && carried < 26, "{carried}");
        let progress = Progress { received: 120, total: 256 };
        assert_eq!(sender.progress(id(2)), Some(progress));
        assert_eq!(sender.needs_log_after(now, PATIENCE), Some(7));

        // The connection broke. A newer snapshot does not make the first part worthless.
        now = now + PATIENCE / 2;
        assert_eq!(sender.begin(message(9, &[1; 300]), now), Some(7));
        let (carried, whole) = carry(&mut sender, &mut receiver, now, &[]);
        let parcel = whole.expect("the rest has come");
        assert_eq!((carried, &parcel.data[..]), (14, &state[..]));
        assert_eq!(parcel.message.snapshot_id(), Some((7, 2)));

        // While it is being decoded, nothing is sent twice but the question whether it has come.
        now = now + PATIENCE;
        assert_eq!(carry(&mut sender, &mut receiver, now, &[]).0, 1);
        // A follower that has lost it gets it from the beginning.
        now = now + PATIENCE;
        let (carried, whole) = carry(&mut sender, &mut Transfers::new(10), now, &[]);
        assert!(carried >= 26 && whole.is_some_and(|it| it.data == parcel.data), "{carried}");
        sender.forget(|to, index| (to, index) == (id(2), 7));
        assert_eq!(sender.next_deadline(), None);
    }
}
