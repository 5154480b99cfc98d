//! Operations of a store that keeps every name, and whose connections serve many candidates.

use alloc::{string::String, vec::Vec};
use core::time::Duration;

use super::StoreFuture;
use crate::ElectionName;

/// What PostgreSQL and Redis offer for a large application.
pub trait Upkeep: Send + Sync {
    /// Succeeds if the store responds. Fails at once if it cannot be reached.
    fn ping(&self) -> StoreFuture<'_, ()>;

    /// Counts the elections, and may stop at `limit`.
    fn count_names(&self, limit: usize) -> StoreFuture<'_, usize>;

    /// Lists the elections with this prefix. If there are more than `limit`, it need only list those
    /// that are held, and the seats and counts of partitions.
    fn survey(&self, prefix: String, limit: usize) -> StoreFuture<'_, Survey>;

    /// The first `limit` names with this prefix that sort after `after`.
    fn names_after(
        &self,
        prefix: String,
        after: Option<ElectionName>,
        limit: usize,
    ) -> StoreFuture<'_, Vec<ElectionName>>;

    /// Removes one page of the vacant names with this prefix that were last acquired `age` ago or
    /// earlier. It keeps those with a standby, pause, slot or record, and partitions. Later tokens
    /// exceed all removed ones. The first `cursor` is `None`.
    ///
    /// `age` must be at least [`Sweep::MIN_AGE`].
    fn sweep(
        &self,
        prefix: String,
        age: Duration,
        cursor: Option<String>,
    ) -> StoreFuture<'_, Sweep>;
}

/// The result of [`Upkeep::survey`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Survey {
    /// The listed elections, in any order.
    pub names: Vec<ElectionName>,
    /// The number of all elections with the prefix.
    pub total: usize,
}

/// The result of [`Upkeep::sweep`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sweep {
    /// The number of names that were removed.
    pub removed: usize,
    /// Where the next page begins, if there is one.
    pub cursor: Option<String>,
}

impl Sweep {
    /// Releases up to 0.1.9 take the token of an unknown name from the store's clock, and so does an
    /// acquisition that is under way. That time must be later than every removed token.
    pub const MIN_AGE: Duration = Duration::from_secs(3600);
}
