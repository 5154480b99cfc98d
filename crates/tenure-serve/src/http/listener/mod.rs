//! Binds the addresses, accepts connections, and limits them.

mod connection;
mod connection_limit;
mod server;
mod standalone;

pub use server::{BindError, BoundServer, ListenConfig, ShutdownHandle};
pub use standalone::StandalonePage;
