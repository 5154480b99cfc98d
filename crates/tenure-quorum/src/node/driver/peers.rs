//! The other nodes: which to dial, which are connected, which are dead.

use std::collections::{BTreeMap, BTreeSet};

use core::time::Duration;
use tenure_core::{
    Incarnation, Moment, NodeId, NodeName, Revision,
    ledger::{Ledger, Members, Role},
};
use tenure_replica::Input;
use tokio::task::JoinSet;

use super::{Driver, cluster_check::PeerReport};
use crate::{
    clock,
    node::{
        discovery::{self, DiscoveryResult, KnownPeer},
        foreign_cluster::Founder,
    },
    storage::AddressChange,
    tls::Credentials,
    wire::Rejected,
};

/// Minimum interval between relay updates to the replica, which reports to the quorum leader once
/// per second.
const RELAY_UPDATE_INTERVAL: Duration = Duration::from_millis(100);

/// What this node knows of the others.
#[derive(Debug)]
pub(super) struct Peers {
    me: NodeId,
    dial: BTreeMap<NodeName, String>,
    known_peers: Vec<KnownPeer>,
    /// Running probes: peer discovery for a node without a log, or checks whether this founder
    /// belongs to another cluster.
    pub(super) probes: JoinSet<PeerReport>,
    /// Set if this node is founding, or has founded, its cluster.
    pub(super) founder: Option<Founder>,
    /// When this founder may next probe the peers that it is waiting for.
    pub(super) next_probe_at: Moment,
    /// The last warning about the peers being in another cluster, to avoid repeating it.
    pub(super) last_warning: String,
    /// Operator overrides for nodes whose address in the log is outdated.
    moved: BTreeMap<NodeName, AddressChange>,
    /// The ledger revision that `members` is from.
    revision: Revision,
    /// The process incarnation of each connected node.
    pub(super) connected: BTreeMap<NodeId, Incarnation>,
    members: Option<Members>,
    /// The addresses that inbound peers advertised. The log may not have them yet, and cannot learn
    /// one from a node that is unreachable.
    advertised: BTreeMap<NodeId, String>,
    /// Nodes that dialled this one and are connected.
    inbound: BTreeSet<NodeId>,
    /// The last rejection from each node.
    rejected: BTreeMap<NodeId, Rejected>,
    /// When the replica may next be updated about the connected relays.
    next_relay_update: Moment,
}

impl Peers {
    pub(super) fn new(
        me: NodeId,
        dial: BTreeMap<NodeName, String>,
        known_peers: Vec<KnownPeer>,
        moved: BTreeMap<NodeName, AddressChange>,
    ) -> Self {
        Self {
            me,
            dial,
            known_peers,
            probes: JoinSet::new(),
            founder: None,
            next_probe_at: Moment::default(),
            last_warning: String::new(),
            moved,
            revision: Revision::default(),
            connected: BTreeMap::new(),
            members: None,
            advertised: BTreeMap::new(),
            inbound: BTreeSet::new(),
            rejected: BTreeMap::new(),
            next_relay_update: Moment::default(),
        }
    }

    /// The nodes to dial, when the members have changed.
    pub(super) fn update(&mut self, ledger: &Ledger) -> Option<BTreeMap<NodeId, String>> {
        let members = ledger.members();
        let now = ledger.revision();
        let before = std::mem::replace(&mut self.revision, now);
        // A node may have moved, and have come back.
        let passed =
            |entry: &AddressChange| entry.until.is_some_and(|until| before < until && until <= now);
        if self.members.as_ref() == Some(members) && !self.moved.values().any(passed) {
            return None;
        }
        self.members = Some(members.clone());
        self.prune_unknown();
        Some(self.dial_targets(members))
    }

    /// Waits for the next probe result. Cancel safe.
    pub(super) async fn next_report(&mut self) -> Option<PeerReport> {
        self.probes.join_next().await?.ok()
    }

    /// Marks the moves that the log now reflects, so that those nodes can move back. Returns all
    /// moves if any changed.
    pub(super) fn settle_moves(
        &mut self,
        ledger: &Ledger,
    ) -> Option<&BTreeMap<NodeName, AddressChange>> {
        let mut is_new = false;
        for (name, entry) in &mut self.moved {
            let known = ledger.members().find(name);
            let differs = known.is_none_or(|(_, member)| member.address != entry.was);
            // A node that has just started may not have applied the revision that the override
            // refers to.
            if differs && entry.until.is_none() && entry.revision < ledger.revision() {
                entry.until = Some(ledger.revision());
                is_new = true;
            }
        }
        is_new.then_some(&self.moved)
    }

    /// Records an inbound peer's address. Returns the nodes to dial, if they changed.
    pub(super) fn on_address(
        &mut self,
        id: NodeId,
        address: String,
    ) -> Option<BTreeMap<NodeId, String>> {
        let before = self.dial_targets(self.members.as_ref()?);
        self.advertised.insert(id, address);
        self.inbound.insert(id);
        self.prune_unknown();
        Some(self.dial_targets(self.members.as_ref()?))
            .filter(|dial_targets| *dial_targets != before)
    }

    /// Records a disconnect. Returns the nodes to dial, if they changed.
    pub(super) fn on_disconnected(&mut self, id: NodeId) -> Option<BTreeMap<NodeId, String>> {
        let before = self.dial_targets(self.members.as_ref()?);
        self.inbound.remove(&id);
        Some(self.dial_targets(self.members.as_ref()?))
            .filter(|dial_targets| *dial_targets != before)
    }

    pub(super) fn on_connected(&mut self, id: NodeId, incarnation: Incarnation) {
        self.connected.insert(id, incarnation);
        self.prune_unknown();
    }

    fn prune_unknown(&mut self) {
        let Some(members) = &self.members else { return };
        members.keep_known(&mut self.connected);
        members.keep_known(&mut self.advertised);
        members.keep_known(&mut self.rejected);
    }

    /// The nodes to dial. A voter connects to every node with a log, but two learners need no link.
    /// Inbound peers are always dialled back: one may have become a voter while this node was down,
    /// and may be the only node left. A joining node dials the nodes that its contact listed, and
    /// inbound peers, until it has the log.
    pub(super) fn dial_targets(&self, members: &Members) -> BTreeMap<NodeId, String> {
        if members.iter().len() == 0 {
            // All known peers may have left before the log arrived. A node with the log dials this
            // one, and sends the log once it is dialled back.
            let dialled = self.advertised.iter().map(|(id, address)| (*id, address.clone()));
            let known = self.known_peers.iter();
            let known = known.map(|(id, name, addr)| (*id, self.address(*id, name, addr)));
            return dialled.chain(known).collect();
        }
        let has_vote = |id: NodeId| members.get(id).is_some_and(|m| m.role == Role::Voter);
        let is_voter = has_vote(self.me);
        // These nodes joined while this one was down.
        let unknown = self.advertised.iter().filter(|(id, _)| **id >= members.next_id());
        let unknown = unknown.map(|(id, address)| (*id, address.clone()));
        members
            .iter()
            .filter(|(id, member)| {
                let is_needed = member.role != Role::Relay && (is_voter || has_vote(*id));
                *id != self.me && (is_needed || self.inbound.contains(id))
            })
            .map(|(id, member)| (id, self.address(id, &member.name, &member.address)))
            .chain(unknown)
            .collect()
    }

    fn address(&self, id: NodeId, name: &NodeName, known: &str) -> String {
        let moved = || {
            let entry = self.moved.get(name)?;
            entry.applies(known, self.revision).then_some(&entry.now)
        };
        let address = self.dial.get(name).or_else(|| self.advertised.get(&id)).or_else(moved);
        address.cloned().unwrap_or_else(|| known.to_owned())
    }

    pub(super) fn node_of(&self, process: Incarnation) -> Option<NodeId> {
        self.connected.iter().find(|(_, known)| **known == process).map(|(id, _)| *id)
    }
}

impl Driver {
    pub(super) fn sync_members(&mut self) {
        let ledger = self.replica.ledger();
        let members = ledger.members();
        if let Some(addresses) = self.peers.update(ledger) {
            self.transport.set_peers(addresses);
            if members.iter().len() > 0 {
                self.transport.set_members(members);
            }
        }
        if let Some(moved) = self.peers.settle_moves(ledger)
            && let Err(error) = self.notes.write_moved(moved)
        {
            // The override then applies for too long, and is persisted at the next start.
            tracing::warn!(%error, "failed to persist completed node moves");
        }
    }

    /// Asks the contacts for the other nodes, if none are known yet. Peer connections stay disabled
    /// until one responds.
    pub(super) fn discover_peers(
        &mut self,
        contacts: Vec<String>,
        credentials: Option<Credentials>,
        is_founder: bool,
    ) {
        let name = self.identity.name.clone();
        let address = self.address.clone();
        let founder = || Founder { name, address, credentials: credentials.clone() };
        self.peers.founder = is_founder.then(founder);
        let has_log = self.replica.ledger().members().iter().len() > 0;
        let knows_others = has_log || !self.peers.known_peers.is_empty();
        self.transport.set_accepts_nodes(knows_others);
        if !knows_others {
            let me = self.identity.clone();
            let found = discovery::discover(me, contacts, credentials);
            self.peers.probes.spawn(async { PeerReport::Discovery(found.await) });
        }
    }

    pub(super) fn on_discovered(&mut self, result: DiscoveryResult) {
        match result {
            Ok(known) => {
                self.peers.known_peers = known;
                self.transport.set_accepts_nodes(true);
                self.transport.set_peers(self.peers.dial_targets(self.replica.ledger().members()));
            }
            Err(reason) => self.stop_with_error(reason, true),
        }
    }

    /// Reports the connected relays to the replica, since one may have to replace a dead voter.
    /// Rate-limited, because hundreds may connect in a short time.
    pub(super) fn report_relays(&mut self, now: Moment) {
        if self.relay_update_deadline().is_none_or(|due| now < due) {
            return;
        }
        self.members_changed = false;
        self.peers.next_relay_update = now + RELAY_UPDATE_INTERVAL;
        let members = self.voter.sink().relays();
        self.replica.handle(Input::Members(members), clock::now());
    }

    /// When the next relay update is due, if the set has changed.
    pub(super) fn relay_update_deadline(&self) -> Option<Moment> {
        self.members_changed.then_some(self.peers.next_relay_update)
    }

    /// A voter that misses two heartbeats may be healthy behind a connection that a middlebox
    /// dropped. Try a new connection long before any lease is at risk.
    pub(super) fn redial_silent_peers(&self) {
        let now = clock::moment();
        for (id, last_heard) in self.replica.last_heard() {
            if last_heard + self.transport.suspect_after() <= now {
                self.transport.mark_suspect(id);
            }
        }
    }

    /// When the next silent voter is due for a redial.
    pub(super) fn redial_deadline(&self, now: Moment) -> Option<Moment> {
        let limit = self.transport.suspect_after();
        let due = self.replica.last_heard().map(|(_, last_heard)| last_heard + limit);
        due.filter(|due| *due > now).min()
    }

    /// Handles a rejection by a peer. It recurs with every connection attempt, so it is logged
    /// once.
    pub(super) fn on_rejected(&mut self, by: NodeId, reason: &Rejected) {
        let fatal = match reason {
            Rejected::Directory { .. } => Some(reason.to_string()),
            // Stop, or this node could form a second quorum with other nodes that were down. A node
            // that has a quorum ignores this: it may come from a test copy of a node.
            Rejected::Cluster { replaced: true, ours, .. } if !self.voter.is_fresh() => {
                Some(discovery::replaced_message(&self.identity.name, *ours))
            }
            // Only a node that has applied the removal sends this, and ids are never reused.
            Rejected::NotMember { .. } => {
                Some(tenure_replica::removal_message(&self.identity.name))
            }
            // A cluster's version never decreases.
            Rejected::Protocol { ours, theirs } if theirs < ours => Some(reason.to_string()),
            _ => None,
        };
        if let Rejected::Cluster { replaced: false, .. } = reason
            && let Some(address) =
                self.peers.dial_targets(self.replica.ledger().members()).remove(&by)
        {
            self.on_foreign_node(address, true);
        }
        if self.peers.rejected.get(&by) != Some(reason) {
            match reason {
                // The log promotes a relay shortly before the relay itself finds out.
                Rejected::NoLog { .. } => {
                    tracing::debug!(%by, %reason, "a peer rejected this node");
                }
                Rejected::Cluster { replaced: false, .. } if self.is_unconfirmed_founder() => {}
                // Logged when the node stops.
                _ if fatal.is_some() => {}
                _ => tracing::warn!(%by, why = %reason, "a peer rejected this node"),
            }
            self.peers.rejected.insert(by, reason.clone());
        }
        if let Some(fatal) = fatal {
            self.stop_with_error(fatal, !matches!(reason, Rejected::Protocol { .. }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{
        WallTime,
        ledger::{Command, Location, MemberChange},
    };

    #[test]
    fn unknown_new_member_is_dialled_at_advertised_address() {
        let id = |number| NodeId::new(number).expect("not zero");
        let name = |name: &str| NodeName::new(name).expect("a name of letters");
        let address_of = |name: &str| format!("{name}:1");
        let founders = Members::founding(["a", "b"].map(|node| (name(node), address_of(node))));
        let mut ledger = Ledger::new(founders);
        let mut peers = Peers::new(id(1), BTreeMap::new(), Vec::new(), BTreeMap::new());
        let known = BTreeMap::from([(id(2), address_of("b"))]);
        assert_eq!(peers.update(&ledger), Some(known.clone()));
        let with_stranger = BTreeMap::from([(id(2), address_of("b")), (id(3), address_of("c"))]);
        assert_eq!(peers.on_address(id(3), address_of("c")), Some(with_stranger));

        // It is dialled until the log records its removal.
        let add = MemberChange::Add {
            id: id(3),
            name: name("c"),
            address: address_of("c"),
            directory: 3,
            role: Role::Learner,
            zone: None,
        };
        for change in [add, MemberChange::Remove { id: id(3) }] {
            ledger.apply(None, WallTime::default(), Command::Member(change));
        }
        assert_eq!(peers.update(&ledger), Some(known));
    }

    #[test]
    fn inbound_peer_is_dialled_back_regardless_of_role() {
        let id = |number| NodeId::new(number).expect("not zero");
        let address_of = |name: &str| format!("{name}:1");
        let founder = NodeName::new("a").expect("a name of letters");
        let mut ledger = Ledger::new(Members::founding([(founder, address_of("a"))]));
        let joined = [("b", 2, Role::Learner), ("c", 3, Role::Learner), ("d", 4, Role::Relay)];
        for (name, number, role) in joined {
            let add = MemberChange::Add {
                id: id(number),
                name: NodeName::new(name).expect("a name of letters"),
                address: address_of(name),
                directory: number,
                role,
                zone: None,
            };
            ledger.apply(None, WallTime::default(), Command::Member(add));
        }
        let mut peers = Peers::new(id(2), BTreeMap::new(), Vec::new(), BTreeMap::new());
        let voters = BTreeMap::from([(id(1), address_of("a"))]);
        assert_eq!(peers.update(&ledger), Some(voters.clone()));
        for (name, caller) in [("c", id(3)), ("d", id(4))] {
            let mut with_caller = voters.clone();
            with_caller.insert(caller, address_of(name));
            assert_eq!(peers.on_address(caller, address_of(name)), Some(with_caller));
            assert_eq!(peers.on_disconnected(caller), Some(voters.clone()));
        }
        assert_eq!(peers.on_disconnected(id(1)), None);
    }

    #[test]
    fn joining_node_dials_back_inbound_peers() {
        let id = |number| NodeId::new(number).expect("not zero");
        let address_of = |name: &str| format!("{name}:1");
        let contact = (id(1), NodeName::new("a").expect("a name of letters"), address_of("a"));
        let mut peers = Peers::new(id(2), BTreeMap::new(), vec![contact], BTreeMap::new());
        let contact = BTreeMap::from([(id(1), address_of("a"))]);
        assert_eq!(peers.update(&Ledger::new(Members::default())), Some(contact.clone()));
        // Node 3 joined after this node, and may still be there when the contact is not.
        let with_another = contact.into_iter().chain([(id(3), address_of("c"))]).collect();
        assert_eq!(peers.on_address(id(3), address_of("c")), Some(with_another));
        // A node without a log cannot verify any id.
        let mut dials = BTreeMap::new();
        for number in 4..1000 {
            dials = peers.on_address(id(number), address_of("x")).unwrap_or(dials);
        }
        assert_eq!(dials.len(), 1 + Members::MAX_UNKNOWN_NODES);
    }

    #[test]
    fn address_override_applies_until_log_records_move() {
        let id = |number| NodeId::new(number).expect("not zero");
        let name = |name: &str| NodeName::new(name).expect("a name of letters");
        let founders = Members::founding(["a", "b"].map(|node| (name(node), format!("{node}:1"))));
        let first = Ledger::new(founders);
        let was = String::from("b:1");
        let now = String::from("b:2");
        let operator_move = AddressChange { was, now, revision: first.revision(), until: None };
        let start = |moved| Peers::new(id(1), BTreeMap::new(), Vec::new(), moved);
        let mut peers = start(BTreeMap::from([(name("b"), operator_move)]));
        let expected = |port: u8| Some(BTreeMap::from([(id(2), format!("b:{port}"))]));
        assert_eq!(peers.update(&first), expected(2));
        assert_eq!(peers.settle_moves(&first), None);
        // Later it moves back to its old address.
        let locate = |ledger: &mut Ledger, port: u8| {
            let at = Location { address: Some(format!("b:{port}")), zone: None };
            let change = Command::Member(MemberChange::Locate { id: id(2), at });
            ledger.apply(None, WallTime::default(), change);
        };
        let mut ledger = first.clone();
        locate(&mut ledger, 2);
        assert_eq!(peers.update(&ledger), expected(2));
        let noted = peers.settle_moves(&ledger).cloned().expect("the move is newly settled");
        locate(&mut ledger, 1);
        assert_eq!(peers.update(&ledger), expected(1));
        assert_eq!(peers.settle_moves(&ledger), None);

        // All nodes were killed, and each needs a peer to learn its commit index.
        let mut restarted = start(noted);
        assert_eq!(restarted.update(&first), expected(2));
        assert_eq!(restarted.settle_moves(&first), None);
        assert_eq!(restarted.update(&ledger), expected(1));
    }

    #[test]
    fn unknown_peer_ids_are_bounded_and_members_are_kept() {
        let id = |number| NodeId::new(number).expect("not zero");
        let name = |name: &str| NodeName::new(name).expect("a name of letters");
        let founders = ["a", "b"].map(|it| (name(it), format!("{it}:1")));
        let mut peers = Peers::new(id(1), BTreeMap::new(), Vec::new(), BTreeMap::new());
        peers.update(&Ledger::new(Members::founding(founders)));
        // The highest id connects first.
        for number in (2..1000).rev() {
            peers.on_connected(id(number), Incarnation::from_random(number));
            peers.on_address(id(number), format!("{number}:1"));
            peers.rejected.insert(id(number), Rejected::NotMember { id: id(1) });
        }
        peers.on_connected(id(1000), Incarnation::from_random(1000));
        let kept: Vec<_> = (2..=2 + Members::MAX_UNKNOWN_NODES as u64).map(id).collect();
        assert_eq!(peers.connected.keys().copied().collect::<Vec<_>>(), kept);
        assert_eq!(peers.advertised.keys().copied().collect::<Vec<_>>(), kept);
        assert_eq!(peers.rejected.keys().copied().collect::<Vec<_>>(), kept);
        assert_eq!(peers.node_of(Incarnation::from_random(2)), Some(id(2)));
    }
}
