//! Whole machines on one switch: each has its own network, disk, systemd and server for ssh, so
//! that packages, units and crontabs work as they do for users. `machine.sh` boots one.

use std::{
    collections::BTreeMap,
    fs,
    io::Read,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::support::{
    PATIENCE, cannot,
    gate::Permit,
    process::{Other, children},
};

const BOOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/recipes/machine.sh");

/// Names, and the last number of each address.
const PLACES: [(&str, u8); 5] =
    [("host1", 1), ("host2", 2), ("host3", 3), ("desk", 8), ("prometheus", 9)];

/// All machines descend from the switch, and end when the test closes its input.
const SWITCH: &str = "set -e; mount -t tmpfs none /run; ip link add br0 type bridge; \
    ip link set br0 up; echo ready; cat >/dev/null";

#[derive(Debug)]
struct Machine {
    starter: Child,
    /// The machine's systemd, as this computer counts processes.
    systemd: u32,
}

#[derive(Debug)]
pub(super) struct Machines {
    switch: Child,
    running: BTreeMap<&'static str, Machine>,
    group: PathBuf,
    /// Every machine has this directory as `/srv`.
    dir: TempDir,
    _permit: Permit,
}

impl Machines {
    /// Boots all of them. Gives nothing where this computer cannot run systemd.
    pub(super) fn new() -> Option<Self> {
        Self::only(&PLACES.map(|(name, _)| name))
    }

    /// Like [`Self::new`], with only these machines.
    pub(super) fn only(names: &[&'static str]) -> Option<Self> {
        let mounts = fs::read_to_string("/proc/mounts").unwrap();
        let groups = mounts.lines().find(|line| line.split(' ').nth(2) == Some("cgroup2"));
        let group = groups.and_then(|line| line.split(' ').nth(1)).map(Path::new);
        let group = group.map(|all| all.join(format!("tenure-machines-{}", std::process::id())));
        let has_systemd = Path::new("/lib/systemd/systemd").exists();
        let Some(group) = group.filter(|group| has_systemd && fs::create_dir(group).is_ok()) else {
            cannot("systemd does not run here");
            return None;
        };
        let permit = Permit::take();
        let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
        let hosts = PLACES.map(|(name, number)| format!("10.0.0.{number} {name}\n")).concat();
        fs::write(dir.path().join("hosts"), format!("127.0.0.1 localhost\n{hosts}")).unwrap();
        let mut keys = Command::new("ssh-keygen");
        keys.args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(dir.path().join("key"));
        assert!(keys.status().unwrap().success());

        let mut switch = Command::new("unshare");
        switch.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        switch.args(["sh", "-c", SWITCH]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut switch = switch.spawn().unwrap();
        let mut word = String::new();
        let _ = switch.stdout.take().unwrap().take(6).read_to_string(&mut word);
        assert_eq!(word, "ready\n", "no switch can be made");
        let mut machines = Self { switch, running: BTreeMap::new(), group, dir, _permit: permit };
        for name in names {
            machines.boot(name);
        }
        Some(machines)
    }

    fn at_the_switch(&self) -> Command {
        let first = children(self.switch.id())[0].to_string();
        let mut command = Command::new("nsenter");
        command.args(["--target", &first, "--net", "--mount", "--pid", "--"]).stdin(Stdio::null());
        command
    }

    /// Boots a machine with a fresh disk.
    #[track_caller]
    pub(super) fn boot(&mut self, name: &'static str) {
        let (_, number) = PLACES.into_iter().find(|(known, _)| *known == name).unwrap();
        let mut command = self.at_the_switch();
        command.args(["sh", BOOT, name, &number.to_string()]).env("GROUP", &self.group);
        command.env("DIR", self.dir.path()).env("TENURE", env!("CARGO_BIN_EXE_tenure"));
        let starter = command.spawn().unwrap();
        let systemd = self.until(&format!("systemd on {name}"), || {
            let first = *children(*children(starter.id()).first()?).first()?;
            let program = fs::read_to_string(format!("/proc/{first}/comm")).ok()?;
            (program == "systemd\n").then_some(first)
        });
        self.running.insert(name, Machine { starter, systemd });
        self.until(&format!("ssh on {name}"), || self.sh(name, "ssh localhost true").ok());
    }

    /// The machine vanishes with its disk, and the others hear no word of that.
    pub(super) fn lose(&mut self, name: &str) {
        let unplugged = self.at_the_switch().args(["ip", "link", "set", name, "down"]).status();
        assert!(unplugged.unwrap().success());
        let mut machine = self.running.remove(name).unwrap();
        Other::new(machine.systemd).signal(Signal::KILL);
        machine.starter.wait().unwrap();
    }

    /// Runs a script as root, in root's home, with what was exported there before.
    pub(super) fn sh(&self, name: &str, script: &str) -> Result<String, String> {
        let script = format!("cd ~root; export HOME=$PWD; touch .exports; . ./.exports\n{script}");
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.running[name].systemd.to_string(), "--all", "--"]);
        command.args(["bash", "-ec", &script]).stdin(Stdio::null()).env_clear();
        command.env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        let output = command.output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        match output.status.success() {
            true => Ok(said),
            false => Err(said + &String::from_utf8_lossy(&output.stderr)),
        }
    }

    /// Types lines into the machine's one terminal. Each must succeed.
    #[track_caller]
    pub(super) fn typed(&self, name: &str, lines: &str) -> String {
        let said = self.sh(name, &format!("trap 'export -p >~/.exports' EXIT\n{lines}"));
        said.unwrap_or_else(|said| panic!("on {name}: {lines}\n{said}\n{}", self.end_of_log()))
    }

    /// Saves a file whose first line is a comment with its path.
    #[track_caller]
    pub(super) fn save(&self, name: &str, file: &str) {
        let path = file.lines().next().unwrap().strip_prefix("# ").unwrap();
        self.typed(name, &format!("mkdir -p $(dirname {path})\ncat >{path} <<'END'\n{file}END"));
    }

    pub(super) fn shared(&self) -> &Path {
        self.dir.path()
    }

    /// What all services of all machines have printed, in the order in which they did.
    pub(super) fn log(&self) -> String {
        let bytes = fs::read(self.shared().join("log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    fn end_of_log(&self) -> String {
        let log = self.log();
        let lines: Vec<_> = log.lines().filter(|line| !line.starts_with("serves ")).collect();
        lines[lines.len().saturating_sub(50)..].join("\n")
    }

    #[track_caller]
    pub(super) fn until<T>(&self, what: &str, look: impl Fn() -> Option<T>) -> T {
        let deadline = Instant::now() + 2 * PATIENCE;
        loop {
            if let Some(found) = look() {
                return found;
            }
            assert!(Instant::now() < deadline, "no {what}\n{}", self.end_of_log());
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        drop(self.switch.stdin.take());
        for machine in self.running.values_mut() {
            let _ = machine.starter.wait();
        }
        let _ = self.switch.wait();
        let groups = ["-depth", "-type", "d", "-delete"];
        let _ = Command::new("find").arg(&self.group).args(groups).status();
    }
}
