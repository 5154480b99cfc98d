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
        let mut command = program();
        command.args(["run", "web", "--forever", "--id", id, "--url", &self.url, "-c"]);
        command
            .arg("echo >>web.runs; test ! -e $TENURE_ID.fail && exec sleep 1000")
            .current_dir(self.dir.path());
        let instance = Process::start(id, command, &self.dir.path().join(id), &Arc::default());
        wait_for_log(&instance, "leadership");
        instance
    }

    /// Waits until this instance runs the service, and returns the status.
    fn wait_for_service(&self, id: &str) -> Value {
        poll_until(id, || {
            let status = self.tenure("status web --json").run().json();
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
