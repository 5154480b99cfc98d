//! Background threads for log writes and snapshots, so that neither delays heartbeats or responses.

use std::{
    any::Any,
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    },
    thread::Builder,
    time::{Duration, Instant},
};

use tenure_core::WallTime;
use tenure_replica::{DecodedSnapshot, PendingSnapshot, Persist, Snapshot, SnapshotTransfer};
use thread_priority::{
    NormalThreadSchedulePolicy, ThreadPriority, ThreadPriorityOsValue, ThreadSchedulePolicy,
    set_thread_priority_and_policy, thread_native_id, thread_schedule_policy,
};
use tokio::sync::mpsc::UnboundedSender;

use crate::storage::{SnapshotWriter, Storage, StorageError};

/// How long a node that stops waits for its last write.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the disk gets a test write. Without it, a disk would hang unnoticed under an idle log.
const PROBE_INTERVAL: Duration = tenure_replica::Replica::AVAILABILITY_SAVE_INTERVAL;
/// The target of the test writes. It holds [`tenure_replica::Replica::last_available`] in
/// microseconds, as eight little-endian bytes. Only the history depends on it.
const PROBE_FILE: &str = "last-quorum";

/// Results from the background threads.
#[derive(Debug)]
pub(super) enum DiskEvent {
    /// All writes up to this number are durable. The duration is the write latency.
    Persisted(u64, Duration),
    /// A snapshot was written. It takes effect once the log refers to it.
    Encoded(Snapshot),
    /// A received snapshot was decoded.
    Decoded(Box<DecodedSnapshot>),
    /// A test write has started (`true`) or ended.
    Probing(bool),
    /// A write failed. The node must stop, and nothing more is written.
    Failed(StorageError),
}

/// Slow work for the snapshot thread.
#[derive(Debug)]
enum SnapshotJob {
    Encode(Box<PendingSnapshot>),
    Decode(SnapshotTransfer),
    /// Deallocate a large value.
    Drop(Box<dyn Any + Send>),
}

/// A handle to the log writer and snapshot threads.
#[derive(Debug)]
pub(super) struct DiskThreads {
    received_snapshots: SnapshotWriter,
    writes: Option<Sender<Persist>>,
    jobs_tx: Sender<SnapshotJob>,
    /// Disconnects when the log writer has ended.
    writer_exit: Receiver<()>,
    probe: Arc<Probe>,
}

impl DiskThreads {
    pub(super) fn start(
        storage: Storage,
        data_dir: &Path,
        events: UnboundedSender<DiskEvent>,
    ) -> io::Result<Self> {
        let (writes, writes_rx) = channel();
        let (jobs_tx, jobs) = channel();
        let snapshots = storage.snapshot_writer();
        let snapshot_events = events.clone();
        let received_snapshots = storage.received_snapshot_writer();
        let probe = Arc::new(Probe::open(data_dir));
        let snapshot_probe = Arc::clone(&probe);
        // This thread is detached: its unfinished work is useless after shutdown.
        Builder::new().name(String::from("tenure-snapshot")).spawn(move || {
            run_snapshot_jobs(&jobs, &snapshots, &snapshot_probe, &snapshot_events);
        })?;
        let (exit_tx, writer_exit) = channel();
        Builder::new().name(String::from("tenure-disk")).spawn(move || {
            run_log_writer(storage, &writes_rx, &events);
            drop(exit_tx);
        })?;
        Ok(Self { received_snapshots, writes: Some(writes), jobs_tx, writer_exit, probe })
    }

    /// When the quorum last worked. Until the first update, this is the time that the previous run saved.
    pub(super) fn last_available(&self) -> WallTime {
        WallTime::from_micros(self.probe.last_available.load(Ordering::Relaxed))
    }

    /// The next test write saves this value.
    pub(super) fn set_last_available(&self, at: WallTime) {
        self.probe.last_available.store(at.as_micros(), Ordering::Relaxed);
    }

    pub(super) fn write(&self, persist: Persist) {
        debug_assert!(self.writes.is_some(), "only `drop` closes the channel");
        if let Some(writes) = &self.writes {
            // The thread ends early only after it reported a failure.
            let _ = writes.send(persist);
        }
    }

    pub(super) fn encode(&self, pending_snapshot: Box<PendingSnapshot>) {
        // The snapshot thread lives as long as this sender.
        let _ = self.jobs_tx.send(SnapshotJob::Encode(pending_snapshot));
    }

    pub(super) fn decode(&self, transfer: SnapshotTransfer) {
        let _ = self.jobs_tx.send(SnapshotJob::Decode(transfer));
    }

    /// Drops a large value on the snapshot thread, or leaves it to process exit.
    pub(super) fn drop_in_background(&self, value: impl Any + Send) {
        let _ = self.jobs_tx.send(SnapshotJob::Drop(Box::new(value)));
    }
}

impl Drop for DiskThreads {
    /// Waits for log writes, after which the directory is unlocked. Does not wait for a
    /// snapshot, which could take a minute and on which no acknowledgement depends.
    fn drop(&mut self) {
        self.received_snapshots.close();
        self.writes = None;
        if self.writer_exit.recv_timeout(STOP_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            tracing::warn!(
                "stopping with a hung disk; the data directory stays locked until the write completes"
            );
        }
    }
}

/// Drops the inherited real-time policy: a second of snapshot work would starve other threads.
///
/// The nice value is left alone. A killed process's connections close, and its death becomes
/// provable, only when its last thread exits. A low-priority thread took a second for that on a
/// busy host.
fn leave_real_time() {
    if !matches!(thread_schedule_policy(), Ok(ThreadSchedulePolicy::Realtime(_))) {
        return;
    }
    let priority = ThreadPriority::Os(ThreadPriorityOsValue::default());
    let policy = ThreadSchedulePolicy::Normal(NormalThreadSchedulePolicy::Other);
    if let Err(error) = set_thread_priority_and_policy(thread_native_id(), priority, policy) {
        tracing::debug!(?error, "snapshots are encoded with the priority of the node's thread");
    }
}

/// Test writes to [`PROBE_FILE`].
#[derive(Debug)]
struct Probe {
    file: Option<File>,
    last_available: AtomicU64,
}

impl Probe {
    fn open(data_dir: &Path) -> Self {
        let path = data_dir.join(PROBE_FILE);
        let saved = fs::read(&path).ok().and_then(|bytes| bytes.try_into().ok()).unwrap_or([0; 8]);
        // The old file may belong to another user.
        let _ = fs::remove_file(&path);
        let file = File::create_new(&path).ok();
        let _ = file.as_ref().map(|file| file.write_all_at(&saved, 0));
        Self { file, last_available: u64::from_le_bytes(saved).into() }
    }

    /// Makes one test write. Only its duration matters, so errors are ignored: a broken disk also fails the
    /// log's writes, which stops the node.
    fn run(&self, events: &UnboundedSender<DiskEvent>) {
        let bytes = self.last_available.load(Ordering::Relaxed).to_le_bytes();
        let write = |file: &File| file.write_all_at(&bytes, 0).and_then(|()| file.sync_data());
        let _ = events.send(DiskEvent::Probing(true));
        let _ = self.file.as_ref().map(write);
        let _ = events.send(DiskEvent::Probing(false));
    }
}

/// The snapshot thread's loop. While idle, it also makes the test writes, so that no log write waits behind
/// one.
fn run_snapshot_jobs(
    jobs: &Receiver<SnapshotJob>,
    snapshots: &SnapshotWriter,
    probe: &Probe,
    events: &UnboundedSender<DiskEvent>,
) {
    leave_real_time();
    loop {
        let job = match jobs.recv_timeout(PROBE_INTERVAL) {
            Ok(job) => job,
            Err(RecvTimeoutError::Timeout) => {
                probe.run(events);
                continue;
            }
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let event = match job {
            SnapshotJob::Encode(pending_snapshot) => {
                let snapshot = pending_snapshot.encode();
                match snapshots.write(&snapshot) {
                    Ok(()) => DiskEvent::Encoded(snapshot),
                    Err(error) => DiskEvent::Failed(error),
                }
            }
            SnapshotJob::Decode(transfer) => DiskEvent::Decoded(Box::new(transfer.open())),
            SnapshotJob::Drop(value) => {
                drop(value);
                continue;
            }
        };
        if events.send(event).is_err() {
            return;
        }
    }
}

/// Group commit: all writes that queued during one fsync share the next fsync.
fn run_log_writer(
    mut storage: Storage,
    writes_rx: &Receiver<Persist>,
    events: &UnboundedSender<DiskEvent>,
) {
    while let Ok(first) = writes_rx.recv() {
        let mut batch = vec![first];
        batch.extend(writes_rx.try_iter());
        debug_assert!(
            batch.is_sorted_by_key(|persist| persist.number),
            "the last number acknowledges all earlier writes"
        );
        let last_number = batch.last().map_or(0, |persist| persist.number);
        let started_at = Instant::now();
        let event = match storage.persist(&batch) {
            Ok(()) => DiskEvent::Persisted(last_number, started_at.elapsed()),
            Err(error) => DiskEvent::Failed(error),
        };
        let has_failed = matches!(event, DiskEvent::Failed(_));
        if events.send(event).is_err() || has_failed {
            return;
        }
    }
}
