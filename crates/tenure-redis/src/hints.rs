//! Change notifications ("hints") over pub/sub, with one channel per followed election.
//!
//! Hints only reduce latency. Lease expiry is never published (Redis's `expired` events arrived up
//! to 51 s late in our measurements), so a waiting candidate uses its own timer.

use std::{collections::BTreeSet, sync::Arc};

use core::time::Duration;
use futures_util::{StreamExt, future::try_join_all};
use redis::aio::{PubSubSink, PubSubStream};
use tenure_core::{ElectionName, backend::Change};
use tokio::{
    sync::{
        Mutex, broadcast,
        mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
        watch,
    },
    task::JoinSet,
    time::Instant,
};

use crate::{
    dial::Connection,
    error::classify,
    keys::Keys,
    manager::{ConnectionManager, ConnectionState},
};

/// If more than this number of hints are unread, all elections count as changed.
const MAX_UNREAD_HINTS: usize = 256;
/// Maximum channels per `SUBSCRIBE`.
const SUBSCRIBE_BATCH_SIZE: usize = 500;
/// Minimum interval between attempts to subscribe. A server that refused or closed the connection
/// may have too many clients.
const RESUBSCRIBE_DELAY: Duration = Duration::from_secs(5);

#[derive(Debug)]
enum SubscriptionRequest {
    Follow(ElectionName),
    Unfollow(ElectionName),
}

#[derive(Debug)]
pub(crate) struct HintStream {
    request_tx: UnboundedSender<SubscriptionRequest>,
    changes: Mutex<broadcast::Receiver<Change>>,
    _task: JoinSet<()>,
}

impl HintStream {
    pub(crate) fn new(manager: Arc<ConnectionManager>, keys: Keys) -> Self {
        let (request_tx, request_rx) = unbounded_channel();
        let (change_tx, changes) = broadcast::channel(MAX_UNREAD_HINTS);
        let mut task = JoinSet::new();
        let state = manager.state();
        let followed_elections = BTreeSet::new();
        let last_error = String::new();
        let subscriber =
            Subscriber { manager, keys, request_rx, change_tx, followed_elections, last_error };
        task.spawn(subscriber.run(state));
        Self { request_tx, changes: Mutex::new(changes), _task: task }
    }

    pub(crate) fn follow(&self, election: ElectionName) {
        // Cannot fail: the task lives as long as `self`.
        let _ = self.request_tx.send(SubscriptionRequest::Follow(election));
    }

    pub(crate) fn unfollow(&self, election: ElectionName) {
        let _ = self.request_tx.send(SubscriptionRequest::Unfollow(election));
    }

    /// The next hint. Cancel safe.
    pub(crate) async fn next(&self) -> Change {
        match self.changes.lock().await.recv().await {
            Ok(change) => change,
            Err(broadcast::error::RecvError::Lagged(_)) => Change::Everything,
            // The runtime is shutting down.
            Err(broadcast::error::RecvError::Closed) => core::future::pending().await,
        }
    }
}

struct Subscriber {
    manager: Arc<ConnectionManager>,
    keys: Keys,
    request_rx: UnboundedReceiver<SubscriptionRequest>,
    change_tx: broadcast::Sender<Change>,
    followed_elections: BTreeSet<ElectionName>,
    /// The last subscription error, kept to avoid logging it repeatedly.
    last_error: String,
}

impl Subscriber {
    /// Keeps one subscription to the current primary. Each round subscribes to all followed elections, and
    /// forwards hints until the connection breaks or is replaced. After a failure, it only tracks what is
    /// followed until there is a new connection, or `RESUBSCRIBE_DELAY` has passed.
    async fn run(mut self, mut state: watch::Receiver<ConnectionState>) {
        loop {
            let connection = match &*state.borrow_and_update() {
                ConnectionState::Connected(connection) => Some(Arc::clone(connection)),
                ConnectionState::Disconnected(_) => None,
            };
            let retry_at = Instant::now() + RESUBSCRIBE_DELAY;
            if let Some(connection) = &connection {
                if let Some((sink, stream)) = self.subscribe_all(connection).await {
                    // Changes may have been missed while disconnected.
                    self.emit(Change::Everything);
                    let timeout = self.manager.response_timeout();
                    tokio::select! {
                        () = self.forward(sink, stream, timeout) => {}
                        changed = state.changed() => match changed {
                            Ok(()) => continue,
                            Err(_) => return,
                        },
                    }
                }
                // Redis may be down, or may have closed only the pub/sub connection. Ping the main
                // connection instead of dropping it: at its client limit, Redis would not accept a
                // new connection.
                self.manager.check_connection(connection).await;
            }
            loop {
                tokio::select! {
                    changed = state.changed() => match changed {
                        Ok(()) => break,
                        Err(_) => return,
                    },
                    request = self.request_rx.recv() => match request {
                        Some(request) => _ = self.apply_request(request),
                        None => return,
                    },
                    () = tokio::time::sleep_until(retry_at), if connection.is_some() => break,
                }
            }
        }
    }

    /// Subscribes to all followed elections and waits for the confirmation.
    async fn subscribe_all(
        &mut self,
        connection: &Connection,
    ) -> Option<(PubSubSink, PubSubStream)> {
        let channels: Vec<_> =
            self.followed_elections.iter().map(|name| self.keys.channel(name)).collect();
        let subscribed = tokio::time::timeout(self.manager.response_timeout(), async {
            let (mut sink, stream) = connection.client.pubsub().await?.split();
            for channels in channels.chunks(SUBSCRIBE_BATCH_SIZE) {
                sink.subscribe(channels).await?;
            }
            Ok((sink, stream))
        });
        match subscribed.await {
            Ok(Ok(pubsub)) => Some(pubsub),
            Ok(Err(error)) => {
                // Without hints, polling still finds every change, only later.
                let why = format!("{}: {}", connection.address, classify(&error).0.message);
                if why != self.last_error {
                    tracing::warn!(%why, "cannot subscribe to changes in Redis");
                    self.last_error = why;
                }
                None
            }
            Err(_) => None,
        }
    }

    /// Forwards hints until the connection breaks.
    async fn forward(&mut self, mut sink: PubSubSink, mut stream: PubSubStream, timeout: Duration) {
        // Ping to detect a half-open connection.
        let mut ping_interval = tokio::time::interval(timeout);
        loop {
            tokio::select! {
                message = stream.next() => {
                    let Some(message) = message else { return };
                    let election = self.keys.election_of_channel(message.get_channel_name());
                    if let Some(election) = election {
                        self.emit(Change::Elections(vec![election]));
                    }
                }
                request = self.request_rx.recv() => {
                    let Some(request) = request else { return };
                    let updated = tokio::time::timeout(timeout, self.update_subscriptions(&sink, request));
                    if !matches!(updated.await, Ok(Ok(()))) {
                        return;
                    }
                }
                _ = ping_interval.tick() => {
                    let pong = tokio::time::timeout(timeout, sink.ping::<redis::Value>()).await;
                    if !matches!(pong, Ok(Ok(_))) {
                        return;
                    }
                }
            }
        }
    }

    /// Applies this request and those that are queued behind it, in one round trip.
    async fn update_subscriptions(
        &mut self,
        sink: &PubSubSink,
        first: SubscriptionRequest,
    ) -> redis::RedisResult<()> {
        let queued = core::iter::from_fn(|| self.request_rx.try_recv().ok());
        let requests = Vec::from_iter([first].into_iter().chain(queued).take(SUBSCRIBE_BATCH_SIZE));
        let mut changed =
            BTreeSet::from_iter(requests.into_iter().map(|it| self.apply_request(it)));
        let commands = changed.iter().map(|election| {
            let (mut sink, channel) = (sink.clone(), self.keys.channel(election));
            let is_followed = self.followed_elections.contains(election);
            async move {
                if is_followed {
                    sink.subscribe(channel).await
                } else {
                    sink.unsubscribe(channel).await
                }
            }
        });
        try_join_all(commands).await?;
        // Changes between the last read and the subscription were missed.
        changed.retain(|election| self.followed_elections.contains(election));
        if !changed.is_empty() {
            self.emit(Change::Elections(changed.into_iter().collect()));
        }
        Ok(())
    }

    /// Updates the followed set, and returns the request's election.
    fn apply_request(&mut self, request: SubscriptionRequest) -> ElectionName {
        match request {
            SubscriptionRequest::Follow(election) => {
                self.followed_elections.insert(election.clone());
                election
            }
            SubscriptionRequest::Unfollow(election) => {
                self.followed_elections.remove(&election);
                election
            }
        }
    }

    fn emit(&self, change: Change) {
        // The receiver may have been dropped.
        let _ = self.change_tx.send(change);
    }
}
