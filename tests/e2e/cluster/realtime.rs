//! `--realtime`: lease-critical threads use real-time scheduling, and the workload never does. If
//! the kernel does not allow it, startup fails before anything runs.

use std::{collections::BTreeMap, fs};

use crate::support::{DEMO, cluster::ClusterSpec, tenure};

/// `SCHED_FIFO` in field 41 of a stat file. The command name ends at the last parenthesis.
const SCHED_FIFO: &str = "1";

fn policy(stat: &str) -> Option<&str> {
    stat.rsplit_once(") ")?.1.split(' ').nth(41 - 3)
}

/// Maps each thread name to whether the thread uses real-time scheduling.
fn threads(pid: u32) -> BTreeMap<String, bool> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    let read = |task: fs::DirEntry| {
        let name = fs::read_to_string(task.path().join("comm")).ok()?;
        let stat = fs::read_to_string(task.path().join("stat")).ok()?;
        Some((name.trim().to_owned(), policy(&stat)? == SCHED_FIFO))
    };
    tasks.flatten().filter_map(read).collect()
}

/// Returns whether this user may use real-time scheduling. If not, checks the error message.
fn realtime_allowed() -> bool {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let output = tenure(&format!("run {DEMO} --realtime -- true")).url(&url).run();
    if output.code == Some(0) {
        return true;
    }
    output.expect(125).assert_error(&["--realtime", "LimitRTPRIO", "omit --realtime"]);
    crate::support::skip_test("this user may not use real-time scheduling");
    false
}

#[test]
fn node_threads_use_realtime_scheduling() {
    if !realtime_allowed() {
        return;
    }
    let mut cluster = ClusterSpec::new(1).with_args("--realtime").start();
    cluster.leader();
    let pid = cluster.process("n1").pid();
    let threads = threads(pid);
    for name in ["tenure-node", "tenure-disk", "tenure-keeper"] {
        assert_eq!(threads.get(name), Some(&true), "{threads:?}");
    }
    assert_eq!(threads.get("tenure"), Some(&false), "{threads:?}");
}

#[test]
fn command_does_not_inherit_realtime_scheduling() {
    if !realtime_allowed() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    // Print the stat files of the command and its child, then those of its parent's threads.
    let script = "cat /proc/self/stat /proc/$$/stat; cat /proc/$PPID/task/*/stat >&2";
    let call = tenure(&format!("run {DEMO} --realtime -- sh -c")).arg(script).url(&url).run();
    let call = call.expect(0);
    let policies: Vec<_> = call.out.lines().map(policy).collect();
    assert_eq!(policies, [Some("0"), Some("0")], "{call:?}");
    let worker_policy =
        call.err.lines().find(|line| line.contains("(tenure-keeper)")).and_then(policy);
    assert_eq!(worker_policy, Some(SCHED_FIFO), "{call:?}");
}

/// A killed process's connections close only when its last thread exits. On a busy host, a
/// lowest-priority thread delayed that by a second.
#[test]
fn no_node_thread_has_lowered_priority() {
    let mut cluster = ClusterSpec::new(1).start();
    let pid = cluster.process("n1").pid();
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    let stats = tasks.filter_map(|task| fs::read_to_string(task.path().join("stat")).ok());
    let nice = |stat: &str| Some(stat.rsplit_once(") ")?.1.split(' ').nth(19 - 3)?.to_owned());
    let own_nice = nice(&fs::read_to_string("/proc/thread-self/stat").unwrap()).unwrap();
    let nice_values: Vec<_> = stats.filter_map(|stat| nice(&stat)).collect();
    assert!(
        nice_values.len() >= 4 && nice_values.iter().all(|value| *value == own_nice),
        "{nice_values:?}"
    );
}
