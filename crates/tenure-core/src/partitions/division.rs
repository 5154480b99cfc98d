//! Agreement on a family's partition count.
//!
//! Work in partition 1 of 4 may belong to partition 5 of 8. With two counts in use at once, one
//! piece of work could have two validly elected leaders, and partitions beyond the smaller count
//! might have none. So the count is a separate election, and its leader publishes it as its value.
//! All participants started with that count contend for it, so it survives the loss of any one. A
//! participant with a different count waits until all of them have left.

use alloc::format;
use core::time::Duration;

use crate::{Moment, Value};

/// One participant's view of the partition count.
#[derive(Debug)]
pub struct PartitionCount {
    own: Value,
    takeover_delay: Duration,
    known: CountLeader,
    /// This participant is active. A brief vacancy of the count election does not change that.
    joined: bool,
}

/// The last observed state of the count election.
#[derive(Debug, PartialEq, Eq)]
enum CountLeader {
    Unknown,
    /// Vacant. A participant that has not joined may publish its count from this moment on.
    Vacant(Moment),
    Ours,
    Others(Value),
}

impl PartitionCount {
    /// Creates the initial state. If another count was in effect, its participants have
    /// `takeover_delay` to publish it again before this one publishes its own.
    #[must_use]
    pub fn new(partitions: u32, takeover_delay: Duration) -> Self {
        Self {
            own: count_value(partitions),
            takeover_delay,
            known: CountLeader::Unknown,
            joined: false,
        }
    }

    /// Records the published count, if any. Returns true if it is a newly seen conflicting count,
    /// so that this participant must wait.
    pub fn observe(&mut self, value: Option<&Value>, now: Moment) -> bool {
        let known = match value {
            Some(value) if *value == self.own => CountLeader::Ours,
            Some(value) => CountLeader::Others(value.clone()),
            None => match &self.known {
                CountLeader::Vacant(from) => CountLeader::Vacant(*from),
                CountLeader::Others(_) => CountLeader::Vacant(now + self.takeover_delay),
                CountLeader::Unknown | CountLeader::Ours => CountLeader::Vacant(now),
            },
        };
        match known {
            CountLeader::Ours => self.joined = true,
            CountLeader::Others(_) => self.joined = false,
            CountLeader::Unknown | CountLeader::Vacant(_) => {}
        }
        let is_new_conflict = matches!(known, CountLeader::Others(_)) && known != self.known;
        self.known = known;
        is_new_conflict
    }

    /// Whether this participant is active: its count is in effect.
    #[must_use]
    pub fn is_joined(&self) -> bool {
        self.joined
    }

    /// Whether a different count is in effect. If so, nothing may be led or contended for.
    #[must_use]
    pub fn is_foreign(&self) -> bool {
        matches!(self.known, CountLeader::Others(_))
    }

    /// Whether to contend for the count election. `empty` means that no seat is taken.
    #[must_use]
    pub fn contends(&self, empty: bool, now: Moment) -> bool {
        match self.known {
            CountLeader::Ours => true,
            CountLeader::Vacant(from) => self.joined || (empty && now >= from),
            CountLeader::Unknown | CountLeader::Others(_) => false,
        }
    }

    /// When [`PartitionCount::contends`] must be checked again, if nothing else happens.
    #[must_use]
    pub fn next_deadline(&self, now: Moment) -> Option<Moment> {
        match self.known {
            CountLeader::Vacant(from) if !self.joined && from > now => Some(from),
            _ => None,
        }
    }

    /// The value that this participant publishes when it leads the count election.
    #[must_use]
    pub fn value(&self) -> &Value {
        &self.own
    }
}

fn count_value(partitions: u32) -> Value {
    // Always valid: only digits.
    Value::new(format!("{partitions}")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TAKEOVER_DELAY: Duration = Duration::from_secs(1);

    fn at(seconds: u64) -> Moment {
        Moment::from_nanos(seconds * 1_000_000_000)
    }

    #[test]
    fn first_participant_publishes_the_count() {
        let mut first = PartitionCount::new(4, TAKEOVER_DELAY);
        assert!(!first.contends(true, at(1)), "nothing is known");
        assert!(!first.observe(None, at(1)) && first.contends(true, at(1)));
        assert!(!first.contends(false, at(1)), "a seated participant will publish it");
        assert!(!first.observe(Some(&count_value(4)), at(2)) && first.is_joined());
        // The count's leader has left. The others stay active and publish it themselves.
        assert!(!first.observe(None, at(3)));
        assert!(first.is_joined() && first.contends(false, at(3)));
    }

    #[test]
    fn participant_with_another_count_waits_and_is_notified_once() {
        let mut late = PartitionCount::new(8, TAKEOVER_DELAY);
        assert!(late.observe(Some(&count_value(4)), at(1)) && late.is_foreign());
        assert!(
            !late.observe(Some(&count_value(4)), at(2)),
            "a new leader with the same count is not reported"
        );
        assert!(!late.contends(true, at(2)) && late.next_deadline(at(2)).is_none());
        // The others get time to elect a successor.
        late.observe(None, at(3));
        assert!(!late.contends(true, at(3)));
        assert_eq!(late.next_deadline(at(3)), Some(at(4)));
        late.observe(None, at(4));
        assert!(late.contends(true, at(4)) && !late.contends(false, at(4)));
        assert!(!late.observe(Some(&count_value(8)), at(5)) && late.is_joined());
    }

    #[test]
    fn participant_leaves_when_another_count_is_published() {
        let mut division = PartitionCount::new(4, TAKEOVER_DELAY);
        division.observe(Some(&count_value(4)), at(1));
        assert!(division.observe(Some(&count_value(5)), at(2)));
        assert!(!division.is_joined() && !division.contends(true, at(2)));
        assert!(division.observe(Some(&Value::new("by hand").expect("a value")), at(3)));
    }
}
