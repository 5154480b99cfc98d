//! The settings of a client.

use std::time::Duration;

use tenure_core::{ClusterId, Incarnation};

use crate::tls::Credentials;

/// How a client behaves.
#[derive(Debug, Clone)]
pub struct ClientOptions {
    /// Only nodes with this cluster id or founding id will do. None: the cluster of the node that answers first,
    /// and none other from then on.
    pub cluster: Option<ClusterId>,
    /// Time for each question, and for the first connection. Default 5 s.
    pub timeout: Duration,
    /// A node that says nothing for this long, although it was asked, is given up; after this
    /// long without a node, watches are told. At least a few round trips. Default 1 s. When one
    /// after the other does, each is allowed twice as long, up to eight times, unless a leader's
    /// renewal waits.
    pub silence: Duration,
    /// Time for one attempt to connect. Default 1 s.
    pub attempt: Duration,
    /// Whether a node on this machine may hold this process's pidfd and take its death for
    /// proof; goes over to the unix socket of such a node. Default true.
    pub local_proof: bool,
    /// Speaks for this start of a process. Default: one number for the whole process. Another
    /// one is for tests, and for a process that stands for several.
    pub process: Option<Incarnation>,
    /// In which order endpoints are tried: another one for each number, those on this machine
    /// first. Default: as given.
    pub preference: Option<u64>,
    /// With them, connections over TCP are encrypted, and both ends show a certificate. Default
    /// none.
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
