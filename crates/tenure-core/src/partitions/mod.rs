//! Spreads the numbered elections of one family, its partitions, evenly over the participants.
//!
//! There is no coordinator. Each participant holds a *seat*: a separate election whose value is the
//! participant's capacity, with its [`EligibleSet`] if it may lead only some partitions. Seats show
//! who is present, and partitions show who leads what. From both, every participant computes the
//! same [`plan`], contends for the partitions assigned to it and hands over the others. Temporarily
//! inconsistent views affect balance, never safety: each partition is an election with a lease and
//! a token.
//!
//! **Invariant:** nothing here decides who leads. It only decides who contends, and when a leader
//! hands over.

mod eligible;
mod failures;
mod membership;
mod partition;
mod plan;
mod seating;
mod sharing;

use alloc::{
    format,
    string::{String, ToString},
};
use core::time::Duration;

pub use eligible::EligibleSet;
pub use membership::{Claim, Membership};
pub use plan::{Capacity, plan};
pub use sharing::{Action, PartitionBalancer};

use crate::{ElectionName, NameError, Value};

/// Maximum number of seated participants. Further ones wait for a seat.
pub const MAX_SEATS: u32 = 128;
/// Maximum number of partitions per family.
pub const MAX_PARTITIONS: u32 = 4096;

/// How often in a row an eligibility check must pass after a relapse, before its instance displaces
/// a leader. Otherwise a flapping check would keep stopping healthy work.
pub const PROBATION_CHECKS: u32 = 15;

/// The delay before failed work or a refused claim is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The election of a partition: `orders/7`.
///
/// # Errors
/// If the resulting name is too long or invalid.
pub fn partition_name(family: &str, number: u32) -> Result<ElectionName, NameError> {
    ElectionName::new(format!("{family}/{number}"))
}

/// The election of a seat: `orders/seat/3`.
///
/// # Errors
/// If the resulting name is too long or invalid.
pub fn seat_name(family: &str, number: u32) -> Result<ElectionName, NameError> {
    ElectionName::new(format!("{family}/seat/{number}"))
}

/// The election whose value is the partition count: `orders/count`.
///
/// # Errors
/// If the resulting name is too long or invalid.
pub fn count_name(family: &str) -> Result<ElectionName, NameError> {
    ElectionName::new(format!("{family}/count"))
}

/// The value with which the leader of [`count_name`] publishes the count.
pub(crate) fn count_value(partitions: u32) -> Value {
    // Always valid: only digits.
    Value::new(partitions.to_string()).unwrap_or_default()
}

/// The initial number of seats.
#[must_use]
pub fn seats(partitions: u32) -> u32 {
    partitions.min(MAX_SEATS)
}

impl Capacity {
    /// Encodes the capacity as a seat's value: `weight=2 max=10`.
    #[must_use]
    pub fn to_value(self) -> Value {
        let text = match self.max {
            Some(max) => format!("weight={} max={max}", self.weight),
            None => format!("weight={}", self.weight),
        };
        // Always valid: the text is short and printable.
        Value::new(text).unwrap_or_default()
    }

    /// Parses a seat's value. Fields that are missing, or in a later version's format, get their
    /// defaults.
    #[must_use]
    pub fn from_value(value: &Value) -> Self {
        let field = |name: &str| {
            let mut words = value.as_str().split(' ');
            words.find_map(|word| word.strip_prefix(name)).map(ToString::to_string)
        };
        let number = |text: Option<String>| text.and_then(|text| text.parse::<u32>().ok());
        let weight = number(field("weight=")).and_then(|weight| u16::try_from(weight).ok());
        Self { weight: weight.unwrap_or(1), max: number(field("max=")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_round_trips_through_a_value() {
        for capacity in [
            Capacity::default(),
            Capacity { weight: 0, max: None },
            Capacity { weight: 7, max: Some(12) },
        ] {
            assert_eq!(Capacity::from_value(&capacity.to_value()), capacity);
        }
        let unknown = Value::new("weight=many colour=red").expect("a value");
        assert_eq!(Capacity::from_value(&unknown), Capacity::default());
    }

    #[test]
    fn names_are_numbered() {
        assert_eq!(partition_name("orders", 7).expect("a name").as_str(), "orders/7");
        assert_eq!(seat_name("orders", 0).expect("a name").as_str(), "orders/seat/0");
        assert_eq!(count_name("orders").expect("a name").as_str(), "orders/count");
        assert!(partition_name("", 7).is_ok(), "callers reject an empty family name");
    }
}
