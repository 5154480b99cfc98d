//! Serves a client connection: reads requests, and writes responses and pushes.

use std::sync::Arc;

use tenure_replica::NodeInfo;

use super::{
    admission::{authorize_request, refuse_other_user},
    audit::PendingActions,
    conn::{Conn, Stream},
    event::{FlowControl, RelayPeer, TransportEvent},
    framing::FrameReader,
    outbox::Outbox,
    owner::PeerUser,
    peer::{wait_for_death, watch_pidfd_after_close},
    proof::PeerPidfd,
    refusals::Reason,
    sender::{CLIENT_QUEUE_LIMIT, Channel, ClientSender, RELAY_QUEUE_LIMIT},
    shared::{ClientGuard, TransportShared},
};
use crate::{
    clock,
    tls::CertIdentity,
    wire::{ClientFrame, ClientRequest, DiallerKind, Hello, NodeFrame, Reply},
};

/// Maximum unprocessed requests of one client, in KiB.
const CLIENT_FLOW_KIB: u32 = 256;

/// Serves a client until its connection closes or its process dies.
///
/// A death and the close that it causes can be noticed in either order. So the pidfd is checked three times:
/// while the connection is open, when it closes, and for a while afterwards.
pub(crate) async fn serve(
    shared: &Arc<TransportShared>,
    conn: Arc<Conn>,
    mut reader: FrameReader<Stream>,
    guard: ClientGuard,
    hello: &Hello,
    peer_user: PeerUser,
    peer_pidfd: Option<PeerPidfd>,
) {
    let client = guard.key;
    let process = hello.incarnation;
    let relay = match &hello.dialler {
        DiallerKind::Member { id, at, .. } => {
            let node_info = NodeInfo::new(at.clone(), hello.versions);
            Some(RelayPeer { id: *id, presence: node_info })
        }
        DiallerKind::Node { .. } | DiallerKind::Client => None,
    };
    // A relay forwards its clients' requests, and has already checked and logged them.
    let cert_identity = conn.cert_identity().filter(|_| relay.is_none()).cloned();
    let caller = relay.is_none().then(|| conn.clone());
    let queue_limit = if relay.is_some() { RELAY_QUEUE_LIMIT } else { CLIENT_QUEUE_LIMIT };
    let outbox = Arc::new(Outbox::connected(queue_limit, conn));
    let channel = Channel::Socket(outbox.clone());
    let redact_for = (peer_user != PeerUser::Trusted).then_some(process);
    let reads_parts = hello.reads_parts;
    let refusals = shared.refusals.clone();
    let actions = PendingActions::default();
    let sender = ClientSender { channel, reads_parts, redact_for, refusals, actions };
    let connected =
        ConnectedClient { client, caller, cert_identity, peer_user, sender: sender.clone() };
    shared.emit(TransportEvent::ClientUp { client, process, member: relay, to: sender });
    let flow = FlowControl::new(CLIENT_FLOW_KIB);
    let died_at = tokio::select! {
        biased;
        () = read_requests(shared, &connected, &mut reader, &flow) => None,
        observed_at = wait_for_death(peer_pidfd.as_ref()) => Some(observed_at),
        () = outbox.drive() => None,
        () = shared.closed() => None,
        () = send_founding_id(shared, &connected.sender), if guard.awaits_founding_id => None,
    };
    outbox.close();
    let died_at = died_at.or_else(|| {
        peer_pidfd.as_ref().filter(|pidfd| pidfd.is_dead()).map(|_| clock::wall_time())
    });
    if let Some(observed_at) = died_at {
        // Unread requests can be discarded, but those already passed to the driver must be
        // processed first: a process that resigns and then exits did not die as the leader.
        flow.drained().await;
        shared.emit(TransportEvent::Died { process, observed: observed_at });
    }
    shared.emit(TransportEvent::ClientDown { client });
    drop((guard, reader));
    if died_at.is_none() {
        watch_pidfd_after_close(shared.clone(), process, peer_pidfd, flow.drained()).await;
    }
}

/// Sends the cluster's founding id (the random id that it got when it was founded) as soon as the
/// node knows it. Never returns.
pub(super) async fn send_founding_id(shared: &TransportShared, sender: &ClientSender) {
    let reply = Reply::Founding(*shared.founding_id.wait().await);
    sender.send(NodeFrame::Answer { number: u64::MAX, reply });
    std::future::pending::<()>().await;
}

struct ConnectedClient {
    client: u64,
    /// Identifies the caller in the audit log. `None` for a relay, which logs its own callers.
    caller: Option<Arc<Conn>>,
    /// The identity in the client's certificate, if that restricts its requests.
    cert_identity: Option<CertIdentity>,
    peer_user: PeerUser,
    sender: ClientSender,
}

impl ConnectedClient {
    /// The response to a request that this client may not send.
    fn refusal(&self, request: &ClientRequest) -> Option<Reply> {
        if let PeerUser::Other(uid) = self.peer_user {
            return refuse_other_user(request, uid);
        }
        let why = authorize_request(self.cert_identity.as_ref()?, request).err()?;
        Some(Reply::Denied { why })
    }
}

async fn read_requests(
    shared: &Arc<TransportShared>,
    connected: &ConnectedClient,
    reader: &mut FrameReader<Stream>,
    flow: &FlowControl,
) {
    let client = connected.client;
    loop {
        match reader.next::<ClientFrame>().await {
            Ok(Some((frame, bytes))) => {
                if let Some(reply) = connected.refusal(&frame.request) {
                    connected.sender.send(NodeFrame::Answer { number: frame.number, reply });
                    continue;
                }
                if let Some(conn) = &connected.caller {
                    connected.sender.actions.on_request(&frame, conn);
                }
                let permit = flow.acquire(bytes).await;
                shared.emit(TransportEvent::ClientFrame { client, frame, permit });
            }
            Ok(None) => return,
            Err(error) => {
                if let Some(reason) = Reason::from_frame_error(&error) {
                    shared.refusals.record(reason, &format!("client {client}"), &error);
                }
                return;
            }
        }
    }
}
