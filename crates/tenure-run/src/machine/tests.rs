//! Scenario tests of the state machine.

mod exhaustive;
mod races;
mod stop;
mod work;

use tenure_core::timing::{Drift, Ttl};

use super::*;
use crate::{
    budget::Budget,
    machine::recipients::{Recipients, SignalScope},
};

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn at(millis: u64) -> Moment {
    Moment::from_nanos(millis * 1_000_000)
}

/// A ttl of 1 s, 300 ms to stop, 100 ms of margin.
pub(crate) fn default_config() -> Config {
    let ttl = Ttl::try_from(1000).unwrap();
    let drift = Drift::default();
    Config {
        budget: Budget {
            ttl,
            drift,
            drain_timeout: ms(300),
            stop_timeout: ms(300),
            at_risk_stop_timeout: ms(300),
            kill_margin: ms(100),
            recovery_time: Duration::ZERO,
            renewal_mode: tenure_core::timing::RenewalMode::Pipelined,
            has_controls: false,
        },
        wait_timeout: None,
        answer_margin: Duration::ZERO,
        start_delay: Duration::ZERO,
        standby_after_loss: false,
        on_exit: OnExit::Resign,
        timeout_code: 124,
        lost_code: None,
        stop_signal: 15,
        signal_scope: SignalScope::Main,
        forwarded_signals: vec![1, 2, 3, 10],
        backoff: (ms(10), ms(15)),
        first_restart_delay: None,
        recovered_after: ms(600_000),
        has_command: true,
        time_limit: None,
        is_forever: false,
        is_partition: false,
        sighup_ends_wait: false,
        has_promote_hook: false,
        has_demote_hook: false,
        hook_timeout: ms(200),
        holds_address: false,
        has_checks: false,
        has_eligible_check: false,
    }
}

struct Scenario {
    machine: StateMachine,
    now: u64,
}

impl Scenario {
    fn new(config: Config) -> Self {
        let mut scenario = Self { machine: StateMachine::new(config, at(0)), now: 0 };
        assert_eq!(scenario.effects(), [Effect::Prepare]);
        assert_eq!(scenario.handle(Input::Prepared), [Effect::Campaign]);
        scenario
    }

    /// Leads from 1000 ms on, with a lease until 1990 ms.
    fn leading(config: Config) -> Self {
        let mut scenario = Self::new(config);
        scenario.now = 1000;
        assert_eq!(scenario.handle(Input::Elected(at(1990))), [Effect::Start]);
        scenario
    }

    fn effects(&mut self) -> Vec<Effect> {
        std::iter::from_fn(|| self.machine.poll()).collect()
    }

    fn handle(&mut self, input: Input) -> Vec<Effect> {
        self.machine.handle(input, at(self.now));
        self.effects()
    }

    /// Advances time, ticking at each deadline. Returns the effects with their times.
    fn run_until(&mut self, end: u64) -> Vec<(u64, Effect)> {
        let mut timeline = Vec::new();
        while let Some(due_at) = self.machine.next_deadline() {
            let due_at = due_at.as_nanos().div_ceil(1_000_000);
            if due_at > end {
                break;
            }
            self.now = self.now.max(due_at);
            let effects = self.handle(Input::Tick);
            timeline.extend(effects.into_iter().map(|effect| (self.now, effect)));
        }
        self.now = end;
        timeline
    }
}

const MAIN: Recipients = Recipients::Main(SignalScope::Main);
const STOP_MAIN: Effect = Effect::SoftStop { to: MAIN, signal: 15 };
const STOP_ALL: Effect = Effect::SoftStop { to: Recipients::All, signal: 15 };
const RESIGN: Effect = Effect::Release { stay_queued: false };

#[test]
fn command_exit_code_is_propagated() {
    let mut scenario = Scenario::leading(default_config());
    assert_eq!(scenario.handle(Input::ChildExited(End::Code(7))), [STOP_MAIN]);
    assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(7)]);
}

#[test]
fn completed_slot_starts_nothing() {
    let mut scenario = Scenario::new(default_config());
    assert_eq!(scenario.handle(Input::SlotDone), [RESIGN]);
    assert_eq!(scenario.handle(Input::Elected(at(1990))), [], "too late");
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(0)]);
}

#[test]
fn unrenewed_lease_causes_soft_stop_then_hard_kill() {
    let mut scenario = Scenario::leading(default_config());
    let timeline = scenario.run_until(1900);
    assert_eq!(timeline, [(1590, STOP_ALL), (1890, Effect::HardKill), (1900, Effect::HardKill)]);
    assert_eq!(scenario.handle(Input::ChildExited(End::Signal(9))), []);
    assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(121)]);
}

#[test]
fn renewal_postpones_the_stop() {
    let mut scenario = Scenario::leading(default_config());
    scenario.run_until(1500);
    scenario.handle(Input::Renewed(at(2400)));
    assert_eq!(scenario.run_until(2000), [(2000, STOP_ALL)]);
    scenario.handle(Input::ChildExited(End::Code(0)));
    assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(120)]);
}

#[test]
fn process_outliving_the_lease_raises_alarm() {
    let mut scenario = Scenario::leading(default_config());
    let timeline = scenario.run_until(2000);
    let alarms: Vec<_> = timeline.iter().filter(|(_, effect)| *effect == Effect::Alarm).collect();
    assert_eq!(alarms, [&(1990, Effect::Alarm)]);
    assert!(scenario.run_until(5000).iter().all(|(_, effect)| *effect == Effect::HardKill));
    assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(122)]);
}

#[test]
fn signal_is_forwarded_and_command_exit_code_is_kept() {
    let mut scenario = Scenario::leading(default_config());
    assert_eq!(scenario.handle(Input::Signal(10)), [Effect::Forward(10)]);
    assert_eq!(scenario.handle(Input::Signal(15)), [STOP_MAIN]);
    scenario.handle(Input::ChildExited(End::Code(3)));
    assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(3)]);
}

#[test]
fn second_stop_signal_kills_immediately() {
    let mut scenario = Scenario::leading(default_config());
    scenario.handle(Input::Signal(2));
    scenario.now += 10;
    assert_eq!(scenario.handle(Input::Signal(2)), [], "the same request, delivered twice");
    scenario.now += 200;
    assert_eq!(scenario.handle(Input::Signal(2)), [Effect::HardKill]);
    scenario.handle(Input::ChildExited(End::Signal(9)));
    assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(137)]);
}

#[test]
fn unforwarded_stop_signal_still_stops_the_command() {
    let mut scenario =
        Scenario::leading(Config { forwarded_signals: Vec::new(), ..default_config() });
    assert_eq!(scenario.handle(Input::Signal(10)), []);
    assert_eq!(scenario.handle(Input::Signal(15)), [STOP_MAIN]);
}

#[test]
fn handover_stops_the_command_and_stays_queued() {
    let mut scenario = Scenario::leading(Config { standby_after_loss: true, ..default_config() });
    assert_eq!(scenario.handle(Input::HandoverRequested), [STOP_MAIN]);
    scenario.handle(Input::Renewed(at(2990)));
    assert_eq!(scenario.run_until(1400)[1], (1300, Effect::HardKill));
    assert_eq!(scenario.handle(Input::TreeEmpty), [Effect::Release { stay_queued: true }]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Prepare]);
    assert_eq!(scenario.handle(Input::Prepared), [Effect::Campaign]);
    assert_eq!(scenario.handle(Input::Elected(at(3990))), [Effect::Start]);
}

#[test]
fn lost_tenure_kills_immediately() {
    let mut scenario = Scenario::leading(default_config());
    assert_eq!(scenario.handle(Input::Lost(None)), [STOP_ALL, Effect::HardKill]);
    let alarms = |(at, effect)| (effect == Effect::Alarm).then_some(at);
    let alarms: Vec<u64> = scenario.run_until(1200).into_iter().filter_map(alarms).collect();
    assert_eq!(alarms, [1100], "the alarm waits for the kill margin");
}

#[test]
fn waking_after_lease_expiry_exits_as_lost_and_killed() {
    let mut scenario = Scenario::leading(default_config());
    scenario.now = 3000;
    scenario.handle(Input::ChildExited(End::Signal(9)));
    assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(121)]);
}

#[test]
fn front_process_death_kills_immediately() {
    let mut scenario = Scenario::leading(default_config());
    assert_eq!(scenario.handle(Input::FrontGone), [Effect::HardKill]);
    assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(125)]);
}

#[test]
fn hooks_run_before_start_and_after_exit() {
    let mut scenario =
        Scenario::new(Config { has_promote_hook: true, has_demote_hook: true, ..default_config() });
    assert_eq!(scenario.handle(Input::Elected(at(990))), [Effect::Promote]);
    assert_eq!(scenario.handle(Input::HookDone { succeeded: true }), [Effect::Start]);
    scenario.handle(Input::ChildExited(End::Code(0)));
    assert_eq!(scenario.handle(Input::TreeEmpty), [Effect::Demote]);
    assert_eq!(scenario.handle(Input::HookDone { succeeded: true }), [Effect::HardKill]);
    assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(0)]);
}

#[test]
fn failed_or_hung_promote_hook_prevents_start() {
    for hangs in [false, true] {
        let mut scenario = Scenario::new(Config { has_promote_hook: true, ..default_config() });
        assert_eq!(scenario.handle(Input::Elected(at(990))), [Effect::Promote]);
        let first_effect = if hangs {
            scenario.run_until(200).remove(0).1
        } else {
            scenario.handle(Input::HookDone { succeeded: false }).remove(0)
        };
        assert_eq!(first_effect, STOP_MAIN);
        assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
        assert_eq!(scenario.handle(Input::Released), [Effect::Exit(125)]);
    }
}

/// Regression: after the hook's leftovers were killed, the next tenure's command was killed without
/// a timeout.
#[test]
fn next_tenure_gets_a_fresh_stop_timeout() {
    let config = Config { has_demote_hook: true, standby_after_loss: true, ..default_config() };
    let mut scenario = Scenario::leading(config);
    scenario.handle(Input::HandoverRequested);
    scenario.handle(Input::ChildExited(End::Code(0)));
    assert_eq!(scenario.handle(Input::TreeEmpty), [Effect::Demote]);
    assert_eq!(scenario.handle(Input::HookDone { succeeded: true }), [Effect::HardKill]);
    assert_eq!(scenario.handle(Input::TreeEmpty), [Effect::Release { stay_queued: true }]);
    scenario.handle(Input::Released);
    scenario.handle(Input::Prepared);
    assert_eq!(scenario.handle(Input::Elected(at(3990))), [Effect::Start]);
    assert_eq!(scenario.handle(Input::HandoverRequested), [STOP_MAIN]);
    assert_eq!(scenario.run_until(1299), [(1240, Effect::StopWorkers)]);
}

#[test]
fn hard_kill_is_retried_with_backoff() {
    let mut scenario = Scenario::leading(default_config());
    let kills = |timeline: Vec<(u64, Effect)>| {
        timeline.iter().filter(|(_, effect)| *effect == Effect::HardKill).count()
    };
    // A fork may have escaped the first kills.
    assert!((3..10).contains(&kills(scenario.run_until(1990))));
    assert!(kills(scenario.run_until(62_000)) < 70);
    assert!(kills(scenario.run_until(72_000)) >= 9, "the kill is retried indefinitely");
}

#[test]
fn superseded_slot_exits_with_119() {
    let mut scenario = Scenario::new(default_config());
    assert_eq!(scenario.handle(Input::SlotSuperseded), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(119)]);
}

#[test]
fn demote_hook_is_skipped_near_lease_expiry() {
    let mut scenario = Scenario::leading(Config { has_demote_hook: true, ..default_config() });
    scenario.run_until(1895);
    assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
}

#[test]
fn restarts_back_off_and_are_limited() {
    let on_exit = OnExit::Restart { max_restarts: Some(2) };
    let mut scenario = Scenario::leading(Config { on_exit, ..default_config() });
    let crash = |scenario: &mut Scenario| {
        scenario.handle(Input::ChildExited(End::Code(1)));
        scenario.handle(Input::TreeEmpty)
    };
    assert_eq!(crash(&mut scenario), []);
    assert_eq!(scenario.run_until(1010), [(1010, Effect::Start)]);
    assert_eq!(crash(&mut scenario), []);
    assert_eq!(scenario.run_until(1025), [(1025, Effect::Start)]);
    assert_eq!(crash(&mut scenario), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(1)]);
}

#[test]
fn on_exit_hold_keeps_leading() {
    let mut scenario = Scenario::leading(Config { on_exit: OnExit::Hold, ..default_config() });
    scenario.handle(Input::ChildExited(End::Code(0)));
    assert_eq!(scenario.handle(Input::TreeEmpty), []);
    assert_eq!(scenario.machine.phase(), Phase::Holding);
    assert_eq!(scenario.handle(Input::Signal(15)), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(0)]);
}

#[test]
fn wait_goes_on_within_its_margin_until_the_store_has_answered() {
    for (answered_at, gives_up_at) in [(10, 50), (70, 70), (200, 150)] {
        let config =
            Config { wait_timeout: Some(ms(50)), answer_margin: ms(100), ..default_config() };
        let mut scenario = Scenario::new(config);
        let mut effects = scenario.run_until(answered_at);
        effects
            .extend(scenario.handle(Input::StoreAnswered).into_iter().map(|it| (answered_at, it)));
        effects.extend(scenario.handle(Input::Tick).into_iter().map(|it| (answered_at, it)));
        effects.extend(scenario.run_until(300));
        assert_eq!(effects, [(gives_up_at, RESIGN)]);
    }
}

#[test]
fn wait_ends_on_timeout_or_stop_signal() {
    for (has_other_leader, code) in [(true, 124), (false, 123)] {
        let mut scenario = Scenario::new(Config { wait_timeout: Some(ms(50)), ..default_config() });
        assert_eq!(scenario.handle(Input::OtherLeaderKnown(has_other_leader)), []);
        assert_eq!(scenario.run_until(60), [(50, RESIGN)]);
        // Later information does not change the exit code.
        assert_eq!(scenario.handle(Input::OtherLeaderKnown(!has_other_leader)), []);
        assert_eq!(scenario.handle(Input::Released), [Effect::Exit(code)]);
    }
    let mut scenario = Scenario::new(default_config());
    assert_eq!(scenario.handle(Input::Signal(1)), []);
    assert_eq!(scenario.handle(Input::Signal(2)), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(130)]);
}

/// Regression: an instance that had waited out a quorum outage resigned as soon as it was elected.
#[test]
fn start_waits_for_renewal_of_a_nearly_expired_lease() {
    let mut scenario = Scenario::new(Config { wait_timeout: Some(ms(5000)), ..default_config() });
    assert_eq!(scenario.handle(Input::Elected(at(400))), []);
    assert_eq!(scenario.run_until(50), []);
    assert_eq!(scenario.handle(Input::Renewed(at(1000))), [Effect::Start]);
    // Without a renewal nothing starts, and the original `--wait` still applies.
    let mut scenario = Scenario::new(Config { wait_timeout: Some(ms(5000)), ..default_config() });
    assert_eq!(scenario.handle(Input::Elected(at(400))), []);
    assert_eq!(scenario.run_until(400), []);
    assert_eq!(scenario.handle(Input::Lost(None)), [Effect::Release { stay_queued: true }]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Prepare]);
    assert_eq!(scenario.handle(Input::Prepared), [Effect::Campaign]);
    assert_eq!(scenario.run_until(6000), [(5000, RESIGN)]);
}

#[test]
fn delayed_start_is_cancelled_near_lease_expiry() {
    let mut scenario = Scenario::new(Config { start_delay: ms(900), ..default_config() });
    assert_eq!(scenario.handle(Input::Elected(at(990))), []);
    assert_eq!(scenario.run_until(950), [(590, RESIGN)]);
}
