//! libpq's `ssl*` parameters.

use std::{io::ErrorKind, path::PathBuf};

use tenure_tls::Verification;
use tokio_postgres::config::SslMode;

use crate::environment::Environment;

/// The values of `ssl_min_protocol_version`, in the order of their minor versions.
const VERSIONS: [&str; 4] = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"];

/// What `StoreUrl` makes of JDBC's `ssl=false`. It prefers TLS, but an operator who wrote it expects
/// no error about TLS, so roots, key files and versions that cannot be used are ignored.
const JDBC_DEFAULT: &str = "jdbc-default";

/// Where the trusted certificates are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Roots {
    System,
    File(PathBuf),
}

/// The parameters as they were given.
#[derive(Default)]
pub(crate) struct SslParameters {
    mode: Option<(&'static [SslMode], Verification)>,
    is_best_effort: bool,
    roots: Option<Roots>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    no_cert: bool,
    no_sni: bool,
    min_version: Option<usize>,
    max_version: Option<usize>,
}

/// How connections are encrypted, with libpq's defaults applied.
#[derive(Debug, Clone)]
pub(crate) struct SslSettings {
    /// The modes to try, in order.
    pub(crate) modes: &'static [SslMode],
    /// The mode is [`JDBC_DEFAULT`].
    pub(crate) is_best_effort: bool,
    pub(crate) verification: Verification,
    pub(crate) roots: Roots,
    /// The client certificate and its key.
    pub(crate) identity: Option<(PathBuf, PathBuf)>,
    pub(crate) sni: bool,
    /// The allowed minor versions of TLS 1.
    pub(crate) versions: core::ops::RangeInclusive<usize>,
}

impl SslParameters {
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let version = || {
            let minor = VERSIONS.iter().position(|version| version.eq_ignore_ascii_case(value));
            minor.ok_or_else(|| format!("{name}= must be one of {}", VERSIONS.join(", ")))
        };
        match (name, value) {
            ("sslmode", _) => {
                self.mode = Some(parse_mode(value)?);
                self.is_best_effort = value == JDBC_DEFAULT;
            }
            ("sslrootcert", "system") => self.roots = Some(Roots::System),
            ("sslrootcert", _) => self.roots = Some(Roots::File(parse_file_path(name, value)?)),
            ("sslcert", _) => self.cert = Some(parse_file_path(name, value)?),
            ("sslkey", _) => self.key = Some(parse_file_path(name, value)?),
            ("sslcertmode", "allow" | "disable") => self.no_cert = value == "disable",
            ("sslsni", _) => self.no_sni = value != "1",
            ("ssl_min_protocol_version", _) => self.min_version = Some(version()?),
            ("ssl_max_protocol_version", _) => self.max_version = Some(version()?),
            // `sslcompression` is only a hint. An encrypted key, which would need `sslpassword`, is
            // rejected when it is read.
            ("sslcompression" | "sslpassword", _) => {}
            ("sslaccept", _) => {
                return Err(String::from(
                    "sslaccept= is Prisma's own parameter: replace strict with sslmode=verify-full \
                     (and sslrootcert=FILE for your own CA, which Prisma calls sslcert=), and \
                     accept_invalid_certs with sslmode=require",
                ));
            }
            _ => return Err(unsupported_error(name)),
        }
        Ok(())
    }

    /// Sends no certificate if its file does not exist, as libpq does.
    pub(crate) fn ignore_missing_cert(&mut self) {
        let error = self.cert.as_ref().and_then(|path| path.metadata().err());
        self.no_cert |= error.is_some_and(|error| {
            matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
        });
    }

    pub(crate) fn resolve(self, environment: &Environment) -> Result<SslSettings, String> {
        let uses_system_roots = self.roots == Some(Roots::System);
        let roots = self.roots.or_else(|| environment.default_file("root.crt").map(Roots::File));
        let (modes, mut verification) = match self.mode {
            Some((modes, _)) if uses_system_roots && modes.len() > 1 && !self.is_best_effort => {
                return Err(String::from(
                    "sslrootcert=system (or PGSSLROOTCERT) would verify nothing with sslmode=allow \
                     or prefer: use sslmode=verify-full",
                ));
            }
            Some(explicit_mode) => explicit_mode,
            None if uses_system_roots => parse_mode("verify-full")?,
            None => parse_mode("prefer")?,
        };
        if modes == [SslMode::Require] && verification == Verification::Disabled && roots.is_some()
        {
            verification = Verification::Issuer;
        }
        if let Some(path) =
            environment.default_file("root.crl").filter(|_| verification != Verification::Disabled)
        {
            return Err(format!(
                "{} exists, but Tenure cannot check revocation lists",
                path.display()
            ));
        }
        let default_cert = environment.default_file("postgresql.crt");
        let default_key = environment.default_file("postgresql.key");
        let has_explicit_identity = self.cert.is_some() || self.key.is_some();
        let identity = self.cert.or(default_cert).zip(self.key.or(default_key));
        if has_explicit_identity && identity.is_none() && !self.no_cert {
            return Err(String::from(
                "sslcert= and sslkey= (or PGSSLCERT and PGSSLKEY) must be given together",
            ));
        }
        Ok(SslSettings {
            modes,
            is_best_effort: self.is_best_effort,
            verification,
            roots: roots.unwrap_or(Roots::System),
            identity: identity.filter(|_| !self.no_cert),
            sni: !self.no_sni,
            versions: self.min_version.unwrap_or(0)..=self.max_version.unwrap_or(VERSIONS.len()),
        })
    }
}

fn parse_mode(value: &str) -> Result<(&'static [SslMode], Verification), String> {
    use SslMode::{Disable, Prefer, Require};
    Ok(match value {
        "disable" => (&[Disable], Verification::Disabled),
        "allow" => (&[Disable, Require], Verification::Disabled),
        "prefer" | JDBC_DEFAULT => (&[Prefer, Disable], Verification::Disabled),
        "require" => (&[Require], Verification::Disabled),
        "verify-ca" => (&[Require], Verification::Issuer),
        "verify-full" => (&[Require], Verification::Host),
        _ => {
            return Err(String::from(
                "sslmode= must be disable, allow, prefer, require, verify-ca or verify-full",
            ));
        }
    })
}

/// Parses the path of a certificate or key. In the URL of an sqlx pool, the value is either a path
/// prefixed with `file: ` or the file's contents.
fn parse_file_path(name: &str, value: &str) -> Result<PathBuf, String> {
    if value.contains("-----BEGIN") {
        return Err(format!("{name}= takes the path of a file, not its contents"));
    }
    let path = value.strip_prefix("file:").and_then(|path| path.strip_prefix([' ', '+']));
    Ok(PathBuf::from(path.unwrap_or(value)))
}

/// The error for a libpq parameter that Tenure does not support. It omits the value, which may be a
/// secret.
pub(crate) fn unsupported_error(name: &str) -> String {
    format!("Tenure does not support this use of {name}=")
}
