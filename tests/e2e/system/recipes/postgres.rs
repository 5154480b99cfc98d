//! Real PostgreSQL servers, one of which is the primary.

use std::{process::Command, time::Duration};

use super::{page::Recipe, sandbox::Sandbox};

const HOSTS: [&str; 2] = ["10.0.0.11", "10.0.0.12"];
/// Allows for two elections, a promotion and a base backup.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// Two hosts, each with its own `/srv/pg`.
struct Servers {
    sandbox: Sandbox,
}

impl Servers {
    /// The command line that runs `script` on a host as the `postgres` user.
    fn command_on(&self, host: &str, script: &str) -> String {
        let number = host.rsplit('.').next().unwrap();
        self.sandbox.write(&format!("{number}/typed"), script);
        format!(
            "unshare --mount sh -ec 'mount --bind /srv/pg-{number} /srv/pg; exec setpriv \
                 --reuid=postgres --regid=postgres --init-groups sh -e /srv/{number}/typed'"
        )
    }

    fn sql(&self, host: &str, query: &str) -> Option<String> {
        let output = self
            .sandbox
            .sh(&format!("psql -XqAt -U postgres -h {host} -d postgres -c \"{query}\""))?;
        Some(output.trim().to_owned())
    }

    fn is_primary(&self, host: &str) -> bool {
        self.sql(host, "select pg_is_in_recovery()").as_deref() == Some("f")
    }

    fn wait_for_primary(&self, host: &str) {
        self.sandbox.wait_within(FAILOVER_TIMEOUT, &format!("primary at {host}"), |_| {
            self.is_primary(host)
        });
    }

    /// A stall can cause another failover, so only two primaries at once are a safety violation.
    fn assert_follows(&self, standby: &str, primary: &str) {
        let is_promoted = self.is_primary(standby);
        tenure_testkit::assert_safe!(!(is_promoted && self.is_primary(primary)), "two primaries");
        assert!(!is_promoted, "{standby} has replaced {primary}");
    }

    /// Not a safety check: these servers replicate asynchronously, so a stall can lose a note.
    fn wait_for_notes(&self, host: &str, notes: &str) {
        self.sandbox.wait_within(FAILOVER_TIMEOUT, &format!("{notes:?} at {host}"), |_| {
            self.sql(host, "select string_agg(note, ' ' order by note) from notes").as_deref()
                == Some(notes)
        });
    }

    fn write(&self, host: &str, note: &str) {
        let result = self.sql(host, &format!("insert into notes values ('{note}')"));
        assert!(result.is_some(), "{note} cannot be written at {host}");
    }

    fn start(&mut self, host: &str, line: &str) {
        let line = self.command_on(host, &format!("exec {line}"));
        self.sandbox.start(host, &line);
    }

    /// Sends these signals to all processes in the host's mount namespace.
    fn signal(&self, host: &str, signals: &str) {
        let script = format!(
            "mine=$(readlink /proc/$(cat /srv/{host}/pid)/ns/mnt)\n\
             for signal in {signals}; do for process in /proc/[0-9]*; do\n\
             [ \"$(readlink $process/ns/mnt)\" != \"$mine\" ] || kill -$signal ${{process#/proc/}} || :\n\
             done; done"
        );
        self.sandbox.ok(&script);
    }

    /// Stops all processes before killing them, so that none can spawn another in between.
    fn kill(&self, host: &str) {
        self.signal(host, "STOP STOP KILL");
    }

    /// Kills the primary's host once `pg/position` covers all of its commits.
    fn kill_after_publishing(&self, host: &str) {
        let written = self.sql(host, "select pg_current_wal_flush_lsn()").unwrap();
        self.sandbox.wait_until("record of the position", |sandbox| {
            let record = sandbox.sh("tenure config get pg/position").unwrap_or_default();
            let lsn = record.split([':', ' ']).nth(1).unwrap_or_default();
            self.sql(host, &format!("select '{lsn}'::pg_lsn >= '{written}'")).as_deref()
                == Some("t")
        });
        self.kill(host);
    }

    fn start_and_expect_refusal(&mut self, host: &str, line: &str) {
        let log_len = self.sandbox.log(host).len();
        self.start(host, line);
        self.sandbox.wait_within(FAILOVER_TIMEOUT, "refusal", |sandbox| {
            tenure_testkit::assert_safe!(!self.is_primary(host), "a stale standby was promoted");
            sandbox.log(host)[log_len..].contains("but commits reach")
        });
    }
}

#[test]
fn only_an_up_to_date_server_is_promoted_and_the_old_primary_rejoins() {
    let Some(sandbox) = Sandbox::new() else { return };
    let mut recipe = Recipe::from_title("A PostgreSQL primary");
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let member = std::fs::read_to_string(root.join("examples/postgres-primary/member.sh")).unwrap();
    sandbox.write("member.sh", &member);
    let programs = sandbox.ok("ls -dv /usr/lib/postgresql/*/bin | tail -n 1").trim().to_owned();
    for name in ["initdb", "postgres", "pg_ctl", "pg_isready", "pg_rewind", "pg_basebackup", "psql"]
    {
        sandbox.install_script(name, &format!("exec {programs}/{name} \"$@\""));
    }
    sandbox.install_script("member.sh", "exec /srv/member.sh \"$@\"");
    sandbox
        .ok("mkdir /srv/pg /srv/pg-11 /srv/pg-12; chown postgres /srv/pg*; chmod 700 /srv/pg-*; \
              mkdir -m 777 /run/postgresql");
    let mut servers = Servers { sandbox };
    let [a, b] = HOSTS;

    let block = recipe.next_block();
    let (prepare, start_primary) = block.trim().rsplit_once('\n').unwrap();
    let start_replica = recipe.next_block().trim();
    // The hosts share a network namespace here, so each server binds only its own address.
    for host in HOSTS {
        let config = format!("listen_addresses = '{host}'\nunix_socket_directories = ''\n");
        servers.sandbox.write(&format!("pg-{}/own.conf", &host[7..]), &config);
    }
    let config = "echo \"include_if_exists '/srv/pg/own.conf'\" >>/srv/pg/data/postgresql.conf";
    let prepare = servers.command_on(a, &format!("{prepare}\n{config}"));
    servers.sandbox.ok(&prepare);
    servers.start(a, start_primary);
    servers.wait_for_primary(a);
    servers.sql(a, "create table notes (note text)").unwrap();
    servers.write(a, "1");
    servers.start(b, start_replica);
    servers.wait_for_notes(b, "1");

    // The host of the primary is lost.
    servers.kill(a);
    servers.wait_for_primary(b);
    servers.write(b, "2");
    servers.start(a, start_primary);
    servers.wait_for_notes(a, "1 2");
    servers.assert_follows(a, b);

    // The primary is paused for longer than its lease. It receives no writes afterwards.
    servers.signal(b, "STOP");
    servers.wait_for_primary(a);
    servers.write(a, "3");
    servers.signal(b, "CONT");
    servers.wait_for_notes(b, "1 2 3");
    servers.assert_follows(b, a);

    // A server that is behind is not promoted, even if it is the only one.
    servers.kill(b);
    // Regression: after a restart, the primary published an empty position, which counted as zero.
    servers.sandbox.ok(&servers.command_on(a, "exec pg_ctl stop -D /srv/pg/data"));
    servers.wait_for_primary(a);
    servers.write(a, "4");
    servers.kill_after_publishing(a);
    servers.start_and_expect_refusal(b, start_replica);
    servers.start(a, start_primary);
    servers.wait_for_primary(a);
    servers.wait_for_notes(b, "1 2 3 4");
    servers.assert_follows(b, a);

    // An operator promotes a lagging survivor on purpose, and gives up what it lacks.
    servers.kill(b);
    servers.write(a, "lost");
    servers.kill_after_publishing(a);
    servers.start_and_expect_refusal(b, start_replica);
    let readme = include_str!("../../../../examples/postgres-primary/README.md");
    for line in readme.lines().filter(|line| line.starts_with("tenure config rm")) {
        servers.sandbox.ok(line);
    }
    servers.wait_for_primary(b);
    servers.write(b, "5");
    let log_len = servers.sandbox.log(a).len();
    servers.start(a, start_primary);
    servers.wait_for_notes(a, "1 2 3 4 5");

    // Control: a promotion that bypasses the election causes split brain. First wait until a has
    // finished following the leader, or that step would undo the promotion.
    servers
        .sandbox
        .wait_until("a follows", |sandbox| sandbox.log(a)[log_len..].contains("following"));
    let promote = servers.command_on(a, "exec pg_ctl promote -D /srv/pg/data");
    servers.sandbox.ok(&promote);
    servers.wait_for_primary(a);
    assert!(servers.is_primary(b));
    servers.write(a, "6 at a");
    servers.write(b, "6 at b");
}

/// A short run of `postgres_faults.py`, which prints any safety violation itself.
#[test]
fn synchronous_replication_loses_no_acknowledged_commit() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut run = Command::new(root.join("tests/e2e/system/recipes/postgres_faults.py"));
    run.args([env!("CARGO_BIN_EXE_tenure"), "--faults"]);
    run.args(["switchover", "both_copies_missing", "unseen_timeline"]);
    assert!(run.status().unwrap().success());
}
