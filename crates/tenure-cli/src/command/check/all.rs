//! `--all` and `--prefix`: one verdict over every service and job.
//!
//! **Invariant:** a list that is incomplete or unreadable is never OK, and neither is an empty one.

use std::cmp::Reverse;

use tenure_command::{
    error::CliResult,
    global::GlobalArgs,
    output::human::count,
    store,
    targets::{self, Target},
};
use tenure_serve::health::{Assessment, Condition, Kind, Severity};

use super::{CheckArgs, Finding, election, quorum};
use crate::reader::Reader;

/// Monitoring tools cut a long line. Further problems are only counted.
const MAX_DESCRIBED: usize = 10;

/// The worst problems, then a count, and then the quorum.
pub(super) async fn check(prefix: &str, args: &CheckArgs, global: &GlobalArgs) -> Vec<Finding> {
    let (mut listed, mut stores) = (Vec::new(), Vec::new());
    match targets::all(global) {
        Err(failure) => stores.push(failure.into()),
        Ok(targets) => {
            for target in targets {
                match read(&target, prefix, &mut stores, global).await {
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
    [summarize(&listed, args), stores].concat()
}

/// Lists the target's elections, and adds the finding on its quorum to `stores`.
async fn read(
    target: &Target,
    prefix: &str,
    stores: &mut Vec<Finding>,
    global: &GlobalArgs,
) -> CliResult<Vec<Assessment>> {
    let reader = Reader::connect(target, store::elector_builder(global).one_shot(), global).await?;
    if let (Target::Cluster(cluster), Some(client)) = (target, reader.client()) {
        let (view, confirmed) = quorum::voter_view(client, cluster).await?;
        stores.push(quorum::check((view, confirmed.clone()))?);
        confirmed?;
    }
    reader.list(prefix).await
}

/// Whether it is one of the services and jobs. Nothing says that the others should have a leader.
fn is_work(entry: &Assessment) -> bool {
    let is_reported = match entry.kind {
        Kind::Service | Kind::Job => true,
        Kind::Partitioned(_) => entry.condition != Condition::Idle,
        Kind::Lock | Kind::Election | Kind::Internal => false,
    };
    entry.service.is_none() && (is_reported || entry.is_problem() || entry.record_error.is_some())
}

fn summarize(listed: &[Assessment], args: &CheckArgs) -> Vec<Finding> {
    let mut work: Vec<_> = listed.iter().filter(|entry| is_work(entry)).collect();
    let total = work.len();
    work.retain(|entry| entry.is_problem() || entry.record_error.is_some());
    work.sort_by_key(|entry| Reverse(entry.condition));
    let describe = |entry: &&Assessment| {
        let partitions = listed
            .iter()
            .filter(|it| it.service.as_ref() == Some(entry.name()) && it.kind != Kind::Internal)
            .map(|partition| election::describe(partition, None, args));
        let finding = match entry.kind.coverage() {
            Some(coverage) => election::combine(entry, coverage, partitions.collect(), args),
            None => election::describe(entry, None, args),
        };
        let least = entry.record_error.as_ref().map_or(Severity::Ok, |_| Severity::Unknown);
        Finding { state: finding.state.max(least), perf_data: Vec::new(), ..finding }
    };
    let mut findings: Vec<_> = work.iter().take(MAX_DESCRIBED).map(describe).collect();
    let text = match (total, work.len()) {
        // The store may have lost its records, or be the wrong one.
        (0, _) => return vec![Finding::unknown(String::from("no service or job is known"))],
        (_, 0) => format!("{total} of {total} services and jobs are healthy"),
        (_, problems) => format!("{} among {total} services and jobs", count(problems, "problem")),
    };
    let perf_data = vec![("checked".into(), total as u64), ("problems".into(), work.len() as u64)];
    findings.push(Finding { state: Severity::Ok, text, perf_data });
    findings
}
