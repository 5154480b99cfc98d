//! The interface between the job simulation and a world.

use tenure_core::{
    Token,
    backend::{Slot, StoreError},
    candidate::Notice,
    work::{Job, WorkReport},
};
use tenure_world::Clock;

use crate::{FaultCounts, Violation, invariants::Invariants, trace::Trace};

/// A request about the job's election.
#[derive(Debug, Clone)]
pub(crate) enum Operation {
    /// At a quorum, this may return an old state.
    Read,
    ReadLatest,
    Take(Token, String),
    Report(Token, WorkReport),
    /// A store removes the run record if it equals this. A quorum removes an idle election.
    Forget(Job),
    SetPaused(bool),
}

#[derive(Debug, Clone)]
pub(crate) enum Reply {
    Records(Box<Records>),
    Slot(Slot),
    Done,
    Failed(StoreError),
}

impl Reply {
    pub(crate) fn unavailable(why: &str) -> Self {
        Self::Failed(StoreError::Unavailable { why: why.to_owned() })
    }

    pub(crate) fn refused(why: &str) -> Self {
        Self::Failed(StoreError::Refused { why: why.to_owned() })
    }
}

/// What is stored about the job's election.
#[derive(Debug, Clone, Default)]
pub(crate) struct Records {
    pub(crate) slot: Option<Slot>,
    pub(crate) job: Option<Job>,
    pub(crate) is_held: bool,
    pub(crate) is_paused: bool,
    /// The tenure before a vacancy, and whether a leader is expected. Only a quorum knows this.
    pub(crate) vacancy: Option<(Token, bool)>,
}

#[derive(Debug)]
pub(crate) enum JobEvent {
    /// A host's contender has news.
    Notice(usize, Notice),
    /// A host receives the reply to the request with this number.
    Reply(usize, u64, Reply),
    /// The true state of the store, which only the invariants see.
    Stored(Box<Records>),
    /// The store has lost all writes from this true time on.
    DataLost { since: u64 },
}

/// A fault of one host, with its duration in nanoseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) enum HostFault {
    Outage(u64),
    Pause(u64),
    Kill(u64),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct HostState {
    pub(crate) generation: u32,
    pub(crate) is_up: bool,
    pub(crate) is_paused: bool,
    pub(crate) is_leader: bool,
    pub(crate) clock: Clock,
}

/// A world with one election, whose candidates act only when they are told to.
pub(crate) trait JobWorld {
    fn now(&self) -> u64;
    /// Handles one event or, if none is due by then, moves true time to `until`.
    fn advance(&mut self, until: u64) -> Result<(), Violation>;
    fn next_event(&mut self) -> Option<JobEvent>;

    fn host_count(&self) -> usize;
    fn host_state(&self, host: usize) -> HostState;
    /// Does nothing while the host contends, or is still leaving.
    fn campaign(&mut self, host: usize);
    fn resign(&mut self, host: usize);
    /// Sends a request once, and returns its number.
    fn request(&mut self, host: usize, operation: Operation) -> u64;

    fn inject(&mut self, host: usize, fault: HostFault);
    fn end_faults(&mut self);
    /// Does what an operator would do after the faults.
    fn repair(&mut self) {}

    fn trace(&mut self) -> &mut Trace;
    fn fault_counts(&mut self) -> &mut FaultCounts;
    fn invariants(&self) -> &Invariants;
}
