//! Scheduled jobs and schedulers: two hosts have the same setup, and only one does the work.

use tenure_testkit::assert_safe;

use super::{page::Recipe, sandbox::Sandbox};

/// Adds the `app` user and mounts an empty `/run`.
const ADD_APP_USER: &str = "grep -v ^app: /etc/passwd >passwd\n\
    echo 'app:*:4711:4711::/srv/app:/bin/sh' >>passwd\n\
    mount --bind passwd /etc/passwd\n\
    mount -t tmpfs none /run";

const HOSTS: [&str; 2] = ["a", "b"];

/// Installs the recipes' job, which appends a line to a file.
fn install_job(stage: &Sandbox) {
    stage.write("app/nightly", "#!/bin/sh\necho done >>/srv/app/done\n");
    stage.ok("chown -R 4711 /srv/app");
}

fn run_count(stage: &Sandbox) -> usize {
    stage.read("app/done").lines().count()
}

/// Asserts that both hosts trigger the job but only one runs it, and that both do without Tenure.
#[track_caller]
fn assert_runs_once(stage: &mut Sandbox, start: impl Fn(&mut Sandbox, &str)) {
    HOSTS.iter().for_each(|host| start(stage, host));
    stage.wait_for_history("nightly", HOSTS.len());
    assert_safe!(run_count(stage) <= 1, "the job ran twice");
    assert_eq!(run_count(stage), 1);
    HOSTS.iter().for_each(|host| stage.signal(host, "KILL"));
    stage.without_tenure();
    HOSTS.iter().for_each(|host| start(stage, host));
    stage.wait_until("job on each host", |stage| run_count(stage) == 1 + HOSTS.len());
}

#[test]
fn cron_on_two_hosts_runs_a_job_once() {
    let Some(mut stage) = Sandbox::new() else { return };
    let mut recipe = Recipe::of("Cron on several hosts");
    install_job(&stage);
    stage.fake_time_for("cron", "/usr/sbin/cron");
    let crontab = recipe.take_file("/etc/cron.d/nightly");
    assert_runs_once(&mut stage, |stage, host| {
        stage.write(&format!("{host}/cron.d/nightly"), crontab);
        let script = format!(
            "{ADD_APP_USER}\nmkdir -p tabs\n: >crontab\nmount --bind crontab /etc/crontab\n\
             mount --bind cron.d /etc/cron.d\nmount --bind tabs /var/spool/cron/crontabs\n\
             exec cron -f"
        );
        stage.write(&format!("{host}/boot"), &script);
        stage.start(host, "unshare --mount sh -e boot");
    });
}

/// Each host runs a real systemd as PID 1.
#[test]
fn systemd_timers_on_two_hosts_run_a_job_once() {
    let Some(mut stage) = Sandbox::new() else { return };
    let mut recipe = Recipe::of("systemd timers");
    install_job(&stage);
    let units = [
        ("nightly.service", recipe.take_file("/etc/systemd/system/nightly.service")),
        ("nightly.timer", recipe.take_file("/etc/systemd/system/nightly.timer")),
        // The test cannot wait for three o'clock.
        ("nightly.timer.d/soon.conf", "[Timer]\nOnActiveSec=1ms\nAccuracySec=1ms\n"),
        ("timers.target", "[Unit]\n"),
        ("basic.target", "[Unit]\n"),
        ("sysinit.target", "[Unit]\n"),
        ("shutdown.target", "[Unit]\n"),
    ];
    let find_cgroup2 = "awk '$3 == \"cgroup2\" { print $2; exit }' /proc/mounts";
    let groups = stage.ok(find_cgroup2).trim().to_owned();
    if groups.is_empty() || stage.sh("test -x /lib/systemd/systemd").is_none() {
        return crate::support::skip_test("systemd does not run here");
    }
    let group = format!("{groups}/tenure-recipe-{}", std::process::id());
    stage.ok(&format!("mkdir {group}"));
    assert_runs_once(&mut stage, |stage, host| {
        for (name, text) in units {
            stage.write(&format!("{host}/system/{name}"), text);
        }
        let script = format!(
            "{ADD_APP_USER}\nmount --bind system /etc/systemd/system\nmount -t cgroup2 none /sys/fs/cgroup\n\
             mount --bind /dev/null /dev/console\n\
             export container=recipe SYSTEMD_UNIT_PATH=/etc/systemd/system\n\
             SYSTEMD_OFFLINE=1 systemctl enable nightly.timer\n\
             exec /lib/systemd/systemd --system --unit=timers.target"
        );
        stage.write(&format!("{host}/boot"), &script);
        let namespaces = "--mount --uts --pid --fork --kill-child --mount-proc --cgroup";
        let enter = format!(
            "own=$(mktemp -d -p {group}); echo $$ >$own/cgroup.procs; exec unshare {namespaces} sh -e boot"
        );
        stage.start(host, &format!("sh -ec '{enter}'"));
    });
    HOSTS.iter().for_each(|host| stage.signal(host, "KILL"));
    stage.wait_until("end of both", |stage| {
        stage.sh(&format!("find {group} -depth -type d -exec rmdir {{}} +")).is_some()
    });
}

/// Asserts that only one of two schedulers is active, that the other takes over when it is killed,
/// and that both are active without Tenure. `sent` counts the tasks that they have sent.
#[track_caller]
fn assert_single_scheduler(
    stage: &mut Sandbox,
    line: &str,
    election: &str,
    sent: impl Fn(&Sandbox) -> usize,
) {
    HOSTS.iter().for_each(|host| stage.start(host, line));
    stage.wait_until("work of the leader", |stage| sent(stage) > 0);
    let leader = stage.ok(&format!("tenure leader {election} -q")).trim().to_owned();
    stage.signal(&leader, "KILL");
    stage.wait_until("work of the next one", |stage| sent(stage) > 1);
    assert_eq!(sent(stage), 2, "both have worked");
    let second = HOSTS.into_iter().find(|host| *host != leader).unwrap();
    stage.signal(second, "TERM");
    stage.wait_for_history(election, 2);
    stage.without_tenure();
    // The fake clock restarts at the same time, and Celery would remember that it already ran.
    stage.ok("rm -f /srv/*/celerybeat-schedule*");
    HOSTS.iter().for_each(|host| stage.start(host, line));
    stage.wait_until("work of both", |stage| sent(stage) == 4);
}

#[test]
fn only_one_of_two_celery_beats_sends_tasks() {
    let Some(mut stage) = Sandbox::new() else { return };
    let mut recipe = Recipe::of("Celery beat");
    stage.start_redis();
    stage.fake_time_for("celery", "/usr/bin/python3 -m celery");
    let tasks = recipe.take_file("tasks.py");
    for host in HOSTS.iter().chain(&["worker"]) {
        stage.write(&format!("{host}/tasks.py"), tasks);
    }
    assert_single_scheduler(&mut stage, recipe.next_block(), "beat", |stage| {
        stage.queued("celery")
    });
    stage.start("worker", "celery -A tasks worker --pool solo --loglevel warning");
    let written = |stage: &Sandbox| stage.log("worker").matches("the report is written").count();
    stage.wait_until("work of a worker", |stage| written(stage) == 4);
}

#[test]
fn only_one_of_two_clocks_enqueues_sidekiq_jobs() {
    let Some(mut stage) = Sandbox::new() else { return };
    let mut recipe = Recipe::of("Sidekiq");
    stage.start_redis();
    stage.fake_time_for("ruby", "/usr/bin/ruby");
    let jobs = recipe.take_file("jobs.rb");
    let clock = recipe.take_file("clock.rb");
    for host in HOSTS.iter().chain(&["worker"]) {
        stage.write(&format!("{host}/jobs.rb"), jobs);
        stage.write(&format!("{host}/clock.rb"), clock);
    }
    assert_single_scheduler(&mut stage, recipe.next_block(), "clock", |stage| {
        stage.queued("queue:default")
    });
    stage.start("worker", "sidekiq -r ./jobs.rb");
    let written =
        |stage: &Sandbox| stage.log("worker").matches("the report of 03:00 is written").count();
    stage.wait_until("work of a worker", |stage| written(stage) == 4);
}
