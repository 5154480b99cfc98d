//! The frame-level interface of [`Client`], for callers that do their own retries.

use std::time::Duration;

use tokio::sync::mpsc;

use super::command::EngineCommand;
use super::connection::RequestSender;
use super::frame_numbers::FIRST_INTERNAL_NUMBER;
use super::{Client, ClientError, ClientEvent};
use crate::wire::{ClientFrame, ClientRequest};

const RAW_EVENT_CAPACITY: usize = 65_536;

impl Client {
    /// Sends a frame to the connected node, immediately if the socket is writable. Never blocks or
    /// retries. The response arrives through [`Client::subscribe_raw`]. The frame number must be
    /// below 2^63.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`] while disconnected; [`ClientError::Busy`] if the send queue is
    /// full; [`ClientError::Refused`] for an invalid number or length, or a request that an older
    /// node cannot decode. In all cases nothing was sent.
    pub fn post(&self, frame: ClientFrame) -> Result<(), ClientError> {
        self.sender_for(&frame)?.send(frame)
    }

    /// Like [`Client::post`], but buffers the frame until [`Client::flush`], to batch writes.
    pub(crate) fn queue(&self, frame: ClientFrame) -> Result<(), ClientError> {
        self.sender_for(&frame)?.queue(frame)
    }

    /// Sends the buffered frames.
    pub(crate) fn flush(&self) {
        let sender = self.shared.current().sender.clone();
        if let Some(sender) = sender {
            sender.flush();
        }
    }

    /// Validates a frame and returns the current connection's sender.
    fn sender_for(&self, frame: &ClientFrame) -> Result<RequestSender, ClientError> {
        if frame.number >= FIRST_INTERNAL_NUMBER {
            let reason = String::from("numbers of posted frames must be below 2^63");
            return Err(ClientError::Refused { why: reason });
        }
        let (sender, supports_unsubscribe) = {
            let current = self.shared.current();
            (current.sender.clone(), current.supports_unsubscribe)
        };
        match sender {
            // An older node would close the connection.
            Some(_)
                if !supports_unsubscribe
                    && matches!(frame.request, ClientRequest::Unsubscribe { .. }) =>
            {
                let reason = String::from("this node is too old to support unsubscribing");
                Err(ClientError::Refused { why: reason })
            }
            Some(sender) => Ok(sender),
            None => Err(ClientError::Unreachable { within: Duration::ZERO, why: self.why_lost() }),
        }
    }

    /// Reports that a response is overdue, or that one has arrived. While one is overdue, the client
    /// tries other nodes and moves to the first that has a quorum; see [`tenure_protocol::finder`].
    pub fn set_late(&self, is_late: bool) {
        let command = if is_late {
            EngineCommand::ResponseOverdue { is_urgent: true }
        } else {
            EngineCommand::ResponseReceived
        };
        let _ = self.commands.send(command);
    }

    /// Like [`Client::set_late`], for a response that no leadership depends on. If the node has
    /// many clients, their failovers are staggered.
    pub fn set_late_in_calm(&self) {
        let _ = self.commands.send(EngineCommand::ResponseOverdue { is_urgent: false });
    }

    /// While disconnected, dials the next node immediately instead of waiting for the stagger
    /// delay.
    pub(crate) fn reconnect_now(&self) {
        let _ = self.commands.send(EngineCommand::ReconnectNow);
    }

    /// Subscribes to connection events, starting with [`ClientEvent::Connected`] if a socket is
    /// connected. A subscriber that falls more than 65536 events behind is dropped: its channel
    /// closes, and it must subscribe again.
    #[must_use]
    pub fn subscribe_raw(&self) -> mpsc::Receiver<ClientEvent> {
        let (sender, events) = mpsc::channel(RAW_EVENT_CAPACITY);
        // If the task has exited, the channel closes.
        let _ = self.commands.send(EngineCommand::SubscribeRaw(sender));
        events
    }
}
