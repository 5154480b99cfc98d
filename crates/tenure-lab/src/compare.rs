//! Runs all algorithms under the same faults and seeds, for a comparison table.

use std::{fmt, str::FromStr};

use serde::Serialize;

use crate::{Action, Algorithm, NodeSelector, RunConfig, RunStats, TimedAction, run};

/// How long a fault lasts, and how long the run continues after it.
const FAULT_DURATION_MS: u64 = 6000;
const RECOVERY_MS: u64 = 8000;

/// A fault scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The leader's host loses power, and restarts later.
    Kill,
    /// The leader is paused, and resumed later.
    Pause,
    /// The leader and a minority are partitioned from the rest.
    Cut,
    /// The leader receives messages, but all that it sends are lost.
    Mute,
    /// Every fifth message is lost.
    Lose,
    /// Messages to and from the leader take 400 ms longer.
    Slow,
    /// The leader's clock runs at half speed, and the leader is partitioned.
    Clock,
    /// The leader is restarted gracefully, three times in a row.
    Deploy,
}

impl Fault {
    /// All faults.
    pub const ALL: [Self; 8] = [
        Self::Kill,
        Self::Pause,
        Self::Cut,
        Self::Mute,
        Self::Lose,
        Self::Slow,
        Self::Clock,
        Self::Deploy,
    ];

    /// The fault's name on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Cut => "cut",
            Self::Mute => "mute",
            Self::Lose => "lose",
            Self::Slow => "slow",
            Self::Clock => "clock",
            Self::Deploy => "deploy",
        }
    }

    /// A human-readable description.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Self::Kill => "the leader's machine loses its power",
            Self::Pause => "the leader stands still for 6 s",
            Self::Cut => "the leader and a minority are cut off",
            Self::Mute => "nobody hears the leader, which hears all",
            Self::Lose => "every fifth message is lost",
            Self::Slow => "the leader's network is 400 ms slower",
            Self::Clock => "the leader's clock is slow, and it is cut off",
            Self::Deploy => "the leader is restarted, three times",
        }
    }

    /// The actions that inject this fault into a cluster of `nodes` nodes, starting at `start_ms`.
    #[must_use]
    pub fn actions(self, nodes: usize, start_ms: u64) -> Vec<TimedAction> {
        let heal = TimedAction::new(start_ms + FAULT_DURATION_MS, Action::Heal);
        let leader = NodeSelector::Leader;
        let same = NodeSelector::Same;
        match self {
            Self::Kill => {
                vec![
                    TimedAction::new(start_ms, Action::Kill(leader)),
                    TimedAction::new(start_ms + FAULT_DURATION_MS, Action::Start(same)),
                ]
            }
            Self::Pause => {
                vec![
                    TimedAction::new(start_ms, Action::Pause(leader)),
                    TimedAction::new(start_ms + FAULT_DURATION_MS, Action::Wake(same)),
                ]
            }
            Self::Cut => {
                // The largest minority, less one place for the leader.
                let others = (0..nodes.saturating_sub(1) / 2).skip(1).map(NodeSelector::Node);
                let isolated = others.chain([leader]).collect();
                vec![TimedAction::new(start_ms, Action::Cut(isolated)), heal]
            }
            Self::Mute => vec![TimedAction::new(start_ms, Action::Mute(leader)), heal],
            Self::Lose => vec![TimedAction::new(start_ms, Action::Lose(20)), heal],
            Self::Slow => vec![TimedAction::new(start_ms, Action::Slow(leader, 400)), heal],
            Self::Clock => vec![
                TimedAction::new(start_ms, Action::Skew(leader, 50)),
                TimedAction::new(start_ms, Action::Cut(vec![same])),
                heal,
                TimedAction::new(start_ms + FAULT_DURATION_MS, Action::Skew(same, 100)),
            ],
            Self::Deploy => (0..3)
                .flat_map(|round| {
                    let start_ms = start_ms + round * 2000;
                    [
                        TimedAction::new(start_ms, Action::Leave(leader)),
                        TimedAction::new(start_ms + 1500, Action::Start(same)),
                    ]
                })
                .collect(),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|fault| fault.name() == name).ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            format!("{name:?} is none of {names}")
        })
    }
}

/// The results of one algorithm under one fault. Times are in milliseconds. Across seeds, times and
/// message counts are medians, and safety violations are sums.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Row {
    /// The algorithm's name.
    pub way: &'static str,
    /// Number of nodes.
    pub nodes: usize,
    /// The fault's name.
    pub fault: &'static str,
    /// Number of seeds, which start at 1.
    pub seeds: u64,
    /// Time until all nodes first agreed on a leader. `None` if they did not before the fault.
    pub agree_ms: Option<u64>,
    /// Messages sent until that agreement.
    pub agree_messages: u64,
    /// Messages per second when idle.
    pub rest_messages: u64,
    /// Time without a leader, because of the fault.
    pub leaderless_ms: u64,
    /// Number of times that a second leader started while another was leading.
    pub two_leaders: u64,
    /// The longest total time with two leaders in any run.
    pub two_leaders_ms: u64,
    /// Stale writes that overwrote those of a later leader.
    pub overwrote: u64,
    /// Stale writes that a fence rejected.
    pub refused: u64,
    /// Number of runs that ended with all nodes in agreement.
    pub agreed_again: u64,
}

/// When the fault starts. Leaves enough time for all nodes to agree, even in a large ring.
#[must_use]
pub const fn fault_start_ms(nodes: usize) -> u64 {
    5000 + nodes as u64 * 20
}

/// Computes one row. Returns `None` if the algorithm does not support this many nodes.
#[must_use]
pub fn row(algorithm: Algorithm, nodes: usize, fault: Fault, seeds: u64) -> Option<Row> {
    if nodes > algorithm.max_nodes() {
        return None;
    }
    let start_ms = fault_start_ms(nodes);
    let run_seed = |seed| {
        let actions = fault.actions(nodes, start_ms);
        let length_ms = start_ms + FAULT_DURATION_MS + RECOVERY_MS + nodes as u64 * 20;
        run(algorithm, RunConfig { actions, ..RunConfig::new(nodes, seed, length_ms) }).tally
    };
    let runs: Vec<RunStats> = (1..=seeds.max(1)).map(run_seed).collect();
    let median = |metric: fn(&RunStats) -> u64| {
        let mut values: Vec<u64> = runs.iter().map(metric).collect();
        values.sort_unstable();
        values[values.len() / 2]
    };
    let sum = |metric: fn(&RunStats) -> u64| runs.iter().map(metric).sum::<u64>();
    let all_agreed = runs
        .iter()
        .all(|stats| stats.agreed_at.is_some_and(|agreed_at| agreed_at < start_ms * 1000));
    Some(Row {
        way: algorithm.name(),
        nodes,
        fault: fault.name(),
        seeds,
        agree_ms: all_agreed.then(|| median(|stats| stats.agreed_at.unwrap_or(0)) / 1000),
        agree_messages: median(|stats| stats.messages_to_agree),
        rest_messages: median(|stats| stats.at_rest),
        leaderless_ms: median(|stats| stats.leaderless) / 1000,
        two_leaders: sum(|stats| stats.doubles),
        two_leaders_ms: runs.iter().map(|stats| stats.doubled).max().unwrap_or(0) / 1000,
        overwrote: sum(|stats| stats.overwrote),
        refused: sum(|stats| stats.refused),
        agreed_again: sum(|stats| u64::from(stats.agree_since.is_some())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adaptive_heartbeats_trade_messages_for_faster_failover() {
        let row_for = |algorithm| row(algorithm, 5, Fault::Kill, 5).unwrap();
        let fixed = row_for(Algorithm::Raft);
        let adaptive = row_for(Algorithm::Adaptive);
        assert!(adaptive.leaderless_ms * 2 < fixed.leaderless_ms, "{adaptive:?}\n{fixed:?}");
        assert!(adaptive.rest_messages > fixed.rest_messages, "{adaptive:?}\n{fixed:?}");
        assert_eq!(adaptive.agreed_again, 5, "{adaptive:?}");
    }

    #[test]
    fn non_voters_add_few_messages() {
        let idle_messages = |algorithm| row(algorithm, 20, Fault::Kill, 1).unwrap().rest_messages;
        let all_voting = idle_messages(Algorithm::Raft);
        let five_voting = idle_messages(Algorithm::Lease);
        assert!(
            five_voting * 5 < all_voting,
            "{five_voting} where five vote, {all_voting} where all do"
        );
    }
}
