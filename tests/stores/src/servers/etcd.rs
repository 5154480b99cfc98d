//! An etcd cluster with one or more members.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, TcpStream},
    path::{Path, PathBuf},
    process::{Command, Output},
    time::Duration,
};

use rustix::process::{Pid, Signal};

use super::{Server, free_port};

/// Heartbeat interval and election timeout in milliseconds: the lowest values that caused no
/// spurious elections under load.
const STABLE_TIMING: (u32, u32) = (50, 500);

/// A local etcd cluster, killed on drop.
#[derive(Debug)]
pub struct Etcd {
    program: PathBuf,
    dir: PathBuf,
    /// Heartbeat interval and election timeout in milliseconds; `None` for etcd's defaults.
    timing: Option<(u32, u32)>,
    /// The bcrypt cost of passwords that are set after the next start. At etcd's default of 10, a
    /// login on a busy host can outlast a short lease.
    pub bcrypt_cost: u8,
    ports: Vec<(u16, u16)>,
    members: Vec<Option<Server>>,
}

impl Etcd {
    /// Starts `members` members with their data in `dir`, and waits until they have a leader.
    ///
    /// # Errors
    /// When etcd is not installed or does not become ready.
    pub fn start(dir: &Path, members: usize) -> io::Result<Self> {
        Self::start_with_timing(dir, members, Some(STABLE_TIMING))
    }

    /// Like [`Etcd::start`], with this heartbeat interval and election timeout in milliseconds.
    /// `None` selects etcd's defaults.
    ///
    /// # Errors
    /// As [`Etcd::start`].
    pub fn start_with_timing(
        dir: &Path,
        members: usize,
        timing: Option<(u32, u32)>,
    ) -> io::Result<Self> {
        Self::start_cluster(Path::new("etcd"), dir, members, timing)
    }

    /// Starts one member from another etcd binary, such as one from [`others`](super::others).
    ///
    /// # Errors
    /// As [`Etcd::start`].
    pub fn start_program(program: &Path, dir: &Path) -> io::Result<Self> {
        Self::start_cluster(program, dir, 1, Some(STABLE_TIMING))
    }

    /// Like [`Etcd::start_with_timing`], with the given etcd binary.
    ///
    /// # Errors
    /// As [`Etcd::start`].
    pub fn start_cluster(
        program: &Path,
        dir: &Path,
        members: usize,
        timing: Option<(u32, u32)>,
    ) -> io::Result<Self> {
        let port = |_| Ok((free_port()?, free_port()?));
        let ports = (0..members).map(port).collect::<io::Result<_>>()?;
        let members = (0..members).map(|_| None).collect();
        let program = program.to_owned();
        let dir = dir.to_owned();
        let mut etcd = Self { program, dir, timing, bcrypt_cost: 4, ports, members };
        for index in 0..etcd.members.len() {
            etcd.members[index] = Some(etcd.spawn(index, etcd.ports[index].0)?);
        }
        for index in 0..etcd.members.len() {
            etcd.wait_ready(index, etcd.ports[index].0)?;
        }
        Ok(etcd)
    }

    fn spawn(&self, index: usize, client_port: u16) -> io::Result<Server> {
        let peer = |index: usize| format!("http://127.0.0.1:{}", self.ports[index].1);
        let cluster: Vec<_> =
            (0..self.ports.len()).map(|index| format!("n{index}={}", peer(index))).collect();
        let client = format!("http://127.0.0.1:{client_port}");
        let mut command = Command::new(&self.program);
        command
            .args(["--name", &format!("n{index}")])
            .arg("--data-dir")
            .arg(self.dir.join(format!("n{index}")))
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args([
                "--listen-peer-urls",
                &peer(index),
                "--initial-advertise-peer-urls",
                &peer(index),
            ])
            .args(["--initial-cluster", &cluster.join(",")])
            .args(["--logger", "zap", "--log-outputs", "stderr"]);
        command.args(["--bcrypt-cost", &self.bcrypt_cost.to_string()]);
        if let Some((heartbeat, election)) = self.timing {
            command.args(["--heartbeat-interval", &heartbeat.to_string()]);
            command.args(["--election-timeout", &election.to_string()]);
        }
        Server::start(&mut command, "etcd-server", &self.dir.join(format!("n{index}.log")))
    }

    fn wait_ready(&mut self, index: usize, client_port: u16) -> io::Result<()> {
        let ready = || metric(client_port, "etcd_server_has_leader") == Some(1);
        self.members[index].as_mut().map_or(Ok(()), |member| member.wait_until(ready))
    }

    /// A URL that lists all members.
    #[must_use]
    pub fn url(&self) -> String {
        let members: Vec<_> =
            self.ports.iter().map(|(client, _)| format!("127.0.0.1:{client}")).collect();
        format!("etcd://{}", members.join(","))
    }

    /// The pids of the running members.
    #[must_use]
    pub fn pids(&self) -> Vec<Pid> {
        self.members.iter().flatten().filter_map(Server::pid).collect()
    }

    /// Sends all members a signal.
    pub fn signal(&self, signal: Signal) {
        self.members.iter().flatten().for_each(|member| member.signal(signal));
    }

    /// Kills a member with SIGKILL.
    pub fn kill(&mut self, index: usize) {
        self.members[index] = None;
    }

    /// Restarts a killed member with its data.
    ///
    /// # Errors
    /// When the member does not become ready.
    pub fn restart(&mut self, index: usize) -> io::Result<()> {
        self.restart_on_port(index, self.ports[index].0)
    }

    /// Like [`Etcd::restart`], but on a port that clients do not know.
    ///
    /// # Errors
    /// When the member does not become ready.
    pub fn restart_on_port(&mut self, index: usize, port: u16) -> io::Result<()> {
        self.members[index] = None;
        self.members[index] = Some(self.spawn(index, port)?);
        self.wait_ready(index, port)
    }

    /// The index of the Raft leader.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        let is_leader =
            |index: &usize| metric(self.ports[*index].0, "etcd_server_is_leader") == Some(1);
        (0..self.members.len()).filter(|index| self.members[*index].is_some()).find(is_leader)
    }

    /// Runs `etcdctl` against the member that currently listens on `port`.
    ///
    /// # Errors
    /// When the command cannot be started or fails.
    pub fn ctl(port: u16, arguments: &[&str]) -> io::Result<String> {
        let Output { status, stdout, stderr } = Command::new("etcdctl")
            .env("ETCDCTL_API", "3")
            .arg(format!("--endpoints=127.0.0.1:{port}"))
            .args(arguments)
            .output()
            .map_err(|error| {
                let hint = format!("cannot start etcdctl: {error}; apt-get install etcd-client");
                io::Error::new(error.kind(), hint)
            })?;
        if status.success() {
            Ok(String::from_utf8_lossy(&stdout).into_owned())
        } else {
            Err(io::Error::other(String::from_utf8_lossy(&stderr).into_owned()))
        }
    }

    /// Raises the alarm with which etcd refuses writes when its quota is exceeded.
    ///
    /// # Errors
    /// When the first member does not confirm it.
    pub fn raise_space_alarm(&self) -> io::Result<()> {
        let body = r#"{"action":"ACTIVATE","memberID":"1","alarm":"NOSPACE"}"#;
        let head = format!("POST /v3/maintenance/alarm HTTP/1.0\r\nContent-Length: {}", body.len());
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port()))?;
        stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
        let response = io::read_to_string(stream)?;
        if response.contains("NOSPACE") { Ok(()) } else { Err(io::Error::other(response)) }
    }

    /// The number of logins that the first member has received since it started.
    #[must_use]
    pub fn logins(&self) -> Option<u64> {
        let labels =
            r#"grpc_method="Authenticate",grpc_service="etcdserverpb.Auth",grpc_type="unary""#;
        metric(self.port(), &format!("grpc_server_started_total{{{labels}}}"))
    }

    /// The first member's client port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.ports[0].0
    }
}

/// Reads one of a member's metrics.
fn metric(port: u16, name: &str) -> Option<u64> {
    let text = metrics(port)?;
    let line = text.lines().find(|line| line.split(' ').next() == Some(name))?;
    line.split(' ').nth(1)?.parse().ok()
}

/// Fetches a member's `/metrics` page.
fn metrics(port: u16) -> Option<String> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(1))).ok()?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
    let mut text = String::new();
    stream.read_to_string(&mut text).ok()?;
    Some(text)
}
