//! Maintains the connection to the primary, and reconnects when it becomes unusable.

use std::sync::Arc;

use core::time::Duration;
use futures_util::{StreamExt, stream::FuturesUnordered};
use redis::{ScriptInvocation, Value};
use tenure_core::{Backoff, backend::StoreError};
use tokio::{
    sync::{
        mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
        watch,
    },
    task::JoinSet,
};

use crate::{
    dial::{Connection, Dialer},
    error::{Failure, FailureKind, classify},
    sentinel::{SWITCH_MASTER_CHANNEL, Sentinels},
    url::Address,
};

/// Initial and maximum backoff between connection attempts.
const RECONNECT_BACKOFF: (Duration, Duration) =
    (Duration::from_millis(20), Duration::from_millis(500));
/// Maximum backoff while Redis refuses the connection for a reason that an operator must fix.
const MAX_REFUSED_BACKOFF: Duration = Duration::from_secs(4);
/// Maximum backoff while a sentinel refuses the subscription to its announcements. It can be long, because
/// they only speed up a failover.
const MAX_SUBSCRIBE_BACKOFF: Duration = Duration::from_secs(60);

/// `(divisor, minimum)`: a renewal counts as slow after `response_timeout / divisor`, but no sooner
/// than `minimum`.
const SLOW_RENEWAL_THRESHOLD: (u32, Duration) = (6, Duration::from_millis(200));

#[derive(Debug, Clone)]
pub(crate) enum ConnectionState {
    Connected(Arc<Connection>),
    Disconnected(Failure),
}

/// A reason to replace the connection.
#[derive(Debug)]
enum ReconnectReason {
    /// The connection with this ID is unusable.
    Broken(u64, Failure),
    /// A sentinel announced this address as the primary.
    PrimaryMoved(Address),
    /// A renewal on the connection with this ID is slow.
    Slow(u64),
}

/// Keeps a connection to the primary. Dropping it stops its tasks.
#[derive(Debug)]
pub(crate) struct ConnectionManager {
    pub(crate) dialer: Arc<Dialer>,
    state: watch::Receiver<ConnectionState>,
    reconnects: UnboundedSender<ReconnectReason>,
    _tasks: JoinSet<()>,
}

impl ConnectionManager {
    /// Connects, and spawns the tasks that reconnect.
    pub(crate) async fn new(dialer: Dialer) -> Result<(Self, Arc<Connection>), Failure> {
        let initial_connection = Arc::new(dialer.dial().await?);
        let dialer = Arc::new(dialer);
        let (state_tx, state) =
            watch::channel(ConnectionState::Connected(Arc::clone(&initial_connection)));
        let (reconnects, reconnect_rx) = unbounded_channel();
        let mut tasks = JoinSet::new();
        tasks.spawn(supervise(Arc::clone(&dialer), state_tx, reconnect_rx));
        if let Some(sentinels) = &dialer.sentinels {
            for sentinel in sentinels.configured() {
                let sentinels = Arc::clone(sentinels);
                let reconnects = reconnects.clone();
                tasks.spawn(watch_sentinel(
                    sentinels,
                    sentinel.clone(),
                    reconnects,
                    dialer.response_timeout,
                ));
            }
        }
        Ok((Self { dialer, state, reconnects, _tasks: tasks }, initial_connection))
    }

    pub(crate) fn state(&self) -> watch::Receiver<ConnectionState> {
        self.state.clone()
    }

    pub(crate) fn response_timeout(&self) -> Duration {
        self.dialer.response_timeout
    }

    /// Returns the current connection without waiting.
    pub(crate) fn current(&self) -> Result<Arc<Connection>, StoreError> {
        match &*self.state.borrow() {
            ConnectionState::Connected(conn) => Ok(Arc::clone(conn)),
            ConnectionState::Disconnected(failure) => Err(failure.to_store_error()),
        }
    }

    /// Waits up to the response timeout for a connection.
    pub(crate) async fn wait_connected(&self) -> Result<Arc<Connection>, StoreError> {
        let mut state = self.state.clone();
        let connected = state.wait_for(|state| matches!(state, ConnectionState::Connected(_)));
        // The result is not needed: `current` tells whether a connection came.
        let _ = tokio::time::timeout(self.response_timeout(), connected).await;
        self.current()
    }

    /// Waits until the renewal on `slow_conn` counts as slow, then returns a second connection to
    /// the same server, provided that the server has not restarted. May never complete. Cancel
    /// safe.
    pub(crate) async fn hedge(&self, slow_conn: &Connection) -> Arc<Connection> {
        tokio::time::sleep(
            (self.response_timeout() / SLOW_RENEWAL_THRESHOLD.0).max(SLOW_RENEWAL_THRESHOLD.1),
        )
        .await;
        let _ = self.reconnects.send(ReconnectReason::Slow(slow_conn.id));
        let mut state = self.state.clone();
        loop {
            if let ConnectionState::Connected(conn) = &*state.borrow_and_update()
                && conn.id != slow_conn.id
                && (&conn.server_id, &conn.address) == (&slow_conn.server_id, &slow_conn.address)
            {
                return Arc::clone(conn);
            }
            if state.changed().await.is_err() {
                return core::future::pending().await;
            }
        }
    }

    /// Reports that the connection is unusable.
    pub(crate) fn report_broken(&self, conn: &Connection, failure: Failure) -> StoreError {
        let error = failure.to_store_error();
        // The supervisor outlives every caller.
        let _ = self.reconnects.send(ReconnectReason::Broken(conn.id, failure));
        error
    }

    /// Pings the server, and reconnects if the connection is broken.
    pub(crate) async fn check_connection(&self, conn: &Connection) {
        let mut connection = conn.connection.clone();
        if let Err(error) = redis::cmd("PING").query_async::<Value>(&mut connection).await {
            self.on_error(conn, &error);
        }
    }

    /// Reports that the server behind the connection was restarted or replaced.
    pub(crate) fn on_server_changed(&self, conn: &Connection) -> StoreError {
        let message =
            format!("Redis at {} was restarted, or another one was promoted", conn.address);
        self.report_broken(conn, Failure::no_response(message))
    }

    pub(crate) async fn run_script(
        &self,
        conn: &Connection,
        script: &ScriptInvocation<'_>,
    ) -> Result<Value, StoreError> {
        let mut connection = conn.connection.clone();
        script.invoke_async(&mut connection).await.map_err(|error| self.on_error(conn, &error))
    }

    pub(crate) fn on_error(&self, conn: &Connection, error: &redis::RedisError) -> StoreError {
        let (mut failure, should_reconnect) = classify(error);
        failure.message = format!("{}: {}", conn.address, failure.message);
        if should_reconnect { self.report_broken(conn, failure) } else { failure.to_store_error() }
    }

    /// Checks that what this server has just granted is valid: see [`Dialer::confirm`].
    pub(crate) async fn confirm(&self, conn: &Connection) -> Result<(), StoreError> {
        self.dialer.confirm(conn).await.map_err(|failure| self.report_broken(conn, failure))
    }
}

/// Publishes the connection's state for as long as the store exists. A slow connection is replaced without
/// a gap. After a broken one, the state is `Disconnected` until a redial succeeds.
async fn supervise(
    dialer: Arc<Dialer>,
    state_tx: watch::Sender<ConnectionState>,
    mut reconnects: UnboundedReceiver<ReconnectReason>,
) {
    loop {
        let ConnectionState::Connected(current) = state_tx.borrow().clone() else { return };
        let failure = match monitor(&dialer, &current, &mut reconnects).await {
            Some(Ok(replacement)) => {
                tracing::debug!(live = ?replacement, "replaced a slow connection to Redis");
                state_tx.send_replace(ConnectionState::Connected(Arc::new(replacement)));
                continue;
            }
            Some(Err(failure)) => failure,
            None => return,
        };
        let address = current.address.clone();
        drop(current);
        tracing::debug!(why = %failure.message, "dropping the connection to Redis");
        state_tx.send_replace(ConnectionState::Disconnected(failure));
        let mut backoff = RECONNECT_BACKOFF.0;
        let conn = loop {
            // Wait for the old address only if it is the only one possible. Sentinels and Cluster nodes may
            // name another server at any moment.
            if dialer.is_fixed_address(&address) && !Dialer::wait_reachable(&address).await {
                continue;
            }
            let failure = match dialer.dial().await {
                Ok(conn) => break conn,
                Err(failure) => failure,
            };
            tracing::debug!(why = %failure.message, "no connection to Redis");
            let is_refused = failure.kind == FailureKind::Unusable;
            backoff =
                backoff.min(if is_refused { MAX_REFUSED_BACKOFF } else { RECONNECT_BACKOFF.1 });
            state_tx.send_replace(ConnectionState::Disconnected(failure));
            tokio::select! {
                () = tokio::time::sleep(backoff) => backoff *= 2,
                // A sentinel may have announced a new primary: retry now.
                reason = reconnects.recv() => if reason.is_none() { return },
            }
        };
        tracing::debug!(?conn, "connected to Redis");
        state_tx.send_replace(ConnectionState::Connected(Arc::new(conn)));
    }
}

/// Waits until the connection is unusable, or until a slow connection has a replacement. Returns
/// `None` on shutdown.
async fn monitor(
    dialer: &Dialer,
    conn: &Connection,
    reconnects: &mut UnboundedReceiver<ReconnectReason>,
) -> Option<Result<Connection, Failure>> {
    let dial_hedge = || async {
        Dialer::wait_reachable(&conn.address).await;
        dialer.dial_at(conn.address.clone()).await
    };
    let mut hedge = FuturesUnordered::new();
    loop {
        tokio::select! {
            reason = reconnects.recv() => match reason? {
                ReconnectReason::Broken(id, failure) if id == conn.id => return Some(Err(failure)),
                ReconnectReason::PrimaryMoved(address) if address != conn.address => {
                    let message = format!("a sentinel has named {address} as the new primary");
                    return Some(Err(Failure::no_response(message)));
                }
                ReconnectReason::Slow(id) if id == conn.id && hedge.is_empty() => {
                    hedge.push(dial_hedge());
                }
                _ => {}
            },
            Some(dial_result) = hedge.next() => match dial_result {
                Ok(replacement) if replacement.server_id == conn.server_id => return Some(Ok(replacement)),
                // Keep the current connection, which will report its own errors.
                _ => {}
            },
        }
    }
}

/// Listens for failover announcements from one sentinel.
async fn watch_sentinel(
    sentinels: Arc<Sentinels>,
    sentinel: Address,
    reconnects: UnboundedSender<ReconnectReason>,
    response_timeout: Duration,
) {
    let mut refusal_backoff = None;
    loop {
        let pubsub = tokio::time::timeout(response_timeout * 2, async {
            let (client, _) = sentinels.connect(&sentinel).await?;
            let mut pubsub = client.pubsub().await?;
            pubsub.subscribe(SWITCH_MASTER_CHANNEL).await?;
            Ok::<_, redis::RedisError>(pubsub)
        });
        let result = pubsub.await;
        if let Ok(Err(error)) = &result
            && let Failure { kind: FailureKind::Unusable, message } =
                sentinels.classify_error(&sentinel, error)
        {
            let backoff = refusal_backoff.get_or_insert_with(|| {
                tracing::warn!(why = %message, "cannot subscribe to failover announcements");
                Backoff::new(RECONNECT_BACKOFF.1, MAX_SUBSCRIBE_BACKOFF)
            });
            tokio::time::sleep(backoff.next_delay()).await;
        }
        if let Ok(Ok(pubsub)) = result {
            refusal_backoff = None;
            let mut messages = pubsub.into_on_message();
            while let Some(message) = messages.next().await {
                let text = message.get_payload::<String>().unwrap_or_default();
                if let Some(address) = parse_switch_master(&text, sentinels.name())
                    && reconnects.send(ReconnectReason::PrimaryMoved(address)).is_err()
                {
                    return;
                }
            }
        }
        tokio::time::sleep(RECONNECT_BACKOFF.1).await;
    }
}

/// Parses a `+switch-master` message: `NAME OLD-HOST OLD-PORT NEW-HOST NEW-PORT`.
fn parse_switch_master(text: &str, name: &str) -> Option<Address> {
    let fields: Vec<_> = text.split(' ').collect();
    let [primary_name, _, _, host, port] = fields.as_slice() else { return None };
    let port = port.parse().ok()?;
    (*primary_name == name).then(|| Address { host: (*host).to_owned(), port })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switch_master_for_other_primaries_is_ignored() {
        let text = "mymaster 10.0.0.1 6379 10.0.0.2 6380";
        let address = Address { host: String::from("10.0.0.2"), port: 6380 };
        assert_eq!(parse_switch_master(text, "mymaster"), Some(address));
        assert_eq!(parse_switch_master(text, "other"), None);
        assert_eq!(parse_switch_master("mymaster 10.0.0.1", "mymaster"), None);
    }
}
