//! `cargo xtask bench scale`: the same measurements on clusters of growing size, all of them
//! real processes on this machine.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use rustix::process::Pid;
use serde::Serialize;
use serde_json::json;
use xtask::failure::Outcome;

use crate::case::Case;
use crate::ours::{Cluster, Ours};
use crate::process::{allow_many_files, cpu, megabytes};
use crate::report::{Common, Goal, Summary, ms, table};

/// Nodes that vote; the others are relays.
const VOTERS: usize = 5;
/// A cluster is left alone for this long before it is called idle.
const CALM: Duration = Duration::from_secs(5);

/// Options of the bench.
#[derive(Args)]
pub(crate) struct ScaleArgs {
    /// Sizes of the clusters
    #[arg(long, value_delimiter = ',', default_values_t = [3, 10, 100, 300, 1000])]
    sizes: Vec<usize>,
    /// How often each kill is played on each size
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Seconds to watch each idle cluster
    #[arg(long, default_value_t = 20)]
    idle: u64,
    #[command(flatten)]
    common: Common,
}

/// What one size showed. Times are in milliseconds.
#[derive(Serialize)]
struct Size {
    nodes: usize,
    /// From the start of `tenure dev` until every node runs and shows one leader.
    form: f64,
    voter: Cost,
    relay: Option<Cost>,
    /// The election's leader killed: until the successor holds a committed grant.
    grant: Option<Summary>,
    /// The election's leader killed: until the last live node shows the successor.
    last: Option<Summary>,
    /// The quorum leader killed: until the quorum has its next one.
    quorum: Option<Summary>,
    failed: Vec<String>,
}

/// What the dearest of the idle nodes costs.
#[derive(Clone, Copy, Default, Serialize)]
struct Cost {
    /// Percent of one core.
    cpu: f64,
    /// Megabytes that are resident.
    resident: f64,
    /// Megabytes of it that belong to no other process: what one more node costs.
    own: f64,
}

/// Runs the bench and prints its report.
pub(crate) fn run(args: &ScaleArgs) -> Outcome {
    allow_many_files();
    let (program, dir) = (args.common.tenure()?, args.common.dir()?);
    let mut sizes = Vec::new();
    for &nodes in &args.sizes {
        sizes.push(measure(&program, &dir, nodes, args)?);
    }
    let figures = json!({ "v": 2, "bench": "scale", "rounds": args.rounds, "sizes": sizes });
    args.common.print(&text(&sizes, args.rounds), figures, &goals(&sizes));
    Ok(())
}

fn measure(program: &Path, dir: &Path, nodes: usize, args: &ScaleArgs) -> Outcome<Size> {
    let ours = Ours::new(program, dir, nodes, "2s")?;
    let begun = Instant::now();
    let mut cluster = Cluster::start(&ours)?;
    let form = begun.elapsed().as_secs_f64() * 1e3;
    eprintln!("{nodes} nodes: formed in {}", ms(form));
    let [voter, relay] = idle(&cluster, Duration::from_secs(args.idle));
    let (mut timings, mut failed) = ([Vec::new(), Vec::new()], Vec::new());
    for (case, timings) in [Case::Leader, Case::Quorum].into_iter().zip(&mut timings) {
        for round in 1..=args.rounds {
            match cluster.play(case) {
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
    Ok(Size {
        nodes,
        form,
        voter: voter.unwrap_or_default(),
        relay,
        grant: Summary::of(leader.iter().filter_map(|timing| timing.grant_ms)),
        last: Summary::of(leader.iter().filter_map(|timing| timing.view_ms)),
        quorum: Summary::of(quorum.iter().filter_map(|timing| timing.grant_ms)),
        failed,
    })
}

/// What voters and relays cost when nothing happens.
fn idle(cluster: &Cluster<'_>, time: Duration) -> [Option<Cost>; 2] {
    thread::sleep(CALM);
    let votes =
        |name: &str| name.trim_start_matches('n').parse().is_ok_and(|it: usize| it <= VOTERS);
    let nodes: Vec<(bool, Pid)> = cluster.nodes().map(|(name, pid)| (votes(name), pid)).collect();
    let before: Vec<_> = nodes.iter().map(|(_, pid)| (cpu(&[*pid]), Instant::now())).collect();
    thread::sleep(time);
    let mut dearest = [None; 2];
    for ((votes, pid), (before, begun)) in nodes.into_iter().zip(before) {
        let used = cpu(&[pid]).saturating_sub(before).as_secs_f64();
        let dearest = dearest[usize::from(!votes)].get_or_insert(Cost::default());
        dearest.cpu = dearest.cpu.max(used / begun.elapsed().as_secs_f64() * 100.0);
        dearest.resident = dearest.resident.max(megabytes(pid, &["Rss:"]));
        let own = megabytes(pid, &["Private_Clean:", "Private_Dirty:"]);
        dearest.own = dearest.own.max(own);
    }
    dearest
}

fn text(sizes: &[Size], rounds: usize) -> String {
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
    let row = |size: &Size| {
        let percent = |cost: Cost| format!("{:.2} %", cost.cpu);
        let mb = |mb: f64| format!("{mb:.1} MB");
        let time = |of: Option<Summary>, figure: fn(Summary) -> f64| {
            of.map(|summary| ms(figure(summary))).unwrap_or_default()
        };
        [
            size.nodes.to_string(),
            ms(size.form),
            percent(size.voter),
            mb(size.voter.resident),
            size.relay.map(percent).unwrap_or_default(),
            size.relay.map(|relay| mb(relay.own)).unwrap_or_default(),
            time(size.grant, |it| it.median),
            time(size.grant, |it| it.most),
            time(size.last, |it| it.median),
            time(size.last, |it| it.most),
            time(size.quorum, |it| it.median),
        ]
    };
    let mut text = format!(
        "scale: real processes on one machine, ttl 2 s, {rounds} rounds of each kill; medians\n{}\
         cpu and memory: the dearest node of its kind, when nothing happens\n",
        table(head, &sizes.iter().map(row).collect::<Vec<_>>())
    );
    for size in sizes {
        for why in &size.failed {
            text += &format!("FAILED with {} nodes: {why}\n", size.nodes);
        }
    }
    text
}

/// What the project promises of small clusters, and of large ones.
fn goals(sizes: &[Size]) -> Vec<Goal> {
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
            at_most("last node knows, ms at most", size.last.map(|it| it.most), 1000.0);
        }
    }
    goals
}
