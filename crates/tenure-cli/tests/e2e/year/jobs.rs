//! Jobs from cron and from deployments: code 0 means that the work is done.

use std::{fs, path::Path, process::Command, thread::sleep, time::Duration};

use tenure_core::{
    Incarnation, SessionId, Value,
    ledger::{Command as Order, Ledger, MAX_ELECTIONS, Standing},
    timing::Ttl,
};
use tenure_quorum::storage::Backup;
use tenure_testkit::assert_safe;

use super::fleet::Fleet;
use crate::support::{
    prometheus::until,
    tenure,
    wrapper::{MEEK, Wrapper},
};

/// An hour lasts two seconds here.
#[test]
fn after_a_night_without_a_quorum_every_hour_is_done_in_its_order() {
    let mut fleet = Fleet::new(3, "");
    fleet.tenure("run hourly --once-per 2s -- true").ok();
    sleep(Duration::from_secs(2));
    fleet.stop("n2");
    fleet.stop("n3");
    let done = fleet.path().join("done");
    let start = |hour: u8| {
        let script = format!("echo {hour} >>{}", done.display());
        let job = fleet.wrapper("hourly", &format!("job{hour}"), "--once-per 2s", &script);
        job.says("campaigning");
        sleep(Duration::from_secs(2));
        job
    };
    let mut waiting = [1, 2, 3, 4, 5].map(start);
    // With --wait, runs do not pile up, and cron has something to tell.
    let gave_up = fleet.tenure("run minutely --once-per 1m -q --wait 1s -- true").run().expect(123);
    assert!(!gave_up.err.is_empty());

    fleet.start("n2");
    let codes = waiting.each_mut().map(|job| job.process.exit_code());
    assert_eq!((codes, fs::read_to_string(done).unwrap().as_str()), ([0; 5], "1\n2\n3\n4\n5\n"));
}

#[test]
fn a_nightly_job_on_five_hosts_sends_no_mail_and_another_team_hears_who_has_its_name() {
    let fleet = Fleet::new(3, "");
    let done = fleet.path().join("done");
    let script = format!("echo $TENURE_ID >>{}", done.display());
    let words = "--once-per 2026-12-17 -q --wait 12h";
    let hosts = ["a", "b", "c", "d", "e"];
    for mut job in hosts.map(|host| fleet.wrapper("cleanup", host, words, &script)) {
        assert_eq!((job.process.exit_code(), job.process.stderr().as_str()), (0, ""));
    }
    let host = fs::read_to_string(done).unwrap();
    assert_safe!(host.lines().count() <= 1, "the job ran twice: {host}");
    assert_eq!(host.lines().count(), 1, "{host}");

    let other = fleet.tenure("run cleanup --once-per 2026-12-17 -- echo runs").ok();
    assert_eq!(other.out, "");
    let who = format!("({}, user ", host.trim());
    assert!(other.err.contains(&who) && other.err.contains(", sh, token"), "{other:?}");
    let _theirs = fleet.service("mailer", "");
    let ours = fleet.wrapper("mailer", "ours", "", MEEK);
    until("name of the leader", || {
        ours.process.stderr().contains("the leader is mailer").then_some(())
    });
}

/// One of 500 was killed in the middle, and all others said that there was nothing to do. To see that, each
/// of them led for a moment.
#[test]
fn a_crowd_hears_whether_its_migration_was_done_and_who_comes_later_does_not_lead_for_that() {
    let fleet = Fleet::new(1, "");
    let ends = [("v1", "exit 0", 0), ("v2", "exit 3", 119), ("v3", "kill -KILL $$", 119)];
    for (slot, end, expected) in ends {
        let (words, go) = (format!("--once-per {slot}"), fleet.path().join(slot));
        let start = |number: u8, script: &str| {
            fleet.wrapper("deploy", &format!("{slot}-{number}"), &words, script)
        };
        let first = start(0, &format!("until [ -e {} ]; do sleep 0.1; done; {end}", go.display()));
        first.says("child_started");
        let mut waiting: Vec<_> = (1..=30).map(|number| start(number, MEEK)).collect();
        waiting.iter().for_each(|wrapper| _ = wrapper.says("standby"));
        fs::write(go, "").unwrap();
        waiting.iter_mut().for_each(|it| assert_eq!(it.process.exit_code(), expected, "{slot}"));

        let mut late = start(99, MEEK);
        assert_eq!(late.process.exit_code(), expected);
        late.says(if expected == 0 { "slot_taken" } else { "slot_undone" });
        assert!(late.events().iter().all(|line| line.event != "elected"), "{:?}", late.events());
    }
}

/// Adds elections to a backup until a quorum remembers no more. Real processes would take minutes for that.
fn fill(file: &Path) {
    let mut backup = Backup::read(file).unwrap();
    let mut ledger: Ledger = tenure_replica::decode(&backup.state.data).unwrap();
    let session = SessionId { process: Incarnation::from_random(1), number: 1 };
    ledger.apply(
        None,
        backup.at,
        Order::OpenSession { session, ttl: Ttl::USUAL, supersedes: None },
    );
    for number in ledger.all_elections().len()..MAX_ELECTIONS {
        let election = format!("old-{number}").parse().unwrap();
        let (candidate, value, standing) =
            ("job".parse().unwrap(), Value::default(), Standing::default());
        ledger.apply(
            None,
            backup.at,
            Order::Campaign { session, election, candidate, value, standing },
        );
    }
    backup.state.data = tenure_replica::encode(&ledger).into();
    backup.write(file).unwrap();
}

#[test]
fn a_migration_stays_done_when_the_quorum_has_more_names_than_it_remembers() {
    let mut fleet = Fleet::new(1, "");
    let migrate =
        |fleet: &Fleet| fleet.tenure("run migrate --once-per v1.10.0 -- echo migrates").ok().out;
    assert_eq!(migrate(&fleet), "migrates\n");
    fleet.tenure("run cleanup -- true").ok();
    // A new cluster has the first version for a second, which forgets by age alone.
    until("the present version", || {
        (fleet.is_whole()["version"] == tenure_core::ledger::Versions::HERE.most).then_some(())
    });
    fleet.stop("n1");
    let (data, file) = (fleet.path().join("n1"), fleet.path().join("backup"));
    tenure("cluster backup").arg(&file).arg("--data-dir").arg(&data).ok();
    fill(&file);
    fs::remove_dir_all(&data).unwrap();
    let restore = tenure("cluster restore --id n1 --longest-lease 1s --yes").arg(&file);
    restore.arg("--data-dir").arg(&data).ok();
    fleet.start("n1");
    fleet.is_whole();

    let is_remembered = || !fleet.tenure("history cleanup --json").run().out.is_empty();
    assert!(is_remembered());
    fleet.finishes_jobs(10);
    assert!(!is_remembered());
    assert_eq!(migrate(&fleet), "");
}

/// As in `/var/tmp`, where users without a home have their elections. Thirty days last a second here.
#[test]
fn elections_in_files_outlive_the_daily_cleaning() {
    let (dir, journal) = (tempfile::tempdir().unwrap(), std::sync::Arc::default());
    let (cleaned, rule) = (dir.path().join("tmp"), dir.path().join("tmp.conf"));
    let url = format!("file://{}/tenure", cleaned.display());
    let migrate = || tenure("run migrate --once-per v7 -- echo migrates").url(&url).ok().out;
    assert_eq!(migrate(), "migrates\n");
    let start = |id| Wrapper::spawn(dir.path(), &journal, id, "web", &format!("--url {url}"), MEEK);
    let mut service = start("first");
    let token = service.says("child_started").number("token");

    let rubbish = cleaned.join("tenure/rubbish");
    fs::write(&rubbish, "").unwrap();
    fs::write(&rule, format!("q {} - - - 1s\n", cleaned.display())).unwrap();
    until("the cleaning", || {
        assert!(
            Command::new("systemd-tmpfiles").arg("--clean").arg(&rule).status().unwrap().success()
        );
        (!rubbish.exists()).then_some(())
    });
    assert_eq!(migrate(), "");
    let next = start("second");
    next.says("standby");
    assert!(service.events().iter().all(|line| line.event != "demoting"));
    service.process.kill();
    assert_safe!(next.says("elected").number("token") > token);
}
