//! The claim of a slot is left in doubt if it times out, so it does not queue behind records.

use std::{sync::Arc, time::Duration};

use tenure_core::{
    Value,
    backend::{ConnectMode, RecordKind, Slot},
};
use tenure_testkit::{
    TEST_TIMEOUT,
    proxy::Proxy,
    servers::{PgBouncer, Postgres},
};

use crate::{connect_options, first_request};

const RECORDS: usize = 400;

/// Regression: in a burst of jobs, a claim waited for the records of all earlier ones.
#[tokio::test]
async fn claim_overtakes_queued_records() {
    let server = Postgres::start(&[]).unwrap();
    let pooler = PgBouncer::start(&server, &["pool_mode = transaction"]).unwrap();
    for (election, url, port, is_shared) in [
        ("agent", server.url(), server.port(), true),
        ("agent-behind-pooler", pooler.url(), pooler.port(), true),
        ("library", server.url(), server.port(), false),
    ] {
        let proxy = Proxy::start(port).unwrap();
        let connect = connect_options(&proxy.url(&url, port), 1, TEST_TIMEOUT, TEST_TIMEOUT);
        let mode = if is_shared { ConnectMode::Shared } else { ConnectMode::Normal };
        let backend = tenure_postgres::connect(&connect, mode).await.unwrap();
        let request = first_request(&connect, election);
        let state = backend.acquire(request.clone()).await.unwrap();
        let token = state.token_of(request.session).unwrap();
        proxy.set_delay(Duration::from_millis(10));
        let reads = Vec::from_iter((0..RECORDS).map(|_| {
            let (backend, election) = (Arc::clone(&backend), request.election.clone());
            tokio::spawn(async move { backend.read_record(RecordKind::Runs, election).await })
        }));
        // This runtime has one thread, so the reads have queued up by the end of the sleep.
        tokio::time::sleep(Duration::from_millis(1)).await;
        let name = Value::new("today").unwrap();
        backend.take(Slot { election: request.election, name, token }).await.unwrap();
        let finished = reads.iter().filter(|read| read.is_finished()).count();
        assert!(finished < RECORDS / 4, "{election}: the claim waited for {finished} records");
        reads.iter().for_each(tokio::task::JoinHandle::abort);
    }
}
