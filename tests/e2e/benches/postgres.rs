//! `cargo xtask bench postgres-load [SCENARIO...]`: what Tenure costs PostgreSQL, and how it compares
//! with River and an advisory lock. The scenario `peers` needs root.
//!
//! `TENURE_PROGRAM` names other binaries, as absolute paths separated by colons.
#![allow(clippy::unwrap_used, clippy::print_stdout)]

#[path = "postgres/crowd.rs"]
mod crowd;
#[path = "postgres/locks.rs"]
mod locks;
#[path = "postgres/peers.rs"]
mod peers;

use std::{
    collections::BTreeMap,
    env, fs,
    io::Write,
    net::TcpStream,
    path::{Path, PathBuf},
    process::Command,
    thread::sleep,
    time::{Duration, Instant, SystemTime},
};

use rustix::process::Signal;
use tenure_testkit::servers::{Postgres, Server, free_port};

const SCENARIOS: [&str; 15] = [
    "jobs",
    "partitions",
    "agent",
    "idle",
    "handover",
    "resign",
    "trips",
    "locks",
    "leaders",
    "contended",
    "burst",
    "turns",
    "hang",
    "names",
    "peers",
];
const REPLICAS: [&str; 3] = ["a", "b", "c"];
const HANDOVERS: usize = 15;
/// Long enough to include the announcements of the standbys.
const IDLE_TIME: Duration = Duration::from_secs(50);

/// One program with its own database.
struct Setup<'a> {
    program: &'a Path,
    server: Postgres,
    dir: tempfile::TempDir,
}

impl<'a> Setup<'a> {
    fn new(program: &'a Path) -> Self {
        let settings = ["max_connections=400", "log_connections=on", "log_disconnections=on"];
        let server = Postgres::start(&settings).unwrap();
        server.sql("CREATE ROLE app LOGIN SUPERUSER").unwrap();
        let setup = Self { program, server, dir: tempfile::tempdir().unwrap() };
        assert!(setup.command("lock tables -q -- true").status().unwrap().success());
        setup
    }

    fn command(&self, args: &str) -> Command {
        let mut command = Command::new(self.program);
        command.args(args.split(' ')).current_dir(&self.dir).env("XDG_STATE_HOME", self.dir.path());
        command.env("TENURE_URL", self.server.url().replace("postgres@", "app@"));
        command
    }

    fn start(&self, args: &str) -> Server {
        Server::start(&mut self.command(args), "tenure", &self.dir.path().join("log")).unwrap()
    }

    fn server_log(&self) -> String {
        let data_dir = PathBuf::from(self.server.sql("SHOW data_directory").unwrap());
        fs::read_to_string(data_dir.with_file_name("log")).unwrap()
    }

    /// Once the held leases meet the condition, prints the connections and stops the processes.
    fn report(&self, load: &str, condition: &str, processes: &mut [Server]) {
        let query = format!(
            "SELECT {condition} FROM tenure_lease WHERE expires_at > now() AND election ~ '^work/[0-9]+$'"
        );
        let started_at = Instant::now();
        while self.server.sql(&query).unwrap() != "t" {
            assert!(started_at.elapsed().as_secs() < 150, "{}", processes[0].log_tail());
            sleep(Duration::from_secs(1));
        }
        sleep(Duration::from_secs(15));
        // Unlike sampling, the server's log misses no peak.
        let (mut open, mut peak) = (0, 0);
        for line in self.server_log().lines().filter(|line| line.contains("user=app")) {
            open += i32::from(line.contains("connection authorized:"));
            open -= i32::from(line.contains("disconnection:"));
            peak = peak.max(open);
        }
        println!("{}: {load}: {open} connections, {peak} at the peak", self.program.display());
        processes.iter().for_each(|process| process.signal(Signal::TERM));
        processes.iter_mut().for_each(Server::stop);
    }

    fn jobs(&self) {
        let entry = |job| format!("# tenure: work/{job} --drain-timeout 1s\n* * * * * sleep 55\n");
        fs::write(self.dir.path().join("crontab"), (0..40).map(entry).collect::<String>()).unwrap();
        self.report("40 jobs", "count(*) = 40", &mut REPLICAS.map(|_| self.start("cron crontab")));
    }

    fn partitions(&self) {
        let start =
            |id| self.start(&format!("run work --partitions 60 --id {id} --forever -- sleep 600"));
        let condition = "count(*) = 60 AND count(DISTINCT candidate) = 3";
        self.report("60 partitions", condition, &mut REPLICAS.map(start));
    }

    fn agent(&self) {
        let port = free_port().unwrap();
        let mut agent = self.start(&format!("agent --http 127.0.0.1:{port}"));
        let probe = ["-sf", "--noproxy", "*", &format!("http://127.0.0.1:{port}/readyz")];
        agent
            .wait_until(|| Command::new("curl").args(probe).output().unwrap().status.success())
            .unwrap();
        let contend = |index| {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
            let path = format!("/v1/elections/work%2F{index}/candidates/a");
            write!(stream, "PUT {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n\r\n").unwrap();
            stream
        };
        let _streams: Vec<_> = (0..50).map(contend).collect();
        self.report("50 candidates", "count(*) = 50", &mut [agent]);
    }

    /// Starts a service whose instance `a` leads.
    fn service(&self) -> [Server; 3] {
        REPLICAS.map(|id| {
            let mut instance = self.start(&format!("run work --id {id} --forever -- sleep 600"));
            let leader = || self.command("leader work -q").output().unwrap().status.success();
            instance.wait_until(leader).unwrap();
            sleep(Duration::from_secs(1));
            instance
        })
    }

    /// Counts the statements of each connection in the server's log.
    fn idle(&self) {
        self.server.sql("ALTER ROLE app SET log_statement = 'all'").unwrap();
        let _instances = self.service();
        let skipped = self.server_log().len();
        sleep(IDLE_TIME);
        let mut counts = BTreeMap::<_, u32>::new();
        let log = self.server_log();
        for line in log[skipped..].lines().filter(|line| line.contains("LOG:  execute")) {
            *counts.entry(line.split(['[', ']']).nth(1)).or_default() += 1;
        }
        let mut rates: Vec<_> =
            counts.values().map(|it| f64::from(*it) / IDLE_TIME.as_secs_f64()).collect();
        rates.sort_by(|a, b| b.total_cmp(a));
        println!("{}: requests a second, leader and standbys: {rates:.2?}", self.program.display());
    }

    /// The time that `tenure resign` takes to start, move the service and exit.
    fn resign(&self) {
        let _instances = self.service();
        let resign = |index: u64| {
            // Spread the requests over the interval between two renewals.
            sleep(Duration::from_millis(1000 + 37 * index));
            let started_at = Instant::now();
            let output = self.command("resign work").output().unwrap();
            output.status.success().then(|| started_at.elapsed())
        };
        let program = self.program.display();
        match (0..HANDOVERS as u64).map(resign).collect::<Option<Vec<_>>>() {
            Some(mut times) => {
                times.sort_unstable();
                let (median, max) = (times[HANDOVERS / 2], times[HANDOVERS - 1]);
                println!("{program}: resign: {median:.0?}, at most {max:.0?} (goal: under 1s)");
            }
            None => println!("{program}: resign failed"),
        }
    }

    /// The time from SIGTERM for a leader until its standby's command runs.
    fn handover(&self) -> Duration {
        let script = "date +%s%N >next; mv next started; exec sleep 600";
        fs::write(self.dir.path().join("service"), script).unwrap();
        let started = self.dir.path().join("started");
        let mut leader = self.start("run work --id a -- sh service");
        leader.wait_until(|| fs::remove_file(&started).is_ok()).unwrap();
        let mut standby = self.start("run work --id b -- sh service");
        sleep(Duration::from_secs(1));
        let stopped_at = SystemTime::UNIX_EPOCH.elapsed().unwrap();
        leader.stop();
        standby.wait_until(|| started.exists()).unwrap();
        standby.stop();
        let started_at = fs::read_to_string(&started).unwrap().trim().parse().unwrap();
        fs::remove_file(started).unwrap();
        Duration::from_nanos(started_at).saturating_sub(stopped_at)
    }
}

fn main() {
    let programs = env::var_os("TENURE_PROGRAM").unwrap_or(env!("CARGO_BIN_EXE_tenure").into());
    let programs: Vec<_> = env::split_paths(&programs).collect();
    let mut scenarios: Vec<_> = env::args().skip(1).filter(|arg| arg != "--bench").collect();
    if scenarios.is_empty() {
        scenarios = SCENARIOS.map(String::from).into();
    }
    for scenario in scenarios {
        let setups = programs.iter().map(|program| Setup::new(program));
        match scenario.as_str() {
            "jobs" => setups.for_each(|setup| setup.jobs()),
            "partitions" => setups.for_each(|setup| setup.partitions()),
            "agent" => setups.for_each(|setup| setup.agent()),
            "idle" => setups.for_each(|setup| setup.idle()),
            "resign" => setups.for_each(|setup| setup.resign()),
            "trips" => setups.for_each(|setup| setup.round_trips()),
            "locks" => setups.for_each(|setup| setup.load_agent(&scenario)),
            "leaders" | "contended" | "burst" | "turns" | "hang" | "names" => {
                crowd::compare(&programs, &scenario);
            }
            "peers" => peers::compare(&programs),
            "handover" => {
                let mut results: Vec<_> = setups.map(|setup| (setup, Vec::new())).collect();
                for _ in 0..HANDOVERS {
                    results.iter_mut().for_each(|(setup, times)| times.push(setup.handover()));
                }
                for (setup, mut times) in results {
                    times.sort_unstable();
                    println!("{}: handover: {:.0?}", setup.program.display(), times[HANDOVERS / 2]);
                }
            }
            other => panic!("unknown scenario {other}: use one of {SCENARIOS:?}"),
        }
    }
}
