//! `tenure certs`: a private CA, and certificates of nodes and clients.

mod authority;
mod files;
mod show;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, Subcommand};
use serde_json::json;
use tenure_command::{
    args,
    error::{CliResult, Exit, Failure},
    help::epilogue,
    output::{Output, json, time},
};
use tenure_core::{NodeName, WallTime, backend::PemKind};
use tenure_quorum::{
    clock,
    tls::{self, CertIdentity, Certificate, Files},
};

use authority::CertifiedKey;
use files::{PUBLIC_MODE, SECRET_MODE, write};
pub(super) use show::key_or_ca_problem;

/// Default directory for the CA and the certificates that it issues.
const DEFAULT_DIR: &str = "certs";

/// Create and inspect certificates for connections between machines
///
/// With certificates, nodes and clients authenticate each other and encrypt their connections.
/// `init` creates a private CA. `issue` creates a directory for each node or client: copy it to
/// that machine and pass it with --certs. Keep the CA's key where you created it.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure certs init", "a CA in ./certs"),
        ("tenure certs issue n1 n2 n3", "for three nodes: ./certs/n1 and so on"),
        ("tenure certs issue --client ops", "for candidates, observers and operators"),
        ("tenure node --id n1 --certs certs/n1 ...", ""),
        ("tenure leader billing --certs certs/ops --url tenure://10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400", ""),
    ],
    &[
        (Exit::Success, "done"),
        (Exit::Usage, "invalid command line"),
        (Exit::Conflict, "certificates already exist: --renew replaces them"),
        (Exit::Denied, "no permission for the directory"),
    ],
))]
pub(crate) struct CertsArgs {
    #[command(subcommand)]
    command: CertsCommand,
}

#[derive(Debug, Subcommand)]
enum CertsCommand {
    /// Create a CA
    ///
    /// --renew adds a new CA beside the old one. ca.crt then holds both, and every machine with
    /// that file trusts both. Copy it everywhere before you use a certificate of the new CA.
    #[command(after_help = epilogue(
        &[
            ("tenure certs init", "ca.crt and ca.key in ./certs"),
            ("tenure certs init --renew", "another CA, beside the old one"),
        ],
        &[(Exit::Success, "made"), (Exit::Conflict, "a CA already exists: --renew adds another")],
    ))]
    Init {
        /// Directory for the CA
        #[arg(long, value_name = "DIR", default_value = DEFAULT_DIR)]
        dir: PathBuf,
        /// Lifetime of the CA
        #[arg(long, value_name = "DUR", default_value = "3650d", value_parser = parse_validity)]
        valid: Duration,
        /// Add a new CA beside the existing ones
        #[arg(long)]
        renew: bool,
    },
    /// Issue certificates, each in a directory of its own
    #[command(after_help = epilogue(
        &[
            ("tenure certs issue n1 n2 n3", "for nodes of these names"),
            ("tenure certs issue --client ops", "for a client"),
            ("tenure certs issue n1 --renew", "another one, with a new key"),
        ],
        &[
            (Exit::Success, "issued"),
            (Exit::Conflict, "a certificate already exists: --renew replaces it"),
            (Exit::NotFound, "there is no CA in that directory"),
        ],
    ))]
    Issue {
        /// Names of the nodes, as in --id
        #[arg(required = true, value_name = "NAME")]
        names: Vec<NodeName>,
        /// Issue client certificates, which cannot act as nodes
        #[arg(long)]
        client: bool,
        /// Directory of the CA
        #[arg(long, value_name = "DIR", default_value = DEFAULT_DIR)]
        dir: PathBuf,
        /// Lifetime of the certificates, at most that of the CA
        #[arg(long, value_name = "DUR", default_value = "365d", value_parser = parse_validity)]
        valid: Duration,
        /// Replace existing certificates
        #[arg(long)]
        renew: bool,
    },
    /// Show certificates, and warn of those that expire soon
    #[command(after_help = epilogue(
        &[
            ("tenure certs show", "all in ./certs"),
            ("tenure certs show /etc/tenure --json", "those of this machine, as JSON"),
        ],
        &[
            (Exit::Success, "all are valid and none expires soon"),
            (Exit::Negative, "one has expired, expires soon, or cannot be used"),
            (Exit::NotFound, "no certificates found"),
        ],
    ))]
    Show {
        /// Files, or directories with certificates
        #[arg(value_name = "PATH", default_value = DEFAULT_DIR)]
        paths: Vec<PathBuf>,
    },
}

fn parse_validity(text: &str) -> Result<Duration, String> {
    let validity = args::duration(text).ok().filter(|validity| *validity >= Duration::from_secs(1));
    validity.ok_or_else(|| format!("{text:?} is not a duration: give one like 365d or 12h"))
}

pub(crate) fn run(args: CertsArgs, output: Output) -> CliResult {
    let now = clock::wall_time();
    match args.command {
        CertsCommand::Init { dir, valid: validity, renew } => {
            init(&dir, now, validity, renew, output)
        }
        CertsCommand::Issue { names, client, dir, valid: validity, renew } => {
            let authority = Authority::open(&dir)?;
            let identity = |name: NodeName| {
                if client {
                    CertIdentity::Client(String::from(name))
                } else {
                    CertIdentity::Node(name)
                }
            };
            let identities: Vec<_> = names.into_iter().map(identity).collect();
            issue(&authority, &identities, now, validity, renew, output)
        }
        CertsCommand::Show { paths } => show::run(&paths, now, output),
    }
}

fn init(dir: &Path, now: WallTime, validity: Duration, renew: bool, output: Output) -> CliResult {
    let certificate = dir.join("ca.crt");
    let key = dir.join("ca.key");
    let old_certificates = files::read(&certificate, PemKind::Certificates).unwrap_or_default();
    if !renew && (certificate.exists() || key.exists()) {
        return Err(Failure::new(
            Exit::Conflict,
            format!("a CA already exists in {}", dir.display()),
            "replacing it would invalidate its certificates",
            "use it with tenure certs issue NAME, or add a second CA with --renew",
        ));
    }
    // The timestamp distinguishes this CA from its predecessor.
    let name = format!("Tenure CA {}", time::rfc3339(now));
    let pair =
        authority::create_ca(&name, now, validity).map_err(|error| generation_failure(&error))?;
    files::create_dir(dir)?;
    write(&key, &pair.key, SECRET_MODE)?;
    write(&certificate, &format!("{}{old_certificates}", pair.certificate), PUBLIC_MODE)?;
    let expires_at = time::rfc3339(WallTime::from_micros(now.as_micros() + micros(validity)));
    if output.json {
        output.data(&json::text(&json!({ "ca": certificate, "key": key, "until": expires_at })))?;
    } else {
        output.data(&certificate.display().to_string())?;
        output.info(&if old_certificates.is_empty() {
            format!("keep {} secret; next: tenure certs issue NAME...", key.display())
        } else {
            String::from(
                "this file trusts the old CA, too: copy it over every ca.crt; then reissue all \
                 certificates with --renew",
            )
        });
    }
    Ok(Exit::Success)
}

fn micros(length: Duration) -> u64 {
    u64::try_from(length.as_micros()).unwrap_or(u64::MAX)
}

struct Authority {
    dir: PathBuf,
    /// The contents of `ca.crt`: this CA and older ones that are still trusted.
    trusted_pem: String,
    certificate: Certificate,
    key: String,
}

impl Authority {
    fn open(dir: &Path) -> CliResult<Self> {
        let certificate = dir.join("ca.crt");
        let key = dir.join("ca.key");
        if !certificate.exists() || !key.exists() {
            return Err(Failure::new(
                Exit::NotFound,
                format!("there is no CA in {}", dir.display()),
                "ca.crt or ca.key is missing",
                "create one with tenure certs init, or give its directory with --dir",
            ));
        }
        let ca_cert = tls::read(&certificate).map_err(|error| invalid_ca(&error))?;
        let Some(ca_cert) = ca_cert.into_iter().next() else {
            return Err(invalid_ca(&format!("{} is empty", certificate.display())));
        };
        let trusted_pem = files::read(&certificate, PemKind::Certificates)?;
        let key = files::read(&key, PemKind::Key)?;
        Ok(Self { dir: dir.to_owned(), trusted_pem, certificate: ca_cert, key })
    }
}

fn issue(
    authority: &Authority,
    identities: &[CertIdentity],
    now: WallTime,
    validity: Duration,
    renew: bool,
    output: Output,
) -> CliResult {
    let cert_dirs: Vec<_> =
        identities.iter().map(|identity| cert_dir(&authority.dir, identity)).collect();
    for dir in &cert_dirs {
        let dir = dir.as_ref().map_err(Clone::clone)?;
        if !renew && dir.join("tls.crt").exists() {
            return Err(Failure::new(
                Exit::Conflict,
                format!("a certificate already exists in {}", dir.display()),
                "it may be in use",
                "add --renew to replace it and its key",
            ));
        }
    }
    for (identity, dir) in identities.iter().zip(cert_dirs) {
        let dir = dir?;
        let ca = &authority.certificate;
        let CertifiedKey { certificate, key } =
            authority::issue(ca, &authority.key, identity, now, validity)
                .map_err(|error| generation_failure(&error))?;
        files::create_dir(&dir)?;
        let files = Files::within(&dir);
        write(&files.ca, &authority.trusted_pem, PUBLIC_MODE)?;
        write(&files.key, &key, SECRET_MODE)?;
        write(&files.cert, &certificate, PUBLIC_MODE)?;
        // A CA from another tool may have a subject that cannot be reproduced as the issuer name.
        let issued_cert = tls::check(&files).map_err(|error| invalid_ca(&error))?;
        if output.json {
            let line = json!({ "for": identity.to_string(), "dir": dir, "until": time::rfc3339(issued_cert.until) });
            output.data(&json::text(&line))?;
        } else {
            output.data(&dir.display().to_string())?;
        }
    }
    output.info("copy each directory to its machine, and pass it with --certs DIR");
    Ok(Exit::Success)
}

/// The directory of a certificate, next to the CA files.
fn cert_dir(dir: &Path, identity: &CertIdentity) -> CliResult<PathBuf> {
    let name = match identity {
        CertIdentity::Node(name) => name.as_str(),
        CertIdentity::Client(name) => name,
    };
    if name.starts_with('.') || name.starts_with("ca.") {
        return Err(Failure::usage(
            format!("{name} cannot be the name of a directory here"),
            "it would be hidden, or collide with the CA's files",
            "use another name",
        ));
    }
    Ok(dir.join(name.replace('/', "_")))
}

fn generation_failure(error: &dyn std::fmt::Display) -> Failure {
    Failure::new(
        Exit::Internal,
        "cannot create the certificate",
        error,
        "check that ca.key belongs to this CA",
    )
}

fn invalid_ca(error: &dyn std::fmt::Display) -> Failure {
    Failure::new(
        Exit::Internal,
        "cannot use this CA",
        error,
        "if another tool made the CA, issue with that tool: Tenure needs only the alternative \
         name URI:tenure:node:NAME or URI:tenure:client:NAME",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_directory_cannot_escape_the_ca_directory() {
        let dir_for = |name: &str| {
            cert_dir(Path::new("d"), &CertIdentity::Node(NodeName::new(name).unwrap()))
                .map_err(|failure| failure.exit)
        };
        assert_eq!(dir_for("eu/n1"), Ok(PathBuf::from("d/eu_n1")));
        for bad in ["..", ".", "../x", "ca.key"] {
            assert_eq!(dir_for(bad), Err(Exit::Usage), "{bad}");
        }
    }
}
