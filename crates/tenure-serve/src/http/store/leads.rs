//! What the command that hosts this port, such as `tenure run`, says about its own tenures and work.
//! The probes and the metrics report it. The tenures of HTTP clients are not kept here.

use std::{collections::BTreeSet, sync::Arc};

use parking_lot::Mutex;
use tenure::{Elector, Lead};
use tenure_core::{
    ElectionName, Token,
    work::{FailureHistory, ServiceStatus},
};
use tenure_quorum::wire::LatencyHistogram;

use crate::own_tenure::OwnTenure;

/// The tenures of this process. Each lease is checked on every read, so the result is never stale.
/// Clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct Leads {
    tenures: Arc<Mutex<Vec<(String, Lead)>>>,
    renewal_latencies: Arc<Mutex<LatencyHistogram>>,
    work: Arc<Mutex<OwnWork>>,
}

// Published versions of this type had these auto traits, and `parking_lot`'s mutex does not provide them.
impl std::panic::UnwindSafe for Leads {}
impl std::panic::RefUnwindSafe for Leads {}

/// The command that `tenure run` supervises, or the jobs of `tenure cron`.
#[derive(Debug, Default)]
struct OwnWork {
    status: Option<ServiceStatus>,
    /// The command is not serving, for example because it waits for a restart.
    is_down: bool,
    failures: FailureHistory,
    /// The jobs of the crontab. `None` if this process has no crontab.
    jobs: Option<Vec<ElectionName>>,
    /// The elections that child processes lead for this one.
    delegated: BTreeSet<ElectionName>,
    is_crontab_valid: Option<bool>,
    is_crontab_waiting: Option<bool>,
}

impl Leads {
    /// Registers a tenure. It is reported for as long as its lease is valid.
    pub fn add(&self, candidate: &str, lead: Lead) {
        let mut tenures = self.tenures.lock();
        tenures.retain(|(_, lead)| lead.check().is_ok());
        tenures.push((candidate.to_owned(), lead));
    }

    /// Sets whether a child process leads this election for this process, as for a partition.
    pub fn set_delegated(&self, election: &ElectionName, is_led: bool) {
        let delegated = &mut self.work.lock().delegated;
        _ = if is_led { delegated.insert(election.clone()) } else { delegated.remove(election) };
    }

    pub(crate) fn delegated(&self) -> BTreeSet<ElectionName> {
        self.work.lock().delegated.clone()
    }

    /// Limits the job metrics to these jobs.
    pub fn set_jobs(&self, jobs: Vec<ElectionName>) {
        self.work.lock().jobs = Some(jobs);
    }

    /// Sets whether the crontab was accepted when it was last read.
    pub fn set_reload_result(&self, is_valid: bool) {
        self.work.lock().is_crontab_valid = Some(is_valid);
    }

    pub(crate) fn is_crontab_valid(&self) -> Option<bool> {
        self.work.lock().is_crontab_valid
    }

    /// Sets whether the crontab has waited too long for its previous version.
    pub fn set_crontab_waiting(&self, is_waiting: bool) {
        self.work.lock().is_crontab_waiting = Some(is_waiting);
    }

    pub(crate) fn is_crontab_waiting(&self) -> Option<bool> {
        self.work.lock().is_crontab_waiting
    }

    pub(crate) fn jobs(&self) -> Option<Vec<ElectionName>> {
        self.work.lock().jobs.clone()
    }

    /// Sets the state of this process's command. Unless the command is serving, `/leader` responds
    /// with 503.
    pub fn set_work(&self, status: Option<ServiceStatus>, is_serving: bool) {
        let mut work = self.work.lock();
        work.status = status;
        work.is_down = !is_serving;
    }

    /// Sets the latest failures of this process's command.
    pub fn set_failures(&self, failures: FailureHistory) {
        self.work.lock().failures = failures;
    }

    pub(crate) fn failures(&self) -> FailureHistory {
        self.work.lock().failures.clone()
    }

    /// The state of this process's command in its current tenure, or in the last one.
    #[must_use]
    pub fn service(&self) -> Option<ServiceStatus> {
        self.work.lock().status.clone()
    }

    /// Whether this process holds the tenure with this token, and its command is not serving.
    pub(crate) fn is_down(&self, token: Token) -> bool {
        let is_down = self.work.lock().is_down;
        is_down && self.held_tenures().iter().any(|held| held.token == token)
    }

    /// Starts recording this elector's renewal latencies. Needs a tokio runtime.
    pub fn count_renewals(&self, elector: &Elector) {
        let mut renewals = elector.renewals();
        let histogram = Arc::clone(&self.renewal_latencies);
        tokio::spawn(async move {
            while let Some(latency) = renewals.next().await {
                histogram.lock().add(latency);
            }
        });
    }

    /// The renewal latencies so far.
    pub(crate) fn renewal_latencies(&self) -> LatencyHistogram {
        self.renewal_latencies.lock().clone()
    }

    /// The tenures that are currently valid.
    pub(crate) fn held_tenures(&self) -> Vec<OwnTenure> {
        let tenures = self.tenures.lock();
        tenures.iter().filter_map(|(candidate, lead)| OwnTenure::of(candidate, lead)).collect()
    }
}
