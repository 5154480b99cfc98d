//! Records: annotations on the election's Lease. Writing one leaves `spec` as it is, so it neither
//! extends nor ends a lease.
//!
//! Any write makes a concurrent renewal conflict, which on a slow API server costs the lease. So the
//! holder changes a service record only in memory, and its next renewal or its release stores that.

use hyper::Method;
use tenure_core::{
    ElectionName,
    backend::{RecordKind, RunRecords, StoreError, expiry_tracker::CasResponse},
};

use super::{LeaseEntry, Leases};
use crate::object::{self, Document, RUNS, SERVICE};

impl Leases {
    pub(crate) async fn read_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let entry = self.entry(&election);
        if let (RecordKind::Service, Some((_, record))) = (kind, &*entry.service_record.lock()) {
            return Ok(record.clone().map(String::into_bytes));
        }
        Ok(self.document(&entry).await?.and_then(|lease| record_of(kind, &lease)))
    }

    pub(crate) async fn list_records(
        &self,
        kind: RecordKind,
        prefix: String,
    ) -> Result<RunRecords, StoreError> {
        self.list(prefix, |election, lease| Some((election, Ok(record_of(kind, lease)?)))).await
    }

    /// Replaces the record, or removes it if `record` is `None`.
    pub(crate) async fn swap_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: Option<String>,
    ) -> Result<bool, StoreError> {
        let entry = self.entry(&election);
        if kind == RecordKind::Service && record.is_some() {
            let Some((_, current)) = &mut *entry.service_record.lock() else {
                return Err(StoreError::Refused {
                    why: format!("this process does not hold {election}"),
                });
            };
            let is_unchanged = current.as_ref().map(String::as_bytes) == expected.as_deref();
            if is_unchanged {
                *current = record;
            }
            return Ok(is_unchanged);
        }
        let document = self.document(&entry).await?.ok_or_else(|| StoreError::Refused {
            why: format!("the Lease {} was deleted", entry.name),
        })?;
        if record_of(kind, &document) != expected {
            return Ok(false);
        }
        let mut updated = (*document).clone();
        object::annotate(&mut updated, annotation(kind), record);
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

fn annotation(kind: RecordKind) -> &'static str {
    match kind {
        RecordKind::Runs => RUNS,
        RecordKind::Service => SERVICE,
    }
}

fn record_of(kind: RecordKind, lease: &serde_json::Value) -> Option<Vec<u8>> {
    object::annotation(lease, annotation(kind)).map(|text| text.as_bytes().to_vec())
}
