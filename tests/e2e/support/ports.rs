//! Loopback addresses for the processes that tests start.

use tenure_testkit::servers::free_port;

/// Returns an address that stays reserved for this test, also while its node is down.
pub(crate) fn free_address() -> String {
    format!("127.0.0.1:{}", free_port().unwrap())
}
