//! Jobs at a time of day, and schedulers: two hosts do the same, and one of them works.

use tenure_testkit::assert_safe;

use super::{page::Recipe, stage::Stage};

/// What people have in `/etc/passwd`, and what their machines do without.
const A_USER: &str = "grep -v ^app: /etc/passwd >passwd\n\
    echo 'app:*:4711:4711::/srv/app:/bin/sh' >>passwd\n\
    mount --bind passwd /etc/passwd\n\
    mount -t tmpfs none /run";

const HOSTS: [&str; 2] = ["a", "b"];

/// The job of the recipes: it leaves a line.
fn job(stage: &Stage) {
    stage.write("app/nightly", "#!/bin/sh\necho done >>/srv/app/done\n");
    stage.ok("chown -R 4711 /srv/app");
}

fn done(stage: &Stage) -> usize {
    stage.read("app/done").lines().count()
}

/// Both hosts come to the job, and one of them does it; without us both do.
#[track_caller]
fn is_done_once(stage: &mut Stage, start: impl Fn(&mut Stage, &str)) {
    HOSTS.iter().for_each(|host| start(stage, host));
    stage.had_leaders("nightly", HOSTS.len());
    assert_safe!(done(stage) <= 1, "the job ran twice");
    assert_eq!(done(stage), 1);
    HOSTS.iter().for_each(|host| stage.signal(host, "KILL"));
    stage.without_tenure();
    HOSTS.iter().for_each(|host| start(stage, host));
    stage.until("job on each host", |stage| done(stage) == 1 + HOSTS.len());
}

#[test]
fn cron_on_two_hosts_does_a_job_once() {
    let Some(mut stage) = Stage::new() else { return };
    let mut recipe = Recipe::of("Cron on several hosts");
    job(&stage);
    stage.at_night("cron", "/usr/sbin/cron");
    let table = recipe.file("/etc/cron.d/nightly");
    is_done_once(&mut stage, |stage, host| {
        stage.write(&format!("{host}/cron.d/nightly"), table);
        let script = format!(
            "{A_USER}\nmkdir -p tabs\n: >crontab\nmount --bind crontab /etc/crontab\n\
             mount --bind cron.d /etc/cron.d\nmount --bind tabs /var/spool/cron/crontabs\n\
             exec cron -f"
        );
        stage.write(&format!("{host}/boot"), &script);
        stage.start(host, "unshare --mount sh -e boot");
    });
}

/// A real systemd is the first process of each host.
#[test]
fn timers_of_systemd_on_two_hosts_do_a_job_once() {
    let Some(mut stage) = Stage::new() else { return };
    let mut recipe = Recipe::of("systemd timers");
    job(&stage);
    let units = [
        ("nightly.service", recipe.file("/etc/systemd/system/nightly.service")),
        ("nightly.timer", recipe.file("/etc/systemd/system/nightly.timer")),
        // The test cannot wait for three o'clock.
        ("nightly.timer.d/soon.conf", "[Timer]\nOnActiveSec=1ms\nAccuracySec=1ms\n"),
        ("timers.target", "[Unit]\n"),
        ("basic.target", "[Unit]\n"),
        ("sysinit.target", "[Unit]\n"),
        ("shutdown.target", "[Unit]\n"),
    ];
    let version_2 = "awk '$3 == \"cgroup2\" { print $2; exit }' /proc/mounts";
    let groups = stage.ok(version_2).trim().to_owned();
    if groups.is_empty() || stage.sh("test -x /lib/systemd/systemd").is_none() {
        return crate::support::cannot("systemd does not run here");
    }
    let group = format!("{groups}/tenure-recipe-{}", std::process::id());
    stage.ok(&format!("mkdir {group}"));
    is_done_once(&mut stage, |stage, host| {
        for (name, text) in units {
            stage.write(&format!("{host}/system/{name}"), text);
        }
        let script = format!(
            "{A_USER}\nmount --bind system /etc/systemd/system\nmount -t cgroup2 none /sys/fs/cgroup\n\
             mount --bind /dev/null /dev/console\n\
             export container=recipe SYSTEMD_UNIT_PATH=/etc/systemd/system\n\
             SYSTEMD_OFFLINE=1 systemctl enable nightly.timer\n\
             exec /lib/systemd/systemd --system --unit=timers.target"
        );
        stage.write(&format!("{host}/boot"), &script);
        let spaces = "--mount --uts --pid --fork --kill-child --mount-proc --cgroup";
        let enter = format!(
            "own=$(mktemp -d -p {group}); echo $$ >$own/cgroup.procs; exec unshare {spaces} sh -e boot"
        );
        stage.start(host, &format!("sh -ec '{enter}'"));
    });
    HOSTS.iter().for_each(|host| stage.signal(host, "KILL"));
    stage.until("end of both", |stage| {
        stage.sh(&format!("find {group} -depth -type d -exec rmdir {{}} +")).is_some()
    });
}

/// Two hosts start a scheduler; one works, the other one goes on when that is killed. `sent` counts
/// what they have done. Without us both work.
#[track_caller]
fn one_schedules(stage: &mut Stage, line: &str, election: &str, sent: impl Fn(&Stage) -> usize) {
    HOSTS.iter().for_each(|host| stage.start(host, line));
    stage.until("work of the leader", |stage| sent(stage) > 0);
    let leader = stage.ok(&format!("tenure leader {election} -q")).trim().to_owned();
    stage.signal(&leader, "KILL");
    stage.until("work of the next one", |stage| sent(stage) > 1);
    assert_eq!(sent(stage), 2, "both have worked");
    let second = HOSTS.into_iter().find(|host| *host != leader).unwrap();
    stage.signal(second, "TERM");
    stage.had_leaders(election, 2);
    stage.without_tenure();
    // The night is the same again, and Celery remembers that it has worked.
    stage.ok("rm -f /srv/*/celerybeat-schedule*");
    HOSTS.iter().for_each(|host| stage.start(host, line));
    stage.until("work of both", |stage| sent(stage) == 4);
}

#[test]
fn one_celery_beat_of_two_sends_tasks() {
    let Some(mut stage) = Stage::new() else { return };
    let mut recipe = Recipe::of("Celery beat");
    stage.start_redis();
    stage.at_night("celery", "/usr/bin/python3 -m celery");
    let tasks = recipe.file("tasks.py");
    for host in HOSTS.iter().chain(&["worker"]) {
        stage.write(&format!("{host}/tasks.py"), tasks);
    }
    one_schedules(&mut stage, recipe.typed(), "beat", |stage| stage.queued("celery"));
    stage.start("worker", "celery -A tasks worker --pool solo --loglevel warning");
    let written = |stage: &Stage| stage.log("worker").matches("the report is written").count();
    stage.until("work of a worker", |stage| written(stage) == 4);
}

#[test]
fn one_clock_of_two_gives_sidekiq_its_jobs() {
    let Some(mut stage) = Stage::new() else { return };
    let mut recipe = Recipe::of("Sidekiq");
    stage.start_redis();
    stage.at_night("ruby", "/usr/bin/ruby");
    let (jobs, clock) = (recipe.file("jobs.rb"), recipe.file("clock.rb"));
    for host in HOSTS.iter().chain(&["worker"]) {
        stage.write(&format!("{host}/jobs.rb"), jobs);
        stage.write(&format!("{host}/clock.rb"), clock);
    }
    one_schedules(&mut stage, recipe.typed(), "clock", |stage| stage.queued("queue:default"));
    stage.start("worker", "sidekiq -r ./jobs.rb");
    let written =
        |stage: &Stage| stage.log("worker").matches("the report of 03:00 is written").count();
    stage.until("work of a worker", |stage| written(stage) == 4);
}
