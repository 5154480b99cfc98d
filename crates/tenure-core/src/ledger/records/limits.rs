//! Size limits of records.

use alloc::string::String;
use serde::{Deserialize, Serialize};

use super::{MAX_TRANSACTION_IO_BYTES, RecordRefusal};

/// Size limits of records. Operators can change them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Limits {
    /// Maximum size of one value, in bytes.
    pub value: u64,
    /// Maximum total size of all records, including keys, in bytes.
    pub together: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self { value: 64 << 10, together: 64 << 20 }
    }
}

impl Limits {
    /// The highest allowed limits: a value must fit into a transaction, and all records into each
    /// node's memory and snapshots.
    pub const MAX: Self =
        Self { value: MAX_TRANSACTION_IO_BYTES as u64 - (64 << 10), together: 512 << 20 };

    pub(in crate::ledger) fn check(self) -> Result<(), RecordRefusal> {
        let checks = [
            ("a limit for one value", self.value, Self::MAX.value),
            ("a limit for all records", self.together, Self::MAX.together),
        ];
        match checks.into_iter().find(|(_, length, max)| length > max) {
            Some((what, length, max)) => {
                Err(RecordRefusal::TooLong { what: String::from(what), length, max })
            }
            None => Ok(()),
        }
    }
}
