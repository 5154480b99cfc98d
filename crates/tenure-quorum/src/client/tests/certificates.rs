//! Clients that use TLS.

use tokio::time::timeout;

use super::{MockNode, connect, patient_options, responsive};
use crate::{
    client::{ClientEvent, ClientOptions},
    clock,
    tls::{
        Credentials,
        tests::{Ca, CertSpec, client, from_now, node},
    },
    transport::{
        TransportConfig,
        tests::{TEST_TIMEOUT, TestNode, identity},
    },
};

/// Regression: all clients of a node disconnected at the instant its certificate expired.
#[tokio::test]
#[ignore = "depends on real time"]
async fn client_reconnects_before_certificate_expires() {
    const LIFETIME_SECS: i64 = 6;
    let ca = Ca::new("one");
    // Certificate expiry has one-second resolution.
    let expiry = from_now(LIFETIME_SECS - 1);
    let short_lived_cert = ca.issue("short", &CertSpec { until: LIFETIME_SECS, ..node("n1") });
    let credentials = Some(Credentials::load(short_lived_cert).unwrap());
    let config = TransportConfig { credentials, ..TransportConfig::default() };
    let node = MockNode::serve(
        TestNode::with_config(identity(1, 10), config, "127.0.0.1:0"),
        responsive(),
    );
    let credentials = Some(ca.credentials(&client("ci")));
    let options = ClientOptions { credentials, local_proof: false, ..patient_options() };
    let client = connect(&[&node], options).await;
    let mut events = client.subscribe_raw();
    let reason = loop {
        let event = timeout(TEST_TIMEOUT, events.recv()).await.expect("an event in time");
        if let ClientEvent::Disconnected { why: reason } = event.expect("a client") {
            break reason;
        }
    };
    assert!(clock::wall_time() < expiry, "{reason}");
}
