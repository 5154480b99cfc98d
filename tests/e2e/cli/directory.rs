//! Elections in a directory, which use kernel file locks and need no node or daemon.

use std::{path::Path, sync::Arc, time::Duration};

use rustix::process::Signal;
use serde_json::Value;
use tenure_testkit::assert_safe;

use crate::support::{
    Candidate, DEMO, FailoverTimes, exclusivity, finally, journal::Journal, tenure,
};

fn url(dir: &Path) -> String {
    format!("file://{}/locks", dir.display())
}

#[test]
fn killed_holder_is_replaced_immediately_but_a_paused_one_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let url = url(dir.path());
    let journal = Arc::new(Journal::default());
    let _check = finally(|| exclusivity::check(&journal));
    let start = |id: &str| Candidate::start(id, &url, "--ttl 1s", dir.path(), &journal);
    let mut times = FailoverTimes::new(Duration::from_secs(1));
    let mut holder = start("c0");
    let mut token = holder.wait_for("elected").number("token");
    for round in 1..=3 {
        let standby = start(&format!("c{round}"));
        standby.wait_for("waiting");
        let killed_at = holder.process.kill();
        let elected = standby.wait_for("elected");
        times.record(killed_at, elected.mono_ns);
        assert_safe!(elected.number("token") > token);
        token = elected.number("token");
        holder = standby;
    }
    times.assert_fast();

    // A kernel lock does not expire, so no other candidate leads while the holder could still
    // resume.
    let mut standby = start("c4");
    standby.wait_for("waiting");
    let from = journal.position();
    holder.process.signal(Signal::STOP);
    tenure(&format!("leader {DEMO}")).url(&url).run().expect(0);
    std::thread::sleep(Duration::from_secs(2));
    let has_successor = journal.lines()[from..].iter().any(|line| line.event == "elected");
    holder.process.signal(Signal::CONT);
    assert_eq!(holder.wait_from(from, "lost").number("token"), token);
    // Only the `lost` event lets the exclusivity check prove an overlap.
    assert!(!has_successor);
    holder.process.kill();
    standby.wait_from(from, "elected");
    standby.process.request_stop(Signal::TERM);
    assert_eq!(standby.process.exit_code(), 0);
}

#[test]
fn read_only_commands_create_no_files() {
    let dir = tempfile::tempdir().unwrap();
    let missing_url = url(dir.path());
    for args in ["leader demo", "leader demo --wait 1s", "watch demo", "doctor"] {
        let output = tenure(args).url(&missing_url).run().expect(2);
        output.assert_error(&["no such directory", &missing_url]);
    }
    let existing_url = format!("file://{}", dir.path().display());
    tenure("leader demo").url(&existing_url).run().expect(1);
    let doctor = tenure("doctor --json").url(&existing_url).run().json();
    let checks = doctor["store"]["checks"].as_array().unwrap().iter();
    let failed_checks: Vec<_> = checks.filter(|check| check["good"] == false).collect();
    // The latency check depends on the test host.
    assert!(failed_checks.iter().all(|check| check["check"] == "latency"), "{failed_checks:?}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn file_store_reports_the_leader_but_has_no_quorum_features() {
    let dir = tempfile::tempdir().unwrap();
    let url = url(dir.path());
    let journal = Arc::new(Journal::default());
    let holder = Candidate::start("c0", &url, "--ttl 1s --value here:1", dir.path(), &journal);
    let token = holder.wait_for("elected").number("token");
    let response = tenure(&format!("leader {DEMO} --json --wait 20s")).url(&url).ok().json();
    assert_eq!(
        (&response["leader"]["id"], &response["leader"]["token"]),
        (&"c0".into(), &token.into())
    );
    assert_eq!(response["leader"]["value"], "here:1");
    for args in ["history demo", "leader demo --all", "watch"] {
        tenure(args).url(&url).run().expect(2).assert_error(&["quorum of Tenure nodes"]);
    }
    assert!(tenure("status demo").url(&url).ok().out.contains("led by c0 (here:1)"));
    let all = tenure("ls --json").url(&url).ok().json();
    assert_eq!((&all[0]["leader"]["id"], &all[0]["candidates"]), (&"c0".into(), &Value::Null));
    tenure("status other").url(&url).run().expect(6).assert_error(&["other not found"]);
    let relative = tenure(&format!("leader {DEMO}")).url("file://locks").run().expect(2);
    relative.assert_error(&["full path", "file:///var/lock/jobs"]);
    let foreign = tenure(&format!("leader {DEMO}")).url("gopher://h").run().expect(2);
    foreign.assert_error(&["gopher", "file:///directory"]);
    let with_requirement = format!("{url}?require=queue");
    let refused = tenure(&format!("leader {DEMO}")).url(&with_requirement).run().expect(5);
    refused.assert_error(&["requires queue", "has no queue"]);
}

/// Uses a tmpfs in a private mount namespace.
#[test]
fn doctor_detects_a_full_disk() {
    // Out of space, then out of inodes.
    for (size, fill) in [
        ("size=16k", "head -c 100000 /dev/zero >\"$1/full\""),
        ("nr_inodes=9", "i=0; while : >\"$1/$i\"; do i=$((i + 1)); done"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let script = format!(
            "mount -t tmpfs -o {size} tmpfs \"$1\" && ({fill}) 2>/dev/null; \
             exec \"$2\" doctor --json --url \"file://$1\""
        );
        let mut doctor = std::process::Command::new("unshare");
        doctor.args(["-m", "sh", "-c", &script, "sh"]).arg(dir.path());
        let output = doctor.arg(env!("CARGO_BIN_EXE_tenure")).output().unwrap();
        let report: Value =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        let checks = report["store"]["checks"].as_array().unwrap();
        let directory = checks.iter().find(|check| check["check"] == "directory").unwrap();
        assert!(directory["found"].as_str().unwrap().contains("No space left"), "{directory}");
        assert_eq!(output.status.code(), Some(1));
    }
}
