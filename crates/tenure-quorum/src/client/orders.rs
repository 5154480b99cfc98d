//! What the handles of a client tell its task.

use tokio::sync::{mpsc, oneshot};

use super::{
    ClientEvent,
    line::Connected,
    pending::Caller,
    watch::{Scope, Watch},
};
use crate::{transport::LocalClient, wire::Question};

/// From the handles of a client to its task.
#[derive(Debug)]
pub(super) enum Order {
    Ask(Box<Question>, Caller),
    Watch(Scope, oneshot::Sender<Watch>),
    SubscribeRaw(mpsc::Sender<ClientEvent>),
    /// An answer is late; a leadership depends on it if the client `hurries`.
    Late {
        hurries: bool,
    },
    /// An answer has come.
    Answered,
    /// The client has lost its node, and cannot wait for its turn.
    Hurry,
    /// The node in this process serves again.
    Home(LocalClient, Connected),
}
