//! A connection to one node, over a socket or in process.

use std::{sync::Arc, time::Duration};

use tenure_core::{ClusterId, Incarnation, NodeId, NodeName};
use tenure_protocol::finder::Distance;
use tokio::sync::mpsc;

use super::ClientError;
use crate::{
    transport::{
        LocalClient,
        conn::Stream,
        distance,
        framing::{FrameError, FrameReader, Packet, ReadTimeout},
        handshake::Connection,
        outbox::{Outbox, QueueLimit},
        refresh::RefreshDeadline,
        this_host,
    },
    wire::{ClientFrame, HostIdentity, MAX_CLIENT_FRAME, NodeFrame, Welcome},
};

const SEND_QUEUE_LIMIT: QueueLimit = QueueLimit { packets: 65_536, bytes: 8 << 20 };
/// Time limit for receiving one complete frame.
const FRAME_TIMEOUT: ReadTimeout = ReadTimeout::Whole(Duration::from_secs(10));

/// The node that a client is connected to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Connected {
    /// The node's cluster.
    pub cluster: ClusterId,
    /// The node's id.
    pub id: NodeId,
    /// The node's name.
    pub name: NodeName,
    /// The incarnation of the node's process.
    pub incarnation: Incarnation,
    /// Whether the node is reached over its unix socket, so that it can hold our pidfd.
    pub local: bool,
}

/// The sending half of a connection.
#[derive(Debug, Clone)]
pub(super) enum RequestSender {
    Socket(Arc<Outbox>),
    InProcess(mpsc::Sender<ClientFrame>),
}

impl RequestSender {
    /// Sends a frame, immediately if the socket is writable.
    pub(super) fn send(&self, frame: ClientFrame) -> Result<(), ClientError> {
        self.queue(frame)?;
        self.flush();
        Ok(())
    }

    /// Buffers a frame until [`RequestSender::flush`].
    pub(super) fn queue(&self, frame: ClientFrame) -> Result<(), ClientError> {
        match self {
            Self::Socket(outbox) => {
                let packet = Packet::new(&frame, MAX_CLIENT_FRAME).map_err(|error| {
                    let reason = match error {
                        FrameError::Oversized { length, max } => {
                            format!(
                                "the request has {length} bytes, at most {max} can be sent at once"
                            )
                        }
                        error => error.to_string(),
                    };
                    ClientError::Refused { why: reason }
                })?;
                outbox.push(packet).map_err(|_| ClientError::Busy)
            }
            Self::InProcess(requests) => requests.try_send(frame).map_err(|_| ClientError::Busy),
        }
    }

    /// Writes as much as the socket accepts now. The rest is written in the background.
    pub(super) fn flush(&self) {
        if let Self::Socket(outbox) = self {
            outbox.flush();
        }
    }
}

#[derive(Debug)]
enum FrameSource {
    Socket(Box<SocketConnection>),
    InProcess(mpsc::Receiver<NodeFrame>),
}

#[derive(Debug)]
struct SocketConnection {
    reader: FrameReader<Stream>,
    outbox: Arc<Outbox>,
}

impl SocketConnection {
    /// Reads the next frame while writing queued ones. Cancel safe.
    async fn next(&mut self) -> Result<NodeFrame, String> {
        tokio::select! {
            biased;
            read = self.reader.next::<NodeFrame>() => match read {
                Ok(Some((frame, _))) => Ok(frame),
                Ok(None) => Err(String::from("the node closed the connection")),
                Err(error) => Err(error.to_string()),
            },
            () = self.outbox.drive() => Err(String::from("the connection is closed")),
        }
    }
}

/// A connection, owned by the client's task.
#[derive(Debug)]
pub(super) struct NodeConnection {
    incoming: FrameSource,
    pub(super) sender: RequestSender,
    /// `None` for the first connection to the in-process node, which has no handshake.
    pub(super) node: Option<Connected>,
    /// The random id that the node's cluster got when it was founded, if the node knew the id when
    /// the connection was made.
    pub(super) founding_id: Option<ClusterId>,
    /// Whether the node understands [`crate::wire::ClientRequest::Unsubscribe`].
    pub(super) supports_unsubscribe: bool,
    /// The node's client count at connection time.
    pub(super) client_count: u32,
    pub(super) distance: Distance,
    /// When to reconnect because a certificate is about to expire.
    pub(super) cert_refresh_at: Option<RefreshDeadline>,
}

impl NodeConnection {
    /// `host` is the identity that this process sent in its handshake.
    pub(super) fn over_socket(connection: Connection, host: &HostIdentity) -> Self {
        let Connection { conn, mut reader, welcome, .. } = connection;
        // With `local_proof` off, the handshake carries an anonymous host, so measure the distance
        // from the real host.
        let real_host = host.boot.is_empty().then(this_host);
        let distance = distance(&welcome.host, real_host.as_ref().unwrap_or(host));
        let Welcome {
            cluster,
            id,
            name,
            incarnation,
            clients,
            forgets: supports_unsubscribe,
            founding,
            ..
        } = welcome;
        let node = Connected { cluster, id, name, incarnation, local: conn.is_unix() };
        let cert_refresh_at = conn.cert_expiry().map(RefreshDeadline::before);
        reader.set_limits(MAX_CLIENT_FRAME, FRAME_TIMEOUT);
        let outbox = Arc::new(Outbox::connected(SEND_QUEUE_LIMIT, conn));
        let socket = SocketConnection { reader, outbox: outbox.clone() };
        let incoming = FrameSource::Socket(Box::new(socket));
        let sender = RequestSender::Socket(outbox);
        let node = Some(node);
        Self {
            incoming,
            sender,
            node,
            founding_id: founding,
            supports_unsubscribe,
            client_count: clients,
            distance,
            cert_refresh_at,
        }
    }

    pub(super) fn in_process(local: LocalClient) -> Self {
        let incoming = FrameSource::InProcess(local.frames);
        let sender = RequestSender::InProcess(local.requests);
        let distance = Distance::Here;
        let cert_refresh_at = None;
        Self {
            incoming,
            sender,
            node: None,
            founding_id: None,
            supports_unsubscribe: true,
            client_count: 1,
            distance,
            cert_refresh_at,
        }
    }

    /// A connection to the restarted in-process node. Subscribers see it as a reconnect.
    pub(super) fn reattached(local: LocalClient, node: Connected) -> Self {
        let mut connection = Self::in_process(local);
        connection.node = Some(node);
        connection
    }

    /// The number of bytes received of an incomplete frame.
    pub(super) fn buffered_bytes(&self) -> usize {
        match &self.incoming {
            FrameSource::Socket(socket) => socket.reader.available(),
            FrameSource::InProcess(_) => 0,
        }
    }

    pub(super) fn is_in_process(&self) -> bool {
        matches!(self.incoming, FrameSource::InProcess(_))
    }

    /// Returns the next frame, or why the connection ended. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<NodeFrame, String> {
        match &mut self.incoming {
            FrameSource::InProcess(frames) => {
                frames.recv().await.ok_or_else(|| String::from("the node has stopped"))
            }
            FrameSource::Socket(socket) => socket.next().await,
        }
    }
}

impl Drop for NodeConnection {
    fn drop(&mut self) {
        if let FrameSource::Socket(socket) = &self.incoming {
            socket.outbox.close();
        }
    }
}
