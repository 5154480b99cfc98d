//! Certificate and key files: replaced atomically, and created with their final permissions.

use std::{
    fs::{self, DirBuilder, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::Path,
};

use tenure_command::error::{CliResult, Failure};
use tenure_core::backend::{PemKind, normalize_pem};

/// World-readable: a certificate is not enough to impersonate its owner.
pub(super) const PUBLIC_MODE: u32 = 0o644;
/// Readable by the owner only.
pub(super) const SECRET_MODE: u32 = 0o600;

/// Creates a directory with mode 0700, unless it exists.
pub(super) fn create_dir(path: &Path) -> CliResult<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|error| io_failure("make", path, &error))
}

/// Writes a temporary file and renames it, so that readers never see a partial file.
pub(super) fn write(path: &Path, text: &str, mode: u32) -> CliResult<()> {
    let temp_path = path.with_extension("new");
    let write_and_rename = || {
        match fs::remove_file(&temp_path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut file =
            OpenOptions::new().write(true).create_new(true).mode(mode).open(&temp_path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temp_path, path)
    };
    write_and_rename().map_err(|error| io_failure("write", path, &error))
}

/// Reads a certificate or key in any form that `--certs` accepts, as plain PEM.
pub(super) fn read(path: &Path, kind: PemKind) -> CliResult<String> {
    let pem =
        fs::read(path).and_then(|bytes| normalize_pem(&bytes, kind).map_err(io::Error::other));
    let pem = pem.map_err(|error| io_failure("read", path, &error))?;
    Ok(String::from_utf8_lossy(&pem).into_owned())
}

fn io_failure(action: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::io(format!("cannot {action} {}", path.display()), error, "use another directory")
}
