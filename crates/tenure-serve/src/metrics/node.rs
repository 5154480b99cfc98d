//! The metrics of one node: its role in the quorum, its disk and its connections.

use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::metrics::{counter::Counter, family::Family};
use tenure_core::WallTime;
use tenure_quorum::wire::ClusterView;
use tenure_replica::RaftRole;

use super::{
    ScrapeSnapshot,
    registry::{Gauges, Labels, Scrape, label, to_i64},
    times::Latencies,
};

/// Counts the changes of the quorum leader between scrapes.
#[derive(Debug, Default)]
pub(super) struct LeaderChanges {
    count: Counter,
    /// The id of the last known quorum leader, or 0 before the first.
    last_leader: AtomicU64,
}

impl LeaderChanges {
    pub(super) fn count(&self, view: Option<&ClusterView>) -> Counter {
        if let Some(leader) = view.and_then(|view| view.status.leader) {
            let previous = self.last_leader.swap(leader.get(), Ordering::Relaxed);
            self.count.inc_by(u64::from(previous != 0 && previous != leader.get()));
        }
        self.count.clone()
    }
}

/// The values that are also exported under etcd's names. `None` if the node did not respond.
pub(super) struct RaftGauges {
    pub(super) has_leader: Option<i64>,
    pub(super) is_leader: Option<i64>,
    pub(super) applied: Option<i64>,
    pub(super) committed: Option<i64>,
    term: Option<i64>,
    is_disk_slow: Option<i64>,
}

impl RaftGauges {
    pub(super) fn of(view: Option<&ClusterView>) -> Self {
        let status = view.map(|view| &view.status);
        // A relay has no log: its status describes another node's.
        let log = status.filter(|status| status.role != RaftRole::Relay);
        Self {
            has_leader: status.map(|status| status.leader.is_some().into()),
            is_leader: status.map(|status| (status.role == RaftRole::Leader).into()),
            applied: log.map(|status| to_i64(status.applied)),
            committed: log.map(|status| to_i64(status.committed)),
            term: log.map(|status| to_i64(status.term)),
            is_disk_slow: log.map(|status| {
                status.peers.iter().any(|peer| peer.id == status.id && peer.is_disk_slow()).into()
            }),
        }
    }
}

pub(super) fn add(scrape: &mut Scrape, snapshot: &ScrapeSnapshot, leader_changes: &LeaderChanges) {
    let view = snapshot.cluster.as_ref();
    let raft = RaftGauges::of(view);
    scrape.gauge("tenure_node_up", "Whether the node responds", Some(i64::from(view.is_some())));
    let help = "Whether this node knows who leads the quorum";
    scrape.gauge("tenure_raft_has_leader", help, raft.has_leader);
    scrape.gauge("tenure_raft_is_leader", "Whether this node leads the quorum", raft.is_leader);
    let help = "Term of the quorum leader: increases with each Raft election";
    scrape.gauge("tenure_raft_term", help, raft.term);
    let help = "Changes of the quorum leader that this node saw";
    scrape.add("tenure_raft_leader_changes", help, Some(leader_changes.count(view)));
    let help = "Log entries that this node has applied";
    scrape.gauge("tenure_raft_applied_index", help, raft.applied);
    let help = "Time since a quorum last confirmed this node's view";
    let age = view.and_then(|view| view.status.contact_age);
    scrape.gauge("tenure_raft_last_contact_seconds", help, age.map(|age| age.as_secs_f64()));
    let voters = view.map(|_| to_i64(snapshot.voters as u64));
    scrape.gauge("tenure_quorum_voters", "Number of voters", voters);
    let help = "How many more voters may fail before the quorum is lost, as seen by this node";
    scrape.gauge("tenure_quorum_failure_tolerance", help, view.and(snapshot.failure_tolerance));
    let sessions = view.map(|view| to_i64(view.sessions));
    scrape.gauge("tenure_sessions", "Processes that contend in any election", sessions);
    let help = "Connections that this node refused, by reason";
    let refused: Family<Labels, Counter> = scrape.family("tenure_refused_connections", help);
    for (reason, count) in view.iter().flat_map(|view| &view.refused) {
        refused.get_or_create(&vec![label("reason", reason)]).inc_by(*count);
    }
    let help = "How long this node waited for its disk";
    scrape.add("tenure_wal_fsync_seconds", help, view.map(|view| Latencies(view.flushes.clone())));
    let help = "Whether this node's disk hangs, or took over a second for its last write";
    scrape.gauge("tenure_disk_slow", help, raft.is_disk_slow);
    add_certificates(scrape, view);
}

fn add_certificates(scrape: &mut Scrape, view: Option<&ClusterView>) {
    let seconds = |at: WallTime| to_i64(at.as_micros() / 1_000_000);
    let own = view.and_then(|view| view.certificate);
    let help = "When the certificate of this node expires";
    scrape.gauge("tenure_cert_expiry_timestamp_seconds", help, own.map(|own| seconds(own.until)));
    let help = "Whether the certificate has less than a month, or a fifth of its lifetime, left";
    scrape.gauge("tenure_cert_ends_soon", help, own.map(|own| i64::from(own.ends_soon)));
    let help = "When the certificate of a client of this node expires, if that is soon";
    let clients: Gauges = scrape.family("tenure_client_cert_expiry_timestamp_seconds", help);
    for (client, expires_at) in view.iter().flat_map(|view| &view.ending_clients) {
        clients.get_or_create(&vec![label("client", client)]).set(seconds(*expires_at));
    }
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;

    use super::*;

    fn render(cluster: Option<ClusterView>) -> String {
        let mut scrape = Scrape::default();
        let snapshot = ScrapeSnapshot { cluster, ..ScrapeSnapshot::default() };
        add(&mut scrape, &snapshot, &LeaderChanges::default());
        scrape.encode()
    }

    /// The view of a node that has refused this many connections.
    pub(in crate::metrics) fn view(role: &str, refused: u64) -> ClusterView {
        let view = json!({
            "cluster": 1, "node": "n1", "pid": 1, "software": "", "members": [], "revision": 0,
            "sessions": 0, "elections": 0, "at": 0, "refused": [["silent", refused]],
            "status": {
                "id": 1, "role": role, "term": 1, "leader": 1, "committed": 4, "applied": 3,
                "last_index": 5, "contact_age": null, "peers": [],
            },
        });
        serde_json::from_value(view).unwrap()
    }

    #[test]
    fn unresponsive_node_drops_gauges_and_counters_reset_on_restart() {
        let text = |refused: Option<u64>| render(refused.map(|refused| view("leader", refused)));
        let refused =
            |count| format!("tenure_refused_connections_total{{reason=\"silent\"}} {count}\n");
        let before = text(Some(7));
        assert!(before.contains("tenure_raft_is_leader 1\n"), "{before}");
        assert!(before.contains(&refused(7)), "{before}");
        let unresponsive = text(None);
        assert!(unresponsive.contains("tenure_node_up 0\n"), "{unresponsive}");
        assert!(!unresponsive.contains("\ntenure_raft_is_leader"), "{unresponsive}");
        assert!(text(Some(2)).contains(&refused(2)));
    }

    #[test]
    fn relay_exports_no_log_metrics() {
        let text = |role| render(Some(view(role, 0)));
        let voter = text("follower");
        let relay = text("member");
        for log_metric in ["\ntenure_raft_term ", "\ntenure_raft_applied_index "] {
            assert!(
                voter.contains(log_metric) && !relay.contains(log_metric),
                "{log_metric:?}: {voter}{relay}"
            );
        }
    }
}
