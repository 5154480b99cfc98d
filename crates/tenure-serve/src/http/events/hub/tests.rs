//! Tests of event streams, without a node.

use tokio::sync::Semaphore;

use super::*;

/// A vacant election on a lease-only store.
fn vacant_push(election: &str, revision: u64) -> Arc<Push> {
    let view = View::Vacant;
    let revision = Revision::new(revision);
    let observation = Observation { view, revision, age: Duration::ZERO, reason: None };
    summary_to_push(lease_only_summary(ElectionName::new(election).unwrap(), observation)).into()
}

/// Subscribes to one election, on a hub with this heartbeat interval.
fn subscribe(election: &str, heartbeat: Duration) -> (Arc<EventHub>, mpsc::Receiver<Bytes>) {
    let mut hub = EventHub::new(SharedSource::default(), Arc::new(Metrics::default()));
    Arc::get_mut(&mut hub).unwrap().heartbeat_interval = heartbeat;
    let (sender, receiver) = mpsc::channel(1);
    let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
    let only = Some(ElectionName::new(election).unwrap());
    tokio::spawn(Arc::clone(&hub).follow(
        EventFilter { election_filter: only, ..EventFilter::default() },
        sender,
        permit,
    ));
    (hub, receiver)
}

#[tokio::test]
async fn snapshot_sends_the_event_id_last() {
    let (hub, mut receiver) = subscribe("e", HEARTBEAT_INTERVAL);
    let text = String::from_utf8(receiver.recv().await.unwrap().to_vec()).unwrap();
    // With an earlier id, a reader that is cut off would resume past state that it never received.
    let (data, id_line) = text.trim_end().rsplit_once('\n').unwrap();
    assert!(data.starts_with("data: ") && !data.contains("id: "), "{text}");
    assert_eq!(id_line, format!("id: {}-0", hub.id_prefix));
}

/// Clients and proxies close idle connections.
#[tokio::test]
async fn idle_stream_gets_heartbeats_while_other_elections_change() {
    let (hub, mut receiver) = subscribe("quiet", Duration::from_millis(20));
    assert!(receiver.recv().await.unwrap().starts_with(b"data: "));
    let changes = async {
        for revision in 1.. {
            hub.on_push(&vacant_push("busy", revision));
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        chunk = receiver.recv() => assert_eq!(chunk.unwrap(), HEARTBEAT_COMMENT),
        () = changes => {}
    }
}

#[test]
fn new_election_on_a_lease_only_store_is_reported_once() {
    let mut log = EventLog::default();
    // This election was already sent to a reader.
    let Push { election, sighting: observation, .. } = Arc::unwrap_or_clone(vacant_push("old", 1));
    log.mark_sent(&lease_only_summary(election, observation));
    for _ in 0..2 {
        log.apply(&vacant_push("old", 1));
        log.apply(&vacant_push("new", 2));
        let logged: Vec<_> =
            log.entries.iter().map(|logged| logged.push.election.as_str()).collect();
        assert_eq!(logged, ["new"]);
    }
}
