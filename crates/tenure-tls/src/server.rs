//! What the TLS servers of all ports have in common.

use std::sync::Arc;

use rustls::{
    RootCertStore, ServerConfig, SupportedProtocolVersion,
    server::{
        ClientCertVerifierBuilder, NoServerSessionStorage, WebPkiClientVerifier,
        danger::ClientCertVerifier,
    },
    sign::{CertifiedKey, SingleCertAndKey},
};

use crate::{parse_certificates, provider};

/// Parses the CAs whose clients a server admits. It lists all their names for each client, in one
/// message of less than 64 KiB.
pub fn parse_client_cas(bytes: &[u8]) -> Result<Arc<RootCertStore>, String> {
    /// Maximum encoding overhead per name.
    const NAME_OVERHEAD: usize = 6;
    const MAX_NAMES_LEN: usize = 60_000;
    let mut cas = RootCertStore::empty();
    for certificate in parse_certificates(bytes)? {
        cas.add(certificate).map_err(|error| format!("holds a CA that cannot be used: {error}"))?;
    }
    match cas.roots.iter().map(|ca| ca.subject.len() + NAME_OVERHEAD).sum::<usize>() {
        0..=MAX_NAMES_LEN => Ok(Arc::new(cas)),
        length => Err(format!(
            "holds {} CAs, whose names have {length} bytes, and a handshake has room for \
             {MAX_NAMES_LEN}: keep only the CAs that are needed",
            cas.len()
        )),
    }
}

/// Begins a verifier that admits the clients of these CAs.
pub fn client_verifier(cas: Arc<RootCertStore>) -> ClientCertVerifierBuilder {
    WebPkiClientVerifier::builder_with_provider(cas, provider())
}

/// Builds a server's configuration. It resumes no session, because a client that resumes does not
/// present its certificate again, and so would outlive that certificate and its CA.
pub fn server_config(
    versions: &[&'static SupportedProtocolVersion],
    verifier: Arc<dyn ClientCertVerifier>,
    identity: Arc<CertifiedKey>,
) -> Result<ServerConfig, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}
