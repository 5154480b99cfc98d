//! Credentials that can be replaced while the process runs.

use std::{
    fmt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::sync::{Mutex, watch};

use crate::Snapshot;

/// How long a connection waits for a reload before it uses the previous value.
const RELOAD_TIMEOUT: Duration = Duration::from_millis(250);

/// Gets the value in use, and returns its replacement, or `None` if nothing has changed.
type Load<T> = Box<dyn FnMut(&T) -> Result<Option<T>, String> + Send>;

/// A value from files that may be replaced at any time. While they are missing, half written or
/// otherwise unusable, the last good value stays in use.
pub struct Reloading<T> {
    /// Locked during a reload, so that a hung file system occupies only one thread.
    loader: Arc<Mutex<Loader<T>>>,
    /// Numbers the calls of [`Self::reload`].
    requests: AtomicU64,
    state: watch::Sender<State<T>>,
}

struct Loader<T> {
    load: Load<T>,
    /// The requests below this number came before the last reload began, which serves them all.
    served: u64,
}

struct State<T> {
    value: T,
    generation: u64,
    error: Option<String>,
}

impl<T> fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloading").finish_non_exhaustive()
    }
}

impl<T: Clone + Send + Sync + 'static> Reloading<T> {
    /// Builds a value from these files, now and whenever their contents have changed. The first
    /// value must be good. Later, `build` also gets the value in use, and may refuse to replace it.
    /// Refused files are tried again at each reload, because a certificate can become valid.
    pub fn from_files<E: fmt::Display>(
        paths: impl IntoIterator<Item: AsRef<Path>>,
        build: impl Fn(&Snapshot, Option<&T>) -> Result<T, E> + Send + 'static,
    ) -> Result<Self, E> {
        let mut in_use = Snapshot::read(paths);
        let first = build(&in_use, None)?;
        let load = move |old: &T| {
            let Some(files) = in_use.read_if_changed() else { return Ok(None) };
            let new = build(&files, Some(old)).map_err(|error| error.to_string())?;
            in_use = files;
            Ok(Some(new))
        };
        Ok(Self::with_loader(first, Box::new(load)))
    }

    /// Calls `load` now and at each reload, for a value whose files are not known in advance.
    pub fn new(
        mut load: impl FnMut() -> Result<T, String> + Send + 'static,
    ) -> Result<Self, String> {
        Ok(Self::with_loader(load()?, Box::new(move |_| load().map(Some))))
    }

    fn with_loader(value: T, load: Load<T>) -> Self {
        Self {
            loader: Arc::new(Mutex::new(Loader { load, served: 0 })),
            requests: AtomicU64::new(0),
            state: watch::Sender::new(State { value, generation: 0, error: None }),
        }
    }

    /// Reads the files again, on another thread so that a slow disk delays no renewal.
    pub async fn reload(&self) -> T {
        let request = self.requests.fetch_add(1, Ordering::SeqCst);
        let reload = async {
            let mut loader = Arc::clone(&self.loader).lock_owned().await;
            if request < loader.served {
                return;
            }
            loader.served = self.requests.load(Ordering::SeqCst);
            let (state, old) = (self.state.clone(), self.current());
            let load = move || publish(&state, (loader.load)(&old));
            let _ = tokio::task::spawn_blocking(load).await;
        };
        // After a timeout the reload continues, and the next connection uses its result.
        let _ = tokio::time::timeout(RELOAD_TIMEOUT, reload).await;
        self.current()
    }

    /// The last good value.
    pub fn current(&self) -> T {
        self.state.borrow().value.clone()
    }

    /// How often the value has been replaced.
    pub fn generation(&self) -> u64 {
        self.state.borrow().generation
    }

    /// Waits until the generation differs from this one. Cancel safe.
    pub async fn wait_for_change(&self, generation: u64) {
        // Cannot fail: `self` has the sender.
        let _ = self.state.subscribe().wait_for(|state| state.generation != generation).await;
    }

    /// Why the last reload failed, if it did.
    pub fn error(&self) -> Option<String> {
        self.state.borrow().error.clone()
    }
}

/// Stores the result of a reload. An error is logged only when it is new.
fn publish<T>(state: &watch::Sender<State<T>>, loaded: Result<Option<T>, String>) {
    let error = loaded.as_ref().err().cloned();
    let is_known = state.borrow().error == error;
    if let Some(why) = error.as_ref().filter(|_| !is_known) {
        tracing::error!(%why, "keeping the previous credentials");
    }
    state.send_modify(|state| {
        state.error = error;
        if let Ok(Some(value)) = loaded {
            state.value = value;
            state.generation += 1;
        }
    });
}
