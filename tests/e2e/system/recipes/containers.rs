//! `docs/containers.md`: the recipes on a real Podman, and the command lines of the Compose file.

use std::path::Path;

use serde_json::Value;
use tenure_testkit::assert_safe;

use super::{page::Recipe, postgres_or_redis::START_POSTGRES, sandbox::Sandbox};
use crate::support::finally;

const PAGE: &str = include_str!("../../../../docs/containers.md");
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Keeps all of Podman's state inside the sandbox, and builds the image `worker`. Its program ignores
/// SIGTERM and appends its token to a shared file.
const PODMAN: &str = r#"set -e
mount -t tmpfs none /var/lib
mount -t tmpfs none /var/tmp
umount -Rl /sys/fs/cgroup || :
mount -t cgroup2 -o ro none /sys/fs/cgroup
mkdir -p /srv/shared image/bin image/srv
cat >/etc/containers/containers.conf <<END
[containers]
cgroups = "disabled"
netns = "host"
default_ulimits = []
volumes = ["/srv/shared:/shared", "/lib:/lib:ro", "/lib64:/lib64:ro"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
lock_type = "file"
END
[ -e /lib64 ] || sed -i 's|, "/lib64:/lib64:ro"||' /etc/containers/containers.conf
printf '[storage]\ndriver="vfs"\nrunroot="/run/c"\ngraphroot="/var/lib/c"\n' >/etc/containers/storage.conf
cp /bin/busybox image/bin/sh
cat >image/srv/work <<'END'
#!/bin/sh
trap '' TERM
while :; do echo "$TENURE_TOKEN" >>/shared/tokens; usleep 10000; done
END
ln -s sh image/bin/usleep
chmod +x image/srv/work
tar -C image -c . | podman import --quiet --change 'ENV PATH=/bin' - worker
podman run --rm worker /bin/sh -c true"#;

fn sandbox_with_podman() -> Option<Sandbox> {
    let sandbox = Sandbox::without_certificates()?;
    sandbox.ok(PODMAN);
    Some(sandbox)
}

fn has_standby(sandbox: &Sandbox) -> bool {
    let status: Value = serde_json::from_str(&sandbox.ok("tenure status worker --json")).unwrap();
    !status["waiting"][0].is_null()
}

fn tokens(sandbox: &Sandbox) -> Vec<u64> {
    sandbox.read("shared/tokens").lines().filter_map(|line| line.parse().ok()).collect()
}

/// Waits until a tenure after `token` has worked for long enough to expose an overlap.
#[track_caller]
fn wait_for_successor(sandbox: &Sandbox, token: u64) -> u64 {
    let later_records =
        |sandbox: &Sandbox| tokens(sandbox).into_iter().filter(|other| *other > token).count();
    sandbox.wait_until("work of the next leader", |sandbox| later_records(sandbox) >= 30);
    tokens(sandbox).into_iter().max().unwrap()
}

/// Like [`wait_for_successor`], and asserts that there was no overlap.
#[track_caller]
fn wait_for_sole_successor(sandbox: &Sandbox, token: u64) -> u64 {
    let _check = finally(|| assert_safe!(tokens(sandbox).is_sorted(), "two containers worked"));
    wait_for_successor(sandbox, token)
}

#[test]
fn a_container_started_by_local_podman_is_dead_before_its_successor_starts() {
    let Some(mut sandbox) = sandbox_with_podman() else { return };
    let mut recipe = Recipe::from_page(PAGE, "A container as the command");
    let line = recipe.next_block().replace("--forever", "--forever --drain-timeout 1s");
    sandbox.start("a", &line);
    let mut token = wait_for_successor(&sandbox, 0);
    sandbox.start("b", &line);
    sandbox.wait_until("a standby", has_standby);

    sandbox.ok("tenure transfer worker --to b");
    token = wait_for_sole_successor(&sandbox, token);
    sandbox.signal("b", "KILL");
    wait_for_sole_successor(&sandbox, token);
}

/// Demonstrates the hazard that `docs/containers.md` warns about.
#[test]
fn a_container_started_by_a_daemon_outlives_its_tenure() {
    let Some(mut sandbox) = sandbox_with_podman() else { return };
    sandbox.start("daemon", "podman system service --time 0 unix:///run/engine.sock");
    let remote = "podman --url unix:///run/engine.sock";
    sandbox.wait_until("the daemon", |sandbox| sandbox.sh(&format!("{remote} images")).is_some());
    let mut recipe = Recipe::from_page(PAGE, "A container as the command");
    let line = recipe.next_block().replace("podman", remote);
    sandbox.start("a", &line);
    let token = wait_for_successor(&sandbox, 0);
    sandbox.start("b", &line);
    sandbox.signal("a", "KILL");
    wait_for_successor(&sandbox, token);
    assert!(!tokens(&sandbox).is_sorted());
}

#[test]
fn with_tenure_inside_the_work_ends_with_the_container() {
    let Some(mut sandbox) = sandbox_with_podman() else { return };
    let mut recipe = Recipe::from_page(PAGE, "Tenure inside the container");
    let line = recipe.next_block().replace("/usr/bin/tenure", "/usr/local/bin/.tenure");
    sandbox.start("a", &line);
    let token = wait_for_successor(&sandbox, 0);
    let leader = sandbox.ok("podman ps --quiet");
    sandbox.start("b", &line);
    sandbox.wait_until("a standby", has_standby);
    sandbox.ok(&format!("kill -KILL $(podman inspect -f {{{{.State.Pid}}}} {})", leader.trim()));
    wait_for_sole_successor(&sandbox, token);
}

#[test]
fn dockerfile_builds_an_image_that_hands_over() {
    let Some(mut sandbox) = sandbox_with_podman() else { return };
    // The program under test is too large to copy into each layer, so it is mounted, and the image
    // has only a script that runs it.
    sandbox.write("ops/tenure", "#!/bin/sh\nexec /under-test \"$@\"\n");
    let mut recipe = Recipe::from_page(PAGE, "Build an image");
    sandbox.write("ops/Dockerfile", recipe.take_file("Dockerfile"));
    sandbox.ok(recipe.next_block());
    let line = recipe.next_block().replace("--rm", "--rm -v /usr/local/bin/.tenure:/under-test");
    sandbox.start("a", &line);
    let token = wait_for_successor(&sandbox, 0);
    let leader = sandbox.ok("podman ps --quiet");
    sandbox.start("b", &line);
    sandbox.wait_until("a standby", has_standby);
    sandbox.ok(&format!("kill $(podman inspect -f {{{{.State.Pid}}}} {})", leader.trim()));
    wait_for_sole_successor(&sandbox, token);
}

fn compose_services(sandbox: &Sandbox, name: &str) -> Value {
    let compose = Path::new(ROOT).join("target/servers/deployment/bin/docker-compose");
    let file = Path::new(ROOT).join("examples/compose").join(name);
    let config = sandbox.ok(&format!("{compose:?} --file {file:?} config --format json"));
    serde_json::from_str::<Value>(&config).unwrap()["services"].take()
}

/// A service's command line. All containers share one network and one file system here.
fn command_line(service: &Value, words: &Value) -> String {
    let environment = service["environment"].as_object().into_iter().flatten();
    let environment = environment.map(|(key, value)| format!("{key}={} ", quoted(value)));
    let entrypoint = service["entrypoint"].as_array().cloned();
    let all = entrypoint.unwrap_or_else(|| vec!["tenure".into()]);
    let all = all.iter().chain(words.as_array().unwrap()).map(quoted).collect::<Vec<_>>();
    let mut line = format!("env {}{}", environment.collect::<String>(), all.join(" "));
    for volume in service["volumes"].as_array().unwrap() {
        let path = Path::new("/srv/volumes").join(volume["source"].as_str().unwrap());
        line = line.replace(volume["target"].as_str().unwrap(), path.to_str().unwrap());
    }
    line.replace("$$", "$")
}

#[track_caller]
fn assert_one_works_and_hands_over(sandbox: &Sandbox, [a, b]: [&str; 2]) {
    let is_working = |sandbox: &Sandbox, replica: &str| sandbox.log(replica).contains(" works");
    sandbox.wait_until("a worker", |sandbox| is_working(sandbox, a) || is_working(sandbox, b));
    let (leader, standby) = if is_working(sandbox, a) { (a, b) } else { (b, a) };
    // Not a safety check: the standby rightly takes over if a stall outlasts the lease.
    assert!(!is_working(sandbox, standby));
    sandbox.signal(leader, "TERM");
    sandbox.wait_until("the other worker", |sandbox| is_working(sandbox, standby));
}

#[test]
fn the_command_lines_of_the_compose_file_for_postgres_elect_one_replica() {
    let Some(mut sandbox) = Sandbox::without_nodes() else { return };
    let services = compose_services(&sandbox, "postgres.yaml");
    let script = |name: &str| command_line(&services[name], &services[name]["command"]);
    sandbox.ok("echo 10.0.0.9 db >>/etc/hosts");
    sandbox.start("db", START_POSTGRES);
    // The image creates a database with the name of its user.
    let [user, password] = ["POSTGRES_USER", "POSTGRES_PASSWORD"]
        .map(|name| services["db"]["environment"][name].as_str().unwrap());
    let create =
        format!("psql postgres://{user}:{password}@db/postgres -c 'CREATE DATABASE {user}'");
    sandbox.wait_until("PostgreSQL", |sandbox| sandbox.sh(&create).is_some());
    sandbox.ok(&script("install"));
    for (service, replicas) in [("app", ["a", "b"]), ("worker", ["c", "d"])] {
        assert_eq!(services[service]["deploy"]["replicas"], replicas.len());
        for replica in replicas {
            sandbox.start(replica, &script(service));
        }
        assert_one_works_and_hands_over(&sandbox, replicas);
    }
}

#[test]
fn the_command_lines_of_the_compose_file_elect_one_worker() {
    let Some(mut sandbox) = Sandbox::without_nodes() else { return };
    let services = compose_services(&sandbox, "compose.yaml");
    sandbox.ok("for n in 1 2 3; do echo 10.0.0.$n n$n; done >>/etc/hosts");
    let script = |service: &str, words: &Value, address: &str| {
        command_line(&services[service], words).replace("0.0.0.0", address)
    };

    for (node, address) in [("n1", "10.0.0.1"), ("n2", "10.0.0.2"), ("n3", "10.0.0.3")] {
        sandbox.start(node, &script(node, &services[node]["command"], address));
    }
    sandbox.ok(&script("install", &services["install"]["command"], ""));
    let replicas = ["a", "b"];
    assert_eq!(services["worker"]["deploy"]["replicas"], replicas.len());
    for replica in replicas {
        sandbox.start(replica, &script("worker", &services["worker"]["command"], ""));
    }
    assert_eq!(services["scheduler"]["deploy"]["replicas"], 2);
    for replica in ["c", "d"] {
        sandbox.start(replica, &script("scheduler", &services["scheduler"]["command"], ""));
    }
    let health_check = services["n1"]["healthcheck"]["test"].as_array().unwrap()[2..].into();
    sandbox.wait_until("a healthy node", |sandbox| {
        sandbox.sh(&script("n1", &health_check, "")).is_some()
    });

    assert_one_works_and_hands_over(&sandbox, replicas);

    let heartbeats = |sandbox: &Sandbox| {
        let logs = sandbox.log("c") + &sandbox.log("d");
        Vec::from_iter(logs.lines().filter(|line| line.starts_with("heartbeat")).map(str::to_owned))
    };
    sandbox.wait_until("two heartbeats", |sandbox| heartbeats(sandbox).len() >= 2);
    let mut ticks = heartbeats(&sandbox);
    ticks.sort();
    assert_safe!(ticks.windows(2).all(|pair| pair[0] != pair[1]), "a tick ran twice");
}

fn quoted(word: &Value) -> String {
    format!("'{}'", word.as_str().unwrap().replace('\'', "'\\''"))
}
