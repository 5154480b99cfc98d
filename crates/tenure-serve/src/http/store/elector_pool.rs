//! The electors that candidates share on PostgreSQL and Redis. Each renews all its leases in one request.
//!
//! **Invariant:** an elector serves one candidate per election, because a second campaign would
//! replace the first. No candidate closes an elector.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tenure::{Elector, Error};
use tenure_core::{ElectionName, timing::Ttl};
use tokio::{
    sync::SetOnce,
    time::{Instant, sleep},
};

use crate::http::wire::problem::Problem;

/// An elector without candidates closes after one or two such intervals.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// Limits the cost of clients that ask for another lease each time.
const MAX_IDLE: usize = 4;
/// An elector whose connection has failed gets no candidates for this long. Another may get through.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

type Connected = Arc<SetOnce<Result<Elector, Problem>>>;
type Entries = Arc<Mutex<Vec<Entry>>>;

#[derive(Debug)]
struct Entry {
    elector: Connected,
    ttl: Ttl,
    elections: BTreeSet<ElectionName>,
    used_at: Instant,
    usable_from: Instant,
}

/// The electors of one port.
#[derive(Debug)]
pub(crate) struct SharedElectors {
    entries: Entries,
    /// Candidates with the same lease are spread over this many electors.
    width: usize,
}

/// Reserves an election at one elector. Keep it for as long as the campaign and its leadership.
#[derive(Debug)]
pub(crate) struct Claim {
    entries: Entries,
    elector: Connected,
    election: ElectionName,
}

impl SharedElectors {
    pub(crate) fn new(width: usize) -> Self {
        Self { entries: Arc::default(), width }
    }

    /// An elector whose store responds, so that an outage sends the client to another port.
    pub(crate) async fn get<F>(
        &self,
        election: &ElectionName,
        ttl: Ttl,
        connect: impl Fn() -> F,
    ) -> Result<(Elector, Claim), Problem>
    where
        F: Future<Output = Result<Elector, Problem>> + Send + 'static,
    {
        loop {
            let claim = self.claim(election, ttl, &connect);
            let is_new = !claim.elector.initialized();
            let elector = claim.elector.wait().await.clone()?;
            if is_new || ping(&elector).await.is_ok() {
                return Ok((elector, claim));
            }
            claim.update(|entry| entry.usable_from = Instant::now() + FAILURE_PAUSE);
        }
    }

    fn claim<F>(&self, election: &ElectionName, ttl: Ttl, connect: impl Fn() -> F) -> Claim
    where
        F: Future<Output = Result<Elector, Problem>> + Send + 'static,
    {
        let (mut entries, now) = (self.entries.lock(), Instant::now());
        let is_usable = |entry: &Entry| entry.ttl == ttl && entry.usable_from <= now;
        let has_enough = entries.iter().filter(|entry| is_usable(entry)).count() >= self.width;
        let free =
            entries.iter_mut().filter(|it| is_usable(it) && !it.elections.contains(election));
        let least_used = free.take(self.width).min_by_key(|entry| entry.elections.len());
        let elector = if let Some(entry) =
            least_used.filter(|it| has_enough || it.elections.is_empty())
        {
            entry.elections.insert(election.clone());
            Arc::clone(&entry.elector)
        } else {
            let (elector, elections) = (Connected::default(), BTreeSet::from([election.clone()]));
            entries.push(Entry {
                elector: Arc::clone(&elector),
                ttl,
                elections,
                used_at: now,
                usable_from: now,
            });
            tokio::spawn(maintain(Arc::clone(&self.entries), Arc::clone(&elector), connect()));
            elector
        };
        Claim { entries: Arc::clone(&self.entries), elector, election: election.clone() }
    }
}

/// Connects an elector, even if its first candidate gives up, and removes it once it is idle.
async fn maintain(
    entries: Entries,
    elector: Connected,
    connect: impl Future<Output = Result<Elector, Problem>>,
) {
    let result = connect.await;
    entries.lock().retain(|entry| result.is_ok() || !Arc::ptr_eq(&entry.elector, &elector));
    // Nothing else sets it.
    let _ = elector.set(result);
    let is_open = Arc::downgrade(&elector);
    drop(elector);
    while is_open.strong_count() > 0 {
        sleep(IDLE_TIME).await;
        entries.lock().retain(|it| !it.elections.is_empty() || it.used_at.elapsed() < IDLE_TIME);
    }
}

/// Fails if this is PostgreSQL or Redis, and it does not respond.
pub(crate) async fn ping(elector: &Elector) -> Result<(), String> {
    let ping = elector.with_backend(|store| async move {
        let Some(upkeep) = store.upkeep() else { return Ok(()) };
        upkeep.ping().await
    });
    ping.await.map_err(|error| match error {
        Error::Work(cause) => cause.to_string(),
        error => error.to_string(),
    })
}

impl Claim {
    fn update(&self, change: impl FnOnce(&mut Entry)) {
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.iter_mut().find(|it| Arc::ptr_eq(&it.elector, &self.elector)) {
            change(entry);
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.update(|entry| {
            entry.elections.remove(&self.election);
            entry.used_at = Instant::now();
        });
        let mut entries = self.entries.lock();
        let idle = entries.iter().enumerate().filter(|(_, entry)| entry.elections.is_empty());
        if idle.clone().count() > MAX_IDLE
            && let Some((oldest, _)) = idle.min_by_key(|(_, entry)| entry.used_at)
        {
            entries.remove(oldest);
        }
    }
}
