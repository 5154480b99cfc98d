//! Decides from the slot record and the run record whether a job runs, for which slot, and as which attempt.
//!
//! The requested slot is compared with the newest recorded one. For a scheduled start, a newer slot is taken,
//! the same slot is retried if it has failed, and an older slot is skipped. A start by a person (see `Mode`)
//! may also repeat a slot that has succeeded, or run an older one.

use alloc::{borrow::ToOwned, string::String, vec::Vec};
use core::{cmp::Ordering, time::Duration};

use super::{
    JobSpec, LostRun, Mode, Skip, SkipReason, SlotHolder, SlotRequest, Start, StartError, Warning,
    calendar,
    record::{RunStatus, SlotRecord},
    slot::{Cadence, Position},
    zones::split_owner,
};
use crate::{
    Token, WallTime,
    backend::Slot,
    work::{Gap, Job, Run, RunReason, RunResult},
};

/// What an instance knows about its earlier tenures, and the records may lack.
#[derive(Debug, Clone, Default)]
pub(super) struct Memory {
    /// The tenure in which its work succeeded.
    pub(super) succeeded: Option<Token>,
    /// The slot of its last attempt.
    pub(super) attempted: Option<String>,
    /// The tenures that it lost while taking the slot, so that their work never started. Each has its attempt
    /// number.
    pub(super) unused: Vec<(Token, u16)>,
}

impl Memory {
    /// Whether the request is to catch up on a tick from before the job had that schedule.
    pub(super) fn is_before_schedule(&self, request: &SlotRequest, job: Option<&Job>) -> bool {
        let tick = request.as_tick().filter(|tick| tick.is_catch_up && self.attempted.is_none());
        tick.is_some_and(|tick| {
            tick.previous(job).is_none()
                && !job.is_some_and(|job| job.was_declared_by(&tick.schedule, tick.at))
        })
    }
}

#[derive(Debug)]
pub(super) enum Plan {
    /// Take a new slot. The pair is the name that old releases compare (`legacy` in `record.rs`), and the
    /// name that this release records.
    New(Start, (String, String)),
    /// Take the recorded slot again, after this delay.
    Retry(Start, Duration),
    /// Run, and leave the slot record as it is.
    Extra(Start),
    Skip(Skip),
    Refuse(StartError),
}

/// The two records, read together.
pub(super) struct Planner<'a> {
    spec: &'a JobSpec,
    request: &'a SlotRequest,
    memory: &'a Memory,
    /// The run record, if it has runs.
    job: Option<&'a Job>,
    /// The same, also for a job that was only declared.
    record: Option<&'a Job>,
    /// The newest slot, if any was taken.
    pub(super) last: Option<SlotRecord<'a>>,
    pub(super) holder: SlotHolder,
    /// The newest slot's name in run records.
    label: String,
}

impl<'a> Planner<'a> {
    pub(super) fn new(
        spec: &'a JobSpec,
        request: &'a SlotRequest,
        memory: &'a Memory,
        (slot, record): (&'a Slot, Option<&'a Job>),
    ) -> Self {
        // A job that was only declared has no runs to learn from, so treat it as having no record.
        let job = record.filter(|job| !job.runs().is_empty());
        let last = SlotRecord::newest(slot);
        let holder = last.map_or_else(SlotHolder::default, |last| SlotHolder {
            slot: last.slot.to_owned(),
            token: last.token.unwrap_or(slot.token),
            owner: split_owner(last.owner).1.to_owned(),
        });
        Self {
            spec,
            request,
            memory,
            job,
            record,
            last,
            label: request.label(&holder.slot),
            holder,
        }
    }

    /// The recorded runs, latest first.
    fn runs(&self) -> impl Iterator<Item = &'a Run> + use<'a> {
        self.job.into_iter().flat_map(|job| job.runs().iter().rev().chain(job.last_success()))
    }

    /// The runs of the newest slot, latest first.
    fn attempts(&self) -> impl Iterator<Item = &'a Run> {
        let is_match = |run: &Run| run.token == self.holder.token || is_for(run, &self.label);
        self.runs().filter(move |run| run.took_slot() && is_match(run))
    }

    pub(super) fn has_attempts(&self) -> bool {
        self.attempts().next().is_some()
    }

    /// Whether the newest slot was started, and nothing says that it succeeded.
    pub(super) fn has_failed(&self) -> bool {
        self.last.is_some_and(|last| matches!(last.status, RunStatus::Started | RunStatus::Failed))
            && self.memory.succeeded != Some(self.holder.token)
            && self.attempts().all(|run| run.result != RunResult::Succeeded)
            && self.recorded_success(&self.label).is_none()
    }

    /// The slot record with its missing result filled in from the run record. `None` if this host has another
    /// schedule or period, because it then cannot tell which runs belong to that slot.
    pub(super) fn completed_record(&self) -> Option<String> {
        let is_other_tick = self.request.as_tick().is_some()
            && self.request.is_of_other_calendar(&self.holder.slot);
        self.last
            .filter(|_| !is_other_tick && self.foreign_slot().is_none())?
            .with_result(!self.has_failed())
    }

    /// The newest slot's last attempt, if it was lost. Only the tenure whose plan replaces the
    /// unfinished slot record finds it, so one host reports it.
    pub(super) fn lost_run(&self, plan: &Plan) -> Option<LostRun> {
        let (job, run) = (self.job?, self.attempts().next()?.clone());
        let is_final =
            job.follow_up().is_some_and(|(token, it)| token == run.token && it.retry_at.is_none());
        let is_replaced = match plan {
            Plan::New(..) => true,
            Plan::Skip(_) => self.completed_record().is_some(),
            _ => false,
        };
        let is_unfinished = self.last?.status == RunStatus::Started && self.has_failed();
        Some(LostRun { run, had_attempts_left: false, is_inherited: false })
            .filter(|lost| is_final && is_replaced && is_unfinished && !lost.is_settled_by(job))
    }

    fn recorded_success(&self, label: &str) -> Option<SlotHolder> {
        let run =
            self.runs().find(|run| run.result == RunResult::Succeeded && is_for(run, label))?;
        Some(SlotHolder {
            slot: label.to_owned(),
            token: run.token,
            owner: run.host.as_str().to_owned(),
        })
    }

    /// The newest slot if its start failed. It is still free, so only the run record names it.
    fn unstarted(&self) -> Option<&'a str> {
        let latest = self.runs().find(|run| !run.is_backfill && !run.slot.as_str().is_empty())?;
        (latest.reason == Some(RunReason::StartFailed) && latest.has_whole_slot())
            .then(|| latest.slot.as_str())
    }

    /// The newest slot as its own host named it, if this host has another period or time zone.
    fn foreign_slot(&self) -> Option<&'a str> {
        if let Some(slot) = self.unstarted() {
            return self.request.is_of_other_calendar(slot).then_some(slot);
        }
        let slot = self.attempts().next()?.slot.as_str();
        (calendar::parse(slot) != calendar::parse(&self.label)).then_some(slot)
    }

    /// Plans by the slot's position, and then skips a scheduled tick that is too late, older than its
    /// schedule, or left to another version of its crontab.
    pub(super) fn plan(&self, now: WallTime) -> Plan {
        let plan = self.plan_by_position(now);
        let tick = self.request.as_tick().filter(|_| self.spec.mode == Mode::Scheduled);
        let Some(tick) = tick else { return plan };
        let reason = match &plan {
            Plan::New(..) if now >= tick.expires_at => SkipReason::Superseded,
            Plan::Retry(..) if now >= tick.schedule.next(tick.at) => SkipReason::Superseded,
            _ if self.memory.is_before_schedule(self.request, self.record) => SkipReason::Done,
            Plan::New(..) | Plan::Retry(..)
                if tick.ends_at_removal
                    && self.record.is_some_and(|job| job.is_left_to_other_version(tick.at)) =>
            {
                SkipReason::Superseded
            }
            _ => return plan,
        };
        Plan::Skip(Skip { reason, holder: SlotHolder::default() })
    }

    /// The slots that this plan shows to be missed.
    pub(super) fn gap(&self, plan: &Plan) -> Option<Gap> {
        match plan {
            Plan::New(start, _) | Plan::Retry(start, _) => {
                self.request.as_tick()?.gap_before(&start.slot, self.last, self.job)
            }
            Plan::Skip(Skip { reason: SkipReason::Superseded, .. }) => {
                self.request.overtaken(self.job?)
            }
            _ => None,
        }
    }

    /// The fingerprint of the schedule that was in force at the plan's slot, if that is known. A
    /// rerun may be for a tick from before an edit, so it needs an earlier run as evidence.
    pub(super) fn schedule(&self, plan: &Plan) -> Option<u32> {
        let (Plan::New(start, _) | Plan::Retry(start, _) | Plan::Extra(start)) = plan else {
            return None;
        };
        let tick = self.request.as_tick()?;
        let is_known = self.spec.mode == Mode::Scheduled
            || tick.previous(self.job)? <= calendar::parse(&start.slot)?;
        is_known.then_some(tick.schedule.fingerprint)
    }

    fn plan_by_position(&self, now: WallTime) -> Plan {
        let mode = self.spec.mode;
        // With a minimum interval, an instance that has made an attempt only retries that slot. It takes no
        // new one, even if the interval has passed meanwhile.
        if let Some(slot) = self.memory.attempted.as_ref().filter(|_| self.request.counts_starts())
        {
            return match self.has_failed() {
                true if *slot == self.label => self.retry(now),
                false if self.label >= *slot => self.skip(SkipReason::Done),
                _ => self.skip(SkipReason::Unfinished),
            };
        }
        match (mode, self.foreign_slot()) {
            (Mode::Rerun | Mode::RerunFailed, Some(slot)) => {
                return Plan::Refuse(StartError::ForeignSlot(slot.to_owned()));
            }
            (Mode::RerunFailed, None) => return self.rerun_failed(now),
            (Mode::Rerun, None)
                if self.unstarted().is_some_and(|slot| self.request.precedes(slot)) =>
            {
                return self.extra(true);
            }
            _ => {}
        }
        if let Some(plan) = self.plan_across_zones(now) {
            return plan;
        }
        match (self.request.position(self.last, now), mode) {
            (Position::Newer, _) => self.take_new(self.request, now),
            (Position::Same, _) if self.has_failed() => self.retry(now),
            (Position::Same, Mode::Scheduled) => self.skip(SkipReason::Done),
            (Position::Same, _) => self.extra(false),
            (Position::Older, Mode::Scheduled) => {
                match self.recorded_success(self.request.name()) {
                    // A named slot is a version. Its caller is told the newest one that has run, and not its
                    // own.
                    Some(_) if self.request.cadence == Cadence::Named => {
                        self.skip(SkipReason::Done)
                    }
                    Some(holder) => Plan::Skip(Skip { reason: SkipReason::Done, holder }),
                    None => self.skip(SkipReason::Superseded),
                }
            }
            (Position::Older, _) | (_, Mode::Rerun) => self.extra(true),
            // After `forget`, a job may change its kind of slot.
            (Position::OtherKind, _) if !self.has_failed() && self.job.is_some() => {
                self.skip(SkipReason::OtherKind)
            }
            (_, Mode::Again) => self.take_new(self.request, now),
            _ => self.skip(SkipReason::Blocked),
        }
    }

    /// Refuses a start whose machine has another zone than the newest run, and skips a fixed time of
    /// day that has run under another offset. Retries are left to the hosts with that offset.
    fn plan_across_zones(&self, now: WallTime) -> Option<Plan> {
        let mode = self.spec.mode;
        let run =
            self.attempts().next().filter(|_| matches!(mode, Mode::Scheduled | Mode::Again))?;
        let (label, (zone_name, _)) = (run.slot.as_str(), split_owner(self.last?.owner));
        if self.request.has_other_zone(label, zone_name) {
            return Some(Plan::Refuse(StartError::OtherZone(label.to_owned())));
        }
        let reason = match self.request.compare_local_time(label)? {
            _ if mode == Mode::Again => return None,
            _ if self.request.position(self.last, now) != Position::Newer => return None,
            Ordering::Greater => return None,
            Ordering::Equal if self.has_failed() => SkipReason::Unfinished,
            Ordering::Equal => SkipReason::Done,
            Ordering::Less => SkipReason::Superseded,
        };
        // The user is told of this host's slot, which has the same local time.
        let slot = if reason == SkipReason::Superseded { label } else { self.request.name() };
        let holder = SlotHolder { slot: slot.to_owned(), ..self.holder.clone() };
        Some(Plan::Skip(Skip { reason, holder }))
    }

    /// Reruns the newest slot if it has failed. One whose start failed was never taken, so it is taken as new.
    fn rerun_failed(&self, now: WallTime) -> Plan {
        let unstarted = self.unstarted().and_then(|slot| self.request.select(slot).ok());
        let is_own =
            matches!(self.request.position(self.last, now), Position::Newer | Position::Same);
        match unstarted.filter(|request| request.position(self.last, now) == Position::Newer) {
            Some(request) => self.take_new(&request, now),
            None if !self.has_failed() => {
                Plan::Refuse(StartError::NothingFailed(self.last.map(|_| self.label.clone())))
            }
            None if is_own => self.retry(now),
            None => Plan::Refuse(StartError::ForeignSlot(self.label.clone())),
        }
    }

    fn take_new(&self, request: &SlotRequest, now: WallTime) -> Plan {
        let names = request.recorded_names(now);
        let label = request.label(&names.1);
        let warning = match (self.spec.mode, self.recorded_success(&label)) {
            (Mode::Scheduled | Mode::RerunFailed, Some(holder)) => {
                return Plan::Skip(Skip { reason: SkipReason::Done, holder });
            }
            _ if request.must_be_known && !self.runs().any(|run| run.is_for(&label)) => {
                return Plan::Refuse(StartError::ConstantName(label));
            }
            (Mode::Again, _) if self.has_failed() => {
                Some(Warning::SkipsFailedSlot(self.label.clone()))
            }
            (Mode::Rerun, _) if self.last.is_none() && self.job.is_none() => {
                Some(Warning::UnknownJob)
            }
            _ => self.foreign_slot().map(|slot| Warning::OtherCalendar(slot.to_owned())),
        };
        Plan::New(Start { warning, ..self.start(label, 1) }, names)
    }

    /// Plans the next attempt at the newest slot. An attempt that this instance took but never started is
    /// repeated under the same number. A start by a person ignores the backoff and the limit on attempts.
    fn retry(&self, now: WallTime) -> Plan {
        let retry = |attempt, delay| Plan::Retry(self.start(self.label.clone(), attempt), delay);
        let unused = self.memory.unused.iter().find(|(token, _)| *token == self.holder.token);
        // The first attempt may have no record, for example if an older version ran it.
        let count = self.attempts().map(|run| run.attempt).max().unwrap_or(1);
        match (unused, self.spec.mode) {
            (Some((_, attempt)), _) => retry(*attempt, Duration::ZERO),
            (_, Mode::Again) => retry(1, Duration::ZERO),
            (_, Mode::Rerun | Mode::RerunFailed) => retry(count.saturating_add(1), Duration::ZERO),
            _ if self.is_out_of_time() => self.skip(SkipReason::Unfinished),
            _ if count < self.spec.max_attempts => retry(count + 1, self.remaining_backoff(now)),
            _ => self.skip(SkipReason::Unfinished),
        }
    }

    /// Whether the last attempt's host found no time for a retry before the next tick. A host whose clock is
    /// behind must accept that too.
    fn is_out_of_time(&self) -> bool {
        let last = self.job.and_then(Job::follow_up);
        last.is_some_and(|(token, follow_up)| {
            token == self.holder.token && follow_up.is_out_of_time
        })
    }

    fn remaining_backoff(&self, now: WallTime) -> Duration {
        // If a tenure takes a later slot and gives it back, its token stays on this slot's record. Its run
        // then looks like a lost attempt at this slot. So a run without a result counts only if it names this
        // slot.
        let is_certain = |run: &&Run| {
            !matches!(run.result, RunResult::Running | RunResult::Lost)
                || run.is_for(&self.label)
                || is_for(run, &self.label)
        };
        match self.attempts().find(is_certain) {
            Some(Run { ended: Some(ended), attempt, result, .. }) if *result != RunResult::Lost => {
                self.spec.backoff_after(*attempt).saturating_sub(now.since(*ended))
            }
            _ => Duration::ZERO,
        }
    }

    fn extra(&self, is_backfill: bool) -> Plan {
        let warning = Some(Warning::Repeats(self.holder.clone()));
        Plan::Extra(Start { is_backfill, warning, ..self.start(self.request.name().to_owned(), 1) })
    }

    fn start(&self, slot: String, attempt: u16) -> Start {
        let has_attempts_left =
            self.spec.mode == Mode::Scheduled && attempt < self.spec.max_attempts;
        Start { slot, attempt, has_attempts_left, ..Start::default() }
    }

    fn skip(&self, reason: SkipReason) -> Plan {
        Plan::Skip(Skip { reason, holder: self.holder.clone() })
    }
}

/// Whether a run belongs to the slot. Compares times, because hosts in different time zones format
/// the same time differently. A name that the run record had to cut matches nothing.
fn is_for(run: &Run, slot: &str) -> bool {
    let time = calendar::parse(slot);
    run.slot.as_str() == slot || (time.is_some() && time == calendar::parse(run.slot.as_str()))
}
