//! A new cluster from what one node has, also after a crash in between; and backups.

use std::{collections::BTreeMap, fs};

use rustix::fs::{CWD, FileType, Mode, mknodat};
use tenure_core::{ClusterId, Revision, WallTime};
use tenure_replica::{HardState, Membership, Persist, Snapshot};

use super::{
    entries, entry,
    fake_disk::{Dice, Failure, FakeDisk},
    home, identity, name, new_data_dir, node, vote,
};
use crate::storage::{
    Backup, BackupError, DataDir, Expectation, Identity, Move, SEGMENT_BYTES, Storage,
    StorageError,
    data_dir::{create, read_identity},
    disk::Disk,
    home::Home,
    look, moved,
    recovery::{begin_anew, check_begun, restore},
    replaced,
};

fn alone(index: u64) -> Persist {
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
fn a_directory_that_begins_anew_is_found_by_its_old_name_and_its_new_one() {
    let (temporary, mut directory) = new_data_dir();
    let path = temporary.path().join("data");
    let (mut storage, _) = Storage::open(&directory).unwrap();
    storage.persist(&[vote(3, 1, 0), entries((1..=40).map(|at| entry(at, 3, 2000)))]).unwrap();
    // While the node is at work, and without its lock.
    let (found, restored) = look(&path).unwrap();
    assert_eq!((found.directory, restored.entries.len()), (11, 40));
    drop(storage);

    let (old, new) = (ClusterId::new(7), ClusterId::new(8));
    // The disk fails between the new name and the new state.
    let obstacle = path.join("snapshot-00000000000000000041.tmp");
    fs::create_dir(&obstacle).unwrap();
    directory.begin_anew(new, &alone(41)).unwrap_err();
    fs::remove_dir(&obstacle).unwrap();
    assert!(matches!(Storage::open(&directory), Err(StorageError::Unfinished { .. })));
    directory.begin_anew(new, &alone(41)).unwrap();
    // Killed before the end, somebody does it again.
    directory.begin_anew(new, &alone(42)).unwrap();
    drop(directory);
    let expected = |cluster| Some(Expectation { cluster: Some(cluster), ..Expectation::default() });
    for known in [old, new] {
        let directory = DataDir::open(&path, expected(known).as_ref()).unwrap();
        let (_, restored) = Storage::open(&directory).unwrap();
        assert_eq!(restored.snapshot, alone(42).snapshot);
        assert_eq!((restored.entries.len(), restored.hard_state.commit), (0, 42));
    }
    let other = DataDir::open(&path, expected(ClusterId::new(9)).as_ref());
    assert!(matches!(other, Err(StorageError::OtherCluster { .. })));
    assert_eq!(replaced(&path), [old, new]);
}

fn on(disk: &FakeDisk) -> Home {
    home(disk.clone(), "/fake")
}

/// Looks at a node of cluster 7 that was to begin another one.
fn check(disk: &FakeDisk, context: &str) -> Home {
    let found = read_identity(disk, "/fake".as_ref()).unwrap().unwrap();
    let here = Home { identity: found, ..on(disk) };
    let opened = Storage::open_in(here.clone(), SEGMENT_BYTES);
    let (_, restored) = opened.unwrap_or_else(|error| panic!("{context}: {error}"));
    let is_old = here.identity.cluster == identity().cluster;
    let has_begun = restored.snapshot.is_some();
    assert!(!(is_old && has_begun), "{context}: old nodes could join a lone voter");
    assert_eq!(check_begun(&here, &restored).is_ok(), is_old || has_begun, "{context}");
    here
}

#[test]
fn a_new_cluster_has_begun_or_its_node_does_not_start() {
    let state = alone(41);
    for step in 1.. {
        let disk = FakeDisk::default();
        create(&on(&disk), SEGMENT_BYTES).unwrap();
        let (mut storage, _) = Storage::open_in(on(&disk), SEGMENT_BYTES).unwrap();
        storage.persist(&[vote(3, 1, 0), entries((1..=40).map(|at| entry(at, 3, 20)))]).unwrap();
        drop(storage);
        disk.fail_after(step, Failure::PowerCut);
        let done = begin_anew(&mut on(&disk), ClusterId::new(8), &state).is_ok();
        for seed in 0..6 {
            let context = format!("step {step}, seed {seed}");
            let image = disk.after_power_cut(&mut Dice(seed));
            let mut here = check(&image, &context);
            // The node begins anew once more, and the power fails again.
            image.fail_after(1 + seed, Failure::PowerCut);
            let _ = begin_anew(&mut here, ClusterId::new(9), &state);
            let image = image.after_power_cut(&mut Dice(seed));
            let mut here = check(&image, &context);
            begin_anew(&mut here, ClusterId::new(10), &state).unwrap();
            assert_eq!(check(&image, &context).identity.cluster, ClusterId::new(10));
        }
        if done {
            return;
        }
    }
}

#[test]
fn a_restoration_that_was_interrupted_can_be_done_again_and_nothing_else_begins_there() {
    let (before, state) = ([ClusterId::new(5), ClusterId::new(6)], alone(41));
    for step in 1.. {
        let disk = FakeDisk::default();
        disk.fail_after(step, Failure::PowerCut);
        let done = restore(&on(&disk), &before, &state).is_ok();
        for seed in 0..8 {
            let context = format!("step {step}, seed {seed}");
            let image = disk.after_power_cut(&mut Dice(seed));
            if read_identity(&image, "/fake".as_ref()).unwrap().is_none() {
                let has_draft = image.list().unwrap().iter().any(|name| name == "restoring.json");
                let other = create(&on(&image.after_kill()), SEGMENT_BYTES);
                let is_refused = matches!(other, Err(StorageError::Unfinished { .. }));
                assert_eq!((is_refused, other.is_ok()), (has_draft, !has_draft), "{context}");
                restore(&on(&image), &before, &state)
                    .unwrap_or_else(|error| panic!("{context}: {error}"));
            }
            let (_, restored) = Storage::open_in(on(&image), SEGMENT_BYTES).unwrap();
            assert_eq!(restored.snapshot, state.snapshot, "{context}");
        }
        if done {
            return;
        }
    }
}

#[test]
fn a_backup_is_restored_into_an_empty_directory_only() {
    let (temporary, directory) = new_data_dir();
    let file = temporary.path().join("backup");
    let state = alone(5).snapshot.unwrap();
    let (cluster, at) = (ClusterId::new(7), WallTime::from_micros(3));
    let replaces = vec![ClusterId::new(6)];
    let backup = Backup { cluster, node: name("n1"), at, state, replaces };
    backup.write(&file).unwrap();
    backup.write(&file).unwrap();
    assert_eq!(Backup::read(&file).unwrap(), backup);
    // Nothing but a file is replaced: the content goes where a link leads, or through a pipe.
    let [link, pipe] = ["link", "pipe"].map(|it| temporary.path().join(it));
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
    let whole = fs::read(&file).unwrap();
    let cut = [20, 5, 3, 0].map(|length| (&whole[..length], false));
    for (bytes, foreign) in cut.into_iter().chain([(&whole[1..], true)]) {
        fs::write(&file, bytes).unwrap();
        let error = Backup::read(&file).unwrap_err();
        assert_eq!(matches!(error, BackupError::Foreign), foreign, "{error}");
    }

    let new = Identity { cluster: ClusterId::new(8), ..identity() };
    drop(directory);
    let mut used = DataDir::open(temporary.path().join("data"), None).unwrap();
    let before = [ClusterId::new(6), cluster];
    let refused = used.restore(new.clone(), &before, &alone(6));
    assert!(matches!(refused, Err(StorageError::IdentityExists { .. })));
    let path = temporary.path().join("new");
    let mut empty = DataDir::open(&path, None).unwrap();
    assert_eq!(empty.restore(new.clone(), &before, &alone(6)).unwrap(), &new);
    assert_eq!(Storage::open(&empty).unwrap().1.snapshot, alone(6).snapshot);
    assert_eq!(replaced(&path), before);
}

#[test]
fn a_directory_says_what_was_replaced_by_the_cluster_that_its_node_is_in_and_by_no_other() {
    let before = [ClusterId::new(5), ClusterId::new(6)];
    for replaces in [&before[..], &[]] {
        let temporary = tempfile::tempdir().unwrap();
        let mut directory = DataDir::open(temporary.path(), None).unwrap();
        // Killed while it joined another one.
        let stale = r#"{"replaces": ["0000000000000009"]}"#;
        fs::write(temporary.path().join("recovered.json"), stale).unwrap();
        assert_eq!(replaced(temporary.path()), [ClusterId::new(9)]);
        directory.join(identity(), replaces, None).unwrap();
        assert_eq!(replaced(temporary.path()), replaces);
        Storage::open(&directory).unwrap();
    }
}

/// Killed while it joined as a relay. Whatever began there afterwards took itself for one, and kept no log.
#[test]
fn a_relay_that_did_not_come_into_being_leaves_no_sign_of_itself() {
    for is_restored in [false, true] {
        let temporary = tempfile::tempdir().unwrap();
        let mut directory = DataDir::open(temporary.path(), None).unwrap();
        fs::write(temporary.path().join("voters.json"), r#"["127.0.0.1:1"]"#).unwrap();
        match is_restored {
            true => directory.restore(identity(), &[], &alone(5)).unwrap(),
            false => directory.join(identity(), &[], None).unwrap(),
        };
        assert_eq!(directory.voters().unwrap(), None);
    }
}

#[test]
fn moves_are_remembered_and_a_directory_of_nobody_is_told_from_a_missing_one() {
    let (temporary, directory) = new_data_dir();
    let path = temporary.path().join("data");
    assert_eq!(moved(&path), BTreeMap::new());
    let (revision, until) = (Revision::new(7), Some(Revision::new(8)));
    let to = Move { was: "a:1".into(), now: "b:1".into(), revision, until };
    let moves = BTreeMap::from([(name("n2"), to)]);
    directory.remember_moved(&moves).unwrap();
    assert_eq!(moved(&path), moves);
    assert!(matches!(look(temporary.path()), Err(StorageError::NoIdentity { .. })));
    assert!(matches!(look(&temporary.path().join("no")), Err(StorageError::Io { .. })));
}
