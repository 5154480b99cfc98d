//! The ways in which the adapter treats one kind of store differently from another.

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Policy {
    /// The store cannot reserve an election for a successor, so the old leader lets others go first.
    pub(super) defers_after_handover: bool,
    /// The store has no queue, so a waiting candidate announces itself and polls: see `standby.rs`.
    pub(super) has_standbys: bool,
    /// Requests can overtake each other on their way to the store. So a grant that arrives late is
    /// renewed before it counts, and one that answers an earlier candidate's request is withdrawn.
    pub(super) confirms_grants: bool,
    /// An election's revision rises only through a tenure, and follows the store's clock.
    pub(super) has_clock_revisions: bool,
}

impl Policy {
    /// For PostgreSQL and Redis, the stores with [`Controls`](super::super::Controls).
    pub(super) fn with_controls(self) -> Self {
        Self { has_standbys: true, confirms_grants: true, has_clock_revisions: true, ..self }
    }
}
