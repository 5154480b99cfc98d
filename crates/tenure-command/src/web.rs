//! The port for browsers, load balancers, monitoring and programs without our library.

use std::{io::ErrorKind, path::PathBuf};

use clap::Args;
pub use tenure_serve::http::Setup;
use tenure_serve::http::{BindError, Bound, Places, Reach};

use crate::{
    args,
    cluster::Cluster,
    error::{Exit, Failure, Outcome},
    place::Place,
};

/// Where it is.
#[derive(Debug, Clone, Default, Args)]
pub struct HttpArgs {
    /// Serve the dashboard, metrics and the HTTP API at this address, like 127.0.0.1:7480
    #[arg(long, value_name = "HOST:PORT", value_parser = args::address_of)]
    pub http: Option<String>,
    /// Serve only /livez, /readyz and /leader at this address, to any machine
    #[arg(long, value_name = "HOST:PORT", value_parser = args::address_of)]
    pub http_probes: Option<String>,
    /// File with a token that lets any user on any machine use --http
    #[arg(long, value_name = "FILE")]
    pub http_token_file: Option<PathBuf>,
    /// Encrypt --http: tls.crt and tls.key; with ca.crt, clients with a certificate of that CA may use it
    #[arg(long, value_name = "DIR", requires = "http")]
    pub http_certs: Option<PathBuf>,
}

impl HttpArgs {
    /// Refuses what would do nothing.
    pub fn check(&self) -> Outcome<()> {
        if self.http_token_file.is_none() || self.http.is_some() {
            return Ok(());
        }
        Err(Failure::usage(
            "--http-token-file needs --http",
            "this option protects the --http port, and there is none; --http-probes answers everybody",
            "add --http HOST:PORT, or leave it out",
        ))
    }

    /// Takes the addresses, so that nothing is started when they are taken.
    pub fn bind(&self) -> Outcome<Bound> {
        self.check()?;
        let Self { http, http_probes, http_token_file, http_certs } = self.clone();
        let places = Places {
            all: http,
            probes: http_probes,
            token: http_token_file,
            certificates: http_certs,
        };
        Bound::bind(&places).map_err(|error| cannot_bind(&error))
    }
}

fn cannot_bind(error: &BindError) -> Failure {
    let what = "cannot open the HTTP port";
    match error {
        BindError::Open { .. } => Failure::usage(
            what,
            error,
            "give --http-token-file FILE with a secret in it, or --http-certs DIR with a ca.crt; for \
             probes alone, --http-probes",
        ),
        BindError::Certificates(why) => {
            let next = "put tls.crt and tls.key there, in PEM format, and ca.crt for clients' ones";
            Failure::new(Exit::Usage, what, why, next)
        }
        BindError::Token { .. } => {
            let next = "make one: head -c 24 /dev/urandom | base64 > FILE; chmod 600 FILE";
            Failure::new(Exit::Usage, what, error, next)
        }
        BindError::Address { source, .. } => {
            let (exit, next) = match source.kind() {
                ErrorKind::AddrInUse => {
                    (Exit::Conflict, "stop what uses that port, or give another one with --http")
                }
                ErrorKind::PermissionDenied => (Exit::Denied, "give a port above 1023 with --http"),
                _ => (Exit::Tool, "give an address of this machine with --http"),
            };
            Failure::new(exit, what, error, next)
        }
    }
}

/// How a port without a node of its own reaches the elections of a place.
pub fn reach(place: Place) -> Reach {
    match place {
        Place::Store(url) => Reach::Leases(url),
        Place::Cluster(Cluster { endpoints, certificates, id, .. }) => {
            Reach::Nodes { endpoints, certificates, cluster: id, for_all: false }
        }
    }
}

/// Answers from now on that this process is alive, and not ready.
pub fn begin(bound: &mut Bound) -> Outcome<()> {
    bound.begin().map_err(|error| no_thread(&error))
}

/// Answers everything from now on.
pub fn serve(bound: Bound, setup: Setup) -> Outcome<()> {
    bound.serve(setup).map_err(|error| no_thread(&error))
}

fn no_thread(error: &std::io::Error) -> Failure {
    Failure::io("cannot open the HTTP port", error, "check the user's resource limits")
}
