//! Starting a new cluster from one node's state, including crashes on the way, and backups.

use std::{collections::BTreeMap, fs};

use rustix::fs::{CWD, FileType, Mode, mknodat};
use tenure_core::{ClusterId, Revision, WallTime};
use tenure_replica::{HardState, Membership, Persist, Snapshot};

use super::{
    entries, entry,
    fake_disk::{Failure, FakeDisk, SplitMix64},
    identity, name, new_data_dir, node, node_dir, vote,
};
use crate::storage::{
    AddressChange, Backup, BackupError, DataDir, ExpectedIdentity, Identity, SEGMENT_BYTES,
    Storage, StorageError,
    data_dir::{create_log_and_identity, read_identity},
    disk::Disk,
    inspect, load_address_overrides,
    node_dir::NodeDir,
    recovery::{check_recovery_complete, restore, start_new_cluster},
    replaced_clusters,
};

fn single_voter_state(index: u64) -> Persist {
    let membership = Membership { voters: vec![node(1)], learners: Vec::new() };
    let hard_state = HardState { term: 9, vote: None, commit: index };
    let snapshot = Snapshot { index, term: 9, membership, data: vec![1; 3000].into() };
    Persist {
        hard_state: Some(hard_state),
        snapshot: Some(snapshot),
        must_sync: true,
        ..Persist::default()
    }
}

#[test]
fn recovered_directory_opens_with_old_and_new_cluster_id() {
    let (temp_dir, mut directory) = new_data_dir();
    let path = temp_dir.path().join("data");
    let (mut storage, _) = Storage::open(&directory).unwrap();
    storage
        .persist(&[vote(3, 1, 0), entries((1..=40).map(|index| entry(index, 3, 2000)))])
        .unwrap();
    // Inspection works without the lock while the node is running.
    let (stored_identity, restored) = inspect(&path).unwrap();
    assert_eq!((stored_identity.directory, restored.entries.len()), (11, 40));
    drop(storage);

    let old = ClusterId::new(7);
    let new = ClusterId::new(8);
    // The disk fails after the new cluster id is written but before the new state.
    let obstacle = path.join("snapshot-00000000000000000041.tmp");
    fs::create_dir(&obstacle).unwrap();
    directory.start_new_cluster(new, &single_voter_state(41)).unwrap_err();
    fs::remove_dir(&obstacle).unwrap();
    assert!(matches!(Storage::open(&directory), Err(StorageError::Unfinished { .. })));
    directory.start_new_cluster(new, &single_voter_state(41)).unwrap();
    // The operator repeats the recovery, as after a kill just before the end.
    directory.start_new_cluster(new, &single_voter_state(42)).unwrap();
    drop(directory);
    let expected =
        |cluster| Some(ExpectedIdentity { cluster: Some(cluster), ..ExpectedIdentity::default() });
    for cluster_id in [old, new] {
        let directory = DataDir::open(&path, expected(cluster_id).as_ref()).unwrap();
        let (_, restored) = Storage::open(&directory).unwrap();
        assert_eq!(restored.snapshot, single_voter_state(42).snapshot);
        assert_eq!((restored.entries.len(), restored.hard_state.commit), (0, 42));
    }
    let other = DataDir::open(&path, expected(ClusterId::new(9)).as_ref());
    assert!(matches!(other, Err(StorageError::OtherCluster { .. })));
    assert_eq!(replaced_clusters(&path), [old, new]);
}

fn dir_on(disk: &FakeDisk) -> NodeDir {
    node_dir(disk.clone(), "/fake")
}

/// Checks the invariants for a node of cluster 7 whose recovery may have been interrupted.
fn check(disk: &FakeDisk, context: &str) -> NodeDir {
    let stored_identity = read_identity(disk, "/fake".as_ref()).unwrap().unwrap();
    let dir = NodeDir { identity: stored_identity, ..dir_on(disk) };
    let opened = Storage::open_in(dir.clone(), SEGMENT_BYTES);
    let (_, restored) = opened.unwrap_or_else(|error| panic!("{context}: {error}"));
    let is_old = dir.identity.cluster == identity().cluster;
    let has_new_state = restored.snapshot.is_some();
    assert!(!(is_old && has_new_state), "{context}: old nodes could join a lone voter");
    assert_eq!(
        check_recovery_complete(&dir, &restored).is_ok(),
        is_old || has_new_state,
        "{context}"
    );
    dir
}

#[test]
fn node_does_not_start_after_an_incomplete_recovery() {
    let state = single_voter_state(41);
    for step in 1.. {
        let disk = FakeDisk::default();
        create_log_and_identity(&dir_on(&disk), SEGMENT_BYTES).unwrap();
        let (mut storage, _) = Storage::open_in(dir_on(&disk), SEGMENT_BYTES).unwrap();
        storage
            .persist(&[vote(3, 1, 0), entries((1..=40).map(|index| entry(index, 3, 20)))])
            .unwrap();
        drop(storage);
        disk.fail_after(step, Failure::PowerCut);
        let succeeded = start_new_cluster(&mut dir_on(&disk), ClusterId::new(8), &state).is_ok();
        for seed in 0..6 {
            let context = format!("step {step}, seed {seed}");
            let image = disk.after_power_cut(&mut SplitMix64(seed));
            let mut dir = check(&image, &context);
            // Retry the recovery, with another power cut.
            image.fail_after(1 + seed, Failure::PowerCut);
            let _ = start_new_cluster(&mut dir, ClusterId::new(9), &state);
            let image = image.after_power_cut(&mut SplitMix64(seed));
            let mut dir = check(&image, &context);
            start_new_cluster(&mut dir, ClusterId::new(10), &state).unwrap();
            assert_eq!(check(&image, &context).identity.cluster, ClusterId::new(10));
        }
        if succeeded {
            return;
        }
    }
}

#[test]
#[ignore = "slow"]
fn interrupted_restore_can_be_retried_and_blocks_other_use() {
    let replaced_ids = [ClusterId::new(5), ClusterId::new(6)];
    let state = single_voter_state(41);
    for step in 1.. {
        let disk = FakeDisk::default();
        disk.fail_after(step, Failure::PowerCut);
        let succeeded = restore(&dir_on(&disk), &replaced_ids, &state).is_ok();
        for seed in 0..8 {
            let context = format!("step {step}, seed {seed}");
            let image = disk.after_power_cut(&mut SplitMix64(seed));
            if read_identity(&image, "/fake".as_ref()).unwrap().is_none() {
                let has_pending_identity =
                    image.list().unwrap().iter().any(|name| name == "restoring.json");
                let other = create_log_and_identity(&dir_on(&image.after_kill()), SEGMENT_BYTES);
                let is_refused = matches!(other, Err(StorageError::Unfinished { .. }));
                assert_eq!(
                    (is_refused, other.is_ok()),
                    (has_pending_identity, !has_pending_identity),
                    "{context}"
                );
                restore(&dir_on(&image), &replaced_ids, &state)
                    .unwrap_or_else(|error| panic!("{context}: {error}"));
            }
            let (_, restored) = Storage::open_in(dir_on(&image), SEGMENT_BYTES).unwrap();
            assert_eq!(restored.snapshot, state.snapshot, "{context}");
        }
        if succeeded {
            return;
        }
    }
}

#[test]
fn a_backup_is_restored_into_an_empty_directory_only() {
    let (temp_dir, directory) = new_data_dir();
    let file = temp_dir.path().join("backup");
    let state = single_voter_state(5).snapshot.unwrap();
    let cluster = ClusterId::new(7);
    let at = WallTime::from_micros(3);
    let replaces = vec![ClusterId::new(6)];
    let backup = Backup { cluster, node: name("n1"), at, state, replaces };
    backup.write(&file).unwrap();
    backup.write(&file).unwrap();
    assert_eq!(Backup::read(&file).unwrap(), backup);
    // Only regular files are replaced: a symlink is followed, and a pipe is written to.
    let [link, pipe] = ["link", "pipe"].map(|file_name| temp_dir.path().join(file_name));
    std::os::unix::fs::symlink(&file, &link).unwrap();
    mknodat(CWD, &pipe, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
    backup.write(&link).unwrap();
    assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
    let reader = std::thread::spawn({
        let pipe = pipe.clone();
        move || fs::read(pipe).unwrap()
    });
    backup.write(&pipe).unwrap();
    assert_eq!(reader.join().unwrap(), fs::read(&file).unwrap());
    let original = fs::read(&file).unwrap();
    let truncated = [20, 5, 3, 0].map(|length| (&original[..length], false));
    for (bytes, is_foreign) in truncated.into_iter().chain([(&original[1..], true)]) {
        fs::write(&file, bytes).unwrap();
        let error = Backup::read(&file).unwrap_err();
        assert_eq!(matches!(error, BackupError::Foreign), is_foreign, "{error}");
    }

    let new = Identity { cluster: ClusterId::new(8), ..identity() };
    drop(directory);
    let mut used = DataDir::open(temp_dir.path().join("data"), None).unwrap();
    let replaced_ids = [ClusterId::new(6), cluster];
    let result = used.restore(new.clone(), &replaced_ids, &single_voter_state(6));
    assert!(matches!(result, Err(StorageError::IdentityExists { .. })));
    let path = temp_dir.path().join("new");
    let mut empty = DataDir::open(&path, None).unwrap();
    assert_eq!(empty.restore(new.clone(), &replaced_ids, &single_voter_state(6)).unwrap(), &new);
    assert_eq!(Storage::open(&empty).unwrap().1.snapshot, single_voter_state(6).snapshot);
    assert_eq!(replaced_clusters(&path), replaced_ids);
}

#[test]
fn join_overwrites_a_stale_list_of_replaced_clusters() {
    let replaced_ids = [ClusterId::new(5), ClusterId::new(6)];
    for replaces in [&replaced_ids[..], &[]] {
        let temp_dir = tempfile::tempdir().unwrap();
        let mut directory = DataDir::open(temp_dir.path(), None).unwrap();
        // Left by a node that was killed while joining another cluster.
        let stale = r#"{"replaces": ["0000000000000009"]}"#;
        fs::write(temp_dir.path().join("recovered.json"), stale).unwrap();
        assert_eq!(replaced_clusters(temp_dir.path()), [ClusterId::new(9)]);
        directory.join(identity(), replaces, None).unwrap();
        assert_eq!(replaced_clusters(temp_dir.path()), replaces);
        Storage::open(&directory).unwrap();
    }
}

/// Regression: after a node was killed while joining as a relay, the next node in its directory
/// also acted as a relay and kept no log.
#[test]
fn voter_list_of_a_failed_relay_is_removed() {
    for is_restored in [false, true] {
        let temp_dir = tempfile::tempdir().unwrap();
        let mut directory = DataDir::open(temp_dir.path(), None).unwrap();
        fs::write(temp_dir.path().join("voters.json"), r#"["127.0.0.1:1"]"#).unwrap();
        if is_restored {
            directory.restore(identity(), &[], &single_voter_state(5)).unwrap()
        } else {
            directory.join(identity(), &[], None).unwrap()
        };
        assert_eq!(directory.voters().unwrap(), None);
    }
}

#[test]
fn moves_are_saved_and_an_empty_directory_differs_from_a_missing_one() {
    let (temp_dir, directory) = new_data_dir();
    let path = temp_dir.path().join("data");
    assert_eq!(load_address_overrides(&path), BTreeMap::new());
    let revision = Revision::new(7);
    let until = Some(Revision::new(8));
    let to = AddressChange { was: "a:1".into(), now: "b:1".into(), revision, until };
    let moves = BTreeMap::from([(name("n2"), to)]);
    directory.save_address_overrides(&moves).unwrap();
    assert_eq!(load_address_overrides(&path), moves);
    assert!(matches!(inspect(temp_dir.path()), Err(StorageError::NoIdentity { .. })));
    assert!(matches!(inspect(&temp_dir.path().join("no")), Err(StorageError::Io { .. })));
}
