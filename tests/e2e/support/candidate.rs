//! `tenure campaign` as a child process.

use std::{path::Path, sync::Arc};

use super::{
    DEMO,
    journal::{Entry, Journal},
    process::{Process, program},
};

/// A candidate that runs as a client, outside any node.
#[derive(Debug)]
pub(crate) struct Candidate {
    pub(crate) process: Process,
    journal: Arc<Journal>,
}

impl Candidate {
    /// Starts a campaign for the `DEMO` election.
    pub(crate) fn start(
        id: &str,
        url: &str,
        extra_args: &str,
        dir: &Path,
        journal: &Arc<Journal>,
    ) -> Self {
        let mut command = program();
        command.args(["campaign", DEMO, "--json", "--id", id, "--url", url]);
        command.args(extra_args.split_whitespace());
        let log_path = dir.join(format!("{id}.log"));
        let process = Process::start(id, command, &log_path, journal);
        Self { process, journal: journal.clone() }
    }

    /// Waits until the candidate emits `event`.
    #[track_caller]
    pub(crate) fn wait_for(&self, event: &str) -> Entry {
        self.wait_from(0, event)
    }

    /// Waits for `event`, starting at journal position `from`.
    #[track_caller]
    pub(crate) fn wait_from(&self, from: usize, event: &str) -> Entry {
        let name = &self.process.name;
        let pid = self.process.pid();
        let description = format!("{event:?} of {name}");
        self.journal.wait(from, &description, |line| line.pid == pid && line.event == event)
    }
}
