//! Tests for a transaction pooler, whose sessions belong to the application.

// Edge cases:
// - Each connection needs a second one for a moment before it listens, to detect a pooler, and for
//   up to ten seconds after a slow statement has held up a renewal or a release. On a full server
//   Tenure does without it: slow statements time out after a quarter of the lease, and a process
//   that starts then polls instead of listening. A heartbeat every 5 s keeps load balancers from
//   dropping a connection.
// - PgBouncer 1.18 can mix up the responses if a client pipelines transactions, which Tenure does
//   only without a pooler.
// - Tenure changes no setting of a pooled session, and only defines an empty one of its own,
//   `tenure.SCHEMA_TABLE`. It almost always detects a transaction pooler before it sends `LISTEN`.
//   Otherwise that start takes 5 s, and its `UNLISTEN` may reach another session. The `LISTEN` then
//   stays until the pooler closes the connection, and PgBouncer logs a warning for each
//   notification. A session pool ends the `LISTEN` with its `server_reset_query`. With `listen=no`
//   Tenure never sends one, and neither do commands that read once, such as `tenure check`.

use std::sync::atomic::Ordering;

use tenure_core::backend::Hints;
use tokio::time::timeout;
use tokio_postgres::types::Type;

use crate::{
    connection::{Dialer, NotifySupport, PgConnection},
    error::QueryError,
};

/// The pooler decides which session gets each `UNLISTEN`.
const UNLISTEN_ATTEMPTS: usize = 4;

/// Subscribes a new connection to notifications, unless it is behind a transaction pooler. Every
/// reconnection repeats the probe, because an address can move to a pooler.
pub(crate) async fn listen(dialer: &Dialer, listener: &PgConnection) -> Result<(), QueryError> {
    let previous = *dialer.notify_support.lock();
    if !matches!(
        previous,
        Some(NotifySupport::Disabled | NotifySupport::Deferred | NotifySupport::NotDelivered)
    ) {
        let support = probe(dialer, listener, previous).await?;
        *dialer.notify_support.lock() = Some(support);
    }
    // Notifications sent before `LISTEN` were missed.
    dialer.hints.notify(Hints::mark_all_changed);
    Ok(())
}

/// Sends a `NOTIFY` on a temporary connection, which a transaction pooler cannot deliver to the idle
/// listener. Most poolers show before that, by mixing sessions, and so never see a `LISTEN`.
async fn probe(
    dialer: &Dialer,
    listener: &PgConnection,
    previous: Option<NotifySupport>,
) -> Result<NotifySupport, QueryError> {
    // A renewal may be waiting for a reconnection.
    let dial_timeout = previous.map_or(dialer.timeout, |_| dialer.attempt_delay);
    let sender = timeout(dial_timeout, dialer.dial()).await.ok().and_then(Result::ok);
    let pid = |connection: &PgConnection| connection.process.pid.load(Ordering::Relaxed);
    if sender.as_ref().map(pid) == Some(pid(listener)) {
        return Ok(NotifySupport::NotDelivered);
    }
    // Taking turns exposes a pool that reuses its latest session, and repeating one that rotates.
    let other = sender.as_ref().unwrap_or(listener);
    for connection in [listener, listener, other, listener, other, listener] {
        let rows = connection.query("SELECT pg_backend_pid()", &[], dialer.timeout).await?;
        if rows.iter().any(|row| row.get::<_, i32>(0) != pid(connection)) {
            return Ok(NotifySupport::NotDelivered);
        }
    }
    let run = async |statement: &str| listener.query(statement, &[], dialer.timeout).await;
    let channel = &dialer.sql.channel;
    let listen = format!("LISTEN \"{channel}\"");
    let Some(sender) = sender else {
        // A full server is no reason to doubt the earlier proof.
        return match previous {
            Some(NotifySupport::Working) => run(&listen).await.map(|_| NotifySupport::Working),
            _ => Ok(NotifySupport::Unknown),
        };
    };
    run(&listen).await?;
    let received = listener.process.probe_received.notified();
    let payloads = vec![dialer.probe_payload.as_str()];
    let params = [(channel as _, Type::TEXT), (&payloads as _, Type::TEXT_ARRAY)];
    let sent = sender.query(&dialer.sql.notify, &params, dialer.timeout).await;
    drop(sender);
    if sent.is_ok() && timeout(dialer.timeout, received).await.is_ok() {
        return Ok(NotifySupport::Working);
    }
    for _ in 0..UNLISTEN_ATTEMPTS {
        run(&format!("UN{listen}")).await?;
    }
    Ok(sent.map_or(NotifySupport::Unknown, |_| NotifySupport::NotDelivered))
}
