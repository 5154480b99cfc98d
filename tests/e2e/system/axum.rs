//! Takes three replicas of `examples/axum` through the faults that its README lists.

use std::{path::Path, process::Command, sync::Arc};

use rustix::process::Signal;
use tempfile::TempDir;
use tenure_test_support::{free_address, wait_until};
use tenure_testkit::{assert_safe, assert_safe_eq, servers::Postgres};

use crate::support::{
    finally,
    process::Process,
    tenure,
    web::{HttpResponse, format_request, send_raw},
};

const BUILD: &str = "cargo build --manifest-path examples/axum/Cargo.toml --target-dir target";

struct Replica {
    process: Process,
    address: String,
}

impl Replica {
    /// Returns the status.
    fn request(&self, method_and_path: &str, body: &str) -> Option<u16> {
        let stream = send_raw(&self.address, &format_request(method_and_path, body)).ok()?;
        Some(HttpResponse::read(stream)?.status)
    }

    fn is_healthy(&self) -> bool {
        self.request("GET /health", "") == Some(200)
    }
}

struct Shop {
    replicas: Vec<Replica>,
    postgres: Postgres,
    dir: TempDir,
}

impl Shop {
    fn new() -> Self {
        let (postgres, dir) = (Postgres::start(&[]).unwrap(), tempfile::tempdir().unwrap());
        let shop = Self { replicas: Vec::new(), postgres, dir };
        assert!(shop.command().arg("migrate").status().unwrap().success());
        shop
    }

    fn url(&self) -> String {
        format!("{}&schema=tenure", self.postgres.url())
    }

    fn command(&self) -> Command {
        let program = Path::new(env!("CARGO_BIN_EXE_tenure")).with_file_name("shop");
        assert!(program.exists(), "build the example first: {BUILD}");
        let mut command = Command::new(program);
        command.env("DATABASE_URL", self.postgres.url()).env("TENURE_URL", self.url());
        command.env("REPORT_SCHEDULE", "*/2 * * * * * *");
        command
    }

    fn start(&mut self, id: &str) {
        let (mut command, address) = (self.command(), free_address());
        command.env("REPLICA", id).env("LISTEN", &address);
        let log = self.dir.path().join(format!("{}.log", address.replace(':', "-")));
        let replica =
            Replica { process: Process::start(id, command, &log, &Arc::default()), address };
        wait_until("the server to listen", || replica.is_healthy());
        self.replicas.push(replica);
    }

    fn count(&self, rows: &str) -> u32 {
        self.postgres.sql(&format!("SELECT count(*) FROM {rows}")).unwrap().parse().unwrap()
    }

    /// The index of the replica that relays.
    fn leader(&self) -> usize {
        let mut index = None;
        wait_until("a leader", || {
            let output = tenure("leader shop/relay --json").url(&self.url()).run().out;
            let is_named =
                |replica: &Replica| output.contains(&format!("\"{}\"", replica.process.name));
            index = self.replicas.iter().position(is_named);
            index.is_some()
        });
        index.unwrap()
    }

    fn order(&self, replica: usize, message: &str) {
        assert_eq!(self.replicas[replica].request("POST /orders", message), Some(201));
    }

    /// Waits until the outbox is empty, and the job has run again.
    #[track_caller]
    fn assert_work_runs(&self) {
        let stale = "delivered a JOIN delivered b ON a.position < b.position AND a.token > b.token";
        let _check = finally(|| assert_safe!(self.count(stale) == 0, "a former leader wrote"));
        let reports = self.count("reports");
        wait_until("the relay", || self.count("outbox") == 0);
        wait_until("a report", || self.count("reports") > reports);
    }

    fn logs(&self, text: &str) -> usize {
        self.replicas.iter().filter(|replica| replica.process.stderr().contains(text)).count()
    }

    fn survive_a_failing_body(&self) {
        self.postgres.sql("ALTER TABLE delivered RENAME TO elsewhere").unwrap();
        self.order(0, "failing");
        wait_until("every replica to fail", || self.logs("work failed election=shop/relay") == 3);
        wait_until("an alarm", || {
            tenure("check shop/relay").url(&self.url()).run().code == Some(2)
        });
        self.postgres.sql("ALTER TABLE elsewhere RENAME TO delivered").unwrap();
        self.assert_work_runs();
        assert_eq!(self.logs(r#"relation \"delivered\" does not exist"#), 3);
    }

    /// The trigger keeps the leader inside its transaction until it is frozen.
    fn survive_a_leader_frozen_in_a_transaction(&self) {
        let trigger = "CREATE TABLE hold (); INSERT INTO hold DEFAULT VALUES;
            CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                WHILE EXISTS (TABLE hold) LOOP PERFORM pg_sleep(0.05); END LOOP; RETURN NEW; END $$;
            CREATE TRIGGER hold BEFORE INSERT ON delivered FOR EACH ROW EXECUTE FUNCTION hold()";
        self.postgres.sql(trigger).unwrap();
        self.order(0, "frozen");
        wait_until("the transaction", || {
            self.count("pg_stat_activity WHERE wait_event = 'PgSleep'") > 0
        });
        let leader = self.leader();
        self.replicas[leader].process.signal(Signal::STOP);
        self.postgres.sql("DELETE FROM hold").unwrap();
        self.assert_work_runs();
        self.replicas[leader].process.signal(Signal::CONT);
        self.order(leader, "thawed");
        self.assert_work_runs();
    }

    fn survive_a_deploy(&mut self) {
        for id in ["new-1", "new-2", "new-3"] {
            self.start(id);
            let mut old = self.replicas.remove(0);
            old.process.request_stop(Signal::TERM);
            assert_eq!(old.process.exit_code(), 0, "{}", old.process.stderr());
            self.order(2, id);
        }
        self.assert_work_runs();
        let history = tenure("history shop/relay --json").url(&self.url()).ok().json_lines();
        assert_eq!(history.last().unwrap()["reason"], "resigned", "{history:?}");
    }

    /// Only a replica that has never reached the database is left to do the work.
    fn survive_a_restart_of_the_database(&mut self) {
        self.postgres.stop();
        self.start("late");
        wait_until("the outage to be logged", || self.logs("store is unavailable") == 4);
        assert!(self.replicas.iter().all(Replica::is_healthy));
        self.postgres.restart().unwrap();
        self.order(0, "restarted");
        self.assert_work_runs();
        for mut old in self.replicas.drain(..3) {
            old.process.request_stop(Signal::TERM);
            assert_eq!(old.process.exit_code(), 0, "{}", old.process.stderr());
        }
        self.order(0, "late");
        self.assert_work_runs();
    }
}

#[test]
fn work_survives_errors_a_frozen_leader_a_deploy_and_a_restart() {
    let mut shop = Shop::new();
    ["old-1", "old-2", "old-3"].into_iter().for_each(|id| shop.start(id));
    shop.order(0, "first");
    shop.assert_work_runs();
    shop.survive_a_failing_body();
    shop.survive_a_leader_frozen_in_a_transaction();
    shop.survive_a_deploy();
    shop.survive_a_restart_of_the_database();
    let messages =
        shop.postgres.sql("SELECT string_agg(message, ' ' ORDER BY position) FROM delivered");
    assert_safe_eq!(
        messages.unwrap(),
        "first failing frozen thawed new-1 new-2 new-3 restarted late"
    );
}

#[test]
fn shared_id_gets_a_warning_but_a_replaced_instance_gets_none() {
    let elected = r#"event="elected" election=shop/relay"#;
    let warning = "another process leads under the same id";
    let mut shop = Shop::new();
    shop.start("twin");
    wait_until("the leader", || shop.logs(elected) == 1);
    // Its lease outlives it, as after the loss of a host.
    shop.replicas[0].process.signal(Signal::STOP);
    shop.start("twin");
    wait_until("the replacement", || shop.logs(elected) == 2);
    shop.start("other");
    shop.start("twin");
    wait_until("the warning", || shop.replicas[3].process.stderr().contains(warning));
    assert_eq!(shop.logs(warning), 1);
}
