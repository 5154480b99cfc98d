//! The watch recovers from responses and members that do not get through.

use std::time::Duration;

use tenure_core::{ElectionName, backend::Change};
use tenure_testkit::{
    TEST_TIMEOUT,
    proxy::{Direction, Proxy},
    servers::Etcd,
};
use tokio::time::{sleep, timeout};

use super::{TTL, backend, start};
use crate::{connect_options, wait_for_change};

/// Regression: a response above tonic's limit of 4 MiB ended the stream. The next stream resumed before it,
/// and so on until etcd compacted. A response that outlasts the stream's timeout did the same.
#[tokio::test]
async fn watch_gets_past_a_large_response() {
    let dir = tempfile::tempdir().unwrap();
    let etcd = start(dir.path(), 1);
    for number in 0..40 {
        let key = format!("tenure/old/{number}{}", "x".repeat(120_000));
        Etcd::ctl(etcd.port(), &["put", &key, "x"]).unwrap();
    }
    let link = Proxy::start(etcd.port()).unwrap();
    let connect = connect_options(&link.url(&etcd.url(), etcd.port()), 1, TTL, TEST_TIMEOUT);
    let distant = tenure_etcd::connect(&connect).await.unwrap();
    let near = backend(&etcd.url()).await;
    let followed = ElectionName::new("e").unwrap();
    for backend in [&near, &distant] {
        backend.follow(followed.clone());
        wait_for_change(&**backend, "the beginning", &Change::Everything).await;
    }
    // The response then takes 3 s, and the stream waits for less than one.
    link.set_delay(Duration::from_millis(40));
    Etcd::ctl(etcd.port(), &["del", "--prefix", "tenure/old/"]).unwrap();
    Etcd::ctl(etcd.port(), &["put", "tenure/e#1.1", "x"]).unwrap();
    wait_for_change(&*near, "the next event", &Change::Elections(vec![followed])).await;
    timeout(TEST_TIMEOUT, distant.changed()).await.expect("a hint on the slow link");
}

/// Regression: with one or two members, progress requests were repeated until the keepalive of HTTP/2 failed.
#[tokio::test]
async fn watch_leaves_a_silent_member_after_one_progress_request() {
    /// A progress request in a frame of HTTP/2.
    const REQUEST_LEN: u64 = 16;
    let dir = tempfile::tempdir().unwrap();
    let etcd = start(dir.path(), 1);
    for count in 1..=3 {
        let members: Vec<_> = (0..count).map(|_| Proxy::start(etcd.port()).unwrap()).collect();
        let hosts: Vec<_> = members.iter().map(|it| format!("127.0.0.1:{}", it.port())).collect();
        let connect = connect_options(&format!("etcd://{}", hosts.join(",")), 1, TTL, TEST_TIMEOUT);
        let backend = tenure_etcd::connect(&connect).await.unwrap();
        wait_for_change(&*backend, "the beginning", &Change::Everything).await;

        let connections = || members.iter().map(Proxy::connection_count).sum::<u32>();
        let sent = || members.iter().map(|member| member.traffic().up).sum::<u64>();
        for member in &members {
            member.cut(Direction::Down);
        }
        let (connections_before, sent_before) = (connections(), sent());
        let mut sent_to_silent_member = 0;
        let failed_over = async {
            loop {
                let total = sent();
                if connections() > connections_before {
                    return;
                }
                sent_to_silent_member = total - sent_before;
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(TEST_TIMEOUT, failed_over).await.expect("a new connection");
        // Closing the stream and the connection takes some frames too.
        assert!(
            sent_to_silent_member < REQUEST_LEN * 8,
            "{sent_to_silent_member} bytes, of {count}"
        );
    }
}
