//! Asks one node about its cluster. Unlike a [`Client`], this neither retries nor fails over.

use super::{
    Client, ClientOptions, connection::NodeConnection, finder::attempt::has_quorum, this_process,
};
use crate::{
    transport::handshake::{Target, dial},
    wire::{ClientFrame, ClientRequest, ClusterView, DiallerKind, NodeFrame, Reply},
};

/// The view of the node at this address, if it responds in time. With `confirm`, a quorum must
/// first confirm that the node is current.
pub(crate) async fn describe(
    address: String,
    options: ClientOptions,
    confirm: bool,
) -> Option<ClusterView> {
    let (hello, dial_options) =
        Client::handshake(DiallerKind::Client, this_process().ok()?, &options);
    let request = async {
        let connection = dial(Target::Tcp(&address), &hello, &dial_options).await.ok()?;
        let mut connection = NodeConnection::over_socket(connection, &hello.host);
        if confirm && !has_quorum(&mut connection).await {
            return None;
        }
        connection.sender.send(ClientFrame { number: 1, request: ClientRequest::Cluster }).ok()?;
        loop {
            let frame = connection.next().await.ok()?;
            if let NodeFrame::Answer { reply: Reply::Cluster(view), .. } = frame {
                return Some(*view);
            }
        }
    };
    tokio::time::timeout(options.timeout, request).await.ok()?
}
