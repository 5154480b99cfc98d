//! Files that hold certificates and keys: replaced as a whole, and secret from the first byte.

use std::{
    fs::{self, DirBuilder, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::Path,
};

use tenure_command::error::{Failure, Outcome};
use tenure_core::backend::{Pem, pem};

/// For everybody: a certificate lets others trust its owner, not speak as it.
pub(super) const PUBLIC: u32 = 0o644;
/// For its owner only.
pub(super) const SECRET: u32 = 0o600;

/// Makes a directory that is there when this returns; others may not look in.
pub(super) fn directory(path: &Path) -> Outcome<()> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.map_err(|error| failed("make", path, &error))
}

/// Writes a file beside its place, then puts it there: meanwhile, readers see the old one.
pub(super) fn write(path: &Path, text: &str, mode: u32) -> Outcome<()> {
    let draft = path.with_extension("new");
    let written = || {
        match fs::remove_file(&draft) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&draft)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&draft, path)
    };
    written().map_err(|error| failed("write", path, &error))
}

/// Reads a certificate or key in any form that `--certs` accepts, as plain PEM.
pub(super) fn read(path: &Path, what: Pem) -> Outcome<String> {
    let plain = fs::read(path).and_then(|bytes| pem(&bytes, what).map_err(io::Error::other));
    let plain = plain.map_err(|error| failed("read", path, &error))?;
    Ok(String::from_utf8_lossy(&plain).into_owned())
}

fn failed(what: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::io(format!("cannot {what} {}", path.display()), error, "give another directory")
}
