//! Watches: any number of them in one call, each at its own place.
//!
//! A thousand calls hear of one change, so a call does little for it: the connection itself drives
//! the call, and what all of them are told is written once.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, future::poll_fn, sync::Arc, time::Duration};

use tenure_core::{
    Revision,
    ledger::records::{Change, Forgotten, Keys, KeysEnd, Since},
};
use tenure_quorum::client::ClientError;
use tokio::{
    task::{AbortHandle, JoinError, JoinSet},
    time::{Instant, interval_at},
};

use super::{
    call::Responses,
    hub::{Batch, ENOUGH, Ear, Listener, Place, Reader},
    keys::{keys, signed},
    messages::{WatchCreateRequest, WatchRequest, WatchResponse},
    news::News,
    port::Port,
    status::Status,
    stream::Requests,
};

/// Watches of one call.
const MOST: usize = 10_000;
/// What stands for all watches of a call, and for one that was refused.
const ALL: i64 = -1;

/// A watch without news says so often how far it is, if its client wants to hear that. etcd has the same
/// pause.
const REPORT_EVERY: Duration = Duration::from_secs(600);

/// One watch.
struct Watch {
    ear: Arc<Ear>,
    keys: Keys,
    /// Nothing before this is told.
    start: Revision,
    since: Since,
    puts: bool,
    deletions: bool,
    previous: bool,
    /// The client reads a revision in several messages if it is too long for one.
    fragment: bool,
    /// The client wants to hear now and then how far this has come.
    reports: bool,
    /// How often everybody had been woken when it last heard something.
    round: u64,
    /// Everything up to here was told.
    until: Revision,
    /// While the node is asked for what is not known at this port any more.
    asks: Option<AbortHandle>,
}

/// What the node has said to a watch.
type Fetch = (i64, Arc<Ear>, Result<Result<Batch, Forgotten>, ClientError>);

/// All watches of one call.
struct Watches<'a> {
    port: &'a Arc<Port>,
    told: &'a Responses,
    listener: Arc<Listener>,
    all: BTreeMap<i64, Watch>,
    asked: JoinSet<Fetch>,
    /// Each finds out how far the quorum is, and ends when this port has heard of it.
    catching_up: JoinSet<()>,
    /// The client wants to hear how far all have come.
    is_wanted: bool,
    next: i64,
}

/// Tells a port what changes, for good or until the node has stopped.
pub(super) async fn follow(port: &Port) {
    let write = |reader: &Reader, change: &Arc<Change>, term, until| {
        port.last_news.written(News {
            speech: reader.told.speech(),
            id: reader.id,
            header: port.header_in(term, until),
            previous: reader.previous,
            fragment: false,
            changes: vec![change.clone()],
        })
    };
    port.hub.follow(&port.client, &write).await;
}

/// Serves a call until the client leaves, also one that asks for nothing more.
pub(super) async fn serve(
    port: &Arc<Port>,
    mut said: Requests,
    told: &Responses,
) -> Result<(), Status> {
    let listener = Arc::<Listener>::default();
    let (all, asked) = (BTreeMap::new(), JoinSet::new());
    let (catching_up, is_wanted) = (JoinSet::new(), false);
    let mut watches = Watches {
        port,
        told,
        listener: listener.clone(),
        all,
        asked,
        catching_up,
        is_wanted,
        next: 0,
    };
    let (mut woken, mut listens) = (Vec::new(), true);
    let mut reports = interval_at(Instant::now() + REPORT_EVERY, REPORT_EVERY);
    loop {
        tokio::select! {
            () = poll_fn(|cx| listener.poll_woken(cx, &mut woken)) => watches.go_on(&woken).await,
            Some(found) = watches.asked.join_next() => watches.found(found).await?,
            Some(_) = watches.catching_up.join_next() => {
                watches.is_wanted = true;
                watches.progress().await;
            }
            _ = reports.tick() => watches.report().await,
            request = said.next::<WatchRequest>(), if listens => match request? {
                Some(request) => watches.take(request).await,
                None => listens = false,
            },
        }
    }
}

impl Watches<'_> {
    async fn take(&mut self, request: WatchRequest) {
        if let Some(create) = request.create_request {
            return self.create(create).await;
        }
        if let Some(cancel) = request.cancel_request {
            let watch_id = cancel.watch_id;
            // Nothing is left of it that could still be told of a change.
            let Some(Watch { asks, .. }) = self.all.remove(&watch_id) else { return };
            if let Some(asks) = asks {
                asks.abort();
            }
            let header = Some(self.port.header_now());
            let cancelled =
                WatchResponse { header, watch_id, canceled: true, ..Default::default() };
            self.told.tell(&cancelled).await;
            // The cancelled watch may have been the only one that had not come so far.
            return self.progress().await;
        }
        if request.progress_request.is_some() && !self.all.is_empty() {
            let port = self.port.clone();
            // Without a quorum, the client hears how far this port is.
            self.catching_up.spawn(async move { port.catch_up().await.unwrap_or_default() });
        }
    }

    async fn create(&mut self, create: WatchCreateRequest) {
        let port = self.port;
        if create.start_revision < 0 {
            return self.refuse(&Status::compacted().message).await;
        }
        // An empty key means the first that there can be. Nobody writes that one by itself.
        let keys = match (&create.key[..], &create.range_end[..]) {
            ([], []) => Ok(Keys::one(&[0][..])),
            ([], end) => keys(&[0], end),
            (key, end) => keys(key, end),
        };
        let keys = match keys {
            Ok(keys) => keys,
            Err(status) => return self.refuse(&status.message).await,
        };
        if matches!(&keys.end, KeysEnd::Below(end) if *end <= keys.first) {
            return self.refuse("mvcc: watcher range is empty").await;
        }
        if self.all.len() >= MOST {
            return self.refuse("tenure: too many watches in one call").await;
        }
        let id = match create.watch_id {
            0 => {
                while self.all.contains_key(&self.next) {
                    self.next += 1;
                }
                self.next += 1;
                self.next - 1
            }
            id if self.all.contains_key(&id) => {
                let why = "mvcc: duplicate watch ID provided on the WatchStream";
                return self.refuse(why).await;
            }
            id => id,
        };
        port.hub.begun().await;
        let latest = port.latest();
        let start = match u64::try_from(create.start_revision) {
            Ok(revision) if revision > 0 => Revision::new(revision),
            _ => Revision::new(latest.get() + 1),
        };
        let watch = Watch {
            ear: port.hub.ear(&keys, &self.listener, id),
            keys,
            start,
            since: Since::Revision(start),
            puts: !create.filters.contains(&0),
            deletions: !create.filters.contains(&1),
            previous: create.prev_kv,
            fragment: create.fragment,
            reports: create.progress_notify,
            round: port.hub.round(),
            until: Revision::new(start.get() - 1),
            asks: None,
        };
        self.all.insert(id, watch);
        // The client hears that there is a watch before it hears from it.
        let header = Some(port.header(latest));
        let created = WatchResponse { header, watch_id: id, created: true, ..Default::default() };
        self.told.tell(&created).await;
        self.go_on(&[id]).await;
    }

    /// A watch that was refused has no number: from one that has, clients wait for news.
    async fn refuse(&self, why: &str) {
        let (header, cancel_reason) = (Some(self.port.header_now()), why.to_owned());
        let refused = WatchResponse { header, watch_id: ALL, cancel_reason, ..Default::default() };
        self.told.tell(&WatchResponse { created: true, canceled: true, ..refused }).await;
    }

    /// Tells what has changed for these watches.
    async fn go_on(&mut self, watches: &[i64]) {
        for &id in watches {
            // The watch may have been cancelled meanwhile.
            let Some(watch) = self.all.get_mut(&id) else { continue };
            if let Some(Place { next, until, round }) = watch.ear.listen() {
                (watch.since, watch.until, watch.round) = (Since::Number(next), until, round);
            }
            let mut more = watch.asks.is_none();
            while more {
                let Some(batch) = self.port.hub.look(watch.since, &watch.keys) else {
                    let (port, ear, keys) =
                        (self.port.clone(), watch.ear.clone(), watch.keys.clone());
                    let (since, until) = (watch.since, watch.until);
                    watch.asks = Some(self.asked.spawn(async move {
                        let found = port.hub.fetch(&port.client, since, &keys, until).await;
                        (id, ear, found)
                    }));
                    break;
                };
                more = batch.more;
                watch.pass_on(id, batch, self.port, self.told).await;
            }
            if watch.asks.is_none() && watch.puts && watch.deletions {
                let reader = Reader { told: self.told.clone(), id, previous: watch.previous };
                self.port.hub.rest(&watch.ear, watch.since, reader);
            }
        }
        self.progress().await;
    }

    /// Takes what the node has said to a watch.
    async fn found(&mut self, found: Result<Fetch, JoinError>) -> Result<(), Status> {
        // Of a cancelled one, nothing.
        let Ok((id, ear, found)) = found else { return Ok(()) };
        let Some(watch) = self.all.get_mut(&id) else { return Ok(()) };
        // Another one may have its number by now.
        if !Arc::ptr_eq(&watch.ear, &ear) {
            return Ok(());
        }
        watch.asks = None;
        match found? {
            Ok(batch) => watch.pass_on(id, batch, self.port, self.told).await,
            Err(forgotten) => {
                self.all.remove(&id);
                let ended = WatchResponse {
                    header: Some(self.port.header_now()),
                    watch_id: id,
                    canceled: true,
                    compact_revision: signed(forgotten.first.get()),
                    cancel_reason: Status::compacted().message,
                    ..Default::default()
                };
                self.told.tell(&ended).await;
            }
        }
        self.go_on(&[id]).await;
        Ok(())
    }

    /// Says how far all watches have come, if the client wants to hear that, once none has anything left to
    /// look at.
    async fn progress(&mut self) {
        if self.is_wanted && self.say_progress(ALL, self.all.values()).await {
            self.is_wanted = false;
        }
    }

    /// Says how far each watch has come whose client wants to hear that now and then.
    async fn report(&self) {
        for (id, watch) in self.all.iter().filter(|(_, watch)| watch.reports) {
            self.say_progress(*id, [watch].into_iter()).await;
        }
    }

    /// Says how far these have come, if none of them has anything left to look at.
    async fn say_progress<'a>(
        &self,
        watch_id: i64,
        all: impl Iterator<Item = &'a Watch> + Clone,
    ) -> bool {
        while all.clone().all(|watch| watch.asks.is_none()) {
            let said = self.port.hub.tell_progress(all.clone().map(|it| &it.ear), |progress| {
                let header = Some(self.port.header_in(progress.term, progress.revision));
                let report = WatchResponse { header, watch_id, ..Default::default() };
                self.told.post(self.told.speech().write(&report))
            });
            match said {
                Some(true) => return true,
                Some(false) => self.told.has_room().await,
                None => return false,
            }
        }
        false
    }
}

impl Watch {
    async fn pass_on(&mut self, id: i64, batch: Batch, port: &Port, told: &Responses) {
        let Batch { mut changes, until, next, more, round } = batch;
        self.since = next;
        let last = changes.last().map(|change| change.revision);
        let until = last.map_or(until, |last| last.max(until));
        self.until = until.max(self.until);
        changes.retain(|change| {
            let wanted = if change.record.is_some() { self.puts } else { self.deletions };
            wanted && change.revision >= self.start
        });
        if changes.is_empty() {
            // A client that connects again after a long silence would otherwise ask for what is
            // forgotten by then.
            let is_time = self.reports && round != self.round && !more;
            if is_time && matches!(next, Since::Number(_)) {
                self.round = round;
                let header = Some(port.header(until));
                let report = WatchResponse { header, watch_id: id, ..Default::default() };
                return told.tell(&report).await;
            }
            return;
        }
        self.round = round;
        while !changes.is_empty() {
            let rest = match self.fragment {
                true => changes.split_off(fitting(&changes)),
                false => Vec::new(),
            };
            let news = News {
                speech: told.speech(),
                id,
                header: port.header(until),
                previous: self.previous,
                fragment: !rest.is_empty(),
                changes,
            };
            told.pass_on(port.last_news.written(news)).await;
            changes = rest;
        }
    }
}

/// How many of these changes fit into one message; one does in any case.
fn fitting(changes: &[Arc<Change>]) -> usize {
    let mut bytes = 0;
    let fits = |change: &&Arc<Change>| {
        bytes += change.bytes();
        bytes <= ENOUGH
    };
    changes.iter().take_while(fits).count().max(1)
}
