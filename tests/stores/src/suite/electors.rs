//! Several electors in one process.

use std::time::{Duration, Instant};

use tenure::{
    Campaign, CandidateId, Elector, Error, Leadership, Observer, Refusal, SlotOutcome, Token, View,
};

use super::StoreConfig;
use crate::{TEST_TIMEOUT, assert_safe, assert_safe_eq, safety::VIOLATION};

/// Connects an elector, retrying while the store is busy.
pub(super) async fn connect_elector(store: &StoreConfig) -> Elector {
    let started = Instant::now();
    loop {
        match Elector::builder().ttl(store.ttl).connect(&store.url).await {
            Ok(elector) => return elector,
            Err(error) if error.is_retryable() && started.elapsed() < TEST_TIMEOUT => {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            Err(error) => panic!("{}: {error}", store.url),
        }
    }
}

pub(super) fn campaign(elector: &Elector, election: &str, id: &str) -> Campaign {
    let campaign = elector.campaign(election, id).value(format!("value of {id}")).start();
    campaign.unwrap_or_else(|error| panic!("{election}: {error}"))
}

pub(super) async fn wait_until_elected(campaign: &mut Campaign) -> Leadership {
    let elected = tokio::time::timeout(TEST_TIMEOUT, campaign.elected()).await;
    let elected = elected.unwrap_or_else(|_| panic!("{} stays vacant", campaign.election()));
    elected.unwrap_or_else(|error| panic!("{}: {error}", campaign.election()))
}

/// Asserts that `standby` is not elected for `duration`.
async fn assert_waits(standby: &mut Campaign, leadership: &Leadership, duration: Duration) {
    if let Ok(outcome) = tokio::time::timeout(duration, standby.elected()).await {
        assert_safe!(outcome.is_err() || leadership.check().is_err(), "two leaders: {outcome:?}");
        panic!("the standby stopped waiting: {outcome:?}");
    }
}

/// Waits until the observer's view matches, and asserts that revisions never decrease.
pub(super) async fn wait_for_view(
    observer: &mut Observer,
    description: &str,
    predicate: impl Fn(&View) -> bool,
) -> View {
    let mut last = None;
    loop {
        let change = tokio::time::timeout(TEST_TIMEOUT, observer.changed()).await;
        let change =
            change.unwrap_or_else(|_| panic!("the observer never sees {description}: {last:?}"));
        let observation = change.unwrap_or_else(|| panic!("the observer has ended"));
        assert!(last.is_none_or(|last| last <= observation.revision), "the revision decreased");
        last = Some(observation.revision);
        if predicate(&observation.view) {
            return observation.view;
        }
    }
}

/// Exactly one of several candidates leads, and keeps leading for several lease periods.
///
/// # Panics
/// When the check fails.
pub async fn only_one_of_many_leads(store: &StoreConfig) {
    let mut electors = Vec::new();
    for _ in 0..4 {
        electors.push(connect_elector(store).await);
    }
    let campaigns = electors.iter().enumerate();
    let mut campaigns: Vec<_> = campaigns
        .map(|(index, elector)| campaign(elector, "one-of-many", &format!("c{index}")))
        .collect();
    let (first, rest) = campaigns.split_at_mut(1);
    let mut leaders = Vec::new();
    let started = Instant::now();
    while started.elapsed() < store.ttl * 4 {
        for campaign in first.iter_mut().chain(rest.iter_mut()) {
            if let Ok(elected) = tokio::time::timeout(store.ttl / 16, campaign.elected()).await {
                leaders.push(elected.unwrap_or_else(|error| panic!("{error}")));
                let valid = leaders.iter().rev().filter(|leader| leader.check().is_ok()).count();
                assert_safe!(valid <= 1, "two leaders: {leaders:?}");
            }
        }
    }
    assert_eq!(leaders.len(), 1, "leaders after four leases: {leaders:?}");
    assert!(leaders[0].check().is_ok(), "the lease was not renewed: {:?}", leaders[0].check());
}

/// Each tenure has a higher token than all earlier ones, whoever holds it.
///
/// # Panics
/// When the check fails.
pub async fn tokens_increase_across_tenures(store: &StoreConfig) {
    let mut last = Token::default();
    for round in 0..3 {
        let elector = connect_elector(store).await;
        for turn in 0..3 {
            let mut campaign = campaign(&elector, "rising", &format!("c{round}"));
            let leadership = wait_until_elected(&mut campaign).await;
            let token = leadership.token();
            assert_safe!(token > last, "token {token} after {last} in round {round}, turn {turn}");
            last = token;
            leadership.resign();
            campaign.withdraw(TEST_TIMEOUT).await;
        }
        elector.close();
    }
}

/// A leader that resigns is replaced long before its lease would expire.
///
/// # Panics
/// When the check fails.
pub async fn handover_by_resigning(store: &StoreConfig) {
    let first = connect_elector(store).await;
    let second = connect_elector(store).await;
    let mut fastest = Duration::MAX;
    for round in 0..3 {
        let election = format!("resigning-{round}");
        let mut one = campaign(&first, &election, "one");
        let leadership = wait_until_elected(&mut one).await;
        let mut two = campaign(&second, &election, "two");
        assert_waits(&mut two, &leadership, store.ttl / 2).await;
        let token = leadership.token();
        let started = Instant::now();
        leadership.resign();
        let next = wait_until_elected(&mut two).await;
        fastest = fastest.min(started.elapsed());
        assert_safe!(next.token() > token);
    }
    assert!(fastest < store.ttl / 4, "the fastest handover took {fastest:?} of {:?}", store.ttl);
}

/// Leadership passes to the named candidate if the store supports transfers, and to any candidate
/// otherwise. The former leader stays in the queue.
///
/// # Panics
/// When the check fails.
pub async fn handover_to_named_candidate(store: &StoreConfig) {
    let first = connect_elector(store).await;
    let second = connect_elector(store).await;
    let third = connect_elector(store).await;
    let mut one = campaign(&first, "named", "one");
    let leadership = wait_until_elected(&mut one).await;
    let mut others = [campaign(&second, "named", "two"), campaign(&third, "named", "three")];
    let [two, three] = &mut others;
    tokio::join!(
        assert_waits(two, &leadership, store.ttl / 4),
        assert_waits(three, &leadership, store.ttl / 4)
    );
    let token = leadership.token();
    let successor = CandidateId::new("three").unwrap_or_else(|error| panic!("{error}"));
    leadership.transfer(successor.clone());
    let outcome = async {
        loop {
            tokio::select! {
                next = two.elected() => return ("two", next),
                next = three.elected() => return ("three", next),
                // Without a queue, the former leader only backs off briefly. If the host stalled
                // for longer, it can win again before another candidate has tried.
                reelected = one.elected(), if !first.capabilities().transfer => match reelected {
                    Ok(reelected) => reelected.transfer(successor.clone()),
                    error => return ("one", error),
                },
            }
        }
    };
    let next = tokio::time::timeout(TEST_TIMEOUT, outcome).await;
    let (id, next) = next.unwrap_or_else(|_| panic!("no leader after the handover"));
    let next = next.unwrap_or_else(|error| panic!("{error}"));
    assert_safe!(next.token() > token, "{} after {token}", next.token());
    assert!(id == "three" || !first.capabilities().transfer, "{id} leads, three was named");
    // The former leader is still a candidate.
    next.resign();
    drop(others);
    assert!(wait_until_elected(&mut one).await.check().is_ok());
}

/// Two processes with the same candidate id stay distinct: the first leads, the second waits or is
/// rejected, and neither mistakes the other's tenure for its own.
///
/// # Panics
/// When the check fails.
pub async fn duplicates_never_lead_together(store: &StoreConfig) {
    let first = connect_elector(store).await;
    let second = connect_elector(store).await;
    let mut one = campaign(&first, "twins", "same");
    let leadership = wait_until_elected(&mut one).await;
    let mut two = campaign(&second, "twins", "same");
    match tokio::time::timeout(store.ttl, two.elected()).await {
        // The second candidate waits, like any other.
        Err(_) => {}
        Ok(Err(Error::Refused(Refusal::DuplicateCandidate { .. }))) => {
            two = campaign(&second, "twins", "other");
        }
        Ok(other) => {
            assert_safe!(other.is_err() || leadership.check().is_err(), "two leaders: {other:?}");
            panic!("the same id twice: {other:?}")
        }
    }
    assert!(leadership.check().is_ok(), "{:?}", leadership.check());
    let token = leadership.token();
    leadership.resign();
    assert_safe!(wait_until_elected(&mut two).await.token() > token);
}

/// A candidate that withdraws is not elected and does not block others.
///
/// # Panics
/// When the check fails.
pub async fn withdrawing_leaves_the_queue(store: &StoreConfig) {
    let first = connect_elector(store).await;
    let second = connect_elector(store).await;
    let third = connect_elector(store).await;
    let mut one = campaign(&first, "withdrawing", "one");
    let leadership = wait_until_elected(&mut one).await;
    let mut two = campaign(&second, "withdrawing", "two");
    assert_waits(&mut two, &leadership, store.ttl / 4).await;
    let mut three = campaign(&third, "withdrawing", "three");
    two.withdraw(TEST_TIMEOUT).await;
    leadership.resign();
    let next = wait_until_elected(&mut three).await;
    assert!(next.check().is_ok());
}

/// An observer sees the leader with its value and token, and sees vacancies.
///
/// # Panics
/// When the check fails.
pub async fn observers_follow(store: &StoreConfig) {
    let observer_elector = connect_elector(store).await;
    let candidate_elector = connect_elector(store).await;
    let mut observer =
        observer_elector.observe("observed").await.unwrap_or_else(|error| panic!("{error}"));
    wait_for_view(&mut observer, "a vacancy", |view| *view == View::Vacant).await;
    for _ in 0..2 {
        let mut campaign = campaign(&candidate_elector, "observed", "one");
        let leadership = wait_until_elected(&mut campaign).await;
        let token = leadership.token();
        let is_led = |view: &View| view.leader().is_some_and(|leader| leader.token == token);
        let view = wait_for_view(&mut observer, "the leader", is_led).await;
        let leader = view.leader().unwrap_or_else(|| panic!("led without a leader"));
        assert_eq!((leader.id.as_str(), leader.value.as_str()), ("one", "value of one"));
        leadership.resign();
        wait_for_view(&mut observer, "the vacancy", |view| *view == View::Vacant).await;
        campaign.withdraw(TEST_TIMEOUT).await;
    }
}

/// One session holds many elections, and keeps all of them.
///
/// # Panics
/// When the check fails.
pub async fn many_elections(store: &StoreConfig) {
    let elector = connect_elector(store).await;
    let mut held = Vec::new();
    for index in 0..50 {
        let mut campaign = campaign(&elector, &format!("many/{index}"), "one");
        let leadership = wait_until_elected(&mut campaign).await;
        held.push((campaign, leadership));
    }
    let listed = elector.elections("many/").await.unwrap_or_else(|error| panic!("{error}"));
    let is_led = |view: &View| view.leader().is_some_and(|leader| leader.id.as_str() == "one");
    assert!(listed.len() == 50 && listed.iter().all(|(_, seen)| is_led(&seen.view)), "{listed:?}");
    let listed = elector.elections("many/7").await.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(listed.len(), 1, "{listed:?}");
    let started = Instant::now();
    while started.elapsed() < store.ttl * 3 {
        for (_, leadership) in &held {
            assert!(leadership.check().is_ok(), "{:?}", leadership.check());
        }
        tokio::time::sleep(store.ttl / 8).await;
    }
}

/// Each slot (the period for which a job runs once) is acquired by only one tenure, and an earlier
/// slot cannot be acquired after a later one.
///
/// # Panics
/// When the check fails.
pub async fn slots_are_taken_once(store: &StoreConfig) {
    let take = async |leadership: &Leadership, slot: &str| {
        let taken = leadership.take(slot).await;
        taken.unwrap_or_else(|error| panic!("slot {slot}: {error}"))
    };
    let mut last: Option<(&str, Token)> = None;
    for (id, slots) in [("one", ["05", "05"]), ("two", ["06 x", "05"]), ("three", ["06", "10"])] {
        let elector = connect_elector(store).await;
        let mut campaign = campaign(&elector, "slots", id);
        let leadership = wait_until_elected(&mut campaign).await;
        if let Some((slot, token)) = last {
            let SlotOutcome::Before(previous) = take(&leadership, slot).await else {
                panic!("{VIOLATION}: {slot} was taken twice")
            };
            assert_safe_eq!((previous.name.as_str(), previous.token), (slot, token));
        }
        for slot in slots {
            let is_newest = last.as_ref().is_none_or(|(last, _)| slot > *last);
            let is_own_slot = last == Some((slot, leadership.token()));
            let taken = take(&leadership, slot).await;
            let is_ours = taken == SlotOutcome::Ours;
            assert_safe!(is_ours == (is_newest || is_own_slot), "{id} takes {slot} after {last:?}");
            if is_newest {
                last = Some((slot, leadership.token()));
            }
        }
        leadership.resign();
        campaign.withdraw(TEST_TIMEOUT).await;
        elector.close();
    }
    assert_eq!(last.map(|(slot, _)| slot), Some("10"));
}
