//! Scheduled jobs and schedulers: two hosts have the same setup, and only one does the work.

use tenure_testkit::assert_safe;

use super::{
    page::{Recipe, certificate_access},
    sandbox::Sandbox,
};

/// Adds the `app` user and mounts an empty `/run`.
const ADD_APP_USER: &str = "grep -v ^app: /etc/passwd >passwd\n\
    echo 'app:*:4711:4711::/srv/app:/bin/sh' >>passwd\n\
    mount --bind passwd /etc/passwd\n\
    mount -t tmpfs none /run";

const HOSTS: [&str; 2] = ["a", "b"];

/// Installs the recipes' job, which appends a line to a file, and gives its user the certificate.
fn install_job(sandbox: &Sandbox) {
    sandbox.write("app/nightly", "#!/bin/sh\necho done >>/srv/app/done\n");
    sandbox.ok("chown -R 4711 /srv/app");
    sandbox.ok("sed -i /^app:/d /etc/group && echo app:x:4711: >>/etc/group");
    // The mode that docs/three-machines.md sets.
    sandbox.ok(&format!("chmod 600 {}/*", super::CERTS));
    sandbox.ok(certificate_access());
}

fn run_count(sandbox: &Sandbox) -> usize {
    sandbox.read("app/done").lines().count()
}

/// Asserts that both hosts trigger the job but only one runs it, and that both do without Tenure.
#[track_caller]
fn assert_runs_once(sandbox: &mut Sandbox, start: impl Fn(&mut Sandbox, &str)) {
    // The history cannot show that both are done: a host that finds the job finished does not contend.
    let script = "unset LD_PRELOAD FAKETIME\n/usr/local/bin/.tenure \"$@\"\necho >>/srv/app/exits";
    sandbox.install_script("tenure", script);
    HOSTS.iter().for_each(|host| start(sandbox, host));
    sandbox.wait_until("exit on each host", |it| it.read("app/exits").len() == HOSTS.len());
    assert_safe!(run_count(sandbox) <= 1, "the job ran twice");
    assert_eq!(run_count(sandbox), 1);
    HOSTS.iter().for_each(|host| sandbox.signal(host, "KILL"));
    sandbox.without_tenure();
    HOSTS.iter().for_each(|host| start(sandbox, host));
    sandbox.wait_until("job on each host", |sandbox| run_count(sandbox) == 1 + HOSTS.len());
}

#[test]
fn cron_on_two_hosts_runs_a_job_once() {
    let Some(mut sandbox) = Sandbox::new() else { return };
    let mut recipe = Recipe::from_title("Cron on several hosts");
    install_job(&sandbox);
    sandbox.fake_time_for("cron", "/usr/sbin/cron");
    let crontab = recipe.take_file("/etc/cron.d/nightly");
    assert_runs_once(&mut sandbox, |sandbox, host| {
        sandbox.write(&format!("{host}/cron.d/nightly"), crontab);
        let script = format!(
            "{ADD_APP_USER}\nmkdir -p tabs\n: >crontab\nmount --bind crontab /etc/crontab\n\
             mount --bind cron.d /etc/cron.d\nmount --bind tabs /var/spool/cron/crontabs\n\
             exec cron -f"
        );
        sandbox.write(&format!("{host}/boot"), &script);
        sandbox.start(host, "unshare --mount sh -e boot");
    });
}

/// Each host runs a real systemd as PID 1.
#[test]
fn systemd_timers_on_two_hosts_run_a_job_once() {
    let Some(mut sandbox) = Sandbox::new() else { return };
    let mut recipe = Recipe::from_title("systemd timers");
    install_job(&sandbox);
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
    let groups = sandbox.ok(find_cgroup2).trim().to_owned();
    if groups.is_empty() || sandbox.sh("test -x /lib/systemd/systemd").is_none() {
        return crate::support::skip_test("systemd does not run here");
    }
    let group = format!("{groups}/tenure-recipe-{}", std::process::id());
    sandbox.ok(&format!("mkdir {group}"));
    assert_runs_once(&mut sandbox, |sandbox, host| {
        for (name, text) in units {
            sandbox.write(&format!("{host}/system/{name}"), text);
        }
        let script = format!(
            "{ADD_APP_USER}\nmount --bind system /etc/systemd/system\nmount -t cgroup2 none /sys/fs/cgroup\n\
             mount --bind /dev/null /dev/console\n\
             export container=recipe SYSTEMD_UNIT_PATH=/etc/systemd/system\n\
             SYSTEMD_OFFLINE=1 systemctl enable nightly.timer\n\
             exec /lib/systemd/systemd --system --unit=timers.target"
        );
        sandbox.write(&format!("{host}/boot"), &script);
        let namespaces = "--mount --uts --pid --fork --kill-child --mount-proc --cgroup";
        let enter = format!(
            "own=$(mktemp -d -p {group}); echo $$ >$own/cgroup.procs; exec unshare {namespaces} sh -e boot"
        );
        sandbox.start(host, &format!("sh -ec '{enter}'"));
    });
    HOSTS.iter().for_each(|host| sandbox.signal(host, "KILL"));
    sandbox.wait_until("end of both", |sandbox| {
        sandbox.sh(&format!("find {group} -depth -type d -exec rmdir {{}} +")).is_some()
    });
}

/// Asserts that only one of two schedulers is active, that the other takes over when it is killed,
/// and that both are active without Tenure. `sent_count` counts the tasks that they have sent.
#[track_caller]
fn assert_single_scheduler(
    sandbox: &mut Sandbox,
    line: &str,
    election: &str,
    sent_count: impl Fn(&Sandbox) -> usize,
) {
    HOSTS.iter().for_each(|host| sandbox.start(host, line));
    sandbox.wait_until("work of the leader", |sandbox| sent_count(sandbox) > 0);
    let leader = sandbox.ok(&format!("tenure leader {election} -q")).trim().to_owned();
    sandbox.signal(&leader, "KILL");
    sandbox.wait_until("work of the next one", |sandbox| sent_count(sandbox) > 1);
    assert_eq!(sent_count(sandbox), 2, "each scheduler must have sent one task");
    let second = HOSTS.into_iter().find(|host| *host != leader).unwrap();
    sandbox.signal(second, "TERM");
    sandbox.wait_for_history(election, 2);
    sandbox.without_tenure();
    // The fake clock restarts at the same time, and Celery would remember that it already ran.
    sandbox.ok("rm -f /srv/*/celerybeat-schedule*");
    HOSTS.iter().for_each(|host| sandbox.start(host, line));
    sandbox.wait_until("work of both", |sandbox| sent_count(sandbox) == 4);
}

#[test]
fn only_one_of_two_celery_beats_sends_tasks() {
    let Some(mut sandbox) = Sandbox::new() else { return };
    let mut recipe = Recipe::from_title("Celery beat");
    sandbox.start_redis();
    let main = "import os, celery.apps.beat, celery.bin.celery, kombu.transport.redis\n\
        os.environ['FAKETIME'] = os.environ['START']\n\
        celery.bin.celery.main()";
    sandbox.write("celery_main.py", main);
    sandbox.fake_time_after_loading("celery", "/usr/bin/python3 /srv/celery_main.py");
    let tasks = recipe.take_file("tasks.py");
    for host in HOSTS.iter().chain(&["worker"]) {
        sandbox.write(&format!("{host}/tasks.py"), tasks);
    }
    assert_single_scheduler(&mut sandbox, recipe.next_block(), "beat", |sandbox| {
        sandbox.queue_len("celery")
    });
    sandbox.start("worker", "celery -A tasks worker --pool solo --loglevel warning");
    let report_count =
        |sandbox: &Sandbox| sandbox.log("worker").matches("the report is written").count();
    sandbox.wait_until("work of a worker", |sandbox| report_count(sandbox) == 4);
}

#[test]
fn only_one_of_two_clocks_enqueues_sidekiq_jobs() {
    let Some(mut sandbox) = Sandbox::new() else { return };
    let mut recipe = Recipe::from_title("Sidekiq");
    sandbox.start_redis();
    sandbox.write("set_clock.rb", "ENV['FAKETIME'] = ENV['START']");
    sandbox.fake_time_after_loading("ruby", "/usr/bin/ruby -r sidekiq -r /srv/set_clock.rb");
    let jobs = recipe.take_file("jobs.rb");
    let clock = recipe.take_file("clock.rb");
    for host in HOSTS.iter().chain(&["worker"]) {
        sandbox.write(&format!("{host}/jobs.rb"), jobs);
        sandbox.write(&format!("{host}/clock.rb"), clock);
    }
    assert_single_scheduler(&mut sandbox, recipe.next_block(), "clock", |sandbox| {
        sandbox.queue_len("queue:default")
    });
    sandbox.start("worker", "sidekiq -r ./jobs.rb");
    let report_count =
        |sandbox: &Sandbox| sandbox.log("worker").matches("the report of 03:00 is written").count();
    sandbox.wait_until("work of a worker", |sandbox| report_count(sandbox) == 4);
}
