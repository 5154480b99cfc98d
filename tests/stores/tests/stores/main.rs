//! The tests of all stores. They are one program, because each program is slow to link.
// Test helpers may unwrap and print, like the tests themselves.
#![allow(clippy::unwrap_used, clippy::print_stdout)]

/// Makes a test of each group of scenarios, for functions that take a `Group`.
macro_rules! conformance_tests {
    ($($check:ident),+) => {$(
        mod $check {
            #[tokio::test]
            async fn electors() {
                super::$check(super::Group::Electors).await;
            }

            #[tokio::test]
            async fn processes() {
                super::$check(super::Group::Processes).await;
            }
        }
    )+};
}

mod encrypted;
mod etcd;
mod fences;
mod hard;
mod kubernetes;
mod local;
mod portable;
mod postgres;
mod quorum;
mod redis;
mod zookeeper;

use std::{
    io::{Read, Write},
    net::TcpListener,
    path::Path,
    time::Duration,
};

use tenure_core::{
    CandidateId, ElectionName, Incarnation, SessionId, Value,
    backend::{AcquireRequest, Backend, Change, Connect},
    timing::Ttl,
};
use tenure_testkit::{TEST_TIMEOUT, candidate::Candidate, suite::StoreConfig};

const PROGRAM: &str = env!("CARGO_BIN_EXE_testkit-candidate");

fn store(url: String, ttl: Duration) -> StoreConfig {
    StoreConfig { url, ttl, expires: true, bulk_ttl: ttl, program: Path::new(PROGRAM) }
}

fn candidate(url: &str, election: &str, id: &str, ttl: Duration) -> Candidate {
    Candidate::start(Path::new(PROGRAM), url, election, id, ttl).expect("a candidate")
}

fn connect_options(url: &str, process: u64, ttl: Duration, timeout: Duration) -> Connect {
    let (process, ttl) = (Incarnation::from_random(process), Ttl::new(ttl).expect("a ttl"));
    Connect { url: url.into(), process, ttl, timeout, only_looks: false }
}

/// A request in the first session of this process.
fn first_request(connect: &Connect, election: &str) -> AcquireRequest {
    let session = SessionId { process: connect.process, number: 1 };
    AcquireRequest { session, ..acquire_request(1, election, connect.ttl.get()) }
}

fn acquire_request(session: u32, election: &str, ttl: Duration) -> AcquireRequest {
    AcquireRequest {
        session: SessionId { process: Incarnation::from_random(77), number: session },
        election: ElectionName::new(election).expect("a name"),
        candidate: CandidateId::new("c").expect("an id"),
        value: Value::default(),
        ttl: Ttl::new(ttl).expect("a ttl"),
    }
}

async fn wait_for_change(backend: &dyn Backend, description: &str, expected: &Change) {
    let received = async { while backend.changed().await != *expected {} };
    tokio::time::timeout(TEST_TIMEOUT, received).await.expect(description);
}

/// Starts a server of another protocol, which sends `response` and disconnects. Returns its port.
fn foreign_server(response: &'static [u8], request_len: usize) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            // Closing with unread data resets the connection, which may discard the response.
            let _ = stream.read(&mut vec![0; request_len]);
            let _ = stream.write_all(response);
        }
    });
    port
}
