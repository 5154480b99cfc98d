//! Run records: an annotation on the job's Lease. Writing it leaves `spec` as it is, so it neither
//! extends nor ends a lease.

use hyper::Method;
use tenure_core::{
    ElectionName,
    backend::{RunRecords, StoreError, judge::CasResponse},
};

use super::{LeaseEntry, Leases};
use crate::object::{self, Document, RUNS};

impl Leases {
    pub(crate) async fn run_record(
        &self,
        election: ElectionName,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.document(&self.entry(&election)).await?.as_deref().and_then(record_of))
    }

    pub(crate) async fn list_run_records(&self, prefix: String) -> Result<RunRecords, StoreError> {
        self.list(prefix, |election, lease| Some((election, Ok(record_of(lease)?)))).await
    }

    /// Replaces the record, or removes it if `record` is `None`.
    pub(crate) async fn replace_run_record(
        &self,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: Option<String>,
    ) -> Result<bool, StoreError> {
        let entry = self.entry(&election);
        let document = self.document(&entry).await?.ok_or_else(|| StoreError::Refused {
            why: format!("the Lease {} was deleted", entry.name),
        })?;
        if record_of(&document) != expected {
            return Ok(false);
        }
        let mut updated = (*document).clone();
        object::annotate(&mut updated, RUNS, record);
        let path = format!("{}/{}", self.path(), entry.name);
        Ok(matches!(
            self.write(&entry, Method::PUT, &path, &updated).await?,
            CasResponse::Written(_)
        ))
    }

    async fn document(&self, entry: &LeaseEntry) -> Result<Option<Document>, StoreError> {
        Ok(match self.read(entry).await? {
            CasResponse::Read(lease) => lease.map(|lease| lease.document),
            CasResponse::Written(_) | CasResponse::Conflict => None,
        })
    }
}

fn record_of(lease: &serde_json::Value) -> Option<Vec<u8>> {
    object::annotation(lease, RUNS).map(|text| text.as_bytes().to_vec())
}
