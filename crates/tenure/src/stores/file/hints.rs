//! What the kernel tells about a directory.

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

use super::names::{is_shortened, unescaped};
use crate::system;

/// For so long after a file was closed its lock may be on the way to being free.
const LATELY: Duration = Duration::from_millis(100);
/// Without hints everything is looked at this often.
const POLL: Duration = Duration::from_millis(250);
/// Room for some dozen events.
const BUFFER: usize = 8 << 10;

#[derive(Debug)]
pub(super) struct Hints {
    /// None when other programs of this user have used up what the kernel gives.
    inotify: Option<AsyncFd<OwnedFd>>,
    last_closed: AtomicU64,
}

impl Hints {
    pub(super) fn of(directory: &Path) -> Self {
        let watch = || -> io::Result<AsyncFd<OwnedFd>> {
            let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
            let told = WatchFlags::CLOSE_WRITE | WatchFlags::MOVED_TO | WatchFlags::DELETE;
            inotify::add_watch(&inotify, directory, told)?;
            system::register(inotify)
        };
        let inotify = watch().inspect_err(|error| {
            let why = "the kernel cannot watch the directory (see fs.inotify.max_user_instances): \
                       this process polls it instead";
            tracing::info!(%error, directory = %directory.display(), "{why}");
        });
        Self { inotify: inotify.ok(), last_closed: AtomicU64::new(0) }
    }

    /// Whether somebody has closed a file just now.
    pub(super) fn released_lately(&self) -> bool {
        let last = Moment::from_nanos(self.last_closed.load(Ordering::Relaxed));
        system::moment().since(last) < LATELY
    }

    /// The next hint. Cancel safe.
    pub(super) async fn next(&self) -> Change {
        let Some(inotify) = &self.inotify else {
            tokio::time::sleep(POLL).await;
            return Change::Everything;
        };
        loop {
            let Ok(mut ready) = inotify.readable().await else {
                // The runtime ends; nobody reads hints any more.
                return core::future::pending().await;
            };
            match ready.try_io(|fd| read(fd.get_ref())) {
                Ok(Ok((changed, complete))) => {
                    self.last_closed.store(system::moment().as_nanos(), Ordering::Relaxed);
                    if !complete {
                        return Change::Everything;
                    }
                    if !changed.is_empty() {
                        return Change::Elections(changed.into_iter().collect());
                    }
                }
                Ok(Err(_)) => return Change::Everything,
                // Nothing to read after all.
                Err(_) => {}
            }
        }
    }
}

/// Which elections were named, and whether none was left out.
fn read(fd: &OwnedFd) -> io::Result<(BTreeSet<tenure_core::ElectionName>, bool)> {
    let mut buffer = [MaybeUninit::uninit(); BUFFER];
    let mut reader = inotify::Reader::new(fd, &mut buffer);
    let (mut changed, mut complete) = (BTreeSet::new(), true);
    loop {
        let event = reader.next()?;
        complete &= !event.events().intersects(ReadFlags::QUEUE_OVERFLOW | ReadFlags::IGNORED);
        let name = event.file_name().and_then(|name| name.to_str().ok());
        let ours = name.filter(|name| name.ends_with(".lock") || name.ends_with(".json"));
        // A shortened file name does not say which election it is of.
        complete &= !ours.is_some_and(is_shortened);
        changed.extend(ours.and_then(unescaped));
        if reader.is_buffer_empty() {
            return Ok((changed, complete));
        }
    }
}
