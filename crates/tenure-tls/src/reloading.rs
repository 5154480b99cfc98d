//! Credentials that are read again whenever they are needed.

use std::{fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;

/// How long a connection waits for a reload before it uses the previous value.
const RELOAD_TIMEOUT: Duration = Duration::from_millis(250);

type Loader<T> = Box<dyn FnMut() -> Result<T, String> + Send>;

/// A value from files that may be replaced at any time. While they are missing or half written, the
/// last good value stays in use.
pub struct Reloading<T> {
    /// Locked during a reload, so that a hung file system occupies only one thread.
    load: Arc<tokio::sync::Mutex<Loader<T>>>,
    state: Arc<Mutex<State<T>>>,
}

struct State<T> {
    value: T,
    error: Option<String>,
}

impl<T> fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloading").finish_non_exhaustive()
    }
}

impl<T: Clone + Send + 'static> Reloading<T> {
    /// Loads the first value, which must be good.
    pub fn new(
        mut load: impl FnMut() -> Result<T, String> + Send + 'static,
    ) -> Result<Self, String> {
        let state = Arc::new(Mutex::new(State { value: load()?, error: None }));
        Ok(Self { load: Arc::new(tokio::sync::Mutex::new(Box::new(load))), state })
    }

    /// Reads the files again, on another thread so that a slow disk delays no renewal.
    pub async fn reload(&self) -> T {
        let state = Arc::clone(&self.state);
        let reload = async {
            let mut load = Arc::clone(&self.load).lock_owned().await;
            tokio::task::spawn_blocking(move || match load() {
                Ok(value) => *state.lock() = State { value, error: None },
                Err(why) => {
                    if state.lock().error.replace(why.clone()).as_ref() != Some(&why) {
                        tracing::warn!(%why, "keeping the previous credentials for the store");
                    }
                }
            })
            .await
        };
        // After a timeout the reload continues, and the next connection uses its result.
        let _ = tokio::time::timeout(RELOAD_TIMEOUT, reload).await;
        self.current()
    }

    /// The last good value.
    pub fn current(&self) -> T {
        self.state.lock().value.clone()
    }

    /// Why the last reload failed, if it did.
    pub fn error(&self) -> Option<String> {
        self.state.lock().error.clone()
    }
}
