//! Which connections are let in.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{
    ClusterId, Incarnation, NodeId, NodeName,
    ledger::{
        Command, Members, Role, Versions,
        records::{Bound, Condition, Keys, Operation, Property, Put, Relation, Transaction},
    },
};
use tenure_replica::{MemberWish, Wish};

use super::host::{draw_incarnation, this_host};
use crate::{
    tls::Bearer,
    wire::{Dialler, Hello, Host, PROTOCOL, Question, Rejected, Welcome},
};

/// What this node is to others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The node's cluster.
    pub cluster: ClusterId,
    /// The node's id.
    pub id: NodeId,
    /// The node's name.
    pub name: NodeName,
    /// Random number of its data directory.
    pub directory: u64,
    /// This start of its process.
    pub incarnation: Incarnation,
    /// Where the node runs.
    pub host: Host,
    /// Where the other nodes reach it, `host:port`, if it says so.
    pub address: Option<String>,
    /// The clusters that its own took the place of.
    pub replaces: Vec<ClusterId>,
}

impl Identity {
    /// The owner of a data directory, as this start of this process.
    ///
    /// # Errors
    /// When the system gives no random numbers.
    pub fn of(owner: &crate::storage::Identity) -> std::io::Result<Self> {
        Ok(Self {
            cluster: owner.cluster,
            id: owner.node,
            name: owner.name.clone(),
            directory: owner.directory,
            incarnation: draw_incarnation()?,
            host: this_host(),
            address: None,
            replaces: Vec::new(),
        })
    }

    /// What this node says first when it dials another.
    pub(crate) fn hello(&self) -> Hello {
        let Self { id, directory, .. } = *self;
        Hello {
            protocol: PROTOCOL,
            software: crate::SOFTWARE.to_owned(),
            cluster: Some(self.cluster),
            dialler: Dialler::Node {
                id,
                name: self.name.clone(),
                directory,
                address: self.address.clone(),
            },
            incarnation: self.incarnation,
            host: self.host.clone(),
            reads_boards: false,
            reads_parts: false,
            speaks: Versions::HERE,
        }
    }

    /// What this node answers; `socket` is where local processes find it.
    pub(super) fn welcome(&self, socket: Option<&str>, clients: u32) -> Welcome {
        Welcome {
            protocol: PROTOCOL,
            software: crate::SOFTWARE.to_owned(),
            cluster: self.cluster,
            id: self.id,
            name: self.name.clone(),
            incarnation: self.incarnation,
            host: self.host.clone(),
            socket: socket.map(str::to_owned),
            clients,
            forgets: true,
            founding: None,
            near: Vec::new(),
        }
    }

    /// Whether a stranger speaks our language and means our cluster.
    pub(crate) fn check(&self, hello: &Hello, founding: Option<ClusterId>) -> Result<(), Rejected> {
        if hello.protocol != PROTOCOL {
            return Err(Rejected::Protocol { ours: PROTOCOL, theirs: hello.protocol });
        }
        match hello.cluster {
            Some(theirs) if theirs != self.cluster && Some(theirs) != founding => {
                let replaced = self.replaces.contains(&theirs);
                Err(Rejected::Cluster { ours: self.cluster, theirs, replaced })
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// A node must be the one that its certificate names. A client may be anybody's: what it may do is
/// asked later.
pub(crate) fn check_bearer(bearer: &Bearer, dialler: &Dialler) -> Result<(), Rejected> {
    let name = match dialler {
        Dialler::Node { name, .. } | Dialler::Member { name, .. } => name.clone(),
        Dialler::Client => return Ok(()),
    };
    let claimed = Bearer::Node(name);
    if *bearer == claimed {
        return Ok(());
    }
    Err(Rejected::Bearer { certified: bearer.to_string(), claimed: claimed.to_string() })
}

/// A node joins by itself: a client that could add one under another name could take its place.
pub(crate) fn check_question(bearer: &Bearer, question: &Question) -> Result<(), String> {
    let Question::Wish { wish: Wish::Member(MemberWish::Add { name, .. }), .. } = question else {
        return Ok(());
    };
    if *bearer == Bearer::Node(name.clone()) {
        return Ok(());
    }
    Err(format!("node {name} joins with a certificate of its own, and this is that of {bearer}"))
}

/// Whether another user of this machine may ask this, and what he can do in its place. What he writes is
/// given the condition that it replaces nothing that ends with a lease: that may be the key of a leader.
pub(crate) fn confine(question: &mut Question) -> Result<(), &'static str> {
    if let Question::Wish { wish: Wish::Command(Command::Transact(transaction)), .. } = question {
        let written = published(transaction)
            .ok_or("others write settings only as leaders (--election), or need a certificate")?;
        let (with, is) = (Property::Session(None), Relation::Equal);
        let without_lease = |keys| Condition::Record { keys, with: with.clone(), is };
        transaction.conditions.extend(written.into_iter().map(without_lease));
    }
    match is_operators(question) {
        true => Err("others need a certificate"),
        false => Ok(()),
    }
}

/// The settings that a leader writes or removes with this; none when it does anything else.
fn published(transaction: &Transaction) -> Option<Vec<Keys>> {
    let Transaction { conditions, then, otherwise } = transaction;
    let as_leader = conditions.iter().any(|it| matches!(it, Condition::Leads { .. }));
    let written = then.iter().map(|step| match step {
        Operation::Put(Put { key, session: Bound::Nothing, .. }) => Some(Keys::one(key.clone())),
        Operation::Delete { keys, .. } => Some(keys.clone()),
        _ => None,
    });
    // What begins with a zero byte is the nodes' own.
    let is_setting = |keys: &Keys| keys.first.first().is_some_and(|byte| *byte != 0);
    let written: Option<_> = written.map(|keys| keys.filter(is_setting)).collect();
    written.filter(|_| as_leader && otherwise.is_empty())
}

/// Whether this concerns what others hold, or the nodes themselves. Only the port for clients of etcd knows
/// whose a lease is.
fn is_operators(question: &Question) -> bool {
    match question {
        Question::Renew { session } => session.is_lease(),
        Question::Wish { wish: Wish::Command(command), .. }
            if command.session().is_some_and(|session| session.is_lease()) =>
        {
            true
        }
        Question::Wish { wish: Wish::Member(_), .. }
        | Question::KeepAlive { .. }
        | Question::Died { .. }
        | Question::TransferQuorum { .. } => true,
        Question::Wish { wish: Wish::Command(command), .. } => matches!(
            command,
            Command::Reserve { .. }
                | Command::CancelReserve { .. }
                | Command::Evict { .. }
                | Command::FinishEviction { .. }
                | Command::LiftBan { .. }
                | Command::Pause { .. }
                | Command::Resume { .. }
                | Command::Forget { .. }
                | Command::LimitRecords(_)
                | Command::Member(_)
        ),
        _ => false,
    }
}

/// What the ledger of this node says about the nodes.
#[derive(Debug, Default)]
pub(crate) struct Roll {
    /// Members with their names, and the data directory they are known with.
    members: BTreeMap<NodeId, (NodeName, Option<u64>)>,
    /// The members that have no vote.
    voteless: BTreeSet<NodeId>,
    /// Ids from here on were never used, as far as this node knows.
    next: u64,
    /// The version of the cluster; 0 while nothing is known of it.
    version: u16,
}

impl Roll {
    pub(crate) fn of(members: &Members) -> Self {
        Self {
            members: members
                .iter()
                .map(|(id, member)| (id, (member.name.clone(), member.directory)))
                .collect(),
            voteless: members
                .iter()
                .filter(|(_, member)| member.role != Role::Voter)
                .map(|(id, _)| id)
                .collect(),
            next: members.next_id().get(),
            version: members.version(),
        }
    }

    /// An id that this node has never heard of may be a member that was added while it was
    /// away; it is let in, or this node could not learn of it from that very member. An id that
    /// was used and is no member was removed.
    pub(super) fn check(
        &self,
        id: NodeId,
        name: &NodeName,
        directory: u64,
    ) -> Result<(), Rejected> {
        self.check_name(id, name)?;
        match self.members.get(&id) {
            Some((_, Some(known))) if *known != directory => {
                Err(Rejected::Directory { id, name: name.clone() })
            }
            Some(_) => Ok(()),
            None if id.get() < self.next => Err(Rejected::NotMember { id }),
            None => Ok(()),
        }
    }

    /// A node that cannot read what the log may hold is told so before it gets any of it.
    pub(super) fn check_version(&self, speaks: Versions) -> Result<(), Rejected> {
        match self.version == 0 || speaks.includes(self.version) {
            true => Ok(()),
            false => Err(Rejected::Protocol { ours: self.version, theirs: speaks.most }),
        }
    }

    /// A certificate speaks for a name; the ledger says which id belongs to that name.
    pub(super) fn check_name(&self, id: NodeId, name: &NodeName) -> Result<(), Rejected> {
        match self.members.get(&id) {
            Some((known, _)) if known != name => Err(Rejected::Bearer {
                certified: format!("node {name}"),
                claimed: format!("node {known} (id {id})"),
            }),
            _ => Ok(()),
        }
    }

    /// Voters speak with each other all the time. A learner speaks with the quorum leader, and has
    /// nothing to say to another voter, nor that one to it.
    pub(super) fn may_be_silent(&self, one: NodeId, other: NodeId) -> bool {
        self.voteless.contains(&one) || self.voteless.contains(&other)
    }

    pub(super) fn removed(&self, id: NodeId) -> bool {
        id.get() < self.next && !self.members.contains_key(&id)
    }
}
