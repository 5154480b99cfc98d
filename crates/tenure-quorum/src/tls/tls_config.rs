//! The rustls configuration built from this process's certificate and the trusted CAs.

mod alerts;
mod x509;

use std::{fmt, fs, path::Path, sync::Arc};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    ServerConfig, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::{
        NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier, danger::ClientCertVerifier,
    },
    sign::{CertifiedKey, SingleCertAndKey},
    version::TLS13,
};
use tenure_core::{
    WallTime,
    backend::{PemKind, normalize_pem},
};

use super::{CertIdentity, Certificate, Files, TlsError};
pub(crate) use x509::format_time;
pub use x509::read;

/// This process's certificate and the trusted CAs. Immutable: a reload creates a new value.
pub(crate) struct TlsConfig {
    pub(crate) own: Certificate,
    pub(crate) server_config: Arc<ServerConfig>,
    pub(crate) client_config: Arc<ClientConfig>,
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
    /// Loads the files. This process's certificate must be valid at `now`.
    pub(super) fn read(files: &Files, now: WallTime) -> Result<Self, TlsError> {
        #[expect(deprecated, reason = "Tenure stays with `ring`; see deny.toml")]
        let provider = Arc::new(crypto::ring::default_provider());
        let tls_error = |error: Error| TlsError::Broken(error.to_string());
        let roots = Arc::new(load_roots(&files.ca)?);
        let (own_cert, identity) = load_identity(files, &provider, now)?;
        let client_verifier =
            WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
        let client_verifier = client_verifier.build().map_err(|error| TlsError::File {
            path: files.ca.clone(),
            why: format!("these CAs cannot be used: {error}"),
        })?;
        let algorithms = provider.signature_verification_algorithms;
        let node_verifier = Arc::new(NodeVerifier { roots, algorithms });

        // TLS 1.3 only, and no resumption: a resumed session would not present its certificate
        // again, and connections are so few and long-lived that full handshakes are cheap.
        let mut server_config = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(tls_error)?
            .with_client_cert_verifier(client_verifier.clone())
            .with_cert_resolver(identity.clone());
        server_config.session_storage = Arc::new(NoServerSessionStorage {});
        server_config.send_tls13_tickets = 0;
        server_config.max_early_data_size = 0;
        let mut client_config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(tls_error)?
            .dangerous()
            .with_custom_certificate_verifier(node_verifier.clone())
            .with_client_cert_resolver(identity);
        client_config.resumption = Resumption::disabled();
        client_config.enable_sni = false;
        let server_config = Arc::new(server_config);
        let client_config = Arc::new(client_config);
        let tls_config =
            Self { own: own_cert, server_config, client_config, client_verifier, node_verifier };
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
        let result = self.check(&read_certificates(&files.cert)?, is_node, now);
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

fn load_roots(path: &Path) -> Result<RootCertStore, TlsError> {
    let file_error = |reason: String| TlsError::File { path: path.to_owned(), why: reason };
    let mut roots = RootCertStore::empty();
    for certificate in read_certificates(path)? {
        roots
            .add(certificate)
            .map_err(|error| file_error(format!("a CA cannot be used: {error}")))?;
    }
    if roots.is_empty() {
        return Err(file_error(String::from("it contains no CA certificate")));
    }
    check_ca_names_fit_handshake(roots.roots.iter().map(|root| root.subject.len()))
        .map_err(file_error)?;
    Ok(roots)
}

/// Checks that CA names of these lengths fit into a handshake: a server lists all of them for each
/// client, in one message of less than 64 KiB.
///
/// # Errors
/// The reason, worded to follow the file name.
pub fn check_ca_names_fit_handshake(
    name_lengths: impl ExactSizeIterator<Item = usize>,
) -> Result<(), String> {
    /// Maximum encoding overhead per name.
    const NAME_OVERHEAD: usize = 6;
    const MAX_NAMES_LEN: usize = 60_000;
    let count = name_lengths.len();
    match name_lengths.map(|name| name + NAME_OVERHEAD).sum::<usize>() {
        0..=MAX_NAMES_LEN => Ok(()),
        bytes => Err(format!(
            "the names of its {count} CAs have {bytes} bytes, and a handshake has room for {MAX_NAMES_LEN}: keep \
             only the CAs that are needed"
        )),
    }
}

/// Reads all certificates in a file.
pub(super) fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let bytes = read_pem(path, PemKind::Certificates)?;
    let certificates = CertificateDer::pem_slice_iter(&bytes).collect::<Result<Vec<_>, _>>();
    certificates
        .map_err(|error| TlsError::File { path: path.to_owned(), why: describe_pem_error(&error) })
}

/// Reads a file and normalises it to PEM.
fn read_pem(path: &Path, kind: PemKind) -> Result<Vec<u8>, TlsError> {
    let file_error = |reason| TlsError::File { path: path.to_owned(), why: reason };
    let bytes = fs::read(path).map_err(|error| file_error(format!("cannot be read: {error}")))?;
    normalize_pem(&bytes, kind).map_err(file_error)
}

fn describe_pem_error(error: &rustls::pki_types::pem::Error) -> String {
    match error {
        rustls::pki_types::pem::Error::NoItemsFound => {
            String::from("contains no PEM section of the expected type")
        }
        // Do not include the parser's message: it may quote a private key.
        _ => String::from("is not in PEM format"),
    }
}

/// Loads this process's certificate and key.
fn load_identity(
    files: &Files,
    provider: &CryptoProvider,
    now: WallTime,
) -> Result<(Certificate, Arc<SingleCertAndKey>), TlsError> {
    let file_error =
        |path: &Path, reason: String| TlsError::File { path: path.to_owned(), why: reason };
    let chain = read_certificates(&files.cert)?;
    let Some(first) = chain.first() else {
        return Err(file_error(&files.cert, String::from("there is no certificate in it")));
    };
    let own_cert =
        Certificate::read(first).map_err(|error| file_error(&files.cert, error.to_string()))?;
    if own_cert.identity.is_none() {
        return Err(file_error(&files.cert, TlsError::Nameless.to_string()));
    }
    own_cert.check_time(now).map_err(|error| file_error(&files.cert, error.to_string()))?;
    let key = PrivateKeyDer::from_pem_slice(&read_pem(&files.key, PemKind::Key)?)
        .map_err(|error| file_error(&files.key, describe_pem_error(&error)))?;
    let certified = CertifiedKey::from_der(chain, key, provider).map_err(|error| match error {
        Error::InconsistentKeys(_) => {
            file_error(&files.key, format!("is not the key of {}", files.cert.display()))
        }
        error => file_error(&files.key, format!("the key cannot be used: {error}")),
    })?;
    Ok((own_cert, Arc::new(SingleCertAndKey::from(certified))))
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
