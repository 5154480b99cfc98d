//! Settings: small values that a leader publishes and everybody may follow.

use core::time::Duration;
use tenure_core::{
    Revision,
    ledger::records::{Blob, Keys, Query, Since},
};
use tenure_quorum::{
    client::{Client, ClientError},
    wire::{AboutRecords, Question, RecordsAnswer, Reply},
};

use crate::{Elector, Error, keeper::Destination};

/// Pause after a question that no node could answer.
const AGAIN: Duration = Duration::from_millis(100);

/// What a setting says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// The setting's value; none when there is no such setting.
    pub value: Option<Vec<u8>>,
    /// The change that it is of. A later one never has a lower number.
    pub revision: Revision,
}

impl Setting {
    /// A setting that was read anew, because it was too late for changes, may not have changed.
    fn is_same(&self, other: &Self) -> bool {
        self.value == other.value && (self.value.is_none() || self.revision == other.revision)
    }
}

/// What one setting says, as it changes. A slow reader gets the latest state, not every one in
/// between.
#[derive(Debug)]
pub struct SettingObserver {
    client: Client,
    keys: Keys,
    /// From where on to ask for changes; none when it must be read first.
    since: Option<Since>,
    told: Option<Setting>,
    /// The connection ends with the last handle of it.
    elector: Elector,
}

impl Elector {
    /// Follows a setting, which [`crate::Lead::publish`] and `tenure config set` write.
    ///
    /// # Errors
    /// [`Error::NoSettings`] when the store is no quorum of Tenure nodes.
    pub fn observe_setting(&self, name: &str) -> Result<SettingObserver, Error> {
        match self.reached() {
            Destination::Quorum(client) => {
                let (client, keys) = (client.clone(), Keys::one(name));
                let (since, told) = (None, None);
                Ok(SettingObserver { client, keys, since, told, elector: self.clone() })
            }
            Destination::Store(backend, ..) => {
                Err(Error::NoSettings { store: backend.capabilities().store.clone() })
            }
        }
    }
}

impl SettingObserver {
    /// Waits for the next change; the first call gives what it says now, confirmed by a quorum.
    /// While no node answers, it waits. None when the elector was closed.
    ///
    /// # Cancel safety
    /// Safe: a change that arrives meanwhile is given by the next call.
    pub async fn changed(&mut self) -> Option<Setting> {
        loop {
            let setting = match self.ask().await {
                Ok(setting) => setting,
                Err(ClientError::Stopped) => return None,
                Err(_) => {
                    self.elector.shared().timers.sleep(AGAIN).await;
                    continue;
                }
            };
            if let Some(setting) = setting
                && !self.told.as_ref().is_some_and(|told| told.is_same(&setting))
            {
                self.told = Some(setting.clone());
                return Some(setting);
            }
        }
    }

    /// One question: what has changed, if anything has by the time of the answer.
    async fn ask(&mut self) -> Result<Option<Setting>, ClientError> {
        let keys = self.keys.clone();
        let about = match self.since {
            None => AboutRecords::Find { query: Query::of(keys), present: true },
            Some(since) => AboutRecords::Follow { since, keys: Some(keys) },
        };
        let reply = match self.client.ask(Question::Records(about)).await? {
            Reply::Records(reply) => *reply,
            other => return Err(ClientError::unexpected(&other)),
        };
        let value = |value: &Blob| Some(value.to_vec());
        match reply.answer {
            RecordsAnswer::Found(found) => {
                self.since = Some(Since::Number(reply.next));
                let entry = found.records.first();
                let revision = entry.map_or(reply.revision, |entry| entry.record.changed);
                let value = entry.and_then(|entry| value(&entry.record.value));
                Ok(Some(Setting { value, revision }))
            }
            RecordsAnswer::Changed(changed) => {
                self.since = Some(Since::Number(changed.next));
                Ok(changed.changes.last().map(|change| Setting {
                    value: change.record.as_ref().and_then(|record| value(&record.value)),
                    revision: change.revision,
                }))
            }
            _ => {
                self.since = None;
                Ok(None)
            }
        }
    }
}
