//! `--all` and `--prefix`: one verdict over every service and job.
//!
//! **Invariant:** a list that is incomplete or unreadable is never OK.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use tenure_command::{
    cluster_client::ClusterClient,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    output::human::count,
    store,
    targets::{self, Target},
};
use tenure_core::{ElectionName, Revision, Sighting, View, WallTime, partitions::count_name};
use tenure_quorum::clock;
use tenure_serve::work::WorkView;

use super::{
    CheckArgs, CheckResult, CheckState, ElectionInfo, check_quorum, evaluate, failure_to_result,
    partitions,
};
use crate::work::{self, Records};

/// Monitoring tools cut a long line. Further problems are only counted.
const MAX_DESCRIBED: usize = 10;

/// The findings of the elections that were listed.
#[derive(Default)]
struct Findings {
    work: BTreeMap<ElectionName, CheckResult>,
    /// The partitions of each service that publishes their number.
    partitioned: Vec<(ElectionName, Vec<ElectionName>)>,
    /// The elections that have a leader, and no record.
    led: BTreeSet<ElectionName>,
    listed: usize,
}

/// The worst problems, then a count, and then the quorum.
pub(super) async fn check(prefix: &str, args: &CheckArgs, global: &GlobalArgs) -> Vec<CheckResult> {
    let targets = match targets::all(global) {
        Ok(targets) => targets,
        Err(failure) => return vec![failure_to_result(&failure)],
    };
    let (mut work, mut stores, mut listed) = (Vec::new(), Vec::new(), 0);
    for target in targets {
        match read(&target, prefix, args, global).await {
            Ok(findings) => {
                listed += findings.listed;
                work.extend(findings.by_service());
            }
            Err(failure) => stores.push(failure_to_result(&failure)),
        }
        if let Target::Cluster(_) = target {
            let quorum = check_quorum(global).await;
            stores.push(quorum.unwrap_or_else(|failure| failure_to_result(&failure)));
        }
    }
    stores.dedup();
    let is_read = stores.iter().all(|finding| finding.state < CheckState::Unknown);
    if listed == 0 && !is_read {
        return stores;
    }
    // A mistyped prefix would otherwise stay OK for ever.
    if listed == 0 && !prefix.is_empty() {
        let text = format!("no name starts with {prefix}");
        stores.push(CheckResult { state: CheckState::Unknown, text, perf_data: Vec::new() });
        return stores;
    }
    [summarize(work), stores].concat()
}

async fn read(
    target: &Target,
    prefix: &str,
    args: &CheckArgs,
    global: &GlobalArgs,
) -> CliResult<Findings> {
    let mut findings = Findings::default();
    match target {
        Target::Cluster(cluster) => {
            let client = ClusterClient::connect(cluster, global.request_timeout()).await?;
            client.confirm_with_quorum().await?;
            for summary in client.list(prefix).await? {
                let now = clock::wall_time();
                findings.add(&ElectionInfo::in_list(&summary, now), args, now);
            }
        }
        Target::Store(url) => {
            let elector = work::connect(url, global).await?;
            let read = async {
                let views = elector.elections(prefix).await;
                let views = views.map_err(|error| store::to_failure(&error))?;
                Ok((BTreeMap::from_iter(views), Records::list(&elector, prefix).await?))
            };
            let read = tokio::time::timeout(global.request_timeout() * 3, read).await;
            elector.close();
            let (mut views, mut records): (_, BTreeMap<_, _>) = read.unwrap_or_else(|_| {
                let reason = "the request timed out";
                Err(Failure::new(Exit::Unavailable, "cannot list elections", reason, "try again"))
            })?;
            // Some stores list no election that has no candidates.
            for name in records.keys() {
                views.entry(name.clone()).or_insert_with(vacancy);
            }
            for (name, sighting) in &views {
                let (records, now) = (records.remove(name).unwrap_or_default(), clock::wall_time());
                findings.add(&ElectionInfo::in_store(name, sighting, &records, now), args, now);
                if let Some(Err(error)) = records.job {
                    let text = format!("{name}: {}", error.replace('\n', "; "));
                    let unreadable =
                        CheckResult { state: CheckState::Unknown, text, perf_data: Vec::new() };
                    findings.work.insert(name.clone(), unreadable);
                }
            }
        }
    }
    Ok(findings)
}

fn vacancy() -> Sighting {
    let age = std::time::Duration::ZERO;
    Sighting { view: View::Vacant, revision: Revision::default(), age, reason: None }
}

impl Findings {
    fn add(&mut self, info: &ElectionInfo<'_>, args: &CheckArgs, now: WallTime) {
        self.listed += 1;
        let name = info.election;
        let service = name.as_str().rsplit_once('/').and_then(|(service, _)| {
            ElectionName::new(service).ok().filter(|_| count_name(service).as_ref() == Ok(name))
        });
        let led = service.map(|it| (partitions::partitions(&it, info.observed), it));
        self.partitioned.extend(led.filter(|(all, _)| !all.is_empty()).map(|(all, it)| (it, all)));
        // Nothing says that a lock, or an election without a record, should have a leader.
        let is_work = info.work.is_some_and(|work| !matches!(work, WorkView::Lock));
        if is_work || info.job.is_some() || info.observed.view == View::Unknown {
            self.work.insert(name.clone(), evaluate(info, args, now));
        } else if info.observed.view.leader().is_some() {
            self.led.insert(name.clone());
        }
    }

    /// One finding for each job and service, with all its partitions.
    fn by_service(mut self) -> Vec<CheckResult> {
        for (service, names) in std::mem::take(&mut self.partitioned) {
            let findings = names.iter().map(|name| {
                let unrecorded = || match partitions::vacant(name) {
                    finding if self.led.contains(name) => {
                        CheckResult { state: CheckState::Ok, ..finding }
                    }
                    finding => finding,
                };
                self.work.remove(name).unwrap_or_else(unrecorded)
            });
            let combined = partitions::combine(&service, findings.collect());
            // This replaces the record of a service that once ran without partitions.
            self.work.insert(service, combined);
        }
        self.work.into_values().collect()
    }
}

fn summarize(mut findings: Vec<CheckResult>) -> Vec<CheckResult> {
    let total = findings.len();
    findings.retain(|finding| finding.state != CheckState::Ok);
    findings.sort_by_key(|finding| Reverse(finding.state));
    let problems = findings.len();
    findings.truncate(MAX_DESCRIBED);
    findings.iter_mut().for_each(|finding| finding.perf_data.clear());
    let text = match (total, problems) {
        (0, _) => String::from("no service or job is known"),
        (_, 0) => format!("{total} of {total} services and jobs are healthy"),
        _ => format!("{} among {total} services and jobs", count(problems, "problem")),
    };
    let perf_data = vec![("checked".into(), total as u64), ("problems".into(), problems as u64)];
    findings.push(CheckResult { state: CheckState::Ok, text, perf_data });
    findings
}
