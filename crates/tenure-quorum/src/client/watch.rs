//! A watch on elections that survives reconnects.

use std::{
    collections::{BTreeSet, VecDeque},
    future::poll_fn,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
    time::Duration,
};

use tenure_core::{
    ByName, ElectionName, Moment, Observation, Revision, View, ledger::MAX_ELECTIONS,
};
use tokio::sync::mpsc::UnboundedSender;

use crate::{
    clock,
    wire::{ClientRequest, Interest, Push},
};

/// Names are at most 255 bytes, so a request with this number of names fits into one frame.
const MAX_NAMES_PER_FRAME: usize = 1024;
/// Events buffered per election for a slow reader. Older ones are dropped.
const MAX_BUFFERED_EVENTS: usize = 256;

/// An item of a [`Watch`].
#[derive(Debug, Clone, PartialEq)]
pub enum WatchEvent {
    /// The state of an election. A slow reader gets the latest state with the events since the
    /// previous push (at most 256). The revision never decreases.
    Push(Arc<Push>),
    /// No node has responded within the idle timeout. Every election that this watch knows was
    /// first pushed as `Unknown`. Pushes resume after a reconnect.
    Lost {
        /// The reason.
        why: String,
    },
}

/// The latest push for one election.
#[derive(Debug)]
struct LastPush {
    /// While unread, it accumulates all events that the reader has not seen.
    push: Arc<Push>,
    /// The last known state, while `push` is `Unknown`.
    before_unknown: Option<Arc<Push>>,
    /// A `Moment`, because the host may be suspended before the age is computed.
    received_at: Moment,
    /// The reader has not seen this push.
    is_unread: bool,
    /// The reader has seen some push of this election.
    was_read: bool,
    /// The current node has sent a push for this election.
    seen_on_connection: bool,
}

impl LastPush {
    fn had_leader(&self) -> bool {
        self.last_known().is_some_and(|push| push.observation.view != View::Vacant)
    }

    fn last_known(&self) -> Option<Arc<Push>> {
        match self.push.observation.view {
            View::Unknown => self.before_unknown.clone(),
            _ => Some(self.push.clone()),
        }
    }
}

/// The latest state of each election, and what the reader has yet to see.
#[derive(Debug, Default)]
struct WatchState {
    last_pushes: ByName<LastPush>,
    /// Elections with an unread push, oldest first.
    unread: VecDeque<ElectionName>,
    outage_reason: Option<String>,
    is_closed: bool,
    reader_waker: Option<Waker>,
}

/// State shared between a watch and the client's task.
#[derive(Debug, Default)]
struct Mailbox(Mutex<WatchState>);

impl Mailbox {
    fn lock(&self) -> MutexGuard<'_, WatchState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Updates the state, and wakes the reader if there is something to read.
    fn update(&self, change: impl FnOnce(&mut WatchState)) {
        let mut state = self.lock();
        change(&mut state);
        let reader_waker = if state.is_idle() { None } else { state.reader_waker.take() };
        drop(state);
        if let Some(reader_waker) = reader_waker {
            reader_waker.wake();
        }
    }
}

impl WatchState {
    /// Stores a push, unless it adds nothing.
    ///
    /// After a failover, the new node may lag behind the previous one. Revisions must not decrease, so an
    /// older push is dropped, with one exception: the election is shown as `Unknown`, and the push has the
    /// same token as the last known state. That state is then restored. Waiting for a newer push could take
    /// forever, since observers are not notified when candidates come and go.
    fn put(&mut self, mut push: Arc<Push>) {
        let received_at = clock::moment();
        let Some(last_push) = self.last_pushes.get_mut(&push.election) else {
            self.unread.push_back(push.election.clone());
            clamp_unknown_revision(&mut push, Revision::default());
            let is_unread = true;
            let was_read = false;
            let seen_on_connection = true;
            let last_push = LastPush {
                push,
                before_unknown: None,
                received_at,
                is_unread,
                was_read,
                seen_on_connection,
            };
            self.last_pushes.insert(last_push.push.election.clone(), last_push);
            return;
        };
        last_push.seen_on_connection = true;
        let last_revision = last_push.push.observation.revision;
        clamp_unknown_revision(&mut push, last_revision);
        if push.observation.revision < last_revision {
            let is_still_valid = |previous: &mut Arc<Push>| {
                previous.observation.revision == last_revision && previous.token() == push.token()
            };
            let Some(previous) = last_push.before_unknown.take_if(is_still_valid) else { return };
            let mut restored = Arc::unwrap_or_clone(previous);
            restored.events.clear();
            (restored.observation.age, restored.mono_ns) = (push.observation.age, push.mono_ns);
            push = Arc::new(restored);
        }
        if push.events.is_empty() && is_same_state(&last_push.push, &push) {
            return;
        }
        if !last_push.is_unread {
            self.unread.push_back(push.election.clone());
        } else if !last_push.push.events.is_empty() {
            let mut events = last_push.push.events.clone();
            events.extend_from_slice(&push.events);
            events.drain(..events.len().saturating_sub(MAX_BUFFERED_EVENTS));
            Arc::make_mut(&mut push).events = events;
        }
        let is_unknown = push.observation.view == View::Unknown;
        let previous = if is_unknown { last_push.last_known() } else { None };
        *last_push =
            LastPush { push, before_unknown: previous, received_at, is_unread: true, ..*last_push };
    }

    /// Bounds the memory of a prefix watch, which can match any number of elections over time. Once it
    /// knows twice as many as a cluster can hold, this evicts the vacant ones. It keeps those in
    /// `named_elections`, and those of which the reader has only seen an outdated state. The scan runs only
    /// at multiples of `MAX_ELECTIONS`, not for every push.
    fn evict_vacant(&mut self, named_elections: &[ElectionName]) {
        if self.last_pushes.len() >= 2 * MAX_ELECTIONS
            && self.last_pushes.len().is_multiple_of(MAX_ELECTIONS)
        {
            let named_elections: BTreeSet<_> = named_elections.iter().collect();
            self.last_pushes.retain(|election, last| {
                last.had_leader()
                    || (last.is_unread && last.was_read)
                    || named_elections.contains(election)
            });
            self.unread.retain(|election| self.last_pushes.contains(election));
        }
    }

    fn is_idle(&self) -> bool {
        self.unread.is_empty() && self.outage_reason.is_none() && !self.is_closed
    }

    fn poll(&mut self, context: &Context<'_>) -> Poll<Option<WatchEvent>> {
        if let Some(last_push) =
            self.unread.pop_front().and_then(|next| self.last_pushes.get_mut(&next))
        {
            (last_push.is_unread, last_push.was_read) = (false, true);
            return Poll::Ready(Some(WatchEvent::Push(last_push.push.clone())));
        }
        if let Some(reason) = self.outage_reason.take() {
            return Poll::Ready(Some(WatchEvent::Lost { why: reason }));
        }
        if self.is_closed {
            return Poll::Ready(None);
        }
        self.reader_waker = Some(context.waker().clone());
        Poll::Pending
    }
}

/// Watches elections until dropped. It also ends when the last [`super::Client`] is dropped, or
/// when the node denies the subscription. In that case the last event gives the reason.
#[derive(Debug)]
pub struct Watch {
    shared: Arc<Mailbox>,
    /// Notifies the client's task when the watch is dropped.
    dropped_tx: UnboundedSender<u64>,
    subscription_number: u64,
}

impl Watch {
    /// Returns the next event, or `None` once the client has stopped. Cancel safe.
    pub async fn next(&mut self) -> Option<WatchEvent> {
        poll_fn(|context| self.shared.lock().poll(context)).await
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        // Ignore the error: the task has exited.
        let _ = self.dropped_tx.send(self.subscription_number);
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
    /// The subscribe requests, split so that each fits into a frame.
    pub(super) fn requests(&self) -> impl Iterator<Item = ClientRequest> {
        let interest = self.interest;
        split_into_frames(&self.elections, self.prefix.clone()).map(move |(elections, prefix)| {
            ClientRequest::Subscribe { elections, prefix, interest }
        })
    }
}

/// Splits the names into chunks that each fit into one request.
pub(super) fn split_into_frames(
    elections: &[ElectionName],
    prefix: Option<String>,
) -> impl Iterator<Item = (Vec<ElectionName>, Option<String>)> {
    let (first, remaining) = elections.split_at(elections.len().min(MAX_NAMES_PER_FRAME));
    let remaining =
        remaining.chunks(MAX_NAMES_PER_FRAME).map(|elections| (elections.to_vec(), None));
    core::iter::once((first.to_vec(), prefix)).chain(remaining)
}

/// The task's side of a watch.
#[derive(Debug)]
pub(super) struct Subscription {
    pub(super) scope: Scope,
    shared: Arc<Mailbox>,
}

impl Subscription {
    /// `subscription_number` identifies the subscription, and is sent to `dropped_tx` when the watch is dropped.
    pub(super) fn new(
        scope: Scope,
        subscription_number: u64,
        dropped_tx: UnboundedSender<u64>,
    ) -> (Self, Watch) {
        let shared = Arc::new(Mailbox::default());
        let watch = Watch { shared: shared.clone(), dropped_tx, subscription_number };
        (Self { scope, shared }, watch)
    }

    pub(super) fn on_push(&self, push: &Arc<Push>) {
        self.shared.update(|state| {
            state.put(push.clone());
            state.evict_vacant(&self.scope.elections);
        });
    }

    /// Marks all elections as not yet reported by the new node.
    pub(super) fn on_reconnect(&self) {
        self.shared
            .lock()
            .last_pushes
            .values_mut()
            .for_each(|last_push| last_push.seen_on_connection = false);
    }

    /// The elections that the node omitted when listing the prefix, because the cluster has
    /// forgotten them. Their last leaders would otherwise be shown forever.
    pub(super) fn unlisted_elections(&self) -> Vec<ElectionName> {
        let state = self.shared.lock();
        let missing = state
            .last_pushes
            .iter()
            .filter(|(_, last)| !last.seen_on_connection && last.had_leader());
        missing.map(|(election, _)| election.clone()).collect()
    }

    /// Marks all elections as `Unknown`, because no node is reachable.
    pub(super) fn report_outage(&self, reason: &str) {
        self.shared.update(|state| {
            let missing =
                self.scope.elections.iter().filter(|name| !state.last_pushes.contains(name));
            let missing: Vec<_> = missing.cloned().map(unknown_push).collect();
            missing.into_iter().for_each(|push| state.put(Arc::new(push)));
            let WatchState { last_pushes, unread, outage_reason, .. } = state;
            let now = clock::moment();
            for last_push in last_pushes.values_mut() {
                last_push.before_unknown = last_push.last_known();
                let LastPush { push, received_at, is_unread, .. } = last_push;
                let push = Arc::make_mut(push);
                if !*is_unread {
                    push.events.clear();
                }
                push.observation.view = View::Unknown;
                // A node that never had a quorum reports the maximum age.
                push.observation.age = push.observation.age.saturating_add(now.since(*received_at));
                push.observation.reason = Some(reason.to_owned());
                push.mono_ns = clock::monotonic_nanos();
                *received_at = now;
                if !std::mem::replace(is_unread, true) {
                    unread.push_back(push.election.clone());
                }
            }
            *outage_reason = Some(reason.to_owned());
        });
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.shared.update(|state| state.is_closed = true);
    }
}

fn is_same_state(first: &Push, other: &Push) -> bool {
    let flags = |push: &Push| (push.holder, push.handover, push.revoked, push.candidates);
    first.observation.revision == other.observation.revision
        && first.observation.view == other.observation.view
        && first.observation.reason == other.observation.reason
        && flags(first) == flags(other)
}

/// Gives an `Unknown` push the last revision seen, because no quorum has confirmed its own. If a cut-off
/// node reported `Unknown` at revision 12, a healthy node's push at revision 11 would otherwise be dropped
/// as outdated. A push with new events keeps its revision, so that event watchers see each revision exactly
/// once.
fn clamp_unknown_revision(push: &mut Arc<Push>, last_revision: Revision) {
    let Observation { view, revision, .. } = &push.observation;
    let has_new_events = !push.events.is_empty() && *revision > last_revision;
    if *view == View::Unknown && *revision != last_revision && !has_new_events {
        Arc::make_mut(push).observation.revision = last_revision;
    }
}

/// A push for an election that no node has reported yet.
fn unknown_push(election: ElectionName) -> Push {
    let observation = Observation {
        view: View::Unknown,
        revision: Revision::default(),
        age: Duration::ZERO,
        reason: None,
    };
    Push::of(election, observation)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::tests::view_with_leader;

    #[test]
    fn eviction_keeps_elections_that_are_named_have_a_leader_or_are_stale_for_the_reader() {
        let name = |text: &str| ElectionName::new(text).unwrap();
        let elections = vec![name("named")];
        let prefix = Some(String::new());
        let scope = Scope { elections, prefix, interest: Interest::Observes };
        let (subscription, _watch) =
            Subscription::new(scope, 1, tokio::sync::mpsc::unbounded_channel().0);
        let push = |election: &str, view| {
            let mut push = unknown_push(name(election));
            push.observation.view = view;
            subscription.on_push(&Arc::new(push));
        };
        push("read", view_with_leader(1));
        assert!(subscription.shared.lock().poll(&Context::from_waker(Waker::noop())).is_ready());
        push("read", View::Vacant);
        push("named", View::Vacant);
        push("led", view_with_leader(1));
        (0..2 * MAX_ELECTIONS - 3).for_each(|nth| push(&format!("job-{nth}"), View::Vacant));
        let state = subscription.shared.lock();
        assert_eq!(state.unread, ["read", "named", "led"].map(name));
        assert_eq!(state.last_pushes.len(), 3);
    }
}
