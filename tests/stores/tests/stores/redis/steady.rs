//! The steady-state cost of a thousand elections.

use std::time::{Duration, Instant};

use tenure::Elector;
use tenure_testkit::{TEST_TIMEOUT, servers::Redis};

use super::IN_MEMORY;

const ELECTIONS: usize = 1000;
const TTL: Duration = Duration::from_secs(4);

fn info_counter(redis: &Redis, key: &str) -> u64 {
    let info = redis.cli(&["INFO", "all"]).expect("an answer");
    let line = info.lines().find_map(|line| line.strip_prefix(key));
    let line = line.unwrap_or_else(|| panic!("no {key} in INFO"));
    let number = line.chars().take_while(char::is_ascii_digit).collect::<String>();
    number.parse().expect("a number")
}

/// Renewing all elections takes a handful of commands, not one per election.
#[tokio::test]
async fn a_thousand_elections_are_renewed_together() {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = Redis::start(dir.path(), &IN_MEMORY).expect("Redis");
    let elector = Elector::builder().ttl(TTL).connect(&redis.url_for(TTL)).await.expect("Redis");
    let mut campaigns = Vec::new();
    for index in 0..ELECTIONS {
        let election = format!("steady/{index:04}");
        campaigns.push(elector.campaign(&election, "one").start().expect("a campaign"));
    }
    let mut held = Vec::new();
    for campaign in &mut campaigns {
        let elected = tokio::time::timeout(TEST_TIMEOUT, campaign.elected()).await;
        held.push(elected.expect("in time").expect("a grant"));
    }
    let calls = || info_counter(&redis, "cmdstat_evalsha:calls=");
    // Let the requests from the grant phase drain. Each candidate was a standby during the grace
    // period, and those entries are removed one at a time.
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        let calls_before = calls();
        tokio::time::sleep(TTL).await;
        if calls() - calls_before <= 30 || Instant::now() > deadline {
            break;
        }
    }
    let started = Instant::now();
    let calls_before = calls();
    let bytes = info_counter(&redis, "total_net_input_bytes:");
    tokio::time::sleep(TTL * 3).await;
    let calls = calls() - calls_before;
    let bytes = info_counter(&redis, "total_net_input_bytes:") - bytes;
    let renewals = started.elapsed().as_secs_f64() / (TTL / 4).as_secs_f64();
    for leadership in &held {
        assert!(leadership.check().is_ok(), "{:?}", leadership.check());
    }
    eprintln!(
        "{ELECTIONS} elections, ttl {TTL:?}, a renewal every {:?}: {:.1} script calls and {:.0} \
         bytes for each renewal, {:.1} bytes for each election; {:.1} script calls a second",
        TTL / 4,
        calls as f64 / renewals,
        bytes as f64 / renewals,
        bytes as f64 / renewals / ELECTIONS as f64,
        calls as f64 / started.elapsed().as_secs_f64(),
    );
    assert!(calls as f64 <= renewals * 6.0, "{calls} script calls in {renewals:.1} renewals");
}
