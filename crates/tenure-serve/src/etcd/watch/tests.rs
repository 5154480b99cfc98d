//! Client-side tests of watches, against a fake node that has only a real ledger.

use std::sync::{
    Mutex,
    atomic::{AtomicBool, Ordering},
};

use serde_json::Value;
use tenure_core::{
    ClusterId, Incarnation, NodeId, NodeName, SessionId, WallTime,
    ledger::{
        Command, Ledger, Outcome,
        records::{Blob, Operation, Put, SessionBinding, Transaction},
    },
    timing::Ttl,
};
use tenure_quorum::{
    client::Client,
    transport::LocalClient,
    wire::{
        ClientFrame, ClientRequest, NodeFrame, RecordsReply, RecordsRequest, RecordsResult, Reply,
    },
};
use tokio::{
    io::{
        AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream, Lines, ReadHalf, WriteHalf,
        duplex, split,
    },
    sync::{Notify, mpsc},
};

use super::*;
use crate::etcd::{
    caller,
    connection::Connection,
    hub::WatchHub,
    json,
    listener::serve_connection,
    messages::{Empty, WatchCancelRequest},
    users::Users,
};

/// A node that handles only records requests.
#[derive(Default)]
struct FakeNode {
    ledger: Mutex<Ledger>,
    changed: Notify,
    /// While set, fetches for individual watches get no reply.
    is_busy: AtomicBool,
}

impl FakeNode {
    /// Applies a transaction and returns its revision.
    fn transact(&self, then: Vec<Operation>) -> i64 {
        let transaction = Transaction { then, ..Transaction::default() };
        let mut ledger = self.ledger.lock().unwrap();
        let applied = ledger.apply(None, WallTime::default(), Command::Transact(transaction));
        assert!(matches!(applied.outcome, Outcome::Transacted(_)), "{:?}", applied.outcome);
        self.changed.notify_one();
        to_i64(ledger.revision().get())
    }

    /// Writes a value of this length to each key.
    fn write<K: Into<Blob>>(&self, keys: impl IntoIterator<Item = K>, length: usize) -> i64 {
        let value = Blob::from(vec![b'v'; length]);
        let put = |key: K| {
            let key = key.into();
            let value = Some(value.clone());
            Operation::Put(Put { key, value, session: SessionBinding::Nothing, prev_kv: false })
        };
        self.transact(keys.into_iter().map(put).collect())
    }

    /// Opens a session, which creates a revision without changing a record.
    fn open_session(&self, lease: u64) -> i64 {
        let session = SessionId::lease(lease);
        let ttl = Ttl::try_from(10_000).unwrap();
        let open = Command::OpenSession { session, ttl, supersedes: None };
        let mut ledger = self.ledger.lock().unwrap();
        assert_eq!(ledger.apply(None, WallTime::default(), open).outcome, Outcome::Done);
        to_i64(ledger.revision().get())
    }

    fn next_change(&self) -> u64 {
        self.ledger.lock().unwrap().records().next_change()
    }

    async fn serve(
        self: Arc<Self>,
        mut request_rx: mpsc::Receiver<ClientFrame>,
        tx: mpsc::Sender<NodeFrame>,
    ) {
        let mut waiting = Vec::new();
        loop {
            tokio::select! {
                frame = request_rx.recv() => match frame {
                    Some(ClientFrame { number, request: ClientRequest::Records(request) }) => {
                        waiting.push((number, request));
                    }
                    Some(_) => {}
                    None => return,
                },
                () = self.changed.notified() => {}
            }
            waiting.retain(|(number, request)| {
                let Some(reply) = self.reply_to(request) else { return true };
                let _ = tx.try_send(NodeFrame::Answer { number: *number, reply });
                false
            });
        }
    }

    /// `None` while the request has to wait.
    fn reply_to(&self, request: &RecordsRequest) -> Option<Reply> {
        let ledger = self.ledger.lock().unwrap();
        let records = ledger.records();
        let answer = match request {
            RecordsRequest::Follow { keys: Some(_), .. } if self.is_busy.load(Ordering::SeqCst) => {
                return None;
            }
            RecordsRequest::Follow { since, keys } => match records.since(*since) {
                Err(compacted) => RecordsResult::Forgotten(compacted),
                Ok(mut changed) => {
                    match keys {
                        Some(keys) => changed.changes.retain(|change| keys.contains(&change.key)),
                        None if changed.changes.is_empty() => return None,
                        None => {}
                    }
                    RecordsResult::Changed(changed)
                }
            },
            RecordsRequest::Find { query, .. } => RecordsResult::Found(records.find(query)),
            RecordsRequest::Session { .. } | RecordsRequest::Leases => {
                RecordsResult::Leases(Vec::new())
            }
        };
        Some(Reply::Records(Box::new(RecordsReply {
            revision: ledger.revision(),
            changed: records.latest_change(),
            next: records.next_change(),
            bytes: records.bytes(),
            limits: records.limits(),
            term: 1,
            answer,
        })))
    }
}

/// Starts a port with an empty backlog.
async fn port(node: &Arc<FakeNode>) -> Arc<Port> {
    let (request_tx, request_rx) = mpsc::channel(64);
    let (tx, frames) = mpsc::channel(64);
    tokio::spawn(node.clone().serve(request_rx, tx));
    let end = LocalClient { process: Incarnation::from_random(1), requests: request_tx, frames };
    let identity = (NodeId::new(1).unwrap(), NodeName::new("n1").unwrap());
    let port = Port::new(
        Client::local(end),
        ClusterId::new(1),
        identity,
        Vec::new(),
        Users::default(),
        false,
    );
    let port = Arc::new(port);
    let follower = port.clone();
    tokio::spawn(async move { follow(&follower).await });
    port.hub.wait_until_ready().await;
    port
}

/// The client side of one watch stream.
struct TestClient {
    tx: WriteHalf<DuplexStream>,
    rx: Lines<BufReader<ReadHalf<DuplexStream>>>,
}

impl TestClient {
    async fn connect(port: &Arc<Port>) -> Self {
        let (client_end, server_end) = duplex(64 << 10);
        tokio::spawn(serve_connection(
            server_end,
            false,
            port.clone(),
            Connection::new(caller::Caller::TRUSTED, None),
        ));
        let (rx, mut tx) = split(client_end);
        let head = b"POST /v3/watch HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n";
        tx.write_all(head).await.unwrap();
        Self { tx, rx: BufReader::new(rx).lines() }
    }

    async fn send(&mut self, request: &WatchRequest) {
        let text = serde_json::to_string(request).unwrap();
        let chunk = format!("{:x}\r\n{text}\r\n", text.len());
        self.tx.write_all(chunk.as_bytes()).await.unwrap();
    }

    async fn recv(&mut self) -> WatchResponse {
        loop {
            let line = self.rx.next_line().await.unwrap().expect("the stream stays open");
            // Skip the chunk length lines.
            if line.starts_with('{') {
                let mut json: Value = serde_json::from_str(&line).unwrap();
                return json::from_value(json["result"].take()).unwrap();
            }
        }
    }

    async fn create(&mut self, create: WatchCreateRequest) -> WatchResponse {
        self.send(&WatchRequest { create_request: Some(create), ..Default::default() }).await;
        self.recv().await
    }

    async fn request_progress(&mut self) {
        self.send(&WatchRequest { progress_request: Some(Empty {}), ..Default::default() }).await;
    }

    /// Receives `count` events and returns their revisions, grouped by response.
    async fn changes(&mut self, count: usize) -> Vec<Vec<i64>> {
        let mut revisions: Vec<Vec<i64>> = Vec::new();
        while revisions.iter().map(Vec::len).sum::<usize>() < count {
            let events = self.recv().await.events.into_iter();
            revisions.push(events.map(|event| event.kv.unwrap().mod_revision).collect());
        }
        revisions
    }
}

fn watch_key(key: &str, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest { key: key.into(), start_revision, ..Default::default() }
}

/// Watches all keys that start with this letter.
fn watch_prefix(letter: u8, start_revision: i64) -> WatchCreateRequest {
    let key = vec![letter];
    let range_end = vec![letter + 1];
    WatchCreateRequest { key, range_end, start_revision, ..Default::default() }
}

fn numbered(letter: char, count: usize) -> impl Iterator<Item = String> {
    (0..count).map(move |number| format!("{letter}/{number:05}"))
}

#[tokio::test]
async fn refused_watch_gets_no_id_and_does_not_affect_others() {
    let node = Arc::new(FakeNode::default());
    node.write(["a"], 1);
    let mut client = TestClient::connect(&port(&node).await).await;
    let chosen = || WatchCreateRequest { watch_id: 7, ..watch_key("a", 0) };
    assert_eq!(client.create(chosen()).await.watch_id, 7);
    for refused in [
        chosen(),
        watch_key("a", -1),
        watch_key("\0own", 0),
        WatchCreateRequest { range_end: b"a".to_vec(), ..watch_key("b", 0) },
    ] {
        let response = client.create(refused.clone()).await;
        assert!(
            response.created && response.canceled && !response.cancel_reason.is_empty(),
            "{refused:?}"
        );
        assert_eq!(response.watch_id, NO_WATCH_ID, "{refused:?}");
    }
    assert_eq!(client.create(watch_key("b", 0)).await.watch_id, 0);
    node.write(["a"], 1);
    let response = client.recv().await;
    assert_eq!((response.watch_id, response.events.len()), (7, 1));
}

#[tokio::test]
async fn cancelled_watch_does_not_block_a_progress_response() {
    let node = Arc::new(FakeNode::default());
    let first = node.write(["a"], 1);
    let mut client = TestClient::connect(&port(&node).await).await;
    node.is_busy.store(true, Ordering::SeqCst);
    // Changes from before the port started must be fetched from the node.
    assert!(client.create(watch_key("a", first)).await.created);
    assert!(client.create(watch_key("b", 0)).await.created);
    client.request_progress().await;
    let cancel_request = Some(WatchCancelRequest { watch_id: 0 });
    client.send(&WatchRequest { cancel_request, ..Default::default() }).await;
    assert!(client.recv().await.canceled);
    let response = client.recv().await;
    assert_eq!((response.watch_id, response.events.len()), (NO_WATCH_ID, 0));
    assert!(response.header.unwrap().revision >= first);
}

/// Clients implement consistent reads by waiting until their watch reaches the revision of an
/// earlier response.
#[tokio::test]
async fn regression_progress_covers_revisions_without_record_changes() {
    let node = Arc::new(FakeNode::default());
    node.write(["a"], 1);
    let mut client = TestClient::connect(&port(&node).await).await;
    assert!(client.create(watch_key("a", 0)).await.created);
    let revision = node.open_session(7);
    client.request_progress().await;
    let response = client.recv().await;
    assert_eq!((response.watch_id, response.header.unwrap().revision), (NO_WATCH_ID, revision));
}

#[tokio::test]
async fn regression_progress_is_not_older_than_the_last_event() {
    let node = Arc::new(FakeNode::default());
    let first = node.write(["a"], 1);
    let mut client = TestClient::connect(&port(&node).await).await;
    node.is_busy.store(true, Ordering::SeqCst);
    let lagging_watch_id = client.create(watch_key("a", first)).await.watch_id;
    assert!(client.create(watch_key("b", 0)).await.created);
    client.request_progress().await;
    let written = node.write(["b"], 1);
    assert_eq!(client.recv().await.events.len(), 1);
    node.is_busy.store(false, Ordering::SeqCst);
    node.changed.notify_one();
    assert_eq!(client.recv().await.watch_id, lagging_watch_id);
    let response = client.recv().await;
    assert_eq!(response.watch_id, NO_WATCH_ID);
    assert!(response.header.unwrap().revision >= written);
}

#[tokio::test]
async fn catch_up_is_split_into_bounded_batches() {
    const LENGTH: usize = 60 << 10;
    let node = Arc::new(FakeNode::default());
    node.write(["a"], 1);
    let port = port(&node).await;
    let mut live_client = TestClient::connect(&port).await;
    assert!(live_client.create(watch_prefix(b'm', 0)).await.created);
    let written: Vec<_> = numbered('m', 50).map(|key| node.write([key], LENGTH)).collect();
    assert_eq!(live_client.changes(written.len()).await.concat(), written);
    // Everything is in the backlog now, so the node is not needed.
    node.is_busy.store(true, Ordering::SeqCst);
    let mut late_client = TestClient::connect(&port).await;
    assert!(late_client.create(watch_prefix(b'm', written[0])).await.created);
    let received = late_client.changes(written.len()).await;
    assert_eq!(received.concat(), written);
    let max_events = received.iter().map(Vec::len).max().unwrap();
    assert!(max_events * LENGTH <= MAX_BATCH_BYTES + LENGTH, "{max_events}");
}

#[tokio::test]
async fn large_revision_is_fragmented_only_on_request() {
    let node = Arc::new(FakeNode::default());
    node.write(["a"], 1);
    let port = port(&node).await;
    let mut unfragmented_client = TestClient::connect(&port).await;
    let mut fragmented_client = TestClient::connect(&port).await;
    let create = || WatchCreateRequest { prev_kv: true, ..watch_prefix(b'm', 0) };
    assert!(unfragmented_client.create(create()).await.created);
    assert!(
        fragmented_client.create(WatchCreateRequest { fragment: true, ..create() }).await.created
    );
    // The second write is twice as large, because its events include the previous values.
    for (fragments, event_counts) in [(vec![false], vec![16]), (vec![true, false], vec![8, 8])] {
        let revision = node.write(numbered('m', 16), 60 << 10);
        assert_eq!(unfragmented_client.changes(16).await, [vec![revision; 16]]);
        let mut received = Vec::new();
        for _ in &fragments {
            received.push(fragmented_client.recv().await);
        }
        assert_eq!(received.iter().map(|update| update.fragment).collect::<Vec<_>>(), fragments);
        assert_eq!(
            received.iter().map(|update| update.events.len()).collect::<Vec<_>>(),
            event_counts
        );
    }
}

#[tokio::test]
async fn large_deletion_is_served_from_the_backlog() {
    let node = Arc::new(FakeNode::default());
    let keys: Vec<_> = numbered('m', 4200).collect();
    keys.chunks(100).for_each(|keys| _ = node.write(keys.iter().map(|key| &**key), 1));
    let port = port(&node).await;
    let mut client = TestClient::connect(&port).await;
    assert!(client.create(watch_prefix(b'm', 0)).await.created);
    node.is_busy.store(true, Ordering::SeqCst);
    let revision = node
        .transact(vec![Operation::Delete { keys: KeyRange::with_prefix(b"m"), prev_kv: false }]);
    assert_eq!(client.changes(keys.len()).await, [vec![revision; keys.len()]]);
}

/// Regression: an idle watch was cancelled as compacted, for changes that it had not read yet.
#[tokio::test]
async fn idle_watch_survives_a_change_larger_than_the_nodes_history() {
    let node = Arc::new(FakeNode::default());
    let keys: Vec<_> = numbered('m', 10_000).collect();
    keys.chunks(100).for_each(|keys| _ = node.write(keys.iter().map(|key| &**key), 1));
    let port = port(&node).await;
    let mut client = TestClient::connect(&port).await;
    let idle_watches =
        [client.create(watch_key("a", 0)).await, client.create(watch_prefix(b'b', 0)).await];
    // Below the wake-all threshold.
    node.write(["x"], 1);
    port.hub.wait_for_change(node.next_change()).await;
    node.transact(vec![Operation::Delete { keys: KeyRange::with_prefix(b"m"), prev_kv: false }]);
    port.hub.wait_for_change(node.next_change()).await;
    for (created, key) in idle_watches.iter().zip(["a", "b/1"]) {
        node.write([key], 1);
        let response = client.recv().await;
        assert_eq!(
            (response.watch_id, response.canceled, response.events.len()),
            (created.watch_id, false, 1)
        );
    }
}

/// Writes `count` changes to unwatched keys, 100 per transaction.
fn write_unwatched(node: &FakeNode, count: usize) {
    (0..count).step_by(100).for_each(|_| _ = node.write(numbered('x', 100), 1));
}

/// Mixes both paths: reading the backlog, and direct delivery to parked watches.
#[tokio::test]
async fn every_change_is_delivered_once_and_in_order() {
    const LARGE_VALUE_LEN: usize = 40 << 10;
    let node = Arc::new(FakeNode::default());
    node.write(["a"], 1);
    let port = port(&node).await;
    let mut client = TestClient::connect(&port).await;
    let key_watch_id = client.create(watch_key("m/0", 0)).await.watch_id;
    let prefix_watch_id = client.create(watch_prefix(b'm', 0)).await.watch_id;
    let mut written = [(key_watch_id, Vec::new()), (prefix_watch_id, Vec::new())];
    for step in 0..600_usize {
        // The client is not reading yet, so the large values soon fill its queue.
        let (keys, length): (&[&str], _) = match step * 7919 % 13 {
            0 => (&["m/0", "m/1"], 1),
            1 | 2 => (&["m/1"], 1),
            3 | 4 => (&["x"], 1),
            5 if step > 400 => (&["m/0"], LARGE_VALUE_LEN),
            _ => (&["m/0"], 1),
        };
        let revision = node.write(keys.iter().copied(), length);
        written[0].1.extend(keys.iter().filter(|key| **key == "m/0").map(|_| revision));
        written[1].1.extend(keys.iter().filter(|key| **key != "x").map(|_| revision));
        if step == 300 {
            write_unwatched(&node, 1100);
        }
        // Without a yield, the next change arrives in the same batch.
        for _ in 0..step * 31 % 17 {
            tokio::task::yield_now().await;
        }
    }
    let mut received = [(key_watch_id, Vec::new()), (prefix_watch_id, Vec::new())];
    while received
        .iter()
        .zip(&written)
        .any(|(received, written)| received.1.len() < written.1.len())
    {
        let update = client.recv().await;
        let revisions = update.events.into_iter().map(|event| event.kv.unwrap().mod_revision);
        received[usize::from(update.watch_id == prefix_watch_id)].1.extend(revisions);
    }
    assert_eq!(received, written);
}

#[tokio::test]
async fn watch_on_a_future_revision_skips_earlier_changes() {
    let node = Arc::new(FakeNode::default());
    let first = node.write(["a"], 1);
    let mut client = TestClient::connect(&port(&node).await).await;
    assert!(client.create(watch_key("a", first + 3)).await.created);
    let mut written = Vec::new();
    for _ in 0..5 {
        written.push(node.write(["a"], 1));
        // Yield, so that each change is delivered on its own.
        for _ in 0..20 {
            tokio::task::yield_now().await;
        }
    }
    assert_eq!(client.changes(3).await.concat(), written[2..]);
}

#[tokio::test]
async fn watch_with_empty_key_and_range_end_gets_no_events() {
    let node = Arc::new(FakeNode::default());
    let first = node.write(["a"], 1);
    let mut client = TestClient::connect(&port(&node).await).await;
    for key in ["", "b"] {
        assert!(client.create(watch_key(key, first + 1)).await.created);
    }
    node.write(["a"], 1);
    let second = node.write(["b"], 1);
    assert_eq!(client.changes(1).await.concat(), [second]);
}

#[tokio::test]
async fn idle_watch_reports_progress_only_with_progress_notify() {
    let node = Arc::new(FakeNode::default());
    node.write(["a"], 1);
    let mut client = TestClient::connect(&port(&node).await).await;
    assert!(client.create(watch_key("b", 0)).await.created);
    let created =
        client.create(WatchCreateRequest { progress_notify: true, ..watch_key("a", 0) }).await;
    write_unwatched(&node, 2000);
    let response = client.recv().await;
    assert_eq!((response.watch_id, response.events.len()), (created.watch_id, 0));
    assert!(!response.created && !response.canceled);
    assert!(response.header.unwrap().revision > created.header.unwrap().revision);
}

/// Candidates wait for the deletion of another candidate's key, and may reconnect at any time.
#[tokio::test]
async fn watch_on_an_unchanged_key_survives_compaction() {
    let node = Arc::new(FakeNode::default());
    let revision = node.write(["kept", "written", "deleted"], 1);
    node.write(["written"], 1);
    node.transact(vec![Operation::Delete { keys: KeyRange::one("deleted"), prev_kv: false }]);
    write_unwatched(&node, 11_000);
    let mut client = TestClient::connect(&port(&node).await).await;
    for (key, start) in [("written", revision + 1), ("deleted", revision + 1), ("kept", revision)] {
        let created = client.create(watch_key(key, start)).await;
        assert!(created.created && !created.canceled);
        let response = client.recv().await;
        assert_eq!(response.watch_id, created.watch_id, "{key}");
        assert!(response.canceled && response.compact_revision > revision, "{key}");
    }
    let created = client.create(watch_key("kept", revision + 1)).await;
    client.request_progress().await;
    assert_eq!(client.recv().await.watch_id, NO_WATCH_ID);
    let written = node.write(["kept"], 1);
    let response = client.recv().await;
    assert_eq!((response.watch_id, response.canceled), (created.watch_id, false));
    assert_eq!(response.events[0].kv.as_ref().unwrap().mod_revision, written);
}

/// Regression: a fetch kept retrying for as long as its client stayed connected.
#[test]
fn fetch_stops_retrying_when_the_client_has_stopped() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (request_tx, _request_rx) = mpsc::channel(1);
    let (_frame_tx, frames) = mpsc::channel(1);
    let end = LocalClient { process: Incarnation::from_random(1), requests: request_tx, frames };
    let first = runtime();
    let client = first.block_on(async { Client::local(end) });
    drop(first);
    let hub = WatchHub::new();
    let keys = KeyRange::one("a");
    let fetched = hub.fetch(&client, ChangeCursor::Number(0), &keys, Revision::default());
    assert!(matches!(runtime().block_on(fetched), Err(ClientError::Stopped)));
}
