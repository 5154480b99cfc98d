//! Work that runs while it leads, as a service is started, killed and started again.

use core::{pin::pin, time::Duration};
use tenure::{Elector, Error, Lead, Refusal, Token};
use tenure_core::ledger::{Command, Outcome};
use tokio::sync::oneshot;

use super::{start, within};

async fn work(lead: Lead) -> Result<Token, Error> {
    Ok(lead.check()?)
}

/// Regression: a restarted service failed, since its id was taken until its former lease was over.
#[tokio::test]
async fn a_service_that_is_started_again_waits_for_its_former_lease() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start(1, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let candidate = async |ttl| {
        let elector = within(Elector::builder().ttl(ttl).connect(&url)).await.unwrap();
        elector.campaign("demo", "worker-7")
    };
    let mut former = candidate(Duration::from_secs(10)).await.start().unwrap();
    let leadership = within(former.elected()).await.unwrap();

    // Whoever has the id after two leases is another process.
    let twin = candidate(Duration::from_millis(500)).await.run(work);
    let refused = within(twin).await;
    let is_taken = matches!(refused, Err(Error::Refused(Refusal::DuplicateCandidate { .. })));
    assert!(is_taken, "{refused:?}");

    let mut again = pin!(candidate(Duration::from_secs(10)).await.run(work));
    let waits = tokio::time::timeout(Duration::from_millis(100), &mut again).await;
    assert!(waits.is_err(), "{waits:?}");
    let token = leadership.token();
    leadership.resign();
    assert!(within(again).await.unwrap() > token, "SAFETY VIOLATION: the token did not rise");
}

/// Regression: `stop` was not heard while the work had time to hand over, and work that waited to
/// be told of it was dropped.
#[tokio::test]
async fn work_that_is_to_hand_over_still_hears_that_it_is_to_stop() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start(1, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let elector = async || within(Elector::connect(&url)).await.unwrap();
    let (one, two) = (elector().await, elector().await);
    let (stop, told) = oneshot::channel::<()>();
    let (tell, heard) = oneshot::channel::<()>();
    let told = async {
        told.await.unwrap();
        tell.send(()).unwrap();
    };
    let mut ends = Some((stop, heard));
    let candidate = one.campaign("demo", "one").grace(Duration::from_secs(3600));
    let run = candidate.run_until(told, |lead| {
        let ((stop, heard), two) = (ends.take().unwrap(), two.clone());
        async move {
            let _waits = two.campaign("demo", "two").start()?;
            let election = lead.election().clone();
            let ask = Command::Reserve { election, to: None, if_token: None };
            let client = two.client().unwrap();
            // Refused until the other one waits.
            while !matches!(client.command(ask.clone()).await?, Outcome::Asked { .. }) {}
            lead.handover_asked().await;
            // Whoever runs the work sees that, too.
            tokio::task::yield_now().await;
            stop.send(()).unwrap();
            heard.await.unwrap();
            Ok::<_, Error>(())
        }
    });
    assert_eq!(within(run).await.unwrap(), Some(()));
}
