//! Visits every state that the machine can reach, in runs of any length, under each of a set of
//! configurations.

mod fingerprint;
mod model;
mod processes;

use tenure_explore::{explore, max_faults};

use self::model::{Bug, System, TICK};
use super::*;

/// A command that runs once, without hooks.
fn base_config() -> Config {
    let config = default_config();
    Config {
        budget: Budget {
            drain_timeout: TICK * 2,
            stop_timeout: TICK,
            at_risk_stop_timeout: TICK,
            kill_margin: TICK,
            ..config.budget
        },
        backoff: (TICK, TICK),
        recovered_after: TICK * 3,
        hook_timeout: TICK,
        ..config
    }
}

fn service_config() -> Config {
    let on_exit = OnExit::Restart { max_restarts: None };
    Config { on_exit, standby_after_loss: true, is_forever: true, ..base_config() }
}

fn with_hooks(config: Config) -> Config {
    Config { has_promote_hook: true, has_demote_hook: true, start_delay: TICK, ..config }
}

/// Explores `config`. Faults are not limited here, so a deeper search adds hooks and a start delay.
fn check(name: &str, config: Config, has_slots: bool) {
    let config = if max_faults(1) > 1 { with_hooks(config) } else { config };
    let statistics = explore(System::new(config, has_slots, None))
        .unwrap_or_else(|counterexample| panic!("{counterexample}"));
    eprintln!("tenure run, {name}: {statistics}");
}

#[test]
#[ignore = "slow"]
fn service() {
    let first_restart_delay = Some(Duration::ZERO);
    check("service", Config { first_restart_delay, ..service_config() }, false);
}

#[test]
#[ignore = "slow"]
fn job_with_restarts_and_time_limit() {
    let on_exit = OnExit::Restart { max_restarts: Some(1) };
    let config = Config { on_exit, time_limit: Some(TICK), ..base_config() };
    check("restarts", Config { sighup_ends_wait: true, ..config }, false);
}

#[test]
#[ignore = "slow"]
fn service_with_health_checks_and_address() {
    let config =
        Config { has_checks: true, holds_address: true, standby_after_loss: true, ..base_config() };
    check("health checks", Config { on_exit: OnExit::Hold, ..config }, false);
}

#[test]
#[ignore = "slow"]
fn service_with_hooks() {
    check("hooks", with_hooks(Config { is_forever: true, ..base_config() }), false);
}

#[test]
#[ignore = "slow"]
fn partition() {
    let config = Config { is_partition: true, forwarded_signals: Vec::new(), ..service_config() };
    check("partition", Config { standby_after_loss: false, ..config }, false);
}

#[test]
#[ignore = "slow"]
fn eligible_check() {
    let config = Config { has_eligible_check: true, standby_after_loss: true, ..base_config() };
    check("eligible service", config.clone(), false);
    let on_exit = OnExit::Restart { max_restarts: Some(1) };
    check("eligible restart", Config { on_exit, ..config.clone() }, false);
    check("eligible partition", Config { is_partition: true, ..config.clone() }, false);
    let bug = Some(Bug::EarlierCheckCounts);
    let counterexample = explore(System::new(config, false, bug)).unwrap_err();
    assert_eq!(counterexample.violation, model::STALE_LEADER, "{counterexample}");
}

#[test]
#[ignore = "slow"]
fn job_with_slots_and_attempts() {
    // A loss gets the exit code of a killed command, which merges many states.
    check("slots", Config { lost_code: Some(137), ..base_config() }, true);
}

#[test]
#[ignore = "slow"]
fn lock() {
    let config = Config {
        wait_timeout: Some(TICK),
        answer_margin: TICK,
        sighup_ends_wait: true,
        ..base_config()
    };
    check("lock", config, false);
}

#[test]
#[ignore = "slow"]
fn script_with_a_master_and_a_worker() {
    let config = |signal_scope| {
        let base = base_config();
        let budget = Budget { drain_timeout: TICK * processes::DRAIN_TICKS, ..base.budget };
        Config { budget, signal_scope, sighup_ends_wait: true, lost_code: Some(137), ..base }
    };
    let scopes = [SignalScope::Main, SignalScope::Command, SignalScope::Group];
    // Only a deeper search covers the other scopes.
    for scope in scopes.into_iter().take(if max_faults(1) > 1 { 3 } else { 1 }) {
        let statistics = explore(System::with_processes(config(scope), None))
            .unwrap_or_else(|counterexample| panic!("{counterexample}"));
        eprintln!("tenure run, {scope:?} scope: {statistics}");
    }
    let system = |bug| System::with_processes(config(SignalScope::Main), Some(bug));
    let counterexample = explore(system(Bug::SignalsForgotten)).unwrap_err();
    assert_eq!(counterexample.violation, processes::SIGNALLED_TWICE, "{counterexample}");
    let counterexample = explore(system(Bug::RenewalPostponesKill)).unwrap_err();
    assert_eq!(counterexample.violation, processes::KILL_POSTPONED, "{counterexample}");
}

#[test]
#[ignore = "slow"]
fn planted_bugs_are_caught() {
    let cases = [
        (Bug::DescendantsIgnored, model::EARLY_RELEASE),
        (Bug::ElectedWithFullLease, model::LATE_START),
        (Bug::RenewalCountsFromReceipt, model::UNGUARDED),
        (Bug::TimersFireLate, model::LATE_SOFT_STOP),
        (Bug::ShortKillMargin, model::LATE_KILL),
        (Bug::ExitNotReported, model::NO_RECOVERY),
    ];
    for (bug, violation) in cases {
        let counterexample = explore(System::new(base_config(), false, Some(bug))).unwrap_err();
        assert_eq!(counterexample.violation, violation, "{bug:?}: {counterexample}");
    }
}

#[test]
#[ignore = "slow"]
fn planted_bugs_after_a_failure_are_caught() {
    for (bug, violation) in
        [(Bug::AlwaysPreempts, model::PREEMPTS), (Bug::WaitsForFailedCheck, model::NO_RECOVERY)]
    {
        let config = Config { has_checks: true, ..service_config() };
        let counterexample = explore(System::new(config, false, Some(bug))).unwrap_err();
        assert_eq!(counterexample.violation, violation, "{bug:?}: {counterexample}");
    }
}
