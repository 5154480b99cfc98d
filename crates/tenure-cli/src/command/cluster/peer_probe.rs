//! Checks that a cluster has really lost its quorum before it is recovered or restored.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    net::SocketAddr,
    time::Duration,
};

use tenure_command::error::{CliResult, Exit, Failure};
use tenure_core::{ClusterId, NodeId, NodeName, ledger::Role};
use tenure_quorum::{
    client::{Client, ClientError, ClientOptions, Endpoint},
    storage::{self, AddressChange},
    tls::Credentials,
    wire::{ClusterView, Rejected},
};
use tenure_replica::{KEEP_ADDRESS_ADVICE, RaftRole, RecoveredState};
use tokio::{net::lookup_host, task::JoinSet};

use super::node_data::NodeData;

/// Maximum number of nodes to probe in the first round, which takes voters before relays. There may be a
/// thousand relays, and each of them knows the voters.
const MAX_INITIAL_PROBES: usize = 256;

/// A member, as recorded by some node.
#[derive(Debug, Clone, PartialEq, Eq)]
struct NodeInfo {
    id: NodeId,
    name: NodeName,
    address: String,
    role: Role,
}

#[derive(Debug, PartialEq, Eq)]
enum ProbeResult {
    /// No response, or a different node has the address now.
    NoResponse,
    /// The node is alive.
    Alive(PeerView),
    /// The node is alive but did not report its state, for this reason.
    Refused(String),
    /// The node is in an earlier cluster, which the local node's cluster was meant to replace.
    InFormerCluster(ClusterId),
    /// The cluster has already been recovered.
    AlreadyRecovered(ClusterId),
}

/// The state that a live node reports.
#[derive(Debug, PartialEq, Eq)]
struct PeerView {
    /// The term and last log index; `None` if the node has no log.
    log_position: Option<(u64, u64)>,
    has_quorum: bool,
    nodes: Vec<NodeInfo>,
}

struct ProbedPeer {
    node: NodeInfo,
    result: ProbeResult,
}

/// Probes the other nodes. Returns the other voters' names if there is no quorum and no node has a
/// newer log.
///
/// # Errors
/// Fails if the old cluster is alive or already recovered, or if another node has a newer log.
pub(super) async fn ensure_quorum_lost(
    data: &NodeData,
    recovered: &RecoveredState,
    credentials: Option<&Credentials>,
    probe_timeout: Duration,
) -> CliResult<Vec<String>> {
    let known_members = known_nodes(recovered, &storage::load_address_overrides(&data.path));
    let options = client_options(data.identity.cluster, credentials, probe_timeout);
    let former_clusters = storage::replaced_clusters(&data.path);
    let peers =
        probe_all(&known_members, Some(data.identity.node), &options, &former_clusters).await;
    check_recovery_is_safe(data, recovered, &known_members, &peers)?;
    let voters = peers.iter().map(|peer| &peer.node).filter(|node| node.role == Role::Voter);
    // A founder without data still reports the ids that the voters had at first.
    let voters = voters.filter(|node| node.name != data.identity.name);
    let voters: BTreeSet<_> =
        voters.map(|node| format!("{} ({})", node.name, node.address)).collect();
    Ok(voters.into_iter().collect())
}

/// Returns a node that reports a quorum, if the cluster that this state came from is still alive.
///
/// # Errors
/// Fails if a node is alive but does not report its state.
pub(super) async fn find_live_quorum(
    cluster: ClusterId,
    recovered: &RecoveredState,
    credentials: Option<&Credentials>,
    probe_timeout: Duration,
) -> CliResult<Option<NodeName>> {
    let options = client_options(cluster, credentials, probe_timeout);
    let peers = probe_all(&known_nodes(recovered, &BTreeMap::new()), None, &options, &[]).await;
    if let Some(peer) = find_peer_with_quorum(&peers) {
        return Ok(Some(peer.name.clone()));
    }
    ensure_states_are_known(&peers)?;
    Ok(None)
}

/// A node that reports a quorum, even if most voters are unreachable from here.
fn find_peer_with_quorum(peers: &[ProbedPeer]) -> Option<&NodeInfo> {
    let reports_quorum =
        |peer: &&ProbedPeer| matches!(&peer.result, ProbeResult::Alive(view) if view.has_quorum);
    peers.iter().find(reports_quorum).map(|peer| &peer.node)
}

fn client_options(
    cluster: ClusterId,
    credentials: Option<&Credentials>,
    probe_timeout: Duration,
) -> ClientOptions {
    ClientOptions {
        cluster: Some(cluster),
        timeout: probe_timeout,
        attempt: probe_timeout,
        local_proof: false,
        credentials: credentials.cloned(),
        ..ClientOptions::default()
    }
}

/// All members in the recovered state, including the local node.
fn known_nodes(
    recovered: &RecoveredState,
    moved: &BTreeMap<NodeName, AddressChange>,
) -> Vec<NodeInfo> {
    let ledger = recovered.ledger();
    let nodes = ledger.members().iter().map(|(id, member)| {
        let moved = moved.get(&member.name);
        let moved =
            moved.filter(|relocation| relocation.applies(&member.address, ledger.revision()));
        let address = moved.map_or(&member.address, |relocation| &relocation.now).clone();
        NodeInfo { id, name: member.name.clone(), address, role: member.role }
    });
    nodes.collect()
}

/// Probes the known nodes except the local one, then the voters that those nodes report: all
/// locally known voters may have been replaced in the meantime.
async fn probe_all(
    known_members: &[NodeInfo],
    own_id: Option<NodeId>,
    options: &ClientOptions,
    former_clusters: &[ClusterId],
) -> Vec<ProbedPeer> {
    let mut peers = Vec::new();
    let mut probed = BTreeSet::new();
    let mut queue = known_members.to_vec();
    queue.sort_by_key(|node| node.role == Role::Relay);
    queue.truncate(MAX_INITIAL_PROBES);
    while !queue.is_empty() {
        let mut round = JoinSet::new();
        for node in std::mem::take(&mut queue) {
            let is_new = probed.insert((node.id, node.address.clone()));
            if own_id == Some(node.id) || !is_new {
                continue;
            }
            let options = options.clone();
            let former_clusters = former_clusters.to_vec();
            round.spawn(async move {
                let result = probe(&node, options, &former_clusters).await;
                ProbedPeer { node, result }
            });
        }
        for peer in round.join_all().await {
            if let ProbeResult::Alive(view) = &peer.result {
                queue.extend(view.nodes.iter().filter(|node| node.role != Role::Relay).cloned());
            }
            peers.push(peer);
        }
    }
    peers.sort_by(|a, b| a.node.name.cmp(&b.node.name));
    peers
}

async fn probe(
    node: &NodeInfo,
    options: ClientOptions,
    former_clusters: &[ClusterId],
) -> ProbeResult {
    // Connect by IP address. Given a host name, the client compares the clusters behind it and does
    // not report that one was replaced. The lookup has no timeout: a slow one does not show a dead node.
    let Ok(addrs) = lookup_host(node.address.as_str()).await else {
        return ProbeResult::NoResponse;
    };
    let addrs: Vec<SocketAddr> = addrs.collect();
    for addr in addrs {
        let result = probe_address(node, addr, options.clone(), former_clusters).await;
        if result != ProbeResult::NoResponse {
            return result;
        }
    }
    ProbeResult::NoResponse
}

async fn probe_address(
    node: &NodeInfo,
    addr: SocketAddr,
    options: ClientOptions,
    former_clusters: &[ClusterId],
) -> ProbeResult {
    let client = match Client::connect(vec![Endpoint::Tcp(addr.to_string())], options).await {
        Ok(client) => client,
        Err(ClientError::Rejected { why: Rejected::Cluster { ours, replaced, .. }, .. }) => {
            let was_voter = node.role == Role::Voter;
            return match replaced {
                true => ProbeResult::AlreadyRecovered(ours),
                false if was_voter && former_clusters.contains(&ours) => {
                    ProbeResult::InFormerCluster(ours)
                }
                false => ProbeResult::NoResponse,
            };
        }
        Err(error @ (ClientError::Rejected { .. } | ClientError::Untrusted { .. })) => {
            return ProbeResult::Refused(error.to_string());
        }
        Err(_) => return ProbeResult::NoResponse,
    };
    match client.cluster().await {
        Ok(view) if view.node == node.name => ProbeResult::Alive(PeerView::from_cluster_view(view)),
        Ok(_) => ProbeResult::NoResponse,
        // The relay has no voter to forward to.
        Err(_) if node.role == Role::Relay => ProbeResult::NoResponse,
        Err(error) => ProbeResult::Refused(error.to_string()),
    }
}

impl PeerView {
    fn from_cluster_view(view: ClusterView) -> Self {
        let has_quorum = view.has_quorum();
        let status = view.status;
        // A founder that has lost its data runs under its old id, with only the initial entry.
        let has_log = status.role != RaftRole::Relay && status.last_index > 1;
        let log_position = has_log.then_some((status.term, status.last_index));
        let nodes = view.members.into_iter();
        let nodes = nodes.map(|node| NodeInfo {
            id: node.id,
            name: node.name,
            address: node.address,
            role: node.role,
        });
        Self { log_position, has_quorum, nodes: nodes.collect() }
    }
}

/// Fails if the old cluster is alive or already recovered, or if another node has a newer log.
fn check_recovery_is_safe(
    data: &NodeData,
    recovered: &RecoveredState,
    known_members: &[NodeInfo],
    peers: &[ProbedPeer],
) -> CliResult<()> {
    let name = &data.identity.name;
    let join_advice = |address: &str| {
        format!(
            "move the data directory of {name} aside, and start it with --join {address} in \
             place of --peers. {KEEP_ADDRESS_ADVICE}"
        )
    };
    for ProbedPeer { node: NodeInfo { name: peer_name, address, .. }, result } in peers {
        match result {
            ProbeResult::NoResponse | ProbeResult::Alive(_) | ProbeResult::Refused(_) => {}
            ProbeResult::AlreadyRecovered(cluster) => {
                return refuse(
                    "the cluster was already recovered",
                    format!("{peer_name} now runs as cluster {cluster}"),
                    join_advice(address),
                );
            }
            ProbeResult::InFormerCluster(cluster) => {
                return refuse(
                    &format!("{peer_name} is running in cluster {cluster}"),
                    format!("{name} would replace that cluster"),
                    format!(
                        "if it has a quorum (tenure cluster status --url tenure://{address}), {}\nif \
                         it has none, stop {peer_name} permanently",
                        join_advice(address)
                    ),
                );
            }
        }
    }
    let live_peers = || {
        peers.iter().filter_map(|peer| match &peer.result {
            ProbeResult::Alive(view) => Some((&peer.node, view)),
            _ => None,
        })
    };
    // Check every reported membership: the voters may have changed since this node last saw them.
    for nodes in
        iter::once(known_members).chain(live_peers().map(|(_, view)| view.nodes.as_slice()))
    {
        let own_id = data.identity.node;
        let is_live_with_log = |id: NodeId| {
            live_peers().any(|(node, view)| node.id == id && view.log_position.is_some())
        };
        let voters: Vec<_> = nodes.iter().filter(|node| node.role == Role::Voter).collect();
        let live_voters: Vec<_> =
            voters.iter().filter(|node| node.id == own_id || is_live_with_log(node.id)).collect();
        if live_voters.len() <= voters.len() / 2 {
            continue;
        }
        let names = live_voters
            .iter()
            .map(|node| if node.id == own_id { "this node" } else { node.name.as_str() });
        let names = names.collect::<Vec<_>>().join(", ");
        let is_member = nodes.iter().any(|node| node.id == own_id);
        let advice = match live_voters.first().filter(|_| !is_member) {
            Some(voter) => join_advice(&voter.address),
            None => format!(
                "start {name} as usual, then check: tenure cluster status\nif it exits \
                 because its log has diverged: stop all other nodes, and run this command again"
            ),
        };
        let reason =
            format!("{} of {} voters are running: {names}", live_voters.len(), voters.len());
        return refuse("a quorum still exists", reason, advice);
    }
    if let Some(NodeInfo { name: peer_name, address, .. }) = find_peer_with_quorum(peers) {
        return refuse(
            "a quorum still exists",
            format!("{peer_name} reports one, although most voters are unreachable from here"),
            format!("check that node: tenure cluster status --url tenure://{address}"),
        );
    }
    ensure_states_are_known(peers)?;
    let (index, term) = recovered.last_entry();
    if let Some((peer_name, _)) =
        live_peers().find(|(_, view)| view.log_position > Some((term, index)))
    {
        let peer_name = &peer_name.name;
        return refuse(
            &format!("{peer_name} is still running and may have newer data"),
            format!("its log is ahead of {name}'s"),
            format!(
                "stop {peer_name}, and run this command there; or here, if the data of {peer_name} \
                 was restored from a snapshot"
            ),
        );
    }
    Ok(())
}

/// Fails if a node is alive but did not report its state. Call it only after looking for a live or
/// recovered cluster: its advice to stop the node would be wrong then.
fn ensure_states_are_known(peers: &[ProbedPeer]) -> CliResult<()> {
    for ProbedPeer { node: NodeInfo { name, .. }, result } in peers {
        if let ProbeResult::Refused(reason) = result {
            return refuse(
                &format!("{name} is running, but did not report its state"),
                reason.clone(),
                format!(
                    "give the certificates of the cluster with --certs DIR, or a longer --timeout; \
                     stop {name} if you do not need it"
                ),
            );
        }
    }
    Ok(())
}

fn refuse<T>(problem: &str, reason: String, advice: String) -> CliResult<T> {
    Err(Failure::new(Exit::Conflict, format!("recovery refused: {problem}"), reason, advice))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use tenure_core::ledger::{Ledger, Members};
    use tenure_quorum::storage::Identity;
    use tenure_replica::{HardState, Membership, Snapshot, encode};

    use super::*;

    /// Checks a recovery from n5, the last of five voters. `results` gets the members, and returns
    /// the results for n1, n2 and so on.
    fn check(results: impl FnOnce(&[NodeInfo]) -> Vec<ProbeResult>) -> Result<(), String> {
        let id = |number| NodeId::new(number).unwrap();
        let name = |number: u64| NodeName::new(format!("n{number}")).unwrap();
        let founders = (1..=5).map(|number| (name(number), format!("n{number}:1")));
        let ledger = Ledger::new(Members::founding(founders));
        let membership = Membership { voters: (1..=5).map(id).collect(), learners: Vec::new() };
        let data = encode(&ledger).into();
        let snapshot = Snapshot { index: 1, term: 1, membership, data };
        let recovered = RecoveredState::from_snapshot(snapshot).unwrap();
        let cluster = ClusterId::new(1);
        let identity = Identity { cluster, node: id(5), name: name(5), directory: 1 };
        let hard_state = HardState::default();
        let data = NodeData { path: PathBuf::new(), identity, hard_state, recovered: None };
        let members = known_nodes(&recovered, &BTreeMap::new());
        let peers = iter::zip(members.clone(), results(&members));
        let peers: Vec<_> = peers.map(|(node, result)| ProbedPeer { node, result }).collect();
        check_recovery_is_safe(&data, &recovered, &members, &peers).map_err(|error| error.message)
    }

    fn alive(has_quorum: bool, members: &[NodeInfo]) -> ProbeResult {
        let nodes = members.to_vec();
        ProbeResult::Alive(PeerView { log_position: Some((1, 1)), has_quorum, nodes })
    }

    /// Three of five voters time out when probed from this host.
    #[test]
    fn recovery_is_refused_if_any_peer_reports_a_quorum() {
        for has_quorum in [true, false] {
            let result = check(|members| vec![alive(has_quorum, members), ProbeResult::NoResponse]);
            assert_eq!(result.is_err(), has_quorum);
        }
    }

    // Regression: a peer that exited during its probe hid the response of the next one.
    #[test]
    fn unknown_peer_is_reported_only_if_no_other_decides() {
        let refusal = |other: fn(&[NodeInfo]) -> ProbeResult| {
            let unknown = ProbeResult::Refused(String::from("connection reset"));
            check(|members| vec![unknown, other(members)]).unwrap_err()
        };
        for (message, expected) in [
            (
                refusal(|_| ProbeResult::AlreadyRecovered(ClusterId::new(2))),
                "the cluster was already recovered",
            ),
            (refusal(|_| ProbeResult::InFormerCluster(ClusterId::new(2))), "n2 is running in"),
            (refusal(|members| alive(true, members)), "a quorum still exists"),
            (refusal(|members| alive(false, members)), "n1 is running, but did not report"),
            (refusal(|_| ProbeResult::NoResponse), "n1 is running, but did not report"),
        ] {
            assert!(message.contains(expected), "{message}");
        }
    }
}
