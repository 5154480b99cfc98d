//! `tenure cluster backup` and `tenure cluster restore`: what a node remembers, in one file.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;
use tenure_command::{
    dirs::default_data_dir,
    error::{Exit, Failure, Outcome},
    given,
    global::Global,
    output::{Output, human, json, time},
};
use tenure_core::{
    NodeName,
    ledger::{Member, Role},
};
use tenure_quorum::{
    clock,
    storage::{self, Backup, DataDir, Identity, StorageError},
};
use tenure_replica::Remains;

use super::{
    memory::{self, Memory, NodeChoice},
    others,
    owner::Owner,
    recover::{CLIENTS, Care, asking, new_cluster, random, unfinished},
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
    #[arg(long, env = "TENURE_DATA_DIR", value_name = "DIR", value_parser = given::data_dir())]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    care: Care,
}

/// Runs `tenure cluster backup`.
pub(super) fn back_up(file: &Path, whose: NodeChoice, output: Output) -> Outcome {
    let memory = Memory::read(whose.directory()?)?;
    let remains = memory.remains()?;
    let (cluster, node) = (memory.identity.cluster, memory.identity.name.clone());
    let (at, replaces) = (clock::wall(), storage::replaced(&memory.path));
    let backup = Backup { cluster, node, at, state: remains.snapshot(), replaces };
    backup.write(file).map_err(|error| {
        let what = format!("cannot write {}", file.display());
        Failure::io(what, &error, "name a file that you may write, on a disk with free space")
    })?;
    let ledger = remains.ledger();
    if !storage::is_in_use(&memory.path) {
        // Also with --quiet, as cron has it: nobody would notice that the backup is always the same.
        Output { quiet: false, ..output }.talk(&format!(
            "{} does not run: this is what it knew {} ago. If it was removed, back another one up",
            backup.node,
            time::span(clock::wall().since(ledger.last_change())),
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
        output.talk(&format!("{}\nwritten to {}", memory::summary(&memory), file.display()));
    }
    Ok(Exit::Yes)
}

/// Runs `tenure cluster restore`.
pub(super) async fn restore(args: RestoreArgs, global: &Global, output: Output) -> Outcome {
    let RestoreArgs { file, id: name, data_dir, care } = args;
    let Backup { cluster: before, node, at, state, mut replaces } = memory::open_backup(&file)?;
    replaces.push(before);
    let remains = Remains::of_snapshot(state).map_err(|error| memory::unreadable(&file, &error))?;
    let usual = default_data_dir(&name);
    let path = data_dir.unwrap_or_else(|| usual.clone());
    let _owner = Owner::of(&path);
    let mut directory = DataDir::open(&path, None).map_err(memory::refused)?;
    if let Some(identity) = directory.identity() {
        return Err(Failure::new(
            Exit::Conflict,
            format!("{} is in use", path.display()),
            format!("the directory already holds the data of node {}", identity.name),
            "give another one with --data-dir DIR, or move this one away",
        ));
    }
    let (now, ledger) = (clock::wall(), remains.ledger());
    output.talk(&format!(
        "{node} of cluster {before}, as it was {} ago, with {}",
        time::span(now.since(at)),
        human::count(ledger.all_elections().len(), "election"),
    ));
    let (credentials, patience) = asking(global)?;
    let lives = async || {
        let other = others::alive(before, &remains, credentials.as_ref(), patience).await?;
        if let Some(other) = &other {
            output.talk(&format!(
                "that cluster still runs: {other} has a quorum, and goes on beside the new one. \
                 If only {name} \
                 has lost its data, restore nothing: start it with --join"
            ));
        }
        Ok::<bool, Failure>(other.is_some())
    };
    let is_beside = lives().await?;
    let question = format!("Begin a new cluster with it, and with {name} as its only voter?");
    let Some(above) = care.take(&remains, &question, output).await? else { return Ok(Exit::No) };
    // The old cluster may have come back since, or have elected its leader.
    if is_beside || lives().await? {
        // Told that it was replaced, each node there would end when it is started the next time.
        replaces.clear();
    }

    let (cluster, number) = (new_cluster()?, random()?);
    let members = ledger.members();
    let known = members.find(&name).map(|(id, member)| (id, member.clone()));
    let (id, known) = known.map_or((members.next_id(), None), |(id, member)| (id, Some(member)));
    let address = known.as_ref().map(|member| member.address.clone());
    let member = Member {
        name: name.clone(),
        // The node says where it is as soon as it is started.
        address: address.unwrap_or_else(|| String::from("127.0.0.1:7400")),
        role: Role::Voter,
        directory: Some(number),
        zone: known.and_then(|member| member.zone),
        retiring: false,
    };
    let state = remains.begin_anew(id, member, above, clock::wall());
    let identity = Identity { cluster, node: id, name: name.clone(), directory: number };
    directory.restore(identity, &replaces, &state).map_err(|error| match error {
        StorageError::IdentityMissing { .. } => memory::refused(error),
        _ => unfinished(format!("{name} is not the beginning of a new cluster yet"), &name, &error),
    })?;
    if output.json {
        output.data(&json::text(&json!({
            "cluster": cluster.to_string(),
            "replaces": replaces.last().map(ToString::to_string),
            "node": name,
            "tokens_above": above.get(),
            "directory": path,
        })))?;
    } else {
        // Without it, another node of that name would found a cluster of its own.
        let place = match path == usual {
            true => String::new(),
            false => format!(" --data-dir {}", path.display()),
        };
        let clients = match replaces.is_empty() {
            true => String::new(),
            false => format!("\n{CLIENTS}"),
        };
        output.talk(&format!(
            "{name} is cluster {cluster} now, in {}: start it with tenure node --id {name}{place}, and \
             with --listen and --certs where it had them{clients}",
            path.display(),
        ));
    }
    Ok(Exit::Yes)
}
