//! Tests of heavy load on a single connection. They write HTTP/2 frames by hand, because libraries
//! control their own batching.

use tenure_core::{ClusterId, Incarnation, NodeId};
use tenure_quorum::{client::Client, transport::LocalClient};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex},
    sync::mpsc,
};

use super::*;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream_id: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream_id.to_be_bytes(), payload].concat()
}

/// The HEADERS frame of a gRPC call.
fn request_headers(stream_id: u32, path: &str) -> Vec<u8> {
    let text = |text: &str| [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
    // HPACK for POST, http, the path and the content type.
    let head = [&[0x83, 0x86, 0x04], &text(path)[..], &[0x0f, 0x10], &text("application/grpc")];
    frame(HEADERS, END_HEADERS, stream_id, &head.concat())
}

/// A client of a port whose node never responds.
struct TestClient {
    socket: DuplexStream,
    _node: (
        mpsc::Receiver<tenure_quorum::wire::ClientFrame>,
        mpsc::Sender<tenure_quorum::wire::NodeFrame>,
    ),
}

impl TestClient {
    async fn connect() -> Self {
        let (request_tx, request_rx) = mpsc::channel(10_000);
        let (frame_tx, frames) = mpsc::channel(1);
        let end =
            LocalClient { process: Incarnation::from_random(1), requests: request_tx, frames };
        let identity = (NodeId::new(1).unwrap(), NodeName::new("n1").unwrap());
        let port = Port::new(
            Client::local(end),
            ClusterId::new(1),
            identity,
            Vec::new(),
            Users::default(),
            false,
        );
        let (mut socket, server_end) = duplex(4 << 20);
        tokio::spawn(serve_connection(
            server_end,
            true,
            Arc::new(port),
            Connection::new(Caller::TRUSTED, None),
        ));
        let preface = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(4, 0, 0, &[])].concat();
        socket.write_all(&preface).await.unwrap();
        Self { socket, _node: (request_rx, frame_tx) }
    }

    /// Waits for the response on this stream. Panics if the connection is closed instead.
    async fn expect_response(&mut self, stream_id: u32) {
        loop {
            let mut head = [0; 9];
            self.socket.read_exact(&mut head).await.expect("the connection stays open");
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
            let mut payload = vec![0; length];
            self.socket.read_exact(&mut payload).await.unwrap();
            assert_ne!(head[3], GOAWAY, "{}", String::from_utf8_lossy(&payload));
            if head[3] == HEADERS && head[5..] == stream_id.to_be_bytes() {
                return;
            }
        }
    }

    /// Asserts that one more call is served normally.
    async fn assert_still_serving(&mut self, stream_id: u32) {
        self.socket.write_all(&request_headers(stream_id, "/none")).await.unwrap();
        self.expect_response(stream_id).await;
    }
}

/// Client-initiated stream ids are odd.
fn stream_ids(count: u32) -> impl Iterator<Item = u32> {
    (0..count).map(|number| 2 * number + 1)
}

#[tokio::test]
async fn regression_mass_cancellation_keeps_the_connection_open() {
    let mut client = TestClient::connect().await;
    let cancelled = |stream_id| {
        [request_headers(stream_id, "/none"), frame(RST_STREAM, 0, stream_id, &[0, 0, 0, 8])]
            .concat()
    };
    let frames: Vec<_> = stream_ids(1000).flat_map(cancelled).collect();
    client.socket.write_all(&frames).await.unwrap();
    client.assert_still_serving(2001).await;
}

#[tokio::test]
async fn regression_data_for_refused_streams_keeps_the_connection_open() {
    let mut client = TestClient::connect().await;
    for stream_id in stream_ids(1500) {
        client.assert_still_serving(stream_id).await;
    }
    let frames: Vec<_> = stream_ids(1500)
        .flat_map(|stream_id| frame(DATA, END_STREAM, stream_id, &[0; 5]))
        .collect();
    client.socket.write_all(&frames).await.unwrap();
    client.assert_still_serving(3001).await;
}

#[tokio::test]
async fn regression_a_client_may_renew_many_leases_at_once() {
    let mut client = TestClient::connect().await;
    let renewal = frame(DATA, 0, 1, &[0, 0, 0, 0, 2, 8, 1]);
    // As many as fit into the initial flow-control window.
    let renewals = renewal.repeat(9000);
    let frames = [request_headers(1, "/etcdserverpb.Lease/LeaseKeepAlive"), renewals].concat();
    client.socket.write_all(&frames).await.unwrap();
    client.assert_still_serving(3).await;
}
