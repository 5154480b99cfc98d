//! `tenure lab play`: runs one simulation and prints its events.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use tenure_command::{
    error::{CliResult, Exit, Failure},
    help::epilogue,
    output::{Output, json, time::span},
};
use tenure_lab::{Algorithm, RunConfig, TimedAction, Trace, WriteOutcome, picture, run as play};

/// Run one election in this terminal
///
/// The page of `tenure lab` shows the same run for the same seed and actions. An action is
/// ACTION.NODE@MILLISECONDS, where NODE is a number, `leader`, or `same` for the previous one.
/// Actions: kill, start, leave, pause, wake, cut, mute, heal, slow.NODE.MS, skew.NODE.PERCENT,
/// lose.PERCENT.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure lab play", "an election, and nothing else"),
        ("tenure lab play --do kill.leader@3000", "its leader dies"),
        ("tenure lab play --do pause.leader@3000,wake.same@7000", "a leader that slept"),
        ("tenure lab play --way bully --do cut.1-leader@3000 --svg two.svg", "two leaders, as a picture"),
    ],
    &[(Exit::Success, "played"), (Exit::Usage, "invalid command line")],
))]
pub(crate) struct PlayArgs {
    /// Which election: bully, ring, ephemeral, raft, adaptive, lease or fence
    #[arg(long, default_value_t = Algorithm::Fence)]
    way: Algorithm,
    /// Number of nodes
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(2..=1000))]
    nodes: u16,
    /// Seed for all random choices
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// What to do to the nodes, like kill.leader@3000
    #[arg(long = "do", value_delimiter = ',', value_name = "DEED@MS")]
    actions: Vec<TimedAction>,
    /// Length of the run, in simulated milliseconds
    #[arg(long, default_value_t = 12_000, value_name = "MS",
        value_parser = clap::value_parser!(u64).range(1..=600_000))]
    length: u64,
    /// Write a picture of it here
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// The picture begins at this millisecond
    #[arg(long, default_value_t = 0, value_name = "MS", requires = "svg")]
    from: u64,
}

pub(crate) fn run(args: PlayArgs, output: Output) -> CliResult {
    let nodes = usize::from(args.nodes);
    if nodes > args.way.max_nodes() {
        let max_nodes = args.way.max_nodes();
        return Err(Failure::usage(
            format!("{} does not support {nodes} nodes", args.way.title()),
            "its voters form a full mesh",
            format!("--nodes {max_nodes}, or --way lease"),
        ));
    }
    let mut actions = args.actions;
    actions.sort_by_key(|action| action.at);
    let config =
        RunConfig { actions, recorded: Some(0), ..RunConfig::new(nodes, args.seed, args.length) };
    let trace = play(args.way, config);
    if output.json {
        output.data(&json::text(&trace))?;
    } else {
        for line in format_trace(&trace) {
            output.data(&line)?;
        }
    }
    if let Some(path) = &args.svg {
        super::write_svg(path, &picture::timeline(&trace, nodes, args.from, args.length))?;
    }
    Ok(Exit::Success)
}

/// Summarizes a run: actions, leadership changes, and stale writes.
fn format_trace(trace: &Trace) -> Vec<String> {
    let mut events: Vec<(u64, String)> = trace
        .actions
        .iter()
        .map(|(at, action)| (*at, format!("> {}", action.replace('.', " "))))
        .collect();
    let nodes = trace.changes.iter().map(|change| change.node + 1).max().unwrap_or(0);
    let mut was_leader = vec![false; nodes];
    for change in &trace.changes {
        let is_leader = change.leads && change.life != "down";
        if std::mem::replace(&mut was_leader[change.node], is_leader) != is_leader {
            let node = change.node + 1;
            let token = change.token.map(|token| format!(", token {token}")).unwrap_or_default();
            let text = if is_leader {
                format!("node {node} became the leader{token}")
            } else {
                format!("node {node} is no longer the leader")
            };
            events.push((change.at, text));
        }
    }
    // An old leader may keep writing, so report only the first of a series.
    let mut last_outcome = vec![WriteOutcome::Kept; nodes];
    for write in &trace.writes {
        let node = write.node + 1;
        if std::mem::replace(&mut last_outcome[write.node], write.verdict) == write.verdict {
            continue;
        }
        let text = match write.verdict {
            WriteOutcome::Kept => continue,
            WriteOutcome::Overwrote => {
                format!("node {node} overwrote a later leader's work")
            }
            WriteOutcome::Refused => format!("the fence rejected a write of node {node}"),
        };
        events.push((write.arrived, text));
    }
    events.sort_by_key(|(at, _)| *at);
    let time = |at: u64| format!("{:>6}.{:03} s", at / 1_000_000, at / 1000 % 1000);
    let mut lines: Vec<_> =
        events.into_iter().map(|(at, text)| format!("{}  {text}", time(at))).collect();
    let stats = &trace.tally;
    lines.push(format!(
        "{} messages; no leader for {}, two leaders for {}; {} stale writes accepted, {} rejected",
        stats.messages,
        span(Duration::from_micros(stats.leaderless)),
        span(Duration::from_micros(stats.doubled)),
        stats.overwrote,
        stats.refused,
    ));
    lines
}
