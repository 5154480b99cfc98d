//! The client-facing side of a voter: simulated connections around the production
//! [`server::Voter`].

use core::time::Duration;
use std::collections::BTreeMap;

use tenure_core::{Incarnation, Moment};
use tenure_protocol::{
    server::{self, ClientRegistry},
    wire::{ClientFrame, ClientRequest, NodeFrame},
};
use tenure_replica::Input;

use super::voter::{PeerMessage, ReplicaEvent, Voter};
use crate::port::Context;

/// A voter reports the leader as unknown after this long without contact with a quorum.
const MAX_VIEW_AGE: Duration = Duration::from_millis(500);

/// Messages between voters and candidates.
#[derive(Debug, Clone)]
pub(crate) enum Message {
    /// Between voters.
    Peer(PeerMessage),
    /// A candidate's request on a connection.
    Request { connection_id: u64, process: Incarnation, frame: Box<ClientFrame> },
    /// A batch of frames from a voter. `batch_seq` is its sequence number on the connection.
    Frames { connection_id: u64, batch_seq: u64, frames: Vec<NodeFrame> },
    /// The connection does not exist.
    Closed(u64),
}

impl From<PeerMessage> for Message {
    fn from(peer: PeerMessage) -> Self {
        Self::Peer(peer)
    }
}

/// One candidate's connection.
#[derive(Debug, Default)]
struct Client {
    connection_id: u64,
    /// Counts the batches sent, so that the client can detect a gap.
    batches_sent: u64,
}

/// A voter and its connected candidates.
#[derive(Debug)]
pub(super) struct Service {
    pub(super) voter: Voter,
    server: server::Voter<Vec<(u64, NodeFrame)>>,
    clients: BTreeMap<usize, Client>,
    next_flush_at: Option<Moment>,
}

fn server() -> server::Voter<Vec<(u64, NodeFrame)>> {
    server::Voter::new(ClientRegistry::new(Vec::new()), MAX_VIEW_AGE)
}

impl Service {
    pub(super) fn new(voter: Voter) -> Self {
        Self { voter, server: server(), clients: BTreeMap::new(), next_flush_at: None }
    }

    pub(super) fn start(&mut self, ctx: &mut Context<Message>) {
        self.clients.clear();
        self.server = server();
        self.voter.start(ctx);
        self.flush_outputs(ctx);
    }

    pub(super) fn on_peer_message(
        &mut self,
        from: usize,
        peer: PeerMessage,
        ctx: &mut Context<Message>,
    ) {
        self.voter.on_peer_message(from, peer, ctx);
        self.flush_outputs(ctx);
    }

    pub(super) fn tick(&mut self, ctx: &mut Context<Message>) {
        self.voter.tick(ctx);
        self.flush_outputs(ctx);
    }

    /// Handles a candidate's request. A subscription opens a new connection.
    pub(super) fn on_request(
        &mut self,
        (from, connection_id, process): (usize, u64, Incarnation),
        frame: ClientFrame,
        ctx: &mut Context<Message>,
    ) {
        if let ClientRequest::Subscribe { .. } = frame.request {
            self.clients.insert(from, Client { connection_id, batches_sent: 0 });
            self.server.client_down(from as u64);
            self.server.client_up(from as u64, process, None);
        } else if self.clients.get(&from).is_none_or(|client| client.connection_id != connection_id)
        {
            // Unknown connection, for example one from before this voter restarted.
            return ctx.send(from, Message::Closed(connection_id));
        }
        let Some(replica) = &mut self.voter.replica else { return };
        if self.server.on_request(replica, from as u64, frame, Voter::with_wall_time(ctx.now)) {
            self.voter.handle(Input::Tick, ctx);
        }
        self.flush_outputs(ctx);
    }

    /// Forwards the replica's outputs, in one batch per candidate.
    fn flush_outputs(&mut self, ctx: &mut Context<Message>) {
        let Some(replica) = &self.voter.replica else { return };
        let now = Voter::with_wall_time(ctx.now);
        for output in self.voter.events.drain(..) {
            match output {
                ReplicaEvent::Response { client, number, response } => {
                    self.server.on_replica_response(
                        replica,
                        (client, number),
                        response,
                        now.moment,
                    );
                }
                ReplicaEvent::Published(changes) => self.server.published(replica, &changes, now),
                ReplicaEvent::Stopped => {}
            }
        }
        self.server.flush(replica, now.moment);
        self.next_flush_at = self.server.next_deadline(replica, now.moment);
        let mut batches = BTreeMap::<_, Vec<_>>::new();
        for (client, frame) in self.server.sink().drain(..) {
            batches.entry(usize::try_from(client).unwrap_or(usize::MAX)).or_default().push(frame);
        }
        for (to, frames) in batches {
            if let Some(Client { connection_id, batches_sent }) = self.clients.get_mut(&to) {
                *batches_sent += 1;
                ctx.send(
                    to,
                    Message::Frames {
                        connection_id: *connection_id,
                        batch_seq: *batches_sent,
                        frames,
                    },
                );
            }
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.voter.next_deadline().into_iter().chain(self.next_flush_at).min()
    }
}
