//! The event loop of a relay, a node without a log. It serves nearby processes, including its own
//! candidates, over one connection to a voter, and becomes a replica when promoted.

use core::time::Duration;
use tenure_core::{
    Incarnation, Moment,
    ledger::{Location, Role},
};
use tenure_protocol::server::{ClientRegistry, Relay, RelayEffect, RelayTimeouts};
use tenure_replica::StopReason;
use tokio::sync::mpsc::{Receiver, UnboundedReceiver};

use super::{
    NodeError, Notifier,
    client_sockets::ClientSockets,
    connections::{Connections, NodeInfo},
    driver::NodeCommand,
    health_log::HealthLog,
    identity::NodeContext,
    timer::Timer,
};
use crate::{
    client::{Client, ClientError, ClientEvent, ClientOptions},
    clock,
    transport::TransportEvent,
    wire::{ClientFrame, ClientRequest, DiallerKind, LatencyHistogram, NodeFrame, Reply},
};

/// Events handled before effects are processed.
const MAX_BATCH: usize = 64;
const MAX_FRAMES_PER_WRITE: usize = 64;
/// Warn after this long without a voter.
const NO_VOTER_WARN_DELAY: Duration = Duration::from_secs(5);

/// Why a relay stopped running.
pub(super) enum RelayExit {
    /// It was asked to stop (`None`), or failed for this reason.
    Stopped(Option<StopReason>),
    /// It was promoted to a replica.
    Promoted(Box<RelayHandoff>),
}

/// The state that a promoted relay passes to its replica.
pub(super) struct RelayHandoff {
    pub(super) context: NodeContext,
    pub(super) connections: Connections,
    pub(super) clients: ClientRegistry<ClientSockets>,
    /// Requests that have no response yet.
    pub(super) pending: Vec<(u64, ClientFrame)>,
}

enum RelayEvent {
    Transport(TransportEvent),
    Upstream(Option<ClientEvent>),
    Control(NodeCommand),
    Timer,
}

pub(super) struct RelayDriver {
    context: NodeContext,
    connections: Connections,
    relay: Relay<ClientSockets>,
    timer: Timer,
    upstream: Client,
    /// The process of the connected voter.
    voter_process: Option<Incarnation>,
    /// When to warn that no voter is reachable. The warning is logged once per outage.
    warn_at: Option<Moment>,
    health_log: HealthLog,
    upstream_events: Receiver<ClientEvent>,
    notifier: Notifier,
    exit: Option<ExitReason>,
}

enum ExitReason {
    Stopped(Option<StopReason>),
    Promoted,
}

impl RelayDriver {
    /// Starts serving, and connects to a voter in the background.
    pub(super) fn start(
        context: NodeContext,
        connections: Connections,
        notifier: Notifier,
    ) -> Result<Self, NodeError> {
        connections.transport.set_accepts_nodes(false);
        connections.transport.set_starting(true);
        let config = &context.config;
        let timeouts = RelayTimeouts::of(config.election_timeout);
        let identity = &context.identity;
        let options = ClientOptions {
            cluster: Some(identity.cluster),
            // A relay checks for idleness only when a keepalive is reported late, every half interval. With
            // a timeout just below one interval, the first report sends a ping, and the second disconnects.
            // An interval below 500 ms can take more reports.
            silence: timeouts.every.max(Duration::from_millis(500)) * 7 / 8,
            local_proof: config.local_proof,
            process: Some(connections.transport.identity().incarnation),
            preference: Some(identity.directory),
            credentials: context.credentials.clone(),
            ..ClientOptions::default()
        };
        let dialler = DiallerKind::Member {
            id: identity.node,
            name: identity.name.clone(),
            directory: identity.directory,
            at: Location { zone: config.zone.clone(), address: Some(context.address.clone()) },
        };
        let timer = Timer::new().map_err(|source| NodeError::Thread { source })?;
        let join_error =
            |source| NodeError::Join { contacts: context.addresses().join(", "), source };
        let upstream = Client::for_relay(
            context.addresses(),
            context.voters.clone(),
            connections.transport.founding(),
            dialler,
            &options,
        )
        .map_err(join_error)?;
        let upstream_events = upstream.subscribe_raw();
        let relay = Relay::new(ClientSockets::default(), timeouts);
        Ok(Self {
            context,
            connections,
            relay,
            health_log: HealthLog::default(),
            timer,
            upstream,
            voter_process: None,
            warn_at: Some(clock::moment() + NO_VOTER_WARN_DELAY),
            upstream_events,
            notifier,
            exit: None,
        })
    }

    pub(super) fn info(&self) -> NodeInfo {
        self.connections.info(&self.context.address)
    }

    pub(super) async fn run(mut self, control: &mut UnboundedReceiver<NodeCommand>) -> RelayExit {
        while self.exit.is_none() {
            let wake_at = self.relay.next_deadline();
            let wake_at = wake_at.unwrap_or_else(|| clock::moment() + Duration::from_secs(60));
            let wake_at = self.warn_at.map_or(wake_at, |deadline| wake_at.min(deadline));
            if let Err(reason) = self.timer.set(wake_at) {
                self.exit = Some(ExitReason::Stopped(Some(reason.into())));
                break;
            }
            let input = tokio::select! {
                biased;
                command = control.recv() => RelayEvent::Control(command.unwrap_or(NodeCommand::Stop)),
                event = self.upstream_events.recv() => RelayEvent::Upstream(event),
                Some(event) = self.connections.events.recv() => RelayEvent::Transport(event),
                () = self.timer.expired() => RelayEvent::Timer,
            };
            self.handle_event(input);
            for _ in 0..MAX_BATCH {
                let next =
                    self.upstream_events.try_recv().map(|event| RelayEvent::Upstream(Some(event)));
                let next =
                    next.or_else(|_| self.connections.events.try_recv().map(RelayEvent::Transport));
                match next {
                    Ok(input) => self.handle_event(input),
                    Err(_) => break,
                }
            }
            self.relay.flush(clock::moment());
            self.warn_if_no_voter(clock::moment());
            self.process_effects();
        }
        match self.exit {
            Some(ExitReason::Promoted) => {
                let Self { context, connections, relay, .. } = self;
                let (clients, pending) = relay.into_parts();
                RelayExit::Promoted(Box::new(RelayHandoff {
                    context,
                    connections,
                    clients,
                    pending,
                }))
            }
            Some(ExitReason::Stopped(reason)) => RelayExit::Stopped(reason),
            None => RelayExit::Stopped(None),
        }
    }

    fn handle_event(&mut self, input: RelayEvent) {
        match input {
            // The loop calls `flush` after every event, which does whatever is due.
            RelayEvent::Timer => {}
            RelayEvent::Upstream(Some(event)) => self.on_upstream(event),
            // The client drops a subscriber that reads too slowly, so subscribe again.
            RelayEvent::Upstream(None) => self.upstream_events = self.upstream.subscribe_raw(),
            RelayEvent::Control(NodeCommand::Attach(node_end)) => {
                self.connections.transport.attach(node_end);
            }
            RelayEvent::Control(NodeCommand::Stop) => self.exit = Some(ExitReason::Stopped(None)),
            RelayEvent::Transport(event) => self.on_transport(event),
        }
    }

    fn on_upstream(&mut self, event: ClientEvent) {
        let now = clock::moment();
        match event {
            ClientEvent::Connected(voter) => {
                tracing::info!(voter = %voter.name, "connected to a voter");
                (self.voter_process, self.warn_at) = (Some(voter.incarnation), None);
                self.relay.connected(now);
            }
            ClientEvent::Disconnected { why: reason } => {
                self.relay.disconnected(&reason);
                self.warn_at = Some(now + NO_VOTER_WARN_DELAY);
                // If the voter's process led an election, a local candidate takes over as soon as
                // another voter confirms the change. The relay knows this only for elections that
                // its clients observe.
                let has_local_successor =
                    self.voter_process.take().is_some_and(|voter| self.relay.is_next_after(voter));
                if has_local_successor || self.relay.has_pending_death_report() {
                    self.upstream.reconnect_now();
                }
            }
            ClientEvent::Refused { why: reason, outside } => {
                tracing::error!(target: "tenure_quorum::stops", %reason, "rejected by all voters");
                self.notifier.set_excluded(outside);
                self.exit = Some(ExitReason::Stopped(Some(reason.into())));
            }
            ClientEvent::Frame(NodeFrame::Answer { number, reply }) => {
                let reply = self.localize_reply(reply);
                self.relay.on_frame(NodeFrame::Answer { number, reply }, now);
            }
            ClientEvent::Frame(frame) => self.relay.on_frame(frame, now),
        }
    }

    fn warn_if_no_voter(&mut self, now: Moment) {
        if self.warn_at.take_if(|deadline| *deadline <= now).is_some() {
            let reason = self.upstream.why_lost();
            tracing::warn!("no voter is responding, retrying: {reason}");
        }
    }

    fn on_transport(&mut self, event: TransportEvent) {
        let now = clock::moment();
        match event {
            TransportEvent::ClientUp { client, process, member, to } => {
                self.relay.client_up(client, process);
                self.relay.sink().add(client, member, to);
            }
            TransportEvent::ClientFrame { client, frame, permit: _permit } => {
                self.relay.on_request(client, frame, now);
            }
            TransportEvent::ClientDown { client } => {
                self.relay.client_down(client, now);
                self.relay.sink().remove(client);
            }
            TransportEvent::Died { process, observed: observed_at } => {
                self.on_death(process, observed_at);
            }
            // Voters dial a node once they know that it keeps the log, and they retry.
            TransportEvent::PeerUp { .. }
            | TransportEvent::Stranger { .. }
            | TransportEvent::PeerAt { .. }
            | TransportEvent::PeerFrame { .. }
            | TransportEvent::PeerDown { .. }
            | TransportEvent::Rejected { .. } => {}
        }
    }

    fn on_death(&mut self, process: Incarnation, observed_at: tenure_core::WallTime) {
        if process != self.connections.transport.identity().incarnation {
            self.relay.died(process, observed_at, clock::moment());
            if self.voter_process.is_none() {
                // A successor may be waiting for a voter to learn of this death.
                self.upstream.reconnect_now();
            }
        }
    }

    fn process_effects(&mut self) {
        let transport = &self.connections.transport;
        if transport.founding().is_none()
            && let Some(founding) = self.upstream.founding()
        {
            self.context.directory.save_founding_id(founding);
            transport.set_founding(founding);
        }
        let mut queued_count = 0;
        while let Some(effect) = self.relay.poll() {
            if queued_count == MAX_FRAMES_PER_WRITE {
                self.upstream.flush();
                queued_count = 0;
            }
            match effect {
                RelayEffect::Post(frame) => {
                    self.post(frame);
                    queued_count += 1;
                }
                RelayEffect::Voters(addresses) => self.persist_voters(addresses),
                RelayEffect::Late(is_late) => self.on_late(is_late),
                RelayEffect::Role(Some(Role::Relay)) => {
                    self.connections.transport.set_starting(false);
                }
                RelayEffect::Role(Some(Role::Learner | Role::Voter)) => {
                    self.exit = Some(ExitReason::Promoted);
                    break;
                }
                RelayEffect::Role(None) => {
                    let reason = StopReason::Removed(self.context.identity.name.clone());
                    self.notifier.set_excluded(true);
                    self.exit = Some(ExitReason::Stopped(Some(reason)));
                }
            }
        }
        // Flush upstream first, so that renewals do not wait for writes to ten thousand clients.
        if queued_count > 0 {
            self.upstream.flush();
        }
        self.relay.sink().flush();
        self.relay.flushed(clock::moment());
    }

    /// Queues a request for the next flush. If the connection is lost, the request is resent after
    /// the reconnect.
    fn post(&mut self, frame: ClientFrame) {
        let number = frame.number;
        let is_unsubscribe = matches!(frame.request, ClientRequest::Unsubscribe { .. });
        let reason = match self.upstream.queue(frame) {
            Err(ClientError::Refused { why: reason }) => reason,
            // Report the failure, because clients wait for the unsubscribe before they can watch
            // the same elections again.
            Err(error @ ClientError::Busy) if is_unsubscribe => error.to_string(),
            _ => return,
        };
        let response = NodeFrame::Answer { number, reply: Reply::Denied { why: reason } };
        self.relay.on_frame(response, clock::moment());
    }

    /// Tells the client whether to look for another voter. If no local process leads or is about to, no
    /// lease is at risk, so the search is staggered (`set_late_in_calm`).
    fn on_late(&mut self, is_late: bool) {
        if is_late && !self.relay.may_lead() {
            self.upstream.set_late_in_calm();
        } else {
            self.upstream.set_late(is_late);
        }
        let reason = || String::from("no voter confirms its keepalives");
        self.health_log.on_quorum(!is_late, clock::moment(), reason);
    }

    /// Persists the voter addresses for the next start.
    fn persist_voters(&mut self, addresses: Vec<String>) {
        if addresses.is_empty() || addresses == self.context.voters {
            return;
        }
        if let Err(error) = self.context.directory.save_voters(&addresses) {
            tracing::warn!(%error, "failed to persist the voter addresses");
        }
        self.context.voters = addresses;
    }

    /// Replaces the voter's own details in a cluster view with this node's.
    fn localize_reply(&self, reply: Reply) -> Reply {
        let Reply::Cluster(mut view) = reply else { return reply };
        view.node = self.context.identity.name.clone();
        view.pid = std::process::id();
        crate::SOFTWARE.clone_into(&mut view.software);
        view.status.id = self.context.identity.node;
        view.status.role = tenure_replica::RaftRole::Relay;
        view.refused = self.connections.transport.refusals().counts();
        view.certificate = self.connections.transport.certificate();
        view.ending_clients = self.connections.transport.expiring_clients();
        // A relay has no log, and renewal latency is measured at the voter.
        (view.flushes, view.renewals) = (LatencyHistogram::default(), LatencyHistogram::default());
        Reply::Cluster(view)
    }
}
