//! The invariants of partitions: the promises of `docs/partitions.md`, checked against true time.
//!
//! An instance is *able* to run a partition if it is ready, eligible, not banned and below its
//! maximum, and the work does not fail there. Time limits count from the end of the last fault.
//!
//! | invariant | promise |
//! |---|---|
//! | `one_count` | two counts never work together |
//! | `short_vacancy` | a partition with an able instance gets a leader within seconds |
//! | `partition_works` | it works once each broken instance has had its tries |
//! | `keeps_seat` | publishing a new offer never costs a leader its work |
//! | `stays_quiet` | healthy work stops moving, also beside a partition that fails everywhere |
//! | `interrupts_rarely` | a broken instance interrupts healthy work ever more rarely |
//! | `balanced` | in the end, the shares follow the weights and the maxima |

use std::collections::BTreeSet;

use super::{Key, MINUTE, SECOND, World, inject::MAX_COUNT};
use crate::Violation;

/// The longest vacancy in a run without failed work, bans and lost leases, and in any other.
const MAX_PLAIN_VACANCY: u64 = 8 * SECOND;
const MAX_VACANCY: u64 = 35 * SECOND;
/// By then the quarantines that began during the faults have ended.
const QUIET_AFTER_FAILURES: u64 = 45 * MINUTE;
const FIRST_QUARANTINE: u64 = 10 * MINUTE;
/// From then to the end of the run, a quarantine that doubles ends at most twice.
const RARE_AFTER: u64 = 180 * MINUTE;

#[derive(Default)]
pub(super) struct Rules {
    violation: Option<Violation>,
    /// The end of the last fault.
    calm_at: u64,
    /// Work has failed, or an instance was banned.
    pub(super) has_failed: bool,
    /// The instances that have ever lost their leases.
    pub(super) expired: BTreeSet<usize>,
    /// The instances that were cut off when another count was published, and have not caught up.
    pub(super) missed_count: BTreeSet<usize>,
    /// The campaigns of work that is exempt from `one_count`.
    exempt: BTreeSet<u64>,
    /// For each partition: when it last had a leader, and healthy work, or needed none.
    last_served: [(u64, u64); MAX_COUNT as usize],
    /// The start of each group of interruptions after [`RARE_AFTER`].
    late_interruptions: Vec<u64>,
    pub(super) longest_vacancy: u64,
    pub(super) longest_downtime: u64,
    /// The largest bound that has applied in this run.
    pub(super) downtime_bound: u64,
}

impl Rules {
    pub(super) fn result(&mut self) -> Result<(), Violation> {
        self.violation.take().map_or(Ok(()), Err)
    }
}

impl World {
    fn violate(&mut self, invariant: &'static str, message: String) {
        self.rules.violation.get_or_insert(Violation { invariant, at_ns: self.now, message });
    }

    /// Records a fault that lasts for `duration`.
    pub(super) fn disturb(&mut self, duration: u64) {
        // A new count waits for the settle time before it is published.
        let has_two_counts = self.instances.iter().any(|it| it.count != self.config.count);
        let wait = self.config.time_to_stop + if has_two_counts { self.config.settle } else { 0 };
        self.rules.calm_at = self.rules.calm_at.max(self.now + duration + wait);
    }

    /// One bit for each partition that works on this instance.
    fn healthy_work(&self, index: usize) -> u32 {
        let working = self.instances[index].holders.iter().filter(|(_, it)| it.is_working());
        working.fold(0, |mask, (number, _)| mask | 1 << number) & !self.failing(index)
    }

    fn broken_instances(&self) -> u64 {
        self.running().filter(|index| self.instances[*index].host.failing != 0).count() as u64
    }

    /// The campaigns of all work under another count than this instance's.
    fn foreign_work(&self, index: usize) -> BTreeSet<u64> {
        let others = self.instances.iter().filter(|it| it.count != self.instances[index].count);
        let holders = others.flat_map(|it| it.holders.values());
        holders.filter(|it| it.is_working()).map(|it| it.campaign).collect()
    }

    /// Exempts the known gap (`internals/parts.md`): an instance that was cut off while another
    /// count came and went publishes its own without a drain.
    pub(super) fn on_count_granted(&mut self, index: usize) {
        if self.rules.missed_count.contains(&index) {
            self.rules.exempt.extend(self.foreign_work(index));
        }
        for (other, instance) in self.instances.iter().enumerate() {
            if instance.is_cut_off && instance.count != self.instances[index].count {
                self.rules.missed_count.insert(other);
            }
        }
    }

    /// Call when work starts on this instance.
    pub(super) fn check_counts(&mut self, index: usize) {
        if !self.foreign_work(index).is_subset(&self.rules.exempt) {
            let id = &self.instances[index].id;
            self.violate("one_count", format!("{id} started beside the work of another count"));
        }
    }

    /// Call before each event.
    pub(super) fn check_progress(&mut self) {
        let count = self.published_count().unwrap_or(self.config.count);
        let (mut able, mut working) = (0, 0);
        for index in self.running().filter(|index| self.instances[*index].count == count) {
            let instance = &self.instances[index];
            let host = instance.host;
            working |= self.healthy_work(index);
            let has_room =
                host.capacity.max.is_none_or(|max| instance.holders.len() < max as usize);
            if host.capacity.weight > 0 && has_room {
                let unable = host.unready | host.banned | self.failing(index);
                able |= host.eligible & !unable & ((1 << count) - 1);
            }
        }
        let is_plain = !self.rules.has_failed && self.rules.expired.is_empty();
        let max_vacancy = if is_plain { MAX_PLAIN_VACANCY } else { MAX_VACANCY };
        // Three tries until its quarantine, and one more when the instances take turns.
        let tries = 4 * self.broken_instances();
        let max_downtime = MINUTE + tries * (self.config.time_to_fail + 5 * SECOND);
        self.rules.downtime_bound = self.rules.downtime_bound.max(max_downtime);
        let led = self.led_partitions();
        for number in 0..MAX_COUNT {
            let (led_at, worked_at) = &mut self.rules.last_served[number as usize];
            let [vacancy, downtime] = [(led_at, led), (worked_at, working)].map(|(at, served)| {
                if (served | !able) & 1 << number != 0 {
                    *at = self.now;
                }
                self.now.saturating_sub(self.rules.calm_at.max(*at))
            });
            self.rules.longest_vacancy = self.rules.longest_vacancy.max(vacancy);
            self.rules.longest_downtime = self.rules.longest_downtime.max(downtime);
            if vacancy > max_vacancy {
                let message = format!("partition {number} was vacant for {} s", vacancy / SECOND);
                self.violate("short_vacancy", message);
            } else if downtime > max_downtime {
                let message = format!("partition {number} was down for {} s", downtime / SECOND);
                self.violate("partition_works", message);
            }
        }
    }

    /// Call when an instance decides to stop a holder.
    pub(super) fn check_interruption(&mut self, index: usize, number: u32) {
        let instance = &self.instances[index];
        if instance.is_leaving || self.healthy_work(index) & 1 << number == 0 {
            return;
        }
        let message = format!("{} stopped the healthy partition {number}", instance.id);
        let is_seated = instance
            .membership
            .as_ref()
            .is_some_and(|it| it.balancer.participants().contains_key(&instance.id));
        let has_lost_count =
            self.leader(Key::Count).is_some() && self.published_count() != Some(instance.count);
        if !is_seated && !has_lost_count && !self.rules.expired.contains(&index) {
            return self.violate("keeps_seat", message);
        }
        let calm_for = self.now.saturating_sub(self.rules.calm_at);
        // With maxima, healthy work may have to make room for a retry: again and again if there are
        // few copies, and otherwise once on each instance.
        let has_maxima =
            self.running().any(|index| self.instances[index].host.capacity.max.is_some());
        let must_make_room = self.config.failing_everywhere != 0 && has_maxima;
        let displaced = if must_make_room { self.running().count() as u64 } else { 0 };
        let broken = if must_make_room && self.config.has_checks {
            displaced
        } else {
            self.broken_instances()
        };
        let is_plain = !self.rules.has_failed && self.rules.expired.is_empty();
        // A check's probation, and then a few rounds of moves.
        let quiet_after = if is_plain {
            MINUTE + 4 * self.config.settle
        } else {
            QUIET_AFTER_FAILURES + displaced * FIRST_QUARANTINE
        };
        // A broken instance with a maximum takes healthy work after its quarantine. If there are few
        // copies, it gives that up again for the next retry, which is a second move.
        let hosts = self.running().map(|index| self.instances[index].host);
        let limited = hosts
            .filter(|it| self.config.has_checks && it.capacity.max.is_some() && it.failing != 0);
        let moves_per_quarantine = broken + limited.count() as u64;
        let late = &mut self.rules.late_interruptions;
        if broken == 0 && calm_for > quiet_after {
            self.violate("stays_quiet", message);
        } else if calm_for > RARE_AFTER && late.last().is_none_or(|at| self.now > at + 8 * MINUTE) {
            late.push(self.now);
            if late.len() as u64 > 2 * moves_per_quarantine {
                self.violate("interrupts_rarely", message);
            }
        }
    }

    /// Call at the end of a run.
    pub(super) fn check_balance(&mut self) {
        let hosts: Vec<_> =
            self.running().map(|index| (index, self.instances[index].host)).collect();
        let is_unconstrained = !self.config.has_checks
            && hosts.iter().all(|(index, host)| {
                host.unready == 0 && host.capacity.max.is_none() && self.failing(*index) == 0
            });
        let total: u32 = hosts.iter().map(|(_, host)| u32::from(host.capacity.weight)).sum();
        for (index, host) in hosts {
            let weighted = self.config.count * u32::from(host.capacity.weight);
            let share = is_unconstrained.then(|| weighted.div_ceil(total.max(1)));
            let load = self.healthy_work(index).count_ones();
            if share.or(host.capacity.max).is_some_and(|limit| load > limit) {
                let id = &self.instances[index].id;
                self.violate("balanced", format!("{id} runs {load} partitions"));
            }
        }
    }
}
