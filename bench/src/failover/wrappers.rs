//! `tenure run` and `etcdctl lock`: the time from `kill -9` until a command runs again, on the same
//! instance or on a standby. Each store has three nodes.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, io, thread};

use serde::Serialize;
use tenure_testkit::servers::Etcd;
use xtask::failure::{Failure, Outcome};

use crate::nodes::Nodes;
use crate::process::{ChildProcess, PidfdProcess, await_lines, now, random_delay};
use crate::report::{Goal, Summary, fresh_dir, ms, table};

/// A round waits for three leases, so it is repeated less often than the other cases.
const MAX_ROUNDS: usize = 10;
const TIMEOUT: Duration = Duration::from_secs(30);
/// Lets the standby join the queue, and the command run long enough for an immediate restart.
const QUIET_PERIOD: Duration = Duration::from_millis(1500);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Wrapper {
    TenureRun,
    EtcdctlLock,
}

/// What is killed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Victim {
    Command,
    Wrapper,
    Tree,
}

const WRAPPERS: [(Wrapper, &str); 2] =
    [(Wrapper::TenureRun, "tenure run"), (Wrapper::EtcdctlLock, "etcdctl lock")];
const VICTIMS: [(Victim, &str); 3] =
    [(Victim::Command, "command"), (Victim::Wrapper, "wrapper"), (Victim::Tree, "whole tree")];

#[derive(Serialize)]
struct Sample {
    wrapper: Wrapper,
    victim: Victim,
    restart_ms: f64,
}

/// The results of one run.
#[derive(Serialize)]
pub(super) struct Report(Vec<Sample>);

/// Measures every case in interleaved rounds.
pub(super) fn run(program: &Path, dir: &Path, rounds: usize) -> Outcome<Report> {
    let dir = fresh_dir(dir, "wrappers")?;
    let start_failure = |error: io::Error| {
        Failure::new("cannot start a store", error, format!("see the logs in {}", dir.display()))
    };
    let nodes = Nodes::start(program, &dir, false).map_err(start_failure)?;
    let etcd = Etcd::start(&fresh_dir(&dir, "etcd")?, 3).map_err(start_failure)?;
    let bench = Bench { program, nodes, etcd, dir };
    let rounds = rounds.min(MAX_ROUNDS);
    let mut samples = Vec::new();
    for round in 1..=rounds {
        for (victim, title) in VICTIMS {
            for (wrapper, name) in WRAPPERS {
                let restart_ms = bench.measure(wrapper, victim, &format!("e{}", samples.len()))?;
                eprintln!("[{round}/{rounds}] {name}: kill {title} {}", ms(restart_ms));
                samples.push(Sample { wrapper, victim, restart_ms });
            }
        }
    }
    Ok(Report(samples))
}

struct Bench<'a> {
    program: &'a Path,
    nodes: Nodes,
    etcd: Etcd,
    dir: PathBuf,
}

impl Bench<'_> {
    fn command(&self, wrapper: Wrapper, election: &str) -> Command {
        let mut command;
        match wrapper {
            Wrapper::TenureRun => {
                command = Command::new(self.program);
                command.env("XDG_STATE_HOME", &self.dir);
                command.args(["run", election, "--forever", "--url", &self.nodes.url()]);
            }
            Wrapper::EtcdctlLock => {
                command = Command::new("etcdctl");
                let endpoint = format!("127.0.0.1:{}", self.etcd.port());
                command.args(["lock", election, "--ttl", "5", "--endpoints", &endpoint]);
            }
        }
        command.args(["--", "sh", "-c", "echo $$; exec sleep 120"]);
        command
    }

    fn measure(&self, wrapper: Wrapper, victim: Victim, election: &str) -> Outcome<f64> {
        let (sender, lines) = mpsc::channel();
        let log = self.dir.join("wrappers.log");
        let start = || ChildProcess::start(&mut self.command(wrapper, election), 0, &sender, &log);
        let next_command = || {
            await_lines(&lines, TIMEOUT, "a command to start", |_, line| {
                PidfdProcess::new(line.parse().ok()?)
            })
        };
        let mut leader = start()?;
        let command = next_command()?;
        let standby = start()?;
        thread::sleep(QUIET_PERIOD + random_delay(QUIET_PERIOD));
        let tree = process_tree(leader.pid());
        let killed_at = now();
        match victim {
            Victim::Command => _ = command.kill(),
            Victim::Wrapper => _ = leader.kill(),
            Victim::Tree => kill_all(&tree),
        }
        let restarted = next_command();
        let elapsed = Duration::from_nanos(now() - killed_at);
        for processes in [process_tree(standby.pid()), process_tree(leader.pid()), tree] {
            kill_all(&processes);
        }
        restarted.map(|_| elapsed.as_secs_f64() * 1e3)
    }
}

/// Stops the processes first, so that none can react to the death of another.
fn kill_all(processes: &[PidfdProcess]) {
    processes.iter().for_each(PidfdProcess::pause);
    for process in processes {
        process.kill();
    }
}

/// A process and its descendants.
fn process_tree(root: u32) -> Vec<PidfdProcess> {
    let child_pid = |entry: fs::DirEntry| {
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        let parent: u32 = stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()?;
        entry.file_name().to_str()?.parse::<u32>().ok().filter(|_| parent == root)
    };
    let children = fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(child_pid);
    PidfdProcess::new(root).into_iter().chain(children.flat_map(process_tree)).collect()
}

impl Report {
    fn summary(&self, wrapper: Wrapper, victim: Victim) -> Option<Summary> {
        let samples =
            self.0.iter().filter(|sample| sample.wrapper == wrapper && sample.victim == victim);
        Summary::from_samples(samples.map(|sample| sample.restart_ms))
    }

    pub(super) fn text(&self) -> String {
        let mut rows = Vec::new();
        for (victim, title) in VICTIMS {
            for (wrapper, name) in WRAPPERS {
                rows.extend(self.summary(wrapper, victim).map(|times| {
                    [
                        format!("kill {title}: {name}"),
                        times.n.to_string(),
                        ms(times.median),
                        ms(times.max),
                    ]
                }));
            }
        }
        format!(
            "from kill -9 until a command runs again\n{}\
             tenure run has its default lease, and etcdctl lock one of 5 s\n",
            table(["", "n", "median", "max"], &rows)
        )
    }

    pub(super) fn goal(&self) -> Option<Goal> {
        let median = |victim| self.summary(Wrapper::TenureRun, victim).map(|times| times.median);
        let ratio = median(Victim::Command)? / median(Victim::Wrapper)?;
        Goal::at_most("tenure run, kill command: times kill wrapper", Some(ratio), 1.0)
    }
}
