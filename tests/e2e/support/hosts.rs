//! Simulated hosts, each with its own network, processes, boot ID and disk, connected by a bridge
//! that can be partitioned. They are built from namespaces, which requires root on Linux.
//!
//! Safety is checked on the actual work: each leader repeatedly appends its token and the time to a
//! shared file. A lower token after a higher one means that two leaders were active.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use tempfile::TempDir;
use tenure_testkit::assert_safe;

use super::{
    TIMEOUT,
    command::tenure,
    finally,
    process::{children, program, wait_timeout},
};

/// Namespaces that live until this is dropped or the test is killed.
#[derive(Debug)]
struct Namespaces {
    unshare_process: Child,
    /// The PID of the first process in the namespaces, as seen from outside.
    init_pid: u32,
}

impl Namespaces {
    /// Creates the namespaces, whose first process runs `script` to set them up.
    #[track_caller]
    fn new(kinds: &[&str], script: &str) -> Self {
        let mut command = Command::new("unshare");
        // The first process exits when its stdin closes, and so with the test. Until then it reaps
        // orphans, like init.
        let script = format!("set -e; {script}; echo ready; exec >/dev/null; read -r _ || :; exit");
        command.args(kinds).args(["--net", "bash", "-c", &script]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut unshare_process = command.spawn().unwrap();
        let mut ready = String::new();
        let _ = unshare_process.stdout.take().unwrap().take(6).read_to_string(&mut ready);
        assert_eq!(
            ready, "ready\n",
            "cannot create hosts: these tests need root on Linux, and unshare, nsenter, ip and nft"
        );
        let forks = kinds.contains(&"--fork");
        let init_pid = if forks { children(unshare_process.id())[0] } else { unshare_process.id() };
        Self { unshare_process, init_pid }
    }

    /// A command that runs in the given namespaces.
    fn enter(&self, kinds: &[&str]) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.init_pid.to_string()]).args(kinds).arg("--");
        command.stdin(Stdio::null());
        command
    }

    /// Stops the first process, which makes the kernel kill all others in its PID namespace.
    fn shutdown(&mut self) {
        drop(self.unshare_process.stdin.take());
        let _ = self.unshare_process.wait();
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        self.shutdown();
    }
}

const ALL_NAMESPACES: [&str; 3] = ["--net", "--mount", "--pid"];

/// A host and its running processes, by name.
#[derive(Debug)]
struct Host {
    namespaces: Namespaces,
    running: BTreeMap<String, Child>,
}

/// Forwards packets between two devices with a delay.
const DELAY_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/e2e/clients/delay.py");

/// All hosts of a test. Mutual exclusion is checked on drop.
#[derive(Debug)]
pub(crate) struct SimulatedHosts {
    hosts: Vec<Host>,
    /// The processes that add latency to links.
    delay_procs: Vec<Child>,
    switch: Namespaces,
    dir: TempDir,
}

/// One line that a leader appended to the shared file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WorkRecord {
    pub(crate) token: u64,
    /// The leader's name.
    pub(crate) id: String,
    /// The time since boot.
    uptime: Duration,
}

impl WorkRecord {
    /// The leader's host number: `w2` runs on host 2.
    pub(crate) fn host(&self) -> usize {
        self.id.trim_start_matches('w').parse().unwrap()
    }

    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split(' ');
        let token = fields.next()?;
        let id = fields.next()?;
        let uptime = fields.next()?;
        let uptime = Duration::try_from_secs_f64(uptime.parse().ok()?).ok()?;
        Some(Self { token: token.parse().ok()?, id: id.to_owned(), uptime })
    }
}

#[track_caller]
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{command:?}: {stderr}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

impl SimulatedHosts {
    /// Creates `count` hosts, numbered from 1, with node certificates for `n1`, `n2` and so on.
    #[track_caller]
    pub(crate) fn new(count: usize) -> Self {
        let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
        let path = dir.path().display().to_string();
        let certs = |args: &str| _ = tenure(&format!("certs {args} --dir {path}/certs")).ok();
        certs("init");
        let names: Vec<_> = (1..=count).map(|host| format!("n{host}")).collect();
        certs(&format!("issue {}", names.join(" ")));
        certs("issue --client ops");
        let switch = Namespaces::new(&[], "ip link add br0 type bridge; ip link set br0 up");
        let host = |number: usize| {
            fs::create_dir(dir.path().join("disk")).or_else(ignore_already_exists).unwrap();
            let boot = dir.path().join(format!("boot{number}"));
            fs::write(&boot, format!("boot-{number}-{}\n", std::process::id())).unwrap();
            // Give each host its own PID range, so that a PID in a log identifies the host.
            let script = format!(
                "ip link set lo up; mount -t tmpfs -o size=8m none {path}/disk; \
                 mount --bind {} /proc/sys/kernel/random/boot_id; \
                 echo {number}000 >/proc/sys/kernel/ns_last_pid || :",
                boot.display()
            );
            let kinds = ["--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];
            let namespaces = Namespaces::new(&kinds, &script);
            let link = format!(
                "ip link add v{number} type veth peer name eth0 netns {} && \
                 ip link set v{number} master br0 up",
                namespaces.init_pid
            );
            run(switch.enter(&["--net"]).args(["sh", "-c", &link]));
            Host { namespaces, running: BTreeMap::new() }
        };
        let hosts = (1..=count).map(host).collect();
        let hosts = Self { hosts, delay_procs: Vec::new(), switch, dir };
        for number in 1..=count {
            hosts.set_ip(number, &Self::ip(number));
        }
        hosts
    }

    pub(crate) fn ip(host: usize) -> String {
        format!("10.77.0.{host}")
    }

    /// Replaces the host's addresses with `ip`.
    #[track_caller]
    pub(crate) fn set_ip(&self, host: usize, ip: &str) {
        let script =
            format!("ip addr flush dev eth0; ip addr add {ip}/24 dev eth0; ip link set eth0 up");
        self.sh(host, &script);
    }

    /// The mount point of each host's private disk.
    pub(crate) fn disk(&self) -> PathBuf {
        self.dir.path().join("disk")
    }

    pub(crate) fn certificates(&self, name: &str) -> PathBuf {
        self.dir.path().join("certs").join(name)
    }

    /// Runs a script on a host and returns its stdout.
    #[track_caller]
    pub(crate) fn sh(&self, host: usize, script: &str) -> String {
        run(self.hosts[host - 1].namespaces.enter(&ALL_NAMESPACES).args(["sh", "-c", script]))
    }

    /// Runs `tenure` on a host, asserts success and returns its stdout.
    #[track_caller]
    pub(crate) fn tenure(&self, host: usize, args: &str) -> String {
        run(&mut self.command(host, args))
    }

    /// Like `tenure`, but ignores the exit code.
    pub(crate) fn try_tenure(&self, host: usize, args: &str) -> String {
        let output = self.command(host, args).output().unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn command(&self, host: usize, args: &str) -> Command {
        let mut command = self.hosts[host - 1].namespaces.enter(&ALL_NAMESPACES);
        command.arg(program().get_program()).args(args.split_whitespace());
        clear_tenure_env(&mut command)
            .env("XDG_STATE_HOME", self.dir.path().join(format!("state{host}")));
        command
    }

    /// Starts `tenure` on a host under `name`. `last_arg` is an extra argument that may contain
    /// spaces.
    pub(crate) fn start(&mut self, host: usize, name: &str, args: &str, last_arg: Option<&str>) {
        self.start_program(host, name, program().get_program().as_ref(), args, last_arg);
    }

    /// Like `start`, with another program.
    pub(crate) fn start_program(
        &mut self,
        host: usize,
        name: &str,
        program: &Path,
        args: &str,
        last_arg: Option<&str>,
    ) {
        let log = File::options().create(true).append(true).open(self.log_path(name)).unwrap();
        let pid_file = self.pid_file(name);
        let mut command = self.hosts[host - 1].namespaces.enter(&ALL_NAMESPACES);
        let script = format!("echo $$ >{}; exec \"$@\"", pid_file.display());
        command.args(["sh", "-c", &script, "x"]).arg(program);
        command.args(args.split_whitespace()).args(last_arg);
        clear_tenure_env(&mut command)
            .env("XDG_STATE_HOME", self.dir.path().join(format!("state{host}")));
        let child = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        self.hosts[host - 1].running.insert(name.to_owned(), child);
    }

    /// The file that holds the process's PID within its host's namespace.
    fn pid_file(&self, name: &str) -> PathBuf {
        self.dir.path().join(format!("{name}.pid"))
    }

    fn log_path(&self, name: &str) -> PathBuf {
        self.dir.path().join(format!("{name}.log"))
    }

    /// The output of the named process so far.
    pub(crate) fn read_log(&self, name: &str) -> String {
        fs::read_to_string(self.log_path(name)).unwrap_or_default()
    }

    /// Waits until the output of the named process contains `text`.
    #[track_caller]
    pub(crate) fn wait_for_log(&self, name: &str, text: &str) {
        self.wait_until(&format!("{text:?} of {name}"), || {
            self.read_log(name).contains(text).then_some(())
        });
    }

    /// Sends a signal to the named process and waits for it to exit.
    #[track_caller]
    pub(crate) fn kill(&mut self, host: usize, name: &str, signal: &str) {
        self.sh(host, &format!("kill -{signal} $(cat {})", self.pid_file(name).display()));
        let mut child = self.hosts[host - 1].running.remove(name).unwrap();
        child.wait().unwrap();
    }

    /// Waits for the named process to exit on its own.
    pub(crate) fn wait_for_exit(&mut self, host: usize, name: &str) {
        let mut child = self.hosts[host - 1].running.remove(name).unwrap();
        assert!(
            wait_timeout(&mut child, TIMEOUT).is_some(),
            "{name} did not exit: {}",
            self.read_log(name)
        );
    }

    // Fault injection

    /// Sets a host's link "down" or "up".
    #[track_caller]
    pub(crate) fn set_link(&self, host: usize, state: &str) {
        run(self.switch.enter(&["--net"]).args(["ip", "link", "set", &format!("v{host}"), state]));
    }

    /// Sets the bridge "down", which isolates every host, or "up".
    #[track_caller]
    #[allow(dead_code)] // used by `benches/hosts.rs`
    pub(crate) fn set_bridge(&self, state: &str) {
        run(self.switch.enter(&["--net"]).args(["ip", "link", "set", "br0", state]));
    }

    /// Drops the packets that `host` receives from these hosts. The other direction still works.
    #[track_caller]
    pub(crate) fn drop_from(&self, host: usize, sources: &[usize]) {
        let sources: Vec<_> = sources.iter().map(|host| Self::ip(*host)).collect();
        self.add_input_rules(host, &format!("ip saddr {{ {} }} drop", sources.join(", ")));
    }

    /// Blocks all traffic except between these pairs.
    #[track_caller]
    pub(crate) fn partition(&self, pairs: &[(usize, usize)]) {
        for host in 1..=self.hosts.len() {
            let connected =
                |other: &usize| pairs.contains(&(host, *other)) || pairs.contains(&(*other, host));
            let others = (1..=self.hosts.len()).filter(|other| *other != host && !connected(other));
            let others: Vec<_> = others.collect();
            if !others.is_empty() {
                self.drop_from(host, &others);
            }
        }
    }

    /// Drops `percent` percent of the host's incoming packets.
    #[track_caller]
    pub(crate) fn lose_packets(&self, host: usize, percent: u32) {
        self.add_input_rules(host, &format!("numgen random mod 100 < {percent} drop"));
    }

    /// Delays packets between the host and the bridge, in both directions.
    #[track_caller]
    #[allow(dead_code)] // used by `benches/hosts.rs`
    pub(crate) fn add_latency(&mut self, host: usize, delay: Duration) {
        let link = format!(
            "ip link add d{host} type veth peer name e{host} && ip link set d{host} up && \
             ip link set e{host} master br0 up && ip link set v{host} nomaster"
        );
        run(self.switch.enter(&["--net"]).args(["sh", "-c", &link]));
        let mut command = self.switch.enter(&["--net"]);
        command.args(["python3", DELAY_SCRIPT]).args([format!("v{host}"), format!("d{host}")]);
        command.arg(delay.as_millis().to_string()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut delay_proc = command.spawn().unwrap();
        let mut ready = String::new();
        let _ = delay_proc.stdout.take().unwrap().take(6).read_to_string(&mut ready);
        assert_eq!(ready, "ready\n", "cannot add latency: this needs python3");
        self.delay_procs.push(delay_proc);
    }

    /// Runs `loops` busy loops per CPU until the test ends.
    #[track_caller]
    #[allow(dead_code)] // used by `benches/hosts.rs`
    pub(crate) fn keep_busy(&self, loops: usize) {
        let processors = std::thread::available_parallelism().map_or(1, |count| count.get());
        let busy_loop = "(while :; do :; done) >/dev/null 2>&1 &";
        self.sh(1, &format!("for n in $(seq {}); do {busy_loop} done", loops * processors));
    }

    /// Silently drops the packets of all established connections, like a firewall that lost its
    /// state.
    #[track_caller]
    pub(crate) fn blackhole_connections(&self, host: usize) {
        let connections = self.sh(host, "ss -Htn state established | awk '{print $3, $4}'");
        let ports = connections.lines().filter_map(|line| {
            let (local, remote) = line.split_once(' ')?;
            Some((local.rsplit_once(':')?.1.to_owned(), remote.rsplit_once(':')?.1.to_owned()))
        });
        let rules: Vec<_> = ports
            .map(|(local, remote)| format!("tcp dport {local} tcp sport {remote} drop"))
            .collect();
        assert!(!rules.is_empty(), "no established connections");
        self.add_input_rules(host, &rules.join("; "));
    }

    fn add_input_rules(&self, host: usize, rules: &str) {
        let chain = "type filter hook input priority 0;";
        self.sh(host, &format!("nft 'table inet cut {{ chain in {{ {chain} {rules}; }}; }}'"));
    }

    /// Removes all packet filters.
    #[track_caller]
    pub(crate) fn heal(&self) {
        for host in 1..=self.hosts.len() {
            self.sh(host, "nft 'add table inet cut; delete table inet cut'");
        }
    }

    /// Sends a signal (STOP or CONT) to every process started on the host.
    #[track_caller]
    pub(crate) fn signal_all(&self, host: usize, signal: &str) {
        self.signal_matching(host, "", signal);
    }

    /// Like `signal_all`, for the processes whose names begin with `prefix`.
    #[track_caller]
    #[allow(dead_code)] // used by `benches/hosts.rs`
    pub(crate) fn signal_matching(&self, host: usize, prefix: &str, signal: &str) {
        let started = self.hosts[host - 1].running.keys().filter(|name| name.starts_with(prefix));
        let started: Vec<_> =
            started.map(|name| self.pid_file(name).display().to_string()).collect();
        // Signal parents before their children: a stopped process cannot fork.
        let script = format!(
            "each() {{ kill -{signal} $1 || return 0; for it in $(cat /proc/$1/task/*/children); do \
             each $it; done; }}; for it in $(cat {}); do each $it; done",
            started.join(" ")
        );
        self.sh(host, &script);
        if signal == "CONT" {
            // `nsenter` stops when its child does, and cannot be signalled from inside the
            // namespace.
            let nsenter_pids =
                self.hosts[host - 1].running.values().map(|child| child.id().to_string());
            run(Command::new("kill").arg("-CONT").args(nsenter_pids));
        }
    }

    // Work records

    /// The script that a leader runs.
    pub(crate) fn work_script(&self) -> String {
        let path = self.dir.path().join("acts");
        format!(
            "while read -r now _ </proc/uptime; do echo \"$TENURE_TOKEN $TENURE_ID $now\" >>{}; sleep 0.05; \
             done",
            path.display()
        )
    }

    pub(crate) fn work_records(&self) -> Vec<WorkRecord> {
        let text = fs::read_to_string(self.dir.path().join("acts")).unwrap_or_default();
        text.lines().filter_map(WorkRecord::parse).collect()
    }

    /// The time since boot, the clock that work records use.
    pub(crate) fn uptime() -> Duration {
        let now = fs::read_to_string("/proc/uptime").unwrap();
        Duration::from_secs_f64(now.split(' ').next().unwrap().parse().unwrap())
    }

    /// The longest gap between two work records, starting at `from`.
    pub(crate) fn longest_gap(&self, from: &WorkRecord) -> Duration {
        let work_records = self.work_records();
        let work_records: Vec<_> =
            work_records.iter().skip_while(|record| *record != from).collect();
        work_records
            .windows(2)
            .map(|pair| pair[1].uptime.saturating_sub(pair[0].uptime))
            .max()
            .unwrap_or_default()
    }

    /// Waits for a work record with a token above `token`.
    #[track_caller]
    pub(crate) fn wait_for_leader(&self, token: u64) -> WorkRecord {
        self.wait_until(&format!("leader after token {token}"), || {
            self.work_records().pop().filter(|last| last.token > token)
        })
    }

    /// Waits for `count` more work records, from any leader. Returns the last one.
    #[track_caller]
    pub(crate) fn wait_for_work(&self, count: usize) -> WorkRecord {
        let before = self.work_records().len();
        self.wait_until("further work records", || {
            let mut work_records = self.work_records();
            (work_records.len() >= before + count).then(|| work_records.pop()).flatten()
        })
    }

    /// Waits until no work has been recorded for `duration`.
    #[track_caller]
    pub(crate) fn wait_for_idle(&self, duration: Duration) {
        self.wait_until("end of all work", || {
            (Self::uptime() >= self.work_records().pop()?.uptime + duration).then_some(())
        });
    }

    #[track_caller]
    pub(crate) fn wait_until<T>(&self, description: &str, poll: impl Fn() -> Option<T>) -> T {
        let Some(found) = super::poll(poll) else {
            panic!("no {description} within {TIMEOUT:?}\n{}", self.log_tails())
        };
        found
    }

    fn log_tails(&self) -> String {
        let names = self.hosts.iter().flat_map(|host| host.running.keys());
        let log_tail = |name: &String| {
            let log = self.read_log(name);
            let lines: Vec<_> = log.lines().rev().take(12).collect();
            format!("== {name}\n{}\n", lines.into_iter().rev().collect::<Vec<_>>().join("\n"))
        };
        names.map(log_tail).collect()
    }
}

fn ignore_already_exists(error: std::io::Error) -> std::io::Result<()> {
    if error.kind() == std::io::ErrorKind::AlreadyExists { Ok(()) } else { Err(error) }
}

/// Isolates the command from the test's environment.
fn clear_tenure_env(command: &mut Command) -> &mut Command {
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("TENURE_") {
            command.env_remove(name);
        }
    }
    command.env("HOME", Path::new("/nonexistent")).env("TENURE_CLIENT_ENV", "/dev/null")
}

impl Drop for SimulatedHosts {
    fn drop(&mut self) {
        let work_records = self.work_records();
        for delay_proc in &mut self.delay_procs {
            drop(delay_proc.stdin.take());
            let _ = delay_proc.wait();
        }
        for host in &mut self.hosts {
            host.namespaces.shutdown();
            for child in host.running.values_mut() {
                let _ = child.kill();
                let _ = child.wait();
            }
        }
        let inversion = work_records.windows(2).find(|pair| pair[0].token > pair[1].token);
        drop(finally(|| {
            assert_safe!(inversion.is_none(), "two leaders, or a decreasing token: {inversion:?}");
            assert!(!work_records.is_empty(), "no leader recorded any work");
        }));
    }
}
