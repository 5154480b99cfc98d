//! Tests for failover after the quorum leader dies.

use super::{handover::five_voters, *};

/// Returns a replica's outgoing frames, completing its writes immediately.
fn drain_frames(cluster: &mut Cluster, at: u64) -> Vec<(NodeId, PeerFrame)> {
    let mut frames = Vec::new();
    while let Some(output) = cluster.replicas.get_mut(&id(at)).and_then(Replica::poll) {
        match output {
            Output::Persist(batch) => cluster.input(id(at), Input::Persisted(batch.number)),
            Output::Send { to, frame } => frames.push((to, frame)),
            _ => {}
        }
    }
    frames
}

/// Two of the four survivors campaign at once, and each gets one vote besides its own. Regression:
/// they only retried at their next turn, 40 ms later.
#[test]
fn split_vote_is_retried_as_soon_as_all_have_voted() {
    let (mut cluster, old_leader) = five_voters();
    cluster.replicas.remove(&id(old_leader));
    let survivors: Vec<u64> = (1..=5).filter(|number| *number != old_leader).collect();
    for at in &survivors {
        cluster.input(id(*at), Input::PeerLost { peer: id(old_leader), proven: true });
    }
    // The second-ranked voter has not seen the first one's campaign by then.
    cluster.now = cluster.now + MS * 8;
    cluster.input(id(survivors[1]), Input::Tick);
    let requests =
        [survivors[0], survivors[1]].map(|from| (from, drain_frames(&mut cluster, from)));
    for (candidate, voter) in [(0, 2), (1, 3), (0, 1), (0, 3), (1, 0), (1, 2)] {
        let (from, sent) = &requests[candidate];
        let to = id(survivors[voter]);
        for (_, frame) in sent.iter().filter(|(recipient, _)| *recipient == to) {
            cluster.input(to, Input::Peer { link: id(*from), frame: frame.clone() });
        }
    }
    cluster.deliver();
    assert!(cluster.is_leader(survivors[0]), "no time has passed since");
}

/// Regression: a candidate treated its own vote as the complete result, so each input started
/// another campaign and the other voter's vote was always too late.
#[test]
fn candidate_in_two_voter_cluster_waits_for_the_other_vote() {
    let mut cluster =
        Cluster::with_settings(2, MS * 50, |_, config| Config { voters: 2, ..config });
    cluster.run(3000);
    let old_leader = (1..=2).find(|number| cluster.is_leader(*number)).expect("a leader");
    let other_voter = 3 - old_leader;
    let term = |cluster: &Cluster| cluster.replicas[&id(other_voter)].status(cluster.now).term;
    let before = term(&cluster);
    assert_eq!(cluster.replicas[&id(other_voter)].voters.len(), 2);
    cluster.input(id(other_voter), Input::PeerLost { peer: id(old_leader), proven: true });
    cluster.deliver();
    assert!(cluster.is_leader(other_voter), "no time has passed since");
    assert_eq!(term(&cluster), before + 1);
}

/// Regression: no leader was ever elected, because a timeout based only on network latency expired
/// before two nodes had written a vote in sequence.
#[test]
fn election_succeeds_with_disks_slower_than_the_adaptive_timeout() {
    let mut cluster = Cluster::with_settings(3, MS * 50, |_, config| Config {
        voters: 3,
        min_election_timeout: Some(config.heartbeat),
        ..config
    });
    cluster.run(5000);
    let old_leader = (1..=3).find(|number| cluster.is_leader(*number)).expect("a leader");
    let status = cluster.replicas[&id(old_leader)].status(cluster.now);
    let timeout = status.election_timeout;
    assert!(timeout.is_some_and(|timeout| timeout < MS * 70), "{timeout:?}");
    assert_eq!(
        status.longest_election_timeout,
        Some(MS * 500),
        "leases must allow for the maximum"
    );
    cluster.fsync_latency = MS * 100;
    cluster.replicas.remove(&id(old_leader));
    cluster.run(5000);
    assert!((1..=3).any(|number| number != old_leader && cluster.is_leader(number)));
}

/// Returns the milliseconds from the quorum leader's death to its successor's first commit, and the
/// number of terms that took. Frames take `link_ms` ms. An fsync takes `fsync_ms` ms on the `slow`
/// disks (all if empty). The survivors see the death `stagger_ms` ms after each other.
fn measure_failover(
    voters: u64,
    link_ms: u32,
    fsync_ms: u32,
    slow: &[usize],
    stagger_ms: u32,
) -> (u32, u64) {
    let three = |_, config| Config { voters: 3, ..config };
    let five = |_, config| Config { voters: 5, ..config };
    let mut cluster =
        Cluster::with_settings(voters, MS * 50, if voters == 3 { three } else { five });
    cluster.link_latency = MS * link_ms;
    cluster.fsync_latency = MS * fsync_ms;
    cluster.run(5000);
    let old_leader = (1..=voters).find(|number| cluster.is_leader(*number)).expect("a leader");
    cluster.replicas.remove(&id(old_leader));
    cluster.in_flight.retain(|(_, from, ..)| *from != id(old_leader));
    let survivors: Vec<NodeId> = cluster.replicas.keys().copied().collect();
    cluster.slow_nodes = slow.iter().map(|at| survivors[*at]).collect();
    let max_status = |cluster: &Cluster, field: fn(&crate::Status) -> u64| {
        let all = cluster.replicas.values().map(|replica| field(&replica.status(cluster.now)));
        all.max().expect("there are others")
    };
    let term = max_status(&cluster, |status| status.term);
    let last = max_status(&cluster, |status| status.last_index);
    let started_at = cluster.now;
    for at in survivors {
        cluster.input(at, Input::PeerLost { peer: id(old_leader), proven: false });
        cluster.run(stagger_ms);
    }
    while max_status(&cluster, |status| status.committed) <= last {
        cluster.run(1);
        assert!(cluster.now.since(started_at) < MS * 10_000, "no leader was elected");
    }
    let elapsed_ms = cluster.now.since(started_at).as_millis();
    (
        u32::try_from(elapsed_ms).expect("fits in u32"),
        max_status(&cluster, |status| status.term) - term,
    )
}

/// Regression: with a 20 ms round trip or a 20 ms fsync, the next voter started its own term before
/// the first had won. Electing a leader took ten terms and a timeout.
#[test]
fn the_first_campaign_wins_however_slow_disks_and_networks_are() {
    for (voters, link_ms) in
        [3, 5].into_iter().flat_map(|n| [1, 5, 10, 25, 50].map(|latency| (n, latency)))
    {
        for (fsync_ms, stagger_ms) in [(0, 0), (20, 0), (100, 0), (0, 1), (100, 2)] {
            let (elapsed_ms, terms) = measure_failover(voters, link_ms, fsync_ms, &[], stagger_ms);
            // Round trips for pre-vote, vote and first entry. Both disks write in parallel.
            let min_ms = 6 * link_ms + 2 * fsync_ms;
            assert!(
                elapsed_ms <= min_ms + 20 && terms == 1,
                "{voters} {link_ms} {fsync_ms}: {elapsed_ms} {terms}"
            );
        }
    }
}

/// Either the other votes are enough, or at worst a new term waits for the same slow disk again.
#[test]
fn one_slow_disk_delays_an_election_by_a_few_fsyncs_at_most() {
    for (voters, slow) in [(3, 0), (3, 1), (5, 0), (5, 1), (5, 3)] {
        let (elapsed_ms, terms) = measure_failover(voters, 1, 100, &[slow], 0);
        let max_ms = if voters == 3 { 400 } else { 100 };
        assert!(elapsed_ms <= max_ms && terms <= 4, "{voters} {slow}: {elapsed_ms} {terms}");
    }
}
