//! Where an election is: one rule for all commands.
//!
//! `--url` and `--dir` (or `TENURE_URL`, `TENURE_DIR`) say it. Without them an election is on this
//! machine, for this user:
//!
//! - `tenure run` and `tenure lock` always elect in [`files`], also beside a running
//!   `tenure dev`: jobs that were started before it do so, too, and two places would be two
//!   leaders;
//! - `tenure campaign` and operator's words are for the cluster of a running `tenure dev`;
//! - commands that look find an election where it is: in the files if somebody leads it there, else
//!   in the cluster of `tenure dev` if that has it. The answer says where.
//!
//! When `tenure dev` does not run, this user's only running `tenure node` takes its place.

pub mod dev;
pub mod files;

use std::{
    collections::BTreeSet,
    fs,
    os::unix::net::UnixStream,
    path::PathBuf,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tenure::{Elector, ElectorBuilder, Sighting};
use tenure_core::{ElectionName, backend::StoreUrl};
use tenure_quorum::client::Endpoint;

use crate::{
    ask::Asker,
    cluster::Cluster,
    dirs,
    error::{Exit, Failure, Outcome},
    global::Global,
    store,
};

/// Longest wait for the cluster of `tenure dev` when it is only asked whether it has an election.
const BRIEFLY: Duration = Duration::from_secs(1);

/// How the URLs of stores begin. Those with http:// do not count: a page may have a lock of its own.
const STORES: [&str; 10] = [
    "tenure",
    "file",
    "redis",
    "valkey",
    "postgres",
    "etcd",
    "zk",
    "zookeeper",
    "k8s",
    "kubernetes",
];

/// Where an election is.
#[derive(Debug, Clone)]
pub enum Place {
    /// In the store that this URL names.
    Store(StoreUrl),
    /// In a quorum of Tenure nodes.
    Cluster(Cluster),
}

/// How an election stands at the places of this machine.
#[derive(Debug, Clone, Copy, Default)]
struct Presence {
    /// In the files: somebody contended for it there once, and whether somebody leads now.
    files: Option<bool>,
    /// A local cluster runs, and whether it has the election, if it can tell.
    dev: Option<Option<bool>>,
    /// The election is the one that all nodes of the local cluster contend for.
    is_of_dev: bool,
}

/// The places of this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LocalPlace {
    Files,
    Dev,
}

/// Where the election is, if it is anywhere. What is not known is not taken for "no".
fn choose(known: Presence) -> Option<LocalPlace> {
    match known {
        Presence { files: Some(true), .. } => Some(LocalPlace::Files),
        Presence { dev: Some(Some(true)), .. } => Some(LocalPlace::Dev),
        Presence { dev: Some(None), files, is_of_dev } if is_of_dev || files.is_none() => {
            Some(LocalPlace::Dev)
        }
        Presence { files: Some(false), .. } => Some(LocalPlace::Files),
        Presence { files: None, .. } => None,
    }
}

/// Whether the command line says where elections are.
pub fn is_named(global: &Global) -> bool {
    global.url.is_some() || global.dir.is_some()
}

/// The URL that the command line gives, when it names another store than a quorum of Tenure nodes.
pub fn store_url(global: &Global) -> Option<&StoreUrl> {
    global.url.as_ref().filter(|url| store::is_store(url.expose()))
}

/// The files of this user, when no place is named and somebody was ever elected in them.
pub fn own_files(global: &Global) -> Option<StoreUrl> {
    files::known().filter(|_| !is_named(global))
}

/// The cluster of `--url`, else that of `tenure dev`.
fn find_cluster(global: &Global) -> Outcome<Cluster> {
    match &global.url {
        Some(url) if store::is_store(url.expose()) => Err(Failure::usage(
            "this command needs a quorum of Tenure nodes",
            "other stores report only who leads: they keep no history and take no operator's commands",
            "run, lock, campaign, leader, ls, status, watch and top work on every store",
        )),
        Some(url) => Cluster::parse(url, global.certificates()),
        None => match single_node(global) {
            Some(socket) => Ok(Cluster::at(vec![Endpoint::Unix(socket)], None)),
            None => dev::cluster(global)?.ok_or_else(|| no_cluster(global)),
        },
    }
}

/// The socket of the only node that runs in a default data directory, unless `tenure dev` runs too.
fn single_node(global: &Global) -> Option<PathBuf> {
    if is_named(global) || matches!(dev::cluster(global), Ok(Some(_))) {
        return None;
    }
    let nodes = fs::read_dir(dirs::nodes_dir()).ok()?.flatten();
    let sockets = nodes.map(|node| node.path().join("node.sock"));
    let mut running = sockets.filter(|socket| UnixStream::connect(socket).is_ok());
    running.next().filter(|_| running.next().is_none())
}

fn no_cluster(global: &Global) -> Failure {
    let own = files::known().map(|url| {
        format!("\n--url {url}   (with leader, watch) what tenure run elects on this machine")
    });
    let next = "tenure dev                 start a cluster of processes on this machine, for trying it out\n\
         --url tenure://HOST:PORT   (or TENURE_URL) ask a running cluster\n\
         --dir DIR                  (or TENURE_DIR) use the local cluster in that directory";
    let dir = dev::dev_dir(global);
    Failure::new(
        Exit::Unavailable,
        "no cluster found",
        format!("you gave no --url, and there is no local cluster in {}", dir.display()),
        next.to_owned() + &own.unwrap_or_default(),
    )
}

/// Where `tenure run` and `tenure lock` elect. A URL stays a URL, also that of a quorum: the
/// library reads it.
pub fn of_job(global: &Global) -> Outcome<Place> {
    let url = match (&global.url, &global.dir) {
        (Some(url), _) => url.clone(),
        (None, Some(_)) => return find_cluster(global).map(Place::Cluster),
        (None, None) => files::elections()?.url(),
    };
    // `TENURE_ELECTIONS` may name any directory, too.
    files::refuse_remote(url.expose())?;
    Ok(Place::Store(url))
}

/// Where `tenure campaign` contends.
pub fn of_campaign(global: &Global) -> Outcome<Place> {
    named(global)?.map_or_else(|| cluster(global).map(Place::Cluster), Ok)
}

/// Where the command line says.
fn named(global: &Global) -> Outcome<Option<Place>> {
    if let Some(url) = store_url(global) {
        return Ok(Some(Place::Store(url.clone())));
    }
    is_named(global).then(|| find_cluster(global).map(Place::Cluster)).transpose()
}

/// Where an election is that somebody wants to look at; tells it when nobody said it.
pub async fn of(election: &ElectionName, global: &Global) -> Outcome<Place> {
    let place = match present(election, global).await? {
        Some(place) => place,
        // Nobody has heard of it: the first place that can say so answers.
        None => match (find_cluster(global), files::known()) {
            (Ok(cluster), _) => Place::Cluster(cluster),
            // A local cluster that does not run is missed for its own election only.
            (Err(_), Some(url)) if !dev::has_as_its_own(election, global) => Place::Store(url),
            (Err(failure), _) => return Err(failure),
        },
    };
    place.say(global);
    if let Place::Store(_) = place {
        also_elsewhere(election, global).inspect(|also| say(global, also));
    }
    Ok(place)
}

/// What an operator's word ends with that found no such election in a cluster: it may be led in
/// files, where there are no operators.
pub async fn or_in_files(failure: Failure, election: &ElectionName, global: &Global) -> Failure {
    let is_missing = matches!(failure.exit, Exit::NotFound | Exit::Unavailable);
    if !is_missing || is_named(global) {
        return failure;
    }
    if let Ok(cluster) = find_cluster(global)
        && has(&cluster, election, global).await != Some(false)
    {
        return failure;
    }
    let seen = match files::known() {
        Some(url) => standing(&url, election, global).await.ok().flatten(),
        None => None,
    };
    let Some(leader) = seen.as_ref().and_then(|seen| seen.view.leader()) else { return failure };
    Failure::new(
        failure.exit,
        format!("{election} is led in files of this machine, by {}", leader.id),
        "files record only who leads: operators' commands need a quorum of Tenure nodes",
        "end its `tenure run` with SIGTERM: then a waiting instance takes over",
    )
}

/// Where an election is; none when nobody has ever contended for it on this machine.
pub async fn present(election: &ElectionName, global: &Global) -> Outcome<Option<Place>> {
    if let Some(place) = named(global)? {
        return Ok(Some(place));
    }
    let url = files::known();
    let standing = match &url {
        Some(url) => standing(url, election, global).await,
        None => Ok(None),
    };
    let seen = standing.as_ref().ok().and_then(Option::as_ref);
    let led = seen.map(|seen| seen.view.leader().is_some());
    let cluster = find_cluster(global).ok();
    let has = match &cluster {
        Some(cluster) if led != Some(true) => Some(has(cluster, election, global).await),
        _ => None,
    };
    let known = Presence { files: led, dev: has, is_of_dev: dev_elects(election, global) };
    match choose(known) {
        Some(LocalPlace::Files) => Ok(url.map(Place::Store)),
        Some(LocalPlace::Dev) => Ok(cluster.map(Place::Cluster)),
        // Files that cannot be read may be why the election was not found.
        None => standing.map(|_| None),
    }
}

/// All places where the command line, or this machine, has elections: those in files first.
pub fn all(global: &Global) -> Outcome<Vec<Place>> {
    if let Some(place) = named(global)? {
        return Ok(vec![place]);
    }
    let files = files::known().map(Place::Store);
    match (files, find_cluster(global)) {
        (Some(files), Ok(cluster)) => Ok(vec![files, Place::Cluster(cluster)]),
        (Some(files), Err(_)) => Ok(vec![files]),
        (None, cluster) => Ok(vec![Place::Cluster(cluster?)]),
    }
}

/// Like [`all`], but makes the directory for files: somebody may be elected there soon.
pub fn all_to_come(global: &Global) -> Outcome<Vec<Place>> {
    if let Some(place) = named(global)? {
        return Ok(vec![place]);
    }
    let url = files::made()?;
    let dev = find_cluster(global).ok().map(Place::Cluster);
    Ok([Some(Place::Store(url)), dev].into_iter().flatten().collect())
}

/// The quorum that the command line means, for commands that need one.
pub fn cluster(global: &Global) -> Outcome<Cluster> {
    let cluster = find_cluster(global)?;
    if !is_named(global) {
        say(global, &in_dev(global));
    }
    Ok(cluster)
}

/// A connection with the quorum that the command line means.
pub async fn ask(global: &Global) -> Outcome<Asker> {
    Asker::connect(&cluster(global)?, global.patience()).await
}

impl Place {
    /// Connects an elector with the place.
    pub async fn reach(self, how: ElectorBuilder) -> Outcome<Elector> {
        let elector = match self {
            Self::Store(url) => how.connect(url.expose()).await,
            Self::Cluster(cluster) => cluster.reach(how).await,
        };
        elector.map_err(|error| store::failed(&error))
    }

    /// Tells where an answer comes from, unless it is from where it was asked for.
    pub fn say(&self, global: &Global) {
        if let Some(place) = self.describe(global) {
            say(global, &place);
        }
    }

    /// For people, without secrets; none when they have named it themselves.
    pub fn describe(&self, global: &Global) -> Option<String> {
        match self {
            _ if is_named(global) => None,
            Self::Store(url) => Some(in_files(url)),
            Self::Cluster(_) => Some(in_dev(global)),
        }
    }

    /// For machines; the same.
    pub fn tag(&self, global: &Global) -> Option<String> {
        match self {
            _ if is_named(global) => None,
            // The files of this machine: there is no secret in it.
            Self::Store(url) => Some(url.expose().to_owned()),
            Self::Cluster(_) => {
                let path = single_node(global).unwrap_or_else(|| dev::dev_dir(global));
                Some(path.display().to_string())
            }
        }
    }
}

/// Once is enough, however often a command asks.
fn say(global: &Global, what: &str) {
    static SAID: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut said = SAID.lock().unwrap_or_else(PoisonError::into_inner);
    if said.insert(what.to_owned()) {
        global.output().talk(&format!("({what})"));
    }
}

fn in_files(url: &StoreUrl) -> String {
    format!("among this user's processes on this machine, {url}")
}

fn in_dev(global: &Global) -> String {
    if let Some(socket) = single_node(global) {
        return format!("at the node on this machine, tenure+unix://{}", socket.display());
    }
    format!("in the local cluster of tenure dev, {}", dev::dev_dir(global).display())
}

fn also_in_dev(global: &Global) -> String {
    let dir = dev::dev_dir(global);
    let dir = dir.display();
    format!("the running tenure dev has an election of that name, too: --dir {dir} means that one")
}

/// What is said once when somebody may have meant another place: a running `tenure dev` has an
/// election of the same name, or the name is a URL.
pub fn also_elsewhere(election: &ElectionName, global: &Global) -> Option<String> {
    if is_named(global) {
        return None;
    }
    let url = taken_for_name(election.as_str());
    url.or_else(|| dev_elects(election, global).then(|| also_in_dev(global)))
}

/// Says so when this is rather a URL than the beginning of a name.
pub fn mind_url(prefix: &str, global: &Global) {
    if let Some(told) = taken_for_name(prefix).filter(|_| !is_named(global)) {
        say(global, &told);
    }
}

/// Without `--url` before it, each host would elect its own leader under the name of a store.
fn taken_for_name(name: &str) -> Option<String> {
    let (scheme, _) = name.split_once("://")?;
    let is_store = STORES.iter().any(|begins| scheme.starts_with(begins));
    is_store.then(|| {
        String::from(
            "this looks like a store's URL, but tenure takes it for a name: put --url before it",
        )
    })
}

/// Whether a local cluster runs whose nodes contend for this election.
fn dev_elects(election: &ElectionName, global: &Global) -> bool {
    dev::has_as_its_own(election, global) && find_cluster(global).is_ok()
}

/// How an election stands in a store that lists them; none when it was never held there.
async fn standing(
    url: &StoreUrl,
    election: &ElectionName,
    global: &Global,
) -> Outcome<Option<Sighting>> {
    let all = store::list(url, election.as_str(), global).await?;
    Ok(all.into_iter().find(|(name, _)| name == election).map(|(_, seen)| seen))
}

/// Whether a cluster has an election; none when it cannot tell.
async fn has(cluster: &Cluster, election: &ElectionName, global: &Global) -> Option<bool> {
    let timeout = global.timeout.unwrap_or(BRIEFLY).min(BRIEFLY);
    let asker = Asker::connect(cluster, timeout).await.ok()?;
    match asker.brief(election).await {
        Ok(_) => Some(true),
        Err(Failure { exit: Exit::NotFound, .. }) => Some(false),
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_no_usual_name() {
        for url in ["redis://h", "rediss+sentinel://h/m", "postgresql:///app", "etcds://h:1"] {
            assert!(taken_for_name(url).is_some(), "{url}");
        }
        for name in ["nightly", "https://example.com/feed", "eu/redis", "s3://bucket", ""] {
            assert_eq!(taken_for_name(name), None);
        }
    }

    #[test]
    fn an_election_is_where_somebody_leads_it() {
        let of = |files, dev, is_of_dev| choose(Presence { files, dev, is_of_dev });
        let (files, dev) = (Some(LocalPlace::Files), Some(LocalPlace::Dev));
        // Led in files: whatever else there is.
        for other in [None, Some(None), Some(Some(true)), Some(Some(false))] {
            assert_eq!(of(Some(true), other, true), files, "{other:?}");
        }
        // Only known there, it may be led in the cluster.
        assert_eq!(of(Some(false), Some(Some(true)), true), dev);
        assert_eq!(of(Some(false), Some(Some(false)), false), files);
        assert_eq!(of(Some(false), None, false), files);
        // A cluster without a quorum cannot tell: its own election is there all the same.
        assert_eq!(of(Some(false), Some(None), true), dev);
        assert_eq!(of(Some(false), Some(None), false), files);
        assert_eq!(of(None, Some(None), false), dev);
        // Nobody ever heard of it.
        assert_eq!(of(None, Some(Some(false)), false), None);
        assert_eq!(of(None, None, false), None);
    }
}
