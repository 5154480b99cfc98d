//! `tenure dev` as a process.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use serde_json::Value;
use tempfile::TempDir;
use tenure_testkit::assert_safe;

use super::{
    command::{CliCommand, tenure},
    exclusivity,
    journal::Journal,
    process::{PidFd, Process, program},
};

/// A local cluster. Mutual exclusion is checked on drop.
#[derive(Debug)]
pub(crate) struct DevCluster {
    pub(crate) journal: Arc<Journal>,
    pub(crate) process: Process,
    root: TempDir,
}

impl DevCluster {
    /// Starts a cluster with extra arguments and waits until it is ready.
    #[track_caller]
    pub(crate) fn start(extra_args: &str) -> Self {
        let root = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
        let journal = Arc::new(Journal::default());
        let process = spawn(root.path(), extra_args, &journal);
        let dev = Self { journal, process, root };
        dev.wait_until_ready(0);
        dev
    }

    /// Restarts the cluster in the same directory.
    #[track_caller]
    pub(crate) fn restart(&mut self, extra_args: &str) {
        let from = self.journal.position();
        self.process = spawn(self.root.path(), extra_args, &self.journal);
        self.wait_until_ready(from);
    }

    #[track_caller]
    fn wait_until_ready(&self, from: usize) {
        let pid = self.process.pid();
        self.journal.wait(from, "ready cluster", |line| {
            assert!(!(line.pid == pid && line.event == "?"), "{line:?}");
            line.event == "ready"
        });
    }

    pub(crate) fn dir(&self) -> PathBuf {
        self.root.path().join("dev")
    }

    /// A command that finds this cluster through `TENURE_DIR`.
    pub(crate) fn tenure(&self, args: &str) -> CliCommand {
        tenure(args).dir(&self.dir())
    }

    /// `tenure dev status --json`.
    #[track_caller]
    pub(crate) fn status(&self) -> Value {
        self.tenure("dev status --json").ok().json()
    }

    /// The name and PID of each running node.
    #[track_caller]
    pub(crate) fn pids(&self) -> Vec<(String, u32)> {
        let status = self.status();
        let nodes = status["nodes"].as_array().unwrap();
        let pid = |node: &Value| {
            let pid = u32::try_from(node["pid"].as_u64()?).ok()?;
            Some((node["node"].as_str()?.to_owned(), pid))
        };
        nodes.iter().filter_map(pid).collect()
    }

    #[track_caller]
    pub(crate) fn pid_of(&self, name: &str) -> u32 {
        self.pids().into_iter().find(|(node, _)| node == name).expect("the node is running").1
    }

    /// Records that the test is about to kill this node, which ends its tenure for the exclusivity
    /// check.
    pub(crate) fn record_kill(&self, name: &str) {
        self.journal.record_action(name, self.pid_of(name), "killed");
    }

    /// Records that all nodes are about to stop, which ends their tenures for the exclusivity
    /// check. Returns their processes.
    pub(crate) fn record_shutdown(&self) -> Vec<PidFd> {
        let record_stop = |(name, pid): (String, u32)| {
            self.journal.record_action(&name, pid, "asked_to_stop");
            PidFd::new(pid)
        };
        self.pids().into_iter().map(record_stop).collect()
    }

    /// The leader's id and token, as `tenure dev status` reports them.
    #[track_caller]
    pub(crate) fn leader(&self) -> (String, u64) {
        let status = self.status();
        let leader = &status["leader"];
        let id_and_token = leader["id"].as_str().map(str::to_owned).zip(leader["token"].as_u64());
        id_and_token.unwrap_or_else(|| panic!("no leader in {status}"))
    }

    /// Checks that a tenure with a higher token has followed `before`.
    #[track_caller]
    pub(crate) fn assert_new_tenure(&self, before: &(String, u64)) {
        let after = self.leader();
        assert_ne!(after, *before, "the old tenure has not ended");
        assert_safe!(after.1 > before.1, "{after:?} follows {before:?}");
    }

    #[track_caller]
    pub(crate) fn quorum_leader(&self) -> String {
        let status = self.status();
        let leader = status["quorum_leader"].as_str().map(str::to_owned);
        leader.unwrap_or_else(|| panic!("no quorum leader in {status}"))
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        exclusivity::check(&self.journal);
        if std::thread::panicking() {
            println!("{}", self.journal.tail(120));
            println!("--- tenure dev: {}", self.process.stderr());
        } else {
            // The nodes are not our children. Stop them before their directory is deleted.
            self.tenure("dev down").run();
        }
    }
}

fn spawn(root: &Path, extra_args: &str, journal: &Arc<Journal>) -> Process {
    let mut command = program();
    command.arg("dev").arg("--json").arg("--dir").arg(root.join("dev"));
    command.args(extra_args.split_whitespace());
    Process::start("dev", command, &root.join("dev.log"), journal)
}
