//! One attempt to find a node: the only part of finding that touches a socket.

use tokio::time::timeout;

use super::{
    Target,
    survey::{Finding, look},
};
use crate::{
    client::{Endpoint, line::Line},
    transport::handshake::{self, DialError, Dialling, dial},
    wire::{ClientFrame, Hello, NodeFrame, Question, Reply},
};

/// What to ask, and whom.
#[derive(Debug)]
pub(super) struct Attempt {
    /// Addresses that are asked for their cluster.
    pub(super) survey: Vec<Endpoint>,
    /// The address that is dialled, to be served there.
    pub(super) target: Option<Target>,
    /// Whether a node serves meanwhile. Then the new one must show that it has a quorum: one that
    /// was just started, or is cut off from the others, is no better.
    pub(super) needs_quorum: bool,
    pub(super) hello: Hello,
    pub(super) how: Dialling,
}

/// What came of an attempt.
#[derive(Debug)]
pub(super) struct Report {
    pub(super) findings: Vec<Finding>,
    pub(super) dialled: Option<(Target, Result<Line, DialError>)>,
}

impl Attempt {
    pub(super) async fn run(self) -> Report {
        let findings = look(&self.survey, &self.hello, &self.how).await;
        let dialled = match &self.target {
            Some(target) => Some((target.clone(), self.connect(target).await)),
            None => None,
        };
        Report { findings, dialled }
    }

    async fn connect(&self, target: &Target) -> Result<Line, DialError> {
        let address = match &target.address {
            Endpoint::Tcp(address) => handshake::Target::Tcp(address),
            Endpoint::Unix(path) => handshake::Target::Unix(path),
        };
        let connection = dial(address, &self.hello, &self.how.in_turn(target.rotation)).await?;
        let mut line = Line::over_socket(connection, &self.hello.host);
        let within = self.how.deadline;
        if self.needs_quorum && timeout(within, has_quorum(&mut line)).await != Ok(true) {
            return Err(DialError::Silent(within));
        }
        Ok(line)
    }
}

async fn has_quorum(line: &mut Line) -> bool {
    if line.to.send(ClientFrame { number: u64::MAX, question: Question::Confirm }).is_err() {
        return false;
    }
    loop {
        match line.next().await {
            Ok(NodeFrame::Answer { reply: Reply::Founding(id), .. }) => line.founding = Some(id),
            Ok(NodeFrame::Answer { reply, .. }) => return reply == Reply::Confirmed,
            Ok(_) => {}
            Err(_) => return false,
        }
    }
}
