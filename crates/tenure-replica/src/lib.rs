//! One quorum replica as a sans-I/O state machine.
//!
//! [`Replica::handle`] takes one [`Input`] and the current time; [`Replica::poll`] returns
//! [`Output`]s until there are none. The caller (the shell) owns the sockets, disk and clocks and
//! drives the state machine.
//!
//! **Invariant:** this crate uses no clock, randomness, socket, file or async runtime: time and
//! seeds are arguments, effects are values. The same seed and inputs produce byte-identical outputs.
//! The `raft` library does draw a random election timeout, which we overwrite with a seeded one.
//!
//! This is an inner crate of Tenure. Only what the `tenure` crate re-exports is stable.
// Without the `replica` feature, the remaining modules are only partly used.
#![cfg_attr(not(feature = "replica"), allow(dead_code))]

#[cfg(feature = "replica")]
mod adaptive_timeout;
mod codec;
#[cfg(feature = "replica")]
mod contact;
#[cfg(feature = "replica")]
mod dead;
#[cfg(feature = "replica")]
mod disk_latency;
#[cfg(feature = "replica")]
mod frame;
#[cfg(feature = "replica")]
mod leader_contact;
#[cfg(feature = "replica")]
mod lease_timers;
#[cfg(feature = "replica")]
mod log;
#[cfg(feature = "replica")]
mod mesh;
mod proposal;
#[cfg(feature = "replica")]
mod raft;
#[cfg(feature = "replica")]
mod read_index;
#[cfg(feature = "replica")]
mod recovery;
#[cfg(feature = "replica")]
mod replica;
#[cfg(feature = "replica")]
mod requests;
#[cfg(feature = "replica")]
mod spread;
mod status;
mod stop_reason;
#[cfg(feature = "replica")]
mod takeover;
#[cfg(feature = "replica")]
mod transfer;

pub use codec::{DEFAULT_BUFFER_CAPACITY, DecodeError, decode, decode_bare, encode, encode_into};
#[cfg(feature = "replica")]
pub use frame::{Checkpoint, ForwardedWrite, NodeInfo, PeerBody, PeerFrame};
// For the exhaustive exploration.
#[cfg(feature = "replica")]
pub use lease_timers::LeaseTimers;
#[cfg(feature = "replica")]
pub use log::{
    Entry, EntryKind, HardState, MAX_INDEX_OR_TERM, Membership, Persist, Restored, Snapshot,
};
#[cfg(feature = "replica")]
pub use mesh::ReachabilityTable;
pub use proposal::{MemberProposal, MemberRequest, Proposal, WriteRequest};
#[cfg(feature = "replica")]
pub use raft::RaftMessage;
#[cfg(feature = "replica")]
pub use recovery::{RecoveredState, RecoveryError};
#[cfg(feature = "replica")]
pub use replica::{
    Config, FounderStatus, Input, Now, Output, PendingSnapshot, Replica, ReplicaRequest,
    ReplicaResponse, StartError,
};
pub use status::{
    JOIN_COMMAND, KEEP_ADDRESS_ADVICE, LogPosition, PeerStatus, REJOIN_ADVICE, RaftRole, SLOW_DISK,
    SnapshotProgress, Status, divergence_message,
};
pub use stop_reason::StopReason;
#[cfg(feature = "replica")]
pub use transfer::{DecodedSnapshot, SnapshotAck, SnapshotChunk, SnapshotTransfer};
