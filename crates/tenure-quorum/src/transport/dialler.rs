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

use tenure_core::NodeId;
use tokio::{
    sync::futures::Notified,
    time::{Instant, sleep},
};

use super::{
    backoff::Backoff,
    event::TransportEvent,
    framing::FrameError,
    handshake::{Connection, DialError, DialOptions, Target, dial},
    hub::{Hub, PeerGuard},
    outbox::Outbox,
    peer,
    refresh::RefreshDeadline,
    refusals::Reason,
};
use crate::{tls::TlsError, wire::Hello};

/// Delay after the first failure.
const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(10);
/// Maximum delay between attempts.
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
    hub: Arc<Hub>,
    id: NodeId,
    address: String,
    hello: Hello,
    options: DialOptions,
    /// Selects which resolved address is tried first.
    failed_attempts: AtomicUsize,
}

/// Dials until it is aborted.
pub(crate) async fn maintain_connection(
    hub: Arc<Hub>,
    id: NodeId,
    address: String,
    outbox: Arc<Outbox>,
) {
    let hello = hub.identity.hello();
    let options = DialOptions {
        timeout: hub.settings.limit,
        idle_timeout: hub.settings.idle_timeout(),
        local_proof: hub.settings.local_proof,
        credentials: hub.settings.credentials.clone(),
        address_index: 0,
    };
    let dialler =
        PeerDialler { hub, id, address, hello, options, failed_attempts: AtomicUsize::new(0) };
    let hub = &dialler.hub;
    let mut backoff = Backoff::new(INITIAL_RETRY_DELAY, MAX_RETRY_DELAY);
    loop {
        let started = Instant::now();
        // Listen for arrivals before dialling: a peer may dial this node before it accepts
        // connections itself.
        let arrival = hub.arrivals.notified();
        tokio::pin!(arrival);
        let mut next = tokio::select! {
            connection = dialler.dial() => connection,
            () = hub.closed() => return,
        };
        if next.is_some() {
            let idle_timeout = hub.settings.idle_timeout();
            let mut replace_backoff =
                Backoff::new(hub.settings.suspect_after(), idle_timeout * MAX_REPLACE_DELAY_FACTOR);
            while let Some(connection) = next {
                next = dialler.send(connection, &outbox, &mut replace_backoff).await;
            }
            if started.elapsed() >= STABLE_AFTER {
                backoff.reset();
            }
            // Ignore arrivals from while the connection was up.
            arrival.set(hub.arrivals.notified());
        }
        if wait_for_retry(hub, id, backoff.next_delay(), arrival).await {
            backoff.reset();
        }
    }
}

impl PeerDialler {
    /// Makes one connection attempt. Cancel safe.
    async fn dial(&self) -> Option<PeerConnection> {
        let Self { hub, id, address, hello, options, failed_attempts } = self;
        let options = options.with_address_index(failed_attempts.load(Ordering::Relaxed));
        let connection = match dial(Target::Tcp(address), hello, &options).await {
            Ok(dialled) => register(hub, *id, address, dialled),
            Err(error) => {
                report_error(hub, *id, address, error);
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
        let (Connection { conn, reader, proof, .. }, guard) = connection;
        // No firewall can drop a Unix socket connection.
        let is_tcp = !conn.is_unix();
        let refresh_at = conn.cert_expiry().map(RefreshDeadline::before);
        outbox.attach(conn);
        guard.announce();
        tokio::select! {
            biased;
            next = self.replace_when_suspect(replace_backoff), if is_tcp => Some(next),
            next = self.refresh_before_expiry(refresh_at) => Some(next),
            () = peer::send(&self.hub, outbox, reader, guard, proof) => None,
        }
    }

    /// Opens a new connection before a certificate of the current one expires.
    async fn refresh_before_expiry(&self, refresh_at: Option<RefreshDeadline>) -> PeerConnection {
        let Some(refresh_at) = refresh_at else { return pending().await };
        refresh_at.wait().await;
        let settings = &self.hub.settings;
        let mut backoff = Backoff::new(
            settings.suspect_after(),
            settings.idle_timeout() * MAX_REPLACE_DELAY_FACTOR,
        );
        loop {
            if let Some(connection) = self.dial().await {
                tracing::debug!(peer = %self.id, "reconnected before a certificate expires");
                return connection;
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Opens a new connection when the current one is suspect: a firewall may have dropped it
    /// silently, and the kernel's timeout is too long for a short lease.
    async fn replace_when_suspect(&self, replace_backoff: &mut Backoff) -> PeerConnection {
        loop {
            // Give the peer time to respond to frames on a new connection.
            sleep(replace_backoff.next_delay()).await;
            self.hub.take_suspect(self.id);
            let healthy_since = Instant::now();
            self.hub.wait_until_suspect(self.id).await;
            if healthy_since.elapsed() >= self.hub.settings.limit {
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
    hub: &'a Hub,
    id: NodeId,
    delay: Duration,
    mut arrival: Pin<&mut Notified<'a>>,
) -> bool {
    let delay = sleep(delay);
    tokio::pin!(delay);
    loop {
        tokio::select! {
            () = &mut delay => return false,
            () = &mut arrival => if hub.is_connected(id) { return true },
        }
        arrival.set(hub.arrivals.notified());
    }
}

/// Checks that the expected node responded, and registers the connection.
fn register(
    hub: &Arc<Hub>,
    id: NodeId,
    address: &str,
    dialled: Connection,
) -> Option<PeerConnection> {
    let welcome = &dialled.welcome;
    let misdialled = |message: String| {
        hub.refusals.record(Reason::Misdialled, address, &message);
        None
    };
    if welcome.cluster != hub.identity.cluster {
        let expected = hub.identity.cluster;
        let actual = welcome.cluster;
        return misdialled(format!(
            "node {id} was expected in cluster {expected}, this is {actual}"
        ));
    }
    if welcome.id != id {
        let found = welcome.id;
        let name = &welcome.name;
        return misdialled(format!("node {id} was expected, this is node {found} ({name})"));
    }
    if let Err(reason) = hub.check_name(id, &welcome.name) {
        return misdialled(reason.to_string());
    }
    match hub.register_peer(id, welcome.incarnation, &dialled.conn, dialled.proof.is_some()) {
        Ok(guard) => Some((dialled, guard)),
        // Usually the peer's previous process has just exited and its connections are about to
        // close.
        Err(reason) => {
            hub.refusals.record(Reason::from(&reason), address, &reason);
            None
        }
    }
}

fn report_error(hub: &Hub, id: NodeId, address: &str, error: DialError) {
    match error {
        DialError::Rejected(reason) => {
            tracing::debug!(peer = %id, address, "this node was refused: {reason}");
            hub.emit(TransportEvent::Rejected { peer: id, why: reason });
        }
        DialError::Frame(FrameError::Foreign(_) | FrameError::Oversized { .. })
        | DialError::Frame(FrameError::Undecodable(_))
        | DialError::Protocol(_) => hub.refusals.record(Reason::Misdialled, address, &error),
        DialError::Untrusted(TlsError::Plain) | DialError::Impostor { .. } => {
            hub.refusals.record(Reason::Misdialled, address, &error);
        }
        DialError::Untrusted(ref reason) => {
            hub.refusals.record(Reason::from(reason), address, &error);
        }
        error => tracing::debug!(peer = %id, address, "no connection: {error}"),
    }
}
