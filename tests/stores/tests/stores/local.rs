//! The stores that need no server: `file://` and `mem://`.

use std::time::Duration;

use tenure_testkit::suite::{Group, StoreConfig, check_conformance};

use crate::store;

conformance_tests!(file_store_conforms);

async fn file_store_conforms(group: Group) {
    let dir = tempfile::tempdir().expect("a directory");
    let url = format!("file://{}", dir.path().display());
    let ttl = Duration::from_millis(2000);
    let store = StoreConfig { expires: false, ..store(url, ttl) };
    check_conformance(&store, group).await;
}

#[tokio::test]
async fn memory_store_conforms() {
    let store = store("mem://conforms".into(), Duration::from_secs(2));
    check_conformance(&store, Group::Electors).await;
}
