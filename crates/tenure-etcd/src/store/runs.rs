//! Run records: one key for each job.

use tenure_core::{ElectionName, backend::StoreError};

use super::StoreState;

impl StoreState {
    pub(super) async fn run_record(
        &self,
        election: &ElectionName,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.get(&self.keys.runs(election)).await?.map(|stored| stored.value))
    }

    /// Replaces the record, or removes it if `record` is `None`.
    pub(super) async fn replace_run_record(
        &self,
        election: &ElectionName,
        expected: Option<Vec<u8>>,
        record: Option<String>,
    ) -> Result<bool, StoreError> {
        let key = self.keys.runs(election);
        let stored = self.get(&key).await?;
        if stored.as_ref().map(|stored| &stored.value) != expected.as_ref() {
            return Ok(false);
        }
        self.write_if_unchanged(key, stored.as_ref(), record).await
    }
}
