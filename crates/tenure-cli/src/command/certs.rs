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
    error::{Exit, Failure, Outcome},
    help::epilogue,
    output::{Output, json, time},
};
use tenure_core::{NodeName, WallTime, backend::Pem};
use tenure_quorum::{
    clock,
    tls::{self, Bearer, Certificate, Files},
};

use authority::Pair;
use files::{PUBLIC, SECRET, write};
pub(super) use show::trouble_beside;

/// Where a CA and what it issued lie unless told otherwise.
const DIR: &str = "certs";

/// Make and show certificates for connections between machines
///
/// With certificates, nodes and clients authenticate each other and encrypt their connections.
/// `init` makes a private CA. `issue` makes a directory for each node or client: copy it to that
/// machine and pass it with --certs. Keep the CA's key where you made it.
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
        (Exit::Yes, "done"),
        (Exit::Usage, "the command line makes no sense"),
        (Exit::Conflict, "certificates exist already: --renew replaces them"),
        (Exit::Denied, "no permission for the directory"),
    ],
))]
pub(crate) struct CertsArgs {
    #[command(subcommand)]
    command: CertsCommand,
}

#[derive(Debug, Subcommand)]
enum CertsCommand {
    /// Make a CA
    ///
    /// --renew adds a new CA beside the old one. ca.crt then holds both, and every machine with
    /// that file trusts both. Copy it everywhere before you use a certificate of the new CA.
    #[command(after_help = epilogue(
        &[
            ("tenure certs init", "ca.crt and ca.key in ./certs"),
            ("tenure certs init --renew", "another CA, beside the old one"),
        ],
        &[(Exit::Yes, "made"), (Exit::Conflict, "a CA exists already: --renew adds another")],
    ))]
    Init {
        /// Directory for the CA
        #[arg(long, value_name = "DIR", default_value = DIR)]
        dir: PathBuf,
        /// Lifetime of the CA
        #[arg(long, value_name = "DUR", default_value = "3650d", value_parser = valid)]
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
            (Exit::Yes, "issued"),
            (Exit::Conflict, "a certificate exists already: --renew replaces it"),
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
        #[arg(long, value_name = "DIR", default_value = DIR)]
        dir: PathBuf,
        /// Lifetime of the certificates, at most that of the CA
        #[arg(long, value_name = "DUR", default_value = "365d", value_parser = valid)]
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
            (Exit::Yes, "all are valid for a while"),
            (Exit::No, "one has expired, expires soon, or cannot be used"),
            (Exit::NotFound, "there are none"),
        ],
    ))]
    Show {
        /// Files, or directories with certificates
        #[arg(value_name = "PATH", default_value = DIR)]
        paths: Vec<PathBuf>,
    },
}

fn valid(text: &str) -> Result<Duration, String> {
    let valid = args::duration(text).ok().filter(|valid| *valid >= Duration::from_secs(1));
    valid.ok_or_else(|| format!("{text:?} is not a duration: give one like 365d or 12h"))
}

/// Runs the command.
pub(crate) fn run(args: CertsArgs, output: Output) -> Outcome {
    let now = clock::wall();
    match args.command {
        CertsCommand::Init { dir, valid, renew } => init(&dir, now, valid, renew, output),
        CertsCommand::Issue { names, client, dir, valid, renew } => {
            let authority = Authority::open(&dir)?;
            let bearer = |name: NodeName| match client {
                true => Bearer::Client(String::from(name)),
                false => Bearer::Node(name),
            };
            let bearers: Vec<_> = names.into_iter().map(bearer).collect();
            issue(&authority, &bearers, now, valid, renew, output)
        }
        CertsCommand::Show { paths } => show::run(&paths, now, output),
    }
}

fn init(dir: &Path, now: WallTime, valid: Duration, renew: bool, output: Output) -> Outcome {
    let (certificate, key) = (dir.join("ca.crt"), dir.join("ca.key"));
    let old = files::read(&certificate, Pem::Certificates).unwrap_or_default();
    if !renew && (certificate.exists() || key.exists()) {
        return Err(Failure::new(
            Exit::Conflict,
            format!("there is a CA in {} already", dir.display()),
            "replacing it would invalidate its certificates",
            "tenure certs issue NAME issues from it; --renew puts another one beside it",
        ));
    }
    // A name of its own, so that people can tell a CA from the one before it.
    let name = format!("Tenure CA {}", time::rfc3339(now));
    let made = authority::found(&name, now, valid).map_err(|error| unmade(&error))?;
    files::directory(dir)?;
    write(&key, &made.key, SECRET)?;
    write(&certificate, &format!("{}{old}", made.certificate), PUBLIC)?;
    let until = time::rfc3339(WallTime::from_micros(now.as_micros() + micros(valid)));
    if output.json {
        output.data(&json::text(&json!({ "ca": certificate, "key": key, "until": until })))?;
    } else {
        output.data(&certificate.display().to_string())?;
        output.talk(&match old.is_empty() {
            true => format!("keep {} secret; next: tenure certs issue NAME...", key.display()),
            false => String::from(
                "this file trusts the old CA, too: copy it over every ca.crt; then issue all \
                 certificates anew with --renew",
            ),
        });
    }
    Ok(Exit::Yes)
}

fn micros(length: Duration) -> u64 {
    u64::try_from(length.as_micros()).unwrap_or(u64::MAX)
}

/// A CA with its key.
struct Authority {
    dir: PathBuf,
    /// What stands in its file: itself, and older ones that are still trusted.
    trusted: String,
    certificate: Certificate,
    key: String,
}

impl Authority {
    fn open(dir: &Path) -> Outcome<Self> {
        let (certificate, key) = (dir.join("ca.crt"), dir.join("ca.key"));
        if !certificate.exists() || !key.exists() {
            return Err(Failure::new(
                Exit::NotFound,
                format!("there is no CA in {}", dir.display()),
                "ca.crt or ca.key is missing",
                "tenure certs init makes one; --dir says where it is",
            ));
        }
        let own = tls::read(&certificate).map_err(|error| unusable(&error))?;
        let Some(own) = own.into_iter().next() else {
            return Err(unusable(&format!("{} is empty", certificate.display())));
        };
        let trusted = files::read(&certificate, Pem::Certificates)?;
        let key = files::read(&key, Pem::Key)?;
        Ok(Self { dir: dir.to_owned(), trusted, certificate: own, key })
    }
}

fn issue(
    authority: &Authority,
    bearers: &[Bearer],
    now: WallTime,
    valid: Duration,
    renew: bool,
    output: Output,
) -> Outcome {
    let places: Vec<_> = bearers.iter().map(|bearer| place(&authority.dir, bearer)).collect();
    for place in &places {
        let place = place.as_ref().map_err(Clone::clone)?;
        if !renew && place.join("tls.crt").exists() {
            return Err(Failure::new(
                Exit::Conflict,
                format!("there is a certificate in {} already", place.display()),
                "it may be in use",
                "--renew replaces it and its key",
            ));
        }
    }
    for (bearer, place) in bearers.iter().zip(places) {
        let (place, ca) = (place?, &authority.certificate);
        let Pair { certificate, key } = authority::issue(ca, &authority.key, bearer, now, valid)
            .map_err(|error| unmade(&error))?;
        files::directory(&place)?;
        let files = Files::within(&place);
        write(&files.ca, &authority.trusted, PUBLIC)?;
        write(&files.key, &key, SECRET)?;
        write(&files.cert, &certificate, PUBLIC)?;
        // A CA that other tools made may have a name that cannot be repeated here.
        let own = tls::check(&files).map_err(|error| unusable(&error))?;
        if output.json {
            let line = json!({ "for": bearer.to_string(), "dir": place, "until": time::rfc3339(own.until) });
            output.data(&json::text(&line))?;
        } else {
            output.data(&place.display().to_string())?;
        }
    }
    output.talk("copy each directory to its machine, and name it there with --certs DIR");
    Ok(Exit::Yes)
}

/// The directory of a certificate; beside the CA.
fn place(dir: &Path, bearer: &Bearer) -> Outcome<PathBuf> {
    let name = match bearer {
        Bearer::Node(name) => name.as_str(),
        Bearer::Client(name) => name,
    };
    if name.starts_with('.') || name.starts_with("ca.") {
        return Err(Failure::usage(
            format!("{name} cannot be the name of a directory here"),
            "it would hide, or take the place of the CA",
            "give another name",
        ));
    }
    Ok(dir.join(name.replace('/', "_")))
}

fn unmade(error: &dyn std::fmt::Display) -> Failure {
    Failure::new(Exit::Tool, "cannot make the certificate", error, "is ca.key that of the CA?")
}

fn unusable(error: &dyn std::fmt::Display) -> Failure {
    Failure::new(
        Exit::Tool,
        "this CA cannot be used",
        error,
        "if another tool made the CA, issue with that tool: Tenure needs only the alternative \
         name URI:tenure:node:NAME or URI:tenure:client:NAME",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_never_lies_outside_the_directory_of_its_ca() {
        let place = |name: &str| {
            place(Path::new("d"), &Bearer::Node(NodeName::new(name).unwrap())).map_err(|it| it.exit)
        };
        assert_eq!(place("eu/n1"), Ok(PathBuf::from("d/eu_n1")));
        for bad in ["..", ".", "../x", "ca.key"] {
            assert_eq!(place(bad), Err(Exit::Usage), "{bad}");
        }
    }
}
