//! `tenure dev`: a local cluster of real processes.

use std::time::Duration;

use clap::Args;
use serde_json::Value;
use tenure_command::{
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
};

use crate::{
    dev::{
        self, DevConfig, control,
        messages::{ActionReport, ControlRequest, DevStatus},
    },
    limits,
};

/// Default timeout for a control request to the local cluster.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(30);

/// Run a cluster of real processes on this machine, with a live view
///
/// Each node is a process and contends for one election. Kill some and watch. The cluster stops with
/// this command and keeps its data for the next start.
///
/// In another terminal, commands that show or operate elections find the cluster by themselves: try
/// `tenure leader demo --all`. `tenure run`, `lock` and `cron` use it only if --dir or TENURE_DIR
/// names its directory, which the live view shows in its first line.
///
/// For each handover, the view shows how soon the new leader was known to one node, and to all.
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
    #[command(flatten)]
    config: DevConfig,
    #[command(subcommand)]
    command: Option<ControlRequest>,
}

impl DevArgs {
    /// Whether the live view takes the terminal.
    pub(crate) fn has_screen(&self, global: &GlobalArgs) -> bool {
        self.command.is_none()
            && std::io::IsTerminal::is_terminal(&std::io::stdout())
            && !global.json
    }
}

pub(crate) fn run(args: DevArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let dir = dev_dir(global);
    let hint = dir_hint(global);
    let with_dir_hint =
        |failure: Failure| Failure { advice: insert_dir_hint(&failure.advice, &hint), ..failure };
    let DevArgs { config, command } = args;
    let Some(request) = command else {
        limits::raise_open_files();
        let config = DevConfig { dir, ..config };
        return block_on(dev::run(config, global, output)).map_err(with_dir_hint);
    };
    let startup_flags = [
        ("--nodes", config.nodes.is_some()),
        ("--voters", config.voters.is_some()),
        ("--zones", config.zones.is_some()),
        ("--ttl", config.ttl.is_some()),
        ("--election", config.election.is_some()),
        ("--etcd", config.etcd.is_some()),
        ("--http", config.web.http.is_some()),
        ("--http-probes", config.web.http_probes.is_some()),
        ("--http-token-file", config.web.http_token_file.is_some()),
    ];
    if let Some((flag, _)) = startup_flags.into_iter().find(|(_, is_given)| *is_given) {
        return Err(with_dir_hint(Failure::usage(
            format!("{flag} applies only when starting a cluster"),
            "this command talks to a running cluster",
            "omit it; or tenure dev down, then tenure dev with it",
        )));
    }

    let timeout = global.timeout.unwrap_or(CONTROL_TIMEOUT);
    let response = block_on(control::call(&dir, &request, timeout)).map_err(with_dir_hint)?;
    show(&request, response, output)?;
    Ok(Exit::Success)
}

/// Prints a response.
fn show(request: &ControlRequest, response: Value, output: Output) -> CliResult<()> {
    if output.json {
        output.data(&json::text(&response))?;
        return Ok(());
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
    Ok(())
}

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
                _ if status.quorum_leader.as_ref() == Some(&node.node) => "leads quorum".into(),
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
        human::table(&["node", "pid", "process", "Raft role", "sees", "address"], &rows, styler);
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
    use tenure_core::{CandidateId, NodeName, Token};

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
        node  pid  process  Raft role  sees  address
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
