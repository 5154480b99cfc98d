//! `tenure cluster`: the nodes of the quorum.

mod backup;
mod node_data;
mod offline;
mod owner;
mod peer_probe;
mod promote;
mod recover;
mod wait;

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use serde_json::json;
use tenure_command::{
    args,
    cluster_client::{
        self, ClusterClient, LEADER_ACTION_TIMEOUT, MemberRequest, RaftRole, WriteRequest,
    },
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    output::{
        Output,
        human::{self, Styler},
        json, time,
    },
    targets,
};
use tenure_core::{NodeName, Zone, ledger::Role};
use tenure_quorum::wire::{ClientRequest, ClusterView, MemberView, Reply};
use tokio::time::{Duration, Instant, sleep};

use super::evict::prompt_confirm;
use crate::events::role_name;

/// How often to poll for a new quorum leader.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Show and change the nodes of the quorum
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure cluster status", "the nodes, as one node sees them"),
        ("tenure cluster add n4=10.0.0.4:7400", "how to start another node"),
        ("tenure cluster remove n2", "permanently"),
        ("tenure cluster promote n7 --instead-of n2", "choose a voter yourself"),
        ("tenure cluster transfer n3", "make n3 the quorum leader"),
    ],
    &client_exits(&[(Exit::Success, "done")]),
))]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    #[command(flatten)]
    Online(OnlineCommand),
    #[command(flatten)]
    Offline(offline::OfflineCommand),
}

/// Subcommands that need a running cluster.
#[derive(Debug, Subcommand)]
enum OnlineCommand {
    /// Show the nodes as one node sees them; needs no quorum
    #[command(after_help = epilogue(
        &[
            ("tenure cluster status", ""),
            ("tenure cluster status --json", "one JSON object"),
            ("tenure cluster status --wait 1m", "for rolling restarts"),
        ],
        &client_exits(&[
            (Exit::Success, "the quorum has a leader; with --wait, all voters are also reachable"),
            (Exit::Unavailable, "the node knows of no quorum leader, or no node responded"),
        ]),
    ))]
    Status {
        /// Wait up to this long for the quorum to have a leader and for all voters to be reachable
        #[arg(long, value_name = "DUR", value_parser = args::positive_duration)]
        wait: Option<Duration>,
    },
    /// Print the command that starts a new node of this cluster
    #[command(after_help = epilogue(
        &[("tenure cluster add n4=10.0.0.4:7400", "prints the command to run there")],
        &client_exits(&[
            (Exit::Success, "printed"),
            (Exit::Conflict, "a node with that name or address already exists"),
        ]),
    ))]
    Add {
        /// Name and address of the new node
        #[arg(value_name = "NAME=HOST:PORT", value_parser = args::named_address)]
        node: (NodeName, String),
    },
    /// Remove a node permanently
    #[command(after_help = epilogue(
        &[
            ("tenure cluster remove n2", "asks first"),
            ("tenure cluster remove n2 --yes", "without confirmation"),
        ],
        &client_exits(&[
            (Exit::Success, "the node was removed"),
            (Exit::Negative, "not confirmed"),
            (Exit::Conflict, "the others would have no quorum without this node"),
            (Exit::NotFound, "no such node"),
        ]),
    ))]
    Remove {
        /// The node
        node: NodeName,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Give a node a vote, replacing another voter if there are enough
    ///
    /// The cluster chooses and replaces its voters by itself. Use this to override its choice, for
    /// example before you service a machine. The new voter starts voting first; then the other
    /// gives up its vote and keeps receiving the log.
    #[command(after_help = epilogue(
        &[
            ("tenure cluster promote n7", "replaces a voter in the zone with the most voters"),
            ("tenure cluster promote n7 --instead-of n2", "replaces n2"),
        ],
        &client_exits(&[
            (Exit::Success, "the node votes, and the number of voters is as configured"),
            (Exit::Conflict, "unreachable, already a voter, or zones would be less balanced"),
            (Exit::NotFound, "no such node"),
        ]),
    ))]
    Promote {
        /// The node that gets the vote
        node: NodeName,
        /// The voter that gives up its vote
        #[arg(long, value_name = "NODE")]
        instead_of: Option<NodeName>,
    },
    /// Make another node the quorum leader; elections keep their leaders
    #[command(after_help = epilogue(
        &[
            ("tenure cluster transfer n3", ""),
            ("tenure cluster transfer", "to the node that responds"),
        ],
        &client_exits(&[(Exit::Success, "it is the quorum leader"), (Exit::NotFound, "no such node")]),
    ))]
    Transfer {
        /// The new quorum leader [default: the best placed voter]
        node: Option<NodeName>,
        /// Another way to give NODE, spelled as in `tenure transfer`
        #[arg(long, value_name = "NODE", conflicts_with = "node")]
        to: Option<NodeName>,
    },
}

impl OnlineCommand {
    fn nodes(&self) -> Vec<&NodeName> {
        match self {
            Self::Status { .. } | Self::Add { .. } => Vec::new(),
            Self::Remove { node, .. } => vec![node],
            Self::Promote { node, instead_of } => {
                [Some(node), instead_of.as_ref()].into_iter().flatten().collect()
            }
            Self::Transfer { node, to } => node.iter().chain(to).collect(),
        }
    }
}

impl ClusterArgs {
    /// The global flags, as id and name, that have no effect on this subcommand.
    pub(crate) fn unused_flags(&self) -> &'static [(&'static str, &'static str)] {
        match &self.command {
            ClusterCommand::Online(_) => &[],
            ClusterCommand::Offline(command) => command.unused_flags(),
        }
    }
}

pub(crate) async fn run(args: ClusterArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let command = match args.command {
        ClusterCommand::Online(command) => command,
        ClusterCommand::Offline(command) => return offline::run(command, global, output).await,
    };
    if let OnlineCommand::Status { wait: Some(timeout) } = command {
        let view = wait::wait_until_healthy(global, timeout).await?;
        let exit = print_status(&view, output)?;
        return match exit {
            Exit::Success if !wait::is_healthy(&view) => Err(voters_unhealthy(&view, timeout)),
            exit => Ok(exit),
        };
    }
    let client = targets::connect(global).await?;
    let mut view = client.cluster().await?;
    if command.nodes().into_iter().any(|name| find_member(&view, name).is_err()) {
        // The responding node may not know about that member yet.
        client.confirm_with_quorum().await?;
        view = client.cluster().await?;
    }
    match command {
        OnlineCommand::Status { .. } => print_status(&view, output),
        OnlineCommand::Add { node } => add(&view, &node, output),
        OnlineCommand::Remove { node, yes } => remove(&client, &view, node, yes, output).await,
        OnlineCommand::Promote { node, instead_of } => {
            promote::run(&client, &view, node, instead_of, global, output).await
        }
        OnlineCommand::Transfer { node, to } => {
            transfer(&client, &view, node.or(to), global, output).await
        }
    }
}

fn print_status(view: &ClusterView, output: Output) -> CliResult {
    let text =
        if output.json { json::text(&to_json(view)) } else { to_text(view, output.styler()) };
    output.data(&text)?;
    if view.status.leader.is_some() {
        return Ok(Exit::Success);
    }
    let node = &view.node;
    if view.members.is_empty() {
        output.info(&format!(
            "{node} has joined, but no quorum leader has contacted it: run tenure cluster status at \
             another node, and if that shows a wrong address for {node}, restart {node} with the \
             right one in --advertise"
        ));
        return Ok(Exit::Unavailable);
    }
    // At revision 0 the cluster has not been founded yet.
    let condition = match view.revision.get() {
        0 => "all initial peers are up",
        _ => "most voters are up; if they are permanently gone: tenure cluster recover --help",
    };
    output.info(&format!(
        "{node} has no quorum leader: the cluster rejects writes until {condition}"
    ));
    Ok(Exit::Unavailable)
}

fn voters_unhealthy(view: &ClusterView, timeout: Duration) -> Failure {
    let health = view.health();
    if health.unreachable.is_empty() {
        return Failure::new(
            Exit::Unavailable,
            format!("not all voters are healthy after {}", time::span(timeout)),
            health.faults().join(", "),
            "repair that before you stop another node",
        );
    }
    Failure::new(
        Exit::Unavailable,
        format!("not all voters are reachable after {}", time::span(timeout)),
        format!("no response from {}", health.unreachable.join(" and ")),
        "check that the node is running, and read its log",
    )
}

fn leader(view: &ClusterView) -> Option<&MemberView> {
    view.members.iter().find(|member| Some(member.id) == view.status.leader)
}

fn to_json(view: &ClusterView) -> serde_json::Value {
    let snapshot = |member: &MemberView| {
        let peer = view.status.peers.iter().find(|peer| peer.id == member.id);
        json!({ "snapshot": peer.and_then(|peer| peer.snapshot) })
    };
    let extra = json!({
        "version": view.status.version,
        "version_waits_for": nodes_blocking_upgrade(view),
        "alone": is_alone(view),
        "warnings": warnings(view),
    });
    json::with(json::cluster(view, snapshot), extra)
}

fn to_text(view: &ClusterView, styler: Styler) -> String {
    let has_zones = view.members.iter().any(|member| member.zone.is_some());
    let is_leader_view = view.status.leader == Some(view.status.id);
    let rows: Vec<Vec<String>> = view
        .members
        .iter()
        .map(|member| {
            let is_leader = Some(member.id) == view.status.leader;
            let peer = view.status.peers.iter().find(|peer| peer.id == member.id);
            let reachability = match peer {
                _ if member.id == view.status.id => "this node",
                Some(peer) if peer.reachable => "yes",
                // Relays talk to one voter only, and learners to the quorum leader.
                _ if view.status.role == RaftRole::Learner => "-",
                _ if member.role == Role::Relay => "-",
                _ if member.role == Role::Learner && !is_leader_view => "-",
                Some(_) => "no",
                None => "-",
            };
            // A node receives a snapshot before it can follow the log.
            let progress = peer.and_then(|peer| peer.snapshot).map(|transfer| {
                let percent = transfer.received.saturating_mul(100) / transfer.total.max(1);
                format!(", snapshot {percent} % received")
            });
            let role = match member.role {
                Role::Voter if member.retiring => String::from("voter, being demoted"),
                Role::Voter if is_leader => String::from("voter, quorum leader"),
                Role::Voter => String::from("voter"),
                Role::Learner => String::from("learner"),
                Role::Relay => String::from("member"),
            };
            let role = format!("{role}{}", progress.unwrap_or_default());
            let mut row = vec![
                member.name.to_string(),
                member.address.clone(),
                role,
                reachability.to_owned(),
            ];
            if has_zones {
                row.insert(2, member.zone.as_ref().map_or("-", Zone::as_str).to_owned());
            }
            row
        })
        .collect();
    let last_contact = match view.status.contact_age {
        Some(age) => format!("last quorum contact {} ago", time::span(age)),
        None => String::from("no quorum contact since startup (try --wait 1m)"),
    };
    let founding = view.founding.map(|id| format!("   founding id {id}")).unwrap_or_default();
    let head = format!(
        "cluster {}{founding}   reported by {} ({}, term {}, revision {})   {last_contact}",
        view.cluster,
        view.node,
        role_name(view.status.role),
        view.status.term,
        view.revision,
    );
    let titles: &[&str] = if has_zones {
        &["node", "address", "zone", "role", "heard"]
    } else {
        &["node", "address", "role", "heard"]
    };
    let table = human::table(titles, &rows, styler);
    let timing = view.status.election_timeout.map(|timeout| {
        let heartbeat =
            view.status.heartbeat.map(|heartbeat| format!(", heartbeat {}", time::span(heartbeat)));
        format!(", election timeout {}{}", time::span(timeout), heartbeat.unwrap_or_default())
    });
    let upgrade = upgrade_note(view.status.versions.max, &nodes_blocking_upgrade(view));
    let counts = format!(
        "{}, {}{}, version {}{upgrade}",
        human::count(usize::try_from(view.elections).unwrap_or(usize::MAX), "election"),
        human::count(usize::try_from(view.sessions).unwrap_or(usize::MAX), "session"),
        timing.unwrap_or_default(),
        view.status.version,
    );
    let alone_note = if is_alone(view) { ", no other node has joined" } else { "" };
    let warnings: String = warnings(view)
        .into_iter()
        .map(|warning| format!("\n{}", styler.warning(warning)))
        .collect();
    format!("{head}\n{table}\n{}{warnings}", styler.dim(format!("{counts}{alone_note}")))
}

/// Whether the cluster has a single member. A node started without its peers may have founded such
/// a cluster by accident.
fn is_alone(view: &ClusterView) -> bool {
    view.members.len() == 1
}

/// Returns the nodes that keep the cluster version below the highest version that the responding
/// node supports. Only the quorum leader has this information.
fn nodes_blocking_upgrade(view: &ClusterView) -> Vec<&str> {
    let status = &view.status;
    if status.leader != Some(status.id) || status.versions.max <= status.version {
        return Vec::new();
    }
    let supports_newer_version = |id| {
        let peer = status.peers.iter().find(|peer| peer.id == id);
        peer.and_then(|peer| peer.versions).is_some_and(|versions| versions.max > status.version)
    };
    let other_members = view.members.iter().filter(|member| member.id != status.id);
    other_members
        .filter(|member| !supports_newer_version(member.id))
        .map(|member| member.name.as_str())
        .collect()
}

/// Says which version the cluster moves to once these nodes support it.
fn upgrade_note(version: u16, blockers: &[&str]) -> String {
    match blockers {
        [] => String::new(),
        [name] => format!(" ({version} once {name} supports it)"),
        [rest @ .., last] => {
            format!(" ({version} once {} and {last} support it)", rest.join(", "))
        }
    }
}

fn warnings(view: &ClusterView) -> Vec<String> {
    let clients = view.ending_clients.iter().map(|(client, expires_at)| {
        let remaining = time::span(expires_at.since(view.at));
        format!("the certificate of client {client} expires in {remaining}")
    });
    let faults = view.health().faults().into_iter();
    faults.chain(zone_warning(view)).chain(certificate_warning(view)).chain(clients).collect()
}

/// A warning if the node's certificate has expired or expires soon.
fn certificate_warning(view: &ClusterView) -> Option<String> {
    let certificate = view.certificate.filter(|certificate| certificate.ends_soon)?;
    let remaining = certificate.until.since(view.at);
    Some(if remaining.is_zero() {
        format!("the certificate of {} has expired: other nodes and clients reject it", view.node)
    } else {
        format!("the certificate of {} expires in {}", view.node, time::span(remaining))
    })
}

/// A warning if one of several zones holds a majority of the votes.
fn zone_warning(view: &ClusterView) -> Option<String> {
    let zones: BTreeSet<_> =
        view.members.iter().filter_map(|member| member.zone.as_ref()).collect();
    let voters = || view.members.iter().filter(|member| member.role == Role::Voter);
    let votes =
        |zone: &&Zone| voters().filter(|member| member.zone.as_ref() == Some(*zone)).count();
    let (zone, count) =
        zones.iter().map(|zone| (zone, votes(zone))).max_by_key(|(_, count)| *count)?;
    let voter_count = voters().count();
    (zones.len() > 1 && count * 2 > voter_count).then(|| {
        format!("zone {zone} has {count} of {voter_count} votes: its failure would lose the quorum")
    })
}

fn add(view: &ClusterView, (name, address): &(NodeName, String), output: Output) -> CliResult {
    let conflict = |reason: String| {
        let advice = "choose another one; list the nodes with: tenure cluster status";
        Err(Failure::new(Exit::Conflict, "cannot add that node", reason, advice))
    };
    for member in &view.members {
        if member.name == *name && is_reachable(view, member) {
            return conflict(format!("a node named {name} is already a member"));
        }
        if member.name != *name && member.address == *address {
            return conflict(format!("{} already uses {address}", member.name));
        }
    }
    let other_members = view.members.iter().filter(|member| member.name != *name);
    let contacts: Vec<_> = other_members.map(|member| member.address.as_str()).collect();
    // Nodes with certificates reject peers without one.
    let uses_tls = view.certificate.is_some();
    let security_flag = match tenure_quorum::client::is_loopback(address) {
        _ if uses_tls => " --certs DIR",
        true => "",
        false => " --insecure-listen",
    };
    let contacts = contacts.join(",");
    let command =
        format!("tenure node --id {name} --listen {address}{security_flag} --join {contacts}");
    if output.json {
        output.data(&json::text(&json!({ "node": name, "addr": address, "run": command })))?;
    } else {
        output.info(&format!(
            "run this on the machine of {name}; the node joins without a vote first:"
        ));
        if uses_tls {
            output.info(&format!("(create DIR with: tenure certs issue {name})"));
        }
        output.data(&command)?;
    }
    Ok(Exit::Success)
}

/// Whether the responding node reaches this member, or is not expected to be in contact with it. An
/// unreachable member may have lost its data and be rejoining.
fn is_reachable(view: &ClusterView, member: &MemberView) -> bool {
    let peer = view.status.peers.iter().find(|peer| peer.id == member.id);
    member.role == Role::Relay || peer.is_none_or(|peer| peer.reachable)
}

async fn remove(
    client: &ClusterClient,
    view: &ClusterView,
    node: NodeName,
    yes: bool,
    output: Output,
) -> CliResult {
    find_member(view, &node)?;
    if !yes
        && !prompt_confirm(&format!("Remove {node} from the cluster permanently?"), output).await?
    {
        return Ok(Exit::Negative);
    }
    client.write(WriteRequest::Member(MemberRequest::Remove { name: node.clone() })).await?;
    if output.json {
        output.data(&json::text(&json!({ "removed": node })))?;
    } else {
        output.info(&format!(
            "removed {node}, which will exit; remove its container, or run there: systemctl disable --now \
             tenure-node"
        ));
    }
    Ok(Exit::Success)
}

fn find_member<'a>(view: &'a ClusterView, node: &NodeName) -> CliResult<&'a MemberView> {
    view.members.iter().find(|member| member.name == *node).ok_or_else(|| {
        Failure::new(
            Exit::NotFound,
            format!("node {node} not found"),
            "the cluster never had that node, or has removed it",
            "list the nodes with: tenure cluster status",
        )
    })
}

async fn transfer(
    client: &ClusterClient,
    view: &ClusterView,
    to: Option<NodeName>,
    global: &GlobalArgs,
    output: Output,
) -> CliResult {
    let target = to.as_ref().map(|to| find_member(view, to)).transpose()?.map(|member| member.id);
    let old_leader = view.status.leader;
    if target.is_some() && target == old_leader {
        return print_quorum_leader(view, output);
    }
    match client.request(ClientRequest::TransferQuorum { to }).await? {
        Reply::Accepted => {}
        other => return Err(cluster_client::unexpected_reply(&other)),
    }
    let timeout = global.timeout.unwrap_or(LEADER_ACTION_TIMEOUT);
    let started_at = Instant::now();
    while started_at.elapsed() < timeout {
        let current = client.cluster().await?;
        let current_leader = current.status.leader;
        if current_leader.is_some()
            && current_leader != old_leader
            && (target.is_none() || current_leader == target)
        {
            return print_quorum_leader(&current, output);
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(Failure::new(
        Exit::Unavailable,
        format!("the quorum leader did not change within {}", time::span(timeout)),
        "the node has no vote, is a witness, lags behind, has a slow disk, or cannot be reached",
        "tenure cluster status",
    ))
}

fn print_quorum_leader(view: &ClusterView, output: Output) -> CliResult {
    let name = leader(view).map(|member| &member.name);
    if output.json {
        let line = json!({ "quorum_leader": name, "term": view.status.term });
        output.data(&json::text(&line))?;
    } else if let Some(name) = name {
        output.info(&format!("{name} is the quorum leader in term {}", view.status.term));
    }
    Ok(Exit::Success)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upgrade_note_lists_one_or_several_nodes() {
        assert_eq!(upgrade_note(2, &[]), "");
        assert_eq!(upgrade_note(2, &["a"]), " (2 once a supports it)");
        assert_eq!(upgrade_note(2, &["a", "b"]), " (2 once a and b support it)");
        assert_eq!(upgrade_note(2, &["a", "b", "c"]), " (2 once a, b and c support it)");
    }
}
