//! One client's stream of events: the current state first, and then each change.

use std::{fmt::Write, sync::Arc};

use hyper::body::Bytes;
use serde_json::{Value, json};
use tenure_core::ElectionName;
use tenure_quorum::{clock, wire::ElectionSummary};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};

use super::{
    feed::Feed,
    follow::RETRY_DELAY,
    hub::EventHub,
    log::{is_from_external_store, summary_to_push},
    subscription::Subscription,
};
use crate::{
    http::wire::{KEEPALIVE_INTERVAL, render},
    json::with,
};

/// A comment, which clients ignore. It lets both ends detect a dead connection.
const HEARTBEAT: &str = ":\n\n";
/// A snapshot is sent in chunks of about this many bytes, however many elections there are.
const SNAPSHOT_CHUNK_SIZE: usize = 64 << 10;

/// Which events a client wants.
#[derive(Debug, Default)]
pub(crate) struct EventFilter {
    /// Only the events of this election.
    pub(crate) election: Option<ElectionName>,
    /// Resume after this event id.
    pub(crate) last_event_id: Option<String>,
    /// Also replay the events that are already in the log.
    pub(crate) replay: bool,
}

/// Its async methods return `None` once the client has disconnected.
pub(crate) struct EventStream {
    hub: Arc<EventHub>,
    /// If set, the events come from its feed instead of the hub's.
    subscription: Option<Arc<Subscription>>,
    filter: EventFilter,
    sender: mpsc::Sender<Bytes>,
}

impl EventStream {
    /// Streams events until the client disconnects.
    pub(crate) async fn run(hub: Arc<EventHub>, filter: EventFilter, sender: mpsc::Sender<Bytes>) {
        hub.start().await;
        let subscription = filter.election.as_ref().and_then(|election| hub.subscribe(election));
        let stream = Self { hub, subscription, filter, sender };
        stream.send_events().await;
        if let Some(subscription) = stream.subscription {
            subscription.linger();
        }
    }

    fn feed(&self) -> &Feed {
        self.subscription.as_ref().map_or(&self.hub.feed, |subscription| &subscription.feed)
    }

    /// Starts after the client's last event if that is still in the log, and otherwise with a snapshot. Then
    /// follows the log. A client that falls behind the log gets a new snapshot.
    async fn send_events(&self) -> Option<()> {
        let (Self { filter, sender, .. }, feed) = (self, self.feed());
        let mut updates = feed.log_end.subscribe();
        let mut position = match &filter.last_event_id {
            Some(id) => match self.position_after(id) {
                Some(position) => position,
                None => self.resync().await?,
            },
            None => self.send_snapshot(String::new(), filter.replay).await?,
        };
        // Other elections may wake this loop constantly, so only a write postpones the heartbeat.
        let mut heartbeat_at = Instant::now() + KEEPALIVE_INTERVAL;
        loop {
            updates.mark_unchanged();
            let read =
                feed.log.lock().read_after(position, filter.election.as_ref(), &feed.id_prefix);
            let Some((mut text, next_position)) = read else {
                position = self.resync().await?;
                continue;
            };
            position = next_position;
            if text.is_empty() {
                tokio::select! {
                    _ = updates.changed() => continue,
                    () = sender.closed() => return None,
                    () = sleep_until(heartbeat_at) => text.push_str(HEARTBEAT),
                }
            }
            self.send(text).await?;
            heartbeat_at = Instant::now() + KEEPALIVE_INTERVAL;
        }
    }

    async fn send(&self, text: impl Into<Bytes>) -> Option<()> {
        self.sender.send(text.into()).await.ok()
    }

    /// The position after this event id, or `None` if it is not in the log.
    fn position_after(&self, event_id: &str) -> Option<u64> {
        let position =
            event_id.strip_prefix(&self.feed().id_prefix)?.strip_prefix('-')?.parse().ok()?;
        let log = self.feed().log.lock();
        (log.start..=log.end()).contains(&position).then_some(position)
    }

    /// Tells the client that it has missed events, and sends the current state instead.
    async fn resync(&self) -> Option<u64> {
        let reason = "this node no longer has the events after your last one; the current state of everything follows";
        let event = json!({ "v": 1, "event": "resync", "why": reason });
        self.send_snapshot(format!("data: {event}\n\n"), false).await
    }

    /// Sends `text` and the current state of the client's elections. Returns the position at which
    /// the stream continues. The event id comes last, so a client that is cut off midway gets the whole
    /// snapshot again.
    async fn send_snapshot(&self, mut text: String, replay: bool) -> Option<u64> {
        let (start, mut position) = {
            let log = self.feed().log.lock();
            (log.start, log.end())
        };
        match &self.filter.election {
            Some(election) => {
                let mut summary = self.hub.summary_of(election).await;
                if let Some(subscription) = &self.subscription {
                    (summary.observation, position) = subscription.snapshot(summary.observation);
                }
                let _ = write!(text, "data: {}\n\n", snapshot_event(summary));
            }
            None => self.send_all_elections(&mut text).await?,
        }
        let position = if replay { start } else { position };
        let _ = write!(text, "id: {}-{position}\n\n", self.feed().id_prefix);
        self.send(text).await?;
        Some(position)
    }

    /// Leaves the last chunk in `text`.
    async fn send_all_elections(&self, text: &mut String) -> Option<()> {
        let (mut after, mut has_more) = (None, true);
        while has_more {
            let summaries;
            (summaries, has_more) = self.read_page(after).await?;
            after = summaries.last().map(|summary| summary.election.clone());
            for summary in summaries {
                self.hub.feed.log.lock().insert_if_absent(&summary);
                let _ = write!(text, "data: {}\n\n", snapshot_event(summary));
                if text.len() > SNAPSHOT_CHUNK_SIZE {
                    self.send(std::mem::take(text)).await?;
                }
            }
        }
        Some(())
    }

    /// The next page of elections, and whether more follow. Retries until it succeeds, because an
    /// election that is skipped now may not change again for days.
    async fn read_page(&self, after: Option<ElectionName>) -> Option<(Vec<ElectionSummary>, bool)> {
        loop {
            let request = self.hub.reader.page_for_streams(after.clone());
            // The throttle pauses only after a page that is not the last.
            let request = self.hub.list_throttle.run(request, |page| matches!(page, Ok((_, true))));
            tokio::select! {
                page = request => if let Ok(page) = page {
                    return Some(page);
                },
                () = self.sender.closed() => return None,
            }
            self.send(HEARTBEAT).await?;
            sleep(RETRY_DELAY).await;
        }
    }
}

fn snapshot_event(summary: ElectionSummary) -> Value {
    let paused = (!is_from_external_store(summary.candidates)).then_some(summary.paused);
    let event = render::snapshot(&summary_to_push(summary), "now", clock::wall_time());
    with(event, json!({ "paused": paused }))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tenure_core::{Observation, Revision, View};

    use super::*;
    use crate::{health::lease_only_summary, http::store::StoreReader};

    /// Subscribes to one election, on a hub without a store.
    fn subscribe(election: &str) -> (Arc<EventHub>, mpsc::Receiver<Bytes>) {
        let hub = EventHub::new(StoreReader::default(), Arc::default());
        let (sender, receiver) = mpsc::channel(1);
        let election = Some(ElectionName::new(election).unwrap());
        let filter = EventFilter { election, ..EventFilter::default() };
        tokio::spawn(EventStream::run(Arc::clone(&hub), filter, sender));
        (hub, receiver)
    }

    #[tokio::test]
    async fn snapshot_sends_the_event_id_last() {
        let (hub, mut receiver) = subscribe("e");
        let text = String::from_utf8(receiver.recv().await.unwrap().to_vec()).unwrap();
        // With an earlier id, a client that is cut off would resume past state that it never received.
        let (data, id_line) = text.trim_end().rsplit_once('\n').unwrap();
        assert!(data.starts_with("data: ") && !data.contains("id: "), "{text}");
        assert_eq!(id_line, format!("id: {}-0", hub.feed.id_prefix));
    }

    /// Clients and proxies close idle connections.
    #[tokio::test(start_paused = true)]
    async fn idle_stream_gets_heartbeats_while_other_elections_change() {
        let (hub, mut receiver) = subscribe("quiet");
        assert!(receiver.recv().await.unwrap().starts_with(b"data: "));
        for revision in (1..=20).map(Revision::new) {
            let seen =
                Observation { view: View::Vacant, revision, age: Duration::ZERO, reason: None };
            hub.on_summary(lease_only_summary(ElectionName::new("busy").unwrap(), seen));
            sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(receiver.try_recv().unwrap(), HEARTBEAT);
    }
}
