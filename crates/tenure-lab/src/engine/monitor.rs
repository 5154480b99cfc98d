//! Observes a run in true time: which nodes agree, which lead, and for how long.

use crate::trace::RunStats;

/// Collects statistics from the nodes' views.
#[derive(Debug)]
pub(super) struct Monitor {
    /// For each node, how many nodes consider it the leader.
    followers: Vec<usize>,
    /// For each running node, the leader that it reports and whether it leads itself.
    states: Vec<Option<(Option<usize>, bool)>>,
    running: usize,
    leading: usize,
    counted_until: u64,
    pub(super) stats: RunStats,
}

impl Monitor {
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            followers: vec![0; nodes],
            states: vec![None; nodes],
            running: 0,
            leading: 0,
            counted_until: 0,
            stats: RunStats::default(),
        }
    }

    /// Records a node's new state, which is `None` if it is not running.
    pub(super) fn update(&mut self, node: usize, state: Option<(Option<usize>, bool)>, now: u64) {
        let before = self.states[node];
        if before == state {
            return;
        }
        self.advance(now);
        if let Some((leader, leads)) = before {
            self.running -= 1;
            self.leading -= usize::from(leads);
            if let Some(leader) = leader {
                self.followers[leader] -= 1;
            }
        }
        if let Some((leader, leads)) = state {
            self.running += 1;
            self.leading += usize::from(leads);
            if leads && !before.is_some_and(|(_, led)| led) && self.leading > 1 {
                self.stats.doubles += 1;
            }
            if let Some(leader) = leader {
                self.followers[leader] += 1;
            }
        }
        self.states[node] = state;
        self.check_agreement(now);
    }

    fn check_agreement(&mut self, now: u64) {
        let agree = self.leading == 1 && {
            let leader = self.states.iter().position(|state| state.is_some_and(|(_, leads)| leads));
            leader.is_some_and(|leader| self.followers[leader] == self.running)
        };
        match (agree, self.stats.agree_since) {
            (true, None) => self.stats.agree_since = Some(now / 1000),
            (false, Some(_)) => self.stats.agree_since = None,
            _ => {}
        }
        if agree && self.stats.agreed_at.is_none() {
            self.stats.agreed_at = Some(now / 1000);
            self.stats.messages_to_agree = self.stats.messages;
        }
    }

    /// Accounts for the time up to `now`.
    pub(super) fn advance(&mut self, now: u64) {
        let elapsed_us = (now - self.counted_until) / 1000;
        // Carry the sub-microsecond remainder over to the next call.
        self.counted_until += elapsed_us * 1000;
        match self.leading {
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
