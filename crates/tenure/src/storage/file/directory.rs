//! Reads and writes the files in an election directory.
//!
//! | file | content | written under the lock on | temporary file |
//! |---|---|---|---|
//! | `NAME.json` | the leader record: the last holder and its token | `NAME.lock` | `NAME.new` |
//! | `NAME.slot` | a job's last slot | `NAME.lock` | `NAME.new` |
//! | `NAME.runs` | a job's run record | `NAME.lock` | `NAME.new` |
//! | `NAME.svc` | the service record | `NAME.svl` | `NAME.svn` |
//!
//! Someone may delete these files while a leader is working. Another process could then lock a new
//! `NAME.lock` at once. So the leader record names the inode that was locked, and a successor that has
//! locked a different one waits for a whole lease. A deleted leader record is restored from a cache,
//! which is the only write that needs no lock.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::MetadataExt,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use core::time::Duration;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use tenure_core::{
    ElectionName, Incarnation, Leader, Revision, SessionId, Token,
    backend::{AcquireRequest, ElectionState, HeldLease, RecordKind, RunRecords, Slot, StoreError},
};

use super::{
    access::{self, store_error},
    lock::{ElectionLock, LegacyLock, LockState},
    names::{self, to_file_stem},
};
use crate::system;

/// Polling interval while a lock is taken but its grant is not recorded yet.
const GRANT_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum size of a record, in bytes.
const MAX_RECORD_LEN: u64 = 64 << 10;
/// Maximum number of elections whose last record is cached.
const MAX_CACHED_RECORDS: usize = 1024;

/// The content of `NAME.json`: the last holder.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct LeaderRecord {
    leader: Leader,
    process: u64,
    session: u32,
    pid: u32,
    /// The inode of the locked file. With `None`, a successor does not wait for this holder's lease:
    /// the record is from an older release, or [`Directory::on_tenure_ended`] has cleared it.
    #[serde(default)]
    inode: Option<u64>,
}

/// An election directory.
#[derive(Debug, Clone)]
pub(super) struct Directory {
    path: PathBuf,
    /// Directories that held the same elections before. A holder there blocks all candidates here,
    /// and tokens and slots continue from the values recorded there.
    legacy_dirs: Vec<PathBuf>,
    /// The latest records that this process has seen. If the files are deleted, this is the only
    /// evidence that a leader may still be active, and of which tokens were issued. A record on
    /// disk always takes precedence.
    cache: Arc<Mutex<BTreeMap<ElectionName, LeaderRecord>>>,
}

impl Directory {
    pub(super) fn open(path: PathBuf, legacy_dirs: Vec<PathBuf>) -> Result<Self, String> {
        let describe = |error: io::Error| {
            format!("{error}. Use a directory that this user can write to, or create one")
        };
        fs::create_dir_all(&path).map_err(describe)?;
        // Probe for write access now, rather than failing at the first grant.
        let probe = access::temp_path(&path.join(".probe"));
        access::create(&probe).map_err(describe)?;
        fs::remove_file(&probe).map_err(describe)?;
        Ok(Self { path, legacy_dirs, cache: Arc::default() })
    }

    /// Opens an existing directory without creating it.
    pub(super) fn open_existing(path: PathBuf, legacy_dirs: Vec<PathBuf>) -> Result<Self, String> {
        match fs::metadata(&path) {
            Ok(metadata) if metadata.is_dir() => {
                Ok(Self { path, legacy_dirs, cache: Arc::default() })
            }
            Ok(_) => Err(String::from("this is not a directory")),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(String::from(
                "there is no such directory. The first candidate there creates it; check the path",
            )),
            Err(error) => Err(format!("{error}. Check that this user can read the directory")),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    fn file_path(&self, election: &ElectionName, extension: &str) -> PathBuf {
        file_in(&self.path, election, extension)
    }

    /// The paths of this kind of file, in the current directory and then in the legacy ones.
    fn all_file_paths<'a>(
        &'a self,
        election: &'a ElectionName,
        extension: &'a str,
    ) -> impl Iterator<Item = PathBuf> + 'a {
        let all = core::iter::once(&self.path).chain(&self.legacy_dirs);
        all.map(move |directory| file_in(directory, election, extension))
    }

    /// The file that the holder of the election has locked.
    pub(super) fn lock_path(&self, election: &ElectionName) -> PathBuf {
        self.file_path(election, "lock")
    }

    pub(super) fn lock_file(&self, election: &ElectionName) -> Result<ElectionLock, StoreError> {
        let path = self.lock_path(election);
        let record = self.file_path(election, "json");
        if access::is_sticky_protected(&record) {
            // Fail early: otherwise only the winner would notice, and could not record its grant.
            return Err(store_error(&record, &io::ErrorKind::PermissionDenied.into()));
        }
        let file = access::open(&path).map_err(|error| store_error(&path, &error))?;
        let legacy = self.all_file_paths(election, "lock").skip(1);
        let legacy = legacy.filter_map(|path| LegacyLock::open(&path).transpose());
        Ok(ElectionLock::new(file, legacy.collect::<Result<_, _>>()?))
    }

    /// Returns the current holder. The lock is checked before the record is read. In the opposite
    /// order, the previous leader's record and the new leader's lock would look as if the previous
    /// leader had returned.
    pub(super) fn current_state(
        &self,
        election: &ElectionName,
    ) -> Result<ElectionState, StoreError> {
        let lock_state = LockState::probe(&self.lock_path(election))?;
        let mut state = self.last_state(election)?;
        if lock_state == LockState::Held {
            return Ok(state);
        }
        // The record is that of a former leader. If the next one is about to write its own, read again soon.
        state.again = (lock_state == LockState::Acquiring).then_some(GRANT_POLL_INTERVAL);
        state.holder = None;
        // Nobody leads here, but a process that still uses a legacy directory may.
        for directory in &self.legacy_dirs {
            if LockState::probe(&file_in(directory, election, "lock"))? == LockState::Held {
                let record = read_leader_record(&file_in(directory, election, "json"))?;
                state.holder = record.map(LeaderRecord::holder);
            }
        }
        Ok(state)
    }

    /// Lists the elections that have a file with this suffix, here or in a legacy directory. Omits
    /// elections whose file names were shortened.
    pub(super) fn list(&self, prefix: &str, suffix: &str) -> Result<Vec<ElectionName>, StoreError> {
        let mut elections = BTreeSet::new();
        for directory in core::iter::once(&self.path).chain(&self.legacy_dirs) {
            let entries = match fs::read_dir(directory) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                entries => entries.map_err(|error| store_error(directory, &error))?,
            };
            let entries: io::Result<Vec<_>> = entries.collect();
            let entries = entries.map_err(|error| store_error(directory, &error))?;
            let files = entries.iter().filter_map(|entry| entry.file_name().into_string().ok());
            let names = files.filter(|file| file.ends_with(suffix) && !names::is_shortened(file));
            elections.extend(names.filter_map(|file| names::from_file_name(&file)));
        }
        Ok(elections.into_iter().filter(|name| name.as_str().starts_with(prefix)).collect())
    }

    /// Returns the last recorded holder.
    pub(super) fn last_state(&self, election: &ElectionName) -> Result<ElectionState, StoreError> {
        let last_token = self.last_token(election)?;
        let holder = self.load_leader_record(election)?.map(LeaderRecord::holder);
        Ok(ElectionState { holder, revision: Revision::new(last_token), position: 1, again: None })
    }

    /// Reads and caches the record in the current directory.
    fn load_leader_record(
        &self,
        election: &ElectionName,
    ) -> Result<Option<LeaderRecord>, StoreError> {
        let latest = read_leader_record(&self.file_path(election, "json"))?;
        if let Some(record) = &latest {
            self.cache_record(election, record);
        }
        Ok(latest)
    }

    fn cache(&self) -> MutexGuard<'_, BTreeMap<ElectionName, LeaderRecord>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn cache_record(&self, election: &ElectionName, record: &LeaderRecord) {
        let mut cache = self.cache();
        if cache.get(election).is_none_or(|cached| cached.leader.token < record.leader.token) {
            cache.insert(election.clone(), record.clone());
        }
        if cache.len() > MAX_CACHED_RECORDS {
            cache.pop_first();
        }
    }

    /// Reads the record, and restores it from the cache if it was deleted. Only call this if this
    /// process may be leading, or holds the lock and is about to lead.
    fn load_or_restore(&self, election: &ElectionName) -> Result<Option<LeaderRecord>, StoreError> {
        let on_disk = self.load_leader_record(election)?;
        let cached = self.cache().get(election).cloned();
        let Some(cached) = cached.filter(|_| on_disk.is_none()) else { return Ok(on_disk) };
        let path = self.file_path(election, "json");
        match cached.to_json().and_then(|text| self.create_if_absent(&path, &text)) {
            Ok(()) => Ok(Some(cached)),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                self.load_leader_record(election)
            }
            Err(error) => Err(store_error(&path, &error)),
        }
    }

    /// Ensures that the record of this process's tenure exists.
    pub(super) fn restore_record(&self, election: &ElectionName) -> Result<(), StoreError> {
        self.load_or_restore(election).map(drop)
    }

    /// Whether the file locked for this tenure is still the one at the lock path, according to the
    /// cached record.
    pub(super) fn is_lock_file_current(&self, lease: &HeldLease) -> bool {
        let cached = self.cache().get(&lease.election).cloned();
        let cached = cached.filter(|record| record.leader.token == lease.token);
        let Some(inode) = cached.and_then(|record| record.inode) else { return true };
        fs::metadata(self.lock_path(&lease.election)).is_ok_and(|metadata| metadata.ino() == inode)
    }

    /// Records that this tenure's work has ended, so that a successor need not wait for its lease
    /// if the files are deleted later.
    pub(super) fn on_tenure_ended(&self, lease: &HeldLease) {
        let mut cache = self.cache();
        if let Some(record) = cache.get_mut(&lease.election)
            && record.leader.token == lease.token
        {
            record.inode = None;
        }
    }

    /// The highest token ever issued, or 0.
    fn last_token(&self, election: &ElectionName) -> Result<u64, StoreError> {
        self.all_file_paths(election, "json").try_fold(0, |last, path| {
            Ok(read_leader_record(&path)?
                .map_or(last, |record| last.max(record.leader.token.get())))
        })
    }

    /// Records a grant with the next token. The caller holds the lock. The record is durable before
    /// the grant is reported, so that no token is issued twice.
    pub(super) fn grant(
        &self,
        request: &AcquireRequest,
        lock: &mut ElectionLock,
    ) -> Result<ElectionState, StoreError> {
        let cached_token =
            self.cache().get(&request.election).map_or(0, |record| record.leader.token.get());
        let last_token = match self.last_token(&request.election)?.max(cached_token) {
            // The files may have been lost. Every tenure takes longer than a microsecond, so the
            // current time exceeds all earlier tokens.
            0 => system::wall_time().as_micros(),
            last_token => last_token,
        };
        let leader = Leader {
            id: request.candidate.clone(),
            value: request.value.clone(),
            token: Token::new(last_token + 1),
            ttl: request.ttl,
            since: system::wall_time(),
        };
        let record = LeaderRecord {
            leader: leader.clone(),
            process: request.session.process.get(),
            session: request.session.number,
            pid: std::process::id(),
            inode: lock.inode(),
        };
        let path = self.file_path(&request.election, "json");
        let temp = self.file_path(&request.election, "new");
        let write_result = record.to_json().and_then(|text| self.replace(&path, &temp, &text));
        write_result.map_err(|error| store_error(&path, &error))?;
        self.cache_record(&request.election, &record);
        lock.grant(leader.token)?;
        let revision = Revision::new(leader.token.get());
        let holder = Some((request.session, leader));
        Ok(ElectionState { holder, revision, position: 1, again: None })
    }

    /// How long to wait before a newly acquired lock can be granted. If the previous holder's lock
    /// file was deleted, the new lock proves nothing about that holder, which only notices at its
    /// next renewal and may act until its lease expires.
    pub(super) fn replacement_wait(
        &self,
        election: &ElectionName,
        lock: &mut ElectionLock,
    ) -> Result<Option<Duration>, StoreError> {
        let Some(record) = self.load_or_restore(election)? else { return Ok(None) };
        if record.inode.is_none() || record.inode == lock.inode() {
            return Ok(None);
        }
        let now = system::moment();
        let noticed_at = *lock.replaced_at.get_or_insert(now);
        let remaining = (noticed_at + record.leader.ttl.get()).since(now);
        Ok(Some(remaining).filter(|remaining| !remaining.is_zero()))
    }

    /// The latest slot recorded in the current or a legacy directory.
    pub(super) fn slot(&self, election: &ElectionName) -> Result<Option<Slot>, StoreError> {
        let mut last = None;
        for path in self.all_file_paths(election, "slot") {
            access::protect_from_cleanup(&path);
            let found = read_slot(&path, election)?;
            last = found.map(|found| found.after(last.clone())).or(last);
        }
        Ok(last)
    }

    /// Durably records a slot. The caller holds the lock.
    pub(super) fn take_slot(&self, slot: &Slot) -> Result<Slot, StoreError> {
        let election = slot.election.clone();
        let path = self.file_path(&election, "slot");
        let temp = self.file_path(&election, "new");
        let previous_slot = self.slot(&election)?;
        let latest_slot = slot.clone().after(previous_slot.clone());
        if previous_slot.as_ref() != Some(&latest_slot) {
            let text = latest_slot.to_text() + "\n";
            let write_result = self.replace(&path, &temp, text.as_bytes());
            write_result.map_err(|error| job_write_error(&path, &error))?;
        }
        Ok(latest_slot)
    }

    /// Reads the record of a job or service. An oversized file is truncated, and so fails to parse.
    pub(super) fn read_record(
        &self,
        kind: RecordKind,
        election: &ElectionName,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let path = self.file_path(election, extension(kind));
        let mut record = Vec::new();
        let file = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(&path);
        match file.and_then(|file| file.take(MAX_RECORD_LEN).read_to_end(&mut record)) {
            Ok(_) => Ok(Some(record)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(store_error(&path, &error)),
        }
    }

    pub(super) fn list_records(
        &self,
        kind: RecordKind,
        prefix: &str,
    ) -> Result<RunRecords, StoreError> {
        let read = |name| self.read_record(kind, &name).transpose().map(|record| (name, record));
        let names = self.list(prefix, &format!(".{}", extension(kind)))?;
        Ok(names.into_iter().filter_map(read).collect())
    }

    /// A service record has its own lock, so that a release never waits for its write.
    pub(super) fn lock_service_record(&self, election: &ElectionName) -> Result<File, StoreError> {
        let path = self.file_path(election, "svl");
        let locked = access::open(&path).and_then(|file| {
            flock(&file, FlockOperation::LockExclusive)?;
            Ok(file)
        });
        locked.map_err(|error| store_error(&path, &error))
    }

    /// Replaces or removes the record if it still equals `expected`. The caller holds its lock.
    pub(super) fn swap_record(
        &self,
        kind: RecordKind,
        election: &ElectionName,
        expected: Option<&[u8]>,
        record: Option<String>,
    ) -> Result<bool, StoreError> {
        if self.read_record(kind, election)?.as_deref() != expected {
            return Ok(false);
        }
        let path = self.file_path(election, extension(kind));
        let temp = self.file_path(election, if kind == RecordKind::Runs { "new" } else { "svn" });
        let result = match record {
            Some(record) => self.replace(&path, &temp, record.as_bytes()),
            None => fs::remove_file(&path).and_then(|()| File::open(&self.path)?.sync_all()),
        };
        result.map(|()| true).map_err(|error| job_write_error(&path, &error))
    }

    fn replace(&self, path: &Path, temp: &Path, text: &[u8]) -> io::Result<()> {
        write_and_sync(temp, text)?;
        fs::rename(temp, path)?;
        File::open(&self.path)?.sync_all()
    }

    /// Like [`Self::replace`], but only creates a missing file. A file that another process has
    /// created in the meantime is kept, because it may be newer.
    fn create_if_absent(&self, path: &Path, text: &[u8]) -> io::Result<()> {
        // The lock is not held, so use a temporary name that is unique to this thread.
        let temp = access::temp_path(path);
        let result = write_and_sync(&temp, text).and_then(|()| match fs::hard_link(&temp, path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                // The file system does not support hard links.
                fs::rename(&temp, path)
            }
            linked => linked,
        });
        // The temporary file no longer exists if it was renamed.
        let _ = fs::remove_file(&temp);
        result?;
        File::open(&self.path)?.sync_all()
    }
}

/// A file name is limited to 255 bytes and its stem may take 250, so an extension has at most four.
fn extension(kind: RecordKind) -> &'static str {
    match kind {
        RecordKind::Runs => "runs",
        RecordKind::Service => "svc",
    }
}

/// The error of writing a slot or a run record. A full disk is worth a retry.
fn job_write_error(path: &Path, error: &io::Error) -> StoreError {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            StoreError::Unavailable { why: format!("{}: {error}", path.display()) }
        }
        _ => store_error(path, error),
    }
}

/// Writes and fsyncs a temporary file, so that the final name never refers to a partial file.
fn write_and_sync(temp: &Path, text: &[u8]) -> io::Result<()> {
    let mut file = access::create(temp)?;
    file.write_all(text)?;
    file.sync_all()
}

impl LeaderRecord {
    fn to_json(&self) -> io::Result<Vec<u8>> {
        serde_json::to_vec(self).map_err(io::Error::from)
    }

    fn holder(self) -> (SessionId, Leader) {
        let process = Incarnation::from_random(self.process);
        (SessionId { process, number: self.session }, self.leader)
    }
}

fn file_in(directory: &Path, election: &ElectionName, extension: &str) -> PathBuf {
    directory.join(format!("{}.{extension}", to_file_stem(election.as_str())))
}

fn read_leader_record(path: &Path) -> Result<Option<LeaderRecord>, StoreError> {
    let size = match fs::metadata(path) {
        Ok(data) => data.len(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(store_error(path, &error)),
    };
    let corrupt = |reason: String| StoreError::Refused {
        why: format!(
            "{} is not a valid election record ({reason}), so the last token is not known. Put a good \
             copy in its place, or move it aside if no resource remembers a token",
            path.display()
        ),
    };
    if size > MAX_RECORD_LEN {
        return Err(corrupt(format!("too large: {size} bytes")));
    }
    let text = fs::read(path).map_err(|error| store_error(path, &error))?;
    serde_json::from_slice(&text).map(Some).map_err(|error| corrupt(error.to_string()))
}

fn read_slot(path: &Path, election: &ElectionName) -> Result<Option<Slot>, StoreError> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(store_error(path, &error)),
    };
    let slot = Slot::from_text(election, text.trim_end_matches('\n'));
    slot.map(Some).ok_or_else(|| StoreError::Refused {
        why: format!(
            "{} is not a valid slot record: put a good copy in its place, or move it aside if the last \
             slot may run again",
            path.display()
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two processes may restore a record concurrently, and one of them may have been elected
    /// since.
    #[test]
    fn restoring_a_record_never_overwrites() {
        let dir = tempfile::tempdir().unwrap();
        let directory = Directory::open(dir.path().to_owned(), Vec::new()).unwrap();
        let path = dir.path().join("demo.json");
        directory.create_if_absent(&path, b"later").unwrap();
        let error = directory.create_if_absent(&path, b"earlier").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&path).unwrap(), b"later");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "no temporary file remains");
    }

    #[test]
    fn corrupt_record_is_rejected_and_left_intact() {
        let dir = tempfile::tempdir().unwrap();
        let directory = Directory::open(dir.path().to_owned(), Vec::new()).unwrap();
        let election = ElectionName::new("demo").unwrap();
        for damage in ["", "{\"leader\":", "[]"] {
            fs::write(directory.file_path(&election, "json"), damage).unwrap();
            let error = directory.last_state(&election).unwrap_err();
            assert!(error.to_string().contains("demo.json"), "{error}");
            assert_eq!(fs::read_to_string(directory.file_path(&election, "json")).unwrap(), damage);
        }
    }
}
