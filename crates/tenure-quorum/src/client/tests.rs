//! Client tests against the real listener, with a mock node behind it.

mod certificates;
mod clusters;
mod requests;
mod timers;
mod watching;

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};

use tenure_core::{
    CandidateId, ElectionName, Leader, Observation, Revision, Token, Value, View, WallTime,
    ledger::{Command, Outcome},
    timing::Ttl,
};
use tenure_replica::WriteRequest;
use tokio::task::JoinHandle;

use super::{Client, ClientOptions, Endpoint};
use crate::{
    transport::{
        ClientSender, NodeIdentity, TransportEvent,
        tests::{HOUR, TEST_TIMEOUT, TestNode, identity, patient_config},
    },
    wire::{ClientFrame, ClientRequest, NodeFrame, Push, Reply},
};

/// How a mock node responds to a request.
type Behaviour = Box<dyn FnMut(&ClientFrame, &ClientSender) -> Option<Reply> + Send>;

/// A node with scripted responses.
struct MockNode {
    address: String,
    socket: String,
    frames: Arc<Mutex<Vec<ClientFrame>>>,
    clients: Arc<Mutex<Vec<ClientSender>>>,
    task: JoinHandle<()>,
}

impl MockNode {
    fn start(id: u64, behaviour: Behaviour) -> Self {
        Self::start_at(id, "127.0.0.1:0", behaviour)
    }

    fn start_at(id: u64, address: &str, behaviour: Behaviour) -> Self {
        Self::with_identity(identity(id, id * 10), address, behaviour)
    }

    fn with_identity(identity: NodeIdentity, address: &str, behaviour: Behaviour) -> Self {
        Self::serve(TestNode::with_config(identity, patient_config(), address), behaviour)
    }

    fn serve(test_node: TestNode, mut behaviour: Behaviour) -> Self {
        let address = test_node.address.to_string();
        let socket = test_node.transport.socket().unwrap().to_owned();
        let frames = Arc::new(Mutex::new(Vec::new()));
        let clients = Arc::new(Mutex::new(Vec::new()));
        let recorded_frames = frames.clone();
        let connected_clients = clients.clone();
        let task = tokio::spawn(async move {
            // Move the whole test node into the task, or the listener would be dropped immediately.
            let test_node = &mut { test_node };
            let mut senders = std::collections::BTreeMap::new();
            while let Some(event) = test_node.events.recv().await {
                match event {
                    TransportEvent::ClientUp { client, to: sender, .. } => {
                        senders.insert(client, sender.clone());
                        connected_clients.lock().unwrap().push(sender);
                    }
                    TransportEvent::ClientFrame { client, frame, .. } => {
                        let sender = &senders[&client];
                        let number = frame.number;
                        recorded_frames.lock().unwrap().push(frame.clone());
                        if let Some(reply) = behaviour(&frame, sender) {
                            sender.send(NodeFrame::Answer { number, reply });
                        }
                    }
                    _ => {}
                }
            }
        });
        Self { address, socket, frames, clients, task }
    }

    fn endpoint(&self) -> Endpoint {
        Endpoint::Tcp(self.address.clone())
    }

    /// The requests received so far, except those that a client sends by itself.
    fn requests(&self) -> Vec<ClientRequest> {
        let frames = self.frames.lock().unwrap();
        let requests = frames.iter().filter(|frame| !is_automatic(frame));
        requests.map(|frame| frame.request.clone()).collect()
    }

    /// How often a client that wanted to fail over has asked whether this node has a quorum.
    fn failover_attempts(&self) -> usize {
        let frames = self.frames.lock().unwrap();
        let probes = frames.iter().filter(|frame| is_automatic(frame));
        probes.filter(|frame| frame.request == ClientRequest::Confirm).count()
    }

    /// Stops the node and closes its connections.
    async fn stop(self) {
        self.task.abort();
        let _ = self.task.await;
    }

    /// Closes the connections of all clients.
    fn disconnect_all(&self) {
        self.clients.lock().unwrap().drain(..).for_each(|client| client.close());
    }
}

/// Whether a client sends this frame by itself. A stall can cause more of these at any time.
fn is_automatic(frame: &ClientFrame) -> bool {
    frame.number == u64::MAX || frame.request == ClientRequest::Voters
}

/// Responds successfully to pings, writes, renewals, confirmations and subscriptions.
fn responsive() -> Behaviour {
    Box::new(|frame, _| match frame.request {
        ClientRequest::Ping => Some(Reply::Pong),
        ClientRequest::Write { .. } => Some(Reply::Outcome(Outcome::Done)),
        ClientRequest::Renew { .. } => Some(Reply::Renewed),
        ClientRequest::Confirm => Some(Reply::Confirmed),
        ClientRequest::Subscribe { .. } => Some(Reply::Subscribed),
        _ => None,
    })
}

/// Responds to pings, and to other requests with these replies until they run out.
fn replying(replies: impl IntoIterator<Item = Reply>) -> Behaviour {
    let mut replies: VecDeque<_> = replies.into_iter().collect();
    Box::new(move |frame, _| match frame.request {
        ClientRequest::Ping => Some(Reply::Pong),
        _ if is_automatic(frame) => None,
        _ => replies.pop_front(),
    })
}

/// Timeouts that a stalled machine does not reach. A test of a timeout shortens only that one.
pub(crate) fn patient_options() -> ClientOptions {
    ClientOptions {
        timeout: TEST_TIMEOUT,
        silence: HOUR,
        attempt: TEST_TIMEOUT,
        ..ClientOptions::default()
    }
}

async fn connect(nodes: &[&MockNode], options: ClientOptions) -> Client {
    let endpoints = nodes.iter().map(|node| node.endpoint()).collect();
    Client::connect(endpoints, options).await.unwrap()
}

fn election(name: &str) -> ElectionName {
    ElectionName::new(name).unwrap()
}

fn pause_request() -> WriteRequest {
    WriteRequest::Command(Command::Pause { election: election("e") })
}

pub(super) fn view_with_leader(revision: u64) -> View {
    View::Led(Leader {
        id: CandidateId::new("c").unwrap(),
        value: Value::default(),
        token: Token::new(revision),
        ttl: Ttl::new(Duration::from_secs(1)).unwrap(),
        since: WallTime::from_micros(1),
    })
}

fn push(name: &str, revision: u64, view: View) -> Push {
    Push {
        election: election(name),
        observation: Observation {
            view,
            revision: Revision::new(revision),
            age: Duration::ZERO,
            reason: None,
        },
        holder: None,
        next: None,
        handover: false,
        revoked: false,
        candidates: 1,
        events: Vec::new(),
        mono_ns: 0,
    }
}
