//! Looking at a store changes nothing, and the manual's commands remove Tenure from it.

use std::{fs, path::Path, process::Command};

use tenure_testkit::servers::{Etcd, Kubernetes, Postgres, Redis, ZooKeeper, others};

use super::conformance::shell;
use crate::support::{
    process::{program, run_until_stderr},
    tenure,
};

/// The `index`th code block in the section on removal of a page.
fn removal_block(page: &str, index: usize) -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../docs/{page}.md"));
    let page = fs::read_to_string(page).unwrap();
    let section = page.split_once("## Remove Tenure").unwrap().1;
    section.split("```").nth(2 * index + 1).unwrap().split_once('\n').unwrap().1.to_owned()
}

fn removal_commands(store: &str) -> String {
    removal_block(&format!("stores/{store}"), 0)
}

/// Regression: `doctor` created tables on PostgreSQL, and nodes on ZooKeeper.
fn assert_no_trace(url: &str, content: impl Fn() -> String, remove: impl FnOnce()) {
    let look = || {
        let before = content();
        for command in ["doctor --ttl 4s", "ls --all", "leader job", "check job", "jobs"] {
            let output = tenure(command).url(url).run();
            assert!(!output.err.contains("cannot"), "{output:?}");
            assert_eq!(content(), before, "{command}");
        }
        before
    };
    let empty = look();
    tenure("run job --once-per v1 --ttl 3s -- true").url(url).ok();
    assert_ne!(look(), empty);
    remove();
    assert_eq!(content(), empty);
}

#[test]
fn on_postgres() {
    let server = Postgres::start(&[]).unwrap();
    let content = || {
        let tables = "SELECT tablename, query_to_xml('TABLE tenure.' || tablename, true, true, '') \
                      FROM pg_tables WHERE schemaname IN ('public', 'tenure') ORDER BY 1";
        server.sql(tables).unwrap()
    };
    let remove = || drop(server.sql(&removal_block("postgres-or-redis", 0)).unwrap());
    assert_no_trace(&format!("{}&schema=tenure", server.url()), content, remove);

    server.sql("CREATE ROLE app LOGIN").unwrap();
    let doctor = tenure("doctor").url(&server.url().replace("postgres@", "app@")).run();
    doctor.expect(5).assert_error(&["tables cannot be created"]);
}

#[test]
fn on_redis() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &["save", ""]).unwrap();
    let port = format!("-p {}", server.port());
    let commands = removal_block("postgres-or-redis", 1).replace("-h 10.0.0.9", &port);
    let remove = || shell(dir.path(), &commands);
    let content = || server.cli(&["-n", "5", "DBSIZE"]).unwrap();
    assert_no_trace(&format!("{}/5?longest=4s", server.url()), content, remove);
}

#[test]
fn on_etcd() {
    let dir = tempfile::tempdir().unwrap();
    let server = Etcd::start(dir.path(), 1).unwrap();
    let content = || Etcd::ctl(server.port(), &["get", "--prefix", ""]).unwrap();
    let endpoint = format!("export ETCDCTL_ENDPOINTS=127.0.0.1:{}\n", server.port());
    let remove = || shell(dir.path(), &(endpoint + &removal_commands("etcd")));
    assert_no_trace(&server.url(), content, remove);
}

#[test]
fn on_zookeeper() {
    let dir = tempfile::tempdir().unwrap();
    let server = ZooKeeper::start(dir.path(), 1).unwrap();
    let cli = |command: &str| {
        let mut cli = Command::new("/usr/share/zookeeper/bin/zkCli.sh");
        let output = cli.args(["-server", &server.hosts()]).args(command.split_whitespace());
        String::from_utf8(output.output().unwrap().stdout).unwrap()
    };
    // ZooKeeper removes an election's empty container node in its own time.
    let content = || cli("ls /").lines().find(|line| line.starts_with('[')).unwrap().to_owned();
    let remove = || drop(cli(&removal_commands("zookeeper")));
    assert_no_trace(&format!("zk://{}", server.hosts()), content, remove);
}

#[test]
fn on_kubernetes() {
    let server = Kubernetes::start().unwrap();
    let foreign = "apiVersion: coordination.k8s.io/v1\nkind: Lease\nmetadata: {name: foreign}";
    server.kubectl("create -f -", foreign).unwrap();
    let content = || server.kubectl("get leases -o name", "").unwrap();
    let kubectl = others::kubernetes("kubectl").unwrap();
    let kubectl = format!("{} --kubeconfig=admin --cache-dir=cache", kubectl.display());
    let remove =
        || shell(server.dir(), &removal_commands("kubernetes").replace("kubectl", &kubectl));
    assert_no_trace(&server.url(), content, remove);
}

/// Regression: nothing said that the partitions would fill the server.
#[test]
fn partitions_that_cannot_fit_are_reported_with_both_numbers() {
    let server = Postgres::start(&[]).unwrap();
    server
        .sql("CREATE ROLE app LOGIN CONNECTION LIMIT 6; GRANT ALL ON SCHEMA public TO app")
        .unwrap();
    let limited = server.url().replace("postgres@", "app@");
    let dry_run = |url: &str, count| {
        tenure(&format!("run orders --partitions {count} --dry-run -- true")).url(url).ok().err
    };
    for (url, count) in [(&server.url(), 4000), (&limited, 8)] {
        let log = dry_run(url, count);
        assert!(
            log.contains(&format!("needed={count} free=")) && log.contains("PgBouncer"),
            "{log}"
        );
    }
    assert!(!dry_run(&server.url(), 8).contains("connections"));
    assert!(server.sql("SELECT FROM tenure_lease").is_err(), "a dry run has created the tables");

    let mut command = program();
    command
        .args("run orders --partitions 8 --weight 0 --url".split(' '))
        .args([&limited, "--", "true"]);
    run_until_stderr(command, "needed=8 free=");
}
