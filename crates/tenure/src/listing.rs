//! Lists elections, and reads the last slot (such as a schedule tick) for which a job ran.

use std::sync::Arc;

use tenure_core::{
    ElectionName, Observation,
    backend::{Backend, Slot},
};

use crate::{
    Elector, Error,
    storage::{StoreHandle, views::read_views},
};

impl Elector {
    /// Returns the last slot taken in this election. Leadership is not required, so a caller can
    /// skip contending if the work is already done. Returns `None` if there is no slot, or the
    /// store does not expose it.
    ///
    /// # Errors
    /// [`Error::Name`] for an invalid name; [`Error::Slot`] or [`Error::Client`] if the store does
    /// not respond.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn slot(&self, election: &str) -> Result<Option<Slot>, Error> {
        let election = ElectionName::new(election)?;
        match self.store() {
            #[cfg(has = "client")]
            StoreHandle::Quorum(client) => {
                let recorded = client.brief(&election).await?.and_then(|detail| detail.slot);
                Ok(recorded.map(|(name, token)| Slot { election, name, token }))
            }
            StoreHandle::Store(backend, ..) => {
                let backend = Arc::clone(backend);
                self.run_on_worker(async move { backend.slot(election).await.map_err(Error::Slot) })
                    .await
            }
        }
    }

    /// Lists the elections with this name prefix and their current state, sorted by name. Includes
    /// vacant elections. An empty prefix lists all.
    ///
    /// Every supplied store supports this. An application's own store may refuse.
    ///
    /// # Errors
    /// [`Error::List`] if the store cannot list its elections or does not respond;
    /// [`Error::Client`] if no node responds.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn elections(&self, prefix: &str) -> Result<Vec<(ElectionName, Observation)>, Error> {
        match self.store() {
            #[cfg(has = "client")]
            StoreHandle::Quorum(client) => {
                let elections = client.list(prefix).await?.into_iter();
                Ok(elections.map(|summary| (summary.election, summary.observation)).collect())
            }
            StoreHandle::Store(backend, ..) => {
                self.run_on_worker(list_from_store(Arc::clone(backend), prefix.to_owned())).await
            }
        }
    }
}

async fn list_from_store(
    backend: Arc<dyn Backend>,
    prefix: String,
) -> Result<Vec<(ElectionName, Observation)>, Error> {
    let names = backend.list(prefix).await.map_err(Error::List)?;
    read_views(&*backend, names).await.map_err(Error::List)
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;

    #[tokio::test]
    async fn file_store_lists_led_and_vacant_elections() {
        let dir = tempfile::tempdir().unwrap();
        let url = format!("file://{}", dir.path().display());
        let minute = Duration::from_secs(60);
        let builder = || Elector::builder().ttl(minute).timeout(minute);
        let elector = builder().connect(&url).await.unwrap();
        let mut campaign = elector.campaign("jobs/a:1", "me").start().unwrap();
        let leadership = campaign.elected().await.unwrap();
        let leaders = |listed: &[(ElectionName, Observation)]| {
            let leader_of = |(name, listed): &(ElectionName, Observation)| {
                (name.to_string(), listed.view.leader().map(|leader| leader.id.to_string()))
            };
            listed.iter().map(leader_of).collect::<Vec<_>>()
        };
        let reader = builder().only_looks(true).connect(&url).await.unwrap();
        let name = String::from("jobs/a:1");
        let listed = reader.elections("jobs/").await.unwrap();
        assert_eq!(leaders(&listed), [(name.clone(), Some(String::from("me")))]);
        assert!(reader.elections("other/").await.unwrap().is_empty());
        assert_eq!(reader.slot("jobs/a:1").await.unwrap(), None);
        assert_eq!(leadership.take("v1").await.unwrap(), crate::SlotOutcome::Ours);
        let slot = reader.slot("jobs/a:1").await.unwrap().unwrap();
        assert_eq!((slot.name.as_str(), slot.token), ("v1", leadership.token()));
        leadership.resign();
        let _ = campaign.elected().await;
        assert_eq!(leaders(&reader.elections("").await.unwrap()), [(name, None)]);
    }
}
