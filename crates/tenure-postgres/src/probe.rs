//! Tests for a transaction pooler before it sends `LISTEN`. A pooler's sessions belong to the
//! application, so Tenure must leave no subscription in them. A session pool is no problem: its
//! `server_reset_query` ends the subscription when we disconnect.

use std::sync::atomic::Ordering;

use tenure_core::backend::Hints;
use tokio::time::timeout;
use tokio_postgres::types::Type;

use crate::{
    connection::{Dialer, NotifySupport, PgConnection},
    error::QueryError,
};

/// Behind a pooler, an `UNLISTEN` may reach another session than the `LISTEN` did. If all attempts do,
/// the subscription stays until the pooler closes that session.
const UNLISTEN_ATTEMPTS: usize = 4;

/// Subscribes a new connection to notifications, unless it is behind a transaction pooler. An
/// address can move to a pooler, so every reconnection repeats the probe until it finds one
/// (`NotDelivered`). There is no probe while listening is disabled, or deferred until a candidate
/// has to wait.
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
/// listener. That takes a whole timeout to find out. But most poolers give themselves away earlier, by
/// running our statements in different server processes, and so never see a `LISTEN`.
async fn probe(
    dialer: &Dialer,
    listener: &PgConnection,
    previous: Option<NotifySupport>,
) -> Result<NotifySupport, QueryError> {
    // A renewal may be waiting for a reconnection.
    let dial_timeout = previous.map_or(dialer.timeout, |_| dialer.timeouts.attempt_delay);
    let sender = timeout(dial_timeout, dialer.dial()).await.ok().and_then(Result::ok);
    let pid = |connection: &PgConnection| connection.process.pid.load(Ordering::Relaxed);
    // Two direct connections never share a server process, so the same PID means a pooler.
    if sender.as_ref().map(pid) == Some(pid(listener)) {
        return Ok(NotifySupport::NotDelivered);
    }
    // A pool that rotates its sessions shows when one connection asks twice. A pool that reuses its
    // latest session shows when the two connections take turns.
    let other = sender.as_ref().unwrap_or(listener);
    for connection in [listener, listener, other, listener, other, listener] {
        let rows = connection.query("SELECT pg_backend_pid()", &[], dialer.timeout).await?;
        if let Some(row) = rows.first()
            && row.get::<i32>("pg_backend_pid")? != pid(connection)
        {
            return Ok(NotifySupport::NotDelivered);
        }
    }
    let run = async |statement: &str| listener.query(statement, &[], dialer.timeout).await;
    let channel = &dialer.sql.channel;
    let listen = format!("LISTEN \"{channel}\"");
    let Some(sender) = sender else {
        // No second connection is available, perhaps because the server is full. Trust an earlier success.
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
