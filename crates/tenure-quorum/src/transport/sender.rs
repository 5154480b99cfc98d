//! The driver's handles for sending to nodes and clients.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use tenure_core::{Incarnation, NodeId};
use tenure_replica::PeerFrame;
use tokio::{sync::mpsc, task::JoinHandle};

use super::{
    audit::PendingActions,
    framing::{FrameError, Packet},
    outbox::{Outbox, QueueLimit, is_backlogged},
    oversized::{fallback_frame, without_parts},
    redact::redact,
    refusals::{Reason, RefusalCounters},
};
use crate::wire::{MAX_CLIENT_FRAME, MAX_PEER_FRAME, NodeFrame};

/// Queue limit for a node; beyond it the oldest frames are dropped.
pub(crate) const PEER_QUEUE_LIMIT: QueueLimit = QueueLimit { packets: 4096, bytes: 32 << 20 };
/// Queue limit for a client; beyond it the client is disconnected. A process may be in so many
/// elections that another process's exit sends it thousands of frames.
pub(crate) const CLIENT_QUEUE_LIMIT: QueueLimit = QueueLimit { packets: 65_536, bytes: 8 << 20 };
/// Queue limit for a relay, which serves many such processes.
pub(crate) const RELAY_QUEUE_LIMIT: QueueLimit = QueueLimit { packets: 1 << 20, bytes: 128 << 20 };

/// Sends to another node. Dropping it closes the connection and stops its task.
#[derive(Debug)]
pub struct PeerLink {
    pub(crate) id: NodeId,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) task: JoinHandle<()>,
}

impl PeerLink {
    /// The node at the other end.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Whether there is a connection to send on.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.outbox.is_attached()
    }

    /// Queues a frame until [`PeerLink::flush`], so that several share one write. Never blocks or
    /// fails: frames are dropped if there is no connection or the queue is full, which Raft
    /// tolerates.
    pub fn push(&self, frame: &PeerFrame) {
        if !self.is_up() {
            return;
        }
        match Packet::new(frame, MAX_PEER_FRAME) {
            Ok(packet) => {
                let dropped = self.outbox.push_dropping(packet);
                if dropped > 0 {
                    tracing::debug!(peer = %self.id, dropped, "the link is full: frames dropped");
                }
            }
            Err(error) => tracing::error!(peer = %self.id, "cannot send a frame: {error}"),
        }
    }

    /// Writes queued frames until the socket would block; the rest is sent in the background.
    pub fn flush(&self) {
        self.outbox.flush();
    }
}

impl Drop for PeerLink {
    fn drop(&mut self) {
        self.task.abort();
        self.outbox.close();
    }
}

/// A frame for many clients, encoded once on first use.
#[derive(Debug, Clone)]
pub struct BroadcastFrame {
    shared: Arc<(NodeFrame, OnceLock<Option<Packet>>)>,
}

impl BroadcastFrame {
    /// Prepares a frame for many clients.
    #[must_use]
    pub fn new(frame: NodeFrame) -> Self {
        Self { shared: Arc::new((frame, OnceLock::new())) }
    }

    fn packet(&self) -> Option<Packet> {
        self.shared.1.get_or_init(|| encode_frame(&self.shared.0)).clone()
    }
}

/// Encodes a frame. An oversized one is replaced by a fallback, so that a waiting client learns
/// why.
fn encode_frame(frame: &NodeFrame) -> Option<Packet> {
    let fallback = match Packet::new(frame, MAX_CLIENT_FRAME) {
        Ok(packet) => return Some(packet),
        Err(FrameError::Oversized { length, max }) => fallback_frame(frame, length, max),
        Err(_) => None,
    };
    let packet = fallback.and_then(|frame| Packet::new(&frame, MAX_CLIENT_FRAME).ok());
    if packet.is_none() {
        tracing::error!("cannot send a frame to a client");
    }
    packet
}

/// Sends to one client. Cheap to clone. A client that does not read is disconnected.
#[derive(Debug, Clone)]
pub struct ClientSender {
    pub(crate) channel: Channel,
    /// Whether the client can reassemble a response sent in parts.
    pub(crate) reads_parts: bool,
    /// Set for another user's process, which must not see other processes' sessions.
    pub(crate) redact_for: Option<Incarnation>,
    pub(crate) refusals: RefusalCounters,
    pub(crate) actions: PendingActions,
}

#[derive(Debug, Clone)]
pub(crate) enum Channel {
    /// Over a socket.
    Socket(Arc<Outbox>),
    /// In this process; `None` once closed.
    InProcess(Arc<Mutex<Option<mpsc::Sender<NodeFrame>>>>),
}

impl ClientSender {
    /// Sends a frame, inline if the socket is writable. Never blocks. A client with more than 65536
    /// frames or 8 MiB queued is disconnected.
    pub fn send(&self, frame: NodeFrame) {
        self.queue(frame);
        self.flush();
    }

    /// Queues a frame until [`ClientSender::flush`].
    pub fn queue(&self, frame: NodeFrame) {
        self.actions.on_response(&frame);
        let frame = match self.redact_for {
            Some(process) => redact(frame, process),
            None => frame,
        };
        let frame = if self.reads_parts { frame } else { without_parts(frame) };
        match &self.channel {
            Channel::Socket(outbox) => {
                if let Some(packet) = encode_frame(&frame) {
                    self.enqueue(outbox, packet);
                }
            }
            Channel::InProcess(channel) => self.send_in_process(channel, frame),
        }
    }

    /// Queues a shared frame until [`ClientSender::flush`].
    pub fn push(&self, frame: &BroadcastFrame) {
        if self.redact_for.is_some() {
            return self.queue(frame.shared.0.clone());
        }
        match &self.channel {
            Channel::Socket(outbox) => {
                if let Some(packet) = frame.packet() {
                    self.enqueue(outbox, packet);
                }
            }
            Channel::InProcess(channel) => self.send_in_process(channel, frame.shared.0.clone()),
        }
    }

    /// Writes queued frames until the socket would block; the rest is sent in the background.
    pub fn flush(&self) {
        if let Channel::Socket(outbox) = &self.channel {
            outbox.flush();
        }
    }

    /// Whether the client's queue is backlogged, so that deferrable updates should wait.
    pub(crate) fn is_busy(&self) -> bool {
        match &self.channel {
            Channel::Socket(outbox) => outbox.is_busy(),
            Channel::InProcess(channel) => {
                let channel = channel.lock().unwrap_or_else(PoisonError::into_inner);
                channel.as_ref().is_some_and(|sender| {
                    let max = sender.max_capacity();
                    is_backlogged(max - sender.capacity(), max)
                })
            }
        }
    }

    /// Closes the connection; [`super::TransportEvent::ClientDown`] follows.
    pub fn close(&self) {
        match &self.channel {
            Channel::Socket(outbox) => outbox.close(),
            Channel::InProcess(channel) => {
                *channel.lock().unwrap_or_else(PoisonError::into_inner) = None;
            }
        }
    }

    fn enqueue(&self, outbox: &Outbox, packet: Packet) {
        if outbox.push(packet).is_err() {
            outbox.close();
            self.record_slow_client();
        }
    }

    fn send_in_process(&self, channel: &Mutex<Option<mpsc::Sender<NodeFrame>>>, frame: NodeFrame) {
        let mut channel = channel.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(sender) = channel.as_ref() else { return };
        if let Err(mpsc::error::TrySendError::Full(_)) = sender.try_send(frame) {
            *channel = None;
            self.record_slow_client();
        }
    }

    fn record_slow_client(&self) {
        self.refusals.record(Reason::SlowClient, "a client", &"it is not reading its responses");
    }
}
