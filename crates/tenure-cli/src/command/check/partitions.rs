//! Checks all partitions of a service under its name.

use std::{cmp::Reverse, collections::BTreeMap};

use tenure_command::{
    cluster_client::ClusterClient,
    error::{CliResult, Exit},
    global::GlobalArgs,
    store,
};
use tenure_core::{
    ElectionName, Sighting,
    backend::StoreUrl,
    partitions::{MAX_PARTITIONS, count_name, partition_name},
};
use tenure_quorum::clock;

use super::{CheckArgs, CheckResult, CheckState, ElectionInfo, evaluate};
use crate::work::{self, Records};

/// Maximum number of unhealthy partitions to describe.
const MAX_DESCRIBED: usize = 3;

/// `None` if the name was never partitioned.
pub(super) async fn in_cluster(
    client: &ClusterClient,
    name: &ElectionName,
    args: &CheckArgs,
) -> CliResult<Option<CheckResult>> {
    let read = async |election: &ElectionName| match client.detail(election).await {
        Err(failure) if failure.exit == Exit::NotFound => Ok(None),
        detail => detail.map(Some),
    };
    let Ok(count) = count_name(name.as_str()) else { return Ok(None) };
    let Some(count) = read(&count).await? else { return Ok(None) };
    let mut findings = Vec::new();
    for partition in partitions(name, &count.line.sighting) {
        let now = clock::wall_time();
        findings.push(match read(&partition).await? {
            Some(detail) => evaluate(&ElectionInfo::in_cluster(&detail, now), args, now),
            None => vacant(&partition),
        });
    }
    Ok(Some(combine(name, findings)))
}

/// `None` unless an instance publishes a partition count that this user may read.
pub(super) async fn in_store(
    url: &StoreUrl,
    name: &ElectionName,
    args: &CheckArgs,
    global: &GlobalArgs,
) -> CliResult<Option<CheckResult>> {
    let Ok(count) = count_name(name.as_str()) else { return Ok(None) };
    let count = store::read_election(url, &count, None, global).await;
    let partitions = count.map(|count| partitions(name, &count)).unwrap_or_default();
    if partitions.is_empty() {
        return Ok(None);
    }
    let prefix = format!("{name}/");
    let views = BTreeMap::from_iter(store::list(url, &prefix, global).await?);
    let elector = work::connect(url, global).await?;
    let mut records = Records::list(&elector, &prefix).await?;
    elector.close();
    let now = clock::wall_time();
    let findings = partitions.iter().map(|partition| {
        let Some(sighting) = views.get(partition) else { return vacant(partition) };
        let records = records.remove(partition).unwrap_or_default();
        evaluate(&ElectionInfo::in_store(partition, sighting, &records, now), args, now)
    });
    Ok(Some(combine(name, findings.collect())))
}

/// The partitions for the published count. There are none while no instance runs.
pub(super) fn partitions(name: &ElectionName, count: &Sighting) -> Vec<ElectionName> {
    let count = count.view.leader().and_then(|leader| leader.value.as_str().parse().ok());
    let numbers = 0..MAX_PARTITIONS.min(count.unwrap_or(0));
    numbers.filter_map(|number| partition_name(name.as_str(), number).ok()).collect()
}

pub(super) fn vacant(election: &ElectionName) -> CheckResult {
    let text = format!("{election} has no leader");
    CheckResult { state: CheckState::Critical, text, perf_data: Vec::new() }
}

pub(super) fn combine(name: &ElectionName, mut findings: Vec<CheckResult>) -> CheckResult {
    findings.sort_by_key(|finding| Reverse(finding.state));
    let Some(state) = findings.first().map(|worst| worst.state) else { return vacant(name) };
    let total = findings.len() as u64;
    findings.retain(|finding| finding.state != CheckState::Ok);
    let healthy = total - findings.len() as u64;
    let mut texts = vec![format!("{healthy} of {total} partitions of {name} are healthy")];
    texts.extend(findings.into_iter().take(MAX_DESCRIBED).map(|finding| finding.text));
    let perf_data =
        vec![(format!("{name} partitions"), total), (format!("{name} healthy"), healthy)];
    CheckResult { state, text: texts.join("; "), perf_data }
}
