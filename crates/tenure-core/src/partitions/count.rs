//! Agreement on the partition count of a family, a set of numbered elections.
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
    own_count: Value,
    takeover_delay: Duration,
    leader: CountLeader,
    /// This participant is active. A brief vacancy of the count election does not change that.
    has_joined: bool,
}

/// The last observed state of the count election.
#[derive(Debug, PartialEq, Eq)]
enum CountLeader {
    Unknown,
    /// Vacant. A participant that has not joined may publish its count from this moment on.
    Vacant(Moment),
    Ours,
    Conflicting(Value),
}

impl PartitionCount {
    /// Creates the initial state. If another count was in effect, its participants have
    /// `takeover_delay` to publish it again before this one publishes its own.
    #[must_use]
    pub fn new(partitions: u32, takeover_delay: Duration) -> Self {
        Self {
            own_count: count_value(partitions),
            takeover_delay,
            leader: CountLeader::Unknown,
            has_joined: false,
        }
    }

    /// Records the published count, if any. Returns true if it is a newly seen conflicting count,
    /// so that this participant must wait.
    pub fn observe(&mut self, value: Option<&Value>, now: Moment) -> bool {
        let leader = match value {
            Some(value) if *value == self.own_count => CountLeader::Ours,
            Some(value) => CountLeader::Conflicting(value.clone()),
            None => match &self.leader {
                CountLeader::Vacant(publish_at) => CountLeader::Vacant(*publish_at),
                CountLeader::Conflicting(_) => CountLeader::Vacant(now + self.takeover_delay),
                CountLeader::Unknown | CountLeader::Ours => CountLeader::Vacant(now),
            },
        };
        match leader {
            CountLeader::Ours => self.has_joined = true,
            CountLeader::Conflicting(_) => self.has_joined = false,
            CountLeader::Unknown | CountLeader::Vacant(_) => {}
        }
        let is_new_conflict =
            matches!(leader, CountLeader::Conflicting(_)) && leader != self.leader;
        self.leader = leader;
        is_new_conflict
    }

    /// Whether this participant is active: its count is in effect.
    #[must_use]
    pub fn is_joined(&self) -> bool {
        self.has_joined
    }

    pub(super) fn is_published(&self) -> bool {
        self.leader == CountLeader::Ours
    }

    /// Whether a different count is in effect. If so, nothing may be led or contended for.
    #[must_use]
    pub fn is_foreign(&self) -> bool {
        matches!(self.leader, CountLeader::Conflicting(_))
    }

    /// Whether to contend for the count election. `no_seats_taken` means that no participant holds
    /// a seat, the election through which it announces its presence.
    #[must_use]
    pub fn contends(&self, no_seats_taken: bool, now: Moment) -> bool {
        match self.leader {
            CountLeader::Ours => true,
            CountLeader::Vacant(publish_at) => {
                self.has_joined || (no_seats_taken && now >= publish_at)
            }
            CountLeader::Unknown | CountLeader::Conflicting(_) => false,
        }
    }

    /// When [`PartitionCount::contends`] must be checked again, if nothing else happens.
    #[must_use]
    pub fn next_deadline(&self, now: Moment) -> Option<Moment> {
        match self.leader {
            CountLeader::Vacant(publish_at) if !self.has_joined && publish_at > now => {
                Some(publish_at)
            }
            _ => None,
        }
    }

    /// The value that this participant publishes when it leads the count election.
    #[must_use]
    pub fn value(&self) -> &Value {
        &self.own_count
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
        let mut latecomer = PartitionCount::new(8, TAKEOVER_DELAY);
        assert!(latecomer.observe(Some(&count_value(4)), at(1)) && latecomer.is_foreign());
        assert!(
            !latecomer.observe(Some(&count_value(4)), at(2)),
            "a new leader with the same count is not reported"
        );
        assert!(!latecomer.contends(true, at(2)) && latecomer.next_deadline(at(2)).is_none());
        // The others get time to elect a successor.
        latecomer.observe(None, at(3));
        assert!(!latecomer.contends(true, at(3)));
        assert_eq!(latecomer.next_deadline(at(3)), Some(at(4)));
        latecomer.observe(None, at(4));
        assert!(latecomer.contends(true, at(4)) && !latecomer.contends(false, at(4)));
        assert!(!latecomer.observe(Some(&count_value(8)), at(5)) && latecomer.is_joined());
    }

    #[test]
    fn participant_leaves_when_another_count_is_published() {
        let mut count = PartitionCount::new(4, TAKEOVER_DELAY);
        count.observe(Some(&count_value(4)), at(1));
        assert!(count.observe(Some(&count_value(5)), at(2)));
        assert!(!count.is_joined() && !count.contends(true, at(2)));
        assert!(count.observe(Some(&Value::new("by hand").expect("a value")), at(3)));
    }
}
