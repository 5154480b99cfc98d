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
    wire::{Hello, Welcome},
};

/// After the first response, wait four times its latency for the others, but at least this long.
const MIN_GRACE_PERIOD: Duration = Duration::from_millis(250);

/// An endpoint and one of the addresses that it resolves to.
type ResolvedAddress = (Endpoint, String);

#[derive(Debug)]
pub(super) struct ProbeResult {
    pub(super) endpoint: Endpoint,
    pub(super) address: String,
    pub(super) result: Result<(ClusterId, Distance), DialError>,
    pub(super) founding_id: Option<ClusterId>,
}

/// Clusters that were founded with the same peers share their cluster id, and differ only in their
/// random founding id. Where that matters, this replaces the cluster id in a probe result by the
/// founding id, so that they count as different clusters. `wanted_id` is the id that the client
/// asks for, and `pinned_founding_id` the founding id that the client has already seen.
pub(super) fn disambiguate_by_founding_id(
    probe_results: &mut [ProbeResult],
    wanted_id: Option<ClusterId>,
    pinned_founding_id: Option<ClusterId>,
) {
    let ids = |probe: &ProbeResult| Some((probe.result.as_ref().ok()?.0, probe.founding_id?));
    let seen_ids: Vec<_> =
        probe_results.iter().filter_map(ids).chain(wanted_id.zip(pinned_founding_id)).collect();
    for probe in probe_results {
        let (Ok((cluster, _)), Some(founding)) = (&mut probe.result, probe.founding_id) else {
            continue;
        };
        let is_ambiguous = seen_ids.iter().any(|(id, other)| id == cluster && *other != founding);
        if wanted_id == Some(founding) || (is_ambiguous && pinned_founding_id != Some(founding)) {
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
    let hello = Hello { host: anonymous_host(), ..hello.clone() };
    let dial_options = DialOptions { local_proof: false, ..dial_options.clone() };
    let resolved = resolve_all(endpoints, dial_options.timeout).await;
    let started_at = Instant::now();
    let mut tasks = JoinSet::new();
    for (index, (endpoint, address)) in resolved.iter().cloned().enumerate() {
        let hello = hello.clone();
        let dial_options = dial_options.clone();
        tasks.spawn(async move {
            let target = match &endpoint {
                Endpoint::Tcp(_) => Target::Tcp(&address),
                Endpoint::Unix(path) => Target::Unix(path),
            };
            (index, probe(target, &hello, &dial_options).await)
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
            grace_deadline =
                Some(Instant::now() + (started_at.elapsed() * 4).max(MIN_GRACE_PERIOD));
        }
        results[index] = Some(result);
    }
    let elapsed = started_at.elapsed();
    let local_host = this_host();
    let probe_results = resolved.into_iter().zip(results).map(|((endpoint, address), result)| {
        let welcome = result.unwrap_or(Err(DialError::NoResponse(elapsed)));
        let founding = welcome.as_ref().ok().and_then(|welcome| welcome.founding);
        let result = welcome.map(|welcome| (welcome.cluster, distance(&welcome.host, &local_host)));
        ProbeResult { endpoint, address, result, founding_id: founding }
    });
    probe_results.collect()
}

/// Asks a node for its cluster.
///
/// The first dial names no cluster, so that a node of any cluster responds. A node that reports another id
/// and no founding id may just be starting, and the id that we want may be its founding id. So a second dial
/// names that id: a rejection confirms another cluster, and a node that cannot tell yet counts as
/// unavailable.
async fn probe(
    target: Target<'_>,
    hello: &Hello,
    options: &DialOptions,
) -> Result<Welcome, DialError> {
    let welcome = dial(target, &Hello { cluster: None, ..hello.clone() }, options).await?.welcome;
    if welcome.founding.is_some() || hello.cluster.is_none_or(|id| id == welcome.cluster) {
        return Ok(welcome);
    }
    match dial(target, hello, options).await {
        Err(DialError::Rejected(_)) => Ok(welcome),
        result => result.map(|connection| connection.welcome),
    }
}

/// Resolves all endpoints. A name that fails to resolve is kept as it is.
async fn resolve_all(endpoints: &[Endpoint], resolve_timeout: Duration) -> Vec<ResolvedAddress> {
    let tasks: Vec<_> = endpoints
        .iter()
        .cloned()
        .map(|endpoint| {
            let name = endpoint.to_string();
            let is_name = matches!(endpoint, Endpoint::Tcp(_));
            tokio::spawn(async move {
                let resolved = async { if is_name { resolve(&name).await.ok() } else { None } };
                let resolved = timeout(resolve_timeout, resolved).await.ok().flatten();
                let addresses = match resolved {
                    Some(socket_addrs) => socket_addrs.iter().map(ToString::to_string).collect(),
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
    /// `None` for an address that was probed, but has never responded.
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
    pub(super) fn new(configured_endpoints: &[Endpoint], required: Option<ClusterId>) -> Self {
        Self {
            required,
            reported: BTreeMap::new(),
            is_settled: !Self::needs_probing(configured_endpoints),
            conflict: None,
        }
    }

    /// Whether the endpoints could lead to different clusters: there are several, or one host name that may
    /// resolve to several nodes. A list with a unix socket needs no check, because the cluster itself wrote
    /// it.
    fn needs_probing(endpoints: &[Endpoint]) -> bool {
        match endpoints {
            [] => false,
            [Endpoint::Tcp(address)] => {
                !is_loopback(address) && address.parse::<std::net::SocketAddr>().is_err()
            }
            several => several.iter().all(|endpoint| matches!(endpoint, Endpoint::Tcp(_))),
        }
    }

    pub(super) fn is_explicit(&self) -> bool {
        self.required.is_some()
    }

    pub(super) fn is_settled(&self) -> bool {
        self.is_settled
    }

    pub(super) fn conflict(&self) -> Option<&str> {
        self.conflict.as_deref()
    }

    /// Records probe results. `previous_cluster` is the cluster that this client used before.
    pub(super) fn add(
        &mut self,
        probe_results: &[ProbeResult],
        previous_cluster: Option<ClusterId>,
    ) -> ClusterMatch {
        for ProbeResult { endpoint, address, result, .. } in probe_results {
            let key = (endpoint.clone(), address.clone());
            let id = self.reported.entry(key).or_default();
            // Keep a node's last reported id while it is down.
            *id = result.as_ref().ok().map(|(cluster, _)| *cluster).or(*id);
        }
        let decision = self.decide(previous_cluster);
        (self.is_settled, self.conflict) = match &decision {
            ClusterMatch::NoMatch => (self.is_settled, None),
            ClusterMatch::Unique(_) => (true, None),
            ClusterMatch::Conflict(reason) => {
                // Probe all addresses again, so that a node that has gone no longer counts.
                self.reported.clear();
                (false, Some(reason.clone()))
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
        let unresponsive = self.reported.iter().filter(|(_, id)| id.is_none());
        // `localhost` has an address in each family, and one of them is enough.
        let unresponsive = unresponsive.filter(|((address, _), _)| {
            !(address.is_on_this_host() && self.has_responded(address))
        });
        let mut unresponsive: Vec<_> =
            unresponsive.map(|((endpoint, _), _)| endpoint.clone()).collect();
        unresponsive.dedup();
        unresponsive
    }

    /// Decides which cluster to use.
    ///
    /// Two clusters mean two leaders with independent tokens. If each client used the first node to
    /// respond, clients could be elected by different clusters. The cluster with a majority of the
    /// addresses is the same for all clients with that list, in any order.
    fn decide(&self, previous_cluster: Option<ClusterId>) -> ClusterMatch {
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
            return match previous_cluster {
                Some(previous_cluster) if previous_cluster != first_id => ClusterMatch::NoMatch,
                _ => ClusterMatch::Unique(first_id),
            };
        };
        let count = |wanted_id| reported().filter(|(_, cluster)| *cluster == wanted_id).count();
        let majority = reported().map(|(_, cluster)| cluster).max_by_key(|cluster| count(*cluster));
        match majority.filter(|majority| count(*majority) * 2 > self.reported.len()) {
            Some(majority)
                if previous_cluster.is_none_or(|previous_cluster| previous_cluster == majority) =>
            {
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

    fn probe_result(host: u8, cluster: Option<ClusterId>) -> ProbeResult {
        let address = format!("10.0.0.{host}:7400");
        let result = match cluster {
            Some(cluster) => Ok((cluster, Distance::Elsewhere)),
            None => Err(DialError::Closed),
        };
        ProbeResult { endpoint: Endpoint::Tcp(address.clone()), address, result, founding_id: None }
    }

    fn probe_results(clusters: &[Option<ClusterId>]) -> Vec<ProbeResult> {
        (1..).zip(clusters).map(|(host, item)| probe_result(host, *item)).collect()
    }

    fn cluster_ids(required: Option<ClusterId>) -> ClusterIds {
        ClusterIds::new(&[1, 2].map(|host| probe_result(host, None).endpoint), required)
    }

    fn is_conflict(cluster_match: &ClusterMatch) -> bool {
        matches!(cluster_match, ClusterMatch::Conflict(reason)
            if reason.contains(&A.to_string()) && reason.contains(&B.to_string()))
    }

    #[test]
    fn cluster_with_majority_of_addresses_wins() {
        for (clusters, expected) in [
            (vec![None, None], ClusterMatch::NoMatch),
            (vec![Some(A), None, None], ClusterMatch::Unique(A)),
            (vec![Some(A), Some(A), Some(B)], ClusterMatch::Unique(A)),
            (vec![Some(B), Some(A), Some(A)], ClusterMatch::Unique(A)),
        ] {
            assert_eq!(
                cluster_ids(None).add(&probe_results(&clusters), None),
                expected,
                "{clusters:?}"
            );
        }
        // With one of three nodes down, no cluster has a majority.
        for clusters in [vec![Some(A), Some(B)], vec![Some(A), None, Some(B)]] {
            assert!(
                is_conflict(&cluster_ids(None).add(&probe_results(&clusters), None)),
                "{clusters:?}"
            );
            assert_eq!(
                cluster_ids(Some(B)).add(&probe_results(&clusters), None),
                ClusterMatch::Unique(B)
            );
        }
    }

    #[test]
    fn client_never_switches_clusters() {
        assert_eq!(
            cluster_ids(None).add(&probe_results(&[None, Some(B)]), Some(A)),
            ClusterMatch::NoMatch
        );
        assert!(is_conflict(
            &cluster_ids(None).add(&probe_results(&[Some(A), Some(B), Some(B)]), Some(A))
        ));
        // A node that has responded still counts while it is down.
        let mut cluster_ids = cluster_ids(None);
        cluster_ids.add(&probe_results(&[Some(A), Some(A), None]), None);
        assert_eq!(cluster_ids.unresponsive(), [probe_result(3, None).endpoint]);
        assert_eq!(
            cluster_ids.add(&probe_results(&[None, None, Some(B)]), Some(A)),
            ClusterMatch::Unique(A)
        );
        assert!(cluster_ids.unresponsive().is_empty());
    }

    #[test]
    fn same_cluster_id_with_different_founding_ids_is_two_clusters() {
        let [first, second] = [1, 2].map(ClusterId::new);
        let cluster_match = |foundings: &[Option<ClusterId>], required| {
            let probe_with_founding_id = |(host, founding): (u8, &_)| ProbeResult {
                founding_id: *founding,
                ..probe_result(host, Some(A))
            };
            let mut probe_results: Vec<_> =
                (1..).zip(foundings).map(probe_with_founding_id).collect();
            disambiguate_by_founding_id(&mut probe_results, required, None);
            cluster_ids(required).add(&probe_results, required)
        };
        assert_eq!(cluster_match(&[Some(first), None], None), ClusterMatch::Unique(A));
        assert_eq!(cluster_match(&[Some(first), None], Some(first)), ClusterMatch::Unique(first));
        assert_eq!(
            cluster_match(&[Some(second), Some(first), Some(first)], None),
            ClusterMatch::Unique(first)
        );
        assert!(matches!(
            cluster_match(&[Some(first), Some(second)], None),
            ClusterMatch::Conflict(_)
        ));
        assert_eq!(
            cluster_match(&[Some(first), Some(second)], Some(second)),
            ClusterMatch::Unique(second)
        );
        assert_eq!(cluster_match(&[Some(first), Some(second)], Some(A)), ClusterMatch::NoMatch);
    }

    #[test]
    fn only_host_names_and_address_lists_need_probing() {
        let needed = |list: &[&str]| {
            let list: Vec<_> = list.iter().map(|item| Endpoint::Tcp((*item).to_owned())).collect();
            ClusterIds::needs_probing(&list)
        };
        assert!(!needed(&["10.0.0.1:1"]) && !needed(&["localhost:1"]) && !needed(&["[::1]:1"]));
        assert!(needed(&["tenure.example:1"]) && needed(&["127.0.0.1:1", "127.0.0.1:2"]));
        assert!(!ClusterIds::needs_probing(&[
            Endpoint::Unix("/s".into()),
            Endpoint::Tcp("a:1".into())
        ]));
    }
}
