//! The port's access to the elections, which a Tenure quorum or an external store holds.
//!
//! All reads share one connection, the [`StoreReader`]. A candidate needs an `Elector` of the library
//! instead, which holds a session and renews it. [`Store`] provides both.

mod connect;
mod elector_pool;
pub(super) mod jobs;
mod leads;
mod listing;
mod overview;
mod quorum_leader;
mod reader;

pub(super) use connect::Store;
pub use connect::StoreAccess;
pub(super) use elector_pool::ElectorClaim;
pub use leads::Leads;
pub(super) use reader::{STORE_TIMEOUT, StoreClient, StoreReader};
