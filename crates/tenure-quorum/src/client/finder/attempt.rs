//! One attempt to find a node. This is the only part of the finder that does I/O.

use tenure_core::ClusterId;
use tokio::time::timeout;

use super::{
    Target,
    probe::{ProbeResult, probe_all},
};
use crate::{
    client::{Endpoint, connection::NodeConnection},
    transport::handshake::{self, DialError, DialOptions, dial_own_cluster},
    wire::{ClientFrame, ClientRequest, Hello, NodeFrame, Reply},
};

/// The parameters of an attempt.
#[derive(Debug)]
pub(super) struct Attempt {
    /// Endpoints to probe for their cluster id.
    pub(super) probe_endpoints: Vec<Endpoint>,
    /// The node to connect to.
    pub(super) target: Option<Target>,
    /// Set while the client is still connected. The new node must then prove that it has a quorum:
    /// a node that has just started or is partitioned is no improvement.
    pub(super) needs_quorum: bool,
    pub(super) hello: Hello,
    pub(super) founding_id: Option<ClusterId>,
    pub(super) dial_options: DialOptions,
}

#[derive(Debug)]
pub(super) struct AttemptResult {
    pub(super) probe_results: Vec<ProbeResult>,
    pub(super) dial_result: Option<(Target, Result<NodeConnection, DialError>)>,
}

impl Attempt {
    pub(super) async fn run(self) -> AttemptResult {
        let probe_results = probe_all(&self.probe_endpoints, &self.hello, &self.dial_options).await;
        let dial_result = match &self.target {
            Some(target) => Some((target.clone(), self.connect(target).await)),
            None => None,
        };
        AttemptResult { probe_results, dial_result }
    }

    async fn connect(&self, target: &Target) -> Result<NodeConnection, DialError> {
        let address = match &target.address {
            Endpoint::Tcp(address) => handshake::Target::Tcp(address),
            Endpoint::Unix(path) => handshake::Target::Unix(path),
        };
        let options = self.dial_options.with_address_index(target.rotation);
        let connection = dial_own_cluster(address, &self.hello, &options, self.founding_id).await?;
        let mut conn = NodeConnection::over_socket(connection, &self.hello.host);
        let confirm_timeout = self.dial_options.timeout;
        if self.needs_quorum && timeout(confirm_timeout, has_quorum(&mut conn)).await != Ok(true) {
            return Err(DialError::NoResponse(confirm_timeout));
        }
        Ok(conn)
    }
}

pub(in crate::client) async fn has_quorum(connection: &mut NodeConnection) -> bool {
    if connection
        .sender
        .send(ClientFrame { number: u64::MAX, request: ClientRequest::Confirm })
        .is_err()
    {
        return false;
    }
    loop {
        match connection.next().await {
            Ok(NodeFrame::Answer { reply: Reply::Founding(id), .. }) => {
                connection.founding_id = Some(id);
            }
            Ok(NodeFrame::Answer { reply, .. }) => return reply == Reply::Confirmed,
            Ok(_) => {}
            Err(_) => return false,
        }
    }
}
