//! How a node without a log serves its clients: it passes their questions on to a voter, and tells
//! them what the voter says.
//!
//! Everything goes over one connection. Renewals gather into one keepalive, at most one of which is
//! under way; its answer also proves that what the voter pushed is current.
//!
//! **Invariant:** a relay judges no lease. The one thing that it says of its own is the proved
//! death of a process that it serves.

mod forgetting;
mod knowledge;
mod leading;
mod renewals;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use core::time::Duration;
use tenure_core::{
    ElectionName, Incarnation, Moment, SessionId, WallTime,
    candidate::Seen,
    ledger::{Command, Outcome, Role, Versions},
};
use tenure_replica::Wish;

use super::{
    IN_ONE_FRAME,
    audience::{Audience, Outlet, Urgency},
    rights,
    subscriptions::Scope,
};
use crate::{
    requests::{Request, Requests},
    wire::{ClientFrame, Interest, NodeFrame, Push, Question, Reply},
};
use forgetting::Forgetting;
use knowledge::Knowledge;
use leading::Leaders;
use renewals::{KeepAlive, Renewal, Renewals};

/// Questions that may be open at once: enough for two hundred processes that each begin as many
/// campaigns as they may.
const MOST_OPEN: usize = 16_384;
/// Why the relay takes no more questions.
const CROWDED: &str = "this node has too many requests under way";
/// Why the relay cannot say whether the cluster takes a wish, which another node may have taken
/// already.
const UNHEARD: &str = "no voter has said yet which version the cluster has";
/// A lease of which renewals come faster than this may not last until it is this node's turn, among all
/// that have lost the same voter, to look for another one.
const SHORT: Duration = Duration::from_millis(400);

/// Times of a relay.
#[derive(Debug, Clone, Copy)]
pub struct Pace {
    /// A keepalive is sent at least this often.
    pub every: Duration,
    /// Older knowledge is shown as unknown.
    pub limit: Duration,
    /// A question without an answer is given up after this.
    pub patience: Duration,
}

impl Pace {
    /// The times that suit a quorum with this election timeout.
    #[must_use]
    pub fn of(election_timeout: Duration) -> Self {
        let every = election_timeout * 2;
        Self { every, limit: every * 3, patience: Duration::from_secs(5) }
    }
}

/// The shell must do this, in this order.
#[derive(Debug, PartialEq)]
pub enum Effect {
    /// Send to the voter that is connected.
    Post(ClientFrame),
    /// Where the voters are.
    Voters(Vec<String>),
    /// What this node is to the quorum; none when it was removed.
    Role(Option<Role>),
    /// The voter has not answered a keepalive in time, or has answered one: without a quorum behind it,
    /// it keeps its connections, and another voter must be found. Or there is no voter, and a short lease
    /// waits for one.
    Late(bool),
}

/// Who waits for the answer to a question, and since when.
#[derive(Debug, Clone, Copy)]
struct Asker {
    /// The client and its number for the question; none for the relay itself.
    client: Option<(u64, u64)>,
    since: Moment,
}

/// What a relay knows of the sessions of one client.
#[derive(Debug, Default)]
struct Sessions {
    /// Sessions that it opened or renewed here, and when it last did: it has heard how their elections
    /// stand.
    renews: BTreeMap<SessionId, Moment>,
    /// First renewals under way: it must hear every push until they are answered.
    catching_up: u32,
    /// Contests that it has asked to leave, and has not asked to join since.
    leaves: BTreeSet<ElectionName>,
}

/// A node without a log.
///
/// The shell gives it what clients do and what the connection with a voter does. Then it calls
/// [`Relay::flush`] and [`Relay::poll`], and does so again at [`Relay::next_deadline`].
#[derive(Debug)]
pub struct Relay<O> {
    audience: Audience<O>,
    clients: BTreeMap<u64, Sessions>,
    /// A question without an answer is given up after this.
    patience: Duration,
    requests: Requests<Asker>,
    renewals: Renewals,
    forgetting: Forgetting,
    knowledge: Knowledge,
    /// The number of the last subscription that was sent again on this connection.
    last_listing: Option<u64>,
    leaders: Leaders,
    /// The version of the cluster, once a voter has said it.
    version: Option<u16>,
    effects: VecDeque<Effect>,
}

impl<O: Outlet> Relay<O> {
    /// A relay without clients, which has not reached a voter yet.
    pub fn new(outlet: O, pace: Pace) -> Self {
        Self {
            audience: Audience::new(outlet),
            clients: BTreeMap::new(),
            patience: pace.patience,
            requests: Requests::of_relay(),
            renewals: Renewals::new(pace.every),
            forgetting: Forgetting::default(),
            knowledge: Knowledge::new(pace.limit),
            last_listing: None,
            leaders: Leaders::default(),
            version: None,
            effects: VecDeque::new(),
        }
    }

    /// Where the frames for clients go.
    pub fn outlet(&mut self) -> &mut O {
        self.audience.outlet()
    }

    /// The next thing to do, until there is none.
    pub fn poll(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// What this node takes along when it begins to keep the log: its clients, and their questions
    /// that have no answer.
    pub fn hand_over(self) -> (Audience<O>, Vec<(u64, ClientFrame)>) {
        let renewals = self.renewals.into_open().map(|renewal| {
            let question = Question::Renew { session: renewal.session };
            (renewal.client, ClientFrame { number: renewal.number, question })
        });
        let open = self.requests.into_open().filter_map(|Request { question, owner, .. }| {
            owner.client.map(|(client, number)| (client, ClientFrame { number, question }))
        });
        let open = open.chain(renewals).chain(self.forgetting.into_waiting());
        (self.audience, open.collect())
    }

    // Clients

    /// A process has connected.
    pub fn client_up(&mut self, client: u64, process: Incarnation) {
        self.audience.add(client, process, None);
        self.clients.insert(client, Sessions::default());
        self.leaders.arrived(process, client);
    }

    /// The connection of a client has ended.
    pub fn client_down(&mut self, client: u64, now: Moment) {
        let Some(process) = self.audience.client(client).map(|it| it.process) else { return };
        self.leaders.left(process, client);
        self.clients.remove(&client);
        self.requests.forget(|it| it.owner.client.is_some_and(|(asker, _)| asker == client), now);
        self.renewals.forget(client);
        let unwatched = self.audience.remove(client);
        self.let_go(unwatched);
    }

    /// Whether a voter has yet to hear of a death, after which somebody may lead.
    #[must_use]
    pub fn reports_a_death(&self) -> bool {
        self.requests.iter().any(|(_, request)| matches!(request.question, Question::Died { .. }))
    }

    /// This node holds proof that a process is dead.
    pub fn died(&mut self, process: Incarnation, observed: WallTime, now: Moment) {
        self.pass_on(None, Question::Died { process, observed }, now);
    }

    /// A client asks.
    pub fn asked(&mut self, client: u64, frame: ClientFrame, now: Moment) {
        let Some(process) = self.audience.client(client).map(|it| it.process) else { return };
        let Some(frame) = self.unless_held_up(client, frame) else { return };
        let ClientFrame { number, question } = frame;
        match question {
            Question::Ping => self.answer(client, number, Reply::Pong),
            Question::KeepAlive { .. } | Question::Died { .. } => {
                let why = String::from("a node without a log serves processes, not nodes");
                self.answer(client, number, Reply::Denied { why });
            }
            Question::View { election } if self.knowledge.can_show(&election) => {
                let sighting = self.knowledge.sighting(&election, now);
                self.answer(client, number, Reply::View(sighting));
            }
            Question::Renew { session } => self.on_renew(client, number, session, now),
            Question::Wish { request, wish } => {
                let allowed = rights::check(Some(process), request.process, &wish);
                let allowed = allowed.map_err(|why| Reply::Denied { why: why.to_owned() });
                match allowed.and_then(|()| self.on_wish(client, &wish, now)) {
                    Ok(()) => {
                        self.pass_on(Some((client, number)), Question::Wish { request, wish }, now);
                    }
                    Err(reply) => self.answer(client, number, reply),
                }
            }
            Question::Subscribe { elections, prefix, interest } => {
                self.on_subscribe(client, number, elections, prefix, interest, now);
            }
            Question::Unsubscribe { elections, prefix } => {
                let unwatched =
                    self.audience.subscriptions.unwatch(client, &elections, prefix.as_deref());
                self.answer(client, number, Reply::Accepted);
                self.let_go(unwatched);
            }
            question => {
                if question == Question::Voters {
                    self.audience.follow_voters(client, number);
                }
                self.pass_on(Some((client, number)), question, now);
            }
        }
    }

    /// Notes what a wish means for what its client must hear. Gives the answer to one that cannot go on.
    fn on_wish(&mut self, client: u64, wish: &Wish, now: Moment) -> Result<(), Reply> {
        let (Wish::Command(command), Some(sessions)) = (wish, self.clients.get_mut(&client)) else {
            return Ok(());
        };
        // An older voter could not even read it.
        let version = self.version.unwrap_or(Versions::FIRST.least);
        command.check_version(version).map_err(|refusal| match self.version {
            Some(_) => Reply::Outcome(Outcome::Refused(refusal)),
            None => Reply::Unavailable { why: String::from(UNHEARD) },
        })?;
        match command {
            // Whoever holds a lease watches what it contends for.
            _ if command.session().is_some_and(SessionId::is_lease) => {}
            // The voter says how the contest stands before it answers.
            Command::Campaign { session, election, .. } => {
                let subscriptions = &mut self.audience.subscriptions;
                let room = subscriptions.has_room(client, &Scope::of(election));
                room.map_err(|why| Reply::Denied { why })?;
                subscriptions.contend(client, election.clone(), *session);
                sessions.leaves.remove(election);
            }
            Command::Withdraw { election, .. } | Command::Resign { election, .. } => {
                sessions.leaves.insert(election.clone());
            }
            // A new session has joined no election yet, so it has missed nothing.
            Command::OpenSession { session, .. } => _ = sessions.renews.insert(*session, now),
            _ => {}
        }
        Ok(())
    }

    /// The voter has answered a wish. Whoever is out of a contest hears no more of it, unless it has asked
    /// to join again: of a request that was sent twice, the second answer comes later.
    fn on_outcome(&mut self, client: u64, wish: &Wish, outcome: &Outcome) {
        if let Wish::Command(
            Command::Withdraw { session, election } | Command::Resign { session, election, .. },
        ) = wish
            && *outcome == Outcome::Done
            && self.clients.get_mut(&client).is_some_and(|it| it.leaves.remove(election))
        {
            self.audience.subscriptions.withdraw(client, election, *session);
        }
    }

    /// The first renewal is sent alone, so that the voter tells how all elections of the session
    /// stand: the client may have come over from another node.
    fn on_renew(&mut self, client: u64, number: u64, session: SessionId, now: Moment) {
        let Some(sessions) = self.clients.get_mut(&client) else { return };
        let before = sessions.renews.get_mut(&session).map(|at| std::mem::replace(at, now));
        if session.is_lease() || before.is_some() {
            let pause = before.map(|before| now.since(before)).filter(|pause| *pause < SHORT);
            let late = pause.map(|pause| now + pause / 2);
            if let Some(dropped) = self.renewals.add(&Renewal { client, number, session }, late) {
                self.answer(client, dropped, Reply::Unavailable { why: String::from(CROWDED) });
            }
            return self.keep_alive(now);
        }
        sessions.catching_up += 1;
        self.pass_on(Some((client, number)), Question::Renew { session }, now);
    }

    fn on_subscribe(
        &mut self,
        client: u64,
        number: u64,
        elections: Vec<ElectionName>,
        prefix: Option<String>,
        interest: Interest,
        now: Moment,
    ) {
        let scope = Scope { elections: &elections, prefix: prefix.as_deref() };
        if let Err(why) = self.audience.subscriptions.has_room(client, &scope) {
            return self.answer(client, number, Reply::Denied { why });
        }
        for election in &elections {
            self.audience.subscriptions.follow(client, election.clone(), interest);
        }
        if let Some(prefix) = &prefix {
            self.audience.subscriptions.follow_prefix(client, prefix.clone(), interest);
        }
        if self.knowledge.has_voter() {
            let question = Question::Subscribe { elections, prefix, interest };
            return self.pass_on(Some((client, number)), question, now);
        }
        for election in elections.iter().filter(|_| interest > Interest::Contends) {
            self.audience.show_to(client, election, &self.knowledge.at(now));
        }
        self.answer(client, number, Reply::Subscribed);
    }

    fn answer(&mut self, client: u64, number: u64, reply: Reply) {
        self.audience.answer(client, number, reply);
    }

    // The voter

    fn pass_on(&mut self, client: Option<(u64, u64)>, question: Question, now: Moment) {
        let asker = Asker { client, since: now };
        if self.requests.iter().len() >= MOST_OPEN {
            return self.end(asker, &question, Reply::Unavailable { why: String::from(CROWDED) });
        }
        self.requests.add(question, asker, now);
        self.post_requests(now);
    }

    fn post_requests(&mut self, now: Moment) {
        while self.knowledge.has_voter()
            && let Some(frame) = self.requests.next_due(now)
        {
            self.effects.push_back(Effect::Post(frame));
        }
    }

    /// Asks the present voter once. Gives the number of the question.
    fn post(&mut self, question: Question) -> u64 {
        let number = self.requests.number();
        self.effects.push_back(Effect::Post(ClientFrame { number, question }));
        number
    }

    /// Sends what gathered, or an empty keepalive when the last one is old.
    fn keep_alive(&mut self, now: Moment) {
        if self.knowledge.has_voter() && self.renewals.are_due(now) {
            let frame = self.renewals.send(self.requests.number(), now);
            self.effects.push_back(Effect::Post(frame));
        }
    }

    /// A voter is connected: everything open is asked there, what is followed is followed there.
    pub fn connected(&mut self, now: Moment) {
        let mut by_name = BTreeMap::<Interest, Vec<_>>::new();
        for (election, interest) in self.audience.subscriptions.elections() {
            by_name.entry(interest).or_default().push(election.clone());
        }
        self.forgetting.begin_again();
        self.knowledge.connected(|election| self.audience.subscriptions.is_observed(election));
        let by_name = by_name.iter().flat_map(|(interest, names)| {
            names.chunks(IN_ONE_FRAME).map(|names| (names.to_vec(), None, *interest))
        });
        let prefixes = self.audience.subscriptions.prefixes().into_iter();
        let prefixes: Vec<_> = prefixes
            .map(|(prefix, interest)| (Vec::new(), Some(prefix.to_owned()), interest))
            .collect();
        for (elections, prefix, interest) in by_name.chain(prefixes) {
            let question = Question::Subscribe { elections, prefix, interest };
            self.last_listing = Some(self.post(question));
        }
        self.requests.connected(now);
        self.post_requests(now);
        let number = self.requests.number();
        self.effects.extend(self.renewals.send_again(number, now).map(Effect::Post));
        self.keep_alive(now);
    }

    /// The connection with the voter has ended.
    pub fn disconnected(&mut self, why: &str) {
        self.forgetting.begin_again();
        self.knowledge.disconnected(why);
    }

    /// The voter says something.
    pub fn heard(&mut self, frame: NodeFrame, now: Moment) {
        match frame {
            NodeFrame::Push(push) => self.on_push(*push, now),
            NodeFrame::Contests(contests) => self.on_contests(&contests),
            NodeFrame::Board { .. } => {}
            NodeFrame::Answer { number, reply } => self.on_answer(number, reply, now),
        }
        self.keep_alive(now);
    }

    fn on_push(&mut self, push: Push, now: Moment) {
        let election = push.election.clone();
        if let Some(seen) = push.seen() {
            self.on_contests(&[(election.clone(), seen)]);
        }
        // The voter may tell no more of what nobody observes, so that is not remembered.
        if self.audience.subscriptions.is_observed(&election) {
            let push = self.knowledge.learn(push, now);
            self.knowledge.make_room(|election| self.audience.needs(election));
            self.audience.show(&election, Interest::Observes, Urgency::Now, || Some(push));
        }
    }

    fn on_contests(&mut self, contests: &[(ElectionName, Seen)]) {
        // Only the voter knows where the sessions of these clients contend, and it says so now.
        let catching_up = self.clients.iter().filter(|(_, sessions)| sessions.catching_up > 0);
        let catching_up: Vec<_> = catching_up.map(|(client, _)| *client).collect();
        for (election, seen) in contests {
            for client in &catching_up {
                self.audience.subscriptions.follow(*client, election.clone(), Interest::Contends);
            }
            // If no process here leads or led, a thousand would wake for nothing while the next leader
            // needs the processor.
            let concerns_us = self.leaders.learn(election, seen);
            let when = if concerns_us { Urgency::Now } else { Urgency::Later };
            self.audience.mark_all(election, seen, when);
        }
    }

    fn on_answer(&mut self, number: u64, reply: Reply, now: Moment) {
        if let Some(keepalive) = self.renewals.answered(number) {
            return self.on_alive(keepalive, reply, now);
        }
        if self.last_listing == Some(number) {
            for names in self.knowledge.take_unheard().chunks(IN_ONE_FRAME) {
                let (elections, interest) = (names.to_vec(), Interest::Observes);
                self.post(Question::Subscribe { elections, prefix: None, interest });
            }
            return;
        }
        if self.forgetting.answered(number) {
            // At once: of an older voter, which is not asked, nothing comes that would wake this node.
            return self.ask_what_waited(now);
        }
        let request = self.requests.answered(number, now);
        self.post_requests(now);
        let Some(Request { question, owner, .. }) = request else {
            // The connection itself asks for them now and then.
            if let Reply::Voters(addresses) = reply {
                self.audience.learn_voters(&addresses);
                self.effects.push_back(Effect::Voters(addresses));
            }
            return;
        };
        if let Reply::Confirmed | Reply::Renewed = reply {
            self.knowledge.confirm(owner.since);
        }
        self.end(owner, &question, reply);
    }

    fn on_alive(&mut self, keepalive: KeepAlive, reply: Reply, now: Moment) {
        let KeepAlive { sent, renewals, .. } = keepalive;
        let Reply::Alive { gone, role, version, .. } = reply else {
            for Renewal { client, number, .. } in renewals {
                self.answer(client, number, reply.clone());
            }
            return;
        };
        self.effects.push_back(Effect::Late(false));
        self.version = Some(version);
        self.knowledge.confirm(sent);
        self.watch_freshness(now);
        for Renewal { client, number, session } in renewals {
            let alive = !gone.contains(&session);
            self.answer(client, number, if alive { Reply::Renewed } else { Reply::Gone });
        }
        self.effects.push_back(Effect::Role(role));
    }

    /// A question is answered, by the voter or by this node.
    fn end(&mut self, asker: Asker, question: &Question, reply: Reply) {
        let Some((client, number)) = asker.client else { return };
        if let (Question::Renew { session }, Some(sessions)) =
            (question, self.clients.get_mut(&client))
        {
            sessions.catching_up = sessions.catching_up.saturating_sub(1);
            if reply == Reply::Renewed {
                sessions.renews.insert(*session, asker.since);
            }
        }
        if let (Question::Wish { wish, .. }, Reply::Outcome(outcome)) = (question, &reply) {
            self.on_outcome(client, wish, outcome);
        }
        self.answer(client, number, reply);
    }

    // Time

    /// Sends what is due, and gives up what is too late.
    pub fn flush(&mut self, now: Moment) {
        self.ask_what_waited(now);
        self.keep_alive(now);
        let are_late = match self.knowledge.has_voter() {
            true => self.renewals.are_late(now),
            false => self.renewals.wait_too_long(now),
        };
        if are_late {
            self.effects.push_back(Effect::Late(true));
        }
        while let Some((number, _)) = self.oldest().filter(|(_, until)| *until <= now)
            && let Some(Request { question, owner, .. }) = self.requests.remove(number, now)
        {
            let why = self.knowledge.why_unknown();
            self.end(owner, &question, Reply::Unavailable { why });
        }
        self.post_requests(now);
        self.audience.flush();
        self.watch_freshness(now);
        self.audience.work_off(&self.knowledge.at(now), now);
    }

    /// The frames of the last flush have left. A shell in which that takes time says so, and watchers
    /// that are behind then wait in proportion.
    pub fn flushed(&mut self, now: Moment) {
        self.audience.rest(now);
    }

    /// The number of the oldest open question, and when it is given up.
    fn oldest(&self) -> Option<(u64, Moment)> {
        let oldest = self.requests.iter().next();
        oldest.map(|(number, request)| (number, request.owner.since + self.patience))
    }

    /// When [`Relay::flush`] must be called at the latest.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        let keepalive = match self.knowledge.has_voter() {
            true => Some(self.renewals.next_deadline()),
            false => self.renewals.patience(),
        };
        let late = self.oldest().map(|(_, until)| until);
        let backlog = self.audience.next_deadline();
        [keepalive, self.knowledge.next_deadline(), late, backlog].into_iter().flatten().min()
    }

    /// Tells watchers when this node begins or ceases to know.
    fn watch_freshness(&mut self, now: Moment) {
        if self.knowledge.has_turned(now) {
            self.audience.show_freshness(&self.knowledge.at(now));
        }
    }
}

#[cfg(test)]
mod tests;
