//! What a supervisor does next: start, soft stop, hard kill, resign, exit.
//!
//! No clock, no processes, no sockets: every input comes with the time, and what must be done
//! comes out of [`Machine::poll`], to be carried out in order before the next input. The shell
//! around it is `supervisor`.
//!
//! **Invariant:** leadership is given up only after [`Input::TreeEmpty`], which the kernel
//! proves: whatever could act in its name is dead.
//! **Invariant:** nothing is started when there would be no time left to stop it.

mod due;
mod ending;
mod restart;
#[cfg(test)]
mod tests;
mod words;

use std::{collections::VecDeque, time::Duration};

use tenure_core::Moment;

use ending::Verdict;
pub(crate) use ending::{ALARM, Cause, End, FAILED, LOST, LOST_KILLED, UNKNOWN};
use restart::Failures;
pub(crate) use words::{Effect, Input, OnExit, Phase, Rules};

/// The signals that ask to end.
pub(crate) const STOP_SIGNALS: [i32; 3] = [2, 3, 15];
const HANG_UP: i32 = 1;
const INTERRUPT: i32 = 2;
/// What comes so soon after a request to end is the same one: `timeout` and service managers send
/// it to the process and to its group.
pub(crate) const SAME_REQUEST: Duration = Duration::from_millis(200);

/// One supervisor, from its start to its exit code.
#[derive(Debug)]
pub(crate) struct Machine {
    rules: Rules,
    phase: Phase,
    began: Moment,
    /// Until when this process may believe that it leads.
    deadline: Option<Moment>,
    /// Something that was started here may be alive.
    tree: bool,
    /// The last hard kill of what runs now.
    struck: Option<Moment>,
    /// How many hard kills there were.
    strikes: u32,
    /// The reason to stop what runs now was told already.
    told: bool,
    /// The command of this tenure did not stop by itself.
    killed: bool,
    alarmed: bool,
    /// Somebody else is known to lead.
    rival: bool,
    /// Why the present tenure, or the wait for it, ends.
    why: Option<Cause>,
    /// The user wants an end, whatever else happens.
    leave: Option<Cause>,
    /// When the first request to end came.
    asked: Option<Moment>,
    /// Something was begun in this tenure.
    begun: bool,
    /// A place in the queue was kept when leadership was given up last.
    stays: bool,
    /// How the command of this tenure ended.
    end: Option<End>,
    started: Moment,
    /// The command of this tenure last ran for long enough to count as a successful start.
    ran_stably: bool,
    /// Restarts in this tenure.
    restarts: u32,
    failures: Failures,
    has_attempts_left: bool,
    /// The exit code of this instance's last attempt, which failed.
    failed_attempt: Option<u8>,
    effects: VecDeque<Effect>,
}

impl Machine {
    pub(crate) fn new(rules: Rules, now: Moment) -> Self {
        let mut machine = Self {
            rules,
            phase: Phase::Preparing,
            began: now,
            deadline: None,
            tree: false,
            struck: None,
            strikes: 0,
            told: false,
            killed: false,
            alarmed: false,
            rival: false,
            why: None,
            leave: None,
            asked: None,
            begun: false,
            stays: false,
            end: None,
            started: now,
            ran_stably: false,
            restarts: 0,
            failures: Failures::default(),
            has_attempts_left: false,
            failed_attempt: None,
            effects: VecDeque::new(),
        };
        machine.effects.push_back(Effect::Prepare);
        machine
    }

    /// The next thing to do, until there is none.
    pub(crate) fn poll(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// Whether a hard kill is under way.
    pub(crate) fn kills(&self) -> bool {
        self.struck.is_some()
    }

    /// How often what runs now was killed.
    pub(crate) fn strikes(&self) -> u32 {
        self.strikes
    }

    /// How the command of this tenure ended last.
    pub(crate) fn end(&self) -> Option<End> {
        self.end
    }

    /// While it waits before another start: how many there were, and how long it waits.
    pub(crate) fn rests(&self) -> (u32, Duration) {
        match self.phase {
            Phase::Resting { .. } => (self.restarts, self.failures.delay),
            _ => (0, Duration::ZERO),
        }
    }

    /// Whether the user has asked this instance to exit.
    pub(crate) fn is_leaving(&self) -> bool {
        self.leave.is_some()
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    /// Why the present tenure ended or is about to.
    pub(crate) fn why(&self) -> Option<Cause> {
        self.why
    }

    /// A renewal was acknowledged, as with [`Input::Deadline`]. What follows from that waits for
    /// the next input, which was seen before and would be taken for news of what has begun since.
    pub(crate) fn renewed(&mut self, deadline: Moment) {
        if let Some(known) = &mut self.deadline {
            *known = deadline;
        }
    }

    /// Takes in what happened.
    pub(crate) fn handle(&mut self, input: Input, now: Moment) {
        match input {
            Input::Prepared if self.phase == Phase::Preparing => {
                self.phase = Phase::Contending;
                self.act(Effect::Contend);
            }
            Input::AttemptsLeft(any) => self.has_attempts_left = any,
            Input::Elected(deadline) => self.on_elected(deadline, now),
            Input::Deadline(deadline) => self.renewed(deadline),
            Input::Lost(left) => self.on_lost(left, now),
            Input::HandoverAsked if self.leads() => self.stop(Cause::Handover, now),
            Input::Failed => self.stop(Cause::Failed, now),
            Input::NoAnswer => self.stop(Cause::Unknown, now),
            Input::Rival(known) => self.rival = known,
            Input::NothingToDo if self.phase == Phase::Contending => {
                self.stop(Cause::NothingToDo, now);
            }
            Input::SlotLost if self.phase == Phase::Contending => self.stop(Cause::SlotLost, now),
            Input::SlotPassed if self.phase == Phase::Contending => {
                self.stop(Cause::SlotPassed, now);
            }
            Input::GiveUp if self.phase == Phase::Contending => self.give_up(now),
            Input::HookDone { ok } => self.on_hook(ok, now),
            Input::StartFailed(code)
                if matches!(self.phase, Phase::Running | Phase::Promoting { .. }) =>
            {
                self.stop(Cause::StartFailed(code), now);
            }
            Input::JobStarted => self.tree = true,
            Input::ChildExited(end) => self.on_child_exited(end, now),
            Input::TreeEmpty => self.on_tree_empty(now),
            Input::Signal(signal) => self.on_signal(signal, false, now),
            Input::Interrupted => self.on_signal(INTERRUPT, true, now),
            Input::Hurry(signal) if self.tree => self.hurry(signal, now),
            Input::CheckFailed if self.leads() => self.stop(Cause::CheckFailed, now),
            Input::AddressLost if self.leads() => self.stop(Cause::AddressLost, now),
            Input::FrontGone => self.on_front_gone(now),
            Input::Released if self.phase == Phase::Releasing => self.on_released(now),
            _ => {}
        }
        self.advance(now, input == Input::Tick);
    }

    fn act(&mut self, effect: Effect) {
        self.effects.push_back(effect);
    }

    /// Whether this process leads, and nothing speaks against that.
    fn leads(&self) -> bool {
        matches!(
            self.phase,
            Phase::Renewing
                | Phase::Promoting { .. }
                | Phase::Delaying { .. }
                | Phase::Running
                | Phase::Resting { .. }
                | Phase::Holding
        )
    }

    fn on_elected(&mut self, deadline: Moment, now: Moment) {
        if self.phase != Phase::Contending {
            // Too late: the candidacy is being given up already.
            return;
        }
        (self.deadline, self.why, self.end, self.killed) = (Some(deadline), None, None, false);
        self.restarts = 0;
        self.begun = false;
        self.ran_stably = false;
        self.phase = Phase::Renewing;
        if !self.is_at_risk(now) {
            self.begin(now);
        }
    }

    /// There is enough of the lease to begin, and to stop again.
    pub(super) fn begin(&mut self, now: Moment) {
        self.begun = true;
        if self.rules.promote {
            self.tree = true;
            self.phase = Phase::Promoting { until: now + self.rules.hook_timeout };
            self.act(Effect::Promote);
        } else {
            self.delay(now);
        }
    }

    fn delay(&mut self, now: Moment) {
        if self.rules.delay.is_zero() {
            self.start(now);
        } else {
            self.phase = Phase::Delaying { until: now + self.rules.delay };
        }
    }

    fn start(&mut self, now: Moment) {
        self.tree = true;
        self.started = now;
        self.phase = Phase::Running;
        self.end = None;
        self.act(Effect::Start);
    }

    fn on_hook(&mut self, ok: bool, now: Moment) {
        match self.phase {
            // Too late to begin: what follows is that everything stops.
            Phase::Promoting { .. } if ok && self.is_at_risk(now) => {}
            Phase::Promoting { .. } if ok => self.delay(now),
            Phase::Promoting { .. } => self.stop(Cause::PromoteFailed, now),
            // What the hook left behind goes before leadership does.
            Phase::Demoting { .. } if self.tree => self.kill(now),
            _ => {}
        }
    }

    fn on_child_exited(&mut self, end: End, now: Moment) {
        self.end = Some(end);
        self.failures.last_exit = Some(end);
        match self.phase {
            // A supervisor that wakes after its lease finds the command killed by others, in
            // time.
            Phase::Running if self.deadline.is_some_and(|at| now >= at) => {
                self.stop(Cause::Lost, now);
            }
            Phase::Running if self.is_at_risk(now) => self.stop(Cause::AtRisk, now),
            Phase::Running => self.stop(Cause::Exited, now),
            // What the command leaves behind was not asked to stop yet.
            Phase::Stopping { .. } if self.struck.is_none() => self.soft_stop(),
            _ => {}
        }
    }

    /// A store may end a lease before its time: after a failover, or because somebody has deleted what it
    /// kept. What runs then is killed at once, and is late only if it outlives that.
    fn on_lost(&mut self, left: Option<Moment>, now: Moment) {
        let Some(known) = self.deadline else { return };
        let at_once = known.min(now + self.rules.budget.kill_margin);
        self.deadline = Some(left.unwrap_or(at_once));
        self.stop(Cause::Lost, now);
    }

    /// The tenure, or the wait for it, is to end.
    fn stop(&mut self, why: Cause, now: Moment) {
        match self.phase {
            Phase::Releasing | Phase::Over => return,
            Phase::Stopping { .. } | Phase::Demoting { .. } => {
                // A loss outweighs the wish that came before it.
                if why == Cause::Lost {
                    self.why = Some(why);
                }
                return;
            }
            Phase::Running => self.note_run_time(now),
            _ => {}
        }
        self.why = Some(why);
        if self.tree {
            let budget = &self.rules.budget;
            let timeout = if why.is_orderly() { budget.drain_timeout } else { budget.stop_timeout };
            self.phase = Phase::Stopping { until: now + timeout };
            match why {
                // The signal itself is passed on, and asks to stop.
                Cause::Signal(_) => {}
                Cause::FrontGone => self.kill(now),
                _ => self.soft_stop(),
            }
        } else {
            self.settle(now);
        }
    }

    /// Ends the wait. That another candidate leads must be known: callers take that for the job
    /// being done, and it might not be.
    fn give_up(&mut self, now: Moment) {
        self.stop(if self.rival { Cause::TimedOut } else { Cause::Unknown }, now);
    }

    fn soft_stop(&mut self) {
        let told = std::mem::replace(&mut self.told, true);
        self.act(if told { Effect::StopRest } else { Effect::SoftStop });
    }

    fn kill(&mut self, now: Moment) {
        (self.struck, self.strikes) = (Some(now), self.strikes.saturating_add(1));
        self.killed |= matches!(self.phase, Phase::Stopping { .. }) && self.end.is_none();
        self.act(Effect::HardKill);
    }

    fn on_tree_empty(&mut self, now: Moment) {
        self.tree = false;
        match self.phase {
            Phase::Stopping { .. } => self.settle(now),
            // The command's end was told to nobody. Others must not wait for one that is gone.
            Phase::Running => self.on_child_exited(End::Code(FAILED), now),
            Phase::Demoting { .. } => self.release(),
            _ => {}
        }
        // The hook that ends a tenure belongs to the same stop.
        self.told &= matches!(self.phase, Phase::Demoting { .. });
    }

    /// Nothing runs any more: what comes after?
    fn settle(&mut self, now: Moment) {
        (self.struck, self.strikes) = (None, 0);
        if let Some(phase) = self.after_work(now) {
            self.phase = phase;
            return;
        }
        let time_left = self.deadline.is_some_and(|at| now < self.rules.budget.kill_at(at));
        if self.rules.demote && self.begun && time_left {
            self.tree = true;
            self.phase = Phase::Demoting { until: now + self.rules.hook_timeout };
            self.act(Effect::Demote);
        } else {
            self.release();
        }
    }

    fn release(&mut self) {
        (self.deadline, self.struck, self.strikes) = (None, None, 0);
        self.phase = Phase::Releasing;
        let may_contend =
            !self.rules.checked && self.why != Some(Cause::AddressLost) && !self.steps_aside();
        self.stays = matches!(self.verdict(), Verdict::Again) && may_contend;
        self.act(Effect::Release { stay: self.stays });
    }

    fn on_released(&mut self, now: Moment) {
        match self.verdict() {
            // An end was asked for meanwhile: nobody must be elected who is not there any more.
            Verdict::Exit(_) if std::mem::take(&mut self.stays) => {
                self.act(Effect::Release { stay: false });
            }
            Verdict::Exit(code) => {
                self.phase = Phase::Over;
                self.act(Effect::Exit(code));
            }
            Verdict::Again => {
                if self.begun {
                    self.began = now;
                }
                if !self.steps_aside() {
                    return self.prepare();
                }
                if let (true, Verdict::Exit(code)) = (self.has_attempts_left, self.final_verdict())
                {
                    self.failed_attempt = Some(code);
                }
                self.forget_tenure();
                self.phase = Phase::BackingOff { until: now + self.step_aside_delay() };
            }
        }
    }

    fn forget_tenure(&mut self) {
        self.why = None;
        self.end = None;
        self.begun = false;
    }

    fn prepare(&mut self) {
        self.forget_tenure();
        self.phase = Phase::Preparing;
        self.act(Effect::Prepare);
    }

    /// `is_delivered`: the command has received the signal already.
    fn on_signal(&mut self, signal: i32, is_delivered: bool, now: Moment) {
        let asks = STOP_SIGNALS.contains(&signal)
            || (signal == HANG_UP
                && self.rules.hang_up_ends_waiting
                && self.service_state().is_none());
        let has_command = matches!(self.phase, Phase::Running | Phase::Stopping { .. });
        if !asks {
            if has_command && self.rules.forward.contains(&signal) {
                self.act(Effect::Forward(signal));
            }
            return;
        }
        let again = self.leave.is_some();
        let first = *self.asked.get_or_insert(now);
        if again && (self.rules.is_partition || now.since(first) < SAME_REQUEST) {
            return;
        }
        if again && self.tree {
            return self.hurry(signal, now);
        }
        self.leave = Some(Cause::Signal(signal));
        if has_command && is_delivered {
            // Many programs take a second signal as a request to exit without cleaning up.
        } else if has_command && self.rules.forward.contains(&signal) {
            self.act(Effect::Forward(signal));
        } else if self.tree && !matches!(self.phase, Phase::Demoting { .. }) {
            // The hook after the command is the end that was asked for.
            self.soft_stop();
        }
        self.stop(Cause::Signal(signal), now);
    }

    /// A user who asks twice does not want to wait.
    fn hurry(&mut self, signal: i32, now: Moment) {
        self.leave = Some(Cause::Signal(signal));
        self.stop(Cause::Signal(signal), now);
        self.kill(now);
    }

    fn on_front_gone(&mut self, now: Moment) {
        self.leave = Some(Cause::FrontGone);
        self.stop(Cause::FrontGone, now);
        if matches!(self.phase, Phase::Stopping { .. }) && self.struck.is_none() {
            self.kill(now);
        }
    }
}
