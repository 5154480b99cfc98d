//! `cargo xtask bench peers`: ours beside etcd, ZooKeeper and Redis for the same work.

mod held;
mod receipts;
mod servers;
mod told;
mod watchers;

use clap::Args;
use serde_json::json;
use xtask::failure::{Failure, Outcome};
use xtask::install;

use crate::process::{allow_many_files, clients};
use crate::report::{Common, Goal, ms, table};
use held::HoldRow;
use servers::{STORES, TCP};
use told::WatchRow;

/// What to run.
#[derive(Args)]
pub(crate) struct PeersArgs {
    /// How many watch, each on a connection of its own
    #[arg(long, value_delimiter = ',', default_values_t = [10, 100, 300, 1000])]
    watchers: Vec<usize>,
    /// Changes of the leader with each number of watchers, the stores in turn
    #[arg(long, default_value_t = 20)]
    rounds: u32,
    /// Elections held on four sessions, for what a grant and a renewal cost; none with 0
    #[arg(long, default_value_t = 2000)]
    elections: u32,
    /// Only these: tenure, tenure-tcp, etcd, zookeeper, redis
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    #[command(flatten)]
    common: Common,
}

/// Runs the bench and prints its report.
pub(crate) fn run(args: &PeersArgs) -> Outcome {
    if let Some(unknown) = args.only.iter().find(|name| !STORES.contains(&name.as_str())) {
        let why = format!("{} are known", STORES.join(", "));
        return Err(Failure::new(format!("there is no store {unknown}"), why, "check --only"));
    }
    install::servers()?;
    allow_many_files();
    let (tenure, dir) = (args.common.tenure()?, args.common.dir()?);
    let wanted = |name: &&str| args.only.is_empty() || args.only.iter().any(|only| only == name);
    let stores: Vec<_> = STORES.into_iter().filter(wanted).collect();
    let mut told = Vec::new();
    for &watchers in &args.watchers {
        // A thousand sessions of ZooKeeper say every second that they are there. That is its price,
        // and must not slow what is measured beside it.
        let (zookeeper, others): (Vec<_>, Vec<_>) =
            stores.iter().copied().partition(|store| *store == "zookeeper");
        for stores in [others, zookeeper].iter().filter(|stores| !stores.is_empty()) {
            told.extend(clients(told::measure(stores, watchers, args.rounds, &tenure, &dir))?);
        }
    }
    let mut held = Vec::new();
    for store in stores.iter().filter(|store| args.elections > 0 && **store != TCP) {
        held.push(clients(held::measure(store, args.elections, &tenure, &dir))?);
    }
    let figures = json!({ "v": 2, "bench": "peers", "told": told, "held": held });
    args.common.print(&text(&told, &held, args.rounds), figures, &goals(&told, &held));
    Ok(())
}

fn text(told: &[WatchRow], held: &[HoldRow], rounds: u32) -> String {
    let row = |told: &WatchRow| {
        [
            format!("{}, {} watchers", told.store, told.watchers),
            ms(told.last_ms.median),
            ms(told.last_ms.most),
            format!("{:.1} µs", told.server_cpu_us),
            format!("{:.1} µs", told.watcher_cpu_us),
        ]
    };
    let rows: Vec<_> = told.iter().map(row).collect();
    let mut text = format!(
        "until the last watcher is told of a new leader: medians of {rounds} rounds, the stores in \
         turn\n(ZooKeeper by itself), all watchers in one process on connections of their own\n{}\
         cpu: of all servers, and of the watchers, for one watcher and change\n\n",
        table(["", "last told", "slowest", "server cpu", "watcher cpu"], &rows)
    );
    let row = |held: &HoldRow| {
        [
            held.store.to_owned(),
            format!("{:.0}", held.grants_per_second),
            format!("{:.1} µs", held.cpu_us_per_grant),
            format!("{:.3} µs", held.cpu_us_per_renewal),
        ]
    };
    let rows: Vec<_> = held.iter().map(row).collect();
    text += &format!(
        "elections held on a few sessions; cpu: of all servers; a renewal: for each election and \
         quarter of\nthe lease, beyond what idle servers use\n{}",
        table(["", "grants/s", "cpu a grant", "cpu a renewal"], &rows)
    );
    text
}

fn goals(told: &[WatchRow], held: &[HoldRow]) -> Vec<Goal> {
    let most = told.iter().map(|told| told.watchers).max().unwrap_or(0);
    let last = |store: &str| {
        let told = told.iter().find(|told| told.store == store && told.watchers == most);
        told.map(|told| told.last_ms.median)
    };
    let of = |store: &str, figure: fn(&HoldRow) -> f64| {
        held.iter().find(|held| held.store == store).map(figure)
    };
    let over = |ours: Option<f64>, theirs: Option<f64>| Some(ours? / theirs?);
    let beside_etcd = |figure| over(of("tenure", figure), of("etcd", figure));
    let claim = format!("until the last of {most} watchers is told, as a share of etcd's");
    let goals = [
        Goal::at_most(claim, over(last("tenure"), last("etcd")), 0.7),
        Goal::at_most(
            "processor time of a grant, as a share of etcd's",
            beside_etcd(|held| held.cpu_us_per_grant),
            1.0 / 8.0,
        ),
        Goal::at_most(
            "processor time of a renewal, as a share of etcd's",
            beside_etcd(|held| held.cpu_us_per_renewal),
            1.0 / 10.0,
        ),
    ];
    goals.into_iter().flatten().collect()
}
