//! Closing and dropping an elector, and cancelling a start.

use tokio::net::TcpListener;

use super::*;

/// Regression: dropping the last elector handle closed the connection under a quorum's observers.
#[tokio::test]
async fn observers_keep_the_elector_alive() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_nodes(1, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let observing = with_timeout(Elector::connect(&url)).await.unwrap();
    let mut observer = with_timeout(observing.observe("demo")).await.unwrap();
    let mut settings = observing.observe_setting("demo/plan").unwrap();
    drop(observing);
    let elector = with_timeout(Elector::connect(&url)).await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    let leadership = with_timeout(campaign.elected()).await.unwrap();
    with_timeout(leadership.publish("demo/plan", "7")).await.unwrap();
    while !matches!(with_timeout(observer.changed()).await.unwrap().view, View::Led(_)) {}
    while with_timeout(settings.changed()).await.unwrap().value.is_none() {}
}

/// Regression: transfers beyond the in-flight limit went to the first candidate in the queue.
#[tokio::test]
async fn close_delivers_pending_transfers_to_named_successor() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_nodes(1, root.path()).await;
    let contend = async |id: &str, priority| {
        let elector = with_timeout(Elector::builder().on_node(&nodes[0])).await.unwrap();
        let campaign = |number| elector.campaign(&format!("e{number}"), id).priority(priority);
        let campaigns: Vec<_> = (0..200).map(|number| campaign(number).start().unwrap()).collect();
        (elector, campaigns)
    };
    let (first, mut first_campaigns) = contend("first", 0).await;
    let mut leaderships = Vec::new();
    for campaign in &mut first_campaigns {
        leaderships.push(with_timeout(campaign.elected()).await.unwrap());
    }
    let _preferred = contend("preferred", 1).await;
    let (_named, mut named_campaigns) = contend("named", 0).await;
    let client = nodes[0].client();
    while with_timeout(client.list("")).await.unwrap().iter().any(|summary| summary.candidates < 3)
    {
    }
    for leadership in leaderships {
        leadership.transfer(CandidateId::new("named").unwrap());
    }
    first.close();
    for campaign in &mut named_campaigns {
        with_timeout(campaign.elected()).await.unwrap().resign();
    }
}

/// Regression: a campaign returned `Left`, and all other calls returned a retryable error.
#[tokio::test]
async fn closed_elector_returns_closed_error() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_nodes(1, root.path()).await;
    let elector = with_timeout(Elector::builder().on_node(&nodes[0])).await.unwrap();
    let mut observer = with_timeout(elector.observe("demo")).await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    elector.close();
    while with_timeout(observer.changed()).await.is_some() {}
    let final_error = loop {
        // The campaign may have been elected just before the elector was closed.
        if let Err(error) = with_timeout(campaign.elected()).await {
            break error;
        }
    };
    assert!(matches!(final_error, Error::Closed), "{final_error}");
    assert!(matches!(with_timeout(elector.observe("demo")).await, Err(Error::Closed)));
    assert!(matches!(with_timeout(elector.elections("")).await, Err(Error::Closed)));
}

/// Regression: the thread kept dialling until the timeout.
#[tokio::test]
async fn cancelled_connect_stops_its_thread() {
    static HAS_EXITED: tokio::sync::Notify = tokio::sync::Notify::const_new();
    struct NotifyOnExit;
    impl Drop for NotifyOnExit {
        fn drop(&mut self) {
            HAS_EXITED.notify_one();
        }
    }
    thread_local!(static GUARD: NotifyOnExit = const { NotifyOnExit });

    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("tenure://{}", silent.local_addr().unwrap());
    let builder = Elector::builder()
        .timeout(Duration::from_secs(3600))
        .on_thread_start(|| GUARD.with(|_| Ok(())));
    tokio::select! {
        result = builder.connect(&url) => panic!("{result:?}"),
        _ = with_timeout(silent.accept()) => {}
    }
    with_timeout(HAS_EXITED.notified()).await;
}

/// Regression: the abandoned thread kept the directory locked, and later joined the cluster.
#[tokio::test]
async fn cancelled_node_start_frees_its_directory_and_address() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_nodes(1, root.path()).await;
    let address = free_address();
    let join = |contact: String| {
        let name = NodeName::new("joiner").unwrap();
        let start = Start::Join { contacts: vec![contact] };
        Node::start(NodeConfig::new(name, root.path().join("joiner"), address.clone(), start))
    };
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    tokio::select! {
        result = join(silent.local_addr().unwrap().to_string()) => panic!("{result:?}"),
        _ = with_timeout(silent.accept()) => {}
    }
    with_timeout(join(nodes[0].address().to_owned())).await.unwrap().stop();
}
