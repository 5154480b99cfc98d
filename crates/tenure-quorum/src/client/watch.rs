//! Following elections over all reconnects.

use std::{
    collections::{BTreeSet, VecDeque},
    future::poll_fn,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
    time::Duration,
};

use tenure_core::{ByName, ElectionName, Moment, Revision, Sighting, View, ledger::MAX_ELECTIONS};
use tokio::sync::mpsc::UnboundedSender;

use crate::{
    clock,
    wire::{Interest, Push, Question},
};

/// Elections that are named in one question: a name has 255 bytes at most.
const IN_ONE_FRAME: usize = 1024;
/// Changes of one election that wait for a slow reader; older ones are forgotten.
const EVENTS: usize = 256;

/// What a watch tells.
#[derive(Debug, Clone, PartialEq)]
pub enum Watched {
    /// How an election stands. When the reader was slow, this holds the latest state and all
    /// that changed since the last one (at most 256 changes). Its revision never goes back.
    Push(Arc<Push>),
    /// No node has been heard for longer than the limit. Before it, each election that this
    /// watch knows was pushed as `Unknown`. Pushes follow once a node is there again.
    Lost {
        /// Why, in words.
        why: String,
    },
}

/// One election as it was told last.
#[derive(Debug)]
struct LastPush {
    /// While it is news, with all events that the reader has not seen.
    push: Arc<Push>,
    /// While that is `Unknown`: how it stood when that was last known.
    before: Option<Arc<Push>>,
    /// When the push came. The machine may be suspended before its age is asked for.
    at: Moment,
    /// The reader has not seen this push.
    is_news: bool,
    /// The reader has seen some push of this election.
    was_read: bool,
    /// The present node has spoken of this election.
    is_heard: bool,
}

impl LastPush {
    fn was_led(&self) -> bool {
        self.last_known().is_some_and(|push| push.sighting.view != View::Vacant)
    }

    fn last_known(&self) -> Option<Arc<Push>> {
        match self.push.sighting.view {
            View::Unknown => self.before.clone(),
            _ => Some(self.push.clone()),
        }
    }
}

/// What the client's task has told, and what of it waits for the reader.
#[derive(Debug, Default)]
struct Unread {
    known: ByName<LastPush>,
    /// Elections with news, the first one first.
    news: VecDeque<ElectionName>,
    lost: Option<String>,
    closed: bool,
    reader: Option<Waker>,
}

/// What both ends of a watch share.
#[derive(Debug, Default)]
struct Mailbox(Mutex<Unread>);

impl Mailbox {
    fn lock(&self) -> MutexGuard<'_, Unread> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes what is told, and wakes the reader when there is something for it.
    fn tell(&self, change: impl FnOnce(&mut Unread)) {
        let mut told = self.lock();
        change(&mut told);
        let reader = if told.is_silent() { None } else { told.reader.take() };
        drop(told);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

impl Unread {
    /// Takes in how an election stands, and the events that led there, unless that says nothing
    /// new. A node that lags behind one that was heard before may say that it does not know, but
    /// not what was true earlier. What still is counts: the node may have no more to say, since
    /// observers are not told that candidates come and go.
    fn put(&mut self, mut push: Arc<Push>) {
        let at = clock::moment();
        let Some(known) = self.known.get_mut(&push.election) else {
            self.news.push_back(push.election.clone());
            unless_known(&mut push, Revision::default());
            let (is_news, was_read, is_heard) = (true, false, true);
            let known = LastPush { push, before: None, at, is_news, was_read, is_heard };
            self.known.insert(known.push.election.clone(), known);
            return;
        };
        known.is_heard = true;
        let seen = known.push.sighting.revision;
        unless_known(&mut push, seen);
        if push.sighting.revision < seen {
            let is_still_so = |before: &mut Arc<Push>| {
                before.sighting.revision == seen && before.token() == push.token()
            };
            let Some(before) = known.before.take_if(is_still_so) else { return };
            let mut again = Arc::unwrap_or_clone(before);
            again.events.clear();
            (again.sighting.age, again.mono_ns) = (push.sighting.age, push.mono_ns);
            push = Arc::new(again);
        }
        if push.events.is_empty() && says_the_same(&known.push, &push) {
            return;
        }
        if !known.is_news {
            self.news.push_back(push.election.clone());
        } else if !known.push.events.is_empty() {
            let mut events = known.push.events.clone();
            events.extend_from_slice(&push.events);
            events.drain(..events.len().saturating_sub(EVENTS));
            Arc::make_mut(&mut push).events = events;
        }
        let is_unknown = push.sighting.view == View::Unknown;
        let before = if is_unknown { known.last_known() } else { None };
        *known = LastPush { push, before, at, is_news: true, ..*known };
    }

    /// Below a prefix, elections come and go for ever. When there are far more than a cluster can have,
    /// the vacant ones go, unless they are `named`, or the reader knows them otherwise.
    fn make_room(&mut self, named: &[ElectionName]) {
        if self.known.len() >= 2 * MAX_ELECTIONS && self.known.len().is_multiple_of(MAX_ELECTIONS) {
            let named: BTreeSet<_> = named.iter().collect();
            self.known.retain(|election, it| {
                it.was_led() || (it.is_news && it.was_read) || named.contains(election)
            });
            self.news.retain(|election| self.known.contains(election));
        }
    }

    fn is_silent(&self) -> bool {
        self.news.is_empty() && self.lost.is_none() && !self.closed
    }

    fn poll(&mut self, context: &Context<'_>) -> Poll<Option<Watched>> {
        if let Some(known) = self.news.pop_front().and_then(|next| self.known.get_mut(&next)) {
            (known.is_news, known.was_read) = (false, true);
            return Poll::Ready(Some(Watched::Push(known.push.clone())));
        }
        if let Some(why) = self.lost.take() {
            return Poll::Ready(Some(Watched::Lost { why }));
        }
        if self.closed {
            return Poll::Ready(None);
        }
        self.reader = Some(context.waker().clone());
        Poll::Pending
    }
}

/// Follows elections until it is dropped; it ends by itself when the last [`super::Client`] is
/// dropped, and when the node refuses to tell about them: the last news is then why.
#[derive(Debug)]
pub struct Watch {
    shared: Arc<Mailbox>,
    /// Tells the client's task that nobody reads this one any more.
    end: UnboundedSender<u64>,
    number: u64,
}

impl Watch {
    /// The next news; none when the client has stopped. Cancel safe.
    pub async fn next(&mut self) -> Option<Watched> {
        poll_fn(|context| self.shared.lock().poll(context)).await
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        // When the task has ended, there is nothing to be told.
        let _ = self.end.send(self.number);
    }
}

/// What a watch follows.
#[derive(Debug, Clone)]
pub(super) struct Scope {
    pub(super) elections: Vec<ElectionName>,
    pub(super) prefix: Option<String>,
    pub(super) interest: Interest,
}

impl Scope {
    /// One question, or several when so many are named that they might not fit into one.
    pub(super) fn questions(&self) -> impl Iterator<Item = Question> {
        let interest = self.interest;
        in_frames(&self.elections, self.prefix.clone())
            .map(move |(elections, prefix)| Question::Subscribe { elections, prefix, interest })
    }
}

/// What fits into one question each.
pub(super) fn in_frames(
    elections: &[ElectionName],
    prefix: Option<String>,
) -> impl Iterator<Item = (Vec<ElectionName>, Option<String>)> {
    let (first, others) = elections.split_at(elections.len().min(IN_ONE_FRAME));
    let others = others.chunks(IN_ONE_FRAME).map(|elections| (elections.to_vec(), None));
    core::iter::once((first.to_vec(), prefix)).chain(others)
}

/// A watch as the client's task keeps it.
#[derive(Debug)]
pub(super) struct Following {
    pub(super) scope: Scope,
    shared: Arc<Mailbox>,
}

impl Following {
    /// `number` is that of its subscription, which `end` is told when the watch is dropped.
    pub(super) fn new(scope: Scope, number: u64, end: UnboundedSender<u64>) -> (Self, Watch) {
        let shared = Arc::new(Mailbox::default());
        let watch = Watch { shared: shared.clone(), end, number };
        (Self { scope, shared }, watch)
    }

    /// Passes a push on that is for this watch.
    pub(super) fn on_push(&self, push: &Arc<Push>) {
        self.shared.tell(|told| {
            told.put(push.clone());
            told.make_room(&self.scope.elections);
        });
    }

    /// Another node is connected, which has spoken of no election yet.
    pub(super) fn begin_again(&self) {
        self.shared.lock().known.values_mut().for_each(|known| known.is_heard = false);
    }

    /// Once the node has listed the prefix: the elections that it has left out, because the cluster has
    /// forgotten them meanwhile. Their last leaders would be shown for good.
    pub(super) fn unheard(&self) -> Vec<ElectionName> {
        let told = self.shared.lock();
        let unheard = told.known.iter().filter(|(_, it)| !it.is_heard && it.was_led());
        unheard.map(|(election, _)| election.clone()).collect()
    }

    /// No node was heard for longer than the limit.
    pub(super) fn lose(&self, why: &str) {
        self.shared.tell(|told| {
            let unheard = self.scope.elections.iter().filter(|name| !told.known.contains(name));
            let unheard: Vec<_> = unheard.cloned().map(blank).collect();
            unheard.into_iter().for_each(|push| told.put(Arc::new(push)));
            let Unread { known, news, lost, .. } = told;
            let now = clock::moment();
            for known in known.values_mut() {
                known.before = known.last_known();
                let LastPush { push, at, is_news, .. } = known;
                let push = Arc::make_mut(push);
                if !*is_news {
                    push.events.clear();
                }
                push.sighting.view = View::Unknown;
                // A node that never had a quorum says that its knowledge is as old as can be.
                push.sighting.age = push.sighting.age.saturating_add(now.since(*at));
                push.sighting.reason = Some(why.to_owned());
                push.mono_ns = clock::monotonic_nanos();
                *at = now;
                if !std::mem::replace(is_news, true) {
                    news.push_back(push.election.clone());
                }
            }
            *lost = Some(why.to_owned());
        });
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        self.shared.tell(|told| told.closed = true);
    }
}

fn says_the_same(one: &Push, other: &Push) -> bool {
    let told = |push: &Push| (push.holder, push.handover, push.revoked, push.candidates);
    one.sighting.revision == other.sighting.revision
        && one.sighting.view == other.sighting.view
        && one.sighting.reason == other.sighting.reason
        && told(one) == told(other)
}

/// A node that does not know vouches for no revision: one that knows, and has applied less, must not
/// count as behind it. Whoever records hears of each revision, and of none twice.
fn unless_known(push: &mut Arc<Push>, seen: Revision) {
    let Sighting { view, revision, .. } = &push.sighting;
    let is_recorded = !push.events.is_empty() && *revision > seen;
    if *view == View::Unknown && *revision != seen && !is_recorded {
        Arc::make_mut(push).sighting.revision = seen;
    }
}

/// An election of which nothing was ever heard.
fn blank(election: ElectionName) -> Push {
    let sighting = Sighting {
        view: View::Unknown,
        revision: Revision::default(),
        age: Duration::ZERO,
        reason: None,
    };
    Push::of(election, sighting)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::tests::led;

    #[test]
    fn of_elections_that_come_and_go_a_watch_keeps_what_its_reader_needs() {
        let name = |text: &str| ElectionName::new(text).unwrap();
        let (elections, prefix) = (vec![name("named")], Some(String::new()));
        let scope = Scope { elections, prefix, interest: Interest::Observes };
        let (following, _watch) =
            Following::new(scope, 1, tokio::sync::mpsc::unbounded_channel().0);
        let push = |election: &str, view| {
            let mut push = blank(name(election));
            push.sighting.view = view;
            following.on_push(&Arc::new(push));
        };
        push("read", led(1));
        assert!(following.shared.lock().poll(&Context::from_waker(Waker::noop())).is_ready());
        push("read", View::Vacant);
        push("named", View::Vacant);
        push("led", led(1));
        (0..2 * MAX_ELECTIONS - 3).for_each(|nth| push(&format!("job-{nth}"), View::Vacant));
        let told = following.shared.lock();
        assert_eq!(told.news, ["read", "named", "led"].map(name));
        assert_eq!(told.known.len(), 3);
    }
}
