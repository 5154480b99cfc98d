//! `file:///directory`: elections among the processes of one machine, without any daemon.
//!
//! Each election has two files: `NAME.lock`, locked by its holder for as long as it holds, and
//! `NAME.json`, which says who holds it with which token. The kernel releases the lock when the
//! holder dies, however it dies, so a successor leads within a millisecond; and it never
//! releases it before, so a holder that is only paused keeps it: nobody else can lead until it
//! goes on or dies. A copy of the descriptor ([`Locks`]) keeps it as well: other processes that run
//! the work get one, and the lock lives as long as the last of them. Giving leadership up unlocks,
//! copies or not, because the work has ended. Deleting a lock file takes the election from its
//! holder; the next one waits until that holder's lease is over. So that this holds also when the
//! record is deleted, processes remember it, and whoever may lead writes it again.
//!
//! `internals/stores.md` says which file stands for what.

mod access;
mod files;
mod hints;
mod lock;
mod names;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    io,
    os::fd::OwnedFd,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, TryLockError, Weak,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
};

use core::{future::Future, pin::Pin, time::Duration};
use tenure_core::{
    CandidateId, ElectionName, SessionId,
    backend::{
        Answer, Backend, Bid, Capabilities, Change, Connect, ConnectError, Guarantee, Hold,
        Holding, Slot, StoreError,
    },
    timing::Ttl,
};
use tokio::task::JoinError;

use crate::system;
use files::Directory;
use hints::Hints;
use lock::Lock;

/// A lock that was closed a moment ago is free a moment later: the kernel tells of the closing
/// first.
const SOON: Duration = Duration::from_millis(1);
/// Nothing tells when somebody gives up an election where it was kept before.
const ELSEWHERE: Duration = Duration::from_millis(100);

/// One asks the disk at a time. The others wait without a thread: a disk that stalls would gather
/// one with each attempt, until none is left for renewals.
type Turn = Arc<tokio::sync::Mutex<()>>;

/// One process's locks in a directory.
#[derive(Debug)]
struct Files {
    directory: Directory,
    hints: Hints,
    open: Arc<OpenFiles>,
    turns: Turns,
    capabilities: Capabilities,
}

/// For what is about many elections.
#[derive(Debug, Default)]
struct Turns {
    renewals: Turn,
    looks: Turn,
    closes: Turn,
}

/// Files that are held or waited for. A waiter keeps its file open: closing it would look like
/// a release to everybody else.
///
/// Each is behind a lock of its own: a slow disk that flushes the grant of one election does not
/// hold up the renewals of others.
#[derive(Debug, Default)]
struct OpenFiles {
    places: Mutex<BTreeMap<ElectionName, Arc<Place>>>,
    /// Sessions with lower numbers are over. A bid of theirs may still wait for its turn.
    first: AtomicU32,
}

/// One election's file.
#[derive(Debug, Default)]
struct Place {
    /// Of what changes it.
    turn: Turn,
    kept: Mutex<Option<(SessionId, Lock)>>,
    /// Until when this process may believe that it leads, by `CLOCK_BOOTTIME` in nanoseconds; 0 when
    /// it has given that up. Changed while `kept` is locked, and read without that: nobody who looks is
    /// in the way of a renewal.
    believed: AtomicU64,
}

impl Place {
    /// A lease of this length was confirmed just now.
    fn confirm(&self, ttl: Ttl) {
        self.believed.store((system::moment() + ttl.get()).as_nanos(), Ordering::SeqCst);
    }
}

/// Whether somebody waits for a change. A disk that stalls can hold one up until it is given up and
/// asked for again: then it must not undo what has happened to the election since.
#[derive(Debug)]
struct Demand(Weak<()>);

impl Demand {
    /// To be looked at while the place of the election is locked, so that nothing comes in between.
    fn is_given_up(&self) -> bool {
        self.0.strong_count() == 0
    }
}

impl OpenFiles {
    /// What is kept of an election, if anything is; there is room for it from now on.
    fn of(&self, election: &ElectionName) -> Arc<Place> {
        Arc::clone(lock(&self.places).entry(election.clone()).or_default())
    }

    fn turn(&self, election: &ElectionName) -> Turn {
        Arc::clone(&self.of(election).turn)
    }

    fn known(&self, election: &ElectionName) -> Option<Arc<Place>> {
        lock(&self.places).get(election).cloned()
    }

    /// Whether this process may still believe that it leads, also if somebody has deleted the files.
    fn may_lead(&self, election: &ElectionName) -> bool {
        let until = self.known(election).map_or(0, |place| place.believed.load(Ordering::SeqCst));
        until > system::moment().as_nanos()
    }

    /// Takes out what is kept of an election, if it `may` go when its turn comes, by its session.
    fn remove(
        &self,
        election: &ElectionName,
        may: impl Fn(SessionId, &Lock) -> bool,
    ) -> Option<Lock> {
        let place = self.known(election)?;
        let mut kept = lock(&place.kept);
        let removed = kept.take_if(|(holder, had)| may(*holder, had));
        if removed.is_some() {
            place.believed.store(0, Ordering::SeqCst);
        }
        drop(kept);
        drop(place);
        let mut all = lock(&self.places);
        // A thread that is at work on it has a copy, and may be about to put something in.
        let unused =
            |place: &Arc<Place>| Arc::strong_count(place) == 1 && lock(&place.kept).is_none();
        if all.get(election).is_some_and(unused) {
            all.remove(election);
        }
        removed.map(|(_, lock)| lock)
    }
}

/// The locks that this process holds, for callers that must keep one beyond its death.
#[derive(Debug, Clone)]
pub(crate) struct Locks(Arc<OpenFiles>);

impl Locks {
    /// A copy of the lock on an election, when this process has it.
    pub(crate) fn copy(&self, election: &ElectionName) -> io::Result<Option<OwnedFd>> {
        let Some(place) = self.0.known(election) else { return Ok(None) };
        let kept = lock(&place.kept);
        let held = kept.as_ref().filter(|(_, lock)| lock.is_granted());
        held.map(|(_, lock)| lock.copy()).transpose()
    }
}

/// What a URL names: a directory, and those in which the same elections were kept before.
fn directories(url: &str) -> Result<(PathBuf, Vec<PathBuf>), String> {
    let text = url.trim_start_matches("file://");
    let (text, query) = text.split_once('?').unwrap_or((text, ""));
    let path = names::path(text);
    let mut former = Vec::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        match pair.strip_prefix("also=").map(names::path) {
            Some(path) if path.is_absolute() => former.push(path),
            _ => return Err(format!("{pair:?} means nothing here: only also=/DIRECTORY does")),
        }
    }
    if !path.is_absolute() {
        let why = "it needs the full path of a directory, for example file:///var/lock/jobs";
        return Err(String::from(why));
    }
    // Versions before this one took `%20` for three characters.
    former.extend(names::spellings(&path).into_iter().filter(|spelled| spelled.is_dir()));
    former.retain(|former| *former != path);
    former.dedup();
    Ok((path, former))
}

/// Uses a directory, and makes it when it is not there, unless it is only to be looked at.
pub(super) fn connect(
    connect: &Connect,
    only_looks: bool,
) -> Result<(Arc<dyn Backend>, Locks), ConnectError> {
    let bad = |why: String| connect.url.refused(why);
    let unusable = |why: String| ConnectError::Unusable { store: connect.url.to_string(), why };
    let (path, former) = directories(connect.url.expose()).map_err(bad)?;
    let directory = if only_looks {
        Directory::existing(path, former).map_err(bad)?
    } else {
        // Releases before percent-decoding may have created it under another spelling.
        if !names::spellings(&path).iter().any(|spelled| spelled.is_dir()) {
            names::check_new(&path).map_err(bad)?;
        }
        Directory::open(path, former).map_err(unusable)?
    };
    let hints = Hints::of(directory.path());
    let open = Arc::<OpenFiles>::default();
    let locks = Locks(Arc::clone(&open));
    let (turns, capabilities) = (Turns::default(), capabilities());
    Ok((Arc::new(Files { directory, hints, open, turns, capabilities }), locks))
}

fn capabilities() -> Capabilities {
    Capabilities {
        store: String::from("file"),
        shortest_ttl: Ttl::MIN.get(),
        ttl_step: Duration::from_millis(1),
        expired_by: String::from("nobody: the kernel releases a lock when its holder dies"),
        one_holder: Guarantee::If(String::from(
            "the directory lies on a local file system of one machine",
        )),
        monotonic_token: Guarantee::If(String::from(
            "nobody deletes the files while a clock is wrong",
        )),
        pushed: Guarantee::Yes,
        queue: false,
        transfer: false,
        pads_leases: false,
        expiry_delay: Duration::ZERO,
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

fn unfinished(error: &JoinError) -> StoreError {
    StoreError::Unavailable { why: format!("the work was given up: {error}") }
}

impl Files {
    /// Runs something that may wait for the disk. What is given up before its turn never begins.
    fn aside<T: Send + 'static>(
        &self,
        turn: Turn,
        work: impl FnOnce(&Directory, &OpenFiles) -> Result<T, StoreError> + Send + 'static,
    ) -> Answer<'static, T> {
        let (directory, open) = (self.directory.clone(), Arc::clone(&self.open));
        Box::pin(async move {
            let turn = turn.lock_owned().await;
            let work = tokio::task::spawn_blocking(move || {
                let _turn = turn;
                work(&directory, &open)
            });
            work.await.unwrap_or_else(|error| Err(unfinished(&error)))
        })
    }

    /// Runs a write for which this process must hold the election. It cannot be released meanwhile.
    fn while_held<T: Send + 'static>(
        &self,
        election: ElectionName,
        write: impl FnOnce(&Directory) -> Result<T, StoreError> + Send + 'static,
    ) -> Answer<'_, T> {
        self.aside(self.open.turn(&election), move |directory, open| {
            let entry = open.of(&election);
            let kept = lock(&entry.kept);
            if !kept.as_ref().is_some_and(|(_, lock)| lock.is_granted()) {
                let why = format!("this process does not hold {election}");
                return Err(StoreError::Refused { why });
            }
            write(directory)
        })
    }

    /// Like [`Self::aside`], for work that ends a hold: it takes effect also when nobody waits for
    /// it any more. What is held here lasts as long as the process, if nobody ends it.
    fn surely<T: Send + 'static>(
        &self,
        turn: Turn,
        work: impl FnOnce(&Directory, &OpenFiles) -> Result<T, StoreError> + Send + 'static,
    ) -> Answer<'static, T> {
        let work = self.aside(turn, work);
        Box::pin(async move {
            let done = tokio::spawn(work).await;
            done.unwrap_or_else(|error| Err(unfinished(&error)))
        })
    }

    /// Like [`Self::aside`], for a change that must not take effect once nobody waits for it.
    fn change<T: Send + 'static>(
        &self,
        turn: Turn,
        work: impl FnOnce(&Directory, &OpenFiles, &Demand) -> Result<T, StoreError> + Send + 'static,
    ) -> Answer<'static, T> {
        let waits = Arc::new(());
        let asked = Demand(Arc::downgrade(&waits));
        let done = self.aside(turn, move |directory, open| work(directory, open, &asked));
        Box::pin(async move {
            let done = done.await;
            drop(waits);
            done
        })
    }
}

impl Backend for Files {
    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn open(&self, session: SessionId, _ttl: Ttl) -> Answer<'_, ()> {
        self.open.first.fetch_max(session.number, Ordering::SeqCst);
        Box::pin(core::future::ready(Ok(())))
    }

    fn close(&self, session: SessionId) -> Answer<'_, ()> {
        self.open.first.fetch_max(session.number.saturating_add(1), Ordering::SeqCst);
        self.surely(Arc::clone(&self.turns.closes), move |directory, open| {
            let elections: Vec<_> = lock(&open.places).keys().cloned().collect();
            // Nothing runs under the sessions before it either: what they held is theirs until then.
            let is_over = |holder: SessionId, _: &Lock| holder.number <= session.number;
            for election in elections {
                if let Some(lock) = open.remove(&election, is_over) {
                    lock.give_up(&directory.lock_path(&election));
                }
            }
            Ok(())
        })
    }

    fn acquire(&self, bid: Bid) -> Answer<'_, Holding> {
        let released = self.hints.released_lately();
        self.change(self.open.turn(&bid.election), move |directory, open, asked| {
            let election = &bid.election;
            let place = open.of(election);
            let mut kept = lock(&place.kept);
            if asked.is_given_up() {
                let why = String::from("it was given up before its turn came");
                return Err(StoreError::Unavailable { why });
            }
            if bid.session.number < open.first.load(Ordering::SeqCst) {
                return Err(StoreError::NoSession { session: bid.session });
            }
            let mut lock = match kept.take() {
                Some((holder, mut lock)) if lock.is_in_place(&directory.lock_path(election)) => {
                    if holder != bid.session {
                        // A later campaign of this process says that nothing runs under the former.
                        lock.end_tenure();
                    }
                    lock
                }
                _ => directory.lock_file(election)?,
            };
            let held = lock.is_granted();
            let mut stand = || {
                let quiet = match lock.try_lock()? && !held {
                    true => directory.quiet(election, &mut lock)?,
                    false => None,
                };
                let mut holding = match lock.is_locked() {
                    true if held || quiet.is_some() => directory.read(election)?,
                    true => directory.grant(&bid, &mut lock)?,
                    false => directory.stand(election)?,
                };
                if !lock.is_granted() {
                    let elsewhere = lock.may_be_held_elsewhere().then_some(ELSEWHERE);
                    let soon = released.then_some(SOON).or(holding.again);
                    holding.again = quiet.or(soon).or(elsewhere);
                }
                Ok(holding)
            };
            let mut stood = stand();
            if stood.is_err() {
                stood = lock.let_go().and(stood);
            }
            if lock.is_granted() {
                place.confirm(bid.ttl);
            }
            *kept = Some((bid.session, lock));
            stood
        })
    }

    fn withdraw(&self, session: SessionId, election: ElectionName) -> Answer<'_, ()> {
        self.change(self.open.turn(&election), move |_, open, asked| {
            let may = |holder: SessionId, _: &Lock| holder == session && !asked.is_given_up();
            drop(open.remove(&election, may));
            Ok(())
        })
    }

    fn renew(&self, session: SessionId, holds: Vec<Hold>) -> Answer<'_, Vec<ElectionName>> {
        self.aside(Arc::clone(&self.turns.renewals), move |directory, open| {
            let kept = |hold: &Hold| {
                let Some(place) = open.known(&hold.election) else { return false };
                match place.kept.try_lock() {
                    Ok(kept) => {
                        let holds = kept.as_ref().is_some_and(|(holder, lock)| {
                            let in_place = lock.is_in_place(&directory.lock_path(&hold.election));
                            *holder == session && lock.is_granted() && in_place
                        });
                        if holds {
                            place.confirm(hold.ttl);
                        }
                        holds
                    }
                    // This process is at work on it, and does not lose it meanwhile, unless somebody
                    // deletes the file.
                    Err(TryLockError::WouldBlock) => directory.is_in_place(hold),
                    Err(TryLockError::Poisoned(_)) => false,
                }
            };
            Ok(holds.iter().filter(|hold| !kept(hold)).map(|hold| hold.election.clone()).collect())
        })
    }

    fn release(&self, hold: Hold, _successor: Option<CandidateId>) -> Answer<'_, bool> {
        // The hold's token says which tenure ends: the release does no harm to a later one.
        self.surely(self.open.turn(&hold.election), move |directory, open| {
            let is_it = |holder: SessionId, lock: &Lock| {
                holder == hold.session && lock.is_granted_as(hold.token)
            };
            let Some(lock) = open.remove(&hold.election, is_it) else {
                return Ok(false);
            };
            lock.give_up(&directory.lock_path(&hold.election));
            directory.ended(&hold);
            Ok(true)
        })
    }

    fn look(&self, elections: Vec<ElectionName>) -> Answer<'_, Vec<Holding>> {
        self.aside(Arc::clone(&self.turns.looks), move |directory, open| {
            let stands = |election: &ElectionName| {
                // Who has never seen the election knows of this process by its record alone.
                if open.may_lead(election)
                    && let Err(error) = directory.put_back(election)
                {
                    tracing::warn!(%election, %error, "the record of its leader is lost");
                }
                directory.stand(election)
            };
            elections.iter().map(stands).collect()
        })
    }

    fn list(&self, prefix: String) -> Answer<'_, Vec<ElectionName>> {
        self.aside(Arc::clone(&self.turns.looks), move |directory, _| directory.list(&prefix))
    }

    fn run_record(&self, election: ElectionName) -> Answer<'_, Option<Vec<u8>>> {
        self.aside(Arc::clone(&self.turns.looks), move |directory, _| {
            directory.run_record(&election)
        })
    }

    fn replace_run_record(
        &self,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: String,
    ) -> Answer<'_, bool> {
        self.while_held(election.clone(), move |directory| {
            directory.replace_run_record(&election, expected.as_deref(), &record)
        })
    }

    fn take(&self, slot: Slot) -> Answer<'_, Slot> {
        self.while_held(slot.election.clone(), move |directory| directory.take(&slot))
    }

    fn slot(&self, election: ElectionName) -> Answer<'_, Option<Slot>> {
        self.aside(Arc::clone(&self.turns.looks), move |directory, _| directory.slot(&election))
    }

    fn follow(&self, _election: ElectionName) {}

    fn unfollow(&self, _election: &ElectionName) {}

    fn changed(&self) -> Pin<Box<dyn Future<Output = Change> + Send + '_>> {
        Box::pin(self.hints.next())
    }
}
