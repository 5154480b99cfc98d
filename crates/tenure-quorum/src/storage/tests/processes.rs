//! Real processes: the lock, `kill -9`, and a file system that is full.

use std::{
    env,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use tenure_core::ClusterId;
use tenure_replica::Persist;
use tenure_test_support::{assert_safe, assert_safe_eq};

use super::{entries, entry, model::Model, name, new_data_dir, node, snapshot, vote};
use crate::storage::{DataDir, Storage, StorageError};

const CHILD_PATH: &str = "TENURE_TEST_STORAGE_CHILD";

/// The n-th batch of the child below.
fn batch(number: u64) -> [Persist; 2] {
    [vote(number, number % 3, number - 1), entries([entry(number, number, 300)])]
}

/// Not a test: the body of the child process for the tests below. Prints `ok N` once batch N is
/// acknowledged.
#[test]
#[ignore = "needs a parent test"]
fn child() {
    let Some(path) = env::var_os(CHILD_PATH) else { return };
    let directory = DataDir::open(path, None).unwrap();
    let (mut storage, restored) = Storage::open(&directory).unwrap();
    let start = restored.entries.len() as u64;
    println!("\nok {start}");
    for number in start + 1..u64::MAX {
        storage.persist(&batch(number)).unwrap();
        println!("ok {number}");
    }
}

struct ChildProcess(Child);

impl ChildProcess {
    fn start(path: &Path) -> (Self, impl Iterator<Item = u64> + use<>) {
        let mut child = Command::new(env::current_exe().unwrap())
            .args(["--exact", "storage::tests::processes::child", "--nocapture", "--ignored"])
            .env(CHILD_PATH, path)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let acknowledged =
            lines.filter_map(|line| line.unwrap().strip_prefix("ok ").map(|n| n.parse().unwrap()));
        (Self(child), acknowledged)
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // SIGKILL: no handler, no destructor.
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[test]
fn a_second_process_is_refused_and_a_killed_one_loses_nothing() {
    let (temp_dir, directory) = new_data_dir();
    let path = temp_dir.path().join("data");
    drop(directory);
    for round in 1..=5 {
        let (child, mut acknowledged) = ChildProcess::start(&path);
        let mut last_index = acknowledged.next().expect("the child opened the directory");
        match DataDir::open(&path, None) {
            Err(StorageError::Locked { pid, .. }) => assert_eq!(pid, Some(child.0.id())),
            other => panic!("{other:?}"),
        }
        for _ in 0..round * 37 {
            last_index = acknowledged.next().expect("the child goes on");
        }
        drop(child);
        // Include what the child printed between the last read and its death.
        last_index = acknowledged.last().unwrap_or(last_index);
        let directory = DataDir::open(&path, None).unwrap();
        let (_, restored) = Storage::open(&directory).unwrap();
        let count = restored.entries.len() as u64;
        assert_safe!(
            count == last_index || count == last_index + 1,
            "{count} entries, {last_index} acknowledged"
        );
        let mut model = Model::default();
        (1..=count).for_each(|number| model.persist(&batch(number)));
        assert_safe_eq!(restored, model.restored);
    }
}

/// A small tmpfs, unmounted on drop.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(path: PathBuf) -> Option<Self> {
        std::fs::create_dir(&path).unwrap();
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=3m", "tenure-test"])
            .arg(&path)
            .output();
        matches!(&mount, Ok(output) if output.status.success()).then_some(Self(path))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[test]
#[ignore = "needs root"]
fn a_full_disk_stops_the_node_and_loses_nothing() {
    let temp_dir = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(temp_dir.path().join("disk")) else {
        tenure_test_support::skip_test("only root may mount a tmpfs");
        return;
    };
    let mut directory = DataDir::open(disk.0.join("data"), None).unwrap();
    directory.create_identity(ClusterId::new(7), node(1), name("n1"), 11).unwrap();
    let (mut storage, _) = Storage::open(&directory).unwrap();
    let mut model = Model::default();
    let writes = (1..).map(|index| entries([entry(index, 1, 60_000)]));
    let error = fill(&mut storage, &mut model, writes);
    assert!(matches!(error, StorageError::DiskFull { .. }), "{error}");
    assert!(error.to_string().contains("nothing acknowledged was lost"), "{error}");
    assert!(model.restored.entries.len() > 20);
    assert_safe!(matches!(storage.persist(&[vote(2, 1, 0)]), Err(StorageError::Stopped)));
    drop(storage);
    // Opening needs no space. A snapshot does, and fails.
    let (mut storage, restored) = Storage::open(&directory).unwrap();
    assert_safe_eq!(restored, model.restored);
    let last_index = model.last();
    let local = Persist { snapshot: Some(snapshot(last_index, 1, 2 << 20)), ..entries([]) };
    let compaction = Persist { compact_to: Some(last_index), ..local };
    let error = fill(&mut storage, &mut model, [compaction.clone()]);
    assert!(matches!(error, StorageError::DiskFull { .. }), "{error}");
    drop(storage);
    let remount = Command::new("mount").args(["-o", "remount,size=20m"]).arg(&disk.0).status();
    assert!(remount.unwrap().success());
    let (mut storage, restored) = Storage::open(&directory).unwrap();
    assert_safe_eq!(restored, model.restored);
    storage.persist(std::slice::from_ref(&compaction)).unwrap();
    model.persist(&[compaction]);
    drop(storage);
    assert_safe_eq!(Storage::open(&directory).unwrap().1, model.restored);
    drop(directory);
}

fn fill(
    storage: &mut Storage,
    model: &mut Model,
    writes: impl IntoIterator<Item = Persist>,
) -> StorageError {
    for write in writes {
        match storage.persist(std::slice::from_ref(&write)) {
            Ok(()) => model.persist(&[write]),
            Err(error) => return error,
        }
    }
    panic!("the disk was never full");
}
