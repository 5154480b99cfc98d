//! The election and lock API, mapped to the same elections that native candidates use.

use std::time::Duration;

use tenure_core::{
    CandidateId, ElectionName, Leader, SessionId, Token, Value, View,
    ledger::{
        Command, Outcome, Precedence, Refusal,
        records::{Entry, KeyRange, Query, leader_key},
    },
};
use tenure_quorum::{
    client::{ClientError, Watch, WatchEvent},
    clock,
    wire::{ClientRequest, RecordsRequest, RecordsResult, Reply},
};
use tokio::time::sleep;

use super::{
    by_key::LEASE_POLL_INTERVAL,
    call::ResponseStream,
    candidacy::CampaignTarget,
    keys::{key_value, lease_of, session_of, to_i64},
    lease::{random_lease_id, session_ttl},
    messages::{
        CampaignRequest, CampaignResponse, HeaderOnlyResponse, KeyValue, LeaderKey, LeaderRequest,
        LeaderResponse, LockRequest, LockResponse, ProclaimRequest, ResignRequest, UnlockRequest,
    },
    port::Port,
    status::{Code, Status},
};

/// TTL of the lease that the port grants to a caller without one. Same as in etcd.
const IMPLICIT_LEASE_TTL: Duration = Duration::from_secs(60);

impl Port {
    pub(super) async fn campaign(
        &self,
        request: CampaignRequest,
    ) -> Result<CampaignResponse, Status> {
        let leader =
            self.campaign_until_elected(&request.name, request.lease, &request.value).await?;
        Ok(CampaignResponse { header: Some(self.current_header()), leader: Some(leader) })
    }

    pub(super) async fn lock(&self, request: LockRequest) -> Result<LockResponse, Status> {
        let leader = self.campaign_until_elected(&request.name, request.lease, b"").await?;
        Ok(LockResponse { header: Some(self.current_header()), key: leader.key })
    }

    /// Waits until the lease is elected. The campaign is rolled back if the caller disconnects. A `lease` of
    /// 0 means that the caller has none, and the port grants it an *implicit* one.
    async fn campaign_until_elected(
        &self,
        name: &[u8],
        lease: i64,
        value: &[u8],
    ) -> Result<LeaderKey, Status> {
        let is_implicit_lease = lease == 0;
        let lease = if is_implicit_lease { self.grant_implicit_lease().await? } else { lease };
        let session = session_of(lease);
        let guard = self.campaign_locks.acquire(session, name).await;
        // A name or value that Tenure's elections do not allow contends through plain keys instead.
        let (Ok(election), Ok(value)) = (parse_election(name), parse_value(value)) else {
            return self.contend_by_key(name, lease, is_implicit_lease, value, guard).await;
        };
        let candidate = candidate_id(session)?;
        let mut watch = self.client.watch(vec![election.clone()], None).await?;
        let candidacy = self.candidacy_guard(
            session,
            CampaignTarget::Name(election.clone()),
            is_implicit_lease,
            guard,
        );
        let campaign = Command::Campaign {
            session,
            election: election.clone(),
            candidate: candidate.clone(),
            value: value.clone(),
            precedence: Precedence::default(),
        };
        if !matches!(self.submit(campaign.clone()).await?, Outcome::Leading { .. }) {
            tokio::select! {
                elected = self.wait_until_elected(&mut watch, session, &candidate, &campaign) => elected?,
                status = self.wait_for_lease_loss(session, is_implicit_lease) => return Err(status),
            }
        }
        if !is_implicit_lease {
            self.wait_out_margin(session).await?;
        }
        // During the wait, the lease may have expired after being elected, or an earlier call may
        // have resigned through another node.
        let key = leader_key(&election, session).to_vec();
        let (is_open, entry) =
            tokio::try_join!(self.lease_is_open(session), self.find_one(key.clone()))?;
        if !is_open {
            return Err(Status::no_lease());
        }
        let Some(Entry { record, .. }) = entry else {
            let message =
                "tenure: an earlier call with this lease resigned from the election: try again";
            return Err(Status::new(Code::Unavailable, message));
        };
        let rev = to_i64(record.created.get());
        let leader = LeaderKey { name: name.to_vec(), key, rev, lease };
        // A caller that was already the leader may have passed a new value.
        let value = value.as_str().as_bytes();
        if *record.value != *value {
            let leader = Some(leader.clone());
            let value = value.to_vec();
            self.proclaim(ProclaimRequest { leader, value }).await?;
        }
        candidacy.disarm();
        Ok(leader)
    }

    /// Waits until the lease is elected.
    async fn wait_until_elected(
        &self,
        watch: &mut Watch,
        session: SessionId,
        candidate: &CandidateId,
        campaign: &Command,
    ) -> Result<(), Status> {
        while let Some(update) = watch.next().await {
            let WatchEvent::Push(push) = update else { continue };
            match &push.observation.view {
                View::Led(leader) if leader.id == *candidate && push.holder == Some(session) => {
                    return Ok(());
                }
                // The election is vacant, so this lease is no longer queued. An earlier call with the same
                // lease may have been cancelled late on another node, and its cleanup may have withdrawn this
                // campaign. Send it again.
                View::Vacant => {
                    if matches!(self.retry_campaign(campaign).await?, Outcome::Leading { .. }) {
                        return Ok(());
                    }
                }
                _ => {}
            }
        }
        Err(Status::stopped())
    }

    /// Retries the campaign until its outcome is known.
    async fn retry_campaign(&self, campaign: &Command) -> Result<Outcome, ClientError> {
        loop {
            match self.client.command(campaign.clone()).await {
                Ok(outcome) => return Ok(outcome),
                Err(error @ ClientError::Stopped) => return Err(error),
                Err(_) => sleep(LEASE_POLL_INTERVAL).await,
            }
        }
    }

    async fn grant_implicit_lease(&self) -> Result<i64, Status> {
        let lease = random_lease_id()?;
        let ttl = session_ttl(IMPLICIT_LEASE_TTL)?;
        let session = session_of(lease);
        let sent_at = clock::moment();
        self.submit(Command::OpenSession { session, ttl, supersedes: None }).await?;
        self.record_renewal(session, ttl.get(), sent_at);
        Ok(lease)
    }

    pub(super) async fn lease_is_open(&self, session: SessionId) -> Result<bool, Status> {
        let reply =
            self.request_records(RecordsRequest::Session { session, without_keys: true }).await?;
        self.observe_revision(reply.revision);
        Ok(matches!(reply.answer, RecordsResult::Session { ttl: Some(_), .. }))
    }

    pub(super) async fn proclaim(
        &self,
        request: ProclaimRequest,
    ) -> Result<HeaderOnlyResponse, Status> {
        let leader = require_leader(request.leader)?;
        let native_election =
            parse_election(&leader.name).ok().zip(parse_value(&request.value).ok());
        // The request does not say whether its campaign was native or on plain keys (`by_key.rs`). So try the
        // native election first, and the key if the caller does not lead there. `resign` does the same.
        if let Some((election, value)) = native_election {
            let (session, token) = session_and_token(&leader);
            let proclaim = Command::Proclaim { session, election, token, value };
            match self.client.command(proclaim).await? {
                Outcome::Refused(Refusal::NotLeader { .. }) => {}
                Outcome::Refused(refusal) => return Err(refusal.into()),
                _ => return Ok(HeaderOnlyResponse { header: Some(self.current_header()) }),
            }
        }
        if self.proclaim_by_key(leader, request.value).await? {
            Ok(HeaderOnlyResponse { header: Some(self.current_header()) })
        } else {
            Err(Status::new(Code::Unknown, "election: not leader"))
        }
    }

    /// Succeeds without effect if the caller is no longer the leader.
    pub(super) async fn resign(
        &self,
        request: ResignRequest,
    ) -> Result<HeaderOnlyResponse, Status> {
        let leader = require_leader(request.leader)?;
        let (session, token) = session_and_token(&leader);
        let resigned_natively = match parse_election(&leader.name) {
            Ok(election) => {
                let resign = Command::Resign { session, election, token };
                !matches!(self.client.command(resign).await?, Outcome::Refused(_))
            }
            Err(_) => false,
        };
        if !resigned_natively {
            self.resign_by_key(leader).await?;
        }
        Ok(HeaderOnlyResponse { header: Some(self.current_header()) })
    }

    pub(super) async fn unlock(
        &self,
        request: UnlockRequest,
    ) -> Result<HeaderOnlyResponse, Status> {
        let key = super::keys::key(request.key.clone())?;
        let Some(entry) = self.find_one(key.to_vec()).await? else {
            return Ok(HeaderOnlyResponse { header: Some(self.current_header()) });
        };
        let name_len = request.key.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
        let leader = LeaderKey {
            name: request.key[..name_len].to_vec(),
            key: request.key,
            rev: to_i64(entry.record.created.get()),
            lease: lease_of(entry.record.session),
        };
        self.resign(ResignRequest { leader: Some(leader) }).await
    }

    pub(super) async fn find_one(&self, key: Vec<u8>) -> Result<Option<Entry>, Status> {
        let query = Query::of(KeyRange::one(key));
        let reply =
            self.request_records(RecordsRequest::Find { query, linearizable: true }).await?;
        match reply.answer {
            RecordsResult::Found(found) => Ok(found.records.into_iter().next()),
            _ => Ok(None),
        }
    }

    pub(super) async fn leader(&self, request: LeaderRequest) -> Result<LeaderResponse, Status> {
        let Ok(election) = parse_election(&request.name) else {
            return self.leader_by_key(&request.name).await;
        };
        self.client.ask(ClientRequest::Confirm).await?;
        let view = match self.client.ask(ClientRequest::View { election: election.clone() }).await?
        {
            Reply::View(observation) => observation.view,
            _ => View::Unknown,
        };
        match view {
            View::Led(leader) => {
                let kv = self.leader_kv(&election, &leader).await?;
                Ok(LeaderResponse { header: Some(self.current_header()), kv: Some(kv) })
            }
            View::Vacant => Err(Status::new(Code::Unknown, "election: no leader")),
            View::Unknown => Err(Status::no_leader()),
        }
    }

    /// The leader as a key-value pair: its record if it holds an etcd lease, or a synthesized one
    /// for a native candidate.
    async fn leader_kv(
        &self,
        election: &ElectionName,
        leader: &Leader,
    ) -> Result<KeyValue, Status> {
        let key = format!("{election}/{}", leader.id).into_bytes();
        let found = self.find_one(key.clone()).await?;
        let found = found.filter(|entry| entry.record.leads || entry.record.session.is_some());
        let revision = to_i64(leader.token.get());
        Ok(found.map(key_value).unwrap_or_else(|| KeyValue {
            key,
            value: leader.value.as_str().as_bytes().to_vec(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            lease: 0,
        }))
    }

    /// Streams the current leader and every change until the caller disconnects.
    pub(super) async fn observe(
        &self,
        request: LeaderRequest,
        responses: &ResponseStream,
    ) -> Result<(), Status> {
        let Ok(election) = parse_election(&request.name) else {
            return self.observe_by_key(&request.name, responses).await;
        };
        let mut watch = self.client.watch(vec![election.clone()], None).await?;
        let mut last_sent = None;
        while let Some(update) = watch.next().await {
            let WatchEvent::Push(push) = update else { continue };
            let View::Led(leader) = &push.observation.view else { continue };
            let current = Some((leader.token, leader.value.clone()));
            if std::mem::replace(&mut last_sent, current.clone()) == current {
                continue;
            }
            let kv = Some(self.leader_kv(&election, leader).await?);
            let response = LeaderResponse { header: Some(self.current_header()), kv };
            responses.send(&response).await;
        }
        Err(Status::stopped())
    }
}

fn parse_election(name: &[u8]) -> Result<ElectionName, Status> {
    let name = String::from_utf8_lossy(name).into_owned();
    ElectionName::new(name).map_err(|error| Status::invalid(format!("tenure: {error}")))
}

fn parse_value(value: &[u8]) -> Result<Value, Status> {
    let invalid = |reason: String| Status::invalid(format!("tenure: the leader's value: {reason}"));
    let text = str::from_utf8(value).map_err(|error| invalid(error.to_string()))?;
    Value::new(text).map_err(|error| invalid(error.to_string()))
}

/// The candidate id of a lease is its id in hex, as in the key that etcd would create.
fn candidate_id(session: SessionId) -> Result<CandidateId, Status> {
    let name = format!("{:x}", session.process.get());
    CandidateId::new(name).map_err(|error| Status::invalid(error.to_string()))
}

fn require_leader(leader: Option<LeaderKey>) -> Result<LeaderKey, Status> {
    leader.ok_or_else(|| Status::invalid("\"leader\" field must be provided"))
}

fn session_and_token(leader: &LeaderKey) -> (SessionId, Token) {
    (session_of(leader.lease), Token::new(u64::try_from(leader.rev).unwrap_or(0)))
}
