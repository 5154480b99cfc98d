//! What a line gives the keeper.

use tenure_core::backend::News;
#[cfg(has = "client")]
use tenure_core::{ElectionName, candidate::Seen};

/// What comes from a store.
#[derive(Debug)]
pub(super) enum Input {
    /// As any store puts it.
    News(News),
    /// How contests stand, many at once: only a quorum says so.
    #[cfg(has = "client")]
    Contests(Vec<(ElectionName, Seen)>),
}

impl Input {
    /// Whether the input says how elections stand, and nothing about a lease.
    pub(super) fn is_about_elections(&self) -> bool {
        match self {
            Self::News(news) => matches!(news, News::Seen(_)),
            #[cfg(has = "client")]
            Self::Contests(_) => true,
        }
    }
}
