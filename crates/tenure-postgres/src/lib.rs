//! The PostgreSQL backend. See `docs/stores/postgres.md` for its guarantees and
//! `internals/stores.md` for the data layout.
//!
//! Grants, renewals and releases are single statements, so they need no session and survive
//! transaction poolers.
//!
//! This is an inner crate of Tenure. Only what the `tenure` crate re-exports is stable.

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
mod row;
mod schema;
mod sql;
mod ssl_settings;
mod store;
mod timeouts;
mod tls;

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicUsize},
};

use core::time::Duration;
use parking_lot::Mutex;
use tenure_core::backend::{Backend, Connect, ConnectError, ConnectMode, StoreUrl};
use tokio::runtime::Handle;

use address::ConnectionSettings;
use clock_jump::ClockJumpDetector;
use connection::{Dialer, NotifySupport};
use environment::Environment;
use reconnect::ReconnectingClient;
use sql::Statements;
use store::{Lineage, Postgres, Renewer, SlotsTable, StandbyCheck, StoreState};
use timeouts::Timeouts;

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
pub async fn connect(
    connect: &Connect,
    mode: ConnectMode,
) -> Result<Arc<dyn Backend>, ConnectError> {
    if mode == ConnectMode::Shared {
        let (state, entry) = pool::get(connect.clone()).await?;
        return Ok(Arc::new(Postgres::new(state, Some(entry))));
    }
    Ok(Arc::new(Postgres::new(open(connect, mode).await?, None)))
}

fn new_dialer(connect: &Connect, mode: ConnectMode) -> Result<Dialer, ConnectError> {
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
    let is_shared = mode == ConnectMode::Shared;
    let notify_support = match mode {
        _ if !settings.listen => Some(NotifySupport::Disabled),
        ConnectMode::OneShot => Some(NotifySupport::Disabled),
        ConnectMode::Lazy => Some(NotifySupport::Deferred),
        ConnectMode::Normal | ConnectMode::Shared | ConnectMode::DryRun => None,
    };
    Ok(Dialer {
        sql: Arc::new(Statements::new(&settings.schema, &settings.table)),
        settings,
        last_endpoint: AtomicUsize::new(0),
        tls,
        hints: Arc::default(),
        probe_payload: format!("?{:016x}", connect.process.get()),
        label,
        timeout: connect.timeout,
        timeouts: Timeouts::new(connect, is_shared),
        read_only: connect.only_looks,
        runtime: Handle::current(),
        is_shared,
        notify_support: Mutex::new(notify_support),
        is_statement_pool: AtomicBool::new(false),
        damaged_at: Mutex::default(),
        had_other_schema: OnceLock::new(),
    })
}

async fn open(connect: &Connect, mode: ConnectMode) -> Result<Arc<StoreState>, ConnectError> {
    let dialer = Arc::new(new_dialer(connect, mode)?);
    dialer.prefetch().await?;
    let should_listen = *dialer.notify_support.lock() != Some(NotifySupport::Disabled);
    let client = ReconnectingClient::new(&dialer, should_listen);
    let connection = client.connection().await?;
    let sent_at = tenure_clock::now();
    let tables = schema::Tables::find(&dialer, &connection, mode).await?;
    // A step of the clock is noticed only after a first sample.
    let mut clock_jumps = ClockJumpDetector::default();
    clock_jumps.observe(tables.server_micros, sent_at, tenure_clock::now(), Duration::ZERO);
    let has_tables =
        if connect.only_looks { tables.check().await? } else { tables.prepare(None).await? };
    let (setup_warnings, predates_slots) = (tables.warn(has_tables).await?, tables.predate_slots());
    let notify_support = dialer.notify_support.lock().unwrap_or(NotifySupport::Unknown);
    let mut spare_client = Arc::new(ReconnectingClient::new(&dialer, false));
    if dialer.is_shared {
        spare_client = pool::share_spare(connect, spare_client);
    }
    let state = Arc::new(StoreState {
        sql: Arc::clone(&dialer.sql),
        client,
        spare_client,
        capabilities: guarantees::capabilities(&connection.server, notify_support),
        setup_warnings,
        lock_timeout: format!("{}ms", dialer.timeouts.lock.as_millis()),
        writer_ttl: (!connect.only_looks && mode != ConnectMode::DryRun).then_some(connect.ttl),
        has_tables: AtomicBool::new(has_tables),
        surveys_in_pages: AtomicBool::new(false),
        slots: SlotsTable::new(has_tables, predates_slots),
        renewer: Renewer::new(dialer.timeouts),
        lineage: Lineage::new(connect.ttl),
        clock_jumps: Mutex::new(clock_jumps),
        standbys: StandbyCheck::default(),
        notify_queue: Mutex::default(),
        dialer,
    });
    let is_lazy = mode == ConnectMode::Lazy;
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
