//! `cargo xtask bench failover`: rounds of every system in turn, one running
//! at a time, so that all of them meet the same moods of the machine.

pub(crate) mod candidate;
mod etcd;
mod floor;
pub(crate) mod floor_node;
mod report;

use clap::{Args, ValueEnum};
use serde::Serialize;
use xtask::failure::{Failure, Outcome};
use xtask::install;

use crate::case::{Case, Timing};
use crate::ours::Ours;
use crate::report::{Common, ms};
use etcd::Etcd;
use floor::Floor;
use report::Report;

/// Options of the bench.
#[derive(Args)]
pub(crate) struct FailoverArgs {
    /// How often each system plays each case
    #[arg(long, default_value_t = 50)]
    rounds: usize,
    /// Measure these alone (repeat it, or separate by commas)
    #[arg(long, value_delimiter = ',')]
    only: Vec<Family>,
    /// Play these cases alone
    #[arg(long, value_delimiter = ',')]
    cases: Vec<Case>,
    #[command(flatten)]
    common: Common,
}

/// What can be measured.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Family {
    Ours,
    Etcd,
    Floor,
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
    Etcd(Etcd),
    Ours(Ours),
}

struct System {
    name: &'static str,
    driver: Driver,
}

impl System {
    /// Every case once.
    fn turn(&mut self, cases: &[Case]) -> Vec<Sample> {
        let results = match &mut self.driver {
            Driver::Floor(floor) => {
                Ok(cases.iter().map(|case| (*case, floor.measure(*case))).collect())
            }
            Driver::Etcd(etcd) => etcd.turn(cases),
            Driver::Ours(ours) => ours.turn(cases),
        };
        // A system that does not come up fails what would have come first.
        let results: Vec<_> =
            results.unwrap_or_else(|failure| vec![(cases[0], Err::<Timing, _>(failure))]);
        let sample = |(case, result): (Case, Outcome<Timing>)| {
            let error = result.as_ref().err().map(Failure::brief);
            Sample { system: self.name, case, timing: result.ok(), error }
        };
        results.into_iter().map(sample).collect()
    }
}

/// Runs the bench and prints its report.
pub(crate) fn run(args: &FailoverArgs) -> Outcome {
    let cases = if args.cases.is_empty() { &Case::ALL } else { args.cases.as_slice() };
    let mut systems = systems(args)?;
    let mut samples = Vec::new();
    for round in 1..=args.rounds {
        for system in &mut systems {
            let fresh = system.turn(cases);
            let figures: Vec<String> = fresh.iter().map(Sample::brief).collect();
            eprintln!("[{round}/{}] {:<10} {}", args.rounds, system.name, figures.join(", "));
            samples.extend(fresh);
        }
    }
    let systems = systems.iter().map(|system| system.name).collect();
    let report = Report { rounds: args.rounds, systems, cases: cases.to_vec(), samples };
    args.common.print(&report.text(), report.json(), &report.goals());
    let failed = report.samples.iter().filter(|sample| sample.error.is_some()).count();
    if failed == 0 {
        return Ok(());
    }
    let what = format!("{failed} of {} measurements failed", report.samples.len());
    let next = format!("the logs are in {}", args.common.dir()?.display());
    Err(Failure::new(what, "see FAILED in the progress above", next))
}

impl Sample {
    fn brief(&self) -> String {
        let what = match (&self.error, self.timing.and_then(|timing| timing.grant_ms)) {
            (Some(error), _) => format!("FAILED ({error})"),
            (None, Some(grant)) => ms(grant),
            (None, None) => String::from("-"),
        };
        format!("{:?} {what}", self.case)
    }
}

fn systems(args: &FailoverArgs) -> Outcome<Vec<System>> {
    let wanted = |family| args.only.is_empty() || args.only.contains(&family);
    let dir = args.common.dir()?;
    let mut systems = Vec::new();
    if wanted(Family::Floor) {
        for (name, nodes) in [("floor-3", 3), ("floor-5", 5)] {
            systems.push(System { name, driver: Driver::Floor(Floor::new(nodes, &dir)?) });
        }
    }
    if wanted(Family::Ours) {
        let program = args.common.tenure()?;
        for (name, nodes) in [("ours-3", 3), ("ours-5", 5)] {
            let ours = Ours::new(&program, &dir, nodes, "1s")?;
            systems.push(System { name, driver: Driver::Ours(ours) });
        }
    }
    if wanted(Family::Etcd) {
        install::servers()?;
        for (name, tuning) in [("etcd", None), ("etcd-tuned", Some((10, 100)))] {
            let etcd = Etcd::new(&dir, name, tuning)?;
            systems.push(System { name, driver: Driver::Etcd(etcd) });
        }
    }
    Ok(systems)
}
