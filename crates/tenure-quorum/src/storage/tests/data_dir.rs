//! Ownership of a data directory, and the errors when it is unusable.

use std::{collections::BTreeMap, fs, os::unix::fs::PermissionsExt};

use tenure_core::ClusterId;
use tenure_replica::Restored;

use super::{entries, entry, name, new_data_dir, node, vote};
use crate::storage::{
    DataDir, ExpectedIdentity, Identity, Storage, StorageError, is_in_use, load_founders,
};

#[test]
fn a_new_directory_is_private_and_keeps_its_identity() {
    let temp_dir = tempfile::tempdir().unwrap();
    let path = temp_dir.path().join("a/b/data");
    let mut directory = DataDir::open(&path, None).unwrap();
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
    assert_eq!(directory.identity(), None);
    assert!(matches!(Storage::open(&directory), Err(StorageError::NoIdentity { .. })));
    let cluster = ClusterId::new(u64::MAX);
    let created = directory.create_identity(cluster, node(3), name("n3"), 11).unwrap().clone();
    let second = directory.create_identity(cluster, node(3), name("n3"), 11);
    assert!(matches!(second, Err(StorageError::IdentityExists { .. })));
    drop(directory);
    let expected = ExpectedIdentity { cluster: Some(cluster), node: None, name: Some(name("n3")) };
    let directory = DataDir::open(&path, Some(&expected)).unwrap();
    assert_eq!(directory.identity(), Some(&created));
    assert_eq!((created.cluster, created.node, created.name), (cluster, node(3), name("n3")));
}

#[test]
fn recreated_directory_has_a_new_id() {
    let (temp_dir, directory) = new_data_dir();
    assert_eq!(directory.identity().unwrap().directory, 11);
    drop(directory);
    let path = temp_dir.path().join("data");
    fs::remove_dir_all(&path).unwrap();
    let mut directory = DataDir::open(&path, None).unwrap();
    assert_eq!(directory.identity(), None);
    directory.create_identity(ClusterId::new(7), node(1), name("n1"), 12).unwrap();
    drop(directory);
    let directory = DataDir::open(&path, None).unwrap();
    assert_eq!(directory.identity().unwrap().directory, 12);
    assert_eq!(Storage::open(&directory).unwrap().1, Restored::default());
}

#[test]
fn the_directory_of_another_node_or_cluster_is_refused_with_both_names() {
    let (temp_dir, directory) = new_data_dir();
    drop(directory);
    let path = temp_dir.path().join("data");
    let cluster =
        ExpectedIdentity { cluster: Some(ClusterId::new(8)), ..ExpectedIdentity::default() };
    let error = DataDir::open(&path, Some(&cluster)).unwrap_err().to_string();
    assert!(error.contains("0000000000000007") && error.contains("0000000000000008"), "{error}");
    let other = ExpectedIdentity { name: Some(name("n2")), ..ExpectedIdentity::default() };
    let error = DataDir::open(&path, Some(&other)).unwrap_err().to_string();
    assert!(error.contains("starts as n2") && error.contains("--id n1"), "{error}");
    let other = ExpectedIdentity { node: Some(node(2)), ..ExpectedIdentity::default() };
    let error = DataDir::open(&path, Some(&other)).unwrap_err().to_string();
    assert!(error.contains("n1 (id 2)"), "{error}");
}

#[test]
fn lock_is_held_and_reports_the_pid_until_storage_is_dropped() {
    let (temp_dir, directory) = new_data_dir();
    let (storage, _) = Storage::open(&directory).unwrap();
    drop(directory);
    let path = temp_dir.path().join("data");
    let error = DataDir::open(&path, None).unwrap_err();
    let StorageError::Locked { pid, .. } = error else { panic!("{error}") };
    assert_eq!(pid, Some(std::process::id()));
    assert!(is_in_use(&path));
    drop(storage);
    assert!(!is_in_use(&path) && !is_in_use(&path.join("none")));
    DataDir::open(&path, None).unwrap();
}

#[test]
fn corrupt_identity_file_is_rejected() {
    let (temp_dir, directory) = new_data_dir();
    let identity = directory.identity().unwrap().clone();
    drop(directory);
    let path = temp_dir.path().join("data");
    let file = path.join("identity.json");
    let original = fs::read(&file).unwrap();
    for offset in 0..original.len() {
        let mut flipped = original.clone();
        flipped[offset] ^= 1 << (offset % 7);
        fs::write(&file, flipped).unwrap();
        let error = match DataDir::open(&path, None) {
            Err(error) => error,
            // White space, or an `a` that became an `A`.
            Ok(same) => {
                assert_eq!(same.identity(), Some(&identity), "byte {offset}");
                continue;
            }
        };
        let is_rejected = matches!(
            error,
            StorageError::IdentityUnreadable { .. } | StorageError::NewerFormat { .. }
        );
        assert!(is_rejected, "byte {offset}: {error}");
    }
    fs::write(&file, r#"{"format": 99, "unheard": "of"}"#).unwrap();
    let error = DataDir::open(&path, None).unwrap_err().to_string();
    assert!(error.contains("has format 99") && error.contains("reads up to 10"), "{error}");
}

#[test]
fn a_log_without_its_identity_is_not_overwritten() {
    let (temp_dir, directory) = new_data_dir();
    let (mut storage, _) = Storage::open(&directory).unwrap();
    storage.persist(&[entries([entry(1, 1, 10)]), vote(1, 1, 0)]).unwrap();
    drop((storage, directory));
    let path = temp_dir.path().join("data");
    fs::remove_file(path.join("identity.json")).unwrap();
    let mut directory = DataDir::open(&path, None).unwrap();
    let error = directory.create_identity(ClusterId::new(7), node(1), name("n1"), 11).unwrap_err();
    assert!(matches!(error, StorageError::IdentityMissing { .. }), "{error}");
}

/// Regression: the log and identity were removed, but not `founders.json`. A new node in the
/// directory assumed that it had contacted the founders, and voted without asking them.
#[test]
fn founders_file_of_a_previous_node_is_ignored() {
    let (temp_dir, directory) = new_data_dir();
    let path = temp_dir.path().join("data");
    let identity = directory.identity().unwrap().clone();
    let (storage, _) = Storage::open(&directory).unwrap();
    let founder_ids = BTreeMap::from([(node(1), 11), (node(2), 12)]);
    storage.metadata_writer().write_founders(&founder_ids).unwrap();
    assert_eq!(load_founders(&path, &identity), Some(founder_ids));
    assert_eq!(load_founders(&path, &Identity { directory: 13, ..identity }), None);
}

#[test]
fn parent_directories_can_be_created_concurrently() {
    for _ in 0..50 {
        let temp_dir = tempfile::tempdir().unwrap();
        let start = std::sync::Barrier::new(4);
        std::thread::scope(|scope| {
            for name in ["a", "b", "c", "d"] {
                let path = temp_dir.path().join("state/tenure/nodes").join(name);
                let start = &start;
                scope.spawn(move || {
                    start.wait();
                    DataDir::open(path, None).unwrap();
                });
            }
        });
    }
}

#[test]
fn non_directory_path_is_rejected() {
    let temp_dir = tempfile::tempdir().unwrap();
    let file = temp_dir.path().join("file");
    fs::write(&file, "x").unwrap();
    for path in [file.clone(), file.join("below")] {
        let error = DataDir::open(path, None).unwrap_err();
        assert!(matches!(error, StorageError::NotADirectory { .. }), "{error}");
    }
}

#[test]
fn inaccessible_directory_error_explains_the_fix() {
    let temp_dir = tempfile::tempdir().unwrap();
    let path = temp_dir.path().join("data");
    // Not even root can write there.
    let error = DataDir::open("/proc/1/tenure", None).unwrap_err().to_string();
    assert!(error.contains("cannot create /proc/1/tenure"), "{error}");
    if rustix::process::geteuid().is_root() {
        eprintln!("SKIPPED: root may write everywhere, so missing permissions are not tested");
        return;
    }
    fs::create_dir(&path).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o500)).unwrap();
    let error = DataDir::open(&path, None).unwrap_err().to_string();
    assert!(error.contains("read and write access"), "{error}");
}

#[test]
fn identity_file_records_the_highest_format() {
    use tenure_core::ledger::Versions;
    use tenure_replica::Entry;

    let (temp_dir, directory) = new_data_dir();
    let path = temp_dir.path().join("data");
    let format = || {
        let text = fs::read_to_string(path.join("identity.json")).unwrap();
        serde_json::from_str::<serde_json::Value>(&text).unwrap()["format"].as_u64()
    };
    let of_version = |index, version| Entry { data: vec![version, 0], ..entry(index, 1, 1) };
    let snapshot = tenure_replica::Persist {
        snapshot: Some(super::snapshot(1, 1, 0)),
        ..tenure_replica::Persist::default()
    };
    let (mut storage, _) = Storage::open(&directory).unwrap();
    storage.persist(&[snapshot, entries([of_version(2, 1)])]).unwrap();
    assert_eq!(format(), Some(1));
    let latest = u8::try_from(Versions::SUPPORTED.max).unwrap();
    storage.persist(&[entries([of_version(3, latest)])]).unwrap();
    assert_eq!(format(), Some(u64::from(latest)));
    drop((storage, directory));
    assert_eq!(DataDir::open(&path, None).unwrap().identity().unwrap().directory, 11);
}
