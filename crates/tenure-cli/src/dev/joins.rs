//! Paces the nodes that join a new cluster, so that a busy host slows them down.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use tenure_core::NodeName;

/// Maximum number of nodes that join at the same time.
const MAX_WINDOW: usize = 16;
/// A join that takes longer halves the window.
const SLOW_JOIN: Duration = Duration::from_secs(1);
/// After this many timeouts in a row, the cluster is not going to form.
const MAX_TIMEOUTS: usize = MAX_WINDOW + 4;

/// The nodes that have not joined yet.
#[derive(Debug, Default)]
pub(super) struct Joins {
    queued: VecDeque<NodeName>,
    started_at: BTreeMap<NodeName, Instant>,
    /// How many nodes may be joining at once. It grows by one after a fast join, halves after a slow one,
    /// and drops to one after a timeout. Zero until the cluster is up.
    window: usize,
    /// Timeouts since the last successful join.
    timeouts: usize,
}

impl Joins {
    /// The next node to start, if the window has room. The first one waits until the cluster is up.
    pub(super) fn next(&mut self, is_up: impl Fn() -> bool, now: Instant) -> Option<NodeName> {
        if self.window == 0 && !self.queued.is_empty() && is_up() {
            self.window = MAX_WINDOW;
        }
        let name = self.queued.pop_front_if(|_| self.started_at.len() < self.window)?;
        self.started_at.insert(name.clone(), now);
        Some(name)
    }

    pub(super) fn on_joined(&mut self, name: &NodeName, now: Instant) {
        if let Some(started_at) = self.started_at.remove(name) {
            let window =
                if now - started_at > SLOW_JOIN { self.window / 2 } else { self.window + 1 };
            (self.window, self.timeouts) = (window.clamp(1, MAX_WINDOW), 0);
        }
    }

    /// Returns whether to retry a join that has timed out.
    pub(super) fn on_timeout(&mut self, name: &NodeName) -> bool {
        (self.window, self.timeouts) = (1, self.timeouts + 1);
        self.timeouts <= MAX_TIMEOUTS && self.started_at.contains_key(name)
    }

    pub(super) fn enqueue(&mut self, name: NodeName) {
        self.started_at.remove(&name);
        self.queued.push_back(name);
    }

    pub(super) fn is_done(&self) -> bool {
        self.queued.is_empty() && self.started_at.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start_all(joins: &mut Joins, now: Instant) -> Vec<NodeName> {
        std::iter::from_fn(|| joins.next(|| true, now)).collect()
    }

    #[test]
    fn slow_joins_shrink_the_window_and_timeouts_are_retried_for_a_while() {
        let queued = (0..40).map(|number| NodeName::new(format!("n{number}")).unwrap()).collect();
        let mut joins = Joins { queued, ..Joins::default() };
        let now = Instant::now();
        assert_eq!(joins.next(|| false, now), None);
        for (window, took) in [(MAX_WINDOW, SLOW_JOIN * 2), (1, Duration::ZERO), (2, SLOW_JOIN * 2)]
        {
            let started = start_all(&mut joins, now);
            assert_eq!(started.len(), window);
            for name in &started {
                joins.on_joined(name, now + took);
            }
        }
        for timeouts in 0..=MAX_TIMEOUTS {
            let [name] = &start_all(&mut joins, now)[..] else { panic!("{joins:?}") };
            assert_eq!(joins.on_timeout(name), timeouts < MAX_TIMEOUTS);
            joins.enqueue(name.clone());
        }
        assert_eq!(joins.queued.len(), 21);
    }
}
