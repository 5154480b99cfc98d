//! Tenure's tables are emptied, dropped, restored or replicated under running processes.

use std::{fs, path::Path, process::Command, sync::Arc, thread::sleep, time::Duration};

use tenure_test_support::{poll, wait_until};
use tenure_testkit::{
    assert_safe_eq,
    proxy::Proxy,
    servers::{PgBouncer, Postgres},
};

use crate::support::{
    process::{Process, program},
    tenure,
    wrapper::{OverlapDetector, SLEEPER, Wrapper},
};

const DROP: &str = "DROP SCHEMA tenure CASCADE";
const TRUNCATE: &str =
    "TRUNCATE tenure.tenure_lease_line, tenure.tenure_lease, tenure.tenure_lease_slots";
/// A running process repairs the tables within two heartbeats of its first error.
const REPAIR_TIME: Duration = Duration::from_secs(13);

fn serve(dir: &Path, id: &str, url: &str) -> Wrapper {
    let args = format!("--forever --url {url}&schema=tenure");
    Wrapper::spawn(
        dir,
        &Arc::default(),
        id,
        "web",
        &args,
        &OverlapDetector::new(dir).script(SLEEPER),
    )
}

fn wait_for_starts(dir: &Path, count: usize, service: &Wrapper) {
    let detector = OverlapDetector::new(dir);
    let found = poll(Duration::from_secs(45), Duration::from_millis(100), || {
        (detector.tokens().len() >= count).then_some(())
    });
    assert!(found.is_some(), "{}", service.process.stderr());
    detector.assert_sequential(count);
}

fn shell(script: &str) {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Runs `test` for each item at the same time, since each mostly waits.
fn for_each<T: Send>(
    items: impl IntoIterator<Item = T>,
    test: impl Fn(T, &Path, &Postgres) + Sync,
) {
    let run =
        |item| test(item, tempfile::tempdir().unwrap().path(), &Postgres::start(&[]).unwrap());
    std::thread::scope(|scope| {
        for item in items {
            scope.spawn(|| run(item));
        }
    });
}

#[test]
fn running_service_returns_after_a_reset() {
    for_each([DROP, TRUNCATE], |reset, dir, server| {
        // Tables that are left over in `public` must not prevent the repair.
        tenure("lock web -- true").url(&format!("{}&schema=tenure", server.url())).ok();
        server.sql("CREATE TABLE public.tenure_lease (LIKE tenure.tenure_lease)").unwrap();
        let service = serve(dir, "web", &server.url());
        wait_for_starts(dir, 1, &service);
        assert!(!service.process.stderr().contains("grace period"), "the first use is immediate");
        wait_until(reset, || server.sql(reset).is_ok());
        wait_for_starts(dir, 2, &service);
    });
}

/// Regression: a running process created the tables again where they had been, and led there.
#[test]
fn repair_creates_no_second_place_to_elect() {
    for_each([("public", "tenure"), ("tenure", "public")], |(from, to), dir, server| {
        let args = format!("--forever --url {}&schema={from}", server.url());
        let service = Wrapper::spawn(dir, &Arc::default(), "a", "web", &args, SLEEPER);
        service.wait_for_output("runs");
        let moves = ["_line", "", "_slots"]
            .map(|it| format!("ALTER TABLE {from}.tenure_lease{it} SET SCHEMA {to};"));
        let script = format!("CREATE SCHEMA IF NOT EXISTS {to}; {}", moves.concat());
        wait_until("the move", || server.sql(&script).is_ok());
        wait_until("the cause", || {
            assert_safe_eq!(
                server.sql(&format!("SELECT to_regclass('{from}.tenure_lease')")).unwrap(),
                ""
            );
            service.process.stderr().contains(&format!("Use schema={to}"))
        });
    });
}

/// Regression: a rare job stayed unlisted until its next run, so no alarm would have noticed its absence.
#[test]
fn crontab_declares_its_jobs_again_after_a_reset() {
    for_each([DROP, TRUNCATE], |reset, dir, server| {
        let url = format!("{}&schema=tenure", server.url());
        fs::write(dir.join("crontab"), "# tenure: leap\n0 3 29 2 * true\n").unwrap();
        let mut cron = program();
        cron.args(["cron", "crontab", "--name", "shop", "--url", &url]).current_dir(dir);
        let _cron = Process::start("cron", cron, &dir.join("log"), &Arc::default());
        let is_listed = || tenure("jobs").url(&url).run().out.contains("leap");
        wait_until("the job", is_listed);
        wait_until(reset, || server.sql(reset).is_ok());
        wait_until("the job after the reset", is_listed);
    });
}

/// The former leader is cut off, so it works until its lease ends.
#[test]
fn new_process_outlasts_a_leader_from_before_the_reset() {
    let resets =
        [(DROP, false), (DROP, true), (TRUNCATE, false), ("DROP TABLE tenure.tenure_lease", false)];
    for_each(resets, |(reset, is_pooled), dir, server| {
        let pooler =
            is_pooled.then(|| PgBouncer::start(server, &["pool_mode = transaction"]).unwrap());
        let (url, port) =
            pooler.as_ref().map_or((server.url(), server.port()), |it| (it.url(), it.port()));
        let link = Proxy::start(port).unwrap();
        let old = serve(dir, "old", &link.url(&url, port));
        wait_for_starts(dir, 1, &old);
        link.blackhole();
        server.sql(reset).unwrap();
        wait_for_starts(dir, 2, &serve(dir, "new", &url));
    });
}

/// Regression: this SQL always recorded a first use, so the new process led at once.
#[test]
fn printed_sql_starts_a_grace_period_only_after_a_reset() {
    for_each([false, true], |is_pooled, dir, server| {
        let pooler =
            is_pooled.then(|| PgBouncer::start(server, &["pool_mode = transaction"]).unwrap());
        let (url, port) =
            pooler.as_ref().map_or((server.url(), server.port()), |it| (it.url(), it.port()));
        let refused = tenure("lock web -- true").url(&format!("{url}&schema=tenure&migrate=no"));
        let log = refused.run().expect(125).err;
        let script = log.split("run this: ").nth(1).unwrap().split("; next:").next().unwrap();
        server.sql(script).unwrap();
        let link = Proxy::start(port).unwrap();
        let old = serve(dir, "old", &link.url(&url, port));
        wait_for_starts(dir, 1, &old);
        assert!(!old.process.stderr().contains("grace period"), "the first use is immediate");
        link.blackhole();
        server.sql(&format!("{DROP}; {script}")).unwrap();
        let new = serve(dir, "new", &url);
        wait_for_starts(dir, 2, &new);
        assert!(new.process.stderr().contains("grace period"));
    });
}

/// The restore stalls before it creates the tables, and again before it loads their rows.
#[test]
fn repair_waits_for_a_restore() {
    let (dir, server) =
        (tempfile::tempdir().unwrap(), Postgres::start(&["max_prepared_transactions=1"]).unwrap());
    let (dir, url) = (dir.path(), &server.url());
    let _detector = OverlapDetector::new(dir);
    let job = || {
        tenure("run job --once-per v1 -- echo ran").url(&format!("{url}&schema=tenure")).ok().out
    };
    assert_eq!(job(), "ran\n");
    let service = serve(dir, "web", url);
    wait_for_starts(dir, 1, &service);
    let dump = dir.join("dump").display().to_string();
    server.sql("CREATE SCHEMA app").unwrap();
    shell(&format!("pg_dump -Fc -f {dump} '{url}'"));
    wait_until(DROP, || server.sql(&format!("DROP SCHEMA app; {DROP}")).is_ok());

    server.sql("BEGIN; CREATE SCHEMA app; PREPARE TRANSACTION 'stall'").unwrap();
    let mut restore = Command::new("pg_restore");
    restore.args(["--exit-on-error", "--section=pre-data", "-d", url, &dump]);
    let mut restore = Process::start("restore", restore, &dir.join("restore.log"), &Arc::default());
    wait_until("the cause", || service.process.stderr().contains("waiting for a restore"));
    server.sql("ROLLBACK PREPARED 'stall'").unwrap();
    assert_eq!(restore.exit_code(), 0, "{}", restore.stderr());
    let _newcomer = serve(dir, "newcomer", url);
    sleep(REPAIR_TIME);
    shell(&format!(
        "pg_restore --exit-on-error --section=data --section=post-data -d '{url}' {dump}"
    ));
    wait_for_starts(dir, 2, &service);
    assert_safe_eq!(job(), "");
}

#[test]
fn logical_subscriber_is_a_standby_until_the_cutover() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let _detector = OverlapDetector::new(dir);
    let (blue, green) =
        (Postgres::start(&["wal_level=logical"]).unwrap(), Postgres::start(&[]).unwrap());
    let leader = serve(dir, "blue", &blue.url());
    wait_for_starts(dir, 1, &leader);
    shell(&format!("pg_dump -s '{}' | psql '{}'", blue.url(), green.url()));
    blue.sql("CREATE PUBLICATION upgrade FOR ALL TABLES").unwrap();
    green
        .sql(
            "CREATE ROLE app LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA tenure TO app; \
               GRANT USAGE ON SCHEMA tenure TO app",
        )
        .unwrap();
    green
        .sql(&format!(
            "CREATE SUBSCRIPTION upgrade CONNECTION '{}' PUBLICATION upgrade",
            blue.url()
        ))
        .unwrap();

    let early = serve(dir, "green", &green.url().replace("postgres@", "app@"));
    wait_until("the cause", || early.process.stderr().contains("subscription upgrade"));
    let standby = serve(dir, "blue2", &blue.url());
    let standbys = "SELECT candidate FROM tenure.tenure_lease WHERE election ~ 'standby'";
    wait_until("replication", || green.sql(standbys).unwrap() == "blue2");

    [standby, leader].into_iter().for_each(super::services::stop);
    green.sql("ALTER SUBSCRIPTION upgrade DISABLE").unwrap();
    wait_for_starts(dir, 2, &early);
    green.sql("ALTER SUBSCRIPTION upgrade ENABLE").unwrap();
    early.wait_for("child_exited");
}
