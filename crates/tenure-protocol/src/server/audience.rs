//! The clients of a node: what each follows, and what it has yet to hear.
//!
//! One rule keeps an evicted leader from going on. A change of an election leaves a **mark** for
//! each client that contends in it, and so does the beginning of its contest here. The mark holds
//! how the contest stands, and a later one replaces it. Marks leave as soon as the node can be
//! believed, and **always before an answer that vouches**: a renewal, a confirmation, the outcome
//! of a campaign.
//!
//! Clients that only watch depend on no lease. They hear of a change at once while they keep up,
//! and from their [`Backlog`] when they do not.
//!
//! **Invariant:** a client that contends has heard how its contest stands here, or has a mark.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{
    ByName, ElectionName, Incarnation, Moment, NodeId, candidate::Seen, ledger::Outcome,
};

use super::{
    IN_ONE_FRAME,
    backlog::{Backlog, Entry},
    subscriptions::{Leftovers, Subscriptions},
    whereabouts::Whereabouts,
};
use crate::wire::{Interest, NodeFrame, Push, Reply};

/// More elections than this are not shown to a watcher in one go.
pub(super) const MANY: usize = 1024;

/// Where the frames for clients go. The frames of one client arrive in the order of the calls.
pub trait Outlet {
    /// Sends a frame to a client.
    fn send(&mut self, client: u64, frame: NodeFrame);

    /// Sends the same push to several clients.
    fn push(&mut self, clients: &[u64], push: Push) {
        for client in clients {
            self.send(*client, NodeFrame::Push(Box::new(push.clone())));
        }
    }

    /// Writes what waits for a client now: it is the next leader.
    fn hurry(&mut self, _client: u64) {}

    /// Whether a client has much left to read.
    fn is_busy(&self, _client: u64) -> bool {
        false
    }
}

/// Gathers the frames, each with its client.
impl Outlet for Vec<(u64, NodeFrame)> {
    fn send(&mut self, client: u64, frame: NodeFrame) {
        Vec::push(self, (client, frame));
    }
}

/// How elections stand now, as this node can show them.
pub(super) trait Views {
    /// One election; none while this node has no word of it.
    fn push(&self, election: &ElectionName) -> Option<Push>;

    /// How many elections there are.
    fn count(&self) -> usize;

    /// One election, in an order that changes only when one is forgotten.
    fn nth(&self, nth: usize) -> Option<&ElectionName>;
}

/// When marks and pushes leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    Now,
    /// A mark waits for an answer that vouches, a push for its turn.
    Later,
}

/// A connected client.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) process: Incarnation,
    /// Set for a relay, which speaks for the processes behind it. A relay takes what it has heard for
    /// current whenever its sessions are renewed, so no change waits in its backlog.
    pub(super) relay: Option<NodeId>,
    marks: ByName<Seen>,
}

/// The clients of one node. A relay hands them to the voter that it becomes.
#[derive(Debug)]
pub struct Audience<O> {
    outlet: O,
    clients: BTreeMap<u64, Client>,
    pub(super) subscriptions: Subscriptions,
    /// The clients whose marks leave with the next flush.
    due: BTreeSet<u64>,
    /// The clients that have other marks.
    waiting: BTreeSet<u64>,
    backlog: Backlog,
    whereabouts: Whereabouts,
}

impl<O: Outlet> Audience<O> {
    /// No client is there yet.
    pub fn new(outlet: O) -> Self {
        Self {
            outlet,
            clients: BTreeMap::new(),
            subscriptions: Subscriptions::default(),
            due: BTreeSet::new(),
            waiting: BTreeSet::new(),
            backlog: Backlog::default(),
            whereabouts: Whereabouts::default(),
        }
    }

    pub(super) fn outlet(&mut self) -> &mut O {
        &mut self.outlet
    }

    pub(super) fn add(&mut self, client: u64, process: Incarnation, relay: Option<NodeId>) {
        self.clients.insert(client, Client { process, relay, marks: ByName::default() });
    }

    /// Forgets a client. Gives what nobody watches without it.
    pub(super) fn remove(&mut self, client: u64) -> Leftovers {
        self.clients.remove(&client);
        self.due.remove(&client);
        self.waiting.remove(&client);
        self.backlog.forget(client);
        self.whereabouts.forget(client);
        self.subscriptions.forget(client)
    }

    pub(super) fn client(&self, client: u64) -> Option<&Client> {
        self.clients.get(&client)
    }

    pub(super) fn clients(&self) -> impl ExactSizeIterator<Item = &Client> {
        self.clients.values()
    }

    pub(super) fn is_relay(&self, client: u64) -> bool {
        self.client(client).is_some_and(|client| client.relay.is_some())
    }

    // Contenders

    /// A client has yet to hear that a contest stands so.
    pub(super) fn mark(
        &mut self,
        client: u64,
        election: &ElectionName,
        seen: &Seen,
        when: Urgency,
    ) {
        let Some(Client { marks, .. }) = self.clients.get_mut(&client) else { return };
        // A relay may have moved to a voter that is behind its last one.
        if marks.get(election).is_none_or(|mark| mark.revision <= seen.revision) {
            marks.insert(election.clone(), seen.clone());
        }
        match when {
            Urgency::Now => self.due.insert(client),
            Urgency::Later => self.waiting.insert(client),
        };
    }

    /// A contest has changed: all that contend in it have yet to hear.
    pub(super) fn mark_all(&mut self, election: &ElectionName, seen: &Seen, when: Urgency) {
        for client in self.subscriptions.contenders(election) {
            self.mark(client, election, seen, when);
        }
    }

    /// The node can be believed: the marks that have waited leave with the next flush.
    pub(super) fn release_marks(&mut self) {
        self.due.append(&mut self.waiting);
    }

    /// Tells a client how its marked contests stand.
    pub(super) fn send_marks(&mut self, client: u64) {
        let marked = self.clients.get_mut(&client).filter(|client| !client.marks.is_empty());
        let Some(marks) = marked.map(|client| std::mem::take(&mut client.marks)) else { return };
        let mut marks = marks.iter().map(|(election, seen)| (election.clone(), seen.clone()));
        while marks.len() > 0 {
            let contests = marks.by_ref().take(IN_ONE_FRAME).collect();
            self.outlet.send(client, NodeFrame::Contests(contests));
        }
    }

    /// Sends the marks that are due.
    pub(super) fn flush(&mut self) {
        for client in std::mem::take(&mut self.due) {
            self.send_marks(client);
        }
    }

    // Answers

    /// Answers a question, after all that the answer vouches for.
    pub(super) fn answer(&mut self, client: u64, number: u64, reply: Reply) {
        let vouches_for_views = matches!(reply, Reply::Subscribed | Reply::Confirmed);
        let reply = match vouches_for_views {
            true => self.backlog.hold(client, number, reply),
            false => Some(reply),
        };
        if let Some(reply) = reply {
            self.send_answer(client, number, reply);
        }
    }

    fn send_answer(&mut self, client: u64, number: u64, reply: Reply) {
        if self.due.remove(&client) || vouches_for_contests(&reply) {
            self.send_marks(client);
        }
        if self.clients.contains_key(&client) {
            self.outlet.send(client, NodeFrame::Answer { number, reply });
        }
    }

    /// A client has asked where the nodes are that keep the log: it hears of every change of that.
    pub(super) fn follow_voters(&mut self, client: u64, number: u64) {
        self.whereabouts.ask(client, number);
    }

    /// The nodes that keep the log are at these addresses.
    pub(super) fn learn_voters(&mut self, addresses: &[String]) {
        for (client, number, reply) in self.whereabouts.learn(addresses) {
            self.answer(client, number, reply);
        }
    }

    // Watchers

    /// Shows an election to its watchers. Only recorders hear the events of the push. A watcher
    /// that cannot hear now is shown later how the election stands then.
    pub(super) fn show(
        &mut self,
        election: &ElectionName,
        least: Interest,
        when: Urgency,
        push: impl FnOnce() -> Option<Push>,
    ) {
        let (mut observers, mut recorders) = (Vec::new(), Vec::new());
        for (client, interest) in self.subscriptions.watchers(election) {
            match interest {
                _ if interest < least => {}
                _ if !self.hears_now(client, when) => self.backlog.add(client, election),
                Interest::Records => recorders.push(client),
                _ => observers.push(client),
            }
        }
        let is_heard = !observers.is_empty() || !recorders.is_empty();
        let Some(mut push) = is_heard.then(push).flatten() else { return };
        let events = std::mem::take(&mut push.events);
        if !recorders.is_empty() {
            self.outlet.push(&recorders, Push { events, ..push.clone() });
        }
        if !observers.is_empty() {
            self.outlet.push(&observers, push);
        }
    }

    /// A client whose backlog is full gets every push. If it still reads none, its connection runs full
    /// and is closed, and the client lists the elections anew on its next one.
    fn hears_now(&self, client: u64, when: Urgency) -> bool {
        self.is_relay(client)
            || (when == Urgency::Now && !self.outlet.is_busy(client))
            || !self.backlog.has_room(client)
    }

    /// Whether a watcher names this election, or has yet to hear of its last change.
    pub(super) fn needs(&self, election: &ElectionName) -> bool {
        self.subscriptions.is_watched(election) || self.backlog.holds(election)
    }

    /// Shows an election to one watcher.
    pub(super) fn show_to(&mut self, client: u64, election: &ElectionName, views: &impl Views) {
        if !self.hears_now(client, Urgency::Now) {
            self.backlog.add(client, election);
        } else if let Some(push) = views.push(election) {
            self.outlet.push(&[client], push);
        }
    }

    /// Shows a watcher the elections whose name begins so.
    pub(super) fn show_below(&mut self, client: u64, prefix: &str, views: &impl Views) {
        if views.count() > MANY && !self.is_relay(client) {
            return self.backlog.add_all(client, views.count());
        }
        let all = (0..views.count()).filter_map(|nth| views.nth(nth));
        let mut below: Vec<_> = all.filter(|name| name.as_str().starts_with(prefix)).collect();
        below.sort_unstable();
        for election in below {
            self.show_to(client, election, views);
        }
    }

    /// Shows all watchers all that they watch: anything may have changed.
    pub(super) fn show_everything(&mut self, views: &impl Views) {
        for election in self.subscriptions.watched_by_name() {
            self.show(&election, Interest::Observes, Urgency::Now, || views.push(&election));
        }
        for (client, prefix) in self.subscriptions.watched_by_prefix() {
            self.show_below(client, &prefix, views);
        }
    }

    /// Shows all watchers that this node has begun or ceased to know. No election has changed, so
    /// even a relay can wait: a node that has just had too much to do would otherwise be late again.
    pub(super) fn show_freshness(&mut self, views: &impl Views) {
        let by_name = self.subscriptions.watched_by_name();
        if views.count().max(by_name.len()) <= MANY {
            return self.show_everything(views);
        }
        for election in by_name {
            for (client, _) in self.subscriptions.watchers(&election) {
                self.backlog.add(client, &election);
            }
        }
        for (client, _) in self.subscriptions.watched_by_prefix() {
            self.backlog.add_all(client, views.count());
        }
    }

    /// Shows the next piece of the backlog to clients that have read on, if it is time for one.
    pub(super) fn work_off(&mut self, views: &impl Views, now: Moment) {
        let Some(mut piece) = self.backlog.begin_piece(now) else { return };
        for client in self.backlog.in_turn() {
            while piece.has_room()
                && !self.outlet.is_busy(client)
                && let Some(entry) = self.backlog.take(client)
            {
                let election = match &entry {
                    Entry::Election(election) => Some(election),
                    Entry::Nth(nth) => views.nth(*nth),
                    Entry::Answer(number, reply) => {
                        self.send_answer(client, *number, reply.clone());
                        None
                    }
                };
                // The client may have ceased to watch this one, or never have watched it.
                let watched = election.filter(|it| self.subscriptions.watches(client, it));
                let push = watched.and_then(|election| views.push(election));
                piece.count(push.is_some());
                if let Some(push) = push {
                    self.outlet.push(&[client], push);
                }
            }
        }
        self.backlog.end_piece(&piece, now);
    }

    /// The frames of that piece have left.
    pub(super) fn rest(&mut self, now: Moment) {
        self.backlog.rest(now);
    }

    /// When [`Audience::work_off`] has something to do.
    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.backlog.next_deadline()
    }
}

/// Whether a contender may lead, or go on leading, on the strength of this answer.
fn vouches_for_contests(reply: &Reply) -> bool {
    matches!(
        reply,
        Reply::Renewed
            | Reply::Alive { .. }
            | Reply::Confirmed
            | Reply::Outcome(Outcome::Leading { .. } | Outcome::Waiting { .. })
    )
}

#[cfg(test)]
mod tests {
    use tenure_core::{Revision, Sighting, View, ledger::MAX_ELECTIONS};

    use super::*;

    /// Counts the frames for a client that reads none.
    struct Unread(usize);

    impl Outlet for Unread {
        fn send(&mut self, _: u64, _: NodeFrame) {
            self.0 += 1;
        }

        fn is_busy(&self, _: u64) -> bool {
            true
        }
    }

    /// Regression: the backlog of a stopped watcher kept the name of every election that came and went.
    #[test]
    fn past_its_bound_the_backlog_leaves_a_stopped_watcher_to_the_bound_of_its_connection() {
        let mut audience = Audience::new(Unread(0));
        audience.add(1, Incarnation::from_random(1), None);
        audience.subscriptions.follow_prefix(1, String::new(), Interest::Observes);
        let (view, revision, age) = (View::Vacant, Revision::new(1), core::time::Duration::ZERO);
        let sighting = Sighting { view, revision, age, reason: None };
        for nth in 0..MAX_ELECTIONS + 7 {
            let election = ElectionName::new(format!("job-{nth}")).unwrap();
            let push = || Some(Push::of(election.clone(), sighting.clone()));
            audience.show(&election, Interest::Observes, Urgency::Now, push);
        }
        assert_eq!(audience.outlet.0, 7);
    }
}
