//! What a pause covers, and what waiting for its end costs.

use std::{fs, thread::sleep, time::Duration};

use rustix::process::Signal;
use serde_json::{Value, json};
use tenure::{Elector, blocking::wait};
use tenure_test_support::wait_until;

use super::{EXIT_NOT_FOUND, Store, start_agent, wait_for_verdict};
use crate::support::{
    process::{Process, children, program},
    wrapper::{SLEEPER, Wrapper, make_executable},
};

const EXIT_OVERTAKEN: i32 = 119;

pub(super) fn partition_is_kept_stopped(store: &Store<'_>) {
    let instances = ["a", "b", "c"].map(|id| store.start("orders", id, "--partitions 3", SLEEPER));
    // Each of these processes has its own connection.
    let holders = || instances.each_ref().map(|it| children(it.process.pid()).len());
    let leaders = || {
        // There is no JSON for a partition that does not exist yet.
        let outputs = [0, 1, 2].map(|index| store.run(&format!("status orders/{index} --json")));
        let statuses = outputs.map(|it| serde_json::from_str::<Value>(&it.out).unwrap_or_default());
        statuses.map(|it| (it["leader"]["id"].clone(), it["leader"]["token"].clone()))
    };
    // Shares can be even while the instances' plans still differ, and a healthy partition then moves after the
    // eviction. So they must stay even until each instance has polled (2.5 s) and acted on that (1 s).
    wait_until("lasting even shares", || {
        let before = leaders();
        let each_leads = ["a", "b", "c"].iter().all(|id| before.iter().any(|it| it.0 == *id));
        if !each_leads || holders() != [1; 3] {
            return false;
        }
        sleep(Duration::from_secs(4));
        leaders() == before
    });
    wait_for_verdict(store.url, "orders", "OK", "3 of 3");
    store.run("pause orders").expect(EXIT_NOT_FOUND).assert_error(&["each of its partitions"]);
    let token = |name| store.status(name)["leader"]["token"].as_u64();
    let (first, second) = (token("orders/0"), token("orders/1"));
    store.run("pause orders/1").expect(0);
    assert_eq!(store.json("evict orders/1 --yes")["after"], Value::Null);
    // Regression: by now every other instance had had its turn, and waited too.
    sleep(Duration::from_secs(18));
    assert_eq!((holders(), token("orders/1")), ([1; 3], None));
    store.run("resume orders/1").expect(0);
    wait_until("a new tenure", || token("orders/1") > second);
    assert_eq!(token("orders/0"), first);

    if !store.is_quorum() {
        wait_until("no alarm", || store.run("check orders --standbys 1").out.starts_with("OK"));
    }
}

/// Regression: the command started on the answer that its process had got before the pause.
pub(super) fn partition_asks_its_ready_check_again_after_a_pause(store: &Store<'_>) {
    let check = store.dir.join("ready");
    fs::write(&check, "#!/bin/sh\ntest ! -e $0.$TENURE_PARTITION\n").unwrap();
    make_executable(&check);
    let [down, starts] = ["1", "starts"].map(|extension| check.with_extension(extension));
    let flags = format!("--partitions 2 --check-interval 1s --ready-check {}", check.display());
    let script = format!("{}; echo $? >>{}; {SLEEPER}", check.display(), starts.display());
    let instance = store.start("orders", "a", &flags, &script);
    let read_starts = || fs::read_to_string(&starts).unwrap_or_default();
    let wait_for_refusal = |from, text: &str| {
        store.journal.wait_until(text, |lines| {
            lines[from..].iter().any(|line| line.text("reason").contains(text)).then_some(())
        });
    };
    wait_until("both partitions", || read_starts() == "0\n0\n");
    store.run("pause orders/1").expect(0);
    store.run("evict orders/1 --yes").expect(0);
    wait_for_refusal(0, "the election is paused");
    // The process must have waited for longer than a handover takes.
    sleep(Duration::from_secs(2));
    fs::write(&down, "").unwrap();
    let position = store.journal.lines().len();
    store.run("resume orders/1").expect(0);
    wait_for_refusal(position, "--ready-check failed");
    fs::remove_file(&down).unwrap();
    wait_until("a third start", || read_starts().lines().count() == 3);
    assert_eq!(read_starts(), "0\n0\n0\n");
    assert!(instance.events().iter().all(|line| line.text("event") != "stepping_aside"));
}

/// Regression: every start waited with a connection, until the database had none left.
pub(super) fn overtaken_start_gives_up(store: &Store<'_>) {
    let start = |id, flags: &str, script| {
        let args = format!("--ttl 5s --url {} {flags}", store.url);
        Wrapper::spawn(store.dir, &store.journal, id, "poll", &args, script)
    };
    let assert_gives_up = |id, flags, why| {
        let mut job = start(id, flags, "true");
        assert_eq!(job.process.exit_code(), EXIT_OVERTAKEN);
        assert!(job.process.stderr().contains(why), "{}", job.process.stderr());
    };
    let hung = start("hung", "--once-per 2s", SLEEPER);
    hung.wait_for_output("runs");
    // The run may be for the slot of this one, which needs its result.
    let mut peer = start("peer", "--at-most-every 5s", "true");
    sleep(Duration::from_secs(5));
    let mut patient = start("patient", "--once-per 1s --wait 1h", "true");
    assert_gives_up("late", "--once-per 2s", "an earlier run has not ended");
    assert!(peer.process.is_running() && patient.process.is_running());
    drop(peer);

    store.run("pause poll").expect(0);
    store.run("evict poll --yes --timeout 30s").expect(0);
    let mut by_hand = start("by-hand", "--once-per 1s --again", "true");
    let mut nightly = start("nightly", "--at-most-every 1s --wait 1h", "echo runs");
    let mut impatient = start("impatient", "--once-per 1s --wait 6s", "true");
    assert_gives_up("paused", "--once-per 2s", "the job is paused, and a later slot");
    assert_gives_up("quiet", "--at-most-every 2s -q", "the job is paused");
    assert_eq!(impatient.process.exit_code(), 123);
    assert!(impatient.process.stderr().contains("end the pause"), "{}", impatient.process.stderr());
    // Regression: a pause overrode `--wait`, which cost a nightly job its run.
    assert!(patient.process.is_running() && by_hand.process.is_running());
    assert!(patient.process.stderr().contains("pile up"), "{}", patient.process.stderr());
    for waiter in [&mut patient, &mut by_hand] {
        waiter.process.request_stop(Signal::TERM);
        waiter.process.wait();
    }
    store.run("resume poll").expect(0);
    nightly.wait_for_output("runs");
    assert_eq!(nightly.process.exit_code(), 0);
}

pub(super) fn application_is_paused_by_prefix(store: &Store<'_>) {
    let _orders = store.start("shop/orders", "a", "--partitions 2", SLEEPER);
    for job in ["shop/report", "shop/held", "shopping"] {
        store.run(&format!("run {job} --once-per v1 -- true")).expect(0);
    }
    fs::write(store.dir.join("crontab"), "# tenure: shop/new\n0 0 29 2 * true\n").unwrap();
    let mut command = program();
    command.args(["cron", "crontab", "--name", "shop", "--url", store.url]).current_dir(store.dir);
    command.env("XDG_STATE_HOME", store.dir);
    let _cron = Process::start("cron", command, &store.dir.join("cron.log"), &store.journal);
    wait_until("a job that has not run", || store.run("jobs").out.contains("shop/new"));
    let version = "shop/crontab/version";
    wait_until("a version in force", || store.run(&format!("leader {version}")).code == Some(0));
    wait_for_verdict(store.url, "shop/orders", "OK", "2 of 2");
    store.run("pause shop/held").expect(0);
    store.run("pause --prefix typo/").expect(EXIT_NOT_FOUND);

    let paused = store.run("pause --prefix shop/").expect(0);
    assert_eq!(
        paused.out,
        format!("{version}\nshop/new\nshop/orders/0\nshop/orders/1\nshop/report\n")
    );
    assert!(paused.err.contains("still running: shop/orders/0, shop/orders/1;"), "{paused:?}");
    assert_eq!(store.json("pause shop/new")["was_paused"], true);
    let try_run = |job| store.run(&format!("run {job} --no-wait -- echo ran"));
    try_run("shop/new").assert_not_run();
    try_run("shop/report").assert_not_run();
    assert_eq!(try_run("shopping").out, "ran\n");

    let all = [version, "shop/held", "shop/new", "shop/orders/0", "shop/orders/1", "shop/report"];
    let again = json!({ "paused": true, "changed": [], "unchanged": all });
    assert_eq!(store.json("pause --prefix shop/"), again);
    assert_eq!(store.json("resume --prefix shop/")["changed"], json!(all));
    assert_eq!(["shop/new", "shop/report"].map(|job| try_run(job).out), ["ran\n"; 2]);

    assert!(!paused.err.contains("everything"), "{paused:?}");
    assert!(store.run("pause --prefix= -q").expect(0).err.contains("pausing everything"));
    store.run("resume --prefix=").expect(0);
}

/// Regression: a job without a crontab was overdue as soon as it was resumed.
pub(super) fn resumed_job_has_time_for_its_next_run(store: &Store<'_>) {
    let (_agent, web) = start_agent(store.url, store.dir);
    let elector = wait(Elector::connect(store.url)).unwrap();
    for job in ["one", "shop/two", "shop/failed", "by-http", "by-library"] {
        let command = if job == "shop/failed" { "false" } else { "true" };
        store.run(&format!("run {job} --expect-every 8s -- {command}"));
        store.run(&format!("pause {job}")).expect(0);
    }
    sleep(Duration::from_secs(9));
    let state = |job| store.json(&format!("jobs {job}"))["health"]["condition"].take();
    store.run("resume one").expect(0);
    assert_eq!(state("one"), "succeeded");
    store.run("resume --prefix shop/").expect(0);
    assert_eq!([state("shop/two"), state("shop/failed")], ["succeeded", "failed"]);
    web.post("/v1/elections/by-http/resume", "{}").ok();
    assert_eq!(state("by-http"), "succeeded");
    wait(elector.election("by-library").resume()).unwrap();
    assert_eq!(state("by-library"), "succeeded");
    wait_until("the next deadline", || state("one") == "overdue");
    store.run("resume one").expect(0);
    assert_eq!(state("one"), "overdue", "it was not paused");
}

/// Regression: a standby asked only once, at the start of a vacancy.
#[test]
fn pause_that_begins_during_a_vacancy_is_logged() {
    super::on_nodes(|store| {
        let a = store.start("web", "a", "", SLEEPER);
        store.wait_for_work("web", "a");
        store.run("evict web --ban 10m --yes").expect(0);
        a.wait_for("lost");
        sleep(Duration::from_secs(4));
        store.run("pause web").expect(0);
        wait_until("the cause in the log", || a.process.stderr().contains("run tenure resume web"));
    });
}
