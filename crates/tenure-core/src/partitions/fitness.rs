//! Whether a participant that cannot do its work leaves it to others.
//!
//! The plan knows how much a participant takes, and not whether it can. One whose work fails would
//! keep its share for ever: nobody else contends for it. So such a participant *stands aside*: it
//! gives its seat up for a while, as if it had been stopped, which participants of every version
//! understand.
//!
//! It does so only when that is likely to help: nothing works here, and at least half of what others
//! have goes on. Both must have lasted, because others may notice later than this participant that
//! something is away which all of them need.

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::{Moment, Token};

/// What lasts for so long is no accident, neither that something fails nor that it goes on.
pub(super) const LASTING: Duration = Duration::from_secs(30);
/// How long a participant stands aside.
pub(super) const ASIDE: Duration = Duration::from_secs(600);
/// Pause between two looks at what does not change.
const LOOK: Duration = Duration::from_secs(5);

/// How the work goes, here and elsewhere, as far as one participant can see.
#[derive(Debug, Default)]
pub(super) struct Fitness {
    /// The tenure of each partition, if there is one, and since when that is known.
    tenures: BTreeMap<u32, (Option<Token>, Moment)>,
    /// Since when this participant contends for a partition, or leads it.
    tried: BTreeMap<u32, Moment>,
    /// Of what fails here again and again: the first failure, and when it is tried again after the
    /// last one.
    failures: BTreeMap<u32, (Moment, Moment)>,
    /// Until when it stands aside, or did the last time.
    until: Option<Moment>,
    /// Since when no work is known to go on while it does.
    idle: Option<Moment>,
}

impl Fitness {
    /// A partition has this tenure, or none.
    pub(super) fn shown(&mut self, partition: u32, tenure: Option<Token>, now: Moment) {
        let known = self.tenures.entry(partition).or_insert((tenure, now));
        if known.0 != tenure {
            *known = (tenure, now);
        }
    }

    /// Nobody can say at present who leads a partition.
    pub(super) fn unseen(&mut self, partition: u32) {
        self.tenures.remove(&partition);
    }

    /// This participant contends for a partition from now on.
    pub(super) fn tried(&mut self, partition: u32, now: Moment) {
        self.tried.insert(partition, now);
    }

    /// The work on a partition has failed, and is tried again at `retry`.
    pub(super) fn failed(&mut self, partition: u32, retry: Moment, now: Moment) {
        self.tried.remove(&partition);
        let (first, tried) = self.failures.entry(partition).or_insert((now, now));
        if now.since(*tried) >= LASTING {
            // The work has gone well in between, so this failure counts as the first.
            *first = now;
        }
        *tried = retry;
    }

    /// The work on a partition has ended well, or went to another participant.
    pub(super) fn ended(&mut self, partition: u32) {
        self.tried.remove(&partition);
        self.failures.remove(&partition);
    }

    /// Whether this participant is at fault: whatever it has fails, and most of the rest goes on.
    /// `partitions` says of each whether this participant has it.
    pub(super) fn is_at_fault(
        &self,
        partitions: impl Iterator<Item = (u32, bool)>,
        now: Moment,
    ) -> bool {
        let (mut others, mut go_on, mut waits) = (0_u32, 0_u32, false);
        for (partition, is_own) in partitions {
            if !is_own {
                others += 1;
                go_on += u32::from(self.goes_on(partition, now));
            } else if self.fails(partition, now) {
                waits |= self.vacant(partition).is_some();
            } else {
                return false;
            }
        }
        // While it leads everything, the failures may be over.
        waits && go_on > 0 && go_on * 2 >= others
    }

    /// Whether a partition has been led for long without a change.
    fn goes_on(&self, partition: u32, now: Moment) -> bool {
        let tenure = self.tenures.get(&partition);
        tenure.is_some_and(|(tenure, since)| tenure.is_some() && now.since(*since) >= LASTING)
    }

    /// Whether a partition that this participant has fails again and again, or nobody leads it.
    fn fails(&self, partition: u32, now: Moment) -> bool {
        let lasting = |since: Moment| now.since(since) >= LASTING;
        // Back a moment ago, it learns from the first failure that nothing has changed.
        let is_back = self.until.is_some_and(|until| !lasting(until));
        let again = self.failures.get(&partition);
        again.is_some_and(|(first, tried)| !lasting(*tried) && (is_back || lasting(*first)))
            || self.in_vain(partition).is_some_and(lasting)
    }

    /// Since when nobody leads a partition although this participant is there for it.
    fn in_vain(&self, partition: u32) -> Option<Moment> {
        Some(self.vacant(partition)?.max(*self.tried.get(&partition)?))
    }

    /// Since when nobody leads a partition, if that is known.
    fn vacant(&self, partition: u32) -> Option<Moment> {
        let tenure = self.tenures.get(&partition);
        tenure.filter(|(tenure, _)| tenure.is_none()).map(|(_, since)| *since)
    }

    /// This participant stands aside from now on.
    pub(super) fn stand_aside(&mut self, now: Moment) {
        self.until = Some(now + ASIDE);
        self.idle = None;
        self.failures.clear();
    }

    /// Whether the work of those who took its share has failed, too, or cannot be seen.
    pub(super) fn is_missed(&mut self, now: Moment) -> bool {
        if self.tenures.keys().any(|partition| self.goes_on(*partition, now)) {
            self.idle = None;
            return false;
        }
        now.since(*self.idle.get_or_insert(now)) >= LASTING
    }

    /// Until when it stands aside, if it does.
    pub(super) fn aside(&self, now: Moment) -> Option<Moment> {
        self.until.filter(|until| *until > now)
    }

    /// This participant is needed before its time aside is over.
    pub(super) fn come_back(&mut self, now: Moment) {
        self.until = Some(now);
    }

    /// When to look again, although nothing happens: this participant may be needed again, or contend
    /// in vain for something. `own` is what it has.
    pub(super) fn next_deadline(
        &self,
        mut own: impl Iterator<Item = u32>,
        now: Moment,
    ) -> Option<Moment> {
        let waits = own.any(|partition| self.in_vain(partition).is_some());
        let looks = waits || self.aside(now).is_some();
        looks.then(|| now + LOOK)
    }
}
