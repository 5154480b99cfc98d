//! The commands and events between the supervisor and the store thread.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::{Arc, mpsc},
    time::Duration,
};

use rustix::event::{EventfdFlags, eventfd};
use tenure_command::error::Failure;
use tenure_core::{
    CandidateId, ElectionName, Observation, Token, WallTime,
    job::{RetryPolicy, RunEnd, Skip, Start, StartError},
    work::{Run, RunResult},
};
use tokio::{
    sync::{mpsc::UnboundedSender, oneshot},
    task::JoinHandle,
};

/// After this long without a response from the store, the user is told what is being awaited.
pub(super) const SLOW_STORE_THRESHOLD: Duration = Duration::from_secs(1);

/// An event from the store thread.
#[derive(Debug)]
pub(crate) enum StoreEvent {
    /// This process is connected to the store.
    Connected,
    /// The store is slow to respond to a campaign, or to the first connection.
    Unresponsive,
    /// This tenure was first observed a second ago. If it has our id but was not granted to us by now,
    /// another process uses that id.
    GrantOverdue(Token),
    /// The store is slow to acknowledge a release or withdrawal.
    ReleaseUnacknowledged,
    /// The store is unreachable; connecting is retried.
    Unreachable(Failure),
    /// What keeps this process from leading has changed.
    Obstructed(tenure::Obstacle),
    /// Another candidate leads. Holds the queue position, and whether the store has a queue.
    Waiting(u32, bool),
    /// With `--eligible-check`: the election is won. Nothing follows until the sender is used.
    Granted(Token, oneshot::Sender<()>),
    /// This process leads. Includes the file lock, if any, which can outlive this process.
    Elected(ElectionName, Token, Option<OwnedFd>),
    /// True when this leader begins to claim the job's slot; false if it must wait and contend again.
    Claiming(bool),
    /// The coming tenure is this run of a job.
    RunStarting(Start, RetryPolicy),
    /// This failed run of an earlier slot will not be retried, because a run of a newer slot is starting.
    RunAbandoned(Run),
    /// This earlier run has no result. [`StoreEvent::LostRunChecked`] follows.
    RunLost(Run),
    /// The wait for the result of the run with this token is over. Says whether to report the run.
    LostRunChecked(Token, bool),
    /// The service has worked on another instance since it failed on this one.
    Recovered,
    /// The run must not start.
    RunRefused(StartError),
    /// The next attempt is due after this long.
    AttemptDelayed(Duration),
    /// The result that the store is slow to record. `None` once the retries have ended.
    ResultDelayed(Option<RunResult>),
    /// Whether the release of a long lease is being retried.
    ReleaseDelayed(bool),
    /// The start or the result of a run could not be recorded, for this reason.
    RunNotRecorded(String),
    /// Nothing to run: this slot or a later one was already taken. The flag says whether this
    /// instance took it, in a tenure that it lost.
    SlotUnavailable(Skip, bool),
    /// The result of rolling back a slot for which nothing was started.
    SlotRolledBack(Result<(), String>),
    /// The embedded node is voting again, or the reason why it is not.
    VotingChanged(Result<(), String>),
    /// Leadership was lost.
    Lost(&'static str),
    /// A handover was requested.
    HandoverRequested,
    /// The campaign is refused for now: the reason, and whether the id is a duplicate.
    Refused(String, bool),
    /// This process is waiting, and the election has no leader because it is paused.
    Paused,
    /// A later slot has begun, while this leader or else a pause has blocked the job.
    Overtaken(Option<CandidateId>),
    /// The store denies this process the campaign; it keeps retrying.
    Denied(String),
    /// The campaign failed permanently.
    Failed(Failure),
    /// The release is complete.
    Released,
    /// The leader of one of the `--slots`. `None` if it is vacant or unknown.
    SlotLeader(usize, Option<CandidateId>),
    /// The observed state of the election has changed.
    Observed(Box<Observation>),
}

/// A command from the supervisor.
#[derive(Debug, Clone, Copy)]
pub(crate) enum StoreCommand {
    /// Without `has_priority`, ignore `--priority` and `--preempt`.
    Campaign { has_priority: bool },
    /// While out of the queue: report it if another instance has run the slot.
    ReadSlot,
    /// The command of a job has exited by itself.
    Finished(RunEnd, WallTime),
    /// The work has stopped. With `stay_queued`, keep the queue position.
    Release { stay_queued: bool, end: RunEnd, ended_at: WallTime },
}

/// Sends commands to the store thread.
pub(crate) type CommandSender = UnboundedSender<StoreCommand>;

/// An eventfd that wakes a `poll` loop.
#[derive(Debug, Clone)]
pub(crate) struct Waker(Arc<OwnedFd>);

impl Waker {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self(Arc::new(eventfd(0, EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC)?)))
    }

    pub(crate) fn wake(&self) {
        // The write fails only if a wakeup is already pending.
        let _ = rustix::io::write(&*self.0, &1u64.to_ne_bytes());
    }

    pub(crate) fn reset(&self) {
        let _ = rustix::io::read(&*self.0, &mut [0u8; 8]);
    }
}

impl AsFd for Waker {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Sends events to the supervisor and wakes it.
#[derive(Debug, Clone)]
pub(crate) struct EventSender {
    pub(crate) sender: mpsc::Sender<StoreEvent>,
    pub(crate) waker: Waker,
}

impl EventSender {
    pub(crate) fn send(&self, event: StoreEvent) {
        let _ = self.sender.send(event);
        self.waker.wake();
    }

    /// Sends the event after [`SLOW_STORE_THRESHOLD`], unless the returned task is aborted.
    pub(crate) fn send_after_timeout(&self, event: StoreEvent) -> JoinHandle<()> {
        let sender = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(SLOW_STORE_THRESHOLD).await;
            sender.send(event);
        })
    }
}
