//! Offline inspection of a data directory, and starting a new cluster from its contents.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    os::unix::fs::OpenOptionsExt,
    path::Path,
    slice,
    sync::Arc,
    thread,
    time::Duration,
};

use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};
use tenure_core::{ClusterId, NodeName, Revision};
use tenure_replica::{Persist, Restored};

use super::{
    SEGMENT_BYTES, Storage,
    data_dir::{
        DataDir, FIRST_FORMAT, check_unused, commit_pending_identity, read_format, read_identity,
        write_identity, write_pending_identity,
    },
    disk::Directory,
    error::StorageError,
    founders::MetadataWriter,
    node_dir::{Identity, NodeDir, remove_voters_file, write_json},
    replaced::{RECOVERED_FILE, RecoveryFile, write_replaced_clusters},
    replay::Replay,
    snapshot,
    wal::Wal,
};

/// Lists the nodes whose address differs from the one in the log.
const MOVED_FILE: &str = "moved.json";
/// Reads are retried, because a running node may write or remove a file meanwhile.
const MAX_READ_ATTEMPTS: usize = 20;
const READ_RETRY_DELAY: Duration = Duration::from_millis(25);

/// Overrides a node's address in the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressChange {
    /// The old address, as recorded in the log.
    pub was: String,
    /// The new address.
    pub now: String,
    /// The revision of the log when it was read.
    #[serde(default)]
    pub revision: Revision,
    /// The revision at which the override expires, because the log recorded another address. A node
    /// that was killed may have to learn again from its peers that this revision is committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Revision>,
}

impl AddressChange {
    /// Whether this override is newer than `logged_address`, the node's address in the log at `revision`.
    #[must_use]
    pub fn applies(&self, logged_address: &str, revision: Revision) -> bool {
        self.was == logged_address && self.until.is_none_or(|until| revision < until)
    }
}

/// Reads a node's state without modifying anything. If the node is running, its latest writes may
/// be missing.
///
/// # Errors
/// [`StorageError`] if the directory has no identity or cannot be read.
pub fn inspect(path: &Path) -> Result<(Identity, Restored), StorageError> {
    let node_dir = open_node_dir(path)?;
    let mut attempts = 1;
    loop {
        match read_state(&node_dir) {
            Err(StorageError::Corrupt { .. } | StorageError::Io { .. })
                if attempts < MAX_READ_ATTEMPTS =>
            {
                attempts += 1;
                thread::sleep(READ_RETRY_DELAY);
            }
            read => return Ok((node_dir.identity.clone(), read?)),
        }
    }
}

/// Reads the identity of a directory, including that of a relay.
///
/// # Errors
/// [`StorageError`] if the directory has no identity or cannot be read.
pub fn identity(path: &Path) -> Result<Identity, StorageError> {
    Ok(open_node_dir(path)?.identity)
}

fn open_node_dir(path: &Path) -> Result<NodeDir, StorageError> {
    let open_error = |cause| StorageError::io("open", path.to_owned(), cause);
    let flags = OFlags::DIRECTORY.bits().cast_signed();
    let files = File::options().read(true).custom_flags(flags).open(path).map_err(open_error)?;
    let disk = Directory::new(files);
    let Some(identity) = read_identity(&disk, path)? else {
        return Err(StorageError::NoIdentity { path: path.to_owned() });
    };
    Ok(NodeDir { disk: Arc::new(disk), path: path.to_owned(), identity })
}

fn read_state(node_dir: &NodeDir) -> Result<Restored, StorageError> {
    let (log_state, entries) = Replay::read(node_dir)?.into_parts();
    let snapshot = log_state.snapshot.map(|id| snapshot::read(node_dir, id)).transpose()?;
    Ok(Restored { hard_state: log_state.hard_state, snapshot, entries })
}

/// The saved address overrides, including obsolete ones.
#[must_use]
pub fn load_address_overrides(path: &Path) -> BTreeMap<NodeName, AddressChange> {
    let read = || serde_json::from_slice(&fs::read(path.join(MOVED_FILE)).ok()?).ok();
    read().unwrap_or_default()
}

impl MetadataWriter {
    /// Returns once the file is durable.
    pub(crate) fn write_address_overrides(
        &self,
        overrides: &BTreeMap<NodeName, AddressChange>,
    ) -> Result<(), StorageError> {
        write_json(&self.0, MOVED_FILE, overrides)
    }
}

impl DataDir {
    /// Makes this node the first node of a new cluster; see
    /// [`tenure_replica::RecoveredState::force_new_cluster`]. After a crash it must be called
    /// again, and the log cannot be opened until then.
    ///
    /// # Errors
    /// [`StorageError`] when something cannot be written.
    pub fn start_new_cluster(
        &mut self,
        cluster: ClusterId,
        state: &Persist,
    ) -> Result<(), StorageError> {
        self.modify(|node_dir| start_new_cluster(node_dir, cluster, state))
    }

    /// Initialises an empty directory as the first node of a new cluster, with the state from a
    /// backup. The new cluster replaces those in `replaces`. After a crash it can be retried, and
    /// the directory cannot be used for anything else.
    ///
    /// # Errors
    /// [`StorageError`] if the directory already has an identity or cannot be written.
    pub fn restore(
        &mut self,
        identity: Identity,
        replaces: &[ClusterId],
        state: &Persist,
    ) -> Result<&Identity, StorageError> {
        self.initialize(identity, |node_dir| restore(node_dir, replaces, state))
    }

    /// Saves address overrides, for when so many nodes have moved that no quorum can form.
    ///
    /// # Errors
    /// [`StorageError`] when the file cannot be written.
    pub fn save_address_overrides(
        &self,
        overrides: &BTreeMap<NodeName, AddressChange>,
    ) -> Result<(), StorageError> {
        write_json(&self.node_dir()?, MOVED_FILE, overrides)
    }
}

pub(super) fn start_new_cluster(
    node_dir: &mut NodeDir,
    cluster: ClusterId,
    state: &Persist,
) -> Result<(), StorageError> {
    let mut recovery_file = RecoveryFile::parse(node_dir.disk.read(RECOVERED_FILE));
    let old_cluster = node_dir.identity.cluster.to_string();
    if !recovery_file.replaces.contains(&old_cluster) {
        recovery_file.replaces.push(old_cluster);
    }
    let first_index = state.snapshot.as_ref().map_or(0, |snapshot| snapshot.index);
    recovery_file.begins.insert(cluster.to_string(), first_index);
    write_json(node_dir, RECOVERED_FILE, &recovery_file)?;
    // Write the new cluster id before the state: old nodes could join a lone voter that still had
    // the old id.
    let format = read_format(&*node_dir.disk).unwrap_or(FIRST_FORMAT);
    let mut new_node_dir = node_dir.clone();
    new_node_dir.identity.cluster = cluster;
    write_identity(&new_node_dir, format)?;
    *node_dir = new_node_dir;
    let (mut storage, _) = Storage::open_in(node_dir.clone(), SEGMENT_BYTES)?;
    storage.persist(slice::from_ref(state))
}

/// Fails if the node has a new cluster's id but not its state. It would otherwise tell the old
/// cluster's nodes that they were replaced, and they would stop.
pub(super) fn check_recovery_complete(
    node_dir: &NodeDir,
    restored: &Restored,
) -> Result<(), StorageError> {
    let first_indexes = RecoveryFile::parse(node_dir.disk.read(RECOVERED_FILE)).begins;
    let first_index =
        first_indexes.get(&node_dir.identity.cluster.to_string()).copied().unwrap_or(0);
    let snapshot_index = restored.snapshot.as_ref().map_or(0, |snapshot| snapshot.index);
    if snapshot_index < first_index {
        return Err(StorageError::Unfinished { path: node_dir.path.clone() });
    }
    Ok(())
}

/// The pending identity is written twice: first to mark the directory as an unfinished restore, and again
/// once the format of the restored data is known. Renaming it completes the restore.
pub(super) fn restore(
    node_dir: &NodeDir,
    replaces: &[ClusterId],
    state: &Persist,
) -> Result<(), StorageError> {
    match check_unused(node_dir) {
        // The leftovers of an interrupted restore can be overwritten.
        Ok(()) | Err(StorageError::Unfinished { .. }) => {}
        error => return error,
    }
    write_pending_identity(node_dir, FIRST_FORMAT)?;
    remove_voters_file(node_dir)?;
    Wal::create(node_dir, SEGMENT_BYTES)?;
    write_replaced_clusters(node_dir, replaces)?;
    let (mut storage, _) = Storage::open_in(node_dir.clone(), SEGMENT_BYTES)?;
    storage.persist(slice::from_ref(state))?;
    write_pending_identity(node_dir, storage.format)?;
    commit_pending_identity(node_dir)
}
