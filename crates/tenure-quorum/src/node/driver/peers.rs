//! The other nodes: which to dial, which are connected, which are dead.

use std::collections::{BTreeMap, BTreeSet};

use core::time::Duration;
use tenure_core::{
    Incarnation, Moment, NodeId, NodeName, Revision,
    ledger::{Ledger, Members, Role},
};
use tenure_replica::Input;
use tokio::task::JoinSet;

use super::{Driver, place::Hearsay};
use crate::{
    clock,
    node::{
        introduction::{self, Acquaintance, Introduction},
        strangers::Founder,
    },
    storage::Move,
    tls::Credentials,
    wire::Rejected,
};

/// The replica hears of the relays here no more often: it tells the quorum leader once in a second.
const MEMBERS_APART: Duration = Duration::from_millis(100);

/// What this node knows of the others.
#[derive(Debug)]
pub(super) struct Peers {
    me: NodeId,
    dial: BTreeMap<NodeName, String>,
    acquaintances: Vec<Acquaintance>,
    /// What others are being asked: who there is, while this node has no log and knows nobody, or whether its
    /// place is elsewhere.
    pub(super) asking: JoinSet<Hearsay>,
    /// This node, if it founds a cluster or has founded the one that it is in.
    pub(super) founder: Option<Founder>,
    /// When this founder may next ask the nodes that it waits for.
    pub(super) asks_at: Moment,
    /// What this founder was last told of the cluster that the others are in.
    pub(super) told: String,
    /// Nodes that an operator says are elsewhere than the log has them.
    moved: BTreeMap<NodeName, Move>,
    /// How far the log is applied that the members are from.
    revision: Revision,
    /// Under which start of its process each connected node runs.
    pub(super) present: BTreeMap<NodeId, Incarnation>,
    members: Option<Members>,
    /// Where nodes said that they are when they dialled this one. The log may not know it yet, and
    /// may never learn it from a node that no other can answer.
    said: BTreeMap<NodeId, String>,
    /// Nodes that dialled this one and are connected.
    callers: BTreeSet<NodeId>,
    /// What each node last said when it refused this one.
    rejected: BTreeMap<NodeId, Rejected>,
    /// When the replica may hear again which relays are here.
    members_at: Moment,
}

impl Peers {
    pub(super) fn new(
        me: NodeId,
        dial: BTreeMap<NodeName, String>,
        acquaintances: Vec<Acquaintance>,
        moved: BTreeMap<NodeName, Move>,
    ) -> Self {
        Self {
            me,
            dial,
            acquaintances,
            asking: JoinSet::new(),
            founder: None,
            asks_at: Moment::default(),
            told: String::new(),
            moved,
            revision: Revision::default(),
            present: BTreeMap::new(),
            members: None,
            said: BTreeMap::new(),
            callers: BTreeSet::new(),
            rejected: BTreeMap::new(),
            members_at: Moment::default(),
        }
    }

    /// The nodes to dial, when the members have changed.
    pub(super) fn update(&mut self, ledger: &Ledger) -> Option<BTreeMap<NodeId, String>> {
        let (members, now) = (ledger.members(), ledger.revision());
        let before = std::mem::replace(&mut self.revision, now);
        // A node may have moved, and have come back.
        let passed = |it: &Move| it.until.is_some_and(|until| before < until && until <= now);
        if self.members.as_ref() == Some(members) && !self.moved.values().any(passed) {
            return None;
        }
        self.members = Some(members.clone());
        self.forget_strangers();
        Some(self.wanted(members))
    }

    /// What others say who were asked. Cancel safe.
    pub(super) async fn introduced(&mut self) -> Option<Hearsay> {
        self.asking.join_next().await?.ok()
    }

    /// Notes which moves the log knows by now: such a node may go back to where it was. Gives all when
    /// there were any.
    pub(super) fn settle_moves(&mut self, ledger: &Ledger) -> Option<&BTreeMap<NodeName, Move>> {
        let mut is_new = false;
        for (name, it) in &mut self.moved {
            let known = ledger.members().find(name);
            let differs = known.is_none_or(|(_, member)| member.address != it.was);
            // A node that has just started may not have applied yet what the operator's word is about.
            if differs && it.until.is_none() && it.revision < ledger.revision() {
                it.until = Some(ledger.revision());
                is_new = true;
            }
        }
        is_new.then_some(&self.moved)
    }

    /// A node dialled this one, and says where it is. The nodes to dial, when that changes them.
    pub(super) fn on_address(
        &mut self,
        id: NodeId,
        address: String,
    ) -> Option<BTreeMap<NodeId, String>> {
        let before = self.wanted(self.members.as_ref()?);
        self.said.insert(id, address);
        self.callers.insert(id);
        self.forget_strangers();
        Some(self.wanted(self.members.as_ref()?)).filter(|wanted| *wanted != before)
    }

    /// A node is no longer connected. The nodes to dial, when that changes them.
    pub(super) fn left(&mut self, id: NodeId) -> Option<BTreeMap<NodeId, String>> {
        let before = self.wanted(self.members.as_ref()?);
        self.callers.remove(&id);
        Some(self.wanted(self.members.as_ref()?)).filter(|wanted| *wanted != before)
    }

    /// A node is connected.
    pub(super) fn arrived(&mut self, id: NodeId, incarnation: Incarnation) {
        self.present.insert(id, incarnation);
        self.forget_strangers();
    }

    fn forget_strangers(&mut self) {
        let Some(members) = &self.members else { return };
        members.keep_known(&mut self.present);
        members.keep_known(&mut self.said);
        members.keep_known(&mut self.rejected);
    }

    /// A voter is connected with all nodes that may have to answer it; two learners need nothing
    /// from each other. But this node may have been away while the other one got its vote, so it
    /// answers whoever dials it: perhaps no other node is left to answer through. A node that joins
    /// talks to the nodes that its contact named, and to those that dial it, until the log says more.
    pub(super) fn wanted(&self, members: &Members) -> BTreeMap<NodeId, String> {
        if members.iter().len() == 0 {
            // The acquaintances may all have left before the log came. Whoever has the log dials
            // this node, and sends it when it is answered.
            let dialled = self.said.iter().map(|(id, address)| (*id, address.clone()));
            let known = self.acquaintances.iter();
            let known = known.map(|(id, name, addr)| (*id, self.address(*id, name, addr)));
            return dialled.chain(known).collect();
        }
        let votes = |id: NodeId| members.get(id).is_some_and(|m| m.role == Role::Voter);
        let i_vote = votes(self.me);
        // These nodes joined while this one was away.
        let strangers = self.said.iter().filter(|(id, _)| **id >= members.next_id());
        let strangers = strangers.map(|(id, address)| (*id, address.clone()));
        members
            .iter()
            .filter(|(id, member)| {
                let is_needed = member.role != Role::Relay && (i_vote || votes(*id));
                *id != self.me && (is_needed || self.callers.contains(id))
            })
            .map(|(id, member)| (id, self.address(id, &member.name, &member.address)))
            .chain(strangers)
            .collect()
    }

    fn address(&self, id: NodeId, name: &NodeName, known: &str) -> String {
        let moved = || {
            let it = self.moved.get(name)?;
            it.holds(known, self.revision).then_some(&it.now)
        };
        let address = self.dial.get(name).or_else(|| self.said.get(&id)).or_else(moved);
        address.cloned().unwrap_or_else(|| known.to_owned())
    }

    pub(super) fn node_of(&self, process: Incarnation) -> Option<NodeId> {
        self.present.iter().find(|(_, known)| **known == process).map(|(id, _)| *id)
    }
}

impl Driver {
    pub(super) fn meet_members(&mut self) {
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
            // The move counts for longer than it should, and is written down at the next start.
            tracing::warn!(%error, "cannot write down that the log knows where nodes have moved");
        }
    }

    /// Asks these contacts for the other nodes, if neither the log nor anybody else has named any. Until
    /// they have answered, no node is heard or spoken to.
    pub(super) fn look_for_others(
        &mut self,
        contacts: Vec<String>,
        credentials: Option<Credentials>,
        founds: bool,
    ) {
        let (name, address) = (self.identity.name.clone(), self.address.clone());
        let founder = || Founder { name, address, credentials: credentials.clone() };
        self.peers.founder = founds.then(founder);
        let has_log = self.replica.ledger().members().iter().len() > 0;
        let knows_others = has_log || !self.peers.acquaintances.is_empty();
        self.transport.take_nodes(knows_others);
        if !knows_others {
            let me = self.identity.clone();
            let found = introduction::find(me, contacts, credentials);
            self.peers.asking.spawn(async { Hearsay::Introduction(found.await) });
        }
    }

    pub(super) fn on_introduced(&mut self, introduction: Introduction) {
        match introduction {
            Ok(known) => {
                self.peers.acquaintances = known;
                self.transport.take_nodes(true);
                self.transport.set_peers(self.peers.wanted(self.replica.ledger().members()));
            }
            Err(why) => self.end(why, true),
        }
    }

    /// Tells the replica which relays are there: one may have to take a dead voter's place.
    /// Hundreds may come together, or one after another, so it is told now and then.
    pub(super) fn tell_members(&mut self, now: Moment) {
        if self.next_members().is_none_or(|at| now < at) {
            return;
        }
        self.members_changed = false;
        self.peers.members_at = now + MEMBERS_APART;
        let members = self.voter.outlet().relays();
        self.replica.handle(Input::Members(members), clock::now());
    }

    /// When the replica must be told, if other relays are here than it knows.
    pub(super) fn next_members(&self) -> Option<Moment> {
        self.members_changed.then_some(self.peers.members_at)
    }

    /// A voter that misses two heartbeats may be well, and the connection forgotten by something on
    /// the way: another one is tried long before the silence costs anybody a lease.
    pub(super) fn doubt_silent_links(&self) {
        let now = clock::moment();
        for (id, heard) in self.replica.last_heard() {
            if heard + self.transport.doubts_after() <= now {
                self.transport.doubt(id);
            }
        }
    }

    /// When the next voter is in doubt, unless it says something.
    pub(super) fn next_doubt(&self, now: Moment) -> Option<Moment> {
        let limit = self.transport.doubts_after();
        let due = self.replica.last_heard().map(|(_, heard)| heard + limit);
        due.filter(|due| *due > now).min()
    }

    /// Once is enough: it comes with every attempt to connect.
    pub(super) fn on_rejected(&mut self, by: NodeId, why: &Rejected) {
        let fatal = match why {
            Rejected::Directory { .. } => Some(why.to_string()),
            // With others that were away, too, this node would decide beside the new quorum. A node
            // that has a quorum does not believe this: a copy of a node that somebody tries out may
            // say it.
            Rejected::Cluster { replaced: true, ours, .. } if !self.voter.knows() => {
                Some(introduction::replaced(&self.identity.name, *ours))
            }
            // Only a node that has applied the removal says so; ids are never used again.
            Rejected::NotMember { .. } => Some(tenure_replica::removed(&self.identity.name)),
            // The version of a cluster never goes back.
            Rejected::Protocol { ours, theirs } if theirs < ours => Some(why.to_string()),
            _ => None,
        };
        if let Rejected::Cluster { replaced: false, .. } = why
            && let Some(at) = self.peers.wanted(self.replica.ledger().members()).remove(&by)
        {
            self.on_stranger(at, true);
        }
        if self.peers.rejected.get(&by) != Some(why) {
            match why {
                // The log makes a relay keep it, too, a moment before that relay knows.
                Rejected::NoLog { .. } => tracing::debug!(%by, %why, "a node refuses this one"),
                Rejected::Cluster { replaced: false, .. } if self.is_unsettled() => {}
                // The node ends with these words.
                _ if fatal.is_some() => {}
                _ => tracing::warn!(%by, %why, "a node refuses this one"),
            }
            self.peers.rejected.insert(by, why.clone());
        }
        if let Some(fatal) = fatal {
            self.end(fatal, !matches!(why, Rejected::Protocol { .. }));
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
    fn members_that_joined_while_a_node_was_away_are_answered_where_they_say_they_are() {
        let id = |number| NodeId::new(number).expect("not zero");
        let name = |name: &str| NodeName::new(name).expect("a name of letters");
        let at = |name: &str| format!("{name}:1");
        let founders = Members::founding(["a", "b"].map(|it| (name(it), at(it))));
        let mut ledger = Ledger::new(founders);
        let mut peers = Peers::new(id(1), BTreeMap::new(), Vec::new(), BTreeMap::new());
        let known = BTreeMap::from([(id(2), at("b"))]);
        assert_eq!(peers.update(&ledger), Some(known.clone()));
        let with_stranger = BTreeMap::from([(id(2), at("b")), (id(3), at("c"))]);
        assert_eq!(peers.on_address(id(3), at("c")), Some(with_stranger));

        // Until the log says that it has left.
        let add = MemberChange::Add {
            id: id(3),
            name: name("c"),
            address: at("c"),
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
    fn whoever_dials_is_answered_for_as_long_as_it_is_connected_whatever_the_log_says_of_it() {
        let id = |number| NodeId::new(number).expect("not zero");
        let at = |name: &str| format!("{name}:1");
        let founder = NodeName::new("a").expect("a name of letters");
        let mut ledger = Ledger::new(Members::founding([(founder, at("a"))]));
        let joined = [("b", 2, Role::Learner), ("c", 3, Role::Learner), ("d", 4, Role::Relay)];
        for (name, number, role) in joined {
            let add = MemberChange::Add {
                id: id(number),
                name: NodeName::new(name).expect("a name of letters"),
                address: at(name),
                directory: number,
                role,
                zone: None,
            };
            ledger.apply(None, WallTime::default(), Command::Member(add));
        }
        let mut peers = Peers::new(id(2), BTreeMap::new(), Vec::new(), BTreeMap::new());
        let voters = BTreeMap::from([(id(1), at("a"))]);
        assert_eq!(peers.update(&ledger), Some(voters.clone()));
        for (name, caller) in [("c", id(3)), ("d", id(4))] {
            let mut with_caller = voters.clone();
            with_caller.insert(caller, at(name));
            assert_eq!(peers.on_address(caller, at(name)), Some(with_caller));
            assert_eq!(peers.left(caller), Some(voters.clone()));
        }
        assert_eq!(peers.left(id(1)), None);
    }

    #[test]
    fn who_joins_answers_whoever_may_have_the_log() {
        let id = |number| NodeId::new(number).expect("not zero");
        let at = |name: &str| format!("{name}:1");
        let contact = (id(1), NodeName::new("a").expect("a name of letters"), at("a"));
        let mut peers = Peers::new(id(2), BTreeMap::new(), vec![contact], BTreeMap::new());
        let contact = BTreeMap::from([(id(1), at("a"))]);
        assert_eq!(peers.update(&Ledger::new(Members::default())), Some(contact.clone()));
        // Node 3 joined after this node, and may still be there when the contact is not.
        let with_another = contact.into_iter().chain([(id(3), at("c"))]).collect();
        assert_eq!(peers.on_address(id(3), at("c")), Some(with_another));
        // To a node without a log, every id is one that anybody may claim.
        let mut dials = BTreeMap::new();
        for number in 4..1000 {
            dials = peers.on_address(id(number), at("x")).unwrap_or(dials);
        }
        assert_eq!(dials.len(), 1 + Members::STRANGERS);
    }

    #[test]
    fn what_an_operator_said_of_a_move_counts_until_the_log_knows_it() {
        let id = |number| NodeId::new(number).expect("not zero");
        let name = |name: &str| NodeName::new(name).expect("a name of letters");
        let founders = Members::founding(["a", "b"].map(|it| (name(it), format!("{it}:1"))));
        let first = Ledger::new(founders);
        let (was, now) = (String::from("b:1"), String::from("b:2"));
        let told = Move { was, now, revision: first.revision(), until: None };
        let start = |moved| Peers::new(id(1), BTreeMap::new(), Vec::new(), moved);
        let mut peers = start(BTreeMap::from([(name("b"), told)]));
        let there = |port: u8| Some(BTreeMap::from([(id(2), format!("b:{port}"))]));
        assert_eq!(peers.update(&first), there(2));
        assert_eq!(peers.settle_moves(&first), None);
        // Later it goes back to where it was.
        let locate = |ledger: &mut Ledger, port: u8| {
            let at = Location { address: Some(format!("b:{port}")), zone: None };
            let change = Command::Member(MemberChange::Locate { id: id(2), at });
            ledger.apply(None, WallTime::default(), change);
        };
        let mut ledger = first.clone();
        locate(&mut ledger, 2);
        assert_eq!(peers.update(&ledger), there(2));
        let noted = peers.settle_moves(&ledger).cloned().expect("it is news");
        locate(&mut ledger, 1);
        assert_eq!(peers.update(&ledger), there(1));
        assert_eq!(peers.settle_moves(&ledger), None);

        // All nodes were killed, and each needs another one to know how much of its log counts.
        let mut again = start(noted);
        assert_eq!(again.update(&first), there(2));
        assert_eq!(again.settle_moves(&first), None);
        assert_eq!(again.update(&ledger), there(1));
    }

    #[test]
    fn of_ids_that_anybody_may_claim_a_few_are_remembered_and_every_member() {
        let id = |number| NodeId::new(number).expect("not zero");
        let name = |name: &str| NodeName::new(name).expect("a name of letters");
        let founders = ["a", "b"].map(|it| (name(it), format!("{it}:1")));
        let mut peers = Peers::new(id(1), BTreeMap::new(), Vec::new(), BTreeMap::new());
        peers.update(&Ledger::new(Members::founding(founders)));
        // The first one that comes has the highest.
        for number in (2..1000).rev() {
            peers.arrived(id(number), Incarnation::from_random(number));
            peers.on_address(id(number), format!("{number}:1"));
            peers.rejected.insert(id(number), Rejected::NotMember { id: id(1) });
        }
        peers.arrived(id(1000), Incarnation::from_random(1000));
        let kept: Vec<_> = (2..=2 + Members::STRANGERS as u64).map(id).collect();
        assert_eq!(peers.present.keys().copied().collect::<Vec<_>>(), kept);
        assert_eq!(peers.said.keys().copied().collect::<Vec<_>>(), kept);
        assert_eq!(peers.rejected.keys().copied().collect::<Vec<_>>(), kept);
        assert_eq!(peers.node_of(Incarnation::from_random(2)), Some(id(2)));
    }
}
