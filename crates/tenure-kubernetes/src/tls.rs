//! Encryption of the connections with an API server.

use std::sync::Arc;

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{self, CryptoProvider},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};
use tenure_core::backend::{Pem, pem};

use crate::config::{Access, Source};

/// What connections are made with; `identity` is a certificate and its key.
pub(crate) fn config(
    access: &Access,
    identity: Option<&(Source, Source)>,
) -> Result<ClientConfig, String> {
    let provider = Arc::new(crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| format!("TLS cannot be set up: {error}"))?;
    let builder = if access.trusts_anybody {
        let credulous = Arc::new(NoVerifier(Arc::clone(&provider)));
        builder.dangerous().with_custom_certificate_verifier(credulous)
    } else {
        let mut issuers = RootCertStore::empty();
        issuers.add_parsable_certificates(match &access.issuers {
            Some(source) => source.read(certificates)?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        builder.with_root_certificates(issuers)
    };
    let Some((certificate, key)) = identity else { return Ok(builder.with_no_client_auth()) };
    let key = key.read(|bytes| {
        // The parser's own words may quote the key.
        let key =
            PrivateKeyDer::from_pem_slice(&pem(bytes, Pem::Key)?).map_err(|_| "is damaged")?;
        provider
            .key_provider
            .load_private_key(key)
            .map_err(|error| format!("cannot be used: {error}"))
    })?;
    // Unchecked: `openssl x509 -req` makes certificates of version 1, which Kubernetes takes and
    // rustls cannot read.
    let identity = CertifiedKey::new(certificate.read(certificates)?, key);
    Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))))
}

fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let plain = pem(bytes, Pem::Certificates)?;
    let all = CertificateDer::pem_slice_iter(&plain).collect::<Result<_, _>>();
    all.map_err(|_| String::from("holds a damaged certificate"))
}

/// For `insecure-skip-tls-verify`.
#[derive(Debug)]
struct NoVerifier(Arc<CryptoProvider>);

impl ServerCertVerifier for NoVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
