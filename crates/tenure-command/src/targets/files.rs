//! The default file store: one directory per user id, regardless of `HOME` and `XDG_*`. Those
//! differ between cron, login shells, `sudo` and services, and two directories would mean two
//! separate elections.

use std::{
    ffi::OsString,
    fs, io,
    os::unix::{
        ffi::OsStringExt,
        fs::{DirBuilderExt, MetadataExt},
    },
    path::{Path, PathBuf},
};

use nix::unistd::{Uid, User};
use percent_encoding::percent_decode_str;
use rustix::{
    fs::{Access, StatVfsMountFlags, access, statfs, statvfs},
    process::geteuid,
};
use tenure_core::backend::StoreUrl;
use tenure_tls::pins;

use crate::{
    args, dirs,
    error::{CliResult, Exit, Failure},
};

/// Overrides the directory, for users whose home is unsuitable.
const ELECTIONS_VAR: &str = "TENURE_ELECTIONS";

/// `statfs` magic numbers of network file systems: NFS, SMB (three), Ceph, 9P, AFS, Coda.
const NETWORK_FS_MAGICS: [u32; 8] =
    [0x6969, 0x517b, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400, 0x0102_1997, 0x5346_414f, 0x7375_7245];

/// The directories of this user's elections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ElectionDirs {
    dir: PathBuf,
    /// The environment-dependent directories of earlier versions. A leader in one of them blocks
    /// all candidates in `dir`.
    legacy: Vec<PathBuf>,
}

impl ElectionDirs {
    /// The store URL for these directories.
    pub(super) fn url(&self) -> StoreUrl {
        let mut url = format!("file://{}", percent_encode_path(&self.dir));
        for (number, dir) in self.legacy.iter().enumerate() {
            url.push_str(if number == 0 { "?also=" } else { "&also=" });
            url.push_str(&percent_encode_path(dir));
        }
        StoreUrl::from(url)
    }
}

/// Resolves the directories. Under `/var/tmp`, also creates the private parent directory.
pub(super) fn prepare_dirs() -> CliResult<ElectionDirs> {
    let resolved = find_dirs()?;
    if let Some(parent) =
        resolved.dir.ancestors().find(|dir| dir.parent().is_some_and(is_shared_tmp))
    {
        ensure_private_dir(parent).map_err(|reason| {
            let message = format!("{} cannot be used for elections of this user", parent.display());
            Failure::new(Exit::Denied, message, reason, "specify a store: --url file:///DIRECTORY")
        })?;
    }
    Ok(resolved)
}

/// Like `prepare_dirs`, but also creates the directory, for commands that wait for a future leader.
pub fn create() -> CliResult<StoreUrl> {
    let resolved = prepare_dirs()?;
    fs::create_dir_all(&resolved.dir).map_err(|error| {
        let message = format!("cannot read the elections in {}", resolved.dir.display());
        Failure::io(message, &error, "specify the store: --url URL")
    })?;
    Ok(resolved.url())
}

/// The store for read-only commands. `None` if this user never had an election.
pub(super) fn existing() -> Option<StoreUrl> {
    let resolved = find_dirs().ok()?;
    let metadata = fs::metadata(&resolved.dir).ok()?;
    let is_ours = metadata.is_dir()
        && (metadata.uid() == geteuid().as_raw() || !is_under_shared_tmp(&resolved.dir));
    is_ours.then(|| resolved.url())
}

/// The directory in `TENURE_ELECTIONS`, which overrides the default.
pub fn dir_from_env() -> Option<PathBuf> {
    args::dir_from_env(ELECTIONS_VAR)
}

fn find_dirs() -> CliResult<ElectionDirs> {
    if let Some(dir) = dir_from_env() {
        return if dir.is_absolute() {
            Ok(ElectionDirs { dir, legacy: Vec::new() })
        } else {
            Err(Failure::usage(
                format!("{ELECTIONS_VAR} is not an absolute path"),
                "a relative path would name another place in each working directory",
                "give one that begins with /",
            ))
        };
    }
    let uid = geteuid().as_raw();
    // Do not use `HOME`, which differs between processes.
    let account = User::from_uid(Uid::from_raw(uid)).map_err(|error| {
        Failure::new(
            Exit::Unavailable,
            "cannot determine this user's election directory",
            format!("the user database lookup failed: {error}"),
            "try again, or specify a store: --url file:///DIRECTORY",
        )
    })?;
    let home = account.map(|account| account.dir);
    let is_writable = |home: &Path| access(home, Access::WRITE_OK | Access::EXEC_OK).is_ok();
    if let Some(home) =
        home.as_ref().filter(|home| !is_writable(home) && is_home_protected(home, uid))
    {
        return Err(Failure::new(
            Exit::Denied,
            format!(
                "the elections of this user are in {}, which this process may not use",
                home.display()
            ),
            "other processes of this user can, for example under cron; a different directory \
             would be a separate election, and two instances would lead",
            "specify the same store for all of them: --url file:///DIRECTORY (or TENURE_URL); or \
             let this service see its home (ProtectHome=no)",
        ));
    }
    let dir = default_dir(home, uid, |home| is_writable(home) && !is_remote(home));
    let dir = dir.to_str().map_or(dir.clone(), |dir| pins::pin("elections", dir).into());
    let is_legacy = |legacy: &PathBuf| {
        *legacy != dir
            && fs::metadata(legacy).is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == uid)
    };
    let mut legacy =
        vec![dirs::elections_dir(), user_temp_dir("/tmp", uid).join("tenure/elections")];
    legacy.retain(is_legacy);
    legacy.dedup();
    Ok(ElectionDirs { dir, legacy })
}

/// Whether the home exists but is hidden from this process, as with `ProtectHome=`: it is on a
/// read-only mount although the root file system is writable.
fn is_home_protected(home: &Path, uid: u32) -> bool {
    let is_read_only = |dir: &Path| {
        statvfs(dir).is_ok_and(|metadata| metadata.f_flag.contains(StatVfsMountFlags::RDONLY))
    };
    let nearest = home.ancestors().find_map(|dir| Some((dir, fs::metadata(dir).ok()?)));
    // A home owned by another user is unusable for this user's other processes too.
    nearest.is_some_and(|(dir, metadata)| {
        (dir != home || metadata.uid() == uid) && is_read_only(dir) && !is_read_only(Path::new("/"))
    })
}

/// Uses the account's home if it is usable, else `/var/tmp`.
fn default_dir(home: Option<PathBuf>, uid: u32, is_usable: impl Fn(&Path) -> bool) -> PathBuf {
    match home.filter(|home| home.is_absolute() && is_usable(home)) {
        Some(home) => home.join(".local/state/tenure/elections"),
        None => user_temp_dir("/var/tmp", uid).join("elections"),
    }
}

fn user_temp_dir(dir: &str, uid: u32) -> PathBuf {
    Path::new(dir).join(format!("tenure-{uid}"))
}

/// Whether the directory is the world-writable `/var/tmp`.
fn is_shared_tmp(dir: &Path) -> bool {
    dir == Path::new("/var/tmp")
}

fn is_under_shared_tmp(dir: &Path) -> bool {
    dir.ancestors().any(is_shared_tmp)
}

/// Creates a directory that only this user can write to. Rejects an existing one that is not
/// private.
fn ensure_private_dir(dir: &Path) -> Result<(), String> {
    match fs::DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error.to_string()),
        _ => {}
    }
    // Do not follow a symlink: anyone could have created it.
    let metadata = fs::symlink_metadata(dir).map_err(|error| error.to_string())?;
    if metadata.is_dir() && metadata.uid() == geteuid().as_raw() && metadata.mode() & 0o022 == 0 {
        Ok(())
    } else {
        Err(String::from("another user created it, or may write to it"))
    }
}

/// Whether a directory, or its nearest existing ancestor, is on a network file system.
pub fn is_remote(dir: &Path) -> bool {
    // `f_type` is a 32-bit value, but its type varies by platform and may be sign-extended.
    let kind = dir.ancestors().find_map(|dir| statfs(dir).ok()).map(|metadata| metadata.f_type);
    kind.is_some_and(|kind| {
        let kind = i128::from(kind) & 0xffff_ffff;
        NETWORK_FS_MAGICS.iter().any(|remote| i128::from(*remote) == kind)
    })
}

/// Rejects a directory in a service's private `/var/tmp`: run records must outlive the service.
pub fn refuse_ephemeral(url: &str) -> CliResult<()> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    match directory_of(url).filter(|dir| is_under_shared_tmp(dir) && has_private_var_tmp(&mounts)) {
        None => Ok(()),
        Some(dir) => Err(Failure::usage(
            "completed runs would be forgotten when this service stops",
            format!("it has a private {} (PrivateTmp= or DynamicUser=)", shown_dir(url, &dir)),
            "use a persistent directory: StateDirectory=NAME for the service, and --url \
             file:///var/lib/NAME",
        )),
    }
}

/// Whether systemd has mounted a private `/var/tmp` for this service.
fn has_private_var_tmp(mounts: &str) -> bool {
    // Fields: mount id, parent id, device, root, mount point.
    let mut mounts = mounts.lines().map(|line| line.split(' ').skip(3));
    mounts.any(|mut fields| {
        fields.next().is_some_and(|root| root.contains("/systemd-private-"))
            && fields.next() == Some("/var/tmp")
    })
}

/// Rejects network file systems, which can silently drop locks after an outage.
pub(super) fn refuse_remote(url: &str) -> CliResult<()> {
    match directory_of(url).filter(|dir| is_remote(dir)) {
        None => Ok(()),
        Some(dir) => Err(Failure::usage(
            format!("{} is on a network file system", shown_dir(url, &dir)),
            "a network outage can drop its locks, and two candidates would lead",
            "name a directory on a disk of this machine, or another store; file:// alone elects among the \
             processes of this user on this machine",
        )),
    }
}

fn shown_dir(url: &str, dir: &Path) -> String {
    StoreUrl::from(url).redact(&dir.to_string_lossy())
}

/// The directory that a `file://` URL names.
pub fn directory_of(url: &str) -> Option<PathBuf> {
    let path = url.strip_prefix("file://")?.split('?').next()?;
    Some(OsString::from_vec(percent_decode_str(path).collect()).into())
}

/// Percent-encodes a path for use in a URL.
fn percent_encode_path(path: &Path) -> String {
    let escape = |c: char| match c {
        '%' | '?' | '&' | '#' | '$' | ';' => format!("%{:02X}", u32::from(c)),
        _ => c.to_string(),
    };
    path.display().to_string().chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_dir_falls_back_to_var_tmp_without_usable_home() {
        let home = || Some(PathBuf::from("/people/x"));
        let local = default_dir(home(), 7, |_| true);
        assert_eq!(local, Path::new("/people/x/.local/state/tenure/elections"));
        // The home is remote, read-only or missing.
        for fallback in [default_dir(home(), 7, |_| false), default_dir(None, 7, |_| true)] {
            assert_eq!(fallback, Path::new("/var/tmp/tenure-7/elections"));
        }
        assert!(!is_remote(Path::new("/proc/self")) && !is_remote(Path::new("/no/such/place")));
    }

    #[test]
    fn detects_systemd_private_tmp() {
        let shared = "30 1 254:1 / / rw,relatime - ext4 /dev/vda1 rw\n36 30 0:31 / /var/tmp rw - tmpfs x rw\n";
        assert!(!has_private_var_tmp(shared));
        let private_mount = "412 30 254:1 /var/tmp/systemd-private-7f-job.service-x/tmp /var/tmp rw - ext4 /dev/vda1 rw";
        assert!(has_private_var_tmp(&format!("{shared}{private_mount}\n")));
        assert!(!has_private_var_tmp(&private_mount.replace(" /var/tmp rw", " /tmp rw")));
    }

    #[test]
    fn symlink_or_world_writable_dir_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let private_dir = dir.path().join("own");
        let link = dir.path().join("link");
        assert_eq!(ensure_private_dir(&private_dir), Ok(()));
        assert_eq!(fs::metadata(&private_dir).unwrap().mode() & 0o777, 0o700);
        assert_eq!(ensure_private_dir(&private_dir), Ok(()), "again");
        std::os::unix::fs::symlink(&private_dir, &link).unwrap();
        assert!(ensure_private_dir(&link).is_err());
        let open = std::os::unix::fs::PermissionsExt::from_mode(0o777);
        fs::set_permissions(&private_dir, open).unwrap();
        assert!(ensure_private_dir(&private_dir).is_err());
    }

    #[test]
    fn url_includes_legacy_dirs() {
        let dir = PathBuf::from("/a b");
        let legacy = vec!["/c&d".into(), "/50%".into()];
        let elections = ElectionDirs { dir, legacy };
        assert_eq!(elections.url().expose(), "file:///a b?also=/c%26d&also=/50%25");
    }

    /// Regression: the wrong directory was checked, so a network directory was treated as local.
    #[test]
    fn directory_round_trips_through_url() {
        for dir in ["/mnt/50%", "/mnt/why?", "/mnt/a b", "/mnt/%3F"] {
            let elections = ElectionDirs { dir: dir.into(), legacy: vec!["/former".into()] };
            assert_eq!(directory_of(elections.url().expose()), Some(dir.into()));
        }
        assert_eq!(directory_of("tenure://10.0.0.1:7400"), None);
    }
}
