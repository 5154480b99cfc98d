//! `tenure cluster recover`: a new quorum after the majority of the old one is gone for good.

use std::{collections::BTreeMap, path::Path, time::Duration};

use clap::Args;
use serde_json::json;
use tenure_command::{
    args,
    error::{Exit, Failure, Outcome},
    global::Global,
    output::{Output, human, json, time},
};
use tenure_core::{
    ClusterId, NodeName, Revision, WallTime,
    ledger::{Ledger, Member, Role},
    timing::Ttl,
};
use tenure_quorum::{
    clock,
    storage::{self, Addresses, Backup, DataDir, Move, StorageError},
    tls::Credentials,
    transport::random_u64,
};
use tenure_replica::Remains;
use tokio::time::sleep;

use super::{
    memory::{self, Memory, NodeChoice},
    others,
    owner::Owner,
};
use crate::command::evict::confirmed;

/// Shortest time for the answer of a node that may be gone: with less, one that lives could be taken
/// for dead.
const PATIENCE: Duration = Duration::from_secs(1);
/// Highest token that can be asked for: databases and clients of etcd keep them as signed numbers.
const MOST: u64 = 1 << 62;
/// A clock that shows the year 2112 is wrong. Readers of JSON tell twice as many numbers apart.
const LATEST: Revision = Revision::new(1 << 52);
/// A client stays with the cluster that it found first: another one may have another leader.
pub(super) const CLIENTS: &str =
    "once the node runs, restart all candidates and observers: they still look for the old cluster";

/// What recovering and restoring have in common.
#[derive(Debug, Args)]
pub(super) struct Care {
    /// The longest --ttl of any candidate (locks and jobs default to 15s). The new cluster waits
    /// this long before it elects
    #[arg(long, value_name = "DUR", value_parser = args::ttl)]
    longest_lease: Option<Ttl>,
    /// Continue tokens above this one; use it if a resource has seen a higher token than the
    /// cluster knows
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true,
          value_parser = clap::value_parser!(u64).range(..=MOST))]
    tokens_above: u64,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// Arguments of `tenure cluster recover`.
#[derive(Debug, Args)]
pub(super) struct RecoverArgs {
    #[command(flatten)]
    whose: NodeChoice,
    #[command(flatten)]
    care: Care,
    /// New addresses, when too many nodes moved to find each other but lost no data:
    /// n1=HOST:PORT,n2=HOST:PORT,... Run this on each node
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = args::node_at,
          conflicts_with_all = ["longest_lease", "tokens_above"])]
    moved: Vec<(NodeName, String)>,
}

impl RecoverArgs {
    /// Whether the other voters are asked if they are gone. Nodes that moved are not.
    pub(super) fn asks_others(&self) -> bool {
        self.moved.is_empty()
    }
}

impl Care {
    /// Says what comes, asks, and waits until no lease can be believed in any more.
    pub(super) async fn take(
        &self,
        remains: &Remains,
        question: &str,
        output: Output,
    ) -> Outcome<Option<Revision>> {
        let now = clock::wall();
        let above = beyond_copies(remains.ledger(), now);
        let above = above.unwrap_or_else(|| remains.beyond_all(now));
        let above = above.max(Revision::new(self.tokens_above));
        let known = remains.ledger().sessions().map(|(_, session)| session.ttl()).max();
        let Some(told) = self.longest_lease else {
            let longest = known.map_or(Ttl::OF_JOBS, |known| known.max(Ttl::OF_JOBS));
            return Err(Failure::usage(
                "tenure cannot tell how long a former leader may still act",
                match known {
                    Some(known) => format!(
                        "the longest lease that this node knows is {known}, and the lost nodes \
                         may have \
                         granted longer ones"
                    ),
                    None => String::from(
                        "this node knows no lease, and the lost nodes may have granted some",
                    ),
                },
                format!(
                    "add --longest-lease {longest}, or the longest --ttl that any candidate uses"
                ),
            ));
        };
        let longest = known.map_or(told, |known| known.max(told)).get();
        // More than the drift that any node can be told to allow for.
        let wait = longest + longest / 4;
        output.talk(&format!(
            "you lose what only the other nodes knew: later leaders, pauses, bans and taken \
             slots\ntokens go on above {above}, so that resources refuse every earlier leader\nit \
             takes {}: until then a former leader may still act",
            time::span(wait),
        ));
        if !self.yes && !confirmed(question, output).await? {
            return Ok(None);
        }
        sleep(wait).await;
        Ok(Some(above))
    }
}

/// The time itself, in microseconds: no cluster makes a million changes in each second of its life. So
/// all copies of this one lie below, also those that were recovered or restored from the same data before.
/// None when the clock is wrong.
fn beyond_copies(ledger: &Ledger, now: WallTime) -> Option<Revision> {
    let time = Revision::new(now.as_micros());
    let is_right = ledger.last_change() < now && ledger.revision() < time && time < LATEST;
    is_right.then_some(time)
}

/// Runs the command.
pub(super) async fn run(args: RecoverArgs, global: &Global, output: Output) -> Outcome {
    let RecoverArgs { whose, care, moved } = args;
    let path = whose.directory()?;
    let _owner = Owner::of(&path);
    let mut directory = memory::lock(&path)?;
    let memory = Memory::read(path)?;
    if !moved.is_empty() {
        return relocate(&directory, &memory, moved, output);
    }
    let remains = memory.remains()?;
    let own = own_member(&memory, remains)?;
    let (credentials, patience) = asking(global)?;
    output.talk(&memory::summary(&memory));
    let gone = || others::gone(&memory, remains, credentials.as_ref(), patience);
    output.talk(&format!("of no use any more: {}", gone().await?.join(", ")));

    let name = &memory.identity.name;
    let question = format!("Make {name} the only voter of a new cluster?");
    let Some(above) = care.take(remains, &question, output).await? else { return Ok(Exit::No) };
    // The other nodes may have come back since.
    gone().await?;

    let (before, at) = (memory.identity.cluster, clock::wall());
    let kept = memory.path.join(format!("before-{before}.backup"));
    let (state, replaces) = (remains.snapshot(), storage::replaced(&memory.path));
    let backup = Backup { cluster: before, node: name.clone(), at, state, replaces };
    let failed =
        |error| Failure::io("nothing was changed: no backup can be written", &error, "make room");
    backup.write(&kept).map_err(failed)?;
    let cluster = new_cluster()?;
    let address = own.address.clone();
    let state = remains.clone().begin_anew(memory.identity.node, own, above, at);
    directory.begin_anew(cluster, &state).map_err(|error| {
        let what =
            format!("{name} has left its cluster, and is not the beginning of another one yet");
        unfinished(what, name, &error)
    })?;
    if output.json {
        output.data(&json::text(&json!({
            "cluster": cluster.to_string(),
            "replaces": before.to_string(),
            "node": name,
            "tokens_above": above.get(),
            "kept": kept,
        })))?;
    } else {
        output.talk(&format!(
            "{name} is cluster {cluster} now; what it knew before is kept in {}\nstart it as \
             always. It refuses the other nodes with their old data: move their data directories \
             away, and \
             start them with --join {address}\n{CLIENTS}",
            kept.display(),
        ));
    }
    Ok(Exit::Yes)
}

/// With what, and for how long, other nodes are asked.
pub(super) fn asking(global: &Global) -> Outcome<(Option<Credentials>, Duration)> {
    let credentials = global.certificates().map(Credentials::load).transpose();
    let credentials = credentials.map_err(|error| {
        Failure::usage("the certificates cannot be used", error, "give others with --certs DIR")
    })?;
    Ok((credentials, global.timeout.unwrap_or(PATIENCE).max(PATIENCE)))
}

/// A cluster that nobody was ever in.
pub(super) fn new_cluster() -> Outcome<ClusterId> {
    random().map(ClusterId::new)
}

/// A number that nobody else draws.
pub(super) fn random() -> Outcome<u64> {
    let next = "try again";
    random_u64().map_err(|error| Failure::io("the system gives no random numbers", &error, next))
}

fn own_member(memory: &Memory, remains: &Remains) -> Outcome<Member> {
    let identity = &memory.identity;
    let Some(member) = remains.ledger().members().get(identity.node) else {
        return Err(Failure::new(
            Exit::Conflict,
            format!("{} was removed from its cluster", identity.name),
            "its data ends at the removal",
            "do this on a node that was still a member",
        ));
    };
    let address = Addresses::remembered(&memory.path).map(|it| it.address);
    Ok(Member {
        address: address.unwrap_or_else(|| member.address.clone()),
        role: Role::Voter,
        directory: Some(identity.directory),
        retiring: false,
        ..member.clone()
    })
}

/// Something of the new cluster may be written, and not all.
pub(super) fn unfinished(what: String, name: &NodeName, error: &StorageError) -> Failure {
    let next = format!("fix that, and do this again before you start {name}");
    match error {
        StorageError::DiskFull { .. } => Failure::new(Exit::Tool, what, "the disk is full", next),
        StorageError::Io { cause, .. } => Failure::io(what, cause, next),
        _ => Failure::new(Exit::Tool, what, error, next),
    }
}

/// Remembers where the nodes are.
fn relocate(
    directory: &DataDir,
    memory: &Memory,
    moved: Vec<(NodeName, String)>,
    output: Output,
) -> Outcome {
    let ledger = memory.remains()?.ledger();
    let members = ledger.members();
    let mut moves = BTreeMap::new();
    for (name, now) in moved {
        let Some((_, member)) = members.find(&name) else {
            let known: Vec<_> = members.iter().map(|(_, member)| member.name.as_str()).collect();
            return Err(Failure::new(
                Exit::NotFound,
                format!("there is no node {name}"),
                format!("{} knows {}", memory.identity.name, known.join(", ")),
                "give the names that the nodes have always had",
            ));
        };
        if name == memory.identity.name {
            relocate_itself(directory, &memory.path, &now)?;
        }
        let (was, revision) = (member.address.clone(), ledger.revision());
        moves.insert(name, Move { was, now, revision, until: None });
    }
    directory.remember_moved(&moves).map_err(memory::refused)?;
    if output.json {
        output.data(&json::text(&json!({ "node": memory.identity.name, "moved": moves })))?;
    } else {
        output.talk(&format!(
            "{} looks for {} there. Say the same on each node, then start them without --peers",
            memory.identity.name,
            human::count(moves.len(), "node"),
        ));
    }
    Ok(Exit::Yes)
}

fn relocate_itself(directory: &DataDir, path: &Path, now: &str) -> Outcome<()> {
    let listen = match Addresses::remembered(path) {
        // The node listens on another address than it is reached at: behind a translation, say.
        Some(known) if known.listen != known.address => known.listen,
        _ => now.to_owned(),
    };
    let addresses = Addresses { listen, address: now.to_owned() };
    directory.remember_place(&addresses).map_err(memory::refused)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{
        ElectionName, NodeId,
        ledger::{Command, Members},
    };

    fn on(day: u64) -> WallTime {
        WallTime::from_micros(day * 86_400_000_000)
    }

    fn pause(ledger: &mut Ledger, day: u64) {
        let election = ElectionName::new(format!("e{day}")).unwrap();
        ledger.apply(None, on(day), Command::Pause { election });
    }

    #[test]
    fn tokens_go_on_above_those_of_every_cluster_that_the_same_data_became() {
        let mut backup = Ledger::new(Members::default());
        pause(&mut backup, 20_000);
        let (mut latest, mut given) = (backup.clone(), backup.revision());
        // Recovered twice, then all is lost, and the backup is restored, twice as well.
        for (day, is_restored) in [(20_001, false), (20_002, false), (20_003, true), (20_004, true)]
        {
            let mut ledger = if is_restored { backup.clone() } else { latest };
            let above = beyond_copies(&ledger, on(day)).unwrap();
            assert!(above > given, "{above} after {given} on day {day}");
            let node = Member {
                name: NodeName::new("n1").unwrap(),
                address: String::from("a:1"),
                role: Role::Voter,
                directory: None,
                zone: None,
                retiring: false,
            };
            ledger.begin_anew(NodeId::new(1).unwrap(), node, above, on(day));
            pause(&mut ledger, day);
            given = ledger.revision();
            latest = ledger;
        }
        assert_eq!(beyond_copies(&backup, on(19_999)), None);
        assert_eq!(beyond_copies(&latest, on(20_003)), None);
        assert_eq!(beyond_copies(&backup, on(100_000)), None);
    }
}
