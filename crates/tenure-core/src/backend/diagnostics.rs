//! What a store can say about its own setup, for `tenure doctor` and the warnings at a start.

use alloc::{boxed::Box, string::String, vec::Vec};
use core::future::ready;

use super::StoreFuture;

/// Checks that no election depends on. A store implements those that apply to it.
pub trait Diagnostics: Send + Sync {
    /// How many more processes can connect, if the store has a limit that it knows.
    fn free_connections(&self) -> StoreFuture<'_, Option<usize>> {
        Box::pin(ready(Ok(None)))
    }

    /// Problems in the store's setup that do not prevent elections, each as a finding and its remedy.
    fn setup_warnings(&self) -> &[(String, String)] {
        &[]
    }

    /// The addresses that do not respond, among the servers whose majority names the primary.
    fn unreachable_servers(&self) -> StoreFuture<'_, Vec<String>> {
        Box::pin(ready(Ok(Vec::new())))
    }
}
