//! Records, stored as the rows `NAME!runs` and `NAME!service` of the slots table. Election names
//! cannot contain `!`.

use tenure_core::{
    ElectionName,
    backend::{RecordKind, RunRecords, StoreError},
};
use tokio_postgres::types::Type;

use super::StoreState;
use crate::{reconnect::Lane, row};

/// Maximum number of records in one response.
const PAGE_SIZE: usize = 1000;

impl StoreState {
    pub(super) async fn read_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let row = self.slots_row(&key(kind, &election)).await?;
        Ok(row.map(|row| row.get("slot").map(String::into_bytes)).transpose()?)
    }

    pub(super) async fn list_records(
        &self,
        kind: RecordKind,
        prefix: String,
    ) -> Result<RunRecords, StoreError> {
        let mut records = Vec::new();
        if !self.has_slots_table(Lane::Ordinary).await? {
            return Ok(records);
        }
        let query = format!("{} LIMIT {PAGE_SIZE}", self.sql.list_run_records);
        let suffix = suffix(kind);
        let mut cursor = prefix.clone();
        loop {
            let params = [
                (&prefix as _, Type::TEXT),
                (&cursor as _, Type::TEXT),
                (&suffix as _, Type::TEXT),
            ];
            let rows = self.query_slots(Lane::Ordinary, &query, &params).await;
            let rows = match rows.map_err(|error| self.slots_read_error(error)) {
                // To a user who may read only the leases, any election may have a record.
                Err(error @ StoreError::Refused { .. }) => {
                    let names = self.list(prefix, None).await?.into_iter();
                    return Ok(names.map(|name| (name, Err(error.clone()))).collect());
                }
                rows => rows?,
            };
            for row in &rows {
                let name = row.get::<&str>("election")?.strip_suffix(suffix);
                if let Some(Ok(name)) = name.map(ElectionName::new) {
                    records.push((name, Ok(row.get::<String>("slot")?.into_bytes())));
                }
            }
            let Some(last) = rows.get(PAGE_SIZE - 1) else { return Ok(records) };
            cursor = last.get("election")?;
        }
    }

    pub(super) async fn swap_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: Option<String>,
    ) -> Result<bool, StoreError> {
        let key = key(kind, &election);
        let expected = expected.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let mut params = vec![
            (&self.lock_timeout as _, Type::TEXT),
            (&key as _, Type::TEXT),
            (&expected as _, Type::TEXT),
        ];
        let statement = if let Some(record) = &record {
            self.ensure_slots_table(Lane::Ordinary).await?;
            params.insert(2, (record as _, Type::TEXT));
            &self.sql.replace_run_record
        } else {
            &self.sql.remove_run_record
        };
        let rows = self.query_slots(Lane::Ordinary, statement, &params).await;
        Ok(row::any(&rows.map_err(|error| self.slots_write_error(error))?, "is_written")?)
    }
}

fn key(kind: RecordKind, election: &ElectionName) -> String {
    format!("{election}{}", suffix(kind))
}

fn suffix(kind: RecordKind) -> &'static str {
    match kind {
        RecordKind::Runs => "!runs",
        RecordKind::Service => "!service",
    }
}
