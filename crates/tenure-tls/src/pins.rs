//! Keeps a process at the store where it started.
//!
//! A URL may leave its store to files that change, such as a kubeconfig. A process that followed
//! them for each new candidate would hold one election in two stores. So whatever is looked up to
//! locate a store goes through [`pin`], and the first result stays. Credentials do not.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

fn lock() -> MutexGuard<'static, BTreeMap<String, String>> {
    static PINS: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());
    PINS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the first value that this process has pinned under the key.
pub fn pin(key: &str, value: &str) -> String {
    lock().entry(key.to_owned()).or_insert_with(|| value.to_owned()).clone()
}

/// The value under the key, if one is pinned.
#[must_use]
pub fn get(key: &str) -> Option<String> {
    lock().get(key).cloned()
}

/// All pins, for a child process. They may contain a password.
#[must_use]
pub fn all() -> BTreeMap<String, String> {
    lock().clone()
}
