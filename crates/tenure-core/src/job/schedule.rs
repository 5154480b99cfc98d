//! The ticks of a cron expression or an interval, in a time zone.

#[cfg(feature = "cron")]
mod expression;

use alloc::{format, string::String};
use core::{iter, time::Duration};

use super::{Calendar, slot::MAX_CRON_SKEW};
use crate::{WallTime, hash::fnv1a, work::Gap};

/// Counting stops here, so that a long gap does not delay the next run.
const MAX_GAP_TICKS: usize = 100_000;

/// When a job is due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    rule: Rule,
    pub(super) zone: Calendar,
    /// Changes with the rule and with the zone's offsets, but not with the zone's name.
    pub(super) fingerprint: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Rule {
    Every(Duration),
    #[cfg(feature = "cron")]
    Cron(alloc::boxed::Box<expression::Expression>),
}

impl Schedule {
    /// The result of [`Schedule::next`] after the last tick of a schedule with years.
    pub const NEVER: WallTime = WallTime::from_micros(u64::MAX);

    /// A tick at the start of each period of this length.
    ///
    /// # Errors
    /// Unless the length is a whole number of seconds, up to a year.
    pub fn every(length: Duration, zone: Calendar) -> Result<Self, String> {
        if length.subsec_nanos() != 0 || !(1..=366 * 86_400).contains(&length.as_secs()) {
            return Err("an interval is a whole number of seconds, up to a year".into());
        }
        Ok(Self::new(Rule::Every(length), &format!("{}s", length.as_secs()), zone))
    }

    /// The five fields of a crontab, or an alias such as `@daily`.
    ///
    /// # Errors
    /// If the expression is not valid, or never fires.
    #[cfg(feature = "cron")]
    pub fn cron(text: &str, zone: Calendar) -> Result<Self, String> {
        let schedule = Self::parse(text, zone, false)?;
        schedule.ok_or_else(|| format!("{text:?} never fires: none of its months has such a day"))
    }

    /// Like [`Schedule::cron`], but also takes seven fields: a second, those five, and a year.
    /// Returns `None` if the expression never fires.
    ///
    /// # Errors
    /// If the expression is not valid.
    #[cfg(feature = "cron")]
    pub fn crontab(text: &str, zone: Calendar) -> Result<Option<Self>, String> {
        Self::parse(text, zone, true)
    }

    #[cfg(feature = "cron")]
    fn parse(text: &str, zone: Calendar, may_have_seconds: bool) -> Result<Option<Self>, String> {
        let (expression, normalized) = expression::Expression::parse(text, may_have_seconds)?;
        Ok(expression
            .ever_fires()
            .then(|| Self::new(Rule::Cron(expression.into()), &normalized, zone)))
    }

    fn new(rule: Rule, text: &str, zone: Calendar) -> Self {
        // The fingerprint includes the zone's winter and summer offsets, taken on a day in January and one in
        // July of 2026.
        let offsets = [1_768_000_000, 1_784_000_000]
            .map(|seconds| zone.format(WallTime::from_micros(seconds * 1_000_000), "%z"));
        let hash = fnv1a(text.bytes().chain(offsets.concat().bytes()));
        Self { rule, zone, fingerprint: u32::try_from(hash >> 32).unwrap_or_default() }
    }

    /// The latest tick at or before `at`.
    #[must_use]
    pub fn latest(&self, at: WallTime) -> WallTime {
        match &self.rule {
            Rule::Every(length) => self.zone.period_start(*length, at),
            #[cfg(feature = "cron")]
            Rule::Cron(expression) => expression.latest(&self.zone, at).unwrap_or_default(),
        }
    }

    /// The first tick after `at`.
    #[must_use]
    pub fn next(&self, at: WallTime) -> WallTime {
        match &self.rule {
            Rule::Every(length) => self.zone.period_end(*length, at),
            #[cfg(feature = "cron")]
            Rule::Cron(expression) => expression.next(&self.zone, at).unwrap_or(Self::NEVER),
        }
    }

    /// Formats a tick for people, in the schedule's zone.
    #[must_use]
    pub fn format(&self, tick: WallTime) -> String {
        self.zone.to_rfc3339(tick).replace(".000", "")
    }

    /// Whether the ticks are fixed times of day.
    pub(super) fn is_fixed(&self) -> bool {
        match &self.rule {
            Rule::Every(length) => Calendar::follows_local_time(*length),
            #[cfg(feature = "cron")]
            Rule::Cron(expression) => expression.is_fixed,
        }
    }

    /// The tick that a start at this time is for. Another cron may start a job slightly early.
    pub(super) fn tick_for(&self, started_at: WallTime) -> WallTime {
        let skew = match &self.rule {
            Rule::Every(length) => MAX_CRON_SKEW.min(*length / 10),
            #[cfg(feature = "cron")]
            Rule::Cron(expression) if expression.has_seconds => Duration::ZERO,
            #[cfg(feature = "cron")]
            Rule::Cron(_) => MAX_CRON_SKEW,
        };
        self.latest(started_at.after(skew))
    }

    /// The ticks between these two times, if there are any.
    pub(super) fn gap(&self, after: WallTime, until: WallTime) -> Option<Gap> {
        let first = self.next(after);
        let ticks = iter::successors(Some(first), |tick| Some(self.next(*tick)));
        let count = ticks.take_while(|tick| *tick < until).take(MAX_GAP_TICKS).count() as u64;
        let last = self.latest(until.before(Duration::from_micros(1)));
        (count > 0).then_some(Gap { first, last, until, count })
    }
}
