//! Describes an earlier run to the user.

use alloc::{borrow::ToOwned, format, string::String};
use core::time::Duration;

use jiff::SignedDuration;

use super::{SlotHolder, SlotRequest, calendar, slot::Cadence};

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

impl SlotRequest {
    /// Describes who ran the job, when, and for which slot, as in `ran at 09:44 for the hour of
    /// 09:00`.
    #[must_use]
    pub fn describe(&self, holder: &SlotHolder) -> String {
        let SlotHolder { slot, token, owner } = holder;
        let owner = match owner.as_str() {
            "" => format!("token {token}"),
            owner => format!("{owner}, token {token}"),
        };
        let ran_at = calendar::parse(slot);
        match (&self.cadence, ran_at) {
            (Cadence::Period { start: period_start, length, zone, .. }, Some(ran_at)) => {
                let day = zone.format(*period_start, "%F");
                let time_format = if *length > DAY { "%F %H:%M" } else { "%H:%M" };
                let time_format = if *length < HOUR { "%H:%M:%S" } else { time_format };
                let start_text = zone.format(*period_start, time_format);
                let slot = match *length {
                    HOUR => format!("the hour of {start_text}"),
                    DAY => format!("the day of {day}"),
                    length => format!("the {} from {start_text}", format_duration(length)),
                };
                // A run record, or an older version, gives only the start of the period.
                if ran_at == *period_start {
                    return format!("already ran for {slot} ({owner})");
                }
                format!("already ran at {} for {slot} ({owner})", zone.format(ran_at, time_format))
            }
            (Cadence::MinInterval(length), Some(_)) => {
                format!(
                    "already ran at {slot}, less than {} ago ({owner})",
                    format_duration(*length)
                )
            }
            (Cadence::Tick(_), Some(_)) => {
                format!("already ran for the tick of {} ({owner})", self.short_name(slot))
            }
            _ => format!("slot {slot} was already claimed ({owner})"),
        }
    }

    /// The shortest text with which [`SlotRequest::select`] finds this recorded slot.
    #[must_use]
    pub fn short_name(&self, slot: &str) -> String {
        let label = self.label(slot);
        match (&self.cadence, label.split_once("T00:00:00.000")) {
            (Cadence::Period { length, .. }, Some((date, _))) if *length >= DAY => date.to_owned(),
            (Cadence::Period { .. } | Cadence::Tick(_), _) => label.replace(".000", ""),
            _ => label,
        }
    }
}

/// Formats a duration like `10m` or `36h`.
fn format_duration(length: Duration) -> String {
    SignedDuration::try_from(length).map_or_else(|_| String::new(), |length| format!("{length:#}"))
}
