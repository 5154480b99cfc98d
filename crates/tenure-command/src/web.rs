//! The HTTP port for browsers, load balancers, monitoring and non-Rust clients.

use std::{io::ErrorKind, path::PathBuf};

use clap::Args;
pub use tenure_serve::http::ServerSetup;
use tenure_serve::http::{BindError, BoundServer, ListenConfig, StoreAccess};

use crate::{
    args,
    cluster::Cluster,
    error::{CliResult, Exit, Failure},
    targets::Target,
};

/// The HTTP flags.
#[derive(Debug, Clone, Default, Args)]
pub struct HttpArgs {
    /// Serve the dashboard, metrics and the HTTP API at this address, like 127.0.0.1:7480
    #[arg(long, value_name = "HOST:PORT", value_parser = args::host_port)]
    pub http: Option<String>,
    /// Serve only /livez, /readyz and /leader at this address, to any machine
    #[arg(long, value_name = "HOST:PORT", value_parser = args::host_port)]
    pub http_probes: Option<String>,
    /// File with a token that lets any user on any machine use --http
    #[arg(long, value_name = "FILE")]
    pub http_token_file: Option<PathBuf>,
    /// Encrypt --http: tls.crt and tls.key; with ca.crt, clients with a certificate from that CA
    /// may use it
    #[arg(long, value_name = "DIR", requires = "http")]
    pub http_certs: Option<PathBuf>,
}

impl HttpArgs {
    /// Rejects options that would have no effect.
    pub fn check(&self) -> CliResult<()> {
        if self.http_token_file.is_none() || self.http.is_some() {
            return Ok(());
        }
        Err(Failure::usage(
            "--http-token-file needs --http",
            "this option protects the --http port, and there is none; --http-probes needs no \
             authentication",
            "add --http HOST:PORT, or omit it",
        ))
    }

    /// Binds the addresses early, so that nothing starts if they are in use.
    pub fn bind(&self) -> CliResult<BoundServer> {
        self.check()?;
        let Self { http, http_probes, http_token_file, http_certs } = self.clone();
        let options = ListenConfig {
            all: http,
            probes: http_probes,
            token: http_token_file,
            certificates: http_certs,
        };
        BoundServer::bind(&options).map_err(|error| bind_failure(&error))
    }
}

fn bind_failure(error: &BindError) -> Failure {
    let message = "cannot open the HTTP port";
    match error {
        BindError::Open { .. } => Failure::usage(
            message,
            error,
            "give --http-token-file FILE with a secret in it, or --http-certs DIR with a ca.crt; for \
             probes alone, --http-probes",
        ),
        BindError::Certificates(reason) => {
            let advice = "put tls.crt and tls.key there, in PEM format, and ca.crt to verify client \
                 certificates";
            Failure::new(Exit::Usage, message, reason, advice)
        }
        BindError::Token { .. } => {
            let advice = "create one: head -c 24 /dev/urandom | base64 > FILE; chmod 600 FILE";
            Failure::new(Exit::Usage, message, error, advice)
        }
        BindError::Address { source, .. } => {
            let (exit, advice) = match source.kind() {
                ErrorKind::AddrInUse => (
                    Exit::Conflict,
                    "stop the process that uses that port, or use another one with --http",
                ),
                ErrorKind::PermissionDenied => (Exit::Denied, "give a port above 1023 with --http"),
                _ => (Exit::Internal, "give an address of this machine with --http"),
            };
            Failure::new(exit, message, error, advice)
        }
    }
}

/// Returns how an HTTP server without an embedded node connects to `target`.
pub fn store_access(target: Target) -> StoreAccess {
    match target {
        Target::Store(url) => StoreAccess::Leases(url),
        Target::Cluster(Cluster { endpoints, certificates, id, .. }) => {
            StoreAccess::Nodes { endpoints, certificates, cluster: id, for_all: false }
        }
    }
}

/// Starts reporting that this process is live but not ready.
pub fn serve_probes(server: &mut BoundServer) -> CliResult<()> {
    server.begin().map_err(|error| spawn_failure(&error))
}

/// Starts serving all routes.
pub fn serve(server: BoundServer, setup: ServerSetup) -> CliResult<()> {
    server.serve(setup).map_err(|error| spawn_failure(&error))
}

fn spawn_failure(error: &std::io::Error) -> Failure {
    Failure::io("cannot open the HTTP port", error, "check the user's resource limits")
}
