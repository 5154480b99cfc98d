//! Peer discovery for a replica with an empty log: it stopped before receiving the log, or has just
//! been promoted.
//!
//! A voter that lost its disk may look the same, and a lagging peer could count its vote. So such a
//! node serves only clients until a quorum confirms that it is not a voter.

use core::time::Duration;
use tenure_core::{ClusterId, NodeId, NodeName, ledger::Role};
use tenure_replica::{REJOIN_ADVICE, StopReason};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::{
    client::{Client, ClientError, ClientOptions, Endpoint},
    storage::Identity,
    tls::Credentials,
    transport::handshake::resolve,
    wire::{ClientRequest, ClusterView, Rejected},
};

/// The id, name and address of a node that keeps the log.
pub(super) type KnownPeer = (NodeId, NodeName, String);

/// The other nodes that keep the log, or the reason why this node must stop.
pub(super) type DiscoveryResult = Result<Vec<KnownPeer>, StopReason>;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Minimum interval between warnings that the node is still waiting.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// The other nodes that keep the log.
pub(super) fn other_replicas(view: ClusterView, own_name: &NodeName) -> Vec<KnownPeer> {
    let members = view.members.into_iter();
    let members = members.filter(|member| member.name != *own_name && member.role != Role::Relay);
    members.map(|member| (member.id, member.name, member.address)).collect()
}

/// Queries the contacts until one gives a definite result.
pub(super) async fn discover(
    identity: Identity,
    founding_id: Option<ClusterId>,
    contacts: Vec<String>,
    credentials: Option<Credentials>,
) -> DiscoveryResult {
    let name = &identity.name;
    if contacts.is_empty() {
        return Err(format!(
            "{name} has no log yet, and knows no node to ask for the others. Start it with --join \
             HOST:PORT, or with --peers if the cluster was never founded"
        )
        .into());
    }
    let options = ClientOptions {
        cluster: founding_id,
        timeout: REQUEST_TIMEOUT,
        local_proof: false,
        credentials,
        ..ClientOptions::default()
    };
    let mut last_warned_at: Option<Instant> = None;
    loop {
        let last_error = match query_all(&identity, &contacts, &options).await {
            Ok(result) => return result,
            Err(last_error) => last_error,
        };
        if last_warned_at.is_none_or(|warned_at| warned_at.elapsed() >= WARN_INTERVAL) {
            last_warned_at = Some(Instant::now());
            tracing::warn!(
                "{name} has no log yet, and is waiting for one of {} to report the addresses of \
                 the other nodes; still retrying ({last_error}). If the cluster was never \
                 founded, all founders need --peers",
                contacts.join(", ")
            );
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Queries each contact separately, since one may be this node itself or have no log either. The outer
/// `Err` means that there is no result yet, so the caller retries. `Ok(Err(_))` means that this node must
/// stop.
async fn query_all(
    identity: &Identity,
    contacts: &[String],
    options: &ClientOptions,
) -> Result<DiscoveryResult, String> {
    let mut queries = JoinSet::new();
    for contact in contacts {
        queries.spawn(query_contact(identity.clone(), contact.clone(), options.clone()));
    }
    let mut last_error = String::new();
    while let Some(joined) = queries.join_next().await {
        match joined {
            Ok(Ok(result)) => return Ok(result),
            Ok(Err(error)) => last_error = error,
            Err(error) => last_error = error.to_string(),
        }
    }
    Err(last_error)
}

/// Queries every address of a contact, which may include this node. Given a host name, the client
/// would compare the clusters behind it and never see that one was replaced.
async fn query_contact(
    identity: Identity,
    contact: String,
    options: ClientOptions,
) -> Result<DiscoveryResult, String> {
    let resolved = timeout(REQUEST_TIMEOUT, resolve(&contact)).await;
    let resolved = resolved.map_err(|_| format!("{contact} did not resolve in time"))?;
    let mut last_error = String::new();
    for address in resolved.map_err(|error| error.to_string())? {
        match query(&identity, Endpoint::Tcp(address.to_string()), options.clone()).await {
            Ok(result) => return Ok(result),
            Err(error) => last_error = error.to_string(),
        }
    }
    Err(last_error)
}

async fn query(
    identity: &Identity,
    node: Endpoint,
    options: ClientOptions,
) -> Result<DiscoveryResult, ClientError> {
    // A recovered cluster recognises only the cluster id that it replaced.
    let founding_id = options.cluster;
    let options = ClientOptions { cluster: Some(identity.cluster), ..options };
    let endpoint = node.to_string();
    let client = match Client::connect(vec![node], options).await {
        Err(ClientError::Rejected {
            why: Rejected::Cluster { ours, replaced: true, .. }, ..
        }) => {
            return Ok(Err(StopReason::Replaced { name: identity.name.clone(), successor: ours }));
        }
        connected => connected?,
    };
    // A lagging node may not know yet that this node was added or removed.
    client.ask(ClientRequest::Confirm).await?;
    let view = client.cluster().await?;
    if let Some(theirs) = founding_id.filter(|id| view.founding != Some(*id)) {
        let ours = view.founding.unwrap_or(view.cluster);
        let reason = Rejected::Cluster { ours, theirs, replaced: false };
        return Err(ClientError::Rejected { endpoint, why: reason });
    }
    Ok(check_membership(identity, view))
}

fn check_membership(identity: &Identity, view: ClusterView) -> DiscoveryResult {
    let name = &identity.name;
    let own_member = view.members.iter().find(|member| member.id == identity.node);
    match own_member.map(|member| member.role) {
        Some(Role::Voter) => Err(format!(
            "{name} is a voter and has no log. Its votes and acknowledged entries are lost, so it \
             must not vote under its old id. {REJOIN_ADVICE}"
        )
        .into()),
        Some(_) => Ok(other_replicas(view, name)),
        None => Err(StopReason::Removed(name.clone())),
    }
}
