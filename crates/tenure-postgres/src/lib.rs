//! Elections on PostgreSQL. `docs/stores/postgres.md` says what holds, and
//! `internals/stores.md` what the store keeps.
//!
//! Grants, renewals and releases are single statements, so they need no session and survive
//! transaction poolers.

mod address;
mod clock;
mod environment;
mod guarantees;
mod jumps;
mod link;
mod passfile;
mod reconnect;
mod schema;
mod sql;
mod ssl_settings;
mod store;
mod tls;
mod trouble;

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, AtomicUsize},
};

use core::time::Duration;
use tenure_core::backend::{Backend, Connect, ConnectError, StoreUrl};
use tokio::sync::Notify;
use tokio_postgres::types::Type;

use address::Address;
use environment::Environment;
use guarantees::Push;
use link::{Dialer, Encryption, Probe};
use reconnect::Reconnecting;
use sql::Sql;
use store::{Postgres, StoreState};

/// The tables as SQL, for a user that may make them: `schema` and `table` as in the URL.
///
/// # Errors
/// [`ConnectError::Url`] as [`connect`] gives it, when the URL cannot be used.
pub fn migrations(url: &str) -> Result<String, ConnectError> {
    let address = Address::parse(&StoreUrl::from(url), &Environment::default())?;
    Ok(Sql::on(&address.schema, &address.table).schema)
}

/// Connects to a database, and makes the tables when they are missing, unless it is only to be looked
/// at.
///
/// The URL is libpq's (`postgres://user@host1,host2/database?sslmode=verify-full`), with these
/// parameters besides: `schema` (`public`), `table` (`tenure_lease`), `migrate` (`yes`; `no`:
/// missing tables are an error that tells the SQL), `listen` (`yes`; `no`: changes are found by
/// asking). libpq's variables and `~/.pgpass` supply what the URL leaves out, except the server and
/// the database: a variable that disagrees with their defaults is an error.
///
/// The runtime that this is called on keeps the connections going.
///
/// # Errors
/// [`ConnectError`] says what is wrong, why, and what to do about it.
pub async fn connect(connect: &Connect) -> Result<Arc<dyn Backend>, ConnectError> {
    let mut address = Address::parse(&connect.url, &Environment::of_this_process())?;
    if address.config.get_tcp_user_timeout().is_none() {
        address.config.tcp_user_timeout(connect.timeout);
    }
    let label = address.label();
    let tls = match address.may_encrypt() {
        false => None,
        true => Some(tls::connector(&address).map_err(|why| {
            let store = label.clone();
            ConnectError::Unusable { store, why }
        })?),
    };
    let (sql, hints) = (Arc::new(Sql::on(&address.schema, &address.table)), Arc::default());
    let word = format!("?{:016x}", connect.process.get());
    let (listen, migrate) = (address.listen, address.migrate);
    let quick = connect.timeout.min(connect.ttl.get());
    let dial = Arc::new(Dialer {
        address,
        last: AtomicUsize::new(0),
        tls: Encryption(tls),
        sql: Arc::clone(&sql),
        hints: Arc::clone(&hints),
        probe: Arc::new(Probe { word, heard: Notify::new() }),
        label,
        timeout: connect.timeout,
        only_looks: connect.only_looks,
        // Late enough for a server that is only far away, soon enough for a lease.
        share: (quick / 8).max(Duration::from_millis(20)),
    });
    // Half a lease: a slow disk is not cut off, and a connection that is dead leaves time for
    // another one to save the lease, which is renewed every quarter.
    let patience = (connect.ttl.get() / 2).max(Duration::from_millis(30)).min(connect.timeout);
    let renewals = Reconnecting::new(&dial, false, patience);
    let work = Reconnecting::new(&dial, listen, patience);
    let link = work.link().await?;
    let has_tables = match connect.only_looks {
        true => schema::find(&dial, &link, migrate).await?,
        false => schema::prepare(&dial, &link, migrate).await.map(|()| true)?,
    };
    renewals.link().await?;
    let push = match listen {
        true => try_push(&dial, &renewals, quick).await,
        false => Push::NotAsked,
    };
    if push == Push::Heard {
        renewals.is_direct();
        work.is_direct();
    }
    let inner = StoreState {
        capabilities: guarantees::capabilities(&link.server, push),
        sql,
        hints,
        renewals,
        work,
        // The server gives a statement up before the connection is.
        lock_wait: format!("{}ms", patience.as_millis() * 3 / 4),
        has_tables: AtomicBool::new(has_tables),
        jumps: Mutex::default(),
        outbox: Mutex::default(),
    };
    Ok(Arc::new(Postgres(Arc::new(inner))))
}

/// Tells something on one connection, and sees whether it arrives on the other. Behind a
/// transaction pooler it does not.
async fn try_push(dial: &Dialer, renewals: &Reconnecting, wait: Duration) -> Push {
    let words = vec![dial.probe.word.as_str()];
    let params = [(&dial.sql.channel as _, Type::TEXT), (&words as _, Type::TEXT_ARRAY)];
    if renewals.ask(&dial.sql.hint, &params).await.is_err() {
        return Push::NotHeard;
    }
    match tokio::time::timeout(wait, dial.probe.heard.notified()).await {
        Ok(()) => Push::Heard,
        Err(_) => Push::NotHeard,
    }
}
