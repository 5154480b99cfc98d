//! One task, one closed set of events, one loop: the shell around a replica and its [`Voter`].

mod inbox;
mod news;
mod peers;
mod place;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use tenure_core::{
    Moment, NodeId, SessionId,
    ledger::{Event, Location},
};
use tenure_protocol::server::{Audience, Voter};
use tenure_replica::{Config, Input, Output, RaftRole, Replica};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::{
    NodeError, Notice, Voice,
    alarm::Alarm,
    connections::{About, Connections},
    disk::{Disk, DiskEvent},
    guests::Guests,
    identity::{Memory, Seat},
};
use crate::{
    clock,
    storage::{self, Identity, Notes},
    transport::{Link, LocalEnds, Transport, TransportEvent},
    wire::{ClientFrame, ClusterView, MemberView, Question, Times},
};
use inbox::Inbox;
use news::News;
use peers::Peers;
use place::{Hearsay, listens};

/// Orders from the handle of the node.
#[derive(Debug)]
pub(super) enum Control {
    /// A client in this process.
    Attach(LocalEnds),
    Stop,
}

/// Everything that can happen to a node.
enum Happening {
    Transport(TransportEvent),
    Disk(DiskEvent),
    Control(Control),
    Introduced(Hearsay),
    Time,
}

/// The state of the loop.
pub(super) struct Driver {
    identity: Identity,
    replica: Replica,
    voter: Voter<Guests>,
    alarm: Alarm,
    disk: Disk,
    notes: Notes,
    disk_events: UnboundedReceiver<DiskEvent>,
    transport: Transport,
    inbox: Inbox,
    peers: Peers,
    flushes: Times,
    /// The term for which this node was elected and in which it has committed nothing.
    elected: Option<u64>,
    /// The replica was asked and has done nothing about it yet.
    asked: bool,
    /// Other relays are connected than the replica knows.
    members_changed: bool,
    news: Vec<News>,
    voice: Voice,
    address: String,
    /// The node was asked to end, and hands over what it leads.
    ending: bool,
    stop: Option<Option<String>>,
}

impl Driver {
    pub(super) fn start(
        joined: Seat,
        memory: Memory,
        connections: Connections,
        guests: Audience<Guests>,
        voice: Voice,
    ) -> Result<Self, NodeError> {
        let addresses = joined.addresses();
        let Seat { config, identity, address, credentials, .. } = joined;
        let Memory { storage, restored, founding, founds, acquaintances } = memory;
        let Connections { transport, events } = connections;
        let known = storage::founders(&config.data_dir, &identity);
        let settings = Config {
            asks_founders: true,
            founders: known,
            alone_after: listens(&address),
            heartbeat: config.heartbeat,
            election_timeout: config.election_timeout,
            election_timeout_least: config.election_timeout_least,
            drift: config.drift,
            voters: config.voters,
            keepers: config.voters,
            witness: config.witness,
            replace_after: config.replace_after,
            location: Location { zone: config.zone.clone(), address: Some(address.clone()) },
            ..Config::new(identity.node, identity.directory)
        };
        let seed = getrandom::u64().unwrap_or(identity.directory);
        let replica = Replica::start(settings, restored, founding, seed, clock::now())
            .map_err(|source| NodeError::Log { directory: config.data_dir.clone(), source })?;
        let alarm = Alarm::new().map_err(|source| NodeError::Thread { source })?;
        let notes = storage.notes();
        let (done, disk_events) = unbounded_channel();
        let disk = Disk::start(storage, done).map_err(|source| NodeError::Thread { source })?;
        let mut driver = Self {
            replica,
            voter: Voter::new(guests, config.election_timeout),
            alarm,
            disk,
            notes,
            disk_events,
            transport,
            inbox: Inbox::new(events),
            peers: Peers::new(
                identity.node,
                config.dial.clone(),
                acquaintances,
                storage::moved(&config.data_dir),
            ),
            identity,
            flushes: Times::default(),
            elected: None,
            asked: false,
            members_changed: false,
            news: Vec::new(),
            voice,
            address,
            ending: false,
            stop: None,
        };
        driver.meet_members();
        driver.look_for_others(addresses, credentials, founds);
        driver.carry_out();
        Ok(driver)
    }

    pub(super) fn about(&self) -> About {
        About {
            id: self.identity.node,
            cluster: self.identity.cluster,
            address: self.address.clone(),
            socket: self.transport.socket().map(str::to_owned),
            incarnation: self.transport.identity().incarnation,
        }
    }

    /// Takes over what this node was asked before it kept the log.
    pub(super) fn take_over(&mut self, open: Vec<(u64, ClientFrame)>) {
        for (client, frame) in open {
            self.on_question(client, frame);
        }
        self.carry_out();
    }

    pub(super) async fn run(mut self, control: &mut UnboundedReceiver<Control>) {
        while self.stop.is_none() {
            let next = self.next_deadline();
            if let Err(why) = self.alarm.set(next) {
                self.stop = Some(Some(why));
                break;
            }
            let happening = tokio::select! {
                biased;
                // First: it may be asked to end because it has too much to do.
                order = control.recv(), if !self.ending => Happening::Control(order.unwrap_or(Control::Stop)),
                Some(event) = self.disk_events.recv() => Happening::Disk(event),
                Some(event) = self.inbox.next() => Happening::Transport(event),
                // The alarm may take a millisecond: time enough for a thousand changes.
                () = tokio::task::yield_now(), if self.replica.has_to_apply() => Happening::Time,
                () = self.alarm.rings() => Happening::Time,
                Some(said) = self.peers.introduced() => Happening::Introduced(said),
            };
            self.turn(happening);
            if self.inbox.waiting() > 0 {
                // All connections are read on this thread. A heartbeat that lies in a socket while
                // there is always something else to do would pass for silence.
                tokio::task::yield_now().await;
            }
        }
        let why = self.stop.flatten();
        if let Some(why) = &why {
            tracing::error!(target: "tenure_quorum::stops", %why, "the node stops");
        }
        self.voice.say(Notice::Stopped { why });
        // To free two gigabytes takes seconds, and its clients go to other nodes only after this.
        self.disk.forget((self.replica, self.voter));
    }

    /// Deals with what has happened, and with some of what has come meanwhile.
    fn turn(&mut self, happening: Happening) {
        self.take_in(happening);
        self.take_in_more();
        self.tell_members(clock::moment());
        self.carry_out();
        self.doubt_silent_links();
    }

    /// When the replica, or its clients, need attention.
    fn next_deadline(&self) -> Moment {
        let now = clock::moment();
        let others = [
            self.next_members(),
            self.next_doubt(now),
            self.voter.next_deadline(&self.replica, now),
        ];
        others.into_iter().flatten().fold(self.replica.next_deadline(), Moment::min)
    }

    fn take_in(&mut self, happening: Happening) {
        match happening {
            Happening::Time => self.replica.handle(Input::Tick, clock::now()),
            Happening::Introduced(said) => self.on_word(said),
            Happening::Disk(DiskEvent::Persisted(number, took)) => {
                tracing::debug!(number, "durable");
                self.flushes.add(took);
                self.replica.handle(Input::Persisted(number), clock::now());
            }
            Happening::Disk(DiskEvent::Encoded(snapshot)) => {
                tracing::debug!(index = snapshot.index, bytes = snapshot.data.len(), "snapshot");
                self.replica.handle(Input::Encoded(snapshot), clock::now());
            }
            Happening::Disk(DiskEvent::Opened(opened)) => {
                self.replica.handle(Input::Opened(opened), clock::now());
            }
            Happening::Disk(DiskEvent::Failed(error)) => {
                // When the log fails, a snapshot that is being written does, too: the first says
                // why.
                self.stop.get_or_insert_with(|| Some(error.to_string()));
            }
            Happening::Control(Control::Attach(ends)) => self.transport.attach(ends),
            Happening::Control(Control::Stop) => {
                self.ending = true;
                self.replica.handle(Input::HandOver, clock::now());
            }
            Happening::Transport(event) => self.on_transport(event),
        }
    }

    fn on_transport(&mut self, event: TransportEvent) {
        let now = clock::now();
        match event {
            TransportEvent::PeerUp { id, incarnation } => {
                self.peers.arrived(id, incarnation);
                self.replica.handle(Input::PeerUp(id), now);
            }
            TransportEvent::PeerAt { id, address } => {
                if let Some(addresses) = self.peers.on_address(id, address) {
                    self.transport.set_peers(addresses);
                }
            }
            TransportEvent::PeerFrame { link, frame, hold: _hold } => {
                self.replica.handle(Input::Peer { link, frame }, now);
            }
            TransportEvent::PeerDown { id, proven, .. } => {
                if let Some(addresses) = self.peers.left(id) {
                    self.transport.set_peers(addresses);
                }
                self.replica.handle(Input::PeerLost { peer: id, proven }, now);
            }
            TransportEvent::Died { process, observed } => {
                self.voter.saw_death(process, observed);
                let peer = self.peers.node_of(process);
                if let Some(peer) = peer {
                    self.news.push(News::Dead { peer, process });
                    self.peers.present.remove(&peer);
                    self.replica.handle(Input::PeerLost { peer, proven: true }, now);
                }
                self.replica.handle(Input::Died { process, observed }, now);
            }
            TransportEvent::ClientUp { client, process, member, to } => {
                self.members_changed |= member.is_some();
                self.voter.client_up(client, process, member.as_ref().map(|relay| relay.id));
                self.voter.outlet().add(client, member, to);
            }
            TransportEvent::ClientFrame { client, frame, hold: _hold } => {
                self.on_question(client, frame);
            }
            TransportEvent::ClientDown { client } => {
                self.members_changed |= self.voter.outlet().remove(client);
                self.voter.client_down(client);
            }
            TransportEvent::Rejected { peer, why } => self.on_rejected(peer, &why),
            TransportEvent::Stranger { address } => self.on_stranger(address, false),
        }
    }

    fn on_question(&mut self, client: u64, frame: ClientFrame) {
        if frame.question == Question::Cluster {
            return self.voter.answer_cluster(client, frame.number, self.cluster_view());
        }
        self.asked |= self.voter.asked(&mut self.replica, client, frame, clock::now());
    }

    fn cluster_view(&self) -> ClusterView {
        let ledger = self.replica.ledger();
        ClusterView {
            cluster: self.identity.cluster,
            node: self.identity.name.clone(),
            pid: std::process::id(),
            software: crate::SOFTWARE.to_owned(),
            members: MemberView::all(ledger.members()),
            status: self.replica.status(clock::moment()),
            revision: ledger.revision(),
            sessions: ledger.sessions().count() as u64,
            elections: ledger.all_elections().len() as u64,
            at: clock::wall(),
            refused: self.transport.refusals().counts(),
            certificate: self.transport.certificate(),
            ending_clients: self.transport.ending_clients(),
            flushes: self.flushes.clone(),
            renewals: self.voter.renewals().clone(),
            replaces: self.transport.identity().replaces.clone(),
            founding: self.transport.founding(),
        }
    }

    /// Carries out what the replica wants, in its order.
    fn carry_out(&mut self) {
        if self.stop.is_some() {
            // Perhaps since something was not written down that nothing may overtake.
            return self.log_news();
        }
        // Of reads the replica hears nothing, and it must not forget its heartbeats over them.
        let is_due = self.replica.next_deadline() <= clock::moment();
        if std::mem::take(&mut self.asked) || is_due {
            self.replica.handle(Input::Tick, clock::now());
        }
        if let Some(lineage) = self.replica.ledger().lineage() {
            self.transport.set_founding(lineage.founding);
        }
        let (mut waiting, mut hurried) = (BTreeSet::new(), false);
        while let Some(output) = self.replica.poll() {
            match output {
                Output::Persist(persist) => {
                    tracing::debug!(number = persist.number, "to disk");
                    self.disk.write(persist);
                }
                Output::Encode(draft) => self.disk.encode(draft),
                Output::Open(parcel) => self.disk.open(*parcel),
                Output::Founded(founders) => {
                    // Once in a cluster's life, and nothing may overtake it.
                    if let Err(error) = self.notes.write_founders(&founders) {
                        self.stop = Some(Some(error.to_string()));
                        break;
                    }
                }
                Output::Send { to, frame } => {
                    if let Some(link) = self.transport.link(to) {
                        link.push(&frame);
                        waiting.insert(to);
                    }
                }
                Output::Reply { client, number, answer } => {
                    self.voter.answered(&self.replica, (client, number), answer, clock::moment());
                }
                Output::Publish(events) => {
                    // The node that serves the next leader hears of it before the clients here are
                    // told. That happens once: what follows from a burst shares its writes.
                    if !hurried && let Some(next) = self.elected_elsewhere(&events) {
                        hurried = true;
                        let first = self.peers.node_of(next.process);
                        let first = first.filter(|node| waiting.remove(node));
                        self.flush_links(first.into_iter().chain(std::mem::take(&mut waiting)));
                    }
                    self.publish(&events);
                }
                Output::Role { role, term, leader } => {
                    self.news.push(News::Role { role, term, leader });
                    let me = self.identity.node;
                    self.transport.set_leader(leader.filter(|leader| *leader != me));
                    if leader.is_some() {
                        self.voter.saw_quorum_leader(clock::wall());
                    }
                    self.elected = (role == RaftRole::Leader).then_some(term);
                    self.voice.say(Notice::Role { role, term, leader });
                }
                Output::HandedOver => self.stop = Some(None),
                Output::Stop { why, outside } => self.end(why, outside),
            }
        }
        // Nodes first: there are few of them, and each tells its own clients.
        self.flush_links(waiting);
        self.voter.flush(&self.replica, clock::moment());
        self.voter.outlet().flush();
        self.voter.flushed(clock::moment());
        if let Some(term) = self.elected.take_if(|_| self.replica.leads_quorum()) {
            let _ = self.voice.commits.send(term);
        }
        self.log_news();
    }

    /// Sends everything that waits for these nodes.
    fn flush_links(&self, waiting: impl IntoIterator<Item = NodeId>) {
        let links = waiting.into_iter().filter_map(|id| self.transport.link(id));
        links.for_each(Link::flush);
    }

    /// The candidate that these changes elect, if another node serves it.
    fn elected_elsewhere(&self, events: &[Event]) -> Option<SessionId> {
        let next = events.iter().find_map(|event| event.kind.successor())?;
        (!self.voter.serves(next)).then_some(next)
    }

    fn publish(&mut self, events: &[Event]) {
        for event in events {
            tracing::debug!(revision = event.revision.get(), ?event.kind, "applied");
        }
        if events.is_empty() || events.iter().any(|event| event.kind.is_about_members()) {
            self.meet_members();
        }
        self.voter.published(&self.replica, events, clock::now());
    }
}
