//! The machine's environment: the store, the processes and the user. Any possible input can come
//! next, and time can pass without a tick, as it does for a paused supervisor.

use std::time::Duration;

use tenure_core::{Moment, work::ServiceStatus};
use tenure_explore::{Model, fingerprint_hash};

use super::{
    fingerprint::fingerprint,
    processes::{Processes, SIGNALLED_TWICE},
};
use crate::machine::{
    Config, Effect, End, Input, LOST, OnExit, Phase, SIGHUP, SIGINT, STOP_SIGNALS, StateMachine,
    StopCause,
};

/// The unit of time. It is long enough for a run of two ticks to count as stable.
pub(super) const TICK: Duration = Duration::from_secs(ServiceStatus::STABLE_AFTER.as_secs() / 2);
/// The length of a lease, in ticks.
const LEASE: u32 = 4;
/// With this many ticks of the lease left, the configurations require a soft stop.
const SOFT_STOP_LEFT: u32 = 2;
/// With this many ticks of the lease left, the configurations require a hard kill.
const KILL_LEFT: u32 = 1;
const MAX_RECOVERY_STEPS: usize = 50;
const SIGTERM: i32 = 15;

pub(super) const EARLY_RELEASE: &str = "leadership is released while work is alive";
pub(super) const LATE_START: &str = "work starts without time to stop it";
pub(super) const UNGUARDED: &str = "work is alive, and the safeguards lack its deadline";
pub(super) const LATE_SOFT_STOP: &str = "the command is not asked to stop in time";
pub(super) const LATE_KILL: &str = "work is not killed before the lease ends";
pub(super) const PREEMPTS: &str = "an instance that has failed campaigns with its priority";
pub(super) const STALE_LEADER: &str = "work starts without a fresh eligibility check";
pub(super) const NO_RECOVERY: &str = "the instance neither runs its command nor exits";

/// A bug in the code around the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Bug {
    /// The command's exit is taken as proof that its descendants are dead.
    DescendantsIgnored,
    /// A grant that arrives late is reported with a full lease.
    ElectedWithFullLease,
    /// A renewal is reported with a deadline that is one tick too late.
    RenewalCountsFromReceipt,
    /// The supervisor sleeps for one tick too long.
    TimersFireLate,
    /// Half of the kill margin is given to the command as time to stop.
    ShortKillMargin,
    /// The command's exit is not reported.
    ExitNotReported,
    /// Every campaign uses `--preempt`.
    AlwaysPreempts,
    /// A service must pass its failed check before it campaigns again.
    WaitsForFailedCheck,
    /// An eligibility check that began before the grant keeps running.
    EarlierCheckCounts,
    /// Each step of a stop forgets which processes the earlier ones have signalled.
    SignalsForgotten,
    /// A renewal postpones the kill at the end of a drain.
    RenewalPostponesKill,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    /// One tick of time passes.
    Elapse,
    /// The command is a script, and starts a clean-up.
    CleanUp,
    Handle(Input),
}

/// A child process with its descendants.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Tree {
    #[default]
    Empty,
    Running,
    /// The child has exited, and may have left descendants.
    Orphans,
}

/// An effect that awaits its response.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Request {
    Prepare,
    Campaign,
    Release,
}

/// A grant that the store thread holds back for the eligibility check.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Grant {
    #[default]
    None,
    Unchecked,
    Checking,
    Passed,
    Accepted,
}

/// The true state, which the machine knows only from its inputs.
#[derive(Clone, Default, Hash)]
struct Environment {
    /// The ticks until the lease expires, from the grant until the release.
    lease_left: Option<u32>,
    is_lost: bool,
    pending: Option<Request>,
    grant: Grant,
    command: Tree,
    /// The promote or demote hook. Checks and background hooks do not act as the leader.
    hook: Tree,
    soft_stop_sent: bool,
    kill_sent: bool,
    alarm_raised: bool,
    exit_requested: bool,
    has_exited: bool,
    /// The check probes the command, so it keeps failing until the next start.
    is_check_failing: bool,
    /// The service has resigned because of a failure, and has not been started since.
    has_failed: bool,
}

impl Environment {
    fn has_work(&self) -> bool {
        self.command != Tree::Empty || self.hook != Tree::Empty
    }

    /// Records an event that has happened.
    fn observe(&mut self, input: Input, now: Moment) {
        let ticks_until = |at: Moment| (at.since(now).as_secs() / TICK.as_secs()) as u32;
        match input {
            Input::Prepared | Input::Released => self.pending = None,
            Input::Granted if self.pending == Some(Request::Campaign) => {
                self.grant = Grant::Unchecked;
            }
            Input::Eligible(true) if self.grant == Grant::Checking => self.grant = Grant::Passed,
            // A pending release also ends a tenure that begins meanwhile.
            Input::Elected(deadline) if self.pending == Some(Request::Campaign) => {
                self.pending = None;
                self.lease_left = Some(ticks_until(deadline));
            }
            Input::Renewed(deadline) => self.lease_left = Some(ticks_until(deadline)),
            Input::Lost(valid_until) if self.lease_left.is_some() => {
                self.is_lost = true;
                // The store has ended the lease early, so the kill is due now.
                if valid_until.is_none() {
                    self.lease_left = self.lease_left.min(Some(KILL_LEFT));
                }
            }
            Input::StartFailed(_) if self.hook == Tree::Running => self.hook = Tree::Orphans,
            Input::StartFailed(_) | Input::ChildExited(_) => self.command = Tree::Orphans,
            Input::CheckFailed => self.is_check_failing |= self.command == Tree::Running,
            Input::HookDone { .. } => self.hook = Tree::Orphans,
            Input::TreeEmpty => {
                self.command = Tree::Empty;
                self.hook = Tree::Empty;
                self.soft_stop_sent = false;
                self.kill_sent = false;
            }
            Input::Interrupted => {
                self.exit_requested = true;
                self.soft_stop_sent |= self.command == Tree::Running;
            }
            Input::Signal(SIGTERM) | Input::FrontGone => self.exit_requested = true,
            _ => {}
        }
    }

    /// Executes an effect, if it is safe.
    fn execute(&mut self, effect: Effect) -> Result<(), String> {
        match effect {
            Effect::Prepare => self.pending = Some(Request::Prepare),
            Effect::Campaign => self.pending = Some(Request::Campaign),
            Effect::Recheck => self.grant = Grant::Checking,
            Effect::Accept => {
                require(self.grant == Grant::Passed, STALE_LEADER)?;
                self.grant = Grant::Accepted;
            }
            Effect::Promote | Effect::Start => {
                require(self.lease_left > Some(SOFT_STOP_LEFT) && !self.is_lost, LATE_START)?;
                require(!self.exit_requested, "work starts after a request to exit")?;
                let is_alone = self.command == Tree::Empty && self.hook != Tree::Running;
                require(is_alone, "work starts beside earlier work")?;
                let tree = if effect == Effect::Start { &mut self.command } else { &mut self.hook };
                *tree = Tree::Running;
                if effect == Effect::Start && self.grant != Grant::None {
                    require(matches!(self.grant, Grant::Passed | Grant::Accepted), STALE_LEADER)?;
                    self.grant = Grant::Unchecked;
                }
            }
            Effect::Demote => {
                require(self.lease_left > Some(KILL_LEFT), LATE_START)?;
                require(!self.has_work(), "the demote hook starts beside earlier work")?;
                self.hook = Tree::Running;
            }
            Effect::Forward(signal) => require(!STOP_SIGNALS.contains(&signal), SIGNALLED_TWICE)?,
            Effect::SoftStop { .. } => self.soft_stop_sent = self.has_work(),
            Effect::StopLeftovers | Effect::StopWorkers => {}
            Effect::HardKill => self.kill_sent = self.has_work(),
            Effect::Alarm => {
                require(self.lease_left == Some(0), "the alarm is raised within the lease")?;
                self.alarm_raised = true;
            }
            Effect::Release { .. } => {
                require(!self.has_work(), EARLY_RELEASE)?;
                self.lease_left = None;
                self.is_lost = false;
                self.grant = Grant::None;
                self.pending = Some(Request::Release);
            }
            Effect::Exit(_) => {
                let has_released = self.lease_left.is_none() && self.pending.is_none();
                require(has_released, "the instance exits without a release")?;
                self.has_exited = true;
            }
        }
        Ok(())
    }
}

pub(super) fn require(condition: bool, violation: &str) -> Result<(), String> {
    if condition { Ok(()) } else { Err(violation.into()) }
}

/// Lists the possible steps from one row for each variant of [`Input`]: when the variant can occur,
/// and with which values. A missing row does not compile.
macro_rules! steps_for_every_input {
    ($($variant:ident if $condition:expr => [$($input:expr),+];)+) => {{
        let _is_exhaustive = |input: Input| match input {
            $(Input::$variant { .. } => {})+
        };
        let mut steps = vec![Step::Elapse];
        $(if $condition {
            $(steps.push(Step::Handle($input));)+
        })+
        steps
    }};
}

/// The machine in its environment.
#[derive(Clone)]
pub(super) struct System {
    machine: StateMachine,
    environment: Environment,
    /// The single processes of the command, if they are modelled.
    processes: Option<Processes>,
    now: Moment,
    has_slots: bool,
    bug: Option<Bug>,
}

impl System {
    pub(super) fn new(mut config: Config, has_slots: bool, bug: Option<Bug>) -> Self {
        if bug == Some(Bug::ShortKillMargin) {
            config.budget.kill_margin /= 2;
            config.budget.at_risk_stop_timeout += config.budget.kill_margin;
        }
        let now = Moment::default() + TICK * LEASE;
        let machine = StateMachine::new(config, now);
        let environment = Environment::default();
        let mut system = Self { machine, environment, processes: None, now, has_slots, bug };
        system.execute_effects().unwrap();
        system
    }

    /// Also models the command's processes, and the signals that each gets.
    pub(super) fn with_processes(config: Config, bug: Option<Bug>) -> Self {
        let processes = Some(Processes::new(&config, bug == Some(Bug::SignalsForgotten)));
        Self { processes, ..Self::new(config, false, bug) }
    }

    fn after_ticks(&self, ticks: u32) -> Moment {
        Moment::from_nanos(self.now.as_nanos() + u64::from(ticks) * TICK.as_nanos() as u64)
    }

    fn is_timer_due(&self) -> bool {
        let delay = if self.bug == Some(Bug::TimersFireLate) { TICK } else { Duration::ZERO };
        self.machine.next_deadline().is_some_and(|at| at + delay <= self.now)
    }

    /// Passes an event to the machine, unless the planted bug alters it.
    fn handle(&mut self, input: Input) {
        if let (Some(Bug::RenewalPostponesKill), Input::Renewed(_)) = (self.bug, input)
            && let Phase::Stopping { until } = &mut self.machine.phase
        {
            *until = (*until).max(self.now + TICK);
        }
        let input = match (self.bug, input) {
            (Some(Bug::DescendantsIgnored), Input::ChildExited(_)) => Input::TreeEmpty,
            (Some(Bug::ExitNotReported), Input::ChildExited(_)) => return,
            (Some(Bug::ElectedWithFullLease), Input::Elected(_)) => {
                Input::Elected(self.after_ticks(LEASE))
            }
            (Some(Bug::RenewalCountsFromReceipt), Input::Renewed(at)) => Input::Renewed(at + TICK),
            _ => input,
        };
        self.machine.handle(input, self.now);
    }

    fn execute_effects(&mut self) -> Result<(), String> {
        while let Some(effect) = self.machine.poll() {
            if (self.bug, effect) == (Some(Bug::EarlierCheckCounts), Effect::Recheck) {
                continue;
            }
            self.environment.execute(effect)?;
            self.check_failed_service(effect)?;
            if let Some(processes) = &mut self.processes {
                let is_at_risk = self.environment.lease_left <= Some(SOFT_STOP_LEFT);
                processes.execute(effect, is_at_risk || self.environment.is_lost)?;
            }
        }
        Ok(())
    }

    /// Checks that a failed service neither exits nor preempts. `check_recovery` then shows that it
    /// returns to the queue.
    fn check_failed_service(&mut self, effect: Effect) -> Result<(), String> {
        use StopCause::{CheckFailed, CrashLoop, PromoteFailed};
        let Self { machine, environment, bug, .. } = self;
        let config = &machine.config;
        let is_service = config.standby_after_loss && !config.is_partition;
        let has_failed = match machine.effective_cause() {
            Some(CrashLoop | CheckFailed) => is_service,
            Some(PromoteFailed) => config.is_forever && !config.is_partition,
            _ => false,
        };
        match effect {
            Effect::Start => {
                environment.has_failed = false;
                environment.is_check_failing = false;
            }
            Effect::Release { stay_queued } if machine.cause() == Some(StopCause::Ineligible) => {
                require(!stay_queued, "an ineligible instance keeps its place in the queue")?;
                require(!machine.steps_aside(), "an ineligible instance counts as failed")?;
            }
            Effect::Release { stay_queued } if has_failed => {
                require(!stay_queued, "a failed instance keeps its place in the queue")?;
                environment.has_failed = true;
            }
            Effect::Campaign if environment.has_failed => {
                require(!machine.has_priority() && *bug != Some(Bug::AlwaysPreempts), PREEMPTS)?;
            }
            Effect::Exit(_) if has_failed => {
                require(environment.alarm_raised, "a failed service exits")?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks that the work is being stopped in time.
    fn check_deadlines(&self) -> Result<(), String> {
        let environment = &self.environment;
        let Some(left) = environment.lease_left.filter(|_| environment.has_work()) else {
            return Ok(());
        };
        // The safeguards kill the work if the supervisor is paused.
        let deadline = self.after_ticks(left);
        require(self.machine.armed_deadline().is_some_and(|at| at <= deadline), UNGUARDED)?;
        if left > SOFT_STOP_LEFT || self.is_timer_due() {
            return Ok(());
        }
        // No timer is due, so the supervisor would sleep now.
        let is_stopping = environment.soft_stop_sent || environment.kill_sent;
        require(is_stopping || environment.command != Tree::Running, LATE_SOFT_STOP)?;
        require(left > KILL_LEFT || environment.kill_sent, LATE_KILL)?;
        require(left > 0 || environment.alarm_raised, "work outlives the lease without an alarm")
    }

    /// Whether the command runs undisturbed, or has exited under `--on-exit hold`.
    fn is_working(&self) -> bool {
        let Environment { command, soft_stop_sent, kill_sent, exit_requested, .. } =
            self.environment;
        let is_settled = match self.machine.phase() {
            Phase::Running => command == Tree::Running && !soft_stop_sent && !kill_sent,
            Phase::Holding => self.machine.config.on_exit == OnExit::Hold,
            _ => false,
        };
        is_settled && !exit_requested && !self.is_timer_due()
    }

    /// Whether the store thread may not report an election yet.
    fn holds_back_grant(&self) -> bool {
        self.machine.config.has_eligible_check && self.environment.grant != Grant::Accepted
    }

    /// The next event when nothing fails. Processes still ignore the stop signal.
    ///
    /// Events that are due now come first, because the store's responses have no deadline.
    fn next_healthy_input(&self) -> Option<Input> {
        self.next_due_event().or_else(|| self.next_response())
    }

    /// A timer, the end of a process or a renewal. Their order is an arbitrary choice: one way to
    /// recover is enough here, and `steps` tries every order.
    fn next_due_event(&self) -> Option<Input> {
        let environment = &self.environment;
        let needs_renewal = environment.lease_left.is_some_and(|left| left < LEASE);
        if self.is_timer_due() {
            Some(Input::Tick)
        } else if environment.kill_sent {
            Some(Input::TreeEmpty)
        } else if environment.hook == Tree::Running {
            Some(Input::HookDone { succeeded: true })
        } else if self.machine.has_older_hook {
            Some(Input::OlderHook(false))
        } else if needs_renewal && !environment.is_lost {
            Some(Input::Renewed(self.after_ticks(LEASE)))
        } else {
            None
        }
    }

    /// The response of the store or of a check for which the machine waits.
    fn next_response(&self) -> Option<Input> {
        let environment = &self.environment;
        let waits_for_check =
            self.machine.waits_for_failed_check() || self.bug == Some(Bug::WaitsForFailedCheck);
        let passed_check = self.machine.needs_eligibility().then_some(Input::Eligible(true));
        match environment.pending {
            Some(Request::Prepare) if waits_for_check && environment.is_check_failing => None,
            Some(Request::Prepare) => Some(Input::Prepared),
            // An ineligible instance has left the queue, and only a passing check brings it back.
            _ if self.machine.phase() == Phase::Ineligible => Some(Input::Eligible(true)),
            Some(Request::Campaign) if self.holds_back_grant() => match environment.grant {
                Grant::None => Some(Input::Granted),
                _ => passed_check,
            },
            Some(Request::Campaign) => Some(Input::Elected(self.after_ticks(LEASE))),
            Some(Request::Release) => Some(Input::Released),
            None => passed_check,
        }
    }
}

impl Model for System {
    type Step = Step;

    fn steps(&self) -> Vec<Step> {
        use Input::*;
        let Environment { lease_left, is_lost, pending, command, hook, .. } = self.environment;
        if self.environment.has_exited {
            return Vec::new();
        }
        let config = &self.machine.config;
        let phase = self.machine.phase();
        // Events from the store can cross a release that is on its way there.
        let is_releasing = pending == Some(Request::Release);
        let is_campaigning = pending == Some(Request::Campaign) || is_releasing;
        let is_leading = lease_left.is_some() && !is_lost;
        let is_on_terminal = config.sighup_ends_wait;
        let is_promoting = hook == Tree::Running && matches!(phase, Phase::Promoting { .. });
        let is_stopping = matches!(phase, Phase::Stopping { .. } | Phase::Demoting { .. });
        let mut steps = steps_for_every_input! {
            Prepared if pending == Some(Request::Prepare) => [Prepared];
            Eligible if config.has_eligible_check => [Eligible(true), Eligible(false)];
            // The store thread may give an accepted grant back, and win again.
            Granted if config.has_eligible_check && is_campaigning => [Granted];
            AttemptsLeft if self.has_slots && is_campaigning =>
                [AttemptsLeft(true), AttemptsLeft(false)];
            Elected if is_releasing || (is_campaigning && !self.holds_back_grant()) => [
                Elected(self.after_ticks(LEASE)),
                Elected(self.after_ticks(SOFT_STOP_LEFT)),
                Elected(Moment::default())
            ];
            Renewed if is_leading => [Renewed(self.after_ticks(LEASE))];
            Lost if is_leading || is_releasing =>
                [Lost(None), Lost(lease_left.map(|left| self.after_ticks(left)))];
            HandoverRequested if is_leading || is_releasing => [HandoverRequested];
            Failed if true => [Failed];
            StoreUnavailable if lease_left.is_none() => [StoreUnavailable];
            OtherLeaderKnown if config.wait_timeout.is_some() =>
                [OtherLeaderKnown(true), OtherLeaderKnown(false)];
            StoreAnswered if !config.answer_margin.is_zero() => [StoreAnswered];
            SlotDone if self.has_slots && is_campaigning => [SlotDone];
            SlotLost if self.has_slots && is_campaigning => [SlotLost];
            SlotSuperseded if self.has_slots && is_campaigning => [SlotSuperseded];
            GiveUp if config.wait_timeout.is_some() => [GiveUp];
            HookDone if hook == Tree::Running =>
                [HookDone { succeeded: true }, HookDone { succeeded: false }];
            StartFailed if command == Tree::Running || is_promoting =>
                [StartFailed(LOST), StartFailed(127)];
            HookStarted if !is_stopping => [HookStarted];
            OlderHook if config.has_promote_hook && matches!(phase, Phase::Campaigning | Phase::Elected) =>
                [OlderHook(true), OlderHook(false)];
            ChildExited if command == Tree::Running =>
                [ChildExited(End::Code(0)), ChildExited(End::Signal(9))];
            ChildrenAdopted if self.processes.is_some() => [ChildrenAdopted];
            TreeEmpty if true => [TreeEmpty];
            Signal if true => [Signal(SIGTERM), Signal(SIGHUP)];
            Interrupted if is_on_terminal => [Interrupted];
            ForceStop if is_on_terminal => [ForceStop(SIGINT)];
            CheckFailed if config.has_checks => [CheckFailed];
            AddressLost if config.holds_address => [AddressLost];
            FrontGone if true => [FrontGone];
            Released if is_releasing => [Released];
            Tick if true => [Tick];
        };
        steps.extend(
            self.processes.as_ref().is_some_and(Processes::may_clean_up).then_some(Step::CleanUp),
        );
        steps
    }

    fn apply(&mut self, step: Step) -> Result<(), String> {
        match step {
            Step::Elapse => {
                self.now = self.after_ticks(1);
                let lease_left = &mut self.environment.lease_left;
                *lease_left = lease_left.map(|left| left.saturating_sub(1));
                self.processes.iter_mut().for_each(Processes::elapse);
            }
            Step::CleanUp => self.processes.iter_mut().for_each(Processes::clean_up),
            Step::Handle(input) => {
                self.processes.iter_mut().for_each(|processes| processes.observe(input));
                self.environment.observe(input, self.now);
                self.handle(input);
                self.execute_effects()?;
            }
        }
        if let Some(processes) = self.processes.as_ref().filter(|_| !self.is_timer_due()) {
            processes.check_deadlines()?;
        }
        self.check_deadlines()
    }

    fn fingerprint(&self) -> u64 {
        let Self { machine, environment, processes, now, has_slots: _, bug: _ } = self;
        if environment.has_exited {
            return 0;
        }
        fingerprint_hash(&(fingerprint(machine, *now), environment, processes))
    }

    /// A run has no fixed length, so the faults can stop in any state.
    fn check_recovery(&self) -> Result<(), String> {
        let mut system = self.clone();
        for _ in 0..MAX_RECOVERY_STEPS {
            if system.environment.has_exited || system.is_working() {
                return Ok(());
            }
            if let Some(input) = system.next_healthy_input() {
                system.apply(Step::Handle(input))?;
                continue;
            }
            system.apply(Step::Elapse)?;
            // Checks and background hooks end by themselves.
            if !system.environment.has_work() {
                system.apply(Step::Handle(Input::TreeEmpty))?;
            }
        }
        Err(NO_RECOVERY.into())
    }
}
