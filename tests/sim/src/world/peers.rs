//! Connections between nodes: each node sends on the connection that it dialled, and receives on
//! the connections that it accepted.

use std::collections::BTreeSet;

use tenure_core::{
    NodeId,
    ledger::{Members, Role},
};
use tenure_replica::Input;

use super::{MS, Node, World, net::CloseMode};
use crate::{
    event::{Actor, ActorInput, Event},
    mutant::Mutant,
};

/// The state of this node's connections to one peer.
#[derive(Debug, Default)]
pub(crate) struct Peer {
    pub(crate) outbound: Option<u64>,
    pub(crate) inbound: BTreeSet<u64>,
    /// The peer dialled this node, and is connected.
    has_dialled: bool,
    is_dialling: bool,
    failures: u32,
}

impl Peer {
    /// Describes whether there is an outbound connection, and how many inbound ones.
    pub(crate) fn describe(&self, id: NodeId) -> String {
        format!("{id}(out: {}, in: {})", self.outbound.is_some(), self.inbound.len())
    }

    fn is_connected(&self) -> bool {
        self.outbound.is_some() || !self.inbound.is_empty()
    }
}

/// An unknown id may belong to a member added while this node was down, so it is accepted. An id
/// that was already assigned but is not a member was removed.
fn was_removed(members: &Members, id: NodeId) -> bool {
    members.get(id).is_none() && id < members.next_id()
}

impl Node {
    /// Whether this node keeps a connection to the node `id`.
    fn should_connect(&self, id: NodeId) -> bool {
        let peer = self.peers.get(&id);
        match &self.members {
            Some(members) if members.iter().len() > 0 => {
                let is_voter = |id: NodeId| members.get(id).is_some_and(|m| m.role == Role::Voter);
                let is_needed = is_voter(self.id)
                    || is_voter(id)
                    || peer.is_some_and(|state| state.has_dialled);
                // The peer joined while this node was away, and has dialled this node.
                let is_new_member = id >= members.next_id() && peer.is_some();
                is_new_member || (members.get(id).is_some() && is_needed)
            }
            // Before it has a member list: the seed peers, and any node that has dialled this node.
            _ => self.seed_peers.contains(&id) || peer.is_some(),
        }
    }
}

impl World {
    pub(crate) fn node_with(&self, id: NodeId) -> Option<usize> {
        // Only a mutant can reuse an id for a later node.
        self.nodes.iter().rposition(|node| node.id == id)
    }

    /// Opens and closes peer connections to match the current membership.
    pub(crate) fn sync_peers(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let Some(replica) = &node.replica else { return };
        let members = replica.ledger().members();
        if node.members.as_ref() == Some(members) {
            return;
        }
        node.members = Some(members.clone());
        let others = members.iter().map(|(id, _)| id).filter(|id| *id != node.id);
        let known = others.chain(node.seed_peers.iter().chain(node.peers.keys()).copied());
        let wanted_peers: BTreeSet<NodeId> = known.filter(|id| node.should_connect(*id)).collect();
        // Also close inbound connections from removed nodes.
        let removed = node.peers.iter().filter(|(id, _)| was_removed(members, **id));
        let removed_conns: Vec<u64> =
            removed.flat_map(|(_, peer)| peer.inbound.iter().copied()).collect();
        let unwanted_conns: Vec<u64> = node
            .peers
            .iter_mut()
            .filter(|(id, _)| !wanted_peers.contains(id))
            .filter_map(|(_, peer)| peer.outbound.take())
            .collect();
        for conn in unwanted_conns {
            self.close(Actor::Node(index), conn, CloseMode::Graceful);
        }
        for conn in removed_conns {
            let actor = Actor::Node(index);
            let generation = self.nodes[index].generation;
            self.close(actor, conn, CloseMode::Graceful);
            self.schedule(0, Event::deliver(actor, generation, ActorInput::Disconnected { conn }));
        }
        for id in wanted_peers {
            let peer = self.nodes[index].peers.entry(id).or_default();
            if peer.outbound.is_none() && !peer.is_dialling {
                peer.is_dialling = true;
                self.dial_after(index, id, 0);
            }
        }
    }

    fn dial_after(&mut self, index: usize, peer: NodeId, delay: u64) {
        let remote =
            self.node_with(peer).map_or(self.nodes[index].host, |remote| self.nodes[remote].host);
        let delay = delay + self.round_trip(self.nodes[index].host, remote);
        let actor = Actor::Node(index);
        let generation = self.nodes[index].generation;
        self.schedule(delay, Event::deliver(actor, generation, ActorInput::Dial(peer)));
    }

    /// Completes a connection attempt.
    pub(crate) fn dial(&mut self, index: usize, id: NodeId) {
        let is_wanted = self.nodes[index].should_connect(id);
        let Some(peer) = self.nodes[index].peers.get_mut(&id) else { return };
        if !is_wanted || peer.outbound.is_some() {
            peer.is_dialling = false;
            return;
        }
        let remote = self.node_with(id);
        let local_host = self.nodes[index].host;
        let remote_host = remote.map_or(self.nodes[index].host, |remote| self.nodes[remote].host);
        let unreachable = self.net.is_blocked(local_host, remote_host)
            || self.net.is_blocked(remote_host, local_host)
            || self.net.hosts[remote_host].is_down
            || remote.is_some_and(|remote| self.is_paused(Actor::Node(remote)));
        let listener = remote.filter(|remote| !unreachable && self.is_up(Actor::Node(*remote)));
        if let Some(remote) = listener {
            if self.rejects_as_removed(remote, index) {
                // The peer rejects this node as removed, so it stops.
                let reason = tenure_replica::StopReason::Removed(self.nodes[index].name.clone());
                self.nodes[index].stop_reason = Some(reason.to_string());
                return;
            }
            self.connect(super::net::ConnKind::Peers, Actor::Node(index), Actor::Node(remote));
            return;
        }
        self.trace.line(self.now, || {
            format!("n{} cannot connect to {id} (timeout: {unreachable})", index + 1)
        });
        let Some(peer) = self.nodes[index].peers.get_mut(&id) else { return };
        peer.failures += 1;
        let backoff = (10 * MS) << peer.failures.min(6);
        let backoff = backoff / 2 + self.rng.below(backoff / 2);
        let timeout = if unreachable { self.setup.idle_timeout_ns() } else { 0 };
        self.dial_after(index, id, backoff + timeout);
    }

    /// Whether a node rejects the dialling node as removed.
    fn rejects_as_removed(&self, remote: usize, dialler: usize) -> bool {
        let replica = &self.nodes[remote].replica;
        let id = self.nodes[dialler].id;
        replica.as_ref().is_some_and(|replica| was_removed(replica.ledger().members(), id))
    }

    pub(crate) fn peer_or_client_up(&mut self, index: usize, conn: u64) {
        let actor = Actor::Node(index);
        if !self.is_peer_conn(conn) {
            return self.on_client_connected(index, conn);
        }
        let Some(other) = self.net.remote_end(conn, actor).map(|end| end.actor) else { return };
        let Actor::Node(remote) = other else { return };
        let is_outbound = self.net.side(conn, actor) == Some(0);
        let id = self.nodes[remote].id;
        let peer = self.nodes[index].peers.entry(id).or_default();
        let was_connected = peer.is_connected();
        if is_outbound {
            peer.outbound = Some(conn);
            (peer.is_dialling, peer.failures) = (false, 0);
        } else {
            peer.inbound.insert(conn);
            peer.has_dialled = true;
        }
        let dial_back = !is_outbound && peer.outbound.is_none() && !peer.is_dialling;
        if dial_back && self.nodes[index].should_connect(id) {
            if let Some(peer) = self.nodes[index].peers.get_mut(&id) {
                peer.is_dialling = true;
            }
            self.dial_after(index, id, 0);
        }
        if !was_connected {
            self.trace.line(self.now, || format!("n{} is connected to node {id}", index + 1));
            self.feed_replica(index, Input::PeerUp(id));
        }
    }

    pub(crate) fn peer_of(&self, index: usize, conn: u64) -> Option<NodeId> {
        let mut peers = self.nodes[index].peers.iter();
        peers.find(|(_, peer)| peer.inbound.contains(&conn)).map(|(id, _)| *id)
    }

    pub(crate) fn peer_or_client_down(&mut self, index: usize, conn: u64) {
        if self.nodes[index].clients.contains(&conn) {
            self.on_client_disconnected(index, conn);
            return;
        }
        let mut closed_peer = None;
        for (id, peer) in &mut self.nodes[index].peers {
            let was_connected = peer.is_connected();
            let is_outbound = peer.outbound == Some(conn);
            if is_outbound {
                peer.outbound = None;
            }
            if is_outbound || peer.inbound.remove(&conn) {
                peer.has_dialled &= peer.is_connected();
                closed_peer = Some((*id, was_connected && !peer.is_connected(), is_outbound));
                break;
            }
        }
        let Some((id, is_disconnected, is_outbound)) = closed_peer else { return };
        if is_disconnected {
            self.trace.line(self.now, || format!("n{} loses node {id}", index + 1));
            let proven = self.has_mutant(Mutant::EndOfFileIsDeath);
            self.feed_replica(index, Input::PeerLost { peer: id, proven });
        }
        if is_outbound
            && self.nodes[index].should_connect(id)
            && let Some(peer) = self.nodes[index].peers.get_mut(&id)
        {
            peer.is_dialling = true;
            self.dial_after(index, id, 10 * MS);
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::RequestId;
    use tenure_replica::{MemberRequest, ReplicaRequest, WriteRequest};

    use super::*;
    use crate::{faults::FaultConfig, world::Setup};
    use tenure_world::Rng;

    /// A node may never learn of its removal from its log. Here, the messages from its peers are
    /// lost with their connections.
    #[test]
    fn removed_node_is_rejected_by_peers_stops_and_loses_its_clients() {
        let rng = Rng::new(1);
        let setup = Setup { observers: 8, ..Setup::basic(4, 3) };
        let mut world = World::build(rng, setup, FaultConfig::none(), None, false);
        world.recover().expect("all clients are served");
        let leader = world.nodes.iter().position(|node| node.is_leader).expect("a quorum leader");
        let followers = (0..world.nodes.len()).filter(|index| *index != leader);
        let clients = |index: &usize| world.nodes[*index].clients.len();
        let removed = followers.max_by_key(clients).expect("three followers");
        assert!(!world.nodes[removed].clients.is_empty());

        world.nodes[removed].paused_until = u64::MAX;
        let id = world.nodes[removed].id;
        let name = world.nodes[removed].name.clone();
        let request = RequestId { process: world.new_incarnation(), number: 1 };
        let remove =
            ReplicaRequest::Write(request, WriteRequest::Member(MemberRequest::Remove { name }));
        world.feed_replica(leader, Input::Asked { client: u64::MAX, number: 0, ask: remove });
        world.drive_node(leader);
        // Too short for the idle timeout to close a connection.
        world.run_until(world.now + 500 * MS).expect("all invariants hold");
        let is_connected_to = |node: &Node| node.peers.get(&id).is_some_and(Peer::is_connected);
        assert!(
            !world.nodes.iter().any(is_connected_to),
            "a peer is still connected to the removed node"
        );

        world.nodes[removed].inbox.retain(|input| !matches!(input, ActorInput::Received { .. }));
        world.nodes[removed].paused_until = 0;
        let actor = Actor::Node(removed);
        let generation = world.nodes[removed].generation;
        world.schedule(MS, Event::Resume { actor, generation });
        world.run_until(world.now + 500 * MS).expect("all invariants hold");
        assert!(world.nodes[removed].is_retired, "the removed node is still running");
        world.recover().expect("all clients are served");
    }
}
