//! Helper processes: this test binary, re-executed in a given role.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Write},
    os::{fd::OwnedFd, unix::net::UnixStream},
    process::{Child, Command, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process, setrlimit};
use tenure_core::Incarnation;

use super::{TEST_TIMEOUT, TestNode, client_hello, framed, identity, node_id, patient_config};
use crate::{
    client::{Client, ClientOptions, Endpoint, tests::patient_options},
    transport::{TransportConfig, TransportEvent},
    wire::MAGIC,
};

const ROLE: &str = "TENURE_TEST_ROLE";
const ADDRESS: &str = "TENURE_TEST_ADDRESS";
const SOCKET: &str = "TENURE_TEST_SOCKET";
/// The incarnation of every helper process.
pub(super) const PROCESS: Incarnation = Incarnation::from_random(0xdead);

/// A process in a role; killed when dropped.
pub(super) struct Helper {
    child: Child,
    /// What the process printed when it was ready.
    pub(super) ready_message: String,
}

impl Helper {
    /// Starts a process and waits until it is ready. Blocks.
    pub(super) fn start(role: &str, address: &str, socket: &str) -> Self {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["transport::tests::child::role", "--exact", "--nocapture", "--test-threads=1"])
            .arg("--ignored")
            .envs([(ROLE, role), (ADDRESS, address), (SOCKET, socket)])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let ready_message = lines
            .map_while(Result::ok)
            .find_map(|line| line.split_once("READY ").map(|(_, rest)| rest.trim().to_owned()));
        Self { child, ready_message: ready_message.expect("the other process is ready") }
    }

    pub(super) fn kill(&mut self) {
        self.child.kill().unwrap();
    }

    /// Returns only when the process is dead.
    pub(super) fn kill_and_wait(&mut self) {
        self.kill();
        self.child.wait().unwrap();
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn report_ready(message: impl std::fmt::Display) {
    println!("READY {message}");
    std::io::stdout().flush().unwrap();
}

/// Blocks until the parent closes stdin or kills this process.
fn wait_for_stdin_close() {
    let _ = std::io::stdin().lines().next();
}

/// Not a test: the entry point of the helper processes.
#[test]
#[ignore = "needs a parent test"]
fn role() {
    let Ok(role) = std::env::var(ROLE) else { return };
    let address = std::env::var(ADDRESS).unwrap();
    let socket = std::env::var(SOCKET).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    match role.as_str() {
        "client" => runtime.block_on(client(address)),
        "node" => runtime.block_on(node(&address)),
        "parent" => pass_socket_to_child(&socket),
        "impostor" => impostor(&socket),
        "few files" => runtime.block_on(node_with_low_fd_limit()),
        other => panic!("no such role: {other}"),
    }
}

async fn client(address: String) {
    let options = ClientOptions { process: Some(PROCESS), ..patient_options() };
    let client = Client::connect(vec![Endpoint::Tcp(address)], options).await.unwrap();
    report_ready(client.connected().unwrap().local);
    std::future::pending::<()>().await;
}

async fn node(address: &str) {
    let mut test_node =
        TestNode::with_config(identity(2, PROCESS.get()), patient_config(), "127.0.0.1:0");
    let peers = BTreeMap::from([(node_id(1), address.to_owned())]);
    test_node.transport.set_peers(peers);
    test_node.wait_peer_up(1).await;
    test_node.wait_linked(1).await;
    report_ready(test_node.address);
    loop {
        test_node.send(node_id(1), &super::numbered_frame(2, 1, 1));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Connects to the Unix socket and runs the handshake manually.
fn raw_connect(socket: &str, process: Incarnation, pid: u32) -> UnixStream {
    let mut stream = UnixStream::connect(socket).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let mut hello = client_hello();
    (hello.incarnation, hello.host.pid) = (process, pid);
    stream.write_all(&MAGIC).unwrap();
    stream.write_all(&framed(&hello)).unwrap();
    std::io::Read::read_exact(&mut stream, &mut [0; 16]).unwrap();
    stream
}

/// Passes its connection to a child that outlives it.
fn pass_socket_to_child(socket: &str) {
    let stream = raw_connect(socket, PROCESS, std::process::id());
    let inherited = OwnedFd::from(stream);
    let child = Command::new("sleep").arg("60").stdin(inherited).stdout(Stdio::null()).spawn();
    report_ready(child.unwrap().id());
    wait_for_stdin_close();
}

/// Claims its parent's pid in the handshake.
fn impostor(socket: &str) {
    let parent = rustix::process::getppid().unwrap().as_raw_nonzero().get();
    let _stream = raw_connect(socket, PROCESS, u32::try_from(parent).unwrap());
    report_ready("");
    wait_for_stdin_close();
}

/// A node with a low open file limit. Responds to every request with a pong.
async fn node_with_low_fd_limit() {
    let mut limit = rustix::process::getrlimit(Resource::Nofile);
    limit.current = Some(40);
    setrlimit(Resource::Nofile, Rlimit { ..limit }).unwrap();
    // Raise the transport's own limits, so that the kernel's limit is hit first.
    let config = TransportConfig { max_clients: 1000, max_strangers: 1000, ..patient_config() };
    let mut test_node = TestNode::with_config(identity(2, 2), config, "127.0.0.1:0");
    report_ready(test_node.address);
    let mut clients = BTreeMap::new();
    loop {
        match test_node.events.recv().await.unwrap() {
            TransportEvent::ClientUp { client, to, .. } => {
                clients.insert(client, to);
            }
            TransportEvent::ClientDown { client } => {
                clients.remove(&client);
            }
            TransportEvent::ClientFrame { client, frame, .. } => {
                let number = frame.number;
                let reply = crate::wire::Reply::Pong;
                clients[&client].send(crate::wire::NodeFrame::Answer { number, reply });
            }
            _ => {}
        }
    }
}
