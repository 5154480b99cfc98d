//! TLS for this port, with conventional certificates that name an address, as etcd clients expect.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use parking_lot::Mutex;
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    crypto::ring::{self, sign::any_supported_type},
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::WebPkiClientVerifier,
    version::TLS13,
};
use tenure_core::backend::{PemKind, normalize_pem};
use tenure_quorum::{secrets, tls::check_ca_names_fit_handshake};

/// The DER encoding of OID 1.3.132.0.35, the curve P-521.
const P521_OID: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x23];

/// `tls.crt`, `tls.key` and, for client certificates, `ca.crt` in one directory. New connections
/// check the files for changes, so they can be rotated without a restart.
#[derive(Debug)]
pub struct Certificates {
    dir: PathBuf,
    /// Client certificates are optional, because clients can use a password instead.
    is_client_cert_optional: bool,
    /// When the files were modified as of the last attempt to load them, and the last configuration that
    /// loaded.
    cached: Mutex<(Option<SystemTime>, Arc<ServerConfig>)>,
}

impl Certificates {
    /// Loads the files. Clients must present a certificate signed by `ca.crt`, unless that file is
    /// absent or `is_client_cert_optional` is set.
    ///
    /// # Errors
    /// If the files cannot be read or do not match.
    pub fn read(dir: PathBuf, is_client_cert_optional: bool) -> io::Result<Self> {
        let cached = (last_modified(&dir), load_server_config(&dir, is_client_cert_optional)?);
        secrets::warn_if_exposed(&dir.join("tls.key"));
        Ok(Self { dir, is_client_cert_optional, cached: Mutex::new(cached) })
    }

    /// Whether clients must present a certificate.
    #[must_use]
    pub fn requires_client_cert(&self) -> bool {
        !self.is_client_cert_optional && self.dir.join("ca.crt").exists()
    }

    /// The current configuration, reloaded if the files have changed.
    pub(crate) fn current(&self) -> Arc<ServerConfig> {
        let mut cached = self.cached.lock();
        let modified = last_modified(&self.dir);
        if modified != cached.0 {
            cached.0 = modified;
            match load_server_config(&self.dir, self.is_client_cert_optional) {
                Ok(config) => cached.1 = config,
                Err(error) => {
                    let dir = self.dir.display();
                    tracing::error!(%dir, "the new certificates cannot be used, keeping the old ones: {error}");
                }
            }
        }
        cached.1.clone()
    }
}

/// The latest modification time of the files.
fn last_modified(dir: &Path) -> Option<SystemTime> {
    let files = ["ca.crt", "tls.crt", "tls.key"].iter();
    files.filter_map(|name| fs::metadata(dir.join(name)).ok()?.modified().ok()).max()
}

fn load_server_config(dir: &Path, is_client_cert_optional: bool) -> io::Result<Arc<ServerConfig>> {
    #[expect(deprecated, reason = "Tenure stays with `ring`; see deny.toml")]
    let provider = Arc::new(ring::default_provider());
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| invalid_file(dir, "tls.crt", &error))?;
    let builder = if dir.join("ca.crt").exists() {
        let roots = root_store(dir)?;
        let names = roots.roots.iter().map(|root| root.subject.len());
        check_ca_names_fit_handshake(names)
            .map_err(|reason| invalid_file(dir, "ca.crt", &reason))?;
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
        let verifier =
            if is_client_cert_optional { verifier.allow_unauthenticated() } else { verifier };
        let verifier = verifier.build().map_err(|error| invalid_file(dir, "ca.crt", &error))?;
        builder.with_client_cert_verifier(verifier)
    } else {
        builder.with_no_client_auth()
    };
    let mut config = builder
        .with_single_cert(load_certificates(dir, "tls.crt")?, load_private_key(dir)?)
        .map_err(|error| invalid_file(dir, "tls.crt", &error))?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// The client configuration for an etcd whose CA is in `ca.crt`.
pub(super) fn load_client_config(dir: &Path) -> io::Result<Arc<ClientConfig>> {
    #[expect(deprecated, reason = "Tenure stays with `ring`; see deny.toml")]
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| invalid_file(dir, "ca.crt", &error))?
        .with_root_certificates(root_store(dir)?);
    let mut config = if dir.join("tls.crt").exists() {
        builder
            .with_client_auth_cert(load_certificates(dir, "tls.crt")?, load_private_key(dir)?)
            .map_err(|error| invalid_file(dir, "tls.crt", &error))?
    } else {
        builder.with_no_client_auth()
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

fn root_store(dir: &Path) -> io::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in load_certificates(dir, "ca.crt")? {
        roots.add(certificate).map_err(|error| invalid_file(dir, "ca.crt", &error))?;
    }
    Ok(roots)
}

fn load_certificates(dir: &Path, name: &str) -> io::Result<Vec<CertificateDer<'static>>> {
    let bytes = read_pem(dir, name, PemKind::Certificates)?;
    let all = CertificateDer::pem_slice_iter(&bytes).collect::<Result<Vec<_>, _>>();
    all.map_err(|error| invalid_file(dir, name, &error))
}

fn load_private_key(dir: &Path) -> io::Result<PrivateKeyDer<'static>> {
    let bytes = read_pem(dir, "tls.key", PemKind::Key)?;
    let key = PrivateKeyDer::from_pem_slice(&bytes);
    let key = key.map_err(|error| invalid_file(dir, "tls.key", &error))?;
    let is_p521 = key.secret_der().windows(P521_OID.len()).any(|bytes| bytes == P521_OID);
    if is_p521 && any_supported_type(&key).is_err() {
        let reason = "this key uses the curve P-521, like those from etcd --auto-tls, which is not \
             supported: create a P-256 key and a certificate for it";
        return Err(invalid_file(dir, "tls.key", &reason));
    }
    Ok(key)
}

/// Reads a file and normalizes it to PEM.
fn read_pem(dir: &Path, name: &str, kind: PemKind) -> io::Result<Vec<u8>> {
    let bytes = fs::read(dir.join(name)).map_err(|error| invalid_file(dir, name, &error))?;
    normalize_pem(&bytes, kind).map_err(|reason| invalid_file(dir, name, &reason))
}

fn invalid_file(dir: &Path, name: &str, error: &dyn std::fmt::Display) -> io::Error {
    let path = dir.join(name);
    io::Error::new(io::ErrorKind::InvalidData, format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Regression: the error said that no key could be read.
    #[test]
    #[ignore = "needs openssl"]
    fn unsupported_key_error_names_the_curve() {
        let dir = std::env::temp_dir().join(format!("tenure-p521-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes -subj /CN=x \
                    -keyout tls.key -out tls.crt";
        let output = Command::new("sh").args(["-c", command]).current_dir(&dir).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let error = load_server_config(&dir, false).unwrap_err().to_string();
        fs::remove_dir_all(&dir).unwrap();
        assert!(error.contains("tls.key") && error.contains("P-521"), "{error}");
    }
}
