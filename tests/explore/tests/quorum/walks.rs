//! Random walks, which combine more faults over more leases than an exhaustive search can.
//!
//! Each walk draws its own subset of the faults (swarm testing), and aims most of them at one
//! process. A failure is shrunk by deleting steps.

use std::time::{Duration, Instant};

use tenure_explore::{Counterexample, Model, catch_panic};
use tenure_world::Rng;

use crate::{
    cluster::{Cluster, Step},
    scenario::{Bug, Fault, Scenario, Stall, TTL_TICKS},
};

const NODES: usize = 3;
const GATE_WALKS: u64 = 10_000;

/// Two walks of three concentrate on evictions and lost notifications. The third has more kinds of
/// faults, and shorter stalls.
fn is_focused(seed: u64) -> bool {
    !seed.is_multiple_of(3)
}

fn scenario(rng: &mut Rng, is_focused: bool, bug: Option<Bug>) -> Scenario {
    let victim = rng.index(2);
    let has_tickets = rng.percent(50);
    let has_observer = rng.percent(75);
    let (often, sometimes) = if is_focused { (95, 3) } else { (60, 40) };
    let mut faults = Vec::new();
    let mut add = |percent, choices: &[Fault]| {
        faults.extend(choices.iter().filter(|_| rng.percent(percent)));
    };
    add(often, &[Fault::Evict]);
    add(sometimes, &[Fault::Handover, Fault::NewQuorumLeader]);
    for index in 0..2 {
        let percent = if index == victim { often } else { sometimes };
        add(
            percent,
            &[
                Fault::Stall(Stall::Responses(index)),
                Fault::Reconnect(index),
                Fault::ReconnectBusy(index),
            ],
        );
        let stalls = [Stall::Requests, Stall::SendBuffer, Stall::Work, Stall::Process];
        add(sometimes, &stalls.map(|stall| Fault::Stall(stall(index))));
        add(sometimes, &[Fault::Restart(index), Fault::Resign(index)]);
        // A contender that issues tickets has a fixed ttl, and does not observe.
        if has_tickets && !(has_observer && index == 1) {
            add(percent, &[Fault::Resume(index)]);
        } else {
            add(sometimes, &[Fault::SetTtl(index, 2), Fault::SetTtl(index, 6)]);
        }
    }
    for node in 0..NODES {
        // The processes start on node 1. The others are more often faulty when they arrive.
        let percent = if node == 1 { sometimes } else { 50 };
        add(percent, &[Stall::Log(node), Stall::Contact(node)].map(Fault::Stall));
    }
    Scenario {
        nodes: NODES,
        starts_with_leader: rng.percent(75),
        has_observer,
        extra_fault: None,
        faults,
        max_faults: rng.pick(&[5, 8, 10, 10]),
        fault_ticks: 4 * TTL_TICKS,
        ticks: 5 * TTL_TICKS,
        // After a long stall, a request backs off for up to five leases.
        recovery_ticks: 8 * TTL_TICKS,
        bug,
    }
}

/// The relative probability of a step. Stalls tend to outlast a lease, and faults prefer the
/// moments at which a process and the quorum disagree.
fn weight(cluster: &Cluster<'_>, is_focused: bool, step: Step) -> u64 {
    match step {
        Step::DeliverRequest(_) | Step::DeliverFrame(_) | Step::StopWork(_) | Step::Tick => 1000,
        Step::Inject(_) if !is_focused => 50,
        _ if !is_focused => 200,
        Step::End(_) | Step::InstallSnapshot(_) | Step::CommitLateWrite(_) => 5,
        Step::ApplyEntry(_) => 3000,
        Step::Inject(Fault::Stall(Stall::Log(_) | Stall::Contact(_))) => 1000,
        Step::Inject(Fault::Reconnect(index) | Fault::ReconnectBusy(index)) => {
            match cluster.deliveries().is_empty() {
                true if cluster.is_outside_election(index) => 5000,
                true => 20,
                false if cluster.is_writing(index) => 1000,
                false => 2,
            }
        }
        Step::Inject(Fault::Evict) if cluster.has_unannounced_tenure() => 5000,
        Step::Inject(Fault::Evict | Fault::Stall(Stall::Responses(_) | Stall::Work(_))) => 300,
        Step::Inject(Fault::Resume(_)) => 100,
        Step::Inject(_) => 30,
    }
}

fn possible_steps(cluster: &Cluster<'_>) -> Vec<Step> {
    let mut steps = cluster.steps();
    steps.extend(cluster.catch_up_steps());
    steps
}

fn choose(cluster: &Cluster<'_>, is_focused: bool, rng: &mut Rng) -> Option<Step> {
    let mut total = 0;
    let mut chosen = None;
    for step in possible_steps(cluster) {
        let weight = weight(cluster, is_focused, step);
        total += weight;
        if rng.below(total) < weight {
            chosen = Some(step);
        }
    }
    chosen
}

fn walk(seed: u64, bug: Option<Bug>) -> Result<(), Counterexample<Step>> {
    let mut rng = Rng::new(seed);
    let scenario = scenario(&mut rng, is_focused(seed), bug);
    let mut steps = Vec::new();
    let result = catch_panic(|| {
        let mut cluster = Cluster::new(&scenario)?;
        while let Some(step) = choose(&cluster, is_focused(seed), &mut rng) {
            steps.push(step);
            cluster.apply(step)?;
        }
        // A planted bug must be caught as a safety violation.
        if bug.is_some() { Ok(()) } else { cluster.check_recovery() }
    });
    result.map_err(|violation| shrink(&scenario, Counterexample { violation, steps }))
}

/// Takes each step as soon as it is possible, and delivers frames until then. A trace therefore
/// needs only the deliveries whose order matters. Skips a step that does not become possible.
fn replay(scenario: &Scenario, steps: &[Step]) -> Result<(), String> {
    let mut cluster = Cluster::new(scenario)?;
    for step in steps.iter().map(Some).chain([None]) {
        loop {
            if let Some(step) = step.filter(|step| possible_steps(&cluster).contains(step)) {
                cluster.apply(*step)?;
                break;
            }
            let Some(&delivery) = cluster.deliveries().first() else { break };
            cluster.apply(delivery)?;
        }
    }
    cluster.check_recovery()
}

/// Deletes runs of steps for as long as the same kind of violation remains.
fn shrink(scenario: &Scenario, mut found: Counterexample<Step>) -> Counterexample<Step> {
    loop {
        let length = found.steps.len();
        for run in [8, 4, 2, 1] {
            for start in (0..found.steps.len()).rev() {
                let Some(rest) = found.steps.get(start + run..) else { continue };
                let steps = [&found.steps[..start], rest].concat();
                if let Err(violation) = catch_panic(|| replay(scenario, &steps))
                    && violation.split(':').next() == found.violation.split(':').next()
                {
                    found = Counterexample { violation, steps };
                }
            }
        }
        if found.steps.len() == length {
            return found;
        }
    }
}

fn number_from_env(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().expect(name))
}

/// Starts at `TENURE_WALK_SEED`, and continues for `TENURE_WALK_SECONDS`.
#[test]
fn random_walks_are_safe_and_work_resumes() {
    let first = number_from_env("TENURE_WALK_SEED").unwrap_or(0);
    let deadline = number_from_env("TENURE_WALK_SECONDS")
        .map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let mut seed = first;
    while deadline.map_or(seed - first < GATE_WALKS, |deadline| Instant::now() < deadline) {
        if let Err(found) = walk(seed, None) {
            let scenario = scenario(&mut Rng::new(seed), is_focused(seed), None);
            panic!("TENURE_WALK_SEED={seed}: {found}in {scenario:?}");
        }
        seed += 1;
    }
    println!("{} walks from seed {first}", seed - first);
}

#[test]
fn planted_bugs_are_caught_with_a_short_trace() {
    for bug in [Bug::GrantBeforeResponse, Bug::RenewalOvertakesSubscription] {
        let found = (0..10 * GATE_WALKS).find_map(|seed| walk(seed, Some(bug)).err());
        let found = found.unwrap_or_else(|| panic!("{bug:?} was not caught"));
        assert!(found.violation.contains("token") && found.steps.len() <= 30, "{bug:?}: {found}");
    }
}
