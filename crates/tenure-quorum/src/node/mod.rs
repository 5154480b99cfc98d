//! An embedded quorum node: the disk, sockets and clocks around a replica.
//!
//! [`Node::start`] opens the data directory, binds the address and founds or joins a cluster. The
//! node runs on its own thread, so that a blocked application cannot stall the quorum.

mod client_sockets;
mod config;
mod connections;
mod discovery;
mod disk;
mod driver;
mod error;
mod force_bootstrap;
mod foreign_cluster;
mod founders;
mod health_log;
mod identity;
mod loopback_hostname;
mod relay;
mod survey;
mod timer;

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
};

use tenure_core::{ClusterId, Incarnation, NodeId, NodeName};
use tenure_protocol::server::ClientRegistry;
use tenure_replica::{RaftRole, StopReason};
use tokio::sync::{
    mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    oneshot, watch,
};

pub use config::{NodeConfig, Start};
pub use error::NodeError;

use crate::{
    client::{
        Client, Connected,
        embedded::{EmbeddedNode, OtherNodes},
    },
    transport::{LocalClient, local_pair},
};
use client_sockets::ClientSockets;
use connections::Connections;
use connections::NodeInfo;
use driver::{Driver, NodeCommand};
use identity::{NodeContext, StartupState};
use relay::{RelayDriver, RelayExit, RelayHandoff};

/// An event from a node to the program that embeds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// The node's Raft role, the term or the quorum leader changed.
    Role {
        /// The node's role.
        role: RaftRole,
        /// The term.
        term: u64,
        /// The quorum leader.
        leader: Option<NodeId>,
    },
    /// The node has stopped.
    Stopped {
        /// The reason and a suggested fix. `None` after a requested stop.
        why: Option<String>,
    },
}

/// Sends events to the program that embeds the node.
#[derive(Debug, Clone)]
struct Notifier {
    notices: UnboundedSender<Notice>,
    commits: UnboundedSender<u64>,
    /// `Some` while the node lags behind the quorum.
    lag: watch::Sender<Option<OtherNodes>>,
    is_excluded: Arc<AtomicBool>,
    needs_restart: Arc<AtomicBool>,
    stop_reason: Arc<OnceLock<StopReason>>,
}

impl Notifier {
    /// Sends an event, ignoring a dropped receiver.
    fn notify(&self, notice: Notice) {
        let _ = self.notices.send(notice);
    }

    /// Reports that the node has stopped. There is no reason after a requested stop.
    fn notify_stopped(&self, reason: Option<StopReason>) {
        let why = reason.map(|reason| self.stop_reason.get_or_init(|| reason).to_string());
        self.notify(Notice::Stopped { why });
    }

    /// Records whether the node stops because its cluster has excluded it.
    fn set_excluded(&self, is_excluded: bool) {
        self.is_excluded.store(is_excluded, Ordering::Relaxed);
    }

    fn set_needs_restart(&self) {
        self.needs_restart.store(true, Ordering::Relaxed);
    }
}

/// A running node. Dropping it stops the node.
#[derive(Debug)]
pub struct Node {
    id: NodeId,
    cluster: ClusterId,
    address: String,
    socket: Option<String>,
    incarnation: Incarnation,
    name: NodeName,
    lag: watch::Receiver<Option<OtherNodes>>,
    thread: NodeThread,
    notices: Option<UnboundedReceiver<Notice>>,
    commits: Option<UnboundedReceiver<u64>>,
    is_excluded: Arc<AtomicBool>,
    needs_restart: Arc<AtomicBool>,
    stop_reason: Arc<OnceLock<StopReason>>,
}

/// The thread of a node that is starting or running. Dropping it stops the thread and waits for it.
#[derive(Debug)]
struct NodeThread {
    control: UnboundedSender<NodeCommand>,
    handle: Option<JoinHandle<()>>,
}

impl Node {
    /// Starts a node and returns once it is listening. Its notices show when it has a quorum. A
    /// joining node first waits for the cluster to accept it.
    ///
    /// # Errors
    /// [`NodeError`] when the data directory, the address or the cluster cannot be used.
    ///
    /// # Cancel safety
    /// Dropping the future stops the node, and blocks until its directory and address are free. The
    /// cluster may still accept a request to join that was already sent.
    pub async fn start(config: NodeConfig) -> Result<Self, NodeError> {
        let (notices_tx, notices) = unbounded_channel();
        let (commits_tx, commits) = unbounded_channel();
        let is_excluded = Arc::default();
        let needs_restart = Arc::default();
        let stop_reason = Arc::default();
        let (lag_tx, lag) = watch::channel(None);
        let name = config.name.clone();
        let notifier = Notifier {
            lag: lag_tx,
            notices: notices_tx,
            commits: commits_tx,
            is_excluded: Arc::clone(&is_excluded),
            needs_restart: Arc::clone(&needs_restart),
            stop_reason: Arc::clone(&stop_reason),
        };
        let (control, mut control_rx) = unbounded_channel();
        let (ready_tx, ready_rx) = oneshot::channel();
        let thread = std::thread::Builder::new()
            .name(String::from("tenure-node"))
            .spawn(move || {
                let hook = config.on_thread_start.map_or(Ok(()), |hook| hook());
                let build = || tokio::runtime::Builder::new_current_thread().enable_all().build();
                match hook.and_then(|()| build()) {
                    Ok(runtime) => {
                        runtime.block_on(run_node(config, notifier, ready_tx, &mut control_rx));
                        // Do not wait for a DNS lookup.
                        runtime.shutdown_background();
                    }
                    Err(source) => {
                        let _ = ready_tx.send(Err(NodeError::Thread { source }));
                    }
                }
                crate::client::close_and_drain(&mut control_rx);
            })
            .map_err(|source| NodeError::Thread { source })?;
        let thread = NodeThread { control, handle: Some(thread) };
        let info = ready_rx.await.map_err(|_| NodeError::Died)??;
        Ok(Self {
            id: info.id,
            cluster: info.cluster,
            incarnation: info.incarnation,
            address: info.address,
            socket: info.socket,
            name,
            lag,
            thread,
            notices: Some(notices),
            commits: Some(commits),
            is_excluded,
            needs_restart,
            stop_reason,
        })
    }

    /// The node's id.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// The node's cluster.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The node's address, with the port that was actually bound.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The node's unix socket.
    #[must_use]
    pub fn socket(&self) -> Option<&str> {
        self.socket.as_deref()
    }

    /// Takes the receiver of the node's notices. Returns `None` after the first call.
    pub fn notices(&mut self) -> Option<UnboundedReceiver<Notice>> {
        self.notices.take()
    }

    /// Takes the receiver of the terms in which this node became quorum leader. Each is sent once
    /// its first entry commits. Returns `None` after the first call.
    pub fn commits(&mut self) -> Option<UnboundedReceiver<u64>> {
        self.commits.take()
    }

    /// Waits until the node stops by itself, for example after a disk error, and returns the reason.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn stopped(&self) -> String {
        self.thread.control.closed().await;
        self.stop_reason()
            .map_or_else(|| String::from("the node's thread has ended"), ToString::to_string)
    }

    /// Why the node has stopped by itself, if it has.
    #[doc(hidden)]
    #[must_use]
    pub fn stop_reason(&self) -> Option<&StopReason> {
        self.stop_reason.get()
    }

    /// Whether the node stopped because its cluster has excluded it. A plain restart would not
    /// help.
    #[must_use]
    pub fn is_outside(&self) -> bool {
        self.is_excluded.load(Ordering::Relaxed)
    }

    /// Whether the node stopped because it has no data, and its cluster became reachable only after
    /// the start. Start it again with the same configuration: it then joins under a new id.
    #[must_use]
    pub fn needs_restart(&self) -> bool {
        self.needs_restart.load(Ordering::Relaxed)
    }

    /// Creates an in-process client. Requires a Tokio runtime.
    #[must_use]
    pub fn client(&self) -> Client {
        Client::local(self.local_end())
    }

    /// Returns the client end of an in-process connection, for a client on another runtime. Its
    /// sessions end with this process, whose death other local nodes can prove.
    #[must_use]
    pub fn local_end(&self) -> LocalClient {
        self.local_end_as(self.incarnation)
    }

    /// Like [`Node::local_end`], for a client with its own incarnation. Proof of this node's death
    /// does not cover that client, so its sessions last until they expire.
    #[must_use]
    pub fn local_end_as(&self, process: Incarnation) -> LocalClient {
        attach(&self.thread.control, process)
    }

    /// Lets an in-process client use other voters while this node's disk keeps it behind them. The
    /// client keeps its sessions, and returns when the disk has recovered.
    pub fn redirect_while_lagging(&self, client: &Client) {
        let control = self.thread.control.clone();
        let (process, node) = (client.process(), self.connected(&self.name));
        let connect = Box::new(move || (attach(&control, process), node.clone()));
        client.set_embedded_node(EmbeddedNode { lag: self.lag.clone(), connect });
    }

    /// Describes this node for [`Client::come_home`].
    #[must_use]
    pub fn connected(&self, name: &NodeName) -> Connected {
        let cluster = self.cluster;
        let id = self.id;
        let name = name.clone();
        let incarnation = self.incarnation;
        Connected { cluster, id, name, incarnation, local: true }
    }

    /// Stops the node and waits up to 5 s for its last write. A quorum leader first hands over leadership,
    /// which takes at most one election timeout.
    pub fn stop(self) {
        drop(self);
    }
}

fn attach(control: &UnboundedSender<NodeCommand>, process: Incarnation) -> LocalClient {
    let (client_end, node_end) = local_pair(process);
    // If the node has stopped, the client notices by itself.
    let _ = control.send(NodeCommand::Attach(node_end));
    client_end
}

impl Drop for NodeThread {
    fn drop(&mut self) {
        let _ = self.control.send(NodeCommand::Stop);
        if let Some(handle) = self.handle.take() {
            let _ = handle.join();
        }
    }
}

async fn run_node(
    config: NodeConfig,
    notifier: Notifier,
    ready_tx: oneshot::Sender<Result<NodeInfo, NodeError>>,
    control_rx: &mut UnboundedReceiver<NodeCommand>,
) {
    let started = tokio::select! {
        biased;
        // Until the node has started, the only command is `Stop`.
        _ = control_rx.recv() => return,
        started = start_node(config, &notifier) => started,
    };
    let mode = match started {
        Ok(mode) => mode,
        // The caller may have stopped waiting.
        Err(error) => {
            let _ = ready_tx.send(Err(error));
            return;
        }
    };
    let info = match &mode {
        NodeMode::Replica(driver) => driver.info(),
        NodeMode::Relay(relay) => relay.info(),
    };
    if ready_tx.send(Ok(info)).is_err() {
        return;
    }
    let reason = match mode {
        NodeMode::Replica(driver) => return driver.run(control_rx).await,
        NodeMode::Relay(relay) => match relay.run(control_rx).await {
            RelayExit::Stopped(reason) => reason,
            RelayExit::Promoted(handoff) => match become_replica(*handoff, &notifier) {
                Ok(driver) => return driver.run(control_rx).await,
                Err(error) => Some(error.to_string().into()),
            },
        },
    };
    notifier.notify_stopped(reason);
}

/// Whether the node keeps a log.
enum NodeMode {
    Replica(Box<Driver>),
    Relay(Box<RelayDriver>),
}

async fn start_node(config: NodeConfig, notifier: &Notifier) -> Result<NodeMode, NodeError> {
    let StartupState { context, state, listener } = identity::prepare(config).await?;
    let NodeContext { config, identity, address, credentials, .. } = &context;
    let connections = Connections::open(listener, config, identity, address, credentials.clone())?;
    if let Some(founding_id) = context.directory.founding_id() {
        connections.transport.set_founding(founding_id);
    }
    Ok(match state {
        Some(state) => {
            let clients = ClientRegistry::new(ClientSockets::default());
            let driver = Driver::start(context, state, connections, clients, notifier.clone())?;
            NodeMode::Replica(Box::new(driver))
        }
        None => {
            let role = RaftRole::Relay;
            notifier.notify(Notice::Role { role, term: 0, leader: None });
            NodeMode::Relay(Box::new(RelayDriver::start(context, connections, notifier.clone())?))
        }
    })
}

fn become_replica(handoff: RelayHandoff, notifier: &Notifier) -> Result<Box<Driver>, NodeError> {
    tracing::info!("promoted from relay, replicating the log");
    let RelayHandoff { context, connections, clients, pending } = handoff;
    let state = identity::promote(&context)?;
    let mut driver = Driver::start(context, state, connections, clients, notifier.clone())?;
    driver.resume_requests(pending);
    Ok(Box::new(driver))
}
