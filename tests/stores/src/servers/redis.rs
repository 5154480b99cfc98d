//! A standalone Redis server.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use rustix::process::{Pid, Signal};

use super::{Server, free_port};

/// A local Redis server, killed on drop.
#[derive(Debug)]
pub struct Redis {
    program: PathBuf,
    dir: PathBuf,
    port: u16,
    options: Vec<String>,
    server: Option<Server>,
}

impl Redis {
    /// Starts a server with its data in `dir` and waits until it responds. `options` are
    /// `redis-server` options without the dashes, for example `["appendonly", "yes"]`.
    ///
    /// # Errors
    /// When Redis is not installed or does not become ready.
    pub fn start(dir: &Path, options: &[&str]) -> io::Result<Self> {
        Self::start_program(Path::new("redis-server"), dir, options)
    }

    /// Like [`Redis::start`], with another binary, such as one from [`others`](super::others).
    ///
    /// # Errors
    /// As [`Redis::start`].
    pub fn start_program(program: &Path, dir: &Path, options: &[&str]) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        let options = options.iter().map(ToString::to_string).collect();
        let program = program.to_owned();
        let dir = dir.to_owned();
        let port = free_port()?;
        let mut redis = Self { program, dir, port, options, server: None };
        redis.restart()?;
        Ok(redis)
    }

    /// Restarts a killed or stopped server with whatever data it has saved.
    ///
    /// # Errors
    /// When it does not become ready.
    pub fn restart(&mut self) -> io::Result<()> {
        self.restart_as(None)
    }

    /// Like [`Redis::restart`], optionally as a replica of the server on the port `replica_of`.
    ///
    /// # Errors
    /// When it does not become ready.
    pub fn restart_as(&mut self, replica_of: Option<u16>) -> io::Result<()> {
        self.spawn(replica_of)?;
        let port = self.port;
        let server = self.server.as_mut().ok_or_else(|| io::Error::other("not started"))?;
        // A server that requires a password replies `NOAUTH`, which also means that it is ready.
        server.wait_until(|| {
            let reply = redis_cli(port, &[], &["PING"]).unwrap_or_default();
            reply.contains("PONG") || reply.contains("NOAUTH")
        })
    }

    /// Starts the server without waiting for it to become ready.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn spawn(&mut self, replica_of: Option<u16>) -> io::Result<()> {
        let mut command = Command::new(&self.program);
        command.args(["--port", &self.port.to_string(), "--bind", "127.0.0.1"]);
        command.arg("--dir").arg(&self.dir).args(["--daemonize", "no"]);
        for pair in self.options.chunks(2) {
            command.arg(format!("--{}", pair[0])).args(&pair[1..]);
        }
        if let Some(port) = replica_of {
            command.args(["--replicaof", "127.0.0.1", &port.to_string()]);
        }
        let log = self.dir.join("log");
        self.server = Some(Server::start(&mut command, "redis-server", &log)?);
        Ok(())
    }

    /// The server's port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The server's URL.
    #[must_use]
    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// A URL for candidates whose leases are at most `max_ttl`. This bounds the wait after a
    /// restart or data loss.
    #[must_use]
    pub fn url_for(&self, max_ttl: Duration) -> String {
        format!("{}?longest={}ms", self.url(), max_ttl.as_millis())
    }

    /// Runs a command with `redis-cli`.
    ///
    /// # Errors
    /// When the command cannot be started or fails.
    pub fn cli(&self, args: &[&str]) -> io::Result<String> {
        redis_cli(self.port, &[], args)
    }

    /// The server's pid.
    #[must_use]
    pub fn pid(&self) -> Option<Pid> {
        self.server.as_ref().and_then(Server::pid)
    }

    /// Sends the server a signal.
    pub fn signal(&self, signal: Signal) {
        if let Some(server) = &self.server {
            server.signal(signal);
        }
    }

    /// Kills the server with SIGKILL.
    pub fn kill(&mut self) {
        self.server = None;
    }

    /// Shuts down cleanly. The server saves its data if configured to.
    pub fn stop(&mut self) {
        if let Some(mut server) = self.server.take() {
            server.stop();
        }
    }

    /// Deletes the saved data. Call this only while the server is stopped.
    ///
    /// # Errors
    /// When a file cannot be deleted.
    pub fn delete_data(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            match path.is_dir() {
                true => fs::remove_dir_all(path)?,
                false if path.extension().is_some_and(|ext| ext == "rdb") => fs::remove_file(path)?,
                false => {}
            }
        }
        Ok(())
    }
}

/// Runs a command with `redis-cli` against the server on `port`.
///
/// # Errors
/// When `redis-cli` cannot be started or fails.
pub fn redis_cli(port: u16, cli_options: &[&str], args: &[&str]) -> io::Result<String> {
    let mut command = Command::new("redis-cli");
    command.args(["-h", "127.0.0.1", "-p", &port.to_string()]);
    let output = command.args(cli_options).args(args).output().map_err(|error| {
        let hint = format!("cannot start redis-cli: {error}; apt-get install redis-tools");
        io::Error::new(error.kind(), hint)
    })?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    } else {
        Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned()))
    }
}
