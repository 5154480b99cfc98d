//! Proof of death, and the cases that must not be mistaken for it.

use std::{fs, net::ToSocketAddrs, os::unix::fs::PermissionsExt, time::Duration};

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::timeout;

use super::{
    RawClient, TestNode,
    child::{Helper, PROCESS},
    client_hello, patient_config, run_blocking,
};
use crate::{
    clock,
    transport::{BindError, Listener, Reason, TransportConfig, TransportEvent},
    wire::{HelloResponse, Rejected},
};

/// Long enough for a death to be seen if there was one.
const DEATH_WAIT: Duration = Duration::from_millis(100);

async fn spawn_helper(test_node: &TestNode, role: &'static str) -> Helper {
    let address = test_node.address.to_string();
    let socket = test_node.transport.socket().unwrap().to_owned();
    run_blocking(move || Helper::start(role, &address, &socket)).await
}

fn client_up(event: &TransportEvent) -> Option<u64> {
    match event {
        TransportEvent::ClientUp { client, process: PROCESS, .. } => Some(*client),
        _ => None,
    }
}

fn helper_died(event: &TransportEvent) -> Option<()> {
    matches!(event, TransportEvent::Died { process: PROCESS, .. }).then_some(())
}

async fn assert_no_death(test_node: &mut TestNode) {
    // In steps, so that the transport gets to run even if a stall uses up one of them.
    for _ in 0..10 {
        let died = timeout(DEATH_WAIT / 10, test_node.wait_for_event(helper_died)).await;
        assert!(died.is_err(), "a death was reported");
    }
}

#[tokio::test]
async fn a_killed_client_is_proved_dead() {
    let mut test_node = TestNode::start(1);
    let mut client = spawn_helper(&test_node, "client").await;
    assert_eq!(client.ready_message, "true", "it switched to the Unix socket");
    client.kill();
    test_node.wait_for_event(helper_died).await;
}

/// A death skips other clients' requests but not the client's own: a process that resigns and then
/// exits did not die as the leader.
#[tokio::test]
async fn client_death_is_reported_after_its_requests_are_processed() {
    let mut test_node = TestNode::start(1);
    let mut client = spawn_helper(&test_node, "client").await;
    let request = loop {
        let event = test_node.next().await;
        if matches!(event, TransportEvent::ClientFrame { .. }) {
            break event;
        }
    };
    client.kill_and_wait();
    assert_no_death(&mut test_node).await;
    let released_at = clock::wall_time();
    drop(request);
    let death_time = |event: &TransportEvent| match event {
        TransportEvent::Died { process: PROCESS, observed } => Some(*observed),
        _ => None,
    };
    assert!(
        test_node.wait_for_event(death_time).await < released_at,
        "the event must carry the time of the death, not of the report"
    );
}

#[tokio::test]
async fn stopped_client_is_not_reported_dead_until_killed() {
    let mut test_node = TestNode::start(1);
    let mut client = spawn_helper(&test_node, "client").await;
    assert_eq!(client.ready_message, "true", "it switched to the Unix socket");
    client.signal(Signal::STOP);
    assert_no_death(&mut test_node).await;
    client.signal(Signal::CONT);
    assert_no_death(&mut test_node).await;
    client.signal(Signal::STOP);
    client.kill();
    test_node.wait_for_event(helper_died).await;
}

#[tokio::test]
async fn inherited_socket_does_not_hide_a_death() {
    let mut test_node = TestNode::start(1);
    let mut parent = spawn_helper(&test_node, "parent").await;
    let child_pid: i32 = parent.ready_message.parse().unwrap();
    let client = test_node.wait_for_event(client_up).await;
    parent.kill();
    test_node.wait_for_event(helper_died).await;
    // The child still holds the socket, but the dead process's connection is closed anyway.
    let down = |event: &TransportEvent| {
        matches!(event, TransportEvent::ClientDown { client: closed_client } if *closed_client == client)
            .then_some(())
    };
    test_node.wait_for_event(down).await;
    kill_process(Pid::from_raw(child_pid).unwrap(), Signal::KILL).unwrap();
}

#[tokio::test]
async fn process_with_a_false_pid_is_not_proved_dead() {
    let mut test_node = TestNode::start(1);
    let mut impostor = spawn_helper(&test_node, "impostor").await;
    test_node.wait_for_event(client_up).await;
    impostor.kill_and_wait();
    assert_no_death(&mut test_node).await;
}

#[tokio::test]
async fn no_death_is_reported_without_local_proof() {
    let settings = TransportConfig { local_proof: false, ..patient_config() };
    let mut test_node = TestNode::with_config(super::identity(1, 1), settings, "127.0.0.1:0");
    let mut client = spawn_helper(&test_node, "client").await;
    client.kill_and_wait();
    assert_no_death(&mut test_node).await;
}

#[tokio::test]
async fn closed_connection_is_not_proof_of_death() {
    let mut test_node = TestNode::start(1);
    let address = test_node.address;
    run_blocking(move || {
        let mut raw_client = RawClient::connect(address);
        raw_client.hello(&client_hello());
        raw_client.greeting();
    })
    .await;
    test_node
        .wait_for_event(|event| matches!(event, TransportEvent::ClientDown { .. }).then_some(()))
        .await;
    let died = timeout(DEATH_WAIT, test_node.events.recv()).await;
    assert!(died.is_err(), "{died:?}");
}

#[tokio::test]
async fn a_killed_node_is_proved_dead_and_its_links_end() {
    let mut test_node = TestNode::start(1);
    let mut node = spawn_helper(&test_node, "node").await;
    let address = node.ready_message.clone();
    test_node.transport.set_peers(std::collections::BTreeMap::from([(super::node_id(2), address)]));
    test_node.wait_linked(2).await;
    assert!(test_node.transport.can_prove_death(super::node_id(2)));
    node.kill();
    let mut died = false;
    let mut down = false;
    while !(died && down) {
        match test_node.next().await {
            TransportEvent::Died { process, .. } => {
                assert_eq!(process, PROCESS);
                died = true;
            }
            TransportEvent::PeerDown { incarnation, proven, .. } => {
                assert_eq!(incarnation, PROCESS);
                assert!(died || !proven, "a proof came before the death was reported");
                down = true;
            }
            TransportEvent::PeerFrame { .. } => assert!(!down, "a frame arrived after PeerDown"),
            _ => {}
        }
    }
}

#[tokio::test]
async fn stopped_node_times_out_but_is_not_reported_dead() {
    let settings = TransportConfig { limit: Duration::from_millis(200), ..patient_config() };
    let mut test_node = TestNode::with_config(super::identity(1, 1), settings, "127.0.0.1:0");
    let started = tokio::time::Instant::now();
    let node = spawn_helper(&test_node, "node").await;
    test_node.wait_peer_up(2).await;
    node.signal(Signal::STOP);
    let down = |event: &TransportEvent| match event {
        TransportEvent::PeerDown { proven, .. } => Some(*proven),
        TransportEvent::Died { .. } => panic!("a stopped process was reported dead"),
        _ => None,
    };
    let proven = test_node.wait_for_event(down).await;
    assert!(!proven);
    assert!(started.elapsed() >= Duration::from_millis(400), "{:?}", started.elapsed());
    assert!(test_node.transport.refusals().count(Reason::Silent) > 0);
    node.signal(Signal::CONT);
    test_node.wait_peer_up(2).await;
}

#[tokio::test]
async fn a_stale_socket_file_is_replaced_and_a_living_one_is_not() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("node.sock");
    // A closed listener could live on in a child that another test is starting.
    let kind = rustix::fs::FileType::Socket;
    rustix::fs::mknodat(rustix::fs::CWD, &path, kind, 0o600.into(), 0).unwrap();
    let listener = Listener::bind("127.0.0.1:0", Some(&path)).unwrap();
    let mode = fs::metadata(&path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode, 0o600);
    let error = Listener::bind("127.0.0.1:0", Some(&path)).unwrap_err();
    assert!(matches!(&error, BindError::InUse { path: taken } if *taken == path), "{error}");
    drop(listener);
    assert!(!path.exists(), "dropping the listener removes the file");
}

#[test]
fn overlong_path_only_disables_the_unix_socket() {
    let directory = tempfile::tempdir().unwrap();
    let deep = directory.path().join("d".repeat(100));
    fs::create_dir(&deep).unwrap();
    let listener = Listener::bind("127.0.0.1:0", Some(&deep.join("node.sock"))).unwrap();
    assert_eq!(listener.socket(), None);
}

/// Regression: a client that used another address of the same name was refused.
#[test]
fn listener_binds_all_addresses_of_a_name() {
    let listener = Listener::bind("localhost:0", None).unwrap();
    let all = ("localhost", listener.address().port()).to_socket_addrs().unwrap();
    for address in all.filter(|candidate| std::net::UdpSocket::bind((candidate.ip(), 0)).is_ok()) {
        std::net::TcpStream::connect(address).unwrap();
    }
}

#[test]
fn bind_error_names_the_address() {
    let taken = Listener::bind("127.0.0.1:0", None).unwrap();
    let address = taken.address().to_string();
    let error = Listener::bind(&address, None).unwrap_err().to_string();
    assert!(error.contains(&address) && error.contains("in use"), "{error}");
    let error = Listener::bind("nonsense", None).unwrap_err().to_string();
    assert!(error.contains("nonsense"), "{error}");
}

#[tokio::test]
async fn a_node_out_of_files_keeps_its_links_and_recovers() {
    let node = run_blocking(|| Helper::start("few files", "", "")).await;
    let address = node.ready_message.parse().unwrap();
    run_blocking(move || {
        let ping = |raw_client: &mut RawClient| {
            let request = crate::wire::ClientRequest::Ping;
            raw_client.send(&super::framed(&crate::wire::ClientFrame { number: 1, request }));
            raw_client.message();
        };
        let mut first = RawClient::connect(address);
        first.hello(&client_hello());
        first.greeting();
        ping(&mut first);
        let mut extra_clients: Vec<_> = (0..60).map(|_| RawClient::connect(address)).collect();
        extra_clients.iter_mut().for_each(|raw_client| raw_client.hello(&client_hello()));
        ping(&mut first);
        std::thread::sleep(Duration::from_millis(300));
        ping(&mut first);
        drop(extra_clients);
        // The node is full until it has noticed that those clients are gone.
        let mut late_client = loop {
            let mut client = RawClient::connect(address);
            client.hello(&client_hello());
            if !matches!(client.greeting(), HelloResponse::Rejected(Rejected::Full { .. })) {
                break client;
            }
        };
        ping(&mut late_client);
        ping(&mut first);
    })
    .await;
}
