//! The state machine's configuration, inputs, effects and phases.

use std::time::Duration;

use tenure_core::Moment;

use super::End;
use crate::{
    budget::Budget,
    machine::recipients::{Recipients, SignalScope},
};

/// The state machine's configuration, from the command line.
#[derive(Debug, Clone)]
pub(crate) struct Config {
    /// The time budget.
    pub(crate) budget: Budget,
    /// Give up when not elected after this long.
    pub(crate) wait_timeout: Option<Duration>,
    /// How much longer to wait if the store has not answered the campaign by then.
    pub(crate) answer_margin: Duration,
    /// Delay between winning and starting.
    pub(crate) start_delay: Duration,
    /// Campaign again after a loss, instead of exiting.
    pub(crate) standby_after_loss: bool,
    /// What to do when the command exits by itself.
    pub(crate) on_exit: OnExit,
    /// Exit code when not elected in time because another candidate leads.
    pub(crate) timeout_code: u8,
    /// Exit code after a loss, in place of 120 and 121.
    pub(crate) lost_code: Option<u8>,
    /// The signal that asks the command to stop.
    pub(crate) stop_signal: i32,
    /// Which processes are asked first.
    pub(crate) signal_scope: SignalScope,
    /// Signals that are forwarded to the command.
    pub(crate) forwarded_signals: Vec<i32>,
    /// Minimum and maximum delay before a restart or another attempt.
    pub(crate) backoff: (Duration, Duration),
    /// Replaces the first backoff, unless the command exited at once.
    pub(crate) first_restart_delay: Option<Duration>,
    /// A run of this length clears the earlier failures.
    pub(crate) recovered_after: Duration,
    /// False if this instance only holds an address.
    pub(crate) has_command: bool,
    /// Stop a command that has run for this long.
    pub(crate) time_limit: Option<Duration>,
    /// `--forever`: a promote hook that fails does not end this instance.
    pub(crate) is_forever: bool,
    /// This instance holds one partition. A second stop signal does not force a kill, because a
    /// signal to the whole process group reaches it twice, once through its parent.
    pub(crate) is_partition: bool,
    /// SIGHUP ends a waiting instance, because its terminal is gone.
    pub(crate) sighup_ends_wait: bool,
    /// There is a hook to run before the command starts.
    pub(crate) has_promote_hook: bool,
    /// There is a hook to run after the command is dead, before leadership is given up.
    pub(crate) has_demote_hook: bool,
    /// Timeout for one hook.
    pub(crate) hook_timeout: Duration,
    /// This host holds an address while this instance leads, even when nothing runs.
    pub(crate) holds_address: bool,
    /// A check may have to pass before the next campaign, so a release also leaves the queue.
    pub(crate) has_checks: bool,
    /// This instance contends only while `--eligible-check` passes.
    pub(crate) has_eligible_check: bool,
}

/// What to do when the command exits by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnExit {
    /// Release leadership, and exit with the command's exit code.
    Resign,
    /// Restart the command with backoff, at most `max_restarts` times in one tenure.
    Restart { max_restarts: Option<u32> },
    /// Stay the leader without the command.
    Hold,
}

/// An event for the state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Input {
    /// This instance is ready to campaign.
    Prepared,
    /// The eligibility check has passed, or failed. A ready check that fails at a grant counts too.
    Eligible(bool),
    /// The store has granted the election, and the store thread waits for [`Effect::Accept`].
    Granted,
    /// A run of a job begins. Says whether its slot is run again if it does not succeed.
    AttemptsLeft(bool),
    /// This process leads, with this deadline.
    Elected(Moment),
    /// A renewal was acknowledged.
    Renewed(Moment),
    /// Leadership is lost. Holds the deadline if the lease is still valid.
    Lost(Option<Moment>),
    /// The leader is asked to hand over.
    HandoverRequested,
    /// The campaign failed permanently.
    Failed,
    /// The store is not responding.
    StoreUnavailable,
    /// The store has queued or refused the campaign.
    StoreAnswered,
    /// Whether another candidate is known to lead.
    OtherLeaderKnown(bool),
    /// The slot's work is already done.
    SlotDone,
    /// This instance took the slot in an earlier tenure, which it lost.
    SlotLost,
    /// A later slot was already taken.
    SlotSuperseded,
    /// Another candidate leads, and `--no-wait` is set.
    GiveUp,
    /// The promote or demote hook has exited.
    HookDone { succeeded: bool },
    /// The command could not be started.
    StartFailed(u8),
    /// A background hook or a check was started.
    HookStarted,
    /// Whether a background hook must end before the promote hook starts.
    OlderHook(bool),
    /// The command has exited.
    ChildExited(End),
    /// A child has exited, so the supervisor may have become the parent of its children.
    ChildrenAdopted,
    /// No child or descendant is left.
    TreeEmpty,
    /// A signal arrived for the command.
    Signal(i32),
    /// Ctrl-C was pressed while the command had the terminal, so it has received SIGINT.
    Interrupted,
    /// The stop signal was repeated: kill without waiting.
    ForceStop(i32),
    /// The health check failed too often.
    CheckFailed,
    /// This host cannot keep the address of the leader.
    AddressLost,
    /// The front process, which is the supervisor's parent, has died.
    FrontGone,
    /// The store acknowledged the release, or the release timed out.
    Released,
    /// Time has passed, and all pending inputs have been delivered.
    Tick,
}

/// An action for the supervisor to execute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Check readiness; answered with [`Input::Prepared`].
    Prepare,
    /// Start a campaign.
    Campaign,
    /// Discard a running eligibility check, and start another at once.
    Recheck,
    /// Let the store thread take the slot, and report [`Input::Elected`].
    Accept,
    /// Run the promote hook.
    Promote,
    /// Start the command.
    Start,
    /// Run the demote hook.
    Demote,
    /// Forward a signal to the main processes.
    Forward(i32),
    /// Report the cause, and send the first signal of a stop.
    SoftStop { to: Recipients, signal: i32 },
    /// Send the stop signal to the processes that have become main processes since.
    StopLeftovers,
    /// Send the stop signal to every descendant that has had none.
    StopWorkers,
    /// Kill everything.
    HardKill,
    /// Report that a process may have outlived the lease.
    Alarm,
    /// Release leadership, and leave the queue unless `stay_queued`.
    Release { stay_queued: bool },
    /// Exit with this code.
    Exit(u8),
}

/// The state machine's phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Checking readiness.
    Preparing,
    /// Out of the queue until the eligibility check passes.
    Ineligible,
    /// In the queue.
    Campaigning,
    /// Elected, but nothing has started. After a store outage, too little of the lease remains until
    /// the next renewal. The promote hook also waits for an older hook.
    Elected,
    /// The promote hook is running.
    Promoting { until: Moment },
    /// Waiting before the first start.
    Delaying { until: Moment },
    /// The command runs.
    Running,
    /// Waiting to restart the command.
    RestartPending { until: Moment },
    /// Leading without the command.
    Holding,
    /// Everything is being stopped, and is killed at `until` or before the lease ends.
    Stopping { until: Moment },
    /// The demote hook is running.
    Demoting { until: Moment },
    /// Releasing leadership, or leaving the queue.
    Releasing,
    /// Out of the queue after a failure, so that another instance can try.
    BackingOff { until: Moment },
    /// The exit effect has been emitted.
    Done,
}
