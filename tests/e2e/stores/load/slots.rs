//! Jobs that start together at a distant server run or are refused. None leaves its slot in doubt,
//! and their records cost no leader its lease.

use std::{
    thread::{scope, sleep},
    time::Duration,
};

use tenure_test_support::wait_until;
use tenure_testkit::{proxy::Proxy, servers::Postgres};

use super::{Agent, Client, TTL, burst, leaders, stopped};
use crate::support::tenure;

/// In each direction.
const DELAY: Duration = Duration::from_millis(50);
const JOB: &str = "wait_ms=0&timeout_ms=30000&slot=today&run=true";

/// Regression: a claim waited behind the run records of all earlier jobs, until it timed out.
#[test]
fn burst_of_jobs_at_a_distant_server_leaves_no_slot_in_doubt() {
    let server = Postgres::start(&[]).unwrap();
    let proxy = Proxy::start(server.port()).unwrap();
    let agent = Agent::start(&proxy.url(&server.url(), server.port()));
    proxy.set_delay(DELAY);
    let jobs = burst(&agent.web, "tenant", 400, JOB);
    let results = Vec::from_iter(jobs.into_iter().map(Client::elected));
    assert!(results.iter().any(Result::is_ok));
    for refusal in results.into_iter().filter_map(Result::err) {
        assert_eq!(refusal["code"], "no_quorum", "{refusal}");
    }
}

/// Regression: the records went one at a time, and most of them timed out.
#[test]
fn burst_of_jobs_at_a_distant_server_loses_no_result() {
    let server = Postgres::start(&[]).unwrap();
    let proxy = Proxy::start(server.port()).unwrap();
    let agent = Agent::start(&proxy.url(&server.url(), server.port()));
    proxy.set_delay(DELAY);
    scope(|scope| {
        for job in burst(&agent.web, "tenant", 200, JOB) {
            scope.spawn(|| job.elected().unwrap().release_with("&result=ok"));
        }
    });
    wait_until("all results", || {
        tenure("jobs").url(&server.url()).run().out.matches("succeeded").count() == 200
    });
}

/// Records are pipelined, and a full server has no spare connection for the renewal behind them.
#[test]
fn results_that_meet_a_locked_table_on_a_full_server_stop_no_leader() {
    let server = Postgres::start(&["max_prepared_transactions=1"]).unwrap();
    server.sql("CREATE ROLE app LOGIN; GRANT CREATE ON SCHEMA public TO app").unwrap();
    let agent = Agent::start(&server.url().replace("postgres@", "app@"));
    let running = leaders(&agent.web, "web", 4);
    let jobs = burst(&agent.web, "tenant", 60, JOB).into_iter().map(|it| it.elected().unwrap());
    let jobs = Vec::from_iter(jobs);
    server.sql("ALTER ROLE app CONNECTION LIMIT 0").unwrap();
    server.sql("BEGIN; LOCK tenure_lease_slots; PREPARE TRANSACTION 'lock'").unwrap();
    scope(|scope| {
        for job in &jobs {
            scope.spawn(|| job.release_with("&result=ok"));
        }
    });
    sleep(TTL * 2);
    assert_eq!(stopped(&running), [0; 0]);
}
