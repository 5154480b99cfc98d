//! Whether the other voters of a cluster are really gone.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    net::SocketAddr,
    time::Duration,
};

use tenure_command::error::{Exit, Failure, Outcome};
use tenure_core::{ClusterId, NodeId, NodeName, ledger::Role};
use tenure_quorum::{
    client::{Client, ClientError, ClientOptions, Endpoint},
    storage::{self, Move},
    tls::Credentials,
    wire::{ClusterView, Rejected},
};
use tenure_replica::{RaftRole, Remains};
use tokio::{net::lookup_host, task::JoinSet, time::timeout};

use super::memory::Memory;

/// Most nodes that are asked at first, voters before relays: of a thousand relays, each knows who votes.
const MOST: usize = 256;

/// A node, as somebody knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Node {
    id: NodeId,
    name: NodeName,
    address: String,
    role: Role,
}

/// What another node says.
#[derive(Debug, PartialEq, Eq)]
enum Answer {
    /// Nobody answers, or somebody else who has the address by now.
    Nothing,
    /// The node lives.
    Here(View),
    /// The node lives, and does not say what it knows, for this reason.
    Closed(String),
    /// The node is in a cluster whose place this one was to take.
    Former(ClusterId),
    /// The cluster was recovered already.
    Replaced(ClusterId),
}

/// What a node that lives knows.
#[derive(Debug, PartialEq, Eq)]
struct View {
    /// Term and index up to which its log goes; none without a log.
    log: Option<(u64, u64)>,
    has_quorum: bool,
    nodes: Vec<Node>,
}

struct Peer {
    node: Node,
    word: Answer,
}

/// Asks the other nodes, and names the voters when they are no quorum and none knows more.
///
/// # Errors
/// When the old cluster lives, was recovered, or is better known to somebody else.
pub(super) async fn gone(
    memory: &Memory,
    remains: &Remains,
    credentials: Option<&Credentials>,
    patience: Duration,
) -> Outcome<Vec<String>> {
    let known = known(remains, &storage::moved(&memory.path));
    let options = options(memory.identity.cluster, credentials, patience);
    let former = storage::replaced(&memory.path);
    let others = ask_all(&known, Some(memory.identity.node), &options, &former).await;
    judge(memory, remains, &known, &others)?;
    let voters = others.iter().map(|other| &other.node).filter(|it| it.role == Role::Voter);
    Ok(voters.map(|node| format!("{} ({})", node.name, node.address)).collect())
}

/// A node with a quorum, when the cluster that these are the remains of lives.
///
/// # Errors
/// When a node lives and does not say.
pub(super) async fn alive(
    cluster: ClusterId,
    remains: &Remains,
    credentials: Option<&Credentials>,
    patience: Duration,
) -> Outcome<Option<NodeName>> {
    let options = options(cluster, credentials, patience);
    let others = ask_all(&known(remains, &BTreeMap::new()), None, &options, &[]).await;
    if let Some(other) = with_quorum(&others) {
        return Ok(Some(other.name.clone()));
    }
    for Peer { node, word } in others {
        if let Answer::Closed(why) = word {
            return closed(&node.name, why);
        }
    }
    Ok(None)
}

/// A node that says so, whatever else can be seen from here.
fn with_quorum(others: &[Peer]) -> Option<&Node> {
    let says = |other: &&Peer| matches!(&other.word, Answer::Here(view) if view.has_quorum);
    others.iter().find(says).map(|other| &other.node)
}

fn options(
    cluster: ClusterId,
    credentials: Option<&Credentials>,
    patience: Duration,
) -> ClientOptions {
    ClientOptions {
        cluster: Some(cluster),
        timeout: patience,
        attempt: patience,
        local_proof: false,
        credentials: credentials.cloned(),
        ..ClientOptions::default()
    }
}

/// The nodes as one of them knows them, itself among them.
fn known(remains: &Remains, moved: &BTreeMap<NodeName, Move>) -> Vec<Node> {
    let ledger = remains.ledger();
    let nodes = ledger.members().iter().map(|(id, member)| {
        let moved = moved.get(&member.name);
        let moved = moved.filter(|it| it.holds(&member.address, ledger.revision()));
        let address = moved.map_or(&member.address, |it| &it.now).clone();
        Node { id, name: member.name.clone(), address, role: member.role }
    });
    nodes.collect()
}

/// Asks the nodes that are known here but for this one, and then those that vote as they know it: all the
/// voters that are known here may have been replaced since.
async fn ask_all(
    known: &[Node],
    own: Option<NodeId>,
    options: &ClientOptions,
    former: &[ClusterId],
) -> Vec<Peer> {
    let (mut others, mut asked) = (Vec::new(), BTreeSet::new());
    let mut next = known.to_vec();
    next.sort_by_key(|node| node.role == Role::Relay);
    next.truncate(MOST);
    while !next.is_empty() {
        let mut round = JoinSet::new();
        for node in std::mem::take(&mut next) {
            let is_new = asked.insert((node.id, node.address.clone()));
            if own == Some(node.id) || !is_new {
                continue;
            }
            let (options, former) = (options.clone(), former.to_vec());
            round.spawn(async move {
                let word = ask(&node, options, &former).await;
                Peer { node, word }
            });
        }
        for other in round.join_all().await {
            if let Answer::Here(view) = &other.word {
                next.extend(view.nodes.iter().filter(|it| it.role != Role::Relay).cloned());
            }
            others.push(other);
        }
    }
    others.sort_by(|one, other| one.node.name.cmp(&other.node.name));
    others
}

async fn ask(node: &Node, options: ClientOptions, former: &[ClusterId]) -> Answer {
    // A client that is given a host's name compares what is behind it, and is not told that a cluster
    // was replaced.
    let found = timeout(options.attempt, lookup_host(node.address.as_str())).await;
    let Ok(Ok(found)) = found else { return Answer::Nothing };
    let found: Vec<SocketAddr> = found.collect();
    for at in found {
        let word = ask_at(node, at, options.clone(), former).await;
        if word != Answer::Nothing {
            return word;
        }
    }
    Answer::Nothing
}

async fn ask_at(
    node: &Node,
    at: SocketAddr,
    options: ClientOptions,
    former: &[ClusterId],
) -> Answer {
    let client = match Client::connect(vec![Endpoint::Tcp(at.to_string())], options).await {
        Ok(client) => client,
        Err(ClientError::Rejected { why: Rejected::Cluster { ours, replaced, .. }, .. }) => {
            let voted = node.role == Role::Voter;
            return match replaced {
                true => Answer::Replaced(ours),
                false if voted && former.contains(&ours) => Answer::Former(ours),
                false => Answer::Nothing,
            };
        }
        Err(error @ (ClientError::Rejected { .. } | ClientError::Untrusted { .. })) => {
            return Answer::Closed(error.to_string());
        }
        Err(_) => return Answer::Nothing,
    };
    match client.cluster().await {
        Ok(view) if view.node == node.name => Answer::Here(View::of(view)),
        Ok(_) => Answer::Nothing,
        // The relay has nobody to ask.
        Err(_) if node.role == Role::Relay => Answer::Nothing,
        Err(error) => Answer::Closed(error.to_string()),
    }
}

impl View {
    fn of(view: ClusterView) -> Self {
        let (has_quorum, status) = (view.has_quorum(), view.status);
        let log = (status.role != RaftRole::Relay).then_some((status.term, status.last_index));
        let nodes = view.members.into_iter();
        let nodes =
            nodes.map(|it| Node { id: it.id, name: it.name, address: it.address, role: it.role });
        Self { log, has_quorum, nodes: nodes.collect() }
    }
}

/// Refuses when the old cluster lives, was recovered, or is better known to somebody else.
fn judge(memory: &Memory, remains: &Remains, known: &[Node], others: &[Peer]) -> Outcome<()> {
    let name = &memory.identity.name;
    let join = |address: &str| {
        format!("move the data directory of {name} away, and start it with --join {address}")
    };
    for Peer { node: Node { name: other, address, .. }, word } in others {
        match word {
            Answer::Nothing | Answer::Here(_) => {}
            Answer::Replaced(cluster) => {
                return refuse(
                    "the cluster was recovered already",
                    format!("{other} goes on as cluster {cluster}"),
                    join(address),
                );
            }
            Answer::Former(cluster) => {
                return refuse(
                    &format!("{other} is there, in cluster {cluster}"),
                    format!("{name} was to take the place of that cluster"),
                    format!(
                        "if it has a quorum (tenure cluster status --url tenure://{address}), {}; \
                         if not, stop {other} for good",
                        join(address)
                    ),
                );
            }
            Answer::Closed(why) => return closed(other, why.clone()),
        }
    }
    let here = || {
        others.iter().filter_map(|other| match &other.word {
            Answer::Here(view) => Some((&other.node, view)),
            _ => None,
        })
    };
    // Who votes may have changed since this node heard of it.
    for nodes in iter::once(known).chain(here().map(|(_, view)| view.nodes.as_slice())) {
        let own = memory.identity.node;
        let lives = |id: NodeId| here().any(|(node, view)| node.id == id && view.log.is_some());
        let voters: Vec<_> = nodes.iter().filter(|node| node.role == Role::Voter).collect();
        let live: Vec<_> = voters.iter().filter(|it| it.id == own || lives(it.id)).collect();
        if live.len() <= voters.len() / 2 {
            continue;
        }
        let names = live.iter().map(|it| if it.id == own { "this one" } else { it.name.as_str() });
        let names = names.collect::<Vec<_>>().join(", ");
        let is_member = nodes.iter().any(|node| node.id == own);
        let next = match live.first().filter(|_| !is_member) {
            Some(voter) => join(&voter.address),
            None => format!("start {name} as always, and look: tenure cluster status"),
        };
        let why = format!("{} of {} voters live: {names}", live.len(), voters.len());
        return refuse("a quorum is there", why, next);
    }
    if let Some(Node { name: other, address, .. }) = with_quorum(others) {
        return refuse(
            "a quorum is there",
            format!("{other} says so, although most voters cannot be reached from here"),
            format!("look there: tenure cluster status --url tenure://{address}"),
        );
    }
    let (index, term) = remains.last_entry();
    if let Some((other, _)) = here().find(|(_, view)| view.log > Some((term, index))) {
        let other = &other.name;
        return refuse(
            &format!("{other} still runs and may know more"),
            format!("its log goes beyond that of {name}"),
            format!("stop {other}, and do this there; or delete its data if you do not need it"),
        );
    }
    Ok(())
}

fn closed<T>(other: &NodeName, why: String) -> Outcome<T> {
    refuse(
        &format!("{other} lives, and does not say what it knows"),
        why,
        format!(
            "give the certificates of the cluster with --certs DIR, or a longer --timeout; stop \
             {other} if you do not need it"
        ),
    )
}

fn refuse<T>(what: &str, why: String, next: String) -> Outcome<T> {
    Err(Failure::new(Exit::Conflict, format!("nothing was changed: {what}"), why, next))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use tenure_core::ledger::{Ledger, Members};
    use tenure_quorum::storage::Identity;
    use tenure_replica::{HardState, Membership, Snapshot, encode};

    use super::*;

    /// Three of five do not answer this machine in time.
    #[test]
    fn a_quorum_that_cannot_be_seen_from_here_is_believed_in() {
        let id = |number| NodeId::new(number).unwrap();
        let name = |number: u64| NodeName::new(format!("n{number}")).unwrap();
        let founders = (1..=5).map(|number| (name(number), format!("n{number}:1")));
        let ledger = Ledger::new(Members::founding(founders));
        let membership = Membership { voters: (1..=5).map(id).collect(), learners: Vec::new() };
        let data = encode(&ledger).into();
        let snapshot = Snapshot { index: 1, term: 1, membership, data };
        let remains = Remains::of_snapshot(snapshot).unwrap();
        let cluster = ClusterId::new(1);
        let identity = Identity { cluster, node: id(5), name: name(5), directory: 1 };
        let hard_state = HardState::default();
        let memory = Memory { path: PathBuf::new(), identity, hard_state, remains: None };
        let known = known(&remains, &BTreeMap::new());
        for has_quorum in [true, false] {
            let view = View { log: Some((1, 1)), has_quorum, nodes: known.clone() };
            let others = [
                Peer { node: known[0].clone(), word: Answer::Here(view) },
                Peer { node: known[1].clone(), word: Answer::Nothing },
            ];
            assert_eq!(judge(&memory, &remains, &known, &others).is_err(), has_quorum);
        }
    }
}
