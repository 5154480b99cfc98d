//! Work that is done once: for each name or time (`--once-per`), or not so soon after the last time
//! (`--at-most-every`).
//!
//! What counts is decided here, from what is [recorded](record) and what is asked, without clock or
//! I/O.

mod attempts;
mod calendar;
mod name;
mod order;
mod record;
mod taking;
mod telling;
mod wish;

use std::{cmp::Ordering, time::Duration};

use tenure_command::output::time;
use tenure_core::{Token, Value, WallTime};

pub(crate) use calendar::Zone;
pub(crate) use record::signature;
use record::{Fate, Record, Texts};
pub(crate) use taking::{
    OwnSlot, SlotError, SlotHolder, SlotState, done_before, let_others_go_first, take,
};
pub(crate) use wish::{OncePer, once_per};

/// From its start to its election an instance needs no longer, where nobody else leads.
const ELECTED: Duration = Duration::from_secs(1);
/// Cron is late or early by no more: who started so shortly before a slot came for that one.
const EARLY: Duration = Duration::from_secs(2);
/// After a night without a store, whoever comes for the next slot in turn goes first. The others leave it so
/// much time for each slot that may come before theirs.
const TURN: Duration = Duration::from_secs(1);
/// Before that, all must be back: who has waited for hours asks a quorum again only every eight seconds.
const BACK: Duration = Duration::from_secs(10);
/// For so many slots, and no more.
const TURNS: u32 = 30;
/// For so many where nothing is recorded, and the longest wait comes first.
const FIRST_TURNS: u32 = 8;
/// Lower than every slot: asking for it tells what is recorded.
pub(crate) const NOTHING: &str = "!";

/// What this process is to do once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Work {
    what: Cadence,
    /// When this process was started: it is that tick's work.
    started: WallTime,
    /// The work is to be done although it was done before.
    again: bool,
    /// How often one slot may be run.
    pub(crate) max_attempts: u16,
    /// For people, and for the command.
    pub(crate) shown: Value,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Cadence {
    /// For this name.
    Named,
    /// In the slot of time that began then. Versions that knew UTC only call it by the other name.
    Since { begun: WallTime, length: Duration, zone: Zone, former: WallTime },
    /// Not so soon after the last start.
    Apart(Duration),
}

/// What becomes of the work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The work is to be done, as soon as its beginning is recorded.
    Take(Texts),
    /// The work was done, as far as the version that recorded it knows.
    Done,
    /// The work was begun, and is not done.
    Undone,
    /// Something later was done, and this perhaps never.
    Passed,
    /// What is recorded is later than now, or of another kind, and would be for ever.
    Stuck,
}

impl Work {
    pub(crate) fn new(once: &OncePer, started: WallTime, again: bool) -> Self {
        let (what, shown) = match once {
            OncePer::Name(name) => (Cadence::Named, name.clone()),
            OncePer::Period(length, zone) => {
                let begun = zone.begin(*length, started);
                let micros = u64::try_from(length.as_micros()).unwrap_or(u64::MAX).max(1);
                let former = WallTime::from_micros(started.as_micros() / micros * micros);
                let shown = Value::new(zone.show(begun)).unwrap_or_default();
                (Cadence::Since { begun, length: *length, zone: zone.clone(), former }, shown)
            }
        };
        Self { what, started, again, max_attempts: 1, shown }
    }

    /// Not within this time of the last start.
    pub(crate) fn apart(length: Duration, started: WallTime, again: bool) -> Self {
        let shown = Value::new(time::rfc3339(started)).unwrap_or_default();
        Self { what: Cadence::Apart(length), started, again, max_attempts: 1, shown }
    }

    pub(crate) fn with_attempts(self, max_attempts: u16) -> Self {
        Self { max_attempts, ..self }
    }

    /// Whether the slot is a name that never changes, so that the job runs only once, ever.
    pub(crate) fn is_constant(&self) -> bool {
        self.what == Cadence::Named && name::is_constant(self.shown.as_str())
    }

    /// Whether the work is to be done by the tenure with this token, which belongs to `by`.
    pub(crate) fn decide(
        &self,
        recorded: Option<&str>,
        token: Token,
        now: WallTime,
        by: &str,
    ) -> Answer {
        let recorded = recorded.filter(|text| *text != NOTHING);
        let last = recorded.map(Record::read).filter(|last| !last.meaning.is_empty());
        let at = last.and_then(|last| calendar::read(last.meaning));
        let (begin, meaning) = match &self.what {
            Cadence::Named => (self.shown.to_string(), self.shown.to_string()),
            Cadence::Since { former, .. } => (time::rfc3339(*former), time::rfc3339(self.started)),
            Cadence::Apart(_) => (time::rfc3339(now), time::rfc3339(now)),
        };
        let decided = match (last, at) {
            (None, _) => None,
            (Some(last), _) if self.what == Cadence::Named => self.after_name(last, at),
            (Some(last), Some(at)) => self.after_start(last, at, now),
            // A name that no time will ever reach.
            (Some(last), None) => (*begin < *last.meaning).then_some(Answer::Stuck),
        };
        match decided {
            // Whoever asks for it once more does what was not done, or says that the record is wrong:
            // from now on it is right.
            Some(answer) if !self.again || !matches!(answer, Answer::Stuck | Answer::Undone) => {
                answer
            }
            _ => Answer::Take(Texts::new(recorded, token, (&begin, &meaning), by)),
        }
    }

    fn after_name(&self, last: Record<'_>, at: Option<WallTime>) -> Option<Answer> {
        let name = self.shown.as_str();
        match order::compare(name, last.meaning) {
            _ if name == last.meaning => Some(done(last)),
            // Before there were names, there was a time.
            Ordering::Less if at.is_some() && calendar::read(name).is_none() => Some(Answer::Stuck),
            Ordering::Less => Some(Answer::Passed),
            _ => None,
        }
    }

    /// The work was last begun then.
    fn after_start(&self, last: Record<'_>, at: WallTime, now: WallTime) -> Option<Answer> {
        match &self.what {
            Cadence::Since { length, .. } | Cadence::Apart(length) if at.since(now) > *length => {
                Some(Answer::Stuck)
            }
            Cadence::Since { begun, length, zone, former } => {
                // Versions that knew UTC only recorded when the slot began, not the start in it.
                if at < *begun && !(last.is_plain && at >= *former) {
                    return None;
                }
                let next = zone.begin(*length, at);
                let is_later = next > *begun && next.since(self.started) > EARLY.min(*length / 10);
                Some(if is_later && !last.is_plain { Answer::Passed } else { done(last) })
            }
            Cadence::Apart(length) => {
                // Who waited for a long run to end came for the work that was being done.
                let came_early = self.started.since(at) + ELECTED < *length;
                (now.since(at) < *length || came_early).then_some(Answer::Done)
            }
            Cadence::Named => None,
        }
    }

    /// How long to leave to others that may have waited for longer, for slots that come before this one.
    /// If nobody has done anything by then, it is this one's turn.
    pub(crate) fn yields(&self, recorded: Option<&str>, now: WallTime) -> Option<Duration> {
        let Cadence::Since { begun, length, zone, .. } = &self.what else { return None };
        // Nobody has waited who was elected at once.
        if self.again || now.since(self.started) < ELECTED + EARLY {
            return None;
        }
        let slots = |from: WallTime, to: WallTime| {
            let between = (to.since(from) + *length / 2).as_micros() / length.as_micros().max(1);
            u32::try_from(between).unwrap_or(u32::MAX)
        };
        let last = recorded.and_then(|text| calendar::read(Record::read(text).meaning));
        let pause = match last {
            Some(at) => match slots(zone.begin(*length, at), *begun).saturating_sub(1) {
                0 => Duration::ZERO,
                before => BACK + TURN * before.min(TURNS),
            },
            None => TURN * FIRST_TURNS.saturating_sub(slots(*begun, now)),
        };
        (!pause.is_zero()).then_some(pause)
    }
}

/// The answer when this very slot was taken before.
fn done(last: Record<'_>) -> Answer {
    match last.fate {
        Fate::Begun | Fate::Undone => Answer::Undone,
        Fate::Unknown | Fate::Done => Answer::Done,
    }
}

#[cfg(test)]
mod tests;
