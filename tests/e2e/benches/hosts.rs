//! `cargo xtask bench hosts SCENARIO...`: three hosts in network namespaces, with default timings.
//! `internals/measurements.md` describes the scenarios and their parameters.
// The modules below belong to the end-to-end tests, and only some of their helpers are used here.
#![allow(dead_code, unused_imports, clippy::unwrap_used, clippy::print_stdout)]

#[path = "../system/hosts/faults.rs"]
mod faults;
#[path = "../system/hosts/nodes.rs"]
mod nodes;
#[path = "../system/hosts/site.rs"]
mod site;
#[path = "../system/hosts/stores.rs"]
mod stores;
#[path = "../support/mod.rs"]
mod support;

use std::{collections::BTreeMap, process::ExitCode, str::FromStr, thread::sleep, time::Duration};

use tenure_core::timing::Ttl;
use tenure_quorum::clock::monotonic_nanos;

use crate::{
    nodes::NodeCluster,
    site::{ALL_KINDS, COMMAND_ARGS, CandidateKind, Deployment, SERVICES},
    stores::{Store, start_node},
    support::hosts::SimulatedHosts,
};

fn main() -> ExitCode {
    tenure_testkit::run_scenarios(&[
        ("lost-host", lost_hosts_are_replaced_in_time),
        ("service-outage", silent_stores_stop_no_service),
        ("job-outage", silent_stores_stop_no_job),
        ("crowd", a_crowd_of_wrappers_survives_quorum_leader_faults),
        ("quorum-leader", killed_quorum_leaders_are_replaced_within_a_few_round_trips),
        ("load", under_load),
        ("loss", under_loss),
        ("delay", under_delay),
    ])
}

/// Reads a measurement parameter from the environment.
fn env_or<T: FromStr>(name: &str, default: T) -> T {
    let Ok(text) = std::env::var(name) else { return default };
    text.parse().unwrap_or_else(|_| panic!("{name} is {text:?}"))
}

/// Starts each round at a different offset in the renewal interval.
fn stagger(round: u64) {
    sleep(Duration::from_millis(round * 137 % 1500));
}

/// Measures the failover time after the leader's host is lost.
fn lost_hosts_are_replaced_in_time() {
    let site = Deployment::new(env_or("STORE", Store::Nodes), &ALL_KINDS);
    let mut gaps = BTreeMap::<_, Vec<_>>::new();
    let mut lost_quorum_leaders = 0;
    for round in 0..env_or("ROUNDS", 20) {
        let host = site.wait_for_start(CandidateKind::Run, 0).host;
        if matches!(site.store, Store::Nodes | Store::Peers) && round % 2 == 0 {
            site.hosts.try_tenure(host, &format!("cluster transfer n{host} --url {}", site.url));
        }
        lost_quorum_leaders += u32::from(site.quorum_leader() == Some(host));
        let mut kinds = site.kinds.clone();
        kinds.retain(|kind| site.wait_for_start(*kind, 0).host == host);
        stagger(round);
        site.hosts.set_link(host, "down");
        let lost_at = monotonic_nanos();
        for kind in kinds {
            let gap = Duration::from_nanos(site.wait_for_start(kind, lost_at).mono_ns - lost_at);
            println!("round {round}: {kind:?} after {gap:.2?}");
            gaps.entry(kind).or_default().push(gap);
        }
        site.hosts.set_link(host, "up");
        // Let the host's candidates reconnect. Not every store lists waiting candidates.
        sleep(Duration::from_secs(8));
        site.wait_until_stable();
    }
    println!("{:?}: {lost_quorum_leaders} of the lost hosts led the quorum", site.store);
    let mut over_bound = Vec::new();
    for (kind, mut gaps) in gaps {
        gaps.sort_unstable();
        let count = gaps.len();
        let median = gaps[gaps.len() / 2];
        let worst = gaps[gaps.len() - 1];
        println!(
            "{:?}, {kind:?}: {count} lost, median {median:.2?}, worst {worst:.2?}",
            site.store
        );
        let bound = match kind {
            CandidateKind::Job => Duration::from_secs(20),
            _ => site.store.failover_bound(),
        };
        over_bound.extend((worst > bound).then_some(kind));
    }
    assert_eq!(over_bound, []);
}

/// Asserts that work continues while the network is down, and while all servers are paused. A
/// leader that failed to renew would stop within `lease` of the start of the outage.
fn assert_survives_outage(site: &Deployment, outage: Duration, lease: Duration) {
    let rounds = env_or("ROUNDS", 20);
    let first = site.stop_counts();
    for round in 0..rounds {
        let before = site.stop_counts();
        stagger(round);
        // With `--peers`, the servers are the wrappers themselves.
        let pause_servers = round % 2 == 1 && site.store != Store::Peers;
        let servers = if site.store == Store::Nodes { 1..=3 } else { 3..=3 };
        let inject = |network: &str, signal: &str| {
            if pause_servers {
                servers.clone().for_each(|host| site.hosts.signal_matching(host, "n", signal));
            } else {
                site.hosts.set_bridge(network);
            }
        };
        // Include the time to inject the fault, since removing it takes just as long.
        let start = std::time::Instant::now();
        inject("down", "STOP");
        sleep(outage.saturating_sub(start.elapsed()));
        inject("up", "CONT");
        sleep((lease + Duration::from_secs(1)).saturating_sub(outage));
        let fault = if pause_servers { "all servers paused" } else { "no packet arrived" };
        println!("round {round}: {fault}, stopped: {:?}", site.stops_since(&before));
        site.wait_until_stable();
    }
    let Deployment { store, kinds, .. } = site;
    let stopped = site.stops_since(&first);
    println!("{store:?}, {kinds:?}: {rounds} outages of {outage:?}, stopped: {stopped:?}");
    assert_eq!(stopped, []);
}

fn silent_stores_stop_no_service() {
    let site = Deployment::new(env_or("STORE", Store::Nodes), &SERVICES);
    assert_survives_outage(
        &site,
        Duration::from_millis(env_or("SILENT_MS", 3000)),
        site.store.failover_bound(),
    );
}

fn silent_stores_stop_no_job() {
    let store = env_or("STORE", Store::Nodes);
    // A short-lived job cannot be a quorum member.
    if store != Store::Peers {
        assert_survives_outage(
            &Deployment::new(store, &[CandidateKind::Job]),
            store.tolerated_job_outage(),
            Ttl::OF_JOBS.get(),
        );
    }
}

/// The wrappers run on a separate host, each with its own election.
fn a_crowd_of_wrappers_survives_quorum_leader_faults() {
    let rounds = env_or("ROUNDS", 20);
    let wrappers = env_or("WRAPPERS", 100);
    let mut site = Deployment::empty(Store::Nodes, 4);
    let names: Vec<_> = (1..=wrappers).map(|number| format!("w{number}")).collect();
    for name in &names {
        let args = format!("run {name} --id {name} --url {} --forever {COMMAND_ARGS}", site.url);
        let work = if name == "w1" { site.work_script() } else { String::from("exec sleep 1d") };
        site.hosts.start(4, name, &args, Some(&work));
        site.hosts.wait_for_log(name, "child_started");
    }
    let stops = |site: &Deployment| -> usize {
        names.iter().map(|name| site.hosts.read_log(name).matches("\"demoting\"").count()).sum()
    };
    for (round, fault) in (0..rounds * 3).zip(["killed", "stopped", "cut off"].iter().cycle()) {
        site.wait_until_stable();
        stagger(round);
        let host = site.quorum_leader().unwrap();
        match *fault {
            "killed" => site.hosts.kill(host, &format!("n{host}"), "KILL"),
            "stopped" => site.hosts.signal_matching(host, "n", "STOP"),
            _ => site.hosts.set_link(host, "down"),
        }
        sleep(Ttl::DEFAULT.get() + Duration::from_secs(1));
        match *fault {
            "killed" => start_node(&mut site.hosts, host),
            "stopped" => site.hosts.signal_matching(host, "n", "CONT"),
            _ => site.hosts.set_link(host, "up"),
        }
        println!("round {round}: n{host} was {fault}, {} commands stopped so far", stops(&site));
    }
    assert_eq!(stops(&site), 0);
}

/// Measures Raft failover after the quorum leader is killed, on high-latency links.
fn killed_quorum_leaders_are_replaced_within_a_few_round_trips() {
    let rounds = env_or("ROUNDS", 20);
    let latency = Duration::from_millis(env_or("CABLE_MS", 5));
    let mut cluster = NodeCluster::with_timings(3, ["--json", ""]);
    (1..=3).for_each(|host| cluster.hosts.add_latency(host, latency));
    let mut gaps = Vec::new();
    for _ in 0..rounds {
        cluster.wait_for_voters(1);
        // Across hosts, a broken connection triggers an election immediately, but at most once per
        // 250 ms.
        sleep(Duration::from_millis(300));
        let name =
            cluster.tenure_json(1, "cluster status")["quorum_leader"].as_str().unwrap().to_owned();
        let host = name.trim_start_matches('n').parse().unwrap();
        let start = monotonic_nanos();
        cluster.hosts.kill(host, &name, "KILL");
        let elected_at = cluster.hosts.wait_until("next quorum leader", || {
            let others = (1..=3).filter(|other| *other != host);
            others
                .filter_map(|other| {
                    last_quorum_election(&cluster.hosts.read_log(&format!("n{other}")))
                })
                .find(|elected_at| *elected_at > start)
        });
        gaps.push(Duration::from_nanos(elected_at - start));
        cluster.start_node(host);
    }
    gaps.sort_unstable();
    println!(
        "{:?} from host to host: median {:?}, worst {:?}",
        latency * 2,
        gaps[rounds / 2],
        gaps[rounds - 1]
    );
}

/// When the node with this log last became the quorum leader.
fn last_quorum_election(log: &str) -> Option<u64> {
    let events = log.lines().rev().filter_map(|line| serde_json::from_str(line).ok());
    let mut events = events.filter(|event: &serde_json::Value| event["role"] == "leader");
    events.next()?["mono_ns"].as_u64()
}

/// Asserts that no leadership is lost under a sustained fault.
fn assert_stable_under(fault: &str, inject: impl FnOnce(&mut SimulatedHosts)) {
    let minutes = env_or("MINUTES", 10.0);
    let mut site = Deployment::new(env_or("STORE", Store::Nodes), &ALL_KINDS);
    inject(&mut site.hosts);
    // Injecting the fault may briefly disconnect hosts.
    sleep(Ttl::DEFAULT.get());
    site.wait_until_stable();
    let before = site.stop_counts();
    sleep(Duration::from_secs_f64(minutes * 60.0));
    let Deployment { store, kinds, .. } = &site;
    let stopped = site.stops_since(&before);
    println!("{store:?}, {kinds:?}: {fault} for {minutes} minutes, stopped: {stopped:?}");
    assert_eq!(stopped, []);
}

fn under_load() {
    assert_stable_under("four loops on each processor", |hosts| hosts.keep_busy(4));
}

fn under_loss() {
    assert_stable_under("5 % of all packets lost", |hosts| {
        (1..=3).for_each(|host| hosts.lose_packets(host, 5));
    });
}

fn under_delay() {
    // Packets cross two links, each with half of the delay.
    assert_stable_under("50 ms each way", |hosts| {
        (1..=3).for_each(|host| hosts.add_latency(host, Duration::from_millis(25)));
    });
}
