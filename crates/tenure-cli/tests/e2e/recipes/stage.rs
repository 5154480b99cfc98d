//! One machine that is all machines of a recipe: it has all their addresses, and files of its own
//! where the recipes put theirs. So what the page says is run as it stands there. It is made of
//! namespaces and ends with the test.

use std::{
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use tempfile::TempDir;

use crate::support::{PATIENCE, cannot, gate::Permit, process::children, wrapper::make_executable};

/// Programs of the recipes see the same moment again and again: the job is due as soon as they all
/// run.
const NIGHT: &str = "@2026-01-01 02:59:52";

/// What is in force for everything there.
const PREPARE: &str = r#"set -e
ip link set lo up
for host in 1 2 3 9 11 12; do ip address add 10.0.0.$host/24 dev lo; done
mount --bind "$DIR/srv" /srv
mount --bind "$DIR/bin" /usr/local/bin
mount --bind "$TENURE" /usr/local/bin/.tenure
mount -t tmpfs none /run
mkdir /run/etc /run/etc.work
mount -t overlay none -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/etc.work /etc
echo ready
# This shell waits for the dead; a cat in its stead would leave them.
cat >/dev/null"#;

/// Where all of a recipe happens.
#[derive(Debug)]
pub(super) struct Stage {
    keeper: Child,
    /// The stage's first process, as this machine counts.
    first: u32,
    running: Vec<Child>,
    /// Whether its commands have the client's certificate in their environment.
    certified: bool,
    dir: TempDir,
    _permit: Permit,
}

impl Stage {
    /// With a quorum on three of its addresses, and certificates, as users have it.
    #[track_caller]
    pub(super) fn new() -> Option<Self> {
        let mut stage = Self::without_nodes()?;
        let certs = super::CERTS;
        stage.ok(&format!(
            "set -e; tenure certs init --dir nodes; tenure certs issue n1 n2 n3 --dir nodes; \
             tenure certs issue --client app --dir nodes; install -D -m 644 -t {certs} nodes/app/*"
        ));
        stage.certified = true;
        Some(stage.with_nodes("--certs /srv/ops/nodes/$TENURE_ID"))
    }

    /// With a quorum as the files for Kubernetes make it.
    #[track_caller]
    pub(super) fn without_certificates() -> Option<Self> {
        Some(Self::without_nodes()?.with_nodes("--insecure-listen"))
    }

    /// None where this user may make no namespaces.
    #[track_caller]
    pub(super) fn without_nodes() -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            cannot("only root can make the hosts of a recipe");
            return None;
        }
        let permit = Permit::take();
        let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
        for part in ["srv", "bin"] {
            fs::create_dir(dir.path().join(part)).unwrap();
        }
        fs::write(dir.path().join("bin/.tenure"), "").unwrap();
        for path in [dir.path(), &dir.path().join("srv")] {
            // Other users work there, too.
            let mode = std::os::unix::fs::PermissionsExt::from_mode(0o777);
            fs::set_permissions(path, mode).unwrap();
        }
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        command.args(["sh", "-c", PREPARE]).env("DIR", dir.path());
        command.env("TENURE", env!("CARGO_BIN_EXE_tenure"));
        let mut keeper = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut word = String::new();
        let _ = keeper.stdout.take().unwrap().take(6).read_to_string(&mut word);
        assert_eq!(word, "ready\n", "no hosts can be made");
        let first = children(keeper.id())[0];
        let stage =
            Self { keeper, first, running: Vec::new(), certified: false, dir, _permit: permit };
        // Programs that are told another time tell it those that they start; ours must know the
        // true one.
        stage.program("tenure", "unset LD_PRELOAD FAKETIME\nexec /usr/local/bin/.tenure \"$@\"");
        Some(stage)
    }

    #[track_caller]
    fn with_nodes(mut self, access: &str) -> Self {
        let peers = [1, 2, 3].map(|host| format!("n{host}=10.0.0.{host}:7400")).join(",");
        for host in 1..=3 {
            let node = format!(
                "tenure node --id n{host} --peers {peers} --listen 10.0.0.{host}:7400 \
                 {access} --data-dir data --http 127.0.0.1:748{}",
                host - 1
            );
            self.start(&format!("n{host}"), &node);
        }
        self.until("quorum", |stage| stage.sh("tenure cluster status").is_some());
        self
    }

    /// A path below `/srv`, as the test sees it.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join("srv").join(name)
    }

    /// Writes a file below `/srv`.
    pub(super) fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        make_executable(&path);
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// A script in `/usr/local/bin`.
    pub(super) fn program(&self, name: &str, script: &str) {
        let path = self.dir.path().join("bin").join(name);
        // A process that runs it now goes on with the old one.
        let _ = fs::remove_file(&path);
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        make_executable(&path);
    }

    /// From now on this program believes that it is night.
    pub(super) fn at_night(&self, name: &str, program: &str) {
        let preload = "LD_PRELOAD=$(ls /usr/lib/*/faketime/libfaketime.so.1)";
        self.program(name, &format!("{preload} FAKETIME='{NIGHT}' exec {program} \"$@\""));
    }

    /// From now on `tenure run` is nothing but the command behind it: what people have without us.
    pub(super) fn without_tenure(&self) {
        let rest = "while [ \"$1\" != -- ]; do shift; done\nshift\nexec \"$@\"";
        self.program("tenure", &format!("export TENURE_PARTITION=0\n{rest}"));
    }

    /// A command there, in the directory of a host.
    fn enter(&self, host: &str, script: &str) -> Command {
        let target = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target");
        fs::create_dir_all(self.path(host)).unwrap();
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.first.to_string(), "--net", "--mount", "--pid", "--"]);
        command.args(["env", "--chdir", &format!("/srv/{host}"), "sh", "-c", script]).env_clear();
        command.env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin").env("LANG", "C.UTF-8");
        command.env("HOME", format!("/srv/{host}")).env("PYTHONPATH", target.join("recipes"));
        command.env("TENURE_URL", super::URL).env("TENURE_ID", host);
        command.envs(self.certified.then_some(("TENURE_CERTS", super::CERTS)));
        command.env("REDIS_URL", "redis://10.0.0.9");
        command.stdin(Stdio::null());
        command
    }

    /// Starts a command on a host; what it says goes to `HOST/log`.
    pub(super) fn start(&mut self, host: &str, command: &str) {
        let mut command = self.enter(host, &format!("echo $$ >pid\nexec {command}"));
        let log = File::options().create(true).append(true).open(self.path(host).join("log"));
        let log = log.unwrap();
        let child = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        self.running.push(child);
    }

    /// Sends a signal to what was started on a host.
    #[track_caller]
    pub(super) fn signal(&self, host: &str, signal: &str) {
        assert!(self.sh(&format!("kill -{signal} $(cat /srv/{host}/pid)")).is_some(), "{host}");
    }

    /// Runs a script to its end; gives what it printed if it went well.
    pub(super) fn sh(&self, script: &str) -> Option<String> {
        let output = self.enter("ops", script).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        output.status.success().then_some(said)
    }

    /// Like `sh`, but fails the test unless the script goes well.
    #[track_caller]
    pub(super) fn ok(&self, script: &str) -> String {
        let output = self.enter("ops", script).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{script}: {said}\n{}", self.logs());
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// What was said on a host.
    pub(super) fn log(&self, host: &str) -> String {
        self.read(&format!("{host}/log"))
    }

    #[track_caller]
    pub(super) fn until(&self, what: &str, is_so: impl Fn(&Self) -> bool) {
        self.within(PATIENCE, what, is_so);
    }

    #[track_caller]
    pub(super) fn within(&self, time: Duration, what: &str, is_so: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + time;
        while !is_so(self) {
            assert!(Instant::now() < deadline, "no {what} within {time:?}\n{}", self.logs());
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// A Redis at its usual port, without a disk.
    pub(super) fn start_redis(&mut self) {
        self.start("redis", "redis-server --bind 10.0.0.9 --protected-mode no --save ''");
        self.until("Redis", |stage| stage.sh("redis-cli -h 10.0.0.9 ping").is_some());
    }

    /// How many things wait in a list of Redis.
    #[track_caller]
    pub(super) fn queued(&self, list: &str) -> usize {
        self.ok(&format!("redis-cli -h 10.0.0.9 llen {list}")).trim().parse().unwrap()
    }

    /// Waits until an election had so many leaders that have left it.
    #[track_caller]
    pub(super) fn had_leaders(&self, election: &str, count: usize) {
        self.until("leaders in the past", |stage| {
            let past = stage.sh(&format!("/usr/local/bin/.tenure history {election} --json"));
            past.is_some_and(|past| past.lines().count() >= count)
        });
    }

    fn logs(&self) -> String {
        let hosts = fs::read_dir(self.path("")).unwrap().flatten();
        let last = |host: fs::DirEntry| {
            let (name, log) = (host.file_name(), host.path().join("log"));
            let said = fs::read_to_string(log).ok()?;
            let from = said.lines().count().saturating_sub(15);
            let lines: Vec<_> = said.lines().skip(from).collect();
            Some(format!("== {}\n{}\n", name.display(), lines.join("\n")))
        };
        hosts.filter_map(last).collect()
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        // Everything there ends with its first process, once no process stands still that has to
        // take note of it.
        drop(self.keeper.stdin.take());
        for child in &mut self.running {
            let _ = child.kill();
            let _ = child.wait();
        }
        let _ = self.keeper.wait();
    }
}
