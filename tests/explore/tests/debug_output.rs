//! States are compared by their `Debug` output, so it must show everything. Derived output does.
//! These tests find each handwritten implementation in the explored code, and check it.
#![allow(clippy::unwrap_used)] // test helpers may panic

use std::{collections::BTreeSet, fmt::Debug, fs, path::Path};

use tenure_core::{
    ClusterId, ElectionName, Incarnation, Moment, RequestId, SessionId, Token, Value,
    ledger::records::Blob, timing::Ttl,
};
use tenure_explore::fingerprint_debug;

const EXPLORED_DIRS: [&str; 5] = [
    "crates/tenure-core/src",
    "crates/tenure-protocol/src",
    "crates/tenure-replica/src",
    "tests/explore/tests/expiry_tracker",
    "tests/explore/tests/quorum",
];
/// Checked below. Each `$type` is a macro, for all names or all counters.
const LOSSLESS: [&str; 7] = [
    "blob.rs Blob",
    "identity.rs ClusterId",
    "name.rs $type",
    "name.rs Value",
    "number.rs $type",
    "time.rs Moment",
    "timing.rs Ttl",
];
/// These hide passwords or Raft's state, and no model contains them.
const NOT_IN_ANY_STATE: [&str; 4] =
    ["mod.rs Consensus", "url.rs Secret", "url.rs StoreUrl", "url.rs UrlParts"];

fn handwritten_impls(path: &Path) -> Vec<String> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flat_map(|entry| handwritten_impls(&entry.unwrap().path())).collect();
    }
    let file = path.file_name().unwrap().display();
    let source = String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned();
    let types =
        source.split("Debug for ").skip(1).filter_map(|rest| rest.split_whitespace().next());
    types.map(|name| format!("{file} {name}")).collect()
}

#[test]
fn every_handwritten_debug_impl_is_accounted_for() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut found = EXPLORED_DIRS.map(|dir| handwritten_impls(&root.join(dir))).concat();
    let mut known = [&LOSSLESS[..], &NOT_IN_ANY_STATE].concat();
    found.sort();
    known.sort_unstable();
    assert_eq!(found, known, "derive `Debug`, or list and check the type in this file");
}

/// Checks that each of the lowest `bits` bits of a number changes the fingerprint.
#[track_caller]
fn assert_lossless<T: Debug>(bits: usize, new: impl Fn(u64) -> T) {
    let numbers = (0..bits).map(|bit| 1 << bit).chain([0]);
    let fingerprints: BTreeSet<_> = numbers.map(|number| fingerprint_debug(&new(number))).collect();
    assert_eq!(fingerprints.len(), bits + 1);
}

/// Regression: a process id showed only its upper half, so all processes of a model looked alike.
#[test]
fn every_bit_changes_the_fingerprint() {
    assert_lossless(64, SessionId::lease);
    assert_lossless(64, |id| RequestId { process: Incarnation::from_random(id), number: 1 });
    assert_lossless(64, ClusterId::new);
    assert_lossless(64, Token::new);
    assert_lossless(64, Moment::from_nanos);
    assert_lossless(20, |ms| Ttl::new(std::time::Duration::from_millis(1000 + ms)).unwrap());
    assert_lossless(64, |number| Blob::from(number.to_be_bytes().to_vec()));
    assert_lossless(64, |number| ElectionName::new(format!("{number:064b}")).unwrap());
    assert_lossless(64, |number| Value::new(format!("{number:064b}")).unwrap());
}
