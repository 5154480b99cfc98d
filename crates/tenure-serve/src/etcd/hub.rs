//! What changes in the records, asked from the node once for all watches.
//!
//! A change wakes those whose keys it touches, and now and then everybody, so that no quiet watch
//! stays so far behind that it would have missed something. A thousand watches may wait for the same
//! change: what comes alone is passed on to the clients of all that have heard everything before it,
//! without waking a single one.
//!
//! **Invariant:** a slow watch costs nobody else anything: it keeps its own place, and what it has
//! missed here it asks the node for, which may say that it is too late.

mod ears;

use std::{
    collections::{BTreeMap, VecDeque},
    future::poll_fn,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hyper::body::Bytes;
use tenure_core::{
    Revision,
    ledger::records::{Blob, Change, Changed, Forgotten, Keys, KeysEnd, Query, Record, Since},
};
use tenure_quorum::{
    client::{Client, ClientError},
    wire::{AboutRecords, Question, RecordsAnswer, RecordsReply, Reply},
};
use tokio::{sync::watch, time::sleep};

pub(super) use ears::{Ear, Listener, Place, Reader};
use ears::{Ears, Post};

/// Writes what a reader is told of a change, in a Raft term, when everything up to a revision is
/// known.
pub(super) type Encoder<'a> =
    &'a (dyn Fn(&Reader, &Arc<Change>, u64, Revision) -> Bytes + Send + Sync);

/// Most changes that are kept here.
const MOST: usize = 4096;
/// Most bytes in them.
const BYTES: usize = 8 << 20;
/// Everybody is woken after so many changes, and after so many bytes.
const ALL_AFTER: (usize, usize) = (MOST / 4, BYTES / 4);
/// A watch is given about as many bytes at once: the libraries of most clients refuse a message of
/// four megabytes, and would ask for the same one again.
pub(super) const ENOUGH: usize = 1 << 20;
/// Pause after a question that was not answered.
const AGAIN: Duration = Duration::from_millis(50);

/// How far the ledger is, as far as this port was told.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// The last change of all.
    pub(super) revision: Revision,
    /// The Raft term.
    pub(super) term: u64,
    /// The number of the next change of a record.
    pub(super) next: u64,
}

#[derive(Debug, Default)]
struct Backlog {
    /// The last changes, up to [`Progress::next`].
    changes: VecDeque<Arc<Change>>,
    bytes: usize,
    progress: Progress,
    /// Nothing is missing here from this revision on.
    complete_from: Revision,
    ears: Ears,
    /// Changes, and bytes in them, since everybody was woken.
    unheard: (usize, usize),
    /// How often everybody was woken.
    round: u64,
}

/// The latest changes, and who waits for more.
#[derive(Debug)]
pub(super) struct Hub {
    known: Mutex<Backlog>,
    news: watch::Sender<Progress>,
}

/// What a watch is given next.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) changes: Vec<Arc<Change>>,
    /// Everything up to this revision was given by now.
    pub(super) until: Revision,
    /// From where on to go on.
    pub(super) next: Since,
    /// Whether there may be others already.
    pub(super) more: bool,
    /// How often everybody was woken by then.
    pub(super) round: u64,
}

impl Hub {
    pub(super) fn new() -> Self {
        Self { known: Mutex::default(), news: watch::Sender::new(Progress::default()) }
    }

    fn known(&self) -> MutexGuard<'_, Backlog> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn progress(&self) -> Progress {
        *self.news.borrow()
    }

    /// Returns when the node has said for the first time how far it is.
    pub(super) async fn begun(&self) {
        // The sender lives as long as this.
        let _ = self.news.subscribe().wait_for(|progress| progress.revision.get() > 0).await;
    }

    /// Returns when all changes before this number have been told here.
    pub(super) async fn reached(&self, next: u64) {
        let _ = self.news.subscribe().wait_for(|progress| progress.next >= next).await;
    }

    /// Goes on for good, or until the node has stopped.
    pub(super) async fn follow(&self, client: &Client, write: Encoder<'_>) {
        let mut since = None;
        loop {
            let about = match since {
                Some(since) => AboutRecords::Follow { since, keys: None },
                // From now on.
                None => AboutRecords::Leases,
            };
            match ask(client, about).await {
                Ok(reply) => since = Some(self.take_in(reply, write)),
                Err(ClientError::Stopped) => return,
                Err(_) => sleep(AGAIN).await,
            }
        }
    }

    fn take_in(&self, reply: RecordsReply, write: Encoder<'_>) -> Since {
        let RecordsReply { revision, next, term, answer, .. } = reply;
        let (mut known, mut touched) = (self.known(), Vec::new());
        let (next, whole) = match answer {
            RecordsAnswer::Changed(Changed { changes, next: now }) => {
                for change in changes {
                    let bytes = change.bytes();
                    known.bytes += bytes;
                    known.unheard = (known.unheard.0 + 1, known.unheard.1 + bytes);
                    touched.push(change.key.clone());
                    known.changes.push_back(Arc::new(change));
                }
                (now, now == next)
            }
            // The first time, or when this port has missed something.
            _ => {
                known.changes.clear();
                (known.bytes, known.unheard) = (0, ALL_AFTER);
                known.complete_from = Revision::new(revision.get() + 1);
                (next, true)
            }
        };
        // With changes left to ask for, this much is known.
        let last = known.changes.back().map(|change| change.revision);
        // What came since everybody was woken stays: quiet watches have not looked at it, and would end
        // if the node had forgotten it, too.
        while known.changes.len() > known.unheard.0
            && (known.changes.len() > MOST || known.bytes > BYTES)
        {
            // The changes of the last revision stay, however many: everybody is about to look at
            // them, and would ask the node for them instead.
            let is_older = |change: &mut Arc<Change>| Some(change.revision) != last;
            let Some(change) = known.changes.pop_front_if(is_older) else { break };
            known.bytes -= change.bytes();
            known.complete_from = Revision::new(change.revision.get() + 1);
        }
        let revision = if whole { revision } else { last.unwrap_or_default() };
        let progress = Progress {
            revision: revision.max(known.progress.revision),
            term: term.max(known.progress.term),
            next,
        };
        known.progress = progress;
        if known.unheard.0 >= ALL_AFTER.0 || known.unheard.1 >= ALL_AFTER.1 {
            known.unheard = (0, 0);
            known.round += 1;
            known.ears.wake_all();
        } else {
            // With others beside it, or of the same revision, it is told together with them.
            let alone = known.changes.back().filter(|_| whole && touched.len() == 1);
            let write = alone.map(|change| {
                move |reader: &Reader| write(reader, change, progress.term, progress.revision)
            });
            let place = Place { next, until: progress.revision, round: known.round };
            let post = write.as_ref().map(|write| Post { write, place });
            touched.iter().for_each(|key| known.ears.wake(key, post.as_ref()));
        }
        self.news.send_replace(progress);
        Since::Number(next)
    }

    /// Takes in how far the node is, as any of its answers says: elections and leases make revisions
    /// without a change of a record.
    pub(super) fn heard(&self, reply: &RecordsReply) {
        let mut known = self.known();
        if reply.next == known.progress.next && reply.revision > known.progress.revision {
            known.progress.revision = reply.revision;
            self.news.send_replace(known.progress);
        }
    }

    /// Tells something of how far the ledger is, if none of these has a change left to look at. They are
    /// told of later changes behind it.
    pub(super) fn tell_progress<'a>(
        &self,
        mut ears: impl Iterator<Item = &'a Arc<Ear>>,
        tell: impl FnOnce(Progress) -> bool,
    ) -> Option<bool> {
        let known = self.known();
        (!ears.any(|ear| ear.is_woken())).then(|| tell(known.progress))
    }

    /// Gives these keys the records that they had at a revision: these are the ones before the change with
    /// that number. False when not all that happened since is known here.
    pub(super) fn undo(
        &self,
        keys: &Keys,
        past: Revision,
        next: u64,
        records: &mut BTreeMap<Blob, Record>,
    ) -> bool {
        let known = self.known();
        let later = known.progress.next.saturating_sub(next);
        let count = usize::try_from(later).ok().and_then(|it| known.changes.len().checked_sub(it));
        let Some(count) = count.filter(|_| past.get() + 1 >= known.complete_from.get()) else {
            return false;
        };
        let since = known.changes.range(..count).rev().take_while(|change| change.revision > past);
        for change in since.filter(|change| keys.contain(&change.key)) {
            match &change.before {
                Some(record) => records.insert(change.key.clone(), record.clone()),
                None => records.remove(&change.key),
            };
        }
        true
    }

    /// How often everybody was woken.
    pub(super) fn round(&self) -> u64 {
        self.known().round
    }

    /// What is woken when something of these keys changes, by its number. It must be there before
    /// anything is looked for.
    pub(super) fn ear(&self, keys: &Keys, listener: &Arc<Listener>, number: i64) -> Arc<Ear> {
        self.known().ears.add(keys, listener, number)
    }

    /// Lets a watch rest that has heard of everything before this, if nothing has come since.
    pub(super) fn rest(&self, ear: &Ear, since: Since, reader: Reader) {
        let known = self.known();
        let Progress { revision, next, .. } = known.progress;
        let is_at_end = match since {
            // The node may have told it more than is known here.
            Since::Number(number) => number == next,
            Since::Revision(first) => first.get() == revision.get() + 1,
        };
        if is_at_end {
            ear.rest(reader);
        }
    }

    /// Returns with the next changes of these keys that `is_it` takes for what was waited for, or
    /// when it is not known whether there were any.
    pub(super) async fn wait(
        &self,
        client: &Client,
        mut since: Since,
        keys: &Keys,
        is_it: impl Fn(&Change) -> bool,
    ) {
        let (listener, mut woken) = (Arc::default(), Vec::new());
        let ear = self.ear(keys, &listener, 0);
        loop {
            ear.listen();
            let batch = match self.look(since, keys) {
                Some(batch) => batch,
                None => match self.fetch(client, since, keys, Revision::default()).await {
                    Ok(Ok(batch)) => batch,
                    _ => return,
                },
            };
            if batch.changes.iter().any(|change| is_it(change)) {
                return;
            }
            since = batch.next;
            if !batch.more {
                poll_fn(|cx| listener.poll_woken(cx, &mut woken)).await;
            }
        }
    }

    /// The next changes of these keys, from the node: they are no longer known here. Without any, it
    /// says after a while how far it is. Those up to a revision may be known to the caller. An error
    /// is [`ClientError::Stopped`]: after any other one, the node is asked again.
    pub(super) async fn fetch(
        &self,
        client: &Client,
        since: Since,
        keys: &Keys,
        known: Revision,
    ) -> Result<Result<Batch, Forgotten>, ClientError> {
        loop {
            let about = AboutRecords::Follow { since, keys: Some(keys.clone()) };
            match ask(client, about).await {
                Ok(RecordsReply { answer: RecordsAnswer::Changed(changed), .. }) => {
                    let last = changed.changes.last().map(|change| change.revision);
                    let changes = changed.changes.into_iter().map(Arc::new).collect();
                    let (until, next) = (last.unwrap_or_default(), Since::Number(changed.next));
                    let round = self.round();
                    return Ok(Ok(Batch { changes, until, next, more: true, round }));
                }
                Ok(RecordsReply { answer: RecordsAnswer::Forgotten(forgotten), .. }) => {
                    return Ok(self.nothing_new(client, keys, known).await.ok_or(forgotten));
                }
                Err(error @ ClientError::Stopped) => return Err(error),
                Ok(_) | Err(_) => sleep(AGAIN).await,
            }
        }
    }

    /// Although changes are forgotten, a single key that is there and was not written since has not
    /// changed. So whoever waits for the end of a record, as candidates do for days, need not begin
    /// anew when a connection breaks.
    async fn nothing_new(&self, client: &Client, keys: &Keys, known: Revision) -> Option<Batch> {
        if keys.end != KeysEnd::Alone {
            return None;
        }
        let about = AboutRecords::Find { query: Query::of(keys.clone()), present: false };
        let reply = ask(client, about).await.ok()?;
        let RecordsAnswer::Found(found) = reply.answer else { return None };
        let is_same = found.records.first().is_some_and(|entry| entry.record.changed <= known);
        // A node that was started again may not have come so far yet.
        (is_same && reply.revision >= known).then(|| Batch {
            changes: Vec::new(),
            until: reply.revision,
            next: Since::Number(reply.next),
            more: true,
            round: self.round(),
        })
    }

    /// What is known here, or the first part of it; none when some of it is not.
    pub(super) fn look(&self, since: Since, keys: &Keys) -> Option<Batch> {
        let known = self.known();
        let Progress { revision: until, next: end, .. } = known.progress;
        let first = end.checked_sub(known.changes.len() as u64)?;
        let at = match since {
            Since::Revision(revision) if revision < known.complete_from => return None,
            Since::Revision(revision) => {
                known.changes.partition_point(|change| change.revision < revision)
            }
            Since::Number(number) => {
                usize::try_from(number.checked_sub(first)?).ok()?.min(known.changes.len())
            }
        };
        let next = match since {
            Since::Number(number) => Since::Number(number.max(end)),
            // The revision that was asked for is still to come.
            Since::Revision(revision) if revision > until => since,
            Since::Revision(_) => Since::Number(end),
        };
        let round = known.round;
        let mut batch = Batch { changes: Vec::new(), until, next, more: false, round };
        let (mut bytes, numbers) = (0, first + at as u64..);
        let wanted = known.changes.range(at..).zip(numbers);
        for (change, number) in wanted.filter(|(change, _)| keys.contain(&change.key)) {
            // The changes of one revision are told together.
            let last = batch.changes.last().map(|change| change.revision);
            if let Some(last) = last.filter(|last| bytes >= ENOUGH && *last != change.revision) {
                return Some(Batch {
                    until: last,
                    next: Since::Number(number),
                    more: true,
                    ..batch
                });
            }
            bytes += change.bytes();
            batch.changes.push(change.clone());
        }
        Some(batch)
    }
}

/// Asks the node about records.
pub(super) async fn ask(client: &Client, about: AboutRecords) -> Result<RecordsReply, ClientError> {
    match client.ask(Question::Records(about)).await? {
        Reply::Records(reply) => Ok(*reply),
        reply => Err(ClientError::unexpected(&reply)),
    }
}
