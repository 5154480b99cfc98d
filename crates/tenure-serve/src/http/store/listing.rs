//! Lists elections. There are three lists, because a complete one can be slow on an external store, which
//! keeps the name of every lock that was ever used.
//!
//! | method | for | content | names that are idle |
//! |---|---|---|---|
//! | `assess_page` | `/v1/elections` | leaders, work and verdicts | those of the requested page |
//! | `list_work` | metrics and the dashboard, on an external store | the same | listed if few, otherwise only counted |
//! | `page_for_streams` | event streams | only leaders | left out if there are very many |
//!
//! A quorum returns a list in pages. An external store returns it whole, as one page.

use tenure::{Elector, Error};
use tenure_core::{ElectionName, backend::StoreError};
use tenure_quorum::{clock, wire::ElectionSummary};

use super::{
    overview::with_list_timeout,
    reader::{StoreClient, StoreReader},
};
use crate::{
    health::{self, Assessment, lease_only_summary},
    http::wire::Problem,
};

/// Elections sorted by name, and whether more follow.
pub(crate) type Page<T> = (Vec<T>, bool);

impl StoreReader {
    /// The elections with this prefix, starting after `after`, each with its work and a verdict.
    ///
    /// With a `limit`, the caller must cut the list there: beyond it, the list may lack idle names.
    pub(crate) async fn assess_page(
        &self,
        prefix: &str,
        after: Option<ElectionName>,
        limit: Option<usize>,
    ) -> Result<Page<Assessment>, Problem> {
        // An external store keeps the work apart from the leases. If listing the work fails,
        // this falls back on the leases alone. A timeout is returned by the `?` instead.
        if let StoreClient::External(elector, _) = self.client()?
            && let Ok(list) = with_list_timeout(list(elector, prefix, after.clone(), limit)).await?
        {
            let mut list = group_complete_list(list);
            list.retain(|entry| Some(entry.name()) > after.as_ref());
            return Ok((list, false));
        }
        let is_first_page = after.is_none();
        let (page, has_more) = self.page(prefix, after).await?;
        let is_complete = is_first_page && !has_more;
        Ok((health::assess(page, is_complete, clock::wall_time()), has_more))
    }

    /// The services, jobs and locks of an external store, and the number of idle names that it omits.
    pub(crate) async fn list_work(
        &self,
        elector: &Elector,
    ) -> Result<(Vec<Assessment>, usize), Problem> {
        let overview = self.overview.read(elector, "").await?;
        Ok((group_complete_list(overview.list), overview.omitted))
    }

    /// The leaders of all elections, starting after `after`.
    pub(crate) async fn page_for_streams(
        &self,
        after: Option<ElectionName>,
    ) -> Result<Page<ElectionSummary>, Problem> {
        if let Some(elector) = self.elector_with_controls()
            && self.overview.has_too_many_to_stream(elector).await
        {
            let list = self.overview.read(elector, "").await?.list.into_iter();
            let leaders =
                list.map(|it| lease_only_summary(it.summary.election, it.summary.observation));
            return Ok((leaders.collect(), false));
        }
        self.page("", after).await
    }

    /// The plain list of the quorum or store. That of an external store has only the leases.
    async fn page(
        &self,
        prefix: &str,
        after: Option<ElectionName>,
    ) -> Result<Page<ElectionSummary>, Problem> {
        let (elector, own_elections) = match self.client()? {
            StoreClient::Quorum(client) => return Ok(client.page(prefix, after).await?),
            StoreClient::External(elector, own_elections) => (elector, own_elections),
        };
        let mut elections = Vec::new();
        match with_list_timeout(elector.elections(prefix)).await? {
            Ok(listed) => elections = listed,
            // The store cannot list its elections, or this user may not. This process knows its own.
            Err(Error::List(StoreError::Refused { .. })) => {
                for name in own_elections.iter().filter(|name| name.as_str().starts_with(prefix)) {
                    elections.push((name.clone(), self.view(name).await?));
                }
            }
            Err(error) => return Err(Problem::no_quorum(error)),
        }
        elections.retain(|(name, _)| Some(name) > after.as_ref());
        let page = elections.into_iter().map(|(name, seen)| lease_only_summary(name, seen));
        Ok((page.collect(), false))
    }
}

async fn list(
    elector: &Elector,
    prefix: &str,
    after: Option<ElectionName>,
    limit: Option<usize>,
) -> Result<Vec<Assessment>, Error> {
    match limit {
        // One more shows the caller that another page follows.
        Some(limit) => health::store::page(elector, prefix, after, limit + 1).await,
        None => health::store::list(elector, prefix).await,
    }
}

/// Gives each service with partitions one entry. The list is complete, so a partition that it lacks has no
/// leader.
fn group_complete_list(list: Vec<Assessment>) -> Vec<Assessment> {
    health::group(list, true)
}
