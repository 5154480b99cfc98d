//! A socket between two processes of one machine.
//!
//! Whenever the other end has read, the kernel tells this one that there is room, which it does for TCP
//! only when there was none. A node would wake twice for each message. So nothing is asked about room
//! until the socket was full once.

use std::{
    io::{self, IoSlice},
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::OnceLock,
    task::{Context, Poll},
};

use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags, recv, send, sendmsg};
use tokio::{
    io::{Interest, ReadBuf, unix::AsyncFd},
    net::UnixStream,
};

const SENDING: SendFlags = SendFlags::DONTWAIT.union(SendFlags::NOSIGNAL);

/// The socket of one process.
#[derive(Debug)]
pub(crate) struct Unix {
    /// Tells when there is something to read.
    socket: AsyncFd<OwnedFd>,
    /// A second handle of the socket, which tells when there is room.
    room: OnceLock<AsyncFd<OwnedFd>>,
}

impl Unix {
    pub(super) fn new(socket: UnixStream) -> io::Result<Self> {
        let socket = register(socket.into_std()?.into(), Interest::READABLE)?;
        Ok(Self { socket, room: OnceLock::new() })
    }

    pub(super) fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_read_ready(cx).map_ok(|_| ())
    }

    /// Does this if there may be something to read; when it would block, the next word of the kernel is
    /// waited for.
    pub(super) fn try_io<T>(
        &self,
        interest: Interest,
        read: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        self.socket.try_io(interest, |_| read())
    }

    /// Within [`Unix::try_io`].
    pub(super) fn try_read(&self, buffer: &mut ReadBuf<'_>) -> io::Result<usize> {
        let (_, read) = recv(self, buffer.initialize_unfilled(), RecvFlags::DONTWAIT)?;
        buffer.advance(read);
        Ok(read)
    }

    fn room(&self) -> io::Result<&AsyncFd<OwnedFd>> {
        if let Some(room) = self.room.get() {
            return Ok(room);
        }
        let room = register(self.as_fd().try_clone_to_owned()?, Interest::WRITABLE)?;
        Ok(self.room.get_or_init(|| room))
    }

    /// Waits until there is room. Cancel safe.
    pub(super) async fn writable(&self) -> io::Result<()> {
        self.room()?.writable().await.map(|_| ())
    }

    pub(super) fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.room()?.poll_write_ready(cx).map_ok(|_| ())
    }

    fn write(&self, write: impl FnOnce() -> io::Result<usize>) -> io::Result<usize> {
        match self.room.get() {
            Some(room) => room.try_io(Interest::WRITABLE, |_| write()),
            None => write(),
        }
    }

    pub(super) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        self.write(|| Ok(send(self, bytes, SENDING)?))
    }

    pub(super) fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.write(|| Ok(sendmsg(self, slices, &mut SendAncillaryBuffer::default(), SENDING)?))
    }
}

impl AsFd for Unix {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.get_ref().as_fd()
    }
}

/// The successor of `with_interest` is `unsafe`, and asks for just what `OwnedFd` promises.
#[allow(deprecated)]
fn register(socket: OwnedFd, interest: Interest) -> io::Result<AsyncFd<OwnedFd>> {
    AsyncFd::with_interest(socket, interest)
}

#[cfg(test)]
mod tests {
    use std::{io::ErrorKind, time::Duration};

    use tokio::time::timeout;

    use super::*;

    async fn read(unix: &Unix) -> usize {
        let mut bytes = [0; 1 << 16];
        loop {
            std::future::poll_fn(|cx| unix.poll_read_ready(cx)).await.unwrap();
            let mut buffer = ReadBuf::new(&mut bytes);
            match unix.try_io(Interest::READABLE, || unix.try_read(&mut buffer)) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                read => return read.unwrap(),
            }
        }
    }

    /// Each message woke its sender once more, when it was read.
    #[tokio::test]
    async fn nobody_is_told_of_room_before_the_socket_was_full() {
        let (one, other) = UnixStream::pair().unwrap();
        let (one, other) = (Unix::new(one).unwrap(), Unix::new(other).unwrap());
        assert_eq!(one.try_write(b"ping").unwrap(), 4);
        assert_eq!(read(&other).await, 4);
        let slices = [IoSlice::new(b"po"), IoSlice::new(b"ng")];
        assert_eq!(other.try_write_vectored(&slices).unwrap(), 4);
        assert_eq!(read(&one).await, 4);
        assert!(one.room.get().is_none() && other.room.get().is_none());
        for _ in 0..2 {
            let full = loop {
                if let Err(error) = one.try_write(&[0; 1 << 16]) {
                    break error;
                }
            };
            assert_eq!(full.kind(), ErrorKind::WouldBlock);
            assert!(timeout(Duration::from_millis(1), one.writable()).await.is_err());
            let reading = async {
                loop {
                    read(&other).await;
                }
            };
            tokio::select! {
                room = one.writable() => room.unwrap(),
                () = reading => {}
            }
        }
    }
}
