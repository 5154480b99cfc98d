//! Election events as a resumable stream of server-sent events.
//!
//! One task, started on first use, records the latest events in a log. Each event is serialized
//! once, when it is first read. Readers advance at their own pace, so a slow one affects only its
//! own connection. A reader that reconnects with its last event id resumes after it. If that event
//! is no longer in the log, or came from another process, the reader gets `resync` and the current
//! state of all elections.

use std::{
    collections::{BTreeSet, VecDeque},
    fmt::Write,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use hyper::body::Bytes;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tenure::Elector;
use tenure_core::{
    ByName, ElectionName, Observation, Revision, Token, View, WallTime, ledger::EventKind,
};
use tenure_quorum::{
    client::{Client, ClientError, Watch, WatchEvent},
    clock,
    wire::{ElectionSummary, Push},
};
use tokio::{
    sync::{OnceCell, OwnedSemaphorePermit, mpsc, watch},
    time::Instant,
};

use super::{last_leaders, throttle::ListThrottle};
use crate::http::{
    store::reader::{ElectionSource, SharedSource},
    wire::render,
};
use crate::{health::lease_only_summary, json, metrics::Metrics};

/// Capacity of the event log. An event's value can be up to 4 KB.
const MAX_LOGGED_EVENTS: usize = 1024;
/// Maximum number of events in one chunk of the response.
const MAX_EVENTS_PER_CHUNK: usize = 64;
/// The recorder yields to other tasks after this many updates.
const YIELD_EVERY: usize = 64;
/// An SSE comment is sent after this much idle time, so that both ends detect a dead connection.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
const HEARTBEAT_COMMENT: &[u8] = b":\n\n";
/// Delay before resubscribing after the client's watch has ended, and before retrying a failed
/// request.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Operator actions have their own log, so that they are kept longer than other events.
const MAX_OPERATOR_EVENTS: usize = 256;
/// How often to list the elections of a store that sends no events.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// One event in the log.
#[derive(Debug)]
struct LogEntry {
    push: Arc<Push>,
    kind: EntryKind,
    /// Serialized lazily: there may be a hundred thousand events that are never read.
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

#[derive(Debug, Default)]
struct EventLog {
    /// The id of the oldest event in the log.
    first_id: u64,
    entries: VecDeque<LogEntry>,
    /// The last known state of each election.
    last_views: ByName<LastView>,
    /// The highest token seen in each election of a lease-only store.
    highest_tokens: ByName<Option<Token>>,
    /// Operator actions, oldest first. `recording_started_at` is when recording started.
    operator_events: VecDeque<Value>,
    recording_started_at: Option<WallTime>,
}

/// The last known state of an election: the name of its view, and the leader's token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LastView {
    view: &'static str,
    token: Option<Token>,
    revision: Revision,
}

impl LastView {
    fn of(observation: &Observation) -> Self {
        let token = observation.view.leader().map(|leader| leader.token);
        Self { view: json::view(&observation.view), token, revision: observation.revision }
    }
}

impl EventLog {
    fn next_id(&self) -> u64 {
        self.first_id + self.entries.len() as u64
    }

    fn add(&mut self, push: &Arc<Push>, kind: EntryKind) {
        if self.entries.len() >= MAX_LOGGED_EVENTS {
            self.entries.pop_front();
            self.first_id += 1;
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

    /// Returns whether the leader follows an earlier one.
    fn record_token(&mut self, election: &ElectionName, observation: &Observation) -> bool {
        let token = observation.view.leader().map(|leader| leader.token);
        let highest = self.highest_tokens.get_or_default(election);
        token > *highest && std::mem::replace(highest, token).is_some()
    }

    /// Logs the new events and state changes in a push (an election update from the node).
    fn apply(&mut self, push: &Arc<Push>) {
        let previous = self.last_views.get(&push.election).copied();
        let current = LastView::of(&push.sighting);
        self.last_views.insert(push.election.clone(), current);
        (0..push.events.len()).for_each(|index| self.add(push, EntryKind::Event(index)));
        let event_name = match (previous.map(|previous| previous.view), current.view) {
            // A lease-only (external) store has no events, so report a newly discovered election.
            (None, _) if render::known_candidate_count(push.candidates).is_none() => "now",
            (None, _) => return,
            (Some(view), "unknown") if view != "unknown" => "quorum_lost",
            (Some("unknown"), view) if view != "unknown" => "quorum_restored",
            // The election changed while no node was reachable, or the store gives no details. What
            // happened in between is in the election's history, if it has one.
            _ if push.events.is_empty() && previous != Some(current) => "now",
            _ => return,
        };
        self.add(push, EntryKind::Snapshot(event_name, clock::wall_time()));
    }

    /// Records that a reader got this election from a lease-only store, so that it is not reported
    /// as new.
    fn mark_sent(&mut self, summary: &ElectionSummary) {
        if render::known_candidate_count(summary.candidates).is_none()
            && !self.last_views.contains(&summary.election)
        {
            self.last_views.insert(summary.election.clone(), LastView::of(&summary.sighting));
            self.record_token(&summary.election, &summary.sighting);
        }
    }
}

/// Whether the event is an operator action.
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

/// Records the events of a cluster and serves them to readers.
#[derive(Debug)]
pub(crate) struct EventHub {
    source: SharedSource,
    metrics: Arc<Metrics>,
    /// Distinguishes this process's event ids from those of other processes.
    id_prefix: String,
    init_once: OnceCell<()>,
    log: Mutex<EventLog>,
    pub(crate) last_leaders: last_leaders::LastLeaders,
    /// The id of the next event.
    next_id: watch::Sender<u64>,
    list_throttle: ListThrottle,
    heartbeat_interval: Duration,
}

/// Which events a reader wants.
#[derive(Debug, Default)]
pub(crate) struct EventFilter {
    /// Only the events of this election.
    pub(crate) election_filter: Option<ElectionName>,
    /// Resume after this event id.
    pub(crate) last_event_id: Option<String>,
    /// Also replay the events that are already in the log.
    pub(crate) replay: bool,
}

/// The result of reading the log.
enum ReadResult {
    /// Formatted events, and the reader's new position.
    Text(String, u64),
    /// No matching events yet, and the reader's new position.
    Empty(u64),
    /// The next event is no longer in the log.
    Evicted,
}

impl EventHub {
    pub(crate) fn new(source: SharedSource, metrics: Arc<Metrics>) -> Arc<Self> {
        let id_prefix =
            tenure_quorum::transport::random_u64().unwrap_or_else(|_| clock::monotonic_nanos());
        Arc::new(Self {
            source,
            metrics,
            id_prefix: format!("{:08x}", id_prefix >> 32),
            init_once: OnceCell::new(),
            log: Mutex::default(),
            last_leaders: last_leaders::LastLeaders::default(),
            next_id: watch::Sender::new(0),
            list_throttle: ListThrottle::default(),
            heartbeat_interval: HEARTBEAT_INTERVAL,
        })
    }

    /// Starts recording, if the source is connected. Later requests on the same client are handled
    /// after the subscription, so no event is lost between their response and the stream.
    pub(crate) async fn start(self: &Arc<Self>) {
        let Ok(source) = self.source.source() else { return };
        let init = async {
            self.log.lock().recording_started_at = Some(clock::wall_time());
            match source {
                ElectionSource::Quorum(client) => {
                    let subscription = client.record(Vec::new(), Some(String::new())).await;
                    tokio::spawn(Arc::clone(self).record_events(client.clone(), subscription));
                }
                ElectionSource::External(elector, own_elections) => {
                    for election in own_elections {
                        tokio::spawn(Arc::clone(self).observe(elector.clone(), election.clone()));
                    }
                    tokio::spawn(Arc::clone(self).poll_store(own_elections.clone()));
                }
            }
        };
        self.init_once.get_or_init(|| init).await;
    }

    async fn record_events(
        self: Arc<Self>,
        client: Client,
        mut subscription: Result<Watch, ClientError>,
    ) {
        let mut count = 0;
        loop {
            if let Ok(watch) = &mut subscription {
                while let Some(event) = watch.next().await {
                    if let WatchEvent::Push(push) = event {
                        self.on_push(&push);
                    }
                    count += 1;
                    // The watch may always be ready, which would starve the other tasks on this
                    // thread.
                    if count % YIELD_EVERY == 0 {
                        tokio::task::yield_now().await;
                    }
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
            subscription = client.record(Vec::new(), Some(String::new())).await;
        }
    }

    /// Follows one of this process's elections on a lease-only store.
    async fn observe(self: Arc<Self>, elector: Elector, election: ElectionName) {
        let Ok(mut observer) = elector.observe(election.as_str()).await else { return };
        while let Some(observation) = observer.changed().await {
            self.on_push(
                &summary_to_push(lease_only_summary(election.clone(), observation)).into(),
            );
        }
    }

    /// Polls a lease-only store for its other elections, but only while there are readers: listing
    /// may scan the whole store.
    async fn poll_store(self: Arc<Self>, own_elections: Vec<ElectionName>) {
        loop {
            let summaries = match self.next_id.receiver_count() {
                0 => Vec::new(),
                _ => self.list_store(&own_elections).await,
            };
            for summary in summaries {
                let known = self.log.lock().last_views.get(&summary.election).copied();
                // The listing may be older than what was observed meanwhile.
                if known.is_none_or(|known| known.revision <= summary.sighting.revision) {
                    self.on_push(&summary_to_push(summary).into());
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Also covers the known elections that the listing lacks, so that no former leader stays shown:
    /// some stores keep nothing of a vacant election, and during an outage all are unknown.
    async fn list_store(&self, own_elections: &[ElectionName]) -> Vec<ElectionSummary> {
        let listing = self.source.streamed_page(None).await;
        let failure = listing.as_ref().err().map(|problem| problem.detail.clone());
        let mut summaries = listing.unwrap_or_default().0;
        let listed: BTreeSet<_> =
            summaries.iter().map(|it| &it.election).chain(own_elections).collect();
        let missing: Vec<_> = (self.log.lock().last_views.iter())
            .filter(|(name, last)| {
                !listed.contains(name) && (failure.is_some() || last.view != "vacant")
            })
            .map(|(name, last)| (name.clone(), last.revision))
            .collect();
        for (election, revision) in missing {
            let observation = match failure.clone() {
                Some(reason) => unknown(reason),
                None => self.summary_of(&election).await.sighting,
            };
            let revision = revision.max(observation.revision);
            summaries.push(lease_only_summary(election, Observation { revision, ..observation }));
        }
        summaries
    }

    /// A lease-only store has no events, so a higher token counts as one change.
    pub(crate) fn infer_leader_change(&self, election: &ElectionName, observation: &Observation) {
        self.last_leaders.record(election, &observation.view);
        let has_changed = self.log.lock().record_token(election, observation);
        if has_changed {
            self.metrics.count_leader_change(election);
        }
    }

    fn on_push(&self, push: &Arc<Push>) {
        self.metrics.count_events(&push.events);
        if render::known_candidate_count(push.candidates).is_none() {
            self.infer_leader_change(&push.election, &push.sighting);
        } else {
            self.last_leaders.record(&push.election, &push.sighting.view);
        }
        let mut log = self.log.lock();
        log.apply(push);
        let next = log.next_id();
        drop(log);
        self.next_id.send_if_modified(|known| std::mem::replace(known, next) != next);
    }

    /// The operator actions, and when recording started.
    pub(crate) fn operator_actions(&self) -> Value {
        let log = self.log.lock();
        json!({ "since": log.recording_started_at.map(json::rfc3339), "done": log.operator_events })
    }

    /// The position after this event id, or `None` if it is not in the log.
    fn position_after(&self, event_id: &str) -> Option<u64> {
        let number =
            event_id.strip_prefix(&self.id_prefix)?.strip_prefix('-')?.parse::<u64>().ok()?;
        let log = self.log.lock();
        (log.first_id..=log.next_id()).contains(&number).then_some(number)
    }

    /// How many elections are led, vacant and unknown.
    pub(crate) fn view_counts(&self) -> [usize; 3] {
        let log = self.log.lock();
        let count = |view| log.last_views.iter().filter(|(_, known)| known.view == view).count();
        ["led", "vacant", "unknown"].map(count)
    }

    fn read_after(&self, position: u64, election_filter: Option<&ElectionName>) -> ReadResult {
        let log = self.log.lock();
        let Some(offset) = position.checked_sub(log.first_id) else { return ReadResult::Evicted };
        let mut text = String::new();
        let mut position = position;
        let mut count = 0;
        for entry in log.entries.iter().skip(usize::try_from(offset).unwrap_or(usize::MAX)) {
            position += 1;
            if election_filter.is_none_or(|election_filter| *election_filter == entry.push.election)
            {
                // Serialized JSON never contains line breaks, whatever the names contain.
                let _ =
                    write!(text, "id: {}-{position}\ndata: {}\n\n", self.id_prefix, entry.text());
                count += 1;
            }
            if count == MAX_EVENTS_PER_CHUNK {
                break;
            }
        }
        if text.is_empty() { ReadResult::Empty(position) } else { ReadResult::Text(text, position) }
    }

    /// Streams events until the reader disconnects.
    pub(crate) async fn follow(
        self: Arc<Self>,
        EventFilter { election_filter, last_event_id, replay }: EventFilter,
        sender: mpsc::Sender<Bytes>,
        _permit: OwnedSemaphorePermit,
    ) {
        self.start().await;
        let mut updates = self.next_id.subscribe();
        let mut position = last_event_id.as_deref().and_then(|last| self.position_after(last));
        let mut is_new = last_event_id.is_none();
        // Keep one timer across wakeups: other elections may change constantly while this reader
        // gets nothing.
        let mut idle_timer = pin!(tokio::time::sleep(self.heartbeat_interval));
        loop {
            let Some(cursor) = position else {
                let cursor = match self.log.lock() {
                    log if is_new && replay => log.first_id,
                    log => log.next_id(),
                };
                if self
                    .send_snapshot(election_filter.as_ref(), cursor, is_new, &sender)
                    .await
                    .is_none()
                {
                    return;
                }
                (position, is_new) = (Some(cursor), false);
                continue;
            };
            updates.mark_unchanged();
            match self.read_after(cursor, election_filter.as_ref()) {
                ReadResult::Evicted => position = None,
                ReadResult::Text(text, next) => {
                    position = Some(next);
                    if sender.send(text.into()).await.is_err() {
                        return;
                    }
                    idle_timer.as_mut().reset(Instant::now() + self.heartbeat_interval);
                }
                ReadResult::Empty(next) => {
                    position = Some(next);
                    tokio::select! {
                        _ = updates.changed() => {}
                        () = sender.closed() => return,
                        () = idle_timer.as_mut() => {
                            if sender.send(Bytes::from_static(HEARTBEAT_COMMENT)).await.is_err() {
                                return;
                            }
                            idle_timer.as_mut().reset(Instant::now() + self.heartbeat_interval);
                        }
                    }
                }
            }
        }
    }

    /// Sends the current state of all elections. Returns `None` if the reader has disconnected. The
    /// event id comes last, so a reader that is cut off midway gets the whole snapshot again.
    async fn send_snapshot(
        &self,
        election_filter: Option<&ElectionName>,
        position: u64,
        is_new: bool,
        sender: &mpsc::Sender<Bytes>,
    ) -> Option<()> {
        let mut text = String::new();
        if !is_new {
            let reason = "this node no longer has the events after your last one; the current state of everything follows";
            let _ =
                write!(text, "data: {}\n\n", json!({ "v": 1, "event": "resync", "why": reason }));
        }
        let mut after = None;
        loop {
            let (summaries, has_more) = match election_filter {
                Some(election_filter) => (vec![self.summary_of(election_filter).await], false),
                None => self.page(after, sender).await?,
            };
            after = summaries.last().map(|summary| summary.election.clone());
            for summary in summaries {
                // Do not track an election requested by name: a reader can name anything, and
                // entries are never removed.
                if election_filter.is_none() {
                    self.log.lock().mark_sent(&summary);
                }
                let _ = write!(text, "data: {}\n\n", snapshot_event(summary));
                // Bound the buffer, however many elections there are.
                if text.len() > 64 << 10 {
                    sender.send(std::mem::take(&mut text).into()).await.ok()?;
                }
            }
            if !has_more {
                break;
            }
        }
        let _ = write!(text, "id: {}-{position}\n\n", self.id_prefix);
        sender.send(text.into()).await.ok()
    }

    /// The next page of elections. Retries until it succeeds, because an election that is skipped
    /// now may not change again for days.
    async fn page(
        &self,
        after: Option<ElectionName>,
        sender: &mpsc::Sender<Bytes>,
    ) -> Option<(Vec<ElectionSummary>, bool)> {
        loop {
            let request = self.source.streamed_page(after.clone());
            let request = self.list_throttle.run(request, |page| matches!(page, Ok((_, true))));
            tokio::select! {
                page = request => if let Ok(page) = page {
                    return Some(page);
                },
                () = sender.closed() => return None,
            }
            sender.send(Bytes::from_static(HEARTBEAT_COMMENT)).await.ok()?;
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn summary_of(&self, election: &ElectionName) -> ElectionSummary {
        if let Ok(client) = self.source.quorum()
            && let Ok(Some(detail)) = client.brief(election).await
        {
            return detail.line;
        }
        let observation =
            self.source.view(election).await.unwrap_or_else(|problem| unknown(problem.detail));
        lease_only_summary(election.clone(), observation)
    }
}

fn unknown(reason: String) -> Observation {
    Observation {
        view: View::Unknown,
        revision: Revision::default(),
        age: Duration::MAX,
        reason: Some(reason),
    }
}

/// Converts a summary to a push without events.
fn summary_to_push(summary: ElectionSummary) -> Push {
    Push {
        election: summary.election,
        sighting: summary.sighting,
        holder: None,
        next: None,
        handover: false,
        revoked: false,
        candidates: summary.candidates,
        events: Vec::new(),
        mono_ns: 0,
    }
}

fn snapshot_event(summary: ElectionSummary) -> Value {
    let paused = render::known_candidate_count(summary.candidates).map(|_| summary.paused);
    let mut data = render::snapshot(&summary_to_push(summary), "now", clock::wall_time());
    if let Some(data) = data.as_object_mut() {
        data.insert("paused".into(), json!(paused));
    }
    data
}

#[cfg(test)]
mod tests;
