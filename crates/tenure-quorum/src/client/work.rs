//! Work reports and lists of jobs, which need version 4 of the cluster.

use std::{sync::atomic::Ordering, time::Duration};

use tenure_core::{
    ElectionName, Token, View,
    ledger::{Command, Outcome, Versions},
    work::WorkReport,
};
use tokio::time::{Instant, sleep};

use super::{Client, ClientError};
use crate::wire::{ClientRequest, ClusterView, ElectionSummary, JobQuery, Reply};

/// A new cluster starts at version 1. This is how long to wait for it to raise its version.
const VERSION_UPGRADE_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

impl Client {
    /// Applies [`Job::postponement`](tenure_core::work::Job::postponement) to a paused job.
    pub(super) async fn postpone_deadline(&self, election: &ElectionName) -> Option<Outcome> {
        let line = self.brief(election).await.ok()?.filter(|it| it.line.paused)?.line;
        let report = WorkReport::Update(line.work?.job?.postponement(tenure_clock::wall_time())?);
        self.report(election.clone(), Token::default(), report).await.ok()
    }

    /// Records a work report for the tenure with this token. An older cluster gets the
    /// closest report that it understands.
    ///
    /// # Errors
    /// As [`Client::write`], and [`ClientError::Refused`] if the cluster is too old for it.
    pub async fn report(
        &self,
        election: ElectionName,
        token: Token,
        mut report: WorkReport,
    ) -> Result<Outcome, ClientError> {
        if let Some(cluster) = self.cluster_below(report.min_version()).await? {
            if cluster.status.version < Versions::WORK_REPORTS {
                return Err(version_error(&cluster, "keeps no run records"));
            }
            if matches!(report, WorkReport::ServiceFailure(_)) {
                return Err(version_error(&cluster, "records no service failures"));
            }
            report = report
                .for_version_7()
                .ok_or_else(|| version_error(&cluster, "cannot acknowledge or remove jobs"))?;
            if cluster.status.version < Versions::SCHEDULES {
                report = report
                    .for_version_5()
                    .ok_or_else(|| version_error(&cluster, "records no missed ticks"))?;
            }
            if cluster.status.version < Versions::JOB_RUNS {
                let downgraded = report.for_version_4(self.recorded_deadline(&election).await?);
                report =
                    downgraded.ok_or_else(|| version_error(&cluster, "records no backfill"))?;
            }
        }
        self.send_command(Command::Report { election, token, report }).await
    }

    async fn recorded_deadline(&self, job: &ElectionName) -> Result<Option<Duration>, ClientError> {
        let summary = self.brief(job).await?.map(|detail| detail.line);
        // The election has had a tenure, so a node that does not know it is probably behind.
        let summary = summary.filter(|summary| summary.sighting.view != View::Unknown);
        let why = format!("the node has no current record of {job}");
        let summary = summary.ok_or(ClientError::Unavailable { why })?;
        Ok(summary.work.and_then(|work| work.job?.expect_every()))
    }

    /// One page of jobs, and whether any were left out. An older cluster has none.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn jobs(&self, query: JobQuery) -> Result<(Vec<ElectionSummary>, bool), ClientError> {
        if self.cluster_below(Versions::WORK_REPORTS).await?.is_some() {
            return Ok((Vec::new(), false));
        }
        match self.ask(ClientRequest::Jobs(query)).await? {
            Reply::List { lines, more } => Ok((lines, more)),
            other => Err(ClientError::unexpected(&other)),
        }
    }

    /// Returns the cluster's state if its version is below `required`, and `None` if the version is high
    /// enough. Check this before sending a newer kind of request: an older node closes the connection when
    /// it cannot decode one, and the leases of this process depend on that connection.
    async fn cluster_below(&self, required: u16) -> Result<Option<ClusterView>, ClientError> {
        let deadline = Instant::now() + VERSION_UPGRADE_TIMEOUT;
        while self.shared.cluster_version.load(Ordering::Relaxed) < required {
            let cluster = self.cluster().await?;
            let version = cluster.status.version;
            self.shared.cluster_version.fetch_max(version, Ordering::Relaxed);
            if version >= required {
                break;
            }
            // Wait only for a cluster at the first version, which may be new and about to raise it.
            if version > Versions::FIRST.most || Instant::now() >= deadline {
                return Ok(Some(cluster));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(None)
    }
}

/// The error for a cluster whose version is too low. It is temporary if the node may be behind, or
/// if nothing keeps a new cluster from raising its version.
fn version_error(cluster: &ClusterView, limitation: &str) -> ClientError {
    let status = &cluster.status;
    let is_new = status.version == Versions::FIRST.most
        && status.speaks.most >= Versions::WORK_REPORTS
        && status.peers.iter().all(|peer| peer.reachable);
    let why = format!("the cluster {limitation} until all its nodes are upgraded and running");
    if is_new || status.leader.is_none() {
        ClientError::Unavailable { why }
    } else {
        ClientError::Refused { why }
    }
}
