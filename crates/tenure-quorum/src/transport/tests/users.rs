//! Other local users, who can reach the port of a node without certificates.

use std::{
    io::{Read, Write},
    os::unix::process::CommandExt,
    process::{Command, Stdio},
};

use tenure_core::{
    Incarnation, NodeName, Observation, RequestId, Revision, SessionId, Token, View,
    candidate::HolderStatus,
    ledger::{Command as LedgerCommand, Location},
};
use tenure_replica::WriteRequest;

use super::{TestNode, client_hello, framed, node_id, run_blocking};
use crate::{
    transport::{Reason, TransportEvent, admission::refuse_other_user, redact::REDACTED_PROCESS},
    wire::{
        ClientFrame, ClientRequest, DiallerKind, Hello, HelloResponse, MAGIC, NodeFrame, Push,
        Rejected, Reply,
    },
};

const OTHER_UID: u32 = 3002;

fn is_root() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        tenure_test_support::skip_test("only root can be another user");
    }
    is_root
}

/// Sends `sent` from a process of another user, and returns the first `count` messages received.
async fn exchange_as_other_user(port: u16, sent: Vec<u8>, count: usize) -> Vec<Vec<u8>> {
    run_blocking(move || {
        let script = format!("exec 3<>/dev/tcp/127.0.0.1/{port}; cat >&3; exec cat <&3");
        let mut shell = Command::new("bash");
        shell.args(["-c", &script]).uid(OTHER_UID).gid(OTHER_UID).current_dir("/");
        let mut child = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(&sent).unwrap();
        let mut received = child.stdout.take().unwrap();
        let messages = (0..count).map(|_| {
            let mut prefix = [0; 4];
            received.read_exact(&mut prefix).unwrap();
            let mut body = vec![0; u32::from_be_bytes(prefix) as usize];
            received.read_exact(&mut body).unwrap();
            body
        });
        let messages = messages.collect();
        child.kill().unwrap();
        child.wait().unwrap();
        messages
    })
    .await
}

fn greeting(hello: &Hello) -> Vec<u8> {
    [&MAGIC[..], &framed(hello)].concat()
}

#[tokio::test]
#[ignore = "needs root"]
async fn another_user_cannot_connect_as_a_node() {
    if !is_root() {
        return;
    }
    let test_node = TestNode::start(1);
    let id = node_id(2);
    let name = NodeName::new("n2").unwrap();
    let node = DiallerKind::Node { id, name: name.clone(), directory: 200, address: None };
    let relay = DiallerKind::Member { id, name, directory: 200, at: Location::default() };
    for dialler in [node, relay] {
        let hello = Hello { dialler, ..client_hello() };
        let received = exchange_as_other_user(test_node.address.port(), greeting(&hello), 1).await;
        let greeting: HelloResponse = tenure_replica::decode(&received[0]).unwrap();
        assert_eq!(greeting, HelloResponse::Rejected(Rejected::OtherUser));
    }
    assert_eq!(test_node.transport.refusals().count(Reason::OtherUser), 2);
}

#[tokio::test]
#[ignore = "needs root"]
async fn another_user_cannot_evict_or_see_other_sessions() {
    if !is_root() {
        return;
    }
    let mut test_node = TestNode::start(1);
    let election = tenure_core::ElectionName::new("e").unwrap();
    let own_process = client_hello().incarnation;
    let request = RequestId { process: own_process, number: 1 };
    let evict = LedgerCommand::Evict { election: election.clone(), if_token: None, ban: None };
    let evict = ClientRequest::Write { request, write: WriteRequest::Command(evict) };
    let mut sent = greeting(&client_hello());
    sent.extend(framed(&ClientFrame { number: 1, request: evict }));
    sent.extend(framed(&ClientFrame { number: 2, request: ClientRequest::Ping }));
    let exchange = tokio::spawn(exchange_as_other_user(test_node.address.port(), sent, 4));
    let serving = async {
        let mut sender = None;
        loop {
            match test_node.next().await {
                TransportEvent::ClientUp { to, .. } => sender = Some(to),
                TransportEvent::ClientFrame { frame, .. } => {
                    assert_eq!(frame.request, ClientRequest::Ping, "nothing else gets through");
                    break sender.unwrap();
                }
                _ => {}
            }
        }
    };
    let to = serving.await;
    let session = |process| SessionId { process, number: 7 };
    let push = |process| {
        let view = Observation {
            view: View::Vacant,
            revision: Revision::new(1),
            age: std::time::Duration::ZERO,
            reason: None,
        };
        let holder = Some(session(process));
        let next = Some(session(process));
        NodeFrame::Push(Box::new(Push { holder, next, ..Push::of(election.clone(), view) }))
    };
    to.send(push(Incarnation::from_random(4711)));
    let token = Token::new(1);
    let contest = |process| HolderStatus {
        revision: Revision::new(1),
        holder: Some((session(process), token)),
        handover: false,
        revoked: false,
    };
    to.send(NodeFrame::Contests(vec![(election.clone(), contest(own_process))]));
    let received = exchange.await.unwrap();
    let Ok(HelloResponse::Welcome(welcome)) = tenure_replica::decode(&received[0]) else {
        panic!()
    };
    assert_eq!(welcome.incarnation, REDACTED_PROCESS);
    let frame = |index: usize| tenure_replica::decode::<NodeFrame>(&received[index]).unwrap();
    let NodeFrame::Answer { number: 1, reply: Reply::Denied { why } } = frame(1) else {
        panic!("{:?}", frame(1))
    };
    assert!(why.contains("user 3002") && why.contains("certificate"), "{why}");
    let NodeFrame::Push(push) = frame(2) else { panic!("{:?}", frame(2)) };
    assert_eq!(push.holder, Some(SessionId { process: REDACTED_PROCESS, number: 0 }));
    assert_eq!(push.next, push.holder);
    // The client's own session is not redacted: that is how it learns that it leads.
    assert_eq!(frame(3), NodeFrame::Contests(vec![(election, contest(own_process))]));
}

#[test]
fn another_user_changes_no_session() {
    let process = client_hello().incarnation;
    let request = RequestId { process, number: 1 };
    let close = |session| {
        let reason = tenure_core::ledger::SessionEnd::Closed;
        let write = WriteRequest::Command(LedgerCommand::CloseSession { session, reason });
        refuse_other_user(&ClientRequest::Write { request, write }, None)
    };
    let renew = |session| refuse_other_user(&ClientRequest::Renew { session }, None);
    // A lease id is not secret: `tenure status` shows it.
    let (lease, own) = (SessionId::lease(77), SessionId { process, number: 1 });
    for reply in [close(lease), renew(lease), renew(own)] {
        assert!(matches!(reply, Some(Reply::Denied { .. })), "{reply:?}");
    }
    assert_eq!(close(own), Some(Reply::Outcome(tenure_core::ledger::Outcome::Done)));
}
