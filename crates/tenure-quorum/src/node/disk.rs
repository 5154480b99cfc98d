//! The threads that wait for the disk, and that encode and decode what is large, so that heartbeats
//! and answers need not wait for either.

use std::{
    any::Any,
    io,
    sync::mpsc::{Receiver, Sender, channel},
    thread::{Builder, JoinHandle},
    time::{Duration, Instant},
};

use tenure_replica::{Draft, Opened, Parcel, Persist, Snapshot};
use thread_priority::{
    NormalThreadSchedulePolicy, ThreadPriority, ThreadPriorityOsValue, ThreadSchedulePolicy,
    set_thread_priority_and_policy, thread_native_id, thread_schedule_policy,
};
use tokio::sync::mpsc::UnboundedSender;

use crate::storage::{SnapshotBook, Storage, StorageError};

/// What these threads say.
#[derive(Debug)]
pub(super) enum DiskEvent {
    /// Everything up to this number is durable, after a wait of this length.
    Persisted(u64, Duration),
    /// A snapshot is written, and counts when the log mentions it.
    Encoded(Snapshot),
    /// A snapshot that has come is decoded.
    Opened(Box<Opened>),
    /// The node must stop; nothing is written any more.
    Failed(StorageError),
}

/// What takes long.
#[derive(Debug)]
enum Large {
    Encode(Box<Draft>),
    Open(Parcel),
    /// Nobody needs it any more.
    Drop(Box<dyn Any + Send>),
}

/// Hands work to the threads for the disk and for snapshots.
#[derive(Debug)]
pub(super) struct Disk {
    received: SnapshotBook,
    work: Option<Sender<Persist>>,
    large: Sender<Large>,
    thread: Option<JoinHandle<()>>,
}

impl Disk {
    pub(super) fn start(storage: Storage, done: UnboundedSender<DiskEvent>) -> io::Result<Self> {
        let (work, todo) = channel();
        let (large, given) = channel();
        let (book, encoded) = (storage.snapshot_book(), done.clone());
        let received = storage.received_book();
        // Nobody waits for its end: what it has not finished then is of no use any more.
        Builder::new()
            .name(String::from("tenure-snapshot"))
            .spawn(move || work_off(&given, &book, &encoded))?;
        let thread = Builder::new()
            .name(String::from("tenure-disk"))
            .spawn(move || write_all(storage, &todo, &done))?;
        Ok(Self { received, work: Some(work), large, thread: Some(thread) })
    }

    pub(super) fn write(&self, persist: Persist) {
        if let Some(work) = &self.work {
            // The thread ends early only after it reported a failure.
            let _ = work.send(persist);
        }
    }

    pub(super) fn encode(&self, draft: Box<Draft>) {
        // The thread for snapshots lives as long as this end of the channel.
        let _ = self.large.send(Large::Encode(draft));
    }

    pub(super) fn open(&self, parcel: Parcel) {
        let _ = self.large.send(Large::Open(parcel));
    }

    /// Frees what is large beside everything else, or leaves that to the end of the process.
    pub(super) fn forget(&self, large: impl Any + Send) {
        let _ = self.large.send(Large::Drop(Box::new(large)));
    }
}

impl Drop for Disk {
    /// Waits for what is being written: the directory is unlocked only when nobody writes. A snapshot
    /// could take a minute, and nobody was told anything that depends on it.
    fn drop(&mut self) {
        self.received.close();
        self.work = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// A thread is scheduled like the one that starts it. This one may have a second's work to do, and in real time
/// nobody else would be let run meanwhile.
///
/// Its nice value stays. Of a killed process, the last thread closes all connections, and only then others have
/// the proof of its death: one that hardly gets the processor needed a second for that on a busy machine.
fn leave_real_time() {
    if !matches!(thread_schedule_policy(), Ok(ThreadSchedulePolicy::Realtime(_))) {
        return;
    }
    let usual = ThreadPriority::Os(ThreadPriorityOsValue::default());
    let ordinary = ThreadSchedulePolicy::Normal(NormalThreadSchedulePolicy::Other);
    if let Err(error) = set_thread_priority_and_policy(thread_native_id(), usual, ordinary) {
        tracing::debug!(?error, "snapshots are encoded with the priority of the node's thread");
    }
}

fn work_off(given: &Receiver<Large>, book: &SnapshotBook, done: &UnboundedSender<DiskEvent>) {
    leave_real_time();
    while let Ok(large) = given.recv() {
        let event = match large {
            Large::Encode(draft) => {
                let snapshot = draft.encode();
                match book.write(&snapshot) {
                    Ok(()) => DiskEvent::Encoded(snapshot),
                    Err(error) => DiskEvent::Failed(error),
                }
            }
            Large::Open(parcel) => DiskEvent::Opened(Box::new(parcel.open())),
            Large::Drop(large) => {
                drop(large);
                continue;
            }
        };
        if done.send(event).is_err() {
            return;
        }
    }
}

/// Group commit: whatever gathered while the last flush ran goes out with the next.
fn write_all(mut storage: Storage, todo: &Receiver<Persist>, done: &UnboundedSender<DiskEvent>) {
    while let Ok(first) = todo.recv() {
        let mut batch = vec![first];
        batch.extend(todo.try_iter());
        let last = batch.last().map_or(0, |persist| persist.number);
        let begun = Instant::now();
        let event = match storage.persist(&batch) {
            Ok(()) => DiskEvent::Persisted(last, begun.elapsed()),
            Err(error) => DiskEvent::Failed(error),
        };
        let failed = matches!(event, DiskEvent::Failed(_));
        if done.send(event).is_err() || failed {
            return;
        }
    }
}
