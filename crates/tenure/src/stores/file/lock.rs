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

use super::access::failed;

/// A process first locks everything before this byte, and the rest when its grant is written down.
/// So an observer does not read the record of the former leader as that of the new one in between.
/// Older versions lock everything at once, and are taken for what they are: holders.
const REST: libc::off_t = libc::off_t::MAX / 2;

/// How a lock stands, seen from outside.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Free,
    /// Somebody has it, and has not written down that it leads.
    Taken,
    Held,
}

impl State {
    /// Asking disturbs nobody.
    pub(super) fn of(path: &Path) -> Result<Self, StoreError> {
        let file = match File::open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::Free),
            Err(error) => return Err(failed(path, &error)),
        };
        let mut lock = range(libc::F_WRLCK, 0);
        fcntl(file.as_fd(), FcntlArg::F_OFD_GETLK(&mut lock))
            .map_err(|error| failed(path, &error.into()))?;
        Ok(match lock.l_len {
            _ if i32::from(lock.l_type) == libc::F_UNLCK => Self::Free,
            REST => Self::Taken,
            _ => Self::Held,
        })
    }
}

/// The lock file of an election where it was kept before.
#[derive(Debug)]
pub(super) struct Former {
    file: File,
    kind: libc::c_int,
}

impl Former {
    /// None where there is no such file: nobody holds anything there, and none is made.
    pub(super) fn open(path: &Path) -> Result<Option<Self>, StoreError> {
        let opened = match File::options().read(true).write(true).open(path) {
            Ok(file) => Ok(Self { file, kind: libc::F_WRLCK }),
            // A file that may only be read can still be locked against its holder.
            Err(_) => File::open(path).map(|file| Self { file, kind: libc::F_RDLCK }),
        };
        match opened {
            Ok(former) => Ok(Some(former)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed(path, &error)),
        }
    }
}

/// The file, open for as long as this process contends or leads.
#[derive(Debug)]
pub(super) struct Lock {
    file: File,
    former: Vec<Former>,
    locked: bool,
    /// The tenure that this lock is, once somebody was told that it is a hold on the election.
    granted: Option<Token>,
    /// When this file was first locked in the place of another one that is gone.
    pub(super) replaced: Option<Moment>,
}

impl Lock {
    pub(super) fn new(file: File, former: Vec<Former>) -> Self {
        Self { file, former, locked: false, granted: None, replaced: None }
    }

    pub(super) fn is_locked(&self) -> bool {
        self.locked
    }

    /// Whether the lock is a hold on the election.
    pub(super) fn is_granted(&self) -> bool {
        self.locked && self.granted.is_some()
    }

    /// Whether the lock is the hold with this token.
    pub(super) fn is_granted_as(&self, token: Token) -> bool {
        self.locked && self.granted == Some(token)
    }

    /// Nothing runs under its tenure any more: from now on it is like a lock that was just taken.
    pub(super) fn end_tenure(&mut self) {
        self.granted = None;
    }

    /// Whether somebody may hold the election elsewhere, where nothing tells of its end.
    pub(super) fn may_be_held_elsewhere(&self) -> bool {
        !self.former.is_empty()
    }

    pub(super) fn inode(&self) -> Option<u64> {
        self.file.metadata().ok().map(|about| about.ino())
    }

    /// Takes the lock if nobody has it, here or where the election was kept before. Taking it twice
    /// changes nothing.
    pub(super) fn try_lock(&mut self) -> Result<bool, StoreError> {
        if self.is_granted() {
            return Ok(true);
        }
        self.locked = set(&self.file, libc::F_WRLCK, REST)?;
        for Former { file, kind } in &self.former {
            if self.locked && !set(file, *kind, 0)? {
                self.unlock()?;
                break;
            }
        }
        Ok(self.locked)
    }

    /// The grant is written down: from now on the lock is a hold, for everybody who looks.
    pub(super) fn grant(&mut self, token: Token) -> Result<(), StoreError> {
        // Nobody locks the rest alone, so nobody can be in the way.
        self.granted = set(&self.file, libc::F_WRLCK, 0)?.then_some(token);
        Ok(())
    }

    fn unlock(&mut self) -> Result<(), StoreError> {
        for file in self.former.iter().map(|former| &former.file).chain([&self.file]) {
            set(file, libc::F_UNLCK, 0)?;
        }
        self.locked = false;
        Ok(())
    }

    /// Gives the lock up for everybody who has a copy of it: whatever ran under it has ended.
    /// Closing the file would not do that while a copy is open, and would tell nobody.
    pub(super) fn give_up(mut self, path: &Path) {
        if let Err(error) = self.unlock() {
            // The lock is still freed when the last copy is closed.
            tracing::warn!(%error, path = %path.display(), "cannot unlock a file");
        }
        drop(self);
        // Closed once more: a copy keeps the kernel from telling the others of the first time.
        let _ = File::options().write(true).open(path);
    }

    /// Unlocks what could not be recorded. The file stays open: closing it would look like a
    /// release to everybody, this process too, and all would try again at once, without end.
    pub(super) fn let_go(&mut self) -> Result<(), StoreError> {
        if self.locked && self.granted.is_none() { self.unlock() } else { Ok(()) }
    }

    /// A copy, which keeps the lock for as long as it is open anywhere.
    pub(super) fn copy(&self) -> io::Result<OwnedFd> {
        self.file.as_fd().try_clone_to_owned()
    }

    /// Whether the file that is locked is still the one that everybody else would lock.
    pub(super) fn is_in_place(&self, path: &Path) -> bool {
        match (self.file.metadata(), fs::metadata(path)) {
            (Ok(open), Ok(named)) => (open.dev(), open.ino()) == (named.dev(), named.ino()),
            _ => false,
        }
    }
}

/// Locks or unlocks so many bytes, 0 for all there can be; says whether that was possible.
fn set(file: &File, kind: libc::c_int, length: libc::off_t) -> Result<bool, StoreError> {
    match fcntl(file.as_fd(), FcntlArg::F_OFD_SETLK(&range(kind, length))) {
        Ok(_) => Ok(true),
        Err(Errno::EAGAIN | Errno::EACCES) => Ok(false),
        Err(error) => {
            let why = format!("the file system cannot lock files: {error}");
            Err(StoreError::Refused { why })
        }
    }
}

fn range(kind: libc::c_int, length: libc::off_t) -> libc::flock {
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
    fn a_lock_is_a_hold_only_when_the_grant_is_written_down() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.lock");
        let open = || Lock::new(super::super::access::open(&path).unwrap(), Vec::new());
        let (mut first, mut second) = (open(), open());
        assert_eq!(State::of(&path).unwrap(), State::Free);
        assert!(first.try_lock().unwrap() && !second.try_lock().unwrap());
        assert_eq!(State::of(&path).unwrap(), State::Taken);
        first.grant(Token::new(1)).unwrap();
        assert_eq!(State::of(&path).unwrap(), State::Held);
        first.give_up(&path);
        assert_eq!(State::of(&path).unwrap(), State::Free);
        // As versions before this one do it.
        assert!(set(&second.file, libc::F_WRLCK, 0).unwrap());
        assert_eq!(State::of(&path).unwrap(), State::Held);
        assert!(!open().try_lock().unwrap());
    }
}
