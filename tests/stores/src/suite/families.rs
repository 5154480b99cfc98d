//! Partition families: elections balanced across the live participants.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use tenure::{Error, Lead, ShareAction, Shares, Token};
use tokio::{
    sync::{oneshot, watch},
    task::JoinHandle,
};

use super::{StoreConfig, assert_expired, electors::connect_elector};
use crate::{TEST_TIMEOUT, assert_safe};

const PARTITIONS: u32 = 8;

/// Tracks which participant works on which partition.
#[derive(Debug, Default)]
struct WorkTracker {
    owners: Mutex<BTreeMap<u32, &'static str>>,
    tokens: Mutex<BTreeMap<u32, Token>>,
    changes: watch::Sender<u64>,
}

impl WorkTracker {
    fn begin(self: &Arc<Self>, partition: u32, id: &'static str, lead: &Lead) -> WorkGuard {
        let token = lead.check().expect("it was granted just now");
        let previous_token = lock(&self.tokens).insert(partition, token);
        assert_safe!(
            previous_token.is_none_or(|before| before < token),
            "tokens of {partition} decreased"
        );
        let previous_owner = lock(&self.owners).insert(partition, id);
        assert_safe!(previous_owner.is_none(), "{id} and {previous_owner:?} work on {partition}");
        self.changes.send_modify(|count| *count += 1);
        WorkGuard(Arc::clone(self), partition)
    }

    async fn wait_until(
        &self,
        description: &str,
        predicate: impl Fn(&BTreeMap<&str, u32>) -> bool,
    ) {
        let mut changes = self.changes.subscribe();
        let reached = async {
            loop {
                let mut counts = BTreeMap::new();
                for id in lock(&self.owners).values() {
                    *counts.entry(*id).or_insert(0) += 1;
                }
                if counts.values().sum::<u32>() == PARTITIONS && predicate(&counts) {
                    return;
                }
                changes.changed().await.expect("the tracker is alive");
            }
        };
        let reached = tokio::time::timeout(TEST_TIMEOUT, reached).await;
        reached.unwrap_or_else(|_| {
            panic!("timed out waiting for {description}: {:?}", lock(&self.owners))
        });
    }
}

/// Marks a partition as being worked on until dropped.
struct WorkGuard(Arc<WorkTracker>, u32);

impl Drop for WorkGuard {
    fn drop(&mut self) {
        lock(&self.0.owners).remove(&self.1);
        self.0.changes.send_modify(|count| *count += 1);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A participant that runs until it is stopped.
struct RunningParticipant {
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<(), Error>>,
}

async fn join(
    store: &StoreConfig,
    tracker: &Arc<WorkTracker>,
    id: &'static str,
) -> RunningParticipant {
    let elector = connect_elector(store).await;
    let family = elector.partitions("family", PARTITIONS).expect("a family");
    let participant =
        family.participant(id).expect("a participant").settle(Duration::from_millis(50));
    let (stop, stopped) = oneshot::channel();
    let tracker = Arc::clone(tracker);
    let task = tokio::spawn(async move {
        let work = |partition, lead: Lead| {
            let guard = tracker.begin(partition, id, &lead);
            async move {
                let _guard = guard;
                core::future::pending::<()>().await;
                Ok::<(), Error>(())
            }
        };
        participant.run_until(stopped, work).await.map(drop)
    });
    RunningParticipant { stop, task }
}

/// Eight partitions stay balanced while participants join, leave and crash. Two participants never
/// work on the same partition, and tokens only increase.
///
/// # Panics
/// When the check fails.
pub async fn partitions_are_balanced(store: &StoreConfig) {
    let tracker = Arc::<WorkTracker>::default();
    let a = join(store, &tracker, "a").await;
    tracker
        .wait_until("a to own all partitions", |counts| counts.get("a") == Some(&PARTITIONS))
        .await;
    let b = join(store, &tracker, "b").await;
    let c = join(store, &tracker, "c").await;
    let is_split_three_ways = |counts: &BTreeMap<&str, u32>| {
        counts.len() == 3 && counts.values().all(|count| (2..=3).contains(count))
    };
    tracker.wait_until("a three-way split", is_split_three_ways).await;
    b.stop.send(()).expect("b is running");
    b.task.await.expect("no panic").expect("no error");
    let is_split_in_half = |counts: &BTreeMap<&str, u32>| counts.values().all(|count| *count == 4);
    tracker.wait_until("a two-way split", is_split_in_half).await;
    c.task.abort();
    tracker.wait_until("a to own all again", |counts| counts.get("a") == Some(&PARTITIONS)).await;
    a.stop.send(()).expect("a is running");
    a.task.await.expect("no panic").expect("no error");
    assert_eq!(lock(&tracker.owners).len(), 0, "a participant is still working");
}

/// A participant whose partition count differs from the current participants' waits until they have
/// left, and learns which participant blocks it. With two counts at once, one piece of work would
/// have two leaders.
///
/// # Panics
/// When the check fails.
pub async fn conflicting_partition_count_waits(store: &StoreConfig) {
    let join_with_count = async |id: &str, count: u32| {
        let family = connect_elector(store).await.partitions("divided", count).expect("a family");
        family.participant(id).expect("a participant").settle(Duration::from_millis(50)).shares()
    };
    let contend_actions = |count| (0..count).map(ShareAction::Contend).collect::<Vec<_>>();
    let started_at = Instant::now();
    let assert_waits = |actions: &[ShareAction], expected_id: &str, count: &str| {
        if actions.iter().any(|action| matches!(action, ShareAction::Contend(_))) {
            assert_expired(started_at, store.ttl);
        }
        let [ShareAction::Wait(id, reported)] = actions else { panic!("{actions:?}") };
        assert_eq!((id.as_str(), reported.as_str()), (expected_id, count));
    };
    let mut a = join_with_count("a", 4).await;
    assert_eq!(next_actions(&mut a).await, contend_actions(4));
    let mut with_eight = join_with_count("more", 8).await;
    let mut with_two = join_with_count("fewer", 2).await;
    for other in [&mut with_eight, &mut with_two] {
        assert_waits(&next_actions(other).await, "a", "4");
    }
    drop(with_two);
    a.close().await;
    assert_eq!(next_actions(&mut with_eight).await, contend_actions(8));
    let mut late_joiner = join_with_count("late", 4).await;
    assert_waits(&next_actions(&mut late_joiner).await, "more", "8");
}

async fn next_actions(shares: &mut Shares) -> Vec<ShareAction> {
    let actions = tokio::time::timeout(TEST_TIMEOUT, shares.next()).await;
    actions.expect("an action before the timeout").expect("the elector is open")
}
