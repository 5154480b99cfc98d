//! How a node gets its identity: by founding a cluster, joining one, or coming back.

use std::net::SocketAddr;

use core::time::Duration;
use tenure_core::{
    NodeName,
    ledger::{Ledger, Outcome, Role, Versions},
};
use tenure_replica::{MemberWish, Restored, Wish};

use super::{
    NodeConfig, NodeError, Start, alone,
    error::random,
    founders::{begun, cluster_id, founding_members, heed_directory, new_cluster, waits},
    introduction::{Acquaintance, others},
    own_name::listen_towards_peers,
};
use crate::{
    client::{Client, ClientOptions, Endpoint},
    storage::{Addresses, DataDir, Expectation, Identity, Peers, Storage},
    tls::{Bearer, Credentials},
    transport::Listener,
    wire::{ClusterView, MemberView},
};

/// A node with its place in a cluster.
#[derive(Debug)]
pub(super) struct Seat {
    pub(super) config: NodeConfig,
    pub(super) identity: Identity,
    pub(super) directory: DataDir,
    pub(super) address: String,
    /// Where the nodes are that keep the log, as a relay knows them.
    pub(super) voters: Vec<String>,
    /// Where else to ask for them.
    pub(super) contacts: Vec<String>,
    pub(super) credentials: Option<Credentials>,
}

impl Seat {
    /// All of these addresses, each once.
    pub(super) fn addresses(&self) -> Vec<String> {
        let contacts = self.contacts.iter().filter(|it| !self.voters.contains(it));
        self.voters.iter().chain(contacts).cloned().collect()
    }
}

/// What a replica begins with.
#[derive(Debug)]
pub(super) struct Memory {
    pub(super) storage: Storage,
    pub(super) restored: Restored,
    /// The ledger of a new cluster.
    pub(super) founding: Option<Ledger>,
    /// The node founds a cluster, or has founded the one that it is in.
    pub(super) founds: bool,
    /// Nodes to talk to until the log names the members.
    pub(super) acquaintances: Vec<Acquaintance>,
}

/// Everything a node needs before it serves.
#[derive(Debug)]
pub(super) struct Outfit {
    pub(super) joined: Seat,
    /// None when the node keeps no log.
    pub(super) memory: Option<Memory>,
    pub(super) listener: Listener,
}

/// Longest wait for the cluster to take this node in.
const JOIN: Duration = Duration::from_secs(30);
/// Name of the socket file in the data directory.
const SOCKET: &str = "node.sock";

pub(super) async fn prepare(mut config: NodeConfig) -> Result<Outfit, NodeError> {
    check(&config)?;
    let credentials = credentials(&config)?;
    let expected = Expectation { name: Some(config.name.clone()), ..Expectation::default() };
    let mut directory = DataDir::open(&config.data_dir, Some(&expected))?;
    heed_directory(&mut config, &mut directory)?;
    let mut listener = Listener::bind(&config.listen, Some(&config.data_dir.join(SOCKET)))?;
    listen_towards_peers(&mut listener, &config).await?;
    let mut address = match &config.advertise {
        Some(address) => address.clone(),
        None => listener.address().to_string(),
    };
    let mut acquaintances = Vec::new();
    let mut founding = None;
    if let Start::Join { contacts } = &config.start
        && waits(&directory)
        && are_elsewhere(contacts, &directory, credentials.as_ref()).await?
    {
        directory.forget_founding()?;
    }
    match &config.start {
        Start::Found { peers, cluster } => {
            let members = founding_members(peers);
            let (id, own) =
                members.find(&config.name).ok_or_else(|| not_in(peers, &config.name))?;
            if config.advertise.is_none() {
                address.clone_from(&own.address);
            }
            let founded = cluster_id(peers, cluster.as_deref());
            if config.founders_missing && alone::is_new(&directory, id)? {
                alone::check_lost(&config, peers, founded, credentials.as_ref()).await?;
                alone::begin(&mut directory, founded, id, &members)?;
            } else if directory.identity().is_none() {
                let founded = new_cluster(peers, cluster.as_deref())?;
                let (name, number) = (config.name.clone(), random()?);
                let identity = Identity { cluster: founded, node: id, name, directory: number };
                let peers = peers.iter().cloned().collect();
                directory.found(identity, &Peers { peers, cluster: cluster.clone() })?;
            }
            // The node may have joined since, under another id.
            let founds = directory.identity().is_some_and(|it| it.node == id);
            founding = founds.then(|| Ledger::new(members));
        }
        Start::Join { contacts } => match directory.identity() {
            // A member asks nobody before it serves: when all are started again together, each would
            // wait for an answer of the others before it answers them.
            Some(_) => {
                // Where the others know it.
                let known = Addresses::remembered(&config.data_dir).map(|it| it.address);
                if let Some(known) = known.filter(|known| *known != address)
                    && config.advertise.is_none()
                {
                    if leads_to(&known, listener.address()).await {
                        address = known;
                    } else if listener.address().ip().is_unspecified() {
                        return Err(NodeError::Moved { name: config.name, known, address });
                    } else {
                        tracing::info!(%known, %address, "this node has moved, and tells the others");
                    }
                }
                // Whoever is given contacts asks them: they may know that the cluster was founded, and that
                // this node has lost its log.
                if contacts.is_empty() {
                    founding = begun(&directory);
                }
            }
            None => {
                let credentials = credentials.as_ref();
                let view = join(&config, contacts, &address, &mut directory, credentials).await?;
                acquaintances = others(view, &config.name);
            }
        },
    }
    let free = config.listen.ends_with(":0");
    let listen = if free { listener.address().to_string() } else { config.listen.clone() };
    directory.remember_place(&Addresses { listen, address: address.clone() })?;
    let Some(identity) = directory.identity().cloned() else { return Err(NodeError::Died) };
    let voters = directory.voters()?;
    let memory = match voters {
        Some(_) => None,
        None => {
            let (storage, restored) = Storage::open(&directory)?;
            // Also when it is given contacts: it may have founded a cluster by mistake before.
            let founds = begun(&directory).is_some();
            let founding = founding.filter(|_| restored == Restored::default());
            Some(Memory { storage, restored, founding, founds, acquaintances })
        }
    };
    let contacts = match &config.start {
        Start::Join { contacts } => contacts.clone(),
        Start::Found { peers, .. } if voters.is_none() => {
            let others = peers.iter().filter(|(name, _)| *name != config.name);
            others.map(|(_, address)| address.clone()).collect()
        }
        // A relay knows the voters, and the founders may be gone.
        Start::Found { .. } => Vec::new(),
    };
    let voters = voters.unwrap_or_default();
    Ok(Outfit {
        joined: Seat { config, identity, directory, address, voters, contacts, credentials },
        memory,
        listener,
    })
}

/// Whether one address leads to the other, as far as this machine can tell: it may be written in
/// another way, or this node listens on all addresses.
async fn leads_to(known: &str, listens: SocketAddr) -> bool {
    let Ok(mut found) = tokio::net::lookup_host(known).await else { return false };
    let everywhere = listens.ip().is_unspecified();
    found.any(|at| at == listens || (everywhere && at.port() == listens.port()))
}

/// What a relay begins with when it is to keep the log from now on.
pub(super) fn enrol(joined: &Seat) -> Result<Memory, NodeError> {
    joined.directory.begin_log()?;
    let (storage, restored) = Storage::open(&joined.directory)?;
    let acquaintances = Vec::new();
    Ok(Memory { storage, restored, founding: None, founds: false, acquaintances })
}

/// The certificates, which must be those of this node.
fn credentials(config: &NodeConfig) -> Result<Option<Credentials>, NodeError> {
    let Some(files) = &config.certificates else { return Ok(None) };
    crate::secrets::warn_if_exposed(&files.key);
    let name = config.name.clone();
    let credentials = match Credentials::load(files.clone()) {
        Ok(credentials) => credentials,
        Err(source) => return Err(NodeError::Certificates { name, source }),
    };
    match credentials.own().bearer {
        Some(bearer) if bearer != Bearer::Node(name.clone()) => {
            Err(NodeError::Bearer { name, bearer, path: files.cert.clone() })
        }
        _ => Ok(Some(credentials)),
    }
}

fn check(config: &NodeConfig) -> Result<(), NodeError> {
    let least = config.heartbeat * 3;
    if config.heartbeat.is_zero() || config.election_timeout < least {
        return Err(NodeError::Config(format!(
            "an election timeout of {:?} is too short for a heartbeat of {:?}: at least {least:?} \
             is needed, so that two lost heartbeats do not start an election",
            config.election_timeout, config.heartbeat,
        )));
    }
    let longest = config.election_timeout;
    if let Some(least) = config.election_timeout_least.filter(|least| *least > longest) {
        return Err(NodeError::Config(format!(
            "an election timeout between {least:?} and {longest:?}: the first must not be the longer \
             one"
        )));
    }
    if let Start::Found { peers, .. } = &config.start {
        let mut names: Vec<_> = peers.iter().map(|(name, _)| name).collect();
        names.sort();
        if let Some(twice) = names.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(NodeError::Config(format!("the list of peers names {} twice", twice[0])));
        }
        let mut addresses: Vec<_> = peers.iter().map(|(_, address)| address).collect();
        addresses.sort();
        if let Some(twice) = addresses.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(NodeError::Config(format!(
                "the list of peers gives the address {} to two nodes",
                twice[0]
            )));
        }
        if peers.len() > 7 {
            return Err(NodeError::Config(format!(
                "{} founding voters are too many: 3 or 5 survive one or two failures, 7 survive \
                 three; let the others join with --join",
                peers.len()
            )));
        }
    }
    Ok(())
}

fn not_in(peers: &[(NodeName, String)], name: &NodeName) -> NodeError {
    let names: Vec<_> = peers.iter().map(|(name, _)| name.to_string()).collect();
    NodeError::NotInPeers { name: name.clone(), peers: names.join(", ") }
}

/// Whether a founder that has found nobody is told to join another cluster than the one that it waited for.
async fn are_elsewhere(
    contacts: &[String],
    directory: &DataDir,
    credentials: Option<&Credentials>,
) -> Result<bool, NodeError> {
    if contacts.is_empty() {
        return Ok(false);
    }
    let there = reach(contacts, credentials).await?.connected().map(|it| it.cluster);
    Ok(there.is_some() && there != directory.identity().map(|own| own.cluster))
}

async fn reach(
    contacts: &[String],
    credentials: Option<&Credentials>,
) -> Result<Client, NodeError> {
    let endpoints = contacts.iter().cloned().map(Endpoint::Tcp).collect();
    let options = ClientOptions { credentials: credentials.cloned(), ..ClientOptions::default() };
    let failed = |source| NodeError::Join { contacts: contacts.join(", "), source };
    Client::connect(endpoints, options).await.map_err(failed)
}

async fn join(
    config: &NodeConfig,
    contacts: &[String],
    address: &str,
    directory: &mut DataDir,
    credentials: Option<&Credentials>,
) -> Result<ClusterView, NodeError> {
    let failed = |source| NodeError::Join { contacts: contacts.join(", "), source };
    let client = reach(contacts, credentials).await?;
    let number = random()?;
    let wish = MemberWish::Add {
        name: config.name.clone(),
        address: address.to_owned(),
        directory: number,
        zone: config.zone.clone(),
        speaks: Versions::HERE,
    };
    // Repeated under one name until it is answered: many may join at the same time.
    match client.with_timeout(JOIN).wish(Wish::Member(wish)).await.map_err(failed)? {
        Outcome::Member { id } => {
            // Asked where the wish was answered, so it shows what the wish has led to.
            let view = client.cluster().await.map_err(failed)?;
            let name = config.name.clone();
            let identity = Identity { cluster: view.cluster, node: id, name, directory: number };
            let plain = |it: &MemberView| it.id == id && it.role == Role::Relay;
            let voters = view.members.iter().any(plain).then(|| addresses_of_voters(&view));
            directory.join(identity, &view.replaces, voters.as_deref())?;
            Ok(view)
        }
        Outcome::Refused(refusal) => {
            Err(NodeError::Refused { name: config.name.clone(), why: refusal.to_string() })
        }
        other => Err(NodeError::Refused { name: config.name.clone(), why: format!("{other:?}") }),
    }
}

fn addresses_of_voters(view: &ClusterView) -> Vec<String> {
    let keeping = view.members.iter().filter(|member| member.role != Role::Relay);
    keeping.map(|member| member.address.clone()).collect()
}

#[cfg(test)]
mod tests {
    use std::{io::ErrorKind, net::TcpListener, path::Path};

    use tenure_core::{ClusterId, NodeId};
    use tenure_replica::RaftRole;
    use tokio::time::timeout;

    use super::*;
    use crate::{
        node::{Node, Notice},
        storage::replaced,
        transport::{
            self,
            handshake::{DialError, Dialling, Target, dial},
            tests::PATIENCE,
        },
        wire::Rejected,
    };

    fn free_address() -> String {
        TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string()
    }

    async fn start(root: &Path, name: &NodeName, listen: &str, start: Start) -> Node {
        let (name, data_dir) = (name.clone(), root.join(name.as_str()));
        Node::start(NodeConfig::new(name, data_dir, listen.to_owned(), start)).await.unwrap()
    }

    /// The first notice of this kind.
    async fn says(node: &mut Node, kind: impl Fn(&Notice) -> bool) -> Notice {
        let mut notices = node.notices().unwrap();
        let said = async {
            loop {
                let notice = notices.recv().await.unwrap();
                if kind(&notice) {
                    return notice;
                }
            }
        };
        timeout(PATIENCE, said).await.expect("it says so")
    }

    /// Only the recovered node told old ones that their cluster goes on as another. When it was lost,
    /// nobody did.
    #[tokio::test]
    async fn a_node_that_joins_learns_which_clusters_its_own_took_the_place_of() {
        let (root, free) = (tempfile::tempdir().unwrap(), free_address());
        let [one, two] = ["one", "two"].map(|name| NodeName::new(name).unwrap());
        let peers = vec![(one.clone(), free.clone())];
        let replaces = [ClusterId::new(5), ClusterId::new(6)];
        let identity = Identity {
            cluster: cluster_id(&peers, None),
            node: NodeId::new(1).unwrap(),
            name: one.clone(),
            directory: 7,
        };
        let mut directory = DataDir::open(root.path().join("one"), None).unwrap();
        directory.join(identity, &replaces, None).unwrap();
        drop(directory);
        let founds = Start::Found { peers, cluster: None };
        let _first = start(root.path(), &one, &free, founds).await;
        let contacts = vec![free.clone()];
        let _second = start(root.path(), &two, "127.0.0.1:0", Start::Join { contacts }).await;
        assert_eq!(replaced(&root.path().join("two")), replaces);
    }

    /// When all nodes were started again with `--join`, each waited for the others, which did not answer
    /// yet.
    #[tokio::test]
    async fn a_member_with_a_log_asks_no_contact_when_it_is_started_again() {
        let (root, free) = (tempfile::tempdir().unwrap(), free_address());
        let one = NodeName::new("one").unwrap();
        let founds = Start::Found { peers: vec![(one.clone(), free.clone())], cluster: None };
        let mut node = start(root.path(), &one, &free, founds).await;
        node.commits().unwrap().recv().await.unwrap();
        node.stop();
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        silent.set_nonblocking(true).unwrap();
        let contacts = vec![silent.local_addr().unwrap().to_string()];
        let _again = start(root.path(), &one, &free, Start::Join { contacts }).await;
        assert_eq!(silent.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    }

    /// A cluster of two whose first node has lost its disk. Gives the second one.
    async fn widow(root: &Path, one: &NodeName, at: &str) -> Node {
        let peers = vec![(one.clone(), at.to_owned())];
        let first = start(root, one, at, Start::Found { peers, cluster: None }).await;
        let joins = Start::Join { contacts: vec![at.to_owned()] };
        let mut second = start(root, &NodeName::new("two").unwrap(), "127.0.0.1:0", joins).await;
        // The second node has the log, and a vote.
        says(&mut second, |it| matches!(it, Notice::Role { role: RaftRole::Follower, .. })).await;
        first.stop();
        std::fs::remove_dir_all(root.join(one.as_str())).unwrap();
        second
    }

    async fn ends_outside(mut node: Node) {
        let end = says(&mut node, |it| matches!(it, Notice::Stopped { .. })).await;
        assert!(node.is_outside() && format!("{end:?}").contains("--join"), "{end:?}");
    }

    /// Regression: the node founded a second cluster, with the id of the first, and led there.
    #[tokio::test]
    async fn the_first_node_of_a_cluster_that_has_grown_does_not_found_it_once_more() {
        let (root, free) = (tempfile::tempdir().unwrap(), free_address());
        let one = NodeName::new("one").unwrap();
        let second = widow(root.path(), &one, &free).await;
        let founds = Start::Found { peers: vec![(one.clone(), free.clone())], cluster: None };
        let again = start(root.path(), &one, &free, founds).await;
        assert_ne!(again.cluster(), second.cluster());
        ends_outside(again).await;
    }

    /// Regression: a cluster that the node had founded by mistake, where nobody called it, counted
    /// for more than the order to join.
    #[tokio::test]
    async fn a_node_that_is_told_to_join_does_not_go_on_in_a_cluster_of_its_own() {
        let (root, free, elsewhere) =
            (tempfile::tempdir().unwrap(), free_address(), free_address());
        let one = NodeName::new("one").unwrap();
        let second = widow(root.path(), &one, &free).await;
        let founds = Start::Found { peers: vec![(one.clone(), elsewhere.clone())], cluster: None };
        let mut mistake = start(root.path(), &one, &elsewhere, founds).await;
        mistake.commits().unwrap().recv().await.unwrap();
        mistake.stop();
        let joins = Start::Join { contacts: vec![second.address().to_owned()] };
        ends_outside(start(root.path(), &one, &free, joins).await).await;
    }

    /// Regression: a founder had lost its disk, and still had `--peers` on its command line. It was
    /// to found a cluster in which it has no vote, and did not start.
    #[tokio::test]
    async fn a_founder_that_has_joined_anew_asks_the_others_where_the_log_is() {
        let root = tempfile::tempdir().unwrap();
        let other = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let [one, two] = ["one", "two"].map(|name| NodeName::new(name).unwrap());
        let (there, here) = (other.local_addr().unwrap().to_string(), free_address());
        let peers = vec![(one, there), (two.clone(), here.clone())];
        let cluster = cluster_id(&peers, None);
        let (node, name) = (NodeId::new(3).unwrap(), two.clone());
        let mut made = DataDir::open(root.path().join("two"), None).unwrap();
        made.join(Identity { cluster, node, name, directory: 7 }, &[], None).unwrap();
        drop(made);
        let _again = start(root.path(), &two, &here, Start::Found { peers, cluster: None }).await;
        timeout(PATIENCE, other.accept()).await.expect("it asks the other founder").unwrap();
    }

    /// Regression: the member asked only once. When nobody answered then, it was alive and never
    /// ready, and said nothing.
    #[tokio::test]
    async fn a_member_without_a_log_asks_until_somebody_names_the_others() {
        let (root, free) = (tempfile::tempdir().unwrap(), free_address());
        let [one, two, three] = ["one", "two", "three"].map(|name| NodeName::new(name).unwrap());
        let founds = || Start::Found { peers: vec![(one.clone(), free.clone())], cluster: None };
        let first = start(root.path(), &one, &free, founds()).await;
        // Both were stopped as soon as they had joined. They come back elsewhere: nobody can dial them.
        let mut before = Vec::new();
        for (directory, name) in (1..).zip([&two, &three]) {
            let there = TcpListener::bind("127.0.0.1:0").unwrap();
            let wish = MemberWish::Add {
                name: name.clone(),
                address: there.local_addr().unwrap().to_string(),
                directory,
                zone: None,
                speaks: Versions::HERE,
            };
            let outcome = first.client().wish(Wish::Member(wish)).await.unwrap();
            let Outcome::Member { id } = outcome else { panic!("{outcome:?}") };
            let (cluster, name) = (first.cluster(), name.clone());
            let mut made = DataDir::open(root.path().join(name.as_str()), None).unwrap();
            made.join(Identity { cluster, node: id, name, directory }, &[], None).unwrap();
            before.push(there);
        }
        first.stop();
        let contacts = vec![free.clone()];
        let second = start(root.path(), &two, "127.0.0.1:0", Start::Join { contacts }).await;
        // The third node's only contact knows as little as it does, until the first node is there.
        let contacts = vec![second.address().to_owned()];
        let third = start(root.path(), &three, "127.0.0.1:0", Start::Join { contacts }).await;
        let _first = start(root.path(), &one, &free, founds()).await;
        for node in &mut [second, third] {
            says(node, |it| matches!(it, Notice::Role { leader: Some(_), .. })).await;
        }
    }

    /// A founder that lost its disk, and was started with --peers since, has its old id and no log.
    #[tokio::test]
    async fn a_node_without_a_log_ends_when_it_votes_or_was_removed() {
        let (root, free) = (tempfile::tempdir().unwrap(), free_address());
        let one = NodeName::new("one").unwrap();
        let founds = Start::Found { peers: vec![(one.clone(), free.clone())], cluster: None };
        let founder = start(root.path(), &one, &free, founds).await;
        let removed = NodeId::new(9).unwrap();
        for (id, words) in [(founder.id(), "must not vote"), (removed, "was removed")] {
            let place = root.path().join(id.to_string());
            let mut made = DataDir::open(place.join("one"), None).unwrap();
            made.create_identity(founder.cluster(), id, one.clone(), 7).unwrap();
            drop(made);
            let joins = Start::Join { contacts: vec![free.clone()] };
            let mut node = start(&place, &one, "127.0.0.1:0", joins).await;
            let end = says(&mut node, |it| matches!(it, Notice::Stopped { .. })).await;
            assert!(format!("{end:?}").contains(words), "{end:?}");
        }
    }

    /// The node may have forgotten its last vote, and a voter that is behind would count the next.
    #[tokio::test]
    async fn a_node_without_a_log_hears_no_other_while_it_does_not_know_whether_it_votes() {
        let root = tempfile::tempdir().unwrap();
        let [own, other] = [("one", 1), ("two", 2)].map(|(name, id)| Identity {
            cluster: ClusterId::new(1),
            node: NodeId::new(id).unwrap(),
            name: NodeName::new(name).unwrap(),
            directory: id,
        });
        let mut made = DataDir::open(root.path().join("one"), None).unwrap();
        made.join(own.clone(), &[], None).unwrap();
        drop(made);
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let joins = Start::Join { contacts: vec![silent.local_addr().unwrap().to_string()] };
        let node = start(root.path(), &own.name, "127.0.0.1:0", joins).await;
        let hello = transport::Identity::of(&other).unwrap().hello();
        let how = Dialling {
            deadline: PATIENCE,
            silence: PATIENCE,
            local_proof: false,
            credentials: None,
            turn: 0,
        };
        let refused = dial(Target::Tcp(node.address()), &hello, &how).await.unwrap_err();
        assert!(matches!(refused, DialError::Rejected(Rejected::NoLog { .. })), "{refused}");
    }
}
