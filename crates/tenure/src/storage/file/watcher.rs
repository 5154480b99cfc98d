//! Watches an election directory with inotify.

use std::{
    collections::BTreeSet,
    io,
    mem::MaybeUninit,
    os::fd::OwnedFd,
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
};

use core::time::Duration;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use tenure_core::{Moment, backend::Change};
use tokio::io::unix::AsyncFd;

use super::names::{from_file_name, is_shortened};
use crate::system;

/// How long after a close event the file's lock may still be in the process of being released.
const RECENT_CLOSE_WINDOW: Duration = Duration::from_millis(100);
/// Polling interval when inotify is unavailable.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Enough for a few dozen events.
const EVENT_BUFFER_LEN: usize = 8 << 10;

#[derive(Debug)]
pub(super) struct DirectoryWatcher {
    /// `None` if this user's inotify limits are exhausted.
    inotify: Option<AsyncFd<OwnedFd>>,
    last_closed_at: AtomicU64,
}

impl DirectoryWatcher {
    pub(super) fn new(directory: &Path) -> Self {
        let watch = || -> io::Result<AsyncFd<OwnedFd>> {
            let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
            let flags = WatchFlags::CLOSE_WRITE | WatchFlags::MOVED_TO | WatchFlags::DELETE;
            inotify::add_watch(&inotify, directory, flags)?;
            system::register(inotify)
        };
        let inotify = watch().inspect_err(|error| {
            let why = "the kernel cannot watch the directory (see fs.inotify.max_user_instances): \
                       this process polls it instead";
            tracing::info!(%error, directory = %directory.display(), "{why}");
        });
        Self { inotify: inotify.ok(), last_closed_at: AtomicU64::new(0) }
    }

    /// Whether a file was closed very recently.
    pub(super) fn closed_recently(&self) -> bool {
        let closed_at = Moment::from_nanos(self.last_closed_at.load(Ordering::Relaxed));
        system::moment().since(closed_at) < RECENT_CLOSE_WINDOW
    }

    /// Waits for the next change notification. Cancel safe.
    pub(super) async fn next(&self) -> Change {
        let Some(inotify) = &self.inotify else {
            tokio::time::sleep(POLL_INTERVAL).await;
            return Change::Everything;
        };
        loop {
            let Ok(mut ready) = inotify.readable().await else {
                // The runtime is shutting down.
                return core::future::pending().await;
            };
            match ready.try_io(|fd| read_events(fd.get_ref())) {
                Ok(Ok((changed, is_complete))) => {
                    self.last_closed_at.store(system::moment().as_nanos(), Ordering::Relaxed);
                    if !is_complete {
                        return Change::Everything;
                    }
                    if !changed.is_empty() {
                        return Change::Elections(changed.into_iter().collect());
                    }
                }
                Ok(Err(_)) => return Change::Everything,
                // Spurious wakeup.
                Err(_) => {}
            }
        }
    }
}

/// Returns the changed elections, and whether that set is complete.
fn read_events(fd: &OwnedFd) -> io::Result<(BTreeSet<tenure_core::ElectionName>, bool)> {
    let mut buffer = [MaybeUninit::uninit(); EVENT_BUFFER_LEN];
    let mut reader = inotify::Reader::new(fd, &mut buffer);
    let mut changed = BTreeSet::new();
    let mut is_complete = true;
    loop {
        let event = reader.next()?;
        is_complete &= !event.events().intersects(ReadFlags::QUEUE_OVERFLOW | ReadFlags::IGNORED);
        let name = event.file_name().and_then(|name| name.to_str().ok());
        let election_file = name.filter(|name| name.ends_with(".lock") || name.ends_with(".json"));
        // A shortened file name does not identify its election.
        is_complete &= !election_file.is_some_and(is_shortened);
        changed.extend(election_file.and_then(from_file_name));
        if reader.is_buffer_empty() {
            return Ok((changed, is_complete));
        }
    }
}
