//! A certificate for servers of this machine, made by openssl.

use std::{
    io,
    path::{Path, PathBuf},
    process::Command,
};

/// A certificate that nobody but itself vouches for, and its key.
#[derive(Debug, Clone)]
pub struct Certificate {
    /// The certificate, in PEM.
    pub certificate: PathBuf,
    /// The certificate's key, in PEM.
    pub key: PathBuf,
}

fn output(command: &mut Command) -> io::Result<Vec<u8>> {
    let output = command.output().map_err(|error| {
        let hint = format!("cannot start openssl: {error}; apt-get install openssl");
        io::Error::new(error.kind(), hint)
    })?;
    match output.status.success() {
        true => Ok(output.stdout),
        false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned())),
    }
}

impl Certificate {
    /// The certificate in DER.
    ///
    /// # Errors
    /// As [`Certificate::make`].
    pub fn der(&self) -> io::Result<Vec<u8>> {
        let mut command = Command::new("openssl");
        command.args(["x509", "-outform", "der", "-in"]).arg(&self.certificate);
        output(&mut command)
    }

    /// Makes one as PostgreSQL's manual and many others do: for a host that only CN names, without
    /// any extension, so that it is of the first version of X.509.
    ///
    /// # Errors
    /// As [`Certificate::make`].
    pub fn make_old(dir: &Path, name: &str) -> io::Result<Self> {
        let made = Self { certificate: dir.join("old.pem"), key: dir.join("old-key.pem") };
        let request = dir.join("request.pem");
        let mut command = Command::new("openssl");
        command.args([
            "req",
            "-new",
            "-newkey",
            "rsa:2048",
            "-nodes",
            "-subj",
            &format!("/CN={name}"),
        ]);
        output(command.arg("-keyout").arg(&made.key).arg("-out").arg(&request))?;
        let mut command = Command::new("openssl");
        command.args(["x509", "-req", "-days", "2", "-in"]).arg(&request).arg("-signkey");
        output(command.arg(&made.key).arg("-out").arg(&made.certificate))?;
        Ok(made)
    }

    /// Makes one for a name or an address of the loopback interface, as `DNS:localhost` or
    /// `IP:127.0.0.1`.
    ///
    /// # Errors
    /// When openssl is not installed or refuses.
    pub fn make(dir: &Path, name: &str) -> io::Result<Self> {
        let made = Self { certificate: dir.join("cert.pem"), key: dir.join("key.pem") };
        let mut command = Command::new("openssl");
        command
            .args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2"])
            .args(["-subj", "/CN=testkit", "-addext", &format!("subjectAltName={name}")])
            .args(["-addext", "basicConstraints=critical,CA:FALSE"])
            .arg("-keyout")
            .arg(&made.key)
            .arg("-out")
            .arg(&made.certificate);
        output(&mut command).map(|_| made)
    }
}
