//! Observes a run in true time: which nodes agree, which lead, and for how long.

use crate::trace::RunStats;

/// Collects statistics from the nodes' views.
#[derive(Debug)]
pub(super) struct Monitor {
    /// For each node, how many nodes consider it the leader.
    follower_counts: Vec<usize>,
    /// For each running node, the leader that it reports and whether it leads itself.
    states: Vec<Option<(Option<usize>, bool)>>,
    running_count: usize,
    leader_count: usize,
    counted_until: u64,
    pub(super) stats: RunStats,
}

impl Monitor {
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            follower_counts: vec![0; nodes],
            states: vec![None; nodes],
            running_count: 0,
            leader_count: 0,
            counted_until: 0,
            stats: RunStats::default(),
        }
    }

    /// Records a node's new state, which is `None` if it is not running.
    pub(super) fn update(&mut self, node: usize, state: Option<(Option<usize>, bool)>, now: u64) {
        let previous = self.states[node];
        if previous == state {
            return;
        }
        self.advance(now);
        if let Some((leader, leads)) = previous {
            self.running_count -= 1;
            self.leader_count -= usize::from(leads);
            if let Some(leader) = leader {
                self.follower_counts[leader] -= 1;
            }
        }
        if let Some((leader, leads)) = state {
            self.running_count += 1;
            self.leader_count += usize::from(leads);
            if leads && !previous.is_some_and(|(_, led)| led) && self.leader_count > 1 {
                self.stats.doubles += 1;
            }
            if let Some(leader) = leader {
                self.follower_counts[leader] += 1;
            }
        }
        self.states[node] = state;
        self.check_agreement(now);
    }

    fn check_agreement(&mut self, now: u64) {
        let all_agree = self.leader_count == 1 && {
            let leader = self.states.iter().position(|state| state.is_some_and(|(_, leads)| leads));
            leader.is_some_and(|leader| self.follower_counts[leader] == self.running_count)
        };
        match (all_agree, self.stats.agree_since) {
            (true, None) => self.stats.agree_since = Some(now / 1000),
            (false, Some(_)) => self.stats.agree_since = None,
            _ => {}
        }
        if all_agree && self.stats.agreed_at.is_none() {
            self.stats.agreed_at = Some(now / 1000);
            self.stats.messages_to_agree = self.stats.messages;
        }
    }

    /// Accounts for the time up to `now`.
    pub(super) fn advance(&mut self, now: u64) {
        let elapsed_us = (now - self.counted_until) / 1000;
        // Carry the sub-microsecond remainder over to the next call.
        self.counted_until += elapsed_us * 1000;
        // Time without a leader counts only after the first agreement.
        match self.leader_count {
            0 if self.stats.agreed_at.is_some() => self.stats.leaderless += elapsed_us,
            0 | 1 => {}
            _ => self.stats.doubled += elapsed_us,
        }
    }

    pub(super) fn leaders(&self) -> Vec<usize> {
        let states = self.states.iter().enumerate();
        states
            .filter(|(_, state)| state.is_some_and(|(_, leads)| leads))
            .map(|(node, _)| node)
            .collect()
    }
}
