//! Fuzz targets for log segments and snapshot files.

use tenure_fuzz::{Fuzzer, split_values};
use tenure_replica::{HardState, Persist};

use super::{entries, entry, fake_disk::FakeDisk, node_dir, snapshot, vote};
use crate::storage::{
    Storage,
    data_dir::create_log_and_identity,
    disk::Disk,
    frame::{self, FrameStatus},
    node_dir::{LOG_PREFIX, SNAPSHOT_PREFIX, numbered_name},
    record::{Head, Record},
};

const SEGMENT_BYTES: u64 = 8192;
const SNAPSHOT_INDEX: u64 = 2;

/// A disk with one log segment that holds every kind of record, and a snapshot.
fn used_disk() -> FakeDisk {
    let disk = FakeDisk::default();
    let dir = node_dir(disk.clone(), "data");
    create_log_and_identity(&dir, SEGMENT_BYTES).unwrap();
    let (mut storage, _) = Storage::open_in(dir, SEGMENT_BYTES).unwrap();
    let snapshot = Some(snapshot(SNAPSHOT_INDEX, 1, 20));
    let batches = [
        entries((1..=3).map(|index| entry(index, 1, 10))),
        Persist { snapshot, compact_to: Some(1), ..vote(1, 2, 2) },
        entries([entry(3, 2, 600), entry(4, 2, 0)]),
    ];
    for batch in batches {
        storage.persist(&[batch]).unwrap();
    }
    disk
}

fn read_file(disk: &FakeDisk, name: &str) -> Vec<u8> {
    node_dir(disk.clone(), "data").read(name).unwrap()
}

/// Opens a copy of the disk in which one file has this content. A directory that opens must take a
/// write, and then open with the same log.
fn opens_with(disk: &FakeDisk, name: &str, content: &[u8]) -> bool {
    let disk = disk.after_kill();
    disk.create(name).unwrap().write(0, content).unwrap();
    let open = || Storage::open_in(node_dir(disk.clone(), "data"), SEGMENT_BYTES);
    let Ok((mut storage, mut restored)) = open() else { return false };
    storage.persist(&[vote(9, 1, 2)]).unwrap();
    drop(storage);
    restored.apply(vote(9, 1, 2));
    assert_eq!(open().unwrap().1, restored);
    true
}

#[test]
fn fuzz_log_file() {
    let disk = used_disk();
    let name = numbered_name(LOG_PREFIX, 1);
    let segment = read_file(&disk, &name);
    let mut payloads = Vec::new();
    let mut offset = 0;
    while let FrameStatus::Batch { payload, end, .. } = frame::read(&segment, offset) {
        payloads.extend_from_slice(payload);
        offset = end;
    }
    let fuzzer = Fuzzer::new([payloads]).envelope(|payloads| {
        // Each frame fills a sector, so limit their number.
        let batches = (1..=16).zip(split_values(payloads));
        batches.flat_map(|(sequence, payload)| frame::from_payload(sequence, payload)).collect()
    });
    fuzzer.quick_inputs(500).run(|input| opens_with(&disk, &name, input));
}

#[test]
fn fuzz_snapshot_file() {
    let disk = used_disk();
    let name = numbered_name(SNAPSHOT_PREFIX, SNAPSHOT_INDEX);
    let file = read_file(&disk, &name);
    let (header, body) = file.split_at(20);
    let fuzzer = Fuzzer::new([body]).envelope(|body| {
        let length = (body.len() as u64).to_le_bytes();
        let fields = [&header[..4], &length, &crc32fast::hash(body).to_le_bytes()].concat();
        [&fields[..], &crc32fast::hash(&fields).to_le_bytes(), body].concat()
    });
    fuzzer.quick_inputs(300).run(|input| opens_with(&disk, &name, input));
}

/// Regression: the next index or batch number overflowed.
#[test]
fn log_with_numbers_out_of_range_is_rejected() {
    let disk = used_disk();
    let opens = |sequence, last| {
        let hard_state = HardState::default();
        let directory = super::identity().directory;
        let head =
            Head { directory, segment: 1, hard_state, snapshot: None, compacted: last, last };
        let mut segment = Vec::new();
        frame::encode(&mut segment, sequence, vec![Record::Head(head)]).unwrap();
        opens_with(&disk, &numbered_name(LOG_PREFIX, 1), &segment)
    };
    assert!(opens(1, 0));
    assert!(!opens(1, u64::MAX));
    assert!(!opens(u64::MAX, 0));
}
