//! A TCP proxy between a client and a real server that injects network faults and counts traffic.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    ops::Range,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, AtomicU16, AtomicU32, AtomicU64, Ordering::SeqCst},
    },
    thread,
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

/// One direction of a proxy's connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From clients to the server.
    Up,
    /// From the server to clients.
    Down,
}

/// Which connections must wait. They are numbered in the order in which they were accepted.
#[derive(Debug, Default)]
struct Blocks {
    /// Client data is held on connections with a number below this.
    hold_below: u32,
    /// The next request with this text is held, with all that follows on its connection.
    hold_text: Option<&'static str>,
    /// The connection of that request.
    held: Option<u32>,
    /// The connections that are cut, by direction.
    cut: [Range<u32>; 2],
    /// Whether a cut has blocked any traffic, by direction.
    has_blocked: [bool; 2],
}

impl Blocks {
    fn is_held(&self, number: u32) -> bool {
        number < self.hold_below || self.held == Some(number)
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
    connections: Mutex<Vec<Weak<Connection>>>,
    /// Number of connections accepted so far.
    connection_count: AtomicU32,
    blocks: Mutex<Blocks>,
    released: Condvar,
    /// See [`Proxy::for_client`].
    clients: Mutex<Vec<(String, Arc<LinkState>)>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl LinkState {
    /// The link of the client that this connection's first request names, if it has one.
    fn link_of_client(&self, client: &TcpStream) -> Option<Arc<Self>> {
        let clients = Some(lock(&self.clients).clone()).filter(|clients| !clients.is_empty())?;
        let mut buffer = [0; 1024];
        let length = client.peek(&mut buffer).ok()?;
        let request = String::from_utf8_lossy(&buffer[..length]);
        clients.into_iter().find(|(name, _)| request.contains(name)).map(|(_, link)| link)
    }

    fn wait_while_held(&self, number: u32, request: &[u8]) {
        let mut blocks = lock(&self.blocks);
        if blocks.hold_text.take_if(|it| String::from_utf8_lossy(request).contains(*it)).is_some() {
            blocks.held = Some(number);
        }
        drop(self.released.wait_while(blocks, |blocks| blocks.is_held(number)));
    }

    fn wait_while_cut(&self, number: u32, direction: Direction) {
        drop(self.released.wait_while(lock(&self.blocks), |blocks| {
            let is_cut = blocks.cut[direction as usize].contains(&number);
            blocks.has_blocked[direction as usize] |= is_cut;
            is_cut
        }));
    }

    fn update_blocks<T>(&self, update: impl FnOnce(&mut Blocks) -> T) -> T {
        let result = update(&mut lock(&self.blocks));
        self.released.notify_all();
        result
    }

    fn take_fault(&self, pending: &AtomicU32) -> bool {
        let taken =
            pending.try_update(SeqCst, SeqCst, |remaining| remaining.checked_sub(1)).is_ok();
        if taken {
            self.faults_injected.fetch_add(1, SeqCst);
        }
        taken
    }

    fn apply_delay(&self) {
        let delay = self.delay_us.load(SeqCst);
        if delay > 0 {
            thread::sleep(Duration::from_micros(delay));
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
        Self::start_at((Ipv4Addr::LOCALHOST, 0).into(), server)
    }

    /// Like [`Proxy::start`], but listens on `address`.
    ///
    /// # Errors
    /// When the address cannot be bound.
    pub fn start_at(address: SocketAddr, server: u16) -> io::Result<Self> {
        let link = Arc::new(LinkState::default());
        Ok(Self { port: listen(&link, address, server)?, link })
    }

    /// Proxies another server and returns the new port. Counted faults are shared: they hit
    /// whichever request comes first.
    ///
    /// # Errors
    /// When no port can be bound.
    pub fn add_upstream(&self, server: u16) -> io::Result<u16> {
        listen(&self.link, (Ipv4Addr::LOCALHOST, 0).into(), server)
    }

    /// Returns a proxy on the same port for the connections whose first request contains `name`,
    /// such as a login. They have only that proxy's faults. This tells clients apart where the
    /// servers announce their own addresses.
    #[must_use]
    pub fn for_client(&self, name: &str) -> Self {
        let link = Arc::new(LinkState::default());
        lock(&self.link.clients).push((name.to_owned(), Arc::clone(&link)));
        Self { port: self.port, link }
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
        for connection in lock(&self.link.connections).drain(..).filter_map(|weak| weak.upgrade()) {
            connection.close();
        }
    }

    /// Blocks one direction of all connections, including new ones. Neither data nor a close gets
    /// through. As with TCP, both arrive after [`Proxy::heal`].
    pub fn cut(&self, direction: Direction) {
        self.link.update_blocks(|blocks| blocks.cut[direction as usize] = 0..u32::MAX);
    }

    /// Like [`Proxy::cut`] in both directions, for only these connections. They are numbered from
    /// zero, so [`Proxy::connection_count`] separates the existing ones from new ones.
    pub fn cut_connections(&self, numbers: Range<u32>) {
        self.link.update_blocks(|blocks| blocks.cut = [numbers.clone(), numbers]);
    }

    /// Ends the cut of one direction. Returns whether it has blocked any traffic.
    pub fn heal(&self, direction: Direction) -> bool {
        self.link.update_blocks(|blocks| {
            blocks.cut[direction as usize] = 0..0;
            std::mem::take(&mut blocks.has_blocked[direction as usize])
        })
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
        self.link.update_blocks(|blocks| blocks.hold_below = self.connection_count());
    }

    /// Like [`Proxy::hold_requests`], for one connection, from the next request that contains `text`.
    pub fn hold_request_with(&self, text: &'static str) {
        self.link.update_blocks(|blocks| blocks.hold_text = Some(text));
    }

    /// Delivers the held data.
    pub fn release_held(&self) {
        self.link.update_blocks(|it| (it.hold_below, it.hold_text, it.held) = (0, None, None));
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

    /// Number of connections accepted so far.
    #[must_use]
    pub fn connection_count(&self) -> u32 {
        self.link.connection_count.load(SeqCst)
    }

    /// Number of connections that are open to the server.
    #[must_use]
    pub fn open_connections(&self) -> usize {
        lock(&self.link.connections).iter().filter(|it| it.strong_count() > 0).count()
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
        self.link.update_blocks(|blocks| *blocks = Blocks::default());
    }
}

/// Listens on `address` and forwards its connections to `server`. Returns the port.
fn listen(link: &Arc<LinkState>, address: SocketAddr, server: u16) -> io::Result<u16> {
    let listener = TcpListener::bind(address)?;
    let port = listener.local_addr()?.port();
    let link = Arc::clone(link);
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let number = link.connection_count.fetch_add(1, SeqCst);
            let link = Arc::clone(&link);
            // If the server is down, the client sees its connection close immediately.
            thread::spawn(move || match link.link_of_client(&client) {
                Some(own) => serve(&own, own.connection_count.fetch_add(1, SeqCst), client, server),
                None => serve(&link, number, client, server),
            });
        }
    });
    Ok(port)
}

fn serve(link: &LinkState, number: u32, client: TcpStream, server: u16) -> io::Result<()> {
    link.wait_while_cut(number, Direction::Up);
    let port = Some(link.new_server.load(SeqCst)).filter(|port| *port != 0).unwrap_or(server);
    let server = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (has_request, drop_response) = Default::default();
    let connection = Arc::new(Connection { number, client, server, has_request, drop_response });
    lock(&link.connections).push(Arc::downgrade(&connection));
    thread::scope(|scope| {
        scope.spawn(|| connection.forward(link, Direction::Up));
        connection.forward(link, Direction::Down);
    });
    Ok(())
}

#[derive(Debug)]
struct Connection {
    number: u32,
    client: TcpStream,
    server: TcpStream,
    /// A request has been forwarded since the last response.
    has_request: AtomicBool,
    /// The next response must be dropped.
    drop_response: AtomicBool,
}

impl Connection {
    /// Forwards one direction until the connection ends.
    fn forward(&self, link: &LinkState, direction: Direction) {
        let (mut source, reverse) = match direction {
            Direction::Up => (&self.client, Direction::Down),
            Direction::Down => (&self.server, Direction::Up),
        };
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let length = source.read(&mut buffer).unwrap_or(0);
            link.wait_while_cut(self.number, direction);
            let sent = match direction {
                _ if length == 0 => break,
                Direction::Up => self.send_request(link, &buffer[..length]),
                Direction::Down => self.send_response(link, &buffer[..length]),
            };
            // A notification for a client that has gone must not discard its held requests.
            let is_held =
                || direction == Direction::Down && lock(&link.blocks).is_held(self.number);
            if sent.is_err() && !is_held() {
                // The sender must not learn of the failure across a cut.
                link.wait_while_cut(self.number, reverse);
                break;
            }
        }
        if !link.blackhole.load(SeqCst) {
            self.close();
        }
    }

    fn send_request(&self, link: &LinkState, chunk: &[u8]) -> io::Result<()> {
        link.wait_while_held(self.number, chunk);
        if link.blackhole.load(SeqCst) {
            return Ok(());
        }
        self.has_request.store(true, SeqCst);
        link.apply_delay();
        link.up.fetch_add(chunk.len() as u64, SeqCst);
        if link.take_fault(&link.pending_truncations) {
            (&self.server).write_all(&chunk[..chunk.len() / 2])?;
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        if link.take_fault(&link.pending_drops) {
            self.drop_response.store(true, SeqCst);
        }
        (&self.server).write_all(chunk)
    }

    fn send_response(&self, link: &LinkState, chunk: &[u8]) -> io::Result<()> {
        if link.blackhole.load(SeqCst) {
            return Ok(());
        }
        link.apply_delay();
        link.round_trips.fetch_add(self.has_request.swap(false, SeqCst).into(), SeqCst);
        link.down.fetch_add(chunk.len() as u64, SeqCst);
        if self.drop_response.load(SeqCst) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        (&self.client).write_all(chunk)
    }

    fn close(&self) {
        for stream in [&self.client, &self.server] {
            // The connection may be closed already.
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}
