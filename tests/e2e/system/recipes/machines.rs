//! Full simulated hosts on one bridge. Each has its own network, disk, systemd and SSH server, so
//! that packages, units and crontabs behave as they do for users. `machine.sh` boots one.

use std::{
    collections::BTreeMap,
    fs,
    io::Read,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::support::{
    TIMEOUT,
    process::{PidFd, children},
    skip_test,
};

const BOOT_SCRIPT: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/e2e/system/recipes/machine.sh");

/// Host names, with the last octet of each address.
const HOSTS: [(&str, u8); 5] =
    [("host1", 1), ("host2", 2), ("host3", 3), ("desk", 8), ("prometheus", 9)];

/// All hosts run in the switch's PID namespace, and exit when the test closes its stdin.
const SWITCH_SCRIPT: &str = "set -e; mount -t tmpfs none /run; ip link add br0 type bridge; \
    ip link set br0 up; echo ready; cat >/dev/null";

#[derive(Debug)]
struct Machine {
    launcher: Child,
    /// The PID of the host's systemd, as seen from outside.
    systemd: u32,
}

#[derive(Debug)]
pub(super) struct Machines {
    switch: Child,
    running: BTreeMap<&'static str, Machine>,
    cgroup: PathBuf,
    /// Mounted at `/srv` on every host.
    dir: TempDir,
}

impl Machines {
    /// Boots all hosts. Returns `None` if systemd cannot run here.
    pub(super) fn new() -> Option<Self> {
        Self::only(&HOSTS.map(|(name, _)| name))
    }

    /// Like [`Self::new`], with only these machines.
    pub(super) fn only(names: &[&'static str]) -> Option<Self> {
        let mounts = fs::read_to_string("/proc/mounts").unwrap();
        let groups = mounts.lines().find(|line| line.split(' ').nth(2) == Some("cgroup2"));
        let cgroup = groups.and_then(|line| line.split(' ').nth(1)).map(Path::new);
        let cgroup = cgroup.map(|all| all.join(format!("tenure-machines-{}", std::process::id())));
        let has_systemd = Path::new("/lib/systemd/systemd").exists();
        let Some(cgroup) = cgroup.filter(|cgroup| has_systemd && fs::create_dir(cgroup).is_ok())
        else {
            skip_test("systemd does not run here");
            return None;
        };
        let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
        let hosts = HOSTS.map(|(name, number)| format!("10.0.0.{number} {name}\n")).concat();
        fs::write(dir.path().join("hosts"), format!("127.0.0.1 localhost\n{hosts}")).unwrap();
        let mut keygen = Command::new("ssh-keygen");
        keygen.args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(dir.path().join("key"));
        assert!(keygen.status().unwrap().success());

        let mut switch = Command::new("unshare");
        switch.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        switch.args(["sh", "-c", SWITCH_SCRIPT]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut switch = switch.spawn().unwrap();
        let mut ready = String::new();
        let _ = switch.stdout.take().unwrap().take(6).read_to_string(&mut ready);
        assert_eq!(ready, "ready\n", "cannot create the switch");
        let mut machines = Self { switch, running: BTreeMap::new(), cgroup, dir };
        for name in names {
            machines.boot(name);
        }
        Some(machines)
    }

    fn switch_command(&self) -> Command {
        let first = children(self.switch.id())[0].to_string();
        let mut command = Command::new("nsenter");
        command.args(["--target", &first, "--net", "--mount", "--pid", "--"]).stdin(Stdio::null());
        command
    }

    /// Boots a machine with a fresh disk.
    #[track_caller]
    pub(super) fn boot(&mut self, name: &'static str) {
        let (_, number) = HOSTS.into_iter().find(|(known, _)| *known == name).unwrap();
        let mut command = self.switch_command();
        command.args(["sh", BOOT_SCRIPT, name, &number.to_string()]).env("GROUP", &self.cgroup);
        command.env("DIR", self.dir.path()).env("TENURE", env!("CARGO_BIN_EXE_tenure"));
        let launcher = command.spawn().unwrap();
        let systemd = self.wait_until(&format!("systemd on {name}"), || {
            let first = *children(*children(launcher.id()).first()?).first()?;
            let program = fs::read_to_string(format!("/proc/{first}/comm")).ok()?;
            (program == "systemd\n").then_some(first)
        });
        self.running.insert(name, Machine { launcher, systemd });
        self.wait_until(&format!("ssh on {name}"), || self.sh(name, "ssh localhost true").ok());
    }

    /// Destroys a host and its disk. Its link goes down first, so the others are not notified.
    pub(super) fn destroy(&mut self, name: &str) {
        let unplugged = self.switch_command().args(["ip", "link", "set", name, "down"]).status();
        assert!(unplugged.unwrap().success());
        let mut machine = self.running.remove(name).unwrap();
        PidFd::new(machine.systemd).signal(Signal::KILL);
        machine.launcher.wait().unwrap();
    }

    /// Runs a script as root in root's home directory, with the variables exported by earlier
    /// calls.
    pub(super) fn sh(&self, name: &str, script: &str) -> Result<String, String> {
        let script = format!("cd ~root; export HOME=$PWD; touch .exports; . ./.exports\n{script}");
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.running[name].systemd.to_string(), "--all", "--"]);
        command.args(["bash", "-ec", &script]).stdin(Stdio::null()).env_clear();
        command.env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        let output = command.output().unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            Ok(stdout)
        } else {
            Err(stdout + &String::from_utf8_lossy(&output.stderr))
        }
    }

    /// Runs lines as if typed into the host's terminal. Each must succeed.
    #[track_caller]
    pub(super) fn run_lines(&self, name: &str, lines: &str) -> String {
        let output = self.sh(name, &format!("trap 'export -p >~/.exports' EXIT\n{lines}"));
        output.unwrap_or_else(|output| panic!("on {name}: {lines}\n{output}\n{}", self.log_tail()))
    }

    /// Saves a file whose first line is a comment with its path.
    #[track_caller]
    pub(super) fn save(&self, name: &str, file: &str) {
        let path = file.lines().next().unwrap().strip_prefix("# ").unwrap();
        self.run_lines(
            name,
            &format!("mkdir -p $(dirname {path})\ncat >{path} <<'END'\n{file}END"),
        );
    }

    pub(super) fn shared(&self) -> &Path {
        self.dir.path()
    }

    /// The output of all services on all hosts, in order.
    pub(super) fn log(&self) -> String {
        let bytes = fs::read(self.shared().join("log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<_> = log.lines().filter(|line| !line.starts_with("serves ")).collect();
        lines[lines.len().saturating_sub(50)..].join("\n")
    }

    #[track_caller]
    pub(super) fn wait_until<T>(&self, description: &str, poll: impl Fn() -> Option<T>) -> T {
        let Some(found) = tenure_test_support::poll(2 * TIMEOUT, Duration::from_millis(100), poll)
        else {
            panic!("no {description}\n{}", self.log_tail())
        };
        found
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        drop(self.switch.stdin.take());
        for machine in self.running.values_mut() {
            let _ = machine.launcher.wait();
        }
        let _ = self.switch.wait();
        let groups = ["-depth", "-type", "d", "-delete"];
        let _ = Command::new("find").arg(&self.cgroup).args(groups).status();
    }
}
