//! Deterministic election timeouts, derived from a seed.

use ::raft::StateRole;
use tenure_core::hash::splitmix64;

/// Chooses the randomized election timeout, once per reset of the election timer.
///
/// The library draws its own from the thread RNG. We overwrite that after every call, so that runs
/// are deterministic. A timer reset is detected from the term and role, not from the library's
/// value, which could equal the old one by chance.
pub(super) struct ElectionTimeouts {
    rng_state: u64,
    election_ticks: usize,
    drawn_for: Option<(u64, StateRole)>,
    current: usize,
}

impl ElectionTimeouts {
    pub(super) fn new(seed: u64, election_ticks: usize) -> Self {
        Self { rng_state: seed, election_ticks, drawn_for: None, current: election_ticks }
    }

    /// The timeout in ticks for this term and role.
    pub(super) fn current(&mut self, term: u64, role: StateRole) -> usize {
        if self.drawn_for != Some((term, role)) {
            self.drawn_for = Some((term, role));
            let spread = self.election_ticks as u64;
            let extra = usize::try_from(splitmix64(&mut self.rng_state) % spread).unwrap_or(0);
            self.current = self.election_ticks + extra;
        }
        self.current
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_is_seeded_in_range_and_drawn_once_per_term_and_role() {
        let draw = |seed: u64| -> Vec<usize> {
            let mut timeouts = ElectionTimeouts::new(seed, 15);
            (0..200).map(|term| timeouts.current(term, StateRole::Follower)).collect()
        };
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
        assert!(draw(1).iter().all(|ticks| (15..30).contains(ticks)));
        assert!((15..30).all(|ticks| draw(1).contains(&ticks)));
        let mut timeouts = ElectionTimeouts::new(3, 1000);
        let first = timeouts.current(7, StateRole::Follower);
        assert_eq!(timeouts.current(7, StateRole::Follower), first);
        assert_ne!(timeouts.current(7, StateRole::Candidate), first);
    }
}
