//! The thread that keeps a process's leases: a shell around [`Contender`].
//!
//! Everything from the store comes through one ordered stream of frames, so a renewal is never
//! believed before the news that the node sent ahead of it (an eviction, say).

mod contests;
#[cfg_attr(not(has = "linux"), path = "keeper/no_death_proof.rs")]
mod death_proof;
mod input;
mod line;
mod observers;
mod order;
#[cfg(has = "client")]
mod quorum;
mod silence;
mod start;
mod store;

use std::{collections::BTreeMap, sync::Arc};

use core::time::Duration;
use tenure_core::{
    CandidateId, ElectionName, Moment, SessionId, Token,
    backend::{Backend, Capabilities, News, Word},
    candidate::{Action, Contender, Notice, Phase, Ticket},
};
#[cfg(has = "client")]
use tenure_quorum::client::Client;
use tokio::sync::{mpsc::UnboundedReceiver, oneshot, watch};

use crate::{
    Event, EventKind,
    shared::ElectorState,
    stores, system,
    tenure::{Hold, State},
};
use contests::Contests;
use input::Input;
use line::Line;
use observers::Observers;
pub(crate) use order::{CampaignNews, Entrant, Order, Publication};
use silence::Silence;
pub(crate) use start::{Reach, Running, Setting, start};

/// What was reached, for callers that want more of it than elections.
#[derive(Debug, Clone)]
pub(crate) enum Destination {
    #[cfg(has = "client")]
    Quorum(Client),
    Store(Arc<dyn Backend>, Option<stores::Locks>, watch::Receiver<Option<String>>),
}

impl Destination {
    pub(crate) fn capabilities(&self) -> Capabilities {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(_) => stores::quorum_capabilities(),
            Self::Store(backend, ..) => backend.capabilities().clone(),
        }
    }
}

struct Keeper {
    line: Line,
    contender: Contender,
    reached: Destination,
    /// The quorum is reached through a node in this process.
    #[cfg(has = "client")]
    is_on_node: bool,
    shared: Arc<ElectorState>,
    /// How long each renewal took. Whoever listens hears of the end of the thread, too.
    renewed: watch::Sender<Duration>,
    contests: Contests,
    /// Campaigns for elections that are still being left.
    postponed: BTreeMap<ElectionName, Entrant>,
    observers: Observers,
    silence: Silence,
    /// The first campaign goes on with this tenure, and numbers its requests by this chance.
    resumes: Option<(Ticket, u64)>,
    /// Callers that wait until the keeper has nothing left to do.
    settling: Vec<oneshot::Sender<()>>,
    closed: bool,
}

/// News taken in before what follows from them is carried out.
const BURST: usize = 64;

/// Longest wait for the store to hear that everything is left.
const FAREWELL: Duration = Duration::from_secs(1);

impl Keeper {
    async fn run(mut self, mut orders: UnboundedReceiver<Order>) {
        let mut alarm = system::Alarm::new();
        while !self.closed {
            let deadlines = [
                self.contender.next_deadline(),
                self.line.next_deadline(),
                self.contests.next_deadline(),
                self.silence.next_deadline(),
            ];
            let is_settled = !self.settling.is_empty() && self.line.is_idle();
            tokio::select! {
                biased;
                heard = self.line.next() => {
                    self.on_heard(heard);
                    self.take_in_what_came_with_it();
                }
                // When every handle is gone, nobody can be leading any more.
                order = orders.recv() => self.on_order(order.unwrap_or(Order::Close)),
                () = alarm.rings(deadlines.into_iter().flatten().min()) => {}
                // After the other tasks of this thread, and another look at all of the above.
                () = tokio::task::yield_now(), if is_settled => self.settling.clear(),
            }
            self.act();
        }
        self.shared.validity.set(None, self.contender.ttl());
        self.line.forget_waiting();
        // What was said last must leave before the connection goes; nobody waits for this.
        let patience = tokio::time::Instant::now() + FAREWELL;
        while self.line.has_open_requests() {
            match tokio::time::timeout_at(patience, self.line.next()).await {
                Ok(_) => {}
                Err(_) => break,
            }
        }
    }

    /// A thousand grants come together: what follows from them is carried out together. Only news
    /// of elections is taken in: an acknowledged renewal lengthens the belief in every tenure, and
    /// each loss must have been told before.
    fn take_in_what_came_with_it(&mut self) {
        for _ in 0..BURST {
            match self.line.next_now() {
                None => return,
                Some(heard) if heard.as_ref().is_none_or(Input::is_about_elections) => {
                    self.on_heard(heard);
                }
                Some(heard) => {
                    self.act();
                    return self.on_heard(heard);
                }
            }
        }
    }

    fn act(&mut self) {
        let now = system::moment();
        self.contender.tick(now);
        while let Some((election, token)) = self.contests.next_stalled(now) {
            self.end_tenure(&election, token, None);
        }
        while let Some(action) = self.contender.poll() {
            if !matches!(action, Action::Tell(_)) {
                self.silence.asked(self.contender.ttl(), now);
            }
            match action {
                Action::Ask { request, command } => self.line.ask(request, command, now),
                Action::Renew { session, renewal } => self.line.renew(session, renewal),
                Action::Tell(notice) => self.tell(notice),
            }
        }
        self.line.tick(now, || self.contests.lead());
        self.publish_validity();
        if self.silence.next_deadline().is_some_and(|at| at <= now) {
            let is_told = self.contests.tell_all(&EventKind::Unanswered { why: self.why_silent() });
            self.silence = if is_told { Silence::Told } else { Silence::None };
        }
    }

    fn why_silent(&self) -> String {
        match &self.reached {
            #[cfg(has = "client")]
            Destination::Quorum(client) => match client.connected() {
                Some(node) => format!(
                    "no quorum: node {} is reached, and no majority of the voters answers through it",
                    node.name
                ),
                None if self.is_on_node => String::from(
                    "no quorum: no majority of the voters answers through the node of this process",
                ),
                None => format!("no quorum: {}", client.why_lost()),
            },
            Destination::Store(backend, ..) => {
                format!("{}: {}", backend.capabilities().store, self.line.trouble())
            }
        }
    }

    fn publish_validity(&self) {
        let deadline = self.contender.validity().map(|(_, deadline)| deadline);
        self.shared.validity.set(deadline, self.contender.ttl());
    }

    fn on_order(&mut self, order: Order) {
        let now = system::moment();
        match order {
            // Another elector may have promised more than this one knows: the store hears nothing.
            Order::Stopped { .. } | Order::Withdraw { .. } | Order::Close
                if self.shared.has_ticket_out() =>
            {
                self.contests.close();
                self.closed = true;
            }
            Order::Campaign(entrant) => self.campaign(entrant),
            Order::Stopped { election, token, to } => {
                // The work may see by its own clock that the lease is over before this thread has
                // looked. That is a loss, after which it contends on, not a resignation.
                self.act();
                self.end_tenure(&election, token, to);
            }
            Order::Withdraw { number, election } => {
                self.postponed.retain(|_, entrant| entrant.number != number);
                if self.contests.is(&election, number) {
                    self.give_up(&election);
                }
            }
            Order::Observe { election, reply } => {
                self.line.follow(&election, true, now);
                // A caller that has gone already has said so.
                let _ = reply.send(self.observers.add(election));
            }
            Order::Unobserve { election } => self.unfollow(&election),
            Order::SetTtl(ttl) => self.contender.set_ttl(ttl),
            Order::Take { slot, reply } => self.line.take(slot, reply),
            Order::Publish { setting, reply } => self.line.publish(setting, reply),
            Order::Report { election, token, report, reply } => {
                let sent = crate::work::send(self.reached.clone(), election, token, report);
                tokio::spawn(async move { reply.send(sent.await) });
            }
            Order::Settle(reply) => self.settling.push(reply),
            Order::LoseLease => self.lose_lease(now),
            Order::Close => {
                self.contests.close();
                self.line.let_transfers_leave(now);
                self.contender.close();
                self.closed = true;
            }
        }
    }

    /// The holder hears of it before the store grants anything to another one.
    fn lose_lease(&mut self, now: Moment) {
        let Some((session, _)) = self.contender.validity() else { return };
        self.contender.session_gone(session, now);
        self.act();
        if let Some(memory) = self.shared.memory.get() {
            memory.end(session);
        }
    }

    /// Contends, as soon as the store has confirmed the end of the campaign before and the
    /// application was told: until then, all news is for that campaign.
    fn campaign(&mut self, entrant: Entrant) {
        let (election, candidate) = (entrant.election.clone(), entrant.candidate.clone());
        if self.contests.has(&election) {
            self.act();
        }
        if self.contests.has(&election) {
            if !self.contender.is_leaving(&election) {
                self.contests.replace(&election, candidate.clone());
            }
            if let Some(former) = self.postponed.insert(election.clone(), entrant) {
                let kind = EventKind::Replaced { by: candidate };
                let Entrant { election, candidate, .. } = former;
                self.shared.journal.tell(Event { kind, election, candidate, token: None });
            }
            return self.give_up(&election);
        }
        let (value, standing, now) = (entrant.value.clone(), entrant.standing, system::moment());
        self.line.follow(&election, false, now);
        self.contests.add(entrant);
        let Some((ticket, random)) = self.resumes.take() else {
            return self.contender.campaign(election, candidate, value, standing, now);
        };
        self.line.begin_again();
        self.contender.resume(ticket, (election, candidate), (value, standing), random, now);
    }

    /// Nobody wants the present campaign for an election any more. A leader's `Leadership` must be
    /// dropped first; until then it leads on. One that is being handed over is left when that is
    /// done. Without a session there is nothing to leave at a quorum, which ends by itself what the last
    /// one held. A store of files keeps that until the next one, and it is left then.
    fn give_up(&mut self, election: &ElectionName) {
        self.contests.give_up(election);
        let leaves = match self.contender.phase(election) {
            Phase::Waiting | Phase::Stopping => true,
            Phase::Observing => self.line.is_quorum(),
            Phase::Leading | Phase::Lost => false,
        };
        if leaves {
            self.contender.resign(election, None);
        }
    }

    /// An election is contended for again, perhaps for nobody.
    fn leave_if_given_up(&mut self, election: &ElectionName) {
        let waits = self.contender.phase(election) == Phase::Waiting;
        if waits && self.contests.is_given_up(election) {
            self.contender.resign(election, None);
        }
    }

    fn end_tenure(&mut self, election: &ElectionName, token: Token, to: Option<CandidateId>) {
        match self.contests.stopped(election, token, to.as_ref()) {
            // The stalled work may still hang: another grant would keep everybody else out again.
            Some(State { is_stalled: true, .. }) => self.contender.resign(election, None),
            Some(State { hold: Hold::Leading, .. }) => self.contender.resign(election, to),
            Some(State { hold: Hold::Asked | Hold::Lost(..), .. }) => {
                self.contender.stopped(election, system::moment());
                self.leave_if_given_up(election);
            }
            None => {}
        }
    }

    fn on_heard(&mut self, heard: Option<Input>) {
        let now = system::moment();
        match heard {
            Some(Input::News(news)) => self.on_news(news, now),
            #[cfg(has = "client")]
            Some(Input::Contests(contests)) => {
                for (election, seen) in &contests {
                    self.contender.seen(election, seen, now);
                }
            }
            None => {}
        }
    }

    fn on_news(&mut self, news: News, now: Moment) {
        if !matches!(news, News::Seen(_)) && self.silence.answered() {
            self.contests.tell_all(&EventKind::Answered);
        }
        match news {
            News::Outcome(request, outcome) => self.contender.answered(request, &outcome, now),
            News::Renewed(session, renewal) => {
                self.contender.renewed(session, renewal, now);
                if let Some(took) = self.contender.renewal_took() {
                    self.renewed.send_replace(took);
                }
            }
            News::Gone(session) => self.contender.session_gone(session, now),
            News::Seen(word) => self.on_word(&word, now),
        }
    }

    fn on_word(&mut self, word: &Word, now: Moment) {
        if let Some(seen) = &word.seen {
            self.contender.seen(&word.election, seen, now);
        }
        self.observers.tell(&word.election, &word.sighting);
    }

    /// Stops following unless a contest or an observer still wants to know.
    fn unfollow(&mut self, election: &ElectionName) {
        if !self.observers.keep(election) && !self.contests.has(election) {
            self.line.unfollow(election);
        }
    }

    fn grant(&mut self, election: &ElectionName, token: Token) {
        // Published before the leadership exists, so that its first check succeeds.
        self.publish_validity();
        // A session that is gone already leaves a tenure that is lost with the next notice.
        let session = self.contender.validity().map_or(SessionId::lease(0), |(session, _)| session);
        self.contests.grant(election, (session, token));
    }

    fn tell(&mut self, notice: Notice) {
        let (election, over) = match &notice {
            Notice::Elected { election, token } => return self.grant(election, *token),
            Notice::Left { election } | Notice::Refused { election, .. } => {
                (election.clone(), true)
            }
            Notice::Waiting { election, .. } => (election.clone(), false),
            _ => return self.contests.tell(notice),
        };
        self.contests.tell(notice);
        if !over {
            return self.leave_if_given_up(&election);
        }
        self.unfollow(&election);
        if let Some(entrant) = self.postponed.remove(&election) {
            self.campaign(entrant);
        }
    }
}
