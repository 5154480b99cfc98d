//! Settings: small values that a leader publishes and any client can watch.

use core::time::Duration;
use tenure_core::{
    Revision,
    ledger::records::{Blob, ChangeCursor, KeyRange, Query},
};
use tenure_quorum::{
    client::{Client, ClientError},
    wire::{ClientRequest, RecordsRequest, RecordsResult, Reply},
};

use crate::{Elector, Error, storage::StoreHandle};

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The state of a setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// The setting's value, or `None` if it does not exist.
    pub value: Option<Vec<u8>>,
    /// The revision of this state. Revisions never decrease.
    pub revision: Revision,
}

impl Setting {
    /// Whether two states are equivalent. If the change history is too short, the setting is reread
    /// and may turn out to be unchanged.
    fn is_same_state(&self, other: &Self) -> bool {
        self.value == other.value && (self.value.is_none() || self.revision == other.revision)
    }
}

/// Watches one setting. A slow reader gets the latest state and skips the ones in between.
#[derive(Debug)]
pub struct SettingObserver {
    client: Client,
    keys: KeyRange,
    /// The position from which to request changes, or `None` if the setting must be read first.
    cursor: Option<ChangeCursor>,
    last_returned: Option<Setting>,
    /// Keeps the connection alive.
    elector: Elector,
}

impl Elector {
    /// Follows a setting, which [`crate::Lead::publish`] and `tenure config set` write.
    ///
    /// # Errors
    /// [`Error::NoSettings`] if the store is not a Tenure quorum.
    pub fn observe_setting(&self, name: &str) -> Result<SettingObserver, Error> {
        match self.store() {
            StoreHandle::Quorum(client) => {
                let client = client.clone();
                let keys = KeyRange::one(name);
                let cursor = None;
                let last_returned = None;
                Ok(SettingObserver { client, keys, cursor, last_returned, elector: self.clone() })
            }
            StoreHandle::Store(backend, ..) => {
                Err(Error::NoSettings { store: backend.capabilities().store.clone() })
            }
        }
    }
}

impl SettingObserver {
    /// Waits for the next change; the first call returns the current state, confirmed by a quorum.
    /// Keeps retrying while no node responds. Returns `None` once the elector is closed.
    ///
    /// # Cancel safety
    /// Safe: the next call returns a change that arrived in the meantime.
    pub async fn changed(&mut self) -> Option<Setting> {
        loop {
            let setting = match self.fetch().await {
                Ok(setting) => setting,
                Err(ClientError::Stopped) => return None,
                Err(_) => {
                    self.elector.shared().timers.sleep(RETRY_DELAY).await;
                    continue;
                }
            };
            if let Some(setting) = setting
                && !self
                    .last_returned
                    .as_ref()
                    .is_some_and(|last_returned| last_returned.is_same_state(&setting))
            {
                self.last_returned = Some(setting.clone());
                return Some(setting);
            }
        }
    }

    /// Sends one request, and returns the new state if there is one.
    async fn fetch(&mut self) -> Result<Option<Setting>, ClientError> {
        let keys = self.keys.clone();
        let request = match self.cursor {
            None => RecordsRequest::Find { query: Query::of(keys), linearizable: true },
            Some(since) => RecordsRequest::Follow { since, keys: Some(keys) },
        };
        let reply = match self.client.ask(ClientRequest::Records(request)).await? {
            Reply::Records(reply) => *reply,
            other => return Err(ClientError::unexpected(&other)),
        };
        let value = |value: &Blob| Some(value.to_vec());
        match reply.answer {
            RecordsResult::Found(found) => {
                self.cursor = Some(ChangeCursor::Number(reply.next));
                let entry = found.records.first();
                let revision = entry.map_or(reply.revision, |entry| entry.record.changed);
                let value = entry.and_then(|entry| value(&entry.record.value));
                Ok(Some(Setting { value, revision }))
            }
            RecordsResult::Changed(changed) => {
                self.cursor = Some(ChangeCursor::Number(changed.next));
                Ok(changed.changes.last().map(|change| Setting {
                    value: change.record.as_ref().and_then(|record| value(&record.value)),
                    revision: change.revision,
                }))
            }
            // The node no longer has the changes since the cursor, so read the setting again.
            _ => {
                self.cursor = None;
                Ok(None)
            }
        }
    }
}
