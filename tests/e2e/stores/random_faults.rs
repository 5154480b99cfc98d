//! Runs three replicas of every kind of work through random, overlapping faults of a real store.
//!
//! Each round injects a few faults, ends them, and requires all work to come back. The seed fixes the
//! faults, but not the servers' timing. `cargo xtask faults` runs these tests; the gate does not.

mod application;
mod faults;
mod history;
mod identities;
mod network;
mod postgres;
mod redis;
mod redis_cluster;
mod replicas;
mod sentinel;

use std::{env, fmt::Display, path::Path, thread, time::Duration};

use tenure_test_support::poll;
use tenure_testkit::candidate::monotonic_nanos;
use tenure_world::Rng;

use self::{
    history::History,
    network::{Disruption, Network},
    postgres::PoolMode,
    replicas::{FREQUENT_WORK, REPLICAS, Replicas},
};
use crate::support::{command::CliOutput, finally, raise_nofile_limit, tenure};

/// In seconds: the grace period of 15 s, 5 s each to reconnect and to notice it, and a job's lease.
const MAX_RECOVERY: f64 = 40.0;
/// The most seconds that a lost machine may add to a command, if elections do not need it.
const MAX_SPARE_DELAY: f64 = 2.5;
/// For so many seconds, work may only be running on from before the faults.
const LEASE: f64 = 5.0;
const OLD_NAMES: u32 = 5000;
const EXIT_NOT_FOUND: i32 = 6;
const POLL_INTERVAL: Duration = Duration::from_millis(400);

/// A store with replicas. Its servers are numbered like their proxies in the [`Network`].
trait Deployment {
    /// The URL of one client. Its name must be in the first request of each connection.
    fn url(&self, client: &str) -> String;
    /// The most connections that the work needs without faults.
    fn max_connections(&self) -> usize;
    /// The server to which the clients send their writes.
    fn primary(&mut self) -> usize;
    /// The first server in the URL that elections do not need.
    fn spare(&mut self) -> Option<usize>;
    /// Makes the next failover lose all writes from now on.
    fn stop_replication(&mut self);
    /// Replaces the primary: by a command if `is_planned`, and otherwise after it has failed.
    fn fail_over(&mut self, is_planned: bool, rng: &mut Rng);
    /// Injects a fault that only this kind of store has. Returns whether writes may have been lost.
    fn inject_own_fault(&mut self, rng: &mut Rng) -> bool;
    /// Adds [`OLD_NAMES`] that `tenure forget` removes while the programs lock them.
    fn add_old_names(&mut self);
    /// Brings all servers and their replication back.
    fn heal(&mut self, network: &Network);
}

struct Run {
    replicas: Replicas,
    network: Network,
    store: Box<dyn Deployment>,
    history: History,
}

/// The work's monotonic clock, in seconds.
fn now() -> f64 {
    Duration::from_nanos(monotonic_nanos()).as_secs_f64()
}

fn sleep(seconds: f64) {
    thread::sleep(Duration::from_secs_f64(seconds));
}

/// Waits up to so many seconds for a condition, and returns whether it holds.
fn holds_within(seconds: u64, mut condition: impl FnMut() -> bool) -> bool {
    poll(Duration::from_secs(seconds), POLL_INTERVAL, || condition().then_some(())).is_some()
}

/// Prints a line with the clocks of both kinds of log.
fn log(message: impl Display) {
    println!("{} {:.1} {message}", jiff::Timestamp::now().strftime("%T"), now());
}

impl Run {
    fn operate(&self, args: &str) -> CliOutput {
        tenure(args).url(&self.store.url("operator")).run()
    }

    /// Ends all faults, and checks the recovery. A machine that is not needed may stay lost meanwhile.
    fn recover(&mut self, is_spare_lost: bool) {
        self.network.heal();
        self.store.heal(&self.network);
        if let Some(spare) = self.store.spare().filter(|_| is_spare_lost) {
            let usual_time = self.replicas.time_of_read();
            self.network.disrupt(Disruption::Hang, &REPLICAS, Some(spare), 600.0);
            let is_quick = holds_within(30, || {
                let time = self.replicas.time_of_read();
                log(format!("  a read takes {time:.1} s, after {usual_time:.1} s before"));
                time < usual_time + MAX_SPARE_DELAY
            });
            assert!(is_quick, "a silent server delays every connection");
        }
        // A failover can bring a pause of any earlier round back.
        for election in faults::OPERATED {
            let resume = || {
                matches!(self.operate(&format!("resume {election}")).code, Some(0 | EXIT_NOT_FOUND))
            };
            assert!(holds_within(30, resume), "{election} cannot be resumed");
        }
        self.wait_for_work();
        self.network.heal();
        let connections = || self.network.open_connections();
        let is_bounded = holds_within(30, || connections() <= self.store.max_connections());
        log(format!("{} connections are open", connections()));
        assert!(is_bounded, "too many connections remain");
    }

    fn wait_for_work(&mut self) {
        let start = now();
        for election in FREQUENT_WORK {
            while self.history.last_worked_at(election) < start + LEASE {
                self.replicas.assert_running();
                let deadline = start + MAX_RECOVERY + self.history.stalled_time(start, now());
                assert!(now() < deadline, "{election} has not worked since {start:.1}");
                thread::sleep(POLL_INTERVAL);
            }
        }
        log(format!("all work is back after {:.1} s", now() - start));
        self.history.check();
        identities::check(&self.replicas);
    }

    /// A restart is a warning for a minute. Repeated kills are one for ten, which is too long to wait.
    fn assert_alarms_end(&self) {
        let mut verdict = String::new();
        let has_ended = holds_within(130, || {
            sleep(2.0);
            verdict = self.operate("check --all").out;
            verdict.starts_with("OK")
                || verdict.starts_with("WARNING")
                    && verdict.contains("running, ")
                    && verdict.contains("repeated failures")
        });
        assert!(has_ended, "{verdict}");
    }
}

fn run<D: Deployment + 'static>(start_store: impl FnOnce(&Path, &mut Network) -> D) {
    let setting = |name, default: u32| env::var(name).map_or(default, |it| it.parse().unwrap());
    let (seed, minutes) = (setting("TENURE_FAULT_SEED", 0), setting("TENURE_FAULT_MINUTES", 2));
    raise_nofile_limit();
    let dir = tempfile::Builder::new().prefix("tenure-faults-").tempdir().unwrap().keep();
    log(format!("seed {seed}; after a failure, the logs stay in {}", dir.display()));
    let _cleanup = finally(|| {
        if !thread::panicking() {
            std::fs::remove_dir_all(&dir).unwrap();
        }
    });
    let mut network = Network::default();
    let mut store = Box::new(start_store(&dir, &mut network));
    store.heal(&network);
    let history = History::new(&dir);
    let replicas = Replicas::start(&dir, &REPLICAS.map(|name| store.url(name)));
    let mut run = Run { replicas, network, store, history };
    run.wait_for_work();

    let (mut rng, end) = (Rng::new(seed.into()), now() + f64::from(minutes) * 60.0);
    let mut faults = 0;
    while now() < end {
        run.store.add_old_names();
        faults += run.inject_round(&mut rng);
        run.recover(rng.percent(50));
    }
    run.assert_alarms_end();
    let identities = identities::check(&run.replicas);
    assert!(identities > 0, "no leader has read its own id");
    log(format!("{faults} faults, {}, {identities} ids and values", run.history.check()));
}

#[test]
#[ignore = "slow: cargo xtask faults"]
fn postgres() {
    run(|_, network| postgres::Servers::start(network, None));
}

#[test]
#[ignore = "slow: cargo xtask faults"]
fn pgbouncer() {
    run(|_, network| postgres::Servers::start(network, Some(PoolMode::Transaction)));
}

#[test]
#[ignore = "slow: cargo xtask faults"]
fn statement_pool() {
    run(|_, network| postgres::Servers::start(network, Some(PoolMode::Statement)));
}

#[test]
#[ignore = "slow: cargo xtask faults"]
fn sentinel() {
    run(sentinel::Group::start);
}

#[test]
#[ignore = "slow: cargo xtask faults"]
fn cluster() {
    run(redis_cluster::Cluster::start);
}
