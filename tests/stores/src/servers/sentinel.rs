//! A Redis primary and replica, monitored by three sentinels.

use std::{fs, io, path::Path, process::Command, time::Duration};

use super::{
    Server, free_port,
    redis::{Redis, redis_cli},
};
use crate::TEST_TIMEOUT;

/// The name under which the sentinels monitor the primary.
const PRIMARY_NAME: &str = "mymaster";
/// How long a primary must be unresponsive to be considered down, in milliseconds.
const DOWN_AFTER_MS: u32 = 500;

/// A sentinel that is not scheduled for 2 s enters TILT mode and starts no failover for this long.
const TILT_PERIOD: Duration = Duration::from_secs(30);

/// Starts one sentinel with these lines of configuration, and returns its port too.
///
/// # Errors
/// When it is not installed or does not become ready.
pub fn start_sentinel(dir: &Path, config: &str) -> io::Result<(u16, Server)> {
    let port = free_port()?;
    fs::create_dir_all(dir)?;
    // Sentinel rewrites this file.
    let file = dir.join("sentinel.conf");
    fs::write(&file, format!("port {port}\nbind 127.0.0.1\ndir {}\n{config}", dir.display()))?;
    let mut command = Command::new("redis-sentinel");
    let mut server = Server::start(command.arg(&file), "redis-sentinel", &dir.join("log"))?;
    server.wait_for_port(port)?;
    Ok((port, server))
}

/// A primary, a replica and three sentinels, killed on drop.
#[derive(Debug)]
pub struct Sentinels {
    /// All Redis instances. The sentinels decide which one is the primary.
    pub servers: Vec<Redis>,
    sentinels: Vec<(u16, Server)>,
    /// The password of the sentinels and servers, if they require one.
    password: Option<&'static str>,
}

impl Sentinels {
    /// Starts all servers with their data in `dir`, and waits until the sentinels know each other
    /// and the replica.
    ///
    /// # Errors
    /// When a program is not installed or does not become ready.
    pub fn start(dir: &Path) -> io::Result<Self> {
        Self::start_group(dir, None)
    }

    /// Like [`Sentinels::start`], with one password for all, as container images configure it.
    /// `SENTINEL MYID` is denied, to mimic versions before 6.2.
    ///
    /// # Errors
    /// As [`Sentinels::start`].
    pub fn start_with_password(dir: &Path, password: &'static str) -> io::Result<Self> {
        Self::start_group(dir, Some(password))
    }

    fn start_group(dir: &Path, password: Option<&'static str>) -> io::Result<Self> {
        let mut options = vec!["save", "", "appendonly", "no", "repl-diskless-sync-delay", "0"];
        let mut acl_config = String::new();
        if let Some(password) = password {
            options.extend(["requirepass", password, "masterauth", password]);
            acl_config = format!(
                "user default on >{password} ~* &* +@all -sentinel|myid\n\
                 sentinel sentinel-pass {password}\n"
            );
        }
        let auth_config = password.map_or(String::new(), |password| {
            format!("sentinel auth-pass {PRIMARY_NAME} {password}\n")
        });
        let primary = Redis::start(&dir.join("r0"), &options)?;
        let mut replica = Redis::start(&dir.join("r1"), &options)?;
        replica.kill();
        replica.restart_as(Some(primary.port()))?;
        let primary_port = primary.port();
        let mut group = Self { servers: vec![primary, replica], sentinels: Vec::new(), password };
        // A sentinel asks the primary for its replicas at startup, and then only every ten seconds.
        tenure_test_support::wait_until("the replica", || {
            let info = group.cli(primary_port, &["INFO", "replication"]);
            info.is_ok_and(|info| info.contains("state=online"))
        });
        let config = format!(
            "{acl_config}sentinel monitor {PRIMARY_NAME} 127.0.0.1 {primary_port} 2\n{auth_config}\
             sentinel down-after-milliseconds {PRIMARY_NAME} {DOWN_AFTER_MS}\n\
             sentinel failover-timeout {PRIMARY_NAME} 2000\n"
        );
        for index in 0..3 {
            group.sentinels.push(start_sentinel(&dir.join(format!("s{index}")), &config)?);
        }
        group.wait_until("three sentinels and a replica", || group.is_healthy())?;
        Ok(group)
    }

    /// A URL that lists the sentinels.
    #[must_use]
    pub fn url(&self) -> String {
        let addresses: Vec<_> = self.ports().map(|port| format!("127.0.0.1:{port}")).collect();
        format!("redis+sentinel://{}/{PRIMARY_NAME}", addresses.join(","))
    }

    /// The sentinels' ports.
    pub fn ports(&self) -> impl Iterator<Item = u16> {
        self.sentinels.iter().map(|(port, _)| *port)
    }

    /// Cuts this server off from all sentinels. Existing clients stay connected; new ones need
    /// [`Sentinels::PASSWORD`].
    ///
    /// # Errors
    /// When a command to the server fails.
    pub fn cut_off(&self, index: usize) -> io::Result<()> {
        let server = &self.servers[index];
        let clients = server.cli(&["CLIENT", "LIST"])?;
        server.cli(&["CONFIG", "SET", "requirepass", Self::PASSWORD])?;
        for client in clients.lines().filter(|client| client.contains(" name=sentinel-")) {
            let id = client.split(['=', ' ']).nth(1).unwrap_or_default();
            redis_cli(server.port(), &["-a", Self::PASSWORD], &["CLIENT", "KILL", "ID", id])?;
        }
        Ok(())
    }

    /// The password of a server that has been cut off.
    pub const PASSWORD: &str = "cut-off";

    fn cli(&self, port: u16, args: &[&str]) -> io::Result<String> {
        match self.password {
            Some(password) => redis_cli(port, &["--no-auth-warning", "-a", password], args),
            None => redis_cli(port, &[], args),
        }
    }

    fn is_healthy(&self) -> bool {
        self.sentinels.iter().all(|(port, _)| {
            let quorum =
                self.cli(*port, &["SENTINEL", "CKQUORUM", PRIMARY_NAME]).unwrap_or_default();
            let replicas =
                self.cli(*port, &["SENTINEL", "REPLICAS", PRIMARY_NAME]).unwrap_or_default();
            // Match exactly: a replica that is down has additional flags.
            let is_replica_up = replicas.contains("\nflags\nslave\n");
            quorum.contains("3 usable")
                && is_replica_up
                && replicas.contains("master-link-status\nok")
        })
    }

    /// The index of the primary, if all sentinels agree on one.
    #[must_use]
    pub fn primary(&self) -> Option<usize> {
        let mut reported_ports = self.sentinels.iter().map(|(port, _)| {
            let reply =
                self.cli(*port, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", PRIMARY_NAME]).ok()?;
            reply.lines().nth(1)?.parse::<u16>().ok()
        });
        let first = reported_ports.next()??;
        reported_ports.all(|port| port == Some(first)).then_some(())?;
        self.servers.iter().position(|server| server.port() == first)
    }

    /// Waits until all sentinels report a primary other than `old`.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for_switch(&self, old: usize) -> io::Result<usize> {
        self.wait_until("another primary", || {
            self.primary().is_some_and(|current| current != old)
        })?;
        self.primary().ok_or_else(|| io::Error::other("the sentinels disagree again"))
    }

    /// Restarts a killed server as a replica, and waits until every sentinel would promote it.
    ///
    /// # Errors
    /// On timeout.
    pub fn restart_as_replica(&mut self, index: usize) -> io::Result<()> {
        let primary = self.primary().map(|primary| self.servers[primary].port());
        self.servers[index].restart_as(primary)?;
        self.wait_until("the replica", || self.is_healthy())
    }

    fn wait_until(&self, description: &str, ready: impl Fn() -> bool) -> io::Result<()> {
        let timeout = TEST_TIMEOUT + 2 * TILT_PERIOD;
        tenure_test_support::poll(timeout, Duration::from_millis(100), || ready().then_some(()))
            .ok_or_else(|| {
                let logs = self.sentinels.iter().map(|(_, server)| server.log_tail());
                let logs = logs.collect::<Vec<_>>().join("\n\n");
                io::Error::other(format!(
                    "the sentinels do not see {description}; last lines first:\n{logs}"
                ))
            })
    }
}
