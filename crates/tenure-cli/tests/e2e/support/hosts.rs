//! Hosts of their own on one machine: each has its network, its processes, its boot and its disk,
//! and a switch between them can be cut. They are made of namespaces, for which this must be root
//! on Linux.
//!
//! What is judged is what acts: each leader writes its token into one file, again and again, with
//! the time. A line with a lower token behind one with a higher one is two leaders at work.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use tempfile::TempDir;
use tenure_testkit::{assert_safe, safety::VIOLATION};

use super::{
    PATIENCE,
    command::tenure,
    gate::Permit,
    process::{children, program, wait},
};

/// Namespaces that live until this is dropped, or until the test is killed.
#[derive(Debug)]
struct Namespaces {
    keeper: Child,
    /// The first process in the namespaces, as this machine counts.
    first: u32,
}

impl Namespaces {
    /// The first process prepares the namespaces with this script.
    #[track_caller]
    fn new(kinds: &[&str], script: &str) -> Self {
        let mut command = Command::new("unshare");
        // The first process ends with its input, and so with the test. Until then it buries
        // orphans, as that of a machine does.
        let script = format!("set -e; {script}; echo ready; exec >/dev/null; read -r _ || :; exit");
        command.args(kinds).args(["--net", "bash", "-c", &script]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut keeper = command.spawn().unwrap();
        let mut word = String::new();
        let _ = keeper.stdout.take().unwrap().take(6).read_to_string(&mut word);
        assert_eq!(
            word, "ready\n",
            "no hosts can be made: these tests need root on Linux, and unshare, nsenter, ip and nft"
        );
        let forks = kinds.contains(&"--fork");
        let first = match forks {
            true => children(keeper.id())[0],
            false => keeper.id(),
        };
        Self { keeper, first }
    }

    /// Something is to run in these namespaces of it.
    fn enter(&self, kinds: &[&str]) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.first.to_string()]).args(kinds).arg("--");
        command.stdin(Stdio::null());
        command
    }

    /// With its first process, the kernel ends all others there.
    fn end(&mut self) {
        drop(self.keeper.stdin.take());
        let _ = self.keeper.wait();
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        self.end();
    }
}

const ALL: [&str; 3] = ["--net", "--mount", "--pid"];

/// A host, and what was started there, by name.
#[derive(Debug)]
struct Host {
    spaces: Namespaces,
    running: BTreeMap<String, Child>,
}

/// Passes on what two devices receive, later.
const DELAY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/clients/delay.py");

/// All hosts of a test. Drop this to judge what has acted.
#[derive(Debug)]
pub(crate) struct Hosts {
    hosts: Vec<Host>,
    /// The long cables among theirs.
    cables: Vec<Child>,
    switch: Namespaces,
    dir: TempDir,
    _permit: Permit,
}

/// One word of a leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Act {
    pub(crate) token: u64,
    /// The leader's name.
    pub(crate) id: String,
    /// When, since the machine was started.
    at: Duration,
}

impl Act {
    /// `w2` works on the second host.
    pub(crate) fn host(&self) -> usize {
        self.id.trim_start_matches('w').parse().unwrap()
    }

    fn read(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let (token, id, at) = (words.next()?, words.next()?, words.next()?);
        let at = Duration::try_from_secs_f64(at.parse().ok()?).ok()?;
        Some(Self { token: token.parse().ok()?, id: id.to_owned(), at })
    }
}

#[track_caller]
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{command:?}: {said}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

impl Hosts {
    /// So many, numbered from 1, each with certificates for a node of the name `n1`, `n2`, ...
    #[track_caller]
    pub(crate) fn new(count: usize) -> Self {
        let permit = Permit::take();
        let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
        let path = dir.path().display().to_string();
        let certs = |words: &str| _ = tenure(&format!("certs {words} --dir {path}/certs")).ok();
        certs("init");
        let names: Vec<_> = (1..=count).map(|host| format!("n{host}")).collect();
        certs(&format!("issue {}", names.join(" ")));
        certs("issue --client ops");
        let switch = Namespaces::new(&[], "ip link add br0 type bridge; ip link set br0 up");
        let host = |number: usize| {
            fs::create_dir(dir.path().join("disk")).or_else(exists).unwrap();
            let boot = dir.path().join(format!("boot{number}"));
            fs::write(&boot, format!("boot-{number}-{}\n", std::process::id())).unwrap();
            // By the number of a process, readers of the logs know its host.
            let script = format!(
                "ip link set lo up; mount -t tmpfs -o size=8m none {path}/disk; \
                 mount --bind {} /proc/sys/kernel/random/boot_id; \
                 echo {number}000 >/proc/sys/kernel/ns_last_pid || :",
                boot.display()
            );
            let kinds = ["--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];
            let spaces = Namespaces::new(&kinds, &script);
            let link = format!(
                "ip link add v{number} type veth peer name eth0 netns {} && \
                 ip link set v{number} master br0 up",
                spaces.first
            );
            run(switch.enter(&["--net"]).args(["sh", "-c", &link]));
            Host { spaces, running: BTreeMap::new() }
        };
        let hosts = (1..=count).map(host).collect();
        let hosts = Self { hosts, cables: Vec::new(), switch, dir, _permit: permit };
        for number in 1..=count {
            hosts.place_at(number, &Self::ip(number));
        }
        hosts
    }

    pub(crate) fn ip(host: usize) -> String {
        format!("10.77.0.{host}")
    }

    /// From now on this is its only address.
    #[track_caller]
    pub(crate) fn place_at(&self, host: usize, ip: &str) {
        let words =
            format!("ip addr flush dev eth0; ip addr add {ip}/24 dev eth0; ip link set eth0 up");
        self.sh(host, &words);
    }

    /// Where each host has a disk of its own.
    pub(crate) fn disk(&self) -> PathBuf {
        self.dir.path().join("disk")
    }

    pub(crate) fn certificates(&self, name: &str) -> PathBuf {
        self.dir.path().join("certs").join(name)
    }

    /// Runs something there, and waits for it.
    #[track_caller]
    pub(crate) fn sh(&self, host: usize, script: &str) -> String {
        run(self.hosts[host - 1].spaces.enter(&ALL).args(["sh", "-c", script]))
    }

    /// `tenure` with these words there; gives its output.
    #[track_caller]
    pub(crate) fn tenure(&self, host: usize, words: &str) -> String {
        run(&mut self.call(host, words))
    }

    /// Like `tenure`, but gives the output whatever the exit code is.
    pub(crate) fn asks(&self, host: usize, words: &str) -> String {
        let output = self.call(host, words).output().unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn call(&self, host: usize, words: &str) -> Command {
        let mut command = self.hosts[host - 1].spaces.enter(&ALL);
        command.arg(program().get_program()).args(words.split_whitespace());
        forget_settings(&mut command)
            .env("XDG_STATE_HOME", self.dir.path().join(format!("state{host}")));
        command
    }

    /// Starts `tenure` there under a name; `last` is one more argument, which may hold spaces.
    pub(crate) fn start(&mut self, host: usize, name: &str, words: &str, last: Option<&str>) {
        self.start_other(host, name, program().get_program().as_ref(), words, last);
    }

    /// Like `start`, with another program.
    pub(crate) fn start_other(
        &mut self,
        host: usize,
        name: &str,
        program: &Path,
        words: &str,
        last: Option<&str>,
    ) {
        let log = File::options().create(true).append(true).open(self.log(name)).unwrap();
        let number = self.number(name);
        let mut command = self.hosts[host - 1].spaces.enter(&ALL);
        let script = format!("echo $$ >{}; exec \"$@\"", number.display());
        command.args(["sh", "-c", &script, "x"]).arg(program);
        command.args(words.split_whitespace()).args(last);
        forget_settings(&mut command)
            .env("XDG_STATE_HOME", self.dir.path().join(format!("state{host}")));
        let child = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        self.hosts[host - 1].running.insert(name.to_owned(), child);
    }

    /// A file with the number of that process, as its host counts.
    fn number(&self, name: &str) -> PathBuf {
        self.dir.path().join(format!("{name}.pid"))
    }

    fn log(&self, name: &str) -> PathBuf {
        self.dir.path().join(format!("{name}.log"))
    }

    /// What the process of this name has said so far.
    pub(crate) fn said(&self, name: &str) -> String {
        fs::read_to_string(self.log(name)).unwrap_or_default()
    }

    /// Waits until the process of this name has said these words.
    #[track_caller]
    pub(crate) fn says(&self, name: &str, words: &str) {
        self.until(&format!("{words:?} of {name}"), || {
            self.said(name).contains(words).then_some(())
        });
    }

    /// Ends what was started under this name, with a signal.
    #[track_caller]
    pub(crate) fn end(&mut self, host: usize, name: &str, signal: &str) {
        self.sh(host, &format!("kill -{signal} $(cat {})", self.number(name).display()));
        let mut child = self.hosts[host - 1].running.remove(name).unwrap();
        child.wait().unwrap();
    }

    /// Waits for the end of what was started under this name, which ends by itself.
    pub(crate) fn ends(&mut self, host: usize, name: &str) {
        let mut child = self.hosts[host - 1].running.remove(name).unwrap();
        assert!(wait(&mut child, PATIENCE).is_some(), "{name} goes on: {}", self.said(name));
    }

    // What goes wrong

    /// Pulls the plug of a host, or puts it back.
    #[track_caller]
    pub(crate) fn plug(&self, host: usize, state: &str) {
        run(self.switch.enter(&["--net"]).args(["ip", "link", "set", &format!("v{host}"), state]));
    }

    /// Nothing arrives at any host any more ("down"), or all does again ("up").
    #[track_caller]
    pub(crate) fn network(&self, state: &str) {
        run(self.switch.enter(&["--net"]).args(["ip", "link", "set", "br0", state]));
    }

    /// The host does not hear these others any more; they may hear it.
    #[track_caller]
    pub(crate) fn deafen(&self, host: usize, to: &[usize]) {
        let to: Vec<_> = to.iter().map(|host| Self::ip(*host)).collect();
        self.filter(host, &format!("ip saddr {{ {} }} drop", to.join(", ")));
    }

    /// Only these pairs still hear each other.
    #[track_caller]
    pub(crate) fn leave_only(&self, pairs: &[(usize, usize)]) {
        for host in 1..=self.hosts.len() {
            let hears =
                |other: &usize| pairs.contains(&(host, *other)) || pairs.contains(&(*other, host));
            let others = (1..=self.hosts.len()).filter(|other| *other != host && !hears(other));
            let others: Vec<_> = others.collect();
            if !others.is_empty() {
                self.deafen(host, &others);
            }
        }
    }

    /// So many of a hundred packets do not arrive there.
    #[track_caller]
    pub(crate) fn lose_packets(&self, host: usize, percent: u32) {
        self.filter(host, &format!("numgen random mod 100 < {percent} drop"));
    }

    /// From now on everything takes so much longer on its way from there to the switch, and back.
    #[track_caller]
    pub(crate) fn lengthen_cable(&mut self, host: usize, by: Duration) {
        let link = format!(
            "ip link add d{host} type veth peer name e{host} && ip link set d{host} up && \
             ip link set e{host} master br0 up && ip link set v{host} nomaster"
        );
        run(self.switch.enter(&["--net"]).args(["sh", "-c", &link]));
        let mut command = self.switch.enter(&["--net"]);
        command.args(["python3", DELAY]).args([format!("v{host}"), format!("d{host}")]);
        command.arg(by.as_millis().to_string()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut cable = command.spawn().unwrap();
        let mut word = String::new();
        let _ = cable.stdout.take().unwrap().take(6).read_to_string(&mut word);
        assert_eq!(word, "ready\n", "no long cable can be made: this needs python3");
        self.cables.push(cable);
    }

    /// So many loops for each processor of this machine run until the end of the test.
    #[track_caller]
    pub(crate) fn keep_busy(&self, loops: usize) {
        let processors = std::thread::available_parallelism().map_or(1, |count| count.get());
        let each = "(while :; do :; done) >/dev/null 2>&1 &";
        self.sh(1, &format!("for n in $(seq {}); do {each} done", loops * processors));
    }

    /// A firewall there forgets all connections that there are: not even a refusal comes back.
    #[track_caller]
    pub(crate) fn forget_connections(&self, host: usize) {
        let open = self.sh(host, "ss -Htn state established | awk '{print $3, $4}'");
        let ports = open.lines().filter_map(|line| {
            let (ours, theirs) = line.split_once(' ')?;
            Some((ours.rsplit_once(':')?.1.to_owned(), theirs.rsplit_once(':')?.1.to_owned()))
        });
        let rules: Vec<_> = ports
            .map(|(ours, theirs)| format!("tcp dport {ours} tcp sport {theirs} drop"))
            .collect();
        assert!(!rules.is_empty(), "nobody is connected");
        self.filter(host, &rules.join("; "));
    }

    fn filter(&self, host: usize, rules: &str) {
        let chain = "type filter hook input priority 0;";
        self.sh(host, &format!("nft 'table inet cut {{ chain in {{ {chain} {rules}; }}; }}'"));
    }

    /// Everything that was filtered arrives again.
    #[track_caller]
    pub(crate) fn heal(&self) {
        for host in 1..=self.hosts.len() {
            self.sh(host, "nft 'add table inet cut; delete table inet cut'");
        }
    }

    /// All that was started there stands still (STOP) or goes on (CONT).
    #[track_caller]
    pub(crate) fn signal_all(&self, host: usize, signal: &str) {
        self.signal_those(host, "", signal);
    }

    /// Like `signal_all`, for the processes whose names begin with `begins`.
    #[track_caller]
    pub(crate) fn signal_those(&self, host: usize, begins: &str, signal: &str) {
        let started = self.hosts[host - 1].running.keys().filter(|name| name.starts_with(begins));
        let started: Vec<_> = started.map(|name| self.number(name).display().to_string()).collect();
        // A process that stands still starts no other: each before its children.
        let script = format!(
            "each() {{ kill -{signal} $1 || return 0; for it in $(cat /proc/$1/task/*/children); do \
             each $it; done; }}; for it in $(cat {}); do each $it; done",
            started.join(" ")
        );
        self.sh(host, &script);
        if signal == "CONT" {
            // `nsenter` stands still with what it has started, and nobody there can wake it.
            let waiting = self.hosts[host - 1].running.values().map(|child| child.id().to_string());
            run(Command::new("kill").arg("-CONT").args(waiting));
        }
    }

    // Who acts

    /// The work of a leader.
    pub(crate) fn work(&self) -> String {
        let acts = self.dir.path().join("acts");
        format!(
            "while read -r now _ </proc/uptime; do echo \"$TENURE_TOKEN $TENURE_ID $now\" >>{}; sleep 0.05; \
             done",
            acts.display()
        )
    }

    pub(crate) fn acts(&self) -> Vec<Act> {
        let text = fs::read_to_string(self.dir.path().join("acts")).unwrap_or_default();
        text.lines().filter_map(Act::read).collect()
    }

    /// Since the machine was started, as acts are counted.
    pub(crate) fn uptime() -> Duration {
        let now = fs::read_to_string("/proc/uptime").unwrap();
        Duration::from_secs_f64(now.split(' ').next().unwrap().parse().unwrap())
    }

    /// The longest time without anybody at work, from that act on.
    pub(crate) fn longest_gap(&self, from: &Act) -> Duration {
        let acts = self.acts();
        let acts: Vec<_> = acts.iter().skip_while(|act| *act != from).collect();
        acts.windows(2).map(|pair| pair[1].at.saturating_sub(pair[0].at)).max().unwrap_or_default()
    }

    /// Waits until somebody acts with a higher token than this.
    #[track_caller]
    pub(crate) fn leads_after(&self, token: u64) -> Act {
        self.until(&format!("leader after token {token}"), || {
            self.acts().pop().filter(|last| last.token > token)
        })
    }

    /// Waits until the present leader, or the next one, has acted so many times more.
    #[track_caller]
    pub(crate) fn goes_on(&self, times: usize) -> Act {
        let before = self.acts().len();
        self.until("more work of the leader", || {
            let mut acts = self.acts();
            (acts.len() >= before + times).then(|| acts.pop()).flatten()
        })
    }

    /// Waits until nobody has worked for so long.
    #[track_caller]
    pub(crate) fn rests_for(&self, length: Duration) {
        self.until("end of all work", || {
            (Self::uptime() >= self.acts().pop()?.at + length).then_some(())
        });
    }

    #[track_caller]
    pub(crate) fn until<T>(&self, what: &str, look: impl Fn() -> Option<T>) -> T {
        let begun = Instant::now();
        loop {
            if let Some(found) = look() {
                return found;
            }
            assert!(
                begun.elapsed() < PATIENCE,
                "no {what} within {PATIENCE:?}\n{}",
                self.all_said()
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn all_said(&self) -> String {
        let names = self.hosts.iter().flat_map(|host| host.running.keys());
        let last = |name: &String| {
            let said = self.said(name);
            let lines: Vec<_> = said.lines().rev().take(12).collect();
            format!("== {name}\n{}\n", lines.into_iter().rev().collect::<Vec<_>>().join("\n"))
        };
        names.map(last).collect()
    }
}

fn exists(error: std::io::Error) -> std::io::Result<()> {
    if error.kind() == std::io::ErrorKind::AlreadyExists { Ok(()) } else { Err(error) }
}

/// Nothing that the tests were started with counts there.
fn forget_settings(command: &mut Command) -> &mut Command {
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("TENURE_") {
            command.env_remove(name);
        }
    }
    command.env("HOME", Path::new("/nonexistent"))
}

impl Drop for Hosts {
    fn drop(&mut self) {
        let acts = self.acts();
        for cable in &mut self.cables {
            drop(cable.stdin.take());
            let _ = cable.wait();
        }
        for host in &mut self.hosts {
            host.spaces.end();
            for child in host.running.values_mut() {
                let _ = child.kill();
                let _ = child.wait();
            }
        }
        let both = acts.windows(2).find(|pair| pair[0].token > pair[1].token);
        if std::thread::panicking() {
            if let Some(both) = both {
                println!("{VIOLATION}: two led at once, or a token fell: {both:?}");
            }
        } else {
            assert_safe!(both.is_none(), "two led at once, or a token fell: {both:?}");
            assert!(!acts.is_empty(), "nobody ever led");
        }
    }
}
