//! The quorum client: sends requests and watches elections through any live node.
//!
//! A [`Client`] keeps one connection. If it breaks or the node stops responding, `finder.rs` finds
//! another node. On a node's host the client switches to the node's unix socket, so that the node
//! holds its pidfd and can prove its death.
//!
//! Given several addresses, the client first asks each for its cluster id: two clusters behind one
//! URL would mean two leaders. The responses also show which node is local. The client prefers that
//! node and returns to it when it recovers.
//!
//! - [`Client::ask`] and [`Client::write`] retry the *same* request across reconnects until it gets
//!   a response or times out. A write without a response is [`ClientError::Unknown`], not failed.
//! - [`Client::watch`] follows elections: revisions never decrease, and outages are reported. The
//!   client leaves a node without a quorum for one that has a quorum.
//! - [`Client::post`] and [`Client::subscribe_raw`] give a contender's driver the raw frames.
//!
//! **Invariant:** this module never decides whether a lease is valid. The candidate state machine
//! does, from the times at which its requests were sent.

mod command;
mod connection;
#[cfg(node)]
pub(crate) mod describe;
pub(crate) mod embedded;
mod endpoint;
mod engine;
mod error;
mod finder;
mod frame_numbers;
mod idle;
mod leader;
mod options;
mod pending;
mod raw;
mod read;
#[cfg(test)]
pub(crate) mod tests;
mod watch;
mod watches;
mod work;

use std::{
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicU16, AtomicU64, Ordering},
    },
    time::Duration,
};

use tenure_core::{
    ClusterId, ElectionName, Incarnation, RequestId, SessionId,
    ledger::{Command, Outcome, Refusal, Versions},
};
use tenure_replica::WriteRequest;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout},
};

pub use connection::Connected;
pub use endpoint::{Endpoint, QuorumUrl, is_loopback, parse_url};
pub use error::{ClientError, DeliveryStatus};
pub use leader::LeaderConnector;
pub use options::ClientOptions;
pub use watch::{Watch, WatchEvent};

use crate::{
    transport::{LocalClient, handshake::DialOptions, random_incarnation, this_host},
    wire::{
        ClientRequest, DiallerKind, Hello, HostIdentity, Interest, NodeFrame, PROTOCOL,
        RecordsRequest, Reply,
    },
};
use command::EngineCommand;
use connection::{NodeConnection, RequestSender};
use engine::Engine;
use finder::{ClientKind, Finder};
use frame_numbers::FIRST_INTERNAL_NUMBER;
use idle::IdleTracker;
use pending::Caller;
use watch::Scope;

/// Delay before retrying a command that the cluster is not ready for.
const NOT_READY_RETRY_DELAY: Duration = Duration::from_millis(50);

/// A host identity that matches no node, so that no node can prove this process's death.
fn anonymous_host() -> HostIdentity {
    HostIdentity { boot: String::new(), pid_namespace: 0, pid: std::process::id() }
}

/// Connection events, for users of [`Client::post`].
#[derive(Debug, Clone, PartialEq)]
pub enum ClientEvent {
    /// Connected to a node. Frames posted earlier will get no response.
    Connected(Connected),
    /// The connection was lost, and the client is reconnecting.
    Disconnected {
        /// The reason.
        why: String,
    },
    /// Every node permanently refuses this client.
    Refused {
        /// The reason.
        why: String,
        /// Whether the cluster excludes this client. False only for a protocol version mismatch.
        outside: bool,
    },
    /// A response to a posted request, or a push (including those for other users of this client).
    /// A relay also receives the voter addresses.
    Frame(NodeFrame),
}

/// Whether a session is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RenewalOutcome {
    /// A quorum renewed the session at some time after the request was sent.
    Renewed,
    /// The session is closed, and everything it held is lost.
    Gone,
}

/// State shared between the handles and the background task.
#[derive(Debug)]
struct ClientState {
    process: Incarnation,
    current: Mutex<CurrentConnection>,
    founding_id: OnceLock<ClusterId>,
    /// The highest cluster version that a node has reported; 0 before the first request for it.
    cluster_version: AtomicU16,
}

#[derive(Debug, Default)]
struct CurrentConnection {
    sender: Option<RequestSender>,
    node: Option<Connected>,
    /// Whether the node understands [`ClientRequest::Unsubscribe`].
    supports_unsubscribe: bool,
    last_error: String,
}

impl ClientState {
    fn current(&self) -> MutexGuard<'_, CurrentConnection> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn attach(&self, connection: &NodeConnection) {
        let mut current = self.current();
        (current.sender, current.node) = (Some(connection.sender.clone()), connection.node.clone());
        current.supports_unsubscribe = connection.supports_unsubscribe;
    }

    fn detach(&self) {
        let mut current = self.current();
        (current.sender, current.node) = (None, None);
    }

    fn last_error(&self) -> String {
        let last_error = self.current().last_error.clone();
        if last_error.is_empty() { String::from("still connecting") } else { last_error }
    }

    fn set_last_error(&self, last_error: &str) {
        last_error.clone_into(&mut self.current().last_error);
    }
}

/// A connection to any live node of a quorum. Clones share it, and it closes when the last one is
/// dropped.
#[derive(Debug, Clone)]
pub struct Client {
    shared: Arc<ClientState>,
    commands: mpsc::UnboundedSender<EngineCommand>,
    timeout: Duration,
}

impl Client {
    /// Connects to the first endpoint that responds. Requires a Tokio runtime. Cancel safe.
    ///
    /// # Errors
    /// [`ClientError::NoEndpoint`]; [`ClientError::Rejected`] if every endpoint refuses
    /// permanently; [`ClientError::Unreachable`] if none responds within the timeout.
    pub async fn connect(
        endpoints: Vec<Endpoint>,
        options: ClientOptions,
    ) -> Result<Self, ClientError> {
        let connect_timeout = options.timeout;
        if endpoints.iter().all(|endpoint| matches!(endpoint, Endpoint::Tcp(_))) {
            let addresses = endpoints.iter().map(ToString::to_string).collect();
            let resolved = tenure_tls::dns::prefetch(addresses, connect_timeout).await;
            resolved.map_err(|why| ClientError::Unreachable { within: connect_timeout, why })?;
        }
        let (client, connected) =
            Self::start(endpoints, Vec::new(), None, DiallerKind::Client, &options)?;
        match timeout(connect_timeout, connected).await {
            Ok(Ok(Ok(()))) => Ok(client),
            Ok(Ok(Err(error))) => Err(error),
            Ok(Err(_)) => Err(ClientError::Stopped),
            Err(_) => {
                Err(ClientError::Unreachable { within: connect_timeout, why: client.why_lost() })
            }
        }
    }

    /// Starts connecting a relay to one of these addresses, trying nodes with a log first.
    pub(crate) fn for_relay(
        addresses: Vec<String>,
        voters: Vec<String>,
        founding_id: Option<ClusterId>,
        dialler: DiallerKind,
        options: &ClientOptions,
    ) -> Result<Self, ClientError> {
        let endpoints = addresses.into_iter().map(Endpoint::Tcp).collect();
        Ok(Self::start(endpoints, voters, founding_id, dialler, options)?.0)
    }

    /// Starts the background task, which retries until it connects. The receiver resolves on the
    /// first connection, or when every endpoint refuses permanently.
    fn start(
        endpoints: Vec<Endpoint>,
        voters: Vec<String>,
        founding_id: Option<ClusterId>,
        dialler: DiallerKind,
        options: &ClientOptions,
    ) -> Result<(Self, oneshot::Receiver<Result<(), ClientError>>), ClientError> {
        if endpoints.is_empty() {
            return Err(ClientError::NoEndpoint);
        }
        let process = match options.process {
            Some(process) => process,
            None => this_process()?,
        };
        let (client, commands) = Self::new(process, options.timeout);
        let (connected_tx, connected) = oneshot::channel();
        let kind =
            if dialler == DiallerKind::Client { ClientKind::Client } else { ClientKind::Relay };
        let mut finder = Self::finder(kind, endpoints, dialler, process, options);
        finder.set_voters(voters);
        founding_id.inspect(|id| finder.set_founding(*id));
        // A relay needs no idle timer: it sends requests constantly and reports late responses.
        let idle = IdleTracker::new(options.silence, kind == ClientKind::Client);
        let engine =
            Engine::new(client.shared.clone(), commands, Some(finder), idle, Some(connected_tx));
        tokio::spawn(engine.run());
        Ok((client, connected))
    }

    fn finder(
        kind: ClientKind,
        endpoints: Vec<Endpoint>,
        dialler: DiallerKind,
        process: Incarnation,
        options: &ClientOptions,
    ) -> Finder {
        let (hello, dial_options) = Self::handshake(dialler, process, options);
        Finder::new(kind, endpoints, options.preference, hello, dial_options)
    }

    fn handshake(
        dialler: DiallerKind,
        process: Incarnation,
        options: &ClientOptions,
    ) -> (Hello, DialOptions) {
        let ClientOptions { cluster, silence, attempt, local_proof, .. } = *options;
        let hello = Hello {
            protocol: PROTOCOL,
            software: crate::SOFTWARE.to_owned(),
            cluster,
            dialler,
            incarnation: process,
            host: if local_proof { this_host() } else { anonymous_host() },
            reads_parts: true,
            versions: Versions::SUPPORTED,
        };
        let credentials = options.credentials.clone();
        let idle_timeout = silence * 4;
        let dial_options = DialOptions {
            timeout: attempt,
            idle_timeout,
            local_proof,
            credentials,
            address_index: 0,
        };
        (hello, dial_options)
    }

    /// Creates an in-process client from one end of a [`crate::transport::local_pair`]. The other
    /// end goes to [`crate::transport::Transport::attach`]. Requires a Tokio runtime, which need
    /// not be the node's.
    #[must_use]
    pub fn local(local: LocalClient) -> Self {
        Self::start_local(local, &ClientOptions::default(), None)
    }

    /// Like [`Client::local`], but falls back to `fallbacks` when the node stops, until
    /// [`Client::come_home`] is called.
    ///
    /// # Errors
    /// [`ClientError::NoEndpoint`].
    pub fn local_or(
        local: LocalClient,
        fallbacks: Vec<Endpoint>,
        options: &ClientOptions,
    ) -> Result<Self, ClientError> {
        if fallbacks.is_empty() {
            return Err(ClientError::NoEndpoint);
        }
        let finder = Self::finder(
            ClientKind::Client,
            fallbacks,
            DiallerKind::Client,
            local.process,
            options,
        );
        Ok(Self::start_local(local, options, Some(finder)))
    }

    /// Like [`Client::local`], but reconnects through the socket `file` after the node restarts.
    /// Never uses another node, because the caller displays this node's view.
    #[must_use]
    pub fn local_again(local: LocalClient, file: PathBuf, cluster: ClusterId) -> Self {
        let options = ClientOptions { cluster: Some(cluster), ..ClientOptions::default() };
        let endpoints = vec![Endpoint::Unix(file)];
        let finder = Self::finder(
            ClientKind::Mirror,
            endpoints,
            DiallerKind::Client,
            local.process,
            &options,
        );
        Self::start_local(local, &options, Some(finder))
    }

    fn start_local(local: LocalClient, options: &ClientOptions, finder: Option<Finder>) -> Self {
        let (client, commands) = Self::new(local.process, options.timeout);
        let idle = IdleTracker::new(options.silence, true);
        let mut engine = Engine::new(client.shared.clone(), commands, finder, idle, None);
        engine.start_with(NodeConnection::in_process(local));
        tokio::spawn(engine.run());
        client
    }

    /// Switches back to the in-process node after it was restarted. `local` must be for
    /// [`Client::process`].
    pub fn come_home(&self, local: LocalClient, node: Connected) {
        let _ = self.commands.send(EngineCommand::ReattachLocal(local, node));
    }

    fn new(
        process: Incarnation,
        timeout: Duration,
    ) -> (Self, mpsc::UnboundedReceiver<EngineCommand>) {
        let shared = Arc::new(ClientState {
            process,
            current: Mutex::default(),
            founding_id: OnceLock::new(),
            cluster_version: AtomicU16::new(0),
        });
        let (commands, receiver) = mpsc::unbounded_channel();
        (Self { shared, commands, timeout }, receiver)
    }

    /// Returns a handle to the same connection with a different request timeout.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// The process that this client represents. Its session and request ids must name it.
    #[must_use]
    pub fn process(&self) -> Incarnation {
        self.shared.process
    }

    /// The connected node. `None` while disconnected, and for an in-process node.
    #[must_use]
    pub fn connected(&self) -> Option<Connected> {
        self.shared.current().node.clone()
    }

    /// The random id that the cluster got when it was founded, once a node has reported it. From
    /// then on the client rejects nodes with a different founding id.
    #[must_use]
    pub fn founding(&self) -> Option<ClusterId> {
        self.shared.founding_id.get().copied()
    }

    /// The reason for the most recent disconnection or failure to connect.
    #[must_use]
    pub fn why_lost(&self) -> String {
        self.shared.last_error()
    }

    /// Sends a request, and resends it after each reconnect. [`ClientRequest::TransferQuorum`] is
    /// sent only once. Dropping the future stops the retries, but does not undo what was sent.
    ///
    /// # Errors
    /// [`ClientError`]; see [`ClientError::delivery_status`]. A reply is never `Unavailable`, `Denied` or
    /// `Part`.
    pub async fn ask(&self, request: ClientRequest) -> Result<Reply, ClientError> {
        let keys = match &request {
            ClientRequest::Records(RecordsRequest::Follow { keys, .. }) => keys.clone(),
            _ => None,
        };
        match self.send_request(request).await? {
            Reply::Part(part) => self.collect_parts(*part, keys).await,
            reply => Ok(reply),
        }
    }

    async fn send_request(&self, request: ClientRequest) -> Result<Reply, ClientError> {
        let (responder, response) = oneshot::channel();
        let command =
            EngineCommand::Request(Box::new(request), Caller::new(self.timeout, responder));
        self.commands.send(command).map_err(|_| ClientError::Stopped)?;
        response.await.map_err(|_| ClientError::Stopped)?
    }

    /// Submits a write under a fresh request id, retrying until it gets a response or times out. If
    /// the future is dropped, the write may or may not be applied.
    ///
    /// # Errors
    /// [`ClientError`]; [`ClientError::Unknown`] if it was sent but got no response. A refusal by
    /// the ledger is not an error but [`Outcome::Refused`].
    pub async fn write(&self, write: WriteRequest) -> Result<Outcome, ClientError> {
        self.write_as(self.fresh_request(), write).await
    }

    /// Like [`Client::write`], with a caller-chosen request id, so that it can be retried after
    /// [`ClientError::Unknown`]. Numbers from 2^63 up are reserved for the client.
    ///
    /// # Errors
    /// As [`Client::write`].
    pub async fn write_as(
        &self,
        request: RequestId,
        write: WriteRequest,
    ) -> Result<Outcome, ClientError> {
        match self.ask(ClientRequest::Write { request, write }).await? {
            Reply::Outcome(outcome) => Ok(outcome),
            reply => Err(ClientError::unexpected(&reply)),
        }
    }

    /// Executes a command. A cluster that is new or being upgraded may refuse it briefly, so this
    /// retries for most of the request timeout.
    ///
    /// # Errors
    /// As [`Client::write`]. If the cluster is still not ready, the outcome is [`Refusal::Later`].
    pub async fn command(&self, command: Command) -> Result<Outcome, ClientError> {
        // A job may have become overdue during its pause, so first give it time for its next run.
        if let Command::Resume { election } = &command {
            self.postpone_deadline(election).await;
        }
        self.send_command(command).await
    }

    async fn send_command(&self, command: Command) -> Result<Outcome, ClientError> {
        // Stop early, so that a caller with the same timeout still sees the refusal.
        let deadline = Instant::now() + self.timeout * 4 / 5;
        // Reuse one request id: another node may have accepted the command already. `Later` comes
        // from a node, so the ledger does not record it as the outcome.
        let request = self.fresh_request();
        loop {
            match self.write_as(request, WriteRequest::Command(command.clone())).await? {
                Outcome::Refused(Refusal::Later { .. }) if Instant::now() < deadline => {
                    sleep(NOT_READY_RETRY_DELAY).await;
                }
                outcome => return Ok(outcome),
            }
        }
    }

    /// Returns a request id that is unique within this process.
    #[must_use]
    pub fn fresh_request(&self) -> RequestId {
        static NEXT_NUMBER: AtomicU64 = AtomicU64::new(FIRST_INTERNAL_NUMBER);
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        RequestId { process: self.shared.process, number }
    }

    /// Renews a session. Treat the time just before the call as the send time, regardless of
    /// reconnects. Cancel safe.
    ///
    /// # Errors
    /// [`ClientError`]; the session may have been renewed anyway.
    pub async fn renew(&self, session: SessionId) -> Result<RenewalOutcome, ClientError> {
        match self.ask(ClientRequest::Renew { session }).await? {
            Reply::Renewed => Ok(RenewalOutcome::Renewed),
            Reply::Gone => Ok(RenewalOutcome::Gone),
            reply => Err(ClientError::unexpected(&reply)),
        }
    }

    /// Watches the leaders of the named elections and of all that match `prefix`, across
    /// reconnects.
    ///
    /// # Errors
    /// [`ClientError::Stopped`] when the client's runtime is gone.
    pub async fn watch(
        &self,
        elections: Vec<ElectionName>,
        prefix: Option<String>,
    ) -> Result<Watch, ClientError> {
        self.add_watch(Scope { elections, prefix, interest: Interest::Observes }).await
    }

    /// Like [`Client::watch`], but also reports every event ([`crate::wire::Push::events`]).
    ///
    /// # Errors
    /// As [`Client::watch`].
    pub async fn record(
        &self,
        elections: Vec<ElectionName>,
        prefix: Option<String>,
    ) -> Result<Watch, ClientError> {
        self.add_watch(Scope { elections, prefix, interest: Interest::Records }).await
    }

    async fn add_watch(&self, scope: Scope) -> Result<Watch, ClientError> {
        let (responder, watch) = oneshot::channel();
        self.commands
            .send(EngineCommand::Watch(scope, responder))
            .map_err(|_| ClientError::Stopped)?;
        watch.await.map_err(|_| ClientError::Stopped)
    }
}

/// Closes a channel and drops its messages, including those that are just being sent. Tokio would
/// keep these until the last sender is dropped, and their callers would wait forever.
pub(crate) fn close_and_drain<T>(receiver: &mut mpsc::UnboundedReceiver<T>) {
    receiver.close();
    loop {
        match receiver.try_recv() {
            Ok(_) => {}
            Err(mpsc::error::TryRecvError::Empty) => std::thread::sleep(Duration::from_millis(1)),
            Err(mpsc::error::TryRecvError::Disconnected) => return,
        }
    }
}

/// Returns this process's incarnation, generated on first use and again after a fork: a child's
/// death must not be mistaken for its parent's.
fn this_process() -> Result<Incarnation, ClientError> {
    static PROCESS: Mutex<Option<(u32, Incarnation)>> = Mutex::new(None);
    let mut cached = PROCESS.lock().unwrap_or_else(PoisonError::into_inner);
    let pid = std::process::id();
    if let Some((owner_pid, process)) = *cached
        && owner_pid == pid
    {
        return Ok(process);
    }
    let process = random_incarnation().map_err(|error| ClientError::Unreachable {
        within: Duration::ZERO,
        why: error.to_string(),
    })?;
    *cached = Some((pid, process));
    Ok(process)
}
