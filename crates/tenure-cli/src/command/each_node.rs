//! Sends one request to every node, for commands that compare the responses. Needs no quorum.

use std::{sync::Arc, time::Duration};

use tenure_command::{
    cluster::Cluster,
    cluster_client::ClusterClient,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
};
use tenure_core::NodeName;
use tenure_quorum::client::Endpoint;
use tokio::task::JoinSet;

use crate::limits;

/// Default timeout for one node's response.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of nodes queried at once.
const MAX_CONCURRENT_REQUESTS: usize = 64;

/// Returns each node's response or error, sorted by node name.
pub(super) async fn query_all<T: Send + 'static, F: Future<Output = CliResult<T>> + Send>(
    cluster: &Cluster,
    global: &GlobalArgs,
    request: impl Fn(Arc<ClusterClient>) -> F + Clone + Send + 'static,
) -> CliResult<Vec<(NodeName, CliResult<T>)>> {
    limits::raise_open_files();
    let timeout = global.timeout.unwrap_or(NODE_TIMEOUT);
    let mut nodes = list_nodes(cluster, global).await?.into_iter();
    let mut pending = JoinSet::new();
    let mut responses = Vec::new();
    loop {
        for (node, target) in nodes.by_ref().take(MAX_CONCURRENT_REQUESTS - pending.len()) {
            let request = request.clone();
            pending.spawn(async move {
                let response = query_one(&node, &target, timeout, request).await;
                (node, response)
            });
        }
        let Some(response) = pending.join_next().await else { break };
        responses.extend(response.ok());
    }
    responses.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(responses)
}

async fn query_one<T, F: Future<Output = CliResult<T>>>(
    node: &NodeName,
    target: &Cluster,
    timeout: Duration,
    request: impl FnOnce(Arc<ClusterClient>) -> F,
) -> CliResult<T> {
    let client = Arc::new(ClusterClient::connect(target, timeout).await?);
    let response = request(Arc::clone(&client)).await?;
    // The client may have failed over to another node, whose response does not count.
    let Some(responder) = client.node().filter(|responder| responder != node) else {
        return Ok(response);
    };
    let reason = format!("{responder} responded at its address");
    Err(Failure::new(Exit::Unavailable, "unexpected node", reason, "try again"))
}

/// Lists the nodes known to the `tenure dev` directory or to any responding node, each with a
/// target that reaches only that node.
async fn list_nodes(cluster: &Cluster, global: &GlobalArgs) -> CliResult<Vec<(NodeName, Cluster)>> {
    let running = cluster.nodes.iter().filter(|node| node.pid.is_some());
    let mut nodes: Vec<_> =
        running.map(|node| (node.node.clone(), Cluster::new(node.endpoints(), None))).collect();
    let view =
        async { ClusterClient::connect(cluster, global.request_timeout()).await?.cluster().await };
    let members = match view.await {
        Ok(view) => view.members,
        Err(failure) if nodes.is_empty() => return Err(failure),
        Err(_) => Vec::new(),
    };
    for member in members {
        if cluster.nodes.iter().all(|node| node.node != member.name) {
            let endpoints = vec![Endpoint::Tcp(member.address)];
            nodes.push((member.name, Cluster::new(endpoints, cluster.certificates.clone())));
        }
    }
    Ok(nodes)
}
