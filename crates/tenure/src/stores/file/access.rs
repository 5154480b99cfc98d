//! Who may use the files of a directory: every user who may write to the directory itself, whatever
//! umask the files were made with.

use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown},
    path::{Path, PathBuf},
};

use rustix::{process::geteuid, thread::gettid};
use tenure_core::backend::StoreError;

/// Others may delete a file between two looks at it; not for ever.
const ATTEMPTS: u32 = 16;
/// What passes by itself: the process or the machine has none left just now, or was interrupted.
const PASSES: [i32; 9] = [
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
/// Of a directory: only the owner of a file there, or of the directory, may replace or delete it. Of a
/// file: what cleans `/tmp` and `/var/tmp` leaves it alone (systemd-tmpfiles), however old it is.
const STICKY: u32 = 0o1000;

/// Opens a file for locking; makes it when it is not there.
///
/// One that is there is opened without the wish to make it: in a sticky directory the kernel
/// refuses that wish for files of others (`fs.protected_regular`). A new one gets its name only
/// when its permissions are set: its first rival must be able to open it.
pub(super) fn open(path: &Path) -> io::Result<File> {
    let existing = || {
        let mut how = File::options();
        how.read(true).write(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)
    };
    for _ in 0..ATTEMPTS {
        match existing() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
            Ok(file) => {
                let about = file.metadata()?;
                // Made by an older version, or before the directory was opened to others. A file
                // with content or another name is not ours.
                if about.is_file() && about.len() == 0 && about.nlink() == 1 {
                    share(&file, path)?;
                }
                return Ok(file);
            }
        }
        let draft = own_name(path);
        drop(create(&draft)?);
        let linked = fs::hard_link(&draft, path);
        fs::remove_file(&draft)?;
        match linked {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            // A file system without links.
            Err(_) => drop(File::options().append(true).create(true).open(path)?),
            Ok(()) => {}
        }
    }
    existing()
}

/// A new, empty file. What had its name was left behind by a process that died, or is a trap: a
/// link to a file that only this user may write to.
pub(super) fn create(path: &Path) -> io::Result<File> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let file = File::options().write(true).create_new(true).open(path)?;
    share(&file, path)?;
    Ok(file)
}

/// A name next to this one that no other thread uses. It is short, whatever this one is.
pub(super) fn own_name(path: &Path) -> PathBuf {
    let thread = gettid().as_raw_nonzero();
    path.with_file_name(format!(".draft-{}-{thread}", std::process::id()))
}

fn directory_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// Sees to it that a file which nobody writes for weeks is not taken for rubbish, as one of an
/// earlier version would be.
pub(super) fn keep(path: &Path) {
    if let Ok(file) = File::open(path) {
        // A failure does not matter: the file is read all the same.
        let _ = share(&file, path);
    }
}

/// Lets users who may make files in the directory read and write this one, if it is this user's.
/// For everybody else, the umask decides.
fn share(file: &File, path: &Path) -> io::Result<()> {
    let (about, directory) = (file.metadata()?, fs::metadata(directory_of(path))?);
    if about.uid() != geteuid().as_raw() {
        return Ok(());
    }
    let may_write = |bits: u32| directory.mode() & bits == bits;
    let shared = if may_write(0o003) {
        0o066
    } else if may_write(0o030)
        // The group that is meant is that of the directory.
        && (about.gid() == directory.gid() || fchown(file, None, Some(directory.gid())).is_ok())
    {
        0o060
    } else {
        0
    };
    let mode = about.mode() & 0o7777;
    let set = |mode| file.set_permissions(Permissions::from_mode(mode));
    match mode | shared {
        wanted if wanted | STICKY == mode => Ok(()),
        // Some file systems know nothing of that.
        wanted => {
            set(wanted | STICKY).or_else(|_| if wanted == mode { Ok(()) } else { set(wanted) })
        }
    }
}

/// Whether this user could not replace that file, although everybody may write next to it.
pub(super) fn is_kept_by_another(path: &Path) -> bool {
    let user = geteuid().as_raw();
    let (Ok(file), Ok(directory)) = (fs::symlink_metadata(path), fs::metadata(directory_of(path)))
    else {
        return false;
    };
    let sticky = directory.mode() & STICKY != 0;
    sticky && user != 0 && file.uid() != user && directory.uid() != user
}

/// What an error of the system means. One that does not pass by itself is a refusal: the user is
/// told, with what to do about it.
pub(super) fn failed(path: &Path, error: &io::Error) -> StoreError {
    let next = match error.kind() {
        io::ErrorKind::PermissionDenied => not_allowed(path),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            String::from("Free some space there: until then no candidate can be elected")
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            String::from("Name a directory on a file system that can be written to")
        }
        _ if error.raw_os_error() == Some(libc::ELOOP) => {
            String::from("It is a link, which may lead anywhere: delete it")
        }
        _ if error.raw_os_error().is_some_and(|code| PASSES.contains(&code)) => {
            return StoreError::Unavailable { why: format!("{}: {error}", path.display()) };
        }
        io::ErrorKind::NotFound => format!("Make {} again", directory_of(path).display()),
        _ => String::from("See what is wrong with it, or name another directory"),
    };
    StoreError::Refused { why: format!("{}: {error}. {next}", path.display()) }
}

fn not_allowed(path: &Path) -> String {
    let user = geteuid().as_raw();
    let directory = directory_of(path);
    let owner = |path: &Path| fs::symlink_metadata(path).map(|about| about.uid()).ok();
    if is_kept_by_another(path) {
        let owner = owner(path).unwrap_or_default();
        return format!(
            "{0} is sticky, so only user {owner} can replace that file, and this is user {user}: \
             chmod -t {0}, or name a directory for each user",
            directory.display()
        );
    }
    match owner(path) {
        Some(owner) if owner != user => format!(
            "It belongs to user {owner}, and this is user {user}: let that one share it (chmod \
             a+rw {}), or name another directory",
            path.display()
        ),
        _ => format!(
            "User {user} may not write to {0}: let its owner allow that (chmod), or name another \
             directory",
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

    /// The tests run under some umask; only what the directory adds is looked at.
    #[test]
    fn files_are_as_open_as_their_directory() {
        for (directory, shared) in [(0o777, 0o666), (0o1777, 0o666), (0o770, 0o660)] {
            let dir = tempfile::tempdir().unwrap();
            fs::set_permissions(dir.path(), Permissions::from_mode(directory)).unwrap();
            let (lock, record) = (dir.path().join("a.lock"), dir.path().join("a.new"));
            drop((open(&lock).unwrap(), create(&record).unwrap()));
            assert_eq!(mode(&lock) & shared, shared, "{directory:o}");
            assert_eq!(mode(&record) & shared, shared, "{directory:o}");
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "nothing else stays");
        }
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
        let plain = dir.path().join("plain");
        drop((open(&dir.path().join("a.lock")).unwrap(), File::create(&plain).unwrap()));
        assert_eq!(mode(&dir.path().join("a.lock")), mode(&plain), "a private one stays private");
    }

    #[test]
    fn a_lock_file_from_before_is_opened_to_others_and_nothing_else_is() {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), Permissions::from_mode(0o777)).unwrap();
        let (old, secret) = (dir.path().join("a.lock"), dir.path().join("b.lock"));
        fs::write(&old, "").unwrap();
        fs::write(&secret, "a secret that somebody has moved here").unwrap();
        for path in [&old, &secret] {
            fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
            drop(open(path).unwrap());
        }
        assert_eq!((mode(&old), mode(&secret)), (0o666, 0o600));
    }

    /// A service was stopped after 30 days, what had been done ran once more, and tokens began anew.
    #[test]
    fn what_cleans_shared_directories_leaves_the_files_alone() {
        let dir = tempfile::tempdir().unwrap();
        let (lock, record, old) =
            (dir.path().join("a.lock"), dir.path().join("a.new"), dir.path().join("a.slot"));
        drop((open(&lock).unwrap(), create(&record).unwrap(), File::create(&old).unwrap()));
        keep(&old);
        for path in [lock, record, old] {
            let mode = fs::metadata(&path).unwrap().mode();
            assert_eq!(mode & STICKY, STICKY, "{}: {mode:o}", path.display());
        }
    }

    #[test]
    fn links_lead_nowhere() {
        let dir = tempfile::tempdir().unwrap();
        let (precious, link) = (dir.path().join("precious"), dir.path().join("a.new"));
        fs::write(&precious, "kept").unwrap();
        std::os::unix::fs::symlink(&precious, &link).unwrap();
        let error = open(&link).unwrap_err();
        assert!(matches!(failed(&link, &error), StoreError::Refused { .. }), "{error}");
        drop(create(&link).unwrap());
        assert_eq!(fs::read_to_string(&precious).unwrap(), "kept");
    }

    #[test]
    fn what_does_not_mend_itself_is_a_refusal_with_advice() {
        let path = Path::new("/nowhere/a.json");
        for (code, advice) in [
            (libc::EACCES, "chmod"),
            (libc::EPERM, "chmod"),
            (libc::ENOSPC, "Free some space"),
            (libc::EDQUOT, "Free some space"),
            (libc::EROFS, "Name a directory"),
            // A candidate that waited for these to pass waited for ever.
            (libc::ENOENT, "Make /nowhere again"),
            (libc::ENAMETOOLONG, "another directory"),
            (libc::ENOTDIR, "another directory"),
            (libc::EIO, "See what is wrong"),
        ] {
            let StoreError::Refused { why } = failed(path, &io::Error::from_raw_os_error(code))
            else {
                panic!("{code} passes")
            };
            assert!(why.contains(advice) && why.contains("/nowhere/a.json"), "{why}");
        }
        let passes = failed(path, &io::Error::from_raw_os_error(libc::EMFILE));
        assert!(matches!(passes, StoreError::Unavailable { .. }), "{passes}");
    }
}
