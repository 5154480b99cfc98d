//! The accepting side of the connection handshake.

use std::{sync::Arc, time::Duration};

use tenure_core::ledger::Lineage;
use tokio::time::{sleep, timeout};

use super::{
    admission, client_conn,
    conn::{Conn, Stream},
    event::TransportEvent,
    framing::{FrameError, FrameReader, Packet, ReadTimeout, write_packet},
    hub::{ClientGuard, Hub, PeerGuard},
    owner::PeerUser,
    peer,
    proof::PeerPidfd,
    redact::REDACTED_PROCESS,
    refusals::Reason,
    secure::TLS_HANDSHAKE_BYTE,
};
use crate::{
    clock,
    wire::{
        Dialler, Greeting, HELLO_TIMEOUT, Hello, MAX_CLIENT_FRAME, MAX_HELLO, MAX_PEER_FRAME,
        Rejected,
    },
};

/// A node that restarts immediately after a kill may reconnect before its old connection closes.
/// Wait this long before rejecting it as a duplicate.
const DUPLICATE_GRACE: Duration = Duration::from_millis(200);
/// Time allowed for the rest of a client's message once its first byte has arrived.
const CLIENT_READ_TIMEOUT: ReadTimeout = ReadTimeout::Whole(Duration::from_secs(10));

/// An admitted peer.
enum Admitted {
    Node(PeerGuard),
    Client(ClientGuard, PeerUser),
}

/// Why a connection was not admitted.
enum AcceptError {
    /// The peer was rejected and sent the reason.
    Rejected(Rejected),
    /// The peer is this process.
    SelfConnect,
    /// The peer's handshake could not be read.
    Frame(FrameError),
    /// The peer disconnected during the handshake.
    Disconnected,
}

impl From<FrameError> for AcceptError {
    fn from(error: FrameError) -> Self {
        Self::Frame(error)
    }
}

/// Runs the handshake, then serves an admitted connection until it closes.
pub(crate) async fn handle_connection(hub: Arc<Hub>, conn: Arc<Conn>, proof: Option<PeerPidfd>) {
    let pending = hub.register_pending(&conn);
    let welcome_has_founding = hub.founding().is_some();
    let mut reader =
        FrameReader::new(Stream(conn.clone()), MAX_HELLO, ReadTimeout::Whole(HELLO_TIMEOUT));
    let result = tokio::select! {
        result = timeout(HELLO_TIMEOUT, handshake(&hub, &conn, &mut reader, proof)) => result,
        () = hub.closed() => return,
    };
    if !pending.finish() {
        return;
    }
    let peer_addr = conn.peer_description();
    match result {
        Ok(Ok((Admitted::Node(guard), _, proof))) => {
            reader.set_limits(MAX_PEER_FRAME, ReadTimeout::Piece(hub.settings.idle_timeout()));
            peer::serve(&hub, reader, guard, proof).await;
        }
        Ok(Ok((Admitted::Client(mut guard, owner), hello, proof))) => {
            guard.awaits_founding =
                !welcome_has_founding && hello.speaks.most >= Lineage::SINCE_VERSION;
            reader.set_limits(MAX_CLIENT_FRAME, CLIENT_READ_TIMEOUT);
            let _cert_guard =
                conn.peer_certificate().and_then(|cert| hub.client_certs.track(cert, clock::wall));
            client_conn::serve(&hub, conn, reader, guard, &hello, owner, proof).await;
        }
        Ok(Err(AcceptError::Rejected(rejection))) => {
            hub.refusals.record(Reason::from(&rejection), &peer_addr, &rejection);
        }
        Ok(Err(AcceptError::SelfConnect)) => tracing::debug!("this node has dialled itself"),
        Ok(Err(AcceptError::Frame(error))) => {
            let reason = Reason::from_frame_error(&error).unwrap_or(Reason::Vanished);
            hub.refusals.record(reason, &peer_addr, &error);
        }
        Ok(Err(AcceptError::Disconnected)) => {
            hub.refusals.record(
                Reason::Vanished,
                &peer_addr,
                &"it disconnected during the handshake",
            );
        }
        Err(_) => {
            let message = format!("it did not complete the handshake within {HELLO_TIMEOUT:?}");
            hub.refusals.record(Reason::Silent, &peer_addr, &message);
        }
    }
}

async fn handshake(
    hub: &Arc<Hub>,
    conn: &Arc<Conn>,
    reader: &mut FrameReader<Stream>,
    proof: Option<PeerPidfd>,
) -> Result<(Admitted, Hello, Option<PeerPidfd>), AcceptError> {
    if let Some(credentials) = &hub.settings.credentials {
        // Boxed, so that the connection's task does not keep the handshake's memory.
        Box::pin(conn.accept_tls(credentials)).await.map_err(FrameError::Io)?;
    }
    match reader.magic().await {
        Ok(true) => {}
        Ok(false) => return Err(AcceptError::Disconnected),
        // A TLS client cannot decode the rejection, but it does learn that this end is not using
        // TLS.
        Err(FrameError::Foreign([TLS_HANDSHAKE_BYTE, ..])) => {
            return reject(conn, Rejected::Encrypted).await;
        }
        Err(error) => return Err(error.into()),
    }
    let Some((hello, _)) = reader.next::<Hello>().await? else {
        return Err(AcceptError::Disconnected);
    };
    let proof = proof
        .filter(|_| hub.settings.local_proof)
        .and_then(|proof| proof.verify(&hello.host, &hub.identity.host));
    match admit(hub, conn, &hello, proof.is_some()).await {
        Ok(admitted) => {
            let mut welcome = hub.welcome();
            if let Admitted::Client(_, PeerUser::Other(_)) = admitted {
                // Hide the incarnation: this process's own sessions are held under it.
                welcome.incarnation = REDACTED_PROCESS;
            }
            send_greeting(conn, &Greeting::Welcome(welcome)).await?;
            if let Admitted::Node(guard) = &admitted {
                guard.announce();
                if let Dialler::Node { id, address: Some(address), .. } = &hello.dialler {
                    let id = *id;
                    let address = address.clone();
                    hub.emit(TransportEvent::PeerAt { id, address });
                }
            }
            Ok((admitted, hello, proof))
        }
        // A peer that has disconnected has no socket left, so the kernel cannot report its user.
        Err(Rejected::OtherUser) if conn.is_closed() => Err(AcceptError::Disconnected),
        // In a container, another node's socket path may resolve to this node's own socket.
        Err(rejection @ Rejected::Duplicate { .. })
            if hello.incarnation == hub.identity.incarnation =>
        {
            reject(conn, rejection).await.or(Err(AcceptError::SelfConnect))
        }
        Err(rejected) => reject(conn, rejected).await,
    }
}

async fn reject<T>(conn: &Arc<Conn>, rejection: Rejected) -> Result<T, AcceptError> {
    // Report the rejection even if it cannot be sent.
    let _ = send_greeting(conn, &Greeting::Rejected(rejection.clone())).await;
    Err(AcceptError::Rejected(rejection))
}

async fn send_greeting(conn: &Arc<Conn>, greeting: &Greeting) -> Result<(), FrameError> {
    let packet = Packet::new(greeting, MAX_HELLO)?;
    Ok(write_packet(&mut Stream(conn.clone()), &packet).await?)
}

/// Reports a node of another cluster that expects this node to be a member, since it may be right.
fn report_foreign_node(hub: &Hub, conn: &Conn, hello: &Hello, rejection: &Rejected) {
    if let (Rejected::Cluster { replaced: false, .. }, Dialler::Node { address: Some(address), .. }) =
        (rejection, &hello.dialler)
        && conn
            .bearer()
            .is_none_or(|certified| admission::check_bearer(certified, &hello.dialler).is_ok())
        && PeerUser::of(conn) == PeerUser::Trusted
    {
        hub.emit(TransportEvent::Stranger { address: address.clone() });
    }
}

async fn admit(
    hub: &Arc<Hub>,
    conn: &Arc<Conn>,
    hello: &Hello,
    has_proof: bool,
) -> Result<Admitted, Rejected> {
    if conn.lacks_encryption() {
        return Err(Rejected::Unencrypted);
    }
    hub.identity
        .check(hello, hub.founding())
        .inspect_err(|rejection| report_foreign_node(hub, conn, hello, rejection))?;
    if let Some(bearer) = conn.bearer() {
        admission::check_bearer(bearer, &hello.dialler)?;
    }
    let owner = PeerUser::of(conn);
    if owner != PeerUser::Trusted && hello.dialler != Dialler::Client {
        return Err(Rejected::OtherUser);
    }
    let (id, name, directory) = match &hello.dialler {
        Dialler::Node { id, name, directory, .. } => (id, name, directory),
        Dialler::Member { id, name, directory, .. } => {
            hub.check_node(*id, name, *directory, hello.speaks)?;
            return hub.register_client().map(|client| Admitted::Client(client, owner));
        }
        Dialler::Client => {
            return hub.register_client().map(|client| Admitted::Client(client, owner));
        }
    };
    hub.check_node(*id, name, *directory, hello.speaks)?;
    if let Ok(guard) = hub.register_peer(*id, hello.incarnation, conn, has_proof) {
        return Ok(Admitted::Node(guard));
    }
    sleep(DUPLICATE_GRACE).await;
    hub.register_peer(*id, hello.incarnation, conn, has_proof).map(Admitted::Node)
}
