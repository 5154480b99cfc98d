//! The first words on a connection, as the end that dials says them.

use std::{
    future::poll_fn, io, net::SocketAddr, path::Path, sync::Arc, task::Poll, time::Duration,
};

use tenure_core::NodeName;
use tokio::{
    io::AsyncWriteExt,
    net::{TcpStream, UnixStream},
    time::{sleep, timeout},
};

use super::{
    conn::{Conn, Stream},
    framing::{FrameError, FrameReader, Packet, Patience},
    host::{is_own, share_machine},
    proof::Proof,
};
use crate::{
    tls::{Bearer, Credentials, TlsError},
    wire::{
        Dialler, Greeting, HELLO_DEADLINE, Hello, MAGIC, MAX_HELLO, PROTOCOL, Rejected, Welcome,
    },
};

/// Between two attempts to connect with one address. Most answers come sooner, from other continents too.
const AGAIN: Duration = Duration::from_millis(200);

/// Where to dial.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Target<'a> {
    /// `host:port`.
    Tcp(&'a str),
    /// A socket file.
    Unix(&'a Path),
}

/// How to dial.
#[derive(Debug, Clone)]
pub(crate) struct Dialling {
    /// Until the connection exists, and again until the handshake is over.
    pub(crate) deadline: Duration,
    /// Silence after which the kernel gives the connection up.
    pub(crate) silence: Duration,
    /// Whether to go over to the unix socket of a node on this machine.
    pub(crate) local_proof: bool,
    /// With them, TCP connections are encrypted, and never anything else.
    pub(crate) credentials: Option<Credentials>,
    /// A name may stand for several addresses: which of them comes first.
    pub(crate) turn: usize,
}

impl Dialling {
    /// This way of dialling, with another address of a name first: whoever is behind the last one
    /// may have taken the whole attempt.
    pub(crate) fn in_turn(&self, turn: usize) -> Self {
        Self { turn, ..self.clone() }
    }
}

/// Why dialling failed. Nothing was asked and nothing was changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("no connection within {0:?}")]
    TimedOut(Duration),
    #[error("connected, but it said nothing within {0:?}")]
    Silent(Duration),
    #[error("cannot connect: {0}")]
    Io(#[from] io::Error),
    #[error("the address {0:?} cannot be resolved")]
    Unresolved(String),
    #[error("refused: {0}")]
    Rejected(Rejected),
    #[error("connected, but no answer can be read: {0}")]
    Frame(#[from] FrameError),
    #[error("connected, but the connection was closed without a word")]
    Closed,
    #[error(
        "it reports no founding id: it is catching up, or belongs to a new cluster with the same peers"
    )]
    NoFounding,
    #[error("it speaks protocol version {0}, this is version {PROTOCOL}")]
    Protocol(u16),
    #[error("{0}")]
    Untrusted(TlsError),
    #[error("it says that it is node {claimed}, and shows the certificate of {certified}")]
    Impostor { claimed: NodeName, certified: Bearer },
}

impl DialError {
    /// Whether the two ends do not trust each other, which other certificates would mend.
    pub(crate) fn is_distrust(&self) -> bool {
        match self {
            Self::Untrusted(_) | Self::Impostor { .. } => true,
            Self::Rejected(why) => why.is_distrust(),
            _ => false,
        }
    }

    /// Whether the error speaks of what this end was given, or was not: then each node of the
    /// cluster would say the same.
    pub(crate) fn is_about_this_end(&self) -> bool {
        match self {
            Self::Rejected(why) => matches!(why, Rejected::Unencrypted | Rejected::Encrypted),
            Self::Untrusted(why) => {
                matches!(why, TlsError::Plain | TlsError::OtherCa | TlsError::Distrusted(_))
            }
            _ => false,
        }
    }
}

/// An error of the connection may have a cause that says more.
fn broken(error: io::Error) -> DialError {
    TlsError::within(&error).cloned().map_or_else(|| DialError::Io(error), DialError::Untrusted)
}

/// A connection with a node that said welcome.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) conn: Arc<Conn>,
    pub(crate) reader: FrameReader<Stream>,
    pub(crate) welcome: Welcome,
    /// Of the death of that node; only nodes take it.
    pub(crate) proof: Option<Proof>,
}

/// Dials, says hello, and goes over to the unix socket of a node on the same machine when
/// there is one; if that fails, the first connection is kept. Cancel safe: a dropped attempt
/// leaves a closed connection behind.
pub(crate) async fn dial(
    target: Target<'_>,
    hello: &Hello,
    how: &Dialling,
) -> Result<Connection, DialError> {
    let first = dial_once(target, hello, how).await?;
    if first.conn.is_unix() || !how.local_proof {
        return Ok(first);
    }
    let Some(socket) = first.welcome.socket.as_deref() else { return Ok(first) };
    let there = &first.welcome.host;
    if !share_machine(there, &hello.host) {
        return Ok(first);
    }
    // Containers may share the pid namespace, and each have a file of its own at that path.
    if there.pid != std::process::id() && is_own(Path::new(socket)) {
        return Ok(first);
    }
    match dial_once(Target::Unix(Path::new(socket)), hello, how).await {
        Ok(local)
            if local.welcome.id == first.welcome.id
                && local.welcome.incarnation == first.welcome.incarnation =>
        {
            Ok(local)
        }
        // As seen from a third container.
        Ok(_) => {
            tracing::debug!(socket, "the unix socket is answered by another process: not used");
            Ok(first)
        }
        Err(error) => {
            tracing::debug!(socket, "the unix socket cannot be used: {error}");
            Ok(first)
        }
    }
}

async fn dial_once(
    target: Target<'_>,
    hello: &Hello,
    how: &Dialling,
) -> Result<Connection, DialError> {
    let is_node = matches!(hello.dialler, Dialler::Node { .. });
    let connecting = timeout(how.deadline, connect(target, how));
    let conn = connecting.await.map_err(|_| DialError::TimedOut(how.deadline))??;
    let conn = Arc::new(conn);
    let proof = if is_node && how.local_proof { Proof::take(&conn) } else { None };
    let deadline = how.deadline.max(HELLO_DEADLINE);
    let greeting = timeout(deadline, greet(&conn, hello, how.credentials.as_ref()));
    let (welcome, reader) = greeting.await.map_err(|_| DialError::Silent(deadline))??;
    let proof = proof.and_then(|proof| proof.of(&welcome.host, &hello.host));
    Ok(Connection { conn, reader, welcome, proof })
}

async fn connect(target: Target<'_>, how: &Dialling) -> Result<Conn, DialError> {
    match target {
        Target::Tcp(address) => {
            let mut addresses = resolve(address).await?;
            let first = how.turn % addresses.len().max(1);
            addresses.rotate_left(first);
            let wrap = if how.credentials.is_some() { Conn::secure } else { Conn::tcp };
            let stream = knock(&addresses).await?;
            Ok(wrap(stream, how.silence)?)
        }
        Target::Unix(path) => Ok(connect_unix(path).await?),
    }
}

/// Connects to the first of these that answers. A packet that was lost the kernel sends again after a
/// second, and then later and later. A network that stood still is back before that, and a lease may
/// depend on it: so another attempt begins beside the last one every [`AGAIN`]. Cancel safe.
async fn knock(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut attempts = Vec::new();
    loop {
        attempts.push(Box::pin(TcpStream::connect(addresses)));
        let first = poll_fn(|cx| {
            let mut ready = attempts.iter_mut().map(|attempt| attempt.as_mut().poll(cx));
            ready.find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        if let Ok(connected) = timeout(AGAIN, first).await {
            return connected;
        }
    }
}

async fn connect_unix(path: &Path) -> io::Result<Conn> {
    loop {
        match UnixStream::connect(path).await {
            Ok(stream) => return Conn::unix(stream),
            // The listener's queue is full; unlike with TCP the kernel does not wait.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                sleep(Duration::from_millis(2)).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// A name is looked up by the runtime's helper thread, off this one; an address is not.
pub(crate) async fn resolve(address: &str) -> Result<Vec<SocketAddr>, DialError> {
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    let found: Vec<_> = tokio::net::lookup_host(address)
        .await
        .map_err(|_| DialError::Unresolved(address.to_owned()))?
        .collect();
    if found.is_empty() { Err(DialError::Unresolved(address.to_owned())) } else { Ok(found) }
}

async fn greet(
    conn: &Arc<Conn>,
    hello: &Hello,
    credentials: Option<&Credentials>,
) -> Result<(Welcome, FrameReader<Stream>), DialError> {
    if let Some(credentials) = credentials {
        Box::pin(conn.dial_secure(credentials)).await.map_err(broken)?;
    }
    let mut stream = Stream(conn.clone());
    let packet = Packet::new(hello, MAX_HELLO)?;
    // In one write: two would wake the node twice.
    let first = [&MAGIC[..], packet.rest(0)].concat();
    stream.write_all(&first).await.map_err(broken)?;
    let mut reader = FrameReader::new(stream, MAX_HELLO, Patience::Whole(HELLO_DEADLINE));
    let greeting = reader.next::<Greeting>().await.map_err(|error| match error {
        FrameError::Io(error) => broken(error),
        error => DialError::Frame(error),
    })?;
    match greeting {
        Some((Greeting::Welcome(welcome), _)) if welcome.protocol == PROTOCOL => {
            match conn.bearer() {
                Some(certified) if *certified != Bearer::Node(welcome.name.clone()) => {
                    let certified = certified.clone();
                    Err(DialError::Impostor { claimed: welcome.name, certified })
                }
                _ => Ok((welcome, reader)),
            }
        }
        Some((Greeting::Welcome(welcome), _)) => Err(DialError::Protocol(welcome.protocol)),
        Some((Greeting::Rejected(rejected), _)) => Err(DialError::Rejected(rejected)),
        None => Err(DialError::Closed),
    }
}
