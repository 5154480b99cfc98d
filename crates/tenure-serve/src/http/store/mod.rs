//! Reads the quorum or store, and connects electors.

pub(crate) mod elector_pool;
pub(crate) mod leads;
pub(crate) mod overview;
pub(crate) mod quorum_leader;
pub(crate) mod reader;
