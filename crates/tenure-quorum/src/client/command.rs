//! Commands from a client's handles to its background task.

use tokio::sync::{mpsc, oneshot};

use super::{
    ClientEvent,
    connection::Connected,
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
    /// A response is overdue. It is urgent if a leadership depends on it.
    Late {
        is_urgent: bool,
    },
    /// A response has arrived.
    Responded,
    /// Reconnect without the stagger delay.
    ReconnectNow,
    /// The in-process node was restarted.
    ReattachLocal(LocalClient, Connected),
}
