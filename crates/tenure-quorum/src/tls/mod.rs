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
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use tenure_core::WallTime;
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{Instant, sleep},
};

pub use certificate::{CertIdentity, Certificate};
pub use error::TlsError;
#[cfg(feature = "tls")]
pub use tls_config::check_ca_names_fit_handshake;
pub use tls_config::read;

use crate::clock;
pub(crate) use tls_config::TlsConfig;

/// How long a connection waits for a reload before it uses the old certificates.
const RELOAD_TIMEOUT: Duration = Duration::from_millis(250);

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

/// Checks that the key matches the certificate, and that the certificate is currently valid and was
/// issued by one of the CAs. Returns the parsed certificate.
///
/// # Errors
/// [`TlsError::File`] with what is wrong.
pub fn check(files: &Files) -> Result<Certificate, TlsError> {
    let now = clock::wall_time();
    let tls_config = TlsConfig::read(files, now)?;
    tls_config.check_own(files, now)?;
    Ok(tls_config.own)
}

/// The certificates in use, and the files from which they are reloaded. Clones share state.
#[derive(Debug, Clone)]
pub struct Credentials(Arc<CredentialState>);

#[derive(Debug)]
struct CredentialState {
    files: Files,
    current: Mutex<LoadedCerts>,
    /// Incremented on each successful reload.
    generation: AtomicU64,
    /// Notified when the generation changes.
    reloaded: Notify,
}

#[derive(Debug)]
struct LoadedCerts {
    tls_config: Arc<TlsConfig>,
    /// The files' metadata when they were last read.
    stamps: FileStamps,
    /// Set if the certificate was not valid yet at the last read: the time when it becomes valid.
    retry_at: Option<WallTime>,
}

impl LoadedCerts {
    /// Whether files with this metadata need no reload.
    fn is_up_to_date(&self, stamps: &FileStamps, now: WallTime) -> bool {
        self.stamps == *stamps && self.retry_at.is_none_or(|retry_at| now < retry_at)
    }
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
        let stamps = file_stamps(&files);
        let tls_config = Arc::new(TlsConfig::read(&files, now)?);
        let current = Mutex::new(LoadedCerts { tls_config, stamps, retry_at: None });
        let generation = AtomicU64::new(0);
        let reloaded = Notify::new();
        Ok(Self(Arc::new(CredentialState { files, current, generation, reloaded })))
    }

    /// This process's certificate.
    #[must_use]
    pub fn own(&self) -> Certificate {
        self.current().own.clone()
    }

    /// The TLS configuration in use.
    pub(crate) fn current(&self) -> Arc<TlsConfig> {
        self.0.lock().tls_config.clone()
    }

    /// A counter that changes on each successful reload.
    pub(crate) fn generation(&self) -> u64 {
        self.0.generation.load(Ordering::Acquire)
    }

    /// Waits until the generation differs from `generation`. Cancel safe.
    pub(crate) async fn wait_for_reload(&self, generation: u64) {
        let notified = self.0.reloaded.notified();
        if self.generation() == generation {
            notified.await;
        }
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

    /// Reloads the files if they have changed, and returns the current configuration. The `stat`
    /// calls are cheap and run inline; the files are read on a blocking thread.
    pub(crate) async fn refresh(&self) -> Arc<TlsConfig> {
        let stamps = file_stamps(&self.0.files);
        if self.0.lock().is_up_to_date(&stamps, clock::wall_time()) {
            return self.current();
        }
        let shared = self.0.clone();
        let reload = tokio::task::spawn_blocking(move || shared.reload_if_changed());
        // On a timeout the reload continues, and the next connection uses its result.
        let _ = tokio::time::timeout(RELOAD_TIMEOUT, reload).await;
        self.current()
    }
}

impl CredentialState {
    fn lock(&self) -> MutexGuard<'_, LoadedCerts> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reloads the files if they have changed. Invalid files leave the current certificates in use.
    fn reload_if_changed(&self) {
        let stamps = file_stamps(&self.files);
        let now = clock::wall_time();
        if self.lock().is_up_to_date(&stamps, now) {
            return;
        }
        let loaded = TlsConfig::read(&self.files, now);
        let own_cert = loaded.as_ref().err().and_then(|_| self.files.read_own().ok());
        let mut current = self.lock();
        if current.is_up_to_date(&stamps, now) {
            return;
        }
        // Record the metadata even on failure, so that the error is logged once. Retry when the
        // files change, or when a certificate from an issuer with a fast clock becomes valid.
        current.stamps = stamps;
        current.retry_at = own_cert.map(|own_cert| own_cert.from).filter(|from| now < *from);
        match loaded {
            Ok(tls_config) if tls_config.own.identity != current.tls_config.own.identity => {
                let path = self.files.cert.display();
                tracing::error!(%path, "the new certificate names a different node or client: keeping the old one");
            }
            Ok(tls_config) => {
                let expires_at = tls_config::format_time(tls_config.own.until);
                tracing::info!(until = %expires_at, "loaded new certificates");
                current.tls_config = Arc::new(tls_config);
                self.generation.fetch_add(1, Ordering::Release);
                self.reloaded.notify_waiters();
            }
            Err(error) => {
                tracing::error!(
                    "the new certificates cannot be used, keeping the old ones: {error}"
                );
            }
        }
    }
}

/// Device and inode, size and mtime, for change detection.
type FileStamp = (Option<(u64, u64)>, u64, Option<SystemTime>);
type FileStamps = [Option<FileStamp>; 3];

fn file_stamps(files: &Files) -> FileStamps {
    [&files.ca, &files.cert, &files.key].map(|path| {
        let metadata = fs::metadata(path).ok()?;
        #[cfg(unix)]
        let file_id = {
            use std::os::unix::fs::MetadataExt;
            Some((metadata.dev(), metadata.ino()))
        };
        #[cfg(not(unix))]
        let file_id = None;
        Some((file_id, metadata.len(), metadata.modified().ok()))
    })
}
