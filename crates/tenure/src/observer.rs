//! Following an election without contending.

use core::{
    fmt,
    pin::{Pin, pin},
    task::{Context, Poll, Waker, ready},
    time::Duration,
};
use std::sync::{Arc, Mutex, PoisonError};

use futures_core::Stream;
use tenure_core::{ElectionName, Revision, Sighting, View};
#[cfg(has = "client")]
use tenure_quorum::client::{Watch, Watched};
use tokio::{
    sync::{mpsc::UnboundedSender, oneshot, watch},
    task::coop::unconstrained,
};

use crate::{
    Error,
    keeper::{Destination, Order},
    shared::ElectorState,
    system::lock,
};

/// What is known about one election, as it changes. Its revision never goes back, and it is
/// never silent: while the store is not heard, the view is `Unknown`. A slow reader gets the latest
/// state, not every one in between.
///
/// One task waits for [`Observer::changed`], or many share an `Arc<Observer>` and ask
/// [`Observer::latest`].
#[derive(Debug)]
pub struct Observer {
    reader: Mutex<Reader>,
    /// The connection lasts for as long as anybody can order something.
    _orders: UnboundedSender<Order>,
}

#[derive(Debug)]
struct Reader {
    source: Source,
    latest: Option<Sighting>,
    /// `changed` has not given the latest one yet.
    is_news: bool,
}

#[derive(Debug)]
enum Source {
    #[cfg(has = "client")]
    Quorum(Watch),
    Store(Subscription),
}

/// An election that the keeper follows for as long as this exists.
#[derive(Debug)]
struct Subscription {
    election: ElectionName,
    sightings: Option<watch::Receiver<Option<Sighting>>>,
    shared: Arc<ElectorState>,
}

impl Source {
    /// None when the elector was closed. Cancel safe.
    async fn next(&mut self) -> Option<Sighting> {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(watch) => loop {
                match watch.next().await? {
                    Watched::Push(push) => return Some(push.sighting.clone()),
                    // The election was pushed as unknown just before.
                    Watched::Lost { .. } => {}
                }
            },
            Self::Store(followed) => loop {
                let sightings = followed.sightings.as_mut()?;
                sightings.changed().await.ok()?;
                if let Some(sighting) = sightings.borrow_and_update().clone() {
                    return Some(sighting);
                }
            },
        }
    }

    /// Like [`Self::next`], but without waiting, also for a task that has used up its turn.
    fn next_now(&mut self) -> Poll<Option<Sighting>> {
        pin!(unconstrained(self.next())).poll(&mut Context::from_waker(Waker::noop()))
    }
}

impl Reader {
    fn unknown(&self, why: &str) -> Sighting {
        let revision = self.latest.as_ref().map_or(Revision::default(), |seen| seen.revision);
        Sighting { view: View::Unknown, revision, age: Duration::ZERO, reason: Some(why.into()) }
    }
}

impl Observer {
    pub(crate) async fn start(
        reached: &Destination,
        shared: &Arc<ElectorState>,
        election: ElectionName,
    ) -> Result<Self, Error> {
        let orders = shared.sender().ok_or(Error::Closed)?;
        let source = match reached {
            #[cfg(has = "client")]
            Destination::Quorum(client) => {
                Source::Quorum(client.watch(vec![election], None).await?)
            }
            Destination::Store(..) => {
                let (reply, answer) = oneshot::channel();
                shared.order(Order::Observe { election: election.clone(), reply })?;
                // Before the answer: a caller that waits for it no more says that it has gone.
                let shared = Arc::clone(shared);
                let mut followed = Subscription { election, sightings: None, shared };
                let mut sightings = answer.await.map_err(|_| Error::Closed)?;
                // What is known already is the first change.
                sightings.mark_changed();
                followed.sightings = Some(sightings);
                Source::Store(followed)
            }
        };
        let reader = Mutex::new(Reader { source, latest: None, is_news: false });
        Ok(Self { reader, _orders: orders })
    }

    /// Waits for the next change; the first call gives how it stands now. None when the elector
    /// was closed.
    ///
    /// # Cancel safety
    /// Safe: a change that arrives meanwhile is given by the next call.
    pub async fn changed(&mut self) -> Option<Sighting> {
        let reader = self.reader.get_mut().unwrap_or_else(PoisonError::into_inner);
        if !core::mem::take(&mut reader.is_news) {
            reader.latest = Some(reader.source.next().await?);
        } else if let Poll::Ready(Some(later)) = reader.source.next_now() {
            reader.latest = Some(later);
        }
        reader.latest.clone()
    }

    /// How the election stands, by the store's last word. Asks nobody and waits for nothing, so a
    /// handler can call it for each request. The view is `Unknown` before the first word, while the
    /// store is not heard, and after the elector was closed.
    #[must_use]
    pub fn latest(&self) -> Sighting {
        let mut reader = lock(&self.reader);
        loop {
            match reader.source.next_now() {
                Poll::Ready(Some(seen)) => (reader.latest, reader.is_news) = (Some(seen), true),
                Poll::Ready(None) => return reader.unknown("the elector is closed"),
                Poll::Pending => break,
            }
        }
        reader.latest.clone().unwrap_or_else(|| reader.unknown("the store has not answered yet"))
    }

    /// The sightings of [`Observer::changed`] as a stream; it ends when the elector was closed.
    #[must_use]
    pub fn into_stream(self) -> Sightings {
        Sightings(Some(Box::pin(next(self))))
    }
}

type NextSighting = Pin<Box<dyn Future<Output = Option<(Sighting, Observer)>> + Send>>;

async fn next(mut observer: Observer) -> Option<(Sighting, Observer)> {
    let sighting = observer.changed().await?;
    Some((sighting, observer))
}

/// Every sighting of an [`Observer`], one after another.
pub struct Sightings(Option<NextSighting>);

impl fmt::Debug for Sightings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sightings").finish_non_exhaustive()
    }
}

impl Stream for Sightings {
    type Item = Sighting;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Sighting>> {
        let Some(waits) = &mut self.0 else { return Poll::Ready(None) };
        let seen = ready!(waits.as_mut().poll(context));
        let (sighting, observer) = seen.unzip();
        self.0 = observer.map(|observer| Box::pin(next(observer)) as NextSighting);
        Poll::Ready(sighting)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        // Gone before it is said, so that the keeper counts without it.
        self.sightings = None;
        let _ = self.shared.order(Order::Unobserve { election: self.election.clone() });
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::{Incarnation, backend::Connect, timing::Ttl};
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;
    use crate::shared::Validity;

    /// The election was followed for as long as the elector lived.
    #[tokio::test]
    async fn whoever_goes_before_the_answer_says_so() {
        let second = Duration::from_secs(1);
        let connect = Connect {
            url: "mem://goes".into(),
            process: Incarnation::from_random(1),
            ttl: Ttl::new(second).unwrap(),
            timeout: second,
            only_looks: false,
        };
        let opened = crate::stores::connect(&connect, None).await.unwrap();
        let reached = Destination::Store(opened.backend, None, watch::channel(None).1);
        let (orders, mut ordered) = unbounded_channel();
        let validity = Validity::new(connect.ttl, watch::channel(second).1);
        let shared = Arc::new(ElectorState::new(validity, orders.downgrade()));
        let observes = Observer::start(&reached, &shared, ElectionName::new("demo").unwrap());
        assert!(tokio::time::timeout(Duration::ZERO, observes).await.is_err());
        assert!(matches!(ordered.try_recv(), Ok(Order::Observe { .. })));
        assert!(matches!(ordered.try_recv(), Ok(Order::Unobserve { .. })));
    }
}
