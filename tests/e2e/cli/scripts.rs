//! What scripts rely on: exit codes, JSON keys, variables, and values that replicas of different
//! releases must compute alike.

use std::{fs, sync::Arc};

use serde_json::Value;

use super::work_views::one_node;
use crate::support::{
    journal::Journal,
    process::{Process, program},
    prometheus::poll_until,
    tenure,
    wrapper::{SLEEPER, Wrapper},
};

#[track_caller]
fn assert_has_keys(object: &Value, keys: &str) {
    for key in keys.split_whitespace() {
        assert!(object.get(key).is_some(), "no {key} in {object}");
    }
}

#[test]
fn missing_names_and_invalid_input_have_their_exit_codes() {
    let cluster = one_node();
    for (args, code) in [
        ("leader missing", 1),
        ("check missing", 2),
        ("forget --unused-for 7d", 2),
        ("check --prefix missing/", 3),
        ("status missing", 6),
        ("history missing", 6),
        ("jobs missing", 6),
        ("jobs missing --acknowledge", 6),
        ("pause --prefix missing/", 6),
        ("cluster remove missing --yes", 6),
        ("agent -- ./missing", 127),
    ] {
        cluster.tenure(args).run().expect(code);
    }
}

#[test]
fn reports_have_their_json_keys() {
    let cluster = one_node();
    let json = |args: &str| cluster.tenure(&format!("--json {args}")).run().json();
    assert_has_keys(
        &json("run job --dry-run -- true"),
        "deadline_ms drain_ms election guard_ms hard_kill_ms host_lost_ms longest_ttl_ms \
         next_holder_ms renew_ms round_trip_ms smallest_ttl_ms soft_stop_ms store \
         store_silent_ms ttl_advice ttl_ms",
    );
    assert_has_keys(
        &json("doctor")["store"],
        "answers_in_us checks guarantees holder_gives_up_after_ms leases_ended_by queue \
         renewed_every_ms shortest_ttl_ms store transfer ttl_ms worst_failover_ms",
    );
    assert_has_keys(
        &json("cluster status"),
        "alone applied at certificate_until cluster committed contact_age_ms election_timeout_ms \
         elections faults founding heartbeat_ms last_index members node pid quorum_leader refused \
         revision role sessions software term version version_waits_for warnings",
    );
    assert_has_keys(
        &json(&format!("cluster inspect {}", cluster.data_dir("n1").display())),
        "addr backup cluster committed directory elections id keeps_log last_change last_index \
         members moved node replaces revision sessions term written",
    );
    assert_has_keys(
        &json("lab compare --nodes 3 --faults kill --ways lease --seeds 1")[0],
        "agree_messages agree_ms agreed_again fault leaderless_ms nodes overwrote refused \
         rest_messages seeds two_leaders two_leaders_ms way",
    );
    let certs =
        |args: &str| tenure(args).started_by(&format!("env -C {}", cluster.path().display())).ok();
    certs("certs init");
    assert_has_keys(
        &certs("certs show --json").json()[0],
        "file for from issuer subject trouble until",
    );
}

#[test]
fn earlier_slot_is_reported_as_passed() {
    let dir = tempfile::tempdir().unwrap();
    let run = |slot: &str| {
        let args = format!("run job --once-per {slot} --events-fd 1 -- true");
        tenure(&args).elections_dir(dir.path()).run()
    };
    run("v2").expect(0);
    let events = run("v1").expect(119).json_lines();
    assert!(events.iter().any(|event| event["event"] == "slot_passed"), "{events:?}");
}

#[test]
fn partition_gets_its_value_and_the_number_of_partitions() {
    let dir = tempfile::tempdir().unwrap();
    let args = "--partitions 2 --settle 0s --value here";
    let script =
        format!("echo $TENURE_PARTITION of $TENURE_PARTITIONS is $TENURE_VALUE; {SLEEPER}");
    let instance = Wrapper::spawn(dir.path(), &Arc::default(), "a", "shards", args, &script);
    instance.wait_for_output("1 of 2 is here");
}

/// With another name, a job would run once under each name during an upgrade.
#[test]
fn derived_job_names_never_change() {
    let dir = tempfile::tempdir().unwrap();
    let crontab = r#"
0 3 * * mon-fri  /srv/app/report --date "$TENURE_SLOT"
CRON_TZ=Europe/Berlin
0  3 * * MON-FRI  /srv/app/report --date "$TENURE_SLOT"
@hourly  cd /srv && LANG=C ./clean >/dev/null 2>&1
# tenure: --attempts 2
@every 10s  (date +\%F) &
0 0/5 * L * ? *  /srv/a-program-whose-name-is-longer-than-the-limit
"#;
    fs::write(dir.path().join("crontab"), crontab).unwrap();
    let plan = tenure("cron --name shop --dry-run --json").arg(dir.path().join("crontab"));
    let plan = plan.elections_dir(dir.path()).ok().json();
    let names: Vec<_> =
        plan["jobs"].as_array().unwrap().iter().map(|job| &job["election"]).collect();
    let expected = [
        "shop/report-ddfeaca5",
        "shop/report-c59a2dbd",
        "shop/clean-9cee04ae",
        "shop/date-f196b963",
        "shop/a-program-whose-name-is-longer-t-52cb79b4",
    ];
    assert_eq!(names, expected);
}

/// With another fingerprint, the same schedule would count as new after an upgrade.
#[test]
fn stored_fingerprint_of_a_schedule_never_changes() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("crontab"), "CRON_TZ=UTC\n# tenure: poll\n@every 2s true\n").unwrap();
    let mut command = program();
    command.args([
        "cron",
        "crontab",
        "--url",
        &format!("file://{}/elections", dir.path().display()),
    ]);
    command.current_dir(&dir).env("XDG_STATE_HOME", dir.path());
    let _scheduler =
        Process::start("cron", command, &dir.path().join("log"), &Arc::<Journal>::default());
    let record = poll_until("a record with a schedule", || {
        let record = fs::read_to_string(dir.path().join("elections/poll.runs")).ok();
        record.filter(|record| record.contains(r#""schedule":"#))
    });
    assert!(record.contains(r#""schedule":2706848921"#), "{record}");
}
