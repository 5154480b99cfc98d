//! Into how many partitions a family is divided: one number at a time.
//!
//! What belongs to partition 1 of 4 may belong to partition 5 of 8. Two numbers at work at once
//! would give one piece of work two leaders, each rightfully elected, and leave what lies beyond
//! the smaller number to nobody. So the number is an election of its own, and its leader's value
//! says it. All participants that were started with that number contend for it, so that it stays
//! when one of them goes. A participant with another number waits until the last of them has gone.

use alloc::format;
use core::time::Duration;

use crate::{Moment, Value};

/// One participant's view of the number.
#[derive(Debug)]
pub struct Division {
    own: Value,
    pause: Duration,
    known: CountLeader,
    /// This participant takes part; a moment without any leader of the number does not change that.
    joined: bool,
}

/// The leader of the number, as far as it is known.
#[derive(Debug, PartialEq, Eq)]
enum CountLeader {
    Nothing,
    /// Nobody. A participant that has not joined may say its number from this moment on.
    Nobody(Moment),
    Ours,
    Others(Value),
}

impl Division {
    /// Nothing is known yet. Where another number was in force, its participants have `pause` to
    /// say it again before this one says its own.
    #[must_use]
    pub fn new(partitions: u32, pause: Duration) -> Self {
        Self { own: number(partitions), pause, known: CountLeader::Nothing, joined: false }
    }

    /// What the leader of the number says, if there is one. True when this participant has to wait
    /// and was not told so before.
    pub fn told(&mut self, says: Option<&Value>, now: Moment) -> bool {
        let known = match says {
            Some(says) if *says == self.own => CountLeader::Ours,
            Some(says) => CountLeader::Others(says.clone()),
            None => match &self.known {
                CountLeader::Nobody(from) => CountLeader::Nobody(*from),
                CountLeader::Others(_) => CountLeader::Nobody(now + self.pause),
                CountLeader::Nothing | CountLeader::Ours => CountLeader::Nobody(now),
            },
        };
        match known {
            CountLeader::Ours => self.joined = true,
            CountLeader::Others(_) => self.joined = false,
            CountLeader::Nothing | CountLeader::Nobody(_) => {}
        }
        let is_news = matches!(known, CountLeader::Others(_)) && known != self.known;
        self.known = known;
        is_news
    }

    /// Whether this participant takes part: its number is in force.
    #[must_use]
    pub fn is_joined(&self) -> bool {
        self.joined
    }

    /// Whether another number is in force: nothing may be led or contended for.
    #[must_use]
    pub fn is_foreign(&self) -> bool {
        matches!(self.known, CountLeader::Others(_))
    }

    /// Whether to contend for the number. `empty`: no seat of the family is taken.
    #[must_use]
    pub fn contends(&self, empty: bool, now: Moment) -> bool {
        match self.known {
            CountLeader::Ours => true,
            CountLeader::Nobody(from) => self.joined || (empty && now >= from),
            CountLeader::Nothing | CountLeader::Others(_) => false,
        }
    }

    /// When [`Division::contends`] is to be asked again, if nothing else happens.
    #[must_use]
    pub fn next_deadline(&self, now: Moment) -> Option<Moment> {
        match self.known {
            CountLeader::Nobody(from) if !self.joined && from > now => Some(from),
            _ => None,
        }
    }

    /// What this participant says when it leads the number.
    #[must_use]
    pub fn value(&self) -> &Value {
        &self.own
    }
}

fn number(partitions: u32) -> Value {
    // A few digits.
    Value::new(format!("{partitions}")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Duration = Duration::from_secs(1);

    fn at(seconds: u64) -> Moment {
        Moment::from_nanos(seconds * 1_000_000_000)
    }

    #[test]
    fn the_first_one_says_the_number_and_others_of_it_join() {
        let mut first = Division::new(4, PAUSE);
        assert!(!first.contends(true, at(1)), "nothing is known");
        assert!(!first.told(None, at(1)) && first.contends(true, at(1)));
        assert!(!first.contends(false, at(1)), "somebody sits, and will say it");
        assert!(!first.told(Some(&number(4)), at(2)) && first.is_joined());
        // The leader of the number has gone: the others go on, and say it themselves.
        assert!(!first.told(None, at(3)));
        assert!(first.is_joined() && first.contends(false, at(3)));
    }

    #[test]
    fn who_comes_with_another_number_waits_and_is_told_once() {
        let mut late = Division::new(8, PAUSE);
        assert!(late.told(Some(&number(4)), at(1)) && late.is_foreign());
        assert!(
            !late.told(Some(&number(4)), at(2)),
            "another leader of the same number is no news"
        );
        assert!(!late.contends(true, at(2)) && late.next_deadline(at(2)).is_none());
        // The others have a moment to name a successor.
        late.told(None, at(3));
        assert!(!late.contends(true, at(3)));
        assert_eq!(late.next_deadline(at(3)), Some(at(4)));
        late.told(None, at(4));
        assert!(late.contends(true, at(4)) && !late.contends(false, at(4)));
        assert!(!late.told(Some(&number(8)), at(5)) && late.is_joined());
    }

    #[test]
    fn who_finds_another_number_in_force_takes_part_no_more() {
        let mut division = Division::new(4, PAUSE);
        division.told(Some(&number(4)), at(1));
        assert!(division.told(Some(&number(5)), at(2)));
        assert!(!division.is_joined() && !division.contends(true, at(2)));
        assert!(division.told(Some(&Value::new("by hand").expect("a value")), at(3)));
    }
}
