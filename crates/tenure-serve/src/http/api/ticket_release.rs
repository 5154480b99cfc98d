//! A release with a ticket. It must work even after the candidate's port has died, so any port serves it.
//!
//! A success means that the quorum has the release, and has recorded or refused the run's result. The client
//! repeats its request until it gets one. So each step here first looks whether it has been done already.

use tenure::{Error, Loss, internal::Ticket};
use tenure_core::{ElectionName, Token, WallTime, ledger::Outcome, work::Run};
use tenure_quorum::{
    client::{Client, ClientError},
    wire::{ClientRequest, ElectionDetail, Reply},
};
use tokio::time::Instant;

use super::{runs::has_result, state::ServerState};
use crate::http::{
    candidate::{
        CandidateError, CandidateKey, StartPriority, WITHDRAW_TIMEOUT,
        run_result::{FIRST_ATTEMPT, JobOptions, ReportedResult, find_run, granted_at},
    },
    store::STORE_TIMEOUT,
    wire::Problem,
};

pub(super) struct TicketRelease<'a> {
    pub(super) key: &'a CandidateKey,
    pub(super) ticket: Ticket,
    /// The request names this port, so its client still has its connection here.
    pub(super) is_connected_here: bool,
    pub(super) result: Option<ReportedResult>,
    pub(super) options: JobOptions,
    /// The run's slot, in case the store has no record of its start.
    pub(super) slot: &'a str,
    pub(super) ended_at: WallTime,
}

impl TicketRelease<'_> {
    pub(super) async fn run(&self, state: &ServerState) -> Result<(), CandidateError> {
        let client = state.store.reader.quorum()?;
        self.release_local_candidate(state).await?;
        // An election that the quorum does not know has no tenure to release.
        let Some(detail) = self.read_election(client).await? else { return Ok(()) };
        if let Some(result) = self.result {
            self.record_result(client, &detail, result).await?;
        }
        if !has_ended(&detail, self.ticket.token) {
            resume_and_resign(state, self.key, self.ticket).await?;
        }
        Ok(())
    }

    /// If the candidate is at this port, lets its task do the work, and waits until that has left.
    async fn release_local_candidate(&self, state: &ServerState) -> Result<(), CandidateError> {
        let Ok(registration) = state.candidates.registry.find(self.key) else { return Ok(()) };
        match registration.release(Some(self.ticket.token), self.result) {
            Ok(()) => registration.wait_until_left().await,
            // The client's own candidate has lost that tenure, and has been elected again or still waits. The
            // client must not believe that it has left, so it gets the error.
            Err(error) if self.is_connected_here => return Err(error),
            // The candidate here is a later one with the same id, which this release does not concern.
            Err(_) => {}
        }
        Ok(())
    }

    /// This node may lag. If it shows that the tenure has ended, that is final. Otherwise this reads again,
    /// after the node has caught up with the quorum.
    async fn read_election(&self, client: &Client) -> Result<Option<ElectionDetail>, Problem> {
        match client.brief(&self.key.election).await? {
            Some(detail) if has_ended(&detail, self.ticket.token) => Ok(Some(detail)),
            _ => read_confirmed(client, &self.key.election).await,
        }
    }

    /// Records the result, unless the quorum has it already or the election is only a lock.
    async fn record_result(
        &self,
        client: &Client,
        detail: &ElectionDetail,
        result: ReportedResult,
    ) -> Result<(), Problem> {
        let (CandidateKey { election, id }, token) = (self.key, self.ticket.token);
        let job = detail.line.work.as_ref().and_then(|work| work.job.as_ref());
        let is_lock = job.is_none() && !self.options.creates_job;
        if is_lock || has_result(detail, token) {
            return Ok(());
        }
        let run = job.and_then(|job| find_run(job, token)).cloned().unwrap_or_else(|| {
            let started_at = granted_at(detail, token).unwrap_or(self.ended_at);
            Run::start(self.slot, FIRST_ATTEMPT, id.as_str(), token, started_at)
        });
        let report = self.options.end_report(run, result, self.ended_at);
        match client.report(election.clone(), token, report).await {
            // A record that the store refuses must not keep the election held.
            Ok(Outcome::Refused(_)) | Err(ClientError::Refused { .. }) => {
                tracing::warn!(%election, "the store rejected the result of a run");
                Ok(())
            }
            Ok(_) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Only the holder of a session may release its tenure, so this port takes the session over.
async fn resume_and_resign(
    state: &ServerState,
    CandidateKey { election, id }: &CandidateKey,
    ticket: Ticket,
) -> Result<(), CandidateError> {
    let deadline = Instant::now() + STORE_TIMEOUT;
    let _permit = state.candidates.admission.start_permit(StartPriority::Leader, deadline).await?;
    let (elector, _claim) = state.store.elector(election, ticket.ttl, Some(ticket)).await?;
    let resigned = async {
        let mut campaign = elector.campaign(election.as_str(), id.as_str()).start()?;
        campaign.elected().await?.resign();
        campaign.withdraw(WITHDRAW_TIMEOUT).await;
        Ok(())
    };
    match resigned.await {
        // The quorum says that the tenure is over. An expiry only says that it has not responded.
        Err(Error::Lost(lost)) if lost.loss != Loss::Expired => return Ok(()),
        Err(error) => return Err(error.into()),
        Ok(()) => {}
    }
    match read_confirmed(state.store.reader.quorum()?, election).await? {
        // The release has not arrived in time. This error makes the client retry.
        Some(detail) if !has_ended(&detail, ticket.token) => Err(CandidateError::StoreTimedOut),
        _ => Ok(()),
    }
}

/// A node reads its own ledger, which may lag. So this first has it catch up with the quorum.
async fn read_confirmed(
    client: &Client,
    election: &ElectionName,
) -> Result<Option<ElectionDetail>, Problem> {
    match client.ask(ClientRequest::Confirm).await? {
        reply @ Reply::Unavailable { .. } => Err(Problem::unexpected(&reply)),
        _ => Ok(client.brief(election).await?),
    }
}

/// The history has only tenures that have ended. It is short, so this one may have dropped out of it. But
/// tokens only rise, so any later tenure in it also shows that this one has ended.
fn has_ended(detail: &ElectionDetail, token: Token) -> bool {
    detail.history.iter().any(|past| past.token >= token)
}
