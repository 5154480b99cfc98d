//! A sandbox that stands in for all hosts of a recipe. It has all their addresses, and private
//! mounts at the paths that the recipes use, so snippets run unmodified. It is built from
//! namespaces and removed when the test ends.

use std::{
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use tempfile::TempDir;

use crate::support::{TIMEOUT, process::children, skip_test, wrapper::make_executable};

/// The time at which programs under faketime start: the job is due shortly after they are all
/// running.
const FAKE_TIME: &str = "@2026-01-01 02:59:52";

/// The assignment that puts a program under faketime.
const PRELOAD: &str = "LD_PRELOAD=$(ls /usr/lib/*/faketime/libfaketime.so.1)";

/// Sets up the sandbox's addresses and mounts.
const SETUP_SCRIPT: &str = r#"set -e
ip link set lo up
for host in 1 2 3 9 11 12; do ip address add 10.0.0.$host/24 dev lo; done
mount --bind "$DIR/srv" /srv
mount --bind "$DIR/bin" /usr/local/bin
mount --bind "$TENURE" /usr/local/bin/.tenure
mount -t tmpfs none /run
mkdir /run/etc /run/etc.work
mount -t overlay none -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/etc.work /etc
echo ready
# Do not exec cat: this shell must stay to reap orphans.
cat >/dev/null"#;

/// The environment in which a recipe runs.
#[derive(Debug)]
pub(super) struct Sandbox {
    unshare_process: Child,
    /// The PID of the sandbox's first process, as seen from outside.
    init_pid: u32,
    running: Vec<Child>,
    /// Whether its commands have the client's certificate in their environment.
    has_certs: bool,
    dir: TempDir,
}

impl Sandbox {
    /// A sandbox with a three-node quorum and certificates, as in production.
    #[track_caller]
    pub(super) fn new() -> Option<Self> {
        let mut sandbox = Self::without_nodes()?;
        let certs = super::CERTS;
        sandbox.ok(&format!(
            "set -e; tenure certs init --dir nodes; tenure certs issue n1 n2 n3 --dir nodes; \
             tenure certs issue --client app --dir nodes; install -D -m 644 -t {certs} nodes/app/*"
        ));
        sandbox.has_certs = true;
        Some(sandbox.with_nodes("--certs /srv/ops/nodes/$TENURE_ID"))
    }

    /// A sandbox with a quorum configured like the Kubernetes manifests.
    #[track_caller]
    pub(super) fn without_certificates() -> Option<Self> {
        Some(Self::without_nodes()?.with_nodes("--insecure-listen"))
    }

    /// Returns `None` if this user cannot create namespaces.
    #[track_caller]
    pub(super) fn without_nodes() -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            skip_test("only root can create the hosts of a recipe");
            return None;
        }
        let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
        for part in ["srv", "bin"] {
            fs::create_dir(dir.path().join(part)).unwrap();
        }
        fs::write(dir.path().join("bin/.tenure"), "").unwrap();
        for path in [dir.path(), &dir.path().join("srv")] {
            // Some recipes run as other users.
            let mode = std::os::unix::fs::PermissionsExt::from_mode(0o777);
            fs::set_permissions(path, mode).unwrap();
        }
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        command.args(["sh", "-c", SETUP_SCRIPT]).env("DIR", dir.path());
        command.env("TENURE", env!("CARGO_BIN_EXE_tenure"));
        let mut unshare_process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut ready = String::new();
        let _ = unshare_process.stdout.take().unwrap().take(6).read_to_string(&mut ready);
        assert_eq!(ready, "ready\n", "cannot create the sandbox");
        let init_pid = children(unshare_process.id())[0];
        let sandbox =
            Self { unshare_process, init_pid, running: Vec::new(), has_certs: false, dir };
        // Children inherit faketime, but `tenure` needs the real clock.
        sandbox.install_script(
            "tenure",
            "unset LD_PRELOAD FAKETIME\nexec /usr/local/bin/.tenure \"$@\"",
        );
        Some(sandbox)
    }

    #[track_caller]
    fn with_nodes(mut self, security_flags: &str) -> Self {
        let peers = [1, 2, 3].map(|host| format!("n{host}=10.0.0.{host}:7400")).join(",");
        for host in 1..=3 {
            let node = format!(
                "tenure node --id n{host} --peers {peers} --listen 10.0.0.{host}:7400 \
                 {security_flags} --data-dir data --http 127.0.0.1:748{}",
                host - 1
            );
            self.start(&format!("n{host}"), &node);
        }
        self.wait_until("quorum", |sandbox| sandbox.sh("tenure cluster status").is_some());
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

    /// Installs a script in `/usr/local/bin`.
    pub(super) fn install_script(&self, name: &str, script: &str) {
        let path = self.dir.path().join("bin").join(name);
        // Unlink first, so that a process that is running the old script is unaffected.
        let _ = fs::remove_file(&path);
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        make_executable(&path);
    }

    /// Installs `name` as a wrapper that runs `binary` with its clock set to `FAKE_TIME`.
    pub(super) fn fake_time_for(&self, name: &str, binary: &str) {
        let script = format!("{PRELOAD} FAKETIME='{FAKE_TIME}' exec {binary} \"$@\"");
        self.install_script(name, &script);
    }

    /// Like `fake_time_for`, but `command` sets its clock itself, by copying the variable `START`
    /// to `FAKETIME`. On a busy machine, the job's time can pass while an interpreter loads.
    pub(super) fn fake_time_after_loading(&self, name: &str, command: &str) {
        let variables = format!("{PRELOAD} FAKETIME_NO_CACHE=1 FAKETIME=+0 START='{FAKE_TIME}'");
        self.install_script(name, &format!("{variables} exec {command} \"$@\""));
    }

    /// Replaces `tenure run` with a stub that just runs the command, as a control.
    pub(super) fn without_tenure(&self) {
        let rest = "while [ \"$1\" != -- ]; do shift; done\nshift\nexec \"$@\"";
        self.install_script("tenure", &format!("export TENURE_PARTITION=0\n{rest}"));
    }

    /// A command that runs in the sandbox, in the host's directory.
    fn enter(&self, host: &str, script: &str) -> Command {
        let target = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target");
        fs::create_dir_all(self.path(host)).unwrap();
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.init_pid.to_string(), "--net", "--mount", "--pid", "--"]);
        command.args(["env", "--chdir", &format!("/srv/{host}"), "sh", "-c", script]).env_clear();
        command.env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin").env("LANG", "C.UTF-8");
        command.env("HOME", format!("/srv/{host}")).env("PYTHONPATH", target.join("recipes"));
        command.env("TENURE_URL", super::URL).env("TENURE_ID", host);
        command.envs(self.has_certs.then_some(("TENURE_CERTS", super::CERTS)));
        command.env("REDIS_URL", "redis://10.0.0.9");
        command.stdin(Stdio::null());
        command
    }

    /// Starts a command on a host. Its output goes to `HOST/log`.
    pub(super) fn start(&mut self, host: &str, command: &str) {
        let mut command = self.enter(host, &format!("echo $$ >pid\nexec {command}"));
        let log = File::options().create(true).append(true).open(self.path(host).join("log"));
        let log = log.unwrap();
        let child = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        self.running.push(child);
    }

    /// Sends a signal to the process started on a host.
    #[track_caller]
    pub(super) fn signal(&self, host: &str, signal: &str) {
        assert!(self.sh(&format!("kill -{signal} $(cat /srv/{host}/pid)")).is_some(), "{host}");
    }

    /// Runs a script. Returns its stdout if it succeeded.
    pub(super) fn sh(&self, script: &str) -> Option<String> {
        let output = self.enter("ops", script).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        output.status.success().then_some(text)
    }

    /// Like `sh`, but panics if the script fails.
    #[track_caller]
    pub(super) fn ok(&self, script: &str) -> String {
        let output = self.enter("ops", script).output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{script}: {text}\n{}", self.logs());
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// The output of the commands started on a host.
    pub(super) fn log(&self, host: &str) -> String {
        self.read(&format!("{host}/log"))
    }

    #[track_caller]
    pub(super) fn wait_until(&self, description: &str, condition: impl Fn(&Self) -> bool) {
        self.wait_within(TIMEOUT, description, condition);
    }

    #[track_caller]
    pub(super) fn wait_within(
        &self,
        timeout: Duration,
        description: &str,
        condition: impl Fn(&Self) -> bool,
    ) {
        let deadline = Instant::now() + timeout;
        // Back off: most conditions start processes, and would starve the one under test.
        let mut interval = Duration::from_millis(20);
        while !condition(self) {
            assert!(
                Instant::now() < deadline,
                "no {description} within {timeout:?}\n{}",
                self.logs()
            );
            std::thread::sleep(interval);
            interval = Duration::from_millis(250).min(interval * 2);
        }
    }

    /// Starts Redis on its default port, without persistence.
    pub(super) fn start_redis(&mut self) {
        self.start("redis", "redis-server --bind 10.0.0.9 --protected-mode no --save ''");
        self.wait_until("Redis", |sandbox| sandbox.sh("redis-cli -h 10.0.0.9 ping").is_some());
    }

    /// The length of a Redis list.
    #[track_caller]
    pub(super) fn queue_len(&self, list: &str) -> usize {
        self.ok(&format!("redis-cli -h 10.0.0.9 llen {list}")).trim().parse().unwrap()
    }

    /// Waits until the election's history has at least `count` finished tenures.
    #[track_caller]
    pub(super) fn wait_for_history(&self, election: &str, count: usize) {
        self.wait_until("finished tenures", |sandbox| {
            let history = sandbox.sh(&format!("/usr/local/bin/.tenure history {election} --json"));
            history.is_some_and(|history| history.lines().count() >= count)
        });
    }

    fn logs(&self) -> String {
        let hosts = fs::read_dir(self.path("")).unwrap().flatten();
        let log_tail = |host: fs::DirEntry| {
            let name = host.file_name();
            let log = host.path().join("log");
            let text = fs::read_to_string(log).ok()?;
            let from = text.lines().count().saturating_sub(15);
            let lines: Vec<_> = text.lines().skip(from).collect();
            Some(format!("== {}\n{}\n", name.display(), lines.join("\n")))
        };
        hosts.filter_map(log_tail).collect()
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        // All processes exit with the sandbox's init, but a stopped parent cannot reap its children
        // and would block that exit, so kill the parents too.
        drop(self.unshare_process.stdin.take());
        for child in &mut self.running {
            let _ = child.kill();
            let _ = child.wait();
        }
        let _ = self.unshare_process.wait();
    }
}
