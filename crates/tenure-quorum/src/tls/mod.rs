//! Mutual TLS: certificates authenticate the node or client at the other end of a connection
//! between hosts.
//!
//! Both ends present a certificate. It must be issued by a CA that the peer trusts, be currently
//! valid, and name its [`CertIdentity`]: a node or a client. Addresses are not checked.
//!
//! The files are checked for changes on every new connection, so certificates and CAs can be
//! rotated without a restart. [`Credentials`] holds the certificates in use.

mod certificate;
mod error;
#[cfg(test)]
pub(crate) mod tests;
#[cfg_attr(not(feature = "tls"), path = "absent.rs")]
mod tls_config;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tenure_core::WallTime;
use tenure_tls::{FileError, Reloading, Snapshot};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

pub use certificate::{CertIdentity, Certificate};
pub use error::TlsError;
pub use tls_config::read;

use crate::clock;
pub(crate) use tls_config::TlsConfig;

/// How often the files are checked even without new connections. This bounds how long a removed CA
/// stays trusted.
pub(crate) const RELOAD_INTERVAL: Duration = Duration::from_secs(30);
/// How often a process warns that its certificate expires soon.
const EXPIRY_WARNING_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// When this process last warned about each file. Global, because one process may create many
/// clients in sequence.
static LAST_WARNED: Mutex<BTreeMap<PathBuf, Instant>> = Mutex::new(BTreeMap::new());

/// Paths of the PEM files.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Files {
    /// The trusted CAs; several during a CA rotation.
    pub ca: PathBuf,
    /// This process's certificate, followed by any intermediates.
    pub cert: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
}

impl Files {
    /// `ca.crt`, `tls.crt` and `tls.key` of a directory, as `tenure certs issue` and Kubernetes
    /// name them.
    #[must_use]
    pub fn within(dir: &Path) -> Self {
        Self { ca: dir.join("ca.crt"), cert: dir.join("tls.crt"), key: dir.join("tls.key") }
    }

    fn paths(&self) -> [&Path; 3] {
        [&self.ca, &self.cert, &self.key]
    }

    /// Parses this process's certificate without validating it.
    ///
    /// # Errors
    /// [`TlsError::File`].
    pub fn read_own(&self) -> Result<Certificate, TlsError> {
        read(&self.cert)?.into_iter().next().ok_or_else(|| TlsError::File {
            path: self.cert.clone(),
            why: String::from("there is no certificate in it"),
        })
    }
}

impl From<FileError> for TlsError {
    fn from(FileError { path, why }: FileError) -> Self {
        Self::File { path, why }
    }
}

/// Checks that the key matches the certificate, and that the certificate is currently valid and was
/// issued by one of the CAs. Returns the parsed certificate.
///
/// # Errors
/// [`TlsError::File`] with what is wrong.
pub fn check(files: &Files) -> Result<Certificate, TlsError> {
    let now = clock::wall_time();
    let tls_config = TlsConfig::parse(&Snapshot::read(files.paths()), files, now)?;
    tls_config.check_own(files, now)?;
    Ok(tls_config.own)
}

/// The certificates in use, and the files from which they are reloaded. Clones share state.
#[derive(Debug, Clone)]
pub struct Credentials(Arc<CredentialState>);

#[derive(Debug)]
struct CredentialState {
    files: Files,
    tls_config: Reloading<Arc<TlsConfig>>,
}

impl Credentials {
    /// Reads the files.
    ///
    /// # Errors
    /// [`TlsError::File`] when they cannot be used, or when the certificate is not valid now.
    pub fn load(files: Files) -> Result<Self, TlsError> {
        Self::load_at(files, clock::wall_time())
    }

    pub(crate) fn load_at(files: Files, now: WallTime) -> Result<Self, TlsError> {
        let names = files.clone();
        let tls_config = Reloading::from_files(files.paths(), move |snapshot, old| {
            let new = match old {
                None => TlsConfig::parse(snapshot, &names, now),
                Some(old) => parse_renewal(snapshot, &names, Arc::as_ref(old)),
            };
            new.map(Arc::new)
        })?;
        Ok(Self(Arc::new(CredentialState { files, tls_config })))
    }

    /// This process's certificate.
    #[must_use]
    pub fn own(&self) -> Certificate {
        self.current().own.clone()
    }

    /// The TLS configuration in use.
    pub(crate) fn current(&self) -> Arc<TlsConfig> {
        self.0.tls_config.current()
    }

    /// A counter that changes on each successful reload.
    pub(crate) fn generation(&self) -> u64 {
        self.0.tls_config.generation()
    }

    /// Waits until the generation differs from `generation`. Cancel safe.
    pub(crate) async fn wait_for_reload(&self, generation: u64) {
        self.0.tls_config.wait_for_change(generation).await;
    }

    /// Checks the files at this interval, and warns before the certificate expires. Never returns.
    pub(crate) async fn watch(&self, interval: Duration) {
        loop {
            self.refresh().await;
            if let Some(expiry_warning) = self.expiry_warning(Instant::now()) {
                tracing::warn!("{expiry_warning}");
            }
            sleep(interval).await;
        }
    }

    /// Watches the files until the result is dropped. Needs a runtime.
    pub(crate) fn spawn_watcher(&self) -> JoinSet<()> {
        let mut task = JoinSet::new();
        let credentials = self.clone();
        task.spawn(async move { credentials.watch(RELOAD_INTERVAL).await });
        task
    }

    /// Returns a warning, at most once a day, if the certificate expires soon.
    fn expiry_warning(&self, now: Instant) -> Option<String> {
        let own_cert = self.own();
        let path = &self.0.files.cert;
        let identity =
            own_cert.identity.as_ref().filter(|_| own_cert.expires_soon(clock::wall_time()))?;
        let mut last_warned = LAST_WARNED.lock().unwrap_or_else(PoisonError::into_inner);
        last_warned.retain(|_, warned_at| {
            now.saturating_duration_since(*warned_at) < EXPIRY_WARNING_INTERVAL
        });
        if last_warned.contains_key(path) {
            return None;
        }
        last_warned.insert(path.clone(), now);
        let identity_args = match identity {
            CertIdentity::Node(name) => name.to_string(),
            CertIdentity::Client(name) => format!("--client {name}"),
        };
        Some(format!(
            "the certificate of {identity} expires soon: from {} on, nodes will reject this process. Replace {} \
             and its key, without a restart: tenure certs issue --renew {identity_args}",
            tls_config::format_time(own_cert.until),
            path.display(),
        ))
    }

    /// Reloads the files if they have changed, and returns the current configuration.
    pub(crate) async fn refresh(&self) -> Arc<TlsConfig> {
        self.0.tls_config.reload().await
    }
}

/// Parses files that have changed. A process keeps its identity for as long as it runs.
fn parse_renewal(
    snapshot: &Snapshot,
    files: &Files,
    old: &TlsConfig,
) -> Result<TlsConfig, TlsError> {
    let new = TlsConfig::parse(snapshot, files, clock::wall_time())?;
    if new.own.identity != old.own.identity {
        return Err(FileError::new(&files.cert, "names a different node or client").into());
    }
    tracing::info!(until = %tls_config::format_time(new.own.until), "loaded new certificates");
    Ok(new)
}
