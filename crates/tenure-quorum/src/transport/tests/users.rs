//! Other users of this machine: they reach the port of a node that has no certificates.

use std::{
    io::{Read, Write},
    os::unix::process::CommandExt,
    process::{Command, Stdio},
};

use tenure_core::{
    Incarnation, NodeName, RequestId, Revision, SessionId, Sighting, Token, View,
    candidate::Seen,
    ledger::{Command as Application, Location},
};
use tenure_replica::Wish;

use super::{Rig, aside, client_hello, framed, node_id};
use crate::{
    transport::{Reason, TransportEvent, admission::confine, veil::NOBODY},
    wire::{
        ClientFrame, Dialler, Greeting, Hello, MAGIC, NodeFrame, Push, Question, Rejected, Reply,
    },
};

const STRANGER: u32 = 3002;

fn is_root() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        println!("skipped: only root can be another user");
    }
    is_root
}

/// The answers to a process of that user that says this: as many messages as are waited for.
async fn answers(port: u16, said: Vec<u8>, count: usize) -> Vec<Vec<u8>> {
    aside(move || {
        let script = format!("exec 3<>/dev/tcp/127.0.0.1/{port}; cat >&3; exec cat <&3");
        let mut shell = Command::new("bash");
        shell.args(["-c", &script]).uid(STRANGER).gid(STRANGER).current_dir("/");
        let mut child = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(&said).unwrap();
        let mut heard = child.stdout.take().unwrap();
        let messages = (0..count).map(|_| {
            let mut head = [0; 4];
            heard.read_exact(&mut head).unwrap();
            let mut body = vec![0; u32::from_be_bytes(head) as usize];
            heard.read_exact(&mut body).unwrap();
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
async fn another_user_is_no_node_and_so_reports_no_death() {
    if !is_root() {
        return;
    }
    let rig = Rig::start(1);
    let (id, name) = (node_id(2), NodeName::new("n2").unwrap());
    let node = Dialler::Node { id, name: name.clone(), directory: 200, address: None };
    let member = Dialler::Member { id, name, directory: 200, at: Location::default() };
    for dialler in [node, member] {
        let hello = Hello { dialler, ..client_hello() };
        let heard = answers(rig.address.port(), greeting(&hello), 1).await;
        let greeting: Greeting = tenure_replica::decode(&heard[0]).unwrap();
        assert_eq!(greeting, Greeting::Rejected(Rejected::OtherUser));
    }
    assert_eq!(rig.transport.refusals().count(Reason::OtherUser), 2);
}

#[tokio::test]
async fn another_user_speaks_for_itself_only_and_learns_nobodys_session() {
    if !is_root() {
        return;
    }
    let mut rig = Rig::start(1);
    let (election, own) =
        (tenure_core::ElectionName::new("e").unwrap(), client_hello().incarnation);
    let request = RequestId { process: own, number: 1 };
    let evict = Application::Evict { election: election.clone(), if_token: None, ban: None };
    let evict = Question::Wish { request, wish: Wish::Command(evict) };
    let mut said = greeting(&client_hello());
    said.extend(framed(&ClientFrame { number: 1, question: evict }));
    said.extend(framed(&ClientFrame { number: 2, question: Question::Ping }));
    let answering = tokio::spawn(answers(rig.address.port(), said, 4));
    let serving = async {
        let mut sender = None;
        loop {
            match rig.next().await {
                TransportEvent::ClientUp { to, .. } => sender = Some(to),
                TransportEvent::ClientFrame { frame, .. } => {
                    assert_eq!(frame.question, Question::Ping, "nothing else gets through");
                    break sender.unwrap();
                }
                _ => {}
            }
        }
    };
    let to = serving.await;
    let session = |process| SessionId { process, number: 7 };
    let push = |process| {
        let view = Sighting {
            view: View::Vacant,
            revision: Revision::new(1),
            age: std::time::Duration::ZERO,
            reason: None,
        };
        let (holder, next) = (Some(session(process)), Some(session(process)));
        NodeFrame::Push(Box::new(Push { holder, next, ..Push::of(election.clone(), view) }))
    };
    to.send(push(Incarnation::from_random(4711)));
    let token = Token::new(1);
    let seen = |process| Seen {
        revision: Revision::new(1),
        holder: Some((session(process), token)),
        handover: false,
        revoked: false,
    };
    to.send(NodeFrame::Contests(vec![(election.clone(), seen(own))]));
    let heard = answering.await.unwrap();
    let Ok(Greeting::Welcome(welcome)) = tenure_replica::decode(&heard[0]) else { panic!() };
    assert_eq!(welcome.incarnation, NOBODY);
    let frame = |at: usize| tenure_replica::decode::<NodeFrame>(&heard[at]).unwrap();
    let NodeFrame::Answer { number: 1, reply: Reply::Denied { why } } = frame(1) else {
        panic!("{:?}", frame(1))
    };
    assert!(why.contains("user 3002") && why.contains("certificate"), "{why}");
    let NodeFrame::Push(push) = frame(2) else { panic!("{:?}", frame(2)) };
    assert_eq!(push.holder, Some(SessionId { process: NOBODY, number: 0 }));
    assert_eq!(push.next, push.holder);
    // The client's own session is not hidden: by that it learns that it leads.
    assert_eq!(frame(3), NodeFrame::Contests(vec![(election, seen(own))]));
}

/// The number of a lease is no secret: `tenure status` shows it.
#[test]
fn another_user_neither_ends_nor_renews_a_lease_of_etcd() {
    let process = client_hello().incarnation;
    let request = RequestId { process, number: 1 };
    for (session, may) in [(SessionId::lease(77), false), (SessionId { process, number: 1 }, true)]
    {
        let reason = tenure_core::ledger::SessionEnd::Closed;
        let wish = Wish::Command(Application::CloseSession { session, reason });
        for mut question in [Question::Wish { request, wish }, Question::Renew { session }] {
            assert_eq!(confine(&mut question).is_ok(), may, "{question:?}");
        }
    }
}
