//! `--all` and `--prefix`: one verdict over every service and job.
//!
//! **Invariant:** a list that is incomplete or unreadable is never OK, and neither is an empty one.

use std::{cmp::Reverse, time::Duration};

use tenure::internal::ElectorBuilderExt;
use tenure_command::{
    error::CliResult,
    global::GlobalArgs,
    output::human::count,
    store,
    targets::{self, Target},
};
use tenure_core::WallTime;
use tenure_quorum::{clock, wire::ElectionDetail};
use tenure_serve::health::{Assessment, Condition, Kind, Severity};

use super::{CheckArgs, Finding, election, quorum};
use crate::reader::Reader;

/// Monitoring tools cut a long line. Further problems are only counted.
const MAX_DESCRIBED: usize = 10;
/// How long a job is mentioned after its removal from a crontab, which may have been a mistake.
const REMOVAL_SHOWN_FOR: Duration = Duration::from_secs(24 * 3600);

/// An election, with its detail if `--standbys` or `--changes` applies to it.
type Listed = (Assessment, Option<ElectionDetail>);

/// Returns, in order: the worst problems, a count, the reminders, and the findings on the stores themselves.
pub(super) async fn check(prefix: &str, args: &CheckArgs, global: &GlobalArgs) -> Vec<Finding> {
    let (mut listed, mut stores) = (Vec::new(), Vec::new());
    match targets::all(global) {
        Err(failure) => stores.push(failure.into()),
        Ok(targets) => {
            for target in targets {
                match read(&target, prefix, args, &mut stores, global).await {
                    Ok(list) => listed.extend(list),
                    Err(failure) => stores.push(failure.into()),
                }
            }
        }
    }
    stores.dedup();
    if listed.is_empty() && stores.iter().any(|finding| finding.state >= Severity::Unknown) {
        return stores;
    }
    // A mistyped prefix would otherwise stay OK for ever.
    if listed.is_empty() && !prefix.is_empty() {
        return [vec![Finding::unknown(format!("no name starts with {prefix}"))], stores].concat();
    }
    [summarize(&listed, args), reminders(&listed), stores].concat()
}

/// Lists the target's elections, and adds the finding on its quorum to `stores`.
async fn read(
    target: &Target,
    prefix: &str,
    args: &CheckArgs,
    stores: &mut Vec<Finding>,
    global: &GlobalArgs,
) -> CliResult<Vec<Listed>> {
    let reader = Reader::connect(target, store::elector_builder(global).one_shot(), global).await?;
    if let (Target::Cluster(cluster), Some(client)) = (target, reader.client()) {
        let (view, confirmed) = quorum::voter_view(client, cluster).await?;
        stores.push(quorum::check((view, confirmed.clone()))?);
        confirmed?;
    }
    let has_limits = args.standbys.or(args.changes).is_some();
    if has_limits && !reader.has_controls() {
        stores.push(remark(String::from("--standbys and --changes have no effect on this store")));
    }
    let (mut list, omitted) = reader.overview(prefix).await?;
    // The store has only idle elections without records: report that no service or job is known.
    if list.is_empty() && omitted > 0 {
        stores.extend(summarize(&[], args));
    }
    while list.iter().any(Assessment::may_be_moving) && args.wait_for_move().await {
        list = reader.overview(prefix).await?.0;
    }
    let mut listed = Vec::new();
    for entry in list {
        let mut detail = None;
        if has_limits && reader.has_controls() && entry.kind == Kind::Service && is_work(&entry) {
            detail = reader.read_own(entry.name()).await?.1;
        }
        listed.push((entry, detail));
    }
    let work = listed.iter().map(|(entry, _)| entry).filter(|entry| is_work(entry));
    stores.extend(election::grace_note(&reader, work).await.map(remark));
    Ok(listed)
}

fn remark(text: String) -> Finding {
    Finding { state: Severity::Ok, text, perf_data: Vec::new() }
}

/// Names the work that does not run and raises no alarm.
fn reminders(listed: &[Listed]) -> Vec<Finding> {
    let now = clock::wall_time();
    let is_recent =
        |entry: &Assessment| removed_at(entry).is_none_or(|at| now.since(at) < REMOVAL_SHOWN_FOR);
    let reminder = |condition: Condition| {
        let entries = listed.iter().map(|(entry, _)| entry);
        let entries = entries.filter(|it| it.condition == condition && is_recent(it));
        let mut names: Vec<_> = entries.map(|entry| entry.name().to_string()).collect();
        if names.len() > MAX_DESCRIBED {
            let omitted = names.split_off(MAX_DESCRIBED).len();
            names.push(format!("and {omitted} more"));
        }
        (!names.is_empty()).then(|| remark(format!("{}: {}", condition.as_str(), names.join(", "))))
    };
    [Condition::Paused, Condition::Retrying, Condition::Removed]
        .into_iter()
        .filter_map(reminder)
        .collect()
}

fn removed_at(entry: &Assessment) -> Option<WallTime> {
    entry.job()?.ok()?.removed_at()
}

/// Whether the entry is checked: a service, a job, or anything that has a problem. A lock or a plain
/// election may well have no leader. A partition is checked as part of its service.
fn is_work(entry: &Assessment) -> bool {
    let is_reported = match entry.kind {
        Kind::Service | Kind::Job => true,
        Kind::Partitioned(_) => entry.condition != Condition::Idle,
        Kind::Lock | Kind::Election | Kind::Internal => false,
    };
    entry.service.is_none() && (is_reported || entry.is_problem() || entry.record_error.is_some())
}

/// Returns a finding for each of the worst problems, followed by the totals.
fn summarize(listed: &[Listed], args: &CheckArgs) -> Vec<Finding> {
    let mut work: Vec<_> = listed.iter().filter(|(entry, _)| is_work(entry)).collect();
    if work.is_empty() {
        // The store may have lost its records, or be the wrong one.
        return vec![Finding::unknown(String::from("no service or job is known"))];
    }
    // A job that was removed from its crontab counts only if it has a problem.
    work.retain(|(it, _)| it.kind != Kind::Job || it.is_problem() || removed_at(it).is_none());
    // Count them all, then keep only those with a problem.
    let total = work.len();
    work.retain(|(entry, detail)| {
        let is_beyond_limits = |it| election::describe(entry, Some(it), args).state > Severity::Ok;
        entry.is_problem()
            || entry.record_error.is_some()
            || detail.as_ref().is_some_and(is_beyond_limits)
    });
    work.sort_by_key(|(entry, _)| Reverse(entry.condition));
    let describe = |(entry, detail): &&Listed| {
        let partitions = listed
            .iter()
            .filter(|(it, _)| {
                it.service.as_ref() == Some(entry.name()) && it.kind != Kind::Internal
            })
            .map(|(partition, _)| election::describe(partition, None, args));
        let finding = match entry.kind.coverage() {
            Some(coverage) => election::combine(entry, coverage, partitions.collect(), args),
            None => election::describe(entry, detail.as_ref(), args),
        };
        // An unreadable run record is at least UNKNOWN.
        let least = entry.record_error.as_ref().map_or(Severity::Ok, |_| Severity::Unknown);
        Finding { state: finding.state.max(least), perf_data: Vec::new(), ..finding }
    };
    let mut findings: Vec<_> = work.iter().take(MAX_DESCRIBED).map(describe).collect();
    let text = match work.len() {
        0 => format!("{total} of {total} services and jobs are healthy"),
        problems => format!("{} among {total} services and jobs", count(problems, "problem")),
    };
    let perf_data = vec![("checked".into(), total as u64), ("problems".into(), work.len() as u64)];
    findings.push(Finding { state: Severity::Ok, text, perf_data });
    findings
}
