//! Compares all ways in one table: each meets the same faults from the same seeds.

use std::{fmt, str::FromStr};

use serde::Serialize;

use crate::{Deed, Setup, Tally, Timed, Way, Whom, run};

/// How long a fault lasts, and what is left after it, in milliseconds.
const LASTS: u64 = 6000;
const AFTER: u64 = 8000;

/// What goes wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The leader's machine loses its power, and comes back.
    Kill,
    /// The leader stands still, and goes on where it stood.
    Pause,
    /// The leader and a minority are cut off.
    Cut,
    /// The leader hears everybody, and nobody hears it.
    Mute,
    /// Every fifth message is lost.
    Lose,
    /// Everything from and to the leader takes 400 ms more.
    Slow,
    /// The leader's clock runs at half the rate, and the leader is cut off.
    Clock,
    /// Three times in a row the leader is stopped in order and started again.
    Deploy,
}

impl Fault {
    /// All of them.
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

    /// The fault's name in a command.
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

    /// What happens, in words.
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

    /// The fault as deeds among so many nodes, beginning at `at` milliseconds.
    #[must_use]
    pub fn deeds(self, nodes: usize, at: u64) -> Vec<Timed> {
        let heal = Timed::new(at + LASTS, Deed::Heal);
        let (leader, same) = (Whom::Leader, Whom::Same);
        match self {
            Self::Kill => {
                vec![Timed::new(at, Deed::Kill(leader)), Timed::new(at + LASTS, Deed::Start(same))]
            }
            Self::Pause => {
                vec![Timed::new(at, Deed::Pause(leader)), Timed::new(at + LASTS, Deed::Wake(same))]
            }
            Self::Cut => {
                let others = (0..nodes.saturating_sub(1) / 2).skip(1).map(Whom::Node);
                let away = others.chain([leader]).collect();
                vec![Timed::new(at, Deed::Cut(away)), heal]
            }
            Self::Mute => vec![Timed::new(at, Deed::Mute(leader)), heal],
            Self::Lose => vec![Timed::new(at, Deed::Lose(20)), heal],
            Self::Slow => vec![Timed::new(at, Deed::Slow(leader, 400)), heal],
            Self::Clock => vec![
                Timed::new(at, Deed::Skew(leader, 50)),
                Timed::new(at, Deed::Cut(vec![same])),
                heal,
                Timed::new(at + LASTS, Deed::Skew(same, 100)),
            ],
            Self::Deploy => (0..3)
                .flat_map(|turn| {
                    let at = at + turn * 2000;
                    [Timed::new(at, Deed::Leave(leader)), Timed::new(at + 1500, Deed::Start(same))]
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

/// One way under one fault. Times are milliseconds. Of several seeds, times and messages are the
/// median, and what must not happen is the sum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Row {
    /// Which election.
    pub way: &'static str,
    /// Nodes.
    pub nodes: usize,
    /// What went wrong.
    pub fault: &'static str,
    /// Seeds, from 1.
    pub seeds: u64,
    /// Until all nodes agreed for the first time; none when they did not before the fault.
    pub agree_ms: Option<u64>,
    /// Messages until then.
    pub agree_messages: u64,
    /// Messages in a second in which nothing happens.
    pub rest_messages: u64,
    /// Time without a leader, because of the fault.
    pub leaderless_ms: u64,
    /// Times at which a second leader began beside another one.
    pub two_leaders: u64,
    /// The longest that two led in one run.
    pub two_leaders_ms: u64,
    /// Writes that went over those of a later leader.
    pub overwrote: u64,
    /// Writes that came after those of a later leader, and that a fence refused.
    pub refused: u64,
    /// Runs at whose end all nodes agreed.
    pub agreed_again: u64,
}

/// When the fault comes: long enough after the start for everybody to agree, also around a long
/// ring.
#[must_use]
pub const fn begins(nodes: usize) -> u64 {
    5000 + nodes as u64 * 20
}

/// One row of the table. None when this way is not run with so many nodes.
#[must_use]
pub fn row(way: Way, nodes: usize, fault: Fault, seeds: u64) -> Option<Row> {
    if nodes > way.most_nodes() {
        return None;
    }
    let at = begins(nodes);
    let tally = |seed| {
        let deeds = fault.deeds(nodes, at);
        let length = at + LASTS + AFTER + nodes as u64 * 20;
        run(way, Setup { deeds, ..Setup::new(nodes, seed, length) }).tally
    };
    let tallies: Vec<Tally> = (1..=seeds.max(1)).map(tally).collect();
    let median = |of: fn(&Tally) -> u64| {
        let mut all: Vec<u64> = tallies.iter().map(of).collect();
        all.sort_unstable();
        all[all.len() / 2]
    };
    let sum = |of: fn(&Tally) -> u64| tallies.iter().map(of).sum::<u64>();
    let agreed = tallies.iter().all(|it| it.agreed_at.is_some_and(|agreed| agreed < at * 1000));
    Some(Row {
        way: way.name(),
        nodes,
        fault: fault.name(),
        seeds,
        agree_ms: agreed.then(|| median(|it| it.agreed_at.unwrap_or(0)) / 1000),
        agree_messages: median(|it| it.messages_to_agree),
        rest_messages: median(|it| it.at_rest),
        leaderless_ms: median(|it| it.leaderless) / 1000,
        two_leaders: sum(|it| it.doubles),
        two_leaders_ms: tallies.iter().map(|it| it.doubled).max().unwrap_or(0) / 1000,
        overwrote: sum(|it| it.overwrote),
        refused: sum(|it| it.refused),
        agreed_again: sum(|it| u64::from(it.agree_since.is_some())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adaptive_heartbeats_save_time_without_a_leader_and_cost_messages() {
        let of = |way| row(way, 5, Fault::Kill, 5).unwrap();
        let (fixed, adaptive) = (of(Way::Raft), of(Way::Adaptive));
        assert!(adaptive.leaderless_ms * 2 < fixed.leaderless_ms, "{adaptive:?}\n{fixed:?}");
        assert!(adaptive.rest_messages > fixed.rest_messages, "{adaptive:?}\n{fixed:?}");
        assert_eq!(adaptive.agreed_again, 5, "{adaptive:?}");
    }

    #[test]
    fn where_few_vote_the_others_cost_little() {
        let at_rest = |way| row(way, 20, Fault::Kill, 1).unwrap().rest_messages;
        let (all, few) = (at_rest(Way::Raft), at_rest(Way::Lease));
        assert!(few * 5 < all, "{few} where five vote, {all} where all do");
    }
}
