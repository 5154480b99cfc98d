//! Resolves the target, the store or cluster that holds an election, by the same rules for all
//! commands.
//!
//! `--url` and `--dir` (or `TENURE_URL`, `TENURE_DIR`) select the target, or else the
//! [machine's defaults](crate::client_env). Without them, or with the URL `file://`, the election is local to
//! this host and user:
//!
//! - `tenure run` and `tenure lock` [need that URL](require_named_store). They use [`files`], even while `tenure dev` is running:
//!   jobs started before it use them too, and two targets would mean two leaders;
//! - `tenure campaign` and operator commands use the running `tenure dev` cluster;
//! - read-only commands use the files if the election has a leader there, else the `tenure dev`
//!   cluster if it has the election. The output names the target.
//!
//! If `tenure dev` is not running, the user's only running `tenure node` is used instead.

pub mod dev;
pub mod files;

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use rustix::{io::Errno, net};
use tenure::{Elector, ElectorBuilder, Observation};
use tenure_core::{
    ElectionName,
    backend::{StoreProfile, StoreUrl},
};
use tenure_quorum::client::Endpoint;
use tenure_tls::pins;

use crate::{
    cluster::Cluster,
    cluster_client::ClusterClient,
    dirs,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    log::NOTICE_TARGET,
    store,
};

/// Timeout for checking whether the `tenure dev` cluster has an election.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Schemes that a store accepts, but that also make sense in the name of a lock.
const GENERIC_SCHEMES: [&str; 3] = ["http", "https", "unix"];

/// The store or cluster that holds an election.
#[derive(Debug, Clone)]
pub enum Target {
    /// The store at this URL.
    Store(StoreUrl),
    /// A quorum of Tenure nodes.
    Cluster(Cluster),
}

/// What the local targets know about an election.
#[derive(Debug, Clone, Copy, Default)]
struct Presence {
    /// `Some(has_leader)` if the election exists in the file store.
    files: Option<bool>,
    /// `Some` if a local cluster is running. The inner value says whether that cluster has the
    /// election, and is `None` if the cluster cannot tell.
    dev: Option<Option<bool>>,
    /// This is the election that the nodes of `tenure dev` campaign for.
    is_dev_election: bool,
}

/// The targets on this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LocalTarget {
    Files,
    Dev,
}

/// Picks the local target that holds the election. An unknown result does not count as absent.
fn choose(presence: Presence) -> Option<LocalTarget> {
    match presence {
        Presence { files: Some(true), .. } => Some(LocalTarget::Files),
        Presence { dev: Some(Some(true)), .. } => Some(LocalTarget::Dev),
        // The cluster cannot tell. Choose it if the election is its own, or is not in the files either.
        Presence { dev: Some(None), files, is_dev_election }
            if is_dev_election || files.is_none() =>
        {
            Some(LocalTarget::Dev)
        }
        Presence { files: Some(false), .. } => Some(LocalTarget::Files),
        Presence { files: None, .. } => None,
    }
}

/// Whether the command line selects a target.
pub fn is_explicit(global: &GlobalArgs) -> bool {
    global.url.is_some() || global.dir.is_some()
}

/// Refuses work for which nobody has named a store. Cron, `sudo` and systemd drop a shell's `TENURE_URL`, and
/// each machine would then elect its own leader.
pub fn require_named_store(global: &GlobalArgs) -> CliResult<()> {
    if is_explicit(global) || global.has_local_url || files::dir_from_env().is_some() {
        return Ok(());
    }
    let cluster = local_cluster_flag(global)
        .map(|flag| format!("\n{flag}   to use the cluster on this machine"));
    let advice = "set one of these in the environment, or in /etc/tenure/client.env:\n\
         TENURE_URL=postgres://...   or another store, the same on all machines\n\
         TENURE_URL=file://          to elect only among this user's processes on this machine";
    Err(Failure::usage(
        "no store is named",
        "without one, every machine would do the work; cron, sudo and systemd do not pass on your shell's TENURE_URL",
        advice.to_owned() + &cluster.unwrap_or_default(),
    ))
}

/// The `--url` value, unless it names a quorum of Tenure nodes.
pub fn store_url(global: &GlobalArgs) -> Option<&StoreUrl> {
    global.url.as_ref().filter(|url| store::is_external_store(url.expose()))
}

/// The URL of this user's file store, if it exists and no target was given.
pub fn default_file_store(global: &GlobalArgs) -> Option<StoreUrl> {
    files::existing().filter(|_| !is_explicit(global))
}

/// Returns the cluster at `--url`, or else the local one: the only running node, or `tenure dev`.
fn find_cluster(global: &GlobalArgs) -> CliResult<Cluster> {
    match &global.url {
        Some(url) if store::is_external_store(url.expose()) => Err(Failure::usage(
            "this command needs a quorum of Tenure nodes",
            "other stores have no cluster, settings or bans",
            "docs/stores.md lists what works on each store",
        )),
        Some(url) => Cluster::parse(url, global.certificates()),
        None => local_cluster(single_node_socket(global), global),
    }
}

/// The node at this socket, or else `tenure dev`.
fn local_cluster(socket: Option<PathBuf>, global: &GlobalArgs) -> CliResult<Cluster> {
    match socket {
        Some(socket) => Ok(Cluster::new(vec![Endpoint::Unix(socket)], None)),
        None => dev::cluster(global)?.ok_or_else(|| no_cluster(global)),
    }
}

/// The socket of the only node that runs in a default data directory, unless `tenure dev` runs too.
fn single_node_socket(global: &GlobalArgs) -> Option<PathBuf> {
    if is_explicit(global) || matches!(dev::cluster(global), Ok(Some(_))) {
        return None;
    }
    let nodes = fs::read_dir(dirs::nodes_dir()).ok()?.flatten();
    let sockets = nodes.map(|node| node.path().join("node.sock"));
    let mut running =
        sockets.filter(|socket| matches!(try_connect(socket), Ok(()) | Err(Errno::AGAIN)));
    running.next().filter(|_| running.next().is_none())
}

/// Does not wait for a frozen node whose backlog is full.
fn try_connect(path: &Path) -> Result<(), Errno> {
    let flags = net::SocketFlags::NONBLOCK | net::SocketFlags::CLOEXEC;
    let socket = net::socket_with(net::AddressFamily::UNIX, net::SocketType::STREAM, flags, None)?;
    net::connect(socket, &net::SocketAddrUnix::new(path)?)
}

/// The flag that makes work elect in the cluster that runs on this machine, if no target is selected.
pub fn local_cluster_flag(global: &GlobalArgs) -> Option<String> {
    if is_explicit(global) {
        None
    } else if dev::has_live_node(global) {
        Some(format!("--dir {}", dev::dev_dir(global).display()))
    } else {
        single_node_socket(global).map(|socket| format!("--url tenure+unix://{}", socket.display()))
    }
}

/// If a cluster runs on this machine but the election uses files, logs the flag that selects the cluster. It
/// is not a warning, because files may be what the user wants.
pub fn log_local_cluster_hint(global: &GlobalArgs) {
    if !global.quiet
        && !global.json
        && let Some(flag) = local_cluster_flag(global)
    {
        tracing::info!(target: NOTICE_TARGET, "electing in files, not in the cluster on this machine; add {flag} to use it");
    }
}

fn no_cluster(global: &GlobalArgs) -> Failure {
    let file_store_hint = files::existing().map(|url| {
        format!("\n--url {url}   (with leader, watch) what tenure run elects on this machine")
    });
    let advice = "tenure dev                 start a cluster of processes on this machine, for trying it out\n\
         --url tenure://HOST:PORT   (or TENURE_URL) ask a running cluster\n\
         --url postgres://...       or redis://...: use your database\n\
         --dir DIR                  (or TENURE_DIR) use the local cluster in that directory";
    let dir = dev::dev_dir(global);
    Failure::new(
        Exit::Unavailable,
        "no cluster found",
        format!("--url is not set, and there is no local cluster in {}", dir.display()),
        advice.to_owned() + &file_store_hint.unwrap_or_default(),
    )
}

/// The target of `tenure run` and `tenure lock`. Even a quorum URL is left for the library to
/// parse.
pub fn for_job(global: &GlobalArgs) -> CliResult<Target> {
    let url = match (&global.url, &global.dir) {
        (Some(url), _) => url.clone(),
        (None, Some(_)) => return find_cluster(global).map(Target::Cluster),
        (None, None) => files::prepare_dirs()?.url(),
    };
    // `TENURE_ELECTIONS` may name any directory, too.
    files::refuse_remote(url.expose())?;
    tenure::internal::pin_store(&url);
    Ok(Target::Store(url))
}

/// The target of `tenure campaign` and `tenure agent`.
pub fn for_campaign(global: &GlobalArgs) -> CliResult<Target> {
    store_url(global).inspect(|url| tenure::internal::pin_store(url));
    if let Some(target) = explicit_target(global)? {
        return Ok(target);
    }
    // Pin the choice of node, so that it does not change later. An empty path means `tenure dev`.
    let socket = single_node_socket(global).unwrap_or_default();
    let socket = socket.to_str().map_or(socket.clone(), |path| pins::pin("node", path).into());
    let cluster = local_cluster(Some(socket).filter(|path| path != Path::new("")), global)?;
    print_once(global, &describe_dev(global));
    Ok(Target::Cluster(cluster))
}

/// The target given on the command line, if any.
fn explicit_target(global: &GlobalArgs) -> CliResult<Option<Target>> {
    if let Some(url) = store_url(global) {
        return Ok(Some(Target::Store(url.clone())));
    }
    is_explicit(global).then(|| find_cluster(global).map(Target::Cluster)).transpose()
}

/// Resolves the target for a read-only command, and prints it if it was detected automatically.
pub async fn resolve(election: &ElectionName, global: &GlobalArgs) -> CliResult<Target> {
    let target = match find(election, global).await? {
        Some(target) => target,
        // The election is unknown everywhere: use the first available target.
        None => match (find_cluster(global), files::existing()) {
            (Ok(cluster), _) => Target::Cluster(cluster),
            // A stopped local cluster is an error only for its own election.
            (Err(_), Some(url)) if !dev::is_dev_election(election, global) => Target::Store(url),
            (Err(failure), _) => return Err(failure),
        },
    };
    target.announce(global);
    if let Target::Store(_) = target {
        ambiguity_note(election, global).inspect(|note| print_once(global, note));
    }
    Ok(target)
}

/// Improves the failure of an operator command if the election has a leader in the file store,
/// which supports no such commands.
pub async fn explain_if_in_files(
    failure: Failure,
    election: &ElectionName,
    global: &GlobalArgs,
) -> Failure {
    let is_missing = matches!(failure.exit, Exit::NotFound | Exit::Unavailable);
    if !is_missing || is_explicit(global) {
        return failure;
    }
    if let Ok(cluster) = find_cluster(global)
        && cluster_has_election(&cluster, election, global).await != Some(false)
    {
        return failure;
    }
    let observation = match files::existing() {
        Some(url) => find_in_store(&url, election, global).await.ok().flatten(),
        None => None,
    };
    let Some(leader) = observation.as_ref().and_then(|observation| observation.view.leader())
    else {
        return failure;
    };
    Failure::new(
        failure.exit,
        format!("{election} uses local files, and its leader is {}", leader.id),
        "operator commands need PostgreSQL, Redis or a quorum of Tenure nodes",
        "end its `tenure run` with SIGTERM: then a waiting instance takes over",
    )
}

/// Finds the target that holds an election. `None` if it never had a candidate on this host.
pub async fn find(election: &ElectionName, global: &GlobalArgs) -> CliResult<Option<Target>> {
    if let Some(target) = explicit_target(global)? {
        return Ok(Some(target));
    }
    let url = files::existing();
    let lookup = match &url {
        Some(url) => find_in_store(url, election, global).await,
        None => Ok(None),
    };
    let observation = lookup.as_ref().ok().and_then(Option::as_ref);
    let has_leader = observation.map(|observation| observation.view.leader().is_some());
    let cluster = find_cluster(global).ok();
    let in_cluster = match &cluster {
        Some(cluster) if has_leader != Some(true) => {
            Some(cluster_has_election(cluster, election, global).await)
        }
        _ => None,
    };
    let presence = Presence {
        files: has_leader,
        dev: in_cluster,
        is_dev_election: running_dev_has_election(election, global),
    };
    match choose(presence) {
        Some(LocalTarget::Files) => Ok(url.map(Target::Store)),
        Some(LocalTarget::Dev) => Ok(cluster.map(Target::Cluster)),
        // Report a file store error: it may be why the election was not found.
        None => lookup.map(|_| None),
    }
}

/// The explicit target, or else all local ones, with the file store first.
pub fn all(global: &GlobalArgs) -> CliResult<Vec<Target>> {
    if let Some(target) = explicit_target(global)? {
        return Ok(vec![target]);
    }
    let files = files::existing().map(Target::Store);
    match (files, find_cluster(global)) {
        (Some(files), Ok(cluster)) => Ok(vec![files, Target::Cluster(cluster)]),
        (Some(files), Err(_)) => Ok(vec![files]),
        (None, cluster) => Ok(vec![Target::Cluster(cluster?)]),
    }
}

/// Like [`all`], but creates the file store's directory, since a leader may appear there later.
pub fn all_creating_dir(global: &GlobalArgs) -> CliResult<Vec<Target>> {
    if let Some(target) = explicit_target(global)? {
        return Ok(vec![target]);
    }
    let url = files::create()?;
    let dev = find_cluster(global).ok().map(Target::Cluster);
    Ok([Some(Target::Store(url)), dev].into_iter().flatten().collect())
}

/// The selected cluster, for commands that need a quorum.
pub fn cluster(global: &GlobalArgs) -> CliResult<Cluster> {
    let cluster = find_cluster(global)?;
    if !is_explicit(global) {
        print_once(global, &describe_dev(global));
    }
    Ok(cluster)
}

/// Connects to the selected cluster.
pub async fn connect(global: &GlobalArgs) -> CliResult<ClusterClient> {
    ClusterClient::connect(&cluster(global)?, global.request_timeout()).await
}

impl Target {
    /// Connects an elector to the target.
    pub async fn connect(self, builder: ElectorBuilder) -> CliResult<Elector> {
        let elector = match self {
            Self::Store(url) => builder.connect(url.expose()).await,
            Self::Cluster(cluster) => cluster.connect(builder).await,
        };
        elector.map_err(|error| store::to_failure(&error))
    }

    /// Prints the target, unless the user selected it explicitly.
    pub fn announce(&self, global: &GlobalArgs) {
        if let Some(target) = self.describe(global) {
            print_once(global, &target);
        }
    }

    /// Describes the target without secrets. `None` if the user selected it explicitly.
    pub fn describe(&self, global: &GlobalArgs) -> Option<String> {
        match self {
            _ if is_explicit(global) => None,
            Self::Store(url) => Some(describe_files(url)),
            Self::Cluster(_) => Some(describe_dev(global)),
        }
    }

    /// Like [`Self::describe`], for JSON output.
    pub fn json_label(&self, global: &GlobalArgs) -> Option<String> {
        match self {
            _ if is_explicit(global) => None,
            // The URL of the local file store contains no secret.
            Self::Store(url) => Some(url.expose().to_owned()),
            Self::Cluster(_) => {
                let path = single_node_socket(global).unwrap_or_else(|| dev::dev_dir(global));
                Some(path.display().to_string())
            }
        }
    }
}

/// Prints each distinct note once per process.
fn print_once(global: &GlobalArgs, note: &str) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut printed = PRINTED.lock().unwrap_or_else(PoisonError::into_inner);
    if printed.insert(note.to_owned()) {
        global.output().info(&format!("({note})"));
    }
}

fn describe_files(url: &StoreUrl) -> String {
    format!("among this user's processes on this machine, {url}")
}

fn describe_dev(global: &GlobalArgs) -> String {
    if let Some(socket) = single_node_socket(global) {
        return format!("at the node on this machine, tenure+unix://{}", socket.display());
    }
    format!("in the local cluster of tenure dev, {}", dev::dev_dir(global).display())
}

fn dev_duplicate_note(global: &GlobalArgs) -> String {
    let dir = dev::dev_dir(global);
    let dir = dir.display();
    format!("the running tenure dev also has an election of that name: select it with --dir {dir}")
}

/// A note for when the user may have meant another target: a running `tenure dev` has an election
/// of the same name, or the name is a URL.
pub fn ambiguity_note(election: &ElectionName, global: &GlobalArgs) -> Option<String> {
    if is_explicit(global) {
        return None;
    }
    let url = url_as_name_note(election.as_str());
    url.or_else(|| running_dev_has_election(election, global).then(|| dev_duplicate_note(global)))
}

/// Warns if an election prefix looks like a store URL.
pub fn warn_if_url(prefix: &str, global: &GlobalArgs) {
    if let Some(note) = url_as_name_note(prefix).filter(|_| !is_explicit(global)) {
        print_once(global, &note);
    }
}

/// If `--url` is forgotten, each host elects its own leader, using the store URL as the name.
fn url_as_name_note(name: &str) -> Option<String> {
    let (scheme, _) = name.split_once("://")?;
    let external = StoreProfile::ALL.iter().flat_map(|profile| profile.schemes);
    let mut known = external.chain(&["tenure", "file"]).filter(|it| !GENERIC_SCHEMES.contains(it));
    let is_store = known.any(|prefix| scheme.starts_with(prefix));
    is_store.then(|| {
        String::from(
            "this looks like a store's URL, but tenure treats it as a name: put --url before it",
        )
    })
}

/// Whether a running local cluster campaigns for this election.
fn running_dev_has_election(election: &ElectionName, global: &GlobalArgs) -> bool {
    dev::is_dev_election(election, global) && find_cluster(global).is_ok()
}

/// Looks up an election in the store's listing. `None` if it never existed there.
async fn find_in_store(
    url: &StoreUrl,
    election: &ElectionName,
    global: &GlobalArgs,
) -> CliResult<Option<Observation>> {
    let elections = store::list(url, election.as_str(), global).await?;
    Ok(elections.into_iter().find(|(name, _)| name == election).map(|(_, observation)| observation))
}

/// Whether a cluster has an election. `None` if it cannot tell.
async fn cluster_has_election(
    cluster: &Cluster,
    election: &ElectionName,
    global: &GlobalArgs,
) -> Option<bool> {
    let timeout = global.timeout.unwrap_or(PROBE_TIMEOUT).min(PROBE_TIMEOUT);
    let client = ClusterClient::connect(cluster, timeout).await.ok()?;
    match client.summary(election).await {
        Ok(_) => Some(true),
        Err(Failure { exit: Exit::NotFound, .. }) => Some(false),
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_url_used_as_name_is_detected() {
        for url in ["redis://h", "rediss+sentinel://h/m", "postgresql:///app", "etcds://h:1"] {
            assert!(url_as_name_note(url).is_some(), "{url}");
        }
        for name in ["nightly", "https://example.com/feed", "eu/redis", "s3://bucket", ""] {
            assert_eq!(url_as_name_note(name), None);
        }
    }

    #[test]
    fn local_target_with_leader_is_preferred() {
        let target_for =
            |files, dev, is_dev_election| choose(Presence { files, dev, is_dev_election });
        let files = Some(LocalTarget::Files);
        let dev = Some(LocalTarget::Dev);
        // A leader in the file store always wins.
        for other in [None, Some(None), Some(Some(true)), Some(Some(false))] {
            assert_eq!(target_for(Some(true), other, true), files, "{other:?}");
        }
        // The election is vacant in the file store, so the cluster may have a leader.
        assert_eq!(target_for(Some(false), Some(Some(true)), true), dev);
        assert_eq!(target_for(Some(false), Some(Some(false)), false), files);
        assert_eq!(target_for(Some(false), None, false), files);
        // A cluster without a quorum cannot tell, but still gets its own election.
        assert_eq!(target_for(Some(false), Some(None), true), dev);
        assert_eq!(target_for(Some(false), Some(None), false), files);
        assert_eq!(target_for(None, Some(None), false), dev);
        // Unknown everywhere.
        assert_eq!(target_for(None, Some(Some(false)), false), None);
        assert_eq!(target_for(None, None, false), None);
    }
}
