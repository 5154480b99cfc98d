//! Encryption, with libpq's meaning of `sslmode`.

use std::{fs, path::Path, sync::Arc};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::{self, CryptoProvider},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};
use tenure_core::backend::{Pem, pem};
use tokio_postgres::config::SslNegotiation;
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::{
    address::Address,
    ssl_settings::{Roots, Trust},
};

/// What a connection is encrypted with.
pub(crate) fn connector(address: &Address) -> Result<MakeRustlsConnect, String> {
    let provider = Arc::new(crypto::ring::default_provider());
    let ssl = &address.ssl;
    let versions = [(2, &rustls::version::TLS12), (3, &rustls::version::TLS13)].into_iter();
    let allowed =
        versions.filter_map(|(minor, version)| ssl.versions.contains(&minor).then_some(version));
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&allowed.collect::<Vec<_>>())
        .map_err(
            |_| "ssl_min_protocol_version and ssl_max_protocol_version must allow TLS 1.2 or 1.3",
        )?;
    let judge = match ssl.trust {
        Trust::Anything => Judge { issuers: None, trusted: Vec::new(), names: false, provider },
        trust => {
            let (store, trusted) = roots(&ssl.roots)?;
            let issuers =
                WebPkiServerVerifier::builder_with_provider(Arc::new(store), Arc::clone(&provider))
                    .build()
                    .map_err(|error| {
                        format!("the certificates of issuers cannot be used: {error}")
                    })?;
            Judge { issuers: Some(issuers), trusted, names: trust == Trust::Host, provider }
        }
    };
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(judge));
    let mut config = match &ssl.identity {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => {
            let certificates = certificates(&read(certificate, Pem::Certificates)?)?;
            let key = PrivateKeyDer::from_pem_slice(&read(key, Pem::Key)?)
                .map_err(|error| format!("sslkey={} cannot be used: {error}", key.display()))?;
            builder
                .with_client_auth_cert(certificates, key)
                .map_err(|error| format!("sslcert= and sslkey= cannot be used: {error}"))?
        }
    };
    config.enable_sni = ssl.sni;
    if address.config.get_ssl_negotiation() == SslNegotiation::Direct {
        // The server closes a direct TLS connection that does not name the protocol.
        config.alpn_protocols = vec![b"postgresql".to_vec()];
    }
    Ok(MakeRustlsConnect::new(config))
}

fn read(path: &Path, what: Pem) -> Result<Vec<u8>, String> {
    let bytes =
        fs::read(path).map_err(|error| format!("{} cannot be read: {error}", path.display()))?;
    pem(&bytes, what).map_err(|why| format!("{} {why}", path.display()))
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let found = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    found.map_err(|error| format!("a certificate cannot be read: {error}"))
}

fn roots(roots: &Roots) -> Result<(RootCertStore, Vec<CertificateDer<'static>>), String> {
    let mut store = RootCertStore::empty();
    let (found, place) = match roots {
        Roots::System => {
            let found = rustls_native_certs::load_native_certs();
            (found.certs, String::from("this system's certificates"))
        }
        Roots::File(path) => {
            let found = certificates(&read(path, Pem::Certificates)?)?;
            (found, format!("sslrootcert={}", path.display()))
        }
    };
    let (taken, _) = store.add_parsable_certificates(found.iter().cloned());
    match taken {
        0 => Err(format!("{place}: no certificate of an issuer is there, so none can be trusted")),
        _ => Ok((store, found)),
    }
}

/// Judges as libpq does: a certificate that is itself among the trusted ones needs no issuer, and
/// where nothing is to be checked, nothing is.
#[derive(Debug)]
struct Judge {
    issuers: Option<Arc<WebPkiServerVerifier>>,
    trusted: Vec<CertificateDer<'static>>,
    /// The host must be the one that the certificate names.
    names: bool,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for Judge {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(issuers) = &self.issuers else { return Ok(ServerCertVerified::assertion()) };
        if self.trusted.iter().any(|trusted| trusted.as_ref() == end_entity.as_ref()) {
            if self.names {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
            }
            return Ok(ServerCertVerified::assertion());
        }
        let verdict =
            issuers.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now);
        match verdict {
            // Names are the last thing that is looked at: everything else is right.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if !self.names => Ok(ServerCertVerified::assertion()),
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // A machine in between may show a certificate of its own, so the proof that it owns the
        // key would prove nothing; and the first version of X.509 is one that cannot be read here.
        if self.issuers.is_none() {
            return Ok(HandshakeSignatureValid::assertion());
        }
        let algorithms = &self.provider.signature_verification_algorithms;
        crypto::verify_tls12_signature(message, cert, dss, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.issuers.is_none() {
            return Ok(HandshakeSignatureValid::assertion());
        }
        let algorithms = &self.provider.signature_verification_algorithms;
        crypto::verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
