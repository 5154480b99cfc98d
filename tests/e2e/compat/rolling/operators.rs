//! An operator's commands on a store that released and current processes share.

use std::{path::Path, sync::Arc, time::Duration};

use rustix::process::Signal;
use tenure_test_support::wait_until;
use tenure_testkit::servers::{Postgres, Redis};

use super::{CURRENT_BINARY, released_binary};
use crate::support::{
    journal::Journal,
    process::program_at,
    tenure,
    wrapper::{OverlapDetector, SLEEPER, Wrapper},
};

fn assert_one_leader_under_every_command(old: &Path, url: &str) {
    let dir = tempfile::tempdir().unwrap();
    let (journal, detector) = (Arc::<Journal>::default(), OverlapDetector::new(dir.path()));
    let start = |program: &Path, id| {
        let (args, script) = (format!("--forever --ttl 4s --url {url}"), detector.script(SLEEPER));
        Wrapper::with_program(program_at(program), dir.path(), &journal, id, "web", &args, &script)
    };
    let run = |args: &str| tenure(args).url(url).run();
    let status = || run("status web --json").json();
    let wait_for_standby = |id: &str| {
        wait_until(id, || status()["waiting"].as_array().unwrap().iter().any(|it| it["id"] == id));
    };
    // The released program sets the store up.
    let mut released = start(old, "old");
    released.wait_for_output("runs");
    let first = start(Path::new(CURRENT_BINARY), "new1");
    wait_for_standby("new1");
    run("resign web").expect(0);
    wait_for_standby("old");
    run("transfer web --to old").expect(0);
    run("pause web").expect(0);
    run("resume web").expect(0);

    // A released leader may win again after its eviction.
    let token = status()["leader"]["token"].as_u64();
    run("evict web --yes --timeout 30s").expect(0);
    released.wait_for("lost");
    wait_until("the next tenure", || status()["leader"]["token"].as_u64() > token);
    released.process.request_stop(Signal::TERM);
    released.process.wait();
    first.wait_for_output("runs");
    wait_until("its successor", || status()["leader"]["id"] == "new1");

    let _released = start(old, "old");
    let second = start(Path::new(CURRENT_BINARY), "new2");
    wait_for_standby("new2");
    run("transfer web --to new2").expect(0);
    second.wait_for_output("runs");
    for command in ["resign", "evict --yes", "pause", "evict --yes", "resume", "evict --yes"] {
        wait_until("a leader", || command == "resume" || status()["view"] == "led");
        let output = run(&format!("{command} web --timeout 30s"));
        assert!(matches!(output.code, Some(0 | 1)), "{output:?}");
    }
    wait_until("a leader", || status()["view"] == "led");
    for command in ["ls", "status web", "leader web"] {
        let output =
            program_at(old).args(command.split(' ')).args(["--url", url]).output().unwrap();
        assert!(output.status.success() && !output.stdout.contains(&b'!'), "{output:?}");
    }
}

#[test]
fn on_postgres() {
    let Some(old) = released_binary() else { return };
    assert_one_leader_under_every_command(&old, &Postgres::start(&[]).unwrap().url());
}

#[test]
fn on_redis() {
    let Some(old) = released_binary() else { return };
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &["save", ""]).unwrap();
    assert_one_leader_under_every_command(&old, &server.url_for(Duration::from_secs(4)));
}
