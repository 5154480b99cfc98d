//! The library's high-level API: running work while leading.

use core::time::Duration;
use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use tenure::{Elector, Error, Lead, Loss, View};
use tenure_test_support::with_timeout;
use tokio::sync::oneshot;
use tokio_stream::StreamExt;

async fn connect_two_electors(name: &str) -> (Elector, Elector) {
    let url = format!("mem://{name}");
    (Elector::connect(&url).await.unwrap(), Elector::connect(&url).await.unwrap())
}

/// Counts how often it is dropped.
struct DropCounter(Arc<AtomicU32>);

impl Drop for DropCounter {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

#[tokio::test]
async fn run_returns_value_and_releases_leadership() {
    let (one, two) = connect_two_electors("value").await;
    let run = one.election("e").candidate("one").run(|lead| async move {
        lead.check()?;
        Ok::<_, Error>(lead.token())
    });
    let first = with_timeout(run).await.unwrap();
    let mut next = two.campaign("e", "two").start().unwrap();
    assert!(
        with_timeout(next.elected()).await.token() > first,
        "SAFETY VIOLATION: the token did not rise"
    );
}

trait Elected {
    fn token(self) -> tenure::Token;
}

impl Elected for Result<tenure::Leadership, Error> {
    fn token(self) -> tenure::Token {
        self.unwrap().lead().token()
    }
}

#[tokio::test]
async fn work_error_ends_the_campaign() {
    let (one, two) = connect_two_electors("error").await;
    let failed = one.campaign("e", "one").run(|_| async { Err::<(), _>(Error::Closed) });
    assert!(matches!(with_timeout(failed).await, Err(Error::Closed)));
    let mut next = two.campaign("e", "two").start().unwrap();
    with_timeout(next.elected()).await.unwrap().resign();
}

#[tokio::test]
async fn invalid_name_is_rejected_immediately() {
    let (one, _) = connect_two_electors("names").await;
    let work = |_: Lead| async { Ok::<_, Error>(()) };
    let refused = with_timeout(one.election("no spaces").candidate("one").run(work)).await;
    assert!(matches!(refused, Err(Error::Name(_))), "{refused:?}");
    let refused = one.election("").leader().await;
    assert!(matches!(refused, Err(Error::Name(_))), "{refused:?}");
}

/// The run can be spawned. Aborting it drops the work before another candidate can lead.
#[tokio::test]
async fn dropping_run_releases_leadership() {
    let (one, two) = connect_two_electors("dropped").await;
    let dropped = Arc::new(AtomicU32::new(0));
    let (notify, lead_rx) = tokio::sync::mpsc::unbounded_channel::<Lead>();
    let mut lead_rx = lead_rx;
    let run = tokio::spawn({
        let dropped = Arc::clone(&dropped);
        one.campaign("e", "one").run(move |lead| {
            let notify = notify.clone();
            let work = DropCounter(Arc::clone(&dropped));
            async move {
                notify.send(lead).unwrap();
                std::future::pending::<()>().await;
                drop(work);
                Ok::<_, Error>(())
            }
        })
    });
    let lead = with_timeout(lead_rx.recv()).await.unwrap();
    assert!(lead.check().is_ok());
    let mut next = two.campaign("e", "two").start().unwrap();
    run.abort();
    with_timeout(next.elected()).await.unwrap().resign();
    assert_eq!(dropped.load(Ordering::SeqCst), 1);
    assert_eq!(lead.check().unwrap_err().loss, Loss::Resigned);
}

/// Regression: a process that exited right after dropping a run could be gone before the store got
/// the release, so its lease had to expire.
#[tokio::test]
async fn run_until_returns_after_store_confirms_release() {
    let (one, two) = connect_two_electors("stopped").await;
    let (stop, shutdown) = oneshot::channel();
    let mut stop = Some(stop);
    let run = one.campaign("e", "one").run_until(shutdown, |_| {
        stop.take().unwrap().send(()).unwrap();
        std::future::pending::<Result<(), Error>>()
    });
    assert_eq!(with_timeout(run).await.unwrap(), None);
    assert_eq!(with_timeout(two.election("e").leader()).await.unwrap().view, View::Vacant);
    let never_leads = two
        .campaign("e", "two")
        .run_until(async {}, |_| std::future::pending::<Result<(), Error>>());
    assert_eq!(with_timeout(never_leads).await.unwrap(), None);
}

#[tokio::test]
async fn work_gets_grace_period_on_shutdown() {
    let (one, _) = connect_two_electors("grace").await;
    let (stop, shutdown) = oneshot::channel::<()>();
    let (notify, notified) = oneshot::channel::<()>();
    let shutdown = async {
        shutdown.await.unwrap();
        notify.send(()).unwrap();
    };
    let mut channels = Some((stop, notified));
    let candidate = one.campaign("e", "one").grace(Duration::from_secs(20));
    let run = candidate.run_until(shutdown, |lead| {
        let (stop, notified) = channels.take().unwrap();
        async move {
            stop.send(()).unwrap();
            notified.await.unwrap();
            Ok::<_, Error>(lead.check()?)
        }
    });
    assert!(with_timeout(run).await.unwrap().is_some());
}

/// A handle outlives the tenure, and its check must fail once another candidate may lead.
#[tokio::test]
async fn lead_check_fails_immediately_after_release() {
    let (one, _) = connect_two_electors("handle").await;
    for use_transfer in [false, true] {
        let mut campaign = one.campaign("e", "one").start().unwrap();
        let leadership = with_timeout(campaign.elected()).await.unwrap();
        let lead = leadership.lead();
        let waiter = tokio::spawn({
            let lead = lead.clone();
            async move { lead.lost().await }
        });
        tokio::task::yield_now().await;
        if use_transfer {
            leadership.transfer(tenure::CandidateId::new("nobody").unwrap());
        } else {
            leadership.resign();
        }
        assert_eq!(lead.check().unwrap_err().loss, Loss::Resigned);
        assert_eq!(with_timeout(waiter).await.unwrap().loss, Loss::Resigned);
        campaign.withdraw(Duration::from_secs(5)).await;
    }
}

/// Regression: a withdrawal during a handover was lost, and ran into its timeout.
#[tokio::test]
async fn withdraw_right_after_transfer_completes() {
    let dir = tempfile::tempdir().unwrap();
    for url in [String::from("mem://leaves"), format!("file://{}", dir.path().display())] {
        let elector = Elector::connect(&url).await.unwrap();
        let mut campaign = elector.campaign("e", "one").start().unwrap();
        let leadership = with_timeout(campaign.elected()).await.unwrap();
        leadership.transfer(tenure::CandidateId::new("nobody").unwrap());
        with_timeout(campaign.withdraw(Duration::from_secs(3600))).await;
    }
}

#[tokio::test]
async fn protected_work_is_dropped_when_leadership_ends() {
    let (one, _) = connect_two_electors("protected").await;
    let mut campaign = one.campaign("e", "one").start().unwrap();
    let leadership = with_timeout(campaign.elected()).await.unwrap();
    assert_eq!(leadership.protect(async { 7 }).await.unwrap(), 7);
    let lead = leadership.lead();
    let dropped = Arc::new(AtomicU32::new(0));
    let work = DropCounter(Arc::clone(&dropped));
    let (started, on_started) = oneshot::channel();
    let protected = tokio::spawn(async move {
        let work = async move {
            started.send(()).unwrap();
            std::future::pending::<()>().await;
            drop(work);
        };
        lead.protect(work).await
    });
    with_timeout(on_started).await.unwrap();
    one.close();
    let lost = with_timeout(protected).await.unwrap().unwrap_err();
    assert_eq!((lost.loss, lost.token), (Loss::Expired, leadership.token()));
    assert_eq!(dropped.load(Ordering::SeqCst), 1);
    // After the loss, protected work is not polled even once.
    let polled = leadership.protect(async { panic!("polled without a lease") }).await;
    assert!(polled.is_err());
}

#[tokio::test]
async fn observer_stream_yields_states_until_the_elector_is_closed() {
    let (one, two) = connect_two_electors("stream").await;
    let mut observations = two.election("e").observe().await.unwrap().into_stream();
    assert_eq!(with_timeout(observations.next()).await.unwrap().view, View::Vacant);
    let mut campaign = one.campaign("e", "one").start().unwrap();
    let leadership = with_timeout(campaign.elected()).await.unwrap();
    let seen = with_timeout(observations.next()).await.unwrap();
    assert_eq!(seen.view.leader().map(|leader| leader.token), Some(leadership.token()));
    assert_eq!(one.election("e").leader().await.unwrap().view, seen.view);
    two.close();
    while with_timeout(observations.next()).await.is_some() {}
    assert_eq!(with_timeout(observations.next()).await, None);
}

#[test]
fn blocking_api_elects_and_observes() {
    use tenure::blocking::{Elector, lost_within};
    let one = Elector::connect("mem://threads").unwrap();
    let two = Elector::connect("mem://threads").unwrap();
    let mut observer = two.observe("e").unwrap();
    assert_eq!(observer.next().unwrap().view, View::Vacant);
    let mut calls = 0;
    let token = one.candidate("e", "one").value("here").run(|lead| {
        calls += 1;
        assert_eq!(lost_within(lead, Duration::from_millis(10)), None);
        // Check while leading: an observer gets only the latest state.
        let seen = observer.find(|observation| observation.view.leader().is_some()).unwrap().view;
        assert_eq!(seen.leader().map(|leader| leader.token), Some(lead.token()));
        let mut other = two.candidate("e", "two").start()?;
        assert!(other.elected_within(Duration::from_millis(20))?.is_none());
        other.withdraw(Duration::from_secs(5));
        Ok::<_, Error>(lead.check()?)
    });
    let token = token.unwrap();
    assert_eq!(calls, 1);
    let mut next = two.candidate("e", "two").start().unwrap();
    assert!(next.elected().unwrap().token() > token, "SAFETY VIOLATION: the token did not rise");
    assert!(matches!(two.candidate("e e", "two").start(), Err(Error::Name(_))));
}

#[tokio::test]
async fn renewal_latencies_are_reported_until_close() {
    let ttl = Duration::from_secs(6);
    let elector = Elector::builder().ttl(ttl).connect("mem://renewals").await.unwrap();
    let started = std::time::Instant::now();
    let mut renewals = elector.renewals();
    let mut campaign = elector.campaign("e", "one").start().unwrap();
    let leadership = with_timeout(campaign.elected()).await.unwrap();
    for _ in 0..2 {
        assert!(with_timeout(renewals.next()).await.unwrap() <= started.elapsed());
    }
    // The stream ends even though a handle still exists.
    elector.close();
    while with_timeout(renewals.next()).await.is_some() {}
    drop(leadership);
}
