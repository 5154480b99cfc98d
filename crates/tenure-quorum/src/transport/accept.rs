//! The accepting side of the connection handshake.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::{sleep, timeout};

use super::{
    admission, client_conn,
    conn::{Conn, Stream},
    descriptors::is_reserved,
    event::TransportEvent,
    framing::{FrameError, FrameReader, Packet, ReadTimeout, write_packet},
    owner::PeerUser,
    peer,
    proof::PeerPidfd,
    redact::REDACTED_PROCESS,
    refusals::Reason,
    secure::TLS_HANDSHAKE_BYTE,
    shared::{ClientGuard, PeerGuard, TransportShared},
};
use crate::{
    clock,
    wire::{
        DiallerKind, HELLO_TIMEOUT, Hello, HelloResponse, MAX_CLIENT_FRAME, MAX_HELLO,
        MAX_PEER_FRAME, Rejected,
    },
};

/// A node that restarts immediately after a kill may reconnect before its old connection closes.
/// Wait this long before rejecting it as a duplicate.
const DUPLICATE_GRACE: Duration = Duration::from_millis(200);
/// Time allowed for the rest of a client's message once its first byte has arrived.
const CLIENT_READ_TIMEOUT: ReadTimeout = ReadTimeout::Whole(Duration::from_secs(10));

enum AdmittedPeer {
    Node(PeerGuard),
    Client(ClientGuard, PeerUser),
}

/// Why a connection was not admitted.
enum AcceptError {
    /// The peer was rejected.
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
pub(crate) async fn handle_connection(
    shared: Arc<TransportShared>,
    conn: Arc<Conn>,
    pidfd: Option<PeerPidfd>,
) {
    let pending = shared.register_pending(&conn);
    // A client whose welcome lacks the founding id is sent it later. Check before the handshake: if the id
    // becomes known meanwhile, the client gets it twice rather than never.
    let welcome_has_founding_id = shared.founding_id().is_some();
    let mut reader =
        FrameReader::new(Stream(conn.clone()), MAX_HELLO, ReadTimeout::Whole(HELLO_TIMEOUT));
    let result = tokio::select! {
        result = timeout(HELLO_TIMEOUT, handshake(&shared, &conn, &mut reader, pidfd)) => result,
        () = shared.closed() => return,
    };
    if !pending.finish() {
        return;
    }
    let peer_addr = conn.peer_description();
    match result {
        Ok(Ok((AdmittedPeer::Node(guard), _, pidfd))) => {
            reader.set_limits(MAX_PEER_FRAME, ReadTimeout::Piece(shared.config.idle_timeout()));
            peer::serve(&shared, reader, guard, pidfd).await;
        }
        Ok(Ok((AdmittedPeer::Client(mut guard, peer_user), hello, pidfd))) => {
            guard.awaits_founding_id = !welcome_has_founding_id;
            reader.set_limits(MAX_CLIENT_FRAME, CLIENT_READ_TIMEOUT);
            let _cert_guard = conn
                .peer_certificate()
                .and_then(|cert| shared.client_certs.track(cert, clock::wall_time));
            client_conn::serve(&shared, conn, reader, guard, &hello, peer_user, pidfd).await;
        }
        Ok(Err(AcceptError::Rejected(rejection))) => {
            shared.refusals.record(Reason::from(&rejection), &peer_addr, &rejection);
        }
        Ok(Err(AcceptError::SelfConnect)) => tracing::debug!("this node has dialled itself"),
        Ok(Err(AcceptError::Frame(error))) => {
            let reason = Reason::from_frame_error(&error).unwrap_or(Reason::Vanished);
            shared.refusals.record(reason, &peer_addr, &error);
        }
        Ok(Err(AcceptError::Disconnected)) => {
            shared.refusals.record(
                Reason::Vanished,
                &peer_addr,
                &"it disconnected during the handshake",
            );
        }
        Err(_) => {
            let message = format!("it did not complete the handshake within {HELLO_TIMEOUT:?}");
            shared.refusals.record(Reason::Silent, &peer_addr, &message);
        }
    }
}

async fn handshake(
    shared: &Arc<TransportShared>,
    conn: &Arc<Conn>,
    reader: &mut FrameReader<Stream>,
    pidfd: Option<PeerPidfd>,
) -> Result<(AdmittedPeer, Hello, Option<PeerPidfd>), AcceptError> {
    if let Some(credentials) = &shared.config.credentials {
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
    let pidfd = pidfd
        .filter(|_| shared.config.local_proof)
        .and_then(|pidfd| pidfd.verify(&hello.host, &shared.identity.host));
    match admit(shared, conn, &hello, pidfd.as_ref()).await {
        Ok(admitted) => {
            let mut welcome = shared.welcome();
            if let AdmittedPeer::Client(_, PeerUser::Other(_)) = admitted {
                // Hide the incarnation (the random process id), which authenticates this process's
                // own sessions.
                welcome.incarnation = REDACTED_PROCESS;
            }
            send_greeting(conn, &HelloResponse::Welcome(welcome)).await?;
            if let AdmittedPeer::Node(guard) = &admitted {
                guard.announce();
                if let DiallerKind::Node { id, address: Some(address), .. } = &hello.dialler {
                    let id = *id;
                    let address = address.clone();
                    shared.emit(TransportEvent::PeerAt { id, address });
                }
            }
            Ok((admitted, hello, pidfd))
        }
        // A peer that has disconnected has no socket left, so the kernel cannot report its user.
        Err(Rejected::OtherUser) if conn.is_closed() => Err(AcceptError::Disconnected),
        // In a container, another node's socket path may resolve to this node's own socket.
        Err(rejection @ Rejected::Duplicate { .. })
            if hello.incarnation == shared.identity.incarnation =>
        {
            reject(conn, rejection).await.or(Err(AcceptError::SelfConnect))
        }
        // A voter stops when it is told that it is too old, so one new node would stop a whole cluster
        // of old ones. It is told only once this node has a quorum without it.
        Err(rejection @ Rejected::Protocol { .. })
            if matches!(hello.dialler, DiallerKind::Node { .. })
                && !shared.has_quorum.load(Ordering::Relaxed) =>
        {
            Err(AcceptError::Rejected(rejection))
        }
        Err(rejected) => reject(conn, rejected).await,
    }
}

async fn reject<T>(conn: &Arc<Conn>, rejection: Rejected) -> Result<T, AcceptError> {
    // Report the rejection even if it cannot be sent.
    let _ = send_greeting(conn, &HelloResponse::Rejected(rejection.clone())).await;
    Err(AcceptError::Rejected(rejection))
}

async fn send_greeting(conn: &Arc<Conn>, greeting: &HelloResponse) -> Result<(), FrameError> {
    let packet = Packet::new(greeting, MAX_HELLO)?;
    Ok(write_packet(&mut Stream(conn.clone()), &packet).await?)
}

/// Tells the driver that a node of another cluster expects this node to be a member. That node may be
/// right: this one may have founded its own cluster by mistake.
fn report_foreign_node(shared: &TransportShared, conn: &Conn, hello: &Hello, rejection: &Rejected) {
    if let (
        Rejected::Cluster { replaced: false, .. },
        DiallerKind::Node { address: Some(address), .. },
    ) = (rejection, &hello.dialler)
        && conn.cert_identity().is_none_or(|cert_identity| {
            admission::check_cert_identity(cert_identity, &hello.dialler).is_ok()
        })
        && user_of(shared, conn) == PeerUser::Trusted
    {
        shared.emit(TransportEvent::Stranger { address: address.clone() });
    }
}

fn user_of(shared: &TransportShared, conn: &Conn) -> PeerUser {
    if shared.config.admits_other_users { PeerUser::Trusted } else { PeerUser::of(conn) }
}

async fn admit(
    shared: &Arc<TransportShared>,
    conn: &Arc<Conn>,
    hello: &Hello,
    pidfd: Option<&PeerPidfd>,
) -> Result<AdmittedPeer, Rejected> {
    if conn.lacks_encryption() {
        return Err(Rejected::Unencrypted);
    }
    // A client may name its cluster by the founding id, which a starting node does not know yet. Such a
    // node cannot tell whether the client is wrong, so it must not reject it for good.
    let is_unsure = shared.founding_id().is_none() && shared.is_starting.load(Ordering::Relaxed);
    match shared.identity.check(hello, shared.founding_id()) {
        // `NoLog` stands in for "try again": clients of every release retry after it.
        Err(Rejected::Cluster { replaced: false, .. })
            if is_unsure && hello.dialler == DiallerKind::Client =>
        {
            return Err(Rejected::NoLog { name: shared.identity.name.clone() });
        }
        result => result.inspect_err(|reason| report_foreign_node(shared, conn, hello, reason))?,
    }
    if let Some(cert_identity) = conn.cert_identity() {
        admission::check_cert_identity(cert_identity, &hello.dialler)?;
    }
    let peer_user = user_of(shared, conn);
    if peer_user != PeerUser::Trusted && hello.dialler != DiallerKind::Client {
        return Err(Rejected::OtherUser);
    }
    let has_pidfd = pidfd.is_some();
    // Clients must not take the file descriptors that the node reserves for itself.
    let has_room = !is_reserved(&**conn) && !pidfd.is_some_and(is_reserved);
    let (id, name, directory) = match &hello.dialler {
        DiallerKind::Node { id, name, directory, .. } => (id, name, directory),
        DiallerKind::Member { id, name, directory, .. } => {
            shared.check_node(*id, name, *directory, hello.versions)?;
            return shared
                .register_client(has_room)
                .map(|client| AdmittedPeer::Client(client, peer_user));
        }
        DiallerKind::Client => {
            return shared
                .register_client(has_room)
                .map(|client| AdmittedPeer::Client(client, peer_user));
        }
    };
    shared.check_node(*id, name, *directory, hello.versions)?;
    if let Ok(guard) = shared.register_peer(*id, hello.incarnation, conn, has_pidfd) {
        return Ok(AdmittedPeer::Node(guard));
    }
    sleep(DUPLICATE_GRACE).await;
    shared.register_peer(*id, hello.incarnation, conn, has_pidfd).map(AdmittedPeer::Node)
}
