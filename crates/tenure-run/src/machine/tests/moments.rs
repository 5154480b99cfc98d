//! Stories about what comes at an odd moment.

use super::*;

/// The end of another hook, seen just before the command began, was taken for that of the command:
/// it was not watched, and leadership was given up while it ran.
#[test]
fn what_ended_before_is_not_what_begins_now() {
    let mut story = Story::new(Rules { delay: ms(50), ..rules() });
    assert_eq!(story.then(Input::JobStarted), []);
    assert_eq!(story.then(Input::Elected(at(990))), []);
    story.now = 60;
    story.machine.renewed(at(1040));
    assert_eq!(story.then(Input::TreeEmpty), [Effect::Start]);
    assert_eq!(story.machine.armed(), Some(at(1040)));
    assert_eq!(story.then(Input::HandoverAsked), [Effect::SoftStop]);

    // A hook that has just begun keeps leadership as well.
    let mut story = Story::leading(Rules { on_exit: OnExit::Hold, ..rules() });
    story.then(Input::ChildExited(End::Code(0)));
    assert_eq!(story.then(Input::TreeEmpty), []);
    story.now = 1600;
    story.machine.renewed(at(1990));
    assert_eq!(story.then(Input::JobStarted), [Effect::SoftStop]);
}

/// Others waited for ever for a leader whose command had ended without a word, as children do of a
/// process that ignores SIGCHLD.
#[test]
fn nobody_leads_on_for_a_command_that_is_gone() {
    let mut story = Story::leading(rules());
    assert_eq!(story.then(Input::TreeEmpty), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(FAILED)]);
}

/// A store that had failed over said so to a leader whose command was dead 3 ms later. That was an alarm, and
/// the end of an instance that was to contend again.
#[test]
fn what_dies_at_once_when_the_store_ends_a_lease_early_is_no_alarm() {
    let mut story = Story::leading(Rules { standby_after_loss: true, ..rules() });
    assert_eq!(story.then(Input::Lost(None)), [Effect::SoftStop, Effect::HardKill]);
    story.now += 3;
    assert_eq!(story.then(Input::Tick), []);
    story.then(Input::ChildExited(End::Signal(9)));
    assert_eq!(story.then(Input::TreeEmpty), [Effect::Release { stay: true }]);
    assert_eq!(story.then(Input::Released), [Effect::Prepare]);
}

/// The lease itself was over: somebody else may have led meanwhile.
#[test]
fn what_is_alive_when_its_lease_has_run_out_is_an_alarm_at_once() {
    let mut story = Story::leading(rules());
    story.now = 2000;
    story.then(Input::Lost(None));
    assert_eq!(story.then(Input::Tick), [Effect::Alarm]);
}

/// Regression: the instance ended, although it was to contend again after a loss.
#[test]
fn too_little_of_a_lease_to_start_in_is_a_loss() {
    let mut story = Story::leading(Rules { standby_after_loss: true, ..rules() });
    assert_eq!(story.then(Input::StartFailed(LOST)), [Effect::SoftStop]);
    assert_eq!(story.then(Input::TreeEmpty), [Effect::Release { stay: true }]);
    assert!(story.machine.why().is_some_and(Cause::is_loss), "--on-loss runs");
    assert_eq!(story.then(Input::Released), [Effect::Prepare]);
    for (failed, code) in [(LOST, 7), (FAILED, FAILED)] {
        let mut story = Story::leading(Rules { lost_code: Some(7), ..rules() });
        story.then(Input::StartFailed(failed));
        assert_eq!(story.then(Input::TreeEmpty), [RESIGN]);
        assert_eq!(story.then(Input::Released), [Effect::Exit(code)]);
    }
}

/// An instance that was elected too late was killed by its own timer, or raised the alarm, for a
/// hook that had nothing to do with the lease.
#[test]
fn a_lease_that_ends_unused_leaves_nothing_to_kill() {
    let rules = Rules { holds_address: true, ..rules() };
    let mut story = Story::new(rules.clone());
    assert_eq!(story.then(Input::JobStarted), []);
    assert_eq!(story.then(Input::Elected(at(400))), []);
    assert_eq!(story.machine.armed(), None);
    story.now = 400;
    assert_eq!(story.then(Input::Lost(None)), [Effect::SoftStop]);
    assert_eq!(story.then(Input::Tick), []);
    assert_eq!(story.then(Input::TreeEmpty), [Effect::Release { stay: true }]);
    assert_eq!(story.then(Input::Released), [Effect::Prepare]);
    assert_eq!(Story::leading(rules).machine.armed(), Some(at(1990)));
}

/// Regression: the hook after the command was told to stop as if it were the command.
#[test]
fn a_request_to_end_leaves_the_last_hook_its_time() {
    let rules = Rules { demote: true, hook_timeout: ms(500), ..rules() };
    let mut story = Story::leading(rules);
    story.then(Input::ChildExited(End::Code(3)));
    assert_eq!(story.then(Input::TreeEmpty), [Effect::Demote]);
    assert_eq!(story.then(Input::Signal(15)), []);
    story.now += 200;
    assert_eq!(story.then(Input::Signal(15)), [Effect::HardKill], "asked twice");
    assert_eq!(story.then(Input::TreeEmpty), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(3)]);
}

/// Regression: the instance kept its place in the queue, and could be elected when it was gone.
#[test]
fn whoever_is_asked_to_end_in_a_hand_over_leaves_the_queue() {
    let mut story = Story::leading(Rules { standby_after_loss: true, ..rules() });
    assert_eq!(story.then(Input::HandoverAsked), [Effect::SoftStop]);
    assert_eq!(story.then(Input::TreeEmpty), [Effect::Release { stay: true }]);
    assert_eq!(story.then(Input::Signal(15)), []);
    assert_eq!(story.then(Input::Released), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(143)]);
}

#[test]
fn a_hook_that_ends_when_it_is_too_late_starts_nothing() {
    let mut story = Story::new(Rules { promote: true, hook_timeout: ms(900), ..rules() });
    assert_eq!(story.then(Input::Elected(at(990))), [Effect::Promote]);
    story.now = 600;
    assert_eq!(story.then(Input::HookDone { ok: true }), [Effect::SoftStop]);
    assert_eq!(story.then(Input::TreeEmpty), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(LOST)]);
}

/// Regression: the instance ended with 0 although nothing had run: it had taken the slot itself,
/// and lost that tenure.
#[test]
fn a_slot_that_was_lost_with_its_tenure_is_no_success() {
    for (lost_code, code) in [(None, LOST), (Some(7), 7)] {
        let mut story = Story::new(Rules { lost_code, ..rules() });
        assert_eq!(story.then(Input::Elected(at(400))), []);
        story.now = 400;
        assert_eq!(story.then(Input::Lost(None)), [Effect::Release { stay: true }]);
        assert_eq!(story.then(Input::Released), [Effect::Prepare]);
        assert_eq!(story.then(Input::Prepared), [Effect::Contend]);
        assert_eq!(story.then(Input::SlotLost), [RESIGN]);
        assert_eq!(story.then(Input::Released), [Effect::Exit(code)]);
    }
    // Elected once more after its command was killed.
    let mut story = Story::leading(Rules { standby_after_loss: true, ..rules() });
    story.until(1900);
    assert_eq!(story.then(Input::TreeEmpty), [Effect::Release { stay: true }]);
    story.then(Input::Released);
    story.then(Input::Prepared);
    assert_eq!(story.then(Input::SlotLost), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(LOST_KILLED)]);
}
