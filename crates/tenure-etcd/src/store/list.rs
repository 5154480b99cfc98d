//! Lists elections and records, page by page.

use std::collections::BTreeSet;

use tenure_core::{
    ElectionName,
    backend::{RecordKind, RunRecords, StoreError},
};
use tenure_etcd_api::{KeyValue, RangeRequest};

use super::{StoreState, unexpected_response};

/// Maximum keys per response, which keeps it well below the client's 4 MiB limit.
const KEYS_PER_PAGE: u16 = 5000;
/// The same for a response that includes the values.
const VALUES_PER_PAGE: u16 = 500;

impl StoreState {
    /// Lists the elections that have a candidate, a claimed slot or a record. Others leave no
    /// keys behind.
    pub(super) async fn list(&self, prefix: &str) -> Result<Vec<ElectionName>, StoreError> {
        let mut elections = BTreeSet::new();
        self.scan(prefix, true, |kv| elections.extend(self.keys.election_of(&kv.key))).await?;
        Ok(elections.into_iter().collect())
    }

    pub(super) async fn list_records(
        &self,
        kind: RecordKind,
        prefix: String,
    ) -> Result<RunRecords, StoreError> {
        let mut records = Vec::new();
        self.scan(&prefix, false, |kv| {
            let name = self
                .keys
                .election_of(&kv.key)
                .filter(|name| self.keys.record(kind, name) == kv.key);
            records.extend(name.map(|name| (name, Ok(kv.value))));
        })
        .await?;
        Ok(records)
    }

    async fn scan(
        &self,
        prefix: &str,
        keys_only: bool,
        mut visit: impl FnMut(KeyValue),
    ) -> Result<(), StoreError> {
        let (start, range_end) = self.keys.name_prefix_range(prefix);
        let limit = if keys_only { KEYS_PER_PAGE } else { VALUES_PER_PAGE };
        let mut next_key = Some(start);
        while let Some(key) = next_key {
            let request = RangeRequest {
                key,
                range_end: range_end.clone(),
                limit: limit.into(),
                keys_only,
                ..RangeRequest::default()
            };
            let response = self.txn(vec![request.into()]).await;
            let response = response.map_err(|error| error.to_store_error())?.responses.pop();
            let range = response.and_then(|response| response.response_range);
            let page = range.ok_or_else(unexpected_response)?.kvs;
            // After a full page, continue just after its last key.
            next_key = page.get(usize::from(limit) - 1).map(|last| [&last.key[..], &[0]].concat());
            page.into_iter().for_each(&mut visit);
        }
        Ok(())
    }
}
