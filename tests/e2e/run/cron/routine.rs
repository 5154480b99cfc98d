//! A week of routine work raises no critical alarm, and each real failure raises one.

use std::{
    sync::mpsc::{RecvTimeoutError, channel},
    thread,
};

use tenure_testkit::servers::Postgres;

use super::{kills::kill_container, *};
use crate::support::{
    ports::free_address,
    prometheus::Prometheus,
    wrapper::{SLEEPER, Wrapper},
};

/// Without `--expect-every`, a job would take over a minute to become overdue.
const DEADLINE: Duration = Duration::from_secs(20);
/// Longer than the alert rules wait, on their faster clock.
const BACKOFF: Duration = Duration::from_secs(7);
/// Longer than the leases of the service and of the job `slow`.
const OUTAGE: Duration = Duration::from_secs(9);
const FLAGS: &str = "--name shop --on-failure ./hook";
/// Fails if there is a file `once`, and removes it.
const FAIL_ONCE: &str = "if [ -e once ]; then rm once; exit 1; fi";

impl Site {
    /// The file `NAME.fail` breaks a job, and the file `once` the next attempt of `sync`.
    fn write_crontab(&self, names: &[&str]) {
        let entry = |name| {
            format!(
                "# tenure: {name} --expect-every {DEADLINE:?}\n@every 3s echo >>{name}.runs; ! test -e {name}.fail\n"
            )
        };
        let sync = format!(
            "# tenure: sync --attempts 2 --backoff {BACKOFF:?}\n@every 15s echo >>sync.runs; {FAIL_ONCE}; ! test -e sync.fail\n"
        );
        self.write("crontab", &names.iter().map(entry).chain([sync]).collect::<String>());
    }

    #[track_caller]
    pub(super) fn wait_for_state(&self, name: &str, state: &str) {
        let has_state = || {
            self.tenure("jobs --json")
                .arg(name)
                .run()
                .out
                .contains(&format!("\"state\":\"{state}\""))
        };
        let found = tenure_test_support::poll(3 * DEADLINE, Duration::from_millis(250), || {
            has_state().then_some(())
        });
        assert!(found.is_some(), "not {state}: {:?}", self.tenure("jobs").arg(name).run());
    }

    fn wait_for_run(&self, name: &str) {
        let file = format!("{name}.runs");
        self.wait_for_lines(&file, self.lines(&file).len() + 1);
    }

    /// Starts each new replica before it stops an old one, so the old file runs after the last load.
    fn deploy(&self, replicas: &mut Vec<Process>, release: u32, names: &[&str]) {
        self.write_crontab(names);
        for number in 0..2 {
            replicas.push(self.start_with(&format!("replica-{release}-{number}"), FLAGS));
            self.wait_for_run("report");
            if replicas.len() > 2 {
                stop(replicas.remove(0));
            }
        }
    }

    fn start_agent(&self, address: &str) -> Process {
        let mut command = program();
        command.args(["agent", "--http", address, "--url", &self.url]);
        Process::start("agent", command, &self.dir.path().join("agent"), &Arc::default())
    }

    /// Returns what `tenure check --all` has called critical during `work`.
    fn alarms_during(&self, work: impl FnOnce()) -> Vec<String> {
        thread::scope(|scope| {
            let (working, has_ended) = channel::<()>();
            let monitor = scope.spawn(move || {
                let mut lines = Vec::new();
                while has_ended.recv_timeout(Duration::from_secs(1))
                    == Err(RecvTimeoutError::Timeout)
                {
                    lines.push(self.tenure("check --all").run().out);
                }
                assert!(lines.iter().any(|line| line.contains("retrying: sync")), "{lines:?}");
                lines.retain(|line| line.starts_with("CRITICAL"));
                lines
            });
            work();
            drop(working);
            monitor.join().unwrap()
        })
    }
}

/// Each part builds on the records of the one before. `set_store_up` stops or starts the store.
fn routine_week(url: String, set_store_up: impl FnMut(bool)) {
    let site = Site::new(Some(url), "", "");
    site.write("hook", "#!/bin/sh\necho $TENURE_ELECTION $TENURE_SLOT >>calls\n");
    Command::new("chmod").arg("755").arg(site.dir.path().join("hook")).status().unwrap();
    let mut replicas = Vec::new();
    site.deploy(&mut replicas, 1, &["report", "mail"]);
    let address = free_address();
    let mut agent = site.start_agent(&address);
    let prometheus = Prometheus::start(&[&address], &[], site.dir.path());

    let alarms = site.alarms_during(|| {
        site.write("once", "");
        site.tenure("pause mail").ok();
        add_remove_and_rename_jobs(&site, &mut replicas);
        site.tenure("cron crontab --name shop --run report").ok();
        restart_agent(&site, &mut agent, &address);
        paused_and_removed_jobs_outlast_their_deadline(&site, &replicas);
        site.tenure("resume mail").ok();
        rollback_restores_a_job_with_its_history(&site, &mut replicas);
    });
    assert_eq!(alarms, [""; 0]);
    let pages =
        prometheus.query(r#"max_over_time(ALERTS{severity="critical", alertstate="firing"}[1h])"#);
    assert!(pages[0].is_null(), "{pages}");
    assert_eq!(site.lines("calls"), [""; 0]);
    real_failures(&site, &prometheus, replicas);
    outages_and_a_kill(site.url.clone(), &prometheus, set_store_up);
}

fn add_remove_and_rename_jobs(site: &Site, replicas: &mut Vec<Process>) {
    site.deploy(replicas, 2, &["report", "mail", "added", "old-name"]);
    site.wait_for_run("old-name");
    site.deploy(replicas, 3, &["report", "mail", "new-name"]);
}

fn restart_agent(site: &Site, agent: &mut Process, address: &str) {
    agent.signal(Signal::TERM);
    agent.wait();
    sleep(BACKOFF);
    *agent = site.start_agent(address);
}

fn paused_and_removed_jobs_outlast_their_deadline(site: &Site, replicas: &[Process]) {
    sleep(DEADLINE);
    let line = site.tenure("check --all").ok().out;
    assert!(line.contains("paused: mail") && line.contains("removed: added, old-name"), "{line}");
    // All replicas of the new version take over, and the first one removes the job.
    let has_removed = |replica: &Process| replica.stderr().contains("removed job added");
    poll_until("the removal", || replicas.iter().any(has_removed).then_some(()));
}

fn rollback_restores_a_job_with_its_history(site: &Site, replicas: &mut Vec<Process>) {
    let runs = || site.tenure("jobs added --json").ok().json()["runs"].take();
    let last_run = runs().as_array().unwrap().last().cloned().unwrap();
    site.deploy(replicas, 4, &["report", "mail", "added"]);
    site.wait_for_state("added", "succeeded");
    assert!(runs().as_array().unwrap().contains(&last_run));
}

/// A job succeeds in each of three outages, which also stop a service. Then its replica is killed.
fn outages_and_a_kill(url: String, prometheus: &Prometheus, mut set_store_up: impl FnMut(bool)) {
    let site = Site::new(Some(url), "", "");
    site.write("crontab", &format!("# tenure: slow --ttl 8s --on-failure 'sh hook'\n@every 5s echo >>slow.runs; {WAIT_FOR_GATE}; rm gate\n"));
    site.write("hook", "echo $TENURE_RESULT >>calls");
    let _instances = ["web-a", "web-b"].map(|id| site.start_service(id));
    let replica = site.start("a");
    for round in 1..=4 {
        site.wait_for_lines("slow.runs", round);
        site.wait_for_lines("web.runs", round);
        poll_until("no alarm", || {
            site.tenure("check slow web").run().out.starts_with("OK").then_some(())
        });
        if round < 4 {
            set_store_up(false);
            site.write("gate", "");
            sleep(OUTAGE);
            set_store_up(true);
        }
    }
    let survivor = site.start("b");
    sleep(Duration::from_secs(3));
    assert_eq!(site.tenure("status web --json").ok().json()["work"]["last_failure"], Value::Null);
    assert_eq!(site.tenure("jobs slow --json").ok().json()["failed_runs"], 0);
    assert_eq!(site.lines("calls"), [""; 0]);

    kill_container(replica);
    prometheus.wait_for_alert("JobFailed", r#"election="slow""#);
    site.write("gate", "");
    wait_for_log(&survivor, "lost with its host");
    site.wait_for_lines("calls", 1);
    assert_eq!(site.lines("calls"), ["lost"]);
}

fn real_failures(site: &Site, prometheus: &Prometheus, replicas: Vec<Process>) {
    site.write("sync.fail", "");
    site.write("report.fail", "");
    site.wait_for_state("new-name", "removed");
    for name in ["report", "sync"] {
        prometheus.wait_for_alert("JobFailed", &format!("election={name:?}"));
        site.tenure("check").arg(name).run().expect(2);
    }
    replicas.into_iter().for_each(stop);
    let calls = site.lines("calls");
    assert!(calls.iter().any(|call| call.starts_with("sync ")), "{calls:?}");
    assert_eq!(BTreeSet::from_iter(&calls).len(), calls.len(), "{calls:?}");

    let job = site.tenure("jobs report --acknowledge --json").ok().json();
    assert_eq!(
        [&job["health"]["condition"], &job["last_run"]["result"]],
        ["acknowledged", "failed"]
    );
    prometheus.wait_until_resolved("JobFailed", r#"election="report""#);
    for name in ["report", "mail"] {
        site.wait_for_state(name, "overdue");
        prometheus.wait_for_alert("JobOverdue", &format!("election={name:?}"));
    }
    site.tenure("check old-name new-name").ok();
}

#[test]
fn routine_week_on_postgres() {
    let mut server = Postgres::start(&[]).unwrap();
    routine_week(server.url(), |is_up| {
        if is_up {
            server.restart().unwrap();
        } else {
            server.crash();
        }
    });
}

#[test]
fn routine_week_on_nodes() {
    let mut cluster = ClusterSpec::new(1).without_candidates().start();
    routine_week(cluster.url(), |is_up| {
        if is_up {
            cluster.start_node("n1");
        } else {
            cluster.kill("n1");
        }
    });
}

/// Regression: the flag was accepted and ignored.
#[test]
fn check_of_everything_counts_the_standbys_of_services() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let _leader = Wrapper::with_args(&cluster, "a", "--forever", SLEEPER);
    let check = || cluster.tenure("check --all --standbys 1").run().out;
    poll_until("a warning", || check().contains("no standby").then_some(()));
    let _standby = Wrapper::with_args(&cluster, "b", "--forever", SLEEPER);
    poll_until("no warning", || check().contains("1 of 1 services").then_some(()));
}

/// Regression: no hook ran for a slot that still had attempts when the next one began.
#[test]
fn next_slot_calls_the_hook_for_a_retry_that_never_came() {
    let site = Site::new(None, "", "");
    site.write("hook", "echo $TENURE_SLOT $TENURE_EXIT_CODE >>calls");
    let run = |slot| {
        site.tenure(&format!("run job --once-per {slot} --attempts 2 --backoff 1h --on-failure"))
            .arg("sh hook")
            .arg("--")
    };
    let mut command = program();
    command
        .args("run job --once-per v1 --attempts 2 --backoff 1h --url".split(' '))
        .args([&site.url, "--", "false"]);
    let _waiting = Process::start("a", command, &site.dir.path().join("a"), &Arc::default());
    site.wait_for_state("job", "retrying");
    for slot in ["v2", "v3"] {
        run(slot).arg("true").ok();
        assert_eq!(site.lines("calls"), ["v1 1"]);
    }
}

/// Regression: after a later version had been tried, the old release exited with 119.
#[test]
fn migration_survives_a_rollback_and_is_repeated_once() {
    let site = Site::new(None, "", "");
    let count = |slot: &str| site.lines("runs").iter().filter(|run| *run == slot).count();
    let _check = finally(|| assert_safe!(count("v1.10.0") <= 1 && count("v1.11.0") <= 2));
    site.write("migrate", &format!("echo $TENURE_SLOT >>runs; {FAIL_ONCE}"));
    let start =
        |args: &str| site.tenure(&format!("run migrate --once-per {args} -- sh migrate")).run();
    start("v1.10.0").expect(0);
    site.write("once", "");
    assert!(start("v1.11.0").expect(1).err.contains("--attempts 2"));
    assert!(start("v1.11.0").expect(119).err.contains("--attempts 2"));
    assert!(start("v1.10.0 -q").expect(0).err.contains("latest=v1.11.0"));
    start("v1.9.0").expect(119);
    thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| start("v1.11.0 --attempts 2").expect(0));
        }
    });
    assert_eq!(site.lines("runs"), ["v1.10.0", "v1.11.0", "v1.11.0"]);
}
