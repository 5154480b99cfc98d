//! Clients whose connections are encrypted.

use tokio::time::timeout;

use super::{Answering, connect, helpful, quick};
use crate::{
    client::{ClientEvent, ClientOptions},
    clock,
    tls::{
        Credentials,
        tests::{Application, Ca, at, client, node},
    },
    transport::{
        Settings,
        tests::{PATIENCE, Rig, identity},
    },
};

/// Regression: all clients of a node lost it in the moment in which its certificate ended.
#[tokio::test]
async fn a_client_connects_anew_before_a_certificate_ends() {
    const LIFE: i64 = 6;
    let ca = Ca::new("one");
    // A certificate says only in which second it ends.
    let end = at(LIFE - 1);
    let short = ca.issue("short", &Application { until: LIFE, ..node("n1") });
    let credentials = Some(Credentials::load(short).unwrap());
    let settings = Settings { credentials, ..Settings::default() };
    let node = Answering::serve(Rig::with(identity(1, 10), settings, "127.0.0.1:0"), helpful());
    let credentials = Some(ca.credentials(&client("ci")));
    let options = ClientOptions { credentials, local_proof: false, ..quick() };
    let client = connect(&[&node], options).await;
    let mut events = client.subscribe_raw();
    let why = loop {
        let event = timeout(PATIENCE, events.recv()).await.expect("an event in time");
        if let ClientEvent::Disconnected { why } = event.expect("a client") {
            break why;
        }
    };
    assert!(clock::wall() < end, "{why}");
}
