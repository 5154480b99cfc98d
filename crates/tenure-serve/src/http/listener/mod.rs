//! Accepts connections, and limits them.

pub(crate) mod connection;
pub(crate) mod connection_limit;
pub(crate) mod server;
pub(crate) mod standalone;
