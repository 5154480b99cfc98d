//! The rustls configuration built from this process's certificate and the trusted CAs.

mod alerts;
mod x509;

use std::{fmt, sync::Arc};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    ServerConfig, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{self, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{ParsedCertificate, danger::ClientCertVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
    version::TLS13,
};
use tenure_core::WallTime;
use tenure_tls::{FileError, Snapshot, parse_client_cas, provider};

use super::{CertIdentity, Certificate, Files, TlsError};
pub(crate) use x509::format_time;
pub use x509::read;

/// This process's certificate and the trusted CAs. Immutable: a reload creates a new value.
pub(crate) struct TlsConfig {
    pub(crate) own: Certificate,
    pub(crate) server_config: Arc<ServerConfig>,
    pub(crate) client_config: Arc<ClientConfig>,
    identity: Arc<CertifiedKey>,
    client_verifier: Arc<dyn ClientCertVerifier>,
    node_verifier: Arc<NodeVerifier>,
}

/// Omits the private key.
impl fmt::Debug for TlsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsConfig").field("own", &self.own).finish_non_exhaustive()
    }
}

impl TlsConfig {
    /// Parses the files. This process's certificate must be valid at `now`.
    pub(super) fn parse(
        snapshot: &Snapshot,
        files: &Files,
        now: WallTime,
    ) -> Result<Self, TlsError> {
        let tls_error = |error: Error| TlsError::Broken(error.to_string());
        let roots = snapshot.parse(&files.ca, parse_client_cas)?;
        let identity = snapshot.identity(&files.cert, &files.key)?;
        let own = own_certificate(&identity, now)
            .map_err(|error| FileError::new(&files.cert, error.to_string()))?;
        let client_verifier = tenure_tls::client_verifier(roots.clone()).build();
        let client_verifier = client_verifier
            .map_err(|error| FileError::new(&files.ca, format!("cannot be used: {error}")))?;
        let algorithms = provider().signature_verification_algorithms;
        let node_verifier = Arc::new(NodeVerifier { roots, algorithms });

        let server_config =
            tenure_tls::server_config(&[&TLS13], client_verifier.clone(), identity.clone());
        let server_config = Arc::new(server_config.map_err(tls_error)?);
        let mut client_config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(tls_error)?
            .dangerous()
            .with_custom_certificate_verifier(node_verifier.clone())
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity.clone())));
        // A resumed session would not check the node's certificate again.
        client_config.resumption = Resumption::disabled();
        client_config.enable_sni = false;
        let client_config = Arc::new(client_config);
        let tls_config =
            Self { own, server_config, client_config, identity, client_verifier, node_verifier };
        if matches!(tls_config.own.identity, Some(CertIdentity::Node(_))) {
            // All nodes use the same CAs. A CA file without the node's own issuer would disconnect
            // it from the others, so treat that as a mistake.
            tls_config.check_own(files, now)?;
        }
        Ok(tls_config)
    }

    /// Checks that this process's certificate was issued by one of the CAs.
    pub(super) fn check_own(&self, files: &Files, now: WallTime) -> Result<(), TlsError> {
        let is_node = matches!(self.own.identity, Some(CertIdentity::Node(_)));
        let result = self.check(&self.identity.cert, is_node, now);
        result.map_err(|error| TlsError::File {
            path: files.cert.clone(),
            why: match error {
                TlsError::OtherCa => format!("was not issued by a CA in {}", files.ca.display()),
                error => error.to_string(),
            },
        })
    }

    /// Checks that a peer with this certificate chain would still be accepted.
    pub(crate) fn check(
        &self,
        chain: &[CertificateDer<'_>],
        is_node: bool,
        now: WallTime,
    ) -> Result<(), TlsError> {
        let Some((end_entity, intermediates)) = chain.split_first() else {
            return Err(TlsError::NoCertificate);
        };
        let now = UnixTime::since_unix_epoch(core::time::Duration::from_micros(now.as_micros()));
        let result = if is_node {
            self.node_verifier.check(end_entity, intermediates, now)
        } else {
            self.client_verifier.verify_client_cert(end_entity, intermediates, now).map(drop)
        };
        result.map_err(|error| TlsError::from_rustls(&error, &self.own))
    }
}

/// Parses this process's certificate, which must name it and be valid at `now`.
fn own_certificate(identity: &CertifiedKey, now: WallTime) -> Result<Certificate, TlsError> {
    let own = Certificate::read(identity.cert.first().ok_or(TlsError::NoCertificate)?)?;
    own.identity.as_ref().ok_or(TlsError::Nameless)?;
    own.check_time(now)?;
    Ok(own)
}

/// Verifies a dialled node's certificate: a trusted CA, the validity period, and the server key
/// usage. The address is not checked; the name is compared after the node has sent it.
#[derive(Debug)]
struct NodeVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl NodeVerifier {
    fn check(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            algorithms,
        )
    }
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(end_entity, intermediates, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // Never called: only TLS 1.3 is offered.
        Err(Error::InvalidCertificate(CertificateError::BadSignature))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        None
    }
}
