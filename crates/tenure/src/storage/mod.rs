//! The store layer: connects to a store, and reads and writes everything in it but leases.
//!
//! Its functions run on the lease worker's runtime, but know nothing of that worker or of the
//! public handles.

mod connect;
pub(crate) mod controls;
#[cfg_attr(not(has = "linux"), path = "no_file.rs")]
mod file;
mod handle;
mod mem;
pub(crate) mod reports;
pub(crate) mod runs;
pub(crate) mod services;
pub(crate) mod views;

pub use connect::pin_store;
pub(crate) use connect::{ConnectedStore, StoreOpener, connect};
pub(crate) use file::Locks;
pub(crate) use handle::StoreHandle;
pub(crate) use mem::{IdleProbe, MemStoreHandle, MemWorker};
