//! The HTTP listeners. They run on their own thread, so they cannot delay a node, a lease or a
//! command.

use std::{
    io,
    net::{SocketAddr, TcpListener as Listener, ToSocketAddrs},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use tenure_quorum::{client::is_loopback, transport::descriptors};
use tokio::{
    net::TcpListener,
    sync::{Notify, Semaphore, oneshot},
};

use super::{connection, connection_limit::ConnectionLimiter};
use crate::{
    certificates::Certificates,
    http::{
        access::TokenFile,
        api::{ListenerState, ServerSetup, ServerState, capacity::max_connections, readiness},
        candidate::{port_id, shutdown},
    },
    revocation,
};

/// Maximum number of concurrent overload responses. Each takes a descriptor beyond the connection limit,
/// so further connections are closed without a response.
const MAX_PENDING_REJECTIONS: usize = 64;

/// The listen addresses and credentials of a server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListenConfig {
    /// The address of the main port, which serves all paths.
    pub all: Option<String>,
    /// The address that serves only `/livez`, `/readyz` and `/leader`, without access control.
    pub probes: Option<String>,
    /// The file with the access tokens, one on each line.
    pub token: Option<PathBuf>,
    /// The directory with `tls.crt` and `tls.key` for the main port. If it has a `ca.crt`, a client
    /// certificate signed by that CA grants access.
    pub certificates: Option<PathBuf>,
}

/// Why a server cannot listen.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The port would be reachable from other hosts without authentication.
    #[error(
        "{address} is reachable from other machines, and the port requires neither a token nor a \
         certificate"
    )]
    Open {
        /// The listen address.
        address: String,
    },
    /// The address cannot be bound.
    #[error("{address}: {source}")]
    Address {
        /// The listen address.
        address: String,
        /// The OS error.
        source: io::Error,
    },
    /// The token file cannot be used.
    #[error("{}: {why}", path.display())]
    Token {
        /// The file.
        path: PathBuf,
        /// The reason.
        why: String,
    },
    /// The certificates cannot be used.
    #[error("{0}")]
    Certificates(io::Error),
}

/// A server whose addresses are bound, but which is not serving yet.
#[derive(Debug, Default)]
pub struct BoundServer {
    main_listener: Option<Listener>,
    probe_listener: Option<Listener>,
    token: Option<Arc<TokenFile>>,
    certificates: Option<Arc<Certificates>>,
    address: Option<SocketAddr>,
    /// Whether it has any listener. The listeners themselves move to the server's thread.
    is_open: bool,
    is_private: bool,
    /// Set once the server thread runs and waits for its [`ServerSetup`].
    setup_tx: Option<oneshot::Sender<ServerSetup>>,
    shutdown: ShutdownHandle,
}

/// The process's handle to a running port. It checks the store, and winds the port down before an exit.
#[derive(Debug, Clone, Default)]
pub struct ShutdownHandle {
    state: Arc<OnceLock<Arc<ServerState>>>,
    close: Arc<Notify>,
}

impl ShutdownHandle {
    /// The check of `/readyz`.
    ///
    /// # Errors
    /// If the store is unavailable, with the reason if it is known.
    pub async fn check_store(&self) -> Result<(), Option<String>> {
        let (is_ready, reason) = readiness(Some(self.state.get().ok_or(None)?)).await;
        if is_ready { Ok(()) } else { Err(reason) }
    }

    /// Withdraws the waiting candidates. Otherwise they would keep their ids until their lease
    /// expires, and could be elected with no client left to do the work. Leaders stay, because
    /// their work continues. The caller must apply a timeout.
    pub async fn withdraw_waiting(&self) {
        if let Some(state) = self.state.get() {
            shutdown::withdraw_waiting(&state.candidates.registry).await;
        }
    }

    /// Withdraws the waiting candidates, asks the leaders to stop, and serves their releases for one
    /// lease at most. A tenure that can resume at another port is left alone, unless `stops_resumable`.
    pub async fn drain(&self, stops_resumable: bool) {
        if let Some(state) = self.state.get() {
            shutdown::drain(&state.candidates.registry, stops_resumable).await;
        }
    }

    /// Stops listening, and waits for up to `limit` until the results of finished runs have reached
    /// the store. Warns of those that have not.
    pub async fn close(&self, limit: std::time::Duration) {
        self.close.notify_one();
        if let Some(state) = self.state.get() {
            state.candidates.pending_results.wait_until_recorded(limit).await;
        }
    }
}

impl BoundServer {
    /// Binds the addresses early, so that nothing else is started if they are in use.
    ///
    /// # Errors
    /// [`BindError`].
    pub fn bind(config: &ListenConfig) -> Result<Self, BindError> {
        let token = config.token.as_deref().map(read_token).transpose()?;
        let certificates = config.certificates.as_deref().map(Certificates::for_http);
        let certificates = certificates.transpose().map_err(BindError::Certificates)?;
        let has_ca = certificates.as_ref().is_some_and(Certificates::has_ca);
        if let Some(address) = &config.all
            && token.is_none()
            && !has_ca
            && !is_loopback(address)
        {
            return Err(BindError::Open { address: address.clone() });
        }
        let main_listener = config.all.as_deref().map(listen).transpose()?;
        let probe_listener = config.probes.as_deref().map(listen).transpose()?;
        let certificates = certificates.map(Arc::new);
        let address = main_listener.as_ref().and_then(|listener| listener.local_addr().ok());
        let is_open = main_listener.is_some() || probe_listener.is_some();
        Ok(Self {
            main_listener,
            probe_listener,
            token,
            certificates,
            address,
            is_open,
            ..Self::default()
        })
    }

    /// The main port's socket, for [`BoundServer::inherit`] in another process.
    #[must_use]
    pub fn into_listener(self) -> Option<Listener> {
        self.main_listener
    }

    /// A server on a socket that is already bound. If it `is_private`, other users of this machine
    /// need the token even to read.
    ///
    /// # Errors
    /// If the token file cannot be used.
    pub fn inherit(
        listener: Listener,
        token: Option<&Path>,
        is_private: bool,
    ) -> Result<Self, BindError> {
        Ok(Self {
            address: listener.local_addr().ok(),
            main_listener: Some(listener),
            token: token.map(read_token).transpose()?,
            is_open: true,
            is_private,
            ..Self::default()
        })
    }

    /// A handle to use when this process shuts down.
    #[must_use]
    pub fn shutdown_handle(&self) -> ShutdownHandle {
        self.shutdown.clone()
    }

    /// The URL of the main port, with the port number that was actually bound. `None` if there is
    /// no main port.
    #[must_use]
    pub fn url(&self) -> Option<String> {
        let scheme = if self.certificates.is_some() { "https" } else { "http" };
        Some(format!("{scheme}://{}/", self.address?))
    }

    /// Whether the server listens anywhere.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// Starts serving, up to [`ShutdownHandle::close`]. Until [`BoundServer::serve`] provides the
    /// setup, the server reports alive but not ready.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn begin(&mut self) -> io::Result<()> {
        if !self.is_open || self.setup_tx.is_some() {
            return Ok(());
        }
        port_id::init(self.address);
        let ShutdownHandle { state, close } = self.shutdown.clone();
        let listener_state = |certificates, only_probes| {
            let token = self.token.clone();
            let state = Arc::clone(&state);
            let is_private = self.is_private;
            Arc::new(ListenerState { token, certificates, only_probes, is_private, state })
        };
        let listeners = [
            (self.main_listener.take(), listener_state(self.certificates.clone(), false)),
            (self.probe_listener.take(), listener_state(None, true)),
        ];
        let (setup_tx, setup_rx) = oneshot::channel();
        self.setup_tx = Some(setup_tx);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let thread = std::thread::Builder::new().name(String::from("tenure-http"));
        thread.spawn(move || runtime.block_on(run(listeners, setup_rx, &state, &close)))?;
        Ok(())
    }

    /// Starts serving all paths.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn serve(mut self, setup: ServerSetup) -> io::Result<()> {
        self.begin()?;
        if let Some(setup_tx) = self.setup_tx.take() {
            // The thread lives as long as this process.
            let _ = setup_tx.send(setup);
        }
        Ok(())
    }
}

/// Runs on the server's thread: serves the main listener and that for probes, until `close` is notified.
async fn run(
    listeners: [(Option<Listener>, Arc<ListenerState>); 2],
    setup_rx: oneshot::Receiver<ServerSetup>,
    state: &OnceLock<Arc<ServerState>>,
    close: &Notify,
) {
    let init_state = async {
        if let Ok(setup) = setup_rx.await {
            state.get_or_init(|| ServerState::start(setup));
        }
    };
    let serve_listener = |(listener, listener_state): (Option<Listener>, Arc<ListenerState>)| async move {
        match listener.map(TcpListener::from_std) {
            Some(Ok(listener)) => {
                accept(listener, listener_state, ConnectionLimiter::new(max_connections())).await;
            }
            Some(Err(error)) => tracing::error!(%error, "cannot serve HTTP"),
            None => {}
        }
    };
    let [main_listener, probe_listener] = listeners;
    tokio::spawn(reload_credentials(Arc::clone(&main_listener.1)));
    let serve = async {
        tokio::join!(init_state, serve_listener(main_listener), serve_listener(probe_listener))
    };
    tokio::select! {
        _ = serve => {}
        // The listeners are dropped, but this runtime's tasks go on.
        () = close.notified() => std::future::pending().await,
    }
}

async fn reload_credentials(listener: Arc<ListenerState>) {
    let reload = || async {
        listener.token.as_deref().map(TokenFile::current);
        if let Some(certificates) = &listener.certificates {
            certificates.reload().await;
        }
    };
    if listener.token.is_some() || listener.certificates.is_some() {
        revocation::keep_reloading(reload).await;
    }
}

fn listen(address: &str) -> Result<Listener, BindError> {
    let to_error = |source| BindError::Address { address: address.to_owned(), source };
    let resolved: Vec<_> = address.to_socket_addrs().map_err(to_error)?.collect();
    let listener = Listener::bind(&resolved[..]).map_err(to_error)?;
    listener.set_nonblocking(true).map_err(to_error)?;
    // With the default backlog, a burst would delay a leader's new connection by a second.
    rustix::net::listen(&listener, i32::MAX).map_err(|error| to_error(error.into()))?;
    Ok(listener)
}

fn read_token(path: &Path) -> Result<Arc<TokenFile>, BindError> {
    TokenFile::open(path).map(Arc::new).map_err(|why| BindError::Token { path: path.into(), why })
}

async fn accept(
    listener: TcpListener,
    listener_state: Arc<ListenerState>,
    limiter: Arc<ConnectionLimiter>,
) {
    let rejections = Arc::new(Semaphore::new(MAX_PENDING_REJECTIONS));
    loop {
        let (stream, peer) = crate::accept::next_connection(|| listener.accept()).await;
        // `connection_limit.rs` explains reserved descriptors, and which connection makes room.
        let is_reserved = descriptors::is_reserved(&stream);
        if let Some(state) = listener_state.state.get().filter(|_| is_reserved || limiter.is_full())
        {
            limiter.forget_former_candidates(state.candidates.registry.count());
        }
        if let Some(permit) = limiter.acquire(is_reserved) {
            tokio::spawn(connection::serve(stream, peer, Arc::clone(&listener_state), permit));
            // A burst would otherwise evict this connection before its request is read.
            if limiter.is_full() {
                tokio::task::yield_now().await;
            }
            continue;
        }
        // A rejection must not keep a reserved descriptor, and is not worth a TLS handshake.
        let may_respond = !is_reserved && listener_state.certificates.is_none();
        if may_respond && let Ok(permit) = Arc::clone(&rejections).try_acquire_owned() {
            tokio::spawn(async move {
                connection::reject_overloaded(stream).await;
                drop(permit);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        net::TcpStream,
    };

    use tenure_core::{ClusterId, Incarnation, timing::Drift};
    use tenure_quorum::{client::Endpoint, transport::local_pair};

    use super::*;
    use crate::http::{Leads, StoreAccess};

    fn status(address: SocketAddr, path: &str) -> [u8; 3] {
        let mut stream = TcpStream::connect(address).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n").unwrap();
        let mut head = [0; 12];
        stream.read_exact(&mut head).unwrap();
        [head[9], head[10], head[11]]
    }

    /// Otherwise a kubelet would kill a healthy command because of a node that restarts by itself.
    #[test]
    fn livez_ignores_a_stopped_node_that_the_process_restarts() {
        for (is_kept, alive) in [(true, *b"200"), (false, *b"503")] {
            let config =
                ListenConfig { all: Some(String::from("127.0.0.1:0")), ..ListenConfig::default() };
            let bound = BoundServer::bind(&config).unwrap();
            let address = bound.address.unwrap();
            let (end, node) = local_pair(Incarnation::from_random(1));
            drop(node);
            let reach = StoreAccess::Node {
                end,
                endpoint: Endpoint::Tcp(String::from("127.0.0.1:1")),
                certificates: None,
                cluster: ClusterId::new(1),
                is_kept,
            };
            let drift = Drift::default();
            let leads = Leads::default();
            let contends = Vec::new();
            bound.serve(ServerSetup { reach, drift, leads, contends }).unwrap();
            // The dashboard is served once the setup has arrived.
            while status(address, "/") != *b"200" {}
            assert_eq!(status(address, "/livez"), alive, "{is_kept}");
            assert_eq!(status(address, "/readyz"), *b"503");
        }
    }

    #[tokio::test]
    async fn connection_over_the_limit_gets_503() {
        let listener = listen("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let token = None;
        let certificates = None;
        let state = Arc::default();
        let listener_state = Arc::new(ListenerState {
            token,
            certificates,
            only_probes: true,
            is_private: false,
            state,
        });
        tokio::spawn(accept(
            TcpListener::from_std(listener).unwrap(),
            listener_state,
            ConnectionLimiter::new(0),
        ));
        let response = tokio::task::spawn_blocking(move || status(address, "/livez")).await;
        assert_eq!(response.unwrap(), *b"503");
    }

    /// Regression: a probe got a 503 at the connection limit, and a kubelet killed a healthy node.
    #[test]
    fn idle_connections_do_not_lock_out_probes() {
        let config =
            ListenConfig { probes: Some(String::from("127.0.0.1:0")), ..ListenConfig::default() };
        let mut bound = BoundServer::bind(&config).unwrap();
        let address = bound.probe_listener.as_ref().unwrap().local_addr().unwrap();
        bound.begin().unwrap();
        let connect = |_| TcpStream::connect(address).unwrap();
        let idle: Vec<_> = (0..max_connections() + MAX_PENDING_REJECTIONS).map(connect).collect();
        assert_eq!(status(address, "/livez"), *b"200");
        drop(idle);
    }

    #[test]
    fn public_bind_needs_auth_and_token_file_is_validated() {
        let dir = std::env::temp_dir().join(format!("tenure-http-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let token = dir.join("token");
        let bind = |all: &str, token: Option<&PathBuf>| {
            let all = Some(all.to_owned());
            let token = token.cloned();
            BoundServer::bind(&ListenConfig { all, token, ..ListenConfig::default() })
        };
        assert!(matches!(bind("0.0.0.0:0", None), Err(BindError::Open { .. })));
        for (text, is_valid) in [("", false), ("short", false), ("two words of it", false)]
            .into_iter()
            .chain([("0123456789abcdef", true), ("\u{feff}0123456789abcdef\r\n", true)])
        {
            std::fs::write(&token, text).unwrap();
            assert_eq!(bind("127.0.0.1:0", Some(&token)).is_ok(), is_valid, "{text:?}");
        }
        let utf16_bytes =
            "\u{feff}0123456789abcdef\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (bytes, is_valid) in [
            // As PowerShell saves it.
            (utf16_bytes, true),
            (b"TOKEN=0123456789abcdef\n".to_vec(), false),
            (b"\"0123456789abcdef\"\n".to_vec(), false),
            (b"0123456789abcdef # for the monitor\n".to_vec(), false),
            (b"MDEYMZQNJCOWFIYRLZGA==\n".to_vec(), true),
            (b"# for the monitor\n\n0123456789abcdef\n".to_vec(), true),
            (b"0123456789abcdef\n0123456789abcdeg\n".to_vec(), true),
            (b"0123456789abcdef\nshort\n".to_vec(), false),
        ] {
            std::fs::write(&token, &bytes).unwrap();
            assert_eq!(bind("127.0.0.1:0", Some(&token)).is_ok(), is_valid, "{bytes:?}");
        }
        std::fs::remove_dir_all(dir).unwrap();
    }
}
