//! Lists names, and removes unused ones. Redis has no index, so both scan all keys.

use std::collections::BTreeSet;

use core::time::Duration;
use tenure_core::{
    ElectionName,
    backend::{RecordKind, StoreError, StoreFuture, Survey, Sweep, Upkeep},
    partitions::count_name,
};

use super::{RedisStore, millis};
use crate::{dial::Connection, error::is_temporary, keys};

/// The `COUNT` of each `SCAN`, which bounds how long it blocks Redis.
const SCAN_COUNT: u32 = 1000;
/// The number of names in one call of `sweep.lua`. A full batch blocks Redis for about 3 ms.
const SWEEP_BATCH_SIZE: usize = 250;
const KEYS_PER_NAME: usize = 7;

/// The election that would publish the number of partitions for this name: `orders/count` for
/// `orders`, `orders/3`, `orders/seat/0` and `orders/count`.
fn count_of(name: &ElectionName) -> Option<ElectionName> {
    let family = match name.as_str().rsplit_once('/') {
        Some((family, "count")) => family,
        Some((rest, number)) if number.parse::<u32>().is_ok() => {
            rest.strip_suffix("/seat").unwrap_or(rest)
        }
        _ => name.as_str(),
    };
    count_name(family).ok()
}

impl RedisStore {
    /// Lists the elections that have a key of this kind.
    pub(super) async fn scan(
        &self,
        kind: &str,
        prefix: String,
    ) -> Result<Vec<ElectionName>, StoreError> {
        let mut elections = BTreeSet::new();
        self.scan_with(kind, &prefix, |name| _ = elections.insert(name)).await?;
        Ok(elections.into_iter().collect())
    }

    async fn scan_with(
        &self,
        kind: &str,
        prefix: &str,
        mut visit: impl FnMut(ElectionName),
    ) -> Result<(), StoreError> {
        let conn = self.manager.wait_connected().await?;
        let mut cursor = None;
        loop {
            self.scan_page(&conn, kind, prefix, &mut cursor)
                .await?
                .into_iter()
                .for_each(&mut visit);
            if cursor.is_none() {
                return Ok(());
            }
        }
    }

    /// Advances the cursor, which is `None` before the first page and after the last.
    async fn scan_page(
        &self,
        conn: &Connection,
        kind: &str,
        prefix: &str,
        cursor: &mut Option<String>,
    ) -> Result<Vec<ElectionName>, StoreError> {
        let mut connection = conn.connection.clone();
        let to_error = |error| match self.manager.on_error(conn, &error) {
            StoreError::Refused { why } if is_temporary(&error) => StoreError::Unavailable { why },
            error => error,
        };
        let mut scan = redis::cmd("SCAN");
        scan.arg(cursor.as_deref().unwrap_or("0"));
        scan.arg("MATCH").arg(self.keys.pattern(kind, prefix)).arg("COUNT").arg(SCAN_COUNT);
        let (next, keys): (String, Vec<Vec<u8>>) =
            scan.query_async(&mut connection).await.map_err(to_error)?;
        *cursor = Some(next).filter(|next| next != "0");
        if cursor.is_none() {
            // `SCAN` is never redirected, so it misses the keys of a slot that is moving or has
            // moved. In both cases, the read of an absent key is redirected.
            let mut exists = redis::cmd("EXISTS");
            exists.arg(self.keys.absent()).exec_async(&mut connection).await.map_err(to_error)?;
        }
        Ok(keys.iter().filter_map(|key| self.keys.election_of(kind, key)).collect())
    }

    /// The keys for `sweep.lua`: the name's record, and then those that show that the name is in use. If any of
    /// the latter exists, the record is kept.
    fn sweep_keys(&self, name: &ElectionName) -> [String; KEYS_PER_NAME] {
        let keys = &self.keys;
        [
            keys.record(name),
            keys.lease(name),
            keys.successor(name),
            keys.slot(name),
            keys.work(RecordKind::Runs, name),
            keys.work(RecordKind::Service, name),
            count_of(name).map_or_else(|| keys.absent(), |count| keys.record(&count)),
        ]
    }
}

impl Upkeep for RedisStore {
    fn ping(&self) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let conn = self.manager.current()?;
            let (ping, mut connection) = (redis::cmd("PING"), conn.connection.clone());
            tokio::select! {
                biased;
                pong = ping.exec_async(&mut connection) => {
                    pong.map_err(|error| self.manager.on_error(&conn, &error))
                }
                // A load balancer may have dropped the idle connection silently.
                _ = self.manager.hedge(&conn) => Ok(()),
            }
        })
    }

    fn count_names(&self, limit: usize) -> StoreFuture<'_, usize> {
        Box::pin(async move {
            let (conn, mut cursor, mut count) = (self.manager.wait_connected().await?, None, 0);
            loop {
                count += self.scan_page(&conn, keys::RECORD, "", &mut cursor).await?.len();
                if cursor.is_none() || count >= limit {
                    return Ok(count);
                }
            }
        })
    }

    fn survey(&self, prefix: String, limit: usize) -> StoreFuture<'_, Survey> {
        Box::pin(async move {
            let is_internal = |name: &ElectionName| {
                name.as_str().ends_with("/count") || name.as_str().contains("/seat/")
            };
            let (mut names, mut total) = (BTreeSet::new(), 0);
            let visit = |name| {
                if total > limit && !is_internal(&name) {
                    // Beyond the limit, ordinary names are only counted, to bound the memory.
                    total += 1;
                } else if names.insert(name) {
                    // `SCAN` may repeat a key, so only a new name counts.
                    total += 1;
                }
            };
            self.scan_with(keys::RECORD, &prefix, visit).await?;
            if total <= limit {
                return Ok(Survey { names: names.into_iter().collect(), total });
            }
            // There are too many names. List only those that are held, and the seats and counts of partitions.
            let is_in_family = |name: &&ElectionName| {
                is_internal(name) && count_of(name).is_some_and(|it| names.contains(&it))
            };
            let mut listed = self.scan(keys::LEASE, prefix).await?;
            listed.extend(names.iter().filter(is_in_family).cloned());
            Ok(Survey { names: listed, total })
        })
    }

    fn names_after(
        &self,
        prefix: String,
        after: Option<ElectionName>,
        limit: usize,
    ) -> StoreFuture<'_, Vec<ElectionName>> {
        Box::pin(async move {
            let mut names = BTreeSet::new();
            // `SCAN` returns keys in any order, so keep the `limit` lowest names seen so far.
            let visit = |name| {
                if Some(&name) > after.as_ref() && names.insert(name) && names.len() > limit {
                    names.pop_last();
                }
            };
            self.scan_with(keys::RECORD, &prefix, visit).await?;
            Ok(names.into_iter().collect())
        })
    }

    fn sweep(
        &self,
        prefix: String,
        age: Duration,
        mut cursor: Option<String>,
    ) -> StoreFuture<'_, Sweep> {
        Box::pin(async move {
            let conn = self.manager.wait_connected().await?;
            let mut removed = 0;
            let page = self.scan_page(&conn, keys::RECORD, &prefix, &mut cursor).await?;
            for names in page.chunks(SWEEP_BATCH_SIZE) {
                let mut script = self.scripts.sweep.key(self.keys.server_run());
                script.key(Vec::from_iter(names.iter().flat_map(|name| self.sweep_keys(name))));
                script.arg(millis(age)).arg(KEYS_PER_NAME);
                removed += self.run_job_script::<usize>(&script).await?.0;
            }
            Ok(Sweep { removed, cursor })
        })
    }
}
