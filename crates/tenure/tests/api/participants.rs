//! Participants that divide one set of partitions and share an elector.

use core::time::Duration;
use std::collections::BTreeSet;

use tenure::{Elector, Error};
use tenure_test_support::with_timeout;
use tokio::sync::mpsc::unbounded_channel;

/// Regression: an elector has one campaign per election, so its participants replaced each other's
/// claim on the partition count thousands of times a second.
#[tokio::test]
async fn participants_sharing_an_elector_do_not_livelock() {
    let url = "mem://participants";
    let separate_elector = Elector::connect(url).await.unwrap();
    let shared_elector = Elector::connect(url).await.unwrap();
    let (started_tx, mut started_rx) = unbounded_channel();
    let join = |elector: &Elector, id: &'static str| {
        let family = elector.partitions("family", 6).unwrap();
        let participant = family.participant(id).unwrap().settle(Duration::from_millis(200));
        let started_tx = started_tx.clone();
        tokio::spawn(participant.run(move |_, _| {
            // The test may have ended.
            let _ = started_tx.send(id);
            core::future::pending::<Result<(), Error>>()
        }))
    };
    let _first = join(&separate_elector, "one");
    assert_eq!(with_timeout(started_rx.recv()).await, Some("one"));
    let _others = [join(&shared_elector, "two"), join(&shared_elector, "three")];
    let mut pending_ids = BTreeSet::from(["two", "three"]);
    while !pending_ids.is_empty() {
        pending_ids.remove(with_timeout(started_rx.recv()).await.unwrap());
    }
    let state = with_timeout(separate_elector.election("family/count").leader()).await.unwrap();
    assert_eq!(state.view.leader().map(|leader| leader.id.as_str()), Some("one"));
    // Each change in the store increments the revision.
    assert!(state.revision.get() < 500, "{:?}", state.revision);
}

/// Regression: a new count started beside the work of the old one, whose publisher was gone.
#[tokio::test]
async fn new_count_waits_for_a_partition_of_the_old_one() {
    let old = Elector::connect("mem://counts").await.unwrap();
    let mut campaign = old.campaign("family/7", "old").start().unwrap();
    let leadership = campaign.elected().await.unwrap();
    let new = Elector::connect("mem://counts").await.unwrap();
    let mut shares = new.partitions("family", 2).unwrap().participant("new").unwrap().shares();
    assert!(tokio::time::timeout(Duration::from_millis(300), shares.next()).await.is_err());
    drop(leadership);
    assert_eq!(with_timeout(shares.next()).await.unwrap().len(), 2);
}

#[tokio::test]
async fn participant_leads_only_partitions_whose_check_passes_after_the_grant() {
    let url = "mem://eligible";
    let (started_tx, mut started_rx) = unbounded_channel();
    let join = async |id: &'static str, passes: fn(u32, bool) -> bool| {
        let elector = Elector::connect(url).await.unwrap();
        let family = elector.partitions("family", 4).unwrap();
        let participant = family.participant(id).unwrap();
        let check = move |partition| {
            let election = family.election(partition).unwrap();
            async move {
                let view = election.leader().await.unwrap().view;
                passes(partition, view.leader().is_some_and(|leader| leader.id.as_str() == id))
            }
        };
        let started_tx = started_tx.clone();
        tokio::spawn(participant.eligible_check(Duration::from_secs(1), check).run(
            move |partition, _| {
                let _ = started_tx.send((id, partition));
                core::future::pending::<Result<(), Error>>()
            },
        ));
    };
    // Partition 3 falls behind whenever this participant wins it.

    join("one", |partition, is_granted| partition < 2 || (partition == 3 && !is_granted)).await;
    let mut started = BTreeSet::new();
    for _ in 0..2 {
        started.insert(with_timeout(started_rx.recv()).await.unwrap());
    }
    join("two", |partition, _| partition >= 2).await;
    for _ in 0..2 {
        started.insert(with_timeout(started_rx.recv()).await.unwrap());
    }
    assert_eq!(started, [("one", 0), ("one", 1), ("two", 2), ("two", 3)].into());
}
