//! Snapshots that are written while the log goes on.

use std::{fs, os::unix::fs::MetadataExt};

use tenure_replica::Persist;

use super::{entries, entry, fake_disk::FakeDisk, home, snapshot};
use crate::storage::{Storage, data_dir::create, disk::Directory};

#[test]
fn a_snapshot_that_is_there_is_only_mentioned_and_one_that_was_lost_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let files = || home(Directory::new(fs::File::open(dir.path()).unwrap()), dir.path());
    create(&files(), 4096).unwrap();
    let (mut storage, _) = Storage::open_in(files(), 4096).unwrap();
    let book = storage.snapshot_book();
    storage.persist(&[entries((1..=9).map(|index| entry(index, 1, 100)))]).unwrap();
    // More than one part.
    let large = |index| snapshot(index, 1, 5 << 20);
    for (index, is_lost) in [(5, false), (8, true)] {
        book.write(&large(index)).unwrap();
        let path = dir.path().join(format!("snapshot-{index:020}"));
        let written = fs::metadata(&path).unwrap().ino();
        if is_lost {
            fs::remove_file(&path).unwrap();
        }
        let mentioned = Persist { snapshot: Some(large(index)), ..entries([]) };
        storage.persist(&[mentioned]).unwrap();
        assert!(is_lost || fs::metadata(&path).unwrap().ino() == written);
    }
    drop(storage);
    // Somebody else may use the directory by now.
    assert!(book.write(&large(9)).is_err());
    let (_storage, restored) = Storage::open_in(files(), 4096).unwrap();
    assert_eq!(restored.snapshot, Some(large(8)));
    let left = fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().file_name());
    let left = left.filter(|name| name.to_string_lossy().starts_with("snapshot-"));
    assert_eq!(left.count(), 1);
}

/// A node that was to end wrote all of the gigabyte first that it had just received.
#[test]
fn a_snapshot_under_way_is_given_up_when_the_node_ends() {
    let disk = FakeDisk::default();
    let files = || home(disk.clone(), "/fake");
    create(&files(), 4096).unwrap();
    let (mut storage, _) = Storage::open_in(files(), 4096).unwrap();
    storage.persist(&[entries((1..=9).map(|index| entry(index, 1, 100)))]).unwrap();
    // First the file is made, then the first of two parts is written.
    let (book, before) = (storage.received_book(), disk.steps());
    disk.meanwhile(2, move || book.close());
    let received = Persist { snapshot: Some(snapshot(20, 1, 5 << 20)), ..entries([]) };
    assert!(storage.persist(&[received]).is_err());
    // The first part is flushed, and nothing else is done.
    assert_eq!(disk.steps(), before + 3);
    drop(storage);
    let (_storage, restored) = Storage::open_in(files(), 4096).unwrap();
    assert_eq!((restored.snapshot, restored.entries.len()), (None, 9));
}
