//! Replaces `secure.rs` in a build without the `tls` feature. Such a build has no [`Credentials`],
//! so no handshake is ever attempted; an attempt would fail.

use std::{
    io::{self, IoSlice},
    task::{Context, Poll},
};

use tenure_core::WallTime;
use tokio::{io::ReadBuf, net::TcpStream};

use crate::tls::{Certificate, Credentials};

/// A connection that requires TLS. All I/O on it fails.
pub(crate) struct TlsConn {
    pub(super) socket: TcpStream,
}

impl TlsConn {
    pub(super) fn new(socket: TcpStream) -> Self {
        Self { socket }
    }

    pub(super) fn peer_certificate(&self) -> Option<&Certificate> {
        None
    }

    pub(super) fn cert_expiry(&self) -> Option<WallTime> {
        None
    }

    pub(super) fn is_encrypted(&self) -> bool {
        false
    }

    pub(super) async fn accept(&self, _: &Credentials) -> io::Result<()> {
        unsupported()
    }

    pub(super) async fn dial(&self, _: &Credentials) -> io::Result<()> {
        unsupported()
    }

    pub(super) fn poll_read(
        &self,
        _: &mut Context<'_>,
        _: &mut ReadBuf<'_>,
    ) -> Option<Poll<io::Result<()>>> {
        Some(Poll::Ready(unsupported()))
    }

    pub(super) fn try_write(&self, _: &[IoSlice<'_>]) -> Option<io::Result<usize>> {
        Some(unsupported())
    }
}

fn unsupported<T>() -> io::Result<T> {
    Err(io::ErrorKind::Unsupported.into())
}
