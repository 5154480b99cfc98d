//! What a node remembers, in its data directory or in a backup; `tenure cluster inspect` shows it.

use std::{
    fs,
    path::{Path, PathBuf},
};

use clap::Args;
use serde_json::{Value, json};
use tenure_command::{
    dirs::default_data_dir,
    error::{Exit, Failure, Outcome},
    given,
    output::{
        Output,
        human::{self, Paint},
        json, time,
    },
};
use tenure_core::{
    ClusterId, NodeName, WallTime,
    ledger::{Election, Role},
};
use tenure_quorum::{
    clock,
    storage::{self, Addresses, Backup, BackupError, DataDir, Identity, StorageError},
};
use tenure_replica::{HardState, Remains, RemainsError};

/// The data directory of the package's service.
const PACKAGED: &str = "/var/lib/tenure/node";

/// Which node of this machine.
#[derive(Debug, Args)]
pub(super) struct NodeChoice {
    /// Data directory of the node [default: that of --id, or the only one of this user]
    #[arg(long, env = "TENURE_DATA_DIR", value_name = "DIR", value_parser = given::data_dir())]
    data_dir: Option<PathBuf>,
    /// Name of the node
    #[arg(long, env = "TENURE_ID", value_name = "NAME")]
    id: Option<NodeName>,
}

impl NodeChoice {
    /// The directory, which is there, and that of the node that is named.
    pub(super) fn directory(self) -> Outcome<PathBuf> {
        let path = directory(self.data_dir, self.id.as_ref())?;
        let Some(id) = self.id else { return Ok(path) };
        let holder = storage::identity(&path).map_err(refused)?.name;
        if holder == id {
            return Ok(path);
        }
        Err(Failure::new(
            Exit::Conflict,
            format!("{} is not the data directory of {id}", path.display()),
            format!("the directory holds the data of node {holder}"),
            "leave one of --id and --data-dir out (or TENURE_ID, TENURE_DATA_DIR)",
        ))
    }
}

/// The data directory that is meant.
pub(super) fn directory(given: Option<PathBuf>, id: Option<&NodeName>) -> Outcome<PathBuf> {
    let path = match (given, id) {
        (Some(path), _) => path,
        (None, Some(id)) => default_data_dir(id),
        (None, None) => only_one()?,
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

fn only_one() -> Outcome<PathBuf> {
    let any = NodeName::new("any").map_err(|error| Failure::new(Exit::Tool, error, "", ""))?;
    let all = default_data_dir(&any).parent().map(Path::to_owned).unwrap_or_default();
    let entries = fs::read_dir(&all).into_iter().flatten().flatten().map(|entry| entry.path());
    let entries = entries.chain([PathBuf::from(PACKAGED)]);
    let mut found: Vec<_> = entries.filter(|path| path.join("identity.json").exists()).collect();
    match (found.pop(), found.is_empty()) {
        (Some(path), true) => Ok(path),
        (last, _) => Err(Failure::usage(
            "tenure cannot tell which node you mean",
            match last {
                Some(_) => format!("{} holds the data of several", all.display()),
                None => format!("there is none in {}", all.display()),
            },
            "choose one with --data-dir DIR, or with --id NAME",
        )),
    }
}

/// A node's memory, put together.
pub(super) struct Memory {
    pub(super) path: PathBuf,
    pub(super) identity: Identity,
    pub(super) hard_state: HardState,
    /// None when it keeps no log.
    pub(super) remains: Option<Remains>,
}

impl Memory {
    /// Reads it and changes nothing.
    pub(super) fn read(path: PathBuf) -> Outcome<Self> {
        if path.join("voters.json").exists() {
            let identity = storage::identity(&path).map_err(refused)?;
            return Ok(Self { path, identity, hard_state: HardState::default(), remains: None });
        }
        let (identity, restored) = storage::look(&path).map_err(refused)?;
        let hard_state = restored.hard_state;
        let remains = match Remains::read(restored) {
            Ok(remains) => Some(remains),
            Err(RemainsError::Nothing) => None,
            Err(error) => return Err(unreadable(&path, &error)),
        };
        Ok(Self { path, identity, hard_state, remains })
    }

    /// What the node remembers, or why it is of no use.
    pub(super) fn remains(&self) -> Outcome<&Remains> {
        self.remains.as_ref().ok_or_else(|| {
            Failure::new(
                Exit::NotFound,
                format!("{} remembers nothing of its cluster", self.identity.name),
                "it keeps no log, or never received one",
                "do this on a node that voted: tenure cluster inspect shows what each knows",
            )
        })
    }
}

/// Takes the directory of a node that does not run.
pub(super) fn lock(path: &Path) -> Outcome<DataDir> {
    DataDir::open(path, None).map_err(refused)
}

#[expect(clippy::needless_pass_by_value, reason = "it ends chains of map_err")]
pub(super) fn refused(error: StorageError) -> Failure {
    let what = "the data directory cannot be used";
    match &error {
        StorageError::Locked { .. } => {
            Failure::new(Exit::Conflict, what, &error, "stop the node, then do this again")
        }
        StorageError::IdentityExists { .. } => Failure::new(
            Exit::Conflict,
            what,
            "the directory already holds a node's data",
            "give another one with --data-dir DIR, or move this one away",
        ),
        StorageError::Io { cause, .. } => Failure::io(what, cause, "check its owner and the disk"),
        _ => Failure::new(Exit::Tool, what, &error, "nothing was changed"),
    }
}

pub(super) fn unreadable(path: &Path, error: &RemainsError) -> Failure {
    let what = format!("{} cannot be understood", path.display());
    Failure::new(Exit::Tool, what, error, "use the program that wrote it, or a newer one")
}

/// What `tenure cluster backup` wrote.
pub(super) fn open_backup(file: &Path) -> Outcome<Backup> {
    Backup::read(file).map_err(|error| {
        let what = format!("{} cannot be read as a backup", file.display());
        let next = "give a file that tenure cluster backup made";
        match error {
            BackupError::Io(error) => Failure::io(what, &error, next),
            error => Failure::new(Exit::Tool, what, error, next),
        }
    })
}

/// What is shown.
struct Inspection {
    memory: Memory,
    replaces: Vec<ClusterId>,
    /// When the backup was written; none for a data directory.
    written: Option<WallTime>,
}

impl Inspection {
    fn of_directory(path: PathBuf) -> Outcome<Self> {
        let replaces = storage::replaced(&path);
        Ok(Self { memory: Memory::read(path)?, replaces, written: None })
    }

    fn of_backup(path: PathBuf) -> Outcome<Self> {
        let Backup { cluster, node: name, at, state, replaces } = open_backup(&path)?;
        let remains = Remains::of_snapshot(state).map_err(|error| unreadable(&path, &error))?;
        let members = remains.ledger().members();
        // A number that no member has stands for a node that was removed.
        let node = members.find(&name).map_or_else(|| members.next_id(), |(id, _)| id);
        // A backup holds neither the directory's number nor what its node had voted.
        let identity = Identity { cluster, node, name, directory: 0 };
        let (hard_state, remains) = (HardState::default(), Some(remains));
        let memory = Memory { path, identity, hard_state, remains };
        Ok(Self { memory, replaces, written: Some(at) })
    }
}

/// Runs `tenure cluster inspect`.
pub(super) fn inspect(path: Option<PathBuf>, whose: NodeChoice, output: Output) -> Outcome {
    let shown = match path {
        // Not only a file: it may come through a pipe.
        Some(path) if path.exists() && !path.is_dir() => Inspection::of_backup(path)?,
        Some(path) => Inspection::of_directory(directory(Some(path), None)?)?,
        None => Inspection::of_directory(whose.directory()?)?,
    };
    let text = match output.json {
        true => json::text(&machine(&shown)),
        false => person(&shown.memory, output.paint()),
    };
    output.data(&text)?;
    Ok(Exit::Yes)
}

fn machine(shown: &Inspection) -> Value {
    let Inspection { memory, replaces, written } = shown;
    let Memory { path, identity, hard_state, remains } = memory;
    let addresses = Addresses::remembered(path);
    let ledger = remains.as_ref().map(Remains::ledger);
    let members = ledger.into_iter().flat_map(|ledger| ledger.members().iter());
    let members = members.map(|(id, it)| {
        json!({ "id": id, "node": it.name, "addr": it.address, "role": it.role, "zone": it.zone })
    });
    let elections = ledger.into_iter().flat_map(|ledger| ledger.elections(""));
    let elections = elections.map(|(name, it)| {
        let tenure = it.tenure();
        json!({
            "election": name,
            "leader": tenure.map(|tenure| &tenure.candidate),
            "token": last_token(it),
            "paused": it.is_paused(),
            "candidates": it.candidates(),
        })
    });
    // A backup does not hold all that a directory does.
    let in_place = written.is_none();
    let is_member = ledger.is_some_and(|ledger| ledger.members().get(identity.node).is_some());
    json!({
        "directory": in_place.then_some(path),
        "backup": (!in_place).then_some(path),
        "written": written.map(time::rfc3339),
        "cluster": identity.cluster.to_string(),
        "node": identity.name,
        "id": (in_place || is_member).then_some(identity.node),
        "addr": addresses.map(|it| it.address),
        "keeps_log": remains.is_some(),
        "term": in_place.then_some(hard_state.term),
        "committed": in_place.then_some(hard_state.commit),
        "last_index": remains.as_ref().map(|remains| remains.last_entry().0),
        "last_change": ledger.map(|ledger| time::rfc3339(ledger.last_change())),
        "revision": ledger.map(|ledger| ledger.revision().get()),
        "sessions": ledger.map(|ledger| ledger.sessions().count()),
        "members": members.collect::<Vec<_>>(),
        "elections": elections.collect::<Vec<_>>(),
        "replaces": replaces.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "moved": storage::moved(path),
    })
}

/// The token of the present tenure, or of the last one.
fn last_token(election: &Election) -> Option<u64> {
    let past = || election.history().next_back().map(|past| past.token);
    election.tenure().map(|tenure| tenure.token).or_else(past).map(tenure_core::Token::get)
}

/// Which node this is and how much it knows, in a few lines.
pub(super) fn summary(memory: &Memory) -> String {
    let Memory { path, identity, remains, .. } = memory;
    let head = format!("{} of cluster {}, in {}", identity.name, identity.cluster, path.display());
    let Some(remains) = remains else { return head + "\nit keeps no log" };
    let ledger = remains.ledger();
    let (now, last) = (clock::wall(), ledger.last_change());
    format!(
        "{head}\nlast change {} ({} ago), revision {}, {}, {}",
        time::clock(last, now),
        time::span(now.since(last)),
        ledger.revision(),
        human::count(ledger.all_elections().len(), "election"),
        human::count(ledger.sessions().count(), "session"),
    )
}

fn person(memory: &Memory, paint: Paint) -> String {
    let Some(remains) = &memory.remains else { return summary(memory) };
    let ledger = remains.ledger();
    let members = ledger.members().iter().map(|(id, member)| {
        let role = match member.role {
            Role::Voter => "voter",
            Role::Learner => "learner",
            Role::Relay => "member",
        };
        let own = if id == memory.identity.node { "this one" } else { "" };
        vec![member.name.to_string(), member.address.clone(), role.into(), own.into()]
    });
    let members =
        human::table(&["node", "address", "role", ""], &members.collect::<Vec<_>>(), paint);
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
    let mut text = format!("{}\n{members}", summary(memory));
    if !elections.is_empty() {
        let titles = ["election", "leader", "last token", ""];
        text.push_str(&format!("\n{}", human::table(&titles, &elections, paint)));
    }
    text
}
