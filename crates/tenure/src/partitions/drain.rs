//! Waits for the work of an earlier partition count. It can outlast the participants that published
//! that count, because a partition may be held by a process of its own.

use core::time::Duration;
use std::collections::BTreeSet;

use tenure_core::{
    ElectionName, View,
    backend::StoreError,
    partitions::{MAX_PARTITIONS, partition_name},
};

use crate::{Elector, Error};

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Waits until every partition has been vacant, including those beyond the family's own count. On
/// a store that does not list its elections, checks the first `max_known_count`.
pub(super) async fn wait(elector: &Elector, family: &str, max_known_count: u32) {
    let mut has_warned = false;
    while let Err(error) = try_wait(elector, family, max_known_count).await {
        if matches!(error, Error::Closed) {
            return;
        }
        if !core::mem::replace(&mut has_warned, true) {
            tracing::warn!(family, %error, "cannot read the partitions; retrying");
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn try_wait(elector: &Elector, family: &str, max_known_count: u32) -> Result<(), Error> {
    let mut observers = Vec::new();
    for election in possibly_led(elector, family, max_known_count).await? {
        observers.push((elector.observe(election.as_str()).await?, election));
    }
    for (mut observer, election) in observers {
        loop {
            match observer.changed().await.ok_or(Error::Closed)?.view {
                View::Vacant => break,
                View::Led(leader) => tracing::warn!(
                    "waiting until {} releases {election}: its partition count is not known",
                    leader.id
                ),
                View::Unknown => {}
            }
        }
    }
    Ok(())
}

async fn possibly_led(
    elector: &Elector,
    family: &str,
    max_known_count: u32,
) -> Result<Vec<ElectionName>, Error> {
    let names = |count| (0..count).filter_map(|number| partition_name(family, number).ok());
    match elector.elections(&format!("{family}/")).await {
        Ok(listed) => {
            let listed =
                listed.into_iter().filter(|(_, observation)| observation.view != View::Vacant);
            let listed: BTreeSet<_> = listed.map(|(name, _)| name).collect();
            Ok(names(MAX_PARTITIONS).filter(|name| listed.contains(name)).collect())
        }
        Err(Error::List(StoreError::Refused { .. })) => {
            Ok(names(max_known_count.min(MAX_PARTITIONS)).collect())
        }
        Err(error) => Err(error),
    }
}
