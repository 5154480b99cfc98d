//! PgBouncer from Debian's packages.

use std::{fs, io, os::unix::fs::PermissionsExt, process::Command};

use super::{Postgres, Server, free_port};

/// A connection pooler. Dropping it stops the pooler and removes its directory.
#[derive(Debug)]
pub struct PgBouncer {
    server: Server,
    command: Command,
    dir: tempfile::TempDir,
    port: u16,
}

impl PgBouncer {
    /// Starts a pooler in front of `server`. `settings` are lines of its configuration file.
    ///
    /// # Errors
    /// When it does not start. If the program is missing, the error names its package.
    pub fn start(server: &Postgres, settings: &[&str]) -> io::Result<Self> {
        Self::start_for_port(server.port(), settings)
    }

    /// Like [`PgBouncer::start`], for whatever listens on this local port.
    ///
    /// # Errors
    /// As [`PgBouncer::start`].
    pub fn start_for_port(server: u16, settings: &[&str]) -> io::Result<Self> {
        let (dir, port) = (tempfile::tempdir()?, free_port()?);
        let users = dir.path().join("users");
        fs::write(&users, "\"postgres\" \"secret\"\n")?;
        let config = format!(
            "[databases]\npostgres = host=127.0.0.1 port={server} user=postgres\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
             auth_type = md5\nauth_file = {}\n{}\n",
            users.display(),
            settings.join("\n")
        );
        let file = dir.path().join("pgbouncer.ini");
        fs::write(&file, config)?;
        // `pgbouncer` refuses to run as root, so its files must be readable by other users.
        let mut command = if rustix::process::geteuid().is_root() {
            fs::set_permissions(&dir, PermissionsExt::from_mode(0o755))?;
            let mut command = Command::new("setpriv");
            command.args(["--reuid=nobody", "--regid=nogroup", "--clear-groups", "pgbouncer"]);
            command
        } else {
            Command::new("pgbouncer")
        };
        let mut server = Server::start(command.arg(&file), "pgbouncer", &dir.path().join("log"))?;
        server.wait_for_port(port)?;
        Ok(Self { server, command, dir, port })
    }

    /// Kills the pooler, and starts it again on the same port.
    ///
    /// # Errors
    /// As [`PgBouncer::start`].
    pub fn restart(&mut self) -> io::Result<()> {
        self.server.kill();
        self.server = Server::start(&mut self.command, "pgbouncer", &self.dir.path().join("log"))?;
        self.server.wait_for_port(self.port)
    }

    /// The pooler's loopback port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The URL of the database through this pooler, for the superuser.
    #[must_use]
    pub fn url(&self) -> String {
        format!("postgres://postgres:secret@127.0.0.1:{}/postgres?sslmode=disable", self.port)
    }
}
