//! Builds the configuration of each connection.

use std::{io, path::PathBuf, sync::Arc};

use rustls::{
    ClientConfig, ConfigBuilder, SupportedProtocolVersion, WantsVerifier,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName},
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{
    Reloading, parse_certificates, provider,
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
        let roots = (verification >= Verification::Issuer).then(|| match ca {
            None => Reloading::new(system_roots),
            Some(ca) => Reloading::from_files([ca.clone()], move |files, _| {
                files.parse(&ca, parse_certificates).map_err(|error| error.to_string())
            }),
        });
        let identity = identity.map(|(certificate, key)| {
            Reloading::from_files([certificate.clone(), key.clone()], move |files, _| {
                files.identity(&certificate, &key).map_err(|error| error.to_string())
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

/// The CAs that the operating system trusts.
pub fn system_roots() -> Result<Vec<CertificateDer<'static>>, String> {
    let roots =
        Some(rustls_native_certs::load_native_certs().certs).filter(|roots| !roots.is_empty());
    Ok(roots.ok_or("this system has no CA certificates: install them, or name the server's CA")?)
}

fn builder(
    versions: &[&'static SupportedProtocolVersion],
) -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, String> {
    // An application that has installed a provider keeps its choice of ciphers.
    let provider = CryptoProvider::get_default().cloned().unwrap_or_else(provider);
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
