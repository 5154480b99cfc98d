//! `tenure cluster recover`: forms a new quorum after most voters are permanently lost.

use std::{collections::BTreeMap, path::Path, time::Duration};

use clap::Args;
use serde_json::json;
use tenure_command::{
    args,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    output::{Output, human, json, time},
};
use tenure_core::{
    ClusterId, NodeName, Revision, WallTime,
    ledger::{Ledger, Member, Role},
    timing::Ttl,
};
use tenure_quorum::{
    clock,
    storage::{self, AddressChange, Addresses, Backup, DataDir, StorageError},
    tls::Credentials,
    transport::random_u64,
};
use tenure_replica::{KEEP_ADDRESS_ADVICE, RecoveredState};
use tokio::time::sleep;

use super::{
    node_data::{self, NodeData, NodeSelector},
    owner::OwnershipGuard,
    peer_probe,
};
use crate::command::evict::prompt_confirm;

/// Minimum timeout for probing a node. With less, a live node could be mistaken for dead.
const MIN_PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum for `--tokens-above`: databases and etcd clients store tokens as signed integers.
const MAX_TOKEN_FLOOR: u64 = 1 << 62;
/// A clock past the year 2112 is wrong. This leaves a factor of two below 2^53, up to which JSON
/// parsers keep integers exact.
const MAX_CLOCK_REVISION: Revision = Revision::new(1 << 52);
/// Clients must be restarted because they stay with the first cluster that they found: another
/// cluster may have a different leader.
pub(super) const RESTART_CLIENTS_NOTICE: &str =
    "once the node runs, restart all candidates and observers: they still look for the old cluster";

/// Options shared by `recover` and `restore`.
#[derive(Debug, Args)]
pub(super) struct SafetyArgs {
    /// The longest --ttl of any candidate (locks and jobs default to 15s). The new cluster waits
    /// this long before it elects
    #[arg(long, value_name = "DUR", value_parser = args::ttl)]
    longest_lease: Option<Ttl>,
    /// Continue tokens above this one; use it if a resource has seen a higher token than the
    /// cluster knows
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true,
          value_parser = clap::value_parser!(u64).range(..=MAX_TOKEN_FLOOR))]
    tokens_above: u64,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// Arguments of `tenure cluster recover`.
#[derive(Debug, Args)]
pub(super) struct RecoverArgs {
    #[command(flatten)]
    selector: NodeSelector,
    #[command(flatten)]
    safety: SafetyArgs,
    /// New addresses, when too many nodes moved to find each other but lost no data:
    /// n1=HOST:PORT,n2=HOST:PORT,... Run this on each node
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = args::named_address,
          conflicts_with_all = ["longest_lease", "tokens_above"])]
    moved: Vec<(NodeName, String)>,
}

impl RecoverArgs {
    /// Whether the command probes the other voters. With `--moved` it does not.
    pub(super) fn probes_peers(&self) -> bool {
        self.moved.is_empty()
    }
}

impl SafetyArgs {
    /// Explains the consequences, asks for confirmation and waits until every old lease has
    /// expired. Returns the token floor, or `None` if the user declines.
    pub(super) async fn confirm_and_wait(
        &self,
        recovered: &RecoveredState,
        prompt: &str,
        output: Output,
    ) -> CliResult<Option<Revision>> {
        let now = clock::wall_time();
        let token_floor = token_floor_from_clock(recovered.ledger(), now);
        let token_floor = token_floor.unwrap_or_else(|| recovered.safe_revision(now));
        let token_floor = token_floor.max(Revision::new(self.tokens_above));
        let known_ttl = recovered.ledger().sessions().map(|(_, session)| session.ttl()).max();
        let Some(configured) = self.longest_lease else {
            let max_ttl = known_ttl.map_or(Ttl::OF_JOBS, |known_ttl| known_ttl.max(Ttl::OF_JOBS));
            return Err(Failure::usage(
                "cannot determine how long a former leader may still act",
                match known_ttl {
                    Some(known_ttl) => format!(
                        "the longest lease that this node knows is {known_ttl}, and the lost nodes \
                         may have \
                         granted longer ones"
                    ),
                    None => String::from(
                        "this node knows no lease, and the lost nodes may have granted some",
                    ),
                },
                format!(
                    "add --longest-lease {max_ttl}, or the longest --ttl that any candidate uses"
                ),
            ));
        };
        let max_ttl = known_ttl.map_or(configured, |known_ttl| known_ttl.max(configured)).get();
        // The extra quarter exceeds the largest drift that a node can be configured with.
        let wait_time = max_ttl + max_ttl / 4;
        output.info(&format!(
            "you lose what only the other nodes knew: later leaders, pauses, bans, settings and taken \
             slots\ntokens continue above {token_floor}, so that resources refuse every earlier \
             leader\nit takes {}: until then a former leader may still act",
            time::span(wait_time),
        ));
        if !self.yes && !prompt_confirm(prompt, output).await? {
            return Ok(None);
        }
        sleep(wait_time).await;
        Ok(Some(token_floor))
    }
}

/// Uses the wall clock in microseconds as the token floor. No cluster averages a million revisions
/// per second, so this exceeds the tokens of every copy of this cluster, including earlier
/// recoveries and restores of the same data. Returns `None` if the clock is implausible.
fn token_floor_from_clock(ledger: &Ledger, now: WallTime) -> Option<Revision> {
    let time = Revision::new(now.as_micros());
    let is_plausible =
        ledger.last_change() < now && ledger.revision() < time && time < MAX_CLOCK_REVISION;
    is_plausible.then_some(time)
}

pub(super) async fn run(args: RecoverArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let RecoverArgs { selector, safety, moved } = args;
    let path = selector.directory()?;
    let _owner = OwnershipGuard::for_path(&path);
    let mut directory = node_data::lock(&path)?;
    let data = NodeData::read(path)?;
    if !moved.is_empty() {
        return relocate(&directory, &data, moved, output);
    }
    let recovered = data.recovered()?;
    let member = own_member(&data, recovered)?;
    let (credentials, timeout) = probe_settings(global)?;
    output.info(&node_data::summary(&data));
    let ensure_quorum_lost =
        || peer_probe::ensure_quorum_lost(&data, recovered, credentials.as_ref(), timeout);
    output.info(&format!("voters to be dropped: {}", ensure_quorum_lost().await?.join(", ")));

    let name = &data.identity.name;
    let prompt = format!("Make {name} the only voter of a new cluster?");
    let Some(token_floor) = safety.confirm_and_wait(recovered, &prompt, output).await? else {
        return Ok(Exit::Negative);
    };
    // Check again: the other nodes may have come back in the meantime.
    ensure_quorum_lost().await?;

    let old_cluster = data.identity.cluster;
    let at = clock::wall_time();
    let backup_path = data.path.join(format!("before-{old_cluster}.backup"));
    let state = recovered.snapshot();
    let replaces = storage::replaced_clusters(&data.path);
    let backup = Backup { cluster: old_cluster, node: name.clone(), at, state, replaces };
    let backup_failure =
        |error| Failure::io("cannot write a backup before the recovery", &error, "free disk space");
    backup.write(&backup_path).map_err(backup_failure)?;
    let cluster = new_cluster_id()?;
    let address = member.address.clone();
    let state = recovered.clone().force_new_cluster(data.identity.node, member, token_floor, at);
    directory.start_new_cluster(cluster, &state).map_err(|error| {
        let message = format!("{name} has left its cluster, and has not started a new one yet");
        incomplete_recovery(message, name, &error)
    })?;
    if output.json {
        output.data(&json::text(&json!({
            "cluster": cluster.to_string(),
            "replaces": old_cluster.to_string(),
            "node": name,
            "tokens_above": token_floor.get(),
            "kept": backup_path,
        })))?;
    } else {
        output.info(&format!(
            "{name} is cluster {cluster} now; what it knew before is kept in {}\nstart it as \
             usual. It refuses the other nodes with their old data: move their data directories \
             aside, and start them with --join {address} in place of \
             --peers. {KEEP_ADDRESS_ADVICE}\n{RESTART_CLIENTS_NOTICE}",
            backup_path.display(),
        ));
    }
    Ok(Exit::Success)
}

/// The credentials and timeout for probing other nodes.
pub(super) fn probe_settings(global: &GlobalArgs) -> CliResult<(Option<Credentials>, Duration)> {
    let credentials = global.certificates().map(Credentials::load).transpose();
    let credentials = credentials.map_err(|error| {
        Failure::usage("cannot use the certificates", error, "use others with --certs DIR")
    })?;
    Ok((credentials, global.timeout.unwrap_or(MIN_PROBE_TIMEOUT).max(MIN_PROBE_TIMEOUT)))
}

pub(super) fn new_cluster_id() -> CliResult<ClusterId> {
    random_id().map(ClusterId::new)
}

pub(super) fn random_id() -> CliResult<u64> {
    let advice = "try again";
    random_u64()
        .map_err(|error| Failure::io("cannot read random numbers from the system", &error, advice))
}

fn own_member(data: &NodeData, recovered: &RecoveredState) -> CliResult<Member> {
    let identity = &data.identity;
    let Some(member) = recovered.ledger().members().get(identity.node) else {
        return Err(Failure::new(
            Exit::Conflict,
            format!("{} was removed from its cluster", identity.name),
            "its data ends at the removal",
            "do this on a node that was still a member",
        ));
    };
    let address = Addresses::load(&data.path).map(|addresses| addresses.address);
    Ok(Member {
        address: address.unwrap_or_else(|| member.address.clone()),
        role: Role::Voter,
        directory: Some(identity.directory),
        retiring: false,
        ..member.clone()
    })
}

/// The error for a new cluster that may be only partly written.
pub(super) fn incomplete_recovery(
    message: String,
    name: &NodeName,
    error: &StorageError,
) -> Failure {
    let advice = format!("fix that, and rerun this command before you start {name}");
    match error {
        StorageError::DiskFull { .. } => {
            Failure::new(Exit::Internal, message, "the disk is full", advice)
        }
        StorageError::Io { cause, .. } => Failure::io(message, cause, advice),
        _ => Failure::new(Exit::Internal, message, error, advice),
    }
}

/// Stores the new addresses of moved nodes.
fn relocate(
    directory: &DataDir,
    data: &NodeData,
    moved: Vec<(NodeName, String)>,
    output: Output,
) -> CliResult {
    let ledger = data.recovered()?.ledger();
    let members = ledger.members();
    let mut moves = BTreeMap::new();
    for (name, new_address) in moved {
        let Some((_, member)) = members.find(&name) else {
            let known_names: Vec<_> =
                members.iter().map(|(_, member)| member.name.as_str()).collect();
            return Err(Failure::new(
                Exit::NotFound,
                format!("node {name} not found"),
                format!(
                    "the members known to {} are {}",
                    data.identity.name,
                    known_names.join(", ")
                ),
                "use the existing node names",
            ));
        };
        if name == data.identity.name {
            update_own_address(directory, &data.path, &new_address)?;
        }
        let old_address = member.address.clone();
        let revision = ledger.revision();
        moves.insert(
            name,
            AddressChange { was: old_address, now: new_address, revision, until: None },
        );
    }
    directory.save_address_overrides(&moves).map_err(node_data::storage_failure)?;
    if output.json {
        output.data(&json::text(&json!({ "node": data.identity.name, "moved": moves })))?;
    } else {
        output.info(&format!(
            "{} now has the new addresses of {}. Repeat this on each node, then restart them",
            data.identity.name,
            human::count(moves.len(), "node"),
        ));
    }
    Ok(Exit::Success)
}

fn update_own_address(directory: &DataDir, path: &Path, new_address: &str) -> CliResult<()> {
    let listen = match Addresses::load(path) {
        // The listen address differs from the advertised one, for example behind NAT.
        Some(stored) if stored.listen != stored.address => stored.listen,
        _ => new_address.to_owned(),
    };
    let addresses = Addresses { listen, address: new_address.to_owned() };
    directory.save_addresses(&addresses).map_err(node_data::storage_failure)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{
        ElectionName, NodeId,
        ledger::{Command, Members},
    };

    fn day_start(day: u64) -> WallTime {
        WallTime::from_micros(day * 86_400_000_000)
    }

    fn pause(ledger: &mut Ledger, day: u64) {
        let election = ElectionName::new(format!("e{day}")).unwrap();
        ledger.apply(None, day_start(day), Command::Pause { election });
    }

    #[test]
    fn token_floor_exceeds_every_earlier_recovery_of_the_same_data() {
        let mut backup = Ledger::new(Members::default());
        pause(&mut backup, 20_000);
        let mut latest = backup.clone();
        let mut highest_issued = backup.revision();
        // Two recoveries, then a total loss and two restores from the backup.
        for (day, is_restored) in [(20_001, false), (20_002, false), (20_003, true), (20_004, true)]
        {
            let mut ledger = if is_restored { backup.clone() } else { latest };
            let token_floor = token_floor_from_clock(&ledger, day_start(day)).unwrap();
            assert!(
                token_floor > highest_issued,
                "{token_floor} after {highest_issued} on day {day}"
            );
            let node = Member {
                name: NodeName::new("n1").unwrap(),
                address: String::from("a:1"),
                role: Role::Voter,
                directory: None,
                zone: None,
                retiring: false,
            };
            ledger.force_new_cluster(NodeId::new(1).unwrap(), node, token_floor, day_start(day));
            pause(&mut ledger, day);
            highest_issued = ledger.revision();
            latest = ledger;
        }
        assert_eq!(token_floor_from_clock(&backup, day_start(19_999)), None);
        assert_eq!(token_floor_from_clock(&latest, day_start(20_003)), None);
        assert_eq!(token_floor_from_clock(&backup, day_start(100_000)), None);
    }
}
