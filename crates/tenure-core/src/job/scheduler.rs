//! Decides when one replica of a crontab starts a process for a tick.
//!
//! A tick is *pending* until the job's records show that nothing is left to do, or until it expires.
//! To start it, the scheduler takes two steps. It first reads the records. If the election is vacant
//! and an attempt is due, it then starts a process. That process's [`JobMachine`](super::JobMachine)
//! decides again as the leader, so a stale read runs no tick twice.
//!
//! The two steps together are a *start*, and share one id. A start is *in flight* until its read
//! shows that no process is needed, or its process waits, runs or exits.
//!
//! **Invariant:** no start begins while [`MAX_FRESH`] recent ones, or [`MAX_IN_FLIGHT`] in all, are
//! in flight, or while `MAX_READS` of them wait for their reads.
//!
//! **Invariant:** a pending tick that ends is reported, unless it is known to have been taken.
//!
//! **Invariant:** a tick whose last attempt was seen does not start again, even if the store loses it.
//! These are the exceptions, with the seeds of `cargo xtask sim --jobs` that show them:
//!
//! - The scheduler recognises the loss by a record whose token is lower than the one that it saw. If a
//!   replica whose clock is behind runs an earlier tick first, that raises the token again (71001036).
//! - The scheduler forgets a job's latest tick if its own clock is set back by over [`MAX_SET_BACK`].
//! - A job that [needs a candidate](CronJob::needs_candidate) starts without a read, so the scheduler has
//!   no token to compare.

mod reconcile;
pub mod rollout;
mod tick;
mod types;

use alloc::{
    collections::{BTreeMap, VecDeque},
    vec::Vec,
};
use core::{mem, time::Duration};

use crate::{ElectionName, Moment, Token, WallTime, backend::StoreError, hash::fnv1a};
use tick::{State, TickState};
pub use types::{Action, Cause, CronJob, Effect, JobView, Past, Progress};

/// The most starts in flight that began recently. More would take so much CPU that running jobs miss
/// their renewals.
pub const MAX_FRESH: usize = 4;
/// How long a start counts towards [`MAX_FRESH`]. After that it probably waits for a slow store, and
/// uses no CPU.
const FRESH_TIME: Duration = Duration::from_secs(2);
/// The most starts in flight, whatever their age. Each has a connection to the store.
pub const MAX_IN_FLIGHT: usize = 12;
/// The most starts that wait for their reads. Those share one connection, so behind a pooler each further read
/// only delays the others.
const MAX_READS: usize = 4;
/// After this long, a start no longer counts as in flight, so that it cannot hold up the other jobs.
pub const START_TIMEOUT: Duration = Duration::from_secs(30);
/// A job's latest tick stays when the clock is set back by up to this much. Beyond that, the clock was probably
/// far ahead, and the job must not wait for that time to come.
pub const MAX_SET_BACK: Duration = Duration::from_secs(3600);
/// The wall clock may jump, so it is read at least this often.
const MAX_SLEEP: Duration = Duration::from_secs(1);

/// The scheduler of one replica. After each input, and after [`Scheduler::timeout`], call
/// [`Scheduler::poll`] until it returns `None`.
#[derive(Debug, Default)]
pub struct Scheduler {
    seed: u64,
    /// The latest tick of each job.
    ticks: BTreeMap<ElectionName, TickState>,
    /// Expired ticks that await a last read, oldest first, with the id of that read once it is sent. It shows
    /// whether another replica took the tick, and is never followed by a process.
    expired: Vec<(Option<u64>, TickState)>,
    /// The starts in flight, by their ids.
    in_flight: BTreeMap<u64, InFlight>,
    /// Starts and last reads take their ids from this one counter, so that `on_read` can tell them apart.
    last_id: u64,
    effects: VecDeque<Effect>,
}

#[derive(Debug, Clone, Copy)]
struct InFlight {
    began_at: Moment,
    is_reading: bool,
}

impl Scheduler {
    /// Replicas need different seeds, so that they rarely start the same job at once.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { seed, ..Self::default() }
    }

    /// Adds a job, or replaces one that was edited. A process that waits has the old command, so it
    /// is cancelled.
    pub fn insert(&mut self, job: CronJob, wall: WallTime) {
        let previous = self.ticks.get(&job.name).filter(|old| old.job.schedule == job.schedule);
        let is_catch_up = previous.is_none_or(|old| old.is_catch_up && wall < old.next);
        let latest = previous.map_or(wall, |old| old.at.max(wall));
        let mut tick = TickState::new(job, latest, is_catch_up, self.seed);
        if let Some(previous) = previous.filter(|old| old.at == tick.at) {
            (tick.seen, tick.is_inherited) = (previous.seen, previous.is_inherited);
        }
        self.replace(tick, wall);
    }

    /// Adds a job that may continue one of the crontab's previous version.
    pub fn insert_after(&mut self, job: CronJob, past: Past, wall: WallTime) {
        let mut tick = TickState::new(job, wall.max(past.done_until), past.is_catch_up, self.seed);
        tick.is_inherited = tick.at <= past.done_until;
        if tick.is_inherited && !tick.has_expired(wall) {
            self.effects.push_back(tick.effect(Action::GiveUp(Cause::OtherVersion)));
        }
        self.replace(tick, wall);
    }

    fn replace(&mut self, mut tick: TickState, wall: WallTime) {
        self.remove(&tick.job.name);
        if tick.is_inherited || tick.has_expired(wall) {
            tick.state = State::Done;
        }
        self.ticks.insert(tick.job.name.clone(), tick);
    }

    /// Removes a job. A run that has begun continues.
    pub fn remove(&mut self, name: &ElectionName) {
        self.effects.extend(self.ticks.remove(name).and_then(|tick| tick.cancel()));
    }

    /// Removes all jobs. Each pending tick is read once more, and reported unless another replica has
    /// taken it. If those reads take too long, follow up with [`Self::stop_without_reads`].
    pub fn stop(&mut self) {
        self.effects.retain(|effect| !matches!(effect.action, Action::Start { .. }));
        for mut tick in mem::take(&mut self.ticks).into_values() {
            self.effects.extend(tick.cancel());
            if tick.is_unaccounted() {
                tick.cause = Cause::Stopped;
                self.expired.push((None, tick));
            }
        }
        while self.send_last_read() {}
    }

    /// Removes all jobs, and reports their pending ticks at once. That includes the ticks whose last read
    /// is still outstanding.
    pub fn stop_without_reads(&mut self) {
        self.stop();
        self.effects.retain(|effect| !matches!(effect.action, Action::Read(_)));
        for (_, tick) in self.expired.drain(..).filter(|(_, tick)| tick.is_unaccounted()) {
            self.effects.push_back(tick.effect(Action::GiveUp(Cause::Stopped)));
        }
    }

    /// Returns the next effect.
    pub fn poll(&mut self, now: Moment, wall: WallTime) -> Option<Effect> {
        if self.effects.is_empty() {
            self.advance(wall);
            self.in_flight.retain(|_, start| now < start.began_at + START_TIMEOUT);
            self.begin_next(now, wall);
            // Ticks can expire faster than a distant store responds, so only one last read is under way.
            if self.expired.iter().all(|(read, _)| read.is_none()) {
                self.send_last_read();
            }
        }
        self.effects.pop_front()
    }

    /// How long the caller may sleep if there is no input.
    #[must_use]
    pub fn timeout(&self, now: Moment, wall: WallTime) -> Duration {
        let has_room = self.has_room(now);
        let timeouts = self.ticks.values().map(|tick| match tick.state {
            State::Waiting(until) if has_room => until.since(now).min(tick.next.since(wall)),
            _ => tick.next.since(wall),
        });
        timeouts.fold(MAX_SLEEP, Duration::min)
    }

    /// Handles the response to [`Action::Read`].
    pub fn on_read(
        &mut self,
        id: u64,
        view: Result<JobView, StoreError>,
        now: Moment,
        wall: WallTime,
    ) {
        let began_at = self.in_flight.remove(&id).map_or(now, |start| start.began_at);
        if self.expired.iter().any(|(read, _)| *read == Some(id)) {
            self.on_last_read(id, &view, wall);
        } else if let Some(tick) = self.ticks.values_mut().find(|it| it.state == State::Reading(id))
        {
            let action = tick.on_read(id, view, now, wall);
            // The read has led to a process, so the start stays in flight.
            if tick.state == State::Started(id) {
                self.in_flight.insert(id, InFlight { began_at, is_reading: false });
            }
            self.effects.extend(action.map(|action| tick.effect(action)));
        }
    }

    /// Reports the ticks of this read that nobody has taken. In an outage, it also reports those that have no
    /// read yet, which would otherwise pile up.
    fn on_last_read(&mut self, id: u64, view: &Result<JobView, StoreError>, wall: WallTime) {
        let is_outage = matches!(view, Err(StoreError::Unavailable { .. }));
        let is_covered =
            |(read, _): &mut (Option<u64>, TickState)| read.map_or(is_outage, |read| read == id);
        for (_, tick) in self.expired.extract_if(.., is_covered) {
            if let Some(cause) = tick.cause_of_miss(view, wall) {
                self.effects.push_back(tick.effect(Action::GiveUp(cause)));
            } else if let Some(latest) = self.ticks.get_mut(&tick.job.name) {
                latest.reset_rank();
            }
        }
    }

    /// Sends one read for the oldest expired tick that has none, and for the later ones of its job. Returns
    /// false if there is no such tick.
    fn send_last_read(&mut self) -> bool {
        let mut unread = self.expired.iter_mut().filter(|(read, _)| read.is_none()).peekable();
        let Some((_, oldest)) = unread.peek() else { return false };
        self.last_id += 1;
        let effect = oldest.effect(Action::Read(self.last_id));
        for (read, _) in unread.filter(|(_, tick)| tick.job.name == effect.name) {
            *read = Some(self.last_id);
        }
        self.effects.push_back(effect);
        true
    }

    /// For the process of [`Action::Start`]: its [`final_attempt`](super::RunOptions::final_attempt).
    #[must_use]
    pub fn final_attempt(&self, name: &ElectionName) -> Option<Token> {
        let TickState { seen, job, .. } = self.ticks.get(name)?;
        (seen.attempts >= job.max_attempts).then_some(seen.min_token)
    }

    /// Call this when the tenure of [`Action::Watch`] may have ended. The tick is then read again.
    pub fn on_change(&mut self, name: &ElectionName) {
        if let Some(TickState { state: State::Waiting(until), cause: Cause::Held, .. }) =
            self.ticks.get_mut(name)
        {
            *until = Moment::default();
        }
    }

    /// Handles a report from the process of [`Action::Start`].
    pub fn on_progress(&mut self, id: u64, progress: Progress) {
        if progress != Progress::Settled {
            self.in_flight.remove(&id);
        }
        let mut ticks = self.ticks.values_mut().chain(self.expired.iter_mut().map(|(_, it)| it));
        if let Some(tick) = ticks.find(|tick| tick.state == State::Started(id)) {
            tick.on_progress(progress);
        }
    }

    /// The process has exited. `has_failed` means that this replica could not start the command.
    pub fn on_exit(&mut self, id: u64, has_failed: bool, now: Moment) {
        self.in_flight.remove(&id);
        if let Some(tick) = self.ticks.values_mut().find(|tick| tick.state == State::Started(id)) {
            tick.on_exit(has_failed, now);
        }
    }

    /// Ends the ticks that have expired, and begins those that have come.
    fn advance(&mut self, wall: WallTime) {
        for tick in self.ticks.values_mut() {
            let was_set_back = tick.at.since(wall) > MAX_SET_BACK;
            if tick.state != State::Done && (tick.has_expired(wall) || was_set_back) {
                self.effects.extend(tick.cancel());
                if tick.is_unaccounted() && !was_set_back {
                    self.expired.push((None, tick.clone()));
                }
                tick.state = State::Done;
            }
            if was_set_back {
                // Some ticks will come again. The slot record refuses those.
                *tick = TickState::new(tick.job.clone(), wall, true, self.seed);
                tick.state = State::Done;
            } else if wall >= tick.next {
                *tick = tick.successor(wall, self.seed);
            }
        }
    }

    fn has_room(&self, now: Moment) -> bool {
        let fresh = self.in_flight.values().filter(|start| now < start.began_at + FRESH_TIME);
        let reads = self.in_flight.values().filter(|start| start.is_reading);
        self.in_flight.len() < MAX_IN_FLIGHT
            && fresh.count() < MAX_FRESH
            && reads.count() < MAX_READS
    }

    fn begin_next(&mut self, now: Moment, wall: WallTime) {
        if !self.has_room(now) {
            return;
        }
        let ticks = self.ticks.values_mut();
        let ready =
            ticks.filter(|tick| matches!(tick.state, State::Waiting(until) if until <= now));
        if let Some(tick) = ready.min_by_key(|tick| tick.rank()) {
            self.last_id += 1;
            let action = tick.begin(self.last_id, wall);
            let is_reading = matches!(action, Action::Read(_));
            self.in_flight.insert(self.last_id, InFlight { began_at: now, is_reading });
            self.effects.push_back(tick.effect(action));
        }
    }
}

/// Sorts the jobs that are due at one tick. Each replica gets a different order.
fn shuffle_key(seed: u64, name: &ElectionName, tick: WallTime) -> u64 {
    let salt = (seed ^ tick.as_micros()).to_le_bytes();
    fnv1a(salt.into_iter().chain(name.as_str().bytes()).chain(salt))
}
