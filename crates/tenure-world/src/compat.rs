//! Deprecated aliases for public names of release 0.1.2 that were renamed.
#![allow(deprecated, missing_docs)]

pub(crate) mod root {
    #[doc(hidden)]
    #[deprecated = "renamed to `Rng`"]
    pub use crate::Rng as Chance;
}
