//! What answers at the addresses that a client was given: whether it is one cluster, and which node
//! is nearest.

use std::{collections::BTreeMap, time::Duration};

use tenure_core::ClusterId;
use tenure_protocol::finder::Distance;
use tokio::{
    task::JoinSet,
    time::{Instant, timeout, timeout_at},
};

use crate::{
    client::{Endpoint, elsewhere, is_loopback},
    transport::{
        distance,
        handshake::{DialError, Dialling, Target, dial, resolve},
        this_host,
    },
    wire::Hello,
};

/// After the first answer, the others have four times as long as that took, and at least this.
const GRACE: Duration = Duration::from_millis(250);

/// One address behind an endpoint: a name may stand for several.
type Place = (Endpoint, String);

/// What was found at one address.
#[derive(Debug)]
pub(super) struct Finding {
    pub(super) endpoint: Endpoint,
    pub(super) address: String,
    pub(super) answer: Result<(ClusterId, Distance), DialError>,
    pub(super) founding: Option<ClusterId>,
}

/// Clusters that were founded with the same peers share their cluster id. Where that matters, this
/// replaces the cluster id of a finding by its founding id, so that they count as different clusters.
/// `wanted` is the id that the client asks for, and `pinned` the founding id that it has seen.
pub(super) fn separate_foundings(
    findings: &mut [Finding],
    wanted: Option<ClusterId>,
    pinned: Option<ClusterId>,
) {
    let ids = |finding: &Finding| Some((finding.answer.as_ref().ok()?.0, finding.founding?));
    let seen: Vec<_> = findings.iter().filter_map(ids).chain(wanted.zip(pinned)).collect();
    for finding in findings {
        let (Ok((cluster, _)), Some(founding)) = (&mut finding.answer, finding.founding) else {
            continue;
        };
        let has_twin = seen.iter().any(|(id, other)| id == cluster && *other != founding);
        if wanted == Some(founding) || (has_twin && pinned != Some(founding)) {
            *cluster = founding;
        }
    }
}

/// Asks all addresses at the same time which node is there. Ends soon after the first answer: a
/// host that is down must not hold up a client that has found others.
pub(super) async fn look(endpoints: &[Endpoint], hello: &Hello, how: &Dialling) -> Vec<Finding> {
    if endpoints.is_empty() {
        return Vec::new();
    }
    let hello = Hello { cluster: None, host: elsewhere(), ..hello.clone() };
    let how = Dialling { local_proof: false, ..how.clone() };
    let places = places(endpoints, how.deadline).await;
    let begun = Instant::now();
    let mut looking = JoinSet::new();
    for (number, (endpoint, address)) in places.iter().cloned().enumerate() {
        let hello = hello.clone();
        let how = how.clone();
        looking.spawn(async move {
            let target = match &endpoint {
                Endpoint::Tcp(_) => Target::Tcp(&address),
                Endpoint::Unix(path) => Target::Unix(path),
            };
            (number, dial(target, &hello, &how).await.map(|dialled| dialled.welcome))
        });
    }
    let mut answers: Vec<_> = places.iter().map(|_| None).collect();
    let mut until = None;
    loop {
        let next = match until {
            Some(until) => timeout_at(until, looking.join_next()).await.ok().flatten(),
            None => looking.join_next().await,
        };
        let Some(joined) = next else { break };
        let Ok((number, answer)) = joined else { continue };
        if answer.is_ok() && until.is_none() {
            until = Some(Instant::now() + (begun.elapsed() * 4).max(GRACE));
        }
        answers[number] = Some(answer);
    }
    let waited = begun.elapsed();
    let ours = this_host();
    let found = places.into_iter().zip(answers).map(|((endpoint, address), answer)| {
        let welcome = answer.unwrap_or(Err(DialError::Silent(waited)));
        let founding = welcome.as_ref().ok().and_then(|welcome| welcome.founding);
        let answer = welcome.map(|welcome| (welcome.cluster, distance(&welcome.host, &ours)));
        Finding { endpoint, address, answer, founding }
    });
    found.collect()
}

/// All addresses. A name that cannot be looked up stands for itself.
async fn places(endpoints: &[Endpoint], deadline: Duration) -> Vec<Place> {
    let looking: Vec<_> = endpoints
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
    let mut places = Vec::new();
    for looked in looking {
        if let Ok((endpoint, addresses)) = looked.await {
            places.extend(addresses.into_iter().map(|address| (endpoint.clone(), address)));
        }
    }
    places
}

/// What the given addresses have said so far.
#[derive(Debug)]
pub(super) struct Census {
    /// The only cluster that will do, when the caller has said so.
    named: Option<ClusterId>,
    said: BTreeMap<Place, Option<ClusterId>>,
    /// Whether the cluster is known, or there is nothing to compare.
    is_settled: bool,
    /// Which two clusters were found, in words.
    conflict: Option<String>,
}

/// What follows from a census.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// No node that will do has answered yet.
    Nobody,
    /// The nodes are of this cluster, but for a few that are not used.
    One(ClusterId),
    /// The nodes are of several clusters, and none has most of the addresses.
    Several(String),
}

impl Census {
    pub(super) fn new(given: &[Endpoint], named: Option<ClusterId>) -> Self {
        Self { named, said: BTreeMap::new(), is_settled: !Self::is_needed(given), conflict: None }
    }

    /// Whether there is anything to compare. A list with a socket file was written by the cluster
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
        self.named.is_some()
    }

    pub(super) fn is_settled(&self) -> bool {
        self.is_settled
    }

    pub(super) fn conflict(&self) -> Option<&str> {
        self.conflict.as_deref()
    }

    /// Adds what was found. `ours` is the cluster that this client has found before.
    pub(super) fn add(&mut self, found: &[Finding], ours: Option<ClusterId>) -> Verdict {
        for Finding { endpoint, address, answer, .. } in found {
            let place = (endpoint.clone(), address.clone());
            let said = self.said.entry(place).or_default();
            // A node that has answered once is remembered while it is down.
            *said = answer.as_ref().ok().map(|(cluster, _)| *cluster).or(*said);
        }
        let verdict = self.verdict(ours);
        (self.is_settled, self.conflict) = match &verdict {
            Verdict::Nobody => (self.is_settled, None),
            Verdict::One(_) => (true, None),
            Verdict::Several(why) => {
                // All are asked again, and a node that is gone by then counts no more.
                self.said.clear();
                (false, Some(why.clone()))
            }
        };
        verdict
    }

    /// Whether a node has ever answered at this endpoint.
    pub(super) fn has_heard(&self, endpoint: &Endpoint) -> bool {
        self.said.iter().any(|((at, _), said)| at == endpoint && said.is_some())
    }

    /// Endpoints that never answered, where a node may still turn up.
    pub(super) fn unheard(&self) -> Vec<Endpoint> {
        let silent = self.said.iter().filter(|(_, said)| said.is_none());
        // `localhost` has an address in each family, and one of them is enough.
        let silent = silent.filter(|((at, _), _)| !(at.is_here() && self.has_heard(at)));
        let mut silent: Vec<_> = silent.map(|((endpoint, _), _)| endpoint.clone()).collect();
        silent.dedup();
        silent
    }

    /// Which cluster counts.
    ///
    /// Two clusters are two leaders, each with tokens of its own. If clients went to the node that
    /// answers first, one could be elected by one cluster, and the next by the other. The cluster
    /// with more than half of the addresses is the same for all clients that were given them,
    /// whatever their order.
    fn verdict(&self, ours: Option<ClusterId>) -> Verdict {
        let said = || self.said.iter().filter_map(|((_, at), said)| said.map(|said| (at, said)));
        if let Some(named) = self.named {
            let is_there = said().any(|(_, cluster)| cluster == named);
            return if is_there { Verdict::One(named) } else { Verdict::Nobody };
        }
        let Some((first, one)) = said().next() else { return Verdict::Nobody };
        let Some((second, other)) = said().find(|(_, cluster)| *cluster != one) else {
            return match ours {
                Some(ours) if ours != one => Verdict::Nobody,
                _ => Verdict::One(one),
            };
        };
        let count = |wanted| said().filter(|(_, cluster)| *cluster == wanted).count();
        let most = said().map(|(_, cluster)| cluster).max_by_key(|cluster| count(*cluster));
        match most.filter(|most| count(*most) * 2 > self.said.len()) {
            Some(most) if ours.is_none_or(|ours| ours == most) => Verdict::One(most),
            _ => Verdict::Several(format!(
                "{first} belongs to cluster {one}, and {second} to cluster {other}: two clusters are \
                 two leaders. Name the nodes of one of them, or say which one is meant: \
                 ?cluster={one}"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: ClusterId = ClusterId::new(0xa);
    const B: ClusterId = ClusterId::new(0xb);

    fn found(host: u8, cluster: Option<ClusterId>) -> Finding {
        let address = format!("10.0.0.{host}:7400");
        let answer = match cluster {
            Some(cluster) => Ok((cluster, Distance::Elsewhere)),
            None => Err(DialError::Closed),
        };
        Finding { endpoint: Endpoint::Tcp(address.clone()), address, answer, founding: None }
    }

    fn findings(clusters: &[Option<ClusterId>]) -> Vec<Finding> {
        (1..).zip(clusters).map(|(host, it)| found(host, *it)).collect()
    }

    fn census(named: Option<ClusterId>) -> Census {
        Census::new(&[1, 2].map(|host| found(host, None).endpoint), named)
    }

    fn is_mixed(verdict: &Verdict) -> bool {
        matches!(verdict, Verdict::Several(why)
            if why.contains(&A.to_string()) && why.contains(&B.to_string()))
    }

    #[test]
    fn addresses_of_two_clusters_are_one_cluster_only_for_whoever_has_most_of_them() {
        for (clusters, expected) in [
            (vec![None, None], Verdict::Nobody),
            (vec![Some(A), None, None], Verdict::One(A)),
            (vec![Some(A), Some(A), Some(B)], Verdict::One(A)),
            (vec![Some(B), Some(A), Some(A)], Verdict::One(A)),
        ] {
            assert_eq!(census(None).add(&findings(&clusters), None), expected, "{clusters:?}");
        }
        // With one of three down, no cluster has most of them.
        for clusters in [vec![Some(A), Some(B)], vec![Some(A), None, Some(B)]] {
            assert!(is_mixed(&census(None).add(&findings(&clusters), None)), "{clusters:?}");
            assert_eq!(census(Some(B)).add(&findings(&clusters), None), Verdict::One(B));
        }
    }

    #[test]
    fn whoever_contends_keeps_its_cluster_and_never_goes_over_to_another() {
        assert_eq!(census(None).add(&findings(&[None, Some(B)]), Some(A)), Verdict::Nobody);
        assert!(is_mixed(&census(None).add(&findings(&[Some(A), Some(B), Some(B)]), Some(A))));
        // A node that has answered counts while it is down.
        let mut census = census(None);
        census.add(&findings(&[Some(A), Some(A), None]), None);
        assert_eq!(census.unheard(), [found(3, None).endpoint]);
        assert_eq!(census.add(&findings(&[None, None, Some(B)]), Some(A)), Verdict::One(A));
        assert!(census.unheard().is_empty());
    }

    #[test]
    fn two_foundings_with_one_cluster_id_count_as_two_clusters() {
        let [first, second] = [1, 2].map(ClusterId::new);
        let verdict = |foundings: &[Option<ClusterId>], named| {
            let with = |(host, founding): (u8, &_)| Finding {
                founding: *founding,
                ..found(host, Some(A))
            };
            let mut findings: Vec<_> = (1..).zip(foundings).map(with).collect();
            separate_foundings(&mut findings, named, None);
            census(named).add(&findings, named)
        };
        assert_eq!(verdict(&[Some(first), None], None), Verdict::One(A));
        assert_eq!(verdict(&[Some(first), None], Some(first)), Verdict::One(first));
        assert_eq!(verdict(&[Some(second), Some(first), Some(first)], None), Verdict::One(first));
        assert!(matches!(verdict(&[Some(first), Some(second)], None), Verdict::Several(_)));
        assert_eq!(verdict(&[Some(first), Some(second)], Some(second)), Verdict::One(second));
        assert_eq!(verdict(&[Some(first), Some(second)], Some(A)), Verdict::Nobody);
    }

    #[test]
    fn one_address_needs_no_comparison_and_a_name_may_be_several() {
        let needed = |list: &[&str]| {
            let list: Vec<_> = list.iter().map(|it| Endpoint::Tcp((*it).to_owned())).collect();
            Census::is_needed(&list)
        };
        assert!(!needed(&["10.0.0.1:1"]) && !needed(&["localhost:1"]) && !needed(&["[::1]:1"]));
        assert!(needed(&["tenure.example:1"]) && needed(&["127.0.0.1:1", "127.0.0.1:2"]));
        assert!(!Census::is_needed(&[Endpoint::Unix("/s".into()), Endpoint::Tcp("a:1".into())]));
    }
}
