//! Compares a slot with one that was taken under another offset from UTC.
//!
//! The slot record compares instants. But 03:00 is another instant in another zone, and also in the same zone on
//! a host with other tzdata. Run records keep the local time and its offset, which shows both cases.

use alloc::{borrow::ToOwned, format, string::String};
use core::cmp::Ordering;

use super::{
    Calendar, SlotRequest,
    slot::{Cadence, Tick},
};
use crate::WallTime;

impl SlotRequest {
    /// The zone and the start of a period or tick.
    fn local_start(&self) -> Option<(&Calendar, WallTime)> {
        match &self.cadence {
            Cadence::Period { zone, start, .. } => Some((zone, *start)),
            Cadence::Tick(Tick { schedule, at, .. }) => Some((&schedule.zone, *at)),
            Cadence::Named | Cadence::MinInterval(_) => None,
        }
    }

    /// If a run's slot has another offset, the slot of this job that has the same local time.
    fn same_local_slot(&self, label: &str) -> Option<WallTime> {
        let (zone, _) = self.local_start()?;
        zone.same_local_time(label).filter(|at| !self.is_of_other_calendar(&zone.to_rfc3339(*at)))
    }

    /// Compares a fixed time of day with a run's slot, by their local times. `None` if the offsets agree, so
    /// that comparing instants is enough.
    pub(super) fn compare_local_time(&self, label: &str) -> Option<Ordering> {
        let is_fixed = match &self.cadence {
            Cadence::Period { length, .. } => Calendar::follows_local_time(*length),
            Cadence::Tick(tick) => tick.schedule.is_fixed(),
            Cadence::Named | Cadence::MinInterval(_) => false,
        };
        let other = self.same_local_slot(label).filter(|_| is_fixed)?;
        Some(self.local_start()?.1.cmp(&other))
    }

    /// Whether this machine's zone gives the job other slots than the zone of a run. `zone_name` is that
    /// zone's, if it was recorded. Under one name, only the tzdata can differ.
    pub(super) fn has_other_zone(&self, label: &str, zone_name: Option<&str>) -> bool {
        self.local_start().is_some_and(|(zone, _)| {
            zone.is_from_machine && (zone_name.is_none() || zone_name != zone.tz.iana_name())
        }) && self.same_local_slot(label).is_some()
            && self.is_of_other_calendar(label)
    }

    /// The owner field of the slot record: `[Europe/Berlin] host1`. UTC never changes, so it is left out.
    pub(super) fn owner_with_zone(&self, owner: &str) -> String {
        match self.local_start().and_then(|(zone, _)| zone.tz.iana_name()) {
            None | Some("UTC" | "Etc/UTC") => owner.to_owned(),
            Some(zone_name) => format!("[{zone_name}] {owner}"),
        }
    }
}

/// Splits the result of [`SlotRequest::owner_with_zone`] into the zone's name and the owner.
pub(super) fn split_owner(text: &str) -> (Option<&str>, &str) {
    let parts = text.strip_prefix('[').and_then(|rest| rest.split_once("] "));
    parts.map_or((None, text), |(zone_name, owner)| (Some(zone_name), owner))
}
