//! The latest failures of a service. Unlike its status, they outlast the tenure that reports them.

use alloc::vec::Vec;
use core::time::Duration;
use serde::{Deserialize, Serialize};

use super::{ExitStatus, job::truncate_text};
use crate::{Token, Value, WallTime};

/// Why a service failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FailureReason {
    /// The command exited with an error, or was killed.
    Crashed,
    /// The health check failed.
    CheckFailed,
    /// The promote hook failed.
    PromoteFailed,
    /// The leader disappeared while the store worked: it was killed, or its host was lost.
    Vanished = 4,
    /// A reason from a later version.
    #[serde(other)]
    Unknown = 3,
}

/// One failure of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ServiceFailure {
    /// The tenure in which the service failed.
    pub token: Token,
    /// Orders the failures of one tenure.
    pub sequence: u32,
    /// The leader's id.
    pub id: Value,
    /// When the service failed, by the leader's clock.
    pub at: WallTime,
    /// Why it failed.
    pub reason: FailureReason,
    /// How the command exited, if it crashed.
    pub exit: Option<ExitStatus>,
}

impl ServiceFailure {
    /// A failure without an exit status. The id is cut to [`Run::MAX_TEXT_LEN`](super::Run::MAX_TEXT_LEN).
    #[must_use]
    pub fn new(token: Token, sequence: u32, id: &str, at: WallTime, reason: FailureReason) -> Self {
        Self { token, sequence, id: truncate_text(id), at, reason, exit: None }
    }

    /// The last failure of a tenure, which its own leader cannot report.
    #[doc(hidden)]
    #[must_use]
    pub fn vanished(token: Token, id: &str, at: WallTime) -> Self {
        Self::new(token, u32::MAX, id, at, FailureReason::Vanished)
    }
}

/// The latest failures of a service, on any instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FailureHistory(Vec<ServiceFailure>);

impl FailureHistory {
    /// A service has recovered after this long without a failure.
    pub const RECOVERED_AFTER: Duration = Duration::from_secs(600);
    const MAX_LEN: usize = 3;

    /// Adds a failure, unless it is already known.
    pub fn record(&mut self, failure: ServiceFailure) {
        let key = |failure: &ServiceFailure| (failure.token, failure.sequence);
        if let Err(index) = self.0.binary_search_by_key(&key(&failure), key) {
            self.0.insert(index, failure);
            self.0.drain(..self.0.len().saturating_sub(Self::MAX_LEN));
        }
    }

    /// The failures, oldest first.
    #[must_use]
    pub fn as_slice(&self) -> &[ServiceFailure] {
        &self.0
    }

    /// Whether the service has failed three times without recovering in between, or since.
    #[must_use]
    pub fn is_failing(&self, now: WallTime) -> bool {
        let times = || self.0.iter().map(|failure| failure.at).chain([now]);
        self.0.len() >= Self::MAX_LEN
            && times().zip(times().skip(1)).all(|(at, next)| next.since(at) < Self::RECOVERED_AFTER)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
