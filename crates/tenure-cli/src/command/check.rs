//! `tenure check`: a Nagios-style plugin that prints one line and returns a status code.

mod all;
mod partitions;

use std::{io::Write, time::Duration};

use clap::Args;
use serde_json::json;
use tenure::Sighting;
use tenure_command::{
    args,
    cluster_client::{ClusterClient, RaftRole, client_failure},
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::epilogue_with_codes,
    output::{human, json, plain::escape_invisible, time},
    store,
    targets::{self, Target},
};
use tenure_core::{
    ElectionName, View, WallTime,
    work::{Job, ServiceState, ServiceStatus},
};
use tenure_quorum::{
    client::LeaderConnector,
    clock,
    wire::{ClusterView, ElectionDetail, ElectionSummary},
};
use tenure_serve::work::{WorkView, job_of, summary_run};

use crate::work::{Records, WorkSummary};

/// The standard plugin exit codes of Nagios, Icinga, Sensu and others.
const EXITS: [(&str, &str); 4] = [
    ("0", "ok"),
    ("1", "warning: it works, but may not survive another failure"),
    ("2", "critical: no leader, no quorum, a crash loop, or a failed or overdue job"),
    ("3", "unknown: no response, or invalid command line"),
];

/// Check elections or the quorum, as a Nagios plugin
///
/// Prints one line, with performance data after a `|`, and exits with a Nagios code. Without an
/// election it checks only the quorum, and with --all every service and job, too. A job is OK after a success and during a run, and a lock also
/// while it is free. A paused job may be overdue. A paused service is a warning while its
/// instances wait without a leader. A partitioned service gets the state of its worst partition.
#[derive(Debug, Args)]
#[command(after_help = epilogue_with_codes(
    &[
        ("tenure check billing", "OK: billing is led by b, token 42, for 3m 12s"),
        ("tenure check billing mailer --standbys 1", "warn if there is no standby"),
        ("tenure check billing --changes 3 --within 15m", "warn when leaders change too often"),
        ("tenure check --all", "every service and job, and the quorum"),
        ("tenure check --prefix shop/", "those of one application"),
        ("tenure check", "only the quorum"),
    ],
    &EXITS,
))]
pub(crate) struct CheckArgs {
    /// Elections to check [default: check the quorum]
    elections: Vec<ElectionName>,
    /// Check every service and job that the store knows, and the quorum
    #[arg(long, conflicts_with = "elections")]
    all: bool,
    /// Like --all, for the names that start with this
    #[arg(long, value_name = "TEXT", conflicts_with = "elections")]
    prefix: Option<String>,
    /// Warn when fewer candidates than this wait to succeed the leader
    #[arg(long, value_name = "N", requires = "elections")]
    standbys: Option<u32>,
    /// Warn when more tenures than this ended within --within. Must be below 32: the cluster keeps
    /// no more
    #[arg(long, value_name = "N", requires = "elections",
          value_parser = clap::value_parser!(u32).range(..32))]
    changes: Option<u32>,
    /// How far back --changes looks
    #[arg(long, value_name = "DUR", default_value = "15m", value_parser = args::positive_duration)]
    within: Duration,
}

/// The status of a check, in order of increasing severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CheckState {
    Ok,
    Warning,
    Unknown,
    Critical,
}

impl CheckState {
    fn label(self) -> &'static str {
        match self {
            Self::Ok => "OK",
            Self::Warning => "WARNING",
            Self::Unknown => "UNKNOWN",
            Self::Critical => "CRITICAL",
        }
    }

    /// The plugin exit code.
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Warning => 1,
            Self::Critical => 2,
            Self::Unknown => 3,
        }
    }
}

/// The result of checking one election or the quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
struct CheckResult {
    state: CheckState,
    text: String,
    /// Performance data, as name and value.
    perf_data: Vec<(String, u64)>,
}

/// The inputs for checking an election.
#[derive(Debug)]
struct ElectionInfo<'a> {
    election: &'a ElectionName,
    observed: &'a Sighting,
    /// Present only for a Tenure cluster: external stores do not provide it.
    summary: Option<&'a ElectionSummary>,
    /// The same, and only for an election that was read by its name.
    detail: Option<&'a ElectionDetail>,
    work: Option<WorkView<'a>>,
    /// A job is still checked after a service has used its name.
    job: Option<&'a Job>,
}

impl<'a> ElectionInfo<'a> {
    fn in_cluster(detail: &'a ElectionDetail, now: WallTime) -> Self {
        Self { detail: Some(detail), ..Self::in_list(&detail.line, now) }
    }

    fn in_list(summary: &'a ElectionSummary, now: WallTime) -> Self {
        let (work, job) = (WorkView::of(summary, now), job_of(summary));
        let ElectionSummary { election, sighting: observed, .. } = summary;
        Self { election, observed, summary: Some(summary), detail: None, work, job }
    }

    fn in_store(
        election: &'a ElectionName,
        observed: &'a Sighting,
        records: &'a Records,
        now: WallTime,
    ) -> Self {
        let (work, job) = (records.view(&observed.view, now), records.readable_job());
        Self { election, observed, summary: None, detail: None, work, job }
    }
}

/// Runs the command. Always returns a Nagios exit code.
pub(crate) async fn run(args: CheckArgs, global: &GlobalArgs) -> CliResult<u8> {
    let mut findings = Vec::new();
    if let Some(prefix) = args.prefix.as_deref().or(args.all.then_some("")) {
        findings = all::check(prefix, &args, global).await;
    } else if args.elections.is_empty() {
        let finding = check_quorum(global).await.map(|finding| CheckResult {
            text: format!("{}; services and jobs were not checked (see --all)", finding.text),
            ..finding
        });
        findings.push(finding.unwrap_or_else(|failure| failure_to_result(&failure)));
    }
    for election in &args.elections {
        let finding = check_election(election, &args, global).await;
        findings.push(finding.unwrap_or_else(|failure| {
            let finding = failure_to_result(&failure);
            let mut text = format!("{election}: {}", finding.text);
            if failure.exit == Exit::NotFound {
                text += &format!("; slots are checked by number, as in {election}/0");
            }
            CheckResult { text, ..finding }
        }));
    }
    let worst = findings.iter().map(|finding| finding.state).max().unwrap_or(CheckState::Unknown);
    let output = global.output();
    let line = if output.json { to_json(worst, &findings) } else { format_line(worst, &findings) };
    // Ignore a closed stdout: the exit code still carries the result.
    let _ = output.data(&line);
    Ok(worst.code())
}

/// Reports a usage error as UNKNOWN and returns the exit code.
pub(crate) fn report_usage_error(reason: &str) -> u8 {
    // Ignore a closed stdout.
    let _ = writeln!(std::io::stdout().lock(), "{}: {reason}", CheckState::Unknown.label());
    CheckState::Unknown.code()
}

fn failure_to_result(failure: &Failure) -> CheckResult {
    let text = format!("{}: {}", failure.message, failure.reason.trim_start_matches("no quorum: "));
    let text = text.replace('\n', "; ");
    // An election that does not exist has no leader, which is critical.
    let state =
        if failure.exit == Exit::NotFound { CheckState::Critical } else { CheckState::Unknown };
    CheckResult { state, text, perf_data: Vec::new() }
}

fn format_line(worst: CheckState, findings: &[CheckResult]) -> String {
    // Most severe first: many monitoring tools truncate the line.
    let mut sorted: Vec<_> = findings.iter().collect();
    sorted.sort_by_key(|finding| std::cmp::Reverse(finding.state));
    let texts: Vec<_> = sorted.iter().map(|finding| finding.text.replace('|', "/")).collect();
    let perf_data = findings.iter().flat_map(|finding| &finding.perf_data);
    let perf_data: Vec<_> = perf_data.map(|(name, value)| format!("'{name}'={value}")).collect();
    let bar = if perf_data.is_empty() { "" } else { " | " };
    let text = escape_invisible(&texts.join("; "));
    format!("{}: {text}{bar}{}", worst.label(), perf_data.join(" "))
}

fn to_json(worst: CheckState, findings: &[CheckResult]) -> String {
    let objects: Vec<_> = findings
        .iter()
        .map(|finding| {
            let perf_data: serde_json::Map<_, _> = finding
                .perf_data
                .iter()
                .map(|(name, value)| (name.clone(), (*value).into()))
                .collect();
            json!({ "state": finding.state.label(), "text": finding.text, "figures": perf_data })
        })
        .collect();
    json::text(&json!({ "state": worst.label(), "code": worst.code(), "findings": objects }))
}

async fn check_election(
    election: &ElectionName,
    args: &CheckArgs,
    global: &GlobalArgs,
) -> CliResult<CheckResult> {
    let now = clock::wall_time();
    let cluster = match super::status::resolve(election, global).await? {
        Target::Store(url) => {
            let sighting = store::read_election(&url, election, None, global).await?;
            let records = Records::read(&url, election, global).await?.unwrap_or_default();
            if sighting.view == View::Vacant
                && records.readable_job().is_none()
                && let Some(finding) = partitions::in_store(&url, election, args, global).await?
            {
                return Ok(finding);
            }
            let info = ElectionInfo::in_store(election, &sighting, &records, now);
            let mut finding = evaluate(&info, args, now);
            // The user may lack the right to read records, so this alone changes no state.
            if let Some(Err(error)) = records.job {
                finding.text = format!("{}; {}", finding.text, error.replace('\n', "; "));
            }
            return Ok(finding);
        }
        Target::Cluster(cluster) => cluster,
    };
    let client = ClusterClient::connect(&cluster, global.request_timeout()).await?;
    client.confirm_with_quorum().await?;
    let detail = client.detail(election).await;
    let is_unused = match &detail {
        Ok(detail) => super::forget::is_unused(&detail.line) && job_of(&detail.line).is_none(),
        Err(failure) => failure.exit == Exit::NotFound,
    };
    if is_unused && let Some(finding) = partitions::in_cluster(&client, election, args).await? {
        return Ok(finding);
    }
    Ok(evaluate(&ElectionInfo::in_cluster(&detail?, now), args, now))
}

fn evaluate(info: &ElectionInfo<'_>, args: &CheckArgs, now: WallTime) -> CheckResult {
    let mut finding = evaluate_leadership(info, args, now);
    let election = info.election;
    let is_paused = info.summary.is_some_and(|summary| summary.paused);
    let is_between_runs = info.observed.view == View::Vacant
        && !is_paused
        && info.summary.is_none_or(|summary| summary.candidates == 0);
    match info.work {
        Some(WorkView::Lock) if is_between_runs => {
            finding.state = CheckState::Ok;
            finding.text = format!("lock {election} is free");
        }
        Some(WorkView::Job(_)) if is_between_runs => finding.state = CheckState::Ok,
        Some(work @ WorkView::Service(status, failures)) => {
            let summary = WorkSummary::new(work, now);
            finding.state = finding.state.max(evaluate_service(status, now));
            if failures.is_failing(now) {
                finding.state = finding.state.max(CheckState::Warning);
            }
            if status.state != ServiceState::Running || summary.is_problem {
                finding.text = format!("{}, {}", finding.text, summary.text);
            }
            finding.perf_data.push((format!("{election} restarts"), status.restarts.into()));
        }
        _ => {}
    }
    let current_job = info.work.and_then(WorkView::job);
    if let Some(job) = current_job.or(info.job) {
        let summary = WorkSummary::new(WorkView::Job(job), now).text;
        let host = summary_run(job).map(|run| format!(", on {}", run.host)).unwrap_or_default();
        let text = format!("job {election}: {summary}{host}");
        let is_only_job = current_job.is_some() && finding.state == CheckState::Ok && !is_paused;
        finding.text = if is_only_job { text } else { format!("{}; {text}", finding.text) };
        if job.needs_attention(is_paused, now) {
            finding.state = CheckState::Critical;
        }
        let age = job.last_success().and_then(|run| run.ended).map(|ended| now.since(ended));
        let name = format!("{election} seconds since success");
        finding.perf_data.extend(age.map(|age| (name, age.as_secs())));
    }
    finding
}

/// Rates a service. A command that is running again after a single crash is only a warning.
fn evaluate_service(status: &ServiceStatus, now: WallTime) -> CheckState {
    if !status.is_restarting(now) {
        CheckState::Ok
    } else if status.state == ServiceState::Running && status.failures == 1 {
        CheckState::Warning
    } else {
        CheckState::Critical
    }
}

fn evaluate_leadership(info: &ElectionInfo<'_>, args: &CheckArgs, now: WallTime) -> CheckResult {
    let ElectionInfo { election, observed: sighting, summary, detail, .. } = info;
    let paused = summary.is_some_and(|summary| summary.paused);
    let standby_count = detail.map(|current| {
        current.waiting.iter().filter(|candidate| candidate.eligible).count() as u64
    });
    let ended_count = detail.map(|detail| {
        let recent = detail.history.iter().filter(|past| now.since(past.ended) < args.within);
        recent.count() as u64
    });
    let metric = |name: &str, value: u64| (format!("{election} {name}"), value);
    let leader_count = u64::from(sighting.view.leader().is_some());
    let mut perf_data = vec![metric("leaders", leader_count)];
    perf_data.extend(sighting.view.leader().map(|leader| metric("token", leader.token.get())));
    perf_data.extend(standby_count.map(|waiting| metric("standbys", waiting)));
    perf_data.extend(ended_count.map(|ended| metric("changes", ended)));
    // Starts of a job are meant to wait during a pause.
    let is_awaited = summary.is_some_and(|summary| summary.candidates > 0)
        && !info.work.is_some_and(WorkView::is_intermittent);
    let (state, text) = match &sighting.view {
        View::Unknown => {
            let reason = sighting.reason.as_deref().unwrap_or("no response from a quorum");
            (CheckState::Unknown, format!("leader of {election} is unknown: {reason}"))
        }
        View::Vacant if paused && is_awaited => {
            let advice = format!("run tenure resume {election}");
            (CheckState::Warning, format!("{election} is paused and has lost its leader: {advice}"))
        }
        View::Vacant if paused => {
            (CheckState::Ok, format!("{election} has no leader, and is paused"))
        }
        View::Vacant => (CheckState::Critical, format!("{election} has no leader")),
        View::Led(leader) => {
            let mut text = format!(
                "{election} is led by {}, token {}, for {}",
                human::leader_name(leader),
                leader.token,
                time::span(now.since(leader.since))
            );
            let too_few = |limit: u32| standby_count.filter(|waiting| *waiting < u64::from(limit));
            let too_many = |limit: u32| ended_count.filter(|ended| *ended > u64::from(limit));
            let mut warnings = Vec::new();
            warnings.extend(paused.then(|| String::from("it is paused")));
            warnings.extend(args.standbys.and_then(too_few).map(|waiting| match waiting {
                0 => String::from("no standby"),
                _ => format!("too few standbys: {waiting}"),
            }));
            warnings.extend(
                args.changes.and_then(too_many).map(|ended| {
                    format!("{ended} leader changes within {}", time::span(args.within))
                }),
            );
            for warning in &warnings {
                text.push_str(", ");
                text.push_str(warning);
            }
            if detail.is_none() && args.standbys.or(args.changes).is_some() {
                text.push_str(" (--standbys and --changes have no effect on this store)");
            }
            (if warnings.is_empty() { CheckState::Ok } else { CheckState::Warning }, text)
        }
    };
    CheckResult { state, text, perf_data }
}

/// Fetches the cluster view from a node that is in contact with all voters. The second value says
/// whether a quorum confirmed that the view is current.
pub(crate) async fn fetch_voter_view(
    global: &GlobalArgs,
) -> CliResult<(ClusterView, CliResult<()>)> {
    if targets::store_url(global).is_some() {
        return Err(Failure::usage(
            "this store has no quorum of Tenure nodes to check",
            "name an election or a job, or add --all",
            "tenure check ELECTION, or tenure doctor --url URL",
        ));
    }
    let cluster = targets::cluster(global)?;
    let client = ClusterClient::connect(&cluster, global.request_timeout()).await?;
    // This moves the client from a partitioned node to one with a quorum, if there is one.
    let confirmed = client.confirm_with_quorum().await;
    let mut view = client.cluster().await?;
    if view.status.role == RaftRole::Learner && view.status.leader.is_some() {
        let leader =
            LeaderConnector::new(cluster.certificates).leader_client(client.client()).await;
        let leader = leader.ok_or_else(|| quorum_leader_unreachable(&view))?;
        view = leader.cluster().await.map_err(|error| client_failure(&error))?;
    }
    Ok((view, confirmed))
}

async fn check_quorum(global: &GlobalArgs) -> CliResult<CheckResult> {
    let (view, confirmed) = fetch_voter_view(global).await?;
    let finding = evaluate_quorum(&view);
    match confirmed {
        // A node that waits for its disk confirms nothing, but it still hears the others.
        Err(_) if view.health().slow_disks.contains(&view.node.as_str()) => Ok(finding),
        Err(failure) if finding.state != CheckState::Critical => Err(failure),
        _ => Ok(finding),
    }
}

/// The error when only a learner responds: learners are in contact with the quorum leader only.
fn quorum_leader_unreachable(view: &ClusterView) -> Failure {
    Failure::new(
        Exit::Unavailable,
        "the quorum leader did not respond",
        format!("{} is not a voter and cannot reach the voters", view.node),
        "give the addresses of voters with --url",
    )
}

fn evaluate_quorum(view: &ClusterView) -> CheckResult {
    let health = view.health();
    let tolerance = health.failure_tolerance();
    let spare_voters = u64::try_from(tolerance).unwrap_or(0);
    let (voters, reachable) = (health.voters.len(), health.heard());
    let mut perf_data = vec![(String::from("voters"), voters as u64)];
    perf_data.push((String::from("heard"), reachable as u64));
    perf_data.push((String::from("may fail"), spare_voters));
    let mut voter_counts = format!("{reachable} of {voters} voters are reachable");
    if !health.unreachable.is_empty() {
        voter_counts += &format!(" (unreachable: {})", health.unreachable.join(", "));
    }
    for fault in health.faults() {
        voter_counts += &format!(", {fault}");
    }
    let (state, text) = if view.status.leader.is_none() || reachable <= voters / 2 {
        (CheckState::Critical, format!("no quorum: {voter_counts}"))
    } else if tolerance < 0 {
        (CheckState::Critical, format!("the quorum cannot commit in time: {voter_counts}"))
    } else if spare_voters == 0 && voters > 1 {
        (CheckState::Warning, format!("one failure from losing the quorum: {voter_counts}"))
    } else if view.certificate.is_some_and(|certificate| certificate.ends_soon) {
        (
            CheckState::Warning,
            format!("the certificate of {} expires soon; {voter_counts}", view.node),
        )
    } else if let Some((client, _)) = view.ending_clients.first() {
        (
            CheckState::Warning,
            format!("the certificate of client {client} expires soon; {voter_counts}"),
        )
    } else {
        (CheckState::Ok, format!("{voter_counts}, failure tolerance {spare_voters}"))
    };
    CheckResult { state, text, perf_data }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{CandidateId, Leader, Revision, Token, Value, timing::Ttl};

    fn args(standbys: Option<u32>) -> CheckArgs {
        let within = Duration::from_secs(900);
        CheckArgs {
            elections: Vec::new(),
            all: false,
            prefix: None,
            standbys,
            changes: None,
            within,
        }
    }

    fn evaluate_view(
        view: View,
        detail: Option<&ElectionDetail>,
        standbys: Option<u32>,
    ) -> CheckResult {
        let sighting =
            Sighting { view, revision: Revision::new(7), age: Duration::ZERO, reason: None };
        let election = ElectionName::new("billing").unwrap();
        let info = ElectionInfo {
            election: &election,
            observed: &sighting,
            summary: detail.map(|detail| &detail.line),
            detail,
            work: None,
            job: None,
        };
        evaluate(&info, &args(standbys), WallTime::from_micros(192_000_000))
    }

    fn led_view() -> View {
        View::Led(Leader {
            id: CandidateId::new("b").unwrap(),
            value: Value::default(),
            token: Token::new(42),
            ttl: Ttl::new(Duration::from_secs(5)).unwrap(),
            since: WallTime::from_micros(0),
        })
    }

    #[test]
    fn output_follows_the_nagios_plugin_format() {
        let unchecked = evaluate_view(led_view(), None, Some(1));
        assert_eq!(unchecked.state, CheckState::Ok);
        assert!(unchecked.text.contains("--standbys and --changes have no effect"));
        let good = evaluate_view(led_view(), None, None);
        let vacant = evaluate_view(View::Vacant, None, None);
        assert_eq!(
            format_line(CheckState::Critical, &[good, vacant]),
            "CRITICAL: billing has no leader; billing is led by b, token 42, for 3m 12s | 'billing \
             leaders'=1 'billing token'=42 'billing leaders'=0"
        );
        assert_eq!(evaluate_view(View::Unknown, None, None).state, CheckState::Unknown);
    }

    #[test]
    fn states_have_nagios_codes_and_sort_by_severity() {
        let all = [CheckState::Ok, CheckState::Warning, CheckState::Critical, CheckState::Unknown];
        assert_eq!(all.map(CheckState::code), [0, 1, 2, 3]);
        assert!(
            CheckState::Critical > CheckState::Unknown && CheckState::Unknown > CheckState::Warning
        );
    }
}
