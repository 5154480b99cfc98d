//! `--watch`: finds out when a crontab has changed. It compares the content, which works for every
//! way to edit, replace or mount a file.

use std::time::Duration;

pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A file that is being written may be valid, but lack entries or the end of a command.
const STABLE_POLLS: u32 = 2;

/// The file's bytes, or why they cannot be read.
pub(super) type Content = Result<Vec<u8>, String>;

pub(super) struct FileWatch {
    loaded: Content,
    latest: Content,
    stable_polls: u32,
}

impl FileWatch {
    pub(super) fn new(loaded: Content) -> Self {
        Self { latest: loaded.clone(), loaded, stable_polls: 0 }
    }

    /// Returns whether the content is new, and has stopped changing.
    pub(super) fn is_due(&mut self, content: &Content) -> bool {
        self.stable_polls =
            if *content == self.latest { self.stable_polls.saturating_add(1) } else { 0 };
        self.latest.clone_from(content);
        self.stable_polls >= STABLE_POLLS && self.latest != self.loaded
    }
}
