//! Tests that step a driver by hand.

use core::time::Duration;
use tempfile::TempDir;
use tenure_core::{NodeName, RequestId, SessionId, ledger::Command, timing::Ttl};
use tenure_replica::WriteRequest;
use tokio::sync::mpsc::unbounded_channel;

use super::{Driver, DriverEvent, NodeCommand};
use crate::{
    clock,
    node::{NodeConfig, NodeMode, Notifier, Start, start_node},
    transport::{LocalClient, TransportEvent, local_pair},
    wire::{ClientFrame, ClientRequest, NodeFrame},
};

/// A lone founder whose first write is never reported as durable, so it has no quorum.
struct Fixture {
    driver: Box<Driver>,
    /// The driver's key of the client.
    client: u64,
    client_end: LocalClient,
    _directory: TempDir,
}

impl Fixture {
    async fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let name = NodeName::new("a").unwrap();
        let peers = vec![(name.clone(), String::from("127.0.0.1:1"))];
        let start = Start::Found { peers, cluster: None };
        let listen = String::from("127.0.0.1:0");
        let config = NodeConfig::new(name, directory.path().join("a"), listen, start);
        let notifier = Notifier {
            notices: unbounded_channel().0,
            commits: unbounded_channel().0,
            lag: Default::default(),
            is_excluded: Default::default(),
            needs_restart: Default::default(),
            stop_reason: Default::default(),
        };
        let mut driver = match start_node(config, &notifier).await.unwrap() {
            NodeMode::Replica(driver) => driver,
            NodeMode::Relay(_) => panic!("a founder keeps the log"),
        };
        let (client_end, node_end) = local_pair(driver.transport.identity().incarnation);
        driver.transport.attach(node_end);
        let event = driver.inbox.next().await.unwrap();
        let TransportEvent::ClientUp { client, .. } = &event else { panic!("{event:?}") };
        let client = *client;
        driver.on_transport(event);
        Self { driver, client, client_end, _directory: directory }
    }

    fn send(&mut self, number: u64, request: ClientRequest) {
        self.driver.on_request(self.client, ClientFrame { number, request });
    }

    /// Waits for the next disk or timer event.
    async fn next_event(&mut self) -> DriverEvent {
        let driver = &mut *self.driver;
        driver.timer.set(driver.replica.next_deadline()).unwrap();
        tokio::select! {
            Some(event) = driver.disk_events.recv() => DriverEvent::Disk(event),
            () = driver.timer.expired() => DriverEvent::Timer,
        }
    }

    fn received(&mut self) -> Vec<NodeFrame> {
        self.driver.voter.sink().flush();
        std::iter::from_fn(|| self.client_end.frames.try_recv().ok()).collect()
    }
}

/// Regression: every new relay caused a scan of all connected relays.
#[tokio::test]
async fn relay_updates_are_rate_limited() {
    let mut fixture = Fixture::new().await;
    let driver = &mut fixture.driver;
    let now = clock::moment();
    assert_eq!(driver.relay_update_deadline(), None);
    driver.relays_changed = true;
    driver.report_relays(now);
    assert_eq!(driver.relay_update_deadline(), None);
    driver.relays_changed = true;
    driver.report_relays(now);
    let next = driver.relay_update_deadline().unwrap();
    assert!(next > now);
    driver.report_relays(next);
    assert_eq!(driver.relay_update_deadline(), None);
}

/// Regression: the node read no sockets and missed the stop command until it had responded to all
/// requests.
#[tokio::test]
async fn node_can_be_stopped_under_request_flood() {
    const REQUESTS: usize = 1000;
    let Fixture { mut driver, mut client_end, _directory, .. } = Fixture::new().await;
    for number in 0..REQUESTS as u64 {
        client_end.requests.try_send(ClientFrame { number, request: ClientRequest::Ping }).unwrap();
    }
    while driver.inbox.backlog() < REQUESTS {
        tokio::task::yield_now().await;
    }
    let (control_tx, mut control_rx) = unbounded_channel();
    // Like the socket readers, this task runs only when the driver yields.
    let stop_task = tokio::spawn(async move { control_tx.send(NodeCommand::Stop) });
    driver.run(&mut control_rx).await;
    stop_task.await.unwrap().unwrap();
    let responses = std::iter::from_fn(|| client_end.frames.try_recv().ok()).count();
    assert!((1..REQUESTS).contains(&responses), "{responses}");
}

/// Regression: at each step of a failover, the outputs of a write waited for the whole request
/// backlog, or for five milliseconds.
#[tokio::test]
async fn write_outcome_does_not_wait_for_request_backlog() {
    const BACKLOG: usize = 100;
    let mut fixture = Fixture::new().await;
    let process = fixture.client_end.process;
    let session = SessionId { process, number: 1 };
    let request = RequestId { process, number: 1 };
    let ttl = Ttl::new(Duration::from_secs(5)).unwrap();
    let open_session =
        WriteRequest::Command(Command::OpenSession { session, ttl, supersedes: None });
    fixture.send(0, ClientRequest::Write { request, write: open_session });
    let is_outcome = |frame: &NodeFrame| matches!(frame, NodeFrame::Answer { number: 0, .. });
    let frames = loop {
        for number in 1..=BACKLOG as u64 {
            let request = ClientFrame { number, request: ClientRequest::Ping };
            fixture.client_end.requests.try_send(request).unwrap();
        }
        while fixture.driver.inbox.backlog() < BACKLOG {
            tokio::task::yield_now().await;
        }
        let event = fixture.next_event().await;
        fixture.driver.step(event);
        let frames = fixture.received();
        if frames.iter().any(is_outcome) {
            break frames;
        }
    };
    assert!(is_outcome(&frames[0]) && frames.len() > 1, "{frames:?}");
}

/// Regression: with a backlog, a node processes outputs twice per step. After a failure to persist
/// the founders, the second pass sent the outputs that depended on that write.
#[tokio::test]
async fn failed_node_sends_nothing() {
    let mut fixture = Fixture::new().await;
    fixture.driver.stop_reason = Some(Some(String::from("the disk is full").into()));
    fixture.send(1, ClientRequest::TransferQuorum { to: None });
    fixture.driver.process_outputs();
    let frames = fixture.received();
    assert!(frames.is_empty(), "{frames:?}");
}

/// Regression: a quorum leader that only served reads sent no heartbeats.
#[tokio::test]
async fn replica_ticks_under_read_only_load() {
    let mut fixture = Fixture::new().await;
    let due_at = fixture.driver.replica.next_deadline();
    while clock::moment() < due_at {
        fixture.driver.timer.set(due_at).unwrap();
        fixture.driver.timer.expired().await;
    }
    let request = ClientFrame { number: 1, request: ClientRequest::Ping };
    fixture.client_end.requests.send(request).await.unwrap();
    let event = fixture.driver.inbox.next().await.unwrap();
    fixture.driver.step(DriverEvent::Transport(event));
    assert!(fixture.driver.replica.next_deadline() > due_at);
}
