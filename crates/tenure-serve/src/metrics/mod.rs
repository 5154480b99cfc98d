//! Prometheus metrics.
//!
//! Gauges are read on each scrape, and counters are updated as events arrive. The node never waits
//! for this module.

mod etcd;
mod format;
mod node;
mod process;
mod times;
mod work;

use std::{collections::BTreeSet, sync::atomic::AtomicU64};

use parking_lot::Mutex;
use prometheus_client::{
    encoding::text::{encode_eof, encode_registry},
    metrics::{
        MetricType,
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::{Metric, Registry},
};
use tenure_core::{
    ElectionName, View, WallTime,
    ledger::{EndReason, Event, EventKind},
    work::{FailureHistory, ServiceStatus},
};
use tenure_quorum::wire::{ClusterView, ElectionSummary, LatencyHistogram};

use crate::{
    http::{OwnTenure, UNKNOWN_CANDIDATES},
    work::JobEntry,
};
pub(crate) use etcd::EtcdMetrics;
pub(crate) use format::negotiate_format;
use node::{NodeMetrics, RENEWAL_METRIC};
use process::ProcessMetrics;
use times::SharedHistogram;
use work::WorkMetrics;

#[doc(hidden)]
pub use crate::compat::metrics::*;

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

type Labels = Vec<(&'static str, String)>;
type FloatGauge = Gauge<f64, AtomicU64>;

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
    /// The quorum or store can commit.
    pub(crate) is_store_up: bool,
    pub(crate) is_crontab_valid: Option<bool>,
    /// The node's view of the cluster. `None` if it did not respond.
    pub(crate) cluster: Option<ClusterView>,
    pub(crate) voters: usize,
    pub(crate) failure_tolerance: Option<i64>,
    /// Elections that have their own series.
    pub(crate) elections: Vec<ElectionSummary>,
    /// Some elections with candidates have no series.
    pub(crate) omits_elections: bool,
    /// Requested elections that never had a candidate.
    pub(crate) absent_elections: Vec<ElectionName>,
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
    pub(crate) jobs: Vec<JobEntry>,
    /// Whether some jobs have no series.
    pub(crate) omits_jobs: bool,
    /// The service that this process runs.
    pub(crate) own_service: Option<(ElectionName, ServiceStatus)>,
    /// The latest failures of this process's command, even if it no longer leads.
    pub(crate) own_failures: FailureHistory,
    pub(crate) now: WallTime,
}

/// The gap between two tenures, with buckets from 1 ms to about 33 s.
#[derive(Debug, Clone)]
struct FailoverHistogram(Family<Labels, Histogram, fn() -> Histogram>);

impl Default for FailoverHistogram {
    fn default() -> Self {
        Self(Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.001, 2.0, 16))))
    }
}

/// Metrics that are exported together.
#[derive(Debug, Default)]
struct MetricGroup {
    registry: Registry,
    /// The name and help text of each metric.
    descriptions: Vec<(String, String)>,
}

impl MetricGroup {
    fn add(&mut self, name: &'static str, help: &str, metric: impl Metric) {
        // The library appends this suffix to counter names.
        let suffix =
            if matches!(metric.metric_type(), MetricType::Counter) { "_total" } else { "" };
        self.descriptions.push((format!("{name}{suffix}"), help.to_owned()));
        self.registry.register(name, help, metric);
    }
}

/// All metrics of a port.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    group: MetricGroup,
    node: NodeMetrics,
    /// Metrics exported only by a process without a node.
    non_node: MetricGroup,
    renewals: SharedHistogram,
    process: ProcessMetrics,
    store_up: Gauge,
    reload_successful: node::OptionalGauge,
    /// Elections whose counters have their own label.
    labeled_elections: Mutex<BTreeSet<String>>,
    /// Serializes scrapes, because each one resets the gauges.
    render_lock: Mutex<()>,
    is_leader: Family<Labels, Gauge>,
    master_status: Family<Labels, Gauge>,
    lease_remaining: Family<Labels, FloatGauge>,
    ttl: Family<Labels, FloatGauge>,
    has_leader: Family<Labels, Gauge>,
    leader: Family<Labels, Gauge>,
    lease_ratio: Family<Labels, FloatGauge>,
    token: Family<Labels, Gauge>,
    candidates: Family<Labels, Gauge>,
    paused: Family<Labels, Gauge>,
    elections: Family<Labels, Gauge>,
    elections_left_out: Gauge,
    leader_changes: Family<Labels, Counter>,
    leaderless_seconds: Family<Labels, Counter<f64, AtomicU64>>,
    failover: FailoverHistogram,
    work: WorkMetrics,
}

/// The library does not escape label values, but the format requires it for these three characters.
fn label(name: &'static str, value: &str) -> (&'static str, String) {
    (name, value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

#[allow(clippy::cast_possible_wrap)] // tokens and indices count changes
fn to_i64(number: u64) -> i64 {
    number as i64
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let mut metrics = Self::default();
        metrics.register();
        metrics
    }

    fn register(&mut self) {
        let group = &mut self.group;
        let help = "Whether a candidate of this process leads";
        group.add("tenure_is_leader", help, self.is_leader.clone());
        let help = "Whether this process leads, under client-go's metric name";
        group.add("leader_election_master_status", help, self.master_status.clone());
        let help =
            "How long the lease of a leader in this process lasts if it is never renewed again";
        group.add("tenure_lease_remaining_seconds", help, self.lease_remaining.clone());
        let help = "Length of the lease of a leader in this process";
        group.add("tenure_lease_ttl_seconds", help, self.ttl.clone());

        let help = "Whether an election has a leader, as seen by this node";
        group.add("tenure_election_has_leader", help, self.has_leader.clone());
        let help = "1 for the candidate that leads an election; absent for jobs and locks";
        group.add("tenure_election_leader", help, self.leader.clone());
        let help = "Fraction of the leader's lease that is left; only the quorum leader exports it";
        group.add("tenure_election_lease_remaining_ratio", help, self.lease_ratio.clone());
        let help = "Fencing token of the current leader";
        group.add("tenure_election_token", help, self.token.clone());
        let help = "Number of candidates, including the leader";
        group.add("tenure_election_candidates", help, self.candidates.clone());
        let help = "Whether an operator paused the election, so that it elects no new leader";
        group.add("tenure_election_paused", help, self.paused.clone());
        let help = "Number of elections by state: led, vacant, unknown";
        group.add("tenure_elections", help, self.elections.clone());
        let help =
            "Whether candidates contend for elections that have no metrics of their own here";
        group.add("tenure_elections_left_out", help, self.elections_left_out.clone());
        let help = "Tenures that ended, by reason";
        group.add("tenure_leader_changes", help, self.leader_changes.clone());
        let help = "Time without a leader, counted when the next one is elected";
        group.add("tenure_leaderless_seconds", help, self.leaderless_seconds.clone());
        let help = "Time from a leader's last sign of life until a waiting candidate took over, by \
             reason";
        group.add("tenure_failover_seconds", help, self.failover.0.clone());

        self.work.register(group);

        let help = "Whether the quorum, or the other store, responds and can commit";
        group.add("tenure_store_up", help, self.store_up.clone());
        let help = "Whether tenure cron accepted its file when it last read it";
        group.add("tenure_cron_last_reload_successful", help, self.reload_successful.clone());
        let build: Family<Labels, Gauge> = Family::default();
        let version = label("version", env!("CARGO_PKG_VERSION"));
        build.get_or_create_owned(&vec![version]).set(1);
        group.add("tenure_build_info", "Version of this program", build);
        self.node.register();
        self.non_node.add(RENEWAL_METRIC.0, RENEWAL_METRIC.1, self.renewals.clone());
        self.process.register();
    }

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
    fn prune_labels(&self, exported: &[ElectionSummary]) {
        let mut labeled_elections = self.labeled_elections.lock();
        if labeled_elections.len() < MAX_LABELED_ELECTIONS {
            return;
        }
        let exported: BTreeSet<&str> =
            exported.iter().map(|summary| summary.election.as_str()).collect();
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
        let _guard = self.render_lock.lock();
        self.set_own_candidates(snapshot);
        self.set_elections(snapshot);
        self.work.set(snapshot);
        self.process.set();
        let mut text = String::new();
        // Writing to a string does not fail.
        let _ = encode_registry(&mut text, &self.group.registry);
        if snapshot.exports_node_metrics {
            self.node.set(snapshot);
            let _ = encode_registry(&mut text, &self.node.group.registry);
        } else {
            self.renewals.set(&snapshot.renewals);
            let _ = encode_registry(&mut text, &self.non_node.registry);
        }
        let _ = encode_registry(&mut text, &self.process.group.registry);
        let _ = encode_eof(&mut text);
        text
    }

    fn set_own_candidates(&self, snapshot: &ScrapeSnapshot) {
        self.is_leader.clear();
        self.master_status.clear();
        self.lease_remaining.clear();
        self.ttl.clear();
        for (election, candidate) in &snapshot.own_candidates {
            let labels =
                || vec![label("election", election.as_str()), label("candidate", candidate)];
            let held = snapshot
                .held_tenures
                .iter()
                .find(|held| held.election == *election && held.candidate == *candidate);
            let leads = i64::from(held.is_some() || snapshot.delegated.contains(election));
            self.is_leader.get_or_create_owned(&labels()).set(leads);
            let master =
                self.master_status.get_or_create_owned(&vec![label("name", election.as_str())]);
            master.set(master.get() | leads);
            if let Some(held) = held {
                self.lease_remaining
                    .get_or_create_owned(&labels())
                    .set(held.remaining.as_secs_f64());
                self.ttl.get_or_create_owned(&labels()).set(held.ttl.as_secs_f64());
            }
        }
    }

    fn set_elections(&self, snapshot: &ScrapeSnapshot) {
        for family in [&self.has_leader, &self.leader, &self.token, &self.candidates, &self.paused]
        {
            family.clear();
        }
        self.lease_ratio.clear();
        self.elections_left_out.set(i64::from(snapshot.omits_elections));
        self.prune_labels(&snapshot.elections);
        for summary in &snapshot.elections {
            let set = |family: &Family<Labels, Gauge>, value| {
                let labels = vec![label("election", summary.election.as_str())];
                family.get_or_create_owned(&labels).set(value);
            };
            self.election_label(&summary.election, summary.candidates != UNKNOWN_CANDIDATES);
            // Not every store reports waiting candidates.
            if summary.candidates != UNKNOWN_CANDIDATES {
                set(&self.candidates, i64::from(summary.candidates));
                set(&self.paused, i64::from(summary.paused));
            }
            // An unknown view has no series: it must not look like a vacancy.
            match &summary.sighting.view {
                View::Led(leader) => {
                    set(&self.has_leader, 1);
                    set(&self.token, to_i64(leader.token.get()));
                    let mut labels = vec![label("election", summary.election.as_str())];
                    if let Some(left) = summary.left {
                        let ratio = left.div_duration_f64(leader.ttl.get()).min(1.0);
                        self.lease_ratio.get_or_create_owned(&labels).set(ratio);
                    }
                    // Each run of a job would start a new series.
                    if !is_intermittent(summary, snapshot) {
                        labels.push(label("candidate", leader.id.as_str()));
                        self.leader.get_or_create_owned(&labels).set(1);
                    }
                }
                View::Vacant if !is_between_runs(summary, snapshot) => set(&self.has_leader, 0),
                View::Vacant | View::Unknown => {}
            }
        }
        // Requested elections that do not exist must trigger the no-leader alert too.
        for election in &snapshot.absent_elections {
            let labels = vec![label("election", election.as_str())];
            self.has_leader.get_or_create_owned(&labels).set(0);
        }
        self.store_up.set(i64::from(snapshot.is_store_up));
        self.reload_successful.set(snapshot.is_crontab_valid.map(i64::from));
        for (view, count) in ["led", "vacant", "unknown"].into_iter().zip(snapshot.view_counts) {
            let count = i64::try_from(count).unwrap_or(i64::MAX);
            self.elections.get_or_create_owned(&vec![label("view", view)]).set(count);
        }
    }
}

/// Whether a vacant election is a job or a lock without waiting candidates.
fn is_between_runs(summary: &ElectionSummary, snapshot: &ScrapeSnapshot) -> bool {
    is_intermittent(summary, snapshot) && matches!(summary.candidates, 0 | UNKNOWN_CANDIDATES)
}

/// Whether the election was last used for a run or as a lock. External stores know no locks.
fn is_intermittent(summary: &ElectionSummary, snapshot: &ScrapeSnapshot) -> bool {
    match &summary.work {
        Some(work) => work.is_intermittent(),
        None => snapshot.jobs.iter().any(|(name, _)| *name == summary.election),
    }
}

/// The Prometheus name and the help text of every metric.
#[must_use]
pub fn descriptions() -> Vec<(String, String)> {
    let Metrics { group, node, process, .. } = Metrics::new();
    let etcd = EtcdMetrics::new();
    [group, node.group, process.group, etcd.group].map(|group| group.descriptions).concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tenure_core::{CandidateId, Revision, Sighting, Token};

    fn summary(name: &str) -> ElectionSummary {
        let view = View::Vacant;
        let revision = Revision::new(1);
        let sighting = Sighting { view, revision, age: Duration::ZERO, reason: None };
        let election = ElectionName::new(name).unwrap();
        ElectionSummary { election, sighting, candidates: 0, paused: false, left: None, work: None }
    }

    fn ended_event(name: &str) -> EventKind {
        let election = ElectionName::new(name).unwrap();
        let candidate = CandidateId::new("a").unwrap();
        let token = Token::new(1);
        EventKind::Ended { election, candidate, token, reason: EndReason::Died }
    }

    #[test]
    fn counters_start_at_zero() {
        let metrics = Metrics::new();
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
        assert!(!text.contains("tenure_node_up") && text.contains("tenure_store_up 0"), "{text}");
        assert!(text.contains("process_resident_memory_bytes ") && text.ends_with("# EOF\n"));
    }

    #[test]
    fn unreported_values_have_no_series() {
        let metrics = Metrics::new();
        let leased = ElectionSummary { candidates: UNKNOWN_CANDIDATES, ..summary("leased") };
        let absent_elections = vec![ElectionName::new("absent").unwrap()];
        let snapshot = ScrapeSnapshot {
            elections: vec![leased],
            absent_elections,
            ..ScrapeSnapshot::default()
        };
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
        let metrics = Metrics::new();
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
        let metrics = Metrics::new();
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
    fn label_values_are_escaped() {
        assert_eq!(label("x", "a\"b\\c\nd").1, r#"a\"b\\c\nd"#);
    }
}
