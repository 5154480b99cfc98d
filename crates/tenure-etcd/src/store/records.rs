//! Records: one key for each job or service.

use tenure_core::{
    ElectionName,
    backend::{RecordKind, StoreError},
};

use super::StoreState;

impl StoreState {
    pub(super) async fn read_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.get(&self.keys.record(kind, &election)).await?.map(|stored| stored.value))
    }

    /// Replaces the record, or removes it if `record` is `None`.
    pub(super) async fn swap_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: Option<String>,
    ) -> Result<bool, StoreError> {
        let key = self.keys.record(kind, &election);
        let stored = self.get(&key).await?;
        if stored.as_ref().map(|stored| &stored.value) != expected.as_ref() {
            return Ok(false);
        }
        self.write_if_unchanged(key, stored.as_ref(), record).await
    }
}
