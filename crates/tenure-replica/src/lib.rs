//! One quorum replica as a machine without input or output of its own.
//!
//! [`Replica::handle`] takes one [`Input`] and the time; [`Replica::poll`] gives [`Output`]s
//! until there are none. A shell owns sockets, disk and clocks and feeds the machine.
//!
//! **Invariant:** no clock, no randomness, no socket, no file and no async runtime in this
//! crate's tree: moments and seeds are arguments, effects are values. The same seed and the
//! same inputs give the same outputs to the byte.
// Without the replica, only a part of the remaining modules is used.
#![cfg_attr(not(feature = "replica"), allow(dead_code))]

#[cfg(feature = "replica")]
mod adaptive_timeout;
#[cfg(feature = "replica")]
mod clocks;
mod codec;
#[cfg(feature = "replica")]
mod contact;
#[cfg(feature = "replica")]
mod dead;
#[cfg(feature = "replica")]
mod frame;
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
mod silence;
#[cfg(feature = "replica")]
mod spread;
mod status;
#[cfg(feature = "replica")]
mod takeover;
#[cfg(feature = "replica")]
mod transfer;

pub use codec::{DecodeError, USUAL_BYTES, decode, decode_bare, encode, encode_into};
#[cfg(feature = "replica")]
pub use frame::{Checkpoint, NamedWish, PeerBody, PeerFrame, Presence};
#[cfg(feature = "replica")]
pub use log::{Entry, EntryKind, HardState, Membership, Persist, Restored, Snapshot};
#[cfg(feature = "replica")]
pub use mesh::Rows;
pub use proposal::{MemberWish, Proposal, Wish};
#[cfg(feature = "replica")]
pub use raft::RaftMessage;
#[cfg(feature = "replica")]
pub use recovery::{Remains, RemainsError};
#[cfg(feature = "replica")]
pub use replica::{Answer, Ask, Config, Draft, Founder, Input, Now, Output, Replica, StartError};
pub use status::{PeerStatus, Position, Progress, RaftRole, Status, removed};
#[cfg(feature = "replica")]
pub use transfer::{Opened, Parcel, Piece, Received};
