//! Invariants over any order of inputs.

use proptest::{prelude::*, test_runner::RngSeed};

use super::*;

/// What the world may do next, whatever the machine did.
#[derive(Debug, Clone)]
enum Step {
    Pass(u64),
    Renew,
    Lost(bool),
    Ask,
    Exit(u8),
    Empty,
    Hook(bool),
    Signal(i32),
    Check,
    Front,
    Job,
    Attempts(bool),
    CtrlC,
    Yes,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => (0u64..400).prop_map(Step::Pass),
        4 => Just(Step::Renew),
        1 => any::<bool>().prop_map(Step::Lost),
        1 => Just(Step::Ask),
        2 => any::<u8>().prop_map(Step::Exit),
        4 => Just(Step::Empty),
        3 => any::<bool>().prop_map(Step::Hook),
        1 => prop_oneof![Just(1), Just(2), Just(15), Just(10)].prop_map(Step::Signal),
        1 => Just(Step::Check),
        1 => Just(Step::Front),
        1 => Just(Step::Job),
        1 => any::<bool>().prop_map(Step::Attempts),
        1 => Just(Step::CtrlC),
        6 => Just(Step::Yes),
    ];
    prop::collection::vec(step, 1..60)
}

fn any_rules() -> impl Strategy<Value = Rules> {
    let on_exit = prop_oneof![
        Just(OnExit::Resign),
        Just(OnExit::Hold),
        Just(OnExit::Restart { max_restarts: None }),
    ];
    (any::<[bool; 6]>(), 0u64..100, on_exit).prop_map(|([a, b, c, d, e, f], delay, on_exit)| {
        Rules {
            standby_after_loss: a,
            promote: b,
            demote: c,
            holds_address: d && a,
            checked: d,
            is_forever: e,
            time_limit: f.then_some(ms(500)),
            delay: ms(delay),
            on_exit,
            ..rules()
        }
    })
}

/// A world that keeps the books: what is alive, who holds the lease, until when.
#[derive(Default)]
struct World {
    alive: bool,
    command: bool,
    contends: bool,
    deadline: Option<u64>,
    releasing: bool,
    hook: bool,
    soft: bool,
    killed: bool,
    over: bool,
}

impl World {
    fn take(&mut self, effect: Effect, now: u64) {
        match effect {
            Effect::Start => {
                let deadline = self.deadline.expect("a start without a lease");
                assert!(now < deadline - 400, "a start at {now} with a lease until {deadline}");
                assert!(!self.command, "two commands at once");
                (self.alive, self.command, self.soft, self.killed) = (true, true, false, false);
            }
            Effect::Promote | Effect::Demote => {
                assert!(now < self.deadline.expect("a hook without a lease") - 100);
                assert!(!self.command, "a hook beside the command");
                (self.alive, self.hook, self.soft, self.killed) = (true, true, false, false);
            }
            Effect::SoftStop | Effect::StopRest => self.soft = true,
            Effect::HardKill => self.killed = true,
            Effect::Release { .. } => {
                assert!(!self.alive, "leadership was given up while something was alive");
                (self.deadline, self.contends, self.releasing) = (None, false, true);
            }
            Effect::Exit(_) => {
                assert!(!self.alive && self.deadline.is_none(), "an exit while something is left");
                self.over = true;
            }
            Effect::Contend => self.contends = true,
            Effect::Alarm => assert!(self.alive && now >= self.deadline.unwrap()),
            Effect::Forward(signal) => self.soft |= STOP_SIGNALS.contains(&signal),
            Effect::Prepare => {}
        }
    }

    /// What can happen in this world.
    fn input(&mut self, step: &Step, phase: Phase, now: u64) -> Option<Input> {
        let leading = self.deadline.is_some();
        match *step {
            Step::Renew if leading => {
                self.deadline = Some(now + 990);
                Some(Input::Deadline(at(now + 990)))
            }
            Step::Lost(at_once) if leading => {
                let deadline = self.deadline?;
                let left = (!at_once).then_some(at(deadline));
                self.deadline = Some(if at_once { deadline.min(now + 100) } else { deadline });
                Some(Input::Lost(left))
            }
            Step::Ask if leading => Some(Input::HandoverAsked),
            Step::Exit(code) if self.command => {
                self.command = false;
                Some(Input::ChildExited(End::Code(code)))
            }
            Step::Empty if self.alive && !self.command && !self.hook => {
                self.alive = false;
                Some(Input::TreeEmpty)
            }
            Step::Hook(ok) if self.hook => {
                self.hook = false;
                Some(Input::HookDone { ok })
            }
            Step::Signal(signal) => Some(Input::Signal(signal)),
            Step::Attempts(any) if phase == Phase::Contending => Some(Input::AttemptsLeft(any)),
            Step::CtrlC if self.command => {
                self.soft = true;
                Some(Input::Interrupted)
            }
            Step::Check => Some(Input::CheckFailed),
            Step::Front => Some(Input::FrontGone),
            Step::Job if leading && phase == Phase::Running => {
                self.alive = true;
                Some(Input::JobStarted)
            }
            Step::Yes => match phase {
                Phase::Preparing => Some(Input::Prepared),
                Phase::Contending if self.contends => {
                    self.deadline = Some(now + 990);
                    Some(Input::Elected(at(now + 990)))
                }
                Phase::Releasing if self.releasing => {
                    self.releasing = false;
                    Some(Input::Released)
                }
                _ => None,
            },
            _ => None,
        }
    }

    /// What must have been done by now.
    fn judge(&self, now: u64) {
        let Some(deadline) = self.deadline.filter(|_| self.alive) else { return };
        if now >= deadline - 400 {
            assert!(self.soft || self.killed || self.hook, "not asked to stop at {now}");
        }
        if now >= deadline - 100 {
            assert!(self.killed, "not killed at {now}, the lease ends at {deadline}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(51),
        ..ProptestConfig::with_cases(4000)
    })]

    #[test]
    fn nothing_outlives_the_lease_unasked_and_nothing_is_given_up_alive(
        rules in any_rules(), steps in steps(),
    ) {
        let mut machine = Machine::new(rules, at(10_000));
        let (mut world, mut now) = (World::default(), 10_000);
        let turn = |machine: &mut Machine, world: &mut World, input, now| {
            if let Some(input) = input {
                machine.handle(input, at(now));
            }
            while let Some(effect) = machine.poll() {
                world.take(effect, now);
            }
            world.judge(now);
        };
        turn(&mut machine, &mut world, None, now);
        for step in &steps {
            if world.over {
                break;
            }
            if let Step::Pass(length) = step {
                let end = now + length;
                // A tick at each due time, as the shell gives it.
                while let Some(due) = machine.next_deadline() {
                    let due = due.as_nanos().div_ceil(1_000_000).max(now);
                    if due > end { break; }
                    now = due;
                    turn(&mut machine, &mut world, Some(Input::Tick), now);
                    if world.over { break; }
                }
                now = end;
            }
            let input = world.input(step, machine.phase(), now);
            turn(&mut machine, &mut world, input, now);
        }
    }

    /// Whatever happened before, a world that does what it is told comes to an end.
    #[test]
    fn a_signal_always_leads_to_an_end(rules in any_rules(), steps in steps()) {
        let mut machine = Machine::new(rules, at(10_000));
        let (mut world, mut now) = (World::default(), 10_000);
        let mut last = vec![Step::Signal(15)];
        for _ in 0..4 {
            last.extend([Step::Exit(0), Step::Hook(true), Step::Pass(2000), Step::Empty, Step::Yes]);
        }
        for step in steps.iter().chain(&last) {
            while let Some(effect) = machine.poll() {
                world.take(effect, now);
            }
            if world.over { break; }
            if let Step::Pass(length) = step {
                now += length;
                machine.handle(Input::Tick, at(now));
            }
            if let Some(input) = world.input(step, machine.phase(), now) {
                machine.handle(input, at(now));
            }
        }
        while let Some(effect) = machine.poll() {
            world.take(effect, now);
        }
        prop_assert!(world.over, "{:?}", machine.phase());
    }
}
