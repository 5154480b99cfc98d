//! What is explored: the clocks, the faults, the planted bugs and the bounds.

use tenure_core::{
    ElectionName, Moment,
    timing::{Drift, Ttl},
};

/// The true duration of one tick, in milliseconds.
pub(crate) const TICK_MS: u64 = 500;
/// The initial ttl. A process renews it every second tick.
pub(crate) const TTL_TICKS: u64 = 4;
/// The largest drift that can be configured. The processes' clocks are this slow and the quorum's
/// is this fast, so both ends of a lease fall on the same tick, and no margin hides an error.
pub(crate) const DRIFT: Drift = Drift::from_ppm(200_000);
pub(crate) const PROCESS_NANOS_PER_MS: u64 = 800_000;
pub(crate) const QUORUM_NANOS_PER_MS: u64 = 1_200_000;

pub(crate) fn process_clock(true_ms: u64) -> Moment {
    Moment::from_nanos(true_ms * PROCESS_NANOS_PER_MS)
}

pub(crate) fn quorum_clock(true_ms: u64) -> Moment {
    Moment::from_nanos(true_ms * QUORUM_NANOS_PER_MS)
}

pub(crate) fn ttl(ticks: u64) -> Ttl {
    Ttl::try_from(ticks * TICK_MS).expect("a valid ttl")
}

pub(crate) fn election() -> ElectionName {
    ElectionName::new("e").expect("a valid name")
}

/// A fault that lasts for any number of ticks. The number is the index of a process or node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Stall {
    /// The process's requests are not delivered.
    Requests(usize),
    /// The frames for the process are not delivered, and its node sees that it does not read.
    Responses(usize),
    /// The process's send buffer is full.
    SendBuffer(usize),
    /// The process's work does not stop when asked.
    Work(usize),
    /// The process does not run.
    Process(usize),
    /// The node does not apply the log, and so sends no responses.
    Log(usize),
    /// The node considers its view stale.
    Contact(usize),
}

/// A fault or a voluntary change. The number is the index of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    Stall(Stall),
    /// The process moves to the next node. Frames in flight are lost, but a write among them may
    /// still be applied at any later time.
    Reconnect(usize),
    /// Like `Reconnect`, but the first frame meets a full send buffer.
    ReconnectBusy(usize),
    /// The work presents its ticket to a new contender at the next node.
    Resume(usize),
    /// The process dies without proof of death, and starts again under the same name.
    Restart(usize),
    /// The process leaves the election and campaigns again.
    Resign(usize),
    /// The process asks for a ttl of this many ticks.
    SetTtl(usize, u64),
    Evict,
    Handover,
    NewQuorumLeader,
}

/// A bug in the code around the shipped state machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bug {
    CountsFromReceipt,
    HolderIgnoresDrift,
    QuorumIgnoresDrift,
    /// The quorum acknowledges renewals that its timers have not seen.
    RenewalNotRecorded,
    /// A new quorum leader does not know when its predecessor was last heard.
    ForgetsLeaderContact,
    /// A new quorum leader starts from an empty ledger if no process is working.
    ForgetsLedger,
    EvictsAtOnce,
    ShortenedAtQuorumOnly,
    LengthenedAtHolderOnly,
    /// A late resignation ends whichever tenure is current.
    ReleaseIgnoresToken,
    /// The contender is not informed that the work has stopped.
    StopNotReported,
    /// A node with a stale view drops its notifications.
    StaleNodeWithholds,
    /// A node responds before it has applied the preceding log entries.
    RespondsBeforeApplying,
    SnapshotNotPublished,
    /// A process does not subscribe again on a new connection.
    NoResubscription,
    /// A process accepts a grant while its campaign is unanswered.
    GrantBeforeResponse,
    /// A renewal is sent although the subscription before it met a full buffer.
    RenewalOvertakesSubscription,
}

/// The bounds of one exploration.
#[derive(Debug, Clone)]
pub(crate) struct Scenario {
    pub(crate) nodes: usize,
    /// Whether process 0 leads at the start. Otherwise both are about to open their sessions.
    pub(crate) starts_with_leader: bool,
    /// Whether process 1 also watches the election.
    pub(crate) has_observer: bool,
    /// A fault that may occur once, in addition to `max_faults`.
    pub(crate) extra_fault: Option<Fault>,
    pub(crate) faults: Vec<Fault>,
    pub(crate) max_faults: u8,
    /// Faults begin within this many ticks.
    pub(crate) fault_ticks: u64,
    /// Stalls end after this many ticks at the latest.
    pub(crate) ticks: u64,
    /// Work must have resumed this many ticks later.
    pub(crate) recovery_ticks: u64,
    pub(crate) bug: Option<Bug>,
}
