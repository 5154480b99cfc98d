//! The settings of a client.

use std::time::Duration;

use tenure_core::{ClusterId, Incarnation};

use crate::tls::Credentials;

/// Client settings.
#[derive(Debug, Clone)]
pub struct ClientOptions {
    /// Accept only nodes with this cluster id or founding id. With `None`, the client pins the
    /// cluster of the first node that responds.
    pub cluster: Option<ClusterId>,
    /// Timeout for each request and for the first connection. Default 5 s.
    pub timeout: Duration,
    /// Idle timeout. The client leaves a node that sends nothing for this long despite a ping, and
    /// notifies watches after this long without a node. Should be at least a few round trips.
    /// Default 1 s. It doubles for each consecutive idle node, up to eight times the base value,
    /// unless a leader's renewal is pending.
    pub silence: Duration,
    /// Timeout for one connection attempt. Default 1 s.
    pub attempt: Duration,
    /// Whether a local node may hold this process's pidfd to prove its death. If so, the client
    /// switches to that node's unix socket. Default true.
    pub local_proof: bool,
    /// The process incarnation to represent. Default: one per process. Override it in tests, or if
    /// one process acts for several.
    pub process: Option<Incarnation>,
    /// Seed for shuffling the endpoints; local ones come first. Default: the given order.
    pub preference: Option<u64>,
    /// Enables mutual TLS on TCP connections. Default none.
    pub credentials: Option<Credentials>,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            cluster: None,
            timeout: Duration::from_secs(5),
            silence: Duration::from_secs(1),
            attempt: Duration::from_secs(1),
            local_proof: true,
            process: None,
            preference: None,
            credentials: None,
        }
    }
}
