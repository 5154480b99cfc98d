//! Renews the leases of a session in one statement, and reads the requests for their leaders.
//!
//! A renewal can be held up in three ways, and each has its own remedy:
//!
//! | cause | remedy |
//! |---|---|
//! | a slow statement ahead of it on the connection | send it on the spare connection too (`hedge`) |
//! | a locked row, which would cost an agent all its leases | renew the others (`renew_unlocked`) |
//! | earlier renewals that wait in a slow pooler | send only the latest (`RenewalQueue`) |

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tenure_core::{
    SessionId,
    backend::{HeldLease, LeaderRequest, StoreError},
};
use tokio_postgres::types::Type;

use super::{StoreState, millis, process_id, renewal_queue::RenewalQueue, token_to_sql};
use crate::{
    connection::SqlParam,
    error::QueryError,
    reconnect::{Lane, ReconnectingClient},
    row::{Row, RowError},
    timeouts::{SLOW_RESPONSE, Timeouts},
};

/// Our own statements lock a row only for a moment. If it is locked in this many attempts, another
/// transaction holds it.
const LOCKED_ATTEMPTS: usize = 3;

#[derive(Debug)]
pub(crate) struct Renewer {
    /// Needed only if the timeout lets a response take longer than [`SLOW_RESPONSE`].
    queue: Option<RenewalQueue>,
    /// Since when locked rows have kept the renewals of these sessions from succeeding.
    blocked_since: Mutex<BTreeMap<SessionId, Instant>>,
}

impl Renewer {
    pub(crate) fn new(timeouts: Timeouts) -> Self {
        let queue = (timeouts.idle > SLOW_RESPONSE).then(RenewalQueue::default);
        Self { queue, blocked_since: Mutex::default() }
    }
}

impl StoreState {
    /// Returns the request for each lease's leader, or `None` if that lease has lapsed.
    pub(super) async fn renew(
        &self,
        session: SessionId,
        leases: &[HeldLease],
    ) -> Result<Vec<Option<LeaderRequest>>, StoreError> {
        let ttl = leases.first().map(|lease| lease.ttl.for_intervals(true));
        let delay = ttl.map_or(Duration::ZERO, |ttl| ttl.renew_interval() / 4);
        let has_backlog = self.client.backlog();
        // If the renewal has no response after `delay`, send it on the spare connection too, but only if
        // other statements are ahead of it. With none, the server itself is slow, and a second connection
        // would not help. Two cases always hedge: a shared connection, where another elector's renewal may
        // be the slow statement, and a long timeout, where the work might have to stop before a dead
        // connection is replaced.
        let always_hedges = self.dialer.is_shared || self.renewer.queue.is_some();
        let should_hedge = || !leases.is_empty() && (always_hedges || has_backlog());
        let renewal =
            self.hedge(delay, should_hedge, |client| self.renew_on(client, session, leases, delay));
        let rows = match &self.renewer.queue {
            Some(queue) => queue.run(&self.client, renewal).await?,
            None => renewal.await?,
        };
        // The session is no longer blocked, unless this renewed a single lease: that may be a new grant,
        // which says nothing about the session's other rows.
        if leases.len() != 1 {
            self.renewer.blocked_since.lock().remove(&session);
        }
        let renewed = rows.iter().map(|row| Ok((row.get("election")?, row.get("request")?)));
        let renewed: BTreeMap<&str, Option<&str>> = renewed.collect::<Result<_, RowError>>()?;
        let request = |name| Some(LeaderRequest::from_text(renewed.get(name)?.unwrap_or_default()));
        Ok(leases.iter().map(|lease| request(lease.election.as_str())).collect())
    }

    /// Returns the renewed rows.
    async fn renew_on(
        &self,
        client: &ReconnectingClient,
        session: SessionId,
        leases: &[HeldLease],
        retry_delay: Duration,
    ) -> Result<Vec<Row>, QueryError> {
        match leases.len() {
            0 | 1 => self.send_renewal(client, &self.sql.renew_one, session, leases).await,
            _ if self.dialer.is_shared => {
                self.renew_unlocked(client, session, leases.to_vec(), retry_delay).await
            }
            _ => self.send_renewal(client, &self.sql.renew_many, session, leases).await,
        }
    }

    /// Skips locked rows. A session has one deadline for all its leases, so this fails while any
    /// row is locked. After a quarter of a lease, it gives up the locked ones to save the others.
    async fn renew_unlocked(
        &self,
        client: &ReconnectingClient,
        session: SessionId,
        mut leases: Vec<HeldLease>,
        retry_delay: Duration,
    ) -> Result<Vec<Row>, QueryError> {
        let (mut renewed, started_at) = (Vec::new(), Instant::now());
        for attempt in 0..LOCKED_ATTEMPTS {
            if attempt > 0 {
                tokio::time::sleep(retry_delay).await;
            }
            let mut locked = BTreeSet::new();
            for row in self.send_renewal(client, &self.sql.renew_unlocked, session, &leases).await?
            {
                if row.get("is_locked")? {
                    locked.insert(row.get::<String>("election")?);
                } else {
                    renewed.push(row);
                }
            }
            if locked.is_empty() {
                return Ok(renewed);
            }
            leases.retain(|lease| locked.contains(lease.election.as_str()));
        }
        let blocked_for =
            self.renewer.blocked_since.lock().entry(session).or_insert(started_at).elapsed();
        // Fail for now if the rows have not been locked for long. Also fail if all of them are locked: an
        // earlier renewal of ours is then probably waiting for its commit.
        if renewed.is_empty() || leases.iter().any(|lease| blocked_for < lease.ttl.get() / 4) {
            let why = String::from("another transaction holds a lock on a lease's row");
            return Err(StoreError::Unavailable { why }.into());
        }
        for HeldLease { election, .. } in leases {
            tracing::warn!(%election, "giving up the lease, because another transaction keeps its row locked: see pg_locks");
        }
        Ok(renewed)
    }

    async fn send_renewal(
        &self,
        client: &ReconnectingClient,
        statement: &str,
        session: SessionId,
        leases: &[HeldLease],
    ) -> Result<Vec<Row>, QueryError> {
        let names: Vec<_> = leases.iter().map(|lease| lease.election.as_str()).collect();
        let tokens: Vec<_> = leases.iter().map(|lease| token_to_sql(lease.token)).collect();
        let ttls: Vec<_> = leases.iter().map(|lease| millis(lease.ttl)).collect();
        let params: &[SqlParam<'_>] = &[
            (&self.lock_timeout, Type::TEXT),
            (&process_id(session), Type::INT8),
            (&i64::from(session.number), Type::INT8),
            (&names, Type::TEXT_ARRAY),
            (&tokens, Type::INT8_ARRAY),
            (&ttls, Type::INT8_ARRAY),
        ];
        client.query_in(Lane::Renewal, statement, params).await
    }
}
