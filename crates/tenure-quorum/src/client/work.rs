//! Work reports and lists of jobs, which need a certain version of the cluster.

use std::{sync::atomic::Ordering, time::Duration};

use tenure_core::{
    ElectionName, Token,
    ledger::{Command, Outcome, Versions},
    work::WorkReport,
};
use tokio::time::{Instant, sleep};

use super::{Client, ClientError};
use crate::wire::{ClientRequest, ClusterView, ElectionSummary, JobQuery, Reply};

/// A new or restored cluster starts at a low version. This is how long to wait for it to raise that.
const VERSION_UPGRADE_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

impl Client {
    /// Applies [`Job::postponement`](tenure_core::work::Job::postponement) to a paused job.
    pub(super) async fn postpone_deadline(&self, election: &ElectionName) -> Option<Outcome> {
        let line = self.brief(election).await.ok()?.filter(|it| it.line.paused)?.line;
        let report = WorkReport::Update(line.work?.job?.postponement(tenure_clock::wall_time())?);
        self.report(election.clone(), Token::default(), report).await.ok()
    }

    /// Records a work report for the tenure with this token.
    ///
    /// # Errors
    /// As [`Client::write`], and [`ClientError::Refused`] if the cluster's version is too low for it.
    pub async fn report(
        &self,
        election: ElectionName,
        token: Token,
        report: WorkReport,
    ) -> Result<Outcome, ClientError> {
        if let Some(cluster) = self.cluster_below(report.min_version()).await? {
            return Err(version_error(&cluster, report.min_version()));
        }
        self.send_command(Command::Report { election, token, report }).await
    }

    /// One page of jobs, and whether any were left out. A cluster whose version is too low has none.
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

    /// Waits for the cluster to reach the `required` version, and returns its state if it does not.
    /// Check this before sending a newer kind of request: an older node closes the connection when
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
            if Instant::now() >= deadline {
                return Ok(Some(cluster));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(None)
    }
}

/// The error for a cluster whose version is too low. It is temporary if the node may be behind, or
/// if nothing keeps the cluster from raising its version.
fn version_error(cluster: &ClusterView, required: u16) -> ClientError {
    let status = &cluster.status;
    let may_rise =
        status.versions.max >= required && status.peers.iter().all(|peer| peer.reachable);
    let why = format!(
        "the cluster cannot record this until all its nodes are upgraded and running: it has \
         version {}, and needs {required}",
        status.version
    );
    if may_rise || status.leader.is_none() {
        ClientError::Unavailable { why }
    } else {
        ClientError::Refused { why }
    }
}
