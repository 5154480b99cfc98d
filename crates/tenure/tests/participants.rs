//! Participants of one family that share an elector.
#![allow(clippy::unwrap_used)] // tests may panic

use core::time::Duration;
use std::collections::BTreeSet;

use tenure::{Elector, Error};
use tokio::sync::mpsc::unbounded_channel;

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(20), future).await.expect("in time")
}

/// Regression: an elector has one campaign per election, so its participants replaced each other's
/// claim on the partition count thousands of times a second.
#[tokio::test]
async fn participants_sharing_an_elector_do_not_livelock() {
    let url = "mem://participants";
    let alone = Elector::connect(url).await.unwrap();
    let shared = Elector::connect(url).await.unwrap();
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
    let _first = join(&alone, "one");
    assert_eq!(within(started_rx.recv()).await, Some("one"));
    let _others = [join(&shared, "two"), join(&shared, "three")];
    let mut wait_for = BTreeSet::from(["two", "three"]);
    while !wait_for.is_empty() {
        wait_for.remove(within(started_rx.recv()).await.unwrap());
    }
    let seen = within(alone.election("family/count").leader()).await.unwrap();
    assert_eq!(seen.view.leader().map(|leader| leader.id.as_str()), Some("one"));
    // Each change in the store increments the revision.
    assert!(seen.revision.get() < 500, "{:?}", seen.revision);
}
