//! `file:///directory`: elections among the processes of one host, without a daemon.
//!
//! Each election has two files: `NAME.lock`, which the holder keeps locked, and `NAME.json`, which
//! records the holder and its token. The kernel releases the lock when the holder dies, for any
//! reason, so a successor starts within a millisecond. It never releases the lock earlier, so a
//! paused holder blocks all other candidates until it resumes or dies. A duplicate of the
//! descriptor ([`Locks`]) also keeps the lock: processes that run the work inherit one, and the
//! lock lasts until the last of them exits. Giving up leadership unlocks even if duplicates remain,
//! because the work has ended.
//!
//! Deleting a lock file takes the election from its holder, and the successor waits out that
//! holder's lease. To keep this safe when the record is deleted too, processes cache the record,
//! and a process that may be leading restores it.
//!
//! `internals/stores.md` describes each file.

mod access;
mod directory;
mod lock;
mod names;
#[cfg(test)]
mod tests;
mod watcher;

use std::{
    collections::BTreeMap,
    io,
    os::fd::OwnedFd,
    path::PathBuf,
    sync::{
        Arc, Mutex, TryLockError, Weak,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
};

use core::{future::Future, pin::Pin, time::Duration};
use tenure_core::{
    CandidateId, ElectionName, SessionId,
    backend::{
        AcquireRequest, Backend, Capabilities, Change, Connect, ConnectError, ElectionState,
        Guarantee, HeldLease, RecordKind, RunRecords, Slot, StoreError, StoreFuture,
    },
    timing::Ttl,
};
use tokio::task::JoinError;

use crate::system::{self, lock};
use directory::Directory;
use lock::ElectionLock;
use watcher::DirectoryWatcher;

/// Retry delay after a close event: the kernel reports the close just before it releases the lock.
const RELEASE_RETRY_DELAY: Duration = Duration::from_millis(1);
/// Polling interval for legacy directories, which are not watched.
const LEGACY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Serializes disk operations. Waiters do not occupy a thread; otherwise a stalled disk would tie
/// up one thread per attempt, until none is left for renewals.
type IoQueue = Arc<tokio::sync::Mutex<()>>;

/// One process's locks in a directory.
#[derive(Debug)]
struct FileStore {
    directory: Directory,
    watcher: DirectoryWatcher,
    open_files: Arc<OpenFiles>,
    queues: IoQueues,
    capabilities: Capabilities,
}

/// Queues for operations that span many elections.
#[derive(Debug, Default)]
struct IoQueues {
    renewals: IoQueue,
    reads: IoQueue,
    closes: IoQueue,
    services: IoQueue,
}

/// The lock files that this process holds or waits for. A waiter keeps its file open, because
/// closing it would look like a release to other processes.
///
/// Each entry has its own mutex, so that a slow fsync of one election's grant does not delay the
/// renewals of others.
#[derive(Debug, Default)]
struct OpenFiles {
    entries: Mutex<BTreeMap<ElectionName, Arc<LockEntry>>>,
    /// Sessions with lower numbers have ended, but may still have a queued acquisition.
    min_session: AtomicU32,
}

/// The state of one election's lock file.
#[derive(Debug, Default)]
struct LockEntry {
    /// Serializes changes to this election.
    queue: IoQueue,
    state: Mutex<Option<(SessionId, ElectionLock)>>,
    /// The time until which this process may consider itself the leader, in `CLOCK_BOOTTIME`
    /// nanoseconds; 0 after a release. Written while `state` is locked, but read without that lock,
    /// so that reads never delay a renewal.
    valid_until: AtomicU64,
}

impl LockEntry {
    /// Records that a lease with this TTL was just confirmed.
    fn extend(&self, ttl: Ttl) {
        self.valid_until.store((system::moment() + ttl.get()).as_nanos(), Ordering::SeqCst);
    }
}

/// Tracks whether the caller still waits for an operation. A stalled disk can delay an operation
/// until it has been cancelled and retried. The delayed operation must not then undo later changes
/// to the election.
#[derive(Debug)]
struct CallerGuard(Weak<()>);

impl CallerGuard {
    /// Check this while the election's entry is locked, so that no other change can intervene.
    fn is_cancelled(&self) -> bool {
        self.0.strong_count() == 0
    }
}

impl OpenFiles {
    fn get_or_insert(&self, election: &ElectionName) -> Arc<LockEntry> {
        Arc::clone(lock(&self.entries).entry(election.clone()).or_default())
    }

    fn queue(&self, election: &ElectionName) -> IoQueue {
        Arc::clone(&self.get_or_insert(election).queue)
    }

    fn get(&self, election: &ElectionName) -> Option<Arc<LockEntry>> {
        lock(&self.entries).get(election).cloned()
    }

    /// Whether this process may still consider itself the leader, even if the files were deleted.
    fn may_lead(&self, election: &ElectionName) -> bool {
        let deadline =
            self.get(election).map_or(0, |entry| entry.valid_until.load(Ordering::SeqCst));
        deadline > system::moment().as_nanos()
    }

    /// Removes an election's lock if `should_remove` returns true. The predicate runs while the
    /// entry is locked.
    fn remove(
        &self,
        election: &ElectionName,
        should_remove: impl Fn(SessionId, &ElectionLock) -> bool,
    ) -> Option<ElectionLock> {
        let entry = self.get(election)?;
        let mut state = lock(&entry.state);
        let removed = state.take_if(|(holder, held)| should_remove(*holder, held));
        if removed.is_some() {
            entry.valid_until.store(0, Ordering::SeqCst);
        }
        drop(state);
        drop(entry);
        let mut entries = lock(&self.entries);
        // A thread that is working on the entry holds a reference, and may be about to fill it.
        let is_unused =
            |entry: &Arc<LockEntry>| Arc::strong_count(entry) == 1 && lock(&entry.state).is_none();
        if entries.get(election).is_some_and(is_unused) {
            entries.remove(election);
        }
        removed.map(|(_, lock)| lock)
    }
}

/// This process's locks, for callers that need a lock to outlive the process.
#[derive(Debug, Clone)]
pub(crate) struct Locks(Arc<OpenFiles>);

impl Locks {
    /// Duplicates the descriptor of an election's lock, if this process holds it.
    pub(crate) fn duplicate_fd(&self, election: &ElectionName) -> io::Result<Option<OwnedFd>> {
        let Some(entry) = self.0.get(election) else { return Ok(None) };
        let state = lock(&entry.state);
        let held = state.as_ref().filter(|(_, lock)| lock.is_granted());
        held.map(|(_, lock)| lock.dup()).transpose()
    }
}

/// Parses a URL into its directory and the legacy directories that held the same elections before.
fn parse_directories(url: &str) -> Result<(PathBuf, Vec<PathBuf>), String> {
    let text = url.trim_start_matches("file://");
    let (text, query) = text.split_once('?').unwrap_or((text, ""));
    let path = names::decode_path(text);
    let mut legacy = Vec::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        match pair.strip_prefix("also=").map(names::decode_path) {
            Some(path) if path.is_absolute() => legacy.push(path),
            _ => {
                // The value may be a password.
                let name = pair.split_inclusive('=').next().unwrap_or_default();
                return Err(format!(
                    "{name:?} is not a valid setting: only also=/DIRECTORY is supported"
                ));
            }
        }
    }
    if !path.is_absolute() {
        let reason = "it needs the full path of a directory, for example file:///var/lock/jobs";
        return Err(String::from(reason));
    }
    // Earlier versions did not decode `%20`.
    legacy.extend(names::encoded_variants(&path).into_iter().filter(|variant| variant.is_dir()));
    legacy.retain(|legacy| *legacy != path);
    legacy.dedup();
    Ok((path, legacy))
}

/// Opens the directory, creating it if necessary unless the elector is read-only.
pub(super) fn connect(
    connect: &Connect,
    read_only: bool,
) -> Result<(Arc<dyn Backend>, Locks), ConnectError> {
    let invalid_url = |reason: String| connect.url.refused(reason);
    let unusable =
        |reason: String| ConnectError::Unusable { store: connect.url.to_string(), why: reason };
    let (path, legacy) = parse_directories(connect.url.expose()).map_err(invalid_url)?;
    let directory = if read_only {
        Directory::open_existing(path, legacy).map_err(invalid_url)?
    } else {
        // Versions that did not percent-decode URLs may have created the directory under its
        // encoded name.
        if !names::encoded_variants(&path).iter().any(|variant| variant.is_dir()) {
            names::validate_new_path(&path).map_err(invalid_url)?;
        }
        Directory::open(path, legacy).map_err(unusable)?
    };
    let watcher = DirectoryWatcher::new(directory.path());
    let open_files = Arc::<OpenFiles>::default();
    let locks = Locks(Arc::clone(&open_files));
    let queues = IoQueues::default();
    let capabilities = capabilities();
    Ok((Arc::new(FileStore { directory, watcher, open_files, queues, capabilities }), locks))
}

fn capabilities() -> Capabilities {
    Capabilities {
        store: String::from("file"),
        shortest_ttl: Ttl::MIN.get(),
        ttl_step: Duration::from_millis(1),
        expired_by: String::from("no clock: the kernel releases a lock when its holder dies"),
        one_holder: Guarantee::If(String::from(
            "the directory is on a local file system of one machine",
        )),
        monotonic_token: Guarantee::If(String::from(
            "the files are not deleted while a clock is wrong",
        )),
        pushed: Guarantee::Yes,
        queue: false,
        transfer: false,
        pads_leases: false,
        expiry_delay: Duration::ZERO,
    }
}

fn join_error(error: &JoinError) -> StoreError {
    StoreError::Unavailable { why: format!("the file operation was aborted: {error}") }
}

impl FileStore {
    /// Runs a blocking disk operation. If cancelled while still queued, it never starts.
    fn run_blocking<T: Send + 'static>(
        &self,
        queue: IoQueue,
        work: impl FnOnce(&Directory, &OpenFiles) -> Result<T, StoreError> + Send + 'static,
    ) -> StoreFuture<'static, T> {
        let directory = self.directory.clone();
        let open_files = Arc::clone(&self.open_files);
        Box::pin(async move {
            let permit = queue.lock_owned().await;
            let work = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                work(&directory, &open_files)
            });
            work.await.unwrap_or_else(|error| Err(join_error(&error)))
        })
    }

    /// Runs a write for which this process must hold the election. The election cannot be released
    /// during the write.
    fn while_held<T: Send + 'static>(
        &self,
        election: ElectionName,
        write: impl FnOnce(&Directory) -> Result<T, StoreError> + Send + 'static,
    ) -> StoreFuture<'_, T> {
        self.run_blocking(self.open_files.queue(&election), move |directory, open_files| {
            let entry = open_files.get_or_insert(&election);
            let state = lock(&entry.state);
            if !state.as_ref().is_some_and(|(_, lock)| lock.is_granted()) {
                let reason = format!("this process does not hold {election}");
                return Err(StoreError::Refused { why: reason });
            }
            write(directory)
        })
    }

    /// Runs a write under the lock of a vacant election. There is no grant, so candidates see no
    /// leader and only wait for the write.
    fn while_vacant<T: Send + 'static>(
        &self,
        election: ElectionName,
        write: impl FnOnce(&Directory) -> Result<T, StoreError> + Send + 'static,
    ) -> StoreFuture<'_, T> {
        self.run_blocking(Arc::clone(&self.queues.reads), move |directory, _| {
            let mut lock = directory.lock_file(&election)?;
            if !lock.try_lock()? {
                return Err(StoreError::Unavailable { why: format!("{election} is locked") });
            }
            let result = write(directory);
            lock.release(&directory.lock_path(&election));
            result
        })
    }

    /// Like [`Self::run_blocking`], but completes even if the caller is cancelled. For operations
    /// that end a hold, which would otherwise last until the process exits.
    fn run_to_completion<T: Send + 'static>(
        &self,
        queue: IoQueue,
        work: impl FnOnce(&Directory, &OpenFiles) -> Result<T, StoreError> + Send + 'static,
    ) -> StoreFuture<'static, T> {
        let work = self.run_blocking(queue, work);
        Box::pin(async move {
            let result = tokio::spawn(work).await;
            result.unwrap_or_else(|error| Err(join_error(&error)))
        })
    }

    /// Like [`Self::run_blocking`], for a change that must not take effect once the caller is
    /// cancelled.
    fn run_cancellable<T: Send + 'static>(
        &self,
        queue: IoQueue,
        work: impl FnOnce(&Directory, &OpenFiles, &CallerGuard) -> Result<T, StoreError>
        + Send
        + 'static,
    ) -> StoreFuture<'static, T> {
        let alive = Arc::new(());
        let caller = CallerGuard(Arc::downgrade(&alive));
        let result = self
            .run_blocking(queue, move |directory, open_files| work(directory, open_files, &caller));
        Box::pin(async move {
            let result = result.await;
            drop(alive);
            result
        })
    }
}

impl Backend for FileStore {
    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn open(&self, session: SessionId, _ttl: Ttl) -> StoreFuture<'_, ()> {
        self.open_files.min_session.fetch_max(session.number, Ordering::SeqCst);
        Box::pin(core::future::ready(Ok(())))
    }

    fn close(&self, session: SessionId) -> StoreFuture<'_, ()> {
        self.open_files.min_session.fetch_max(session.number.saturating_add(1), Ordering::SeqCst);
        self.run_to_completion(Arc::clone(&self.queues.closes), move |directory, open_files| {
            let elections: Vec<_> = lock(&open_files.entries).keys().cloned().collect();
            // Work under earlier sessions has stopped too, and their locks are held until now.
            let has_ended = |holder: SessionId, _: &ElectionLock| holder.number <= session.number;
            for election in elections {
                if let Some(lock) = open_files.remove(&election, has_ended) {
                    lock.release(&directory.lock_path(&election));
                }
            }
            Ok(())
        })
    }

    /// Tries the lock once. Taking it records a grant, unless this session has one already, or the lock file
    /// was replaced and the previous holder's lease must run out first. Without a grant, `again` in the
    /// result says when to retry, if no notification can be relied on.
    fn acquire(&self, request: AcquireRequest) -> StoreFuture<'_, ElectionState> {
        let was_recently_closed = self.watcher.closed_recently();
        self.run_cancellable(
            self.open_files.queue(&request.election),
            move |directory, open_files, caller| {
                let election = &request.election;
                let entry = open_files.get_or_insert(election);
                let mut state = lock(&entry.state);
                if caller.is_cancelled() {
                    let reason = String::from("the operation was cancelled before it started");
                    return Err(StoreError::Unavailable { why: reason });
                }
                if request.session.number < open_files.min_session.load(Ordering::SeqCst) {
                    return Err(StoreError::NoSession { session: request.session });
                }
                let mut lock = match state.take() {
                    Some((holder, mut lock))
                        if lock.is_same_file(&directory.lock_path(election)) =>
                    {
                        if holder != request.session {
                            // A new session of this process implies that the previous session's work
                            // has stopped.
                            lock.end_tenure();
                        }
                        lock
                    }
                    _ => directory.lock_file(election)?,
                };
                let was_granted = lock.is_granted();
                let mut try_acquire = || {
                    let replacement_wait = match lock.try_lock()? && !was_granted {
                        true => directory.replacement_wait(election, &mut lock)?,
                        false => None,
                    };
                    let mut election_state = match lock.is_locked() {
                        true if was_granted || replacement_wait.is_some() => {
                            directory.last_state(election)?
                        }
                        true => directory.grant(&request, &mut lock)?,
                        false => directory.current_state(election)?,
                    };
                    if !lock.is_granted() {
                        let legacy_poll = lock.has_legacy_locks().then_some(LEGACY_POLL_INTERVAL);
                        let retry = was_recently_closed
                            .then_some(RELEASE_RETRY_DELAY)
                            .or(election_state.again);
                        election_state.again = replacement_wait.or(retry).or(legacy_poll);
                    }
                    Ok(election_state)
                };
                let mut result = try_acquire();
                if result.is_err() {
                    result = lock.unlock_if_ungranted().and(result);
                }
                if lock.is_granted() {
                    entry.extend(request.ttl);
                }
                *state = Some((request.session, lock));
                result
            },
        )
    }

    fn withdraw(&self, session: SessionId, election: ElectionName) -> StoreFuture<'_, ()> {
        self.run_cancellable(self.open_files.queue(&election), move |_, open_files, caller| {
            let should_remove =
                |holder: SessionId, _: &ElectionLock| holder == session && !caller.is_cancelled();
            drop(open_files.remove(&election, should_remove));
            Ok(())
        })
    }

    fn renew(
        &self,
        session: SessionId,
        leases: Vec<HeldLease>,
    ) -> StoreFuture<'_, Vec<ElectionName>> {
        self.run_blocking(Arc::clone(&self.queues.renewals), move |directory, open_files| {
            let is_held = |lease: &HeldLease| {
                let Some(entry) = open_files.get(&lease.election) else { return false };
                match entry.state.try_lock() {
                    Ok(state) => {
                        let is_valid = state.as_ref().is_some_and(|(holder, lock)| {
                            let in_place = lock.is_same_file(&directory.lock_path(&lease.election));
                            *holder == session && lock.is_granted() && in_place
                        });
                        if is_valid {
                            entry.extend(lease.ttl);
                        }
                        is_valid
                    }
                    // This process is working on the entry, and cannot lose the lock meanwhile
                    // unless the file is deleted.
                    Err(TryLockError::WouldBlock) => directory.is_lock_file_current(lease),
                    Err(TryLockError::Poisoned(_)) => false,
                }
            };
            Ok(leases
                .iter()
                .filter(|lease| !is_held(lease))
                .map(|lease| lease.election.clone())
                .collect())
        })
    }

    fn release(&self, lease: HeldLease, _successor: Option<CandidateId>) -> StoreFuture<'_, bool> {
        // The token identifies the tenure, so a late release cannot end a later one.
        self.run_to_completion(
            self.open_files.queue(&lease.election),
            move |directory, open_files| {
                let matches_hold = |holder: SessionId, lock: &ElectionLock| {
                    holder == lease.session && lock.is_granted_as(lease.token)
                };
                let Some(lock) = open_files.remove(&lease.election, matches_hold) else {
                    return Ok(false);
                };
                lock.release(&directory.lock_path(&lease.election));
                directory.on_tenure_ended(&lease);
                Ok(true)
            },
        )
    }

    fn look(&self, elections: Vec<ElectionName>) -> StoreFuture<'_, Vec<ElectionState>> {
        self.run_blocking(Arc::clone(&self.queues.reads), move |directory, open_files| {
            let read_state = |election: &ElectionName| {
                // Restore a deleted record: it is the only way for a new process to learn of this
                // leader.
                if open_files.may_lead(election)
                    && let Err(error) = directory.restore_record(election)
                {
                    tracing::warn!(%election, %error, "cannot restore the leader's record");
                }
                directory.current_state(election)
            };
            elections.iter().map(read_state).collect()
        })
    }

    fn list(&self, prefix: String) -> StoreFuture<'_, Vec<ElectionName>> {
        self.run_blocking(Arc::clone(&self.queues.reads), move |directory, _| {
            directory.list(&prefix, ".json")
        })
    }

    fn read_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
    ) -> StoreFuture<'_, Option<Vec<u8>>> {
        self.run_blocking(Arc::clone(&self.queues.reads), move |directory, _| {
            directory.read_record(kind, &election)
        })
    }

    fn list_records(&self, kind: RecordKind, prefix: String) -> StoreFuture<'_, RunRecords> {
        self.run_blocking(Arc::clone(&self.queues.reads), move |directory, _| {
            directory.list_records(kind, &prefix)
        })
    }

    fn swap_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: Option<String>,
    ) -> StoreFuture<'_, bool> {
        let (name, is_removal) = (election.clone(), record.is_none());
        // An operator or a scheduler changes a job without contending for it.
        let is_candidate = self.open_files.get(&election).is_some();
        let swap = move |directory: &Directory| {
            directory.swap_record(kind, &name, expected.as_deref(), record)
        };
        match kind {
            RecordKind::Runs if is_removal || !is_candidate => self.while_vacant(election, swap),
            RecordKind::Runs => self.while_held(election, swap),
            RecordKind::Service => {
                self.run_blocking(Arc::clone(&self.queues.services), move |directory, _| {
                    let _lock = directory.lock_service_record(&election)?;
                    swap(directory)
                })
            }
        }
    }

    fn take(&self, slot: Slot) -> StoreFuture<'_, Slot> {
        self.while_held(slot.election.clone(), move |directory| directory.take_slot(&slot))
    }

    fn amend_slot(&self, slot: Slot) -> StoreFuture<'_, Slot> {
        self.while_vacant(slot.election.clone(), move |directory| directory.take_slot(&slot))
    }

    fn slot(&self, election: ElectionName) -> StoreFuture<'_, Option<Slot>> {
        self.run_blocking(Arc::clone(&self.queues.reads), move |directory, _| {
            directory.slot(&election)
        })
    }

    fn follow(&self, _election: ElectionName) {}

    fn unfollow(&self, _election: &ElectionName) {}

    fn changed(&self) -> Pin<Box<dyn Future<Output = Change> + Send + '_>> {
        Box::pin(self.watcher.next())
    }
}
