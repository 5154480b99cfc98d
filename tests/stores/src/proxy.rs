//! A TCP proxy between a client and a real server that injects network faults and counts traffic.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU16, AtomicU32, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

/// Bytes forwarded by a proxy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Bytes from clients to the server.
    pub up: u64,
    /// Bytes from the server to clients.
    pub down: u64,
}

impl Traffic {
    /// The traffic since an earlier reading.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        Self { up: self.up - earlier.up, down: self.down - earlier.down }
    }
}

#[derive(Debug, Default)]
struct LinkState {
    up: AtomicU64,
    down: AtomicU64,
    delay_us: AtomicU64,
    round_trips: AtomicU32,
    /// Number of upcoming requests to truncate.
    pending_truncations: AtomicU32,
    /// Number of upcoming requests whose responses will be dropped.
    pending_drops: AtomicU32,
    /// Number of truncations and drops injected so far.
    faults_injected: AtomicU32,
    /// Discard all data, but keep the connections open.
    blackhole: AtomicBool,
    /// The port that has replaced the server, or 0.
    new_server: AtomicU16,
    open_sockets: Mutex<Vec<TcpStream>>,
    /// Number of connections accepted so far.
    connection_count: AtomicU32,
    /// Client data is held on connections with a number below this.
    hold_below: Mutex<u32>,
    released: Condvar,
}

impl LinkState {
    fn open_sockets(&self) -> MutexGuard<'_, Vec<TcpStream>> {
        self.open_sockets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn hold_below(&self) -> MutexGuard<'_, u32> {
        self.hold_below.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Blocks while the connection with this number is held.
    fn wait_while_held(&self, number: u32) {
        drop(self.released.wait_while(self.hold_below(), |held| number < *held));
    }

    fn take_fault(&self, pending: &AtomicU32) -> bool {
        let taken =
            pending.fetch_update(SeqCst, SeqCst, |remaining| remaining.checked_sub(1)).is_ok();
        if taken {
            self.faults_injected.fetch_add(1, SeqCst);
        }
        taken
    }

    /// Closes both sides of a connection, except in blackhole mode, where the peer must not notice.
    fn close_both(&self, first: &TcpStream, second: &TcpStream) {
        if !self.blackhole.load(SeqCst) {
            close_both(first, second);
        }
    }

    fn apply_delay(&self) {
        let delay = self.delay_us.load(SeqCst);
        if delay > 0 {
            std::thread::sleep(Duration::from_micros(delay));
        }
    }
}

/// A fault-injecting proxy for one server, and optionally for the other servers of the same store
/// ([`Proxy::add_upstream`]). Faults apply to all of them. Its threads exit when their connections
/// close.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    link: Arc<LinkState>,
}

impl Proxy {
    /// Starts a proxy in front of the server on this local port.
    ///
    /// # Errors
    /// When no port can be bound.
    pub fn start(server: u16) -> io::Result<Self> {
        let link = Arc::new(LinkState::default());
        Ok(Self { port: listen(&link, server)?, link })
    }

    /// Proxies another server and returns the new port. Counted faults are shared: they hit
    /// whichever request comes first.
    ///
    /// # Errors
    /// When no port can be bound.
    pub fn add_upstream(&self, server: u16) -> io::Result<u16> {
        listen(&self.link, server)
    }

    /// The local port that the proxy listens on.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Rewrites `url` to use the proxy's port instead of the server's.
    #[must_use]
    pub fn url(&self, url: &str, server: u16) -> String {
        url.replace(&format!(":{server}"), &format!(":{}", self.port))
    }

    /// Closes all open connections.
    pub fn disconnect_all(&self) {
        for stream in self.link.open_sockets().drain(..) {
            // The connection may be closed already.
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Silently discards all further data in both directions, like a pulled cable.
    pub fn blackhole(&self) {
        self.link.blackhole.store(true, SeqCst);
    }

    /// Moves the address to another server, and ends a blackhole. Existing connections hang.
    pub fn fail_over_to(&self, server: u16) {
        self.link.new_server.store(server, SeqCst);
        self.hold_requests();
        self.link.blackhole.store(false, SeqCst);
    }

    /// Forwards only the first half of each of the next `count` requests, then closes the
    /// connection.
    pub fn truncate_requests(&self, count: u32) {
        self.link.pending_truncations.store(count, SeqCst);
    }

    /// Forwards each of the next `count` requests, but drops its response and closes the
    /// connection.
    pub fn drop_responses(&self, count: u32) {
        self.link.pending_drops.store(count, SeqCst);
    }

    /// Holds all further client data on the existing connections, even after the client has
    /// disconnected. New connections are not affected.
    pub fn hold_requests(&self) {
        *self.link.hold_below() = self.link.connection_count.load(SeqCst);
    }

    /// Delivers the held data.
    pub fn release_held(&self) {
        *self.link.hold_below() = 0;
        self.link.released.notify_all();
    }

    /// Delays every further chunk by `delay`, in both directions.
    pub fn set_delay(&self, delay: Duration) {
        let delay = u64::try_from(delay.as_micros()).unwrap_or(u64::MAX);
        self.link.delay_us.store(delay, SeqCst);
    }

    /// Number of requests truncated and responses dropped so far.
    #[must_use]
    pub fn faults_injected(&self) -> u32 {
        self.link.faults_injected.load(SeqCst)
    }

    /// The connections accepted so far, and how often a response has followed a request on them.
    /// Pipelined requests count once.
    #[must_use]
    pub fn connections_and_round_trips(&self) -> [u32; 2] {
        [&self.link.connection_count, &self.link.round_trips].map(|count| count.load(SeqCst))
    }

    /// Bytes forwarded so far.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        Traffic { up: self.link.up.load(SeqCst), down: self.link.down.load(SeqCst) }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.disconnect_all();
        self.release_held();
    }
}

/// Listens on a free port and forwards its connections to `server`. Returns the port.
fn listen(link: &Arc<LinkState>, server: u16) -> io::Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let port = listener.local_addr()?.port();
    let link = Arc::clone(link);
    std::thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let port =
                Some(link.new_server.load(SeqCst)).filter(|port| *port != 0).unwrap_or(server);
            let server = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            // If the server is down, the client sees its connection close immediately.
            let Ok(server) = TcpStream::connect(server) else { continue };
            if connect(&link, &client, &server).is_err() {
                close_both(&client, &server);
            }
        }
    });
    Ok(port)
}

fn close_both(first: &TcpStream, second: &TcpStream) {
    for stream in [first, second] {
        // The connection may be closed already.
        let _ = stream.shutdown(Shutdown::Both);
    }
}

fn connect(link: &Arc<LinkState>, client: &TcpStream, server: &TcpStream) -> io::Result<()> {
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let mut sockets = vec![client.try_clone()?, server.try_clone()?];
    link.open_sockets().append(&mut sockets);
    // Set when the next response on this connection must be dropped.
    let drop_response = Arc::new(AtomicBool::new(false));
    let upstream_link = Arc::clone(link);
    let downstream_link = Arc::clone(link);
    let client_up = client.try_clone()?;
    let server_up = server.try_clone()?;
    let client_down = client.try_clone()?;
    let server_down = server.try_clone()?;
    let drop_response_up = Arc::clone(&drop_response);
    let has_request = Arc::new(AtomicBool::new(false));
    let has_request_up = Arc::clone(&has_request);
    let number = link.connection_count.fetch_add(1, SeqCst);
    std::thread::spawn(move || {
        let result = forward(&client_up, |chunk| {
            upstream_link.wait_while_held(number);
            if upstream_link.blackhole.load(SeqCst) {
                return Ok(());
            }
            has_request_up.store(true, SeqCst);
            upstream_link.apply_delay();
            upstream_link.up.fetch_add(chunk.len() as u64, SeqCst);
            if upstream_link.take_fault(&upstream_link.pending_truncations) {
                (&server_up).write_all(&chunk[..chunk.len() / 2])?;
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
            if upstream_link.take_fault(&upstream_link.pending_drops) {
                drop_response_up.store(true, SeqCst);
            }
            (&server_up).write_all(chunk)
        });
        drop(result);
        upstream_link.close_both(&client_up, &server_up);
    });
    std::thread::spawn(move || {
        let result = forward(&server_down, |chunk| {
            if downstream_link.blackhole.load(SeqCst) {
                return Ok(());
            }
            downstream_link.apply_delay();
            downstream_link.round_trips.fetch_add(has_request.swap(false, SeqCst).into(), SeqCst);
            downstream_link.down.fetch_add(chunk.len() as u64, SeqCst);
            if drop_response.load(SeqCst) {
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
            (&client_down).write_all(chunk)
        });
        drop(result);
        downstream_link.close_both(&client_down, &server_down);
    });
    Ok(())
}

fn forward(
    mut from: &TcpStream,
    mut on_chunk: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut chunk = vec![0; 64 * 1024];
    loop {
        match from.read(&mut chunk)? {
            0 => return Ok(()),
            length => on_chunk(&chunk[..length])?,
        }
    }
}
