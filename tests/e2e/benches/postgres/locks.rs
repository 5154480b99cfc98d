//! The cost of a short lock and of a tick.

use std::{fs, process::Command, thread::sleep, time::Duration};

use tenure_testkit::{proxy::Proxy, servers::free_port};

use crate::{Setup, peers::go_program};

const REPETITIONS: u32 = 10;

impl Setup<'_> {
    /// Counts at a proxy, from the startup message on. Requests that nobody waits for count too.
    pub(crate) fn round_trips(&self) {
        let (go_program, proxy) = (go_program(), Proxy::start(self.server.port()).unwrap());
        // Without a delay, a response would arrive between two pipelined requests.
        proxy.set_delay(Duration::from_millis(2));
        let url = proxy.url(&self.server.url(), self.server.port());
        let measure = |name: &str, work: &dyn Fn()| {
            work();
            let before = proxy.connections_and_round_trips();
            work();
            let after = proxy.connections_and_round_trips();
            let [connections, trips] =
                [0, 1].map(|at| f64::from(after[at] - before[at]) / f64::from(REPETITIONS));
            println!(
                "{}: {name}: {trips} round trips, {connections} new connections",
                self.program.display()
            );
        };
        let run = |command: &mut Command| assert!(command.status().unwrap().success());
        measure("tenure lock", &|| {
            (0..REPETITIONS)
                .for_each(|_| run(&mut self.command(&format!("lock a -q --url {url} -- true"))));
        });

        let address = format!("127.0.0.1:{}", free_port().unwrap());
        let mut agent = self.start(&format!("agent --http {address} --url {url}"));
        sleep(Duration::from_secs(1));
        measure("a lock through an agent", &|| {
            run(Command::new(&go_program)
                .args(["lock", &REPETITIONS.to_string()])
                .env("TENURE_HTTP", &address));
        });
        agent.stop();

        fs::write(self.dir.path().join("crontab"), "# tenure: tick\n* * * * * * * true\n").unwrap();
        let mut cron = self.start(&format!("cron crontab --url {url}"));
        cron.wait_until(|| self.command("jobs tick").output().unwrap().status.success()).unwrap();
        measure("a tick", &|| sleep(Duration::from_secs(REPETITIONS.into())));
        cron.stop();
    }

    /// Runs a scenario of the Go program through an agent.
    pub(crate) fn load_agent(&self, scenario: &str) {
        let mut command = self.command("agent -q --");
        let output =
            command.arg(go_program()).args([scenario, &self.server.url()]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        print!("{}: {}", self.program.display(), String::from_utf8_lossy(&output.stdout));
    }
}
