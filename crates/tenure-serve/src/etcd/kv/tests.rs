//! Fuzz targets for the request bodies of the etcd port, in both encodings.

use http_body_util::Empty;
use hyper::{HeaderMap, Request, body::Bytes, client::conn::http1};
use hyper_util::rt::TokioIo;
use prost::Message as _;
use tenure_fuzz::Fuzzer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::etcd::{
    encoding::{Encoding, Message, encode_grpc_frame, to_json},
    json,
    messages::WatchRequest,
    stream::RequestStream,
};

fn transactions() -> [TxnRequest; 2] {
    let flat = br#"{
        "compare": [{"key": "aw==", "target": "MOD", "result": "LESS", "modRevision": 7}],
        "success": [
            {"requestPut": {"key": "aw==", "value": "dg==", "lease": 119, "prevKv": true}},
            {"requestRange": {"key": "aw==", "rangeEnd": "bA==", "limit": 5, "sortOrder": 2}}
        ],
        "failure": [{"requestDeleteRange": {"key": "aw==", "rangeEnd": "AA=="}}]
    }"#;
    let nested = br#"{"success": [{"requestTxn": {"failure": [{"requestTxn": {}}]}}]}"#;
    [&flat[..], nested].map(|text| json::read(text).unwrap())
}

/// Only a connection can create hyper's body type, so the bytes arrive as an HTTP response.
async fn request_stream(encoding: Encoding, body: &[u8]) -> RequestStream {
    let (client, mut server) = tokio::io::duplex(1000);
    let response = [b"HTTP/1.1 200 OK\r\n\r\n", body].concat();
    tokio::spawn(async move {
        server.read_u8().await?;
        server.write_all(&response).await
    });
    let (mut sender, connection) = http1::handshake(TokioIo::new(client)).await.unwrap();
    tokio::spawn(connection);
    let response = sender.send_request(Request::new(Empty::<Bytes>::new())).await.unwrap();
    RequestStream::new(encoding, &HeaderMap::new(), response.into_body())
}

fn assert_round_trip<T: Message + PartialEq + std::fmt::Debug>(message: &T) {
    assert_eq!(&T::decode(&encode_grpc_frame(message)[5..]).unwrap(), message);
}

/// Reads each input as a unary transaction, and as a stream of watch requests.
fn fuzz_body(encoding: Encoding, fuzzer: Fuzzer<'_>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    fuzzer.quick_inputs(500).run(|input| {
        runtime.block_on(async {
            let mut stream = request_stream(encoding, input).await;
            while let Ok(Some(request)) = stream.next::<WatchRequest>().await {
                assert_round_trip(&request);
            }
            let mut unary = request_stream(encoding, input).await;
            let Ok(request) = unary.read_single::<TxnRequest>().await else { return false };
            assert_round_trip(&request);
            let _ = parse_transaction(request, MAX_STEPS);
            true
        })
    });
}

#[test]
fn fuzz_grpc_body() {
    let mut corpus = transactions().map(|request| request.encode_to_vec()).to_vec();
    // Repeating a list element is the cheapest way to make the decoder allocate.
    corpus.push(json::read::<TxnRequest>(br#"{"success": [{}, {}]}"#).unwrap().encode_to_vec());
    let fuzzer = Fuzzer::new(corpus)
        .envelope(|message| [&[0], &(message.len() as u32).to_be_bytes()[..], message].concat());
    fuzz_body(Encoding::Grpc, fuzzer);
}

#[test]
fn fuzz_etcd_json_body() {
    let mut corpus = transactions().map(|request| to_json(&request)).to_vec();
    let watch = br#"{"createRequest": {"key": "aw==", "startRevision": 3, "filters": ["NOPUT"]}}"#;
    corpus.push(to_json(&json::read::<WatchRequest>(watch).unwrap()));
    let dictionary = ["{}", "[]", "{},", "=", "true", "1e400"];
    fuzz_body(Encoding::Json, Fuzzer::new(corpus).dictionary(&dictionary));
}
