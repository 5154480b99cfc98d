//! Runs the contender and the store adapter against lease-only stores, each with a weakness found
//! in real ones. The invariants are the same as for the quorum, except as described at
//! [`Store::guarantees_one_holder`].

mod application;
mod cas;
mod inject;
mod jobs;
mod locks;
mod marks;
mod model;
mod mutant;
mod process;
mod restore;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::{RunOutcome, run::split_result};
pub use mutant::StoreMutant;
pub(crate) use world::World;

/// A modelled store, named after its weakness. All of them are sometimes slow, lose packets and
/// fail over. All expire a lease after exactly its TTL on their own clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Store {
    /// Responses take up to one and a half TTLs, so they can arrive after the request timed out.
    LateResponses,
    /// Requests and responses are lost, and requests are duplicated.
    LostResponses,
    /// The clock that expires leases runs at the edge of the drift bound, and changes on failover.
    DriftingClock,
    /// Change notifications are lost for long periods, or never arrive.
    WatchGaps,
    /// Tenures are attached to a session, and renewing the session renews all of them (etcd,
    /// `ZooKeeper`).
    SharedLease,
    /// A failover rolls back to an older state (Redis, an asynchronous standby of `PostgreSQL`).
    RollsBack,
    /// All of the above except `RollsBack`.
    Combined,
    /// The store expires no leases and offers only compare-and-swap on objects, which others may
    /// annotate or delete (Kubernetes). Its responses, clocks and watches have the weaknesses
    /// above.
    CompareAndSwap,
    /// The store has no sessions, and keeps an operator's marks (`PostgreSQL`, Redis). Its responses,
    /// clocks and watches have the weaknesses above. The other stores without sessions keep marks
    /// in a quarter of their seeds.
    Controls,
    /// Like `Controls`, but more candidates wait for locks, in a queue.
    Locks,
}

impl Store {
    /// All stores.
    pub const ALL: &'static [Self] = &[
        Self::LateResponses,
        Self::LostResponses,
        Self::DriftingClock,
        Self::WatchGaps,
        Self::SharedLease,
        Self::RollsBack,
        Self::Combined,
        Self::CompareAndSwap,
        Self::Controls,
        Self::Locks,
    ];

    /// The store's name on the command line.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::LateResponses => "late-answers",
            Self::LostResponses => "lost-answers",
            Self::DriftingClock => "other-clock",
            Self::WatchGaps => "watch-gaps",
            Self::SharedLease => "shared-lease",
            Self::RollsBack => "forgets",
            Self::Combined => "everything",
            Self::CompareAndSwap => "swaps",
            Self::Controls => "controls",
            Self::Locks => "locks",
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
        self != Self::RollsBack
    }

    fn has_controls(self, seed: u64) -> bool {
        let has_plain_leases =
            self != Self::CompareAndSwap && !self.has_weakness(Self::SharedLease);
        matches!(self, Self::Controls | Self::Locks) || has_plain_leases && seed % 4 == 3
    }

    fn has_weakness(self, weakness: Self) -> bool {
        match self {
            Self::Combined => weakness != Self::RollsBack,
            Self::CompareAndSwap | Self::Controls | Self::Locks => {
                !matches!(weakness, Self::RollsBack | Self::SharedLease)
            }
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
        simulated_ns: world.now - start,
        faults: world.fault_counts.clone(),
        grants: world.invariants.tokens.grants(),
        fenced_writes: world.invariants.fence.rejected_writes,
        failover_ns: world.longest_failover,
        recovery_ns: recovery.unwrap_or(0),
        recovery_bound_ns: world.recovery_bound(),
        trace: world.trace.take_lines(),
        mutant: mutant.map(StoreMutant::as_str),
        store: Some(store.as_str()),
        has_jobs: false,
        has_partitions: false,
    }
}
