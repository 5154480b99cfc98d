//! Prometheus metrics.
//!
//! Gauges are read on each scrape, and counters are updated as events arrive. The node never waits
//! for this module.

mod elections;
mod etcd;
mod format;
mod node;
mod process;
mod registry;
mod times;
mod work;

use std::{collections::BTreeSet, sync::atomic::AtomicU64};

use parking_lot::Mutex;
use prometheus_client::metrics::{
    counter::Counter,
    family::Family,
    histogram::{Histogram, exponential_buckets},
};
use tenure_core::{
    ElectionName, WallTime,
    ledger::{EndReason, Event, EventKind},
    work::{FailureHistory, ServiceStatus},
};
use tenure_quorum::wire::{ClusterView, LatencyHistogram};

use crate::{health::Assessment, own_tenure::OwnTenure};
pub(crate) use etcd::EtcdMetrics;
pub(crate) use format::negotiate_format;
pub use format::to_legacy_format;
use registry::{Gauges, Labels, Scrape, label};
use times::Latencies;

// Both files are symlinks into `monitoring/`, because a package can contain only files inside its
// crate.
/// Alerts for Prometheus.
pub const ALERTS: &str = include_str!("alerts.yml");
/// A Grafana dashboard.
pub const GRAFANA: &str = include_str!("grafana.json");

/// Maximum number of elections with their own series. All others share one label.
pub(crate) const MAX_LABELED_ELECTIONS: usize = 500;
/// The label shared by the other elections. It is not a valid election name.
const OTHERS_LABEL: &str = "(others)";
/// The reason label when the store does not report why a tenure ended.
const UNKNOWN_REASON: &str = "unknown";

const REASONS: [EndReason; 6] = [
    EndReason::Resigned,
    EndReason::Transferred,
    EndReason::Expired,
    EndReason::Died,
    EndReason::Evicted,
    EndReason::Closed,
];

/// The state collected for one scrape.
#[derive(Debug, Default)]
pub(crate) struct ScrapeSnapshot {
    /// This port also exports a node's metrics.
    pub(crate) exports_node_metrics: bool,
    /// The store is not a quorum.
    pub(crate) is_external_store: bool,
    /// The quorum or store can commit.
    pub(crate) is_store_up: bool,
    pub(crate) is_crontab_valid: Option<bool>,
    pub(crate) is_crontab_waiting: Option<bool>,
    /// The node's view of the cluster. `None` if it did not respond.
    pub(crate) cluster: Option<ClusterView>,
    pub(crate) voters: usize,
    pub(crate) failure_tolerance: Option<i64>,
    /// Elections that have their own series.
    pub(crate) elections: Vec<Assessment>,
    /// Some elections with candidates have no series.
    pub(crate) omits_elections: bool,
    /// Total numbers of led, vacant and unknown elections.
    pub(crate) view_counts: [usize; 3],
    /// This process's candidates.
    pub(crate) own_candidates: Vec<(ElectionName, String)>,
    /// The tenures that this process's candidates hold.
    pub(crate) held_tenures: Vec<OwnTenure>,
    /// The elections that child processes lead for this process.
    pub(crate) delegated: BTreeSet<ElectionName>,
    /// The latencies of this process's lease renewals.
    pub(crate) renewals: LatencyHistogram,
    /// Jobs that have metrics of their own.
    pub(crate) jobs: Vec<Assessment>,
    /// Whether some jobs have no series.
    pub(crate) omits_jobs: bool,
    /// The service that this process runs.
    pub(crate) own_service: Option<(ElectionName, ServiceStatus)>,
    /// The latest failures of this process's command, even if it no longer leads.
    pub(crate) own_failures: FailureHistory,
    pub(crate) now: WallTime,
}

impl ScrapeSnapshot {
    /// Whether the reasons and gaps of this election's leader changes are known.
    fn has_events(&self, entry: &Assessment) -> bool {
        !self.is_external_store && entry.candidates().is_some()
    }
}

/// The gap between two tenures, with buckets from 1 ms to about 33 s.
#[derive(Debug, Clone)]
struct FailoverHistogram(Family<Labels, Histogram, fn() -> Histogram>);

impl Default for FailoverHistogram {
    fn default() -> Self {
        Self(Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.001, 2.0, 16))))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Metrics {
    /// Elections whose counters have their own label.
    labeled_elections: Mutex<BTreeSet<String>>,
    leader_changes: Family<Labels, Counter>,
    leaderless_seconds: Family<Labels, Counter<f64, AtomicU64>>,
    failover: FailoverHistogram,
    quorum_leader_changes: node::LeaderChanges,
}

impl Metrics {
    /// Counts the events of one election. A waiting candidate is elected in the same step that ends
    /// the previous tenure. A later grant had to wait for a candidate, so it is not a failover.
    pub(crate) fn count_events(&self, events: &[Event]) {
        let mut ended_at = None;
        for event in events {
            self.count_event(&event.kind);
            match &event.kind {
                EventKind::Ended { .. } => ended_at = Some(event.at),
                EventKind::Elected { gap: Some(gap), reason, .. } if ended_at == Some(event.at) => {
                    let labels =
                        vec![label("reason", reason.map_or(UNKNOWN_REASON, EndReason::as_str))];
                    self.failover.0.get_or_create_owned(&labels).observe(gap.as_secs_f64());
                }
                _ => {}
            }
        }
    }

    fn count_event(&self, event: &EventKind) {
        match event {
            EventKind::Ended { election, reason, .. } => {
                let name = self.election_label(election, true);
                let labels = vec![label("election", name), label("reason", reason.as_str())];
                self.leader_changes.get_or_create_owned(&labels).inc();
            }
            EventKind::Elected { election, gap: Some(gap), .. } => {
                let name = self.election_label(election, true);
                let leaderless =
                    self.leaderless_seconds.get_or_create_owned(&vec![label("election", name)]);
                leaderless.inc_by(gap.as_secs_f64());
            }
            _ => {}
        }
    }

    /// Counts a leader change on a store that does not report why the previous tenure ended.
    pub(crate) fn count_leader_change(&self, election: &ElectionName) {
        let name = self.election_label(election, false);
        let labels = vec![label("election", name), label("reason", UNKNOWN_REASON)];
        self.leader_changes.get_or_create_owned(&labels).inc();
    }

    /// The label under which an election is counted. Only a limited number get their own.
    fn election_label<'a>(&self, election: &'a ElectionName, has_reasons: bool) -> &'a str {
        let mut labeled_elections = self.labeled_elections.lock();
        let is_labeled = labeled_elections.contains(election.as_str());
        if !is_labeled && labeled_elections.len() >= MAX_LABELED_ELECTIONS {
            return OTHERS_LABEL;
        }
        if !is_labeled {
            labeled_elections.insert(election.as_str().to_owned());
            self.init_counters(election.as_str(), has_reasons);
        }
        election.as_str()
    }

    /// At the label limit, drops the counters of elections that no longer need a leader, so that
    /// others can get a label.
    fn prune_labels(&self, exported: &[Assessment]) {
        let mut labeled_elections = self.labeled_elections.lock();
        if labeled_elections.len() < MAX_LABELED_ELECTIONS {
            return;
        }
        let exported: BTreeSet<&str> = exported.iter().map(|entry| entry.name().as_str()).collect();
        labeled_elections.retain(|name| {
            let is_retained = exported.contains(name.as_str());
            if !is_retained {
                let election = label("election", name);
                self.leaderless_seconds.remove(&vec![election.clone()]);
                for reason in REASONS.map(EndReason::as_str).into_iter().chain([UNKNOWN_REASON]) {
                    self.leader_changes.remove(&vec![election.clone(), label("reason", reason)]);
                }
            }
            is_retained
        });
    }

    /// Creates the counters at 0, so that the first increment is visible. Skips those that the
    /// store never reports.
    fn init_counters(&self, election: &str, has_reasons: bool) {
        let change = |reason| {
            let labels = vec![label("election", election), label("reason", reason)];
            drop(self.leader_changes.get_or_create(&labels));
        };
        if has_reasons {
            drop(self.leaderless_seconds.get_or_create(&vec![label("election", election)]));
            for reason in REASONS {
                change(reason.as_str());
                drop(self.failover.0.get_or_create(&vec![label("reason", reason.as_str())]));
            }
        } else {
            change(UNKNOWN_REASON);
        }
    }

    /// Renders all metrics as OpenMetrics text.
    pub(crate) fn render(&self, snapshot: &ScrapeSnapshot) -> String {
        self.prune_labels(&snapshot.elections);
        for entry in snapshot.elections.iter().filter(|entry| entry.is_listed) {
            self.election_label(entry.name(), snapshot.has_events(entry));
        }
        self.collect(snapshot).encode()
    }

    fn collect(&self, snapshot: &ScrapeSnapshot) -> Scrape {
        let mut scrape = Scrape::default();
        elections::add_own_candidates(&mut scrape, snapshot);
        elections::add_elections(&mut scrape, snapshot);
        let help = "Tenures that ended, by reason";
        scrape.add("tenure_leader_changes", help, Some(self.leader_changes.clone()));
        let help = "Time without a leader, counted when the next one is elected";
        scrape.add("tenure_leaderless_seconds", help, Some(self.leaderless_seconds.clone()));
        let help = "Time from a leader's last sign of life until a waiting candidate took over, by \
                    reason";
        scrape.add("tenure_failover_seconds", help, Some(self.failover.0.clone()));
        work::add_conditions(&mut scrape, snapshot);
        work::add_jobs(&mut scrape, snapshot);
        work::add_services(&mut scrape, snapshot);
        work::add_downtime(&mut scrape, snapshot);
        let help = "Whether the quorum, or the other store, responds and can commit";
        scrape.gauge("tenure_store_up", help, Some(i64::from(snapshot.is_store_up)));
        let help = "Whether tenure cron accepted its file when it last read it";
        let is_valid = snapshot.is_crontab_valid.map(i64::from);
        scrape.gauge("tenure_cron_last_reload_successful", help, is_valid);
        let help =
            "Whether tenure cron has waited for ten minutes to take over from another version";
        scrape.gauge("tenure_cron_waiting", help, snapshot.is_crontab_waiting.map(i64::from));
        let build: Gauges = scrape.family("tenure_build_info", "Version of this program");
        build.get_or_create(&vec![label("version", env!("CARGO_PKG_VERSION"))]).set(1);
        // A node reports the renewals that it serves, and any other process its own.
        let mut renewals = Some(&snapshot.renewals);
        if snapshot.exports_node_metrics {
            node::add(&mut scrape, snapshot, &self.quorum_leader_changes);
            renewals = snapshot.cluster.as_ref().map(|view| &view.renewals);
        }
        let help = "Time until a quorum, or another store, acknowledged a lease renewal";
        scrape.add("tenure_renewal_seconds", help, renewals.cloned().map(Latencies));
        process::add(&mut scrape);
        scrape
    }
}

/// The Prometheus name and the help text of every metric.
#[must_use]
pub fn descriptions() -> Vec<(String, String)> {
    let snapshot = ScrapeSnapshot { exports_node_metrics: true, ..ScrapeSnapshot::default() };
    let mut scrape = Metrics::default().collect(&snapshot);
    EtcdMetrics::default().add(&mut scrape, None, (0, 0));
    scrape.descriptions
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tenure_core::{CandidateId, Token};

    /// A vacant election, as an external store lists it.
    fn leased(name: &str) -> Assessment {
        Assessment { is_listed: true, ..Assessment::vacant(name.parse().unwrap()) }
    }

    /// The same on a store that lists candidates.
    fn summary(name: &str) -> Assessment {
        let mut entry = leased(name);
        entry.summary.candidates = 0;
        entry
    }

    fn ended_event(name: &str) -> EventKind {
        let election = ElectionName::new(name).unwrap();
        let candidate = CandidateId::new("a").unwrap();
        let token = Token::new(1);
        EventKind::Ended { election, candidate, token, reason: EndReason::Died }
    }

    #[test]
    fn counters_start_at_zero() {
        let metrics = Metrics::default();
        let own_candidates = vec![(ElectionName::new("e").unwrap(), String::from("a"))];
        let elections = vec![summary("e")];
        let snapshot = ScrapeSnapshot {
            exports_node_metrics: true,
            elections,
            own_candidates,
            ..ScrapeSnapshot::default()
        };
        let text = metrics.render(&snapshot);
        for expected in [
            r#"tenure_is_leader{election="e",candidate="a"} 0"#,
            r#"leader_election_master_status{name="e"} 0"#,
            r#"tenure_election_has_leader{election="e"} 0"#,
            r#"tenure_leader_changes_total{election="e",reason="died"} 0"#,
            r#"tenure_leaderless_seconds_total{election="e"} 0"#,
            r#"tenure_failover_seconds_count{reason="died"} 0"#,
            "tenure_node_up 0",
        ] {
            assert!(text.contains(expected), "{expected} is not in\n{text}");
        }
        metrics.count_event(&ended_event("e"));
        let expected = r#"tenure_leader_changes_total{election="e",reason="died"} 1"#;
        assert!(metrics.render(&snapshot).contains(expected));
        // A mere client of a node exports its own renewals, and none of the node's metrics.
        let mut renewals = LatencyHistogram::default();
        renewals.add(Duration::from_millis(3));
        let text =
            metrics.render(&ScrapeSnapshot { exports_node_metrics: false, renewals, ..snapshot });
        assert!(text.contains("tenure_renewal_seconds_count 1"), "{text}");
        // Without this bucket, Prometheus computes no quantile.
        assert!(text.contains(r#"tenure_renewal_seconds_bucket{le="+Inf"} 1"#), "{text}");
        assert!(!text.contains("tenure_node_up") && text.contains("tenure_store_up 0"), "{text}");
        assert!(text.contains("process_resident_memory_bytes ") && text.ends_with("# EOF\n"));
    }

    #[test]
    fn unreported_values_have_no_series() {
        let metrics = Metrics::default();
        // Regression: PostgreSQL and Redis list candidates, and were therefore taken for a quorum.
        let absent = Assessment::vacant("absent".parse().unwrap());
        let elections = vec![leased("leased"), summary("listed"), absent];
        let snapshot =
            ScrapeSnapshot { elections, is_external_store: true, ..ScrapeSnapshot::default() };
        let changes = r#"tenure_leader_changes_total{election="leased",reason="unknown"}"#;
        assert!(metrics.render(&snapshot).contains(&format!("{changes} 0")));
        metrics.count_leader_change(&ElectionName::new("leased").unwrap());
        let text = metrics.render(&snapshot);
        assert!(text.contains(&format!("{changes} 1")), "{text}");
        assert!(text.contains(r#"tenure_election_has_leader{election="absent"} 0"#), "{text}");
        for missing in ["seconds_total{", r#"reason="died""#, r#"_total{election="absent""#] {
            assert!(!text.contains(missing), "{missing} is in\n{text}");
        }
    }

    #[test]
    fn election_label_cardinality_is_bounded() {
        let metrics = Metrics::default();
        for number in 0..2 * MAX_LABELED_ELECTIONS {
            metrics.count_event(&ended_event(&format!("e{number}")));
        }
        let text = metrics.render(&ScrapeSnapshot::default());
        let others = format!(r#"{{election="(others)",reason="died"}} {MAX_LABELED_ELECTIONS}"#);
        assert!(text.contains(&others), "{others}");
        assert!(text.lines().count() < 8 * MAX_LABELED_ELECTIONS);
    }

    #[test]
    fn finished_elections_free_their_labels() {
        let metrics = Metrics::default();
        for number in 0..2 * MAX_LABELED_ELECTIONS {
            metrics.count_event(&ended_event(&format!("job-{number}")));
        }
        let snapshot =
            ScrapeSnapshot { elections: vec![summary("web")], ..ScrapeSnapshot::default() };
        metrics.render(&snapshot);
        metrics.count_event(&ended_event("web"));
        let text = metrics.render(&snapshot);
        assert!(text.contains(r#"_total{election="web",reason="died"} 1"#), "{text}");
        assert!(!text.contains(r#"election="job-"#), "{text}");
    }

    #[test]
    fn label_values_are_escaped_once() {
        let mut scrape = Scrape::default();
        let gauges: Gauges = scrape.family("example", "Help");
        gauges.get_or_create(&vec![label("x", "a\"b\\c\nd")]).set(1);
        let text = scrape.encode();
        assert!(text.contains(r#"example{x="a\"b\\c\nd"} 1"#), "{text}");
    }
}
