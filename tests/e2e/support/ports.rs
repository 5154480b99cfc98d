//! Allocates unused loopback ports.

use std::{
    net::TcpListener,
    sync::atomic::{AtomicU32, Ordering},
};

/// Below the ephemeral range and the ports of `tenure dev`, so that a port stays free while its
/// node is down.
const PORT_RANGE: std::ops::Range<u32> = 10_000..19_000;

static NEXT: AtomicU32 = AtomicU32::new(0);

/// Returns a free address that no other call in this process returns.
pub(crate) fn free_address() -> String {
    let span = PORT_RANGE.end - PORT_RANGE.start;
    // Concurrent test processes start at different offsets.
    let start = std::process::id().wrapping_mul(7919) % span;
    for _ in 0..span {
        let port = PORT_RANGE.start + (start + NEXT.fetch_add(1, Ordering::Relaxed)) % span;
        let address = format!("127.0.0.1:{port}");
        if TcpListener::bind(&address).is_ok() {
            return address;
        }
    }
    panic!("no free port from {} to {}", PORT_RANGE.start, PORT_RANGE.end);
}

/// Returns the first of `count` consecutive free ports.
pub(crate) fn free_ports(count: u16) -> u16 {
    let port = || -> u16 { free_address().rsplit_once(':').unwrap().1.parse().unwrap() };
    let mut first = port();
    let mut last = first;
    while last - first + 1 < count {
        let next = port();
        first = if next == last + 1 { first } else { next };
        last = next;
    }
    first
}
