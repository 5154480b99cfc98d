//! The CPU quota of this process's cgroup, v1 or v2.
//!
//! The processes that kill the command share its quota, so a busy command delays its own kill. Beside 64
//! busy processes, a timer fired up to 0.8 s late at 0.5 CPU, and 4.3 s late at 0.1. A higher priority
//! did not bring that below a second.

use std::{cmp::Reverse, fmt, fs, path::Path, sync::OnceLock, time::Duration};

use tenure_command::output::time::whole_millis;

/// The kill margin without a quota.
pub(crate) const DEFAULT_KILL_MARGIN: Duration = Duration::from_millis(250);
/// The kill margin is this CPU time divided by the quota.
const CPU_TIME_TO_KILL: Duration = Duration::from_millis(500);
const MAX_KILL_MARGIN: Duration = Duration::from_secs(5);
/// The kernel's default, which the margins already cover.
const DEFAULT_PERIOD: Duration = Duration::from_millis(100);

/// A quota that can delay a kill: one below one CPU, or with a long period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CpuQuota {
    /// In thousandths of a CPU.
    pub(crate) millis: u32,
    /// A cgroup that has used up its quota waits for the next period.
    pub(crate) period: Duration,
}

impl CpuQuota {
    /// The strictest quota of this process's cgroup and its visible ancestors, at the first call.
    pub(crate) fn current() -> Option<Self> {
        static QUOTA: OnceLock<Option<CpuQuota>> = OnceLock::new();
        let read = |path| Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned());
        *QUOTA
            .get_or_init(|| Self::find(&read("/proc/self/cgroup")?, &read("/proc/self/mountinfo")?))
    }

    fn find(cgroups: &str, mounts: &str) -> Option<Self> {
        let has_cpu = |list: &str| list.split([',', ' ']).any(|name| name == "cpu");
        let in_mount = |line: &str| {
            let (mount, file_system) = line.split_once(" - cgroup")?;
            let is_v2 = file_system.starts_with('2');
            let mut cgroups =
                cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
            let (_, own) = cgroups.find(|(controllers, _)| {
                if is_v2 {
                    controllers.is_empty()
                } else {
                    has_cpu(controllers) && has_cpu(file_system)
                }
            })?;
            let mut fields = mount.split(' ').skip(3);
            // A container mounts only its own subtree. Mount paths escape the `\` of systemd's names.
            let (root, mount_point) =
                (fields.next()?.replace(r"\134", r"\"), Path::new(fields.next()?));
            let own = Path::new(own).strip_prefix(root).ok()?;
            Self::strictest(
                own.ancestors().filter_map(|group| Self::read(&mount_point.join(group))),
            )
        };
        Self::strictest(mounts.lines().filter_map(in_mount))
    }

    fn strictest(quotas: impl Iterator<Item = Self>) -> Option<Self> {
        quotas.max_by_key(|quota| (quota.kill_margin(), Reverse(quota.millis)))
    }

    fn read(group: &Path) -> Option<Self> {
        let read = |file| fs::read_to_string(group.join(file)).ok();
        let text = read("cpu.max")
            .or_else(|| Some(read("cpu.cfs_quota_us")? + &read("cpu.cfs_period_us")?))?;
        // Without a limit, the quota is `max` or -1.
        let mut numbers = text.split_whitespace().map(|number| number.parse::<u64>().ok());
        let (quota, period) = (numbers.next()??, numbers.next()??);
        let millis = u32::try_from(quota.checked_mul(1000)?.checked_div(period)?.max(1)).ok()?;
        let period = Duration::from_micros(period);
        (millis < 1000 || period > DEFAULT_PERIOD).then_some(Self { millis, period })
    }

    /// The time that a kill may take under this quota. A period above the default adds its excess under
    /// any limit: 2 CPUs with a period of 1 s get 250 ms + 900 ms.
    pub(crate) fn kill_margin(self) -> Duration {
        let margin = (CPU_TIME_TO_KILL * 1000 / self.millis).max(DEFAULT_KILL_MARGIN);
        whole_millis(margin + self.period.saturating_sub(DEFAULT_PERIOD)).min(MAX_KILL_MARGIN)
    }
}

impl fmt::Display for CpuQuota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} CPU", f64::from(self.millis) / 1000.0)?;
        if self.period > DEFAULT_PERIOD {
            write!(f, " with a period of {:?}", self.period)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(
        cgroups: &str,
        root: &str,
        file_system: &str,
        files: &[(&str, &str)],
    ) -> Option<CpuQuota> {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }
        let mounts =
            format!("30 24 0:26 {root} {} rw shared:4 - {file_system}", dir.path().display());
        CpuQuota::find(cgroups, &mounts)
    }

    fn quota(cgroups: &str, root: &str, file_system: &str, files: &[(&str, &str)]) -> Option<u32> {
        find(cgroups, root, file_system, files).map(|quota| quota.millis)
    }

    /// Regression: the period was discarded, although a throttled cgroup pauses for most of it.
    #[test]
    fn margin_exceeds_the_period() {
        for (own, parent, expected) in [
            ("900000 1000000", "max 100000", Some(1455)),
            ("8000000 1000000", "max 100000", Some(1150)),
            ("50000 100000", "2000000 1000000", Some(1150)),
            ("5000 10000", "max 100000", Some(1000)),
            ("100000 100000", "max 1000000", None),
        ] {
            let files = [("pod/a/cpu.max", own), ("pod/cpu.max", parent)];
            let quota = find("0::/pod/a", "/", "cgroup2 cgroup2 rw", &files);
            assert_eq!(quota.map(|quota| quota.kill_margin().as_millis()), expected, "{own}");
        }
    }

    #[test]
    fn lowest_quota_of_all_ancestors_counts() {
        let files = [
            ("pod/cpu.max", "25000 100000"),
            ("pod/a/cpu.max", "max 100000"),
            ("pod/b/cpu.max", "1000 10000"),
            ("big/cpu.max", "100000 100000"),
        ];
        for (own, expected) in
            [("pod/a", Some(250)), ("pod/b", Some(100)), ("big", None), ("", None)]
        {
            assert_eq!(quota(&format!("0::/{own}"), "/", "cgroup2 cgroup2 rw", &files), expected);
        }
    }

    #[test]
    fn finds_the_quota_of_a_v1_container() {
        let cgroups = "5:cpuset:/other\n4:cpu,cpuacct:/docker/a\\x2db\n0::/";
        for (limit, expected) in [("50000", Some(500)), ("-1", None)] {
            let files = [("cpu.cfs_quota_us", limit), ("cpu.cfs_period_us", "100000")];
            assert_eq!(
                quota(cgroups, r"/docker/a\134x2db", "cgroup cgroup rw,cpu,cpuacct", &files),
                expected
            );
        }
    }
}
