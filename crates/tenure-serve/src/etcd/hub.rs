//! Follows record changes with a single request to the node, and fans them out to all watches.
//!
//! The hub keeps the latest changes in a *backlog*, from which each watch reads at its own position. A
//! position is a revision, or the *sequence number* of a change: one revision can have several changes. A
//! watch learns of new changes in three ways:
//!
//! - A change wakes the watches on its key.
//! - A watch that is up to date is *parked*. A thousand may wait for the same change, so a change that
//!   arrives on its own is written directly to their clients, without waking them.
//! - Whenever a quarter of the backlog is new, all watches are woken, so that an idle one never falls behind
//!   the backlog. That is a *wake round*.
//!
//! **Invariant:** a slow watch does not affect others. It keeps its own position, and fetches changes that
//! have left the backlog from the node, which may report them as compacted.

mod subscriptions;

use std::{
    collections::{BTreeMap, VecDeque},
    future::poll_fn,
    sync::Arc,
    time::Duration,
};

use hyper::body::Bytes;
use parking_lot::Mutex;
use tenure_core::{
    Revision,
    ledger::records::{
        Blob, Change, ChangeBatch, ChangeCursor, Compacted, KeyRange, Query, RangeEnd, Record,
    },
};
use tenure_quorum::{
    client::{Client, ClientError},
    wire::{ClientRequest, RecordsReply, RecordsRequest, RecordsResult, Reply},
};
use tokio::{sync::watch, time::sleep};

use subscriptions::{DirectDelivery, Subscriptions};
pub(super) use subscriptions::{Subscription, WakeupQueue, WatchPosition, WatchSink};

/// Encodes a change for one watch, given the Raft term and the revision up to which the hub has
/// received all changes.
pub(super) type Encoder<'a> =
    &'a (dyn Fn(&WatchSink, &Arc<Change>, u64, Revision) -> Bytes + Send + Sync);

/// Maximum number of changes in the backlog.
const MAX_BACKLOG_CHANGES: usize = 4096;
/// Maximum size of the backlog, in bytes.
const MAX_BACKLOG_BYTES: usize = 8 << 20;
/// All watches are woken when the number of new changes (first value) or their size in bytes
/// (second value) reaches this threshold.
const WAKE_ALL_THRESHOLD: (usize, usize) = (MAX_BACKLOG_CHANGES / 4, MAX_BACKLOG_BYTES / 4);
/// Approximate size limit of one batch. Most client libraries reject a 4 MB message, and would then
/// request the same batch again.
pub(super) const MAX_BATCH_BYTES: usize = 1 << 20;
/// Delay before retrying a failed request to the node.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The ledger's position, as last reported to this port.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// All record changes up to this revision have been received.
    pub(super) revision: Revision,
    pub(super) term: u64,
    /// The sequence number of the next record change.
    pub(super) next_sequence: u64,
}

#[derive(Debug, Default)]
struct Backlog {
    /// The most recent changes, up to [`Progress::next_sequence`].
    changes: VecDeque<Arc<Change>>,
    bytes: usize,
    progress: Progress,
    /// The backlog is complete from this revision on.
    complete_from: Revision,
    subscriptions: Subscriptions,
    /// Number and size of the changes since all watches were last woken.
    changes_since_wake_all: (usize, usize),
    /// How many times all watches have been woken.
    wake_round: u64,
}

/// The backlog of recent changes, and the subscriptions that wait for more.
#[derive(Debug)]
pub(super) struct WatchHub {
    backlog: Mutex<Backlog>,
    progress_tx: watch::Sender<Progress>,
}

/// The next changes for one watch.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) changes: Vec<Arc<Change>>,
    /// All changes up to this revision have now been returned.
    pub(super) complete_until: Revision,
    /// The position from which to read the next batch.
    pub(super) next_position: ChangeCursor,
    /// More changes may already be available.
    pub(super) has_more: bool,
    /// How many times all watches had been woken when the batch was read.
    pub(super) wake_round: u64,
}

impl WatchHub {
    pub(super) fn new() -> Self {
        Self { backlog: Mutex::default(), progress_tx: watch::Sender::new(Progress::default()) }
    }

    pub(super) fn progress(&self) -> Progress {
        *self.progress_tx.borrow()
    }

    /// Waits for the node's first progress report.
    pub(super) async fn wait_until_ready(&self) {
        // The sender lives as long as `self`.
        let _ = self.progress_tx.subscribe().wait_for(|progress| progress.revision.get() > 0).await;
    }

    /// Waits until all changes before this sequence number have been received.
    pub(super) async fn wait_for_change(&self, next_sequence: u64) {
        let _ = self
            .progress_tx
            .subscribe()
            .wait_for(|progress| progress.next_sequence >= next_sequence)
            .await;
    }

    /// Follows the node's changes until the node stops.
    pub(super) async fn follow(&self, client: &Client, encode: Encoder<'_>) {
        let mut since = None;
        loop {
            let request = match since {
                Some(since) => RecordsRequest::Follow { since, keys: None },
                // Every reply carries the current position. `Leases` is requested only for that.
                None => RecordsRequest::Leases,
            };
            match request_records(client, request).await {
                Ok(reply) => since = Some(self.apply_reply(reply, encode)),
                Err(ClientError::Stopped) => return,
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Appends the reply's changes to the backlog, trims that, and wakes the watches. Returns the position
    /// for the next request.
    fn apply_reply(&self, reply: RecordsReply, encode: Encoder<'_>) -> ChangeCursor {
        let RecordsReply { revision, next, term, answer, .. } = reply;
        let mut backlog = self.backlog.lock();
        let mut changed_keys = Vec::new();
        // `is_complete` says that the node has no further changes beyond this reply.
        let (next, is_complete) = match answer {
            RecordsResult::Changed(ChangeBatch { changes, next: batch_end }) => {
                for change in changes {
                    let bytes = change.bytes();
                    backlog.bytes += bytes;
                    backlog.changes_since_wake_all = (
                        backlog.changes_since_wake_all.0 + 1,
                        backlog.changes_since_wake_all.1 + bytes,
                    );
                    changed_keys.push(change.key.clone());
                    backlog.changes.push_back(Arc::new(change));
                }
                (batch_end, batch_end == next)
            }
            // The first reply, or this port has missed changes. Start an empty backlog, and set the counters
            // to the threshold so that all watches are woken below.
            _ => {
                backlog.changes.clear();
                (backlog.bytes, backlog.changes_since_wake_all) = (0, WAKE_ALL_THRESHOLD);
                backlog.complete_from = Revision::new(revision.get() + 1);
                (next, true)
            }
        };
        // If more changes remain to be fetched, the backlog is complete only up to this revision.
        let last_revision = backlog.changes.back().map(|change| change.revision);
        // Keep the changes since the last wake-all: idle watches have not read them yet, and would
        // be cancelled if the node had compacted them too.
        while backlog.changes.len() > backlog.changes_since_wake_all.0
            && (backlog.changes.len() > MAX_BACKLOG_CHANGES || backlog.bytes > MAX_BACKLOG_BYTES)
        {
            // Keep all changes of the last revision, however many: every watch is about to read
            // them, and would otherwise fetch them from the node.
            let is_older = |change: &mut Arc<Change>| Some(change.revision) != last_revision;
            let Some(change) = backlog.changes.pop_front_if(is_older) else { break };
            backlog.bytes -= change.bytes();
            backlog.complete_from = Revision::new(change.revision.get() + 1);
        }
        let revision = if is_complete { revision } else { last_revision.unwrap_or_default() };
        let progress = Progress {
            revision: revision.max(backlog.progress.revision),
            term: term.max(backlog.progress.term),
            next_sequence: next,
        };
        backlog.progress = progress;
        if backlog.changes_since_wake_all.0 >= WAKE_ALL_THRESHOLD.0
            || backlog.changes_since_wake_all.1 >= WAKE_ALL_THRESHOLD.1
        {
            backlog.changes_since_wake_all = (0, 0);
            backlog.wake_round += 1;
            backlog.subscriptions.wake_all();
        } else {
            // Deliver directly only a single change. Several changes, or those of one revision, go
            // out as a batch.
            let single_change =
                backlog.changes.back().filter(|_| is_complete && changed_keys.len() == 1);
            let encode = single_change.map(|change| {
                move |sink: &WatchSink| encode(sink, change, progress.term, progress.revision)
            });
            let position = WatchPosition {
                next_sequence: next,
                complete_until: progress.revision,
                wake_round: backlog.wake_round,
            };
            let delivery = encode.as_ref().map(|encode| DirectDelivery { encode, position });
            changed_keys.iter().for_each(|key| backlog.subscriptions.wake(key, delivery.as_ref()));
        }
        self.progress_tx.send_replace(progress);
        ChangeCursor::Number(next)
    }

    /// Advances the revision from any reply of the node: elections and leases create revisions
    /// without changing a record.
    pub(super) fn observe_reply(&self, reply: &RecordsReply) {
        let mut backlog = self.backlog.lock();
        if reply.next == backlog.progress.next_sequence
            && reply.revision > backlog.progress.revision
        {
            backlog.progress.revision = reply.revision;
            self.progress_tx.send_replace(backlog.progress);
        }
    }

    /// Calls `report` and returns its result, or `None` if one of these subscriptions has unread changes. The
    /// lock ensures that later changes are sent after the report.
    pub(super) fn report_progress<'a>(
        &self,
        mut subscriptions: impl Iterator<Item = &'a Arc<Subscription>>,
        report: impl FnOnce(Progress) -> bool,
    ) -> Option<bool> {
        let backlog = self.backlog.lock();
        (!subscriptions.any(|subscription| subscription.is_woken()))
            .then(|| report(backlog.progress))
    }

    /// Rewinds `records`, which were read just before change number `next_sequence`, to their state at
    /// revision `past_revision`. Returns false if the backlog does not reach back that far.
    pub(super) fn rewind(
        &self,
        keys: &KeyRange,
        past_revision: Revision,
        next_sequence: u64,
        records: &mut BTreeMap<Blob, Record>,
    ) -> bool {
        let backlog = self.backlog.lock();
        // Changes that came after the read are not in `records`, and must not be undone.
        let newer_count = backlog.progress.next_sequence.saturating_sub(next_sequence);
        let count = usize::try_from(newer_count)
            .ok()
            .and_then(|newer_count| backlog.changes.len().checked_sub(newer_count));
        let Some(count) = count.filter(|_| past_revision.get() + 1 >= backlog.complete_from.get())
        else {
            return false;
        };
        let changes_to_undo = backlog
            .changes
            .range(..count)
            .rev()
            .take_while(|change| change.revision > past_revision);
        for change in changes_to_undo.filter(|change| keys.contains(&change.key)) {
            match &change.before {
                Some(record) => records.insert(change.key.clone(), record.clone()),
                None => records.remove(&change.key),
            };
        }
        true
    }

    /// How many times all watches have been woken.
    pub(super) fn wake_round(&self) -> u64 {
        self.backlog.lock().wake_round
    }

    /// Subscribes to changes of these keys under the given id. Subscribe before the first read, or
    /// a wakeup may be lost.
    pub(super) fn subscribe(
        &self,
        keys: &KeyRange,
        wakeups: &Arc<WakeupQueue>,
        id: i64,
    ) -> Arc<Subscription> {
        self.backlog.lock().subscriptions.add(keys, wakeups, id)
    }

    /// Parks a watch for direct delivery, if it has read everything in the backlog.
    pub(super) fn park(&self, subscription: &Subscription, since: ChangeCursor, sink: WatchSink) {
        let backlog = self.backlog.lock();
        let Progress { revision, next_sequence: next, .. } = backlog.progress;
        let is_at_end = match since {
            // A watch that fetched from the node may be ahead of the backlog.
            ChangeCursor::Number(number) => number == next,
            ChangeCursor::Revision(first) => first.get() == revision.get() + 1,
        };
        if is_at_end {
            subscription.park(sink);
        }
    }

    /// Waits for a change of these keys that matches `predicate`. Also returns if changes may have
    /// been missed.
    pub(super) async fn wait(
        &self,
        client: &Client,
        mut since: ChangeCursor,
        keys: &KeyRange,
        predicate: impl Fn(&Change) -> bool,
    ) {
        let wakeups = Arc::default();
        let mut woken_ids = Vec::new();
        let subscription = self.subscribe(keys, &wakeups, 0);
        loop {
            subscription.rearm();
            let batch = match self.read_backlog(since, keys) {
                Some(batch) => batch,
                None => match self.fetch(client, since, keys, Revision::default()).await {
                    Ok(Ok(batch)) => batch,
                    _ => return,
                },
            };
            if batch.changes.iter().any(|change| predicate(change)) {
                return;
            }
            since = batch.next_position;
            if !batch.has_more {
                poll_fn(|cx| wakeups.poll_woken(cx, &mut woken_ids)).await;
            }
        }
    }

    /// Fetches changes that have left the backlog from the node. If there are none, the node
    /// eventually replies with its position. `known_until` is the revision up to which the caller
    /// has seen changes. The only error is [`ClientError::Stopped`]; all others are retried.
    pub(super) async fn fetch(
        &self,
        client: &Client,
        since: ChangeCursor,
        keys: &KeyRange,
        known_until: Revision,
    ) -> Result<Result<Batch, Compacted>, ClientError> {
        loop {
            let request = RecordsRequest::Follow { since, keys: Some(keys.clone()) };
            match request_records(client, request).await {
                Ok(RecordsReply { answer: RecordsResult::Changed(change_batch), .. }) => {
                    let last_revision = change_batch.changes.last().map(|change| change.revision);
                    let changes = change_batch.changes.into_iter().map(Arc::new).collect();
                    let complete_until = last_revision.unwrap_or_default();
                    let next = ChangeCursor::Number(change_batch.next);
                    let wake_round = self.wake_round();
                    return Ok(Ok(Batch {
                        changes,
                        complete_until,
                        next_position: next,
                        has_more: true,
                        wake_round,
                    }));
                }
                Ok(RecordsReply { answer: RecordsResult::Forgotten(compacted), .. }) => {
                    return Ok(self
                        .batch_if_unchanged(client, keys, known_until)
                        .await
                        .ok_or(compacted));
                }
                Err(error @ ClientError::Stopped) => return Err(error),
                Ok(_) | Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Even after compaction, a single key that exists with an old enough mod revision is known to
    /// be unchanged. So a client that waits for a key's deletion, as candidates do for days, can
    /// resume its watch after a reconnect.
    async fn batch_if_unchanged(
        &self,
        client: &Client,
        keys: &KeyRange,
        known_until: Revision,
    ) -> Option<Batch> {
        if keys.end != RangeEnd::Alone {
            return None;
        }
        let request = RecordsRequest::Find { query: Query::of(keys.clone()), linearizable: false };
        let reply = request_records(client, request).await.ok()?;
        let RecordsResult::Found(found) = reply.answer else { return None };
        let is_unchanged =
            found.records.first().is_some_and(|entry| entry.record.changed <= known_until);
        // A restarted node may not have caught up yet.
        (is_unchanged && reply.revision >= known_until).then(|| Batch {
            changes: Vec::new(),
            complete_until: reply.revision,
            next_position: ChangeCursor::Number(reply.next),
            has_more: true,
            wake_round: self.wake_round(),
        })
    }

    /// Reads the next batch from the backlog. `None` if the backlog does not reach back that far.
    pub(super) fn read_backlog(&self, since: ChangeCursor, keys: &KeyRange) -> Option<Batch> {
        let backlog = self.backlog.lock();
        let Progress { revision: complete_until, next_sequence: end, .. } = backlog.progress;
        let first_sequence = end.checked_sub(backlog.changes.len() as u64)?;
        let start = match since {
            ChangeCursor::Revision(revision) if revision < backlog.complete_from => return None,
            ChangeCursor::Revision(revision) => {
                backlog.changes.partition_point(|change| change.revision < revision)
            }
            ChangeCursor::Number(number) => usize::try_from(number.checked_sub(first_sequence)?)
                .ok()?
                .min(backlog.changes.len()),
        };
        let next = match since {
            ChangeCursor::Number(number) => ChangeCursor::Number(number.max(end)),
            // The requested revision is in the future.
            ChangeCursor::Revision(revision) if revision > complete_until => since,
            ChangeCursor::Revision(_) => ChangeCursor::Number(end),
        };
        let wake_round = backlog.wake_round;
        let mut batch = Batch {
            changes: Vec::new(),
            complete_until,
            next_position: next,
            has_more: false,
            wake_round,
        };
        let mut bytes = 0;
        let numbers = first_sequence + start as u64..;
        let numbered_changes = backlog.changes.range(start..).zip(numbers);
        for (change, number) in numbered_changes.filter(|(change, _)| keys.contains(&change.key)) {
            // Never split the changes of one revision across batches.
            let last_revision = batch.changes.last().map(|change| change.revision);
            if let Some(last_revision) = last_revision.filter(|last_revision| {
                bytes >= MAX_BATCH_BYTES && *last_revision != change.revision
            }) {
                return Some(Batch {
                    complete_until: last_revision,
                    next_position: ChangeCursor::Number(number),
                    has_more: true,
                    ..batch
                });
            }
            bytes += change.bytes();
            batch.changes.push(change.clone());
        }
        Some(batch)
    }
}

/// Sends a records request to the node.
pub(super) async fn request_records(
    client: &Client,
    request: RecordsRequest,
) -> Result<RecordsReply, ClientError> {
    match client.ask(ClientRequest::Records(request)).await? {
        Reply::Records(reply) => Ok(*reply),
        reply => Err(ClientError::unexpected(&reply)),
    }
}
