//! Helpers for the tests of every crate. Unlike the testkit, they depend on no part of Tenure.

pub mod ports;
pub mod safety;

use std::{panic::Location, time::Duration};

pub use self::ports::{free_address, free_port, free_ports};

/// Long enough for a stalled machine: only a failing test waits this long.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Awaits `future`.
///
/// # Panics
/// After a minute, with the location of the call.
#[track_caller]
pub fn with_timeout<T>(future: impl Future<Output = T>) -> impl Future<Output = T> {
    let caller = Location::caller();
    async move {
        let result = tokio::time::timeout(TIMEOUT, future).await;
        result.unwrap_or_else(|_| panic!("timed out after {TIMEOUT:?} at {caller}"))
    }
}
