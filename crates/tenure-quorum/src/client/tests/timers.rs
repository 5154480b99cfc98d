//! The client's timers, on paused time over in-memory channels.

use std::time::Duration;

use tenure_core::Incarnation;
use tenure_test_support::free_address;
use tokio::{
    sync::mpsc,
    time::{self, Instant, timeout},
};

use super::{MockNode, patient_options, pause_request, responsive};
use crate::{
    client::{Client, ClientError, DeliveryStatus, Endpoint},
    transport::{LocalClient, tests::HOUR},
    wire::{ClientFrame, ClientRequest, NodeFrame, Reply},
};

/// The node's end of an in-process connection.
struct NodeEnd {
    requests: mpsc::Receiver<ClientFrame>,
    responses: mpsc::Sender<NodeFrame>,
}

impl NodeEnd {
    /// Responds to the next request, and returns it.
    async fn respond(&mut self, reply: Reply) -> ClientRequest {
        let frame = timeout(HOUR * 100, self.requests.recv()).await.expect("a request").unwrap();
        self.responses.send(NodeFrame::Answer { number: frame.number, reply }).await.unwrap();
        frame.request
    }
}

fn connection() -> (LocalClient, NodeEnd) {
    let (sender, requests) = mpsc::channel(16);
    let (responses, frames) = mpsc::channel(16);
    let process = Incarnation::from_random(1);
    (LocalClient { process, requests: sender, frames }, NodeEnd { requests, responses })
}

#[tokio::test(start_paused = true)]
async fn timed_out_write_is_unknown_and_read_is_unavailable() {
    let (client_end, _node) = connection();
    let client = Client::local(client_end);
    let error = client.write(pause_request()).await.unwrap_err();
    assert!(matches!(error, ClientError::Unknown { .. }), "{error}");
    assert_eq!(error.delivery_status(), DeliveryStatus::Unknown);
    let error = client.ask(ClientRequest::Confirm).await.unwrap_err();
    assert!(matches!(error, ClientError::Unavailable { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn write_without_quorum_times_out_with_the_reason() {
    let (client_end, mut node) = connection();
    let client = Client::local(client_end);
    let responding = async {
        loop {
            node.respond(Reply::Unavailable { why: String::from("no quorum: 1 of 3") }).await;
        }
    };
    let error = tokio::select! {
        result = client.write(pause_request()) => result.unwrap_err(),
        never = responding => never,
    };
    assert!(error.to_string().contains("no quorum: 1 of 3"), "{error}");
    assert_eq!(error.delivery_status(), DeliveryStatus::Unknown);
}

/// Regression: a client learned the nodes only when it connected, and weeks later all of them could
/// have been replaced. A node without a log listed none, and was not asked again for a minute.
#[tokio::test(start_paused = true)]
async fn client_learns_nodes_added_while_connected() {
    let (old_address, new_address) = (free_address(), free_address());
    let (client_end, mut first) = connection();
    let options = patient_options();
    let fallbacks = vec![Endpoint::Tcp(old_address.clone())];
    let client = Client::local_or(client_end, fallbacks, &options).unwrap();
    for (delay, voters) in [
        (Duration::ZERO, Vec::new()),
        (options.silence, vec![old_address]),
        (options.silence * 60, vec![new_address.clone()]),
    ] {
        let started_at = Instant::now();
        assert_eq!(first.respond(Reply::Voters(voters)).await, ClientRequest::Voters);
        assert_eq!(started_at.elapsed().as_secs(), delay.as_secs());
    }
    // The failover uses sockets.
    time::resume();
    let _second = MockNode::start_at(2, &new_address, responsive());
    drop(first);
    assert_eq!(client.ask(ClientRequest::Confirm).await.unwrap(), Reply::Confirmed);
    assert_eq!(client.connected().unwrap().id.get(), 2);
}
