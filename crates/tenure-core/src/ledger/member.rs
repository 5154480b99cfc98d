//! Cluster membership.

use alloc::{collections::BTreeMap, format, string::String};
use serde::{Deserialize, Serialize};

use super::{EventKind, Outcome, Refusal, Versions};
use crate::{NodeId, NodeName, Zone};

/// A node's role in the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Votes.
    Voter,
    /// Receives the log and does not vote (yet).
    Learner,
    /// Keeps no log. Serves nearby processes through a voter, and may be enrolled as a learner when
    /// the cluster needs another voter.
    #[serde(rename = "member")]
    Relay,
}

/// One node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The node's name.
    pub name: NodeName,
    /// The peer address, `host:port`.
    pub address: String,
    /// The node's role.
    pub role: Role,
    /// The id of the data directory that the node was first seen with. A node that returns with a
    /// different directory has lost its log, and must not vote under its old id.
    pub directory: Option<u64>,
    /// The node's zone, if configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Zone>,
    /// This voter has been replaced. It is demoted as soon as there is a quorum without it.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub retiring: bool,
}

impl Member {
    fn new(name: NodeName, address: String, role: Role) -> Self {
        Self { name, address, role, directory: None, zone: None, retiring: false }
    }
}

/// The zone and address that a node advertises.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// The node's zone, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Zone>,
    /// The peer address, `host:port`. `None` if it is unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}

impl Location {
    /// Whether this location matches the member's recorded one.
    #[must_use]
    pub fn is_of(&self, member: &Member) -> bool {
        let is_same_address = |address: &String| *address == member.address;
        self.zone == member.zone && self.address.as_ref().is_none_or(is_same_address)
    }
}

/// A membership change. Changes to the voters or learners are Raft configuration changes, applied
/// one at a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberChange {
    /// Adds a node that does not vote yet.
    Add {
        /// The node's id, never used before. A [`Role::Relay`] gets the next free id if this one is
        /// taken by then.
        id: NodeId,
        /// The node's name, which must not be in use.
        name: NodeName,
        /// The peer address.
        address: String,
        /// The id of its data directory.
        directory: u64,
        /// [`Role::Learner`] or [`Role::Relay`].
        role: Role,
        /// The node's zone, if configured.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        zone: Option<Zone>,
    },
    /// A relay becomes a learner.
    Enrol {
        /// The relay.
        id: NodeId,
    },
    /// A learner becomes a voter.
    Promote {
        /// The learner.
        id: NodeId,
        /// The voter that it replaces, which is [`Member::retiring`] from then on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        instead_of: Option<NodeId>,
    },
    /// A voter becomes a learner, which may vote again.
    Demote {
        /// The voter.
        id: NodeId,
    },
    /// Updates a node's zone or address.
    Locate {
        /// The node.
        id: NodeId,
        /// The new location.
        at: Location,
    },
    /// Removes a node permanently.
    Remove {
        /// The node.
        id: NodeId,
    },
    /// Records a founding node's data directory on first contact.
    Seen {
        /// The node.
        id: NodeId,
        /// The id of its data directory.
        directory: u64,
    },
    /// Raises the cluster version, once all nodes support it.
    Raise {
        /// The version.
        version: u16,
        /// The highest node id at the time of the check. Refused if a node has joined since.
        highest: u64,
    },
}

impl MemberChange {
    fn is_raft_change(&self) -> bool {
        !matches!(self, Self::Add { role: Role::Relay, .. })
    }
}

/// All nodes, and the next free id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    nodes: BTreeMap<NodeId, Member>,
    /// The highest id ever used. Ids are never reused.
    #[serde(deserialize_with = "crate::number::bounded_counter")]
    highest: u64,
    /// The cluster version. `None` for version 1, so that old and new releases write byte-identical
    /// data for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    version: Option<u16>,
}

impl Members {
    /// Maximum number of non-members that [`Members::retain_known`] retains.
    pub const MAX_UNKNOWN_NODES: usize = 16;

    /// The first nodes of a cluster, all of them voters, numbered from 1 in the order given.
    #[must_use]
    pub fn founding(nodes: impl IntoIterator<Item = (NodeName, String)>) -> Self {
        let mut members = Self::default();
        for (name, address) in nodes {
            let id = members.next_id();
            members.highest = id.get();
            members.nodes.insert(id, Member::new(name, address, Role::Voter));
        }
        members
    }

    /// A membership that contains only this node, existing or new. Ids of the other nodes are not
    /// reused.
    pub(super) fn reduced_to(&self, id: NodeId, node: Member) -> Self {
        Self { nodes: BTreeMap::from([(id, node)]), highest: self.highest.max(id.get()), ..*self }
    }

    /// The next unused id.
    #[must_use]
    pub fn next_id(&self) -> NodeId {
        NodeId::new(self.highest + 1).expect("an incremented id is not zero")
    }

    /// The cluster version, which determines the commands that the log may contain.
    #[must_use]
    pub fn version(&self) -> u16 {
        self.version.unwrap_or(Versions::FIRST.min)
    }

    /// The change that raises the version, if no node joins before it.
    #[must_use]
    pub fn raise_to(&self, version: u16) -> MemberChange {
        MemberChange::Raise { version, highest: self.highest }
    }

    /// All nodes by id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (NodeId, &Member)> {
        self.nodes.iter().map(|(&id, member)| (id, member))
    }

    /// One node.
    #[must_use]
    pub fn get(&self, id: NodeId) -> Option<&Member> {
        self.nodes.get(&id)
    }

    /// The node of that name.
    #[must_use]
    pub fn find(&self, name: &NodeName) -> Option<(NodeId, &Member)> {
        self.iter().find(|(_, member)| member.name == *name)
    }

    /// Prunes `nodes` to the members and the few lowest unused ids: those nodes may have joined
    /// without this ledger knowing yet. The bound is needed because any authorized peer can claim
    /// any unused id.
    pub fn retain_known<T>(&self, nodes: &mut BTreeMap<NodeId, T>) {
        let next_id = self.next_id();
        let mut unknown_count = 0;
        nodes.retain(|id, _| {
            unknown_count += usize::from(*id >= next_id);
            self.get(*id).is_some() || (*id >= next_id && unknown_count <= Self::MAX_UNKNOWN_NODES)
        });
    }

    /// The number of voters.
    #[must_use]
    pub fn voters(&self) -> usize {
        self.nodes.values().filter(|member| member.role == Role::Voter).count()
    }

    /// Validates a change without applying it.
    ///
    /// # Errors
    /// [`Refusal::Member`] with the reason.
    pub fn check(&self, change: &MemberChange) -> Result<(), Refusal> {
        let refuse = |reason: String| Err(Refusal::Member { why: reason });
        match change {
            MemberChange::Add { name, role: Role::Voter, .. } => {
                refuse(format!("{name} must receive the log before it votes"))
            }
            MemberChange::Add { id, name, .. } => {
                if let Some((existing_id, _)) = self.find(name) {
                    return refuse(format!(
                        "a node named {name} is already a member (id {existing_id})"
                    ));
                }
                // A relay's id is assigned on apply, because many may be joining concurrently.
                if id.get() <= self.highest && change.is_raft_change() {
                    return refuse(format!("node id {id} was used before"));
                }
                Ok(())
            }
            MemberChange::Promote { id, instead_of } => {
                let member = self.require_member(*id)?;
                if member.role == Role::Relay {
                    return refuse(format!("{} must receive the log before it votes", member.name));
                }
                match instead_of.map(|id| self.require_member(id)).transpose()? {
                    Some(Member { name, role: Role::Learner | Role::Relay, .. }) => {
                        refuse(format!("{name} does not vote: nobody can vote in its stead"))
                    }
                    Some(_) if *instead_of == Some(*id) => {
                        refuse(format!("{} cannot take its own place", member.name))
                    }
                    _ => Ok(()),
                }
            }
            MemberChange::Demote { id } => match self.require_member(*id)? {
                Member { name, role: Role::Relay, .. } => refuse(format!("{name} does not vote")),
                Member { name, role: Role::Voter, .. } if self.voters() == 1 => {
                    refuse(format!("{name} is the last voter"))
                }
                _ => Ok(()),
            },
            MemberChange::Remove { id } => match self.require_member(*id)? {
                Member { name, role: Role::Voter, .. } if self.voters() == 1 => {
                    refuse(format!("{name} is the last voter"))
                }
                _ => Ok(()),
            },
            MemberChange::Enrol { id } | MemberChange::Locate { id, .. } => {
                self.require_member(*id).map(drop)
            }
            MemberChange::Seen { id, directory } => match self.require_member(*id)? {
                member if member.directory.is_some_and(|known| known != *directory) => {
                    refuse(format!("{} is known with another data directory", member.name))
                }
                _ => Ok(()),
            },
            MemberChange::Raise { highest, .. } if *highest != self.highest => {
                refuse(String::from("a node has joined meanwhile"))
            }
            MemberChange::Raise { .. } => Ok(()),
        }
    }

    fn require_member(&self, id: NodeId) -> Result<&Member, Refusal> {
        self.nodes
            .get(&id)
            .ok_or_else(|| Refusal::Member { why: format!("node {id} is not a member") })
    }

    /// Applies a change. There is no event if it was already applied.
    pub(super) fn apply(&mut self, change: MemberChange) -> (Outcome, Option<EventKind>) {
        if let Err(refusal) = self.check(&change) {
            return (Outcome::Refused(refusal), None);
        }
        match change {
            MemberChange::Add { id, name, address, directory, role, zone } => {
                let id = if role == Role::Relay { self.next_id().max(id) } else { id };
                self.highest = id.get();
                let event =
                    EventKind::MemberAdded { id, name: name.clone(), address: address.clone() };
                let directory = Some(directory);
                let member = Member { directory, zone, ..Member::new(name, address, role) };
                self.nodes.insert(id, member);
                (Outcome::Member { id }, Some(event))
            }
            MemberChange::Enrol { id } => {
                let event = self.nodes.get_mut(&id).and_then(|member| {
                    let was_relay = member.role == Role::Relay;
                    if was_relay {
                        member.role = Role::Learner;
                    }
                    was_relay.then(|| EventKind::MemberEnrolled { id, name: member.name.clone() })
                });
                (Outcome::Member { id }, event)
            }
            MemberChange::Promote { id, instead_of } => {
                // A repeated promotion of a voter must not retire another node.
                let is_learner =
                    self.nodes.get(&id).is_some_and(|member| member.role == Role::Learner);
                let replaced = instead_of.filter(|_| is_learner);
                if let Some(replaced) = replaced.and_then(|replaced| self.nodes.get_mut(&replaced))
                {
                    replaced.retiring = true;
                }
                let event = self.nodes.get_mut(&id).and_then(|member| {
                    let was_learner = member.role == Role::Learner;
                    member.role = Role::Voter;
                    was_learner.then(|| EventKind::MemberPromoted { id, name: member.name.clone() })
                });
                (Outcome::Member { id }, event)
            }
            MemberChange::Demote { id } => {
                let event = self.nodes.get_mut(&id).and_then(|member| {
                    let was_voter = member.role == Role::Voter;
                    (member.role, member.retiring) = (Role::Learner, false);
                    was_voter.then(|| EventKind::MemberDemoted { id, name: member.name.clone() })
                });
                (Outcome::Member { id }, event)
            }
            MemberChange::Locate { id, at } => {
                let event = self.nodes.get_mut(&id).and_then(|member| {
                    let has_moved = !at.is_of(member);
                    member.zone.clone_from(&at.zone);
                    if let Some(address) = &at.address {
                        member.address.clone_from(address);
                    }
                    has_moved.then_some(EventKind::MemberLocated { id, at })
                });
                (Outcome::Member { id }, event)
            }
            MemberChange::Remove { id } => {
                let member = self.nodes.remove(&id);
                let event = member.map(|member| EventKind::MemberRemoved { id, name: member.name });
                (Outcome::Member { id }, event)
            }
            MemberChange::Seen { id, directory } => {
                let event = self.nodes.get_mut(&id).and_then(|member| {
                    let is_first_contact = member.directory.replace(directory).is_none();
                    is_first_contact.then_some(EventKind::MemberSeen { id })
                });
                (Outcome::Member { id }, event)
            }
            MemberChange::Raise { version, .. } => {
                let is_raised = version > self.version();
                if is_raised {
                    self.version = Some(version);
                }
                (Outcome::Done, is_raised.then_some(EventKind::VersionRaised { version }))
            }
        }
    }
}
