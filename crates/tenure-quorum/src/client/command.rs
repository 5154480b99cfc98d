//! Commands from a client's handles to its background task.

use tokio::sync::{mpsc, oneshot};

use super::{
    Client, ClientEvent,
    connection::Connected,
    embedded::EmbeddedNode,
    pending::Caller,
    watch::{Scope, Watch},
};
use crate::{transport::LocalClient, wire::ClientRequest};

/// A command for the client's task.
#[derive(Debug)]
pub(super) enum EngineCommand {
    Request(Box<ClientRequest>, Caller),
    Watch(Scope, oneshot::Sender<Watch>),
    SubscribeRaw(mpsc::Sender<ClientEvent>),
    /// A response is overdue. `is_urgent` means that a leader's lease depends on the response.
    ResponseOverdue {
        is_urgent: bool,
    },
    /// A response has arrived.
    ResponseReceived,
    /// Reconnect without the random delay that spreads out the reconnects of many clients.
    ReconnectNow,
    /// Use other nodes while this one lags.
    SetEmbeddedNode(EmbeddedNode),
    /// The in-process node was restarted.
    ReattachLocal(LocalClient, Connected),
}

impl Client {
    pub(crate) fn set_embedded_node(&self, node: EmbeddedNode) {
        let _ = self.commands.send(EngineCommand::SetEmbeddedNode(node));
    }
}
