//! A node's listen address and advertised address.

use std::{fs, path::Path};

use serde::{Deserialize, Serialize};

use super::{data_dir::DataDir, error::StorageError, node_dir::write_json};

const ADDRESS_FILE: &str = "address.json";

/// The addresses of a node. They are saved in its data directory, so a restart needs no flags.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// The listen address, `host:port`.
    pub listen: String,
    /// The address advertised to other nodes.
    pub address: String,
}

impl Addresses {
    /// Loads the saved addresses. Returns `None` if the directory is new, was created by an older
    /// version, or the file is unreadable; the command line can supply them instead.
    #[must_use]
    pub fn load(directory: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(directory.join(ADDRESS_FILE)).ok()?).ok()
    }
}

impl DataDir {
    /// Saves the node's addresses.
    ///
    /// # Errors
    /// [`StorageError`] if the file cannot be written, or the directory has no identity yet.
    pub fn save_addresses(&self, addresses: &Addresses) -> Result<(), StorageError> {
        // Skip the write if nothing changed, so that the node can start on a full disk.
        if Addresses::load(self.path()).as_ref() == Some(addresses) {
            return Ok(());
        }
        write_json(&self.node_dir()?, ADDRESS_FILE, addresses)
    }
}
