//! `--preempt`: a waiting candidate replaces a leader of lower priority.

use std::time::Duration;

use tenure::Elector;
use tenure_core::{
    CandidateId, ElectionName, Token,
    ledger::{Command, EndReason, Outcome, Refusal},
};
use tenure_quorum::client::Client;
use tenure_replica::WriteRequest;
use tokio::task::JoinHandle;

/// Retry delay if the request failed, or the candidate is not queued yet.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Sends one preempt request per observed leader. The quorum compares the priorities.
///
/// If an operator moved the leadership away from this candidate, it leaves its successor alone. The exception
/// is `evict --ban`, which lasts only as long as the ban. `was_refused` means that such a ban has ended.
/// Any other candidate with a higher priority still preempts the successor.
pub(crate) async fn preempt(
    elector: Elector,
    election: ElectionName,
    candidate: CandidateId,
    was_refused: bool,
) {
    let Some(client) = elector.client() else { return };
    let Ok(mut observer) = elector.observe(election.as_str()).await else { return };
    let mut preempted_token: Option<Token> = None;
    while let Some(observation) = observer.changed().await {
        let Some(leader) = observation.view.leader() else { continue };
        if leader.id == candidate || preempted_token == Some(leader.token) {
            continue;
        }
        preempted_token = Some(leader.token);
        match own_end_before_leader(client, &election, &candidate).await {
            Some(EndReason::Evicted) if was_refused => {}
            Some(EndReason::Transferred | EndReason::Evicted) => {
                tracing::warn!(
                    "not preempting {}, which an operator made the leader (to override: tenure transfer \
                     {election} --to {candidate})",
                    leader.id
                );
                continue;
            }
            _ => {}
        }
        loop {
            let command =
                Command::Preempt { election: election.clone(), candidate: candidate.clone() };
            match client.write(WriteRequest::Command(command)).await {
                Ok(Outcome::Refused(Refusal::NoSuchCandidate { .. })) | Err(_) => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Ok(_) => break,
            }
        }
    }
}

/// How this candidate's tenure ended, if it was the last one before the current leader's.
async fn own_end_before_leader(
    client: &Client,
    election: &ElectionName,
    candidate: &CandidateId,
) -> Option<EndReason> {
    loop {
        if let Ok(detail) = client.brief(election).await {
            let previous = detail?.history.pop()?;
            return (previous.candidate == *candidate).then_some(previous.reason);
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Aborts the task when dropped.
pub(crate) struct AbortOnDrop(pub(crate) JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
