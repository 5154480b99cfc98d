//! Cleanup after a caller that disconnects during a campaign.

use tenure_core::{
    ElectionName, Revision, SessionId, Token,
    ledger::{
        Command, Outcome, Refusal, SessionEnd,
        records::{Blob, Condition, KeyRange, Operation, Property, Relation, Transaction},
    },
};
use tenure_quorum::client::Client;
use tenure_replica::WriteRequest;
use tokio::runtime::Handle;

use super::{campaign_lock::CampaignGuard, port::Port};

/// What a campaign competes for: a native election or a key.
#[derive(Debug, Clone)]
pub(super) enum CampaignTarget {
    Name(ElectionName),
    Key(Blob),
}

/// Rolls the campaign back on drop unless disarmed, because the caller may disconnect at any time.
pub(super) struct CandidacyGuard(Option<PendingCampaign>);

struct PendingCampaign {
    client: Client,
    session: SessionId,
    target: CampaignTarget,
    /// The lease was granted only for this campaign.
    is_implicit_lease: bool,
    /// The latest revision when the campaign started. An older tenure is not rolled back, because
    /// an earlier call has already reported it to the caller.
    start_revision: Revision,
    guard: CampaignGuard,
}

impl Port {
    pub(super) fn candidacy_guard(
        &self,
        session: SessionId,
        target: CampaignTarget,
        is_implicit_lease: bool,
        guard: CampaignGuard,
    ) -> CandidacyGuard {
        let client = self.client.clone();
        let start_revision = self.latest_revision();
        CandidacyGuard(Some(PendingCampaign {
            client,
            session,
            target,
            is_implicit_lease,
            start_revision,
            guard,
        }))
    }
}

impl CandidacyGuard {
    /// Cancels the rollback. Call this just before responding that the campaign has won.
    pub(super) fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for CandidacyGuard {
    fn drop(&mut self) {
        if let Some(pending) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(pending.roll_back());
        }
    }
}

impl PendingCampaign {
    async fn roll_back(self) {
        let Self { client, session, target, is_implicit_lease, start_revision, guard } = self;
        // Best effort: whatever fails here is cleaned up when the lease ends.
        let submit = async |command| client.write(WriteRequest::Command(command)).await;
        match target {
            _ if is_implicit_lease => {
                let reason = SessionEnd::Closed;
                let _ = submit(Command::CloseSession { session, reason }).await;
            }
            CampaignTarget::Key(key) => {
                let keys = KeyRange::one(key);
                let property = Property::Created(start_revision);
                let relation = Relation::Greater;
                let conditions = vec![Condition::Record {
                    keys: keys.clone(),
                    target: property,
                    result: relation,
                }];
                let then = vec![Operation::Delete { keys, prev_kv: false }];
                let delete = Transaction { conditions, then, otherwise: Vec::new() };
                let _ = submit(Command::Transact(delete)).await;
            }
            CampaignTarget::Name(election) => {
                // The candidate may have been elected without the caller knowing.
                let withdraw = Command::Withdraw { session, election: election.clone() };
                if let Ok(Outcome::Refused(Refusal::Leads { token, .. })) = submit(withdraw).await
                    && token > Token::from(start_revision)
                {
                    let _ = submit(Command::Resign { session, election, token }).await;
                }
            }
        }
        drop(guard);
    }
}
