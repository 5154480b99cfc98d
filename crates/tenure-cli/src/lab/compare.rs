//! `tenure lab compare`: runs each election algorithm under the same faults, and prints a table.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use tenure_command::{
    error::{CliResult, Exit},
    help::epilogue,
    output::{Output, human, json, time},
};
use tenure_lab::{
    Algorithm,
    compare::{Fault, Row, row},
    picture,
};

const LEGEND: &str = "\
agree        time until all nodes knew the first leader
messages     messages sent until then
at rest      messages per second while nothing fails
nobody       time without a leader
two lead     how often two nodes led at once, and the longest total in a run
overwrote    writes of an old leader over those of a newer one
refused      writes that the fence rejected
agree again  runs in which all nodes agreed on a leader after the fault";

/// Compare elections: the same faults, from the same seeds, for each
///
/// Each row shows one algorithm under one fault. `agree` and `messages` are the cost of the first
/// election, `at rest` the messages of a quiet second, `nobody` the time without a leader. `two
/// lead` counts how often two leaders overlapped, `overwrote` the writes of an old leader over
/// those of a newer one, `refused` the writes that a fence rejected. With several seeds, times and
/// messages are medians and counts are sums.
///
/// In `raft` all nodes vote. `lease` shows what it saves to let at most five vote, and `adaptive`
/// what adaptive heartbeats save and cost.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure lab compare", "five nodes, four faults"),
        ("tenure lab compare --nodes 5,50,1000 --faults kill", "what more nodes cost"),
        (
            "tenure lab compare --nodes 50 --faults kill --ways raft,adaptive,lease",
            "what few voters save, and adaptive heartbeats",
        ),
        ("tenure lab compare --faults all --seeds 20 --json", "everything, for a program"),
        ("tenure lab compare --svg faults.svg", "as a picture, too"),
    ],
    &[(Exit::Success, "compared"), (Exit::Usage, "invalid command line")],
))]
pub(crate) struct CompareArgs {
    /// Numbers of nodes, from 2 to 1000
    #[arg(long, value_delimiter = ',', default_value = "5",
        value_parser = clap::value_parser!(u16).range(2..=1000))]
    nodes: Vec<u16>,
    /// Faults: kill, pause, cut, mute, lose, slow, clock, deploy, or all
    #[arg(long, value_delimiter = ',', default_value = "kill,pause,cut,clock")]
    faults: Vec<FaultSelection>,
    /// Elections: bully, ring, ephemeral, raft, adaptive, lease, fence [default: all]
    #[arg(long, value_delimiter = ',', value_name = "WAY")]
    ways: Vec<Algorithm>,
    /// Number of seeds to run
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=1000))]
    seeds: u64,
    /// Write a picture of the table here
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

/// One fault, or all.
#[derive(Debug, Clone)]
struct FaultSelection(Vec<Fault>);

impl std::str::FromStr for FaultSelection {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        if name == "all" { Ok(Self(Fault::ALL.to_vec())) } else { Ok(Self(vec![name.parse()?])) }
    }
}

pub(crate) fn run(args: &CompareArgs, output: Output) -> CliResult {
    let algorithms = if args.ways.is_empty() { Algorithm::ALL.to_vec() } else { args.ways.clone() };
    let faults: Vec<Fault> = args.faults.iter().flat_map(|faults| faults.0.clone()).collect();
    let mut rows = Vec::new();
    for nodes in args.nodes.iter().map(|nodes| usize::from(*nodes)) {
        for fault in &faults {
            let fault_rows: Vec<Row> = algorithms
                .iter()
                .filter_map(|algorithm| row(*algorithm, nodes, *fault, args.seeds))
                .collect();
            if !output.json && !fault_rows.is_empty() {
                output.data(&format_group(nodes, *fault, &fault_rows, output))?;
            }
            rows.extend(fault_rows);
        }
        let skipped = algorithms
            .iter()
            .filter(|algorithm| nodes > algorithm.max_nodes())
            .map(|algorithm| algorithm.name());
        let skipped = skipped.collect::<Vec<_>>().join(", ");
        if !skipped.is_empty() {
            output.info(&format!(
                "skipped with {nodes} nodes, because every node would be a voter: {skipped}",
            ));
        }
    }
    if output.json {
        output.data(&json::text(&rows))?;
    } else if !rows.is_empty() {
        output.data(LEGEND)?;
    }
    if let Some(path) = &args.svg {
        super::write_svg(path, &picture::bars(&rows))?;
    }
    Ok(Exit::Success)
}

fn format_group(nodes: usize, fault: Fault, rows: &[Row], output: Output) -> String {
    let styler = output.styler();
    let title = styler.strong(format!("{nodes} nodes: {}", fault.title()));
    let header = [
        "election",
        "agree",
        "messages",
        "at rest",
        "nobody",
        "two lead",
        "overwrote",
        "refused",
        "agree again",
    ];
    let cells = rows.iter().map(|row| {
        let algorithm = match row.way.parse() {
            Ok(own @ (Algorithm::Lease | Algorithm::Fence)) => format!("{} (Tenure)", own.title()),
            other => other.map_or("", Algorithm::title).to_owned(),
        };
        let overlap = match row.two_leaders {
            0 => String::from("no"),
            times => format!("{times}x, {}", span(row.two_leaders_ms)),
        };
        vec![
            algorithm,
            row.agree_ms.map_or_else(|| String::from("not yet"), span),
            row.agree_messages.to_string(),
            format!("{}/s", row.rest_messages),
            span(row.leaderless_ms),
            overlap,
            row.overwrote.to_string(),
            row.refused.to_string(),
            format!("{} of {}", row.agreed_again, row.seeds),
        ]
    });
    format!("{title}\n{}\n", human::table(&header, &cells.collect::<Vec<_>>(), styler))
}

fn span(ms: u64) -> String {
    time::span(Duration::from_millis(ms))
}
