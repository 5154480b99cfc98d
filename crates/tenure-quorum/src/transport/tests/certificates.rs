//! Which certificates are let in, over real sockets.

use std::time::Duration;

use proptest::prelude::*;
use tenure_core::{Incarnation, NodeName, RequestId, ledger::Location};
use tenure_replica::{MemberWish, Wish};
use tokio::time::{sleep, timeout};

use super::{
    PATIENCE, Rig, Stranger, aside, client_hello, eventually, identity, members, node_id, numbered,
    plainly,
};
use crate::{
    clock,
    tls::{
        Credentials, Files, TlsError,
        tests::{Application, Ca, DAY, at, client, node},
    },
    transport::{
        Reason, Settings, TransportEvent,
        conn::Stream,
        framing::{Packet, write_packet},
        handshake::{Connection, DialError, Dialling, Target, dial},
        secure::HANDSHAKE,
    },
    wire::{
        ClientFrame, Dialler, Greeting, Hello, MAX_HELLO, NodeFrame, Question, Rejected, Reply,
    },
};

/// A node that talks with others over TCP only.
fn rig(id: u64, credentials: Option<Credentials>) -> Rig {
    let settings =
        Settings { limit: PATIENCE, local_proof: false, credentials, ..Settings::default() };
    Rig::with(identity(id, id * 1000), settings, "127.0.0.1:0")
}

async fn greet(
    rig: &Rig,
    credentials: Option<Credentials>,
    hello: &Hello,
) -> Result<Connection, DialError> {
    let (deadline, silence) = (PATIENCE, PATIENCE);
    let how = Dialling { deadline, silence, local_proof: false, credentials, turn: 0 };
    dial(Target::Tcp(&rig.address.to_string()), hello, &how).await
}

/// Dials as a client, and gives the reason of the refusal after it was counted.
async fn refusal(rig: &Rig, with: Credentials, hello: &Hello, reason: Reason) -> String {
    let refusals = rig.transport.refusals();
    let before = refusals.count(reason);
    let why = greet(rig, Some(with), hello).await.expect_err("a refusal").to_string();
    eventually(reason.name(), || refusals.count(reason) == before + 1).await;
    why
}

fn node_hello(name: &str, id: u64) -> Hello {
    let dialler = Dialler::Node {
        id: node_id(id),
        name: NodeName::new(name).unwrap(),
        directory: id * 100,
        address: None,
    };
    Hello { dialler, ..client_hello() }
}

#[tokio::test]
async fn each_wrong_certificate_is_refused_with_a_reason_of_its_own() {
    let (ca, other) = (Ca::new("one"), Ca::new("two"));
    let rig = rig(2, Some(ca.credentials(&node("n2"))));
    rig.transport.set_members(&members(3, None));
    let hello = client_hello();
    assert!(greet(&rig, Some(ca.credentials(&client("ci"))), &hello).await.is_ok());
    assert!(greet(&rig, Some(ca.credentials(&node("n1"))), &hello).await.is_ok());

    let nobody = ca.credentials(&client("ci")).anonymous();
    let why = refusal(&rig, nobody, &hello, Reason::NoCertificate).await;
    assert!(why.contains("wants to see a certificate"), "{why}");

    let foreign = Files { ca: ca.file(), ..other.issue("ci", &client("ci")) };
    let foreign = Credentials::load(foreign).unwrap();
    let why = refusal(&rig, foreign, &hello, Reason::OtherCa).await;
    assert!(why.contains("does not trust the CA") && why.contains("two"), "{why}");

    let expired = Application { from: -9 * DAY, until: -DAY, ..client("old") };
    let why = refusal(&rig, ca.credentials(&expired), &hello, Reason::Expired).await;
    assert!(why.contains("by its clock") && why.contains("not valid now"), "{why}");
    let early = Application { from: DAY, until: 9 * DAY, ..client("new") };
    let why = refusal(&rig, ca.credentials(&early), &hello, Reason::NotYetValid).await;
    assert!(why.contains("by its clock"), "{why}");

    let as_node = node_hello("n1", 1);
    let why = refusal(&rig, ca.credentials(&client("n1")), &as_node, Reason::Bearer).await;
    assert!(why.contains("client n1") && why.contains("node n1"), "{why}");
    let why = refusal(&rig, ca.credentials(&node("n3")), &as_node, Reason::Bearer).await;
    assert!(why.contains("node n3, and cannot speak as node n1"), "{why}");
    // A node gives its own name, and the id of another: the ledger knows which node has that id.
    let borrowed = node_hello("n3", 1);
    let why = refusal(&rig, ca.credentials(&node("n3")), &borrowed, Reason::Bearer).await;
    assert!(why.contains("id 1"), "{why}");
    // As a relay, too.
    let (id, name) = (node_id(1), NodeName::new("n1").unwrap());
    let member = Dialler::Member { id, name, directory: 100, at: Location::default() };
    let member = Hello { dialler: member, ..client_hello() };
    refusal(&rig, ca.credentials(&client("n1")), &member, Reason::Bearer).await;
}

#[tokio::test]
async fn only_the_node_itself_adds_a_node() {
    let ca = Ca::new("one");
    let mut rig = rig(2, Some(ca.credentials(&node("n2"))));
    let add = |number| {
        let (name, address) = (NodeName::new("n4").unwrap(), String::from("a:1"));
        let speaks = tenure_core::ledger::Versions::HERE;
        let wish =
            Wish::Member(MemberWish::Add { name, address, directory: 4, zone: None, speaks });
        let request = RequestId { process: Incarnation::from_random(77), number };
        ClientFrame { number, question: Question::Wish { request, wish } }
    };
    for wanted in [client("n4"), node("n3")] {
        let guest = greet(&rig, Some(ca.credentials(&wanted)), &client_hello()).await.unwrap();
        let packet = Packet::new(&add(1), MAX_HELLO).unwrap();
        write_packet(&mut Stream(guest.conn.clone()), &packet).await.unwrap();
        let mut reader = guest.reader;
        let (answer, _) = reader.next::<NodeFrame>().await.unwrap().unwrap();
        let denied = matches!(answer, NodeFrame::Answer { number: 1, reply: Reply::Denied { .. } });
        assert!(denied, "{wanted:?}: {answer:?}");
    }
    let guest = greet(&rig, Some(ca.credentials(&node("n4"))), &client_hello()).await.unwrap();
    let packet = Packet::new(&add(2), MAX_HELLO).unwrap();
    write_packet(&mut Stream(guest.conn.clone()), &packet).await.unwrap();
    let heard = rig.until(|event| match event {
        TransportEvent::ClientFrame { frame, .. } => Some(frame.number),
        _ => None,
    });
    assert_eq!(heard.await, 2);
}

#[tokio::test]
async fn whoever_dials_looks_at_the_certificate_of_the_node_too() {
    let (ca, other) = (Ca::new("one"), Ca::new("two"));
    let ours = || Some(ca.credentials(&client("ci")));
    let untrusted = async |wanted: &Application, ca: &Ca| {
        let rig = rig(2, Some(ca.credentials(wanted)));
        match greet(&rig, ours(), &client_hello()).await {
            Err(DialError::Untrusted(why)) => {
                let refusals = rig.transport.refusals();
                eventually("a counter", || refusals.count(Reason::Distrusted) == 1).await;
                why
            }
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(untrusted(&node("n2"), &other).await, TlsError::OtherCa);
    // A client that listens: its certificate is not for that.
    assert_eq!(untrusted(&client("n2"), &ca).await, TlsError::NotForNodes);
    let expired = Application { from: -9 * DAY, until: -DAY, ..node("n2") };
    assert!(matches!(untrusted(&expired, &ca).await, TlsError::Expired { .. }));
    let early = Application { from: DAY, until: 9 * DAY, ..node("n2") };
    assert!(matches!(untrusted(&early, &ca).await, TlsError::NotYetValid { .. }));
    // The right CA, and the name of another node.
    let thief = rig(2, Some(ca.credentials(&node("n3"))));
    let why = greet(&thief, ours(), &client_hello()).await;
    assert!(matches!(why, Err(DialError::Impostor { .. })), "{why:?}");
}

#[tokio::test]
async fn plain_and_encrypted_ends_are_told_what_the_other_one_is() {
    let ca = Ca::new("one");
    let secure = rig(2, Some(ca.credentials(&node("n2"))));
    let plain = rig(3, None);
    let why = greet(&secure, None, &client_hello()).await;
    assert!(matches!(why, Err(DialError::Rejected(Rejected::Unencrypted))), "{why:?}");
    assert_eq!(secure.transport.refusals().count(Reason::Unencrypted), 1);

    let why = greet(&plain, Some(ca.credentials(&client("ci"))), &client_hello()).await;
    assert!(matches!(why, Err(DialError::Untrusted(TlsError::Plain))), "{why:?}");
    assert_eq!(plain.transport.refusals().count(Reason::Encrypted), 1);

    // On one machine, the socket file is enough: only the same user can use it.
    let socket = secure.transport.socket().unwrap().to_owned();
    let how = plainly();
    let local = dial(Target::Unix(socket.as_ref()), &client_hello(), &how).await.unwrap();
    assert!(local.conn.is_unix());
    // And a client that begins encrypted goes over to it.
    let how = Dialling { credentials: Some(ca.credentials(&client("ci"))), ..how };
    let address = secure.address.to_string();
    let moved = dial(Target::Tcp(&address), &client_hello(), &how).await.unwrap();
    assert!(moved.conn.is_unix());
}

#[tokio::test]
async fn garbage_and_silence_in_a_handshake_cost_a_counter() {
    let ca = Ca::new("one");
    let rig = rig(2, Some(ca.credentials(&node("n2"))));
    let refusals = rig.transport.refusals();
    let address = rig.address;
    aside(move || {
        for garbage in [
            [&[HANDSHAKE][..], &[0xff; 64]].concat(),
            // A record of the right kind with nonsense in it.
            [&[HANDSHAKE, 3, 1, 0, 8][..], &[0xee; 8]].concat(),
            b"GET / HTTP/1.1\r\n\r\n".to_vec(),
        ] {
            let mut stranger = Stranger::connect(address);
            stranger.say(&garbage);
            stranger.wait_for_the_end();
        }
        Stranger::connect(address).say(&[HANDSHAKE, 3, 1]);
    })
    .await;
    eventually("garbage", || refusals.count(Reason::Garbage) == 3).await;
    eventually("vanished", || refusals.count(Reason::Vanished) == 1).await;
    aside(move || {
        // A handshake that goes on for ever, a byte at a time, and one that never begins.
        let mut slow = Stranger::connect(address);
        let mut silent = Stranger::connect(address);
        let begun = std::time::Instant::now();
        for byte in [&[HANDSHAKE, 3, 1, 2, 0, 1, 0, 1, 0xfc][..], &[3; 500]].concat() {
            if std::io::Write::write_all(&mut slow.0, &[byte]).is_err() {
                break;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        slow.wait_for_the_end();
        silent.wait_for_the_end();
        assert!(begun.elapsed() < PATIENCE);
    })
    .await;
    eventually("silent", || refusals.count(Reason::Silent) == 2).await;
    assert!(greet(&rig, Some(ca.credentials(&client("ci"))), &client_hello()).await.is_ok());
}

#[tokio::test]
async fn a_plain_stranger_is_answered_in_plain_words() {
    let ca = Ca::new("one");
    let rig = rig(2, Some(ca.credentials(&node("n2"))));
    let address = rig.address;
    let greeting = aside(move || {
        let mut stranger = Stranger::connect(address);
        stranger.hello(&client_hello());
        stranger.greeting()
    });
    assert_eq!(greeting.await, Greeting::Rejected(Rejected::Unencrypted));
}

/// Two nodes, linked over TLS in both directions.
async fn pair(one: Credentials, two: Credentials) -> (Rig, Rig) {
    let (mut one, mut two) = (rig(1, Some(one)), rig(2, Some(two)));
    one.dial(&two);
    two.dial(&one);
    one.up(2).await;
    two.up(1).await;
    one.linked(2).await;
    two.linked(1).await;
    (one, two)
}

#[tokio::test]
async fn nodes_talk_over_it_in_order_also_when_much_is_said_at_once() {
    let ca = Ca::new("one");
    let (one, mut two) = pair(ca.credentials(&node("n1")), ca.credentials(&node("n2"))).await;
    // More than the socket takes, and less than what may wait.
    for number in 0..4000 {
        one.transport.link(node_id(2)).unwrap().push(&numbered(1, 2, number));
        if number % 100 == 99 {
            one.transport.link(node_id(2)).unwrap().flush();
        }
    }
    for number in 0..4000 {
        assert_eq!(two.frame_number().await, number);
    }
}

/// Lets both talk until the second one has lost the first. A silent node is not judged.
async fn parted(one: &Rig, two: &mut Rig) {
    let until_down = async {
        loop {
            one.send(node_id(2), &numbered(1, 2, 1));
            two.send(node_id(1), &numbered(2, 1, 1));
            let next = timeout(Duration::from_millis(20), two.events.recv()).await;
            if let Ok(Some(TransportEvent::PeerDown { .. })) = next {
                return;
            }
        }
    };
    timeout(PATIENCE, until_down).await.expect("the end of the connections");
}

#[tokio::test]
async fn a_connection_ends_with_the_certificate_that_it_was_made_with() {
    let ca = Ca::new("one");
    let short = Application { until: 3, ..node("n1") };
    let files = ca.issue("short", &short);
    let one = Credentials::load(files).unwrap();
    let (one, mut two) = pair(one, ca.credentials(&node("n2"))).await;
    parted(&one, &mut two).await;
    let refusals = two.transport.refusals();
    eventually("a counter", || refusals.count(Reason::Expired) > 0).await;
    // The first node comes back with another certificate, without a restart.
    ca.issue("short", &node("n1"));
    two.up(1).await;
    one.assert_reaches(&mut two).await;
}

/// Regression: connections ended with the old certificate, and those of all nodes together when
/// their certificates had been issued together.
#[tokio::test]
async fn connections_outlive_a_certificate_that_was_replaced_in_time() {
    const LIFE: i64 = 6;
    let ca = Ca::new("one");
    let files = ca.issue("short", &Application { until: LIFE, ..node("n1") });
    let end = at(LIFE + 1);
    let one = Credentials::load(files).unwrap();
    let (mut one, mut two) = pair(one, ca.credentials(&node("n2"))).await;
    ca.issue("short", &node("n1"));
    while clock::wall() < end {
        one.send(node_id(2), &numbered(1, 2, 1));
        two.send(node_id(1), &numbered(2, 1, 1));
        sleep(Duration::from_millis(20)).await;
        for rig in [&mut one, &mut two] {
            while let Ok(event) = rig.events.try_recv() {
                assert!(!matches!(event, TransportEvent::PeerDown { .. }), "{event:?}");
            }
        }
    }
    assert_eq!(two.transport.refusals().count(Reason::Expired), 0);
}

#[tokio::test]
async fn a_ca_takes_over_from_another_while_nodes_talk() {
    let (old, new) = (Ca::new("old"), Ca::new("new"));
    let (first, second) = (old.issue("n1", &node("n1")), old.issue("n2", &node("n2")));
    let load = |files: &Files| Credentials::load(files.clone()).unwrap();
    let (one, mut two) = pair(load(&first), load(&second)).await;
    let trust = |text: &str| {
        for files in [&first, &second] {
            std::fs::write(&files.ca, text).unwrap();
        }
    };
    let renew = |files: &Files, name: &str| {
        let fresh = new.issue(name, &node(name));
        std::fs::copy(fresh.key, &files.key).unwrap();
        std::fs::copy(fresh.cert, &files.cert).unwrap();
    };
    trust(&format!("{}{}", new.pem(), old.pem()));
    one.assert_reaches(&mut two).await;
    // One after the other: meanwhile certificates of both are in use.
    renew(&first, "n1");
    let both = old.issue("both", &client("both"));
    std::fs::write(&both.ca, format!("{}{}", new.pem(), old.pem())).unwrap();
    assert!(greet(&one, Some(load(&both)), &client_hello()).await.is_ok());
    one.assert_reaches(&mut two).await;
    renew(&second, "n2");
    // The old CA is let go of: a node that came with its certificate goes, and comes back with the
    // new.
    trust(&new.pem());
    assert!(greet(&two, Some(load(&both)), &client_hello()).await.is_err());
    parted(&one, &mut two).await;
    two.up(1).await;
    one.assert_reaches(&mut two).await;
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Whatever the pieces, and however little the socket takes: what arrives is what was written,
    /// and nothing waits for another write.
    #[test]
    fn pieces_arrive_whole(pieces in prop::collection::vec(1_usize..60_000, 1..40), pause in 0_u64..3) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(super::streams::through(pieces, pause));
    }
}
