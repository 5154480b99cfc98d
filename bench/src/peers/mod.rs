//! `cargo xtask bench peers`: Tenure against etcd, ZooKeeper and Redis on the same workloads.

mod lease_cost;
mod receipts;
mod servers;
mod watch_latency;
mod watchers;

use clap::Args;
use serde_json::json;
use xtask::failure::{Failure, Outcome};
use xtask::install;

use crate::process::{raise_fd_limit, run_clients};
use crate::report::{CommonArgs, Goal, ms, table};
use lease_cost::LeaseCostRow;
use servers::{STORES, TENURE_TCP};
use watch_latency::WatchRow;

/// Options of the benchmark.
#[derive(Args)]
pub(crate) struct PeersArgs {
    /// Numbers of watchers; each watcher has its own connection
    #[arg(long, value_delimiter = ',', default_values_t = [10, 100, 300, 1000])]
    watchers: Vec<usize>,
    /// Leader changes per number of watchers, interleaved across the stores
    #[arg(long, default_value_t = 20)]
    rounds: u32,
    /// Elections held on four sessions to measure the cost of grants and renewals; 0 skips this
    #[arg(long, default_value_t = 2000)]
    elections: u32,
    /// Only these: tenure, tenure-tcp, etcd, zookeeper, redis
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    #[command(flatten)]
    common: CommonArgs,
}

/// Runs the benchmark and prints its report.
pub(crate) fn run(args: &PeersArgs) -> Outcome {
    if let Some(unknown) = args.only.iter().find(|name| !STORES.contains(&name.as_str())) {
        let cause = format!("{} are known", STORES.join(", "));
        return Err(Failure::new(format!("there is no store {unknown}"), cause, "check --only"));
    }
    install::servers()?;
    raise_fd_limit();
    let tenure = args.common.tenure()?;
    let dir = args.common.dir()?;
    let is_selected =
        |name: &&str| args.only.is_empty() || args.only.iter().any(|only| only == name);
    let stores: Vec<_> = STORES.into_iter().filter(is_selected).collect();
    let mut watch_rows = Vec::new();
    for &watchers in &args.watchers {
        // Run ZooKeeper separately. Its sessions each send a heartbeat every second, and a thousand
        // of them would slow down the other stores.
        let (zookeeper, other_stores): (Vec<_>, Vec<_>) =
            stores.iter().copied().partition(|store| *store == "zookeeper");
        for stores in [other_stores, zookeeper].iter().filter(|stores| !stores.is_empty()) {
            watch_rows.extend(run_clients(watch_latency::measure(
                stores,
                watchers,
                args.rounds,
                &tenure,
                &dir,
            ))?);
        }
    }
    let mut cost_rows = Vec::new();
    for store in stores.iter().filter(|store| args.elections > 0 && **store != TENURE_TCP) {
        cost_rows.push(run_clients(lease_cost::measure(store, args.elections, &tenure, &dir))?);
    }
    let figures = json!({ "v": 2, "bench": "peers", "told": watch_rows, "held": cost_rows });
    args.common.print(
        &text(&watch_rows, &cost_rows, args.rounds),
        figures,
        &goals(&watch_rows, &cost_rows),
    );
    Ok(())
}

fn text(watch_rows: &[WatchRow], cost_rows: &[LeaseCostRow], rounds: u32) -> String {
    let row = |result: &WatchRow| {
        [
            format!("{}, {} watchers", result.store, result.watchers),
            ms(result.last_ms.median),
            ms(result.last_ms.max),
            format!("{:.1} µs", result.server_cpu_us),
            format!("{:.1} µs", result.watcher_cpu_us),
        ]
    };
    let rows: Vec<_> = watch_rows.iter().map(row).collect();
    let mut text = format!(
        "until the last watcher is told of a new leader: medians of {rounds} rounds, the stores in \
         turn\n(ZooKeeper by itself), all watchers in one process on connections of their own\n{}\
         cpu: of all servers, and of the watchers, for one watcher and change\n\n",
        table(["", "last told", "slowest", "server cpu", "watcher cpu"], &rows)
    );
    let row = |result: &LeaseCostRow| {
        [
            result.store.to_owned(),
            format!("{:.0}", result.grants_per_second),
            format!("{:.1} µs", result.cpu_us_per_grant),
            format!("{:.3} µs", result.cpu_us_per_renewal),
        ]
    };
    let rows: Vec<_> = cost_rows.iter().map(row).collect();
    text += &format!(
        "elections held on a few sessions; cpu: of all servers; a renewal: for each election and \
         quarter of\nthe lease, beyond what idle servers use\n{}",
        table(["", "grants/s", "cpu a grant", "cpu a renewal"], &rows)
    );
    text
}

fn goals(watch_rows: &[WatchRow], cost_rows: &[LeaseCostRow]) -> Vec<Goal> {
    let max_watchers = watch_rows.iter().map(|row| row.watchers).max().unwrap_or(0);
    let median_latency = |store: &str| {
        let matching_row =
            watch_rows.iter().find(|row| row.store == store && row.watchers == max_watchers);
        matching_row.map(|row| row.last_ms.median)
    };
    let metric_of = |store: &str, metric: fn(&LeaseCostRow) -> f64| {
        cost_rows.iter().find(|row| row.store == store).map(metric)
    };
    let ratio = |ours: Option<f64>, other: Option<f64>| Some(ours? / other?);
    let ratio_to_etcd = |figure| ratio(metric_of("tenure", figure), metric_of("etcd", figure));
    let claim = format!("until the last of {max_watchers} watchers is told, as a share of etcd's");
    let goals = [
        Goal::at_most(claim, ratio(median_latency("tenure"), median_latency("etcd")), 0.7),
        Goal::at_most(
            "processor time of a grant, as a share of etcd's",
            ratio_to_etcd(|row| row.cpu_us_per_grant),
            1.0 / 8.0,
        ),
        Goal::at_most(
            "processor time of a renewal, as a share of etcd's",
            ratio_to_etcd(|row| row.cpu_us_per_renewal),
            1.0 / 10.0,
        ),
    ];
    goals.into_iter().flatten().collect()
}
