//! Certificates of this port: those that clients of etcd know, which name an address.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::SystemTime,
};

use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    crypto::ring::{default_provider, sign::any_supported_type},
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::WebPkiClientVerifier,
    version::TLS13,
};
use tenure_core::backend::{Pem, pem};
use tenure_quorum::{secrets, tls::fit_into_handshake};

/// How a key names the curve P-521: as the object 1.3.132.0.35.
const P521: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x23];

/// `tls.crt`, `tls.key` and, for the certificates of clients, `ca.crt` of a directory. They are
/// looked at again for new connections, so that they are replaced without a restart.
#[derive(Debug)]
pub struct Certificates {
    dir: PathBuf,
    /// Whether clients may do without a certificate, because they have a password.
    optional: bool,
    present: Mutex<(Option<SystemTime>, Arc<ServerConfig>)>,
}

impl Certificates {
    /// Reads the files. Clients must show a certificate of `ca.crt`, unless it is not there or
    /// `optional` says otherwise.
    ///
    /// # Errors
    /// When the files cannot be read or do not fit together.
    pub fn read(dir: PathBuf, optional: bool) -> io::Result<Self> {
        let present = (changed(&dir), read(&dir, optional)?);
        secrets::warn_if_exposed(&dir.join("tls.key"));
        Ok(Self { dir, optional, present: Mutex::new(present) })
    }

    /// Whether clients are asked for a certificate and must show one.
    #[must_use]
    pub fn are_asked(&self) -> bool {
        !self.optional && self.dir.join("ca.crt").exists()
    }

    /// What is in force now.
    pub(crate) fn fresh(&self) -> Arc<ServerConfig> {
        let mut present = self.present.lock().unwrap_or_else(PoisonError::into_inner);
        let seen = changed(&self.dir);
        if seen != present.0 {
            present.0 = seen;
            match read(&self.dir, self.optional) {
                Ok(config) => present.1 = config,
                Err(error) => {
                    let dir = self.dir.display();
                    tracing::error!(%dir, "the new certificates cannot be used, the old ones stay: {error}");
                }
            }
        }
        present.1.clone()
    }
}

/// When any of the files was changed last.
fn changed(dir: &Path) -> Option<SystemTime> {
    let files = ["ca.crt", "tls.crt", "tls.key"].iter();
    files.filter_map(|name| fs::metadata(dir.join(name)).ok()?.modified().ok()).max()
}

fn read(dir: &Path, optional: bool) -> io::Result<Arc<ServerConfig>> {
    let provider = Arc::new(default_provider());
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| broken(dir, "tls.crt", &error))?;
    let builder = if dir.join("ca.crt").exists() {
        let roots = authorities(dir)?;
        let names = roots.roots.iter().map(|root| root.subject.len());
        fit_into_handshake(names).map_err(|why| broken(dir, "ca.crt", &why))?;
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
        let verifier = if optional { verifier.allow_unauthenticated() } else { verifier };
        let verifier = verifier.build().map_err(|error| broken(dir, "ca.crt", &error))?;
        builder.with_client_cert_verifier(verifier)
    } else {
        builder.with_no_client_auth()
    };
    let mut config = builder
        .with_single_cert(certificates(dir, "tls.crt")?, key(dir)?)
        .map_err(|error| broken(dir, "tls.crt", &error))?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// How to speak with an etcd whose authority is in `ca.crt`.
pub(super) fn client(dir: &Path) -> io::Result<Arc<ClientConfig>> {
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| broken(dir, "ca.crt", &error))?
        .with_root_certificates(authorities(dir)?);
    let mut config = match dir.join("tls.crt").exists() {
        true => builder
            .with_client_auth_cert(certificates(dir, "tls.crt")?, key(dir)?)
            .map_err(|error| broken(dir, "tls.crt", &error))?,
        false => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

fn authorities(dir: &Path) -> io::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(dir, "ca.crt")? {
        roots.add(certificate).map_err(|error| broken(dir, "ca.crt", &error))?;
    }
    Ok(roots)
}

fn certificates(dir: &Path, name: &str) -> io::Result<Vec<CertificateDer<'static>>> {
    let plain = plain(dir, name, Pem::Certificates)?;
    let all = CertificateDer::pem_slice_iter(&plain).collect::<Result<Vec<_>, _>>();
    all.map_err(|error| broken(dir, name, &error))
}

fn key(dir: &Path) -> io::Result<PrivateKeyDer<'static>> {
    let plain = plain(dir, "tls.key", Pem::Key)?;
    let key = PrivateKeyDer::from_pem_slice(&plain);
    let key = key.map_err(|error| broken(dir, "tls.key", &error))?;
    let is_p521 = key.secret_der().windows(P521.len()).any(|bytes| bytes == P521);
    if is_p521 && any_supported_type(&key).is_err() {
        let why = "this key lies on the curve P-521, as those do that etcd --auto-tls makes, and cannot be \
                   used: make one on P-256, with a certificate for it";
        return Err(broken(dir, "tls.key", &why));
    }
    Ok(key)
}

/// A file as PEM, however it was saved.
fn plain(dir: &Path, name: &str, what: Pem) -> io::Result<Vec<u8>> {
    let bytes = fs::read(dir.join(name)).map_err(|error| broken(dir, name, &error))?;
    pem(&bytes, what).map_err(|why| broken(dir, name, &why))
}

fn broken(dir: &Path, name: &str, error: &dyn std::fmt::Display) -> io::Error {
    let path = dir.join(name);
    io::Error::new(io::ErrorKind::InvalidData, format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Regression: the error said that no key could be read.
    #[test]
    fn a_key_that_cannot_be_used_is_called_by_its_curve() {
        let dir = std::env::temp_dir().join(format!("tenure-p521-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes -subj /CN=x \
                    -keyout tls.key -out tls.crt";
        let made = Command::new("sh").args(["-c", make]).current_dir(&dir).output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let refused = read(&dir, false).unwrap_err().to_string();
        fs::remove_dir_all(&dir).unwrap();
        assert!(refused.contains("tls.key") && refused.contains("P-521"), "{refused}");
    }
}
