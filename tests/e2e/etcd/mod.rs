//! The etcd API of the nodes.

mod clients;
mod dev;
mod elections;
mod faults;
mod linearizability;
mod members;
mod probes;
mod responses;
pub(crate) mod security;
