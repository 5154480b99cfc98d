//! Maintains the outgoing connection to one peer.

use std::{
    future::pending,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tenure_core::{Backoff, NodeId};
use tokio::{
    sync::futures::Notified,
    time::{Instant, sleep},
};

use super::{
    backoff::jittered,
    event::TransportEvent,
    framing::FrameError,
    handshake::{Connection, DialError, DialOptions, Target, dial_own_cluster},
    outbox::Outbox,
    peer,
    refresh::RefreshDeadline,
    refusals::Reason,
    shared::{PeerGuard, TransportShared},
};
use crate::{tls::TlsError, wire::Hello};

const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(10);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(500);
/// A connection that lasts this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_millis(500);

/// The delay between attempts to replace a suspect connection grows to this multiple of the idle
/// timeout, because a frozen host still accepts connections without serving them.
const MAX_REPLACE_DELAY_FACTOR: u32 = 16;

/// An admitted connection.
type PeerConnection = (Connection, PeerGuard);

/// A peer, and how to dial it.
struct PeerDialler {
    shared: Arc<TransportShared>,
    id: NodeId,
    address: String,
    hello: Hello,
    options: DialOptions,
    /// Selects which resolved address is tried first.
    failed_attempts: AtomicUsize,
}

/// Dials until it is aborted.
///
/// The outer loop redials after a connection was lost, paced by `backoff`. The inner loop swaps a connection
/// that is still open for a new one, because it is suspect or a certificate is about to expire.
/// `replace_backoff` paces the swaps of suspect connections.
pub(crate) async fn maintain_connection(
    shared: Arc<TransportShared>,
    id: NodeId,
    address: String,
    outbox: Arc<Outbox>,
) {
    let hello = shared.identity.hello();
    let options = DialOptions {
        timeout: shared.config.limit,
        idle_timeout: shared.config.idle_timeout(),
        local_proof: shared.config.local_proof,
        credentials: shared.config.credentials.clone(),
        address_index: 0,
    };
    let dialler =
        PeerDialler { shared, id, address, hello, options, failed_attempts: AtomicUsize::new(0) };
    let shared = &dialler.shared;
    let mut backoff = Backoff::new(INITIAL_RETRY_DELAY, MAX_RETRY_DELAY);
    loop {
        let started_at = Instant::now();
        // Subscribe to inbound connections before dialling: a peer may dial this node before it
        // accepts connections itself.
        let peer_connected = shared.peer_connected.notified();
        tokio::pin!(peer_connected);
        let mut next_connection = tokio::select! {
            connection = dialler.dial() => connection,
            () = shared.closed() => return,
        };
        if next_connection.is_some() {
            let idle_timeout = shared.config.idle_timeout();
            let mut replace_backoff = Backoff::new(
                shared.config.suspect_after(),
                idle_timeout * MAX_REPLACE_DELAY_FACTOR,
            );
            while let Some(connection) = next_connection {
                next_connection = dialler.send(connection, &outbox, &mut replace_backoff).await;
            }
            if started_at.elapsed() >= STABLE_AFTER {
                backoff.reset();
            }
            // Ignore inbound connections that arrived while this connection was up.
            peer_connected.set(shared.peer_connected.notified());
        }
        if wait_for_retry(shared, id, jittered(backoff.next_delay()), peer_connected).await {
            backoff.reset();
        }
    }
}

impl PeerDialler {
    /// Makes one connection attempt. Cancel safe.
    async fn dial(&self) -> Option<PeerConnection> {
        let Self { shared, id, address, hello, options, failed_attempts } = self;
        let options = options.with_address_index(failed_attempts.load(Ordering::Relaxed));
        let attempt = dial_own_cluster(Target::Tcp(address), hello, &options, shared.founding_id());
        let connection = match attempt.await {
            Ok(new_connection) => register(shared, *id, address, new_connection),
            Err(error) => {
                report_error(shared, *id, address, error);
                None
            }
        };
        if connection.is_none() {
            failed_attempts.fetch_add(1, Ordering::Relaxed);
        }
        connection
    }

    /// Sends on this connection until it closes or is replaced. A replacement produces no
    /// `PeerDown` event.
    async fn send(
        &self,
        connection: PeerConnection,
        outbox: &Outbox,
        replace_backoff: &mut Backoff,
    ) -> Option<PeerConnection> {
        let (Connection { conn, reader, pidfd: proof, .. }, guard) = connection;
        // No firewall can drop a Unix socket connection.
        let is_tcp = !conn.is_unix();
        let refresh_at = conn.cert_expiry().map(RefreshDeadline::before);
        outbox.attach(conn);
        guard.announce();
        tokio::select! {
            biased;
            next = self.replace_when_suspect(replace_backoff), if is_tcp => Some(next),
            next = self.refresh_before_expiry(refresh_at) => Some(next),
            () = peer::send(&self.shared, outbox, reader, guard, proof) => None,
        }
    }

    /// Opens a new connection before a certificate of the current connection expires.
    async fn refresh_before_expiry(&self, refresh_at: Option<RefreshDeadline>) -> PeerConnection {
        let Some(refresh_at) = refresh_at else { return pending().await };
        refresh_at.wait().await;
        let settings = &self.shared.config;
        let mut backoff = Backoff::new(
            settings.suspect_after(),
            settings.idle_timeout() * MAX_REPLACE_DELAY_FACTOR,
        );
        loop {
            if let Some(connection) = self.dial().await {
                tracing::debug!(peer = %self.id, "reconnected before a certificate expires");
                return connection;
            }
            sleep(jittered(backoff.next_delay())).await;
        }
    }

    /// Opens a new connection when the current one is suspect: a firewall may have dropped it
    /// silently, and the kernel's timeout is too long for a short lease.
    async fn replace_when_suspect(&self, replace_backoff: &mut Backoff) -> PeerConnection {
        loop {
            // Give the peer time to respond to frames on a new connection.
            sleep(jittered(replace_backoff.next_delay())).await;
            // Discard any suspicion from before or during that wait.
            self.shared.take_suspect(self.id);
            let healthy_since = Instant::now();
            self.shared.wait_until_suspect(self.id).await;
            if healthy_since.elapsed() >= self.shared.config.limit {
                replace_backoff.reset();
            }
            tracing::debug!(peer = %self.id, "connection is suspect: trying a new one");
            if let Some(connection) = self.dial().await {
                tracing::debug!(peer = %self.id, "replaced the suspect connection");
                return connection;
            }
        }
    }
}

/// Waits before the next attempt. Returns true early if the peer dials this node meanwhile, so that
/// a restarted peer does not wait out the backoff.
async fn wait_for_retry<'a>(
    shared: &'a TransportShared,
    id: NodeId,
    delay: Duration,
    mut peer_connected: Pin<&mut Notified<'a>>,
) -> bool {
    let delay = sleep(delay);
    tokio::pin!(delay);
    loop {
        tokio::select! {
            () = &mut delay => return false,
            () = &mut peer_connected => if shared.is_connected(id) { return true },
        }
        peer_connected.set(shared.peer_connected.notified());
    }
}

/// Checks that the expected node responded, and registers the connection.
fn register(
    shared: &Arc<TransportShared>,
    id: NodeId,
    address: &str,
    new_connection: Connection,
) -> Option<PeerConnection> {
    let welcome = &new_connection.welcome;
    let record_wrong_node = |message: String| {
        shared.refusals.record(Reason::Misdialled, address, &message);
        None
    };
    if welcome.cluster != shared.identity.cluster {
        let expected = shared.identity.cluster;
        let actual = welcome.cluster;
        return record_wrong_node(format!(
            "node {id} was expected in cluster {expected}, this is {actual}"
        ));
    }
    if welcome.id != id {
        let actual_id = welcome.id;
        let name = &welcome.name;
        return record_wrong_node(format!(
            "node {id} was expected, this is node {actual_id} ({name})"
        ));
    }
    if let Err(reason) = shared.check_name(id, &welcome.name) {
        return record_wrong_node(reason.to_string());
    }
    match shared.register_peer(
        id,
        welcome.incarnation,
        &new_connection.conn,
        new_connection.pidfd.is_some(),
    ) {
        Ok(guard) => Some((new_connection, guard)),
        // Usually the peer's previous process has just exited and its connections are about to
        // close.
        Err(reason) => {
            shared.refusals.record(Reason::from(&reason), address, &reason);
            None
        }
    }
}

fn report_error(shared: &TransportShared, id: NodeId, address: &str, error: DialError) {
    match error {
        DialError::Rejected(reason) => {
            tracing::debug!(peer = %id, address, "this node was refused: {reason}");
            shared.emit(TransportEvent::Rejected { peer: id, why: reason });
        }
        DialError::Frame(FrameError::Foreign(_) | FrameError::Oversized { .. })
        | DialError::Frame(FrameError::Undecodable(_))
        | DialError::Protocol(_) => shared.refusals.record(Reason::Misdialled, address, &error),
        DialError::Untrusted(TlsError::Plain) | DialError::IdentityMismatch { .. } => {
            shared.refusals.record(Reason::Misdialled, address, &error);
        }
        DialError::Untrusted(ref reason) => {
            shared.refusals.record(Reason::from(reason), address, &error);
        }
        error => tracing::debug!(peer = %id, address, "no connection: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tenure_test_support::with_timeout;

    use super::*;
    use crate::transport::{
        shared::tests::{new_shared, register_peer},
        tests::{HOUR, node_id},
    };

    #[tokio::test]
    async fn a_node_that_dials_is_dialled_back_at_once() {
        let (shared, _events) = new_shared();
        let peer_connected = pin!(shared.peer_connected.notified());
        let waiting = with_timeout(wait_for_retry(&shared, node_id(2), HOUR, peer_connected));
        let peer = register_peer(&shared, 2, false);
        let (is_woken, ()) = tokio::join!(biased; waiting, async { peer.announce() });
        assert!(is_woken);
    }
}
