//! A custom store: elections in one PostgreSQL table, using the application's existing client. The
//! same statements work with another library's connection pool.
//!
//! `cargo run -p tenure --features postgres --example own_store postgres://user@localhost/database [NAME] [TICKS]`.
//! The example needs that feature only for its client. Tenure's own PostgreSQL store does more: it
//! pushes changes, reconnects, and monitors the server's clock.
#![allow(clippy::print_stdout)] // examples print their results

use std::{error, future, pin::Pin, sync::Arc, time::Duration};

use tenure::{
    CandidateId, ElectionName, Elector, Error, Lead, Revision, SessionId, Token, Ttl, WallTime,
    store::{
        AcquireRequest, Backend, Capabilities, Change, ElectionState, Guarantee, HeldLease, Record,
        StoreError, StoreFuture,
    },
};
use tokio_postgres::{Client, NoTls};

const CREATE_TABLE: &str = "SELECT pg_advisory_xact_lock(1); CREATE TABLE IF NOT EXISTS leases (
    election text PRIMARY KEY, token bigint NOT NULL, session text NOT NULL, record text NOT NULL,
    until timestamptz NOT NULL)";
/// Takes over an expired row with the next token; the current holder keeps its token. Tokens are
/// even, and the following odd number is the revision at which that tenure ends.
const ACQUIRE: &str = "INSERT INTO leases AS old
    VALUES ($1, 2, $2, $3, clock_timestamp() + make_interval(secs => $4))
    ON CONFLICT (election) DO UPDATE SET session = $2, record = $3, until = EXCLUDED.until,
        token = old.token + 2 * (old.until <= clock_timestamp() OR old.session <> $2)::int
    WHERE old.until <= clock_timestamp() OR old.session = $2";
const RENEW: &str = "UPDATE leases SET until = clock_timestamp() + make_interval(secs => $3)
    WHERE election = $1 AND token = $2 AND until > clock_timestamp()";
const RELEASE: &str = "UPDATE leases SET until = '-infinity' WHERE election = $1 AND token = $2";
const CLOSE: &str = "UPDATE leases SET until = '-infinity' WHERE session = $1";
const SELECT_LEASE: &str =
    "SELECT token, record, until > clock_timestamp() FROM leases WHERE election = $1";

#[derive(Debug)]
struct TableStore {
    client: Arc<Client>,
    capabilities: Capabilities,
}

impl TableStore {
    fn new(client: Arc<Client>) -> Self {
        let if_durable =
            || Guarantee::If("the server keeps its commits, and its clock is not set".into());
        let capabilities = Capabilities {
            store: "the table leases".into(),
            shortest_ttl: Duration::from_millis(100),
            ttl_step: Duration::from_millis(1),
            expired_by: "the server's clock".into(),
            one_holder: if_durable(),
            monotonic_token: if_durable(),
            pushed: Guarantee::No("candidates ask ten times a second".into()),
            queue: false,
            transfer: false,
            pads_leases: false,
            expiry_delay: Duration::from_millis(100),
        };
        Self { client, capabilities }
    }

    async fn read_election(&self, election: &ElectionName) -> Result<ElectionState, StoreError> {
        let mut holder = None;
        let mut revision = Revision::default();
        if let Some(row) =
            self.client.query_opt(SELECT_LEASE, &[&election.as_str()]).await.map_err(unavailable)?
        {
            let token = Token::new(row.get::<_, i64>(0).unsigned_abs());
            let record: Record = serde_json::from_str(row.get(1)).map_err(unavailable)?;
            let is_held: bool = row.get(2);
            revision = Revision::new(token.get() + u64::from(!is_held));
            holder = is_held.then(|| (record.session(), record.leader(token, WallTime::default())));
        }
        Ok(ElectionState { holder, revision, position: 1, again: Some(Duration::from_millis(100)) })
    }
}

impl Backend for TableStore {
    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    // Each row has a lease of its own, and there is no queue.
    fn open(&self, _session: SessionId, _ttl: Ttl) -> StoreFuture<'_, ()> {
        Box::pin(future::ready(Ok(())))
    }

    fn withdraw(&self, _session: SessionId, _election: ElectionName) -> StoreFuture<'_, ()> {
        Box::pin(future::ready(Ok(())))
    }

    fn close(&self, session: SessionId) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            self.client
                .execute(CLOSE, &[&session_key(session)])
                .await
                .map(drop)
                .map_err(unavailable)
        })
    }

    fn acquire(&self, request: AcquireRequest) -> StoreFuture<'_, ElectionState> {
        Box::pin(async move {
            let record = serde_json::to_string(&Record::of(&request, None)).map_err(unavailable)?;
            let election = request.election.as_str();
            let ttl = request.ttl.get().as_secs_f64();
            let session = session_key(request.session);
            let rows_written =
                self.client.execute(ACQUIRE, &[&election, &session, &record, &ttl]).await;
            let is_granted = rows_written.map_err(unavailable)? == 1;
            let state = self.read_election(&request.election).await?;
            // Only a grant made by this statement is known to last for a full TTL.
            match state.token_of(request.session) {
                Some(_) if !is_granted => Err(unavailable("an earlier request came late")),
                _ => Ok(state),
            }
        })
    }

    fn renew(
        &self,
        _session: SessionId,
        leases: Vec<HeldLease>,
    ) -> StoreFuture<'_, Vec<ElectionName>> {
        Box::pin(async move {
            let mut expired = Vec::new();
            for HeldLease { election, token, ttl, .. } in leases {
                let token = i64::try_from(token).map_err(unavailable)?;
                let ttl = ttl.get().as_secs_f64();
                let rows_renewed =
                    self.client.execute(RENEW, &[&election.as_str(), &token, &ttl]).await;
                if rows_renewed.map_err(unavailable)? == 0 {
                    expired.push(election);
                }
            }
            Ok(expired)
        })
    }

    fn release(&self, lease: HeldLease, _successor: Option<CandidateId>) -> StoreFuture<'_, bool> {
        Box::pin(async move {
            let token = i64::try_from(lease.token).map_err(unavailable)?;
            let rows_released =
                self.client.execute(RELEASE, &[&lease.election.as_str(), &token]).await;
            Ok(rows_released.map_err(unavailable)? == 1)
        })
    }

    fn look(&self, elections: Vec<ElectionName>) -> StoreFuture<'_, Vec<ElectionState>> {
        Box::pin(async move {
            let mut states = Vec::new();
            for election in &elections {
                states.push(self.read_election(election).await?);
            }
            Ok(states)
        })
    }

    // There are no change notifications: `ElectionState::again` sets the polling interval.
    fn follow(&self, _election: ElectionName) {}

    fn unfollow(&self, _election: &ElectionName) {}

    fn changed(&self) -> Pin<Box<dyn Future<Output = Change> + Send + '_>> {
        Box::pin(future::pending())
    }
}

fn session_key(session: SessionId) -> String {
    format!("{:x}/{}", session.process.get(), session.number)
}

/// The statement may or may not have taken effect; the elector retries.
fn unavailable(error: impl std::fmt::Display) -> StoreError {
    StoreError::Unavailable { why: error.to_string() }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn error::Error>> {
    let mut args = std::env::args().skip(1);
    let url = args.next().ok_or("give the URL of a database: postgres://user@localhost/db")?;
    let name = args.next().unwrap_or_else(|| format!("pid-{}", std::process::id()));
    let ticks: u32 = args.next().and_then(|ticks| ticks.parse().ok()).unwrap_or(3);

    let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
    tokio::spawn(connection);
    client.batch_execute(CREATE_TABLE).await?;
    let client = Arc::new(client);

    let table = TableStore::new(Arc::clone(&client));
    let elector = Elector::builder().connect_with(|_| async { Ok(table) }).await?;
    let work = |lead: Lead| async move {
        for tick in 1..=ticks {
            println!("tick {tick} under token {}", lead.check()?);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok::<_, Error>(())
    };
    Ok(elector.candidate("examples/own-store", &name).run(work).await?)
}
