//! In-process clients, which exchange the same frames as network clients, but over channels.

use std::{
    pin::pin,
    sync::{Arc, Mutex},
};

use tenure_core::Incarnation;
use tokio::sync::mpsc;

use super::{
    LocalClient,
    audit::PendingActions,
    client_conn::send_founding_id,
    event::{FlowControl, TransportEvent},
    sender::{CLIENT_QUEUE_LIMIT, Channel, ClientSender},
    shared::TransportShared,
};
use crate::wire::{ClientFrame, NodeFrame};

/// Capacity of the request channel.
const REQUEST_QUEUE_LEN: usize = 1024;

/// The node's end of an in-process connection, for [`super::Transport::attach`].
#[derive(Debug)]
pub struct LocalNodeEnd {
    process: Incarnation,
    requests: mpsc::Receiver<ClientFrame>,
    frames: mpsc::Sender<NodeFrame>,
}

/// Creates a connection between a client and a node in one process. `process` is the client's
/// incarnation. If it is also the node's, other nodes that detect the node's death close the
/// client's sessions.
#[must_use]
pub fn local_pair(process: Incarnation) -> (LocalClient, LocalNodeEnd) {
    let (requests, requests_rx) = mpsc::channel(REQUEST_QUEUE_LEN);
    let (frames, frames_rx) = mpsc::channel(CLIENT_QUEUE_LIMIT.packets);
    let client = LocalClient { process, requests, frames: frames_rx };
    (client, LocalNodeEnd { process, requests: requests_rx, frames })
}

/// Forwards a client's requests to the driver until the connection closes.
pub(crate) async fn serve(shared: Arc<TransportShared>, node_end: LocalNodeEnd) {
    let LocalNodeEnd { process, mut requests, frames } = node_end;
    let client = shared.next_key();
    let channel = Channel::InProcess(Arc::new(Mutex::new(Some(frames))));
    let refusals = shared.refusals.clone();
    let reads_parts = true;
    let redact_for = None;
    let actions = PendingActions::default();
    let sender = ClientSender { channel, reads_parts, redact_for, refusals, actions };
    shared.emit(TransportEvent::ClientUp { client, process, member: None, to: sender.clone() });
    let mut founding_id_task = pin!(send_founding_id(&shared, &sender));
    let flow = FlowControl::new(u32::try_from(REQUEST_QUEUE_LEN).unwrap_or(u32::MAX));
    loop {
        let frame = tokio::select! {
            frame = requests.recv() => frame,
            () = shared.closed() => None,
            () = &mut founding_id_task => None,
        };
        let Some(frame) = frame else { break };
        let permit = flow.acquire(0).await;
        shared.emit(TransportEvent::ClientFrame { client, frame, permit });
    }
    shared.emit(TransportEvent::ClientDown { client });
}
