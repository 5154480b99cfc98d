//! Permission checks for files that hold secrets.

use std::path::Path;

/// Warns if a file is world-readable or world-writable, or a directory is world-writable. This is
/// not an error: a container has no other users, and Kubernetes mounts secrets that way. So a
/// container's first process does not warn either.
pub fn warn_if_exposed(path: &Path) {
    if let Some((access, mode)) = exposure(path).filter(|_| std::process::id() != 1) {
        let path = path.display();
        tracing::warn!("every user of this machine may {access} {path} (chmod {mode} {path})");
    }
}

/// Windows has access control lists instead of modes. They are not checked.
#[cfg(not(unix))]
fn exposure(_path: &Path) -> Option<(&'static str, &'static str)> {
    None
}

/// Returns the access that all users have, and the mode that would remove it.
#[cfg(unix)]
fn exposure(path: &Path) -> Option<(&'static str, &'static str)> {
    use std::{fs, os::unix::fs::MetadataExt};

    let path = fs::canonicalize(path).ok()?;
    let allows = |path: &Path, bits: u32| {
        fs::metadata(path).is_ok_and(|metadata| metadata.mode() & bits != 0)
    };
    if !path.ancestors().skip(1).all(|parent| allows(parent, 0o001)) {
        return None;
    }
    match (path.is_dir(), allows(&path, 0o002)) {
        (true, true) => Some(("write to", "700")),
        (false, true) => Some(("change", "600")),
        (false, false) if allows(&path, 0o004) => Some(("read", "600")),
        _ => None,
    }
}
