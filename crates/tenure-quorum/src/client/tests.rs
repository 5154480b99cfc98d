//! Client tests against the real listener, with a mock node behind it.

mod certificates;
mod clusters;
mod requests;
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
        ClientSender, NodeIdentity, TransportConfig, TransportEvent,
        tests::{TestNode, identity},
    },
    wire::{ClientFrame, ClientRequest, NodeFrame, Push, Reply},
};

/// How a mock node responds to a request.
type Behaviour = Box<dyn FnMut(&ClientFrame, &ClientSender) -> Option<Reply> + Send>;

/// A node with scripted responses.
struct MockNode {
    address: String,
    socket: String,
    requests: Arc<Mutex<Vec<ClientRequest>>>,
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
        Self::serve(TestNode::with_config(identity, TransportConfig::default(), address), behaviour)
    }

    fn serve(test_node: TestNode, mut behaviour: Behaviour) -> Self {
        let address = test_node.address.to_string();
        let socket = test_node.transport.socket().unwrap().to_owned();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let clients = Arc::new(Mutex::new(Vec::new()));
        let recorded_requests = requests.clone();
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
                        let is_probe = number == u64::MAX
                            && matches!(frame.question, ClientRequest::View { .. });
                        if !is_probe
                            && !matches!(
                                frame.question,
                                ClientRequest::Ping | ClientRequest::Voters
                            )
                        {
                            recorded_requests.lock().unwrap().push(frame.question.clone());
                        }
                        if let Some(reply) = behaviour(&frame, sender) {
                            sender.send(NodeFrame::Answer { number, reply });
                        }
                    }
                    _ => {}
                }
            }
        });
        Self { address, socket, requests, clients, task }
    }

    fn endpoint(&self) -> Endpoint {
        Endpoint::Tcp(self.address.clone())
    }

    fn requests(&self) -> Vec<ClientRequest> {
        self.requests.lock().unwrap().clone()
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

/// Responds successfully to pings, writes, renewals, confirmations and subscriptions.
fn responsive() -> Behaviour {
    Box::new(|frame, _| match frame.question {
        ClientRequest::Ping => Some(Reply::Pong),
        ClientRequest::Wish { .. } => Some(Reply::Outcome(Outcome::Done)),
        ClientRequest::Renew { .. } => Some(Reply::Renewed),
        ClientRequest::Confirm => Some(Reply::Confirmed),
        ClientRequest::Subscribe { .. } => Some(Reply::Subscribed),
        _ => None,
    })
}

/// Responds to pings, and to other requests with these replies until they run out.
fn replying(replies: impl IntoIterator<Item = Reply>) -> Behaviour {
    let mut replies: VecDeque<_> = replies.into_iter().collect();
    Box::new(move |frame, _| match frame.question {
        ClientRequest::Ping => Some(Reply::Pong),
        ClientRequest::Voters => None,
        ClientRequest::View { .. } if frame.number == u64::MAX => None,
        _ => replies.pop_front(),
    })
}

fn fast_options() -> ClientOptions {
    ClientOptions {
        timeout: Duration::from_millis(1500),
        silence: Duration::from_millis(400),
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
        sighting: Observation {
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
