//! `cargo xtask bench failover`. The systems run one at a time in interleaved rounds, so that
//! changes in host load affect all of them equally.

pub(crate) mod candidate;
mod etcd;
mod floor;
pub(crate) mod floor_node;
mod report;
mod wrappers;

use clap::{Args, ValueEnum};
use serde::Serialize;
use xtask::failure::{Failure, Outcome};
use xtask::install;

use crate::case::{Case, Timing};
use crate::ours::TenureSystem;
use crate::report::{CommonArgs, ms};
use etcd::EtcdSystem;
use floor::Floor;
use report::Report;

/// Options of the benchmark.
#[derive(Args)]
pub(crate) struct FailoverArgs {
    /// How many times each system runs each case
    #[arg(long, default_value_t = 50)]
    rounds: usize,
    /// Measure only these systems (repeatable, or comma-separated)
    #[arg(long, value_delimiter = ',')]
    only: Vec<SystemKind>,
    /// Run only these cases
    #[arg(long, value_delimiter = ',')]
    cases: Vec<Case>,
    #[command(flatten)]
    common: CommonArgs,
}

/// The systems that can be measured.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum SystemKind {
    Ours,
    Etcd,
    Floor,
    /// `tenure run` and `etcdctl lock`, which have their own cases and at most ten rounds
    Wrappers,
}

/// One measurement of one system.
#[derive(Clone, Debug, Serialize)]
struct Sample {
    system: &'static str,
    case: Case,
    #[serde(flatten)]
    timing: Option<Timing>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

/// One column of the report.
enum Driver {
    Floor(Floor),
    Etcd(EtcdSystem),
    Ours(TenureSystem),
}

struct System {
    name: &'static str,
    driver: Driver,
}

impl System {
    /// Runs every case once.
    fn run_round(&mut self, cases: &[Case]) -> Vec<Sample> {
        let results = match &mut self.driver {
            Driver::Floor(floor) => {
                Ok(cases.iter().map(|case| (*case, floor.measure(*case))).collect())
            }
            Driver::Etcd(etcd) => etcd.run_round(cases),
            Driver::Ours(ours) => ours.run_round(cases),
        };
        // Report a startup failure as a failure of the first case.
        let results: Vec<_> =
            results.unwrap_or_else(|failure| vec![(cases[0], Err::<Timing, _>(failure))]);
        let sample = |(case, result): (Case, Outcome<Timing>)| {
            let error = result.as_ref().err().map(Failure::brief);
            Sample { system: self.name, case, timing: result.ok(), error }
        };
        results.into_iter().map(sample).collect()
    }
}

/// Runs the benchmark and prints its report.
pub(crate) fn run(args: &FailoverArgs) -> Outcome {
    let cases = if args.cases.is_empty() { &Case::ALL } else { args.cases.as_slice() };
    let mut systems = systems(args)?;
    let mut samples = Vec::new();
    for round in 1..=args.rounds {
        for system in &mut systems {
            let new_samples = system.run_round(cases);
            let summaries: Vec<String> = new_samples.iter().map(Sample::summary).collect();
            eprintln!("[{round}/{}] {:<10} {}", args.rounds, system.name, summaries.join(", "));
            samples.extend(new_samples);
        }
    }
    let systems = systems.iter().map(|system| system.name).collect();
    let report = Report { rounds: args.rounds, systems, cases: cases.to_vec(), samples };
    let mut text = if report.systems.is_empty() { String::new() } else { report.text() };
    let mut figures = report.json();
    let mut goals = report.goals();
    if args.only.contains(&SystemKind::Wrappers) || (args.only.is_empty() && args.cases.is_empty())
    {
        let wrappers = wrappers::run(&args.common.tenure()?, &args.common.dir()?, args.rounds)?;
        text.push_str(&wrappers.text());
        figures["wrappers"] = serde_json::json!(wrappers);
        goals.extend(wrappers.goal());
    }
    args.common.print(&text, figures, &goals);
    let failed_count = report.samples.iter().filter(|sample| sample.error.is_some()).count();
    if failed_count == 0 {
        return Ok(());
    }
    let summary = format!("{failed_count} of {} measurements failed", report.samples.len());
    let hint = format!("the logs are in {}", args.common.dir()?.display());
    Err(Failure::new(summary, "see FAILED in the progress above", hint))
}

impl Sample {
    fn summary(&self) -> String {
        let result = match (&self.error, self.timing.and_then(|timing| timing.grant_ms)) {
            (Some(error), _) => format!("FAILED ({error})"),
            (None, Some(grant)) => ms(grant),
            (None, None) => String::from("-"),
        };
        format!("{:?} {result}", self.case)
    }
}

fn systems(args: &FailoverArgs) -> Outcome<Vec<System>> {
    let is_selected = |kind| args.only.is_empty() || args.only.contains(&kind);
    let dir = args.common.dir()?;
    let mut systems = Vec::new();
    if is_selected(SystemKind::Floor) {
        for (name, nodes) in [("floor-3", 3), ("floor-5", 5)] {
            systems.push(System { name, driver: Driver::Floor(Floor::new(nodes, &dir)?) });
        }
    }
    if is_selected(SystemKind::Ours) {
        let program = args.common.tenure()?;
        for (name, nodes) in [("ours-3", 3), ("ours-5", 5)] {
            let ours = TenureSystem::new(&program, &dir, nodes, "1s")?;
            systems.push(System { name, driver: Driver::Ours(ours) });
        }
    }
    if is_selected(SystemKind::Etcd) {
        install::servers()?;
        for (name, tuning) in [("etcd", None), ("etcd-tuned", Some((10, 100)))] {
            let etcd = EtcdSystem::new(&dir, name, tuning)?;
            systems.push(System { name, driver: Driver::Etcd(etcd) });
        }
    }
    Ok(systems)
}
