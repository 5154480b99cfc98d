//! Who the others are, for a node that keeps the log and has nothing in it: it was stopped before the
//! log came, or has been enrolled a moment ago.
//!
//! A voter that lost its disk may look the same, and another one that is behind could count its vote. So such
//! a node serves clients only, until a quorum has said that it has no vote.

use core::time::Duration;
use tenure_core::{ClusterId, NodeId, NodeName, ledger::Role};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::{
    client::{Client, ClientError, ClientOptions, Endpoint},
    storage::Identity,
    tls::Credentials,
    transport::handshake::resolve,
    wire::{ClusterView, Question, Rejected},
};

/// A node that keeps the log: its id, its name, and where it is.
pub(super) type Acquaintance = (NodeId, NodeName, String);

/// The other nodes that keep the log, or why this one must end.
pub(super) type Introduction = Result<Vec<Acquaintance>, String>;

/// Time for each answer.
const ANSWER: Duration = Duration::from_secs(2);
/// Pause before all are asked again.
const PAUSE: Duration = Duration::from_secs(1);
/// The node says no more often than this for whom it waits.
const SAY_EVERY: Duration = Duration::from_secs(60);

/// The other nodes that keep the log.
pub(super) fn others(view: ClusterView, me: &NodeName) -> Vec<Acquaintance> {
    let members = view.members.into_iter();
    let members = members.filter(|member| member.name != *me && member.role != Role::Relay);
    members.map(|member| (member.id, member.name, member.address)).collect()
}

/// Why a node ends that belongs to a cluster without a quorum, which another one took the place of.
pub(super) fn replaced(name: &NodeName, by: ClusterId) -> String {
    format!(
        "the cluster of {name} lost its quorum and goes on as cluster {by}. To bring this host back: \
         `tenure node --join` with an empty data directory"
    )
}

/// Asks these contacts until one of them can say it.
pub(super) async fn find(
    me: Identity,
    contacts: Vec<String>,
    credentials: Option<Credentials>,
) -> Introduction {
    let name = &me.name;
    if contacts.is_empty() {
        return Err(format!(
            "{name} has no log yet, and knows no node to ask for the others. Start it with --join \
             HOST:PORT, or with --peers if the cluster was never founded"
        ));
    }
    let options = ClientOptions {
        cluster: Some(me.cluster),
        timeout: ANSWER,
        local_proof: false,
        credentials,
        ..ClientOptions::default()
    };
    let mut said: Option<Instant> = None;
    loop {
        let why = match ask_each(&me, &contacts, &options).await {
            Ok(introduction) => return introduction,
            Err(why) => why,
        };
        if said.is_none_or(|at| at.elapsed() >= SAY_EVERY) {
            said = Some(Instant::now());
            tracing::warn!(
                "{name} has no log yet, and waits for one of {} to say where the other nodes are; it \
                 goes on asking ({why}). If the cluster was never founded, all founders need --peers",
                contacts.join(", ")
            );
        }
        sleep(PAUSE).await;
    }
}

/// Asks each by itself: one of them may be this very node, or know as little. An error says why nobody
/// knows yet.
async fn ask_each(
    me: &Identity,
    contacts: &[String],
    options: &ClientOptions,
) -> Result<Introduction, String> {
    let mut asked = JoinSet::new();
    for contact in contacts {
        asked.spawn(ask_at(me.clone(), contact.clone(), options.clone()));
    }
    let mut why = String::new();
    while let Some(answer) = asked.join_next().await {
        match answer {
            Ok(Ok(introduction)) => return Ok(introduction),
            Ok(Err(error)) => why = error,
            Err(error) => why = error.to_string(),
        }
    }
    Err(why)
}

/// A name may stand for several nodes, this one among them. Whoever is given a name compares what is behind
/// it, and is not told that a cluster was replaced.
async fn ask_at(
    me: Identity,
    contact: String,
    options: ClientOptions,
) -> Result<Introduction, String> {
    let found = timeout(ANSWER, resolve(&contact)).await;
    let found = found.map_err(|_| format!("{contact} is not resolved in time"))?;
    let mut why = String::new();
    for at in found.map_err(|error| error.to_string())? {
        match ask(&me, Endpoint::Tcp(at.to_string()), options.clone()).await {
            Ok(introduction) => return Ok(introduction),
            Err(error) => why = error.to_string(),
        }
    }
    Err(why)
}

async fn ask(
    me: &Identity,
    node: Endpoint,
    options: ClientOptions,
) -> Result<Introduction, ClientError> {
    let client = match Client::connect(vec![node], options).await {
        Err(ClientError::Rejected {
            why: Rejected::Cluster { ours, replaced: true, .. }, ..
        }) => return Ok(Err(replaced(&me.name, ours))),
        connected => connected?,
    };
    // A node that is behind may not know this one yet, or not that it was removed.
    client.ask(Question::Confirm).await?;
    Ok(judge(me, client.cluster().await?))
}

fn judge(me: &Identity, view: ClusterView) -> Introduction {
    let name = &me.name;
    let own = view.members.iter().find(|member| member.id == me.node);
    match own.map(|member| member.role) {
        Some(Role::Voter) => Err(format!(
            "{name} is a voter and has no log. What it has promised is lost, so it must not vote under \
             its old id: start it with an empty data directory and `tenure node --join`"
        )),
        Some(_) => Ok(others(view, name)),
        None => Err(tenure_replica::removed(name)),
    }
}
