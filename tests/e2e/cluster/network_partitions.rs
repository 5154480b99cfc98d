//! Network partitions in which all processes keep running.
//!
//! Bounds are in election timeouts. Measured: less than one for every topology in which one voter
//! still reaches all others, because peers forward its frames, and two to three where a leader must
//! first detect that it receives nothing.

use std::time::{Duration, Instant};

use crate::support::{Cluster, DEMO, Leader, POLL_INTERVAL, cluster::ClusterSpec, journal::now};

/// Minimum duration of a partition, in TTLs. It outlasts any lease held when it began.
const PARTITION_LEASES: u32 = 3;
/// Maximum time to find another route, in election timeouts. The margin above the measured value is
/// for busy hosts.
const MAX_REROUTE_TIMEOUTS: u32 = 3;
/// Maximum request latency, in election timeouts, when no leader has to be replaced. A lost request
/// is retried after one timeout, three and seven, and the second retry must get through.
const MAX_RETRY_TIMEOUTS: u32 = 6;
/// Maximum request latency, in election timeouts, when the quorum leader is replaced.
const MAX_FAILOVER_TIMEOUTS: u32 = 10;

struct Fixture {
    cluster: Cluster,
    leader: Leader,
    quorum_leader: String,
}

/// Starts `nodes` nodes with links that can be cut. `leader` leads the election, and
/// `quorum_leader` is the Raft leader.
fn setup(nodes: usize, leader: &str, quorum_leader: &str) -> Fixture {
    setup_with(ClusterSpec::new(nodes), leader, quorum_leader)
}

fn setup_with(mut spec: ClusterSpec, leader: &str, quorum_leader: &str) -> Fixture {
    // A quorum leader hands over if its disk lags by half an election timeout. That happens on a
    // disk that a compiler shares, and these tests would blame the partition.
    spec.parent_dir = "/dev/shm".into();
    let cluster = spec.with_links().start();
    cluster.move_raft_leader(quorum_leader);
    let token = cluster.move_leader(leader);
    let leader = Leader { id: leader.to_owned(), token };
    Fixture { cluster, leader, quorum_leader: quorum_leader.to_owned() }
}

impl Fixture {
    fn links(&self) -> &crate::support::links::Links {
        self.cluster.links.as_ref().unwrap()
    }

    /// Sends requests to each of `nodes` until any earlier lease has expired, and returns the
    /// maximum latency. Each request needs a quorum round through that node.
    fn max_request_latency(&self, nodes: &[String]) -> Duration {
        let started = Instant::now();
        let mut max = Duration::ZERO;
        while started.elapsed() < self.cluster.ttl() * PARTITION_LEASES {
            for node in nodes {
                let sent = Instant::now();
                // Even a rejection goes through the log.
                self.cluster.tenure_at(node, "forget nobody").run().expect(6);
                max = max.max(sent.elapsed());
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        max
    }

    /// Asserts that leadership has not changed since journal position `journal_pos`, and that all nodes
    /// agree.
    fn assert_unchanged_since(&self, journal_pos: usize) {
        let lines = self.cluster.journal.lines();
        let changed = |event| lines[journal_pos..].iter().find(|line| line.is(event, DEMO));
        assert!(changed("lost").is_none(), "{:?}", changed("lost"));
        assert!(changed("elected").is_none(), "{:?}", changed("elected"));
        assert_eq!(self.cluster.leader(), self.leader);
    }

    /// Returns the longest time since `journal_pos` for which a live node did not know the leader.
    fn max_unknown_time_since(&self, journal_pos: usize) -> Duration {
        let lines = self.cluster.journal.lines();
        let mut max = 0;
        for (index, line) in lines.iter().enumerate().skip(journal_pos) {
            if line.is("view", DEMO) && line.text("view") == "unknown" {
                let next_known_view = lines[index..].iter().find(|next| {
                    next.pid == line.pid && next.is("view", DEMO) && next.text("view") != "unknown"
                });
                max = max.max(next_known_view.map_or_else(now, |next| next.mono_ns) - line.mono_ns);
            }
        }
        Duration::from_nanos(max)
    }

    fn quorum_elections_since(&self, journal_pos: usize) -> usize {
        let lines = self.cluster.journal.lines();
        lines[journal_pos..].iter().filter(|line| line.event == "quorum_leader").count()
    }

    fn assert_within(&self, max: Duration, timeouts: u32, label: &str) {
        let limit = self.cluster.election_timeout() * timeouts;
        println!("{label}: {max:?} of {limit:?}");
        assert!(max <= limit, "{label}: {max:?} of {limit:?}");
    }

    /// Asserts that the cut links have no visible effect, both during the partition and after it
    /// heals.
    fn assert_no_disruption(&self, journal_pos: usize) {
        let max_latency = self.max_request_latency(&self.cluster.names());
        self.assert_unchanged_since(journal_pos);
        self.assert_within(max_latency, MAX_RETRY_TIMEOUTS, "max request latency");
        let unknown_time = self.max_unknown_time_since(journal_pos);
        self.assert_within(unknown_time, MAX_REROUTE_TIMEOUTS, "max time with an unknown leader");
        self.links().heal();
        self.max_request_latency(&self.cluster.names());
        self.assert_unchanged_since(journal_pos);
        // Usually zero, but on a busy host one heartbeat may be late.
        let quorum_elections = self.quorum_elections_since(journal_pos);
        assert!(quorum_elections <= 1, "the quorum leader was replaced {quorum_elections} times");
        self.cluster.assert_all_report(&self.leader);
    }

    /// Asserts that a successor is elected after lease expiry, and that all nodes agree once the
    /// partition heals.
    fn assert_failover(&self) -> Leader {
        let old_leader = self.leader.id.as_str();
        let names = self.cluster.names();
        let other_nodes: Vec<_> = names.into_iter().filter(|name| name != old_leader).collect();
        let next = self.cluster.journal.wait(0, "successor", |line| {
            line.is("elected", DEMO) && line.number("token") > self.leader.token
        });
        let max_latency = self.max_request_latency(&other_nodes);
        self.assert_within(max_latency, MAX_FAILOVER_TIMEOUTS, "max request latency");
        self.links().heal();
        let after = self.cluster.leader_after(self.leader.token);
        assert_eq!((&next.node, next.number("token")), (&after.id, after.token));
        let lost = self.cluster.journal.wait(0, "lost event of the old leader", |line| {
            line.is("lost", DEMO) && line.number("token") == self.leader.token
        });
        assert_eq!(lost.node, old_leader);
        after
    }
}

#[test]
fn star_topology_causes_no_disruption() {
    // The quorum leader loses its majority until the routes change, which takes most of an election
    // timeout. With the default of 250 ms, a busy host uses up the rest.
    let fixture = setup_with(ClusterSpec::new(5).with_ttl(Duration::from_secs(2)), "n2", "n3");
    let journal_pos = fixture.cluster.journal.position();
    let names = fixture.cluster.names();
    for (index, a) in names.iter().enumerate() {
        for b in &names[index + 1..] {
            if a != "n1" && b != "n1" {
                fixture.links().cut(a, b);
            }
        }
    }
    fixture.assert_no_disruption(journal_pos);
}

#[test]
fn chain_with_quorum_leader_at_end_causes_no_disruption() {
    let fixture = setup(3, "n1", "n3");
    let journal_pos = fixture.cluster.journal.position();
    fixture.links().cut("n1", "n3");
    fixture.assert_no_disruption(journal_pos);
}

#[test]
fn chain_with_quorum_leader_in_middle_causes_no_disruption() {
    let fixture = setup(3, "n3", "n2");
    let journal_pos = fixture.cluster.journal.position();
    fixture.links().cut("n1", "n3");
    fixture.assert_no_disruption(journal_pos);
}

#[test]
fn one_way_link_causes_no_disruption() {
    let fixture = setup(3, "n1", "n2");
    let journal_pos = fixture.cluster.journal.position();
    fixture.links().cut_one_way("n2", "n1");
    fixture.assert_no_disruption(journal_pos);
    let journal_pos = fixture.cluster.journal.position();
    fixture.links().cut_one_way("n1", "n2");
    fixture.assert_no_disruption(journal_pos);
}

#[test]
fn voter_that_cannot_receive_causes_no_disruption() {
    let fixture = setup(5, "n1", "n2");
    let journal_pos = fixture.cluster.journal.position();
    for name in fixture.cluster.names().iter().filter(|name| *name != "n5") {
        fixture.links().cut_one_way(name, "n5");
    }
    let other_nodes: Vec<_> =
        fixture.cluster.names().into_iter().filter(|name| name != "n5").collect();
    let max_latency = fixture.max_request_latency(&other_nodes);
    fixture.assert_within(max_latency, MAX_RETRY_TIMEOUTS, "max request latency");
    // The voter that receives nothing reports the leader as unknown.
    let view = fixture.cluster.tenure_at("n5", &format!("leader {DEMO} --timeout 1s"));
    view.run().expect(3).assert_error(&["no quorum: 1 of 5"]);
    fixture.links().heal();
    fixture.assert_unchanged_since(journal_pos);
    let quorum_elections = fixture.quorum_elections_since(journal_pos);
    assert!(quorum_elections <= 1, "the quorum leader was replaced {quorum_elections} times");
}

#[test]
fn election_and_quorum_leader_that_cannot_receive_is_replaced() {
    let fixture = setup(5, "n1", "n1");
    for name in fixture.cluster.names().iter().filter(|name| *name != "n1") {
        fixture.links().cut_one_way(name, "n1");
    }
    fixture.assert_failover();
}

#[test]
fn election_and_quorum_leader_that_cannot_send_is_replaced() {
    let fixture = setup(5, "n1", "n1");
    for name in fixture.cluster.names().iter().filter(|name| *name != "n1") {
        fixture.links().cut_one_way("n1", name);
    }
    fixture.assert_failover();
}

#[test]
fn a_leader_in_a_minority_stops_before_the_majority_elects() {
    let fixture = setup(5, "n1", "n1");
    for minority in ["n1", "n2"] {
        for majority in ["n3", "n4", "n5"] {
            fixture.links().cut(minority, majority);
        }
    }
    let next = fixture.cluster.journal.wait(0, "successor", |line| {
        line.is("elected", DEMO) && line.number("token") > fixture.leader.token
    });
    assert!(["n3", "n4", "n5"].contains(&next.node.as_str()), "{next:?}");
    for name in ["n1", "n2"] {
        let view = fixture.cluster.tenure_at(name, &format!("leader {DEMO} --timeout 1s"));
        view.run().expect(3).assert_error(&["no quorum: 2 of 5 voters reachable (n1, n2)"]);
    }
    fixture.links().heal();
    let after = fixture.cluster.leader_after(fixture.leader.token);
    assert_eq!(after.token, next.number("token"));
    fixture.cluster.assert_all_report(&after);
}

#[test]
fn isolated_quorum_leader_does_not_affect_election_leader() {
    let fixture = setup(5, "n2", "n1");
    let journal_pos = fixture.cluster.journal.position();
    for name in fixture.cluster.names().iter().filter(|name| *name != "n1") {
        fixture.links().cut("n1", name);
    }
    let other_nodes: Vec<_> =
        fixture.cluster.names().into_iter().filter(|name| name != "n1").collect();
    let max_latency = fixture.max_request_latency(&other_nodes);
    fixture.assert_within(max_latency, MAX_FAILOVER_TIMEOUTS, "max request latency");
    fixture.links().heal();
    fixture.assert_unchanged_since(journal_pos);
    assert_ne!(fixture.cluster.raft_leader(), fixture.quorum_leader);
}

#[test]
fn star_topology_with_lagging_hub_makes_progress() {
    let mut fixture = setup(5, "n3", "n1");
    fixture.cluster.pause("n2");
    let other_nodes: Vec<_> = fixture.cluster.live();
    for _ in 0..4 {
        for node in &other_nodes {
            fixture.cluster.tenure_at(node, &format!("resume {DEMO}")).ok();
        }
    }
    let journal_pos = fixture.cluster.journal.position();
    // The quorum leader is cut off, and the other nodes reach each other only through n2, which
    // cannot become quorum leader until it has caught up.
    for (a, b) in [("n3", "n4"), ("n3", "n5"), ("n4", "n5")] {
        fixture.links().cut(a, b);
    }
    for name in ["n2", "n3", "n4", "n5"] {
        fixture.links().cut("n1", name);
    }
    fixture.cluster.resume("n2");
    let star_nodes: Vec<_> =
        fixture.cluster.names().into_iter().filter(|name| name != "n1").collect();
    let max_latency = fixture.max_request_latency(&star_nodes);
    fixture.assert_within(max_latency, MAX_FAILOVER_TIMEOUTS, "max request latency");
    fixture.links().heal();
    fixture.assert_unchanged_since(journal_pos);
}

/// A candidate without a session has no late renewal that would trigger a failover.
#[test]
fn clients_that_start_at_a_node_without_a_quorum_move_to_another() {
    let cluster = ClusterSpec::new(3).without_candidates().with_links().start();
    cluster.move_raft_leader("n2");
    cluster.tenure("config set key value").ok();
    for other in ["n2", "n3"] {
        cluster.links.as_ref().unwrap().cut("n1", other);
    }
    let candidate = cluster.candidate("c1", &[String::from("n1")], "");
    cluster.tenure_at("n1", "config get key").run().assert_value("value");
    candidate.wait_for("elected");
}
