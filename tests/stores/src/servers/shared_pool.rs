//! What it takes to see a pooler give a response to the wrong client: a server that is slow after an
//! error, and an application in the same pool that knows its own responses.

use std::{
    io::{self, BufReader, BufWriter, Read, Write},
    net::{Ipv4Addr, Shutdown, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

/// The settings of PgBouncer that [`SlowErrors`] and [`PoolClient`] need.
pub const SHARED_POOL_SETTINGS: [&str; 2] = ["auth_type = trust", "server_tls_sslmode = disable"];

/// Long enough for a client to react to the error.
const READY_DELAY: Duration = Duration::from_millis(50);
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(5);

const PROTOCOL_VERSION: u32 = 3 << 16;
const ERROR_RESPONSE: u8 = b'E';
const READY_FOR_QUERY: u8 = b'Z';
/// The status in a `ReadyForQuery` outside a transaction.
const IDLE: u8 = b'I';

/// Reads one message of the server, with its tag and length.
fn read_message(server: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut header = [0; 5];
    server.read_exact(&mut header)?;
    let [_, length @ ..] = header;
    let mut message = header.to_vec();
    message.resize(1 + u32::from_be_bytes(length) as usize, 0);
    server.read_exact(&mut message[header.len()..])?;
    Ok(message)
}

fn with_length(body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len() + 4).unwrap_or(u32::MAX);
    [&length.to_be_bytes(), body].concat()
}

#[derive(Debug, Default)]
struct Stalls {
    is_enabled: AtomicBool,
    count: AtomicU32,
}

/// A proxy between a pooler and PostgreSQL. The server flushes an error before it rolls back and
/// sends `ReadyForQuery`, and this widens that gap.
#[derive(Debug)]
pub struct SlowErrors {
    port: u16,
    stalls: Arc<Stalls>,
}

impl SlowErrors {
    /// Starts a proxy in front of the server on this local port.
    ///
    /// # Errors
    /// When no port can be bound.
    pub fn start(server: u16) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let proxy = Self { port: listener.local_addr()?.port(), stalls: Arc::default() };
        let stalls = Arc::clone(&proxy.stalls);
        thread::spawn(move || {
            for pooler in listener.incoming().map_while(Result::ok) {
                let stalls = Arc::clone(&stalls);
                thread::spawn(move || relay(&pooler, server, &stalls));
            }
        });
        Ok(proxy)
    }

    /// The local port that the proxy listens on.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// While this is on, a connection that is idle again after an error delivers no more responses.
    pub fn set_stalling(&self, is_enabled: bool) {
        self.stalls.is_enabled.store(is_enabled, SeqCst);
    }

    /// How often a connection has stalled.
    #[must_use]
    pub fn stall_count(&self) -> u32 {
        self.stalls.count.load(SeqCst)
    }
}

fn relay(pooler: &TcpStream, server: u16, stalls: &Stalls) -> io::Result<()> {
    let server = &TcpStream::connect((Ipv4Addr::LOCALHOST, server))?;
    pooler.set_nodelay(true)?;
    server.set_nodelay(true)?;
    thread::scope(|scope| {
        scope.spawn(|| {
            let _ = io::copy(&mut &*pooler, &mut &*server);
            server.shutdown(Shutdown::Write)
        });
        let _ = relay_responses(server, pooler, stalls);
        pooler.shutdown(Shutdown::Both)
    })
}

fn relay_responses(server: &TcpStream, pooler: &TcpStream, stalls: &Stalls) -> io::Result<()> {
    let (mut server, mut pooler) = (BufReader::new(server), BufWriter::new(pooler));
    let mut has_failed = false;
    loop {
        let message = read_message(&mut server)?;
        let mut sent = pooler.write_all(&message);
        if server.buffer().is_empty() || [ERROR_RESPONSE, READY_FOR_QUERY].contains(&message[0]) {
            sent = sent.and_then(|()| pooler.flush());
        }
        match message[..] {
            [ERROR_RESPONSE, ..] => {
                has_failed = true;
                thread::sleep(READY_DELAY);
            }
            [READY_FOR_QUERY, .., IDLE] if std::mem::take(&mut has_failed) => {
                stalls.count.fetch_add(stalls.is_enabled.load(SeqCst).into(), SeqCst);
                while stalls.is_enabled.load(SeqCst) {
                    thread::sleep(STALL_POLL_INTERVAL);
                }
            }
            _ => {}
        }
        sent?;
    }
}

/// An application that asks for a number of its own, one query at a time.
#[derive(Debug)]
pub struct PoolClient {
    stream: TcpStream,
    expected: String,
}

impl PoolClient {
    /// Logs in to the pooler on this local port. `timeout` limits every wait for a response.
    ///
    /// # Errors
    /// When the connection fails.
    pub fn connect(port: u16, timeout: Duration) -> io::Result<Self> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        stream.set_read_timeout(Some(timeout))?;
        let mut client = Self { stream, expected: String::new() };
        let login =
            [&PROTOCOL_VERSION.to_be_bytes()[..], b"user\0postgres\0database\0postgres\0\0"];
        client.stream.write_all(&with_length(&login.concat()))?;
        client.read_until_ready()?;
        Ok(client)
    }

    /// Sends a query for this number.
    ///
    /// # Errors
    /// When the connection fails.
    pub fn send(&mut self, number: u64) -> io::Result<()> {
        self.expected = format!("application {number}.");
        let query = with_length(format!("SELECT '{}'\0", self.expected).as_bytes());
        self.stream.write_all(&[b"Q", &query[..]].concat())
    }

    /// Reads the next response, and returns it if it is not the one to the last query.
    ///
    /// # Errors
    /// When the connection fails.
    pub fn foreign_response(&mut self) -> io::Result<Option<String>> {
        let response = self.read_until_ready()?.escape_ascii().to_string();
        Ok(Some(response).filter(|response| !response.contains(&self.expected)))
    }

    fn read_until_ready(&mut self) -> io::Result<Vec<u8>> {
        let mut response = Vec::new();
        loop {
            let message = read_message(&mut self.stream)?;
            if message[0] == READY_FOR_QUERY {
                return Ok(response);
            }
            response.extend(message);
        }
    }
}
