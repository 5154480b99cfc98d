//! TLS for connections to the API server.

use rustls::ClientConfig;
use tenure_tls::{Verification, certified_key, parse_certificates, parse_key};

use crate::config::{ClusterConfig, Source};

/// Builds the client configuration. `identity` is a certificate and its key.
pub(crate) fn config(
    cluster: &ClusterConfig,
    identity: Option<&(Source, Source)>,
) -> Result<ClientConfig, String> {
    let is_plaintext = cluster.server.scheme_str() != Some("https");
    let (verification, trusted_certs) = match &cluster.ca_certs {
        Some(source) => (Verification::Host, source.read(parse_certificates)?),
        None if cluster.skip_tls_verify || is_plaintext => (Verification::Disabled, Vec::new()),
        None => (Verification::Host, tenure_tls::system_roots()?),
    };
    let identity = identity.map(|(certificate, key)| {
        let key = key.read(parse_key)?;
        certificate.read(|bytes| certified_key(parse_certificates(bytes)?, key.clone()))
    });
    tenure_tls::client_config(verification, trusted_certs, identity.transpose()?)
}
