//! Finds the primary by asking a majority of the sentinels.
//!
//! A grant or renewal is accepted only if a majority of the sentinels still reports its server as
//! the primary *after* it was issued, and a connection is made only to the server that a majority
//! reports. Any two majorities share a sentinel, and a sentinel never reverts to an older
//! configuration. So every accepted renewal from the old primary was issued before any client
//! connected to the new primary, which grants nothing for a full TTL from then on. This holds
//! whether the old primary is dead, paused, or partitioned together with the holder.
//!
//! A sentinel forgets its peers on `SENTINEL RESET`, so its own list does not define the majority:
//! see [`count_voters`].

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use core::time::Duration;
use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use parking_lot::Mutex;
use redis::RedisError;
use tokio::{
    sync::mpsc::{UnboundedSender, unbounded_channel},
    task::AbortHandle,
};

use crate::{
    connector::{CommandConnection, Connector, ServerClient},
    error::{Failure, FailureKind, classify, is_permission_denied},
    url::{Address, Login},
};

/// The channel on which a sentinel announces a new primary.
pub(crate) const SWITCH_MASTER_CHANNEL: &str = "+switch-master";

#[derive(Debug)]
struct SentinelNode {
    address: Address,
    connection: tokio::sync::Mutex<Option<CommandConnection>>,
}

/// Sentinel addresses by ID.
type Peers = BTreeMap<String, Address>;

/// A sentinel's own ID (`None` before 6.2), the address at which it was reached, and its peers.
type PeerReport = (Option<String>, Address, Peers);

#[derive(Debug)]
pub(crate) struct Sentinels {
    configured: Vec<Address>,
    name: String,
    connector: Arc<Connector>,
    /// The login of the sentinels, and that of the servers.
    logins: (Option<Login>, Option<Login>),
    response_timeout: Duration,
    known: Mutex<Membership>,
}

#[derive(Debug, Default)]
struct Membership {
    /// The sentinels by ID.
    nodes: BTreeMap<String, Arc<SentinelNode>>,
    /// Majorities are counted over this number, which may exceed that of `nodes`.
    voters: usize,
    /// The task of the latest discovery. A new discovery aborts it, so that its outdated reports cannot
    /// overwrite newer ones.
    discovery: Option<AbortHandle>,
}

impl Sentinels {
    pub(crate) fn new(
        configured: Vec<Address>,
        name: &str,
        connector: Arc<Connector>,
        logins: (Option<Login>, Option<Login>),
        response_timeout: Duration,
    ) -> Self {
        let name = name.to_owned();
        Self { configured, name, connector, logins, response_timeout, known: Mutex::default() }
    }

    /// Connects to one sentinel. Without sentinel credentials, tries no password and then the
    /// servers' password, since both setups are common.
    pub(crate) async fn connect(
        &self,
        address: &Address,
    ) -> Result<(ServerClient, CommandConnection), RedisError> {
        let logins = match &self.logins {
            (Some(sentinel_login), _) => vec![Some(sentinel_login)],
            (None, Some(server_login)) => vec![None, Some(server_login)],
            (None, None) => vec![None],
        };
        self.connector.connect(address, &logins, 0).await
    }

    pub(crate) fn configured(&self) -> &[Address] {
        &self.configured
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the primary that a majority of the sentinels reports. It asks them twice: `discover` finds out
    /// which sentinels exist, and so how large a majority is, and `poll_majority` then collects their votes.
    pub(crate) async fn primary(self: &Arc<Self>) -> Result<Address, Failure> {
        let (results_tx, mut results) = unbounded_channel();
        let task = tokio::spawn(Arc::clone(self).discover(results_tx));
        self.known.lock().discovery.replace(task.abort_handle()).inspect(AbortHandle::abort);
        results.recv().await.ok_or_else(|| Failure::no_response("no sentinel responded"))??;
        self.poll_majority(None).await
    }

    /// Checks that a majority of the sentinels still reports this primary.
    pub(crate) async fn confirm(&self, address: &Address) -> Result<(), Failure> {
        self.poll_majority(Some(address)).await.map(|_| ())
    }

    /// The sentinels that give no response.
    pub(crate) async fn unreachable(&self) -> Vec<Address> {
        let probes = self.addresses().into_iter().map(|address| async move {
            self.query_peers(address.clone()).await.is_err().then_some(address)
        });
        let silent = join_all(probes).await.into_iter().flatten();
        // One sentinel may appear twice: under its address in the URL, and under the one that its peers
        // use. To avoid listing it twice, prefer the URL's addresses.
        let (in_url, others): (Vec<_>, _) = silent.partition(|it| self.configured.contains(it));
        if in_url.is_empty() { others } else { in_url }
    }

    /// The configured and the known sentinels.
    fn addresses(&self) -> BTreeSet<Address> {
        let known = self.known.lock();
        known.nodes.values().map(|node| &node.address).chain(&self.configured).cloned().collect()
    }

    /// Discovers all sentinels, and sends the first result as soon as a majority has responded. The
    /// slower ones still count afterwards: their peers may know them by an address that we cannot use.
    async fn discover(self: Arc<Self>, results: UnboundedSender<Result<(), Failure>>) {
        let mut pending: FuturesUnordered<_> =
            self.addresses().into_iter().map(|sentinel| self.query_peers(sentinel)).collect();
        let mut reports = Vec::new();
        while let Some(response) = pending.next().await {
            match response {
                Ok(report) => reports.push(report),
                Err(failure) if pending.is_empty() && reports.is_empty() => {
                    _ = results.send(Err(failure));
                    return;
                }
                Err(_) => {}
            }
            if pending.is_empty() || self.is_majority(&reports) {
                _ = results.send(self.update_membership(&reports));
            }
        }
    }

    fn is_majority(&self, reports: &[PeerReport]) -> bool {
        let Ok(discovered) = merge_reports(reports) else { return false };
        let voters = count_voters(self.known.lock().voters, &self.configured, reports, &discovered);
        count_responding(reports, &discovered) > voters / 2
    }

    fn update_membership(&self, reports: &[PeerReport]) -> Result<(), Failure> {
        let discovered = merge_reports(reports)?;
        let mut known = self.known.lock();
        known.voters = count_voters(known.voters, &self.configured, reports, &discovered);
        known.nodes.retain(|id, node| discovered.get(id) == Some(&node.address));
        for (id, address) in discovered {
            let connection = tokio::sync::Mutex::default();
            known.nodes.entry(id).or_insert_with(|| Arc::new(SentinelNode { address, connection }));
        }
        Ok(())
    }

    /// Asks one sentinel for its ID and its peers.
    async fn query_peers(&self, sentinel: Address) -> Result<PeerReport, Failure> {
        let query = async {
            let (_, mut connection) = self.connect(&sentinel).await?;
            // MYID was added in 6.2. Any other error also fails the next command.
            let id = redis::cmd("SENTINEL").arg("MYID").query_async(&mut connection).await.ok();
            let peers: Vec<BTreeMap<String, String>> = redis::cmd("SENTINEL")
                .arg("SENTINELS")
                .arg(&self.name)
                .query_async(&mut connection)
                .await?;
            Ok((id, peers))
        };
        let query = tokio::time::timeout(self.response_timeout, query).await;
        let (id, peers) = match query {
            Err(_) => {
                return Err(Failure::no_response(format!(
                    "sentinel {sentinel}: the request timed out"
                )));
            }
            Ok(Err(error)) => return Err(self.classify_error(&sentinel, &error)),
            Ok(Ok(response)) => response,
        };
        let peers = peers.into_iter().filter_map(|other| {
            let address =
                Address { host: other.get("ip")?.clone(), port: other.get("port")?.parse().ok()? };
            Some((other.get("runid")?.clone(), address))
        });
        let peers = peers.collect();
        Ok((id, sentinel, peers))
    }

    pub(crate) fn classify_error(&self, sentinel: &Address, error: &RedisError) -> Failure {
        if is_permission_denied(error) {
            return Failure::unusable(format!(
                "sentinel {sentinel}: this user lacks the required permissions (-NOPERM). On a \
                 sentinel it needs: +@connection +sentinel|myid +sentinel|sentinels \
                 +sentinel|get-master-addr-by-name +subscribe &{SWITCH_MASTER_CHANNEL}"
            ));
        }
        let text = error.to_string();
        if text.contains("No such master") {
            return Failure::unusable(format!(
                "the sentinel at {sentinel} knows no primary named {:?}: see `sentinel \
                 monitor` in its configuration",
                self.name
            ));
        }
        if text.contains("unknown command") {
            return Failure::unusable(format!(
                "{sentinel} is not a Sentinel. Name the sentinels (usually port 26379), or use \
                 redis://{sentinel} for a Redis without them"
            ));
        }
        let (failure, _) = classify(error);
        Failure { message: format!("sentinel {sentinel}: {}", failure.message), ..failure }
    }

    /// Queries all sentinels until a majority agrees.
    async fn poll_majority(&self, expected: Option<&Address>) -> Result<Address, Failure> {
        let (nodes, mut tally): (Vec<_>, _) = {
            let known = self.known.lock();
            (known.nodes.values().cloned().collect(), Tally::new(known.voters))
        };
        let mut refusals = Vec::new();
        let mut pending: FuturesUnordered<_> = nodes
            .iter()
            .map(|node| async move { (node, self.query_primary(node).await) })
            .collect();
        while let Some((node, response)) = pending.next().await {
            let response = response.unwrap_or_else(|error| {
                let failure = self.classify_error(&node.address, &error);
                refusals.extend((failure.kind == FailureKind::Unusable).then_some(failure));
                None
            });
            let Some(address) = tally.add(&node.address, response) else { continue };
            return match expected {
                Some(expected) if *expected != address => Err(Failure::no_response(format!(
                    "the sentinels have named {address} as the new primary"
                ))),
                _ => Ok(address),
            };
        }
        // If half of the sentinels refuse us, the rest can never form a majority.
        let is_permanent = refusals.len() * 2 >= tally.total;
        let summary = tally.describe_failure(&self.name);
        Err(match refusals.pop() {
            Some(refusal) if is_permanent => refusal,
            Some(refusal) => Failure::no_response(format!("{}; {summary}", refusal.message)),
            None => Failure::no_response(summary),
        })
    }

    /// Returns the cached connection or opens one. It is cloned rather than taken, because the
    /// query is cancelled as soon as the other sentinels form a majority.
    async fn connection_to(&self, node: &SentinelNode) -> Result<CommandConnection, RedisError> {
        let mut cached = node.connection.lock().await;
        if let Some(connection) = &*cached {
            return Ok(connection.clone());
        }
        let (_, connection) = self.connect(&node.address).await?;
        *cached = Some(connection.clone());
        Ok(connection)
    }

    /// Returns the primary that this sentinel reports.
    async fn query_primary(&self, node: &SentinelNode) -> Result<Option<Address>, RedisError> {
        // The connection's own timeout covers only the response; this one also covers connecting.
        let query = tokio::time::timeout(self.response_timeout * 2, async {
            let mut connection = self.connection_to(node).await?;
            let mut command = redis::cmd("SENTINEL");
            command.arg("GET-MASTER-ADDR-BY-NAME").arg(&self.name);
            let reply = command.query_async::<Option<(String, u16)>>(&mut connection).await;
            if reply.is_err() {
                *node.connection.lock().await = None;
            }
            reply
        });
        Ok(query.await.unwrap_or(Ok(None))?.map(|(host, port)| Address { host, port }))
    }
}

/// The number of sentinels over which majorities are counted. A partitioned minority must not be able to
/// lower it and so become a majority. It therefore includes all sentinels in the URL, and falls below
/// `previous` only if more than `previous / 2` sentinels have responded.
fn count_voters(
    previous: usize,
    configured: &[Address],
    reports: &[PeerReport],
    discovered: &Peers,
) -> usize {
    let report_of = |address: &Address| reports.iter().find(|(_, sentinel, _)| sentinel == address);
    // Two addresses count once if they report the same ID.
    let in_url: BTreeSet<_> = configured
        .iter()
        .map(|address| report_of(address).and_then(|(id, ..)| id.as_ref()).ok_or(address))
        .collect();
    let responding = count_responding(reports, discovered);
    let voters = discovered.len().max(in_url.len());
    if responding > previous / 2 { voters } else { voters.max(previous) }
}

/// The number of distinct sentinels among the reports.
fn count_responding(reports: &[PeerReport], discovered: &Peers) -> usize {
    let has_report =
        |address: &&Address| reports.iter().any(|(_, sentinel, _)| sentinel == *address);
    discovered.values().filter(has_report).count()
}

/// Merges the reports into one deduplicated set of sentinels.
fn merge_reports(reports: &[PeerReport]) -> Result<Peers, Failure> {
    let mut merged: Peers = reports.iter().flat_map(|(_, _, peers)| peers.clone()).collect();
    let all_peers = merged.clone();
    for (id, sentinel, peers) in reports {
        let id = match id {
            Some(id) => id.clone(),
            None => infer_id(&all_peers, peers, sentinel)?,
        };
        // Peers may still list its predecessor at this address, which would give it two votes.
        merged.retain(|_, address| address != sentinel);
        // Prefer the address at which the sentinel was reached over the address that its peers
        // report.
        merged.insert(id, sentinel.clone());
    }
    Ok(merged)
}

/// Infers the ID of a sentinel that does not report its own: it is the ID that other sentinels list
/// as a peer and this sentinel does not. A sentinel that is counted twice could form a majority by
/// itself.
fn infer_id(all_peers: &Peers, peers: &Peers, sentinel: &Address) -> Result<String, Failure> {
    let missing: BTreeSet<_> = all_peers.keys().filter(|id| !peers.contains_key(*id)).collect();
    let is_at_address = |id: &&&String| all_peers.get(**id) == Some(sentinel);
    match missing.len() {
        // No report lists this sentinel, so a placeholder serves as its ID.
        0 => Ok(String::from("the one that responded")),
        1 => Ok(missing.into_iter().next().cloned().unwrap_or_default()),
        _ => missing.iter().find(is_at_address).map(|id| (*id).clone()).ok_or_else(|| {
            Failure::no_response(format!(
                "the sentinel at {sentinel} is older than 6.2 and does not report its ID, and it does \
                 not know all others yet. Retrying; name the sentinels by the addresses \
                 by which they know each other"
            ))
        }),
    }
}

/// Counts votes for primaries until one has a majority.
#[derive(Debug)]
struct Tally {
    total: usize,
    unresponsive: Vec<String>,
    votes_by_primary: BTreeMap<Address, usize>,
}

impl Tally {
    fn new(total: usize) -> Self {
        Self { total, unresponsive: Vec::new(), votes_by_primary: BTreeMap::new() }
    }

    /// Records a vote, and returns the primary if it now has a majority.
    fn add(&mut self, voter: &Address, response: Option<Address>) -> Option<Address> {
        let Some(address) = response else {
            self.unresponsive.push(voter.to_string());
            return None;
        };
        let votes = self.votes_by_primary.entry(address.clone()).or_default();
        *votes += 1;
        (*votes > self.total / 2).then_some(address)
    }

    fn describe_failure(&self, name: &str) -> String {
        let vote_counts =
            self.votes_by_primary.iter().map(|(address, votes)| format!("{votes} name {address}"));
        let missing = self.total - self.votes_by_primary.values().sum::<usize>();
        let vote_counts: Vec<_> =
            vote_counts.chain([format!("{missing} did not respond")]).collect();
        let message = format!(
            "no majority of the {} sentinels names one primary ({}). Retrying",
            self.total,
            vote_counts.join(", ")
        );
        if missing == 0 {
            message
        } else if self.unresponsive.is_empty() {
            format!(
                "{message}. If sentinels were removed permanently, restart this process with a URL that names the others"
            )
        } else {
            // Sentinels never forget each other by themselves. A reset also drops the replicas,
            // which a sentinel learns again only from the primary.
            format!(
                "{message}. Not responding: {}; only if those are gone permanently, and not just cut off: \
                 while the primary is up, run SENTINEL RESET {name} on the others, one after another, and \
                 then restart this process with a URL that names only those",
                self.unresponsive.join(", ")
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vote_for(port: u16) -> Option<Address> {
        Some(Address { host: String::from("h"), port })
    }

    #[test]
    fn primary_needs_a_majority_of_all_sentinels() {
        let voter = vote_for(9).unwrap();
        let mut tally = Tally::new(3);
        assert_eq!(tally.add(&voter, vote_for(1)), None);
        assert_eq!(tally.add(&voter, None), None);
        assert!(
            tally.describe_failure("m").contains("primary is up, run SENTINEL RESET m "),
            "{}",
            tally.describe_failure("m")
        );
        assert_eq!(tally.add(&voter, vote_for(1)), vote_for(1));
        let mut split = Tally::new(4);
        for response in [vote_for(1), vote_for(1), vote_for(2), vote_for(2)] {
            assert_eq!(split.add(&voter, response), None, "two of four are no majority");
        }
        let message = split.describe_failure("m");
        assert!(message.contains("2 name h:1, 2 name h:2, 0 did not respond"), "{message}");
        assert_eq!(Tally::new(1).add(&voter, vote_for(1)), vote_for(1));
    }

    /// Each sentinel counts once, whether or not it reports its ID.
    #[test]
    fn old_sentinels_are_identified_from_peer_lists() {
        let sentinel = |port| vote_for(port).unwrap();
        let peers_with_ids = |ids: &[u16]| -> Peers {
            ids.iter().map(|id| (format!("s{id}"), sentinel(*id))).collect()
        };
        let reports = [
            // Reached at a different address than its peers report.
            (None, sentinel(91), peers_with_ids(&[2, 3])),
            (None, sentinel(2), peers_with_ids(&[1, 3])),
            (Some(String::from("s3")), sentinel(3), peers_with_ids(&[1, 2])),
        ];
        let merged = merge_reports(&reports).unwrap();
        assert_eq!(merged.keys().collect::<Vec<_>>(), ["s1", "s2", "s3"]);
        assert_eq!(merged["s1"], sentinel(91));
        // One sentinel responds at two addresses, and still counts as one of three.
        let twice = [
            (None, sentinel(91), peers_with_ids(&[2, 3])),
            (None, sentinel(1), peers_with_ids(&[2, 3])),
        ];
        assert_eq!(merge_reports(&twice).unwrap().len(), 3);
        // The first sentinel omits two of the listed IDs, and neither has the address at which it
        // was reached.
        let ambiguous = [
            (None, sentinel(91), peers_with_ids(&[3])),
            (None, sentinel(3), peers_with_ids(&[1, 2])),
        ];
        assert!(merge_reports(&ambiguous).is_err());
    }

    #[test]
    fn only_a_majority_lowers_the_number_of_voters() {
        let sentinel = |port: &u16| vote_for(*port).unwrap();
        // Each sentinel that responds was reset. Ports 1 and 11 reach the same one.
        let voters = |previous, in_url: &[u16], responding: &[u16]| {
            let report =
                |port: &u16| (Some(format!("s{}", port % 10)), sentinel(port), Peers::new());
            let reports: Vec<_> = responding.iter().map(report).collect();
            let configured: Vec<_> = in_url.iter().map(sentinel).collect();
            count_voters(previous, &configured, &reports, &merge_reports(&reports).unwrap())
        };
        assert_eq!(voters(0, &[1, 2, 3], &[1]), 3);
        assert_eq!(voters(3, &[1], &[1, 11]), 3);
        assert_eq!(voters(4, &[1], &[1, 2, 3]), 3);
        assert_eq!(voters(0, &[1, 11], &[1, 11]), 1);
    }

    #[test]
    fn sentinel_does_not_inherit_the_vote_of_its_predecessor() {
        let [first, second] = [1, 2].map(|port| vote_for(port).unwrap());
        let reports = [
            (Some(String::from("new")), first.clone(), Peers::new()),
            (Some(String::from("other")), second, Peers::from([(String::from("old"), first)])),
        ];
        assert_eq!(merge_reports(&reports).unwrap().keys().collect::<Vec<_>>(), ["new", "other"]);
    }
}
