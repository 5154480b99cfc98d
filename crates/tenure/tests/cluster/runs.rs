//! `run` and `run_until` at a quorum, with a service that is killed and restarted.

use core::{pin::pin, time::Duration};

use tenure::{Elector, Error, Lead, Refusal, Token};
use tenure_core::ledger::{Command, Outcome};
use tenure_test_support::assert_safe;
use tokio::sync::oneshot;

use super::{start_nodes, with_timeout};

async fn work(lead: Lead) -> Result<Token, Error> {
    Ok(lead.check()?)
}

/// Regression: a restarted service failed, because its id was in use until its previous lease
/// expired.
#[tokio::test]
async fn restarted_service_waits_for_its_previous_lease() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_nodes(1, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let candidate = async |ttl| {
        let elector = with_timeout(Elector::builder().ttl(ttl).connect(&url)).await.unwrap();
        elector.campaign("demo", "worker-7")
    };
    let mut previous_campaign = candidate(Duration::from_secs(10)).await.start().unwrap();
    let leadership = with_timeout(previous_campaign.elected()).await.unwrap();

    // An id that is still in use after two TTLs belongs to another process.
    let duplicate = candidate(Duration::from_millis(500)).await.run(work);
    let refused = with_timeout(duplicate).await;
    assert_safe!(refused.is_err() || leadership.check().is_err(), "two leaders");
    let is_taken = matches!(refused, Err(Error::Refused(Refusal::DuplicateCandidate { .. })));
    assert!(is_taken, "{refused:?}");

    let mut restarted = pin!(candidate(Duration::from_secs(10)).await.run(work));
    let waiting = tokio::time::timeout(Duration::from_millis(100), &mut restarted).await;
    assert_safe!(!matches!(waiting, Ok(Ok(_))) || leadership.check().is_err(), "two leaders");
    assert!(waiting.is_err(), "{waiting:?}");
    let token = leadership.token();
    leadership.resign();
    assert_safe!(with_timeout(restarted).await.unwrap() > token);
}

/// Regression: `stop` was not polled during a handover's grace period, so work that waited for it
/// was dropped.
#[tokio::test]
async fn stop_future_is_polled_during_handover_grace() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_nodes(1, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let elector = async || with_timeout(Elector::connect(&url)).await.unwrap();
    let one = elector().await;
    let two = elector().await;
    let (stop, shutdown) = oneshot::channel::<()>();
    let (notify, notified) = oneshot::channel::<()>();
    let shutdown = async {
        shutdown.await.unwrap();
        notify.send(()).unwrap();
    };
    let mut channels = Some((stop, notified));
    let candidate = one.campaign("demo", "one").grace(Duration::from_secs(3600));
    let run = candidate.run_until(shutdown, |lead| {
        let (stop, notified) = channels.take().unwrap();
        let two = two.clone();
        async move {
            let _waiting = two.campaign("demo", "two").start()?;
            let election = lead.election().clone();
            let handover = Command::Reserve { election, to: None, if_token: None };
            let client = two.client().unwrap();
            // Refused until the other candidate has joined the queue.
            while !matches!(client.command(handover.clone()).await?, Outcome::Asked { .. }) {}
            lead.handover_asked().await;
            // Let the runner see the handover request too.
            tokio::task::yield_now().await;
            stop.send(()).unwrap();
            notified.await.unwrap();
            Ok::<_, Error>(())
        }
    });
    assert_eq!(with_timeout(run).await.unwrap(), Some(()));
}
