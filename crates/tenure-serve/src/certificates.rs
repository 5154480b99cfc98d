//! TLS for the HTTP and etcd ports, with conventional certificates that name an address.

use std::{
    io,
    net::SocketAddr,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustls::{
    ServerConfig, SupportedProtocolVersion,
    pki_types::{CertificateDer, UnixTime},
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
    version::{TLS12, TLS13},
};
use tenure_core::WallTime;
use tenure_quorum::{
    clock, secrets,
    tls::{Certificate, Files},
};
use tenure_tls::{FileError, Reloading, Snapshot, client_verifier, parse_client_cas};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

/// A port logs at most one failed handshake in this time, so that a flood does not fill the log.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// What a port offers to its clients.
#[derive(Debug, Clone, Copy)]
struct Protocols {
    port: &'static str,
    versions: &'static [&'static SupportedProtocolVersion],
    alpn: &'static [&'static str],
}

static HTTP: Protocols = Protocols { port: "HTTP", versions: &[&TLS13], alpn: &["http/1.1"] };
/// The clients of etcd 3.5.0 to 3.5.7 offer only TLS 1.2.
static ETCD: Protocols =
    Protocols { port: "etcd", versions: &[&TLS13, &TLS12], alpn: &["h2", "http/1.1"] };

/// Whether a port asks for client certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClientAuth {
    Never,
    /// A client may use another credential instead.
    Optional,
    Required,
}

/// `tls.crt`, `tls.key` and, for client certificates, `ca.crt` in one directory. They can be
/// replaced without a restart.
///
/// **Invariant:** whether the port asks for client certificates is decided at its start. So a
/// `ca.crt` that goes missing makes the directory unusable, and does not open the port.
#[derive(Debug)]
pub struct Certificates {
    port: &'static str,
    client_auth: ClientAuth,
    loaded: Reloading<Loaded>,
    failure_logged_at: Mutex<Option<Instant>>,
}

#[derive(Debug, Clone)]
struct Loaded {
    config: Arc<ServerConfig>,
    verifier: Arc<dyn ClientCertVerifier>,
}

impl Certificates {
    /// Loads the files of an etcd port. If there is a `ca.crt`, clients must present a certificate
    /// of that CA, unless they can log in instead.
    ///
    /// # Errors
    /// If the files cannot be read or do not match.
    pub fn for_etcd(dir: &Path, has_passwords: bool) -> io::Result<Self> {
        let with_ca = if has_passwords { ClientAuth::Optional } else { ClientAuth::Required };
        Self::read(dir, ETCD, with_ca)
    }

    /// Loads the files of an HTTP port, whose clients may also have the token, or be on this host.
    pub(crate) fn for_http(dir: &Path) -> io::Result<Self> {
        Self::read(dir, HTTP, ClientAuth::Optional)
    }

    fn read(dir: &Path, protocols: Protocols, with_ca: ClientAuth) -> io::Result<Self> {
        let files = Files::within(dir);
        // A link that leads nowhere is an error, and not a wish for a port without a CA.
        let has_ca = files.ca.symlink_metadata().is_ok();
        let client_auth = if has_ca { with_ca } else { ClientAuth::Never };
        let Files { ca, cert, key } = files.clone();
        let paths = [&cert, &key].into_iter().chain(has_ca.then_some(&ca));
        let loaded = Reloading::from_files(paths, move |snapshot, _| {
            load(snapshot, &files, protocols, client_auth)
        });
        let loaded = loaded.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        secrets::warn_if_exposed(&key);
        Ok(Self { port: protocols.port, client_auth, loaded, failure_logged_at: Mutex::default() })
    }

    /// Whether the port asks for client certificates.
    #[must_use]
    pub fn has_ca(&self) -> bool {
        self.client_auth != ClientAuth::Never
    }

    /// Reads the files again.
    pub(crate) async fn reload(&self) {
        self.loaded.reload().await;
    }

    /// Runs the handshake with the present files. Also returns the client's certificate, if it has
    /// presented one.
    pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        self: &Arc<Self>,
        socket: S,
        peer: SocketAddr,
    ) -> io::Result<(TlsStream<S>, Option<ClientCertificate>)> {
        // Taken first, so that a reload in between causes another check, and is not missed.
        let generation = self.loaded.generation();
        let acceptor = TlsAcceptor::from(self.loaded.reload().await.config);
        let stream =
            acceptor.accept(socket).await.inspect_err(|error| self.log_failure(peer, error))?;
        let client = stream.get_ref().1.peer_certificates().map(|chain| {
            let expiry = |der| Certificate::read(der).ok().map(|certificate| certificate.until);
            ClientCertificate {
                certificates: Arc::clone(self),
                chain: chain.to_vec(),
                expiry: chain.iter().map(expiry).min().flatten(),
                verified_generation: generation.into(),
            }
        });
        Ok((stream, client))
    }

    /// The client often sees only a timeout, so the port must name the cause. A connection that
    /// merely closes, like that of a load balancer's check, is no failure.
    fn log_failure(&self, peer: SocketAddr, error: &io::Error) {
        let Some(why) = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>())
        else {
            return;
        };
        let mut logged_at = self.failure_logged_at.lock();
        if logged_at.is_none_or(|logged_at| logged_at.elapsed() >= FAILURE_LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            tracing::warn!(port = self.port, %peer, %why, "a client's TLS handshake failed");
        }
    }
}

fn load(
    snapshot: &Snapshot,
    files: &Files,
    protocols: Protocols,
    client_auth: ClientAuth,
) -> Result<Loaded, FileError> {
    let unusable = |path, error: &dyn std::error::Error| {
        FileError::new(path, format!("cannot be used: {error}"))
    };
    let with_cas = || snapshot.parse(&files.ca, parse_client_cas).map(client_verifier);
    let verifier = match client_auth {
        ClientAuth::Never => Ok(WebPkiClientVerifier::no_client_auth()),
        ClientAuth::Optional => with_cas()?.allow_unauthenticated().build(),
        ClientAuth::Required => with_cas()?.build(),
    };
    let verifier = verifier.map_err(|error| unusable(&files.ca, &error))?;
    let identity = snapshot.identity(&files.cert, &files.key)?;
    let config = tenure_tls::server_config(protocols.versions, Arc::clone(&verifier), identity);
    let mut config = config.map_err(|error| unusable(&files.cert, &error))?;
    config.alpn_protocols = protocols.alpn.iter().map(|name| Vec::from(*name)).collect();
    Ok(Loaded { config: Arc::new(config), verifier })
}

/// The certificate with which a connection was admitted.
#[derive(Debug)]
pub(crate) struct ClientCertificate {
    certificates: Arc<Certificates>,
    chain: Vec<CertificateDer<'static>>,
    /// The first expiry in the chain, if all are known.
    expiry: Option<WallTime>,
    /// The generation of the port's files that last admitted it.
    verified_generation: AtomicU64,
}

impl ClientCertificate {
    /// The client's name, for the log of operator actions.
    pub(crate) fn name(&self) -> Option<String> {
        let certificate = Certificate::read(self.chain.first()?).ok()?;
        Some(certificate.identity.map_or(certificate.subject, |name| name.to_string()))
    }

    /// Whether a new connection with this certificate would still be admitted. That can change only
    /// with the port's files or at an expiry, so the signatures are rarely verified again.
    pub(crate) fn is_valid(&self) -> bool {
        let loaded = &self.certificates.loaded;
        let generation = loaded.generation();
        if generation == self.verified_generation.load(Ordering::Relaxed)
            && self.expiry.is_some_and(|expiry| clock::wall_time() < expiry)
        {
            return true;
        }
        let Some((own, intermediates)) = self.chain.split_first() else { return false };
        let verifier = loaded.current().verifier;
        let is_valid = verifier.verify_client_cert(own, intermediates, UnixTime::now()).is_ok();
        if is_valid {
            self.verified_generation.store(generation, Ordering::Relaxed);
        }
        is_valid
    }
}
