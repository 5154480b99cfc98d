//! The data directory: its lock, and the identity of the node that owns it.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use rustix::fs::{FlockOperation, OFlags};
use serde::{Deserialize, Serialize};
use tenure_core::{ClusterId, NodeId, NodeName, ledger::Versions};

use super::{
    SEGMENT_BYTES, UnlockOnDrop,
    disk::{Directory, Disk},
    error::StorageError,
    frame::{self, FrameStatus},
    node_dir::{
        IDENTITY_FILE, Identity, LOG_PREFIX, NodeDir, SNAPSHOT_PREFIX, VOTERS_FILE, numbered_name,
        parse_file_number, remove_voters_file, write_json,
    },
    replaced::{replaced_clusters, write_replaced_clusters},
    wal::Wal,
};

const LOCK_FILE: &str = "lock";
/// The identity of a node that is being restored from a backup. The directory has no owner until
/// this file is renamed.
const PENDING_IDENTITY_FILE: &str = "restoring.json";
/// The highest format that this version reads. A directory records the highest cluster version of
/// its data, so that an older binary fails immediately with a clear error.
const MAX_FORMAT: u64 = Versions::SUPPORTED.max as u64;
/// The format of a new directory.
pub(super) const FIRST_FORMAT: u64 = Versions::FIRST.max as u64;

/// The identity that the operator expects a directory to have. `None` fields are not checked.
#[derive(Clone, Debug, Default)]
pub struct ExpectedIdentity {
    /// The expected cluster.
    pub cluster: Option<ClusterId>,
    /// The expected node id.
    pub node: Option<NodeId>,
    /// The expected node name.
    pub name: Option<NodeName>,
}

/// The contents of `identity.json`. It is human-readable: ids are formatted as in messages. It has
/// a checksum because one flipped bit could turn one node into another.
#[derive(Serialize, Deserialize)]
struct IdentityFile {
    format: u64,
    cluster: String,
    node: NodeId,
    name: NodeName,
    directory: String,
    checksum: String,
}

impl IdentityFile {
    fn new(identity: &Identity, format: u64) -> Self {
        let Identity { cluster, node, name, directory } = identity;
        let text = format!("{format} {cluster} {node} {name} {directory:016x}");
        Self {
            format,
            cluster: cluster.to_string(),
            node: *node,
            name: name.clone(),
            directory: format!("{directory:016x}"),
            checksum: format!("{:08x}", crc32fast::hash(text.as_bytes())),
        }
    }
}

/// The directory of one node, locked for this process until this value and every
/// [`super::Storage`] opened from it are dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    dir_handle: Directory,
    lock: Arc<UnlockOnDrop>,
    identity: Option<Identity>,
}

impl DataDir {
    /// Opens and locks a directory, creating it with mode 0700 if it does not exist.
    ///
    /// # Errors
    /// [`StorageError`] if another process holds the lock, the directory belongs to an unexpected
    /// node or cluster, a newer version wrote it, or I/O fails.
    pub fn open(
        path: impl AsRef<Path>,
        expected: Option<&ExpectedIdentity>,
    ) -> Result<Self, StorageError> {
        let path = path.as_ref().to_owned();
        create_dir_all_synced(&path)?;
        let io_error = |action| {
            let path = path.clone();
            move |cause| StorageError::io(action, path, cause)
        };
        let dir_handle = File::options()
            .read(true)
            .custom_flags(OFlags::DIRECTORY.bits().cast_signed())
            .open(&path)
            .map_err(io_error("open"))?;
        let dir_handle = Directory::new(dir_handle);
        let lock = lock(&path, &dir_handle)?;
        crate::secrets::warn_if_exposed(&path);
        let identity = read_identity(&dir_handle, &path)?;
        if let (Some(actual), Some(expected)) = (&identity, expected) {
            check_identity(&path, actual, expected)?;
        }
        Ok(Self { path, dir_handle, lock: Arc::new(lock), identity })
    }

    /// The path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The node that owns the directory; `None` before [`DataDir::create_identity`].
    #[must_use]
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// Initialises the directory for a new node: creates an empty log, then the identity. Safe to
    /// retry after a crash. `directory` is a fresh random id, which a joining node has already sent
    /// to the cluster.
    ///
    /// # Errors
    /// [`StorageError`] if the directory already has an identity or cannot be written.
    pub fn create_identity(
        &mut self,
        cluster: ClusterId,
        node: NodeId,
        name: NodeName,
        directory: u64,
    ) -> Result<&Identity, StorageError> {
        self.join(Identity { cluster, node, name, directory }, &[], None)
    }

    /// Like [`DataDir::create_identity`], for a node that joins a cluster. `replaces` lists the
    /// clusters that the joined cluster replaced, so that this node can also reject their nodes
    /// with that reason, and record them in backups. For a relay, `voters` holds the addresses of
    /// the nodes that keep the log.
    ///
    /// # Errors
    /// As [`DataDir::create_identity`].
    pub fn join(
        &mut self,
        identity: Identity,
        replaces: &[ClusterId],
        voters: Option<&[String]>,
    ) -> Result<&Identity, StorageError> {
        self.initialize(identity, |node_dir| {
            check_unused(node_dir)?;
            write_replaced_clusters(node_dir, replaces)?;
            let Some(voters) = voters else {
                return create_log_and_identity(node_dir, SEGMENT_BYTES);
            };
            write_json(node_dir, VOTERS_FILE, &voters)?;
            write_identity(node_dir, FIRST_FORMAT)
        })
    }

    /// Assigns an identity to a directory that has none.
    pub(super) fn initialize(
        &mut self,
        identity: Identity,
        create: impl FnOnce(&NodeDir) -> Result<(), StorageError>,
    ) -> Result<&Identity, StorageError> {
        if let Some(Identity { name, .. }) = &self.identity {
            let path = self.path.clone();
            let name = name.clone();
            return Err(StorageError::IdentityExists { path, name });
        }
        let disk = Arc::new(self.dir_handle.clone());
        create(&NodeDir { disk, path: self.path.clone(), identity: identity.clone() })?;
        Ok(self.identity.insert(identity))
    }

    /// Removes an identity under which nothing has been written.
    pub(super) fn remove_identity(&mut self) -> Result<(), StorageError> {
        let node_dir = self.node_dir()?;
        if has_log_data(&node_dir)? {
            let path = node_dir.path;
            let name = node_dir.identity.name;
            return Err(StorageError::IdentityExists { path, name });
        }
        node_dir.remove(IDENTITY_FILE)?;
        node_dir.disk.sync().map_err(node_dir.io_error("flush", ""))?;
        self.identity = None;
        Ok(())
    }

    /// Runs an operation that may move the node to another cluster.
    pub(super) fn modify(
        &mut self,
        modify: impl FnOnce(&mut NodeDir) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut node_dir = self.node_dir()?;
        let result = modify(&mut node_dir);
        // The new cluster id may have been written even if the operation failed.
        self.identity = Some(node_dir.identity);
        result
    }

    pub(super) fn node_dir(&self) -> Result<NodeDir, StorageError> {
        match &self.identity {
            None => Err(StorageError::NoIdentity { path: self.path.clone() }),
            Some(identity) => Ok(NodeDir {
                disk: Arc::new(self.dir_handle.clone()),
                path: self.path.clone(),
                identity: identity.clone(),
            }),
        }
    }

    pub(super) fn lock(&self) -> Arc<UnlockOnDrop> {
        Arc::clone(&self.lock)
    }
}

/// Creates a directory and its ancestors, with an fsync of each parent.
fn create_dir_all_synced(path: &Path) -> Result<(), StorageError> {
    let io_error = |action| move |cause| StorageError::io(action, path.to_owned(), cause);
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_dir() => return Ok(()),
        Ok(_) => return Err(StorageError::NotADirectory { path: path.to_owned() }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
            return Err(StorageError::NotADirectory { path: path.to_owned() });
        }
        Err(error) => return Err(io_error("look at")(error)),
    }
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    create_dir_all_synced(parent)?;
    match DirBuilder::new().mode(0o700).create(path) {
        // Another node on this host created it concurrently.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
        result => result.map_err(io_error("create"))?,
    }
    File::open(parent).and_then(|parent| parent.sync_all()).map_err(io_error("create"))
}

/// Whether a process currently holds the directory's lock. Creates and writes nothing.
#[must_use]
pub fn is_in_use(path: &Path) -> bool {
    let Ok(file) = File::open(path.join(LOCK_FILE)) else { return false };
    let result = rustix::fs::flock(&UnlockOnDrop(file).0, FlockOperation::NonBlockingLockShared);
    result == Err(rustix::io::Errno::WOULDBLOCK)
}

/// Takes the lock. The kernel releases it however the process exits.
fn lock(path: &Path, dir_handle: &Directory) -> Result<UnlockOnDrop, StorageError> {
    let io_error = |action| move |cause| StorageError::io(action, path.join(LOCK_FILE), cause);
    let file = dir_handle
        .open_with(LOCK_FILE, OFlags::RDWR | OFlags::CREATE)
        .map_err(io_error("create and open"))?;
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let pid = io::read_to_string(&file).ok().and_then(|text| text.trim().parse().ok());
            return Err(StorageError::Locked { path: path.to_owned(), pid });
        }
        Err(error) => return Err(io_error("lock")(error.into())),
    }
    // The pid is only used in the error above, so a full disk must not prevent startup. The fixed
    // width makes a shorter pid overwrite a longer one completely.
    let _ = file.write_all_at(format!("{:>10}\n", std::process::id()).as_bytes(), 0);
    Ok(UnlockOnDrop(file))
}

pub(super) fn read_identity(
    disk: &dyn Disk,
    path: &Path,
) -> Result<Option<Identity>, StorageError> {
    let bytes = match disk.read(IDENTITY_FILE) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(StorageError::io("read", path.join(IDENTITY_FILE), error)),
    };
    let unreadable =
        |reason| StorageError::IdentityUnreadable { path: path.join(IDENTITY_FILE), reason };
    let parse_error = |error: serde_json::Error| unreadable(error.to_string());
    // Check the format first: a newer file may have different fields.
    let value: serde_json::Value = serde_json::from_slice(&bytes).map_err(parse_error)?;
    match value.get("format").and_then(serde_json::Value::as_u64) {
        Some(actual) if actual > MAX_FORMAT => {
            let path = path.to_owned();
            return Err(StorageError::NewerFormat { path, found: actual, supported: MAX_FORMAT });
        }
        Some(_) => {}
        None => return Err(unreadable("it has no format number".to_owned())),
    }
    let file: IdentityFile = serde_json::from_value(value).map_err(parse_error)?;
    let hex = |text: &str| {
        u64::from_str_radix(text, 16)
            .map_err(|_| unreadable(format!("{text:?} is not a hexadecimal id")))
    };
    let identity = Identity {
        cluster: ClusterId::new(hex(&file.cluster)?),
        node: file.node,
        name: file.name,
        directory: hex(&file.directory)?,
    };
    if file.checksum != IdentityFile::new(&identity, file.format).checksum {
        return Err(unreadable("it does not match its checksum".to_owned()));
    }
    Ok(Some(identity))
}

/// Creates the log and then the identity, so an identity implies that the log must exist.
pub(super) fn create_log_and_identity(
    node_dir: &NodeDir,
    segment_bytes: u64,
) -> Result<(), StorageError> {
    check_unused(node_dir)?;
    // Remove any voter list left by a relay that failed to join or no longer exists.
    remove_voters_file(node_dir)?;
    Wal::create(node_dir, segment_bytes)?;
    write_identity(node_dir, FIRST_FORMAT)
}

/// Fails if the directory has been used or holds an unfinished restore.
pub(super) fn check_unused(node_dir: &NodeDir) -> Result<(), StorageError> {
    let path = node_dir.path.clone();
    if node_dir.list()?.iter().any(|name| name == PENDING_IDENTITY_FILE) {
        return Err(StorageError::Unfinished { path });
    }
    if has_log_data(node_dir)? { Err(StorageError::IdentityMissing { path }) } else { Ok(()) }
}

/// Writes the identity under a temporary name, without taking ownership of the directory yet.
pub(super) fn write_pending_identity(node_dir: &NodeDir, format: u64) -> Result<(), StorageError> {
    write_json(node_dir, PENDING_IDENTITY_FILE, &IdentityFile::new(&node_dir.identity, format))
}

/// Renames the pending identity into place.
pub(super) fn commit_pending_identity(node_dir: &NodeDir) -> Result<(), StorageError> {
    let renamed = node_dir
        .disk
        .rename(PENDING_IDENTITY_FILE, IDENTITY_FILE)
        .and_then(|()| node_dir.disk.sync());
    renamed.map_err(node_dir.io_error("write", IDENTITY_FILE))
}

/// Writes the identity file, with the highest format of the directory's data.
pub(super) fn write_identity(node_dir: &NodeDir, format: u64) -> Result<(), StorageError> {
    write_json(node_dir, IDENTITY_FILE, &IdentityFile::new(&node_dir.identity, format))
}

/// The format recorded in the identity file, if there is one.
pub(super) fn read_format(disk: &dyn Disk) -> Option<u64> {
    let value: serde_json::Value = serde_json::from_slice(&disk.read(IDENTITY_FILE).ok()?).ok()?;
    value.get("format")?.as_u64()
}

/// Whether the directory holds more than the empty log that a crash during initialisation leaves.
pub(super) fn has_log_data(node_dir: &NodeDir) -> Result<bool, StorageError> {
    let names = node_dir.list()?;
    if names.iter().any(|name| parse_file_number(SNAPSHOT_PREFIX, name).is_some()) {
        return Ok(true);
    }
    let logs: Vec<u64> =
        names.iter().filter_map(|name| parse_file_number(LOG_PREFIX, name)).collect();
    match logs[..] {
        [] => Ok(false),
        // A new log has exactly one batch, its head record. Anything after that is data.
        [1] => {
            let bytes = node_dir.read(&numbered_name(LOG_PREFIX, 1))?;
            Ok(match frame::read(&bytes, 0) {
                FrameStatus::Batch { end, .. } => {
                    !matches!(frame::read(&bytes, end), FrameStatus::End)
                }
                FrameStatus::End | FrameStatus::Torn(_) => false,
                FrameStatus::Damaged(_) => true,
            })
        }
        _ => Ok(true),
    }
}

fn check_identity(
    path: &Path,
    actual: &Identity,
    expected: &ExpectedIdentity,
) -> Result<(), StorageError> {
    if let Some(cluster) = expected.cluster
        && cluster != actual.cluster
        // The command line may still list the peers of a cluster that the directory's cluster
        // replaced.
        && !replaced_clusters(path).contains(&cluster)
    {
        let path = path.to_owned();
        let actual = actual.cluster;
        return Err(StorageError::OtherCluster { path, found: actual, expected: cluster });
    }
    let node = expected.node.unwrap_or(actual.node);
    let name = expected.name.as_ref().unwrap_or(&actual.name);
    if (node, name) != (actual.node, &actual.name) {
        let text = |name: &NodeName, node: NodeId| match expected.node {
            Some(_) => format!("{name} (id {node})"),
            None => name.to_string(),
        };
        return Err(StorageError::OtherNode {
            path: path.to_owned(),
            found: text(&actual.name, actual.node),
            expected: text(name, node),
        });
    }
    Ok(())
}
