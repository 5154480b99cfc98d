//! Recovery times for the partial partitions of the Omni-Paxos paper and the 2020 Cloudflare
//! outage. Bounds are in election timeouts, and come from measurements with one-hop relaying.
#![allow(clippy::print_stdout)] // the measured times are the point

use tenure_sim::{ELECTION_TIMEOUT_MS, Partition, run_partition};

const SEEDS: u64 = 12;

fn assert_recovers_within(shape: Partition, bound: u64) {
    let mut times = Vec::new();
    let mut moved = 0;
    let mut kept = 0;
    let mut healed = 0;
    for seed in 0..SEEDS {
        match run_partition(shape, seed) {
            Ok(recovery) => {
                times.push(recovery.commit_ms);
                moved += u64::from(recovery.moved);
                kept += u64::from(recovery.kept);
                healed = healed.max(recovery.healed_ms);
            }
            Err(violation) => panic!("{shape:?}, seed {seed}: {violation}"),
        }
    }
    times.sort_unstable();
    let p50 = times[times.len() / 2];
    let max = times[times.len() - 1];
    println!(
        "{shape:?}: next commit after {p50} ms (p50), {max} ms (max), bound {} ms; the quorum's \
         leader moved in {moved} of {SEEDS}, the holder kept its election in {kept}; healed after \
         at most {healed} ms",
        bound * ELECTION_TIMEOUT_MS,
    );
    assert!(max <= bound * ELECTION_TIMEOUT_MS, "{shape:?}: {times:?}");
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
