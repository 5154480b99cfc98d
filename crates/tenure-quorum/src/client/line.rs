//! One connection with one node, over a socket or within the process.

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
        framing::{FrameError, FrameReader, Packet, Patience},
        handshake::Connection,
        outbox::{Bound, Outbox},
        term::Term,
        this_host,
    },
    wire::{ClientFrame, Host, MAX_CLIENT_FRAME, NodeFrame, Welcome},
};

/// What may wait to be sent.
const BOUND: Bound = Bound { packets: 65_536, bytes: 8 << 20 };
/// A node's message must be complete by then.
const PATIENCE: Patience = Patience::Whole(Duration::from_secs(10));

/// The node that a client is connected with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Connected {
    /// The node's cluster.
    pub cluster: ClusterId,
    /// The node's id.
    pub id: NodeId,
    /// The node's name.
    pub name: NodeName,
    /// This start of its process.
    pub incarnation: Incarnation,
    /// Whether the node is reached over its unix socket, so that it can hold our pidfd.
    pub local: bool,
}

/// Where frames to the node go.
#[derive(Debug, Clone)]
pub(super) enum LineSender {
    Socket(Arc<Outbox>),
    Here(mpsc::Sender<ClientFrame>),
}

impl LineSender {
    /// Sends, within this call when the socket takes it.
    pub(super) fn send(&self, frame: ClientFrame) -> Result<(), ClientError> {
        self.queue(frame)?;
        self.flush();
        Ok(())
    }

    /// Lets a frame wait for [`LineSender::flush`].
    pub(super) fn queue(&self, frame: ClientFrame) -> Result<(), ClientError> {
        match self {
            Self::Socket(outbox) => {
                let packet = Packet::new(&frame, MAX_CLIENT_FRAME).map_err(|error| {
                    let why = match error {
                        FrameError::Oversized { length, max } => {
                            format!("this has {length} bytes, at most {max} can be sent at once")
                        }
                        error => error.to_string(),
                    };
                    ClientError::Refused { why }
                })?;
                outbox.push(packet).map_err(|_| ClientError::Busy)
            }
            Self::Here(questions) => questions.try_send(frame).map_err(|_| ClientError::Busy),
        }
    }

    /// Writes what waits, as far as the socket takes it now; the rest follows by itself.
    pub(super) fn flush(&self) {
        if let Self::Socket(outbox) = self {
            outbox.flush();
        }
    }
}

#[derive(Debug)]
enum Incoming {
    Socket(Box<Socket>),
    Here(mpsc::Receiver<NodeFrame>),
}

#[derive(Debug)]
struct Socket {
    reader: FrameReader<Stream>,
    outbox: Arc<Outbox>,
}

impl Socket {
    /// The next frame; meanwhile what waits is written. Cancel safe.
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

/// A connection as the client's task holds it.
#[derive(Debug)]
pub(super) struct Line {
    incoming: Incoming,
    pub(super) to: LineSender,
    /// None within the process: the node introduces itself there by its answers.
    pub(super) about: Option<Connected>,
    /// The founding id of the node's cluster, if the node knew it when the connection was made.
    pub(super) founding: Option<ClusterId>,
    /// Whether the node understands [`crate::wire::Question::Unsubscribe`].
    pub(super) forgets: bool,
    /// How many the node served when this connection was made.
    pub(super) clients: u32,
    /// How far away the node is.
    pub(super) distance: Distance,
    /// When to connect anew, if certificates were shown.
    pub(super) term: Option<Term>,
}

impl Line {
    /// `host` is what this process says of itself.
    pub(super) fn over_socket(dialled: Connection, host: &Host) -> Self {
        let Connection { conn, mut reader, welcome, .. } = dialled;
        // A process that shows its death to nobody hides where it is.
        let hidden = host.boot.is_empty().then(this_host);
        let distance = distance(&welcome.host, hidden.as_ref().unwrap_or(host));
        let Welcome { cluster, id, name, incarnation, clients, forgets, founding, .. } = welcome;
        let about = Connected { cluster, id, name, incarnation, local: conn.is_unix() };
        let term = conn.ends().map(Term::before);
        reader.expect(MAX_CLIENT_FRAME, PATIENCE);
        let outbox = Arc::new(Outbox::connected(BOUND, conn));
        let socket = Socket { reader, outbox: outbox.clone() };
        let incoming = Incoming::Socket(Box::new(socket));
        let (to, about) = (LineSender::Socket(outbox), Some(about));
        Self { incoming, to, about, founding, forgets, clients, distance, term }
    }

    pub(super) fn within(local: LocalClient) -> Self {
        let incoming = Incoming::Here(local.frames);
        let to = LineSender::Here(local.questions);
        let (distance, term) = (Distance::Here, None);
        Self {
            incoming,
            to,
            about: None,
            founding: None,
            forgets: true,
            clients: 1,
            distance,
            term,
        }
    }

    /// A line to the node in this process, which was away: the users of this connection must begin again.
    pub(super) fn home(local: LocalClient, about: Connected) -> Self {
        let mut line = Self::within(local);
        line.about = Some(about);
        line
    }

    /// Bytes that have come of a message that is not complete.
    pub(super) fn arrived(&self) -> usize {
        match &self.incoming {
            Incoming::Socket(socket) => socket.reader.available(),
            Incoming::Here(_) => 0,
        }
    }

    pub(super) fn is_within(&self) -> bool {
        matches!(self.incoming, Incoming::Here(_))
    }

    /// The next frame, or why there will be none. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<NodeFrame, String> {
        match &mut self.incoming {
            Incoming::Here(frames) => {
                frames.recv().await.ok_or_else(|| String::from("the node has stopped"))
            }
            Incoming::Socket(socket) => socket.next().await,
        }
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        if let Incoming::Socket(socket) = &self.incoming {
            socket.outbox.close();
        }
    }
}
