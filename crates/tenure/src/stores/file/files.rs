//! The files of a directory.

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
use serde::{Deserialize, Serialize};
use tenure_core::{
    ElectionName, Incarnation, Leader, Revision, SessionId, Token,
    backend::{Bid, Hold, Holding, Slot, StoreError},
};

use super::{
    access::{self, failed},
    lock::{Former, Lock, State},
    names::{self, escaped},
};
use crate::system;

/// A lock that was taken a moment ago is a hold, or free, a moment later.
const SOON: Duration = Duration::from_millis(10);
/// Longest record that is read, in bytes.
const MAX_RECORD: u64 = 64 << 10;
/// Elections whose latest records are remembered.
const REMEMBERED: usize = 1024;

/// What `NAME.json` says: who held it last.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Record {
    leader: Leader,
    process: u64,
    session: u32,
    pid: u32,
    /// Which file was locked for it; older records do not say.
    #[serde(default)]
    inode: Option<u64>,
}

/// Where the files are.
#[derive(Debug, Clone)]
pub(super) struct Directory {
    path: PathBuf,
    /// Where the same elections were kept before. A process that still holds one there keeps
    /// everybody here from it, and tokens and slots go on from what is recorded there.
    former: Vec<PathBuf>,
    /// The latest records that this process has seen. When somebody deletes the files, nothing else
    /// says that a leader may still act, and which tokens were given. While a record is there, nobody
    /// is answered from here.
    seen: Arc<Mutex<BTreeMap<ElectionName, Record>>>,
}

impl Directory {
    pub(super) fn open(path: PathBuf, former: Vec<PathBuf>) -> Result<Self, String> {
        let told = |error: io::Error| {
            format!("{error}. Name a directory that this user may write to, or make one")
        };
        fs::create_dir_all(&path).map_err(told)?;
        // What cannot be written would be noticed only when the first election is won.
        let probe = access::own_name(&path.join(".probe"));
        access::create(&probe).map_err(told)?;
        fs::remove_file(&probe).map_err(told)?;
        Ok(Self { path, former, seen: Arc::default() })
    }

    /// A directory that somebody contends in, or has contended in: none is made.
    pub(super) fn existing(path: PathBuf, former: Vec<PathBuf>) -> Result<Self, String> {
        match fs::metadata(&path) {
            Ok(about) if about.is_dir() => Ok(Self { path, former, seen: Arc::default() }),
            Ok(_) => Err(String::from("this is no directory")),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(String::from(
                "there is no such directory. The first candidate there creates it; check the path",
            )),
            Err(error) => Err(format!("{error}. See whether this user may look there")),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    fn file(&self, election: &ElectionName, extension: &str) -> PathBuf {
        file_in(&self.path, election, extension)
    }

    /// A file of this kind, here and where the election was kept before.
    fn files<'a>(
        &'a self,
        election: &'a ElectionName,
        extension: &'a str,
    ) -> impl Iterator<Item = PathBuf> + 'a {
        let all = core::iter::once(&self.path).chain(&self.former);
        all.map(move |directory| file_in(directory, election, extension))
    }

    /// The file that the holder of the election has locked.
    pub(super) fn lock_path(&self, election: &ElectionName) -> PathBuf {
        self.file(election, "lock")
    }

    pub(super) fn lock_file(&self, election: &ElectionName) -> Result<Lock, StoreError> {
        let (path, record) = (self.lock_path(election), self.file(election, "json"));
        if access::is_kept_by_another(&record) {
            // Else only the winner would notice it, and could tell nobody.
            return Err(failed(&record, &io::ErrorKind::PermissionDenied.into()));
        }
        let file = access::open(&path).map_err(|error| failed(&path, &error))?;
        let former = self.files(election, "lock").skip(1);
        let former = former.filter_map(|path| Former::open(&path).transpose());
        Ok(Lock::new(file, former.collect::<Result<_, _>>()?))
    }

    /// Who holds it now. The lock is looked at before the record: in the other order a record of
    /// the leader before and the lock of the new one would look like the return of the former.
    pub(super) fn stand(&self, election: &ElectionName) -> Result<Holding, StoreError> {
        let state = State::of(&self.lock_path(election))?;
        let mut holding = self.read(election)?;
        if state == State::Held {
            return Ok(holding);
        }
        holding.again = Some(SOON).filter(|_| state == State::Taken);
        holding.holder = None;
        for directory in &self.former {
            if State::of(&file_in(directory, election, "lock"))? == State::Held {
                let record = record(&file_in(directory, election, "json"))?;
                holding.holder = record.map(Record::holder);
            }
        }
        Ok(holding)
    }

    /// Elections that were held once, here or where they were kept before. Those whose names are
    /// too long for names of files are missing.
    pub(super) fn list(&self, prefix: &str) -> Result<Vec<ElectionName>, StoreError> {
        let mut elections = BTreeSet::new();
        for directory in core::iter::once(&self.path).chain(&self.former) {
            let entries = match fs::read_dir(directory) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                entries => entries.map_err(|error| failed(directory, &error))?,
            };
            let files = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
            let names = files.filter(|file| file.ends_with(".json") && !names::is_shortened(file));
            elections.extend(names.filter_map(|file| names::unescaped(&file)));
        }
        Ok(elections.into_iter().filter(|name| name.as_str().starts_with(prefix)).collect())
    }

    /// Who held it last.
    pub(super) fn read(&self, election: &ElectionName) -> Result<Holding, StoreError> {
        let last = self.last_token(election)?;
        let holder = self.latest(election)?.map(Record::holder);
        Ok(Holding { holder, revision: Revision::new(last), position: 1, again: None })
    }

    /// The record here.
    fn latest(&self, election: &ElectionName) -> Result<Option<Record>, StoreError> {
        let latest = record(&self.file(election, "json"))?;
        if let Some(record) = &latest {
            self.remember(election, record);
        }
        Ok(latest)
    }

    fn seen(&self) -> MutexGuard<'_, BTreeMap<ElectionName, Record>> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn remember(&self, election: &ElectionName, record: &Record) {
        let mut seen = self.seen();
        if seen.get(election).is_none_or(|known| known.leader.token < record.leader.token) {
            seen.insert(election.clone(), record.clone());
        }
        if seen.len() > REMEMBERED {
            seen.pop_first();
        }
    }

    /// The record here. One that somebody has deleted is written again, if this process has seen it:
    /// only whoever may lead, or has the lock and leads next, may ask for that.
    fn restored(&self, election: &ElectionName) -> Result<Option<Record>, StoreError> {
        let found = self.latest(election)?;
        let known = self.seen().get(election).cloned();
        let Some(known) = known.filter(|_| found.is_none()) else { return Ok(found) };
        let path = self.file(election, "json");
        match known.text().and_then(|text| self.add(&path, &text)) {
            Ok(()) => Ok(Some(known)),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => self.latest(election),
            Err(error) => Err(failed(&path, &error)),
        }
    }

    /// Sees to it that the record of a tenure of this process is there.
    pub(super) fn put_back(&self, election: &ElectionName) -> Result<(), StoreError> {
        self.restored(election).map(drop)
    }

    /// Whether the file that was locked for a tenure of this process is still the one that everybody
    /// else would lock, as far as its record tells.
    pub(super) fn is_in_place(&self, hold: &Hold) -> bool {
        let known = self.seen().get(&hold.election).cloned();
        let known = known.filter(|record| record.leader.token == hold.token);
        let Some(inode) = known.and_then(|record| record.inode) else { return true };
        fs::metadata(self.lock_path(&hold.election)).is_ok_and(|about| about.ino() == inode)
    }

    /// The work of a tenure of this process has ended: nobody has to wait for that, should the files
    /// be deleted from now on.
    pub(super) fn ended(&self, hold: &Hold) {
        let mut seen = self.seen();
        if let Some(record) = seen.get_mut(&hold.election)
            && record.leader.token == hold.token
        {
            record.inode = None;
        }
    }

    /// The highest token that was ever given, 0 for none.
    fn last_token(&self, election: &ElectionName) -> Result<u64, StoreError> {
        self.files(election, "json").try_fold(0, |last, path| {
            Ok(record(&path)?.map_or(last, |record| last.max(record.leader.token.get())))
        })
    }

    /// Writes down a grant with the next token; the lock is held. It is on the disk before
    /// anybody is told: no token may come twice.
    pub(super) fn grant(&self, bid: &Bid, lock: &mut Lock) -> Result<Holding, StoreError> {
        let seen = self.seen().get(&bid.election).map_or(0, |record| record.leader.token.get());
        let last = match self.last_token(&bid.election)?.max(seen) {
            // The files may have been lost: no tenure is as short as a microsecond, so this is above all
            // tokens that were given before.
            0 => system::wall().as_micros(),
            last => last,
        };
        let leader = Leader {
            id: bid.candidate.clone(),
            value: bid.value.clone(),
            token: Token::new(last + 1),
            ttl: bid.ttl,
            since: system::wall(),
        };
        let record = Record {
            leader: leader.clone(),
            process: bid.session.process.get(),
            session: bid.session.number,
            pid: std::process::id(),
            inode: lock.inode(),
        };
        let (path, draft) = (self.file(&bid.election, "json"), self.file(&bid.election, "new"));
        let written = record.text().and_then(|text| self.replace(&path, &draft, &text));
        written.map_err(|error| failed(&path, &error))?;
        self.remember(&bid.election, &record);
        lock.grant(leader.token)?;
        let revision = Revision::new(leader.token.get());
        let holder = Some((bid.session, leader));
        Ok(Holding { holder, revision, position: 1, again: None })
    }

    /// How long a lock that was just taken is no hold yet: somebody has deleted the file that the
    /// last holder has locked, so the lock says nothing about that holder. It finds out with its
    /// next renewal, and may act until its lease is over.
    pub(super) fn quiet(
        &self,
        election: &ElectionName,
        lock: &mut Lock,
    ) -> Result<Option<Duration>, StoreError> {
        let Some(record) = self.restored(election)? else { return Ok(None) };
        if record.inode.is_none() || record.inode == lock.inode() {
            return Ok(None);
        }
        let now = system::moment();
        let noticed = *lock.replaced.get_or_insert(now);
        let left = (noticed + record.leader.ttl.get()).since(now);
        Ok(Some(left).filter(|left| !left.is_zero()))
    }

    /// The slot that is recorded here, or where the election was kept before.
    pub(super) fn slot(&self, election: &ElectionName) -> Result<Option<Slot>, StoreError> {
        let mut last = None;
        for path in self.files(election, "slot") {
            access::keep(&path);
            let found = recorded_slot(&path, election)?;
            last = found.map(|found| found.after(last.clone())).or(last);
        }
        Ok(last)
    }

    /// Records a slot; the lock is held. It is on the disk before anybody is told.
    pub(super) fn take(&self, slot: &Slot) -> Result<Slot, StoreError> {
        let election = slot.election.clone();
        let (path, draft) = (self.file(&election, "slot"), self.file(&election, "new"));
        let before = self.slot(&election)?;
        let taken = slot.clone().after(before.clone());
        if before.as_ref() != Some(&taken) {
            let text = taken.to_text() + "\n";
            let written = self.replace(&path, &draft, text.as_bytes());
            written.map_err(|error| failed(&path, &error))?;
        }
        Ok(taken)
    }

    /// The run record of a job. A file that is too long for one is cut, and so found unreadable.
    pub(super) fn run_record(
        &self,
        election: &ElectionName,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let path = self.file(election, "runs");
        let mut record = Vec::new();
        let file = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(&path);
        match file.and_then(|file| file.take(MAX_RECORD).read_to_end(&mut record)) {
            Ok(_) => Ok(Some(record)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed(&path, &error)),
        }
    }

    /// Replaces the run record if it is unchanged; the lock is held.
    pub(super) fn replace_run_record(
        &self,
        election: &ElectionName,
        expected: Option<&[u8]>,
        record: &str,
    ) -> Result<bool, StoreError> {
        if self.run_record(election)?.as_deref() != expected {
            return Ok(false);
        }
        let path = self.file(election, "runs");
        let written = self.replace(&path, &self.file(election, "new"), record.as_bytes());
        written.map(|()| true).map_err(|error| failed(&path, &error))
    }

    fn replace(&self, path: &Path, draft: &Path, text: &[u8]) -> io::Result<()> {
        draw_up(draft, text)?;
        fs::rename(draft, path)?;
        File::open(&self.path)?.sync_all()
    }

    /// Like [`Self::replace`], for a file that is not there. One that somebody else has made
    /// meanwhile stays: it may say more.
    fn add(&self, path: &Path, text: &[u8]) -> io::Result<()> {
        // Without the lock, others may do the same at the same time.
        let draft = access::own_name(path);
        let added = draw_up(&draft, text).and_then(|()| match fs::hard_link(&draft, path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                // A file system without links.
                fs::rename(&draft, path)
            }
            linked => linked,
        });
        // Unless it was renamed.
        let _ = fs::remove_file(&draft);
        added?;
        File::open(&self.path)?.sync_all()
    }
}

/// A file under another name than the one that it is for: there it is whole from the beginning.
fn draw_up(draft: &Path, text: &[u8]) -> io::Result<()> {
    let mut file = access::create(draft)?;
    file.write_all(text)?;
    file.sync_all()
}

impl Record {
    fn text(&self) -> io::Result<Vec<u8>> {
        serde_json::to_vec(self).map_err(io::Error::from)
    }

    fn holder(self) -> (SessionId, Leader) {
        let process = Incarnation::from_random(self.process);
        (SessionId { process, number: self.session }, self.leader)
    }
}

fn file_in(directory: &Path, election: &ElectionName, extension: &str) -> PathBuf {
    directory.join(format!("{}.{extension}", escaped(election.as_str())))
}

fn record(path: &Path) -> Result<Option<Record>, StoreError> {
    let size = match fs::metadata(path) {
        Ok(data) => data.len(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(path, &error)),
    };
    let damaged = |why: String| StoreError::Refused {
        why: format!(
            "{} is no record of an election ({why}), so the last token is not known. Put a good \
             copy in its place, or delete it if no resource remembers a token",
            path.display()
        ),
    };
    if size > MAX_RECORD {
        return Err(damaged(format!("{size} bytes are too many")));
    }
    let text = fs::read(path).map_err(|error| failed(path, &error))?;
    serde_json::from_slice(&text).map(Some).map_err(|error| damaged(error.to_string()))
}

fn recorded_slot(path: &Path, election: &ElectionName) -> Result<Option<Slot>, StoreError> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(path, &error)),
    };
    let slot = Slot::from_text(election, text.trim_end_matches('\n'));
    slot.map(Some).ok_or_else(|| StoreError::Refused {
        why: format!(
            "{} is no record of a slot: put a good copy in its place, or delete it if nothing may \
             run twice",
            path.display()
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two that put a record back at the same time: the later one of them may have led since.
    #[test]
    fn what_is_written_again_takes_the_place_of_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let directory = Directory::open(dir.path().to_owned(), Vec::new()).unwrap();
        let path = dir.path().join("demo.json");
        directory.add(&path, b"later").unwrap();
        let error = directory.add(&path, b"earlier").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&path).unwrap(), b"later");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "no draft stays");
    }

    #[test]
    fn a_damaged_record_is_refused_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        let directory = Directory::open(dir.path().to_owned(), Vec::new()).unwrap();
        let election = ElectionName::new("demo").unwrap();
        for damage in ["", "{\"leader\":", "[]"] {
            fs::write(directory.file(&election, "json"), damage).unwrap();
            let error = directory.read(&election).unwrap_err();
            assert!(error.to_string().contains("demo.json"), "{error}");
            assert_eq!(fs::read_to_string(directory.file(&election, "json")).unwrap(), damage);
        }
    }
}
