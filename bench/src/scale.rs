//! `cargo xtask bench scale`: the same measurements on clusters of increasing size, all made of
//! real local processes.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use rustix::process::Pid;
use serde::Serialize;
use serde_json::json;
use xtask::failure::Outcome;

use crate::case::Case;
use crate::ours::{Cluster, TenureSystem};
use crate::process::{cpu_time, memory_megabytes, raise_fd_limit};
use crate::report::{CommonArgs, Goal, Summary, ms, table};

/// Nodes that vote; the others are relays.
const VOTERS: usize = 5;
/// How long a cluster settles before its idle cost is measured.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// Options of the benchmark.
#[derive(Args)]
pub(crate) struct ScaleArgs {
    /// Sizes of the clusters
    #[arg(long, value_delimiter = ',', default_values_t = [3, 10, 100, 300, 1000])]
    sizes: Vec<usize>,
    /// Number of kills of each kind per cluster size
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Seconds to watch each idle cluster
    #[arg(long, default_value_t = 20)]
    idle: u64,
    #[command(flatten)]
    common: CommonArgs,
}

/// The results for one cluster size. Times are in milliseconds.
#[derive(Serialize)]
struct SizeResult {
    nodes: usize,
    /// The time from the start of `tenure dev` until every node runs and shows the same leader.
    form: f64,
    voter: IdleCost,
    relay: Option<IdleCost>,
    /// The time from killing the election's leader until the successor holds a committed grant.
    grant: Option<Summary>,
    /// The time from killing the election's leader until the last live node shows the successor.
    last: Option<Summary>,
    /// The time from killing the quorum leader until the quorum has a new leader.
    quorum: Option<Summary>,
    failed: Vec<String>,
}

/// The highest resource usage among the idle nodes.
#[derive(Clone, Copy, Default, Serialize)]
struct IdleCost {
    /// Percent of one core.
    cpu: f64,
    /// Resident memory in megabytes.
    resident: f64,
    /// Private memory in megabytes: the cost of one more node.
    own: f64,
}

/// Runs the benchmark and prints its report.
pub(crate) fn run(args: &ScaleArgs) -> Outcome {
    raise_fd_limit();
    let program = args.common.tenure()?;
    let dir = args.common.dir()?;
    let mut sizes = Vec::new();
    for &nodes in &args.sizes {
        sizes.push(measure(&program, &dir, nodes, args)?);
    }
    let figures = json!({ "v": 2, "bench": "scale", "rounds": args.rounds, "sizes": sizes });
    args.common.print(&text(&sizes, args.rounds), figures, &goals(&sizes));
    Ok(())
}

fn measure(program: &Path, dir: &Path, nodes: usize, args: &ScaleArgs) -> Outcome<SizeResult> {
    let ours = TenureSystem::new(program, dir, nodes, "2s")?;
    let started = Instant::now();
    let mut cluster = Cluster::start(&ours)?;
    let form = started.elapsed().as_secs_f64() * 1e3;
    eprintln!("{nodes} nodes: formed in {}", ms(form));
    let [voter, relay] = measure_idle(&cluster, Duration::from_secs(args.idle));
    let mut timings = [Vec::new(), Vec::new()];
    let mut failed = Vec::new();
    for (case, timings) in [Case::Leader, Case::Quorum].into_iter().zip(&mut timings) {
        for round in 1..=args.rounds {
            match cluster.run_case(case) {
                Ok(timing) => {
                    let grant = timing.grant_ms.map(ms).unwrap_or_default();
                    eprintln!("{nodes} nodes: [{round}/{}] {case:?} {grant}", args.rounds);
                    timings.push(timing);
                }
                Err(failure) => {
                    failed.push(failure.brief());
                    break;
                }
            }
        }
    }
    cluster.stop();
    let [leader, quorum] = timings;
    Ok(SizeResult {
        nodes,
        form,
        voter: voter.unwrap_or_default(),
        relay,
        grant: Summary::from_samples(leader.iter().filter_map(|timing| timing.grant_ms)),
        last: Summary::from_samples(leader.iter().filter_map(|timing| timing.view_ms)),
        quorum: Summary::from_samples(quorum.iter().filter_map(|timing| timing.grant_ms)),
        failed,
    })
}

/// Measures the idle cost of voters and relays.
fn measure_idle(cluster: &Cluster<'_>, duration: Duration) -> [Option<IdleCost>; 2] {
    thread::sleep(SETTLE_TIME);
    let is_voter =
        |name: &str| name.trim_start_matches('n').parse().is_ok_and(|value: usize| value <= VOTERS);
    let nodes: Vec<(bool, Pid)> =
        cluster.nodes().map(|(name, pid)| (is_voter(name), pid)).collect();
    let before: Vec<_> = nodes.iter().map(|(_, pid)| (cpu_time(&[*pid]), Instant::now())).collect();
    thread::sleep(duration);
    let mut max_cost = [None; 2];
    for ((is_voter, pid), (cpu_before, started_at)) in nodes.into_iter().zip(before) {
        let cpu_seconds = cpu_time(&[pid]).saturating_sub(cpu_before).as_secs_f64();
        let max_cost = max_cost[usize::from(!is_voter)].get_or_insert(IdleCost::default());
        max_cost.cpu = max_cost.cpu.max(cpu_seconds / started_at.elapsed().as_secs_f64() * 100.0);
        max_cost.resident = max_cost.resident.max(memory_megabytes(pid, &["Rss:"]));
        let own = memory_megabytes(pid, &["Private_Clean:", "Private_Dirty:"]);
        max_cost.own = max_cost.own.max(own);
    }
    max_cost
}

fn text(sizes: &[SizeResult], rounds: usize) -> String {
    let head = [
        "nodes",
        "form",
        "voter cpu",
        "memory",
        "relay cpu",
        "adds",
        "leader killed",
        "most",
        "last knows",
        "most",
        "quorum's killed",
    ];
    let row = |size: &SizeResult| {
        let percent = |cost: IdleCost| format!("{:.2} %", cost.cpu);
        let mb = |mb: f64| format!("{mb:.1} MB");
        let time = |stats: Option<Summary>, figure: fn(Summary) -> f64| {
            stats.map(|summary| ms(figure(summary))).unwrap_or_default()
        };
        [
            size.nodes.to_string(),
            ms(size.form),
            percent(size.voter),
            mb(size.voter.resident),
            size.relay.map(percent).unwrap_or_default(),
            size.relay.map(|relay| mb(relay.own)).unwrap_or_default(),
            time(size.grant, |value| value.median),
            time(size.grant, |value| value.max),
            time(size.last, |value| value.median),
            time(size.last, |value| value.max),
            time(size.quorum, |value| value.median),
        ]
    };
    let mut text = format!(
        "scale: real processes on one machine, ttl 2 s, {rounds} rounds of each kill; medians\n{}\
         cpu and memory: the highest among the idle nodes of each kind\n",
        table(head, &sizes.iter().map(row).collect::<Vec<_>>())
    );
    for size in sizes {
        for error in &size.failed {
            text += &format!("FAILED with {} nodes: {error}\n", size.nodes);
        }
    }
    text
}

/// The project's goals for small and large clusters.
fn goals(sizes: &[SizeResult]) -> Vec<Goal> {
    let mut goals = Vec::new();
    for size in sizes {
        let mut at_most = |claim: &str, figure: Option<f64>, bound: f64| {
            goals.extend(Goal::at_most(format!("{} nodes: {claim}", size.nodes), figure, bound));
        };
        if size.nodes <= VOTERS {
            at_most("an idle node, % of a core", Some(size.voter.cpu), 0.6);
            at_most("an idle node, MB", Some(size.voter.resident), 16.0);
        } else {
            at_most("an idle voter, % of a core", Some(size.voter.cpu), 5.0);
            at_most("seconds to form", Some(size.form / 1e3), 60.0);
            at_most("last node knows, ms at most", size.last.map(|value| value.max), 1000.0);
        }
    }
    goals
}
