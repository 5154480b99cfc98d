//! Watches as a client sees them, over a port whose node has a real ledger and nothing else.

use std::sync::{
    Mutex,
    atomic::{AtomicBool, Ordering},
};

use serde_json::Value;
use tenure_core::{
    ClusterId, Incarnation, NodeId, NodeName, SessionId, WallTime,
    ledger::{
        Command, Ledger, Outcome,
        records::{Blob, Bound, Operation, Put, Transaction},
    },
    timing::Ttl,
};
use tenure_quorum::{
    client::Client,
    transport::LocalClient,
    wire::{AboutRecords, ClientFrame, NodeFrame, Question, RecordsAnswer, RecordsReply, Reply},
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
    hub::Hub,
    json,
    listener::speak,
    messages::{Empty, WatchCancelRequest},
    users::Users,
};

/// A node, as far as a port asks it about records.
#[derive(Default)]
struct Node {
    ledger: Mutex<Ledger>,
    changed: Notify,
    /// The node has no time for a watch that asks for itself.
    is_busy: AtomicBool,
}

impl Node {
    /// Carries this out at once, and gives its revision.
    fn transact(&self, then: Vec<Operation>) -> i64 {
        let transaction = Transaction { then, ..Transaction::default() };
        let mut ledger = self.ledger.lock().unwrap();
        let applied = ledger.apply(None, WallTime::default(), Command::Transact(transaction));
        assert!(matches!(applied.outcome, Outcome::Transacted(_)), "{:?}", applied.outcome);
        self.changed.notify_one();
        signed(ledger.revision().get())
    }

    /// Writes so many bytes to each of these keys.
    fn write<K: Into<Blob>>(&self, keys: impl IntoIterator<Item = K>, length: usize) -> i64 {
        let value = Blob::from(vec![b'v'; length]);
        let put = |key: K| {
            let (key, value) = (key.into(), Some(value.clone()));
            Operation::Put(Put { key, value, session: Bound::Nothing, tell: false })
        };
        self.transact(keys.into_iter().map(put).collect())
    }

    /// Opens a session, which no record tells of.
    fn open(&self, lease: u64) -> i64 {
        let (session, ttl) = (SessionId::lease(lease), Ttl::try_from(10_000).unwrap());
        let open = Command::OpenSession { session, ttl, supersedes: None };
        let mut ledger = self.ledger.lock().unwrap();
        assert_eq!(ledger.apply(None, WallTime::default(), open).outcome, Outcome::Done);
        signed(ledger.revision().get())
    }

    fn next_change(&self) -> u64 {
        self.ledger.lock().unwrap().records().next_change()
    }

    async fn serve(
        self: Arc<Self>,
        mut questions: mpsc::Receiver<ClientFrame>,
        to: mpsc::Sender<NodeFrame>,
    ) {
        let mut waiting = Vec::new();
        loop {
            tokio::select! {
                asked = questions.recv() => match asked {
                    Some(ClientFrame { number, question: Question::Records(about) }) => {
                        waiting.push((number, about));
                    }
                    Some(_) => {}
                    None => return,
                },
                () = self.changed.notified() => {}
            }
            waiting.retain(|(number, about)| {
                let Some(reply) = self.answer(about) else { return true };
                let _ = to.try_send(NodeFrame::Answer { number: *number, reply });
                false
            });
        }
    }

    /// None as long as the question has to wait.
    fn answer(&self, about: &AboutRecords) -> Option<Reply> {
        let ledger = self.ledger.lock().unwrap();
        let records = ledger.records();
        let answer = match about {
            AboutRecords::Follow { keys: Some(_), .. } if self.is_busy.load(Ordering::SeqCst) => {
                return None;
            }
            AboutRecords::Follow { since, keys } => match records.since(*since) {
                Err(forgotten) => RecordsAnswer::Forgotten(forgotten),
                Ok(mut changed) => {
                    match keys {
                        Some(keys) => changed.changes.retain(|change| keys.contain(&change.key)),
                        None if changed.changes.is_empty() => return None,
                        None => {}
                    }
                    RecordsAnswer::Changed(changed)
                }
            },
            AboutRecords::Find { query, .. } => RecordsAnswer::Found(records.find(query)),
            AboutRecords::Session { .. } | AboutRecords::Leases => {
                RecordsAnswer::Leases(Vec::new())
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

/// A port that knows of nothing that was written before it began.
async fn port(node: &Arc<Node>) -> Arc<Port> {
    let (questions, asked) = mpsc::channel(64);
    let (to, frames) = mpsc::channel(64);
    tokio::spawn(node.clone().serve(asked, to));
    let end = LocalClient { process: Incarnation::from_random(1), questions, frames };
    let me = (NodeId::new(1).unwrap(), NodeName::new("n1").unwrap());
    let port =
        Port::new(Client::local(end), ClusterId::new(1), me, Vec::new(), Users::default(), false);
    let port = Arc::new(port);
    let follower = port.clone();
    tokio::spawn(async move { follow(&follower).await });
    port.hub.begun().await;
    port
}

/// One call of a client.
struct Caller {
    to: WriteHalf<DuplexStream>,
    from: Lines<BufReader<ReadHalf<DuplexStream>>>,
}

impl Caller {
    async fn begin(port: &Arc<Port>) -> Self {
        let (near, far) = duplex(64 << 10);
        tokio::spawn(speak(far, false, port.clone(), caller::Caller::TRUSTED));
        let (from, mut to) = split(near);
        let head = b"POST /v3/watch HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n";
        to.write_all(head).await.unwrap();
        Self { to, from: BufReader::new(from).lines() }
    }

    async fn ask(&mut self, request: &WatchRequest) {
        let text = serde_json::to_string(request).unwrap();
        let chunk = format!("{:x}\r\n{text}\r\n", text.len());
        self.to.write_all(chunk.as_bytes()).await.unwrap();
    }

    async fn told(&mut self) -> WatchResponse {
        loop {
            let line = self.from.next_line().await.unwrap().expect("the call goes on");
            // The length of a chunk stands before it.
            if line.starts_with('{') {
                let mut said: Value = serde_json::from_str(&line).unwrap();
                return json::understand(said["result"].take()).unwrap();
            }
        }
    }

    async fn create(&mut self, create: WatchCreateRequest) -> WatchResponse {
        self.ask(&WatchRequest { create_request: Some(create), ..Default::default() }).await;
        self.told().await
    }

    async fn ask_for_progress(&mut self) {
        self.ask(&WatchRequest { progress_request: Some(Empty {}), ..Default::default() }).await;
    }

    /// The revisions of so many changes, by messages.
    async fn changes(&mut self, count: usize) -> Vec<Vec<i64>> {
        let mut all: Vec<Vec<i64>> = Vec::new();
        while all.iter().map(Vec::len).sum::<usize>() < count {
            let events = self.told().await.events.into_iter();
            all.push(events.map(|event| event.kv.unwrap().mod_revision).collect());
        }
        all
    }
}

fn on(key: &str, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest { key: key.into(), start_revision, ..Default::default() }
}

/// All keys that begin with this letter.
fn below(letter: u8, start_revision: i64) -> WatchCreateRequest {
    let (key, range_end) = (vec![letter], vec![letter + 1]);
    WatchCreateRequest { key, range_end, start_revision, ..Default::default() }
}

fn numbered(letter: char, count: usize) -> impl Iterator<Item = String> {
    (0..count).map(move |number| format!("{letter}/{number:05}"))
}

#[tokio::test]
async fn a_watch_that_is_refused_has_no_number_and_disturbs_no_other() {
    let node = Arc::new(Node::default());
    node.write(["a"], 1);
    let mut caller = Caller::begin(&port(&node).await).await;
    let chosen = || WatchCreateRequest { watch_id: 7, ..on("a", 0) };
    assert_eq!(caller.create(chosen()).await.watch_id, 7);
    for refused in [
        chosen(),
        on("a", -1),
        on("\0own", 0),
        WatchCreateRequest { range_end: b"a".to_vec(), ..on("b", 0) },
    ] {
        let told = caller.create(refused.clone()).await;
        assert!(told.created && told.canceled && !told.cancel_reason.is_empty(), "{refused:?}");
        assert_eq!(told.watch_id, ALL, "{refused:?}");
    }
    assert_eq!(caller.create(on("b", 0)).await.watch_id, 0);
    node.write(["a"], 1);
    let told = caller.told().await;
    assert_eq!((told.watch_id, told.events.len()), (7, 1));
}

#[tokio::test]
async fn a_watch_that_is_cancelled_delays_no_word_of_progress() {
    let node = Arc::new(Node::default());
    let first = node.write(["a"], 1);
    let mut caller = Caller::begin(&port(&node).await).await;
    node.is_busy.store(true, Ordering::SeqCst);
    // The node has to be asked for what was before the port began.
    assert!(caller.create(on("a", first)).await.created);
    assert!(caller.create(on("b", 0)).await.created);
    caller.ask_for_progress().await;
    let cancel_request = Some(WatchCancelRequest { watch_id: 0 });
    caller.ask(&WatchRequest { cancel_request, ..Default::default() }).await;
    assert!(caller.told().await.canceled);
    let told = caller.told().await;
    assert_eq!((told.watch_id, told.events.len()), (ALL, 0));
    assert!(told.header.unwrap().revision >= first);
}

/// Clients read so as to see what was there when they asked: they wait until their watch has come as far as
/// an answer that they were given.
#[tokio::test]
async fn regression_a_word_of_progress_is_as_new_as_any_answer() {
    let node = Arc::new(Node::default());
    node.write(["a"], 1);
    let mut caller = Caller::begin(&port(&node).await).await;
    assert!(caller.create(on("a", 0)).await.created);
    let revision = node.open(7);
    caller.ask_for_progress().await;
    let told = caller.told().await;
    assert_eq!((told.watch_id, told.header.unwrap().revision), (ALL, revision));
}

#[tokio::test]
async fn regression_a_word_of_progress_is_not_older_than_the_last_news() {
    let node = Arc::new(Node::default());
    let first = node.write(["a"], 1);
    let mut caller = Caller::begin(&port(&node).await).await;
    node.is_busy.store(true, Ordering::SeqCst);
    let late = caller.create(on("a", first)).await.watch_id;
    assert!(caller.create(on("b", 0)).await.created);
    caller.ask_for_progress().await;
    let written = node.write(["b"], 1);
    assert_eq!(caller.told().await.events.len(), 1);
    node.is_busy.store(false, Ordering::SeqCst);
    node.changed.notify_one();
    assert_eq!(caller.told().await.watch_id, late);
    let told = caller.told().await;
    assert_eq!(told.watch_id, ALL);
    assert!(told.header.unwrap().revision >= written);
}

#[tokio::test]
async fn a_client_that_was_away_is_given_no_more_at_once_than_it_reads() {
    const LENGTH: usize = 60 << 10;
    let node = Arc::new(Node::default());
    node.write(["a"], 1);
    let port = port(&node).await;
    let mut present = Caller::begin(&port).await;
    assert!(present.create(below(b'm', 0)).await.created);
    let written: Vec<_> = numbered('m', 50).map(|key| node.write([key], LENGTH)).collect();
    assert_eq!(present.changes(written.len()).await.concat(), written);
    // By now the port knows all of that, and need not ask the node.
    node.is_busy.store(true, Ordering::SeqCst);
    let mut late = Caller::begin(&port).await;
    assert!(late.create(below(b'm', written[0])).await.created);
    let told = late.changes(written.len()).await;
    assert_eq!(told.concat(), written);
    let longest = told.iter().map(Vec::len).max().unwrap();
    assert!(longest * LENGTH <= ENOUGH + LENGTH, "{longest}");
}

#[tokio::test]
async fn a_revision_that_is_too_long_comes_in_fragments_if_the_client_reads_them() {
    let node = Arc::new(Node::default());
    node.write(["a"], 1);
    let port = port(&node).await;
    let mut whole = Caller::begin(&port).await;
    let mut parts = Caller::begin(&port).await;
    let create = || WatchCreateRequest { prev_kv: true, ..below(b'm', 0) };
    assert!(whole.create(create()).await.created);
    assert!(parts.create(WatchCreateRequest { fragment: true, ..create() }).await.created);
    // With what was there before, the second time is twice as long.
    for (fragments, of_each) in [(vec![false], vec![16]), (vec![true, false], vec![8, 8])] {
        let revision = node.write(numbered('m', 16), 60 << 10);
        assert_eq!(whole.changes(16).await, [vec![revision; 16]]);
        let mut told = Vec::new();
        for _ in &fragments {
            told.push(parts.told().await);
        }
        assert_eq!(told.iter().map(|news| news.fragment).collect::<Vec<_>>(), fragments);
        assert_eq!(told.iter().map(|news| news.events.len()).collect::<Vec<_>>(), of_each);
    }
}

#[tokio::test]
async fn whoever_hears_of_many_deletions_at_once_need_not_ask_the_node() {
    let node = Arc::new(Node::default());
    let keys: Vec<_> = numbered('m', 4200).collect();
    keys.chunks(100).for_each(|keys| _ = node.write(keys.iter().map(|key| &**key), 1));
    let port = port(&node).await;
    let mut caller = Caller::begin(&port).await;
    assert!(caller.create(below(b'm', 0)).await.created);
    node.is_busy.store(true, Ordering::SeqCst);
    let revision =
        node.transact(vec![Operation::Delete { keys: Keys::beginning_with(b"m"), tell: false }]);
    assert_eq!(caller.changes(keys.len()).await, [vec![revision; keys.len()]]);
}

/// Regression: a quiet watch was told that changes which it had not looked at yet were forgotten.
#[tokio::test]
async fn a_quiet_watch_outlasts_a_change_of_more_than_the_node_remembers() {
    let node = Arc::new(Node::default());
    let keys: Vec<_> = numbered('m', 10_000).collect();
    keys.chunks(100).for_each(|keys| _ = node.write(keys.iter().map(|key| &**key), 1));
    let port = port(&node).await;
    let mut caller = Caller::begin(&port).await;
    let quiet = [caller.create(on("a", 0)).await, caller.create(below(b'b', 0)).await];
    // Too little to wake anybody for.
    node.write(["x"], 1);
    port.hub.reached(node.next_change()).await;
    node.transact(vec![Operation::Delete { keys: Keys::beginning_with(b"m"), tell: false }]);
    port.hub.reached(node.next_change()).await;
    for (created, key) in quiet.iter().zip(["a", "b/1"]) {
        node.write([key], 1);
        let told = caller.told().await;
        assert_eq!((told.watch_id, told.canceled, told.events.len()), (created.watch_id, false, 1));
    }
}

/// So many changes, a hundred at once, to keys that nobody here watches.
fn go_on(node: &Node, count: usize) {
    (0..count).step_by(100).for_each(|_| _ = node.write(numbered('x', 100), 1));
}

/// Calls look for some changes by themselves, and are told of others while they rest.
#[tokio::test]
async fn every_change_is_told_once_and_in_order_however_it_comes() {
    const LONG: usize = 40 << 10;
    let node = Arc::new(Node::default());
    node.write(["a"], 1);
    let port = port(&node).await;
    let mut caller = Caller::begin(&port).await;
    let one = caller.create(on("m/0", 0)).await.watch_id;
    let all = caller.create(below(b'm', 0)).await.watch_id;
    let mut written = [(one, Vec::new()), (all, Vec::new())];
    for step in 0..600_usize {
        // Nobody reads: the longer ones soon have to wait.
        let (keys, length): (&[&str], _) = match step * 7919 % 13 {
            0 => (&["m/0", "m/1"], 1),
            1 | 2 => (&["m/1"], 1),
            3 | 4 => (&["x"], 1),
            5 if step > 400 => (&["m/0"], LONG),
            _ => (&["m/0"], 1),
        };
        let revision = node.write(keys.iter().copied(), length);
        written[0].1.extend(keys.iter().filter(|key| **key == "m/0").map(|_| revision));
        written[1].1.extend(keys.iter().filter(|key| **key != "x").map(|_| revision));
        if step == 300 {
            go_on(&node, 1100);
        }
        // Without a pause, the next change comes together with this one.
        for _ in 0..step * 31 % 17 {
            tokio::task::yield_now().await;
        }
    }
    let mut told = [(one, Vec::new()), (all, Vec::new())];
    while told.iter().zip(&written).any(|(told, written)| told.1.len() < written.1.len()) {
        let news = caller.told().await;
        let revisions = news.events.into_iter().map(|event| event.kv.unwrap().mod_revision);
        told[usize::from(news.watch_id == all)].1.extend(revisions);
    }
    assert_eq!(told, written);
}

#[tokio::test]
async fn a_watch_that_begins_later_is_told_of_nothing_before() {
    let node = Arc::new(Node::default());
    let first = node.write(["a"], 1);
    let mut caller = Caller::begin(&port(&node).await).await;
    assert!(caller.create(on("a", first + 3)).await.created);
    let mut written = Vec::new();
    for _ in 0..5 {
        written.push(node.write(["a"], 1));
        // One at a time.
        for _ in 0..20 {
            tokio::task::yield_now().await;
        }
    }
    assert_eq!(caller.changes(3).await.concat(), written[2..]);
}

#[tokio::test]
async fn a_watch_without_a_key_and_an_end_sees_nothing() {
    let node = Arc::new(Node::default());
    let first = node.write(["a"], 1);
    let mut caller = Caller::begin(&port(&node).await).await;
    for key in ["", "b"] {
        assert!(caller.create(on(key, first + 1)).await.created);
    }
    node.write(["a"], 1);
    let second = node.write(["b"], 1);
    assert_eq!(caller.changes(1).await.concat(), [second]);
}

#[tokio::test]
async fn a_silent_watch_says_how_far_it_is_if_the_client_wants_to_hear_that() {
    let node = Arc::new(Node::default());
    node.write(["a"], 1);
    let mut caller = Caller::begin(&port(&node).await).await;
    assert!(caller.create(on("b", 0)).await.created);
    let created = caller.create(WatchCreateRequest { progress_notify: true, ..on("a", 0) }).await;
    go_on(&node, 2000);
    let told = caller.told().await;
    assert_eq!((told.watch_id, told.events.len()), (created.watch_id, 0));
    assert!(!told.created && !told.canceled);
    assert!(told.header.unwrap().revision > created.header.unwrap().revision);
}

/// Candidates wait for the end of another one's record, and connect again whenever they must.
#[tokio::test]
async fn a_key_is_watched_on_although_what_happened_is_forgotten_unless_it_has_changed() {
    let node = Arc::new(Node::default());
    let revision = node.write(["kept", "written", "deleted"], 1);
    node.write(["written"], 1);
    node.transact(vec![Operation::Delete { keys: Keys::one("deleted"), tell: false }]);
    go_on(&node, 11_000);
    let mut caller = Caller::begin(&port(&node).await).await;
    for (key, start) in [("written", revision + 1), ("deleted", revision + 1), ("kept", revision)] {
        let created = caller.create(on(key, start)).await;
        assert!(created.created && !created.canceled);
        let told = caller.told().await;
        assert_eq!(told.watch_id, created.watch_id, "{key}");
        assert!(told.canceled && told.compact_revision > revision, "{key}");
    }
    let created = caller.create(on("kept", revision + 1)).await;
    caller.ask_for_progress().await;
    assert_eq!(caller.told().await.watch_id, ALL);
    let written = node.write(["kept"], 1);
    let told = caller.told().await;
    assert_eq!((told.watch_id, told.canceled), (created.watch_id, false));
    assert_eq!(told.events[0].kv.as_ref().unwrap().mod_revision, written);
}

/// Each call that asked the node went on asking for as long as its client was there.
#[test]
fn a_port_whose_way_to_the_node_has_ended_asks_no_more() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let ((questions, _asked), (_to, frames)) = (mpsc::channel(1), mpsc::channel(1));
    let end = LocalClient { process: Incarnation::from_random(1), questions, frames };
    let first = runtime();
    let client = first.block_on(async { Client::local(end) });
    drop(first);
    let (hub, keys) = (Hub::new(), Keys::one("a"));
    let fetched = hub.fetch(&client, Since::Number(0), &keys, Revision::default());
    assert!(matches!(runtime().block_on(fetched), Err(ClientError::Stopped)));
}
