//! Records: one persistent node for each job or service.

use futures_util::future::try_join_all;
use tenure_core::{
    ElectionName,
    backend::{RecordKind, RunRecords, StoreError},
};
use zookeeper_client::{Acls, Client, CreateMode, Error};

use crate::{
    ensemble::{to_store_error, with_retries},
    store::ZooKeeper,
};

/// Maximum number of pipelined reads. ZooKeeper 3.5 has no request that reads several nodes.
const READ_BATCH_SIZE: usize = 128;

impl ZooKeeper {
    pub(crate) async fn read_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let client = self.ensemble.shared_client().await?;
        let path = self.paths.record(kind, &election);
        let stored = with_retries!(self.ensemble, None, get(&client, &path))?;
        Ok(stored.map(|(bytes, _)| bytes))
    }

    pub(crate) async fn list_records(
        &self,
        kind: RecordKind,
        prefix: String,
    ) -> Result<RunRecords, StoreError> {
        let names = self.list(&[self.paths.records(kind)], &prefix).await?;
        let client = &self.ensemble.shared_client().await?;
        let read = |name: ElectionName| async move {
            match client.get_data(&self.paths.record(kind, &name)).await {
                Ok((bytes, _)) => Ok(Some((name, Ok(bytes)))),
                Err(Error::NoNode) => Ok(None),
                Err(error @ Error::NoAuth) => Ok(Some((name, Err(to_store_error(&error, None))))),
                Err(error) => Err(error),
            }
        };
        let mut records = Vec::new();
        for names in names.chunks(READ_BATCH_SIZE) {
            let batch =
                with_retries!(self.ensemble, None, try_join_all(names.iter().cloned().map(read)))?;
            records.extend(batch.into_iter().flatten());
        }
        Ok(records)
    }

    /// Replaces the record, or removes it if `record` is `None`.
    pub(crate) async fn swap_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: Option<String>,
    ) -> Result<bool, StoreError> {
        let client = self.ensemble.shared_client().await?;
        let path = self.paths.record(kind, &election);
        with_retries!(
            self.ensemble,
            None,
            self.compare_and_swap(kind, &client, &path, expected.as_ref(), record.as_deref())
        )
    }

    async fn compare_and_swap(
        &self,
        kind: RecordKind,
        client: &Client,
        path: &str,
        expected: Option<&Vec<u8>>,
        record: Option<&str>,
    ) -> Result<bool, Error> {
        let write_result = match (get(client, path).await?, record) {
            (Some((bytes, version)), Some(record)) if Some(&bytes) == expected => {
                client.set_data(path, record.as_bytes(), Some(version)).await.map(drop)
            }
            (Some((bytes, version)), None) if Some(&bytes) == expected => {
                client.delete(path, Some(version)).await
            }
            (None, Some(record)) if expected.is_none() => {
                let acl = self.new_node_acl(client).await?;
                let options = CreateMode::Persistent.with_acls(Acls::new(&acl));
                match client.create(&self.paths.records(kind), &[], &options).await {
                    Ok(_) | Err(Error::NodeExists) => {}
                    Err(error) => return Err(error),
                }
                client.create(path, record.as_bytes(), &options).await.map(drop)
            }
            _ => return Ok(false),
        };
        match write_result {
            Ok(()) => Ok(true),
            Err(Error::BadVersion | Error::NodeExists | Error::NoNode) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// The current data of a node, and its version.
pub(crate) async fn get(client: &Client, path: &str) -> Result<Option<(Vec<u8>, i32)>, Error> {
    client.sync(path).await?;
    match client.get_data(path).await {
        Ok((bytes, stat)) => Ok(Some((bytes, stat.version))),
        Err(Error::NoNode) => Ok(None),
        Err(error) => Err(error),
    }
}
