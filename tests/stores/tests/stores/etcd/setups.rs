//! etcd behind its own proxy, with a full disk, and while its authentication is switched.

use std::{path::Path, process::Command};

use tenure::Elector;
use tenure_testkit::{
    TEST_TIMEOUT, assert_safe,
    proxy::{Direction, Proxy},
    servers::{Etcd, Server, free_port},
};
use tokio::time::{sleep, timeout};

use super::{TTL, backend, enable_auth, start};
use crate::acquire_request;

/// Starts `etcd grpc-proxy` for the member at this port. Returns it with its URL.
fn start_grpc_proxy(dir: &Path, member: u16) -> (Server, String) {
    let port = free_port().unwrap();
    let address = format!("127.0.0.1:{port}");
    let mut command = Command::new("etcd");
    command
        .args(["grpc-proxy", "start", "--endpoints", &format!("127.0.0.1:{member}")])
        .args(["--listen-addr", &address, "--advertise-client-url", &address, "--data-dir"])
        .arg(dir.join("proxy"));
    let mut proxy = Server::start(&mut command, "etcd-server", &dir.join("proxy.log")).unwrap();
    proxy.wait_for_port(port).unwrap();
    (proxy, format!("etcd://{address}"))
}

/// Regression: the request stream ended with its only message, and the proxy then cancelled the call.
#[tokio::test]
async fn grpc_proxy_renews_but_its_late_response_does_not_count() {
    let dir = tempfile::tempdir().unwrap();
    let etcd = start(dir.path(), 1);
    let link = Proxy::start(etcd.port()).unwrap();
    let (_proxy, url) = start_grpc_proxy(dir.path(), link.port());
    let backend = backend(&url).await;
    let request = acquire_request(1, "e", TTL * 60);
    backend.open(request.session, request.ttl).await.unwrap();
    let renew = || backend.renew(request.session, Vec::new());
    let renewed = async { while renew().await.is_err() {} };
    timeout(TEST_TIMEOUT, renewed).await.expect("a renewal");

    // The first renewal reaches etcd, and its response is delayed. The second never does.
    sleep(TTL / 5).await;
    link.cut(Direction::Down);
    let second = async {
        sleep(TTL).await;
        link.cut(Direction::Up);
        let late_response = async {
            sleep(TTL / 5).await;
            link.heal(Direction::Down);
        };
        tokio::join!(renew(), late_response).0
    };
    let (_, second) = tokio::join!(renew(), second);
    assert_safe!(second.is_err(), "a renewal that did not reach etcd was acknowledged");
}

/// Regression: a password was refused while authentication was off, so no URL worked before and after.
#[tokio::test]
async fn tenure_lasts_while_authentication_is_switched_on_and_off() {
    let dir = tempfile::tempdir().unwrap();
    let etcd = start(dir.path(), 1);
    let backend = backend(&etcd.url().replace("etcd://", "etcd://worker:word%401@")).await;
    let request = acquire_request(1, "e", TTL * 600);
    backend.open(request.session, request.ttl).await.unwrap();
    let token = async || backend.acquire(request.clone()).await.unwrap().token_of(request.session);
    let first = token().await;
    assert!(first.is_some());
    enable_auth(&etcd);
    assert_eq!(token().await, first);
    Etcd::ctl(etcd.port(), &["--user=root:pass", "auth", "disable"]).unwrap();
    assert_eq!(token().await, first);
}

/// Regression: the error was permanent, so `tenure run --forever` exited.
#[tokio::test]
async fn full_etcd_is_worth_a_retry() {
    let dir = tempfile::tempdir().unwrap();
    let etcd = start(dir.path(), 1);
    etcd.raise_space_alarm().unwrap();
    let error = Elector::connect(&etcd.url()).await.unwrap_err();
    assert!(error.is_retryable() && error.to_string().contains("alarm disarm"), "{error}");
}
