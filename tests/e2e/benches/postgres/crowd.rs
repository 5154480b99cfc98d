//! What one agent carries, with the Go package as its client. Commits take 2 ms.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use tempfile::TempDir;
use tenure_testkit::servers::{PgBouncer, Postgres, Redis, Server, free_port, old_names};

use crate::peers::go_program;

/// Longer than a lease.
const WINDOW: Duration = Duration::from_secs(6);

enum Store {
    Postgres(Box<Postgres>, Option<PgBouncer>),
    Redis(Redis),
    Node,
}

struct Site<'a> {
    program: &'a Path,
    url: String,
    store: Store,
    dir: TempDir,
}

/// The Go program, which takes commands.
struct Application(Child);

impl Application {
    fn start(port: u16) -> Self {
        let mut command = Command::new(go_program());
        command.arg("crowd").env("TENURE_HTTP", format!("127.0.0.1:{port}"));
        Self(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
        )
    }

    fn send(&mut self, command: &str, count: u32) {
        writeln!(self.0.stdin.as_mut().unwrap(), "{command} {count}").unwrap();
    }

    fn ask(&mut self, command: &str, count: u32) -> u32 {
        self.send(command, count);
        self.receive()
    }

    fn receive(&mut self) -> u32 {
        BufReader::new(self.0.stdout.as_mut().unwrap())
            .lines()
            .next()
            .unwrap()
            .unwrap()
            .parse()
            .unwrap()
    }

    /// Returns how long it took until so many led, or 30 s.
    fn wait_for_leaders(&mut self, count: u32) -> Duration {
        let started_at = Instant::now();
        while self.ask("leading", 1) < count && started_at.elapsed().as_secs() < 30 {
            sleep(Duration::from_millis(50));
        }
        started_at.elapsed()
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).unwrap();
    }
}

pub(crate) fn compare(programs: &[PathBuf], scenario: &str) {
    let stores: &[_] = match scenario {
        "leaders" | "contended" => &["postgres", "pgbouncer", "redis"],
        "burst" => &["postgres", "redis", "node"],
        "names" => &["postgres", "redis"],
        _ => &["pgbouncer"],
    };
    for (store, program) in
        stores.iter().flat_map(|store| programs.iter().map(move |it| (store, it)))
    {
        println!("{}: {scenario} on {store}", program.display());
        let site = Site::new(program, store);
        match scenario {
            "leaders" => site.leaders(),
            "contended" => site.contended(),
            "burst" => site.burst(),
            "turns" => site.turns(),
            "hang" => site.hang(),
            _ => site.names(),
        }
    }
}

fn number_after(text: &str, label: &str) -> Option<u32> {
    text.split_once(label)?
        .1
        .trim_start()
        .split(|it: char| !it.is_ascii_digit())
        .next()?
        .parse()
        .ok()
}

fn process_status(pid: impl std::fmt::Display, label: &str) -> Option<u32> {
    number_after(&fs::read_to_string(format!("/proc/{pid}/status")).ok()?, label)
}

impl<'a> Site<'a> {
    fn new(program: &'a Path, store: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (url, store) = match store {
            "node" => return Self { program, url: String::new(), store: Store::Node, dir },
            "redis" => {
                let server = Redis::start(dir.path(), &["save", ""]).unwrap();
                (server.url_for(Duration::from_secs(5)), Store::Redis(server))
            }
            _ => {
                let server = Postgres::start(&["commit_delay=2000", "commit_siblings=0"]).unwrap();
                let settings =
                    ["pool_mode = transaction", "max_client_conn = 500", "admin_users = postgres"];
                let pooler =
                    (store == "pgbouncer").then(|| PgBouncer::start(&server, &settings).unwrap());
                (
                    pooler.as_ref().map_or(server.url(), PgBouncer::url),
                    Store::Postgres(server.into(), pooler),
                )
            }
        };
        let site = Self { program, url, store, dir };
        assert!(
            site.command("run nightly --once-per 1d -q -- true").output().unwrap().status.success()
        );
        site
    }

    fn command(&self, args: &str) -> Command {
        let mut command = Command::new(self.program);
        command.args(args.split(' ')).current_dir(&self.dir);
        command.env("XDG_STATE_HOME", self.dir.path()).env("TENURE_URL", &self.url);
        command
    }

    fn start_port(&self) -> (Server, u16) {
        let (port, peer) = (free_port().unwrap(), format!("127.0.0.1:{}", free_port().unwrap()));
        let node = format!("node --id n --listen {peer} --peers n={peer} --data-dir data");
        let args = if self.url.is_empty() { &node } else { "agent" };
        let mut command = self.command(&format!("{args} --http 127.0.0.1:{port}"));
        let mut server =
            Server::start(&mut command, "tenure", &self.dir.path().join("log")).unwrap();
        server.wait_for_port(port).unwrap();
        (server, port)
    }

    /// The commits or scripts so far, and the agent's connections.
    fn cost(&self) -> [u32; 2] {
        match &self.store {
            Store::Postgres(server, pooler) => {
                let number = |query| server.sql(query).unwrap().parse().unwrap();
                let direct = || {
                    number(
                        "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'tenure'",
                    )
                };
                [
                    number("SELECT txid_current()"),
                    pooler.as_ref().map_or_else(direct, |_| self.pooler_clients()),
                ]
            }
            _ => [
                self.redis_statistic("cmdstat_evalsha:calls="),
                self.redis_statistic("connected_clients:") - 1,
            ],
        }
    }

    fn redis_statistic(&self, label: &str) -> u32 {
        let Store::Redis(server) = &self.store else { return 0 };
        number_after(&server.cli(&["INFO", "all"]).unwrap(), label).unwrap()
    }

    fn ask_pooler(&self, command: &str) -> String {
        let url = self.url.replace("/postgres?", "/pgbouncer?");
        String::from_utf8(
            Command::new("psql").args(["-XAt", &url, "-c", command]).output().unwrap().stdout,
        )
        .unwrap()
    }

    fn pooler_clients(&self) -> u32 {
        number_after(&self.ask_pooler("SHOW LISTS"), "used_clients|").unwrap() - 1
    }

    fn leaders(&self) {
        let (agent, port) = self.start_port();
        let (mut application, mut started) = (Application::start(port), 0);
        for target in [200, 500, 1000, 2000] {
            while started < target {
                application.ask("campaigns", 10);
                started += 10;
                sleep(Duration::from_millis(100));
            }
            if application.ask("stopped", 1) == 0 {
                application.wait_for_leaders(target);
            }
            sleep(WINDOW / 2);
            let (started_at, [before, _]) = (Instant::now(), self.cost());
            sleep(WINDOW);
            let [after, connections] = self.cost();
            let commits = f64::from(after - before) / started_at.elapsed().as_secs_f64();
            let [leading, stopped] = ["leading", "stopped"].map(|it| application.ask(it, 1));
            let [threads, memory] =
                ["Threads:", "VmRSS:"].map(|it| process_status(agent.pid().unwrap(), it).unwrap());
            println!(
                "  {leading} of {target} lead, {stopped} stopped: {threads} threads, {} MB, {commits:.0} commits or scripts a second, {connections} connections",
                memory / 1024
            );
            if stopped > 0 || leading < target {
                return;
            }
        }
    }

    /// Three applications contend for each of a hundred locks, beside 2000 leaders at the same agent.
    /// With a hard `ulimit -n` below 24 576, the agent refuses some of them as full.
    fn contended(&self) {
        let (_agent, port) = self.start_port();
        let [mut running, mut contenders @ ..] = [port; 4].map(Application::start);
        for _ in 0..200 {
            running.ask("campaigns", 10);
            sleep(Duration::from_millis(100));
        }
        running.wait_for_leaders(2000);
        for contender in &mut contenders {
            contender.send("contend", 100);
        }
        let fewest_turns = contenders.iter_mut().map(Application::receive).min().unwrap();
        sleep(WINDOW);
        let [leading, stopped] = ["leading", "stopped"].map(|it| running.ask(it, 1));
        println!(
            "  each of 300 callers got at least {fewest_turns} turns in 10 s; {leading} of 2000 lead, {stopped} stopped"
        );
    }

    fn burst(&self) {
        let (_server, port) = self.start_port();
        let [mut running, mut newcomers] = [port; 2].map(Application::start);
        running.ask("campaigns", 10);
        running.wait_for_leaders(10);
        if let Store::Redis(_) = self.store {
            let connections = || self.redis_statistic("total_connections_received:");
            let before = connections();
            newcomers.ask("locks", 1);
            println!("  one lock: {} new connections", connections() - before - 1);
        }
        let (started_at, granted) = (Instant::now(), newcomers.ask("locks", 1500));
        let time = started_at.elapsed();
        sleep(WINDOW);
        println!(
            "  {granted} of 1500 locks in {time:.1?}; {} stops of 10 leaders",
            running.ask("stopped", 1)
        );
        newcomers.ask("campaigns", 1500);
        let time = newcomers.wait_for_leaders(1500);
        sleep(WINDOW);
        println!(
            "  {} of 1500 campaigns in {time:.1?}; {} stops so far",
            newcomers.ask("leading", 1),
            running.ask("stopped", 1)
        );
    }

    fn turns(&self) {
        let agents = [(); 2].map(|()| self.start_port());
        let [mut rival, mut waiter] = agents.each_ref().map(|(_, port)| Application::start(*port));
        rival.send("turns", 1000);
        let turns = (0..5).map(|_| {
            sleep(WINDOW / 2);
            waiter.ask("turns", 1)
        });
        println!("  {} of 5 turns", turns.sum::<u32>());
    }

    fn hang(&self) {
        let (_agent, port) = self.start_port();
        let mut application = Application::start(port);
        application.ask("campaigns", 10);
        application.wait_for_leaders(10);
        self.ask_pooler("PAUSE");
        sleep(Duration::from_secs(60));
        let clients = self.pooler_clients();
        self.ask_pooler("RESUME");
        println!(
            "  {clients} clients after a minute; all lead again after {:.1?}",
            application.wait_for_leaders(10)
        );
    }

    fn names(&self) {
        match &self.store {
            Store::Postgres(server, _) => {
                server.sql(&old_names::sql("tenure_lease", 1_000_000)).unwrap();
                server.sql("VACUUM ANALYZE").unwrap();
                let started_at = Instant::now();
                server.sql("SELECT count(*) FROM tenure_lease WHERE expires_at > now()").unwrap();
                println!("  one scan: {:.1?}", started_at.elapsed());
            }
            Store::Redis(server) => {
                _ = server.cli(&["EVAL", &old_names::lua(1_000_000), "0"]).unwrap();
            }
            Store::Node => return,
        }
        for args in ["check --all", "forget --unused-for 7d"] {
            let (started_at, mut memory) = (Instant::now(), 0);
            let mut child =
                self.command(args).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
            while let Some(peak) = process_status(child.id(), "VmHWM:") {
                memory = peak / 1024;
                sleep(Duration::from_millis(10));
            }
            println!(
                "  {args}: {:.1?}, {memory} MB, {}",
                started_at.elapsed(),
                child.wait().unwrap()
            );
        }
    }
}
