//! Load scenarios: many candidates, or many elections.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use tenure::{Elector, Lead, Token};
use tokio::task::JoinSet;

use super::{
    StoreConfig,
    electors::{campaign, connect_elector, wait_until_elected},
};
use crate::{TEST_TIMEOUT, assert_safe};

/// Number of sessions opened concurrently. All candidates contend at once, but a server on two
/// cores is slow to accept them.
const CONNECT_BATCH: usize = 20;
/// Number of tenures to observe.
const TENURES: usize = 20;
/// Number of elections held by one session.
const ELECTIONS: usize = 1000;

#[derive(Debug, Default)]
struct TenureHistory {
    latest: Mutex<Option<Lead>>,
    tokens: Mutex<Vec<Token>>,
}

impl TenureHistory {
    /// Records a new tenure. Skips one that expired before its task ran, since its order is
    /// unknown.
    fn record(&self, lead: Lead) {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let Ok(token) = lead.check() else { return };
        let previous = latest.replace(lead);
        assert_safe!(previous.is_none_or(|lead| lead.check().is_err()), "two leaders at once");
        assert_safe!(self.tokens().last() < Some(&token), "token {token} did not rise");
        self.tokens().push(token);
    }

    fn tokens(&self) -> std::sync::MutexGuard<'_, Vec<Token>> {
        self.tokens.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Many candidates, each with its own session, contend for one election, and each leader resigns
/// quickly. Only one leads at a time, and tokens increase.
///
/// # Panics
/// When the check fails.
pub async fn many_candidates_lead_one_at_a_time(store: &StoreConfig, candidates: usize) {
    let mut electors: Vec<Elector> = Vec::new();
    while electors.len() < candidates {
        let mut connect_tasks = JoinSet::new();
        for _ in 0..CONNECT_BATCH.min(candidates - electors.len()) {
            let store = store.clone();
            connect_tasks.spawn(async move { connect_elector(&store).await });
        }
        electors.append(&mut connect_tasks.join_all().await);
    }
    let history = Arc::new(TenureHistory::default());
    let mut candidate_tasks = JoinSet::new();
    for (index, elector) in electors.iter().enumerate() {
        let elector = elector.clone();
        let history = Arc::clone(&history);
        let store = store.clone();
        candidate_tasks.spawn(async move {
            let mut campaign = campaign(&elector, "crowd", &format!("c{index}"));
            let leadership = campaign.elected().await.unwrap_or_else(|error| panic!("{error}"));
            history.record(leadership.lead());
            tokio::time::sleep(store.ttl / 64).await;
            leadership.resign();
        });
    }
    let started = Instant::now();
    while history.tokens().len() < TENURES {
        if started.elapsed() > TEST_TIMEOUT * 4 {
            let view = electors[0].election("crowd").leader().await;
            let waiting = candidate_tasks.len();
            panic!(
                "only the tokens {:?}; {waiting} candidates wait, and see {view:?}",
                history.tokens()
            );
        }
        tokio::select! {
            Some(result) = candidate_tasks.join_next() => {
                if let Err(error) = result {
                    std::panic::resume_unwind(error.into_panic());
                }
            }
            () = tokio::time::sleep(Duration::from_millis(20)) => {}
        }
    }
    while let Some(result) = candidate_tasks.try_join_next() {
        result.expect("a candidate");
    }
    candidate_tasks.shutdown().await;
    electors.iter().for_each(Elector::close);
}

/// A thousand elections on one session are granted and held for several lease periods.
///
/// # Panics
/// When the check fails.
pub async fn a_thousand_elections_on_one_session(store: &StoreConfig) {
    let elector = connect_elector(store).await;
    let mut campaigns: Vec<_> = (0..ELECTIONS)
        .map(|index| campaign(&elector, &format!("thousand/{index}"), "one"))
        .collect();
    let mut leaderships = Vec::new();
    for campaign in &mut campaigns {
        leaderships.push(wait_until_elected(campaign).await);
    }
    let started = Instant::now();
    while started.elapsed() < store.ttl * 3 {
        for leadership in &leaderships {
            assert!(leadership.check().is_ok(), "{:?}", leadership.check());
        }
        tokio::time::sleep(store.ttl / 8).await;
    }
    // After releasing all of them at once, another candidate can win immediately.
    leaderships.clear();
    let mut next = campaign(&connect_elector(store).await, "thousand/999", "two");
    assert!(wait_until_elected(&mut next).await.check().is_ok());
}
