//! Elections in a directory: no node, no daemon, the kernel's locks.

use std::{path::Path, sync::Arc, time::Duration};

use rustix::process::Signal;
use serde_json::Value;
use tenure_testkit::assert_safe;

use crate::support::{Candidate, DEMO, Pace, exclusivity, journal::Journal, tenure};

fn url(dir: &Path) -> String {
    format!("file://{}/locks", dir.display())
}

#[test]
fn a_killed_holder_is_succeeded_at_once_and_a_paused_one_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let (url, journal) = (url(dir.path()), Arc::new(Journal::default()));
    let start = |id: &str| Candidate::start(id, &url, "--ttl 1s", dir.path(), &journal);
    let mut pace = Pace::of(Duration::from_secs(1));
    let mut holder = start("c0");
    let mut token = holder.says("elected").number("token");
    for round in 1..=3 {
        let waiting = start(&format!("c{round}"));
        waiting.says("waiting");
        let killed = holder.process.kill();
        let elected = waiting.says("elected");
        pace.add(killed, elected.mono_ns);
        assert_safe!(elected.number("token") > token);
        token = elected.number("token");
        holder = waiting;
    }
    pace.judge();

    // A kernel lock does not run out: nobody leads beside a process that could go on.
    let mut waiting = start("c4");
    waiting.says("waiting");
    let mark = journal.mark();
    holder.process.signal(Signal::STOP);
    tenure(&format!("leader {DEMO}")).url(&url).run().expect(0);
    std::thread::sleep(Duration::from_secs(2));
    assert!(journal.lines()[mark..].iter().all(|line| line.event != "elected"));
    holder.process.signal(Signal::CONT);
    assert_eq!(holder.says_from(mark, "lost").number("token"), token);
    holder.process.kill();
    waiting.says_from(mark, "elected");
    waiting.process.ask_to_stop(Signal::TERM);
    assert_eq!(waiting.process.exit_code(), 0);
    exclusivity::check(&journal);
}

#[test]
fn who_only_looks_makes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let missing = url(dir.path());
    for words in ["leader demo", "leader demo --wait 1s", "watch demo", "doctor"] {
        let done = tenure(words).url(&missing).run().expect(2);
        done.explains(&["no such directory", &missing]);
    }
    let here = format!("file://{}", dir.path().display());
    tenure("leader demo").url(&here).run().expect(1);
    let doctor = tenure("doctor --json").url(&here).run().json();
    let checks = doctor["store"]["checks"].as_array().unwrap().iter();
    let bad: Vec<_> = checks.filter(|check| check["good"] == false).collect();
    // How fast this machine answers is another matter.
    assert!(bad.iter().all(|check| check["check"] == "answers"), "{bad:?}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn a_directory_tells_who_leads_and_nothing_more() {
    let dir = tempfile::tempdir().unwrap();
    let (url, journal) = (url(dir.path()), Arc::new(Journal::default()));
    let holder = Candidate::start("c0", &url, "--ttl 1s --value here:1", dir.path(), &journal);
    let token = holder.says("elected").number("token");
    let shown = tenure(&format!("leader {DEMO} --json --wait 20s")).url(&url).ok().json();
    assert_eq!((&shown["leader"]["id"], &shown["leader"]["token"]), (&"c0".into(), &token.into()));
    assert_eq!(shown["leader"]["value"], "here:1");
    for words in ["history demo", "leader demo --all", "watch"] {
        tenure(words).url(&url).run().expect(2).explains(&["quorum of Tenure nodes"]);
    }
    assert!(tenure("status demo").url(&url).ok().out.contains("led by c0 (here:1)"));
    let all = tenure("ls --json").url(&url).ok().json();
    assert_eq!((&all[0]["leader"]["id"], &all[0]["candidates"]), (&"c0".into(), &Value::Null));
    tenure("status other").url(&url).run().expect(6).explains(&["no election other"]);
    let relative = tenure(&format!("leader {DEMO}")).url("file://locks").run().expect(2);
    relative.explains(&["full path", "file:///var/lock/jobs"]);
    let foreign = tenure(&format!("leader {DEMO}")).url("gopher://h").run().expect(2);
    foreign.explains(&["gopher", "file:///directory"]);
    let demands = format!("{url}?require=queue");
    let refused = tenure(&format!("leader {DEMO}")).url(&demands).run().expect(5);
    refused.explains(&["requires queue", "has no queue"]);
}

/// On a disk of its own, which only this test sees.
#[test]
fn a_full_disk_is_found_before_somebody_contends_there() {
    // No room for bytes, and none for one more file.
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
        let told = doctor.arg(env!("CARGO_BIN_EXE_tenure")).output().unwrap();
        let sheet: Value =
            serde_json::from_slice(&told.stdout).unwrap_or_else(|_| panic!("{told:?}"));
        let checks = sheet["store"]["checks"].as_array().unwrap();
        let directory = checks.iter().find(|check| check["check"] == "directory").unwrap();
        assert!(directory["found"].as_str().unwrap().contains("No space left"), "{directory}");
        assert_eq!(told.status.code(), Some(1));
    }
}
