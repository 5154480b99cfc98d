//! The slot that an instance was started for, and how it compares with the recorded one.

use alloc::{borrow::ToOwned, format, string::String};
use core::{cmp::Ordering, time::Duration};

use super::{
    Calendar, Schedule,
    calendar::{self, utc_rfc3339},
    order,
    record::SlotRecord,
};
use crate::{ElectionName, Value, WallTime};

/// Maximum time from startup to election when there is no other leader.
const MAX_ELECTION_DELAY: Duration = Duration::from_secs(1);
/// Maximum time by which cron is early or late. An instance that starts this shortly before a slot
/// belongs to that slot.
pub(super) const MAX_CRON_SKEW: Duration = Duration::from_secs(2);
/// After a long store outage, the instances of several periods may be waiting, and should run in slot order.
/// So each one waits this long for every slot between the recorded one and its own.
const YIELD_PER_SLOT: Duration = Duration::from_secs(1);
/// Time for all instances to reconnect first: after hours of waiting, they retry only every 8 s.
const RECONNECT_GRACE: Duration = Duration::from_secs(10);
/// Maximum number of slots to yield for.
const MAX_YIELD_SLOTS: u32 = 30;
/// Maximum number of slots to yield for when no slot is recorded. The instance that has waited
/// longest then goes first.
const MAX_INITIAL_YIELD_SLOTS: u32 = 8;

/// The slot that an instance wants to run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotRequest {
    pub(super) cadence: Cadence,
    /// When the instance started, which selects a slot of time.
    started_at: WallTime,
    name: String,
    /// The instance gives up this long after its start.
    max_wait: Duration,
    /// See [`Self::only_if_known`].
    pub(super) must_be_known: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Cadence {
    /// Once per name.
    Named,
    /// Once in the period that starts at `start`. Older, UTC-only versions compute `utc_start` as
    /// the period's start.
    Period { start: WallTime, length: Duration, zone: Calendar, utc_start: WallTime },
    /// At least this long after the last start.
    MinInterval(Duration),
    /// Once for one tick of a schedule.
    Tick(Tick),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Tick {
    pub(super) schedule: Schedule,
    pub(super) at: WallTime,
    /// The first attempt must start before this.
    pub(super) expires_at: WallTime,
    /// The tick passed before its scheduler started.
    pub(super) is_catch_up: bool,
    pub(super) crontab: Option<ElectionName>,
    /// See [`SlotRequest::unless_removed`].
    pub(super) ends_at_removal: bool,
}

/// Where the requested slot lies, relative to the recorded one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    Newer,
    Same,
    Older,
    /// The recorded slot is in the future.
    BehindWrongClock,
    /// One is a name and the other a time, and the recorded one sorts higher.
    OtherKind,
}

impl SlotRequest {
    fn new(cadence: Cadence, started_at: WallTime, name: String) -> Self {
        Self { cadence, started_at, name, max_wait: Duration::MAX, must_be_known: false }
    }

    /// Once for this name.
    ///
    /// # Errors
    /// If the slot record cannot hold the name.
    pub fn named(name: &str) -> Result<Self, String> {
        Value::new(name).map_err(|error| format!("{error}"))?;
        if name.is_empty() || name.starts_with(' ') || name.contains(['!', '#']) {
            return Err(format!(
                "{name:?} is not a slot's name: it is empty, begins with a space, or contains ! or #"
            ));
        }
        Ok(Self::new(Cadence::Named, WallTime::default(), name.to_owned()))
    }

    /// Once for the period that contains `started_at`.
    #[must_use]
    pub fn period(length: Duration, zone: Calendar, started_at: WallTime) -> Self {
        let start = zone.period_start(length, started_at);
        let micros = u64::try_from(length.as_micros()).unwrap_or(u64::MAX).max(1);
        let utc_start = WallTime::from_micros(started_at.as_micros() / micros * micros);
        let name = zone.to_rfc3339(start);
        Self::new(Cadence::Period { start, length, zone, utc_start }, started_at, name)
    }

    /// Only if the last start was at least this long ago.
    #[must_use]
    pub fn min_interval(length: Duration, started_at: WallTime) -> Self {
        Self::new(Cadence::MinInterval(length), started_at, utc_rfc3339(started_at))
    }

    /// Once for the schedule's latest tick, if it can start before the next one.
    #[must_use]
    pub fn tick(schedule: Schedule, started_at: WallTime) -> Self {
        let at = schedule.tick_for(started_at);
        let name = schedule.zone.to_rfc3339(at);
        let (expires_at, is_catch_up, ends_at_removal) = (schedule.next(at), false, false);
        let tick = Tick { at, expires_at, schedule, is_catch_up, crontab: None, ends_at_removal };
        Self::new(Cadence::Tick(tick), at, name)
    }

    /// Limits how late a tick may start. With `is_catch_up`, it is due only if the job has run on
    /// this schedule before: a new or edited schedule has no past.
    #[must_use]
    pub fn with_max_delay(mut self, max_delay: Duration, is_catch_up: bool) -> Self {
        if let Cadence::Tick(tick) = &mut self.cadence {
            tick.expires_at = tick.expires_at.min(tick.at.after(max_delay));
            tick.is_catch_up = is_catch_up;
        }
        self
    }

    /// Names the crontab that schedules this tick.
    #[must_use]
    pub fn with_crontab(mut self, crontab: Option<ElectionName>) -> Self {
        if let Cadence::Tick(tick) = &mut self.cadence {
            tick.crontab = crontab;
        }
        self
    }

    /// With `is_unnamed`, skips the tick if the job was removed from its crontab. An edit renames such a
    /// job, so the version that has removed it may run the same tick under another name.
    #[must_use]
    pub fn unless_removed(mut self, is_unnamed: bool) -> Self {
        if let Cadence::Tick(tick) = &mut self.cadence {
            tick.ends_at_removal = is_unnamed;
        }
        self
    }

    /// With `is_constant`, refuses a name under which the job has not run. A word such as `fortnightly` was
    /// probably meant as a period, and would run only once.
    #[must_use]
    pub fn only_if_known(self, is_constant: bool) -> Self {
        Self { must_be_known: is_constant, ..self }
    }

    /// For an instance that gives up after `max_wait`. It stops yielding in time to run its own slot.
    #[must_use]
    pub fn with_max_wait(self, max_wait: Duration) -> Self {
        Self { max_wait, ..self }
    }

    pub(super) fn as_tick(&self) -> Option<&Tick> {
        if let Cadence::Tick(tick) = &self.cadence { Some(tick) } else { None }
    }

    /// The slot of the same job that a person names: a name, or a time in the job's zone.
    ///
    /// # Errors
    /// If the text names no slot, or one after this.
    pub fn select(&self, text: &str) -> Result<Self, String> {
        let parse = |zone: &Calendar| {
            zone.parse(text).ok_or_else(|| {
                format!(
                    "{text:?} is not a date such as 2026-12-24, or a time such as 2026-12-24T03:00"
                )
            })
        };
        let (request, order) = match &self.cadence {
            Cadence::Named => (Self::named(text)?, order::compare(text, &self.name)),
            Cadence::Period { start, length, zone, .. } => {
                let at = zone.period_start(*length, parse(zone)?);
                let started_at = if at == *start { self.started_at } else { at };
                (Self::period(*length, zone.clone(), started_at), at.cmp(start))
            }
            Cadence::Tick(Tick { schedule, at: current, .. }) => {
                let at = select_tick(schedule, text, parse(&schedule.zone)?)?;
                (Self::tick(schedule.clone(), at), at.cmp(current))
            }
            // Such a slot is named after its start.
            Cadence::MinInterval(_) => {
                let at = parse(&Calendar::UTC)?;
                (Self::named(&utc_rfc3339(at))?, at.cmp(&self.started_at))
            }
        };
        if order == Ordering::Greater {
            let current = self.short_name(&self.name);
            return Err(format!("{text} is in the future: the current slot is {current}"));
        }
        Ok(request)
    }

    /// The slot's name. For a period, that is its start.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// How long an instance waits for a pause, or for a run that began at `run_started_at`, before
    /// the start for a later slot replaces it. `None` if no such start is expected, or if that run
    /// may be this slot's, whose result the instance needs.
    #[must_use]
    pub fn max_blocked_time(&self, run_started_at: Option<WallTime>) -> Option<Duration> {
        let (start, length) = match &self.cadence {
            Cadence::Named => return None,
            Cadence::Period { start, length, .. } => (*start, *length),
            Cadence::MinInterval(length) => (self.started_at.before(*length), *length),
            Cadence::Tick(tick) => (tick.at, tick.expires_at.since(tick.at)),
        };
        run_started_at.is_none_or(|at| start.since(at) > MAX_CRON_SKEW).then_some(length)
    }

    /// Whether the slot is a minimum interval, which counts from a start whatever its result.
    pub(super) fn counts_starts(&self) -> bool {
        matches!(self.cadence, Cadence::MinInterval(_))
    }

    /// Two names for this slot: the one that old releases would record (`legacy` in `record.rs`), and the one
    /// that this release records.
    pub(super) fn recorded_names(&self, now: WallTime) -> (String, String) {
        match &self.cadence {
            Cadence::Named => (self.name.clone(), self.name.clone()),
            Cadence::Period { utc_start, .. } => {
                (utc_rfc3339(*utc_start), utc_rfc3339(self.started_at))
            }
            // A host that has a period instead sees a start within that period.
            Cadence::Tick(tick) => (utc_rfc3339(tick.at), utc_rfc3339(tick.at)),
            Cadence::MinInterval(_) => (utc_rfc3339(now), utc_rfc3339(now)),
        }
    }

    /// The name of a recorded slot in run records. For a period, that is its start.
    pub(super) fn label(&self, slot: &str) -> String {
        match (&self.cadence, calendar::parse(slot)) {
            (Cadence::Period { length, zone, .. }, Some(at)) => {
                zone.to_rfc3339(zone.period_start(*length, at))
            }
            (Cadence::Tick(Tick { schedule, .. }), Some(at)) => {
                schedule.zone.to_rfc3339(schedule.tick_for(at))
            }
            _ => slot.to_owned(),
        }
    }

    /// Whether a run's slot is a time at which none of this job's periods starts.
    pub(super) fn is_of_other_calendar(&self, label: &str) -> bool {
        calendar::parse(label) != calendar::parse(&self.label(label))
    }

    /// Whether this slot is older than a run's.
    #[must_use]
    pub fn precedes(&self, label: &str) -> bool {
        match (&self.cadence, calendar::parse(label)) {
            (Cadence::Period { start, .. } | Cadence::Tick(Tick { at: start, .. }), at) => {
                at > Some(*start)
            }
            _ => order::compare(&self.name, label).is_lt(),
        }
    }

    /// Compares this slot with the newest recorded one. That may be of another kind (a name instead of a time,
    /// or the reverse), if the job's settings have changed.
    pub(super) fn position(&self, last: Option<SlotRecord<'_>>, now: WallTime) -> Position {
        let Some(last) = last else { return Position::Newer };
        match (&self.cadence, calendar::parse(last.slot)) {
            (Cadence::Named, last_time) => match order::compare(&self.name, last.slot) {
                Ordering::Greater => Position::Newer,
                Ordering::Equal => Position::Same,
                _ if last_time.is_some() && calendar::parse(&self.name).is_none() => {
                    Position::OtherKind
                }
                Ordering::Less => Position::Older,
            },
            (_, None) if *self.recorded_names(now).0 < *last.slot => Position::OtherKind,
            (_, None) => Position::Newer,
            (Cadence::Tick(tick), Some(at)) => match tick.at.cmp(&tick.schedule.tick_for(at)) {
                Ordering::Greater => Position::Newer,
                Ordering::Equal => Position::Same,
                Ordering::Less if at > tick.schedule.next(now) => Position::BehindWrongClock,
                Ordering::Less => Position::Older,
            },
            (Cadence::Period { length, .. } | Cadence::MinInterval(length), Some(at))
                if at.since(now) > *length =>
            {
                Position::BehindWrongClock
            }
            (Cadence::Period { start, length, zone, utc_start }, Some(at)) => {
                // UTC-only versions recorded the start of the period, not the start of the run.
                let is_plain = last.token.is_none();
                if at < *start && !(is_plain && at >= *utc_start) {
                    return Position::Newer;
                }
                let recorded_start = zone.period_start(*length, at);
                let is_later = recorded_start > *start
                    && recorded_start.since(self.started_at) > MAX_CRON_SKEW.min(*length / 10);
                if is_later && !is_plain { Position::Older } else { Position::Same }
            }
            (Cadence::MinInterval(length), Some(at)) => {
                // An instance that waited for a long run to end was started for that same run, and
                // must not repeat it.
                let started_early = self.started_at.since(at) + MAX_ELECTION_DELAY < *length;
                if now.since(at) < *length || started_early {
                    Position::Same
                } else {
                    Position::Newer
                }
            }
        }
    }

    /// How long to yield to instances that may be waiting with earlier slots. If none takes a slot
    /// in that time, this instance goes next.
    pub(super) fn yield_delay(&self, last: Option<SlotRecord<'_>>, now: WallTime) -> Duration {
        let Cadence::Period { start, length, zone, .. } = &self.cadence else {
            return Duration::ZERO;
        };
        // An immediate election means that there was no outage.
        if now.since(self.started_at) < MAX_ELECTION_DELAY + MAX_CRON_SKEW {
            return Duration::ZERO;
        }
        // Rounded to the nearest whole period.
        let slots_between = |from: WallTime, to: WallTime| {
            let count = (to.since(from) + *length / 2).as_micros() / length.as_micros().max(1);
            u32::try_from(count).unwrap_or(u32::MAX)
        };
        let delay = match last.and_then(|last| calendar::parse(last.slot)) {
            Some(last_started_at) => {
                match slots_between(zone.period_start(*length, last_started_at), *start)
                    .saturating_sub(1)
                {
                    0 => Duration::ZERO,
                    earlier_slots => {
                        RECONNECT_GRACE + YIELD_PER_SLOT * earlier_slots.min(MAX_YIELD_SLOTS)
                    }
                }
            }
            None => {
                YIELD_PER_SLOT * MAX_INITIAL_YIELD_SLOTS.saturating_sub(slots_between(*start, now))
            }
        };
        delay.min(self.max_wait.saturating_sub(now.since(self.started_at) + 2 * MAX_ELECTION_DELAY))
    }
}

/// The tick that a person means by `text`, which is the time `at`, or a day with only one tick.
fn select_tick(schedule: &Schedule, text: &str, at: WallTime) -> Result<WallTime, String> {
    let first = schedule.next(at.before(Duration::from_micros(1)));
    let is_on_day = |tick| schedule.zone.format(tick, "%F") == text;
    let is_unique = if is_on_day(first) { !is_on_day(schedule.next(first)) } else { first == at };
    let example = schedule.format(if is_on_day(first) { first } else { schedule.latest(at) });
    is_unique
        .then_some(first)
        .ok_or_else(|| format!("{text} does not name one tick of the schedule, as {example} does"))
}
