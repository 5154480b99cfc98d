//! An operator's commands do the same on Tenure's nodes, PostgreSQL and Redis.

mod dashboard;
mod hooks;
mod pauses;

use std::{
    fs,
    io::{BufRead, BufReader},
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use serde_json::{Value, json};
use tenure::{Elector, Loss, blocking::wait, internal::ElectorExt};
use tenure_test_support::wait_until;
use tenure_testkit::{
    assert_safe,
    servers::{PgBouncer, Postgres, Redis},
};

use self::hooks::hooks_end_with_the_true_roles;
use self::pauses::{
    application_is_paused_by_prefix, overtaken_start_gives_up,
    partition_asks_its_ready_check_again_after_a_pause, partition_is_kept_stopped,
    resumed_job_has_time_for_its_next_run,
};
use super::services::{start_agent, stop, wait_for_verdict};
use crate::support::{
    browser::Browser,
    cluster::ClusterSpec,
    command::CliOutput,
    journal::Journal,
    process::{PidFd, Process, program},
    prometheus::poll_until,
    tenure,
    wrapper::{OverlapDetector, SLEEPER, Wrapper},
};

const TTL: Duration = Duration::from_secs(5);
const EXIT_NEGATIVE: i32 = 1;
const EXIT_CONFLICT: i32 = 4;
const EXIT_NOT_FOUND: i32 = 6;

struct Store<'a> {
    url: &'a str,
    dir: &'a Path,
    journal: Arc<Journal>,
}

impl<'a> Store<'a> {
    fn new(url: &'a str, dir: &'a Path) -> Self {
        Self { url, dir, journal: Arc::default() }
    }

    fn is_quorum(&self) -> bool {
        !self.url.starts_with("postgres") && !self.url.starts_with("redis")
    }

    fn run(&self, args: &str) -> CliOutput {
        tenure(args).url(self.url).run()
    }

    #[track_caller]
    fn json(&self, args: &str) -> Value {
        self.run(&format!("{args} --json")).expect(0).json()
    }

    fn status(&self, name: &str) -> Value {
        self.run(&format!("status {name} --json")).json()
    }

    fn start(&self, name: &str, id: &str, flags: &str, script: &str) -> Wrapper {
        let args = format!("--forever --ttl 5s --url {} {flags}", self.url);
        Wrapper::spawn(self.dir, &self.journal, id, name, &args, script)
    }

    #[track_caller]
    fn wait_for_standbys(&self, name: &str, expected: &[&str]) {
        wait_until(&format!("the standbys {expected:?}"), || {
            let waiting = self.status(name)["waiting"].as_array().cloned().unwrap_or_default();
            waiting.len() == expected.len()
                && expected.iter().all(|id| waiting.iter().any(|it| it["id"] == *id))
        });
    }

    /// Waits until this instance has reported that its command runs.
    #[track_caller]
    fn wait_for_work(&self, name: &str, id: &str) {
        wait_for_verdict(self.url, name, "OK", &format!("is led by {id}"));
        wait_until("a running service", || self.status(name)["work"]["state"] == "running");
    }

    /// Waits until the history has these leaders and reasons, oldest first.
    #[track_caller]
    fn wait_for_history(&self, name: &str, expected: &[(&str, &str)]) {
        wait_until(&format!("the history {expected:?}"), || {
            let history = self.run(&format!("history {name} --json")).json_lines();
            let ends = history.iter().map(|past| json!([past["id"], past["reason"]]));
            ends.eq(expected.iter().map(|end| json!(end)))
        });
    }
}

fn service_is_moved_and_paused(store: &Store<'_>) {
    let detector = OverlapDetector::new(store.dir);
    let start = |id| store.start("web", id, "", &detector.script(SLEEPER));
    let a = start("a");
    store.wait_for_work("web", "a");
    for command in ["resign no", "transfer no --to a", "evict no --yes", "pause no", "history no"] {
        store.run(command).expect(EXIT_NOT_FOUND);
    }
    wait_until("a typo to be noticed", || store.run("leader wbe").err.contains("no earlier one"));
    store.run("resign web").expect(EXIT_NEGATIVE).assert_error(&["no other eligible candidate"]);
    assert!(store.run("check web --standbys 1").expect(1).out.contains("no standby"));

    let b = start("b");
    store.wait_for_standbys("web", &["b"]);
    store.run("check web --standbys 1").expect(0);
    store.run("transfer web --to typo").expect(EXIT_NOT_FOUND);
    store.run("resign web --if-token 1").assert_rejected().expect(EXIT_CONFLICT);
    store.run("evict web --if-token 1 --yes").assert_rejected().expect(EXIT_CONFLICT);
    let moved = store.json("resign web");
    assert_eq!([&moved["before"]["id"], &moved["after"]["id"]], ["a", "b"]);
    store.wait_for_work("web", "b");

    let c = start("c");
    store.wait_for_standbys("web", &["a", "c"]);
    assert_eq!(store.json("transfer web --to c")["after"]["id"], "c");
    store.wait_for_work("web", "c");
    stop(b);
    store.wait_for_standbys("web", &["a"]);
    assert_eq!(store.json("evict web --yes")["after"]["id"], "a");
    assert_eq!(c.wait_for("lost").text("reason"), "evicted");
    store.wait_for_work("web", "a");

    assert_eq!(store.json("pause web")["was_paused"], false);
    assert_eq!(store.json("pause web")["was_paused"], true);
    store.run("resign web").expect(EXIT_CONFLICT).assert_error(&["is paused"]);
    stop(a);
    wait_for_verdict(store.url, "web", "", "is paused and has lost its leader");
    wait_until("the cause in the log", || c.process.stderr().contains("run tenure resume web"));
    // Longer than a standby takes to poll.
    std::thread::sleep(TTL * 3 / 4);
    assert_eq!(store.status("web")["view"], "vacant");
    assert_eq!(store.json("resume web")["was_paused"], true);
    store.wait_for_work("web", "c");

    let ends = [("a", "transferred"), ("b", "transferred"), ("c", "evicted"), ("a", "resigned")];
    store.wait_for_history("web", &ends);
    assert!(store.run("check web --changes 3").expect(1).out.contains("4 leader changes"));
    stop(c);
}

fn frozen_leader_is_evicted(store: &Store<'_>) {
    let detector = OverlapDetector::new(store.dir);
    let a = store.start("web", "a", "", &detector.script(SLEEPER));
    store.wait_for_work("web", "a");
    let _b = store.start("web", "b", "", &detector.script(SLEEPER));
    store.wait_for_standbys("web", &["b"]);
    PidFd::new(a.supervisor_pid()).signal(Signal::STOP);
    store.run("evict web --yes --timeout 30s").expect(0);
    // The frozen supervisor is replaced, and on a store without a queue that instance may win again.
    wait_until("the next command", || {
        store.journal.lines().iter().filter(|line| line.text("text") == "runs").count() == 2
    });
    // A quorum records the expiry of the session, if that comes first.
    if !store.is_quorum() {
        store.wait_for_history("web", &[("a", "evicted")]);
    }
    detector.assert_sequential(2);
}

fn job_is_paused_and_its_run_is_stopped(store: &Store<'_>) {
    let entry = "echo >>runs; if rm hang 2>/dev/null; then touch hung; sleep 600; fi";
    let crontab = format!("# tenure: poll --ttl 5s\n@every 2s {entry}\n");
    fs::write(store.dir.join("crontab"), crontab).unwrap();
    let _replicas = ["r1", "r2"].map(|name| {
        let mut command = program();
        command.args(["cron", "crontab", "--url", store.url]).current_dir(store.dir);
        command.env("XDG_STATE_HOME", store.dir);
        Process::start(name, command, &store.dir.join("cron.log"), &store.journal)
    });
    let runs = || fs::read(store.dir.join("runs")).unwrap_or_default().len();
    let log = || fs::read_to_string(store.dir.join("cron.log")).unwrap();
    fs::write(store.dir.join("hang"), "").unwrap();
    wait_until("a run that hangs", || store.dir.join("hung").exists());

    store.run("pause poll").expect(0);
    // Regression: the run in progress was a warning, like a service that cannot fail over.
    store.run("check poll").expect(0);
    assert_eq!(store.json("evict poll --yes --timeout 30s")["after"], Value::Null);
    let before = runs();
    wait_until("a tick that waits", || log().contains("run tenure resume poll"));
    assert_eq!(store.json("jobs poll")["paused"], true);
    store.run("forget poll --yes").expect(EXIT_CONFLICT);
    let (_agent, web) = start_agent(store.url, store.dir);
    let series = r#"tenure_election_paused{election="poll"} 1"#;
    wait_until(series, || web.get("/metrics").text.contains(series));
    assert_eq!(runs(), before);

    store.run("resume poll").expect(0);
    wait_until("the next run", || runs() > before);
}

/// The packages release, and then contend again on a new connection.
fn program_that_was_moved_lets_the_standby_go_first(store: &Store<'_>) {
    let (_agent, web) = start_agent(store.url, store.dir);
    web.wait_for_status("/readyz", 200);
    let path = "/v1/elections/api/candidates/a";
    let contend = || {
        let stream = web.send(&format!("PUT {path}?service=true&ttl_ms=5000"), "", "");
        let lines = BufReader::new(stream).lines().map(Result::unwrap);
        lines.filter_map(|line| serde_json::from_str::<Value>(&line).ok())
    };
    let mut a = contend();
    let token = a.find(|event| event["event"] == "elected").unwrap()["token"].take();
    let _b = store.start("api", "b", "", SLEEPER);
    store.wait_for_standbys("api", &["b"]);
    web.post("/v1/elections/api/transfer", "{}").ok();
    a.find(|event| event["event"] == "hand_over").unwrap();
    web.request(&format!("DELETE {path}?token={token}"), "", "").ok();
    let _again = contend();
    store.wait_for_work("api", "b");
}

/// The evicted leader never stops its work, and keeps its other election.
fn library_leader_is_evicted(store: &Store<'_>) {
    let [first, second] =
        [(); 2].map(|()| wait(Elector::builder().ttl(TTL).connect(store.url)).unwrap());
    let mut campaigns = ["api", "other"].map(|name| first.campaign(name, "a").start().unwrap());
    let [stuck, other] = campaigns.each_mut().map(|campaign| wait(campaign.elected()).unwrap());
    let mut standby = second.campaign("api", "b").start().unwrap();
    store.wait_for_standbys("api", &["b"]);

    assert_eq!(wait(second.election("api").ask_handover(Some("b"))).unwrap(), stuck.token());
    wait(stuck.handover_asked());
    assert_eq!(store.status("api")["handover"], json!({ "to": "b" }));
    // A leader that does not hear of the eviction works until then.
    let valid_until = Instant::now() + stuck.remaining().unwrap();
    assert_eq!(wait(second.election("api").evict()).unwrap(), stuck.token());
    let successor = wait(standby.elected()).unwrap();
    assert_safe!(successor.token() > stuck.token() && stuck.check().is_err(), "two leaders");
    assert_safe!(Instant::now() >= valid_until, "the eviction shortened the lease");
    assert_eq!(wait(stuck.lost()).loss, Loss::Evicted);
    other.check().unwrap();
}

fn program_is_operated_over_http(store: &Store<'_>) {
    let (_agent, web) = start_agent(store.url, store.dir);
    web.wait_for_status("/readyz", 200);
    let path = |id| format!("/v1/elections/api/candidates/{id}");
    let contend = |id| {
        let stream = web.send(&format!("PUT {}?service=true&ttl_ms=5000", path(id)), "", "");
        let lines = BufReader::new(stream).lines().map(Result::unwrap);
        lines.filter_map(|line| serde_json::from_str::<Value>(&line).ok())
    };
    let mut a = contend("a");
    let token = a.find(|event| event["event"] == "elected").unwrap()["token"].take();
    assert_eq!(web.post("/v1/elections/api/transfer", "{}").problem(409), "no_successor");
    let mut b = contend("b");
    wait_until("a standby", || web.get("/v1/elections/api").ok()["waiting"][0]["id"] == "b");
    let series = r#"tenure_election_candidates{election="api"} 2"#;
    wait_until(series, || web.get("/metrics").text.contains(series));

    assert_eq!(web.post("/v1/elections/api/transfer", r#"{"to":"b"}"#).ok()["asked"], token);
    a.find(|event| event["event"] == "hand_over").unwrap();
    web.request(&format!("DELETE {}?token={token}", path("a")), "", "").ok();
    b.find(|event| event["event"] == "elected").unwrap();
    let past = poll_until("the history", || {
        let past = web.get("/v1/elections/api/history").ok()["history"][0].take();
        past["ended"].is_string().then_some(past)
    });
    assert_eq!(past["token"], token);

    web.post("/v1/elections/api/pause", "{}").ok();
    assert_eq!(web.post("/v1/elections/api/transfer", "{}").problem(409), "paused");
    web.post("/v1/elections/api/evict", "{}").ok();
    assert_eq!(b.find(|event| event["event"] == "lost").unwrap()["reason"], "evicted");
    assert_eq!(web.post("/v1/elections/no/pause", "{}").problem(404), "no_election");
}

fn on_nodes(test: fn(&Store<'_>)) {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    test(&Store::new(&cluster.url(), cluster.path()));
}

/// With a role that has only the documented privileges.
fn on_postgres(test: fn(&Store<'_>)) {
    let (server, dir) = (Postgres::start(&[]).unwrap(), tempfile::tempdir().unwrap());
    tenure("lock tables -- true").url(&server.url()).ok();
    let tables = "tenure_lease, tenure_lease_line, tenure_lease_slots";
    server
        .sql(&format!("CREATE ROLE app LOGIN; GRANT SELECT, INSERT, UPDATE ON {tables} TO app"))
        .unwrap();
    test(&Store::new(&server.url().replace("postgres@", "app@"), dir.path()));
}

fn on_pooler(test: fn(&Store<'_>)) {
    let (server, dir) = (Postgres::start(&[]).unwrap(), tempfile::tempdir().unwrap());
    let pooler = PgBouncer::start(&server, &["pool_mode = transaction"]).unwrap();
    test(&Store::new(&pooler.url(), dir.path()));
}

fn on_redis(test: fn(&Store<'_>)) {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &["save", ""]).unwrap();
    test(&Store::new(&server.url_for(TTL), dir.path()));
}

macro_rules! on_each_store {
    ($($test:ident),*) => {$(
        mod $test {
            on_each_store!(@ $test: on_nodes, on_postgres, on_pooler, on_redis);
        }
    )*};
    (@ $test:ident: $($store:ident),*) => {$(
        #[test]
        fn $store() {
            super::$store(super::$test);
        }
    )*};
}

on_each_store!(
    service_is_moved_and_paused,
    frozen_leader_is_evicted,
    job_is_paused_and_its_run_is_stopped,
    partition_is_kept_stopped,
    partition_asks_its_ready_check_again_after_a_pause,
    hooks_end_with_the_true_roles,
    overtaken_start_gives_up,
    application_is_paused_by_prefix,
    resumed_job_has_time_for_its_next_run,
    program_that_was_moved_lets_the_standby_go_first,
    library_leader_is_evicted,
    program_is_operated_over_http
);

/// After a restart, the entry of the old process is still there.
#[test]
fn standby_that_is_listed_twice_counts_once() {
    on_redis(|store| {
        let electors = [(); 5].map(|()| wait(Elector::builder().connect(store.url)).unwrap());
        let mut leader = electors[0].campaign("web", "a").start().unwrap();
        let _leadership = wait(leader.elected()).unwrap();
        let campaign = |(it, id): (&Elector, _)| it.campaign("web", id).start().unwrap();
        let _others: Vec<_> =
            electors[1..].iter().zip(["a", "b", "b", "c"]).map(campaign).collect();
        let marks = || wait(electors[0].marks(vec!["web".parse().unwrap()])).unwrap();
        wait_until("four entries", || marks()[0].announced.len() == 4);
        store.wait_for_standbys("web", &["b", "c"]);
    });
}

fn standbys_are_capped(store: &Store<'_>) {
    let connect = |_| wait(Elector::builder().connect(store.url)).unwrap();
    let electors: Vec<_> = (0..20).map(connect).collect();
    let campaign =
        |(index, it): (usize, &Elector)| it.campaign("web", &format!("c{index}")).start().unwrap();
    let mut leader = campaign((0, &electors[0]));
    let _leadership = wait(leader.elected()).unwrap();
    let standbys: Vec<_> = electors.iter().enumerate().skip(1).map(campaign).collect();
    wait_until("a full list", || store.status("web")["candidates"] == 17);
    store.run("check web --standbys 19").expect(0);
    drop(standbys);
    store.wait_for_standbys("web", &[]);
    assert_eq!(
        store.json("ls").as_array().unwrap().iter().filter(|it| it["election"] != "tables").count(),
        1
    );
}

#[test]
fn list_of_standbys_is_short() {
    on_postgres(standbys_are_capped);
    on_redis(standbys_are_capped);
}

#[test]
fn dashboard_shows_standbys_history_and_a_pause_of_a_store() {
    on_postgres(|store| {
        let mut a = store.start("web", "a", "", SLEEPER);
        store.wait_for_work("web", "a");
        let (_agent, web) = start_agent(store.url, store.dir);
        let mut browser = Browser::open(&web.url("/#/election/web"));
        browser.wait_for_text("No other candidate");
        let _b = store.start("web", "b", "", SLEEPER);
        browser.wait_for_text("Hand over");
        let supervisor = PidFd::new(a.supervisor_pid());
        a.process.signal(Signal::STOP);
        supervisor.signal(Signal::KILL);
        a.process.kill();
        // Regression: the chart said that it had led for 0 ms.
        browser.wait_until(r"/^a\s+at most/m.test(document.querySelector('.gantt')?.innerText)");
        browser.wait_for_text("last failure on a: killed or cut off");
        assert_eq!(store.status("web")["history"][0]["ended"], Value::Null);
        store.run("pause web").expect(0);
        browser.wait_for_text("no new leader will be elected");
        // Regression: the longest gap left out a leader that had vanished.
        browser.eval("location.hash = '#/'");
        browser.wait_until(
            "document.querySelector('#main tbody td:last-child')?.innerText === 'unknown'",
        );
        assert!(
            browser.errors().iter().all(|error| error.contains("501")),
            "{:?}",
            browser.errors()
        );
    });
}

#[test]
fn standby_is_quiet_and_still_reports_an_outage() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &["save", ""]).unwrap();
    let url = server.url_for(TTL);
    let store = Store::new(&url, dir.path());
    let leader = store.start("web", "a", "", SLEEPER);
    store.wait_for_work("web", "a");
    let standby = store.start("web", "b", "", SLEEPER);
    store.wait_for_standbys("web", &["b"]);
    // Regression: every pause on a database also warned of old releases.
    let message = "web is paused: no new leader until tenure resume web";
    assert_eq!(store.run("pause web").expect(0).err.trim_end(), message);
    stop(leader);

    let started_at = Instant::now();
    server.cli(&["CONFIG", "RESETSTAT"]).unwrap();
    std::thread::sleep(2 * TTL);
    let stats = server.cli(&["INFO", "commandstats"]).unwrap();
    let calls = stats.split("cmdstat_evalsha:calls=").nth(1).unwrap().split(',').next().unwrap();
    assert!(calls.parse::<u64>().unwrap() <= started_at.elapsed().as_secs(), "{stats}");

    server.signal(Signal::STOP);
    standby.wait_for("unanswered");
    server.signal(Signal::CONT);
    store.run("resume web").expect(0);
    standby.wait_for_output("runs");
}
