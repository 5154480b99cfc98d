//! Carries a session's connections, so that it is resumed only at a server that covers its lease.
//!
//! A server negotiates the timeout anew at each reconnect, and applies it as soon as the request arrives. If
//! its limit was lowered, the session may then expire within a lease that was granted earlier. A check after
//! the reconnect comes too late, because the response may be lost. But the client library reconnects by
//! itself, has no hook before that, and hides the new timeout. So it is given a port on loopback in place of
//! the servers, and this task makes the connections.
//!
//! The port serves one connection at a time, adds no login, and admits only its session once that is open.

use core::{convert::Infallible, time::Duration};
use std::{
    hash::{BuildHasher, RandomState},
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncWriteExt, copy},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};
use zookeeper_client::Client;

use crate::handshake::{self, ConnectRequest, HandshakeError};

/// Delay after a failure to accept, such as for lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(20);

/// The port of one session. Dropping it closes the port.
pub(crate) struct Forwarder {
    address: SocketAddr,
    route: Arc<Route>,
    task: JoinSet<Infallible>,
}

struct Route {
    servers: Vec<String>,
    ttl: Duration,
    handshake_timeout: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// ZooKeeper's id of the session, or 0 until it is open.
    session_id: i64,
    last_error: Option<HandshakeError>,
}

impl Forwarder {
    /// Opens a port that leads to `servers`, for a session that must last `ttl`.
    pub(crate) async fn start(
        servers: Vec<String>,
        ttl: Duration,
        handshake_timeout: Duration,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let route = Arc::new(Route { servers, ttl, handshake_timeout, state: Mutex::default() });
        let mut task = JoinSet::new();
        task.spawn(Arc::clone(&route).serve(listener));
        Ok(Self { address, route, task })
    }

    /// The servers for the client library: this port, once for each real one. The library's backoff
    /// then grows only when all have been tried.
    pub(crate) fn connect_string(&self) -> String {
        vec![self.address.to_string(); self.route.servers.len()].join(",")
    }

    /// Why the last connection failed. The library does not report that.
    pub(crate) fn last_error(&self) -> Option<HandshakeError> {
        self.route.state.lock().last_error.clone()
    }

    /// Keeps the port open until this client has stopped reconnecting. Otherwise another process could
    /// bind it, and would receive the login.
    pub(crate) fn attach(self, client: &Client) {
        self.route.state.lock().session_id = client.session_id().0;
        let mut state_watcher = client.state_watcher();
        tokio::spawn(async move {
            while !state_watcher.state().is_terminated() {
                state_watcher.changed().await;
            }
            drop(self.task);
        });
    }
}

impl Route {
    /// Takes each of the library's connections to the next server. The first is random, to spread sessions.
    async fn serve(self: Arc<Self>, listener: TcpListener) -> Infallible {
        let mut index = usize::from(RandomState::new().hash_one(()).to_be_bytes()[0]);
        let mut has_warned = false;
        loop {
            let Ok((mut client, _)) = listener.accept().await else {
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            index = (index + 1) % self.servers.len();
            let server = &self.servers[index];
            // The library's timeout starts at the same time, so record the cause first.
            self.state.lock().last_error =
                Some(HandshakeError::timed_out(server, self.handshake_timeout));
            match timeout(self.handshake_timeout, self.connect(&mut client, server)).await {
                Ok(Ok(mut upstream)) => forward(&mut client, &mut upstream).await,
                Ok(Err(error)) => {
                    let mut state = self.state.lock();
                    let is_too_short = matches!(error, HandshakeError::SessionTooShort { .. });
                    if is_too_short && state.session_id != 0 && !has_warned {
                        has_warned = true;
                        tracing::warn!(why = %error, "cannot use the store, retrying");
                    }
                    state.last_error = Some(error);
                }
                Err(_) => {}
            }
        }
    }

    /// Passes the library's handshake to the server, and the response back.
    async fn connect(
        &self,
        client: &mut TcpStream,
        server: &str,
    ) -> Result<TcpStream, HandshakeError> {
        let io_error = |error| HandshakeError::io(server, &error);
        client.set_nodelay(true).map_err(io_error)?;
        let request = ConnectRequest::read(client).await.map_err(io_error)?;
        if request.session_id() != self.state.lock().session_id {
            return Err(io_error(io::Error::other("the request is for another session")));
        }
        let is_resuming = request.session_id() != 0;
        let mut upstream = if is_resuming {
            self.connect_if_lease_fits(server).await?
        } else {
            handshake::connect(server).await.map_err(io_error)?
        };
        let mut response = request.send(&mut upstream, server).await?;
        if !response.timeout().is_zero()
            && let Err(error) = self.check_timeout(server, response.timeout())
        {
            if !is_resuming {
                return Err(error);
            }
            // Behind a load balancer, the probe may have reached another server. The session is
            // shortened already, so the lease must end now.
            tracing::warn!(why = %error, "cannot use the store, retrying");
            response.mark_expired();
        }
        client.write_all(&response.to_bytes()).await.map_err(io_error)?;
        Ok(upstream)
    }

    /// Connects to the server, if it grants a second connection a session as long as the lease. Both are
    /// open before that probe, so a restart with another limit would break the first.
    async fn connect_if_lease_fits(&self, server: &str) -> Result<TcpStream, HandshakeError> {
        let connecting = async {
            let (upstream, probe) =
                tokio::try_join!(biased; handshake::connect(server), handshake::connect(server))?;
            if upstream.peer_addr()? != probe.peer_addr()? {
                return Err(io::Error::other("its address has just changed"));
            }
            Ok((upstream, probe))
        };
        let (upstream, mut probe) =
            connecting.await.map_err(|error| HandshakeError::io(server, &error))?;
        let granted = handshake::request_session(&mut probe, server, self.ttl).await?;
        self.check_timeout(server, granted)?;
        Ok(upstream)
    }

    fn check_timeout(&self, server: &str, granted: Duration) -> Result<(), HandshakeError> {
        if granted >= self.ttl {
            return Ok(());
        }
        Err(HandshakeError::SessionTooShort { server: server.to_owned(), granted, ttl: self.ttl })
    }
}

/// Copies in both directions until either ends. A server that has vanished never closes its side.
async fn forward(client: &mut TcpStream, upstream: &mut TcpStream) {
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = upstream.split();
    tokio::select! {
        _ = copy(&mut from_client, &mut to_server) => {}
        _ = copy(&mut from_server, &mut to_client) => {}
    }
}
