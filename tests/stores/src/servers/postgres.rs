//! PostgreSQL from Debian's packages, with its own data directory and port.

use std::{
    cell::Cell,
    fs,
    hash::{DefaultHasher, Hash, Hasher},
    io,
    path::{Path, PathBuf},
    process::{Command, Output},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, geteuid, kill_process};

use super::{Server, free_port};
use crate::TEST_TIMEOUT;

const PACKAGE: &str = "postgresql";
const INITDB_ARGS: [&str; 5] = ["-Upostgres", "-Atrust", "-EUTF8", "--no-locale", "--no-sync"];

/// A database server. Dropping it stops the server and removes its directory.
#[derive(Debug)]
pub struct Postgres {
    server: Option<Server>,
    root: tempfile::TempDir,
    bin_dir: PathBuf,
    port: u16,
    settings: Vec<String>,
    environment: Vec<(String, String)>,
}

/// The binary directory of the newest installed version.
fn default_bin_dir() -> io::Result<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let number = |path: &Path| path.file_name()?.to_str()?.parse::<u32>().ok();
    let newest = versions
        .filter_map(|version| Some((number(&version.path())?, version.path().join("bin"))))
        .filter(|(_, bin_dir)| bin_dir.join("postgres").is_file())
        .max();
    newest.map(|(_, bin_dir)| bin_dir).ok_or_else(|| {
        let hint = format!("PostgreSQL is not installed; apt-get install {PACKAGE}");
        io::Error::new(io::ErrorKind::NotFound, hint)
    })
}

/// Builds a command that runs as the user `postgres` if we are root. The server refuses to run as
/// root.
fn command(program: &Path) -> Command {
    if !geteuid().is_root() {
        return Command::new(program);
    }
    let mut command = Command::new("setpriv");
    command.args(["--reuid=postgres", "--regid=postgres", "--init-groups"]).arg(program);
    command
}

fn run_checked(command: &mut Command) -> io::Result<Output> {
    let output = command.output().map_err(|error| {
        let program = command.get_program().to_string_lossy().into_owned();
        io::Error::new(error.kind(), format!("{program}: {error}; apt-get install {PACKAGE}"))
    })?;
    if output.status.success() {
        Ok(output)
    } else {
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        Err(io::Error::other(format!("{:?}: {stderr}", command.get_program())))
    }
}

fn give_to_server(dir: &Path) -> io::Result<()> {
    if geteuid().is_root() {
        run_checked(Command::new("chown").args(["-R", "postgres:postgres"]).arg(dir))?;
    }
    Ok(())
}

/// Creates a data directory from a template, or else with `initdb`, and saves that as the template.
///
/// Copies share their system identifier, by which Tenure tells servers apart. So there are two
/// templates, and a thread's servers alternate between them.
fn create_data_dir(bin_dir: &Path, data_dir: &Path) -> io::Result<()> {
    thread_local!(static IS_SECOND: Cell<bool> = const { Cell::new(false) });
    let built_at = fs::metadata(bin_dir.join("postgres"))?.modified()?;
    let mut key = DefaultHasher::new();
    (bin_dir, built_at, INITDB_ARGS, geteuid(), IS_SECOND.replace(!IS_SECOND.get())).hash(&mut key);
    let cache = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tmp");
    let template = cache.join(format!("initdb-{:x}", key.finish()));
    let copy = |from: &Path, to: &Path| run_checked(Command::new("cp").arg("-r").args([from, to]));
    if template.is_dir() {
        copy(&template, data_dir)?;
        return give_to_server(data_dir);
    }
    run_checked(command(&bin_dir.join("initdb")).args(INITDB_ARGS).arg(data_dir))?;
    // The rename publishes only a complete template. It does no harm if another test was faster, or
    // if this user may not write there.
    let _ = tempfile::tempdir_in(cache).and_then(|staging| {
        let staged = staging.path().join("data");
        copy(data_dir, &staged)?;
        fs::rename(staged, template)
    });
    Ok(())
}

impl Postgres {
    /// Starts an empty server. `settings` are `name=value` configuration parameters.
    ///
    /// # Errors
    /// When initialization or startup fails. If a program is missing, the error names its package.
    pub fn start(settings: &[&str]) -> io::Result<Self> {
        Self::start_program(&default_bin_dir()?, settings)
    }

    /// Like [`Postgres::start`], with the binaries in another directory, such as one from
    /// [`others`](super::others).
    ///
    /// # Errors
    /// As [`Postgres::start`].
    pub fn start_program(bin_dir: &Path, settings: &[&str]) -> io::Result<Self> {
        let postgres = Self::prepare(bin_dir, settings)?;
        create_data_dir(bin_dir, &postgres.data_dir())?;
        postgres.into_started()
    }

    /// Like [`Postgres::start`], but under libfaketime, so that [`Postgres::set_clock`] can change
    /// the server's wall clock.
    ///
    /// # Errors
    /// As [`Postgres::start`].
    pub fn start_with_clock() -> io::Result<Self> {
        let library = fs::read_dir("/usr/lib").into_iter().flatten().flatten();
        let library = library.map(|dir| dir.path().join("faketime/libfaketime.so.1"));
        let library = library.into_iter().find(|library| library.is_file()).ok_or_else(|| {
            let hint = "libfaketime is not installed; apt-get install libfaketime";
            io::Error::new(io::ErrorKind::NotFound, hint)
        })?;
        let mut postgres = Self::prepare(&default_bin_dir()?, &[])?;
        create_data_dir(&postgres.bin_dir, &postgres.data_dir())?;
        let file = postgres.root.path().join("clock");
        fs::write(&file, "+0s")?;
        let variables = [
            ("LD_PRELOAD", library.display().to_string()),
            ("FAKETIME_TIMESTAMP_FILE", file.display().to_string()),
            ("FAKETIME_NO_CACHE", String::from("1")),
            ("FAKETIME_DONT_FAKE_MONOTONIC", String::from("1")),
        ];
        postgres.environment = variables.map(|(name, value)| (name.to_owned(), value)).to_vec();
        postgres.into_started()
    }

    /// Sets the clock offset of a server from [`Postgres::start_with_clock`], such as `+10s` or
    /// `-1h`.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn set_clock(&self, offset: &str) -> io::Result<()> {
        let file = self.root.path().join("clock");
        let temp_file = self.root.path().join("clock.new");
        fs::write(&temp_file, offset)?;
        fs::rename(temp_file, file)
    }

    /// Starts a streaming standby of this server.
    ///
    /// # Errors
    /// As [`Postgres::start`].
    pub fn standby(&self) -> io::Result<Self> {
        let standby = {
            // A standby needs at least the primary's limit.
            let settings = self.settings.iter().filter(|it| it.starts_with("max_connections"));
            Self::prepare(&self.bin_dir, &Vec::from_iter(settings.map(String::as_str)))?
        };
        let source = format!("host=127.0.0.1 port={} user=postgres", self.port);
        let mut backup = command(&self.bin_dir.join("pg_basebackup"));
        run_checked(
            backup
                .arg("-D")
                .arg(standby.data_dir())
                .args(["-R", "-X", "stream", "-c", "fast", "--no-sync"])
                .args(["-d", source.as_str()]),
        )?;
        standby.into_started()
    }

    /// Disconnects a standby from its primary, so that its promotion loses all later writes.
    ///
    /// # Errors
    /// As [`Postgres::sql`].
    pub fn stop_replication(&self) -> io::Result<()> {
        self.sql("ALTER SYSTEM SET primary_conninfo = ''")?;
        self.sql("SELECT pg_reload_conf()")?;
        while !self.sql("SELECT pid FROM pg_stat_wal_receiver")?.is_empty() {
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    fn prepare(bin_dir: &Path, settings: &[&str]) -> io::Result<Self> {
        let root = tempfile::Builder::new().prefix("tenure-postgres-").tempdir()?;
        give_to_server(root.path())?;
        Ok(Self {
            server: None,
            bin_dir: bin_dir.to_owned(),
            port: free_port()?,
            settings: settings.iter().map(ToString::to_string).collect(),
            environment: Vec::new(),
            root,
        })
    }

    fn into_started(mut self) -> io::Result<Self> {
        self.restart()?;
        Ok(self)
    }

    fn data_dir(&self) -> PathBuf {
        self.root.path().join("data")
    }

    /// Restarts the server with the same port and data.
    ///
    /// # Errors
    /// As [`Postgres::start`].
    pub fn restart(&mut self) -> io::Result<()> {
        let program = self.bin_dir.join("postgres");
        // Use `env` so that the variables reach only the server, not the wrapper that switches
        // users.
        let mut server = command(Path::new("env"));
        server.args(self.environment.iter().map(|(name, value)| format!("{name}={value}")));
        server.arg(program).arg("-D").arg(self.data_dir()).args(["-p", &self.port.to_string()]);
        let base_settings = [
            "listen_addresses=127.0.0.1",
            "unix_socket_directories=",
            "shared_buffers=8MB",
            "max_connections=60",
            // `mmap` keeps the segments in the data directory. The other types leak when the server
            // is killed.
            "dynamic_shared_memory_type=mmap",
        ];
        for setting in base_settings.into_iter().chain(self.settings.iter().map(String::as_str)) {
            server.args(["-c", setting]);
        }
        let mut server = Server::start(&mut server, PACKAGE, &self.root.path().join("log"))?;
        server.wait_until(|| self.sql("SELECT 1").is_ok())?;
        self.server = Some(server);
        Ok(())
    }

    /// The server's loopback port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The server's URL, for the superuser.
    #[must_use]
    pub fn url(&self) -> String {
        format!("postgres://postgres@127.0.0.1:{}/postgres?sslmode=disable", self.port)
    }

    /// A `psql` command for the superuser. It bypasses Debian's wrapper, which starts Perl.
    #[must_use]
    pub fn psql(&self) -> Command {
        let mut psql = Command::new(self.bin_dir.join("psql"));
        psql.args(["-XqAt", "-v", "ON_ERROR_STOP=1", "-h", "127.0.0.1"]);
        psql.args(["-p", &self.port.to_string(), "-U", "postgres", "-d", "postgres"]);
        psql.env("PGCONNECT_TIMEOUT", "10").env_remove("PGPASSWORD");
        psql
    }

    /// Runs SQL as the superuser and returns the result without column headers.
    ///
    /// # Errors
    /// When the statement fails. The error includes the server's message.
    pub fn sql(&self, statement: &str) -> io::Result<String> {
        let output = run_checked(self.psql().args(["-c", statement]))?;
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// All of the server's processes. Each connection has one, in its own process group.
    fn processes(&self) -> Vec<Pid> {
        let Some(postmaster) = self.server.as_ref().and_then(Server::pid) else {
            return Vec::new();
        };
        let pid = postmaster.as_raw_nonzero();
        let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
        let children = children.unwrap_or_default();
        let children = children.split_whitespace().filter_map(|pid| pid.parse().ok());
        core::iter::once(postmaster).chain(children.filter_map(Pid::from_raw)).collect()
    }

    fn signal_all(&self, signal: Signal) {
        for process in self.processes() {
            // The process may have exited already.
            let _ = kill_process(process, signal);
        }
    }

    /// Freezes all processes of the server.
    pub fn freeze(&self) {
        // The first pass stops the postmaster. The second catches children that it forked
        // meanwhile.
        self.signal_all(Signal::STOP);
        self.signal_all(Signal::STOP);
    }

    /// Resumes a frozen server.
    pub fn thaw(&self) {
        self.signal_all(Signal::CONT);
    }

    /// Kills all of the server's processes, like a host crash.
    pub fn crash(&mut self) {
        self.freeze();
        let processes = self.processes();
        for process in &processes {
            let _ = kill_process(*process, Signal::KILL);
        }
        if let Some(mut server) = self.server.take() {
            server.kill();
        }
        // A child that briefly outlives the postmaster would block the next start.
        let started = Instant::now();
        while processes.iter().any(|pid| is_alive(*pid)) && started.elapsed() < TEST_TIMEOUT {
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Shuts down cleanly without waiting for clients (fast shutdown).
    pub fn stop(&mut self) {
        if let Some(mut server) = self.server.take() {
            server.stop_with(Signal::INT);
        }
    }
}

/// An unreaped zombie counts as dead.
fn is_alive(pid: Pid) -> bool {
    let state = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()));
    state.is_ok_and(|state| !state.rsplit(')').next().unwrap_or_default().starts_with(" Z"))
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.thaw();
        if let Some(mut server) = self.server.take() {
            // Immediate shutdown. Unlike SIGKILL, it does not leak shared memory.
            server.stop_with(Signal::QUIT);
        }
    }
}
