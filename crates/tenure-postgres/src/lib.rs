//! The PostgreSQL backend. See `docs/stores/postgres.md` for its guarantees and
//! `internals/stores.md` for the data layout.
//!
//! Grants, renewals and releases are single statements, so they need no session and survive
//! transaction poolers.
//!
//! This is an inner crate of Tenure: its API as of 0.1.2 is kept (a renamed item keeps a hidden
//! alias), but anything added later is not stable unless the `tenure` crate re-exports it.

mod address;
mod clock_jump;
mod connection;
mod environment;
mod error;
mod guarantees;
mod passfile;
mod pool;
mod probe;
mod reconnect;
mod schema;
mod sql;
mod ssl_settings;
mod store;
mod tls;

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicUsize},
};

use core::time::Duration;
use parking_lot::Mutex;
use tenure_core::{
    backend::{Backend, Connect, ConnectError, StoreUrl},
    timing::Ttl,
};
use tokio::runtime::Handle;

use address::ConnectionSettings;
use clock_jump::ClockJumpDetector;
use connection::{Dialer, NotifySupport};
use environment::Environment;
use reconnect::ReconnectingClient;
use sql::Statements;
use store::{
    Postgres, StoreState,
    renewal_queue::{RenewalQueue, SLOW_RESPONSE},
};

/// A locked row holds up every elector on a shared connection.
const SHARED_LOCK_TIMEOUT: Duration = Duration::from_millis(250);

/// Returns the SQL that creates the tables, for a privileged user to run. Uses the URL's `schema`
/// and `table`. The schema must exist.
///
/// # Errors
/// [`ConnectError::Url`] if the URL is invalid, as for [`connect`].
pub fn migrations(url: &str) -> Result<String, ConnectError> {
    let settings = ConnectionSettings::parse(&StoreUrl::from(url), &Environment::default())?;
    let sql = Statements::new(&settings.schema, &settings.table);
    Ok(sql.create_tables + &sql.first_use)
}

/// Connects to a database and creates a missing schema and tables, unless the connection is read-only.
///
/// The URL is libpq's (`postgres://user@host1,host2/database?sslmode=verify-full`), with these
/// extra parameters: `schema` (default `public`), `table` (`tenure_lease`), `migrate` (`yes`; with
/// `no`, missing tables are an error that includes the SQL) and `listen` (`yes`; with `no`, changes
/// are found by polling). libpq's variables and `~/.pgpass` supply what the URL leaves out, except
/// the server and the database: a variable that disagrees with their defaults is an error.
///
/// The connection tasks are spawned on the calling runtime.
///
/// # Errors
/// [`ConnectError`], with the cause and a suggested fix.
pub async fn connect(connect: &Connect) -> Result<Arc<dyn Backend>, ConnectError> {
    Ok(Arc::new(Postgres::new(open(connect, Mode::Normal).await?, None)))
}

/// Like [`connect`], but all candidates of this process with the same URL share a few connections.
///
/// # Errors
/// As [`connect`].
#[doc(hidden)]
pub async fn connect_shared(connect: &Connect) -> Result<Arc<dyn Backend>, ConnectError> {
    let (state, entry) = pool::get(connect.clone()).await?;
    Ok(Arc::new(Postgres::new(state, Some(entry))))
}

/// Like [`connect`], for a candidate that is usually elected at once. It probes and listens only if
/// it has to wait. That holds up its other requests, so it should contend for one election.
///
/// # Errors
/// As [`connect`].
#[doc(hidden)]
pub async fn connect_lazy(connect: &Connect) -> Result<Arc<dyn Backend>, ConnectError> {
    Ok(Arc::new(Postgres::new(open(connect, Mode::Lazy).await?, None)))
}

/// Like [`connect`], for a reader that does not wait for changes. It neither listens nor probes.
///
/// # Errors
/// As [`connect`].
#[doc(hidden)]
pub async fn connect_one_shot(connect: &Connect) -> Result<Arc<dyn Backend>, ConnectError> {
    Ok(Arc::new(Postgres::new(open(connect, Mode::OneShot).await?, None)))
}

/// Like [`connect`], but rolls back the creation of missing tables.
///
/// # Errors
/// As [`connect`].
#[doc(hidden)]
pub async fn connect_dry_run(connect: &Connect) -> Result<Arc<dyn Backend>, ConnectError> {
    Ok(Arc::new(Postgres::new(open(connect, Mode::DryRun).await?, None)))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Normal,
    Shared,
    Lazy,
    OneShot,
    DryRun,
}

async fn open(connect: &Connect, mode: Mode) -> Result<Arc<StoreState>, ConnectError> {
    let (is_shared, is_lazy) = (mode == Mode::Shared, mode == Mode::Lazy);
    let mut settings = ConnectionSettings::parse(&connect.url, &Environment::from_process())?;
    if settings.config.get_tcp_user_timeout().is_none() {
        settings.config.tcp_user_timeout(connect.timeout);
    }
    let label = settings.label();
    let tls =
        settings.may_encrypt().then(|| tls::client(&settings)).transpose().map_err(|why| {
            let why = why + &settings.variable_notes(&["sslrootcert", "sslcert", "sslkey"]);
            ConnectError::Unusable { store: label.clone(), why }
        })?;
    let sql = Arc::new(Statements::new(&settings.schema, &settings.table));
    let listen = settings.listen && mode != Mode::OneShot;
    let response_budget = connect.timeout.min(connect.ttl.get());
    // One elector's lease must not set the timeouts for all others.
    let ttl = if is_shared { Ttl::DEFAULT } else { connect.ttl };
    // Half a lease tolerates a slow disk, and still leaves time to replace a dead connection and
    // save the lease, which is renewed every quarter.
    let idle_timeout = (ttl.get() / 2).max(Duration::from_millis(30)).min(connect.timeout);
    // The server must abort a blocked statement before the client drops the connection, and within
    // a renewal interval, because a full server has no spare connection for the renewal.
    let response_limit = idle_timeout.min(SLOW_RESPONSE);
    let mut statement_timeout = response_limit * 9 / 10;
    if !connect.only_looks {
        let renew_interval = ttl.for_intervals(true).renew_interval();
        statement_timeout = statement_timeout.min(renew_interval.max(response_limit / 2));
    }
    let lock_timeout = if is_shared { SHARED_LOCK_TIMEOUT } else { statement_timeout * 9 / 10 };
    let dialer = Arc::new(Dialer {
        settings,
        last_endpoint: AtomicUsize::new(0),
        tls,
        sql: Arc::clone(&sql),
        hints: Arc::default(),
        probe_payload: format!("?{:016x}", connect.process.get()),
        label,
        timeout: connect.timeout,
        read_only: connect.only_looks,
        // Long enough for a distant server, short enough to fail over within a lease.
        attempt_delay: (response_budget / 8).max(Duration::from_millis(20)),
        runtime: Handle::current(),
        is_shared,
        notify_support: Mutex::new(if listen {
            is_lazy.then_some(NotifySupport::Deferred)
        } else {
            Some(NotifySupport::Disabled)
        }),
        statement_timeout,
        is_statement_pool: AtomicBool::new(false),
        damaged_at: Mutex::default(),
        had_other_schema: OnceLock::new(),
    });
    dialer.prefetch().await?;
    let client = ReconnectingClient::new(&dialer, listen, idle_timeout);
    let connection = client.connection().await?;
    let sent_at = tenure_clock::now();
    let tables = schema::Tables::find(&dialer, &connection, mode).await?;
    // A step of the clock is noticed only after a first sample.
    let mut clock_jumps = ClockJumpDetector::default();
    clock_jumps.observe(tables.server_micros(), sent_at, tenure_clock::now(), Duration::ZERO);
    let has_tables =
        if connect.only_looks { tables.check().await? } else { tables.prepare(None).await? };
    let (setup_warnings, predates_slots) = (tables.warn().await, tables.predate_slots());
    let notify_support = dialer.notify_support.lock().unwrap_or(NotifySupport::Unknown);
    let spare_client = Arc::new(ReconnectingClient::new(&dialer, false, idle_timeout));
    let state = Arc::new(StoreState {
        capabilities: guarantees::capabilities(&connection.server, notify_support),
        sql,
        client,
        spare_client: if is_shared {
            pool::share_spare(connect, spare_client)
        } else {
            spare_client
        },
        is_candidate: AtomicBool::new(false),
        renewal_queue: (idle_timeout > SLOW_RESPONSE).then(RenewalQueue::default),
        blocked_since: Mutex::default(),
        slots_lock: tokio::sync::Mutex::default(),
        records_lock: tokio::sync::Mutex::default(),
        slots_are_failing: AtomicBool::new(false),
        lock_timeout: format!("{}ms", lock_timeout.as_millis()),
        read_grant: schema::grant_statement(&dialer, connect.only_looks, true),
        write_grant: schema::grant_statement(&dialer, false, true),
        has_tables: AtomicBool::new(has_tables),
        has_slots: AtomicBool::new(has_tables && !predates_slots),
        surveys_in_pages: AtomicBool::new(false),
        predates_slots,
        setup_warnings,
        longest_ttl: Mutex::new(connect.ttl.get()),
        lacks_standby: AtomicBool::new(false),
        test_commits: Mutex::default(),
        elections_in_grace_period: Mutex::default(),
        writer_ttl: (!connect.only_looks && mode != Mode::DryRun).then_some(connect.ttl),
        recorded_lineage: Mutex::default(),
        clock_jumps: Mutex::new(clock_jumps),
        notify_queue: Mutex::default(),
        dialer,
    });
    if !is_lazy {
        state.warn_of_connection_usage().await;
    }
    // Only for the warning: reads still work, and a candidate waits for the standby.
    if connection.server.has_synchronous_standbys {
        let _ = state.check_standbys().await;
    }
    state.start_heartbeat(is_lazy);
    Ok(state)
}
