//! The work: on each replica a service, partitions, a crontab, a lock, a cleanup of old names, and a
//! program with an agent.

use std::{
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use rustix::process::{Pid, Signal, kill_process};

use super::{log, now, sleep};
use crate::support::process::{Process, children, program_at};

pub(super) const REPLICAS: [&str; 3] = ["replica0", "replica1", "replica2"];
/// The elections that work at least every few seconds.
pub(super) const FREQUENT_WORK: [&str; 9] = [
    "service",
    "program",
    "parts/0",
    "parts/1",
    "parts/2",
    "mutex",
    "often",
    "tenant/0",
    "tenant/last-replica0",
];
/// A job whose tick is still due after a grace period.
pub(super) const LONG_JOB: &str = "long";

/// The name and the shell command of each process of a replica. `$0` is its `tenure`.
const PROCESSES: [(&str, &str); 6] = [
    ("service", r#"exec "$0" run service --id $REPLICA $FLAGS -- $WORK inf"#),
    ("parts", r#"exec "$0" run parts --id $REPLICA --partitions 3 $FLAGS -- $WORK inf"#),
    ("cron", r#"exec "$0" cron crontab --name shop"#),
    ("lock", r#"while :; do "$0" lock mutex -- $WORK 3; sleep 1; done"#),
    ("forget", r#"while :; do "$0" forget --unused-for 1h; sleep 10; done"#),
    ("program", r#"exec "$0" agent -- $WORK"#),
];

struct Replica {
    name: &'static str,
    program: PathBuf,
    url: String,
    processes: Vec<Process>,
}

pub(super) struct Replicas {
    pub(super) dir: PathBuf,
    replicas: [Replica; 3],
}

impl Replicas {
    /// `TENURE_FAULT_PROGRAM` replaces this build, and `TENURE_RELEASED_PROGRAM` does so on one replica.
    pub(super) fn start(dir: &Path, urls: &[String; 3]) -> Self {
        // On Redis, a lease above the default would lengthen every grace period.
        let ttl = if urls[0].starts_with("postgres") { "--ttl 20s" } else { "" };
        let crontab = format!(
            "# tenure: often\n@every 7s exec $WORK 0.5\n# tenure: {LONG_JOB} {ttl}\n@every 35s exec $WORK 12\n"
        );
        fs::write(dir.join("crontab"), crontab).unwrap();
        fs::write(dir.join("work.py"), include_str!("../../clients/logging_work.py")).unwrap();
        // A version manager's shim would take longer than the work.
        let python =
            Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output();
        symlink(String::from_utf8(python.unwrap().stdout).unwrap().trim(), dir.join("python"))
            .unwrap();

        let program =
            env::var_os("TENURE_FAULT_PROGRAM").unwrap_or(env!("CARGO_BIN_EXE_tenure").into());
        let mut replicas = [0, 1, 2].map(|index| Replica {
            name: REPLICAS[index],
            program: PathBuf::from(&program),
            url: urls[index].clone(),
            processes: Vec::new(),
        });
        if let Some(released) = env::var_os("TENURE_RELEASED_PROGRAM") {
            replicas[2].program = released.into();
        }
        replicas.iter_mut().for_each(|replica| replica.start(dir));
        Self { dir: dir.to_owned(), replicas }
    }

    /// The replicas that do not run an earlier release.
    pub(super) fn under_test(&self) -> impl Iterator<Item = &'static str> {
        self.replicas.iter().filter(|it| it.program == self.replicas[0].program).map(|it| it.name)
    }

    /// Kills a replica as a crash of its machine would, and starts it again after so many seconds.
    pub(super) fn restart(&mut self, index: usize, downtime: f64) {
        self.assert_running();
        log(format!("  killing {}", REPLICAS[index]));
        self.replicas[index].kill();
        sleep(downtime);
        self.replicas[index].start(&self.dir);
    }

    /// The seconds that a new process needs to read from the store.
    pub(super) fn time_of_read(&self) -> f64 {
        let (Replica { program, url, .. }, start) = (&self.replicas[0], now());
        program_at(program).args(["leader", "service", "--url", url]).output().unwrap();
        now() - start
    }

    pub(super) fn assert_running(&mut self) {
        for process in self.replicas.iter_mut().flat_map(|it| &mut it.processes) {
            assert!(process.is_running(), "{} has exited", process.name);
        }
    }
}

impl Replica {
    fn start(&mut self, dir: &Path) {
        let home = dir.join(self.name);
        fs::create_dir_all(&home).unwrap();
        for (name, script) in PROCESSES {
            let mut command = program_at(Path::new("sh"));
            command.args(["-c", script]).arg(&self.program).current_dir(dir);
            command.envs(["HOME", "XDG_STATE_HOME", "XDG_RUNTIME_DIR"].map(|name| (name, &home)));
            command.env("REPLICA", self.name).env("TENURE_URL", &self.url);
            // On a busy machine, a kill can exceed the default margin. The wrapper then exits with an alarm.
            command.env("FLAGS", "--forever --ttl 5s --kill-margin 750ms");
            let tenants =
                env::var("TENURE_FAULT_TENANTS").ok().filter(|_| self.name == REPLICAS[0]);
            command.env("TENANTS", tenants.as_deref().unwrap_or("5"));
            command.env("WORK", "./python -BS work.py");
            command.env(
                "PYTHONPATH",
                concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/python/src"),
            );
            let name = format!("{}-{name}", self.name);
            let log = dir.join(format!("{name}.log"));
            self.processes.push(Process::start(&name, command, &log, &Arc::default()));
        }
    }

    fn kill(&mut self) {
        self.processes.retain_mut(Process::is_running);
        self.processes.iter().for_each(|process| kill_tree(process.pid()));
        self.processes.clear();
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Stops each process first, so that it can neither start another nor release its lease.
fn kill_tree(root: u32) {
    let pid = Pid::from_raw(root.cast_signed()).unwrap();
    _ = kill_process(pid, Signal::STOP);
    children(root).into_iter().for_each(kill_tree);
    _ = kill_process(pid, Signal::KILL);
}
