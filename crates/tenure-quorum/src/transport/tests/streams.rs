//! A TLS stream over a socket with a small send buffer.

use std::{io, io::IoSlice, sync::Arc, time::Duration};

use rustix::net::sockopt;
use tokio::{
    io::AsyncReadExt,
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use super::TEST_TIMEOUT;
use crate::{
    tls::tests::{Ca, client, node},
    transport::conn::{Conn, Stream},
};

async fn connected() -> (Conn, Conn) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dialled = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (accepted, _) = listener.accept().await.unwrap();
    sockopt::set_socket_send_buffer_size(&dialled, 4096).unwrap();
    let dialled = Conn::secure(dialled, TEST_TIMEOUT);
    let accepted = Conn::secure(accepted, TEST_TIMEOUT);
    let dialled = dialled.unwrap();
    let accepted = accepted.unwrap();
    let ca = Ca::new("one");
    let client_credentials = ca.credentials(&client("ci"));
    let node_credentials = ca.credentials(&node("n1"));
    let (one, two) = tokio::join!(
        dialled.connect_tls(&client_credentials),
        accepted.accept_tls(&node_credentials)
    );
    one.unwrap();
    two.unwrap();
    (dialled, accepted)
}

/// Writes slices with vectored writes, as an outbox does, and checks what arrives.
pub(super) async fn assert_round_trip(pieces: Vec<usize>, delay_us: u64) {
    let (from, to) = connected().await;
    let total: usize = pieces.iter().sum();
    let bytes: Vec<u8> = (0..total).map(|offset| u8::try_from(offset % 251).unwrap()).collect();
    let writing = async {
        let mut written = 0;
        while written < total {
            let mut rest = Vec::new();
            let mut begin = 0;
            for piece in &pieces {
                let end = begin + piece;
                if end > written {
                    rest.push(IoSlice::new(&bytes[begin.max(written)..end]));
                }
                begin = end;
            }
            match from.try_write(&rest) {
                Ok(count) => written += count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    from.writable().await.unwrap();
                }
                Err(error) => panic!("{error}"),
            }
        }
    };
    let reading = async {
        let mut stream = Stream(Arc::new(to));
        let mut received = Vec::new();
        while received.len() < total {
            let mut part = Vec::with_capacity(10_000);
            assert!(stream.read_buf(&mut part).await.unwrap() > 0);
            received.extend(part);
            if delay_us > 0 {
                sleep(Duration::from_micros(delay_us)).await;
            }
        }
        received
    };
    let ((), received) =
        timeout(TEST_TIMEOUT, async { tokio::join!(writing, reading) }).await.unwrap();
    assert!(received == bytes, "{} bytes of {total}", received.len());
}
