//! `--founders-missing`: one founder bootstraps alone, because the others are permanently gone.

use core::time::Duration;
use tenure_core::{
    ClusterId, NodeId, NodeName, Revision,
    ledger::{Ledger, Member, Members},
};
use tenure_replica::{KEEP_ADDRESS_ADVICE, Membership, RecoveredState, Restored, Snapshot, encode};
use tokio::task::JoinSet;

use super::{NodeConfig, NodeError, error::random_id};
use crate::{
    client::{Client, ClientError, ClientOptions, Endpoint},
    clock,
    storage::{DataDir, Identity, inspect},
    tls::Credentials,
    transport::handshake::resolve,
    wire::Rejected,
};

/// How long a live founder has to respond.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The index and term at which every log starts. Later entries were written by a quorum.
const INITIAL_INDEX: u64 = 1;

/// Whether this founder has no Raft state yet. A founder that has only waited for the other
/// founders has an identity but an empty log.
pub(super) fn has_no_raft_state(directory: &DataDir, node: NodeId) -> Result<bool, NodeError> {
    let Some(identity) = directory.identity() else { return Ok(true) };
    // The node may have joined since, with another id or as a relay.
    if identity.node != node || directory.voters()?.is_some() {
        return Ok(false);
    }
    let (_, restored) = inspect(directory.path())?;
    Ok(restored == Restored::default())
}

/// Refuses to replace a cluster that is alive or already has a successor. Its nodes would learn
/// that it was replaced, and each would exit at its next start.
pub(super) async fn check_founders_missing(
    config: &NodeConfig,
    peers: &[(NodeName, String)],
    cluster: ClusterId,
    credentials: Option<&Credentials>,
) -> Result<(), NodeError> {
    let options = ClientOptions {
        cluster: Some(cluster),
        timeout: PROBE_TIMEOUT,
        local_proof: false,
        credentials: credentials.cloned(),
        ..ClientOptions::default()
    };
    let mut probes = JoinSet::new();
    for (name, address) in peers.iter().filter(|(name, _)| *name != config.name) {
        let address = config.dial.get(name).unwrap_or(address).clone();
        probes.spawn(probe_founder(config.name.clone(), address, options.clone()));
    }
    match probes.join_all().await.into_iter().flatten().next() {
        Some(reason) => Err(NodeError::Refused { name: config.name.clone(), why: reason }),
        None => Ok(()),
    }
}

/// Returns why the founder at this address rules out bootstrapping alone, if it does.
async fn probe_founder(name: NodeName, address: String, options: ClientOptions) -> Option<String> {
    // Resolve first: given a host name, the client compares the clusters behind it and never sees
    // that one was replaced. The lookup has no timeout: a slow one does not show a missing founder.
    for resolved in resolve(&address).await.ok()? {
        let endpoint = Endpoint::Tcp(resolved.to_string());
        let result = match Client::connect(vec![endpoint], options.clone()).await {
            Ok(client) => client.cluster().await,
            Err(error) => Err(error),
        };
        match result {
            Ok(view) if view.has_quorum() => {
                return Some(format!(
                    "{} has a quorum, so the founders are not missing. Start {name} without \
                     --founders-missing",
                    view.node
                ));
            }
            // The others may return, and leases that they granted may still be valid.
            Ok(view) if view.status.last_index > INITIAL_INDEX => {
                return Some(format!(
                    "{0} is running and still has the cluster's log. Start the others again, or \
                     `tenure cluster recover` on the machine of {0} if they are permanently gone",
                    view.node
                ));
            }
            Err(ClientError::Rejected {
                why: Rejected::Cluster { ours, replaced: true, .. },
                ..
            }) => {
                return Some(format!(
                    "{address} has already founded a replacement, cluster {ours}. Let {name} join \
                     it, with --join {address} in place of --peers and --founders-missing. \
                     {KEEP_ADDRESS_ADVICE}"
                ));
            }
            // Another waiting founder, no node at all, or a node of another cluster.
            Ok(_)
            | Err(
                ClientError::Unreachable { .. }
                | ClientError::Rejected { why: Rejected::Cluster { .. }, .. },
            ) => {}
            Err(error) => {
                return Some(format!(
                    "{address} is running but does not report whether it has a quorum ({error}). \
                     Fix that, or stop it if it is not needed"
                ));
            }
        }
    }
    None
}

/// Bootstraps a single-node cluster to replace one whose state most founders have lost. Nodes of
/// the old cluster are rejected with that reason.
pub(super) fn bootstrap(
    directory: &mut DataDir,
    old_cluster: ClusterId,
    node: NodeId,
    members: &Members,
) -> Result<(), NodeError> {
    let Some(member) = members.get(node).cloned() else { return Err(NodeError::Died) };
    // The directory has an identity if the node has waited for the others.
    let existing_id = directory.identity().map(|identity| identity.directory);
    let directory_id = existing_id.map_or_else(random_id, Ok)?;
    let cluster = ClusterId::new(random_id()?);
    let now = clock::wall_time();
    let member = Member { directory: Some(directory_id), ..member };
    let membership = Membership { voters: vec![node], learners: Vec::new() };
    let data = encode(&Ledger::new(members.clone())).into();
    let recovered = RecoveredState::from_snapshot(Snapshot {
        index: INITIAL_INDEX,
        term: INITIAL_INDEX,
        membership,
        data,
    })
    .map_err(|error| NodeError::Config(error.to_string()))?;
    let identity = Identity { cluster, node, name: member.name.clone(), directory: directory_id };
    // Start above all old tokens: no cluster averages a million changes per second.
    let state = recovered.force_new_cluster(node, member, Revision::new(now.as_micros()), now);
    if existing_id.is_some() {
        directory.start_new_cluster(cluster, &state)?;
    } else {
        directory.restore(identity, &[old_cluster], &state)?;
    }
    Ok(())
}
