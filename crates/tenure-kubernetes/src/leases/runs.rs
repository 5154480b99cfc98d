//! Run records: an annotation on the job's Lease. Writing it leaves `spec` as it is, so it neither
//! extends nor ends a lease.

use hyper::Method;
use tenure_core::{
    ElectionName,
    backend::{StoreError, judge::Reply},
};

use super::{Case, Leases};
use crate::object::{self, Document};

const RUNS: &str = "tenure/runs";

impl Leases {
    pub(crate) async fn run_record(
        &self,
        election: ElectionName,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.document(&self.case(&election)).await?.as_ref().and_then(record_of))
    }

    pub(crate) async fn replace_run_record(
        &self,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: String,
    ) -> Result<bool, StoreError> {
        let case = self.case(&election);
        let document = self.document(&case).await?.ok_or_else(|| StoreError::Refused {
            why: format!("the Lease {} was deleted", case.name),
        })?;
        if record_of(&document) != expected {
            return Ok(false);
        }
        let mut updated = (*document).clone();
        object::annotate(&mut updated, RUNS, Some(record));
        let path = format!("{}/{}", self.path(), case.name);
        Ok(matches!(self.write(&case, Method::PUT, &path, &updated).await?, Reply::Written(_)))
    }

    async fn document(&self, case: &Case) -> Result<Option<Document>, StoreError> {
        Ok(match self.read(case).await? {
            Reply::Read(lease) => lease.map(|lease| lease.document),
            Reply::Written(_) | Reply::Conflict => None,
        })
    }
}

fn record_of(lease: &Document) -> Option<Vec<u8>> {
    object::annotation(lease, RUNS).map(|text| text.as_bytes().to_vec())
}
