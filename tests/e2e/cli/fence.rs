//! `tenure fence verify`.

use crate::support::tenure;

/// Regression: after `rsync --delete` had removed the file, a stale token passed without a word.
#[test]
fn deleted_fence_file_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("fence");
    let warns = || tenure("fence verify --token 7").arg(&path).ok().err.contains("admits any");
    assert_eq!([warns(), warns()], [true, false]);
    std::fs::remove_file(&path).unwrap();
    assert!(warns());
}
