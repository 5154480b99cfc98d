//! `tenure cluster`: the nodes of the quorum.

mod backup;
mod memory;
mod offline;
mod others;
mod owner;
mod promote;
mod recover;
mod wait;

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use serde_json::json;
use tenure_command::{
    args,
    ask::{self, Asker, LONG_PATIENCE, MemberWish, RaftRole, Wish},
    error::{Exit, Failure, Outcome},
    global::Global,
    help::{asking, epilogue},
    output::{
        Output,
        human::{self, Paint},
        json, time,
    },
    place,
};
use tenure_core::{NodeName, Zone, ledger::Role};
use tenure_quorum::wire::{ClusterView, MemberView, Question, Reply};
use tokio::time::{Duration, Instant, sleep};

use super::{check::votes, evict::confirmed};
use crate::events::role_word;

/// How often a change is looked for.
const LOOK: Duration = Duration::from_millis(20);

/// Show and change the nodes of the quorum
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure cluster status", "the nodes, as one node sees them"),
        ("tenure cluster add n4=10.0.0.4:7400", "how to start another node"),
        ("tenure cluster remove n2", "for good"),
        ("tenure cluster promote n7 --instead-of n2", "choose a voter yourself"),
        ("tenure cluster transfer n3", "give n3 the lead of the quorum"),
    ],
    &asking(&[(Exit::Yes, "done")]),
))]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    #[command(flatten)]
    Online(Online),
    #[command(flatten)]
    Offline(offline::Offline),
}

/// What a running cluster is asked.
#[derive(Debug, Subcommand)]
enum Online {
    /// Show the nodes as one node sees them; needs no quorum
    #[command(after_help = epilogue(
        &[
            ("tenure cluster status", ""),
            ("tenure cluster status --json", "one JSON object"),
            ("tenure cluster status --wait 1m", "for scripts that restart one node after the other"),
        ],
        &asking(&[
            (Exit::Yes, "the quorum has a leader; with --wait, all voters are heard as well"),
            (Exit::Unavailable, "the answering node knows no quorum leader, or no node answers"),
        ]),
    ))]
    Status {
        /// Wait up to this long for the quorum to have a leader and hear all voters
        #[arg(long, value_name = "DUR", value_parser = args::some_time)]
        wait: Option<Duration>,
    },
    /// Print the command that starts a new node of this cluster
    #[command(after_help = epilogue(
        &[("tenure cluster add n4=10.0.0.4:7400", "prints the command to run there")],
        &asking(&[
            (Exit::Yes, "printed"),
            (Exit::Conflict, "a node of that name or address is there already"),
        ]),
    ))]
    Add {
        /// Name and address of the new node
        #[arg(value_name = "NAME=HOST:PORT", value_parser = args::node_at)]
        node: (NodeName, String),
    },
    /// Remove a node for good
    #[command(after_help = epilogue(
        &[
            ("tenure cluster remove n2", "asks first"),
            ("tenure cluster remove n2 --yes", "does not ask"),
        ],
        &asking(&[
            (Exit::Yes, "it is not a member any more"),
            (Exit::No, "you said no"),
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
    /// The cluster chooses and replaces its voters by itself. Use this when you know better, for
    /// example before you service a machine. The new voter starts voting first; then the other
    /// gives up its vote and keeps receiving the log.
    #[command(after_help = epilogue(
        &[
            ("tenure cluster promote n7", "the voter of the fullest zone makes room"),
            ("tenure cluster promote n7 --instead-of n2", "n2 makes room"),
        ],
        &asking(&[
            (Exit::Yes, "the node votes, and the number of voters is as configured"),
            (Exit::Conflict, "the node is silent or votes already, or zones would be less balanced"),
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
            ("tenure cluster transfer", "to the answering node"),
        ],
        &asking(&[(Exit::Yes, "it leads the quorum now"), (Exit::NotFound, "no such node")]),
    ))]
    Transfer {
        /// The new quorum leader [default: the best placed voter]
        node: Option<NodeName>,
        /// Another way to give NODE, spelled as in `tenure transfer`
        #[arg(long, value_name = "NODE", conflicts_with = "node")]
        to: Option<NodeName>,
    },
}

impl Online {
    /// The members that are meant.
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
    /// The flags of every command, by id and name, that would do nothing here.
    pub(crate) fn idle_flags(&self) -> &'static [(&'static str, &'static str)] {
        match &self.command {
            ClusterCommand::Online(_) => &[],
            ClusterCommand::Offline(command) => command.idle_flags(),
        }
    }
}

/// Runs the command.
pub(crate) async fn run(args: ClusterArgs, global: &Global, output: Output) -> Outcome {
    let command = match args.command {
        ClusterCommand::Online(command) => command,
        ClusterCommand::Offline(command) => return offline::run(command, global, output).await,
    };
    if let Online::Status { wait: Some(patience) } = command {
        let view = wait::until_whole(global, patience).await?;
        let shown = status(&view, output)?;
        return match shown {
            Exit::Yes if !wait::is_whole(&view) => Err(unheard(&view, patience)),
            shown => Ok(shown),
        };
    }
    let asker = place::ask(global).await?;
    let mut view = asker.cluster().await?;
    if command.nodes().into_iter().any(|name| find(&view, name).is_err()) {
        // The node that is asked may not have heard of that one yet.
        asker.confirm().await?;
        view = asker.cluster().await?;
    }
    match command {
        Online::Status { .. } => status(&view, output),
        Online::Add { node } => add(&view, &node, output),
        Online::Remove { node, yes } => remove(&asker, &view, node, yes, output).await,
        Online::Promote { node, instead_of } => {
            promote::run(&asker, &view, node, instead_of, global, output).await
        }
        Online::Transfer { node, to } => transfer(&asker, &view, node.or(to), global, output).await,
    }
}

fn status(view: &ClusterView, output: Output) -> Outcome {
    let text = if output.json { json::text(&machine(view)) } else { person(view, output.paint()) };
    output.data(&text)?;
    if view.status.leader.is_some() {
        return Ok(Exit::Yes);
    }
    let until = match view.revision.get() {
        0 => "all founders are there",
        _ => "most voters are there; when they are gone for good: tenure cluster recover --help",
    };
    let node = &view.node;
    output.talk(&format!(
        "{node} knows no quorum leader: the cluster accepts no change until {until}"
    ));
    Ok(Exit::Unavailable)
}

fn unheard(view: &ClusterView, patience: Duration) -> Failure {
    let (_, _, silent) = votes(view);
    Failure::new(
        Exit::Unavailable,
        format!("not all voters are heard after {}", time::span(patience)),
        format!("nothing comes from {}", silent.join(" and ")),
        "check that the node runs, and read its log",
    )
}

fn leader(view: &ClusterView) -> Option<&MemberView> {
    view.members.iter().find(|member| Some(member.id) == view.status.leader)
}

fn machine(view: &ClusterView) -> serde_json::Value {
    let snapshot = |member: &MemberView| {
        let peer = view.status.peers.iter().find(|peer| peer.id == member.id);
        json!({ "snapshot": peer.and_then(|peer| peer.snapshot) })
    };
    let more = json!({
        "version": view.status.version,
        "version_waits_for": waited_for(view),
        "alone": is_alone(view),
        "warnings": warnings(view),
    });
    json::with(json::cluster(view, snapshot), more)
}

fn person(view: &ClusterView, paint: Paint) -> String {
    let zoned = view.members.iter().any(|member| member.zone.is_some());
    let asked_leader = view.status.leader == Some(view.status.id);
    let rows: Vec<Vec<String>> = view
        .members
        .iter()
        .map(|member| {
            let is_leader = Some(member.id) == view.status.leader;
            let peer = view.status.peers.iter().find(|peer| peer.id == member.id);
            let heard = match peer {
                _ if member.id == view.status.id => "asked",
                Some(peer) if peer.reachable => "yes",
                // Members talk with one voter, learners with the quorum leader.
                _ if view.status.role == RaftRole::Learner => "-",
                _ if member.role == Role::Relay => "-",
                _ if member.role == Role::Learner && !asked_leader => "-",
                Some(_) => "no",
                None => "-",
            };
            // A node receives the whole state before it can follow the log.
            let part = peer.and_then(|peer| peer.snapshot).map(|it| {
                let percent = it.received.saturating_mul(100) / it.total.max(1);
                format!(", has {percent} % of the state")
            });
            let role = match member.role {
                Role::Voter if member.retiring => String::from("voter, gives its vote up"),
                Role::Voter if is_leader => String::from("voter, leads the quorum"),
                Role::Voter => String::from("voter"),
                Role::Learner => String::from("learner"),
                Role::Relay => String::from("member"),
            };
            let role = format!("{role}{}", part.unwrap_or_default());
            let mut row =
                vec![member.name.to_string(), member.address.clone(), role, heard.to_owned()];
            if zoned {
                row.insert(2, member.zone.as_ref().map_or("-", Zone::as_str).to_owned());
            }
            row
        })
        .collect();
    let heard = match view.status.contact_age {
        Some(age) => format!("quorum heard {} ago", time::span(age)),
        None => String::from("no quorum heard since its start (--wait 1m waits for one)"),
    };
    let founding = view.founding.map(|id| format!("   founding {id}")).unwrap_or_default();
    let head = format!(
        "cluster {}{founding}   as {} knows it ({}, term {}, revision {})   {heard}",
        view.cluster,
        view.node,
        role_word(view.status.role),
        view.status.term,
        view.revision,
    );
    let titles: &[&str] = match zoned {
        true => &["node", "address", "zone", "role", "heard"],
        false => &["node", "address", "role", "heard"],
    };
    let table = human::table(titles, &rows, paint);
    let pulse = view.status.election_timeout.map(|timeout| {
        let beat = view.status.heartbeat.map(|beat| format!(", heartbeat {}", time::span(beat)));
        format!(", election timeout {}{}", time::span(timeout), beat.unwrap_or_default())
    });
    let later = later(view.status.speaks.most, &waited_for(view));
    let counts = format!(
        "{}, {}{}, version {}{later}",
        human::count(usize::try_from(view.elections).unwrap_or(usize::MAX), "election"),
        human::count(usize::try_from(view.sessions).unwrap_or(usize::MAX), "session"),
        pulse.unwrap_or_default(),
        view.status.version,
    );
    let alone = if is_alone(view) { ", no other node has joined" } else { "" };
    let warnings: String =
        warnings(view).into_iter().map(|why| format!("\n{}", paint.unsure(why))).collect();
    format!("{head}\n{table}\n{}{warnings}", paint.dim(format!("{counts}{alone}")))
}

/// A node that was started without the others may have founded a cluster that nobody meant.
fn is_alone(view: &ClusterView) -> bool {
    view.members.len() == 1
}

/// Nodes that keep the cluster at a lower version than the asked node speaks; only the quorum
/// leader knows them.
fn waited_for(view: &ClusterView) -> Vec<&str> {
    let status = &view.status;
    if status.leader != Some(status.id) || status.speaks.most <= status.version {
        return Vec::new();
    }
    let speaks = |id| {
        let peer = status.peers.iter().find(|peer| peer.id == id);
        peer.and_then(|peer| peer.speaks).is_some_and(|it| it.most > status.version)
    };
    let others = view.members.iter().filter(|member| member.id != status.id);
    others.filter(|member| !speaks(member.id)).map(|member| member.name.as_str()).collect()
}

/// The version that the cluster gets when these nodes speak it.
fn later(version: u16, awaited: &[&str]) -> String {
    match awaited {
        [] => String::new(),
        [one] => format!(" ({version} once {one} speaks it)"),
        [some @ .., last] => {
            format!(" ({version} once {} and {last} speak it)", some.join(", "))
        }
    }
}

fn warnings(view: &ClusterView) -> Vec<String> {
    let clients = view.ending_clients.iter().map(|(client, until)| {
        let left = time::span(until.since(view.at));
        format!("the certificate of client {client} expires in {left}")
    });
    spread(view).into_iter().chain(certificate(view)).chain(clients).collect()
}

/// A warning that the node needs another certificate soon, if it does.
fn certificate(view: &ClusterView) -> Option<String> {
    let certificate = view.certificate.filter(|certificate| certificate.ends_soon)?;
    let left = certificate.until.since(view.at);
    Some(match left.is_zero() {
        true => format!(
            "the certificate of {} has expired: other nodes and clients reject it",
            view.node
        ),
        false => format!("the certificate of {} expires in {}", view.node, time::span(left)),
    })
}

/// What is wrong with where the votes lie, if anything is.
fn spread(view: &ClusterView) -> Option<String> {
    let zones: BTreeSet<_> = view.members.iter().filter_map(|it| it.zone.as_ref()).collect();
    let voters = || view.members.iter().filter(|it| it.role == Role::Voter);
    let votes = |zone: &&Zone| voters().filter(|it| it.zone.as_ref() == Some(*zone)).count();
    let (zone, has) = zones.iter().map(|zone| (zone, votes(zone))).max_by_key(|(_, has)| *has)?;
    let all = voters().count();
    (zones.len() > 1 && has * 2 > all)
        .then(|| format!("zone {zone} has {has} of {all} votes: when it fails, there is no quorum"))
}

fn add(view: &ClusterView, (name, address): &(NodeName, String), output: Output) -> Outcome {
    let taken = |what: String| {
        let next = "choose another one; tenure cluster status shows the nodes";
        Err(Failure::new(Exit::Conflict, "cannot add that node", what, next))
    };
    for member in &view.members {
        if member.name == *name && is_heard(view, member) {
            return taken(format!("a node named {name} is a member already"));
        }
        if member.name != *name && member.address == *address {
            return taken(format!("{} is at {address} already", member.name));
        }
    }
    let others = view.members.iter().filter(|member| member.name != *name);
    let contacts: Vec<_> = others.map(|member| member.address.as_str()).collect();
    // Nodes that have certificates take nobody without.
    let certified = view.certificate.is_some();
    let open = match tenure_quorum::client::is_loopback(address) {
        _ if certified => " --certs DIR",
        true => "",
        false => " --insecure-listen",
    };
    let contacts = contacts.join(",");
    let command = format!("tenure node --id {name} --listen {address}{open} --join {contacts}");
    if output.json {
        output.data(&json::text(&json!({ "node": name, "addr": address, "run": command })))?;
    } else {
        output.talk(&format!(
            "run this on the machine of {name}; the node joins without a vote first:"
        ));
        if certified {
            output.talk(&format!("(DIR is what tenure certs issue {name} makes)"));
        }
        output.data(&command)?;
    }
    Ok(Exit::Yes)
}

/// Whether the node that was asked hears this one, or would not hear it if it was there. One that is silent may
/// have lost its data, and joins again.
fn is_heard(view: &ClusterView, member: &MemberView) -> bool {
    let peer = view.status.peers.iter().find(|peer| peer.id == member.id);
    member.role == Role::Relay || peer.is_none_or(|peer| peer.reachable)
}

async fn remove(
    asker: &Asker,
    view: &ClusterView,
    node: NodeName,
    yes: bool,
    output: Output,
) -> Outcome {
    find(view, &node)?;
    if !yes && !confirmed(&format!("Remove {node} from the cluster for good?"), output).await? {
        return Ok(Exit::No);
    }
    asker.wish(Wish::Member(MemberWish::Remove { name: node.clone() })).await?;
    if output.json {
        output.data(&json::text(&json!({ "removed": node })))?;
    } else {
        output.talk(&format!(
            "{node} is not a member any more, and exits by itself; if it runs as a service, run \
             there: systemctl disable \
             --now tenure-node"
        ));
    }
    Ok(Exit::Yes)
}

fn find<'a>(view: &'a ClusterView, node: &NodeName) -> Outcome<&'a MemberView> {
    view.members.iter().find(|member| member.name == *node).ok_or_else(|| {
        Failure::new(
            Exit::NotFound,
            format!("there is no node {node}"),
            "the cluster never had that node, or has removed it",
            "tenure cluster status shows the nodes",
        )
    })
}

async fn transfer(
    asker: &Asker,
    view: &ClusterView,
    to: Option<NodeName>,
    global: &Global,
    output: Output,
) -> Outcome {
    let target = to.as_ref().map(|to| find(view, to)).transpose()?.map(|member| member.id);
    let before = view.status.leader;
    if target.is_some() && target == before {
        return say_lead(view, output);
    }
    match asker.ask(Question::TransferQuorum { to }).await? {
        Reply::Accepted => {}
        other => return Err(ask::unexpected(&other)),
    }
    let patience = global.timeout.unwrap_or(LONG_PATIENCE);
    let begun = Instant::now();
    while begun.elapsed() < patience {
        let now = asker.cluster().await?;
        let leads = now.status.leader;
        if leads.is_some() && leads != before && (target.is_none() || leads == target) {
            return say_lead(&now, output);
        }
        sleep(LOOK).await;
    }
    Err(Failure::new(
        Exit::Unavailable,
        format!("the lead of the quorum did not move within {}", time::span(patience)),
        "the node has no vote, is a witness, lags behind, or cannot be reached",
        "tenure cluster status",
    ))
}

fn say_lead(view: &ClusterView, output: Output) -> Outcome {
    let name = leader(view).map(|member| &member.name);
    if output.json {
        let line = json!({ "quorum_leader": name, "term": view.status.term });
        output.data(&json::text(&line))?;
    } else if let Some(name) = name {
        output.talk(&format!("{name} leads the quorum in term {}", view.status.term));
    }
    Ok(Exit::Yes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_node_speaks_a_version_and_several_speak_it() {
        assert_eq!(later(2, &[]), "");
        assert_eq!(later(2, &["a"]), " (2 once a speaks it)");
        assert_eq!(later(2, &["a", "b"]), " (2 once a and b speak it)");
        assert_eq!(later(2, &["a", "b", "c"]), " (2 once a, b and c speak it)");
    }
}
