//! A node's etcd-compatible port.

use std::path::PathBuf;

use clap::Args;
use tenure_core::NodeName;
use tenure_quorum::{client::is_loopback, node::Node};
use tenure_serve::{
    certificates::Certificates,
    etcd::{EtcdConfig, Users, open, withdraw},
};

use crate::{
    args,
    error::{CliResult, Exit, Failure},
};

/// The etcd flags of commands that run a node.
#[derive(Debug, Clone, Default, Args)]
#[allow(rustdoc::bare_urls)] // field docs are help texts
pub struct EtcdArgs {
    /// Serve etcd clients (v3, gRPC and JSON) on this address, for example 127.0.0.1:2379
    #[arg(long, env = "TENURE_ETCD", value_name = "HOST:PORT", value_parser = args::host_port)]
    pub etcd: Option<String>,
    /// URL at which etcd clients reach that port, if it differs from --etcd:
    /// https://n1.example:2379
    #[arg(
        long,
        env = "TENURE_ETCD_ADVERTISE",
        value_name = "URL[,URL]",
        value_delimiter = ',',
        value_parser = parse_advertised,
        requires = "etcd"
    )]
    pub etcd_advertise: Vec<String>,
    /// Require etcd clients to log in as a user in this file: one user:password on each line
    #[arg(long, env = "TENURE_ETCD_USERS", value_name = "FILE", requires = "etcd")]
    pub etcd_users: Option<PathBuf>,
    /// Admit unauthenticated clients from other hosts and of other users.
    #[arg(skip)]
    pub open_to_all: bool,
    /// This process restarts its embedded node whenever that node stops.
    #[arg(skip)]
    pub restarts_node: bool,
    /// Encrypt --etcd with tls.crt and tls.key. With ca.crt, clients must present a certificate or
    /// a password
    #[arg(long, env = "TENURE_ETCD_CERTS", value_name = "DIR", requires = "etcd")]
    pub etcd_certs: Option<PathBuf>,
}

impl EtcdArgs {
    /// Opens the port, if one is configured, and returns its URL.
    pub fn open(self, node: &Node, name: &NodeName) -> CliResult<Option<String>> {
        let Some(address) = self.etcd else {
            let client = node.client();
            let name = name.clone();
            tokio::spawn(async move { withdraw(&client, &name).await });
            return Ok(None);
        };
        let users = match &self.etcd_users {
            None => Users::default(),
            Some(path) => Users::read(path).map_err(|error| {
                let message = format!("cannot use {}", path.display());
                Failure::io(message, &error, "write one user:password on each line")
            })?,
        };
        let has_passwords = users.requires_login();
        let dir = self.etcd_certs;
        let certificates = dir.map(|dir| Certificates::for_etcd(&dir, has_passwords)).transpose();
        let certificates = certificates.map_err(|error| {
            let advice = "put tls.crt and tls.key there, in PEM format, and ca.crt to verify client \
                 certificates";
            Failure::io("cannot use the certificates for etcd clients", &error, advice)
        })?;
        let is_secured = certificates.as_ref().is_some_and(|certs| has_passwords || certs.has_ca());
        if !self.open_to_all && !is_secured && !is_loopback(&address) {
            return Err(Failure::usage(
                format!("{address} is reachable from other machines"),
                if has_passwords {
                    "without --etcd-certs, the passwords of --etcd-users are sent in plain text"
                } else {
                    "any machine that reaches it could take over every election and write every setting"
                },
                "add --etcd-certs DIR, with a ca.crt in it or with --etcd-users FILE\nor, on a \
                 trusted network, --insecure-listen",
            ));
        }
        let listen = address.clone();
        let scheme = if certificates.is_some() { "https" } else { "http" };
        let advertised = self
            .etcd_advertise
            .into_iter()
            .map(|url| if url.contains("://") { url } else { format!("{scheme}://{url}") });
        let advertised = advertised.collect();
        let is_trusted = is_secured || has_passwords || self.open_to_all;
        let settings = EtcdConfig {
            address: listen,
            advertised,
            users,
            certificates,
            is_trusted,
            is_kept: self.restarts_node,
        };
        let url = open(settings, node, name);
        url.map(Some).map_err(|error| {
            let exit = Exit::from_bind_error(&error);
            let advice = "stop the process that uses that port, or use another one with --etcd";
            Failure::new(exit, format!("cannot listen on {address}"), error, advice)
        })
    }
}

/// Parses an advertised URL. The scheme is optional.
fn parse_advertised(text: &str) -> Result<String, String> {
    let invalid =
        |reason: String| format!("{text:?} is not a URL like https://n1.example:2379: {reason}");
    let url = text.trim().trim_end_matches('/');
    let Some((scheme, address)) = url.split_once("://") else { return args::host_port(url) };
    let scheme = scheme.to_ascii_lowercase();
    if !["http", "https"].contains(&&*scheme) {
        return Err(invalid(String::from("etcd clients support only http and https")));
    }
    args::host_port(address).map(|address| format!("{scheme}://{address}")).map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_urls_are_normalized() {
        for (text, url) in [
            ("https://n1.example:2379", "https://n1.example:2379"),
            (" HTTP://10.0.0.1:2379/ ", "http://10.0.0.1:2379"),
            ("n1:2379", "n1:2379"),
            ("http://[::1]:2379", "http://[::1]:2379"),
        ] {
            assert_eq!(parse_advertised(text).as_deref(), Ok(url), "{text}");
        }
        for text in ["", "n1", "https://n1", "tcp://n1:2379", "http://n1:2379/v3"] {
            assert!(parse_advertised(text).is_err(), "{text}");
        }
    }
}
