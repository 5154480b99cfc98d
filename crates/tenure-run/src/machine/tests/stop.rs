//! Which signals a stop sends, and when.

use super::*;

/// Leads with a long lease, and with this time to drain.
fn draining(drain_timeout: u64) -> Scenario {
    let config = default_config();
    let budget = Budget { drain_timeout: ms(drain_timeout), ..config.budget };
    let mut scenario = Scenario::leading(Config { budget, ..config });
    scenario.handle(Input::Renewed(at(60_000)));
    assert_eq!(scenario.handle(Input::HandoverRequested), [STOP_MAIN]);
    scenario
}

#[test]
fn workers_get_a_fifth_of_the_drain_timeout_and_at_most_the_stop_timeout() {
    let timeline = [(1800, Effect::StopWorkers), (2000, Effect::HardKill)];
    assert_eq!(draining(1000).run_until(2000), timeline);
    let timeline = [(8700, Effect::StopWorkers), (9000, Effect::HardKill)];
    assert_eq!(draining(8000).run_until(9000), timeline);
}

#[test]
fn workers_are_signalled_at_once_if_the_lease_is_lost_or_at_risk_during_a_drain() {
    let mut scenario = draining(8000);
    assert_eq!(scenario.handle(Input::Lost(Some(at(60_000)))), [Effect::StopWorkers]);
    let mut scenario = draining(8000);
    scenario.handle(Input::Renewed(at(3000)));
    assert_eq!(scenario.run_until(2900), [(2600, Effect::StopWorkers), (2900, Effect::HardKill)]);
}

/// Regression: a deploy during a handover, and the exit of a shell, each sent a second signal.
#[test]
fn another_reason_to_stop_sends_nothing() {
    let mut scenario = draining(8000);
    for input in [Input::Signal(2), Input::CheckFailed, Input::ChildExited(End::Signal(15))] {
        assert_eq!(scenario.handle(input), [], "{input:?}");
    }
    assert_eq!(scenario.handle(Input::ChildrenAdopted), [Effect::StopLeftovers]);
}

/// Regression: SIGTERM was forwarded in place of `--stop-signal`.
#[test]
fn sigterm_sends_the_stop_signal_unless_it_is_forwarded() {
    for (forwarded, received, sent) in [(2, 15, 3), (15, 15, 15), (2, 2, 2), (15, 2, 3)] {
        let forwarded_signals = vec![forwarded];
        let mut scenario =
            Scenario::leading(Config { stop_signal: 3, forwarded_signals, ..default_config() });
        let expected = Effect::SoftStop { to: MAIN, signal: sent };
        assert_eq!(scenario.handle(Input::Signal(received)), [expected]);
    }
}
