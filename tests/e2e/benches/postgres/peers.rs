//! Three instances of a service on Tenure, River and an advisory lock, each with its defaults and its
//! own server. They run side by side, so that all meet the same load.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread::{self, sleep},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use tenure_test_support::poll;
use tenure_testkit::servers::{Postgres, Server};

use crate::IDLE_TIME;

const ROUNDS: u32 = 5;
const MAX_FAILOVER: Duration = Duration::from_secs(30);

/// Builds the program in `go/`.
pub(crate) fn go_program() -> PathBuf {
    let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join("postgres-peers");
    let mut go = Command::new("go");
    go.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/e2e/benches/postgres/go"));
    assert!(go.args(["build", "-buildvcs=false", "-o"]).arg(&program).status().unwrap().success());
    program
}

/// A process and its descendants, parents first.
fn tree(pid: i32) -> Vec<i32> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let children: String =
        tasks.flat_map(|task| fs::read_to_string(task.path().join("children"))).collect();
    [pid]
        .into_iter()
        .chain(children.split_whitespace().flat_map(str::parse).flat_map(tree))
        .collect()
}

fn processor_time(server: &Postgres) -> Duration {
    let pid = server.sql(r"SELECT split_part(pg_read_file('postmaster.pid'), E'\n', 1)").unwrap();
    // The process that ran this query must not count.
    sleep(Duration::from_millis(200));
    let nanos = |pid| {
        fs::read_to_string(format!("/proc/{pid}/schedstat")).ok()?.split(' ').next()?.parse().ok()
    };
    tree(pid.parse().unwrap()).into_iter().filter_map(nanos).map(Duration::from_nanos).sum()
}

/// `args` start an instance, which creates the file `leads` in its directory when it is elected.
fn measure(program: &Path, args: &[&str]) -> String {
    let server = Postgres::start(&["autovacuum=off"]).unwrap();
    let start = || {
        let (dir, mut command) = (tempfile::tempdir().unwrap(), Command::new("unshare"));
        // As in a container, nobody else sees the instance die.
        command.args(["--pid", "--kill-child", "--mount-proc"]).arg(program).args(args);
        command.current_dir(&dir).env("XDG_STATE_HOME", dir.path()).env("TENURE_URL", server.url());
        let instance = Server::start(&mut command, "util-linux", &dir.path().join("log")).unwrap();
        sleep(Duration::from_secs(2));
        (instance, dir)
    };
    let leader = |instances: &[(Server, tempfile::TempDir)]| {
        let find = || instances.iter().position(|(_, dir)| dir.path().join("leads").exists());
        poll(MAX_FAILOVER, Duration::from_millis(1), find)
    };
    let mut instances = vec![start(), start(), start()];
    // A connection's first requests are slower, since it has no plans yet.
    sleep(Duration::from_secs(25));
    let before = processor_time(&server);
    sleep(IDLE_TIME);
    let idle = processor_time(&server).saturating_sub(before).div_f64(IDLE_TIME.as_secs_f64());
    let mut results = vec![format!("the idle server uses {idle:.2?} a second")];
    for (fault, signal, count) in [
        ("stopped", Signal::TERM, 1),
        ("killed", Signal::KILL, usize::MAX),
        ("frozen", Signal::STOP, usize::MAX),
    ] {
        let replace_leader = |round: u32| {
            // Spread the faults over the interval between two renewals.
            sleep(Duration::from_millis(730) * round);
            let (old, _dir) = instances.remove(leader(&instances).unwrap());
            let (processes, started_at) =
                (tree(old.pid().unwrap().as_raw_nonzero().get()), Instant::now());
            for pid in processes.into_iter().skip(1).take(count).filter_map(Pid::from_raw) {
                let _ = kill_process(pid, signal);
            }
            let time = leader(&instances).map(|_| started_at.elapsed());
            drop(old);
            instances.push(start());
            time
        };
        results.push(match (0..ROUNDS).map(replace_leader).collect::<Option<Vec<_>>>() {
            Some(mut times) => {
                times.sort_unstable();
                format!("{fault}: {:.1?}", times[times.len() / 2])
            }
            None => format!("{fault}: not replaced in {MAX_FAILOVER:?}"),
        });
    }
    results.join("; ")
}

pub(crate) fn compare(programs: &[PathBuf]) {
    let go_program = &go_program();
    let service = &["run", "web", "--forever", "--", "sh", "-c", ": >leads; exec sleep 900"];
    thread::scope(|scope| {
        for program in programs {
            scope.spawn(move || println!("{}: {}", program.display(), measure(program, service)));
        }
        for peer in ["river", "advisory"] {
            scope.spawn(move || println!("{peer}: {}", measure(go_program, &[peer])));
        }
    });
}
