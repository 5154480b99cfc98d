//! The subset of the etcd v3 API needed for elections, locks and small settings: gRPC and JSON on
//! one port.
//!
//! etcd keys map to ledger records, etcd leases to sessions, and named etcd elections to ordinary
//! elections. Every call reaches the node through the normal client.
//!
//! **Invariant:** this module makes no leadership decisions and keeps no leadership state that
//! another node's port would need, so clients can switch nodes freely.

mod by_key;
mod call;
mod caller;
mod campaign_lock;
mod candidacy;
mod cluster;
mod connection;
mod election;
mod encoding;
mod health;
mod hub;
mod keys;
mod kv;
mod lease;
mod listener;
mod monitoring;
mod port;
mod reader;
mod route;
mod status;
mod stream;
mod users;
mod watch;
mod watch_update;

use tenure_etcd_api::{self as messages, json};

pub use cluster::withdraw;
pub use listener::{EtcdConfig, open};
pub use reader::{EtcdEntry, EtcdSource, read_all};
pub use users::Users;
