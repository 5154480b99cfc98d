//! File permissions: every user who can write to the directory can use its files, regardless of the
//! creator's umask.

use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown},
    path::{Path, PathBuf},
};

use rustix::{process::geteuid, thread::gettid};
use tenure_core::backend::StoreError;

/// Maximum number of attempts to open a file that other processes keep deleting.
const MAX_ATTEMPTS: u32 = 16;
/// Transient errors, such as temporary resource exhaustion or an interrupted call.
const TRANSIENT_ERRNOS: [i32; 9] = [
    libc::EINTR,
    libc::EAGAIN,
    libc::EBUSY,
    libc::ENOMEM,
    libc::EMFILE,
    libc::ENFILE,
    libc::ENOLCK,
    libc::ESTALE,
    libc::ETIMEDOUT,
];
/// On a directory: only the owner of a file, or of the directory, may replace or delete the file.
/// On a file: systemd-tmpfiles skips it when cleaning `/tmp` and `/var/tmp`, however old it is.
const STICKY: u32 = 0o1000;

/// Opens a file for locking, creating it if necessary.
///
/// An existing file is opened without `O_CREAT`, which the kernel rejects for another user's file
/// in a sticky directory (`fs.protected_regular`). A new file is linked into place only after its
/// permissions are set, so that other candidates can always open it.
pub(super) fn open(path: &Path) -> io::Result<File> {
    let open_existing = || {
        let mut options = File::options();
        options.read(true).write(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)
    };
    for _ in 0..MAX_ATTEMPTS {
        match open_existing() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
            Ok(file) => {
                let metadata = file.metadata()?;
                // The file may have been created by an older version, or before the directory was
                // shared. A file with content or extra hard links is not a Tenure lock file.
                if metadata.is_file() && metadata.len() == 0 && metadata.nlink() == 1 {
                    share_permissions(&file, path)?;
                }
                return Ok(file);
            }
        }
        let temp = temp_path(path);
        drop(create(&temp)?);
        let link_result = fs::hard_link(&temp, path);
        fs::remove_file(&temp)?;
        match link_result {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            // The file system does not support hard links.
            Err(_) => drop(File::options().append(true).create(true).open(path)?),
            Ok(()) => {}
        }
    }
    open_existing()
}

/// Creates an empty file. Any existing entry is removed first: it is either left over from a dead
/// process, or a malicious link to a file that only this user can write.
pub(super) fn create(path: &Path) -> io::Result<File> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let file = File::options().write(true).create_new(true).open(path)?;
    share_permissions(&file, path)?;
    Ok(file)
}

/// Returns a short temporary path in the same directory, unique to this thread.
pub(super) fn temp_path(path: &Path) -> PathBuf {
    let thread = gettid().as_raw_nonzero();
    path.with_file_name(format!(".draft-{}-{thread}", std::process::id()))
}

fn parent_dir(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// Sets the sticky bit, so that a file from an earlier version is not cleaned up after weeks
/// without a write.
pub(super) fn protect_from_cleanup(path: &Path) {
    if let Ok(file) = File::open(path) {
        // Best effort: the file is readable either way.
        let _ = share_permissions(&file, path);
    }
}

/// If this user owns the file, grants read and write access to all users who can create files in
/// the directory. For other users, the umask applies.
fn share_permissions(file: &File, path: &Path) -> io::Result<()> {
    let (metadata, directory) = (file.metadata()?, fs::metadata(parent_dir(path))?);
    if metadata.uid() != geteuid().as_raw() {
        return Ok(());
    }
    let may_write = |bits: u32| directory.mode() & bits == bits;
    // Creating a file takes write and search permission on the directory: 0o003 for others, and 0o030 for the
    // group. They get read and write permission on the file.
    let shared_bits = if may_write(0o003) {
        0o066
    } else if may_write(0o030)
        // The group permissions must apply to the directory's group.
        && (metadata.gid() == directory.gid() || fchown(file, None, Some(directory.gid())).is_ok())
    {
        0o060
    } else {
        0
    };
    let mode = metadata.mode() & 0o7777;
    let set_mode = |mode| file.set_permissions(Permissions::from_mode(mode));
    match mode | shared_bits {
        new_mode if new_mode | STICKY == mode => Ok(()),
        // Some file systems do not support the sticky bit on files.
        new_mode => set_mode(new_mode | STICKY)
            .or_else(|_| if new_mode == mode { Ok(()) } else { set_mode(new_mode) }),
    }
}

/// Whether the directory's sticky bit prevents this user from replacing the file.
pub(super) fn is_sticky_protected(path: &Path) -> bool {
    let uid = geteuid().as_raw();
    let (Ok(file), Ok(directory)) = (fs::symlink_metadata(path), fs::metadata(parent_dir(path)))
    else {
        return false;
    };
    let sticky = directory.mode() & STICKY != 0;
    sticky && uid != 0 && file.uid() != uid && directory.uid() != uid
}

/// Converts an I/O error. A permanent error becomes a refusal, which is shown to the user with
/// advice.
pub(super) fn store_error(path: &Path, error: &io::Error) -> StoreError {
    let advice = match error.kind() {
        io::ErrorKind::PermissionDenied => permission_advice(path),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            String::from("Free some space there: until then no candidate can be elected")
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            String::from("Use a directory on a writable file system")
        }
        _ if error.raw_os_error() == Some(libc::ELOOP) => {
            String::from("It is a symbolic link, which is not followed: delete it")
        }
        _ if error.raw_os_error().is_some_and(|code| TRANSIENT_ERRNOS.contains(&code)) => {
            return StoreError::Unavailable { why: format!("{}: {error}", path.display()) };
        }
        io::ErrorKind::NotFound => format!("Recreate {}", parent_dir(path).display()),
        _ => String::from("Check that path, or use another directory"),
    };
    StoreError::Refused { why: format!("{}: {error}. {advice}", path.display()) }
}

fn permission_advice(path: &Path) -> String {
    let uid = geteuid().as_raw();
    let directory = parent_dir(path);
    let owner = |path: &Path| fs::symlink_metadata(path).map(|metadata| metadata.uid()).ok();
    if is_sticky_protected(path) {
        let owner = owner(path).unwrap_or_default();
        return format!(
            "{0} is sticky, so only user {owner} can replace that file, and this is user {uid}: \
             chmod -t {0}, or use a separate directory for each user",
            directory.display()
        );
    }
    match owner(path) {
        Some(owner) if owner != uid => format!(
            "It belongs to user {owner}, and this is user {uid}: ask the owner to share it (chmod \
             a+rw {}), or use another directory",
            path.display()
        ),
        _ => format!(
            "User {uid} may not write to {0}: ask its owner for write access (chmod), or use \
             another directory",
            directory.display()
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o777
    }

    /// The umask is unknown, so only check the bits that come from the directory.
    #[test]
    fn files_inherit_write_access_from_directory() {
        for (directory_mode, shared_bits) in [(0o777, 0o666), (0o1777, 0o666), (0o770, 0o660)] {
            let dir = tempfile::tempdir().unwrap();
            fs::set_permissions(dir.path(), Permissions::from_mode(directory_mode)).unwrap();
            let lock = dir.path().join("a.lock");
            let record = dir.path().join("a.new");
            drop((open(&lock).unwrap(), create(&record).unwrap()));
            assert_eq!(mode(&lock) & shared_bits, shared_bits, "{directory_mode:o}");
            assert_eq!(mode(&record) & shared_bits, shared_bits, "{directory_mode:o}");
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "no temporary file remains");
        }
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
        let plain = dir.path().join("plain");
        drop((open(&dir.path().join("a.lock")).unwrap(), File::create(&plain).unwrap()));
        assert_eq!(mode(&dir.path().join("a.lock")), mode(&plain), "the umask applies");
    }

    #[test]
    fn only_empty_existing_files_are_shared() {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), Permissions::from_mode(0o777)).unwrap();
        let old = dir.path().join("a.lock");
        let secret = dir.path().join("b.lock");
        fs::write(&old, "").unwrap();
        fs::write(&secret, "a secret that somebody has moved here").unwrap();
        for path in [&old, &secret] {
            fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
            drop(open(path).unwrap());
        }
        assert_eq!((mode(&old), mode(&secret)), (0o666, 0o600));
    }

    /// Regression: cleanup after 30 days stopped a service, reran completed slots, and reset the
    /// tokens.
    #[test]
    fn files_are_sticky_to_survive_tmpfiles_cleanup() {
        let dir = tempfile::tempdir().unwrap();
        let lock = dir.path().join("a.lock");
        let record = dir.path().join("a.new");
        let old = dir.path().join("a.slot");
        drop((open(&lock).unwrap(), create(&record).unwrap(), File::create(&old).unwrap()));
        protect_from_cleanup(&old);
        for path in [lock, record, old] {
            let mode = fs::metadata(&path).unwrap().mode();
            assert_eq!(mode & STICKY, STICKY, "{}: {mode:o}", path.display());
        }
    }

    #[test]
    fn symlinks_are_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let link_target = dir.path().join("precious");
        let link = dir.path().join("a.new");
        fs::write(&link_target, "kept").unwrap();
        std::os::unix::fs::symlink(&link_target, &link).unwrap();
        let error = open(&link).unwrap_err();
        assert!(matches!(store_error(&link, &error), StoreError::Refused { .. }), "{error}");
        drop(create(&link).unwrap());
        assert_eq!(fs::read_to_string(&link_target).unwrap(), "kept");
    }

    #[test]
    fn permanent_errors_are_refusals_with_advice() {
        let path = Path::new("/nowhere/a.json");
        for (code, advice) in [
            (libc::EACCES, "chmod"),
            (libc::EPERM, "chmod"),
            (libc::ENOSPC, "Free some space"),
            (libc::EDQUOT, "Free some space"),
            (libc::EROFS, "Use a directory"),
            // Regression: these were treated as transient, so a candidate waited forever.
            (libc::ENOENT, "Recreate /nowhere"),
            (libc::ENAMETOOLONG, "another directory"),
            (libc::ENOTDIR, "another directory"),
            (libc::EIO, "Check that path"),
        ] {
            let StoreError::Refused { why: reason } =
                store_error(path, &io::Error::from_raw_os_error(code))
            else {
                panic!("{code} is treated as transient")
            };
            assert!(reason.contains(advice) && reason.contains("/nowhere/a.json"), "{reason}");
        }
        let transient = store_error(path, &io::Error::from_raw_os_error(libc::EMFILE));
        assert!(matches!(transient, StoreError::Unavailable { .. }), "{transient}");
    }
}
