//! Checks that the store names each leader by its own id and value, so that followers find it.

use std::fs;

use super::replicas::Replicas;

/// Checks what the clients of each agent have read while they led. Returns the number of readings.
///
/// Releases up to 0.1.10 let a late request rename a leader, so their replica does not count.
pub(super) fn check(replicas: &Replicas) -> usize {
    let mut count = 0;
    for replica in replicas.under_test() {
        let log = fs::read_to_string(replicas.dir.join(format!("{replica}.identities")));
        for line in log.unwrap_or_default().split_inclusive('\n').filter(|it| it.ends_with('\n')) {
            let (own, stored) = line.trim_end().split_once(" is stored as ").unwrap();
            assert_eq!(own, stored, "the store names another leader");
            count += 1;
        }
    }
    count
}
