//! Tests of the verdicts on single elections, and on services with partitions.

use tenure_core::{
    CandidateId, Leader, Token,
    timing::Ttl,
    work::{RunResult, ServiceStatus, WorkReport},
};

use super::*;
use crate::work::tests::{NOW, add_run};

/// `state` has words for the leader's value (`=4`), the record, `paused` and `awaited`.
fn election(name: &str, state: &str) -> Assessment {
    let mut summary =
        ElectionSummary { candidates: 0, ..Assessment::vacant(name.parse().unwrap()).summary };
    let token = Token::new(7);
    let service = |state, failures| {
        let status = ServiceStatus {
            token,
            sequence: 1,
            state,
            since: NOW,
            restarts: 0,
            failures,
            last_exit: None,
        };
        WorkReport::Service(status)
    };
    for word in state.split_whitespace() {
        let work = summary.work.get_or_insert_default();
        match word {
            "paused" => summary.paused = true,
            "awaited" => summary.candidates = 1,
            "successor" => {
                let View::Led(leader) = &mut summary.observation.view else { panic!("no leader") };
                leader.token = Token::new(8);
            }
            "unknown" => summary.observation.view = View::Unknown,
            "lock" => work.apply(WorkReport::Lock, 0),
            "service" => work.apply(service(ServiceState::Running, 0), 0),
            "restarted" => work.apply(service(ServiceState::Running, 1), 0),
            "crashing" => work.apply(service(ServiceState::Restarting, 2), 0),
            "succeeded" => add_run(work, 5, RunResult::Succeeded),
            "failed" => add_run(work, 5, RunResult::Failed(None)),
            led => {
                summary.observation.view = View::Led(Leader {
                    id: CandidateId::new("a").unwrap(),
                    value: led.strip_prefix('=').unwrap().parse().unwrap(),
                    token,
                    ttl: Ttl::DEFAULT,
                    since: NOW,
                });
            }
        }
    }
    Assessment::new(summary, None, NOW)
}

#[test]
fn condition_of_one_election() {
    for (state, expected) in [
        ("", Condition::Idle),
        ("awaited", Condition::Leaderless),
        ("=", Condition::Led),
        ("unknown failed", Condition::Unknown),
        ("lock", Condition::Free),
        ("lock awaited", Condition::Leaderless),
        ("service", Condition::Stopped),
        ("service =", Condition::Running),
        ("service = paused", Condition::NoFailover),
        ("service paused", Condition::Paused),
        ("service paused awaited", Condition::PausedWithoutLeader),
        ("restarted =", Condition::Restarted),
        ("crashing", Condition::Restarting),
        ("crashing = successor", Condition::Restarting),
        ("service = successor", Condition::Led),
        ("succeeded", Condition::Succeeded),
        ("succeeded paused awaited", Condition::Paused),
        ("lock = paused", Condition::Led),
        ("failed paused", Condition::Failed),
        ("failed service =", Condition::Failed),
        ("succeeded service", Condition::Stopped),
    ] {
        assert_eq!(election("e", state).condition, expected, "{state}");
    }
}

/// Groups `NAME: STATE` pairs, and describes the entries that tables show.
fn grouped(elections: &str, is_complete: bool) -> String {
    let pairs = elections.split(", ").map(|pair| pair.split_once(':').unwrap());
    let all = group(pairs.map(|(name, state)| election(name, state)), is_complete);
    let shown = all.iter().filter(|entry| entry.kind != Kind::Internal).map(|entry| {
        let coverage = entry.kind.coverage().map(|it| format!(" {}/{}", it.healthy, it.total));
        format!("{} {}{}", entry.name(), entry.condition.as_str(), coverage.unwrap_or_default())
    });
    shown.collect::<Vec<_>>().join(", ")
}

#[test]
fn service_has_the_condition_of_its_worst_partition() {
    for (elections, expected) in [
        (
            "o/count: =2, o/seat/0: =, o/0: service =, o/1: crashing, o-x: service",
            "o restarting 1/2, o-x stopped, o/0 running, o/1 restarting",
        ),
        ("o/count: =2, o/0: =", "o leaderless 1/2, o/0 led, o/1 leaderless"),
        ("o/count:, o/0: service, o/1: service", "o stopped 0/2, o/0 stopped, o/1 stopped"),
        ("o/count: =1, o/seat/3: =", "o leaderless 0/1, o/0 leaderless"),
        ("o/count:, o/0: crashing", "o stopped 0/1, o/0 restarting"),
        // The count has shrunk.
        ("o/count: =1, o/0: service =, o/1: service", "o running 1/1, o/0 running"),
        // It was forgotten, on a store that keeps the names.
        ("o/count:, o/0:", "o idle 0/1, o/0 idle"),
        // These belong to an application.
        ("o/count: =2, o/01: =, o/1: service", "o/01 led, o/1 stopped, o/count led"),
    ] {
        assert_eq!(grouped(elections, true), expected);
    }
    assert_eq!(grouped("o/count: =2, o/0: =", false), "o led 1/1, o/0 led");
}

#[test]
fn name_may_change_between_running_with_and_without_partitions() {
    for (elections, expected) in [
        ("o: service, o/count: =1, o/0: service =", "o running 1/1, o/0 running"),
        ("o: service =, o/count: =1, o/0: service =", "o runs_twice 1/1, o/0 running"),
        ("o: service =, o/count:, o/0: service", "o running"),
        ("o: service, o/count:, o/0:", "o stopped, o/0 idle"),
    ] {
        assert_eq!(grouped(elections, true), expected);
    }
}
