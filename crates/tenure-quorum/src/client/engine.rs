//! The client's task: keeps one connection, whatever happens to the nodes.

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
    ClientError, ClientEvent, ClientState,
    finder::{Discovery, Finder, Target, or_never},
    line::{Line, LineSender},
    orders::Order,
    pending::{OWN_NUMBERS, Pending},
    silence::{Remedy, Silence},
    watches::{LAST_SUBSCRIBE, SUBSCRIBE, Watches},
};
use crate::{
    tls::Credentials,
    wire::{AboutRecords, ClientFrame, NodeFrame, Question, Rejected, Reply},
};

/// Numbers whose answers concern the task itself.
const PING: u64 = u64::MAX;
const LEARN: u64 = u64::MAX - 1;
/// Where the nodes are is asked again after so many times the usual silence: older nodes do not tell
/// of a change by themselves.
const LEARN_AFTER: u32 = 60;

pub(super) struct Engine {
    shared: Arc<ClientState>,
    orders: UnboundedReceiver<Order>,
    line: Option<Line>,
    /// None when only the node in this process will do.
    finder: Option<Finder>,
    pending: Pending,
    watches: Watches,
    /// The client has followed records. A node without a quorum would report no changes, for ever.
    follows_records: bool,
    raw: Vec<mpsc::Sender<ClientEvent>>,
    /// The caller that waits for the first connection.
    first: Option<oneshot::Sender<Result<(), ClientError>>>,
    silence: Silence,
    /// When a node last said something. One that takes the connection and ends it has not.
    last_word: Instant,
    /// Whether the present node has said something.
    has_spoken: bool,
    /// When to ask again where the nodes are.
    learn_at: Instant,
    /// Whether the watches were told that no node is heard.
    lost_told: bool,
}

impl Engine {
    pub(super) fn new(
        shared: Arc<ClientState>,
        orders: UnboundedReceiver<Order>,
        finder: Option<Finder>,
        silence: Silence,
        first: Option<oneshot::Sender<Result<(), ClientError>>>,
    ) -> Self {
        Self {
            shared,
            orders,
            line: None,
            pending: Pending::new(finder.as_ref().is_some_and(Finder::has_several_addresses)),
            finder,
            follows_records: false,
            watches: Watches::default(),
            raw: Vec::new(),
            first,
            silence,
            last_word: Instant::now(),
            has_spoken: true,
            learn_at: Instant::now(),
            lost_told: false,
        }
    }

    /// The node in this process serves from the start.
    pub(super) fn begin_with(&mut self, line: Line) {
        self.shared.attach(&line);
        self.find(|finder| finder.connected(&line, None));
        self.line = Some(line);
    }

    /// Runs until the last handle is dropped.
    pub(super) async fn run(mut self) {
        let _watch = self.finder.as_ref().and_then(Finder::credentials).map(Credentials::watched);
        self.find(Finder::advance);
        let alarm = sleep_until(self.next_deadline());
        tokio::pin!(alarm);
        loop {
            // Each frame puts the deadline off. An alarm that rings too early and is set again
            // costs less than one that is set for each frame.
            let deadline = self.next_deadline();
            if alarm.is_elapsed() || deadline < alarm.deadline() {
                alarm.as_mut().reset(deadline);
            }
            tokio::select! {
                biased;
                order = self.orders.recv() => match order {
                    Some(order) => self.on_order(order),
                    None => break,
                },
                number = self.watches.next_ended() => {
                    let questions = self.watches.forget(number);
                    self.cease(questions);
                }
                frame = or_never(self.line.as_mut().map(Line::next)) => match frame {
                    Ok(frame) => self.on_frame(frame),
                    Err(why) => self.on_broken(&why),
                },
                found = or_never(self.finder.as_mut().map(Finder::next)) => self.on_found(found),
                () = &mut alarm => self.on_time(),
            }
        }
        self.shared.detach();
    }

    fn find(&mut self, act: impl FnOnce(&mut Finder)) {
        if let Some(finder) = &mut self.finder {
            act(finder);
        }
    }

    fn sender(&self) -> Option<LineSender> {
        self.line.as_ref().map(|line| line.to.clone())
    }

    fn on_order(&mut self, order: Order) {
        match order {
            Order::Ask(question, caller) => {
                if !self.follows_records
                    && matches!(*question, Question::Records(AboutRecords::Follow { .. }))
                {
                    self.follows_records = true;
                    self.update_observing();
                }
                self.pending.add(*question, caller, self.sender().as_ref());
            }
            Order::Watch(scope, answer) => {
                let lost = self.lost_told.then(|| self.shared.why());
                let watch = self.watches.begin(scope, lost.as_deref());
                self.watches.ask(self.sender().as_ref());
                self.update_observing();
                let _ = answer.send(watch);
            }
            Order::SubscribeRaw(sender) => {
                if let Some(about) = self.line.as_ref().and_then(|line| line.about.clone()) {
                    // The channel is new and empty.
                    let _ = sender.try_send(ClientEvent::Connected(about));
                }
                self.raw.push(sender);
            }
            Order::Late { hurries } => {
                self.silence.hurries = hurries;
                self.on_late();
                if !self.silence.is_timed {
                    self.watch_silence(Instant::now());
                }
                if hurries {
                    self.find(Finder::hurry);
                }
            }
            Order::Answered => self.find(Finder::answered),
            Order::Hurry => self.find(Finder::hurry),
            Order::Home(end, about) => {
                self.disconnect("the node in this process serves again");
                self.on_connected(Line::home(end, about), None);
            }
        }
    }

    /// Tells the node what nobody watches any more.
    fn cease(&mut self, questions: Vec<Question>) {
        if self.line.as_ref().is_some_and(|line| line.forgets) {
            questions.into_iter().for_each(|question| self.say(SUBSCRIBE, question));
        }
        self.update_observing();
    }

    fn update_observing(&mut self) {
        let is_observing = self.follows_records || !self.watches.is_empty();
        self.find(|finder| finder.set_observing(is_observing));
    }

    /// A response is overdue. How fast other nodes are tried depends on whether this one has a quorum.
    fn on_late(&mut self) {
        self.find(Finder::late);
        if self.socket().is_some() {
            self.probe_quorum();
        }
    }

    /// A node's view of any election shows whether it has a quorum.
    fn probe_quorum(&self) {
        if let Ok(election) = ElectionName::new("any") {
            self.say(PING, Question::View { election });
        }
    }

    fn on_founding(&mut self, founding: ClusterId) {
        self.shared.founding.get_or_init(|| founding);
        self.find(|finder| finder.set_founding(founding));
    }

    fn on_found(&mut self, found: Discovery) {
        let Some(finder) = &mut self.finder else { return };
        match found {
            Discovery::Node(line, target) if !self.pending.minds_a_move() => {
                self.disconnect("another connection serves better");
                self.on_connected(*line, Some(target));
            }
            Discovery::TwoClusters => {
                let why = finder.why();
                tracing::error!("this client no longer contends through these addresses: {why}");
                self.on_broken(&why);
            }
            _ if self.line.is_some() => finder.advance(),
            _ => {
                finder.advance();
                self.shared.set_why(&finder.why());
                if let Some(error) = finder.fatal_error() {
                    self.on_fatal_error(error);
                }
            }
        }
    }

    fn on_connected(&mut self, line: Line, target: Option<Target>) {
        self.silence.connected(Instant::now());
        self.has_spoken = false;
        if let Some(founding) = line.founding {
            self.on_founding(founding);
        }
        self.shared.attach(&line);
        self.find(|finder| finder.connected(&line, target));
        if let Some(about) = &line.about {
            tracing::debug!(node = %about.name, local = about.local, "connected");
            self.tell_raw(ClientEvent::Connected(about.clone()));
        }
        self.watches.begin_again();
        self.watches.ask(Some(&line.to));
        self.pending.connected(&line.to);
        self.line = Some(line);
        self.learn();
        if let Some(first) = self.first.take() {
            let _ = first.send(Ok(()));
        }
    }

    /// Every node refuses. The finder goes on all the same, for as long as a handle lives.
    fn on_fatal_error(&mut self, error: ClientError) {
        // Certificates are replaced while the client goes on.
        let is_final = !matches!(error, ClientError::Untrusted { .. });
        let why = error.to_string();
        let outside =
            !matches!(error, ClientError::Rejected { why: Rejected::Protocol { .. }, .. });
        if let Some(first) = self.first.take() {
            let _ = first.send(Err(error));
        }
        if is_final {
            self.tell_raw(ClientEvent::Refused { why, outside });
        }
    }

    /// Ends the connection, if there is one.
    fn disconnect(&mut self, why: &str) {
        if self.line.take().is_some() {
            tracing::debug!("disconnected: {why}");
            self.shared.detach();
            self.shared.set_why(why);
            self.pending.disconnected(why);
            self.tell_raw(ClientEvent::Disconnected { why: why.to_owned() });
        }
    }

    fn on_broken(&mut self, why: &str) {
        self.disconnect(why);
        match &mut self.finder {
            Some(finder) => finder.lost(self.has_spoken),
            // Later questions wait until their time is up, since the node may be started again. A
            // caller that asks again after each answer would otherwise do nothing else.
            None => self.pending.give_all_up(why),
        }
    }

    fn on_frame(&mut self, frame: NodeFrame) {
        self.last_word = Instant::now();
        self.silence.heard(self.last_word);
        (self.has_spoken, self.lost_told) = (true, false);
        if let NodeFrame::Answer { reply: Reply::Alive { clients, .. }, .. } = frame {
            self.find(|finder| finder.set_clients(clients));
        }
        match frame {
            NodeFrame::Answer { number: LEARN, reply: Reply::Voters(ref addresses) } => {
                if addresses.is_empty() {
                    // The node has no log yet, and may be gone before the usual time.
                    self.learn_at = Instant::now() + self.silence.usual;
                } else {
                    self.find(|finder| finder.learn(addresses.clone()));
                    self.find(Finder::advance);
                }
                // A relay writes down where the voters are.
                if self.finder.as_ref().is_some_and(Finder::is_of_relay) {
                    self.tell_raw(ClientEvent::Frame(frame));
                }
            }
            NodeFrame::Answer { reply: Reply::Founding(id), .. } => self.on_founding(id),
            NodeFrame::Answer { number: PING, reply: Reply::View(sighting) } => {
                self.on_view(&sighting.view);
            }
            NodeFrame::Answer { number, reply: Reply::Denied { why } }
                if (LAST_SUBSCRIBE..SUBSCRIBE).contains(&number) =>
            {
                let questions = self.watches.refuse(number, &why);
                self.cease(questions);
            }
            NodeFrame::Answer { number: number @ LAST_SUBSCRIBE.., reply: Reply::Subscribed } => {
                self.watches.listed(number).into_iter().for_each(|it| self.say(SUBSCRIBE, it));
            }
            NodeFrame::Answer { number: LAST_SUBSCRIBE.., .. } | NodeFrame::Board { .. } => {}
            NodeFrame::Answer { number, reply } if number >= OWN_NUMBERS => {
                if self.pending.answered(number, reply) {
                    self.find(Finder::answered);
                }
            }
            NodeFrame::Answer { .. } | NodeFrame::Contests(_) => {
                self.tell_raw(ClientEvent::Frame(frame));
            }
            NodeFrame::Push(push) => {
                self.on_view(&push.sighting.view);
                let push = Arc::new(*push);
                self.watches.on_push(&push);
                if !self.raw.is_empty() {
                    let push = Box::new(Arc::unwrap_or_clone(push));
                    self.tell_raw(ClientEvent::Frame(NodeFrame::Push(push)));
                }
            }
        }
    }

    /// A node that tells observers that it does not know has no quorum behind it.
    fn on_view(&mut self, view: &View) {
        self.find(|finder| finder.set_has_quorum(*view != View::Unknown));
    }

    /// Asks where the nodes are. By the time that the present one is gone, all others may have been
    /// replaced.
    fn learn(&mut self) {
        self.learn_at = Instant::now() + self.silence.usual * LEARN_AFTER;
        self.say(LEARN, Question::Voters);
    }

    fn say(&self, number: u64, question: Question) {
        if let Some(line) = &self.line
            && let Err(error) = line.to.send(ClientFrame { number, question })
        {
            tracing::warn!("a question could not be sent: {error}");
        }
    }

    /// A reader that keeps its channel full is let go of: its channel ends.
    fn tell_raw(&mut self, event: ClientEvent) {
        // As a rule there is one reader, and a hundred thousand frames need no copies.
        let mut copies = std::iter::repeat_n(event, self.raw.len());
        self.raw.retain(|sender| {
            let Some(event) = copies.next() else { return true };
            match sender.try_send(event) {
                Ok(()) => true,
                Err(TrySendError::Closed(_)) => false,
                Err(TrySendError::Full(_)) => {
                    tracing::warn!("a reader of raw frames is too slow: it gets no more");
                    false
                }
            }
        });
    }

    fn on_time(&mut self) {
        let now = Instant::now();
        self.pending.pass_time(self.sender().as_ref(), &self.shared.why());
        if self.pending.is_late() {
            self.on_late();
        }
        if self.watches.next_deadline().is_some_and(|at| now >= at) {
            self.watches.ask(self.sender().as_ref());
        }
        if self.silence.is_timed {
            self.watch_silence(now);
        }
        if self.learns_at().is_some_and(|at| now >= at) {
            self.learn();
        }
        self.find(Finder::advance);
        if self.tells_lost_at().is_some_and(|at| now >= at) {
            self.lost_told = true;
            let (silence, why) = (self.silence.usual, self.shared.why());
            self.watches.lose(&format!("no node was heard for {silence:?}: {why}"));
        }
    }

    /// The line to a node in another process: only such a one can fall silent.
    fn socket(&self) -> Option<&Line> {
        self.line.as_ref().filter(|line| !line.is_within())
    }

    /// A node that says nothing is asked whether it is there, and given up when it is not.
    fn watch_silence(&mut self, now: Instant) {
        let Some(arrived) = self.socket().map(Line::arrived) else { return };
        match self.silence.remedy(arrived, now) {
            Some(Remedy::Ping) => {
                self.say(PING, Question::Ping);
                // A node that loses its quorum pushes nothing about records, or about a prefix
                // without elections.
                if self.follows_records || self.watches.have_prefixes() {
                    self.probe_quorum();
                }
            }
            Some(Remedy::GiveUp(silence)) => {
                self.on_broken(&format!("the node said nothing for {silence:?}"));
            }
            None => {}
        }
    }

    /// When to ask where the nodes are, if a node serves and others will do.
    fn learns_at(&self) -> Option<Instant> {
        (self.line.is_some() && self.finder.is_some()).then_some(self.learn_at)
    }

    /// When the watches must hear that no node is heard.
    fn tells_lost_at(&self) -> Option<Instant> {
        (self.line.is_none() && !self.lost_told).then(|| self.last_word + self.silence.usual)
    }

    fn next_deadline(&self) -> Instant {
        let is_watched = self.silence.is_timed && self.socket().is_some();
        let deadlines = [
            is_watched.then(|| self.silence.next_deadline()),
            self.finder.as_ref().and_then(Finder::next_deadline),
            self.pending.next_deadline(),
            self.watches.next_deadline(),
            self.learns_at(),
            self.tells_lost_at(),
        ];
        let next = deadlines.into_iter().flatten().min();
        next.unwrap_or_else(|| Instant::now() + Duration::from_secs(3600))
    }
}
