//! Who the primary is, by the word of a majority of the sentinels.
//!
//! A grant or a renewal is believed only if a majority of the sentinels still named the server
//! that gave it *after* it was given; a connection is made only to the server that a majority
//! names. Two majorities share a sentinel, and no sentinel ever goes back to an older
//! configuration. So every renewal that the old primary gave, and that was believed, was given
//! before anybody connected to the new one; and there nobody is granted anything for a whole
//! ttl from then on. That holds whatever became of the old primary: dead, paused, or cut off
//! together with the holder.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use core::time::Duration;
use futures_util::{StreamExt, stream::FuturesUnordered};
use redis::{Client, RedisError, aio::MultiplexedConnection};

use crate::{
    door::Door,
    location::{Address, Login},
    trouble::{Trouble, understood},
};

/// What a sentinel announces a new primary on.
pub(crate) const SWITCH: &str = "+switch-master";

/// One sentinel.
#[derive(Debug)]
struct Node {
    address: Address,
    connection: tokio::sync::Mutex<Option<MultiplexedConnection>>,
}

/// Sentinels by their ids, and where they are.
type Peers = BTreeMap<String, Address>;

/// What a sentinel says: who it is, unless it is older than 6.2, where it was reached, and who the
/// others are.
type Introduction = (Option<String>, Address, Peers);

#[derive(Debug)]
pub(crate) struct Sentinels {
    configured: Vec<Address>,
    name: String,
    door: Arc<Door>,
    /// The login of the sentinels, and that of the servers.
    logins: (Option<Login>, Option<Login>),
    patience: Duration,
    /// All that are known, by their own ids: a majority is one of these.
    known: Mutex<BTreeMap<String, Arc<Node>>>,
}

impl Sentinels {
    pub(crate) fn new(
        configured: Vec<Address>,
        name: &str,
        door: Arc<Door>,
        logins: (Option<Login>, Option<Login>),
        patience: Duration,
    ) -> Self {
        let name = name.to_owned();
        Self { configured, name, door, logins, patience, known: Mutex::default() }
    }

    /// Connects to one. Many have no password where their servers have one, and others have the
    /// same.
    pub(crate) async fn enter(
        &self,
        at: &Address,
    ) -> Result<(Client, MultiplexedConnection), RedisError> {
        let ways = match &self.logins {
            (Some(own), _) => vec![Some(own)],
            (None, Some(servers)) => vec![None, Some(servers)],
            (None, None) => vec![None],
        };
        self.door.enter(at, &ways, 0).await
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
    pub(crate) async fn primary(&self) -> Result<Address, Trouble> {
        self.discover().await?;
        self.asked(None).await
    }

    /// Whether a majority still names this primary.
    pub(crate) async fn confirm(&self, address: &Address) -> Result<(), Trouble> {
        self.asked(Some(address)).await.map(|_| ())
    }

    /// Learns of all sentinels from those that were named and those known before.
    async fn discover(&self) -> Result<(), Trouble> {
        let mut places = self.configured.clone();
        places.extend(self.known().values().map(|node| node.address.clone()));
        places.sort();
        places.dedup();
        let mut asked: FuturesUnordered<_> =
            places.into_iter().map(|place| self.peers(place)).collect();
        let (mut answers, mut troubles) = (Vec::new(), Vec::new());
        while let Some(answer) = asked.next().await {
            match answer {
                Ok(answer) => answers.push(answer),
                Err(trouble) => troubles.push(trouble),
            }
        }
        if answers.is_empty() {
            return Err(troubles.pop().unwrap_or_else(|| Trouble::silent("no sentinel answers")));
        }
        let found = everybody(&answers)?;
        let mut known = self.known();
        known.retain(|id, node| found.get(id) == Some(&node.address));
        for (id, address) in found {
            let connection = tokio::sync::Mutex::default();
            known.entry(id).or_insert_with(|| Arc::new(Node { address, connection }));
        }
        Ok(())
    }

    /// Who this one is, and what it says about the others.
    async fn peers(&self, place: Address) -> Result<Introduction, Trouble> {
        let asked = async {
            let (_, mut connection) = self.enter(&place).await?;
            // Not known before 6.2. Whatever else is wrong shows with the next question.
            let id = redis::cmd("SENTINEL").arg("MYID").query_async(&mut connection).await.ok();
            let others: Vec<BTreeMap<String, String>> = redis::cmd("SENTINEL")
                .arg("SENTINELS")
                .arg(&self.name)
                .query_async(&mut connection)
                .await?;
            Ok((id, others))
        };
        let asked = tokio::time::timeout(self.patience, asked).await;
        let (id, others) = match asked {
            Err(_) => return Err(Trouble::silent(format!("sentinel {place}: no answer in time"))),
            Ok(Err(error)) => return Err(self.explained(&place, &error)),
            Ok(Ok(answer)) => answer,
        };
        let others = others.into_iter().filter_map(|other| {
            let address =
                Address { host: other.get("ip")?.clone(), port: other.get("port")?.parse().ok()? };
            Some((other.get("runid")?.clone(), address))
        });
        let others = others.collect();
        Ok((id, place, others))
    }

    fn explained(&self, place: &Address, error: &RedisError) -> Trouble {
        let text = error.to_string();
        if text.contains("No such master") {
            return Trouble::unusable(format!(
                "the sentinel at {place} knows no primary of the name {:?}: see `sentinel \
                 monitor` in its configuration",
                self.name
            ));
        }
        if text.contains("unknown command") {
            return Trouble::unusable(format!(
                "{place} is no Sentinel. Name the sentinels (usually port 26379), or use \
                 redis://{place} for a Redis without them"
            ));
        }
        let (trouble, _) = understood(error);
        Trouble { why: format!("sentinel {place}: {}", trouble.why), ..trouble }
    }

    /// Asks all until a majority has said the same.
    async fn asked(&self, wanted: Option<&Address>) -> Result<Address, Trouble> {
        let nodes: Vec<_> = self.known().values().cloned().collect();
        let mut count = Count::of(nodes.len());
        let mut asked: FuturesUnordered<_> =
            nodes.iter().map(|node| async move { (node, self.named_by(node).await) }).collect();
        while let Some((node, answer)) = asked.next().await {
            let Some(address) = count.add(&node.address, answer) else { continue };
            return match wanted {
                Some(wanted) if *wanted != address => Err(Trouble::silent(format!(
                    "the sentinels have named {address} as the new primary"
                ))),
                _ => Ok(address),
            };
        }
        Err(Trouble::silent(count.why(&self.name)))
    }

    /// The connection of before, or a new one. It is shared, not lent: the question is dropped
    /// as soon as the others have made a majority.
    async fn connected(&self, node: &Node) -> Result<MultiplexedConnection, RedisError> {
        let mut kept = node.connection.lock().await;
        if let Some(connection) = &*kept {
            return Ok(connection.clone());
        }
        let (_, connection) = self.enter(&node.address).await?;
        *kept = Some(connection.clone());
        Ok(connection)
    }

    /// The primary that this sentinel names.
    async fn named_by(&self, node: &Node) -> Option<Address> {
        // The connection has the same limit for its answer; this one covers making it too.
        let asked = tokio::time::timeout(self.patience * 2, async {
            let mut connection = self.connected(node).await?;
            let mut ask = redis::cmd("SENTINEL");
            ask.arg("GET-MASTER-ADDR-BY-NAME").arg(&self.name);
            let named = ask.query_async::<Option<(String, u16)>>(&mut connection).await;
            if named.is_err() {
                *node.connection.lock().await = None;
            }
            named
        });
        let (host, port) = asked.await.ok()?.ok()??;
        Some(Address { host, port })
    }
}

/// All sentinels there are, each once, by what some of them say.
fn everybody(answers: &[Introduction]) -> Result<Peers, Trouble> {
    let mut found: Peers = answers.iter().flat_map(|(_, _, others)| others.clone()).collect();
    let listed = found.clone();
    for (id, place, others) in answers {
        let id = match id {
            Some(id) => id.clone(),
            None => own_id(&listed, others, place)?,
        };
        // Where one was reached is better than where others say that it is.
        found.insert(id, place.clone());
    }
    Ok(found)
}

/// The id of a sentinel that does not say it: the one that all others list and it does not. Counted
/// twice, it could make a majority by itself.
fn own_id(listed: &Peers, others: &Peers, place: &Address) -> Result<String, Trouble> {
    let missing: BTreeSet<_> = listed.keys().filter(|id| !others.contains_key(*id)).collect();
    let here = |id: &&&String| listed.get(**id) == Some(place);
    match missing.len() {
        0 => Ok(String::from("the one that answers")),
        1 => Ok(missing.into_iter().next().cloned().unwrap_or_default()),
        _ => missing.iter().find(here).map(|id| (*id).clone()).ok_or_else(|| {
            Trouble::silent(format!(
                "the sentinel at {place} is older than 6.2 and does not say who it is, and it does \
                 not know all others yet. It is asked again; name the sentinels by the addresses \
                 by which they know each other"
            ))
        }),
    }
}

/// Counts the primaries that are named, until one has a majority.
#[derive(Debug)]
struct Count {
    all: usize,
    silent: Vec<String>,
    named: BTreeMap<Address, usize>,
}

impl Count {
    fn of(all: usize) -> Self {
        Self { all, silent: Vec::new(), named: BTreeMap::new() }
    }

    /// The winner, when this answer has made one.
    fn add(&mut self, by: &Address, answer: Option<Address>) -> Option<Address> {
        let Some(address) = answer else {
            self.silent.push(by.to_string());
            return None;
        };
        let votes = self.named.entry(address.clone()).or_default();
        *votes += 1;
        (*votes > self.all / 2).then_some(address)
    }

    fn why(&self, name: &str) -> String {
        let named = self.named.iter().map(|(address, votes)| format!("{votes} name {address}"));
        let named: Vec<_> = named.chain([format!("{} are silent", self.silent.len())]).collect();
        let why = format!(
            "no majority of the {} sentinels names one primary ({}). It is asked again",
            self.all,
            named.join(", ")
        );
        match self.silent.is_empty() {
            true => why,
            // Sentinels never forget each other by themselves.
            false => format!(
                "{why}. Silent: {}; if those were replaced, let each of the others forget them, one \
                 after another: SENTINEL RESET {name}",
                self.silent.join(", ")
            ),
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
    fn only_a_majority_of_all_decides() {
        let by = at(9).unwrap();
        let mut count = Count::of(3);
        assert_eq!(count.add(&by, at(1)), None);
        assert_eq!(count.add(&by, None), None);
        assert!(count.why("m").ends_with("SENTINEL RESET m"), "{}", count.why("m"));
        assert_eq!(count.add(&by, at(1)), at(1));
        let mut split = Count::of(4);
        for answer in [at(1), at(1), at(2), at(2)] {
            assert_eq!(split.add(&by, answer), None, "two of four are no majority");
        }
        let why = split.why("m");
        assert!(why.contains("2 name h:1, 2 name h:2, 0 are silent"), "{why}");
        assert_eq!(Count::of(1).add(&by, at(1)), at(1));
    }

    /// Each counts once, whether it says who it is or not.
    #[test]
    fn old_sentinels_are_told_by_who_lists_them() {
        let place = |port| at(port).unwrap();
        let all = |ids: &[u16]| -> Peers {
            ids.iter().map(|id| (format!("s{id}"), place(*id))).collect()
        };
        let answers = [
            // Reached by another name than the others have for it.
            (None, place(91), all(&[2, 3])),
            (None, place(2), all(&[1, 3])),
            (Some(String::from("s3")), place(3), all(&[1, 2])),
        ];
        let found = everybody(&answers).unwrap();
        assert_eq!(found.keys().collect::<Vec<_>>(), ["s1", "s2", "s3"]);
        assert_eq!(found["s1"], place(91));
        // One sentinel alone answers, by two names: still one of three.
        let twice = [(None, place(91), all(&[2, 3])), (None, place(1), all(&[2, 3]))];
        assert_eq!(everybody(&twice).unwrap().len(), 3);
        // Two are new to it, and none is where it was reached.
        let unclear = [(None, place(91), all(&[3])), (None, place(3), all(&[1, 2]))];
        assert!(everybody(&unclear).is_err());
    }
}
