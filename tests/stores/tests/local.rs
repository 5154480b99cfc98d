//! The stores that need no server: `file://` and `mem://`.

use std::{path::Path, time::Duration};

use tenure_testkit::suite::{StoreConfig, check_conformance};

const CANDIDATE: &str = env!("CARGO_BIN_EXE_testkit-candidate");

#[tokio::test]
async fn file_store_conforms() {
    let dir = tempfile::tempdir().expect("a directory");
    let url = format!("file://{}", dir.path().display());
    let ttl = Duration::from_millis(2000);
    let store = StoreConfig { url, ttl, expires: false, shared: true };
    check_conformance(&store, Path::new(CANDIDATE)).await;
}

#[tokio::test]
async fn memory_store_conforms() {
    let url = String::from("mem://conforms");
    let ttl = Duration::from_millis(2000);
    let store = StoreConfig { url, ttl, expires: true, shared: false };
    check_conformance(&store, Path::new(CANDIDATE)).await;
}
