//! Keeps a service and its partitioned form from working at once. They are separate elections, and their
//! tokens do not fence each other.
//!
//! Each form reads the other's election *after* it has won its own: the service wins `NAME`, and the partitions
//! win `NAME/count`. So of two that start together, at least one sees the other. The service then releases its
//! tenure, while the partitions keep their count, so they cannot both wait for ever.

use core::time::Duration;
use tenure_core::{
    CandidateId, ElectionName, Leader,
    backend::StoreError,
    partitions::{count_name, seat_name},
};

use super::drain;
use crate::{Elector, Error, internal::ElectorExt, storage::runs::with_timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The other form has ended once it was vacant in this many reads in a row. Fewer may only show a handover.
const VACANT_READS: u32 = 6;

/// The leaders of these elections. Unlike [`Elector::leader`], this costs an external store no connection
/// and no watch.
///
/// # Errors
/// If the store refuses, or does not respond.
pub async fn read_leaders(
    elector: &Elector,
    elections: Vec<ElectionName>,
) -> Result<Vec<Option<Leader>>, Error> {
    #[cfg(has = "client")]
    if let Some(client) = elector.client() {
        let mut leaders = Vec::new();
        for election in &elections {
            let detail = client.brief(election).await?;
            leaders.push(detail.and_then(|it| it.line.observation.view.leader().cloned()));
        }
        return Ok(leaders);
    }
    let look =
        elector.with_backend(|backend| async move { with_timeout(backend.look(elections)).await });
    let states = look.await?;
    Ok(states.into_iter().map(|state| state.holder.map(|(_, leader)| leader)).collect())
}

/// Any leader of these elections, once the store responds. A user who may not read them sees none.
async fn any_leader(elector: &Elector, elections: &[ElectionName]) -> Option<CandidateId> {
    loop {
        match read_leaders(elector, elections.to_vec()).await {
            Ok(leaders) => return leaders.into_iter().flatten().next().map(|leader| leader.id),
            Err(Error::Closed | Error::Work(StoreError::Refused { .. })) => return None,
            Err(_) => elector.shared().timers.sleep(POLL_INTERVAL).await,
        }
    }
}

async fn wait_for_vacancy(elector: &Elector, elections: &[ElectionName]) {
    let mut vacant_reads = 0;
    while vacant_reads < VACANT_READS {
        elector.shared().timers.sleep(POLL_INTERVAL).await;
        let is_vacant = any_leader(elector, elections).await.is_none();
        vacant_reads = if is_vacant { vacant_reads + 1 } else { 0 };
    }
}

/// The count is vacant while it passes to another instance, so the first seat is read too. `NAME/0` proves
/// nothing, because `--slots` and applications use such names.
fn signs_of_partitions(name: &str) -> Vec<ElectionName> {
    [count_name(name), seat_name(name, 0)].into_iter().flatten().collect()
}

/// For a service that has just been elected: an instance that runs it with partitions. If there is one, release
/// the tenure, and call [`wait_for_partitions`].
pub async fn partitioned_instance(elector: &Elector, name: &str) -> Option<CandidateId> {
    any_leader(elector, &signs_of_partitions(name)).await
}

/// Waits until no instance runs this service with partitions.
pub async fn wait_for_partitions(elector: &Elector, name: &str) {
    wait_for_vacancy(elector, &signs_of_partitions(name)).await;
    drain::wait(elector, name, 1).await;
}

/// Waits until no instance runs this service without partitions.
pub(super) async fn wait_for_service(elector: &Elector, name: &str) {
    let election = Vec::from_iter(ElectionName::new(name));
    if let Some(leader) = any_leader(elector, &election).await {
        tracing::warn!(election = name, %leader, "waiting until the instances without partitions have stopped");
        wait_for_vacancy(elector, &election).await;
    }
}
