//! The client's background task. It maintains one connection across node failures.
//!
//! One loop waits for commands from the `Client` handles, frames from the node, results of the finder, and
//! a timer. The finder decides when to dial another node, even while one is connected. On each new
//! connection, the engine subscribes the watches again and resends the pending calls.

use std::{sync::Arc, time::Duration};

use tenure_core::{ClusterId, ElectionName, View};
use tokio::{
    sync::{
        mpsc::{self, UnboundedReceiver, error::TrySendError},
        oneshot,
    },
    time::{Instant, sleep_until},
};

use super::{
    Client, ClientError, ClientEvent, ClientState,
    command::EngineCommand,
    connection::{NodeConnection, RequestSender},
    embedded::{EmbeddedNode, OtherNodes},
    finder::{ClientKind, FindResult, Finder, Target, or_pending},
    frame_numbers::{
        FIRST_INTERNAL_NUMBER, MIN_SUBSCRIBE_NUMBER, PING_NUMBER, SUBSCRIBE_NUMBER, VOTERS_NUMBER,
    },
    idle::{IdleAction, IdleTracker},
    pending::PendingCalls,
    watches::Watches,
};
use crate::{
    tls::Credentials,
    wire::{ClientFrame, ClientRequest, DiallerKind, NodeFrame, RecordsRequest, Rejected, Reply},
};

/// Refresh the voter addresses after this many idle timeouts: older nodes do not push changes.
const VOTERS_REFRESH_FACTOR: u32 = 60;

pub(super) struct Engine {
    shared: Arc<ClientState>,
    commands: UnboundedReceiver<EngineCommand>,
    connection: Option<NodeConnection>,
    /// `None` if only the in-process node may be used.
    finder: Option<Finder>,
    embedded_node: Option<EmbeddedNode>,
    /// The finder was created only to leave the lagging in-process node, and is dropped when the client
    /// returns to it.
    is_finder_temporary: bool,
    pending: PendingCalls,
    watches: Watches,
    /// The client has long-polled for record changes. A node without a quorum would report no
    /// changes forever, so the client must leave such a node.
    follows_records: bool,
    subscribers: Vec<mpsc::Sender<ClientEvent>>,
    /// The caller that waits for the first connection.
    first_connect: Option<oneshot::Sender<Result<(), ClientError>>>,
    idle_tracker: IdleTracker,
    /// When a frame last arrived. A node that only accepts and closes connections does not count.
    last_received: Instant,
    /// Whether the current node has sent a frame. A connection that ends without one counts as a failed
    /// attempt, so that the client backs off instead of reconnecting in a tight loop.
    has_responded: bool,
    refresh_voters_at: Instant,
    /// Whether the watches were notified that no node is reachable.
    is_outage_reported: bool,
}

impl Drop for Engine {
    fn drop(&mut self) {
        super::close_and_drain(&mut self.commands);
    }
}

impl Engine {
    pub(super) fn new(
        shared: Arc<ClientState>,
        commands: UnboundedReceiver<EngineCommand>,
        finder: Option<Finder>,
        idle_tracker: IdleTracker,
        first_connect: Option<oneshot::Sender<Result<(), ClientError>>>,
    ) -> Self {
        Self {
            shared,
            commands,
            connection: None,
            pending: PendingCalls::new(finder.as_ref().is_some_and(Finder::has_several_addresses)),
            finder,
            embedded_node: None,
            is_finder_temporary: false,
            follows_records: false,
            watches: Watches::default(),
            subscribers: Vec::new(),
            first_connect,
            idle_tracker,
            last_received: Instant::now(),
            has_responded: true,
            refresh_voters_at: Instant::now(),
            is_outage_reported: false,
        }
    }

    /// Starts with a connection to the in-process node.
    pub(super) fn start_with(&mut self, connection: NodeConnection) {
        self.shared.attach(&connection);
        self.with_finder(|finder| finder.on_connected(&connection, None));
        self.connection = Some(connection);
    }

    /// Runs until the last handle is dropped.
    pub(super) async fn run(mut self) {
        let _cert_watcher =
            self.finder.as_ref().and_then(Finder::credentials).map(Credentials::spawn_watcher);
        self.with_finder(Finder::advance);
        let timer = sleep_until(self.next_deadline());
        tokio::pin!(timer);
        loop {
            // Every frame postpones the deadline. An occasional early wakeup is cheaper than
            // resetting the timer for each frame.
            let deadline = self.next_deadline();
            if timer.is_elapsed() || deadline < timer.deadline() {
                timer.as_mut().reset(deadline);
            }
            tokio::select! {
                biased;
                command = self.commands.recv() => match command {
                    Some(command) => self.on_command(command),
                    None => break,
                },
                number = self.watches.next_dropped() => {
                    let requests = self.watches.remove(number);
                    self.unsubscribe(requests);
                }
                frame = or_pending(self.connection.as_mut().map(NodeConnection::next)) => match frame {
                    Ok(frame) => self.on_frame(frame),
                    Err(reason) => self.on_connection_lost(&reason),
                },
                discovery = or_pending(self.finder.as_mut().map(Finder::next)) => self.on_discovery(discovery),
                lag = or_pending(self.embedded_node.as_mut().map(EmbeddedNode::next_change)) => match lag {
                    Some(others) => self.leave_embedded_node(others),
                    None => self.return_to_embedded_node(),
                },
                () = &mut timer => self.on_timer(),
            }
        }
        self.shared.detach();
    }

    fn with_finder(&mut self, action: impl FnOnce(&mut Finder)) {
        if let Some(finder) = &mut self.finder {
            action(finder);
        }
    }

    fn sender(&self) -> Option<RequestSender> {
        self.connection.as_ref().map(|connection| connection.sender.clone())
    }

    fn on_command(&mut self, command: EngineCommand) {
        match command {
            EngineCommand::Request(request, caller) => {
                if !self.follows_records
                    && matches!(*request, ClientRequest::Records(RecordsRequest::Follow { .. }))
                {
                    self.follows_records = true;
                    self.update_observing();
                }
                self.pending.add(*request, caller, self.sender().as_ref());
            }
            EngineCommand::Watch(scope, responder) => {
                let outage_reason = self.is_outage_reported.then(|| self.shared.last_error());
                let watch = self.watches.add(scope, outage_reason.as_deref());
                self.watches.subscribe_pending(self.sender().as_ref());
                self.update_observing();
                let _ = responder.send(watch);
            }
            EngineCommand::SubscribeRaw(sender) => {
                if let Some(node) =
                    self.connection.as_ref().and_then(|connection| connection.node.clone())
                {
                    // The channel is new and empty.
                    let _ = sender.try_send(ClientEvent::Connected(node));
                }
                self.subscribers.push(sender);
            }
            EngineCommand::ResponseOverdue { is_urgent } => {
                self.idle_tracker.is_urgent = is_urgent;
                self.on_response_overdue();
                if !self.idle_tracker.uses_timer {
                    self.check_idle(Instant::now());
                }
                if is_urgent {
                    self.with_finder(Finder::reconnect_now);
                }
            }
            EngineCommand::ResponseReceived => self.with_finder(Finder::on_response),
            EngineCommand::ReconnectNow => self.with_finder(Finder::reconnect_now),
            EngineCommand::SetEmbeddedNode(node) => self.embedded_node = Some(node),
            EngineCommand::ReattachLocal(local_client, node) => {
                self.disconnect("the in-process node was restarted");
                self.on_connected(NodeConnection::reattached(local_client, node), None);
            }
        }
    }

    /// Moves to another node while the in-process (embedded) node lags behind the quorum. A client that was
    /// given no other addresses has no finder, so it gets a temporary one.
    fn leave_embedded_node(&mut self, OtherNodes { endpoints, options }: OtherNodes) {
        if let (None, Some(connection)) = (&self.finder, &self.connection) {
            let process = self.shared.process;
            let mut finder = Client::finder(
                ClientKind::Client,
                endpoints,
                DiallerKind::Client,
                process,
                &options,
            );
            self.shared.founding_id.get().inspect(|id| finder.set_founding(**id));
            finder.on_connected(connection, None);
            (self.finder, self.is_finder_temporary) = (Some(finder), true);
            self.update_observing();
        }
        self.with_finder(Finder::leave_in_process_node);
    }

    fn return_to_embedded_node(&mut self) {
        let Some(node) = &self.embedded_node else { return };
        let (local_client, node) = (node.connect)();
        self.finder.take_if(|_| self.is_finder_temporary);
        self.disconnect("the in-process node has caught up");
        self.on_connected(NodeConnection::reattached(local_client, node), None);
    }

    /// Sends unsubscribe requests, if the node supports them.
    fn unsubscribe(&mut self, requests: Vec<ClientRequest>) {
        if self.connection.as_ref().is_some_and(|connection| connection.supports_unsubscribe) {
            requests.into_iter().for_each(|request| self.send(SUBSCRIBE_NUMBER, request));
        }
        self.update_observing();
    }

    fn update_observing(&mut self) {
        let is_observing = self.follows_records || !self.watches.is_empty();
        self.with_finder(|finder| finder.set_observing(is_observing));
    }

    /// Handles an overdue response. How soon other nodes are tried depends on whether the current
    /// node has a quorum.
    fn on_response_overdue(&mut self) {
        self.with_finder(Finder::on_response_overdue);
        if self.socket().is_some() {
            self.probe_quorum();
        }
    }

    /// Asks whether the node has a quorum. The election's name does not matter: a node without a quorum
    /// reports every election as `Unknown`.
    fn probe_quorum(&self) {
        if let Ok(election) = ElectionName::new("any") {
            self.send(PING_NUMBER, ClientRequest::View { election });
        }
    }

    fn on_founding_id(&mut self, founding_id: ClusterId) {
        self.shared.founding_id.get_or_init(|| founding_id);
        self.with_finder(|finder| finder.set_founding(founding_id));
    }

    /// Handles the result of a connection attempt. A new connection replaces the current one, unless that
    /// would lose the outcome of a call that cannot be resent. A failed attempt is reported only while no
    /// node is connected.
    fn on_discovery(&mut self, discovery: FindResult) {
        let Some(finder) = &mut self.finder else { return };
        match discovery {
            FindResult::Node(connection, target) if !self.pending.blocks_failover() => {
                self.disconnect("switched to a better node");
                self.on_connected(*connection, Some(target));
            }
            FindResult::TwoClusters => {
                let reason = finder.failure_reason();
                tracing::error!("stopped campaigning through these addresses: {reason}");
                self.on_connection_lost(&reason);
            }
            _ if self.connection.is_some() => finder.advance(),
            _ => {
                finder.advance();
                self.shared.set_last_error(&finder.failure_reason());
                if let Some(error) = finder.fatal_error() {
                    self.on_fatal_error(error);
                }
            }
        }
    }

    fn on_connected(&mut self, connection: NodeConnection, target: Option<Target>) {
        self.idle_tracker.on_connected(Instant::now());
        self.has_responded = false;
        if let Some(founding_id) = connection.founding_id {
            self.on_founding_id(founding_id);
        }
        self.shared.attach(&connection);
        self.with_finder(|finder| finder.on_connected(&connection, target));
        if let Some(node) = &connection.node {
            tracing::debug!(node = %node.name, local = node.local, "connected");
            self.broadcast(ClientEvent::Connected(node.clone()));
        }
        self.watches.on_reconnect();
        self.watches.subscribe_pending(Some(&connection.sender));
        self.pending.on_connected(&connection.sender);
        self.connection = Some(connection);
        self.refresh_voters();
        if let Some(first_connect) = self.first_connect.take() {
            let _ = first_connect.send(Ok(()));
        }
    }

    /// Handles a refusal by every node. The finder keeps retrying while a handle exists.
    fn on_fatal_error(&mut self, error: ClientError) {
        // A TLS failure is not final, because certificates can be replaced at run time.
        let is_final = !matches!(error, ClientError::Untrusted { .. });
        let reason = error.to_string();
        // Every refusal means that the cluster excludes this client, except a protocol version mismatch,
        // which says nothing about that.
        let is_excluded =
            !matches!(error, ClientError::Rejected { why: Rejected::Protocol { .. }, .. });
        if let Some(first_connect) = self.first_connect.take() {
            let _ = first_connect.send(Err(error));
        }
        if is_final {
            self.broadcast(ClientEvent::Refused { why: reason, outside: is_excluded });
        }
    }

    fn disconnect(&mut self, reason: &str) {
        if self.connection.take().is_some() {
            tracing::debug!("disconnected: {reason}");
            self.shared.detach();
            self.shared.set_last_error(reason);
            self.pending.on_disconnected(reason);
            self.broadcast(ClientEvent::Disconnected { why: reason.to_owned() });
        }
    }

    fn on_connection_lost(&mut self, reason: &str) {
        self.disconnect(reason);
        match &mut self.finder {
            Some(finder) => finder.on_disconnected(self.has_responded),
            // Later requests wait for their timeout, since the node may restart. Failing them
            // immediately would make retrying callers spin.
            None => self.pending.fail_all(reason),
        }
    }

    /// Routes a response by its [number](super::frame_numbers), from the highest range to the lowest.
    fn on_frame(&mut self, frame: NodeFrame) {
        self.last_received = Instant::now();
        self.idle_tracker.on_frame_received(self.last_received);
        (self.has_responded, self.is_outage_reported) = (true, false);
        if let NodeFrame::Answer { reply: Reply::Alive { clients, .. }, .. } = frame {
            self.with_finder(|finder| finder.set_clients(clients));
        }
        match frame {
            NodeFrame::Answer { number: VOTERS_NUMBER, reply: Reply::Voters(ref addresses) } => {
                if addresses.is_empty() {
                    // The node has no log yet, and may be gone before the next regular refresh.
                    self.refresh_voters_at = Instant::now() + self.idle_tracker.base_timeout;
                } else {
                    self.with_finder(|finder| finder.set_voters(addresses.clone()));
                    self.with_finder(Finder::advance);
                }
                // A relay persists the voter addresses.
                if self.finder.as_ref().is_some_and(Finder::is_relay) {
                    self.broadcast(ClientEvent::Frame(frame));
                }
            }
            NodeFrame::Answer { reply: Reply::Founding(id), .. } => self.on_founding_id(id),
            NodeFrame::Answer { number: PING_NUMBER, reply: Reply::View(observation) } => {
                self.on_view(&observation.view);
            }
            NodeFrame::Answer { number, reply: Reply::Denied { why: reason } }
                if (MIN_SUBSCRIBE_NUMBER..SUBSCRIBE_NUMBER).contains(&number) =>
            {
                let requests = self.watches.on_denied(number, &reason);
                self.unsubscribe(requests);
            }
            NodeFrame::Answer {
                number: number @ MIN_SUBSCRIBE_NUMBER..,
                reply: Reply::Subscribed,
            } => {
                self.watches
                    .on_subscribed(number)
                    .into_iter()
                    .for_each(|request| self.send(SUBSCRIBE_NUMBER, request));
            }
            NodeFrame::Answer { number: MIN_SUBSCRIBE_NUMBER.., .. } => {}
            NodeFrame::Answer { number, reply } if number >= FIRST_INTERNAL_NUMBER => {
                if self.pending.on_response(number, reply) {
                    self.with_finder(Finder::on_response);
                }
            }
            NodeFrame::Answer { .. } | NodeFrame::Contests(_) => {
                self.broadcast(ClientEvent::Frame(frame));
            }
            NodeFrame::Push(push) => {
                self.on_view(&push.observation.view);
                let push = Arc::new(*push);
                self.watches.on_push(&push);
                if !self.subscribers.is_empty() {
                    let push = Box::new(Arc::unwrap_or_clone(push));
                    self.broadcast(ClientEvent::Frame(NodeFrame::Push(push)));
                }
            }
        }
    }

    /// An `Unknown` view means that the node has no quorum.
    fn on_view(&mut self, view: &View) {
        self.with_finder(|finder| finder.set_has_quorum(*view != View::Unknown));
    }

    /// Requests the voter addresses. All other nodes may have been replaced by the time the current
    /// node fails.
    fn refresh_voters(&mut self) {
        self.refresh_voters_at =
            Instant::now() + self.idle_tracker.base_timeout * VOTERS_REFRESH_FACTOR;
        self.send(VOTERS_NUMBER, ClientRequest::Voters);
    }

    fn send(&self, number: u64, request: ClientRequest) {
        if let Some(connection) = &self.connection
            && let Err(error) = connection.sender.send(ClientFrame { number, request })
        {
            tracing::warn!("failed to send a request: {error}");
        }
    }

    /// Sends an event to all raw subscribers, dropping any whose channel is full.
    fn broadcast(&mut self, event: ClientEvent) {
        // `repeat_n` avoids a clone in the common case of one subscriber.
        let mut copies = std::iter::repeat_n(event, self.subscribers.len());
        self.subscribers.retain(|sender| {
            let Some(event) = copies.next() else { return true };
            match sender.try_send(event) {
                Ok(()) => true,
                Err(TrySendError::Closed(_)) => false,
                Err(TrySendError::Full(_)) => {
                    tracing::warn!("dropping a raw subscriber that is too slow");
                    false
                }
            }
        });
    }

    fn on_timer(&mut self) {
        let now = Instant::now();
        self.pending.tick(self.sender().as_ref(), &self.shared.last_error());
        if self.pending.check_overdue() {
            self.on_response_overdue();
        }
        if self.watches.next_deadline().is_some_and(|deadline| now >= deadline) {
            self.watches.subscribe_pending(self.sender().as_ref());
        }
        if self.idle_tracker.uses_timer {
            self.check_idle(now);
        }
        if self.voters_refresh_deadline().is_some_and(|deadline| now >= deadline) {
            self.refresh_voters();
        }
        self.with_finder(Finder::advance);
        if self.outage_report_deadline().is_some_and(|deadline| now >= deadline) {
            self.is_outage_reported = true;
            let timeout = self.idle_tracker.base_timeout;
            let reason = self.shared.last_error();
            self.watches.report_outage(&format!("no response for {timeout:?}: {reason}"));
        }
    }

    /// The connection, if it uses a socket. An in-process connection has no idle timeout.
    fn socket(&self) -> Option<&NodeConnection> {
        self.connection.as_ref().filter(|connection| !connection.is_in_process())
    }

    /// Pings an idle node, and disconnects if it does not respond.
    fn check_idle(&mut self, now: Instant) {
        let Some(buffered_bytes) = self.socket().map(NodeConnection::buffered_bytes) else {
            return;
        };
        match self.idle_tracker.poll(buffered_bytes, now) {
            Some(IdleAction::Ping) => {
                self.send(PING_NUMBER, ClientRequest::Ping);
                // A node that loses its quorum pushes nothing about records, or about a prefix
                // without elections.
                if self.follows_records || self.watches.has_prefix_watches() {
                    self.probe_quorum();
                }
            }
            Some(IdleAction::Disconnect(idle_time)) => {
                self.on_connection_lost(&format!("the connection timed out after {idle_time:.1?}"));
            }
            None => {}
        }
    }

    /// When to refresh the voter addresses, if connected and able to fail over.
    fn voters_refresh_deadline(&self) -> Option<Instant> {
        (self.connection.is_some() && self.finder.is_some()).then_some(self.refresh_voters_at)
    }

    /// When to notify the watches that no node is reachable.
    fn outage_report_deadline(&self) -> Option<Instant> {
        (self.connection.is_none() && !self.is_outage_reported)
            .then(|| self.last_received + self.idle_tracker.base_timeout)
    }

    fn next_deadline(&self) -> Instant {
        let has_idle_timer = self.idle_tracker.uses_timer && self.socket().is_some();
        let deadlines = [
            has_idle_timer.then(|| self.idle_tracker.next_deadline()),
            self.finder.as_ref().and_then(Finder::next_deadline),
            self.pending.next_deadline(),
            self.watches.next_deadline(),
            self.voters_refresh_deadline(),
            self.outage_report_deadline(),
        ];
        let next = deadlines.into_iter().flatten().min();
        next.unwrap_or_else(|| Instant::now() + Duration::from_secs(3600))
    }
}
