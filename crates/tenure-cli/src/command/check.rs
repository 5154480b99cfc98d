//! `tenure check`: one line and a code, for monitoring that calls commands.

use std::{io::Write, time::Duration};

use clap::Args;
use serde_json::json;
use tenure::Sighting;
use tenure_command::{
    args,
    ask::{Asker, RaftRole, unanswered},
    error::{Exit, Failure, Outcome},
    global::Global,
    help::epilogue_of,
    output::{human, json, time},
    place::{self, Place},
    store,
};
use tenure_core::{
    ElectionName, View, WallTime,
    ledger::Role,
    work::{ServiceState, ServiceStatus},
};
use tenure_quorum::{
    client::ToLeader,
    clock,
    wire::{ClusterView, ElectionDetail},
};
use tenure_serve::work::WorkView;

use crate::work::{self, Summary};

/// Codes as the plugins of Nagios, Icinga, Sensu and others have them.
const EXITS: [(&str, &str); 4] = [
    ("0", "ok"),
    ("1", "warning: it works, but one more failure may be too much"),
    ("2", "critical: no leader, no quorum, a crash loop, or a failed or overdue job"),
    ("3", "not known: no answer, or the command line makes no sense"),
];

/// Check elections or the quorum, as a Nagios plugin
///
/// Prints one line, with figures after a bar, and exits with a Nagios code. Without an election it
/// checks the quorum. A job is OK after a success and during a run, and a lock also while it is free.
#[derive(Debug, Args)]
#[command(after_help = epilogue_of(
    &[
        ("tenure check billing", "OK: billing is led by b, token 42, for 3m 12s"),
        ("tenure check billing mailer --standbys 1", "warn when no successor waits"),
        ("tenure check billing --changes 3 --within 15m", "warn when leaders change too often"),
        ("tenure check", "OK: 5 of 5 voters are heard, 2 more may fail"),
    ],
    &EXITS,
))]
pub(crate) struct CheckArgs {
    /// Elections to check [default: check the quorum]
    elections: Vec<ElectionName>,
    /// Warn when fewer candidates than this wait to succeed the leader
    #[arg(long, value_name = "N", requires = "elections")]
    standbys: Option<u32>,
    /// Warn when more tenures than this ended within --within. Must be below 32: the cluster keeps
    /// no more
    #[arg(long, value_name = "N", requires = "elections",
          value_parser = clap::value_parser!(u32).range(..32))]
    changes: Option<u32>,
    /// How far back --changes looks
    #[arg(long, value_name = "DUR", default_value = "15m", value_parser = args::some_time)]
    within: Duration,
}

/// How it is, the worst last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    Good,
    Warning,
    Unknown,
    Critical,
}

impl State {
    fn word(self) -> &'static str {
        match self {
            Self::Good => "OK",
            Self::Warning => "WARNING",
            Self::Unknown => "UNKNOWN",
            Self::Critical => "CRITICAL",
        }
    }

    /// The number that monitoring expects.
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Good => 0,
            Self::Warning => 1,
            Self::Critical => 2,
            Self::Unknown => 3,
        }
    }
}

/// What was found out about one thing.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Finding {
    state: State,
    text: String,
    /// Name and value of each figure.
    figures: Vec<(String, u64)>,
}

/// What is known of an election.
#[derive(Debug)]
struct Facts<'a> {
    election: &'a ElectionName,
    sighting: &'a Sighting,
    /// The rest, from stores that know it.
    detail: Option<&'a ElectionDetail>,
    work: Option<WorkView<'a>>,
}

/// Runs the command. It never ends with a code of another meaning.
pub(crate) async fn run(args: CheckArgs, global: &Global) -> Outcome<u8> {
    let mut findings = Vec::new();
    if args.elections.is_empty() {
        findings.push(quorum(global).await.unwrap_or_else(|failure| unknown(&failure)));
    }
    for election in &args.elections {
        let found = one(election, &args, global).await;
        findings.push(found.unwrap_or_else(|failure| {
            let found = unknown(&failure);
            Finding { text: format!("{election}: {}", found.text), ..found }
        }));
    }
    let worst = findings.iter().map(|found| found.state).max().unwrap_or(State::Unknown);
    let output = global.output();
    let line = if output.json { machine(worst, &findings) } else { line(worst, &findings) };
    // Monitoring that does not read it reads the code.
    let _ = output.data(&line);
    Ok(worst.code())
}

/// What is said, and with which code, when the command line makes no sense.
pub(crate) fn misused(why: &str) -> u8 {
    // As below: not everybody reads it.
    let _ = writeln!(std::io::stdout().lock(), "{}: {why}", State::Unknown.word());
    State::Unknown.code()
}

fn unknown(failure: &Failure) -> Finding {
    let text = format!("{}: {}", failure.what, failure.why).replace('\n', "; ");
    // An election that nobody ever contended for has no leader.
    let state = if failure.exit == Exit::NotFound { State::Critical } else { State::Unknown };
    Finding { state, text, figures: Vec::new() }
}

fn line(worst: State, findings: &[Finding]) -> String {
    // The worst first: many show only the beginning.
    let mut sorted: Vec<_> = findings.iter().collect();
    sorted.sort_by_key(|found| std::cmp::Reverse(found.state));
    let texts: Vec<_> = sorted.iter().map(|found| found.text.replace('|', "/")).collect();
    let figures = findings.iter().flat_map(|found| &found.figures);
    let figures: Vec<_> = figures.map(|(name, value)| format!("'{name}'={value}")).collect();
    let bar = if figures.is_empty() { "" } else { " | " };
    format!("{}: {}{bar}{}", worst.word(), texts.join("; "), figures.join(" "))
}

fn machine(worst: State, findings: &[Finding]) -> String {
    let all: Vec<_> = findings
        .iter()
        .map(|found| {
            let figures: serde_json::Map<_, _> =
                found.figures.iter().map(|(name, value)| (name.clone(), (*value).into())).collect();
            json!({ "state": found.state.word(), "text": found.text, "figures": figures })
        })
        .collect();
    json::text(&json!({ "state": worst.word(), "code": worst.code(), "findings": all }))
}

async fn one(election: &ElectionName, args: &CheckArgs, global: &Global) -> Outcome<Finding> {
    let now = clock::wall();
    let cluster = match place::of(election, global).await? {
        Place::Store(url) => {
            let sighting = store::sighting(&url, election, None, global).await?;
            let record = work::read(&url, election, global).await?;
            let work = record.as_ref().and_then(|record| record.as_ref().ok()).map(WorkView::Job);
            let facts = Facts { election, sighting: &sighting, detail: None, work };
            let mut finding = judge(&facts, args, now);
            // The user may lack the right to read records, so this alone changes no state.
            if let Some(Err(error)) = record {
                finding.text = format!("{}; {}", finding.text, error.replace('\n', "; "));
            }
            return Ok(finding);
        }
        Place::Cluster(cluster) => cluster,
    };
    let asker = Asker::connect(&cluster, global.patience()).await?;
    asker.confirm().await?;
    let detail = asker.detail(election).await?;
    let work = WorkView::of(&detail.line, now);
    let facts = Facts { election, sighting: &detail.line.sighting, detail: Some(&detail), work };
    Ok(judge(&facts, args, now))
}

fn judge(facts: &Facts<'_>, args: &CheckArgs, now: WallTime) -> Finding {
    let mut finding = judge_leadership(facts, args, now);
    let Some(work) = facts.work else { return finding };
    let election = facts.election;
    let summary = Summary::new(work, now);
    let is_between_runs = facts.sighting.view == View::Vacant
        && facts.detail.is_none_or(|detail| detail.line.candidates == 0 && !detail.line.paused);
    match work {
        WorkView::Lock if is_between_runs => {
            finding.state = State::Good;
            finding.text = format!("lock {election} is free");
        }
        WorkView::Lock | WorkView::Stopped => {}
        WorkView::Job(job) => {
            let host = job.last_run().map(|run| format!(", on {}", run.host)).unwrap_or_default();
            let text = format!("job {election}: {}{host}", summary.text);
            if is_between_runs || finding.state == State::Good {
                finding.state = State::Good;
                finding.text = text;
            } else {
                finding.text = format!("{}; {text}", finding.text);
            }
            if summary.is_problem {
                finding.state = State::Critical;
            }
            let age = job.last_success().and_then(|run| run.ended).map(|ended| now.since(ended));
            let name = format!("{election} seconds since success");
            finding.figures.extend(age.map(|age| (name, age.as_secs())));
        }
        WorkView::Service(status) => {
            finding.state = finding.state.max(judge_service(status, now));
            if status.state != ServiceState::Running || summary.is_problem {
                finding.text = format!("{}, {}", finding.text, summary.text);
            }
            finding.figures.push((format!("{election} restarts"), status.restarts.into()));
        }
    }
    finding
}

/// A command that runs again after a single crash is only a warning.
fn judge_service(status: &ServiceStatus, now: WallTime) -> State {
    if !status.is_restarting(now) {
        State::Good
    } else if status.state == ServiceState::Running && status.failures == 1 {
        State::Warning
    } else {
        State::Critical
    }
}

fn judge_leadership(facts: &Facts<'_>, args: &CheckArgs, now: WallTime) -> Finding {
    let Facts { election, sighting, detail, .. } = facts;
    let paused = detail.is_some_and(|detail| detail.line.paused);
    let waiting = detail.map(|it| it.waiting.iter().filter(|one| one.eligible).count() as u64);
    let ended = detail.map(|detail| {
        let recent = detail.history.iter().filter(|past| now.since(past.ended) < args.within);
        recent.count() as u64
    });
    let figure = |name: &str, value: u64| (format!("{election} {name}"), value);
    let led = u64::from(sighting.view.leader().is_some());
    let mut figures = vec![figure("leaders", led)];
    figures.extend(sighting.view.leader().map(|leader| figure("token", leader.token.get())));
    figures.extend(waiting.map(|waiting| figure("standbys", waiting)));
    figures.extend(ended.map(|ended| figure("changes", ended)));
    let (state, text) =
        match &sighting.view {
            View::Unknown => {
                let why = sighting.reason.as_deref().unwrap_or("no quorum answers");
                (State::Unknown, format!("who leads {election} is not known: {why}"))
            }
            View::Vacant if paused => {
                (State::Critical, format!("nobody leads {election}, and it is paused"))
            }
            View::Vacant => (State::Critical, format!("nobody leads {election}")),
            View::Led(leader) => {
                let mut text = format!(
                    "{election} is led by {}, token {}, for {}",
                    human::name(leader),
                    leader.token,
                    time::span(now.since(leader.since))
                );
                let few = |limit: u32| waiting.filter(|waiting| *waiting < u64::from(limit));
                let many = |limit: u32| ended.filter(|ended| *ended > u64::from(limit));
                let mut worries = Vec::new();
                worries.extend(paused.then(|| String::from("it is paused")));
                worries.extend(args.standbys.and_then(few).map(|waiting| match waiting {
                    0 => String::from("no successor waits"),
                    _ => format!("only {waiting} wait to succeed"),
                }));
                worries.extend(args.changes.and_then(many).map(|ended| {
                    format!("{ended} tenures ended within {}", time::span(args.within))
                }));
                for worry in &worries {
                    text.push_str(", ");
                    text.push_str(worry);
                }
                (if worries.is_empty() { State::Good } else { State::Warning }, text)
            }
        };
    Finding { state, text, figures }
}

/// How the quorum is, by a node that hears all voters, and whether a quorum has confirmed that it is so now.
pub(crate) async fn view_of_voters(global: &Global) -> Outcome<(ClusterView, Outcome<()>)> {
    if place::store_url(global).is_some() {
        return Err(Failure::usage(
            "this store has no quorum of Tenure nodes to check",
            "",
            "tenure check ELECTION, or tenure doctor --url URL",
        ));
    }
    let cluster = place::cluster(global)?;
    let asker = Asker::connect(&cluster, global.patience()).await?;
    // A node that is cut off is left for one that has a quorum, if there is one.
    let confirmed = asker.confirm().await;
    let mut view = asker.cluster().await?;
    if view.status.role == RaftRole::Learner && view.status.leader.is_some() {
        let leader = ToLeader::new(cluster.certificates).reach(asker.client()).await;
        let leader = leader.ok_or_else(|| deaf(&view))?;
        view = leader.cluster().await.map_err(|error| unanswered(&error))?;
    }
    Ok((view, confirmed))
}

async fn quorum(global: &Global) -> Outcome<Finding> {
    let (view, confirmed) = view_of_voters(global).await?;
    let finding = judge_quorum(&view);
    match confirmed {
        Err(failure) if finding.state != State::Critical => Err(failure),
        _ => Ok(finding),
    }
}

/// Learners hear the quorum leader and nobody else.
fn deaf(view: &ClusterView) -> Failure {
    Failure::new(
        Exit::Unavailable,
        "no answer from the quorum leader",
        format!("{} has no vote, and does not hear the voters", view.node),
        "give the addresses of voters with --url",
    )
}

/// How many voters are heard, and how many more may fail.
pub(crate) fn votes(view: &ClusterView) -> (usize, usize, Vec<&str>) {
    let voters: Vec<_> = view.members.iter().filter(|it| it.role == Role::Voter).collect();
    // Whoever says this is no peer of its own. Of a relay that is the voter which it has asked.
    let silent = voters.iter().filter(|voter| {
        view.status.peers.iter().any(|peer| peer.id == voter.id && !peer.reachable)
    });
    let silent: Vec<_> = silent.map(|it| it.name.as_str()).collect();
    let spare = (voters.len() - silent.len()).saturating_sub(voters.len() / 2 + 1);
    (voters.len(), spare, silent)
}

fn judge_quorum(view: &ClusterView) -> Finding {
    let (voters, spare, silent) = votes(view);
    let heard = voters - silent.len();
    let mut figures = vec![(String::from("voters"), voters as u64)];
    figures.push((String::from("heard"), heard as u64));
    figures.push((String::from("may fail"), spare as u64));
    let missing = match silent.as_slice() {
        [] => String::new(),
        names => format!(" (not {})", names.join(", ")),
    };
    let counted = format!("{heard} of {voters} voters are heard{missing}");
    let (state, text) = if view.status.leader.is_none() || heard <= voters / 2 {
        (State::Critical, format!("no quorum: {counted}"))
    } else if spare == 0 && voters > 1 {
        (State::Warning, format!("one failure from losing the quorum: {counted}"))
    } else if view.certificate.is_some_and(|certificate| certificate.ends_soon) {
        (State::Warning, format!("the certificate of {} ends soon; {counted}", view.node))
    } else if let Some((client, _)) = view.ending_clients.first() {
        (State::Warning, format!("the certificate of client {client} ends soon; {counted}"))
    } else {
        (State::Good, format!("{counted}, {spare} more may fail"))
    };
    Finding { state, text, figures }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{CandidateId, Leader, Revision, Token, Value, timing::Ttl};

    fn args(standbys: Option<u32>) -> CheckArgs {
        let within = Duration::from_secs(900);
        CheckArgs { elections: Vec::new(), standbys, changes: None, within }
    }

    fn found(view: View, detail: Option<&ElectionDetail>, standbys: Option<u32>) -> Finding {
        let sighting =
            Sighting { view, revision: Revision::new(7), age: Duration::ZERO, reason: None };
        let election = ElectionName::new("billing").unwrap();
        let facts = Facts { election: &election, sighting: &sighting, detail, work: None };
        judge(&facts, &args(standbys), WallTime::from_micros(192_000_000))
    }

    fn led() -> View {
        View::Led(Leader {
            id: CandidateId::new("b").unwrap(),
            value: Value::default(),
            token: Token::new(42),
            ttl: Ttl::new(Duration::from_secs(5)).unwrap(),
            since: WallTime::from_micros(0),
        })
    }

    #[test]
    fn a_line_is_as_monitoring_reads_it() {
        let good = found(led(), None, Some(1));
        assert_eq!(good.state, State::Good, "a store that does not know who waits is no worry");
        let vacant = found(View::Vacant, None, None);
        assert_eq!(
            line(State::Critical, &[good, vacant]),
            "CRITICAL: nobody leads billing; billing is led by b, token 42, for 3m 12s | 'billing \
             leaders'=1 'billing token'=42 'billing leaders'=0"
        );
        assert_eq!(found(View::Unknown, None, None).state, State::Unknown);
    }

    #[test]
    fn codes_are_those_of_the_plugins_and_the_worst_counts() {
        let all = [State::Good, State::Warning, State::Critical, State::Unknown];
        assert_eq!(all.map(State::code), [0, 1, 2, 3]);
        assert!(State::Critical > State::Unknown && State::Unknown > State::Warning);
    }
}
