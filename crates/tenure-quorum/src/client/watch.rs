//! A watch on elections that survives reconnects.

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
    wire::{ClientRequest, Interest, Push},
};

/// Names are at most 255 bytes, so this many fit into one request.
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
        self.last_known().is_some_and(|push| push.sighting.view != View::Vacant)
    }

    fn last_known(&self) -> Option<Arc<Push>> {
        match self.push.sighting.view {
            View::Unknown => self.before_unknown.clone(),
            _ => Some(self.push.clone()),
        }
    }
}

/// The latest state of each election, and what the reader has yet to see.
#[derive(Debug, Default)]
struct WatchState {
    known: ByName<LastPush>,
    /// Elections with an unread push, oldest first.
    unread: VecDeque<ElectionName>,
    lost: Option<String>,
    closed: bool,
    reader: Option<Waker>,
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
        let reader = if state.is_idle() { None } else { state.reader.take() };
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

impl WatchState {
    /// Stores a push, unless it adds nothing. A node that lags behind the previous one may report
    /// `Unknown`, but not an older state. If its older push still matches the last known state,
    /// that state is restored: no newer push may follow, since observers are not notified when
    /// candidates come and go.
    fn put(&mut self, mut push: Arc<Push>) {
        let received_at = clock::moment();
        let Some(known) = self.known.get_mut(&push.election) else {
            self.unread.push_back(push.election.clone());
            clamp_unknown_revision(&mut push, Revision::default());
            let is_unread = true;
            let was_read = false;
            let seen_on_connection = true;
            let known = LastPush {
                push,
                before_unknown: None,
                received_at,
                is_unread,
                was_read,
                seen_on_connection,
            };
            self.known.insert(known.push.election.clone(), known);
            return;
        };
        known.seen_on_connection = true;
        let seen = known.push.sighting.revision;
        clamp_unknown_revision(&mut push, seen);
        if push.sighting.revision < seen {
            let is_still_valid = |before: &mut Arc<Push>| {
                before.sighting.revision == seen && before.token() == push.token()
            };
            let Some(before) = known.before_unknown.take_if(is_still_valid) else { return };
            let mut restored = Arc::unwrap_or_clone(before);
            restored.events.clear();
            (restored.sighting.age, restored.mono_ns) = (push.sighting.age, push.mono_ns);
            push = Arc::new(restored);
        }
        if push.events.is_empty() && is_same_state(&known.push, &push) {
            return;
        }
        if !known.is_unread {
            self.unread.push_back(push.election.clone());
        } else if !known.push.events.is_empty() {
            let mut events = known.push.events.clone();
            events.extend_from_slice(&push.events);
            events.drain(..events.len().saturating_sub(MAX_BUFFERED_EVENTS));
            Arc::make_mut(&mut push).events = events;
        }
        let is_unknown = push.sighting.view == View::Unknown;
        let before = if is_unknown { known.last_known() } else { None };
        *known = LastPush { push, before_unknown: before, received_at, is_unread: true, ..*known };
    }

    /// A prefix can match an unbounded number of elections over time. Well above the cluster's
    /// limit, this evicts vacant ones, unless they are `named` or the reader has seen an outdated
    /// state.
    fn evict_vacant(&mut self, named: &[ElectionName]) {
        if self.known.len() >= 2 * MAX_ELECTIONS && self.known.len().is_multiple_of(MAX_ELECTIONS) {
            let named: BTreeSet<_> = named.iter().collect();
            self.known.retain(|election, last| {
                last.had_leader() || (last.is_unread && last.was_read) || named.contains(election)
            });
            self.unread.retain(|election| self.known.contains(election));
        }
    }

    fn is_idle(&self) -> bool {
        self.unread.is_empty() && self.lost.is_none() && !self.closed
    }

    fn poll(&mut self, context: &Context<'_>) -> Poll<Option<WatchEvent>> {
        if let Some(known) = self.unread.pop_front().and_then(|next| self.known.get_mut(&next)) {
            (known.is_unread, known.was_read) = (false, true);
            return Poll::Ready(Some(WatchEvent::Push(known.push.clone())));
        }
        if let Some(reason) = self.lost.take() {
            return Poll::Ready(Some(WatchEvent::Lost { why: reason }));
        }
        if self.closed {
            return Poll::Ready(None);
        }
        self.reader = Some(context.waker().clone());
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
    number: u64,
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
        let _ = self.dropped_tx.send(self.number);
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
    let (first, others) = elections.split_at(elections.len().min(MAX_NAMES_PER_FRAME));
    let others = others.chunks(MAX_NAMES_PER_FRAME).map(|elections| (elections.to_vec(), None));
    core::iter::once((first.to_vec(), prefix)).chain(others)
}

/// The task's side of a watch.
#[derive(Debug)]
pub(super) struct Subscription {
    pub(super) scope: Scope,
    shared: Arc<Mailbox>,
}

impl Subscription {
    /// `number` identifies the subscription, and is sent to `dropped_tx` when the watch is dropped.
    pub(super) fn new(
        scope: Scope,
        number: u64,
        dropped_tx: UnboundedSender<u64>,
    ) -> (Self, Watch) {
        let shared = Arc::new(Mailbox::default());
        let watch = Watch { shared: shared.clone(), dropped_tx, number };
        (Self { scope, shared }, watch)
    }

    /// Delivers a push to this watch.
    pub(super) fn on_push(&self, push: &Arc<Push>) {
        self.shared.update(|state| {
            state.put(push.clone());
            state.evict_vacant(&self.scope.elections);
        });
    }

    /// Marks all elections as not yet reported by the new node.
    pub(super) fn on_reconnect(&self) {
        self.shared.lock().known.values_mut().for_each(|known| known.seen_on_connection = false);
    }

    /// The elections that the node omitted when listing the prefix, because the cluster has
    /// forgotten them. Their last leaders would otherwise be shown forever.
    pub(super) fn unlisted(&self) -> Vec<ElectionName> {
        let state = self.shared.lock();
        let missing =
            state.known.iter().filter(|(_, last)| !last.seen_on_connection && last.had_leader());
        missing.map(|(election, _)| election.clone()).collect()
    }

    /// Marks all elections as `Unknown`, because no node is reachable.
    pub(super) fn report_outage(&self, reason: &str) {
        self.shared.update(|state| {
            let missing = self.scope.elections.iter().filter(|name| !state.known.contains(name));
            let missing: Vec<_> = missing.cloned().map(unknown_push).collect();
            missing.into_iter().for_each(|push| state.put(Arc::new(push)));
            let WatchState { known, unread, lost, .. } = state;
            let now = clock::moment();
            for known in known.values_mut() {
                known.before_unknown = known.last_known();
                let LastPush { push, received_at, is_unread, .. } = known;
                let push = Arc::make_mut(push);
                if !*is_unread {
                    push.events.clear();
                }
                push.sighting.view = View::Unknown;
                // A node that never had a quorum reports the maximum age.
                push.sighting.age = push.sighting.age.saturating_add(now.since(*received_at));
                push.sighting.reason = Some(reason.to_owned());
                push.mono_ns = clock::monotonic_nanos();
                *received_at = now;
                if !std::mem::replace(is_unread, true) {
                    unread.push_back(push.election.clone());
                }
            }
            *lost = Some(reason.to_owned());
        });
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.shared.update(|state| state.closed = true);
    }
}

fn is_same_state(one: &Push, other: &Push) -> bool {
    let flags = |push: &Push| (push.holder, push.handover, push.revoked, push.candidates);
    one.sighting.revision == other.sighting.revision
        && one.sighting.view == other.sighting.view
        && one.sighting.reason == other.sighting.reason
        && flags(one) == flags(other)
}

/// An `Unknown` push confirms no revision, so it keeps the last one seen. Otherwise a node with a
/// quorum that has applied less would count as lagging. A push with new events keeps its revision,
/// so that event watchers see each revision exactly once.
fn clamp_unknown_revision(push: &mut Arc<Push>, seen: Revision) {
    let Sighting { view, revision, .. } = &push.sighting;
    let is_recorded = !push.events.is_empty() && *revision > seen;
    if *view == View::Unknown && *revision != seen && !is_recorded {
        Arc::make_mut(push).sighting.revision = seen;
    }
}

/// A push for an election that no node has reported yet.
fn unknown_push(election: ElectionName) -> Push {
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
    fn eviction_keeps_named_led_and_stale_read_elections() {
        let name = |text: &str| ElectionName::new(text).unwrap();
        let elections = vec![name("named")];
        let prefix = Some(String::new());
        let scope = Scope { elections, prefix, interest: Interest::Observes };
        let (subscription, _watch) =
            Subscription::new(scope, 1, tokio::sync::mpsc::unbounded_channel().0);
        let push = |election: &str, view| {
            let mut push = unknown_push(name(election));
            push.sighting.view = view;
            subscription.on_push(&Arc::new(push));
        };
        push("read", led(1));
        assert!(subscription.shared.lock().poll(&Context::from_waker(Waker::noop())).is_ready());
        push("read", View::Vacant);
        push("named", View::Vacant);
        push("led", led(1));
        (0..2 * MAX_ELECTIONS - 3).for_each(|nth| push(&format!("job-{nth}"), View::Vacant));
        let state = subscription.shared.lock();
        assert_eq!(state.unread, ["read", "named", "led"].map(name));
        assert_eq!(state.known.len(), 3);
    }
}
