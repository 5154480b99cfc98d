//! Watches etcd and turns its events into hints: notifications that an election may have changed
//! and should be read again.
//!
//! A single watch covers all elections under the prefix. If it breaks, it resumes from the revision
//! of the last event. An idle watch is not assumed to be healthy: it gets a progress request,
//! and fails over to another member if there is no response. If a resumed stream delivers nothing,
//! the next one starts at the current revision: the missed events may be too large for its timeout.

use core::time::Duration;
use std::sync::Arc;

use tenure_etcd_api::{
    EVENT_TYPE_DELETE, Empty, Event, WatchCreateRequest, WatchRequest, WatchResponse,
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;

use crate::{path, store::StoreState};

const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Watches until the task is aborted. Sends a progress request after `idle_timeout` without a
/// message.
pub(crate) async fn watch(shared: Arc<StoreState>, idle_timeout: Duration) {
    let mut watch = Watch { shared, idle_timeout, next_revision: 0, is_catching_up: false };
    let mut backoff = Duration::ZERO;
    loop {
        let started_at = Instant::now();
        let (member_index, reason) = watch.run_stream().await;
        tracing::debug!(%reason, "the watch has ended");
        watch.shared.client.fail_over(member_index);
        if core::mem::take(&mut watch.is_catching_up) {
            watch.next_revision = 0;
        }
        // A stream that is accepted and then fails at once must back off too.
        if started_at.elapsed() >= MAX_BACKOFF {
            backoff = Duration::ZERO;
        }
        backoff = (backoff * 2 + Duration::from_millis(5)).min(MAX_BACKOFF);
        sleep(backoff).await;
    }
}

struct Watch {
    shared: Arc<StoreState>,
    idle_timeout: Duration,
    /// The first revision not yet seen. 0 at the start and after events were missed: the next stream then
    /// starts at the current revision, and all elections are read again.
    next_revision: i64,
    /// etcd has accepted a stream that resumes at an earlier revision, but has sent nothing else on it.
    is_catching_up: bool,
}

impl Watch {
    /// Runs one watch stream. Returns the member's index and the reason the stream ended.
    async fn run_stream(&mut self) -> (usize, String) {
        let (request_tx, request_rx) = mpsc::channel(4);
        let (key, range_end) = self.shared.keys.full_range();
        // Start at the last revision seen, not the next: since etcd 3.5.22 and 3.6.2, a watch that starts
        // in the future gets no progress responses. `on_response` skips the repeated events.
        let start_revision = (self.next_revision - 1).max(0);
        let create = WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        // Cannot fail: the channel is still empty.
        let _ = request_tx
            .try_send(WatchRequest { create_request: Some(create), ..Default::default() });
        let client = &self.shared.client;
        let (member_index, result) =
            client.stream(path::WATCH, ReceiverStream::new(request_rx)).await;
        let mut responses: tonic::Streaming<WatchResponse> = match result {
            Ok(responses) => responses,
            Err(reason) => return (member_index, reason),
        };
        // The first timeout sends a progress request, and switches to the stream timeout. If that one
        // expires too, the stream is dead.
        let mut awaits_progress = false;
        loop {
            let recv_timeout = if awaits_progress {
                self.shared.client.stream_timeout()
            } else {
                self.idle_timeout
            };
            match timeout(recv_timeout, responses.message()).await {
                Ok(Ok(Some(response))) => {
                    awaits_progress = false;
                    if let Err(reason) = self.on_response(&response, start_revision) {
                        return (member_index, reason);
                    }
                }
                Ok(Ok(None)) => return (member_index, String::from("etcd closed the stream")),
                Ok(Err(status)) => return (member_index, status.message().to_owned()),
                Err(_) if !awaits_progress && request_tx.try_send(progress_request()).is_ok() => {
                    awaits_progress = true;
                }
                Err(_) => return (member_index, String::from("no response to a progress request")),
            }
        }
    }

    fn on_response(&mut self, response: &WatchResponse, seen_revision: i64) -> Result<(), String> {
        if response.canceled {
            // The revision was compacted, so the missed events cannot be replayed.
            self.next_revision = 0;
            return Err(format!("{} {}", response.cancel_reason, response.compact_revision));
        }
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        if response.created && revision < seen_revision {
            self.next_revision = 0;
            return Err(String::from("the member lags, or was restored from a backup"));
        }
        self.is_catching_up = response.created && self.next_revision != 0;
        if response.created && self.next_revision == 0 {
            self.next_revision = revision + 1;
            self.shared.watch_filter.lock().invalidate();
            self.shared.hints.lock().mark_all_changed();
            tokio::spawn(Arc::clone(&self.shared).delete_strays(self.idle_timeout));
        }
        for event in &response.events {
            if event.kv.as_ref().is_some_and(|kv| kv.mod_revision > seen_revision) {
                self.on_event(event);
            }
        }
        Ok(())
    }

    fn on_event(&mut self, event: &Event) {
        let Some(kv) = &event.kv else { return };
        self.next_revision = self.next_revision.max(kv.mod_revision + 1);
        let Some(parts) = self.shared.keys.parse(&kv.key) else { return };
        let deleted = event.kind == EVENT_TYPE_DELETE;
        if !deleted {
            self.shared.delete_if_stray(&kv.key);
        }
        let should_hint = self.shared.watch_filter.lock().on_event(
            &parts.election,
            &kv.key,
            deleted,
            kv.mod_revision,
        );
        if should_hint {
            self.shared.hints.lock().changed(parts.election);
        }
    }
}

fn progress_request() -> WatchRequest {
    WatchRequest { progress_request: Some(Empty {}), ..WatchRequest::default() }
}
