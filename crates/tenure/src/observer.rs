//! Follows an election without contending. Each update is an [`Observation`]: the election's view, with
//! its revision and age.

use core::{
    fmt,
    pin::{Pin, pin},
    task::{Context, Poll, Waker, ready},
    time::Duration,
};
use std::sync::{Arc, Mutex, PoisonError};

use futures_core::Stream;
use tenure_core::{ElectionName, Observation, Revision, View};
#[cfg(has = "client")]
use tenure_quorum::client::{Watch, WatchEvent};
use tokio::{
    sync::{mpsc::UnboundedSender, oneshot, watch},
    task::coop::unconstrained,
};

use crate::{
    Error,
    lease_worker::{ElectorState, WorkerCommand},
    storage::StoreHandle,
    system::lock,
};

/// Follows the state of one election. Its revision never decreases, unless an external store is
/// restored from a backup. While the store is unreachable, the view is `Unknown`. A slow reader gets
/// the latest state and skips the ones in between.
///
/// Either one task waits on [`Observer::changed`], or many share an `Arc<Observer>` and call
/// [`Observer::latest`].
#[derive(Debug)]
pub struct Observer {
    state: Mutex<ObserverState>,
    /// Keeps the lease worker, and so the connection, alive.
    _commands: UnboundedSender<WorkerCommand>,
}

#[derive(Debug)]
struct ObserverState {
    source: UpdateSource,
    latest: Option<Observation>,
    /// `changed` has not returned the latest observation yet.
    has_unread: bool,
}

#[derive(Debug)]
enum UpdateSource {
    #[cfg(has = "client")]
    Quorum(Watch),
    Store(Subscription),
}

/// Makes the lease worker follow an election until this is dropped.
#[derive(Debug)]
struct Subscription {
    election: ElectionName,
    observations: Option<watch::Receiver<Option<Observation>>>,
    shared: Arc<ElectorState>,
}

impl UpdateSource {
    /// Returns `None` once the elector is closed. Cancel safe.
    async fn next(&mut self) -> Option<Observation> {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(watch) => loop {
                match watch.next().await? {
                    WatchEvent::Push(push) => return Some(push.observation.clone()),
                    // The connection is lost. The election's view was already pushed as `Unknown`.
                    WatchEvent::Lost { .. } => {}
                }
            },
            Self::Store(subscription) => loop {
                let observations = subscription.observations.as_mut()?;
                observations.changed().await.ok()?;
                if let Some(observation) = observations.borrow_and_update().clone() {
                    return Some(observation);
                }
            },
        }
    }

    /// Non-blocking version of [`Self::next`]. Ignores the task's cooperative scheduling budget.
    fn try_next(&mut self) -> Poll<Option<Observation>> {
        pin!(unconstrained(self.next())).poll(&mut Context::from_waker(Waker::noop()))
    }
}

impl ObserverState {
    fn unknown(&self, reason: &str) -> Observation {
        let revision = self.latest.as_ref().map_or(Revision::default(), |latest| latest.revision);
        Observation {
            view: View::Unknown,
            revision,
            age: Duration::ZERO,
            reason: Some(reason.into()),
        }
    }
}

impl Observer {
    pub(crate) async fn start(
        store: &StoreHandle,
        shared: &Arc<ElectorState>,
        election: ElectionName,
    ) -> Result<Self, Error> {
        let commands = shared.command_sender().ok_or(Error::Closed)?;
        let source = match store {
            #[cfg(has = "client")]
            StoreHandle::Quorum(client) => {
                UpdateSource::Quorum(client.watch(vec![election], None).await?)
            }
            StoreHandle::Store(..) => {
                let (reply, response) = oneshot::channel();
                shared
                    .send_command(WorkerCommand::Observe { election: election.clone(), reply })?;
                // Create the subscription before awaiting, so that cancellation unsubscribes.
                let shared = Arc::clone(shared);
                let mut subscription = Subscription { election, observations: None, shared };
                let mut observations = response.await.map_err(|_| Error::Closed)?;
                // Report the current state as the first change.
                observations.mark_changed();
                subscription.observations = Some(observations);
                UpdateSource::Store(subscription)
            }
        };
        let state = Mutex::new(ObserverState { source, latest: None, has_unread: false });
        Ok(Self { state, _commands: commands })
    }

    /// Waits for the next change; the first call returns the current state. Returns `None` once the
    /// elector is closed.
    ///
    /// # Cancel safety
    /// Safe: the next call returns a change that arrived in the meantime.
    pub async fn changed(&mut self) -> Option<Observation> {
        let state = self.state.get_mut().unwrap_or_else(PoisonError::into_inner);
        // `latest` may have taken a change from the source already. Then return that one without waiting, or a
        // newer one if it has arrived.
        if !core::mem::take(&mut state.has_unread) {
            state.latest = Some(state.source.next().await?);
        } else if let Poll::Ready(Some(newer_state)) = state.source.try_next() {
            state.latest = Some(newer_state);
        }
        state.latest.clone()
    }

    /// Returns the last state received from the store. Does no I/O and never waits, so a handler
    /// can call it for each request. The view is `Unknown` before the first update, while the store
    /// is unreachable, and once the elector is closed.
    #[must_use]
    pub fn latest(&self) -> Observation {
        let mut state = lock(&self.state);
        loop {
            match state.source.try_next() {
                Poll::Ready(Some(observation)) => {
                    (state.latest, state.has_unread) = (Some(observation), true);
                }
                Poll::Ready(None) => return state.unknown("the elector is closed"),
                Poll::Pending => break,
            }
        }
        state.latest.clone().unwrap_or_else(|| state.unknown("the store has not responded yet"))
    }

    /// The observations of [`Observer::changed`] as a stream; it ends when the elector was closed.
    #[must_use]
    pub fn into_stream(self) -> Observations {
        Observations(Some(Box::pin(next_observation(self))))
    }
}

type NextObservation = Pin<Box<dyn Future<Output = Option<(Observation, Observer)>> + Send>>;

async fn next_observation(mut observer: Observer) -> Option<(Observation, Observer)> {
    let observation = observer.changed().await?;
    Some((observation, observer))
}

/// A stream of an [`Observer`]'s observations.
pub struct Observations(Option<NextObservation>);

impl fmt::Debug for Observations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Observations").finish_non_exhaustive()
    }
}

impl Stream for Observations {
    type Item = Observation;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Observation>> {
        let Some(future) = &mut self.0 else { return Poll::Ready(None) };
        let next_item = ready!(future.as_mut().poll(context));
        let (observation, observer) = next_item.unzip();
        self.0 = observer.map(|observer| Box::pin(next_observation(observer)) as NextObservation);
        Poll::Ready(observation)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        // Drop the receiver first, so that the lease worker does not count it.
        self.observations = None;
        let _ =
            self.shared.send_command(WorkerCommand::Unobserve { election: self.election.clone() });
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::{Incarnation, backend::Connect, timing::Ttl};
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;
    use crate::lease_worker::SessionLease;

    /// Regression: the election stayed subscribed for the lifetime of the elector.
    #[tokio::test]
    async fn cancelled_observe_unsubscribes() {
        let second = Duration::from_secs(1);
        let connect = Connect {
            url: "mem://goes".into(),
            process: Incarnation::from_random(1),
            ttl: Ttl::new(second).unwrap(),
            timeout: second,
            only_looks: false,
        };
        let opened =
            crate::storage::connect(&connect, tenure_core::backend::ConnectMode::Normal, None)
                .await
                .unwrap();
        let store = StoreHandle::Store(opened.backend, None, watch::channel(None).1);
        let (commands, mut commands_rx) = unbounded_channel();
        let validity = SessionLease::new(connect.ttl, watch::channel(second).1);
        let shared = Arc::new(ElectorState::new(validity, commands.downgrade()));
        let observe = Observer::start(&store, &shared, ElectionName::new("demo").unwrap());
        assert!(tokio::time::timeout(Duration::ZERO, observe).await.is_err());
        assert!(matches!(commands_rx.try_recv(), Ok(WorkerCommand::Observe { .. })));
        assert!(matches!(commands_rx.try_recv(), Ok(WorkerCommand::Unobserve { .. })));
    }
}
