//! What has come over the connections of a node, and in which order it is taken in.
//!
//! A hundred clients may ask for a hundred thousand things at once. What other nodes say does not wait
//! behind that: who hears no heartbeat for as long asks for votes. Nor does a death, since somebody may
//! lead after it, nor a renewal: what the crowd was granted would be lost again while it asks for more.
//!
//! **Invariant:** what comes from one client stays in order, its death after its last words. The
//! transport tells of that when they were dealt with. Only its campaigns are overtaken, by renewals: these
//! say nothing about an election for which the client does not contend yet.

use std::collections::{BTreeMap, VecDeque};

use core::time::Duration;
use tenure_core::ledger::Command;
use tenure_replica::Wish;
use tokio::sync::mpsc::UnboundedReceiver;

use super::{Driver, Happening};
use crate::{
    clock,
    transport::TransportEvent,
    wire::{ClientFrame, Question},
};

/// Events taken in before what follows from them is carried out: a burst shares one flush.
const BURST: usize = 64;
/// Like [`BURST`], for what clients ask. Questions take little time as a rule, and no more of them
/// are taken in after [`MOMENT`].
const QUESTIONS: usize = 256;
const MOMENT: Duration = Duration::from_millis(5);
/// So few questions take no time that counts: what follows from them leaves together with the rest.
const FEW: usize = 16;

/// What waits to be taken in. Connections are not read on while too much of theirs does.
#[derive(Debug)]
pub(super) struct Inbox {
    events: UnboundedReceiver<TransportEvent>,
    of_nodes: VecDeque<TransportEvent>,
    deaths: VecDeque<TransportEvent>,
    renewals: VecDeque<TransportEvent>,
    of_clients: VecDeque<TransportEvent>,
    /// How much of that came from each client and must not be overtaken.
    ordered: BTreeMap<u64, usize>,
}

impl Inbox {
    pub(super) fn new(events: UnboundedReceiver<TransportEvent>) -> Self {
        let (of_nodes, deaths, renewals, of_clients) = Default::default();
        Self { events, of_nodes, deaths, renewals, of_clients, ordered: BTreeMap::new() }
    }

    /// The next event, once there is one. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<TransportEvent> {
        let next = self.next_of_node().or_else(|| self.next_death());
        match next.or_else(|| self.next_question()) {
            None => self.events.recv().await,
            event => event,
        }
    }

    /// How much waits.
    pub(super) fn waiting(&mut self) -> usize {
        self.sort();
        self.of_nodes.len() + self.deaths.len() + self.questions()
    }

    fn questions(&self) -> usize {
        self.renewals.len() + self.of_clients.len()
    }

    fn next_of_node(&mut self) -> Option<TransportEvent> {
        self.sort();
        next(&mut self.of_nodes)
    }

    fn next_death(&mut self) -> Option<TransportEvent> {
        next(&mut self.deaths)
    }

    /// Renewals always come first: what their client said after them must not overtake them either.
    fn next_question(&mut self) -> Option<TransportEvent> {
        self.next_renewal().or_else(|| self.next_of_client())
    }

    fn next_renewal(&mut self) -> Option<TransportEvent> {
        next(&mut self.renewals)
    }

    fn next_of_client(&mut self) -> Option<TransportEvent> {
        let event = next(&mut self.of_clients)?;
        if let Some(client) = in_order(&event)
            && let Some(waiting) = self.ordered.get_mut(&client)
        {
            *waiting -= 1;
            if *waiting == 0 {
                self.ordered.remove(&client);
            }
        }
        Some(event)
    }

    fn sort(&mut self) {
        while let Ok(event) = self.events.try_recv() {
            let queue = match &event {
                TransportEvent::PeerUp { .. }
                | TransportEvent::PeerAt { .. }
                | TransportEvent::Stranger { .. }
                | TransportEvent::PeerFrame { .. }
                | TransportEvent::PeerDown { .. }
                | TransportEvent::Rejected { .. } => &mut self.of_nodes,
                TransportEvent::Died { .. } => &mut self.deaths,
                TransportEvent::ClientFrame { client, frame, .. }
                    if renews(frame) && !self.ordered.contains_key(client) =>
                {
                    &mut self.renewals
                }
                TransportEvent::ClientUp { .. }
                | TransportEvent::ClientFrame { .. }
                | TransportEvent::ClientDown { .. } => {
                    if let Some(client) = in_order(&event) {
                        *self.ordered.entry(client).or_default() += 1;
                    }
                    &mut self.of_clients
                }
            };
            queue.push_back(event);
        }
    }
}

/// Whether somebody's lease, or its belief that this node is there, depends on the answer.
fn renews(frame: &ClientFrame) -> bool {
    matches!(frame.question, Question::Renew { .. } | Question::KeepAlive { .. } | Question::Ping)
}

/// The client of whose words none may overtake this.
fn in_order(event: &TransportEvent) -> Option<u64> {
    match event {
        TransportEvent::ClientFrame { frame, .. } if campaigns(frame) => None,
        TransportEvent::ClientUp { client, .. }
        | TransportEvent::ClientFrame { client, .. }
        | TransportEvent::ClientDown { client } => Some(*client),
        _ => None,
    }
}

fn campaigns(frame: &ClientFrame) -> bool {
    let Question::Wish { wish, .. } = &frame.question else { return false };
    matches!(wish, Wish::Command(Command::Campaign { .. }))
}

fn next(queue: &mut VecDeque<TransportEvent>) -> Option<TransportEvent> {
    let next = queue.pop_front();
    if queue.is_empty() {
        // After a crowd: an idle node is small.
        queue.shrink_to(BURST);
    }
    next
}

impl Driver {
    /// Takes in what has come meanwhile: all that nodes say, as a rule, all deaths, and some of what
    /// clients do.
    pub(super) fn take_in_more(&mut self) {
        for _ in 0..BURST {
            let next = self.disk_events.try_recv().ok().map(Happening::Disk);
            let next = next.or_else(|| self.inbox.next_of_node().map(Happening::Transport));
            let Some(happening) = next else { break };
            self.take_in(happening);
        }
        for _ in 0..BURST {
            let Some(death) = self.inbox.next_death() else { break };
            self.on_transport(death);
        }
        // Each step on the way to the next leader would wait until a crowd was answered. What clients have
        // asked enters the log together.
        if !self.asked && self.inbox.questions() > FEW {
            self.carry_out();
        }
        let until = clock::moment() + MOMENT;
        for _ in 0..QUESTIONS {
            let Some(event) = self.inbox.next_question() else { break };
            self.on_transport(event);
            if clock::moment() >= until {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::{
        CandidateId, ElectionName, Incarnation, NodeId, RequestId, SessionId, Value, WallTime,
        ledger::Standing,
    };
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;
    use crate::{transport::Hold, wire::Interest};

    const PROCESS: Incarnation = Incarnation::from_random(1);
    const SESSION: SessionId = SessionId { process: PROCESS, number: 1 };

    fn campaign() -> Question {
        let wish = Wish::Command(Command::Campaign {
            session: SESSION,
            election: ElectionName::new("e").unwrap(),
            candidate: CandidateId::new("me").unwrap(),
            value: Value::default(),
            standing: Standing::default(),
        });
        Question::Wish { request: RequestId { process: PROCESS, number: 1 }, wish }
    }

    fn subscription() -> Question {
        let interest = Interest::Contends;
        Question::Subscribe { elections: Vec::new(), prefix: None, interest }
    }

    /// Lets clients ask this, in this order, and gives the numbers of the questions in the order in which
    /// they are taken in.
    async fn taken_in(asked: impl IntoIterator<Item = (u64, Question)>) -> Vec<u64> {
        let (events, received) = unbounded_channel();
        let mut inbox = Inbox::new(received);
        for (number, (client, question)) in (1..).zip(asked) {
            let (frame, hold) = (ClientFrame { number, question }, Hold::none());
            events.send(TransportEvent::ClientFrame { client, frame, hold }).unwrap();
        }
        let mut order = Vec::new();
        while inbox.waiting() > 0 {
            let Some(TransportEvent::ClientFrame { frame, .. }) = inbox.next().await else { break };
            order.push(frame.number);
        }
        assert!(inbox.ordered.is_empty());
        order
    }

    /// A thousand processes lost what they had been granted while they asked for more.
    #[tokio::test]
    async fn a_renewal_comes_before_campaigns_also_of_the_same_client() {
        let renewal = Question::Renew { session: SESSION };
        let asked = (1..=1000).map(|client| (client, campaign())).chain([(7, renewal)]);
        let order = taken_in(asked).await;
        assert_eq!(order[0], 1001);
        assert_eq!(order[1..], (1..=1000).collect::<Vec<_>>());
    }

    /// Taken in after the end of its connection, it would leave a trace of the client for good.
    #[tokio::test]
    async fn the_end_of_a_client_comes_after_all_its_renewals() {
        let (events, received) = unbounded_channel();
        let mut inbox = Inbox::new(received);
        for client in 1..=100 {
            let question = Question::Renew { session: SESSION };
            let (frame, hold) = (ClientFrame { number: 1, question }, Hold::none());
            events.send(TransportEvent::ClientFrame { client, frame, hold }).unwrap();
            events.send(TransportEvent::ClientDown { client }).unwrap();
        }
        assert_eq!(inbox.waiting(), 200);
        let mut renewed = std::collections::BTreeSet::new();
        while let Some(event) = inbox.next_question() {
            match event {
                TransportEvent::ClientFrame { client, .. } => assert!(renewed.insert(client)),
                TransportEvent::ClientDown { client } => assert!(renewed.remove(&client)),
                other => panic!("{other:?}"),
            }
        }
        assert!(renewed.is_empty() && inbox.ordered.is_empty());
    }

    /// Whoever comes over from another node is to hear what it has missed before its session is renewed.
    #[tokio::test]
    async fn a_renewal_does_not_overtake_what_its_client_wants_to_hear() {
        let renewal = || Question::Renew { session: SESSION };
        let asked = [
            (1, campaign()),
            (1, subscription()),
            (1, renewal()),
            (2, renewal()),
            (1, campaign()),
            (1, Question::Ping),
        ];
        assert_eq!(taken_in(asked).await, [4, 1, 2, 3, 5, 6]);
    }

    /// A heartbeat waited behind all that clients had asked before it came, and so did the death of a
    /// leader.
    #[tokio::test]
    async fn what_nodes_say_and_deaths_come_before_what_clients_have_asked() {
        let (events, received) = unbounded_channel();
        let mut inbox = Inbox::new(received);
        for client in 1..=1000 {
            events.send(TransportEvent::ClientDown { client }).unwrap();
        }
        let (id, incarnation) = (NodeId::new(2).unwrap(), Incarnation::from_random(2));
        let observed = WallTime::default();
        events.send(TransportEvent::Died { process: incarnation, observed }).unwrap();
        events.send(TransportEvent::PeerUp { id, incarnation }).unwrap();
        assert_eq!(inbox.waiting(), 1002);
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
        assert_eq!(inbox.waiting(), 0);
    }
}
