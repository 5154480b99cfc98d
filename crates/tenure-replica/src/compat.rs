//! Aliases for released names that were renamed: see `internals/compatibility.md`.
#![allow(deprecated, missing_docs)]

pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::DEFAULT_BUFFER_CAPACITY as USUAL_BYTES;
    #[cfg(feature = "replica")]
    #[doc(hidden)]
    #[deprecated = "renamed to `DecodedSnapshot`"]
    pub type Opened = crate::DecodedSnapshot;
    #[cfg(feature = "replica")]
    #[doc(hidden)]
    #[deprecated = "renamed to `ForwardedWrite`"]
    pub type NamedWish = crate::ForwardedWrite;
    #[cfg(feature = "replica")]
    #[doc(hidden)]
    pub use crate::FounderStatus as Founder;
    #[doc(hidden)]
    #[deprecated = "renamed to `LogPosition`"]
    pub type Position = crate::LogPosition;
    #[doc(hidden)]
    pub use crate::MemberRequest as MemberWish;
    #[cfg(feature = "replica")]
    #[doc(hidden)]
    #[deprecated = "renamed to `NodeInfo`"]
    pub type Presence = crate::NodeInfo;
    #[cfg(feature = "replica")]
    #[doc(hidden)]
    #[deprecated = "renamed to `PendingSnapshot`"]
    pub type Draft = crate::PendingSnapshot;
    #[cfg(feature = "replica")]
    #[doc(hidden)]
    pub use crate::ReachabilityTable as Rows;
    #[cfg(feature = "replica")]
    #[doc(hidden)]
    #[deprecated = "renamed to `RecoveredState`"]
    pub type Remains = crate::RecoveredState;
    #[cfg(feature = "replica")]
    #[doc(hidden)]
    pub use crate::RecoveryError as RemainsError;
    #[cfg(feature = "replica")]
    #[doc(hidden)]
    pub use crate::ReplicaRequest as Ask;
    #[cfg(feature = "replica")]
    #[doc(hidden)]
    pub use crate::ReplicaResponse as Answer;
    #[cfg(feature = "replica")]
    #[doc(hidden)]
    #[deprecated = "renamed to `SnapshotAck`"]
    pub type Received = crate::SnapshotAck;
    #[cfg(feature = "replica")]
    #[doc(hidden)]
    #[deprecated = "renamed to `SnapshotChunk`"]
    pub type Piece = crate::SnapshotChunk;
    #[doc(hidden)]
    #[deprecated = "renamed to `SnapshotProgress`"]
    pub type Progress = crate::SnapshotProgress;
    #[cfg(feature = "replica")]
    #[doc(hidden)]
    #[deprecated = "renamed to `SnapshotTransfer`"]
    pub type Parcel = crate::SnapshotTransfer;
    #[doc(hidden)]
    pub use crate::WriteRequest as Wish;
    #[doc(hidden)]
    pub use crate::removal_message as removed;
}

#[cfg(feature = "replica")]
#[doc(hidden)]
impl crate::RecoveredState {
    #[deprecated = "renamed to `force_new_cluster`"]
    pub fn begin_anew(
        self,
        id: tenure_core::NodeId,
        node: tenure_core::ledger::Member,
        above: tenure_core::Revision,
        at: tenure_core::WallTime,
    ) -> crate::Persist {
        self.force_new_cluster(id, node, above, at)
    }

    #[deprecated = "renamed to `safe_revision`"]
    pub fn beyond_all(&self, at: tenure_core::WallTime) -> tenure_core::Revision {
        self.safe_revision(at)
    }

    #[deprecated = "renamed to `from_snapshot`"]
    pub fn of_snapshot(snapshot: crate::Snapshot) -> Result<Self, crate::RecoveryError> {
        Self::from_snapshot(snapshot)
    }
}

#[cfg(feature = "replica")]
#[doc(hidden)]
impl crate::Replica {
    #[deprecated = "renamed to `unavailable_reason`"]
    pub fn why_unknown(&self, now: tenure_core::Moment) -> String {
        self.unavailable_reason(now)
    }
}

#[cfg(feature = "replica")]
#[doc(hidden)]
impl crate::Replica {
    #[deprecated = "renamed to `has_unapplied_entries`"]
    pub fn has_to_apply(&self) -> bool {
        self.has_unapplied_entries()
    }
}
