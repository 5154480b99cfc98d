//! Closing and dropping an elector.

use super::*;

/// Regression: dropping the last elector handle closed the connection under a quorum's observers.
#[tokio::test]
async fn observers_keep_the_elector_alive() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start(1, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let observing = within(Elector::connect(&url)).await.unwrap();
    let mut observer = within(observing.observe("demo")).await.unwrap();
    let mut settings = observing.observe_setting("demo/plan").unwrap();
    drop(observing);
    let elector = within(Elector::connect(&url)).await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    let leadership = within(campaign.elected()).await.unwrap();
    within(leadership.publish("demo/plan", "7")).await.unwrap();
    while !matches!(within(observer.changed()).await.unwrap().view, View::Led(_)) {}
    while within(settings.changed()).await.unwrap().value.is_none() {}
}

/// Regression: transfers beyond the in-flight limit went to the first candidate in the queue.
#[tokio::test]
async fn close_delivers_pending_transfers_to_named_successor() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start(1, root.path()).await;
    let contend = async |id: &str, priority| {
        let elector = within(Elector::builder().on_node(&nodes[0])).await.unwrap();
        let campaign = |number| elector.campaign(&format!("e{number}"), id).priority(priority);
        let campaigns: Vec<_> = (0..200).map(|number| campaign(number).start().unwrap()).collect();
        (elector, campaigns)
    };
    let (first, mut held) = contend("first", 0).await;
    let mut led = Vec::new();
    for campaign in &mut held {
        led.push(within(campaign.elected()).await.unwrap());
    }
    let _preferred = contend("preferred", 1).await;
    let (_named, mut named) = contend("named", 0).await;
    let client = nodes[0].client();
    while within(client.list("")).await.unwrap().iter().any(|summary| summary.candidates < 3) {}
    for leadership in led {
        leadership.transfer(CandidateId::new("named").unwrap());
    }
    first.close();
    for campaign in &mut named {
        within(campaign.elected()).await.unwrap().resign();
    }
}

/// Regression: a campaign returned `Left`, and all other calls returned a retryable error.
#[tokio::test]
async fn closed_elector_returns_closed_error() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start(1, root.path()).await;
    let elector = within(Elector::builder().on_node(&nodes[0])).await.unwrap();
    let mut observer = within(elector.observe("demo")).await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    elector.close();
    while within(observer.changed()).await.is_some() {}
    let end = loop {
        // The campaign may have been elected just before the elector was closed.
        if let Err(error) = within(campaign.elected()).await {
            break error;
        }
    };
    assert!(matches!(end, Error::Closed), "{end}");
    assert!(matches!(within(elector.observe("demo")).await, Err(Error::Closed)));
    assert!(matches!(within(elector.elections("")).await, Err(Error::Closed)));
}
