//! An operator's commands on an `Election`.

use tenure::{Elector, Error, Refusal};

use super::{elector, with_timeout};

#[tokio::test]
async fn pause_and_history_work_in_memory() {
    let elector = elector("operate").await;
    let election = elector.election("e");
    assert!(matches!(election.pause().await, Err(Error::Refused(Refusal::NoElection { .. }))));
    assert!(election.history().await.unwrap().is_empty());
    let first = election.candidate("a").run(|lead| async move { Ok::<_, Error>(lead.token()) });
    let first = with_timeout(first).await.unwrap();

    election.pause().await.unwrap();
    let mut campaign = election.candidate("b").start().unwrap();
    election.pause().await.unwrap();
    assert!(election.leader().await.unwrap().view.leader().is_none());
    election.resume().await.unwrap();
    let _leadership = with_timeout(campaign.elected()).await.unwrap();
    let history = election.history().await.unwrap();
    assert!(history.iter().map(|past| (past.candidate.as_str(), past.token)).eq([("a", first)]));
}

#[tokio::test]
async fn store_without_them_refuses() {
    let dir = tempfile::tempdir().unwrap();
    let elector = Elector::connect(&format!("file://{}", dir.path().display())).await.unwrap();
    let election = elector.election("e");
    for result in
        [election.pause().await, election.resume().await, election.history().await.map(drop)]
    {
        assert!(matches!(result, Err(Error::Refused(Refusal::Unsupported { .. }))), "{result:?}");
    }
}
