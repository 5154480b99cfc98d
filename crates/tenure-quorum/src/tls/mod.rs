//! Certificates: they prove which node or client is at the other end of a connection between
//! machines.
//!
//! Both ends show one. It must come from a CA that the other end trusts, be valid now, and name its
//! [`Bearer`]: a node by its name, or a client. The address of an end says nothing.
//!
//! The files are looked at again for every new connection, so that certificates and CAs are
//! replaced without a restart; [`Credentials`] are what is in force.

mod certificate;
mod error;
#[cfg(test)]
pub(crate) mod tests;
#[cfg_attr(not(feature = "tls"), path = "absent.rs")]
mod trust;

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tenure_core::WallTime;
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{Instant, sleep},
};

pub use certificate::{Bearer, Certificate};
pub use error::TlsError;
#[cfg(feature = "tls")]
pub use trust::fit_into_handshake;
pub use trust::read;

use crate::clock;
pub(crate) use trust::Trust;

/// A disk that is slower than this does not hold up a connection: the old certificates serve.
const SLOW_DISK: Duration = Duration::from_millis(250);

/// Nodes and clients look at their files this often also when nobody connects: a CA that was taken out
/// of them is not trusted any longer than that.
pub(crate) const LOOK_EVERY: Duration = Duration::from_secs(30);
/// How often a process says that its certificate ends soon.
const WARN_EVERY: Duration = Duration::from_secs(24 * 3600);

/// When this process last said so of each file. One process may have many clients, one after the other.
static WARNED: Mutex<BTreeMap<PathBuf, Instant>> = Mutex::new(BTreeMap::new());

/// Where the certificates are, in PEM format.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Files {
    /// The CAs that are trusted; several while one takes over from another.
    pub ca: PathBuf,
    /// The own certificate, and those between it and its CA, if any.
    pub cert: PathBuf,
    /// The private key of the own certificate.
    pub key: PathBuf,
}

impl Files {
    /// `ca.crt`, `tls.crt` and `tls.key` of a directory, as `tenure certs issue` and Kubernetes
    /// name them.
    #[must_use]
    pub fn within(dir: &Path) -> Self {
        Self { ca: dir.join("ca.crt"), cert: dir.join("tls.crt"), key: dir.join("tls.key") }
    }

    /// What the certificate of one's own says, whether it is valid or not.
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

/// Checks that these files work together: the key is that of the certificate, which is valid now
/// and was issued by one of the CAs. Gives what the certificate says.
///
/// # Errors
/// [`TlsError::File`] with what is wrong.
pub fn check(files: &Files) -> Result<Certificate, TlsError> {
    let now = clock::wall();
    let trust = Trust::read(files, now)?;
    trust.check_own(files, now)?;
    Ok(trust.own)
}

/// Certificates that are in force, and where newer ones will be found. Clones share them.
#[derive(Debug, Clone)]
pub struct Credentials(Arc<CredentialState>);

#[derive(Debug)]
struct CredentialState {
    files: Files,
    present: Mutex<Present>,
    /// Goes up when other certificates or CAs are in force.
    generation: AtomicU64,
    /// Tells that the generation has gone up.
    replaced: Notify,
}

#[derive(Debug)]
struct Present {
    trust: Arc<Trust>,
    /// How the files looked when they were last read.
    seen: Stamps,
    /// The certificate in them was too new then, and is valid from this time on.
    due: Option<WallTime>,
}

impl Present {
    /// Whether files that look so have nothing new to say.
    fn knows(&self, seen: &Stamps, now: WallTime) -> bool {
        self.seen == *seen && self.due.is_none_or(|due| now < due)
    }
}

impl Credentials {
    /// Reads the files.
    ///
    /// # Errors
    /// [`TlsError::File`] when they cannot be used, or when the certificate is not valid now.
    pub fn load(files: Files) -> Result<Self, TlsError> {
        Self::load_at(files, clock::wall())
    }

    pub(crate) fn load_at(files: Files, now: WallTime) -> Result<Self, TlsError> {
        let seen = stamps(&files);
        let trust = Arc::new(Trust::read(&files, now)?);
        let present = Mutex::new(Present { trust, seen, due: None });
        let (generation, replaced) = (AtomicU64::new(0), Notify::new());
        Ok(Self(Arc::new(CredentialState { files, present, generation, replaced })))
    }

    /// What the certificate of one's own says.
    #[must_use]
    pub fn own(&self) -> Certificate {
        self.present().own.clone()
    }

    /// What is in force.
    pub(crate) fn present(&self) -> Arc<Trust> {
        self.0.lock().trust.clone()
    }

    /// Another number whenever something else is in force.
    pub(crate) fn generation(&self) -> u64 {
        self.0.generation.load(Ordering::Acquire)
    }

    /// Waits until other certificates are in force than those of this generation. Cancel safe.
    pub(crate) async fn replaced(&self, generation: u64) {
        let replaced = self.0.replaced.notified();
        if self.generation() == generation {
            replaced.await;
        }
    }

    /// Looks at the files at this interval, and warns before the certificate ends. Never returns.
    pub(crate) async fn watch(&self, every: Duration) {
        loop {
            self.fresh().await;
            if let Some(warning) = self.warning(Instant::now()) {
                tracing::warn!("{warning}");
            }
            sleep(every).await;
        }
    }

    /// Watches the files for as long as the result lives. Needs a runtime.
    pub(crate) fn watched(&self) -> JoinSet<()> {
        let (mut task, credentials) = (JoinSet::new(), self.clone());
        task.spawn(async move { credentials.watch(LOOK_EVERY).await });
        task
    }

    /// What to say when the certificate ends soon, once a day.
    fn warning(&self, now: Instant) -> Option<String> {
        let (own, path) = (self.own(), &self.0.files.cert);
        let bearer = own.bearer.as_ref().filter(|_| own.ends_soon(clock::wall()))?;
        let mut warned = WARNED.lock().unwrap_or_else(PoisonError::into_inner);
        warned.retain(|_, at| now.saturating_duration_since(*at) < WARN_EVERY);
        if warned.contains_key(path) {
            return None;
        }
        warned.insert(path.clone(), now);
        let whom = match bearer {
            Bearer::Node(name) => name.to_string(),
            Bearer::Client(name) => format!("--client {name}"),
        };
        Some(format!(
            "the certificate of {bearer} ends soon: from {} on, no node lets this process in. Replace {} \
             and its key, without a restart: tenure certs issue --renew {whom}",
            trust::date(own.until),
            path.display(),
        ))
    }

    /// Looks whether the files have changed, and gives what is in force then. They are read off
    /// this thread; whether they have changed, the kernel knows at once.
    pub(crate) async fn fresh(&self) -> Arc<Trust> {
        let seen = stamps(&self.0.files);
        if self.0.lock().knows(&seen, clock::wall()) {
            return self.present();
        }
        let shared = self.0.clone();
        let looking = tokio::task::spawn_blocking(move || shared.look());
        // If it takes longer, the next connection has the benefit.
        let _ = tokio::time::timeout(SLOW_DISK, looking).await;
        self.present()
    }
}

impl CredentialState {
    fn lock(&self) -> MutexGuard<'_, Present> {
        self.present.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the files again if they have changed. What cannot be used changes nothing.
    fn look(&self) {
        let (seen, now) = (stamps(&self.files), clock::wall());
        if self.lock().knows(&seen, now) {
            return;
        }
        let read = Trust::read(&self.files, now);
        let own = read.as_ref().err().and_then(|_| self.files.read_own().ok());
        let mut present = self.lock();
        if present.knows(&seen, now) {
            return;
        }
        // Seen is seen: it is said once that they cannot be used, and tried again when they change, or
        // when a certificate becomes valid whose issuer's clock is ahead of this one.
        present.seen = seen;
        present.due = own.map(|own| own.from).filter(|from| now < *from);
        match read {
            Ok(trust) if trust.own.bearer != present.trust.own.bearer => {
                let path = self.files.cert.display();
                tracing::error!(%path, "the new certificate names somebody else: the old one stays");
            }
            Ok(trust) => {
                let until = trust::date(trust.own.until);
                tracing::info!(%until, "new certificates are in force");
                present.trust = Arc::new(trust);
                self.generation.fetch_add(1, Ordering::Release);
                self.replaced.notify_waiters();
            }
            Err(error) => {
                tracing::error!("the new certificates cannot be used, the old ones stay: {error}");
            }
        }
    }
}

/// How a file looked: device, inode, size, and when it was changed.
type Stamp = (u64, u64, u64, i64, i64);
type Stamps = [Option<Stamp>; 3];

fn stamps(files: &Files) -> Stamps {
    let stamp = |path: &Path| -> io::Result<Stamp> {
        let it = fs::metadata(path)?;
        Ok((it.dev(), it.ino(), it.size(), it.mtime(), it.mtime_nsec()))
    };
    [&files.ca, &files.cert, &files.key].map(|path| stamp(path).ok())
}
