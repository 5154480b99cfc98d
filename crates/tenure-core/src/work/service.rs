//! The state of a service, as its leader reports it.

use core::time::Duration;
use serde::{Deserialize, Serialize};

use super::ExitStatus;
use crate::{Token, WallTime};

/// An instance that resigned after a failure and does not lead again within this time is presumed
/// dead.
const MAX_BACKOFF: Duration = Duration::from_secs(300);

/// What the leader's command is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServiceState {
    /// The instance leads, and has not started the command yet.
    Starting,
    /// The command is running. That includes its `--check-start-period`.
    Running,
    /// The command has exited or could not be started, and will be tried again after a backoff.
    Restarting,
    /// The command is being stopped.
    Stopping,
    /// The command has exited, and will not be restarted.
    Exited,
}

impl ServiceState {
    /// The state as one lower-case word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Restarting => "restarting",
            Self::Stopping => "stopping",
            Self::Exited => "exited",
        }
    }
}

/// One report about a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceStatus {
    /// The tenure that reports.
    pub token: Token,
    /// Orders the reports of one tenure.
    pub sequence: u32,
    /// What the command is doing.
    pub state: ServiceState,
    /// When the command entered this state, by the leader's clock.
    pub since: WallTime,
    /// How often this instance has restarted the command, over all its tenures.
    pub restarts: u32,
    /// Consecutive starts on this instance that failed, or ended before [`Self::STABLE_AFTER`].
    pub failures: u32,
    /// How the command last exited on this instance.
    pub last_exit: Option<ExitStatus>,
}

impl ServiceStatus {
    /// A command that has run for this long has started successfully.
    pub const STABLE_AFTER: Duration = Duration::from_secs(60);

    /// Whether the service is waiting for a restart, or has not yet run stably after one.
    #[must_use]
    pub fn is_restarting(&self, now: WallTime) -> bool {
        match self.state {
            ServiceState::Restarting => true,
            ServiceState::Starting => self.failures > 0,
            ServiceState::Running => {
                self.failures > 0 && now.since(self.since) < Self::STABLE_AFTER
            }
            ServiceState::Stopping | ServiceState::Exited => false,
        }
    }

    /// Whether the command ran once and succeeded. It has then not stopped, and raises no alert.
    #[doc(hidden)]
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.state == ServiceState::Exited && self.last_exit == Some(ExitStatus::Code(0))
    }

    /// Whether this later tenure has ended the crash loop of an `earlier` one.
    #[doc(hidden)]
    #[must_use]
    pub fn has_recovered_from(&self, earlier: &Self, now: WallTime) -> bool {
        self.token > earlier.token
            && matches!(self.state, ServiceState::Running | ServiceState::Stopping)
            && !self.is_restarting(now)
    }

    pub(super) fn is_backing_off(&self, now: WallTime) -> bool {
        self.state == ServiceState::Restarting && now.since(self.since) < MAX_BACKOFF
    }

    pub(super) fn is_newer_than(&self, other: &Self) -> bool {
        (self.token, self.sequence) > (other.token, other.sequence)
    }
}
