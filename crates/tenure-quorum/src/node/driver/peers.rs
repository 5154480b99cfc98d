//! The other nodes: which to dial, which are connected, which are dead.

use std::collections::{BTreeMap, BTreeSet};

use core::time::Duration;
use tenure_core::{
    Incarnation, Moment, NodeId, NodeName, Revision,
    ledger::{Ledger, Members, Role},
};
use tenure_replica::{Input, REJOIN_ADVICE, StopReason};
use tokio::task::JoinSet;

use super::{Driver, cluster_check::PeerReport, log_events::name_of};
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

/// What this node knows about the other nodes.
#[derive(Debug)]
pub(super) struct PeerTable {
    own_id: NodeId,
    dial_overrides: BTreeMap<NodeName, String>,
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
    address_overrides: BTreeMap<NodeName, AddressChange>,
    /// The ledger revision that `members` is from.
    revision: Revision,
    /// The process incarnation of each connected node.
    pub(super) connected: BTreeMap<NodeId, Incarnation>,
    members: Option<Members>,
    /// The addresses that inbound peers advertised. The log may not have them yet, and cannot learn
    /// the new address of a node that is unreachable.
    advertised_addresses: BTreeMap<NodeId, String>,
    /// Nodes that dialled this node and are connected.
    inbound: BTreeSet<NodeId>,
    /// The last rejection from each node.
    last_rejections: BTreeMap<NodeId, Rejected>,
    /// When the replica may next be updated about the connected relays.
    next_relay_update: Moment,
}

impl PeerTable {
    pub(super) fn new(
        own_id: NodeId,
        dial_overrides: BTreeMap<NodeName, String>,
        known_peers: Vec<KnownPeer>,
        address_overrides: BTreeMap<NodeName, AddressChange>,
    ) -> Self {
        Self {
            own_id,
            dial_overrides,
            known_peers,
            probes: JoinSet::new(),
            founder: None,
            next_probe_at: Moment::default(),
            last_warning: String::new(),
            address_overrides,
            revision: Revision::default(),
            connected: BTreeMap::new(),
            members: None,
            advertised_addresses: BTreeMap::new(),
            inbound: BTreeSet::new(),
            last_rejections: BTreeMap::new(),
            next_relay_update: Moment::default(),
        }
    }

    /// Updates the members from the ledger. Returns the nodes to dial, if they may have changed.
    pub(super) fn update(&mut self, ledger: &Ledger) -> Option<BTreeMap<NodeId, String>> {
        let members = ledger.members();
        let revision = ledger.revision();
        let previous_revision = std::mem::replace(&mut self.revision, revision);
        // An override can expire while the members look unchanged: a node may have moved and then
        // moved back.
        let has_just_expired = |entry: &AddressChange| {
            entry.until.is_some_and(|until| previous_revision < until && until <= revision)
        };
        if self.members.as_ref() == Some(members)
            && !self.address_overrides.values().any(has_just_expired)
        {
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

    /// Sets the expiry revision of each address override whose move the log now reflects, so that
    /// the node can move back later. Returns all overrides if any changed.
    pub(super) fn expire_address_overrides(
        &mut self,
        ledger: &Ledger,
    ) -> Option<&BTreeMap<NodeName, AddressChange>> {
        let mut has_changed = false;
        for (name, entry) in &mut self.address_overrides {
            let logged_member = ledger.members().find(name);
            let address_differs =
                logged_member.is_none_or(|(_, member)| member.address != entry.was);
            // A node that has just started may not have applied the revision that the override
            // refers to.
            if address_differs && entry.until.is_none() && entry.revision < ledger.revision() {
                entry.until = Some(ledger.revision());
                has_changed = true;
            }
        }
        has_changed.then_some(&self.address_overrides)
    }

    /// Records an inbound peer's address. Returns the nodes to dial, if they changed.
    pub(super) fn on_address(
        &mut self,
        id: NodeId,
        address: String,
    ) -> Option<BTreeMap<NodeId, String>> {
        let previous_targets = self.dial_targets(self.members.as_ref()?);
        self.advertised_addresses.insert(id, address);
        self.inbound.insert(id);
        self.prune_unknown();
        Some(self.dial_targets(self.members.as_ref()?))
            .filter(|dial_targets| *dial_targets != previous_targets)
    }

    /// Records a disconnect. Returns the nodes to dial, if they changed.
    pub(super) fn on_disconnected(&mut self, id: NodeId) -> Option<BTreeMap<NodeId, String>> {
        let previous_targets = self.dial_targets(self.members.as_ref()?);
        self.inbound.remove(&id);
        Some(self.dial_targets(self.members.as_ref()?))
            .filter(|dial_targets| *dial_targets != previous_targets)
    }

    pub(super) fn on_connected(&mut self, id: NodeId, incarnation: Incarnation) {
        self.connected.insert(id, incarnation);
        self.prune_unknown();
    }

    fn prune_unknown(&mut self) {
        let Some(members) = &self.members else { return };
        members.retain_known(&mut self.connected);
        members.retain_known(&mut self.advertised_addresses);
        members.retain_known(&mut self.last_rejections);
    }

    /// The nodes to dial. A voter connects to every node with a log, but two learners need no link.
    /// Inbound peers are always dialled back: one may have become a voter while this node was down,
    /// and may be the only node left. A joining node dials the nodes that its contact listed, and
    /// inbound peers, until it has the log.
    pub(super) fn dial_targets(&self, members: &Members) -> BTreeMap<NodeId, String> {
        if members.iter().len() == 0 {
            // All known peers may have left before the log arrived. A node with the log dials this
            // node, and sends the log once it is dialled back.
            let inbound_peers =
                self.advertised_addresses.iter().map(|(id, address)| (*id, address.clone()));
            let known = self.known_peers.iter();
            let known = known.map(|(id, name, addr)| (*id, self.address(*id, name, addr)));
            return inbound_peers.chain(known).collect();
        }
        let has_vote = |id: NodeId| members.get(id).is_some_and(|m| m.role == Role::Voter);
        let is_voter = has_vote(self.own_id);
        // These nodes joined while this node was down.
        let unknown = self.advertised_addresses.iter().filter(|(id, _)| **id >= members.next_id());
        let unknown = unknown.map(|(id, address)| (*id, address.clone()));
        members
            .iter()
            .filter(|(id, member)| {
                let is_needed = member.role != Role::Relay && (is_voter || has_vote(*id));
                *id != self.own_id && (is_needed || self.inbound.contains(id))
            })
            .map(|(id, member)| (id, self.address(id, &member.name, &member.address)))
            .chain(unknown)
            .collect()
    }

    /// The address to dial. In order of precedence: the one configured in `dial`, the one that the peer
    /// advertised, an operator's override, and the one in the log.
    fn address(&self, id: NodeId, name: &NodeName, logged_address: &str) -> String {
        let address_overrides = || {
            let entry = self.address_overrides.get(name)?;
            entry.applies(logged_address, self.revision).then_some(&entry.now)
        };
        let address = self
            .dial_overrides
            .get(name)
            .or_else(|| self.advertised_addresses.get(&id))
            .or_else(address_overrides);
        address.cloned().unwrap_or_else(|| logged_address.to_owned())
    }

    pub(super) fn node_of(&self, process: Incarnation) -> Option<NodeId> {
        self.connected.iter().find(|(_, incarnation)| **incarnation == process).map(|(id, _)| *id)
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
        if let Some(address_overrides) = self.peers.expire_address_overrides(ledger)
            && let Err(error) = self.metadata_writer.write_address_overrides(address_overrides)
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
            let own_id = self.identity.clone();
            let discovery =
                discovery::discover(own_id, self.transport.founding(), contacts, credentials);
            self.peers.probes.spawn(async { PeerReport::Discovery(discovery.await) });
        }
    }

    pub(super) fn on_discovered(&mut self, result: DiscoveryResult) {
        match result {
            Ok(known_peers) => {
                self.peers.known_peers = known_peers;
                self.transport.set_accepts_nodes(true);
                self.transport.set_peers(self.peers.dial_targets(self.replica.ledger().members()));
            }
            Err(reason) => self.stop_with_error(reason, true),
        }
    }

    /// Reports the connected relays to the replica, since one may have to replace a dead voter.
    /// Rate-limited, because hundreds may connect in a short time.
    pub(super) fn report_relays(&mut self, now: Moment) {
        if self.relay_update_deadline().is_none_or(|due_at| now < due_at) {
            return;
        }
        self.relays_changed = false;
        self.peers.next_relay_update = now + RELAY_UPDATE_INTERVAL;
        let relays = self.voter.sink().relays();
        self.replica.handle(Input::Members(relays), clock::now());
    }

    /// When the next relay update is due, if the set has changed.
    pub(super) fn relay_update_deadline(&self) -> Option<Moment> {
        self.relays_changed.then_some(self.peers.next_relay_update)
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
        let suspect_timeout = self.transport.suspect_after();
        let due_at = self.replica.last_heard().map(|(_, last_heard)| last_heard + suspect_timeout);
        due_at.filter(|due_at| *due_at > now).min()
    }

    /// Handles a rejection by a peer. It decides whether this node must stop (`fatal_reason`), follows up on
    /// a peer that belongs to another cluster, and logs the rejection. That recurs with every connection
    /// attempt, so it is logged only when its reason changes.
    pub(super) fn on_rejected(&mut self, peer: NodeId, reason: &Rejected) {
        let fatal_reason = match reason {
            // Without a founding id, this node cannot tell whether the rejection comes from its own cluster
            // or from another with the same peers. So it keeps running while it has a quorum. If it really
            // is excluded, it loses that quorum, and stops at the next rejection.
            _ if self.transport.founding().is_none() && self.voter.is_fresh() => None,
            Rejected::Directory { .. } => Some(format!("{reason}. {REJOIN_ADVICE}").into()),
            // Stop, or this node could form a second quorum with other nodes that were down. A node
            // that has a quorum ignores the rejection, which may come from a test copy of a node.
            Rejected::Cluster { replaced: true, ours, .. } if !self.voter.is_fresh() => {
                Some(StopReason::Replaced { name: self.identity.name.clone(), successor: *ours })
            }
            // Only a node that has applied the removal sends this rejection, and ids are never
            // reused.
            Rejected::NotMember { .. } => Some(StopReason::Removed(self.identity.name.clone())),
            // A cluster's version never decreases.
            Rejected::Protocol { ours, theirs } if theirs < ours => Some(reason.to_string().into()),
            _ => None,
        };
        if let Rejected::Cluster { replaced: false, .. } = reason
            && let Some(address) =
                self.peers.dial_targets(self.replica.ledger().members()).remove(&peer)
        {
            self.on_foreign_node(address, true);
        }
        if self.peers.last_rejections.get(&peer) != Some(reason) {
            match reason {
                // The log promotes a relay shortly before the relay itself finds out.
                Rejected::NoLog { .. } => {
                    tracing::debug!(%peer, %reason, "a peer rejected this node");
                }
                // `on_foreign_node` has handled this above.
                Rejected::Cluster { replaced: false, .. } if self.is_unconfirmed_founder() => {}
                // Logged when the node stops, or waits to rejoin.
                _ if fatal_reason.is_some() => {}
                _ => {
                    tracing::warn!(by = name_of(&self.replica, peer), why = %reason, "a peer rejected this node");
                }
            }
            self.peers.last_rejections.insert(peer, reason.clone());
        }
        match (fatal_reason, reason) {
            (Some(message), Rejected::Protocol { .. }) => self.stop_with_error(message, false),
            (Some(message), _) => self.on_excluded(message),
            (None, _) => {}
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
        let mut peers = PeerTable::new(id(1), BTreeMap::new(), Vec::new(), BTreeMap::new());
        let known = BTreeMap::from([(id(2), address_of("b"))]);
        assert_eq!(peers.update(&ledger), Some(known.clone()));
        let with_unknown_node =
            BTreeMap::from([(id(2), address_of("b")), (id(3), address_of("c"))]);
        assert_eq!(peers.on_address(id(3), address_of("c")), Some(with_unknown_node));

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
        let mut peers = PeerTable::new(id(2), BTreeMap::new(), Vec::new(), BTreeMap::new());
        let voters = BTreeMap::from([(id(1), address_of("a"))]);
        assert_eq!(peers.update(&ledger), Some(voters.clone()));
        for (name, inbound_id) in [("c", id(3)), ("d", id(4))] {
            let mut with_inbound = voters.clone();
            with_inbound.insert(inbound_id, address_of(name));
            assert_eq!(peers.on_address(inbound_id, address_of(name)), Some(with_inbound));
            assert_eq!(peers.on_disconnected(inbound_id), Some(voters.clone()));
        }
        assert_eq!(peers.on_disconnected(id(1)), None);
    }

    #[test]
    fn joining_node_dials_back_inbound_peers() {
        let id = |number| NodeId::new(number).expect("not zero");
        let address_of = |name: &str| format!("{name}:1");
        let contact = (id(1), NodeName::new("a").expect("a name of letters"), address_of("a"));
        let mut peers = PeerTable::new(id(2), BTreeMap::new(), vec![contact], BTreeMap::new());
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
        let old_address = String::from("b:1");
        let new_address = String::from("b:2");
        let operator_move = AddressChange {
            was: old_address,
            now: new_address,
            revision: first.revision(),
            until: None,
        };
        let start = |address_overrides| {
            PeerTable::new(id(1), BTreeMap::new(), Vec::new(), address_overrides)
        };
        let mut peers = start(BTreeMap::from([(name("b"), operator_move)]));
        let expected = |port: u8| Some(BTreeMap::from([(id(2), format!("b:{port}"))]));
        assert_eq!(peers.update(&first), expected(2));
        assert_eq!(peers.expire_address_overrides(&first), None);
        // Later it moves back to its old address.
        let locate = |ledger: &mut Ledger, port: u8| {
            let at = Location { address: Some(format!("b:{port}")), zone: None };
            let change = Command::Member(MemberChange::Locate { id: id(2), at });
            ledger.apply(None, WallTime::default(), change);
        };
        let mut ledger = first.clone();
        locate(&mut ledger, 2);
        assert_eq!(peers.update(&ledger), expected(2));
        let saved_overrides =
            peers.expire_address_overrides(&ledger).cloned().expect("the move is newly settled");
        locate(&mut ledger, 1);
        assert_eq!(peers.update(&ledger), expected(1));
        assert_eq!(peers.expire_address_overrides(&ledger), None);

        // All nodes were killed, and each needs a peer to learn its commit index.
        let mut restarted = start(saved_overrides);
        assert_eq!(restarted.update(&first), expected(2));
        assert_eq!(restarted.expire_address_overrides(&first), None);
        assert_eq!(restarted.update(&ledger), expected(1));
    }

    #[test]
    fn unknown_peer_ids_are_bounded_and_members_are_kept() {
        let id = |number| NodeId::new(number).expect("not zero");
        let name = |name: &str| NodeName::new(name).expect("a name of letters");
        let founders = ["a", "b"].map(|node| (name(node), format!("{node}:1")));
        let mut peers = PeerTable::new(id(1), BTreeMap::new(), Vec::new(), BTreeMap::new());
        peers.update(&Ledger::new(Members::founding(founders)));
        // The highest id connects first.
        for number in (2..1000).rev() {
            peers.on_connected(id(number), Incarnation::from_random(number));
            peers.on_address(id(number), format!("{number}:1"));
            peers.last_rejections.insert(id(number), Rejected::NotMember { id: id(1) });
        }
        peers.on_connected(id(1000), Incarnation::from_random(1000));
        let kept_ids: Vec<_> = (2..=2 + Members::MAX_UNKNOWN_NODES as u64).map(id).collect();
        assert_eq!(peers.connected.keys().copied().collect::<Vec<_>>(), kept_ids);
        assert_eq!(peers.advertised_addresses.keys().copied().collect::<Vec<_>>(), kept_ids);
        assert_eq!(peers.last_rejections.keys().copied().collect::<Vec<_>>(), kept_ids);
        assert_eq!(peers.node_of(Incarnation::from_random(2)), Some(id(2)));
    }
}
