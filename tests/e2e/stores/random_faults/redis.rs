//! One Redis server, and the faults that it can have under Sentinel and in a Cluster alike.

use std::{fs, path::Path};

use rustix::process::Signal;
use tenure_testkit::servers::{Redis, free_port, redis_cli};
use tenure_world::Rng;

use super::{log, network::Network, replicas::REPLICAS, sleep};

/// Fills the server beyond its limit. That evicts the leases, and then this key.
const FILL: &str =
    "redis.call('SETRANGE', KEYS[1], 26e6, 'x') redis.call('PEXPIRE', KEYS[1], 1000)";

/// A login for each client, by which the proxies know it.
pub(super) fn users() -> String {
    let user = |name| format!("user {name} on >pw ~* &* +@all\n");
    REPLICAS.map(user).concat() + &user("operator")
}

/// Runs a command whose words have no spaces. The result is empty if the server is down.
pub(super) fn cli(port: u16, command: &str) -> String {
    redis_cli(port, &[], &Vec::from_iter(command.split(' '))).unwrap_or_default()
}

pub(super) struct Node {
    pub(super) redis: Redis,
    /// The port of its proxy, which it announces as its own.
    pub(super) public_port: u16,
}

impl Node {
    pub(super) fn start(dir: &Path, network: &mut Network, config: &str) -> Self {
        let public_port = free_port().unwrap();
        let config = format!(
            "save \"\"\nrepl-diskless-sync-delay 0\nmaxmemory 24mb\nmaxmemory-policy volatile-lru\n\
             replica-announce-port {public_port}\ncluster-announce-port {public_port}\n{}{config}",
            users()
        );
        let file = dir.with_extension("conf");
        fs::write(&file, config).unwrap();
        let redis = Redis::start(dir, &["include", file.to_str().unwrap()]).unwrap();
        network.add_server(public_port, redis.port());
        Self { redis, public_port }
    }

    pub(super) fn cli(&self, command: &str) -> String {
        cli(self.redis.port(), command)
    }

    pub(super) fn add_old_names(&self) {
        let script = tenure_testkit::servers::old_names::lua(super::OLD_NAMES);
        self.redis.cli(&["EVAL", &script, "1", "{tenure}"]).unwrap();
    }

    pub(super) fn is_primary(&self) -> bool {
        self.cli("ROLE").starts_with("master")
    }

    pub(super) fn is_replicating(&self) -> bool {
        self.cli("INFO replication").contains("master_link_status:up")
    }

    pub(super) fn stop_replication(&self) {
        self.cli("CONFIG SET masterauth wrong");
        self.cli("CLIENT KILL TYPE master");
    }

    pub(super) fn resume_replication(&self) {
        self.redis.cli(&["CONFIG", "SET", "masterauth", ""]).unwrap();
    }

    /// Kills or freezes the server, until [`Node::revive`].
    pub(super) fn fail(&mut self, rng: &mut Rng) {
        if rng.percent(50) {
            log("  killing the primary");
            self.redis.kill();
        } else {
            log("  freezing the primary");
            self.redis.signal(Signal::STOP);
        }
    }

    pub(super) fn revive(&mut self) {
        match self.redis.pid() {
            Some(_) => self.redis.signal(Signal::CONT),
            None => self.redis.restart().unwrap(),
        }
    }

    /// Returns whether writes may have been lost.
    pub(super) fn inject_fault(&mut self, rng: &mut Rng) -> bool {
        let seconds = rng.pick(&[0.5, 3.0, 8.0]);
        match rng.below(4) {
            0 => log(format!("  flushed the scripts: {}", self.cli("SCRIPT FLUSH"))),
            1 => {
                log("  evicting the leases");
                for _ in 0..rng.pick(&[3, 12]) {
                    self.redis.cli(&["EVAL", FILL, "1", "{tenure}-filler"]).unwrap();
                    sleep(0.4);
                }
            }
            2 => {
                log(format!("  read-only for {seconds} s"));
                self.cli("CONFIG SET min-replicas-to-write 9");
                sleep(seconds);
                self.cli("CONFIG SET min-replicas-to-write 0");
            }
            _ => {
                log(format!("  restart from a snapshot after {seconds} s, or without data"));
                self.cli("SAVE");
                sleep(seconds);
                self.redis.kill();
                if rng.percent(30) {
                    self.redis.delete_data().unwrap();
                }
                self.revive();
                return true;
            }
        }
        false
    }
}
