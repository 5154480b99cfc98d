//! Proof of death requires Linux. On other systems, a dead holder's lease has to expire.

use std::io;

use tenure_core::{ElectionName, Incarnation, backend::HeldLease};

/// A stub that watches nothing.
#[derive(Debug)]
pub(super) struct HolderDeathWatcher;

impl HolderDeathWatcher {
    pub(super) fn new(_own_process: Incarnation) -> Self {
        Self
    }

    pub(super) fn listen(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn watch_holder(&mut self, _hold: HeldLease) -> Option<HeldLease> {
        None
    }

    pub(super) fn forget(&mut self, _election: &ElectionName) {}

    pub(super) async fn next_death(&mut self) -> Vec<HeldLease> {
        core::future::pending().await
    }
}
