//! Jobs started by cron and by deployments. Exit code 0 must mean that the work is done.

use std::{fs, path::Path, process::Command, thread::sleep, time::Duration};

use tenure_core::{
    Incarnation, SessionId, Value,
    ledger::{Command as LedgerCommand, Ledger, MAX_ELECTIONS, Precedence},
    timing::Ttl,
};
use tenure_quorum::storage::Backup;
use tenure_testkit::{assert_safe, assert_safe_eq};

use super::fleet::Fleet;
use crate::support::{
    finally,
    prometheus::poll_until,
    tenure,
    wrapper::{SLEEPER, Wrapper},
};

/// An hour lasts two seconds here.
#[test]
fn hourly_jobs_run_in_order_after_a_quorum_outage() {
    let mut fleet = Fleet::new(3, "");
    fleet.tenure("run hourly --once-per 2s -- true").ok();
    sleep(Duration::from_secs(2));
    fleet.stop("n2");
    fleet.stop("n3");
    let done = fleet.path().join("done");
    let start = |hour: u8| {
        let script = format!("echo {hour} >>{}", done.display());
        let job = fleet.wrapper("hourly", &format!("job{hour}"), "--once-per 2s", &script);
        job.wait_for("campaigning");
        sleep(Duration::from_secs(2));
        job
    };
    let mut waiting = [1, 2, 3, 4, 5].map(start);
    // With --wait, runs do not pile up, and cron gets an error to report.
    let gave_up = fleet.tenure("run minutely --once-per 1m -q --wait 1s -- true").run().expect(123);
    assert!(!gave_up.err.is_empty());

    fleet.start("n2");
    let codes = waiting.each_mut().map(|job| job.process.exit_code());
    assert_eq!((codes, fs::read_to_string(done).unwrap().as_str()), ([0; 5], "1\n2\n3\n4\n5\n"));
}

#[test]
fn nightly_job_on_five_hosts_is_silent_and_a_name_clash_is_reported() {
    let fleet = Fleet::new(3, "");
    let done = fleet.path().join("done");
    let script = format!("echo $TENURE_ID >>{}", done.display());
    let args = "--once-per 2026-12-17 -q --wait 12h";
    let hosts = ["a", "b", "c", "d", "e"];
    for mut job in hosts.map(|host| fleet.wrapper("cleanup", host, args, &script)) {
        assert_eq!((job.process.exit_code(), job.process.stderr().as_str()), (0, ""));
    }
    let host = fs::read_to_string(done).unwrap();
    assert_safe!(host.lines().count() <= 1, "the job ran twice: {host}");
    assert_eq!(host.lines().count(), 1, "{host}");

    let other = fleet.tenure("run cleanup --once-per 2026-12-17 -- echo runs").ok();
    assert_safe_eq!(other.out, "");
    let owner_text = format!("({}, user ", host.trim());
    assert!(other.err.contains(&owner_text) && other.err.contains(", sh, token"), "{other:?}");
    let _other_team = fleet.service("mailer", "");
    let ours = fleet.wrapper("mailer", "ours", "", SLEEPER);
    poll_until("name of the leader", || {
        ours.process.stderr().contains("leader=mailer").then_some(())
    });
}

/// Regression: one of 500 instances was killed mid-run, and all others reported nothing to do. Each
/// of them also had to lead briefly to find that out.
#[test]
fn waiters_get_the_migration_result_and_latecomers_get_it_without_leading() {
    let fleet = Fleet::new(1, "");
    let _check = finally(|| assert_safe!(fleet.journal.count_output("runs") == 0, "ran twice"));
    let cases = [("v1", "exit 0", 0), ("v2", "exit 3", 119), ("v3", "kill -KILL $$", 119)];
    for (slot, end, expected) in cases {
        let args = format!("--once-per {slot}");
        let release_file = fleet.path().join(slot);
        let start = |number: u8, script: &str| {
            fleet.wrapper("deploy", &format!("{slot}-{number}"), &args, script)
        };
        let first = start(
            0,
            &format!("until [ -e {} ]; do sleep 0.1; done; {end}", release_file.display()),
        );
        first.wait_for("child_started");
        let mut waiting: Vec<_> = (1..=30).map(|number| start(number, SLEEPER)).collect();
        waiting.iter().for_each(|wrapper| _ = wrapper.wait_for("standby"));
        fs::write(release_file, "").unwrap();
        waiting
            .iter_mut()
            .for_each(|wrapper| assert_eq!(wrapper.process.exit_code(), expected, "{slot}"));

        let mut latecomer = start(99, SLEEPER);
        assert_eq!(latecomer.process.exit_code(), expected);
        latecomer.wait_for(if expected == 0 { "slot_taken" } else { "slot_undone" });
        assert!(
            latecomer.events().iter().all(|line| line.event != "elected"),
            "{:?}",
            latecomer.events()
        );
    }
}

/// Adds elections to a backup up to `MAX_ELECTIONS`. Real processes would take minutes to do that.
fn fill_ledger(file: &Path) {
    let mut backup = Backup::read(file).unwrap();
    let mut ledger: Ledger = tenure_replica::decode(&backup.state.data).unwrap();
    let session = SessionId { process: Incarnation::from_random(1), number: 1 };
    ledger.apply(
        None,
        backup.at,
        LedgerCommand::OpenSession { session, ttl: Ttl::DEFAULT, supersedes: None },
    );
    for number in ledger.all_elections().len()..MAX_ELECTIONS {
        let election = format!("old-{number}").parse().unwrap();
        let candidate = "job".parse().unwrap();
        let value = Value::default();
        let precedence = Precedence::default();
        ledger.apply(
            None,
            backup.at,
            LedgerCommand::Campaign { session, election, candidate, value, precedence },
        );
    }
    backup.state.data = tenure_replica::encode(&ledger).into();
    backup.write(file).unwrap();
}

#[test]
fn finished_migration_is_retained_when_the_election_table_is_full() {
    let mut fleet = Fleet::new(1, "");
    let migrate =
        |fleet: &Fleet| fleet.tenure("run migrate --once-per v1.10.0 -- echo migrates").ok().out;
    assert_eq!(migrate(&fleet), "migrates\n");
    fleet.tenure("run cleanup -- true").ok();
    // For about a second a new cluster runs the first ledger version, which evicts by age alone.
    poll_until("the present version", || {
        (fleet.wait_for_voters()["version"] == tenure_core::ledger::Versions::SUPPORTED.max)
            .then_some(())
    });
    fleet.stop("n1");
    let data = fleet.path().join("n1");
    let file = fleet.path().join("backup");
    tenure("cluster backup").arg(&file).arg("--data-dir").arg(&data).ok();
    fill_ledger(&file);
    fs::remove_dir_all(&data).unwrap();
    let restore = tenure("cluster restore --id n1 --longest-lease 1s --yes").arg(&file);
    restore.arg("--data-dir").arg(&data).ok();
    fleet.start("n1");
    fleet.wait_for_voters();

    let is_remembered = || !fleet.tenure("history cleanup --json").run().out.is_empty();
    assert!(is_remembered());
    fleet.run_jobs(10);
    assert!(!is_remembered());
    assert_safe_eq!(migrate(&fleet), "");
}

/// Simulates `/var/tmp`, where users without a home directory keep their elections. Thirty days
/// last a second here.
#[test]
fn file_elections_survive_tmpfiles_cleanup() {
    let dir = tempfile::tempdir().unwrap();
    let journal = std::sync::Arc::default();
    let tmp_dir = dir.path().join("tmp");
    let rule = dir.path().join("tmp.conf");
    let url = format!("file://{}/tenure", tmp_dir.display());
    let migrate = || tenure("run migrate --once-per v7 -- echo migrates").url(&url).ok().out;
    assert_eq!(migrate(), "migrates\n");
    let start =
        |id| Wrapper::spawn(dir.path(), &journal, id, "web", &format!("--url {url}"), SLEEPER);
    let mut service = start("first");
    let token = service.wait_for("child_started").number("token");

    let stale_file = tmp_dir.join("tenure/rubbish");
    fs::write(&stale_file, "").unwrap();
    fs::write(&rule, format!("q {} - - - 1s\n", tmp_dir.display())).unwrap();
    poll_until("the cleaning", || {
        assert!(
            Command::new("systemd-tmpfiles").arg("--clean").arg(&rule).status().unwrap().success()
        );
        (!stale_file.exists()).then_some(())
    });
    assert_safe_eq!(migrate(), "");
    let next = start("second");
    next.wait_for("standby");
    assert!(service.events().iter().all(|line| line.event != "demoting"));
    service.process.kill();
    assert_safe!(next.wait_for("elected").number("token") > token);
}
