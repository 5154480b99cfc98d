//! How a node that keeps the log serves its clients: what they ask of its replica, and what they
//! hear of its ledger.

mod reads;
mod records;
mod traces;

use std::collections::{BTreeMap, BTreeSet};

use core::time::Duration;
use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, NodeId, NodeName, RequestId, SessionId,
    WallTime,
    ledger::{Command, Event, EventKind, Ledger, Outcome, Refusal, Role},
};
use tenure_replica::{Answer, Ask, Input, Now, Replica, Wish};

use super::{
    audience::{Audience, MANY, Outlet, Urgency, Views},
    rights,
    subscriptions::Scope,
};
use crate::wire::{
    AboutRecords, ClientFrame, ClusterView, ElectionDetail, Interest, Push, Question, Reply, Times,
};
use reads::{Reads, seen};
use records::Readers;
use traces::Traces;

/// Why the replica was asked.
#[derive(Debug)]
enum Purpose {
    Campaign(ElectionName),
    Renewal(SessionId),
    /// The renewals that a relay has gathered.
    KeepAlive(Vec<SessionId>),
    Records(Box<AboutRecords>),
    Other,
}

/// The part of a voter or learner that faces its clients.
///
/// The shell gives it what clients do ([`Voter::client_up`], [`Voter::asked`],
/// [`Voter::client_down`]) and what the replica puts out ([`Voter::answered`],
/// [`Voter::published`]), in their order. Then it calls [`Voter::flush`], and does so again at
/// [`Voter::next_deadline`].
#[derive(Debug)]
pub struct Voter<O> {
    audience: Audience<O>,
    /// The node does not know who leads when the quorum's last word is older.
    limit: Duration,
    /// Whether the node knew who leads at the last flush.
    knows: bool,
    /// Since the last flush, watchers may have been shown the opposite of `knows`.
    has_wavered: bool,
    /// The questions that the replica has, by client and number, and when each came.
    open: BTreeMap<(u64, u64), (Purpose, Moment)>,
    /// The client through which a session is renewed: it contends wherever the session does.
    carriers: BTreeSet<(SessionId, u64)>,
    readers: Readers,
    traces: Traces,
    /// How long renewals waited for a quorum.
    renewals: Times,
}

impl<O: Outlet> Voter<O> {
    /// Serves these clients. The node says that it does not know who leads when the quorum's last
    /// word is older than `limit`.
    pub fn new(audience: Audience<O>, limit: Duration) -> Self {
        Self {
            audience,
            limit,
            knows: false,
            has_wavered: false,
            open: BTreeMap::new(),
            carriers: BTreeSet::new(),
            readers: Readers::default(),
            traces: Traces::default(),
            renewals: Times::default(),
        }
    }

    /// Where the frames for clients go.
    pub fn outlet(&mut self) -> &mut O {
        self.audience.outlet()
    }

    /// Whether the node knew who leads at the last flush.
    #[must_use]
    pub fn knows(&self) -> bool {
        self.knows
    }

    /// Whether a client of this node renews that session.
    #[must_use]
    pub fn serves(&self, session: SessionId) -> bool {
        !self.carriers_of(session).is_empty()
    }

    /// How long renewals have waited for a quorum.
    #[must_use]
    pub fn renewals(&self) -> &Times {
        &self.renewals
    }

    // Clients

    /// A process has connected, or a relay.
    pub fn client_up(&mut self, client: u64, process: Incarnation, relay: Option<NodeId>) {
        self.audience.add(client, process, relay);
    }

    /// The connection of a client has ended.
    pub fn client_down(&mut self, client: u64) {
        self.audience.remove(client);
        self.readers.forget(client);
        self.carriers.retain(|(_, carrier)| *carrier != client);
        let open = self.open.range((client, 0)..=(client, u64::MAX)).map(|(key, _)| *key);
        open.collect::<Vec<_>>().iter().for_each(|key| _ = self.open.remove(key));
    }

    /// A client asks. Gives whether the replica has work to do about it, which [`Input::Tick`] begins.
    /// The shell answers [`Question::Cluster`] itself, by [`Voter::answer_cluster`].
    pub fn asked(
        &mut self,
        replica: &mut Replica,
        client: u64,
        frame: ClientFrame,
        now: Now,
    ) -> bool {
        let ClientFrame { number, question } = frame;
        match self.take_in(replica, (client, number), question, now) {
            Step::Ask(ask, purpose) => {
                self.open.insert((client, number), (purpose, now.moment));
                replica.ask(client, number, ask, now);
                return true;
            }
            Step::Answer(reply) => self.audience.answer(client, number, reply),
            Step::Wait => {}
        }
        false
    }

    /// Answers [`Question::Cluster`], for which only the shell knows all.
    pub fn answer_cluster(&mut self, client: u64, number: u64, view: ClusterView) {
        self.audience.answer(client, number, Reply::Cluster(Box::new(view)));
    }

    fn take_in(
        &mut self,
        replica: &mut Replica,
        (client, number): (u64, u64),
        question: Question,
        now: Now,
    ) -> Step {
        let reads = self.reads(replica, now.moment);
        let confirm = |sessions, purpose| Step::Ask(Ask::Confirm(sessions), purpose);
        Step::Answer(match question {
            Question::Wish { request, wish } => return self.on_wish(reads, client, request, wish),
            Question::Renew { session } => {
                return confirm(vec![session], Purpose::Renewal(session));
            }
            Question::KeepAlive { sessions } => {
                return confirm(sessions.clone(), Purpose::KeepAlive(sessions));
            }
            Question::Confirm => return confirm(Vec::new(), Purpose::Other),
            Question::TransferQuorum { to } => return transfer(replica.ledger(), to.as_ref()),
            Question::Records(AboutRecords::Follow { since, keys }) => {
                self.readers.ask((client, number), since, keys, now.moment);
                return Step::Wait;
            }
            Question::Records(about @ AboutRecords::Find { present: false, .. }) => {
                records::read(replica, &about)
            }
            Question::Records(about) => return confirm(Vec::new(), Purpose::Records(about.into())),
            Question::Died { process, observed } if self.audience.is_relay(client) => {
                replica.handle(Input::Died { process, observed }, now);
                Reply::Accepted
            }
            Question::Died { .. } => denied("only a node may prove deaths"),
            Question::Subscribe { elections, prefix, interest } => {
                self.on_subscribe(reads, client, &elections, prefix, interest)
            }
            Question::Unsubscribe { elections, prefix } => {
                self.audience.subscriptions.unwatch(client, &elections, prefix.as_deref());
                Reply::Accepted
            }
            Question::View { election } => Reply::View(reads.sighting(&election)),
            Question::List { prefix, most: Some(most), .. } => reads.watched(&prefix, most),
            Question::List { prefix, after, most: None } => reads.list(&prefix, after.as_ref()),
            Question::Jobs(query) => reads.jobs(&query),
            Question::Detail { election, after } => {
                let traces = if after == 0 { self.traces.of(&election) } else { Vec::new() };
                let detail = reads.detail(&election, after);
                Reply::Detail(detail.map(|detail| Box::new(ElectionDetail { traces, ..detail })))
            }
            Question::Voters => {
                self.audience.follow_voters(client, number);
                Reply::Voters(voters(replica.ledger()))
            }
            Question::Ping => Reply::Pong,
            Question::Cluster => denied("this node does not describe its cluster"),
        })
    }

    fn on_wish(&mut self, reads: Reads<'_>, client: u64, request: RequestId, wish: Wish) -> Step {
        let Some(asker) = self.audience.client(client) else { return Step::Wait };
        // A relay has compared the names already.
        let speaks_for = asker.relay.is_none().then_some(asker.process);
        if let Err(why) = rights::check(speaks_for, request.process, &wish) {
            return Step::Answer(denied(why));
        }
        let Wish::Command(Command::Campaign { election, .. }) = &wish else {
            return Step::Ask(Ask::Wish(request, wish), Purpose::Other);
        };
        if let Err(why) = self.has_room(client, &Scope::of(election)) {
            return Step::Answer(Reply::Denied { why });
        }
        // The campaign may have been granted through another node, and revoked since: the ledger
        // would answer it as it did then.
        self.contend(reads, client, election);
        let purpose = Purpose::Campaign(election.clone());
        Step::Ask(Ask::Wish(request, wish), purpose)
    }

    fn on_subscribe(
        &mut self,
        reads: Reads<'_>,
        client: u64,
        elections: &[ElectionName],
        prefix: Option<String>,
        interest: Interest,
    ) -> Reply {
        if let Err(why) = self.has_room(client, &Scope { elections, prefix: prefix.as_deref() }) {
            return Reply::Denied { why };
        }
        self.has_wavered |= reads.knows() != self.knows;
        for election in elections {
            if interest == Interest::Contends {
                self.contend(reads, client, election);
            } else {
                self.audience.subscriptions.follow(client, election.clone(), interest);
                self.audience.show_to(client, election, &reads);
            }
        }
        if let Some(prefix) = prefix {
            self.audience.subscriptions.follow_prefix(client, prefix.clone(), interest);
            self.audience.show_below(client, &prefix, &reads);
        }
        Reply::Subscribed
    }

    /// A relay follows for all the processes behind it, and has counted what each of them does.
    fn has_room(&self, client: u64, scope: &Scope<'_>) -> Result<(), String> {
        match self.audience.is_relay(client) {
            true => Ok(()),
            false => self.audience.subscriptions.has_room(client, scope),
        }
    }

    /// A client contends from now on, and has yet to hear how the contest stands. A relay may have
    /// heard that already, but not the process behind it.
    fn contend(&mut self, reads: Reads<'_>, client: u64, election: &ElectionName) {
        self.audience.subscriptions.follow(client, election.clone(), Interest::Contends);
        self.audience.mark(client, election, &seen(reads.ledger(), election), reads.urgency());
    }

    /// Like [`Self::contend`], unless the client contends already and so has missed nothing.
    fn keep_contending(&mut self, reads: Reads<'_>, client: u64, election: &ElectionName) {
        if !self.audience.subscriptions.contends(client, election) {
            self.contend(reads, client, election);
        }
    }

    /// A process may contend for another election with each piece of work, so a contest is forgotten
    /// with its last candidate. Its marks stay.
    fn forget_if_over(&mut self, ledger: &Ledger, election: &ElectionName) {
        if ledger.election(election).is_none_or(|election| election.candidates() == 0) {
            self.audience.subscriptions.end_contest(election);
        }
    }

    // The replica

    /// The replica answers what a client has asked.
    pub fn answered(
        &mut self,
        replica: &Replica,
        (client, number): (u64, u64),
        answer: Answer,
        now: Moment,
    ) {
        let Some((purpose, asked)) = self.open.remove(&(client, number)) else { return };
        if matches!(purpose, Purpose::Renewal(_) | Purpose::KeepAlive(_)) {
            self.renewals.add(now.since(asked));
        }
        let (reads, ledger) = (self.reads(replica, now), replica.ledger());
        let reply = match (purpose, answer) {
            (_, Answer::Unavailable { why }) => Reply::Unavailable { why },
            (_, Answer::Accepted) => Reply::Accepted,
            (Purpose::Campaign(election), Answer::Outcome(outcome)) => {
                match outcome {
                    Outcome::Refused(_) => self.forget_if_over(ledger, &election),
                    // The last of the others may have left while the campaign was under way.
                    _ => self.keep_contending(reads, client, &election),
                }
                Reply::Outcome(outcome)
            }
            (_, Answer::Outcome(outcome)) => Reply::Outcome(outcome),
            (Purpose::Renewal(session), Answer::Confirmed { gone }) => {
                // A relay renews a session alone when its process has just come over to that relay.
                if let Some(it) = ledger.session(session).filter(|_| self.audience.is_relay(client))
                {
                    it.elections().for_each(|election| self.contend(reads, client, election));
                }
                self.carry(reads, client, session);
                if gone.contains(&session) { Reply::Gone } else { Reply::Renewed }
            }
            (Purpose::KeepAlive(sessions), Answer::Confirmed { gone }) => {
                sessions.into_iter().for_each(|session| self.carry(reads, client, session));
                let relay = self.audience.client(client).and_then(|client| client.relay);
                let role = relay.and_then(|id| ledger.members().get(id)).map(|it| it.role);
                let clients = u32::try_from(self.audience.clients().len()).unwrap_or(u32::MAX);
                Reply::Alive { gone, role, version: ledger.version(), clients }
            }
            (Purpose::Records(about), Answer::Confirmed { .. }) => records::read(replica, &about),
            (_, Answer::Confirmed { .. }) => Reply::Confirmed,
        };
        self.audience.answer(client, number, reply);
    }

    /// A client is about to hear that a session is renewed. If it has come over from another node,
    /// it has yet to hear how the contests of that session stand: an eviction waits for the
    /// renewals from before it, and for no others.
    fn carry(&mut self, reads: Reads<'_>, client: u64, id: SessionId) {
        let Some(session) = reads.ledger().session(id) else { return };
        if self.carriers.insert((id, client)) {
            session.elections().for_each(|election| self.keep_contending(reads, client, election));
        }
    }

    fn carriers_of(&self, session: SessionId) -> Vec<u64> {
        let carriers = self.carriers.range((session, 0)..=(session, u64::MAX));
        carriers.map(|(_, client)| *client).collect()
    }

    /// The replica has applied these changes, or a snapshot if there are none.
    pub fn published(&mut self, replica: &Replica, events: &[Event], now: Now) {
        let reads = self.reads(replica, now.moment);
        self.has_wavered |= reads.knows() != self.knows;
        self.traces.applied(events, now.wall);
        if events.is_empty() || events.iter().any(|event| event.kind.is_about_members()) {
            self.audience.learn_voters(&voters(replica.ledger()));
        }
        if events.is_empty() {
            return self.installed(reads);
        }
        self.mark_contests(reads, events, now.wall);
        // A node that told watchers of thousands of changes at once would miss its heartbeats.
        let when = if events.len() > MANY { Urgency::Later } else { Urgency::Now };
        for (election, events) in by_election(events) {
            let least = if matter(events) { Interest::Observes } else { Interest::Records };
            let push = || Some(Push { events: events.to_vec(), ..reads.push(election)? });
            self.audience.show(election, least, when, push);
        }
    }

    /// Marks what has changed for contenders, and tells the next leaders before a crowd of others.
    fn mark_contests(&mut self, reads: Reads<'_>, events: &[Event], wall: WallTime) {
        let (ledger, when) = (reads.ledger(), reads.urgency());
        for (election, _) in by_election(events).filter(|(_, events)| matter(events)) {
            self.audience.mark_all(election, &seen(ledger, election), when);
        }
        let mut successors = BTreeSet::new();
        for event in events {
            match &event.kind {
                EventKind::CandidateJoined { election, candidate } => {
                    self.joined(reads, election, candidate);
                }
                EventKind::CandidateLeft { election, .. } => self.forget_if_over(ledger, election),
                EventKind::Elected { election, session, .. }
                    if when == Urgency::Now && self.serves(*session) =>
                {
                    successors.extend(self.carriers_of(*session));
                    self.traces.told(election, wall);
                }
                EventKind::SessionClosed { session, .. } => {
                    for client in self.carriers_of(*session) {
                        self.carriers.remove(&(*session, client));
                    }
                }
                _ => {}
            }
        }
        for client in successors {
            self.audience.send_marks(client);
            self.audience.outlet().hurry(client);
        }
    }

    /// A session may join through another node than the one that renews it.
    fn joined(&mut self, reads: Reads<'_>, election: &ElectionName, candidate: &CandidateId) {
        let joined = reads.ledger().election(election).and_then(|it| it.candidate_named(candidate));
        for client in joined.map(|it| self.carriers_of(it.session)).unwrap_or_default() {
            self.keep_contending(reads, client, election);
        }
    }

    /// A snapshot has taken the place of changes that this node never saw, evictions among them.
    fn installed(&mut self, reads: Reads<'_>) {
        self.carriers.clear();
        for election in self.audience.subscriptions.contended() {
            self.audience.mark_all(&election, &seen(reads.ledger(), &election), reads.urgency());
        }
        self.audience.show_everything(&reads);
    }

    /// This node has seen a process die. Only its traces of failovers need that.
    pub fn saw_death(&mut self, process: Incarnation, at: WallTime) {
        self.traces.died(process, at);
    }

    /// This node has heard who leads the quorum. Only its traces of failovers need that.
    pub fn saw_quorum_leader(&mut self, at: WallTime) {
        self.traces.quorum_led(at);
    }

    // Time

    /// Sends what is due.
    pub fn flush(&mut self, replica: &Replica, now: Moment) {
        let reads = self.reads(replica, now);
        if replica.contact_age(now).is_some() {
            self.traces.up_to_date(replica.ledger().revision());
        }
        if reads.knows() {
            self.audience.release_marks();
        }
        self.audience.flush();
        let has_turned = std::mem::replace(&mut self.knows, reads.knows()) != self.knows;
        if std::mem::take(&mut self.has_wavered) || has_turned {
            self.audience.show_freshness(&reads);
        }
        for (client, number, reply) in self.readers.due(replica, now) {
            self.audience.answer(client, number, reply);
        }
        if !replica.has_to_apply() {
            self.audience.work_off(&reads, now);
        }
    }

    /// The frames of the last flush have left. A shell in which that takes time says so, and watchers
    /// that are behind then wait in proportion.
    pub fn flushed(&mut self, now: Moment) {
        self.audience.rest(now);
    }

    /// When [`Voter::flush`] must be called at the latest.
    #[must_use]
    pub fn next_deadline(&self, replica: &Replica, now: Moment) -> Option<Moment> {
        let age = replica.contact_age(now).filter(|_| self.knows);
        let unknown = age.map(|age| now + self.limit.saturating_sub(age) + Duration::from_nanos(1));
        let deadlines = [unknown, self.readers.next_deadline(), self.audience.next_deadline()];
        deadlines.into_iter().flatten().min()
    }

    fn reads<'a>(&self, replica: &'a Replica, now: Moment) -> Reads<'a> {
        Reads::new(replica, self.limit, now)
    }
}

/// What follows from a question.
enum Step {
    Ask(Ask, Purpose),
    Answer(Reply),
    Wait,
}

fn denied(why: &str) -> Reply {
    Reply::Denied { why: why.to_owned() }
}

fn transfer(ledger: &Ledger, to: Option<&NodeName>) -> Step {
    let target = to.map(|name| ledger.members().find(name).map(|(id, _)| id).ok_or(name));
    match target.transpose() {
        Ok(target) => Step::Ask(Ask::TransferQuorum(target), Purpose::Other),
        Err(name) => {
            let refusal = Refusal::Member { why: format!("no node is named {name}") };
            Step::Answer(Reply::Outcome(Outcome::Refused(refusal)))
        }
    }
}

/// The addresses of the nodes that keep the log.
fn voters(ledger: &Ledger) -> Vec<String> {
    let keeping = ledger.members().iter().filter(|(_, member)| member.role != Role::Relay);
    keeping.map(|(_, member)| member.address.clone()).collect()
}

/// Runs of changes that concern one election.
fn by_election(events: &[Event]) -> impl Iterator<Item = (&ElectionName, &[Event])> {
    let runs = events.chunk_by(|one, next| one.kind.election() == next.kind.election());
    runs.filter_map(|events| Some((events[0].kind.election()?, events)))
}

/// Whether these change who leads, or what the leader must know.
fn matter(events: &[Event]) -> bool {
    events.iter().any(|event| !event.kind.can_wait())
}
