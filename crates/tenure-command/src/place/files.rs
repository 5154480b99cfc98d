//! The elections of this user on this machine: one place for each user id, whatever `HOME` and
//! `XDG_*` say. A crontab, a login shell, `sudo` and a service differ in these, and two places
//! would be two elections.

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

use crate::{
    args, dirs,
    error::{Exit, Failure, Outcome},
};

/// Names another directory, for a home that is not for such things.
const ELECTIONS: &str = "TENURE_ELECTIONS";

/// File systems of other machines, by the kernel's numbers: NFS, SMB (three), Ceph, 9P, AFS, Coda.
const REMOTE: [u32; 8] =
    [0x6969, 0x517b, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400, 0x0102_1997, 0x5346_414f, 0x7375_7245];

/// Where they are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Elections {
    dir: PathBuf,
    /// Where earlier versions kept them for the same user, by what the environment said. A leader
    /// there excludes everybody here.
    former: Vec<PathBuf>,
}

impl Elections {
    /// As the stores understand it.
    pub(super) fn url(&self) -> StoreUrl {
        let mut url = format!("file://{}", escaped(&self.dir));
        for (number, dir) in self.former.iter().enumerate() {
            url.push_str(if number == 0 { "?also=" } else { "&also=" });
            url.push_str(&escaped(dir));
        }
        StoreUrl::from(url)
    }
}

/// Finds the place, and makes what others must not be able to make.
pub(super) fn elections() -> Outcome<Elections> {
    let found = find()?;
    if let Some(parent) = found.dir.ancestors().find(|dir| dir.parent().is_some_and(is_shared)) {
        private(parent).map_err(|why| {
            let what = format!("{} cannot be used for elections of this user", parent.display());
            Failure::new(Exit::Denied, what, why, "say where to elect: --url file:///DIRECTORY")
        })?;
    }
    Ok(found)
}

/// Like `elections`, but makes the directory too: a leader may come there soon, and is awaited.
pub fn made() -> Outcome<StoreUrl> {
    let found = elections()?;
    fs::create_dir_all(&found.dir).map_err(|error| {
        let what = format!("no election can be seen in {}", found.dir.display());
        Failure::io(what, &error, "say where the election is: --url URL")
    })?;
    Ok(found.url())
}

/// The place for commands that only look; none when this user never had any elections.
pub(super) fn known() -> Option<StoreUrl> {
    let found = find().ok()?;
    let about = fs::metadata(&found.dir).ok()?;
    let is_ours =
        about.is_dir() && (about.uid() == geteuid().as_raw() || !is_shared_below(&found.dir));
    is_ours.then(|| found.url())
}

/// The directory that the environment names in the place of the usual one.
pub fn named_dir() -> Option<PathBuf> {
    args::directory(ELECTIONS)
}

fn find() -> Outcome<Elections> {
    if let Some(dir) = named_dir() {
        return match dir.is_absolute() {
            true => Ok(Elections { dir, former: Vec::new() }),
            false => Err(Failure::usage(
                format!("{ELECTIONS} is no full path"),
                "a relative path would name another place in each working directory",
                "give one that begins with /",
            )),
        };
    }
    let user = geteuid().as_raw();
    // Not `HOME`: that is what differs.
    let account = User::from_uid(Uid::from_raw(user)).map_err(|error| {
        Failure::new(
            Exit::Unavailable,
            "tenure cannot tell where this user's elections are",
            format!("the user database does not answer: {error}"),
            "try again, or say where to elect: --url file:///DIRECTORY",
        )
    })?;
    let home = account.map(|account| account.dir);
    let is_writable = |home: &Path| access(home, Access::WRITE_OK | Access::EXEC_OK).is_ok();
    if let Some(home) = home.as_ref().filter(|home| !is_writable(home) && is_hidden(home, user)) {
        return Err(Failure::new(
            Exit::Denied,
            format!(
                "the elections of this user are in {}, which this process may not use",
                home.display()
            ),
            "other processes of this user can, from cron, say: another place would be another election, and \
             two would lead",
            "say where to elect, the same for all of them: --url file:///DIRECTORY (or TENURE_URL); or let \
             this service see its home (ProtectHome=no)",
        ));
    }
    let dir = place(home, user, |home| is_writable(home) && !is_remote(home));
    let is_former = |former: &PathBuf| {
        *former != dir
            && fs::metadata(former).is_ok_and(|about| about.is_dir() && about.uid() == user)
    };
    let mut former = vec![dirs::elections_dir(), temporary("/tmp", user).join("tenure/elections")];
    former.retain(is_former);
    former.dedup();
    Ok(Elections { dir, former })
}

/// Whether this user has a home that only this process is kept from, as in a service with `ProtectHome=`:
/// it lies where nobody can write, on a machine where everybody else can.
fn is_hidden(home: &Path, user: u32) -> bool {
    let is_read_only = |dir: &Path| {
        statvfs(dir).is_ok_and(|about| about.f_flag.contains(StatVfsMountFlags::RDONLY))
    };
    let seen = home.ancestors().find_map(|dir| Some((dir, fs::metadata(dir).ok()?)));
    // What belongs to somebody else is no home of this user for others either.
    seen.is_some_and(|(dir, about)| {
        (dir != home || about.uid() == user) && is_read_only(dir) && !is_read_only(Path::new("/"))
    })
}

/// In the home that the account has, if that is on this machine.
fn place(home: Option<PathBuf>, user: u32, is_usable: impl Fn(&Path) -> bool) -> PathBuf {
    match home.filter(|home| home.is_absolute() && is_usable(home)) {
        Some(home) => home.join(".local/state/tenure/elections"),
        None => temporary("/var/tmp", user).join("elections"),
    }
}

fn temporary(dir: &str, user: u32) -> PathBuf {
    Path::new(dir).join(format!("tenure-{user}"))
}

/// Whether everybody may make files there.
fn is_shared(dir: &Path) -> bool {
    dir == Path::new("/var/tmp")
}

fn is_shared_below(dir: &Path) -> bool {
    dir.ancestors().any(is_shared)
}

/// Makes a directory that nobody else can write to, or refuses one that somebody else has made.
fn private(dir: &Path) -> Result<(), String> {
    match fs::DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error.to_string()),
        _ => {}
    }
    // Not what a link leads to: anybody could have made it.
    let about = fs::symlink_metadata(dir).map_err(|error| error.to_string())?;
    match about.is_dir() && about.uid() == geteuid().as_raw() && about.mode() & 0o022 == 0 {
        true => Ok(()),
        false => Err(String::from("another user has made it, or may write to it")),
    }
}

/// Whether a directory lies on another machine; one that is not there yet, where it will be made.
pub fn is_remote(dir: &Path) -> bool {
    // A number of 32 bits in a type that differs between systems, some of which extend its sign.
    let kind = dir.ancestors().find_map(|dir| statfs(dir).ok()).map(|about| about.f_type);
    kind.is_some_and(|kind| {
        let kind = i128::from(kind) & 0xffff_ffff;
        REMOTE.iter().any(|remote| i128::from(*remote) == kind)
    })
}

/// What was done must be remembered for longer than a service runs whose `/var/tmp` goes with it.
pub fn refuse_passing(url: &str) -> Outcome<()> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    match directory_of(url).filter(|dir| is_shared_below(dir) && is_private(&mounts)) {
        None => Ok(()),
        Some(dir) => Err(Failure::usage(
            "what was done would be forgotten when this service ends",
            format!("it has a {} of its own (PrivateTmp= or DynamicUser=)", dir.display()),
            "name a directory that stays: StateDirectory=NAME for the service, and --url \
             file:///var/lib/NAME",
        )),
    }
}

/// Whether systemd has made a `/var/tmp` for this service alone.
fn is_private(mounts: &str) -> bool {
    // Number, parent, device, what is mounted, and where.
    let mut mounts = mounts.lines().map(|line| line.split(' ').skip(3));
    mounts.any(|mut it| {
        it.next().is_some_and(|root| root.contains("/systemd-private-"))
            && it.next() == Some("/var/tmp")
    })
}

/// A lock on another machine's disk can be lost after an outage, and nobody is told.
pub(super) fn refuse_remote(url: &str) -> Outcome<()> {
    match directory_of(url).filter(|dir| is_remote(dir)) {
        None => Ok(()),
        Some(dir) => Err(Failure::usage(
            format!("{} lies on another machine", dir.display()),
            "a network outage can drop its locks, and two candidates would lead",
            "name a directory on a disk of this machine, or another store; leave --url out to elect among \
             the processes of this user on this machine",
        )),
    }
}

/// The directory that a `file://` URL names.
pub fn directory_of(url: &str) -> Option<PathBuf> {
    let path = url.strip_prefix("file://")?.split('?').next()?;
    Some(OsString::from_vec(percent_decode_str(path).collect()).into())
}

/// A path as a part of a URL.
fn escaped(path: &Path) -> String {
    let escape = |it: char| match it {
        '%' | '?' | '&' | '#' | '$' | ';' => format!("%{:02X}", u32::from(it)),
        _ => it.to_string(),
    };
    path.display().to_string().chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_place_follows_the_account_and_not_its_home_when_that_is_elsewhere() {
        let home = || Some(PathBuf::from("/people/x"));
        let local = place(home(), 7, |_| true);
        assert_eq!(local, Path::new("/people/x/.local/state/tenure/elections"));
        // On another machine, read-only or not there.
        for nowhere in [place(home(), 7, |_| false), place(None, 7, |_| true)] {
            assert_eq!(nowhere, Path::new("/var/tmp/tenure-7/elections"));
        }
        assert!(!is_remote(Path::new("/proc/self")) && !is_remote(Path::new("/no/such/place")));
    }

    #[test]
    fn a_temporary_directory_of_one_service_is_known() {
        let shared = "30 1 254:1 / / rw,relatime - ext4 /dev/vda1 rw\n36 30 0:31 / /var/tmp rw - tmpfs x rw\n";
        assert!(!is_private(shared));
        let own = "412 30 254:1 /var/tmp/systemd-private-7f-job.service-x/tmp /var/tmp rw - ext4 /dev/vda1 rw";
        assert!(is_private(&format!("{shared}{own}\n")));
        assert!(!is_private(&own.replace(" /var/tmp rw", " /tmp rw")));
    }

    #[test]
    fn what_somebody_else_may_write_to_is_not_used() {
        let dir = tempfile::tempdir().unwrap();
        let (own, link) = (dir.path().join("own"), dir.path().join("link"));
        assert_eq!(private(&own), Ok(()));
        assert_eq!(fs::metadata(&own).unwrap().mode() & 0o777, 0o700);
        assert_eq!(private(&own), Ok(()), "again");
        std::os::unix::fs::symlink(&own, &link).unwrap();
        assert!(private(&link).is_err());
        let open = std::os::unix::fs::PermissionsExt::from_mode(0o777);
        fs::set_permissions(&own, open).unwrap();
        assert!(private(&own).is_err());
    }

    #[test]
    fn a_url_says_where_it_was_before() {
        let (dir, former) = (PathBuf::from("/a b"), vec!["/c&d".into(), "/50%".into()]);
        let elections = Elections { dir, former };
        assert_eq!(elections.url().expose(), "file:///a b?also=/c%26d&also=/50%25");
    }

    /// Another directory was looked at, and one on a network's disk was taken for local.
    #[test]
    fn a_url_is_read_as_the_store_reads_it() {
        for dir in ["/mnt/50%", "/mnt/why?", "/mnt/a b", "/mnt/%3F"] {
            let elections = Elections { dir: dir.into(), former: vec!["/former".into()] };
            assert_eq!(directory_of(elections.url().expose()), Some(dir.into()));
        }
        assert_eq!(directory_of("tenure://10.0.0.1:7400"), None);
    }
}
