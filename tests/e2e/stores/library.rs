//! The library's `Election::pause`, `resume` and `history`, on the stores that have them.

use std::{future::pending, time::Duration};

use tenure::{Elector, EndReason, Error};
use tenure_test_support::with_timeout;
use tenure_testkit::servers::{Postgres, Redis};
use tokio::{sync::mpsc::unbounded_channel, time::timeout};

async fn check(url: &str) {
    let elector = Elector::builder().wait_for_store(true).connect(url).await.unwrap();
    let election = elector.election("relay");
    let (tokens_tx, mut tokens) = unbounded_channel();
    let spawn = |id: &str| {
        let tokens_tx = tokens_tx.clone();
        let task = election.candidate(id).spawn(move |lead| {
            tokens_tx.send(lead.token()).unwrap();
            pending::<Result<(), Error>>()
        });
        task.unwrap()
    };
    let first = spawn("a");
    let token = with_timeout(tokens.recv()).await.unwrap();
    election.pause().await.unwrap();
    first.stop().await;
    let second = spawn("b");
    assert!(timeout(Duration::from_secs(2), tokens.recv()).await.is_err(), "it is paused");
    election.resume().await.unwrap();
    with_timeout(tokens.recv()).await.unwrap();
    let history = election.history().await.unwrap();
    let tenures = history.iter().map(|past| (past.candidate.as_str(), past.token, past.reason));
    assert!(tenures.eq([("a", token, EndReason::Resigned)]), "{history:?}");
    second.stop().await;

    // A stall is one failure, and its leader has not vanished too.
    let hung = election.candidate("c").stall_after(Duration::from_secs(1)).spawn(move |lead| {
        tokens_tx.send(lead.token()).unwrap();
        pending::<Result<(), Error>>()
    });
    let stalled = with_timeout(tokens.recv()).await.unwrap();
    with_timeout(tokens.recv()).await.unwrap();
    let history = election.history().await.unwrap();
    let past = history.iter().find(|past| past.token == stalled);
    assert_eq!(past.map(|past| past.reason), Some(EndReason::Resigned), "{history:?}");
    hung.unwrap().stop().await;
}

#[tokio::test]
async fn on_postgres() {
    let server = Postgres::start(&[]).unwrap();
    check(&server.url()).await;
}

#[tokio::test]
async fn on_redis() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &["save", ""]).unwrap();
    check(&server.url()).await;
}
