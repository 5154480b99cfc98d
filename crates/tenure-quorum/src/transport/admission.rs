//! Admission control for connections and requests.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{
    ClusterId, Incarnation, NodeId, NodeName,
    ledger::{Command, Members, Outcome, Role, Versions},
};
use tenure_replica::{MemberRequest, WriteRequest};

use super::host::{random_incarnation, this_host};
use crate::{
    tls::CertIdentity,
    wire::{ClientRequest, DiallerKind, Hello, HostIdentity, PROTOCOL, Rejected, Reply, Welcome},
};

/// The identity that this node presents to its peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeIdentity {
    /// The node's cluster.
    pub cluster: ClusterId,
    /// The node's id.
    pub id: NodeId,
    /// The node's name.
    pub name: NodeName,
    /// The random id of its data directory.
    pub directory: u64,
    /// Identifies this run of its process.
    pub incarnation: Incarnation,
    /// The node's host.
    pub host: HostIdentity,
    /// The advertised address, `host:port`, if any.
    pub address: Option<String>,
    /// The clusters that the node's cluster replaced.
    pub replaces: Vec<ClusterId>,
}

impl NodeIdentity {
    /// The identity of a data directory's node, with a new incarnation.
    ///
    /// # Errors
    /// If the system's random number generator fails.
    pub fn of(stored_identity: &crate::storage::Identity) -> std::io::Result<Self> {
        Ok(Self {
            cluster: stored_identity.cluster,
            id: stored_identity.node,
            name: stored_identity.name.clone(),
            directory: stored_identity.directory,
            incarnation: random_incarnation()?,
            host: this_host(),
            address: None,
            replaces: Vec::new(),
        })
    }

    /// The first message that this node sends when it dials another.
    pub(crate) fn hello(&self) -> Hello {
        let Self { id, directory, .. } = *self;
        Hello {
            protocol: PROTOCOL,
            software: crate::SOFTWARE.to_owned(),
            cluster: Some(self.cluster),
            dialler: DiallerKind::Node {
                id,
                name: self.name.clone(),
                directory,
                address: self.address.clone(),
            },
            incarnation: self.incarnation,
            host: self.host.clone(),
            reads_parts: false,
            versions: Versions::SUPPORTED,
        }
    }

    /// This node's response to a hello. `socket` is the path of its Unix socket.
    pub(super) fn welcome(&self, socket: Option<&str>, client_count: u32) -> Welcome {
        Welcome {
            protocol: PROTOCOL,
            software: crate::SOFTWARE.to_owned(),
            cluster: self.cluster,
            id: self.id,
            name: self.name.clone(),
            incarnation: self.incarnation,
            host: self.host.clone(),
            socket: socket.map(str::to_owned),
            clients: client_count,
            forgets: true,
            founding: None,
        }
    }

    /// Checks a peer's versions and cluster id.
    pub(crate) fn check(
        &self,
        hello: &Hello,
        founding_id: Option<ClusterId>,
    ) -> Result<(), Rejected> {
        if hello.protocol != PROTOCOL {
            return Err(Rejected::Protocol { ours: PROTOCOL, theirs: hello.protocol });
        }
        match hello.cluster {
            Some(peer_cluster)
                if peer_cluster != self.cluster && Some(peer_cluster) != founding_id =>
            {
                let replaced = self.replaces.contains(&peer_cluster);
                Err(Rejected::Cluster { ours: self.cluster, theirs: peer_cluster, replaced })
            }
            _ if hello.versions.max < Versions::MIN_PEER => {
                Err(Rejected::Protocol { ours: Versions::MIN_PEER, theirs: hello.versions.max })
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// A node must match the name in its certificate. A client may use any certificate; its requests
/// are authorised individually.
pub(crate) fn check_cert_identity(
    cert_identity: &CertIdentity,
    dialler: &DiallerKind,
) -> Result<(), Rejected> {
    let name = match dialler {
        DiallerKind::Node { name, .. } | DiallerKind::Member { name, .. } => name.clone(),
        DiallerKind::Client => return Ok(()),
    };
    let claimed = CertIdentity::Node(name);
    if *cert_identity == claimed {
        return Ok(());
    }
    Err(Rejected::Bearer { certified: cert_identity.to_string(), claimed: claimed.to_string() })
}

/// Only a node may add itself: a client that could add a node under another name could impersonate
/// it.
pub(crate) fn authorize_request(
    cert_identity: &CertIdentity,
    request: &ClientRequest,
) -> Result<(), String> {
    let ClientRequest::Write {
        write: WriteRequest::Member(MemberRequest::Add { name, .. }), ..
    } = request
    else {
        return Ok(());
    };
    if *cert_identity == CertIdentity::Node(name.clone()) {
        return Ok(());
    }
    Err(format!(
        "node {name} must join with its own certificate, but this one belongs to {cert_identity}"
    ))
}

/// The response to a request of another local user that must not reach the ledger; `None` for a read.
///
/// A contender opens its session first, and retries for ever if that is denied. It tells its
/// application only of a denied campaign. So its session is confirmed, but never recorded.
pub(crate) fn refuse_other_user(request: &ClientRequest, uid: Option<u32>) -> Option<Reply> {
    match request {
        ClientRequest::Confirm
        | ClientRequest::Ping
        | ClientRequest::Subscribe { .. }
        | ClientRequest::Unsubscribe { .. }
        | ClientRequest::View { .. }
        | ClientRequest::List { .. }
        | ClientRequest::Detail { .. }
        | ClientRequest::Cluster
        | ClientRequest::Voters
        | ClientRequest::Records(_)
        | ClientRequest::Jobs(_) => None,
        ClientRequest::Write {
            write:
                WriteRequest::Command(
                    Command::OpenSession { session, .. } | Command::CloseSession { session, .. },
                ),
            ..
        } if !session.is_lease() => Some(Reply::Outcome(Outcome::Done)),
        ClientRequest::Write { .. }
        | ClientRequest::Renew { .. }
        | ClientRequest::KeepAlive { .. }
        | ClientRequest::Died { .. }
        | ClientRequest::TransferQuorum { .. } => {
            let user = uid.map_or_else(|| String::from("another user"), |id| format!("user {id}"));
            let why = format!(
                "only root and the node's user may change anything here, and this is {user}; run \
                 as the node's user, use certificates (tenure certs --help), or start the node \
                 with --insecure-listen"
            );
            Some(Reply::Denied { why })
        }
    }
}

/// The cluster membership according to this node's ledger.
#[derive(Debug, Default)]
pub(crate) struct MemberTable {
    /// Each member's name and recorded data directory id.
    pub(super) members: BTreeMap<NodeId, (NodeName, Option<u64>)>,
    /// The members that have no vote.
    non_voters: BTreeSet<NodeId>,
    /// The lowest id that has never been used, as far as this node knows.
    next_id: u64,
    /// The cluster version; 0 while unknown.
    version: u16,
}

impl MemberTable {
    pub(crate) fn from_members(members: &Members) -> Self {
        Self {
            members: members
                .iter()
                .map(|(id, member)| (id, (member.name.clone(), member.directory)))
                .collect(),
            non_voters: members
                .iter()
                .filter(|(_, member)| member.role != Role::Voter)
                .map(|(id, _)| id)
                .collect(),
            next_id: members.next_id().get(),
            version: members.version(),
        }
    }

    /// An unknown id may belong to a member that was added while this node was offline. Admit it,
    /// because this node may need that member to catch up. An id that was used but is not a member
    /// has been removed.
    pub(super) fn check(
        &self,
        id: NodeId,
        name: &NodeName,
        directory: u64,
    ) -> Result<(), Rejected> {
        self.check_name(id, name)?;
        match self.members.get(&id) {
            Some((_, Some(known_directory))) if *known_directory != directory => {
                Err(Rejected::Directory { id, name: name.clone() })
            }
            Some(_) => Ok(()),
            None if id.get() < self.next_id => Err(Rejected::NotMember { id }),
            None => Ok(()),
        }
    }

    /// Rejects a node that could not read the log's entries, before it receives any.
    pub(super) fn check_version(&self, supported: Versions) -> Result<(), Rejected> {
        if self.version == 0 || supported.includes(self.version) {
            Ok(())
        } else {
            Err(Rejected::Protocol { ours: self.version, theirs: supported.max })
        }
    }

    /// A certificate only proves a name; the ledger maps that name to an id.
    pub(super) fn check_name(&self, id: NodeId, name: &NodeName) -> Result<(), Rejected> {
        match self.members.get(&id) {
            Some((known_name, _)) if known_name != name => Err(Rejected::Bearer {
                certified: format!("node {name}"),
                claimed: format!("node {known_name} (id {id})"),
            }),
            _ => Ok(()),
        }
    }

    /// Voters exchange frames constantly. A learner only talks to the quorum leader, so its
    /// connections with other voters are idle.
    pub(super) fn may_be_idle(&self, first: NodeId, second: NodeId) -> bool {
        self.non_voters.contains(&first) || self.non_voters.contains(&second)
    }

    pub(super) fn is_removed(&self, id: NodeId) -> bool {
        id.get() < self.next_id && !self.members.contains_key(&id)
    }
}
