//! Aliases for released names that were renamed: see `internals/compatibility.md`.
#![allow(deprecated, missing_docs)]

use tenure_core::Moment;

use crate::Clock;

pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::Rng as Chance;
    #[doc(hidden)]
    pub use crate::mix64 as mixed;
}

#[doc(hidden)]
impl Clock {
    #[deprecated = "renamed to `with_reading`"]
    pub fn showing(self, now: u64, moment: Moment) -> Self {
        self.with_reading(now, moment)
    }

    #[deprecated = "renamed to `true_time_of`"]
    pub fn when(self, moment: Moment) -> u64 {
        self.true_time_of(moment)
    }
}
