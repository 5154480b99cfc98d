//! Scenarios in which the work fails while the lease is healthy.

use tenure_core::work::{FailureReason, RunReason, RunResult, ServiceState};

use super::*;

/// A lease that does not end during these scenarios.
const FAR_DEADLINE: u64 = 100_000_000;

fn forever_config() -> Config {
    Config {
        on_exit: OnExit::Restart { max_restarts: None },
        standby_after_loss: true,
        is_forever: true,
        backoff: (ms(1000), ms(30_000)),
        ..default_config()
    }
}

impl Scenario {
    fn leading_with_long_lease(config: Config) -> Self {
        let mut scenario = Self::leading(config);
        scenario.handle(Input::Renewed(at(FAR_DEADLINE)));
        scenario
    }

    /// The command exits with this code, and leaves nothing behind.
    fn exit_command(&mut self, code: u8) -> Vec<Effect> {
        self.handle(Input::ChildExited(End::Code(code)));
        self.handle(Input::TreeEmpty)
    }

    /// The release is confirmed; returns how long the instance stays out of the queue.
    fn run_backoff(&mut self) -> u64 {
        assert_eq!(self.handle(Input::Released), []);
        let started_at = self.now;
        let until = self.machine.next_deadline().unwrap().as_nanos() / 1_000_000;
        assert_eq!(self.run_until(until), [(until, Effect::Prepare)]);
        assert_eq!(self.handle(Input::Prepared), [Effect::Campaign]);
        until - started_at
    }

    fn run_crash_loop(&mut self) {
        for restart_at in [2000, 4000] {
            assert_eq!(self.exit_command(1), []);
            assert_eq!(self.machine.service_state(), Some(ServiceState::Restarting));
            assert_eq!(self.run_until(restart_at), [(restart_at, Effect::Start)]);
        }
        assert_eq!(self.exit_command(1), [RESIGN]);
    }
}

#[test]
fn instance_resigns_after_third_and_every_later_short_run() {
    let mut scenario = Scenario::leading_with_long_lease(forever_config());
    scenario.run_crash_loop();
    assert_eq!(scenario.machine.service_state(), Some(ServiceState::Restarting));
    for delay in [4000, 8000, 16_000, 30_000, 30_000] {
        assert_eq!(scenario.run_backoff(), delay);
        assert_eq!(scenario.handle(Input::Elected(at(FAR_DEADLINE))), [Effect::Start]);
        assert_eq!(scenario.exit_command(1), [RESIGN]);
    }
    assert_eq!(scenario.machine.failures().restarts, 8);
}

#[test]
fn run_of_ten_minutes_clears_the_earlier_failures() {
    let mut scenario = Scenario::leading_with_long_lease(forever_config());
    scenario.run_crash_loop();
    scenario.run_backoff();
    scenario.handle(Input::Elected(at(FAR_DEADLINE)));
    scenario.now += 600_000;
    assert_eq!(scenario.exit_command(1), []);
    assert_eq!(scenario.machine.failures().consecutive, 0);
    assert_eq!(scenario.machine.restart_backoff(), (1, ms(1000)));
}

#[test]
fn third_slow_crash_steps_aside_but_regular_exits_with_zero_do_not() {
    for code in [0, 1] {
        let mut scenario = Scenario::leading_with_long_lease(forever_config());
        for count in 1..=3 {
            scenario.run_until(scenario.now + 70_000);
            assert_eq!(scenario.exit_command(code) == [RESIGN], code == 1 && count == 3);
        }
        assert_eq!(scenario.machine.failures().last.is_some(), code == 1);
    }
}

#[test]
fn only_the_first_restart_after_a_stable_run_is_immediate() {
    let config = Config { first_restart_delay: Some(Duration::ZERO), ..forever_config() };
    Scenario::leading_with_long_lease(config.clone()).run_crash_loop();
    let mut scenario = Scenario::leading_with_long_lease(config);
    for (run_time, delay) in [(1000, 0), (1000, 2000), (600_000, 0)] {
        scenario.now += run_time;
        assert_eq!(scenario.exit_command(1), []);
        let restart_at = scenario.now + delay;
        assert_eq!(scenario.run_until(restart_at), [(restart_at, Effect::Start)]);
    }
}

#[test]
fn priority_returns_after_a_run_of_ten_minutes() {
    for (run_time, has_priority) in [(599_000, false), (600_000, true)] {
        let mut scenario = Scenario::leading_with_long_lease(forever_config());
        scenario.run_crash_loop();
        scenario.run_backoff();
        scenario.handle(Input::Elected(at(FAR_DEADLINE)));
        scenario.now += run_time;
        scenario.handle(Input::HandoverRequested);
        assert_eq!(scenario.exit_command(1), [Effect::Release { stay_queued: !has_priority }]);
        assert_eq!(scenario.machine.has_priority(), has_priority);
    }
}

#[test]
fn failed_check_backs_off_a_service_ends_a_partition_and_blocks_an_address() {
    let service = Config { has_checks: true, ..forever_config() };
    for (config, effect) in [
        (Config { is_partition: true, ..service.clone() }, Some(Effect::Exit(120))),
        (Config { has_command: false, ..service.clone() }, Some(Effect::Prepare)),
        (service, None),
    ] {
        let is_address = !config.has_command;
        let mut scenario = Scenario::leading_with_long_lease(config);
        scenario.handle(Input::CheckFailed);
        assert_eq!(scenario.exit_command(0), [RESIGN]);
        assert_eq!(scenario.handle(Input::Released).pop(), effect);
        assert_eq!(scenario.machine.waits_for_failed_check(), is_address);
        assert_eq!(scenario.machine.has_priority(), is_address);
    }
}

#[test]
fn explicit_max_restarts_never_steps_aside() {
    let on_exit = OnExit::Restart { max_restarts: Some(5) };
    let mut scenario = Scenario::leading_with_long_lease(Config { on_exit, ..forever_config() });
    for _ in 0..5 {
        assert_eq!(scenario.exit_command(1), []);
        assert_eq!(scenario.run_until(scenario.now + 30_000)[0].1, Effect::Start);
    }
    assert_eq!(scenario.exit_command(1), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(1)]);
}

#[test]
fn holder_of_a_partition_exits_after_a_crash_loop() {
    let mut scenario =
        Scenario::leading_with_long_lease(Config { is_partition: true, ..forever_config() });
    scenario.run_crash_loop();
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(1)]);
}

#[test]
fn signal_ends_an_instance_that_backs_off() {
    let mut scenario = Scenario::leading_with_long_lease(forever_config());
    scenario.run_crash_loop();
    scenario.handle(Input::Released);
    assert_eq!(scenario.handle(Input::Signal(15)), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(143)]);
}

#[test]
fn failed_promote_hook_backs_off_with_forever() {
    let mut scenario = Scenario::new(Config { has_promote_hook: true, ..forever_config() });
    for delay in [1000, 2000] {
        assert_eq!(scenario.handle(Input::Elected(at(FAR_DEADLINE))), [Effect::Promote]);
        scenario.handle(Input::HookDone { succeeded: false });
        assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
        assert_eq!(scenario.run_backoff(), delay);
    }
}

// Regression: without `--forever`, the history gave no cause.
#[test]
fn failed_promote_hook_is_reported_without_forever() {
    let mut scenario = Scenario::new(Config { has_promote_hook: true, ..default_config() });
    assert_eq!(scenario.handle(Input::Elected(at(FAR_DEADLINE))), [Effect::Promote]);
    scenario.handle(Input::HookDone { succeeded: false });
    assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
    assert_eq!(scenario.machine.failures().last, Some((1, FailureReason::PromoteFailed)));
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(125)]);
}

#[test]
fn ctrl_c_is_not_sent_twice_and_prevents_the_restart() {
    let mut scenario = Scenario::leading_with_long_lease(forever_config());
    let delivered = Effect::SoftStop { to: Recipients::Delivered, signal: 2 };
    assert_eq!(scenario.handle(Input::Interrupted), [delivered]);
    assert_eq!(scenario.exit_command(0), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(0)]);

    // The command's exit can be seen before the key press.
    let mut scenario = Scenario::leading_with_long_lease(forever_config());
    assert_eq!(scenario.exit_command(130), []);
    assert_eq!(scenario.handle(Input::Interrupted), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(130)]);
}

#[test]
fn orderly_stop_gets_the_drain_timeout_only_while_renewals_succeed() {
    let drain_config = || Config {
        budget: Budget { drain_timeout: ms(8000), ..default_config().budget },
        ..default_config()
    };
    for (input, killed_at) in
        [(Input::Signal(15), 9000), (Input::HandoverRequested, 9000), (Input::CheckFailed, 1300)]
    {
        let mut scenario = Scenario::leading_with_long_lease(drain_config());
        scenario.handle(input);
        assert_eq!(scenario.run_until(9000)[1], (killed_at, Effect::HardKill), "{input:?}");

        let mut scenario = Scenario::leading(drain_config());
        scenario.handle(input);
        assert_eq!(
            scenario.run_until(9000)[1],
            (killed_at.min(1890), Effect::HardKill),
            "{input:?}"
        );
    }
}

#[test]
fn time_limit_stops_the_command_whatever_its_exit_code() {
    let mut scenario = Scenario::leading_with_long_lease(Config {
        time_limit: Some(ms(5000)),
        ..default_config()
    });
    assert_eq!(scenario.run_until(6000), [(6000, STOP_MAIN)]);
    assert_eq!(scenario.exit_command(0), [RESIGN]);
    assert_eq!(scenario.machine.run_end().result, RunResult::TimedOut);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(118)]);
}

#[test]
fn failed_attempt_contends_again_and_exits_with_its_own_code_unless_the_job_gets_done() {
    for (outcome, code) in [(Input::SlotSuperseded, 3), (Input::GiveUp, 3), (Input::SlotDone, 0)] {
        let mut scenario = Scenario::leading_with_long_lease(default_config());
        scenario.handle(Input::AttemptsLeft(true));
        assert_eq!(scenario.exit_command(3), [RESIGN]);
        assert_eq!(scenario.machine.run_end().result, RunResult::Failed(Some(End::Code(3))));
        scenario.run_backoff();
        assert_eq!(scenario.handle(outcome), [RESIGN]);
        assert_eq!(scenario.handle(Input::Released), [Effect::Exit(code)]);
    }
}

#[test]
fn signalled_job_exiting_with_zero_counts_as_failed_and_is_not_retried() {
    let mut scenario = Scenario::leading_with_long_lease(default_config());
    scenario.handle(Input::AttemptsLeft(true));
    scenario.handle(Input::Signal(15));
    assert_eq!(scenario.exit_command(0), [RESIGN]);
    assert_eq!(scenario.machine.run_end().result, RunResult::Failed(Some(End::Signal(15))));
    assert_eq!(scenario.machine.run_end().reason, Some(RunReason::Interrupted));
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(143)]);
}

#[test]
fn job_that_has_succeeded_exits_with_zero_whatever_happens_during_its_demote_hook() {
    for input in [Input::Signal(15), Input::Lost(None), Input::HandoverRequested] {
        let mut scenario =
            Scenario::leading_with_long_lease(Config { has_demote_hook: true, ..default_config() });
        scenario.handle(Input::AttemptsLeft(true));
        assert_eq!(scenario.exit_command(0), [Effect::Demote]);
        scenario.handle(input);
        assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
        assert_eq!(scenario.handle(Input::Released), [Effect::Exit(0)], "{input:?}");
    }
}

/// Regression: a start period of a minute made each hung start count as the first failure.
#[test]
fn command_that_hangs_for_a_minute_at_every_start_keeps_its_failures() {
    let mut scenario = Scenario::leading_with_long_lease(forever_config());
    for failures in 1..=3 {
        scenario.now += 66_000;
        scenario.handle(Input::CheckFailed);
        assert_eq!(scenario.exit_command(143), [RESIGN]);
        assert_eq!(scenario.machine.failures().consecutive, failures);
        scenario.run_backoff();
        scenario.handle(Input::Elected(at(FAR_DEADLINE)));
    }
}

/// Regression: `status` counted a restart that the check had refused.
#[test]
fn restart_counts_only_if_the_eligibility_check_passes() {
    for is_eligible in [false, true] {
        let mut scenario = Scenario::leading_with_long_lease(forever_config());
        scenario.machine.config.has_eligible_check = true;
        scenario.exit_command(1);
        assert_eq!(scenario.run_until(2000), [(2000, Effect::Recheck)]);
        assert_eq!(scenario.machine.failures().restarts, 0);
        let effects = scenario.handle(Input::Eligible(is_eligible));
        assert_eq!(effects.contains(&Effect::Start), is_eligible);
        assert_eq!(scenario.machine.failures().restarts, u32::from(is_eligible));
    }
}
