//! The ticks of a job that never ran. For the time between two leaders, see `downtime`.

use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

use crate::WallTime;

/// Maximum number of gaps that a job keeps. Older ones stay in the total.
const MAX_GAPS: usize = 8;

/// Consecutive ticks that were missed. A gap is not a run, and does not affect the job's health.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Gap {
    /// The first missed tick.
    pub first: WallTime,
    /// The last missed tick.
    pub last: WallTime,
    /// The tick after that.
    pub until: WallTime,
    /// The number of missed ticks.
    pub count: u64,
}

/// A job's latest gaps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Gaps {
    /// Oldest first.
    pub(super) latest: Vec<Gap>,
    /// The number of missed ticks, including those of gaps that were dropped.
    pub(super) total: u64,
}

impl Gaps {
    /// Adds a gap, and merges it with its neighbours. Several hosts may report the same gap, which
    /// counts once.
    pub(super) fn record(&mut self, gap: Gap) {
        let index = self.latest.partition_point(|known| known.last < gap.first);
        let is_known = self.latest.get(index).is_some_and(|known| known.first <= gap.last);
        // A gap older than all in a full list may have been counted and dropped already.
        let may_be_dropped = index == 0 && self.latest.len() == MAX_GAPS;
        if is_known || may_be_dropped {
            return;
        }
        self.total = self.total.saturating_add(gap.count);
        self.latest.insert(index, gap);
        self.latest.dedup_by(|later, earlier| {
            let is_adjacent = earlier.until == later.first;
            if is_adjacent {
                *earlier = Gap {
                    first: earlier.first,
                    count: earlier.count.saturating_add(later.count),
                    ..*later
                };
            }
            is_adjacent
        });
        self.latest.drain(..self.latest.len().saturating_sub(MAX_GAPS));
    }
}
