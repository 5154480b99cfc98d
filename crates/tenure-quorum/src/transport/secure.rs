//! TLS over a socket, with the same non-blocking read and write calls as a plain one.
//!
//! rustls does no I/O itself, and buffers data in both directions. Two rules keep data from getting
//! stuck in those buffers:
//!
//! - A read returns buffered plaintext before it reads from the socket again.
//! - A write that leaves ciphertext unsent reports one byte fewer than rustls accepted. The caller
//!   therefore retries with that byte; the retry flushes the ciphertext and skips the byte.

use std::{
    io::{self, BufRead, IoSlice, Read, Write},
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
    task::{Context, Poll},
};

use rustls::{ClientConnection, Connection, ServerConnection, pki_types::ServerName};
use socket2::SockRef;
use tenure_core::WallTime;
use tokio::{
    io::{Interest, ReadBuf},
    net::TcpStream,
};

use crate::{
    clock,
    tls::{Certificate, Credentials, TlsError},
};

/// First byte of every TLS connection; [`crate::wire::MAGIC`] begins with a different byte.
pub(crate) const TLS_HANDSHAKE_BYTE: u8 = 0x16;

/// A connection that requires TLS. It is plaintext until the handshake, so that a peer without TLS
/// can be sent a rejection.
#[derive(Debug)]
pub(crate) struct TlsConn {
    pub(super) socket: TcpStream,
    session: OnceLock<Mutex<TlsSession>>,
    peer_certificate: OnceLock<Box<Certificate>>,
    cert_expiry: OnceLock<WallTime>,
}

#[derive(Debug)]
struct TlsSession {
    tls: Connection,
    credentials: Credentials,
    /// The credentials generation against which the peer was last verified.
    generation: u64,
    peer_expiry: WallTime,
    /// Whether the next write must skip its first byte, which rustls already has (see module docs).
    first_byte_consumed: bool,
}

impl TlsConn {
    pub(super) fn new(socket: TcpStream) -> Self {
        let session = OnceLock::new();
        let peer_certificate = OnceLock::new();
        let cert_expiry = OnceLock::new();
        Self { socket, session, peer_certificate, cert_expiry }
    }

    /// The peer's certificate, which always names a node or client; `None` before the handshake.
    pub(super) fn peer_certificate(&self) -> Option<&Certificate> {
        self.peer_certificate.get().map(Box::as_ref)
    }

    /// The earlier of the local and the peer certificate's expiry times. Only set on the client side.
    pub(super) fn cert_expiry(&self) -> Option<WallTime> {
        self.cert_expiry.get().copied()
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.session.get().is_some()
    }

    /// Runs the server side of the handshake. If the peer sends plaintext, the connection stays
    /// plaintext.
    pub(super) async fn accept(&self, credentials: &Credentials) -> io::Result<()> {
        let mut first_byte = [0];
        if self.socket.peek(&mut first_byte).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if first_byte[0] != TLS_HANDSHAKE_BYTE {
            return Ok(());
        }
        let generation = credentials.generation();
        let config = credentials.refresh().await;
        let session =
            ServerConnection::new(config.server_config.clone()).map_err(io::Error::other)?;
        self.handshake(session.into(), credentials, generation).await
    }

    /// Runs the client side of the handshake.
    pub(super) async fn dial(&self, credentials: &Credentials) -> io::Result<()> {
        let generation = credentials.generation();
        let config = credentials.refresh().await;
        // A placeholder that is neither sent nor verified: the node sends its name in its welcome.
        let name = ServerName::try_from("tenure").map_err(io::Error::other)?;
        let session = ClientConnection::new(config.client_config.clone(), name);
        self.handshake(session.map_err(io::Error::other)?.into(), credentials, generation).await?;
        if let Some(session) = self.session.get() {
            let cert_expiry = lock(session).peer_expiry.min(config.own.until);
            self.cert_expiry.get_or_init(|| cert_expiry);
        }
        Ok(())
    }

    async fn handshake(
        &self,
        tls: Connection,
        credentials: &Credentials,
        generation: u64,
    ) -> io::Result<()> {
        let credentials = credentials.clone();
        let peer_expiry = WallTime::from_micros(u64::MAX);
        let session =
            TlsSession { tls, credentials, generation, peer_expiry, first_byte_consumed: false };
        let session = self.session.get_or_init(|| Mutex::new(session));
        loop {
            let next = lock(session).handshake(&self.socket)?;
            match next {
                Some(interest) => _ = self.socket.ready(interest).await?,
                None => break,
            }
        }
        let mut session = lock(session);
        let Some(der) = session.tls.peer_certificates().and_then(<[_]>::first) else {
            return Err(TlsError::NoCertificate.into());
        };
        let certificate = Certificate::read(der)?;
        session.peer_expiry = certificate.until;
        certificate.identity.as_ref().ok_or(TlsError::Nameless)?;
        self.peer_certificate.get_or_init(|| Box::new(certificate));
        Ok(())
    }

    /// Like [`tokio::io::AsyncRead::poll_read`]; `None` if there is no TLS session.
    pub(super) fn poll_read(
        &self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Option<Poll<io::Result<()>>> {
        let session = self.session.get()?;
        Some(loop {
            match lock(session).read_plaintext(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => break Poll::Ready(result),
            }
            match self.socket.poll_read_ready(cx) {
                Poll::Pending => break Poll::Pending,
                Poll::Ready(Err(error)) => break Poll::Ready(Err(error)),
                Poll::Ready(Ok(())) => {}
            }
            match lock(session).receive(&self.socket) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => break Poll::Ready(Err(error)),
                Ok(()) => {}
            }
        })
    }

    /// Writes as much as the socket accepts; `None` if there is no TLS session. After `WouldBlock`
    /// or a partial write, the caller must retry with the same remaining bytes.
    pub(super) fn try_write(&self, slices: &[IoSlice<'_>]) -> Option<io::Result<usize>> {
        Some(lock(self.session.get()?).write(&self.socket, slices))
    }
}

fn lock(session: &Mutex<TlsSession>) -> MutexGuard<'_, TlsSession> {
    session.lock().unwrap_or_else(PoisonError::into_inner)
}

impl TlsSession {
    /// Advances the handshake. Returns the readiness to wait for, or `None` when it is complete.
    fn handshake(&mut self, socket: &TcpStream) -> io::Result<Option<Interest>> {
        loop {
            match self.flush(socket) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return Ok(Some(Interest::WRITABLE));
                }
                flushed => flushed?,
            }
            if !self.tls.is_handshaking() {
                return Ok(None);
            }
            match self.receive(socket) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return Ok(Some(Interest::READABLE));
                }
                received => received?,
            }
        }
    }

    /// Reads decrypted data. Returns `WouldBlock` if there is none.
    fn read_plaintext(&mut self, buffer: &mut ReadBuf<'_>) -> io::Result<()> {
        let filled_before = buffer.filled().len();
        while buffer.remaining() > 0 {
            let mut reader = self.tls.reader();
            let count = match reader.fill_buf() {
                Ok(chunk) => {
                    let count = chunk.len().min(buffer.remaining());
                    buffer.put_slice(&chunk[..count]);
                    count
                }
                // A process that dies sends no close_notify. Treating this as EOF is safe: messages
                // are length-prefixed, so truncation is detected, and a close has no other meaning.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => 0,
                Err(error) if buffer.filled().len() == filled_before => return Err(error),
                Err(_) => 0,
            };
            if count == 0 {
                break;
            }
            reader.consume(count);
        }
        Ok(())
    }

    /// Reads from the socket once and processes the TLS records.
    fn receive(&mut self, socket: &TcpStream) -> io::Result<()> {
        if self.tls.read_tls(&mut NonBlockingSocket(socket))? == 0 && self.tls.is_handshaking() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Err(error) = self.tls.process_new_packets() {
            // Try to send the alert to the peer.
            let _ = self.flush(socket);
            return Err(TlsError::from_rustls(&error, &self.credentials.current().own).into());
        }
        self.revalidate_peer()
    }

    fn write(&mut self, socket: &TcpStream, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.revalidate_peer()?;
        self.flush(socket)?;
        let skip = usize::from(std::mem::take(&mut self.first_byte_consumed));
        let accepted_len = if skip == 0 {
            self.tls.writer().write_vectored(slices)?
        } else {
            let mut rest = slices.to_vec();
            let mut rest = rest.as_mut_slice();
            IoSlice::advance_slices(&mut rest, skip);
            self.tls.writer().write_vectored(rest)?
        };
        match (self.flush(socket), skip + accepted_len) {
            (Ok(()), count) => Ok(count),
            (Err(error), count) if error.kind() == io::ErrorKind::WouldBlock => {
                self.first_byte_consumed = true;
                if count > 1 { Ok(count - 1) } else { Err(error) }
            }
            (Err(error), _) => Err(error),
        }
    }

    /// Sends pending ciphertext.
    fn flush(&mut self, socket: &TcpStream) -> io::Result<()> {
        while self.tls.wants_write() {
            match self.tls.write_tls(&mut NonBlockingSocket(socket)) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(error),
                Err(error) => return Err(self.read_final_alert(socket).unwrap_or(error)),
            }
        }
        Ok(())
    }

    /// Reads the alert that the peer sent before it closed the connection, if any.
    fn read_final_alert(&mut self, socket: &TcpStream) -> Option<io::Error> {
        while self.tls.read_tls(&mut RawReader(socket)).ok()? > 0 {
            if let Err(error) = self.tls.process_new_packets() {
                return Some(TlsError::from_rustls(&error, &self.credentials.current().own).into());
            }
        }
        None
    }

    /// Checks that the peer would still be admitted: its certificate has not expired and its CA is
    /// still trusted. An idle connection needs no check, so this only runs on reads and writes.
    fn revalidate_peer(&mut self) -> io::Result<()> {
        let generation = self.credentials.generation();
        let now = clock::wall_time();
        if generation == self.generation && now < self.peer_expiry {
            return Ok(());
        }
        let Some(chain) = self.tls.peer_certificates() else { return Ok(()) };
        let peer_is_node = matches!(self.tls, Connection::Client(_));
        self.credentials.current().check(chain, peer_is_node, now)?;
        self.generation = generation;
        Ok(())
    }
}

/// Adapts a non-blocking socket to the `Read` and `Write` that rustls needs.
struct NonBlockingSocket<'a>(&'a TcpStream);

impl Read for NonBlockingSocket<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut count = 0;
        // A short read means that the socket is drained. Returning `WouldBlock` from the closure
        // clears tokio's readiness flag, which saves a system call; the data is still returned.
        let read = self.0.try_io(Interest::READABLE, || {
            count = self.0.try_read(buffer)?;
            let is_drained = (1..buffer.len()).contains(&count);
            if is_drained { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
        });
        match read {
            Err(error) if count == 0 => Err(error),
            _ => Ok(count),
        }
    }
}

/// Reads what is left in a socket after a write error, bypassing tokio's possibly stale readiness.
struct RawReader<'a>(&'a TcpStream);

impl Read for RawReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&*SockRef::from(self.0)).read(buffer)
    }
}

impl Write for NonBlockingSocket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
