//! One tick on one replica: what it waits for, and what its records mean.

use alloc::string::ToString;
use core::{mem, time::Duration};

use super::{Action, Cause, CronJob, Effect, JobView, Progress, shuffle_key};
use crate::{
    Backoff, Moment, Token, WallTime,
    backend::StoreError,
    job::{
        JobMachine, JobSpec, SlotRequest, calendar,
        plan::{Memory, Plan, Planner},
        record::{SlotRecord, last_taker},
        slot::Position,
    },
    work::{Job, Run},
};

/// How often a tick is read while its election is paused or the store is down.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A held election is watched. This only makes up for a notification that was lost.
const HELD_POLL_INTERVAL: Duration = Duration::from_secs(30);
/// Delays after a process has lost the election, or could not reach the store.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// Delays after a failed start. They are long, because each one pushes an older run out of the history.
const FAILURE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(3600));
/// How long a tick lets those of more frequent jobs go first, because they expire sooner.
const MAX_YIELD: Duration = Duration::from_secs(20);
/// A job's turn ends after this many starts, even if their ticks expired first. One start may have begun too
/// late. After two, the store is too slow for the job, which must not keep the others waiting.
const MAX_STARTS_PER_TURN: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// It waits until this time, and then until the scheduler has room for another start.
    Waiting(Moment),
    /// The records are being read, for the start with this id.
    Reading(u64),
    /// A process exists, for the start with this id.
    Started(u64),
    Done,
}

/// The attempts at a tick that this replica has started or read. It remembers them, because the store
/// may lose them in a failover.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Seen {
    pub(super) attempts: u16,
    /// A slot record that includes these attempts has at least this token.
    pub(super) min_token: Token,
}

#[derive(Debug, Clone)]
pub(super) struct TickState {
    pub(super) job: CronJob,
    /// The time of this tick.
    pub(super) at: WallTime,
    /// The time of the job's next tick.
    pub(super) next: WallTime,
    pub(super) is_catch_up: bool,
    /// Another version of the crontab has run it.
    pub(super) is_inherited: bool,
    pub(super) state: State,
    pub(super) cause: Cause,
    /// Some replica is known to have taken the tick's slot.
    is_taken: bool,
    pub(super) seen: Seen,
    /// When the latest read began.
    read_at: WallTime,
    /// The [`Self::target`] of the job's oldest tick that never got its turn. Later ticks inherit it as
    /// their rank, so that no job starves under overload.
    owed_since: Option<WallTime>,
    /// The starts that have begun in this turn.
    starts: u8,
    shuffle_key: u64,
    /// The failed attempt whose backoff this replica has waited out. It waits only once, because the
    /// backoff's end was set by another host, whose clock may be ahead.
    backed_off_from: Option<Token>,
    retry_backoff: Backoff,
    failure_backoff: Backoff,
}

impl TickState {
    /// The job's latest tick.
    pub(super) fn new(job: CronJob, wall: WallTime, is_catch_up: bool, seed: u64) -> Self {
        let at = job.schedule.latest(wall);
        Self {
            at,
            next: job.schedule.next(wall),
            is_catch_up,
            is_inherited: false,
            state: State::Waiting(Moment::default()),
            cause: Cause::Late,
            is_taken: false,
            seen: Seen::default(),
            read_at: at,
            owed_since: None,
            starts: 0,
            shuffle_key: shuffle_key(seed, &job.name, at),
            backed_off_from: None,
            retry_backoff: RETRY_BACKOFF,
            failure_backoff: FAILURE_BACKOFF,
            job,
        }
    }

    pub(super) fn successor(&self, wall: WallTime, seed: u64) -> Self {
        let tick = Self::new(self.job.clone(), wall, false, seed);
        Self { owed_since: self.owed_since.or(Some(tick.target())), starts: self.starts, ..tick }
    }

    /// When it is too late for the first attempt.
    fn start_deadline(&self) -> WallTime {
        self.next.min(self.at.after(self.job.max_delay))
    }

    /// When the tick should have started: after a third of the time until its start deadline, or `MAX_YIELD`
    /// if that is sooner. Ticks are ranked by this and not by their deadlines, or a daily job would wait
    /// behind frequent ones until it is too late.
    fn target(&self) -> WallTime {
        self.at.after(MAX_YIELD.min(self.start_deadline().since(self.at) / 3))
    }

    /// The tick with the lowest rank goes first.
    pub(super) fn rank(&self) -> (WallTime, u64) {
        (self.owed_since.unwrap_or_else(|| self.target()), self.shuffle_key)
    }

    fn end_turn(&mut self) {
        (self.owed_since, self.starts) = (None, 0);
    }

    /// Drops the rank that was inherited from an earlier tick, because that tick has run after all.
    pub(super) fn reset_rank(&mut self) {
        self.owed_since = self.owed_since.map(|_| self.target());
    }

    /// A tick normally expires at its start deadline. It lasts until the next tick if it may be retried,
    /// or if it was taken: its run is then watched, to report a loss.
    pub(super) fn has_expired(&self, wall: WallTime) -> bool {
        wall >= if self.job.max_attempts > 1 || self.is_taken {
            self.next
        } else {
            self.start_deadline()
        }
    }

    /// Whether the tick is neither known to have been taken, nor logged.
    pub(super) fn is_unaccounted(&self) -> bool {
        self.state != State::Done && !self.is_taken
    }

    pub(super) fn effect(&self, action: Action) -> Effect {
        Effect { name: self.job.name.clone(), tick: self.at, action }
    }

    pub(super) fn cancel(&self) -> Option<Effect> {
        let State::Started(id) = self.state else { return None };
        Some(self.effect(Action::Cancel(id)))
    }

    /// The tick's turn has come. It begins with a read, unless the job needs a candidate and the start deadline
    /// has not passed.
    pub(super) fn begin(&mut self, id: u64, wall: WallTime) -> Action {
        self.starts += 1;
        if self.starts >= MAX_STARTS_PER_TURN {
            self.end_turn();
        }
        if self.job.needs_candidate && wall < self.start_deadline() {
            return self.start(id, true);
        }
        (self.state, self.read_at) = (State::Reading(id), wall);
        Action::Read(id)
    }

    fn start(&mut self, id: u64, stays_queued: bool) -> Action {
        self.state = State::Started(id);
        Action::Start { id, is_catch_up: self.is_catch_up, stays_queued }
    }

    fn request(&self) -> SlotRequest {
        SlotRequest::tick(self.job.schedule.clone(), self.at)
            .with_max_delay(self.job.max_delay, self.is_catch_up)
    }

    fn is_taken_in(&self, view: &JobView, wall: WallTime) -> bool {
        let last = view.slot.as_ref().and_then(SlotRecord::newest);
        self.request().position(last, wall) == Position::Same || self.last_run_in(view).is_some()
    }

    fn last_run_in<'a>(&self, view: &'a JobView) -> Option<&'a Run> {
        let mut runs = view.job.iter().flat_map(Job::runs);
        runs.rfind(|run| run.took_slot() && calendar::parse(run.slot.as_str()) == Some(self.at))
    }

    /// Updates `seen` from the view, unless the view's token is lower, which means that the store has lost
    /// an attempt. A failed start also gives the slot back, but under its own token, so it does update `seen`.
    fn remember(&mut self, view: &JobView) {
        let run = self.last_run_in(view);
        let taker = view.slot.as_ref().map(last_taker);
        let min_token = taker.max(run.map(|run| run.token)).unwrap_or_default();
        if min_token >= self.seen.min_token {
            let attempts = run.map_or(self.is_taken.into(), |run| run.attempt);
            self.seen = Seen { attempts, min_token };
        }
    }

    /// Decides from the records what follows. The first case that applies wins: nothing is left to do; it is
    /// too late to start; the election is held or paused; a retry must wait for its backoff; a process starts.
    pub(super) fn on_read(
        &mut self,
        id: u64,
        view: Result<JobView, StoreError>,
        now: Moment,
        wall: WallTime,
    ) -> Option<Action> {
        let view = match view {
            Ok(view) => view,
            Err(StoreError::Unavailable { why }) => {
                return self.delay(Cause::Unavailable(why), now);
            }
            // The job machine copes with a damaged record, and reports a missing permission.
            Err(_) => return Some(self.start(id, true)),
        };
        self.is_taken = self.is_taken_in(&view, wall);
        self.remember(&view);
        if self.is_taken {
            self.end_turn();
        }
        let (request, job) = (self.request(), view.job.as_ref());
        let CronJob { max_attempts, backoff, needs_candidate, .. } = self.job;
        let spec =
            JobSpec { slot: Some(request.clone()), max_attempts, backoff, ..JobSpec::default() };
        let machine = JobMachine::new(spec.clone(), None);
        let is_late = wall >= self.start_deadline();
        self.state = State::Done;
        // The tick stays `Done` unless one of the cases below makes it wait or starts a process.
        if self.job.is_unnamed
            && !self.is_taken
            && job.is_some_and(|job| job.is_left_to_other_version(self.at))
        {
            return Some(Action::GiveUp(Cause::OtherVersion));
        }
        if machine.settled_by_runs(job).is_some() {
            return (!is_late).then_some(Action::GiveUp(Cause::NewSchedule));
        }
        if view.slot.as_ref().is_some_and(|slot| machine.settled(slot, job, wall).is_some()) {
            return None;
        }
        if is_late && !self.is_taken && self.read_at < self.start_deadline() {
            // Another replica may have taken the tick since this view.
            self.state = State::Waiting(now);
            return None;
        }
        if is_late && !self.is_taken {
            return Some(Action::GiveUp(self.cause.clone()));
        }
        if let Some(token) = view.holder {
            // A new holder is probably about to take the tick. Read once more, to see that.
            let is_starting = !self.is_taken && self.cause != Cause::Held;
            let delay = if is_starting { POLL_INTERVAL } else { HELD_POLL_INTERVAL };
            (self.state, self.cause) = (State::Waiting(now + delay), Cause::Held);
            return Some(Action::Watch(token));
        }
        if view.is_paused {
            return self.delay(Cause::Paused, now);
        }
        if let Some(slot) = &view.slot
            && let Plan::Retry(_, delay) =
                Planner::new(&spec, &request, &Memory::default(), (slot, job)).plan(wall)
            && !delay.is_zero()
            && self.backed_off_from.replace(slot.token) != Some(slot.token)
        {
            (self.state, self.cause) = (State::Waiting(now + delay), Cause::Late);
            return None;
        }
        Some(self.start(id, needs_candidate))
    }

    fn delay(&mut self, cause: Cause, now: Moment) -> Option<Action> {
        self.state = State::Waiting(now + POLL_INTERVAL);
        let previous = mem::replace(&mut self.cause, cause.clone());
        let is_new = mem::discriminant(&previous) != mem::discriminant(&cause);
        (is_new && !self.is_taken).then_some(Action::Delay(cause))
    }

    /// Why this expired tick has not run. `None` if it was taken, or was already reported.
    pub(super) fn cause_of_miss(
        &self,
        view: &Result<JobView, StoreError>,
        wall: WallTime,
    ) -> Option<Cause> {
        match view {
            _ if !self.is_unaccounted() => None,
            Ok(view) => (!self.is_taken_in(view, wall)).then(|| self.cause.clone()),
            Err(_) if self.cause == Cause::Stopped => Some(Cause::Stopped),
            Err(StoreError::Unavailable { why }) => Some(Cause::Unavailable(why.clone())),
            Err(error) => Some(Cause::Unavailable(error.to_string())),
        }
    }

    pub(super) fn on_progress(&mut self, progress: Progress) {
        self.end_turn();
        match progress {
            Progress::Waiting if self.cause == Cause::StartFailed => {}
            Progress::Waiting => self.cause = Cause::NotElected,
            // The process does not report its token, but that is higher than any seen before.
            Progress::Running => {
                self.is_taken = true;
                self.seen = Seen {
                    attempts: self.seen.attempts.saturating_add(1),
                    min_token: Token::new(self.seen.min_token.get().saturating_add(1)),
                };
            }
            Progress::Settled => self.state = State::Done,
        }
    }

    pub(super) fn on_exit(&mut self, has_failed: bool, now: Moment) {
        self.end_turn();
        // A failed start gives the slot back.
        self.is_taken = false;
        let (backoff, cause) = if has_failed {
            (&mut self.failure_backoff, Cause::StartFailed)
        } else {
            (&mut self.retry_backoff, Cause::NotElected)
        };
        (self.state, self.cause) = (State::Waiting(now + backoff.next_delay()), cause);
    }
}
