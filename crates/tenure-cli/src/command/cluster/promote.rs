//! `tenure cluster promote`: makes a node a voter.

use serde_json::json;
use tenure_command::{
    cluster_client::{ClusterClient, LEADER_ACTION_TIMEOUT, MemberRequest, WriteRequest},
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    output::{Output, json, time},
};
use tenure_core::{NodeName, ledger::Role};
use tenure_quorum::wire::ClusterView;
use tokio::time::{Duration, Instant, sleep};

use super::find_member;

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Retries until the node is a voter and the voter that it replaces has been demoted.
pub(super) async fn run(
    client: &ClusterClient,
    initial_view: &ClusterView,
    node: NodeName,
    instead_of: Option<NodeName>,
    global: &GlobalArgs,
    output: Output,
) -> CliResult {
    find_member(initial_view, &node)?;
    if let Some(other) = &instead_of {
        find_member(initial_view, other)?;
    }
    let timeout = global.timeout.unwrap_or(LEADER_ACTION_TIMEOUT);
    let started_at = Instant::now();
    let request = MemberRequest::Vote { name: node.clone(), instead_of: instead_of.clone() };
    let mut last_error = None;
    loop {
        let current_view = client.cluster().await?;
        let is_voter = find_member(&current_view, &node)?.role == Role::Voter;
        if is_voter && current_view.members.iter().all(|member| !member.retiring) {
            // The node may have been promoted automatically, or in place of a different voter.
            if let Some(other) = &instead_of
                && current_view
                    .members
                    .iter()
                    .any(|node_view| node_view.name == *other && node_view.role == Role::Voter)
            {
                return Err(already_voter(&node, other));
            }
            return print_result(initial_view, &current_view, &node, output);
        }
        if started_at.elapsed() >= timeout {
            let refusal = last_error.filter(|_| !is_voter);
            return Err(
                refusal.unwrap_or_else(|| timed_out(&current_view, &node, is_voter, timeout))
            );
        }
        let result = if is_voter {
            Ok(())
        } else {
            client.write(WriteRequest::Member(request.clone())).await.map(drop)
        };
        last_error = result.err();
        // `Unavailable` is retried until the timeout. Any other failure is final.
        if let Some(failure) = last_error.take_if(|failure| failure.exit != Exit::Unavailable)
            // The node may have been promoted since the last poll.
            && find_member(&client.cluster().await?, &node)?.role != Role::Voter
        {
            return Err(failure);
        }
        sleep(RETRY_DELAY).await;
    }
}

fn print_result(
    initial_view: &ClusterView,
    current_view: &ClusterView,
    node: &NodeName,
    output: Output,
) -> CliResult {
    let was_voter = |member: &&NodeName| {
        initial_view
            .members
            .iter()
            .any(|node_view| node_view.name == **member && node_view.role == Role::Voter)
    };
    let demoted = current_view.members.iter().filter(|member| member.role != Role::Voter);
    let demoted = demoted.map(|member| &member.name).find(was_voter);
    if output.json {
        output.data(&json::text(&json!({ "promoted": node, "instead_of": demoted })))?;
    } else {
        let suffix = demoted.map(|other| format!(", replacing {other}"));
        output.info(&format!("{node} is now a voter{}", suffix.unwrap_or_default()));
    }
    Ok(Exit::Success)
}

fn already_voter(node: &NodeName, other: &NodeName) -> Failure {
    Failure::new(
        Exit::Conflict,
        format!("cannot demote {other}"),
        format!("{node} is already a voter, so it cannot replace {other}"),
        format!(
            "name a node without a vote, or, to remove {other} permanently: tenure cluster remove \
             {other}"
        ),
    )
}

fn timed_out(
    current_view: &ClusterView,
    node: &NodeName,
    is_voter: bool,
    timeout: Duration,
) -> Failure {
    let retiring = current_view.members.iter().find(|member| member.retiring);
    let (message, reason) = match (is_voter, retiring) {
        (true, Some(other)) => (
            format!("{node} is a voter, but {} is not demoted yet", other.name),
            String::from("the other live voters would have no quorum without it"),
        ),
        _ => (
            format!("{node} is not a voter yet"),
            format!("it has not caught up with the log within {}", time::span(timeout)),
        ),
    };
    Failure::new(
        Exit::Unavailable,
        message,
        reason,
        "the change continues; check it with tenure cluster status",
    )
}
