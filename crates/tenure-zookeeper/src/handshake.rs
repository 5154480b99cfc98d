//! A hand-written ZooKeeper handshake that finds a server's session timeout limits, or why it
//! refuses sessions.
//!
//! The client library retries without reporting errors, and cannot request a timeout short or long
//! enough to reveal the server's limits.

use core::{fmt, time::Duration};
use std::io::{self, ErrorKind};

use tenure_core::Span;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

/// Length of a session's password.
const PASSWORD_LEN: usize = 16;
/// Length of a `ConnectResponse`: version, timeout, session, password, and since 3.4 one byte more
/// that says whether the server is read-only.
const CONNECT_RESPONSE_LEN: usize = 4 + 4 + 8 + 4 + PASSWORD_LEN;
/// Length of a `ConnectRequest`: version, last zxid, timeout, session, password, and the read-only flag.
const CONNECT_REQUEST_LEN: usize = 4 + 8 + 4 + 8 + 4 + PASSWORD_LEN + 1;
/// The opcode of `closeSession`.
const OP_CLOSE_SESSION: i32 = -11;

/// The range of session timeouts that a server grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SessionLimits {
    pub(crate) min_timeout: Duration,
    pub(crate) max_timeout: Duration,
    /// The server is not part of an ensemble.
    pub(crate) standalone: bool,
}

impl SessionLimits {
    /// Estimates the servers' `tickTime`: by default, sessions last 2 to 20 ticks. Takes the larger
    /// estimate, because a renewal that waits too briefly for a follower's report proves nothing.
    pub(crate) fn tick(&self) -> Duration {
        (self.min_timeout / 2).max(self.max_timeout / 20)
    }

    /// Whether both limits give the same estimate of the tick.
    pub(crate) fn has_default_ratio(&self) -> bool {
        self.min_timeout * 10 == self.max_timeout
    }
}

/// Why a server grants no session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HandshakeError {
    /// The server may grant a session later.
    Unavailable(String),
    /// The server will never grant a session.
    NotZooKeeper(String),
    /// The server's limit is below the lease.
    SessionTooShort { server: String, granted: Duration, ttl: Duration },
}

impl HandshakeError {
    pub(crate) fn io(server: &str, error: &io::Error) -> Self {
        match error.kind() {
            // The server may reset a connection before the client has seen it succeed.
            ErrorKind::BrokenPipe | ErrorKind::ConnectionReset => Self::closed(server),
            _ => Self::Unavailable(format!("{server}: {error}")),
        }
    }

    /// A server gives no reason when it closes a connection before its response.
    fn closed(server: &str) -> Self {
        Self::Unavailable(format!(
            "{server}: it closes client connections; either its ensemble has no quorum, or this \
             address has as many connections as it allows (maxClientCnxns, 60; each process has two, \
             and an agent two for each candidate), or something other than ZooKeeper, or ZooKeeper \
             with TLS only, listens there"
        ))
    }

    pub(crate) fn timed_out(server: &str, waited: Duration) -> Self {
        Self::Unavailable(format!("{server}: no response within {}", Span(waited)))
    }
}

impl fmt::Display for HandshakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unavailable(reason) | Self::NotZooKeeper(reason) => f.write_str(reason),
            Self::SessionTooShort { server, granted, ttl } => {
                write!(f, "{server}: {}", describe_short_sessions(*granted, *ttl))
            }
        }
    }
}

/// Says that a lease exceeds the servers' limit, and what to do.
pub(crate) fn describe_short_sessions(max_timeout: Duration, ttl: Duration) -> String {
    format!(
        "its sessions last at most {max_timeout:?}; ask for a shorter ttl than {ttl:?}, or raise its \
         maxSessionTimeout"
    )
}

/// The first message of a connection, with its length prefix.
pub(crate) struct ConnectRequest(Vec<u8>);

impl ConnectRequest {
    /// Reads the client library's request.
    pub(crate) async fn read(stream: &mut TcpStream) -> io::Result<Self> {
        let mut body = [0; CONNECT_REQUEST_LEN];
        if usize::try_from(stream.read_u32().await?) != Ok(body.len()) {
            return Err(io::Error::other("the request is not a ZooKeeper handshake"));
        }
        stream.read_exact(&mut body).await?;
        Ok(Self(framed(&body)))
    }

    /// The session to resume, or 0 for a new one.
    pub(crate) fn session_id(&self) -> i64 {
        self.0[20..].first_chunk().copied().map_or(0, i64::from_be_bytes)
    }

    /// Sends the request, and reads the response.
    pub(crate) async fn send(
        &self,
        stream: &mut TcpStream,
        server: &str,
    ) -> Result<ConnectResponse, HandshakeError> {
        let exchange = async {
            stream.write_all(&self.0).await?;
            stream.read_u32().await
        };
        let Ok(length) = exchange.await else {
            return Err(HandshakeError::closed(server));
        };
        let not_zookeeper =
            || HandshakeError::NotZooKeeper(format!("{server}: the server is not ZooKeeper"));
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        if length != CONNECT_RESPONSE_LEN && length != CONNECT_RESPONSE_LEN + 1 {
            return Err(not_zookeeper());
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await.map_err(|error| HandshakeError::io(server, &error))?;
        let timeout = parse_timeout(&body).ok_or_else(not_zookeeper)?;
        Ok(ConnectResponse { body, timeout })
    }
}

/// A server's response to a [`ConnectRequest`].
pub(crate) struct ConnectResponse {
    body: Vec<u8>,
    timeout: Duration,
}

impl ConnectResponse {
    /// The timeout that was granted, or zero if the session has expired.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Clears the timeout and the session's id, as a server does for an expired session.
    pub(crate) fn mark_expired(&mut self) {
        self.body[4..16].fill(0);
        self.timeout = Duration::ZERO;
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        framed(&self.body)
    }
}

/// Probes the limits of one server.
pub(crate) async fn probe(
    server: &str,
    probe_timeout: Duration,
) -> Result<SessionLimits, HandshakeError> {
    let probing = async {
        let min_timeout = negotiate_timeout(server, Duration::from_millis(1)).await?;
        let max_timeout = negotiate_timeout(server, Duration::MAX).await?;
        let standalone = is_standalone(server).await.unwrap_or(false);
        Ok(SessionLimits { min_timeout, max_timeout, standalone })
    };
    let result = timeout(probe_timeout, probing).await;
    result.unwrap_or_else(|_| Err(HandshakeError::timed_out(server, probe_timeout)))
}

pub(crate) async fn connect(server: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(&tenure_tls::dns::resolve(server).await?[..]).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Like [`request_session`], on a connection of its own. Waits until the session is closed.
async fn negotiate_timeout(server: &str, requested: Duration) -> Result<Duration, HandshakeError> {
    let mut stream = connect(server).await.map_err(|error| HandshakeError::io(server, &error))?;
    let granted_timeout = request_session(&mut stream, server, requested).await?;
    let _ = stream.read(&mut [0; 64]).await;
    Ok(granted_timeout)
}

/// Requests a session with this timeout, closes it, and returns the timeout that was granted.
pub(crate) async fn request_session(
    stream: &mut TcpStream,
    server: &str,
    requested: Duration,
) -> Result<Duration, HandshakeError> {
    let millis = i32::try_from(requested.as_millis()).unwrap_or(i32::MAX);
    let response = ConnectRequest(connect_request(millis)).send(stream, server).await?;
    if response.timeout.is_zero() {
        let reason = format!(
            "{server}: it is so slow that a session expired before its handshake completed"
        );
        return Err(HandshakeError::Unavailable(reason));
    }
    // Close the session so that the server need not wait for it to expire.
    let _ = stream.write_all(&close_request()).await;
    Ok(response.timeout)
}

/// A length-prefixed `ConnectRequest`.
fn connect_request(millis: i32) -> Vec<u8> {
    let mut body = Vec::new();
    body.extend(0i32.to_be_bytes()); // protocolVersion
    body.extend(0i64.to_be_bytes()); // lastZxidSeen
    body.extend(millis.to_be_bytes());
    body.extend(0i64.to_be_bytes()); // a new session
    body.extend(i32::try_from(PASSWORD_LEN).unwrap_or(0).to_be_bytes());
    body.extend([0; PASSWORD_LEN]);
    body.push(0); // not read-only
    framed(&body)
}

fn close_request() -> Vec<u8> {
    let mut body = Vec::new();
    body.extend(1i32.to_be_bytes()); // xid
    body.extend(OP_CLOSE_SESSION.to_be_bytes());
    framed(&body)
}

fn framed(body: &[u8]) -> Vec<u8> {
    let length = i32::try_from(body.len()).unwrap_or(0);
    [&length.to_be_bytes()[..], body].concat()
}

/// The session timeout in a `ConnectResponse`. Zero means that the session had already expired.
fn parse_timeout(body: &[u8]) -> Option<Duration> {
    let version = body.get(..4)?;
    let millis = i32::from_be_bytes(body.get(4..8)?.try_into().ok()?);
    let granted_timeout = Duration::from_millis(u64::try_from(millis).ok()?);
    (version == [0; 4]).then_some(granted_timeout)
}

/// Checks the server's mode with `srvr`, the only four-letter command that is enabled by default.
pub(crate) async fn is_standalone(server: &str) -> Option<bool> {
    let mut stream = connect(server).await.ok()?;
    stream.write_all(b"srvr").await.ok()?;
    let mut text = String::new();
    stream.take(4096).read_to_string(&mut text).await.ok()?;
    Some(text.contains("Mode: standalone"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_match_the_wire_format() {
        let request = connect_request(7);
        assert_eq!(request.len(), 4 + 45);
        assert_eq!(request[..4], [0, 0, 0, 45]);
        assert_eq!(request[16..20], [0, 0, 0, 7]);
        assert_eq!(close_request(), [0, 0, 0, 8, 0, 0, 0, 1, 0xff, 0xff, 0xff, 0xf5]);
    }

    #[test]
    fn only_zookeeper_responses_parse() {
        let mut response = vec![0; CONNECT_RESPONSE_LEN + 1];
        response[4..8].copy_from_slice(&400i32.to_be_bytes());
        assert_eq!(parse_timeout(&response), Some(Duration::from_millis(400)));
        assert_eq!(
            parse_timeout(&response[..CONNECT_RESPONSE_LEN]),
            Some(Duration::from_millis(400))
        );
        assert_eq!(
            parse_timeout(&[0; CONNECT_RESPONSE_LEN]),
            Some(Duration::ZERO),
            "an expired session"
        );
        assert_eq!(parse_timeout(b"-ERR unknown command................"), None);
    }

    #[test]
    fn tick_estimate_errs_on_the_long_side() {
        let millis = Duration::from_millis;
        let limits = |min_timeout, max_timeout| SessionLimits {
            min_timeout: millis(min_timeout),
            max_timeout: millis(max_timeout),
            standalone: false,
        };
        assert_eq!(limits(4000, 40_000).tick(), millis(2000));
        assert_eq!(limits(500, 40_000).tick(), millis(2000), "a shorter session was configured");
        assert_eq!(limits(4000, 10_000).tick(), millis(2000), "a lower limit was configured");
    }
}
