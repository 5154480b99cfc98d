//! Scenarios in which the work fails while the lease is healthy.

use tenure_core::work::{RunResult, ServiceState};

use super::*;

/// A lease that does not end during these scenarios.
const FAR_DEADLINE: u64 = 100_000_000;

fn forever() -> Config {
    Config {
        on_exit: OnExit::Restart { max_restarts: None },
        standby_after_loss: true,
        is_forever: true,
        backoff: (ms(1000), ms(30_000)),
        ..rules()
    }
}

impl Scenario {
    fn renewed(rules: Config) -> Self {
        let mut scenario = Self::leading(rules);
        scenario.handle(Input::Deadline(at(FAR_DEADLINE)));
        scenario
    }

    /// The command exits with this code, and leaves nothing behind.
    fn exits(&mut self, code: u8) -> Vec<Effect> {
        self.handle(Input::ChildExited(End::Code(code)));
        self.handle(Input::TreeEmpty)
    }

    /// The release is confirmed; returns how long the instance stays out of the queue.
    fn backs_off(&mut self) -> u64 {
        assert_eq!(self.handle(Input::Released), []);
        let from = self.now;
        let until = self.machine.next_deadline().unwrap().as_nanos() / 1_000_000;
        assert_eq!(self.run_until(until), [(until, Effect::Prepare)]);
        assert_eq!(self.handle(Input::Prepared), [Effect::Campaign]);
        until - from
    }

    fn crash_loops(&mut self) {
        for restart_at in [2000, 4000] {
            assert_eq!(self.exits(1), []);
            assert_eq!(self.machine.service_state(), Some(ServiceState::Restarting));
            assert_eq!(self.run_until(restart_at), [(restart_at, Effect::Start)]);
        }
        assert_eq!(self.exits(1), [RESIGN]);
    }
}

#[test]
fn third_short_run_steps_aside_and_so_does_each_one_after_it() {
    let mut scenario = Scenario::renewed(forever());
    scenario.crash_loops();
    assert_eq!(scenario.machine.service_state(), Some(ServiceState::Restarting));
    for delay in [4000, 8000, 16_000, 30_000, 30_000] {
        assert_eq!(scenario.backs_off(), delay);
        assert_eq!(scenario.handle(Input::Elected(at(FAR_DEADLINE))), [Effect::Start]);
        assert_eq!(scenario.exits(1), [RESIGN]);
    }
    assert_eq!(scenario.machine.failures().restarts, 8);
}

#[test]
fn run_of_a_minute_clears_the_earlier_failures() {
    let mut scenario = Scenario::renewed(forever());
    scenario.crash_loops();
    scenario.backs_off();
    scenario.handle(Input::Elected(at(FAR_DEADLINE)));
    scenario.now += 60_000;
    assert_eq!(scenario.exits(1), []);
    assert_eq!(scenario.machine.failures().consecutive, 0);
    assert_eq!(scenario.machine.restart_backoff(), (1, ms(1000)));
}

#[test]
fn explicit_max_restarts_never_steps_aside() {
    let on_exit = OnExit::Restart { max_restarts: Some(5) };
    let mut scenario = Scenario::renewed(Config { on_exit, ..forever() });
    for _ in 0..5 {
        assert_eq!(scenario.exits(1), []);
        assert_eq!(scenario.run_until(scenario.now + 30_000)[0].1, Effect::Start);
    }
    assert_eq!(scenario.exits(1), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(1)]);
}

#[test]
fn holder_of_a_partition_exits_after_a_crash_loop() {
    let mut scenario = Scenario::renewed(Config { is_partition: true, ..forever() });
    scenario.crash_loops();
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(1)]);
}

#[test]
fn signal_ends_an_instance_that_backs_off() {
    let mut scenario = Scenario::renewed(forever());
    scenario.crash_loops();
    scenario.handle(Input::Released);
    assert_eq!(scenario.handle(Input::Signal(15)), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(143)]);
}

#[test]
fn promote_hook_that_refuses_backs_off_under_forever() {
    let mut scenario = Scenario::new(Config { promote: true, ..forever() });
    for delay in [1000, 2000] {
        assert_eq!(scenario.handle(Input::Elected(at(FAR_DEADLINE))), [Effect::Promote]);
        scenario.handle(Input::HookDone { ok: false });
        assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
        assert_eq!(scenario.backs_off(), delay);
    }
}

#[test]
fn ctrl_c_is_not_sent_twice_and_prevents_the_restart() {
    let mut scenario = Scenario::renewed(forever());
    assert_eq!(scenario.handle(Input::Interrupted), []);
    assert_eq!(scenario.exits(0), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(0)]);

    // The command's exit can be seen before the key press.
    let mut scenario = Scenario::renewed(forever());
    assert_eq!(scenario.exits(130), []);
    assert_eq!(scenario.handle(Input::Interrupted), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(130)]);
}

#[test]
fn orderly_stop_gets_the_drain_timeout_only_while_renewals_succeed() {
    let draining =
        || Config { budget: Budget { drain_timeout: ms(8000), ..rules().budget }, ..rules() };
    for (input, killed_at) in
        [(Input::Signal(15), 9000), (Input::HandoverRequested, 9000), (Input::CheckFailed, 1300)]
    {
        let mut scenario = Scenario::renewed(draining());
        scenario.handle(input);
        assert_eq!(scenario.run_until(9000)[0], (killed_at, Effect::HardKill), "{input:?}");

        let mut scenario = Scenario::leading(draining());
        scenario.handle(input);
        assert_eq!(
            scenario.run_until(9000)[0],
            (killed_at.min(1890), Effect::HardKill),
            "{input:?}"
        );
    }
}

#[test]
fn time_limit_stops_the_command_whatever_its_exit_code() {
    let mut scenario = Scenario::renewed(Config { time_limit: Some(ms(5000)), ..rules() });
    assert_eq!(scenario.run_until(6000), [(6000, Effect::SoftStop)]);
    assert_eq!(scenario.exits(0), [RESIGN]);
    assert_eq!(scenario.machine.run_result(), RunResult::TimedOut);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(118)]);
}

#[test]
fn failed_attempt_contends_again_and_exits_with_its_own_code_unless_the_job_gets_done() {
    for (outcome, code) in [(Input::SlotPassed, 3), (Input::GiveUp, 3), (Input::NothingToDo, 0)] {
        let mut scenario = Scenario::renewed(rules());
        scenario.handle(Input::AttemptsLeft(true));
        assert_eq!(scenario.exits(3), [RESIGN]);
        assert_eq!(scenario.machine.run_result(), RunResult::Failed(Some(End::Code(3))));
        scenario.backs_off();
        assert_eq!(scenario.handle(outcome), [RESIGN]);
        assert_eq!(scenario.handle(Input::Released), [Effect::Exit(code)]);
    }
}

#[test]
fn job_that_exits_with_zero_at_a_signal_has_failed_and_is_not_retried_here() {
    let mut scenario = Scenario::renewed(rules());
    scenario.handle(Input::AttemptsLeft(true));
    scenario.handle(Input::Signal(15));
    assert_eq!(scenario.exits(0), [RESIGN]);
    assert_eq!(scenario.machine.run_result(), RunResult::Failed(Some(End::Signal(15))));
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(0)]);
}
