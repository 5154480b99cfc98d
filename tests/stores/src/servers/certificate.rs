//! Certificates for local test servers, generated with openssl.

use std::{
    io,
    path::{Path, PathBuf},
    process::Command,
};

/// A self-signed certificate and its key.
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
    if output.status.success() {
        Ok(output.stdout)
    } else {
        Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned()))
    }
}

impl Certificate {
    /// The certificate in DER.
    ///
    /// # Errors
    /// As [`Certificate::generate`].
    pub fn der(&self) -> io::Result<Vec<u8>> {
        let mut command = Command::new("openssl");
        command.args(["x509", "-outform", "der", "-in"]).arg(&self.certificate);
        output(&mut command)
    }

    /// Generates an X.509 v1 certificate, as PostgreSQL's manual and many guides do: the host name
    /// is only in the CN, and there are no extensions.
    ///
    /// # Errors
    /// As [`Certificate::generate`].
    pub fn generate_v1(dir: &Path, name: &str) -> io::Result<Self> {
        let generated = Self { certificate: dir.join("old.pem"), key: dir.join("old-key.pem") };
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
        output(command.arg("-keyout").arg(&generated.key).arg("-out").arg(&request))?;
        let mut command = Command::new("openssl");
        command.args(["x509", "-req", "-days", "2", "-in"]).arg(&request).arg("-signkey");
        output(command.arg(&generated.key).arg("-out").arg(&generated.certificate))?;
        Ok(generated)
    }

    /// Generates a certificate for a loopback name or address, such as `DNS:localhost` or
    /// `IP:127.0.0.1`.
    ///
    /// # Errors
    /// When openssl is not installed or fails.
    pub fn generate(dir: &Path, name: &str) -> io::Result<Self> {
        let generated = Self { certificate: dir.join("cert.pem"), key: dir.join("key.pem") };
        let mut command = Command::new("openssl");
        command
            .args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2"])
            .args(["-subj", "/CN=testkit", "-addext", &format!("subjectAltName={name}")])
            .args(["-addext", "basicConstraints=critical,CA:FALSE"])
            .arg("-keyout")
            .arg(&generated.key)
            .arg("-out")
            .arg(&generated.certificate);
        output(&mut command).map(|_| generated)
    }
}
