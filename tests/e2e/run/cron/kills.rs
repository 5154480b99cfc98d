//! A killed container is a failure, and an outage, an eviction or a deploy is none.

use tenure_testkit::servers::{Postgres, Redis};

use super::{failures::HOOK, *};

/// Kills all processes at once, as the end of a container does.
pub(super) fn kill_container(mut process: Process) {
    fn freeze(pid: u32) -> Vec<rustix::process::Pid> {
        // Its parent is stopped, and so cannot free the id.
        let id = rustix::process::Pid::from_raw(pid.try_into().unwrap()).unwrap();
        let _ = rustix::process::kill_process(id, Signal::STOP);
        children(pid).into_iter().flat_map(freeze).chain([id]).collect()
    }
    for pid in freeze(process.pid()) {
        let _ = rustix::process::kill_process(pid, Signal::KILL);
    }
    process.wait();
}

impl Site {
    /// An instance of the service `web`. The file `ID.fail` makes it crash.
    pub(super) fn start_service(&self, id: &str) -> Process {
        let instance = self.start_instance(id, &[]);
        wait_for_log(&instance, "leadership");
        instance
    }

    fn start_instance(&self, id: &str, flags: &[&str]) -> Process {
        let mut command = program();
        command.args(["run", "web", "--forever", "--id", id, "--url", &self.url]).args(flags);
        command
            .arg("-c")
            .arg("echo >>web.runs; test ! -e $TENURE_ID.fail && exec sleep 1000")
            .current_dir(self.dir.path());
        Process::start(id, command, &self.dir.path().join(id), &Arc::default())
    }

    /// Waits until this instance runs the service, and returns the status.
    fn wait_for_service(&self, id: &str) -> Value {
        self.wait_for_leader("web", id)
    }

    fn wait_for_leader(&self, election: &str, id: &str) -> Value {
        poll_until(id, || {
            let output = self.tenure("status --json").arg(election).run();
            let status: Value = serde_json::from_str(&output.out).ok()?;
            (status["leader"]["id"] == id && status["work"]["state"] == "running").then_some(status)
        })
    }
}

fn only_killed_leaders_are_failures(url: String) {
    let site = Site::new(Some(url), "", "");
    let mut leader = site.start_service("first");
    site.wait_for_service("first");
    for id in ["deploy", "eviction", "kill-1", "kill-2", "kill-3"] {
        let old = std::mem::replace(&mut leader, site.start_service(id));
        match id {
            "deploy" => old.signal(Signal::TERM),
            "eviction" => _ = site.tenure("evict web --yes").ok(),
            _ => {
                kill_container(old);
                site.wait_for_service(id);
                continue;
            }
        }
        site.wait_for_service(id);
        sleep(Duration::from_secs(3));
        assert_eq!(site.wait_for_service(id)["work"]["last_failure"], Value::Null, "{id}");
    }
    poll_until("a warning", || {
        let line = site.tenure("check --all").run().out;
        line.contains("repeated failures, last failure: killed or cut off on kill-2").then_some(())
    });
}

#[test]
fn killed_leaders_are_failures_on_postgres() {
    let server = Postgres::start(&[]).unwrap();
    only_killed_leaders_are_failures(server.url());
}

#[test]
fn killed_leaders_are_failures_on_redis() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &[]).unwrap();
    only_killed_leaders_are_failures(server.url_for(Duration::from_secs(5)));
}

#[test]
fn killed_leaders_are_failures_on_nodes() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    only_killed_leaders_are_failures(cluster.url());
}

#[test]
fn leader_that_does_not_return_from_an_outage_is_no_failure() {
    let server = Postgres::start(&[]).unwrap();
    let site = Site::new(Some(server.url()), "", "");
    let leader = site.start_service("a");
    site.wait_for_service("a");
    let _standby = site.start_service("b");
    server.freeze();
    kill_container(leader);
    sleep(Duration::from_secs(7));
    server.thaw();
    site.wait_for_service("b");
    sleep(Duration::from_secs(3));
    assert_eq!(site.wait_for_service("b")["work"]["last_failure"], Value::Null);
}

/// Regression: the service was critical for a minute after the handover.
#[test]
fn handover_to_an_instance_that_crashed_earlier_raises_no_alarm() {
    let server = Postgres::start(&[]).unwrap();
    let site = Site::new(Some(server.url()), "", "");
    site.write("a.fail", "");
    let _a = site.start_service("a");
    site.wait_for_lines("web.runs", 3);
    fs::remove_file(site.dir.path().join("a.fail")).unwrap();
    site.wait_for_lines("web.runs", 4);
    assert_eq!(
        site.wait_for_service("a")["work"]["restarting"],
        true,
        "it has worked nowhere else"
    );
    let _b = site.start_service("b");
    for id in ["b", "a"] {
        // The other instance may not be listed as a standby yet.
        poll_until("a handover", || {
            (site.tenure("resign web").run().code == Some(0)).then_some(())
        });
        assert_eq!(site.wait_for_service(id)["work"]["restarting"], false, "{id}");
    }
}

/// The job has no next tick that could find the lost run.
#[test]
fn one_survivor_calls_the_hook_unless_the_host_of_the_run_has() {
    for is_killed in [true, false] {
        let server = Postgres::start(&[]).unwrap();
        let (site, replica) = Site::with_running_job(server.url(), "--ttl 6s", "true");
        let survivors = ["b", "c"].map(|name| site.start_with(name, HOOK));
        if is_killed {
            kill_container(replica);
        } else {
            site.tenure("evict job --yes").ok();
        }
        site.wait_for_lines("calls", 1);
        sleep(Duration::from_secs(3));
        // A survivor that still waits for the result now calls the hook.
        survivors.into_iter().for_each(stop);
        assert_eq!(site.calls(), ["job crontab:3 lost 120"], "{is_killed}");
    }
}

/// Regression: the survivors stopped watching when it was too late to start the tick.
#[test]
fn run_that_is_killed_after_its_start_deadline_calls_the_hook() {
    let server = Postgres::start(&[]).unwrap();
    let (site, replica) = Site::with_running_job(server.url(), "--ttl 6s --wait 12s", "true");
    let _survivor = site.start_with("b", HOOK);
    sleep(Duration::from_secs(13));
    kill_container(replica);
    sleep(Duration::from_secs(6));
    site.wait_for_lines("calls", 1);
    assert_eq!(site.calls(), ["job crontab:3 lost 120"]);
}

/// Regression: the hook waited for the end of the next run, and was lost with that run's host.
#[test]
fn each_of_three_killed_runs_calls_the_hook_while_the_next_one_runs() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let entry = format!("@every 2s {LOG_TICK}; sleep 1000");
    let site = Site { url: cluster.url(), ..Site::with_hook("--ttl 5s", &entry) };
    let mut replica = site.start_with("0", HOOK);
    site.wait_for_lines("ticks", 1);
    // The second kill comes during the wait for the first run's result, and the third after the hooks.
    for (kills, calls) in [(1, 0), (2, 2), (3, 3)] {
        kill_container(replica);
        replica = site.start_with(&kills.to_string(), HOOK);
        site.wait_for_lines("ticks", kills + 1);
        site.wait_for_lines("calls", calls);
    }
    sleep(Duration::from_secs(2));
    assert_eq!(site.calls(), ["job crontab:3 lost 120"; 3]);
    kill_container(replica);
}

#[test]
fn hook_that_the_end_of_the_next_run_stops_is_called_again() {
    let site = Site::new(None, "", "");
    site.write(
        "hook",
        "test -e gate || { touch gate; exec sleep 1000; }; echo $TENURE_SLOT >>calls",
    );
    site.write("job", &format!("{LOG_TICK}; {WAIT_FOR_GATE}"));
    let start = |slot: &str| {
        let mut command = program();
        command.args(["run", "job", "--url", &site.url, "--once-per", slot, "--on-failure"]);
        command.args(["sh hook", "--", "sh", "job"]).current_dir(site.dir.path());
        Process::start(slot, command, &site.dir.path().join(slot), &Arc::default())
    };
    let first = start("v1");
    site.wait_for_lines("ticks", 1);
    kill_container(first);
    assert_eq!(start("v2").exit_code(), 0);
    assert_eq!(site.lines("calls"), ["v1"]);
}

/// Regression: a partition has no standby that could see its leader vanish.
#[test]
fn only_killed_holders_of_partitions_are_failures() {
    let server = Postgres::start(&[]).unwrap();
    let site = Site::new(Some(server.url()), "", "");
    let start = |id| site.start_instance(id, &["--partitions", "1"]);
    let mut leader = site.start_instance("first", &["--partitions", "1"]);
    site.wait_for_leader("web/0", "first");
    for id in ["deploy", "outage", "kill"] {
        let old = std::mem::replace(&mut leader, start(id));
        // A kill within two leases of an outage is blamed on the outage.
        sleep(Duration::from_secs(if id == "kill" { 12 } else { 3 }));
        match id {
            "deploy" => stop(old),
            "outage" => {
                server.freeze();
                kill_container(old);
                sleep(Duration::from_secs(7));
                server.thaw();
            }
            _ => kill_container(old),
        }
        site.wait_for_leader("web/0", id);
        sleep(Duration::from_secs(3));
        let failure = site.wait_for_leader("web/0", id)["work"]["last_failure"].take();
        assert_eq!(failure["reason"].as_str(), (id == "kill").then_some("vanished"), "{id}");
    }
}

#[test]
fn only_a_service_waits_for_its_database_to_be_created() {
    let server = Postgres::start(&[]).unwrap();
    let site = Site::new(Some(server.url().replace("/postgres?", "/later?")), "", "");
    site.tenure("run web -- true").run().assert_error(&["create the database"]);
    let mut command = program();
    command.args([
        "run",
        "web",
        "--forever",
        "--id",
        "a",
        "--url",
        &site.url,
        "--",
        "sleep",
        "1000",
    ]);
    let service = Process::start("a", command, &site.dir.path().join("a"), &Arc::default());
    wait_for_log(&service, "create the database");
    server.sql("CREATE DATABASE later").unwrap();
    site.wait_for_service("a");
}
