//! Reads whose responses may span several frames.

use tenure_core::{
    ElectionName,
    ledger::records::{ChangeCursor, KeyRange},
};

use super::{Client, ClientError};
use crate::wire::{
    ClientRequest, ClusterView, ElectionDetail, ElectionSummary, RecordsReply, RecordsRequest,
    RecordsResult, Reply,
};

/// How many times a paged read restarts because the election changed between pages.
const MAX_READ_RESTARTS: u32 = 3;

impl Client {
    /// Returns one page of the elections that match `prefix`, sorted by name and starting after
    /// `start_after`, and whether more follow.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn page(
        &self,
        prefix: &str,
        start_after: Option<ElectionName>,
    ) -> Result<(Vec<ElectionSummary>, bool), ClientError> {
        self.request_list(ClientRequest::List {
            prefix: prefix.to_owned(),
            after: start_after,
            limit: None,
        })
        .await
    }

    /// Returns up to `limit` elections, sorted by name, preferring those that most need a leader.
    /// Also returns whether others with candidates were left out.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn watched(&self, limit: u32) -> Result<(Vec<ElectionSummary>, bool), ClientError> {
        let prefix = String::new();
        let start_after = None;
        self.request_list(ClientRequest::List { prefix, after: start_after, limit: Some(limit) })
            .await
    }

    async fn request_list(
        &self,
        request: ClientRequest,
    ) -> Result<(Vec<ElectionSummary>, bool), ClientError> {
        match self.ask(request).await? {
            Reply::List { lines: summaries, more: has_more } => Ok((summaries, has_more)),
            other => Err(ClientError::unexpected(&other)),
        }
    }

    /// Returns all elections that match `prefix`, sorted by name.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn list(&self, prefix: &str) -> Result<Vec<ElectionSummary>, ClientError> {
        let mut all_summaries = Vec::new();
        let mut start_after = None;
        loop {
            let (summaries, has_more) = self.page(prefix, start_after).await?;
            let is_last = !has_more || summaries.is_empty();
            all_summaries.extend(summaries);
            if is_last {
                return Ok(all_summaries);
            }
            start_after =
                all_summaries.last().map(|summary: &ElectionSummary| summary.election.clone());
        }
    }

    /// Returns an election with its first waiting candidates, or `None` if it is unknown.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn brief(
        &self,
        election: &ElectionName,
    ) -> Result<Option<ElectionDetail>, ClientError> {
        self.detail_page(election, 0).await
    }

    /// Whether a pause keeps the election vacant. False also if the request fails.
    pub async fn is_paused(&self, election: &ElectionName) -> bool {
        // Omit the list of waiting candidates.
        let detail = self.detail_page(election, u32::MAX).await.ok().flatten();
        detail.is_some_and(|it| {
            it.line.paused && it.line.observation.view == tenure_core::View::Vacant
        })
    }

    /// Returns an election with all its candidates, or `None` if it is unknown. A long queue takes
    /// several requests. If it changes between them, the read restarts, up to a few times.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn detail(
        &self,
        election: &ElectionName,
    ) -> Result<Option<ElectionDetail>, ClientError> {
        let Some(mut detail) = self.brief(election).await? else { return Ok(None) };
        let mut restarts_left = MAX_READ_RESTARTS;
        while detail.more {
            let offset = u32::try_from(detail.waiting.len()).unwrap_or(u32::MAX);
            let next = self.detail_page(election, offset).await?;
            let is_same = |next: &ElectionDetail| {
                next.line.observation.revision == detail.line.observation.revision
            };
            match next {
                Some(next) if restarts_left == 0 || is_same(&next) => {
                    detail.more = next.more && !next.waiting.is_empty();
                    detail.waiting.extend(next.waiting);
                }
                _ => {
                    restarts_left = restarts_left.saturating_sub(1);
                    let Some(restarted) = self.brief(election).await? else { return Ok(None) };
                    detail = restarted;
                }
            }
        }
        Ok(Some(detail))
    }

    async fn detail_page(
        &self,
        election: &ElectionName,
        offset: u32,
    ) -> Result<Option<ElectionDetail>, ClientError> {
        match self.ask(ClientRequest::Detail { election: election.clone(), after: offset }).await? {
            Reply::Detail(detail) => Ok(detail.map(|detail| *detail)),
            other => Err(ClientError::unexpected(&other)),
        }
    }

    /// Fetches the remaining parts of a revision, so that record watchers see each revision whole.
    pub(super) async fn collect_parts(
        &self,
        mut reply: RecordsReply,
        keys: Option<KeyRange>,
    ) -> Result<Reply, ClientError> {
        let mut changes = Vec::new();
        let mut has_more = true;
        loop {
            let RecordsResult::Changed(changed) = &mut reply.answer else {
                // The revision was compacted in the meantime.
                return Ok(Reply::Records(Box::new(reply)));
            };
            if changed.changes.is_empty() {
                let reason =
                    String::from("failed over to a node that has not reached this revision yet");
                return Err(ClientError::Unavailable { why: reason });
            }
            changes.append(&mut changed.changes);
            if !has_more {
                changed.changes = changes;
                return Ok(Reply::Records(Box::new(reply)));
            }
            let since = ChangeCursor::Number(changed.next);
            let keys = keys.clone();
            let request = ClientRequest::Records(RecordsRequest::Follow { since, keys });
            (reply, has_more) = match self.send_request(request).await? {
                Reply::Part(part) => (*part, true),
                Reply::Records(last) => (*last, false),
                other => return Err(ClientError::unexpected(&other)),
            };
        }
    }

    /// Returns the connected node's view of the cluster.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn cluster(&self) -> Result<ClusterView, ClientError> {
        match self.ask(ClientRequest::Cluster).await? {
            Reply::Cluster(view) => Ok(*view),
            other => Err(ClientError::unexpected(&other)),
        }
    }
}
