//! A dedicated cgroup (v2). One write kills every process in it, even those that fork faster than
//! the process table can be scanned.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use tenure_command::error::{CliResult, Exit, Failure};

/// A child of this process's cgroup. Removed on drop.
#[derive(Debug)]
pub(crate) struct Cgroup {
    dir: PathBuf,
}

impl Cgroup {
    /// Creates the cgroup, if permitted.
    pub(crate) fn create() -> CliResult<Self> {
        let parent = own_cgroup_dir().map_err(|error| unsupported(&error))?;
        let dir = parent.join(format!("tenure-{}", std::process::id()));
        fs::create_dir(&dir).map_err(|error| unsupported(&with_path(&dir, &error)))?;
        let group = Self { dir };
        // Check before relying on it: `cgroup.kill` needs Linux 5.14, and the directory must be
        // delegated to us.
        let kill_file = group.dir.join("cgroup.kill");
        let access_check = fs::OpenOptions::new().write(true).open(&kill_file);
        let access_check = access_check
            .and_then(|_| fs::OpenOptions::new().write(true).open(parent.join("cgroup.procs")));
        match access_check {
            Ok(_) => Ok(group),
            Err(error) => Err(unsupported(&with_path(&kill_file, &error))),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.dir
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // This fails while the cgroup has processes, which is better than losing track of them.
        let _ = fs::remove_dir(&self.dir);
    }
}

/// Kills every process in a cgroup.
pub(crate) fn kill(group: &Path) -> io::Result<()> {
    fs::write(group.join("cgroup.kill"), "1")
}

/// The directory of this process's cgroup.
fn own_cgroup_dir() -> io::Result<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mountinfo")?;
    let own_cgroup = fs::read_to_string("/proc/self/cgroup")?;
    let mount = mount_point(&mounts).ok_or_else(|| io::Error::other("cgroup v2 is not mounted"))?;
    let own_cgroup = own_cgroup.lines().find_map(|line| line.strip_prefix("0::"));
    let own_cgroup =
        own_cgroup.ok_or_else(|| io::Error::other("this process is not in a v2 cgroup"))?;
    Ok(mount.join(own_cgroup.trim_start_matches('/')))
}

fn mount_point(mounts: &str) -> Option<PathBuf> {
    mounts.lines().find_map(|line| {
        let (mount_fields, fs_fields) = line.split_once(" - ")?;
        let is_cgroup2 = fs_fields.split(' ').next() == Some("cgroup2");
        is_cgroup2.then(|| mount_fields.split(' ').nth(4).map(PathBuf::from))?
    })
}

fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

fn unsupported(error: &io::Error) -> Failure {
    Failure::new(
        Exit::Internal,
        "--cgroup is not supported here",
        error,
        "omit --cgroup, or have the group delegated: Delegate=yes in a systemd unit, or systemd-run \
         --user --scope -p Delegate=yes tenure run ...",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_cgroup2_mount_point() {
        let mounts = "25 30 0:23 / /sys rw - sysfs sysfs rw\n\
                      31 25 0:27 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
                      32 25 0:28 / /sys/fs/cgroup/unified rw shared:9 - cgroup2 cgroup2 rw\n";
        assert_eq!(mount_point(mounts), Some(PathBuf::from("/sys/fs/cgroup/unified")));
        assert_eq!(mount_point("25 30 0:23 / /sys rw - sysfs sysfs rw"), None);
    }
}
