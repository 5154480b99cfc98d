//! Queries from request handlers, use without Tokio timers, and error kinds.

use core::{future::pending, time::Duration};
use std::time::SystemTime;

use tenure::{Elector, Error, ErrorKind, Loss, View, blocking::wait, testing};
use tenure_test_support::assert_safe;

use super::{HOUR, become_leader, elector, with_timeout};

#[tokio::test]
async fn lead_of_and_latest_track_leadership() {
    let one = elector("handler").await;
    let two = elector("handler").await;
    let mut observer = two.observe("e").await.unwrap();
    assert!(one.lead_of("e").is_none() && one.lead_of("no name").is_none());
    let (mut campaign, leadership) = become_leader(&one, "one").await;
    assert_eq!(one.clone().lead_of("e").map(|lead| lead.token()), Some(leadership.token()));
    assert_safe!(two.lead_of("e").is_none());
    while observer.latest().view.leader().is_none() {
        std::thread::yield_now();
    }
    // A state that `latest` has consumed is still returned by `changed`.
    let state = with_timeout(observer.changed()).await.unwrap();
    let leader = state.view.leader().unwrap();
    assert!(SystemTime::from(leader.since).elapsed().unwrap_or_default() < HOUR);
    assert_eq!(Duration::from(leader.ttl), HOUR);
    assert_eq!(i64::try_from(leader.token).unwrap().to_string(), leadership.token().to_string());

    testing::lose_lease(&one).await.unwrap();
    assert_safe!(one.lead_of("e").is_none());
    drop(leadership);
    with_timeout(campaign.elected()).await.unwrap().resign();
    assert_safe!(one.lead_of("e").is_none());
    two.close();
    while with_timeout(observer.changed()).await.is_some() {}
    assert_eq!(observer.latest().view, View::Unknown);
}

/// Regression: the first `protect` panicked while leading.
#[test]
fn no_runtime_and_no_timers_are_needed() {
    let scenario = async |url: String| {
        let elector = Elector::connect(&url).await.unwrap();
        let candidate = elector.candidate("e", "a").grace(Duration::from_millis(1));
        let (started, mut on_started) = tokio::sync::mpsc::unbounded_channel();
        let run = candidate.run_until(on_started.recv(), |_| {
            started.send(()).unwrap();
            pending::<Result<(), Error>>()
        });
        assert_eq!(run.await.unwrap(), None);
        assert_eq!(elector.elections("").await.unwrap().len(), 1);
        assert_eq!(elector.slot("e").await.unwrap(), None);
        let mut campaign = elector.candidate("e", "a").start().unwrap();
        let leadership = campaign.elected().await.unwrap();
        let close = async {
            elector.close();
            pending::<()>().await;
        };
        assert_eq!(leadership.protect(close).await.unwrap_err().loss, Loss::Expired);
    };
    let dir = tempfile::tempdir().unwrap();
    let file = cfg!(has = "linux").then(|| format!("file://{}", dir.path().display()));
    for url in file.into_iter().chain([String::from("mem://runtimes")]) {
        wait(scenario(url.clone()));
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(scenario(url));
    }
}

#[tokio::test]
async fn errors_have_the_same_kinds_at_every_store() {
    let connect = |url| Elector::builder().timeout(Duration::from_millis(200)).connect(url);
    for url in ["mem:/x", "tenure://127.0.0.1", "file://relative", "nothing://x", ""] {
        assert_eq!(connect(url).await.unwrap_err().kind(), ErrorKind::Input, "{url}");
    }
    let elector = elector("kinds").await;
    let (mut campaign, leadership) = become_leader(&elector, "a").await;
    assert_eq!(leadership.publish("a", "b").await.unwrap_err().kind(), ErrorKind::Refused);
    #[cfg(has = "client")]
    {
        assert_eq!(elector.observe_setting("a").unwrap_err().kind(), ErrorKind::Refused);
        let unresponsive = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("tenure://{}", unresponsive.local_addr().unwrap());
        let error = Elector::builder().timeout(Duration::from_millis(200)).connect(&url).await;
        assert_eq!(error.unwrap_err().kind(), ErrorKind::Unavailable);
    }
    let value = elector.candidate("other", "a").value("x\ny").start().unwrap_err();
    assert_eq!(value.kind(), ErrorKind::Input);
    drop(leadership);
    assert_eq!(with_timeout(campaign.elected()).await.unwrap_err().kind(), ErrorKind::Over);
}

#[tokio::test]
async fn family_names_its_elections_and_rejects_invalid_value() {
    let family = elector("family").await.partitions("orders", 8).unwrap();
    assert_eq!(family.election(7).unwrap().name(), "orders/7");
    assert!(family.election(family.count()).is_none());
    let participant = family.participant("a").unwrap().value("x\ny");
    let run = participant.run(|_, _| pending::<Result<(), Error>>());
    assert!(matches!(with_timeout(run).await, Err(Error::Name(_))));
}
