//! A crash-safe high-water mark (the highest fencing token seen) in a file, shared by the processes
//! of one host.
//!
//! The file has a header and two fixed-length entries, each containing a token twice. Raising the
//! mark overwrites the lower entry and fsyncs. A torn write leaves two different numbers in that
//! entry, and the other entry still counts. The file is never replaced, so all processes lock the
//! same inode.
//!
//! File locks do not queue, so overlapping passes could keep a successor out for ever. A successor
//! that has to wait therefore writes its token into a third entry, the pending token, and lower
//! tokens get no new pass. That entry needs no lock or fsync: losing it only delays the successor.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::{
        fd::{AsFd, IntoRawFd},
        unix::fs::{FileExt, MetadataExt},
    },
    path::{Path, PathBuf},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use nix::{
    errno::Errno,
    fcntl::{FcntlArg, fcntl},
};
use tenure_core::Span;

use super::{Fenced, MarkStorage, NotAdmitted};
use tenure_core::Token;

const HEADER: &str = "tenure-fence 1\n";
/// Two 20-digit numbers, a space and a newline.
const ENTRY_LEN: usize = 42;
const PENDING_OFFSET: u64 = (HEADER.len() + 2 * ENTRY_LEN) as u64;
/// Default timeout for acquiring the file lock.
const DEFAULT_LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A high-water mark in a file, which must be on a local file system.
#[derive(Debug)]
pub struct FileMark {
    path: PathBuf,
    /// The device and inode of the file when it was opened.
    file_id: (u64, u64),
    lock_timeout: Duration,
    /// Set after a failed write or fsync: the disk state is unknown, and a retry could falsely
    /// succeed.
    is_poisoned: AtomicBool,
    /// Pool of open files. Each is used by one thread at a time, because OFD locks belong to the
    /// open file.
    idle_files: Mutex<Vec<File>>,
}

/// A fence whose high-water mark is stored in a file.
#[derive(Debug)]
pub struct FileGate {
    mark: FileMark,
}

/// A guard (a "pass") that blocks newer tokens in all processes.
#[derive(Debug)]
#[must_use = "the guard blocks newer tokens: hold it until the write is complete"]
pub struct FilePass<'a> {
    mark: &'a FileMark,
    file: Option<File>,
}

impl FileGate {
    /// Opens the fence file, creating it if necessary.
    ///
    /// # Errors
    /// If the file cannot be created, or is not a valid fence file.
    pub fn open(path: impl Into<PathBuf>) -> io::Result<Self> {
        Ok(Self { mark: FileMark::open(path.into())? })
    }

    /// Sets the timeout for waiting on passes held by other processes. Default 5 s.
    #[must_use]
    pub fn lock_timeout(mut self, timeout: Duration) -> Self {
        self.mark.lock_timeout = timeout;
        self
    }

    /// Admits a token that is at least as high as every token seen so far.
    ///
    /// After this returns, a newer leader can still overtake the caller's operation. Where that
    /// matters, hold a pass from [`FileGate::enter`] until the operation completes.
    ///
    /// # Errors
    /// [`NotAdmitted::Fenced`] if the token is stale, [`NotAdmitted::Mark`] if the file cannot be
    /// used.
    pub fn admit(&self, token: Token) -> Result<(), NotAdmitted<io::Error>> {
        self.enter(token).map(drop)
    }

    /// Like [`FileGate::admit`], but blocks newer tokens until the pass is dropped or this process
    /// dies. Older tokens are rejected from the moment that a newer one starts to wait.
    ///
    /// # Errors
    /// As for [`FileGate::admit`], and if an older leader, which may be paused, holds its pass for
    /// longer than the timeout.
    pub fn enter(&self, token: Token) -> Result<FilePass<'_>, NotAdmitted<io::Error>> {
        let pass = self.mark.checkout().map_err(NotAdmitted::Mark)?;
        let newest = self.mark.enter(&pass, token).map_err(NotAdmitted::Mark)?;
        if newest > token { Err(Fenced { presented: token, newest }.into()) } else { Ok(pass) }
    }

    /// The highest token seen so far, or zero.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn newest(&self) -> io::Result<Token> {
        self.mark.enter(&self.mark.checkout()?, Token::default())
    }
}

impl FileMark {
    /// Opens the fence file, creating it if necessary.
    ///
    /// # Errors
    /// If the file cannot be created, or is not a valid fence file.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        // The path is looked up for every token, and the working directory may change.
        let path = std::path::absolute(&path).unwrap_or(path);
        let idle_files = Mutex::default();
        let mut mark = Self {
            path,
            file_id: (0, 0),
            lock_timeout: DEFAULT_LOCK_TIMEOUT,
            is_poisoned: AtomicBool::new(false),
            idle_files,
        };
        let file = mark.open_file(true)?;
        let metadata = file.metadata()?;
        mark.file_id = (metadata.dev(), metadata.ino());
        if metadata.len() == 0 {
            // A new file: make the header durable before admitting any token.
            mark.lock(&file, libc::F_WRLCK)?;
            mark.persist(|| {
                file.write_all_at(HEADER.as_bytes(), 0)?;
                file.sync_all()?;
                let parent = mark.path.parent().filter(|parent| !parent.as_os_str().is_empty());
                File::open(parent.unwrap_or_else(|| Path::new(".")))?.sync_all()
            })?;
        }
        // Validate under a shared lock, so as not to wait for passes in other processes.
        mark.lock(&file, libc::F_RDLCK)?;
        mark.read_entries(&file)?;
        // Keep the file open in the pool, so that no other file can get its inode number.
        drop(FilePass { mark: &mark, file: Some(file) });
        Ok(mark)
    }

    /// Takes a file from the pool, without a lock.
    fn checkout(&self) -> io::Result<FilePass<'_>> {
        let idle = self.idle_files.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let file = idle.map_or_else(|| self.open_file(false), Ok)?;
        Ok(FilePass { mark: self, file: Some(file) })
    }

    fn open_file(&self, create: bool) -> io::Result<File> {
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create(create).truncate(false).open(&self.path);
        file.map_err(|error| self.error(&error))
    }

    fn error(&self, error: &dyn core::fmt::Display) -> io::Error {
        io::Error::other(format!("the fence {}: {error}", self.path.display()))
    }

    /// Runs a write that must be durable. A failure poisons the fence, which then admits no token.
    fn persist(&self, write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        write().map_err(|error| {
            self.is_poisoned.store(true, Ordering::SeqCst);
            self.error(&format!("{error}; the fence admits no token until the process restarts"))
        })
    }

    /// Raises the mark, and returns the newest token, which may be a pending one. If that is
    /// `token`, it is durable and `pass` holds the shared lock.
    ///
    /// A token above the mark takes at least two rounds. One writes it under the exclusive lock, and the next
    /// goes back to the shared lock and finds it stored. While other passes keep the exclusive lock from it,
    /// it announces itself as the pending token and retries.
    fn enter(&self, pass: &FilePass<'_>, token: Token) -> io::Result<Token> {
        let Some(file) = &pass.file else { return Err(self.error(&"it is closed")) };
        let started_at = Instant::now();
        loop {
            self.check_usable()?;
            let pending = read_pending_token(file)?;
            if pending > token {
                // Read without the lock: a steady stream of rejected callers that each took it could keep the
                // successor from ever getting the exclusive lock.
                return Ok(pending.max(self.read_newest_token(file)?));
            }
            self.lock(file, libc::F_RDLCK)?;
            let stored = self.read_newest_token(file)?;
            if stored >= token {
                return Ok(stored);
            }
            // Unlock first: two processes that both upgrade a shared lock would deadlock.
            self.lock(file, libc::F_UNLCK)?;
            if self.try_lock(file, libc::F_WRLCK)? {
                self.write(file, token)?;
                continue;
            }
            // The pending entry lies after the other two. Writing it while both are empty would lengthen the
            // file, and `read_entries` would take that for damage.
            if pending < token && stored > Token::default() {
                file.write_all_at(format_entry(token).as_bytes(), PENDING_OFFSET)
                    .map_err(|error| self.error(&error))?;
            }
            self.wait_to_retry(started_at)?;
        }
    }

    fn check_usable(&self) -> io::Result<()> {
        if self.is_poisoned.load(Ordering::SeqCst) {
            return Err(self.error(&"an earlier write or fsync failed"));
        }
        match fs::metadata(&self.path) {
            Ok(metadata) if (metadata.dev(), metadata.ino()) == self.file_id => Ok(()),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(self.error(&error)),
            _ => Err(self.error(
                &"it was deleted or replaced, so the newest token is not known. Keep it where \
                  nothing deletes it, and restart this process",
            )),
        }
    }

    fn read_newest_token(&self, file: &File) -> io::Result<Token> {
        let entries = self.read_entries(file)?;
        Ok(entries.into_iter().flatten().max().unwrap_or_default())
    }

    /// Reads both entries. An empty or torn entry is `None`.
    fn read_entries(&self, file: &File) -> io::Result<[Option<Token>; 2]> {
        let mut text = [0; HEADER.len() + 2 * ENTRY_LEN];
        let mut length = 0;
        while length < text.len() {
            match file.read_at(&mut text[length..], length as u64)? {
                0 => break,
                read => length += read,
            }
        }
        let (header, rest) = text.split_at(HEADER.len());
        if header != HEADER.as_bytes() {
            return Err(self.error(&"the file is not a fence file; use another path"));
        }
        let entries = [parse_entry(&rest[..ENTRY_LEN]), parse_entry(&rest[ENTRY_LEN..])];
        // A crash can tear one entry but not both: an entry is only written while the other entry
        // is durable.
        if length > HEADER.len() + ENTRY_LEN && entries == [None, None] {
            return Err(self.error(
                &"it is damaged, so the newest token is not known. Write a new file with a token \
                  that is not lower than any that was used",
            ));
        }
        Ok(entries)
    }

    /// Overwrites the lower entry. The caller holds the exclusive lock.
    fn write(&self, file: &File, token: Token) -> io::Result<()> {
        let entries = self.read_entries(file)?;
        if entries.iter().flatten().any(|stored| *stored >= token) {
            return Ok(());
        }
        // An empty or torn entry counts as the lowest.
        let index = usize::from(entries[1] < entries[0]);
        let text = format_entry(token);
        self.persist(|| {
            file.write_all_at(text.as_bytes(), (HEADER.len() + index * ENTRY_LEN) as u64)?;
            file.sync_data()
        })
    }

    /// Sets or releases the OFD lock, retrying until the timeout.
    fn lock(&self, file: &File, kind: libc::c_int) -> io::Result<()> {
        let started_at = Instant::now();
        while !self.try_lock(file, kind)? {
            self.wait_to_retry(started_at)?;
        }
        Ok(())
    }

    fn try_lock(&self, file: &File, kind: libc::c_int) -> io::Result<bool> {
        let lock = libc::flock {
            l_type: i16::try_from(kind).unwrap_or_default(),
            l_whence: 0,
            l_start: 0,
            l_len: 0,
            l_pid: 0,
        };
        match fcntl(file.as_fd(), FcntlArg::F_OFD_SETLK(&lock)) {
            Ok(_) => Ok(true),
            Err(Errno::EAGAIN | Errno::EACCES) => Ok(false),
            Err(error) => Err(self.error(&error)),
        }
    }

    fn wait_to_retry(&self, started_at: Instant) -> io::Result<()> {
        if started_at.elapsed() >= self.lock_timeout {
            let error = self.error(&format!(
                "another process has held the lock for {}: a write with an older token is still \
                 in progress, or that process is paused",
                Span(self.lock_timeout)
            ));
            return Err(io::Error::new(io::ErrorKind::TimedOut, error));
        }
        std::thread::sleep(LOCK_POLL_INTERVAL);
        Ok(())
    }
}

impl MarkStorage for FileMark {
    type Error = io::Error;

    fn raise(&self, mut token: Token) -> io::Result<Token> {
        let pass = self.checkout()?;
        loop {
            // A higher token may only be pending, and the result must be durable.
            match self.enter(&pass, token)? {
                newest if newest > token => token = newest,
                _ => return Ok(token),
            }
        }
    }
}

impl FilePass<'_> {
    /// Lets child processes and `exec`ed programs inherit the pass. Newer tokens are blocked until
    /// all of them have exited.
    ///
    /// # Errors
    /// If clearing close-on-exec fails. The pass is then released.
    pub fn bequeath(mut self) -> io::Result<()> {
        if let Some(file) = self.file.take() {
            rustix::io::fcntl_setfd(&file, rustix::io::FdFlags::empty())?;
            // The lock lives as long as any copy of the descriptor, in whichever process.
            let _ = file.into_raw_fd();
        }
        Ok(())
    }
}

impl Drop for FilePass<'_> {
    fn drop(&mut self) {
        // If unlocking fails, the file is closed, which releases the lock.
        if let Some(file) = self.file.take()
            && self.mark.lock(&file, libc::F_UNLCK).is_ok()
        {
            self.mark.idle_files.lock().unwrap_or_else(PoisonError::into_inner).push(file);
        }
    }
}

/// The token of the last successor that had to wait, or zero.
fn read_pending_token(file: &File) -> io::Result<Token> {
    let mut text = [0; ENTRY_LEN];
    let length = file.read_at(&mut text, PENDING_OFFSET)?;
    Ok(parse_entry(&text[..length]).unwrap_or_default())
}

fn format_entry(token: Token) -> String {
    format!("{0:020} {0:020}\n", token.get())
}

fn parse_entry(text: &[u8]) -> Option<Token> {
    let text = core::str::from_utf8(text).ok()?.strip_suffix('\n')?;
    let (first, second) = text.split_once(' ')?;
    (first == second).then(|| first.parse().map(Token::new).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(number: u64) -> Token {
        Token::new(number)
    }

    #[test]
    fn mark_survives_reopening() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("fence");
        for round in 1..=5 {
            let gate = FileGate::open(&path).unwrap();
            assert_eq!(gate.newest().unwrap(), token(round - 1));
            gate.admit(token(round)).unwrap();
            gate.admit(token(round)).unwrap();
            let refused = gate.admit(token(round - 1)).unwrap_err();
            assert!(
                matches!(refused, NotAdmitted::Fenced(fenced) if fenced.newest == token(round))
            );
        }
    }

    /// Truncates the last write at every byte. The mark must be the new or the previous token, and
    /// the next write must persist.
    #[test]
    fn torn_write_loses_only_the_unacknowledged_token() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("fence");
        let gate = FileGate::open(&path).unwrap();
        for number in [7, 8] {
            gate.admit(token(number)).unwrap();
        }
        let before = fs::read(&path).unwrap();
        gate.admit(token(123)).unwrap();
        let after = fs::read(&path).unwrap();
        assert_eq!(before.len(), after.len());
        for torn_at in 0..=after.len() {
            let torn = [&after[..torn_at], &before[torn_at..]].concat();
            fs::write(&path, torn).unwrap();
            let gate = FileGate::open(&path).unwrap();
            let newest = gate.newest().unwrap();
            assert!([token(8), token(123)].contains(&newest), "{newest} after {torn_at} bytes");
            gate.admit(token(124)).unwrap();
            assert_eq!(FileGate::open(&path).unwrap().newest().unwrap(), token(124));
        }
    }

    #[test]
    fn foreign_or_corrupt_file_is_rejected_and_left_intact() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        let damaged = format!("{HEADER}{}", "x".repeat(2 * ENTRY_LEN));
        for text in ["precious", damaged.as_str()] {
            fs::write(&path, text).unwrap();
            let error = FileGate::open(&path).unwrap_err();
            assert!(error.to_string().contains("data"), "{error}");
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
    }

    #[test]
    fn threads_and_open_files_agree_on_one_mark() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("fence");
        let gates: Vec<_> = (0..3).map(|_| FileGate::open(&path).unwrap()).collect();
        std::thread::scope(|scope| {
            for (index, gate) in gates.iter().chain(&gates).enumerate() {
                scope.spawn(move || {
                    let mut last = Token::default();
                    for round in 0..20 {
                        // Whether or not the token is admitted, the mark never decreases.
                        let _ = gate.admit(token(round * 6 + index as u64));
                        let newest = gate.newest().unwrap();
                        assert!(newest >= last, "{newest} after {last}");
                        last = newest;
                    }
                });
            }
        });
        assert_eq!(gates[0].newest().unwrap(), token(19 * 6 + 5));
    }

    /// Regression: an open gate kept the deleted file, and admitted tokens that others rejected.
    #[test]
    fn deleted_or_replaced_file_admits_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("fence");
        let gate = FileGate::open(&path).unwrap();
        gate.admit(token(7)).unwrap();
        fs::remove_file(&path).unwrap();
        for _ in ["deleted", "replaced"] {
            let error = gate.admit(token(7)).unwrap_err();
            assert!(error.to_string().contains("deleted or replaced"), "{error}");
            FileGate::open(&path).unwrap().admit(token(8)).unwrap();
        }
    }

    #[test]
    fn pending_token_outlasts_a_timeout_and_is_stored_before_raise_returns_it() {
        let dir = tempfile::tempdir().unwrap();
        let gate = FileGate::open(dir.path().join("fence")).unwrap().lock_timeout(Duration::ZERO);
        let pass = gate.enter(token(1)).unwrap();
        assert!(matches!(gate.admit(token(2)), Err(NotAdmitted::Mark(_))));
        assert!(matches!(gate.admit(token(1)), Err(NotAdmitted::Fenced(_))));
        drop(pass);
        assert_eq!(gate.mark.raise(token(1)).unwrap(), token(2));
        let file = gate.mark.open_file(false).unwrap();
        assert_eq!(gate.mark.read_newest_token(&file).unwrap(), token(2));
    }

    #[test]
    fn pass_blocks_newer_tokens_of_other_gates() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("fence");
        let old_leader = FileGate::open(&path).unwrap();
        let new_leader = FileGate::open(&path).unwrap();
        let pass = old_leader.enter(token(1)).unwrap();
        new_leader.admit(token(1)).unwrap();
        let new_leader = new_leader.lock_timeout(Duration::from_millis(20));
        let error = new_leader.admit(token(2)).unwrap_err();
        assert!(error.to_string().contains("for 20 ms: a write"), "{error}");
        drop(pass);
        new_leader.admit(token(2)).unwrap();
        assert!(matches!(old_leader.enter(token(1)), Err(NotAdmitted::Fenced(_))));
    }
}
