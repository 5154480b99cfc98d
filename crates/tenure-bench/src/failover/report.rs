//! The report: a table with ratios, and the goals of the project.

use serde_json::{Value, json};

use super::Sample;
use crate::case::{Case, Timing};
use crate::report::{Goal, Summary, ms, table};

/// Everything one run found out.
pub(super) struct Report {
    pub(super) rounds: usize,
    pub(super) systems: Vec<&'static str>,
    pub(super) cases: Vec<Case>,
    pub(super) samples: Vec<Sample>,
}

/// Which of the two ends of a measurement.
type End = fn(Timing) -> Option<f64>;

const GRANT: End = |timing| timing.grant_ms;
const VIEW: End = |timing| timing.view_ms;

/// The floor with as many nodes.
fn floor_of(system: &str) -> &'static str {
    if system.ends_with("-5") { "floor-5" } else { "floor-3" }
}

impl Report {
    fn summary(&self, system: &str, case: Case, end: End) -> Option<Summary> {
        let of = |sample: &&Sample| sample.system == system && sample.case == case;
        Summary::of(self.samples.iter().filter(of).filter_map(|sample| end(sample.timing?)))
    }

    /// Median of one system's case over that of another's.
    fn over(&self, (a, a_case): (&str, Case), (b, b_case): (&str, Case), end: End) -> Option<f64> {
        let median = |system, case| self.summary(system, case, end).map(|it| it.median);
        Some(median(a, a_case)? / median(b, b_case)?)
    }

    pub(super) fn text(&self) -> String {
        let mut rows = Vec::new();
        for case in &self.cases {
            rows.extend(self.systems.iter().filter_map(|system| self.row(system, *case)));
        }
        let head =
            ["", "n", "grant", "p99", "/ floor", "etcd /", "tuned /", "view", "p99", "/ floor"];
        format!(
            "failover, {} rounds; medians\n{}\
             grant: the successor holds a committed grant; view: the last live node shows it\n\
             kill quorum leader: ours and floor, the next leader has committed; etcd, a new lease and\n\
             key from a survivor. etcd runs with ttl 2 s, its lowest\n",
            self.rounds,
            table(head, &rows)
        )
    }

    fn row(&self, system: &str, case: Case) -> Option<[String; 10]> {
        let grant = self.summary(system, case, GRANT)?;
        let view = self.summary(system, case, VIEW);
        let over_floor = |end| self.over((system, case), (floor_of(system), case), end);
        let faster = |etcd| {
            let ours = system.starts_with("ours");
            ours.then(|| self.over((etcd, case), (system, case), GRANT)).flatten()
        };
        let ratio = |ratio: Option<f64>| ratio.map(|it| format!("{it:.2}")).unwrap_or_default();
        let time = |it: Option<f64>| it.map(ms).unwrap_or_default();
        Some([
            format!("{}: {system}", case.title()),
            grant.n.to_string(),
            ms(grant.median),
            ms(grant.p99),
            ratio(over_floor(GRANT)),
            ratio(faster("etcd")),
            ratio(faster("etcd-tuned")),
            time(view.map(|it| it.median)),
            time(view.map(|it| it.p99)),
            ratio(over_floor(VIEW)),
        ])
    }

    /// The project's promises that this run can judge, medians against medians.
    pub(super) fn goals(&self) -> Vec<Goal> {
        let over = |one, other| self.over(one, other, GRANT);
        let ours = "ours-5";
        let goals = [
            Goal::at_least(
                "kill election leader, 5 nodes: times faster than tuned etcd",
                over(("etcd-tuned", Case::Leader), (ours, Case::Leader)),
                300.0,
            ),
            Goal::at_most(
                "kill election leader, 5 nodes: times the floor",
                over((ours, Case::Leader), ("floor-5", Case::Leader)),
                2.5,
            ),
            Goal::at_most(
                "kill quorum leader, 5 nodes: times the floor",
                over((ours, Case::Quorum), ("floor-5", Case::Quorum)),
                3.0,
            ),
        ];
        goals.into_iter().flatten().collect()
    }

    pub(super) fn json(&self) -> Value {
        json!({ "v": 2, "bench": "failover", "rounds": self.rounds, "samples": self.samples })
    }
}
