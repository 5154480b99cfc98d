//! Runs the queue together with the state machine, through random changes of role, slow hooks and crashes.

use std::time::Duration;

use proptest::{prelude::*, sample::select, test_runner::RngSeed};
use tenure_core::ElectionName;

use super::*;
use crate::machine::{Config, Effect, End, Input, OnExit, tests::default_config};

const HOOK_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    // What happens at the store, and to the command.
    Grant,
    RivalLeads,
    /// A killed process with the same id still holds the lease.
    PredecessorLeads,
    Handover,
    Outage,
    Crash,
    /// A tenure under this instance's id has been observed for a second, and no grant has come.
    GrantOverdue,
    // What follows from that, after any delay.
    ReceiveInput,
    ReceiveObservation,
    BackgroundHookEnds,
    WorkEnds,
    TimePasses,
}

use Step::*;

const CAUSES: [Step; 7] =
    [Grant, RivalLeads, PredecessorLeads, Handover, Outage, Crash, GrantOverdue];
const CONSEQUENCES: [Step; 5] =
    [ReceiveInput, ReceiveObservation, BackgroundHookEnds, WorkEnds, TimePasses];

fn id(name: &str) -> CandidateId {
    CandidateId::new(name).unwrap()
}

fn context(event: &'static str) -> HookContext {
    HookContext::new(event, ElectionName::new("e").unwrap())
}

/// A supervisor with every background hook, and its store.
struct Instance {
    machine: StateMachine,
    queue: HookQueue,
    now: Moment,
    has_promote_hook: bool,
    last_token: u64,
    own_token: Option<Token>,
    holds_grant: bool,
    inputs: VecDeque<Input>,
    /// The outer `None` is an outage.
    observations: VecDeque<Option<Option<ObservedLeader>>>,
    observed: Option<ObservedLeader>,
    background_hook: Option<HookContext>,
    has_foreground_hook: bool,
    /// Whether the last hook to succeed described a leader.
    is_registered_as_leader: bool,
    /// The hooks that have succeeded.
    calls: Vec<HookContext>,
    losses: usize,
}

impl Instance {
    fn new(has_promote_hook: bool, has_demote_hook: bool) -> Self {
        let config = Config {
            has_promote_hook,
            has_demote_hook,
            hook_timeout: HOOK_TIMEOUT,
            on_exit: OnExit::Restart { max_restarts: None },
            standby_after_loss: true,
            is_forever: true,
            ..default_config()
        };
        let mut instance = Self {
            machine: StateMachine::new(config, Moment::default()),
            queue: HookQueue::default(),
            now: Moment::default(),
            has_promote_hook,
            last_token: 0,
            own_token: None,
            holds_grant: false,
            inputs: VecDeque::new(),
            observations: VecDeque::new(),
            observed: None,
            background_hook: None,
            has_foreground_hook: false,
            is_registered_as_leader: false,
            calls: Vec::new(),
            losses: 0,
        };
        instance.handle(Input::Tick);
        instance
    }

    fn handle(&mut self, input: Input) {
        self.machine.handle(input, self.now);
        while let Some(effect) = self.machine.poll() {
            match effect {
                Effect::Prepare => self.machine.handle(Input::Prepared, self.now),
                Effect::Campaign => self.queue.push(context(STANDBY_EVENT)),
                Effect::Promote | Effect::Demote => {
                    assert!(self.background_hook.is_none(), "{effect:?} overlaps a hook");
                    self.has_foreground_hook = true;
                }
                Effect::Release { .. } => {
                    if self.machine.cause().is_some_and(|cause| cause.is_loss()) {
                        self.losses += 1;
                        self.queue.push(context(LOSS_EVENT));
                    }
                    if std::mem::take(&mut self.holds_grant) {
                        self.observations.push_back(Some(None));
                    }
                    self.inputs.push_back(Input::Released);
                }
                _ => {}
            }
        }
    }

    fn update_older_hook(&mut self) {
        self.handle(Input::OlderHook(self.queue.delays_promotion(self.now)));
    }

    fn end_background_hook(&mut self, succeeded: bool) {
        let Some(hook) = self.background_hook.take() else { return };
        self.queue.on_ended(succeeded, self.machine.phase());
        if succeeded {
            self.is_registered_as_leader = hook.is_leader;
            self.calls.push(hook);
        }
    }

    fn next_leader(&mut self, name: &str) -> ObservedLeader {
        self.last_token += 1;
        let token = Token::new(self.last_token);
        ObservedLeader { id: id(name), token, may_be_self: name == "me" }
    }

    fn lose_grant(&mut self, observation: Option<Option<ObservedLeader>>) {
        self.observations.push_back(observation);
        if std::mem::take(&mut self.holds_grant) {
            self.inputs.push_back(Input::Lost(None));
        }
    }

    fn receive_input(&mut self) {
        match self.inputs.pop_front() {
            Some(elected @ Input::Elected(_)) => {
                self.update_older_hook();
                self.handle(elected);
                let is_waiting = self.machine.phase() == Phase::Elected;
                assert!(self.has_promote_hook || !is_waiting, "a hook delays the command");
            }
            Some(input) => self.handle(input),
            None => {}
        }
    }

    fn end_work(&mut self) {
        let phase = self.machine.phase();
        let had_hook = std::mem::take(&mut self.has_foreground_hook);
        if had_hook && !matches!(phase, Phase::Stopping { .. }) {
            self.is_registered_as_leader = matches!(phase, Phase::Promoting { .. });
            self.handle(Input::HookDone { succeeded: true });
        }
        if matches!(phase, Phase::Stopping { .. } | Phase::Demoting { .. }) {
            self.end_background_hook(false);
            self.handle(Input::TreeEmpty);
        }
    }

    fn apply(&mut self, step: Step) {
        let phase = self.machine.phase();
        match step {
            Grant if phase == Phase::Campaigning && self.inputs.is_empty() => {
                let leader = self.next_leader("me");
                (self.own_token, self.holds_grant) = (Some(leader.token), true);
                self.observations.push_back(Some(Some(leader)));
                self.inputs.push_back(Input::Elected(self.now + HOOK_TIMEOUT));
            }
            RivalLeads | PredecessorLeads => {
                let leader = self.next_leader(if step == RivalLeads { "rival" } else { "me" });
                self.lose_grant(Some(Some(leader)));
            }
            GrantOverdue => self.observed.iter_mut().for_each(|it| it.may_be_self = false),
            Outage => self.lose_grant(None),
            Handover if self.holds_grant => self.inputs.push_back(Input::HandoverRequested),
            Crash if phase == Phase::Running => self.handle(Input::ChildExited(End::Code(1))),
            Grant | Handover | Crash => {}
            ReceiveInput => self.receive_input(),
            ReceiveObservation => {
                if let Some(observation) = self.observations.pop_front() {
                    self.observed = observation.clone().flatten();
                    if let Some(leader) = observation {
                        let (leader, token) = leader.map(|it| (it.id, it.token)).unzip();
                        self.queue.push(HookContext { leader, token, ..context(CHANGE_EVENT) });
                    }
                }
            }
            BackgroundHookEnds => self.end_background_hook(true),
            WorkEnds => self.end_work(),
            // A process that outlives the lease would end the instance.
            TimePasses if matches!(phase, Phase::Stopping { .. } | Phase::Demoting { .. }) => {}
            TimePasses => self.now = self.now + Duration::from_millis(500),
        }
        let (observed, deadline) = (self.observed.clone(), self.now + HOOK_TIMEOUT);
        if let Some(hook) = self.queue.start_next(&self.machine, self.own_token, observed, deadline)
        {
            assert!(self.background_hook.is_none() && !self.has_foreground_hook, "hooks overlap");
            if hook.event == CHANGE_EVENT {
                assert_eq!(hook.is_leader, self.machine.has_tenure(), "{hook:?}");
            }
            if self.machine.has_tenure() {
                let may_be_late = !self.has_promote_hook || self.machine.phase() == Phase::Elected;
                let is_current =
                    hook.leader == Some(id("me")) || (hook.event == LOSS_EVENT && may_be_late);
                assert!(is_current, "the leader runs an outdated hook: {hook:?}");
            }
            self.background_hook = Some(hook);
            self.handle(Input::HookStarted);
        }
        self.update_older_hook();
        self.handle(Input::Tick);
    }

    fn run(&mut self, steps: &[Step]) {
        steps.iter().for_each(|step| self.apply(*step));
    }

    fn settle(&mut self) {
        (0..100).for_each(|_| self.run(&CONSEQUENCES));
        self.apply(GrantOverdue);
        (0..100).for_each(|_| self.run(&CONSEQUENCES));
    }

    fn changes(&self) -> Vec<&HookContext> {
        self.calls.iter().filter(|call| call.event == CHANGE_EVENT).collect()
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![1 => Just(Grant), 1 => select(&CAUSES), 4 => select(&CONSEQUENCES)];
    proptest::collection::vec(step, 0..80)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 3000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn last_hook_describes_the_present_role(
        has_promote_hook: bool,
        has_demote_hook: bool,
        steps in steps(),
    ) {
        let mut instance = Instance::new(has_promote_hook, has_demote_hook);
        instance.run(&steps);
        instance.settle();
        let is_leader = instance.machine.has_tenure();
        prop_assert!(instance.queue.is_empty());
        prop_assert_eq!(instance.is_registered_as_leader, is_leader);
        // A registry may use `--on-change` alone.
        let last_change = instance.changes().pop();
        prop_assert_eq!(last_change.is_some_and(|call| call.is_leader), is_leader);
        if let Some(call) = last_change.filter(|_| is_leader) {
            prop_assert_eq!(instance.machine.phase(), Phase::Running);
            prop_assert_eq!((&call.leader, call.token), (&Some(id("me")), instance.own_token));
        }
        let loss_calls = instance.calls.iter().filter(|call| call.event == LOSS_EVENT).count();
        prop_assert_eq!(loss_calls, instance.losses);
    }
}

#[test]
fn new_leader_is_announced_once_whichever_comes_first() {
    for order in [[ReceiveInput, ReceiveObservation], [ReceiveObservation, ReceiveInput]] {
        let mut instance = Instance::new(false, false);
        instance.settle();
        instance.run(&[Grant, order[0], BackgroundHookEnds, order[1]]);
        instance.settle();
        let roles = Vec::from_iter(instance.changes().iter().map(|call| call.role()));
        assert_eq!(roles, ["leader"], "{order:?}");
    }
}

/// Regression: the instance took its predecessor for itself, and announced its own tenure twice.
#[test]
fn predecessor_with_the_same_id_is_another_leader() {
    for (wait, expected) in [(GrantOverdue, &["standby", "leader"][..]), (TimePasses, &["leader"])]
    {
        let mut instance = Instance::new(false, false);
        instance.settle();
        instance.run(&[PredecessorLeads, ReceiveObservation, wait, BackgroundHookEnds, Grant]);
        instance.settle();
        let roles = Vec::from_iter(instance.changes().iter().map(|call| call.role()));
        assert_eq!(roles, expected, "{wait:?}");
    }
}

#[test]
fn stop_repeats_no_notification() {
    let mut instance = Instance::new(false, false);
    instance.settle();
    instance.run(&[Grant, ReceiveInput, ReceiveObservation]);
    assert!(instance.background_hook.is_some());
    instance.handle(Input::Signal(15));
    instance.run(&[WorkEnds, ReceiveInput]);
    assert_eq!(instance.machine.phase(), Phase::Done);
    assert!(instance.background_hook.is_none() && instance.queue.is_empty());
}

#[test]
fn promotion_waits_only_for_a_hook_of_the_role_and_only_until_its_timeout() {
    let machine = StateMachine::new(default_config(), Moment::default());
    let deadline = Moment::default() + HOOK_TIMEOUT;
    for (events, is_delayed) in [
        (&[STANDBY_EVENT][..], true),
        (&[CHANGE_EVENT], true),
        (&[FAILURE_EVENT], false),
        (&[FAILURE_EVENT, CHANGE_EVENT], false),
        (&[FAILURE_EVENT, LOSS_EVENT], true),
    ] {
        let mut queue = HookQueue::default();
        for event in events {
            queue.push(context(event));
            queue.start_next(&machine, None, None, deadline);
        }
        assert_eq!(queue.delays_promotion(Moment::default()), is_delayed, "{events:?}");
        assert!(!queue.delays_promotion(deadline), "{events:?}");
    }
}

#[test]
fn promotion_waits_for_a_loss_that_has_not_started() {
    let mut queue = HookQueue::default();
    queue.push(context(LOSS_EVENT));
    assert!(queue.delays_promotion(Moment::default()));
}
