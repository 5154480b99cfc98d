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
mod reconnect;
mod schema;
mod sql;
mod ssl_settings;
mod store;
mod tls;

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize},
};

use core::time::Duration;
use parking_lot::Mutex;
use tenure_core::backend::{Backend, Connect, ConnectError, StoreUrl};
use tokio::sync::Notify;
use tokio_postgres::types::Type;

use address::ConnectionSettings;
use connection::{Dialer, NotifyProbe};
use environment::Environment;
use guarantees::NotifySupport;
use reconnect::ReconnectingClient;
use sql::Statements;
use store::{Postgres, StoreState};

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
    let hints = Arc::default();
    let payload = format!("?{:016x}", connect.process.get());
    let listen = settings.listen;
    let migrate = settings.migrate;
    let response_budget = connect.timeout.min(connect.ttl.get());
    let dialer = Arc::new(Dialer {
        settings,
        last_endpoint: AtomicUsize::new(0),
        tls,
        sql: Arc::clone(&sql),
        hints: Arc::clone(&hints),
        probe: Arc::new(NotifyProbe { payload, received: Notify::new() }),
        label,
        timeout: connect.timeout,
        read_only: connect.only_looks,
        // Long enough for a distant server, short enough to fail over within a lease.
        attempt_delay: (response_budget / 8).max(Duration::from_millis(20)),
    });
    dialer.prefetch().await?;
    // Half a lease tolerates a slow disk, and still leaves time to replace a dead connection and
    // save the lease, which is renewed every quarter.
    let idle_timeout = (connect.ttl.get() / 2).max(Duration::from_millis(30)).min(connect.timeout);
    let renewal_client = ReconnectingClient::new(&dialer, false, idle_timeout);
    let general_client = ReconnectingClient::new(&dialer, listen, idle_timeout);
    let connection = general_client.connection().await?;
    let has_tables = if connect.only_looks {
        schema::check_existing(&dialer, &connection, migrate).await?
    } else {
        schema::prepare(&dialer, &connection, migrate).await.map(|()| true)?
    };
    renewal_client.connection().await?;
    let notify_support = if listen {
        probe_notify(&dialer, &renewal_client, response_budget).await
    } else {
        NotifySupport::Disabled
    };
    if notify_support == NotifySupport::Working {
        renewal_client.enable_pipelining();
        general_client.enable_pipelining();
    }
    let state = StoreState {
        capabilities: guarantees::capabilities(&connection.server, notify_support),
        sql,
        hints,
        renewal_client,
        general_client,
        // The server must abort a blocked statement before the client drops the connection.
        lock_timeout: format!("{}ms", idle_timeout.as_millis() * 3 / 4),
        read_grant: schema::grant_statement(&dialer, connect.only_looks, true),
        write_grant: schema::grant_statement(&dialer, false, true),
        has_tables: AtomicBool::new(has_tables),
        clock_jumps: Mutex::default(),
        notify_queue: Mutex::default(),
    };
    Ok(Arc::new(Postgres(Arc::new(state))))
}

/// Sends a `NOTIFY` on one connection and checks that it arrives on the other. Behind a transaction
/// pooler, the notification is not delivered.
async fn probe_notify(
    dialer: &Dialer,
    renewal_client: &ReconnectingClient,
    timeout: Duration,
) -> NotifySupport {
    let payloads = vec![dialer.probe.payload.as_str()];
    let params = [(&dialer.sql.channel as _, Type::TEXT), (&payloads as _, Type::TEXT_ARRAY)];
    if renewal_client.query(&dialer.sql.notify, &params).await.is_err() {
        return NotifySupport::NotDelivered;
    }
    match tokio::time::timeout(timeout, dialer.probe.received.notified()).await {
        Ok(()) => NotifySupport::Working,
        Err(_) => NotifySupport::NotDelivered,
    }
}
