//! The machine: inputs in, outputs out.

mod apply;
mod config;
mod divergence;
mod endings;
mod founding;
mod hand_over;
mod io;
mod leader;
mod pacing;
mod peers;
mod shown;
mod snapshots;
#[cfg(test)]
mod tests;
mod version;
mod voters;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use core::time::Duration;
use tenure_core::{
    Incarnation, Moment, NodeId, RequestId, WallTime,
    ledger::{Command, Ledger, Outcome, Refusal},
};

use crate::{
    Entry, PeerBody, Presence, RaftRole, Restored, Wish,
    adaptive_timeout::AdaptiveTimeout,
    codec,
    contact::Contact,
    dead::Dead,
    mesh::Mesh,
    raft::{Consensus, ConsensusConfig, Founding, RaftState},
    read_index::{Questions, Waiter},
    requests::Requests,
    silence::Silence,
    takeover::Takeover,
    transfer::Transfers,
};
pub use config::Config;
use divergence::Divergence;
pub(crate) use divergence::record_entry;
pub use founding::Founder;
use founding::Founders;
use hand_over::HandOver;
pub use io::{Answer, Ask, Input, Now, Output, StartError};
use leader::Leading;
pub use snapshots::Draft;
use snapshots::Snapshots;

/// One replica of the ledger.
#[derive(Debug)]
pub struct Replica {
    config: Config,
    consensus: Consensus,
    ledger: Ledger,
    /// Committed, and not applied yet.
    to_apply: VecDeque<Entry>,
    /// Changes that may be applied before the shell has carried out what follows from others: they
    /// are told, and the log goes on to other nodes, while the rest is applied.
    room: u64,
    /// The voters of the last applied membership: asked for with every frame.
    voters: Vec<NodeId>,
    mesh: Mesh,
    contact: Contact,
    adaptive_timeout: AdaptiveTimeout,
    takeover: Takeover,
    silence: Silence,
    requests: Requests,
    questions: Questions,
    /// What only the quorum leader has.
    leading: Option<Leading>,
    /// Processes proved dead whose sessions may still be open.
    dead: Dead,
    standing: RaftState,
    next_tick: Moment,
    snapshots: Snapshots,
    transfers: Transfers,
    /// The state of a snapshot, by its index and term, that the Raft library is just looking at.
    opened: Option<((u64, u64), Ledger)>,
    founders: Founders,
    divergence: Divergence,
    said_hello: Option<NodeId>,
    /// Relays connected here, where each is, and when the quorum leader is told again.
    members_here: (BTreeMap<NodeId, Presence>, Moment),
    /// This node is to end.
    hand_over: Option<HandOver>,
    outputs: VecDeque<Output>,
}

/// Wishes that travel together, and enter the log together.
const WISHES_IN_ONE_FRAME: usize = 64;
/// The quorum leader is told this often which relays are there.
const TELL_MEMBERS: Duration = Duration::from_secs(1);
/// Zones that are told at once; the others follow.
const TOLD_AT_ONCE: usize = 64;

impl Replica {
    /// Starts from what the disk gave back, or, on a new disk, from `founding`: the ledger of a
    /// new cluster, the same on every founding node. A node that joins a running cluster has
    /// neither.
    ///
    /// # Errors
    /// [`StartError`] when what the disk gave back cannot be used; nothing was changed.
    pub fn start(
        config: Config,
        restored: Restored,
        founding: Option<Ledger>,
        seed: u64,
        now: Now,
    ) -> Result<Self, StartError> {
        let founded = founding.as_ref().and_then(|ledger| {
            let membership = apply::membership_of(ledger)?;
            Some(Founding { membership, data: codec::encode_for(ledger.version(), ledger) })
        });
        let ledger = match &restored.snapshot {
            Some(snapshot) => codec::decode(&snapshot.data)
                .map_err(|source| StartError::Snapshot { index: snapshot.index, source })?,
            None => founding.unwrap_or_default(),
        };
        if let Some(why) = version::misfit(config.speaks, ledger.version()) {
            return Err(StartError::Version { why });
        }
        let ticks = |duration: Duration| {
            usize::try_from(duration.as_nanos() / config.tick().as_nanos()).unwrap_or(usize::MAX)
        };
        let settings = ConsensusConfig {
            id: config.id,
            heartbeat_ticks: ticks(config.heartbeat),
            election_ticks: ticks(config.election_timeout),
            log_tail: config.log_tail,
        };
        let is_new = founded.is_some() && restored == Restored::default();
        let founders = match &config.founders {
            None if is_new && config.asks_founders => {
                let members = ledger.members().iter().map(|(id, _)| id);
                let alone_at = now.moment + config.alone_after;
                let alone_at = Some(alone_at).filter(|_| !config.alone_after.is_zero());
                Founders::to_be_asked(members.filter(|id| *id != config.id), alone_at)
            }
            known => Founders::known(known.clone().unwrap_or_default()),
        };
        let mut snapshots = Snapshots::default();
        snapshots.restored(restored.snapshot.as_ref().map_or(0, |it| it.data.len()));
        let consensus = Consensus::new(settings, restored, founded, seed)?;
        let mut replica = Self {
            mesh: Mesh::new(config.id, config.dark_after(), config.heartbeat),
            ledger,
            to_apply: VecDeque::new(),
            room: config.changes_at_once,
            voters: Vec::new(),
            contact: Contact::default(),
            adaptive_timeout: AdaptiveTimeout::new(
                config.election_timeout,
                config.heartbeat,
                config.election_timeout_least,
            ),
            takeover: Takeover::default(),
            silence: Silence::new(now.moment),
            requests: Requests::default(),
            questions: Questions::new(seed, now.moment),
            leading: None,
            dead: Dead::new(now.moment),
            standing: consensus.standing(),
            divergence: Divergence::new(consensus.applied()),
            consensus,
            next_tick: now.moment + config.tick(),
            snapshots,
            transfers: Transfers::new(config.piece),
            opened: None,
            founders,
            said_hello: None,
            members_here: (BTreeMap::new(), now.moment),
            hand_over: None,
            outputs: VecDeque::new(),
            config,
        };
        replica.members_changed();
        if replica.voters == [replica.config.id] && !replica.founders.are_awaited() {
            // Nobody else to wait for.
            replica.consensus.campaign();
        }
        replica.settle(now);
        Ok(replica)
    }

    /// Takes a question of a client in and does nothing about it yet: a shell that takes in many
    /// together gives [`Input::Tick`] after the last, and all of them share what follows.
    pub fn ask(&mut self, client: u64, number: u64, ask: Ask, now: Now) {
        self.on_ask(Waiter { client, number }, ask, now);
    }

    /// Takes one input in. Moments never go back.
    pub fn handle(&mut self, input: Input, now: Now) {
        self.pass_time(input.is_urgent(), now);
        match input {
            Input::Tick => {}
            Input::Peer { link, frame } => self.on_frame(link, frame, now),
            Input::PeerUp(peer) => self.mesh.arrived(peer, now.moment),
            Input::PeerLost { peer, proven } => self.on_peer_lost(peer, proven, now),
            Input::Asked { client, number, ask } => {
                self.on_ask(Waiter { client, number }, ask, now);
            }
            Input::Persisted(number) => {
                let was_writing = self.consensus.is_writing_its_vote();
                self.consensus.persisted(number);
                if was_writing && !self.consensus.is_writing_its_vote() {
                    self.takeover.gets_on(now.moment);
                }
            }
            Input::Encoded(snapshot) => self.on_encoded(snapshot, now.moment),
            Input::Opened(opened) => self.on_opened(*opened, now),
            Input::Members(members) => self.members_here.0 = members,
            Input::Died { process, observed } => self.on_death(process, observed, now),
            Input::HandOver => self.on_hand_over(now),
        }
        self.settle(now);
    }

    /// The next thing to do, until there is none.
    pub fn poll(&mut self) -> Option<Output> {
        if self.divergence.is_detected() {
            // Queued responses may come from the wrong ledger.
            self.outputs.clear();
            return self.divergence.take_stop();
        }
        let next = self.outputs.pop_front();
        if next.is_none() {
            self.room = self.config.changes_at_once;
        }
        next
    }

    /// Whether more is committed than was applied: give [`Input::Tick`] as soon as what has come
    /// meanwhile was looked at.
    #[must_use]
    pub fn has_to_apply(&self) -> bool {
        !self.to_apply.is_empty()
    }

    /// When [`Input::Tick`] must be given at the latest.
    #[must_use]
    pub fn next_deadline(&self) -> Moment {
        if self.has_to_apply() {
            return Moment::default();
        }
        let ticks = u32::try_from(self.consensus.ticks_until_action()).unwrap_or(u32::MAX);
        let tick = self.next_tick + self.tick() * ticks.saturating_sub(1);
        // What is for the quorum leader waits, without a deadline, until there is one.
        let for_leader = self.leader().map(|_| {
            let report = self.dead.next_deadline();
            let questions = self.questions.next_deadline(2 * self.config.heartbeat);
            [self.requests.next_deadline(), questions, report].into_iter().flatten().min()
        });
        [
            self.mesh.next_deadline(),
            self.takeover.next_deadline(),
            self.leading.as_ref().and_then(Leading::next_deadline),
            for_leader.flatten(),
            self.hand_over.as_ref().map(HandOver::deadline),
            self.transfers.next_deadline(),
            self.founders.next_deadline(),
        ]
        .into_iter()
        .flatten()
        .fold(tick, Moment::min)
    }

    /// The state that the committed log has led to, as far as this node has applied it.
    #[must_use]
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// The quorum leader, as far as this node knows. [`Replica::status`] looks at all members
    /// besides.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.standing.leader
    }

    /// When each other voter was last heard on its own connection. They speak to each other with
    /// every heartbeat; a node without a vote hears most of them rarely, and gets nothing here.
    pub fn last_heard(&self) -> impl Iterator<Item = (NodeId, Moment)> {
        self.mesh.last_heard()
    }

    // Clients

    fn on_ask(&mut self, waiter: Waiter, ask: Ask, now: Now) {
        match ask {
            Ask::Wish(request, wish) => {
                // The node that was asked first may have left with the answer.
                let answered = || self.ledger.answered(request);
                if let Some(outcome) = matches!(wish, Wish::Member(_)).then(answered).flatten() {
                    return self.reply(waiter, Answer::Outcome(outcome));
                }
                // An older node could not even read it.
                if let Wish::Command(command) = &wish
                    && let Err(refusal) = command.check_version(self.ledger.version())
                {
                    let answer = self.not_yet(refusal, now.moment);
                    return self.reply(waiter, answer);
                }
                // In the log it would stop every node, or hold up all of them.
                if let Wish::Command(Command::Transact(transaction)) = &wish
                    && let Err(refusal) = transaction
                        .check_depth()
                        .and_then(|()| transaction.check_conditions())
                        .and_then(|()| transaction.check_length())
                {
                    return self.reply(waiter, Answer::Outcome(Outcome::NotTransacted(refusal)));
                }
                if !self.requests.add(request, waiter, now.wall, wish, now.moment) {
                    let why = String::from("this node has too many requests under way");
                    self.reply(waiter, Answer::Unavailable { why });
                }
            }
            Ask::Confirm(sessions) => self.questions.ask(waiter, sessions, now.moment),
            Ask::TransferQuorum(to) => {
                let answer = match self.leader() {
                    Some(_) => Answer::Accepted,
                    None => Answer::Unavailable { why: self.why_unknown(now.moment) },
                };
                self.tell_leader(PeerBody::TransferQuorum { to }, now);
                self.reply(waiter, answer);
            }
        }
    }

    /// The answer to what the log must not hold yet, as far as this node has applied it. A node that
    /// is behind does not know: another one may have taken the same wish already.
    fn not_yet(&self, refusal: Refusal, now: Moment) -> Answer {
        let limit = self.config.election_timeout;
        match self.contact_age(now).is_some_and(|age| age <= limit) {
            true => Answer::Outcome(Outcome::Refused(refusal)),
            false => Answer::Unavailable { why: self.why_unknown(now) },
        }
    }

    fn reply(&mut self, waiter: Waiter, answer: Answer) {
        let Waiter { client, number } = waiter;
        self.outputs.push_back(Output::Reply { client, number, answer });
    }

    fn refuse(&mut self, request: RequestId, refusal: &Refusal) {
        for waiter in self.requests.take(request) {
            self.reply(waiter, Answer::Outcome(Outcome::Refused(refusal.clone())));
        }
    }

    fn on_death(&mut self, process: Incarnation, observed: WallTime, now: Now) {
        self.dead.learned(process, observed, now.moment);
    }

    // Time and effects

    fn pass_time(&mut self, is_urgent: bool, now: Now) {
        if self.has_slept(now.moment) {
            self.adaptive_timeout
                .woke_late(now.moment.since(self.next_tick.max(self.next_deadline())));
            // What others sent meanwhile is still unread, so the silence proves nothing: let one
            // tick pass and read first.
            self.next_tick = now.moment;
            self.adaptive_timeout.begin_again();
        }
        while self.next_tick <= now.moment {
            let acts = self.consensus.ticks_until_action() == 1;
            let planned = self.next_tick;
            self.next_tick = planned + self.tick();
            if acts {
                self.begin_round(now, true);
                if self.leading.is_some() {
                    self.adaptive_timeout.woke_late(now.moment.since(planned));
                }
            }
            if !self.founders.are_awaited() {
                self.consensus.tick();
            }
            if acts {
                self.note_silence(now.moment);
            }
        }
        self.begin_alone(now);
        self.follow_pulse(now);
        for (to, rows) in self.mesh.pings_due(!is_urgent, now.moment) {
            let frame = self.frame(to, PeerBody::Ping(rows), now);
            self.outputs.push_back(Output::Send { to, frame });
        }
        let patience = self.config.patience;
        let lost = self.requests.give_up(now.moment, self.config.wishes_wait());
        let unanswered = self.questions.give_up(now.moment, patience);
        if !lost.is_empty() || !unanswered.is_empty() {
            let why = self.why_unknown(now.moment);
            for waiter in lost.into_iter().chain(unanswered) {
                self.reply(waiter, Answer::Unavailable { why: why.clone() });
            }
        }
    }

    /// Whether this process was away. A lone voter has nobody to ping, and nothing wakes it
    /// before its time-out, which is longer than the shortest one: what counts is how late it
    /// wakes.
    fn has_slept(&self, now: Moment) -> bool {
        let limit = self.adaptive_timeout.timeout();
        let late = |wakes_at: Moment| now.since(wakes_at) > limit;
        late(self.next_tick) && late(self.next_tick.max(self.next_deadline()))
    }

    /// Carries out everything that follows from the input, until nothing does, or until so much
    /// was applied that the rest must wait.
    fn settle(&mut self, now: Now) {
        // A node that has just been elected proposes what waits (the end of a dead leader's
        // session, say) before its first entry leaves: both then take one round and one flush.
        self.note_role(now);
        self.attempt_takeover(now);
        self.note_role(now);
        self.pursue_hand_over(now.moment);
        if self.founders.are_awaited() || self.divergence.is_detected() {
            return;
        }
        // First: an answer may wait for what was left to apply.
        self.apply_some(now);
        self.lead(now);
        self.send_wishes(now);
        while let Some(ready) = self.consensus.ready() {
            self.carry_out(ready, now);
            self.apply_some(now);
            self.lead(now);
            self.send_wishes(now);
        }
        // A snapshot that the Raft library did not need.
        self.opened = None;
        self.snapshot_if_due();
        self.send_pieces(now);
        self.note_contact(now.moment);
        for confirmation in self.questions.ready(self.consensus.applied()) {
            let answer = Answer::Confirmed { gone: confirmation.gone };
            self.reply(confirmation.waiter, answer);
        }
    }

    /// Compares role, term and leader with what was last told, and acts on a change.
    fn note_role(&mut self, now: Now) {
        let standing = self.consensus.standing();
        let before = std::mem::replace(&mut self.standing, standing);
        if standing == before {
            return;
        }
        let RaftState { role, term, leader } = standing;
        if before.role == RaftRole::Leader {
            self.silence.ends(now.moment);
        }
        if role != RaftRole::Leader {
            self.leading = None;
            self.transfers.stop_sending();
        } else if before.role != RaftRole::Leader || before.term != term {
            self.start_leading(now);
        }
        if leader.is_none() && term > before.term {
            match role {
                RaftRole::Follower => self.takeover.give_way(now.moment),
                _ => self.takeover.gets_on(now.moment),
            }
        }
        if leader.is_some() && (leader != before.leader || term != before.term) {
            self.takeover.end();
            self.requests.send_all();
            self.questions.ask_again();
            self.dead.begin_again(now.moment);
        }
        self.outputs.push_back(Output::Role { role, term, leader });
    }

    fn send_wishes(&mut self, now: Now) {
        let Some(_) = self.leader() else { return };
        let pause = self.config.heartbeat;
        loop {
            let due = std::iter::from_fn(|| self.requests.next_due(now.moment, pause));
            let wishes: Vec<_> = due.take(WISHES_IN_ONE_FRAME).collect();
            if wishes.is_empty() {
                break;
            }
            self.tell_leader(PeerBody::Wishes(wishes), now);
        }
        self.propose_wishes();
        // The quorum leader may let it wait for a heartbeat.
        let patience = 2 * self.config.heartbeat;
        while let Some((number, sessions)) = self.questions.next(now.moment, patience) {
            self.tell_leader(PeerBody::Confirm { number, sessions }, now);
        }
        let has_session = |process| self.ledger.sessions_of(process).next().is_some();
        for (process, observed) in self.dead.due(now.moment, has_session) {
            self.tell_leader(PeerBody::Dead { process, observed }, now);
        }
        self.say_hello(now);
        if self.members_here.1 <= now.moment {
            self.members_here.1 = now.moment + TELL_MEMBERS;
            self.tell_members(now);
        }
    }

    /// Tells which relays are here, which nodes are elsewhere than the log has it, and what they
    /// speak.
    fn tell_members(&mut self, now: Now) {
        let (here, known) = (&self.members_here.0, self.ledger.members());
        let members: BTreeSet<NodeId> = here.keys().copied().collect();
        let own = Presence::new(self.config.location.clone(), self.config.speaks);
        let all = here.iter().chain([(&self.config.id, &own)]);
        let all = all.filter(|(id, _)| known.get(**id).is_some());
        let (moved, others): (Vec<_>, Vec<_>) = all.partition(|(id, presence)| {
            known.get(**id).is_some_and(|member| !presence.location().is_of(member))
        });
        let moved = moved.into_iter().take(TOLD_AT_ONCE);
        let mut told: BTreeMap<_, _> = moved.map(|(id, it)| (*id, it.clone())).collect();
        if self.config.speaks.most > known.version() {
            // Where they are is known: only what they speak is news.
            let news = |it: &Presence| Presence { address: None, ..it.clone() };
            told.extend(others.into_iter().map(|(id, it)| (*id, news(it))));
        }
        if self.config.replace_after.is_some() && !members.is_empty() {
            self.tell_leader(PeerBody::Members(members), now);
        }
        if !told.is_empty() {
            self.tell_leader(PeerBody::Located(told), now);
        }
    }

    /// Tells the quorum leader, itself included.
    fn tell_leader(&mut self, body: PeerBody, now: Now) {
        match self.leader() {
            Some(leader) if leader == self.config.id => {
                self.on_body(self.config.id, body, now);
            }
            Some(leader) => self.send(leader, body, now),
            None => {}
        }
    }

    /// A first node tells which data directory it carries, so that it cannot come back with an
    /// empty one under its old id.
    fn say_hello(&mut self, now: Now) {
        let unknown = |member: &tenure_core::ledger::Member| member.directory.is_none();
        let leader = self.leader();
        if self.said_hello != leader
            && self.ledger.members().get(self.config.id).is_some_and(unknown)
        {
            self.said_hello = leader;
            self.tell_leader(PeerBody::Hello { directory: self.config.directory }, now);
        }
    }
}
