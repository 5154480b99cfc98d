//! The finding on the quorum of Tenure's nodes.

use tenure_command::{
    cluster::Cluster,
    cluster_client::{ClusterClient, RaftRole, client_failure},
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    targets,
};
use tenure_quorum::{client::LeaderConnector, wire::ClusterView};
use tenure_serve::health::Severity;

use super::Finding;

/// Fetches the cluster view from a node that is in contact with all voters. The second value says
/// whether a quorum confirmed that the view is current.
pub(crate) async fn fetch_voter_view(
    global: &GlobalArgs,
) -> CliResult<(ClusterView, CliResult<()>)> {
    if targets::store_url(global).is_some() {
        return Err(Failure::usage(
            "this store has no quorum of Tenure nodes to check",
            "name an election or a job, or add --all",
            "tenure check ELECTION, or tenure doctor --url URL",
        ));
    }
    let cluster = targets::cluster(global)?;
    let client = ClusterClient::connect(&cluster, global.request_timeout()).await?;
    voter_view(&client, &cluster).await
}

pub(super) async fn voter_view(
    client: &ClusterClient,
    cluster: &Cluster,
) -> CliResult<(ClusterView, CliResult<()>)> {
    // This moves the client from a partitioned node to one with a quorum, if there is one.
    let confirmed = client.confirm_with_quorum().await;
    let mut view = client.cluster().await?;
    if view.status.role == RaftRole::Learner && view.status.leader.is_some() {
        let leader =
            LeaderConnector::new(cluster.certificates.clone()).leader_client(client.client()).await;
        let leader = leader.ok_or_else(|| quorum_leader_unreachable(&view))?;
        view = leader.cluster().await.map_err(|error| client_failure(&error))?;
    }
    Ok((view, confirmed))
}

pub(super) fn check((view, confirmed): (ClusterView, CliResult<()>)) -> CliResult<Finding> {
    let finding = evaluate_quorum(&view);
    match confirmed {
        // A node with a slow disk cannot confirm its view, but it still knows which voters are reachable.
        Err(_) if view.health().slow_disks.contains(&view.node.as_str()) => Ok(finding),
        Err(failure) if finding.state != Severity::Critical => Err(failure),
        _ => Ok(finding),
    }
}

/// The error when only a learner responds: learners are in contact with the quorum leader only.
fn quorum_leader_unreachable(view: &ClusterView) -> Failure {
    Failure::new(
        Exit::Unavailable,
        "the quorum leader did not respond",
        format!("{} is not a voter and cannot reach the voters", view.node),
        "give the addresses of voters with --url",
    )
}

fn evaluate_quorum(view: &ClusterView) -> Finding {
    let health = view.health();
    let tolerance = health.failure_tolerance();
    let spare_voters = u64::try_from(tolerance).unwrap_or(0);
    let (voters, reachable) = (health.voters.len(), health.heard());
    let mut perf_data = vec![(String::from("voters"), voters as u64)];
    perf_data.push((String::from("heard"), reachable as u64));
    perf_data.push((String::from("may fail"), spare_voters));
    let mut voter_counts = format!("{reachable} of {voters} voters are reachable");
    if !health.unreachable.is_empty() {
        voter_counts += &format!(" (unreachable: {})", health.unreachable.join(", "));
    }
    for fault in health.faults() {
        voter_counts += &format!(", {fault}");
    }
    let (state, text) = if view.status.leader.is_none() || reachable <= voters / 2 {
        (Severity::Critical, format!("no quorum: {voter_counts}"))
    } else if tolerance < 0 {
        (Severity::Critical, format!("the quorum cannot commit in time: {voter_counts}"))
    } else if spare_voters == 0 && voters > 1 {
        (Severity::Warning, format!("one failure from losing the quorum: {voter_counts}"))
    } else if view.certificate.is_some_and(|certificate| certificate.ends_soon) {
        (
            Severity::Warning,
            format!("the certificate of {} expires soon; {voter_counts}", view.node),
        )
    } else if let Some((client, _)) = view.ending_clients.first() {
        (
            Severity::Warning,
            format!("the certificate of client {client} expires soon; {voter_counts}"),
        )
    } else {
        (Severity::Ok, format!("{voter_counts}, failure tolerance {spare_voters}"))
    };
    Finding { state, text, perf_data }
}
