//! The job's settings, the commands that its hosts start, and the faults aimed at them.

use core::time::Duration;

use tenure_core::{
    WallTime,
    job::{Calendar, JobSpec, Mode, RunEnd, Schedule, SlotRequest},
    work::{Deadline, ExitStatus, RunReason, RunResult},
};
use tenure_world::Rng;

use super::{HostFault, Instance, Simulation};
use crate::{Kind, Store, world::MS};

/// Maximum difference between two correct wall clocks, in nanoseconds.
pub(super) const MAX_SKEW: u64 = 50 * MS;
/// The wall time at true time zero, in microseconds: a midnight in UTC.
const EPOCH: u64 = 20_000 * 86_400 * 1_000_000;

pub(super) const INTERRUPTED: RunEnd =
    RunEnd { result: RunResult::Failed(None), reason: Some(RunReason::Interrupted) };

/// What a command was started for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A run of the slot with this number.
    Slot(Mode, u64),
    /// A run, unless the last one started within the period.
    Interval,
    Slotless,
    Lock,
    Service,
    Pause,
    Forget,
}

/// The kind of the job's slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cadence {
    Name,
    Period,
    /// Only odd slots are ticks, until the schedule is edited at this odd slot.
    Schedule {
        edited_at: u64,
    },
    Interval,
}

const MANUAL_COMMANDS: [Kind; 9] = [
    Kind::JobRerunFailed,
    Kind::JobRerun,
    Kind::JobBackfill,
    Kind::JobAgain,
    Kind::JobSlotless,
    Kind::JobUsedAsLock,
    Kind::JobUsedAsService,
    Kind::JobPaused,
    Kind::JobForget,
];
const STEPS: [Kind; 9] = [
    Kind::AtReadingRuns,
    Kind::AtReadingSlot,
    Kind::AtTakingSlot,
    Kind::AtRecordingStart,
    Kind::AtWork,
    Kind::AtRecordingResult,
    Kind::AtFinishingSlot,
    Kind::AtRelease,
    Kind::AtForget,
];

/// The settings of one seed. Times are in nanoseconds.
#[derive(Debug, Clone)]
pub(crate) struct JobConfig {
    /// `None` for the quorum.
    pub(crate) store: Option<Store>,
    pub(crate) ttl: u64,
    /// The time between two slots, also if they are named.
    pub(crate) period: u64,
    pub(crate) cadence: Cadence,
    /// How far a wall clock may be ahead.
    pub(crate) max_skew: u64,
    pub(crate) max_attempts: u16,
    pub(crate) backoff: (u64, u64),
    /// Maximum time between two commands of a host.
    pub(super) max_idle: u64,
    success_percent: u32,
    manual_percent: u32,
    manual_commands: Vec<Kind>,
    /// The steps at which faults are aimed, and the percentage that is hit.
    targets: (Vec<Kind>, u32),
}

/// The reading of an exact wall clock.
pub(crate) fn wall_time(now: u64) -> WallTime {
    WallTime::from_micros(EPOCH + now / 1000)
}

/// A few of the kinds, and at least one.
fn subset(rng: &mut Rng, kinds: &[Kind]) -> Vec<Kind> {
    (0..rng.pick(&[1, 3, 9])).map(|_| rng.pick(kinds)).collect()
}

impl JobConfig {
    pub(super) fn random(rng: &mut Rng, seed: u64, store: Option<Store>, ttl: u64) -> Self {
        let backoff = rng.pick(&[ttl / 10, ttl / 2, ttl]);
        let period = ttl * rng.pick(&[2, 4, 8]);
        let cadence = match seed % 400 {
            350.. => Cadence::Interval,
            200.. => Cadence::Schedule { edited_at: rng.pick(&[1, 1, 3, 5]) },
            _ if rng.percent(40) => Cadence::Name,
            _ => Cadence::Period,
        };
        let has_wrong_clocks = matches!(cadence, Cadence::Schedule { .. }) && rng.percent(40);
        Self {
            store,
            ttl,
            period,
            cadence,
            max_skew: if has_wrong_clocks { 3 * period } else { MAX_SKEW },
            max_attempts: rng.pick(&[1, 2, 3, 4]),
            backoff: (backoff, 3 * backoff),
            max_idle: rng.pick(&[ttl / 2, 2 * ttl, 4 * ttl]),
            success_percent: rng.pick(&[20, 50, 90]),
            manual_percent: rng.pick(&[0, 20, 50, 70]),
            manual_commands: subset(rng, &MANUAL_COMMANDS),
            targets: (subset(rng, &STEPS), rng.pick(&[3, 15, 50])),
        }
    }

    /// Allows for the store to recover, a backoff, yielding to earlier slots, and the next slot.
    pub(super) fn recovery_bound(&self) -> u64 {
        16 * self.ttl + 2 * self.period + self.max_skew + 60_000 * MS
    }

    /// The number of the slot at this time, from 1.
    fn slot_at(&self, time: u64) -> u64 {
        time / self.period + 1
    }

    pub(crate) fn slot_of(&self, time: WallTime) -> u64 {
        self.slot_at((time.as_micros() - EPOCH) * 1000)
    }

    pub(crate) fn start_of(&self, slot: u64) -> u64 {
        (slot - 1) * self.period
    }

    pub(crate) fn has_schedule(&self) -> bool {
        matches!(self.cadence, Cadence::Schedule { .. })
    }

    pub(crate) fn is_edited(&self, slot: u64) -> bool {
        !matches!(self.cadence, Cadence::Schedule { edited_at } if slot < edited_at)
    }

    pub(crate) fn is_tick(&self, slot: u64) -> bool {
        slot % 2 == 1 || self.is_edited(slot)
    }

    /// How late a tick's first attempt may start.
    pub(crate) fn max_delay(&self) -> u64 {
        self.period * 7 / 8
    }

    pub(crate) fn request_at(&self, time: u64) -> SlotRequest {
        let (slot, period) = (self.slot_at(time), Duration::from_nanos(self.period));
        match self.cadence {
            // From v9 to v10, the order of the names differs from that of their bytes.
            Cadence::Name => SlotRequest::named(&format!("v{}", 7 + slot)).expect("a name"),
            Cadence::Period => SlotRequest::period(period, Calendar::UTC, wall_time(time)),
            Cadence::Schedule { .. } => {
                let length = if self.is_edited(slot) { period } else { 2 * period };
                let schedule = Schedule::every(length, Calendar::UTC).expect("whole seconds");
                SlotRequest::tick(schedule, wall_time(time))
            }
            Cadence::Interval => SlotRequest::min_interval(period, wall_time(time)),
        }
    }

    pub(crate) fn slot_name(&self, slot: u64) -> String {
        self.request_at(self.start_of(slot)).name().to_owned()
    }
}

impl Simulation {
    /// Starts the next command of an idle host.
    pub(super) fn launch(&mut self, host: usize) -> Option<Instance> {
        if self.config.max_skew > MAX_SKEW {
            let is_wrong = !self.faults_stopped && self.rng.percent(15);
            self.hosts[host].skew =
                self.rng.below(if is_wrong { self.config.max_skew } else { MAX_SKEW });
        }
        let time = self.world.now() + self.hosts[host].skew;
        // A start just before a period may count for that period, so its slot would be ambiguous.
        if time % self.config.period >= self.config.period * 8 / 9 || self.is_finished() {
            return None;
        }
        let slot = Some(self.config.slot_at(time)).filter(|slot| self.config.is_tick(*slot))?;
        // Ticks are missed while no replica runs.
        if self.config.has_schedule() && !self.faults_stopped && self.rng.percent(10) {
            self.hosts[host].wakes_at += self.rng.below(3 * self.config.period);
            return None;
        }
        let purpose = self.pick_purpose(slot);
        let is_catch_up = self.config.has_schedule()
            && purpose == Purpose::Slot(Mode::Scheduled, slot)
            && !self.faults_stopped
            && self.rng.percent(25);
        let max_delay = Duration::from_nanos(self.config.max_delay());
        let line = self.config.request_at(time).with_max_delay(max_delay, is_catch_up);
        let (mode, slot) = match purpose {
            Purpose::Slot(Mode::Rerun, slot) => {
                (Mode::Rerun, Some(line.select(&self.config.slot_name(slot)).expect("a past slot")))
            }
            Purpose::Slot(mode, _) => (mode, Some(line)),
            Purpose::Interval => (Mode::Scheduled, Some(line)),
            _ => (Mode::Scheduled, None),
        };
        let every = |periods| Deadline::Every(Duration::from_nanos(periods * self.config.period));
        let deadline = match purpose {
            Purpose::Slot(Mode::Scheduled, _) => every(2),
            Purpose::Slot(..) if self.config.has_schedule() => every(2),
            _ if self.rng.percent(70) => Deadline::Unchanged,
            _ => self.rng.pick(&[every(3), Deadline::Never]),
        };
        let (min, max) = self.config.backoff;
        let is_missing = !self.faults_stopped && self.rng.percent(5);
        let spec = JobSpec {
            max_attempts: if slot.is_some() { self.config.max_attempts } else { 1 },
            slot,
            mode,
            backoff: (Duration::from_nanos(min), Duration::from_nanos(max)),
            deadline,
            owner: format!("p{host}"),
            host: format!("p{host}"),
            start_failure: is_missing.then_some(ExitStatus::Code(127)),
        };
        self.log(host, || format!("starts for {purpose:?} with deadline {deadline:?}"));
        Some(Instance::new(host, purpose, self.mutate_spec(spec.clone()), spec))
    }

    fn pick_purpose(&mut self, slot: u64) -> Purpose {
        let scheduled = Purpose::Slot(Mode::Scheduled, slot);
        // This state is brief, and the one in which `forget` can do harm.
        if !self.faults_stopped
            && self.rules.is_success_in_run_record_only()
            && self.rng.percent(60)
        {
            self.world.fault_counts().add(Kind::JobForget);
            return Purpose::Forget;
        }
        if self.config.cadence == Cadence::Interval {
            return Purpose::Interval;
        }
        if self.faults_stopped || !self.rng.percent(self.config.manual_percent) {
            return scheduled;
        }
        let kind = self.rng.pick(&self.config.manual_commands);
        let purpose = match kind {
            Kind::JobRerunFailed => Purpose::Slot(Mode::RerunFailed, slot),
            Kind::JobRerun => Purpose::Slot(Mode::Rerun, slot),
            Kind::JobBackfill if slot > 1 => {
                let slot = 1 + self.rng.below(slot - 1);
                Purpose::Slot(Mode::Rerun, slot - u64::from(!self.config.is_tick(slot)))
            }
            // Behind a wrong clock, `--again` rewinds the job on purpose.
            Kind::JobAgain if self.config.max_skew == MAX_SKEW => Purpose::Slot(Mode::Again, slot),
            Kind::JobSlotless => Purpose::Slotless,
            Kind::JobUsedAsLock => Purpose::Lock,
            Kind::JobUsedAsService => Purpose::Service,
            Kind::JobPaused if self.config.store.is_none() => Purpose::Pause,
            Kind::JobForget => Purpose::Forget,
            _ => return scheduled,
        };
        self.world.fault_counts().add(kind);
        purpose
    }

    /// How the work ends if it keeps its lease, and after how long.
    pub(super) fn pick_work(&mut self) -> (RunEnd, u64) {
        let ttl = self.config.ttl;
        let max = self.rng.pick(&[ttl / 100, ttl / 4, ttl]);
        let duration = self.rng.below(max);
        if self.faults_stopped || self.rng.percent(self.config.success_percent) {
            return (RunResult::Succeeded.into(), duration);
        }
        let (kind, end, duration) = match self.rng.below(8) {
            0 => (Kind::JobHung, RunResult::TimedOut.into(), 2 * ttl),
            1 => (Kind::JobInterrupted, INTERRUPTED, duration),
            2 | 3 => (Kind::JobStartFailed, RunEnd::NOT_STARTED, 0),
            _ => (Kind::JobFailed, RunResult::Failed(Some(ExitStatus::Code(1))).into(), duration),
        };
        self.world.fault_counts().add(kind);
        (end, duration)
    }

    /// Sometimes hits the host just before this step, or while it is in progress.
    pub(super) fn aim_fault(&mut self, host: usize, step: Kind) {
        let (steps, percent) = &self.config.targets;
        if self.faults_stopped || !steps.contains(&step) || !self.rng.percent(*percent) {
            return;
        }
        let max = self.rng.pick(&[self.config.ttl / 2, 2 * self.config.ttl]);
        let duration = MS + self.rng.below(max);
        let (kind, fault) = match self.rng.below(6) {
            0 => (Kind::JobHostKilled, HostFault::Kill(duration)),
            1 => (Kind::JobHostPaused, HostFault::Pause(duration)),
            _ => (step, HostFault::Outage(duration)),
        };
        self.world.fault_counts().add(kind);
        self.log(host, || format!("{fault:?} {step:?}"));
        if kind == step && self.rng.percent(60) {
            return self.world.inject(host, fault);
        }
        let max_delay = self.rng.pick(&[MS / 10, MS, 20 * MS]);
        self.hosts[host].aimed_fault = Some((self.world.now() + self.rng.below(max_delay), fault));
    }
}
