//! The dialling side of the connection handshake.

use std::{
    future::poll_fn, io, net::SocketAddr, path::Path, sync::Arc, task::Poll, time::Duration,
};

use tenure_core::{ClusterId, NodeName};
use tokio::{io::AsyncWriteExt, net::TcpStream, time::timeout};

use super::{
    conn::{Conn, Stream},
    framing::{FrameError, FrameReader, Packet, ReadTimeout},
    host::{is_own_socket, same_host},
    platform::{PeerPidfd, connect_unix},
};
use crate::{
    tls::{CertIdentity, Credentials, TlsError},
    wire::{
        DiallerKind, HELLO_TIMEOUT, Hello, HelloResponse, MAGIC, MAX_HELLO, PROTOCOL, Rejected,
        Welcome,
    },
};

/// Delay between parallel connect attempts. Longer than most round trips, even intercontinental
/// ones.
const CONNECT_ATTEMPT_DELAY: Duration = Duration::from_millis(200);

/// Where to dial.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Target<'a> {
    /// `host:port`.
    Tcp(&'a str),
    /// The path of a Unix socket.
    Unix(&'a Path),
}

#[derive(Debug, Clone)]
pub(crate) struct DialOptions {
    /// Timeout for each step: the lookup, connecting, and the handshake.
    pub(crate) timeout: Duration,
    /// How long the kernel waits for an unresponsive peer before it drops the connection.
    pub(crate) idle_timeout: Duration,
    /// Whether to switch to the Unix socket of a node on this host.
    pub(crate) local_proof: bool,
    /// If set, TCP connections always use TLS.
    pub(crate) credentials: Option<Credentials>,
    /// Which address to try first if the name resolves to several.
    pub(crate) address_index: usize,
}

impl DialOptions {
    /// Returns these options starting at a different address, so that one unresponsive address
    /// cannot time out every retry.
    pub(crate) fn with_address_index(&self, address_index: usize) -> Self {
        Self { address_index, ..self.clone() }
    }
}

/// Why dialling failed. No request was sent and nothing was changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("connection timed out after {0:?}")]
    TimedOut(Duration),
    #[error("handshake timed out after {0:?}")]
    NoResponse(Duration),
    #[error("cannot connect: {0}")]
    Io(#[from] io::Error),
    #[error("the address {0:?} cannot be resolved")]
    Unresolved(String),
    #[error("its DNS lookup has not finished; check the name servers")]
    LookupPending,
    #[error("refused: {0}")]
    Rejected(Rejected),
    #[error("connected, but the response cannot be read: {0}")]
    Frame(#[from] FrameError),
    #[error("connected, but the connection was closed without a response")]
    Closed,
    #[error(
        "it reports no founding id: it is catching up, or belongs to a new cluster with the same peers"
    )]
    NoFoundingId,
    #[error("it speaks protocol version {0}, this is version {PROTOCOL}")]
    Protocol(u16),
    #[error("{0}")]
    Untrusted(TlsError),
    #[error("it claims to be node {claimed}, but presented the certificate of {certified}")]
    IdentityMismatch { claimed: NodeName, certified: CertIdentity },
}

impl DialError {
    /// Whether authentication failed, which different certificates could fix.
    pub(crate) fn is_auth_failure(&self) -> bool {
        match self {
            Self::Untrusted(_) | Self::IdentityMismatch { .. } => true,
            Self::Rejected(cause) => cause.is_distrust(),
            _ => false,
        }
    }

    /// Whether the error is caused by this end's TLS configuration, so that every node of the
    /// cluster would report the same.
    pub(crate) fn is_local_misconfiguration(&self) -> bool {
        match self {
            Self::Rejected(cause) => matches!(cause, Rejected::Unencrypted | Rejected::Encrypted),
            Self::Untrusted(cause) => {
                matches!(cause, TlsError::Plain | TlsError::OtherCa | TlsError::Distrusted(_))
            }
            _ => false,
        }
    }
}

/// Extracts a TLS error from an I/O error, if it contains one.
fn classify_io_error(error: io::Error) -> DialError {
    TlsError::within(&error).cloned().map_or_else(|| DialError::Io(error), DialError::Untrusted)
}

/// A connection that a node has accepted.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) conn: Arc<Conn>,
    pub(crate) reader: FrameReader<Stream>,
    pub(crate) welcome: Welcome,
    /// A pidfd of the peer. Only taken when the dialler is a node.
    pub(crate) pidfd: Option<PeerPidfd>,
}

/// Dials and runs the handshake. If the node is on this host, switches to its Unix socket, and
/// keeps the first connection if that fails. Cancel safe: dropping the future closes the
/// connection.
pub(crate) async fn dial(
    target: Target<'_>,
    hello: &Hello,
    options: &DialOptions,
) -> Result<Connection, DialError> {
    let first_connection = dial_once(target, hello, options).await?;
    if first_connection.conn.is_unix() || !options.local_proof {
        return Ok(first_connection);
    }
    let Some(socket) = first_connection.welcome.socket.as_deref() else {
        return Ok(first_connection);
    };
    let peer_host = &first_connection.welcome.host;
    if !same_host(peer_host, &hello.host) {
        return Ok(first_connection);
    }
    // Containers may share a pid namespace and still have different files at that path.
    if peer_host.pid != std::process::id() && is_own_socket(Path::new(socket)) {
        return Ok(first_connection);
    }
    match dial_once(Target::Unix(Path::new(socket)), hello, options).await {
        Ok(unix_connection)
            if unix_connection.welcome.id == first_connection.welcome.id
                && unix_connection.welcome.incarnation == first_connection.welcome.incarnation =>
        {
            Ok(unix_connection)
        }
        // In another container, the same path may be a different node's socket.
        Ok(_) => {
            tracing::debug!(
                socket,
                "another process is listening on the unix socket: not using it"
            );
            Ok(first_connection)
        }
        Err(error) => {
            tracing::debug!(socket, "the unix socket cannot be used: {error}");
            Ok(first_connection)
        }
    }
}

/// Like [`dial`], but fails if the remote node belongs to a cluster with another founding id.
///
/// Two clusters that were founded with the same peers have the same cluster id, and only their founding
/// ids differ. A node of the other cluster could therefore reject us as "not a member", which would stop
/// this node. So after such a rejection we dial again and name the founding id, and only that response
/// counts. The first attempt cannot name it, because a peer that is catching up does not know it yet.
pub(crate) async fn dial_own_cluster(
    target: Target<'_>,
    hello: &Hello,
    options: &DialOptions,
    founding_id: Option<ClusterId>,
) -> Result<Connection, DialError> {
    let connection = match dial(target, hello, options).await {
        Err(DialError::Rejected(
            Rejected::Directory { .. } | Rejected::NotMember { .. } | Rejected::Protocol { .. },
        )) if founding_id.is_some() => {
            dial(target, &Hello { cluster: founding_id, ..hello.clone() }, options).await?
        }
        result => result?,
    };
    match connection.welcome.founding.zip(founding_id) {
        Some((remote, local)) if remote != local => {
            // A `Rejected` is normally sent by the remote node, so its fields are named from that side.
            let rejected = Rejected::Cluster { ours: remote, theirs: local, replaced: false };
            Err(DialError::Rejected(rejected))
        }
        _ => Ok(connection),
    }
}

async fn dial_once(
    target: Target<'_>,
    hello: &Hello,
    options: &DialOptions,
) -> Result<Connection, DialError> {
    let is_node = matches!(hello.dialler, DiallerKind::Node { .. });
    let conn = Arc::new(connect(target, options).await?);
    let pidfd = if is_node && options.local_proof { PeerPidfd::open(&conn) } else { None };
    let handshake_timeout = options.timeout.max(HELLO_TIMEOUT);
    let greeting =
        timeout(handshake_timeout, exchange_hello(&conn, hello, options.credentials.as_ref()));
    let (welcome, reader) =
        greeting.await.map_err(|_| DialError::NoResponse(handshake_timeout))??;
    let pidfd = pidfd.and_then(|pidfd| pidfd.verify(&welcome.host, &hello.host));
    Ok(Connection { conn, reader, welcome, pidfd })
}

async fn connect(target: Target<'_>, options: &DialOptions) -> Result<Conn, DialError> {
    let timed_out = |_| DialError::TimedOut(options.timeout);
    match target {
        Target::Tcp(address) => {
            let resolved = timeout(options.timeout, resolve(address)).await;
            let mut addresses = resolved.map_err(|_| DialError::LookupPending)??;
            let first_index = options.address_index % addresses.len().max(1);
            addresses.rotate_left(first_index);
            let wrap = if options.credentials.is_some() { Conn::secure } else { Conn::tcp };
            let stream = timeout(options.timeout, connect_staggered(&addresses))
                .await
                .map_err(timed_out)??;
            Ok(wrap(stream, options.idle_timeout)?)
        }
        Target::Unix(path) => {
            Ok(timeout(options.timeout, connect_unix(path)).await.map_err(timed_out)??)
        }
    }
}

/// Connects to the first address that responds. The kernel retransmits a lost SYN only after a
/// second, and then backs off. A network stall can be shorter than that and a lease may depend on
/// it, so a parallel attempt starts every [`CONNECT_ATTEMPT_DELAY`]. Cancel safe.
async fn connect_staggered(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut attempts = Vec::new();
    loop {
        attempts.push(Box::pin(TcpStream::connect(addresses)));
        let first_result = poll_fn(|cx| {
            let mut ready = attempts.iter_mut().map(|attempt| attempt.as_mut().poll(cx));
            ready.find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        if let Ok(connected) = timeout(CONNECT_ATTEMPT_DELAY, first_result).await {
            return connected;
        }
    }
}

/// Resolves `host:port`. If this is cancelled, the next call gets the lookup's result.
pub(crate) async fn resolve(address: &str) -> Result<Vec<SocketAddr>, DialError> {
    tenure_tls::dns::resolve(address).await.map_err(|_| DialError::Unresolved(address.to_owned()))
}

async fn exchange_hello(
    conn: &Arc<Conn>,
    hello: &Hello,
    credentials: Option<&Credentials>,
) -> Result<(Welcome, FrameReader<Stream>), DialError> {
    if let Some(credentials) = credentials {
        Box::pin(conn.connect_tls(credentials)).await.map_err(classify_io_error)?;
    }
    let mut stream = Stream(conn.clone());
    let packet = Packet::new(hello, MAX_HELLO)?;
    // Use a single write: two would wake the node twice.
    let first_message = [&MAGIC[..], packet.remaining(0)].concat();
    stream.write_all(&first_message).await.map_err(classify_io_error)?;
    let mut reader = FrameReader::new(stream, MAX_HELLO, ReadTimeout::Whole(HELLO_TIMEOUT));
    let greeting = reader.next::<HelloResponse>().await.map_err(|error| match error {
        FrameError::Io(error) => classify_io_error(error),
        error => DialError::Frame(error),
    })?;
    match greeting {
        Some((HelloResponse::Welcome(welcome), _)) if welcome.protocol == PROTOCOL => {
            match conn.cert_identity() {
                Some(certified) if *certified != CertIdentity::Node(welcome.name.clone()) => {
                    let certified = certified.clone();
                    Err(DialError::IdentityMismatch { claimed: welcome.name, certified })
                }
                _ => Ok((welcome, reader)),
            }
        }
        Some((HelloResponse::Welcome(welcome), _)) => Err(DialError::Protocol(welcome.protocol)),
        Some((HelloResponse::Rejected(Rejected::NoLog { .. }), _))
            if hello.dialler == DiallerKind::Client =>
        {
            Err(DialError::NoFoundingId)
        }
        Some((HelloResponse::Rejected(rejected), _)) => Err(DialError::Rejected(rejected)),
        None => Err(DialError::Closed),
    }
}
