//! The history, the status, the dashboard and the metrics agree on each gap and on its cause.

use std::{
    fs,
    thread::sleep,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde_json::Value;

use super::work_views::{one_node, wait_for_work_reports};
use crate::support::{
    Cluster, DEMO,
    browser::Browser,
    cluster::ClusterSpec,
    ports::free_address,
    prometheus::poll_until,
    web::HttpClient,
    wrapper::{SLEEPER, Wrapper},
};

/// Longer than the lease, and than an ordinary election of a quorum leader.
const OUTAGE: Duration = Duration::from_secs(4);
const TIMINGS: &str = "--forever --ttl 3s --stop-timeout 300ms --kill-margin 150ms";

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}

fn time_ms(value: &Value) -> i64 {
    value.as_str().unwrap().parse::<jiff::Timestamp>().unwrap().as_millisecond()
}

fn status(cluster: &Cluster) -> Value {
    cluster.tenure(&format!("status {DEMO} --json")).run().json()
}

/// The value of a metric of the election, in milliseconds.
fn metric_ms(web: &HttpClient, name: &str, labels: &str) -> f64 {
    let series = format!("{name}{{election=\"{DEMO}\"{labels}}} ");
    poll_until(&series, || {
        let text = web.get("/metrics").text;
        Some(text.lines().find_map(|line| line.strip_prefix(&series))?.parse::<f64>().ok()? * 1e3)
    })
}

/// Asserts that the views name this cause, and that the metric is the sum of the history's gaps.
/// The service must be running steadily. Returns that sum.
fn assert_views_show(cluster: &Cluster, web: &HttpClient, cause: &str) -> f64 {
    let words = format!("({})", cause.replace('_', " "));
    for args in ["history", "history --timing", "status"] {
        let text = cluster.tenure(&format!("{args} {DEMO}")).ok().out;
        let line = text.lines().find(|line| line.contains(&words));
        assert!(line.is_some(), "{args} does not say {words}:\n{text}");
    }
    let status = status(cluster);
    let tenures = status["history"].as_array().unwrap().iter().chain([&status]);
    let gaps = tenures.filter(|tenure| tenure["gap_cause"] == cause);
    let total: f64 = gaps.map(|tenure| tenure["gap_ms"].as_f64().unwrap()).sum();
    let metric = metric_ms(web, "tenure_downtime_seconds_total", &format!(",cause=\"{cause}\""));
    // The history rounds each gap down.
    assert!(total > 0.0 && (total..total + 32.0).contains(&metric), "{metric} ms in {status}");
    total
}

/// Regression: the outage counted as led, or was attributed to a back-dated successor.
#[test]
fn quorum_outage_is_a_gap_with_a_cause() {
    let mut cluster =
        ClusterSpec::new(3).without_candidates().with_args("--http=127.0.0.1:0").start();
    wait_for_work_reports(&|args| cluster.tenure(args));
    let service = Wrapper::with_args(&cluster, "w", TIMINGS, SLEEPER);
    service.wait_for("child_started");
    let web = HttpClient::of(&cluster, "n3");
    let all = cluster.names();
    for is_frozen in [false, true] {
        let token = status(&cluster)["leader"]["token"].clone();
        let from = cluster.journal.position();
        if is_frozen {
            all.iter().for_each(|name| _ = cluster.pause(name));
        } else {
            cluster.kill_all(&all[..2]);
        }
        let down_at = now_ms();
        service.wait_from(from, "child_exited");
        sleep(OUTAGE);
        let up_at = now_ms();
        let from = cluster.journal.position();
        if is_frozen {
            all.iter().for_each(|name| _ = cluster.resume(name));
        } else {
            all[..2].iter().for_each(|name| cluster.start_node(name));
        }
        service.wait_from(from, "child_started");

        let status = status(&cluster);
        let history = status["history"].as_array().unwrap();
        let ended = history.iter().find(|past| past["token"] == token).unwrap();
        assert_eq!(ended["cause"], "quorum_outage", "{status}");
        // A survivor may still be reading the last frames.
        assert!(time_ms(&ended["led_until"]) < i64::midpoint(down_at, up_at), "{status}");
        assert!(time_ms(&ended["ended"]) >= up_at, "{status}");
        let total = assert_views_show(&cluster, &web, "quorum_outage");
        assert!(metric_ms(&web, "tenure_leaderless_seconds_total", "") >= total);
    }
}

/// Regression: the outage began at the last log entry, which may be days old.
#[test]
fn restart_of_all_nodes_keeps_the_time_that_was_led() {
    let spec = ClusterSpec::new(1).without_candidates();
    let mut cluster = spec.with_args(&format!("--http={}", free_address())).start();
    wait_for_work_reports(&|args| cluster.tenure(args));
    let service = Wrapper::with_args(&cluster, "w", TIMINGS, SLEEPER);
    service.wait_for("child_started");
    poll_until("the last write", || (status(&cluster)["work"]["state"] == "running").then_some(()));
    let led_at = now_ms() + 1000;
    poll_until("the node has saved a later time", || {
        let bytes = fs::read(cluster.data_dir("n1").join("last-quorum")).ok()?;
        (i64::from_le_bytes(bytes.try_into().ok()?) / 1000 > led_at).then_some(())
    });
    let from = cluster.journal.position();
    cluster.kill("n1");
    service.wait_from(from, "child_exited");
    // A shorter outage may be over for longer than its grace period when the service reconnects.
    sleep(OUTAGE);
    let from = cluster.journal.position();
    cluster.start_node("n1");
    service.wait_from(from, "child_started");

    let history = cluster.history();
    let ended = history.iter().find(|past| past["cause"] == "quorum_outage");
    assert!(time_ms(&ended.expect("an outage")["led_until"]) >= led_at, "{history:?}");
}

/// Regression: both were shown as "resigned", and their downtime as "idle".
#[test]
fn crash_loop_and_failed_check_are_causes() {
    let cluster = one_node();
    let web = HttpClient::of(&cluster, "n1");
    let [crashes, hangs] = ["crashes", "hangs"].map(|name| cluster.path().join(name));
    let check = cluster.path().join("check");
    fs::write(&check, format!("#!/bin/sh\ntest ! -e {}\n", hangs.display())).unwrap();
    crate::support::wrapper::make_executable(&check);
    let args = format!(
        "--forever --ttl 15s --backoff 100ms..200ms --check {} --check-interval 1s --check-fail 2",
        check.display()
    );
    let script = format!("test -e {} && exit 7; {SLEEPER}", crashes.display());
    fs::write(&crashes, "").unwrap();
    let _service = Wrapper::with_args(&cluster, "w", &args, &script);
    for (marker, cause) in [(&crashes, "crash_loop"), (&hangs, "check_failed")] {
        fs::write(marker, "").unwrap();
        poll_until(cause, || {
            let history = cluster.tenure(&format!("history {DEMO} --json")).run().json_lines();
            history.iter().any(|past| past["cause"] == cause).then_some(())
        });
        fs::remove_file(marker).unwrap();
        // A command that started before the removal may still fail.
        poll_until("the service runs steadily", || {
            let work = status(&cluster)["work"].take();
            (work["state"] == "running" && now_ms() - time_ms(&work["since"]) > 1000).then_some(())
        });
        assert_views_show(&cluster, &web, cause);
    }
    let table = cluster.tenure(&format!("history {DEMO}")).ok().out;
    assert!(!table.contains("idle"), "{table}");

    let mut browser = Browser::open(&web.url(&format!("/#/election/{DEMO}")));
    // Regression: the dashboard called a running command "restarting".
    for text in ["resigned (crash loop)", "resigned (check failed)", "running again"] {
        browser.wait_for_text(text);
    }
    assert_eq!(browser.eval("document.body.innerText.includes('idle')"), false);
}

/// Regression: without `--forever`, the history showed a plain "resigned".
#[test]
fn failed_promote_hook_is_a_cause() {
    let cluster = one_node();
    let mut broken = Wrapper::with_args(&cluster, "w", "--ttl 15s --on-promote false", SLEEPER);
    broken.process.exit_code();
    poll_until("the cause", || {
        let history = cluster.tenure(&format!("history {DEMO} --json")).run().json_lines();
        history.iter().any(|past| past["cause"] == "promote_failed").then_some(())
    });
}
