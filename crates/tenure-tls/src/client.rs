//! Builds the configuration of each connection.

use std::{io, path::PathBuf, sync::Arc};

use rustls::{
    ClientConfig, ConfigBuilder, SupportedProtocolVersion, WantsVerifier,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, ServerName},
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{
    pem::{certified_key, parse_certificates, parse_key, read_file, system_roots},
    reloading::Reloading,
    tcp::connect_tcp,
    verifier::{Verification, Verifier},
};

/// The files that a URL names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The CAs to trust instead of the system's.
    pub ca: Option<PathBuf>,
    /// The client certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// A TLS client that reads its files for each connection.
#[derive(Debug)]
pub struct TlsClient {
    builder: ConfigBuilder<ClientConfig, WantsVerifier>,
    verification: Verification,
    roots: Option<Reloading<Vec<CertificateDer<'static>>>>,
    identity: Option<Reloading<Arc<CertifiedKey>>>,
}

impl TlsClient {
    /// A client that verifies everything. Fails if the files cannot be used now.
    pub fn new(files: TlsFiles) -> Result<Self, String> {
        Self::with_verification(files, Verification::Host)
    }

    /// Like [`Self::new`], with a choice of verification.
    pub fn with_verification(files: TlsFiles, verification: Verification) -> Result<Self, String> {
        Self::with_options(files, verification, rustls::DEFAULT_VERSIONS)
    }

    /// Like [`Self::new`], with a choice of verification and protocol versions.
    pub fn with_options(
        TlsFiles { ca, identity }: TlsFiles,
        verification: Verification,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<Self, String> {
        let load_roots =
            move || ca.as_ref().map_or_else(system_roots, |ca| read_file(ca, parse_certificates));
        let roots = (verification >= Verification::Issuer).then(|| Reloading::new(load_roots));
        let identity = identity.map(|(certificate, key)| {
            Reloading::new(move || {
                let chain = read_file(&certificate, parse_certificates)?;
                certified_key(chain, read_file(&key, parse_key)?).map_err(|reason| {
                    format!("{} {reason} {}", certificate.display(), key.display())
                })
            })
        });
        Ok(Self {
            builder: builder(versions)?,
            verification,
            roots: roots.transpose()?,
            identity: identity.transpose()?,
        })
    }

    /// The configuration for one connection. It resumes no session, which would bypass new files.
    pub async fn config(&self) -> ClientConfig {
        let trusted_certs = match &self.roots {
            Some(roots) => roots.reload().await,
            None => Vec::new(),
        };
        let identity = match &self.identity {
            Some(identity) => Some(identity.reload().await),
            None => None,
        };
        let verifier = Verifier { verification: self.verification, trusted_certs };
        finish(self.builder.clone(), verifier, identity)
    }

    /// Connects to a server, offering the application protocol `alpn`.
    pub async fn connect(
        &self,
        host: &str,
        port: u16,
        alpn: Option<&str>,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let stream = connect_tcp((host, port)).await?;
        let mut config = self.config().await;
        config.alpn_protocols.extend(alpn.map(Vec::from));
        TlsConnector::from(Arc::new(config)).connect(name, stream).await
    }
}

/// Builds a configuration from certificates that the caller has loaded.
pub fn client_config(
    verification: Verification,
    trusted_certs: Vec<CertificateDer<'static>>,
    identity: Option<Arc<CertifiedKey>>,
) -> Result<ClientConfig, String> {
    Ok(finish(
        builder(rustls::DEFAULT_VERSIONS)?,
        Verifier { verification, trusted_certs },
        identity,
    ))
}

fn builder(
    versions: &[&'static SupportedProtocolVersion],
) -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, String> {
    // An application that has installed a provider keeps its choice of ciphers.
    #[expect(deprecated, reason = "Tenure stays with `ring`; see deny.toml")]
    let provider =
        CryptoProvider::get_default().cloned().unwrap_or_else(|| ring::default_provider().into());
    ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)
        .map_err(|error| format!("TLS cannot be set up: {error}"))
}

fn finish(
    builder: ConfigBuilder<ClientConfig, WantsVerifier>,
    verifier: Verifier,
    identity: Option<Arc<CertifiedKey>>,
) -> ClientConfig {
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    match identity {
        Some(identity) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
        }
        None => builder.with_no_client_auth(),
    }
}
