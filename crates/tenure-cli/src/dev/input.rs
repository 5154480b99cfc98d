//! Inputs to the supervisor's event loop.

use ratatui::crossterm::event::Event as TerminalEvent;
use tenure_command::error::CliResult;
use tenure_core::NodeName;
use tokio::sync::oneshot;

use super::{
    messages::{ControlRequest, ControlResponse},
    pending::PendingAction,
};

/// An input to the supervisor.
#[derive(Debug)]
pub(super) enum Input {
    /// A node whose join timed out may try again.
    RetryJoin(NodeName),
    /// A node printed a line.
    NodeOutput(String),
    /// A node process exited.
    Exited { name: NodeName, pid: u32, status: String },
    /// A request arrived on the control socket.
    Request { request: ControlRequest, reply: oneshot::Sender<ControlResponse> },
    /// The cluster responded to a write that the supervisor sent for a pending request.
    ClusterResponse { pending: Box<PendingAction>, result: CliResult<FollowUp> },
    /// The result of a request triggered by a key press.
    KeyResult(ControlResponse),
    /// A key was pressed, or the terminal was resized.
    Terminal(TerminalEvent),
}

/// What to do after the cluster has accepted a write.
#[derive(Debug)]
pub(super) enum FollowUp {
    /// Wait for its effect.
    Wait,
    /// Stop the process of a node that was removed from the cluster.
    StopNode(NodeName),
}
