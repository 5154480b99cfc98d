//! What one reading of the files gave: the own certificate, and the CAs that are trusted.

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
    backend::{Pem, pem},
};

use super::{Bearer, Certificate, Files, TlsError};
pub(crate) use x509::date;
pub use x509::read;

/// A certificate of one's own, and the CAs that are trusted. Never changes; a later reading of the
/// files gives another one.
pub(crate) struct Trust {
    pub(crate) own: Certificate,
    pub(crate) accepting: Arc<ServerConfig>,
    pub(crate) dialling: Arc<ClientConfig>,
    clients: Arc<dyn ClientCertVerifier>,
    nodes: Arc<Nodes>,
}

/// Without the key.
impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Trust").field("own", &self.own).finish_non_exhaustive()
    }
}

impl Trust {
    /// Reads the files. The own certificate must be valid at `now`.
    pub(super) fn read(files: &Files, now: WallTime) -> Result<Self, TlsError> {
        let provider = Arc::new(crypto::ring::default_provider());
        let broken = |error: Error| TlsError::Broken(error.to_string());
        let roots = Arc::new(roots(&files.ca)?);
        let (own, identity) = identity(files, &provider, now)?;
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
        let clients = clients.build().map_err(|error| TlsError::File {
            path: files.ca.clone(),
            why: format!("these CAs cannot be used: {error}"),
        })?;
        let algorithms = provider.signature_verification_algorithms;
        let nodes = Arc::new(Nodes { roots, algorithms });

        // TLS 1.3 alone. Nothing is resumed: a resumed session would not show its certificate
        // again, and connections are so few and long that a full handshake costs nothing.
        let mut accepting = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(broken)?
            .with_client_cert_verifier(clients.clone())
            .with_cert_resolver(identity.clone());
        accepting.session_storage = Arc::new(NoServerSessionStorage {});
        accepting.send_tls13_tickets = 0;
        accepting.max_early_data_size = 0;
        let mut dialling = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(broken)?
            .dangerous()
            .with_custom_certificate_verifier(nodes.clone())
            .with_client_cert_resolver(identity);
        dialling.resumption = Resumption::disabled();
        dialling.enable_sni = false;
        let (accepting, dialling) = (Arc::new(accepting), Arc::new(dialling));
        let trust = Self { own, accepting, dialling, clients, nodes };
        if matches!(trust.own.bearer, Some(Bearer::Node(_))) {
            // Nodes trust each other by the same CAs. A file that does not hold their own would
            // part them all, and is taken for a mistake.
            trust.check_own(files, now)?;
        }
        Ok(trust)
    }

    /// Checks that the own certificate was issued by one of the CAs.
    pub(super) fn check_own(&self, files: &Files, now: WallTime) -> Result<(), TlsError> {
        let is_node = matches!(self.own.bearer, Some(Bearer::Node(_)));
        let verdict = self.check(&certificates(&files.cert)?, is_node, now);
        verdict.map_err(|error| TlsError::File {
            path: files.cert.clone(),
            why: match error {
                TlsError::OtherCa => format!("was issued by no CA in {}", files.ca.display()),
                error => error.to_string(),
            },
        })
    }

    /// Whether an end that showed these certificates would be let in now, too.
    pub(crate) fn check(
        &self,
        chain: &[CertificateDer<'_>],
        is_node: bool,
        now: WallTime,
    ) -> Result<(), TlsError> {
        let Some((end, others)) = chain.split_first() else { return Err(TlsError::NoCertificate) };
        let now = UnixTime::since_unix_epoch(core::time::Duration::from_micros(now.as_micros()));
        let verdict = match is_node {
            true => self.nodes.check(end, others, now),
            false => self.clients.verify_client_cert(end, others, now).map(drop),
        };
        verdict.map_err(|error| TlsError::of(&error, &self.own))
    }
}

fn roots(path: &Path) -> Result<RootCertStore, TlsError> {
    let failed = |why: String| TlsError::File { path: path.to_owned(), why };
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots.add(certificate).map_err(|error| failed(format!("a CA cannot be used: {error}")))?;
    }
    if roots.is_empty() {
        return Err(failed(String::from("there is no certificate of a CA in it")));
    }
    fit_into_handshake(roots.roots.iter().map(|root| root.subject.len())).map_err(failed)?;
    Ok(roots)
}

/// Whether a server can trust CAs whose names have so many bytes: it lists all of them for each client, in one
/// message of less than 64 KiB.
///
/// # Errors
/// Why not, in words that follow the name of the file.
pub fn fit_into_handshake(names: impl ExactSizeIterator<Item = usize>) -> Result<(), String> {
    /// Around each name, at most.
    const FRAME: usize = 6;
    const ROOM: usize = 60_000;
    let count = names.len();
    match names.map(|name| name + FRAME).sum::<usize>() {
        0..=ROOM => Ok(()),
        bytes => Err(format!(
            "the names of its {count} CAs have {bytes} bytes, and a handshake has room for {ROOM}: keep \
             only the CAs that are needed"
        )),
    }
}

/// All certificates of a file.
pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let plain = plain(path, Pem::Certificates)?;
    let all = CertificateDer::pem_slice_iter(&plain).collect::<Result<Vec<_>, _>>();
    all.map_err(|error| TlsError::File { path: path.to_owned(), why: unreadable(&error) })
}

/// A file as PEM, however it was saved.
fn plain(path: &Path, what: Pem) -> Result<Vec<u8>, TlsError> {
    let failed = |why| TlsError::File { path: path.to_owned(), why };
    let bytes = fs::read(path).map_err(|error| failed(format!("cannot be read: {error}")))?;
    pem(&bytes, what).map_err(failed)
}

fn unreadable(error: &rustls::pki_types::pem::Error) -> String {
    match error {
        rustls::pki_types::pem::Error::NoItemsFound => String::from("holds nothing of the kind"),
        // Not what it says: a key may be in there.
        _ => String::from("is not in PEM format"),
    }
}

/// The own certificate with its key.
fn identity(
    files: &Files,
    provider: &CryptoProvider,
    now: WallTime,
) -> Result<(Certificate, Arc<SingleCertAndKey>), TlsError> {
    let failed = |path: &Path, why: String| TlsError::File { path: path.to_owned(), why };
    let chain = certificates(&files.cert)?;
    let Some(first) = chain.first() else {
        return Err(failed(&files.cert, String::from("there is no certificate in it")));
    };
    let own = Certificate::read(first).map_err(|why| failed(&files.cert, why.to_string()))?;
    if own.bearer.is_none() {
        return Err(failed(&files.cert, TlsError::Nameless.to_string()));
    }
    own.check_time(now).map_err(|why| failed(&files.cert, why.to_string()))?;
    let key = PrivateKeyDer::from_pem_slice(&plain(&files.key, Pem::Key)?)
        .map_err(|error| failed(&files.key, unreadable(&error)))?;
    let certified = CertifiedKey::from_der(chain, key, provider).map_err(|error| match error {
        Error::InconsistentKeys(_) => {
            failed(&files.key, format!("is not the key of {}", files.cert.display()))
        }
        error => failed(&files.key, format!("the key cannot be used: {error}")),
    })?;
    Ok((own, Arc::new(SingleCertAndKey::from(certified))))
}

/// Checks the node that is dialled: a CA that is trusted, a valid time, and a certificate for
/// nodes. Not its address; its name is compared once it has said it.
#[derive(Debug)]
struct Nodes {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Nodes {
    fn check(
        &self,
        end: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(end)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, others, now, algorithms)
    }
}

impl ServerCertVerifier for Nodes {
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
        // Never asked: only TLS 1.3 is offered.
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
