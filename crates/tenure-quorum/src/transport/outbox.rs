//! The send queue of one connection.
//!
//! If the queue is empty and the socket is writable, a message is written inline without waking a
//! task. The rest goes into a bounded queue, which the connection's task drains with vectored
//! writes when the socket becomes writable.

use std::{
    collections::VecDeque,
    future::{pending, poll_fn},
    io,
    io::IoSlice,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
};

use super::{conn::Conn, framing::Packet};

/// Maximum slices per vectored write. The kernel's limit is 1024.
const MAX_IO_SLICES: usize = 64;

/// Whether the queue is more than an eighth full, so that deferrable messages should wait.
pub(super) fn is_backlogged(queued: usize, max: usize) -> bool {
    queued > max / 8
}

/// The capacity of a queue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QueueLimit {
    pub(crate) packets: usize,
    pub(crate) bytes: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Overflow;

#[derive(Debug, Default)]
struct SendQueue {
    conn: Option<Arc<Conn>>,
    packets: VecDeque<Packet>,
    bytes: usize,
    /// Bytes of the first packet that were written.
    written: usize,
    /// Packets dropped because the queue was full.
    dropped: u64,
    /// Woken when a write would block.
    waker: Option<Waker>,
}

#[derive(Debug)]
pub(crate) struct Outbox {
    limit: QueueLimit,
    queue: Mutex<SendQueue>,
}

impl Outbox {
    /// Creates an outbox without a connection, which discards all packets.
    pub(crate) fn new(limit: QueueLimit) -> Self {
        Self { limit, queue: Mutex::default() }
    }

    pub(crate) fn connected(limit: QueueLimit, conn: Arc<Conn>) -> Self {
        let outbox = Self::new(limit);
        outbox.attach(conn);
        outbox
    }

    fn lock(&self) -> MutexGuard<'_, SendQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn attach(&self, conn: Arc<Conn>) {
        self.lock().reset(Some(conn));
    }

    pub(crate) fn detach(&self) {
        self.lock().reset(None);
    }

    pub(crate) fn is_attached(&self) -> bool {
        self.lock().conn.is_some()
    }

    pub(crate) fn is_busy(&self) -> bool {
        let queue = self.lock();
        let QueueLimit { packets, bytes } = self.limit;
        is_backlogged(queue.packets.len(), packets) || is_backlogged(queue.bytes, bytes)
    }

    /// Closes the connection; its task will notice.
    pub(crate) fn close(&self) {
        let mut queue = self.lock();
        if let Some(conn) = queue.conn.take() {
            conn.close();
        }
        queue.reset(None);
    }

    /// Queues a packet, dropping the oldest unstarted packets if the queue is full. Returns the
    /// number dropped by this call.
    pub(crate) fn push_dropping(&self, packet: Packet) -> u64 {
        let mut queue = self.lock();
        if queue.conn.is_none() {
            return 1;
        }
        let dropped_before = queue.dropped;
        while !queue.has_capacity(self.limit, &packet) {
            // Never drop the first packet, even if `written` is 0: TLS may already have taken its first
            // byte without reporting it (see `secure.rs`).
            let Some(dropped) = queue.packets.remove(1) else { break };
            queue.bytes -= dropped.wire_len();
            queue.dropped += 1;
        }
        queue.push(packet);
        queue.dropped - dropped_before
    }

    /// Queues a packet, or fails if the queue is full.
    pub(crate) fn push(&self, packet: Packet) -> Result<(), Overflow> {
        let mut queue = self.lock();
        if !queue.has_capacity(self.limit, &packet) {
            return Err(Overflow);
        }
        if queue.conn.is_some() {
            queue.push(packet);
        }
        Ok(())
    }

    /// Writes queued packets until the socket would block.
    pub(crate) fn flush(&self) {
        let mut queue = self.lock();
        let Some(conn) = queue.conn.clone() else { return };
        while !queue.packets.is_empty() {
            match queue.write_some(&conn) {
                Ok(count) => queue.advance(count),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    let waker = queue.waker.take();
                    drop(queue);
                    return waker.into_iter().for_each(Waker::wake);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => {
                    conn.close();
                    return queue.reset(None);
                }
            }
        }
    }

    /// Drains the queue whenever the socket is writable. Never returns; cancel safe.
    pub(crate) async fn drive(&self) {
        loop {
            let conn = poll_fn(|context| self.lock().poll_pending(context)).await;
            if conn.writable().await.is_err() {
                // The runtime is shutting down, or there is no free descriptor to poll with. The
                // peer will reconnect.
                self.close();
                return pending().await;
            }
            self.flush();
        }
    }
}

impl SendQueue {
    /// Clears the queue and switches to this connection.
    fn reset(&mut self, conn: Option<Arc<Conn>>) {
        *self = Self { conn, waker: self.waker.take(), ..Self::default() };
    }

    /// Returns the connection once there are packets to write.
    fn poll_pending(&mut self, context: &Context<'_>) -> Poll<Arc<Conn>> {
        match &self.conn {
            Some(conn) if !self.packets.is_empty() => Poll::Ready(conn.clone()),
            _ => {
                self.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }

    /// An empty queue accepts any packet, because a snapshot may exceed the limit.
    fn has_capacity(&self, limit: QueueLimit, packet: &Packet) -> bool {
        self.packets.is_empty()
            || (self.packets.len() < limit.packets && self.bytes + packet.wire_len() <= limit.bytes)
    }

    fn push(&mut self, packet: Packet) {
        self.bytes += packet.wire_len();
        self.packets.push_back(packet);
    }

    fn write_some(&self, conn: &Conn) -> io::Result<usize> {
        let mut slices = [IoSlice::new(&[]); MAX_IO_SLICES];
        let mut written = self.written;
        let mut count = 0;
        for (slice, packet) in slices.iter_mut().zip(&self.packets) {
            *slice = IoSlice::new(packet.remaining(written));
            (written, count) = (0, count + 1);
        }
        conn.try_write(&slices[..count])
    }

    fn advance(&mut self, mut count: usize) {
        while let Some(first) = self.packets.front() {
            let remaining = first.wire_len() - self.written;
            if count < remaining {
                self.written += count;
                return;
            }
            count -= remaining;
            self.bytes -= first.wire_len();
            self.written = 0;
            self.packets.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixStream;

    use super::*;

    /// With TLS, dropping such a packet would make the next packet lose its first byte.
    #[tokio::test]
    async fn packet_offered_to_the_socket_is_never_dropped() {
        let (stream, _other) = UnixStream::pair().unwrap();
        let conn = Arc::new(Conn::unix(stream).unwrap());
        conn.writable().await.unwrap();
        while conn.try_write(&[IoSlice::new(&[0; 4096])]).is_ok() {}
        let outbox = Outbox::connected(QueueLimit { packets: 1, bytes: 1 << 20 }, conn);
        let dropped = ["first", "second", "third"].map(|text| {
            let dropped = outbox.push_dropping(Packet::new(&text, u32::MAX).unwrap());
            outbox.flush();
            dropped
        });
        assert_eq!(dropped, [0, 0, 1]);
    }
}
