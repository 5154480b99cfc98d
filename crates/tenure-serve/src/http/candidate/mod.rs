//! A client that contends, from its request to its release.

pub(crate) mod admission;
pub(crate) mod registry;
pub(crate) mod request;
pub(crate) mod run_recorder;
pub(crate) mod run_result;
pub(crate) mod start;
pub(crate) mod task;
