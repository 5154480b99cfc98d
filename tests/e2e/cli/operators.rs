//! Operator commands: which store they search, and what they report.

use std::{io::Write, os::unix::fs::symlink, sync::Arc};

use rustix::process::Signal;

use crate::support::{
    DEMO, POLL_INTERVAL, TIMEOUT,
    cluster::ClusterSpec,
    command::run_until_prompt,
    dev::DevCluster,
    journal::Journal,
    process::{program, run_until_stderr, wait_timeout},
    tenure,
    wrapper::{FAST_TIMINGS, SLEEPER, Wrapper},
};

#[test]
fn common_mistakes_name_their_cause() {
    let cluster = ClusterSpec::new(2).with_args("--http=127.0.0.1:0").start();
    let standby = cluster.other_live_node(&[&cluster.leader().id]);
    cluster.wait_for_candidate(&standby);
    let typo = cluster.tenure(&format!("transfer {DEMO} --to n")).run().expect(6);
    typo.assert_error(&["no candidate is named n", &format!("did you mean {standby}?")]);

    let http = crate::support::web::HttpClient::of(&cluster, "n1").0;
    let ls = |url: &str| tenure("ls --timeout 2s").url(url).run().expect(3);
    ls(&format!("tenure://{http}")).assert_error(&["this is an HTTP port"]);
    for args in ["leader dmeo", "leader dmeo --all"] {
        let typo = cluster.tenure(args).run().expect(1).err;
        assert!(typo.contains("check the name") && !typo.contains("vacant"), "{typo}");
    }
    tenure("logs").run().expect(2).assert_error(&["try history, jobs or watch"]);
}

#[test]
fn elections_are_found_in_both_files_and_dev_cluster() {
    let dev = DevCluster::start("--nodes 1 --ttl 1s");
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join("tenure")).unwrap();
    symlink(dev.dir(), home.path().join("tenure/dev")).unwrap();
    let local_tenure = |args: &str| {
        let call = tenure(args).env("XDG_RUNTIME_DIR", home.path());
        call.elections_dir(&home.path().join("state"))
    };
    let dev_leader = local_tenure(&format!("leader {DEMO} -q")).ok();
    assert_eq!(dev_leader.out, "n1\n");
    let printed = local_tenure(&format!("leader {DEMO}")).ok().err;
    assert!(printed.contains("local cluster of tenure dev"), "{printed}");

    // The file store has no leader, but that says nothing about the unresponsive dev cluster.
    dev.record_kill("n1");
    local_tenure("dev pause n1").ok();
    local_tenure(&format!("leader {DEMO} --wait 300ms --timeout 500ms")).run().expect(3);
    local_tenure("dev resume n1").ok();

    // `tenure run` uses the file store even while `tenure dev` runs. Elections with the same name
    // in two stores are distinct, so use a separate journal.
    let journal = Arc::<Journal>::default();
    let worker = Wrapper::spawn(home.path(), &journal, "w1", "nightly", FAST_TIMINGS, SLEEPER);
    worker.wait_for_output("runs");
    let found = local_tenure("leader nightly --json").ok().json();
    assert_eq!(found["leader"]["id"], "w1", "{found}");
    assert!(found["place"].as_str().unwrap().starts_with("file://"), "{found}");
    assert!(local_tenure("status nightly").ok().out.contains("led by w1"));
    local_tenure("history nightly")
        .run()
        .expect(2)
        .assert_error(&["keeps no history", "led by w1"]);
    // Regression: these commands reported that the election never had a candidate.
    for args in
        ["resign nightly", "transfer nightly --to w2", "evict nightly --yes", "pause nightly"]
    {
        local_tenure(args).run().expect(6).assert_error(&[
            "nightly uses local files",
            "leader is w1",
            "SIGTERM",
        ]);
    }
    local_tenure("resign never-run")
        .run()
        .expect(6)
        .assert_error(&["election never-run not found"]);
    let all = local_tenure("ls --json").ok().json();
    let names: Vec<_> =
        all.as_array().unwrap().iter().map(|entry| entry["election"].as_str()).collect();
    assert_eq!(names, [Some("nightly"), Some(DEMO)], "{all}");

    // With the same name in both stores, the election that runs work is shown and the other is
    // mentioned.
    let second = Wrapper::spawn(home.path(), &journal, "w2", DEMO, FAST_TIMINGS, SLEEPER);
    second.wait_for_output("runs");
    let both = local_tenure(&format!("leader {DEMO}")).ok();
    assert!(both.out.starts_with("w2 "), "{both:?}");
    assert!(both.err.contains("has an election of that name"), "{both:?}");
    let rival = local_tenure(&format!("lock {DEMO} -n {FAST_TIMINGS} -- echo ran")).run();
    let stderr = rival.assert_excluded_by(&second.wait_for("child_started")).expect(124).err;
    assert!(stderr.contains("the leader is w2") && stderr.contains("--dir"), "{stderr}");
    // Once `tenure dev` is down, only the file store is searched.
    dev.record_shutdown();
    local_tenure("dev down").ok();
    assert_eq!(local_tenure("leader nightly -q").ok().out, "w1\n");
    let vacant = local_tenure("leader never-run").run().expect(1).err;
    assert!(vacant.contains("no leader") && vacant.contains("on this machine"), "{vacant}");
    worker.process.request_stop(Signal::TERM);
    second.process.request_stop(Signal::TERM);
}

/// Regression: the job was missing from the dashboard, and the advice was to run it the same way again.
#[test]
fn work_beside_a_local_cluster_says_how_to_use_it() {
    let dev = DevCluster::start("--nodes 1 --ttl 15s");
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join("tenure")).unwrap();
    symlink(dev.dir(), home.path().join("tenure/dev")).unwrap();
    let local_tenure = |args: &str| {
        let call = tenure(args).env("XDG_RUNTIME_DIR", home.path());
        call.env("XDG_STATE_HOME", home.path()).elections_dir(&home.path().join("state"))
    };
    let flag = format!("--dir {}/tenure/dev", home.path().display());
    let crontab = home.path().join("crontab");
    std::fs::write(&crontab, "# tenure: daily\n0 3 * * * true\n").unwrap();
    let cron = format!("cron {} --name app --run daily", crontab.display());
    let hints = |args: &str| local_tenure(args).ok().err.matches(&flag).count();
    for args in ["run nightly --once-per v1 -- true", "lock a -- true", &cron] {
        assert_eq!(hints(args), 1, "{args}");
    }
    assert_eq!(local_tenure("lock a -q -- true").ok().err, "");
    assert_eq!(hints("lock a --json -- true"), 0);
    tenure_test_support::wait_until("advice for the cluster", || hints("jobs") == 1);
    assert_eq!(hints(&format!("run report --once-per v1 {flag} -- true")), 0);
    let jobs = local_tenure(&format!("jobs {flag}")).ok().out;
    assert!(jobs.contains("report") && !jobs.contains("nightly"), "{jobs}");

    dev.record_shutdown();
    local_tenure("dev down").ok();
    tenure_test_support::wait_until("no hint", || hints("lock a -- true") == 0);
}

#[test]
fn check_top_and_doctor_report_cluster_health() {
    let mut cluster = ClusterSpec::new(3).start();
    let leader = cluster.leader();
    let check = |args: &str| cluster.tenure(&format!("check {args}")).run();
    let healthy = check(DEMO).expect(0);
    assert!(healthy.out.starts_with(&format!("OK: {DEMO} is led by {}", leader.id)), "{healthy:?}");
    assert!(healthy.out.contains(&format!(" | '{DEMO} leaders'=1 ")), "{healthy:?}");
    assert!(check(&format!("{DEMO} --standbys 5")).expect(1).out.starts_with("WARNING: "));
    assert!(check(&format!("{DEMO} nobody")).expect(2).out.starts_with("CRITICAL: nobody: "));
    assert!(check("").expect(0).out.contains("3 of 3 voters are reachable, failure tolerance 1"));
    assert!(check("--no-such-flag").expect(3).out.starts_with("UNKNOWN: "));
    // A threshold this high could never trigger a warning.
    assert!(check(&format!("{DEMO} --changes 32")).expect(3).out.starts_with("UNKNOWN: "));
    let unreachable =
        tenure("check demo --timeout 300ms").url("tenure://127.0.0.1:1").run().expect(3);
    assert!(unreachable.out.starts_with("UNKNOWN: demo: cannot connect"), "{unreachable:?}");

    let frame = cluster.tenure("top --once").ok().out;
    for part in ["3 of 3 voters reachable", DEMO, &leader.id, "quorum leader", "q quit"] {
        assert!(frame.contains(part), "{part} is not in {frame}");
    }
    assert!(tenure("explain 122").ok().out.contains("alarm"));
    tenure("explain rubbish").run().expect(6).assert_error(&["rubbish"]);

    // Kill one node, then a second one, after which the leader is unknown.
    let followers: Vec<_> = cluster.names().into_iter().filter(|name| *name != leader.id).collect();
    cluster.kill(&followers[0]);
    let url = cluster.url_of(std::slice::from_ref(&leader.id));
    let check = || tenure("check").url(&url).run();
    let started = std::time::Instant::now();
    while check().code != Some(1) {
        assert!(started.elapsed() < TIMEOUT, "{:?}", check());
        std::thread::sleep(POLL_INTERVAL);
    }
    assert!(check().out.contains("one failure from losing the quorum"));
    cluster.kill(&followers[1]);
    while check().code != Some(2) {
        assert!(started.elapsed() < TIMEOUT * 2, "{:?}", check());
        std::thread::sleep(POLL_INTERVAL);
    }
    // Regression: responsive nodes without a quorum were reported as healthy.
    cluster.wait_for_view("unknown");
    let doctor = cluster.tenure_at(&leader.id, "doctor").run().expect(3);
    doctor.assert_error(&["the leader is unknown", "no quorum"]);
    // A candidate that starts now reports what it is waiting for.
    let late_candidate = cluster.candidate("late", std::slice::from_ref(&leader.id), "");
    assert!(late_candidate.wait_for("unanswered").text("reason").contains("quorum"));
    let mut join_command = program();
    join_command.args(["node", "--id", "n9", "--listen", "127.0.0.1:0"]);
    join_command.args(["--join", cluster.address(&leader.id), "--data-dir"]);
    join_command.arg(cluster.path().join("n9"));
    run_until_stderr(join_command, "has not admitted it");
}

/// Uses `script` to provide a terminal.
#[test]
fn ctrl_c_aborts_confirmation_prompt() {
    let cluster = ClusterSpec::new(1).start();
    let leader = cluster.leader();
    let (mut terminal, printed) =
        run_until_prompt(&format!("evict {DEMO} --url {}", cluster.url()));
    terminal.stdin.as_mut().unwrap().write_all(b"\x03").unwrap();
    let status = wait_timeout(&mut terminal, TIMEOUT).expect("the command exits");
    assert_eq!(status.code(), Some(130), "{printed}");
    cluster.assert_all_report(&leader);
}
