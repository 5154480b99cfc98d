//! Tests of the file store's individual operations.

use super::*;
use std::sync::mpsc;
use tenure_core::{Incarnation, Value};

fn open_store(
    directory: &std::path::Path,
    process: u64,
) -> (Arc<dyn Backend>, Locks, AcquireRequest) {
    let process = Incarnation::from_random(process);
    let url = format!("file://{}", directory.display());
    let ttl = Ttl::new(SECOND).unwrap();
    let url = url.into();
    let options = Connect { url, process, ttl, timeout: SECOND, only_looks: false };
    let (backend, locks) = connect(&options, false).unwrap();
    let request = AcquireRequest {
        session: SessionId { process, number: 1 },
        election: ElectionName::new("demo").unwrap(),
        candidate: CandidateId::new("c").unwrap(),
        value: Value::new("").unwrap(),
        ttl,
    };
    (backend, locks, request)
}

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test]
async fn failed_grant_unlocks_without_closing_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let (first, locks, request) = open_store(dir.path(), 1);
    let (second, _, second_request) = open_store(dir.path(), 2);
    // Renaming a file over a directory fails.
    let record = dir.path().join("demo.json");
    std::fs::create_dir(&record).unwrap();
    first.acquire(request.clone()).await.unwrap_err();
    // The file stays open: closing it would trigger an immediate retry.
    let entry = locks.0.get(&request.election).unwrap();
    assert!(lock(&entry.state).as_ref().is_some_and(|(_, lock)| !lock.is_locked()));
    std::fs::remove_dir(&record).unwrap();
    let granted = second.acquire(second_request.clone()).await.unwrap();
    assert!(granted.token_of(second_request.session).is_some(), "{granted:?}");
}

/// Simulates a disk that hangs on one election's operations.
struct StalledDisk {
    entry: Arc<LockEntry>,
    resume: mpsc::Sender<()>,
    disk: std::thread::JoinHandle<()>,
}

impl StalledDisk {
    fn begin(locks: &Locks, election: &ElectionName) -> Self {
        let entry = locks.0.get_or_insert(election);
        let (locked, is_locked) = mpsc::channel();
        let (resume, resumed) = mpsc::channel();
        let busy = Arc::clone(&entry);
        let disk = std::thread::spawn(move || {
            let _guard = lock(&busy.state);
            locked.send(()).unwrap();
            // Also returns if the test fails and drops the sender.
            let _ = resumed.recv();
        });
        is_locked.recv().unwrap();
        Self { entry, resume, disk }
    }

    /// Waits until a thread is blocked on the disk.
    async fn wait_until_thread_blocks(&self) {
        // References: the map, this value, the disk thread, and the blocked thread.
        while Arc::strong_count(&self.entry) < 4 {
            tokio::time::sleep(RELEASE_RETRY_DELAY).await;
        }
    }

    /// Ends the stall, and waits for the blocked operations to finish.
    async fn end(self) {
        let Self { entry, resume, disk } = self;
        drop(resume);
        disk.join().unwrap();
        while Arc::strong_count(&entry) > 2 {
            tokio::time::sleep(RELEASE_RETRY_DELAY).await;
        }
    }
}

/// Cancels an operation that is blocked on a stalled disk, and then ends the stall.
async fn cancel_while_stalled<T>(
    locks: &Locks,
    election: &ElectionName,
    operation: StoreFuture<'_, T>,
) {
    let stall = StalledDisk::begin(locks, election);
    tokio::select! {
        _ = operation => panic!("the operation was not blocked"),
        () = stall.wait_until_thread_blocks() => {}
    }
    stall.end().await;
}

/// Regression: a delayed acquisition locked an election that its process had left, and blocked all
/// candidates until that process exited.
#[tokio::test]
async fn cancelled_operations_have_no_effect() {
    let dir = tempfile::tempdir().unwrap();
    let (store, locks, request) = open_store(dir.path(), 1);
    let session = request.session;
    let election = request.election.clone();
    let is_held = || locks.duplicate_fd(&election).unwrap().is_some();
    cancel_while_stalled(&locks, &election, store.acquire(request.clone())).await;
    assert!(!is_held());
    store.acquire(request).await.unwrap();
    cancel_while_stalled(&locks, &election, store.withdraw(session, election.clone())).await;
    assert!(is_held());
}

/// Regression: a process that was paused for longer than its TTL during a release, while leading
/// another election, never completed the release. The election had no leader until it exited.
#[tokio::test]
async fn late_release_ends_only_its_own_tenure() {
    let dir = tempfile::tempdir().unwrap();
    let (store, locks, request) = open_store(dir.path(), 1);
    let session = request.session;
    let election = request.election.clone();
    let ttl = request.ttl;
    let is_held = || locks.duplicate_fd(&election).unwrap().is_some();
    let lease = |granted: ElectionState| {
        let token = granted.token_of(session).expect("the only candidate wins");
        HeldLease { session, election: election.clone(), token, ttl }
    };
    let first = lease(store.acquire(request.clone()).await.unwrap());
    cancel_while_stalled(&locks, &election, store.release(first.clone(), None)).await;
    assert!(!is_held());
    let second = lease(store.acquire(request).await.unwrap());
    assert!(!store.release(first, None).await.unwrap(), "the first tenure has already ended");
    assert!(is_held());
    assert!(store.release(second, None).await.unwrap());
    assert!(!is_held());
}

/// Regression: each attempt left a thread blocked on the disk, until none was left for renewals.
#[test]
fn stalled_disk_blocks_one_thread_per_election() {
    let mut two_threads = tokio::runtime::Builder::new_current_thread();
    let runtime = two_threads.max_blocking_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let dir = tempfile::tempdir().unwrap();
        let (store, locks, request) = open_store(dir.path(), 1);
        let stall = StalledDisk::begin(&locks, &request.election);
        for _ in 0..3 {
            let acquired =
                tokio::time::timeout(RELEASE_RETRY_DELAY, store.acquire(request.clone())).await;
            assert!(acquired.is_err(), "{acquired:?}");
        }
        let renewed = tokio::time::timeout(30 * SECOND, store.renew(request.session, Vec::new()));
        assert_eq!(renewed.await.expect("a thread for renewals"), Ok(Vec::new()));
        stall.end().await;
    });
}

/// Regression: when its grant could not be recorded, a new session mistook the previous session's
/// lock for its own. The election then had no leader, even after the disk had space again.
#[tokio::test]
async fn failed_grant_is_retried_after_an_earlier_tenure() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _, request) = open_store(dir.path(), 1);
    let first = store.acquire(request.clone()).await.unwrap().token_of(request.session).unwrap();
    let session = SessionId { number: request.session.number + 1, ..request.session };
    let next = AcquireRequest { session, ..request };
    let record = dir.path().join("demo.json");
    let backup = dir.path().join("aside");
    std::fs::rename(&record, &backup).unwrap();
    std::fs::create_dir(&record).unwrap();
    store.acquire(next.clone()).await.unwrap_err();
    std::fs::remove_dir(&record).unwrap();
    std::fs::rename(&backup, &record).unwrap();
    let granted = store.acquire(next).await.unwrap();
    assert_eq!(granted.revision.get(), first.get() + 1, "{granted:?}");
    assert!(granted.token_of(session).is_some(), "{granted:?}");
}

/// Regression: a queued acquisition succeeded after its session had ended. It blocked all
/// candidates until its process exited, or took the election from that process's next session.
#[tokio::test]
async fn closed_session_cannot_acquire() {
    let dir = tempfile::tempdir().unwrap();
    let (store, locks, request) = open_store(dir.path(), 1);
    let closed_session = request.session;
    let election = request.election.clone();
    let ttl = request.ttl;
    let no_session = StoreError::NoSession { session: closed_session };
    store.close(closed_session).await.unwrap();
    assert_eq!(store.acquire(request.clone()).await.unwrap_err(), no_session);
    assert!(locks.duplicate_fd(&election).unwrap().is_none());
    let session = SessionId { number: closed_session.number + 2, ..closed_session };
    store.open(session, ttl).await.unwrap();
    let granted = store.acquire(AcquireRequest { session, ..request.clone() }).await.unwrap();
    let token = granted.token_of(session).expect("the only candidate wins");
    assert_eq!(store.acquire(request).await.unwrap_err(), no_session);
    let lease = HeldLease { session, election, token, ttl };
    assert_eq!(store.renew(session, vec![lease]).await.unwrap(), []);
}

/// Regression: a process that lost its session and then closed the next one kept its old locks
/// until it exited.
#[tokio::test]
async fn closing_a_session_releases_locks_of_earlier_sessions() {
    let dir = tempfile::tempdir().unwrap();
    let (store, locks, request) = open_store(dir.path(), 1);
    store.acquire(request.clone()).await.unwrap();
    let session = SessionId { number: request.session.number + 1, ..request.session };
    store.open(session, request.ttl).await.unwrap();
    // The work of the earlier session may still be stopping.
    assert!(locks.duplicate_fd(&request.election).unwrap().is_some());
    store.close(session).await.unwrap();
    assert!(locks.duplicate_fd(&request.election).unwrap().is_none());
}

/// Regression: after an election's files were moved, both directories had a leader.
#[tokio::test]
async fn holder_in_legacy_directory_blocks_candidates() {
    let dir = tempfile::tempdir().unwrap();
    let legacy_dir = dir.path().join("a%20b");
    let current_dir = dir.path().join("a b");
    std::fs::create_dir(&legacy_dir).unwrap();
    let (first, _, request) = open_store(&legacy_dir, 1);
    let granted = first.acquire(request.clone()).await.unwrap();
    assert!(current_dir.join("demo.json").exists(), "%20 is a space");
    let session = request.session;
    let election = request.election.clone();
    let ttl = request.ttl;
    let token = granted.token_of(session).expect("the only candidate wins");
    let lease = HeldLease { session, election: election.clone(), token, ttl };
    assert!(first.release(lease, None).await.unwrap());
    // Move the files to where a version that did not decode `%20` would have put them.
    for file in ["demo.json", "demo.lock"] {
        std::fs::rename(current_dir.join(file), legacy_dir.join(file)).unwrap();
    }
    let legacy_lock =
        std::fs::File::options().write(true).open(legacy_dir.join("demo.lock")).unwrap();
    let mut legacy_lock = ElectionLock::new(legacy_lock, Vec::new());
    assert!(legacy_lock.try_lock().unwrap());
    legacy_lock.grant(token).unwrap();
    let (second, _, second_request) = open_store(&legacy_dir, 2);
    let waiting = second.acquire(second_request.clone()).await.unwrap();
    assert_eq!(waiting.token_of(session), Some(token), "{waiting:?}");
    assert_eq!(second.look(vec![election]).await.unwrap()[0].holder, waiting.holder);
    assert!(waiting.again.is_some());
    legacy_lock.release(&legacy_dir.join("demo.lock"));
    let granted = second.acquire(second_request.clone()).await.unwrap();
    assert!(granted.token_of(second_request.session).is_some(), "{granted:?}");
    assert_eq!(granted.revision.get(), token.get() + 1, "the token sequence continues");
}

/// Regression: a legacy lock file that could not be opened was treated as vacant.
#[tokio::test]
async fn unreadable_legacy_lock_blocks_election() {
    let dir = tempfile::tempdir().unwrap();
    let legacy_dir = dir.path().join("a%20b");
    std::fs::create_dir(&legacy_dir).unwrap();
    // A symlink to itself cannot be opened.
    let legacy_lock_path = legacy_dir.join("demo.lock");
    std::os::unix::fs::symlink(&legacy_lock_path, &legacy_lock_path).unwrap();
    let (store, _, request) = open_store(&legacy_dir, 1);
    let error = store.acquire(request.clone()).await.unwrap_err();
    assert!(error.to_string().contains("demo.lock"), "{error}");
    std::fs::remove_file(&legacy_lock_path).unwrap();
    let granted = store.acquire(request.clone()).await.unwrap();
    assert!(granted.token_of(request.session).is_some(), "{granted:?}");
}

/// Regression: renewals kept succeeding while a slot write was stalled on the disk, so the
/// successor led alongside the holder.
#[tokio::test]
async fn deleted_lock_file_is_detected_during_disk_stall() {
    let dir = tempfile::tempdir().unwrap();
    let (store, locks, request) = open_store(dir.path(), 1);
    let session = request.session;
    let election = request.election.clone();
    let ttl = request.ttl;
    let granted = store.acquire(request).await.unwrap();
    let token = granted.token_of(session).expect("the only candidate wins");
    let leases = vec![HeldLease { session, election: election.clone(), token, ttl }];
    let stall = StalledDisk::begin(&locks, &election);
    assert_eq!(store.renew(session, leases.clone()).await.unwrap(), []);
    std::fs::remove_file(dir.path().join("demo.lock")).unwrap();
    assert_eq!(store.renew(session, leases).await.unwrap(), [election]);
    stall.end().await;
}

/// Returns the next token, and how long it took to be granted.
async fn acquire_with_retries(store: &dyn Backend, request: &AcquireRequest) -> (u64, Duration) {
    let started = std::time::Instant::now();
    loop {
        let state = store.acquire(request.clone()).await.unwrap();
        if let Some(token) = state.token_of(request.session) {
            return (token.get(), started.elapsed());
        }
        tokio::time::sleep(state.again.expect("a retry delay")).await;
    }
}

/// Regression: the next candidate led immediately, alongside the holder, and tokens restarted. The
/// holder's process then mistook each new token for one that it had already released.
#[tokio::test]
async fn deleting_record_and_lock_preserves_lease_and_token_order() {
    let dir = tempfile::tempdir().unwrap();
    let delete = || {
        for file in ["demo.json", "demo.lock"] {
            std::fs::remove_file(dir.path().join(file)).unwrap();
        }
    };
    let (first, _, mut request) = open_store(dir.path(), 1);
    let (second, _, mut second_request) = open_store(dir.path(), 2);
    request.ttl = Ttl::new(SECOND / 5).unwrap();
    // This lease must outlast a stall: only a process that may still lead restores the record.
    second_request.ttl = Ttl::new(SECOND * 2).unwrap();
    let first_token = first.acquire(request.clone()).await.unwrap().revision.get();
    second.acquire(second_request.clone()).await.unwrap();
    delete();
    // The second candidate has cached the leader's record.
    let (token, waited) = acquire_with_retries(&*second, &second_request).await;
    assert!(
        token == first_token + 1 && waited >= request.ttl.get(),
        "token {token} after {waited:?}"
    );
    delete();
    // The holder notices the deletion, and restores the record for processes that never saw it.
    let demo = vec![request.election];
    let state = second.look(demo.clone()).await.unwrap().remove(0);
    assert_eq!((state.holder, state.revision.get()), (None, token));
    let (third, _, third_request) = open_store(dir.path(), 3);
    let (token, waited) = acquire_with_retries(&*third, &third_request).await;
    assert!(
        token == first_token + 2 && waited >= second_request.ttl.get(),
        "token {token} after {waited:?}"
    );
    // With no leader, deleted files are not restored, and there is no wait.
    let session = third_request.session;
    let election = third_request.election.clone();
    let ttl = third_request.ttl;
    let lease = HeldLease { session, election, token: tenure_core::Token::new(token), ttl };
    assert!(third.release(lease, None).await.unwrap());
    delete();
    for former_leader in [&second, &third] {
        assert_eq!(former_leader.look(demo.clone()).await.unwrap()[0].holder, None);
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    let granted = third.acquire(third_request).await.unwrap();
    assert_eq!(granted.revision.get(), first_token + 3, "{granted:?}");
    // No remaining process has seen the tokens, but a fence might have.
    drop((first, second, third));
    delete();
    let (fourth, _, request) = open_store(dir.path(), 4);
    let granted = fourth.acquire(request).await.unwrap();
    assert!(granted.revision.get() > first_token + 3, "{granted:?}");
}

#[test]
fn url_parses_into_current_and_legacy_directories() {
    let (path, legacy_dirs) =
        parse_directories("file:///a%20b?also=/c%26d&also=/e&also=/a b").unwrap();
    assert_eq!(path, PathBuf::from("/a b"));
    assert_eq!(legacy_dirs, [PathBuf::from("/c&d"), PathBuf::from("/e")]);
    for invalid_url in ["file://locks", "file:///a?mode=7", "file:///a?also=b"] {
        assert!(parse_directories(invalid_url).is_err(), "{invalid_url}");
    }
}

/// Regression: each of these names created a second directory, with a second leader.
#[tokio::test]
async fn no_directory_is_created_for_a_template_or_a_stray_comma() {
    let dir = tempfile::tempdir().unwrap();
    let open = |name: &str| {
        let url = format!("file://{}/{name}", dir.path().display()).into();
        let process = Incarnation::from_random(1);
        let ttl = Ttl::new(SECOND).unwrap();
        connect(&Connect { url, process, ttl, timeout: SECOND, only_looks: false }, false).map(drop)
    };
    for name in ["jobs,", "{{ env }}/jobs", "jobs-%i", "${ENV}", "<env>/jobs", "jobs*"] {
        let message = open(name).unwrap_err().to_string();
        assert!(message.contains("create the directory first"), "{name}: {message}");
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    std::fs::create_dir(dir.path().join("old,")).unwrap();
    for name in ["old,", "old,/new", "Größe (2)/a_b-c.d"] {
        assert_eq!(open(name), Ok(()), "{name}");
    }
}
