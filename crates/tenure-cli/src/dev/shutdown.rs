//! Shutdown of a local cluster. No node outlives the supervisor.

use std::time::Duration;

use rustix::process::Signal;
use tenure_command::{
    error::{CliResult, Exit},
    runtime::StopSignals,
};
use tokio::{sync::mpsc::UnboundedReceiver, time::Instant};

use super::{input::Input, model::ProcessState, supervisor::Supervisor};

/// How long nodes have to resign and stop before they are killed.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

impl Supervisor {
    /// Stops all nodes with SIGTERM, then with SIGKILL after the grace period.
    pub(super) async fn shut_down(
        mut self,
        mut inputs_rx: UnboundedReceiver<Input>,
        signals: &mut StopSignals,
    ) -> CliResult {
        self.screen = None;
        for (name, child) in &self.children {
            let is_paused = self
                .model
                .node(name)
                .is_some_and(|node| node.process_state == ProcessState::Paused);
            let _ = child.signal(if is_paused { Signal::KILL } else { Signal::TERM });
        }
        let deadline = Instant::now() + SHUTDOWN_GRACE;
        while !self.children.is_empty() {
            let input = tokio::select! {
                input = tokio::time::timeout_at(deadline, inputs_rx.recv()) => input,
                // A second signal skips the grace period.
                _ = signals.recv() => break,
            };
            match input {
                Ok(Some(Input::Exited { name, pid, status })) => self.on_exit(&name, pid, &status),
                Ok(Some(Input::NodeOutput(line))) => self.on_line(&line),
                Ok(Some(Input::Request { reply, .. })) => drop(reply),
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => break,
            }
        }
        for child in self.children.values() {
            let _ = child.signal(Signal::KILL);
        }
        while !self.children.is_empty() {
            match inputs_rx.recv().await {
                Some(Input::Exited { name, pid, status }) => self.on_exit(&name, pid, &status),
                Some(_) => {}
                None => break,
            }
        }
        self.cluster_dir.file.pid = None;
        self.save();
        let dir = self.cluster_dir.dir.display();
        self.printer.output.info(&format!("cluster stopped; its data is kept in {dir}"));
        let _ = std::fs::remove_file(self.cluster_dir.control_socket());
        for waiter in self.shutdown_waiters {
            let _ = waiter.send(Ok(serde_json::json!({ "did": "stopped" })));
        }
        // Give the connection tasks time to write the responses to `down`.
        tokio::time::sleep(Duration::from_millis(20)).await;
        self.exit_result.unwrap_or(Ok(Exit::Success))
    }
}
