//! The scenario that fences exist for: a leader is paused between its last check and its write, a
//! new leader is elected and writes, and then the old one resumes. With a fence, the stale write is
//! rejected. Without one, it overwrites the new leader's data.

mod busy_leader;
mod objects;
mod sql;

use std::{
    fs,
    io::{self, Write},
    path::Path,
    process::{Child, Command, Output, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use tenure::fence;
use tenure_testkit::{
    assert_safe, assert_safe_eq,
    candidate::Candidate,
    safety::VIOLATION,
    servers::{Postgres, Redis},
};

use crate::PROGRAM;

const TTL: Duration = Duration::from_millis(600);

/// A leader with a pending effect: a script that has the token in `$TOKEN`, prints `ready`, and
/// waits for a line on stdin.
struct Leader {
    candidate: Candidate,
    token: u64,
    effect: Child,
}

impl Leader {
    fn elected(candidate: Candidate, effect: &str) -> Self {
        let token = candidate.wait_for("elected").token;
        let mut effect = Command::new("sh")
            .args(["-c", effect])
            .env("TOKEN", token.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("a shell");
        let mut ready = [0; 6];
        let stdout = effect.stdout.as_mut().expect("an output");
        io::Read::read_exact(stdout, &mut ready).expect("an effect that waits");
        assert_eq!(&ready, b"ready\n");
        Self { candidate, token, effect }
    }

    fn signal(&self, signal: Signal) {
        self.candidate.signal(signal);
        let pid = i32::try_from(self.effect.id()).ok().and_then(Pid::from_raw).expect("a pid");
        kill_process(pid, signal).expect("a process");
    }

    fn act(mut self) -> Output {
        let mut go = self.effect.stdin.take().expect("an input");
        go.write_all(b"go\n").expect("an effect that waits");
        drop(go);
        self.effect.wait_with_output().expect("an end")
    }
}

fn candidate(dir: &Path, id: &str) -> Candidate {
    // Uses a store in which a paused holder loses its lease, as in all networked stores.
    let url = fs::read_to_string(dir.join("url")).expect("a store");
    crate::candidate(&url, "billing", id, TTL)
}

/// Runs the scenario with shell commands as effects, adding the `ready` handshake.
fn run_pause_scenario(dir: &Path, effect: impl Fn(&str) -> String) -> Output {
    run_pause_scenario_raw(dir, |leader_id| format!("echo ready; read go; {}", effect(leader_id)))
}

/// Runs the scenario. Returns the output of the old leader's effect.
fn run_pause_scenario_raw(dir: &Path, effect: impl Fn(&str) -> String) -> Output {
    let old = Leader::elected(candidate(dir, "old"), &effect("old"));
    let waiting = candidate(dir, "new");
    waiting.wait_for("campaigning");
    old.signal(Signal::STOP);
    let new = Leader::elected(waiting, &effect("new"));
    assert_safe!(new.token > old.token);
    let second = new.act();
    assert!(second.status.success(), "{}", output_text(&second));
    old.signal(Signal::CONT);
    old.act()
}

fn output_text(output: &Output) -> String {
    let texts = [&output.stdout, &output.stderr];
    texts.map(|text| String::from_utf8_lossy(text).into_owned()).concat()
}

fn database(dir: &Path) -> Postgres {
    let server = Postgres::start(&[]).unwrap_or_else(|error| panic!("{error}"));
    fs::write(dir.join("url"), server.url()).expect("a file");
    server
}

/// A shell command that runs `sql`.
fn psql(server: &Postgres, sql: &str) -> String {
    format!(
        "psql -X -q -v ON_ERROR_STOP=1 -h 127.0.0.1 -p {} -U postgres postgres <<END\n{sql}\nEND",
        server.port()
    )
}

#[test]
fn documented_grant_lets_another_role_pass_the_fence() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = database(dir.path());
    server.sql(fence::POSTGRES).expect("a fence");
    server.sql("CREATE ROLE app").expect("a role");
    let admit = |token| server.sql(&format!("SET ROLE app; SELECT tenure_admit('a', {token})"));
    assert!(admit(1).unwrap_err().to_string().contains("permission denied"));

    let manual = include_str!("../../../../../docs/fencing.md");
    server.sql(manual.lines().find(|line| line.starts_with("GRANT")).unwrap()).expect("a grant");
    admit(1).expect("the first token");
    admit(2).expect("a higher token");
    assert!(admit(1).expect_err(VIOLATION).to_string().contains("stale"));
}

#[test]
fn guarded_table_rejects_paused_leader() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = database(dir.path());
    for _ in 0..2 {
        server.sql(fence::POSTGRES).expect("a guard that can be installed twice");
    }
    let balance = "SELECT owner FROM account";
    for guarded in [true, false] {
        server
            .sql("DROP TABLE IF EXISTS account; CREATE TABLE account AS SELECT 'nobody' AS owner")
            .expect("a table");
        if guarded {
            let trigger = "CREATE TRIGGER fence BEFORE INSERT OR UPDATE OR DELETE ON account \
                           FOR EACH STATEMENT EXECUTE FUNCTION tenure_guard('billing')";
            server.sql(trigger).expect("a trigger");
            let error = server.sql("UPDATE account SET owner = 'stranger'").expect_err(VIOLATION);
            assert!(error.to_string().contains("SET LOCAL tenure.token"), "{error}");
        }
        let first = run_pause_scenario(dir.path(), |leader_id| {
            let sql = format!(
                "BEGIN; SET LOCAL tenure.token = '$TOKEN'; UPDATE account SET owner = '{leader_id}'; \
                 COMMIT;"
            );
            psql(&server, &sql)
        });
        if guarded {
            assert_safe_eq!(server.sql(balance).expect("a row"), "new");
            assert_safe!(!first.status.success(), "a stale write came through");
            assert!(output_text(&first).contains("is stale"), "{}", output_text(&first));
        } else {
            assert!(first.status.success(), "{}", output_text(&first));
            assert_eq!(server.sql(balance).expect("a row"), "old", "expected a stale overwrite");
        }
    }
}

/// Regression: the trigger rejected a transaction that had been admitted for the same resource.
#[test]
fn guard_tracks_admission_per_resource() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = database(dir.path());
    server.sql(fence::POSTGRES).expect("a guard");
    let table = "CREATE TABLE account (owner text); CREATE TRIGGER fence BEFORE INSERT ON account \
                 FOR EACH STATEMENT EXECUTE FUNCTION tenure_guard('billing')";
    server.sql(table).expect("a table");
    for (before, is_admitted) in [
        ("SELECT tenure_admit('billing', 5)", true),
        ("SELECT tenure_admit('billing', 5); SELECT tenure_admit('mail', 99)", true),
        ("SELECT tenure_admit('mail', 99)", false),
        ("SELECT tenure_admit('billing', 5); COMMIT; BEGIN", false),
    ] {
        let written =
            server.sql(&format!("BEGIN; {before}; INSERT INTO account VALUES ('a'); END"));
        assert_safe!(is_admitted || written.is_err(), "{before}");
        assert_eq!(written.is_ok(), is_admitted, "{before}: {written:?}");
    }
    let mark = server.sql("SELECT token FROM tenure_fence WHERE resource = 'billing'");
    assert_safe_eq!(mark.expect("a mark"), "5");
}

/// Regression: some failed with "tuple concurrently updated".
#[test]
fn replicas_install_the_fence_at_the_same_time() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = database(dir.path());
    let install = format!("BEGIN; {} SELECT pg_sleep(0.5); COMMIT", fence::POSTGRES);
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| server.sql(&install).expect("a fence"));
        }
    });
}

/// With `tenure_admit` in a transaction, a newer leader waits only for transactions in progress.
#[test]
fn newer_token_waits_for_admitted_transaction() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = database(dir.path());
    server.sql(fence::POSTGRES).expect("a guard");
    server.sql("CREATE TABLE log (at serial, who bigint)").expect("a table");
    let mut open = server.psql().stdin(Stdio::piped()).spawn().expect("psql");
    let mut input = open.stdin.take().expect("an input");
    // A new leader raises the high-water mark before any work, so that nobody blocks on that later.
    server.sql("SELECT tenure_admit('log', 1)").expect("a mark");
    writeln!(input, "BEGIN; SELECT tenure_admit('log', 1);").expect("an input");
    let open_transactions = "SELECT count(*) FROM pg_stat_activity \
                             WHERE state = 'idle in transaction' AND query LIKE '%admit%'";
    while server.sql(open_transactions).expect("a count") != "1" {}
    // Other transactions with the same token do not block.
    server.sql("BEGIN; SELECT tenure_admit('log', 1); COMMIT").expect("the same leader");
    let newer = "BEGIN; SET LOCAL lock_timeout = '200ms'; SELECT tenure_admit('log', 2); COMMIT";
    let error = server.sql(newer).expect_err(VIOLATION);
    assert!(error.to_string().contains("lock timeout"), "{error}");
    writeln!(input, "INSERT INTO log (who) VALUES (1); COMMIT;").expect("an input");
    drop(input);
    assert!(open.wait().expect("an end").success());
    server.sql(newer).expect("nothing is under way any more");
    let error = server.sql("SELECT tenure_admit('log', 1)").expect_err(VIOLATION);
    assert!(error.to_string().contains("2 was presented since"), "{error}");
    for bad in ["NULL, 1", "'log', NULL"] {
        let error = server.sql(&format!("SELECT tenure_admit({bad})")).expect_err(VIOLATION);
        assert!(error.to_string().contains("are needed"), "{error}");
    }
}

#[test]
fn redis_fence_rejects_paused_leader() {
    let dir = tempfile::tempdir().expect("a directory");
    let _database = database(dir.path());
    let redis = Redis::start(dir.path(), &["save", ""]).expect("a server");
    let script = dir.path().join("fence.lua");
    fs::write(&script, fence::REDIS).expect("a file");
    for guarded in [true, false] {
        let first = run_pause_scenario(dir.path(), |leader_id| {
            let cli = format!("redis-cli -e -p {}", redis.port());
            if guarded {
                format!(
                    "{cli} EVAL \"$(cat {})\" 2 '{{billing}}:fence' '{{billing}}:owner' \
                     $TOKEN SET '{{billing}}:owner' {leader_id}",
                    script.display()
                )
            } else {
                format!("{cli} SET '{{billing}}:owner' {leader_id}")
            }
        });
        let owner = redis.cli(&["GET", "{billing}:owner"]).unwrap();
        if guarded {
            assert_safe_eq!(owner, "new");
            assert!(output_text(&first).contains("FENCED"), "{}", output_text(&first));
        } else {
            assert_eq!(owner, "old", "expected a stale overwrite");
        }
    }
}

#[test]
fn redis_fence_runs_any_command_and_rejects_bad_tokens() {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = Redis::start(dir.path(), &["save", ""]).expect("a server");
    let eval = |arguments: &[&str]| {
        redis.cli(&[&["EVAL", fence::REDIS, "2", "mark", "key"], arguments].concat()).unwrap()
    };
    assert_eq!(eval(&["41"]), "41");
    assert_eq!(eval(&["41", "INCRBY", "key", "5"]), "5");
    // Too large for a Lua number to hold exactly, and with more digits than any earlier token.
    assert_eq!(eval(&["18446744073709551614", "INCR", "key"]), "6");
    let stale = eval(&["18446744073709551613", "INCR", "key"]);
    assert_safe!(stale.contains("FENCED token 18446744073709551613"), "{stale}");
    assert_safe!(eval(&["999", "INCR", "key"]).contains("FENCED"), "shorter is lower");
    for bad in ["", "abc", "-1", "007", "1.5"] {
        assert_safe!(eval(&[bad, "INCR", "key"]).contains("NOTOKEN"), "{bad}");
    }
    assert_safe_eq!(redis.cli(&["GET", "key"]).unwrap(), "6");
}

#[test]
fn file_gate_rejects_paused_leader() {
    let dir = tempfile::tempdir().expect("a directory");
    let _database = database(dir.path());
    let mark = dir.path().join("fence");
    let data = dir.path().join("data");
    for guarded in [true, false] {
        let first = run_pause_scenario(dir.path(), |leader_id| {
            let check = if guarded {
                format!("{PROGRAM} gate {} $TOKEN && ", mark.display())
            } else {
                String::new()
            };
            format!("{check} echo {leader_id} > {}", data.display())
        });
        let owner = fs::read_to_string(&data).expect("data");
        if guarded {
            assert_safe_eq!(owner, "new\n");
            assert!(!first.status.success() && output_text(&first).contains("stale"), "{first:?}");
        } else {
            assert_eq!(owner, "old\n", "expected a stale overwrite");
        }
    }
}

/// A process that dies while holding the gate does not block others.
#[test]
fn file_gate_is_released_when_holder_dies() {
    let dir = tempfile::tempdir().expect("a directory");
    let mark = dir.path().join("fence");
    let mut old = Command::new(PROGRAM)
        .arg("gate")
        .arg(&mark)
        .args(["1", "hold"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("a process");
    let mut entered = [0; 8];
    io::Read::read_exact(&mut old.stdout.take().expect("an output"), &mut entered).expect("a word");
    assert_eq!(&entered, b"entered\n");
    let gate = fence::FileGate::open(&mark).expect("a gate").lock_timeout(TTL / 8);
    let blocked = gate.admit(tenure::Token::new(2));
    old.kill().expect("a process");
    old.wait().expect("an end");
    let error = blocked.expect_err(VIOLATION);
    assert!(error.to_string().contains("in progress"), "{error}");
    gate.admit(tenure::Token::new(2)).expect("nobody is in the way");
}
