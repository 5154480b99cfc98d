//! One connection: the seam between bytes and everything above them.
//!
//! [`Conn`] is the only type that touches a socket; all that it offers is readiness and
//! non-blocking reads and writes through `&self`. Between machines it is encrypted when there are
//! certificates ([`Secure`]); the handshake comes before the first byte of [`crate::wire::MAGIC`].

use std::{
    fmt, io,
    io::IoSlice,
    os::fd::{AsFd, BorrowedFd},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use rustix::{
    io::Errno,
    net::{RecvFlags, Shutdown, recv, shutdown, sockopt},
};
use tenure_core::WallTime;
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::{TcpStream, UnixStream},
};

use super::{secure::Secure, unix::Unix};
use crate::tls::{Bearer, Certificate, Credentials};

/// A connected socket.
pub(crate) enum Conn {
    /// Across machines, or on one.
    Tcp(TcpStream),
    /// A TCP connection that is to be encrypted.
    Secure(Box<Secure>),
    /// On one machine; the other end's pidfd can be had.
    Unix(Unix),
}

macro_rules! each {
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
    /// Wraps a TCP connection: small messages leave at once, and a peer that vanished is found
    /// after `silence` when something was sent, and by keepalives soon after when not.
    pub(crate) fn tcp(stream: TcpStream, silence: Duration) -> io::Result<Self> {
        let silence_ms = u32::try_from(silence.as_millis()).unwrap_or(u32::MAX);
        stream.set_nodelay(true)?;
        sockopt::set_tcp_user_timeout(&stream, silence_ms)?;
        sockopt::set_socket_keepalive(&stream, true)?;
        let idle = Duration::from_secs(silence.as_secs().clamp(1, 3600));
        sockopt::set_tcp_keepidle(&stream, idle)?;
        sockopt::set_tcp_keepintvl(&stream, Duration::from_secs(1))?;
        sockopt::set_tcp_keepcnt(&stream, 3)?;
        Ok(Self::Tcp(stream))
    }

    /// Like [`Conn::tcp`], for a connection that is to be encrypted; it speaks plainly until
    /// [`Conn::accept_secure`] or [`Conn::dial_secure`].
    pub(crate) fn secure(stream: TcpStream, silence: Duration) -> io::Result<Self> {
        match Self::tcp(stream, silence)? {
            Self::Tcp(stream) => Ok(Self::Secure(Box::new(Secure::new(stream)))),
            other => Ok(other),
        }
    }

    /// Wraps a unix connection.
    pub(crate) fn unix(stream: UnixStream) -> io::Result<Self> {
        Unix::new(stream).map(Self::Unix)
    }

    pub(crate) fn is_unix(&self) -> bool {
        matches!(self, Self::Unix(_))
    }

    /// Shakes hands with the end that dialled, if this is to be encrypted and it can do that.
    pub(crate) async fn accept_secure(&self, credentials: &Credentials) -> io::Result<()> {
        match self {
            Self::Secure(secure) => secure.accept(credentials).await,
            Self::Tcp(_) | Self::Unix(_) => Ok(()),
        }
    }

    /// Shakes hands with the end that was dialled, if this is to be encrypted.
    pub(crate) async fn dial_secure(&self, credentials: &Credentials) -> io::Result<()> {
        match self {
            Self::Secure(secure) => secure.dial(credentials).await,
            Self::Tcp(_) | Self::Unix(_) => Ok(()),
        }
    }

    /// Whether the connection was to be encrypted, and the other end does not do that.
    pub(crate) fn lacks_encryption(&self) -> bool {
        matches!(self, Self::Secure(secure) if !secure.is_encrypted())
    }

    /// The bearer of the other end's certificate, when it has shown one.
    pub(crate) fn bearer(&self) -> Option<&Bearer> {
        self.shown()?.bearer.as_ref()
    }

    /// The other end's certificate.
    pub(crate) fn shown(&self) -> Option<&Certificate> {
        match self {
            Self::Secure(secure) => secure.shown(),
            Self::Tcp(_) | Self::Unix(_) => None,
        }
    }

    /// When the first certificate ends that was shown, if this end has dialled.
    pub(crate) fn ends(&self) -> Option<WallTime> {
        match self {
            Self::Secure(secure) => secure.ends(),
            Self::Tcp(_) | Self::Unix(_) => None,
        }
    }

    pub(crate) async fn writable(&self) -> io::Result<()> {
        each!(self, socket => socket.writable().await)
    }

    pub(crate) fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        if let Self::Secure(secure) = self
            && let Some(written) = secure.try_write(slices)
        {
            return written;
        }
        match slices {
            // The kernel has a shorter way for one piece, and as a rule there is one.
            [one] => each!(self, socket => socket.try_write(one)),
            many => each!(self, socket => socket.try_write_vectored(many)),
        }
    }

    fn try_read(&self, buffer: &mut ReadBuf<'_>) -> io::Result<usize> {
        match self {
            Self::Unix(unix) => unix.try_read(buffer),
            Self::Tcp(socket) => socket.try_read_buf(buffer),
            Self::Secure(secure) => secure.socket.try_read_buf(buffer),
        }
    }

    /// Ends both directions: readers see the end after what has arrived already.
    pub(crate) fn close(&self) {
        // An error means that it is closed already.
        let _ = shutdown(self, Shutdown::Both);
    }

    /// Whether the other end has closed it, and nothing is left to be read.
    pub(crate) fn has_ended(&self) -> bool {
        match recv(self, &mut [0_u8; 1], RecvFlags::PEEK | RecvFlags::DONTWAIT) {
            Ok((_, length)) => length == 0,
            Err(errno) => errno != Errno::AGAIN,
        }
    }

    /// The other end, for people.
    pub(crate) fn other_end(&self) -> String {
        let address = |stream: &TcpStream| {
            stream.peer_addr().map_or_else(|_| String::from("tcp"), |peer| peer.to_string())
        };
        match self {
            Self::Tcp(stream) => address(stream),
            Self::Secure(secure) => address(&secure.socket),
            Self::Unix(unix) => match sockopt::socket_peercred(unix) {
                Ok(peer) => format!("local process {}", peer.pid.as_raw_nonzero()),
                Err(_) => String::from("local process"),
            },
        }
    }
}

impl AsFd for Conn {
    fn as_fd(&self) -> BorrowedFd<'_> {
        each!(self, socket => socket.as_fd())
    }
}

impl fmt::Debug for Conn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Conn({})", self.other_end())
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
            ready!(each!(&*self.0, socket => socket.poll_read_ready(cx)))?;
            let (room, mut count) = (buffer.remaining(), 0);
            // A short read has emptied the socket: that is said to the runtime in the same step, so
            // that the next read waits for the kernel's word instead of asking in vain.
            let read = each!(&*self.0, socket => socket.try_io(Interest::READABLE, || {
                count = self.0.try_read(buffer)?;
                let is_empty = (1..room).contains(&count);
                if is_empty { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
            }));
            match read {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                    return Poll::Ready(Err(error));
                }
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
            ready!(each!(&*self.0, socket => socket.poll_write_ready(cx)))?;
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
