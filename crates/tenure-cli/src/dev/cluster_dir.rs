//! The directory of a local cluster. It is locked by one supervisor, and keeps node addresses
//! across restarts.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Read, Seek, Write},
    net::TcpListener,
    os::{
        fd::AsRawFd,
        unix::fs::{DirBuilderExt, MetadataExt},
    },
    path::{Path, PathBuf},
};

use rustix::fs::FlockOperation;
use tenure_command::{
    cluster::LocalNode,
    error::{CliResult, Exit, Failure},
    output::time,
    targets::dev::{ClusterFile, Founder},
};
use tenure_core::{ElectionName, NodeName};
use tenure_quorum::storage::UnlockOnDrop;

use super::{DEFAULT_ELECTION, DEFAULT_NODES, DevConfig, LARGE_CLUSTER_NODES};

const LOCK_FILE: &str = "dev.lock";
const SOCKET_FILE: &str = "dev.sock";
/// Exists if the first nodes get a shorter lease than the one in `cluster.json`.
const SHORT_LEASES_FILE: &str = "short-leases";
/// In a large cluster, only this many nodes get the short lease. The others keep the long one, which needs
/// fewer renewals, and get a lower priority so that they lead last.
const SHORT_TTL_NODES: usize = 32;
/// All nodes must agree on a hung leader's successor within 5 s. If it was a voter, its relays
/// first need an election timeout to notice, which is at most a third of this lease.
const SHORT_TTL_MS: u64 = 2_500;
/// Ports below the kernel's ephemeral range.
const PORT_RANGE: std::ops::Range<u16> = 20_000..32_000;
/// Maximum length of a unix socket path, with a safety margin.
const MAX_SOCKET_PATH_LEN: usize = 100;

/// The cluster directory, locked by this process.
#[derive(Debug)]
pub(super) struct ClusterDir {
    pub(super) dir: PathBuf,
    pub(super) file: ClusterFile,
    /// The cluster was created large, and has never been given a `--ttl`.
    has_short_leases: bool,
    /// Held as long as this process lives.
    _lock: UnlockOnDrop,
    /// Used to build a short socket path when the directory's path is long.
    dir_fd: File,
}

impl ClusterDir {
    /// Locks the directory, and loads or creates the cluster description in it.
    pub(super) fn open(config: &DevConfig) -> CliResult<Self> {
        let dir = &config.dir;
        let dir_error = |error: &io::Error| {
            let summary = format!("cannot use the directory {}", dir.display());
            let failure = Failure::io(summary, error, "use another one: tenure dev --dir DIR");
            match error.kind() {
                io::ErrorKind::AlreadyExists | io::ErrorKind::NotADirectory => Failure {
                    exit: Exit::Usage,
                    reason: String::from("that path is not a directory"),
                    ..failure
                },
                _ => failure,
            }
        };
        create_dirs(dir).map_err(|error| dir_error(&error))?;
        let dir = fs::canonicalize(dir).map_err(|error| dir_error(&error))?;
        let dir_fd = File::open(&dir).map_err(|error| dir_error(&error))?;
        check_owner(&dir, &dir_fd)?;
        let lock = UnlockOnDrop(lock_dir(&dir)?);
        // A cluster that is created large gets short leases, until a start with --ttl. The marker file
        // remembers that across restarts.
        let marker = dir.join(SHORT_LEASES_FILE);
        let (file, has_short_leases) = match ClusterFile::read(&dir)? {
            Some(file) => (update_cluster(file, config)?, marker.exists()),
            None => {
                let file = new_cluster(config).map_err(|error| dir_error(&error))?;
                (file, config.nodes >= Some(LARGE_CLUSTER_NODES))
            }
        };
        let has_short_leases = has_short_leases && config.ttl.is_none();
        if has_short_leases != marker.exists() {
            let result =
                if has_short_leases { fs::write(marker, "") } else { fs::remove_file(marker) };
            result.map_err(|error| dir_error(&error))?;
        }
        Ok(Self { dir, file, has_short_leases, _lock: lock, dir_fd })
    }

    /// The lease of the nodes that lead first, in milliseconds.
    pub(super) fn leader_ttl_ms(&self) -> u64 {
        if self.has_short_leases { self.file.ttl_ms.min(SHORT_TTL_MS) } else { self.file.ttl_ms }
    }

    /// The lease of a node's candidate in milliseconds, and its priority.
    pub(super) fn ttl_ms_and_priority(&self, name: &NodeName) -> (u64, i32) {
        let is_among_first =
            self.file.nodes.iter().take(SHORT_TTL_NODES).any(|it| it.node == *name);
        if is_among_first || !self.has_short_leases {
            (self.leader_ttl_ms(), 0)
        } else {
            (self.file.ttl_ms, -1)
        }
    }

    pub(super) fn control_socket(&self) -> PathBuf {
        socket_path(&self.dir, &self.dir_fd)
    }

    pub(super) fn data_dir(&self, name: &NodeName) -> PathBuf {
        self.dir.join(name.as_str())
    }

    pub(super) fn log_file(&self, name: &NodeName) -> PathBuf {
        self.dir.join("logs").join(format!("{name}.log"))
    }

    /// Writes `cluster.json`.
    pub(super) fn save(&self) -> CliResult<()> {
        self.file.write(&self.dir).map_err(|error| {
            let summary = format!("cannot write to {}", self.dir.display());
            Failure::io(summary, &error, "free space, or use another directory with --dir")
        })
    }

    /// Adds a node with a new name and a free port.
    pub(super) fn add_node(&mut self) -> CliResult<LocalNode> {
        let listener = free_port().map_err(|error| no_port_error(&error))?;
        let addr = listener.local_addr().map_err(|error| no_port_error(&error))?.to_string();
        let node = LocalNode { node: node_name(self.file.next), pid: None, addr, socket: None };
        self.file.next += 1;
        self.file.nodes.push(node.clone());
        Ok(node)
    }
}

/// Returns the control socket path for a client. The path is valid only while the returned file is
/// open.
pub(super) fn control_socket_of(dir: &Path) -> io::Result<(PathBuf, File)> {
    let dir_fd = File::open(dir)?;
    Ok((socket_path(dir, &dir_fd), dir_fd))
}

/// Returns the socket path, going through /proc/PID/fd if the plain path is too long.
fn socket_path(dir: &Path, dir_fd: &File) -> PathBuf {
    let plain_path = dir.join(SOCKET_FILE);
    if plain_path.as_os_str().len() <= MAX_SOCKET_PATH_LEN {
        return plain_path;
    }
    PathBuf::from(format!("/proc/{}/fd/{}", std::process::id(), dir_fd.as_raw_fd()))
        .join(SOCKET_FILE)
}

fn create_dirs(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    DirBuilder::new().recursive(true).mode(0o700).create(dir.join("logs"))
}

/// In a shared location such as /tmp, another user may have created the directory.
fn check_owner(dir: &Path, dir_fd: &File) -> CliResult<()> {
    let owner = dir_fd.metadata().map(|metadata| metadata.uid()).unwrap_or(u32::MAX);
    let euid = rustix::process::geteuid().as_raw();
    if owner == euid || euid == 0 {
        return Ok(());
    }
    Err(Failure::new(
        Exit::Denied,
        format!("{} belongs to another user", dir.display()),
        format!("its owner is user {owner}, this is user {euid}"),
        "give a directory of your own: tenure dev --dir DIR",
    ))
}

fn lock_dir(dir: &Path) -> CliResult<File> {
    let path = dir.join(LOCK_FILE);
    let lock_error = |error: &io::Error| {
        let summary = format!("cannot lock {}", path.display());
        Failure::io(summary, error, "use another directory: tenure dev --dir DIR")
    };
    let mut lock = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(|error| lock_error(&error))?;
    if rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive).is_err() {
        let mut pid = String::new();
        let _ = lock.read_to_string(&mut pid);
        return Err(Failure::new(
            Exit::Conflict,
            format!("a local cluster is already running in {}", dir.display()),
            format!("it is managed by tenure dev with pid {}", pid.trim()),
            "inspect it: tenure dev status; stop it: tenure dev down; or use another --dir",
        ));
    }
    lock.set_len(0)
        .and_then(|()| lock.rewind())
        .and_then(|()| writeln!(lock, "{}", std::process::id()))
        .map_err(|error| lock_error(&error))?;
    Ok(lock)
}

/// Applies the options to an existing cluster, which keeps its nodes and addresses.
fn update_cluster(mut file: ClusterFile, config: &DevConfig) -> CliResult<ClusterFile> {
    for node in &mut file.nodes {
        node.pid = None;
        node.socket = None;
    }
    if let Some(ttl) = config.ttl {
        file.ttl_ms = time::millis(ttl.get());
    }
    if let Some(election) = &config.election {
        file.election = election.to_string();
    }
    file.zones = config.zones.unwrap_or(file.zones);
    let node_count = config.nodes.map_or(file.nodes.len(), usize::from);
    if node_count < file.nodes.len() {
        return Err(Failure::usage(
            format!("{} holds a cluster of {} nodes", config.dir.display(), file.nodes.len()),
            format!("--nodes {node_count} would drop members of that cluster"),
            "start it without --nodes and use tenure dev remove, or use another --dir",
        ));
    }
    while file.nodes.len() < node_count {
        let addr = free_port().and_then(|listener| listener.local_addr());
        let addr = addr.map_err(|error| no_port_error(&error))?.to_string();
        let node = node_name(file.next);
        file.next += 1;
        file.nodes.push(LocalNode { node, pid: None, addr, socket: None });
    }
    Ok(file)
}

/// Creates a new cluster description with free ports.
fn new_cluster(config: &DevConfig) -> io::Result<ClusterFile> {
    let count = config.nodes.unwrap_or(DEFAULT_NODES);
    // Keep all listeners open until every port is chosen, so that no two nodes get the same one.
    let listeners: Vec<_> = (0..count).map(|_| free_port()).collect::<io::Result<_>>()?;
    let addresses = listeners.iter().map(|listener| Ok(listener.local_addr()?.to_string()));
    let addresses: Vec<String> = addresses.collect::<io::Result<_>>()?;
    let nodes: Vec<_> = (1..)
        .zip(addresses)
        .map(|(number, addr)| LocalNode { node: node_name(number), pid: None, addr, socket: None })
        .collect();
    let founders = nodes.iter().take(usize::from(count.min(config.voters().into())));
    let founders =
        founders.map(|node| Founder { node: node.node.clone(), addr: node.addr.clone() });
    Ok(ClusterFile {
        v: 1,
        cluster: format!("dev-{:08x}", random_u64() & 0xffff_ffff),
        pid: None,
        election: config
            .election
            .as_ref()
            .map_or(DEFAULT_ELECTION, ElectionName::as_str)
            .to_owned(),
        ttl_ms: config.ttl.map_or(default_ttl_ms(count), |ttl| time::millis(ttl.get())),
        zones: config.zones.unwrap_or(0),
        founders: founders.collect(),
        next: u32::from(count) + 1,
        nodes,
    })
}

/// The lease grows with the cluster, because renewals are nearly all of an idle cluster's work. This keeps
/// them below 700 a second for 1000 nodes.
fn default_ttl_ms(nodes: u16) -> u64 {
    if nodes < LARGE_CLUSTER_NODES { 1_000 } else { (u64::from(nodes) * 30).clamp(3_000, 15_000) }
}

#[allow(clippy::expect_used)]
fn node_name(number: u32) -> NodeName {
    NodeName::new(format!("n{number}")).expect("a letter and a number form a valid name")
}

/// Binds a free port. Prefers one outside the ephemeral range, so that it is likely to be free
/// after a restart too.
fn free_port() -> io::Result<TcpListener> {
    let count = u64::from(PORT_RANGE.end - PORT_RANGE.start);
    for _ in 0..256 {
        let offset = u16::try_from(random_u64() % count).unwrap_or(0);
        if let Ok(listener) = TcpListener::bind(("127.0.0.1", PORT_RANGE.start + offset)) {
            return Ok(listener);
        }
    }
    TcpListener::bind(("127.0.0.1", 0))
}

fn no_port_error(error: &io::Error) -> Failure {
    Failure::io("no free port on 127.0.0.1", error, "stop some programs that listen on ports")
}

/// Returns a random number, using the random seed of the standard library's hasher.
fn random_u64() -> u64 {
    use std::hash::{BuildHasher, Hasher};
    std::hash::RandomState::new().build_hasher().finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(dir: &Path, nodes: Option<u16>) -> DevConfig {
        let dir = dir.to_owned();
        let web = tenure_command::web::HttpArgs::default();
        DevConfig {
            dir,
            nodes,
            voters: None,
            zones: None,
            ttl: None,
            election: None,
            web,
            etcd: None,
        }
    }

    #[test]
    fn addresses_survive_restart_and_names_are_not_reused() {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster_dir = ClusterDir::open(&config(dir.path(), None)).unwrap();
        assert_eq!((cluster_dir.file.nodes.len(), cluster_dir.file.founders.len()), (5, 5));
        assert_eq!(cluster_dir.add_node().unwrap().node.as_str(), "n6");
        cluster_dir.file.nodes.pop();
        assert_eq!(cluster_dir.add_node().unwrap().node.as_str(), "n7");
        cluster_dir.save().unwrap();
        let before = cluster_dir.file.clone();
        drop(cluster_dir);
        assert_eq!(ClusterDir::open(&config(dir.path(), None)).unwrap().file, before);
    }

    #[test]
    fn founders_are_limited_to_the_voter_count() {
        let dir = tempfile::tempdir().unwrap();
        let cluster_dir = ClusterDir::open(&config(dir.path(), Some(7))).unwrap();
        assert_eq!((cluster_dir.file.nodes.len(), cluster_dir.file.founders.len()), (7, 5));
    }

    #[test]
    fn short_leases_survive_a_restart_until_a_ttl_is_given() {
        let dir = tempfile::tempdir().unwrap();
        let open = |nodes, ttl_ms: Option<u64>| {
            let ttl = ttl_ms.map(|ms| ms.try_into().unwrap());
            let cluster_dir = ClusterDir::open(&DevConfig { ttl, ..config(dir.path(), nodes) });
            let cluster_dir = cluster_dir.unwrap();
            cluster_dir.save().unwrap();
            [32, 33].map(|number| cluster_dir.ttl_ms_and_priority(&node_name(number)))
        };
        assert_eq!(open(Some(200), None), [(2_500, 0), (6_000, -1)]);
        assert_eq!(open(None, None), [(2_500, 0), (6_000, -1)]);
        assert_eq!(open(None, Some(6_000)), [(6_000, 0); 2]);
        assert_eq!(open(None, None), [(6_000, 0); 2]);
    }

    #[test]
    fn second_supervisor_fails_and_reports_the_first_pid() {
        let dir = tempfile::tempdir().unwrap();
        let _first = ClusterDir::open(&config(dir.path(), None)).unwrap();
        let second = ClusterDir::open(&config(dir.path(), None)).unwrap_err();
        assert_eq!(second.exit, Exit::Conflict);
        assert!(second.reason.contains(&std::process::id().to_string()), "{second:?}");
    }

    #[test]
    fn shrinking_the_cluster_with_nodes_flag_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        ClusterDir::open(&config(dir.path(), Some(3))).unwrap().save().unwrap();
        let error = ClusterDir::open(&config(dir.path(), Some(2))).unwrap_err();
        assert_eq!(error.exit, Exit::Usage);
        assert_eq!(ClusterDir::open(&config(dir.path(), Some(4))).unwrap().file.nodes.len(), 4);
    }

    #[test]
    fn socket_works_in_a_directory_with_a_long_path() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("d".repeat(90)).join("e".repeat(60));
        let cluster_dir = ClusterDir::open(&config(&deep, Some(1))).unwrap();
        let path = cluster_dir.control_socket();
        let listener = std::os::unix::net::UnixListener::bind(&path).unwrap();
        let (client_path, _handle) = control_socket_of(&deep).unwrap();
        std::os::unix::net::UnixStream::connect(client_path).unwrap();
        drop(listener);
        assert!(deep.join(SOCKET_FILE).exists());
    }
}
