//! The time to take and release an uncontended lock. Each store is one server that flushes its log.

mod commands;
mod libraries;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde_json::json;
use tenure_testkit::servers::{Etcd, free_port};
use xtask::failure::{Failure, Outcome};
use xtask::install;

use crate::nodes::Nodes;
use crate::process::run_clients;
use crate::report::{CommonArgs, Goal, Summary, fresh_dir, ms, table};

/// Options of the benchmark.
#[derive(Args)]
pub(crate) struct LockArgs {
    /// Locks per case, interleaved with those of its peer
    #[arg(long, default_value_t = 200)]
    rounds: usize,
    /// Only this part; shedlock needs a JDK and Maven
    #[arg(long)]
    only: Option<Part>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    Command,
    Rust,
    Shedlock,
}

/// The running stores.
struct Setup {
    program: PathBuf,
    dir: PathBuf,
    url: String,
    http_address: String,
    etcd_address: String,
    rounds: usize,
}

/// The times of each case, in milliseconds.
#[derive(Default)]
struct Samples(BTreeMap<String, Vec<f64>>);

impl Samples {
    fn add(&mut self, case: &str, time: Duration) {
        self.0.entry(case.to_owned()).or_default().push(time.as_secs_f64() * 1e3);
    }
}

/// Runs the benchmark and prints its report.
pub(crate) fn run(args: &LockArgs) -> Outcome {
    install::servers()?;
    let program = args.common.tenure()?;
    let dir = fresh_dir(&args.common.dir()?, "lock")?;
    let advice = format!("see the logs in {}", dir.display());
    let failure = |error: io::Error| Failure::new("cannot measure a lock", error, &advice);
    let http_address = format!("127.0.0.1:{}", free_port().map_err(failure)?);
    let node = Nodes::start_single(&program, &dir, &http_address).map_err(failure)?;
    let etcd = Etcd::start(&fresh_dir(&dir, "etcd")?, 1).map_err(failure)?;
    let etcd_address = format!("127.0.0.1:{}", etcd.port());
    let setup =
        Setup { program, dir, url: node.url(), http_address, etcd_address, rounds: args.rounds };

    let mut samples = Samples::default();
    for part in Part::value_variants() {
        match part {
            _ if args.only.is_some_and(|only| only != *part) => {}
            Part::Command => commands::measure(&setup, &mut samples).map_err(failure)?,
            Part::Rust => run_clients(libraries::measure_rust(&setup, &mut samples))?,
            Part::Shedlock => libraries::measure_shedlock(&setup, &mut samples).map_err(failure)?,
        }
    }
    report(samples, &args.common);
    Ok(())
}

fn report(samples: Samples, common: &CommonArgs) {
    let summarize = |(case, times)| Some((case, Summary::from_samples(times)?));
    let cases: BTreeMap<String, Summary> = samples.0.into_iter().filter_map(summarize).collect();
    let row = |(case, times): (&String, &Summary)| {
        [case.clone(), times.n.to_string(), ms(times.median), ms(times.p99)]
    };
    let rows: Vec<_> = cases.iter().map(row).collect();
    let goal = |case: &str, base: &str, bound| {
        let ratio = cases.get(case)?.median / cases.get(base)?.median;
        Goal::at_most(format!("{case}, times {base}"), Some(ratio), bound)
    };
    let goals = [
        goal(commands::TENURE, commands::ETCDCTL, 1.0),
        goal(&commands::crowded(commands::TENURE), commands::TENURE, 1.1),
        goal("ShedLock on Tenure", "ShedLock on JDBC", 4.0),
    ];
    common.print(
        &table(["lock and unlock", "n", "median", "p99"], &rows),
        json!({ "v": 1, "bench": "lock", "cases": cases }),
        &goals.into_iter().flatten().collect::<Vec<_>>(),
    );
}
