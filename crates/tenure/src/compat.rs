//! Aliases for released names that were renamed: see `internals/compatibility.md`.

pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::{
        Observation as Sighting, Observations as Sightings, Precedence as Standing,
        SlotOutcome as Taken,
    };
}

pub(crate) mod store {
    #[doc(hidden)]
    pub use crate::store::{
        AcquireRequest as Bid, ElectionState as Holding, HeldLease as Hold, StoreFuture as Answer,
    };
}

pub(crate) mod fence {
    #[doc(hidden)]
    pub use crate::fence::MarkStorage as Mark;
}

#[cfg(has = "client")]
pub(crate) mod quorum {
    #[doc(hidden)]
    pub use crate::quorum::DeliveryStatus as Fate;
}

#[cfg(has = "linux")]
#[doc(hidden)]
impl crate::fence::FileGate {
    #[must_use]
    pub fn patience(self, timeout: core::time::Duration) -> Self {
        self.lock_timeout(timeout)
    }
}
