//! The first words on a connection, as the end that was dialled hears them.

use std::{sync::Arc, time::Duration};

use tenure_core::ledger::Lineage;
use tokio::time::{sleep, timeout};

use super::{
    admission, client_conn,
    conn::{Conn, Stream},
    event::TransportEvent,
    framing::{FrameError, FrameReader, Packet, Patience, write_packet},
    hub::{Hub, Present, PresentClient},
    owner::Owner,
    peer,
    proof::Proof,
    refusals::Reason,
    secure::HANDSHAKE,
    veil::NOBODY,
};
use crate::{
    clock,
    wire::{
        Dialler, Greeting, HELLO_DEADLINE, Hello, MAX_CLIENT_FRAME, MAX_HELLO, MAX_PEER_FRAME,
        Rejected,
    },
};

/// A node that was killed and started again at once may be faster than the end of its old
/// connection: it is refused as a duplicate only after this.
const DUPLICATE_GRACE: Duration = Duration::from_millis(200);
/// A client's message must be complete by then.
const CLIENT_PATIENCE: Patience = Patience::Whole(Duration::from_secs(10));

/// The other end, once it was let in.
enum Guest {
    Node(Present),
    Client(PresentClient, Owner),
}

/// Why a stranger did not become a guest.
enum Failure {
    /// The stranger was refused, and told why.
    Rejected(Rejected),
    /// The stranger is this very process.
    Itself,
    /// The stranger could not be understood.
    Frame(FrameError),
    /// The stranger hung up before it was let in.
    Vanished,
}

impl From<FrameError> for Failure {
    fn from(error: FrameError) -> Self {
        Self::Frame(error)
    }
}

/// Hears a stranger out, and serves it to its end when it is let in.
pub(crate) async fn receive(hub: Arc<Hub>, conn: Arc<Conn>, proof: Option<Proof>) {
    let stranger = hub.let_wait(&conn);
    let welcome_has_founding = hub.founding().is_some();
    let mut reader =
        FrameReader::new(Stream(conn.clone()), MAX_HELLO, Patience::Whole(HELLO_DEADLINE));
    let heard = tokio::select! {
        heard = timeout(HELLO_DEADLINE, hear(&hub, &conn, &mut reader, proof)) => heard,
        () = hub.closed() => return,
    };
    if !stranger.leave() {
        return;
    }
    let who = conn.other_end();
    match heard {
        Ok(Ok((Guest::Node(present), _, proof))) => {
            reader.expect(MAX_PEER_FRAME, Patience::Piece(hub.settings.silence()));
            peer::serve(&hub, reader, present, proof).await;
        }
        Ok(Ok((Guest::Client(mut present, owner), hello, proof))) => {
            present.awaits_founding =
                !welcome_has_founding && hello.speaks.most >= Lineage::SINCE_VERSION;
            reader.expect(MAX_CLIENT_FRAME, CLIENT_PATIENCE);
            let _shown = conn.shown().and_then(|it| hub.shown.note(it, clock::wall));
            client_conn::serve(&hub, conn, reader, present, &hello, owner, proof).await;
        }
        Ok(Err(Failure::Rejected(why))) => hub.refusals.note(Reason::from(&why), &who, &why),
        Ok(Err(Failure::Itself)) => tracing::debug!("this node has dialled itself"),
        Ok(Err(Failure::Frame(error))) => {
            let reason = Reason::of(&error).unwrap_or(Reason::Vanished);
            hub.refusals.note(reason, &who, &error);
        }
        Ok(Err(Failure::Vanished)) => {
            hub.refusals.note(Reason::Vanished, &who, &"it ended before it was let in");
        }
        Err(_) => {
            let why = format!("it did not say who it is within {HELLO_DEADLINE:?}");
            hub.refusals.note(Reason::Silent, &who, &why);
        }
    }
}

async fn hear(
    hub: &Arc<Hub>,
    conn: &Arc<Conn>,
    reader: &mut FrameReader<Stream>,
    proof: Option<Proof>,
) -> Result<(Guest, Hello, Option<Proof>), Failure> {
    if let Some(credentials) = &hub.settings.credentials {
        // In a box of its own: what a handshake needs is not kept by the connection after it.
        Box::pin(conn.accept_secure(credentials)).await.map_err(FrameError::Io)?;
    }
    match reader.magic().await {
        Ok(true) => {}
        Ok(false) => return Err(Failure::Vanished),
        // The stranger cannot understand the refusal, but learns that this is no TLS.
        Err(FrameError::Foreign([HANDSHAKE, ..])) => {
            return reject(conn, Rejected::Encrypted).await;
        }
        Err(error) => return Err(error.into()),
    }
    let Some((hello, _)) = reader.next::<Hello>().await? else {
        return Err(Failure::Vanished);
    };
    let proof = proof
        .filter(|_| hub.settings.local_proof)
        .and_then(|proof| proof.of(&hello.host, &hub.identity.host));
    match judge(hub, conn, &hello, proof.is_some()).await {
        Ok(guest) => {
            let mut welcome = hub.welcome();
            if let Guest::Client(_, Owner::Other(_)) = guest {
                // What this process holds itself is held under that number.
                welcome.incarnation = NOBODY;
            }
            answer(conn, &Greeting::Welcome(welcome)).await?;
            if let Guest::Node(present) = &guest {
                present.announce();
                if let Dialler::Node { id, address: Some(address), .. } = &hello.dialler {
                    let (id, address) = (*id, address.clone());
                    hub.tell(TransportEvent::PeerAt { id, address });
                }
            }
            Ok((guest, hello, proof))
        }
        // Whoever has hung up has no socket any more, and so no user that the kernel could name.
        Err(Rejected::OtherUser) if conn.has_ended() => Err(Failure::Vanished),
        // In another container, the path of another node's socket file may lead to this one's own.
        Err(why @ Rejected::Duplicate { .. }) if hello.incarnation == hub.identity.incarnation => {
            reject(conn, why).await.or(Err(Failure::Itself))
        }
        Err(rejected) => reject(conn, rejected).await,
    }
}

async fn reject<T>(conn: &Arc<Conn>, why: Rejected) -> Result<T, Failure> {
    // The reason counts; whether the stranger can read it does not.
    let _ = answer(conn, &Greeting::Rejected(why.clone())).await;
    Err(Failure::Rejected(why))
}

async fn answer(conn: &Arc<Conn>, greeting: &Greeting) -> Result<(), FrameError> {
    let packet = Packet::new(greeting, MAX_HELLO)?;
    Ok(write_packet(&mut Stream(conn.clone()), &packet).await?)
}

/// Tells of a node that takes this one for one of its own cluster: it may be right.
fn note_stranger(hub: &Hub, conn: &Conn, hello: &Hello, why: &Rejected) {
    if let (Rejected::Cluster { replaced: false, .. }, Dialler::Node { address: Some(address), .. }) =
        (why, &hello.dialler)
        && conn.bearer().is_none_or(|it| admission::check_bearer(it, &hello.dialler).is_ok())
        && Owner::of(conn) == Owner::Trusted
    {
        hub.tell(TransportEvent::Stranger { address: address.clone() });
    }
}

async fn judge(
    hub: &Arc<Hub>,
    conn: &Arc<Conn>,
    hello: &Hello,
    proof: bool,
) -> Result<Guest, Rejected> {
    if conn.lacks_encryption() {
        return Err(Rejected::Unencrypted);
    }
    hub.identity
        .check(hello, hub.founding())
        .inspect_err(|why| note_stranger(hub, conn, hello, why))?;
    if let Some(bearer) = conn.bearer() {
        admission::check_bearer(bearer, &hello.dialler)?;
    }
    let owner = Owner::of(conn);
    if owner != Owner::Trusted && hello.dialler != Dialler::Client {
        return Err(Rejected::OtherUser);
    }
    let (id, name, directory) = match &hello.dialler {
        Dialler::Node { id, name, directory, .. } => (id, name, directory),
        Dialler::Member { id, name, directory, .. } => {
            hub.check_node(*id, name, *directory, hello.speaks)?;
            return hub.enter_client().map(|client| Guest::Client(client, owner));
        }
        Dialler::Client => {
            return hub.enter_client().map(|client| Guest::Client(client, owner));
        }
    };
    hub.check_node(*id, name, *directory, hello.speaks)?;
    if let Ok(present) = hub.enter(*id, hello.incarnation, conn, proof) {
        return Ok(Guest::Node(present));
    }
    sleep(DUPLICATE_GRACE).await;
    hub.enter(*id, hello.incarnation, conn, proof).map(Guest::Node)
}
