//! The event trace: a hash of all events and, on request, one line per event.

use std::fmt::Write;

/// Hashes every event, and formats lines only if they were requested.
#[derive(Debug, Clone)]
pub(crate) struct Trace {
    hash: u64,
    events: u64,
    lines: Option<String>,
}

impl Trace {
    pub(crate) fn new(keep_lines: bool) -> Self {
        Self { hash: 0xcbf2_9ce4_8422_2325, events: 0, lines: keep_lines.then(String::new) }
    }

    /// Mixes the numbers that identify an event into the hash.
    pub(crate) fn mix(&mut self, numbers: &[u64]) {
        for number in numbers {
            self.hash = (self.hash ^ number).wrapping_mul(0x0100_0000_01b3).rotate_left(23);
        }
    }

    pub(crate) fn count_event(&mut self) {
        self.events += 1;
    }

    /// Adds a line stamped with true time. `line` is called only if lines are kept.
    pub(crate) fn line(&mut self, now: u64, line: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            let ms = now / 1_000_000;
            let us = now / 1000 % 1000;
            // Writing to a string cannot fail.
            let _ = writeln!(lines, "{ms:>7}.{us:03} {}", line());
        }
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn events(&self) -> u64 {
        self.events
    }

    pub(crate) fn take_lines(&mut self) -> String {
        self.lines.take().unwrap_or_default()
    }
}

/// FNV-1a over bytes.
pub(crate) fn hash_bytes(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
