//! The lock file of one election.

use std::{
    fs::{self, File},
    io,
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::MetadataExt,
    },
    path::Path,
};

use nix::{
    errno::Errno,
    fcntl::{FcntlArg, fcntl},
};
use tenure_core::{Moment, Token, backend::StoreError};

use super::access::store_error;

/// A new leader takes the lock before it writes its record. An observer that looked in between would take the
/// previous leader's record for the current one. So a process first locks only this many bytes, which means
/// `Acquiring`, and the whole file once its grant is recorded. Older versions lock the whole file at once,
/// and are correctly seen as holders.
const ACQUIRE_RANGE_LEN: libc::off_t = libc::off_t::MAX / 2;

/// The state of a lock, as seen by other processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LockState {
    Free,
    /// Locked, but the grant is not recorded yet.
    Acquiring,
    Held,
}

impl LockState {
    /// Queries the lock without taking it.
    pub(super) fn probe(path: &Path) -> Result<Self, StoreError> {
        let file = match File::open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::Free),
            Err(error) => return Err(store_error(path, &error)),
        };
        let mut lock = lock_range(libc::F_WRLCK, 0);
        fcntl(file.as_fd(), FcntlArg::F_OFD_GETLK(&mut lock))
            .map_err(|error| store_error(path, &error.into()))?;
        Ok(match lock.l_len {
            _ if i32::from(lock.l_type) == libc::F_UNLCK => Self::Free,
            ACQUIRE_RANGE_LEN => Self::Acquiring,
            _ => Self::Held,
        })
    }
}

/// An election's lock file in a legacy directory, that is, a directory that held the same elections
/// before.
#[derive(Debug)]
pub(super) struct LegacyLock {
    file: File,
    kind: libc::c_int,
}

impl LegacyLock {
    /// Returns `None` if the file does not exist, which means that there is no holder. Never
    /// creates the file.
    pub(super) fn open(path: &Path) -> Result<Option<Self>, StoreError> {
        let opened = match File::options().read(true).write(true).open(path) {
            Ok(file) => Ok(Self { file, kind: libc::F_WRLCK }),
            // A read lock on a read-only file still conflicts with a holder's write lock.
            Err(_) => File::open(path).map(|file| Self { file, kind: libc::F_RDLCK }),
        };
        match opened {
            Ok(legacy) => Ok(Some(legacy)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(store_error(path, &error)),
        }
    }
}

/// The lock file, kept open while this process contends or leads.
#[derive(Debug)]
pub(super) struct ElectionLock {
    file: File,
    legacy_locks: Vec<LegacyLock>,
    is_locked: bool,
    /// The tenure's token, once the grant is recorded.
    granted_token: Option<Token>,
    /// When this file was first locked as the replacement for a deleted lock file.
    pub(super) replaced_at: Option<Moment>,
}

impl ElectionLock {
    pub(super) fn new(file: File, legacy_locks: Vec<LegacyLock>) -> Self {
        Self { file, legacy_locks, is_locked: false, granted_token: None, replaced_at: None }
    }

    pub(super) fn is_locked(&self) -> bool {
        self.is_locked
    }

    /// Whether the file is locked and the grant is recorded, so that this process holds the
    /// election.
    pub(super) fn is_granted(&self) -> bool {
        self.is_locked && self.granted_token.is_some()
    }

    /// Whether this process holds the election under this token.
    pub(super) fn is_granted_as(&self, token: Token) -> bool {
        self.is_locked && self.granted_token == Some(token)
    }

    /// Records that the tenure's work has stopped. The lock then behaves as if newly acquired.
    pub(super) fn end_tenure(&mut self) {
        self.granted_token = None;
    }

    /// Whether the election may be held in a legacy directory, where a release triggers no
    /// notification.
    pub(super) fn has_legacy_locks(&self) -> bool {
        !self.legacy_locks.is_empty()
    }

    pub(super) fn inode(&self) -> Option<u64> {
        self.file.metadata().ok().map(|metadata| metadata.ino())
    }

    /// Takes the lock if it is free, both here and in the legacy directories. Idempotent.
    pub(super) fn try_lock(&mut self) -> Result<bool, StoreError> {
        if self.is_granted() {
            return Ok(true);
        }
        self.is_locked = set_lock(&self.file, libc::F_WRLCK, ACQUIRE_RANGE_LEN)?;
        for LegacyLock { file, kind } in &self.legacy_locks {
            if self.is_locked && !set_lock(file, *kind, 0)? {
                self.unlock()?;
                break;
            }
        }
        Ok(self.is_locked)
    }

    /// Locks the whole file after the grant is recorded, so that other processes see the election
    /// as held.
    pub(super) fn grant(&mut self, token: Token) -> Result<(), StoreError> {
        // This cannot conflict: no process locks only the upper range.
        self.granted_token = set_lock(&self.file, libc::F_WRLCK, 0)?.then_some(token);
        Ok(())
    }

    fn unlock(&mut self) -> Result<(), StoreError> {
        for file in self.legacy_locks.iter().map(|legacy| &legacy.file).chain([&self.file]) {
            set_lock(file, libc::F_UNLCK, 0)?;
        }
        self.is_locked = false;
        Ok(())
    }

    /// Unlocks the file for all duplicates of the descriptor, because the work has ended. While a
    /// duplicate is open, just closing the file would neither unlock it nor notify waiters.
    pub(super) fn release(mut self, path: &Path) {
        if let Err(error) = self.unlock() {
            // The lock is still freed when the last copy is closed.
            tracing::warn!(%error, path = %path.display(), "cannot unlock a file");
        }
        drop(self);
        // Open and close again to trigger inotify: a duplicate suppresses the first close event.
        let _ = File::options().write(true).open(path);
    }

    /// Unlocks after a grant could not be recorded. The file stays open: closing it would look like
    /// a release to all processes, including this one, and cause an endless retry loop.
    pub(super) fn unlock_if_ungranted(&mut self) -> Result<(), StoreError> {
        if self.is_locked && self.granted_token.is_none() { self.unlock() } else { Ok(()) }
    }

    /// Duplicates the descriptor. The lock lasts while any duplicate is open.
    pub(super) fn dup(&self) -> io::Result<OwnedFd> {
        self.file.as_fd().try_clone_to_owned()
    }

    /// Whether the locked file is still the one at `path`.
    pub(super) fn is_same_file(&self, path: &Path) -> bool {
        match (self.file.metadata(), fs::metadata(path)) {
            (Ok(open_file), Ok(file_at_path)) => {
                (open_file.dev(), open_file.ino()) == (file_at_path.dev(), file_at_path.ino())
            }
            _ => false,
        }
    }
}

/// Locks or unlocks `length` bytes, or the whole file if 0. Returns false on a conflict.
fn set_lock(file: &File, kind: libc::c_int, length: libc::off_t) -> Result<bool, StoreError> {
    match fcntl(file.as_fd(), FcntlArg::F_OFD_SETLK(&lock_range(kind, length))) {
        Ok(_) => Ok(true),
        Err(Errno::EAGAIN | Errno::EACCES) => Ok(false),
        Err(error) => {
            let reason = format!("the file system cannot lock files: {error}");
            Err(StoreError::Refused { why: reason })
        }
    }
}

fn lock_range(kind: libc::c_int, length: libc::off_t) -> libc::flock {
    libc::flock {
        l_type: i16::try_from(kind).unwrap_or_default(),
        l_whence: 0,
        l_start: 0,
        l_len: length,
        l_pid: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_is_held_only_after_grant_is_recorded() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.lock");
        let open = || ElectionLock::new(super::super::access::open(&path).unwrap(), Vec::new());
        let mut first = open();
        let mut second = open();
        assert_eq!(LockState::probe(&path).unwrap(), LockState::Free);
        assert!(first.try_lock().unwrap() && !second.try_lock().unwrap());
        assert_eq!(LockState::probe(&path).unwrap(), LockState::Acquiring);
        first.grant(Token::new(1)).unwrap();
        assert_eq!(LockState::probe(&path).unwrap(), LockState::Held);
        first.release(&path);
        assert_eq!(LockState::probe(&path).unwrap(), LockState::Free);
        // Lock the whole file at once, as older versions do.
        assert!(set_lock(&second.file, libc::F_WRLCK, 0).unwrap());
        assert_eq!(LockState::probe(&path).unwrap(), LockState::Held);
        assert!(!open().try_lock().unwrap());
    }
}
