//! Serves a client connection: reads requests, and writes responses and pushes.

use std::sync::Arc;

use tenure_replica::NodeInfo;

use super::{
    admission::{authorize_request, restrict_other_user},
    conn::{Conn, Stream},
    event::{FlowControl, RelayPeer, TransportEvent},
    framing::FrameReader,
    hub::{ClientGuard, Hub},
    outbox::Outbox,
    owner::PeerUser,
    peer::{linger, wait_for_death},
    proof::PeerPidfd,
    refusals::Reason,
    sender::{CLIENT_QUEUE_LIMIT, Channel, ClientSender, RELAY_QUEUE_LIMIT},
};
use crate::{
    clock,
    tls::Bearer,
    wire::{ClientFrame, ClientRequest, Dialler, Hello, NodeFrame, Reply},
};

/// Maximum unprocessed requests of one client, in KiB.
const CLIENT_FLOW_KIB: u32 = 256;

/// Serves a client until its connection closes or its process dies.
pub(crate) async fn serve(
    hub: &Arc<Hub>,
    conn: Arc<Conn>,
    mut reader: FrameReader<Stream>,
    guard: ClientGuard,
    hello: &Hello,
    owner: PeerUser,
    proof: Option<PeerPidfd>,
) {
    let client = guard.key;
    let process = hello.incarnation;
    let member = match &hello.dialler {
        Dialler::Member { id, at, .. } => {
            let presence = NodeInfo::new(at.clone(), hello.speaks);
            Some(RelayPeer { id: *id, presence })
        }
        Dialler::Node { .. } | Dialler::Client => None,
    };
    // A relay forwards its clients' requests, and has already checked their certificates.
    let bearer = conn.bearer().filter(|_| member.is_none()).cloned();
    let bound = if member.is_some() { RELAY_QUEUE_LIMIT } else { CLIENT_QUEUE_LIMIT };
    let outbox = Arc::new(Outbox::connected(bound, conn));
    let channel = Channel::Socket(outbox.clone());
    let redact_for = (owner != PeerUser::Trusted).then_some(process);
    let reads_parts = hello.reads_parts;
    let refusals = hub.refusals.clone();
    let sender = ClientSender { channel, reads_parts, redact_for, refusals };
    let connected = ConnectedClient { client, bearer, owner, sender: sender.clone() };
    hub.emit(TransportEvent::ClientUp { client, process, member, to: sender });
    let flow = FlowControl::new(CLIENT_FLOW_KIB);
    let died_at = tokio::select! {
        biased;
        () = read_requests(hub, &connected, &mut reader, &flow) => None,
        observed = wait_for_death(proof.as_ref()) => Some(observed),
        () = outbox.drive() => None,
        () = hub.closed() => None,
        () = send_founding(hub, &connected.sender), if guard.awaits_founding => None,
    };
    outbox.close();
    let died_at =
        died_at.or_else(|| proof.as_ref().filter(|pidfd| pidfd.is_dead()).map(|_| clock::wall()));
    if let Some(observed) = died_at {
        // Unread requests can be discarded, but those already passed to the driver must be
        // processed first: a process that resigns and then exits did not die as the leader.
        flow.drained().await;
        hub.emit(TransportEvent::Died { process, observed });
    }
    hub.emit(TransportEvent::ClientDown { client });
    drop((guard, reader));
    if died_at.is_none() {
        linger(hub.clone(), process, proof, flow.drained()).await;
    }
}

/// Sends the founding id as soon as the node knows it. Never returns.
pub(super) async fn send_founding(hub: &Hub, sender: &ClientSender) {
    let reply = Reply::Founding(*hub.founding.wait().await);
    sender.send(NodeFrame::Answer { number: u64::MAX, reply });
    std::future::pending::<()>().await;
}

/// The client at the other end.
struct ConnectedClient {
    client: u64,
    /// The bearer of its certificate, if that restricts its requests.
    bearer: Option<Bearer>,
    owner: PeerUser,
    sender: ClientSender,
}

impl ConnectedClient {
    fn authorize(&self, request: &mut ClientRequest) -> Result<(), String> {
        if let PeerUser::Other(owner) = self.owner
            && let Err(hint) = restrict_other_user(request)
        {
            let user =
                owner.map_or_else(|| String::from("another user"), |id| format!("user {id}"));
            return Err(format!(
                "only root and the user that runs this node may ask for this, and this is {user}; \
                 {hint} (tenure certs --help)"
            ));
        }
        self.bearer.as_ref().map_or(Ok(()), |bearer| authorize_request(bearer, request))
    }
}

async fn read_requests(
    hub: &Arc<Hub>,
    connected: &ConnectedClient,
    reader: &mut FrameReader<Stream>,
    flow: &FlowControl,
) {
    let client = connected.client;
    loop {
        match reader.next::<ClientFrame>().await {
            Ok(Some((mut frame, bytes))) => {
                if let Err(why) = connected.authorize(&mut frame.question) {
                    let reply = Reply::Denied { why };
                    connected.sender.send(NodeFrame::Answer { number: frame.number, reply });
                    continue;
                }
                let permit = flow.acquire(bytes).await;
                hub.emit(TransportEvent::ClientFrame { client, frame, hold: permit });
            }
            Ok(None) => return,
            Err(error) => {
                if let Some(reason) = Reason::from_frame_error(&error) {
                    hub.refusals.record(reason, &format!("client {client}"), &error);
                }
                return;
            }
        }
    }
}
