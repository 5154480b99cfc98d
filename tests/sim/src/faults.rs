//! Fault kinds, their probabilities, and counts of how often each was injected.
//!
//! The settings are drawn per seed, with about half of the kinds disabled ("swarm testing", A.
//! Groce et al., ISSTA 2012), because a fault that is always present can mask others.

use tenure_world::Rng;

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal,)*) => {
        /// A kind of fault or operator action.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind { $($(#[$doc])* $kind,)* }

        impl Kind {
            /// All kinds.
            pub const ALL: &'static [Self] = &[$(Self::$kind,)*];

            /// A human-readable name.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$kind => $name,)* }
            }

            /// Whether this fault applies to the modelled stores rather than the quorum.
            #[must_use]
            pub fn is_of_stores(self) -> bool {
                (Self::ResponseLate..Self::AtReadingRuns).contains(&self)
            }

            /// Whether this fault occurs only in the job series.
            #[must_use]
            pub fn is_of_jobs(self) -> bool {
                (Self::AtReadingRuns..Self::InstanceJoined).contains(&self)
            }

            /// Whether this fault occurs only in the partition series.
            #[must_use]
            pub fn is_of_partitions(self) -> bool {
                self >= Self::InstanceJoined
            }
        }
    };
}

kinds! {
    /// A packet was lost and arrived late by retransmission.
    Loss = "packet lost and sent again",
    /// A packet took much longer than others.
    Jitter = "latency spike",
    /// Two hosts could not reach each other.
    Cut = "link cut",
    /// A link was cut in one direction only.
    OneWay = "one-way cut",
    /// A host could send but not receive.
    InboundBlocked = "host deaf",
    /// A host was cut off.
    Isolated = "host isolated",
    /// The hosts were split into two groups.
    SplitInHalves = "partition in halves",
    /// The hosts formed a chain.
    Chained = "partition as a chain",
    /// Only one host reached the others.
    Star = "partition as a star",
    /// A link went down and up quickly.
    Flapping = "flapping link",
    /// One end closed a connection without the other noticing.
    HalfOpen = "half-open connection",
    /// A connection was reset for no reason.
    Reset = "connection reset",
    /// Packets of an old connection were read after those of a newer one.
    OldConnectionReadLate = "old connection read late",
    /// A node was killed or, one time in four, shut down gracefully.
    NodeKilled = "node killed",
    /// A host lost power.
    PowerLost = "host lost power",
    /// An in-flight write was lost in a crash.
    WriteLost = "unsynced write lost",
    /// An in-flight write survived a crash without having been acknowledged.
    WriteKept = "unconfirmed write kept",
    /// An in-flight write was torn: only part of it reached the disk.
    TornTail = "torn write cut back",
    /// A disk was slow.
    SlowDisk = "slow disk",
    /// Each fsync of a disk took longer than an election timeout.
    StalledDisk = "disk slower than an election timeout",
    /// A disk outside the healed majority completed no more writes.
    DiskStaysHung = "disk stays hung",
    /// A disk outside the healed majority stayed slow.
    DiskStaysSlow = "disk stays slow",
    /// A candidate used a node in its own process.
    Embedded = "embedded node",
    /// A disk failed a write: its node stopped.
    DiskError = "disk error",
    /// A disk was full: its node stopped until space was freed.
    DiskFull = "disk full",
    /// A disk was lost with everything on it.
    DiskLost = "disk lost",
    /// A node was stopped for a while (SIGSTOP).
    NodePaused = "node paused",
    /// A host was suspended: its processes stopped while its clock kept running.
    Suspended = "host suspended",
    /// A clock changed its rate within the bound.
    ClockRateChanged = "clock rate changed",
    /// A clock ran outside the bound.
    ClockRateOutOfBounds = "clock rate outside the bound",
    /// A wall clock jumped.
    WallJump = "wall clock jumped",
    /// A timer fired late.
    LateTimer = "timer late",
    /// A candidate's process was killed.
    ProcessKilled = "candidate killed",
    /// A candidate's process was stopped for a while.
    ProcessPaused = "candidate paused",
    /// A candidate's process shut down gracefully and restarted later.
    ProcessClosed = "candidate closed",
    /// A relay acknowledged a renewal.
    RenewalRelayed = "renewed through a relay",
    /// A relay was killed.
    RelayKilled = "relay killed",
    /// A relay was stopped for a while.
    RelayPaused = "relay paused",
    /// A relay reported a death.
    DeathRelayed = "death reported by a relay",
    /// A client had a read backlog, which delayed pushes.
    SlowReader = "client reads slowly",
    /// A new connection had no buffer space for subscriptions.
    FullLink = "subscriptions held up",
    /// A client or relay left its node because a response was late.
    LeftSlowNode = "node left for a late answer",
    /// A death was reported late.
    DeathLate = "death reported late",
    /// A death was reported again.
    DeathDuplicated = "death reported twice",
    /// Several nodes reported the same death.
    DeathWitnessed = "death with several witnesses",
    /// A leader resigned.
    Resigned = "leader resigned",
    /// A leader handed over to a named candidate.
    Transferred = "leader transferred",
    /// A candidate withdrew while it waited.
    Withdrew = "candidate withdrew",
    /// An application took long to stop its work.
    LateStop = "work stopped late",
    /// A write to the resource was late.
    LateWrite = "resource write late",
    /// A write to the resource was duplicated.
    WriteDuplicated = "resource write twice",
    /// An operator requested a handover.
    HandoverRequested = "hand-over asked for",
    /// An operator cancelled a handover.
    HandoverCancelled = "hand-over cancelled",
    /// An operator evicted a leader.
    Evicted = "leader evicted",
    /// An operator evicted a leader with a ban.
    Banned = "leader evicted with a ban",
    /// An operator evicted a leader while the leader's node was briefly cut off.
    EvictedWhileNodeCutOff = "leader evicted behind its node's back",
    /// An operator evicted a leader that had not received its grant yet.
    EvictedBeforeGrant = "leader evicted before it knew",
    /// An operator paused an election.
    ElectionPaused = "election paused",
    /// An operator resumed an election.
    ElectionResumed = "election resumed",
    /// An operator chose another quorum leader.
    QuorumMoved = "quorum leader replaced by an operator",
    /// A candidate changed its TTL.
    TtlChanged = "lease to be changed",
    /// A leader moved its tenure to another contender.
    TenureMoved = "tenure moved to another port",
    /// A record client sent a request.
    RecordRequest = "records asked for",
    /// A node was killed and restarted immediately while links were slow.
    Restarted = "node restarted under slow links",
    /// A node was restarted with a newer version.
    Upgraded = "node upgraded",
    /// A snapshot arrived in chunks.
    ChunkedSnapshot = "snapshot in pieces",
    /// A node was cut off and rejoined with no other fault active.
    Rejoined = "node cut off in calm",
    /// A node was added.
    MemberAdded = "node added",
    /// A node was removed.
    MemberRemoved = "node removed",
    /// A majority was down for up to a minute.
    Outage = "long outage",
    /// A stopped node's disk was reverted to an earlier copy.
    DiskReverted = "disk reverted",
    /// All disks were wiped, and the cluster was founded again.
    Refounded = "cluster founded again",
    /// A wiped node decided to join its cluster again.
    WipedRejoined = "wiped node rejoined",
    /// A session was renewed after its lease had expired locally. This and the next three are rare
    /// states that faults lead to. A long run must reach them too.
    SessionRecovered = "state: session recovered",
    /// A process was notified of a tenure that had already ended.
    OutdatedNotification = "state: outdated notification",
    /// A waiting candidate was notified of its own tenure, which had already ended.
    EndedGrantNotified = "state: ended grant notified",
    /// The response to a campaign granted a tenure that had already ended.
    EndedGrantInResponse = "state: ended grant in response",
    /// A store's response was delayed.
    ResponseLate = "store: answer late",
    /// A store's response arrived after the request had timed out.
    ResponseAfterTimeout = "store: answer given up on",
    /// A request to a store was duplicated.
    RequestDuplicated = "store: asked twice",
    /// A request to a store was lost.
    RequestLost = "store: question lost",
    /// A store's response was lost.
    ResponseLost = "store: answer lost",
    /// A store's change notification (hint) was lost.
    HintLost = "store: hint lost",
    /// A store failed over to another host.
    StoreFailedOver = "store: failed over",
    /// A store rolled back to an older state during a failover.
    StoreRolledBack = "store: forgot",
    /// The clocks of a store and of one of its clients changed their rate.
    StoreClockChanged = "store: clock changed",
    /// A candidate of a store was killed.
    StoreUserKilled = "store: candidate killed",
    /// A candidate of a store was stopped for a while.
    StoreUserPaused = "store: candidate paused",
    /// A candidate was cut off from its store.
    StoreCutOff = "store: candidate cut off",
    /// A leader on a store resigned.
    ResignedToStore = "store: leader resigned",
    /// A candidate of a store permanently left one of its elections.
    QuitStore = "store: candidate left for good",
    /// A waiter for a lock on a store gave up.
    WaiterGaveUp = "store: waiter gave up",
    /// An operator asked a leader on a store to hand over.
    StoreHandoverRequested = "store: handover requested",
    /// An operator withdrew that request.
    StoreHandoverCancelled = "store: handover cancelled",
    /// An operator evicted a leader on a store.
    StoreEvicted = "store: leader evicted",
    /// An operator paused an election on a store.
    StorePaused = "store: election paused",
    /// An operator resumed it.
    StoreResumed = "store: election resumed",
    /// A host was cut off as it read the run record.
    AtReadingRuns = "job: outage at reading runs",
    /// A host was cut off as it read the slot record.
    AtReadingSlot = "job: outage at reading slot",
    /// A host was cut off as it took the slot.
    AtTakingSlot = "job: outage at taking slot",
    /// A host was cut off as it recorded the start.
    AtRecordingStart = "job: outage at start record",
    /// A host was cut off as its work began.
    AtWork = "job: outage during work",
    /// A host was cut off as it wrote its result to the run record.
    AtRecordingResult = "job: outage at result record",
    /// A host was cut off as it wrote its result to the slot record.
    AtFinishingSlot = "job: outage at slot result",
    /// A host was cut off as it released.
    AtRelease = "job: outage at release",
    /// A host was cut off during `forget`.
    AtForget = "job: outage during forget",
    /// A process was killed at one of these steps.
    JobHostKilled = "job: killed at a step",
    /// A process was stopped for a while at one of these steps.
    JobHostPaused = "job: stopped at a step",
    /// The work failed.
    JobFailed = "job: work failed",
    /// The work hung until its time limit.
    JobHung = "job: work hung",
    /// The work was told to stop.
    JobInterrupted = "job: work interrupted",
    /// The work could not start after its slot was taken.
    JobStartFailed = "job: start failed",
    /// The work was known not to start.
    JobCommandMissing = "job: command missing",
    /// A person used `--rerun`.
    JobRerunFailed = "job: rerun of a failure",
    /// A person used `--rerun` with the current slot.
    JobRerun = "job: rerun of current slot",
    /// A person used `--rerun` with a past slot.
    JobBackfill = "job: backfill",
    /// A person used `--again`.
    JobAgain = "job: run again",
    /// A person ran the job without a slot.
    JobSlotless = "job: run without a slot",
    /// The job's name was used for a lock.
    JobUsedAsLock = "job: name used as a lock",
    /// The job's name was used for a service.
    JobUsedAsService = "job: name used as a service",
    /// A person paused the job for a while.
    JobPaused = "job: pause",
    /// A person tried to forget the job.
    JobForget = "job: forget",
    /// An instance was added.
    InstanceJoined = "partitions: joined",
    /// An instance was stopped.
    InstanceStopped = "partitions: stopped",
    /// An instance's main process was killed.
    InstanceKilled = "partitions: killed",
    /// An instance died without the store noticing.
    InstanceHostLost = "partitions: host lost",
    /// An instance was cut off from the store.
    InstanceCutOff = "partitions: cut off",
    /// All instances were cut off from the store.
    AllInstancesCutOff = "partitions: outage",
    /// All instances were replaced, one at a time.
    Deployed = "partitions: deploy",
    /// The same, with another partition count.
    CountChanged = "partitions: new count",
    /// A ready check began to fail or to pass.
    ReadinessChanged = "partitions: readiness",
    /// An eligibility check began to fail or to pass.
    EligibilityChanged = "partitions: eligibility",
    /// An instance was banned from a partition.
    InstanceBanned = "partitions: ban",
    /// One partition broke or recovered on one instance.
    OneFailsOnInstance = "partitions: one fails on a host",
    /// All partitions broke or recovered on one instance.
    AllFailOnInstance = "partitions: all fail on a host",
    /// One partition broke or recovered on all instances.
    OneFailsEverywhere = "partitions: one fails everywhere",
    /// All partitions broke or recovered on all instances.
    AllFailEverywhere = "partitions: all fail everywhere",
}

/// How often each kind was applied.
#[derive(Debug, Clone)]
pub struct FaultCounts(Vec<u64>);

impl Default for FaultCounts {
    fn default() -> Self {
        Self(vec![0; Kind::ALL.len()])
    }
}

impl FaultCounts {
    pub(crate) fn add(&mut self, kind: Kind) {
        self.0[kind as usize] += 1;
    }

    /// How often this kind was applied.
    #[must_use]
    pub fn get(&self, kind: Kind) -> u64 {
        self.0[kind as usize]
    }

    /// The total over all kinds.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (count, other_count) in self.0.iter_mut().zip(&other.0) {
            *count += other_count;
        }
    }
}

/// Fault probabilities and magnitudes, drawn from the seed. Rates and shares are per mille.
#[derive(Debug, Clone)]
pub(crate) struct FaultConfig {
    /// Weight of each periodically injected fault kind.
    pub(crate) weights: Vec<(Kind, u32)>,
    /// Mean time between two injected faults, in milliseconds.
    pub(crate) fault_interval_ms: u64,
    /// Minimum one-way latency in microseconds.
    pub(crate) latency_us: u64,
    /// Spread of the latency in microseconds.
    pub(crate) jitter_us: u64,
    /// Share of packets that are lost and retransmitted.
    pub(crate) loss_rate: u32,
    /// Share of packets that take very long.
    pub(crate) spike_rate: u32,
    /// Duration of an fsync in microseconds.
    pub(crate) flush_us: u64,
    /// Share of timers that fire late.
    pub(crate) late_timer_rate: u32,
    /// Maximum delay before an application stops its work, in milliseconds.
    pub(crate) late_stop_ms: u64,
    /// Maximum delay of a write to the resource, in milliseconds.
    pub(crate) late_write_ms: u64,
    /// Share of writes that are duplicated.
    pub(crate) duplicate_write_rate: u32,
    /// Share of tenures that end with a voluntary resignation.
    pub(crate) resign_rate: u32,
    /// Share of waiting candidates that withdraw.
    pub(crate) withdraw_rate: u32,
    /// Share of writes after which a client has a read backlog.
    pub(crate) slow_reader_rate: u32,
    /// Share of new connections without buffer space for subscriptions.
    pub(crate) full_link_rate: u32,
    /// Share of late responses after which a client leaves its node.
    pub(crate) late_disconnect_rate: u32,
    /// Share of grants that are revoked before the candidate receives them.
    pub(crate) early_eviction_rate: u32,
    /// Share of deaths reported late.
    pub(crate) late_death_rate: u32,
    /// Share of deaths reported again.
    pub(crate) duplicate_death_rate: u32,
    /// Clocks may exceed the drift bound, in which case only fencing is guaranteed.
    pub(crate) bad_clocks: bool,
}

/// Periodically injected fault kinds, with their default weights.
const DEFAULT_WEIGHTS: [(Kind, u32); 35] = [
    (Kind::Cut, 6),
    (Kind::OneWay, 6),
    (Kind::InboundBlocked, 3),
    (Kind::Isolated, 5),
    (Kind::SplitInHalves, 4),
    (Kind::Chained, 3),
    (Kind::Star, 3),
    (Kind::Flapping, 3),
    (Kind::HalfOpen, 5),
    (Kind::Reset, 6),
    (Kind::NodeKilled, 8),
    (Kind::PowerLost, 5),
    (Kind::SlowDisk, 4),
    (Kind::DiskError, 2),
    (Kind::DiskFull, 2),
    (Kind::DiskLost, 2),
    (Kind::NodePaused, 6),
    (Kind::Suspended, 4),
    (Kind::ClockRateChanged, 5),
    (Kind::WallJump, 3),
    (Kind::ProcessKilled, 8),
    (Kind::ProcessPaused, 8),
    (Kind::ProcessClosed, 3),
    (Kind::RelayKilled, 4),
    (Kind::RelayPaused, 3),
    (Kind::HandoverRequested, 4),
    (Kind::HandoverCancelled, 1),
    (Kind::Evicted, 5),
    (Kind::Banned, 3),
    (Kind::EvictedWhileNodeCutOff, 12),
    (Kind::ElectionPaused, 2),
    (Kind::ElectionResumed, 3),
    (Kind::QuorumMoved, 4),
    (Kind::MemberAdded, 4),
    (Kind::MemberRemoved, 2),
];

impl FaultConfig {
    pub(crate) fn random(rng: &mut Rng) -> Self {
        let mut weights = Vec::new();
        for (kind, weight) in DEFAULT_WEIGHTS {
            if rng.percent(50) {
                weights.push((kind, weight * rng.pick(&[1, 1, 3])));
            }
        }
        let bad_clocks = rng.percent(4);
        if bad_clocks {
            weights.push((Kind::ClockRateOutOfBounds, 10));
        }
        if weights.is_empty() {
            weights.push((Kind::NodeKilled, 1));
        }
        Self {
            weights,
            fault_interval_ms: rng.pick(&[200, 500, 1000, 2000]),
            latency_us: rng.pick(&[30, 200, 200, 1000, 10_000, 40_000]),
            jitter_us: rng.pick(&[50, 500, 500, 5_000, 40_000]),
            loss_rate: rng.pick(&[0, 0, 5, 30, 100]),
            spike_rate: rng.pick(&[0, 0, 2, 20]),
            flush_us: rng.pick(&[50, 500, 500, 5_000, 20_000]),
            late_timer_rate: rng.pick(&[0, 0, 20, 100]),
            late_stop_ms: rng.pick(&[1, 50, 500, 3_000]),
            late_write_ms: rng.pick(&[1, 50, 500, 5_000]),
            duplicate_write_rate: rng.pick(&[0, 50]),
            resign_rate: rng.pick(&[0, 200, 600]),
            withdraw_rate: rng.pick(&[0, 0, 200]),
            slow_reader_rate: rng.pick(&[0, 0, 100]),
            full_link_rate: rng.pick(&[0, 0, 500]),
            late_disconnect_rate: rng.pick(&[0, 0, 100, 500]),
            early_eviction_rate: rng.pick(&[0, 0, 0, 200]),
            late_death_rate: rng.pick(&[0, 500]),
            duplicate_death_rate: rng.pick(&[0, 500]),
            bad_clocks,
        }
    }

    /// No random faults: used for scenarios and for the final phase of a run.
    pub(crate) fn none() -> Self {
        Self {
            weights: Vec::new(),
            fault_interval_ms: 1_000_000_000,
            latency_us: 100,
            jitter_us: 200,
            loss_rate: 0,
            spike_rate: 0,
            flush_us: 200,
            late_timer_rate: 0,
            late_stop_ms: 5,
            late_write_ms: 2,
            duplicate_write_rate: 0,
            resign_rate: 0,
            withdraw_rate: 0,
            slow_reader_rate: 0,
            full_link_rate: 0,
            late_disconnect_rate: 0,
            early_eviction_rate: 0,
            late_death_rate: 0,
            duplicate_death_rate: 0,
            bad_clocks: false,
        }
    }

    pub(crate) fn pick(&self, rng: &mut Rng) -> Option<Kind> {
        let total: u32 = self.weights.iter().map(|(_, weight)| weight).sum();
        let mut remaining = u32::try_from(rng.below(u64::from(total))).ok()?;
        for (kind, weight) in &self.weights {
            match remaining.checked_sub(*weight) {
                Some(rest) => remaining = rest,
                None => return Some(*kind),
            }
        }
        None
    }
}
