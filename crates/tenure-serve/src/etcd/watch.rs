//! The watch API. One stream carries any number of watches, each with its own position.
//!
//! One change may fan out to a thousand streams, so the work per stream is minimal: the connection
//! polls the call directly, and identical responses are encoded once.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, future::poll_fn, sync::Arc, time::Duration};

use tenure_core::{
    Revision,
    ledger::records::{Change, ChangeCursor, Compacted, KeyRange, RangeEnd},
};
use tenure_quorum::client::ClientError;
use tokio::{
    task::{AbortHandle, JoinError, JoinSet},
    time::{Instant, interval_at},
};

use super::{
    call::ResponseStream,
    hub::{Batch, MAX_BATCH_BYTES, Subscription, WakeupQueue, WatchPosition, WatchSink},
    keys::{parse_range, to_i64},
    messages::{WatchCreateRequest, WatchRequest, WatchResponse},
    port::Port,
    status::Status,
    stream::RequestStream,
    watch_update::WatchUpdate,
};

const MAX_WATCHES_PER_STREAM: usize = 10_000;
/// The watch id in stream-wide progress reports, and in the response to a refused watch.
const NO_WATCH_ID: i64 = -1;

/// Interval of the progress reports for watches with `progress_notify`. Same as in etcd.
const PROGRESS_NOTIFY_INTERVAL: Duration = Duration::from_secs(600);

struct Watch {
    subscription: Arc<Subscription>,
    keys: KeyRange,
    /// Changes before this revision are not sent.
    start_revision: Revision,
    position: ChangeCursor,
    wants_puts: bool,
    wants_deletes: bool,
    prev_kv: bool,
    /// The client accepts a large revision split into several responses.
    fragment: bool,
    /// The client wants periodic progress reports.
    progress_notify: bool,
    /// How many times the hub had woken all watches when this watch last sent a response.
    wake_round: u64,
    /// All changes up to this revision have been sent.
    complete_until: Revision,
    /// Set while changes that have left the backlog are being fetched from the node.
    pending_fetch: Option<AbortHandle>,
}

/// The result of fetching changes from the node for one watch.
type FetchResult = (i64, Arc<Subscription>, Result<Result<Batch, Compacted>, ClientError>);

/// All watches of one stream.
struct WatchStream<'a> {
    port: &'a Arc<Port>,
    responses: &'a ResponseStream,
    wakeups: Arc<WakeupQueue>,
    watches: BTreeMap<i64, Watch>,
    fetches: JoinSet<FetchResult>,
    /// One task per progress request. Each ends when this port has caught up with the quorum.
    catch_up_tasks: JoinSet<()>,
    /// A progress request is waiting for its response.
    progress_requested: bool,
    next_id: i64,
}

/// Feeds the port's hub with changes until the node stops.
pub(super) async fn follow(port: &Port) {
    let encode = |sink: &WatchSink, change: &Arc<Change>, term, complete_until| {
        port.update_cache.get_or_encode(WatchUpdate {
            encoding: sink.responses.encoding(),
            id: sink.id,
            header: port.header_with_term(term, complete_until),
            prev_kv: sink.prev_kv,
            fragment: false,
            changes: vec![change.clone()],
        })
    };
    port.hub.follow(&port.client, &encode).await;
}

/// Serves a watch stream until the client disconnects, even after it has closed its sending half.
pub(super) async fn serve(
    port: &Arc<Port>,
    mut requests: RequestStream,
    responses: &ResponseStream,
) -> Result<(), Status> {
    let wakeups = Arc::<WakeupQueue>::default();
    let watches = BTreeMap::new();
    let fetches = JoinSet::new();
    let catch_up_tasks = JoinSet::new();
    let progress_requested = false;
    let mut stream = WatchStream {
        port,
        responses,
        wakeups: wakeups.clone(),
        watches,
        fetches,
        catch_up_tasks,
        progress_requested,
        next_id: 0,
    };
    let mut woken_ids = Vec::new();
    let mut is_open = true;
    let mut progress_timer =
        interval_at(Instant::now() + PROGRESS_NOTIFY_INTERVAL, PROGRESS_NOTIFY_INTERVAL);
    loop {
        tokio::select! {
            () = poll_fn(|cx| wakeups.poll_woken(cx, &mut woken_ids)) => stream.deliver(&woken_ids).await,
            Some(fetched) = stream.fetches.join_next() => stream.fetched(fetched).await?,
            Some(_) = stream.catch_up_tasks.join_next() => {
                stream.progress_requested = true;
                stream.send_requested_progress().await;
            }
            _ = progress_timer.tick() => stream.send_periodic_progress().await,
            request = requests.next::<WatchRequest>(), if is_open => match request? {
                Some(request) => stream.handle_request(request).await,
                None => is_open = false,
            },
        }
    }
}

impl WatchStream<'_> {
    async fn handle_request(&mut self, request: WatchRequest) {
        if let Some(create) = request.create_request {
            return self.create(create).await;
        }
        if let Some(cancel) = request.cancel_request {
            let watch_id = cancel.watch_id;
            // Dropping the subscription ensures that no further change is delivered to this watch.
            let Some(Watch { pending_fetch, .. }) = self.watches.remove(&watch_id) else { return };
            if let Some(pending_fetch) = pending_fetch {
                pending_fetch.abort();
            }
            let header = Some(self.port.current_header());
            let cancelled =
                WatchResponse { header, watch_id, canceled: true, ..Default::default() };
            self.responses.send(&cancelled).await;
            // The cancelled watch may have been the only one that was behind.
            return self.send_requested_progress().await;
        }
        if request.progress_request.is_some() && !self.watches.is_empty() {
            let port = self.port.clone();
            // Without a quorum, report this port's own progress.
            self.catch_up_tasks.spawn(async move { port.catch_up().await.unwrap_or_default() });
        }
    }

    async fn create(&mut self, create: WatchCreateRequest) {
        let port = self.port;
        if create.start_revision < 0 {
            return self.refuse(&Status::compacted().message).await;
        }
        // An empty key means the smallest possible key, which no client can write.
        let keys = match (&create.key[..], &create.range_end[..]) {
            ([], []) => Ok(KeyRange::one(&[0][..])),
            ([], end) => parse_range(&[0], end),
            (key, end) => parse_range(key, end),
        };
        let keys = match keys {
            Ok(keys) => keys,
            Err(status) => return self.refuse(&status.message).await,
        };
        if matches!(&keys.end, RangeEnd::Below(end) if *end <= keys.first) {
            return self.refuse("mvcc: watcher range is empty").await;
        }
        if self.watches.len() >= MAX_WATCHES_PER_STREAM {
            return self.refuse("tenure: too many watches in one call").await;
        }
        // 0 asks the server to choose an id.
        let id = match create.watch_id {
            0 => {
                while self.watches.contains_key(&self.next_id) {
                    self.next_id += 1;
                }
                self.next_id += 1;
                self.next_id - 1
            }
            id if self.watches.contains_key(&id) => {
                let reason = "mvcc: duplicate watch ID provided on the WatchStream";
                return self.refuse(reason).await;
            }
            id => id,
        };
        port.hub.wait_until_ready().await;
        let latest_revision = port.latest_revision();
        let start_revision = match u64::try_from(create.start_revision) {
            Ok(revision) if revision > 0 => Revision::new(revision),
            _ => Revision::new(latest_revision.get() + 1),
        };
        // etcd's filters leave events out: 0 is `NOPUT`, and 1 is `NODELETE`.
        let watch = Watch {
            subscription: port.hub.subscribe(&keys, &self.wakeups, id),
            keys,
            start_revision,
            position: ChangeCursor::Revision(start_revision),
            wants_puts: !create.filters.contains(&0),
            wants_deletes: !create.filters.contains(&1),
            prev_kv: create.prev_kv,
            fragment: create.fragment,
            progress_notify: create.progress_notify,
            wake_round: port.hub.wake_round(),
            complete_until: Revision::new(start_revision.get() - 1),
            pending_fetch: None,
        };
        self.watches.insert(id, watch);
        // The `created` response must precede the watch's first event.
        let header = Some(port.header(latest_revision));
        let created = WatchResponse { header, watch_id: id, created: true, ..Default::default() };
        self.responses.send(&created).await;
        self.deliver(&[id]).await;
    }

    /// A refused watch gets no id, because clients would wait for events on it.
    async fn refuse(&self, reason: &str) {
        let header = Some(self.port.current_header());
        let cancel_reason = reason.to_owned();
        let refused =
            WatchResponse { header, watch_id: NO_WATCH_ID, cancel_reason, ..Default::default() };
        self.responses.send(&WatchResponse { created: true, canceled: true, ..refused }).await;
    }

    /// Sends the pending changes of these watches. Each reads the backlog until it is up to date, and is then
    /// parked if it has no filter. One whose position has left the backlog starts a fetch from the node
    /// instead, and continues in `fetched`.
    async fn deliver(&mut self, ids: &[i64]) {
        for &id in ids {
            // The watch may have been cancelled meanwhile.
            let Some(watch) = self.watches.get_mut(&id) else { continue };
            if let Some(WatchPosition { next_sequence: next, complete_until, wake_round }) =
                watch.subscription.rearm()
            {
                (watch.position, watch.complete_until, watch.wake_round) =
                    (ChangeCursor::Number(next), complete_until, wake_round);
            }
            let mut has_more = watch.pending_fetch.is_none();
            while has_more {
                let Some(batch) = self.port.hub.read_backlog(watch.position, &watch.keys) else {
                    let port = self.port.clone();
                    let subscription = watch.subscription.clone();
                    let keys = watch.keys.clone();
                    let position = watch.position;
                    let complete_until = watch.complete_until;
                    watch.pending_fetch = Some(self.fetches.spawn(async move {
                        let fetched =
                            port.hub.fetch(&port.client, position, &keys, complete_until).await;
                        (id, subscription, fetched)
                    }));
                    break;
                };
                has_more = batch.has_more;
                watch.send_batch(id, batch, self.port, self.responses).await;
            }
            if watch.pending_fetch.is_none() && watch.wants_puts && watch.wants_deletes {
                let sink =
                    WatchSink { responses: self.responses.clone(), id, prev_kv: watch.prev_kv };
                self.port.hub.park(&watch.subscription, watch.position, sink);
            }
        }
        self.send_requested_progress().await;
    }

    /// Handles the result of a fetch from the node.
    async fn fetched(&mut self, fetched: Result<FetchResult, JoinError>) -> Result<(), Status> {
        // The fetch was aborted, because its watch was cancelled.
        let Ok((id, subscription, fetched)) = fetched else { return Ok(()) };
        let Some(watch) = self.watches.get_mut(&id) else { return Ok(()) };
        // The id may have been reused by a new watch.
        if !Arc::ptr_eq(&watch.subscription, &subscription) {
            return Ok(());
        }
        watch.pending_fetch = None;
        match fetched? {
            Ok(batch) => watch.send_batch(id, batch, self.port, self.responses).await,
            Err(compacted) => {
                self.watches.remove(&id);
                let response = WatchResponse {
                    header: Some(self.port.current_header()),
                    watch_id: id,
                    canceled: true,
                    compact_revision: to_i64(compacted.first.get()),
                    cancel_reason: Status::compacted().message,
                    ..Default::default()
                };
                self.responses.send(&response).await;
            }
        }
        self.deliver(&[id]).await;
        Ok(())
    }

    /// Responds to a pending progress request, once no watch has unread changes.
    async fn send_requested_progress(&mut self) {
        if self.progress_requested
            && self.try_send_progress(NO_WATCH_ID, self.watches.values()).await
        {
            self.progress_requested = false;
        }
    }

    /// Sends a progress report for each watch with `progress_notify`.
    async fn send_periodic_progress(&self) {
        for (id, watch) in self.watches.iter().filter(|(_, watch)| watch.progress_notify) {
            self.try_send_progress(*id, [watch].into_iter()).await;
        }
    }

    /// Sends a progress report, unless one of these watches has unread changes.
    async fn try_send_progress<'a>(
        &self,
        watch_id: i64,
        watches: impl Iterator<Item = &'a Watch> + Clone,
    ) -> bool {
        while watches.clone().all(|watch| watch.pending_fetch.is_none()) {
            let sent = self.port.hub.report_progress(
                watches.clone().map(|watch| &watch.subscription),
                |progress| {
                    let header = Some(self.port.header_with_term(progress.term, progress.revision));
                    let report = WatchResponse { header, watch_id, ..Default::default() };
                    self.responses.try_send(self.responses.encoding().encode(&report))
                },
            );
            match sent {
                Some(true) => return true,
                Some(false) => self.responses.wait_for_capacity().await,
                None => return false,
            }
        }
        false
    }
}

impl Watch {
    async fn send_batch(&mut self, id: i64, batch: Batch, port: &Port, responses: &ResponseStream) {
        let Batch { mut changes, complete_until, next_position: next, has_more, wake_round } =
            batch;
        self.position = next;
        let last_revision = changes.last().map(|change| change.revision);
        let complete_until =
            last_revision.map_or(complete_until, |last_revision| last_revision.max(complete_until));
        self.complete_until = complete_until.max(self.complete_until);
        changes.retain(|change| {
            let is_wanted =
                if change.record.is_some() { self.wants_puts } else { self.wants_deletes };
            is_wanted && change.revision >= self.start_revision
        });
        if changes.is_empty() {
            // An idle watch reports its progress once in each wake round. Otherwise a client that reconnects
            // after a long time would request a compacted revision.
            let is_report_due = self.progress_notify && wake_round != self.wake_round && !has_more;
            if is_report_due && matches!(next, ChangeCursor::Number(_)) {
                self.wake_round = wake_round;
                let header = Some(port.header(complete_until));
                let report = WatchResponse { header, watch_id: id, ..Default::default() };
                return responses.send(&report).await;
            }
            return;
        }
        self.wake_round = wake_round;
        while !changes.is_empty() {
            let rest =
                if self.fragment { changes.split_off(fragment_len(&changes)) } else { Vec::new() };
            let update = WatchUpdate {
                encoding: responses.encoding(),
                id,
                header: port.header(complete_until),
                prev_kv: self.prev_kv,
                fragment: !rest.is_empty(),
                changes,
            };
            responses.send_encoded(port.update_cache.get_or_encode(update)).await;
            changes = rest;
        }
    }
}

/// How many of these changes fit into one response; at least one.
fn fragment_len(changes: &[Arc<Change>]) -> usize {
    let mut bytes = 0;
    let fits = |change: &&Arc<Change>| {
        bytes += change.bytes();
        bytes <= MAX_BATCH_BYTES
    };
    changes.iter().take_while(fits).count().max(1)
}
