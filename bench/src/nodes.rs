//! A Tenure cluster of the same size as the etcd and ZooKeeper clusters.

use std::io;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Pid;
use tenure_testkit::servers::{Server, free_port};

/// The nodes are killed on drop, or when this process exits.
pub(crate) struct Nodes {
    program: PathBuf,
    dir: PathBuf,
    /// Each node's listen address, and its etcd API address if enabled.
    addresses: Vec<(String, Option<String>)>,
    servers: Vec<Option<Server>>,
    /// The HTTP port of a single node.
    http: Option<String>,
}

impl Nodes {
    /// Starts three nodes with default settings, optionally with the etcd API.
    pub(crate) fn start(program: &Path, dir: &Path, with_etcd: bool) -> io::Result<Self> {
        let mut addresses = Vec::new();
        for _ in 0..3 {
            let address = || Ok::<_, io::Error>(format!("127.0.0.1:{}", free_port()?));
            addresses.push((address()?, with_etcd.then(address).transpose()?));
        }
        let servers = addresses.iter().map(|_| None).collect();
        let mut nodes =
            Self { program: program.into(), dir: dir.into(), addresses, servers, http: None };
        // Spawn all first: no node becomes ready until all are running.
        (0..3).try_for_each(|index| nodes.spawn(index))?;
        (0..3).try_for_each(|index| nodes.wait_ready(index))?;
        Ok(nodes)
    }

    /// Starts one node, with an HTTP port at this address.
    pub(crate) fn start_single(program: &Path, dir: &Path, http: &str) -> io::Result<Self> {
        let mut nodes = Self {
            program: program.into(),
            dir: dir.into(),
            addresses: vec![(format!("127.0.0.1:{}", free_port()?), None)],
            servers: vec![None],
            http: Some(http.to_owned()),
        };
        nodes.restart(0)?;
        Ok(nodes)
    }

    fn spawn(&mut self, index: usize) -> io::Result<()> {
        let peers = self.addresses.iter().enumerate();
        let peers: Vec<_> =
            peers.map(|(index, (address, _))| format!("n{index}={address}")).collect();
        let name = format!("n{index}");
        let mut command = Command::new(&self.program);
        command.args(["node", "--id", &name, "--peers", &peers.join(",")]);
        command.args(["--die-with-parent", &std::process::id().to_string()]);
        command.arg("--data-dir").arg(self.dir.join(&name));
        if let Some(etcd) = &self.addresses[index].1 {
            command.args(["--etcd", etcd]);
        }
        command.args(self.http.iter().flat_map(|http| ["--http", http]));
        let log = self.dir.join(format!("{name}.log"));
        self.servers[index] = Some(Server::start(&mut command, "the program under test", &log)?);
        Ok(())
    }

    fn wait_ready(&mut self, index: usize) -> io::Result<()> {
        let (address, etcd) = &self.addresses[index];
        let address = etcd.as_ref().unwrap_or(address);
        let ready = || TcpStream::connect(address).is_ok();
        self.servers[index].as_mut().map_or(Ok(()), |server| server.wait_until(ready))
    }

    /// Restarts a killed node with its data, and waits until it is ready.
    pub(crate) fn restart(&mut self, index: usize) -> io::Result<()> {
        self.servers[index] = None;
        self.spawn(index)?;
        self.wait_ready(index)
    }

    /// The URL for candidates and observers.
    pub(crate) fn url(&self) -> String {
        let all: Vec<_> = self.addresses.iter().map(|(address, _)| address.as_str()).collect();
        format!("tenure://{}", all.join(","))
    }

    /// The addresses for etcd clients.
    pub(crate) fn etcd_addresses(&self) -> Vec<String> {
        self.addresses.iter().filter_map(|(_, etcd)| etcd.clone()).collect()
    }

    /// The nodes' pids, in the order of their addresses.
    pub(crate) fn pids(&self) -> Vec<Pid> {
        self.servers.iter().flatten().filter_map(Server::pid).collect()
    }
}
