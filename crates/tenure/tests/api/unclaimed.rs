//! Abandoned campaigns and unclaimed grants.

use core::time::Duration;
use tenure::{Elector, Loss, View};
use tenure_test_support::with_timeout;

/// A grant that is still queued when its campaign is dropped would otherwise be held until the
/// process exits.
#[tokio::test]
async fn unclaimed_grant_is_released() {
    let one = Elector::connect("mem://unclaimed").await.unwrap();
    let two = Elector::connect("mem://unclaimed").await.unwrap();
    let mut observer = two.observe("demo").await.unwrap();
    for use_withdraw in [false, true] {
        let unclaimed = one.campaign("demo", "one").start().unwrap();
        while !matches!(with_timeout(observer.changed()).await.unwrap().view, View::Led(_)) {}
        if use_withdraw {
            unclaimed.withdraw(Duration::from_secs(5)).await;
        } else {
            drop(unclaimed);
        }
        let mut next = two.campaign("demo", "two").start().unwrap();
        with_timeout(next.elected()).await.unwrap().resign();
        while !matches!(with_timeout(observer.changed()).await.unwrap().view, View::Vacant) {}
    }
}

/// An assignment drops the old value after creating the new one. Dropping an ended or refused
/// campaign must not withdraw the next one for the same election.
#[tokio::test]
async fn dropping_ended_campaign_does_not_withdraw_its_successor() {
    let elector = Elector::connect("mem://successors").await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    let first = with_timeout(campaign.elected()).await.unwrap();
    first.resign();
    assert!(with_timeout(campaign.elected()).await.is_err(), "the campaign has ended");
    let holder = Elector::connect("mem://successors").await.unwrap();
    let mut holder_campaign = holder.campaign("demo", "two").start().unwrap();
    let leadership = with_timeout(holder_campaign.elected()).await.unwrap();
    // The new campaign waits, and is not leading when the old one is dropped.
    campaign = elector.campaign("demo", "three").start().unwrap();
    let waiting = tokio::time::timeout(Duration::from_millis(100), campaign.elected()).await;
    assert!(waiting.is_err(), "{waiting:?}");
    leadership.resign();
    with_timeout(campaign.elected()).await.unwrap().resign();
}

/// Regression: a campaign that was dropped before it had a session kept contending, and the next
/// campaign led under its id.
#[tokio::test]
async fn immediately_dropped_campaign_withdraws() {
    let elector = Elector::connect("mem://at-once").await.unwrap();
    drop(elector.campaign("demo", "former").start().unwrap());
    let mut campaign = elector.campaign("demo", "later").start().unwrap();
    let _leadership = with_timeout(campaign.elected()).await.unwrap();
    let state = with_timeout(elector.election("demo").leader()).await.unwrap();
    assert_eq!(state.view.leader().map(|leader| leader.id.as_str()), Some("later"));
}

/// Regression: the end of a tenure whose campaign was replaced was never reported, so the election
/// kept a leader that did no work.
#[tokio::test]
async fn new_campaign_waits_for_current_tenure_to_end() {
    let elector = Elector::connect("mem://still-leads").await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    let first = with_timeout(campaign.elected()).await.unwrap();
    let mut next = elector.campaign("demo", "two").start().unwrap();
    let token = first.token();
    first.resign();
    assert!(
        with_timeout(next.elected()).await.unwrap().token() > token,
        "SAFETY VIOLATION: the token did not rise"
    );
}

/// Regression: a leader whose campaign was replaced was not notified of its loss, and kept running
/// alongside its successor.
#[tokio::test]
async fn leader_with_replaced_campaign_is_notified_of_loss() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let elector = Elector::builder().ttl(Duration::from_secs(5)).connect(&url).await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    let leadership = with_timeout(campaign.elected()).await.unwrap();
    let mut next = elector.campaign("demo", "two").start().unwrap();
    // Deleting the lock file takes the election from its holder.
    std::fs::remove_file(dir.path().join("demo.lock")).unwrap();
    assert_eq!(with_timeout(leadership.lost()).await.loss, Loss::Ended);
    let token = leadership.token();
    drop(leadership);
    assert!(
        with_timeout(next.elected()).await.unwrap().token() > token,
        "SAFETY VIOLATION: the token did not rise"
    );
}

/// Values that must not be dropped by accident. An unfulfilled `expect` is a warning, so this
/// checks that the compiler flags each one.
#[allow(dead_code)] // nothing calls it
mod must_use {
    use std::io;

    use tenure::{
        Campaign, Candidate, Error, Leadership, Token, blocking,
        fence::{Fenced, FileGate, Gate, NotAdmitted},
    };

    #[expect(unused_must_use)]
    fn campaign(candidate: Candidate) -> Result<(), Error> {
        candidate.start()?;
        Ok(())
    }

    #[expect(unused_must_use)]
    fn blocking_campaign(candidate: blocking::Candidate) -> Result<(), Error> {
        candidate.start()?;
        Ok(())
    }

    #[expect(unused_must_use)]
    async fn leadership(campaign: &mut Campaign) -> Result<(), Error> {
        campaign.elected().await?;
        Ok(())
    }

    #[expect(unused_must_use)]
    async fn slot(leadership: &Leadership) -> Result<(), Error> {
        leadership.take("2026-12-17").await?;
        Ok(())
    }

    #[expect(unused_must_use)]
    fn pass(gate: &Gate, token: Token) -> Result<(), Fenced> {
        gate.enter(token)?;
        Ok(())
    }

    #[expect(unused_must_use)]
    fn file_pass(gate: &FileGate, token: Token) -> Result<(), NotAdmitted<io::Error>> {
        gate.enter(token)?;
        Ok(())
    }
}
