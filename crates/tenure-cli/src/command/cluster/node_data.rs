//! Reads a node's state from its data directory or a backup, and implements `tenure cluster
//! inspect`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use clap::Args;
use serde_json::{Value, json};
use tenure_command::{
    dirs::default_data_dir,
    error::{CliResult, Exit, Failure},
    output::{
        Output,
        human::{self, Styler},
        json, time,
    },
    sanitize,
};
use tenure_core::{
    ClusterId, NodeName, WallTime,
    ledger::{Election, Role},
};
use tenure_quorum::{
    clock,
    storage::{self, Addresses, Backup, BackupError, DataDir, Identity, StorageError},
};
use tenure_replica::{HardState, RecoveredState, RecoveryError};

/// The data directory of the packaged service.
const PACKAGED_DATA_DIR: &str = "/var/lib/tenure/node";

/// Selects a node on this host.
#[derive(Debug, Args)]
pub(super) struct NodeSelector {
    /// Data directory of the node [default: that of --id, or the only one of this user]
    #[arg(long, env = "TENURE_DATA_DIR", value_name = "DIR", value_parser = sanitize::data_dir())]
    data_dir: Option<PathBuf>,
    /// Name of the node
    #[arg(long, env = "TENURE_ID", value_name = "NAME")]
    id: Option<NodeName>,
}

impl NodeSelector {
    /// Returns the data directory, after checking that it exists and belongs to the named node.
    pub(super) fn directory(self) -> CliResult<PathBuf> {
        let path = resolve_data_dir(self.data_dir, self.id.as_ref())?;
        let Some(id) = self.id else { return Ok(path) };
        let owner = storage::identity(&path).map_err(storage_failure)?.name;
        if owner == id {
            return Ok(path);
        }
        Err(Failure::new(
            Exit::Conflict,
            format!("{} is not the data directory of {id}", path.display()),
            format!("the directory holds the data of node {owner}"),
            "leave one of --id and --data-dir out (or TENURE_ID, TENURE_DATA_DIR)",
        ))
    }
}

/// Resolves the data directory from `--data-dir`, from `--id`, or as the only one on this host.
pub(super) fn resolve_data_dir(
    data_dir: Option<PathBuf>,
    id: Option<&NodeName>,
) -> CliResult<PathBuf> {
    let path = match (data_dir, id) {
        (Some(path), _) => path,
        (None, Some(id)) => default_data_dir(id),
        (None, None) => find_only_data_dir()?,
    };
    if path.join("identity.json").exists() {
        return Ok(path);
    }
    Err(Failure::new(
        Exit::NotFound,
        format!("{} is not the data directory of a node", path.display()),
        "it has no readable identity.json",
        "give the --data-dir that tenure node has, or the --id alone when it has none",
    ))
}

fn find_only_data_dir() -> CliResult<PathBuf> {
    // The default data directories of all nodes have one parent, so any name will do to find it.
    let placeholder_name =
        NodeName::new("any").map_err(|error| Failure::new(Exit::Internal, error, "", ""))?;
    let nodes_dir =
        default_data_dir(&placeholder_name).parent().map(Path::to_owned).unwrap_or_default();
    let entries =
        fs::read_dir(&nodes_dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let entries = entries.chain([PathBuf::from(PACKAGED_DATA_DIR)]);
    let mut data_dirs: Vec<_> =
        entries.filter(|path| path.join("identity.json").exists()).collect();
    match (data_dirs.pop(), data_dirs.is_empty()) {
        (Some(path), true) => Ok(path),
        (last, _) => Err(Failure::usage(
            "cannot determine which node to use",
            match last {
                Some(_) => format!("{} holds the data of several nodes", nodes_dir.display()),
                None => format!("there is none in {}", nodes_dir.display()),
            },
            "choose one with --data-dir DIR, or with --id NAME",
        )),
    }
}

/// A node's persistent state.
pub(super) struct NodeData {
    pub(super) path: PathBuf,
    pub(super) identity: Identity,
    pub(super) hard_state: HardState,
    /// `None` if the node has no log.
    pub(super) recovered: Option<RecoveredState>,
}

impl NodeData {
    /// Reads the state without modifying the directory.
    pub(super) fn read(path: PathBuf) -> CliResult<Self> {
        // A relay has this file, and no log.
        if path.join("voters.json").exists() {
            let identity = storage::identity(&path).map_err(storage_failure)?;
            return Ok(Self { path, identity, hard_state: HardState::default(), recovered: None });
        }
        let (identity, restored) = storage::inspect(&path).map_err(storage_failure)?;
        let hard_state = restored.hard_state;
        let recovered = match RecoveredState::read(restored) {
            Ok(recovered) => Some(recovered),
            Err(RecoveryError::Nothing) => None,
            Err(error) => return Err(unreadable(&path, &error)),
        };
        Ok(Self { path, identity, hard_state, recovered })
    }

    /// The recovered state, or an error if the node has no log.
    pub(super) fn recovered(&self) -> CliResult<&RecoveredState> {
        self.recovered.as_ref().ok_or_else(|| {
            Failure::new(
                Exit::NotFound,
                format!("{} has no cluster state", self.identity.name),
                "it is a relay, or never received the log",
                "run this on a former voter: tenure cluster inspect shows what each knows",
            )
        })
    }
}

/// Locks the data directory of a stopped node.
pub(super) fn lock(path: &Path) -> CliResult<DataDir> {
    DataDir::open(path, None).map_err(storage_failure)
}

#[expect(clippy::needless_pass_by_value, reason = "passed to map_err")]
pub(super) fn storage_failure(error: StorageError) -> Failure {
    let message = "cannot use the data directory";
    match &error {
        StorageError::Locked { .. } => {
            Failure::new(Exit::Conflict, message, &error, "stop the node, then retry")
        }
        StorageError::IdentityExists { .. } => Failure::new(
            Exit::Conflict,
            message,
            "the directory already holds a node's data",
            "use another one with --data-dir DIR, or move this one aside",
        ),
        StorageError::Io { cause, .. } => {
            Failure::io(message, cause, "check its owner and the disk")
        }
        _ => Failure::new(Exit::Internal, message, &error, "nothing was changed"),
    }
}

pub(super) fn unreadable(path: &Path, error: &RecoveryError) -> Failure {
    let message = format!("cannot parse {}", path.display());
    Failure::new(Exit::Internal, message, error, "use the program that wrote it, or a newer one")
}

/// Reads a file written by `tenure cluster backup`.
pub(super) fn open_backup(file: &Path) -> CliResult<Backup> {
    Backup::read(file).map_err(|error| {
        let message = format!("{} cannot be read as a backup", file.display());
        let advice = "give a file written by tenure cluster backup";
        match error {
            BackupError::Io(error) => Failure::io(message, &error, advice),
            error => Failure::new(Exit::Internal, message, error, advice),
        }
    })
}

/// The data that `tenure cluster inspect` shows.
struct Inspection {
    data: NodeData,
    replaced_clusters: Vec<ClusterId>,
    /// When the backup was written; `None` for a data directory.
    written_at: Option<WallTime>,
}

impl Inspection {
    fn from_directory(path: PathBuf) -> CliResult<Self> {
        let replaced_clusters = storage::replaced_clusters(&path);
        Ok(Self { data: NodeData::read(path)?, replaced_clusters, written_at: None })
    }

    fn from_backup(path: PathBuf) -> CliResult<Self> {
        let Backup { cluster, node: name, at, state, replaces: replaced_clusters } =
            open_backup(&path)?;
        let recovered =
            RecoveredState::from_snapshot(state).map_err(|error| unreadable(&path, &error))?;
        let members = recovered.ledger().members();
        // A removed node gets an id that no member has.
        let node = members.find(&name).map_or_else(|| members.next_id(), |(id, _)| id);
        // A backup contains neither the directory id nor the Raft hard state.
        let identity = Identity { cluster, node, name, directory: 0 };
        let hard_state = HardState::default();
        let recovered = Some(recovered);
        let data = NodeData { path, identity, hard_state, recovered };
        Ok(Self { data, replaced_clusters, written_at: Some(at) })
    }
}

/// Runs `tenure cluster inspect`.
pub(super) fn inspect(path: Option<PathBuf>, selector: NodeSelector, output: Output) -> CliResult {
    let inspection = match path {
        // Do not require a regular file: the backup may come through a pipe.
        Some(path) if path.exists() && !path.is_dir() => Inspection::from_backup(path)?,
        Some(path) => Inspection::from_directory(resolve_data_dir(Some(path), None)?)?,
        None => Inspection::from_directory(selector.directory()?)?,
    };
    let text = if output.json {
        json::text(&to_json(&inspection))
    } else {
        to_text(&inspection.data, output.styler())
    };
    output.data(&text)?;
    Ok(Exit::Success)
}

fn to_json(inspection: &Inspection) -> Value {
    let Inspection { data, replaced_clusters, written_at } = inspection;
    let NodeData { path, identity, hard_state, recovered } = data;
    let addresses = Addresses::load(path);
    let ledger = recovered.as_ref().map(RecoveredState::ledger);
    let members = ledger.into_iter().flat_map(|ledger| ledger.members().iter());
    let members = members.map(|(id, member)| {
        json!({ "id": id, "node": member.name, "addr": member.address, "role": member.role, "zone": member.zone })
    });
    let elections = ledger.into_iter().flat_map(|ledger| ledger.elections(""));
    let elections = elections.map(|(name, election)| {
        let tenure = election.tenure();
        json!({
            "election": name,
            "leader": tenure.map(|tenure| &tenure.candidate),
            "token": last_token(election),
            "paused": election.is_paused(),
            "candidates": election.candidates(),
        })
    });
    // Some fields exist only for a data directory.
    let is_directory = written_at.is_none();
    let is_member = ledger.is_some_and(|ledger| ledger.members().get(identity.node).is_some());
    json!({
        "directory": is_directory.then_some(path),
        "backup": (!is_directory).then_some(path),
        "written": written_at.map(time::rfc3339),
        "cluster": identity.cluster.to_string(),
        "node": identity.name,
        "id": (is_directory || is_member).then_some(identity.node),
        "addr": addresses.map(|addresses| addresses.address),
        "keeps_log": recovered.is_some(),
        "term": is_directory.then_some(hard_state.term),
        "committed": is_directory.then_some(hard_state.commit),
        "last_index": recovered.as_ref().map(|recovered| recovered.last_entry().0),
        "last_change": ledger.map(|ledger| time::rfc3339(ledger.last_change())),
        "revision": ledger.map(|ledger| ledger.revision().get()),
        "sessions": ledger.map(|ledger| ledger.sessions().count()),
        "members": members.collect::<Vec<_>>(),
        "elections": elections.collect::<Vec<_>>(),
        "replaces": replaced_clusters.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "moved": storage::load_address_overrides(path),
    })
}

/// The token of the current tenure, or else of the last one.
fn last_token(election: &Election) -> Option<u64> {
    let past = || election.history().next_back().map(|past| past.token);
    election.tenure().map(|tenure| tenure.token).or_else(past).map(tenure_core::Token::get)
}

/// A short summary of the node's identity and state.
pub(super) fn summary(data: &NodeData) -> String {
    let NodeData { path, identity, recovered, .. } = data;
    let head = format!("{} of cluster {}, in {}", identity.name, identity.cluster, path.display());
    let Some(recovered) = recovered else { return head + "\nit has no Raft log" };
    let ledger = recovered.ledger();
    let now = clock::wall_time();
    let last_change = ledger.last_change();
    format!(
        "{head}\nlast change {} ({} ago), revision {}, {}, {}",
        time::format_utc(last_change, now),
        time::span(now.since(last_change)),
        ledger.revision(),
        human::count(ledger.all_elections().len(), "election"),
        human::count(ledger.sessions().count(), "session"),
    )
}

fn to_text(data: &NodeData, styler: Styler) -> String {
    let Some(recovered) = &data.recovered else { return summary(data) };
    let ledger = recovered.ledger();
    let members = ledger.members().iter().map(|(id, member)| {
        let role = match member.role {
            Role::Voter => "voter",
            Role::Learner => "learner",
            Role::Relay => "member",
        };
        let self_marker = if id == data.identity.node { "this node" } else { "" };
        vec![member.name.to_string(), member.address.clone(), role.into(), self_marker.into()]
    });
    let members =
        human::table(&["node", "address", "role", ""], &members.collect::<Vec<_>>(), styler);
    let elections = ledger.elections("").map(|(name, election)| {
        let leader = election.tenure().map(|tenure| tenure.candidate.to_string());
        let state = if election.is_paused() { "paused" } else { "" };
        vec![
            name.to_string(),
            leader.unwrap_or_else(|| String::from("-")),
            last_token(election).map_or_else(|| String::from("-"), |token| token.to_string()),
            state.to_owned(),
        ]
    });
    let elections: Vec<_> = elections.collect();
    let mut text = format!("{}\n{members}", summary(data));
    if !elections.is_empty() {
        let titles = ["election", "leader", "last token", ""];
        text.push_str(&format!("\n{}", human::table(&titles, &elections, styler)));
    }
    text
}
