//! TLS over a socket, behind the same two calls as a plain one: read what is there, write what
//! fits.
//!
//! The session (whose library does no I/O of its own) and the socket are kept in step by two rules.
//! *What was decrypted is given out before the socket is asked again*: no reader waits for a socket
//! while a message lies in the session. *A write is only reported in full when all of it has left*:
//! the last byte is held back until then, so the writer calls again, and nothing encrypted is
//! forgotten in the session.

use std::{
    io::{self, BufRead, IoSlice, Read, Write},
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
    task::{Context, Poll},
};

use rustls::{ClientConnection, Connection, ServerConnection, pki_types::ServerName};
use tenure_core::WallTime;
use tokio::{
    io::{Interest, ReadBuf},
    net::TcpStream,
};

use crate::{
    clock,
    tls::{Certificate, Credentials, TlsError},
};

/// First byte of every TLS connection; [`crate::wire::MAGIC`] begins with another one.
pub(crate) const HANDSHAKE: u8 = 0x16;

/// A connection that is to be encrypted. Until its handshake it speaks plainly, so that an end that
/// does not encrypt can be told so.
#[derive(Debug)]
pub(crate) struct Secure {
    pub(super) socket: TcpStream,
    session: OnceLock<Mutex<Session>>,
    shown: OnceLock<Box<Certificate>>,
    ends: OnceLock<WallTime>,
}

#[derive(Debug)]
struct Session {
    tls: Connection,
    credentials: Credentials,
    /// The credentials by which the other end was last found good, and until when it is.
    generation: u64,
    until: WallTime,
    /// The first byte of the next write was taken already.
    owed: bool,
}

impl Secure {
    pub(super) fn new(socket: TcpStream) -> Self {
        let (session, shown, ends) = (OnceLock::new(), OnceLock::new(), OnceLock::new());
        Self { socket, session, shown, ends }
    }

    /// The other end's certificate, which has a bearer; none before the handshake.
    pub(super) fn shown(&self) -> Option<&Certificate> {
        self.shown.get().map(Box::as_ref)
    }

    /// When the first of the two certificates ends; known to the end that dialled.
    pub(super) fn ends(&self) -> Option<WallTime> {
        self.ends.get().copied()
    }

    /// Whether bytes go through a session.
    pub(super) fn is_encrypted(&self) -> bool {
        self.session.get().is_some()
    }

    /// Shakes hands with the end that dialled, unless it speaks plainly: then so does this end.
    pub(super) async fn accept(&self, credentials: &Credentials) -> io::Result<()> {
        let mut first = [0];
        if self.socket.peek(&mut first).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if first[0] != HANDSHAKE {
            return Ok(());
        }
        let generation = credentials.generation();
        let trust = credentials.fresh().await;
        let session = ServerConnection::new(trust.accepting.clone()).map_err(io::Error::other)?;
        self.shake(session.into(), credentials, generation).await
    }

    /// Shakes hands with the end that was dialled.
    pub(super) async fn dial(&self, credentials: &Credentials) -> io::Result<()> {
        let generation = credentials.generation();
        let trust = credentials.fresh().await;
        // Not sent, and not compared: the node says its name itself.
        let name = ServerName::try_from("tenure").map_err(io::Error::other)?;
        let session = ClientConnection::new(trust.dialling.clone(), name);
        self.shake(session.map_err(io::Error::other)?.into(), credentials, generation).await?;
        if let Some(session) = self.session.get() {
            let ends = lock(session).until.min(trust.own.until);
            self.ends.get_or_init(|| ends);
        }
        Ok(())
    }

    async fn shake(
        &self,
        tls: Connection,
        credentials: &Credentials,
        generation: u64,
    ) -> io::Result<()> {
        let credentials = credentials.clone();
        let until = WallTime::from_micros(u64::MAX);
        let session = Session { tls, credentials, generation, until, owed: false };
        let session = self.session.get_or_init(|| Mutex::new(session));
        loop {
            let next = lock(session).shake(&self.socket)?;
            match next {
                Some(interest) => _ = self.socket.ready(interest).await?,
                None => break,
            }
        }
        let mut session = lock(session);
        let Some(shown) = session.tls.peer_certificates().and_then(<[_]>::first) else {
            return Err(TlsError::NoCertificate.into());
        };
        let certificate = Certificate::read(shown)?;
        session.until = certificate.until;
        certificate.bearer.as_ref().ok_or(TlsError::Nameless)?;
        self.shown.get_or_init(|| Box::new(certificate));
        Ok(())
    }

    /// As [`tokio::io::AsyncRead::poll_read`]; none when nothing is encrypted here.
    pub(super) fn poll_read(
        &self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Option<Poll<io::Result<()>>> {
        let session = self.session.get()?;
        Some(loop {
            match lock(session).give(buffer) {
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

    /// Writes as much as the socket takes; none when nothing is encrypted here. After an error that
    /// says that it would block, and after a part was written, the same bytes must come again.
    pub(super) fn try_write(&self, slices: &[IoSlice<'_>]) -> Option<io::Result<usize>> {
        Some(lock(self.session.get()?).write(&self.socket, slices))
    }
}

fn lock(session: &Mutex<Session>) -> MutexGuard<'_, Session> {
    session.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Session {
    /// Goes on with the handshake; what to wait for, or none when it is over.
    fn shake(&mut self, socket: &TcpStream) -> io::Result<Option<Interest>> {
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

    /// Gives out what was decrypted. It would block when there is none.
    fn give(&mut self, buffer: &mut ReadBuf<'_>) -> io::Result<()> {
        let before = buffer.filled().len();
        while buffer.remaining() > 0 {
            let mut reader = self.tls.reader();
            let count = match reader.fill_buf() {
                Ok(chunk) => {
                    let count = chunk.len().min(buffer.remaining());
                    buffer.put_slice(&chunk[..count]);
                    count
                }
                // A process that dies says no goodbye. Messages have lengths, so a connection that
                // somebody else cut off is noticed, and the end of a connection means nothing else.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => 0,
                Err(error) if buffer.filled().len() == before => return Err(error),
                Err(_) => 0,
            };
            if count == 0 {
                break;
            }
            reader.consume(count);
        }
        Ok(())
    }

    /// Takes what the socket has, once.
    fn receive(&mut self, socket: &TcpStream) -> io::Result<()> {
        if self.tls.read_tls(&mut Socket(socket))? == 0 && self.tls.is_handshaking() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Err(error) = self.tls.process_new_packets() {
            // The other end is told why, if it still listens.
            let _ = self.flush(socket);
            return Err(TlsError::of(&error, &self.credentials.present().own).into());
        }
        self.check()
    }

    fn write(&mut self, socket: &TcpStream, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.check()?;
        self.flush(socket)?;
        let owed = usize::from(std::mem::take(&mut self.owed));
        let taken = if owed == 0 {
            self.tls.writer().write_vectored(slices)?
        } else {
            let mut rest = slices.to_vec();
            let mut rest = rest.as_mut_slice();
            IoSlice::advance_slices(&mut rest, owed);
            self.tls.writer().write_vectored(rest)?
        };
        match (self.flush(socket), owed + taken) {
            (Ok(()), count) => Ok(count),
            (Err(error), count) if error.kind() == io::ErrorKind::WouldBlock => {
                self.owed = true;
                if count > 1 { Ok(count - 1) } else { Err(error) }
            }
            (Err(error), _) => Err(error),
        }
    }

    /// Sends what was encrypted.
    fn flush(&mut self, socket: &TcpStream) -> io::Result<()> {
        while self.tls.wants_write() {
            match self.tls.write_tls(&mut Socket(socket)) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(error),
                Err(error) => return Err(self.last_words(socket).unwrap_or(error)),
            }
        }
        Ok(())
    }

    /// Why the other end has closed the connection, when it has said so before.
    fn last_words(&mut self, socket: &TcpStream) -> Option<io::Error> {
        while self.tls.read_tls(&mut Remainder(socket)).ok()? > 0 {
            if let Err(error) = self.tls.process_new_packets() {
                return Some(TlsError::of(&error, &self.credentials.present().own).into());
            }
        }
        None
    }

    /// Checks that the other end would still be let in: its certificate has not run out, and its CA
    /// is one of those that are trusted now. While nothing is said or heard, nobody need be judged.
    fn check(&mut self) -> io::Result<()> {
        let generation = self.credentials.generation();
        let now = clock::wall();
        if generation == self.generation && now < self.until {
            return Ok(());
        }
        let Some(shown) = self.tls.peer_certificates() else { return Ok(()) };
        let is_node = matches!(self.tls, Connection::Client(_));
        self.credentials.present().check(shown, is_node, now)?;
        self.generation = generation;
        Ok(())
    }
}

/// A socket that never waits, as the session takes it.
struct Socket<'a>(&'a TcpStream);

impl Read for Socket<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut count = 0;
        // As with a plain connection, a short read has emptied the socket, and the runtime is told
        // so in the same step.
        let read = self.0.try_io(Interest::READABLE, || {
            count = self.0.try_read(buffer)?;
            let is_empty = (1..buffer.len()).contains(&count);
            if is_empty { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
        });
        match read {
            Err(error) if count == 0 => Err(error),
            _ => Ok(count),
        }
    }
}

/// What a socket still has that takes no more. The runtime may not know of it yet.
struct Remainder<'a>(&'a TcpStream);

impl Read for Remainder<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(rustix::io::read(self.0, buffer)?)
    }
}

impl Write for Socket<'_> {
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
