//! Scenarios in which inputs race.

use super::*;

/// Regression: a hook's exit, observed just before the command started, was attributed to the
/// command. The command went unsupervised, and leadership was released while it ran.
#[test]
fn earlier_hook_exit_is_not_attributed_to_the_command() {
    let mut scenario = Scenario::new(Config { start_delay: ms(50), ..default_config() });
    assert_eq!(scenario.handle(Input::HookStarted), []);
    assert_eq!(scenario.handle(Input::Elected(at(990))), []);
    scenario.now = 60;
    scenario.machine.extend_deadline(at(1040));
    assert_eq!(scenario.handle(Input::TreeEmpty), [Effect::Start]);
    assert_eq!(scenario.machine.armed_deadline(), Some(at(1040)));
    assert_eq!(scenario.handle(Input::HandoverRequested), [STOP_MAIN]);

    // A hook that has just started also delays the release.
    let mut scenario = Scenario::leading(Config { on_exit: OnExit::Hold, ..default_config() });
    scenario.handle(Input::ChildExited(End::Code(0)));
    assert_eq!(scenario.handle(Input::TreeEmpty), []);
    scenario.now = 1600;
    scenario.machine.extend_deadline(at(1990));
    assert_eq!(scenario.handle(Input::HookStarted), [STOP_ALL]);
}

/// Regression: with SIGCHLD ignored, the command's exit was never reported, and the instance led
/// forever.
#[test]
fn unreported_command_exit_releases_leadership() {
    let mut scenario = Scenario::leading(default_config());
    assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(FAILED)]);
}

/// Regression: after a store failover ended the lease, the command died within 3 ms. That raised
/// the alarm, and a standby instance exited.
#[test]
fn prompt_exit_after_early_lease_loss_raises_no_alarm() {
    let mut scenario = Scenario::leading(Config { standby_after_loss: true, ..default_config() });
    assert_eq!(scenario.handle(Input::Lost(None)), [STOP_ALL, Effect::HardKill]);
    scenario.now += 3;
    assert_eq!(scenario.handle(Input::Tick), []);
    scenario.handle(Input::ChildExited(End::Signal(9)));
    assert_eq!(scenario.handle(Input::TreeEmpty), [Effect::Release { stay_queued: true }]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Prepare]);
}

/// The lease has expired, so another instance may already have led.
#[test]
fn process_alive_after_lease_expiry_raises_alarm_immediately() {
    let mut scenario = Scenario::leading(default_config());
    scenario.now = 2000;
    scenario.handle(Input::Lost(None));
    assert_eq!(scenario.handle(Input::Tick), [Effect::Alarm]);
}

/// Regression: the instance exited instead of campaigning again after the loss.
#[test]
fn start_too_close_to_lease_expiry_counts_as_loss() {
    let mut scenario = Scenario::leading(Config { standby_after_loss: true, ..default_config() });
    assert_eq!(scenario.handle(Input::StartFailed(LOST)), [STOP_ALL]);
    assert_eq!(scenario.handle(Input::TreeEmpty), [Effect::Release { stay_queued: true }]);
    assert!(scenario.machine.cause().is_some_and(StopCause::is_loss), "--on-loss runs");
    assert_eq!(scenario.handle(Input::Released), [Effect::Prepare]);
    for (start_code, code) in [(LOST, 7), (FAILED, FAILED)] {
        let mut scenario = Scenario::leading(Config { lost_code: Some(7), ..default_config() });
        scenario.handle(Input::StartFailed(start_code));
        assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
        assert_eq!(scenario.handle(Input::Released), [Effect::Exit(code)]);
    }
}

/// Regression: an instance that was elected too late was killed by its kill timer, or raised the
/// alarm, because of a hook unrelated to the lease.
#[test]
fn unused_lease_does_not_arm_the_safeguards() {
    let config = Config { holds_address: true, ..default_config() };
    let mut scenario = Scenario::new(config.clone());
    assert_eq!(scenario.handle(Input::HookStarted), []);
    assert_eq!(scenario.handle(Input::Elected(at(400))), []);
    assert_eq!(scenario.machine.armed_deadline(), None);
    scenario.now = 400;
    assert_eq!(scenario.handle(Input::Lost(None)), [STOP_ALL]);
    assert_eq!(scenario.handle(Input::Tick), []);
    assert_eq!(scenario.handle(Input::TreeEmpty), [Effect::Release { stay_queued: true }]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Prepare]);
    assert_eq!(Scenario::leading(config).machine.armed_deadline(), Some(at(1990)));
}

/// Regression: the demote hook got the stop signal as if it were the command.
#[test]
fn stop_signal_lets_the_demote_hook_finish() {
    let config = Config { has_demote_hook: true, hook_timeout: ms(500), ..default_config() };
    let mut scenario = Scenario::leading(config);
    scenario.handle(Input::ChildExited(End::Code(3)));
    assert_eq!(scenario.handle(Input::TreeEmpty), [Effect::Demote]);
    assert_eq!(scenario.handle(Input::Signal(15)), []);
    scenario.now += 200;
    assert_eq!(scenario.handle(Input::Signal(15)), [Effect::HardKill], "asked twice");
    assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(3)]);
}

/// Regression: the instance stayed in the queue, and could be elected after it had exited.
#[test]
fn stop_signal_during_handover_leaves_the_queue() {
    let mut scenario = Scenario::leading(Config { standby_after_loss: true, ..default_config() });
    assert_eq!(scenario.handle(Input::HandoverRequested), [STOP_MAIN]);
    assert_eq!(scenario.handle(Input::TreeEmpty), [Effect::Release { stay_queued: true }]);
    assert_eq!(scenario.handle(Input::Signal(15)), []);
    assert_eq!(scenario.handle(Input::Released), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(143)]);
}

#[test]
fn late_promote_hook_starts_nothing() {
    let mut scenario =
        Scenario::new(Config { has_promote_hook: true, hook_timeout: ms(900), ..default_config() });
    assert_eq!(scenario.handle(Input::Elected(at(990))), [Effect::Promote]);
    scenario.now = 600;
    assert_eq!(scenario.handle(Input::HookDone { succeeded: true }), [STOP_ALL]);
    assert_eq!(scenario.handle(Input::TreeEmpty), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(LOST)]);
}

/// Regression: the instance exited with 0 although nothing had run. It had taken the slot itself,
/// and lost that tenure.
#[test]
fn slot_lost_with_its_tenure_exits_nonzero() {
    for (lost_code, code) in [(None, LOST), (Some(7), 7)] {
        let mut scenario = Scenario::new(Config { lost_code, ..default_config() });
        assert_eq!(scenario.handle(Input::Elected(at(400))), []);
        scenario.now = 400;
        assert_eq!(scenario.handle(Input::Lost(None)), [Effect::Release { stay_queued: true }]);
        assert_eq!(scenario.handle(Input::Released), [Effect::Prepare]);
        assert_eq!(scenario.handle(Input::Prepared), [Effect::Campaign]);
        assert_eq!(scenario.handle(Input::SlotLost), [RESIGN]);
        assert_eq!(scenario.handle(Input::Released), [Effect::Exit(code)]);
    }
    // Elected once more after its command was killed.
    let mut scenario = Scenario::leading(Config { standby_after_loss: true, ..default_config() });
    scenario.run_until(1900);
    assert_eq!(scenario.handle(Input::TreeEmpty), [Effect::Release { stay_queued: true }]);
    scenario.handle(Input::Released);
    scenario.handle(Input::Prepared);
    assert_eq!(scenario.handle(Input::SlotLost), [RESIGN]);
    assert_eq!(scenario.handle(Input::Released), [Effect::Exit(LOST_KILLED)]);
}
