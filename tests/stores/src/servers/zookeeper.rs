//! ZooKeeper, standalone or as an ensemble.

use std::{
    fs,
    io::{self, Read, Write},
    net::{Ipv4Addr, TcpStream},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use rustix::process::{Pid, Signal};

use super::{Server, free_port};

/// The jar from Debian's package. Its manifest lists the rest of the classpath.
const JAR: &str = "/usr/share/java/zookeeper.jar";
/// Tick length in milliseconds. Session timeouts range from 2 to 20 ticks.
const TICK_MS: u32 = 200;

/// A local ensemble, killed on drop.
#[derive(Debug)]
pub struct ZooKeeper {
    dir: PathBuf,
    extra_settings: String,
    /// The JVM's highest compiler tier. Tier 4 costs more CPU time than it saves in a test.
    jit_tier: u8,
    ports: Vec<Ports>,
    servers: Vec<Option<Server>>,
}

#[derive(Debug, Clone, Copy)]
struct Ports {
    client: u16,
    quorum: u16,
    election: u16,
}

impl Ports {
    fn free() -> io::Result<Self> {
        Ok(Self { client: free_port()?, quorum: free_port()?, election: free_port()? })
    }
}

impl ZooKeeper {
    /// Starts `servers` servers with their data in `dir`, and waits until they serve clients.
    ///
    /// # Errors
    /// When ZooKeeper or Java is not installed, or a server does not become ready.
    pub fn start(dir: &Path, servers: usize) -> io::Result<Self> {
        Self::start_with(dir, servers, "")
    }

    /// Like [`Self::start`], with more lines for `zoo.cfg`.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_with(dir: &Path, servers: usize, settings: &str) -> io::Result<Self> {
        Self::launch(dir, servers, settings, 1)
    }

    /// Like [`Self::start`], with the JVM's optimising compiler.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_for_benchmark(dir: &Path, servers: usize) -> io::Result<Self> {
        Self::launch(dir, servers, "", 4)
    }

    fn launch(dir: &Path, servers: usize, settings: &str, jit_tier: u8) -> io::Result<Self> {
        if !Path::new(JAR).is_file() {
            let message = format!("there is no {JAR}; apt-get install zookeeper");
            return Err(io::Error::new(io::ErrorKind::NotFound, message));
        }
        let ports = (0..servers).map(|_| Ports::free()).collect::<io::Result<_>>()?;
        let servers = (0..servers).map(|_| None).collect();
        let extra_settings = settings.to_owned();
        let mut zookeeper = Self { dir: dir.to_owned(), extra_settings, jit_tier, ports, servers };
        zookeeper.configure_all()?;
        Ok(zookeeper)
    }

    /// Adds a server and restarts the others with their data.
    ///
    /// # Errors
    /// When a server does not become ready.
    pub fn add_server(&mut self) -> io::Result<()> {
        self.ports.push(Ports::free()?);
        self.servers.push(None);
        self.servers.fill_with(|| None);
        self.configure_all()
    }

    fn configure_all(&mut self) -> io::Result<()> {
        for index in 0..self.servers.len() {
            self.configure(index)?;
            self.servers[index] = Some(self.spawn(index)?);
        }
        (0..self.servers.len()).try_for_each(|index| self.wait_ready(index))
    }

    fn home(&self, index: usize) -> PathBuf {
        self.dir.join(format!("zk{index}"))
    }

    fn configure(&self, index: usize) -> io::Result<()> {
        let home = self.home(index);
        let data = home.join("data");
        fs::create_dir_all(&data)?;
        let mut settings = format!(
            "tickTime={TICK_MS}\ninitLimit=20\nsyncLimit=10\ndataDir={}\nclientPort={}\n\
             clientPortAddress=127.0.0.1\nadmin.enableServer=false\nmaxClientCnxns=0\n\
             4lw.commands.whitelist=srvr,mntr\n{}\n",
            data.display(),
            self.ports[index].client,
            self.extra_settings
        );
        if self.ports.len() > 1 {
            for (id, ports) in self.ports.iter().enumerate() {
                let Ports { quorum, election, .. } = ports;
                settings.push_str(&format!("server.{id}=127.0.0.1:{quorum}:{election}\n"));
            }
            fs::write(data.join("myid"), index.to_string())?;
        }
        fs::write(home.join("zoo.cfg"), settings)?;
        let log = "log4j.rootLogger=INFO, out\nlog4j.appender.out=org.apache.log4j.ConsoleAppender\n\
                   log4j.appender.out.layout=org.apache.log4j.PatternLayout\n\
                   log4j.appender.out.layout.ConversionPattern=%d %p %c{1} %m%n\n";
        fs::write(home.join("log4j.properties"), log)
    }

    fn spawn(&self, index: usize) -> io::Result<Server> {
        let home = self.home(index);
        let mut command = Command::new("java");
        command
            .args(["-Xmx256m", "-XX:+UseSerialGC", "-Dzookeeper.jmx.log4j.disable=true"])
            .arg(format!("-XX:TieredStopAtLevel={}", self.jit_tier))
            .arg(format!("-Dlog4j.configuration=file:{}/log4j.properties", home.display()))
            .args(["-cp", JAR, "org.apache.zookeeper.server.quorum.QuorumPeerMain"])
            .arg(home.join("zoo.cfg"));
        Server::start(&mut command, "default-jre-headless", &home.join("log"))
    }

    fn wait_ready(&mut self, index: usize) -> io::Result<()> {
        let port = self.ports[index].client;
        let ready = || mode(port).is_some();
        self.servers[index].as_mut().map_or(Ok(()), |server| server.wait_until(ready))
    }

    /// A URL that lists all servers.
    #[must_use]
    pub fn url(&self) -> String {
        format!("zk://{}", self.hosts())
    }

    /// The servers' addresses, separated by commas.
    #[must_use]
    pub fn hosts(&self) -> String {
        let servers: Vec<_> =
            self.ports.iter().map(|ports| format!("127.0.0.1:{}", ports.client)).collect();
        servers.join(",")
    }

    /// The first server's client port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.ports[0].client
    }

    /// A server's client port.
    #[must_use]
    pub fn port_of(&self, index: usize) -> u16 {
        self.ports[index].client
    }

    /// The pids of the running servers.
    #[must_use]
    pub fn pids(&self) -> Vec<Pid> {
        self.servers.iter().flatten().filter_map(Server::pid).collect()
    }

    /// Sends all servers a signal.
    pub fn signal(&self, signal: Signal) {
        self.servers.iter().flatten().for_each(|server| server.signal(signal));
    }

    /// Kills a server with SIGKILL.
    pub fn kill(&mut self, index: usize) {
        self.servers[index] = None;
    }

    /// Restarts a killed server with its data.
    ///
    /// # Errors
    /// When it does not become ready.
    pub fn restart(&mut self, index: usize) -> io::Result<()> {
        self.servers[index] = None;
        self.servers[index] = Some(self.spawn(index)?);
        self.wait_ready(index)
    }

    /// Like [`Self::restart`], with these lines for its `zoo.cfg` in place of the earlier ones. Also
    /// waits for the other running servers, which stop serving while they lack a quorum.
    ///
    /// # Errors
    /// When one does not become ready.
    pub fn restart_with(&mut self, index: usize, settings: &str) -> io::Result<()> {
        settings.clone_into(&mut self.extra_settings);
        self.configure(index)?;
        self.restart(index)?;
        let running: Vec<_> =
            (0..self.servers.len()).filter(|other| self.servers[*other].is_some()).collect();
        running.into_iter().try_for_each(|other| self.wait_ready(other))
    }

    /// Kills a server, and deletes its snapshots and logs.
    ///
    /// # Errors
    /// When they cannot be deleted.
    pub fn erase(&mut self, index: usize) -> io::Result<()> {
        self.kill(index);
        fs::remove_dir_all(self.home(index).join("data/version-2"))
    }

    /// Prepares `dir` for a single server, with a node at `path` whose next child gets this sequence
    /// number. No request can set that counter. The format is that of ZooKeeper's `FileSnap`.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn write_snapshot(dir: &Path, path: &str, next_sequence: i32) -> io::Result<()> {
        let string = |text: &str| [&text.len().to_be_bytes()[4..], text.as_bytes()].concat();
        // The magic, the version and the database's id. No sessions and no ACLs follow.
        let mut bytes = [&b"ZKSN"[..], &2i32.to_be_bytes(), &[0xff; 8], &[0; 8]].concat();
        let ancestors = path.match_indices('/').map(|(end, _)| &path[..end]);
        for node in ancestors.chain([path, "/zookeeper", "/zookeeper/quota", "/zookeeper/config"]) {
            let cversion = if node == path { next_sequence } else { 0 };
            bytes.extend(string(node));
            bytes.extend([0; 4]); // no data
            bytes.extend([0xff; 8]); // open to everyone
            bytes.extend([0; 36]); // czxid, mzxid, ctime, mtime, version
            bytes.extend(cversion.to_be_bytes());
            bytes.extend([0; 20]); // aversion, ephemeralOwner, pzxid
        }
        bytes.extend(string("/"));
        let adler32 = bytes.iter().fold((1, 0), |(low, high), &byte| {
            let low = (low + u64::from(byte)) % 65521;
            (low, (high + low) % 65521)
        });
        bytes.extend(((adler32.1 << 16) | adler32.0).to_be_bytes());
        bytes.extend(string("/"));
        let snapshots = dir.join("zk0/data/version-2");
        fs::create_dir_all(&snapshots)?;
        fs::write(snapshots.join("snapshot.0"), bytes)
    }

    /// The index of the ensemble's leader.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        let is_leader =
            |index: &usize| mode(self.ports[*index].client).as_deref() == Some("leader");
        (0..self.servers.len()).filter(|index| self.servers[*index].is_some()).find(is_leader)
    }
}

/// A server's mode, such as `leader`; `None` while it is not serving.
fn mode(port: u16) -> Option<String> {
    let text = four_letter_word(port, "srvr").ok()?;
    text.lines().find_map(|line| line.strip_prefix("Mode: ").map(str::to_owned))
}

/// Sends a four-letter-word command: `srvr` or `mntr`.
///
/// # Errors
/// When the server does not respond.
fn four_letter_word(port: u16, command: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    stream.write_all(command.as_bytes())?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}
