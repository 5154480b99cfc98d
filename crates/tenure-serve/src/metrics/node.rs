//! The metrics of one node: its role in the quorum, its disk and its connections.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use parking_lot::{Mutex, MutexGuard};
use prometheus_client::{
    encoding::{EncodeMetric, MetricEncoder},
    metrics::{MetricType, counter::Counter, family::Family, gauge::Gauge},
};
use tenure_replica::RaftRole;

use super::{
    FloatGauge, Labels, MetricGroup, ScrapeSnapshot, label, times::SharedHistogram, to_i64,
};

/// Name and help text of the renewal latency metric. A node reports the renewals that it serves;
/// other processes report their own renewals.
pub(super) const RENEWAL_METRIC: (&str, &str) = (
    "tenure_renewal_seconds",
    "Time until a quorum, or another store, acknowledged a lease renewal",
);

/// A gauge that is omitted while it has no value. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct OptionalGauge(Arc<Mutex<Option<i64>>>);

impl OptionalGauge {
    fn lock(&self) -> MutexGuard<'_, Option<i64>> {
        self.0.lock()
    }

    pub(super) fn set(&self, number: Option<i64>) {
        *self.lock() = number;
    }
}

impl EncodeMetric for OptionalGauge {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), std::fmt::Error> {
        let value = *self.lock();
        value.map_or(Ok(()), |number| encoder.encode_gauge(&number))
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }

    fn is_empty(&self) -> bool {
        self.lock().is_none()
    }
}

/// The metrics of a node.
#[derive(Debug, Default)]
pub(super) struct NodeMetrics {
    pub(super) group: MetricGroup,
    up: Gauge,
    pub(super) raft_has_leader: OptionalGauge,
    pub(super) raft_is_leader: OptionalGauge,
    raft_term: OptionalGauge,
    pub(super) raft_leader_changes: Counter,
    pub(super) raft_applied: OptionalGauge,
    pub(super) raft_committed: OptionalGauge,
    last_contact_seconds: Family<Labels, FloatGauge>,
    voters: OptionalGauge,
    failure_tolerance: OptionalGauge,
    disk_slow: OptionalGauge,
    sessions: OptionalGauge,
    refused_connections: Family<Labels, Counter>,
    cert_expiry: OptionalGauge,
    cert_expires_soon: OptionalGauge,
    client_cert_expiry: Family<Labels, Gauge>,
    pub(super) fsyncs: SharedHistogram,
    renewals: SharedHistogram,
    /// The id of the last known quorum leader.
    last_leader: AtomicU64,
}

impl NodeMetrics {
    pub(super) fn register(&mut self) {
        let group = &mut self.group;
        group.add("tenure_node_up", "Whether the node responds", self.up.clone());
        let help = "Whether this node knows who leads the quorum";
        group.add("tenure_raft_has_leader", help, self.raft_has_leader.clone());
        let help = "Whether this node leads the quorum";
        group.add("tenure_raft_is_leader", help, self.raft_is_leader.clone());
        let help = "Term of the quorum leader: increases with each Raft election";
        group.add("tenure_raft_term", help, self.raft_term.clone());
        let help = "Changes of the quorum leader that this node saw";
        group.add("tenure_raft_leader_changes", help, self.raft_leader_changes.clone());
        let help = "Log entries that this node has applied";
        group.add("tenure_raft_applied_index", help, self.raft_applied.clone());
        let help = "Time since a quorum last confirmed this node's view";
        group.add("tenure_raft_last_contact_seconds", help, self.last_contact_seconds.clone());
        group.add("tenure_quorum_voters", "Number of voters", self.voters.clone());
        let help = "How many more voters may fail before the quorum is lost, as seen by this node";
        group.add("tenure_quorum_failure_tolerance", help, self.failure_tolerance.clone());
        group.add(
            "tenure_sessions",
            "Processes that contend in any election",
            self.sessions.clone(),
        );
        let help = "Connections that this node refused, by reason";
        group.add("tenure_refused_connections", help, self.refused_connections.clone());
        let help = "When the certificate of this node expires";
        group.add("tenure_cert_expiry_timestamp_seconds", help, self.cert_expiry.clone());
        let help =
            "Whether the certificate has less than a month, or a fifth of its lifetime, left";
        group.add("tenure_cert_ends_soon", help, self.cert_expires_soon.clone());
        let help = "When the certificate of a client of this node expires, if that is soon";
        group.add(
            "tenure_client_cert_expiry_timestamp_seconds",
            help,
            self.client_cert_expiry.clone(),
        );
        let help = "How long this node waited for its disk";
        group.add("tenure_wal_fsync_seconds", help, self.fsyncs.clone());
        let help = "Whether this node's disk hangs, or took over a second for its last write";
        group.add("tenure_disk_slow", help, self.disk_slow.clone());
        group.add(RENEWAL_METRIC.0, RENEWAL_METRIC.1, self.renewals.clone());
    }

    pub(super) fn set(&self, snapshot: &ScrapeSnapshot) {
        let view = snapshot.cluster.as_ref();
        self.up.set(i64::from(view.is_some()));
        let status = view.map(|view| &view.status);
        self.raft_has_leader.set(status.map(|status| i64::from(status.leader.is_some())));
        self.raft_is_leader.set(status.map(|status| i64::from(status.role == RaftRole::Leader)));
        // A relay has no log: its status describes another node's.
        let log = status.filter(|status| status.role != RaftRole::Relay);
        self.raft_term.set(log.map(|status| to_i64(status.term)));
        self.raft_applied.set(log.map(|status| to_i64(status.applied)));
        self.raft_committed.set(log.map(|status| to_i64(status.committed)));
        self.disk_slow.set(log.map(|status| {
            i64::from(status.peers.iter().any(|peer| peer.id == status.id && peer.is_disk_slow()))
        }));
        self.voters.set(view.and_then(|_| i64::try_from(snapshot.voters).ok()));
        self.failure_tolerance.set(view.and(snapshot.failure_tolerance));
        self.sessions.set(view.map(|view| to_i64(view.sessions)));
        let certificate = view.and_then(|view| view.certificate);
        self.cert_expiry.set(certificate.map(|cert| to_i64(cert.until.as_micros() / 1_000_000)));
        self.cert_expires_soon.set(certificate.map(|cert| i64::from(cert.ends_soon)));
        self.last_contact_seconds.clear();
        self.client_cert_expiry.clear();
        let Some(view) = view else { return };
        for (client, expires_at) in &view.ending_clients {
            let expiry_gauge =
                self.client_cert_expiry.get_or_create_owned(&vec![label("client", client)]);
            expiry_gauge.set(to_i64(expires_at.as_micros() / 1_000_000));
        }
        let status = &view.status;
        if let Some(leader) = status.leader {
            let previous_leader = self.last_leader.swap(leader.get(), Ordering::Relaxed);
            if previous_leader != 0 && previous_leader != leader.get() {
                self.raft_leader_changes.inc();
            }
        }
        if let Some(age) = status.contact_age {
            self.last_contact_seconds.get_or_create_owned(&Vec::new()).set(age.as_secs_f64());
        }
        self.fsyncs.set(&view.flushes);
        self.renewals.set(&view.renewals);
        // If this process restarted its node, the counters reset, as after any restart.
        self.refused_connections.clear();
        for (reason, count) in &view.refused {
            self.refused_connections
                .get_or_create_owned(&vec![label("reason", reason)])
                .inc_by(*count);
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use prometheus_client::encoding::text::encode;
    use serde_json::json;
    use tenure_quorum::wire::ClusterView;

    use super::*;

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
        let mut node = NodeMetrics::default();
        node.register();
        let text = |refused: Option<u64>| {
            let cluster = refused.map(|refused| view("leader", refused));
            node.set(&ScrapeSnapshot { cluster, ..ScrapeSnapshot::default() });
            let mut text = String::new();
            encode(&mut text, &node.group.registry).unwrap();
            text
        };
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
        let mut node = NodeMetrics::default();
        node.register();
        let text = |role| {
            node.set(&ScrapeSnapshot { cluster: Some(view(role, 0)), ..ScrapeSnapshot::default() });
            let mut text = String::new();
            encode(&mut text, &node.group.registry).unwrap();
            text
        };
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
