//! Finds the primary by asking a majority of the sentinels.
//!
//! A grant or renewal is accepted only if a majority of the sentinels still names its server
//! *after* it was issued, and a connection is made only to the server that a majority names. Any
//! two majorities share a sentinel, and a sentinel never reverts to an older configuration. So
//! every accepted renewal from the old primary was issued before any client connected to the new
//! one, which grants nothing for a full TTL from then on. This holds whether the old primary is
//! dead, paused, or partitioned together with the holder.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use core::time::Duration;
use futures_util::{StreamExt, stream::FuturesUnordered};
use redis::{Client, RedisError, aio::MultiplexedConnection};

use crate::{
    connector::Connector,
    error::{Failure, classify},
    url::{Address, Login},
};

/// The channel on which a sentinel announces a new primary.
pub(crate) const SWITCH_MASTER_CHANNEL: &str = "+switch-master";

/// One sentinel.
#[derive(Debug)]
struct Node {
    address: Address,
    connection: tokio::sync::Mutex<Option<MultiplexedConnection>>,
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
    /// All known sentinels by ID. Majorities are counted over this set.
    known: Mutex<BTreeMap<String, Arc<Node>>>,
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
        at: &Address,
    ) -> Result<(Client, MultiplexedConnection), RedisError> {
        let logins = match &self.logins {
            (Some(own), _) => vec![Some(own)],
            (None, Some(servers)) => vec![None, Some(servers)],
            (None, None) => vec![None],
        };
        self.connector.connect(at, &logins, 0).await
    }

    pub(crate) fn configured(&self) -> &[Address] {
        &self.configured
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Node>>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The primary that a majority names.
    pub(crate) async fn primary(&self) -> Result<Address, Failure> {
        self.discover().await?;
        self.poll_majority(None).await
    }

    /// Whether a majority still names this primary.
    pub(crate) async fn confirm(&self, address: &Address) -> Result<(), Failure> {
        self.poll_majority(Some(address)).await.map(|_| ())
    }

    /// Discovers all sentinels from the configured and previously known ones.
    async fn discover(&self) -> Result<(), Failure> {
        let mut addresses = self.configured.clone();
        addresses.extend(self.known().values().map(|node| node.address.clone()));
        addresses.sort();
        addresses.dedup();
        let mut pending: FuturesUnordered<_> =
            addresses.into_iter().map(|sentinel| self.query_peers(sentinel)).collect();
        let mut reports = Vec::new();
        let mut errors = Vec::new();
        while let Some(response) = pending.next().await {
            match response {
                Ok(response) => reports.push(response),
                Err(failure) => errors.push(failure),
            }
        }
        if reports.is_empty() {
            return Err(errors
                .pop()
                .unwrap_or_else(|| Failure::no_response("no sentinel responded")));
        }
        let found = merge_reports(&reports)?;
        let mut known = self.known();
        known.retain(|id, node| found.get(id) == Some(&node.address));
        for (id, address) in found {
            let connection = tokio::sync::Mutex::default();
            known.entry(id).or_insert_with(|| Arc::new(Node { address, connection }));
        }
        Ok(())
    }

    /// Asks one sentinel for its ID and its peers.
    async fn query_peers(&self, sentinel: Address) -> Result<PeerReport, Failure> {
        let query = async {
            let (_, mut connection) = self.connect(&sentinel).await?;
            // MYID was added in 6.2. Any other error also fails the next command.
            let id = redis::cmd("SENTINEL").arg("MYID").query_async(&mut connection).await.ok();
            let others: Vec<BTreeMap<String, String>> = redis::cmd("SENTINEL")
                .arg("SENTINELS")
                .arg(&self.name)
                .query_async(&mut connection)
                .await?;
            Ok((id, others))
        };
        let query = tokio::time::timeout(self.response_timeout, query).await;
        let (id, others) = match query {
            Err(_) => {
                return Err(Failure::no_response(format!(
                    "sentinel {sentinel}: no response in time"
                )));
            }
            Ok(Err(error)) => return Err(self.classify_error(&sentinel, &error)),
            Ok(Ok(response)) => response,
        };
        let others = others.into_iter().filter_map(|other| {
            let address =
                Address { host: other.get("ip")?.clone(), port: other.get("port")?.parse().ok()? };
            Some((other.get("runid")?.clone(), address))
        });
        let others = others.collect();
        Ok((id, sentinel, others))
    }

    fn classify_error(&self, sentinel: &Address, error: &RedisError) -> Failure {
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
        let nodes: Vec<_> = self.known().values().cloned().collect();
        let mut tally = Tally::new(nodes.len());
        let mut pending: FuturesUnordered<_> = nodes
            .iter()
            .map(|node| async move { (node, self.query_primary(node).await) })
            .collect();
        while let Some((node, response)) = pending.next().await {
            let Some(address) = tally.add(&node.address, response) else { continue };
            return match expected {
                Some(expected) if *expected != address => Err(Failure::no_response(format!(
                    "the sentinels have named {address} as the new primary"
                ))),
                _ => Ok(address),
            };
        }
        Err(Failure::no_response(tally.describe_failure(&self.name)))
    }

    /// Returns the cached connection or opens one. It is cloned rather than taken, because the
    /// query is cancelled as soon as the other sentinels form a majority.
    async fn connection_to(&self, node: &Node) -> Result<MultiplexedConnection, RedisError> {
        let mut cached = node.connection.lock().await;
        if let Some(connection) = &*cached {
            return Ok(connection.clone());
        }
        let (_, connection) = self.connect(&node.address).await?;
        *cached = Some(connection.clone());
        Ok(connection)
    }

    /// The primary that this sentinel names.
    async fn query_primary(&self, node: &Node) -> Option<Address> {
        // The connection's own timeout covers only the response; this one also covers connecting.
        let query = tokio::time::timeout(self.response_timeout * 2, async {
            let mut connection = self.connection_to(node).await?;
            let mut command = redis::cmd("SENTINEL");
            command.arg("GET-MASTER-ADDR-BY-NAME").arg(&self.name);
            let named = command.query_async::<Option<(String, u16)>>(&mut connection).await;
            if named.is_err() {
                *node.connection.lock().await = None;
            }
            named
        });
        let (host, port) = query.await.ok()?.ok()??;
        Some(Address { host, port })
    }
}

/// Merges the reports into one deduplicated set of sentinels.
fn merge_reports(reports: &[PeerReport]) -> Result<Peers, Failure> {
    let mut found: Peers = reports.iter().flat_map(|(_, _, others)| others.clone()).collect();
    let listed = found.clone();
    for (id, sentinel, others) in reports {
        let id = match id {
            Some(id) => id.clone(),
            None => infer_id(&listed, others, sentinel)?,
        };
        // Prefer the address at which it was reached over the one its peers report.
        found.insert(id, sentinel.clone());
    }
    Ok(found)
}

/// Infers the ID of a sentinel that does not report one: the ID that others list and it does not. A
/// sentinel that is counted twice could form a majority by itself.
fn infer_id(listed: &Peers, others: &Peers, sentinel: &Address) -> Result<String, Failure> {
    let missing: BTreeSet<_> = listed.keys().filter(|id| !others.contains_key(*id)).collect();
    let is_at_address = |id: &&&String| listed.get(**id) == Some(sentinel);
    match missing.len() {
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
        let named =
            self.votes_by_primary.iter().map(|(address, votes)| format!("{votes} name {address}"));
        let named: Vec<_> =
            named.chain([format!("{} did not respond", self.unresponsive.len())]).collect();
        let why = format!(
            "no majority of the {} sentinels names one primary ({}). Retrying",
            self.total,
            named.join(", ")
        );
        if self.unresponsive.is_empty() {
            why
        } else {
            // Sentinels never forget each other by themselves.
            format!(
                "{why}. Not responding: {}; if those were replaced, let each of the others forget \
                 them, one after another: SENTINEL RESET {name}",
                self.unresponsive.join(", ")
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16) -> Option<Address> {
        Some(Address { host: String::from("h"), port })
    }

    #[test]
    fn primary_needs_a_majority_of_all_sentinels() {
        let voter = at(9).unwrap();
        let mut tally = Tally::new(3);
        assert_eq!(tally.add(&voter, at(1)), None);
        assert_eq!(tally.add(&voter, None), None);
        assert!(
            tally.describe_failure("m").ends_with("SENTINEL RESET m"),
            "{}",
            tally.describe_failure("m")
        );
        assert_eq!(tally.add(&voter, at(1)), at(1));
        let mut split = Tally::new(4);
        for response in [at(1), at(1), at(2), at(2)] {
            assert_eq!(split.add(&voter, response), None, "two of four are no majority");
        }
        let why = split.describe_failure("m");
        assert!(why.contains("2 name h:1, 2 name h:2, 0 did not respond"), "{why}");
        assert_eq!(Tally::new(1).add(&voter, at(1)), at(1));
    }

    /// Each sentinel counts once, whether or not it reports its ID.
    #[test]
    fn old_sentinels_are_identified_from_peer_lists() {
        let sentinel = |port| at(port).unwrap();
        let all = |ids: &[u16]| -> Peers {
            ids.iter().map(|id| (format!("s{id}"), sentinel(*id))).collect()
        };
        let reports = [
            // Reached at a different address than its peers report.
            (None, sentinel(91), all(&[2, 3])),
            (None, sentinel(2), all(&[1, 3])),
            (Some(String::from("s3")), sentinel(3), all(&[1, 2])),
        ];
        let found = merge_reports(&reports).unwrap();
        assert_eq!(found.keys().collect::<Vec<_>>(), ["s1", "s2", "s3"]);
        assert_eq!(found["s1"], sentinel(91));
        // One sentinel responds at two addresses, and still counts as one of three.
        let twice = [(None, sentinel(91), all(&[2, 3])), (None, sentinel(1), all(&[2, 3]))];
        assert_eq!(merge_reports(&twice).unwrap().len(), 3);
        // It lacks two of the listed IDs, and neither has the address at which it was reached.
        let unclear = [(None, sentinel(91), all(&[3])), (None, sentinel(3), all(&[1, 2]))];
        assert!(merge_reports(&unclear).is_err());
    }
}
