//! A server as a child process.

use std::{
    fs::File,
    io,
    net::{Ipv4Addr, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use crate::TEST_TIMEOUT;

/// A running server, killed on drop. Its output goes to a log file, for diagnosing test failures.
#[derive(Debug)]
pub struct Server {
    child: Child,
    log: PathBuf,
}

impl Server {
    /// Starts a command whose output goes to `log`.
    ///
    /// # Errors
    /// When it cannot be started. If the program is missing, the error names its package.
    pub fn start(command: &mut Command, package: &str, log: &Path) -> io::Result<Self> {
        let out = File::options().create(true).append(true).open(log)?;
        command.stdin(Stdio::null()).stdout(out.try_clone()?).stderr(out);
        let child = command.spawn().map_err(|error| {
            let program = command.get_program().to_string_lossy().into_owned();
            let hint = format!("cannot start {program}: {error}; apt-get install {package}");
            io::Error::new(error.kind(), hint)
        })?;
        Ok(Self { child, log: log.to_owned() })
    }

    /// Waits until `port` accepts connections.
    ///
    /// # Errors
    /// When the server exits or is not ready in time. The error includes the tail of its log.
    pub fn wait_for_port(&mut self, port: u16) -> io::Result<()> {
        self.wait_until(|| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok())
    }

    /// Polls until `ready` returns true.
    ///
    /// # Errors
    /// As [`Server::wait_for_port`].
    pub fn wait_until(&mut self, ready: impl Fn() -> bool) -> io::Result<()> {
        let started = Instant::now();
        while !ready() {
            let exit_status = self.child.try_wait()?;
            if exit_status.is_some() || started.elapsed() > TEST_TIMEOUT {
                let tail = self.log_tail();
                let message =
                    format!("the server is not ready ({exit_status:?}); last lines first:\n{tail}");
                return Err(io::Error::other(message));
            }
            // Back off: a probe may start a process, which competes with the server.
            let delay = started.elapsed() / 8;
            std::thread::sleep(delay.clamp(Duration::from_millis(5), Duration::from_millis(100)));
        }
        Ok(())
    }

    /// The last lines of the log, newest first.
    #[must_use]
    pub fn log_tail(&self) -> String {
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        log.lines().rev().take(20).collect::<Vec<_>>().join("\n")
    }

    /// The server's pid.
    #[must_use]
    pub fn pid(&self) -> Option<Pid> {
        i32::try_from(self.child.id()).ok().and_then(Pid::from_raw)
    }

    /// Sends the server a signal. After SIGSTOP, waits until all of its threads have stopped: the
    /// others go on serving until the one that got the signal is scheduled.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = self.pid() {
            // The process may have exited already.
            let _ = kill_process(pid, signal);
            if signal == Signal::STOP {
                let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED;
                let _ = waitid(WaitId::Pid(pid), options | WaitIdOptions::NOWAIT);
            }
        }
    }

    /// Sends SIGKILL and waits for the server to exit.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        let _ = self.child.wait();
    }

    /// Sends SIGTERM and waits for the server to exit.
    pub fn stop(&mut self) {
        self.stop_with(Signal::TERM);
    }

    /// Sends `signal` and waits for the server to exit.
    pub fn stop_with(&mut self, signal: Signal) {
        self.signal(signal);
        let _ = self.child.wait();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}
