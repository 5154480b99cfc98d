//! Runs the contender and the store adapter against lease-only stores, each with a weakness found
//! in real ones. The invariants are the same as for the quorum, except as described at
//! [`Store::guarantees_one_holder`].

mod application;
mod cas;
mod inject;
mod model;
mod mutant;
mod process;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::{RunOutcome, run::split_result};
pub use mutant::StoreMutant;
use world::World;

/// A modelled store, named after its weakness. All of them are sometimes slow, lose packets and
/// fail over. All expire a lease after exactly its TTL on their own clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Store {
    /// Responses take up to one and a half TTLs, so they can arrive after the request timed out.
    LateAnswers,
    /// Requests and responses are lost, and requests are duplicated.
    LostAnswers,
    /// The clock that expires leases runs at the edge of the drift bound, and changes on failover.
    OtherClock,
    /// Change hints are lost for long periods, or never arrive.
    WatchGaps,
    /// Holds are attached to a session, and renewing the session renews all of them (etcd,
    /// `ZooKeeper`).
    SharedLease,
    /// A failover rolls back to an older state (Redis, an asynchronous standby of `PostgreSQL`).
    Forgets,
    /// All of the above except `Forgets`.
    Everything,
    /// The store expires no leases and offers only compare-and-swap on objects, which others may
    /// annotate or delete (Kubernetes). Its responses, clocks and watches have the weaknesses
    /// above.
    Swaps,
}

impl Store {
    /// All of them.
    pub const ALL: &'static [Self] = &[
        Self::LateAnswers,
        Self::LostAnswers,
        Self::OtherClock,
        Self::WatchGaps,
        Self::SharedLease,
        Self::Forgets,
        Self::Everything,
        Self::Swaps,
    ];

    /// The store's name on the command line.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::LateAnswers => "late-answers",
            Self::LostAnswers => "lost-answers",
            Self::OtherClock => "other-clock",
            Self::WatchGaps => "watch-gaps",
            Self::SharedLease => "shared-lease",
            Self::Forgets => "forgets",
            Self::Everything => "everything",
            Self::Swaps => "swaps",
        }
    }

    /// Looks up a store by its command-line name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|store| store.as_str() == name)
    }

    /// Whether the store always guarantees one holder at a time. A store that loses grants violates
    /// this for at most one TTL plus one response time after a failover. Fencing at the resource
    /// must hold even then.
    #[must_use]
    pub fn guarantees_one_holder(self) -> bool {
        self != Self::Forgets
    }

    fn has(self, weakness: Self) -> bool {
        match self {
            Self::Everything => weakness != Self::Forgets,
            Self::Swaps => !matches!(weakness, Self::Forgets | Self::SharedLease),
            _ => self == weakness,
        }
    }
}

/// Runs one seed against one store; with `keep_trace`, the trace is kept.
#[must_use]
pub fn run_store(
    store: Store,
    seed: u64,
    mutant: Option<StoreMutant>,
    keep_trace: bool,
) -> RunOutcome {
    let mut world = World::new(store, seed, mutant, keep_trace);
    let start = world.now;
    let result = catch_unwind(AssertUnwindSafe(|| world.run()));
    let (violation, recovery) = split_result(result, world.now);
    RunOutcome {
        seed,
        violation,
        hash: world.trace.hash(),
        events: world.trace.events(),
        simulated: world.now - start,
        faults: world.counts.clone(),
        grants: world.invariants.tokens.grants(),
        fenced_off: world.invariants.fence.refused,
        failover: world.longest_failover,
        recovery: recovery.unwrap_or(0),
        bound: world.recovery_bound(),
        trace: world.trace.take_lines(),
        mutant: mutant.map(StoreMutant::as_str),
        store: Some(store.as_str()),
    }
}
