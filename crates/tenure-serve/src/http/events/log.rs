//! The latest events, and each election's last known state. It does no I/O.

use std::{
    collections::VecDeque,
    fmt::Write,
    sync::{Arc, OnceLock},
};

use serde_json::{Value, json};
use tenure_core::{
    ByName, ElectionName, Observation, Revision, Token, View, WallTime, ledger::EventKind,
};
use tenure_quorum::{
    clock,
    wire::{ElectionSummary, Push},
};

use crate::{health::UNKNOWN_CANDIDATES, http::wire::render, json};

/// Operator actions have a log of their own, so that a burst of other events does not displace them.
const MAX_OPERATOR_EVENTS: usize = 256;
/// Maximum number of events in one chunk of a response, which limits what a stalled client holds.
const MAX_EVENTS_PER_CHUNK: usize = 64;

#[derive(Debug)]
struct LogEntry {
    push: Arc<Push>,
    kind: EntryKind,
    /// Serialized lazily, because most events are never read.
    text: OnceLock<String>,
}

#[derive(Debug)]
enum EntryKind {
    /// The event with this index in the push.
    Event(usize),
    /// The election's state, with an event name and a timestamp.
    Snapshot(&'static str, WallTime),
}

impl LogEntry {
    fn data(&self) -> Value {
        match self.kind {
            EntryKind::Event(index) => render::event_json(&self.push, index),
            EntryKind::Snapshot(event_name, at) => render::snapshot(&self.push, event_name, at),
        }
    }

    fn text(&self) -> &str {
        self.text.get_or_init(|| self.data().to_string())
    }
}

/// A position in the log is the number of events that were logged before it.
#[derive(Debug, Default)]
pub(super) struct EventLog {
    /// The position of the oldest event that is still in the log.
    pub(super) start: u64,
    entries: VecDeque<LogEntry>,
    capacity: usize,
    /// The last known state of each election.
    pub(super) last_views: ByName<LastView>,
    /// The highest token seen in each election of an external store.
    highest_tokens: ByName<Option<Token>>,
    /// Operator actions, oldest first.
    operator_events: VecDeque<Value>,
    pub(super) recording_started_at: Option<WallTime>,
}

/// A [`View`] without its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ViewKind {
    Led,
    Vacant,
    Unknown,
}

/// The last known state of an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LastView {
    pub(super) view: ViewKind,
    token: Option<Token>,
    pub(super) revision: Revision,
}

impl LastView {
    fn of(observation: &Observation) -> Self {
        let (view, token) = match &observation.view {
            View::Led(leader) => (ViewKind::Led, Some(leader.token)),
            View::Vacant => (ViewKind::Vacant, None),
            View::Unknown => (ViewKind::Unknown, None),
        };
        Self { view, token, revision: observation.revision }
    }
}

impl EventLog {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, ..Self::default() }
    }

    pub(super) fn end(&self) -> u64 {
        self.start + self.entries.len() as u64
    }

    fn add(&mut self, push: &Arc<Push>, kind: EntryKind) {
        if self.entries.len() >= self.capacity {
            self.entries.pop_front();
            self.start += 1;
        }
        let entry = LogEntry { push: Arc::clone(push), kind, text: OnceLock::new() };
        if let EntryKind::Event(index) = entry.kind
            && is_operator_action(&push.events[index].kind)
        {
            if self.operator_events.len() >= MAX_OPERATOR_EVENTS {
                self.operator_events.pop_front();
            }
            self.operator_events.push_back(entry.data());
        }
        self.entries.push_back(entry);
    }

    /// Records the leader's token, and returns whether it is higher than one that was recorded before.
    pub(super) fn record_token(
        &mut self,
        election: &ElectionName,
        observation: &Observation,
    ) -> bool {
        let Some(leader) = observation.view.leader() else { return false };
        let highest = self.highest_tokens.get_or_default(election);
        let has_changed = highest.is_some_and(|highest| leader.token > highest);
        *highest = Some(leader.token).max(*highest);
        has_changed
    }

    /// Logs the new events and state changes in a push (an election update from the node).
    pub(super) fn apply(&mut self, push: &Arc<Push>) {
        let previous = self.last_views.get(&push.election).copied();
        let current = LastView::of(&push.observation);
        self.last_views.insert(push.election.clone(), current);
        (0..push.events.len()).for_each(|index| self.add(push, EntryKind::Event(index)));
        if let Some(event_name) = snapshot_event_name(push, previous, current) {
            self.add(push, EntryKind::Snapshot(event_name, clock::wall_time()));
        }
    }

    /// Adds an election of an external store that a stream has just sent. Otherwise the next poll would report
    /// it again as new, and could not tell whether its leader has changed.
    pub(super) fn insert_if_absent(&mut self, summary: &ElectionSummary) {
        if is_from_external_store(summary.candidates)
            && !self.last_views.contains(&summary.election)
        {
            self.last_views.insert(summary.election.clone(), LastView::of(&summary.observation));
            self.record_token(&summary.election, &summary.observation);
        }
    }

    /// Formats the next events after `position`, and returns them with the new position. The text is
    /// empty if no event matches. Returns `None` if the next event is no longer in the log.
    pub(super) fn read_after(
        &self,
        mut position: u64,
        only: Option<&ElectionName>,
        id_prefix: &str,
    ) -> Option<(String, u64)> {
        let offset = usize::try_from(position.checked_sub(self.start)?).unwrap_or(usize::MAX);
        let (mut text, mut count) = (String::new(), 0);
        for entry in self.entries.iter().skip(offset) {
            position += 1;
            if only.is_none_or(|only| *only == entry.push.election) {
                // Serialized JSON never contains line breaks, whatever the names contain.
                let _ = write!(text, "id: {id_prefix}-{position}\ndata: {}\n\n", entry.text());
                count += 1;
            }
            if count == MAX_EVENTS_PER_CHUNK {
                break;
            }
        }
        Some((text, position))
    }

    /// The operator actions, and when recording started.
    pub(super) fn operator_actions(&self) -> Value {
        let since = self.recording_started_at.map(json::rfc3339);
        json!({ "since": since, "done": self.operator_events })
    }
}

/// Some changes come without an event. The log then gets a snapshot of the election's state, under this name.
/// The event `now` only reports the current state.
fn snapshot_event_name(
    push: &Push,
    previous: Option<LastView>,
    current: LastView,
) -> Option<&'static str> {
    let Some(previous) = previous else {
        // A quorum announces a new election with its own events. An external store has none.
        return is_from_external_store(push.candidates).then_some("now");
    };
    match (previous.view == ViewKind::Unknown, current.view == ViewKind::Unknown) {
        (false, true) => Some("quorum_lost"),
        (true, false) => Some("quorum_restored"),
        // The election has changed while no node was reachable, or the store gives no details.
        _ => (push.events.is_empty() && previous != current).then_some("now"),
    }
}

/// Whether an update with this count of candidates is from an external store. Event streams read only the
/// leases of such a store, so they get no count, even where the store lists its standbys.
pub(super) fn is_from_external_store(candidates: u32) -> bool {
    candidates == UNKNOWN_CANDIDATES
}

fn is_operator_action(event: &EventKind) -> bool {
    matches!(
        event,
        EventKind::HandoverAsked { .. }
            | EventKind::HandoverCancelled { .. }
            | EventKind::Revoked { .. }
            | EventKind::BanLifted { .. }
            | EventKind::Paused { .. }
            | EventKind::Resumed { .. }
    )
}

/// Converts a summary to a push without events.
pub(super) fn summary_to_push(summary: ElectionSummary) -> Push {
    Push {
        election: summary.election,
        observation: summary.observation,
        holder: None,
        next: None,
        handover: false,
        revoked: false,
        candidates: summary.candidates,
        events: Vec::new(),
        mono_ns: 0,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::health::lease_only_summary;

    /// A vacant election on an external store.
    fn vacant_push(election: &str, revision: u64) -> Arc<Push> {
        let view = View::Vacant;
        let revision = Revision::new(revision);
        let observation = Observation { view, revision, age: Duration::ZERO, reason: None };
        summary_to_push(lease_only_summary(ElectionName::new(election).unwrap(), observation))
            .into()
    }

    #[test]
    fn new_election_on_an_external_store_is_reported_once() {
        let mut log = EventLog::new(8);
        // This election was already sent to a reader.
        let Push { election, observation, .. } = Arc::unwrap_or_clone(vacant_push("old", 1));
        log.insert_if_absent(&lease_only_summary(election, observation));
        for _ in 0..2 {
            log.apply(&vacant_push("old", 1));
            log.apply(&vacant_push("new", 2));
            let logged: Vec<_> =
                log.entries.iter().map(|logged| logged.push.election.as_str()).collect();
            assert_eq!(logged, ["new"]);
        }
    }
}
