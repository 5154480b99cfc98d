//! Numbers for Prometheus.
//!
//! What stands is read when it is asked for, what happens is counted as it happens. Nothing of what
//! a node does waits for this.

mod etcd;
mod format;
mod node;
mod process;
mod times;
mod work;

use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError, atomic::AtomicU64},
};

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
    work::ServiceStatus,
};
use tenure_quorum::wire::{ClusterView, ElectionLine, Times};

use crate::{
    http::{NOT_TOLD, OwnTenure},
    work::{JobEntry, WorkView},
};
pub(crate) use etcd::AsEtcd;
pub(crate) use format::as_accepted;
use node::{OfNode, RENEWALS};
use process::OfProcess;
use times::SharedHistogram;
use work::WorkMetrics;

// Both files are links to `monitoring/`: a package holds only what lies in its crate.
/// Alerts for Prometheus.
pub const ALERTS: &str = include_str!("alerts.yml");
/// A page for Grafana.
pub const GRAFANA: &str = include_str!("grafana.json");

/// Elections with numbers of their own, at most; what happens to others is counted together.
pub(crate) const SHOWN: usize = 500;
/// The name under which others are counted. No election can have it.
const OTHERS: &str = "(others)";
/// The reason of an end that nobody has told.
const UNTOLD: &str = "unknown";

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

/// How things stand at one moment.
#[derive(Debug, Default)]
pub(crate) struct Scene {
    /// This port shows the numbers of a node, too.
    pub(crate) shows_node: bool,
    /// What keeps the elections has answered.
    pub(crate) is_answered: bool,
    /// What the node says; none when it does not answer.
    pub(crate) cluster: Option<ClusterView>,
    pub(crate) voters: usize,
    pub(crate) may_fail: Option<i64>,
    /// Elections that have numbers of their own.
    pub(crate) elections: Vec<ElectionLine>,
    /// Somebody contends for others as well.
    pub(crate) leaves_out: bool,
    /// Elections that were asked for, and that nobody ever contended for.
    pub(crate) absent: Vec<ElectionName>,
    /// How many are led, vacant and unknown, of all.
    pub(crate) views: [usize; 3],
    /// Who contends in this process.
    pub(crate) contends: Vec<(ElectionName, String)>,
    /// What the candidates of this process lead.
    pub(crate) held: Vec<OwnTenure>,
    /// How long renewals of their leases took.
    pub(crate) renewals: Times,
    /// Jobs that have metrics of their own.
    pub(crate) jobs: Vec<JobEntry>,
    /// Whether there are more jobs.
    pub(crate) leaves_out_jobs: bool,
    /// The service that this process runs.
    pub(crate) own_service: Option<(ElectionName, ServiceStatus)>,
    pub(crate) now: WallTime,
}

/// From the end of a tenure to the next one: from a millisecond to a bit more than half a minute.
#[derive(Debug, Clone)]
struct Gaps(Family<Labels, Histogram, fn() -> Histogram>);

impl Default for Gaps {
    fn default() -> Self {
        Self(Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.001, 2.0, 16))))
    }
}

/// Numbers that are shown together.
#[derive(Debug, Default)]
struct Sheet {
    registry: Registry,
    /// What each name means.
    meanings: Vec<(String, String)>,
}

impl Sheet {
    fn add(&mut self, name: &'static str, help: &str, metric: impl Metric) {
        // The library adds this to the names of what only goes up.
        let end = if matches!(metric.metric_type(), MetricType::Counter) { "_total" } else { "" };
        self.meanings.push((format!("{name}{end}"), help.to_owned()));
        self.registry.register(name, help, metric);
    }
}

/// Everything that is counted, and the names of it all.
#[derive(Debug, Default)]
pub(crate) struct Numbers {
    sheet: Sheet,
    node: OfNode,
    /// What a process shows that is no node.
    elsewhere: Sheet,
    renewals: SharedHistogram,
    process: OfProcess,
    answered: Gauge,
    /// Elections that are counted under their own names.
    named: Mutex<BTreeSet<String>>,
    /// One answer at a time: what stands is set for each.
    turn: Mutex<()>,
    is_leader: Family<Labels, Gauge>,
    master: Family<Labels, Gauge>,
    remaining: Family<Labels, FloatGauge>,
    ttl: Family<Labels, FloatGauge>,
    has_leader: Family<Labels, Gauge>,
    token: Family<Labels, Gauge>,
    candidates: Family<Labels, Gauge>,
    paused: Family<Labels, Gauge>,
    elections: Family<Labels, Gauge>,
    left_out: Gauge,
    changes: Family<Labels, Counter>,
    leaderless: Family<Labels, Counter<f64, AtomicU64>>,
    failover: Gaps,
    work: WorkMetrics,
}

/// The library writes values as they are; the format wants these three escaped.
fn label(name: &'static str, value: &str) -> (&'static str, String) {
    (name, value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

#[allow(clippy::cast_possible_wrap)] // tokens and indices count changes
fn whole(number: u64) -> i64 {
    number as i64
}

impl Numbers {
    pub(crate) fn new() -> Self {
        let mut new = Self::default();
        new.register();
        new
    }

    fn register(&mut self) {
        let sheet = &mut self.sheet;
        let help = "Whether a candidate of this process leads";
        sheet.add("tenure_is_leader", help, self.is_leader.clone());
        let help = "Whether this process leads, under the name that client-go has for it";
        sheet.add("leader_election_master_status", help, self.master.clone());
        let help =
            "How long the lease of a leader in this process lasts if it is never renewed again";
        sheet.add("tenure_lease_remaining_seconds", help, self.remaining.clone());
        let help = "Length of the lease of a leader in this process";
        sheet.add("tenure_lease_ttl_seconds", help, self.ttl.clone());

        let help = "Whether an election has a leader, as this node knows it";
        sheet.add("tenure_election_has_leader", help, self.has_leader.clone());
        let help = "Fencing token of the present leader";
        sheet.add("tenure_election_token", help, self.token.clone());
        let help = "How many contend, the leader included";
        sheet.add("tenure_election_candidates", help, self.candidates.clone());
        let help = "Whether an operator paused the election, so that it elects no new leader";
        sheet.add("tenure_election_paused", help, self.paused.clone());
        let help = "Elections by what is known of them: led, vacant, unknown";
        sheet.add("tenure_elections", help, self.elections.clone());
        let help =
            "Whether candidates contend for elections that have no metrics of their own here";
        sheet.add("tenure_elections_left_out", help, self.left_out.clone());
        let help = "Tenures that ended, by reason";
        sheet.add("tenure_leader_changes", help, self.changes.clone());
        let help = "Time without a leader, counted when the next one is elected";
        sheet.add("tenure_leaderless_seconds", help, self.leaderless.clone());
        let help =
            "From a leader's last sign of life until a waiting candidate took over, by reason";
        sheet.add("tenure_failover_seconds", help, self.failover.0.clone());

        self.work.register(sheet);

        let help = "Whether the quorum, or the other store, answers";
        sheet.add("tenure_store_up", help, self.answered.clone());
        let build: Family<Labels, Gauge> = Family::default();
        let version = label("version", env!("CARGO_PKG_VERSION"));
        build.get_or_create_owned(&vec![version]).set(1);
        sheet.add("tenure_build_info", "Version of this program", build);
        self.node.register();
        self.elsewhere.add(RENEWALS.0, RENEWALS.1, self.renewals.clone());
        self.process.register();
    }

    /// Counts what happened to one election. A candidate that is ready follows in the very step that ends
    /// a tenure: a later grant had to wait for a candidate, and is no failover.
    pub(crate) fn count(&self, events: &[Event]) {
        let mut ended = None;
        for event in events {
            self.happened(&event.kind);
            match &event.kind {
                EventKind::Ended { .. } => ended = Some(event.at),
                EventKind::Elected { gap: Some(gap), reason, .. } if ended == Some(event.at) => {
                    let labels = vec![label("reason", reason.map_or(UNTOLD, EndReason::as_str))];
                    self.failover.0.get_or_create_owned(&labels).observe(gap.as_secs_f64());
                }
                _ => {}
            }
        }
    }

    fn happened(&self, event: &EventKind) {
        match event {
            EventKind::Ended { election, reason, .. } => {
                let name = self.counted(election, true);
                let labels = vec![label("election", name), label("reason", reason.as_str())];
                self.changes.get_or_create_owned(&labels).inc();
            }
            EventKind::Elected { election, gap: Some(gap), .. } => {
                let name = self.counted(election, true);
                let leaderless =
                    self.leaderless.get_or_create_owned(&vec![label("election", name)]);
                leaderless.inc_by(gap.as_secs_f64());
            }
            _ => {}
        }
    }

    /// Counts another leader at a store that does not say how the former tenure ended.
    pub(crate) fn followed(&self, election: &ElectionName) {
        let name = self.counted(election, false);
        let labels = vec![label("election", name), label("reason", UNTOLD)];
        self.changes.get_or_create_owned(&labels).inc();
    }

    /// Under which name an election is counted: there is an end to how many have their own.
    fn counted<'a>(&self, election: &'a ElectionName, says_why: bool) -> &'a str {
        let mut named = self.named.lock().unwrap_or_else(PoisonError::into_inner);
        let known = named.contains(election.as_str());
        if !known && named.len() >= SHOWN {
            return OTHERS;
        }
        if !known {
            named.insert(election.as_str().to_owned());
            self.begin(election.as_str(), says_why);
        }
        election.as_str()
    }

    /// Elections that nobody is expected to lead any more are counted under their own names no longer, when
    /// others could have none otherwise.
    fn make_room(&self, shown: &[ElectionLine]) {
        let mut named = self.named.lock().unwrap_or_else(PoisonError::into_inner);
        if named.len() < SHOWN {
            return;
        }
        let shown: BTreeSet<&str> = shown.iter().map(|line| line.election.as_str()).collect();
        named.retain(|name| {
            let stays = shown.contains(name.as_str());
            if !stays {
                let election = label("election", name);
                self.leaderless.remove(&vec![election.clone()]);
                for reason in REASONS.map(EndReason::as_str).into_iter().chain([UNTOLD]) {
                    self.changes.remove(&vec![election.clone(), label("reason", reason)]);
                }
            }
            stays
        });
    }

    /// Counters begin with 0: the first change is a change. What a store never tells has none.
    fn begin(&self, election: &str, says_why: bool) {
        let change = |reason| {
            let labels = vec![label("election", election), label("reason", reason)];
            drop(self.changes.get_or_create(&labels));
        };
        if says_why {
            drop(self.leaderless.get_or_create(&vec![label("election", election)]));
            for reason in REASONS {
                change(reason.as_str());
                drop(self.failover.0.get_or_create(&vec![label("reason", reason.as_str())]));
            }
        } else {
            change(UNTOLD);
        }
    }

    /// Everything, as text.
    pub(crate) fn text(&self, scene: &Scene) -> String {
        let _turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        self.set_own(scene);
        self.set_elections(scene);
        self.work.set(scene);
        self.process.set();
        let mut text = String::new();
        // Writing to a string does not fail.
        let _ = encode_registry(&mut text, &self.sheet.registry);
        if scene.shows_node {
            self.node.set(scene);
            let _ = encode_registry(&mut text, &self.node.sheet.registry);
        } else {
            self.renewals.set(&scene.renewals);
            let _ = encode_registry(&mut text, &self.elsewhere.registry);
        }
        let _ = encode_registry(&mut text, &self.process.sheet.registry);
        let _ = encode_eof(&mut text);
        text
    }

    fn set_own(&self, scene: &Scene) {
        self.is_leader.clear();
        self.master.clear();
        self.remaining.clear();
        self.ttl.clear();
        for (election, candidate) in &scene.contends {
            let labels =
                || vec![label("election", election.as_str()), label("candidate", candidate)];
            let held = scene
                .held
                .iter()
                .find(|held| held.election == *election && held.candidate == *candidate);
            self.is_leader.get_or_create_owned(&labels()).set(i64::from(held.is_some()));
            let master = self.master.get_or_create_owned(&vec![label("name", election.as_str())]);
            master.set(master.get() | i64::from(held.is_some()));
            if let Some(held) = held {
                self.remaining.get_or_create_owned(&labels()).set(held.remaining.as_secs_f64());
                self.ttl.get_or_create_owned(&labels()).set(held.ttl.as_secs_f64());
            }
        }
    }

    fn set_elections(&self, scene: &Scene) {
        for family in [&self.has_leader, &self.token, &self.candidates, &self.paused] {
            family.clear();
        }
        self.left_out.set(i64::from(scene.leaves_out));
        self.make_room(&scene.elections);
        for line in &scene.elections {
            let set = |family: &Family<Labels, Gauge>, value| {
                let labels = vec![label("election", line.election.as_str())];
                family.get_or_create_owned(&labels).set(value);
            };
            self.counted(&line.election, line.candidates != NOT_TOLD);
            // Not every store says who waits.
            if line.candidates != NOT_TOLD {
                set(&self.candidates, i64::from(line.candidates));
                set(&self.paused, i64::from(line.paused));
            }
            // A node that does not know says nothing: its silence is no vacancy.
            match &line.sighting.view {
                View::Led(leader) => {
                    set(&self.has_leader, 1);
                    set(&self.token, whole(leader.token.get()));
                }
                View::Vacant if !is_between_runs(line, scene) => set(&self.has_leader, 0),
                View::Vacant | View::Unknown => {}
            }
        }
        // An alert is to come for these, too.
        for election in &scene.absent {
            let labels = vec![label("election", election.as_str())];
            self.has_leader.get_or_create_owned(&labels).set(0);
        }
        self.answered.set(i64::from(scene.is_answered));
        for (view, count) in ["led", "vacant", "unknown"].into_iter().zip(scene.views) {
            let count = i64::try_from(count).unwrap_or(i64::MAX);
            self.elections.get_or_create_owned(&vec![label("view", view)]).set(count);
        }
    }
}

/// Whether a vacant election is a job or a lock that nobody waits for.
fn is_between_runs(line: &ElectionLine, scene: &Scene) -> bool {
    let is_intermittent = WorkView::of(line, scene.now).is_some_and(WorkView::is_intermittent)
        || scene.jobs.iter().any(|(name, _)| *name == line.election);
    is_intermittent && matches!(line.candidates, 0 | NOT_TOLD)
}

/// All names, as Prometheus has them, and what they mean.
#[must_use]
pub fn meanings() -> Vec<(String, String)> {
    let (Numbers { sheet, node, process, .. }, etcd) = (Numbers::new(), AsEtcd::new());
    [sheet, node.sheet, process.sheet, etcd.sheet].map(|sheet| sheet.meanings).concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tenure_core::{CandidateId, Revision, Sighting, Token};

    fn line(name: &str) -> ElectionLine {
        let (view, revision) = (View::Vacant, Revision::new(1));
        let sighting = Sighting { view, revision, age: Duration::ZERO, reason: None };
        let election = ElectionName::new(name).unwrap();
        ElectionLine { election, sighting, candidates: 0, paused: false, left: None, work: None }
    }

    fn ended(name: &str) -> EventKind {
        let election = ElectionName::new(name).unwrap();
        let (candidate, token) = (CandidateId::new("a").unwrap(), Token::new(1));
        EventKind::Ended { election, candidate, token, reason: EndReason::Died }
    }

    #[test]
    fn what_did_not_happen_yet_is_0() {
        let numbers = Numbers::new();
        let contends = vec![(ElectionName::new("e").unwrap(), String::from("a"))];
        let elections = vec![line("e")];
        let scene = Scene { shows_node: true, elections, contends, ..Scene::default() };
        let text = numbers.text(&scene);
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
        numbers.happened(&ended("e"));
        let expected = r#"tenure_leader_changes_total{election="e",reason="died"} 1"#;
        assert!(numbers.text(&scene).contains(expected));
        // A process that only asks a node does not speak for it, and has renewals of its own.
        let mut renewals = Times::default();
        renewals.add(Duration::from_millis(3));
        let text = numbers.text(&Scene { shows_node: false, renewals, ..scene });
        assert!(text.contains("tenure_renewal_seconds_count 1"), "{text}");
        assert!(!text.contains("tenure_node_up") && text.contains("tenure_store_up 0"), "{text}");
        assert!(text.contains("process_resident_memory_bytes ") && text.ends_with("# EOF\n"));
    }

    #[test]
    fn what_nobody_tells_is_not_counted_as_0() {
        let numbers = Numbers::new();
        let leased = ElectionLine { candidates: NOT_TOLD, ..line("leased") };
        let absent = vec![ElectionName::new("absent").unwrap()];
        let scene = Scene { elections: vec![leased], absent, ..Scene::default() };
        let changes = r#"tenure_leader_changes_total{election="leased",reason="unknown"}"#;
        assert!(numbers.text(&scene).contains(&format!("{changes} 0")));
        numbers.followed(&ElectionName::new("leased").unwrap());
        let text = numbers.text(&scene);
        assert!(text.contains(&format!("{changes} 1")), "{text}");
        assert!(text.contains(r#"tenure_election_has_leader{election="absent"} 0"#), "{text}");
        for missing in ["seconds_total{", r#"reason="died""#, r#"_total{election="absent""#] {
            assert!(!text.contains(missing), "{missing} is in\n{text}");
        }
    }

    #[test]
    fn there_is_an_end_to_what_has_numbers_of_its_own() {
        let numbers = Numbers::new();
        for number in 0..2 * SHOWN {
            numbers.happened(&ended(&format!("e{number}")));
        }
        let text = numbers.text(&Scene::default());
        let others = format!(r#"{{election="(others)",reason="died"}} {SHOWN}"#);
        assert!(text.contains(&others), "{others}");
        assert!(text.lines().count() < 8 * SHOWN);
    }

    #[test]
    fn elections_that_are_over_take_no_numbers_from_others() {
        let numbers = Numbers::new();
        for number in 0..2 * SHOWN {
            numbers.happened(&ended(&format!("job-{number}")));
        }
        let scene = Scene { elections: vec![line("web")], ..Scene::default() };
        numbers.text(&scene);
        numbers.happened(&ended("web"));
        let text = numbers.text(&scene);
        assert!(text.contains(r#"_total{election="web",reason="died"} 1"#), "{text}");
        assert!(!text.contains(r#"election="job-"#), "{text}");
    }

    #[test]
    fn a_label_stays_one() {
        assert_eq!(label("x", "a\"b\\c\nd").1, r#"a\"b\\c\nd"#);
    }
}
