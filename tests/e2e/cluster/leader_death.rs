//! `kill -9` of the leader of an election.

use tenure_testkit::assert_safe;

use crate::support::{DEMO, FailoverTimes, cluster::ClusterSpec};

#[test]
fn killed_leader_is_replaced_well_before_lease_expiry() {
    let mut cluster = ClusterSpec::new(5).start();
    let mut failover_times = FailoverTimes::new(cluster.ttl());
    let mut before = cluster.leader();
    for _ in 0..3 {
        let killed_at = cluster.kill(&before.id);
        let after = cluster.leader_after(before.token);
        assert_ne!(after.id, before.id);
        failover_times.record(killed_at, cluster.elected(after.token).mono_ns);
        cluster.assert_all_report(&after);
        let last = cluster.history().pop().unwrap();
        assert_eq!(last["id"], before.id.as_str());
        assert_eq!(last["token"], before.token);
        assert_eq!(last["reason"], "died");
        cluster.start_node(&before.id);
        before = after;
    }
    failover_times.assert_fast();
    assert_eq!(cluster.leader(), before, "a restarted node must not take over leadership");
}

#[test]
fn without_proof_of_death_successor_waits_for_lease_expiry() {
    let mut cluster = ClusterSpec::new(3).with_args("--local-proof=off").start();
    let ttl = u64::try_from(cluster.ttl().as_nanos()).unwrap();
    let before = cluster.leader();
    cluster.journal.wait(0, "lease of the leader", |line| line.is("lease", DEMO));
    let killed_at = cluster.kill(&before.id);
    let leases = cluster.journal.lines().into_iter().filter(|line| line.event == "lease");
    let leases = leases
        .filter(|line| line.number("token") == before.token && line.number("remaining_ms") > 0);
    let deadlines = leases.map(|line| line.mono_ns + line.number("remaining_ms") * 1_000_000);
    let lease_deadline = deadlines.max().expect("the leader reported its lease");
    let after = cluster.leader_after(before.token);
    let elected_at = cluster.elected(after.token).mono_ns;
    assert_safe!(
        elected_at >= lease_deadline,
        "the successor came {} ns before the lease ended",
        lease_deadline - elected_at
    );
    assert!(
        elected_at - killed_at < 4 * ttl,
        "the successor came after {} ns",
        elected_at - killed_at
    );
    assert_eq!(cluster.history().pop().unwrap()["reason"], "expired");
    cluster.assert_all_report(&after);
}
