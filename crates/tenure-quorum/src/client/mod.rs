//! The client of a quorum: asks, wishes and watches, whichever node is alive.
//!
//! A [`Client`] keeps one connection. When that breaks, or the node falls silent, `finder.rs` looks
//! for another node. On the machine of a node the client goes over to the node's unix socket, so that
//! the node holds its pidfd and can prove its death.
//!
//! Several addresses are first asked for their cluster: two clusters behind one URL would be two
//! leaders. The answers also tell which node is on this machine; the client prefers that one, and
//! goes back to it when it returns.
//!
//! - [`Client::ask`] and [`Client::wish`] repeat the *same* request over reconnects until it is
//!   answered or its time is up. A wish without an answer is [`ClientError::Unknown`], never
//!   "failed".
//! - [`Client::watch`] follows elections: a view never goes back, and silence is reported. A node that
//!   does not know how they stand is left for one that has a quorum.
//! - [`Client::post`] and [`Client::subscribe_raw`] give a contending driver the bare frames.
//!
//! **Invariant:** nothing here judges whether a lease is still valid; that is the candidate
//! machine's business, with the moments at which its caller sent.

mod endpoint;
mod engine;
mod error;
mod finder;
mod leader;
mod line;
mod options;
mod orders;
mod pending;
mod read;
mod silence;
#[cfg(test)]
mod tests;
mod watch;
mod watches;
mod work;

use std::{
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use tenure_core::{
    ClusterId, ElectionName, Incarnation, RequestId, SessionId,
    ledger::{Command, Outcome, Refusal, Versions},
};
use tenure_replica::Wish;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout},
};

pub use endpoint::{Address, Endpoint, is_loopback, parse_url};
pub use error::{ClientError, Fate};
pub use leader::ToLeader;
pub use line::Connected;
pub use options::ClientOptions;
pub use watch::{Watch, Watched};

use crate::{
    transport::{LocalClient, draw_incarnation, handshake::Dialling, this_host},
    wire::{
        AboutRecords, ClientFrame, Dialler, Hello, Host, Interest, NodeFrame, PROTOCOL, Question,
        Reply,
    },
};
use engine::Engine;
use finder::{ClientKind, Finder};
use line::{Line, LineSender};
use orders::Order;
use pending::{Caller, OWN_NUMBERS};
use silence::Silence;
use watch::Scope;

/// Raw events that may wait for their reader.
const RAW: usize = 65_536;
/// Pause before a cluster is asked again for what it cannot do yet.
const NOT_YET: Duration = Duration::from_millis(50);

/// A host that no node shares: nobody can prove the death of a process there.
fn elsewhere() -> Host {
    Host { boot: String::new(), pid_namespace: 0, pid: std::process::id() }
}

/// What happens on the connection, for users of [`Client::post`].
#[derive(Debug, Clone, PartialEq)]
pub enum ClientEvent {
    /// A node answers. Nothing that was posted before will be answered.
    Connected(Connected),
    /// The connection is gone; another one is being made.
    Disconnected {
        /// Why, in words.
        why: String,
    },
    /// Every node refuses this client for good.
    Refused {
        /// Why, in words.
        why: String,
        /// Whether the nodes speak the same version: then no other program would help.
        outside: bool,
    },
    /// An answer to a posted question, or a push (also of elections that only another user of this
    /// client follows). A relay also hears where the voters are.
    Frame(NodeFrame),
}

/// Whether a session is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// A quorum counts it as alive from some moment after the question was sent.
    Renewed,
    /// The session is not open: whatever it held is lost.
    Gone,
}

/// What the handles and the task share.
#[derive(Debug)]
struct ClientState {
    process: Incarnation,
    /// The way to the present node.
    present: Mutex<Present>,
    founding: OnceLock<ClusterId>,
    /// The cluster is known to have the version for work reports.
    keeps_work: AtomicBool,
}

#[derive(Debug, Default)]
struct Present {
    to: Option<LineSender>,
    about: Option<Connected>,
    /// Whether the node understands [`Question::Unsubscribe`].
    forgets: bool,
    why: String,
}

impl ClientState {
    fn present(&self) -> MutexGuard<'_, Present> {
        self.present.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn attach(&self, line: &Line) {
        let mut present = self.present();
        (present.to, present.about) = (Some(line.to.clone()), line.about.clone());
        present.forgets = line.forgets;
    }

    fn detach(&self) {
        let mut present = self.present();
        (present.to, present.about) = (None, None);
    }

    fn why(&self) -> String {
        let why = self.present().why.clone();
        if why.is_empty() { String::from("still connecting") } else { why }
    }

    fn set_why(&self, why: &str) {
        why.clone_into(&mut self.present().why);
    }
}

/// A connection with whichever node of a quorum is alive. Clones share it; it ends with the
/// last of them.
#[derive(Debug, Clone)]
pub struct Client {
    shared: Arc<ClientState>,
    orders: mpsc::UnboundedSender<Order>,
    timeout: Duration,
}

impl Client {
    /// Connects with the first of these endpoints that answers. Needs a runtime. Cancel safe:
    /// a dropped attempt leaves nothing behind.
    ///
    /// # Errors
    /// [`ClientError::NoEndpoint`]; [`ClientError::Rejected`] when every endpoint refuses for
    /// good; [`ClientError::Unreachable`] when none has answered within the timeout.
    pub async fn connect(
        endpoints: Vec<Endpoint>,
        options: ClientOptions,
    ) -> Result<Self, ClientError> {
        let within = options.timeout;
        let (client, connected) = Self::begin(endpoints, Vec::new(), Dialler::Client, &options)?;
        match timeout(within, connected).await {
            Ok(Ok(Ok(()))) => Ok(client),
            Ok(Ok(Err(error))) => Err(error),
            Ok(Err(_)) => Err(ClientError::Stopped),
            Err(_) => Err(ClientError::Unreachable { within, why: client.why_lost() }),
        }
    }

    /// Begins to connect a relay with one of these addresses, first with those of nodes that keep the log.
    pub(crate) fn for_relay(
        addresses: Vec<String>,
        voters: Vec<String>,
        dialler: Dialler,
        options: &ClientOptions,
    ) -> Result<Self, ClientError> {
        let endpoints = addresses.into_iter().map(Endpoint::Tcp).collect();
        Ok(Self::begin(endpoints, voters, dialler, options)?.0)
    }

    /// Begins to connect, and goes on until it succeeds. The receiver hears of the first
    /// connection, or that every endpoint refuses for good.
    fn begin(
        endpoints: Vec<Endpoint>,
        voters: Vec<String>,
        dialler: Dialler,
        options: &ClientOptions,
    ) -> Result<(Self, oneshot::Receiver<Result<(), ClientError>>), ClientError> {
        if endpoints.is_empty() {
            return Err(ClientError::NoEndpoint);
        }
        let process = match options.process {
            Some(process) => process,
            None => this_process()?,
        };
        let (client, orders) = Self::new(process, options.timeout);
        let (first, connected) = oneshot::channel();
        let kind = if dialler == Dialler::Client { ClientKind::Client } else { ClientKind::Relay };
        let mut finder = Self::finder(kind, endpoints, dialler, process, options);
        finder.learn(voters);
        // A relay asks for something all the time, and says when an answer is late.
        let silence = Silence::new(options.silence, kind == ClientKind::Client);
        let engine = Engine::new(client.shared.clone(), orders, Some(finder), silence, Some(first));
        tokio::spawn(engine.run());
        Ok((client, connected))
    }

    fn finder(
        kind: ClientKind,
        endpoints: Vec<Endpoint>,
        dialler: Dialler,
        process: Incarnation,
        options: &ClientOptions,
    ) -> Finder {
        let ClientOptions { cluster, silence, attempt, local_proof, .. } = *options;
        let hello = Hello {
            protocol: PROTOCOL,
            software: crate::SOFTWARE.to_owned(),
            cluster,
            dialler,
            incarnation: process,
            host: if local_proof { this_host() } else { elsewhere() },
            reads_boards: false,
            reads_parts: true,
            speaks: Versions::HERE,
        };
        let credentials = options.credentials.clone();
        let silence = silence * 4;
        let how = Dialling { deadline: attempt, silence, local_proof, credentials, turn: 0 };
        Finder::new(kind, endpoints, options.preference, hello, how)
    }

    /// A client of a node in the same process, without a socket: one end of
    /// [`crate::transport::local_pair`], whose other end goes to
    /// [`crate::transport::Transport::attach`]. Needs a runtime, which may be another than the
    /// node's.
    #[must_use]
    pub fn local(end: LocalClient) -> Self {
        Self::served(end, &ClientOptions::default(), None)
    }

    /// Like [`Client::local`], and when that node stops, through these others until [`Client::come_home`].
    ///
    /// # Errors
    /// [`ClientError::NoEndpoint`].
    pub fn local_or(
        end: LocalClient,
        others: Vec<Endpoint>,
        options: &ClientOptions,
    ) -> Result<Self, ClientError> {
        if others.is_empty() {
            return Err(ClientError::NoEndpoint);
        }
        let finder =
            Self::finder(ClientKind::Client, others, Dialler::Client, end.process, options);
        Ok(Self::served(end, options, Some(finder)))
    }

    /// Like [`Client::local`], and when that node has stopped, through the next one that has the
    /// same socket file. A program that shows what this node says asks no other node.
    #[must_use]
    pub fn local_again(end: LocalClient, file: PathBuf, cluster: ClusterId) -> Self {
        let options = ClientOptions { cluster: Some(cluster), ..ClientOptions::default() };
        let endpoints = vec![Endpoint::Unix(file)];
        let finder =
            Self::finder(ClientKind::Mirror, endpoints, Dialler::Client, end.process, &options);
        Self::served(end, &options, Some(finder))
    }

    fn served(end: LocalClient, options: &ClientOptions, finder: Option<Finder>) -> Self {
        let (client, orders) = Self::new(end.process, options.timeout);
        let silence = Silence::new(options.silence, true);
        let mut engine = Engine::new(client.shared.clone(), orders, finder, silence, None);
        engine.begin_with(Line::within(end));
        tokio::spawn(engine.run());
        client
    }

    /// The node in this process was started again, for the same [`Client::process`]: it serves from
    /// now on.
    pub fn come_home(&self, end: LocalClient, about: Connected) {
        // Without its task there is nothing to serve.
        let _ = self.orders.send(Order::Home(end, about));
    }

    fn new(process: Incarnation, timeout: Duration) -> (Self, mpsc::UnboundedReceiver<Order>) {
        let shared = Arc::new(ClientState {
            process,
            present: Mutex::default(),
            founding: OnceLock::new(),
            keeps_work: AtomicBool::new(false),
        });
        let (orders, ordered) = mpsc::unbounded_channel();
        (Self { shared, orders, timeout }, ordered)
    }

    /// A handle of this connection with another time for each question.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// The process that this client speaks for: its sessions and requests must name it.
    #[must_use]
    pub fn process(&self) -> Incarnation {
        self.shared.process
    }

    /// The node that it is connected with now. None without a connection, and in the node's
    /// own process.
    #[must_use]
    pub fn connected(&self) -> Option<Connected> {
        self.shared.present().about.clone()
    }

    /// The random id of this founding of the cluster, once a node has reported it. From then on the
    /// client uses no node with another one.
    #[must_use]
    pub fn founding(&self) -> Option<ClusterId> {
        self.shared.founding.get().copied()
    }

    /// Why there was no connection when there was none last, in words.
    #[must_use]
    pub fn why_lost(&self) -> String {
        self.shared.why()
    }

    /// Asks one question, again after each reconnect, except [`Question::TransferQuorum`],
    /// which is sent once. Dropping the future withdraws the question; what was sent stays
    /// sent.
    ///
    /// # Errors
    /// [`ClientError`]; see [`ClientError::fate`]. A reply is never `Unavailable`, `Denied` or
    /// `Part`.
    pub async fn ask(&self, question: Question) -> Result<Reply, ClientError> {
        let keys = match &question {
            Question::Records(AboutRecords::Follow { keys, .. }) => keys.clone(),
            _ => None,
        };
        match self.ask_once(question).await? {
            Reply::Part(part) => self.whole(*part, keys).await,
            reply => Ok(reply),
        }
    }

    async fn ask_once(&self, question: Question) -> Result<Reply, ClientError> {
        let (answer, answered) = oneshot::channel();
        let order = Order::Ask(Box::new(question), Caller::new(self.timeout, answer));
        self.orders.send(order).map_err(|_| ClientError::Stopped)?;
        answered.await.map_err(|_| ClientError::Stopped)?
    }

    /// Has a wish carried out, under a fresh request id, which is repeated until it is answered
    /// or the time is up. Dropping the future leaves it open whether it is carried out.
    ///
    /// # Errors
    /// [`ClientError`]; [`ClientError::Unknown`] when it was sent and never answered. A refusal
    /// by the ledger is not an error but [`Outcome::Refused`].
    pub async fn wish(&self, wish: Wish) -> Result<Outcome, ClientError> {
        self.wish_as(self.fresh_request(), wish).await
    }

    /// Like [`Client::wish`], under a request id that the caller chose, so that it can be sent
    /// again after [`ClientError::Unknown`]. Numbers from 2^63 on are the client's own.
    ///
    /// # Errors
    /// As [`Client::wish`].
    pub async fn wish_as(&self, request: RequestId, wish: Wish) -> Result<Outcome, ClientError> {
        match self.ask(Question::Wish { request, wish }).await? {
            Reply::Outcome(outcome) => Ok(outcome),
            reply => Err(ClientError::unexpected(&reply)),
        }
    }

    /// Has a command carried out. A cluster that has just begun, or is being upgraded, may not take
    /// it for a moment: this waits for that, for most of the time of one question.
    ///
    /// # Errors
    /// As [`Client::wish`]. If the cluster still does not take it, that is an outcome,
    /// [`Refusal::Later`].
    pub async fn command(&self, command: Command) -> Result<Outcome, ClientError> {
        // A caller that waits no longer than for one question still hears why it was not done.
        let until = Instant::now() + self.timeout * 4 / 5;
        // One request throughout: another node may have taken it before this one was asked. That a
        // cluster is not ready yet is the word of a node, which the ledger does not remember.
        let request = self.fresh_request();
        loop {
            match self.wish_as(request, Wish::Command(command.clone())).await? {
                Outcome::Refused(Refusal::Later { .. }) if Instant::now() < until => {
                    sleep(NOT_YET).await;
                }
                outcome => return Ok(outcome),
            }
        }
    }

    /// A request id that no other request of this process has.
    #[must_use]
    pub fn fresh_request(&self) -> RequestId {
        static NUMBERS: AtomicU64 = AtomicU64::new(OWN_NUMBERS);
        let number = NUMBERS.fetch_add(1, Ordering::Relaxed);
        RequestId { process: self.shared.process, number }
    }

    /// Renews a session. The moment before the call is when the renewal was sent, whatever
    /// reconnects it took. Cancel safe.
    ///
    /// # Errors
    /// [`ClientError`]; the session may have been renewed all the same.
    pub async fn renew(&self, session: SessionId) -> Result<Renewal, ClientError> {
        match self.ask(Question::Renew { session }).await? {
            Reply::Renewed => Ok(Renewal::Renewed),
            Reply::Gone => Ok(Renewal::Gone),
            reply => Err(ClientError::unexpected(&reply)),
        }
    }

    /// Follows who leads elections, given by name, and all whose name begins with a prefix, over
    /// all reconnects.
    ///
    /// # Errors
    /// [`ClientError::Stopped`] when the client's runtime is gone.
    pub async fn watch(
        &self,
        elections: Vec<ElectionName>,
        prefix: Option<String>,
    ) -> Result<Watch, ClientError> {
        self.follow(Scope { elections, prefix, interest: Interest::Observes }).await
    }

    /// Like [`Client::watch`], and tells every change by itself ([`crate::wire::Push::events`]).
    ///
    /// # Errors
    /// As [`Client::watch`].
    pub async fn record(
        &self,
        elections: Vec<ElectionName>,
        prefix: Option<String>,
    ) -> Result<Watch, ClientError> {
        self.follow(Scope { elections, prefix, interest: Interest::Records }).await
    }

    async fn follow(&self, scope: Scope) -> Result<Watch, ClientError> {
        let (answer, watch) = oneshot::channel();
        self.orders.send(Order::Watch(scope, answer)).map_err(|_| ClientError::Stopped)?;
        watch.await.map_err(|_| ClientError::Stopped)
    }

    /// Sends a frame to the node that is connected now, within this call when the socket takes
    /// it; never waits and never repeats. Its answer comes to [`Client::subscribe_raw`]. The
    /// number must be below 2^63.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`] without a connection, [`ClientError::Busy`] when too much
    /// waits, [`ClientError::Refused`] for a number or a length that is not allowed, and for what an
    /// older node cannot read. Nothing was sent then.
    pub fn post(&self, frame: ClientFrame) -> Result<(), ClientError> {
        self.way(&frame)?.send(frame)
    }

    /// Like [`Client::post`], but the frame waits for [`Client::flush`]: several leave in one write.
    pub(crate) fn queue(&self, frame: ClientFrame) -> Result<(), ClientError> {
        self.way(&frame)?.queue(frame)
    }

    /// Sends what waits.
    pub(crate) fn flush(&self) {
        let to = self.shared.present().to.clone();
        if let Some(to) = to {
            to.flush();
        }
    }

    /// The way of a frame to the node that is connected now.
    fn way(&self, frame: &ClientFrame) -> Result<LineSender, ClientError> {
        if frame.number >= OWN_NUMBERS {
            let why = String::from("numbers of posted frames must be below 2^63");
            return Err(ClientError::Refused { why });
        }
        let (to, forgets) = {
            let present = self.shared.present();
            (present.to.clone(), present.forgets)
        };
        match to {
            // An older node would end the connection.
            Some(_) if !forgets && matches!(frame.question, Question::Unsubscribe { .. }) => {
                let why = String::from("this node is older, and does not forget what is watched");
                Err(ClientError::Refused { why })
            }
            Some(to) => Ok(to),
            None => Err(ClientError::Unreachable { within: Duration::ZERO, why: self.why_lost() }),
        }
    }

    /// Reports that a response is overdue, or that one has arrived. While one is overdue, the client
    /// tries other nodes and moves to the first that has a quorum; see [`tenure_protocol::finder`].
    pub fn set_late(&self, is_late: bool) {
        let order = if is_late { Order::Late { hurries: true } } else { Order::Answered };
        // When the task has ended, there is nothing to mend.
        let _ = self.orders.send(order);
    }

    /// Says that an answer is late on which no leadership depends. The same follows, but when many are served
    /// by the same node, each waits for its turn.
    pub fn set_late_in_calm(&self) {
        let _ = self.orders.send(Order::Late { hurries: false });
    }

    /// Between two nodes: the next one is dialled now, however many others have lost the last one, too.
    pub(crate) fn hurry(&self) {
        // When the task has ended, there is nothing to look for.
        let _ = self.orders.send(Order::Hurry);
    }

    /// Everything that happens on the connection from now on, beginning with
    /// [`ClientEvent::Connected`] when there is one over a socket. A reader that lets more than
    /// 65536 events wait is let go of: its channel ends, and it must subscribe again.
    #[must_use]
    pub fn subscribe_raw(&self) -> mpsc::Receiver<ClientEvent> {
        let (sender, events) = mpsc::channel(RAW);
        // When the task has ended, so does the channel.
        let _ = self.orders.send(Order::SubscribeRaw(sender));
        events
    }
}

/// One number for the whole process, drawn when it is first needed, and again in a process
/// that was forked from it: the death of a child must not be taken for its parent's.
fn this_process() -> Result<Incarnation, ClientError> {
    static PROCESS: Mutex<Option<(u32, Incarnation)>> = Mutex::new(None);
    let mut known = PROCESS.lock().unwrap_or_else(PoisonError::into_inner);
    let pid = std::process::id();
    if let Some((owner, process)) = *known
        && owner == pid
    {
        return Ok(process);
    }
    let process = draw_incarnation().map_err(|error| ClientError::Unreachable {
        within: Duration::ZERO,
        why: error.to_string(),
    })?;
    *known = Some((pid, process));
    Ok(process)
}
