//! Explores two processes and a quorum, built from the shipped `Contender`, `ClientConnection`,
//! `Voter`, `ClientRegistry`, `Ledger` and `LeaseTimers`. Only Raft is replaced: see [`quorum`].
//!
//! The timers are private, and the voter takes a `Replica`, which cannot be cloned. So their source
//! files are compiled into this crate, with their unit tests. There the name `tenure_replica`
//! refers to this crate, which supplies the `Replica`.

extern crate self as tenure_replica;
extern crate tenure_replica as shipped_replica;

mod cluster;
mod exhaustive;
mod process;
mod quorum;
mod scenario;

#[allow(dead_code)]
#[path = "../../../../crates/tenure-replica/src/lease_timers.rs"]
mod lease_timers;

#[allow(dead_code, unreachable_pub)]
#[path = "../../../../crates/tenure-protocol/src/server"]
mod server {
    mod authorization;
    mod backlog;
    pub(crate) mod client_registry;
    mod subscriptions;
    pub(crate) mod voter;
    mod voter_addresses;

    const MAX_ELECTIONS_PER_FRAME: usize = 1024;
}

use quorum::Replica;
use shipped_replica::{Input, MemberRequest, Now, ReplicaRequest, ReplicaResponse, WriteRequest};
use tenure_protocol::wire;
