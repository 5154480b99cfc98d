//! Elections in a directory of this machine, operation by operation.

use super::*;
use std::sync::mpsc;
use tenure_core::{Incarnation, Value};

fn files(directory: &std::path::Path, process: u64) -> (Arc<dyn Backend>, Locks, Bid) {
    let process = Incarnation::from_random(process);
    let (url, ttl) = (format!("file://{}", directory.display()), Ttl::new(SECOND).unwrap());
    let url = url.into();
    let connected = Connect { url, process, ttl, timeout: SECOND, only_looks: false };
    let (backend, locks) = connect(&connected, false).unwrap();
    let bid = Bid {
        session: SessionId { process, number: 1 },
        election: ElectionName::new("demo").unwrap(),
        candidate: CandidateId::new("c").unwrap(),
        value: Value::new("").unwrap(),
        ttl,
    };
    (backend, locks, bid)
}

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test]
async fn a_grant_that_cannot_be_recorded_locks_nobody_out_and_wakes_nobody() {
    let dir = tempfile::tempdir().unwrap();
    let (first, locks, bid) = files(dir.path(), 1);
    let (second, _, other) = files(dir.path(), 2);
    // Nothing can be renamed to the name of a directory.
    let record = dir.path().join("demo.json");
    std::fs::create_dir(&record).unwrap();
    first.acquire(bid.clone()).await.unwrap_err();
    // The file is still open: closing it would be a hint to try again at once.
    let place = locks.0.known(&bid.election).unwrap();
    assert!(lock(&place.kept).as_ref().is_some_and(|(_, lock)| !lock.is_locked()));
    std::fs::remove_dir(&record).unwrap();
    let won = second.acquire(other.clone()).await.unwrap();
    assert!(won.token_of(other.session).is_some(), "{won:?}");
}

/// A disk that does not answer to what is done for an election.
struct Stall {
    place: Arc<Place>,
    goes_on: mpsc::Sender<()>,
    disk: std::thread::JoinHandle<()>,
}

impl Stall {
    fn begin(locks: &Locks, election: &ElectionName) -> Self {
        let place = locks.0.of(election);
        let ((locked, is_locked), (goes_on, stalls)) = (mpsc::channel(), mpsc::channel());
        let busy = Arc::clone(&place);
        let disk = std::thread::spawn(move || {
            let _kept = lock(&busy.kept);
            locked.send(()).unwrap();
            // Also when a test has failed, and nobody says that it goes on.
            let _ = stalls.recv();
        });
        is_locked.recv().unwrap();
        Self { place, goes_on, disk }
    }

    /// Ready when a thread waits for the disk.
    async fn holds_up_a_thread(&self) {
        // All places, this one, the disk, and that thread.
        while Arc::strong_count(&self.place) < 4 {
            tokio::time::sleep(SOON).await;
        }
    }

    /// Ready when what waited for the disk is done.
    async fn end(self) {
        let Self { place, goes_on, disk } = self;
        drop(goes_on);
        disk.join().unwrap();
        while Arc::strong_count(&place) > 2 {
            tokio::time::sleep(SOON).await;
        }
    }
}

/// Gives an operation up that waits behind a disk that does not answer; then its turn comes.
async fn give_up<T>(locks: &Locks, election: &ElectionName, operation: Answer<'_, T>) {
    let stall = Stall::begin(locks, election);
    tokio::select! {
        _ = operation => panic!("it does not wait for its turn"),
        () = stall.holds_up_a_thread() => {}
    }
    stall.end().await;
}

/// An acquisition could take an election that its process had left, and keep everybody from it
/// until that process ended.
#[tokio::test]
async fn what_was_given_up_before_its_turn_came_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (files, locks, bid) = files(dir.path(), 1);
    let (session, election) = (bid.session, bid.election.clone());
    let holds = || locks.copy(&election).unwrap().is_some();
    give_up(&locks, &election, files.acquire(bid.clone())).await;
    assert!(!holds());
    files.acquire(bid).await.unwrap();
    give_up(&locks, &election, files.withdraw(session, election.clone())).await;
    assert!(holds());
}

/// A process that was paused for longer than its ttl while it gave an election up, and led another
/// one, forgot the former. Nobody led there until that process ended.
#[tokio::test]
async fn a_release_ends_its_own_tenure_however_late_it_comes() {
    let dir = tempfile::tempdir().unwrap();
    let (files, locks, bid) = files(dir.path(), 1);
    let (session, election, ttl) = (bid.session, bid.election.clone(), bid.ttl);
    let holds = || locks.copy(&election).unwrap().is_some();
    let hold = |won: Holding| {
        let token = won.token_of(session).expect("nobody else contends");
        Hold { session, election: election.clone(), token, ttl }
    };
    let first = hold(files.acquire(bid.clone()).await.unwrap());
    give_up(&locks, &election, files.release(first.clone(), None)).await;
    assert!(!holds());
    let second = hold(files.acquire(bid).await.unwrap());
    assert!(!files.release(first, None).await.unwrap(), "that one is over");
    assert!(holds());
    assert!(files.release(second, None).await.unwrap());
    assert!(!holds());
}

/// Each attempt left a thread that waited for the disk, until there was none for renewals.
#[test]
fn a_disk_that_stalls_holds_up_one_thread_for_each_election() {
    let mut two_threads = tokio::runtime::Builder::new_current_thread();
    let runtime = two_threads.max_blocking_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let dir = tempfile::tempdir().unwrap();
        let (files, locks, bid) = files(dir.path(), 1);
        let stall = Stall::begin(&locks, &bid.election);
        for _ in 0..3 {
            let acquired = tokio::time::timeout(SOON, files.acquire(bid.clone())).await;
            assert!(acquired.is_err(), "{acquired:?}");
        }
        let renewed = tokio::time::timeout(30 * SECOND, files.renew(bid.session, Vec::new()));
        assert_eq!(renewed.await.expect("a thread for renewals"), Ok(Vec::new()));
        stall.end().await;
    });
}

/// The next session of a process took the lock of the one before for its own when it could not
/// write its grant down. Nobody led from then on, also when the disk had room again.
#[tokio::test]
async fn a_grant_that_cannot_be_recorded_is_made_later_also_after_another_tenure() {
    let dir = tempfile::tempdir().unwrap();
    let (files, _, bid) = files(dir.path(), 1);
    let first = files.acquire(bid.clone()).await.unwrap().token_of(bid.session).unwrap();
    let session = SessionId { number: bid.session.number + 1, ..bid.session };
    let next = Bid { session, ..bid };
    let (record, aside) = (dir.path().join("demo.json"), dir.path().join("aside"));
    std::fs::rename(&record, &aside).unwrap();
    std::fs::create_dir(&record).unwrap();
    files.acquire(next.clone()).await.unwrap_err();
    std::fs::remove_dir(&record).unwrap();
    std::fs::rename(&aside, &record).unwrap();
    let won = files.acquire(next).await.unwrap();
    assert_eq!(won.revision.get(), first.get() + 1, "{won:?}");
    assert!(won.token_of(session).is_some(), "{won:?}");
}

/// A bid that waited behind others took an election after its session had ended. It kept everybody
/// from it until its process ended, or took it from that process's next session.
#[tokio::test]
async fn nothing_begins_under_a_session_that_is_over() {
    let dir = tempfile::tempdir().unwrap();
    let (files, locks, bid) = files(dir.path(), 1);
    let (former, election, ttl) = (bid.session, bid.election.clone(), bid.ttl);
    let over = StoreError::NoSession { session: former };
    files.close(former).await.unwrap();
    assert_eq!(files.acquire(bid.clone()).await.unwrap_err(), over);
    assert!(locks.copy(&election).unwrap().is_none());
    let session = SessionId { number: former.number + 2, ..former };
    files.open(session, ttl).await.unwrap();
    let won = files.acquire(Bid { session, ..bid.clone() }).await.unwrap();
    let token = won.token_of(session).expect("nobody else contends");
    assert_eq!(files.acquire(bid).await.unwrap_err(), over);
    let hold = Hold { session, election, token, ttl };
    assert_eq!(files.renew(session, vec![hold]).await.unwrap(), []);
}

/// Regression: a process that had lost its session, and ended under the next one, kept everybody
/// from what it had led until it ended itself.
#[tokio::test]
async fn with_a_session_ends_what_was_held_under_those_before_it() {
    let dir = tempfile::tempdir().unwrap();
    let (files, locks, bid) = files(dir.path(), 1);
    files.acquire(bid.clone()).await.unwrap();
    let session = SessionId { number: bid.session.number + 1, ..bid.session };
    files.open(session, bid.ttl).await.unwrap();
    // The work of the earlier session may still be stopping.
    assert!(locks.copy(&bid.election).unwrap().is_some());
    files.close(session).await.unwrap();
    assert!(locks.copy(&bid.election).unwrap().is_none());
}

/// Regression: somebody had moved the files of an election, and both places had a leader.
#[tokio::test]
async fn who_leads_where_it_was_kept_before_keeps_others_from_it_here() {
    let dir = tempfile::tempdir().unwrap();
    let (old, new) = (dir.path().join("a%20b"), dir.path().join("a b"));
    std::fs::create_dir(&old).unwrap();
    let (first, _, bid) = files(&old, 1);
    let won = first.acquire(bid.clone()).await.unwrap();
    assert!(new.join("demo.json").exists(), "%20 is a space");
    let (session, election, ttl) = (bid.session, bid.election.clone(), bid.ttl);
    let token = won.token_of(session).expect("nobody else contends");
    let hold = Hold { session, election: election.clone(), token, ttl };
    assert!(first.release(hold, None).await.unwrap());
    // The files go where a version left them that took `%20` for three characters.
    for file in ["demo.json", "demo.lock"] {
        std::fs::rename(new.join(file), old.join(file)).unwrap();
    }
    let former = std::fs::File::options().write(true).open(old.join("demo.lock")).unwrap();
    let mut former = Lock::new(former, Vec::new());
    assert!(former.try_lock().unwrap());
    former.grant(token).unwrap();
    let (second, _, other) = files(&old, 2);
    let waits = second.acquire(other.clone()).await.unwrap();
    assert_eq!(waits.token_of(session), Some(token), "{waits:?}");
    assert_eq!(second.look(vec![election]).await.unwrap()[0].holder, waits.holder);
    assert!(waits.again.is_some());
    former.give_up(&old.join("demo.lock"));
    let won = second.acquire(other.clone()).await.unwrap();
    assert!(won.token_of(other.session).is_some(), "{won:?}");
    assert_eq!(won.revision.get(), token.get() + 1, "tokens go on");
}

/// Regression: a former place whose lock could not be opened was taken for one where nobody leads.
#[tokio::test]
async fn nobody_is_elected_while_it_is_unknown_who_leads_where_it_was_kept_before() {
    let dir = tempfile::tempdir().unwrap();
    let old = dir.path().join("a%20b");
    std::fs::create_dir(&old).unwrap();
    // The link points to itself, so nobody can open it.
    let former = old.join("demo.lock");
    std::os::unix::fs::symlink(&former, &former).unwrap();
    let (files, _, bid) = files(&old, 1);
    let error = files.acquire(bid.clone()).await.unwrap_err();
    assert!(error.to_string().contains("demo.lock"), "{error}");
    std::fs::remove_file(&former).unwrap();
    let won = files.acquire(bid.clone()).await.unwrap();
    assert!(won.token_of(bid.session).is_some(), "{won:?}");
}

/// Regression: while a slot was written to a disk that stalled, each renewal was good, and the next
/// one led beside a holder that believed in them.
#[tokio::test]
async fn a_lock_file_that_is_deleted_is_missed_also_while_the_disk_stalls() {
    let dir = tempfile::tempdir().unwrap();
    let (files, locks, bid) = files(dir.path(), 1);
    let (session, election, ttl) = (bid.session, bid.election.clone(), bid.ttl);
    let won = files.acquire(bid).await.unwrap();
    let token = won.token_of(session).expect("nobody else contends");
    let holds = vec![Hold { session, election: election.clone(), token, ttl }];
    let stall = Stall::begin(&locks, &election);
    assert_eq!(files.renew(session, holds.clone()).await.unwrap(), []);
    std::fs::remove_file(dir.path().join("demo.lock")).unwrap();
    assert_eq!(files.renew(session, holds).await.unwrap(), [election]);
    stall.end().await;
}

/// The next token, and after how long it was granted.
async fn succeeds(files: &dyn Backend, bid: &Bid) -> (u64, Duration) {
    let begun = std::time::Instant::now();
    loop {
        let stands = files.acquire(bid.clone()).await.unwrap();
        if let Some(token) = stands.token_of(bid.session) {
            return (token.get(), begun.elapsed());
        }
        tokio::time::sleep(stands.again.expect("when to ask again")).await;
    }
}

/// Regression: the next candidate led at once, beside the holder, and tokens began again. The
/// holder's own process then took each token for one that it had given up already.
#[tokio::test]
async fn who_deletes_the_record_with_the_lock_lets_nobody_in_early_and_ends_no_count() {
    let dir = tempfile::tempdir().unwrap();
    let delete = || {
        for file in ["demo.json", "demo.lock"] {
            std::fs::remove_file(dir.path().join(file)).unwrap();
        }
    };
    let (first, _, bid) = files(dir.path(), 1);
    let (second, _, other) = files(dir.path(), 2);
    let begun = first.acquire(bid.clone()).await.unwrap().revision.get();
    second.acquire(other.clone()).await.unwrap();
    delete();
    // The second candidate has seen who leads.
    let (token, waited) = succeeds(&*second, &other).await;
    assert!(token == begun + 1 && waited >= SECOND, "token {token} after {waited:?}");
    delete();
    // The holder hears of it, and says it to those who have not.
    let demo = vec![bid.election];
    let stands = second.look(demo.clone()).await.unwrap().remove(0);
    assert_eq!((stands.holder, stands.revision.get()), (None, token));
    let (third, _, new) = files(dir.path(), 3);
    let (token, waited) = succeeds(&*third, &new).await;
    assert!(token == begun + 2 && waited >= SECOND, "token {token} after {waited:?}");
    // Nobody leads any more: what is deleted now stays away, and nobody waits.
    let (session, election, ttl) = (new.session, new.election.clone(), new.ttl);
    let hold = Hold { session, election, token: tenure_core::Token::new(token), ttl };
    assert!(third.release(hold, None).await.unwrap());
    delete();
    for former in [&second, &third] {
        assert_eq!(former.look(demo.clone()).await.unwrap()[0].holder, None);
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    let won = third.acquire(new).await.unwrap();
    assert_eq!(won.revision.get(), begun + 3, "{won:?}");
    // Nobody is there who has seen them, and a fence has.
    drop((first, second, third));
    delete();
    let (fourth, _, bid) = files(dir.path(), 4);
    let won = fourth.acquire(bid).await.unwrap();
    assert!(won.revision.get() > begun + 3, "{won:?}");
}

#[test]
fn a_url_names_a_directory_and_where_it_was_before() {
    let (path, former) = directories("file:///a%20b?also=/c%26d&also=/e&also=/a b").unwrap();
    assert_eq!(path, PathBuf::from("/a b"));
    assert_eq!(former, [PathBuf::from("/c&d"), PathBuf::from("/e")]);
    for wrong in ["file://locks", "file:///a?mode=7", "file:///a?also=b"] {
        assert!(directories(wrong).is_err(), "{wrong}");
    }
}

/// Regression: each of these made a second directory, in which a second instance led.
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
        let why = open(name).unwrap_err().to_string();
        assert!(why.contains("create the directory first"), "{name}: {why}");
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    std::fs::create_dir(dir.path().join("old,")).unwrap();
    for name in ["old,", "old,/new", "Größe (2)/a_b-c.d"] {
        assert_eq!(open(name), Ok(()), "{name}");
    }
}
