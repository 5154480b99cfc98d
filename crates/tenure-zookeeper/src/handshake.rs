//! A hand-written ZooKeeper handshake that finds a server's session timeout limits, or why it
//! refuses sessions.
//!
//! The client library retries without reporting errors, and cannot request a timeout short or long
//! enough to reveal the server's limits.

use core::time::Duration;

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
    /// estimate, because overestimating only costs time.
    pub(crate) fn tick(&self) -> Duration {
        (self.min_timeout / 2).max(self.max_timeout / 20)
    }
}

/// Why a server grants no session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HandshakeError {
    /// The server may grant a session later.
    Unavailable(String),
    /// The server will never grant a session.
    NotZooKeeper(String),
}

/// Probes the limits of one server.
pub(crate) async fn probe(
    server: &str,
    probe_timeout: Duration,
) -> Result<SessionLimits, HandshakeError> {
    let probing = async {
        let min_timeout = negotiate_timeout(server, 1).await?;
        let max_timeout = negotiate_timeout(server, i32::MAX).await?;
        let standalone = is_standalone(server).await.unwrap_or(false);
        Ok(SessionLimits { min_timeout, max_timeout, standalone })
    };
    match timeout(probe_timeout, probing).await {
        Ok(result) => result,
        Err(_) => Err(HandshakeError::Unavailable(format!(
            "{server}: no response within {}",
            Span(probe_timeout)
        ))),
    }
}

async fn connect(server: &str) -> std::io::Result<TcpStream> {
    TcpStream::connect(&tenure_tls::dns::resolve(server).await?[..]).await
}

/// Requests a session with this timeout, closes it, and returns the timeout that was granted.
async fn negotiate_timeout(server: &str, millis: i32) -> Result<Duration, HandshakeError> {
    let unavailable =
        |error: std::io::Error| HandshakeError::Unavailable(format!("{server}: {error}"));
    let mut stream = connect(server).await.map_err(unavailable)?;
    stream.write_all(&connect_request(millis)).await.map_err(unavailable)?;
    let mut length = [0; 4];
    if stream.read_exact(&mut length).await.is_err() {
        // A server without a quorum closes the connection during the handshake.
        let reason = format!(
            "{server}: it closes client connections; either its ensemble has no quorum, or this \
             address has as many connections as it allows (maxClientCnxns, 60; each process has \
             two), or something other than ZooKeeper, or ZooKeeper with TLS only, listens there"
        );
        return Err(HandshakeError::Unavailable(reason));
    }
    let not_zookeeper =
        || HandshakeError::NotZooKeeper(format!("{server}: the server is not ZooKeeper"));
    let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
    if length != CONNECT_RESPONSE_LEN && length != CONNECT_RESPONSE_LEN + 1 {
        return Err(not_zookeeper());
    }
    let mut response = vec![0; length];
    stream.read_exact(&mut response).await.map_err(unavailable)?;
    let granted_timeout = parse_timeout(&response).ok_or_else(not_zookeeper)?;
    if granted_timeout.is_zero() {
        let reason = format!(
            "{server}: it is so slow that a session expired before its handshake completed"
        );
        return Err(HandshakeError::Unavailable(reason));
    }
    // Close the session so that the server need not wait for it to expire.
    let _ = stream.write_all(&close_request()).await;
    let _ = stream.read(&mut [0; 64]).await;
    Ok(granted_timeout)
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
