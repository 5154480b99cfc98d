//! Framing over fragmented, slow and invalid byte streams.

use std::time::Duration;

use proptest::prelude::*;
use tokio::io::AsyncWriteExt;

use super::framed;
use crate::transport::framing::{FrameError, FrameReader, Packet, ReadTimeout, write_packet};

const READ_TIMEOUT: ReadTimeout = ReadTimeout::Whole(Duration::from_secs(5));

/// Runs `work` on paused time.
fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(work)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn messages_survive_any_fragmentation(
        messages in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..3000), 1..8),
        chunk_sizes in prop::collection::vec(1_usize..700, 1..20),
    ) {
        let bytes: Vec<u8> = messages.iter().flat_map(framed).collect();
        block_on(async {
            let (mut writer, source) = tokio::io::duplex(512);
            let writing = async {
                let mut rest = bytes.as_slice();
                for chunk_size in chunk_sizes.iter().cycle() {
                    let (chunk, remainder) = rest.split_at((*chunk_size).min(rest.len()));
                    writer.write_all(chunk).await.unwrap();
                    rest = remainder;
                    if rest.is_empty() { break }
                }
                writer.shutdown().await.unwrap();
            };
            let mut reader = FrameReader::new(source, 1 << 20, READ_TIMEOUT);
            let reading = async {
                let mut read = Vec::new();
                while let Some((message, _)) = reader.next::<Vec<u8>>().await.unwrap() {
                    read.push(message);
                }
                read
            };
            let ((), read) = tokio::join!(writing, reading);
            assert_eq!(read, messages);
        });
    }
}

#[test]
fn oversized_length_is_rejected_before_allocating() {
    let bytes = [0xff, 0xff, 0xff, 0xff, 1, 2, 3];
    let error = block_on(async {
        FrameReader::new(bytes.as_slice(), 4096, READ_TIMEOUT).next::<u64>().await.unwrap_err()
    });
    assert!(matches!(error, FrameError::Oversized { length: u32::MAX, max: 4096 }), "{error}");
}

#[test]
fn an_announced_length_allocates_only_as_bytes_arrive() {
    block_on(async {
        let (mut writer, source) = tokio::io::duplex(64);
        writer.write_all(&(200_u32 << 20).to_be_bytes()).await.unwrap();
        let mut reader =
            FrameReader::new(source, 256 << 20, ReadTimeout::Whole(Duration::from_millis(50)));
        assert!(reader.next::<u64>().await.is_err());
        assert!(reader.capacity() <= 128 << 10, "{} bytes are held", reader.capacity());
    });
}

#[test]
fn incomplete_message_times_out() {
    block_on(async {
        let (mut writer, source) = tokio::io::duplex(64);
        let mut reader =
            FrameReader::new(source, 4096, ReadTimeout::Whole(Duration::from_millis(30)));
        writer.write_all(&[0, 0]).await.unwrap();
        let error = reader.next::<u64>().await.unwrap_err();
        assert!(matches!(error, FrameError::Slow(_)), "{error}");
    });
}

#[test]
fn trickling_does_not_extend_the_timeout() {
    block_on(async {
        let (mut writer, source) = tokio::io::duplex(64);
        let mut reader =
            FrameReader::new(source, 4096, ReadTimeout::Whole(Duration::from_millis(60)));
        let trickle = async {
            for byte in framed(&vec![0_u8; 100]) {
                if writer.write_all(&[byte]).await.is_err() {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = trickle => {}
            read = reader.next::<Vec<u8>>() => {
                assert!(matches!(read.unwrap_err(), FrameError::Slow(_)));
            }
        }
    });
}

#[test]
fn idle_timeout_restarts_on_each_read() {
    block_on(async {
        let (mut writer, source) = tokio::io::duplex(1024);
        let read_timeout = ReadTimeout::Piece(Duration::from_millis(100));
        let mut reader = FrameReader::new(source, 4096, read_timeout);
        let message = vec![7_u8; 40];
        let trickle = async {
            for piece in framed(&message).chunks(4) {
                tokio::time::sleep(Duration::from_millis(20)).await;
                writer.write_all(piece).await.unwrap();
            }
        };
        let ((), read) = tokio::join!(trickle, reader.next::<Vec<u8>>());
        assert_eq!(read.unwrap().unwrap().0, message);
        assert!(matches!(reader.next::<Vec<u8>>().await.unwrap_err(), FrameError::Slow(_)));
    });
}

#[test]
fn eof_is_an_error_only_inside_a_message() {
    block_on(async {
        let whole = framed(&7_u64);
        let mut reader = FrameReader::new(whole.as_slice(), 64, READ_TIMEOUT);
        assert_eq!(reader.next::<u64>().await.unwrap().map(|(n, _)| n), Some(7));
        assert!(reader.next::<u64>().await.unwrap().is_none());
        let mut reader = FrameReader::new(&whole[..whole.len() - 1], 64, READ_TIMEOUT);
        assert!(matches!(reader.next::<u64>().await.unwrap_err(), FrameError::Truncated));
    });
}

#[test]
fn reading_is_cancel_safe() {
    block_on(async {
        let (mut writer, source) = tokio::io::duplex(64);
        let mut reader = FrameReader::new(source, 4096, READ_TIMEOUT);
        for byte in framed(&String::from("in many small pieces")) {
            writer.write_all(&[byte]).await.unwrap();
            let cancelled = tokio::time::timeout(Duration::from_millis(1), reader.next::<String>());
            if let Ok(read) = cancelled.await {
                assert_eq!(read.unwrap().unwrap().0, "in many small pieces");
                return;
            }
        }
        panic!("the message did not arrive");
    });
}

#[test]
fn packet_round_trips_and_oversized_packet_is_rejected() {
    block_on(async {
        let (mut writer, source) = tokio::io::duplex(1 << 16);
        write_packet(&mut writer, &Packet::new(&"hello", 64).unwrap()).await.unwrap();
        let mut reader = FrameReader::new(source, 64, READ_TIMEOUT);
        assert_eq!(reader.next::<String>().await.unwrap().unwrap().0, "hello");
        let error = Packet::new(&"x".repeat(100), 64).unwrap_err();
        assert!(matches!(error, FrameError::Oversized { max: 64, .. }), "{error}");
    });
}
