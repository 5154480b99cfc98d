//! What the machine is told, and what it says.

use std::time::Duration;

use tenure_core::Moment;

use super::End;
use crate::budget::Budget;

/// What the user decided.
#[derive(Debug, Clone)]
pub(crate) struct Rules {
    /// The time there is.
    pub(crate) budget: Budget,
    /// Give up when not elected after this long.
    pub(crate) wait: Option<Duration>,
    /// Pause between winning and starting.
    pub(crate) delay: Duration,
    /// Contend again after a loss, instead of ending.
    pub(crate) standby_after_loss: bool,
    /// What happens when the command has ended by itself.
    pub(crate) on_exit: OnExit,
    /// Exit code when not elected in time because somebody else leads.
    pub(crate) timeout_code: u8,
    /// Exit code after a loss, in place of 120 and 121.
    pub(crate) lost_code: Option<u8>,
    /// Signals that are passed on to the command.
    pub(crate) forward: Vec<i32>,
    /// Minimum and maximum delay before a restart or another attempt.
    pub(crate) backoff: (Duration, Duration),
    /// Stop a command that has run for this long.
    pub(crate) time_limit: Option<Duration>,
    /// `--forever`: a promote hook that fails does not end this instance.
    pub(crate) is_forever: bool,
    /// This instance holds one partition. A second stop signal does not hurry it: a signal to the
    /// whole process group reaches it twice, once through its parent.
    pub(crate) is_partition: bool,
    /// A hang-up ends an instance that only waits: the terminal is gone.
    pub(crate) hang_up_ends_waiting: bool,
    /// There is a hook to run before the command starts.
    pub(crate) promote: bool,
    /// There is a hook to run after the command is dead, before leadership is given up.
    pub(crate) demote: bool,
    /// Longest time for one hook.
    pub(crate) hook_timeout: Duration,
    /// This host has an address for as long as this instance leads, also when nothing runs.
    pub(crate) holds_address: bool,
    /// Something must succeed before each campaign, so that the place in the queue is left.
    pub(crate) checked: bool,
}

/// What happens when the command has ended by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnExit {
    /// Give leadership up, and end with the command's exit code.
    Resign,
    /// Restart it with backoff, at most this often in one tenure.
    Restart { max_restarts: Option<u32> },
    /// Stay the leader without it.
    Hold,
}

/// Something that happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Input {
    /// Nothing stands in the way of contending.
    Prepared,
    /// Whether the slot may be run again if the coming run does not succeed.
    AttemptsLeft(bool),
    /// This process leads until then.
    Elected(Moment),
    /// A renewal was acknowledged.
    Deadline(Moment),
    /// Leadership is lost. The lease lasts until then all the same, or is over.
    Lost(Option<Moment>),
    /// The leader is asked to hand over.
    HandoverAsked,
    /// The campaign cannot go on.
    Failed,
    /// The store does not answer.
    NoAnswer,
    /// Whether somebody else is known to lead.
    Rival(bool),
    /// This process leads, and there is nothing to do.
    NothingToDo,
    /// This process leads, and what there is to do was lost together with an earlier tenure.
    SlotLost,
    /// This process leads, and something later was done before.
    SlotPassed,
    /// Somebody else leads, and nobody wants to wait.
    GiveUp,
    /// The hook that was asked for has ended.
    HookDone { ok: bool },
    /// The command could not be started.
    StartFailed(u8),
    /// Something else was started in the name of the leader.
    JobStarted,
    /// The command itself has ended.
    ChildExited(End),
    /// No process is left that was started here, nor any descendant.
    TreeEmpty,
    /// A signal came for the command.
    Signal(i32),
    /// Ctrl-C was pressed while the command had the terminal, so it has received SIGINT.
    Interrupted,
    /// The signal came again: the user does not want to wait.
    Hurry(i32),
    /// The health check failed too often.
    CheckFailed,
    /// This host cannot keep the address of the leader.
    AddressLost,
    /// The process that the user started is gone.
    FrontGone,
    /// The store knows that leadership was given up, or was asked for long enough.
    Released,
    /// Time has passed, and all that has happened by now was told.
    Tick,
}

/// Something to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// See whether it may contend; answered with [`Input::Prepared`].
    Prepare,
    /// Contend.
    Contend,
    /// Run the hook before the command.
    Promote,
    /// Start the command.
    Start,
    /// Run the hook after the command.
    Demote,
    /// Pass a signal on to the command.
    Forward(i32),
    /// Say why it ends, and ask everything to stop.
    SoftStop,
    /// Ask what is left to stop, too.
    StopRest,
    /// Kill everything.
    HardKill,
    /// Say that something may still act although the lease is over.
    Alarm,
    /// Give up leadership, or the place in the queue; keep the latter if `stay`.
    Release { stay: bool },
    /// End.
    Exit(u8),
}

/// Where things stand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Seeing whether it may contend.
    Preparing,
    /// In the queue.
    Contending,
    /// This process leads, with too little left of the lease to begin: after a wait for a store
    /// that was away, the lease is renewed only now.
    Renewing,
    /// The hook before the command runs.
    Promoting { until: Moment },
    /// Waiting before the first start.
    Delaying { until: Moment },
    /// The command runs.
    Running,
    /// Waiting before another start.
    Resting { until: Moment },
    /// Leading without the command.
    Holding,
    /// Everything is being stopped, and is killed at `until` or before the lease ends.
    Stopping { until: Moment },
    /// The hook after the command runs.
    Demoting { until: Moment },
    /// Leadership, or the place in the queue, is being given up.
    Releasing,
    /// Out of the queue after a failure, so that another instance can try.
    BackingOff { until: Moment },
    /// The end.
    Over,
}
