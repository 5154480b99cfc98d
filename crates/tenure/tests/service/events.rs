//! Events and their log lines.

use std::{
    io,
    sync::{Mutex, mpsc},
};

use core::time::Duration;
use tenure::{CandidateId, Elector, Error, EventKind, Loss, testing};
use tokio_stream::StreamExt;

use super::{become_leader, elector, events_until, with_timeout};

#[tokio::test]
async fn each_tenure_has_one_start_and_one_end_event() {
    let one = elector("steps").await;
    let two = elector("steps").await;
    let events = one.events();
    let mut second_events = two.events();
    let (mut first, leadership) = become_leader(&one, "one").await;
    let mut tokens = vec![leadership.token()];
    let mut second = two.candidate("e", "two").start().unwrap();
    events_until(&mut second_events, "waiting").await;
    let mut hand_back = async |leadership| {
        drop(leadership);
        let other = with_timeout(second.elected()).await.unwrap();
        // Returns once the first candidate has rejoined the queue.
        two.election("e").ask_handover(Some("one")).await.unwrap();
        drop(other);
        let leadership = with_timeout(first.elected()).await.unwrap();
        tokens.push(leadership.token());
        leadership
    };
    leadership.transfer(CandidateId::new("two").unwrap());
    let leadership = hand_back(None).await;
    one.election("e").ask_handover(None).await.unwrap();
    let leadership = hand_back(Some(leadership)).await;
    one.election("e").evict().await.unwrap();
    let leadership = hand_back(Some(leadership)).await;
    testing::lose_lease(&one).await.unwrap();
    let leadership = hand_back(Some(leadership)).await;
    one.close();
    let events: Vec<_> = with_timeout(events.collect()).await;
    drop(leadership);
    assert!(
        events
            .iter()
            .all(|event| event.election.as_str() == "e" && event.candidate.as_str() == "one")
    );
    let tenure_events = events.into_iter().filter_map(|event| Some((event.token?, event.kind)));
    let end_events = [
        vec![EventKind::HandedOver { to: CandidateId::new("two").ok() }],
        vec![EventKind::HandoverAsked, EventKind::HandedOver { to: None }],
        vec![EventKind::Lost(Loss::Evicted)],
        vec![EventKind::Lost(Loss::SessionGone)],
        vec![EventKind::Resigned],
    ];
    let expected = tokens.into_iter().zip(end_events).flat_map(|(token, end)| {
        [EventKind::Elected].into_iter().chain(end).map(move |kind| (token, kind))
    });
    assert_eq!(tenure_events.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
}

/// Regression: the first campaign was ended silently.
#[tokio::test]
async fn replaced_event_is_emitted_only_for_live_campaigns() {
    let holder = elector("replaced").await;
    let elector = elector("replaced").await;
    let _held = become_leader(&holder, "holder").await;
    let mut events = elector.events();
    drop(elector.candidate("e", "dropped").start().unwrap());
    let mut first = elector.candidate("e", "first").start().unwrap();
    assert!(!events_until(&mut events, "waiting").await.contains(&"replaced"));
    let _second = elector.candidate("e", "second").start().unwrap();
    assert!(matches!(with_timeout(first.elected()).await, Err(Error::Left)));
    let mut events = events.filter(|event| event.kind.as_str() == "replaced");
    let event = with_timeout(events.next()).await.unwrap();
    let by = CandidateId::new("second").unwrap();
    assert_eq!((event.candidate.as_str(), event.kind), ("first", EventKind::Replaced { by }));
}

/// A log writer that blocks until each line is read.
struct Pipe(mpsc::SyncSender<String>);

impl io::Write for Pipe {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        // Other tests of this process have elections, too.
        if text.contains("election=logged") || text.contains("twin") {
            let _ = self.0.send(text.into_owned());
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn blocked_log_does_not_delay_renewals() {
    let (pipe, lines) = mpsc::sync_channel(0);
    tracing_subscriber::fmt().with_writer(Mutex::new(Pipe(pipe))).with_ansi(false).init();
    let elector = Elector::builder().ttl(Duration::from_secs(2)).connect("mem://log");
    let elector = elector.await.unwrap();
    let mut campaign = elector.candidate("logged", "one").start().unwrap();
    let leadership = with_timeout(campaign.elected()).await.unwrap();
    let mut renewals = elector.renewals();
    for _ in 0..2 {
        with_timeout(renewals.next()).await.unwrap();
    }
    testing::lose_lease(&elector).await.unwrap();
    let fields = format!("election=logged candidate=one token={}", leadership.token());
    let leads = lines.recv().unwrap();
    let lost = lines.recv().unwrap();
    assert!(
        leads.contains("INFO tenure::elections: acquired leadership") && leads.contains(&fields),
        "{leads}"
    );
    assert!(lost.contains("WARN tenure::elections: lost leadership: the store"), "{lost}");
    assert!(lost.contains(&format!(r#"{fields} loss="session_gone""#)), "{lost}");

    // Regression: only campaign events went through the log thread, so this warning blocked.
    let holder = super::elector("log").await;
    let mut held = holder.candidate("e", "duplicate-twin").start().unwrap();
    let _held = with_timeout(held.elected()).await.unwrap();
    let mut refusals = elector.refusals();
    let _refused = elector.candidate("e", "duplicate-twin").start().unwrap();
    let why = with_timeout(refusals.next()).await.unwrap();
    let expected =
        format!("WARN tenure::refusals: the store refused the request; retrying why={why}");
    while !lines.recv_timeout(Duration::from_secs(20)).unwrap().contains(&expected) {}
}
