//! Connections between nodes: each sends on the one that it dialled and receives on those that
//! it accepted.

use std::collections::BTreeSet;

use tenure_core::{
    NodeId,
    ledger::{Members, Role},
};
use tenure_replica::Input;

use super::{MS, Node, World, net::Close};
use crate::{
    event::{Actor, Event, Happening},
    mutant::Mutant,
};

/// Another node as this one is connected to it.
#[derive(Debug, Default)]
pub(crate) struct Peer {
    pub(crate) out: Option<u64>,
    pub(crate) accepted: BTreeSet<u64>,
    /// The peer dialled this node, and is connected.
    calls: bool,
    dialling: bool,
    failures: u32,
}

impl Peer {
    /// In words: whether this node sends to it, and over how many connections it hears it.
    pub(crate) fn shown(&self, id: NodeId) -> String {
        format!("{id}(out: {}, in: {})", self.out.is_some(), self.accepted.len())
    }

    fn present(&self) -> bool {
        self.out.is_some() || !self.accepted.is_empty()
    }
}

/// An id that a node has never heard of may be a member that was added while it was away: it is
/// let in. An id that was used and is no member was removed.
fn was_removed(members: &Members, id: NodeId) -> bool {
    members.get(id).is_none() && id < members.next_id()
}

impl Node {
    /// Whether this node keeps a connection to the node `id`.
    fn wants(&self, id: NodeId) -> bool {
        let peer = self.peers.get(&id);
        match &self.members {
            Some(members) if members.iter().len() > 0 => {
                let votes = |id: NodeId| members.get(id).is_some_and(|m| m.role == Role::Voter);
                let is_needed = votes(self.id) || votes(id) || peer.is_some_and(|it| it.calls);
                // The peer joined while this node was away, and has dialled this node.
                let stranger = id >= members.next_id() && peer.is_some();
                stranger || (members.get(id).is_some() && is_needed)
            }
            // The nodes that this node's contact named, and whoever has dialled this node.
            _ => self.acquaintances.contains(&id) || peer.is_some(),
        }
    }
}

impl World {
    pub(crate) fn node_with(&self, id: NodeId) -> Option<usize> {
        // A later machine may carry the same id only in a mutant.
        self.nodes.iter().rposition(|node| node.id == id)
    }

    /// Compares the members with the nodes that this one dials.
    pub(crate) fn meet_members(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let Some(replica) = &node.replica else { return };
        let members = replica.ledger().members();
        if node.members.as_ref() == Some(members) {
            return;
        }
        node.members = Some(members.clone());
        let others = members.iter().map(|(id, _)| id).filter(|id| *id != node.id);
        let known = others.chain(node.acquaintances.iter().chain(node.peers.keys()).copied());
        let wanted: BTreeSet<NodeId> = known.filter(|id| node.wants(*id)).collect();
        // Nodes that were removed are not heard any more, either.
        let removed = node.peers.iter().filter(|(id, _)| was_removed(members, **id));
        let unheard: Vec<u64> =
            removed.flat_map(|(_, peer)| peer.accepted.iter().copied()).collect();
        let dropped: Vec<u64> = node
            .peers
            .iter_mut()
            .filter(|(id, _)| !wanted.contains(id))
            .filter_map(|(_, peer)| peer.out.take())
            .collect();
        for conn in dropped {
            self.close(Actor::Node(at), conn, Close::Finish);
        }
        for conn in unheard {
            let (who, life) = (Actor::Node(at), self.nodes[at].life);
            self.close(who, conn, Close::Finish);
            self.after(0, Event::at(who, life, Happening::Down { conn }));
        }
        for id in wanted {
            let peer = self.nodes[at].peers.entry(id).or_default();
            if peer.out.is_none() && !peer.dialling {
                peer.dialling = true;
                self.dial_after(at, id, 0);
            }
        }
    }

    fn dial_after(&mut self, at: usize, peer: NodeId, wait: u64) {
        let there =
            self.node_with(peer).map_or(self.nodes[at].host, |there| self.nodes[there].host);
        let wait = wait + self.round_trip(self.nodes[at].host, there);
        let (who, life) = (Actor::Node(at), self.nodes[at].life);
        self.after(wait, Event::at(who, life, Happening::Dial(peer)));
    }

    /// An attempt to connect comes to its end.
    pub(crate) fn dial(&mut self, at: usize, id: NodeId) {
        let wanted = self.nodes[at].wants(id);
        let Some(peer) = self.nodes[at].peers.get_mut(&id) else { return };
        if !wanted || peer.out.is_some() {
            peer.dialling = false;
            return;
        }
        let there = self.node_with(id);
        let (mine, theirs) = (
            self.nodes[at].host,
            there.map_or(self.nodes[at].host, |there| self.nodes[there].host),
        );
        let dark = self.net.blocked(mine, theirs)
            || self.net.blocked(theirs, mine)
            || self.net.hosts[theirs].down
            || there.is_some_and(|there| self.is_paused(Actor::Node(there)));
        let listener = there.filter(|there| !dark && self.is_up(Actor::Node(*there)));
        if let Some(there) = listener {
            if self.refuses(there, at) {
                // The answer says why, and the node ends.
                self.nodes[at].stop = Some(tenure_replica::removed(&self.nodes[at].name));
                return;
            }
            self.connect(super::net::Line::Peers, Actor::Node(at), Actor::Node(there));
            return;
        }
        self.trace
            .line(self.now, || format!("n{} does not reach node {id} (dark: {dark})", at + 1));
        let Some(peer) = self.nodes[at].peers.get_mut(&id) else { return };
        peer.failures += 1;
        let pause = (10 * MS) << peer.failures.min(6);
        let pause = pause / 2 + self.chance.below(pause / 2);
        let timeout = if dark { self.setup.limit() } else { 0 };
        self.dial_after(at, id, pause + timeout);
    }

    /// Whether a node says to one that dials it that it was removed.
    fn refuses(&self, there: usize, dialler: usize) -> bool {
        let (replica, id) = (&self.nodes[there].replica, self.nodes[dialler].id);
        replica.as_ref().is_some_and(|replica| was_removed(replica.ledger().members(), id))
    }

    pub(crate) fn peer_or_client_up(&mut self, at: usize, conn: u64) {
        let me = Actor::Node(at);
        if !self.is_peer_conn(conn) {
            return self.client_came(at, conn);
        }
        let Some(other) = self.net.other(conn, me).map(|end| end.who) else { return };
        let Actor::Node(there) = other else { return };
        let dialled = self.net.side(conn, me) == Some(0);
        let id = self.nodes[there].id;
        let peer = self.nodes[at].peers.entry(id).or_default();
        let was = peer.present();
        if dialled {
            peer.out = Some(conn);
            (peer.dialling, peer.failures) = (false, 0);
        } else {
            peer.accepted.insert(conn);
            peer.calls = true;
        }
        let dial_back = !dialled && peer.out.is_none() && !peer.dialling;
        if dial_back && self.nodes[at].wants(id) {
            if let Some(peer) = self.nodes[at].peers.get_mut(&id) {
                peer.dialling = true;
            }
            self.dial_after(at, id, 0);
        }
        if !was {
            self.trace.line(self.now, || format!("n{} meets node {id}", at + 1));
            self.give(at, Input::PeerUp(id));
        }
    }

    pub(crate) fn peer_of(&self, at: usize, conn: u64) -> Option<NodeId> {
        let mut peers = self.nodes[at].peers.iter();
        peers.find(|(_, peer)| peer.accepted.contains(&conn)).map(|(id, _)| *id)
    }

    pub(crate) fn peer_or_client_down(&mut self, at: usize, conn: u64) {
        if self.nodes[at].clients.contains(&conn) {
            self.client_gone(at, conn);
            return;
        }
        let mut lost = None;
        for (id, peer) in &mut self.nodes[at].peers {
            let was = peer.present();
            let out = peer.out == Some(conn);
            if out {
                peer.out = None;
            }
            if out || peer.accepted.remove(&conn) {
                peer.calls &= peer.present();
                lost = Some((*id, was && !peer.present(), out));
                break;
            }
        }
        let Some((id, gone, out)) = lost else { return };
        if gone {
            self.trace.line(self.now, || format!("n{} loses node {id}", at + 1));
            let proven = self.mutated(Mutant::EndOfFileIsDeath);
            self.give(at, Input::PeerLost { peer: id, proven });
        }
        if out
            && self.nodes[at].wants(id)
            && let Some(peer) = self.nodes[at].peers.get_mut(&id)
        {
            peer.dialling = true;
            self.dial_after(at, id, 10 * MS);
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::RequestId;
    use tenure_replica::{Ask, MemberWish, Wish};

    use super::*;
    use crate::{faults::Faults, world::Setup};
    use tenure_world::Chance;

    /// A node's log may never tell it of its removal: here what the others sent is lost with their
    /// connections.
    #[test]
    fn a_removed_node_is_refused_by_the_others_and_ends_and_its_clients_leave_it() {
        let (chance, setup) = (Chance::new(1), Setup { observers: 8, ..Setup::plain(4, 3) });
        let mut world = World::build(chance, setup, Faults::none(), None, false);
        world.recover().expect("everybody is served");
        let leader = world.nodes.iter().position(|node| node.leads).expect("a quorum leader");
        let followers = (0..world.nodes.len()).filter(|at| *at != leader);
        let clients = |at: &usize| world.nodes[*at].clients.len();
        let away = followers.max_by_key(clients).expect("three followers");
        assert!(!world.nodes[away].clients.is_empty());

        world.nodes[away].paused_until = u64::MAX;
        let (id, name) = (world.nodes[away].id, world.nodes[away].name.clone());
        let request = RequestId { process: world.new_incarnation(), number: 1 };
        let ask = Ask::Wish(request, Wish::Member(MemberWish::Remove { name }));
        world.give(leader, Input::Asked { client: u64::MAX, number: 0, ask });
        world.node_follow(leader);
        // Too short for silence to end a connection.
        world.run_until(world.now + 500 * MS).expect("nothing is wrong");
        let hears = |node: &Node| node.peers.get(&id).is_some_and(Peer::present);
        assert!(!world.nodes.iter().any(hears), "they keep a connection with it");

        world.nodes[away].inbox.retain(|what| !matches!(what, Happening::Heard { .. }));
        world.nodes[away].paused_until = 0;
        let (who, life) = (Actor::Node(away), world.nodes[away].life);
        world.after(MS, Event::Resume { who, life });
        world.run_until(world.now + 500 * MS).expect("nothing is wrong");
        assert!(world.nodes[away].retired, "it goes on");
        world.recover().expect("everybody is served");
    }
}
