//! Storage errors, with their cause and their effect on the stored state.

use std::{fmt, io, path::PathBuf};

use tenure_core::{ClusterId, NodeName};
use tenure_replica::{JOIN_COMMAND, REJOIN_ADVICE};

/// A storage failure. After any of these, the same [`super::Storage`] writes nothing more.
/// Acknowledged data is intact unless the variant says otherwise.
#[derive(Debug)]
pub enum StorageError {
    /// The path is not a directory. Nothing was modified.
    NotADirectory {
        /// The path given.
        path: PathBuf,
    },
    /// Another process uses the directory. Nothing was touched.
    Locked {
        /// The data directory.
        path: PathBuf,
        /// The process named in the lock file, when it could be read.
        pid: Option<u32>,
    },
    /// The operator pointed a node at the data of another cluster. Nothing was touched.
    OtherCluster {
        /// The data directory.
        path: PathBuf,
        /// The cluster in `identity.json`.
        found: ClusterId,
        /// The expected cluster.
        expected: ClusterId,
    },
    /// The operator pointed a node at the data of another node. Nothing was touched.
    OtherNode {
        /// The data directory.
        path: PathBuf,
        /// The name in `identity.json`, with the node id if a specific id was expected.
        found: String,
        /// The expected name and id.
        expected: String,
    },
    /// The directory was written by a newer program. Nothing was touched.
    NewerFormat {
        /// The data directory.
        path: PathBuf,
        /// The format found.
        found: u64,
        /// The newest format this program reads.
        supported: u64,
    },
    /// A file is intact, but this version cannot decode it. Nothing was modified.
    Newer {
        /// The file.
        file: PathBuf,
        /// The decoding error.
        reason: String,
    },
    /// `identity.json` is corrupt or was edited. The log may be intact, but its owner is unknown.
    /// Nothing was modified.
    IdentityUnreadable {
        /// The identity file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The log exists, but `identity.json` was removed. Nothing was modified.
    IdentityMissing {
        /// The data directory.
        path: PathBuf,
    },
    /// A power or disk failure interrupted the creation of a new cluster in this directory. Nothing
    /// was modified.
    Unfinished {
        /// The data directory.
        path: PathBuf,
    },
    /// A bug in the caller: the directory already has an identity. Nothing was touched.
    IdentityExists {
        /// The data directory.
        path: PathBuf,
        /// The node it belongs to.
        name: NodeName,
    },
    /// A bug in the caller: the log was opened before the directory had an identity.
    NoIdentity {
        /// The data directory.
        path: PathBuf,
    },
    /// The disk corrupted the file, or it was edited. Acknowledged votes or entries may be lost.
    /// The files are left untouched.
    Corrupt {
        /// The damaged file.
        file: PathBuf,
        /// Where in the file, in bytes from its start.
        offset: u64,
        /// What is wrong there.
        reason: String,
        /// The node that owns the directory.
        node: NodeName,
    },
    /// Out of disk space or quota. The current batch is not durable; all earlier ones are.
    DiskFull {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory involved.
        path: PathBuf,
    },
    /// An I/O error. The current batch may or may not be durable; all earlier ones are. A failed
    /// fsync is never retried, because the kernel may have dropped the data.
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory involved.
        path: PathBuf,
        /// The underlying error.
        cause: io::Error,
    },
    /// A bug in the replica: the batch would make the log invalid. None of it was written.
    Impossible {
        /// Why the batch is invalid.
        reason: String,
    },
    /// A bug in the caller: an earlier call failed and the node should have stopped then.
    Stopped,
}

impl std::error::Error for StorageError {}

impl fmt::Display for StorageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (reason, advice) = self.reason_and_advice();
        let is_sentence = advice.starts_with(char::is_uppercase);
        write!(f, "{reason}{} {advice}", if is_sentence { '.' } else { ':' })
    }
}

impl StorageError {
    /// The two halves of the message: what is wrong, and what to do about it.
    #[must_use]
    pub fn reason_and_advice(&self) -> (String, String) {
        let dir = |path: &PathBuf| format!("the data directory {}", path.display());
        let restore = format!("Restore that file if you have a copy of it. {REJOIN_ADVICE}");
        match self {
            Self::NotADirectory { path } => (
                format!("{} is not a directory", path.display()),
                "use another path for this node's data, or move the existing file away".into(),
            ),
            Self::Locked { path, pid } => {
                let pid = pid.map_or_else(|| "unknown".to_owned(), |pid| pid.to_string());
                let advice = "stop that one first, or give this node a directory of its own";
                (format!("{} is in use by another process (pid {pid})", dir(path)), advice.into())
            }
            Self::OtherCluster { path, found, expected } => (
                format!("{} belongs to cluster {found}, but the options specify a different one \
                     ({expected})", dir(path)),
                "to keep its data, start the node with its former --peers and --cluster, and let \
                 new nodes --join it; to join another cluster or found a new one, give an empty \
                 directory with --data-dir".into(),
            ),
            Self::OtherNode { path, found, expected } => (
                format!("{} belongs to node {found}, but this node starts as {expected}", dir(path)),
                format!("to continue as that node, give --id {found}, which need not be the name of the \
                     host; for a new node, give an empty directory with --data-dir"),
            ),
            Self::NewerFormat { path, found, supported } => (
                format!("{} has format {found}, this program reads up to {supported}", dir(path)),
                "start it with the newer program that wrote it".into(),
            ),
            Self::Newer { file, reason } => (
                format!("{} was written by a newer version of tenure ({reason})", file.display()),
                "start the newer program again, nothing is damaged".into(),
            ),
            Self::IdentityUnreadable { path, reason } => {
                (format!("{} cannot be parsed: {reason}", path.display()), restore)
            }
            Self::IdentityMissing { path } => {
                let reason = "holds the votes and the log of a node, but identity.json is gone";
                (format!("{} {reason}", dir(path)), restore)
            }
            Self::Unfinished { path } => (
                format!("the creation of a new cluster in {} was interrupted", dir(path)),
                "Run the same command again (`tenure cluster recover`, `tenure cluster restore`, \
                 `tenure node --founders-missing`)".into(),
            ),
            Self::IdentityExists { path, name } => (
                format!("{} already belongs to node {name}", dir(path)),
                "start it without initialising it again".into(),
            ),
            Self::NoIdentity { path } => (
                format!("{} is empty", dir(path)),
                format!("found a cluster in it, or join one with {JOIN_COMMAND}"),
            ),
            Self::Corrupt { file, offset, reason, node } => (
                format!("{} is damaged at byte {offset}: {reason}", file.display()),
                format!("An interrupted write cannot cause this, so the votes and acknowledged entries \
                     of {node} may be lost and it must not vote again under its id. {REJOIN_ADVICE}"),
            ),
            Self::DiskFull { action, path } => (
                format!("disk full while trying to {action} {}", path.display()),
                "nothing acknowledged was lost; free space and restart the node".into(),
            ),
            Self::Io { action, path, cause } => (
                format!("cannot {action} {}: {cause}", path.display()),
                format!("Nothing acknowledged was lost; {}, then restart the node", advice(cause)),
            ),
            Self::Impossible { reason } => (
                format!("the replica requested an invalid write: {reason}"),
                "This is a bug in Tenure: nothing was written; please report it and restart the node".into(),
            ),
            Self::Stopped => (
                "the disk failed earlier, so nothing more is written".into(),
                "restart the node".into(),
            ),
        }
    }

    /// Classifies an I/O error by what the operator can do about it.
    pub(super) fn io(action: &'static str, path: PathBuf, cause: io::Error) -> Self {
        match cause.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Self::DiskFull { action, path }
            }
            _ => Self::Io { action, path, cause },
        }
    }
}

fn advice(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::PermissionDenied => {
            "give the user that runs the node read and write access to its data directory"
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            "find out why the file system is read-only (often an earlier disk error, see dmesg)"
        }
        io::ErrorKind::IsADirectory => "move that directory away: the node did not create it",
        _ => "look at dmesg and at the health of the disk",
    }
}
