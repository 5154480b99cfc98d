//! One budget of file descriptors for all listeners of a process.
//!
//! The highest descriptors are reserved for the log, the peers and handshakes. The kernel always
//! assigns the lowest free number, so a listener needs no count of what the others use: it refuses
//! a client that would keep a reserved one.

use std::os::fd::{AsFd, AsRawFd};

use rustix::{
    event::{EventfdFlags, eventfd},
    process::{Resource, getrlimit},
};

/// Reserved for files, peers and probes.
const RESERVED_FOR_NODE: u32 = 64;

fn limit() -> u32 {
    getrlimit(Resource::Nofile).current.and_then(|max| max.try_into().ok()).unwrap_or(u32::MAX)
}

/// Each handshake holds a socket and a pidfd.
pub(super) fn max_handshakes() -> u32 {
    (limit() / 16).clamp(1, 256)
}

/// Whether a client must not keep this descriptor.
pub fn is_reserved(descriptor: impl AsFd) -> bool {
    let limit = limit();
    let reserved = (RESERVED_FOR_NODE + 2 * max_handshakes()).min(limit / 2);
    descriptor.as_fd().as_raw_fd().unsigned_abs() >= limit - reserved
}

/// Whether clients may take this many more descriptors.
#[must_use]
pub fn has_room_for(count: usize) -> bool {
    let opened: Result<Vec<_>, _> = (0..count).map(|_| eventfd(0, EventfdFlags::CLOEXEC)).collect();
    opened.is_ok_and(|opened| !opened.last().is_some_and(is_reserved))
}
