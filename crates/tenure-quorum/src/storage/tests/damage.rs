//! Corruption of real files: a torn write is truncated, anything else is rejected with its
//! location, and data never changes silently.

use std::{
    fs,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use tempfile::TempDir;
use tenure_replica::{Persist, Restored};

use super::{entries, entry, model::Model, node_dir, snapshot, vote};
use crate::storage::{
    Storage, StorageError,
    data_dir::create_log_and_identity,
    disk::Directory,
    frame::{self, FrameStatus, SECTOR_SIZE},
    node_dir::NodeDir,
};

const SEGMENT_BYTES: u64 = 4096;

/// A directory with three log segments and a snapshot.
struct UsedDirectory {
    path: PathBuf,
    model: Model,
    /// The model without the last batch.
    previous_model: Model,
    _temp_dir: TempDir,
}

fn node_dir_at(path: &Path) -> NodeDir {
    node_dir(Directory::new(fs::File::open(path).unwrap()), path)
}

fn open(path: &Path) -> Result<Restored, StorageError> {
    Storage::open_in(node_dir_at(path), SEGMENT_BYTES).map(|(_, restored)| restored)
}

fn used_dir(last_batch: &Persist) -> UsedDirectory {
    used_dir_with_votes(2, last_batch)
}

/// Like [`used_dir`], with `votes` votes before the last batch to shift its offset.
fn used_dir_with_votes(votes: u64, last_batch: &Persist) -> UsedDirectory {
    // These tests open the storage thousands of times, each with an fsync, and need no durability.
    // Use tmpfs if available.
    let temp_dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let path = temp_dir.path().to_owned();
    create_log_and_identity(&node_dir_at(&path), SEGMENT_BYTES).unwrap();
    let (mut storage, _) = Storage::open_in(node_dir_at(&path), SEGMENT_BYTES).unwrap();
    let mut history: Vec<Persist> = (1..=9).map(|i| entries([entry(i, 1, 600)])).collect();
    history.extend((0..votes).map(|number| vote(1, 2, number)));
    let local = Persist { snapshot: Some(snapshot(2, 1, 100)), ..vote(1, 2, 2) };
    history.push(Persist { compact_to: Some(1), ..local });
    let mut model = Model::default();
    for write in history {
        storage.persist(std::slice::from_ref(&write)).unwrap();
        model.persist(&[write]);
    }
    let previous_model = model.clone();
    storage.persist(std::slice::from_ref(last_batch)).unwrap();
    model.persist(std::slice::from_ref(last_batch));
    UsedDirectory { path, model, previous_model, _temp_dir: temp_dir }
}

fn log_files(path: &Path) -> Vec<PathBuf> {
    let names = fs::read_dir(path).unwrap().map(|item| item.unwrap().path());
    let mut logs: Vec<_> = names.filter(|path| path.to_str().unwrap().contains("/log-")).collect();
    logs.sort();
    logs
}

/// Start and end of each batch in a file.
fn batches(file: &Path) -> Vec<(usize, usize)> {
    let bytes = fs::read(file).unwrap();
    let mut batches = Vec::new();
    let mut offset = 0;
    while let FrameStatus::Batch { end, .. } = frame::read(&bytes, offset) {
        batches.push((offset, end));
        offset = end;
    }
    batches
}

/// Writes in place: replacing a file makes ext4 flush it, thousands of times in these tests.
fn overwrite(file: &Path, position: usize, bytes: &[u8]) {
    let file = fs::File::options().write(true).open(file).unwrap();
    file.write_all_at(bytes, position as u64).unwrap();
}

/// The newest non-empty segment, and the range of its last batch.
fn last_batch(path: &Path) -> (PathBuf, usize, usize) {
    let used = |file: PathBuf| batches(&file).last().map(|&(from, to)| (file, from, to));
    log_files(path).into_iter().rev().find_map(used).unwrap()
}

#[test]
#[ignore = "slow"]
fn truncated_last_batch_is_discarded() {
    let mut offsets = Vec::new();
    for votes in [2, 3, 4] {
        let used_dir = used_dir_with_votes(votes, &entries([entry(10, 1, 700)]));
        let (file, from, to) = last_batch(&used_dir.path);
        offsets.push(from);
        let original = fs::read(&file).unwrap();
        for length in from..to {
            overwrite(&file, from, &original[from..]);
            fs::File::options().write(true).open(&file).unwrap().set_len(length as u64).unwrap();
            let restored =
                open(&used_dir.path).unwrap_or_else(|error| panic!("cut at {length}: {error}"));
            assert_eq!(restored, used_dir.previous_model.restored, "cut at {length}");
            // The truncated bytes were zeroed.
            assert!(fs::read(&file).unwrap()[from..].iter().all(|&byte| byte == 0), "{length}");
        }
        overwrite(&file, from, &original[from..]);
        assert_eq!(open(&used_dir.path).unwrap(), used_dir.model.restored);
    }
    assert!(offsets.contains(&0) && offsets.iter().any(|&from| from > 0), "{offsets:?}");
}

#[test]
fn log_accepts_writes_after_torn_tail_is_truncated() {
    let used_dir = used_dir(&entries([entry(10, 1, 700)]));
    let (file, from, to) = last_batch(&used_dir.path);
    let mut torn = fs::read(&file).unwrap();
    torn[from + SECTOR_SIZE..to].fill(0);
    fs::write(&file, torn).unwrap();
    let (mut storage, _) = Storage::open_in(node_dir_at(&used_dir.path), SEGMENT_BYTES).unwrap();
    let mut model = used_dir.previous_model;
    for index in 10..20 {
        let write = entries([entry(index, 2, 100)]);
        storage.persist(std::slice::from_ref(&write)).unwrap();
        model.persist(&[write]);
    }
    drop(storage);
    assert_eq!(open(&used_dir.path).unwrap(), model.restored);
}

#[test]
fn any_set_of_sectors_may_be_missing_from_the_last_batch() {
    let used_dir = used_dir(&entries([entry(10, 1, 1700)]));
    let (file, from, to) = last_batch(&used_dir.path);
    let original = fs::read(&file).unwrap();
    let sectors = (to - from) / SECTOR_SIZE;
    assert!((4..8).contains(&sectors), "{sectors}");
    for written in 0..(1 << sectors) - 1 {
        let mut torn = original.clone();
        for (position, sector) in torn[from..to].chunks_mut(SECTOR_SIZE).enumerate() {
            if written & (1 << position) == 0 {
                sector.fill(0);
            }
        }
        overwrite(&file, 0, &torn);
        let restored = open(&used_dir.path).unwrap_or_else(|e| panic!("{written:b}: {e}"));
        assert_eq!(restored, used_dir.previous_model.restored, "{written:b}");
    }
}

#[test]
#[ignore = "slow"]
fn flipped_bit_is_always_detected() {
    // This entry has legitimately zero sectors, which must not make a flipped bit look like a torn
    // write.
    let zeros = tenure_replica::Entry { data: vec![0; 2000], ..entry(10, 1, 0) };
    let used_dir = used_dir(&entries([zeros]));
    let mut rejected_count = 0;
    for file in log_files(&used_dir.path) {
        let original = fs::read(&file).unwrap();
        let used = batches(&file).last().map_or(0, |&(_, end)| end);
        for position in 0..original.len() {
            overwrite(&file, position, &[original[position] ^ (1 << (position % 8))]);
            match open(&used_dir.path) {
                Err(StorageError::Corrupt { file: reported, offset, .. }) => {
                    assert_eq!(reported, file);
                    assert!(offset as usize <= position, "{offset} {position}");
                    rejected_count += 1;
                }
                // There is no data to lose after the last batch.
                Ok(restored) if position >= used => assert_eq!(restored, used_dir.model.restored),
                Err(error) => panic!("byte {position}: {error}"),
                Ok(_) => panic!("byte {position} of {} was accepted", file.display()),
            }
            overwrite(&file, position, &original[position..=position]);
        }
    }
    assert!(rejected_count > 8000, "{rejected_count}");
    assert_eq!(open(&used_dir.path).unwrap(), used_dir.model.restored);
}

#[test]
fn damaged_batch_before_the_last_is_never_treated_as_torn() {
    let used_dir = used_dir(&entries([entry(10, 1, 700)]));
    let (newest, last, _) = last_batch(&used_dir.path);
    let assert_rejected = |file: &Path, position: usize, bytes: &[u8]| {
        let original = fs::read(file).unwrap();
        overwrite(file, position, bytes);
        match open(&used_dir.path) {
            Err(StorageError::Corrupt { .. }) => overwrite(file, 0, &original),
            Err(error) => panic!("byte {position}: {error}"),
            Ok(_) => panic!("byte {position} of {} was accepted", file.display()),
        }
    };
    for file in log_files(&used_dir.path) {
        let original = fs::read(&file).unwrap();
        let batches = batches(&file);
        for &(from, to) in batches.iter().filter(|&&(from, _)| (&file, from) != (&newest, last)) {
            // Sectors that a disk lost: one, the whole batch, and all but the first.
            for position in (from..to).step_by(SECTOR_SIZE) {
                assert_rejected(&file, position, &[0; SECTOR_SIZE]);
            }
            assert_rejected(&file, from, &vec![0; to - from]);
            if to > from + SECTOR_SIZE {
                assert_rejected(&file, from + SECTOR_SIZE, &vec![0; to - from - SECTOR_SIZE]);
            }
        }
        // A misdirected write: each batch is intact, but the order is wrong.
        for pair in batches.windows(2) {
            let [first, second] = [pair[0], pair[1]].map(|(from, to)| &original[from..to]);
            if first.len() == second.len() {
                assert_rejected(&file, pair[0].0, second);
                assert_rejected(&file, pair[1].0, first);
            }
        }
    }
    assert_eq!(open(&used_dir.path).unwrap(), used_dir.model.restored);
}

#[test]
fn a_damaged_snapshot_is_refused() {
    let used_dir = used_dir(&vote(2, 1, 9));
    let file = used_dir.path.join("snapshot-00000000000000000002");
    let original = fs::read(&file).unwrap();
    let assert_rejected = |bytes: &[u8]| {
        overwrite(&file, 0, bytes);
        let length = bytes.len() as u64;
        fs::File::options().write(true).open(&file).unwrap().set_len(length).unwrap();
        match open(&used_dir.path) {
            Err(StorageError::Corrupt { file: reported, .. }) => assert_eq!(reported, file),
            other => panic!("{other:?}"),
        }
    };
    for position in 0..original.len() {
        let mut flipped = original.clone();
        flipped[position] ^= 1 << (position % 8);
        assert_rejected(&flipped);
        assert_rejected(&original[..position]);
    }
    fs::remove_file(&file).unwrap();
    let error = open(&used_dir.path).unwrap_err().to_string();
    assert!(
        error.contains("it is missing") && error.contains(tenure_replica::REJOIN_ADVICE),
        "{error}"
    );
}

#[test]
fn missing_or_foreign_segment_is_rejected() {
    let used_dir = used_dir(&entries([entry(10, 1, 700)]));
    let logs = log_files(&used_dir.path);
    assert!(logs.len() >= 3);
    let used: Vec<_> = logs.iter().filter(|file| !batches(file).is_empty()).collect();
    for file in &used[..used.len() - 1] {
        let original = fs::read(file).unwrap();
        fs::remove_file(file).unwrap();
        assert!(matches!(open(&used_dir.path), Err(StorageError::Corrupt { .. })), "{file:?} gone");
        fs::write(file, vec![0; original.len()]).unwrap();
        assert!(matches!(open(&used_dir.path), Err(StorageError::Corrupt { .. })), "{file:?} zero");
        fs::write(file, original).unwrap();
    }
    // A segment from a directory with another id.
    let mut other = node_dir_at(&used_dir.path);
    other.identity.directory += 1;
    let error = Storage::open_in(other, SEGMENT_BYTES).unwrap_err().to_string();
    assert!(error.contains("another data directory"), "{error}");
    for file in logs {
        fs::remove_file(file).unwrap();
    }
    assert!(matches!(open(&used_dir.path), Err(StorageError::Corrupt { .. })));
}

#[test]
fn compacted_segments_are_removed() {
    let used_dir = used_dir(&vote(2, 1, 9));
    let (mut storage, _) = Storage::open_in(node_dir_at(&used_dir.path), SEGMENT_BYTES).unwrap();
    let mut model = used_dir.model;
    for index in (10..200).step_by(5) {
        let new_entries = entries((index..index + 5).map(|index| entry(index, 2, 300)));
        let local = Persist { snapshot: Some(snapshot(index, 2, 50)), ..entries([]) };
        let compaction = Persist { compact_to: Some(index - 2), ..local };
        storage.persist(&[new_entries.clone(), compaction.clone()]).unwrap();
        model.persist(&[new_entries, compaction]);
        assert!(log_files(&used_dir.path).len() <= 5, "{:?}", log_files(&used_dir.path));
    }
    drop(storage);
    let names = fs::read_dir(&used_dir.path).unwrap().count();
    assert!(names <= 5 + 2, "one snapshot, one identity and a few log files, not {names}");
    assert_eq!(open(&used_dir.path).unwrap(), model.restored);
}

#[test]
fn invalid_batch_is_rejected_and_stops_the_storage() {
    let invalid_writes: [Persist; 5] = [
        entries([entry(11, 1, 1)]),
        entries([entry(10, 1, 1), entry(12, 1, 1)]),
        entries([entry(1, 1, 1)]),
        Persist { compact_to: Some(9), ..entries([]) },
        Persist { snapshot: Some(snapshot(1, 1, 1)), ..entries([]) },
    ];
    for write in invalid_writes {
        let used_dir = used_dir(&vote(2, 1, 9));
        let (mut storage, _) =
            Storage::open_in(node_dir_at(&used_dir.path), SEGMENT_BYTES).unwrap();
        let error = storage.persist(std::slice::from_ref(&write)).unwrap_err();
        assert!(matches!(error, StorageError::Impossible { .. }), "{error}");
        assert!(matches!(storage.persist(&[vote(3, 1, 9)]), Err(StorageError::Stopped)));
        assert_eq!(open(&used_dir.path).unwrap(), used_dir.model.restored);
    }
}

/// Simulates a newer version: the frame is intact, but holds an unknown variant.
#[test]
fn newer_format_is_not_reported_as_corruption() {
    let used_dir = used_dir(&vote(2, 1, 9));
    let (newest, last, end) = last_batch(&used_dir.path);
    let future_batch = std::collections::BTreeMap::from([("V2", vec![0_u8; 3])]);
    let sequence = match frame::read(&fs::read(&newest).unwrap(), last) {
        FrameStatus::Batch { sequence, .. } => sequence + 1,
        _ => panic!("the last batch is whole"),
    };
    overwrite(
        &newest,
        end,
        &frame::from_payload(sequence, &rmp_serde::to_vec(&future_batch).unwrap()),
    );
    let original = fs::read(&newest).unwrap();
    let error = open(&used_dir.path).unwrap_err();
    assert!(matches!(error, StorageError::Newer { .. }), "{error}");
    let error = error.to_string();
    assert!(error.contains("newer version of tenure") && !error.contains("remove"), "{error}");
    assert_eq!(fs::read(&newest).unwrap(), original);
}
