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
use tokio::{runtime::Handle, sync::Notify};
use tokio_postgres::types::Type;

use address::ConnectionSettings;
use connection::{Dialer, NotifyProbe};
use environment::Environment;
use guarantees::NotifySupport;
use reconnect::ReconnectingClient;
use sql::Statements;
use store::{Postgres, StoreState};

/// A locked row holds up every elector on a shared connection.
const SHARED_LOCK_TIMEOUT: Duration = Duration::from_millis(250);

/// Returns the SQL that creates the tables, for a privileged user to run. Uses the URL's `schema`
/// and `table`.
///
/// # Errors
/// [`ConnectError::Url`] if the URL is invalid, as for [`connect`].
pub fn migrations(url: &str) -> Result<String, ConnectError> {
    let settings = ConnectionSettings::parse(&StoreUrl::from(url), &Environment::default())?;
    Ok(Statements::new(&settings.schema, &settings.table).create_tables)
}

/// Connects to a database and creates missing tables, unless the connection is read-only.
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
    Ok(Arc::new(Postgres::new(open(connect, false).await?)))
}

/// Like [`connect`], but all candidates of this process with the same URL share a few connections.
///
/// # Errors
/// As [`connect`].
#[doc(hidden)]
pub async fn connect_shared(connect: &Connect) -> Result<Arc<dyn Backend>, ConnectError> {
    Ok(Arc::new(Postgres::new(pool::get(connect.clone()).await?)))
}

async fn open(connect: &Connect, is_shared: bool) -> Result<Arc<StoreState>, ConnectError> {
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
    let payload = format!("?{:016x}", connect.process.get());
    let listen = settings.listen;
    let migrate = settings.migrate;
    let response_budget = connect.timeout.min(connect.ttl.get());
    let dialer = Arc::new(Dialer {
        settings,
        last_endpoint: AtomicUsize::new(0),
        tls,
        sql: Arc::clone(&sql),
        hints: Arc::default(),
        probe: Arc::new(NotifyProbe { payload, received: Notify::new() }),
        label,
        timeout: connect.timeout,
        read_only: connect.only_looks,
        // Long enough for a distant server, short enough to fail over within a lease.
        attempt_delay: (response_budget / 8).max(Duration::from_millis(20)),
        runtime: Handle::current(),
        is_shared,
        session_setup: OnceLock::new(),
    });
    dialer.prefetch().await?;
    // One elector's lease must not set the timeouts for all others.
    let ttl = if is_shared { Ttl::USUAL } else { connect.ttl };
    // Half a lease tolerates a slow disk, and still leaves time to replace a dead connection and
    // save the lease, which is renewed every quarter.
    let idle_timeout = (ttl.get() / 2).max(Duration::from_millis(30)).min(connect.timeout);
    // The server must abort a blocked statement before the client drops the connection, and within
    // a renewal interval, because a full server has no spare connection for the renewal.
    let mut statement_timeout = idle_timeout * 9 / 10;
    if !connect.only_looks {
        statement_timeout = statement_timeout.min(ttl.renew_interval().max(idle_timeout / 2));
    }
    let lock_timeout = if is_shared { SHARED_LOCK_TIMEOUT } else { statement_timeout * 9 / 10 };
    let client = ReconnectingClient::new(&dialer, listen, idle_timeout);
    let connection = client.connection().await?;
    let has_tables = if connect.only_looks {
        schema::check_existing(&dialer, &connection, migrate).await?
    } else {
        schema::prepare(&dialer, &connection, migrate).await.map(|()| true)?
    };
    let notify_support =
        if listen { probe_notify(&dialer, response_budget).await } else { NotifySupport::Disabled };
    if notify_support == NotifySupport::Working {
        let setup = format!("SET statement_timeout = {}", statement_timeout.as_millis());
        let result = client.query(dialer.session_setup.get_or_init(|| setup), &[]).await;
        result.map_err(|error| schema::to_connect_error(&dialer, error))?;
    }
    let state = Arc::new(StoreState {
        capabilities: guarantees::capabilities(&connection.server, notify_support),
        sql,
        client,
        spare_client: ReconnectingClient::new(&dialer, false, idle_timeout),
        is_candidate: AtomicBool::new(false),
        slots_lock: tokio::sync::Mutex::default(),
        lock_timeout: format!("{}ms", lock_timeout.as_millis()),
        read_grant: schema::grant_statement(&dialer, connect.only_looks, true),
        write_grant: schema::grant_statement(&dialer, false, true),
        has_tables: AtomicBool::new(has_tables),
        clock_jumps: Mutex::default(),
        notify_queue: Mutex::default(),
        dialer,
    });
    tokio::join!(biased; state.sample_clock(), state.warn_of_connection_usage()).0?;
    state.start_heartbeat();
    Ok(state)
}

/// Sends a `NOTIFY` on a temporary connection and checks that it arrives on the main one, which must
/// be idle meanwhile. Behind a transaction pooler, the notification is not delivered.
async fn probe_notify(dialer: &Dialer, timeout: Duration) -> NotifySupport {
    let Ok(sender) = dialer.dial(false).await else { return NotifySupport::Unknown };
    let payloads = vec![dialer.probe.payload.as_str()];
    let params = [(&dialer.sql.channel as _, Type::TEXT), (&payloads as _, Type::TEXT_ARRAY)];
    if sender.query(&dialer.sql.notify, &params, timeout).await.is_err() {
        return NotifySupport::NotDelivered;
    }
    drop(sender);
    match tokio::time::timeout(timeout, dialer.probe.received.notified()).await {
        Ok(()) => NotifySupport::Working,
        Err(_) => NotifySupport::NotDelivered,
    }
}
