//! Combines the elections of a service with partitions: `NAME/0`, `NAME/seat/0` and `NAME/count`.
//!
//! **Invariant:** no other code that shows elections parses those names.

use std::collections::BTreeMap;

use serde::Serialize;
use tenure_core::{
    ElectionName, View,
    partitions::{MAX_PARTITIONS, count_name, partition_name, seat_name},
};

use super::{Assessment, Condition, Kind};

/// The partitions of a service, in numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Coverage {
    /// The count that the instances publish. `None` while no instance runs.
    pub published: Option<u32>,
    /// The partitions that were judged.
    pub total: usize,
    /// Those that have a leader.
    pub led: usize,
    /// Those that have no leader, and are not paused.
    pub leaderless: usize,
    /// Those without a problem.
    pub healthy: usize,
}

type ByName = BTreeMap<ElectionName, Assessment>;

impl Assessment {
    /// Whether this service has instances, and its worst problem is a vacant partition. Only a second
    /// look can tell whether that is a handover.
    pub fn may_be_moving(&self) -> bool {
        matches!(self.condition, Condition::Leaderless | Condition::Stopped)
            && self.kind.coverage().is_some_and(|it| it.published.is_some() || it.led > 0)
    }

    /// The number of a partition or of a semaphore's slot: 7 for `NAME/7`.
    pub fn number_in(&self, name: &ElectionName) -> Option<u32> {
        number(self.name().as_str().strip_prefix(name.as_str())?.strip_prefix('/')?)
    }
}

fn number(text: &str) -> Option<u32> {
    text.parse().ok().filter(|number: &u32| *number < MAX_PARTITIONS && number.to_string() == text)
}

fn is_seat(suffix: &str) -> bool {
    suffix.strip_prefix("/seat/").and_then(number).is_some()
}

/// Sorts by name, and gives each service with partitions one entry under its own name, with the
/// condition of its worst partition. Only in a complete list is a missing partition leaderless.
pub fn group(list: impl IntoIterator<Item = Assessment>, is_complete: bool) -> Vec<Assessment> {
    let mut all: ByName = list.into_iter().map(|entry| (entry.name().clone(), entry)).collect();
    let services: Vec<_> = all.values().filter_map(|entry| service_of(entry, &all)).collect();
    for (service, published) in services {
        let known = all.remove(&service).unwrap_or_else(|| Assessment::vacant(service.clone()));
        let expected = (0..published.filter(|_| is_complete).unwrap_or(0))
            .filter_map(|number| partition_name(service.as_str(), number).ok());
        for name in expected {
            all.entry(name.clone()).or_insert_with(|| Assessment::vacant(name));
        }
        let combined = combine(known, published, &mut all);
        all.insert(service, combined);
    }
    all.into_values().collect()
}

/// If this election is the `NAME/count` of a service with partitions, returns `NAME` and the published count.
fn service_of(count: &Assessment, all: &ByName) -> Option<(ElectionName, Option<u32>)> {
    let (service, _) = count.name().as_str().rsplit_once('/')?;
    // An application's own election may end in `/count` too, so also require a seat or partition 0.
    let first_seat = seat_name(service, 0).ok().and_then(|first| all.range(first..).next());
    let is_count = count_name(service).as_ref() == Ok(count.name())
        && (first_seat
            .is_some_and(|(name, _)| name.as_str().strip_prefix(service).is_some_and(is_seat))
            || partition_name(service, 0).is_ok_and(|first| all.contains_key(&first)));
    let published = count.view().leader().and_then(|leader| leader.value.as_str().parse().ok());
    let published = published.map(|published: u32| published.min(MAX_PARTITIONS));
    ElectionName::new(service).ok().filter(|_| is_count).map(|service| (service, published))
}

/// Marks the members of the service, and returns its entry. `own` is the election of the name itself,
/// which exists if the service ever ran without partitions.
///
/// `published` is the partition count, or `None` while no instance with partitions runs. `is_in_use` says
/// that `own` is active, so that the name may be used in both ways at once.
fn combine(own: Assessment, published: Option<u32>, all: &mut ByName) -> Assessment {
    let is_in_use = !matches!(own.condition, Condition::Idle | Condition::Stopped);
    let mut partitions = Vec::new();
    let below = all.range_mut(own.name().clone()..).map(|(_, entry)| entry);
    for entry in below.take_while(|entry| entry.name().as_str().starts_with(own.name().as_str())) {
        let suffix = &entry.name().as_str()[own.name().as_str().len()..];
        let number = entry.number_in(own.name());
        if number.is_none() && suffix != "/count" && !is_seat(suffix) {
            continue;
        }
        entry.service = Some(own.name().clone());
        // A vacant partition is no problem if the count has shrunk below it, or if the service now runs
        // without partitions.
        let is_retired = *entry.view() == View::Vacant
            && published.map_or(is_in_use, |published| number >= Some(published));
        if number.is_none() || is_retired {
            entry.kind = Kind::Internal;
            entry.condition = entry.view().leader().map_or(Condition::Idle, |_| Condition::Led);
            continue;
        }
        // The service has instances, and one of them should lead.
        if published.is_some() && matches!(entry.condition, Condition::Idle | Condition::Stopped) {
            entry.condition = Condition::Leaderless;
        }
        partitions.push(&*entry);
    }
    // If no instance with partitions runs, the name's own election may have more to say than they do. It is
    // then returned as it is.
    let worst = partitions.iter().map(|partition| partition.condition).max();
    let worst = worst.unwrap_or(Condition::Idle);
    if published.is_none()
        && own.condition > Condition::Idle
        && (is_in_use || worst == Condition::Idle)
    {
        return own;
    }
    let count = |test: fn(&Assessment) -> bool| partitions.iter().filter(|it| test(it)).count();
    let coverage = Coverage {
        published,
        total: partitions.len(),
        led: count(|it| it.view().leader().is_some()),
        leaderless: count(|it| *it.view() == View::Vacant && !it.summary.paused),
        healthy: count(|it| !it.is_problem() && it.condition != Condition::Idle),
    };
    let condition = match own.view() {
        View::Led(_) if coverage.led > 0 => worst.max(own.condition).max(Condition::RunsTwice),
        _ if is_in_use => worst.max(own.condition),
        // No instance runs, so the service is at worst stopped. A partition may still show `Restarting`, if
        // its instance was stopped during a backoff.
        _ if published.is_none() && coverage.led == 0 => worst.min(Condition::Stopped),
        _ => worst,
    };
    Assessment { kind: Kind::Partitioned(coverage), condition, ..own }
}
