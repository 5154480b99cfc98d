//! The electors that candidates share on PostgreSQL and Redis.
//!
//! An elector of its own would cost each candidate a thread and a stream of renewals. A shared one
//! renews all its leases in one request. They must have one length, so each TTL has its own electors.
//! Each lease still has its own expiry in the store, because older versions of Tenure go by that.
//!
//! **Invariant:** an elector serves one candidate per election, because a second campaign would
//! replace the first. No elector is closed while it has a candidate.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tenure::Elector;
use tenure_core::{ElectionName, timing::Ttl};
use tokio::{
    sync::SetOnce,
    time::{Instant, sleep},
};

use super::reader::ping_backend;
use crate::http::wire::Problem;

/// An elector commits one statement at a time, so there is one for each connection of the pool that
/// they share. Redis needs only one, since its requests are pipelined.
pub(super) const ELECTORS_ON_POSTGRES: usize = 4;
/// An elector without candidates closes after one or two such intervals. That is long enough for a
/// client that takes a lock every few seconds to find it still connected.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// Clients that ask for another TTL each time would leave an idle elector behind with every request.
/// So only this many stay idle, which is the usual number for one TTL.
const MAX_IDLE: usize = ELECTORS_ON_POSTGRES;
/// An elector whose connection has failed gets no candidates for this long, so that they try another
/// one. It reconnects by itself meanwhile.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// The result of connecting an elector. Candidates can wait for it.
type Connection = Arc<SetOnce<Result<Elector, Problem>>>;

#[derive(Debug)]
struct Entry {
    connection: Connection,
    ttl: Ttl,
    /// The elections for which it has a candidate.
    elections: BTreeSet<ElectionName>,
    used_at: Instant,
    usable_from: Instant,
}

#[derive(Debug, Default)]
struct Entries {
    by_id: BTreeMap<u64, Entry>,
    next_id: u64,
}

/// The electors of one port. Clones share them.
#[derive(Debug, Clone)]
pub(super) struct ElectorPool {
    entries: Arc<Mutex<Entries>>,
    /// Candidates with the same TTL are spread over this many electors.
    electors_per_ttl: usize,
}

/// Reserves an election at one elector. Keep it for as long as the campaign and its leadership.
#[derive(Debug)]
pub(crate) struct ElectorClaim {
    pool: ElectorPool,
    id: u64,
    election: ElectionName,
}

impl ElectorPool {
    pub(super) fn new(electors_per_ttl: usize) -> Self {
        Self { entries: Arc::default(), electors_per_ttl }
    }

    /// Claims an elector, and calls `connect` if none is suitable. One that is already connected must
    /// respond to a ping, or else the next one is tried. If none responds, a new one is connected. Its
    /// failure then sends the client to another port.
    pub(super) async fn get<F>(
        &self,
        election: &ElectionName,
        ttl: Ttl,
        connect: impl Fn() -> F,
    ) -> Result<(Elector, ElectorClaim), Problem>
    where
        F: Future<Output = Result<Elector, Problem>> + Send + 'static,
    {
        loop {
            let (id, connection, is_new) = self.claim(election, ttl);
            let claim = ElectorClaim { pool: self.clone(), id, election: election.clone() };
            if is_new {
                tokio::spawn(self.clone().maintain(id, Arc::clone(&connection), connect()));
            }
            let was_connected = connection.initialized();
            let elector = connection.wait().await.clone()?;
            if !was_connected || ping_backend(&elector).await.is_ok() {
                return Ok((elector, claim));
            }
            if let Some(entry) = self.entries.lock().by_id.get_mut(&id) {
                entry.usable_from = Instant::now() + FAILURE_PAUSE;
            }
        }
    }

    /// The existing elector for a new candidate, or `None` if it needs a new one.
    ///
    /// Candidates are spread evenly over `electors_per_ttl` electors. An election with more candidates than
    /// that needs extra ones. This always prefers the oldest electors, so that the extra ones become idle and
    /// close when the crowd has gone.
    fn choose(&self, entries: &Entries, election: &ElectionName, ttl: Ttl) -> Option<u64> {
        let now = Instant::now();
        let usable = entries.by_id.iter().filter(|(_, it)| it.ttl == ttl && it.usable_from <= now);
        let may_grow = usable.clone().count() < self.electors_per_ttl;
        let available = usable.filter(|(_, entry)| !entry.elections.contains(election));
        // Ids rise, so the map is sorted by age.
        let oldest = available.take(self.electors_per_ttl);
        let (id, least_used) = oldest.min_by_key(|(_, entry)| entry.elections.len())?;
        // Until there are enough electors, a new one is better than one that has candidates.
        let prefers_new = may_grow && !least_used.elections.is_empty();
        (!prefers_new).then_some(*id)
    }

    /// Adds the election to an entry. Returns its id, its connection, and whether it is new.
    fn claim(&self, election: &ElectionName, ttl: Ttl) -> (u64, Connection, bool) {
        let (mut entries, now) = (self.entries.lock(), Instant::now());
        let reused_id = self.choose(&entries, election, ttl);
        entries.next_id += 1;
        let id = reused_id.unwrap_or(entries.next_id);
        let entry = entries.by_id.entry(id).or_insert_with(|| Entry {
            connection: Connection::default(),
            ttl,
            elections: BTreeSet::new(),
            used_at: now,
            usable_from: now,
        });
        entry.elections.insert(election.clone());
        (id, Arc::clone(&entry.connection), reused_id.is_none())
    }

    /// Connects an elector, even if its first candidate gives up. Then removes idle electors, until
    /// this one is gone.
    async fn maintain(
        self,
        id: u64,
        connection: Connection,
        connect: impl Future<Output = Result<Elector, Problem>>,
    ) {
        let result = connect.await;
        if result.is_err() {
            self.entries.lock().by_id.remove(&id);
        }
        // Nothing else sets it, so this cannot fail.
        let _ = connection.set(result);
        // The elector closes when its last handle is dropped, so this task must not keep one.
        drop(connection);
        while self.entries.lock().by_id.contains_key(&id) {
            sleep(IDLE_TIME).await;
            let is_needed =
                |it: &Entry| !it.elections.is_empty() || it.used_at.elapsed() < IDLE_TIME;
            self.entries.lock().by_id.retain(|_, entry| is_needed(entry));
        }
    }
}

impl Drop for ElectorClaim {
    fn drop(&mut self) {
        let entries = &mut self.pool.entries.lock().by_id;
        if let Some(entry) = entries.get_mut(&self.id) {
            entry.elections.remove(&self.election);
            entry.used_at = Instant::now();
        }
        let idle = entries.iter().filter(|(_, entry)| entry.elections.is_empty());
        if idle.clone().count() > MAX_IDLE
            && let Some((&oldest, _)) = idle.min_by_key(|(_, entry)| entry.used_at)
        {
            entries.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidates_are_spread_and_the_first_of_an_election_gets_no_extra_elector() {
        // Each letter is a candidate for that election. Each digit is its elector, in order of creation.
        for (elections, expected) in
            [("abcd", "0101"), ("aaa", "012"), ("aaabcd", "012010"), ("aaabcb", "012012")]
        {
            let (pool, mut ids) = (ElectorPool::new(2), Vec::new());
            let chosen = elections.chars().map(|letter| {
                let (id, _, is_new) =
                    pool.claim(&letter.to_string().parse().unwrap(), Ttl::DEFAULT);
                ids.extend(is_new.then_some(id));
                ids.iter().position(|known| *known == id).unwrap().to_string()
            });
            assert_eq!(chosen.collect::<String>(), expected, "{elections}");
        }
    }
}
