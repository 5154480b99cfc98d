//! `tenure cluster backup` and `tenure cluster restore`: a node's state as a single file.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;
use tenure_command::{
    dirs::default_data_dir,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    output::{Output, human, json, time},
    sanitize,
};
use tenure_core::{
    ClusterId, NodeName,
    ledger::{Member, Role},
};
use tenure_quorum::{
    clock,
    storage::{self, Backup, DataDir, Identity, StorageError},
};
use tenure_replica::{KEEP_ADDRESS_ADVICE, RecoveredState};

use super::{
    node_data::{self, NodeData, NodeSelector},
    owner::OwnershipGuard,
    peer_probe,
    recover::{
        RESTART_CLIENTS_NOTICE, SafetyArgs, incomplete_recovery, new_cluster_id, probe_settings,
        random_id,
    },
};

/// Arguments of `tenure cluster restore`.
#[derive(Debug, Args)]
pub(super) struct RestoreArgs {
    /// A file from `tenure cluster backup`
    file: PathBuf,
    /// Name of the new cluster's first node
    #[arg(long, env = "TENURE_ID", value_name = "NAME")]
    id: NodeName,
    /// Data directory of that node; must be empty or missing [default: as with tenure node]
    #[arg(long, env = "TENURE_DATA_DIR", value_name = "DIR", value_parser = sanitize::data_dir())]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    safety: SafetyArgs,
}

/// Runs `tenure cluster backup`.
pub(super) fn back_up(file: &Path, selector: NodeSelector, output: Output) -> CliResult {
    let data = NodeData::read(selector.directory()?)?;
    let recovered = data.recovered()?;
    let cluster = data.identity.cluster;
    let node = data.identity.name.clone();
    let written_at = clock::wall_time();
    let replaced_clusters = storage::replaced_clusters(&data.path);
    let backup = Backup {
        cluster,
        node,
        at: written_at,
        state: recovered.snapshot(),
        replaces: replaced_clusters,
    };
    backup.write(file).map_err(|error| {
        let message = format!("cannot write {}", file.display());
        Failure::io(message, &error, "choose a writable file, on a disk with free space")
    })?;
    let ledger = recovered.ledger();
    if !storage::is_in_use(&data.path) {
        // Warn even with --quiet, as under cron: otherwise the operator would not notice that the
        // backup never changes.
        Output { quiet: false, ..output }.info(&format!(
            "{} is not running: its data is from {} ago. If it was removed, back up another node",
            backup.node,
            time::span(clock::wall_time().since(ledger.last_change())),
        ));
    }
    if output.json {
        output.data(&json::text(&json!({
            "file": file,
            "cluster": cluster.to_string(),
            "node": backup.node,
            "revision": ledger.revision().get(),
            "last_change": time::rfc3339(ledger.last_change()),
        })))?;
    } else {
        output.info(&format!("{}\nwritten to {}", node_data::summary(&data), file.display()));
    }
    Ok(Exit::Success)
}

/// Runs `tenure cluster restore`: writes the backup's state into an empty data directory, as a new cluster with
/// this node as its only voter. Before that, it asks for confirmation and waits out the old leases.
pub(super) async fn restore(args: RestoreArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let RestoreArgs { file, id: name, data_dir, safety } = args;
    let Backup {
        cluster: old_cluster,
        node,
        at: written_at,
        state,
        replaces: mut replaced_clusters,
    } = node_data::open_backup(&file)?;
    replaced_clusters.push(old_cluster);
    let recovered = RecoveredState::from_snapshot(state)
        .map_err(|error| node_data::unreadable(&file, &error))?;
    let path = data_dir.unwrap_or_else(|| default_data_dir(&name));
    let _owner = OwnershipGuard::for_path(&path);
    let mut directory = DataDir::open(&path, None).map_err(node_data::storage_failure)?;
    if let Some(identity) = directory.identity() {
        return Err(Failure::new(
            Exit::Conflict,
            format!("{} is in use", path.display()),
            format!("the directory already holds the data of node {}", identity.name),
            "use another one with --data-dir DIR, or move this one aside",
        ));
    }
    let now = clock::wall_time();
    let ledger = recovered.ledger();
    output.info(&format!(
        "{node} of cluster {old_cluster}, as it was {} ago, with {}",
        time::span(now.since(written_at)),
        human::count(ledger.all_elections().len(), "election"),
    ));
    let (credentials, timeout) = probe_settings(global)?;
    let is_old_cluster_alive = async || {
        let live_node =
            peer_probe::find_live_quorum(old_cluster, &recovered, credentials.as_ref(), timeout)
                .await?;
        if let Some(live_node) = &live_node {
            output.info(&format!(
                "that cluster still runs: {live_node} has a quorum, and will keep running alongside \
                 the new one. If only {name} has lost its data, restore nothing: start it with \
                 --join in place of --peers. {KEEP_ADDRESS_ADVICE}"
            ));
        }
        Ok::<bool, Failure>(live_node.is_some())
    };
    let was_alive = is_old_cluster_alive().await?;
    let prompt = format!("Start a new cluster from it, with {name} as its only voter?");
    let Some(token_floor) = safety.confirm_and_wait(&recovered, &prompt, output).await? else {
        return Ok(Exit::Negative);
    };
    // Check again: the old cluster may have come back or elected a leader in the meantime.
    if was_alive || is_old_cluster_alive().await? {
        // Do not mark a live cluster as replaced: its nodes would exit at their next start.
        replaced_clusters.clear();
    }

    let cluster = new_cluster_id()?;
    let directory_id = random_id()?;
    let members = ledger.members();
    let existing = members.find(&name).map(|(id, member)| (id, member.clone()));
    let (id, existing) =
        existing.map_or((members.next_id(), None), |(id, member)| (id, Some(member)));
    let address = existing.as_ref().map(|member| member.address.clone());
    let member = Member {
        name: name.clone(),
        // A placeholder: the node announces its address when it starts.
        address: address.unwrap_or_else(|| String::from("127.0.0.1:7400")),
        role: Role::Voter,
        directory: Some(directory_id),
        zone: existing.and_then(|member| member.zone),
        retiring: false,
    };
    let state = recovered.force_new_cluster(id, member, token_floor, clock::wall_time());
    let identity = Identity { cluster, node: id, name: name.clone(), directory: directory_id };
    directory.restore(identity, &replaced_clusters, &state).map_err(|error| match error {
        StorageError::IdentityMissing { .. } => node_data::storage_failure(error),
        _ => {
            incomplete_recovery(format!("{name} has not started a new cluster yet"), &name, &error)
        }
    })?;
    if output.json {
        output.data(&json::text(&json!({
            "cluster": cluster.to_string(),
            "replaces": replaced_clusters.last().map(ToString::to_string),
            "node": name,
            "tokens_above": token_floor.get(),
            "directory": path,
        })))?;
    } else {
        output.info(&restored_message(&name, cluster, &path, &replaced_clusters));
    }
    Ok(Exit::Success)
}

/// Says how to start the restored node.
fn restored_message(
    name: &NodeName,
    cluster: ClusterId,
    path: &Path,
    replaced_clusters: &[ClusterId],
) -> String {
    // Without this flag the node would use the default directory and found a separate cluster.
    let data_dir_flag = if path == default_data_dir(name) {
        String::new()
    } else {
        format!(" --data-dir {}", path.display())
    };
    let client_notice = if replaced_clusters.is_empty() {
        String::new()
    } else {
        format!("\n{RESTART_CLIENTS_NOTICE}")
    };
    format!(
        "restored {name} as cluster {cluster} in {}: start it with tenure node --id \
         {name}{data_dir_flag}, and its previous --listen and --certs{client_notice}",
        path.display(),
    )
}
