//! One budget of file descriptors for all listeners of a process.
//!
//! The highest descriptors are reserved for the log, the peers and handshakes. The kernel always
//! assigns the lowest free number, so a listener needs no count of what the others use: it refuses
//! a client that would keep a reserved one. A client whose descriptors are opened later needs a
//! [`Reservation`] until then.

use std::{
    os::fd::{AsFd, AsRawFd},
    sync::atomic::{AtomicUsize, Ordering},
};

use rustix::{
    event::{EventfdFlags, eventfd},
    process::{Resource, getrlimit},
};

/// Reserved for files, peers and probes.
const RESERVED_FOR_NODE: u32 = 64;

/// The sum of all reservations.
static PENDING: AtomicUsize = AtomicUsize::new(0);

fn limit() -> u32 {
    getrlimit(Resource::Nofile).current.and_then(|max| max.try_into().ok()).unwrap_or(u32::MAX)
}

/// Each handshake holds a socket and a pidfd.
pub(super) fn max_handshakes() -> u32 {
    (limit() / 16).clamp(1, 256)
}

fn first_reserved() -> u32 {
    let limit = limit();
    limit - (RESERVED_FOR_NODE + 2 * max_handshakes()).min(limit / 2)
}

/// Whether a client must not keep this descriptor.
pub fn is_reserved(descriptor: impl AsFd) -> bool {
    descriptor.as_fd().as_raw_fd().unsigned_abs() >= first_reserved()
}

/// Whether clients may take this many more descriptors. It opens that many to find out.
#[must_use]
pub fn has_room_for(count: usize) -> bool {
    let Ok(source) = eventfd(0, EventfdFlags::CLOEXEC) else { return false };
    let first_reserved = first_reserved();
    // The probe stops at the first reserved descriptor, so it does not use up the reserve either.
    let duplicate =
        |_| source.try_clone().ok().filter(|copy| copy.as_raw_fd().unsigned_abs() < first_reserved);
    (0..count).map(duplicate).collect::<Option<Vec<_>>>().is_some()
}

/// Descriptors that a client is about to open. Drop this once they are open.
#[derive(Debug)]
pub struct Reservation(usize);

impl Reservation {
    /// Returns `None` if this many descriptors do not fit beside all other reservations. The cost grows
    /// with their number, so the caller must limit that.
    #[must_use]
    pub fn new(count: usize) -> Option<Self> {
        let needed = PENDING.fetch_add(count, Ordering::Relaxed) + count;
        let reservation = Self(count);
        has_room_for(needed).then_some(reservation)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        PENDING.fetch_sub(self.0, Ordering::Relaxed);
    }
}
