//! Prioritizes a node's incoming transport events.
//!
//! Clients may queue a hundred thousand requests at once. Three kinds of events skip that queue:
//! peer messages, because delayed heartbeats trigger an election; deaths, because a successor may
//! be waiting; and renewals, because granted leases would otherwise expire under load.
//!
//! **Invariant:** each client's events stay in order, and its death follows its last request,
//! because the transport reports it only after those were handled. The one exception is that
//! renewals overtake campaigns: a renewal confirms nothing about an election that the client has
//! not joined yet.

use std::collections::{BTreeMap, VecDeque};

use core::time::Duration;
use tenure_core::ledger::Command;
use tenure_replica::WriteRequest;
use tokio::sync::mpsc::UnboundedReceiver;

use super::{Driver, DriverEvent};
use crate::{
    clock,
    transport::TransportEvent,
    wire::{ClientFrame, ClientRequest},
};

/// Events handled before outputs are processed, so that a burst shares one flush.
const MAX_BATCH: usize = 64;
/// Like [`MAX_BATCH`], for client requests, which are usually cheap. A batch also ends after
/// [`REQUEST_TIME_BUDGET`].
const MAX_REQUEST_BATCH: usize = 256;
const REQUEST_TIME_BUDGET: Duration = Duration::from_millis(5);
/// A backlog up to this size takes negligible time, so its outputs are batched with the rest.
const SMALL_REQUEST_BATCH: usize = 16;

/// Queued events. The transport stops reading a connection that has too many queued.
#[derive(Debug)]
pub(super) struct Inbox {
    events: UnboundedReceiver<TransportEvent>,
    peer_events: VecDeque<TransportEvent>,
    deaths: VecDeque<TransportEvent>,
    renewals: VecDeque<TransportEvent>,
    client_events: VecDeque<TransportEvent>,
    /// The number of events per client in `client_events` that must not be overtaken.
    ordered_counts: BTreeMap<u64, usize>,
}

impl Inbox {
    pub(super) fn new(events: UnboundedReceiver<TransportEvent>) -> Self {
        let (peer_events, deaths, renewals, client_events) = Default::default();
        Self {
            events,
            peer_events,
            deaths,
            renewals,
            client_events,
            ordered_counts: BTreeMap::new(),
        }
    }

    /// Waits for the next event. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<TransportEvent> {
        let next = self.next_peer_event().or_else(|| self.next_death());
        match next.or_else(|| self.next_request()) {
            None => self.events.recv().await,
            event => event,
        }
    }

    pub(super) fn backlog(&mut self) -> usize {
        self.classify();
        self.peer_events.len() + self.deaths.len() + self.client_backlog()
    }

    fn client_backlog(&self) -> usize {
        self.renewals.len() + self.client_events.len()
    }

    fn next_peer_event(&mut self) -> Option<TransportEvent> {
        self.classify();
        pop_and_shrink(&mut self.peer_events)
    }

    fn next_death(&mut self) -> Option<TransportEvent> {
        pop_and_shrink(&mut self.deaths)
    }

    /// Renewals always go first, so that a client's later requests cannot overtake them.
    fn next_request(&mut self) -> Option<TransportEvent> {
        self.next_renewal().or_else(|| self.next_client_event())
    }

    fn next_renewal(&mut self) -> Option<TransportEvent> {
        pop_and_shrink(&mut self.renewals)
    }

    fn next_client_event(&mut self) -> Option<TransportEvent> {
        let event = pop_and_shrink(&mut self.client_events)?;
        debug_assert!(
            ordered_client(&event).is_none_or(|client| self.ordered_counts.contains_key(&client)),
            "`classify` counted the event"
        );
        if let Some(client) = ordered_client(&event)
            && let Some(count) = self.ordered_counts.get_mut(&client)
        {
            *count -= 1;
            if *count == 0 {
                self.ordered_counts.remove(&client);
            }
        }
        Some(event)
    }

    fn classify(&mut self) {
        while let Ok(event) = self.events.try_recv() {
            let queue = match &event {
                TransportEvent::PeerUp { .. }
                | TransportEvent::PeerAt { .. }
                | TransportEvent::Stranger { .. }
                | TransportEvent::PeerFrame { .. }
                | TransportEvent::PeerDown { .. }
                | TransportEvent::Rejected { .. } => &mut self.peer_events,
                TransportEvent::Died { .. } => &mut self.deaths,
                TransportEvent::ClientFrame { client, frame, .. }
                    if is_renewal(frame) && !self.ordered_counts.contains_key(client) =>
                {
                    &mut self.renewals
                }
                TransportEvent::ClientUp { .. }
                | TransportEvent::ClientFrame { .. }
                | TransportEvent::ClientDown { .. } => {
                    if let Some(client) = ordered_client(&event) {
                        *self.ordered_counts.entry(client).or_default() += 1;
                    }
                    &mut self.client_events
                }
            };
            queue.push_back(event);
        }
    }
}

/// Whether a lease, or the client's liveness check of this node, depends on the response.
fn is_renewal(frame: &ClientFrame) -> bool {
    matches!(
        frame.request,
        ClientRequest::Renew { .. } | ClientRequest::KeepAlive { .. } | ClientRequest::Ping
    )
}

/// The client whose later renewals must wait behind this event. `None` for a campaign, which they may
/// overtake.
fn ordered_client(event: &TransportEvent) -> Option<u64> {
    match event {
        TransportEvent::ClientFrame { frame, .. } if is_campaign(frame) => None,
        TransportEvent::ClientUp { client, .. }
        | TransportEvent::ClientFrame { client, .. }
        | TransportEvent::ClientDown { client } => Some(*client),
        _ => None,
    }
}

fn is_campaign(frame: &ClientFrame) -> bool {
    let ClientRequest::Write { write, .. } = &frame.request else { return false };
    matches!(write, WriteRequest::Command(Command::Campaign { .. }))
}

fn pop_and_shrink(queue: &mut VecDeque<TransportEvent>) -> Option<TransportEvent> {
    let next = queue.pop_front();
    if queue.is_empty() {
        // Release the memory of a burst.
        queue.shrink_to(MAX_BATCH);
    }
    next
}

impl Driver {
    /// Handles a batch of queued events: normally all peer events and deaths, and some client
    /// requests.
    pub(super) fn handle_batch(&mut self) {
        for _ in 0..MAX_BATCH {
            let next = self.disk_events.try_recv().ok().map(DriverEvent::Disk);
            let next = next.or_else(|| self.inbox.next_peer_event().map(DriverEvent::Transport));
            let Some(input) = next else { break };
            self.handle_event(input);
        }
        for _ in 0..MAX_BATCH {
            let Some(death) = self.inbox.next_death() else { break };
            self.on_transport(death);
        }
        // Process outputs now, or each step of a failover would wait for a full batch of requests.
        // Skip this if writes are pending, so that they enter the log together.
        if !self.needs_tick && self.inbox.client_backlog() > SMALL_REQUEST_BATCH {
            self.process_outputs();
        }
        let deadline = clock::moment() + REQUEST_TIME_BUDGET;
        for _ in 0..MAX_REQUEST_BATCH {
            let Some(event) = self.inbox.next_request() else { break };
            self.on_transport(event);
            if clock::moment() >= deadline {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::{
        CandidateId, ElectionName, Incarnation, NodeId, RequestId, SessionId, Value, WallTime,
        ledger::Precedence,
    };
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;
    use crate::{transport::FlowPermit, wire::Interest};

    const PROCESS: Incarnation = Incarnation::from_random(1);
    const SESSION: SessionId = SessionId { process: PROCESS, number: 1 };

    fn campaign() -> ClientRequest {
        let write = WriteRequest::Command(Command::Campaign {
            session: SESSION,
            election: ElectionName::new("e").unwrap(),
            candidate: CandidateId::new("me").unwrap(),
            value: Value::default(),
            precedence: Precedence::default(),
        });
        ClientRequest::Write { request: RequestId { process: PROCESS, number: 1 }, write }
    }

    fn subscription() -> ClientRequest {
        let interest = Interest::Contends;
        ClientRequest::Subscribe { elections: Vec::new(), prefix: None, interest }
    }

    /// Enqueues the requests, numbered from 1, and returns their numbers in processing order.
    async fn processing_order(
        requests: impl IntoIterator<Item = (u64, ClientRequest)>,
    ) -> Vec<u64> {
        let (events, events_rx) = unbounded_channel();
        let mut inbox = Inbox::new(events_rx);
        for (number, (client, request)) in (1..).zip(requests) {
            let frame = ClientFrame { number, request };
            let permit = FlowPermit::none();
            events.send(TransportEvent::ClientFrame { client, frame, permit }).unwrap();
        }
        let mut order = Vec::new();
        while inbox.backlog() > 0 {
            let Some(TransportEvent::ClientFrame { frame, .. }) = inbox.next().await else { break };
            order.push(frame.number);
        }
        assert!(inbox.ordered_counts.is_empty());
        order
    }

    /// Regression: a thousand processes lost their leases while campaigning for more elections.
    #[tokio::test]
    async fn renewal_overtakes_campaigns_even_of_same_client() {
        let renewal = ClientRequest::Renew { session: SESSION };
        let requests = (1..=1000).map(|client| (client, campaign())).chain([(7, renewal)]);
        let order = processing_order(requests).await;
        assert_eq!(order[0], 1001);
        assert_eq!(order[1..], (1..=1000).collect::<Vec<_>>());
    }

    /// A renewal handled after the disconnect would leak the client's state.
    #[tokio::test]
    async fn disconnect_is_handled_after_clients_renewals() {
        let (events, events_rx) = unbounded_channel();
        let mut inbox = Inbox::new(events_rx);
        for client in 1..=100 {
            let request = ClientRequest::Renew { session: SESSION };
            let frame = ClientFrame { number: 1, request };
            let permit = FlowPermit::none();
            events.send(TransportEvent::ClientFrame { client, frame, permit }).unwrap();
            events.send(TransportEvent::ClientDown { client }).unwrap();
        }
        assert_eq!(inbox.backlog(), 200);
        let mut renewed_clients = std::collections::BTreeSet::new();
        while let Some(event) = inbox.next_request() {
            match event {
                TransportEvent::ClientFrame { client, .. } => {
                    assert!(renewed_clients.insert(client));
                }
                TransportEvent::ClientDown { client } => assert!(renewed_clients.remove(&client)),
                other => panic!("{other:?}"),
            }
        }
        assert!(renewed_clients.is_empty() && inbox.ordered_counts.is_empty());
    }

    /// A client that fails over from another node must see what it missed before its session is
    /// renewed.
    #[tokio::test]
    async fn renewal_does_not_overtake_own_subscription() {
        let renewal = || ClientRequest::Renew { session: SESSION };
        let requests = [
            (1, campaign()),
            (1, subscription()),
            (1, renewal()),
            (2, renewal()),
            (1, campaign()),
            (1, ClientRequest::Ping),
        ];
        assert_eq!(processing_order(requests).await, [4, 1, 2, 3, 5, 6]);
    }

    /// Regression: heartbeats and a leader's death waited behind all earlier client requests.
    #[tokio::test]
    async fn peer_events_and_deaths_precede_client_events() {
        let (events, events_rx) = unbounded_channel();
        let mut inbox = Inbox::new(events_rx);
        for client in 1..=1000 {
            events.send(TransportEvent::ClientDown { client }).unwrap();
        }
        let id = NodeId::new(2).unwrap();
        let incarnation = Incarnation::from_random(2);
        let observed_at = WallTime::default();
        events.send(TransportEvent::Died { process: incarnation, observed: observed_at }).unwrap();
        events.send(TransportEvent::PeerUp { id, incarnation }).unwrap();
        assert_eq!(inbox.backlog(), 1002);
        let first = inbox.next().await;
        assert!(matches!(first, Some(TransportEvent::PeerUp { .. })), "{first:?}");
        let second = inbox.next().await;
        assert!(matches!(second, Some(TransportEvent::Died { .. })), "{second:?}");
        for number in 1..=1000 {
            let next = inbox.next().await;
            let is_next =
                matches!(next, Some(TransportEvent::ClientDown { client }) if client == number);
            assert!(is_next, "{next:?} as number {number}");
        }
        assert_eq!(inbox.backlog(), 0);
    }
}
