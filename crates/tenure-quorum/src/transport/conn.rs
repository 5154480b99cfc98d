//! A connection: the boundary between sockets and the rest of the transport.
//!
//! [`Conn`] is the only type that touches a socket. It offers readiness and non-blocking reads and
//! writes through `&self`. With certificates, connections between hosts use TLS ([`TlsConn`]); the
//! TLS handshake precedes [`crate::wire::MAGIC`].

use std::{
    fmt, io,
    io::IoSlice,
    net::Shutdown,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use socket2::SockRef;
use tenure_core::WallTime;
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::TcpStream,
};

use super::{
    platform::{self, UnixConn},
    secure::TlsConn,
};
use crate::tls::{CertIdentity, Certificate, Credentials};

/// A connected socket.
pub(crate) enum Conn {
    /// Plain TCP, local or remote.
    Tcp(TcpStream),
    /// A TCP connection that must use TLS.
    Secure(Box<TlsConn>),
    /// A Unix socket, which can provide the peer's pidfd.
    Unix(UnixConn),
}

macro_rules! with_socket {
    ($conn:expr, $socket:ident => $do:expr) => {
        match $conn {
            Conn::Tcp($socket) => $do,
            Conn::Secure(secure) => {
                let $socket = &secure.socket;
                $do
            }
            Conn::Unix($socket) => $do,
        }
    };
}

impl Conn {
    /// Wraps a TCP connection, and sets `TCP_NODELAY` and the timeout for a lost peer.
    pub(crate) fn tcp(stream: TcpStream, idle_timeout: Duration) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        platform::set_idle_timeout(&stream, idle_timeout)?;
        Ok(Self::Tcp(stream))
    }

    /// Like [`Conn::tcp`], for a connection that must use TLS. It is plaintext until
    /// [`Conn::accept_tls`] or [`Conn::connect_tls`].
    pub(crate) fn secure(stream: TcpStream, idle_timeout: Duration) -> io::Result<Self> {
        match Self::tcp(stream, idle_timeout)? {
            Self::Tcp(stream) => Ok(Self::Secure(Box::new(TlsConn::new(stream)))),
            other => Ok(other),
        }
    }

    pub(crate) fn is_unix(&self) -> bool {
        matches!(self, Self::Unix(_))
    }

    /// Runs the server side of the TLS handshake, if TLS is required and the peer starts one.
    pub(crate) async fn accept_tls(&self, credentials: &Credentials) -> io::Result<()> {
        match self {
            Self::Secure(secure) => secure.accept(credentials).await,
            Self::Tcp(_) | Self::Unix(_) => Ok(()),
        }
    }

    /// Runs the client side of the TLS handshake, if TLS is required.
    pub(crate) async fn connect_tls(&self, credentials: &Credentials) -> io::Result<()> {
        match self {
            Self::Secure(secure) => secure.dial(credentials).await,
            Self::Tcp(_) | Self::Unix(_) => Ok(()),
        }
    }

    /// Whether TLS is required but the peer is not using it.
    pub(crate) fn lacks_encryption(&self) -> bool {
        matches!(self, Self::Secure(secure) if !secure.is_encrypted())
    }

    /// The identity in the peer's certificate, if the peer presented one.
    pub(crate) fn cert_identity(&self) -> Option<&CertIdentity> {
        self.peer_certificate()?.identity.as_ref()
    }

    pub(crate) fn peer_certificate(&self) -> Option<&Certificate> {
        match self {
            Self::Secure(secure) => secure.peer_certificate(),
            Self::Tcp(_) | Self::Unix(_) => None,
        }
    }

    /// The earlier expiry time of the local and the peer's certificate. Only known on the dialling
    /// side.
    pub(crate) fn cert_expiry(&self) -> Option<WallTime> {
        match self {
            Self::Secure(secure) => secure.cert_expiry(),
            Self::Tcp(_) | Self::Unix(_) => None,
        }
    }

    pub(crate) async fn writable(&self) -> io::Result<()> {
        with_socket!(self, socket => socket.writable().await)
    }

    pub(crate) fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        if let Self::Secure(secure) = self
            && let Some(written) = secure.try_write(slices)
        {
            return written;
        }
        match slices {
            // A single slice is the common case, and the kernel has a faster path for it.
            [slice] => with_socket!(self, socket => socket.try_write(slice)),
            many => with_socket!(self, socket => socket.try_write_vectored(many)),
        }
    }

    fn try_read(&self, buffer: &mut ReadBuf<'_>) -> io::Result<usize> {
        match self {
            Self::Unix(unix) => unix.try_read(buffer),
            Self::Tcp(socket) => socket.try_read_buf(buffer),
            Self::Secure(secure) => secure.socket.try_read_buf(buffer),
        }
    }

    /// Shuts down both directions. Readers see EOF after the data that has already arrived.
    pub(crate) fn close(&self) {
        let stream = match self {
            Self::Tcp(stream) => stream,
            Self::Secure(secure) => &secure.socket,
            Self::Unix(unix) => return unix.close(),
        };
        // An error means that the socket is closed already.
        let _ = SockRef::from(stream).shutdown(Shutdown::Both);
    }

    /// Describes the peer for log messages.
    pub(crate) fn peer_description(&self) -> String {
        let address = |stream: &TcpStream| {
            stream.peer_addr().map_or_else(|_| String::from("tcp"), |peer| peer.to_string())
        };
        match self {
            Self::Tcp(stream) => address(stream),
            Self::Secure(secure) => address(&secure.socket),
            Self::Unix(unix) => match unix.peer_pid() {
                Some(pid) => format!("local process {pid}"),
                None => String::from("local process"),
            },
        }
    }
}

impl fmt::Debug for Conn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Conn({})", self.peer_description())
    }
}

/// A shared connection as a byte stream.
#[derive(Debug, Clone)]
pub(crate) struct Stream(pub(crate) Arc<Conn>);

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Conn::Secure(secure) = &*self.0
            && let Some(read) = secure.poll_read(cx, buffer)
        {
            return read;
        }
        loop {
            ready!(with_socket!(&*self.0, socket => socket.poll_read_ready(cx)))?;
            let capacity = buffer.remaining();
            let mut count = 0;
            // A short read drained the socket. Clear tokio's readiness now, so that the next read
            // waits for the kernel instead of making a syscall that would block.
            let read = with_socket!(&*self.0, socket => socket.try_io(Interest::READABLE, || {
                count = self.0.try_read(buffer)?;
                let is_drained = (1..capacity).contains(&count);
                if is_drained { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
            }));
            match read {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                    return Poll::Ready(Err(error));
                }
                // Nothing was read: wait for readiness again.
                Err(_) if count == 0 => {}
                _ => return Poll::Ready(Ok(())),
            }
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            match self.0.try_write(&[IoSlice::new(bytes)]) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
            ready!(with_socket!(&*self.0, socket => socket.poll_write_ready(cx)))?;
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.close();
        Poll::Ready(Ok(()))
    }
}
