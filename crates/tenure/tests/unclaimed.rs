//! Campaigns and grants that nobody wants any more.
#![allow(clippy::unwrap_used)] // a test stops where it fails

use core::time::Duration;
use tenure::{Elector, Loss, View};

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(20), future).await.expect("in time")
}

/// A grant that waits in a campaign's queue when the campaign goes would be held for as long as
/// its process lives, by nobody.
#[tokio::test]
async fn a_grant_that_nobody_takes_is_given_back() {
    let one = Elector::connect("mem://unclaimed").await.unwrap();
    let two = Elector::connect("mem://unclaimed").await.unwrap();
    let mut observer = two.observe("demo").await.unwrap();
    for withdraws in [false, true] {
        let unclaimed = one.campaign("demo", "one").start().unwrap();
        while !matches!(within(observer.changed()).await.unwrap().view, View::Led(_)) {}
        match withdraws {
            true => unclaimed.withdraw(Duration::from_secs(5)).await,
            false => drop(unclaimed),
        }
        let mut next = two.campaign("demo", "two").start().unwrap();
        within(next.elected()).await.unwrap().resign();
        while !matches!(within(observer.changed()).await.unwrap().view, View::Vacant) {}
    }
}

/// An assignment drops the old value after the new one was made: a campaign that is over, or
/// refused, must not take the next one for the same election with it.
#[tokio::test]
async fn a_campaign_that_is_over_does_not_withdraw_the_next_one() {
    let elector = Elector::connect("mem://successors").await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    let first = within(campaign.elected()).await.unwrap();
    first.resign();
    assert!(within(campaign.elected()).await.is_err(), "left");
    let holder = Elector::connect("mem://successors").await.unwrap();
    let mut held = holder.campaign("demo", "two").start().unwrap();
    let leadership = within(held.elected()).await.unwrap();
    // The new campaign waits, and is not leading when the old one is dropped.
    campaign = elector.campaign("demo", "three").start().unwrap();
    let waits = tokio::time::timeout(Duration::from_millis(100), campaign.elected()).await;
    assert!(waits.is_err(), "{waits:?}");
    leadership.resign();
    within(campaign.elected()).await.unwrap().resign();
}

/// Regression: a campaign that was dropped before it had a session contended on for nobody: the
/// next campaign was taken for it, and led under its name.
#[tokio::test]
async fn a_campaign_that_is_dropped_at_once_leaves() {
    let elector = Elector::connect("mem://at-once").await.unwrap();
    drop(elector.campaign("demo", "former").start().unwrap());
    let mut campaign = elector.campaign("demo", "later").start().unwrap();
    let _leadership = within(campaign.elected()).await.unwrap();
    let seen = within(elector.election("demo").leader()).await.unwrap();
    assert_eq!(seen.view.leader().map(|leader| leader.id.as_str()), Some("later"));
}

/// Regression: the end of a tenure whose campaign was replaced was told to nobody: the election had
/// a leader for ever, and nobody at work.
#[tokio::test]
async fn a_campaign_that_begins_while_its_process_leads_waits_for_the_end_of_that() {
    let elector = Elector::connect("mem://still-leads").await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    let first = within(campaign.elected()).await.unwrap();
    let mut next = elector.campaign("demo", "two").start().unwrap();
    let token = first.token();
    first.resign();
    assert!(
        within(next.elected()).await.unwrap().token() > token,
        "SAFETY VIOLATION: the token did not rise"
    );
}

/// Regression: a leader whose campaign was replaced never heard of its loss, and went on beside the
/// next leader.
#[tokio::test]
async fn who_contends_anew_while_it_leads_hears_that_it_has_lost() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let elector = Elector::builder().ttl(Duration::from_secs(1)).connect(&url).await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    let leadership = within(campaign.elected()).await.unwrap();
    let mut next = elector.campaign("demo", "two").start().unwrap();
    // Somebody deletes the lock that it holds, which takes the election from it.
    std::fs::remove_file(dir.path().join("demo.lock")).unwrap();
    assert_eq!(within(leadership.lost()).await.loss, Loss::Ended);
    let token = leadership.token();
    drop(leadership);
    assert!(
        within(next.elected()).await.unwrap().token() > token,
        "SAFETY VIOLATION: the token did not rise"
    );
}

/// What is dropped where it is made, by mistake. An expectation that is not met is a warning: so the
/// compiler has to speak of each.
#[allow(dead_code)] // nothing calls it
mod forgotten {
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
