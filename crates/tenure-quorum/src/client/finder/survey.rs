//! Probes a client's configured addresses, to check that they belong to one cluster and to find the
//! nearest node.

use std::{collections::BTreeMap, time::Duration};

use tenure_core::ClusterId;
use tenure_protocol::finder::Distance;
use tokio::{
    task::JoinSet,
    time::{Instant, timeout, timeout_at},
};

use crate::{
    client::{Endpoint, anonymous_host, is_loopback},
    transport::{
        distance,
        handshake::{DialError, DialOptions, Target, dial, resolve},
        this_host,
    },
    wire::Hello,
};

/// After the first response, wait four times its latency for the others, but at least this long.
const MIN_GRACE_PERIOD: Duration = Duration::from_millis(250);

/// An endpoint and one of the addresses that it resolves to.
type ResolvedAddress = (Endpoint, String);

/// The result of probing one address.
#[derive(Debug)]
pub(super) struct ProbeResult {
    pub(super) endpoint: Endpoint,
    pub(super) address: String,
    pub(super) result: Result<(ClusterId, Distance), DialError>,
    pub(super) founding: Option<ClusterId>,
}

/// Clusters that were founded with the same peers share their cluster id. Where that matters, this
/// replaces the cluster id of a finding by its founding id, so that they count as different clusters.
/// `wanted` is the id that the client asks for, and `pinned` the founding id that it has seen.
pub(super) fn separate_foundings(
    findings: &mut [ProbeResult],
    wanted: Option<ClusterId>,
    pinned: Option<ClusterId>,
) {
    let ids = |finding: &ProbeResult| Some((finding.result.as_ref().ok()?.0, finding.founding?));
    let seen: Vec<_> = findings.iter().filter_map(ids).chain(wanted.zip(pinned)).collect();
    for finding in findings {
        let (Ok((cluster, _)), Some(founding)) = (&mut finding.result, finding.founding) else {
            continue;
        };
        let is_ambiguous = seen.iter().any(|(id, other)| id == cluster && *other != founding);
        if wanted == Some(founding) || (is_ambiguous && pinned != Some(founding)) {
            *cluster = founding;
        }
    }
}

/// Probes all addresses concurrently. Returns soon after the first response, so that a dead host
/// does not delay the client.
pub(super) async fn probe_all(
    endpoints: &[Endpoint],
    hello: &Hello,
    dial_options: &DialOptions,
) -> Vec<ProbeResult> {
    if endpoints.is_empty() {
        return Vec::new();
    }
    let hello = Hello { cluster: None, host: anonymous_host(), ..hello.clone() };
    let dial_options = DialOptions { local_proof: false, ..dial_options.clone() };
    let resolved = resolve_all(endpoints, dial_options.timeout).await;
    let started = Instant::now();
    let mut tasks = JoinSet::new();
    for (index, (endpoint, address)) in resolved.iter().cloned().enumerate() {
        let hello = hello.clone();
        let dial_options = dial_options.clone();
        tasks.spawn(async move {
            let target = match &endpoint {
                Endpoint::Tcp(_) => Target::Tcp(&address),
                Endpoint::Unix(path) => Target::Unix(path),
            };
            (index, dial(target, &hello, &dial_options).await.map(|dialled| dialled.welcome))
        });
    }
    let mut results: Vec<_> = resolved.iter().map(|_| None).collect();
    let mut grace_deadline = None;
    loop {
        let next = match grace_deadline {
            Some(grace_deadline) => {
                timeout_at(grace_deadline, tasks.join_next()).await.ok().flatten()
            }
            None => tasks.join_next().await,
        };
        let Some(joined) = next else { break };
        let Ok((index, result)) = joined else { continue };
        if result.is_ok() && grace_deadline.is_none() {
            grace_deadline = Some(Instant::now() + (started.elapsed() * 4).max(MIN_GRACE_PERIOD));
        }
        results[index] = Some(result);
    }
    let waited = started.elapsed();
    let local_host = this_host();
    let found = resolved.into_iter().zip(results).map(|((endpoint, address), result)| {
        let welcome = result.unwrap_or(Err(DialError::Silent(waited)));
        let founding = welcome.as_ref().ok().and_then(|welcome| welcome.founding);
        let result = welcome.map(|welcome| (welcome.cluster, distance(&welcome.host, &local_host)));
        ProbeResult { endpoint, address, result, founding }
    });
    found.collect()
}

/// Resolves all endpoints. A name that fails to resolve is kept as it is.
async fn resolve_all(endpoints: &[Endpoint], deadline: Duration) -> Vec<ResolvedAddress> {
    let tasks: Vec<_> = endpoints
        .iter()
        .cloned()
        .map(|endpoint| {
            let name = endpoint.to_string();
            let is_name = matches!(endpoint, Endpoint::Tcp(_));
            tokio::spawn(async move {
                let resolved = async { if is_name { resolve(&name).await.ok() } else { None } };
                let resolved = timeout(deadline, resolved).await.ok().flatten();
                let addresses = match resolved {
                    Some(found) => found.iter().map(ToString::to_string).collect(),
                    None => vec![name],
                };
                (endpoint, addresses)
            })
        })
        .collect();
    let mut all_addresses = Vec::new();
    for task in tasks {
        if let Ok((endpoint, addresses)) = task.await {
            all_addresses.extend(addresses.into_iter().map(|address| (endpoint.clone(), address)));
        }
    }
    all_addresses
}

/// The cluster ids that the configured addresses have reported so far.
#[derive(Debug)]
pub(super) struct ClusterIds {
    /// The cluster that the caller requires, if any.
    required: Option<ClusterId>,
    reported: BTreeMap<ResolvedAddress, Option<ClusterId>>,
    /// Whether the cluster is known, or there is nothing to compare.
    is_settled: bool,
    /// Describes the two conflicting clusters.
    conflict: Option<String>,
}

/// Which cluster the addresses belong to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ClusterMatch {
    /// No acceptable node has responded yet.
    NoMatch,
    /// This cluster. A minority of nodes from other clusters is ignored.
    Unique(ClusterId),
    /// Several clusters, none of which has a majority of the addresses.
    Conflict(String),
}

impl ClusterIds {
    pub(super) fn new(given: &[Endpoint], required: Option<ClusterId>) -> Self {
        Self {
            required,
            reported: BTreeMap::new(),
            is_settled: !Self::is_needed(given),
            conflict: None,
        }
    }

    /// Whether there is anything to compare. A list with a unix socket was written by the cluster
    /// itself.
    fn is_needed(endpoints: &[Endpoint]) -> bool {
        match endpoints {
            [] => false,
            [Endpoint::Tcp(address)] => {
                !is_loopback(address) && address.parse::<std::net::SocketAddr>().is_err()
            }
            several => several.iter().all(|endpoint| matches!(endpoint, Endpoint::Tcp(_))),
        }
    }

    pub(super) fn is_named(&self) -> bool {
        self.required.is_some()
    }

    pub(super) fn is_settled(&self) -> bool {
        self.is_settled
    }

    pub(super) fn conflict(&self) -> Option<&str> {
        self.conflict.as_deref()
    }

    /// Records probe results. `ours` is the cluster that this client used before.
    pub(super) fn add(&mut self, found: &[ProbeResult], ours: Option<ClusterId>) -> ClusterMatch {
        for ProbeResult { endpoint, address, result, .. } in found {
            let key = (endpoint.clone(), address.clone());
            let id = self.reported.entry(key).or_default();
            // Keep a node's last reported id while it is down.
            *id = result.as_ref().ok().map(|(cluster, _)| *cluster).or(*id);
        }
        let decision = self.decide(ours);
        (self.is_settled, self.conflict) = match &decision {
            ClusterMatch::NoMatch => (self.is_settled, None),
            ClusterMatch::Unique(_) => (true, None),
            ClusterMatch::Conflict(why) => {
                // Probe all addresses again, so that a node that has gone no longer counts.
                self.reported.clear();
                (false, Some(why.clone()))
            }
        };
        decision
    }

    /// Whether this endpoint has ever responded.
    pub(super) fn has_responded(&self, endpoint: &Endpoint) -> bool {
        self.reported.iter().any(|((address, _), id)| address == endpoint && id.is_some())
    }

    /// Endpoints that never responded, where a node may still appear.
    pub(super) fn unresponsive(&self) -> Vec<Endpoint> {
        let silent = self.reported.iter().filter(|(_, id)| id.is_none());
        // `localhost` has an address in each family, and one of them is enough.
        let silent = silent.filter(|((address, _), _)| {
            !(address.is_on_this_host() && self.has_responded(address))
        });
        let mut silent: Vec<_> = silent.map(|((endpoint, _), _)| endpoint.clone()).collect();
        silent.dedup();
        silent
    }

    /// Decides which cluster to use.
    ///
    /// Two clusters mean two leaders with independent tokens. If clients used the first node to
    /// respond, different clusters could elect them. The cluster with a majority of the addresses
    /// is the same for all clients with that list, in any order.
    fn decide(&self, ours: Option<ClusterId>) -> ClusterMatch {
        let reported = || {
            self.reported
                .iter()
                .filter_map(|((_, address), reported)| reported.map(|reported| (address, reported)))
        };
        if let Some(required) = self.required {
            let is_found = reported().any(|(_, cluster)| cluster == required);
            return if is_found { ClusterMatch::Unique(required) } else { ClusterMatch::NoMatch };
        }
        let Some((first, first_id)) = reported().next() else { return ClusterMatch::NoMatch };
        let Some((second, second_id)) = reported().find(|(_, cluster)| *cluster != first_id) else {
            return match ours {
                Some(ours) if ours != first_id => ClusterMatch::NoMatch,
                _ => ClusterMatch::Unique(first_id),
            };
        };
        let count = |wanted| reported().filter(|(_, cluster)| *cluster == wanted).count();
        let majority = reported().map(|(_, cluster)| cluster).max_by_key(|cluster| count(*cluster));
        match majority.filter(|majority| count(*majority) * 2 > self.reported.len()) {
            Some(majority) if ours.is_none_or(|ours| ours == majority) => {
                ClusterMatch::Unique(majority)
            }
            _ => ClusterMatch::Conflict(format!(
                "{first} belongs to cluster {first_id}, and {second} to cluster {second_id}: two \
                 clusters would elect two leaders. List the nodes of only one, or select one: \
                 ?cluster={first_id}"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: ClusterId = ClusterId::new(0xa);
    const B: ClusterId = ClusterId::new(0xb);

    fn found(host: u8, cluster: Option<ClusterId>) -> ProbeResult {
        let address = format!("10.0.0.{host}:7400");
        let result = match cluster {
            Some(cluster) => Ok((cluster, Distance::Elsewhere)),
            None => Err(DialError::Closed),
        };
        ProbeResult { endpoint: Endpoint::Tcp(address.clone()), address, result, founding: None }
    }

    fn findings(clusters: &[Option<ClusterId>]) -> Vec<ProbeResult> {
        (1..).zip(clusters).map(|(host, item)| found(host, *item)).collect()
    }

    fn census(required: Option<ClusterId>) -> ClusterIds {
        ClusterIds::new(&[1, 2].map(|host| found(host, None).endpoint), required)
    }

    fn is_mixed(verdict: &ClusterMatch) -> bool {
        matches!(verdict, ClusterMatch::Conflict(why)
            if why.contains(&A.to_string()) && why.contains(&B.to_string()))
    }

    #[test]
    fn cluster_with_majority_of_addresses_wins() {
        for (clusters, expected) in [
            (vec![None, None], ClusterMatch::NoMatch),
            (vec![Some(A), None, None], ClusterMatch::Unique(A)),
            (vec![Some(A), Some(A), Some(B)], ClusterMatch::Unique(A)),
            (vec![Some(B), Some(A), Some(A)], ClusterMatch::Unique(A)),
        ] {
            assert_eq!(census(None).add(&findings(&clusters), None), expected, "{clusters:?}");
        }
        // With one of three nodes down, no cluster has a majority.
        for clusters in [vec![Some(A), Some(B)], vec![Some(A), None, Some(B)]] {
            assert!(is_mixed(&census(None).add(&findings(&clusters), None)), "{clusters:?}");
            assert_eq!(census(Some(B)).add(&findings(&clusters), None), ClusterMatch::Unique(B));
        }
    }

    #[test]
    fn client_never_switches_clusters() {
        assert_eq!(census(None).add(&findings(&[None, Some(B)]), Some(A)), ClusterMatch::NoMatch);
        assert!(is_mixed(&census(None).add(&findings(&[Some(A), Some(B), Some(B)]), Some(A))));
        // A node that has responded still counts while it is down.
        let mut census = census(None);
        census.add(&findings(&[Some(A), Some(A), None]), None);
        assert_eq!(census.unresponsive(), [found(3, None).endpoint]);
        assert_eq!(census.add(&findings(&[None, None, Some(B)]), Some(A)), ClusterMatch::Unique(A));
        assert!(census.unresponsive().is_empty());
    }

    #[test]
    fn two_foundings_with_one_cluster_id_count_as_two_clusters() {
        let [first, second] = [1, 2].map(ClusterId::new);
        let verdict = |foundings: &[Option<ClusterId>], required| {
            let with = |(host, founding): (u8, &_)| ProbeResult {
                founding: *founding,
                ..found(host, Some(A))
            };
            let mut findings: Vec<_> = (1..).zip(foundings).map(with).collect();
            separate_foundings(&mut findings, required, None);
            census(required).add(&findings, required)
        };
        assert_eq!(verdict(&[Some(first), None], None), ClusterMatch::Unique(A));
        assert_eq!(verdict(&[Some(first), None], Some(first)), ClusterMatch::Unique(first));
        assert_eq!(
            verdict(&[Some(second), Some(first), Some(first)], None),
            ClusterMatch::Unique(first)
        );
        assert!(matches!(verdict(&[Some(first), Some(second)], None), ClusterMatch::Conflict(_)));
        assert_eq!(
            verdict(&[Some(first), Some(second)], Some(second)),
            ClusterMatch::Unique(second)
        );
        assert_eq!(verdict(&[Some(first), Some(second)], Some(A)), ClusterMatch::NoMatch);
    }

    #[test]
    fn only_host_names_and_address_lists_need_probing() {
        let needed = |list: &[&str]| {
            let list: Vec<_> = list.iter().map(|item| Endpoint::Tcp((*item).to_owned())).collect();
            ClusterIds::is_needed(&list)
        };
        assert!(!needed(&["10.0.0.1:1"]) && !needed(&["localhost:1"]) && !needed(&["[::1]:1"]));
        assert!(needed(&["tenure.example:1"]) && needed(&["127.0.0.1:1", "127.0.0.1:2"]));
        assert!(!ClusterIds::is_needed(&[
            Endpoint::Unix("/s".into()),
            Endpoint::Tcp("a:1".into())
        ]));
    }
}
