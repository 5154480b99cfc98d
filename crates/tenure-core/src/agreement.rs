//! Agreement on one value among the processes that share some work: the count of a service's partitions,
//! or the version of a crontab.
//!
//! With two values in use at once, one piece of work could be done twice. For example, work in partition 1 of 4
//! may belong to partition 5 of 8. So the value has an election, whose leader publishes it. All participants
//! that were started with that value contend, so it survives the loss of any one. A participant with a
//! different value waits until all of them have left.

use core::time::Duration;

use crate::{Moment, Value};

/// One participant's view of the value.
#[derive(Debug)]
pub struct Agreement {
    own_value: Value,
    takeover_delay: Duration,
    published: Published,
    /// This participant is active. A brief vacancy of the election does not change that.
    has_joined: bool,
}

/// The last observed state of the election.
#[derive(Debug, PartialEq, Eq)]
enum Published {
    Unknown,
    /// Vacant. A participant that has not joined may publish its value from this moment on.
    Vacant(Moment),
    Ours,
    Conflicting(Value),
}

impl Agreement {
    /// Creates the initial state. If another value was in effect, its participants have
    /// `takeover_delay` to publish it again before this one publishes its own.
    #[must_use]
    pub fn new(own_value: Value, takeover_delay: Duration) -> Self {
        Self { own_value, takeover_delay, published: Published::Unknown, has_joined: false }
    }

    /// Records the published value, if any. Returns true if it is a newly seen conflicting value,
    /// so that this participant must wait.
    pub fn observe(&mut self, value: Option<&Value>, now: Moment) -> bool {
        let published = match value {
            Some(value) if *value == self.own_value => Published::Ours,
            Some(value) => Published::Conflicting(value.clone()),
            None => match &self.published {
                Published::Vacant(publish_at) => Published::Vacant(*publish_at),
                Published::Conflicting(_) => Published::Vacant(now + self.takeover_delay),
                Published::Unknown | Published::Ours => Published::Vacant(now),
            },
        };
        match published {
            Published::Ours => self.has_joined = true,
            Published::Conflicting(_) => self.has_joined = false,
            Published::Unknown | Published::Vacant(_) => {}
        }
        let is_new_conflict =
            matches!(published, Published::Conflicting(_)) && published != self.published;
        self.published = published;
        is_new_conflict
    }

    /// Whether this participant is active: its value is in effect.
    #[must_use]
    pub fn is_joined(&self) -> bool {
        self.has_joined
    }

    pub(crate) fn is_published(&self) -> bool {
        self.published == Published::Ours
    }

    /// Whether a different value is in effect. If so, nothing may be led or contended for.
    #[must_use]
    pub fn is_foreign(&self) -> bool {
        matches!(self.published, Published::Conflicting(_))
    }

    /// Whether to contend for the election. `no_seats_taken` means that no participant holds
    /// a seat, the election through which it announces its presence.
    #[must_use]
    pub fn contends(&self, no_seats_taken: bool, now: Moment) -> bool {
        match self.published {
            Published::Ours => true,
            Published::Vacant(publish_at) => {
                self.has_joined || (no_seats_taken && now >= publish_at)
            }
            Published::Unknown | Published::Conflicting(_) => false,
        }
    }

    /// When [`Agreement::contends`] must be checked again, if nothing else happens.
    #[must_use]
    pub fn next_deadline(&self, now: Moment) -> Option<Moment> {
        match self.published {
            Published::Vacant(publish_at) if !self.has_joined && publish_at > now => {
                Some(publish_at)
            }
            _ => None,
        }
    }

    /// The value that this participant publishes when it leads the election.
    #[must_use]
    pub fn value(&self) -> &Value {
        &self.own_value
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partitions::count_value;

    const TAKEOVER_DELAY: Duration = Duration::from_secs(1);

    fn at(seconds: u64) -> Moment {
        Moment::from_nanos(seconds * 1_000_000_000)
    }

    #[test]
    fn first_participant_publishes_the_count() {
        let mut first = Agreement::new(count_value(4), TAKEOVER_DELAY);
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
        let mut latecomer = Agreement::new(count_value(8), TAKEOVER_DELAY);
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
        let mut count = Agreement::new(count_value(4), TAKEOVER_DELAY);
        count.observe(Some(&count_value(4)), at(1));
        assert!(count.observe(Some(&count_value(5)), at(2)));
        assert!(!count.is_joined() && !count.contends(true, at(2)));
        assert!(count.observe(Some(&Value::new("by hand").expect("a value")), at(3)));
    }
}
