//! Each algorithm is correct as long as its assumptions hold.
// Test helpers may panic, like the tests themselves.
#![allow(clippy::unwrap_used)]

use tenure_lab::{Action, Algorithm, NodeSelector, RunConfig, TimedAction, Trace, run};

/// Seeds per algorithm.
const SEEDS: u64 = 10_000;

/// Builds a run in which nodes crash and restart at random, on a perfect network. Also returns the
/// indexes of the nodes that are alive at the end.
fn crash_scenario(seed: u64) -> (RunConfig, Vec<usize>) {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mut random_below = |bound: u64| {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % bound
    };
    let nodes = usize::try_from(2 + random_below(6)).unwrap();
    let mut is_up = vec![true; nodes];
    let mut actions = Vec::new();
    let mut at_ms = 200;
    // In half of the runs, one node joins late.
    let late_node = usize::try_from(random_below(2 * nodes as u64)).unwrap();
    if late_node < nodes {
        actions.push(TimedAction::new(
            at_ms + random_below(1500),
            Action::Start(NodeSelector::Node(late_node)),
        ));
    }
    for _ in 0..random_below(6) {
        at_ms += random_below(1500);
        let node = usize::try_from(random_below(nodes as u64)).unwrap();
        if node == late_node {
            continue;
        }
        let target = NodeSelector::Node(node);
        actions.push(TimedAction::new(
            at_ms,
            if is_up[node] { Action::Kill(target) } else { Action::Start(target) },
        ));
        is_up[node] = !is_up[node];
    }
    actions.sort_by_key(|action| action.at);
    let alive = (0..nodes).filter(|node| is_up[*node]).collect();
    (RunConfig { actions, ..RunConfig::new(nodes, seed, at_ms + 8000) }, alive)
}

fn assert_highest_leads(algorithm: Algorithm, seed: u64) {
    let (config, alive) = crash_scenario(seed);
    let trace = run(algorithm, config.clone());
    let highest: Vec<usize> = alive.last().copied().into_iter().collect();
    let context = || format!("{algorithm}, seed {seed}: {config:?}\n{:?}", trace.tally);
    assert_eq!(trace.tally.doubled, 0, "two leaders: {}", context());
    assert_eq!(trace.tally.leaders, highest, "not the highest: {}", context());
    assert!(alive.is_empty() || trace.tally.agree_since.is_some(), "not agreed: {}", context());
    assert_eq!(trace.tally.overwrote, 0, "{}", context());
}

#[test]
fn bully_elects_only_the_highest_live_node() {
    (0..SEEDS).for_each(|seed| assert_highest_leads(Algorithm::Bully, seed));
}

#[test]
fn ring_elects_only_the_highest_live_node() {
    (0..SEEDS).for_each(|seed| assert_highest_leads(Algorithm::Ring, seed));
}

/// The first candidate leads. After it crashes, there is no leader until its session expires.
#[test]
fn ephemeral_has_one_leader_despite_crashes() {
    for seed in 0..SEEDS / 10 {
        let (config, alive) = crash_scenario(seed);
        let Trace { tally: stats, .. } = run(Algorithm::Ephemeral, config);
        assert_eq!((stats.doubled, stats.overwrote), (0, 0), "seed {seed}: {stats:?}");
        assert_eq!(stats.agree_since.is_some(), !alive.is_empty(), "seed {seed}: {stats:?}");
    }
}

/// The production algorithm has at most one leader under any network fault.
#[test]
fn lease_has_one_holder_despite_partitions_loss_and_pauses() {
    for seed in 1..=60 {
        let start_ms = 3000 + seed * 7;
        let faults = tenure_lab::compare::Fault::ALL;
        let fault = faults[usize::try_from(seed).unwrap() % faults.len()];
        if fault == tenure_lab::compare::Fault::Clock {
            // This exceeds the drift bound that the lease assumes. Only the fence protects against
            // it.
            continue;
        }
        let actions = fault.actions(5, start_ms);
        let Trace { tally: stats, .. } = run(
            Algorithm::Fence,
            RunConfig { actions, ..RunConfig::new(5, seed, start_ms + 16_000) },
        );
        assert_eq!((stats.doubled, stats.overwrote), (0, 0), "{fault}, seed {seed}: {stats:?}");
        assert!(stats.agree_since.is_some(), "{fault}, seed {seed}: {stats:?}");
    }
}

#[test]
fn runs_are_deterministic() {
    for algorithm in Algorithm::ALL {
        let actions =
            tenure_lab::parse_actions("pause.leader@3000,wake.same@6000,lose.10@6500").unwrap();
        let config = RunConfig { actions, recorded: Some(0), ..RunConfig::new(5, 11, 8000) };
        let trace = run(algorithm, config.clone());
        assert!(!trace.messages.is_empty() && !trace.writes.is_empty(), "{algorithm}");
        let text = |trace: &Trace| serde_json::to_string(trace).unwrap();
        assert_eq!(text(&trace), text(&run(algorithm, config)), "{algorithm}");
    }
}
