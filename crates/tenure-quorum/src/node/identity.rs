//! Establishes a node's identity by founding a cluster, joining one, or restarting.

use std::net::SocketAddr;

use core::time::Duration;
use tenure_core::{
    ClusterId, NodeId, NodeName,
    ledger::{Ledger, Outcome, Role, Versions},
};
use tenure_protocol::rejoin::Decision;
use tenure_replica::{MemberRequest, Restored, WriteRequest};

use super::{
    NodeConfig, NodeError, Start,
    discovery::{KnownPeer, other_replicas},
    error::random_id,
    force_bootstrap,
    founders::{
        cluster_id, founding_ledger, founding_members, is_waiting_founder, new_cluster_id,
        reconcile_with_directory,
    },
    loopback_hostname::listen_towards_peers,
    survey::Survey,
};
use crate::{
    client::{Client, ClientOptions, Endpoint},
    storage::{Addresses, DataDir, ExpectedIdentity, FoundingPeers, Identity, Storage},
    tls::{CertIdentity, Credentials},
    transport::Listener,
    wire::{ClusterView, MemberView},
};

/// A node's configuration and its identity in a cluster.
#[derive(Debug)]
pub(super) struct NodeContext {
    pub(super) config: NodeConfig,
    pub(super) identity: Identity,
    pub(super) directory: DataDir,
    pub(super) address: String,
    /// The addresses of the nodes with a log, as known to a relay.
    pub(super) voters: Vec<String>,
    /// Additional addresses for discovering the nodes with a log.
    pub(super) contacts: Vec<String>,
    pub(super) credentials: Option<Credentials>,
}

impl NodeContext {
    /// The voter and contact addresses, without duplicates.
    pub(super) fn addresses(&self) -> Vec<String> {
        let contacts = self.contacts.iter().filter(|contact| !self.voters.contains(contact));
        self.voters.iter().chain(contacts).cloned().collect()
    }
}

/// The initial state of a replica.
#[derive(Debug)]
pub(super) struct ReplicaState {
    pub(super) storage: Storage,
    pub(super) restored: Restored,
    /// The ledger of a new cluster.
    pub(super) initial_ledger: Option<Ledger>,
    /// The node is founding, or has founded, its cluster.
    pub(super) is_founder: bool,
    /// The peers to use until the log lists the members.
    pub(super) known_peers: Vec<KnownPeer>,
}

/// Everything a node needs before it serves.
#[derive(Debug)]
pub(super) struct StartupState {
    pub(super) context: NodeContext,
    /// None when the node keeps no log.
    pub(super) state: Option<ReplicaState>,
    pub(super) listener: Listener,
}

const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Name of the socket file in the data directory.
const SOCKET_FILE: &str = "node.sock";

/// Does everything that must happen before the node serves:
///
/// 1. Locks the data directory, and checks `--peers` against it.
/// 2. For a founder without data, asks the peers whether the cluster already exists.
/// 3. Binds the listeners.
/// 4. Gives a new directory its identity, by founding a cluster or joining one.
/// 5. Opens the log, unless the node is a relay.
pub(super) async fn prepare(mut config: NodeConfig) -> Result<StartupState, NodeError> {
    validate(&config)?;
    let credentials = credentials(&config)?;
    let expected =
        ExpectedIdentity { name: Some(config.name.clone()), ..ExpectedIdentity::default() };
    let mut directory = DataDir::open(&config.data_dir, Some(&expected))?;
    reconcile_with_directory(&mut config, &mut directory)?;
    // Ask before listening: founders that start together would wait for each other's response.
    let existing_cluster = find_existing_cluster(&config, &directory, credentials.as_ref()).await;
    let mut listener = Listener::bind(&config.listen, Some(&config.data_dir.join(SOCKET_FILE)))?;
    listen_towards_peers(&mut listener, &config).await?;
    let mut address = match &config.advertise {
        Some(address) => address.clone(),
        None => listener.address().to_string(),
    };
    let mut joined = None;
    let mut initial_ledger = None;
    match &config.start {
        Start::Found { peers, cluster } => {
            let members = founding_members(peers);
            let (id, own_member) =
                members.find(&config.name).ok_or_else(|| not_in_peers(peers, &config.name))?;
            if config.advertise.is_none() {
                address.clone_from(&own_member.address);
            }
            initialize_founder(&config, (peers, cluster), id, &mut directory, credentials.as_ref())
                .await?;
            // Only now is the directory known to be unused and writable.
            if let Some((founding_id, contacts)) = existing_cluster {
                tracing::info!("{} has no data, rejoining its cluster", config.name);
                let target = (&contacts[..], Some(founding_id));
                joined = Some(
                    join(&config, target, &address, &mut directory, credentials.as_ref()).await?,
                );
            }
            // The node may have joined since, under another id.
            let is_founder = joined.is_none()
                && directory.identity().is_some_and(|identity| identity.node == id);
            initial_ledger = is_founder.then(|| Ledger::new(members));
        }
        Start::Join { contacts } => match directory.identity() {
            // An existing member contacts no one before serving. If all nodes restarted together,
            // they would deadlock waiting for each other.
            Some(_) if contacts.is_empty() || !is_waiting_founder(&directory) => {
                address = rejoin_address(&config, address, listener.address()).await?;
                // With contacts, ask them instead: they may know that the cluster exists and that
                // this node has lost its log.
                if contacts.is_empty() {
                    initial_ledger = founding_ledger(&directory);
                }
            }
            _ => {
                let target = (&contacts[..], None);
                joined = Some(
                    join(&config, target, &address, &mut directory, credentials.as_ref()).await?,
                );
            }
        },
    }
    let known_peers = joined.map(|view| other_replicas(view, &config.name)).unwrap_or_default();
    let uses_ephemeral_port = config.listen.ends_with(":0");
    let listen =
        if uses_ephemeral_port { listener.address().to_string() } else { config.listen.clone() };
    directory.save_addresses(&Addresses { listen, address: address.clone() })?;
    let Some(identity) = directory.identity().cloned() else { return Err(NodeError::Died) };
    // Only a relay stores a list of voters.
    let voters = directory.voters()?;
    let state = match voters {
        Some(_) => None,
        None => {
            let (storage, restored) = Storage::open(&directory)?;
            // A node that is started with `--join` still counts as a founder if it founded a cluster
            // earlier, perhaps by mistake.
            let is_founder = founding_ledger(&directory).is_some();
            let initial_ledger = initial_ledger.filter(|_| restored == Restored::default());
            Some(ReplicaState { storage, restored, initial_ledger, is_founder, known_peers })
        }
    };
    let contacts = match &config.start {
        Start::Join { contacts } => contacts.clone(),
        Start::Found { peers, .. } if voters.is_none() => {
            let other_peers = peers.iter().filter(|(name, _)| *name != config.name);
            other_peers.map(|(_, address)| address.clone()).collect()
        }
        // A relay knows the voters, and the founders may be gone.
        Start::Found { .. } => Vec::new(),
    };
    let voters = voters.unwrap_or_default();
    Ok(StartupState {
        context: NodeContext {
            config,
            identity,
            directory,
            address,
            voters,
            contacts,
            credentials,
        },
        state,
        listener,
    })
}

/// Gives a founder's directory its identity, unless it has one.
async fn initialize_founder(
    config: &NodeConfig,
    (peers, cluster): (&[(NodeName, String)], &Option<String>),
    id: NodeId,
    directory: &mut DataDir,
    credentials: Option<&Credentials>,
) -> Result<(), NodeError> {
    let founded_cluster = cluster_id(peers, cluster.as_deref());
    if config.founders_missing && force_bootstrap::has_no_raft_state(directory, id)? {
        force_bootstrap::check_founders_missing(config, peers, founded_cluster, credentials)
            .await?;
        force_bootstrap::bootstrap(directory, founded_cluster, id, &founding_members(peers))?;
    } else if directory.identity().is_none() {
        let founded_cluster = new_cluster_id(peers, cluster.as_deref())?;
        let name = config.name.clone();
        let directory_id = random_id()?;
        let identity =
            Identity { cluster: founded_cluster, node: id, name, directory: directory_id };
        let peers = peers.iter().cloned().collect();
        directory.found(identity, &FoundingPeers { peers, cluster: cluster.clone() })?;
    }
    Ok(())
}

/// The address that an existing member advertises. It keeps the one that the other nodes have for
/// it, if that still reaches it.
async fn rejoin_address(
    config: &NodeConfig,
    address: String,
    bound_address: SocketAddr,
) -> Result<String, NodeError> {
    let known = Addresses::load(&config.data_dir).map(|stored| stored.address);
    let Some(known) = known.filter(|known| *known != address && config.advertise.is_none()) else {
        return Ok(address);
    };
    if resolves_to(&known, bound_address).await {
        return Ok(known);
    }
    if bound_address.ip().is_unspecified() {
        return Err(NodeError::Moved { name: config.name.clone(), known, address });
    }
    tracing::info!(%known, %address, "node address changed, notifying peers");
    Ok(address)
}

/// Whether `known_address` reaches the bound address, as far as this host can tell. It may be spelled
/// differently, or the node may listen on a wildcard address.
async fn resolves_to(known_address: &str, bound_address: SocketAddr) -> bool {
    let Ok(mut socket_addrs) = tokio::net::lookup_host(known_address).await else { return false };
    let is_wildcard = bound_address.ip().is_unspecified();
    socket_addrs.any(|resolved| {
        resolved == bound_address || (is_wildcard && resolved.port() == bound_address.port())
    })
}

/// Creates the initial state of a relay that is promoted to a replica.
pub(super) fn promote(context: &NodeContext) -> Result<ReplicaState, NodeError> {
    context.directory.begin_log()?;
    let (storage, restored) = Storage::open(&context.directory)?;
    let known_peers = Vec::new();
    Ok(ReplicaState { storage, restored, initial_ledger: None, is_founder: false, known_peers })
}

/// Loads the certificates, and checks that they belong to this node.
fn credentials(config: &NodeConfig) -> Result<Option<Credentials>, NodeError> {
    let Some(files) = &config.certificates else { return Ok(None) };
    crate::secrets::warn_if_exposed(&files.key);
    let name = config.name.clone();
    let credentials = match Credentials::load(files.clone()) {
        Ok(credentials) => credentials,
        Err(source) => return Err(NodeError::Certificates { name, source }),
    };
    match credentials.own().identity {
        Some(identity) if identity != CertIdentity::Node(name.clone()) => {
            Err(NodeError::Bearer { name, bearer: identity, path: files.cert.clone() })
        }
        _ => Ok(Some(credentials)),
    }
}

fn validate(config: &NodeConfig) -> Result<(), NodeError> {
    let min = config.heartbeat * 3;
    if config.heartbeat.is_zero() || config.election_timeout < min {
        return Err(NodeError::Config(format!(
            "an election timeout of {:?} is too short for a heartbeat of {:?}: at least {min:?} \
             is needed, so that two lost heartbeats do not start an election",
            config.election_timeout, config.heartbeat,
        )));
    }
    let max = config.election_timeout;
    if let Some(min) = config.election_timeout_least.filter(|min| *min > max) {
        return Err(NodeError::Config(format!(
            "an election timeout between {min:?} and {max:?}: the minimum must not exceed the \
             maximum"
        )));
    }
    if let Start::Found { peers, .. } = &config.start {
        let mut names: Vec<_> = peers.iter().map(|(name, _)| name).collect();
        names.sort();
        if let Some(duplicate) = names.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(NodeError::Config(format!(
                "the list of peers names {} twice",
                duplicate[0]
            )));
        }
        let mut addresses: Vec<_> = peers.iter().map(|(_, address)| address).collect();
        addresses.sort();
        if let Some(duplicate) = addresses.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(NodeError::Config(format!(
                "the list of peers gives the address {} to two nodes",
                duplicate[0]
            )));
        }
        if peers.len() > 7 {
            return Err(NodeError::Config(format!(
                "{} founding voters are too many: 3 or 5 survive one or two failures, 7 survive \
                 three; let the others join with --join",
                peers.len()
            )));
        }
    }
    Ok(())
}

fn not_in_peers(peers: &[(NodeName, String)], name: &NodeName) -> NodeError {
    let names: Vec<_> = peers.iter().map(|(name, _)| name.to_string()).collect();
    NodeError::NotInPeers { name: name.clone(), peers: names.join(", ") }
}

/// The founding id and addresses of the cluster that a founder without data should join, if any.
async fn find_existing_cluster(
    config: &NodeConfig,
    directory: &DataDir,
    credentials: Option<&Credentials>,
) -> Option<(ClusterId, Vec<String>)> {
    let is_empty = || directory.identity().is_none() || is_waiting_founder(directory);
    let survey =
        Survey::new(config, credentials).filter(|_| !config.founders_missing && is_empty())?;
    let Decision::Join(founding_id) = survey.run().await else { return None };
    Some((founding_id, survey.contacts))
}

/// Joins under a new id, through those contacts that belong to `cluster`. The directory must be
/// empty, or that of a waiting founder.
async fn join(
    config: &NodeConfig,
    (contacts, cluster): (&[String], Option<ClusterId>),
    address: &str,
    directory: &mut DataDir,
    credentials: Option<&Credentials>,
) -> Result<ClusterView, NodeError> {
    let join_error = |source| NodeError::Join { contacts: contacts.join(", "), source };
    let endpoints = contacts.iter().cloned().map(Endpoint::Tcp).collect();
    let options =
        ClientOptions { cluster, credentials: credentials.cloned(), ..ClientOptions::default() };
    let client = Client::connect(endpoints, options).await.map_err(join_error)?;
    let directory_id = random_id()?;
    let request = MemberRequest::Add {
        name: config.name.clone(),
        address: address.to_owned(),
        directory: directory_id,
        zone: config.zone.clone(),
        versions: Versions::SUPPORTED,
    };
    // Retried under one request id, with a long timeout: many nodes may join at once.
    match client
        .with_timeout(JOIN_TIMEOUT)
        .write(WriteRequest::Member(request))
        .await
        .map_err(join_error)?
    {
        Outcome::Member { id } => {
            // The node that responded has applied the join, so its view includes this node.
            let view = client.with_timeout(JOIN_TIMEOUT).cluster().await.map_err(join_error)?;
            let name = config.name.clone();
            let identity =
                Identity { cluster: view.cluster, node: id, name, directory: directory_id };
            let is_relay = |member: &MemberView| member.id == id && member.role == Role::Relay;
            let voters = view.members.iter().any(is_relay).then(|| addresses_of_voters(&view));
            if directory.identity().is_some() {
                directory.forget_founding()?;
            }
            directory.join(identity, &view.replaces, voters.as_deref())?;
            view.founding.inspect(|id| directory.save_founding_id(*id));
            Ok(view)
        }
        Outcome::Refused(refusal) => {
            Err(NodeError::Refused { name: config.name.clone(), why: refusal.to_string() })
        }
        other => Err(NodeError::Refused { name: config.name.clone(), why: format!("{other:?}") }),
    }
}

fn addresses_of_voters(view: &ClusterView) -> Vec<String> {
    let replicas = view.members.iter().filter(|member| member.role != Role::Relay);
    replicas.map(|member| member.address.clone()).collect()
}

#[cfg(test)]
mod tests;
