//! Stores the last slot (the name or period for which a job ran) in one persistent node per
//! election.

use tenure_core::{
    ElectionName,
    backend::{Slot, StoreError},
};
use zookeeper_client::{Acls, Client, CreateMode, Error};

use crate::{ensemble::with_retries, records::get, store::ZooKeeper};

/// Maximum attempts to update a node that is being modified concurrently.
const MAX_CAS_ATTEMPTS: usize = 16;

impl ZooKeeper {
    /// Implements [`tenure_core::backend::Backend::take`]: records `slot` unless an equal or later
    /// slot is recorded, and returns the recorded slot.
    pub(crate) async fn take_slot(&self, slot: Slot) -> Result<Slot, StoreError> {
        let client = self.ensemble.shared_client().await?;
        let recorded = with_retries!(self.ensemble, None, self.try_take_slot(&client, &slot))?;
        recorded.ok_or_else(|| StoreError::Refused {
            why: format!(
                "{} does not contain a valid slot, or keeps changing",
                self.paths.slot(&slot.election)
            ),
        })
    }

    pub(crate) async fn read_slot(
        &self,
        election: ElectionName,
    ) -> Result<Option<Slot>, StoreError> {
        let client = self.ensemble.shared_client().await?;
        let path = self.paths.slot(&election);
        let stored = with_retries!(self.ensemble, None, get(&client, &path))?;
        let Some((bytes, _)) = stored else { return Ok(None) };
        match Slot::from_text(&election, &String::from_utf8_lossy(&bytes)) {
            None => {
                Err(StoreError::Refused { why: format!("{path} does not contain a valid slot") })
            }
            slot => Ok(slot.filter(Slot::is_claimed)),
        }
    }

    /// Returns `None` if the stored slot is invalid, or if every attempt lost a race.
    async fn try_take_slot(&self, client: &Client, slot: &Slot) -> Result<Option<Slot>, Error> {
        let path = self.paths.slot(&slot.election);
        let acl = self.new_node_acl(client).await?;
        let options = CreateMode::Persistent.with_acls(Acls::new(&acl));
        for _ in 0..MAX_CAS_ATTEMPTS {
            // A follower may be behind, so let it catch up before the read.
            client.sync(&path).await?;
            let write_result = match client.get_data(&path).await {
                Ok((bytes, stat)) => {
                    let text = String::from_utf8_lossy(&bytes);
                    let Some(previous) = Slot::from_text(&slot.election, &text) else {
                        return Ok(None);
                    };
                    let updated = slot.clone().after(Some(previous.clone()));
                    if updated == previous {
                        return Ok(Some(updated));
                    }
                    let text = updated.to_text();
                    client.set_data(&path, text.as_bytes(), Some(stat.version)).await.map(drop)
                }
                Err(Error::NoNode) => {
                    match client.create(&self.paths.slots(), &[], &options).await {
                        Ok(_) | Err(Error::NodeExists) => {}
                        Err(error) => return Err(error),
                    }
                    client.create(&path, slot.to_text().as_bytes(), &options).await.map(drop)
                }
                Err(error) => Err(error),
            };
            match write_result {
                Ok(()) => return Ok(Some(slot.clone())),
                // Lost a race, possibly against our own earlier attempt.
                Err(Error::BadVersion | Error::NodeExists | Error::NoNode) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}
