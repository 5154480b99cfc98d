//! `tenure dev`: a local cluster of real processes.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::Value;
use tenure_command::{
    args,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    output::{
        Output,
        human::{self, Styler},
        json, time,
    },
    runtime::block_on,
    targets::dev::{dev_dir, dir_hint, insert_dir_hint},
    web::HttpArgs,
};
use tenure_core::{CandidateId, ElectionName, NodeName, timing::Ttl};

use crate::{
    dev::{
        self, DEFAULT_VOTERS, DevConfig, control,
        messages::{self, ActionReport, ControlRequest, DevStatus, Target},
    },
    limits,
};

/// Default timeout for a control request to the local cluster.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(30);

/// Run a cluster of real processes on this machine, with a live view
///
/// Each node is a process and contends for one election. Kill some and watch. Commands in another
/// terminal find the cluster by themselves: try `tenure leader demo --all`. The cluster stops with
/// this command and keeps its data for the next start.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure dev", "five nodes and a live view"),
        ("tenure dev --nodes 3 --ttl 500ms --dir /tmp/three", ""),
        ("tenure dev --nodes 9 --zones 3", "voters are spread; see tenure cluster status"),
        ("tenure dev --etcd 2379", "programs that use etcd can use it as well"),
        ("tenure dev --json", "one JSON object per event instead of the view"),
        ("tenure dev kill leader", "from another terminal"),
    ],
    &client_exits(&[
        (Exit::Success, "done; the cluster was stopped"),
        (Exit::Negative, "there is no leader to act on"),
        (Exit::Conflict, "a local cluster is already running in that directory"),
        (Exit::NotFound, "no local cluster runs, or it has no such node"),
        (Exit::Interrupted, "interrupted"),
    ]),
))]
pub(crate) struct DevArgs {
    /// Number of nodes; the first five vote [default: 5, or as in the last run]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=2000))]
    nodes: Option<u16>,
    /// Maximum number of voters
    #[arg(long, value_name = "N", default_value_t = DEFAULT_VOTERS,
          value_parser = clap::value_parser!(u8).range(1..=7))]
    voters: u8,
    /// Spread the nodes over this many zones: z1, z2 and so on [default: none, or as in the last
    /// run]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=26))]
    zones: Option<u8>,
    /// Length of every node's lease [default: 1s; from 50 nodes on, 2500ms for those that lead
    /// first and up to 15s for the others; or as in the last run]
    #[arg(long, value_name = "DUR", value_parser = args::ttl)]
    ttl: Option<Ttl>,
    /// The election that all nodes contend for [default: demo, or as in the last run]
    #[arg(long, value_name = "NAME")]
    election: Option<ElectionName>,
    #[command(flatten)]
    web: HttpArgs,
    /// Serve the etcd API: n1 on this loopback port, n2 on the next, and so on
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=63000))]
    etcd: Option<u16>,
    #[command(subcommand)]
    command: Option<DevCommand>,
}

#[derive(Debug, Subcommand)]
enum DevCommand {
    /// Show the nodes, the leader and recent handovers
    #[command(after_help = example("status", ""))]
    Status,
    /// Start one more node; it joins without a vote first
    #[command(after_help = example("add", ""))]
    Add,
    /// Remove a node from the cluster permanently
    #[command(after_help = example("remove", " n3"))]
    Remove {
        /// The node, like n3 or 3
        #[arg(value_parser = messages::parse_node)]
        node: NodeName,
    },
    /// Kill a node with SIGKILL, and print who takes over and how fast
    #[command(after_help = example("kill", " leader"))]
    Kill {
        /// leader, quorum-leader, or a node like n3
        #[arg(value_parser = messages::parse_target)]
        target: Target,
    },
    /// Stop a node with SIGSTOP, as if its machine hung
    #[command(after_help = example("pause", " leader"))]
    Pause {
        /// leader, quorum-leader, or a node like n3
        #[arg(value_parser = messages::parse_target)]
        target: Target,
    },
    /// Resume a paused node with SIGCONT
    #[command(after_help = example("resume", " n3"))]
    Resume {
        /// The node, like n3 or 3
        #[arg(value_parser = messages::parse_node)]
        node: NodeName,
    },
    /// Start a node that is down, or kill and restart one that runs
    #[command(after_help = example("restart", " n3"))]
    Restart {
        /// The node, like n3 or 3 [default: all that are down]
        #[arg(value_parser = messages::parse_node)]
        node: Option<NodeName>,
    },
    /// Ask the leader to step down
    #[command(after_help = example("resign", ""))]
    Resign,
    /// Ask the leader to hand over
    #[command(after_help = example("transfer", " --to n3"))]
    Transfer {
        /// The next leader [default: the next running node]
        #[arg(long, value_name = "NODE", value_parser = messages::parse_node)]
        to: Option<NodeName>,
    },
    /// Stop all nodes and `tenure dev` itself; the data stays
    #[command(after_help = example("down", ""))]
    Down,
}

fn example(command: &str, rest: &str) -> String {
    epilogue(
        &[(&format!("tenure dev {command}{rest}"), "")],
        &client_exits(&[
            (Exit::Success, "done"),
            (Exit::Negative, "there is no leader to act on"),
            (Exit::Conflict, "the node's state does not allow that now"),
            (Exit::NotFound, "no local cluster runs, or it has no such node"),
        ]),
    )
}

impl DevArgs {
    /// Whether the live view takes the terminal.
    pub(crate) fn has_screen(&self, global: &GlobalArgs) -> bool {
        self.command.is_none()
            && std::io::IsTerminal::is_terminal(&std::io::stdout())
            && !global.json
    }
}

/// Runs the command.
pub(crate) fn run(args: DevArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let dir = dev_dir(global);
    let hint = dir_hint(global);
    let with_dir_hint =
        |failure: Failure| Failure { advice: insert_dir_hint(&failure.advice, &hint), ..failure };
    let Some(command) = args.command else {
        limits::raise_open_files();
        let config = DevConfig {
            dir,
            nodes: args.nodes,
            voters: args.voters,
            zones: args.zones,
            ttl: args.ttl,
            election: args.election,
            web: args.web,
            etcd: args.etcd,
        };
        return block_on(dev::run(config, global, output)).map_err(with_dir_hint);
    };
    // --voters is not checked, because 0.1.0 accepts it here.
    let startup_flags = [
        ("--nodes", args.nodes.is_some()),
        ("--zones", args.zones.is_some()),
        ("--ttl", args.ttl.is_some()),
        ("--election", args.election.is_some()),
        ("--etcd", args.etcd.is_some()),
        ("--http", args.web.http.is_some()),
        ("--http-probes", args.web.http_probes.is_some()),
        ("--http-token-file", args.web.http_token_file.is_some()),
    ];
    if let Some((flag, _)) = startup_flags.into_iter().find(|(_, is_given)| *is_given) {
        return Err(with_dir_hint(Failure::usage(
            format!("{flag} applies only when starting a cluster"),
            "this command talks to a running cluster",
            "omit it; or tenure dev down, then tenure dev with it",
        )));
    }

    let request = to_request(command)?;
    let timeout = global.timeout.unwrap_or(CONTROL_TIMEOUT);
    let response = block_on(control::call(&dir, &request, timeout)).map_err(with_dir_hint)?;
    let succeeded = show(&request, response, output)?;
    Ok(if succeeded { Exit::Success } else { Exit::Unavailable })
}

fn to_request(command: DevCommand) -> CliResult<ControlRequest> {
    Ok(match command {
        DevCommand::Status => ControlRequest::Status,
        DevCommand::Add => ControlRequest::Add,
        DevCommand::Remove { node } => ControlRequest::Remove { node },
        DevCommand::Kill { target } => ControlRequest::Kill { target },
        DevCommand::Pause { target } => ControlRequest::Pause { target },
        DevCommand::Resume { node } => ControlRequest::Resume { node },
        DevCommand::Restart { node } => ControlRequest::Restart { node },
        DevCommand::Resign => ControlRequest::Resign,
        DevCommand::Transfer { to } => {
            let to = to.map(|to| CandidateId::new(to.as_str())).transpose();
            let invalid_id =
                |error| Failure::usage("no such candidate", error, "tenure dev status");
            ControlRequest::Transfer { to: to.map_err(invalid_id)? }
        }
        DevCommand::Down => ControlRequest::Down,
    })
}

/// Prints a response. Returns whether the command succeeded.
fn show(request: &ControlRequest, response: Value, output: Output) -> CliResult<bool> {
    if output.json {
        output.data(&json::text(&response))?;
        return Ok(true);
    }
    let invalid_response = |error| {
        Failure::new(
            Exit::Internal,
            "the local cluster sent an unexpected response",
            error,
            "tenure version",
        )
    };
    match request {
        ControlRequest::Status => {
            let status: DevStatus = serde_json::from_value(response).map_err(invalid_response)?;
            output.data(&status_text(&status, output.styler()))?;
        }
        ControlRequest::Down => output.info("cluster stopped; its data is kept"),
        _ => {
            let report: ActionReport =
                serde_json::from_value(response).map_err(invalid_response)?;
            output.data(&report_text(&report))?;
        }
    }
    Ok(true)
}

/// Describes an action and its result.
fn report_text(report: &ActionReport) -> String {
    let mut lines = Vec::new();
    let node = report.node.as_ref().map(|node| format!(" {node}")).unwrap_or_default();
    let pid = report.pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default();
    let action = match (report.did.as_str(), &report.node) {
        ("resigned", Some(node)) => format!("{node} stepped down"),
        ("transferred", Some(node)) => format!("{node} handed over"),
        (action, _) => format!("{action}{node}{pid}"),
    };
    lines.push(action);
    if let Some(leader) = &report.leader {
        let verb = if report.took_ms.is_some() { "is now the leader" } else { "is the leader" };
        let mut line = format!("{} {verb} with token {}", leader.id, leader.token);
        if let Some(elapsed) = report.took_ms {
            line.push_str(&format!(", after {}", time::span_of_millis(elapsed)));
        }
        if let Some(all_seen_after) = report.all_ms {
            let all_seen_after = time::span_of_millis(all_seen_after);
            line.push_str(&format!(" (all live nodes agreed after {all_seen_after})"));
        }
        lines.push(line);
    }
    if let (Some(leader), Some(elapsed)) = (&report.quorum_leader, report.quorum_ms) {
        let elapsed = time::span_of_millis(elapsed);
        lines.push(format!("{leader} became the quorum leader after {elapsed}"));
    }
    lines.extend(report.note.clone());
    lines.join("\n")
}

fn status_text(status: &DevStatus, styler: Styler) -> String {
    let dash = || String::from("-");
    let leader = match &status.leader {
        Some(leader) => format!("led by {}   token {}", styler.strong(&leader.id), leader.token),
        None => styler.warning("no node reports a leader"),
    };
    let head = format!(
        "{}   {leader}   ttl {}   {}",
        styler.strong(&status.election),
        time::span(Duration::from_millis(status.ttl_ms)),
        styler.dim(&status.dir)
    );
    let rows: Vec<_> = status
        .nodes
        .iter()
        .map(|node| {
            let quorum = match &node.role {
                _ if status.quorum_leader.as_ref() == Some(&node.node) => String::from("leader"),
                Some(role) => role.clone(),
                None => dash(),
            };
            let node_view = match (&node.leader, &node.view) {
                (Some(leader), _) => format!("{} token {}", leader.id, leader.token),
                (None, Some(view)) => view.clone(),
                (None, None) => dash(),
            };
            vec![
                node.node.to_string(),
                node.pid.map_or_else(dash, |pid| pid.to_string()),
                node.status.clone().unwrap_or_else(|| node.state.clone()),
                quorum,
                node_view,
                node.addr.clone(),
            ]
        })
        .collect();
    let table =
        human::table(&["node", "pid", "process", "quorum", "sees", "address"], &rows, styler);
    let mut lines = vec![head, table];
    for handover in status.handovers.iter().rev().take(5) {
        let from = handover.from.as_ref().map(|from| format!("{from} -> ")).unwrap_or_default();
        let elapsed =
            handover.took_ms.map(|elapsed| format!("   after {}", time::span_of_millis(elapsed)));
        lines.push(format!(
            "{:<12}  {from}{}   token {}{}",
            handover.cause,
            handover.to,
            handover.token,
            elapsed.unwrap_or_default()
        ));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{dev::messages::HandoverReport, events::LeaderIdentity};
    use tenure_core::Token;

    #[test]
    fn kill_report_has_two_lines() {
        let report = ActionReport {
            did: "killed".into(),
            node: Some(NodeName::new("n1").unwrap()),
            pid: Some(4711),
            leader: Some(LeaderIdentity {
                id: CandidateId::new("n2").unwrap(),
                token: Token::new(9),
            }),
            took_ms: Some(4.25),
            all_ms: Some(6.0),
            ..ActionReport::default()
        };
        insta::assert_snapshot!(report_text(&report), @r"
        killed n1 (pid 4711)
        n2 is now the leader with token 9, after 4.2 ms (all live nodes agreed after 6.0 ms)
        ");
    }

    #[test]
    fn status_formats_times_like_the_live_view() {
        let handover = HandoverReport {
            from: Some(CandidateId::new("n1").unwrap()),
            to: CandidateId::new("n2").unwrap(),
            token: Token::new(9),
            cause: "paused".into(),
            took_ms: Some(4236.4),
            all_ms: None,
        };
        let status = DevStatus {
            pid: 7,
            dir: "/run/tenure/dev".into(),
            election: "demo".into(),
            ttl_ms: 1000,
            leader: None,
            quorum_leader: None,
            nodes: Vec::new(),
            handovers: vec![handover],
        };
        insta::assert_snapshot!(status_text(&status, Styler::default()), @r"
        demo   no node reports a leader   ttl 1 s   /run/tenure/dev
        node  pid  process  quorum  sees  address
        paused        n1 -> n2   token 9   after 4.2 s
        ");
    }

    #[test]
    fn kill_without_quorum_explains_the_missing_leader() {
        let report = ActionReport {
            did: "killed".into(),
            node: Some(NodeName::new("n1").unwrap()),
            note: Some("no new leader: 2 of 5 voters answer".into()),
            ..ActionReport::default()
        };
        insta::assert_snapshot!(report_text(&report), @r"
        killed n1
        no new leader: 2 of 5 voters answer
        ");
    }
}
