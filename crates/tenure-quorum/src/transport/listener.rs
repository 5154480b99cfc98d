//! A node's listeners: a TCP port, and a Unix socket for processes on this host.

use std::{
    collections::BTreeSet,
    fs, io,
    net::{SocketAddr, TcpListener, ToSocketAddrs},
    os::unix::{fs::PermissionsExt, net::UnixListener},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use rustix::{
    io::Errno,
    net::{
        AddressFamily, SocketAddrUnix, SocketFlags, SocketType, bind, connect, listen, socket_with,
        sockopt::set_socket_reuseaddr,
    },
};
use tenure_core::Backoff;
use tokio::time::{Instant, sleep};

use super::{
    accept, backoff::jittered, conn::Conn, host::own_socket_paths, proof::PeerPidfd,
    shared::TransportShared,
};

/// The requested listen backlog; the kernel may cap it.
const BACKLOG: i32 = 4096;
/// The kernel's limit for the path of a Unix socket, in bytes.
const MAX_SOCKET_PATH: usize = 107;
/// Connections accepted before yielding to other tasks. Hundreds of clients reconnect at once when
/// they lose another node, and a vote must not wait behind all their handshakes.
const ACCEPT_BATCH_SIZE: usize = 8;
/// Minimum interval between log lines about accept errors.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Why a node cannot listen. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The TCP address cannot be bound.
    #[error("cannot listen on {address}: {source}")]
    Tcp {
        /// The address.
        address: String,
        /// The error from the kernel or the resolver.
        source: io::Error,
    },
    /// The Unix socket cannot be created.
    #[error("cannot listen on the socket file {path}: {source}")]
    Unix {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Another process is listening on the Unix socket.
    #[error(
        "another process is listening on the socket file {path}: is this node running already?"
    )]
    InUse {
        /// The file.
        path: PathBuf,
    },
}

/// Bound and listening; connections wait in the kernel until the transport starts. Dropping it
/// removes the socket file.
#[derive(Debug)]
pub struct Listener {
    /// One listener per resolved address.
    pub(crate) tcp: Vec<TcpListener>,
    pub(crate) unix: Option<LocalListener>,
    address: SocketAddr,
}

impl Listener {
    /// Listens on a TCP address (`host:port`; port 0 picks a free one) and, unless the path is too
    /// long, on a Unix socket that only this user may use. Replaces a stale socket file. Needs no
    /// runtime, so the listener can be moved to another thread.
    ///
    /// # Errors
    /// [`BindError`] with the address or the path.
    pub fn bind(address: &str, socket: Option<&Path>) -> Result<Self, BindError> {
        let bind_error = |source| BindError::Tcp { address: address.to_owned(), source };
        let tcp = bind_tcp(address).map_err(bind_error)?;
        let bound_address = tcp[0].local_addr().map_err(bind_error)?;
        let unix = socket.map(LocalListener::bind).transpose()?.flatten();
        Ok(Self { tcp, unix, address: bound_address })
    }

    /// Whether only this machine can reach the TCP port.
    pub(crate) fn is_loopback_only(&self) -> bool {
        self.tcp.iter().all(|tcp| tcp.local_addr().is_ok_and(|local| local.ip().is_loopback()))
    }

    /// Also listens on `address`, which becomes [`Listener::address`].
    pub(crate) fn add(&mut self, address: SocketAddr) -> Result<(), BindError> {
        let bind_error =
            |errno: Errno| BindError::Tcp { address: address.to_string(), source: errno.into() };
        self.tcp.push(bind_one(address).map_err(bind_error)?);
        self.address = address;
        Ok(())
    }

    /// The TCP address, with the port that the kernel chose when 0 was asked for.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The socket file, when there is one.
    #[must_use]
    pub fn socket(&self) -> Option<&Path> {
        self.unix.as_ref().map(|unix| unix.file.0.as_path())
    }
}

/// Binds all addresses of a name, since peers may try any of them. Skips those that do not exist on
/// this host. Returns at least one listener.
fn bind_tcp(address: &str) -> io::Result<Vec<TcpListener>> {
    let mut last_error = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    let mut listeners = Vec::<TcpListener>::new();
    let mut tried_addresses = BTreeSet::new();
    for mut address in address.to_socket_addrs()? {
        if address.port() == 0
            && let Some(first) = listeners.first()
        {
            address.set_port(first.local_addr()?.port());
        }
        if !tried_addresses.insert(address) {
            continue;
        }
        match bind_one(address) {
            Ok(listener) => listeners.push(listener),
            Err(Errno::ADDRINUSE) => return Err(Errno::ADDRINUSE.into()),
            Err(errno) => last_error = errno.into(),
        }
    }
    if listeners.is_empty() { Err(last_error) } else { Ok(listeners) }
}

fn bind_one(address: SocketAddr) -> Result<TcpListener, Errno> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(family, SocketType::STREAM, flags, None)?;
    // Lets a restarted node rebind its port while old connections are in `TIME_WAIT`.
    set_socket_reuseaddr(&socket, true)?;
    bind(&socket, &address)?;
    listen(&socket, BACKLOG)?;
    Ok(TcpListener::from(socket))
}

#[derive(Debug)]
pub(crate) struct LocalListener {
    pub(crate) listener: UnixListener,
    pub(crate) file: SocketFile,
}

impl LocalListener {
    fn bind(path: &Path) -> Result<Option<Self>, BindError> {
        let bind_error = |source| BindError::Unix { path: path.to_owned(), source };
        // The path is advertised to processes that may have another working directory.
        let path = &std::path::absolute(path).map_err(bind_error)?;
        // Check the length of the temporary name, which is longer than the final one.
        let mut temp_path = path.to_owned().into_os_string();
        temp_path.push("~");
        if temp_path.len() > MAX_SOCKET_PATH {
            tracing::warn!(
                path = %path.display(), length = temp_path.len(), max = MAX_SOCKET_PATH,
                "the path of the socket file is too long: local processes connect over TCP, and \
                 their death is detected only by lease expiry"
            );
            return Ok(None);
        }
        if is_listening(path).map_err(bind_error)? {
            return Err(BindError::InUse { path: path.to_owned() });
        }
        Self::replace(path, Path::new(&temp_path)).map(Some).map_err(bind_error)
    }

    /// Creates the socket under a temporary name, restricts its permissions and then renames it, so
    /// that no other user can connect in between.
    fn replace(path: &Path, temp_path: &Path) -> io::Result<Self> {
        match fs::remove_file(temp_path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
        bind(&socket, &SocketAddrUnix::new(temp_path)?)?;
        fs::set_permissions(temp_path, fs::Permissions::from_mode(0o600))?;
        listen(&socket, BACKLOG)?;
        fs::rename(temp_path, path)?;
        Ok(Self { listener: UnixListener::from(socket), file: SocketFile::register(path) })
    }
}

/// Whether a process is listening on a Unix socket. Never blocks.
///
/// # Errors
/// If that cannot be determined, for example because this user may not connect.
pub fn is_listening(path: &Path) -> io::Result<bool> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    match connect(&socket, &SocketAddrUnix::new(path)?) {
        // `EAGAIN` means that the backlog is full, so there is a listener.
        Ok(()) | Err(Errno::AGAIN) => Ok(true),
        Err(Errno::NOENT | Errno::CONNREFUSED) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

/// Removes the socket file when it is dropped.
#[derive(Debug)]
pub(crate) struct SocketFile(PathBuf);

impl SocketFile {
    fn register(path: &Path) -> Self {
        own_socket_paths().insert(path.to_owned());
        Self(path.to_owned())
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        own_socket_paths().remove(&self.0);
        // The file may have been removed with its directory.
        let _ = fs::remove_file(&self.0);
    }
}

/// Accepts TCP connections until the driver stops.
pub(crate) async fn accept_tcp(shared: Arc<TransportShared>, listener: tokio::net::TcpListener) {
    let mut state = AcceptState::new("tcp");
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = shared.closed() => return,
        };
        let wrap = if shared.config.credentials.is_some() { Conn::secure } else { Conn::tcp };
        match accepted.and_then(|(stream, _)| wrap(stream, shared.config.idle_timeout())) {
            Ok(conn) => serve(&shared, conn, &mut state).await,
            Err(error) => state.back_off(&error).await,
        }
    }
}

/// Accepts Unix socket connections until the driver stops.
pub(crate) async fn accept_unix(shared: Arc<TransportShared>, listener: tokio::net::UnixListener) {
    let mut state = AcceptState::new("unix");
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = shared.closed() => return,
        };
        match accepted.and_then(|(stream, _)| Conn::unix(stream)) {
            Ok(conn) => serve(&shared, conn, &mut state).await,
            Err(error) => state.back_off(&error).await,
        }
    }
}

/// Takes the pidfd right after accept, because the connection's task may run much later.
async fn serve(shared: &Arc<TransportShared>, conn: Conn, state: &mut AcceptState) {
    state.backoff.reset();
    let pidfd = if shared.config.local_proof { PeerPidfd::open(&conn) } else { None };
    tokio::spawn(accept::handle_connection(shared.clone(), Arc::new(conn), pidfd));
    state.accepted_since_yield += 1;
    if state.accepted_since_yield == ACCEPT_BATCH_SIZE {
        state.accepted_since_yield = 0;
        tokio::task::yield_now().await;
    }
}

/// State of an accept loop. It backs off when it runs out of descriptors or memory; existing
/// connections continue, and new ones wait in the backlog.
struct AcceptState {
    listener: &'static str,
    backoff: Backoff,
    last_logged_at: Option<Instant>,
    /// Connections accepted since the loop last yielded.
    accepted_since_yield: usize,
}

impl AcceptState {
    fn new(listener: &'static str) -> Self {
        let backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));
        Self { listener, backoff, last_logged_at: None, accepted_since_yield: 0 }
    }

    async fn back_off(&mut self, error: &io::Error) {
        // These errors only affect one connection.
        if matches!(
            error.kind(),
            io::ErrorKind::ConnectionAborted
                | io::ErrorKind::ConnectionReset
                | io::ErrorKind::NotConnected
                | io::ErrorKind::InvalidInput
        ) {
            return;
        }
        if self.last_logged_at.is_none_or(|last| last.elapsed() >= LOG_INTERVAL) {
            self.last_logged_at = Some(Instant::now());
            tracing::error!(listener = self.listener, "cannot accept connections: {error}");
        }
        sleep(jittered(self.backoff.next_delay())).await;
    }
}
