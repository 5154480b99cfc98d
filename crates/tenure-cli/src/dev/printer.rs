//! The supervisor's own events, and how they are printed.

use serde::Serialize;
use tenure_command::output::{Output, json, time};
use tenure_core::NodeName;

/// An event that the supervisor prints with `--json`.
#[derive(Debug, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(super) enum DevEvent<'a> {
    /// All nodes report the same leader for the first time.
    Ready { nodes: Vec<ReadyNode<'a>>, http: Option<&'a str> },
    /// A node process exited.
    NodeExited { node: &'a NodeName, pid: u32, status: &'a str },
    /// A process was stopped with SIGSTOP.
    NodePaused { node: &'a NodeName, pid: u32 },
    /// A process was resumed with SIGCONT.
    NodeResumed { node: &'a NodeName, pid: u32 },
    /// Several leaders lost their leases without an injected fault.
    MachineBusy { lost: usize, late_ms: u64, ttl_ms: u64 },
}

/// A node in the `Ready` event.
#[derive(Debug, Serialize)]
pub(super) struct ReadyNode<'a> {
    pub(super) node: &'a NodeName,
    pub(super) pid: u32,
    pub(super) addr: &'a str,
    pub(super) socket: Option<&'a str>,
}

/// Prints the supervisor's events.
#[derive(Debug, Clone, Copy)]
pub(super) struct EventPrinter {
    pub(super) output: Output,
    /// The live view is active, so events are not printed.
    pub(super) is_interactive: bool,
}

impl EventPrinter {
    /// Prints an event as JSON, or logs it.
    pub(super) fn emit(self, event: &DevEvent<'_>, log: impl FnOnce()) {
        if self.output.json {
            self.print(&json::line(event, &time::LineTimestamp::now()));
        } else if !self.is_interactive {
            log();
        }
    }

    pub(super) fn print(self, line: &str) {
        // Keep running if stdout is closed.
        let _ = self.output.data(line);
    }
}
