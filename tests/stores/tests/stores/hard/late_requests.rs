//! An agent's clients contend one after the other under one session. The request of a client that has
//! left may still arrive, and must not change the lease or the standby entry of the next client.

use std::{sync::Arc, time::Duration};

use tenure_core::{
    CandidateId, Value,
    backend::{
        AcquireRequest, Announcement,
        AnnouncementKind::{Standby, Withdrawal},
        Backend, ConnectMode, ElectionState,
    },
};

use super::{TTL, postgres, redis};
use crate::{connect_options, first_request};

/// Outlasts any stall of the test's machine.
const LIFETIME: Duration = Duration::from_secs(600);

fn request(url: &str, election: &str, (id, value): (&str, &str)) -> AcquireRequest {
    let (candidate, value) = (CandidateId::new(id).unwrap(), Value::new(value).unwrap());
    let request = first_request(&connect_options(url, 1, TTL, TTL), election);
    AcquireRequest { candidate, value, ..request }
}

/// A new Redis elects nobody until its grace period has ended.
async fn acquire(backend: &dyn Backend, request: &AcquireRequest) -> ElectionState {
    loop {
        match backend.acquire(request.clone()).await {
            Ok(state) if state.holder.is_some() => return state,
            _ => tokio::time::sleep(TTL / 20).await,
        }
    }
}

/// Regression: the leader got the id and the address of the client that had left.
async fn check_lease(url: &str, backend: &dyn Backend) {
    let leader = ("second", "http://second");
    for (election, late, is_own) in [
        ("other-id", ("first", "http://second"), false),
        ("prefix-of-id", ("sec", "http://second"), false),
        ("suffix-of-id", ("cond", "http://second"), false),
        ("other-value", ("second", "http://first"), false),
        ("repetition", leader, true),
    ] {
        let granted = acquire(backend, &request(url, election, leader)).await;
        tokio::time::sleep(TTL / 4).await;
        let response = acquire(backend, &request(url, election, late)).await;
        assert_eq!(response.holder, granted.holder, "{election}");
        let is_extended = response.again > Some(TTL * 3 / 4 + Duration::from_millis(10));
        assert_eq!(is_extended, is_own, "{election}: {response:?}");
    }
}

/// Regression: the late announcement replaced the next client's, and the late withdrawal removed it.
async fn check_standbys(url: &str, backend: &dyn Backend) {
    let controls = backend.controls().unwrap();
    for (id, kind, expected) in [
        ("second", Standby(LIFETIME), &["second"][..]),
        ("first", Withdrawal, &["second"]),
        ("first", Standby(LIFETIME), &["first", "second"]),
        ("second", Standby(LIFETIME), &["first", "second"]),
        ("second", Withdrawal, &["first"]),
    ] {
        let request = request(url, "waited", (id, ""));
        let elections = vec![request.election.clone()];
        controls.announce(Announcement { request, kind }).await.unwrap();
        let marks = controls.marks(elections).await.unwrap().remove(0);
        let mut listed = Vec::from_iter(marks.standbys().map(|(id, _)| id.as_str()));
        listed.sort_unstable();
        assert_eq!(listed, expected, "after {id} for {kind:?}");
    }
}

async fn check(url: &str, backend: Arc<dyn Backend>) {
    check_lease(url, &*backend).await;
    check_standbys(url, &*backend).await;
}

#[tokio::test]
async fn late_request_changes_no_other_candidate_on_postgres() {
    let server = postgres();
    let connect = connect_options(&server.url(), 1, TTL, TTL);
    check(&server.url(), tenure_postgres::connect(&connect, ConnectMode::Normal).await.unwrap())
        .await;
}

#[tokio::test]
async fn late_request_changes_no_other_candidate_on_redis() {
    let dir = tempfile::tempdir().unwrap();
    let server = redis(dir.path());
    let url = server.url_for(TTL);
    let connect = connect_options(&url, 1, TTL, TTL);
    check(&url, tenure_redis::connect(&connect).await.unwrap()).await;
}
