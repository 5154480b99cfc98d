//! The HTTP ports of an instance with `--partitions`.
//!
//! The holders have the leases, so these ports report what the store shows of them.

use tenure::Elector;
use tenure_command::{
    error::CliResult,
    web::{self, ServerSetup},
};
use tenure_core::{CandidateId, ElectionName, View, partitions::partition_name};
use tenure_serve::http::Leads;

use crate::{
    http::{self, SharedStatus},
    settings::Settings,
    store::{SharedLease, preempt::AbortOnDrop},
};

/// The state that the ports serve.
#[derive(Clone)]
pub(super) struct Probes {
    status: SharedStatus,
    leads: Leads,
}

impl Probes {
    /// Starts serving. Returns `None` if no port is configured.
    pub(super) fn start(
        settings: &Settings,
        id: &CandidateId,
        partitions: u32,
    ) -> CliResult<Option<Self>> {
        let monitoring = &settings.options.monitoring;
        let listener = monitoring.listen.as_ref().map(http::bind).transpose()?;
        let server = monitoring.web.bind()?;
        if listener.is_none() && !server.is_open() {
            return Ok(None);
        }
        let election = &settings.election;
        let status = SharedStatus::new(election.clone(), id.clone(), SharedLease::default());
        status.lock().partitions = Some([].into());
        if let Some(listener) = listener {
            http::start(listener, status.clone());
        }
        let leads = Leads::default();
        if let Some(reach) = settings.store.store_access(None).filter(|_| server.is_open()) {
            let names = (0..partitions).filter_map(|it| partition_name(election.as_str(), it).ok());
            let contends = names.map(|name| (name, id.to_string())).collect();
            let drift = settings.budget.drift;
            web::serve(server, ServerSetup { reach, drift, leads: leads.clone(), contends })?;
        }
        Ok(Some(Self { status, leads }))
    }

    /// Reports this instance as ready for as long as the store knows who leads `election`.
    pub(super) async fn follow_store(self, elector: Elector, election: ElectionName) {
        let Ok(mut observer) = elector.observe(election.as_str()).await else { return };
        self.status.lock().is_campaigning = true;
        while let Some(observation) = observer.changed().await {
            self.status.lock().connected = observation.view != View::Unknown;
        }
    }

    /// Reports whether this instance leads a partition, until the result is dropped.
    pub(super) fn follow(
        &self,
        elector: Elector,
        partition: u32,
        election: ElectionName,
    ) -> AbortOnDrop {
        let report = PartitionReport { probes: self.clone(), partition, election };
        let id = self.status.lock().id.clone();
        AbortOnDrop(tokio::spawn(async move {
            let Ok(mut observer) = elector.observe(report.election.as_str()).await else { return };
            while let Some(observation) = observer.changed().await {
                report.set(observation.view.leader().is_some_and(|leader| leader.id == id));
            }
        }))
    }
}

struct PartitionReport {
    probes: Probes,
    partition: u32,
    election: ElectionName,
}

impl PartitionReport {
    fn set(&self, is_led: bool) {
        self.probes.leads.set_delegated(&self.election, is_led);
        let mut status = self.probes.status.lock();
        let led = status.partitions.get_or_insert_default();
        _ = if is_led { led.insert(self.partition) } else { led.remove(&self.partition) };
    }
}

impl Drop for PartitionReport {
    fn drop(&mut self) {
        self.set(false);
    }
}
