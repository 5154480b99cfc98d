//! A relay, a node without a log: it serves the processes near it, its own candidates among them,
//! through one connection with a voter, and becomes a replica when it is enrolled.

use core::time::Duration;
use tenure_core::{
    Incarnation, Moment,
    ledger::{Location, Role},
};
use tenure_protocol::server::{Audience, Effect, Pace, Relay};
use tokio::sync::mpsc::{Receiver, UnboundedReceiver};

use super::{
    NodeError, Voice,
    alarm::Alarm,
    connections::{About, Connections},
    driver::Control,
    guests::Guests,
    identity::Seat,
};
use crate::{
    client::{Client, ClientError, ClientEvent, ClientOptions},
    clock,
    transport::TransportEvent,
    wire::{ClientFrame, Dialler, NodeFrame, Question, Reply, Times},
};

/// Events taken in before what follows from them is carried out.
const BURST: usize = 64;
/// Questions to the voter that leave with one write.
const IN_ONE_WRITE: usize = 64;
/// A node that has looked for a voter for so long says it.
const LONG: Duration = Duration::from_secs(5);

/// How the life of a relay ended.
pub(super) enum RelayEnd {
    /// The relay was asked to stop, or must, with the reason.
    Stopped(Option<String>),
    /// The node is to keep the log from now on.
    Enrolled(Box<Legacy>),
}

/// What a relay leaves to the replica that it becomes.
pub(super) struct Legacy {
    pub(super) joined: Seat,
    pub(super) connections: Connections,
    pub(super) guests: Audience<Guests>,
    /// Questions that were not answered yet.
    pub(super) open: Vec<(u64, ClientFrame)>,
}

enum Happening {
    Transport(TransportEvent),
    Upstream(Option<ClientEvent>),
    Control(Control),
    Time,
}

/// The state of the loop.
pub(super) struct Member {
    joined: Seat,
    connections: Connections,
    relay: Relay<Guests>,
    alarm: Alarm,
    upstream: Client,
    /// The process of the voter that is asked.
    voter: Option<Incarnation>,
    /// When to say that there is none. Once is enough, until one was there.
    says_at: Option<Moment>,
    heard: Receiver<ClientEvent>,
    voice: Voice,
    over: Option<Exit>,
}

/// Why the loop is left.
enum Exit {
    Stopped(Option<String>),
    Enrolled,
}

impl Member {
    /// Begins to serve; the voters are looked for meanwhile.
    pub(super) fn start(
        joined: Seat,
        connections: Connections,
        voice: Voice,
    ) -> Result<Self, NodeError> {
        connections.transport.take_nodes(false);
        let config = &joined.config;
        let pace = Pace::of(config.election_timeout);
        let identity = &joined.identity;
        let options = ClientOptions {
            cluster: Some(identity.cluster),
            // Over when a keepalive has been late twice.
            silence: pace.every.max(Duration::from_millis(500)) * 7 / 8,
            local_proof: config.local_proof,
            process: Some(connections.transport.identity().incarnation),
            preference: Some(identity.directory),
            credentials: joined.credentials.clone(),
            ..ClientOptions::default()
        };
        let dialler = Dialler::Member {
            id: identity.node,
            name: identity.name.clone(),
            directory: identity.directory,
            at: Location { zone: config.zone.clone(), address: Some(joined.address.clone()) },
        };
        let alarm = Alarm::new().map_err(|source| NodeError::Thread { source })?;
        let failed = |source| NodeError::Join { contacts: joined.addresses().join(", "), source };
        let upstream =
            Client::for_relay(joined.addresses(), joined.voters.clone(), dialler, &options)
                .map_err(failed)?;
        let heard = upstream.subscribe_raw();
        let relay = Relay::new(Guests::default(), pace);
        Ok(Self {
            joined,
            connections,
            relay,
            alarm,
            upstream,
            voter: None,
            says_at: Some(clock::moment() + LONG),
            heard,
            voice,
            over: None,
        })
    }

    pub(super) fn about(&self) -> About {
        self.connections.about(&self.joined.address)
    }

    pub(super) async fn run(mut self, control: &mut UnboundedReceiver<Control>) -> RelayEnd {
        while self.over.is_none() {
            let next = self.relay.next_deadline();
            let next = next.unwrap_or_else(|| clock::moment() + Duration::from_secs(60));
            let next = self.says_at.map_or(next, |at| next.min(at));
            if let Err(why) = self.alarm.set(next) {
                self.over = Some(Exit::Stopped(Some(why)));
                break;
            }
            let happening = tokio::select! {
                biased;
                order = control.recv() => Happening::Control(order.unwrap_or(Control::Stop)),
                event = self.heard.recv() => Happening::Upstream(event),
                Some(event) = self.connections.events.recv() => Happening::Transport(event),
                () = self.alarm.rings() => Happening::Time,
            };
            self.take_in(happening);
            for _ in 0..BURST {
                let next = self.heard.try_recv().map(|event| Happening::Upstream(Some(event)));
                let next =
                    next.or_else(|_| self.connections.events.try_recv().map(Happening::Transport));
                match next {
                    Ok(happening) => self.take_in(happening),
                    Err(_) => break,
                }
            }
            self.relay.flush(clock::moment());
            self.say_if_alone(clock::moment());
            self.carry_out();
        }
        match self.over {
            Some(Exit::Enrolled) => {
                let Self { joined, connections, relay, .. } = self;
                let (guests, open) = relay.hand_over();
                RelayEnd::Enrolled(Box::new(Legacy { joined, connections, guests, open }))
            }
            Some(Exit::Stopped(why)) => RelayEnd::Stopped(why),
            None => RelayEnd::Stopped(None),
        }
    }

    fn take_in(&mut self, happening: Happening) {
        match happening {
            Happening::Time => {}
            Happening::Upstream(Some(event)) => self.on_upstream(event),
            Happening::Upstream(None) => self.heard = self.upstream.subscribe_raw(),
            Happening::Control(Control::Attach(ends)) => self.connections.transport.attach(ends),
            Happening::Control(Control::Stop) => self.over = Some(Exit::Stopped(None)),
            Happening::Transport(event) => self.on_transport(event),
        }
    }

    fn on_upstream(&mut self, event: ClientEvent) {
        let now = clock::moment();
        match event {
            ClientEvent::Connected(voter) => {
                tracing::info!(voter = %voter.name, "asks this voter from now on");
                (self.voter, self.says_at) = (Some(voter.incarnation), None);
                self.relay.connected(now);
            }
            ClientEvent::Disconnected { why } => {
                self.relay.disconnected(&why);
                self.says_at = Some(now + LONG);
                // If that was the leader's process, somebody here leads as soon as another voter can
                // say so. What nobody here observes, this node does not know.
                let is_next =
                    self.voter.take().is_some_and(|voter| self.relay.is_next_after(voter));
                if is_next || self.relay.reports_a_death() {
                    self.upstream.hurry();
                }
            }
            ClientEvent::Refused { why, outside } => {
                tracing::error!(target: "tenure_quorum::stops", %why, "no voter takes this node");
                self.voice.ends(outside);
                self.over = Some(Exit::Stopped(Some(why)));
            }
            ClientEvent::Frame(NodeFrame::Answer { number, reply }) => {
                let reply = self.in_own_name(reply);
                self.relay.heard(NodeFrame::Answer { number, reply }, now);
            }
            ClientEvent::Frame(frame) => self.relay.heard(frame, now),
        }
    }

    fn say_if_alone(&mut self, now: Moment) {
        if self.says_at.take_if(|at| *at <= now).is_some() {
            let why = self.upstream.why_lost();
            tracing::warn!("no voter answers this node, which goes on asking ({why})");
        }
    }

    fn on_transport(&mut self, event: TransportEvent) {
        let now = clock::moment();
        match event {
            TransportEvent::ClientUp { client, process, member, to } => {
                self.relay.client_up(client, process);
                self.relay.outlet().add(client, member, to);
            }
            TransportEvent::ClientFrame { client, frame, hold: _hold } => {
                self.relay.asked(client, frame, now);
            }
            TransportEvent::ClientDown { client } => {
                self.relay.client_down(client, now);
                self.relay.outlet().remove(client);
            }
            TransportEvent::Died { process, observed } => self.on_death(process, observed),
            // Voters speak to a node once they know that it keeps the log; they try again.
            TransportEvent::PeerUp { .. }
            | TransportEvent::Stranger { .. }
            | TransportEvent::PeerAt { .. }
            | TransportEvent::PeerFrame { .. }
            | TransportEvent::PeerDown { .. }
            | TransportEvent::Rejected { .. } => {}
        }
    }

    fn on_death(&mut self, process: Incarnation, observed: tenure_core::WallTime) {
        if process != self.connections.transport.identity().incarnation {
            self.relay.died(process, observed, clock::moment());
            if self.voter.is_none() {
                // Somebody may lead once a voter hears of it.
                self.upstream.hurry();
            }
        }
    }

    fn carry_out(&mut self) {
        let transport = &self.connections.transport;
        if transport.founding().is_none()
            && let Some(founding) = self.upstream.founding()
        {
            transport.set_founding(founding);
        }
        let mut posted = 0;
        while let Some(effect) = self.relay.poll() {
            if posted == IN_ONE_WRITE {
                self.upstream.flush();
                posted = 0;
            }
            match effect {
                Effect::Post(frame) => {
                    self.post(frame);
                    posted += 1;
                }
                Effect::Voters(addresses) => self.remember(addresses),
                Effect::Late(true) if !self.relay.may_lead() => self.upstream.set_late_in_calm(),
                Effect::Late(is_late) => self.upstream.set_late(is_late),
                Effect::Role(Some(Role::Relay)) => {}
                Effect::Role(Some(Role::Learner | Role::Voter)) => {
                    self.over = Some(Exit::Enrolled);
                    break;
                }
                Effect::Role(None) => {
                    let why = tenure_replica::removed(&self.joined.identity.name);
                    self.voice.ends(true);
                    self.over = Some(Exit::Stopped(Some(why)));
                }
            }
        }
        // A renewal does not wait until ten thousand clients have been written to.
        if posted > 0 {
            self.upstream.flush();
        }
        self.relay.outlet().flush();
        self.relay.flushed(clock::moment());
    }

    /// Asks the voter with the next flush. What is lost with the connection is asked again on the next
    /// one.
    fn post(&mut self, frame: ClientFrame) {
        let number = frame.number;
        let is_waited_for = matches!(frame.question, Question::Unsubscribe { .. });
        let why = match self.upstream.queue(frame) {
            Err(ClientError::Refused { why }) => why,
            // Nothing else says so, and clients wait until the voter has forgotten what they want to watch.
            Err(error @ ClientError::Busy) if is_waited_for => error.to_string(),
            _ => return,
        };
        let answer = NodeFrame::Answer { number, reply: Reply::Denied { why } };
        self.relay.heard(answer, clock::moment());
    }

    /// Where to look after a restart.
    fn remember(&mut self, addresses: Vec<String>) {
        if addresses.is_empty() || addresses == self.joined.voters {
            return;
        }
        if let Err(error) = self.joined.directory.remember_voters(&addresses) {
            tracing::warn!(%error, "cannot write down where the voters are");
        }
        self.joined.voters = addresses;
    }

    /// What a voter said of itself becomes what this node says of itself.
    fn in_own_name(&self, reply: Reply) -> Reply {
        let Reply::Cluster(mut view) = reply else { return reply };
        view.node = self.joined.identity.name.clone();
        view.pid = std::process::id();
        crate::SOFTWARE.clone_into(&mut view.software);
        view.status.id = self.joined.identity.node;
        view.status.role = tenure_replica::RaftRole::Relay;
        view.refused = self.connections.transport.refusals().counts();
        view.certificate = self.connections.transport.certificate();
        view.ending_clients = self.connections.transport.ending_clients();
        // A relay writes no log, and the voter counts for how long renewals wait.
        (view.flushes, view.renewals) = (Times::default(), Times::default());
        Reply::Cluster(view)
    }
}
