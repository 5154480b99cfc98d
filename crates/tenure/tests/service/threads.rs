//! Races between the application and the lease worker.

use core::{
    future::pending,
    pin::pin,
    task::{Context, Waker},
    time::Duration,
};
use std::{sync::Arc, task::Wake};

use tenure::{Elector, Error, Lead, Loss, blocking, testing};
use tenure_test_support::safety::VIOLATION;
use tokio::sync::mpsc::unbounded_channel;

use super::{become_leader, elector, events_until, with_timeout};

/// Regression: a grant was only released when its channel dropped it.
#[tokio::test]
async fn grant_that_stays_in_its_channel_is_released() {
    let elector = elector("stays").await;
    let mut events = elector.events();
    let mut replaced = elector.candidate("e", "replaced").start().unwrap();
    events_until(&mut events, "elected").await;
    let _next = become_leader(&elector, "next").await;
    assert!(matches!(with_timeout(replaced.elected()).await, Err(Error::Left)));
}

/// Blocks the thread that wakes it until the tenure is lost.
struct BlockUntilLost(Lead);

impl Wake for BlockUntilLost {
    fn wake(self: Arc<Self>) {
        blocking::wait(self.0.lost());
    }
}

/// Regression: a renewal that was acknowledged in time but published late revived the tenure, and
/// dropping it then counted as a resignation.
#[tokio::test]
async fn reported_expiry_is_final() {
    let elector =
        Elector::builder().ttl(Duration::from_secs(1)).connect("mem://final").await.unwrap();
    let mut events = elector.events();
    let (mut campaign, leadership) = become_leader(&elector, "one").await;
    let waker = Waker::from(Arc::new(BlockUntilLost(leadership.lead())));
    loop {
        let mut renewals = elector.renewals();
        let mut renewal = pin!(renewals.next());
        if renewal.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            assert_eq!(with_timeout(leadership.lost()).await.loss, Loss::Expired);
            break;
        }
    }
    events_until(&mut events, "lost").await;
    assert_eq!(leadership.check().expect_err(VIOLATION).loss, Loss::Expired);
    drop(leadership);
    with_timeout(campaign.elected()).await.unwrap().resign();
}

/// Regression: `lead.check()?` after a loss ended the whole participant.
#[tokio::test]
async fn partition_restarts_after_an_error_that_follows_a_loss() {
    let elector = elector("restarts").await;
    let participant = elector.partitions("orders", 1).unwrap().participant("one").unwrap();
    let (started_tx, mut started_rx) = unbounded_channel();
    let mut lose_once = Some(elector.clone());
    let run = participant.settle(Duration::from_millis(10)).run(|_, lead| {
        let (elector, started_tx) = (lose_once.take(), started_tx.clone());
        async move {
            if let Some(elector) = elector {
                blocking::wait(testing::lose_lease(&elector))?;
            }
            started_tx.send(lead.check()?).unwrap();
            pending::<Result<(), Error>>().await
        }
    });
    tokio::select! {
        result = run => panic!("the participant has ended: {result:?}"),
        _ = with_timeout(started_rx.recv()) => {}
    }
}
