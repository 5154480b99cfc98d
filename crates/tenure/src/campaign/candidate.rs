//! A candidate's settings, and the start of its campaign.

use core::time::Duration;
use std::sync::atomic::Ordering;

use tenure_core::{CandidateId, ElectionName, Value, backend::Queueing, ledger::Precedence};
use tokio::sync::mpsc;

use super::Campaign;
use crate::{
    BackgroundElector, Election, Elector, Error,
    internal::CandidateExt,
    lease_worker::{CampaignRequest, WorkerCommand},
    storage::StoreHandle,
};

/// Lets a thread finish its current step before its checks fail.
const DEFAULT_BLOCKING_GRACE: Duration = Duration::from_secs(5);

impl Elector {
    /// Prepares to contend for an election: short for [`Elector::election`] and
    /// [`Election::candidate`].
    #[doc(alias("lock", "lease", "acquire"))]
    pub fn candidate(&self, election: &str, id: &str) -> Candidate {
        self.election(election).candidate(id)
    }

    /// Alias for [`Elector::candidate`].
    pub fn campaign(&self, election: &str, candidate: &str) -> Candidate {
        self.candidate(election, candidate)
    }
}

impl Election {
    /// Creates a candidate with the given id. If two processes use the same id, a Tenure quorum
    /// rejects the later process, and other stores make it wait and log a warning. A killed process
    /// keeps its id until its lease expires; [`Candidate::run`] waits for that expiry.
    pub fn candidate(&self, id: impl Into<String>) -> Candidate {
        Candidate::new(self.elector.clone(), self.name(), id.into())
    }
}

impl BackgroundElector {
    /// Prepares to contend for an election. See [`Election::candidate`] for the id.
    pub fn candidate(&self, election: &str, id: &str) -> Candidate<Self> {
        Candidate::new(self.clone(), election, id.to_owned())
    }
}

/// A configured candidate that has not started its campaign yet. `C` is the kind of its elector.
#[derive(Debug, Clone)]
#[must_use = "call `spawn`, `lock`, `run` or `start` to start the campaign"]
pub struct Candidate<C = Elector> {
    pub(crate) elector: C,
    pub(crate) election: String,
    pub(crate) id: String,
    value: String,
    /// The candidate's sort key in the order of succession.
    precedence: Precedence,
    /// `None` means zero, or `DEFAULT_BLOCKING_GRACE` for blocking work.
    grace: Option<Duration>,
    pub(crate) stall_after: Option<Duration>,
    /// `None` leaves the default to the method that starts the campaign.
    pub(crate) is_service: Option<bool>,
    queueing: Queueing,
}

impl<C> Candidate<C> {
    fn new(elector: C, election: &str, id: String) -> Self {
        Self {
            elector,
            election: election.to_owned(),
            id,
            value: String::new(),
            precedence: Precedence::default(),
            grace: None,
            stall_after: None,
            is_service: None,
            queueing: Queueing::Ignore,
        }
    }

    pub(crate) fn with_elector(self, elector: Elector) -> Candidate {
        let Self {
            election, id, value, precedence, grace, stall_after, is_service, queueing, ..
        } = self;
        Candidate {
            elector,
            election,
            id,
            value,
            precedence,
            grace,
            stall_after,
            is_service,
            queueing,
        }
    }

    pub(crate) fn set_blocking_defaults(&mut self) {
        self.grace.get_or_insert(DEFAULT_BLOCKING_GRACE);
    }

    pub(crate) fn grace_period(&self) -> Duration {
        self.grace.unwrap_or_default()
    }

    pub(crate) fn parse_names(&self) -> Result<(ElectionName, CandidateId, Value), Error> {
        let (election, id) = (ElectionName::new(&*self.election)?, CandidateId::new(&*self.id)?);
        Ok((election, id, Value::new(&*self.value)?))
    }

    /// Sets the value that observers see, such as an address. At most 4096 bytes, without control
    /// characters. Empty by default.
    pub fn value(mut self, value: impl Into<String>) -> Self {
        self.value = value.into();
        self
    }

    /// Sets the priority. A candidate with a higher priority is preferred as successor. Default 0.
    /// Only a Tenure quorum honours it. On other stores, [`Candidate::start`] logs a warning.
    pub fn priority(mut self, priority: i32) -> Self {
        self.precedence.priority = priority;
        self
    }

    /// Sets the rank, for example a replication position. Among equal priorities, a higher rank is
    /// preferred. The rank is fixed when the campaign starts. Like the priority, it counts only at
    /// a Tenure quorum.
    pub fn rank(mut self, rank: u64) -> Self {
        self.precedence.rank = rank;
        self
    }

    /// Sets how long the work has to finish after [`Lead::stop_asked`](crate::Lead::stop_asked)
    /// completes, before it is dropped. Default zero, or 5 s for [blocking work](Candidate::spawn_blocking).
    /// The lease is renewed during the grace period. There is no grace period after a loss.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = Some(grace);
        self
    }

    /// Gives up leadership if the work has not called [`Lead::check`](crate::Lead::check) within
    /// `limit`. By default, hung work leads forever, because another thread renews the lease.
    ///
    /// Begin the work with a check. From then on, only checks on its `Lead` and that one's clones count,
    /// so a health endpoint that uses [`Elector::lead_of`] cannot hide a stall. After
    /// [`Candidate::start`], the work is unknown, so all checks count.
    ///
    /// The tenure is then lost with [`Loss::Expired`](crate::Loss::Expired). The successor starts
    /// once the work has stopped, or after one more lease TTL at the latest. [`Candidate::run`]
    /// contends again when the work returns; a [`Campaign`] ends with [`Error::Left`]. A
    /// [service](Candidate::service) records a failed check, and [`Candidate::spawn`] backs off.
    pub fn stall_after(mut self, limit: Duration) -> Self {
        self.stall_after = Some(limit);
        self
    }

    /// Sets whether the work is recorded as a service, which should always run somewhere. `tenure
    /// check`, `tenure ls` and the metrics then report it as stopped when no instance leads, and as
    /// restarting after it returns an error or panics while leading. Work that returns `Ok` without
    /// a request to stop has finished, which is no problem.
    ///
    /// The default is true for [`Candidate::spawn`] and [`Candidate::run_until`], and false for
    /// [`Candidate::run`], which also serves as a lock. Turn it off for elections that come and go,
    /// such as one for each customer. [`Candidate::start`] and [`Candidate::job`] ignore it.
    pub fn service(mut self, is_service: bool) -> Self {
        self.is_service = Some(is_service);
        self
    }
}

impl Candidate {
    /// Starts the campaign. If the store rejects it, [`Campaign::elected`] returns the error.
    ///
    /// An elector has one campaign per election. A later campaign replaces the earlier one, once
    /// the earlier one's tenure, if any, has ended. A grant that it has not claimed is released.
    ///
    /// # Errors
    /// [`Error::Name`] for an invalid name, id or value; [`Error::Closed`] if the elector is
    /// closed.
    #[cfg_attr(not(has = "client"), allow(irrefutable_let_patterns))]
    pub fn start(self) -> Result<Campaign, Error> {
        let (election, candidate, value) = self.parse_names()?;
        if let StoreHandle::Store(backend, ..) = self.elector.store()
            && self.precedence != Precedence::default()
            && !self.elector.shared().has_warned_of_precedence.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(
                "{election}: {} ignores priority and rank; only a quorum of Tenure nodes chooses \
                 the successor by them",
                backend.capabilities().store
            );
        }
        let (updates_tx, updates_rx) = mpsc::unbounded_channel();
        let campaign_id = self.elector.next_campaign_id();
        self.elector.send_command(WorkerCommand::Campaign(CampaignRequest {
            id: campaign_id,
            election: election.clone(),
            candidate,
            value,
            precedence: self.precedence,
            stall_after: self.stall_after,
            queueing: self.queueing,
            updates: updates_tx,
        }))?;
        Ok(Campaign::new(self.elector, campaign_id, election, updates_rx))
    }
}

impl<C> CandidateExt for Candidate<C> {
    fn queueing(mut self, queueing: Queueing) -> Self {
        self.queueing = queueing;
        self
    }
}
