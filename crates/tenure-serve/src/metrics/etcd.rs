//! A node's metrics under etcd's names, so that existing etcd monitoring keeps working. Metrics
//! without an equivalent are omitted.

use tenure_quorum::wire::ClusterView;

use super::{
    node::{LeaderChanges, RaftGauges},
    process,
    registry::{Scrape, to_i64},
    times::Latencies,
};

/// The metrics that etcd alerts and dashboards use.
#[derive(Debug, Default)]
pub(crate) struct EtcdMetrics {
    leader_changes: LeaderChanges,
}

impl EtcdMetrics {
    /// Renders the metrics from the node's view, the size of all records, and their quota.
    pub(crate) fn render(&self, view: &ClusterView, sizes: (u64, u64)) -> String {
        let mut scrape = Scrape::default();
        self.add(&mut scrape, Some(view), sizes);
        process::add(&mut scrape);
        scrape.encode()
    }

    pub(super) fn add(
        &self,
        scrape: &mut Scrape,
        view: Option<&ClusterView>,
        (bytes, quota): (u64, u64),
    ) {
        let raft = RaftGauges::of(view);
        let help = "etcd's name for tenure_raft_has_leader";
        scrape.gauge("etcd_server_has_leader", help, raft.has_leader);
        let help = "etcd's name for tenure_raft_is_leader";
        scrape.gauge("etcd_server_is_leader", help, raft.is_leader);
        let help = "etcd's name for tenure_raft_leader_changes_total";
        scrape.add("etcd_server_leader_changes_seen", help, Some(self.leader_changes.count(view)));
        let help = "etcd's name for tenure_raft_applied_index";
        scrape.gauge("etcd_server_proposals_applied_total", help, raft.applied);
        let help = "Log entries that this node knows to be committed, under etcd's metric name";
        scrape.gauge("etcd_server_proposals_committed_total", help, raft.committed);
        let help = "etcd's name for tenure_wal_fsync_seconds";
        let fsyncs = view.map(|view| Latencies(view.flushes.clone()));
        scrape.add("etcd_disk_wal_fsync_duration_seconds", help, fsyncs);
        let help = "Total size in bytes of all settings, which etcd clients see as keys";
        scrape.gauge("etcd_mvcc_db_total_size_in_bytes", help, Some(to_i64(bytes)));
        let help = "Maximum total size of all settings, in bytes";
        scrape.gauge("etcd_server_quota_backend_bytes", help, Some(to_i64(quota)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::node::tests::view;

    #[test]
    fn relay_exports_no_proposal_metrics() {
        let metrics = EtcdMetrics::default();
        let voter = metrics.render(&view("leader", 0), (7, 64));
        for expected in [
            "etcd_server_has_leader 1\n",
            "etcd_server_is_leader 1\n",
            "etcd_server_leader_changes_seen_total 0\n",
            "etcd_server_proposals_applied_total 3\n",
            "etcd_server_proposals_committed_total 4\n",
            "etcd_disk_wal_fsync_duration_seconds_count 0\n",
            "etcd_mvcc_db_total_size_in_bytes 7\n",
            "etcd_server_quota_backend_bytes 64\n",
            "process_resident_memory_bytes ",
        ] {
            assert!(voter.contains(&format!("\n{expected}")), "{expected} is not in\n{voter}");
        }
        let relay = metrics.render(&view("member", 0), (7, 64));
        assert!(relay.contains("\netcd_server_is_leader 0\n"), "{relay}");
        assert!(!relay.contains("\netcd_server_proposals"), "{relay}");
    }
}
