//! Recovery times for the partial partitions of the Omni-Paxos paper and the 2020 Cloudflare
//! outage. Bounds are in election timeouts, and come from measurements with one-hop relaying.
#![allow(clippy::print_stdout)] // the tests report the measured times

use tenure_sim::{ELECTION_TIMEOUT_MS, Partition, run_far_voter, run_partition};

const SEEDS: u64 = 12;

fn assert_recovers_within(shape: Partition, max_election_timeouts: u64) {
    let mut times = Vec::new();
    let mut leader_changes = 0;
    let mut surviving_tenures = 0;
    let mut max_recovery_ms = 0;
    for seed in 0..SEEDS {
        match run_partition(shape, seed) {
            Ok(recovery) => {
                times.push(recovery.commit_ms);
                leader_changes += u64::from(recovery.quorum_leader_changed);
                surviving_tenures += u64::from(recovery.tenure_survived);
                max_recovery_ms = max_recovery_ms.max(recovery.recovery_ms);
            }
            Err(violation) => panic!("{shape:?}, seed {seed}: {violation}"),
        }
    }
    times.sort_unstable();
    let p50 = times[times.len() / 2];
    let max = times[times.len() - 1];
    println!(
        "{shape:?}: next commit after {p50} ms (p50), {max} ms (max), bound {} ms; the quorum's \
         leader moved in {leader_changes} of {SEEDS}, the holder kept its election in {surviving_tenures}; healed after \
         at most {max_recovery_ms} ms",
        max_election_timeouts * ELECTION_TIMEOUT_MS,
    );
    assert!(max <= max_election_timeouts * ELECTION_TIMEOUT_MS, "{shape:?}: {times:?}");
}

#[test]
fn quorum_loss_partition_is_bridged_by_the_hub() {
    assert_recovers_within(Partition::QuorumLoss5, 1);
}

#[test]
fn chained_partition_causes_no_outage() {
    assert_recovers_within(Partition::Chained3, 1);
}

#[test]
fn leader_is_elected_despite_lagging_hub() {
    assert_recovers_within(Partition::Constrained5, 4);
}

#[test]
fn leader_that_cannot_receive_is_replaced() {
    assert_recovers_within(Partition::DeafLeader3, 5);
}

#[test]
fn cloudflare_one_way_cut_causes_no_outage() {
    assert_recovers_within(Partition::Cloudflare3, 1);
}

#[test]
fn far_voter_replaces_a_near_one_before_a_service_stops() {
    let times: Vec<u64> = (0..40).map(|seed| run_far_voter(seed).unwrap()).collect();
    println!("next commit after {times:?} ms");
    assert!(times.iter().all(|millis| *millis <= 2500));
}
