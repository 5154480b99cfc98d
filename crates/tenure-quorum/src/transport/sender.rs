//! Where the driver puts what is to be sent.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use tenure_core::{Incarnation, NodeId};
use tenure_replica::PeerFrame;
use tokio::{sync::mpsc, task::JoinHandle};

use super::{
    framing::{FrameError, Packet},
    long::{in_short, without_parts},
    outbox::{Bound, Outbox, is_much},
    refusals::{Reason, Refusals},
    veil::veil,
};
use crate::wire::{MAX_CLIENT_FRAME, MAX_PEER_FRAME, NodeFrame};

/// What may wait for a node; beyond it the oldest frames are dropped.
pub(crate) const PEER_BOUND: Bound = Bound { packets: 4096, bytes: 32 << 20 };
/// What may wait for a client; beyond it the client is dropped. One process may lead so many
/// elections that the end of another is thousands of frames for it.
pub(crate) const CLIENT_BOUND: Bound = Bound { packets: 65_536, bytes: 8 << 20 };
/// What may wait for a relay, behind which there are many such processes.
pub(crate) const MEMBER_BOUND: Bound = Bound { packets: 1 << 20, bytes: 128 << 20 };

/// The way to another node. Dropping it ends the connection and its task.
#[derive(Debug)]
pub struct Link {
    pub(crate) id: NodeId,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) task: JoinHandle<()>,
}

impl Link {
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

    /// Lets a frame wait for [`Link::flush`], so that several leave with one write. Never blocks
    /// and never fails: without a connection, or with too much waiting, frames are lost, which Raft
    /// allows.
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
            Err(error) => tracing::error!(peer = %self.id, "a frame cannot be sent: {error}"),
        }
    }

    /// Writes what waits, as far as the socket takes it now; the rest follows by itself.
    pub fn flush(&self) {
        self.outbox.flush();
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
        self.outbox.close();
    }
}

/// A frame for many clients, encoded once, when the first of them needs it.
#[derive(Debug, Clone)]
pub struct Broadcast {
    shared: Arc<(NodeFrame, OnceLock<Option<Packet>>)>,
}

impl Broadcast {
    /// Prepares a frame for many clients.
    #[must_use]
    pub fn new(frame: NodeFrame) -> Self {
        Self { shared: Arc::new((frame, OnceLock::new())) }
    }

    fn packet(&self) -> Option<Packet> {
        self.shared.1.get_or_init(|| packet(&self.shared.0)).clone()
    }
}

/// Nothing longer than the bound is sent. Whoever waits for it is told why.
fn packet(frame: &NodeFrame) -> Option<Packet> {
    let shorter = match Packet::new(frame, MAX_CLIENT_FRAME) {
        Ok(packet) => return Some(packet),
        Err(FrameError::Oversized { length, max }) => in_short(frame, length, max),
        Err(_) => None,
    };
    let packet = shorter.and_then(|frame| Packet::new(&frame, MAX_CLIENT_FRAME).ok());
    if packet.is_none() {
        tracing::error!("a frame to a client cannot be sent");
    }
    packet
}

/// The way to one client, cheap to clone. A client that does not read is dropped.
#[derive(Debug, Clone)]
pub struct ClientSender {
    pub(crate) way: Channel,
    /// Whether the client can put the parts of a long answer together.
    pub(crate) reads_parts: bool,
    /// Set for a process of another user: it is not told the sessions of others.
    pub(crate) veiled_for: Option<Incarnation>,
    pub(crate) refusals: Refusals,
}

#[derive(Debug, Clone)]
pub(crate) enum Channel {
    /// Over a socket.
    Socket(Arc<Outbox>),
    /// In this process; none once it was closed.
    Here(Arc<Mutex<Option<mpsc::Sender<NodeFrame>>>>),
}

impl ClientSender {
    /// Sends a frame, within this call when the socket takes it. Never blocks. A client with
    /// more than 65536 frames or 8 MiB waiting is disconnected.
    pub fn send(&self, frame: NodeFrame) {
        self.queue(frame);
        self.flush();
    }

    /// Lets a frame wait for [`ClientSender::flush`].
    pub fn queue(&self, frame: NodeFrame) {
        let frame = match self.veiled_for {
            Some(process) => veil(frame, process),
            None => frame,
        };
        let frame = if self.reads_parts { frame } else { without_parts(frame) };
        match &self.way {
            Channel::Socket(outbox) => {
                if let Some(packet) = packet(&frame) {
                    self.put(outbox, packet);
                }
            }
            Channel::Here(channel) => self.hand_over(channel, frame),
        }
    }

    /// Lets a shared frame wait for [`ClientSender::flush`].
    pub fn push(&self, frame: &Broadcast) {
        if self.veiled_for.is_some() {
            return self.queue(frame.shared.0.clone());
        }
        match &self.way {
            Channel::Socket(outbox) => {
                if let Some(packet) = frame.packet() {
                    self.put(outbox, packet);
                }
            }
            Channel::Here(channel) => self.hand_over(channel, frame.shared.0.clone()),
        }
    }

    /// Writes what waits, as far as the socket takes it now; the rest follows by itself.
    pub fn flush(&self) {
        if let Channel::Socket(outbox) = &self.way {
            outbox.flush();
        }
    }

    /// Whether much waits for the client already: news that can wait should.
    pub(crate) fn is_busy(&self) -> bool {
        match &self.way {
            Channel::Socket(outbox) => outbox.is_busy(),
            Channel::Here(channel) => {
                let channel = channel.lock().unwrap_or_else(PoisonError::into_inner);
                channel.as_ref().is_some_and(|sender| {
                    let most = sender.max_capacity();
                    is_much(most - sender.capacity(), most)
                })
            }
        }
    }

    /// Ends the connection; [`super::TransportEvent::ClientDown`] follows.
    pub fn close(&self) {
        match &self.way {
            Channel::Socket(outbox) => outbox.close(),
            Channel::Here(channel) => {
                *channel.lock().unwrap_or_else(PoisonError::into_inner) = None;
            }
        }
    }

    fn put(&self, outbox: &Outbox, packet: Packet) {
        if outbox.push(packet).is_err() {
            outbox.close();
            self.too_slow();
        }
    }

    fn hand_over(&self, channel: &Mutex<Option<mpsc::Sender<NodeFrame>>>, frame: NodeFrame) {
        let mut channel = channel.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(sender) = channel.as_ref() else { return };
        if let Err(mpsc::error::TrySendError::Full(_)) = sender.try_send(frame) {
            *channel = None;
            self.too_slow();
        }
    }

    fn too_slow(&self) {
        self.refusals.note(Reason::SlowClient, "a client", &"it does not read what it is sent");
    }
}
