//! Monotonic counters: tokens and revisions.

use core::fmt;
use serde::{Deserialize, Deserializer, Serialize, de::Error};

/// No cluster ever reaches this value, and the room above it is too large to ever overflow.
const MAX_STORED_COUNTER: u64 = 3 << 62;

/// Reads a counter of a snapshot. Rejects one that could wrap around, which would make tokens fall.
pub(crate) fn bounded_counter<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let counter = u64::deserialize(deserializer)?;
    if counter > MAX_STORED_COUNTER {
        return Err(D::Error::custom(format_args!("the counter {counter} is out of range")));
    }
    Ok(counter)
}

/// Like [`bounded_counter`].
pub(crate) fn bounded_revision<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Revision, D::Error> {
    bounded_counter(deserializer).map(Revision)
}

macro_rules! counter {
    ($(#[$doc:meta])* $type:ident) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        #[serde(transparent)]
        pub struct $type(u64);

        impl $type {
            /// Wraps a number issued by a store.
            #[must_use]
            pub const fn new(number: u64) -> Self {
                Self(number)
            }

            /// The raw number.
            #[must_use]
            pub const fn get(self) -> u64 {
                self.0
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({})", stringify!($type), self.0)
            }
        }
    };
}

counter!(
    /// Fencing token: strictly increases over all grants of a store. A resource that has seen a
    /// token refuses every lower one. Only a store makes tokens; a client never does.
    Token
);
counter!(
    /// Number of the last applied change. A token is the revision of its grant.
    Revision
);

impl Revision {
    pub(crate) fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl From<Revision> for Token {
    fn from(revision: Revision) -> Self {
        Self(revision.0)
    }
}

/// For databases with signed integers. No store issues a token that does not fit.
impl TryFrom<Token> for i64 {
    type Error = core::num::TryFromIntError;
    fn try_from(token: Token) -> Result<Self, Self::Error> {
        Self::try_from(token.0)
    }
}
