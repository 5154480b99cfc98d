//! A connection of a client: questions in, answers and pushes out.

use std::sync::Arc;

use tenure_replica::Presence;

use super::{
    admission::{check_question, confine},
    conn::{Conn, Stream},
    event::{Flow, MemberEnd, TransportEvent},
    framing::FrameReader,
    hub::{Hub, PresentClient},
    outbox::Outbox,
    owner::Owner,
    peer::{death, linger},
    proof::Proof,
    refusals::Reason,
    sender::{CLIENT_BOUND, Channel, ClientSender, MEMBER_BOUND},
};
use crate::{
    clock,
    tls::Bearer,
    wire::{ClientFrame, Dialler, Hello, NodeFrame, Question, Reply},
};

/// Questions of one client that the driver may have before it, in KiB.
const CLIENT_FLOW_KIB: u32 = 256;

/// Serves a client until its connection ends or its process dies.
pub(crate) async fn serve(
    hub: &Arc<Hub>,
    conn: Arc<Conn>,
    mut reader: FrameReader<Stream>,
    present: PresentClient,
    hello: &Hello,
    owner: Owner,
    proof: Option<Proof>,
) {
    let (client, process) = (present.key, hello.incarnation);
    let member = match &hello.dialler {
        Dialler::Member { id, at, .. } => {
            let presence = Presence::new(at.clone(), hello.speaks);
            Some(MemberEnd { id: *id, presence })
        }
        Dialler::Node { .. } | Dialler::Client => None,
    };
    // A relay passes on what others wish; it has looked at their certificates itself.
    let bearer = conn.bearer().filter(|_| member.is_none()).cloned();
    let bound = if member.is_some() { MEMBER_BOUND } else { CLIENT_BOUND };
    let outbox = Arc::new(Outbox::connected(bound, conn));
    let way = Channel::Socket(outbox.clone());
    let veiled_for = (owner != Owner::Trusted).then_some(process);
    let (reads_parts, refusals) = (hello.reads_parts, hub.refusals.clone());
    let to = ClientSender { way, reads_parts, veiled_for, refusals };
    let guest = Guest { client, bearer, owner, to: to.clone() };
    hub.tell(TransportEvent::ClientUp { client, process, member, to });
    let flow = Flow::new(CLIENT_FLOW_KIB);
    let dead = tokio::select! {
        biased;
        () = receive(hub, &guest, &mut reader, &flow) => None,
        observed = death(proof.as_ref()) => Some(observed),
        () = outbox.drive() => None,
        () = hub.closed() => None,
        () = send_founding(hub, &guest.to), if present.awaits_founding => None,
    };
    outbox.close();
    let dead = dead.or_else(|| proof.as_ref().filter(|it| it.is_dead()).map(|_| clock::wall()));
    if let Some(observed) = dead {
        // What the process may have asked with its last breath does not matter any more. What the
        // driver was told does: a process that resigns and ends did not die as the leader.
        flow.settled().await;
        hub.tell(TransportEvent::Died { process, observed });
    }
    hub.tell(TransportEvent::ClientDown { client });
    drop((present, reader));
    if dead.is_none() {
        linger(hub.clone(), process, proof, flow.settled()).await;
    }
}

/// Sends the founding id as soon as the node knows it. Never returns.
pub(super) async fn send_founding(hub: &Hub, to: &ClientSender) {
    let reply = Reply::Founding(*hub.founding.wait().await);
    to.send(NodeFrame::Answer { number: u64::MAX, reply });
    std::future::pending::<()>().await;
}

/// The client at the other end.
struct Guest {
    client: u64,
    /// The bearer of its certificate, when that limits what it may ask.
    bearer: Option<Bearer>,
    owner: Owner,
    to: ClientSender,
}

impl Guest {
    fn check(&self, question: &mut Question) -> Result<(), String> {
        if let Owner::Other(owner) = self.owner
            && let Err(instead) = confine(question)
        {
            let who = owner.map_or_else(|| String::from("another user"), |id| format!("user {id}"));
            return Err(format!(
                "only root and the user that runs this node may ask for this, and this is {who}; \
                 {instead} (tenure certs --help)"
            ));
        }
        self.bearer.as_ref().map_or(Ok(()), |bearer| check_question(bearer, question))
    }
}

async fn receive(hub: &Arc<Hub>, guest: &Guest, reader: &mut FrameReader<Stream>, flow: &Flow) {
    let client = guest.client;
    loop {
        match reader.next::<ClientFrame>().await {
            Ok(Some((mut frame, bytes))) => {
                if let Err(why) = guest.check(&mut frame.question) {
                    let reply = Reply::Denied { why };
                    guest.to.send(NodeFrame::Answer { number: frame.number, reply });
                    continue;
                }
                let hold = flow.room_for(bytes).await;
                hub.tell(TransportEvent::ClientFrame { client, frame, hold });
            }
            Ok(None) => return,
            Err(error) => {
                if let Some(reason) = Reason::of(&error) {
                    hub.refusals.note(reason, &format!("client {client}"), &error);
                }
                return;
            }
        }
    }
}
