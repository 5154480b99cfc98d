//! The HTTP port, the dashboard and the fence proxy.

mod basics;
mod candidates;
mod clients;
mod dashboard;
mod fence_proxy;
mod load;
mod monitoring;
mod openapi;
mod protocol;
pub(crate) mod runs;
