//! Scenarios with one outcome each.

mod moments;
mod properties;
mod work;

use tenure_core::timing::{Drift, Ttl};

use super::*;
use crate::budget::Budget;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn at(millis: u64) -> Moment {
    Moment::from_nanos(millis * 1_000_000)
}

/// A ttl of 1 s, 300 ms to stop, 100 ms of margin.
fn rules() -> Rules {
    let ttl = Ttl::try_from(1000).unwrap();
    let drift = Drift::default();
    Rules {
        budget: Budget {
            ttl,
            drift,
            drain_timeout: ms(300),
            stop_timeout: ms(300),
            stop_at_risk: ms(300),
            kill_margin: ms(100),
            recovery: Duration::ZERO,
        },
        wait: None,
        delay: Duration::ZERO,
        standby_after_loss: false,
        on_exit: OnExit::Resign,
        timeout_code: 124,
        lost_code: None,
        forward: vec![1, 2, 3, 15, 10],
        backoff: (ms(10), ms(15)),
        time_limit: None,
        is_forever: false,
        is_partition: false,
        hang_up_ends_waiting: false,
        promote: false,
        demote: false,
        hook_timeout: ms(200),
        holds_address: false,
        checked: false,
    }
}

struct Story {
    machine: Machine,
    now: u64,
}

impl Story {
    fn new(rules: Rules) -> Self {
        let mut story = Self { machine: Machine::new(rules, at(0)), now: 0 };
        assert_eq!(story.effects(), [Effect::Prepare]);
        assert_eq!(story.then(Input::Prepared), [Effect::Contend]);
        story
    }

    /// Leads from 1000 ms on, with a lease until 1990 ms.
    fn leading(rules: Rules) -> Self {
        let mut story = Self::new(rules);
        story.now = 1000;
        assert_eq!(story.then(Input::Elected(at(1990))), [Effect::Start]);
        story
    }

    fn effects(&mut self) -> Vec<Effect> {
        std::iter::from_fn(|| self.machine.poll()).collect()
    }

    fn then(&mut self, input: Input) -> Vec<Effect> {
        self.machine.handle(input, at(self.now));
        self.effects()
    }

    /// Lets time pass, with a tick whenever one is due; gives what was done and when.
    fn until(&mut self, end: u64) -> Vec<(u64, Effect)> {
        let mut done = Vec::new();
        while let Some(due) = self.machine.next_deadline() {
            let due = due.as_nanos().div_ceil(1_000_000);
            if due > end {
                break;
            }
            self.now = self.now.max(due);
            let effects = self.then(Input::Tick);
            done.extend(effects.into_iter().map(|effect| (self.now, effect)));
        }
        self.now = end;
        done
    }
}

const RESIGN: Effect = Effect::Release { stay: false };

#[test]
fn a_command_that_ends_gives_its_exit_code() {
    let mut story = Story::leading(rules());
    assert_eq!(story.then(Input::ChildExited(End::Code(7))), [Effect::SoftStop]);
    assert_eq!(story.then(Input::TreeEmpty), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(7)]);
}

#[test]
fn where_there_is_nothing_to_do_nothing_starts() {
    let mut story = Story::new(rules());
    assert_eq!(story.then(Input::NothingToDo), [RESIGN]);
    assert_eq!(story.then(Input::Elected(at(1990))), [], "too late");
    assert_eq!(story.then(Input::Released), [Effect::Exit(0)]);
}

#[test]
fn a_lease_that_is_not_renewed_is_used_up_in_two_steps() {
    let mut story = Story::leading(rules());
    let done = story.until(1900);
    assert_eq!(
        done,
        [(1590, Effect::SoftStop), (1890, Effect::HardKill), (1900, Effect::HardKill)]
    );
    assert_eq!(story.then(Input::ChildExited(End::Signal(9))), []);
    assert_eq!(story.then(Input::TreeEmpty), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(121)]);
}

#[test]
fn a_renewal_moves_both_steps() {
    let mut story = Story::leading(rules());
    story.until(1500);
    story.then(Input::Deadline(at(2400)));
    assert_eq!(story.until(2000), [(2000, Effect::SoftStop)]);
    story.then(Input::ChildExited(End::Code(0)));
    assert_eq!(story.then(Input::TreeEmpty), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(120)]);
}

#[test]
fn what_outlives_the_lease_is_an_alarm() {
    let mut story = Story::leading(rules());
    let done = story.until(2000);
    let alarms: Vec<_> = done.iter().filter(|(_, effect)| *effect == Effect::Alarm).collect();
    assert_eq!(alarms, [&(1990, Effect::Alarm)]);
    assert!(story.until(5000).iter().all(|(_, effect)| *effect == Effect::HardKill));
    assert_eq!(story.then(Input::TreeEmpty), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(122)]);
}

#[test]
fn a_signal_is_passed_on_and_its_answer_is_the_exit_code() {
    let mut story = Story::leading(rules());
    assert_eq!(story.then(Input::Signal(10)), [Effect::Forward(10)]);
    assert_eq!(story.then(Input::Signal(15)), [Effect::Forward(15)]);
    story.then(Input::ChildExited(End::Code(3)));
    assert_eq!(story.then(Input::TreeEmpty), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(3)]);
}

/// Regression: the reason was said again after the command's end, for what that had left behind.
#[test]
fn why_it_stops_is_said_once_for_each_stop() {
    let mut story = Story::leading(rules());
    assert_eq!(story.until(1600), [(1590, Effect::SoftStop)]);
    assert_eq!(story.then(Input::ChildExited(End::Code(0))), [Effect::StopRest]);

    let mut story = Story::leading(Rules { on_exit: OnExit::Hold, ..rules() });
    assert_eq!(story.then(Input::ChildExited(End::Code(0))), [Effect::SoftStop]);
    assert_eq!(story.then(Input::TreeEmpty), []);
    assert_eq!(story.then(Input::JobStarted), []);
    assert_eq!(story.then(Input::CheckFailed), [Effect::SoftStop], "another stop");

    // The command hears the signal itself, and nothing was said yet.
    let mut story = Story::leading(rules());
    assert_eq!(story.then(Input::Signal(15)), [Effect::Forward(15)]);
    assert_eq!(story.then(Input::ChildExited(End::Code(0))), [Effect::SoftStop]);
}

#[test]
fn whoever_asks_twice_does_not_wait() {
    let mut story = Story::leading(rules());
    story.then(Input::Signal(2));
    story.now += 10;
    assert_eq!(story.then(Input::Signal(2)), [], "the same request, told twice");
    story.now += 200;
    assert_eq!(story.then(Input::Signal(2)), [Effect::HardKill]);
    story.then(Input::ChildExited(End::Signal(9)));
    assert_eq!(story.then(Input::TreeEmpty), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(137)]);
}

#[test]
fn a_signal_that_is_not_passed_on_still_stops() {
    let mut story = Story::leading(Rules { forward: Vec::new(), ..rules() });
    assert_eq!(story.then(Input::Signal(10)), []);
    assert_eq!(story.then(Input::Signal(15)), [Effect::SoftStop]);
}

#[test]
fn a_hand_over_stops_first_and_keeps_the_place_in_the_queue() {
    let mut story = Story::leading(Rules { standby_after_loss: true, ..rules() });
    assert_eq!(story.then(Input::HandoverAsked), [Effect::SoftStop]);
    story.then(Input::Deadline(at(2990)));
    assert_eq!(story.until(1400)[0], (1300, Effect::HardKill));
    assert_eq!(story.then(Input::TreeEmpty), [Effect::Release { stay: true }]);
    assert_eq!(story.then(Input::Released), [Effect::Prepare]);
    assert_eq!(story.then(Input::Prepared), [Effect::Contend]);
    assert_eq!(story.then(Input::Elected(at(3990))), [Effect::Start]);
}

#[test]
fn a_tenure_known_to_be_over_kills_at_once() {
    let mut story = Story::leading(rules());
    assert_eq!(story.then(Input::Lost(None)), [Effect::SoftStop, Effect::HardKill]);
    let alarms = |(at, effect)| (effect == Effect::Alarm).then_some(at);
    let alarms: Vec<u64> = story.until(1200).into_iter().filter_map(alarms).collect();
    assert_eq!(alarms, [1100], "it had a moment to die");
}

#[test]
fn whoever_wakes_up_after_its_lease_finds_the_command_killed() {
    let mut story = Story::leading(rules());
    story.now = 3000;
    story.then(Input::ChildExited(End::Signal(9)));
    assert_eq!(story.then(Input::TreeEmpty), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(121)]);
}

#[test]
fn without_its_front_everything_dies_at_once() {
    let mut story = Story::leading(rules());
    assert_eq!(story.then(Input::FrontGone), [Effect::HardKill]);
    assert_eq!(story.then(Input::TreeEmpty), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(125)]);
}

#[test]
fn hooks_come_before_the_start_and_after_the_death() {
    let mut story = Story::new(Rules { promote: true, demote: true, ..rules() });
    assert_eq!(story.then(Input::Elected(at(990))), [Effect::Promote]);
    assert_eq!(story.then(Input::HookDone { ok: true }), [Effect::Start]);
    story.then(Input::ChildExited(End::Code(0)));
    assert_eq!(story.then(Input::TreeEmpty), [Effect::Demote]);
    assert_eq!(story.then(Input::HookDone { ok: true }), [Effect::HardKill]);
    assert_eq!(story.then(Input::TreeEmpty), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(0)]);
}

#[test]
fn a_hook_that_fails_or_hangs_means_no_start() {
    for hangs in [false, true] {
        let mut story = Story::new(Rules { promote: true, ..rules() });
        assert_eq!(story.then(Input::Elected(at(990))), [Effect::Promote]);
        let done = match hangs {
            true => story.until(200).remove(0).1,
            false => story.then(Input::HookDone { ok: false }).remove(0),
        };
        assert_eq!(done, Effect::SoftStop);
        assert_eq!(story.then(Input::TreeEmpty), [RESIGN]);
        assert_eq!(story.then(Input::Released), [Effect::Exit(125)]);
    }
}

/// What the hook had left behind was killed, and with that the next tenure's command at once.
#[test]
fn the_next_tenure_has_its_own_time_to_stop() {
    let rules = Rules { demote: true, standby_after_loss: true, ..rules() };
    let mut story = Story::leading(rules);
    story.then(Input::HandoverAsked);
    story.then(Input::ChildExited(End::Code(0)));
    assert_eq!(story.then(Input::TreeEmpty), [Effect::Demote]);
    assert_eq!(story.then(Input::HookDone { ok: true }), [Effect::HardKill]);
    assert_eq!(story.then(Input::TreeEmpty), [Effect::Release { stay: true }]);
    story.then(Input::Released);
    story.then(Input::Prepared);
    assert_eq!(story.then(Input::Elected(at(3990))), [Effect::Start]);
    assert_eq!(story.then(Input::HandoverAsked), [Effect::SoftStop]);
    assert_eq!(story.until(1299), []);
}

#[test]
fn what_cannot_be_killed_is_tried_more_and_more_slowly() {
    let mut story = Story::leading(rules());
    let kills = |done: Vec<(u64, Effect)>| {
        done.iter().filter(|(_, effect)| *effect == Effect::HardKill).count()
    };
    // A fork may have slipped through the first ones.
    assert!((3..10).contains(&kills(story.until(1990))));
    assert!(kills(story.until(62_000)) < 70);
    assert!(kills(story.until(72_000)) >= 9, "and never given up");
}

#[test]
fn a_slot_that_came_too_late_has_a_code_of_its_own() {
    let mut story = Story::new(rules());
    assert_eq!(story.then(Input::SlotPassed), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(119)]);
}

#[test]
fn the_demote_hook_is_left_out_when_there_is_no_time() {
    let mut story = Story::leading(Rules { demote: true, ..rules() });
    story.until(1895);
    assert_eq!(story.then(Input::TreeEmpty), [RESIGN]);
}

#[test]
fn restarts_pause_longer_and_longer_and_have_a_limit() {
    let on_exit = OnExit::Restart { max_restarts: Some(2) };
    let mut story = Story::leading(Rules { on_exit, ..rules() });
    let fall = |story: &mut Story| {
        story.then(Input::ChildExited(End::Code(1)));
        story.then(Input::TreeEmpty)
    };
    assert_eq!(fall(&mut story), []);
    assert_eq!(story.until(1010), [(1010, Effect::Start)]);
    assert_eq!(fall(&mut story), []);
    assert_eq!(story.until(1025), [(1025, Effect::Start)]);
    assert_eq!(fall(&mut story), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(1)]);
}

#[test]
fn a_leader_may_hold_on_without_its_command() {
    let mut story = Story::leading(Rules { on_exit: OnExit::Hold, ..rules() });
    story.then(Input::ChildExited(End::Code(0)));
    assert_eq!(story.then(Input::TreeEmpty), []);
    assert_eq!(story.machine.phase(), Phase::Holding);
    assert_eq!(story.then(Input::Signal(15)), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(0)]);
}

#[test]
fn waiting_has_an_end_of_its_own() {
    for (rival, code) in [(true, 124), (false, 123)] {
        let mut story = Story::new(Rules { wait: Some(ms(50)), ..rules() });
        assert_eq!(story.then(Input::Rival(rival)), []);
        assert_eq!(story.until(60), [(50, RESIGN)]);
        // What becomes known now comes too late.
        assert_eq!(story.then(Input::Rival(!rival)), []);
        assert_eq!(story.then(Input::Released), [Effect::Exit(code)]);
    }
    let mut story = Story::new(rules());
    assert_eq!(story.then(Input::Signal(1)), []);
    assert_eq!(story.then(Input::Signal(2)), [RESIGN]);
    assert_eq!(story.then(Input::Released), [Effect::Exit(130)]);
}

/// An instance that had waited for a lost quorum resigned in the moment of its election.
#[test]
fn with_little_left_of_the_lease_it_waits_for_a_renewal() {
    let mut story = Story::new(Rules { wait: Some(ms(5000)), ..rules() });
    assert_eq!(story.then(Input::Elected(at(400))), []);
    assert_eq!(story.until(50), []);
    assert_eq!(story.then(Input::Deadline(at(1000))), [Effect::Start]);
    // Without one nothing was begun, and the wait goes on for as long as it was told to.
    let mut story = Story::new(Rules { wait: Some(ms(5000)), ..rules() });
    assert_eq!(story.then(Input::Elected(at(400))), []);
    assert_eq!(story.until(400), []);
    assert_eq!(story.then(Input::Lost(None)), [Effect::Release { stay: true }]);
    assert_eq!(story.then(Input::Released), [Effect::Prepare]);
    assert_eq!(story.then(Input::Prepared), [Effect::Contend]);
    assert_eq!(story.until(6000), [(5000, RESIGN)]);
}

#[test]
fn nothing_starts_when_the_lease_is_nearly_over() {
    let mut story = Story::new(Rules { delay: ms(900), ..rules() });
    assert_eq!(story.then(Input::Elected(at(990))), []);
    assert_eq!(story.until(950), [(590, RESIGN)]);
}
